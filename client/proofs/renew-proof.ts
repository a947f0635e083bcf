// Renews a saved proof whose signatures no longer count (protocol/verify/in-force.ts).
//
//   certified answer  The file repeats its question, so any node with the answer proves it again, in the present epoch.
//   receipt           Any node with the block adds the inclusion proof, which never becomes outdated (WIRE-42).
//                     A spoiled certificate is replaced in the same way.
//   submission        Each of its parts is renewed.
//
// A renewed file must prove the same fact as the old one. An outcome changes only by a patch or a recovery. But a
// value or a list changes with the state, and nodes keep no old states. If the fact has changed, nothing is renewed, so
// that nobody replaces a saved proof with the proof of something else without noticing.

import type { Bytes } from '../../crypto/bytes.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import { parseReceipt } from '../../protocol/verify/verify.ts';
import { type CertifiedAnswer, NO_CLAIM, savedAnswerSchema } from '../app-forms.ts';
import type { Client } from '../client.ts';
import { ClientError } from '../errors.ts';
import { addEpochProofsInOrder } from '../genesis.ts';
import { hexToBytes, tryParseJsonAs } from '../json.ts';
import { type CertifiedQuery, certifiedQuery } from '../ledger/certified-query.ts';
import {
  type CertifiedState,
  chainOf,
  type KnownHistory,
  takeKnownHistory,
  throwIfEpochsRefused,
  verifyState,
} from '../ledger/certified-state.ts';
import { readTransaction } from '../ledger/fate.ts';
import { extractProvenFate } from '../ledger/proven-fate.ts';
import { extractProvenOutcomes } from '../ledger/proven-outcome.ts';
import { takeGenesis } from '../take-bytes.ts';
import { withTakenKey } from '../take-key.ts';
import { submissionSchema, verifyProof } from './verify-proof.ts';

export interface RenewRequest extends Omit<CertifiedQuery, 'path' | 'data' | 'check' | 'urls'> {
  /** The nodes to ask for an outcome or another answer of the application. One is enough. */
  readonly urls?: CertifiedQuery['urls'];
  /** A connected client, for a receipt. */
  readonly client?: Pick<Client, 'complete'>;
}

/**
 * On success, the returned JSON text proves the same fact, and its signatures count in the present epoch. Use it after
 * the error `proof-outdated`, or for a receipt whose certificate is spoiled.
 * It takes receipts, submissions, and certified answers of every kind.
 *
 * @throws {@link ClientError} `proof-changed` if the network now proves another outcome, value or list.
 * @throws {@link ClientError} `option-invalid` for a file of another kind, or if `urls` or `client` is missing.
 * @throws {@link ClientError} `proof-invalid` if the old file was never valid, or a code of {@link certifiedQuery} or
 *   {@link Client.complete}.
 *
 * @example
 * ```ts
 * import { readFileSync, writeFileSync } from 'node:fs';
 * import { LedgerClient, renewProof } from 'synod-client';
 *
 * const genesis = readFileSync('net/genesis.json');
 * const url = 'http://127.0.0.1:8000';
 * const { proof } = await new LedgerClient({ genesis, url }).value('lot/vase'); // or a file from last year
 * writeFileSync('vase.proof', await renewProof(proof, { genesis, urls: [url] }));
 * ```
 */
export async function renewProof(text: string, request: RenewRequest): Promise<string> {
  const urls = (request.urls ?? []).map((node) => (typeof node === 'string' ? node : withTakenKey(node)));
  return await renewFile(text, {
    ...request,
    ...takeKnownHistory(request),
    genesis: takeGenesis(request.genesis),
    urls,
  });
}

async function renewFile(text: string, request: RenewRequest): Promise<string> {
  const answer = tryParseJsonAs(savedAnswerSchema, text);
  if (answer !== null) return renewAnswer(text, answer, request);

  const submission = tryParseJsonAs(submissionSchema, text);
  if (submission !== null) {
    const renew = async (part: unknown) => JSON.parse(await renewFile(JSON.stringify(part), request));
    const receipts = await Promise.all(submission.receipts.map(renew));
    return JSON.stringify({ ...submission, receipts, outcomes: await Promise.all(submission.outcomes.map(renew)) });
  }

  const receipt = parseReceipt(text);
  if ('refused' in receipt)
    throw new ClientError('option-invalid', {
      option: 'file',
      need: 'a receipt or an answer; fetch other proofs again',
    });
  if (request.client === undefined)
    throw new ClientError('option-invalid', { option: 'client', need: 'for a receipt' });
  return JSON.stringify(await request.client.complete(receipt));
}

async function renewAnswer(text: string, old: CertifiedAnswer, { client: _, urls = [], ...request }: RenewRequest) {
  const { genesis, recoveries = [] } = request;
  const { path, data, height, statements } = old;
  const chain = chainOf(genesis, request);
  throwIfEpochsRefused(addEpochProofsInOrder(chain, old.epochs.map(hexToBytes)));

  // A recovery may have dropped the old height.
  const reached = chain.lastRecovered > (statements[0]?.epoch ?? 0) ? 0 : height;
  const from = { height: Math.max(reached, request.height ?? 0), epochs: chain.proofs };
  const asked = await certifiedQuery({ ...request, ...from, urls, path, data: hexToBytes(data) });
  const file: CertifiedAnswer = JSON.parse(asked);
  const renewed = formatRenewedFile(
    JSON.parse(text),
    file,
    verifyState(asked, genesis, { recoveries }),
    chain.last.chainId,
  );

  const epochsThen = file.epochs.slice(0, statements[0]?.epoch).map(hexToBytes);
  // The old file is only compared, so it counts as it did before the later recoveries.
  const then = chainOf(genesis, { epochs: epochsThen, recoveries });
  const knownThen = { epochs: epochsThen, recoveries: then.recoveriesUpTo(then.last.epoch) };
  const before = await verifiedClaimsOf({ ...old, epochs: [] }, genesis, knownThen);
  const claims = await verifiedClaimsOf(JSON.parse(renewed), genesis, { recoveries });
  if (before.every((claim) => claims.includes(claim))) return renewed;
  throw new ClientError('proof-changed', { height: file.height });
}

/** Returns the new file with its outcomes or its fate, if the old one showed them. */
function formatRenewedFile(
  old: Record<string, unknown>,
  file: CertifiedAnswer,
  state: CertifiedState,
  chainId: Bytes,
): string {
  if ('outcomes' in old) return JSON.stringify({ outcomes: extractProvenOutcomes(state).outcomes, ...file });
  if (!('fate' in old)) return JSON.stringify(file);
  const fate = extractProvenFate(readTransaction(hexToBytes(Object(old.fate).bytes), chainId), state, file);
  if ('proof' in fate) return fate.proof;
  throw new ClientError('no-outcome', { because: `the node's answer is: ${fate.status}` });
}

/** The fields that say when, how and by whom a fact was proved. */
const CIRCUMSTANCES = 'text epoch trust recoveries height time hash blockNumber blockHash timestamp'.split(' ');

/** Returns the facts of a proof in a form that stays equal when the proof is renewed. */
async function verifiedClaimsOf(file: CertifiedAnswer, genesis: Bytes, known: KnownHistory): Promise<string[]> {
  const { kind, value } = file;
  const facts = await verifyProof(JSON.stringify({ ...file, ...(kind === 'state' && NO_CLAIM) }), genesis, known);
  if (facts.kind === 'state') return [String(value)];
  // Each line is an outcome. A later page may have more of them.
  if (facts.kind === 'outcomes') return (decodeUtf8(hexToBytes(value ?? '')) ?? String(value)).split('\n');
  if (facts.kind === 'fate') return [facts.status === 'never' ? 'never' : String(value)];
  return [JSON.stringify(Object.entries(facts).filter(([name]) => !CIRCUMSTANCES.includes(name)))];
}
