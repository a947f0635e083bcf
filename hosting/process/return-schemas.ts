// [APP-15] The schemas of everything that a node accepts from its application's process. app-process.ts applies them.
// This is the boundary of trust: the checks in child.ts only help the author, since the application can bypass them.
// Sizes are bounded, unknown fields are dropped, and text is made printable before it reaches a log or a terminal.

import { z } from 'zod';
import type { Bytes } from '../../crypto/bytes.ts';
import { codeSchema } from '../../daemon/inspect/why/schema.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { type Call, CHUNK_BYTES_MAX } from './calls.ts';

const CODE_CHARS_MAX = 64;
/** A code in JSON, if each character is escaped. */
const QUOTED_CHARS_MAX = 6 * CODE_CHARS_MAX + 3;

export const bytesSchemaUpTo = (max: number) =>
  z.custom<Bytes>((bytes) => bytes instanceof Uint8Array && bytes.length <= max);
/** Text for a log or a terminal. */
export const printableText = z
  .string()
  .transform((text) => printableUpTo(5_000)(text.slice(0, 9_000).replace(/\s+/g, ' ')));
const count = z.int().min(0);
const hash = bytesSchemaUpTo(32).refine(({ length }) => length === 32);
const hex = z.string().regex(/^[0-9a-f]{64}$/);
const position = z.object({ height: count, hash });
const refusal = z.object({ refused: z.string().transform(printableUpTo(CODE_CHARS_MAX)), index: count.optional() });
const small = bytesSchemaUpTo(CHUNK_BYTES_MAX);

export const returnSchema = z.union([
  z.object({ value: z.unknown().optional(), micros: z.number().min(0) }),
  z.object({ error: printableText }),
  z.object({ progress: z.literal(true) }),
  z.object({ submit: small }),
]);

/** Fields that are not named here are dropped. */
export const returnSchemas = {
  open: z.object({
    code: codeSchema,
    position,
    durable: count,
    binding: z.object({ chainId: hex.optional(), blockHash: hex.optional() }),
    has: z.object({
      admit: z.boolean(),
      query: z.boolean(),
      snapshots: z.boolean(),
      verify: z.boolean(),
      healing: z.boolean(),
    }),
  }),
  execute: position.extend({
    codes: z.string().optional(),
    durable: count,
    timerThrew: z.boolean().optional(),
    debtSeconds: count.optional(),
  }),
  admit: z.union([z.literal('valid'), refusal]),
  query: z.union([refusal, position.extend({ value: small.nullable(), proof: small.optional() })]),
  scrub: z.string().max(4_096).nullable(),
  fill: z.object({ end: count, isDamaged: z.boolean() }).nullable(),
  take: position.extend({ chunks: count.max(1 << 20) }),
  chunk: small.nullable(),
  verify: z.enum(['more', 'last', 'wrong']),
  restore: position.optional(),
} satisfies Record<Call['method'], z.ZodType>;

/** Returns true if the text is a list of `count` results, so that `parseResults` can parse it safely. */
export const areValidResultCodes = (codes: string, count: number): boolean =>
  codes.length <= 2 + count * QUOTED_CHARS_MAX &&
  codes.replace(/"(?:[ !#-[\]-\uffff]|\\["\\bfnrt]|\\u[0-9a-f]{4}){0,64}"/g, '0') ===
    `[${'0,'.repeat(count).slice(0, -1)}]`;
