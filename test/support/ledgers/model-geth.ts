// A model of geth, under the real rules of sealing and one honest member's real pool. It executes no code:
// a transaction says how much gas it uses, and whose money it spends. The model counts geth's work in gas.
//
// Transactions are encoded as usual, but their signature is only the sender's number, so that thousands cost nothing.

import { RLP } from '@ethereumjs/rlp';
import { Backlog, encodeDoneMessage } from '../../../apps/drivers/evm/backlog.ts';
import { debtKinds } from '../../../apps/drivers/evm/debts.ts';
import {
  baseFeeAfter,
  type EvmHead,
  fromPrefixedHex,
  type Geth,
  GethError,
  toHexQuantity,
} from '../../../apps/drivers/evm/geth.ts';
import { PendingPool } from '../../../apps/drivers/evm/pool.ts';
import { chooseBlock } from '../../../apps/drivers/evm/seal.ts';
import type { EvmAccount, Senders } from '../../../apps/drivers/evm/senders.ts';

export const GAS_LIMIT = 30_000_000;
export const MEMBERS = ['honest', 'liar', 'third', 'fourth'];
/** The work of finding a sender and its account, and of a build without its execution; and gas that is no work. */
export const WORK = { read: 5_000, build: 20_000, overpriced: 12_000 };
const CHAIN_ID = 7;
export const RICH = 10n ** 40n;

export interface ModelFields {
  readonly from: number;
  readonly nonce?: number;
  readonly gas?: number;
  /** Default: all that is declared. */
  readonly uses?: number;
  readonly price?: bigint;
  /** A delegated account that the transaction empties. */
  readonly drains?: number;
  /** Authorizations, as pairs of a signer and a nonce. */
  readonly authorizes?: readonly (readonly [signer: number, nonce: number])[];
  /** geth's error for every list with this transaction. */
  readonly fails?: string;
}

const addressOf = (sender: number): string => `0x${sender.toString(16).padStart(40, '0')}`;

export class ModelChain {
  head: EvmHead = {
    ...{ hash: `0x${'00'.repeat(32)}`, mixHash: '', extraData: '', number: '0x0', timestamp: '0x0' },
    ...{ gasUsed: '0x0', gasLimit: toHexQuantity(GAS_LIMIT), baseFeePerGas: '0x7', withdrawals: [] },
  };
  backlog!: Backlog;
  /** All of geth's work, and the part that a block has paid for. */
  readonly work = { all: 0, paid: 0, builds: 0 };
  readonly blamed = new Set<string>();
  /** The number of the block of each included transaction. */
  readonly blockOf = new Map<string, number>();
  suspect: string | undefined;
  /** The key of the honest users' node: that of a member, or of an observer. */
  honest: 'honest' | 'observer' = 'honest';
  /** A planted bug: no block records a debt. */
  forgetsDebts = false;
  /** Runs once, while the honest member's next messages are under way. */
  beforeOwn: (() => Promise<void>) | undefined;
  readonly #fields = new Map<string, Required<Pick<ModelFields, 'nonce' | 'gas' | 'price'>> & ModelFields>();
  readonly #accounts = new Map<string, EvmAccount>();
  readonly #recovered = new Set<string>();
  /** The honest member's geth: by sender and nonce. */
  readonly #pending = new Map<string, Set<number>>();
  readonly #outbox: Uint8Array[] = [];
  readonly #pool: PendingPool;

  readonly #senders: Senders = {
    recover: async (signatures) =>
      signatures.map((signature) => {
        if (!this.#recovered.has(signature)) this.work.all += WORK.read;
        this.#recovered.add(signature);
        return `0x${signature.slice(152, 192)}`;
      }),
    account: async (address) => this.#accountOf(address),
  };

  constructor() {
    const node = { submit: async (message: Uint8Array) => this.#outbox.push(message), tick: async () => 0 };
    const geth = (async (method: string, raw: string) => this.#answer(method, raw)) as Geth;
    this.#pool = new PendingPool({
      node,
      geth,
      senders: this.#senders,
      chainId: CHAIN_ID,
      backlog: () => this.backlog,
    });
    this.restart();
  }

  /** The record of each queue and kind, in gas. Each queue pays off its part of a block in 300 seconds. */
  get records(): number[] {
    const queues = [...MEMBERS, 'non-members'];
    const seconds = queues.flatMap((queue) =>
      debtKinds.map((kind) => this.backlog.debts.remainingSeconds(`record ${kind}`, queue)),
    );
    return seconds.map((each) => (each * GAS_LIMIT) / 300 / queues.length);
  }

  get owed(): number {
    return this.records.reduce((sum, each) => sum + each);
  }

  /** Forgets all but the chain, as a member does that has crashed. */
  restart(): void {
    this.backlog = new Backlog(this.head, CHAIN_ID, this.#senders);
  }

  /** Returns the transaction in hex. By default it is a transfer that offers a high price. */
  sign(given: ModelFields): string {
    const nonce = given.nonce ?? Number(this.#accountOf(addressOf(given.from)).nonce);
    const fields = { gas: 21_000, price: 10n ** 20n, ...given, nonce };
    const to = addressOf(1);
    const lists = given.authorizes?.map(([signer, at]) => [CHAIN_ID, to, at, 0, signer, 1]);
    const call = [CHAIN_ID, nonce, fields.price, fields.price, fields.gas, to, this.#fields.size, '0x', []];
    const encoded = RLP.encode([...call, ...(lists ? [lists] : []), 0, given.from, 1]);
    const raw = `0x0${lists ? 4 : 2}${Buffer.from(encoded).toString('hex')}`;
    this.#fields.set(raw, fields);
    return raw;
  }

  delegate(sender: number): number {
    this.#accounts.set(addressOf(sender), { ...this.#accountOf(addressOf(sender)), kind: 'delegated' });
    return sender;
  }

  /** Orders messages under a key, as one block of synod. */
  async order(key: string, raws: readonly (string | Uint8Array)[], time = 1_000 * Number(this.head.timestamp)) {
    const messages = raws.map((raw) => (typeof raw === 'string' ? fromPrefixedHex(raw) : raw));
    const keys = raws.map(() => key);
    await this.#pool.addFromLog(await this.backlog.add(messages, keys, time, { members: MEMBERS, quorum: 3 }));
  }

  /** Users send these to the honest member. Returns a promise for each one's answer. */
  async send(raws: readonly string[]): Promise<Promise<string>[]> {
    const answers = raws.map((raw) =>
      this.#pool.send(raw).then(
        () => 'hash',
        ({ message }) => message,
      ),
    );
    await new Promise(setImmediate);
    await this.propose();
    return answers;
  }

  /** The honest member submits what its pool has. */
  async propose(): Promise<void> {
    await this.#pool.submitDue();
    await this.beforeOwn?.();
    this.beforeOwn = undefined;
    await this.order(this.honest, this.#outbox.splice(0));
  }

  /** Seals the next block as early as the rules allow, if a quorum is done at once. Returns its transactions. */
  async seal(): Promise<readonly string[]> {
    const { backlog, head } = this;
    for (const key of MEMBERS) await this.order(key, [encodeDoneMessage(head)]);
    const timestamp = backlog.nextSealTime(1);
    const built = await chooseBlock({
      ...{ backlog, timestamp, gasLimit: GAS_LIMIT, isAmsterdam: false, seed: head.hash, senders: this.#senders },
      build: async (raws, withdrawals) => ({ ...this.#execute(raws), raws, withdrawals }),
      suspect: (raw) => {
        this.suspect = raw;
      },
    });
    const number = Number(head.number) + 1;
    for (const [address, account] of built.changed) this.#accounts.set(address, account);
    for (const raw of built.raws) this.blockOf.set(raw, number);
    for (const key of backlog.blamed) this.blamed.add(key);
    this.work.paid +=
      built.gasUsed -
      WORK.overpriced * built.raws.length +
      WORK.build +
      WORK.read * (built.raws.length + built.authorizations);
    this.head = {
      ...{ ...head, number: toHexQuantity(number), hash: `0x${number.toString(16).padStart(64, '0')}` },
      ...{
        timestamp: toHexQuantity(timestamp),
        gasUsed: toHexQuantity(built.gasUsed),
        baseFeePerGas: toHexQuantity(baseFeeAfter(head)),
      },
      withdrawals: this.forgetsDebts ? [] : built.withdrawals,
    };
    this.restart();
    this.#pool.onBlockSealed(backlog);
    return built.raws;
  }

  /** Answers the users who still wait, so that no timer outlives the test. */
  async close(): Promise<void> {
    this.#pending.clear();
    await this.#pool.submitDue();
  }

  #accountOf(address: string): EvmAccount {
    return this.#accounts.get(address) ?? { nonce: 0n, balance: RICH, kind: 'plain' };
  }

  #execute(raws: readonly string[]) {
    const changed = new Map<string, EvmAccount>();
    const accountOf = (sender: number) => changed.get(addressOf(sender)) ?? this.#accountOf(addressOf(sender));
    const change = (sender: number, fields: Partial<EvmAccount>) =>
      changed.set(addressOf(sender), { ...accountOf(sender), ...fields });
    let gasUsed = 0;
    let authorizations = 0;
    this.work.all += WORK.build;
    this.work.builds += 1;
    for (const raw of raws) {
      const { from, nonce, gas, uses = gas, drains, authorizes = [], fails } = this.#fields.get(raw)!;
      const account = accountOf(from);
      const address = `address ${addressOf(from)}`;
      if (fails !== undefined) throw new GethError(fails);
      if (nonce !== Number(account.nonce))
        throw new GethError(`nonce too ${nonce < account.nonce ? 'low' : 'high'}: ${address}`);
      if (gasUsed + gas > GAS_LIMIT) throw new GethError('gas limit reached');
      if (account.balance === 0n) throw new GethError(`insufficient funds for gas * price + value: ${address}`);
      change(from, { nonce: account.nonce + 1n });
      for (const [signer, at] of authorizes)
        if (at === Number(accountOf(signer).nonce)) change(signer, { nonce: BigInt(at + 1), kind: 'delegated' });
      if (drains !== undefined && accountOf(drains).kind === 'delegated') change(drains, { balance: 0n });
      authorizations += authorizes.length;
      gasUsed += uses;
      this.work.all += uses - WORK.overpriced;
    }
    return { changed, gasUsed, authorizations };
  }

  /** geth's pool, without its limits: the real one also refuses more. */
  #answer(method: string, raw: string): unknown {
    if (method === 'eth_sendRawTransaction') {
      const { from, nonce } = this.#fields.get(raw)!;
      return this.#pending.set(addressOf(from), (this.#pending.get(addressOf(from)) ?? new Set<number>()).add(nonce));
    }
    const listing: Record<'pending' | 'queued', Record<string, Record<number, string>>> = { pending: {}, queued: {} };
    for (const [address, nonces] of this.#pending) {
      const account = this.#accountOf(address);
      let next = Number(account.nonce);
      for (const nonce of [...nonces].sort((one, other) => one - other)) {
        if (nonce < next || account.balance === 0n) nonces.delete(nonce);
        if (!nonces.has(nonce)) continue;
        const part = nonce === next ? listing.pending : listing.queued;
        if (nonce === next) next += 1;
        part[address] = Object.assign(part[address] ?? {}, { [nonce]: '' });
      }
      if (nonces.size === 0) this.#pending.delete(address);
    }
    return listing;
  }
}
