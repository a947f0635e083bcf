// The checks of `synod doctor` that need the other members. They are asked for signed reports, at the addresses that the replica dials.

import { setTimeout as sleep } from 'node:timers/promises';
import { openWebSocket } from '../../../client/net/socket.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { NodeConfig } from '../../../daemon/config.ts';
import { buildInWords, ownBuild, version } from '../../../daemon/version.ts';
import { median } from '../../../inspect/reports/picture.ts';
import { age, counted } from '../../../inspect/why/words.ts';
import { clientSigner } from '../../../keys/client-key.ts';
import type { SecretKey } from '../../../keys/keypair.ts';
import { quorumsOf } from '../../../protocol/base/modes.ts';
import { printable } from '../../../protocol/base/printable.ts';
import { type Build, commonWire } from '../../../protocol/base/versions.ts';
import { addressOf, givenByConfig } from '../../../protocol/epoch/address.ts';
import type { EpochChain, EpochDocument } from '../../../protocol/verify/verify.ts';
import { httpOf, localUrl } from '../../shared/network.ts';
import { Poller } from '../../shared/poller.ts';
import { fetchStatus } from '../../shared/replica-http.ts';
import { type DoctorFinding, fail, ok, warn } from './finding.ts';

export interface PeerAnswer {
  readonly name: string;
  /** Null if the member gave a signed report, or runs and refuses this reader. */
  readonly problem: string | null;
  /** From the handshake, which needs no right to read. */
  readonly build: Build | null;
  readonly aheadMs: number | null;
}

export async function askMembers(config: NodeConfig, epochs: EpochChain, key: SecretKey, timeoutMs: number) {
  const { chainId, members } = epochs.last;
  const signer = clientSigner(key, chainId);
  const request = { epochs, signer, crypto: native, openSocket: openWebSocket, timeoutMs };
  const ask = async (name: string, url: string | undefined): Promise<PeerAnswer> => {
    if (url === undefined) return { name, problem: 'no address', build: null, aheadMs: null };
    const poller = new Poller(name, { ...request, url });
    const end = performance.now() + timeoutMs;
    while (poller.report === null && poller.problem === 'silent' && performance.now() < end) await sleep(20);
    const { report, problem, aheadMs, build } = poller;
    poller.close();
    // [AUTH-11] An older member of a closed chain refuses this reader, but can still work with this build.
    const isRefused =
      problem === 'read-refused' ||
      (problem === 'handshake-version' && build !== null && commonWire(ownBuild(), build) !== null);
    return {
      name,
      problem: report || isRefused ? null : printable(`${url}: ${/\bE[A-Z_]{4,}/.exec(problem)?.[0] ?? problem}`),
      build,
      aheadMs,
    };
  };
  const others = members.filter(({ name }) => name !== config.member);
  const [own, ...peers] = await Promise.all([
    ask(config.member, localUrl(config)),
    ...others.map(({ name, address }) =>
      ask(name, addressOf(address, givenByConfig(epochs, name, config.peers.get(name)))),
    ),
  ]);
  if (own.problem === null) return { isRunning: true, peers };
  // An observer has no member's key to sign a report with.
  const http = httpOf(config);
  const status = http === null ? null : await fetchStatus(http, timeoutMs);
  return { isRunning: status?.node.name === config.member && status.chain.chainId === toHex(chainId), peers };
}

/** The median keeps one wrong clock among several from counting against this host. */
export function checkClock(peers: readonly PeerAnswer[], driftMsMax: number): DoctorFinding {
  const offsets = peers.flatMap(({ aheadMs }) => aheadMs ?? []);
  const off = median(offsets, (ms) => -Math.abs(ms));
  if (off === undefined)
    return warn('no peer tells its time', 'check that NTP runs (`timedatectl`); if reading is closed, give --key');
  const others = counted(offsets.length, 'peer');
  if (Math.abs(off) <= driftMsMax / 2) return ok(`about ${age(Math.abs(off))} from the median of ${others}`);
  const found = `${age(Math.abs(off))} ${off > 0 ? 'ahead of' : 'behind'} ${others}, and the limit is ${age(driftMsMax)}`;
  return (Math.abs(off) > driftMsMax ? fail : warn)(found, 'set the clock, and run NTP');
}

/** A missing quorum is only a warning before a start, because one member must be the first. */
export function checkPeers(peers: readonly PeerAnswer[], document: EpochDocument, isRunning: boolean): DoctorFinding {
  const away = peers.filter(({ problem }) => problem !== null);
  const found = `${peers.length - away.length} of ${peers.length} answer`;
  if (away.length === 0) return ok(found);
  const isStopped = isRunning && document.members.length - away.length < quorumsOf(document).quorum;
  return (isStopped ? fail : warn)(
    `${found}; missing: ${away.map(({ name, problem }) => `${name} (${problem})`).join(', ')}`,
    `start ${away.map(({ name }) => name).join(', ')}, or check the address and the firewall`,
  );
}

export function checkVersions(peers: readonly PeerAnswer[]): DoctorFinding {
  const own = `synod ${version()} on Node ${process.versions.node}`;
  const known = peers.flatMap(({ name, build }) => (build === null ? [] : [{ name, build }]));
  const ours = buildInWords(ownBuild());
  const others = known.filter(({ build }) => buildInWords(build) !== ours);
  if (others.length === 0) return ok(`${own}; ${known.length} of ${peers.length} peers confirm this version`);
  const found = `synod ${ours}, but ${others.map(({ name, build }) => `${name} runs ${printable(buildInWords(build))}`).join(', ')}`;
  return others.some(({ build }) => commonWire(ownBuild(), build) === null)
    ? fail(found, 'install versions that share a wire format (docs/how-to/upgrade.md)')
    : warn(found, 'finish the upgrade, one member at a time');
}
