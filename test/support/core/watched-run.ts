// A simulated cluster with clients and one drawn trouble.
// A run records what the clients got, and the report of each member at each look.

import type { Bytes } from '../../../crypto/bytes.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { NetworkOverview } from '../../../daemon/inspect/reports/feed.ts';
import { type MemberAnswer, OverviewBuilder } from '../../../daemon/inspect/reports/overview.ts';
import { decodeReport, encodeReport, type SelfReport } from '../../../daemon/inspect/reports/self-report.ts';
import { type OpenRequest, SERVED, ServiceMeter, WITHDRAWN } from '../../../daemon/telemetry/service-meter.ts';
import type { Fault } from '../../../lab/sim/faults/faults.ts';
import { Injector } from '../../../lab/sim/faults/injector.ts';
import { Random, seedOf } from '../../../lab/sim/random.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { SimReplica, type Surroundings } from '../../../lab/sim/world/replica.ts';
import { standInCrypto, standInKey } from '../../../lab/sim/world/signatures.ts';
import { mainMemberIds, type Protocol, quorumsAmong } from '../../../protocol/base/modes.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { Ready } from '../../../protocol/core.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { encodeCertificate } from '../../../protocol/wire/codec.ts';

/** The course of each run, in ms. Clients are quiet at its end. */
export const TROUBLE_AT = 2_500;
export const HEALED_AT = 8_500;
export const QUIET_AT = 21_000;
export const END_AT = 28_000;
/** One submission is made in each step, and a look is taken after every second one. */
const STEP_MS = 250;

export interface Submission {
  readonly member: number;
  readonly at: number;
  /** When any member decided it. */
  servedAt: number;
  /** When its own member decided it, refused it, or stopped. */
  endedAt: number;
  isRefused: boolean;
}

export interface Look {
  readonly at: number;
  /** Null if the process does not run. A member that hangs gives no answer at all. */
  readonly reports: readonly (SelfReport | 'hangs' | null)[];
  /** `isCut[a][b]` */
  readonly isCut: readonly (readonly boolean[])[];
}

type Effect = { faults?: object[]; drops?: (from: number, kind: string) => boolean };

/** Each trouble strikes the drawn `victims`, and no other member. */
const troubles = {
  none: () => ({}),
  crash: (victims) => ({ faults: victims.map((node) => ({ kind: 'crash', node, point: 'now', ...lost })) }),
  hang: (victims) => ({ faults: victims.map((node) => ({ kind: 'stall', node })) }),
  isolation: (victims) => ({ faults: victims.map((node) => ({ kind: 'isolation', node })) }),
  partition: (side) => ({ faults: [{ kind: 'partition', side }] }),
  'one-way': (side) => ({ faults: [{ kind: 'one-way-partition', side }] }),
  narrow: (side) => ({ faults: [{ kind: 'narrow-path', side }] }),
  'low-disks': (side) => ({ faults: [{ kind: 'low-disks', side }] }),
  'slow-disks': (victims) => ({ faults: victims.map((node) => ({ kind: 'slow-disk', node, meanMs: 300 })) }),
  'dead-disks': (victims) => ({ faults: victims.map((node) => ({ kind: 'disk-stall', node })) }),
  wiped: ([node]) => ({
    faults: [{ kind: 'amnesia', node, log: 'wiped', copiedAt: 0, unheardMs: 0, unheard: 'alone', lasts: 1_000 }],
  }),
  'only-statuses': (victims) => ({ drops: (from, kind) => victims.includes(from) && kind !== 'status' }),
  'no-proposals': (victims) => ({ drops: (from, kind) => victims.includes(from) && PROPOSALS.test(kind) }),
} satisfies Record<string, (victims: readonly number[]) => Effect>;

const lost = { log: 'lost', guard: 'lost' };
const PROPOSALS = /^(pre-prepare|compactBlock|accept|append)/;

export type Trouble = keyof typeof troubles;
export const troubleKinds = Object.keys(troubles) as Trouble[]; // the keys of a literal

/** What daemon/telemetry/reporter.ts keeps for one process. */
interface Telemetry {
  readonly meter: ServiceMeter;
  readonly open: Map<string, OpenRequest>;
  certificate: Bytes | null;
  header: Bytes | null;
}

export class WatchedRun {
  readonly cluster: Cluster;
  readonly looks: Look[] = [];
  readonly victims: readonly number[];
  readonly title: string;
  /** True if the clients submit nothing during the trouble. */
  readonly isQuiet: boolean;
  readonly trouble: Trouble;
  readonly #submissions = new Map<string, Submission>();
  readonly #telemetry = new Map<string, Telemetry>();

  constructor(protocol: Protocol, n: number, trouble: Trouble, seed: number) {
    const random = new Random(seedOf(seed, 29));
    const note = (replica: SimReplica, ready: Ready) => this.#note(replica, ready);
    class Replica extends SimReplica {
      constructor(id: ReplicaId, world: Surroundings) {
        super(id, { ...world, observe: (replica, ready) => [world.observe(replica, ready), note(replica, ready)] });
      }
    }
    const cluster = new Cluster({ protocol, n, seed, Replica, parameters: { heartbeatMs: 160 } });
    this.cluster = cluster;
    this.trouble = trouble;
    const { quorum } = quorumsAmong(protocol, n);
    const f = n - quorum;
    const fixedCount: Partial<Record<typeof trouble, number>> = { none: 0, wiped: 1 };
    const count = fixedCount[trouble] ?? random.pick([1, f, f + 1, f + 1, n - 1]);
    const drawn = random.shuffled(cluster.live());
    // Member 0 is the first primary.
    this.victims = [...new Set(random.chance(0.4) ? [0, ...drawn] : drawn)].slice(0, count).sort();
    const effect: Effect = troubles[trouble](this.victims);
    const timed = { at: TROUBLE_AT, lasts: HEALED_AT - TROUBLE_AT };
    const faults = (effect.faults ?? []).map((fault) => ({ ...timed, ...fault }) as Fault); // as `troubles` lists them
    new Injector(cluster, { faults, f, seed, noticeMs: random.pick([null, 300]), changes: null });
    cluster.tamper = (from, _, message) => (this.#isTroubled && effect.drops?.(from, message.kind) ? null : message);
    const mains = random.shuffled(mainMemberIds(cluster.genesis.initial));
    const doors = random.chance(0.3) ? mains.slice(0, 1) : mains;
    this.isQuiet = random.chance(0.2);
    this.title = `seed ${seed}, ${protocol} of ${n}: ${trouble} at [${this.victims}], clients at [${doors}]${this.isQuiet ? ', quiet' : ''}`;
    // A recovery takes long, so only some runs wait for it.
    while (this.#now < (seed % 10 === 3 ? END_AT : HEALED_AT + 1_000)) {
      const isBusy = this.#now < QUIET_AT && !(this.isQuiet && this.#now >= TROUBLE_AT - 500 && this.#now < HEALED_AT);
      const pauseMs = random.between(1, STEP_MS - 1);
      cluster.run(pauseMs);
      if (isBusy && (this.#now < HEALED_AT + 3_000 || random.chance(0.25))) this.#submit(random.pick(doors));
      cluster.run(STEP_MS - pauseMs);
      // The long recovery needs fewer looks.
      if (this.#now % (this.#now < HEALED_AT + 1_000 ? 2 * STEP_MS : 1_000) === 0) this.#look();
    }
  }

  get submissions(): Submission[] {
    return [...this.#submissions.values()];
  }

  /** Returns an overview for each look. A seat gets no answer over a cut path. `forge` may replace each answer. */
  overviews(
    localNode: number | null,
    forge = (answer: MemberAnswer, _id: number, _look: Look) => answer,
  ): NetworkOverview[] {
    const { genesis } = this.cluster;
    const { members } = genesis.initial;
    const epochs = new EpochChain({ genesis, crypto: native });
    const overview = new OverviewBuilder({
      genesis,
      epochs,
      localNode: members[localNode ?? -1]?.name,
      crypto: standInCrypto,
    });
    return this.looks.map((look) => {
      const answers = members.map(({ id, name }) => {
        const report = look.reports[id]!;
        if (!reaches(look, localNode, id) || report === 'hangs')
          return [name, { report: null, problem: 'silent' }] as const;
        return [name, forge({ report, problem: report ? 'silent' : 'ECONNREFUSED' }, id, look)] as const;
      });
      return overview.update(new Map(answers), look.at);
    });
  }

  get cutsPaths(): boolean {
    return this.looks.some(({ isCut }) => isCut.flat().includes(true));
  }

  get #now(): number {
    return this.cluster.now - this.cluster.start;
  }

  get #isTroubled(): boolean {
    return this.#now >= TROUBLE_AT && this.#now < HEALED_AT;
  }

  #telemetryOf({ id, life }: SimReplica): Telemetry {
    const found = this.#telemetry.get(`${id} ${life}`) ?? {
      meter: new ServiceMeter(
        { count() {}, observe() {} },
        () => this.cluster.genesis.initial.parameters.viewTimeoutMs,
        () => this.#now,
      ),
      open: new Map(),
      certificate: null,
      header: null,
    };
    this.#telemetry.set(`${id} ${life}`, found);
    return found;
  }

  /** Each bundle has its own session, so that none waits for another. */
  #submit(member: number): void {
    if (this.cluster.nodes[member]!.core === null) return;
    const client = new SimClient(this.cluster.genesis, 'user', this.#submissions.size + 1, standInKey('user'));
    const bundle = client.bundle([Buffer.from(`at ${this.#now}`)]);
    const open = { servedAt: Number.POSITIVE_INFINITY, endedAt: Number.POSITIVE_INFINITY, isRefused: false };
    this.#submissions.set(toHex(bundle.digest), { member, at: this.#now, ...open });
    const { meter, open: requests } = this.#telemetryOf(this.cluster.nodes[member]!);
    requests.set(toHex(bundle.digest), meter.beginRequest('guest', 'receipt'));
    this.cluster.submit(member, bundle);
  }

  #note(replica: SimReplica, { admissions, deliver, events }: Ready): void {
    if (admissions.length + deliver.length + events.length === 0) return;
    const now = this.#now;
    const own = this.#telemetryOf(replica);
    for (const { digest, code } of admissions) {
      const submission = this.#submissions.get(toHex(digest))!;
      if (code !== 'pooled' && submission.member === replica.id) submission.endedAt = Math.min(submission.endedAt, now);
      if (code !== 'pooled') own.open.get(toHex(digest))?.end(code === 'disk-low' ? code : WITHDRAWN);
      submission.isRefused ||= code === 'disk-low';
    }
    if (events.some(({ type }) => type === 'checkpoint-installed'))
      for (const request of own.open.values()) request.end(SERVED);
    for (const { block, certificate } of deliver) {
      own.header = block.headerBytes;
      if (certificate) own.certificate = encodeCertificate(certificate);
      if (block.bundles.length > 0) own.meter.onBlockOrdered();
      for (const digest of block.bundles.map((bundle) => toHex(bundle.digest))) {
        const submission = this.#submissions.get(digest)!;
        submission.servedAt = Math.min(submission.servedAt, now);
        if (submission.member === replica.id) submission.endedAt = Math.min(submission.endedAt, now);
        own.open.get(digest)?.end(SERVED);
      }
    }
  }

  #look(): void {
    const { nodes, network, now } = this.cluster;
    for (const each of this.#submissions.values())
      if (nodes[each.member]!.core === null) each.endedAt = Math.min(each.endedAt, this.#now);
    this.looks.push({
      at: this.#now,
      reports: nodes.map((node) => (node.stalledUntil > now ? 'hangs' : this.#reportOf(node))),
      isCut: nodes.map((a) => nodes.map((b) => network.isSevered(a.id, b.id))),
    });
  }

  #reportOf(node: SimReplica): SelfReport | null {
    const { core, writingMs } = node;
    if (core === null) return null;
    const { meter, certificate, header } = this.#telemetryOf(node);
    const { oldestMs } = core.explainMempool();
    const service = meter.collectFigures(oldestMs ?? 0, writingMs);
    const rest = { draining: false, version: '1', disk: null, controls: [], commits: [] };
    const report = { ...rest, explanation: core.explain(), service, writingMs, oldestMs, certificate, header };
    const decoded = decodeReport(encodeReport(report));
    if (decoded === null) throw new Error(`${this.title}: the report of node-${node.id} is refused`);
    return decoded;
  }
}

export const reaches = ({ isCut }: Look, localNode: number | null, id: number): boolean =>
  localNode === null || !isCut[localNode]![id];
