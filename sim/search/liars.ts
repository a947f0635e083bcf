// Carries out the lies of an attack. A faulty member runs the ordinary core. The lies change what that core hears and
// what leaves it, and add messages of their own. Every message is well formed, and is signed only with keys that the
// faulty members have.
//
//   withhold, delay     messages of one subject do not reach the victims, or reach them late
//   ignore, hear-late   the same for the victims' messages to the faulty member
//   pad                 a client of its own submits bundles to the faulty member
//   smuggle             such bundles are offered to everybody except the victims, however full the uplink is
//   change-address      its operator ends the epoch as often as the rules allow
//   claim-lack          it says that it lacks every body that the victims name
//   claim-receipt       it acknowledges the victims' offers before they arrive
//   claim-overdue       it shows the victims bundles of its own, and says that the primary has left them out
//   claim-suspicion     it says that the primary is at fault
//   claim-quarantine    it says that it needs the next view to vote again
//   claim-distance      it reports that the victims are far, and that all others are no distance away
//   claim-users         it reports that nearly all users are its own
//   ask-view            it asks for the next view
//   fetch               it asks the victims for the latest blocks, again and again

import { native } from '../../crypto/native.ts';
import { asHeight, asView } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import type { Input } from '../../protocol/core.ts';
import { nameOf } from '../../protocol/pbft/lanes.ts';
import { outlineOf, type ReplicaMessage } from '../../protocol/wire/replica-messages.ts';
import { Changes } from '../faults/changes.ts';
import { SimClient, validForIn } from '../users/clients.ts';
import type { Cluster } from '../world/cluster.ts';
import { standInKey } from '../world/signatures.ts';
import { type Lie, SUBJECTS } from './attack.ts';

/**
 * A lie makes no more bundles while the faulty member's sockets or pool hold this many bytes.
 * That bounds the time of a trial.
 */
const BACKLOG_BYTES_MAX = 2 << 20;
/** The least time between two acts for each byte of their bundles, in ms: 1 MB a second for each lie and member. */
const MS_PER_BYTE = 1e-3;

export class Liars {
  readonly #cluster: Cluster;
  readonly #lies: readonly Lie[];
  readonly #faulty: readonly number[];
  readonly #honest: readonly number[];
  /** The inputs that a lie has already delayed. */
  readonly #late = new WeakSet<Input>();
  readonly #lacked = new Set<string>();
  #sessions = 0;

  /** From now on, the `faulty` members tell these lies. */
  constructor(cluster: Cluster, faulty: readonly number[], lies: readonly Lie[]) {
    this.#cluster = cluster;
    this.#lies = lies;
    this.#faulty = faulty;
    this.#honest = cluster.live().filter((id) => !faulty.includes(id));
    cluster.tamper = (from, to, message) => (faulty.includes(from) ? this.#say(from, to, message) : message);
    for (const liar of faulty) {
      cluster.nodes[liar]!.inputFilter = (inputs) => inputs.filter((input) => this.#hears(liar, input));
      for (const lie of lies) this.#repeat(liar, lie);
    }
    if (lies.some(({ how }) => how === 'change-address'))
      // F is at least 1.
      new Changes(cluster, { broken: new Set(faulty), realSignatures: false }).makeHostile(faulty[0]!, faulty);
  }

  /** True if this member tells the lie now. */
  #tells(liar: number, { by, role, spellMs }: Lie): boolean {
    const { now, nodes } = this.#cluster;
    if (by !== 'all' && (by === 'first') !== (liar === this.#faulty[0])) return false;
    if (spellMs > 0 && Math.floor(now / spellMs) % 2 === 1) return false;
    const { core } = nodes[liar]!;
    return core !== null && (role === 'any' || (role === 'primary') === (core.primary === liar));
  }

  #victimsOf({ victims, firstVictim, rotateMs }: Lie): number[] {
    const honest = this.#honest;
    const f = this.#faulty.length;
    const first = firstVictim + (rotateMs === 0 ? 0 : Math.floor(this.#cluster.now / rotateMs));
    const length = { one: 1, f, 'f+1': f + 1, all: honest.length }[victims];
    return Array.from({ length }, (_, i) => honest[(first + i) % honest.length]!); // within the list
  }

  /** Returns the lies that this member now aims at a peer. */
  #aimedAt(liar: number, peer: number): Lie[] {
    return this.#lies.filter((lie) => this.#tells(liar, lie) && this.#victimsOf(lie).includes(peer));
  }

  #say(liar: number, to: number, message: ReplicaMessage): ReplicaMessage | null {
    let said = message;
    let delayMs = 0;
    if (said.kind === 'status' && said.report !== undefined && this.#lacked.size > 0) {
      const { held, passed, wanted } = said.report;
      const isTold = (name: string) => !this.#lacked.has(name);
      const lacked = [...held, ...passed].filter((name) => !isTold(name));
      said = {
        ...said,
        report: {
          ...said.report,
          held: held.filter(isTold),
          passed: passed.filter(isTold),
          wanted: [...wanted, ...lacked],
        },
      };
    }
    for (const lie of this.#lies.filter((each) => message.kind === 'distances' && this.#tells(liar, each)))
      said = this.#falseDistances(lie, said);
    for (const lie of this.#aimedAt(liar, to)) {
      if (lie.how === 'withhold' && concerns(lie, message)) return null;
      if (lie.how === 'delay' && concerns(lie, message)) delayMs += lie.ms;
      if (lie.how === 'claim-suspicion' && said.kind === 'status') said = { ...said, suspects: true };
      if (lie.how === 'claim-quarantine' && said.kind === 'status')
        said = { ...said, view: asView(said.view + 1), active: false, voting: false };
    }
    if (delayMs === 0) return said;
    this.#cluster.after(delayMs, () => this.#cluster.inject(liar, to, outlineOf(said) ?? said));
    return null;
  }

  /**
   * Returns the report of distances with this lie in it. Every peer gets the same report, because a move needs the
   * belief of the primary and of its successors.
   */
  #falseDistances(lie: Lie, message: ReplicaMessage): ReplicaMessage {
    if (message.kind !== 'distances') return message;
    if (lie.how === 'claim-users') return { ...message, load: 2 ** 40, mayLead: true };
    if (lie.how !== 'claim-distance') return message;
    const victims = this.#victimsOf(lie);
    return { ...message, tripsMs: message.tripsMs.map((_, member) => (victims.includes(member) ? lie.ms : 0)) };
  }

  /** False if the faulty member's core does not get this input now. */
  #hears(liar: number, input: Input): boolean {
    if (input.type !== 'message' || this.#late.has(input)) return true;
    const { message, sender } = input.signed;
    let delayMs = 0;
    for (const lie of this.#aimedAt(liar, sender)) {
      if (lie.how === 'claim-lack' && message.kind === 'batch' && message.bundles.length > 0)
        this.#lacked.add(nameOf(native, sender, message));
      if (lie.how === 'ignore' && concerns(lie, message)) return false;
      if (lie.how === 'hear-late' && concerns(lie, message)) delayMs += lie.ms;
    }
    if (delayMs === 0) return true;
    this.#late.add(input);
    this.#cluster.after(delayMs, () => this.#cluster.nodes[liar]!.input(input));
    return false;
  }

  #repeat(liar: number, lie: Lie): void {
    this.#cluster.after(Math.ceil(Math.max(lie.ms / 2, lie.bytes * MS_PER_BYTE)), () => {
      if (this.#tells(liar, lie)) this.#act(liar, lie);
      this.#repeat(liar, lie);
    });
  }

  #act(liar: number, lie: Lie): void {
    const cluster = this.#cluster;
    const { epoch, view, height, pool } = cluster.nodes[liar]!.core!.explain(); // a member that tells a lie runs
    const victims = this.#victimsOf(lie);
    const tell = (peers: readonly number[], message: ReplicaMessage) => {
      for (const peer of peers) if (peer !== liar) cluster.inject(liar, peer, message);
    };
    const offer = (peers: readonly number[]) =>
      tell(peers, { kind: 'batch', epoch, number: cluster.now, flight: 0, bundles: [this.#bundle(liar, lie)] });
    if (Math.max(pool.bytes, cluster.network.uplinks[liar]!.waitingBytes) > BACKLOG_BYTES_MAX) return;
    if (lie.how === 'pad') cluster.submit(liar, this.#bundle(liar, lie));
    if (lie.how === 'smuggle') {
      const others = cluster.live().filter((id) => !victims.includes(id));
      offer(others);
    }
    if (lie.how === 'claim-overdue') offer(victims);
    if (lie.how === 'claim-receipt') tell(victims, { kind: 'ack', epoch, flight: 2 ** 40 });
    if (lie.how === 'ask-view')
      tell(victims, { kind: 'view-change', epoch, view: asView(view + 1), commit: null, prepared: null });
    const hasRoom = (peer: number) => cluster.network.uplinks[peer]!.waitingBytes < BACKLOG_BYTES_MAX;
    if (lie.how === 'fetch')
      tell(victims.filter(hasRoom), { kind: 'fetch-blocks', from: asHeight(Math.max(1, height - 30)), to: height });
  }

  #bundle(liar: number, { bytes }: Lie): SignedBundle {
    const { genesis, chain } = this.#cluster;
    const client = new SimClient(genesis, '', ++this.#sessions, standInKey(`liar-${liar}`));
    const half = new Uint8Array(bytes >> 1);
    return client.bundle([half, half], { validUntil: chain.size + validForIn(genesis) });
  }
}

const concerns = ({ subject }: Lie, { kind }: ReplicaMessage): boolean =>
  SUBJECTS[subject].some((each) => each === kind);
