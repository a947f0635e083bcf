// The application, as far as submissions and the client API need it. This is a part of the port in node/hosting.ts.
//
// `admit` corresponds to CheckTx of ABCI. It is this node's own check before ordering: a refusal binds no other member,
// and an admitted transaction can still fail when it is executed.

import type { Refusal } from '../../client/ledger/refusal.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import type { FollowApp, QueryApp, QueryProof } from '../../protocol/wire/client-messages.ts';
import type { TimeAccount } from '../access/budget.ts';
import type { OpenRequest } from '../telemetry/service-meter.ts';
import type { OnFailure } from './failures.ts';
import type { DecidedBundle } from './receipt-maker.ts';

export type AppVerdict = 'valid' | 'busy' | Refusal;

/** Pushes this member's statements to one client. */
export interface StatementSubscription {
  subscribe(range: FollowApp): void;
  stop(): void;
}

/** No method rejects, except `answerQuery` with `ABANDONED`. */
export interface AppGate {
  /** The promises of one connection resolve in the order of the calls, so the bundles of a session stay in order. */
  admit(
    transactions: readonly Bytes[],
    account: TimeAccount,
    options?: { readonly wantsOutcomes: boolean },
  ): AppVerdict | Promise<AppVerdict>;
  /** Counts the outcome of a decided bundle, or of a part of it, when the application has executed the bundle. */
  countOutcome(request: OpenRequest, delivered: DecidedBundle, first?: number, count?: number): void;
  answerQuery(
    question: QueryApp | QueryProof,
    account: TimeAccount,
    reader: Bytes,
    counted?: OpenRequest,
  ): Promise<Bytes | null>;
  streamStatements(account: TimeAccount, send: (frame: Bytes) => void, onFailure: OnFailure): StatementSubscription;
}
