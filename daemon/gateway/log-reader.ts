// Reads blocks and their proofs from the log, for the client API and the HTTP API.
//
// There are two ways to read. For a stream, `readForStream` only splits the stored bytes, because the follower verifies
// everything. For a receipt, `readCertifiedBlock` decodes the block and builds its Merkle tree again. That takes long
// for a large block, so it runs in short turns of the event loop, and votes are read in between.
//
// Like the store, the reader throws if the log is inconsistent. No client can cause that error.

import type { DeliveredBlock } from '../../client/follow/delivery.ts';
import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { Steps } from '../../crypto/tree.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { asHeight, type Height } from '../../protocol/base/types.ts';
import { type Block, blockHash, decodeHeader } from '../../protocol/chain/block.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { storedParameters } from '../../protocol/chain/genesis.ts';
import type { StoredBlock } from '../../protocol/chain/log-records.ts';
import { bodyMarks, prepareTransactionTree, stepCostOf } from '../../protocol/chain/transaction-tree.ts';
import { assertDecoded } from '../../protocol/engine/recover.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { StreamedBlock } from '../../protocol/wire/client-messages.ts';
import {
  type BundleBytes,
  decodeBundle,
  decodeCertificate,
  isRefusal,
  LINKS_MAX,
  type WireContext,
} from '../../protocol/wire/codec.ts';
import { splitBody } from '../../protocol/wire/encode-block.ts';
import type { DecidedRangeQuery, LogStore } from '../../storage/log-store.ts';
import { yieldToEventLoop } from '../access/budget.ts';
import { InclusionProver } from './inclusions.ts';
import type { CertifiedChain } from './receipt-maker.ts';
import type { RangeWanted } from './recent-blocks.ts';

/** More than LINKS_MAX headers with the largest certificates. */
const linksBytesMax = 1 << 20;
/** A turn ends after this many hashes: one or two milliseconds. */
const turnCostMax = 1024;

export class LogReader {
  readonly #log: LogStore;
  readonly #wire: WireContext;
  readonly inclusions: InclusionProver;

  /** @param options.epochs the epochs whose ends are known; default: none */
  constructor(options: {
    readonly log: LogStore;
    readonly sha256: WireContext['sha256'];
    readonly epochs?: Pick<EpochChain, 'endBlockOf'> | undefined;
  }) {
    this.#log = options.log;
    this.inclusions = new InclusionProver(options);
    this.#wire = { sha256: options.sha256, parameters: storedParameters };
  }

  get extent(): Pick<LogStore, 'lowest' | 'gaps'> {
    return this.#log;
  }

  /** The highest block that is durable here; the replica may have decided a few more. */
  durableHeight(): Height {
    return this.#log.head;
  }

  /** Returns a block with its proof. Undefined if it is missing. */
  async readCertifiedBlock(height: Height): Promise<CertifiedChain | undefined> {
    // The log returns one block even if that exceeds bytesMax.
    const { blocks, proof } = await this.#log.readDecidedRange({
      from: height,
      to: height,
      bytesMax: 1,
      toCertificate: true,
    });

    const stored = blocks[0];
    const certificate = decodeStoredCertificate((proof.at(-1) ?? stored)?.certificate ?? null);
    if (stored === undefined || certificate === null) return undefined;
    return {
      block: await runInTimeSlices(this.#decodeAndVerifyBlock(stored)),
      links: proof.map(({ header }) => header),
      certificate,
    };
  }

  /** Returns blocks for a stream, starting at `from`. Empty if that block is missing. */
  async readForStream(wanted: RangeWanted & DecidedRangeQuery): Promise<readonly StreamedBlock[]> {
    const { from, headersOnly } = wanted;
    const to = asHeight(Math.min(wanted.to, from + wanted.blocksMax - 1));
    const { blocks } = await this.#log.readDecidedRange({ ...wanted, to });
    return blocks.map((stored) => ({
      headerBytes: stored.bytes.header,
      bundles: headersOnly ? null : splitIntoBundles(stored),
      certificate: decodeStoredCertificate(stored.certificate),
    }));
  }

  /** Like `readForStream`, but with decoded headers and bundles. The store has checked their bytes. */
  async readDecodedBlocks(wanted: RangeWanted & DecidedRangeQuery): Promise<DeliveredBlock[]> {
    return (await this.readForStream(wanted)).map(({ headerBytes, bundles }) => ({
      header: decodeHeader(headerBytes)!, // it was written as one
      hash: blockHash(this.#wire.sha256, headerBytes),
      bundles: bundles?.map((each) => assertDecoded(decodeBundle(each, this.#wire))) ?? null,
    }));
  }

  /** Returns the headers above a height, up to the first certified one. Empty if none is certified yet. */
  async readHeadersUpToCertificate(height: Height): Promise<readonly StreamedBlock[]> {
    const from = asHeight(height + 1);
    const to = asHeight(height + LINKS_MAX);
    const links = await this.readForStream({
      from,
      to,
      bytesMax: linksBytesMax,
      blocksMax: LINKS_MAX,
      headersOnly: true,
    });
    const end = links.findIndex(({ certificate }) => certificate !== null);
    return links.slice(0, end + 1);
  }

  /** Decodes a block, and checks its body against its header. The tree of that check serves the receipts, too. */
  *#decodeAndVerifyBlock(stored: StoredBlock): Steps<Block> {
    const { sha256 } = this.#wire;
    const damageError = (what: string) => new Error(`log: block ${stored.height} is not what was written: ${what}`);

    const headerBytes = new Uint8Array(stored.bytes.header);
    const header = decodeHeader(headerBytes);
    if (header === undefined) throw damageError('header');

    const bundles: SignedBundle[] = [];
    for (const item of splitIntoBundles(stored)) {
      const bundle = decodeBundle(item, this.#wire);
      if (isRefusal(bundle)) throw damageError(`${bundle.refused} ${bundle.field}`);
      bundles.push(bundle);
      yield stepCostOf(bundle);
    }

    yield* prepareTransactionTree(sha256, bundles);
    const marks = bodyMarks(sha256, bundles);
    for (const hash of ['bodyHash', 'transactionRoot'] as const)
      if (!equalBytes(marks[hash], header[hash])) throw damageError(hash);
    for (const count of ['bundleCount', 'transactionCount', 'payloadBytes'] as const)
      if (marks[count] !== header[count]) throw damageError(count);

    return { header, headerBytes, hash: blockHash(sha256, headerBytes), bundles };
  }
}

/** Runs the steps in short turns of the event loop, so that votes are read in between. */
async function runInTimeSlices<Result>(steps: Steps<Result>): Promise<Result> {
  for (;;) {
    await yieldToEventLoop();
    for (let cost = 0; cost < turnCostMax;) {
      const step = steps.next();
      if (step.done) return step.value;
      cost += step.value;
    }
  }
}

function decodeStoredCertificate(bytes: Bytes | null): Certificate | null {
  if (bytes === null) return null;
  const certificate = decodeCertificate(bytes);
  if (isRefusal(certificate)) throw new Error(`log: a certificate is not what was written: ${certificate.refused}`);
  return certificate;
}

/**
 * Splits a body into bundles without hashing. The store has checked the bytes, and the follower verifies everything.
 */
function splitIntoBundles({ height, bytes }: StoredBlock): readonly BundleBytes[] {
  const bundles = splitBody(bytes.body, Number.POSITIVE_INFINITY);
  if ('refused' in bundles) throw new Error(`log: the body of block ${height} is not what was written`);
  return bundles;
}
