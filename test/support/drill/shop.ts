// A customer that connects to the members with the SDK, and asks only for receipts. user.ts has those that use HTTP.
// The shop pays into one account all the time, and remembers every acknowledgement.

import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  type Client,
  type ConnectRequest,
  chainIdOf,
  connect,
  fetchValueProof,
  UserKey,
  verifyValueProof,
} from '../../../client/index.ts';
import { LIFETIME_MS } from '../../../keys/user-key.ts';
import { eventually } from '../eventually.ts';
import type { Witness } from './witness.ts';

const PAUSE_MS = 4_000;
export const amountOf = (number: number) => 1 + ((number * 37) % 100);

type ShopRequest = ConnectRequest & { readonly genesis: Uint8Array };

export interface Account {
  readonly payments: number;
  readonly balance: number;
  readonly version: number;
}

export const balanceAfter = (payments: number): number =>
  Array.from({ length: payments }, (_, i) => amountOf(i + 1)).reduce((sum, amount) => sum + amount, 0);

export class Shop {
  /** The height of each acknowledged payment, in order. */
  readonly heights: number[] = [];
  /** The time of the block with the last payment. */
  time = 0;
  readonly #user = new UserKey(randomBytes(32));
  readonly #witness: Witness;
  #request!: ShopRequest;
  #client: Client | null = null;
  #paying: Promise<void> = Promise.resolve();
  #failure: unknown;
  /** The shop does not pause before it has this many acknowledgements. */
  #wanted = 0;

  constructor(witness: Witness) {
    this.#witness = witness;
  }

  get height(): number {
    return this.heights.at(-1) ?? 0;
  }

  async connect(request: ShopRequest): Promise<void> {
    this.#request = request;
    this.#client = await connect({ ...request, options: { connectTimeoutMs: 120_000 } });
  }

  /** Pays until `close`. A payment whose outcome was open at the last `close` is sent again, and counts once. */
  open(): void {
    const client = this.#client!;
    const chainId = chainIdOf(this.#request.genesis);
    const pay = async () => {
      for (; this.#client === client; await this.#pause()) {
        const number = this.heights.length + 1;
        // The chain's clock may be wrong, or jump. Then the block's time shows that the payment must be sent again.
        const expires = Math.max(this.time, Date.now()) + LIFETIME_MS.max / 2;
        const payment = this.#user.sign(chainId, { amount: amountOf(number) }, { id: `${number}`, expires });
        const { height, time } = await this.#witness.record('the shop', () => client.submit(payment));
        if (time <= expires && time >= expires - LIFETIME_MS.max) this.heights.push(height);
        this.time = time;
      }
    };
    this.#paying = pay().catch((error) => {
      if (this.#client === client) this.#failure = error;
    });
  }

  async #pause(): Promise<void> {
    for (let left = PAUSE_MS; left > 0 && this.#client && this.heights.length >= this.#wanted; left -= 200)
      await sleep(200);
  }

  async close(): Promise<void> {
    const client = this.#client;
    this.#client = null;
    await client?.close();
    await this.#paying;
  }

  /** After a recovery that has lost the blocks above this height, the shop makes their payments again. */
  forgetAbove(height: number): void {
    while (this.height > height) this.heights.pop();
    this.#wanted = 0;
  }

  /** Waits for the acknowledgement of a payment that is not sent yet. Throws if the shop was ever refused. */
  async isServed(): Promise<void> {
    this.#wanted = this.heights.length + 2;
    await eventually('the shop is served', () => {
      if (this.#failure !== undefined) throw this.#failure;
      return this.heights.length >= this.#wanted;
    });
  }

  /** Submits bundles that the ledger refuses, until the chain has this many more blocks. */
  async growChain(blocks: number): Promise<void> {
    const height = this.#client!.head().height + blocks;
    const submit = async () => {
      while ((await this.#client!.submitBundle([randomBytes(8)])).height < height);
    };
    await Promise.all(Array.from({ length: 16 }, submit));
  }

  /** Fetches a proof of the account, at this height or later, and checks it as a stranger would. */
  async proven(urls: readonly { url: string; token: string }[], height: number): Promise<Account | undefined> {
    const { genesis, recoveries = [] } = this.#request;
    const known = { epochs: this.#client!.epochs.proofs, recoveries: recoveries.map((hex) => Buffer.from(hex, 'hex')) };
    const proof = await fetchValueProof({ genesis, urls, key: this.#user.id, height, allowHttp: true, ...known });
    return verifyValueProof<Account>(proof, genesis, this.#user.id, known).value;
  }
}
