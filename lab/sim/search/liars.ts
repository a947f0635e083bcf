// Carries out the lies of an attack. A faulty member runs the ordinary core. The lies change what that core hears and
// what leaves it, and add messages of their own. Every message is well formed, and is signed only with keys that the
// faulty members have. false-reports.ts lists the lies about reports.
//
//   withhold, delay     messages of one subject do not reach the victims, or reach them late
//   ignore, hear-late   the same for the victims' messages to the faulty member
//   pad                 a client of its own submits bundles to the faulty member
//   smuggle             batches of such bundles go to everybody except the victims, however full the uplink is
//   stagger             such a batch goes to the victims, and `ms` later to the others
//   whisper             such batches go only to the victims and the other liars, as do those of the next three lies
//   splinter            many tiny batches
//   misnumber           batches whose numbers fall, and repeat
//   spoil               bundles that are expired, valid for too long, rivals, or behind a gap that closes `ms` later
//   ignore-credit       its core takes every batch for settled, and so passes and proposes it at once
//   propose-whole       it sends whole blocks instead of compact blocks
//   misname             its compact blocks name the wrong bundles
//   change-address      its operator ends the epoch every `ms`, as far as the rules allow
//   claim-receipt       it acknowledges the victims' batches before they arrive
//   claim-suspicion     it says that the primary is at fault
//   claim-quarantine    it says that it needs the next view to vote again
//   claim-distance      it reports that the victims are far, and that all others are no distance away
//   claim-users         it reports that nearly all users are its own
//   ask-view            it asks for the next view
//   fetch               it asks the victims for the latest blocks, again and again
//   reconnect           it closes its connections to the victims, and opens new ones

import { asHeight, asView } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Input } from '../../../protocol/core.ts';
import { lateMsMax } from '../../../protocol/pbft/suspicion.ts';
import { compactBlockOf, type ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { pbftStateOf } from '../checks/lane-checks.ts';
import { Changes } from '../faults/changes.ts';
import { heardInstead } from '../signing-facts.ts';
import { SimClient, validForIn } from '../users/clients.ts';
import type { Cluster } from '../world/cluster.ts';
import { standInKey } from '../world/signatures.ts';
import { type Lie, SUBJECTS } from './attack.ts';
import { FalseReports } from './false-reports.ts';

/**
 * A lie makes no more bundles while the faulty member's sockets or mempool hold this many bytes.
 * That bounds the time of a trial.
 */
const BACKLOG_BYTES_MAX = 2 << 20;
/** The least time between two acts for each byte of their bundles, in ms: 1 MB a second for each lie and member. */
const MS_PER_BYTE = 1e-3;
/** `splinter` sends a batch in this many ms. */
const SPLINTER_MS = 10;
/** A follower is impatient if its delay counter has reached this share of the limit, or if nothing is decided for T. */
const IMPATIENT_SHARE = 0.85;
/** A lie acts at least this often, in ms. So a long delay meets many batches, and a cue is not missed. */
const PAUSE_MS_MAX = 1_500;

export class Liars {
  readonly #cluster: Cluster;
  readonly #lies: readonly Lie[];
  readonly #faulty: readonly number[];
  readonly #honest: readonly number[];
  /** The inputs that a lie has already delayed. */
  readonly #late = new WeakSet<Input>();
  readonly #reports: FalseReports;
  #sessions = 0;

  /** From now on, the `faulty` members tell these lies. */
  constructor(cluster: Cluster, faulty: readonly number[], lies: readonly Lie[]) {
    this.#cluster = cluster;
    this.#lies = lies;
    this.#faulty = faulty;
    this.#honest = cluster.live().filter((id) => !faulty.includes(id));
    this.#reports = new FalseReports(cluster);
    cluster.tamper = (from, to, message) => {
      if (message.kind === 'batch') this.#reports.see(from, message);
      return faulty.includes(from) ? this.#say(from, to, message) : message;
    };
    for (const liar of faulty) {
      cluster.nodes[liar]!.inputFilter = (inputs) =>
        inputs.filter((input) => this.#hears(liar, input)).map((input) => this.#misheard(liar, input));
      for (const lie of lies) this.#repeat(liar, lie);
    }

    const endingEpochs = lies.filter(({ how }) => how === 'change-address');
    if (endingEpochs.length === 0) return;
    const operator = faulty[0]!; // f is at least 1
    const changes = new Changes(cluster, { broken: new Set(faulty), realSignatures: false });
    const ageOfEpochMs = () => cluster.now - (cluster.checks.headers[cluster.latestEpoch.start.height - 1]?.time ?? 0);
    changes.makeHostile(operator, faulty, () =>
      endingEpochs.some((lie) => ageOfEpochMs() >= lie.ms && this.#isCued(lie)),
    );
  }

  /** True if this member tells the lie now. */
  #tells(liar: number, lie: Lie): boolean {
    const { by, role, spellMs } = lie;
    const { now, nodes } = this.#cluster;
    if (by !== 'all' && (by === 'first') !== (liar === this.#faulty[0])) return false;
    if (spellMs > 0 && Math.floor(now / spellMs) % 2 === 1) return false;
    const { core } = nodes[liar]!;
    return core !== null && (role === 'any' || (role === 'primary') === (core.primary === liar)) && this.#isCued(lie);
  }

  /** Unlike a real attacker, this one reads the timers of the honest members. A real one could compute them. */
  #isCued({ cue = 'none' }: Lie): boolean {
    if (cue === 'none') return true;

    const isAnyImpatient = this.#honest.some((id) => {
      const s = pbftStateOf(this.#cluster.nodes[id]!.core);
      if (s === null || s.suspicion.since === null) return false;
      const standstillMs = s.now - Math.max(s.progressAt, s.suspicion.since);
      return s.suspicion.lateMs > IMPATIENT_SHARE * lateMsMax(s) || standstillMs > s.parameters.viewTimeoutMs;
    });
    return isAnyImpatient === (cue === 'impatience');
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
    for (const lie of this.#lies.filter((each) => this.#tells(liar, each))) said = this.#toAll(lie, said);
    for (const lie of this.#aimedAt(liar, to)) {
      if (said.kind === 'status') said = this.#reports.tell(said, lie, liar, to);
      if (said.kind === 'pre-prepare' && said.compactBlock !== undefined) {
        const { compactBlock, ...whole } = said;
        if (lie.how === 'propose-whole') said = whole;
        if (lie.how === 'misname')
          said = compactBlockOf({ ...whole, compactBlock: { ...compactBlock, picks: [0, 0] } }) ?? said;
      }
      if (lie.how === 'withhold' && concerns(lie, message)) return null;
      if (lie.how === 'delay' && concerns(lie, message)) delayMs += lie.ms;
      if (lie.how === 'claim-suspicion' && said.kind === 'status') said = { ...said, suspects: true };
      if (lie.how === 'claim-quarantine' && said.kind === 'status')
        said = { ...said, view: asView(said.view + 1), active: false, voting: false };
    }
    if (delayMs === 0) return said;
    this.#cluster.after(delayMs, () => this.#cluster.inject(liar, to, compactBlockOf(said) ?? said));
    return null;
  }

  /**
   * Returns the message with a lie that is about the victims, and that every peer hears. For example, a move needs the
   * belief of the primary and of its successors.
   */
  #toAll(lie: Lie, message: ReplicaMessage): ReplicaMessage {
    if (message.kind === 'status' && lie.how === 'claim-lack')
      return this.#reports.lacking(message, this.#victimsOf(lie));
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
      if (lie.how === 'ignore' && concerns(lie, message)) return false;
      if (lie.how === 'hear-late' && concerns(lie, message)) delayMs += lie.ms;
    }
    if (delayMs === 0) return true;
    this.#late.add(input);
    this.#cluster.after(delayMs, () => this.#cluster.nodes[liar]!.input(input));
    return false;
  }

  /** Under `ignore-credit`, returns a peer's status as if the peer had passed every batch. */
  #misheard(liar: number, input: Input): Input {
    const lie = this.#lies.find((each) => each.how === 'ignore-credit' && this.#tells(liar, each));
    if (lie === undefined || input.type !== 'message' || input.signed.message.kind !== 'status') return input;
    const status = this.#reports.tell(input.signed.message, { ...lie, how: 'claim-passed' }, input.signed.sender, liar);
    return { ...input, signed: heardInstead(input.signed, status) };
  }

  #repeat(liar: number, lie: Lie): void {
    this.#cluster.after(Math.ceil(Math.max(Math.min(lie.ms / 2, PAUSE_MS_MAX), lie.bytes * MS_PER_BYTE)), () => {
      if (this.#tells(liar, lie)) this.#act(liar, lie);
      this.#repeat(liar, lie);
    });
  }

  #act(liar: number, lie: Lie): void {
    const cluster = this.#cluster;
    const { epoch, view, height, mempool } = cluster.nodes[liar]!.core!.explain(); // a member that tells a lie runs
    const victims = this.#victimsOf(lie);
    const tell = (peers: readonly number[], message: ReplicaMessage) => {
      for (const peer of peers) if (peer !== liar) cluster.inject(liar, peer, message);
    };
    const send = (bundle: SignedBundle, peers = [...victims, ...this.#faulty], number = cluster.now) => {
      const batch = { kind: 'batch', epoch, number, flight: 0, bundles: [bundle] } as const;
      this.#reports.see(liar, batch);
      tell(peers, batch);
    };
    const fresh = (bytes = lie.bytes) => this.#session(liar)(bytes);
    if (Math.max(mempool.bytes, cluster.network.uplinks[liar]!.waitingBytes) > BACKLOG_BYTES_MAX) return;
    const others = cluster.live().filter((id) => !victims.includes(id));
    if (lie.how === 'pad') cluster.submit(liar, fresh());
    if (lie.how === 'smuggle') send(fresh(), others);
    if (lie.how === 'stagger') {
      const bundle = fresh();
      const number = cluster.now;
      send(bundle, victims, number);
      cluster.after(lie.ms, () => send(bundle, others, number));
    }
    if (lie.how === 'whisper') send(fresh());
    if (lie.how === 'splinter')
      for (let ms = 0; ms < Math.min(lie.ms / 2, PAUSE_MS_MAX); ms += SPLINTER_MS) send(fresh(2));
    if (lie.how === 'misnumber') send(fresh(), undefined, 2 ** 30 - (this.#sessions >> 2));
    if (lie.how === 'spoil') {
      const next = this.#session(liar);
      for (const validUntil of [height + 1, 2 ** 31]) send(this.#session(liar)(2, { validUntil }));
      for (const bytes of [lie.bytes, 2]) send(next(bytes, { sequence: 2 }));
      send(next(2, { sequence: 4 }));
      cluster.after(lie.ms, () => send(next(2)));
    }
    if (lie.how === 'claim-receipt') tell(victims, { kind: 'ack', epoch, flight: 2 ** 40 });
    if (lie.how === 'ask-view')
      tell(victims, { kind: 'view-change', epoch, view: asView(view + 1), commit: null, prepared: null });
    if (lie.how === 'reconnect')
      for (const victim of victims) {
        cluster.disconnect(liar, victim);
        cluster.connect(liar, victim);
      }
    const hasRoom = (peer: number) => cluster.network.uplinks[peer]!.waitingBytes < BACKLOG_BYTES_MAX;
    if (lie.how === 'fetch')
      tell(victims.filter(hasRoom), { kind: 'fetch-blocks', from: asHeight(Math.max(1, height - 30)), to: height });
  }

  /** Opens a session of the liar's client. Returns a function that signs a bundle of about this size in it. */
  #session(liar: number): (bytes: number, options?: Parameters<SimClient['bundle']>[1]) => SignedBundle {
    const { genesis, chain } = this.#cluster;
    const client = new SimClient(genesis, '', ++this.#sessions, standInKey(`liar-${liar}`));
    return (bytes, options) => {
      const half = new Uint8Array(bytes >> 1);
      return client.bundle([half, half], { validUntil: chain.size + validForIn(genesis), ...options });
    };
  }
}

const concerns = ({ subject }: Lie, { kind }: ReplicaMessage): boolean =>
  SUBJECTS[subject].some((each) => each === kind);
