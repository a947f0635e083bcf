// The checks of `synod doctor` that need the other members: service, clock, reachability and versions.
//
// The members are asked for signed reports at the addresses that the replica itself dials, so a wrong address or a
// firewall shows up here. A missing quorum is a failure only if this replica runs. Before its start, the replica may be
// the very member that the others wait for.

import { toHex } from '../../../crypto/bytes.ts';
import type { NodeConfig } from '../../../daemon/config.ts';
import type { NetworkOverview } from '../../../daemon/inspect/reports/feed.ts';
import { median } from '../../../daemon/inspect/why/service.ts';
import { formatDuration, pluralize } from '../../../daemon/inspect/why/words.ts';
import { describeBuild, ownBuild, version } from '../../../daemon/process/version.ts';
import { quorumsOf } from '../../../protocol/base/modes.ts';
import { printable } from '../../../protocol/base/printable.ts';
import { type Build, commonWireVersion } from '../../../protocol/base/versions.ts';
import type { EpochDocument } from '../../../protocol/verify/verify.ts';
import { checkNetworkHealth } from '../../shared/check-health.ts';
import { loadReaderKey } from '../../shared/clients.ts';
import { readNetwork } from '../../shared/network.ts';
import { fetchStatus } from '../../shared/replica-http.ts';
import { type DoctorFinding, failureFinding, okFinding, warningFinding } from './finding.ts';

export interface PeerAnswer {
  readonly name: string;
  /** Null if the member gave a signed report, or runs and refuses this reader. */
  readonly problem: string | null;
  /** From the handshake, which needs no right to read. */
  readonly build: Build | null;
  readonly aheadMs: number | null;
}

export async function surveyMembers(
  config: NodeConfig,
  { key, allowHttp }: { readonly key: string | undefined; readonly allowHttp: true | undefined },
  timeoutMs: number,
) {
  const network = readNetwork({ network: config.file, allowHttp });
  const { overview, answers } = await checkNetworkHealth(
    network,
    await loadReaderKey(key ? { key } : {}, network),
    timeoutMs,
  );

  const all = [...answers].map(([name, { report, problem, aheadMs, build, url }]): PeerAnswer => {
    const isRefused = problem === 'read-refused';
    const reason = url === undefined ? 'no address' : `${url}: ${/\bE[A-Z_]{4,}/.exec(problem)?.[0] ?? problem}`;
    return { name, problem: report || isRefused ? null : printable(reason), build, aheadMs };
  });

  const peers = all.filter(({ name }) => name !== config.member);
  if (all.some(({ name, problem }) => name === config.member && problem === null))
    return { isRunning: true, peers, overview };

  // A member that still observes gives no report that counts.
  const api = network.endpoints[0]?.api;
  const status = api && (await fetchStatus(api, timeoutMs));
  const isRunning = status?.node.name === config.member && status.chain.chainId === toHex(network.genesis.chainId);
  return { isRunning, peers, overview };
}

/** Reports the health status. Before a start an outage is only a warning, because this node may end it. */
export function checkService({ level, headline, action }: NetworkOverview, isRunning: boolean): DoctorFinding {
  if (level === 'well') return okFinding(headline);
  return (level === 'stopped' && isRunning ? failureFinding : warningFinding)(headline, action ?? 'run `synod why`');
}

/**
 * Compares this host's clock with the median of the peers, so that one wrong clock among several does not count
 * against this host.
 */
export function checkClock(peers: readonly PeerAnswer[], driftMsMax: number): DoctorFinding {
  const offsets = peers.flatMap(({ aheadMs }) => aheadMs ?? []);
  const offsetMs = median(offsets, (ms) => -Math.abs(ms));
  if (offsetMs === undefined)
    return warningFinding(
      'no peer tells its time',
      'check that NTP runs (`timedatectl`); if reading is closed, give --key',
    );

  const others = pluralize(offsets.length, 'peer');
  if (Math.abs(offsetMs) <= driftMsMax / 2)
    return okFinding(`about ${formatDuration(Math.abs(offsetMs))} from the median of ${others}`);
  const found = `${formatDuration(Math.abs(offsetMs))} ${offsetMs > 0 ? 'ahead of' : 'behind'} ${others}, and the limit is ${formatDuration(driftMsMax)}`;
  return (Math.abs(offsetMs) > driftMsMax ? failureFinding : warningFinding)(found, 'set the clock, and run NTP');
}

/**
 * Reports the peers that do not answer. Before a start a missing quorum is only a warning, because one member must be
 * the first.
 */
export function checkPeers(peers: readonly PeerAnswer[], document: EpochDocument, isRunning: boolean): DoctorFinding {
  const unreachable = peers.filter(({ problem }) => problem !== null);
  const found = `${peers.length - unreachable.length} of ${peers.length} answer`;
  if (unreachable.length === 0) return okFinding(found);

  const isStopped = isRunning && document.members.length - unreachable.length < quorumsOf(document).quorum;
  return (isStopped ? failureFinding : warningFinding)(
    `${found}; missing: ${unreachable.map(({ name, problem }) => `${name} (${problem})`).join(', ')}`,
    `start ${unreachable.map(({ name }) => name).join(', ')}, or check the address and the firewall`,
  );
}

export function checkVersions(peers: readonly PeerAnswer[]): DoctorFinding {
  const own = `version ${version()} on Node ${process.versions.node}`;
  const known = peers.flatMap(({ name, build }) => (build === null ? [] : [{ name, build }]));
  const ours = describeBuild(ownBuild());
  const others = known.filter(({ build }) => describeBuild(build) !== ours);
  if (others.length === 0) return okFinding(`${own}; ${known.length} of ${peers.length} peers confirm this version`);

  const found = `this node runs ${ours}, but ${others.map(({ name, build }) => `${name} runs ${printable(describeBuild(build))}`).join(', ')}`;
  return others.some(({ build }) => commonWireVersion(ownBuild(), build) === null)
    ? failureFinding(found, 'install versions that share a wire format (docs/manual/upgrade.md)')
    : warningFinding(found, 'finish the upgrade, one member at a time');
}
