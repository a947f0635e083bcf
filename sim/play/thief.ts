// The adversary of a script. A replica with a stolen key runs an honest core. The thief rewrites its messages to the deceived replicas,
// which get another valid block and matching votes.

import { toHex } from '../../crypto/bytes.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import type { Hash } from '../../protocol/base/types.ts';
import type { Block } from '../../protocol/chain/block.ts';
import type { ReplicaMessage } from '../../protocol/wire/replica-messages.ts';
import { Conspiracy } from '../faults/conspiracy.ts';
import { Rivals, spoilt } from '../faults/rivals.ts';
import type { Cluster, Tamper } from '../world/cluster.ts';

export class Thief {
  readonly deceived = new Set<number>();
  /** The hashes of the thief's blocks, in hex. */
  readonly invented = new Set<string>();
  /** By replica: the view whose commits do not reach it. */
  readonly misses = new Map<number, number>();
  readonly #cluster: Cluster;
  readonly #rivals: Rivals;
  /** In crash-fault mode: maps the hashes of a value and its rival to each other. */
  readonly #values = new Map<string, Hash>();
  #conspiracy: Tamper | null = null;

  constructor(cluster: Cluster) {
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
    if (message.kind === 'commit' && this.misses.get(to) === message.view) return null;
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

  #retold(from: number, message: ReplicaMessage): ReplicaMessage {
    switch (message.kind) {
      case 'pre-prepare': {
        this.#rivals.follow(this.#cluster.chain);
        const block = this.#rivals.of(message.block, from);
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
        const places = message.places.map((each) => ({
          ...each,
          hash: this.#values.get(toHex(each.hash)) ?? each.hash,
        }));
        return { ...message, places };
      }
      case 'append-entries': {
        const { entry } = message;
        return entry === null ? message : { ...message, entry: { ...entry, value: this.#other(entry.value) } };
      }
      default:
        return message;
    }
  }

  /** A crash-fault value does not commit to the log, so another time makes another valid value. */
  #other(value: Block): Block {
    const other = spoilt(value);
    this.#values.set(toHex(value.hash), other.hash).set(toHex(other.hash), value.hash);
    this.invented.add(toHex(other.hash));
    return other;
  }
}
