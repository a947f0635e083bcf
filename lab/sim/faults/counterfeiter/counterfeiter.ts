// The counterfeiter: faulty PBFT members that lie with proofs. This is the main file of counterfeiter/, and mint.ts
// makes the certificates. search/ambush.ts uses it.
//
// A message with a changed field fails the first check that it meets, so the later checks are never tried. The
// counterfeiter instead puts its messages together from parts that are each valid, or nearly so:
//
//   view-change, standing   show any certificate that the overheard votes allow, or a forged one
//   new-view                has the oldest view-changes, or too few, or repeated, misplaced or forged ones
//   blocks                  joins decided, undecided and rival blocks (../rivals.ts) to any certificate, also in a tail
//   block-data              has the wanted header with the bundles of another block
//   checkpoint-proof        has a forged certificate, other content, or the header of another block
//   state-chunk             has another chunk, with or without that chunk's proof
//
// Each replaces or precedes a message of a liar's core. A liar also sends such messages unasked, now and then.
//
// Many of these messages are valid, and the checks of safety judge what follows from them. If the counterfeiter knows
// that a message is invalid, the check `forgeries-are-refused` also demands that the receiver's decoder or verifier
// refuses it. That shows a missing check at once, and not only in the rare run in which the forgery forks the chain.
//
// Invariants:
//   - The counterfeiter knows no particular bug. It signs only with the liars' keys.
//   - Each of its frames is decoded from bytes, and is verified like any other.
//
// Example: node-1 asks for the blocks from 7 on. It gets a valid rival of block 7, and a tail with the header of a
// rival of block 8 and the true certificate of block 8. Every hash link holds, and every signature is true.

import { equalBytes, toHex } from '../../../../crypto/bytes.ts';
import { native } from '../../../../crypto/native.ts';
import type { Certificate } from '../../../../protocol/base/certificate.ts';
import { quorumsOf } from '../../../../protocol/base/modes.ts';
import { asHeight, asReplicaId, asView, type View } from '../../../../protocol/base/types.ts';
import type { Block } from '../../../../protocol/chain/block.ts';
import { STATE_CHUNKS } from '../../../../protocol/engine/chain-state.ts';
import { encodePayload, isRefusal } from '../../../../protocol/wire/codec.ts';
import type {
  CheckpointProof,
  NewView,
  ReplicaMessage,
  SignedMessage,
  StateChunk,
  ViewChange,
} from '../../../../protocol/wire/replica-messages.ts';
import { decodeReplicaPayload } from '../../../../protocol/wire/replica-payloads.ts';
import { fail } from '../../failure.ts';
import type { Random } from '../../random.ts';
import type { Cluster } from '../../world/cluster.ts';
import { Rivals, spoilt } from '../rivals.ts';
import { Mint } from './mint.ts';

interface Counterfeit<Message extends ReplicaMessage = ReplicaMessage> {
  readonly message: Message;
  /** True if the message surely breaks a rule that needs no protocol state. */
  readonly isForged: boolean;
}

/** The most blocks and headers in an answer. */
const ANSWER_BLOCKS_MAX = 5;
/** Each request for blocks gets this many answers, of which the replica takes at most one. */
const ANSWERS = 6;
/** A status may claim this many blocks too many, so that even a member at the head asks the liar. */
const BOAST_BLOCKS = 2;
/** The mean time between two answers that nobody has asked for, in ms. */
const UNASKED_MS = 500;
/** A liar opens this share of the views that a quorum has asked for. */
const USURPED_SHARE = 0.3;

export class Counterfeiter {
  readonly #cluster: Cluster;
  readonly #liars: readonly number[];
  readonly #random: Random;
  readonly #mint: Mint;
  /** The share of the liars' messages that are replaced, and the share of their certificates that are forged. */
  readonly #shares: { readonly replaced: number; readonly forged: number };
  readonly #boasts: boolean;
  /** All proposed and decided blocks, by their hash in hex. */
  readonly #blocks = new Map<string, Block>();
  /** The view-changes of the honest members and the first one of each liar, by epoch and view, and then by node. */
  readonly #viewChanges = new Map<string, Map<number, SignedMessage<ViewChange>>>();
  #rivals: { readonly from: number; readonly builder: Rivals } | null = null;

  /** Takes over these nodes. Must see the cluster from its start. */
  constructor(cluster: Cluster, liars: readonly number[], random: Random) {
    this.#cluster = cluster;
    this.#liars = liars;
    this.#random = random;
    this.#mint = new Mint(cluster, liars, random);
    this.#shares = { replaced: random.pick([0.3, 0.7, 1]), forged: random.pick([0, 0.1, 0.5]) };
    this.#boasts = random.chance(0.3);

    const { tamper } = cluster;
    for (const liar of liars) cluster.byzantine.add(liar);
    cluster.tamper = (from, to, original) => {
      const message = tamper === null ? original : tamper(from, to, original);
      return message !== null && liars.includes(from) ? this.#rewrite(from, to, message) : message;
    };
    cluster.stepTaps.push((_, { send, deliver }) => {
      const proposed = send.flatMap(({ message }) => (message.kind === 'pre-prepare' ? message : []));
      for (const { block } of [...proposed, ...deliver]) this.#blocks.set(toHex(block.hash), block);
    });
    cluster.network.taps.push({
      sent: (from, _to, signed) => this.#overhear(from, signed),
      arrived: (from, to, { message }) => {
        const isAnswered = message.kind === 'fetch-blocks' && liars.includes(to) && this.#replaces();
        if (isAnswered) this.#answerWithBlocks(to, from, message.from);
      },
    });
    this.#sendUnasked();
  }

  /** Sends a forged answer to a request that nobody has made, and schedules the next one. */
  #sendUnasked(): void {
    const cluster = this.#cluster;
    const random = this.#random;
    cluster.after(1 + random.exponential(UNASKED_MS), () => this.#sendUnasked());
    const liar = cluster.nodes[random.pick(this.#liars)]!;
    if (liar.core === null || liar.disk.head === 0) return;

    const { epoch } = liar.epoch;
    const to = random.pick(cluster.live());
    const height = asHeight(random.between(Math.max(1, liar.disk.head - ANSWER_BLOCKS_MAX), liar.disk.head));
    const empty = { nonce: new Uint8Array(32), commit: null, prepared: null, stable: null, asked: null };
    const message = random.pick<ReplicaMessage | null>([
      { kind: 'standing', epoch, ...empty },
      liar.answer({ kind: 'fetch-checkpoint' }),
      liar.answer({ kind: 'fetch-block', height, hash: liar.disk.decided.get(height)?.hash ?? liar.epoch.hash }),
    ]);
    const counterfeit = message && this.#counterfeitOf(liar.id, message, true);
    if (counterfeit !== null) this.#send(liar.id, to, counterfeit);
  }

  #replaces(): boolean {
    return this.#random.chance(this.#shares.replaced);
  }

  #forges(): boolean {
    return this.#random.chance(this.#shares.forged);
  }

  #overhear(from: number, signed: SignedMessage<ReplicaMessage>): void {
    if (this.#cluster.byzantine.has(from)) return;
    this.#mint.overhear(signed);

    const { message } = signed;
    if (message.kind !== 'view-change') return;
    const known = this.#viewChangesFor(message);
    if (known.has(from)) return;
    known.set(from, { ...signed, message });

    const liars = this.#liars.filter((liar) => this.#cluster.nodes[liar]!.core?.explain().epoch === message.epoch);
    for (const liar of liars) this.#joinViewChange(liar, message);
  }

  /** A new-view has the first quorum that arrives, so a liar asks as soon as an honest member does. */
  #joinViewChange(liar: number, { epoch, view }: ViewChange): void {
    const cluster = this.#cluster;
    const known = this.#viewChangesFor({ epoch, view });
    const sendToAll = (counterfeit: Counterfeit) => {
      for (const to of cluster.live()) this.#send(liar, to, counterfeit);
    };
    if (!known.has(liar)) {
      const own = this.#drawViewChange({ epoch, view }, false);
      known.set(liar, cluster.sign(asReplicaId(liar), own.message));
      sendToAll(own);
    }

    // The liar opens the view before its primary can, even if another member is that primary.
    if (known.size < quorumsOf(cluster.nodes[liar]!.epoch).quorum || !this.#random.chance(USURPED_SHARE)) return;
    const newView = { kind: 'new-view', epoch, view, viewChanges: [] } as const;
    sendToAll(this.#drawNewView(liar, newView, this.#random.chance(0.7)));
  }

  #viewChangesFor({ epoch, view }: Pick<ViewChange, 'epoch' | 'view'>): Map<number, SignedMessage<ViewChange>> {
    const known = this.#viewChanges.get(`${epoch} ${view}`) ?? new Map();
    this.#viewChanges.set(`${epoch} ${view}`, known);
    return known;
  }

  /** Returns what leaves in place of a message of a liar's core. Null if a counterfeit has left instead. */
  #rewrite(liar: number, to: number, message: ReplicaMessage): ReplicaMessage | null {
    if (message.kind === 'status')
      return this.#boasts ? { ...message, height: asHeight(message.height + BOAST_BLOCKS) } : message;

    const counterfeit = this.#replaces() ? this.#counterfeitOf(liar, message, this.#forges()) : null;
    if (counterfeit !== null) this.#send(liar, to, counterfeit);

    // Two different view-changes would prove the liar's guilt.
    if (message.kind === 'view-change') return this.#viewChangesFor(message).get(liar)?.message ?? message;
    return counterfeit === null || counterfeit.isForged ? message : null;
  }

  #counterfeitOf(liar: number, message: ReplicaMessage, forges: boolean): Counterfeit | null {
    switch (message.kind) {
      case 'view-change':
        return forges ? this.#drawViewChange(message, true) : null;
      case 'standing': {
        const view = asView(1 + this.#cluster.nodes[liar]!.core!.explain().view); // a liar that sends has a core
        const { message: shown, isForged } = this.#drawViewChange({ epoch: message.epoch, view }, forges);
        return { message: { ...message, commit: shown.commit, prepared: shown.prepared }, isForged };
      }
      case 'new-view':
        return this.#drawNewView(liar, message, forges);
      case 'block-data': {
        const { bundles } = this.#random.pick([...this.#blocks.values()]);
        const digestsOf = (block: Pick<Block, 'bundles'>) => block.bundles.map(({ digest }) => toHex(digest)).join();
        const isForged = digestsOf({ bundles }) !== digestsOf(message.block);
        return { message: { ...message, block: { ...message.block, bundles } }, isForged };
      }
      case 'checkpoint-proof':
        return this.#forgeCheckpointProof(message);
      case 'state-chunk':
        return this.#swapChunk(liar, message);
      default:
        return null;
    }
  }

  // ---- view changes -------------------------------------------------------------------------------------------------

  #drawViewChange({ epoch, view }: Pick<ViewChange, 'epoch' | 'view'>, mayForge: boolean): Counterfeit<ViewChange> {
    const random = this.#random;
    const [commit = null, prepared = null] = (['commit', 'prepare'] as const).map((phase) => {
      const all = this.#mint.findRecent((at) => at.epoch === epoch && at.view < view);
      const genuine = all.filter((certificate) => certificate.phase === phase);
      const highest = genuine.toSorted((a, b) => b.height - a.height)[0];
      if (mayForge && all.length > 0 && random.chance(0.6)) return this.#forgeLike(random.pick(all), phase, view);
      return random.pick([null, highest, highest, genuine.at(-1), random.pick(genuine)]);
    });

    const isMisplaced = (certificate: Certificate | null, phase: Certificate['phase']) =>
      this.#mint.isForged(certificate) || (certificate?.phase ?? phase) !== phase;
    const isForged = isMisplaced(commit, 'commit') || isMisplaced(prepared, 'prepare');
    return { message: { kind: 'view-change', epoch, view, commit, prepared }, isForged };
  }

  /** Returns a genuine certificate of the wrong phase, or a forged one for this phase and a view below `view`. */
  #forgeLike(genuine: Certificate, phase: Certificate['phase'], view: View): Certificate {
    if (genuine.phase !== phase && this.#random.chance(0.3)) return genuine;
    const { epoch, height, hash } = genuine;
    return this.#mint.forge({ phase, epoch, view: this.#random.pick([genuine.view, asView(view - 1)]), height, hash });
  }

  #drawNewView(liar: number, message: NewView, forges: boolean): Counterfeit {
    const random = this.#random;
    const { quorum } = quorumsOf(this.#cluster.nodes[liar]!.epoch);
    const lockedView = (signed: SignedMessage<ViewChange>) => signed.message.prepared?.view ?? -1;
    const known = random.shuffled([...this.#viewChangesFor(message).values()]);
    if (random.chance(0.5)) known.sort((a, b) => lockedView(a) - lockedView(b));

    const chosen = known.length >= quorum ? known.slice(0, quorum) : message.viewChanges;
    if (!forges) return { message: { ...message, viewChanges: chosen }, isForged: false };

    // The last view-change is missing, or something invalid stands in for it.
    const own = this.#cluster.sign(asReplicaId(liar), this.#drawViewChange(message, false).message);
    const others = chosen.filter(({ sender }) => sender !== own.sender).slice(0, quorum - 1);
    const [dropped, ...rest] = others;
    const earlier = [...this.#viewChangesFor({ ...message, view: asView(message.view - 1) }).values()];
    const invalid = this.#drawViewChange(message, true);
    const viewChanges = random.pick([
      others,
      [...rest, own, own],
      [...rest, own, { ...own, sender: dropped!.sender }], // a quorum has at least three
      [...rest, own, ...earlier.filter(({ sender }) => sender === dropped!.sender)],
      invalid.isForged ? [...others, this.#cluster.sign(asReplicaId(liar), invalid.message)] : others,
    ]);
    return { message: { ...message, viewChanges }, isForged: true };
  }

  // ---- catch-up -----------------------------------------------------------------------------------------------------

  #answerWithBlocks(liar: number, to: number, from: number): void {
    const chain = this.#findChain(from);
    if (chain.length === 0) return;

    const rivals = this.#buildRivals(chain);
    for (let i = 0; i < ANSWERS; i++) this.#send(liar, to, this.#drawAnswer(chain, rivals));
  }

  /** Returns the decided blocks from this height on, and then undecided ones that extend them. All have one epoch. */
  #findChain(from: number): Block[] {
    const chain: Block[] = [];
    for (let height = from; chain.length < ANSWER_BLOCKS_MAX; height++) {
      const decided = this.#blocks.get(this.#cluster.chain.get(height) ?? '');
      const parent = chain.length === 0 ? this.#cluster.chain.get(height - 1) : toHex(chain.at(-1)!.hash);
      const block = decided ?? [...this.#blocks.values()].findLast(({ header }) => toHex(header.parent) === parent);
      const isReached = block !== undefined && this.#cluster.epochs.contextOf(block.header.epoch) !== undefined;
      if (!isReached || block.header.epoch !== (chain[0] ?? block).header.epoch) break;
      chain.push(block);
    }
    return chain;
  }

  /** Returns a valid chain that leaves the decided one at the first of these blocks, as far as one can be built. */
  #buildRivals(chain: readonly Block[]): Block[] {
    const { height: from } = chain[0]!.header; // the chain is not empty
    if (this.#rivals?.from !== from) {
      const builder = new Rivals(this.#cluster.genesis);
      for (const block of this.#blocks.values()) builder.know(block);
      builder.follow({ get: (height) => (height < from ? this.#cluster.chain.get(height) : undefined) });
      this.#rivals = { from, builder };
    }

    const { builder } = this.#rivals;
    return chain.map((block) => builder.of(block, block.header.proposer) ?? block);
  }

  #drawAnswer(chain: readonly Block[], rivals: readonly Block[]): Counterfeit {
    const random = this.#random;
    const count = random.between(1, chain.length);
    const lower = random.pick([rivals, rivals, chain]);
    const upper = random.pick([rivals, rivals, chain]);
    const split = random.between(1, count);
    const entries = [...lower.slice(0, split), ...upper.slice(split, count)].map((block, i) => {
      const hasCertificate = random.chance(i === count - 1 ? 0.9 : 0.1);
      return { block, certificate: hasCertificate ? this.#drawCertificate(block, chain[i]!, chain) : null };
    });

    // A tail has only headers, and only its last certificate.
    const { certificate } = entries.at(-1)!; // there is at least one
    const blocks = entries.slice(0, certificate === null ? count : random.between(1, count));
    const links = entries.slice(blocks.length).map(({ block }) => block.headerBytes);
    const tail = links.length > 0 && certificate !== null ? { links, certificate } : null;

    const isLinked = entries.every(
      ({ block }, i) => i === 0 || equalBytes(block.header.parent, entries[i - 1]!.block.hash),
    );
    const areProved = [...blocks, ...entries.slice(-1)].every(({ block, certificate: proof }) =>
      proof === null
        ? true
        : !this.#mint.isForged(proof) && proof.phase === 'commit' && equalBytes(proof.hash, block.hash),
    );
    return { message: { kind: 'blocks', blocks, tail }, isForged: !isLinked || !areProved || certificate === null };
  }

  /** Draws a certificate for a block, in whose place the true chain has `original`. */
  #drawCertificate({ header, hash }: Block, original: Block, chain: readonly Block[]): Certificate {
    const findFor = (phase: Certificate['phase'], block: Block) =>
      this.#mint.findFor(phase, { height: block.header.height, hash: block.hash });
    const genuine = findFor('commit', original);
    const others = [findFor('prepare', original), findFor('commit', this.#random.pick(chain))];

    const position = { epoch: header.epoch, view: genuine?.view ?? asView(0), height: header.height, hash };
    return (
      this.#random.pick([genuine, genuine, ...others, null, null]) ?? this.#mint.forge({ ...position, phase: 'commit' })
    );
  }

  #forgeCheckpointProof(message: CheckpointProof): Counterfeit {
    const { checkpoint } = message;
    const other = this.#random.pick([...this.#blocks.values()]);
    const { hash, headerBytes, header } = other;
    const variants: CheckpointProof[] = [
      { ...message, checkpoint: this.#mint.forgeSignatures(checkpoint, []) },
      { ...message, checkpoint: { ...checkpoint, stateDigest: hash } },
    ];
    const certified = this.#blocks.get(toHex(checkpoint.hash));
    if (certified !== undefined) variants.push({ ...message, headerBytes: spoilt(certified).headerBytes });
    if (!equalBytes(hash, checkpoint.hash)) {
      const moved = { ...checkpoint, hash, height: header.height, logRoot: header.logRoot };
      variants.push({ ...message, headerBytes }, { ...message, headerBytes, checkpoint: moved });
    }
    return { message: this.#random.pick(variants), isForged: true };
  }

  /** The core checks a chunk, and not the verifier. So only the checks of safety judge what follows. */
  #swapChunk(liar: number, message: StateChunk): Counterfeit | null {
    const chunk = this.#random.between(0, STATE_CHUNKS - 1);
    const other = this.#cluster.nodes[liar]!.answer({ kind: 'fetch-state', height: message.height, chunk });
    if (other?.kind !== 'state-chunk') return null;

    const proof = this.#random.pick([message.proof, other.proof]);
    return { message: { ...message, bytes: other.bytes, proof }, isForged: false };
  }

  // ---- frames -------------------------------------------------------------------------------------------------------

  /** Sends the message if the receiver's decoder accepts it. Fails if the receiver's verifier accepts a forgery. */
  #send(liar: number, to: number, { message, isForged }: Counterfeit): void {
    const cluster = this.#cluster;
    const { epoch, core } = cluster.nodes[to]!;
    if (core === null || cluster.byzantine.has(to) || cluster.nodes[liar]!.epoch.epoch !== epoch.epoch) return;

    const limits = { sha256: native.sha256, parameters: epoch.parameters };
    const decoded = decodeReplicaPayload(message.kind, encodePayload(message), limits);
    if (isRefusal(decoded)) return;

    const signed = cluster.sign(asReplicaId(liar), decoded);
    if (isForged && !isRefusal(cluster.epochs.verify(epoch.epoch, signed)))
      fail('forgeries-are-refused', `node-${to} accepts a forged \`${message.kind}\` of node-${liar}`);
    cluster.network.send(asReplicaId(liar), asReplicaId(to), signed);
  }
}
