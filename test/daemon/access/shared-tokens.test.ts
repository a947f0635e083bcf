// Tokens that end, and that travel between nodes.

import { cpSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { TokenStore } from '../../../daemon/access/tokens.ts';
import { testdir } from '../../support/testdir.ts';

const root = testdir(t);
function node(name: string): TokenStore {
  mkdirSync(join(root, name));
  return new TokenStore(join(root, name));
}

t.test('a token ends at its date, which nobody can move', async (t) => {
  const tokens = node('ending');
  const past = await tokens.create('past', ['read'], new Date(Date.now() - 1));
  const future = await tokens.create('future', ['read'], new Date(Date.now() + 3_600_000));
  t.equal(tokens.authenticate(past.token), null);
  t.match(tokens.authenticate(future.token), { name: 'future' });
  const set = tokens.export();
  set.tokens.past!.until = undefined;
  await tokens.import(set);
  t.equal(tokens.authenticate(past.token), null);
});

t.test('a revoked token never returns', async (t) => {
  const first = node('first');
  const second = node('second');
  const { token, clientKey } = await first.create('shop', ['submit']);
  const old = { ...first.export(), at: new Date(Date.now() - 1).toISOString() };
  await second.import(old);
  t.match(second.authenticate(token), { clientKey });
  await first.revoke('shop');
  cpSync(join(root, 'second/tokens'), join(root, 'first/tokens'), { recursive: true });
  t.equal(first.authenticate(token), null, 'not by a copied file');
  await first.import(old);
  t.strictSame(first.listNames(), [], 'not by an old export');
  const fresh = await first.create('shop', ['submit']);
  await second.import(first.export());
  t.match(
    [second.authenticate(token), second.authenticate(fresh.token)],
    [null, { name: 'shop' }],
    'an import revokes too',
  );

  const restored = node('restored');
  await restored.markLost();
  t.match(await restored.import(old), 'older than the restore');
  await restored.create('shop', ['read']);
  t.match(await restored.import(first.export()), 'another token named shop');
  t.ok(restored.areLost);
  await restored.revoke('shop');
  t.equal(await restored.import(first.export()), null);
  t.notOk(restored.areLost);
});
