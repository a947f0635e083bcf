// [PRF-1] Verifies a proof of any kind. This is the main file of proofs/, whose files let a third party check a fact
// with only the genesis document and no running node. `synod verify`, the SDK and the console all call `verifyProof`,
// so no tool knows a kind that another lacks.
//
// The content of a file tells its kind:
//   chain       binary; a range of blocks was decided (chain-file.ts)
//   witness     binary; a member has signed contradicting messages (evidence-file.ts)
//   epochs      binary; who the members were (epochs-file.ts)
//   checkpoint  a signed note; the log had a certain root
//   block       JSON from `GET /v1/blocks/{height}` (served-block.ts)
//   receipt     JSON; a transaction has a certain position in a decided block
//   submission  JSON from `POST /v1/transactions`, with several receipts or outcomes
//   others      JSON; a certified answer of an application, such as an outcome or a value (answer-kinds.ts)
//
// A forger may choose the kind. So a result always names its kind, and holds only what that kind's verifier has proved.

import * as z from 'zod';
import { type Bytes, concat } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { RECEIPT_CHARS_MAX } from '../../protocol/verify/verify-receipt.ts';
import { ClientError } from '../errors.ts';
import { readGenesis } from '../genesis.ts';
import { addProofs } from '../ledger/ask-node.ts';
import { chainOf, type KnownHistory } from '../ledger/certified-state.ts';
import { bytesOf, certifiedAnswerSchema, parseAs } from '../ledger/state-statement.ts';
import { refuseUnknown } from '../options.ts';
import { answerFacts } from './answer-kinds.ts';
import { type Chunks, isChainFile } from './chain-file.ts';
import { isEpochsFile } from './epochs-file.ts';
import { EVIDENCE_FILE_BYTES_MAX, isEvidenceFile } from './evidence-file.ts';
import {
  blockFacts,
  chainFacts,
  checkpointFacts,
  epochsFacts,
  evidenceFacts,
  receiptFacts,
  restingOn,
  type Verifier,
} from './log-kinds.ts';
import { notProved } from './not-proved.ts';
import { blockSchema } from './served-block.ts';

/** What a proof shows. Look at `kind` first: the other fields depend on it. `text` says the same in sentences. */
export type ProvenFacts = Awaited<ReturnType<typeof factsOf>>['fields'] & { readonly text: string };

/** The domain tag at the start of a binary file. */
const TAG_BYTES = 16;
const parts = z.array(z.unknown()).default([]);
export const submissionSchema = z.object({ status: z.literal('committed'), receipts: parts, proofs: parts });

type FileVerifier = Verifier & { readonly document: Bytes; readonly recoveries: readonly Bytes[] };

/**
 * Verifies a proof of any kind offline, and returns what it proves. Compare the result with what you expect: a valid
 * proof may be about another transaction or key, or of another `kind`.
 *
 * @param file the proof as text, as bytes, or as a stream of bytes. Only a chain file is never held in memory whole.
 * @param genesis the genesis document, from a source that you trust
 * @param known later epochs, and the recoveries that you accept. Without epochs, the proof's signers may be retired.
 * @throws {@link ClientError} `proof-invalid`, with a stable code in `details.reason` and advice in `details.remedy`.
 * @throws {@link ClientError} `genesis-invalid`, `genesis-older`, `option-unknown`, or a code of {@link verifyState},
 *   for the other arguments.
 *
 * @example
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { verifyProof } from 'synod-client';
 *
 * const proven = await verifyProof(readFileSync('receipt.json'), readFileSync('net/genesis.json'));
 * console.log(proven.kind, proven.text);
 * ```
 */
export async function verifyProof(
  file: string | Bytes | AsyncIterable<Bytes>,
  genesis: Bytes,
  known: KnownHistory = {},
): Promise<ProvenFacts> {
  refuseUnknown(known, { epochs: true, recoveries: true });
  const { recoveries = [] } = known;
  const verifier = {
    genesis: readGenesis(native, genesis),
    epochs: chainOf(genesis, known),
    document: genesis,
    recoveries,
  };
  const bytes = typeof file === 'string' ? new TextEncoder().encode(file) : file;
  const { text, fields } = await factsOf(Symbol.asyncIterator in bytes ? bytes : [bytes], verifier).catch((error) => {
    const isOfAnswer = error instanceof ClientError && error.code !== 'proof-invalid' && error.code !== 'evm-missing';
    throw isOfAnswer ? notProved(error.code, String(error.details.because ?? '')) : error;
  });
  return { ...fields, text };
}

async function factsOf(file: Chunks, verifier: FileVerifier) {
  const [start, chunks] = await peek(file);
  if (isChainFile(start)) return chainFacts(chunks, verifier);
  if (isEvidenceFile(start))
    return evidenceFacts(await whole(chunks, EVIDENCE_FILE_BYTES_MAX, 'witness-file-malformed'), verifier);
  const bytes = await whole(chunks, RECEIPT_CHARS_MAX, 'receipt-malformed');
  if (isEpochsFile(start)) return epochsFacts(bytes, verifier);
  const text = new TextDecoder().decode(bytes);
  if (text.startsWith('synod/')) return checkpointFacts(text, verifier);
  const block = parseAs(blockSchema, text);
  if (block !== null) return blockFacts(block, verifier);
  const submission = parseAs(submissionSchema, text);
  if (submission === null) return partFacts(text, verifier);
  const proven: Awaited<ReturnType<typeof partFacts>>[] = [];
  for (const part of [...submission.receipts, ...submission.proofs])
    proven.push(await partFacts(JSON.stringify(part), verifier));
  const [first, second] = proven;
  if (first === undefined) throw notProved('receipt-malformed', 'the answer holds no proof');
  if (second === undefined) return first;
  const fields = { kind: 'submission' as const, parts: proven.map((part) => part.fields) };
  return { text: proven.map((part) => part.text).join('\n'), fields };
}

/** Verifies a receipt or a certified answer. */
async function partFacts(text: string, verifier: FileVerifier) {
  const answer = parseAs(certifiedAnswerSchema, text);
  if (answer === null) return receiptFacts(text, verifier);
  const { genesis, epochs, document, recoveries } = verifier;
  addProofs(epochs, answer.epochs.map(bytesOf));
  const { lines, fields } = await answerFacts(answer, genesis, {
    text,
    document,
    known: { epochs: epochs.proofs, recoveries },
  });
  return restingOn(epochs.last.epoch, verifier, [...lines, 'signed by a quorum'], fields);
}

/** Returns the first bytes of a file, which tell its kind, and the whole file. */
async function peek(file: Chunks): Promise<[Bytes, Chunks]> {
  const rest = joined(file);
  let start: Bytes = new Uint8Array(0);
  while (start.length < TAG_BYTES) {
    const { done, value } = await rest.next();
    if (done) break;
    start = concat(start, value);
  }
  return [start, joined([start], rest)];
}

async function* joined(...files: readonly Chunks[]): AsyncGenerator<Bytes> {
  for (const file of files) yield* file;
}

/** Returns all bytes of a file. Refuses with this code as soon as they exceed the limit. */
async function whole(chunks: Chunks, bytesMax: number, code: string): Promise<Bytes> {
  const held: Bytes[] = [];
  let size = 0;
  for await (const chunk of chunks) {
    size += chunk.length;
    if (size > bytesMax) throw notProved(code, 'larger than any proof of this kind');
    held.push(chunk);
  }
  return concat(...held);
}
