// Sabotage: bugs in the untrusted parts of honest replicas. docs/explain/architecture.md promises that such a bug costs
// only speed.
//
// A liar is limited to f replicas, and its messages are checked on arrival. A bug is in all replicas at once, and
// behind that check. So a saboteur reaches into the state of running cores, between their steps, and does what a bug in
// one part could do. The replicas stay honest: every check of safety still applies to them, and no core may throw.
// A sabotaged run promises no progress, so run.ts leaves out its trials.
//
// The rules of the game are those of the boundary:
//   - A saboteur writes only the state of its part, and calls only the functions that the part calls.
//   - It alters no decoded bundle, and forges no client's signature (junk.ts).
//   - It keeps the links between a part's own tables. A part that trips over its own state just stops its process.
//
// Example: the part is `lanes`, and the side is all replicas. The saboteur invents a change without signatures, and
// stores it in every replica as a settled batch. The primary tries the change for a block, and its chain state refuses.
// Without that check every follower would rebuild the block and vote for it, and `logs-verify` would fail.

import { asHash, asMillis, asReplicaId, asView, asWallTime, hexOf } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { sessionKey } from '../../../protocol/engine/client-sessions.ts';
import { Mempool } from '../../../protocol/engine/mempool.ts';
import type { CoreOutput } from '../../../protocol/engine/output.ts';
import type { SharedState } from '../../../protocol/engine/state.ts';
import { blockClock } from '../../../protocol/engine/wall-clock.ts';
import { proposeBlock } from '../../../protocol/pbft/chain.ts';
import { allBatches, nameOf, storeBatchInLane } from '../../../protocol/pbft/lanes.ts';
import { Lanes } from '../../../protocol/pbft/lanes-state.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import { Random } from '../random.ts';
import type { Cluster } from '../world/cluster.ts';
import type { Fault } from './faults.ts';
import type { Junk } from './junk.ts';
import { type Sabotage, UNTRUSTED_PARTS } from './untrusted-parts.ts';

/** One seed in so many is sabotaged. */
const SABOTAGED_ONE_IN = 8;
/** The range of the number of epoch changes that a sabotaged run adds. */
const CHANGES = [2, 6] as const;
/** A scrambled time or a block's time is wrong by at most so many milliseconds. */
const TIME_ERROR_MS_MAX = 5_000;
/** The share of the proposals with a wrong time. Each refusal ends a view, so more would leave few proposals. */
const WRONG_TIME_SHARE = 0.05;

/**
 * Draws the sabotage of a seed, mostly none. Adds changes of limits and keys, so that held junk meets other epochs.
 * Needs separate random numbers.
 */
export function drawSabotage(random: Random, { n, ms, hasOperators }: SabotageSetting): Fault[] {
  if (!random.chance(1 / SABOTAGED_ONE_IN)) return [];
  const all = Array.from({ length: n }, (_, id) => id);
  const chosen = UNTRUSTED_PARTS.filter(() => random.chance(0.6));

  const faults = (chosen.length > 0 ? chosen : UNTRUSTED_PARTS).map((part): Fault => {
    const at = random.between(0, ms >> 1);
    const nodes = random.chance(0.6) ? null : random.shuffled(all).slice(0, random.between(1, n));
    const everyMs = random.pick([100, 300, 1_000]);
    const lasts = random.between(ms >> 2, ms - at);
    return { kind: 'sabotage', at, lasts, part, nodes, everyMs, seed: random.between(0, 1_000_000) };
  });
  for (let count = hasOperators ? random.between(...CHANGES) : 0; count > 0; count--) {
    const what = random.pick(['bundle-limit', 'bundle-limit', 'address', 'operator-key'] as const);
    faults.push({ kind: 'change', at: random.between(0, ms - 1), lasts: 0, what, pick: random.between(0, 1_000_000) });
  }
  return faults;
}

interface SabotageSetting {
  readonly n: number;
  /** The length of the safety phase. */
  readonly ms: number;
  readonly hasOperators: boolean;
}

/** One act. All its victims get the same junk and the same random numbers, as they would with one bug. */
interface Act {
  readonly junk: readonly SignedBundle[];
  readonly random: Random;
}

/** Sabotages one part at random times, for as long as `isActive` returns true. */
export function sabotage(cluster: Cluster, fault: Sabotage, junk: Junk, isActive: () => boolean): void {
  const random = new Random(fault.seed);
  const strike = () => {
    if (!isActive()) return;
    cluster.after(1 + random.exponential(fault.everyMs), strike);
    const victims = cluster.nodes.filter(({ id, core }) => core !== null && (fault.nodes?.includes(id) ?? true));
    if (victims.length === 0) return;

    const { epoch } = random.pick(victims);
    const bundles = new Set(Array.from({ length: random.between(1, 3) }, () => junk.draw(epoch, random)));
    const seed = random.between(0, 1_000_000);
    for (const { core } of victims) {
      const s: SharedState = Reflect.get(core!, 's'); // a victim has a core, whose state is protected
      if (s.chainState.ended !== null) continue;
      const pooled = [...s.mempool.pooledBundles()];
      if (pooled.length > 0) junk.remember(random.pick(pooled), random);
      BUGS[fault.part](s, { junk: [...bundles], random: new Random(seed) });
    }
  };
  strike();
}

const isPbft = (s: SharedState): s is PbftState => 'lanes' in s;

const BUGS: Readonly<Record<Sabotage['part'], (s: SharedState, act: Act) => void>> = {
  lanes: (s, act) => isPbft(s) && spoilLanes(s, act),
  mempool: spoilMempool,
  proposing: (s, act) => (isPbft(s) ? proposeJunk(s, act) : pickJunk(s, act)),
  budgets: (s, { random }) => scramble(random.pick([s.budget, s.pacing]), s.now, random),
  suspicion: (s, { random }) => isPbft(s) && scramble(s.suspicion, s.now, random),
  placement: (s, act) => isPbft(s) && spoilPlacement(s, act),
};

// ---- lanes ----------------------------------------------------------------------------------------------------------

function spoilLanes(s: PbftState, act: Act): void {
  const { random, junk } = act;
  const how = random.pick(['invent', 'invent', 'invent', 'swap', 'hold', 'drop', 'reopen', 'forget'] as const);
  if (how === 'invent') return inventBatch(s, act);
  if (how === 'forget') return void Object.assign(s, { lanes: new Lanes(s.members.length) });

  const batches = allBatches(s);
  if (batches.length === 0) return;
  const batch = random.pick(batches);
  if (how === 'hold') batch.passers.clear();
  if (how === 'swap') Object.assign(batch, { bundles: junk });
  if (how !== 'hold') batch.openBundles.clear();
  if (how === 'swap' || how === 'reopen')
    for (const [index, { digest }] of batch.bundles.entries()) batch.openBundles.set(hexOf(digest), index);
  s.mayPropose = true;
}

/** Stores a batch that nobody has sent, mostly as settled. */
function inventBatch(s: PbftState, { random, junk: bundles }: Act): void {
  const owner = asReplicaId(random.between(0, s.members.length - 1));
  const number = random.between(1, 1_000_000);
  const name = nameOf(s, owner, { number, bundles });
  if (s.lanes.held.has(name)) return;

  storeBatchInLane(s, { name, owner, signed: null, number, flight: 0, bundles });
  if (random.chance(0.8)) for (const { id } of s.members) s.lanes.held.get(name)?.passers.add(id);
}

// ---- mempool --------------------------------------------------------------------------------------------------------

function spoilMempool(s: SharedState, { random, junk }: Act): void {
  const { mempool } = s;
  const how = random.pick(['invent', 'invent', 'invent', 'hold', 'drop'] as const);
  if (how === 'invent') for (const bundle of junk) poolUnchecked(s, bundle);
  if (how === 'hold') mempool.drainNewBundles();
  if (how === 'drop')
    for (const { digest } of [...mempool.pooledBundles()]) if (random.chance(0.5)) mempool.drop(digest);
  s.mayPropose = true;
}

/** Pools a bundle without any of the checks of `admit`, unless the mempool has a bundle in its place. */
function poolUnchecked({ mempool, now }: SharedState, bundle: SignedBundle): void {
  const key = sessionKey(bundle);
  if ([...mempool.pooledBundles()].some((other) => other.sequence === bundle.sequence && sessionKey(other) === key))
    return;

  const content = mempool.dump();
  const name = hexOf(asHash(bundle.client));
  const client = content.clients.find((each) => each.name === name) ?? { name, sessions: [] };
  if (!content.clients.includes(client)) content.clients.push(client);
  if (!client.sessions.some((session) => session.key === key)) client.sessions.push({ key, advancedAt: null });
  content.fresh.push(content.entries.length);
  content.entries.push({ bundle, arrivedAt: now, source: null, isEarly: false });
  mempool.load(content);
}

// ---- proposing ------------------------------------------------------------------------------------------------------

/** Makes a leading primary propose junk and repeated bundles. */
function proposeJunk(s: PbftState, { random, junk }: Act): void {
  const { view, chain } = s;
  const isLeading = view.leading && view.mode === 'active' && view.base === null;
  if (!isLeading || chain.length >= s.parameters.window) return;

  const waiting = allBatches(s).flatMap(({ bundles }) => bundles);
  const bundles = random.shuffled([...junk, ...junk.slice(1), ...waiting.slice(0, random.between(0, 4))]);
  const errorMs = random.chance(WRONG_TIME_SHARE) ? random.between(-TIME_ERROR_MS_MAX, TIME_ERROR_MS_MAX) : 0;
  const block = proposeBlock(s, bundles, asWallTime(blockClock(s) + errorMs));
  if (block === null) return;

  // The followers have no batch with the junk, so the block travels whole.
  (s.out as CoreOutput).sendTo('all', { kind: 'pre-prepare', epoch: s.epoch, view: view.number, block });
}

/** In crash-fault mode: the mempool's next choice for a block has junk, repeats and any order. */
function pickJunk(s: SharedState, { random, junk }: Act): void {
  const { mempool } = s;
  mempool.pick = (...given) => {
    Reflect.deleteProperty(mempool, 'pick');
    const picked = Mempool.prototype.pick.apply(mempool, given);
    return random.shuffled([...picked, ...picked.slice(0, 1), ...junk]);
  };
  s.mayPropose = true;
}

// ---- budgets, suspicion and placement -------------------------------------------------------------------------------

function spoilPlacement({ placement, view, members, now }: PbftState, { random }: Act): void {
  scramble(placement, now, random);
  const to = asView(view.number + random.between(1, members.length));
  if (random.chance(0.5)) placement.move = { from: view.number, to, since: asMillis(0) };
}

/** Gives some fields of a part wrong values of the same type. It needs no list, so it covers new fields too. */
function scramble(part: object, now: number, random: Random): void {
  for (const [field, value] of Object.entries(part)) {
    if (!random.chance(0.3)) continue;
    if (typeof value === 'boolean') Reflect.set(part, field, !value);
    if (typeof value === 'number') Reflect.set(part, field, wrongNumber(value, now, random));
    if (value instanceof Map || value instanceof Set) value.clear();
  }
}

/** Returns a wrong time for a number that is near `now`, and otherwise a wrong amount. */
function wrongNumber(value: number, now: number, random: Random): number {
  const isTime = value > now / 2;
  if (isTime) return random.pick([0, now + random.between(-TIME_ERROR_MS_MAX, TIME_ERROR_MS_MAX)]);
  return random.pick([0, Math.floor(value / 2), random.between(1, 10), random.between(1, 100_000)]);
}
