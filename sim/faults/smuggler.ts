// Faulty members and clients that misuse the separate bodies of PBFT (protocol/pbft/lanes.ts). A member offers the
// bodies of its bundles to its peers (batch dissemination), so that a proposal can be an outline (compact block) which
// only names them. A smuggler makes the replicas disagree about who holds which body.
//
// The injector starts one lie of `SMUGGLINGS` for a whole run. All messages are well formed and correctly signed. There
// is no special check: the chain must stay safe and keep its bounds of progress.

import { bundleSigningBytes } from '../../protocol/chain/bundle.ts';
import type { ReplicaMessage } from '../../protocol/wire/replica-messages.ts';
import { SimClient, validForIn } from '../users/clients.ts';
import type { Cluster } from '../world/cluster.ts';
import { standInKey } from '../world/signatures.ts';

/** Each lie, with the words for a trace. */
export const SMUGGLINGS = {
  'primary-only': 'gives bodies to the primary alone',
  'backups-only': 'gives bodies to everybody but the primary',
  late: 'gives bodies late',
  twice: 'has a client that signs each bundle twice',
  'no-vote': 'says that it holds bodies, and does not vote',
  withholds: 'proposes outlines, and withholds the bodies',
  trickles: 'proposes outlines, and trickles the bodies',
} as const;
export type Smuggling = keyof typeof SMUGGLINGS;

/** A late body is held back for this many T, which is just short of a timeout. */
const LATE_TIMEOUTS = 0.9;
const TWICE_SIGNED = { bundles: 30, everyMs: 200 } as const;

/** Makes this replica lie about bodies from now on. Its own bundles are offered, and never only forwarded. */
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
    if (message.kind !== 'batch' || message.bundles.length === 0) return message;
    if (how === 'late' || how === 'trickles') return later(to, message);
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
 * A cluster with stand-ins accepts both.
 */
function signTwice(cluster: Cluster, liar: number): void {
  const { genesis } = cluster;
  const client = new SimClient(genesis, 'smuggler');
  for (let i = 0; i < TWICE_SIGNED.bundles; i++)
    cluster.after(i * TWICE_SIGNED.everyMs, () => {
      const bundle = client.bundle([Uint8Array.of(0x61)], { validUntil: cluster.chain.size + validForIn(genesis) });
      const signature = standInKey('smuggler').sign(bundleSigningBytes(genesis.chainId, bundle.digest));
      for (const id of cluster.live())
        cluster.submit(id, id === liar || id === cluster.primary ? { ...bundle, signature } : bundle);
    });
}
