// The replicated state after the last decided block, and the rules that make the next block valid. This is the state of
// the ordering alone, and an application's state is not part of it. It has four parts:
//   - the head, which is the last decided block;
//   - the frontier of the Merkle tree over all blocks, which gives each header its log root;
//   - the client sessions, which order each bundle at most once (client-sessions.ts);
//   - the grants, which are the allowlist of a permissioned network (grants.ts).
//
// Several blocks are undecided at a time, and a view change may discard them. So validation never changes the state. It
// returns an `Extension`: the block, with the changes that the block would make. The caller keeps a `chain` of
// extensions, and passes it to each method. Discarding blocks then needs no undo.
//
//   extend(chain, block)   validates a proposed, fetched or replayed block
//   build(chain, bundles)  makes a block, and leaves out the bundles that would be invalid
//   apply(extension)       makes a decided block the new head
//   checkpoint()           forgets expired sessions, and hashes the state in 257 chunks
//
// Invariants:
//   - A block's validity depends only on the blocks below it, so all replicas agree on it. The block's time is checked
//     in wall-clock.ts, and the signatures of clients in verify/.
//   - The chain state believes nothing about authority or limits that it has not checked itself (BLK-12). A bundle may
//     have waited in a mempool or a lane since an epoch with other operators and other limits. Only facts about bytes
//     alone are remembered, such as "this key signed these bytes", and only for drafts and admissions.
//   - An epoch ends only if the function of an offline client accepts its last block (EPO-37).
//   - `extend` and `build` run each bundle through the same function. So no client can make an honest proposer build an
//     invalid block.
//   - The result is the same however many of the lower blocks are already decided here.
//   - A valid control transaction is alone in its block, and ends the epoch. No block of the epoch follows it.
//
// Example: the head is block 10, and a session's last bundle has sequence number 4. The undecided block 11 holds number
// 5. On top of that block, `extend` accepts number 6, and refuses number 5. If block 11 is discarded, number 5 is valid
// again.

import { type Bytes, concat, equalBytes } from '../../crypto/bytes.ts';
import { Frontier, leafHash, merkleRoot } from '../../crypto/merkle.ts';
import type { Crypto, Sha256 } from '../../crypto/provider.ts';
import { assert } from '../base/assert.ts';
import { LayoutReader, LayoutWriter } from '../base/layout.ts';
import { isByzantine } from '../base/modes.ts';
import { asHash, asHeight, type Hash, type Height, type ReplicaId, type WallTime } from '../base/types.ts';
import type { Block, BlockHeader, BodyMarks } from '../chain/block.ts';
import { blockHash, encodeHeader, logLeafData, NO_HANDOVER } from '../chain/block.ts';
import { hasExpired, isWithinLimits, type SignedBundle } from '../chain/bundle.ts';
import { blockTransactionsMax, type Genesis } from '../chain/genesis.ts';
import { genesisBlock } from '../chain/genesis-block.ts';
import { grantChangeIn, isGrantValid } from '../chain/grant.ts';
import { bodyMarks } from '../chain/transaction-tree.ts';
import { type ControlFlaw, decodeControl, isControl } from '../epoch/control.ts';
import type { ControlRefusal } from '../epoch/control-refusal.ts';
import { withSignatureCache } from '../epoch/control-verdict.ts';
import { decodeEpoch, type EpochDocument, encodeEpoch, genesisEpoch } from '../epoch/document.ts';
import { encodeHandover } from '../epoch/handover.ts';
import { judgeControl, nextEpoch, type Successor, verifyControl } from '../epoch/successor.ts';
import { controlIn, epochAfter } from '../verify/epoch-chain.ts';
import type { BucketedSession, ClientSession, SessionKey } from './client-sessions.ts';
import {
  BLOCK_OPENINGS_MAX,
  BUCKET_SESSIONS_MAX,
  homeBucketOf,
  SESSION_BUCKETS,
  SessionTable,
  sessionKey,
  validBlocksMax,
} from './client-sessions.ts';
import {
  type AccessProblem,
  accessProblem,
  decodeGrants,
  encodeGrants,
  type Grants,
  grantsAtStart,
  grantsForNextEpoch,
  isSelfAuthorised,
  withGrantChange,
} from './grants.ts';

export { genesisBlock } from '../chain/genesis-block.ts';

/** Several holders share one frontier, so only a clone may grow. */
type ReadonlyFrontier = Pick<Frontier, 'clone' | 'root' | 'state'>;

/** A valid block and its changes to the state. Undecided extensions form a chain above the chain state. */
export interface Extension {
  readonly block: Block;
  readonly frontier: ReadonlyFrontier;
  readonly sessions: ReadonlyMap<SessionKey, BucketedSession>;
  /** New sessions per bucket. */
  readonly opened: ReadonlyMap<number, number>;
  /** The grants after this block. Null if the block changes none. */
  readonly grants: Grants | null;
  /** The epoch that starts from this block. Null if the current epoch continues. */
  readonly next: EpochDocument | null;
}

/** Stable codes for an invalid block. Only a faulty proposer can cause them. */
export type BlockProblem =
  | 'block-wrong-chain'
  | 'block-wrong-parent'
  | 'block-wrong-members'
  | 'block-time-runs-back'
  | 'block-empty'
  | 'block-too-large'
  | 'block-totals-wrong'
  | 'block-log-root-wrong'
  | 'block-bundle-out-of-sequence'
  | 'block-bundle-out-of-date'
  | 'block-sessions-full'
  | 'block-control'
  | `block-${AccessProblem}`
  | 'block-after-epoch-end';

/** The reason why a control transaction is invalid in the current epoch, or in every epoch. */
export type ControlProblem =
  | ControlRefusal
  | ControlFlaw
  | { readonly refused: 'control-malformed' | 'control-not-alone'; readonly field: string; readonly problem: string };

/** The methods that leave the chain state unchanged. The mempool, the lanes and the proposer get only these. */
export type ReadonlyChainState = Pick<
  ChainState,
  | 'document'
  | 'head'
  | 'height'
  | 'ended'
  | 'grants'
  | 'accessProblem'
  | 'controlProblem'
  | 'nextSequence'
  | 'isSessionTableFull'
  | 'endsEpoch'
  | 'draft'
  | 'extend'
  | 'build'
  | 'isTooLarge'
>;

/** Chunk 0 of the state holds the log; chunk 1 + b holds session bucket b. */
export const STATE_CHUNKS = 1 + SESSION_BUCKETS;

/** The session changes from the bundles of one block that have been executed so far. */
class BlockExecution {
  readonly sessions = new Map<SessionKey, BucketedSession>();
  readonly opened = new Map<number, number>();
  /** The sessions whose first bundle was ordered without an entry in the table. */
  readonly sessionless = new Set<SessionKey>();
  /** The size of each bucket. Null until a new session meets a bucket that may be full. */
  sizes: number[] | null = null;
  grants: Grants | null = null;
  /** The next epoch, if a bundle holds a valid control transaction. */
  successor: Successor | null = null;
  openings = 0;
  transactions = 0;
  /** Verifies the signatures of operators and issuers. Null if neither those nor a bundle's limits are checked. */
  readonly verifier: Crypto | null;

  constructor(verifier: Crypto | null) {
    this.verifier = verifier;
  }
}

const holdsControl = ({ transactions }: Pick<SignedBundle, 'transactions'>): boolean => transactions.some(isControl);

export class ChainState {
  readonly #crypto: Crypto;
  readonly #sha256: Sha256;
  readonly #genesis: Genesis;
  #sessions = new SessionTable();
  /** The height of the last checkpoint that this object has taken. It spares work, and changes no result. */
  #forgottenAt = 0;
  #chunkLeaves: Bytes[];
  /**
   * [BLK-6] [CFT-V-3] True in crash-fault mode,
   * which decides a slot before it is known which of its bundles are still valid.
   */
  readonly #mayBeEmpty: boolean;
  /** For checks that repeat while a bundle waits. No block is built or accepted with this verifier. */
  readonly #cachingCrypto: Crypto;
  readonly document: EpochDocument;
  readonly genesisBlock: Block;
  #frontier: ReadonlyFrontier;
  #grants: Grants;
  #head: { header: BlockHeader; hash: Hash };
  #ended: { readonly next: EpochDocument; readonly control: Bytes } | null = null;
  #successor: ChainState | null = null;
  /** The root of `#chunkLeaves`. Null if not computed since they changed. */
  #stateDigest: Hash | null = null;

  /** `document` gives the members and parameters. If it is absent, the chain state is in the first epoch. */
  constructor({
    crypto,
    genesis,
    document,
  }: { crypto: Crypto; genesis: Genesis; document?: EpochDocument | undefined }) {
    const { sha256 } = crypto;
    this.#crypto = crypto;
    this.#sha256 = sha256;
    this.#genesis = genesis;
    this.document = document ?? genesisEpoch(sha256, genesis);
    this.#mayBeEmpty = !isByzantine(this.document.protocol);
    this.#cachingCrypto = withSignatureCache(crypto, this.document);

    this.genesisBlock = genesisBlock({ sha256, genesis, memberSetHash: this.document.hash });
    this.#frontier = Frontier.empty(sha256);
    this.#grants = grantsAtStart(this.document);
    this.#head = this.genesisBlock;

    const empty = leafHash(sha256, new Uint8Array(0));
    this.#chunkLeaves = Array.from({ length: STATE_CHUNKS }, () => empty);
  }

  /** The hash that every header of the epoch contains. */
  get memberSetHash(): Hash {
    return this.document.hash;
  }

  /** [EPO-9] If the last decided block ended the epoch, the next epoch and the control transaction. Otherwise null. */
  get ended(): { readonly next: EpochDocument; readonly control: Bytes } | null {
    return this.#ended;
  }

  /** The last decided block. */
  get head(): { readonly header: BlockHeader; readonly hash: Hash } {
    return this.#head;
  }

  get height(): Height {
    return this.#head.header.height;
  }

  get sessionCount(): number {
    return this.#sessions.size;
  }

  /** Returns the grants after the undecided blocks in `chain`. */
  grants(chain: readonly Extension[] = []): Grants {
    return chain.reduce((before, { grants }) => grants ?? before, this.#grants);
  }

  /** [GRANT-5] Returns why the grants forbid this bundle in a block on top of `chain`, or null. */
  accessProblem(chain: readonly Extension[], bundle: SignedBundle): AccessProblem | null {
    return accessProblem(this.grants(chain), this.document, (chain.at(-1)?.block ?? this.#head).header, bundle);
  }

  /** Returns the session after the undecided blocks in `chain`. Undefined if it is new, or has expired at `height`. */
  findLiveSession(chain: readonly Extension[], bundle: SignedBundle, height: Height): ClientSession | undefined {
    const session = this.#findSessionEntry(chain, sessionKey(bundle))?.session;
    return session !== undefined && session.expires >= height ? session : undefined;
  }

  /** Returns the newest record of a session, even if it has expired. */
  #findSessionEntry(chain: readonly Extension[], key: SessionKey): BucketedSession | undefined {
    for (let i = chain.length - 1; i >= 0; i--) {
      const entry = chain[i]!.sessions.get(key);
      if (entry !== undefined) return entry;
    }
    return this.#sessions.get(key);
  }

  /** Returns the sequence number that this session's next bundle needs in a block at `height` on top of `chain`. */
  nextSequence(chain: readonly Extension[], bundle: SignedBundle, height: Height): number {
    return (this.findLiveSession(chain, bundle, height)?.lastSequence ?? 0) + 1;
  }

  /** [SES-5] True if the decided blocks leave no room for the session that this bundle would open at `height`. */
  isSessionTableFull(bundle: SignedBundle, height: Height): boolean {
    return this.#sessions.isFull && !isSelfAuthorised(bundle) && !this.#expiresWithBlock(bundle, height);
  }

  /**
   * [SES-10] True if the bundle expires with the block at `height`.
   * No later block can repeat it, so it needs no session.
   */
  #expiresWithBlock({ validUntil }: SignedBundle, height: Height): boolean {
    return validUntil === height;
  }

  /** [SES-11] True if the session table is full, and no-ops can make the blocks that let sessions expire. */
  get needsNoOps(): boolean {
    return this.#sessions.isFull;
  }

  /** [SES-5] Reserves an entry for a new session, and returns its bucket. Null if every bucket is full. */
  #reserveSessionBucket(
    chain: readonly Extension[],
    bundle: SignedBundle,
    height: Height,
    execution: BlockExecution,
  ): number | null {
    const interval = this.document.parameters.checkpointInterval;
    // The start of an epoch is a checkpoint, regardless of the interval (EPO-10).
    const regular = Math.floor((height - 1) / interval) * interval;
    const checkpoint = asHeight(Math.max(this.document.start.height, regular));

    // An expired session keeps its entry until a checkpoint forgets it, so a new session of that name reuses the entry.
    const expired = this.#findSessionEntry(chain, sessionKey(bundle));
    if (expired !== undefined && expired.session.expires >= checkpoint) return expired.bucket;

    // Exact sizes are expensive, so they are computed only if an upper bound shows that the home bucket may be full.
    const home = homeBucketOf(this.#sha256, bundle);
    let bound = this.#sessions.bucketSize(home);
    for (const { opened } of [...chain, execution]) bound += opened.get(home) ?? 0;
    if (bound >= BUCKET_SESSIONS_MAX) execution.sizes ??= this.#bucketSizes([...chain, execution], checkpoint);
    const { sizes } = execution;
    if (sizes === null) return home;

    // A full bucket overflows into the emptiest one.
    const bucket = sizes[home]! < BUCKET_SESSIONS_MAX ? home : sizes.indexOf(Math.min(...sizes));
    if (sizes[bucket]! >= BUCKET_SESSIONS_MAX) return null;
    sizes[bucket]! += 1;
    return bucket;
  }

  /**
   * Returns the size of each bucket after these undecided blocks.
   * The result is the same whether or not `checkpoint` has been taken here.
   */
  #bucketSizes(blocks: readonly Pick<Extension, 'sessions'>[], checkpoint: Height): number[] {
    const sizes = this.#sessions.bucketSizesAt(checkpoint <= this.#forgottenAt ? asHeight(0) : checkpoint);
    for (const [key, entry] of new Map(blocks.flatMap(({ sessions }) => [...sessions]))) {
      const old = this.#sessions.get(key);
      if (old !== undefined && old.session.expires >= checkpoint) sizes[old.bucket]! -= 1;
      if (entry.session.expires >= checkpoint) sizes[entry.bucket]! += 1;
    }
    return sizes;
  }

  /**
   * [BLK-2..6, BLK-12, SES-1, SES-2] Returns the block's extension of `chain`, or a refusal.
   * The codec has checked the body against the header.
   */
  extend(chain: readonly Extension[], block: Block): Extension | { readonly refused: BlockProblem } {
    const refuse = (refused: BlockProblem) => ({ refused });
    const parent = chain.at(-1)?.block ?? this.#head;
    const { header } = block;

    if (!equalBytes(header.chainId, this.document.chainId) || header.epoch !== this.document.epoch)
      return refuse('block-wrong-chain');
    if (header.height !== parent.header.height + 1 || !equalBytes(header.parent, parent.hash))
      return refuse('block-wrong-parent');
    if (!equalBytes(header.memberSetHash, this.memberSetHash)) return refuse('block-wrong-members');
    if (this.endsEpoch(chain)) return refuse('block-after-epoch-end');
    if (header.time < parent.header.time) return refuse('block-time-runs-back');

    if (block.bundles.length === 0 && !this.#mayBeEmpty) return refuse('block-empty'); // BLK-6
    if (this.isTooLarge(header)) return refuse('block-too-large');
    if (header.transactionTotal !== parent.header.transactionTotal + header.transactionCount)
      return refuse('block-totals-wrong');

    const execution = this.#beginBlock();
    for (const bundle of block.bundles) {
      const problem = this.#executeBundle(chain, bundle, header.height, execution);
      if (problem !== null) return refuse(problem);
      if (execution.successor !== null && block.bundles.length > 1) return refuse('block-control'); // EPO-8
    }

    const { successor } = execution;
    if (!equalBytes(header.handoverHash, this.#handoverHash(successor, header.height)))
      return refuse('block-wrong-members');

    const frontier = (chain.at(-1)?.frontier ?? this.#frontier).clone();
    frontier.append(leafHash(this.#sha256, logLeafData(header)));
    if (!equalBytes(frontier.root(), header.logRoot)) return refuse('block-log-root-wrong'); // BLK-3

    const { sessions, opened, grants } = execution;
    return { block, frontier, sessions, opened, grants, next: this.#nextEpochAfter(successor, block) };
  }

  /** [BLK-8] True if a block has more bundles, bytes or transactions than this epoch allows. */
  isTooLarge({ bundleCount, payloadBytes, transactionCount }: BlockHeader): boolean {
    const { parameters } = this.document;
    return (
      bundleCount > parameters.blockBundlesMax ||
      payloadBytes > parameters.blockBytesMax ||
      transactionCount > blockTransactionsMax(parameters)
    );
  }

  /** [EPO-9] [ACC-4] True if the last block of `chain` ends the epoch. If `chain` is empty, checks the head. */
  endsEpoch(chain: readonly Extension[]): boolean {
    return chain.length === 0 ? this.#ended !== null : chain.at(-1)!.next !== null;
  }

  /**
   * [EPO-3] [EPO-8] Returns why a bundle's control transaction is invalid at `height`. Null if there is none, or if it
   * is valid alone in a block.
   */
  controlProblem(bundle: Pick<SignedBundle, 'transactions'>, height: Height): ControlProblem | null {
    const successor = this.#successorEpochIn(bundle, height, this.#cachingCrypto);
    return successor !== null && 'refused' in successor ? successor : null;
  }

  /** [BLK-12] True if the bundle is within this epoch's limits, and its change or grant has authority at `height`. */
  isAuthorised(bundle: SignedBundle, height: Height): boolean {
    const { chainId, parameters } = this.document;
    return (
      isWithinLimits(bundle, parameters) &&
      isGrantValid(bundle, this.#cachingCrypto, chainId) &&
      this.controlProblem(bundle, height) === null
    );
  }

  /** [EPO-8] Returns the epoch that the bundle's control transaction begins. Null if the bundle has none. */
  #successorEpochIn(
    bundle: Pick<SignedBundle, 'transactions'>,
    height: Height,
    verifier: Crypto | null,
  ): Successor | ControlProblem | null {
    if (!holdsControl(bundle)) return null;
    const transaction = controlIn([bundle]);
    if (transaction === null)
      return { refused: 'control-not-alone', field: 'transactions', problem: 'it must be the only transaction' };

    const control = decodeControl(this.#sha256, transaction);
    if ('refused' in control) return { refused: 'control-malformed', field: control.field, problem: control.refused };
    if (verifier === null) return judgeControl(this.document, control, height);
    return verifyControl(verifier, this.document, control, height);
  }

  /** [PRF-2] Returns the header's commitment to the next members. */
  #handoverHash(next: Successor | null, height: Height): Hash {
    if (next === null) return NO_HANDOVER;
    return asHash(this.#sha256(encodeHandover(this.document, { next, height, isRecovery: false })));
  }

  #nextEpochAfter(successor: Successor | null, { header, hash }: Block): EpochDocument | null {
    if (successor === null) return null;
    return nextEpoch(this.#sha256, this.document, successor, { header, hash });
  }

  /**
   * [BLK-12] Begins the execution of a block that may be decided. In crash-fault mode each replica builds the block
   * from the chosen value. A new check here could make two releases build different blocks.
   */
  #beginBlock(): BlockExecution {
    return new BlockExecution(isByzantine(this.document.protocol) ? this.#crypto : null);
  }

  /**
   * [SES-1] [SES-2] [SES-5] [BLK-12] Adds one bundle to `execution`, or returns the rule that the bundle would break.
   */
  #executeBundle(
    chain: readonly Extension[],
    bundle: SignedBundle,
    height: Height,
    execution: BlockExecution,
  ): BlockProblem | null {
    const { verifier } = execution;
    const { chainId, parameters } = this.document;
    if (verifier !== null && !isWithinLimits(bundle, parameters)) return 'block-too-large';

    const horizon = validBlocksMax(bundle.sequence, parameters);
    const parent = (chain.at(-1)?.block ?? this.#head).header;
    if (hasExpired(bundle, parent) || bundle.validUntil > height + horizon) return 'block-bundle-out-of-date';

    const key = sessionKey(bundle);
    const entry = execution.sessions.get(key) ?? this.#findSessionEntry(chain, key);
    const live = entry !== undefined && entry.session.expires >= height ? entry : undefined;
    const before = live?.session;
    if (bundle.sequence !== (before?.lastSequence ?? 0) + 1) return 'block-bundle-out-of-sequence';
    if (before === undefined && execution.openings >= BLOCK_OPENINGS_MAX) return 'block-sessions-full'; // SES-7

    const change = grantChangeIn(bundle);
    // [GRANT-3] Only grant transactions see the earlier changes of their own block.
    const grants = (change === null ? null : execution.grants) ?? this.grants(chain);
    const forbidden = accessProblem(grants, this.document, parent, bundle);
    if (forbidden !== null) return `block-${forbidden}`;

    // Signatures are the expensive checks, so they come last.
    if (change !== null && verifier !== null && !isGrantValid(bundle, verifier, chainId)) return 'block-grant-refused';
    const successor = this.#successorEpochIn(bundle, height, verifier);
    if (successor !== null && 'refused' in successor) return 'block-control';

    const bucket = live?.bucket ?? this.#reserveSessionBucket(chain, bundle, height, execution);
    // [SES-8] A control transaction runs at most once, so it needs no session.
    if (bucket === null && !isSelfAuthorised(bundle)) {
      if (!this.#expiresWithBlock(bundle, height)) return 'block-sessions-full';
      if (execution.sessionless.has(key)) return 'block-bundle-out-of-sequence';
      execution.sessionless.add(key);
    }

    // The bundle is valid, so its effects are recorded.
    execution.successor ??= successor;
    if (change !== null) execution.grants = withGrantChange(grants, change, parent.time);
    const firstTransaction = execution.transactions;
    execution.transactions += bundle.transactions.length;
    if (bucket === null) return null;

    if (before === undefined) {
      execution.openings += 1;
      execution.opened.set(bucket, (execution.opened.get(bucket) ?? 0) + 1);
    }
    execution.sessions.set(key, {
      bucket,
      session: {
        // The key is copied, because a view would keep the bundle's whole frame in memory.
        client: before?.client ?? Uint8Array.from(bundle.client),
        session: bundle.session,
        lastSequence: bundle.sequence,
        expires: asHeight(Math.max(before?.expires ?? 0, bundle.validUntil)),
        height,
        firstTransaction,
        transactionCount: bundle.transactions.length,
      },
    });
    return null;
  }

  /**
   * [REQ-2] Returns a function that tries bundles for a block on top of `chain`, one after another. The function
   * returns the rule that a bundle would break, or takes the bundle and returns null. The caller keeps the block within
   * its limits of size. If `isOneBlock` is false, the bundles may fill several blocks,
   * and so open any number of sessions.
   */
  draft(chain: readonly Extension[], { isOneBlock = true } = {}): (bundle: SignedBundle) => BlockProblem | null {
    const height = asHeight(this.height + chain.length + 1);
    const execution = new BlockExecution(this.#cachingCrypto);
    return (bundle) => {
      if (!isOneBlock) execution.openings = 0;
      return this.#executeBundle(chain, bundle, height, execution);
    };
  }

  /**
   * [REQ-2] Builds a proposal on top of `chain` from the valid candidates, in order. So no client can make a primary
   * propose an invalid block. Returns null if no candidate is valid, except in crash-fault mode (CFT-V-3). [EPO-8] If
   * some candidates would end the epoch, the block holds only the first of them.
   */
  build(
    chain: readonly Extension[],
    {
      bundles: candidates,
      time,
      proposer,
      marks,
    }: {
      bundles: readonly SignedBundle[];
      time: WallTime;
      proposer: ReplicaId;
      /** The marks of all candidates together, if known. */
      marks?: BodyMarks;
    },
  ): Extension | null {
    if (this.endsEpoch(chain)) return null;

    const parent = chain.at(-1)?.block ?? this.#head;
    const height = asHeight(parent.header.height + 1);
    const { bundles: chosen, running } = this.#selectValidBundles(chain, candidates, height);
    const { successor } = running;
    if (chosen.length === 0 && !this.#mayBeEmpty) return null;

    // If nothing was left out, keep the same array, so that results computed for it are reused.
    const isWhole = chosen.length === candidates.length;
    const bundles = isWhole ? candidates : chosen;
    const { transactionRoot, bodyHash, bundleCount, transactionCount, payloadBytes } =
      isWhole && marks !== undefined ? marks : bodyMarks(this.#sha256, bundles);

    const withoutLogRoot = {
      chainId: this.document.chainId,
      epoch: this.document.epoch,
      height,
      parent: parent.hash,
      time: time < parent.header.time ? parent.header.time : time,
      proposer,
      transactionRoot,
      transactionTotal: parent.header.transactionTotal + transactionCount,
      memberSetHash: this.memberSetHash,
      bodyHash,
      bundleCount,
      transactionCount,
      payloadBytes,
      handoverHash: this.#handoverHash(successor, height),
    };

    const frontier = (chain.at(-1)?.frontier ?? this.#frontier).clone();
    frontier.append(leafHash(this.#sha256, logLeafData(withoutLogRoot)));
    const header: BlockHeader = Object.assign(withoutLogRoot, { logRoot: asHash(frontier.root()) });
    const headerBytes = encodeHeader(header);
    const block: Block = { header, headerBytes, hash: blockHash(this.#sha256, headerBytes), bundles };

    const { sessions, opened, grants } = running;
    return { block, frontier, sessions, opened, grants, next: this.#nextEpochAfter(successor, block) };
  }

  /** [EPO-8] Returns the first valid control bundle alone, or else all valid ordinary bundles, with their execution. */
  #selectValidBundles(chain: readonly Extension[], candidates: readonly SignedBundle[], height: Height) {
    for (const bundle of candidates.filter(holdsControl)) {
      const execution = this.#beginBlock();
      if (this.#executeBundle(chain, bundle, height, execution) === null)
        return { bundles: [bundle], running: execution };
    }

    const execution = this.#beginBlock();
    const bundles = candidates.filter(
      (bundle) => !holdsControl(bundle) && this.#executeBundle(chain, bundle, height, execution) === null,
    );
    return { bundles, running: execution };
  }

  /**
   * Makes a decided block the new head. The block must directly follow the old head.
   * @throws InvariantViolation if the block ends the epoch and a client would refuse it; nothing has changed then
   */
  apply(extension: Extension): void {
    const { block, next } = extension;
    assert(equalBytes(block.header.parent, this.#head.hash), 'a decided block follows the head');
    if (next !== null) this.#ended = { next, control: this.#verifyEpochEnd(block, next) };

    for (const [key, entry] of extension.sessions) this.#sessions.set(key, entry);
    this.#frontier = extension.frontier;
    this.#grants = extension.grants ?? this.#grants;
    this.#head = { header: block.header, hash: block.hash };
  }

  /** [EPO-37] Returns the control transaction of the epoch's last block, once it has proved `next` as to a client. */
  #verifyEpochEnd({ header, hash, bundles }: Block, next: EpochDocument): Bytes {
    const control = controlIn(bundles);
    assert(control !== null, 'only a control transaction ends an epoch');

    const proved = epochAfter(this.#crypto, this.document, { header, hash, control });
    assert(!('refused' in proved), () => `a client accepts the end of the epoch: ${JSON.stringify(proved)}`);
    assert(equalBytes(proved.hash, next.hash), 'a client computes the same next epoch');
    return control;
  }

  /**
   * [EPO-10] Returns the next epoch's chain state, which takes over all state. Do not use this chain state afterwards.
   * Called once, when the block that ends the epoch is decided.
   * @param recovered [REC-24] the next epoch, if a recovery has ended this one at the head
   */
  beginNextEpoch(recovered: EpochDocument | null = null): ChainState {
    const document = recovered ?? this.#ended?.next;
    assert(document !== undefined && equalBytes(document.start.hash, this.#head.hash), 'the epoch has ended here');

    const chainState = new ChainState({ crypto: this.#crypto, genesis: this.#genesis, document });
    chainState.#sessions = this.#sessions;
    chainState.#chunkLeaves = this.#chunkLeaves;
    chainState.#frontier = this.#frontier;
    chainState.#grants = grantsForNextEpoch(this.document, this.#grants, document, recovered !== null);
    chainState.#head = this.#head;

    this.#successor = chainState;
    return chainState;
  }

  /** The chain state of the next epoch, once this one has ended and its state has been written; null until then. */
  get successor(): ChainState | null {
    return this.#successor;
  }

  /**
   * [SES-4] At a checkpoint height, forgets expired sessions and hashes the state.
   * Also returns the chunks changed since the last call.
   */
  checkpoint(): { stateDigest: Hash; logRoot: Hash; changed: readonly { chunk: number; bytes: Bytes }[] } {
    this.#sessions.evictExpired(this.height);
    this.#forgottenAt = this.height;

    const changed = [
      { chunk: 0, bytes: encodeLogChunk(this.#frontier, this.#grants, this.document) },
      ...this.#sessions.drainChangedBuckets().map(({ bucket, bytes }) => ({ chunk: 1 + bucket, bytes })),
    ];

    for (const { chunk, bytes } of changed) this.#chunkLeaves[chunk] = leafHash(this.#sha256, bytes);
    this.#stateDigest = null;
    return { stateDigest: this.stateDigest, logRoot: this.logRoot, changed };
  }

  /**
   * Restores a checkpoint from chunks that were verified against its digest or written by this replica.
   * Absent chunks are empty.
   */
  restore(header: BlockHeader, hash: Hash, chunks: ReadonlyMap<number, Bytes>): void {
    const { frontier, grants } = decodeLogChunk(this.#sha256, chunks.get(0), this.document, header.height);
    this.#grants = grants;
    this.#frontier = frontier;
    this.#head = { header, hash };

    const nothing = new Uint8Array(0);
    // Most chunks are empty, so they share one leaf.
    const emptyLeaf = leafHash(this.#sha256, nothing);
    for (let chunk = 0; chunk < STATE_CHUNKS; chunk++) {
      const bytes = chunks.get(chunk) ?? nothing;
      if (chunk > 0) this.#sessions.restoreBucket(chunk - 1, bytes);
      this.#chunkLeaves[chunk] = bytes.length === 0 ? emptyLeaf : leafHash(this.#sha256, bytes);
    }
    this.#stateDigest = null;
  }

  /** The digest of the restored or last checkpointed state. */
  get stateDigest(): Hash {
    this.#stateDigest ??= asHash(merkleRoot(this.#sha256, this.#chunkLeaves));
    return this.#stateDigest;
  }

  /** The frontier of the log tree, largest subtree first. The size of the tree equals the height. */
  get logFrontier(): readonly Hash[] {
    return this.#frontier.state().hashes.map(asHash);
  }

  get logRoot(): Hash {
    return asHash(this.#frontier.root());
  }

  dump() {
    const { header, hash } = this.#head;
    return {
      sessions: this.#sessions.dump(),
      chunkLeaves: this.#chunkLeaves,
      frontier: this.#frontier,
      head: { header, hash },
      ended: this.#ended,
      grants: this.#grants,
    };
  }

  load({ sessions, chunkLeaves, frontier, head, ended, grants }: ReturnType<ChainState['dump']>): void {
    this.#ended = ended;
    this.#grants = grants;
    this.#forgottenAt = 0;
    this.#stateDigest = null;
    this.#sessions.load(sessions);
    this.#chunkLeaves = chunkLeaves;
    this.#frontier = frontier;
    this.#head = head;
  }
}

// ---- chunk 0 of the state: the log tree's frontier, the grants, and the epoch's document ----------------------------

/** Precedes the grants. MessagePack never uses this byte, so no document begins with it. */
const GRANTS_MARK = 0xc1;
/** The size of the tree, and the number of hashes in its frontier. */
const FRONTIER_PREFIX_BYTES = 8 + 4;
/** The mark, and the length of the grants. */
const GRANTS_PREFIX_BYTES = 1 + 4;

function encodeLogChunk(frontier: ReadonlyFrontier, grants: Grants, document: EpochDocument): Bytes {
  const { size, hashes } = frontier.state();
  const parts = [new LayoutWriter(FRONTIER_PREFIX_BYTES).u64(size).u32(hashes.length).done(), ...hashes];

  const lists = encodeGrants(grants); // GRANT-8
  if (lists.length > 0)
    parts.push(new LayoutWriter(GRANTS_PREFIX_BYTES).u8(GRANTS_MARK).u32(lists.length).done(), lists);

  // [EPO-10] The state includes its epoch document, except in epoch 0, which the genesis document defines.
  if (document.epoch > 0) parts.push(encodeEpoch(document));
  return concat(...parts);
}

function splitLogChunk(chunk: Bytes) {
  const reader = new LayoutReader(chunk);
  const size = reader.u64();
  const hashes = Array.from({ length: reader.u32() }, () => reader.bytes(32));

  const rest = chunk.subarray(FRONTIER_PREFIX_BYTES + 32 * hashes.length);
  const end = rest[0] === GRANTS_MARK ? GRANTS_PREFIX_BYTES + new LayoutReader(rest.subarray(1)).u32() : 0;
  return { size, hashes, grants: rest.subarray(GRANTS_PREFIX_BYTES, end), document: rest.subarray(end) };
}

/** Decodes the chunk of this epoch and height. The chunk must be certified or written by this replica. */
function decodeLogChunk(sha256: Sha256, chunk: Bytes | undefined, epoch: EpochDocument, height: Height) {
  assert(chunk !== undefined && chunk.length >= FRONTIER_PREFIX_BYTES, 'a certified state has its log chunk');
  const { size, hashes, grants } = splitLogChunk(chunk);
  const frontier = Frontier.restore(sha256, { size, hashes });
  assert(frontier !== undefined && size === height, 'a certified log chunk is well formed');

  const document = epochInLogChunk(sha256, chunk);
  assert(document === null ? epoch.epoch === 0 : equalBytes(document.hash, epoch.hash), 'the state is of this epoch');
  return { frontier, grants: decodeGrants(epoch, grants) };
}

/**
 * [EPO-10] Returns the epoch document in a log chunk, or null for epoch 0.
 * The chunk must be certified or written by this replica.
 */
export function epochInLogChunk(sha256: Sha256, logChunk: Bytes): EpochDocument | null {
  const bytes = splitLogChunk(logChunk).document;
  if (bytes.length === 0) return null;
  const document = decodeEpoch(sha256, bytes);
  assert(!('refused' in document), 'the state holds a document of its epoch');
  return document;
}
