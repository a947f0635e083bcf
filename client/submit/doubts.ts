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
import { randomQuestion } from '../runtime.ts';
import type { Doubt, DoubtCode, InFlight } from './in-flight.ts';
import { isForbidden } from './session-rules.ts';

const codes: readonly DoubtCode[] = [
  'bundle-invalid',
  'app-refused',
  'not-granted',
  'grant-refused',
  'expired',
  'sequence-passed',
  'outcome-unknown',
];

/** The nodes whose refusals count: the members, or the open sources of a client that was given no member. */
export interface Judges {
  readonly nodes: readonly ReplicaConnection[];
  /** This many must agree. */
  readonly needed: number;
  /** If false, all of them may lie. Their agreement then ends a bundle, but proves nothing. */
  readonly areMembers: boolean;
}

export interface DoubtsWorld {
  readonly judges: () => Judges;
  /** The pause before a replica is asked about a bundle again, if its answer was inconclusive. */
  readonly askAgainMs: () => number;
  /** After this time an unanswered query is abandoned, and another may be sent. */
  readonly answerMsMax: number;
  readonly reject: (bundle: InFlight, code: DoubtCode) => void;
}

interface Question {
  readonly number: number;
  readonly serial: number;
  readonly bundle: InFlight;
  readonly askedAt: number;
}

export class Doubts {
  readonly #world: DoubtsWorld;
  /** Bundles in flight that, according to some replica, can never be ordered. */
  readonly #doubted = new Set<InFlight>();
  /** The one open question of each replica. */
  readonly #questions = new Map<ReplicaId, Question>();

  constructor(world: DoubtsWorld) {
    this.#world = world;
  }

  /**
   * Records a replica's claim, made at its own `height`, that the bundle can never be ordered.
   * True if this is the first such claim.
   */
  claim(connection: ReplicaConnection, bundle: InFlight, { code, height }: Pick<Doubt, 'code' | 'height'>): boolean {
    bundle.doubts ??= new Map();
    const before = bundle.doubts.get(connection.id);
    if (before === undefined) bundle.doubts.set(connection.id, { code, height, askAt: 0, conclusion: null });
    else if (isOpen(before)) Object.assign(before, { code, height });

    if (this.#doubted.has(bundle)) return false;
    this.#doubted.add(bundle);
    return true;
  }

  /**
   * Called once the certified head has reached valid-until. Every replica that has reached it too knows the outcome.
   */
  expire(bundle: InFlight): void {
    for (const connection of this.#world.judges().nodes) {
      const height = connection.claim?.height ?? asHeight(0);
      if (connection.open && height >= bundle.lastHeight && bundle.doubts?.has(connection.id) !== true)
        this.claim(connection, bundle, { code: 'expired', height });
    }
  }

  /** Called every few milliseconds. */
  tick(now: number): void {
    for (const bundle of this.#doubted) {
      for (const connection of this.#world.judges().nodes) {
        const doubt = bundle.doubts?.get(connection.id);
        if (doubt !== undefined && isOpen(doubt) && now >= doubt.askAt) this.ask(connection, bundle, now);
      }
    }
  }

  /** Asks for the stored receipt, unless another question is open on this connection. */
  ask(connection: ReplicaConnection, bundle: InFlight, now: number): void {
    const open = this.#questions.get(connection.id);
    const waits = open?.serial === connection.serial && now - open.askedAt < this.#world.answerMsMax;
    if (!connection.open || waits) return;

    const number = randomQuestion();
    this.#questions.set(connection.id, { number, serial: connection.serial, bundle, askedAt: now });
    const doubt = bundle.doubts?.get(connection.id);
    if (doubt !== undefined) doubt.askAt = now + this.#world.askAgainMs();
    connection.send({ kind: 'query-bundle', question: number, digest: bundle.digest });
  }

  /** Closes the query, because the replica sent a receipt. The caller verifies the receipt. */
  answered(connection: ReplicaConnection, bundle: InFlight): void {
    if (this.#questions.get(connection.id)?.bundle === bundle) this.#questions.delete(connection.id);
  }

  /** Handles a replica's signed answer that it has no receipt. */
  denied(connection: ReplicaConnection, answer: QueryAnswer): void {
    const open = this.#questions.get(connection.id);
    // Ignore a replay of an old answer, or of an answer to another client.
    if (open?.number !== answer.question || !equalBytes(open.bundle.digest, answer.digest)) return;
    this.#questions.delete(connection.id);

    const { bundle } = open;
    const doubt = bundle.doubts?.get(connection.id);
    if (doubt === undefined || !isOpen(doubt) || !this.#doubted.has(bundle)) return;

    doubt.conclusion = conclusionOf(bundle, doubt, answer) ?? doubt.conclusion;
    const code = this.#shown(bundle);
    if (code !== null) this.#world.reject(bundle, code);
  }

  /** Returns the conclusion that enough judges share. Among f+1 members, one is honest. Null if there is none. */
  #shown({ doubts }: InFlight): DoubtCode | null {
    const { nodes, needed } = this.#world.judges();
    const conclusions = nodes.map(({ id }) => doubts?.get(id)?.conclusion);
    const enough = (code: DoubtCode) => conclusions.filter((conclusion) => conclusion === code).length >= needed;
    return codes.find(enough) ?? null;
  }

  /**
   * Forgets all conclusions when an epoch begins. Members and their numbers may differ, so the client must ask again.
   */
  enter(): void {
    for (const bundle of this.#doubted) bundle.doubts = null;
    this.#doubted.clear();
    this.#questions.clear();
  }

  /** Forgets a bundle whose outcome is known. */
  drop(bundle: InFlight): void {
    this.#doubted.delete(bundle);
  }
}

/**
 * [WIRE-28] Returns what an honest replica's answer proves, or null if nothing yet. The replica has decided every block
 * up to `height`, and those from `lowest` on do not hold the bundle.
 * Blocks decided before the bundle was signed cannot hold it either.
 */
function conclusionOf(bundle: InFlight, doubt: Doubt, { lowest, height }: QueryAnswer): DoubtCode | null {
  // No honest replica calls a bundle of this client invalid, so this conclusion needs no blocks.
  if (doubt.code === 'bundle-invalid') return 'bundle-invalid';
  if (doubt.code === 'app-refused') return 'app-refused';

  const over = height >= bundle.lastHeight;
  // If the session had passed the sequence, the block that advanced it is at or below `doubt.height`. A replica that is
  // behind may mean an earlier session with the same number, which was forgotten since.
  const passed = doubt.code === 'sequence-passed' && doubt.height >= bundle.signedAt && height >= doubt.height;
  const forbidden = isForbidden(doubt.code) && height >= doubt.height;
  if (!passed && !over && !forbidden) return null;

  // The replica cannot know the content of blocks that it has pruned or never had.
  if (lowest > bundle.signedAt + 1) return 'outcome-unknown';
  return over ? 'expired' : doubt.code;
}

/**
 * True if another query may change the conclusion.
 * A session past the sequence may still be forgotten, but expiry is final.
 */
function isOpen({ conclusion }: Doubt): boolean {
  return conclusion === null || conclusion === 'sequence-passed';
}
