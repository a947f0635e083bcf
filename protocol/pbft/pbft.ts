// PBFT as a core: Castro and Liskov, OSDI 1999, over chained blocks (ADR 1). One switch; each arm is a rule of docs/spec.md by name.
// [GEN-2] Everything it knows comes through `step` and the constructor; nothing here asks the world.

import type { Bytes } from '../../crypto/bytes.ts';
import { assert, InvariantViolation, unreachable } from '../base/assert.ts';
import { ACCEPTED_MAX } from '../base/bounds.ts';
import { byzantineQuorums } from '../base/quorum.ts';
import type { Hash, Height, Millis, ReplicaId } from '../base/types.ts';
import { asHeight, asMillis, asView } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { Core, Evidence, Input, Ready } from '../core.ts';
import { CatchUp } from '../engine/catch-up.ts';
import { Checkpoints } from '../engine/checkpoints.ts';
import { heedDisks } from '../engine/disk-low.ts';
import { Ledger } from '../engine/ledger.ts';
import { Outbox } from '../engine/outbox.ts';
import { Pool } from '../engine/pool.ts';
import { Stalls, stalledMs } from '../engine/stalls.ts';
import type { CoreOptions, Recovery } from '../engine/start.ts';
import { startOf } from '../engine/start.ts';
import { Turnout } from '../engine/turnout.ts';
import { Tally } from '../engine/votes.ts';
import type { BundleExplanation, Explanation, HeightExplanation } from '../explanation.ts';
import type { SnapshotRefusal } from '../recording/snapshot.ts';
import { loadSnapshot, snapshotOf } from '../recording/state-snapshot.ts';
import type { ReplicaMessage, ReplicaPledge, Verified } from '../wire/replica-messages.ts';
import { isOtherNewView, isOtherViewChange } from './accuse.ts';
import { decideFetched, noteCommitCertificate } from './chain.ts';
import { explain } from './explain.ts';
import { explainBundle, explainHeight } from './explain-place.ts';
import { installState } from './install.ts';
import { enterView, onNewView, reachBase, reachDecided } from './new-view.ts';
import {
  acceptProposals,
  countTurnout,
  decideCovered,
  noticeCommitQuorums,
  onPrePrepare,
  onVote,
  prepareAccepted,
  propose,
} from './normal-case.ts';
import { Pace } from './pace.ts';
import { onFetchStanding, onReadmitted, onStanding } from './quarantine.ts';
import { recover } from './recover.ts';
import type { State } from './state.ts';
import { isPrimary, peerOf, primaryOf } from './state.ts';
import { newTiming } from './timeouts.ts';
import { blameSelf, keepAccounts, onHandOver, onTime, sayAgainTo, statusOf, wakeAt } from './timers.ts';
import { activeView } from './view.ts';
import {
  followPrimary,
  followViewChanges,
  leaveContradicted,
  leaveGuiltyPrimary,
  onRefusedPledge,
  onViewChange,
  showNewView,
} from './view-change.ts';
import { mayComplete, tellsNews, wantsProposal, wantsVote } from './wants.ts';

export class Pbft implements Core {
  readonly #s: State;
  #wakeAt: Millis;

  /** From what the log and the guard gave back; empty ones for a new chain. Throws where they contradict each other. */
  constructor(options: CoreOptions, recovery: Recovery, now: Millis) {
    const s = newState(options, recovery.inherited?.ledger ?? null, now);
    this.#s = s;
    recover(s, recovery);
    this.#wakeAt = now;
  }

  step(inputs: readonly Input[], now: Millis): Ready {
    const s = this.#s;
    assert(now >= s.now, 'time never runs back');
    // [STALL-1] Called late: this replica was the one that stalled, and what it did not hear meanwhile is nobody's fault (adversary's book, A32).
    const late = now - this.#wakeAt;
    s.now = now;
    keepAccounts(s);
    const loopMs = stalledMs(inputs, 'loop');
    blameSelf(s, 'loop', late > s.parameters.heartbeatMs ? Math.max(late, loopMs) : loopMs);
    blameSelf(s, 'disk', stalledMs(inputs, 'disk'));
    for (const input of inputs) if (s.ledger.ended === null) this.#take(input);
    for (const go of [
      heedDisks,
      leaveGuiltyPrimary,
      tick,
      leaveContradicted,
      followViewChanges,
      followPrimary,
      advance,
      countTurnout,
      onTime,
      propose,
    ])
      if (s.ledger.ended === null) go(s); // EPO-12
    const out = s.out;
    s.out = new Outbox();
    s.out.muted = s.quarantine !== null;
    this.#wakeAt = wakeAt(s);
    return out.ready(this.#wakeAt);
  }

  get found(): readonly Evidence[] {
    return this.#s.out.evidence;
  }

  get successor(): Ledger | null {
    return this.#s.ledger.successor;
  }

  #take(input: Input): void {
    const s = this.#s;
    switch (input.type) {
      case 'message':
        return this.#onMessage(input.signed);
      case 'own':
        return this.#onOwn(input.signed);
      case 'refused':
        return onRefusedPledge(s, input.pledge);
      case 'read': // CFT-RP-4: of a quorum of heads whoever asks can tell
        s.out.reads.push({ id: input.id, refused: 'reads-unsupported' });
        return;
      case 'bundle':
        s.out.admissions.push({ digest: input.bundle.digest, code: s.pool.admit(input.bundle, s) });
        s.mayPropose = true;
        return;
      case 'connected':
        return this.#onConnected(input.peer);
      case 'disconnected':
        peerOf(s, input.peer).connected = false;
        s.turnout.members.delete(input.peer);
        return;
      case 'hand-over':
        return onHandOver(s);
      case 'disk':
        s.diskLow = input.isLow;
        return;
      case 'retained':
        s.lowest = input.lowest;
        return;
      case 'leading':
        if (input.view === s.view.number && isPrimary(s)) s.view.leading = true; // PBFT-PP-6
        return;
      case 'readmitted':
        return onReadmitted(s, input);
      case 'stalled':
        return; // before everything else of the step
      case 'wall': // STALL-5
        s.wallAheadMs = input.aheadMs;
        return;
      default:
        return unreachable(input);
    }
  }

  #onConnected(replica: ReplicaId): void {
    const s = this.#s;
    const peer = peerOf(s, replica);
    peer.connected = true;
    // It has proved its key: that is a word of it.
    peer.heardAt = s.now;
    peer.heard = 'handshake';
    // It had no way to be heard before.
    if (replica === primaryOf(s, s.view.number)) s.primaryHeardAt = s.now;
    s.out.say(replica, statusOf(s));
    sayAgainTo(s, replica);
  }

  #onMessage(signed: Verified<ReplicaMessage>): void {
    const s = this.#s;
    const { kind, sender, message } = signed;
    if (sender === s.self) return;
    const peer = peerOf(s, sender);
    peer.heardAt = s.now;
    peer.heard = kind;
    if (kind === 'status') peer.wallAheadMs = message.time - s.now;
    if ('epoch' in message && message.epoch !== s.epoch) return this.#ofOtherEpoch(signed);
    switch (kind) {
      case 'pre-prepare':
        if (sender === primaryOf(s, s.view.number)) s.primaryHeardAt = s.now;
        return onPrePrepare(s, signed);
      case 'prepare':
      case 'commit':
        return onVote(s, signed);
      case 'view-change':
        return onViewChange(s, signed);
      case 'new-view': {
        const before = s.view.number;
        onNewView(s, signed);
        return s.view.number !== before || s.view.newView?.message === message ? this.#replayEarly() : undefined;
      }
      case 'status':
        peer.status = message;
        s.turnout.status(sender, message, s.view.number, {
          now: s.now,
          height: s.ledger.height,
          window: s.parameters.window,
        });
        if (sender === primaryOf(s, s.view.number) && message.view === s.view.number && message.active)
          s.primaryHeardAt = s.now;
        return showNewView(s, sender, message);
      case 'forward':
        for (const bundle of message.bundles) s.pool.admit(bundle, s);
        s.mayPropose = true;
        return;
      case 'checkpoint':
        return s.checkpoints.onVote(s, signed);
      case 'blocks':
        return s.catchUp.onBlocks(s, signed);
      case 'block-data':
        return s.catchUp.onBlockData(s, signed);
      case 'checkpoint-proof':
        return s.catchUp.onCheckpointProof(s, signed);
      case 'state-chunk':
        return s.catchUp.onStateChunk(s, signed);
      case 'fetch-standing':
        return onFetchStanding(s, signed);
      case 'standing':
        return onStanding(s, signed);
      case 'fetch-blocks':
      case 'fetch-block':
      case 'fetch-checkpoint':
      case 'fetch-state':
        // Answered from the log, outside the core: they need no state of it.
        return;
      default:
        throw new InvariantViolation('a message of another protocol passed verification (CFT-W-1)');
    }
  }

  /**
   * [EPO-13] Who is ahead or behind is no liar: it is passed over, but for the height in its status, or nobody would learn that he is behind.
   * Its views are of another epoch, and a checkpoint of another epoch cannot be checked here.
   */
  #ofOtherEpoch({ sender, message }: Verified<ReplicaMessage>): void {
    if (message.kind !== 'status') return;
    peerOf(this.#s, sender).status = { ...message, view: asView(0), active: false, stable: asHeight(0) };
  }

  /** This replica's own pledge: durable and signed, so it counts from now on. */
  #onOwn(signed: Verified<ReplicaPledge>): void {
    const s = this.#s;
    const { kind, message } = signed;
    assert(signed.sender === s.self, 'an own pledge is signed by this replica');
    switch (kind) {
      case 'prepare':
      case 'commit': {
        if (message.view !== s.view.number || s.view.mode !== 'active' || message.height <= s.ledger.height) return;
        s.view.pledged.set(message.height, [...(s.view.pledged.get(message.height) ?? []), signed]);
        s.view.votes.add(kind, message.height, message.hash, s.self, signed.signature);
        return;
      }
      case 'view-change':
        if (message.view !== s.view.number || s.view.mode !== 'changing') return;
        s.view.ownViewChange = signed;
        s.viewChanges.set(s.self, String(message.view), s.view.ownViewChange);
        return;
      case 'new-view':
        if (message.view !== s.view.number || s.view.mode !== 'changing') return;
        enterView(s, signed);
        return this.#replayEarly();
      case 'checkpoint':
        return s.checkpoints.onVote(s, signed);
      default:
        throw new InvariantViolation('a message of another protocol passed verification (CFT-W-1)');
    }
  }

  /** Messages of the view just entered that came before it. */
  #replayEarly(): void {
    const s = this.#s;
    const kept = [...s.early.values()].flat();
    s.early.clear();
    for (const signed of kept) this.#onMessage(signed);
  }

  wants(message: ReplicaMessage, sender: ReplicaId, others?: ReadonlySet<ReplicaId>): boolean {
    const s = this.#s;
    if (s.ledger.ended !== null || sender === s.self) return false;
    // Other members may have signed it.
    if ('epoch' in message && message.epoch !== s.epoch) return message.kind === 'status';
    switch (message.kind) {
      case 'prepare':
      case 'commit':
        return wantsVote(s, message, sender, others);
      case 'pre-prepare':
        return wantsProposal(s, message);
      case 'checkpoint':
        return s.checkpoints.wants(message);
      case 'view-change':
        return (
          message.view > (s.viewChanges.get(sender)?.message.view ?? -1) ||
          (!s.accused.has(sender) && isOtherViewChange(s, message, sender))
        );
      case 'new-view':
        if (message.view !== s.view.number) return message.view > s.view.number;
        return s.view.mode === 'changing' || (!s.accused.has(sender) && isOtherNewView(s, message, sender));
      case 'blocks':
      case 'checkpoint-proof':
        return s.catchUp.awaits(message.kind, sender);
      case 'state-chunk':
        return s.catchUp.awaitsChunk(message.chunk, sender);
      case 'block-data':
        return s.catchUp.awaitsBlock(message.block.hash);
      case 'standing':
        return s.quarantine !== null && !s.quarantine.answered.has(sender);
      default:
        return true;
    }
  }

  /** [LOOP-1] */
  presses(message: ReplicaMessage, sender: ReplicaId, others: ReadonlySet<ReplicaId>): boolean {
    const s = this.#s;
    switch (message.kind) {
      case 'prepare':
      case 'commit':
        return s.view.mode !== 'active' || message.view !== s.view.number || mayComplete(s, message, sender, others);
      case 'status':
        return tellsNews(s, message, sender);
      default:
        return true;
    }
  }

  pooled(digest: Hash): SignedBundle | undefined {
    return this.#s.pool.get(digest);
  }

  explain(): Explanation {
    return explain(this.#s);
  }

  explainHeight(height: Height): HeightExplanation {
    return explainHeight(this.#s, height);
  }

  explainBundle(digest: Hash): BundleExplanation {
    return explainBundle(this.#s, digest);
  }

  snapshot(): Bytes;
  snapshot(bytesMax: number): Bytes | null;
  snapshot(bytesMax = Number.POSITIVE_INFINITY): Bytes | null {
    return snapshotOf(this.#s, { wakeAt: this.#wakeAt }, bytesMax);
  }

  /**
   * [FLR-1] The core whose snapshot this is, of a replica with these options; or why these bytes are none of this software. They may come from
   * anywhere: for looking at what happened, never for a replica that votes.
   */
  static restore(options: CoreOptions, snapshot: Bytes): Pbft | SnapshotRefusal {
    const nothing: Recovery = { log: null, guard: { view: asView(0), led: null, lock: null } };
    const core = new Pbft(options, nothing, asMillis(0));
    const wakeAt = loadSnapshot(core.#s, snapshot);
    if (typeof wakeAt !== 'number') return wakeAt;
    core.#wakeAt = wakeAt;
    return core;
  }
}

const tick = (s: State): void => s.catchUp.tick(s);

/** Reaches the base, accepts proposals, prepares, decides: as far as it goes. */
function advance(s: State): void {
  if (s.view.mode === 'active') {
    reachBase(s);
    if (s.view.base === null) acceptProposals(s);
    prepareAccepted(s);
    noticeCommitQuorums(s);
  }
  const wasFull = s.chain.length >= ACCEPTED_MAX;
  decideCovered(s);
  if (s.ledger.ended !== null) return;
  reachDecided(s);
  if (s.ledger.ended !== null) return;
  leaveContradicted(s);
  if (wasFull && s.view.base === null) acceptProposals(s); // PBFT-B-2: there is room again
}

function newState(options: CoreOptions, inherited: Ledger | null, now: Millis): State {
  const { self, sha256 } = options;
  const { ledger, genesis, epoch } = startOf(options, inherited);
  const quorums = byzantineQuorums(genesis.members.length);
  const s: State = {
    genesis,
    parameters: genesis.parameters,
    epoch,
    self,
    quorums,
    sha256,
    now,
    wallAheadMs: 0,
    cutOff: null,
    out: new Outbox(),
    ledger,
    headCertificate: null,
    checkpoints: new Checkpoints(quorums, genesis.parameters.checkpointInterval, ledger.document.start.height),
    catchUp: new CatchUp({
      noteCertificate: (certificate) => noteCommitCertificate(s, certificate),
      decideFetched: (block, certificate) => decideFetched(s, block, certificate),
      install: (state) => installState(s, state),
    }),
    lowest: asHeight(1),
    diskLow: false,
    view: activeView({ epoch, quorums, now }, asView(0), null),
    chain: [],
    known: new Map(),
    proposedBefore: [],
    prepared: null,
    quarantine: null,
    ownWords: { givenUp: -1, view: 0, height: 0 },
    viewChanges: new Tally(),
    lonely: new Map(),
    lonelyFollowedAt: null,
    timing: newTiming(now),
    viewChangeCount: 0,
    accused: new Set(),
    early: new Map(),
    pool: new Pool(),
    pace: new Pace(now),
    stalls: new Stalls(now),
    peers: new Map(),
    turnout: new Turnout(),
    primaryHeardAt: now,
    decidedAt: now,
    waitingSince: now,
    heartbeatAt: now,
    sweptAt: now,
    requestsCheckedAt: now,
    handedOnAt: now,
    mayPropose: true,
  };
  for (const member of genesis.members) if (member.id !== self) peerOf(s, member.id);
  return s;
}
