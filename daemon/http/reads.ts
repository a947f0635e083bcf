// The GET routes about the log: blocks, headers, the receipts of bundles and positions, and read points.
//
// Blocks and receipts come with their proofs, so a reader need not trust this node. "Not found" is only this node's
// view: the node may be behind, or may have pruned the block. One block can be megabytes of JSON, so only a few are
// rendered at once, and further requests get `busy`.
//
// The `location` of a 202 carries the lifetime of its bundle. So any node can tell the bundle's fate from its own
// blocks, without having seen the bundle. Example: a bundle was signed at height 90, and expires at 12:01:00. A node
// that has the blocks 91 to 95 finds it in none. If block 95 is dated 12:01:07, the bundle has expired. If block 95 is
// dated 12:00:30, the bundle is pending, even at 12:05, because this node may be cut off. The node then asks for one
// more block, since the chain may only be quiet.

import { liesIn, parsePosition } from '../../client/position.ts';
import { headerForm } from '../../client/proofs/served-block.ts';
import { fromHex, toHex } from '../../crypto/bytes.ts';
import { asHash, asHeight } from '../../protocol/base/types.ts';
import { blockHash, decodeHeader } from '../../protocol/chain/block.ts';
import { contiguousFrom, lacks } from '../../protocol/chain/gaps.ts';
import { certificateForm, type EpochChain } from '../../protocol/verify/verify.ts';
import type { ChainTime } from '../gateway/chain-time.ts';
import { inclusionField } from '../gateway/inclusions.ts';
import type { LogReader } from '../gateway/log-reader.ts';
import type { ReceiptTracker } from '../gateway/receipt-tracker.ts';
import type { ReplicaPort } from '../ports.ts';
import { committedForm, receiptsFit, transactionReceipts } from './committed.ts';
import { foreignPosition, isAuxiliary, NO_LOG } from './deliver.ts';
import { type Exchange, isFault, json, type Reply } from './exchange.ts';
import { blockForm } from './forms.ts';
import { choice, integer, parameters } from './parameters.ts';
import { missingBlock, type Problem, plainProblem, problem, undecidedBlock } from './problem.ts';

const headersBytesMax = 4 << 20;
/** Blocks that are read and rendered at once: each may be a few megabytes of JSON. */
const bulkMax = 8;

export class BlockRoutes {
  readonly #replica: ReplicaPort;
  readonly #reader: LogReader;
  readonly #tracker: ReceiptTracker;
  readonly #epochs: EpochChain;
  readonly #time: ChainTime | undefined;
  #bulk = 0;

  constructor(options: {
    readonly replica: ReplicaPort;
    readonly reader: LogReader;
    readonly tracker: ReceiptTracker;
    readonly epochs: EpochChain;
    readonly time?: ChainTime | undefined;
  }) {
    this.#time = options.time;
    this.#replica = options.replica;
    this.#reader = options.reader;
    this.#tracker = options.tracker;
    this.#epochs = options.epochs;
  }

  block({ path, query, account }: Exchange) {
    return this.#inBulk(async () => {
      const height = integer(path.get('height'), parameters.height);
      const encoding = choice(query.get('encoding'), parameters.encoding);
      if (isFault(height)) return problem('path-invalid', 'a height is an integer from 1', { field: 'height' });
      if (isFault(encoding)) return encoding;

      const { extent } = this.#reader;
      if (lacks(extent, height)) return missingBlock('block-pruned', extent, height, 'height');

      const chain = await this.#tracker.chain(asHeight(height), account);
      if (chain !== undefined) {
        const inclusion = await this.#reader.inclusions.of(chain.block.header);
        return json(200, { ...blockForm(chain, encoding), ...inclusionField(inclusion) });
      }
      return undecidedBlock(this.#replica.head().height, 'height');
    });
  }

  /** Answers with the receipt of the transaction at a position. */
  async receipt({ path, query, account }: Exchange) {
    const field = 'position';
    const known = integer(query.get('epoch'), parameters.epoch);
    if (isFault(known)) return known;

    const position = parsePosition(path.get(field) ?? '', this.#epochs);
    if (position === 'position-foreign') return plainProblem(position, { field });
    if (position === 'position-invalid' || position.count === 0)
      return problem('position-invalid', "give a transaction's position exactly as you got it", { field });
    if (isAuxiliary(this.#replica)) return NO_LOG;

    const head = this.#replica.head().height;
    if (position.height > head) return undecidedBlock(head, field);
    const maker = await this.#tracker.receiptMaker(position.height, account);
    if (maker === undefined) return missingBlock('position-pruned', this.#reader.extent, position.height, field);
    if (!liesIn(position, maker.chain.block)) return foreignPosition(position, this.#replica, field);

    const index = position.count - 1;
    const delivered = maker.bundleAt(index)!; // `liesIn` has checked the index
    const slice = { first: index - delivered.receipt.firstTransaction, count: 1, known };
    return json(200, transactionReceipts(delivered, slice, this.#epochs)[0]!);
  }

  async headers({ query }: Exchange) {
    const head = this.#reader.head();
    const { extent } = this.#reader;
    const limit = integer(query.get('limit'), parameters.limit);
    if (isFault(limit)) return limit;

    const fallback = Math.max(contiguousFrom(extent), head - limit + 1);
    const from = integer(query.get('from'), { ...parameters.from, fallback });
    if (isFault(from)) return from;
    if (lacks(extent, from)) return missingBlock('block-pruned', extent, from, 'from');

    const to = asHeight(Math.min(head, from + limit - 1));
    const range = { from: asHeight(from), to, bytesMax: headersBytesMax, blocksMax: limit, headersOnly: true };
    const found = from > to ? [] : await this.#reader.inclusions.put(await this.#reader.followed(range));

    const { sha256 } = this.#replica.crypto;
    const blocks = found.flatMap(({ headerBytes, certificate, inclusion }) => {
      const header = decodeHeader(headerBytes);
      if (header === undefined) return [];
      return {
        header: headerForm(header, blockHash(sha256, headerBytes)),
        headerBytes: toHex(headerBytes),
        certificate: certificate === null ? null : certificateForm(certificate),
        ...inclusionField(inclusion),
      };
    });
    return json(200, { blocks, next: from + blocks.length, lowest: extent.lowest, head });
  }

  /** [CFT-RP-1] Answers with a height at which a read is linearizable, or with the reason why there is none. */
  async readPoint() {
    const point = await this.#replica.readPoint();
    if ('height' in point) return json(200, { height: point.height });
    const { refused } = point;
    return plainProblem(refused, refused === 'reads-unsupported' ? {} : { retryAfterSeconds: 1 });
  }

  /** If only the chain's time keeps the bundle pending, asks for a block, and looks again. */
  async bundle(exchange: Exchange) {
    const answer = await this.#bundle(exchange);
    if (!isFault(answer) || answer.code !== 'bundle-pending') return answer;
    return (await this.#time?.pass(Number(exchange.query.get('expiresAt')))) ? this.#bundle(exchange) : answer;
  }

  /** Takes no slot of `#inBulk`, because a search of the whole history may last minutes. The time account limits it. */
  async #bundle({ path, query, account }: Exchange) {
    const digest = fromHex(path.get('digest') ?? '');
    if (digest?.length !== 32) return problem('path-invalid', 'a digest is 64 characters of hex', { field: 'digest' });

    const receipts = choice(query.get('receipts'), parameters.receipts);
    if (isFault(receipts)) return receipts;
    const proofs = choice(query.get('proofs'), parameters.proofs);
    if (isFault(proofs)) return proofs;
    const above = integer(query.get('above'), parameters.above);
    const expiresAt = integer(query.get('expiresAt'), parameters.expiresAt);
    if (isFault(above)) return above;
    if (isFault(expiresAt)) return expiresAt;

    const life = { above, expiresAt, validUntil: Number.POSITIVE_INFINITY };
    const delivered = await this.#tracker.fate(asHash(digest), life, account);
    if (typeof delivered === 'string') {
      const basis = delivered === 'pruned' ? { from: above + 1, to: life.validUntil } : 'chain';
      if (!query.has('expiresAt')) return plainProblem('bundle-not-found', { field: 'digest', basis });
      if (delivered === 'open') return plainProblem('bundle-pending', { retryAfterSeconds: 1 });
      return delivered === 'never' ? problem('bundle-expired') : plainProblem('bundle-pruned', { basis });
    }

    const all = delivered.receipt.transactionCount;
    const first = integer(query.get('first'), { ...parameters.first, max: all - 1 });
    if (isFault(first)) return first;
    const count = integer(query.get('count'), { ...parameters.count, max: all - first, fallback: all - first });
    if (isFault(count)) return count;
    const known = integer(query.get('epoch'), parameters.epoch);
    if (isFault(known)) return known;

    const withReceipts = receipts !== 'none';
    const isShared = proofs === 'shared';
    if (withReceipts && !isShared && !receiptsFit(delivered.receipt.certificate.epoch, count, this.#epochs, known))
      return problem('query-invalid', 'so many receipts need `proofs=shared`, or a later `epoch`', { field: 'count' });

    return json(
      200,
      committedForm(delivered, { first, count, known }, { epochs: this.#epochs, withReceipts, isShared }),
    );
  }

  async #inBulk<Body>(answer: () => Promise<Reply<Body> | Problem>) {
    if (this.#bulk >= bulkMax) return problem('busy', 'too many blocks are being read', { retryAfterSeconds: 1 });
    this.#bulk += 1;
    try {
      return await answer();
    } finally {
      this.#bulk -= 1;
    }
  }
}
