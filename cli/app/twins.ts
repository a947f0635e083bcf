// Runs two copies of an application over the same blocks, and stops at the first difference.
// The reference only executes. The twin has another clock, answers other calls, is killed, and is replaced by a restored snapshot.

import { mkdtempSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { isDeepStrictEqual } from 'node:util';
import type { Executed, OrderedBlock, Position } from '../../client/ledger/application.ts';
import { bytesOf } from '../../client/ledger/state-statement.ts';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { AppProcess } from '../../daemon/app/app-process.ts';
import type { OpenFacts } from '../../daemon/app/calls.ts';
import { moduleUrl } from '../../daemon/own-files.ts';
import { Complaint } from '../shared/errors.ts';
import { type Random, seeded } from './blocks.ts';

const remedies = {
  'app-check-differs':
    'Use block.time and UTC, no random numbers, and no state that a restart loses or that admit or query changes.',
  'app-check-forgets': 'Store the whole state in chain.directory before execute returns, and load it in open.',
  'app-check-not-atomic': "Store a block's effects and its height in one database transaction.",
  'app-check-snapshot': 'A snapshot must hold the whole state, and restore must hash and store what it reads.',
  'app-check-history':
    'Put each change behind `block.version`, so that blocks of older versions are executed as before.',
  'app-check-fails':
    'Return { refused } for an invalid transaction. An exception in execute stops the ledger on every replica.',
};

export interface TwinPlan {
  /** An absolute path. */
  readonly module: string;
  readonly options: readonly string[];
  /** Each copy gets a new folder in the directory. */
  readonly chain: OpenFacts;
  readonly seed: number;
  /** The twin is killed at every multiple of this height. */
  readonly killEvery: number;
  readonly snapshotAt: number;
  /** [APP-36] The reference must reach this state. A real history is long, so no kill comes before it. */
  readonly certified: { readonly height: number; readonly hash: string } | null;
}

export class Twins {
  readonly counts = { blocks: 0, transactions: 0, changes: 0, kills: 0, snapshots: 0 };
  readonly #plan: TwinPlan;
  readonly #random: Random;
  readonly #twinModule: string;
  readonly #running = new Set<AppProcess>();
  #twinChain: OpenFacts;
  #height = 0;

  constructor(plan: TwinPlan) {
    this.#plan = plan;
    this.#random = seeded(`kills ${plan.seed}`);
    this.#twinChain = this.#newChain();
    this.#twinModule = join(plan.chain.directory, 'twin.mjs');
    const [clock, module] = [moduleUrl('cli/app/other-clock.ts'), pathToFileURL(plan.module)];
    writeFileSync(this.#twinModule, `import "${clock}";\nexport { default } from "${module}";\n`);
  }

  /** Rejects with a Complaint that names the first block at which the application breaks its contract. */
  async run(blocks: AsyncIterable<OrderedBlock>): Promise<void> {
    try {
      const reference = await this.#start(this.#plan.module, this.#newChain());
      let twin = await this.#start();
      this.#expect(twin.position, reference.position, 'app-check-differs', 'two new states differ');
      for await (const block of blocks) {
        this.#height = block.height;
        twin = await this.#step(reference, twin, block);
        if (block.height === this.#plan.snapshotAt && reference.has.snapshots) {
          await this.#kill(twin);
          twin = await this.#restored(reference);
        }
      }
    } catch (error) {
      if (error instanceof Complaint) throw error;
      throw this.#finding('app-check-fails', error instanceof Error ? error.message : String(error));
    } finally {
      for (const copy of this.#running) await this.#kill(copy);
    }
  }

  /** Returns the twin, which may be a new process. */
  async #step(reference: AppProcess, twin: AppProcess, block: OrderedBlock): Promise<AppProcess> {
    const before = reference.position;
    const started = performance.now();
    const expected = await reference.execute(block);
    const ms = performance.now() - started;
    this.counts.blocks += 1;
    this.counts.transactions += block.transactions.length;
    if (!equalBytes(before.hash, expected.hash)) this.counts.changes += 1;
    for (const transaction of block.transactions.slice(0, 12)) {
      if (twin.has.admit) this.#expectNoThrow('admit', await twin.admit([transaction]));
      if (twin.has.query)
        this.#expectNoThrow('query', await twin.query(this.#random(2) ? 'state' : 'unknown/path', transaction));
    }
    const { certified, killEvery } = this.#plan;
    if (block.height === certified?.height)
      this.#expect(
        expected,
        { ...certified, hash: bytesOf(certified.hash) },
        'app-check-history',
        'the state is not the certified one',
      );
    if (block.height % killEvery !== 0 || block.height <= (certified?.height ?? 0))
      return this.#execute(twin, block, expected);
    // One kill in four comes between two blocks, and the others during a block.
    if (this.counts.kills++ % 4 === 0)
      return this.#reopened(await this.#execute(twin, block, expected), 'app-check-forgets');
    twin.execute(block).catch(() => undefined);
    await setImmediate();
    // A timer is too coarse for a block that takes less than a millisecond.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, (ms * this.#random(100)) / 100);
    await this.#kill(twin);
    const next = await this.#start();
    const isDone = next.position.height === block.height;
    if (isDone)
      this.#expect(
        next.position,
        expected,
        'app-check-not-atomic',
        'a block that was killed left a wrong state, or is not deterministic',
      );
    else this.#expect(next.position, before, 'app-check-not-atomic', 'a kill left a part of the block');
    return isDone ? next : this.#execute(next, block, expected);
  }

  async #execute(twin: AppProcess, block: OrderedBlock, expected: Executed): Promise<AppProcess> {
    const found = await twin.execute(block);
    this.#expect(found, expected, 'app-check-differs', 'the two copies differ');
    const index = block.transactions.findIndex((_, i) => !isDeepStrictEqual(found.results?.[i], expected.results?.[i]));
    if (index >= 0) throw this.#finding('app-check-differs', `the results of transaction ${index} differ`);
    return twin;
  }

  async #reopened(twin: AppProcess, code: keyof typeof remedies): Promise<AppProcess> {
    await this.#kill(twin);
    const next = await this.#start();
    this.#expect(next.position, twin.position, code, 'a restart changed the state');
    return next;
  }

  async #restored(reference: AppProcess): Promise<AppProcess> {
    const snapshot = await reference.take();
    this.#expect(snapshot, reference.position, 'app-check-snapshot', 'the snapshot is not of the current state');
    async function* chunks() {
      for (let index = 0; index < snapshot.chunks; index++) yield await reference.chunk(snapshot, index);
    }
    this.#twinChain = this.#newChain();
    const twin = await this.#start();
    this.#expect(await twin.restore(snapshot, chunks()), snapshot, 'app-check-snapshot', 'the restored state differs');
    this.counts.snapshots += 1;
    return this.#reopened(twin, 'app-check-snapshot');
  }

  async #start(module = this.#twinModule, chain = this.#twinChain): Promise<AppProcess> {
    const copy = await AppProcess.start({ module, options: this.#plan.options, chain });
    this.#running.add(copy);
    return copy;
  }

  async #kill(copy: AppProcess): Promise<void> {
    this.#running.delete(copy);
    await copy.kill();
  }

  #newChain(): OpenFacts {
    const { chain } = this.#plan;
    return { ...chain, directory: mkdtempSync(join(chain.directory, 'copy-')) };
  }

  #expect(found: Position, expected: Position, code: keyof typeof remedies, sentence: string): void {
    if (found.height === expected.height && equalBytes(found.hash, expected.hash)) return;
    const show = ({ height, hash }: Position) => `${toHex(hash).slice(0, 16)} at height ${height}`;
    throw this.#finding(code, `${sentence}: ${show(found)} instead of ${show(expected)}`);
  }

  #expectNoThrow(method: string, answer: string | object): void {
    if (typeof answer === 'object' && 'refused' in answer && answer.refused === 'app-threw')
      throw this.#finding('app-check-fails', `${method} has thrown`);
  }

  #finding(code: keyof typeof remedies, sentence: string): Complaint {
    const remedy = `${remedies[code]}\n  Repeat the same blocks with --seed ${this.#plan.seed}.`;
    return new Complaint({ code, sentence: `block ${this.#height}: ${sentence}`, remedy });
  }
}
