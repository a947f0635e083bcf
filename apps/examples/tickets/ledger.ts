// A ticket sale. It shows how to answer "My tickets", and how to work through a list of any length.
//
// A reader can list only by key. So each ticket has two keys, which every transaction keeps in step:
//   seat/SEAT           its owner
//   owner/OWNER/SEAT    when that owner got it
// A user asks `ledger.list({ prefix: 'owner/ID/' })`, and gets the proof that she has no other tickets.

import { type ByKey, type Signed, UserKey } from 'synod';
import { type Effect, Ledger, type OrderedBlock, type SampleContext } from 'synod/ledger';

const RETURNS_AT_ONCE = 100;

type Stored = ByKey<{ [seat: `seat/${string}`]: string; [ticket: `owner/${string}`]: { since: number } }>;
/** The bodies that a `LedgerClient<Tickets>` may send. A stranger can sign any other, so `apply` checks each field. */
type Body = { op: 'take'; seat: string } | { op: 'give'; seat: string; to: string } | { op: 'return-all' };
type Result = Effect<{ returned: number; hasMore: boolean }, { seat: string; owner: string }>;

export default class Tickets extends Ledger<Stored, Body> {
  apply({ signer, body: { op, seat, to } }: Signed, block: OrderedBlock): Result {
    if (op === 'return-all') return this.returnAll(signer);
    if (typeof seat !== 'string' || !/^[A-Z]\d{3}$/.test(seat)) return { refused: 'bad-seat' };
    const owner = op === 'take' ? signer : to;
    if ((op !== 'take' && op !== 'give') || typeof owner !== 'string' || !/^[0-9a-f]{64}$/.test(owner))
      return { refused: 'malformed' };
    if (this.state.get(`seat/${seat}`) !== (op === 'give' ? signer : undefined)) return { refused: 'not-yours' };
    this.state.delete(`owner/${signer}/${seat}`);
    this.state.set(`owner/${owner}/${seat}`, { since: block.time });
    this.state.set(`seat/${seat}`, owner);
    return { events: [{ seat, owner }] };
  }

  /** A user chooses how long her list is, so one transaction takes a part of it, and says whether tickets are left. */
  returnAll(owner: string): Result {
    const prefix = `owner/${owner}/`;
    const tickets = this.state.scan({ prefix, limit: RETURNS_AT_ONCE });
    for (const [key] of tickets) {
      this.state.delete(key);
      this.state.delete(`seat/${key.slice(prefix.length)}`);
    }
    return { value: { returned: tickets.length, hasMore: this.state.scan({ prefix, limit: 1 }).length > 0 } };
  }
}

/** Yields transactions for `synod app check`. */
export function* samples({ sign, random }: SampleContext) {
  const user = new UserKey(new Uint8Array(32));
  for (;;) {
    const op = ['take', 'take', 'take', 'give', 'return-all'][random(5)];
    yield sign(user, { op, seat: `A00${random(10)}`, to: String(random(10)).repeat(64) });
  }
}
