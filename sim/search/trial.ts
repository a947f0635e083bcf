// Plays one attack, and holds what the honest users get against the three bounds of progress (SECURITY.md).
//
// The users are an open load: they arrive at a fixed rate, whatever the network does. The trial measures only what they can see: when
// their bundles are decided, and who has proposed the blocks. So it shares no measurement with the rules that it judges.
//
// The attack first gets the time that the first bound gives to faulty primaries. The second bound is then measured over 120 T, against
// two runs without lies: one in which the faulty members are honest and idle, and one in which they are down.

import { toHex } from '../../crypto/bytes.ts';
import { byzantineQuorums } from '../../protocol/base/quorum.ts';
import type { Block } from '../../protocol/chain/block.ts';
import { READMISSION_TIMEOUTS, SLOWED, waitMsMax } from '../checks/bounds-of-progress.ts';
import { SimClient, validForIn } from '../users/clients.ts';
import { Cluster } from '../world/cluster.ts';
import type { SimReplica } from '../world/replica.ts';
import { standInKey } from '../world/signatures.ts';
import { type Attack, type AttackSetting, LAYOUTS } from './attack.ts';
import { Liars } from './liars.ts';

/** What an attack has done. A harm above 1 breaks its bound. */
export interface AttackOutcome {
  readonly attack: Attack;
  readonly harm: { readonly wait: number; readonly slowed: number; readonly deposed: number };
  /** The longest time for which one bundle was its member's oldest. */
  readonly waitMs: number;
  /** The users' rate as a share of their rate without lies, their median wait, and its limit. Null if the load saturates the links. */
  readonly rateShare: number;
  readonly medianMs: number;
  readonly medianMsMax: number | null;
  /** How often an honest primary lost the lead, or a faulty one got it back. */
  readonly depositions: number;
  readonly primaries: readonly number[];
}

const T = 500;
const BYTES_PER_MS_OF_MBIT = 125;
/** The users submit this many bundles in a second. The load sets their size. */
const BUNDLES_PER_SECOND = 12;
/** A user who finds this many bytes waiting at his member gives up. */
const QUEUE_BYTES_MAX = 4 << 20;
const WARM_MS = 4 * T;
const USUAL_MS = 24 * T;

/** A cluster with its users, and what they have got. */
class Stage {
  readonly cluster: Cluster;
  readonly faulty: readonly number[];
  readonly bytes: number;
  /** The proposers of the decided blocks, without repetitions. */
  readonly primaries = [0];
  /** For each member with users: its undecided bundles by digest, oldest first, and since when the first is the oldest. */
  readonly #queues = new Map<number, { readonly open: Map<string, number>; oldestSince: number }>();
  #waits: number[] = [];
  #longestMs = 0;
  #height = 0;
  #sessions = 0;

  constructor(
    { n, layout, mbit, faultyMbit, loadPercent, users, firstFaulty }: AttackSetting,
    Replica?: typeof SimReplica,
  ) {
    const cluster = new Cluster({ n, operators: true, history: false, ...(Replica && { Replica }) });
    this.cluster = cluster;
    this.faulty = Array.from({ length: byzantineQuorums(n).f }, (_, i) => (firstFaulty + i) % n);
    cluster.faults = { delayMs: [0, 1], loss: 0, repeat: 0, writeMs: [1, 3] };
    cluster.network.distanceMs = (from, to) => LAYOUTS[layout](from) + LAYOUTS[layout](to);
    for (const { id, disk } of cluster.nodes) {
      disk.retain = 512;
      cluster.network.uplinks[id]!.bytesPerMs = BYTES_PER_MS_OF_MBIT * (this.faulty.includes(id) ? faultyMbit : mbit);
    }
    for (const id of this.faulty) cluster.byzantine.add(id);
    const served = cluster.live().filter((id) => !this.faulty.includes(id));
    if (users === 'together') served.splice(0, served.length - 1);
    for (const id of served) this.#queues.set(id, { open: new Map(), oldestSince: cluster.now });
    const bytesPerSecond = (1_000 * 5 * BYTES_PER_MS_OF_MBIT * served.length) / (n - 1);
    this.bytes = Math.round(((loadPercent / 100) * bytesPerSecond) / BUNDLES_PER_SECOND);
    const arrive = () => {
      this.#submit(cluster.dice.pick(served));
      cluster.after(cluster.dice.exponential(1_000 / BUNDLES_PER_SECOND), arrive);
    };
    arrive();
    cluster.watch = (id, { deliver }) => {
      if (!this.faulty.includes(id)) for (const { block } of deliver) this.#decided(block);
    };
    cluster.run(WARM_MS);
  }

  #submit(member: number): void {
    const { genesis, chain, now } = this.cluster;
    const queue = this.#queues.get(member)!; // only these members have users
    if (queue.open.size * this.bytes > QUEUE_BYTES_MAX) return;
    const client = new SimClient(genesis, '', ++this.#sessions, standInKey(`users-${member}`));
    const bundle = client.bundle([new Uint8Array(this.bytes)], { validUntil: chain.size + validForIn(genesis) });
    if (queue.open.size === 0) queue.oldestSince = now;
    queue.open.set(toHex(bundle.digest), now);
    this.cluster.submit(member, bundle);
  }

  #decided({ header, bundles }: Block): void {
    if (header.height <= this.#height) return;
    this.#height = header.height;
    if (header.proposer !== this.primaries.at(-1)) this.primaries.push(header.proposer);
    const { now } = this.cluster;
    for (const digest of bundles.map((bundle) => toHex(bundle.digest)))
      for (const queue of this.#queues.values()) {
        const at = queue.open.get(digest);
        if (at === undefined) continue;
        if (queue.open.keys().next().value === digest) {
          this.#longestMs = Math.max(this.#longestMs, now - queue.oldestSince);
          queue.oldestSince = now;
        }
        queue.open.delete(digest);
        this.#waits.push(now - at);
      }
  }

  /** The longest time for which a bundle was its member's oldest, or has been so far. */
  get longestMs(): number {
    const waiting = [...this.#queues.values()].filter(({ open }) => open.size > 0);
    return Math.max(this.#longestMs, ...waiting.map(({ oldestSince }) => this.cluster.now - oldestSince));
  }

  /** Runs for this time. Returns the bundles that were decided in a second, and their median wait. */
  measure(ms: number): { rate: number; medianMs: number } {
    this.#waits = [];
    this.cluster.run(ms);
    const waits = this.#waits.sort((a, b) => a - b);
    return { rate: (1_000 * waits.length) / ms, medianMs: waits[waits.length >> 1] ?? ms };
  }
}

const usualBySetting = new Map<string, { rate: number; medianMs: number }>();

/** Returns what the users get without lies. The median is the longer one of two runs: the faulty members are idle, or down. */
function usualIn(setting: AttackSetting): { rate: number; medianMs: number } {
  const known = usualBySetting.get(JSON.stringify(setting));
  if (known !== undefined) return known;
  const stage = new Stage(setting);
  const idle = stage.measure(USUAL_MS);
  for (const id of stage.faulty) stage.cluster.crash(id);
  stage.measure(USUAL_MS / 2);
  const usual = { rate: idle.rate, medianMs: Math.max(idle.medianMs, stage.measure(USUAL_MS / 2).medianMs) };
  usualBySetting.set(JSON.stringify(setting), usual);
  return usual;
}

/** Plays the attack. `Replica` has a planted bug. Throws CheckFailure if a check of every run fails, such as that of agreement. */
export function tryAttack(attack: Attack, Replica?: typeof SimReplica): AttackOutcome {
  const { setting, lies } = attack;
  const usual = usualIn(setting);
  const stage = new Stage(setting, Replica);
  const { cluster, faulty, primaries, bytes } = stage;
  const bound = (faultyPrimaries: number) => waitMsMax({ timeoutMs: T, faultyPrimaries, n: setting.n, bytes });
  const began = cluster.now;
  new Liars(cluster, faulty, lies);
  let suspicion = 0;
  const look = () => {
    for (const { id, core } of faulty.includes(primaries.at(-1)!) ? [] : cluster.nodes) {
      const pace = faulty.includes(id) ? null : core?.explain().pace;
      if (pace) suspicion = Math.max(suspicion, Math.min(1, pace.lateMs / pace.lateMsMax));
    }
    cluster.after(T, look);
  };
  look();
  // Each faulty primary gets its 20 T, and one more span is left for the backlog.
  for (let led = 0; led < primaries.length && faulty.includes(primaries[led]!); led++)
    cluster.until(() => primaries.length > led + 1, bound(faulty.length));
  const { rate, medianMs } = stage.measure(SLOWED.timeouts * T);

  const isSaturated = setting.loadPercent * 5 > 70 * setting.mbit;
  const medianMsMax = isSaturated ? null : Math.max(T, SLOWED.medianFactorMax * usual.medianMs);
  const rateShare = rate / usual.rate;
  const isDeposition = (primary: number, i: number) =>
    i > 0 && (!faulty.includes(primaries[i - 1]!) || (faulty.includes(primary) && primaries.indexOf(primary) < i));
  const depositions = primaries.filter(isDeposition).length;
  const mayReadmit = lies.some(({ how }) => how === 'claim-quarantine');
  const readmissions = mayReadmit ? Math.ceil((cluster.now - began) / (READMISSION_TIMEOUTS * T)) : 0;
  // A faulty primary that has proposed nothing is not in the list.
  const skipped = primaries.slice(1).map((primary, i) => (primary - primaries[i]! - 1 + setting.n) % setting.n);
  const faultyPrimaries = primaries.filter((id) => faulty.includes(id)).length + Math.max(0, ...skipped);
  const harm = {
    wait: stage.longestMs / bound(Math.min(faulty.length, faultyPrimaries)),
    slowed: Math.max(SLOWED.rateShareMin / Math.max(rateShare, 1e-3), medianMs / (medianMsMax ?? Infinity)),
    // A backup that comes near to suspecting an honest primary shows the search a direction.
    deposed: depositions > readmissions ? 1 + depositions - readmissions : suspicion,
  };
  return { attack, harm, waitMs: stage.longestMs, rateShare, medianMs, medianMsMax, depositions, primaries };
}
