// The GET routes about the log: blocks, headers, the receipts of bundles and positions, and read points.
//
// Blocks and receipts come with their proofs, so a reader need not trust this node. "Not found" is only this node's
// view: the node may be behind, or may have pruned the block. One block can be megabytes of JSON, so only a few are
// rendered at once, and further requests get `busy`.
//
// The `location` of a submission carries the lifetime of its bundle. So any node can tell the bundle's fate from its own
// blocks, without having seen the bundle. Example: a bundle was signed at height 90, and expires at 12:01:00. A node
// that has the blocks 91 to 95 finds it in none. If block 95 is dated 12:01:07, the bundle has expired. If block 95 is
// dated 12:00:30, the bundle is pending, even at 12:05, because this node may be cut off. The node then asks for one
// more block, since the chain may only be quiet.
//
// One request searches only a bounded part of the log (gateway/bundle-search.ts). If that part does not settle the
// question, the answer is `search-incomplete` with a link. Its status is neither 404 nor 410, so that a caller who
// knows only the older codes does not send the transactions again. It is no 503, because a retry would end the same way.

import { isPositionInBlock, parsePosition } from '../../client/position.ts';
import { headerToJson } from '../../client/proofs/served-block.ts';
import { fromHex, toHex } from '../../crypto/bytes.ts';
import { asHash, asHeight, type Hash } from '../../protocol/base/types.ts';
import { blockHash, decodeHeader } from '../../protocol/chain/block.ts';
import { isBlockMissing, lowestContiguousHeight } from '../../protocol/chain/gaps.ts';
import { certificateToJson, type EpochChain } from '../../protocol/verify/verify.ts';
import type { TimeAccount } from '../access/budget.ts';
import type { ChainTime } from '../gateway/chain-time.ts';
import { inclusionField } from '../gateway/inclusions.ts';
import type { LogReader } from '../gateway/log-reader.ts';
import type { ReceiptTracker } from '../gateway/receipt-tracker.ts';
import type { ReplicaPort } from '../ports.ts';
import { committedToJson, doReceiptsFitInAnswer, transactionReceipts } from './committed.ts';
import { foreignPositionProblem, isAuxiliary, NO_LOG } from './deliver.ts';
import { type Exchange, isProblem, jsonReply, type Reply } from './exchange.ts';
import type { HeightWaits } from './height-waits.ts';
import { parameters, parseChoice, parseInteger } from './parameters.ts';
import { httpProblem, missingBlockProblem, type Problem, standardProblem } from './problem.ts';
import { blockToJson } from './to-json.ts';

const NO_LIMIT = Number.POSITIVE_INFINITY;
const headersBytesMax = 4 << 20;
/** Blocks that are read and rendered at once: each may be a few megabytes of JSON. */
const blockReadsMax = 8;

export class BlockRoutes {
  readonly #replica: ReplicaPort;
  readonly #reader: LogReader;
  readonly #tracker: ReceiptTracker;
  readonly #epochs: EpochChain;
  readonly #heightWaits: HeightWaits;
  readonly #time: ChainTime | undefined;
  #blockReads = 0;

  constructor(options: {
    readonly replica: ReplicaPort;
    readonly reader: LogReader;
    readonly tracker: ReceiptTracker;
    readonly epochs: EpochChain;
    readonly heightWaits: HeightWaits;
    readonly time?: ChainTime | undefined;
  }) {
    this.#time = options.time;
    this.#replica = options.replica;
    this.#reader = options.reader;
    this.#tracker = options.tracker;
    this.#epochs = options.epochs;
    this.#heightWaits = options.heightWaits;
  }

  serveBlock({ path, query, account }: Exchange) {
    return this.#withBlockReadSlot(async () => {
      const height = parseInteger(path.get('height'), parameters.height);
      const encoding = parseChoice(query.get('encoding'), parameters.encoding);
      if (isProblem(height)) return httpProblem('path-invalid', 'a height is an integer from 1', { field: 'height' });
      if (isProblem(encoding)) return encoding;

      const { extent } = this.#reader;
      if (isBlockMissing(extent, height)) return missingBlockProblem('block-pruned', extent, height, 'height');

      const chain = await this.#tracker.getCertifiedBlock(asHeight(height), account);
      if (chain !== undefined) {
        const inclusion = await this.#reader.inclusions.readProof(chain.block.header);
        return jsonReply(200, { ...blockToJson(chain, encoding), ...inclusionField(inclusion) });
      }
      const message = `the last decided block is ${this.#replica.head().height}`;
      return httpProblem('block-not-found', message, { field: 'height', basis: 'chain' });
    });
  }

  /** Answers with the receipt of the transaction at a position. */
  async serveReceipt(exchange: Exchange) {
    const { path, query, account } = exchange;
    const field = 'position';
    const known = parseInteger(query.get('epoch'), parameters.epoch);
    if (isProblem(known)) return known;

    const position = parsePosition(path.get(field) ?? '', this.#epochs);
    if (position === 'position-foreign') return standardProblem(position, { field });
    if (position === 'position-invalid' || position.count === 0)
      return httpProblem('position-invalid', "give a transaction's position exactly as you got it", { field });
    if (isAuxiliary(this.#replica)) return NO_LOG;

    const notYet = await this.#heightWaits.awaitHeight(position.height, field, exchange);
    if (notYet !== null) return notYet;

    const maker = await this.#tracker.receiptMaker(position.height, account);
    if (maker === undefined) return missingBlockProblem('position-pruned', this.#reader.extent, position.height, field);
    if (!isPositionInBlock(position, maker.chain.block)) return foreignPositionProblem(position, this.#replica, field);

    const index = position.count - 1;
    const delivered = maker.receiptForTransaction(index)!; // `isPositionInBlock` has checked the index
    const slice = { first: index - delivered.receipt.firstTransaction, count: 1, known };
    return jsonReply(200, transactionReceipts(delivered, slice, this.#epochs)[0]!);
  }

  async serveHeaders({ query }: Exchange) {
    const head = this.#reader.durableHeight();
    const { extent } = this.#reader;
    const limit = parseInteger(query.get('limit'), parameters.limit);
    if (isProblem(limit)) return limit;

    const fallback = Math.max(lowestContiguousHeight(extent), head - limit + 1);
    const from = parseInteger(query.get('from'), { ...parameters.from, fallback });
    if (isProblem(from)) return from;
    if (isBlockMissing(extent, from)) return missingBlockProblem('block-pruned', extent, from, 'from');

    const to = asHeight(Math.min(head, from + limit - 1));
    const range = { from: asHeight(from), to, bytesMax: headersBytesMax, blocksMax: limit, headersOnly: true };
    const stored = from > to ? [] : await this.#reader.inclusions.attachProofs(await this.#reader.readForStream(range));

    const { sha256 } = this.#replica.crypto;
    const blocks = stored.flatMap(({ headerBytes, certificate, inclusion }) => {
      const header = decodeHeader(headerBytes);
      if (header === undefined) return [];
      return {
        header: headerToJson(header, blockHash(sha256, headerBytes)),
        headerBytes: toHex(headerBytes),
        certificate: certificate === null ? null : certificateToJson(certificate),
        ...inclusionField(inclusion),
      };
    });
    return jsonReply(200, { blocks, next: from + blocks.length, lowest: extent.lowest, head });
  }

  /** [CFT-RP-1] Answers with a height at which a read is linearizable, or with the reason why there is none. */
  async serveReadPoint() {
    const point = await this.#replica.readPoint();
    if ('height' in point) return jsonReply(200, { height: point.height });
    const { refused } = point;
    return standardProblem(refused, refused === 'reads-unsupported' ? {} : { retryAfterSeconds: 1 });
  }

  /** If only the chain's time keeps the bundle pending, asks for a block, and looks again. */
  async serveBundle(exchange: Exchange) {
    const answer = await this.#lookUpBundle(exchange);
    if (!isProblem(answer) || answer.code !== 'bundle-pending') return answer;
    return (await this.#time?.maybeAdvance(Number(exchange.query.get('expiresAt'))))
      ? this.#lookUpBundle(exchange)
      : answer;
  }

  /** Takes no slot of `#withBlockReadSlot`, because a search may wait long for its time account. */
  async #lookUpBundle({ path, query, account }: Exchange) {
    const digest = fromHex(path.get('digest') ?? '');
    if (digest?.length !== 32)
      return httpProblem('path-invalid', 'a digest is 64 characters of hex', { field: 'digest' });

    const receipts = parseChoice(query.get('receipts'), parameters.receipts);
    if (isProblem(receipts)) return receipts;
    const proofs = parseChoice(query.get('proofs'), parameters.proofs);
    if (isProblem(proofs)) return proofs;

    const delivered = await this.#searchBundle(asHash(digest), query, account);
    if (isProblem(delivered)) return delivered;

    const all = delivered.receipt.transactionCount;
    const first = parseInteger(query.get('first'), { ...parameters.first, max: all - 1 });
    if (isProblem(first)) return first;
    const count = parseInteger(query.get('count'), { ...parameters.count, max: all - first, fallback: all - first });
    if (isProblem(count)) return count;
    const known = parseInteger(query.get('epoch'), parameters.epoch);
    if (isProblem(known)) return known;

    const withReceipts = receipts !== 'none';
    const isShared = proofs === 'shared';
    if (
      withReceipts &&
      !isShared &&
      !doReceiptsFitInAnswer(delivered.receipt.certificate.epoch, count, this.#epochs, known)
    )
      return httpProblem('query-invalid', 'so many receipts need `proofs=shared`, or a later `epoch`', {
        field: 'count',
      });

    return jsonReply(
      200,
      committedToJson(delivered, { first, count, known }, { epochs: this.#epochs, withReceipts, isShared }),
    );
  }

  /** [SEG-8] Returns the decided bundle, or the problem that says what the searched blocks show. */
  async #searchBundle(digest: Hash, query: Exchange['query'], account: TimeAccount) {
    const above = parseInteger(query.get('above'), parameters.above);
    if (isProblem(above)) return above;
    const expiresAt = parseInteger(query.get('expiresAt'), { ...parameters.expiresAt, fallback: NO_LIMIT });
    if (isProblem(expiresAt)) return expiresAt;
    const below = parseInteger(query.get('below'), parameters.below);
    if (isProblem(below)) return below;
    const resumeOrZero = parseInteger(query.get('resume'), parameters.resume);
    if (isProblem(resumeOrZero)) return resumeOrZero;
    const resume = resumeOrZero || undefined;

    const goesUp = query.has('above') || query.has('expiresAt');
    if (goesUp && query.has('below'))
      return httpProblem('query-invalid', 'give either `below`, or `above` and `expiresAt`', { field: 'below' });
    // The link comes from a node with more blocks. This node would skip those that it does not have yet.
    if (below - 1 > this.#reader.durableHeight())
      return standardProblem('block-pending', { field: 'below', retryAfterSeconds: 1 });

    const fate = goesUp
      ? await this.#tracker.findFate(digest, { above, expiresAt, validUntil: NO_LIMIT, resume }, account)
      : await this.#tracker.findFateByDigest(digest, below === 0 ? undefined : { bound: below, resume }, account);
    if (fate.is === 'decided') return fate.found;

    if (fate.is === 'incomplete') {
      const next = new URLSearchParams([...query].filter(([name]) => name !== 'resume'));
      next.set(goesUp ? 'above' : 'below', String(fate.next.bound));
      if (fate.next.resume !== undefined) next.set('resume', String(fate.next.resume));
      const location = `/v1/bundles/${toHex(digest)}?${next}`;
      return standardProblem('search-incomplete', { search: { searched: fate.searched, location } });
    }

    const basis = fate.is === 'pruned' ? fate.unsearched : 'chain';
    if (!query.has('expiresAt')) return standardProblem('bundle-not-found', { field: 'digest', basis });
    if (fate.is === 'open') return standardProblem('bundle-pending', { retryAfterSeconds: 1 });
    return fate.is === 'never' ? httpProblem('bundle-expired') : standardProblem('bundle-pruned', { basis });
  }

  async #withBlockReadSlot<Body>(answer: () => Promise<Reply<Body> | Problem>) {
    if (this.#blockReads >= blockReadsMax)
      return httpProblem('busy', 'too many blocks are being read', { retryAfterSeconds: 1 });
    this.#blockReads += 1;
    try {
      return await answer();
    } finally {
      this.#blockReads -= 1;
    }
  }
}
