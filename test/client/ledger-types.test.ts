// The types that clients take from a ledger's class. `npm run types` checks them, and fails if an error is missing.

import t from 'tap';
import Tickets from '../../apps/examples/tickets/ledger.ts';
import { Ledger, TestChain } from '../../apps/ledger/index.ts';
import { type LedgerClient, type Signed, UserKey } from '../../client/index.ts';

const user = new UserKey(new Uint8Array(32));

export async function onlyCompiled(ledger: LedgerClient<Tickets>, untyped: LedgerClient, tickets: Tickets) {
  const fate = await ledger.as(user).send({ op: 'take', seat: 'A001' });
  // @ts-expect-error a gift needs a recipient
  await ledger.as(user).send({ op: 'give', seat: 'A001' });
  // @ts-expect-error an unknown fate has no value
  fate.value;
  if (fate.status === 'applied') fate.value?.returned satisfies number | undefined;
  (await ledger.value('seat/A001')).value satisfies string | undefined;
  (await ledger.value(`owner/${user.id}/A001`)).value?.since satisfies number | undefined;
  // @ts-expect-error the key fits no pattern
  (await ledger.value('other')).value satisfies string | undefined;
  (await ledger.list({ prefix: `owner/${user.id}/` })).entries satisfies [string, { since: number }][];
  // @ts-expect-error a seat holds its owner
  (await ledger.list({ prefix: 'seat/' })).entries satisfies [string, { since: number }][];
  for await (const { entries } of ledger.pages({ prefix: 'seat/' })) entries satisfies [string, string][];
  for await (const { events = [] } of ledger.outcomes()) {
    events satisfies readonly { seat: string; owner: string }[];
    // @ts-expect-error an event has no price
    events[0]?.price;
  }
  (await untyped.value<number>('any')).value satisfies number | undefined;
  // @ts-expect-error without a class, a value is unknown
  (await untyped.value('any')).value satisfies number | undefined;
  // @ts-expect-error the ledger itself is held to its patterns
  tickets.state.set('seat/A001', 5);
}

export class Trusting extends Ledger<number, { amount: number }> {
  apply({ body }: Signed) {
    // @ts-expect-error a stranger can sign any JSON
    this.state.set('sum', body.amount);
  }
}

t.test("a TestChain has the types of its ledger's class", async (t) => {
  const sender = new TestChain(new Tickets()).as(user);
  t.equal(sender.send({ op: 'take', seat: 'A001' }).events?.[0]?.seat satisfies string | undefined, 'A001');
  // @ts-expect-error the ledger has no such operation
  t.equal(sender.send({ op: 'steal', seat: 'A001' }).refused, 'malformed');
});
