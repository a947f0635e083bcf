// The path for statements signs only the kinds that somebody has listed as non-binding.

import t from 'tap';
import { checkedStatementBytes, type SigningPaths } from '../../keys/statement.ts';
import { kindNumbers } from '../../protocol/wire/kinds.ts';

const sign = (kind: string) => checkedStatementBytes((_kind, payload) => payload, kind, Uint8Array.of(1));

t.test('GRD-11: a new kind of the wire is refused until the signer lists it', async (t) => {
  Object.assign(kindNumbers, { 'new-vote': 27 });
  t.teardown(() => Reflect.deleteProperty(kindNumbers, 'new-vote'));
  t.throws(() => sign('new-vote'), { code: 'guard-unknown-kind' });
  t.doesNotThrow(() => sign('status'));
});

/** The compiler checks these lines. */
export const wrongLists = (paths: SigningPaths, withoutEcho: Omit<SigningPaths, 'echo'>): SigningPaths[] => [
  // @ts-expect-error Every kind must be listed.
  withoutEcho,
  // @ts-expect-error A pledge cannot be listed as a statement.
  { ...paths, appended: 'statement' },
];
