// Finds guilty members and proves their guilt. The audit collects all signed statements: votes from certificates,
// view-changes, new-views and evidence. Two conflicting statements of one key (conflict.ts) are a proof. So is one vote
// for a block that extends the end of its epoch. Nothing else counts, so no member is accused for what others signed.
//
// Two certified blocks at one height need more than f culprits. If both were decided in one view, every signer of both
// certificates voted for two chains (PBFT-PP-9). Two quorums share more than f members (base/quorum.ts). If the views
// differ, every signer of the earlier commit had to show its prepared certificate in each later view-change. The first
// new-view that leads to another chain holds a quorum of view-changes. More than f of their senders signed the commit
// and hide it, or show a certificate of the same view for another chain. So this case needs those new-views (ADR 1;
// Sheng et al., BFT Protocol Forensics, CCS 2021).
//
// Old keys can continue an epoch after its end. Each key in such a certificate voted for a descendant of the epoch's
// last block. The headers between the two blocks prove this, regardless of the views (EVD-6).
//
// A replica's id is valid for one epoch, so statements are grouped by key. Every offence and every fork belongs to one
// epoch. Only an epoch's first block extends another epoch, so the same members certify both branches of a fork.

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import type { Certificate } from '../base/certificate.ts';
import { byzantineQuorums } from '../base/quorum.ts';
import {
  asEpoch,
  asHeight,
  asView,
  type Epoch,
  type Hash,
  type Height,
  type Member,
  type View,
} from '../base/types.ts';
import { blockHash, decodeHeader } from '../chain/block.ts';
import type { EpochDocument } from '../epoch/document.ts';
import { encodePayload, LINKS_MAX } from '../wire/codec.ts';
import { isRefusal } from '../wire/refusal.ts';
import type {
  PbftPledge,
  ReplicaMessage,
  SignedMessage,
  Verified,
  ViewChange,
  Vote,
} from '../wire/replica-messages.ts';
import { type Conflict, deniesCommit, positionName, votesOfOneView } from './conflict.ts';
import { type EpochChain, epochAfter } from './epoch-chain.ts';
import type { EpochProof } from './epoch-proof.ts';
import {
  asPledge,
  buildAfterEndEvidence,
  buildEvidence,
  EVIDENCE_HEADERS_MAX,
  type EvidenceContext,
  type EvidencePiece,
  encodeEvidence,
  epochDocumentOf,
  type ProvenEvidence,
  verifyEvidence,
} from './evidence.ts';
import type { VerifyRefusal } from './verify-certificate.ts';

/** One certified branch of a fork, starting at the first block that differs. */
export interface Branch {
  /** The names of the files that hold the branch. */
  readonly sources: readonly string[];
  /** The hash of the branch's block at the height of the fork. */
  readonly hash: Hash;
  /**
   * Verified commit certificates from that height on, in ascending order. Never empty: the first one proves the block.
   */
  readonly certificates: readonly Certificate[];
  /** Consecutive headers from that height on, in ascending order. Empty if unavailable. */
  readonly headers: readonly Bytes[];
  /** The branch's epoch chain. Defaults to the audit's own. */
  readonly epochs?: EpochChain | undefined;
}

/** Two or more certified histories that differ from `height` on. */
export interface Fork {
  readonly height: Height;
  /** At least two. */
  readonly branches: readonly Branch[];
}

/** Blocks that extend a block with a control transaction, within the same epoch. Anybody may have certified them. */
export interface Continuation {
  /** The block that ended the epoch. The audit checks its control transaction. */
  readonly end: Pick<EpochProof, 'headerBytes' | 'control'>;
  /** Consecutive headers from the block after `end` on, in ascending order. */
  readonly headers: readonly Bytes[];
}

/** A member whose guilt is proved, with the proofs. */
export interface Culprit {
  /** The epoch of the offence. A member that is guilty in two epochs is listed twice. */
  readonly epoch: Epoch;
  readonly member: Member;
  /** The chain that proves the epoch. Undefined if the genesis document is enough. */
  readonly epochs: EpochChain | undefined;
  /** At most `PROOFS_PER_MEMBER_MAX` proofs. Each is sufficient alone. */
  readonly proofs: readonly { readonly conflict: Conflict; readonly piece: Bytes }[];
}

/**
 * Data that would identify more culprits of a fork. `new-views`: those that opened the views from..to, of which `given`
 * are already available. `blocks`: the blocks from..to on the branches that are known only by a certificate.
 */
export type Need =
  | {
      readonly what: 'new-views';
      readonly epoch: Epoch;
      readonly from: View;
      readonly to: View;
      readonly given: readonly View[];
    }
  | { readonly what: 'blocks'; readonly epoch: Epoch; readonly from: Height; readonly to: Height };

/** The result of an audit: the guilty members, and the data that would identify more. */
export interface AuditReport {
  /** The epoch of the fork or, without a fork, the last known epoch. */
  readonly epoch: Epoch;
  /** `f` and `n` refer to that epoch. */
  readonly f: number;
  readonly n: number;
  readonly fork: Fork | null;
  /** Sorted by epoch, then by member. */
  readonly culprits: readonly Culprit[];
  /**
   * clean: no guilt is proved.
   * guilty: culprits were found; for a fork, at least f+1 in its epoch.
   * too-few: there is a fork, but the input identifies fewer than f+1 culprits.
   */
  readonly verdict: 'clean' | 'guilty' | 'too-few';
  /** Empty unless the verdict is `too-few`. */
  readonly needs: readonly Need[];
}

export const PROOFS_PER_MEMBER_MAX = 16;

/** A statement with the key that signed it. */
type AttributedStatement<Pledge extends PbftPledge = PbftPledge> = SignedMessage<Pledge> & {
  readonly member: Member;
  /** In hex. */
  readonly key: string;
  readonly epochs: EpochChain | undefined;
};

interface Guilt extends Pick<Culprit, 'epoch' | 'member' | 'epochs'> {
  /** One proof for each offence name. */
  readonly proofs: Map<string, Culprit['proofs'][number]>;
}

/**
 * Collects signed statements of PBFT members, and names the members whose statements prove an offence. Add
 * certificates, messages and evidence, then call `report`.
 *
 * The audit refuses nothing, because the caller must have verified all input. Input that was not verified can make any
 * method throw InvariantViolation.
 */
export class Audit {
  readonly #context: EvidenceContext;
  /** The first statement of each key at each position. */
  readonly #firstStatements = new Map<string, AttributedStatement>();
  /** By key, in hex. */
  readonly #votes = new Map<string, AttributedStatement<Vote>[]>();
  readonly #viewChanges = new Map<string, AttributedStatement<ViewChange>[]>();
  readonly #newViews = new Map<Epoch, Set<View>>();
  readonly #continuations: (Continuation & { readonly epoch: Epoch })[] = [];
  /** By epoch and key. */
  readonly #guilt = new Map<string, Guilt>();

  constructor(context: EvidenceContext) {
    this.#context = context;
  }

  /** Adds each signature of a certificate as a vote. The certificate must have been verified against `epochs`. */
  addCertificate({ phase, epoch, view, height, hash, signatures }: Certificate, epochs = this.#context.epochs): void {
    if (phase === 'decided') return; // a crash-fault proof is not a vote
    const message: Vote = { kind: phase, epoch, view, height, hash };
    const payload = encodePayload(message);
    for (const { replica, signature } of signatures)
      this.#recordPledge({ sender: replica, message, payload, signature }, epochs);
  }

  /** Adds a verified message and the statements inside it. Ignores messages that are not pledges. */
  addStatement(signed: Verified<ReplicaMessage>, epochs = this.#context.epochs): void {
    const pledge = asPledge(signed);
    if (pledge === null) return;

    this.#recordPledge(pledge, epochs);
    const { message } = pledge;
    if (message.kind === 'view-change') this.#addCarriedCertificates(message, epochs);
    if (message.kind !== 'new-view') return;

    const views = this.#newViews.get(message.epoch) ?? new Set();
    this.#newViews.set(message.epoch, views.add(message.view));
    for (const each of message.viewChanges) {
      this.#recordPledge(each, epochs);
      this.#addCarriedCertificates(each.message, epochs);
    }
  }

  /** Adds a verified piece of evidence. The certificates inside its statements have not been verified. */
  addEvidence(
    piece: Bytes,
    { first, second, conflict }: Pick<ProvenEvidence, 'first' | 'second' | 'conflict'>,
    epochs = this.#context.epochs,
  ): void {
    this.#recordPledge(first, epochs);
    if (second !== null) this.#recordPledge(second, epochs);
    // Only the piece holds the headers that prove the offence.
    const name = headerOffenceKey(conflict);
    if (name !== null) this.#recordProof(this.#attributeToSigner(first, epochs), name, { conflict, piece });
  }

  /** [EVD-6] Adds blocks whose voters are all guilty. Ignores them if the block below them did not end its epoch. */
  addContinuation(continuation: Continuation, epochs = this.#context.epochs): void {
    const { crypto } = this.#context;
    const { headerBytes, control } = continuation.end;
    const header = decodeHeader(headerBytes);
    const document = header === undefined ? undefined : epochDocumentOf({ ...this.#context, epochs }, header.epoch);
    if (header === undefined || document === undefined) return;

    const hash = blockHash(crypto.sha256, headerBytes);
    if (isRefusal(epochAfter(crypto, document, { header, hash, control }))) return;
    this.#continuations.push({ ...continuation, epoch: document.epoch });
  }

  /**
   * [EVD-5] Reports the culprits, based on all input so far.
   * @throws InvariantViolation if some input was not verified, or if the epoch has fewer than four members
   */
  report(fork: Fork | null): AuditReport {
    const branches = fork?.branches ?? [];
    for (const { certificates, epochs } of branches)
      for (const certificate of certificates) this.addCertificate(certificate, epochs);

    this.#proveDeniedCommits();
    this.#proveVotesAfterEnd();
    if (fork !== null) this.#proveVotesOnTwoChains(fork);

    const { genesis, epochs } = this.#context;
    const epoch = fork === null ? (epochs?.last.epoch ?? asEpoch(0)) : epochOf(fork);
    const members = (branches[0]?.epochs ?? epochs)?.at(epoch)?.members ?? genesis.initial.members;
    const { f, oneHonest } = byzantineQuorums(members.length);
    const culprits = [...this.#guilt.values()]
      .sort((a, b) => a.epoch - b.epoch || a.member.id - b.member.id)
      .map(({ proofs, ...whose }): Culprit => ({ ...whose, proofs: [...proofs.values()] }));

    const summary = { epoch, f, n: members.length, fork, culprits };
    if (fork === null) return { ...summary, verdict: culprits.length > 0 ? 'guilty' : 'clean', needs: [] };
    const isEnough = culprits.filter((each) => each.epoch === epoch).length >= oneHonest;
    if (isEnough) return { ...summary, verdict: 'guilty', needs: [] };
    return { ...summary, verdict: 'too-few', needs: this.#listMissingData(fork) };
  }

  #addCarriedCertificates({ commit, prepared }: ViewChange, epochs: EpochChain | undefined): void {
    for (const certificate of [commit, prepared]) if (certificate !== null) this.addCertificate(certificate, epochs);
  }

  #attributeToSigner<Pledge extends PbftPledge>(
    signed: SignedMessage<Pledge>,
    epochs: EpochChain | undefined,
  ): AttributedStatement<Pledge> {
    const { members } = epochs?.at(signed.message.epoch) ?? this.#context.genesis.initial;
    const member = members[signed.sender];
    assert(member !== undefined, 'what was verified is signed by a member');
    return { ...signed, member, key: toHex(member.publicKey), epochs };
  }

  #recordPledge(signed: SignedMessage<PbftPledge>, epochs: EpochChain | undefined): void {
    const attributed = this.#attributeToSigner(signed, epochs);
    const { key, message, payload } = attributed;
    const position = `${key} ${positionName(message)}`;
    const before = this.#firstStatements.get(position);
    if (before !== undefined && equalBytes(before.payload, payload)) return;

    if (before === undefined) this.#firstStatements.set(position, attributed);
    else this.#proveConflict(positionName(message), before, attributed);

    if (message.kind === 'commit' || message.kind === 'prepare')
      getOrCreateList(this.#votes, key).push({ ...attributed, message });
    if (message.kind === 'view-change') getOrCreateList(this.#viewChanges, key).push({ ...attributed, message });
  }

  #proveDeniedCommits(): void {
    for (const [key, viewChanges] of this.#viewChanges)
      for (const commit of this.#votes.get(key) ?? []) {
        if (commit.message.kind !== 'commit') continue;
        const denial = viewChanges.find(({ message }) => deniesCommit(message, commit.message));
        if (denial !== undefined) this.#proveConflict(`denied ${positionName(commit.message)}`, commit, denial);
      }
  }

  /**
   * Finds votes of one key in one view for two branches, at any heights. The headers prove that the branches diverge.
   */
  #proveVotesOnTwoChains({ branches }: Fork): void {
    const { sha256 } = this.#context.crypto;
    const positions = new Map<string, { readonly branch: number; readonly index: number }>();
    for (const [branch, { headers }] of branches.entries())
      for (const [index, bytes] of headers.entries()) positions.set(toHex(blockHash(sha256, bytes)), { branch, index });

    for (const votes of this.#votes.values()) {
      const located = votes.flatMap((vote) => {
        const position = positions.get(toHex(vote.message.hash));
        return position === undefined ? [] : { vote, ...position };
      });

      for (const [i, a] of located.entries())
        for (const b of located.slice(i + 1)) {
          if (a.branch === b.branch || votesOfOneView(a.vote, b.vote) === null) continue;
          if (positionName(a.vote.message) === positionName(b.vote.message)) continue; // proved already

          const [low, high] = a.index <= b.index ? [a, b] : [b, a];
          if (high.index - low.index > LINKS_MAX) continue;
          // The index came from `branches`.
          const links = branches[high.branch]!.headers.slice(low.index + 1, high.index + 1);
          this.#proveConflict(twoChainsKey(low.vote.message), low.vote, high.vote, links);
        }
    }
  }

  #proveVotesAfterEnd(): void {
    const { sha256 } = this.#context.crypto;
    for (const { epoch, end, headers } of this.#continuations) {
      const chain = [end.headerBytes, ...headers].slice(0, EVIDENCE_HEADERS_MAX);
      const positions = new Map(chain.slice(1).map((bytes, index) => [toHex(blockHash(sha256, bytes)), index + 2]));
      for (const vote of [...this.#votes.values()].flat()) {
        const count = positions.get(toHex(vote.message.hash));
        const name = afterEndKey(vote.message);
        if (count === undefined || vote.message.epoch !== epoch || this.#isProved(name, vote)) continue;

        const { control } = end;
        const piece = buildAfterEndEvidence(this.#signersOf(vote), vote, { control, headers: chain.slice(0, count) });
        // The proof fails only if the vote is from another history, with other members in this epoch.
        this.#verifyAndRecordProof(piece, name, vote);
      }
    }
  }

  /**
   * Keeps two conflicting statements as a proof against their key, unless the offence of this name is already proved.
   */
  #proveConflict(name: string, a: AttributedStatement, b: AttributedStatement, links: readonly Bytes[] = []): void {
    if (this.#isProved(name, a)) return;
    // If an epoch has two ends, the same key may have a different id in each successor.
    const other = { ...b, sender: a.sender };
    const refused = this.#verifyAndRecordProof(buildEvidence(this.#signersOf(a), a, other, links), name, a);
    assert(refused === null, () => `what conflicts is evidence: ${JSON.stringify(refused)}`);
  }

  #signersOf({ epochs, message }: AttributedStatement): Pick<EpochDocument, 'chainId' | 'members'> {
    const { genesis } = this.#context;
    const { members } = epochs?.at(message.epoch) ?? genesis.initial;
    return { chainId: genesis.chainId, members };
  }

  #isProved(name: string, attributed: AttributedStatement): boolean {
    const known = this.#guilt.get(culpritKey(attributed))?.proofs;
    return known !== undefined && (known.size >= PROOFS_PER_MEMBER_MAX || known.has(name));
  }

  /** Verifies and keeps the evidence. Returns null on success. */
  #verifyAndRecordProof(evidence: EvidencePiece, name: string, attributed: AttributedStatement): VerifyRefusal | null {
    const { genesis, crypto } = this.#context;
    const piece = encodeEvidence(evidence);
    const proven = verifyEvidence(piece, { genesis, crypto, epochs: attributed.epochs });
    if ('refused' in proven) return proven;
    this.#recordProof(attributed, name, { conflict: proven.conflict, piece });
    return null;
  }

  #recordProof(attributed: AttributedStatement, name: string, proof: Culprit['proofs'][number]): void {
    const { message, member, epochs } = attributed;
    const guilt = this.#guilt.get(culpritKey(attributed)) ?? {
      epoch: message.epoch,
      member,
      epochs,
      proofs: new Map(),
    };
    this.#guilt.set(culpritKey(attributed), guilt);
    if (guilt.proofs.size < PROOFS_PER_MEMBER_MAX && !guilt.proofs.has(name)) guilt.proofs.set(name, proof);
  }

  /**
   * Returns the data that would identify more culprits. Two branches that were decided in one view need no new-views,
   * and their first certificates lie within LINKS_MAX blocks (WIRE-23).
   */
  #listMissingData(fork: Fork): Need[] {
    const { branches } = fork;
    const epoch = epochOf(fork);
    const needs = new Map<string, Need>();
    for (const [index, a] of branches.entries())
      for (const b of branches.slice(index + 1)) {
        const one = a.certificates[0]!;
        const other = b.certificates[0]!; // never empty
        const [low, high] = sortPair(one.view, other.view);

        // Ask for blocks first: with them one vote may be enough, regardless of the views (EVD-6).
        if ((a.headers.length === 0 || b.headers.length === 0) && one.height !== other.height) {
          const [from, to] = sortPair(one.height, other.height);
          needs.set(`blocks ${from} ${to}`, { what: 'blocks', epoch, from: asHeight(from), to: asHeight(to) });
        }

        if (low !== high) {
          const given = this.#knownNewViews(epoch, low, high);
          needs.set(`${low} ${high}`, { what: 'new-views', epoch, from: asView(low + 1), to: asView(high), given });
        }
      }
    return [...needs.values()];
  }

  #knownNewViews(epoch: Epoch, above: number, to: number): View[] {
    return [...(this.#newViews.get(epoch) ?? [])].filter((view) => view > above && view <= to).sort((a, b) => a - b);
  }
}

/** Returns the epoch that certified both branches. No block of another epoch can be at the height of the fork. */
const epochOf = ({ branches }: Fork): Epoch =>
  asEpoch(Math.min(...branches.map(({ certificates }) => certificates[0]!.epoch))); // never empty

const sortPair = (a: number, b: number): readonly [number, number] => (a <= b ? [a, b] : [b, a]);

const culpritKey = ({ key, message }: AttributedStatement): string => `${message.epoch} ${key}`;

/** Names the offence of votes on two chains. The name has only the view, because one proof for a view is enough. */
const twoChainsKey = ({ view }: { readonly view: View | null }): string => `split ${view}`;

/** Returns the name of an offence whose proof needs headers. Null if the statements are enough. */
function headerOffenceKey(conflict: Conflict): string | null {
  if (conflict.offence === 'two-chains') return twoChainsKey(conflict);
  return conflict.offence === 'vote-after-end' ? afterEndKey(conflict) : null;
}

/** Names the offence of a vote after an epoch's end. One proof for an epoch is enough. */
const afterEndKey = ({ epoch }: { readonly epoch: Epoch }): string => `after-end ${epoch}`;

function getOrCreateList<Value>(map: Map<string, Value[]>, key: string): Value[] {
  let list = map.get(key);
  if (list === undefined) {
    list = [];
    map.set(key, list);
  }
  return list;
}
