// [PRF-1] The JSON forms of certified answers: one strict form for each kind of proof about an application's state.
//
// A file repeats its question in `path` and `data`, so that any node can renew it. It may also show its facts for
// people to read. No signature covers those fields, so the verifier of each kind compares them with what it has proved.
// The kind `state` is for any other question. Only the application's own verifier can check such a value.

import * as z from 'zod/mini';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { OWN_PATHS } from './outcome-log.ts';
import { answerSchema, hexSchema, statementSchema } from './state-statement.ts';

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
      .check(z.describe('What `value` holds: docs/reference/ledger.md, "Outcomes".')),
  }),
  fate: z.extend(answerSchemaOf('fate', z.literal(OWN_PATHS.fate)), {
    fate: z
      .strictObject({
        status: z.enum(['applied', 'refused', 'conflict', 'never']),
        bytes: hexSchema,
      })
      .check(z.describe('What the answer proves about these bytes: docs/reference/ledger.md, "Fates".')),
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
