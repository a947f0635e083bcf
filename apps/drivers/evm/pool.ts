// [DRV-12] This node's pending transactions: it takes them from its users, shares them with all nodes, and proposes
// them until a block has them. Nothing here affects the state.
//
// geth's pool checks each transaction, decides about replacement and eviction, and answers the users'
// questions. But geth has no peers, so synod's log carries the transactions from pool to pool:
//   1. A user sends a transaction. If geth takes it, this node proposes it, or else announces it (backlog.ts).
//   2. Every node finds the transaction in the log, and gives it to its own geth.
//   3. Only then does the user get the hash. From now on the transaction outlives this node.
//   4. If the next block leaves the transaction out, this node proposes it again. If this node falls silent, all do.
//
// geth's own gossip would need a second network between the hosts, with its own keys and limits. The log is already
// authenticated and ordered, so all nodes also agree on which of two rivals came first. The price is one round of
// consensus for each hash, and a no-op for each question about a pending nonce.
//
// Nothing is executed here. A trial would cost geth unpaid work, and a contract can tell a trial from a block.
//
// Example: a balancer gives nonce 8 to node B, and a moment later nonce 7 to node A. B announces 8, and A proposes 7.
// B finds 7 in the log, and proposes 8. Both are in the next block.

import { setTimeout as pause } from 'node:timers/promises';
import { keccak_256 } from '@noble/hashes/sha3.js';
import type { AppNode } from '../../ledger/index.ts';
import {
  ANNOUNCED_BYTES_MAX,
  type Backlog,
  encodeAnnouncement,
  QUEUE,
  type RecoveredTransaction,
  readCostOf,
  senderNonceKey,
} from './backlog.ts';
import { fromPrefixedHex, type Geth, GethError, hex } from './geth.ts';
import type { Senders } from './senders.ts';
import { outbids, readTransaction } from './transaction.ts';

/** A node adopts another node's transaction if nobody has proposed that for so long. */
const ORPHAN_MS = 3_000;
const POLL_MS = 500;
/** EIP-1559 rounds down, so the base fee never falls below this. */
const BASE_FEE_MIN = 7n;
/** More than the longest pause between two blocks of a busy chain. */
const SHARE_MS_MAX = 60_000;
/** A queue with a debt gets few delegated accounts into a block. More of them would only crowd the others out. */
const CONTESTED_MAX = 32;

interface Pending {
  readonly transaction: RecoveredTransaction;
  /** True if a user of this node has sent it. */
  isOwn: boolean;
  /** True once the log has carried the transaction. Until then its users wait. */
  isShared: boolean;
  readonly waiters: ((error?: Error) => void)[];
  /** When a backlog last had the transaction, and the number of blocks that it has waited for. */
  seenAt: number;
  blocks: number;
  /** The most that the sender pays for this transaction and its earlier ones. */
  total?: bigint;
  /** True if the sender is a delegated account, and a block has left the transaction out. */
  isContested?: boolean;
  /** The backlog for which this node has last proposed the transaction, and announced it. */
  proposedTo?: Backlog | undefined;
  announcedTo?: Backlog | undefined;
}

interface Parts {
  readonly node: AppNode;
  readonly geth: Geth;
  readonly senders: Senders;
  readonly chainId: number;
  /** Null while this node seals, or is behind. */
  backlog(): Backlog | null;
}

export class PendingPool {
  /** Call this when geth's pool or head has changed. */
  wake = () => {};
  readonly #parts: Parts;
  /** By slot. */
  readonly #pending = new Map<string, Pending>();
  /** How much this node has sent for the present backlog. */
  #sent = { backlog: null as Backlog | null, count: 0, gas: 0, bytes: 0, announced: 0, contested: 0 };

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  /**
   * Returns the transaction's hash when every node can know the transaction. A balancer may repeat the call at another
   * node, so a transaction that is already known or included is no error.
   *
   * @throws GethError, for the user
   */
  async send(raw: unknown): Promise<string> {
    const { geth, senders, chainId } = this.#parts;
    if (/^0x03/i.test(String(raw))) throw new GethError('transaction type not supported: this chain has no blobs');

    const bytes = fromPrefixedHex(String(raw));
    const hash = hex(keccak_256(bytes));
    const read = readTransaction(bytes, chainId);

    try {
      // geth would keep such a transaction for ever, and its sender needs no funds.
      if (read !== null && read.feeCap < BASE_FEE_MIN) throw new GethError('max fee per gas less than block base fee');
      await geth('eth_sendRawTransaction', raw);
    } catch (error) {
      const known = await geth<{ blockNumber: unknown } | null>('eth_getTransactionByHash', hash).catch(() => null);
      if (known === null) throw error;
      if (known.blockNumber !== null) return hash;
    }

    const [sender] = read === null ? [] : await senders.recover([read.signature]);
    if (!read || !sender) throw new GethError('no block of this chain can have this transaction');
    await this.#shareThroughLog({ ...read, sender });
    return hash;
  }

  async #shareThroughLog(transaction: RecoveredTransaction): Promise<void> {
    const existing = this.#pending.get(senderNonceKey(transaction));
    const isSame = existing?.transaction.raw === transaction.raw;
    if (existing !== undefined && !isSame && !outbids(transaction, existing.transaction)) throw underpricedError();

    const pending = isSame ? existing : this.#setPending(transaction, false);
    pending.isOwn = true;
    if (pending.isShared) return;

    const shared = new Promise<Error | undefined>((resolve) => pending.waiters.push(resolve));
    this.wake();
    const late = new GethError('the network has not ordered the transaction yet, and may still do so');
    const timeout = new AbortController();
    const error = await Promise.race([shared, pause(SHARE_MS_MAX, late, timeout)]).finally(() => timeout.abort());
    if (error !== undefined) throw error;
  }

  /** Takes the transactions that the log has carried. Of two with one nonce the first stays, unless it is outbid. */
  async addFromLog(news: readonly RecoveredTransaction[]): Promise<void> {
    const fresh = news.filter((transaction) => {
      const existing = this.#pending.get(senderNonceKey(transaction));
      if (existing === undefined) return true;
      if (existing.transaction.raw !== transaction.raw)
        return existing.isShared
          ? outbids(transaction, existing.transaction)
          : !outbids(existing.transaction, transaction);
      existing.seenAt = performance.now();
      existing.isShared = true;
      notifyWaiters(existing);
      return false;
    });

    await Promise.all([...new Set(fresh.map(({ raw }) => raw))].map((raw) => this.#addToGethPool(raw)));
    for (const transaction of fresh) this.#setPending(transaction, true);
    if (news.length > 0) this.wake();
  }

  /** Call this after each block, with the backlog that it was chosen from. */
  onBlockSealed({ entries }: Backlog): void {
    for (const [slot, each] of this.#pending) {
      each.blocks += 1;
      if (entries.has(slot)) each.seenAt = performance.now();
      each.isContested ||= entries.get(slot)?.account.kind === 'delegated';
    }
    this.wake();
  }

  /** The transactions that the log has carried, in hex. A stop must not lose those that wait behind a gap. */
  get shared(): string[] {
    return [...this.#pending.values()].flatMap(({ isShared, transaction }) => (isShared ? transaction.raw : []));
  }

  /** Gives a geth that has just started its pool back, with the transactions that an earlier run has `shared`. */
  async refill(raws: readonly string[] = []): Promise<void> {
    const { chainId, senders } = this.#parts;
    const read = raws.flatMap((raw) => readTransaction(fromPrefixedHex(raw), chainId) ?? []);
    for (const [index, sender] of (await senders.recover(read.map(({ signature }) => signature))).entries())
      if (sender !== null) this.#setPending({ ...read[index]!, sender }, true);
    await Promise.all([...this.#pending.values()].map(({ transaction }) => this.#addToGethPool(transaction.raw)));
  }

  /** Returns the nonce after the sender's pending transactions. geth's own answer may be a few milliseconds old. */
  async nextNonce(address: unknown): Promise<bigint> {
    let nonce = BigInt(await this.#parts.geth<string>('eth_getTransactionCount', address, 'pending'));
    while (this.#pending.has(senderNonceKey({ sender: String(address).toLowerCase(), nonce }))) nonce += 1n;
    return nonce;
  }

  async run(): Promise<never> {
    setInterval(() => this.wake(), POLL_MS);
    for (;;) {
      const woken = new Promise<void>((resolve) => {
        this.wake = resolve;
      });
      const began = performance.now();
      // A call fails if geth starts again.
      await this.submitDue().catch(() => undefined);
      // Listing a large pool is work, which gets about a fifth of the time.
      await pause(Math.min(4 * (performance.now() - began), POLL_MS));
      await woken;
    }
  }

  #addToGethPool(raw: string): Promise<unknown> {
    return this.#parts.geth('eth_sendRawTransaction', raw).catch(() => undefined);
  }

  #setPending(transaction: RecoveredTransaction, isShared: boolean): Pending {
    const existing = this.#pending.get(senderNonceKey(transaction));
    // A user may have sent the same transaction while geth was taking that of the log.
    const isSame = existing?.transaction.raw === transaction.raw;
    if (existing !== undefined) notifyWaiters(existing, isSame ? undefined : underpricedError());
    const pending = { transaction, isOwn: isSame, isShared, waiters: [], seenAt: performance.now(), blocks: 1 };
    this.#pending.set(senderNonceKey(transaction), pending);
    return pending;
  }

  /** Forgets what geth has dropped. Returns, for each sender, the transactions that geth could execute in turn. */
  async #pruneAndListExecutable(): Promise<Pending[][]> {
    type Listing = Record<string, Record<string, unknown>>;
    const before = new Map(this.#pending);
    const { pending, queued } = await this.#parts.geth<Record<'pending' | 'queued', Listing>>('txpool_inspect');

    const slotsIn = (listing: Listing) =>
      Object.entries(listing).map(([sender, nonces]) =>
        Object.keys(nonces).map((at) => `${sender.toLowerCase()} ${at}`),
      );
    const chains = slotsIn(pending);

    for (const slot of [...chains, ...slotsIn(queued)].flat()) before.delete(slot);
    for (const [slot, gone] of before) {
      if (this.#pending.get(slot) !== gone) continue;
      this.#pending.delete(slot);
      notifyWaiters(
        gone,
        new GethError('the pool has dropped the transaction: its nonce is used, or the pool is full'),
      );
    }

    return chains.map((slots) => slots.flatMap((slot) => this.#pending.get(slot) ?? []));
  }

  /** Proposes and announces what is due. */
  async submitDue(): Promise<void> {
    const backlog = this.#parts.backlog();
    if (backlog === null || this.#pending.size === 0) return;

    if (this.#sent.backlog !== backlog)
      this.#sent = { backlog, count: 0, gas: 0, bytes: 0, announced: 0, contested: 0 };
    const sent = this.#sent;
    const gasLimit = Number(backlog.head.gasLimit);
    const share = gasLimit / backlog.queues.length;

    const chains = (await this.#pruneAndListExecutable()).map((chain) => selectToPropose(chain, backlog));
    const isOwn = (chain: readonly Pending[]) => chain.some((each) => each.isOwn);
    // A liar can make orphans, so those get only what the own users leave of the share.
    const orphans = chains.filter((chain) => !isOwn(chain));
    const hasGas = () => sent.count < QUEUE.count || sent.gas < gasLimit;
    await this.#propose(sortFairly(chains.filter(isOwn), share), backlog, hasGas);
    await this.#propose(sortFairly(orphans, share), backlog, () => sent.gas < share);

    for (const each of this.#pending.values()) {
      if (each.isShared || each.proposedTo === backlog || each.announcedTo === backlog) continue;
      const announcement = encodeAnnouncement(each.transaction);
      if (announcement.length > ANNOUNCED_BYTES_MAX) continue;
      sent.announced += readCostOf(announcement.length);
      if (sent.announced > QUEUE.announced) break;
      this.#submitToLog(each, 'announcedTo', backlog, announcement);
    }
  }

  /** Proposes only what the backlog can admit, so that no user can make this node waste its queue. */
  async #propose(wanted: Pending[], backlog: Backlog, hasGas: () => boolean): Promise<void> {
    const sent = this.#sent;
    const hasRoom = () => sent.bytes < QUEUE.bytes && hasGas();
    const stopped = new Set<string>();

    while (wanted.length > 0 && hasRoom()) {
      const some = wanted.splice(0, QUEUE.count);
      const accounts = await Promise.all(some.map(({ transaction }) => backlog.accountOf(transaction.sender)));
      if (backlog !== this.#parts.backlog()) return;

      for (const [index, each] of some.entries()) {
        const { transaction } = each;
        // For a moment, geth's pool still lists what the head has.
        if (transaction.nonce < accounts[index]!.nonce) continue;
        if (!backlog.canInclude({ ...transaction, cost: each.total! }, accounts[index]!))
          stopped.add(transaction.sender);
        if (each.isContested && ++sent.contested > CONTESTED_MAX) stopped.add(transaction.sender);
        if (stopped.has(transaction.sender) || !hasRoom()) continue;

        sent.count += 1;
        sent.gas += transaction.gas;
        sent.bytes += transaction.bytes;
        this.#submitToLog(each, 'proposedTo', backlog, fromPrefixedHex(transaction.raw));
      }
    }
  }

  #submitToLog(each: Pending, mark: 'proposedTo' | 'announcedTo', backlog: Backlog, message: Uint8Array): void {
    each[mark] = backlog;
    this.#parts.node.submit(message).catch(({ code }) => {
      // The next look sends the message again.
      each[mark] = undefined;
      this.#sent.backlog = null;
      if (code !== 'not-granted') return;
      notifyWaiters(each, new GethError('this node may not submit transactions: send to another node'));
      this.#pending.delete(senderNonceKey(each.transaction));
    });
  }
}

function notifyWaiters({ waiters }: Pending, error?: Error): void {
  for (const waiter of waiters.splice(0)) waiter(error);
}

const underpricedError = () => new GethError('replacement transaction underpriced');

/** Returns what this node must still propose of one sender: its own and the orphans, with what they depend on. */
function selectToPropose(chain: readonly Pending[], backlog: Backlog): Pending[] {
  const isAdmitted = ({ transaction }: Pending) => backlog.entries.has(senderNonceKey(transaction));
  const isOrphan = (each: Pending) => !isAdmitted(each) && performance.now() - each.seenAt > ORPHAN_MS;
  for (const [index, each] of chain.entries()) each.total = each.transaction.cost + (chain[index - 1]?.total ?? 0n);

  const unpaid = chain.findIndex(({ transaction }) => transaction.feeCap < backlog.baseFee);
  const paid = unpaid < 0 ? chain : chain.slice(0, unpaid);
  return paid
    .slice(0, paid.findLastIndex((each) => each.isOwn || isOrphan(each)) + 1)
    .filter((each) => each.proposedTo !== backlog && (each.isOwn || !isAdmitted(each)));
}

/**
 * Half of the queue's share goes to the senders with the least gas, so that heavy transactions cannot delay a transfer.
 * The others draw lots, which favour little gas and a long wait. So no flood of any size keeps another size out.
 */
function sortFairly(chains: readonly Pending[][], share: number): Pending[] {
  // Both keys grow along a chain, so each sender's nonces stay in order.
  const keyed = chains.flatMap((chain) => {
    const luck = Math.random() / (chain[0]?.blocks ?? 1);
    let gas = 0;
    return chain.map((each) => {
      gas += each.transaction.gas;
      return { each, gas, lot: gas * luck };
    });
  });

  const byLot = (one: { lot: number }, other: { lot: number }) => one.lot - other.lot;
  let room = share / 2;
  for (const small of keyed.sort((one, other) => one.gas - other.gas || byLot(one, other))) {
    if (small.each.isContested) continue;
    room -= small.each.transaction.gas;
    if (room >= 0) small.lot = 0;
  }
  return keyed.sort(byLot).map(({ each }) => each);
}
