// The adversary of a script (play.ts). A replica with a stolen key runs an honest core. The thief rewrites its messages
// to the deceived replicas, which get another valid block and matching votes. That block spends the same coin again, to
// Eve. The same lie forks Paxos and Raft with one stolen key, and PBFT only with more than f.
//
// The thief also plays the network for two verbs: `miss` drops the last votes of one round, and `hold` delays a
// proposer's accept requests. Unlike faults/conspiracy.ts, it draws no random numbers, and does only what the script
// says.

import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { isByzantine, quorumsOf } from '../../../protocol/base/modes.ts';
import type { Hash } from '../../../protocol/base/types.ts';
import { type Block, blockHash, encodeHeader } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { bodyMarks } from '../../../protocol/chain/transaction-tree.ts';
import type { Accept, ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { Conspiracy } from '../../sim/faults/conspiracy.ts';
import { Rivals } from '../../sim/faults/rivals.ts';
import type { Cluster, Tamper } from '../../sim/world/cluster.ts';
import { type Alice, paymentIn } from './payments.ts';

export class Thief {
  readonly deceived = new Set<number>();
  /** The hashes of the thief's blocks, in hex. */
  readonly invented = new Set<string>();
  /** By replica: the view or ballot whose last votes do not reach it. Null until the first of them. */
  readonly misses = new Map<number, number | null>();
  /** The proposers whose accept requests wait until a higher ballot has overtaken them. */
  readonly holds = new Set<number>();
  readonly #cluster: Cluster;
  readonly #alice: Alice;
  readonly #rivals: Rivals;
  /** In crash-fault mode: the rival of each value. */
  readonly #others = new Map<string, Block>();
  #held: { readonly from: number; readonly to: number; readonly message: Accept }[] = [];
  /** In crash-fault mode: maps the hashes of a value and its rival to each other. */
  readonly #values = new Map<string, Hash>();
  #conspiracy: Tamper | null = null;

  constructor(cluster: Cluster, alice: Alice) {
    this.#alice = alice;
    this.#cluster = cluster;
    this.#rivals = new Rivals(cluster.genesis);
    cluster.tamper = this.#pass;
  }

  steal(id: number): void {
    const { byzantine, checks, genesis } = this.#cluster;
    byzantine.add(id);
    checks.mayFork = byzantine.size > (isByzantine(genesis.initial.protocol) ? quorumsOf(genesis.initial).f : 0);
  }

  /** Gives the keys stolen so far to the simulator's own adversary, once. */
  conspire(): void {
    const cluster = this.#cluster;
    if (this.#conspiracy !== null || cluster.byzantine.size === 0) return;
    const known = { rivals: this.#rivals, n: cluster.genesis.initial.members.length };
    new Conspiracy(cluster, [...cluster.byzantine], known).cutsPower = false;
    this.#conspiracy = cluster.tamper;
    cluster.tamper = this.#pass;
  }

  readonly #pass: Tamper = (from, to, message) => {
    if (message.kind === 'pre-prepare') this.#rivals.know(message.block);
    if (this.#isMissed(to, message) || this.#isHeld(from, to, message)) return null;
    const { byzantine, checks } = this.#cluster;
    // With enough keys for a fork, the thief also holds back the messages that would end its view first (ACC-5).
    if (message.kind === 'shown-votes' && checks.mayFork) return null;
    let said: ReplicaMessage | null = message;
    if (this.#conspiracy !== null) said = this.#conspiracy(from, to, message);
    else if (byzantine.has(from) && !byzantine.has(to) && this.deceived.has(to)) said = this.#retold(from, message);
    // A liar's own core must not notice the lie, so it reads its victim's votes translated back.
    else if (message.kind === 'accepted' && byzantine.has(to) && !byzantine.has(from) && this.deceived.has(from))
      said = this.#retold(from, message);
    if (said !== message && said?.kind === 'pre-prepare') this.invented.add(toHex(said.block.hash));
    return said;
  };

  #isMissed(to: number, message: ReplicaMessage): boolean {
    if (!this.misses.has(to) || (message.kind !== 'commit' && message.kind !== 'accepted')) return false;
    const round = message.kind === 'accepted' ? message.ballot : message.view;
    this.misses.set(to, this.misses.get(to) ?? round);
    return this.misses.get(to) === round;
  }

  /** Delays an accept request, as in the duel of *Paxos Made Simple*, section 2.4. Only its repeats are dropped. */
  #isHeld(from: number, to: number, message: ReplicaMessage): boolean {
    if (message.kind === 'promise' || message.kind === 'paxos-prepare') {
      const late = this.#held.filter((each) => each.to === from && each.message.ballot < message.ballot);
      this.#held = this.#held.filter((each) => !late.includes(each));
      for (const each of late) this.#cluster.inject(each.from, each.to, each.message);
    }
    if (!this.holds.has(from) || (message.kind !== 'accept' && message.kind !== 'accept-again')) return false;
    const isNew = !this.#held.some((each) => each.to === to && each.message.ballot === message.ballot);
    if (message.kind === 'accept' && isNew) this.#held.push({ from, to, message });
    return true;
  }

  #retold(from: number, message: ReplicaMessage): ReplicaMessage {
    switch (message.kind) {
      case 'pre-prepare': {
        this.#rivals.follow(this.#cluster.chain);
        const block = this.#rivals.of(message.block, from, () => this.#doubled(message.block));
        return block === null ? message : { ...message, block };
      }
      case 'prepare':
      case 'commit':
        return { ...message, hash: this.#rivals.find(message.hash)?.hash ?? message.hash };
      case 'accept':
      case 'fast-accept':
        return { ...message, value: this.#other(message.value) };
      case 'accepted':
      case 'fast-accepted': {
        const positions = message.positions.map((each) => ({
          ...each,
          hash: this.#values.get(toHex(each.hash)) ?? each.hash,
        }));
        return { ...message, positions };
      }
      case 'append-entries': {
        const { entry } = message;
        return entry === null ? message : { ...message, entry: { ...entry, value: this.#other(entry.value) } };
      }
      default:
        return message;
    }
  }

  #doubled({ bundles }: Block): SignedBundle[] {
    return [this.#alice.double((bundles[0] && paymentIn(bundles[0]).coin) ?? undefined)];
  }

  /**
   * Returns the rival of a crash-fault value, always the same one. Such a value does not commit to the log, so other
   * bundles make another valid value.
   */
  #other(value: Block): Block {
    const known = this.#others.get(toHex(value.hash));
    if (known !== undefined) return known;
    const bundles = this.#doubled(value);
    const marks = bodyMarks(native.sha256, bundles);
    const header = { ...value.header, ...marks, transactionTotal: marks.transactionCount };
    const headerBytes = encodeHeader(header);
    const other = { header, headerBytes, hash: blockHash(native.sha256, headerBytes), bundles };
    this.#others.set(toHex(value.hash), other);
    this.#values.set(toHex(value.hash), other.hash).set(toHex(other.hash), value.hash);
    this.invented.add(toHex(other.hash));
    return other;
  }
}
