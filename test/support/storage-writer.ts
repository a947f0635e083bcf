// A process that writes and syncs one block after another, and prints each position that was acknowledged as durable.

import assert from 'node:assert/strict';
import { moduleUrl } from '../../daemon/process/project-files.ts';
import type { LogPosition } from '../../protocol/chain/log-records.ts';
import type { StoreOptions } from '../../storage/open.ts';
import { eventually } from './eventually.ts';
import { Program, type RunOptions } from './program.ts';

export function startWriter(path: string, bytes: number, store: StoreOptions, options: RunOptions = {}): Program {
  const from = JSON.stringify(moduleUrl('test/support/storage-compliance.ts').href);
  const call = `writeUntilKilled(${JSON.stringify(path)}, ${bytes}, ${JSON.stringify(store)})`;
  const code = `import { writeUntilKilled } from ${from}; await ${call};`;
  return new Program(['--input-type=module', '-e', code], { ...options, executable: process.execPath, name: call });
}

export function positionIn(line: string): LogPosition {
  const [sequence, hash = ''] = line.split(' ');
  return { sequence: Number(sequence), hash: Uint8Array.from(Buffer.from(hash, 'hex')) };
}

/** Kills a writer as soon as it has acknowledged `count` writes. Returns the last position that it acknowledged. */
export async function killedWriter(
  path: string,
  bytes: number,
  store: StoreOptions,
  count: number,
): Promise<LogPosition> {
  const lines: string[] = [];
  const writer = startWriter(path, bytes, store, {
    onLine: (line) => {
      if (lines.push(line) === count) writer.child.kill('SIGKILL');
    },
  });
  await eventually(`the writer is killed after ${count} writes`, () => writer.ended);
  assert.equal(writer.child.signalCode, 'SIGKILL', writer.report());
  return positionIn(lines.at(-1)!);
}

/**
 * Runs a writer until its disk is full, and returns its exit code and its lines.
 * A file size limit simulates the full disk: after `kib`, writes fail with EFBIG instead of a signal.
 */
export async function writerOnSmallDisk(path: string, store: StoreOptions, kib: number) {
  const through = ['bash', '-c', `trap '' XFSZ; ulimit -f ${kib}; exec "$0" "$@"`];
  const writer = startWriter(path, 50_000, store, { through });
  const { code, stdout } = await eventually('the writer ends at the full disk', () => writer.ended);
  return { code, lines: stdout.trimEnd().split('\n') };
}
