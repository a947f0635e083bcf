// `synod restore --history` and `backup --check` on hand-made backups:
// another member's folder proves nothing by itself.
// Suite: long, every Node.

import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { checkBackupData } from '../../cli/node/backup-check.ts';
import { MANIFEST_FILE, writeManifest } from '../../cli/node/backup-folder.ts';
import { withNodeLog } from '../../cli/shared/node-files.ts';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { CERTIFIED_FILE, writeSigningRecord } from '../../hosting/execution/certified.ts';
import { createQuarantinedSignState } from '../../keys/guard/sign-state-file.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { saveKey } from '../../keys/keystore.ts';
import { EMPTY_RECORD } from '../../protocol/app/signing.ts';
import { asEpoch } from '../../protocol/base/types.ts';
import { takeUnsignedCheckpoint } from '../../protocol/engine/checkpoints.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import { Batch } from '../../storage/batch.ts';
import { encodeDecidedParts, keys } from '../../storage/layout.ts';
import { EpochWorld } from '../support/core/epoch-world.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const world = new EpochWorld().idle(3);
const { genesis } = world;
const state = { height: 2, epoch: 0, blockHash: toHex(world.blocks[1]!.block.hash), hash: 'a'.repeat(64) };

/** Writes a folder `data` with these blocks. The log skips to the checkpoint `after` below the last block. */
async function history(dataDir: string, blocks = world.blocks, to = 3, after?: EpochWorld['state']) {
  mkdirSync(dataDir, { recursive: true });
  await withNodeLog({ genesis, config: { logDir: join(dataDir, 'log'), retainBlocks: 'all' } }, null, async (own) => {
    const observer = new Observer({ crypto: native, genesis }, own.recovered);
    for (const { block, certificate } of blocks) {
      if (after && block.header.height === to) await own.log.write(observer.install(after));
      await own.log.write(observer.take(block, certificate));
    }
  });
  await describeLog(dataDir, to);
  return { genesis, dataDir };
}

async function describeLog(dataDir: string, to: number) {
  const log = { from: 1, to, time: null, gaps: [] };
  rmSync(join(dataDir, MANIFEST_FILE), { force: true });
  await writeManifest(dataDir, { chainId: toHex(genesis.chainId), member: 'b', log }, ['log']);
}

/** Writes the folder `own`: a backup without its history. */
async function ownBackup(cwd: string) {
  const write = (name: string, value: object) => writeFileSync(join(cwd, name), JSON.stringify(value));
  mkdirSync(join(cwd, 'own/data'), { recursive: true });
  const secret = SecretKey.generate();
  await saveKey({ path: join(cwd, 'own/replica.key'), secret, protection: 'none' });
  const owner = { publicKey: secret.publicKey, chainId: genesis.chainId };
  await createQuarantinedSignState(join(cwd, 'own/data/sign-state'), owner, asEpoch(0));
  writeFileSync(join(cwd, 'own/genesis.json'), world.document);
  const net = { listen: { host: '127.0.0.1', port: 7000 }, peers: {}, http: null };
  write('own/config.json', { member: 'a', genesis: 'genesis.json', key: 'replica.key', dataDir: 'data', ...net });
  return { write, secret };
}

const unsigned = world.blocks.map((each) => ({
  ...each,
  certificate: { ...each.certificate, signatures: each.certificate.signatures.slice(1) },
}));

t.test('a log is as long as its description says, and a quorum has signed it', async (t) => {
  const dir = testdir(t);
  t.same(await checkBackupData(await history(join(dir, 'true'))), { content: 'blocks 1 to 3', lost: [] });
  await t.rejects(checkBackupData(await history(join(dir, 'short'), world.blocks, 9)), /ends at block 3, not at 9/);
  await t.rejects(checkBackupData(await history(join(dir, 'weak'), unsigned)), /no quorum has certified block 1/);
  const mixed = world.blocks.with(1, unsigned[1]!);
  await t.rejects(checkBackupData(await history(join(dir, 'mixed'), mixed)), /no quorum has certified block 2/);
});

t.test('[REC-29] the blocks below a gap need their certificates too', async (t) => {
  const dir = testdir(t);
  const after = new EpochWorld().idle(2).checkpoint();
  const check = async (name: string, [first]: typeof unsigned | typeof world.blocks) =>
    checkBackupData(await history(join(dir, name), [first!, world.blocks[2]!], 3, after));
  await t.resolves(check('true', world.blocks));
  await t.rejects(check('weak', unsigned), /no quorum has certified block 1/);
});

t.test("[REC-29] the sessions and grants are not taken on another member's word", async (t) => {
  const cwd = testdir(t);
  await ownBackup(cwd);
  await writeManifest(join(cwd, 'own/data'), { chainId: toHex(genesis.chainId), member: 'a', log: null }, []);
  const restore = (from: string) =>
    synod(['restore', 'own', '--to', `${from}.node`, '--new-key', '--history', from], { cwd });
  const refused = { code: 3, stderr: /sessions and grants .* is not certified/ };
  const signed = new EpochWorld().idle(2).checkpoint();
  await history(join(cwd, 'true'), world.blocks.slice(2), 3, signed);
  t.match(await restore('true'), { code: 0 });
  const certificate = { ...signed.certificate, signatures: signed.certificate.signatures.slice(1) };
  await history(join(cwd, 'weak'), world.blocks.slice(2), 3, { ...signed, certificate });
  t.match(await restore('weak'), refused, 'a checkpoint without a quorum');

  const { dataDir } = await history(join(cwd, 'forgetful'));
  await withNodeLog({ genesis, config: { logDir: join(dataDir, 'log'), retainBlocks: 'all' } }, null, async (own) => {
    const records = takeUnsignedCheckpoint(new Observer({ crypto: native, genesis }, own.recovered).chainState);
    await own.log.write(records.filter((record) => record.type !== 'state-chunk' || record.chunk === 0));
  });
  await describeLog(dataDir, 3);
  t.match(await restore('forgetful'), refused, 'true blocks, and a state that would order their bundles again');
});

t.test('[LOG-22] the commands find a block that has its checksums, and no proof', async (t) => {
  const cwd = testdir(t);
  const dataDir = join(cwd, 'own/data');
  await ownBackup(cwd);
  // The log refuses such a decision. So the certificate is dropped inside the batch, before any checksum.
  const { put } = Batch.prototype;
  Batch.prototype.put = function (key, ...parts) {
    put.call(
      this,
      key,
      ...(equalBytes(key, keys.decided(3)) ? encodeDecidedParts(world.blocks[2]!.block.hash, null) : parts),
    );
  };
  await history(dataDir).finally(() => Object.assign(Batch.prototype, { put }));
  t.match(await synod(['backup', '--check', 'own'], { cwd }), { code: 9, stderr: /block 3 is lost/ });
  const unproved: string[] = [];
  await checkBackupData({ genesis, dataDir }, (what) => unproved.push(what));
  t.match(unproved[0], 'a damaged part of the log', "REC-29: a node could read that block on another member's word");
  t.match(await synod(['node', 'repair', 'own'], { cwd }), { code: 1, stdout: /is damaged \(decided 3: unprovable\)/ });
});

t.test('with `pruneWithoutSnapshots`, the check accepts a pruned log without a state', async (t) => {
  const pruned = new EpochWorld().idle(2);
  const after = pruned.checkpoint();
  const found = await history(testdir(t), pruned.idle(1).blocks.slice(2), 3, after);
  await t.rejects(checkBackupData({ ...found, app: 'unused' }), /the state needs block 1/);
  t.match(
    (await checkBackupData({ ...found, app: 'unused', pruneWithoutSnapshots: true })).content,
    /NOT the application's state/,
  );
});

t.test("[REC-29] neither blocks nor a state are taken on another member's word", async (t) => {
  const cwd = testdir(t);
  const { write, secret } = await ownBackup(cwd);
  const record = await writeSigningRecord(join(cwd, 'own/data'), {
    ...EMPTY_RECORD,
    signed: [{ ...state, lowest: 1 }],
  });
  await writeManifest(join(cwd, 'own/data'), { chainId: toHex(genesis.chainId), member: 'a', log: null }, []);
  const restore = (from: string, ...more: string[]) =>
    synod(['restore', 'own', '--to', 'node', '--new-key', '--history', from, ...more], { cwd });

  await history(join(cwd, 'weak'), unsigned);
  t.match(await restore('weak', '--force'), { code: 3, stderr: /no quorum has certified/ });
  await history(join(cwd, 'other'));
  mkdirSync(join(cwd, 'other/app'));
  const forged = { ...state, hash: 'f'.repeat(64), statements: [] };
  write('other/app/snapshot.json', { ...forged, chunks: 0 });
  const signed = [{ ...state, lowest: 1, height: 1e15, epoch: 99 }];
  await writeSigningRecord(join(cwd, 'other'), { certified: forged, signed, doubted: [] });
  t.match(await restore('other'), { code: 3, stderr: /is not certified/ });
  t.match(await restore('other', '--force'), { code: 0, stderr: /taken as it is: .* not certified/ });
  t.equal(readFileSync(join(cwd, 'node/data', CERTIFIED_FILE), 'utf8'), record, 'APP-33');

  write(`own/data/${CERTIFIED_FILE}`, {});
  await synod(['restore', 'own', '--to', 'second', '--new-key'], { cwd });
  const { doubted } = JSON.parse(readFileSync(join(cwd, 'second/data', CERTIFIED_FILE), 'utf8'));
  t.same(doubted, [toHex(secret.publicKey)], "SIGN-5: a backup's damaged record stops only the old key");

  await history(join(cwd, 'own/data'));
  const third = await synod(['restore', 'own', '--to', 'third', '--new-key', '--history', 'other'], { cwd });
  t.match(third.stderr, /--history is not used/, 'the own log reaches as far');
});

t.test('a node without a log also keeps its state if nobody can supply one', async (t) => {
  const cwd = testdir(t);
  await synod(['init', 'net', '--unencrypted'], { cwd });
  const config = join(cwd, 'net/node-0/config.json');
  writeFileSync(config, JSON.stringify({ ...JSON.parse(readFileSync(config, 'utf8')), app: 'ledger.js' }));
  t.match(await synod(['app', 'set-aside', config]), { stderr: /has no log.*\[app-no-source\]/ });
});
