// Runs two copies of an application over the same blocks, each in its own process, and stops at the first difference.
// `synod app check` (app.ts) uses this file.
//
// The reference copy only executes blocks. The twin meets everything that must not affect the state:
//
//   the twin                                            finds                             error code
//   has another clock, locale and host, and less stack  a dependency on the environment   app-check-differs
//   answers `admit` and `query` before each block       a read that changes the state     app-check-differs
//   is killed between two blocks                        state that is only in memory      app-check-forgets
//   is killed during a block                            a block that is stored in parts   app-check-not-atomic
//   is replaced by a snapshot of the reference          an incomplete snapshot            app-check-snapshot
//
// The invariant: after each block, both copies have the same height, hash and results. After a kill during a block, the
// twin has the state before that block or the state after it, and nothing in between.
//
// Example: an application writes a block's balances, and then its height, in two database transactions. The twin is
// killed between the two, and comes back at the old height with a new hash. The moment of a kill is a random share of
// the time that the reference took, so a narrow window may need many blocks.

import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { isDeepStrictEqual } from 'node:util';
import { hexToBytes } from '../../client/json.ts';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { moduleUrl } from '../../daemon/process/project-files.ts';
import type { Executed, OrderedBlock, Position } from '../../hosting/contract/application.ts';
import { AppProcess } from '../../hosting/process/app-process.ts';
import type { OpenFacts } from '../../hosting/process/calls.ts';
import { launchChild } from '../../hosting/process/launch.ts';
import { printableText } from '../../hosting/process/return-schemas.ts';
import { printable } from '../../protocol/base/printable.ts';
import { CommandError } from '../shared/errors.ts';
import { createFile } from '../shared/output-files.ts';
import { type CheckedBlock, type RandomBelow, seededRandom } from './blocks.ts';
import { describeDivergence, describeStep } from './divergence.ts';
import { readTrace } from './watched.ts';

const remedies = {
  'app-check-differs':
    'Use only the block and the state: no clock, locale, host, random number, Math.pow or the like, and no field that a restart loses.',
  'app-check-forgets': 'Store the whole state in chain.directory before execute returns, and load it in open.',
  'app-check-not-atomic': "Store a block's effects and its height in one database transaction.",
  'app-check-snapshot': 'A snapshot must hold the whole state, and restore must hash and store what it reads.',
  'app-check-history':
    'Put each change behind `block.version`, so that blocks of older versions are executed as before.',
  'app-check-fails': 'Check every field, and return { refused } for an invalid transaction instead of throwing.',
  'app-check-refused':
    'Let `samples` yield transactions that the ledger applies: sign them with `sign`, and check their funds and times.',
};

/** One clock is before every block, and the other after. The twin has about half of the stack. */
const copies = {
  reference: { setup: 'setClock(Date.UTC(2001, 1, 3, 4, 5))', frames: 0, variables: { LC_ALL: 'en_US.UTF-8' } },
  twin: {
    setup: `await import("${moduleUrl('cli/app/other-host.ts')}")`,
    frames: 5_000,
    variables: { LC_ALL: 'tr_TR.UTF-8', LANG: 'tr_TR.UTF-8', USER: 'twin', HOSTNAME: 'twin' },
  },
};

/** The twin answers `admit` and `query` for this many transactions of each block. */
const READS_PER_BLOCK_MAX = 12;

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
  /** The reference must reach this state. A real history is long, so no kill comes before it. */
  readonly certified: { readonly height: number; readonly hash: string } | null;
}

export class Twins {
  readonly counts = { blocks: 0, transactions: 0, changes: 0, kills: 0, snapshots: 0 };
  /** True once a block has changed the state, and the application has not refused all its transactions. */
  hasAppliedTransaction = false;
  readonly #plan: TwinPlan;
  readonly #random: RandomBelow;
  readonly #referenceChain: OpenFacts;
  /** The number of samples with each result. */
  readonly #sampleCounts = new Map<string, number>();
  readonly #running = new Set<AppProcess>();
  #twinChain: OpenFacts;
  #block: CheckedBlock | undefined;

  constructor(plan: TwinPlan) {
    this.#plan = plan;
    this.#random = seededRandom(`kills ${plan.seed}`);
    this.#twinChain = this.#createChainDirectory();
    this.#referenceChain = this.#createChainDirectory();

    const head = `import { setClock, watched } from "${moduleUrl('cli/app/watched.ts')}";\n`;
    const load = `(await import("${pathToFileURL(plan.module)}")).default`;
    for (const [name, { setup, frames }] of Object.entries(copies))
      createFile(this.#wrapperPathOf(name), `${head}${setup};\nexport default watched(${load}, ${frames});\n`);
  }

  /** Rejects with a CommandError that names the first block at which the application breaks its contract. */
  async run(blocks: AsyncIterable<CheckedBlock>): Promise<void> {
    try {
      const reference = await this.#startCopy('reference', this.#referenceChain);
      let twin = await this.#startCopy();
      this.#expectSamePosition(twin.position, reference.position, 'app-check-differs', 'two new states differ');

      for await (const checked of blocks) {
        const { samples, ...block } = checked;
        this.#block = checked;
        twin = await this.#executeOnBothCopies(reference, twin, block);
        if (block.height === this.#plan.snapshotAt && reference.has.snapshots) {
          await this.#killCopy(twin);
          twin = await this.#restoreTwinFromSnapshot(reference);
        }
      }

      if (this.#sampleCounts.size > 0 && !this.#sampleCounts.has('applied')) {
        const counts = [...this.#sampleCounts].slice(0, 5).map(([code, count]) => `${count} as ${printable(code)}`);
        throw this.#checkError('app-check-refused', `every sample was refused: ${counts.join(', ')}`);
      }
    } catch (error) {
      if (error instanceof CommandError) throw error;
      throw this.#checkError('app-check-fails', error instanceof Error ? error.message : String(error));
    } finally {
      for (const copy of this.#running) await this.#killCopy(copy);
    }
  }

  /** Returns the twin, which may be a new process. */
  async #executeOnBothCopies(reference: AppProcess, twin: AppProcess, block: OrderedBlock): Promise<AppProcess> {
    const before = reference.position;
    const started = performance.now();
    const expected = await reference.execute(block);
    const ms = performance.now() - started;

    this.#inspectReferenceResults(expected);
    this.counts.blocks += 1;
    this.counts.transactions += block.transactions.length;
    if (!equalBytes(before.hash, expected.hash)) {
      this.counts.changes += 1;
      this.hasAppliedTransaction ||= expected.results?.includes('applied') ?? block.transactions.length > 0;
    }

    for (const transaction of block.transactions.slice(0, READS_PER_BLOCK_MAX)) {
      if (twin.has.admit) this.#expectNoThrow('admit', await twin.admit([transaction]));
      if (twin.has.query)
        this.#expectNoThrow('query', await twin.query(this.#random(2) ? 'state' : 'unknown/path', transaction));
    }

    const { certified, killEvery } = this.#plan;
    if (block.height === certified?.height)
      this.#expectSamePosition(
        expected,
        { ...certified, hash: hexToBytes(certified.hash) },
        'app-check-history',
        'the state is not the certified one',
      );

    const isKillDue = block.height % killEvery === 0 && block.height > (certified?.height ?? 0);
    if (!isKillDue) return this.#executeAndCompare(twin, block, expected);

    // One kill in four comes between two blocks, and the others during a block.
    if (this.counts.kills++ % 4 === 0)
      return this.#restartAndCompare(await this.#executeAndCompare(twin, block, expected), 'app-check-forgets');

    twin.execute(block).catch(() => undefined);
    await setImmediate();
    // A timer is too coarse for a block that takes less than a millisecond.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, (ms * this.#random(100)) / 100);
    await this.#killCopy(twin);

    const next = await this.#startCopy();
    const isDone = next.position.height === block.height;
    if (isDone)
      this.#expectSameExecution(
        next.position,
        expected,
        'app-check-not-atomic',
        'a block that was killed left a wrong state, or is not deterministic',
      );
    else this.#expectSamePosition(next.position, before, 'app-check-not-atomic', 'a kill left a part of the block');
    return isDone ? next : this.#executeAndCompare(next, block, expected);
  }

  /**
   * Counts the results of the samples, and fails if the application has thrown. Skips recorded blocks, because a real
   * history may contain exceptions, and cannot be changed.
   */
  #inspectReferenceResults({ results }: Executed): void {
    const block = this.#block!; // one has been executed
    if (block.samples === undefined) return;

    for (const result of block.samples.flatMap((position) => results?.[position] ?? [])) {
      const code = result === 'applied' ? result : `"${result.refused}"`;
      this.#sampleCounts.set(code, (this.#sampleCounts.get(code) ?? 0) + 1);
    }

    const step = readTrace(this.#referenceChain.directory).find(({ error }) => error !== undefined);
    if (step !== undefined)
      throw this.#checkError(
        'app-check-fails',
        `${describeStep(step.name, block)} has thrown: ${printableText.parse(step.error)}`,
      );
  }

  /** Like `#expectSamePosition`, after both copies have executed the block. */
  #expectSameExecution(actual: Position, expected: Position, code: keyof typeof remedies, sentence: string): void {
    const readTraces = () => [readTrace(this.#referenceChain.directory), readTrace(this.#twinChain.directory)] as const;
    const divergence = equalBytes(actual.hash, expected.hash)
      ? null
      : describeDivergence(this.#block!, ...readTraces());
    if (divergence !== null) throw this.#checkError('app-check-differs', `the two copies differ: ${divergence}`);
    this.#expectSamePosition(actual, expected, code, sentence);
  }

  async #executeAndCompare(twin: AppProcess, block: OrderedBlock, expected: Executed): Promise<AppProcess> {
    const actual = await twin.execute(block);
    this.#expectSameExecution(actual, expected, 'app-check-differs', 'the two copies differ');
    const index = block.transactions.findIndex(
      (_, i) => !isDeepStrictEqual(actual.results?.[i], expected.results?.[i]),
    );
    if (index >= 0) throw this.#checkError('app-check-differs', `the results of ${describeStep(index, block)} differ`);
    return twin;
  }

  async #restartAndCompare(twin: AppProcess, code: keyof typeof remedies): Promise<AppProcess> {
    await this.#killCopy(twin);
    const next = await this.#startCopy();
    this.#expectSamePosition(next.position, twin.position, code, 'a restart changed the state');
    return next;
  }

  async #restoreTwinFromSnapshot(reference: AppProcess): Promise<AppProcess> {
    const snapshot = await reference.takeSnapshot();
    this.#expectSamePosition(
      snapshot,
      reference.position,
      'app-check-snapshot',
      'the snapshot is not of the current state',
    );

    async function* readChunks() {
      for (let index = 0; index < snapshot.chunks; index++) yield await reference.readChunk(snapshot, index);
    }

    this.#twinChain = this.#createChainDirectory();
    const twin = await this.#startCopy();
    this.#expectSamePosition(
      await twin.restore(snapshot, readChunks()),
      snapshot,
      'app-check-snapshot',
      'the restored state differs',
    );
    this.counts.snapshots += 1;
    return this.#restartAndCompare(twin, 'app-check-snapshot');
  }

  #wrapperPathOf(name: string): string {
    return join(this.#plan.chain.directory, `${name}.mjs`);
  }

  async #startCopy(name: keyof typeof copies = 'twin', chain = this.#twinChain): Promise<AppProcess> {
    const options = { module: this.#wrapperPathOf(name), options: this.#plan.options, chain };
    const copy = await AppProcess.start(options, (listener) =>
      launchChild(listener, { variables: copies[name].variables }),
    );
    this.#running.add(copy);
    return copy;
  }

  async #killCopy(copy: AppProcess): Promise<void> {
    this.#running.delete(copy);
    await copy.kill();
  }

  #createChainDirectory(): OpenFacts {
    const { chain } = this.#plan;
    return { ...chain, directory: mkdtempSync(join(chain.directory, 'copy-')) };
  }

  #expectSamePosition(actual: Position, expected: Position, code: keyof typeof remedies, sentence: string): void {
    if (actual.height === expected.height && equalBytes(actual.hash, expected.hash)) return;
    const formatPosition = ({ height, hash }: Position) => `${toHex(hash).slice(0, 16)} at height ${height}`;
    throw this.#checkError(code, `${sentence}: ${formatPosition(actual)} instead of ${formatPosition(expected)}`);
  }

  #expectNoThrow(method: string, answer: string | object): void {
    if (typeof answer === 'object' && 'refused' in answer && answer.refused === 'app-threw')
      throw this.#checkError('app-check-fails', `${method} has thrown`);
  }

  #checkError(code: keyof typeof remedies, sentence: string): CommandError {
    const remedy = [remedies[code], `Repeat the same blocks with --seed ${this.#plan.seed}.`];
    return new CommandError({ code, sentence: `block ${this.#block?.height ?? 0}: ${sentence}`, remedy });
  }
}
