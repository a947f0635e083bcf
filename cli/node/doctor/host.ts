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
import { httpListenersOf } from '../../../daemon/access/roles.ts';
import type { Address, NodeConfig } from '../../../daemon/config.ts';
import { readDiskSpace } from '../../../daemon/node/disk.ts';
import { computeSocketLimits } from '../../../daemon/node/socket-limits.ts';
import { isSystemErrorOf } from '../../../protocol/base/system-error.ts';
import { listFolderContent } from '../../../storage/files.ts';
import { openFilesMax } from '../../../storage/open-files.ts';
import { formatUrlHost } from '../../shared/options.ts';
import { commandLine } from '../../shared/output.ts';
import { probeListenError } from '../../shared/ports.ts';
import { type DoctorFinding, failureFinding, okFinding, warningFinding } from './finding.ts';

const SYNCS_MAX = 21;
const SYNCS_MS_MAX = 2_000;
/** The mode bits that Kubernetes sets on the volume of a pod with an `fsGroup`. */
const SETGID_AND_GROUP_RWX = 0o2070;
/** The mode of a mounted Kubernetes secret. */
const MOUNTED_SECRET_MODE = 0o440;

/** The data directory may not exist before the first start. */
const nearestExistingPath = (path: string): string => (existsSync(path) ? path : nearestExistingPath(dirname(path)));

/** Returns the times of some synced writes in milliseconds, sorted. */
export function measureFsyncTimes(dataDir: string): number[] {
  const path = join(nearestExistingPath(dataDir), `.doctor-${randomUUID()}`);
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
export function checkFsyncTimes(times: readonly number[], viewTimeoutMs: number): DoctorFinding {
  const median = times[times.length >> 1]!;
  const worst = times.at(-1)!;
  const found = `a synced write takes ${median.toFixed(1)} ms, at worst ${worst.toFixed(1)} ms`;
  const remedy = `move dataDir to a faster disk, or raise viewTimeoutMs (now ${viewTimeoutMs})`;
  if (median > viewTimeoutMs / 4) return failureFinding(found, remedy);
  return median > viewTimeoutMs / 20 || worst > viewTimeoutMs / 2 ? warningFinding(found, remedy) : okFinding(found);
}

export async function checkDiskSpace(config: NodeConfig): Promise<DoctorFinding> {
  const { free, reserve } = await readDiskSpace({ ...config, dataDir: nearestExistingPath(config.dataDir) });
  if (!Number.isFinite(free))
    return warningFinding('the file system does not report its free space', 'watch the volume in another way');

  const found = `${Math.floor(free / 2 ** 20)} MiB are free, and the reserve is ${Math.floor(reserve / 2 ** 20)} MiB`;
  const remedy =
    'enlarge the volume, delete other files, or lower retainMiB, unless `synod why` says that an application holds the log';
  if (free < reserve) return failureFinding(found, remedy);
  return free < 4 * reserve ? warningFinding(found, remedy) : okFinding(found);
}

/** Names the limits of the log. */
export function checkRetention({ retainBlocks, retainMiB }: NodeConfig): DoctorFinding {
  const limits: string[] = [];
  if (retainBlocks !== 'all') limits.push(`${retainBlocks} blocks`);
  if (retainMiB !== undefined) limits.push(`${retainMiB} MiB`);
  return okFinding(
    limits.length === 0 ? 'the node deletes no block' : `the log is pruned beyond ${limits.join(' or ')}`,
  );
}

export function checkOpenFiles(config: NodeConfig, members: number, filesMax = openFilesMax()): DoctorFinding {
  const { transport, http, filesWanted } = computeSocketLimits(config, members, { warn: () => {} }, filesMax);
  const { clientsMax, httpConnectionsMax } = config.limits;
  const found = `this shell's limit of ${filesMax} allows ${transport.clientsMax} of ${clientsMax} clients, and ${http.connectionsMax} of ${httpConnectionsMax} HTTP connections`;
  return transport.clientsMax < clientsMax || http.connectionsMax < httpConnectionsMax
    ? warningFinding(found, `raise \`ulimit -n\`, or LimitNOFILE in the unit, to ${filesWanted}`)
    : okFinding(found);
}

export async function checkPorts({ listen, http }: NodeConfig, isRunning: boolean): Promise<DoctorFinding> {
  const addresses: Address[] = http === null ? [listen] : [listen, ...httpListenersOf(http)];
  const formatAddress = ({ host, port }: Address) => `${formatUrlHost(host)}:${port}`;
  const all = addresses.map(formatAddress).join(', ');
  if (new Set(addresses.map(formatAddress)).size < addresses.length)
    return failureFinding(`a port is named twice: ${all}`, 'change one in the config');

  for (const address of addresses) {
    const code = await probeListenError(address);
    if (code === null && isRunning)
      return warningFinding(`the replica runs, but not on ${formatAddress(address)}`, 'restart it to apply the config');
    if (code === 'EADDRINUSE' && !isRunning)
      return failureFinding(
        `${formatAddress(address)} is taken, and this replica does not answer`,
        `find the process with \`ss -ltnp sport = :${address.port}\`; stop it, or change the port`,
      );
    if (code !== null && code !== 'EADDRINUSE')
      return failureFinding(
        `cannot listen on ${formatAddress(address)} (${code})`,
        'give an address of this host, and a port from 1024',
      );
  }

  return okFinding(`${isRunning ? 'the replica runs' : 'free'}: ${all}`);
}

/** Fails if the replica listens only on IPv4, and the others dial it on IPv6. Otherwise returns null. */
export async function checkAddressFamily(
  { listen }: NodeConfig,
  address: string | undefined,
): Promise<DoctorFinding | null> {
  if (listen.host !== '0.0.0.0' || address === undefined || !address.startsWith('ws:')) return null;
  const { hostname } = new URL(address);
  const addresses = await lookup(hostname.replace(/[[\]]/g, ''), { all: true }).catch(() => []);
  if (addresses.length === 0 || addresses.some(({ family }) => family === 4)) return null;
  return failureFinding(
    `${hostname} has only IPv6 addresses, and 0.0.0.0 is only IPv4`,
    'set listen.host to "::", and restart',
  );
}

/** Returns the paths that this user may not read or write, such as those that `sudo cp` has left. */
function findInaccessiblePaths(path: string, depth: number): string[] {
  try {
    accessSync(path, constants.R_OK | constants.W_OK);
    return depth === 0
      ? []
      : listFolderContent(path).flatMap((name) => findInaccessiblePaths(join(path, name), depth - 1));
  } catch (error) {
    // Other errors: it is a file, or a running replica has just deleted it.
    return isSystemErrorOf(error, 'denied') ? [path] : [];
  }
}

/** Applies the rule of keys/keystore.ts to the secrets. Other users must not be able to change the remaining files. */
export function checkFilePermissions({
  key,
  nextKey,
  passphraseFile,
  file,
  genesis,
  dataDir,
  signState,
}: NodeConfig): DoctorFinding {
  // On the volume of a pod with an `fsGroup`, the group is the replica's own.
  const volume = statSync(nearestExistingPath(dataDir));
  const isPodVolume =
    (volume.mode & SETGID_AND_GROUP_RWX) === SETGID_AND_GROUP_RWX &&
    process.getgroups?.().includes(volume.gid) === true;
  const modeOf = (path: string) => {
    const { mode, gid } = statSync(path);
    return isPodVolume && gid === volume.gid ? mode & ~0o070 : mode;
  };

  // A service manager may provide the passphrase only to the running replica.
  const passphrase = passphraseFile !== null && existsSync(passphraseFile) ? passphraseFile : null;
  for (const path of [key, nextKey, passphrase].filter((each) => each !== null)) {
    const { mode, uid } = statSync(path);
    const isMounted = (mode & 0o777) === MOUNTED_SECRET_MODE;
    if ((modeOf(path) & 0o077) !== 0 && !isMounted)
      return failureFinding(`other users have access to ${path}`, commandLine`chmod 600 ${path}`);
    if (uid !== (process.geteuid?.() ?? uid) && !(isMounted && uid === 0))
      return failureFinding(
        `${path} belongs to user ${uid}`,
        'run the replica and this command as that user, or chown the file',
      );
  }

  const [foreign] = findInaccessiblePaths(dataDir, 3);
  if (foreign !== undefined)
    return failureFinding(
      `the replica's user cannot use ${foreign}`,
      commandLine`sudo chown -R ${String(process.geteuid?.())} ${foreign}`,
    );

  const open = [file, genesis, dataDir, signState].filter((path) => existsSync(path) && modeOf(path) & 0o022);
  if (open.length > 0)
    return warningFinding(`other users can change ${open.join(', ')}`, commandLine`chmod go-w ${open}`);
  return okFinding('keys are private, and only the owner can change config and data');
}
