// Signs Ethereum transactions of types 0 to 4, for the bench and the tests of the EVM driver. It checks none of the
// fields, so a test can sign a transaction that geth must refuse.
//
// An account's key is the hash of its name, so every run has the same addresses, and a genesis document can fund them.
// Anybody can compute these keys: never send real funds to such an address.

import { RLP } from '@ethereumjs/rlp';
import { secp256k1 } from '@noble/curves/secp256k1.js';
import { keccak_256 } from '@noble/hashes/sha3.js';
import { fromPrefixedHex, hex } from '../../../apps/drivers/evm/geth.ts';

export const CHAIN_ID = 1337;

export interface EthFields {
  /** EIP-2718. Default: 2. */
  readonly type?: 0 | 1 | 2 | 3 | 4;
  /** With type 0, the id 0 means none. */
  readonly chainId?: number;
  readonly nonce: number;
  readonly feeCap?: bigint;
  readonly tip?: bigint;
  readonly accessList?: RLPInput;
  readonly gas?: number;
  readonly to?: string;
  readonly value?: bigint;
  readonly data?: string;
  /** The fields that types 3 and 4 add. */
  readonly more?: readonly RLPInput[];
}

type RLPInput = Parameters<typeof RLP.encode>[0];

export class EthAccount {
  readonly address: string;
  readonly #secret: Uint8Array;

  /** The name decides the key. */
  constructor(name: string) {
    this.#secret = keccak_256(Buffer.from(name));
    this.address = hex(keccak_256(secp256k1.getPublicKey(this.#secret, false).subarray(1)).subarray(12));
  }

  /** Returns the transaction in hex. By default it is a transfer of one wei. */
  sign({ type = 2, chainId = CHAIN_ID, nonce, feeCap = 10n ** 11n, gas = 21_000, ...rest }: EthFields): string {
    const call = [gas, rest.to ?? `0x${'aa'.repeat(20)}`, rest.value ?? 1n, rest.data ?? '0x'];
    if (type === 0) {
      const fields = [nonce, feeCap, ...call];
      const [parity, r, s] = this.signature(RLP.encode(chainId === 0 ? fields : [...fields, chainId, 0, 0]));
      return hex(RLP.encode([...fields, parity + (chainId === 0 ? 27 : 35 + 2 * chainId), r, s]));
    }
    const fields: RLPInput[] = [chainId, nonce, ...(type === 1 ? [] : [rest.tip ?? 1]), feeCap, ...call];
    fields.push(rest.accessList ?? [], ...(rest.more ?? []));
    const typed = (all: RLPInput[]) => Buffer.concat([Buffer.of(type), RLP.encode(all)]);
    return hex(typed([...fields, ...this.signature(typed(fields))]));
  }

  /** Returns an authorization of EIP-7702, for the list of a transaction of type 4. */
  authorize(contract: string, nonce: number, chainId = CHAIN_ID): RLPInput {
    const fields = [chainId, contract, nonce];
    return [...fields, ...this.signature(Buffer.concat([Buffer.of(5), RLP.encode(fields)]))];
  }

  signature(message: Uint8Array): [parity: number, r: bigint, s: bigint] {
    const bytes = secp256k1.sign(keccak_256(message), this.#secret, { prehash: false, format: 'recovered' });
    return [bytes[0]!, BigInt(hex(bytes.subarray(1, 33))), BigInt(hex(bytes.subarray(33)))];
  }
}

export const transactionHash = (raw: string): string => hex(keccak_256(fromPrefixedHex(raw)));

/** Returns the `alloc` of the settings that funds these accounts. */
export const funding = (accounts: readonly EthAccount[]) =>
  Object.fromEntries(accounts.map(({ address }) => [address, { balance: String(10n ** 24n) }]));
