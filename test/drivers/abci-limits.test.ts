// The limits of an ABCI block: real drivers and their programs, behind a log that the test keeps.
// Suite: long.

import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import t, { type Test } from 'tap';
import { encodeDeclaration, selectFittingTransactions } from '../../apps/drivers/abci/block-limits.ts';
import { callRpc } from '../../apps/drivers/shared/setup.ts';
import { modulePath, resolveAppModule } from '../../daemon/process/project-files.ts';
import { sha256 } from '../../hosting/contract/driver.ts';
import { AppProcess } from '../../hosting/process/app-process.ts';
import { isNoOp } from '../../protocol/engine/no-op.ts';
import { eventually } from '../support/eventually.ts';
import { freePort } from '../support/hosts/epoch-net.ts';
import { answersWith } from '../support/ledgers/balancer.ts';
import { shortFolder } from '../support/ledgers/programs.ts';

t.setTimeout(0);

/** Returns a submitter whose lot at this height is lower than those of both drivers. */
function firstSubmitterAt(height: number): Uint8Array {
  const lotOf = (name: string) => sha256(`${height}/`, sha256(name)).toString('hex');
  let name = 'liar';
  while (lotOf(name) > lotOf('north') || lotOf(name) > lotOf('south')) name += '+';
  return sha256(name);
}

/** Two drivers. The submissions of a few milliseconds share one block. */
class Pair {
  readonly urls: string[] = [];
  version = 2;
  /** The number of further submissions that the log refuses as `busy`. */
  busyCount = 0;
  readonly ordered: string[] = [];
  /** Returns what a liar adds to the end of a block. Its batch is tried first. */
  lie: (transactions: readonly string[]) => readonly Uint8Array[] = () => [];
  readonly #apps: AppProcess[] = [];
  readonly #waiting: { transaction: Uint8Array; submitter: Uint8Array }[] = [];
  #next: Promise<number> | undefined;
  #height = 0;
  #settings = '';

  async open(t: Test, block: object, ...args: string[]): Promise<this> {
    const folder = shortFolder(t, () => Promise.all(this.#apps.map((app) => app.close())));
    this.#settings = JSON.stringify({ consensus_params: { block }, idleSeconds: 3_600 });
    const command = [process.execPath, modulePath('test/support/ledgers/metered-abci.ts'), '{socket}', ...args];

    for (const name of ['north', 'south']) {
      const address = `127.0.0.1:${await freePort()}`;
      const directory = join(folder, name);
      mkdirSync(directory);
      const app = await AppProcess.start({
        module: resolveAppModule('abci'),
        options: ['--rpc', address, ...command],
        chain: { chainId: sha256('chain'), name: 'pair', directory, settings: this.#settings },
        callMsMax: 600_000,
        quorumTime: Date.now,
        whyNotReady: () => null,
        submit: async (all) => {
          const own = all.filter((each) => !isNoOp(each));
          if (own.length === 0 || this.busyCount-- > 0) return { count: all.length, refused: 'busy' };
          return { count: all.length, height: await this.order(own, name) };
        },
      });
      this.#apps.push(app);
      this.urls.push(`http://${address}`);
    }

    await this.order([], 'nobody');
    for (const url of this.urls) await answersWith(url, 200);
    return this;
  }

  order(transactions: readonly Uint8Array[], name: string): Promise<number> {
    this.#waiting.push(...transactions.map((transaction) => ({ transaction, submitter: sha256(name) })));
    this.#next ??= pause(30).then(() => this.#executeBlock());
    return this.#next;
  }

  async #executeBlock(): Promise<number> {
    this.#next = undefined;
    const entries = this.#waiting.splice(0);
    const height = ++this.#height;
    const lies = this.lie(entries.map(({ transaction }) => Buffer.from(transaction).toString()));
    entries.push(...lies.map((transaction) => ({ transaction, submitter: firstSubmitterAt(height) })));
    const transactions = entries.map(({ transaction }) => transaction);
    this.ordered.push(...transactions.map((each) => Buffer.from(each).toString()));

    const facts = { height, hash: sha256(`${height}`), time: Date.now(), settings: this.#settings };
    const block = { ...facts, version: this.version, transactions, submitters: entries.map((each) => each.submitter) };
    const [one, other] = await Promise.all(this.#apps.map((app) => app.execute(block)));
    if (Buffer.compare(one!.hash, other!.hash) !== 0) throw new Error(`the drivers differ at height ${height}`);
    return height;
  }

  broadcast = (tx: string, index = 0) => callRpc(this.urls[index]!, 'broadcast_tx_sync', { tx: btoa(tx) });

  /** Returns the code of each transaction, once it is executed. */
  async codesOf(txs: readonly string[]): Promise<number[]> {
    const codes: number[] = [];
    for (const tx of txs) {
      const hash = sha256(tx).toString('base64');
      const find = () => callRpc<{ tx_result: { code: number } }>(this.urls[0]!, 'tx', { hash }).catch(() => null);
      codes.push((await eventually(`${tx} is executed`, find)).tx_result.code);
    }
    return codes;
  }

  /** Sends 20 transactions of 100 gas at once, through this many drivers, and returns how many have failed. */
  async countFailures(name: string, drivers = 2): Promise<number> {
    const txs = Array.from({ length: 20 }, (_, index) => `100/${name}-${index}`);
    await Promise.all(txs.map((tx, index) => this.broadcast(tx, index % drivers)));
    return (await this.codesOf(txs)).filter((code) => code !== 0).length;
  }
}

t.test('DRV-33: no valid transaction fails for a max_gas that the program sets', async (t) => {
  const pair = await new Pair().open(t, {}, '250');
  t.equal(await pair.countFailures('init'), 0, 'in InitChain');
  await t.rejects(pair.broadcast('251/large'), /gas wanted 251 is greater than max gas 250/);
  await t.rejects(pair.broadcast(`${encodeDeclaration(0n)}`), /reserved/);

  pair.busyCount = 3;
  await pair.broadcast('0/limit=100');
  t.same(await pair.codesOf(['0/limit=100']), [0], 'a transaction outlasts a busy network');
  t.equal(await pair.countFailures('later'), 0, 'in FinalizeBlock');
});

t.test("DRV-33: a liar's copy neither ends a transaction nor keeps it for ever", async (t) => {
  const pair = await new Pair().open(t, { max_gas: '250' });
  const countOf = (tx: string) => pair.ordered.filter((each) => each === tx).length;
  const batchOf = (gas: bigint, ...txs: string[]) => [encodeDeclaration(gas), ...txs.map((tx) => Buffer.from(tx))];

  // The copy runs first and fails. With 0, the true one follows it; with 250, the true one is left out.
  for (const gas of [0n, 250n]) {
    const tx = `100/copied-${gas}`;
    pair.lie = (txs) => (txs.includes(tx) && countOf(tx) === 0 ? batchOf(gas, `250/filler-${gas}`, tx) : []);
    await pair.broadcast(tx);
    await eventually(`${tx} succeeds`, async () => (await pair.codesOf([tx]))[0] === 0);
  }

  // The true one fails in each block, and the copy is left out.
  const failing = '250/fail';
  pair.lie = (txs) => (txs.includes(failing) ? batchOf(251n, failing) : []);
  await pair.broadcast(failing);
  await pair.broadcast('100/behind');
  t.same(await pair.codesOf(['100/behind']), [0]);
});

t.test('DRV-33: version 1 executes every ordered transaction, until a switch', async (t) => {
  const pair = Object.assign(new Pair(), { version: 1 });
  await pair.open(t, { max_gas: '250', max_bytes: '30' });
  const direct = ['100/first', '100/second', '100/third', '100/fourth'];
  await pair.order(
    direct.map((tx) => Buffer.from(tx)),
    'client',
  );
  t.same(await pair.codesOf(direct), [0, 0, 11, 11]);
  t.equal(await pair.countFailures('alone', 1), 0, "one node's batches fit");
  t.notMatch(pair.ordered.join(), /abci-gas/, 'an earlier release would give a declaration to its program');

  pair.version = 2;
  await pair.order([], 'nobody');
  t.equal(await pair.countFailures('switched'), 0);
  await t.rejects(pair.broadcast('x'.repeat(31)), /tx size is too big/);
});

t.test('DRV-33: the choice of a block', async (t) => {
  const select = (height: number, bytes: number, entries: [string, string | bigint][]) => {
    const submitters = entries.map(([name]) => sha256(name));
    const transactions = entries.map(([, tx]) => (typeof tx === 'bigint' ? encodeDeclaration(tx) : Buffer.from(tx)));
    const positions = selectFittingTransactions({ height, submitters, transactions }, { bytes, gas: '250' });
    return positions.map((position) => entries[position]![1]).join();
  };

  const rivals: [string, string | bigint][] = [
    ['client', 'c'],
    ['a', 200n],
    ['a', 'a1'],
    ['a', 'a2'],
    ['b', 100n],
    ['b', 'b1'],
    ['liar', 251n],
    ['liar', 'l'],
  ];
  const choices = Array.from({ length: 16 }, (_, height) => select(height, 99, rivals));
  t.same([...new Set(choices)].sort(), ['a1,a2,c', 'b1,c'], 'each batch has its turn, before undeclared transactions');
  t.equal(
    select(1, 4, [
      ['a', 'a1'],
      ['a', 'long'],
      ['a', 'a3'],
      ['b', 'b1'],
    ]),
    'a1,b1',
    'none overtakes its own',
  );
});
