// [PRF-1] Verifies a proof of any kind. This is the main file of proofs/, whose files let a third party check a fact
// with only the genesis document and no running node. `synod verify`, the SDK and the console all call `verifyProof`,
// so no tool knows a kind that another lacks.
//
// A file names its kind, with a tag at its start or with the JSON field `kind`:
//   chain       binary; a range of blocks was decided (chain-file.ts)
//   witness     binary; a member has signed contradicting messages (evidence-file.ts)
//   epochs      binary; who the members were (epochs-file.ts)
//   checkpoint  a signed note; the log had a certain root
//   block       JSON from `GET /v1/blocks/{height}` (served-block.ts)
//   receipt     JSON; a transaction has a certain position in a decided block
//   submission  JSON; the field `proof` of an answer to `POST /v1/transactions`, with receipts and outcomes
//   others      JSON; a certified answer of an application, such as an outcome or a value (answer-kinds.ts)
//
// People read a file and trust the exit code. So a file passes only if each of its fields belongs to its kind, and
// equals what was proved. A node's answer with further claims is refused, although the proof inside it may be true.
// saved-answer.ts checks such an answer for people.
//
// Example: a forger edits a refused payment to say "applied", and attaches the true proof of another payment. No kind
// has both sets of fields. If the forger sends that true proof alone, the option `transaction` refuses it.

import * as z from 'zod/mini';
import { type Bytes, concat, toHex } from '../../crypto/bytes.ts';
import { InexactJson, parseExact } from '../../crypto/exact-json.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import { native } from '../../crypto/native.ts';
import { isProofTooLarge, JSON_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import { receiptSchema } from '../../protocol/verify/verify-receipt.ts';
import { answerForms, savedAnswerSchema } from '../app-forms.ts';
import { epochsFileLimit, isEpochsFile } from '../epochs-reader.ts';
import { ClientError, refuseUnknownOptions } from '../errors.ts';
import { addEpochProofsInOrder, readGenesis } from '../genesis.ts';
import { hexToBytes } from '../json.ts';
import { chainOf, type KnownHistory, throwIfEpochsRefused } from '../ledger/certified-state.ts';
import { hashOfTransaction } from '../ledger/proven-outcome.ts';
import { readAllUpTo, type SizeLimit } from '../read-whole.ts';
import { NotBytes, takeByteList, takeFile, takeGenesis } from '../take-bytes.ts';
import { answerVerifiers } from './answer-kinds.ts';
import { type Chunks, isChainFile } from './chain-file.ts';
import { EVIDENCE_FILE_BYTES_MAX, isEvidenceFile } from './evidence-file.ts';
import {
  type Verifier,
  verifyBlockProof,
  verifyChainProof,
  verifyCheckpointProof,
  verifyEpochsProof,
  verifyEvidenceProof,
  verifyReceiptProof,
  withTrustAssumptions,
} from './log-kinds.ts';
import { invalidProofError, quoteField, rethrowOverflowAsMalformed } from './not-proved.ts';
import { blockSchema } from './served-block.ts';

/** What a proof shows. Look at `kind` first: the other fields depend on it. `text` says the same in sentences. */
export type ProvenFacts = Fields & { readonly text: string };

type Fields = Awaited<ReturnType<typeof verifyByKind>>['fields'];

/** The domain tag at the start of a binary file. */
const TAG_BYTES = 16;
const TOO_LARGE = 'larger than any proof of this kind';
export const submissionSchema = z.strictObject({
  kind: z.literal('submission'),
  receipts: z.array(receiptSchema),
  outcomes: z.array(answerForms.outcomes),
});
const proofSchema = z.discriminatedUnion('kind', [
  receiptSchema,
  blockSchema,
  submissionSchema,
  ...savedAnswerSchema.def.options,
]);

type FileVerifier = Verifier & { readonly document: Bytes; readonly recoveries: readonly Bytes[] };

/**
 * Verifies a proof of any kind offline, and returns what it proves. Compare the result with what you expect: a valid
 * proof may be about another transaction or key, or of another `kind`.
 *
 * @param file the proof as text, as bytes, or as a stream of bytes. Only a chain file is never held in memory whole.
 * @param genesis the genesis document, from a source that you trust
 * @param known later epochs, and the recoveries that you accept. Without epochs, the proof's signers may be retired.
 *   If neither these epochs nor the file prove an accepted recovery, the reason of the refusal is `recovery-missing`.
 * @param known.transaction the transaction that you expect, as bytes or as their SHA-256 in hex. A proof of anything
 *   else is refused, and the result leaves out other receipts and outcomes. The transaction may still be `refused`.
 * @throws {@link ClientError} `proof-invalid`, with a stable code in `details.reason`, the fault in words in
 *   `details.problem`, and advice in `details.remedy`.
 * @throws {@link ClientError} `genesis-invalid`, `genesis-older`, `option-unknown`, `option-invalid`, or a code of
 *   {@link verifyState}, for the other arguments.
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
  known: KnownHistory & { readonly transaction?: Bytes | string | undefined } = {},
): Promise<ProvenFacts> {
  refuseUnknownOptions(known, { epochs: true, recoveries: true, transaction: true });
  const { recoveries = [], transaction } = known;
  const verifier = {
    genesis: readGenesis(native, genesis),
    epochs: chainOf(genesis, known),
    document: takeGenesis(genesis),
    recoveries: takeByteList(recoveries, 'recoveries'),
    expected: transaction === undefined ? undefined : toHex(hashOfTransaction(transaction)),
  };

  const { text, fields } = await verifyByKind(takeFile(file), verifier).catch((error) => {
    if (error instanceof NotBytes) throw error;
    const isOfAnswer = error instanceof ClientError && error.code !== 'proof-invalid' && error.code !== 'evm-missing';
    if (isOfAnswer) throw invalidProofError(error.code, String(error.details.because ?? ''));
    return rethrowOverflowAsMalformed(error);
  });

  if (!concernsTransaction(fields, verifier.expected)) throw invalidProofError('transaction-other');

  // [REC-50] No recovery takes a signature back, so evidence holds in every history.
  if (fields.kind !== 'witness' && verifier.epochs.missingRecoveries.length > 0)
    throw invalidProofError('recovery-missing');
  return { ...fields, text };
}

/** True if no transaction is expected, or if these facts are about it. */
function concernsTransaction(facts: Fields, expected: string | undefined): boolean {
  if (expected === undefined) return true;
  if (facts.kind === 'receipt') return facts.transactionSha256 === expected;
  if (facts.kind === 'fate') return facts.transaction === expected;
  if (facts.kind === 'outcomes') return facts.outcomes.some(({ transaction }) => transaction === expected);
  if (facts.kind === 'submission') return facts.parts.some((part) => concernsTransaction(part, expected));
  // The facts of blocks list no transactions, so their verifiers have looked for the expected one.
  return facts.kind === 'block' || facts.kind === 'chain';
}

async function verifyByKind(file: Chunks, verifier: FileVerifier) {
  const [start, chunks] = await peekFirstBytes(file);
  if (isChainFile(start)) return verifyChainProof(chunks, verifier);
  if (isEvidenceFile(start))
    return verifyEvidenceProof(
      await readAllOrThrow(chunks, EVIDENCE_FILE_BYTES_MAX, 'witness-file-malformed'),
      verifier,
    );
  if (isEpochsFile(start)) {
    const limit = epochsFileLimit(verifier.epochs);
    return verifyEpochsProof(await readAllOrThrow(chunks, limit, 'epochs-file-malformed'), verifier);
  }

  const bytes = await readAllOrThrow(chunks, JSON_CHARS_MAX, 'proof-malformed');
  const text = decodeUtf8(bytes)?.replace(/^\ufeff/, '') ?? '';
  if (isProofTooLarge(text)) throw invalidProofError('proof-malformed', TOO_LARGE);
  if (text.startsWith('synod/')) return verifyCheckpointProof(text, verifier);

  const proof = parseProofJson(text);
  if (proof.kind === 'block') return verifyBlockProof(proof, verifier);
  return proof.kind === 'submission' ? verifySubmission(proof, verifier) : verifyReceiptOrAnswer(proof, verifier);
}

/** Returns the JSON if it has exactly the form of the kind that it names. */
function parseProofJson(text: string) {
  let json: Record<string, unknown>;
  try {
    json = Object(parseExact(text));
  } catch (error) {
    throw invalidProofError(
      'proof-malformed',
      error instanceof InexactJson ? error.message : 'it is not complete JSON',
    );
  }

  const { data, error } = proofSchema.safeParse(json);
  if (error === undefined) return data;
  if (isSavedAnswer(json)) throw invalidProofError('claim-unchecked', 'an answer, with more than its proof');
  if (json.kind === undefined) throw invalidProofError('proof-malformed', describeFileWithoutKind(json));

  const issue = error.issues[0]!;
  const path = [...issue.path, ...(issue.code === 'unrecognized_keys' ? issue.keys.slice(0, 1) : [])];
  const flaw = issue.code === 'unrecognized_keys' ? 'does not belong to this kind' : 'is missing or malformed';
  throw invalidProofError('proof-malformed', `${quoteField(path)} ${flaw}`);
}

/** True if the JSON is a node's answer with more than its proof. */
export function isSavedAnswer(json: unknown): boolean {
  const { proof, sharedProof, fresh } = Object(json);
  return Boolean(Object(proof).kind || sharedProof || fresh);
}

function describeFileWithoutKind(json: Record<string, unknown>): string {
  if (json.synod && json.members) return 'it is a genesis document';
  const isBareAnswer = (json.status || json.error) && json.proof === undefined;
  return isBareAnswer ? 'it is an answer without a proof' : 'it has no field "kind"';
}

/** Verifies every part. Beside receipts, an outcome must belong to one of them, since a reader would assume that. */
async function verifySubmission({ receipts, outcomes }: z.output<typeof submissionSchema>, verifier: FileVerifier) {
  const files = [...receipts, ...outcomes];
  // [REC-50] A later part may bring the proof of a recovery, which applies to the earlier parts too.
  // The second pass reports each refusal.
  for (const part of files)
    if (verifier.epochs.missingRecoveries.length > 0) await verifyReceiptOrAnswer(part, verifier).catch(() => null);

  const proven: Awaited<ReturnType<typeof verifyReceiptOrAnswer>>[] = [];
  for (const part of files) proven.push(await verifyReceiptOrAnswer(part, verifier));
  if (proven.length === 0) throw invalidProofError('proof-malformed', 'it holds no proof');

  const ordered = new Set(proven.map(({ fields }) => fields.kind === 'receipt' && fields.transactionSha256));
  if (receipts.length > 0 && !outcomes.every(({ data }) => ordered.has(data)))
    throw invalidProofError('proof-malformed', 'an outcome belongs to none of the receipts');

  const parts: typeof proven = proven.filter(({ fields }): boolean => concernsTransaction(fields, verifier.expected));
  const fields = { kind: 'submission' as const, parts: parts.map((part) => part.fields) };
  return { text: parts.map((part) => part.text).join('\n'), fields };
}

/** Verifies a receipt or a certified answer. */
async function verifyReceiptOrAnswer(
  file: z.output<typeof receiptSchema | typeof savedAnswerSchema>,
  verifier: FileVerifier,
) {
  const text = JSON.stringify(file);
  if (file.kind === 'receipt') return verifyReceiptProof(text, verifier);

  const { epochs, recoveries } = verifier;
  throwIfEpochsRefused(addEpochProofsInOrder(epochs, file.epochs.map(hexToBytes)));
  const known = { epochs, recoveries };
  const { lines, fields } = await answerVerifiers[file.kind]({ ...verifier, file, text, known });
  return withTrustAssumptions(epochs.last.epoch, verifier, [...lines, 'signed by a quorum'], fields);
}

/** Returns the first bytes of a file, which tell its kind, and the whole file. */
export async function peekFirstBytes(file: Chunks): Promise<[Bytes, AsyncIterable<Bytes>]> {
  const rest = concatStreams(file);
  let start: Bytes = new Uint8Array(0);
  while (start.length < TAG_BYTES) {
    const { done, value } = await rest.next();
    if (done) break;
    start = concat(start, value);
  }
  return [start, concatStreams([start], rest)];
}

async function* concatStreams(...files: readonly Chunks[]): AsyncGenerator<Bytes> {
  for (const file of files) yield* file;
}

/** Returns all bytes of a file. Refuses with this code as soon as they exceed the limit. */
async function readAllOrThrow(chunks: Chunks, limit: SizeLimit, code: string): Promise<Bytes> {
  const bytes = await readAllUpTo(chunks, limit);
  if (bytes === null) throw invalidProofError(code, TOO_LARGE);
  return bytes;
}
