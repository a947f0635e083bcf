// The precheck for seal.ts: predicts from nonces, balances and fees which transactions can follow each other in a
// block. Two honest members may submit the same or conflicting transactions, and geth would refuse a list that has
// both. The precheck removes those without a build. It covers only what depends on the state, because the geth of an
// honest submitter has checked the rest. It reads only the parent block's state, so every member gets the same result.

import { type RawTransaction, readTransaction, SET_CODE } from './encoding.ts';
import type { Geth } from './geth.ts';

/**
 * EVM code that calls ecrecover for each 128 bytes of its input, and returns all results.
 * So geth recovers the senders, at its speed.
 */
const RECOVER_ALL = [
  '0x5f5b', // at = 0; loop:
  '6080815f37', // copy 128 bytes from input[at] to memory[0]
  '60208160021c60800160805f60015afa50', // memory[128 + at / 4] = ecrecover(memory[0])
  '608001803611600157', // at += 128; repeat while at < the input's size
  '60021c6080f3', // return at / 4 bytes from memory[128]
].join('');
/** That costs 1.3 million gas, far below geth's limit for a call. */
const SIGNATURES_MAX = 256;
const NO_CONTRACT = `0x${'ee'.repeat(20)}`;

interface Funds {
  readonly nonce: bigint;
  readonly balance: bigint;
}

export interface EvmCandidate extends RawTransaction {
  /** The sender's account before the block. One object for each sender. */
  readonly account: Funds;
  /** True if other transactions of the block may change that account, or this one may change others (EIP-7702). */
  readonly isUnsure: boolean;
}

/** Reads the senders' accounts at geth's head. Make a new one for each block. */
export class Senders {
  readonly #geth: Geth;
  readonly #accounts = new Map<string, Promise<Funds & { readonly hasCode: boolean }>>();

  constructor(geth: Geth) {
    this.#geth = geth;
  }

  /** Leaves out malformed transactions. */
  async candidatesOf(raws: readonly string[]): Promise<EvmCandidate[]> {
    const all: EvmCandidate[] = [];
    for (let at = 0; at < raws.length; at += SIGNATURES_MAX)
      all.push(...(await this.#recover(raws.slice(at, at + SIGNATURES_MAX))));
    return all;
  }

  async #recover(raws: readonly string[]): Promise<EvmCandidate[]> {
    const transactions = raws.flatMap((raw) => readTransaction(raw) ?? []);
    if (transactions.length === 0) return [];
    const call = { to: NO_CONTRACT, input: `0x${transactions.map(({ signature }) => signature).join('')}` };
    const words = await this.#geth<string>('eth_call', call, 'latest', { [NO_CONTRACT]: { code: RECOVER_ALL } });
    const candidates = transactions.map(async (transaction, index) => {
      const end = 2 + 64 * (index + 1);
      const sender = `0x${words.slice(end - 40, end)}`;
      if (!this.#accounts.has(sender)) this.#accounts.set(sender, this.#read(sender));
      const account = await this.#accounts.get(sender)!; // set above
      return { ...transaction, account, isUnsure: account.hasCode || transaction.type === SET_CODE };
    });
    return Promise.all(candidates);
  }

  async #read(sender: string) {
    const ask = (method: string) => this.#geth<string>(method, sender, 'latest');
    const asked = [ask('eth_getTransactionCount'), ask('eth_getBalance'), ask('eth_getCode')] as const;
    const [nonce, balance, code] = await Promise.all(asked);
    return { nonce: BigInt(nonce), balance: BigInt(balance), hasCode: code !== '0x' };
  }
}

/** Returns the transactions of one queue that an honest geth could have chosen, whatever the other queues hold. */
export function plausible(queue: readonly EvmCandidate[], baseFee: bigint): EvmCandidate[] {
  const nonces = new Map<Funds, bigint>();
  return queue.filter(({ account, nonce, cost, feeCap }) => {
    const isNext = nonce === (nonces.get(account) ?? account.nonce) && cost <= account.balance && feeCap >= baseFee;
    return isNext && nonces.set(account, nonce + 1n);
  });
}

/** Returns the candidates that can be valid after those that the block has taken, in their order. */
export function precheck(
  taken: readonly EvmCandidate[],
  candidates: readonly EvmCandidate[],
  room: { readonly baseFee: bigint; gas: number; bytes: number },
): EvmCandidate[] {
  const funds = new Map<Funds, Funds>();
  const charge = ({ account, nonce, cost }: EvmCandidate) =>
    funds.set(account, { nonce: nonce + 1n, balance: (funds.get(account) ?? account).balance - cost });
  taken.forEach(charge);
  let { gas, bytes } = room;
  return candidates.filter((each) => {
    const { nonce, balance } = funds.get(each.account) ?? each.account;
    if (each.nonce !== nonce || each.cost > balance || each.feeCap < room.baseFee) return false;
    if (each.gas > gas || each.raw.length / 2 > bytes) return false;
    gas -= Number(each.gas);
    bytes -= each.raw.length / 2;
    return charge(each);
  });
}
