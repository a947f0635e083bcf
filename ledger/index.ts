// `synod/ledger`: the parts from which a ledger is built. Only for Node. See docs/learn/ledger.md.

export type * from './application.ts';
export { IDLE_LAG_MS, keepTime } from './keep-time.ts';
export { type Effect, Ledger } from './ledger.ts';
export { type Database, openSqlite } from './sqlite.ts';
export type { ScanRange, State } from './state.ts';
export { TestChain } from './test-chain.ts';
export { LEDGER_LIMITS } from './values.ts';
