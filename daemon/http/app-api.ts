// The application, as far as the HTTP API needs it. This is a part of the port in node/hosting.ts.
// Every node documents the routes and their schemas. So only their handlers are behind the port.

import type { pageAnswerSchema } from '../../client/app-forms.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import type { Hash, JsonOf } from '../../protocol/base/types.ts';
import type { TimeAccount } from '../access/budget.ts';
import type { AppGate } from '../gateway/app-gate.ts';
import type { BundleFacts } from '../inspect/subject.ts';
import type { OpenRequest } from '../telemetry/service-meter.ts';
import type { Exchange, RouteResult } from './exchange.ts';
import type * as schemas from './schemas.ts';

type AppAnswer = 'queryAnswer' | 'certifiedAnswer' | 'list' | 'fate' | 'outcomes' | 'results' | 'statement';

/** A submission with `wait=outcome`, which is decided at this height. */
export interface AwaitedOutcomes {
  readonly transactions: readonly Bytes[];
  readonly height: number;
  readonly account: TimeAccount;
  readonly counted: OpenRequest | undefined;
  /** Resolves at the request's timeout, when the client has left, or when the API closes. */
  readonly deadline: Promise<null>;
}

/** The proofs are cut only when the answer is written, because the request must first be able to pay for them. */
export interface ProvedOutcomes {
  /** The transactions without a proved outcome, each with the path at which to ask again. */
  readonly unproven: { index: number; reason: string; location: string }[];
  /** True if the application or the members' signatures were not ready in time for one of those transactions. */
  readonly isLate: boolean;
  toFiles(epochs: string[]): JsonOf<typeof schemas.outcomes>[];
  toPages(): JsonOf<typeof pageAnswerSchema>[];
}

export type ExecutedTransaction = Pick<BundleFacts, 'transaction' | 'height' | 'index' | 'result'> & {
  readonly digest: Hash;
};

export interface AppApi extends AppGate {
  /** The handlers of the application's routes, by the schema of their answer. */
  readonly routes: {
    readonly [Answer in AppAnswer]: (exchange: Exchange) => RouteResult<JsonOf<(typeof schemas)[Answer]>>;
  };
  proveOutcomes(awaited: AwaitedOutcomes): Promise<ProvedOutcomes>;
  /** Returns the position and the result of a transaction, or null if the application does not know it. */
  findTransaction(hash: Hash, account: TimeAccount): Promise<ExecutedTransaction | null>;
}
