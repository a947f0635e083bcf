// The entry point `synod/verify`: `verifyProof` for a file of any kind, and nothing that it is built from.
// Users' programs rely on every export (docs/reference/compatibility.md), so the single steps of a check stay private.
// It loads nothing of networking or of the engine; test/project/tree.test.ts holds that.

/**
 * Verifies proofs offline, without trusting any replica, and without any code that opens a connection.
 *
 * {@link verifyProof} takes a file of any kind, and throws a {@link ClientError} if the file proves nothing.
 *
 * @example Check a receipt
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { verifyProof } from 'synod-client/verify';
 *
 * const genesis = readFileSync('net/genesis.json'); // from `synod init`
 * const facts = await verifyProof(readFileSync('receipt.json'), genesis);
 * console.log(facts.text);
 * ```
 *
 * @module
 */

export { ClientError } from '../errors.ts';
export type { KnownHistory } from '../ledger/certified-state.ts';
export { type ProvenFacts, verifyProof } from './verify-proof.ts';
