// The rules and the logs of other releases, as this build meets them.

import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { chainIdOf } from '../../../client/genesis.ts';
import { native } from '../../../crypto/native.ts';
import { asEpoch, asHeight } from '../../../protocol/base/types.ts';
import { thisBuild } from '../../../protocol/base/versions.ts';
import { appVersionAt, skippedTransactionsAt } from '../../../protocol/chain/app.ts';
import { parseGenesis } from '../../../protocol/chain/genesis.ts';
import { type Change, controlFlaw } from '../../../protocol/epoch/control.ts';
import { controlVerdict } from '../../../protocol/epoch/control-verdict.ts';
import { decodeEpoch, encodeEpoch } from '../../../protocol/epoch/document.ts';
import { revokedFromHeight } from '../../../protocol/epoch/handover.ts';
import { type RulesStatement, rulesPayload } from '../../../protocol/epoch/rules.ts';
import { judgeControl, judgeRecovery, nextEpoch } from '../../../protocol/epoch/successor.ts';
import { EpochChain } from '../../../protocol/verify/epoch-chain.ts';
import { decodeEpochProof } from '../../../protocol/verify/epoch-proof.ts';
import { frameSigningBytes } from '../../../protocol/wire/frame.ts';
import { FORMAT_VERSION, FORMAT_VERSION_MIN } from '../../../storage/layout.ts';
import { openStore } from '../../../storage/open.ts';
import {
  controlFor,
  EpochWorld,
  genesisWith,
  opened,
  recovering,
  replicaKey,
  sha256,
} from '../../support/core/epoch-world.ts';
import { testdir } from '../../support/testdir.ts';

const { epoch } = new EpochWorld();
const later = thisBuild.rules + 1;
const by = ['a', 'b', 'c'];
const other: Change = { change: 'set-policy', policy: { signatures: 2 } };

function stated(name: string, known = later, inEpoch = 0): RulesStatement {
  const key = replicaKey(name);
  const signature = key.sign(frameSigningBytes(epoch.chainId, 'hello', rulesPayload(asEpoch(inEpoch), known)));
  return { publicKey: key.publicKey, known, signature };
}

/** Returns a change with the statements of a and b, and these. */
const raise = (more: RulesStatement[], behind: string[] = [], rules = later): Change => ({
  change: 'set-rules',
  rules,
  statements: [stated('a'), stated('b'), ...more],
  behind,
});
const c = stated('c');
const d = stated('d');

t.test('VER-6 VER-7: every member states that it knows the rules, or is left behind by name', async (t) => {
  const verdict = (...changes: Change[]) => {
    const transaction = controlFor(epoch, { changes, by });
    const control = opened(transaction);
    const next = controlFlaw(native, epoch.chainId, control) ?? judgeControl(epoch, control, null);
    t.equal(controlVerdict({ transactions: [transaction] }, native, epoch) !== 'valid', 'refused' in next);
    return 'refused' in next ? next.refused : next.rules;
  };
  t.equal(verdict(raise([c, d])), later);
  t.equal(verdict(raise([c, stated('d', later + 1)])), later);
  t.equal(verdict(raise([c], ['d'])), later);
  for (const instead of [[], [c], [stated('e')], [stated('d', later - 1)]])
    t.equal(verdict(raise([c, ...instead])), 'control-rules-unconfirmed');
  t.equal(verdict(raise([c, { ...stated('d', later - 1), known: later }])), 'control-signature');
  t.equal(verdict(raise([c, stated('d', later, 1)])), 'control-signature', 'of another epoch');
  t.equal(verdict(raise([], ['c', 'd'])), 'control-too-many-leave');
  t.equal(verdict(raise([c], ['e'])), 'control-name-unknown');
  t.equal(verdict(raise([c, d], ['d'])), 'control-rules');
  t.equal(verdict(raise([c, d], [], thisBuild.rules)), 'control-rules');
  t.equal(verdict(raise([c, d]), other), 'control-rules');
  t.equal(verdict(raise(Array(126).fill(c))), 'control-rules-unconfirmed', '128 statements decode');
});

t.test('VER-7: a chain begins with the rules of its genesis document, if they are known', async (t) => {
  t.equal(epoch.rules, thisBuild.rules);
  t.throws(() => new EpochWorld(undefined, { rules: later }), /rules: this version does not know/);
});

t.test('VER-7: a genesis document with earlier rules, or with none, is refused by name', async (t) => {
  const valid = JSON.parse(Buffer.from(genesisWith(['a', 'b', 'c', 'd']).document).toString());
  for (const rules of [undefined, 1, 2, 3])
    for (const more of [{}, { parameters: { forgotten: 1 } }]) {
      const document = Buffer.from(JSON.stringify({ ...valid, rules, ...more }));
      t.has(parseGenesis(native, document, document.toString()), { refused: 'genesis-older', field: 'rules' });
      t.throws(() => chainIdOf(document), { code: 'genesis-older' });
    }
});

t.test('VER-8: a verifier stops at unknown rules, but only if they are proved', async (t) => {
  const world = new EpochWorld();
  world.end({ changes: [raise([c, d])], by });
  world.end({ changes: [other], by });
  t.equal(world.epoch.rules, later, 'later epochs keep the rules');
  t.same(decodeEpoch(sha256, encodeEpoch(world.epoch)), world.epoch);
  const chain = new EpochChain({ genesis: world.genesis, crypto: native });
  const proof = decodeEpochProof(native.sha256, world.links[0]!);
  if ('refused' in proof) throw new Error(proof.refused);
  const certificate = { ...proof.certificate, signatures: proof.certificate.signatures.slice(1) };
  t.match(chain.addEnd({ ...proof, certificate }), { refused: /^certificate-/ });
  t.equal(chain.beyond, null);
  t.has(chain.add(world.links[0]!), { refused: 'rules-unknown' });
  t.same([chain.last.epoch, chain.beyond], [0, world.documents[1]]);
  const rival = new EpochWorld();
  rival.end({ changes: [other], by });
  t.has(chain.add(rival.links[0]!), { refused: 'epoch-fork' });
  t.has(chain.add(world.links[0]!), { refused: 'rules-unknown' });
});

const app = { name: 'bank', version: 1, code: 'ab'.repeat(32), settings: '{}' };
const switchTo = (version: number, from: number | null = null): Change => ({
  change: 'set-app',
  app: { ...app, version },
  from: from === null ? null : asHeight(from),
});

t.test('APP-28: an application is named only by a change that changes it', async (t) => {
  const verdict = ({ epoch }: EpochWorld, change: Change) =>
    judgeControl(epoch, opened(controlFor(epoch, { changes: [change], by })), null);
  const world = new EpochWorld(undefined, { app });
  for (const from of [null, 1]) t.has(verdict(world, switchTo(1, from)), { refused: 'control-nothing' });
  t.has(verdict(world, { change: 'set-app', app: { ...app, code: 'cd'.repeat(32) }, from: null }), {
    app: { version: 1 },
  });
});

t.test('APP-28 APP-29: the latest epoch that reaches down to a block names its version', async (t) => {
  const world = new EpochWorld();
  const versions = (...changes: Change[]) => {
    world.end({ changes, by });
    t.strictSame(decodeEpoch(sha256, encodeEpoch(world.epoch)), world.epoch);
    return [1, 2, 3, 4, 5, 6].map((height) => appVersionAt(world.documents, height)?.version ?? '-').join('');
  };
  t.equal(versions(switchTo(1)), '-11111');
  t.equal(versions({ change: 'change-address', name: 'a', address: 'ws://a:1' }), '-11111');
  t.equal(versions(switchTo(2, 99)), '-11222', 'no change begins later than its epoch');
  t.equal(versions(switchTo(3, 3)), '-13333', 'a patch');
  t.equal(versions(switchTo(2, 4)), '-11222', 'the patch is undone');
});

const skip = (digit: string, from: number, isUndo = false): Change => ({
  change: 'skip-transaction',
  transaction: digit.repeat(64),
  from,
  isUndo,
});

t.test('APP-47 PRF-4: a skip lasts from its first block until it is undone, and revokes from there', async (t) => {
  const world = new EpochWorld();
  const after = (...changes: Change[]) => {
    const ended = world.epoch;
    world.end({ changes, by });
    const next = world.epoch;
    t.strictSame(decodeEpoch(sha256, encodeEpoch(next)), next);
    const skipped = [1, 2, 3, 9].map((height) =>
      skippedTransactionsAt(world.documents, height)
        .map(([digit]) => digit)
        .join(''),
    );
    return [skipped.join(), revokedFromHeight(ended, { next, height: next.start.height, isRecovery: false })];
  };
  t.same(after(skip('b', 2)), [',b,b,b', 2]);
  t.same(after(switchTo(1)), [',b,b,b', 3], 'a later epoch keeps the skip, and revokes nothing');
  t.same(after(skip('b', 1), skip('a', 3)), ['b,b,ab,ab', 1]);
  const issuers = [replicaKey('issuer').publicKey];
  t.same(after(skip('b', 1, true), { change: 'set-issuers', issuers }), [',b,ab,ab', 1], 'the first skip stays');

  const last = world.epoch;
  world.end({ changes: [other], by });
  const { block, certificate } = world.blocks.at(-1)!;
  const changes = [...recovering(last, block.headerBytes, certificate), skip('c', 1)];
  t.has(judgeRecovery(sha256, last, opened(controlFor(last, { changes, by }))), {
    problem: 'a patch must be ordered after the recovery',
  });
});

t.test('VER-7 GRANT-1 APP-28: rules, issuers and the application survive a recovery, in one document', async (t) => {
  const world = new EpochWorld();
  const issuers = [replicaKey('issuer').publicKey];
  world.end({ changes: [raise([c, d])], by });
  world.end({ changes: [{ change: 'set-issuers', issuers }, switchTo(2, 1)], by });
  const closed = world.epoch;
  world.end({ changes: [other], by });
  const { block, certificate } = world.blocks.at(-1)!;
  const changes = recovering(closed, block.headerBytes, certificate);
  const successor = judgeRecovery(native.sha256, closed, opened(controlFor(closed, { changes, by })));
  if ('refused' in successor) throw new Error(successor.problem);
  const next = nextEpoch(sha256, closed, successor, block);
  t.has(decodeEpoch(sha256, encodeEpoch(next)), {
    rules: later,
    issuers,
    app: { version: 2, from: 1 },
    hash: next.hash,
  });
});

t.test('a log of another format is refused, and no file changes', async (t) => {
  const path = join(testdir(t), 'log');
  await (await openStore(path)).close();
  t.equal(readFileSync(join(path, 'FORMAT'), 'utf8'), `${FORMAT_VERSION} ${FORMAT_VERSION}\n`);
  const files = () => readdirSync(path).map((name) => [name, readFileSync(join(path, name), 'hex')]);
  for (const [found, code] of [
    [FORMAT_VERSION + 1, 'storage-format-newer'],
    [FORMAT_VERSION_MIN - 1, 'storage-format-older'],
  ] as const) {
    writeFileSync(join(path, 'FORMAT'), `${found}\n`);
    const before = files();
    await t.rejects(openStore(path), { code, fields: { found, supported: FORMAT_VERSION } });
    t.strictSame(files(), before);
  }
});
