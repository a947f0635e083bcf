// Fetches and verifies a ledger's outcomes for the explorer: by number, by block, and by transaction.
//
// The log of outcomes is in the order of execution. So a block's outcomes are complete if the page has seen an outcome
// of an earlier block or the log's start, and an outcome of a later block or the log's end.
//
// An outcome names a transaction by its hash, and a block may hold the same bytes twice. The executed copy is the first
// one after the transaction of the previous outcome. Nothing changes between two outcomes, so a later copy in that
// stretch would have been judged like the first.
//
// Example: a block holds A, B, B. The log has the outcomes of A and of B, so number 2 had no effect.

import { OWN_PATHS } from '../../../client/app-forms.ts';
import { fetchVerifiedAnswer } from '../../../client/ledger/certified-query.ts';
import type { ProvenOutcome } from '../../../client/ledger/outcome-log.ts';
import { extractProvenOutcomes } from '../../../client/ledger/proven-outcome.ts';
import { readSigned } from '../../../client/ledger/user-transaction.ts';
import { ascii, type Bytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { ANSWER_MS, type ExploredChain, NotProved, notFoundError, type ProvedBlock } from './chain.ts';

export interface Execution {
  /** The outcomes of the block's hook and timers. */
  readonly steps: readonly ProvenOutcome[];
  /** The outcome of each executed transaction, by its index. Null if the block's first outcomes may be missing. */
  readonly places: ReadonlyMap<number, ProvenOutcome> | null;
}

/** Returns null if the node has no answer. Throws if its answer is false. */
function rethrowIfProofFailed(error: Error & { code?: string }): null {
  if (error instanceof NotProved || error.code === 'outcome-unproven' || error.code === 'value-unproven') throw error;
  return null;
}

async function fetchOutcomePage({ node, epochs }: ExploredChain, path: string, number: number, height: number) {
  const question = { path, data: ascii(String(number)), height };
  const found = await fetchVerifiedAnswer(node, question, epochs, AbortSignal.timeout(ANSWER_MS));
  if ('refused' in found) throw notFoundError(`the node has no such outcome: ${found.refused}`);
  const page = extractProvenOutcomes(found.state);
  if (path === OWN_PATHS.outcomes && page.first !== number) throw new NotProved('another-outcome');
  return { ...page, file: found.file };
}

/** Returns an outcome, and a file for `synod verify` that begins with it. */
export async function fetchOutcomeByNumber(chain: ExploredChain, number: number) {
  const { proven, outcomes, file } = await fetchOutcomePage(chain, OWN_PATHS.outcomes, number, 0);
  if (proven[0] === undefined) throw notFoundError(`the node shows no outcome ${number}`);
  return { found: proven[0], proof: JSON.stringify({ outcomes, ...file }) };
}

/** Returns what a block's execution has done. Null if the chain runs no `Ledger`, or the node lacks the outcomes. */
export const tryFetchExecution = (chain: ExploredChain, block: ProvedBlock): Promise<Execution | null> =>
  readExecution(chain, block).catch(rethrowIfProofFailed);

async function readExecution(chain: ExploredChain, { header: { height }, transactions }: ProvedBlock) {
  let page = await fetchOutcomePage(chain, OWN_PATHS.blockOutcomes, height, height);
  const isComplete = page.first === 0 || (page.proven[0]?.height ?? height) < height;

  const outcomes: ProvenOutcome[] = [];
  for (;;) {
    outcomes.push(...page.proven.filter((each) => each.height === height));
    const next = page.first + page.proven.length;
    if (next >= page.size || page.proven.at(-1)!.height > height) break;
    // An honest node begins right before the block. A liar must not make the page read the whole log.
    if (outcomes.length === 0) throw new NotProved('another-outcome');
    page = await fetchOutcomePage(chain, OWN_PATHS.outcomes, next, height);
  }

  const steps = outcomes.filter(({ transaction }) => transaction === undefined);
  const places = new Map<number, ProvenOutcome>();
  for (const [index, { bytes }] of transactions.entries()) {
    const next = outcomes[steps.length + places.size];
    if (next?.transaction === toHex(native.sha256(bytes))) places.set(index, next);
  }
  return { steps, places: isComplete ? places : null };
}

/**
 * Returns the fate of a transaction that the block at this height holds.
 * If no `UserKey` has signed the bytes, only an outcome can be proved, and the result is null without one.
 */
export async function fetchFate({ ledger }: ExploredChain, bytes: Bytes, height: number) {
  const outcome = await ledger.outcome(bytes, { height }).catch(rethrowIfProofFailed);
  if (outcome !== null || 'refused' in readSigned(bytes, ledger.chainId)) return outcome;
  const fate = await ledger.fate(bytes);
  if (fate.status === 'unknown' && fate.error !== undefined) rethrowIfProofFailed(fate.error);
  return fate;
}
