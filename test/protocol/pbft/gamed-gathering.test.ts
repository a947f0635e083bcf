// A faulty client keeps the primary waiting for returning users, in virtual time.
//
// The client answers each decision of its burst with a slightly smaller burst. So every wait seems to pay, and the
// expected number is never reached. A trickle of single transactions then prolongs each wait to its deadline.
// Suite: long, background.

import t from 'tap';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';

const BURST = { first: 300, step: 30 } as const;
const TRICKLE_GAP_MS = 5;
const HONEST_GAP_MS = 23;
const HONEST_BUNDLES = 60;
/** The first rest is over after this time. */
const WARM_UP_MS = 800;
/** Without a hold, a bundle needs three messages to be proposable, and two rounds of three messages and two writes. */
const UNHELD_MS_MAX = 3 + 2 * (3 + 2 * 4);
const SESSION = { honest: 1, trickle: 2, burst: 3 } as const;

interface Timeouts {
  readonly viewTimeoutMs: number;
  readonly heartbeatMs: number;
}

/** Returns an honest user's waits at a follower, and the events of view changes. The trickle runs in both cases. */
function run(parameters: Timeouts, hasBursts: boolean) {
  const cluster = new Cluster({ n: 4, parameters, checksMessages: false });
  cluster.faults = { delayMs: [0, 0], loss: 0, repeat: 0, writeMs: [3, 4], inOrder: true };
  cluster.network.distanceMs = (from, to) => (from === to ? 0 : 1);
  cluster.run(1_000);

  const { primary } = cluster;
  const backup = (primary + 1) % 4;
  const senderOf = (session: number, member: number) => {
    const client = new SimClient(cluster.genesis, '', session, standInKey(`user ${session}`));
    return (count: number) =>
      cluster.submit(
        member,
        client.bundle(Array<Uint8Array>(count).fill(new Uint8Array(1)), { validUntil: cluster.chain.size + 500 }),
      );
  };
  const repeat = (gapMs: number, action: () => void): void => {
    action();
    cluster.after(gapMs, () => repeat(gapMs, action));
  };

  const sendBurst = senderOf(SESSION.burst, primary);
  const sentAt: number[] = [];
  const waits: number[] = [];
  cluster.watch = (at, { deliver }) => {
    for (const { session, transactions } of deliver.flatMap(({ block }) => block.bundles)) {
      if (session === SESSION.honest && at === backup) waits.push(cluster.now - sentAt.shift()!);
      if (session === SESSION.burst && at === primary)
        cluster.after(0, () => sendBurst(transactions.length - BURST.step || BURST.first));
    }
  };

  const sendTrickle = senderOf(SESSION.trickle, primary);
  repeat(TRICKLE_GAP_MS, () => sendTrickle(1));
  if (hasBursts) sendBurst(BURST.first);
  cluster.run(WARM_UP_MS);

  const sendHonest = senderOf(SESSION.honest, backup);
  repeat(HONEST_GAP_MS, () => {
    sentAt.push(cluster.now);
    sendHonest(1);
  });
  const isDone = cluster.until(() => waits.length >= HONEST_BUNDLES, 2 * HONEST_BUNDLES * HONEST_GAP_MS);

  const meanMs = waits.reduce((sum, ms) => sum + ms, 0) / waits.length;
  const viewEvents = cluster.events.filter(({ type }) => type.includes('view')).map(({ type }) => type);
  return { isDone, meanMs, longestMs: Math.max(...waits), viewEvents, hasSamePrimary: cluster.primary === primary };
}

for (const [name, timeouts] of [
  ['the default timeouts', { viewTimeoutMs: 500, heartbeatMs: 100 }],
  ['a short timeout with its longest heartbeat', { viewTimeoutMs: 60, heartbeatMs: 20 }],
] as const)
  t.test(`[PACE-7] a faulty client adds at most half a heartbeat, and deposes nobody: ${name}`, async (t) => {
    const calm = run(timeouts, false);
    const gamed = run(timeouts, true);
    t.has(gamed, { isDone: true, hasSamePrimary: true });
    t.same(gamed.viewEvents, []);
    t.ok(gamed.meanMs > 1.1 * calm.meanMs, `the attack works: a mean of ${gamed.meanMs} ms against ${calm.meanMs}`);
    t.ok(gamed.longestMs <= UNHELD_MS_MAX + timeouts.heartbeatMs / 2, `the longest wait is ${gamed.longestMs} ms`);
  });
