// Rotated tokens: at one node, between nodes, and through backups. And what a node says if its store is at fault.

import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import t from 'tap';
import { toHex } from '../../../crypto/bytes.ts';
import { SECRETS_MAX, type TokenSet, TokenStore, tokenSetSchema } from '../../../daemon/access/tokens.ts';
import { moduleUrl } from '../../../daemon/process/project-files.ts';
import { testdir } from '../../support/testdir.ts';

const HOUR = 3_600_000;
const root = testdir(t);
let nodes = 0;

function node(): TokenStore & { readonly dataDir: string } {
  const dataDir = join(root, `node-${++nodes}`);
  mkdirSync(dataDir);
  return Object.assign(new TokenStore(dataDir), { dataDir });
}

async function rotate(tokens: TokenStore, oldToken: string, overlapMs = HOUR, until = Infinity): Promise<string> {
  const rotated = await tokens.rotate('shop', { oldToken, overlapMs, until });
  if (typeof rotated === 'string') throw new Error(rotated);
  return rotated.token;
}

const statuses = (tokens: TokenStore, all: readonly string[]): string[] => all.map((each) => tokens.check(each).status);
const exported = (tokens: TokenStore): TokenSet => tokenSetSchema.parse(JSON.parse(JSON.stringify(tokens.export())));

const orders = <Item>(items: readonly Item[]): Item[][] =>
  items.length === 0
    ? [[]]
    : items.flatMap((first) => orders(items.filter((each) => each !== first)).map((rest) => [first, ...rest]));

t.test('[AUTH-21] both tokens open the same client key, and the file gives neither them nor the key', async (t) => {
  const tokens = node();
  const { token: first, clientKey } = await tokens.create('shop', ['read', 'submit']);
  const second = await rotate(tokens, first);
  for (const token of [first, second]) {
    const holder = tokens.authenticate(token)!;
    t.has(holder, { name: 'shop', roles: ['read', 'submit'], clientKey });
    t.equal(toHex(holder.deriveSecretKey().publicKey), clientKey);
  }

  const text = readFileSync(join(tokens.dataDir, 'tokens/shop'), 'utf8');
  const { hash, salt, secrets } = JSON.parse(text);
  for (const token of [first, second]) t.notMatch(text, token.slice(-64));
  t.not(secrets[0].encryptedKey, secrets[1].encryptedKey);
  t.strictSame([hash, salt], [undefined, undefined], 'an earlier release demands both');

  const oldToken = `synod_shop_${'0'.repeat(64)}`;
  t.equal(await tokens.rotate('shop', { oldToken, overlapMs: 0, until: Infinity }), 'token-unknown');
});

t.test('[AUTH-21] an expired token can be rotated, and stays expired', async (t) => {
  const tokens = node();
  const expiredAt = Date.now() - 1;
  const { token: first, clientKey } = await tokens.create('shop', ['submit'], new Date(expiredAt));
  t.has(tokens.check(first), { status: 'expired', name: 'shop', expiredAt, isReplaced: false });
  const listEnds = () => tokens.listNewest().map(({ until }) => until && Date.parse(until));
  t.strictSame(listEnds(), [expiredAt]);

  const endsAt = Date.now() + 9 * HOUR;
  const second = await rotate(tokens, first, HOUR, endsAt);
  t.has(tokens.check(first), { status: 'expired', expiredAt, isReplaced: true });
  t.has(tokens.authenticate(second), { clientKey });
  t.strictSame(listEnds(), [endsAt]);

  await rotate(tokens, second);
  t.strictSame(listEnds(), [undefined], 'the end of an overlap is none to warn of');
});

t.test(
  '[AUTH-21] a further rotation shortens an overlap but never extends it, and the record stays small',
  async (t) => {
    const tokens = node();
    const { token: first } = await tokens.create('shop', ['submit']);
    const lost = await rotate(tokens, first, 0);
    const third = await rotate(tokens, first);
    t.strictSame(statuses(tokens, [first, lost, third]), ['expired', 'valid', 'valid']);

    const fourth = await rotate(tokens, third, 0);
    t.strictSame(statuses(tokens, [first, lost, third, fourth]), ['unknown', 'unknown', 'expired', 'valid']);

    let newest = fourth;
    for (let count = 1; count < SECRETS_MAX; count++) newest = await rotate(tokens, newest);
    await t.rejects(rotate(tokens, newest), /too-many-secrets/);
    t.strictSame(statuses(tokens, [fourth, await rotate(tokens, newest, 0)]), ['unknown', 'valid']);
  },
);

t.test('[AUTH-22] the order of imports does not matter', async (t) => {
  const source = node();
  const other = node();
  const { token: first } = await source.create('shop', ['submit']);
  const sets = [exported(source)];
  await other.import(sets[0]!);

  const second = await rotate(source, first);
  sets.push(exported(source));
  const third = await rotate(source, second, 0);
  sets.push(exported(source));
  // This node has missed both rotations, and makes one of its own.
  const rival = await rotate(other, first);
  sets.push(exported(other));

  const records = new Set<string>();
  for (const order of orders(sets)) {
    const tokens = node();
    for (const set of order) await tokens.import(set);
    t.strictSame(statuses(tokens, [first, second, third, rival]), ['unknown', 'expired', 'valid', 'valid']);
    records.add(JSON.stringify(tokens.readRecord('shop')));
  }
  t.equal(records.size, 1);

  await source.import(exported(other));
  t.strictSame(statuses(source, [third, rival, await rotate(source, third, 0)]), ['expired', 'expired', 'valid']);
});

t.test('[AUTH-21] a revocation at either node ends all tokens, in any order of imports', async (t) => {
  for (const revoker of ['rotating', 'unaware'] as const) {
    const pair = { rotating: node(), unaware: node() };
    const { token: first } = await pair.rotating.create('shop', ['submit']);
    const sets = [exported(pair.rotating)];
    await pair.unaware.import(sets[0]!);
    const second = await rotate(pair.rotating, first);
    sets.push(exported(pair.rotating));
    await pair[revoker].revoke('shop');
    sets.push(exported(pair[revoker]));

    for (const order of orders(sets)) {
      const tokens = node();
      for (const set of order) await tokens.import(set);
      t.strictSame(statuses(tokens, [first, second]), ['unknown', 'unknown'], revoker);
    }
    for (const tokens of Object.values(pair)) {
      for (const set of sets.toReversed()) await tokens.import(set);
      t.strictSame([tokens.listNames(), statuses(tokens, [first, second])], [[], ['unknown', 'unknown']]);
    }
  }
});

t.test('[AUTH-16] [AUTH-22] a restore keeps the rotation that either the backup or the export knows', async (t) => {
  const lost = node();
  const unaware = node();
  const { token: first } = await lost.create('shop', ['submit']);
  const before = exported(lost);
  await unaware.import(before);
  const second = await rotate(lost, first, 0);
  const after = exported(lost);
  const restore = async (backup: TokenSet) => {
    const restored = node();
    await restored.hold(Buffer.from(JSON.stringify(backup)));
    return restored;
  };

  const ways: [TokenSet, (restored: TokenStore) => Promise<string | null>][] = [
    [after, (restored) => restored.reviveHeld(['shop'])],
    [after, (restored) => restored.import(exported(unaware))],
    [before, (restored) => restored.import(exported(lost))],
  ];
  for (const [backup, bringBack] of ways) {
    const restored = await restore(backup);
    t.equal(await bringBack(restored), null);
    t.strictSame(statuses(restored, [first, second]), ['expired', 'valid']);
  }

  t.strictSame(await (await restore(after)).discardOutdatedHeld([before, after]), []);
  const outdated = await restore(before);
  t.strictSame(await outdated.discardOutdatedHeld([before, after]), ['shop']);
  t.match(await outdated.reviveHeld(['shop']), 'no token named shop');

  await unaware.revoke('shop');
  const revoked = await restore(after);
  await revoked.addRevoked(unaware.listRevoked());
  t.match(await revoked.reviveHeld(['shop']), 'no token named shop');
});

t.test('[AUTH-23] no flipped bit makes a good token unknown or expired', async (t) => {
  const tokens = node();
  const file = join(tokens.dataDir, 'tokens/shop');
  const { token: first } = await tokens.create('shop', ['submit'], new Date(Date.now() + HOUR));
  const flipEachByte = (token: string) => {
    const intact = readFileSync(file);
    const results = new Set<string>();
    for (const at of intact.keys()) {
      writeFileSync(file, intact.with(at, intact[at]! ^ 1));
      results.add(tokens.check(token).status);
    }
    writeFileSync(file, intact);
    results.delete('valid');
    return [...results];
  };

  t.strictSame(flipEachByte(first), ['unreadable']);
  t.strictSame(flipEachByte(await rotate(tokens, first)), ['unreadable']);

  const set = exported(tokens);
  set.tokens.shop!.roles = ['read'];
  t.match(await node().import(set), 'its record of shop is damaged');
});

t.test('[AUTH-23] a lost record or folder is not a revocation', async (t) => {
  const tokens = node();
  const stranger = `synod_shop_${'0'.repeat(64)}`;
  t.strictSame(statuses(tokens, [stranger, 'synod_malformed']), ['no-tokens', 'unknown']);
  await tokens.import(tokens.export());
  t.equal(tokens.check(stranger).status, 'unknown', 'after `import --none`');

  const { token } = await tokens.create('shop', ['submit']);
  const set = exported(tokens);
  t.equal(tokens.check(token).status, 'valid');
  rmSync(join(tokens.dataDir, 'tokens/shop'));
  t.strictSame(statuses(tokens, [token, stranger]), ['unreadable', 'unknown']);
  rmSync(tokens.dataDir, { recursive: true });
  t.strictSame(
    [tokens, new TokenStore(tokens.dataDir)].map((each) => each.check(token).status),
    ['unreadable', 'no-tokens'],
  );

  await tokens.import(set);
  t.equal(tokens.check(token).status, 'valid');
  writeFileSync(join(tokens.dataDir, 'tokens/shop'), '');
  await tokens.revoke('shop');
  t.equal(tokens.check(token).status, 'unknown', 'a damaged record can be revoked');
});

t.test('[AUTH-21] the revocation of a damaged record ends its other copies, and no later token', async (t) => {
  const revoker = node();
  const other = node();
  const restored = node();
  const { token: first } = await revoker.create('shop', ['submit']);
  const { token: bystander } = await revoker.create('ops', ['read']);
  const second = await rotate(revoker, first);
  const before = exported(revoker);
  await other.import(before);
  await restored.hold(Buffer.from(JSON.stringify(before)));

  writeFileSync(join(revoker.dataDir, 'tokens/shop'), '');
  await revoker.revoke('shop');
  await revoker.import(before);
  await other.import(exported(revoker));
  await restored.addRevoked(revoker.listRevoked());
  t.match(await restored.reviveHeld(['shop']), 'no token named shop');
  for (const tokens of [revoker, other])
    t.strictSame(statuses(tokens, [first, second, bystander]), ['unknown', 'unknown', 'valid']);

  await pause(2);
  const { token: successor } = await revoker.create('shop', ['submit']);
  t.equal(await other.import(exported(revoker)), null);
  t.strictSame(statuses(other, [second, successor]), ['unknown', 'valid']);
});

t.test('[AUTH-3] a token that another process ends is refused within the same turn of the event loop', async (t) => {
  const endings = {
    revoked: "await tokens.revoke('shop')",
    replaced: "await tokens.rotate('shop', { oldToken: token, overlapMs: 0, until: Infinity })",
  };
  for (const [how, ending] of Object.entries(endings)) {
    const tokens = node();
    const { token } = await tokens.create('shop', ['submit']);
    const script = `
      const [, url, dataDir, token] = process.argv;
      const tokens = new (await import(url)).TokenStore(dataDir);
      ${ending};`;
    const args = [String(moduleUrl('daemon/access/tokens.ts')), tokens.dataDir, token];

    const first = tokens.check(token);
    t.equal(tokens.authenticate(token), first.status === 'valid' && first.holder, 'a turn shares its check');
    execFileSync(process.execPath, ['--input-type=module', '-e', script, ...args]);
    t.equal(tokens.authenticate(token), null, how);
  }
});

t.test('[AUTH-3] a token also expires within a turn', async (t) => {
  const tokens = node();
  const { token } = await tokens.create('shop', ['submit'], new Date(Date.now() + HOUR));
  t.equal(tokens.check(token).status, 'valid');
  const later = Date.now() + 2 * HOUR;
  const clock = t.capture(Date, 'now', () => later);
  t.equal(tokens.check(token).status, 'expired');
  clock.restore();
});
