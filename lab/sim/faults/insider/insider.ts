// The insider: a faulty PBFT member with a memory and with foresight. This is the main file of insider/. The seeds
// (fault `insider`) and the search (field `insider` of an attack) both use it.
//
// A signature shows who made a message, but not when, and a check that passed in one epoch may fail in the next. Bugs
// of this kind need real old messages, or messages that arrive before their time. Random bits produce neither. So the
// insider runs an ordinary core, remembers every frame on the network, and makes random moves:
//
//   replay    sends anybody's frames again, of any view and epoch, singly or by hundreds
//   imitate   takes anybody's frame, moves it to the current or next view or epoch, or changes its fields; the frame
//             keeps its signature, or gets the insider's, or a false one
//   forge     sends changes, grants and bundles at the limits, for past and future epochs, as a member and as a client
//   propose   proposes a block with such bundles, or with decided ones, whether or not the insider leads
//   open      opens the next view with the view-changes that it has, or has made up
//   operate   ends the epoch with its own operator key
//   pad       submits valid bundles, so that the blocks are large and the epochs grow old
//
// Three habits change what the insider's own core does:
//   rewrite   sends a changed copy before a message of the core, or instead of that message
//   answer    answers every want from its memory
//   usurp     claims readmissions until it leads
//
// The seed selects some moves and habits for the whole run (swarm testing). The insider moves at random times, and
// strikes with several moves when an epoch is about to end, when a view changes, and when a member starts.
//
// Invariants:
//   - The insider knows no particular bug, and never reads the state of an honest member's core.
//   - It signs only with its own keys. Each of its frames is decoded from bytes under the receiver's limits, travels on
//     its own connection, and is verified like any other. So a failed check is a bug in synod.
//
// Example: the insider leads, and rewrites a compact block so that it names old batches of node-2. node-1 wants those
// batches, and the insider answers from its memory. If node-1 now reports them, `replay-changes-nothing` fails.
//
// The other files of this folder:
//   archive.ts  the memory
//   splice.ts   fills fields with earlier values
//   forger.ts   makes transactions and blocks

import type { Bytes } from '../../../../crypto/bytes.ts';
import { native } from '../../../../crypto/native.ts';
import { asEpoch, asHeight, asReplicaId, asView, type View } from '../../../../protocol/base/types.ts';
import { type Block, blockHash, encodeHeader } from '../../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../../protocol/chain/bundle.ts';
import { storedParameters } from '../../../../protocol/chain/genesis.ts';
import type { Ready } from '../../../../protocol/core.ts';
import { isControlValid } from '../../../../protocol/epoch/control-verdict.ts';
import { primaryOfView } from '../../../../protocol/epoch/document.ts';
import type { PbftState } from '../../../../protocol/pbft/state.ts';
import { signingBytes, verifyBundle } from '../../../../protocol/verify/verify.ts';
import { decodeBundle, encodePayload, isRefusal } from '../../../../protocol/wire/codec.ts';
import {
  compactBlockOf,
  type ReplicaMessage,
  type SignedMessage,
  type ViewChange,
} from '../../../../protocol/wire/replica-messages.ts';
import { decodeReplicaPayload } from '../../../../protocol/wire/replica-payloads.ts';
import { pbftStateOf } from '../../checks/lane-checks.ts';
import { Random } from '../../random.ts';
import { numberedIn, originOf } from '../../signing-facts.ts';
import type { Cluster } from '../../world/cluster.ts';
import type { SimReplica } from '../../world/replica.ts';
import { FrameArchive, type MessageKind, type SignedFrame } from './archive.ts';
import { Forger } from './forger.ts';
import { splicePayload, spliceRecord } from './splice.ts';

/** A move that is listed twice is drawn twice as often. */
const MOVES = [
  'replay',
  'replay',
  'imitate',
  'imitate',
  'forge',
  'forge',
  'propose',
  'open',
  'operate',
  'pad',
] as const;
type Move = (typeof MOVES)[number];
/** These moves can add valid transactions to the chain. */
const WRITING_MOVES: readonly Move[] = ['forge', 'propose', 'operate', 'pad'];

/** The probability that a run has a given move or habit. */
const ENABLED = 0.75;
/** How many frames, names or bundles one move takes. */
const COUNTS = [1, 1, 1, 3, 3, 12, 12, 250];
/** The most moves of a strike at one member. */
const STRIKE_MOVES = 8;
/**
 * The budget of frames, which bounds the time of a run. A frame counts once more for each `bytes` of its payload.
 * A move may overdraw the budget, and the insider then rests.
 */
const BUDGET = { perSecond: 150, perSecondWhenCalm: 20, savedMax: 600, bytes: 4_000 } as const;

/** A frame before the receiver has decoded it. `sender` is a member's number in `epoch`. */
interface RawFrame extends Pick<SignedFrame, 'sender' | 'payload' | 'signature'> {
  readonly kind: MessageKind;
  readonly epoch: number;
}

export class Insider {
  readonly #cluster: Cluster;
  readonly #node: SimReplica;
  readonly #random: Random;
  readonly #archive: FrameArchive;
  readonly #forger: Forger;
  readonly #habits: {
    readonly pauseMs: number;
    /** The share of the core's messages that are rewritten. */
    readonly rewrites: number;
    readonly answers: boolean;
    readonly usurps: boolean;
  };
  #moves: readonly Move[];
  #isCalm = false;
  #budget = { frames: 0, at: 0 };
  /** The last process that was seen on each node. */
  readonly #lives = new Map<number, number>();
  /** The last epoch whose end the insider has foreseen. */
  #foreseen = -1;

  /** Takes over this node from now on. The seed determines all of the insider's choices. */
  constructor(cluster: Cluster, node: number, seed: number) {
    const random = new Random(seed);
    this.#cluster = cluster;
    this.#node = cluster.nodes[node]!;
    this.#random = random;
    this.#archive = new FrameArchive(random);
    this.#forger = new Forger(cluster, node, random);

    const enabled = [...new Set(MOVES)].filter((move) => move === 'replay' || random.chance(ENABLED));
    this.#moves = MOVES.filter((move) => enabled.includes(move));
    this.#habits = {
      pauseMs: random.pick([40, 120, 400]),
      rewrites: random.pick([0, 0.03, 0.1, 0.3]),
      answers: random.chance(ENABLED),
      usurps: random.chance(ENABLED),
    };

    const { tamper } = cluster;
    cluster.byzantine.add(node);
    cluster.tamper = (from, to, original) => {
      const message = tamper === null ? original : tamper(from, to, original);
      return from === node && message !== null ? this.#rewrite(to, message) : message;
    };
    cluster.network.taps.push({ sent: (from, _to, frame) => this.#overhear(from, frame) });
    cluster.stepTaps.push((replica, ready) => this.#watchStep(replica, ready));
    this.#scheduleMove();
  }

  /** From now on the insider moves less often, and adds no transaction, so that trials can plan the chain. */
  calmDown(): void {
    this.#isCalm = true;
    this.#moves = this.#moves.filter((move) => !WRITING_MOVES.includes(move));
  }

  // ---- when to move -------------------------------------------------------------------------------------------------

  #scheduleMove(): void {
    this.#cluster.after(1 + this.#random.exponential(this.#habits.pauseMs), () => {
      this.#makeMove(this.#random.pick(this.#moves), this.#drawTargets());
      this.#scheduleMove();
    });
  }

  #watchStep({ id, life }: SimReplica, { deliver, events }: Ready): void {
    const hasStarted = this.#lives.get(id) !== life;
    this.#lives.set(id, life);

    if (id !== this.#node.id) {
      const changesView = events.some(({ type }) => type === 'view-change-started' || type === 'view-entered');
      if (hasStarted || changesView) this.#strike([id]);
      return;
    }

    for (const { block } of deliver) this.#forger.remember(block);
    const next = pbftStateOf(this.#node.core)?.chain.at(-1)?.next;
    if (next == null || next.epoch <= this.#foreseen) return;
    this.#foreseen = next.epoch;

    // An epoch ends seldom, so the strike has every move, and does not wait for the budget.
    this.#budget.frames = Math.max(this.#budget.frames, BUDGET.savedMax / 2);
    for (const move of this.#random.shuffled(this.#moves)) this.#makeMove(move, this.#peers);
  }

  #strike(targets: readonly number[]): void {
    const random = this.#random;
    const move = () => this.#makeMove(random.pick(this.#moves), targets);
    for (let i = random.between(0, STRIKE_MOVES); i > 0; i--) this.#cluster.after(random.exponential(20), move);
  }

  get #peers(): number[] {
    return this.#cluster.live().filter((id) => id !== this.#node.id);
  }

  #drawTargets(): number[] {
    const peers = this.#peers;
    return this.#random.chance(0.6) ? peers : this.#random.shuffled(peers).slice(0, this.#random.between(1, 2));
  }

  /** Adds what the time since the last call has earned. Returns true if the insider may send. */
  #refillBudget(): boolean {
    const { now } = this.#cluster;
    const perSecond = this.#isCalm ? BUDGET.perSecondWhenCalm : BUDGET.perSecond;
    const earned = ((now - this.#budget.at) * perSecond) / 1_000;
    this.#budget = { frames: Math.min(BUDGET.savedMax, this.#budget.frames + earned), at: now };
    return this.#budget.frames > 0;
  }

  // ---- moves --------------------------------------------------------------------------------------------------------

  #makeMove(move: Move, targets: readonly number[]): void {
    const s = pbftStateOf(this.#node.core);
    if (s === null || !this.#refillBudget()) return;

    const count = this.#random.pick(COUNTS);
    switch (move) {
      case 'replay':
        for (const frame of this.#archive.drawFrames(count)) this.#send(targets, rawFrameOf(frame));
        return;
      case 'imitate':
        for (const frame of this.#archive.drawFrames(Math.min(count, 12))) this.#imitate(s, frame, targets);
        return;
      case 'forge':
        for (let i = Math.min(count, 4); i > 0; i--) this.#offerBundle(s, this.#forger.drawBundle(s), targets);
        return;
      case 'propose':
        return this.#propose(s, targets);
      case 'open':
        return this.#openView(s, targets);
      case 'operate':
        return this.#operate(s);
      case 'pad':
        return this.#pad(Math.min(count, s.parameters.blockBundlesMax));
    }
  }

  #imitate(s: PbftState, frame: SignedFrame, targets: readonly number[]): void {
    const random = this.#random;
    const moved = random.chance(0.6) ? this.#moveInTime(s, frame.message) : frame.message;
    const payload = random.chance(0.5) ? this.#changeFields(moved) : encodePayload(moved);
    const { kind } = moved;

    const own = this.#sign(kind, payload);
    const original = { ...rawFrameOf(frame), payload };
    const misattributed = { ...original, signature: own?.signature ?? new Uint8Array(64) };
    this.#send(targets, random.pick([own, own, own, original, misattributed]));
  }

  /** Returns the message with some of its epoch, view and height set to the current or the next one. */
  #moveInTime(s: PbftState, message: ReplicaMessage): ReplicaMessage {
    const random = this.#random;
    const position = {
      epoch: asEpoch(s.epoch + random.pick([0, 0, 1])),
      view: this.#drawView(s),
      height: asHeight(s.chainState.height + s.chain.length + random.between(0, 1)),
    };
    const moved = Object.entries(position).filter(([field]) => field in message && random.chance(0.7));
    return { ...message, ...Object.fromEntries(moved) };
  }

  /** Draws the current view, the next one, or the next one that the insider leads. */
  #drawView({ view, self, members, chainState }: PbftState): View {
    const later = members.map(({ id }) => view.number + 1 + id);
    const own = later.filter((each) => primaryOfView(chainState.document, each) === self);
    return asView(this.#random.pick([view.number, view.number, view.number + 1, ...own]));
  }

  /** Returns the payload of the message with earlier values in some fields. It may be malformed. */
  #changeFields(message: ReplicaMessage): Bytes {
    const random = this.#random;
    const named = random.chance(0.6) ? this.#withOldNames(message) : null;
    if (named !== null) return encodePayload(named);

    const donorOf = (kind?: MessageKind) => () => this.#archive.drawFrames(1, kind)[0]?.payload ?? null;
    return splicePayload(encodePayload(message), { ofSameKind: donorOf(message.kind), ofAnyKind: donorOf() }, random);
  }

  /** Returns the message with old batches in its lists of names. Null if it has no such list. */
  #withOldNames(message: ReplicaMessage): ReplicaMessage | null {
    const random = this.#random;
    if (message.kind === 'compact-block') return { ...message, batches: this.#archive.drawNames(message.picks.length) };
    if (message.kind !== 'status') return null;

    const names = this.#archive.drawNames(random.pick(COUNTS));
    const maybeNames = () => (random.chance(0.5) ? names : []);
    const flags = { wasFull: false, lacksCompactBlocks: false, newViewFrom: null, ...message.report };
    return { ...message, report: { ...flags, held: maybeNames(), passed: maybeNames(), wanted: maybeNames() } };
  }

  /** Gives the bundle to the targets as a client does, or sends it in a batch of this epoch or the next. */
  #offerBundle(s: PbftState, bundle: SignedBundle, targets: readonly number[]): void {
    const random = this.#random;
    if (random.chance(0.2)) return this.#submitAsClient(targets, bundle);

    const epoch = asEpoch(s.epoch + random.pick([0, 0, 0, 1]));
    this.#sendOwn(targets, { kind: 'batch', epoch, number: this.#cluster.now, flight: 0, bundles: [bundle] });
  }

  /** Submits the bundle to each target whose client API would accept it. */
  #submitAsClient(targets: readonly number[], { payload, signature }: SignedBundle): void {
    for (const to of targets) {
      const context = this.#cluster.epochs.contextOf(this.#cluster.nodes[to]!.epoch.epoch);
      if (context === undefined) continue;

      const bundle = decodeBundle({ payload, signature }, { sha256: native.sha256, parameters: context.parameters });
      if (isRefusal(bundle) || !verifyBundle(bundle, context)) continue;
      if (isControlValid(bundle, context.crypto, context.document)) this.#cluster.submit(to, bundle);
    }
  }

  #propose(s: PbftState, targets: readonly number[]): void {
    const random = this.#random;
    // An invalid block costs a primary the lead, which its other lies need too.
    if (this.#node.core?.primary === s.self && random.chance(0.7)) return;

    const old = this.#archive
      .drawFrames(1, 'batch')
      .flatMap(({ message }) => ('bundles' in message ? message.bundles : []));
    const forged = [this.#forger.drawBundle(s)];
    const fillers = this.#forger.makeFillers(1);
    const block = this.#forger.makeBlock(
      s,
      random.pick([forged, forged, forged, [...forged, ...fillers], fillers, old]),
    );
    if (block === null) return;

    const { epoch } = block.header;
    const view = epoch > s.epoch ? asView(0) : this.#drawView(s);
    const proposed = random.chance(0.2) ? this.#changeHeader(block) : block;
    this.#sendOwn(targets, { kind: 'pre-prepare', epoch, view, block: proposed });
    for (const kind of ['prepare', 'commit'] as const)
      this.#sendOwn(targets, { kind, epoch, view, height: block.header.height, hash: proposed.hash });
  }

  #changeHeader(block: Block): Block {
    const { headers } = this.#cluster.checks;
    const header = spliceRecord(block.header, this.#random.pick([block.header, ...headers]), this.#random);
    const counts = [header.proposer, header.bundleCount, header.transactionCount, header.payloadBytes];
    if (counts.some((count) => count > 0xffff_ffff)) return block;

    const headerBytes = encodeHeader(header);
    return { ...block, header, headerBytes, hash: blockHash(native.sha256, headerBytes) };
  }

  /** Sends a new-view. Each member's view-change is a real one, or the insider's own, or made up in its name. */
  #openView(s: PbftState, targets: readonly number[]): void {
    const random = this.#random;
    const view = asView(Math.max(1, this.#drawView(s)));
    const message: ViewChange = { kind: 'view-change', epoch: s.epoch, view, commit: null, prepared: null };
    const payload = encodePayload(message);
    const signature = this.#signPayload(message, payload);

    const all = this.#archive.newest('view-change').filter(isViewChange);
    const known = random.chance(0.7) ? all : all.slice(0, random.between(0, all.length));
    const substitute = random.pick(['own', 'made-up', 'none'] as const);
    const viewChanges = s.members.flatMap(({ id }) => {
      const newest = known.findLast(({ sender }) => sender === id);
      if (id !== s.self && newest !== undefined && random.chance(0.8)) return newest;
      if (id !== s.self && substitute === 'none') return [];
      return { sender: substitute === 'own' ? s.self : id, message, payload, signature };
    });
    this.#sendOwn(targets, { kind: 'new-view', epoch: s.epoch, view, viewChanges });
  }

  #operate(s: PbftState): void {
    const bundle = this.#forger.makeOwnChange(s);
    if (bundle !== null) this.#submitAsClient([this.#random.pick(this.#cluster.live())], bundle);
  }

  #pad(count: number): void {
    this.#budget.frames -= count;
    for (const bundle of this.#forger.makeFillers(count)) this.#cluster.submit(this.#node.id, bundle);
  }

  // ---- habits -------------------------------------------------------------------------------------------------------

  /** Returns what leaves in place of a message of the insider's core. Null if nothing does. */
  #rewrite(to: number, message: ReplicaMessage): ReplicaMessage | null {
    const random = this.#random;
    const { core, member } = this.#node;
    const { rewrites, usurps } = this.#habits;
    // A primary proposes seldom, compared with all that it sends.
    const share = message.kind === 'pre-prepare' ? 3 * rewrites : rewrites;

    if (random.chance(share) && this.#refillBudget()) {
      const sent = compactBlockOf(message) ?? message;
      this.#send([to], this.#sign(sent.kind, this.#changeFields(sent)));
      if (random.chance(0.2)) return null;
    }

    const wantsLead = usurps && message.kind === 'status' && core !== null && core.primary !== member;
    return wantsLead ? { ...message, view: asView(message.view + 1), active: false, voting: false } : message;
  }

  #overhear(from: number, frame: SignedFrame): void {
    const { message } = frame;
    if (!this.#archive.add(frame) || message.kind !== 'status' || from === this.#node.id) return;
    if (!this.#habits.answers || this.#node.core === null) return;

    const wanted = message.report?.wanted.flatMap((name) => this.#archive.findBatch(name) ?? []) ?? [];
    for (const batch of wanted) this.#cluster.after(1, () => this.#send([from], rawFrameOf(batch), { isFree: true }));
  }

  // ---- frames -------------------------------------------------------------------------------------------------------

  #sendOwn(targets: readonly number[], message: ReplicaMessage): void {
    this.#send(targets, this.#sign(message.kind, encodePayload(message)));
  }

  /** Returns the payload as a frame with the insider's true signature. Null if the payload is malformed. */
  #sign(kind: MessageKind, payload: Bytes): RawFrame | null {
    const { member, epoch } = this.#node;
    const message = decodeReplicaPayload(kind, payload, { sha256: native.sha256, parameters: storedParameters });
    if (member === null || isRefusal(message)) return null;
    return { kind, payload, sender: member, epoch: epoch.epoch, signature: this.#signPayload(message, payload) };
  }

  #signPayload(message: ReplicaMessage, payload: Bytes): Bytes {
    return this.#cluster.keyOf(this.#node.id).sign(signingBytes(this.#cluster.genesis.chainId, message, payload));
  }

  /** Sends the frame on the insider's connections to the targets whose decoders accept it. */
  #send(targets: readonly number[], frame: RawFrame | null, { isFree = false } = {}): void {
    if (frame === null) return;
    const { nodes, network } = this.#cluster;
    const { kind, payload, sender, signature, epoch } = frame;

    for (const to of targets) {
      const { parameters } = nodes[to]!.epoch;
      const message = decodeReplicaPayload(kind, payload, { sha256: native.sha256, parameters });
      if (isRefusal(message) || this.#cluster.isDialling(this.#node.id, to)) continue;

      const signed = numberedIn(epoch, { sender, message, payload, signature });
      // Peers may want the insider's own batches later.
      if (kind === 'batch' && sender === this.#node.member) this.#archive.add(signed);
      if (!isFree) this.#budget.frames -= 1 + payload.length / BUDGET.bytes;
      network.carry(this.#node.id, asReplicaId(to), signed);
    }
  }
}

const rawFrameOf = (frame: SignedFrame): RawFrame => ({
  ...frame,
  kind: frame.message.kind,
  epoch: originOf(frame) ?? 0,
});

const isViewChange = (frame: SignedFrame): frame is SignedMessage<ViewChange> => frame.message.kind === 'view-change';
