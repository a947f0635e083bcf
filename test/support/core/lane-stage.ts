// A simulated network on thin links, whose faulty members attack the lanes by a script.
// The liars have only their own keys, and fast uplinks. They never vote or propose, and always suspect the primary.

import { pbftStateOf } from '../../../lab/sim/checks/lane-checks.ts';
import { stageOf } from '../../../lab/sim/search/stage.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import type { Cluster } from '../../../lab/sim/world/cluster.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { memoryCostOf } from '../../../protocol/engine/mempool-limits.ts';
import { peerQuotaFraction } from '../../../protocol/engine/send-queue.ts';
import { blockClock } from '../../../protocol/engine/wall-clock.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import { statusOf } from '../../../protocol/pbft/timers.ts';
import type { BatchName, BundleBatch, LaneReport, ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { batch } from './batches.ts';
import { batchName, epoch, report, T } from './solo.ts';

/** A batch that a liar has made. The liar's own core does not know it. */
export interface Bait {
  readonly owner: number;
  readonly name: BatchName;
  readonly message: BundleBatch;
}

const VALID_UNTIL = 3_000;
/** A junk bundle has 3 kB, and counts as 400 kB of memory. */
const JUNK = { transactions: 1_024, bundlesPerBatch: 8 } as const;

export class LaneStage {
  readonly cluster: Cluster;
  readonly honest: readonly number[];
  readonly liars: readonly number[];
  /** The views of honest primaries that an honest member has left. */
  readonly fallenViews = new Set<number>();
  /** The refusals and the evidence of honest members. The liars break no rule that would cause either. */
  accusations = 0;
  readonly #hiddenNames = new Set<BatchName>();
  /** The payments that their member has not decided yet, by digest. */
  readonly #open = new Map<string, { readonly member: number; readonly at: number }>();
  #planted: Block | undefined;
  #longestMs = 0;
  #made = 0;

  constructor(n: number, liars: readonly number[]) {
    const mbitOf = (id: number) => (liars.includes(id) ? 1_000 : 5);
    this.cluster = stageOf('near', mbitOf, { n, operators: true, checksMessages: false });
    const { cluster } = this;
    this.liars = liars;
    this.honest = cluster.live().filter((id) => !liars.includes(id));
    for (const id of liars) cluster.byzantine.add(id);

    cluster.tamper = (from, _to, message) => (liars.includes(from) ? this.#asLiarSends(message) : message);
    cluster.stepTaps.push(({ id }, { deliver, events, refusals, evidence }) => {
      if (liars.includes(id)) return;
      this.accusations += refusals.length + evidence.length;
      for (const event of events)
        if (event.type === 'view-change-started' && !liars.includes((event.view - 1) % n))
          this.fallenViews.add(event.view - 1);

      for (const { digest } of deliver.flatMap(({ block }) => block.bundles)) this.#endWait(id, String(digest));
    });
    cluster.run(T);
  }

  #asLiarSends(message: ReplicaMessage): ReplicaMessage | null {
    const isProbe = message.kind === 'batch' && message.bundles.length === 0;
    if (isProbe || message.kind === 'ack' || message.kind === 'view-change') return message;
    if (message.kind !== 'status') return null;

    const withoutHidden = (names: readonly BatchName[] = []) => names.filter((name) => !this.#hiddenNames.has(name));
    const told = report({ held: withoutHidden(message.report?.held), passed: withoutHidden(message.report?.passed) });
    return { ...message, suspects: true, voting: true, report: told };
  }

  #endWait(member: number, digest: string): void {
    const payment = this.#open.get(digest);
    if (payment?.member !== member) return;
    this.#longestMs = Math.max(this.#longestMs, this.cluster.now - payment.at);
    this.#open.delete(digest);
  }

  stateOf(id: number): PbftState {
    return pbftStateOf(this.cluster.nodes[id]!.core)!;
  }

  /** Runs the action now, and then at this interval for ever. */
  every(ms: number, action: () => void): void {
    action();
    this.cluster.after(ms, () => this.every(ms, action));
  }

  newSession(): SimClient {
    return new SimClient(this.cluster.genesis, '', ++this.#made, standInKey('users'));
  }

  /** Returns the session's next bundle, of about this size. */
  bundle(bytes: number, session = this.newSession()): SignedBundle {
    const half = new Uint8Array(bytes / 2);
    return session.bundle([half, half], { validUntil: VALID_UNTIL });
  }

  bait(owner: number, bundles: readonly SignedBundle[], number = 1_000_000 + ++this.#made): Bait {
    const message = batch(bundles, { number });
    const name = batchName(owner, message);
    this.hideReports([name]);
    return { owner, name, message };
  }

  /** From now on, the liars report these batches only through `report`. */
  hideReports(names: readonly BatchName[]): void {
    for (const name of names) this.#hiddenNames.add(name);
  }

  /** Returns batches that no block can hold, and that fill so many shares of a lane. */
  junk(owner: number, shares: number): Bait[] {
    const transactions = Array<Uint8Array>(JUNK.transactions).fill(Uint8Array.of(0));
    const early = this.newSession().bundle(transactions, { validUntil: VALID_UNTIL, sequence: 2 });
    const bundles = Array<SignedBundle>(JUNK.bundlesPerBatch).fill(early);

    const used = { bundles: bundles.length, cost: bundles.length * memoryCostOf(early) };
    const length = Math.ceil(shares / peerQuotaFraction(this.stateOf(owner), used));
    return Array.from({ length }, () => this.bait(owner, bundles));
  }

  /** Each owner sends its batch to these members. */
  give(members: readonly number[], baits: readonly Bait[]): void {
    for (const { owner, message } of baits) for (const to of members) this.cluster.inject(owner, to, message);
  }

  report(liar: number, members: readonly number[], lists: Partial<LaneReport>): void {
    const status = { ...statusOf(this.stateOf(liar)), suspects: true, voting: true, report: report(lists) };
    for (const to of members) this.cluster.inject(liar, to, status);
  }

  /** The first primary, a liar, makes a member want these batches: it names them in a proposal, and reports them. */
  plantWants(member: number, baits: readonly Bait[]): void {
    const s = this.stateOf(0);
    const batches = baits.map(({ name }) => name);
    const session = this.newSession();
    const bundles = batches.map(() => session.bundle([Uint8Array.of(0)], { validUntil: 100 }));

    // Each member gets the same header, or the liar would be proved faulty.
    this.#planted ??= s.chainState.build([], { bundles, time: blockClock(s), proposer: asReplicaId(0) })!.block;
    const { bundles: inBlock, ...block } = this.#planted;
    const picks = inBlock.map(() => 0);
    this.cluster.inject(0, member, { kind: 'compact-block', epoch, view: asView(0), ...block, batches, picks });
    this.every(8 * T, () => this.report(0, [member], { held: batches }));
  }

  /** An honest user submits a bundle at this member. */
  pay(member: number, bytes = 200): void {
    const bundle = this.bundle(bytes);
    this.#open.set(String(bundle.digest), { member, at: this.cluster.now });
    this.cluster.submit(member, bundle);
  }

  /** From now on, the honest members get a payment in turn. */
  payInTurns(everyMs: number, bytes?: number): void {
    let turn = 0;
    this.every(everyMs, () => this.pay(this.honest[turn++ % this.honest.length]!, bytes));
  }

  /** The longest wait of a payment so far, in T. */
  get longestWait(): number {
    const openMs = [...this.#open.values()].map(({ at }) => this.cluster.now - at);
    return Math.max(this.#longestMs, ...openMs) / T;
  }
}
