// A real log that a simulated member has written, for the tests that damage its files.

import { cpSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import { native } from '../../../crypto/native.ts';
import { simulate } from '../../../lab/sim/run.ts';
import { SimDisk } from '../../../lab/sim/world/disk.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import type { LogRecord } from '../../../protocol/chain/log-records.ts';
import { isTable, isWriteAhead } from '../../../storage/damage/engine-files.ts';
import { checkAndHardLinkFiles, listDamagedCopies, setLogAside } from '../../../storage/damage/preserve-files.ts';
import { restoreDecided, restorePromises } from '../../../storage/damage/rebuild.ts';
import { openSalvage } from '../../../storage/damage/salvage.ts';
import type { Backend } from '../../../storage/engine-location.ts';
import { type LogOptions, type LogStore, openLogStore } from '../../../storage/log-store.ts';
import { openStore } from '../../../storage/open.ts';
import { testdir } from '../testdir.ts';

/** The writes of one member of Raft in a simulated run, up to a moment at which it has an undecided entry. */
const writes: (readonly LogRecord[])[] = [];
let genesis!: Genesis;
class NotedDisk extends SimDisk {
  override write(records: readonly LogRecord[]): void {
    super.write(records);
    if (this.head < 40 || !writes.at(-1)?.some(({ type }) => type === 'accepted')) writes.push(records);
  }
}
simulate({
  ...{ seed: 1, n: 3, ms: 8_000, realSignatures: false, protocol: 'raft', only: [] },
  diskOf: (id, world) => {
    genesis = world.genesis;
    return id === 0 ? new NotedDisk() : new SimDisk();
  },
});
export const chain = { sha256: native.sha256, chainId: genesis.chainId };

/** Writes the log with this engine. Returns what it holds, and the tools that copy, open and rebuild it. */
export async function writeLog(t: Test, backend: Backend) {
  const root = testdir(t);

  const open = async (directory: string, more: Partial<LogOptions> = {}, bulkBytesMin = 2 << 20) =>
    (
      await openLogStore(await openStore(directory, { backend, bulkBytesMin }), {
        ...chain,
        floor: null,
        retainBlocks: 'all',
        ...more,
      })
    ).log;

  const scrub = async (log: LogStore) => {
    for await (const _ of log.scrub());
  };

  // The first third has its bodies in a file, the second is in a table, and the third in the write-ahead log.
  const whole = join(root, 'whole');
  const third = Math.ceil(writes.length / 3);
  let log!: LogStore;
  for (const part of [0, 1, 2]) {
    await log?.close();
    log = await open(whole, {}, part === 0 ? 1 : undefined);
    for (const records of writes.slice(part * third, (part + 1) * third)) await log.write(records);
  }
  await scrub(log);
  const { position, head } = log;
  const original = await log.recover();
  await log.close();
  const names = readdirSync(whole).sort();
  const table = names.findLast(isTable)!;
  const writeAhead = names.findLast(isWriteAhead)!;
  const manifest = names.findLast((name) => name.startsWith('MANIFEST'))!;

  function copy(): string {
    const directory = join(root, 'copy');
    rmSync(directory, { recursive: true, force: true });
    cpSync(whole, directory, { recursive: true });
    return directory;
  }

  /** Does what a start does: lets the engine try the files first, and then builds a new log. */
  async function rebuild(directory: string) {
    await checkAndHardLinkFiles(directory, true)
      .then(() => openStore(directory))
      .then(
        (kv) => kv.close(),
        () => {},
      );
    await setLogAside(directory);
    const salvage = await openSalvage(listDamagedCopies(directory)[0]!, chain);
    const log = await open(directory);
    await restoreDecided(log, salvage, { crypto: native, genesis, epochs: { recoveredAt: () => null } });
    const promises = await restorePromises(log, salvage, [position]);
    await scrub(log);
    const { hardState, accepted } = await log.recover();
    let saved = 0;
    for (let height = 1; height <= head; height++) if (await salvage.readDecided(height)) saved += 1;
    await Promise.all([log.close(), salvage.close()]);
    return { promises, head: log.head, gaps: log.gaps, saved, hardState, accepted };
  }

  return {
    root,
    whole,
    names,
    table,
    writeAhead,
    manifest,
    head,
    position,
    original,
    genesis,
    open,
    scrub,
    copy,
    rebuild,
  };
}
