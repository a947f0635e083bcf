// The checks of `synod doctor` that need only this host: the speed and space of the disk, the retention, the limit of
// open files, the ports, and the modes of files.
//
// The checks measure what the replica would meet, so they must run as the replica's user. They may run beside the
// replica: the only write is to a temporary file that is unlinked at once.

import { randomBytes, randomUUID } from 'node:crypto';
import { lookup } from 'node:dns/promises';
import {
  accessSync,
  closeSync,
  constants,
  existsSync,
  fdatasyncSync,
  openSync,
  statSync,
  unlinkSync,
  writeSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { listenersOf } from '../../../daemon/access/roles.ts';
import { type Address, defaultPruningWarning, type NodeConfig } from '../../../daemon/config.ts';
import { spaceOf } from '../../../daemon/node/disk.ts';
import { socketLimits } from '../../../daemon/node/sockets.ts';
import { errnoOf } from '../../../keys/errors.ts';
import { contentOf } from '../../../storage/files.ts';
import { openFilesMax } from '../../../storage/open-files.ts';
import { urlHost } from '../../shared/options.ts';
import { listenProblem } from '../../shared/ports.ts';
import { type DoctorFinding, fail, ok, warn } from './finding.ts';

const SYNCS_MAX = 21;
const SYNCS_MS_MAX = 2_000;
/** The mode bits that Kubernetes sets on the volume of a pod with an `fsGroup`. */
const SETGID_AND_GROUP_RWX = 0o2070;
/** The mode of a mounted Kubernetes secret. */
const MOUNTED_SECRET_MODE = 0o440;

/** The data directory may not exist before the first start. */
const existing = (path: string): string => (existsSync(path) ? path : existing(dirname(path)));

/** Returns the times of some synced writes in milliseconds, sorted. */
export function measureSync(dataDir: string): number[] {
  const path = join(existing(dataDir), `.doctor-${randomUUID()}`);
  const file = openSync(path, 'wx', 0o600);
  const times: number[] = [];
  try {
    unlinkSync(path);
    const end = performance.now() + SYNCS_MS_MAX;
    do {
      const began = performance.now();
      writeSync(file, randomBytes(4_096));
      fdatasyncSync(file);
      times.push(performance.now() - began);
    } while (times.length < SYNCS_MAX && performance.now() < end);
  } finally {
    closeSync(file);
  }
  return times.sort((a, b) => a - b);
}

/**
 * Compares the times of synced writes with the view timeout. A block needs several such writes in a row within one
 * timeout.
 */
export function checkSync(times: readonly number[], viewTimeoutMs: number): DoctorFinding {
  const median = times[times.length >> 1]!;
  const worst = times.at(-1)!;
  const found = `a synced write takes ${median.toFixed(1)} ms, at worst ${worst.toFixed(1)} ms`;
  const remedy = `move dataDir to a faster disk, or raise viewTimeoutMs (now ${viewTimeoutMs})`;
  if (median > viewTimeoutMs / 4) return fail(found, remedy);
  return median > viewTimeoutMs / 20 || worst > viewTimeoutMs / 2 ? warn(found, remedy) : ok(found);
}

export async function checkSpace(config: NodeConfig): Promise<DoctorFinding> {
  const { free, reserve } = await spaceOf({ ...config, dataDir: existing(config.dataDir) });
  const found = `${Math.floor(free / 2 ** 20)} MiB are free, and the reserve is ${Math.floor(reserve / 2 ** 20)} MiB`;
  const remedy =
    'enlarge the volume, delete other files, or lower retainMiB, unless `synod why` says that an application holds the log';
  if (free < reserve) return fail(found, remedy);
  return free < 4 * reserve ? warn(found, remedy) : ok(found);
}

/** Names the limits of the log. Warns if no operator has chosen them. */
export function checkRetention({ prunesByDefault, retainBlocks, retainMiB }: NodeConfig): DoctorFinding {
  if (prunesByDefault) return warn(defaultPruningWarning.problem, defaultPruningWarning.remedy);

  const limits: string[] = [];
  if (retainBlocks !== 'all') limits.push(`${retainBlocks} blocks`);
  if (retainMiB !== undefined) limits.push(`${retainMiB} MiB`);
  return ok(limits.length === 0 ? 'the node deletes no block' : `the log is pruned beyond ${limits.join(' or ')}`);
}

export function checkOpenFiles(config: NodeConfig, members: number, filesMax = openFilesMax()): DoctorFinding {
  const { transport, http, filesWanted } = socketLimits(config, members, { warn: () => {} }, filesMax);
  const { clientsMax, httpConnectionsMax } = config.limits;
  const found = `this shell's limit of ${filesMax} allows ${transport.clientsMax} of ${clientsMax} clients, and ${http.connectionsMax} of ${httpConnectionsMax} HTTP connections`;
  return transport.clientsMax < clientsMax || http.connectionsMax < httpConnectionsMax
    ? warn(found, `raise \`ulimit -n\`, or LimitNOFILE in the unit, to ${filesWanted}`)
    : ok(found);
}

export async function checkPorts({ listen, http }: NodeConfig, isRunning: boolean): Promise<DoctorFinding> {
  const addresses: Address[] = http === null ? [listen] : [listen, ...listenersOf(http)];
  const words = ({ host, port }: Address) => `${urlHost(host)}:${port}`;
  const all = addresses.map(words).join(', ');
  if (new Set(addresses.map(words)).size < addresses.length)
    return fail(`a port is named twice: ${all}`, 'change one in the config');

  for (const address of addresses) {
    const code = await listenProblem(address);
    if (code === null && isRunning)
      return warn(`the replica runs, but not on ${words(address)}`, 'restart it to apply the config');
    if (code === 'EADDRINUSE' && !isRunning)
      return fail(
        `${words(address)} is taken, and this replica does not answer`,
        `find the process with \`ss -ltnp sport = :${address.port}\`; stop it, or change the port`,
      );
    if (code !== null && code !== 'EADDRINUSE')
      return fail(`cannot listen on ${words(address)} (${code})`, 'give an address of this host, and a port from 1024');
  }

  return ok(`${isRunning ? 'the replica runs' : 'free'}: ${all}`);
}

/** True if some process listens on the node's port. It may be the node itself, which does not answer. */
export const isPortTaken = async ({ listen }: NodeConfig): Promise<boolean> =>
  (await listenProblem(listen)) === 'EADDRINUSE';

/** Fails if the replica listens only on IPv4, and the others dial it on IPv6. Otherwise returns null. */
export async function checkFamily({ listen }: NodeConfig, address: string | undefined): Promise<DoctorFinding | null> {
  if (listen.host !== '0.0.0.0' || address === undefined || !address.startsWith('ws:')) return null;
  const { hostname } = new URL(address);
  const found = await lookup(hostname.replace(/[[\]]/g, ''), { all: true }).catch(() => []);
  if (found.length === 0 || found.some(({ family }) => family === 4)) return null;
  return fail(`${hostname} has only IPv6 addresses, and 0.0.0.0 is only IPv4`, 'set listen.host to "::", and restart');
}

/** Returns the paths that this user may not read or write, such as those that `sudo cp` has left. */
function foreignIn(path: string, depth: number): string[] {
  try {
    accessSync(path, constants.R_OK | constants.W_OK);
    return depth === 0 ? [] : contentOf(path).flatMap((name) => foreignIn(join(path, name), depth - 1));
  } catch (error) {
    // Other errors: it is a file, or a running replica has just deleted it.
    return errnoOf(error) === 'EACCES' ? [path] : [];
  }
}

/** Applies the rule of keys/keystore.ts to the secrets. Other users must not be able to change the remaining files. */
export function checkModes({
  key,
  nextKey,
  passphraseFile,
  file,
  genesis,
  dataDir,
  signState,
}: NodeConfig): DoctorFinding {
  // On the volume of a pod with an `fsGroup`, the group is the replica's own.
  const volume = statSync(existing(dataDir));
  const isPods =
    (volume.mode & SETGID_AND_GROUP_RWX) === SETGID_AND_GROUP_RWX &&
    process.getgroups?.().includes(volume.gid) === true;
  const modeOf = (path: string) => {
    const { mode, gid } = statSync(path);
    return isPods && gid === volume.gid ? mode & ~0o070 : mode;
  };

  // A service manager may provide the passphrase only to the running replica.
  const passphrase = passphraseFile !== null && existsSync(passphraseFile) ? passphraseFile : null;
  for (const path of [key, nextKey, passphrase].filter((each) => each !== null)) {
    const { mode, uid } = statSync(path);
    const isMounted = (mode & 0o777) === MOUNTED_SECRET_MODE;
    if ((modeOf(path) & 0o077) !== 0 && !isMounted)
      return fail(`other users have access to ${path}`, `chmod 600 ${path}`);
    if (uid !== (process.geteuid?.() ?? uid) && !(isMounted && uid === 0))
      return fail(`${path} belongs to user ${uid}`, 'run the replica and this command as that user, or chown the file');
  }

  const [foreign] = foreignIn(dataDir, 3);
  if (foreign !== undefined)
    return fail(`the replica's user cannot use ${foreign}`, `sudo chown -R ${process.geteuid?.()} ${foreign}`);

  const open = [file, genesis, dataDir, signState].filter((path) => existsSync(path) && modeOf(path) & 0o022);
  if (open.length > 0) return warn(`other users can change ${open.join(', ')}`, `chmod go-w ${open.join(' ')}`);
  return ok('keys are private, and only the owner can change config and data');
}
