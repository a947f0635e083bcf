// The application, as far as submissions and the client API need it. app/app-service.ts implements this interface, so
// the gateway knows nothing of the application's process.
//
// `admit` corresponds to CheckTx of ABCI. It is this node's own check before ordering: a refusal binds no other member,
// and an admitted transaction can still fail when it is executed.

import type { StateStatement } from '../../client/ledger/state-statement.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import type { Refusal } from '../../hosting/contract/application.ts';
import type { QueryApp, QueryProof } from '../../protocol/wire/client-messages.ts';
import type { TimeAccount } from '../access/budget.ts';
import type { OpenRequest } from '../telemetry/service-meter.ts';
import type { DecidedBundle } from './receipt-maker.ts';

export type AppVerdict = 'valid' | 'busy' | Refusal;

/** No method rejects, except `answerQuery` with `ABANDONED`. */
export interface AppGate {
  /** The promises of one connection resolve in the order of the calls, so the bundles of a session stay in order. */
  admit(transactions: readonly Bytes[], account: TimeAccount): AppVerdict | Promise<AppVerdict>;
  answerQuery(
    question: QueryApp | QueryProof,
    account: TimeAccount,
    reader: Bytes,
    counted?: OpenRequest,
  ): Promise<Bytes | null>;
  /** Counts the outcome of a decided bundle, when the application has executed it. */
  countOutcome(request: OpenRequest, delivered: DecidedBundle): void;
  /** The height of the last executed block. */
  readonly height: number;
  /** Each of these is called whenever the application has executed a block. */
  readonly watchers: Set<() => void>;
  /** Resolves when the statement may leave this node (APP-33). Null if the node signs none for this height. */
  signedStatementAt(height: number, account: TimeAccount): Promise<StateStatement | null>;
}
