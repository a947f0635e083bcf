// Faulty members and clients that misuse the lanes of PBFT (protocol/pbft/lanes.ts). A member sends its bundles to its
// peers in batches, so that a proposal only names them. A smuggler makes the replicas disagree about who holds a batch.
//
// The injector starts one lie of `SMUGGLINGS` for a whole run. All messages are well formed and correctly signed. There
// is no special check: the chain must stay safe and keep its bounds of progress.

import { bundleSigningBytes } from '../../../protocol/chain/bundle.ts';
import { NAMES_MAX } from '../../../protocol/wire/limits.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { SimClient, validForIn } from '../users/clients.ts';
import type { Cluster } from '../world/cluster.ts';
import { standInCrypto, standInKey } from '../world/signatures.ts';

/** Each lie, with the words for a trace. */
export const SMUGGLINGS = {
  'primary-only': 'gives batches to the primary alone',
  'backups-only': 'gives batches to everybody but the primary',
  late: 'gives batches late',
  twice: 'has a client that signs each bundle twice',
  'no-vote': 'says that it holds batches, and does not vote',
  withholds: 'gives batches to nobody',
  pretends: 'wants every batch that it holds',
} as const;
export type Smuggling = keyof typeof SMUGGLINGS;

/** A late batch is held back for this many T, which is just short of a timeout. */
const LATE_TIMEOUTS = 0.9;
const TWICE_SIGNED = { bundles: 30, everyMs: 200 } as const;

/** Makes this replica lie about batches from now on. */
export function smuggle(cluster: Cluster, liar: number, how: Smuggling): void {
  const { tamper } = cluster;
  const node = cluster.nodes[liar]!;
  const later = (to: number, message: ReplicaMessage) => {
    cluster.after(Math.round(LATE_TIMEOUTS * node.epoch.parameters.viewTimeoutMs), () =>
      cluster.inject(liar, to, message),
    );
    return null;
  };
  const lie = (to: number, message: ReplicaMessage): ReplicaMessage | null => {
    if (message.kind === 'prepare' || message.kind === 'commit') return how === 'no-vote' ? null : message;
    if (message.kind === 'status' && message.report !== undefined && how === 'pretends') {
      const { report } = message;
      const wanted = [...report.wanted, ...report.held, ...report.passed].slice(0, NAMES_MAX);
      return { ...message, report: { ...report, held: [], passed: [], wanted } };
    }
    if (message.kind !== 'batch' || message.bundles.length === 0) return message;
    if (how === 'late') return later(to, message);
    const isLeftOut = how === 'withholds' || how === (to === cluster.primary ? 'backups-only' : 'primary-only');
    return isLeftOut ? null : message;
  };
  cluster.byzantine.add(liar);
  cluster.tamper = (from, to, message) => {
    const told = tamper === null ? message : tamper(from, to, message);
    return from === liar && told !== null ? lie(to, told) : told;
  };
  if (how === 'twice') signTwice(cluster, liar);
}

/**
 * Gives the liar and the primary a bundle with one signature, and the others a second one.
 * A cluster with stand-ins accepts both. With real signatures, every member gets the real one: `submit` skips the
 * client API's check, so an honest member would pass an invalid signature on.
 */
function signTwice(cluster: Cluster, liar: number): void {
  const { genesis } = cluster;
  const client = new SimClient(genesis, 'smuggler');
  for (let i = 0; i < TWICE_SIGNED.bundles; i++)
    cluster.after(i * TWICE_SIGNED.everyMs, () => {
      const bundle = client.bundle([Uint8Array.of(0x61)], { validUntil: cluster.chain.size + validForIn(genesis) });
      const signature = standInKey('smuggler').sign(bundleSigningBytes(genesis.chainId, bundle.digest));
      const twin = cluster.crypto === standInCrypto ? { ...bundle, signature } : bundle;
      for (const id of cluster.live()) cluster.submit(id, id === liar || id === cluster.primary ? twin : bundle);
    });
}
