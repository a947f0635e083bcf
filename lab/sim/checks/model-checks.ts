// Checks that each message of an honest PBFT replica is a step of the proved models (docs/explain/proof.md). The proof
// is about a model, and says nothing about code that takes other steps. This file connects the two, and uses the names
// of the steps in test/proof/. A broken condition shows in far more runs than the fork that it could cause.
// world/cluster.ts keeps one instance for each epoch.
//
// The state is all that honest keys have sent in the epoch. No crash or lost memory erases that history. Faulty members
// are assumed to have signed everything, so they count for every quorum. A certificate therefore "exists" as soon as an
// adversary could assemble it, whether or not a replica has done so.
//
// The conditions of the steps:
//   prepare      The key has not left the view. The block is on one chain with the key's other prepares of the view,
//                extends a possible base of the view, and is within the horizon above a decided height.
//   commit       The key has not left the view, and a quorum has prepared the block in it.
//   view-change  A quorum has asked for the view before. The lock that the message shows is prepared, and is no
//                earlier than any commit of the key.
//   readmission  The bound covers the horizons above the locks that a quorum has answered with. A block above the
//                bound is decided in a view that the replica gives up.
// In quarantine a replica neither votes nor shows a lock.
//
// Example: of four members, node-3 is faulty, and only node-0 has prepared a block. If node-0 now commits, the check
// fails: with node-3 there can be two prepares, and a quorum is three.
//
// A replica counts as honest, except from the first of these events to the end of the run:
//   - The adversary controls the replica, has its key, or runs the key on a second host.
//   - A test signs a message in the replica's name.
//   - The replica's whole disk is rolled back, and the replica runs on without a quarantine.

import { toHex } from '../../../crypto/bytes.ts';
import { horizonAbove } from '../../../protocol/base/bounds.ts';
import { asHeight, type Hash } from '../../../protocol/base/types.ts';
import { decodeHeader } from '../../../protocol/chain/block.ts';
import type { Ready } from '../../../protocol/core.ts';
import type { EpochDocument } from '../../../protocol/epoch/document.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { fail } from '../failure.ts';
import { nodeOf } from '../membership.ts';
import { isAbove, type ViewAndHeight } from './durable.ts';

type VotedBlock = ViewAndHeight & { readonly hash: Hash };
type Phase = 'prepare' | 'commit';
/** A block in the tree of all blocks. */
type TreeBlock = { readonly height: number; parent: TreeBlock | null };
/** A block in a view, and the nodes that have voted for it. */
type Votes = ViewAndHeight & { readonly block: TreeBlock } & Readonly<Record<Phase, Set<number>>>;
/** The lowest lock height that each node has shown. Any of its answers may be the one that arrives. */
type Answers = Map<number, number>;

/** All that one key has signed in the epoch. */
interface Own {
  asked: number;
  committed: ViewAndHeight;
  /** By view: the lock of the view-change, and the highest prepared block. */
  readonly shown: Map<number, ViewAndHeight>;
  readonly tips: Map<number, TreeBlock>;
}

/** The state of the model for one epoch. Nodes have their permanent numbers. */
export class ModelChecks {
  readonly #document: EpochDocument;
  readonly #isFaulty: (node: number) => boolean;
  readonly #mayFork: () => boolean;
  readonly #blocks = new Map<string, TreeBlock>();
  readonly #positions = new Map<string, Votes>();
  /** The values of `#positions`. Searches begin with the newest. */
  readonly #votes: Votes[] = [];
  /** The start block, which counts as decided before view 0. */
  readonly #start: Votes;
  readonly #members: Map<number, Own>;
  /** The nodes in quarantine that have not yet asked their guard for readmission. */
  readonly #quarantined = new Set<number>();
  /** The answers that each node has got since its start. Its epoch may end while its guard records a readmission. */
  readonly #answers = new Map<number, Answers>();
  /** A nonce belongs to the quarantine that used it first. */
  readonly #nonces = new Map<string, Answers | undefined>();

  constructor(document: EpochDocument, isFaulty: (node: number) => boolean, mayFork = () => false) {
    this.#document = document;
    this.#isFaulty = isFaulty;
    this.#mayFork = mayFork;
    const start = this.#at({ ...document.start, view: -1 });
    const own = (): Own => ({ asked: 0, committed: start, shown: new Map([[0, start]]), tips: new Map() });
    this.#start = start;
    this.#members = new Map(document.members.map(({ id }) => [nodeOf(document, id), own()]));
    for (const node of this.#members.keys()) for (const signers of [start.prepare, start.commit]) signers.add(node);
  }

  /** The step `forget`, if the node starts in quarantine. */
  started(node: number, isQuarantined: boolean): void {
    this.#answers.set(node, new Map());
    if (isQuarantined) this.#quarantined.add(node);
    else this.#quarantined.delete(node);
  }

  /** Learns the parents of the stored blocks, and checks the end of a quarantine. */
  stepped(node: number, { records, readmit, ended }: Pick<Ready, 'records' | 'readmit' | 'ended'>): void {
    // A core has encoded it.
    for (const record of records)
      if (record.type === 'block') this.#block(record).parent ??= this.#parentOf(decodeHeader(record.bytes.header)!);
    if (this.#isFaulty(node)) return;
    const answersAre = (fits: (height: number) => boolean) =>
      this.#isQuorum((other) => fits(this.#answers.get(node)?.get(other) ?? Infinity));
    if (ended?.endsQuarantine === true && !answersAre((height) => height < ended.next.start.height))
      this.#fail(node, 'ends its quarantine with an epoch that may have ended before the answers');
    if (readmit === null) return;
    if (!this.#quarantined.has(node)) this.#fail(node, 'returns without being in quarantine');
    const { view, height: bound, prepared } = readmit;
    if (!answersAre((height) => this.#horizon(height) <= bound))
      this.#fail(node, `returns with the bound ${bound}, which the answers of no quorum allow`);
    if (!this.#some('commit', (decided) => decided.height > bound && decided.view <= view))
      this.#fail(node, `gives up the views up to ${view}, which have decided nothing above its bound ${bound}`);
    if (prepared.height <= bound || !this.#has('prepare', this.#at(prepared)))
      this.#fail(node, `returns without a prepared certificate above its bound ${bound}`);
    this.#quarantined.delete(node);
  }

  /** Checks a message that the node has signed in this epoch. */
  said(node: number, message: ReplicaMessage): void {
    if (this.#isFaulty(node)) return;
    switch (message.kind) {
      case 'pre-prepare': {
        const { header, hash } = message.block;
        const votes = this.#at({ view: message.view, height: header.height, hash });
        votes.block.parent ??= this.#parentOf(header);
        return this.#vote(node, 'prepare', votes);
      }
      case 'prepare':
      case 'commit':
        return this.#vote(node, message.kind, this.#at(message));
      case 'view-change':
        return this.#viewChange(node, message.view, this.#at(message.prepared));
      case 'fetch-standing':
        if (!this.#nonces.has(toHex(message.nonce)))
          this.#nonces.set(toHex(message.nonce), this.#quarantined.has(node) ? this.#answers.get(node) : undefined);
        return;
      case 'standing': {
        const lock = this.#at(message.prepared);
        this.#showsLock(node, lock);
        const answers = this.#nonces.get(toHex(message.nonce));
        answers?.set(node, Math.min(lock.height, answers.get(node) ?? Infinity));
        return;
      }
      default:
        return;
    }
  }

  #viewChange(node: number, view: number, lock: Votes): void {
    const own = this.#members.get(node)!; // only a member has a core
    if (own.shown.get(view) === lock) return; // a retransmission
    this.#showsLock(node, lock);
    // [PBFT-VC-3] More than f liars can lead a replica to any view.
    if (!this.#isQuorum((_, other) => other.asked >= view - 1) && !this.#mayFork())
      this.#fail(node, `asks for view ${view} before a quorum has asked for view ${view - 1}`);
    own.asked = Math.max(own.asked, view);
    own.shown.set(view, lock);
  }

  #showsLock(node: number, lock: Votes): void {
    if (this.#quarantined.has(node)) this.#fail(node, 'shows a lock in quarantine');
    if (isAbove(this.#members.get(node)!.committed, lock) || !this.#has('prepare', lock))
      this.#fail(node, 'shows a lock that is not prepared, or is earlier than a commit of its key');
  }

  #vote(node: number, phase: Phase, votes: Votes): void {
    if (votes[phase].has(node)) return; // a retransmission
    const { view, height, block } = votes;
    const own = this.#members.get(node)!; // only a member has a core
    const must = (holds: boolean, problem: string) =>
      holds || this.#fail(node, `signs a ${phase} at height ${height} of view ${view} ${problem}`);
    must(!this.#quarantined.has(node), 'in quarantine');
    must(view >= own.asked, 'after it has left the view');
    if (phase === 'commit') {
      must(this.#has('prepare', votes), 'that no quorum has prepared');
      if (isAbove(votes, own.committed)) own.committed = votes;
    } else {
      const tip = own.tips.get(view);
      const extendsTip = tip !== undefined && leadsTo(tip, block);
      must(tip === undefined || extendsTip || leadsTo(block, tip), 'on a second chain');
      must(extendsTip || this.#hasBase(view, block), 'that extends no base of the view');
      must(
        this.#some('commit', (decided) => height <= this.#horizon(decided.height)),
        'beyond the horizon',
      );
      if (tip === undefined || extendsTip) own.tips.set(view, block);
    }
    votes[phase].add(node);
  }

  /** The steps `new-view` and `drop-base`: true if they can give the view a base that the block extends. */
  #hasBase(view: number, block: TreeBlock): boolean {
    const someBase = (fits: (base: TreeBlock) => boolean) =>
      this.#some('prepare', (base) => {
        const isNoEarlier = (lock: ViewAndHeight | undefined) => lock !== undefined && !isAbove(lock, base);
        return this.#isQuorum((_, { shown }) => isNoEarlier(shown.get(view))) && fits(base.block);
      });
    const isDropped = (base: TreeBlock) =>
      this.#some('commit', (decided) => {
        const shared = commonAncestor(decided.block, block);
        return shared !== null && !leadsTo(shared, base);
      });
    return someBase((base) => leadsTo(base, block)) || someBase(isDropped);
  }

  /** True if the condition holds for a quorum. Faulty members sign everything, so they count for every quorum. */
  #isQuorum(holds: (node: number, own: Own) => boolean): boolean {
    const n = this.#members.size;
    let count = 0;
    for (const [node, own] of this.#members) if (holds(node, own) || this.#isFaulty(node)) count += 1;
    return 2 * count > n + Math.floor((n - 1) / 3);
  }

  /** The steps `prepared` and `decided`: true if a certificate can exist. */
  #has(phase: Phase, votes: Votes): boolean {
    return this.#isQuorum((node) => votes[phase].has(node));
  }

  #some(phase: Phase, fits: (votes: Votes) => boolean): boolean {
    return this.#votes.findLastIndex((votes) => this.#has(phase, votes) && fits(votes)) >= 0;
  }

  #horizon(height: number): number {
    return horizonAbove(asHeight(height), this.#document.parameters);
  }

  /**
   * Returns the votes for a block in a view.
   * Null, the lock of a member that has prepared nothing, gives the start block.
   */
  #at(position: VotedBlock | null): Votes {
    if (position === null) return this.#start;
    const { view, height } = position;
    const key = `${view} ${toHex(position.hash)}`;
    let votes = this.#positions.get(key);
    if (votes === undefined) {
      votes = { view, height, block: this.#block(position), prepare: new Set(), commit: new Set() };
      this.#positions.set(key, votes);
      this.#votes.push(votes);
    }
    return votes;
  }

  #block({ height, hash }: Omit<VotedBlock, 'view'>): TreeBlock {
    const key = toHex(hash);
    if (!this.#blocks.has(key)) this.#blocks.set(key, { height, parent: null });
    return this.#blocks.get(key)!; // just set
  }

  #parentOf({ height, parent }: { readonly height: number; readonly parent: Hash }): TreeBlock {
    return this.#block({ height: height - 1, hash: parent });
  }

  #fail(node: number, what: string): never {
    fail('step-of-the-model', `node-${node} ${what}, in epoch ${this.#document.epoch}`);
  }
}

function commonAncestor(one: TreeBlock | null, other: TreeBlock | null): TreeBlock | null {
  let a = one;
  let b = other;
  while (a !== b && a !== null && b !== null) [a, b] = a.height > b.height ? [a.parent, b] : [a, b.parent];
  return a === b ? a : null;
}

const leadsTo = (ancestor: TreeBlock, block: TreeBlock): boolean => commonAncestor(ancestor, block) === ancestor;
