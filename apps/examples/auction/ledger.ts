// An auction house with escrow and deadlines. It shows a first state from settings, timers, and the undoing of writes.
// The settings in the genesis document give out the money: { "money": { "PUBLIC KEY": 100 } }.
//
// A bid moves its amount from the bidder into the lot, and repays the previous bidder. At the deadline a timer pays the
// seller. `apply` repays first and checks the funds afterwards; that is safe, because a refusal undoes all its writes.
// Deadlines are compared with `block.time`, on which the members have agreed, and never with a clock.

import { type Signed, UserKey } from 'synod';
import { type Effect, Ledger, type OrderedBlock, type SampleContext } from 'synod/ledger';

export interface Lot {
  readonly seller: string;
  readonly endsAt: number;
  /** The house holds the highest bid until it is outbid or the lot closes. */
  readonly bid: number;
  readonly bidder: string | null;
}

const isWhole = (value: unknown): value is number => Number.isSafeInteger(value) && Number(value) > 0;
/** Without settings, these users have the money. Their seeds are public. */
export const demoUsers = [1, 2, 3].map((byte) => new UserKey(new Uint8Array(32).fill(byte)));

export default class Auctions extends Ledger {
  override init({ money = Object.fromEntries(demoUsers.map(({ id }) => [id, 1_000_000])) }) {
    for (const [id, amount] of Object.entries(money)) this.credit(id, amount);
  }

  apply({ signer, body: { op, lot, amount, endsAt } }: Signed, block: OrderedBlock): Effect {
    if (typeof lot !== 'string' || !/^[a-z0-9-]{1,40}$/.test(lot)) return { refused: 'bad-lot' };
    const found = this.state.get(`lot/${lot}`) as Lot | undefined;
    if (op === 'open') {
      if (found) return { refused: 'lot-exists' };
      if (!isWhole(endsAt) || endsAt <= block.time) return { refused: 'bad-deadline' };
      this.state.set(`lot/${lot}`, { seller: signer, endsAt, bid: 0, bidder: null });
      this.schedule(lot, endsAt);
      return { events: [{ opened: lot, endsAt }] };
    }
    if (op !== 'bid' || !isWhole(amount)) return { refused: 'malformed' };
    // If many timers are due, that of this lot may not have run yet.
    if (!found || found.endsAt <= block.time) return { refused: 'lot-closed' };
    if (amount <= found.bid) return { refused: 'outbid' };
    if (found.bidder) this.credit(found.bidder, found.bid);
    const left = this.credit(signer, -amount);
    if (left < 0) return { refused: 'no-funds' };
    this.state.set(`lot/${lot}`, { ...found, bid: amount, bidder: signer });
    return { value: { left }, events: [{ bid: lot, amount, bidder: signer }] };
  }

  override timer(lot: string): Effect {
    const { seller, bid, bidder } = this.state.get(`lot/${lot}`) as Lot;
    this.credit(seller, bid);
    return { events: [{ sold: lot, price: bid, buyer: bidder }] };
  }

  /** Returns the new balance. */
  credit(id: string, amount: number): number {
    const balance = Number(this.state.get(`money/${id}`) ?? 0) + amount;
    this.state.set(`money/${id}`, balance);
    return balance;
  }
}

/** Yields transactions for `synod app check`, whose blocks begin in 2030. */
export function* samples({ sign: signAs, random }: SampleContext) {
  const sign = (body: Signed['body']) => signAs(demoUsers[random(3)]!, body);
  for (let lot = 0; ; lot++) {
    yield sign({ op: 'open', lot: `lot-${lot}`, endsAt: Date.UTC(2030, 0, 1 + lot + random(30)) });
    for (let bid = 0; bid < 3; bid++) yield sign({ op: 'bid', lot: `lot-${random(lot + 1)}`, amount: 1 + random(500) });
  }
}
