// A statement is a member's signature on the application hash after one block (docs/reference/wire.md, "Certified
// state"). This file has the JSON form of statements, and the check of the signatures, for nodes and
// clients. A signature covers the chain id, the epoch, the block's height, time and hash, and the application hash. So
// it cannot be reused for another chain, epoch or history. `filterValidStatements` counts each member once.
//
// A number does not identify an epoch. A thief of retired keys can forge another epoch with the same number and keys,
// which hides a patch or a recovery. So a statement names the hash of the epoch's document. It also names the block
// that the epoch starts from, for verifiers that read only handovers and cannot compute that document.

import * as z from 'zod/mini';
import { type Bytes, equalBytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { parseExact } from '../../crypto/exact-json.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { asEpoch, asHash, asHeight, asWallTime } from '../../protocol/base/types.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { frameSigningBytes } from '../../protocol/wire/frame.ts';
import { encodeFlat } from '../../protocol/wire/layouts.ts';

export const hexSchema = z.string().check(
  z.refine((text) => text.length % 2 === 0 && !/[^0-9a-f]/.test(text)),
  z.meta({ pattern: '^([0-9a-f]{2})*$' }),
);
/** A hash or a public key: 32 bytes in hex. */
export const hex32Schema = hexSchema.check(z.length(64));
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

/** Returns the fields that a member of this epoch signs about a state. */
export const statedIn = (document: EpochDocument, { height, time, blockHash, hash }: StateAtHeight) => ({
  height,
  time,
  blockHash,
  hash,
  epoch: document.epoch,
  epochHash: toHex(document.hash),
  epochStart: toHex(document.start.hash),
});

export const statementPayload = (stated: Omit<StateStatement, 'key' | 'signature'>): Bytes =>
  encodeFlat({
    kind: 'app-statement',
    epoch: asEpoch(stated.epoch),
    epochHash: asHash(hexToBytes(stated.epochHash)),
    epochStart: asHash(hexToBytes(stated.epochStart)),
    height: asHeight(stated.height),
    time: asWallTime(stated.time),
    blockHash: asHash(hexToBytes(stated.blockHash)),
    hash: asHash(hexToBytes(stated.hash)),
  });

/** [APP-6] Returns the statements by which members of this epoch confirm the state, one for each member. */
export function filterValidStatements(
  crypto: Crypto,
  document: EpochDocument,
  state: StateAtHeight,
  statements: readonly StateStatement[],
): StateStatement[] {
  const { chainId, members, start } = document;
  if (state.height < start.height) return [];

  const payload = statementPayload(statedIn(document, state));
  const signed = frameSigningBytes(chainId, 'app-statement', payload);
  const equal = statements.filter((each) => equalBytes(statementPayload(each), payload));

  return members.flatMap(({ publicKey }) => {
    const own = toHex(publicKey);
    return (
      equal.find(({ key, signature }) => key === own && crypto.verify(publicKey, signed, hexToBytes(signature))) ?? []
    );
  });
}
