// A user of the ledger. She has her own key and token, knows only the balancer's address, and verifies every answer.
//
// She takes turns: she places an order, reads a value, reads a list, and sometimes asks for what the ledger refuses.
// She repeats a failed call until it is served, and the witness records every attempt.
// A failed call is only a matter for the witness. But a proved answer that contradicts her own notes fails the drill.

import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { LedgerClient, UserKey } from '../../../client/index.ts';
import type { LedgerRequest } from '../../../client/ledger/ledger-client.ts';
import { follow } from '../../../lab/bench/harness/subscribers.ts';
import { eventually } from '../eventually.ts';
import { PAUSE_MS } from './judgement.ts';
import { PATIENCE_MS } from './machines.ts';
import { amountOf } from './shop.ts';
import type { Witness } from './witness.ts';

const TIMEOUT_MS = 10_000;
/** An order outlasts every outage. */
const LIFETIME_MS = 3_600_000;
const HOLD_MS = 3_000;

interface Order {
  readonly cents: number;
  readonly height: number;
  readonly dueAt: number;
  readonly releases: number;
}

type Step = (ledger: LedgerClient) => Promise<unknown>;

export class User {
  readonly name: string;
  /** The height of each order whose outcome was proved. */
  readonly heights: number[] = [];
  readonly #key = new UserKey(randomBytes(32));
  readonly #prefix = `order/${this.#key.id}/`;
  readonly #witness: Witness;
  #request: LedgerRequest;
  #ledger: LedgerClient;
  /** The id of the open intent. It changes only after a proved fate. */
  #intent = randomUUID();
  /** True if an earlier client may have placed the next order. */
  #isInDoubt = false;
  #isOpen = false;
  #working: Promise<void> = Promise.resolve();
  #failure: unknown;
  /** She does not pause after a served call until she has this many orders. */
  #wanted = 0;

  constructor(name: string, witness: Witness, request: LedgerRequest) {
    this.name = name;
    this.#witness = witness;
    this.#request = { ...request, timeoutMs: TIMEOUT_MS, allowHttp: true };
    this.#ledger = new LedgerClient(this.#request);
  }

  open(): void {
    const steps = [this.#order, this.#readCount, this.#order, this.#readNewest, this.#orderNothing];
    const work = async () => {
      for (let turn = 0; this.#isOpen;) {
        const isServed = await this.#attempt(steps[turn % steps.length]!);
        if (isServed) turn += 1;
        if (!isServed || this.heights.length >= this.#wanted) await sleep(PAUSE_MS * (1 - Math.random() / 4));
      }
    };
    this.#isOpen = true;
    this.#working = work().catch((error) => {
      this.#failure = error;
    });
  }

  async close(): Promise<void> {
    this.#isOpen = false;
    await this.#working;
  }

  /** Takes a new client that accepts the recoveries. She places the orders above the last block again. */
  followRecovery(hashes: readonly string[], lastBlock: number): void {
    this.#request = { ...this.#request, recoveries: hashes.map((hex) => Buffer.from(hex, 'hex')) };
    this.#ledger = new LedgerClient(this.#request);
    while ((this.heights.at(-1) ?? 0) > lastBlock) this.heights.pop();
    this.#isInDoubt = true;
    this.#intent = randomUUID();
    this.#wanted = 0;
  }

  /** Waits for the outcome of an order that is not sent yet. Throws if she ever got a wrong answer. */
  async isServed(): Promise<void> {
    this.#wanted = this.heights.length + 2;
    await eventually(`${this.name} is served`, () => {
      if (this.#failure !== undefined) throw this.#failure;
      return this.heights.length >= this.#wanted;
    });
  }

  /** Sends a transaction under a new key, and returns its proved fate, however long that takes. */
  async sendOnce(body: Record<string, number>) {
    const sender = this.#ledger.as(new UserKey(randomBytes(32)));
    const options = { id: randomUUID(), lifetimeMs: LIFETIME_MS };
    for (; this.#isOpen; await sleep(PAUSE_MS)) {
      const fate = await sender.send(body, options).catch(() => null);
      if (fate !== null && fate.status !== 'unknown') return fate;
    }
    return null;
  }

  /** Before `open`: places the first order, and waits for its timer. The reads are stale, so they make no block. */
  async awaitTimer(): Promise<void> {
    await eventually(`${this.name} has ordered`, () => this.#attempt(this.#order), { pauseMs: 300 });
    const isReleased = async () => {
      const list = this.#ledger.list<Order>({ prefix: this.#prefix }, { consistency: 'stale' });
      return (await this.#witness.record(this.name, () => list).catch(() => null))?.entries[0]?.[1].releases === 1;
    };
    await eventually('a timer has run on a quiet chain', isReleased, { pauseMs: 1_000 });
  }

  /** Gets a proved refusal through this node alone. She takes a new key, so that her other calls can go on. */
  async isServedAt(url: string): Promise<void> {
    const ledger = new LedgerClient({ ...this.#request, url, timeoutMs: PATIENCE_MS });
    const fate = await ledger.as(new UserKey(randomBytes(32))).send({ amount: 0 }, { lifetimeMs: LIFETIME_MS });
    assert.equal(fate.status, 'refused', `${this.name} at ${url}: ${JSON.stringify(fate)}`);
  }

  /** Sends a crowd through the balancer with her token, until the signal aborts. */
  bringCrowd(signal: AbortSignal, onLive: () => void) {
    const { url = '', token = '' } = this.#request;
    return follow({ kind: 'subscribers', url, token, subscribers: 300, greedy: 16 }, signal, onLive);
  }

  /** Reads all her orders in pages, and returns their heights. Throws if an order or its timer is wrong. */
  async provedHeights(): Promise<number[]> {
    const patient = new LedgerClient({ ...this.#request, timeoutMs: PATIENCE_MS });
    const heights: number[] = [];
    for await (const { entries, time } of patient.pages<Order>({ prefix: this.#prefix, limit: 8 }))
      for (const [key, { cents, height, dueAt, releases }] of entries) {
        heights.push(height);
        assert.equal(cents, 100 * amountOf(heights.length), key);
        assert.equal(releases, dueAt <= time ? 1 : 0, `the timer of ${key} runs once, when it is due`);
      }
    if (this.#failure !== undefined) throw this.#failure;
    return heights;
  }

  /** Returns true if the step was served. Throws only for a wrong answer. */
  async #attempt(step: Step): Promise<boolean> {
    try {
      await this.#witness.record(this.name, () => step(this.#ledger));
      return true;
    } catch (error) {
      if (error instanceof assert.AssertionError) throw error;
      return false;
    }
  }

  /** Returns the proved outcome. Throws if there is none, or if the application threw. */
  async #send(ledger: LedgerClient, body: Record<string, number>) {
    const send = () => ledger.as(this.#key).send(body, { id: this.#intent, lifetimeMs: LIFETIME_MS });
    let fate = await send();
    // The clocks have jumped.
    while (fate.status === 'never') fate = await send();
    if (fate.status === 'unknown') throw fate.error ?? new Error('the fate is unknown');
    this.#intent = randomUUID();
    if (fate.status === 'pruned') {
      // The drill's logs are so short that a slow user can miss her outcome.
      this.#isInDoubt = true;
      throw new Error('the outcome is pruned');
    }
    assert(fate.status !== 'conflict', `an id of ${this.name} has another body`);
    if (fate.refused === 'app-threw') throw new Error(fate.refused);
    return fate;
  }

  readonly #order: Step = async (ledger) => {
    const number = this.heights.length + 1;
    const amount = amountOf(number);
    const outcome = await this.#send(ledger, { number, amount, holdMs: number % 4 === 1 ? HOLD_MS : 0 });
    if (this.#isInDoubt && outcome.refused === 'placed-before') {
      this.heights.push((await ledger.value<Order>(this.#keyOf(number))).value!.height);
    } else {
      assert.equal(outcome.refused, undefined, `order ${number} of ${this.name} is refused: ${outcome.refused}`);
      assert.deepEqual([outcome.value, outcome.events], [100 * amount, [{ placed: this.#keyOf(number) }]]);
      this.heights.push(outcome.height);
    }
    this.#isInDoubt = false;
  };

  readonly #orderNothing: Step = async (ledger) => {
    assert.equal((await this.#send(ledger, { amount: 0 })).refused, 'bad-amount');
  };

  readonly #readCount: Step = async (ledger) => {
    assert.equal((await ledger.value<number>(`orders/${this.#key.id}`)).value, this.heights.length);
  };

  readonly #readNewest: Step = async (ledger) => {
    const { entries } = await ledger.list<Order>({ prefix: this.#prefix, from: this.#keyOf(this.heights.length) });
    assert.deepEqual(
      entries.map(([, { height }]) => height),
      this.heights.slice(-1),
    );
  };

  #keyOf(number: number): string {
    return this.#prefix + String(number).padStart(6, '0');
  }
}
