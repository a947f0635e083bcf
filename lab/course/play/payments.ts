// The payments of the playground. Alice has numbered coins, and may try to spend one twice: the second time to Eve.
// That makes a fork visible, because two replicas then show different owners of one coin.
//
// A payment is a transaction with a text such as `pay Bob coin 0`. The replicas only order these texts. The wallets in
// moment.ts give each coin to the first payment of it in a replica's chain.

import { ascii } from '../../../crypto/bytes.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import { SimClient } from '../../sim/users/clients.ts';
import { standInKey } from '../../sim/world/signatures.ts';

const PAYEES = ['Bob', 'Cy', 'Di', 'Fay', 'Gus', 'Hal', 'Ida', 'Jo'];

export const payeeOf = (coin: number): string => PAYEES[coin % PAYEES.length]!;

/** Returns the name of a value for a narrow place, such as `Bob` for `pay Bob`. */
export const shortNameOf = (value: string): string =>
  value.replace('pay ', '').replace('new member', 'join').replace(/ \+.*/, '+');

/** The numbers of the payees' colours, in the order of `PAYEES`. No payee shares the colour of Eve. */
const COLOURS = { payees: [0, 2, 3, 4, 5, 6], eve: 1 } as const;

/** Returns the number of a value's colour, from 0 to 6, or null for a value that pays nobody. */
export function colourNumberOf(value: string): number | null {
  const payee = /^pay (\w+)/.exec(value)?.[1];
  if (payee === undefined) return null;
  return payee === 'Eve' ? COLOURS.eve : (COLOURS.payees[PAYEES.indexOf(payee) % COLOURS.payees.length] ?? null);
}

/** A transaction. Without a coin it is the operators' change of members. */
export interface Payment {
  readonly coin: number | null;
  /** Such as `pay Bob`. */
  readonly name: string;
}

export function paymentIn({
  transactions: [bytes = []],
}: {
  readonly transactions: readonly ArrayLike<number>[];
}): Payment {
  const [, name, coin] = /^(pay \w+) coin (\d+)$/.exec(String.fromCharCode(...Array.from(bytes).slice(0, 32))) ?? [];
  return name === undefined ? { coin: null, name: 'new member' } : { coin: Number(coin), name };
}

/** Returns what a block holds, in a few characters. */
export function blockName({ bundles }: Pick<Block, 'bundles'>): string {
  if (bundles[0] === undefined) return 'empty';
  return paymentIn(bundles[0]).name + (bundles.length > 1 ? ` +${bundles.length - 1}` : '');
}

export class Alice {
  /** The number of coins that she has begun to spend. */
  coins = 0;
  readonly #genesis: Genesis;
  #sessions = 0;

  constructor(genesis: Genesis) {
    this.#genesis = genesis;
  }

  pay(): SignedBundle {
    return this.#sign(payeeOf(this.coins), this.coins++);
  }

  /** Spends a coin again, by default the last one. */
  double(coin = Math.max(0, this.coins - 1)): SignedBundle {
    return this.#sign('Eve', coin);
  }

  /** Each payment has a session of its own, so the replicas may order them in any way. */
  #sign(payee: string, coin: number): SignedBundle {
    const client = new SimClient(this.#genesis, 'alice', ++this.#sessions, standInKey('alice'));
    return client.bundle([ascii(`pay ${payee} coin ${coin}`)], { validUntil: 900 });
  }
}
