// The entry point `synod/verify`: `verifyProof` for a file of any kind, and the verifiers that it is built from.
// It loads nothing of networking or of the engine; test/project/tree.test.ts holds that.

/**
 * Verifies proofs offline, without trusting any replica.
 *
 * {@link verifyProof} takes a file of any kind, and throws if the file proves nothing. The other verifiers each check
 * one link of a proof. Untrusted input never makes them throw: a failed check returns a refusal, whose field `refused`
 * has a stable code.
 *
 * @example Check a receipt with one of the single verifiers
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { crypto, EpochChain, parseGenesis, verifyTransactionReceipt } from 'synod-client/verify';
 *
 * const document = readFileSync('net/genesis.json'); // from `synod init`
 * const genesis = parseGenesis(crypto, document, document.toString());
 * if ('refused' in genesis) throw new Error(genesis.problem);
 *
 * const epochs = new EpochChain({ genesis, crypto });
 * const result = verifyTransactionReceipt(readFileSync('receipt.json', 'utf8'), { genesis, crypto, epochs });
 * if ('refused' in result) console.error(`not proved: ${result.refused} at ${result.field}`);
 * else console.log(`"${new TextDecoder().decode(result.transaction)}" is in block ${result.height}`);
 * ```
 *
 * @module
 */

export { native as crypto } from '../../crypto/native.ts';
export type { Crypto } from '../../crypto/provider.ts';
export { type Genesis, parseGenesis } from '../../protocol/chain/genesis.ts';
export * from '../../protocol/verify/verify.ts';
export { ClientError } from '../errors.ts';
export { decodeEpochsFile } from './epochs-file.ts';
export { type ProvenFacts, verifyProof } from './verify-proof.ts';
