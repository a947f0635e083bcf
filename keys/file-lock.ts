// [GRD-16] The lock of the kernel on a file or a folder. A sign-state, a node's data folder and a backup all use it.
//
// The lock belongs to an open descriptor, so it ends with the process, however the process ends. A file with a process
// id could be stale, and a container sees foreign ids as dead. Node opens every descriptor with O_CLOEXEC, so a child
// that outlives its parent does not keep the lock.
//
// Node has no call for the lock. On Linux, flock(2) belongs to the open file description, not to a process. So the
// flock command locks an inherited descriptor and exits, and our descriptor keeps the lock. The BSDs lock in open(2).

import { spawn } from 'node:child_process';
import { closeSync, constants, open } from 'node:fs';
import { promisify } from 'node:util';
import { errnoOf, GuardError } from './errors.ts';

const locksInOpen = ['darwin', 'freebsd', 'openbsd'].includes(process.platform);
/** O_EXLOCK, which Node has no name for. With O_NONBLOCK, open fails with EAGAIN if the lock is held. */
const lockFlags = locksInOpen ? 0x20 | constants.O_NONBLOCK : 0;
/** The exit code of flock -n if, and only if, the lock is held. */
const EXIT_HELD = 1;

const openAsync = promisify(open);

/**
 * Returns a descriptor that holds the lock until it is closed, or `held` if another descriptor has the lock.
 * @throws GuardError guard-lock-unavailable; the system's error if the path cannot be opened
 */
export async function tryOpenLocked(path: string, flags: number): Promise<number | 'held'> {
  const fd = await openAsync(path, flags | lockFlags).catch((error) =>
    errnoOf(error) === 'EAGAIN' ? ('held' as const) : Promise.reject(error),
  );
  if (fd === 'held' || locksInOpen) return fd;

  const outcome = await new Promise<number | string>((resolve) => {
    // The descriptor is the child's number 3.
    const child = spawn('flock', ['-n', '3'], { stdio: ['ignore', 'ignore', 'ignore', fd] });
    child.once('error', (error) => resolve(error.message));
    child.once('close', (code, signal) => resolve(code ?? signal ?? 'unknown'));
  }).catch(String);
  if (outcome === 0) return fd;

  closeSync(fd);
  if (outcome === EXIT_HELD) return 'held';
  throw new GuardError('guard-lock-unavailable', { path, outcome });
}
