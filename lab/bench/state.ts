// The cost of a ledger's stored state at one size, without a network: a block, a start, a snapshot and a restore. It is
// a program of its own, and no part of main.ts. Usage: node state.js [KEYS]
//
// The program runs itself twice: once to fill the state, and once to measure. So the measured start is a real one, with
// a journal to apply, and the memory of the filling does not count. The run fails if the restored state has another
// hash than its snapshot.

import { execFileSync } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { mkdirSync, mkdtempSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { Ledger } from '../../apps/ledger/index.ts';
import { formatTable } from '../../cli/shared/output.ts';
import { NO_DEBUGGER } from '../../daemon/process/debugger.ts';
import type { OrderedBlock } from '../../hosting/contract/application.ts';
import { median } from './harness/histogram.ts';

const [script = '', count = '1000000', part, folder = ''] = process.argv.slice(1);
const keys = Number(count);
const chainId = new Uint8Array(32);
const BLOCKS = 200;
const FILL_KEYS = 200_000;

/** Writes its accounts in `begin`, so that no signature or outcome counts in the times. */
class Accounts extends Ledger {
  ids: readonly number[] = [];
  /** With a suffix, each write adds a key next to its account. */
  suffix = '';

  override begin({ height }: OrderedBlock): void {
    for (const id of this.ids)
      this.state.set(`account/${id.toString(16).padStart(64, '0')}${this.suffix}`, { balance: height, nonce: id });
  }

  apply(): void {}
}

function opened(name: string) {
  const state = new Accounts();
  mkdirSync(join(folder, name), { recursive: true });
  let { height } = state.open({ chainId, name, directory: join(folder, name) });
  /** Returns the milliseconds of a block that writes these accounts. */
  const write = (ids: readonly number[]) => {
    const began = performance.now();
    const block = { height: ++height, hash: chainId, time: 0, version: 1, settings: '{}', submitters: [] };
    state.ids = ids;
    state.execute({ ...block, transactions: [] });
    return performance.now() - began;
  };
  return { state, write, writeAny: (size: number) => write(Array.from({ length: size }, () => randomInt(keys))) };
}

const summary = (ms: readonly number[]) =>
  `median ${median(ms).toFixed(2)}, mean ${(ms.reduce((a, b) => a + b) / ms.length).toFixed(2)}, longest ${Math.max(...ms).toFixed(0)}`;
const peak = () => (process.resourceUsage().maxRSS / 1024).toFixed(0);

async function measure(): Promise<string[][]> {
  const { state, writeAny } = opened('state');
  const rows = [['start, with that of Node, ms', performance.now().toFixed(0)]];
  for (const [size, kind] of [
    [1, 'updates'],
    [500, 'updates'],
    [500, 'inserts'],
  ] as const) {
    const before = process.cpuUsage();
    const times = Array.from({ length: BLOCKS }, (_, block) => {
      state.suffix = kind === 'inserts' ? `/${block}` : '';
      return writeAny(size);
    });
    const { user, system } = process.cpuUsage(before);
    const processor = ((user + system) / 1000 / BLOCKS).toFixed(2);
    rows.push([`block of ${size} ${kind}, ms`, `${summary(times)}, processor ${processor}`]);
  }
  state.suffix = '';
  let began = performance.now();
  const snapshot = await state.snapshots.take();
  rows.push(['taking a snapshot, ms', (performance.now() - began).toFixed(0)]);
  const waits = [0];
  for (; !state.snapshots.isReady?.(snapshot, snapshot.chunks - 1); writeAny(1)) {
    const asked = performance.now();
    await nextTurn();
    waits.push(performance.now() - asked);
  }
  rows.push(['its copy, beside small blocks, s', ((performance.now() - began) / 1000).toFixed(1)]);
  rows.push(['wait of a block for the copy, ms', summary(waits.slice(-100_000))], ['peak memory, MiB', peak()]);
  async function* chunks() {
    for (let index = 0; index < snapshot.chunks; index++) yield await state.snapshots.chunk(snapshot, index);
  }
  began = performance.now();
  const { hash } = await opened('copy').state.snapshots.restore(snapshot, chunks());
  if (Buffer.compare(hash, snapshot.hash) !== 0) throw new Error('bench: the restored state differs');
  rows.push([`restore of ${snapshot.chunks} chunks, s`, ((performance.now() - began) / 1000).toFixed(1)]);
  rows.push(['peak memory with both states, MiB', peak()]);
  return [...rows, ['disk, MiB', (statSync(join(folder, 'state/state.sqlite')).size / 2 ** 20).toFixed(0)]];
}

if (part === 'fill') {
  const { write } = opened('state');
  for (let at = 0; at < keys; at += FILL_KEYS) {
    write(Array.from({ length: Math.min(FILL_KEYS, keys - at) }, (_, i) => at + i));
    process.stderr.write(`filling: ${Math.min(keys, at + FILL_KEYS)} of ${keys} keys\n`);
  }
  // A start then has a journal to apply, as it has after a crash.
  for (let block = 0; block < 7; block++) write(Array.from({ length: 500 }, () => randomInt(keys)));
} else if (part === 'measure') console.log(formatTable([['keys', count], ...(await measure())]).join('\n'));
else {
  const made = mkdtempSync(join(tmpdir(), 'synod-bench-'));
  try {
    for (const each of ['fill', 'measure'])
      execFileSync(process.execPath, [NO_DEBUGGER, script, count, each, made], { stdio: 'inherit' });
  } finally {
    rmSync(made, { recursive: true });
  }
}
