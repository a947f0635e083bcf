// The entry point `synod/ledger`: the contract of applications, and the parts from which a ledger is built.
// This code runs on the server, in the application's process, and only under Node. Begin reading at application.ts for
// the contract, and at ledger.ts for the base class. docs/applications/first-application.md is the guide.

/**
 * Write an application (a ledger) that runs on synod.
 * Extend {@link Ledger}, or implement {@link Application} for full control.
 *
 * @example A counter for each user
 * Save it as counter.ts, and run `synod dev --app counter.ts`.
 * ```ts
 * import type { Signed } from 'synod';
 * import { type Effect, Ledger } from 'synod/ledger';
 *
 * export default class Counters extends Ledger<number> {
 *   apply({ signer }: Signed): Effect {
 *     const count = (this.state.get(signer) ?? 0) + 1;
 *     this.state.set(signer, count);
 *     return { value: count };
 *   }
 * }
 * ```
 *
 * @module
 */

export { LEDGER_LIMITS } from '../../client/app-forms.ts';
export { parseExact, parsePortable } from '../../crypto/exact-json.ts';
export { decodeUtf8 } from '../../crypto/exact-text.ts';
export type * from '../../hosting/contract/application.ts';
export { transactionHash } from '../../hosting/contract/skips.ts';
export { IDLE_LAG_MS, keepTime, quorumTime } from './keep-time.ts';
export { type Effect, Ledger } from './ledger.ts';
export { type Database, openSqlite } from './sqlite.ts';
export type { ScanRange, State } from './state.ts';
export { TestChain } from './test-chain.ts';
