// A mock disk, on which a read of a bad sector fails with a system error, also in the engines and in SQLite.
//
// A sector is bad if it begins with a mark, which `harms.unreadable` writes. A library that each process preloads
// (mock-disk.c) looks for that mark. So the fault stays with its file through every rename and link, and ends when the
// sector is written again, as on a real disk.

import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { projectPath } from '../../../daemon/process/project-files.ts';

export const SECTOR_BYTES = 4096;
const LIBRARY = 'mock-disk.so';

/** Linux's numbers. Node has no name for the last two. */
const errorNumbers = { EIO: 5, EBADMSG: 74, EUCLEAN: 117 };

export interface ReadFault {
  readonly error: keyof typeof errorNumbers;
  /** If true, a read that begins before the sector fails too. Otherwise that read is cut short. */
  readonly failsWholeRead?: boolean;
}

export const readFaults: readonly ReadFault[] = [false, true].flatMap((failsWholeRead) =>
  (['EIO', 'EUCLEAN', 'EBADMSG'] as const).map((error) => ({ error, failsWholeRead })),
);

let marks = 0;

/** Returns the first bytes of a bad sector. By default, the faults take turns. */
export const badSectorMark = (fault = readFaults[marks++ % readFaults.length]!): Buffer =>
  Buffer.from([...Buffer.from('BAD\0SECTOR'), errorNumbers[fault.error], Number(fault.failsWholeRead === true)]);

/** Returns the value of tap's option `skip` for a test that needs the mock disk. */
export const lacksMockDisk = (): string | false =>
  process.platform === 'linux' && spawnSync('cc', ['--version']).status === 0 ? false : 'needs Linux and a C compiler';

export const isOnMockDisk = process.env.LD_PRELOAD?.endsWith(LIBRARY) === true;

let library: string | undefined;

/** Puts all processes that this one starts on the mock disk, until the returned function is called. */
export function mountMockDisk(): () => void {
  if (library === undefined) {
    const folder = mkdtempSync(join(tmpdir(), 'synod-mock-disk-'));
    process.on('exit', () => rmSync(folder, { recursive: true, force: true }));
    library = join(folder, LIBRARY);
    execFileSync('cc', ['-shared', '-fPIC', '-o', library, projectPath('test/support/chaos/mock-disk.c'), '-ldl']);
  }

  // Reads through io_uring would pass the library.
  Object.assign(process.env, { LD_PRELOAD: library, UV_USE_IO_URING: '0' });
  return () => {
    delete process.env.LD_PRELOAD;
    delete process.env.UV_USE_IO_URING;
  };
}
