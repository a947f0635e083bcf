// How a client learns later epochs. Each epoch proof can be verified with the members of the epoch
// before it (EPO-11). So the client may ask any node with any key, and trusts only the proofs.
// A node can still hide an epoch, so callers ask several nodes. If a node proves a different epoch under a known
// number, old keys have signed two histories, and that is reported as a fork.
// A recovery chooses between two histories. So a node without a named recovery only gets the code `recovery-missing`.

import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { asEpoch, type Epoch } from '../../protocol/base/types.ts';
import { epochEndedBy } from '../../protocol/verify/epoch-chain.ts';
import { decodeEpochProof, type EpochChain } from '../../protocol/verify/verify.ts';
import { EPOCH_PROOFS_BYTES_MAX, EPOCH_PROOFS_MAX } from '../../protocol/wire/limits.ts';
import { ClientError } from '../errors.ts';
import type { Settings } from '../options.ts';
import { QueryConnection, type QueryConnectionOptions } from './conversation.ts';
import { AdaptiveDeadline, ANSWER_MS_MAX } from './deadline.ts';

/** The first and the last answers are short, and so is the news of an epoch that begins meanwhile. */
const SHORT_ANSWERS_MAX = 6;

/** Learned epochs are added to the request's `epochs`. */
export type LearnRequest = QueryConnectionOptions;

export interface EpochSyncResult {
  /** The number of epochs learned. */
  readonly epochs: number;
  /** Why the exchange ended early; null if it was complete. The epochs learned until then are still proved. */
  readonly code: string | null;
  /** The node has a valid proof of a different epoch with this number. */
  readonly fork: Epoch | null;
}

/**
 * [EPO-18] Asks one node for epoch proofs until it has no more. Never rejects.
 * [REC-49] Learns nothing from a node whose proofs lack a named recovery, because they may be of the ended history.
 */
export async function learnEpochs(request: LearnRequest): Promise<EpochSyncResult> {
  const { epochs } = request;
  if (epochs.missingRecoveries.length === 0) return addEpochsOfNode(request);

  const before = epochs.last.epoch;
  const trial = epochs.copy();
  const { code, fork } = await addEpochsOfNode({ ...request, epochs: trial });
  const refused = epochs.adopt(trial);
  return { epochs: epochs.last.epoch - before, code: code ?? refused, fork };
}

/** [EPO-31] The first query is for the last proof already known, to detect a node with a different history. */
async function addEpochsOfNode(request: LearnRequest): Promise<EpochSyncResult> {
  const { epochs } = request;
  const before = epochs.last.epoch;
  const connection = new QueryConnection(request);
  const closeWithResult = (code: string | null, fork: Epoch | null = null): EpochSyncResult => {
    connection.end();
    return { epochs: epochs.last.epoch - before, code, fork };
  };

  let from = Math.max(1, before);
  let mayStartOver = before > 1;
  for (let asked = 0; asked < answersMax(epochs); asked++) {
    const answer = await connection.ask({ kind: 'query-epochs', from: asEpoch(from) });
    if (answer === null) return closeWithResult(connection.code);
    // [WIRE-35] An epoch proof needs no signature of its sender.
    if (answer.message.kind !== 'epochs') return closeWithResult('frame-kind');

    const { proofs } = answer.message;
    const known = epochs.last.epoch;
    const refused = addNewEpochProofs(epochs, proofs);

    // The histories may have forked earlier. The first epoch proof that differs shows that.
    const isUnclear = mayStartOver && (proofs.length === 0 || refused?.code === 'certificate-epoch');
    mayStartOver = false;
    if (isUnclear) from = 1;
    else if (refused !== null)
      return closeWithResult(refused.code, refused.code === 'epoch-fork' ? refused.epoch : null);
    else if (epochs.last.epoch > known) from = epochs.last.epoch + 1;
    else if (proofs.length > 0 && from + proofs.length <= known) from += proofs.length;
    else return closeWithResult(null);
  }
  return closeWithResult('withholding');
}

/** True if the node's handshake or answer has missed its deadline. */
export const isLate = ({ code }: Pick<EpochSyncResult, 'code'>): boolean => code === 'silent';

/** [NET-8] Works like `learnEpochs`, for a caller that asks one node after another under one deadline. */
export async function learnEpochsWithDeadline(
  request: Omit<LearnRequest, 'timeoutMs'>,
  deadline: AdaptiveDeadline,
): Promise<EpochSyncResult> {
  const beganAt = performance.now();
  const result = await learnEpochs({ ...request, timeoutMs: deadline.ms });

  if (isLate(result)) deadline.recordMiss();
  else if (result.code === null) deadline.recordSuccess(performance.now() - beganAt);
  return result;
}

/**
 * Returns how many answers an honest node needs at most for the known proofs. Any two of its answers together exceed
 * the limits of one. A node that gives true proofs one by one could otherwise hold its caller for a timeout each.
 */
function answersMax({ proofs }: EpochChain): number {
  const bytes = proofs.reduce((sum, { length }) => sum + length, 0);
  return SHORT_ANSWERS_MAX + 2 * (proofs.length / EPOCH_PROOFS_MAX + bytes / EPOCH_PROOFS_BYTES_MAX);
}

/** [REC-23] True if a node's epoch comes from a recovery that the caller has not accepted. */
export async function detectUnknownRecovery(
  urls: readonly string[],
  connection: Omit<LearnRequest, 'url'>,
): Promise<boolean> {
  const answers = await Promise.all(urls.map((url) => learnEpochs({ ...connection, url })));
  return answers.some(({ code }) => code === 'recovery-unknown');
}

export interface RefusedProof {
  readonly code: string;
  /** The epoch that the proof would lead to. */
  readonly epoch: Epoch | null;
}

/**
 * Adds the proofs in order, and stops at the first invalid one. Returns that one, or null.
 * Skips known proofs, since every replica sends them.
 */
export function addNewEpochProofs(epochs: EpochChain, proofs: readonly Bytes[]): RefusedProof | null {
  for (const bytes of proofs) {
    if (epochs.hasProof(bytes)) continue;
    const known = epochs.add(bytes);
    if (!('refused' in known)) continue;

    const proof = decodeEpochProof(native.sha256, bytes);
    const ended = 'refused' in proof ? undefined : epochEndedBy(native.sha256, proof);
    if (ended === undefined) return { code: known.refused, epoch: null };

    // [REC-49] Old members that never saw the recovery may have ended the epoch in their own way.
    const isRecoveredEnd = epochs.endBlockOf(ended)?.recovery !== undefined && epochs.missingRecoveries.length === 0;
    const isAbandoned = known.refused === 'epoch-fork' && isRecoveredEnd;
    return { code: isAbandoned ? 'recovery-missing' : known.refused, epoch: asEpoch(ended + 1) };
  }
  return null;
}

/** Returns a new deadline for each step of an exchange. It begins within the time for a whole `connect`. */
export const newEpochQueryDeadline = ({ connectTimeoutMs }: Settings, maxMs = ANSWER_MS_MAX): AdaptiveDeadline =>
  new AdaptiveDeadline(Math.min(5_000, connectTimeoutMs), maxMs);

/** Addresses whose last query time is kept: enough for a few epochs of the largest network. */
const addressesMax = 1_024;

type Target = Pick<LearnRequest, 'url' | 'signer' | 'expected'>;

export interface EpochLearnerContext extends Omit<LearnRequest, keyof Target | 'timeoutMs'> {
  readonly deadline: AdaptiveDeadline;
  /** The pause between two queries to one address. */
  readonly pauseMs: number;
  /** More epochs are known, or one with unknown rules. */
  readonly onEpochsLearned: () => void;
  /** A node gave an answer that no honest node sends. */
  readonly onInvalidProof: (name: string, code: string) => void;
}

/** Sends one query at a time, and none to an address that was asked a moment ago. */
export class EpochLearner {
  readonly #context: EpochLearnerContext;
  readonly #askedAt = new Map<string, number>();
  readonly #queuedRequests = new Map<string, { readonly name: string; readonly target: Target }>();
  #busy = false;
  #closed = false;

  constructor(context: EpochLearnerContext) {
    this.#context = context;
  }

  /** Asks the node at this address for later epochs. */
  requestEpochs(name: string, target: Target): void {
    const { url } = target;
    const now = performance.now();
    const before = this.#askedAt.get(url);
    if (this.#closed || (before !== undefined && now - before < this.#context.pauseMs)) return;

    if (this.#askedAt.size >= addressesMax) this.#askedAt.clear();
    this.#askedAt.set(url, now);
    this.#queuedRequests.set(url, { name, target });
    void this.#runQueuedRequests();
  }

  close(): void {
    this.#closed = true;
    this.#queuedRequests.clear();
  }

  async #runQueuedRequests(): Promise<void> {
    if (this.#busy) return;
    this.#busy = true;

    for (const [url, { name, target }] of this.#queuedRequests) {
      this.#queuedRequests.delete(url);
      const { epochs, code } = await learnEpochsWithDeadline({ ...this.#context, ...target }, this.#context.deadline);
      if (this.#closed) return;
      if (epochs > 0 || code === 'rules-unknown') this.#context.onEpochsLearned();
      if (code !== null && isInvalidProofCode(code)) this.#context.onInvalidProof(name, code);
    }
    this.#busy = false;
  }
}

/** True for invalid epoch proofs. False if the node is only unreachable or behind. */
const isInvalidProofCode = (code: string): boolean =>
  code === 'epoch-control' || code === 'epoch-fork' || code.startsWith('certificate-') || code.startsWith('payload-');

/** [VER-8] Returns the error of a closed client. A client closes by itself at an epoch whose rules it does not know. */
export const closedError = ({ beyond }: EpochChain): ClientError =>
  new ClientError(beyond === null ? 'closed' : 'rules-unknown');
