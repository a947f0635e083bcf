// Plays an ambush: the adversary controls the network (faults/scheduler.ts), and its members lie with proofs
// (faults/counterfeiter/). So view after view fails half-way, and members fall behind and fetch from liars.
//
// Each ambush draws what else happens (swarm testing): a conspiracy, crashes at the points of a write, lost state, and
// changes of the epoch or of the rules. Some ambushes have one liar less, so that a member may lose its state instead.
// At the end the network is timely again, the liars go on, and every honest member must serve a user.
//
// An ambush has few members and few blocks, so that the search can play one in a fraction of a second.

import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { fail } from '../failure.ts';
import { Changes, drawChanges, drawRulesChange, SPARE_NODES } from '../faults/changes.ts';
import { Conspiracy } from '../faults/conspiracy.ts';
import { Counterfeiter } from '../faults/counterfeiter/counterfeiter.ts';
import { drawFaults, drawForgetting, type Fault, type FaultKind } from '../faults/faults.ts';
import { Injector } from '../faults/injector.ts';
import { Scheduler } from '../faults/scheduler.ts';
import { Random } from '../random.ts';
import { watchAuthority } from '../trials/authority-and-lanes.ts';
import { checkStoredLogs } from '../trials/offline.ts';
import { LIVENESS_MS_MAX } from '../trials/promises.ts';
import { watchWaits } from '../trials/waits.ts';
import { fillWhileQuiet } from '../users/no-ops.ts';
import { OpenLoad } from '../users/open-load.ts';
import { StickyUsers } from '../users/sticky-users.ts';
import { Cluster } from '../world/cluster.ts';
import { standInKey } from '../world/signatures.ts';
import { sampled } from '../world/timeline.ts';
import type { TrialOptions } from './trial.ts';

const AMBUSH_MS = 24_000;
const BUNDLES_PER_SECOND = 4;
/** As few heartbeats as the default view timeout allows, because they are most of the messages. */
const HEARTBEAT_MS = 160;
/** The scheduler does what the other kinds of faults would do. */
const PROCESS_FAULTS: readonly FaultKind[] = ['crash', 'power-cut', 'stall', 'disk-stall'];

/** Plays the ambush of this seed. Throws CheckFailure if a check fails. */
export function playAmbush(seed: number, { Replica, onLine }: TrialOptions = {}): void {
  const random = new Random(seed);
  const n = random.pick([4, 4, 4, 4, 4, 4, 5, 7]);
  const changesDrawn = drawChanges(random, { ms: AMBUSH_MS, wanted: null });
  const spare = changesDrawn.length > 0 ? SPARE_NODES : 0;
  // If members leave, four may remain, which tolerate one fault.
  const f = spare > 0 ? 1 : byzantineQuorums(n).f;
  const liars = random.shuffled([...Array(n).keys()]).slice(0, random.chance(0.7) ? f : f - 1);
  const conspires = random.chance(0.4);

  const window = random.pick([1, 2, 2, 4, 8]);
  const limits = { window, checkpointInterval: Math.max(4, 2 * window), blockBundlesMax: random.pick([1, 1, 64]) };
  const parameters = { ...limits, heartbeatMs: HEARTBEAT_MS };
  const cluster = new Cluster({
    n,
    spare,
    seed,
    parameters,
    operators: true,
    history: false,
    ...(Replica && { Replica }),
  });
  const retain = random.pick([8, Infinity]);
  for (const { disk } of cluster.nodes) disk.retain = retain;
  cluster.faults = { ...cluster.faults, inOrder: random.chance(0.7) };
  cluster.trace.sink = onLine ?? null;
  watchAuthority(cluster);

  const faults = [
    ...drawProcessFaults(random, n, liars.length < f),
    ...changesDrawn,
    ...drawRulesChange(random, AMBUSH_MS),
  ];
  const broken = new Set(liars);
  const changes = new Changes(cluster, { broken, realSignatures: false });
  const injector = new Injector(cluster, { faults, f: f - liars.length, seed, noticeMs: null, changes });
  const conspiracy = conspires && liars.length > 0 ? new Conspiracy(cluster, liars) : null;
  if (liars.length > 0) new Counterfeiter(cluster, liars, random);
  const scheduler = new Scheduler(cluster, random);
  const key = standInKey('users');
  const load = new OpenLoad(cluster, {
    members: cluster.live(),
    bundlesPerSecond: BUNDLES_PER_SECOND,
    bytes: 8,
    key,
    random,
  });
  fillWhileQuiet(cluster, standInKey);
  cluster.run(AMBUSH_MS);

  load.stop();
  scheduler.end();
  injector.heal();
  if (conspiracy !== null) conspiracy.cutsPower = false;
  watchWaits(cluster, broken);
  serveEveryMember(cluster, () => changes.members.filter((id) => !broken.has(id)));
  checkStoredLogs(cluster);
}

/** Draws crashes and stalls, and losses of state if `mayForget`. */
function drawProcessFaults(random: Random, n: number, mayForget: boolean): Fault[] {
  const swarm = { n, f: 1, ms: AMBUSH_MS };
  const ofProcesses = drawFaults(random, { ...swarm, f: 0 }).filter(({ kind }) => PROCESS_FAULTS.includes(kind));
  const forgetting = mayForget ? drawForgetting(random, swarm, []).filter(({ kind }) => kind !== 'twin') : [];
  return [...ofProcesses, ...forgetting];
}

/** Fails unless a user at each honest member is served. A change may still remove that member. */
function serveEveryMember(cluster: Cluster, honestMembers: () => readonly number[]): void {
  const users = new StickyUsers(cluster, standInKey('last-users'));
  const writes = honestMembers().map((node) => users.write(node));
  const findWaiting = () => writes.find(({ node, isServed }) => !isServed && honestMembers().includes(node));

  const areAllServed = sampled(cluster, () => findWaiting() === undefined);
  if (!cluster.until(areAllServed, LIVENESS_MS_MAX))
    fail('everything-is-ordered', `node-${findWaiting()?.node} serves no user in ${LIVENESS_MS_MAX / 1000} s`);
}
