// The daemon's Prometheus metrics: the `Meter` that all parts report to, and the text of GET /metrics.
// daemon/telemetry/series.ts lists every series with its help text; the compiler refuses any other name.
//
// Callers report times in milliseconds, under names that end in _ms. Those series are exported as _seconds, the base
// unit of Prometheus.
//
// Events are counted when they happen, in plain numbers. The state of the replica, such as its
// height, is read from `explain` at each scrape, and so costs nothing in between.

import { Counter, collectDefaultMetrics, Gauge, Histogram, Registry } from 'prom-client';
import { assert } from '../../protocol/base/assert.ts';
import { isAuxiliaryIn } from '../../protocol/base/modes.ts';
import {
  type ConsensusView,
  consensusRoles,
  consensusStates,
  type Explanation,
  phases,
  waitKinds,
} from '../../protocol/explanation.ts';
import { isPeerResponsive } from '../inspect/why/diagnosis.ts';
import type { Meter, ReplicaPort } from '../ports.ts';
import { LoopDelays } from '../process/event-loop-delay.ts';
import { LabelledCells, type Labels } from './labelled-cells.ts';
import type { ReaderLag } from './reader-lag.ts';
import { consensusGauges, type SeriesName, type SeriesShape, seriesTable, slowSeconds } from './series.ts';

const DAY_MS = 86_400_000;

interface CounterSeries {
  readonly type: 'counter';
  /** The count for each set of labels since the last scrape, and before it. */
  readonly cells: LabelledCells<{ readonly labels: Labels; by: number; scraped: number }>;
  readonly metric: Counter;
}

interface GaugeSeries {
  readonly type: 'gauge';
  /** The labels under which a value is exported. */
  readonly cells: LabelledCells<Labels>;
  readonly metric: Gauge;
}

interface HistogramSeries {
  readonly type: 'histogram';
  readonly cells: LabelledCells<Labels>;
  readonly metric: Histogram;
}

type Series = (CounterSeries | GaugeSeries | HistogramSeries) & {
  /** 0.001 for times, which come in milliseconds. */
  readonly scale: number;
};

/** The part of a replica that a scrape reads. Only a replica with a loop has queue depths. */
export interface ScrapedReplica extends Pick<ReplicaPort, 'explain' | 'log' | 'document'> {
  queueDepths?(): {
    readonly frames: number;
    readonly frameBytes: number;
    readonly inputs: number;
    readonly records: number;
  };
}

/** The name under which parts report a series. */
function internalSeriesName(name: string, { type }: SeriesShape): string {
  return type === 'counter' ? name : name.replace(/_seconds$/, '_ms');
}

export class Metrics implements Meter {
  readonly registry = new Registry();
  /** Called at each scrape. */
  collectReaderLags = (): readonly ReaderLag[] => [];
  readonly #series = new Map<string, Series>();
  readonly #loopDelay = new LoopDelays();
  #replica: ScrapedReplica | null = null;
  /** The last values of the core's own counts, by series. */
  readonly #coreCounts = new Map<string, number>();

  constructor() {
    for (const [name, shape] of Object.entries<SeriesShape>(seriesTable)) {
      const scale = internalSeriesName(name, shape) === name ? 1 : 0.001;
      this.#series.set(internalSeriesName(name, shape), { ...this.#createSeries(name, shape), scale });
    }

    this.#removeConsensusGauges();

    // The library's own timer for the event loop cannot be switched off. Make it rare, and drop its series.
    collectDefaultMetrics({ register: this.registry, eventLoopMonitoringPrecision: DAY_MS });
    for (const { name } of this.registry.getMetricsAsArray())
      if (name.startsWith('nodejs_eventloop_')) this.registry.removeSingleMetric(name);
  }

  count(name: SeriesName<'counter'>, labels: Labels = NO_LABELS, by = 1): void {
    this.#getSeries(name, 'counter').cells.getOrCreate(labels).by += by;
  }

  gauge(name: SeriesName<'gauge'>, value: number, labels: Labels = NO_LABELS): void {
    const { metric, cells, scale } = this.#getSeries(name, 'gauge');
    metric.set(cells.getOrCreate(labels), value * scale);
  }

  observe(name: SeriesName<'histogram'>, value: number, labels: Labels = NO_LABELS): void {
    const { metric, cells, scale } = this.#getSeries(name, 'histogram');
    metric.observe(cells.getOrCreate(labels), value * scale);
  }

  /** Returns a counter's sum over all labels. */
  totalOf(name: SeriesName<'counter'>): number {
    return [...this.#getSeries(name, 'counter').cells.values()].reduce((sum, { by, scraped }) => sum + by + scraped, 0);
  }

  /** From now on every scrape reads this replica's status. */
  attachReplica(replica: ScrapedReplica, member: string): void {
    this.gauge('synod_member_info', 1, { member });
    this.#replica = replica;
  }

  get contentType(): string {
    return this.registry.contentType;
  }

  /** The text of a scrape. */
  async scrape(): Promise<string> {
    if (this.#replica !== null) {
      const { log } = this.#replica;
      const names = this.#replica.document.members.map(({ name }) => name);
      this.#removeGaugesOfFormerMembers(names);
      const explanation = this.#replica.explain();
      this.#setCoreGauges(explanation, names);

      this.gauge('synod_log_lowest_height', log.lowest);
      this.gauge('synod_log_sealing_backlog_blocks', log.sealingBacklog);
      const gaps = isAuxiliaryIn(this.#replica.document, explanation.self) ? [] : log.gaps; // CHP-10
      const missing = gaps.reduce((sum, { from, to }) => sum + to - from + 1, 0);
      this.gauge('synod_log_missing_blocks', missing);
      this.#setReaderGauges();

      const depths = this.#replica.queueDepths?.();
      if (depths !== undefined) {
        for (const queue of ['frames', 'inputs', 'records'] as const)
          this.gauge('synod_queue_depth', depths[queue], { queue });
        this.gauge('synod_queue_bytes', depths.frameBytes, { queue: 'frames' });
      }
    }

    if (this.#loopDelay.count > 0) {
      this.gauge('synod_event_loop_delay_ms', this.#loopDelay.percentileMs(50), { quantile: '0.5' });
      this.gauge('synod_event_loop_delay_ms', this.#loopDelay.percentileMs(99), { quantile: '0.99' });
      this.gauge('synod_event_loop_delay_ms', this.#loopDelay.maxMs, { quantile: '1' });
      this.#loopDelay.reset();
    }

    this.#flushCounters();
    return this.registry.metrics();
  }

  close(): void {
    this.#loopDelay.close();
    this.registry.clear();
  }

  /** Removes the gauges of former members, which would keep an alert firing. Evidence stays. */
  #removeGaugesOfFormerMembers(names: readonly string[]): void {
    for (const [name, series] of this.#series) {
      if (series.type !== 'gauge' || name === ('synod_evidence_kept' satisfies SeriesName<'gauge'>)) continue;
      for (const labels of series.cells.values())
        if (labels.peer && !names.includes(labels.peer)) series.metric.remove(labels);
    }
  }

  /** Tokens come and go, so no old value may stay. */
  #setReaderGauges(): void {
    const lags = this.collectReaderLags();
    const fields = {
      synod_reader_lag_transactions: 'transactions',
      synod_reader_lag_ms: 'ms',
      synod_reader_silent_ms: 'silentMs',
    } as const satisfies Partial<Record<SeriesName<'gauge'>, keyof ReaderLag>>;

    for (const [name, field] of Object.entries(fields)) {
      const { metric, scale } = this.#getSeries(name, 'gauge');
      metric.reset();
      for (const lag of lags) metric.set({ token: lag.token }, lag[field] * scale);
    }
  }

  #setCoreGauges(now: Explanation, names: readonly string[]): void {
    this.gauge('synod_quorum', now.quorum);
    this.gauge('synod_view', now.view);
    this.gauge('synod_epoch', now.epoch);
    this.gauge(
      'synod_is_primary',
      Number((now.consensus === undefined ? now.primary : now.consensus.leader) === now.self),
    );
    this.gauge('synod_height', now.height);
    this.gauge('synod_stable_height', now.stable);
    this.gauge('synod_highest_seen_height', now.highestSeen);
    for (const phase of phases) this.gauge('synod_phase', now.phase === phase ? 1 : 0, { phase });
    this.gauge('synod_quarantined', now.phase === 'quarantine' ? 1 : 0);

    this.gauge('synod_blocks_in_flight', now.inFlight);
    this.gauge('synod_mempool_bundles', now.mempool.bundles);
    this.gauge('synod_mempool_bytes', now.mempool.bytes);

    this.gauge('synod_peers_connected', now.peers.filter((peer) => peer.connected).length);
    for (const view of now.peers) {
      const { replica, height, votes } = view;
      const peer = names[replica] ?? String(replica);
      this.gauge('synod_peer_up', Number(isPeerResponsive(now, view)), { peer });
      this.gauge('synod_peer_height', height, { peer });
      const ratio = votes === null || votes.of === 0 ? 1 : votes.heard / votes.of;
      this.gauge('synod_peer_votes_ratio', ratio, { peer });
    }

    this.gauge('synod_view_timeout_ms', now.timeoutMs);
    this.gauge('synod_primary_late_ms', now.pace?.lateMs ?? 0);
    this.gauge('synod_clock_offset_ms', now.clock?.offMs ?? 0);
    this.gauge('synod_chain_ahead_ms', now.clock?.chainAheadMs ?? 0);
    for (const what of waitKinds)
      this.gauge('synod_waits', now.waits.filter((wait) => wait.what === what).length, { what });

    this.#followCoreCount('synod_view_changes_total', now.viewChanges);
    this.#followCoreCount('synod_paxos_collisions_total', now.consensus?.fastRound?.collisions ?? 0);

    this.#removeConsensusGauges();
    if (now.consensus !== undefined) this.#setConsensusGauges(now.consensus, names);
  }

  /** Adds the growth of one of the core's counts to a counter. The core's count restarts with each epoch. */
  #followCoreCount(name: SeriesName<'counter'>, count: number): void {
    const before = this.#coreCounts.get(name) ?? 0;
    this.count(name, {}, count < before ? count : count - before);
    this.#coreCounts.set(name, count);
  }

  /** Labels such as the leader change, and an epoch can change the protocol. So no old value may stay. */
  #removeConsensusGauges(): void {
    for (const [name, { labels }] of Object.entries<SeriesShape>(consensusGauges)) {
      const { metric } = this.#getSeries(name, 'gauge');
      if (labels === undefined) metric.remove();
      else metric.reset();
    }
  }

  #setConsensusGauges(consensus: ConsensusView, names: readonly string[]): void {
    const { roles, leader, promised, term, votedFor, lastStepDown, workingSet, fastRound } = consensus;
    const nameOf = (id: number) => names[id] ?? String(id);
    for (const role of consensusRoles) this.gauge('synod_consensus_role', Number(roles.includes(role)), { role });
    for (const state of consensusStates)
      this.gauge('synod_consensus_state', Number(state === consensus.state), { state });
    this.gauge('synod_consensus_accepted_height', consensus.accepted);
    this.gauge('synod_consensus_decided_height', consensus.decided);

    this.gauge('synod_consensus_suspects_leader', Number(consensus.suspectsLeader));
    if (leader !== null) this.gauge('synod_consensus_leader', 1, { leader: nameOf(leader) });
    if (lastStepDown !== null)
      this.gauge('synod_consensus_last_step_down', 1, {
        leader: nameOf(lastStepDown.leader),
        reason: lastStepDown.reason,
      });

    if (term !== undefined) this.gauge('synod_raft_term', term);
    if (typeof votedFor === 'number') this.gauge('synod_raft_voted_for', 1, { candidate: nameOf(votedFor) });

    if (promised !== undefined) this.gauge('synod_paxos_promised_ballot', promised);
    if (fastRound !== undefined) this.gauge('synod_paxos_fast_round_open', Number(fastRound.isOpen));
    if (workingSet !== undefined) this.gauge('synod_paxos_one_disk', Number(workingSet?.members.length === 1));
    for (const main of workingSet?.members ?? []) this.gauge('synod_paxos_working_set', 1, { main: nameOf(main) });
  }

  /** Passes the counts since the last scrape to prom-client. */
  #flushCounters(): void {
    for (const series of this.#series.values()) {
      if (series.type !== 'counter') continue;
      for (const cell of series.cells.values()) {
        series.metric.inc(cell.labels, cell.by);
        cell.scraped += cell.by;
        cell.by = 0;
      }
    }
  }

  #getSeries<T extends Series['type']>(name: string, type: T): Extract<Series, { readonly type: T }> {
    const series = this.#series.get(name);
    assert(series !== undefined && series.type === type, () => `metrics: ${name} is not a ${type} of the table`);
    // The assertion above makes the cast safe.
    return series as Extract<Series, { readonly type: T }>;
  }

  #createSeries(name: string, shape: SeriesShape): CounterSeries | GaugeSeries | HistogramSeries {
    const labelNames = [...(shape.labels ?? [])];
    const options = { name, help: shape.help, labelNames, registers: [this.registry] };
    switch (shape.type) {
      case 'counter':
        return {
          type: shape.type,
          cells: new LabelledCells(labelNames, (labels) => ({ labels, by: 0, scraped: 0 })),
          metric: new Counter(options),
        };
      case 'gauge': {
        const metric = new Gauge(options);
        // A gauge begins at 0, which would raise an alert at a node without an application.
        if (name === ('synod_app_up' satisfies SeriesName<'gauge'>)) metric.remove();
        return { type: shape.type, cells: new LabelledCells(labelNames, (labels) => labels), metric };
      }
      case 'histogram':
        return {
          type: shape.type,
          cells: new LabelledCells(labelNames, (labels) => labels),
          metric: new Histogram({ ...options, buckets: [...(shape.buckets ?? slowSeconds)] }),
        };
    }
  }
}

const NO_LABELS: Labels = {};
