// Starts and ends the listed faults (faults.ts) in a cluster. run.ts creates the injector before the safety phase, and
// calls `heal` after it.
//
// Faults may overlap, so the end of a fault cannot simply undo its start. The injector keeps the set of active faults,
// and recomputes links, clocks, disks and uplinks from that set after each change. For the same reason, a replica
// restarts only when no active fault keeps it down. So removing one fault from the list does not change the others,
// which shrink.ts relies on.
//
// Most faults are active from `at` for `lasts` milliseconds. There are three exceptions:
//   - A crash at a point of a write is first only armed. It strikes when the replica next reaches that point, which may
//     be never, and its duration counts from then.
//   - A loss of state may first cut the replica off, so that no peer sees the signatures that it is about to forget.
//   - An epoch change and a leadership transfer are single acts, and do not stay active.
//
// Example: a partition separates node-0 from 1 s to 5 s, and its link to node-1 is also cut from 2 s to 3 s. At 3 s the
// link stays cut, because the partition is still active.

import { isExcused } from '../checks/excuses.ts';
import { Random, STREAM, seedOf } from '../random.ts';
import type { Issuers } from '../users/issuers.ts';
import type { Cluster } from '../world/cluster.ts';
import type { Weather } from '../world/network.ts';
import type { CrashPoint, SimReplica } from '../world/replica.ts';
import type { Changes } from './changes.ts';
import { Conspiracy } from './conspiracy.ts';
import { Dawdler, shirk } from './dawdler.ts';
import { falsifyIn } from './falsifier.ts';
import { describeFault, type Fault, type ForgettingFault } from './faults.ts';
import { Insider } from './insider/insider.ts';
import { JUNK_CLIENT, Junk } from './junk.ts';
import { Memories } from './memories.ts';
import { sabotage } from './sabotage.ts';
import { smuggle } from './smuggler.ts';

type Crash = Fault & { readonly kind: 'crash' };

/** Longer than any run. */
const NEVER_MS = 1e9;

export interface InjectorOptions {
  /** The number of replicas that may be faulty at once. */
  readonly f: number;
  readonly faults: readonly Fault[];
  readonly seed: number;
  /** After how many milliseconds both ends notice that a link is cut; null: never. */
  readonly noticeMs: number | null;
  /** Submits epoch changes. */
  readonly changes: Changes | null;
  /** Absent on an open chain. */
  readonly issuers?: Issuers | undefined;
}

export class Injector {
  readonly #cluster: Cluster;
  readonly #noticeMs: number | null;
  readonly #changes: Changes | null;
  readonly #issuers: Issuers | undefined;
  readonly #dialRandom: Random;
  readonly #active = new Set<Fault>();
  /** Crashes that wait for their point. */
  readonly #armed = new Set<Crash>();
  /** The node that each crash has hit. */
  readonly #down = new Map<Fault, number>();
  readonly #dawdlers = new Map<Fault, Dawdler>();
  readonly #diskRandom: readonly Random[];
  readonly #twinRandom: Random;
  /** Faults whose replica is cut off and about to lose state. */
  readonly #unheard = new Set<ForgettingFault>();
  readonly #memories: Memories;
  readonly #insiders: Insider[] = [];
  #conspiracy: Conspiracy | null = null;
  /** All saboteurs share their junk. Null until the first one begins. */
  #junk: Junk | null = null;
  #blockedMs = 0;

  constructor(cluster: Cluster, { faults, f, seed, noticeMs, changes, issuers }: InjectorOptions) {
    this.#issuers = issuers;
    this.#dialRandom = new Random(seedOf(seed, STREAM.dialling));
    this.#cluster = cluster;
    this.#changes = changes;
    this.#noticeMs = noticeMs;
    this.#diskRandom = cluster.nodes.map(({ id }) => new Random(seedOf(seed, STREAM.slowDisks, id)));
    cluster.strikes = (replica, point) => this.#strikes(replica, point);
    cluster.slowMs = (id) => this.#slowMs(id);
    this.#memories = new Memories(cluster, faults, f, (id) => this.#bootUnlessKept(id));
    this.#twinRandom = new Random(seedOf(seed, STREAM.twins));
    const liars = faults.flatMap((fault) => (fault.kind === 'liar' ? [fault.node] : []));
    if (liars.length > 0) this.#conspiracy = new Conspiracy(cluster, liars);
    for (const fault of faults) {
      const begin = () => this.#begin(fault);
      cluster.after(fault.at, () => (this.#blockedMs > 0 ? cluster.after(this.#blockedMs, begin) : begin()));
    }
  }

  /**
   * Ends the safety phase: cancels waiting crashes, ends temporary faults, and restarts their replicas.
   * Returns for how many milliseconds delayed messages still block a link. Each later fault begins that much later,
   * because it is meant for a healthy network.
   */
  heal(): number {
    const blockedMs = this.#cluster.network.blockedUntil - this.#cluster.now;
    this.#blockedMs = isExcused('blocked-main', blockedMs > 0) ? blockedMs : 0;
    this.#armed.clear();
    for (const fault of [...this.#active]) if (fault.lasts !== null) this.#end(fault);
    if (this.#conspiracy !== null) this.#conspiracy.cutsPower = false;
    for (const insider of this.#insiders) insider.calmDown();
    for (const { id, isUp } of this.#cluster.nodes) if (!isUp && !this.#keepsDown(id)) this.#cluster.boot(id);
    return this.#blockedMs;
  }

  /** Begins a fault that is not in the list, whatever its time `at` says. */
  strike(fault: Fault): void {
    this.#begin({ ...fault, at: this.#cluster.now - this.#cluster.start });
  }

  #begin(fault: Fault): void {
    const cluster = this.#cluster;
    cluster.remark(`fault: ${describeFault(fault).trim()}`);
    this.#active.add(fault);
    switch (fault.kind) {
      case 'liar':
      case 'small-table':
      case 'lossy-lanes':
      case 'lost-quorum':
        return; // from the start, or in a trial
      case 'falsifier':
        return falsifyIn(cluster, fault.node, fault.seed);
      case 'insider':
        return void this.#insiders.push(new Insider(cluster, fault.node, fault.seed));
      case 'smuggler':
        return smuggle(cluster, fault.node, fault.how);
      case 'sabotage':
        this.#sabotage(fault);
        break;
      case 'hostile-operator':
        return this.#changes?.makeHostile(fault.operator);
      case 'slow-dialling':
        cluster.dialMs = () => 1 + this.#dialRandom.exponential(fault.meanMs);
        return;
      case 'change':
        this.#active.delete(fault);
        return this.#changes?.submit(fault);
      case 'transfer-leadership':
        this.#active.delete(fault);
        return cluster.nodes[cluster.primary]!.input({ type: 'transfer-leadership' });
      case 'crash':
        if (fault.point === 'now')
          return this.#crash(fault, fault.node === 'primary' ? this.#cluster.primary : fault.node);
        this.#armed.add(fault);
        return;
      case 'power-cut':
        for (const { id } of cluster.nodes) cluster.crash(id, fault);
        break;
      case 'amnesia':
      case 'lost-log':
      case 'rollback':
        if (fault.unheardMs > 0 && this.#memories.hasRoom(fault.node)) this.#silence(fault);
        else this.#forget(fault);
        break;
      case 'shirker':
        return shirk(cluster, fault.node);
      case 'twin':
        return this.#runTwice(fault.node);
      case 'stall': {
        const node = cluster.nodes[fault.node]!;
        node.stalledUntil = Math.max(node.stalledUntil, cluster.now + (fault.lasts ?? 0));
        break;
      }
      case 'slow-primary': {
        const node = this.#cluster.primary;
        // A replica has at most one such fault at a time.
        if (cluster.nodes[node]!.inputFilter === null)
          this.#dawdlers.set(fault, new Dawdler(cluster, node, fault.dawdling));
        break;
      }
      default:
        this.#apply(fault);
    }
    if (fault.lasts !== null) cluster.after(fault.lasts, () => this.#end(fault));
  }

  #end(fault: Fault): void {
    if (!this.#active.delete(fault)) return;
    if ('unheardMs' in fault && this.#unheard.delete(fault)) this.#setConnections();
    this.#cluster.remark(`over:  ${describeFault(fault).trim()}`);
    if (fault.kind === 'crash') {
      const node = this.#down.get(fault);
      if (node !== undefined) this.#bootUnlessKept(node);
    } else if (fault.kind === 'power-cut') for (const { id } of this.#cluster.nodes) this.#bootUnlessKept(id);
    else if (fault.kind === 'amnesia' || fault.kind === 'lost-log' || fault.kind === 'rollback')
      this.#memories.end(fault);
    else if (fault.kind === 'slow-primary') this.#dawdlers.get(fault)?.end();
    else if (
      fault.kind !== 'stall' &&
      fault.kind !== 'liar' &&
      fault.kind !== 'sabotage' &&
      fault.kind !== 'change' &&
      fault.kind !== 'transfer-leadership'
    )
      this.#apply(fault);
  }

  #sabotage(fault: Fault & { readonly kind: 'sabotage' }): void {
    if (this.#junk === null) this.#issuers?.set(JUNK_CLIENT, 1);
    this.#junk ??= new Junk(this.#cluster);
    this.#cluster.isSabotaged = true;
    sabotage(this.#cluster, fault, this.#junk, () => this.#active.has(fault));
  }

  // ---- processes ----------------------------------------------------------------------------------------------------

  #strikes({ id }: SimReplica, point: CrashPoint): boolean {
    for (const fault of this.#armed) {
      if (fault.point !== point || id !== (fault.node === 'primary' ? this.#cluster.primary : fault.node)) continue;
      this.#armed.delete(fault);
      this.#crash(fault, id);
      return true;
    }
    return false;
  }

  #crash(fault: Crash, node: number): void {
    this.#down.set(fault, node);
    this.#cluster.crash(node, fault);
    if (fault.lasts !== null) this.#cluster.after(fault.lasts, () => this.#end(fault));
  }

  /** Cuts the replica off until it loses its state, so that no peer sees its last signatures. */
  #silence(fault: ForgettingFault): void {
    this.#unheard.add(fault);
    this.#setConnections();
    this.#cluster.after(fault.unheardMs, () => {
      if (this.#active.has(fault)) this.#forget(fault);
      if (this.#unheard.delete(fault)) this.#setConnections();
    });
  }

  #forget(fault: ForgettingFault): void {
    if (this.#memories.begin(fault)) return;
    this.#cluster.remark('fault skipped: too many replicas have lost state or are permanently broken');
    this.#active.delete(fault);
  }

  /** Runs a second host with the same key. Restarts either host if it ends, and moves peers between the two. */
  #runTwice(id: number): void {
    const cluster = this.#cluster;
    const random = this.#twinRandom;
    cluster.byzantine.add(id);
    const second = cluster.hosts.double(id);
    cluster.boot(id, second);
    const peers = cluster.nodes.map((node) => Number(node.id)).filter((peer) => peer !== id);
    const move = (peer: number) => {
      cluster.disconnect(id, peer);
      cluster.hosts.move(id, peer);
      if (!cluster.network.isSevered(id, peer)) cluster.connect(id, peer);
    };
    for (const peer of peers) if (random.chance(0.5)) move(peer);
    const step = () => {
      move(random.pick(peers));
      this.#bootUnlessKept(id);
      if (!second.isUp) cluster.boot(id, second);
      cluster.after(100 + random.exponential(2_000), step);
    };
    cluster.after(100 + random.exponential(2_000), step);
  }

  #bootUnlessKept(id: number): void {
    if (!this.#cluster.nodes[id]!.isUp && !this.#keepsDown(id)) this.#cluster.boot(id);
  }

  #keepsDown(id: number): boolean {
    for (const fault of this.#active) {
      if (fault.kind === 'power-cut') return true;
      const isDown = (fault.kind === 'amnesia' || fault.kind === 'lost-log') && !this.#unheard.has(fault);
      if (isDown && fault.node === id) return true;
      if (fault.kind === 'crash' && this.#down.get(fault) === id) return true;
    }
    return false;
  }

  #slowMs(id: number): number {
    let ms = 0;
    for (const fault of this.#active)
      if (fault.kind === 'slow-disk' && fault.node === id) ms += this.#diskRandom[id]!.exponential(fault.meanMs);
      else if (fault.kind === 'disk-stall' && fault.node === id) ms = Math.max(ms, this.#leftOf(fault));
    return ms;
  }

  #leftOf({ at, lasts }: Fault): number {
    return Math.max(0, this.#cluster.start + at + (lasts ?? NEVER_MS) - this.#cluster.now);
  }

  // ---- grants, disks, clocks and links ------------------------------------------------------------------------------

  #apply(fault: Fault): void {
    const { kind } = fault;
    if (kind === 'revocation') return this.#issuers?.set(`client-${fault.client}`, this.#active.has(fault) ? 0 : 1);
    if (kind === 'thin-uplinks') return this.#setUplinks();
    if (kind === 'low-disks') return this.#setDisks();
    if (kind === 'slow-disk' || kind === 'disk-stall') return; // asked for at each write
    if (kind === 'clock-drift' || kind === 'clock-jump' || kind === 'wrong-clocks') return this.#setClocks();
    this.#setConnections();
  }

  #setDisks(): void {
    for (const node of this.#cluster.nodes)
      node.isDiskLow = [...this.#active].some((fault) => fault.kind === 'low-disks' && fault.side.includes(node.id));
  }

  #setUplinks(): void {
    const limits = [...this.#active].filter((fault) => fault.kind === 'thin-uplinks');
    for (const [id, uplink] of this.#cluster.network.uplinks.entries())
      uplink.bytesPerMs = Math.min(
        ...limits.filter(({ side }) => side.includes(id)).map(({ bytesPerMs }) => bytesPerMs),
      );
  }

  #setClocks(): void {
    for (const { id, clock } of this.#cluster.nodes) {
      clock.rate = 1;
      clock.offsetMs = 0;
      for (const fault of this.#active) {
        if (fault.kind === 'clock-drift' && fault.node === id) clock.rate *= fault.rate;
        if (fault.kind === 'clock-jump' && fault.node === id) clock.offsetMs += fault.ms;
        if (fault.kind === 'wrong-clocks' && fault.side.includes(id)) clock.offsetMs += fault.ms;
      }
    }
  }

  #setConnections(): void {
    const { nodes, network } = this.#cluster;
    for (const { id: from } of nodes)
      for (const { id: to } of nodes) {
        if (from === to) continue;
        const wasSevered = network.isSevered(from, to);
        network.setWeather(from, to, this.#weatherOf(from, to));
        this.#notice(from, to, wasSevered);
      }
  }

  /** Reports a cut or restored connection to both ends, once per pair. */
  #notice(from: number, to: number, wasSevered: boolean): void {
    const { network } = this.#cluster;
    const isSevered = network.isSevered(from, to);
    if (isSevered === wasSevered) return;
    if (!isSevered) return this.#cluster.connect(from, to);
    if (this.#noticeMs === null) return;
    this.#cluster.after(this.#noticeMs, () => {
      if (network.isSevered(from, to)) this.#cluster.disconnect(from, to);
    });
  }

  #weatherOf(from: number, to: number): Weather {
    // The share of messages that each kind of fault spares. Overlapping faults multiply.
    const spared = { loss: 1, duplication: 1, corruption: 1 };
    let cut = false;
    let clogged = false;
    let reorder = false;
    let narrow = false;
    let delayMs = 0;
    for (const fault of this.#active) {
      switch (fault.kind) {
        case 'loss':
        case 'duplication':
        case 'corruption':
          spared[fault.kind] *= 1 - fault.rate;
          break;
        case 'delay':
          delayMs += fault.meanMs;
          break;
        case 'slow-link':
          if (fault.node === from || fault.node === to) delayMs += fault.meanMs;
          break;
        case 'reordering':
          reorder = true;
          break;
        case 'clogged-link':
          clogged ||= fault.from === from && fault.to === to;
          break;
        case 'cut-link':
          cut ||= fault.from === from && fault.to === to;
          break;
        case 'partition':
          cut ||= fault.side.includes(from) !== fault.side.includes(to);
          break;
        case 'one-way-partition':
          cut ||= fault.side.includes(from) && !fault.side.includes(to);
          break;
        case 'narrow-path':
          narrow ||= fault.only !== 'incoming' && fault.side.includes(from);
          narrow ||= fault.only !== 'outgoing' && fault.side.includes(to);
          break;
        case 'isolation':
          cut ||= fault.node === from || fault.node === to;
          break;
        case 'amnesia':
        case 'lost-log':
        case 'rollback':
          if (this.#unheard.has(fault)) cut ||= fault.node === from || (fault.unheard === 'alone' && fault.node === to);
          break;
        default:
          break;
      }
    }
    const { loss, duplication, corruption } = spared;
    return { cut, clogged, reorder, narrow, delayMs, loss: 1 - loss, repeat: 1 - duplication, corrupt: 1 - corruption };
  }
}
