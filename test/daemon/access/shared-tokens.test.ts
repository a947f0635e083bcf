// Tokens that end, and that travel between nodes.

import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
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
  Object.assign(set.tokens.past!, { until: undefined, checksum: undefined });
  t.equal(await tokens.import(set), null);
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

/** Returns a node that was restored from a backup of `lost`. */
async function restore(lost: TokenStore, name: string): Promise<TokenStore> {
  const restored = node(name);
  await restored.hold(Buffer.from(JSON.stringify(lost.exportForBackup())));
  return restored;
}

t.test('[AUTH-15] [AUTH-16] only its name revives an unconfirmed token', async (t) => {
  const lost = node('lost');
  const [shop, ops, old] = await Promise.all(['shop', 'ops', 'old'].map((name) => lost.create(name, ['submit'])));
  const waiting = await restore(lost, 'waiting');
  t.same([waiting.areLost, waiting.authenticate(shop!.token), waiting.export().tokens], [true, null, {}]);

  const again = await restore(waiting, 'again');
  t.same([...again.readHeld().keys()], ['old', 'ops', 'shop'], 'a backup before the import has them too');
  t.ok(await again.revoke('old'));
  for (const name of ['old', 'typo']) t.match(await again.reviveHeld(['shop', name]), `no token named ${name}`);
  t.same([again.areLost, again.listNames()], [true, []], 'all or none');

  for (let repeats = 0; repeats < 2; repeats++) t.equal(await again.reviveHeld(['shop']), null);
  t.match(again.authenticate(shop!.token), { clientKey: shop!.clientKey });
  t.same([again.areLost, again.authenticate(ops!.token), again.authenticate(old!.token)], [false, null, null]);
  t.same(Object.keys(again.exportForBackup().tokens), ['shop'], 'a later backup lacks those that were left out');

  await again.create('ops', ['read']);
  t.match(await again.reviveHeld(['ops']), 'another token named ops');
  for (const name of ['ops', 'shop']) await again.revoke(name);
  t.equal(await again.reviveHeld(['ops']), null, 'a forgotten token can be named later');
  t.match(await again.reviveHeld(['shop']), 'no token named shop', 'but not after its revocation');
});

t.test('[AUTH-16] any other import discards the unconfirmed tokens, unless it is refused', async (t) => {
  const lost = node('burnt');
  const { token } = await lost.create('shop', ['submit']);
  const restored = await restore(lost, 'successor');
  t.match(await restored.import({ ...lost.export(), at: new Date(0).toISOString() }), 'older than the restore');
  t.equal(restored.readHeld().size, 1);

  t.equal(await restored.import(restored.export()), null);
  t.match(await restored.reviveHeld(['shop']), 'no token named shop');
  t.same([restored.areLost, restored.authenticate(token)], [false, null]);
});

t.test('[AUTH-16] a damaged note of the restore admits no old export', async (t) => {
  const lost = node('flooded');
  const { token } = await lost.create('shop', ['submit']);
  const old = { ...lost.export(), at: new Date(Date.now() - 60_000).toISOString() };
  const restored = await restore(lost, 'dried');

  // One flipped bit turns the first digit of the year into a zero.
  writeFileSync(join(root, 'dried/tokens-restored'), new Date().toISOString().replace('2', '0'));
  t.match(await restored.import(old), 'older than the restore');
  t.equal(restored.authenticate(token), null);
  t.equal(await restored.import(restored.export()), null);
});
