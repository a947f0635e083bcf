// Three users for demonstrations and checks. Their seeds are public, so never give them anything of value.
// `samples` includes invalid transfers on purpose, such as negative amounts, so that `synod app check` also runs
// the ledger's refusals.

import { UserKey } from 'synod';
import type { SampleContext } from 'synod/ledger';

const user = (byte: number) => new UserKey(new Uint8Array(32).fill(byte));
export const users = { bank: user(1), alice: user(2), bob: user(3) };

/** Yields transactions for `synod app check`. */
export function* samples({ sign, random }: SampleContext) {
  for (;;) {
    yield sign(users.bank, { to: users.alice.id, amount: 10 });
    yield sign(users.alice, { to: users.bob.id, amount: 1 + random(10) });
    yield sign(users.bob, { to: users.bob.id, amount: random(100) - 10 });
  }
}
