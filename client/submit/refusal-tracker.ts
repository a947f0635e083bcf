// Decides when it is certain that a bundle will never be ordered. A receipt proves that a bundle was ordered, but no
// proof shows the opposite. A false "never" is dangerous: the caller would submit again, and might pay twice.
//
// A replica's refusal is therefore only a claim. The client then asks that replica for the bundle's receipt, with a
// fresh random number, so that nobody can replay an older answer or another client's. The signed answer names the
// blocks that the replica has searched, and counts only for those. If the replica has pruned a block that could hold
// the bundle, its answer means `outcome-unknown`. The bundle fails when the answers of f+1 replicas mean the same,
// because one of those replicas is honest. A new epoch has other members, so it discards all answers.
//
// Example with f = 1: a bundle was signed at height 100, and is valid until 200. Replica A says "expired", and answers
// that blocks 1 to 205 do not hold the bundle. Nothing happens yet. Replica B answers the same for blocks 50 to 203.
// Both have searched 101 to 200, so the bundle fails with `expired`.

import { equalBytes } from '../../crypto/bytes.ts';
import { asHeight, type ReplicaId } from '../../protocol/base/types.ts';
import type { QueryAnswer } from '../../protocol/wire/client-messages.ts';
import type { ReplicaConnection } from '../net/replica-connection.ts';
import { randomQueryId } from '../runtime.ts';
import type { FinalRefusalCode, InFlightBundle, RefusalClaim } from './in-flight.ts';
import { isGrantRefusal } from './session-rules.ts';

const codes: readonly FinalRefusalCode[] = [
  'bundle-invalid',
  'app-refused',
  'not-granted',
  'grant-refused',
  'expired',
  'sequence-passed',
  'outcome-unknown',
];

/** The nodes whose refusals count: the members, or the open sources of a client that was given no member. */
export interface RefusalQuorum {
  readonly nodes: readonly ReplicaConnection[];
  /** This many must agree. */
  readonly needed: number;
  /** If false, all of them may lie. Their agreement then ends a bundle, but proves nothing. */
  readonly areMembers: boolean;
}

export interface RefusalTrackerContext {
  readonly refusalQuorum: () => RefusalQuorum;
  /** The pause before a replica is asked about a bundle again, if its answer was inconclusive. */
  readonly queryIntervalMs: () => number;
  /** After this time an unanswered query is abandoned, and another may be sent. */
  readonly answerMsMax: number;
  readonly sendBundle: (connection: ReplicaConnection, bundle: InFlightBundle) => void;
  readonly rejectBundle: (bundle: InFlightBundle, code: FinalRefusalCode) => void;
}

interface Question {
  readonly number: number;
  readonly serial: number;
  readonly bundle: InFlightBundle;
  readonly askedAt: number;
}

export class RefusalTracker {
  readonly #context: RefusalTrackerContext;
  /** Bundles in flight that, according to some replica, can never be ordered. */
  readonly #refusedBundles = new Set<InFlightBundle>();
  /** The one open question of each replica. */
  readonly #openQueries = new Map<ReplicaId, Question>();

  constructor(context: RefusalTrackerContext) {
    this.#context = context;
  }

  /**
   * Records a replica's claim, made at its own `height`, that the bundle can never be ordered.
   * True if this is the first such claim.
   */
  recordRefusal(
    connection: ReplicaConnection,
    bundle: InFlightBundle,
    { code, height }: Pick<RefusalClaim, 'code' | 'height'>,
  ): boolean {
    bundle.refusals ??= new Map();
    const before = bundle.refusals.get(connection.id);
    if (before === undefined) bundle.refusals.set(connection.id, { code, height, nextQueryAt: 0, conclusion: null });
    else if (isInconclusive(before))
      Object.assign(before, { code, height }, before.hasAskedForMore && { nextQueryAt: 0 });

    if (this.#refusedBundles.has(bundle)) return false;
    this.#refusedBundles.add(bundle);
    return true;
  }

  /**
   * Called once the certified head has reached valid-until. Every replica that has reached it too knows the outcome.
   */
  recordExpiry(bundle: InFlightBundle): void {
    for (const connection of this.#context.refusalQuorum().nodes) {
      const height = connection.claim?.height ?? asHeight(0);
      if (connection.open && height >= bundle.lastHeight && bundle.refusals?.has(connection.id) !== true)
        this.recordRefusal(connection, bundle, { code: 'expired', height });
    }
  }

  /** Called every few milliseconds. */
  tick(now: number): void {
    for (const bundle of this.#refusedBundles) {
      for (const connection of this.#context.refusalQuorum().nodes) {
        const refusal = bundle.refusals?.get(connection.id);
        if (refusal !== undefined && isInconclusive(refusal) && now >= refusal.nextQueryAt)
          this.maybeQueryReceipt(connection, bundle, now);
      }
    }
  }

  /** Asks for the stored receipt, unless another question is open on this connection. */
  maybeQueryReceipt(connection: ReplicaConnection, bundle: InFlightBundle, now: number): void {
    const open = this.#openQueries.get(connection.id);
    const waits = open?.serial === connection.serial && now - open.askedAt < this.#context.answerMsMax;
    if (!connection.open || waits) return;

    const number = randomQueryId();
    this.#openQueries.set(connection.id, { number, serial: connection.serial, bundle, askedAt: now });
    const refusal = bundle.refusals?.get(connection.id);
    if (refusal !== undefined) refusal.nextQueryAt = now + this.#context.queryIntervalMs();
    connection.send({ kind: 'query-bundle', question: number, digest: bundle.digest });
  }

  /** Closes the query, because the replica sent a receipt. The caller verifies the receipt. */
  closeQuery(connection: ReplicaConnection, bundle: InFlightBundle): void {
    if (this.#openQueries.get(connection.id)?.bundle === bundle) this.#openQueries.delete(connection.id);
  }

  /** Handles a replica's signed answer that it has no receipt. */
  onNoReceipt(connection: ReplicaConnection, answer: QueryAnswer): void {
    const open = this.#openQueries.get(connection.id);
    // Ignore a replay of an old answer, or of an answer to another client.
    if (open?.number !== answer.question || !equalBytes(open.bundle.digest, answer.digest)) return;
    this.#openQueries.delete(connection.id);

    const { bundle } = open;
    const refusal = bundle.refusals?.get(connection.id);
    if (refusal === undefined || !isInconclusive(refusal) || !this.#refusedBundles.has(bundle)) return;

    // [SEG-8] For a digest alone, a replica searches only its newest blocks. The bundle tells it how far to go back.
    const conclusion = refusalProvedBy(bundle, refusal, answer);
    const keepsOlderBlocks = (connection.claim?.lowest ?? answer.lowest) < answer.lowest;
    if (conclusion === 'outcome-unknown' && keepsOlderBlocks && !refusal.hasAskedForMore) {
      // The next query waits for the replica's refusal, so that it cannot overtake the bundle.
      refusal.hasAskedForMore = true;
      refusal.nextQueryAt = performance.now() + this.#context.answerMsMax;
      return this.#context.sendBundle(connection, bundle);
    }

    refusal.conclusion = conclusion ?? refusal.conclusion;
    const code = this.#confirmedRefusal(bundle);
    if (code !== null) this.#context.rejectBundle(bundle, code);
  }

  /** Returns the conclusion that enough judges share. Among f+1 members, one is honest. Null if there is none. */
  #confirmedRefusal({ refusals }: InFlightBundle): FinalRefusalCode | null {
    const { nodes, needed } = this.#context.refusalQuorum();
    const conclusions = nodes.map(({ id }) => refusals?.get(id)?.conclusion);
    const hasQuorum = (code: FinalRefusalCode) =>
      conclusions.filter((conclusion) => conclusion === code).length >= needed;
    return codes.find(hasQuorum) ?? null;
  }

  /**
   * Forgets all conclusions when an epoch begins. Members and their numbers may differ, so the client must ask again.
   */
  resetForNewEpoch(): void {
    for (const bundle of this.#refusedBundles) bundle.refusals = null;
    this.#refusedBundles.clear();
    this.#openQueries.clear();
  }

  /** Forgets a bundle whose outcome is known. */
  forgetBundle(bundle: InFlightBundle): void {
    this.#refusedBundles.delete(bundle);
  }
}

/**
 * [WIRE-28] Returns what an honest replica's answer proves, or null if nothing yet. The replica has decided every block
 * up to `height`, and those from `lowest` on do not hold the bundle.
 * Blocks decided before the bundle was signed cannot hold it either.
 */
function refusalProvedBy(
  bundle: InFlightBundle,
  refusal: RefusalClaim,
  { lowest, height }: QueryAnswer,
): FinalRefusalCode | null {
  // No honest replica calls a bundle of this client invalid, so this conclusion needs no blocks.
  if (refusal.code === 'bundle-invalid') return 'bundle-invalid';
  if (refusal.code === 'app-refused') return 'app-refused';

  const over = height >= bundle.lastHeight;
  // If the session had passed the sequence, the block that advanced it is at or below `refusal.height`. A replica that
  // is behind may mean an earlier session with the same number, which was forgotten since.
  const passed = refusal.code === 'sequence-passed' && refusal.height >= bundle.signedAt && height >= refusal.height;
  const forbidden = isGrantRefusal(refusal.code) && height >= refusal.height;
  if (!passed && !over && !forbidden) return null;

  // The replica cannot know the content of blocks that it has pruned or never had.
  if (lowest > bundle.signedAt + 1) return 'outcome-unknown';
  return over ? 'expired' : refusal.code;
}

/**
 * True if another query may change the conclusion.
 * A session past the sequence may still be forgotten, but expiry is final.
 */
function isInconclusive({ conclusion }: RefusalClaim): boolean {
  return conclusion === null || conclusion === 'sequence-passed';
}
