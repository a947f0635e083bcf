// A node's report about itself, and its view of the network's health. This folder tells operators what happens; nothing
// in it affects consensus.
//
// One node alone cannot tell whether the network is down or the node is cut off. So every node serves a report about
// itself through the client API, and can ask the other members for theirs. The rules that turn reports into a health
// status are in daemon/inspect/. This file gathers their input, and decides when to ask.
//
// The reporter has these products:
//   - `report` and `encodedReport`: the core's explanation, with the state of the disk, the application and the
//     connections. service-meter.ts adds the times of requests.
//   - The node's own health, which is part of the report. health-monitor.ts gathers the facts for its checks.
//   - The network overview: the health status from all reports (watch.ts, poller.ts). The reporter makes one each
//     second, for the metrics and the list of incidents (incident-file.ts).
//   - `ring`: recent blocks, view changes and epochs, for the console.
//
// A healthy network that nobody watches pays for no polling. The other members are asked every 250 ms while somebody
// reads the overview, and every 2 s while something is wrong or Prometheus scrapes the node. An error in the periodic
// check is logged, and never stops the replica.
//
// Example: node-1 dies. The own report of node-0 shows a missing peer, so node-0 begins to ask the other members. Their
// reports agree, and node-0 records an incident that names node-1. Five seconds after all is well again, the polling
// ends.
//
// The other files are the Prometheus metrics (metrics.ts, labelled-cells.ts) and the log lines (logging.ts,
// log-output.ts).

import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { isAuxiliaryIn, quorumsOf } from '../../protocol/base/modes.ts';
import type { Block } from '../../protocol/chain/block.ts';
import type { CoreEvent } from '../../protocol/core.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { encodeCertificate } from '../../protocol/wire/codec.ts';
import type { NetworkOverview } from '../inspect/reports/feed.ts';
import { FeedRing } from '../inspect/reports/feed-ring.ts';
import type { IncidentList, IncidentTracker } from '../inspect/reports/incidents.ts';
import { blockFeedEntry, viewFeedEntry } from '../inspect/reports/network-overview.ts';
import { COMMITS_MAX, encodeReport, GAPS_MAX, REPORT_MS, type SelfReport } from '../inspect/reports/self-report.ts';
import type { NodeFacts } from '../inspect/why/checks.ts';
import { LOST_TOKENS } from '../inspect/why/damage.ts';
import type { Duplicate } from '../inspect/why/duplicates.ts';
import { type ServiceCode, serviceCodes } from '../inspect/why/health-types.ts';
import type { AppProgress, AppTrouble, Report } from '../inspect/why/schema.ts';
import { overdueMs, type ServiceFigures } from '../inspect/why/service.ts';
import type { Logger, Meter, ReplicaPort } from '../ports.ts';
import { HealthMonitor } from './health-monitor.ts';
import { POLL_MS } from './poller.ts';
import { ServiceMeter } from './service-meter.ts';
import { type Outflow, UplinkMeter } from './uplink-meter.ts';
import { NetworkWatch, type WatchParts } from './watch.ts';

const SAMPLES_PER_SECOND = 4;
const TIMED_BUNDLES_MAX = 256;
const TICK_MS = 1_000;
/** The other members are asked for this long after the last reader, or the last trouble. */
const WATCH_MS = 5_000;
const TROUBLE_POLL_MS = 2_000;
/** Longer than the usual time between two scrapes. */
const SCRAPE_MS = 150_000;

export interface ReporterParts extends Pick<WatchParts, 'key' | 'urlOf'> {
  readonly meter: Meter;
  readonly logger: Logger;
  readonly incidents: IncidentTracker;
  readonly replica: ReplicaPort;
  readonly epochs: EpochChain;
  readonly name: string;
  readonly version: string;
  /** In hex. */
  readonly replicaKeys?: readonly string[];
  readonly disk?: { readonly outlook: SelfReport['disk'] };
  readonly damage?: { readonly all: Report['damage'] };
  readonly tokens?: { readonly areLost: boolean };
  readonly missingRecoveries?: () => readonly string[];
  readonly duplicates?: (() => Duplicate[]) | undefined;
  readonly failures?: (() => Report['failures']) | undefined;
  readonly outflow?: () => Outflow;
  readonly app?: AppHealth | undefined;
}

export type AppHealth = Readonly<{ trouble: AppTrouble | null; progress: AppProgress; isRebuilding: boolean }>;

/** Returns a function that is true a few times per second. */
function createSampler(): () => boolean {
  let second = 0;
  let taken = 0;
  return () => {
    const now = Math.floor(performance.now() / 1000);
    if (now !== second) [second, taken] = [now, 0];
    return taken++ < SAMPLES_PER_SECOND;
  };
}

/** A map key that needs no allocation, because each decided bundle is looked up. */
const digestPrefix = (digest: Bytes): number => (digest[0]! << 16) | (digest[1]! << 8) | digest[2]!;

export class Reporter {
  readonly ring = new FeedRing();
  readonly service: ServiceMeter;
  readonly health: HealthMonitor;
  /** The health status for this node's users, as of the last second. */
  nodeCode: ServiceCode | undefined = 'unknown';
  draining = false;
  readonly #parts: ReporterParts;
  readonly #unsubscribe: () => void;
  readonly #watch: NetworkWatch;
  readonly #uplinkMeter = new UplinkMeter();
  readonly #sampledBundles = new Map<number, { readonly digest: Bytes; readonly since: number }>();
  readonly #trySampleBlock = createSampler();
  readonly #trySampleBundle = createSampler();
  #commits: SelfReport['commits'] = [];
  #header: Bytes | null = null;
  #network: NodeFacts['network'];
  #epoch: number;
  /** The view of the last entry of the ring. Null after an election or an epoch has begun. */
  #enteredView: number | null = null;
  #measured: ServiceFigures;
  #timer: NodeJS.Timeout | undefined;
  #readAt = Number.NEGATIVE_INFINITY;
  #pollsUntil = Number.NEGATIVE_INFINITY;
  #checking: Promise<NetworkOverview> | null = null;
  #encoded: { readonly at: number; readonly bytes: Bytes } | null = null;

  constructor(parts: ReporterParts) {
    this.#parts = parts;
    this.#epoch = parts.replica.document.epoch;
    const { replica, name: localNode } = parts;
    this.service = new ServiceMeter(parts.meter, () => replica.document.parameters.viewTimeoutMs);
    this.#measured = this.service.collectFigures(0, 0);
    this.health = new HealthMonitor({ meter: parts.meter, logger: parts.logger, now: () => performance.now() });

    this.#watch = new NetworkWatch({
      ...parts,
      genesis: replica.genesis,
      localNode,
      ring: this.ring,
      own: () => this.#buildFullReport(),
      timeoutMs: FIRST_ANSWER_MS,
    });

    this.#unsubscribe = replica.subscribe({
      onDecided: (blocks) => {
        for (const { block } of blocks) this.#onBlockDecided(block);
      },
      onAdmission: (digest, code) => {
        if (code === 'known') return;
        if (code !== 'pooled') this.#sampledBundles.delete(digestPrefix(digest));
        else if (this.#sampledBundles.size < TIMED_BUNDLES_MAX && this.#trySampleBundle())
          this.#sampledBundles.set(digestPrefix(digest), { digest, since: performance.now() });
      },
      onCoreEvent: (event) => this.#onCoreEvent(event),
    });
  }

  encodedReport(): Bytes {
    const at = performance.now();
    if (this.#encoded === null || at - this.#encoded.at > REPORT_MS)
      this.#encoded = { at, bytes: encodeReport(this.#buildFullReport()) };
    return this.#encoded.bytes;
  }

  /** Begins to judge the node and the network once a second, for the metrics, the log and the incidents. */
  start(): void {
    this.health.sampleFacts();
    this.#timer = setInterval(() => this.#tick(), TICK_MS).unref();
  }

  close(): void {
    clearInterval(this.#timer);
    this.#unsubscribe();
    this.#watch.close();
  }

  /** Returns the current overview, and polls the members often from now on, because a reader will ask again. */
  overview(): NetworkOverview {
    this.#readAt = performance.now();
    return this.#refreshOverview();
  }

  /** Returns the overview once all members have answered or failed. All callers share one health check. */
  healthStatus(): Promise<NetworkOverview> {
    this.#checking ??= this.#watch
      .checkHealth({ getOverview: () => this.overview() })
      .finally(() => (this.#checking = null));
    return this.#checking;
  }

  get incidents(): IncidentList {
    return this.#parts.incidents.list;
  }

  /** Keeps asking the members, so that this node's alerts also know the state of the others. */
  onMetricsScraped(): void {
    this.#pollsUntil = performance.now() + SCRAPE_MS;
  }

  /** True if this node's application is overdue, and at least one honest member's is ahead and in time. */
  #pollAndCheckAppLag({ app, state }: Pick<Report, 'app' | 'state'>): boolean {
    const { document } = this.#parts.replica;
    const limitMs = overdueMs(document.parameters.viewTimeoutMs);
    if (!state || (app?.stage !== 'behind' && (state.lagMs ?? 0) < limitMs)) return false;

    this.#keepPollingMembers();
    const others = [...this.#watch.pollers.values()].flatMap(({ report }) => (!report?.app && report?.state) || []);
    const ahead = others.filter(({ executed, lagMs = 0 }) => executed > state.executed && lagMs < limitMs / 4);
    return ahead.length >= quorumsOf(document).oneHonest;
  }

  #keepPollingMembers(): void {
    this.#pollsUntil = Math.max(this.#pollsUntil, performance.now() + WATCH_MS);
  }

  get #isMember(): boolean {
    const { document, self } = this.#parts.replica;
    return self < document.members.length;
  }

  /** Asks the other members only for a reader, or while something is wrong. */
  #refreshOverview(): NetworkOverview {
    const now = performance.now();
    this.#recordEpochChange();
    const overview = this.#watch.refreshOverview(this.#pollIntervalMs(now));
    this.#recordIdleLeader(overview);
    if (overview.level !== 'well' || this.#watch.overview.isSettling) this.#keepPollingMembers();
    return overview;
  }

  /** Returns how often to ask the other members, or null if there is no reason to ask them. */
  #pollIntervalMs(now: number): number | null {
    if (now - this.#readAt < WATCH_MS) return POLL_MS;
    return now < this.#pollsUntil ? TROUBLE_POLL_MS : null;
  }

  #tick(): void {
    const { meter, logger } = this.#parts;
    try {
      this.health.sampleFacts();
      this.#judgeAndMeasure();
    } catch (error) {
      // A bug in the diagnosis must neither stop a replica nor leave its last status standing.
      logger.error({ error: String(error) }, 'the health check of the network failed');
      this.health.recordBrokenReport(error);
      this.nodeCode = 'unknown';
    }

    for (const code of serviceCodes) meter.gauge('synod_service', Number(code === this.nodeCode), { code });
    this.health.publish();
  }

  #judgeAndMeasure(): void {
    const { meter, incidents, replica, outflow } = this.#parts;
    if (outflow) this.#uplinkMeter.recordSample(performance.now(), outflow(), replica);
    meter.gauge('synod_uplink_slow', Number(this.#uplinkMeter.slow !== undefined));
    meter.gauge('synod_uplink_full', Number(this.#isUplinkFull ?? false));
    meter.gauge('synod_observer_cut_off', Number(replica.memberReachability?.().isCutOff ?? false));

    const overview = this.#refreshOverview();
    const { service, node, mayFail, quorum } = overview;
    this.nodeCode = node?.code;
    this.#network = { code: service.code, mayFail, quorum };
    incidents.recordOverview(overview, Date.now(), performance.now());

    // An observer knows these figures only while it asks the members.
    if (!this.#isMember) return;
    meter.gauge('synod_submission_wait_ms', service.waitingMs);
    meter.gauge('synod_failures_tolerated', mayFail);
  }

  /** [WHY-33] A starved processor fills the send window too, so the meter must agree. Undefined at an observer. */
  get #isUplinkFull(): boolean | undefined {
    return this.#parts.replica.isUplinkFull?.() && this.#uplinkMeter.isFull;
  }

  /** The days until this node's disk is full. Null if the disk does not fill, or if the trend is too short. */
  get diskDaysToFull(): number | null {
    return this.#parts.disk?.outlook?.daysToFull ?? null;
  }

  /** Returns the part of the report that is cheap enough for each request. */
  report(): Report {
    const { replica, app, duplicates, failures, damage, tokens } = this.#parts;
    const ofApp = { app: app?.trouble ?? undefined, state: app?.progress ?? null };
    return {
      explanation: replica.explain(),
      service: { ...this.#measured, activity: this.service.activity, quietMs: this.service.quietMs },
      draining: this.draining,
      damage: tokens?.areLost ? [...(damage?.all ?? []), LOST_TOKENS] : damage?.all,
      duplicates: duplicates?.(),
      failures: failures?.(),
      throttled: replica.throttledPeers?.(),
      reach: replica.memberReachability?.(),
      isReadRefused: replica.isReadRefused?.(),
      missingRecovery: this.#parts.missingRecoveries?.()[0],
      isUplinkFull: this.#isUplinkFull,
      slowUplink: this.#uplinkMeter.slow,
      writingMs: Math.round(replica.currentWriteMs()),
      ...ofApp,
      isLagging: this.#pollAndCheckAppLag(ofApp) || app?.isRebuilding === true,
    };
  }

  #buildFullReport(): SelfReport {
    const { replica, version, disk, replicaKeys } = this.#parts;
    const { certificate } = replica.head();
    const { oldestMs = null, controls = [] } = replica.explainMempool?.() ?? {};
    this.#measured = this.service.collectFigures(oldestMs ?? 0, Math.round(replica.currentWriteMs()));
    const report = this.report();
    return {
      ...report,
      health: this.#assessOwnHealth(report),
      lowest: replica.log.lowest,
      sealingBacklog: replica.log.sealingBacklog,
      // An auxiliary fetches no old blocks, so it misses none (CHP-10).
      gaps: isAuxiliaryIn(replica.document, replica.self) ? [] : replica.log.gaps.slice(0, GAPS_MAX),
      wallClock: Date.now(),
      version,
      replicaKeys: replicaKeys && [...replicaKeys],
      disk: disk?.outlook ?? null,
      oldestMs,
      controls: [...controls],
      certificate: certificate && encodeCertificate(certificate),
      header: this.#header,
      commits: this.#commits,
      evidence: replica.evidence?.(),
    };
  }

  #assessOwnHealth(report: Report): SelfReport['health'] {
    const { name, replica } = this.#parts;
    const { members } = replica.document;
    return this.health.assess({
      name,
      members: members.map((member) => member.name),
      report,
      // An auxiliary has no users to fail: its callers have asked the wrong node.
      ...(!isAuxiliaryIn(replica.document, name) && this.service.judge.collectFacts()),
      timerThrewMsAgo: this.service.timerThrewMsAgo,
      network: this.#network,
      diskDaysToFull: this.diskDaysToFull,
    });
  }

  #onBlockDecided({ header, headerBytes, hash, bundles }: Block): void {
    this.#recordEpochChange();
    this.#header = headerBytes;
    if (bundles.length > 0) this.service.onBlockOrdered();
    if (this.#trySampleBlock()) this.ring.add(blockFeedEntry(header, toHex(hash), this.#parts.replica.document));

    for (const { digest } of bundles) {
      if (this.#sampledBundles.size === 0) return;
      const timed = this.#sampledBundles.get(digestPrefix(digest));
      if (timed === undefined || !equalBytes(timed.digest, digest)) continue;
      this.#sampledBundles.delete(digestPrefix(digest));

      const commit = { height: header.height, ms: Math.round(performance.now() - timed.since) };
      this.ring.add({ type: 'commit', at: Date.now(), ...commit });
      // One sample for each block, so that the longest wait survives the burst after an outage.
      if (this.#commits.at(-1)?.height !== commit.height)
        this.#commits = [...this.#commits, commit].slice(-COMMITS_MAX);
    }
  }

  #onCoreEvent(event: CoreEvent): void {
    this.#recordEpochChange();
    if (event.type === 'checkpoint-installed') this.#sampledBundles.clear();
    if (event.type === 'view-entered')
      this.#recordView(event.view, this.#parts.replica.document.members[event.primary]?.name ?? '');
    if (event.type !== 'view-change-started') return;
    this.#enteredView = null;
    this.ring.add({ ...event, type: 'view-change', at: Date.now() });
  }

  /** A Paxos follower has no event for a leader that it knows only from statuses, such as that of an idle chain. */
  #recordIdleLeader({ members }: NetworkOverview): void {
    const { own, view = null } = members.find(({ name }) => name === this.#parts.name) ?? {};
    const leader = own?.consensus?.leader;
    if (leader && leader === own.primary && view !== null) this.#recordView(view, leader);
  }

  #recordView(view: number, primary: string): void {
    if (view === this.#enteredView) return;
    this.#enteredView = view;
    this.ring.add(viewFeedEntry(view, primary, this.#parts.replica.document));
  }

  #recordEpochChange(): void {
    const { epoch } = this.#parts.replica.document;
    if (epoch === this.#epoch) return;
    this.ring.add({ type: 'epoch', at: Date.now(), epoch });
    this.#epoch = epoch;
    this.#enteredView = null;
  }
}
