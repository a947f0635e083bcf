// Catch-up: a lagging replica fetches decided blocks or a checkpoint, and trusts nothing without a certificate. All protocols share this
// code. Castro and Liskov, OSDI 1999, sections 4.4 and 6.2 (state transfer).

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { leafHash, verifyInclusion } from '../../crypto/merkle.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import type { Certificate } from '../base/certificate.ts';
import type { Quorums } from '../base/quorum.ts';
import { asHeight, type Hash, type Height, type Hex, type Millis, plus, type ReplicaId } from '../base/types.ts';
import { type Block, type BlockHeader, blockHash, decodeHeader } from '../chain/block.ts';
import type { Parameters } from '../chain/genesis.ts';
import type { LogRecord } from '../chain/log-records.ts';
import type { CoreEvent, Outgoing } from '../core.ts';
import type { CatchUpView } from '../explanation.ts';
import { certifiedBlockBytes, PAYLOAD_BYTES_MAX } from '../wire/codec.ts';
import type {
  BlockData,
  Blocks,
  CheckpointCertificate,
  CheckpointProof,
  FetchBlock,
  FetchBlocks,
  FetchCheckpoint,
  FetchState,
  StateChunk,
  Status,
  Verified,
} from '../wire/replica-messages.ts';
import { type ChainState, STATE_CHUNKS } from './chain-state.ts';
import type { Checkpoints } from './checkpoints.ts';

type Request = FetchBlock | FetchBlocks | FetchCheckpoint | FetchState;

/** The part of a core that catch-up uses. */
export interface CatchUpHost {
  readonly now: Millis;
  readonly self: ReplicaId;
  readonly sha256: Sha256;
  readonly parameters: Parameters;
  readonly quorums: Quorums;
  readonly chainState: ChainState;
  readonly checkpoints: Checkpoints;
  readonly headCertificate: Certificate | null;
  readonly peers: ReadonlyMap<ReplicaId, { readonly connected: boolean; readonly status: Status | null }>;
  readonly known: Map<Hex, { readonly block: Block; stored: boolean }>;
  readonly out: {
    readonly send: { push(message: Outgoing<Request>): unknown };
    readonly records: LogRecord[];
    readonly events: CoreEvent[];
    refuse(from: ReplicaId, kind: string, code: string): void;
  };
}

export interface CatchUpActions {
  /** Reports a verified commit certificate. Its block may be missing. */
  noteCertificate(certificate: Certificate): void;
  /** The block follows the head and a commit certificate covers it. */
  decideFetched(block: Block, certificate: Certificate | null): void;
  /** Installs the state of a stable checkpoint above the head. Every chunk has been verified. */
  install(state: {
    certificate: CheckpointCertificate;
    header: BlockHeader;
    headerBytes: Bytes;
    chunks: ReadonlyMap<number, Bytes>;
  }): void;
}

interface Want {
  readonly height: Height;
  readonly hash: Hash;
  readonly holders: readonly ReplicaId[];
  readonly since: Millis;
  turn: number;
  /** The last request for this block. */
  asked: { readonly peer: ReplicaId; readonly at: Millis } | null;
}

interface Transfer {
  readonly certificate: CheckpointCertificate;
  readonly header: BlockHeader;
  readonly headerBytes: Bytes;
  readonly chunks: Map<number, Bytes>;
  readonly asked: Map<number, { readonly peer: ReplicaId; readonly at: Millis }>;
  /** The peers that left a request unanswered, and have sent no chunk since. */
  readonly silent: Set<ReplicaId>;
}

const WANTS_MAX = 64;
const BLOCKS_PER_REQUEST = 256;
const CHUNKS_IN_FLIGHT_MAX = 16;
const SHORTFALL_MAX = 8;
const REQUESTS_PER_FULL_ANSWER = 4;
/** [PBFT-CU-7] In view timeouts: long enough to ask a skipped peer again. Each faulty peer can waste one more. */
const DELIVERY_TIMEOUTS = 8;

export class CatchUp {
  readonly #actions: CatchUpActions;
  #wants: Map<Hex, Want> = new Map();
  /** For each peer, the number of unanswered requests for single blocks since its last answer. */
  #unanswered: Map<ReplicaId, number> = new Map();
  /** Peers that withheld data or lied are skipped until this time. */
  #passedOver: Map<ReplicaId, Millis> = new Map();
  /** Since when this replica has lagged at height `at`. */
  #behind: { since: Millis; at: Height } | null = null;
  /** The time of the last progress. Null unless this replica is behind. */
  #gainedAt: Millis | null = null;
  #request: { readonly peer: ReplicaId; readonly at: Millis; readonly what: 'blocks' | 'checkpoint' } | null = null;
  /** [PBFT-CU-6] The requests for pruned blocks that no answers have made up for. */
  #shortfall = 0;
  /** [PBFT-CU-7] Since when a checkpoint has proved that the block above height `at` exists. */
  #owed: { readonly since: Millis; readonly at: Height } | null = null;
  #transfer: Transfer | null = null;
  /** Since when peers have reported a stable checkpoint at or below our head whose certificate we lack. */
  #unstableSince: Millis | null = null;
  #announced = false;
  #turn = 0;

  constructor(actions: CatchUpActions) {
    this.#actions = actions;
  }

  /** True during a long catch-up or a state transfer. A brief lag does not count. */
  get active(): boolean {
    return this.#announced || this.#transfer !== null;
  }

  /** [PBFT-NV-4] Requests a block by its hash. `holders` are the replicas that voted for it. */
  want(host: CatchUpHost, height: Height, hash: Hash, holders: readonly ReplicaId[]): void {
    const key = toHex(hash) as Hex; // toHex of 32 bytes is what Hex means
    if (this.#wants.has(key) || this.#wants.size >= WANTS_MAX) return;
    this.#wants.set(key, {
      height,
      hash,
      holders: holders.filter((r) => r !== host.self),
      since: host.now,
      turn: this.#turn++,
      asked: null,
    });
    this.#askForWants(host);
  }

  /** True if this answer was requested from this peer. */
  awaits(kind: 'blocks' | 'checkpoint-proof', sender: ReplicaId): boolean {
    const what = kind === 'blocks' ? 'blocks' : 'checkpoint';
    return this.#request?.peer === sender && this.#request.what === what;
  }

  awaitsChunk(chunk: number, sender: ReplicaId): boolean {
    return this.#transfer?.asked.get(chunk)?.peer === sender;
  }

  awaitsBlock(hash: Hash): boolean {
    return this.#wants.has(toHex(hash) as Hex); // as above
  }

  onBlockData(host: CatchUpHost, signed: Verified<BlockData>): void {
    const { block } = signed.message;
    const key = toHex(block.hash) as Hex; // as above
    if (!this.#wants.delete(key)) return; // a duplicate, or never requested
    this.#unanswered.delete(signed.sender);
    if (block.header.height > host.chainState.height) host.known.set(key, { block, stored: false });
  }

  /** [PBFT-CU-1] Compares heads and asks for what is missing. Called at every step. */
  tick(host: CatchUpHost): void {
    this.#askForWants(host);
    if (this.#transfer !== null) return this.#askForChunks(host, this.#transfer);
    const height = host.chainState.height;
    const goal = this.#goal(host);
    if (goal <= height) return this.#caughtUp(host);
    this.#gainedAt ??= host.now;
    if (this.#request !== null) {
      if (host.now - this.#request.at < host.parameters.viewTimeoutMs) return;
      this.#passOver(host, this.#request.peer);
      this.#request = null;
    }
    if (this.#behind === null || (this.#behind.at < height && !this.#announced))
      this.#behind = { since: host.now, at: height };
    // Votes usually arrive shortly after the status, so wait for them.
    const near = goal - height <= 2 * host.parameters.window;
    if (near && host.now - this.#behind.since < 2 * host.parameters.heartbeatMs) return;
    this.#ask(host, goal);
  }

  /** The highest height that a certificate proves or a peer claims. A liar's claim costs one unanswered request at a time. */
  #goal(host: CatchUpHost): Height {
    let goal = host.headCertificate?.height ?? asHeight(0);
    for (const [replica, { status, connected }] of host.peers)
      if (connected && status !== null && status.height > goal && !this.#isPassedOver(host, replica))
        goal = status.height;
    return goal;
  }

  /** Returns the highest height that a certificate proves, or that at least one honest peer claims. */
  believed(host: CatchUpHost): Height {
    return asHeight(Math.max(host.headCertificate?.height ?? 0, honestClaim(host, 'height')));
  }

  #caughtUp(host: CatchUpHost): void {
    if (this.#announced) host.out.events.push({ type: 'caught-up', height: host.chainState.height });
    this.#announced = false;
    this.#behind = null;
    this.#shortfall = 0;
    // A lagging replica also gets here while it skips all peers that are ahead.
    if (this.#gainedAt !== null && this.believed(host) <= host.chainState.height) this.#gainedAt = null;
    if (this.#request?.what === 'blocks') this.#request = null;
    this.#learnStable(host);
  }

  /** Fetches the certificate of a checkpoint that this replica passed during catch-up, because the window depends on it. */
  #learnStable(host: CatchUpHost): void {
    if (this.#request !== null) {
      if (host.now - this.#request.at < host.parameters.viewTimeoutMs) return;
      this.#passOver(host, this.#request.peer);
      this.#request = null;
    }
    for (const [replica, { status, connected }] of host.peers) {
      if (!connected || status === null || this.#isPassedOver(host, replica)) continue;
      if (status.stable <= host.checkpoints.stableHeight || status.stable > host.chainState.height) continue;
      // The checkpoint votes are probably in transit.
      this.#unstableSince ??= host.now;
      if (host.now - this.#unstableSince < host.parameters.viewTimeoutMs) return;
      this.#unstableSince = null;
      return this.#send(host, replica, 'checkpoint', { kind: 'fetch-checkpoint' });
    }
  }

  #ask(host: CatchUpHost, goal: Height): void {
    const from = plus.height(host.chainState.height, 1);
    const ahead = [...host.peers].filter(
      ([replica, { connected, status }]) =>
        connected &&
        !this.#isPassedOver(host, replica) &&
        ((status?.height ?? 0) >= from ||
          host.headCertificate?.signatures.some((by) => by.replica === replica) === true),
    );
    if (ahead.length === 0) return;
    // One peer's claim justifies a request, but not a `catching-up` event.
    const believed = this.believed(host);
    if (!this.#announced && believed - host.chainState.height > 2 * host.parameters.window) {
      this.#announced = true;
      host.out.events.push({ type: 'catching-up', from, to: believed });
    }
    const serving = ahead.filter(([, { status }]) => status === null || status.lowest <= from);
    const isScarce = honestClaim(host, 'lowest') > from || isOverdue(host, this.#gainedAt ?? host.now);
    if (!isScarce) this.#shortfall = 0;
    if (serving.length > 0 && this.#shortfall < SHORTFALL_MAX) {
      if (isScarce) this.#shortfall += 1;
      const [peer] = serving[this.#turn++ % serving.length]!;
      const to = asHeight(Math.min(goal, host.chainState.height + BLOCKS_PER_REQUEST));
      this.#send(host, peer, 'blocks', { kind: 'fetch-blocks', from, to });
    } else {
      // [PBFT-CU-3] No peer serves the next blocks, or only too slowly, so fetch a checkpoint.
      const [peer] = ahead[this.#turn++ % ahead.length]!;
      this.#shortfall = Math.max(0, this.#shortfall - 1);
      this.#announced ||= this.#maySkip(host);
      this.#send(host, peer, 'checkpoint', { kind: 'fetch-checkpoint' });
    }
  }

  /** [PBFT-CU-7] True if this replica may skip its next block, and take a checkpoint instead. */
  #maySkip(host: CatchUpHost): boolean {
    // A peer's statement counts after its connection has closed, so that a transfer is not lost.
    const gone = [...host.peers.values()].filter(({ status }) => (status?.lowest ?? 0) > host.chainState.height + 1);
    return (
      gone.length >= host.quorums.oneHonest ||
      (this.#owed?.at === host.chainState.height && isOverdue(host, this.#owed.since))
    );
  }

  #send(host: CatchUpHost, peer: ReplicaId, what: 'blocks' | 'checkpoint', message: Request): void {
    this.#request = { peer, at: host.now, what };
    host.out.send.push({ to: peer, message });
  }

  /** [PBFT-CU-2] Consecutive blocks whose hash links and certificates have been checked (verify/verify.ts). */
  onBlocks(host: CatchUpHost, signed: Verified<Blocks>): void {
    if (this.#request?.peer !== signed.sender || this.#request.what !== 'blocks') return;
    this.#request = null;
    const { blocks, tail } = signed.message;
    if (tail !== null) this.#actions.noteCertificate(tail.certificate);
    const certified = tail !== null ? blocks.length - 1 : blocks.findLastIndex((entry) => entry.certificate !== null);
    const before = host.chainState.height;
    for (const { block, certificate } of blocks.slice(0, certified + 1)) {
      const above = block.header.height - host.chainState.height;
      if (above <= 0) continue;
      if (above > 1) break; // PBFT-B-3: perhaps the answer to a request from before a restart
      if (!equalBytes(block.header.parent, host.chainState.head.hash)) {
        host.out.refuse(signed.sender, 'blocks', 'blocks-not-linked');
        break;
      }
      if (this.#shortfall > 0) {
        const share = Math.max(1 / BLOCKS_PER_REQUEST, certifiedBlockBytes({ block, certificate }) / PAYLOAD_BYTES_MAX);
        this.#shortfall = Math.max(0, this.#shortfall - share * REQUESTS_PER_FULL_ANSWER);
      }
      this.#actions.decideFetched(block, certificate);
    }
    if (host.chainState.height === before) this.#passOver(host, signed.sender);
    else this.#gainedAt = host.now;
  }

  onCheckpointProof(host: CatchUpHost, signed: Verified<CheckpointProof>): void {
    if (this.#request?.peer !== signed.sender || this.#request.what !== 'checkpoint') return;
    this.#request = null;
    const { checkpoint, headerBytes } = signed.message;
    const header = decodeHeader(headerBytes);
    if (
      header === undefined ||
      !equalBytes(blockHash(host.sha256, headerBytes), checkpoint.hash) ||
      header.height !== checkpoint.height
    ) {
      host.out.refuse(signed.sender, 'checkpoint-proof', 'checkpoint-header-mismatch');
      return this.#passOver(host, signed.sender);
    }
    if (checkpoint.height <= host.chainState.height) {
      host.checkpoints.learn(host, checkpoint);
      if (this.#goal(host) > host.chainState.height) this.#passOver(host, signed.sender);
      return;
    }
    if (this.#owed?.at !== host.chainState.height) this.#owed = { since: host.now, at: host.chainState.height };
    if (!this.#maySkip(host)) return this.#passOver(host, signed.sender);
    // [PBFT-CU-5] Only the sender might still have this state.
    if (checkpoint.height + host.parameters.checkpointInterval < honestClaim(host, 'stable'))
      return this.#passOver(host, signed.sender);
    this.#transfer = {
      certificate: checkpoint,
      header,
      headerBytes: Uint8Array.from(headerBytes),
      chunks: new Map(),
      asked: new Map(),
      silent: new Set(),
    };
    this.#askForChunks(host, this.#transfer);
  }

  /** [PBFT-CU-3] Keeps several requests in flight, spread over the peers. */
  #askForChunks(host: CatchUpHost, transfer: Transfer): void {
    for (const [chunk, { peer, at }] of transfer.asked) {
      if (host.now - at < host.parameters.viewTimeoutMs) continue;
      transfer.asked.delete(chunk);
      transfer.silent.add(peer);
      this.#passOver(host, peer);
    }
    const peers = [...host.peers]
      .filter(([replica, { connected }]) => connected && !this.#isPassedOver(host, replica))
      .map(([replica]) => replica);
    if (peers.every((peer) => transfer.silent.has(peer))) {
      // [PBFT-CU-5] Perhaps no peer has this checkpoint any more. Start again with a newer one.
      if (transfer.asked.size === 0) this.#transfer = null;
      return;
    }
    for (let chunk = 0; chunk < STATE_CHUNKS && transfer.asked.size < CHUNKS_IN_FLIGHT_MAX; chunk++) {
      if (transfer.chunks.has(chunk) || transfer.asked.has(chunk)) continue;
      const peer = peers[this.#turn++ % peers.length]!;
      transfer.asked.set(chunk, { peer, at: host.now });
      host.out.send.push({ to: peer, message: { kind: 'fetch-state', height: transfer.certificate.height, chunk } });
    }
  }

  onStateChunk(host: CatchUpHost, signed: Verified<StateChunk>): void {
    const transfer = this.#transfer;
    const { height, chunk, bytes, proof } = signed.message;
    if (transfer === null || height !== transfer.certificate.height) return;
    if (transfer.asked.get(chunk)?.peer !== signed.sender) return;
    transfer.asked.delete(chunk);
    const leaf = leafHash(host.sha256, bytes);
    const root = transfer.certificate.stateDigest;
    if (!verifyInclusion({ sha256: host.sha256, leaf, index: chunk, size: STATE_CHUNKS, proof, root })) {
      host.out.refuse(signed.sender, 'state-chunk', 'state-chunk-proof');
      this.#passOver(host, signed.sender);
      // Move this peer's other requests to other peers, so that a liar costs one chunk. A peer that is only late may still deliver.
      for (const [other, { peer }] of transfer.asked) if (peer === signed.sender) transfer.asked.delete(other);
    } else {
      transfer.chunks.set(chunk, Uint8Array.from(bytes));
      transfer.silent.delete(signed.sender);
      this.#gainedAt = host.now;
    }
    if (transfer.chunks.size < STATE_CHUNKS) return this.#askForChunks(host, transfer);
    this.#transfer = null;
    if (transfer.certificate.height <= host.chainState.height || !this.#maySkip(host)) return; // blocks came first
    this.#shortfall = 0;
    this.#actions.install(transfer);
    host.out.events.push({ type: 'checkpoint-installed', height: transfer.certificate.height });
  }

  /** Returns the open requests and the time of the last progress. Null unless this replica is behind. */
  view(host: CatchUpHost): CatchUpView | null {
    if (this.#gainedAt === null) return null;
    const transfer = this.#transfer;
    const asked = transfer === null ? [this.#request?.peer] : [...transfer.asked.values()].map(({ peer }) => peer);
    return {
      since: this.#gainedAt,
      what: transfer === null ? (this.#request?.what ?? 'blocks') : 'state',
      asked: [...new Set(asked)].filter((peer) => peer !== undefined),
      passedOver: [...this.#passedOver.keys()].filter((peer) => this.#isPassedOver(host, peer)),
      chunks: transfer === null ? null : { have: transfer.chunks.size, need: STATE_CHUNKS },
    };
  }

  /** Returns the blocks that are requested by hash. */
  wanted(): readonly Pick<Want, 'height' | 'hash' | 'holders' | 'since'>[] {
    return [...this.#wants.values()];
  }

  #askForWants(host: CatchUpHost): void {
    for (const [key, want] of this.#wants) {
      if (want.height <= host.chainState.height || want.holders.length === 0) {
        this.#wants.delete(key);
        continue;
      }
      if (want.asked !== null) {
        const { peer, at } = want.asked;
        if (host.now - at < host.parameters.viewTimeoutMs / 2) continue;
        this.#unanswered.set(peer, (this.#unanswered.get(peer) ?? 0) + 1);
      }
      const peer = this.#holderOf(want);
      want.asked = { peer, at: host.now };
      host.out.send.push({ to: peer, message: { kind: 'fetch-block', height: want.height, hash: want.hash } });
    }
  }

  /** [LIVE-1] Returns the holder with the fewest unanswered requests. Holders with equally many take turns. */
  #holderOf(want: Want): ReplicaId {
    const first = want.turn++ % want.holders.length;
    const inTurn = [...want.holders.slice(first), ...want.holders.slice(0, first)];
    const unanswered = (peer: ReplicaId): number => this.#unanswered.get(peer) ?? 0;
    return inTurn.reduce((best, peer) => (unanswered(peer) < unanswered(best) ? peer : best));
  }

  #passOver(host: CatchUpHost, peer: ReplicaId): void {
    this.#passedOver.set(peer, plus.millis(host.now, 4 * host.parameters.viewTimeoutMs));
  }

  #isPassedOver(host: CatchUpHost, peer: ReplicaId): boolean {
    return (this.#passedOver.get(peer) ?? 0) > host.now;
  }

  dump() {
    return {
      wants: this.#wants,
      unanswered: this.#unanswered,
      passedOver: this.#passedOver,
      behind: this.#behind,
      gainedAt: this.#gainedAt,
      request: this.#request,
      shortfall: this.#shortfall,
      owed: this.#owed,
      transfer: this.#transfer,
      unstableSince: this.#unstableSince,
      announced: this.#announced,
      turn: this.#turn,
    };
  }

  load(fields: ReturnType<CatchUp['dump']>): void {
    this.#wants = fields.wants;
    this.#unanswered = fields.unanswered;
    this.#passedOver = fields.passedOver;
    this.#behind = fields.behind;
    this.#gainedAt = fields.gainedAt;
    this.#request = fields.request;
    this.#shortfall = fields.shortfall ?? 0; // absent from recordings of 0.1.0
    this.#owed = fields.owed ?? null; // as above
    this.#transfer = fields.transfer;
    this.#unstableSince = fields.unstableSince;
    this.#announced = fields.announced;
    this.#turn = fields.turn;
  }
}

/** True if a peer that has the next block would have delivered it by now. */
const isOverdue = ({ now, quorums, parameters }: CatchUpHost, since: Millis): boolean =>
  now - since >= (DELIVERY_TIMEOUTS + quorums.f) * parameters.viewTimeoutMs;

/** Returns the highest value that the status of at least one honest, connected peer reaches. */
function honestClaim({ peers, quorums }: CatchUpHost, field: 'height' | 'stable' | 'lowest'): number {
  const claims = [...peers.values()].map(({ status, connected }) => (connected && status !== null ? status[field] : 0));
  return claims.sort((a, b) => b - a)[quorums.oneHonest - 1] ?? 0;
}
