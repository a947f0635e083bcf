// [DRV-5] Chooses the transactions of an EVM block from the backlog (backlog.ts), and has geth build the block.
//
// The problem: geth builds a block from a list, and refuses the whole list if one transaction is invalid. It has then
// executed the earlier ones for nothing. A refusal must therefore be rare, and must never keep others out.
//
// Most admitted transactions are *certain*: nothing earlier in the block can make them invalid. Two kinds are not:
//   - A transaction that does not fit by its declared gas. It fits only if the others use less than they declare.
//   - A transaction of a delegated account (EIP-7702). An earlier one may spend the account's money.
// Listing one of those is a risk, which a queue may take while it has no debt of that kind (debts.ts).
//
// `chooseBlock` takes these steps:
//   1. Rank the transactions by the gas that their queue had declared with them, as weighted fair queuing does.
//      So each queue gets an equal share of the block, and an unused share goes to the others.
//   2. Choose in that order all that fit by their declared gas. Queues without a debt add the rest.
//   3. List the delegated accounts first, because a refusal there wastes only what stands before it. All other
//      transactions follow in synod's order.
//   4. Have geth build the list. If geth refuses it, charge the queue, leave the risk out, and go back to step 3.
//
// Invariants:
//   - Every member chooses alike. The choice depends only on the backlog and on geth's verdicts, and never on a clock
//     or a local option. A change here therefore needs a new version of the driver.
//   - A debt never keeps a certain transaction out, unless the queue has proposed what no honest geth would take.
//   - A queue's debt never holds back a transaction that a queue without that debt has proposed too.
//   - Only an error that the list can explain is a verdict (DRV-18). Any other error is a fault of this geth.
//
// Example: queue A has four transactions that each burn half a block, and queue B has a transfer. The transfer ranks
// first, and one of A's fits beside it. A adds its other three, and geth refuses the list. A now owes a block's gas,
// and the second build has the transfer and one burner. For a while A's transactions count by their declared gas.
//
// geth does not say which of many delegated accounts are spent, so each of them costs one build.
//
// No ordered bytes cause an unknown error. In geth 1.17.11, `testing_buildBlockV1` can fail in these places:
//   - `prepareWork` (the parent, the timestamp, the state), and "state read failed". These are faults of this geth.
//   - Decoding, the signature, the chain id, the type, intrinsic and floor gas, the cap on gas, and the size of init
//     code. transaction.ts repeats those checks, so each fork needs new code there.
//   - `preCheck` and `buyGas` (the nonce, the sender's code, the fees, the balance). Admission checks them, and the
//     first state is too poor for a balance to wrap around. For a delegated account, the nonce and the balance are a
//     verdict.
//   - The block's gas pool. The declared gas fits, or the overflow is a verdict.
//   - A blob transaction without blobs, which panics. It is never admitted.
//   - `PostExecution`. The deposit contract is set to one that writes no logs. The first state has the system
//     contracts, and each takes a bounded number of requests.
//   - `settleGas`, where geth checks its own sums. Only a bug of geth fails there, and the operators then skip the
//     transaction.
// geth reports a failed read only at the end of a build, and until then takes the account for empty. So "insufficient
// funds" for an account that is not delegated is no verdict either.
//
// `engine_newPayload` also limits a block's bytes, which the driver keeps lower, and under Amsterdam its access list.
// Each entry of that list costs more gas than the limit assumes, which leaves room for the system contracts from 30
// million gas on. So the fork waits for that gas limit, and keeps it.

import { sha256 } from '../../../hosting/contract/driver.ts';
import { type Backlog, type Entry, QUEUE, senderNonceKey } from './backlog.ts';
import type { DebtKind } from './debts.ts';
import { GethError, type Withdrawal } from './geth.ts';
import type { Senders } from './senders.ts';
import { EXECUTION_GAS_MAX } from './transaction.ts';

/** From a list geth builds larger blocks than it accepts (EIP-7934). */
const BLOCK_BYTES_MAX = 7_000_000;
/** In each block, all queues together may waste this part of the gas limit on delegated accounts, without a debt. */
const FREE_WASTE = 1 / 20;
/**
 * Work beside the execution, as gas: a build, each byte of its list, each authorization, and each admission.
 * `overpriced` is the part of every transaction's gas that stands for no work in a build.
 */
const WASTE = { build: 20_000, byte: 0.1, delegation: 3_000, admission: 10_000, overpriced: 12_000 };

/** geth's words for a transaction that does not fit, for a spent account, and for a fault that needs no state. */
const OVERFLOW = /^gas limit reached/;
const SPENT = /^(?:nonce too low|insufficient funds for gas \* price \+ value): address (0x[0-9a-fA-F]{40})/;
const INVALID =
  /^(invalid (transaction|sender|chain id)|intrinsic gas|insufficient gas for floor|max (initcode|priority fee)|transaction (type|gas limit)|EIP-7702|nonce has max)/;

export interface Sealing<Built> {
  readonly backlog: Backlog;
  /** Of the new block. `gasLimit` may be a little too low. */
  readonly timestamp: number;
  readonly gasLimit: number;
  readonly isAmsterdam: boolean;
  /** The hash of the block of synod that seals. No user knows it in advance. */
  readonly seed: string;
  readonly senders: Pick<Senders, 'recover'>;
  /** @throws GethError if geth answers with an error */
  build(raws: readonly string[], withdrawals: readonly Withdrawal[]): Promise<Built>;
  /** Names the transaction at which geth fails without a verdict. */
  suspect(raw: string): void;
}

interface Ranked extends Entry {
  readonly queue: string;
  readonly rank: number;
}

interface Listed extends Ranked {
  /** The gas that is wasted if geth refuses the list at this transaction. */
  readonly stake: number;
}

/** Returns the block. @throws GethError for an error that is no verdict on the transactions */
export function chooseBlock<Built>(sealing: Sealing<Built>): Promise<Built> {
  return new EvmBlockDraft(sealing).seal();
}

/**
 * [DRV-6] Step 1. Returns the entries in synod's order. No entry ranks before the sender's lower nonces.
 * A transaction that is larger than a share could wait for ever, so in every second block one queue's ranks first.
 */
function rankBacklog(sealing: Sealing<unknown>): Ranked[] {
  const { backlog, gasLimit } = sealing;
  const { entries, queues, head } = backlog;
  let favoured = queues[(Number(head.number) / 2) % queues.length];
  const lastRanks = new Map<string, number>();

  return [...entries.values()].map((entry) => {
    const { sender, gas } = entry.transaction;
    const claimed = Math.min(...entry.claims.values());
    const isLarge =
      gas > gasLimit / queues.length && gas <= Math.max(EXECUTION_GAS_MAX, gasLimit / 2) && !lastRanks.has(sender);
    const isFavoured = isLarge && entry.claims.has(favoured ?? '');
    if (isFavoured) favoured = undefined;
    const rank = isFavoured ? 0 : Math.max(claimed, lastRanks.get(sender) ?? 0);
    lastRanks.set(sender, rank);
    return { ...entry, queue: responsibleQueue(entry, sealing), rank };
  });
}

/**
 * [DRV-17] Returns the queue that takes the transaction's risk: of those without such a debt, the one that ranks it
 * first. Otherwise a liar could run into debt, and hold back other queues' transactions by proposing them too.
 */
function responsibleQueue(entry: Entry, { backlog: { debts }, timestamp }: Sealing<unknown>): string {
  const claimants = [...entry.claims].sort((one, other) => one[1] - other[1]).map(([queue]) => queue);
  const open = claimants.filter((queue) => !debts.owes('invalid', queue));
  const owes = (queue: string) =>
    isDelegated(entry) ? debts.owes('delegated', queue) : debts.owes('overflow', queue, timestamp);
  return open.find((queue) => !owes(queue)) ?? open[0] ?? claimants[0]!; // an entry has a claim
}

const isDelegated = ({ account }: Entry): boolean => account.kind === 'delegated';
const byRank = (one: Ranked, other: Ranked): number => one.rank - other.rank;
const rawTransactionsOf = (list: readonly Entry[]): string[] => list.map(({ transaction }) => transaction.raw);

/**
 * Returns each queue's transactions in an order by lot, which favours little gas, and merges the queues fairly.
 * A queue with a debt lists only its first few, and its users must not be able to choose those. Such queues come first,
 * and take turns at the very first place, which is certain.
 */
function sortByLottery(entries: readonly Ranked[], { seed, backlog, gasLimit }: Sealing<unknown>): Ranked[] {
  const lotOf = ({ transaction: { sender, gas } }: Ranked) => gas * sha256(seed, sender).readUInt32BE();
  const queues = [...new Set(entries.map(({ queue }) => queue))].sort();
  const debtors = queues.filter((queue) => backlog.debts.owes('delegated', queue));
  const first = debtors[Number(backlog.head.number) % debtors.length];
  const sums = new Map(queues.map((queue) => [queue, debtors.includes(queue) ? 0 : gasLimit]));

  return entries
    .map((entry) => ({ ...entry, rank: lotOf(entry) }))
    .sort(byRank)
    .map((entry) => {
      const before = sums.get(entry.queue)!; // each queue has a sum
      sums.set(entry.queue, before + entry.transaction.gas);
      return { ...entry, rank: entry.queue === first && before === 0 ? 0 : before + entry.transaction.gas };
    })
    .sort(byRank);
}

class EvmBlockDraft<Built> {
  readonly #sealing: Sealing<Built>;
  /** In synod's order. */
  #all: readonly Ranked[];
  /** The transactions that fit by their declared gas, and the others that their queues risk. */
  readonly #fitting = new Set<Entry['transaction']>();
  readonly #risked = new Set<Entry['transaction']>();
  /** By queue: the gas that its delegated accounts have wasted in this block. */
  readonly #wasted = new Map<string, number>();
  /** The start of the last refused list, which geth has executed. In the same order it is certain. */
  #passed: readonly Ranked[] = [];
  /** By transaction: the slots that its authorizations use up. */
  readonly #authorized = new Map<Entry['transaction'], readonly string[]>();

  /** Step 2. */
  constructor(sealing: Sealing<Built>) {
    const { backlog, gasLimit, isAmsterdam } = sealing;
    this.#sealing = sealing;
    this.#all = rankBacklog(sealing);

    const nonces = new Map<string, bigint>();
    const taken = { declared: 0, needed: 0, bytes: 0 };
    for (const chosen of [this.#fitting, this.#risked])
      for (const entry of this.#all.toSorted(byRank)) {
        const { transaction, account, queue } = entry;
        const { sender, nonce, gas, bytes, delegations } = transaction;
        // A fork may have changed the need since the transaction was admitted.
        const needed = transaction.gasNeeded(sender, isAmsterdam);
        if (nonce !== (nonces.get(sender) ?? account.nonce) || gas < needed || backlog.isSkipped(transaction)) continue;

        const mayRisk =
          !isDelegated(entry) && delegations === 0 && !backlog.debts.owes('overflow', queue, sealing.timestamp);
        const before = chosen === this.#risked && mayRisk ? taken.needed : taken.declared;
        if (before + gas > gasLimit || taken.bytes + bytes > BLOCK_BYTES_MAX) continue;

        chosen.add(transaction);
        nonces.set(sender, nonce + 1n);
        taken.declared += gas;
        taken.needed += needed;
        taken.bytes += bytes;
      }
  }

  /** Step 4. Each refusal removes a transaction, and all but a few leave a debt, so the loop is short. */
  async seal(): Promise<Built> {
    for (;;) {
      const list = await this.#listTransactions();
      this.#chargeForUnused(list);
      try {
        return await this.#buildBlock(list);
      } catch (error) {
        if (!(error instanceof GethError)) throw error;
        if (!this.#tryHandleOverflow(list, error) && !this.#tryHandleSpentAccount(list, error))
          await this.#bisectFailure(list, error);
        // A new debt can pass a transaction to another queue.
        this.#all = rankBacklog(this.#sealing);
      }
    }
  }

  #buildBlock(list: readonly Entry[]): Promise<Built> {
    const { build, backlog, timestamp } = this.#sealing;
    return build(rawTransactionsOf(list), backlog.debts.withdrawalsAt(timestamp));
  }

  /** Step 3. */
  async #listTransactions(): Promise<Listed[]> {
    const { debts } = this.#sealing.backlog;
    const chosen = this.#all.filter(
      ({ transaction, queue }) =>
        (this.#fitting.has(transaction) || this.#risked.has(transaction)) && !debts.owes('invalid', queue),
    );

    const list: Listed[] = [];
    const nonces = new Map<string, bigint>();
    const usedSlots = new Set<string>();
    let before = WASTE.build + WASTE.byte * chosen.reduce((sum, { transaction }) => sum + transaction.bytes, 0);
    const passed = new Set(this.#passed.map(({ transaction }) => transaction));
    const open = chosen.filter(({ transaction }) => !passed.has(transaction));

    for (const entry of [
      ...this.#passed,
      ...sortByLottery(open.filter(isDelegated), this.#sealing),
      ...open.filter((each) => !isDelegated(each)),
    ]) {
      const { transaction, account, queue } = entry;
      const { sender, nonce, gas, delegations } = transaction;
      if (nonce !== (nonces.get(sender) ?? account.nonce) || usedSlots.has(senderNonceKey(transaction))) continue;

      const stake = before + WASTE.delegation * delegations;
      const isRisk = isDelegated(entry) && list.length > 0 && !passed.has(transaction);
      if (isRisk && debts.owes('delegated', queue) && stake > this.#freeWasteLeft(queue)) continue;

      list.push({ ...entry, stake });
      nonces.set(sender, nonce + 1n);
      before += gas - WASTE.overpriced;
      if (delegations > 0) for (const slot of await this.#slotsUsedBy(transaction)) usedSlots.add(slot);
    }
    return list;
  }

  /** An authorization uses up its signer's nonce, as a transaction does. */
  async #slotsUsedBy(transaction: Entry['transaction']): Promise<readonly string[]> {
    if (!this.#authorized.has(transaction)) {
      const authorizations = transaction.authorizations();
      const signers = await this.#sealing.senders.recover(authorizations.map(({ signature }) => signature));
      const slots = authorizations.map(({ nonce }, index) => senderNonceKey({ sender: signers[index] ?? '', nonce }));
      this.#authorized.set(transaction, slots);
    }
    return this.#authorized.get(transaction)!; // set above
  }

  #freeWasteLeft(queue: string): number {
    const { gasLimit, backlog } = this.#sealing;
    return (FREE_WASTE * gasLimit) / backlog.queues.length - (this.#wasted.get(queue) ?? 0);
  }

  #chargeDebt(risk: DebtKind, queue: string, gas: number): void {
    const { backlog, timestamp } = this.#sealing;
    backlog.debts.charge(risk, queue, gas, backlog.queues.length, timestamp);
  }

  /** Full blocks leave up to as many transactions out as they take. More were read for nothing. */
  #chargeForUnused(list: readonly Listed[]): void {
    const { queues, debts } = this.#sealing.backlog;
    if (this.#all.length <= 2 * list.length + QUEUE.count) return;

    const listed = new Set(list.map(({ transaction }) => transaction));
    for (const name of queues.filter((each) => !debts.owes('unused', each))) {
      const unused = this.#all.filter(({ queue, transaction }) => queue === name && !listed.has(transaction)).length;
      if (unused > QUEUE.count) this.#chargeDebt('unused', name, WASTE.admission * unused);
    }
  }

  /** Returns false if the error is no verdict that the risked transactions do not fit. */
  #tryHandleOverflow(list: readonly Listed[], { message }: GethError): boolean {
    const queues = new Set(list.flatMap(({ transaction, queue }) => (this.#risked.has(transaction) ? queue : [])));
    if (queues.size === 0 || !OVERFLOW.test(message)) return false;
    for (const queue of queues) this.#chargeDebt('overflow', queue, this.#sealing.gasLimit / queues.size);
    this.#risked.clear();
    return true;
  }

  /** Returns false if the error is no verdict on a delegated account. Only that account's transaction is left out. */
  #tryHandleSpentAccount(list: readonly Listed[], { message }: GethError): boolean {
    const sender = SPENT.exec(message)?.[1]?.toLowerCase();
    const at = list.findIndex((entry) => isDelegated(entry) && entry.transaction.sender === sender);
    if (at < Math.max(1, this.#passed.length)) return false;

    this.#passed = list.slice(0, at);
    const { queue, stake, transaction } = list[at]!; // it was found
    if (stake > this.#freeWasteLeft(queue)) this.#chargeDebt('delegated', queue, stake);
    this.#wasted.set(queue, stake + (this.#wasted.get(queue) ?? 0));
    this.#fitting.delete(transaction);
    return true;
  }

  /** Finds the transaction at which geth fails, by bisection. Throws the error unless that is a verdict. */
  async #bisectFailure(list: readonly Listed[], error: GethError): Promise<void> {
    let good = -1;
    let bad = list.length;
    let builds = 1;
    for (; bad - good > 1; builds++) {
      const middle = Math.floor((good + bad) / 2);
      const failure = await this.#buildBlock(list.slice(0, middle)).then(
        () => null,
        (thrown: unknown) => thrown,
      );
      if (failure === null) good = middle;
      else if (failure instanceof GethError && failure.message === error.message) bad = middle;
      else throw failure;
    }

    const culprit = list[bad - 1];
    if (culprit === undefined) throw error;
    if (!INVALID.test(error.message)) {
      this.#sealing.suspect(culprit.transaction.raw);
      throw error;
    }

    this.#chargeDebt('invalid', culprit.queue, builds * Math.min(culprit.stake, this.#sealing.gasLimit));
    this.#sealing.backlog.blamed.add(culprit.queue);
    this.#passed = [];
  }
}
