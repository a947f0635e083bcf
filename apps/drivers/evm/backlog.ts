// [DRV-4] The backlog: all that synod has ordered since the last EVM block, as far as the next block can use it.
//
// The problem: synod orders bytes without judging them, and a faulty member can order anything, for free. geth must see
// only transactions that can be valid, and finding those must be cheap too.
//
// The log carries three kinds of message for this driver:
//   a proposal       a raw transaction, for the next block
//   an announcement  a transaction that must wait, such as for a lower nonce; it only goes into every node's pool
//   a done message   a member's statement that it has executed the head
//
// Each member has a *queue*, and all other submitters share one. A proposal is *admitted* if it is valid after the
// sender's admitted ones: it has the next nonce, pays the base fee, and is covered by the balance. A queue is closed
// until the next block if it has wasted too many reads.
//
// Invariants:
//   - The backlog depends only on the head and on the log, so all members have the same one, also after a restart.
//   - A queue wastes at most 32 reads and half a read for each admitted proposal. Each 4 KiB count as one more read.
//   - Several queues may claim one transaction. So a liar gains nothing by proposing another member's one first.
//
// Example: member A proposes nonces 5 and 6 of a sender, and member B proposes nonce 7. All three are admitted. A liar
// proposes a thousand transactions with wrong nonces. The backlog reads 32 of them, and closes the liar's queue.

import { Debts } from './debts.ts';
import { baseFeeAfter, type EvmHead, fromPrefixedHex, hex, isAmsterdam } from './geth.ts';
import type { EvmAccount, Senders } from './senders.ts';
import { outbids, readTransaction, type Transaction } from './transaction.ts';

/** First bytes that no type of transaction has. */
const ANNOUNCEMENT = 0x70;
const DONE = 0x71;
export const encodeAnnouncement = ({ raw }: Transaction): Uint8Array =>
  Buffer.concat([Buffer.of(ANNOUNCEMENT), fromPrefixedHex(raw)]);
export const encodeDoneMessage = ({ hash }: EvmHead): Buffer => Buffer.concat([Buffer.of(DONE), fromPrefixedHex(hash)]);

/** A queue admits `count` proposals whatever gas they declare. `announced` and `wasted` are in reads. */
export const QUEUE = { count: 64, bytes: 2 << 20, announced: 64, wasted: 32 };
export const readCostOf = (bytes: number): number => 1 + Math.floor(bytes / 4_096);
/** One slot of geth's pool. Larger transactions that only wait could fill the pool of every node for free. */
export const ANNOUNCED_BYTES_MAX = 32 << 10;
/** In reads. A queue repeats a proposal if a seal came between the proposal and its block. */
const REPEAT = 0.25;
const OTHERS = 'non-members';
/** [DRV-16] A full block has at most this long, and a smaller one its part of that. */
export const FULL_BLOCK_SECONDS = 30;

export interface RecoveredTransaction extends Transaction {
  readonly sender: string;
}

/** A sender has one transaction for each nonce. */
export const senderNonceKey = ({ sender, nonce }: Pick<RecoveredTransaction, 'sender' | 'nonce'>): string =>
  `${sender} ${nonce}`;

export interface Entry {
  readonly transaction: RecoveredTransaction;
  readonly account: EvmAccount;
  /** For each queue that has proposed the transaction: the gas that the queue had declared, with this one. */
  readonly claims: Map<string, number>;
}

/** The facts about the submitters of a block. Keys are in hex. */
export interface Membership {
  readonly members: readonly string[];
  readonly quorum: number;
}

export class Backlog {
  /** By slot, in synod's order. */
  readonly entries = new Map<string, Entry>();
  readonly head: EvmHead;
  readonly debts: Debts;
  readonly baseFee: bigint;
  /** The names of all queues, also of those without a message. */
  queues: readonly string[] = [OTHERS];
  /** The keys whose messages have closed a queue. */
  readonly blamed = new Set<string>();
  /** True for a transaction that the operators have signed to skip. */
  isSkipped = (_: Transaction) => false;
  readonly #chainId: number;
  readonly #senders: Senders;
  readonly #byRaw = new Map<string, Entry>();
  readonly #accounts = new Map<string, Promise<EvmAccount>>();
  /** For each sender: what remains after its admitted transactions. */
  readonly #funds = new Map<string, Pick<EvmAccount, 'nonce' | 'balance'>>();
  readonly #used = new Map<string, Record<keyof typeof QUEUE | 'gas', number>>();
  #gas = 0;
  readonly #doneMembers = new Set<string>();
  /** The time in ms at which a quorum had executed the head. */
  #doneAt = Number.POSITIVE_INFINITY;

  constructor(head: EvmHead, chainId: number, senders: Senders) {
    this.head = head;
    this.debts = new Debts(head);
    this.baseFee = baseFeeAfter(head);
    this.#chainId = chainId;
    this.#senders = senders;
  }

  /** True if anything but done messages was ordered. */
  get isBusy(): boolean {
    return this.#used.size > 0;
  }

  /** The seconds that the head's gas may take on the slowest host. Above one, members say when they are done. */
  get headSeconds(): number {
    return Math.ceil((FULL_BLOCK_SECONDS * Number(this.head.gasUsed)) / Number(this.head.gasLimit));
  }

  /**
   * [DRV-16] Returns the second from which the next block is sealed. After a heavy block the chain rests for as long
   * as a quorum has worked on it, up to `headSeconds`. So a member keeps up if it is half as fast as that quorum.
   * `synod doctor` checks that it also needs less than `headSeconds`.
   */
  nextSealTime(idleSeconds: number): number {
    const sealedAt = Number(this.head.timestamp);
    const rest = Math.min(this.headSeconds, Math.floor(2 * (this.#doneAt / 1_000 - sealedAt)));
    return sealedAt + Math.max(this.isBusy ? 1 : idleSeconds, rest);
  }

  /** Takes the messages of one block of synod, each with its submitter's key. Returns the news for the pool. */
  async add(messages: readonly Uint8Array[], keys: readonly string[], time: number, { members, quorum }: Membership) {
    this.queues = [...members, OTHERS];
    const done = encodeDoneMessage(this.head);
    const news: RecoveredTransaction[] = [];

    for (let at = 0; at < messages.length;) {
      const key = keys[at]!;
      const queue = members.includes(key) ? key : OTHERS;
      // A slice has only so many messages that the queue stays within its bound even if all of them are wasted.
      const slice: Uint8Array[] = [];
      for (let reads = this.#readsLeft(queue); keys[at] === key && (slice.length === 0 || reads > 0); at++) {
        const message = messages[at]!;
        if (message[0] === DONE) {
          if (queue === key && done.equals(message)) this.#doneMembers.add(key);
        } else if (this.#tryChargeRead(message, queue)) {
          slice.push(message);
          reads -= readCostOf(message.length);
        }
      }

      news.push(...(await this.#decodeAndAdmit(slice, queue)));
      if (this.#readsLeft(queue) <= 0 && slice.some(([first]) => first !== ANNOUNCEMENT)) this.blamed.add(key);
    }

    if (this.#doneMembers.size >= quorum) this.#doneAt = Math.min(this.#doneAt, time);
    return news;
  }

  /** Returns the account at the head. */
  accountOf(sender: string): Promise<EvmAccount> {
    if (!this.#accounts.has(sender)) this.#accounts.set(sender, this.#senders.account(sender));
    return this.#accounts.get(sender)!; // set above
  }

  /** True if the next block can have the transaction, after the sender's earlier ones. */
  canInclude(transaction: RecoveredTransaction, { kind, nonce, balance }: EvmAccount): boolean {
    const { sender, gas, feeCap, cost } = transaction;
    // Like geth's pool, a block takes one transaction of a delegated account.
    const maySend = kind === 'plain' || (kind === 'delegated' && transaction.nonce === nonce);
    const fits = gas >= transaction.gasNeeded(sender, isAmsterdam(this.head)) && gas <= Number(this.head.gasLimit);
    return maySend && fits && feeCap >= this.baseFee && cost <= balance && !this.isSkipped(transaction);
  }

  #usageOf(queue: string) {
    if (!this.#used.has(queue)) this.#used.set(queue, { count: 0, bytes: 0, announced: 0, wasted: 0, gas: 0 });
    return this.#used.get(queue)!; // set above
  }

  #readsLeft(queue: string): number {
    const { count = 0, wasted = 0 } = this.#used.get(queue) ?? {};
    return QUEUE.wasted + count / 2 - wasted;
  }

  /** True if the queue's budget allows reading this message. An announcement is charged to that budget here. */
  #tryChargeRead(message: Uint8Array, queue: string): boolean {
    if (this.debts.owes('invalid', queue)) return false;
    const used = this.#usageOf(queue);
    if (message[0] !== ANNOUNCEMENT) return this.#readsLeft(queue) > 0 && this.#hasRoom(queue);
    used.announced += readCostOf(message.length);
    return used.announced <= QUEUE.announced && message.length <= ANNOUNCED_BYTES_MAX;
  }

  /** [DRV-6] A queue may always fill its share of the block, and more while the backlog is below a whole block. */
  #hasRoom(queue: string): boolean {
    const { count, bytes, gas } = this.#usageOf(queue);
    const limit = Number(this.head.gasLimit);
    const hasSpare = this.#gas < limit && !this.debts.owes('unused', queue);
    return bytes < QUEUE.bytes && (count < QUEUE.count || gas < limit / this.queues.length || hasSpare);
  }

  async #decodeAndAdmit(slice: readonly Uint8Array[], queue: string): Promise<RecoveredTransaction[]> {
    const read = slice.map((message) => {
      const bytes = message[0] === ANNOUNCEMENT ? message.subarray(1) : message;
      return this.#byRaw.get(hex(bytes))?.transaction ?? readTransaction(bytes, this.#chainId);
    });

    const senders = await this.#senders.recover(read.flatMap((each) => each?.signature ?? []));
    const accounts = await Promise.all(senders.map((sender) => (sender ? this.accountOf(sender) : null)));

    return slice.flatMap((message, index) => {
      const sender = read[index] && senders.shift();
      const account = read[index] && accounts.shift();
      const sent = sender ? { ...read[index]!, sender } : null;
      if (message[0] === ANNOUNCEMENT) return sent ?? [];
      if (!this.#hasRoom(queue)) return [];

      const isRepeat = sent !== null && this.#byRaw.get(sent.raw)?.claims.has(queue);
      if (sent && account && !isRepeat && this.#tryAdmit(sent, account, queue)) return sent;
      this.#usageOf(queue).wasted += readCostOf(message.length) * (isRepeat ? REPEAT : 1);
      return [];
    });
  }

  #tryAdmit(transaction: RecoveredTransaction, account: EvmAccount, queue: string): boolean {
    const entry = this.#byRaw.get(transaction.raw) ?? this.#tryAddEntry(transaction, account, queue);
    if (entry === null) return false;

    const used = this.#usageOf(queue);
    used.bytes += transaction.bytes;
    used.count += 1;
    used.gas += transaction.gas;
    entry.claims.set(queue, used.gas);
    return true;
  }

  /** Returns null unless the transaction follows or replaces an admitted one of its sender, or is its first. */
  #tryAddEntry(transaction: RecoveredTransaction, account: EvmAccount, queue: string): Entry | null {
    const { sender, nonce, gas, cost, raw } = transaction;
    const funds = this.#funds.get(sender) ?? account;
    const held = this.entries.get(senderNonceKey(transaction))?.transaction;
    const balance = funds.balance + (held?.cost ?? 0n) - cost;
    const hasTurn = held === undefined ? nonce === funds.nonce : outbids(transaction, held);
    if (!hasTurn || balance < 0n || !this.canInclude(transaction, account)) return null;

    this.#funds.set(sender, { balance, nonce: held === undefined ? nonce + 1n : funds.nonce });
    // Nobody pays for the replaced one. It has counted as admitted, and has earned half a read.
    if (held !== undefined) this.#usageOf(queue).wasted += 1.5;
    this.#gas += gas - (held?.gas ?? 0);
    this.#byRaw.delete(held?.raw ?? '');

    const entry = { transaction, account, claims: new Map() };
    this.entries.set(senderNonceKey(transaction), entry);
    this.#byRaw.set(raw, entry);
    return entry;
  }
}
