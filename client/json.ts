// Small helpers for JSON that a schema checks: bytes in hex, and a parser that never throws.

import * as z from 'zod/mini';
import { type Bytes, fromHex } from '../crypto/bytes.ts';
import { parseExact } from '../crypto/exact-json.ts';

export const hexSchema = z.string().check(
  z.refine((text) => text.length % 2 === 0 && !/[^0-9a-f]/.test(text)),
  z.meta({ pattern: '^([0-9a-f]{2})*$' }),
);
/** A hash or a public key: 32 bytes in hex. */
export const hex32Schema = hexSchema.check(z.length(64));

/** Decodes text that `hexSchema` has accepted. */
export const hexToBytes = (hex: string): Bytes => fromHex(hex)!;

/** Returns null if the text is not JSON of this form. */
export function tryParseJsonAs<Value>(schema: z.core.$ZodType<Value>, text: string): Value | null {
  try {
    return z.parse(schema, parseExact(text));
  } catch {
    return null;
  }
}
