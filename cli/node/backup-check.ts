// [REC-27] `synod backup --check`: does in a scratch folder what a restored node would do. It changes neither the backup nor any node.

import { copyFileSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { AppProcess } from '../../daemon/app/app-process.ts';
import { isCertified, readCertified } from '../../daemon/app/certified.ts';
import { blockHashIn, orderedBlock } from '../../daemon/app/executor.ts';
import { appHostOf } from '../../daemon/app/host.ts';
import { readSaved, restoreSaved } from '../../daemon/app/saved-state.ts';
import type { NodeConfig } from '../../daemon/config.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { contiguousFrom } from '../../protocol/chain/gaps.ts';
import { storedParameters } from '../../protocol/chain/genesis.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import { decodeStoredBlock, isRefusal } from '../../protocol/wire/codec.ts';
import { reasonOf } from '../../storage/errors.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { Complaint } from '../shared/errors.ts';
import { inspectKeyFile } from '../shared/key-files.ts';
import { type OwnFiles, withOwnLog } from '../shared/own-keys.ts';
import { epochsOf } from '../shared/votes.ts';
import { blocksInWords, openBackup, readManifest, STATE_FOLDER, verifyFiles } from './backup-folder.ts';
import { logFilesIn } from './backup-log.ts';
import { startOptionsOf } from './backup-state.ts';

/** The engines never change these files, so a link serves as a copy. */
const unchanging = /\.(ldb|sst)$|^bodies-/;

/** Returns what the backup would restore, in words. `app` overrides its config. @throws Complaint */
export async function checkBackupFolder(
  from: string,
  app: Pick<NodeConfig, 'app' | 'appSocket'> = {},
): Promise<string> {
  const found = await openBackup(from);
  const files =
    (app.app ?? app.appSocket) === undefined
      ? found
      : { ...found, config: { ...found.config, app: app.app, appSocket: app.appSocket } };
  const { config, genesis, keys } = files;
  await verifyFiles(config.dataDir);
  for (const { path } of keys) inspectKeyFile(path);
  const epochs = epochsOf(files);
  const blocks = readManifest(config.dataDir)?.log;
  if (!blocks) throw unproven('it has no log, or is of release 0.1.0', 'Make a backup with --with-log.');
  const scratch = mkdtempSync(join(tmpdir(), 'synod-backup-'));
  try {
    const logDir = join(scratch, 'log');
    for (const name of logFilesIn(config.logDir)) {
      mkdirSync(dirname(join(logDir, name)), { recursive: true });
      (unchanging.test(name) ? symlinkSync : copyFileSync)(join(config.logDir, name), join(logDir, name));
    }
    return await withOwnLog({ genesis, config: { ...config, logDir } }, null, async ({ log, recovered }) => {
      const { epoch } = new Observer({ sha256: native.sha256, genesis }, recovered).document;
      if (epochs.last.epoch < epoch) throw unproven(`it lacks the proof of epoch ${epoch}`);
      const state = await checkState(files, log, scratch);
      return `${blocksInWords(blocks)}${state}`;
    });
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

/** Restores the snapshot beside any running state, and executes the blocks above it. */
async function checkState(files: OwnFiles, log: LogStore, scratch: string): Promise<string> {
  const host = appHostOf({ ...files.config, dataDir: scratch });
  if (host === null) return readBlocks(files, log, null).then(() => '');
  const folder = join(files.config.dataDir, STATE_FOLDER);
  const saved = readSaved(folder);
  const needed = (saved?.height ?? 0) + 1;
  if (needed < contiguousFrom(log))
    throw unproven(`the state needs block ${needed}`, 'Give the application snapshots, or `export` and `import`.');
  const options = startOptionsOf(files);
  try {
    await host.clearDraft('trial');
    if (saved !== null) await restoreSaved(host, 'trial', options, folder, saved);
    const app = await host.start('trial', options);
    const certified = await readBlocks(files, log, app).finally(() => app.close());
    await host.clearDraft('trial');
    return `, and the application's state (${certified === null ? 'not certified' : `certified at height ${certified}`})`;
  } catch (error) {
    await host.clearDraft('trial').catch(() => undefined); // the first error says more
    if (error instanceof Complaint) throw error;
    throw unproven(
      printableUpTo(1_000)(reasonOf(error)),
      `Check that the application (${files.config.app ?? files.config.appSocket}) runs on this host, and that it restores its own snapshots (\`synod app check\`).`,
    );
  }
}

/** Checks that each block extends the one before. Returns the last height at which the application has a certified hash. */
async function readBlocks(files: OwnFiles, log: LogStore, app: AppProcess | null): Promise<number | null> {
  const { dataDir } = files.config;
  const epochs = epochsOf(files);
  const known = [readSaved(join(dataDir, STATE_FOLDER)), readCertified(dataDir)].flatMap((each) =>
    each !== null && isCertified(each, epochs) ? each : [],
  );
  let certified: number | null = null;
  let parent = await blockHashIn(log, contiguousFrom(log) - 1);
  for (let height = contiguousFrom(log) - 1; height <= log.head; height++) {
    if (height >= contiguousFrom(log)) {
      const stored = await log.readDecided(asHeight(height));
      const block = stored && decodeStoredBlock(stored.bytes, { sha256: native.sha256, parameters: storedParameters });
      if (!block || isRefusal(block) || !parent || !equalBytes(block.header.parent, parent))
        throw unproven(`block ${height} is damaged`);
      parent = block.hash;
      if (app?.position.height === height - 1) await app.executeCompact(orderedBlock(block, epochs.documents));
    }
    if (app?.position.height !== height || parent === undefined) continue;
    const block = toHex(parent);
    // A recovery may have replaced the block of a certified state.
    for (const { hash } of known.filter(({ blockHash }) => blockHash === block)) {
      if (hash !== toHex(app.position.hash))
        throw unproven(
          `the state at height ${height} is not the certified one`,
          'Run `synod why` and `synod app check`.',
        );
      certified = height;
    }
  }
  return certified;
}

const unproven = (problem: string, remedy = 'Make the backup again.'): Complaint =>
  new Complaint({ code: 'backup-unproven', sentence: `the backup would not restore: ${problem}`, remedy });
