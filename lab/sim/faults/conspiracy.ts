// An adversary that controls up to f PBFT replicas, and tries to fork the chain. The injector starts it for the faults
// of kind `liar`, and the playground starts it for `conspire`.
//
// Random lies almost never fork a chain: a fork needs valid blocks, matching votes, and a view change that forgets a
// decision. So this adversary knows the protocol. Each liar runs an honest core, and `cluster.tamper` rewrites its
// outgoing messages:
//   - As primary, a liar proposes different valid chains (rivals.ts) to two halves of the honest replicas.
//   - The liars echo honest votes, so that each half sees as many votes as possible for its own block.
//   - They hide their certificates in view-changes, and open a view with two different sets of view-changes.
//   - They withhold information from a replica in quarantine.
//   - They serve forged blocks and state to a replica that catches up, and replay old messages.
//
// Invariant: the adversary does nothing that the fault model forbids. It signs only with the liars' keys. It also reads
// all messages, drops some, and crashes honest replicas for a moment just after they vote. So a failed check is a bug
// in synod.
//
// Example: of four replicas, the lying primary node-0 shows block A to node-1 and node-2, and block B to node-3. It
// votes for both. Block A can get the quorum of three votes, and block B only two. If a bug made the quorum one vote
// too small, both blocks could be decided.

import { toHex } from '../../../crypto/bytes.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { asEpoch, asReplicaId, asView, type View } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { ReplicaMessage, ViewChange, Vote } from '../../../protocol/wire/replica-messages.ts';
import type { Cluster } from '../world/cluster.ts';
import type { Tamper } from '../world/network.ts';
import { forged, Rivals } from './rivals.ts';

const epoch = asEpoch(0);
/** Old messages that are kept for replay. */
const SAID_MAX = 200;
/**
 * Limits the crashes that the adversary causes. Each restart retransmits votes, and each vote may cause another crash.
 */
const CUTS_MAX = 200;

/**
 * As primary, a liar proposes different chains to two halves of the cluster. The liars echo every honest vote, hide
 * their certificates in view-changes, and replay old messages. They also open a view with two sets of view-changes. All
 * their messages are well formed and correctly signed.
 */
export class Conspiracy {
  readonly #cluster: Cluster;
  readonly #n: number;
  readonly #members: readonly number[];
  readonly #honest: readonly number[];
  /** Alternatives to the blocks that the liars' cores proposed. */
  readonly #rivals: Rivals;
  readonly #deceived = new Map<View, { readonly ids: readonly number[]; readonly equivocates: boolean }>();
  readonly #asked = new Map<View, Map<number, ViewChange>>();
  readonly #opened = new Set<View>();
  /** The blocks that honest replicas prepared, by view and height. Two blocks mean that the liars have divided them. */
  readonly #prepared = new Map<string, Set<string>>();
  readonly #said: { readonly from: number; readonly message: ReplicaMessage }[] = [];
  /** Whether the adversary also crashes honest replicas. */
  cutsPower = true;
  #cuts = 0;
  #over = false;

  /** A conspiracy that begins after the first block needs `rivals` that know the chain. */
  constructor(
    cluster: Cluster,
    members: readonly number[],
    { rivals = new Rivals(cluster.genesis), n = cluster.nodes.length } = {},
  ) {
    this.#n = n;
    this.#cluster = cluster;
    this.#members = members;
    this.#honest = cluster.nodes.map(({ id }) => Number(id)).filter((id) => id < n && !members.includes(id));
    this.#rivals = rivals;
    for (const id of members) cluster.byzantine.add(id);
    cluster.tamper = this.#pass;
    const step = () => {
      if (this.#over) return;
      this.#mischief();
      cluster.after(cluster.between([20, 200]), step);
    };
    step();
  }

  /** The number of positions at which honest replicas voted for different blocks. */
  get divided(): number {
    return [...this.#prepared.values()].filter(({ size }) => size > 1).length;
  }

  /** Stops the liars. */
  end(): void {
    this.#over = true;
    this.#cluster.tamper = null;
    for (const id of this.#members) this.#cluster.crash(id);
  }

  readonly #pass: Tamper = (from, to, message) => {
    if (message.kind === 'pre-prepare') this.#rivals.know(message.block);
    if (message.kind === 'view-change') this.#note(from, message);
    // Evidence ends a lie early (ACC-5). The network may lose it, and safety must not depend on it.
    const isMany = this.#members.length > byzantineQuorums(this.#n).f;
    if (message.kind === 'shown-votes' && (isMany || message.view % 3 !== 2)) return null;
    if (!this.#members.includes(from)) {
      if (message.kind === 'prepare' || message.kind === 'commit') this.#agree(from, message);
      return message;
    }
    switch (message.kind) {
      case 'pre-prepare': {
        const rival = this.#isDeceived(message.view, to) ? this.#rivalOf(from, message.block) : null;
        return rival === null ? message : { ...message, block: rival };
      }
      case 'prepare':
      case 'commit': {
        this.#remember(from, message);
        if (this.#chance(0.2)) return null;
        const rival = this.#isDeceived(message.view, to) ? this.#rivals.find(message.hash) : undefined;
        return rival == null ? message : { ...message, hash: rival.hash };
      }
      case 'view-change':
        this.#remember(from, message);
        return this.#chance(0.5) ? { ...message, commit: null, prepared: null } : message;
      // A replica that catches up also asks the liars.
      case 'blocks':
        return this.#chance(0.3) ? { ...message, blocks: message.blocks.map(forged) } : message;
      // Hide what a replica in quarantine needs to know.
      case 'standing':
        return this.#chance(0.5) ? { ...message, commit: null, prepared: null, stable: null, asked: null } : message;
      case 'state-chunk':
        return this.#chance(0.05) ? { ...message, bytes: new Uint8Array(72).fill(from) } : message;
      default:
        return message;
    }
  };

  /** Sometimes crashes a replica that has just voted. Only in the safety phase. */
  #restart(voter: number, vote: Vote): void {
    const cluster = this.#cluster;
    if (!this.cutsPower || this.#cuts >= CUTS_MAX || !this.#chance(vote.kind === 'prepare' ? 0.04 : 0.02)) return;
    this.#cuts += 1;
    cluster.after(cluster.between([0, 10]), () => {
      cluster.crash(voter);
      cluster.after(cluster.between([1, 60]), () => {
        if (cluster.nodes[voter]!.core === null) cluster.boot(voter);
      });
    });
  }

  /** Sends the liars' matching votes to the honest voter, and to random other replicas. */
  #agree(voter: number, vote: Vote): void {
    this.#restart(voter, vote);
    const position = `${vote.view}/${vote.height}`;
    this.#prepared.set(position, (this.#prepared.get(position) ?? new Set()).add(toHex(vote.hash)));
    for (const from of this.#members) {
      if (!this.#chance(0.6)) continue;
      const others = this.#honest.filter(() => this.#chance(0.2));
      for (const to of new Set([voter, ...others])) {
        this.#cluster.inject(from, to, vote);
        if (vote.kind === 'prepare' && this.#chance(0.3)) this.#cluster.inject(from, to, { ...vote, kind: 'commit' });
      }
    }
  }

  #isDeceived(view: View, id: number): boolean {
    let half = this.#deceived.get(view);
    if (half === undefined) {
      half = { ids: this.#honest.filter(() => this.#chance(0.5)), equivocates: this.#chance(0.7) };
      this.#deceived.set(view, half);
    }
    return half.equivocates && half.ids.includes(id);
  }

  /** Returns a valid block at the same height on the other chain. */
  #rivalOf(proposer: number, block: Block): Block | null {
    this.#rivals.follow(this.#cluster.chain);
    return this.#rivals.of(block, proposer, () =>
      block.bundles.length > 1 && this.#chance(0.5) ? block.bundles.slice(0, -1) : block.bundles,
    );
  }

  /**
   * [PBFT-NV-1] Once a quorum requests its view, a lying primary opens it twice.
   * Some replicas get the view-changes with the oldest certificates.
   */
  #note(from: number, message: ViewChange): void {
    const { view } = message;
    const asked = this.#asked.get(view) ?? new Map<number, ViewChange>();
    this.#asked.set(view, asked.set(from, message));
    const primary = view % this.#n;
    if (!this.#members.includes(primary) || this.#opened.has(view)) return;
    const { quorum } = byzantineQuorums(this.#n);
    for (const id of this.#members) if (!asked.has(id)) asked.set(id, { ...message, commit: null, prepared: null });
    if (asked.size < quorum) return;
    this.#opened.add(view);
    this.#cluster.after(this.#cluster.between([0, 60]), () => {
      if (!this.#over && this.#chance(0.7)) this.#openTwice(primary, view, quorum);
    });
  }

  #openTwice(primary: number, view: View, quorum: number): void {
    const asked = [...(this.#asked.get(view) ?? [])];
    for (const to of this.#honest) {
      const blank = this.#isDeceived(view, to);
      const shown = asked
        .map(([id, message]): [number, ViewChange] =>
          blank && this.#members.includes(id) ? [id, { ...message, commit: null, prepared: null }] : [id, message],
        )
        .sort(([, a], [, b]) => (blank ? 1 : -1) * ((a.prepared?.view ?? -1) - (b.prepared?.view ?? -1)))
        .slice(0, quorum)
        .map(([id, message]) => this.#cluster.sign(asReplicaId(id), message));
      this.#cluster.inject(primary, to, { kind: 'new-view', epoch, view, viewChanges: shown });
    }
  }

  #mischief(): void {
    const to = this.#pick(this.#honest.filter((id) => this.#cluster.nodes[id]!.core !== null));
    if (to === undefined) return;
    const from = this.#pick(this.#members)!;
    const stale = this.#pick(this.#said.filter((each) => each.from === from));
    if (stale !== undefined) for (let i = 0; i < 3; i++) this.#cluster.inject(from, to, stale.message);
    const { view } = this.#cluster.nodes[to]!.core!.explain();
    if (this.#chance(0.1)) {
      const ahead = asView(view + this.#cluster.between([1, 3]));
      this.#cluster.inject(from, to, { kind: 'view-change', epoch, view: ahead, commit: null, prepared: null });
    }
    // Send both blocks of one height to the same replica, which gives it evidence.
    if (this.#chance(0.03)) {
      const rival = this.#pick(this.#rivals.last(4));
      if (rival != null)
        this.#cluster.inject(rival.header.proposer, to, { kind: 'pre-prepare', epoch, view, block: rival });
    }
  }

  #remember(from: number, message: ReplicaMessage): void {
    this.#said.push({ from, message });
    if (this.#said.length > SAID_MAX) this.#said.shift();
  }

  #chance(probability: number): boolean {
    return this.#cluster.random.next() < probability;
  }

  #pick<Value>(values: readonly Value[]): Value | undefined {
    return values[Math.floor(this.#cluster.random.next() * values.length)];
  }
}
