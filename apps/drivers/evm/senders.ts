// Finds the signers of transactions, and reads their accounts at geth's head. Both are the same at every member.
// JavaScript needs milliseconds to recover one signer, so geth does it, in one call for many signatures.

import type { Geth } from './geth.ts';
import type { Recoverable } from './transaction.ts';

/** EVM code that calls ecrecover for each 128 bytes of its input, and returns all results. */
const RECOVER_ALL = [
  '0x5f5b', // at = 0; loop:
  '6080815f37', // copy 128 bytes from input[at] to memory[0]
  '60208160021c60800160805f60015afa50', // memory[128 + at / 4] = ecrecover(memory[0])
  '608001803611600157', // at += 128; repeat while at < the input's size
  '60021c6080f3', // return at / 4 bytes from memory[128]
].join('');
/** That costs 1.3 million gas, far below geth's limit for a call. */
const SIGNATURES_MAX = 256;
const KNOWN_MAX = 16_384;
const NO_CONTRACT = `0x${'ee'.repeat(20)}`;
const NOBODY = `0x${'00'.repeat(20)}`;
/** The code of an account that has delegated to a contract (EIP-7702). */
const DELEGATION = /^0xef0100.{40}$/;

export interface EvmAccount {
  readonly nonce: bigint;
  readonly balance: bigint;
  /** `delegated`: code runs in the account's name, so other transactions can change its nonce and lower its balance. */
  readonly kind: 'plain' | 'delegated' | 'contract';
}

/** The questions that the rules of sealing ask. */
export interface Senders {
  /** Returns each signer's address, or null for an invalid signature. */
  recover(signatures: readonly Recoverable[]): Promise<(string | null)[]>;
  account(address: string): Promise<EvmAccount>;
}

export function createSenderLookup(geth: Geth): Senders {
  /** A transaction that waits is read again for each block. */
  const signerCache = new Map<Recoverable, string>();
  return {
    async recover(signatures) {
      if (signerCache.size > KNOWN_MAX) signerCache.clear();
      const signers = new Map(signatures.map((signature) => [signature, signerCache.get(signature)]));

      for (const unknown = [...signers.keys()].filter((each) => !signers.get(each)); unknown.length > 0;) {
        const part = unknown.splice(0, SIGNATURES_MAX);
        const call = { to: NO_CONTRACT, input: `0x${part.join('')}` };
        const words = await geth<string>('eth_call', call, 'latest', { [NO_CONTRACT]: { code: RECOVER_ALL } });
        for (const [index, signature] of part.entries()) {
          const address = `0x${words.slice(64 * index + 26, 64 * index + 66)}`;
          signers.set(signature, address);
          signerCache.set(signature, address);
        }
      }

      // each is found above
      return signatures.map((each) => (signers.get(each) === NOBODY ? null : signers.get(each)!));
    },

    async account(address) {
      const queryAccount = (method: string) => geth<string>(method, address, 'latest');
      const asked = [
        queryAccount('eth_getTransactionCount'),
        queryAccount('eth_getBalance'),
        queryAccount('eth_getCode'),
      ] as const;
      const [nonce, balance, code] = await Promise.all(asked);
      const withCode = DELEGATION.test(code) ? 'delegated' : 'contract';
      return { nonce: BigInt(nonce), balance: BigInt(balance), kind: code === '0x' ? 'plain' : withCode };
    },
  };
}
