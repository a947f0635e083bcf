// [PRF-1] Verifies a file as people save it: a proof, or a node's whole answer with a proof inside. `synod verify` and
// the console call this file. `verifyProof` refuses such an answer, because a program should keep only the proof.
//
// No signature covers the fields beside the proof, but people read them. So this file verifies the proof, derives the
// answer that an honest node gives with that proof, and compares the two. Each field has one of three results:
//   equal      The proof shows the same value.
//   refused    The proof shows another value, or no answer has such a field.
//   unchecked  The proof cannot show the field. The verdict names it, so that it does not pass as proved.
// A missing field claims nothing, and is allowed.
//
// Example: a forger changes `height` from 7 to 3, and keeps the true receipt. The refusal names `height` and both
// values. A changed `bundle` is only reported as unchecked, because a receipt does not contain the bundle's digest.

import * as z from 'zod/mini';
import type { Bytes } from '../../crypto/bytes.ts';
import { jsonForDisplay } from '../../crypto/exact-text.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import { isProofTooLarge } from '../../protocol/verify/proof-size.ts';
import { freshAnswerSchema, sharedProofSchema } from '../app-forms.ts';
import { hex32Schema, hexToBytes, tryParseJsonAs } from '../json.ts';
import { type BlockLabel, formatPosition } from '../position.ts';
import { invalidProofError, quoteField, rethrowOverflowAsMalformed } from './not-proved.ts';
import { joinSharedProof } from './shared-proof.ts';
import { isSavedAnswer, type ProvenFacts, submissionSchema, verifyProof } from './verify-proof.ts';

type AnswerFields = Readonly<Record<string, unknown>>;

/** What an honest answer has beside its proof. The proof shows `shown`, and cannot show `claimed`. */
interface ExpectedFields {
  readonly shown: AnswerFields;
  readonly claimed: AnswerFields;
}

/** A refusal quotes this much of a value. */
const VALUE_CHARS_MAX = 120;

const count = z.int().check(z.minimum(0));
/** The fields that some proofs cannot show. */
const claimsSchema = z.partial(
  z.object({
    bundle: hex32Schema,
    firstInBundle: count,
    height: count,
    blockHash: hex32Schema,
    firstTransaction: count,
    position: z.string(),
    positions: z.array(z.string()),
    omitted: z.object({ reason: z.string(), message: z.string(), location: z.string() }),
    error: z.object({
      code: z.literal('outcome-missing'),
      message: z.string(),
      mayBeOrdered: z.literal(true),
      retryable: z.literal(false),
    }),
    unproven: z.array(z.object({ index: count, reason: z.string(), location: z.optional(z.string()) })),
    sharedProof: sharedProofSchema,
    fresh: freshAnswerSchema.shape.fresh,
  }),
);
type AnswerClaims = z.output<typeof claimsSchema>;

/** Returns the fields of a node's answer that has more than its proof, or null for any other text. */
export function parseSavedAnswer(text: string): AnswerFields | null {
  const json = isProofTooLarge(text) ? null : tryParseJsonAs(z.unknown(), text);
  return isSavedAnswer(json) ? Object(json) : null;
}

/**
 * Does what `verifyProof` does, and also accepts the text of a saved answer. The result then has `uncheckedFields`.
 * @throws ClientError as `verifyProof` does, with the reason `claim-false` or `claim-unchecked` for an answer's field
 */
export async function verifyProofOrAnswer(
  file: Parameters<typeof verifyProof>[0],
  genesis: Bytes,
  known: Parameters<typeof verifyProof>[2] = {},
): Promise<ProvenFacts & { readonly uncheckedFields?: readonly string[] }> {
  const answer = typeof file === 'string' ? parseSavedAnswer(file) : null;
  if (answer === null) return verifyProof(file, genesis, known);

  const { data: claims, error } = claimsSchema.safeParse(answer);
  if (error) throw invalidProofError('proof-malformed', `${quoteField(error.issues[0]!.path)} is malformed`);
  const { proof, beside } = splitAnswer(answer, claims);

  // The comparison needs every part of the proof, also if the caller expects one transaction.
  const all = await verifyProof(proof, genesis, { ...known, transaction: undefined });
  const { shown, claimed } = deriveExpectedFields(proof, all, claims);
  const expected = { ...claimed, ...shown };
  for (const [name, value] of Object.entries(beside)) throwIfDifferent(value, ownField(expected, name), [name]);

  const facts = known.transaction === undefined ? all : await verifyProof(proof, genesis, known);
  const uncheckedFields = Object.keys(beside).filter((name) => shown[name] === undefined);
  return { ...facts, uncheckedFields, text: [facts.text, ...describeUnchecked(uncheckedFields)].join('\n') };
}

/** Returns the text of an answer's proof, and the fields that this text does not cover. */
function splitAnswer(answer: AnswerFields, { sharedProof }: AnswerClaims): { proof: string; beside: AnswerFields } {
  const { proof, ...besideProof } = answer;
  const { fresh, ...certified } = answer;
  const isWrapper = Object(proof).kind !== undefined;
  try {
    // The files are cut from the shared proof, which may have more than they use.
    if (sharedProof !== undefined) return { proof: joinSharedProof(sharedProof), beside: answer };
    return { proof: JSON.stringify(isWrapper ? proof : certified), beside: isWrapper ? besideProof : { fresh } };
  } catch (error) {
    return rethrowOverflowAsMalformed(error);
  }
}

/** Returns the fields that a node puts beside this verified proof (daemon/http/committed.ts). */
function deriveExpectedFields(proof: string, facts: ProvenFacts, claims: AnswerClaims): ExpectedFields {
  if (facts.kind !== 'submission') {
    // Only the reader who chose the challenge can check `fresh`.
    const isCertified = freshAnswerSchema.shape.kind.safeParse(facts.kind).success;
    return { shown: {}, claimed: isCertified ? { fresh: claims.fresh } : {} };
  }

  const submission = submissionSchema.parse(JSON.parse(proof));
  const { receipts, outcomes } = submission;
  const { shown, claimed } =
    receipts.length > 0
      ? deriveFromReceipts(receipts, facts.parts, claims)
      : deriveFromOutcomes(outcomes, facts.parts, claims);

  const { bundle, omitted, error, unproven, sharedProof } = claims;
  const usedSharedProof = sharedProof && {
    ...sharedProof,
    ...(receipts.length === 0 && { receiptBase: undefined }),
    ...(outcomes.length === 0 && { epochs: [] }),
  };
  return {
    shown: { ...shown, status: 'committed', sharedProof: usedSharedProof },
    claimed: { ...claimed, bundle, omitted, error, unproven },
  };
}

type SubmissionFile = z.output<typeof submissionSchema>;
type SubmissionParts = Extract<ProvenFacts, { kind: 'submission' }>['parts'];

/** Receipts show the block and each position. They do not show where a bundle begins, unless the block has only one. */
function deriveFromReceipts(
  files: SubmissionFile['receipts'],
  parts: SubmissionParts,
  claims: AnswerClaims,
): ExpectedFields {
  const receipts = parts.filter((part) => part.kind === 'receipt');
  const { chainId, epoch, height, time, blockHash, index: firstTransaction } = receipts[0]!;
  const stray = receipts.findIndex((each, at) => each.blockHash !== blockHash || each.index !== firstTransaction + at);
  if (stray >= 0)
    throw invalidProofError(
      'claim-false',
      `${quoteField(['receipts', stray])} is not of the next transaction in the block`,
    );

  const block = { height, time, blockHash, firstTransaction, transactionCount: receipts.length };
  const shown = { ...block, ...formatPositions({ ...block, chainId, epoch }) };
  const isOnlyBundle = decodeHeader(hexToBytes(files[0]!.header))!.bundleCount === 1;
  const firstInBundle = isOnlyBundle ? firstTransaction : Math.min(claims.firstInBundle ?? 0, firstTransaction);
  return isOnlyBundle ? { shown: { ...shown, firstInBundle }, claimed: {} } : { shown, claimed: { firstInBundle } };
}

/** Outcomes show the block that has executed the transactions, but no position in that block. */
function deriveFromOutcomes(
  files: SubmissionFile['outcomes'],
  parts: SubmissionParts,
  claims: AnswerClaims,
): ExpectedFields {
  const outcomes = parts.flatMap((part) => (part.kind === 'outcomes' ? part.outcomes : []));
  const { height, time } = outcomes.reduce((latest, each) => (each.height > latest.height ? each : latest));
  if ((claims.height ?? 0) > height)
    throw invalidProofError(
      'claim-unchecked',
      `the field "height" is above block ${height} of the outcome, as after a retry, and no receipt shows that height`,
    );

  const signedHash = files.find((file) => file.height === height)?.blockHash;
  const transactionCount = outcomes.filter((each) => each.transaction).length + (claims.unproven?.length ?? 0);
  // A repeated outcome, or one of an earlier block, shows no further transaction in this block.
  const executed = new Set(outcomes.flatMap((each) => (each.height === height && each.transaction) || []));

  // The positions are claims too, but they must agree with the other fields.
  const [, epoch = 0, , lastCount = transactionCount, hash = ''] = (
    claims.position ??
    claims.positions?.at(-1) ??
    ''
  ).split('-');
  const { firstInBundle, firstTransaction = Number(lastCount) - transactionCount } = claims;
  const block = { height, blockHash: signedHash ?? claims.blockHash ?? hash, firstTransaction, transactionCount };
  const positions = formatPositions({ ...block, chainId: parts[0]!.chainId, epoch: Number(epoch) });
  return {
    shown: {
      height,
      time,
      ...(signedHash && { blockHash: signedHash }),
      ...(executed.size === transactionCount && { transactionCount }),
    },
    claimed: { ...block, ...positions, firstInBundle },
  };
}

function formatPositions(slice: BlockLabel & { firstTransaction: number; transactionCount: number }) {
  const positions = Array.from({ length: slice.transactionCount }, (_, at) =>
    formatPosition(slice, slice.firstTransaction + at + 1),
  );
  return { positions, position: positions.at(-1) };
}

const ownField = (object: object, name: string): unknown => Object.getOwnPropertyDescriptor(object, name)?.value;

/** Throws for the first part of `given` that `expected` lacks, or has with another value. */
function throwIfDifferent(given: unknown, expected: unknown, path: readonly string[]): void {
  if (given === expected) return;
  const field = quoteField(path);
  if (expected === undefined) throw invalidProofError('claim-unchecked', `${field} does not belong beside this proof`);

  if (typeof given !== 'object' || typeof expected !== 'object' || given === null || expected === null)
    throw invalidProofError('claim-false', `${field} is ${quoteValue(given)}, but should be ${quoteValue(expected)}`);
  if (Array.isArray(given) && Array.isArray(expected) && given.length !== expected.length)
    throw invalidProofError('claim-false', `${field} has ${given.length} items, but should have ${expected.length}`);

  for (const [name, value] of Object.entries(given)) throwIfDifferent(value, ownField(expected, name), [...path, name]);
}

const quoteValue = (value: unknown): string =>
  typeof value === 'object' && value !== null ? 'a list or an object' : jsonForDisplay(value).slice(0, VALUE_CHARS_MAX);

function describeUnchecked(names: readonly string[]): string[] {
  if (names.length === 0) return ['each other field of the answer equals what its proof shows'];
  return [
    `not checked: ${names.map((name) => `"${name}"`).join(', ')}, which this proof cannot show`,
    '  each other field of the answer equals what its proof shows',
  ];
}
