// What a user of apps/examples/accounts sees. The same checks run against a `TestChain` and against a real network.

import type { Test } from 'tap';
import { users } from '../../../apps/examples/accounts/users.ts';
import type { ExecutedFate, Fate, SendOptions, UserKey } from '../../../client/index.ts';

interface Chain {
  readonly chainId: Uint8Array;
  as(user: UserKey): { send(body: { to: string; amount: number }, options: SendOptions): Fate | Promise<Fate> };
  submit(bytes: Uint8Array): Fate | Promise<Fate>;
  fate(bytes: Uint8Array): Fate | Promise<Fate>;
}

/** Returns a proved fate of each kind. `passTime` must make the next block's time a later one. */
export async function checkPayments(t: Test, chain: Chain, passTime = () => {}): Promise<Fate[]> {
  const { bank } = users;
  const to = 'e'.repeat(64);
  const send = async (amount: number, id: string, lifetimeMs = 600_000) =>
    chain.as(bank).send({ to, amount }, { id, lifetimeMs });
  const paid = (await send(5, 'rent')) as ExecutedFate;
  const { proof, bytes, provedAt, ...event } = paid;
  t.has(event, { status: 'applied', signer: bank.id, id: 'rent', keptUntil: Number.MAX_SAFE_INTEGER });
  t.same(
    Object.keys(event).sort().join(' '),
    'bodyHash events height id keptUntil number signer status time transaction',
  );
  passTime();
  const again = (await send(5, 'rent', 900_000)) as ExecutedFate;
  t.has(again, event, 'a repeat in other bytes gets the first outcome, with its own time');
  t.ok(again.provedAt.time > paid.time && again.provedAt.height > paid.height, 'only the proof is later');
  t.has(await chain.submit(bytes), event, 'so does a copy');
  const conflict = await send(6, 'rent');
  t.has(conflict, { status: 'conflict', first: event });
  const refused = await send(-1, 'odd');
  t.has(await send(-1, 'odd', 900_000), { status: 'refused', number: Object(refused).number });
  t.has(await send(1, 'odd'), { status: 'conflict', first: { refused: 'bad-amount' } }, 'a refusal stands too');

  const sign = (expires: number) => bank.sign(chain.chainId, { to, amount: 1 }, { id: 'late', expires });
  const never = await chain.submit(sign(paid.time));
  t.has(await chain.fate(sign(paid.time + 3_600_000)), { status: 'unknown', id: 'late', until: paid.time + 3_600_000 });
  t.has(await send(1, 'late'), { status: 'applied' }, 'the id of an expired transaction is free');
  t.match([never, await chain.fate(never.bytes)], Array(2).fill({ status: 'never' }));
  for (const id of ['', '\ud800', 'é'.repeat(65)]) await t.rejects(send(1, id), { code: 'option-invalid' });
  await t.rejects(send(1, 'long', 3_600_001), { code: 'option-invalid' });
  return [paid, conflict, refused, never];
}
