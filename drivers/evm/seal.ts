// Chooses the transactions of an EVM block from those that synod has ordered since the last one (the backlog).
//
// The problem: synod orders bytes without judging them, and geth refuses a whole list if one transaction is invalid.
// Trying the transactions one by one would cost a build for each, so a faulty submitter could stall the chain with
// junk. The backlog therefore has one queue for each submitter, and a bad queue costs a bounded number of builds.
//
// `chooseBlock` takes these steps:
//   1. If the whole backlog may fit, ask geth to build it in synod's order. If geth accepts, that is the block.
//   2. Otherwise begin with an empty draft. Order the queues by a hash that changes with each pair of blocks.
//   3. Read the next slice of each open queue: 64 transactions, then 256, then 1,024, and so on. Put aside those that
//      are "unsure": under EIP-7702 their effect on accounts cannot be predicted. The precheck drops each other one
//      whose nonce, balance or fee cannot work after the draft.
//   4. Try the slices of all queues in one build. If geth refuses, try each queue's slice alone. If geth refuses that
//      too, or the draft is half full, try only as much of the slice as fits by its declared gas.
//   5. Close a queue if it is used up, if geth has refused its last try, or if less than half of what was read from it
//      is plausible. In the last two cases the log names the submitter.
//   6. Repeat from step 3 while a queue is open and the draft is less than half full.
//   7. For each queue that geth has not refused, try its unsure transactions together, and otherwise only the first.
// Transactions that are left out are dropped. They stay in the pool of the submitter's geth, and are submitted again.
//
// Invariants:
//   - Every member chooses alike. The choice depends only on the backlog, the parent block and geth's answers, and
//     never on a clock or a local option. A change here therefore needs a new version of the driver.
//   - The draft is always a block that geth has built. A refused try changes nothing.
//   - Only transactions that geth has accepted count against another queue.
//
// Example: queue A has 100 valid transfers, and queue B has 1,000 transactions with wrong nonces. geth refuses the
// whole list. In the first round the precheck drops B's 64, and geth accepts A's 64. B is closed as implausible.
// The second round adds A's other 36. The block has all of A, and has cost four builds, counting the empty one.

import { sha256 } from '../shared/setup.ts';
import { hasKnownType } from './encoding.ts';
import { hex } from './geth.ts';
import { type EvmCandidate, plausible, precheck, type Senders } from './precheck.ts';

const TRANSACTION_GAS_MIN = 21_000;
/** From a list geth builds larger blocks than it accepts (EIP-7934). */
const BLOCK_BYTES_MAX = 7_000_000;
const QUEUE_BYTES_MAX = 2 << 20;
const QUEUES_MAX = 256;
/** Each further slice of a queue is four times as long. So a queue of junk costs one small slice. */
const FIRST_SLICE = 64;
const SLICE_GROWTH = 4;

/** The transactions of one submitter for one block, in hex. */
export class SubmitterQueue {
  readonly raws: string[] = [];
  #bytes = 0;

  /** [DRV-4] Returns the transaction in hex, or null if the queue does not take it. */
  add(transaction: Uint8Array, gasLimit: number): string | null {
    const isFull = this.raws.length >= gasLimit / TRANSACTION_GAS_MIN;
    if (isFull || this.#bytes + transaction.length > QUEUE_BYTES_MAX || !hasKnownType(transaction)) return null;
    const raw = hex(transaction);
    this.#bytes += transaction.length;
    this.raws.push(raw);
    return raw;
  }
}

/** The transactions that were ordered since the last EVM block. */
export class Backlog {
  /** In synod's order, each once. */
  readonly all = new Set<string>();
  /** By the submitter's key. */
  readonly queues = new Map<string, SubmitterQueue>();

  add(transaction: Uint8Array, submitter: Uint8Array, gasLimit: number): void {
    const key = hex(submitter).slice(2);
    if (!this.queues.has(key) && this.queues.size < QUEUES_MAX) this.queues.set(key, new SubmitterQueue());
    const raw = this.queues.get(key)?.add(transaction, gasLimit);
    if (raw) this.all.add(raw);
  }
}

/** geth's answer to `testing_buildBlockV1`, as far as it is read. Numbers are in hex. */
export interface BuiltBlock {
  readonly executionPayload: Readonly<Record<'blockHash' | 'gasUsed' | 'gasLimit' | 'baseFeePerGas', string>> & {
    readonly transactions: readonly string[];
  };
  readonly executionRequests: unknown;
}

export const isHalfFull = ({ gasUsed, gasLimit }: Record<'gasUsed' | 'gasLimit', string>): boolean =>
  2 * Number(gasUsed) >= Number(gasLimit);

export interface Sealing {
  readonly backlog: Backlog;
  /** Of the parent block. */
  readonly number: number;
  readonly gasLimit: number;
  readonly senders: Pick<Senders, 'candidatesOf'>;
  /** Returns null if geth refuses the list. */
  build(raws: readonly string[]): Promise<BuiltBlock | null>;
  /** Names a submitter that has wasted work. */
  blame(key: string): void;
}

const bytesIn = (raws: readonly string[]): number => raws.reduce((sum, { length }) => sum + length / 2, 0);

/**
 * [DRV-5] Returns the block with all transactions in synod's order if that is valid, and otherwise goes queue by queue.
 */
export async function chooseBlock(sealing: Sealing): Promise<BuiltBlock> {
  const all = [...sealing.backlog.all];
  const mayFit = all.length <= sealing.gasLimit / TRANSACTION_GAS_MIN && bytesIn(all) <= BLOCK_BYTES_MAX;
  const whole = mayFit ? await sealing.build(all) : null;
  if (whole !== null) return whole;
  const empty = await sealing.build([]);
  if (empty === null) throw new Error('geth refuses to build an empty block');
  const draft = new Draft(sealing, empty);
  const readers = orderedQueues(sealing).map(
    ([key, { raws }]): QueueReader => ({ key, raws, read: [], sure: [], isRefused: false }),
  );
  await addSlices(sealing, draft, readers);
  await addUnsure(sealing, draft, readers);
  return draft.built;
}

/** How far one submitter's queue has been read. */
interface QueueReader {
  readonly key: string;
  readonly raws: readonly string[];
  /** The well-formed transactions of all slices so far. */
  read: readonly EvmCandidate[];
  /** The transactions of the last slice, without the unsure ones. */
  sure: readonly EvmCandidate[];
  /** True if geth has refused this queue's last slice. */
  isRefused: boolean;
}

/** Steps 3 to 6: adds ever longer slices of the queues, until all are closed or the draft is half full. */
async function addSlices(sealing: Sealing, draft: Draft, readers: readonly QueueReader[]): Promise<void> {
  let open = readers;
  let from = 0;
  for (let size = FIRST_SLICE; open.length > 0 && draft.hasRoom; size *= SLICE_GROWTH) {
    const to = from + size;
    for (const reader of open) {
      const slice = await sealing.senders.candidatesOf(reader.raws.slice(from, to));
      reader.read = [...reader.read, ...slice];
      reader.sure = slice.filter(({ isUnsure }) => !isUnsure);
    }
    const areAllIn = open.length > 1 && (await draft.add(open.flatMap(({ sure }) => sure)));
    if (!areAllIn) for (const reader of open) reader.isRefused = !(await draft.addWhatFits(reader.sure));
    open = open.filter(({ key, raws, read, isRefused }) => {
      const hasMore = raws.length > to;
      const isWaste = isRefused || (hasMore && plausible(read, draft.baseFee).length < to / 2);
      if (isWaste) sealing.blame(key);
      return hasMore && !isWaste;
    });
    from = to;
  }
}

/** Step 7: adds the unsure transactions last, so that they cannot invalidate a sure one. */
async function addUnsure(sealing: Sealing, draft: Draft, readers: readonly QueueReader[]): Promise<void> {
  for (const { key, read } of readers.filter(({ isRefused }) => !isRefused)) {
    const unsure = read.filter(({ isUnsure }) => isUnsure);
    const isIn = (draft.hasRoom && (await draft.add(unsure))) || (await draft.add(unsure.slice(0, 1), true));
    if (!isIn) sealing.blame(key);
  }
}

/**
 * [DRV-6] Returns the queues in the order in which they are tried. The order is new for each pair of blocks, and
 * reversed in the second block, so no queue stays behind another.
 */
function orderedQueues({ backlog, number }: Sealing): [string, SubmitterQueue][] {
  const rank = (key: string) => sha256(`${Math.floor(number / 2)} ${key}`);
  const sorted = [...backlog.queues].sort(([one], [other]) => rank(one).compare(rank(other)));
  return number % 2 === 0 ? sorted : sorted.reverse();
}

/** A valid block that grows. */
class Draft {
  built: BuiltBlock;
  readonly #sealing: Sealing;
  #taken: readonly EvmCandidate[] = [];
  /** The last list that geth has refused. */
  #refused = '';

  constructor(sealing: Sealing, empty: BuiltBlock) {
    this.#sealing = sealing;
    this.built = empty;
  }

  /** True while the block is less than half full. In a fuller block, most further tries would fail. */
  get hasRoom(): boolean {
    return !isHalfFull(this.built.executionPayload);
  }

  get baseFee(): bigint {
    return BigInt(this.built.executionPayload.baseFeePerGas);
  }

  /**
   * Tries all candidates, and then only those that fit by their declared gas. Returns false if geth refuses both lists.
   * The declared gas may be far above the gas used, so it limits only the second try.
   */
  async addWhatFits(candidates: readonly EvmCandidate[]): Promise<boolean> {
    return (this.hasRoom && (await this.add(candidates))) || this.add(candidates, true);
  }

  /** Adds the candidates that pass the precheck. Returns false, and changes nothing, if geth refuses them. */
  async add(candidates: readonly EvmCandidate[], byDeclaredGas = false): Promise<boolean> {
    const { gasUsed, gasLimit } = this.built.executionPayload;
    const before = this.#taken.map(({ raw }) => raw);
    const passed = precheck(this.#taken, candidates, {
      baseFee: this.baseFee,
      gas: byDeclaredGas ? Number(gasLimit) - Number(gasUsed) : Number.POSITIVE_INFINITY,
      bytes: BLOCK_BYTES_MAX - bytesIn(before),
    });
    if (passed.length === 0) return true;
    const raws = [...before, ...passed.map(({ raw }) => raw)];
    const longer = raws.join() === this.#refused ? null : await this.#sealing.build(raws);
    if (longer === null) this.#refused = raws.join();
    else this.#taken = [...this.#taken, ...passed];
    this.built = longer ?? this.built;
    return longer !== null;
  }
}
