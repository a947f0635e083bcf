// Verifies a block in the JSON form of `GET /v1/blocks/{height}`, for the explorer and for a saved answer.
// The certificate proves the header's bytes, and the header's hashes prove the bundles. The answer also repeats the
// header as an object for people to read. [PRF-1] That object and the bundles' digests must match the proved bytes.

import * as z from 'zod/mini';
import { fromBase64 } from '../../crypto/base64.ts';
import { equalBytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { sortedJson } from '../../crypto/exact-json.ts';
import { native as crypto } from '../../crypto/native.ts';
import { asEpoch, asHeight, type Hash } from '../../protocol/base/types.ts';
import type { BlockHeader } from '../../protocol/chain/block.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { type Genesis, storedParameters } from '../../protocol/chain/genesis.ts';
import { bodyMarks } from '../../protocol/chain/transaction-tree.ts';
import { certificateFromJson, type EpochChain, verifyDecided } from '../../protocol/verify/verify.ts';
import { inclusionFromJson, receiptSchema } from '../../protocol/verify/verify-receipt.ts';
import { decodeBundle, encodeBundlePayload } from '../../protocol/wire/encode-bundle.ts';
import { hex32Schema, hexSchema, hexToBytes } from '../json.ts';
import { systemTransactionIndexes } from '../system.ts';

const { links, certificate, inclusion } = receiptSchema.shape;
export const servedHeaderSchema = z.object({
  headerBytes: hexSchema,
  links: z._default(links, []),
  certificate,
  inclusion,
});
const count = z.int().check(z.minimum(0));
const bundleSchema = z.strictObject({
  digest: hex32Schema.check(z.describe('SHA-256 of the signed payload.')),
  client: hex32Schema,
  session: count,
  sequence: count.check(z.minimum(1)),
  validUntil: count,
  expiresAt: z.optional(count).check(z.describe('Present if the bundle also expires by time, in ms since 1970.')),
  signature: hexSchema.check(z.length(128), z.describe("The client's signature.")),
  transactions: z.array(z.string().check(z.minLength(2))).check(z.minLength(1)),
  system: z
    .optional(z.array(count))
    .check(z.describe("The indexes of synod's own transactions, if any: changes, grants and no-ops.")),
});
export const blockSchema = z.extend(z.strictObject(servedHeaderSchema.shape), {
  kind: z.literal('block'),
  header: z.unknown(),
  links,
  encoding: z.enum(['hex', 'base64']),
  bundles: z.array(bundleSchema),
});

const fromLowerHex = (text: string) => (/[A-F]/.test(text) ? undefined : fromHex(text));

type ServedContext = { readonly genesis: Genesis; readonly epochs: EpochChain; readonly isSaved?: boolean };

/** Returns a header's fields for people to read. */
export function headerToJson(header: BlockHeader, hash: Hash) {
  return {
    height: header.height,
    hash: toHex(hash),
    parent: toHex(header.parent),
    chainId: toHex(header.chainId),
    epoch: header.epoch,
    time: header.time,
    proposer: header.proposer,
    transactionRoot: toHex(header.transactionRoot),
    logRoot: toHex(header.logRoot),
    transactionTotal: header.transactionTotal,
    memberSetHash: toHex(header.memberSetHash),
    bodyHash: toHex(header.bodyHash),
    bundleCount: header.bundleCount,
    transactionCount: header.transactionCount,
    payloadBytes: header.payloadBytes,
    handoverHash: toHex(header.handoverHash),
  };
}

/** Returns the header if it is decided, or a refusal of `verifyDecided`. */
export function verifyServedHeader(form: z.output<typeof servedHeaderSchema>, context: ServedContext) {
  const { genesis, epochs } = context;
  const served = {
    headerBytes: hexToBytes(form.headerBytes),
    links: form.links.map(hexToBytes),
    certificate: certificateFromJson(form, epochs.at(asEpoch(form.certificate.epoch)) ?? genesis.initial),
    inclusion: form.inclusion === undefined ? null : inclusionFromJson(form.inclusion),
  };
  return verifyDecided(served, { ...context, crypto });
}

/** Returns the header and the bundles if the block is decided. Otherwise returns a refusal. */
export function verifyServedBlock(form: z.output<typeof blockSchema>, context: ServedContext) {
  const decided = verifyServedHeader(form, context);
  if ('refused' in decided) return decided;
  if (sortedJson(form.header) !== sortedJson(headerToJson(decided.header, decided.hash)))
    return { refused: 'proof-malformed', field: 'header' } as const;

  const mismatch = { refused: 'block-body-mismatch', field: 'bundles' } as const;
  const limits = { sha256: crypto.sha256, parameters: storedParameters };
  const bundles: SignedBundle[] = [];
  for (const { digest, client, validUntil, signature, transactions: texts, system, ...numbers } of form.bundles) {
    const transactions = texts.map(form.encoding === 'hex' ? fromLowerHex : fromBase64);
    if (!transactions.every((bytes) => bytes !== undefined)) return mismatch;

    const parts = { client: hexToBytes(client), validUntil: asHeight(validUntil), transactions };
    const payload = encodeBundlePayload({ ...numbers, ...parts });
    const bundle = decodeBundle({ payload, signature: hexToBytes(signature) }, limits);
    if ('refused' in bundle) return bundle;
    if (toHex(bundle.digest) !== digest || system?.join() !== systemTransactionIndexes(transactions)?.join())
      return mismatch;
    bundles.push(bundle);
  }

  const { bodyHash, transactionRoot } = bodyMarks(crypto.sha256, bundles);
  const { header } = decided;
  const isItsBody = equalBytes(bodyHash, header.bodyHash) && equalBytes(transactionRoot, header.transactionRoot);
  return isItsBody ? { ...decided, bundles } : mismatch;
}
