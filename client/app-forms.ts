// The names, limits and JSON forms with which the APIs speak of an application. Every node loads this file,
// because every node documents those routes. ledger/ verifies the answers.
//
// [PRF-1] The JSON forms of certified answers: one strict form for each kind of proof about an application's state.
//
// A file repeats its question in `path` and `data`, so that any node can renew it. It may also show its facts for
// people to read. No signature covers those fields, so the verifier of each kind compares them with what it has proved.
// The kind `state` is for any other question. Only the application's own verifier can check such a value.

import * as z from 'zod/mini';
import { type Bytes, toHex } from '../crypto/bytes.ts';
import { receiptSchema } from '../protocol/verify/verify-receipt.ts';
import { hex32Schema, hexSchema } from './json.ts';

/** The queries that `synod/ledger` answers for synod itself. */
export const OWN_PATHS = {
  /** The data is a `ListRange` as JSON. The value is a page of that range (list-page.ts). */
  list: 'synod/list',
  /** The data is a transaction's SHA-256. The value is its outcome. */
  outcome: 'synod/outcome',
  /** The data is a number in decimal. The value has a line for each outcome from that number on, up to a limit. */
  outcomes: 'synod/outcomes',
  /** The data is a height in decimal. Answers as `outcomes` does, from the last outcome before that block on. */
  blockOutcomes: 'synod/block-outcomes',
  /** The data is a height, a space, and a count. Answers with a large page of the block's outcomes after that count. */
  wholeBlock: 'synod/whole-block',
  /**
   * The data is a number in decimal, or 0 for the end of the log. The value is a batch of the outcomes below it, for
   * `Healing.fill`. A batch begins with the number of its oldest outcome, in decimal.
   */
  batch: 'synod/batch',
  /**
   * The data is a transaction's expiry, the name of its id (id-bucket.ts) and its SHA-256, with spaces between them.
   * The value is the outcome that settles the transaction, if the node has it; and else the id's bucket.
   */
  fate: 'synod/fate',
  /** Has no data and no value. The node answers at a block whose time is recent. */
  time: 'synod/time',
  /** The data is a height in decimal. The value is a JSON list, with 0 or a refusal's code for each transaction. */
  results: 'synod/results',
  /**
   * The data is a transaction's SHA-256.
   * The value is the JSON `[height, position]`, where `position` counts as `block.transactions` does.
   */
  position: 'synod/place',
} as const;

/** The most transactions of one submission that waits for their outcomes. */
export const OUTCOMES_PER_REQUEST = 256;

/** A page ends after `limit` entries, or earlier if its entries would pass `bytes`. Its first entry may be larger. */
export const LIST_LIMITS = { entries: 256, entriesByDefault: 100, bytes: 48 << 10 } as const;

/**
 * Sizes count UTF-16 units, like `length`. A value's size is that of its JSON.
 * A transaction or timer that passes a limit is refused with a code that names it: `keyChars` gives `limit-key-chars`.
 * Catching the error does not change that.
 */
export const LEDGER_LIMITS = {
  keyChars: 256,
  valueChars: 65_536,
  valueDepth: 64,
  /** The depth of a signed body. It leaves room to store a part of the body inside another value. */
  bodyDepth: 32,
  /** For the `value` and the `events` of one outcome, together. */
  outcomeChars: 4_096,
  /** For the code of a refusal. */
  refusalChars: 64,
  scanEntries: 1_000,
  /** This one refuses nothing: the other timers that are due run in the next blocks. */
  timersPerBlock: 100,
} as const;

export type Limit = keyof typeof LEDGER_LIMITS;

export const refusalCodeForLimit = (limit: Limit): string => `limit-${limit.replace(/[A-Z]/g, '-$&').toLowerCase()}`;

/** The refusals that an application did not choose. The cast: Object.keys forgets the names. */
export const APP_FAILURES = ['app-threw', ...(Object.keys(LEDGER_LIMITS) as Limit[]).map(refusalCodeForLimit)];

export const stateSchema = z.object({
  height: z.int().check(z.minimum(0)),
  /** The block's time, in ms since 1970. */
  time: z.int().check(z.minimum(0)),
  blockHash: hex32Schema,
  hash: hex32Schema,
});
export const statementSchema = z.extend(stateSchema, {
  epoch: z.int().check(z.minimum(0)),
  epochHash: hex32Schema,
  /** The hash of the block that the epoch starts from. */
  epochStart: hex32Schema,
  key: hex32Schema,
  signature: hexSchema.check(z.length(128)),
});
/** The answers of `GET /v1/query/{path}` and `GET /v1/statements/{height}`. */
export const answerSchema = z.extend(stateSchema, { value: z.nullable(hexSchema), proof: z.nullable(hexSchema) });
export const servedSchema = z.extend(statementSchema, { epochs: z.array(hexSchema) });
export type StateAtHeight = z.output<typeof stateSchema>;
export type StateStatement = z.output<typeof statementSchema>;

/** The answer of `GET /v1/proofs/{path}`. */
export const certifiedAnswerSchema = z.object({
  kind: z.enum(['value', 'list', 'outcomes', 'fate', 'account', 'state']),
  path: z.string(),
  data: hexSchema,
  ...answerSchema.shape,
  statements: z.array(z.strictObject(statementSchema.shape)).check(z.maxLength(128)),
  epochs: z.array(hexSchema),
});
export type CertifiedAnswer = z.output<typeof certifiedAnswerSchema>;

/** A certified answer with consecutive outcomes, without its question and its epoch proofs. */
export const pageAnswerSchema = z.omit(certifiedAnswerSchema, { kind: true, path: true, data: true, epochs: true });

const answerSchemaOf = <Kind extends string>(kind: Kind, path: z.ZodMiniType<string>) =>
  z.strictObject(z.extend(certifiedAnswerSchema, { kind: z.literal(kind), path }).shape);

export const answerForms = {
  value: answerSchemaOf('value', z.literal('state')),
  list: z.extend(answerSchemaOf('list', z.literal(OWN_PATHS.list)), {
    entries: z
      .optional(z.array(z.array(z.unknown()).check(z.length(2))))
      .check(z.describe('What `value` holds: pairs of a key and its value.')),
    next: z
      .nullish(z.string())
      .check(z.describe('Null if the list ends here. Otherwise ask again, with this key as `after`.')),
  }),
  outcomes: z.extend(answerSchemaOf('outcomes', z.enum([OWN_PATHS.outcome, OWN_PATHS.outcomes])), {
    outcomes: z
      .optional(z.array(z.unknown()))
      .check(z.describe('What `value` holds: docs/applications/ledger-class.md, "Outcomes".')),
  }),
  fate: z.extend(answerSchemaOf('fate', z.literal(OWN_PATHS.fate)), {
    fate: z
      .strictObject({
        status: z.enum(['applied', 'refused', 'conflict', 'never']),
        bytes: hexSchema,
      })
      .check(z.describe('What the answer proves about these bytes: docs/applications/ledger-class.md, "Fates".')),
  }),
  account: answerSchemaOf('account', z.literal('account')),
  state: answerSchemaOf('state', z.string()),
};
export const savedAnswerSchema = z.union(Object.values(answerForms));

/** The fields of a proof of the kind `state` that claims nothing but the application hash. */
export const NO_CLAIM = { path: '', data: '', value: null, proof: null } as const;

/** A question alone does not name a transaction, so `extractProvenFate` sets the kind `fate`. */
const KINDS = new Map<string, CertifiedAnswer['kind']>([
  ['state', 'value'],
  ['account', 'account'],
  [OWN_PATHS.list, 'list'],
  [OWN_PATHS.outcome, 'outcomes'],
  [OWN_PATHS.outcomes, 'outcomes'],
]);

/** Returns the fields with which an answer names its kind and its question. */
export const questionFields = ({ path, data }: { readonly path: string; readonly data: Bytes }) => ({
  kind: KINDS.get(path) ?? 'state',
  path,
  data: toHex(data),
});

const confirmationSchema = z.pick(statementSchema, { epoch: true, height: true, key: true, signature: true });
const freshnessSchema = z.object({
  root: hex32Schema,
  /** The position of the reader's challenge among the `size` leaves, and the siblings on the way to the root. */
  index: z.int().check(z.minimum(0)),
  size: z.int().check(z.minimum(1)),
  siblings: z.array(hex32Schema).check(z.maxLength(53)),
  confirmations: z.array(confirmationSchema).check(z.maxLength(128)),
});
/** A certified answer, with `fresh` if the question had a challenge. */
export const freshAnswerSchema = z.extend(certifiedAnswerSchema, { fresh: z.optional(freshnessSchema) });
export type SignedConfirmation = z.output<typeof confirmationSchema>;
export type FreshAnswer = z.output<typeof freshAnswerSchema>;
export type Freshness = z.output<typeof freshnessSchema>;

const OWN_FIELDS = { index: true, proof: true, transaction: true } as const;

export const sharedProofSchema = z.object({
  receiptBase: z.optional(z.omit(receiptSchema, OWN_FIELDS)).check(z.describe('The fields that all receipts share.')),
  receipts: z
    .array(z.pick(receiptSchema, OWN_FIELDS))
    .check(z.describe('Merge an item with `receiptBase` to get its receipt.')),
  outcomePages: z.array(pageAnswerSchema).check(z.describe('Each page proves consecutive outcomes of the request.')),
  epochs: z.array(hexSchema).check(z.describe('The epoch proofs that the pages need, after those of `receiptBase`.')),
});
