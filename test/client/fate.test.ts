// The rules behind a transaction's fate, with a real ledger and without a network. SYNOD_SEED repeats the simulation.
// Suite: long, every Node.

import assert from 'node:assert/strict';
import { setImmediate as turn } from 'node:timers/promises';
import t from 'tap';
import Accounts from '../../apps/examples/accounts/ledger.ts';
import { type Answer, Ledger, TestChain } from '../../apps/ledger/index.ts';
import { startSignatureChecks } from '../../apps/ledger/signature-threads.ts';
import { seededRandom } from '../../cli/app/blocks.ts';
import { ClientError } from '../../client/errors.ts';
import { awaitFate } from '../../client/ledger/await-fate.ts';
import type { CertifiedState } from '../../client/ledger/certified-state.ts';
import { fateQuestion, type ParsedTransaction, readTransaction } from '../../client/ledger/fate.ts';
import { ID_KEY_PREFIX, parseIdBucket } from '../../client/ledger/id-bucket.ts';
import { NodeList } from '../../client/ledger/node-list.ts';
import { extractProvenFate } from '../../client/ledger/proven-fate.ts';
import { ChainTimeCache } from '../../client/ledger/sender.ts';
import { readSigned, type Signed } from '../../client/ledger/user-transaction.ts';
import { threads } from '../../crypto/signature-pool.ts';
import { ChainTime } from '../../daemon/gateway/chain-time.ts';
import { UserKey } from '../../keys/user-key.ts';
import { checkPayments } from '../support/ledgers/payment-rules.ts';
import { testdir } from '../support/testdir.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const alice = new UserKey(new Uint8Array(32).fill(2));
const json = (value: unknown) => Buffer.from(JSON.stringify(value));

class Plain extends Ledger<string> {
  apply() {}
}

/** Returns a chain that forgets ids after a day by default. */
const forgetfulChain = (ledger: Plain) => Object.assign(new TestChain(ledger), { keepsIds: false });

/** Takes unsigned JSON, which has many encodings. */
class Lenient extends Plain {
  override read = (bytes: Uint8Array): Signed => JSON.parse(Buffer.from(bytes).toString());
}

t.test('[OUT-1] [FATE-4] [FATE-8] a test chain shows a user what a network shows', async (t) => {
  const chain = new TestChain(new Accounts());
  await checkPayments(t, chain, () => (chain.time += 1_000));
});

t.test('[FATE-1] [FATE-2] the edges of a lifetime, and of the time in which a repeat is safe', async (t) => {
  const chain = forgetfulChain(new Plain());
  const paidAt = chain.time + 1;
  const sign = (id: string, start: number) => alice.sign(chain.chainId, {}, { id, start, expires: start + HOUR_MS });
  const outcomesAt = (time: number, bytes: Uint8Array) => Object.assign(chain, { time }).block([bytes]).length;
  t.same([outcomesAt(paidAt - 1, sign('a', paidAt)), outcomesAt(paidAt, sign('a', paidAt))], [0, 1]);
  t.same(
    [outcomesAt(paidAt + HOUR_MS, sign('b', paidAt)), outcomesAt(paidAt + HOUR_MS + 1, sign('c', paidAt))],
    [1, 0],
  );
  const heldBack = sign('a', paidAt + DAY_MS);
  t.same(
    [0, 1].map((ms) => outcomesAt(paidAt + DAY_MS + HOUR_MS + ms, heldBack)),
    [0, 0],
  );
  t.has(chain.fate(sign('c', paidAt)), { status: 'pruned' }, 'the state no longer reaches back to its start');
  t.has(chain.fate(sign('c', paidAt + 1)), { status: 'never' });
  t.equal(outcomesAt(chain.time, sign('a', chain.time)), 1, 'a later repeat is a new payment');
  t.has(chain.fate(sign('a', paidAt)), { status: 'applied', time: paidAt });
  t.throws(() => alice.sign(chain.chainId, {}, { id: 'a', start: 0, expires: HOUR_MS + 1 }), TypeError);
  t.throws(() => chain.fate(alice.sign(new Uint8Array(32), {}, { id: 'a' })), { code: 'transaction-invalid' });
  t.throws(() => outcomesAt(paidAt, heldBack), /never goes back/);
});

t.test('[FATE-10] a repeat is `applied`, and later `never` for the time after the payment', async (t) => {
  const chain = forgetfulChain(new Plain());
  const paidAt = chain.time;
  const expired = alice.sign(chain.chainId, {}, { id: 'a', expires: paidAt - 1 });
  t.has(chain.submit(expired), { status: 'never', unusedSince: 0 });

  chain.as(alice).send({}, { id: 'a', firstAttemptAt: paidAt });
  t.has(chain.fate(expired), { status: 'never', unusedSince: paidAt + 1 }, 'by the record of the id');
  chain.time += 60_000;
  const repeat = chain.as(alice).send({}, { id: 'a', firstAttemptAt: paidAt });
  t.has(repeat, { status: 'applied' });

  chain.time += 2 * DAY_MS;
  chain.block();
  t.has(chain.fate(repeat.bytes), { status: 'never', unusedSince: paidAt + 1 }, "by the bucket's `since`");
});

t.test('[FATE-2] ids leave in bounded steps, unless they were promised for ever', async (t) => {
  const ledger = new Lenient();
  const chain = forgetfulChain(ledger);
  const pay = (id: unknown) => json({ signer: 'a', id: `${id}`, start: chain.time, expires: chain.time, body: {} });
  const sizes = () =>
    ledger.state.scan({ prefix: ID_KEY_PREFIX }).map(([, text]) => parseIdBucket(`"${text}"`).records.length);
  const kept = () => sizes().reduce((sum, size) => sum + size);
  chain.block([...Array(300).keys()].map(pay));
  ledger.safeRepeatMs = () => Number.POSITIVE_INFINITY;
  chain.block([pay('for ever')]);
  ledger.safeRepeatMs = () => 0;
  chain.time += 10_000 * DAY_MS;
  chain.block();
  t.ok(kept() < 301 && kept() >= 301 - 64);
  for (let left = 150; left > 0; left--) chain.block();
  t.same([sizes(), chain.block([pay('for ever')])], [[1], []]);
  ledger.begin = () => ledger.state.delete(ID_KEY_PREFIX);
  t.throws(() => chain.block(), { code: 'value-invalid' });
  t.throws(() => new TestChain(Object.assign(new Plain(), { safeRepeatMs: () => Number.NaN })).block(), {
    code: 'state-misused',
  });
});

t.test("[FATE-3] a ledger's own `read` cannot apply a user's transaction under another envelope", async (t) => {
  const time = Date.UTC(2030, 0);
  for (const [at, change] of [
    {},
    { signer: 'alice' },
    { id: 'b' },
    { start: time - 1 },
    { expires: time + 1 },
  ].entries()) {
    const ledger = new Plain();
    ledger.read = (bytes) => ({ ...readSigned(bytes, ledger.state.chainId), ...change });
    const chain = new TestChain(ledger);
    t.equal(
      chain.block([alice.sign(chain.chainId, {}, { id: 'a', start: time, expires: time })]).length,
      Number(at === 0),
    );
  }
});

t.test('[FATE-1] [FATE-8] two encodings count once, and an own `read` needs a whole envelope', async (t) => {
  const chain = new TestChain(new Lenient());
  const payment = { signer: 'a', id: 'x', start: chain.time, expires: chain.time, body: { a: 1, b: 2 } };
  const changed = (change: object) => json({ ...payment, ...change });
  t.same(chain.block([{ id: 1 }, { id: '' }, { start: 0 }, { expires: null }, { signer: '\ud800' }].map(changed)), []);
  t.equal(chain.block([{ body: { b: 2, a: 1 } }, {}].map(changed)).length, 1);
  t.match(
    [{}, { body: {} }].map((change) => chain.fate(changed(change))),
    [{ status: 'applied' }, { status: 'conflict' }],
  );
});

t.test(
  '[FATE-2] [FATE-4] [FATE-10] a simulation: a liar holds repeats back, orders old bytes, and shows old answers',
  async (t) => {
    const seed = process.env.SYNOD_SEED ?? '1';
    t.comment(`SYNOD_SEED=${seed}`);
    const random = seededRandom(seed);
    const pick = <Item>(items: readonly Item[]) => items[random(items.length)]!;
    const SAFE_MS = 2 * HOUR_MS;
    const ledger = Object.assign(new Lenient(), { safeRepeatMs: () => SAFE_MS });
    const chainId = new Uint8Array(32);
    let height = 0;
    ledger.open({ chainId, name: 'test', directory: testdir(t), node: { lowest: () => height - 20 } as never });
    const signed: ParsedTransaction[] = [];
    const paid: { sent: ParsedTransaction; time: number; height: number }[] = [];
    const answers: { id: string; state: CertifiedState }[] = [];
    // All times lie within a millisecond of a half hour, so that they meet at the edges.
    for (let time = DAY_MS; height < 150; time += pick([0, 0, 1, HOUR_MS / 2 - (time % (HOUR_MS / 2))])) {
      for (let left = 8; left > 0; left--) {
        const envelope = {
          signer: 'a',
          id: `${random(100)}`,
          start: time,
          expires: time + pick([0, HOUR_MS / 2, HOUR_MS]),
        };
        signed.push(
          readTransaction(json({ ...envelope, body: { n: random(2) }, serial: signed.length }), chainId, ledger.read),
        );
      }
      const ordered = Array.from({ length: 16 }, () => pick(signed.slice(-pick([30, 100, 400]))));
      const block = { height: ++height, hash: chainId, time, version: 1, settings: '{}', submitters: [] };
      const { hash, results } = ledger.execute({ ...block, transactions: ordered.map(({ bytes }) => bytes) });
      for (const sent of ordered.filter((_, at) => results![at] === 'applied')) {
        assert.ok(
          paid.every((each) => each.sent.id !== sent.id || sent.start > each.time + SAFE_MS),
          `${sent.id} is paid twice`,
        );
        paid.push({ sent, time, height });
      }
      for (const sent of ordered.slice(0, 4)) {
        const unverified = (await ledger.query('synod/fate', fateQuestion(sent))) as Required<Answer>;
        const state = { height, time, blockHash: chainId, hash, epoch: 0, trust: 'byzantine', unverified } as const;
        assert.ok(extractProvenFate(sent, state, {}).status !== 'unknown' || time <= sent.expires);
        answers.push({ id: sent.id, state });
      }
    }
    const seen = new Set<string>();
    for (const sent of signed)
      for (const { state } of [...answers.filter(({ id }) => id === sent.id), pick(answers)]) {
        const fate = await (async () => extractProvenFate(sent, state, {}))().catch((error: ClientError) => error.code);
        seen.add(typeof fate === 'string' ? fate : fate.status);
        if (typeof fate === 'string' || !('proof' in fate)) continue;
        const uses = paid.filter((each) => each.sent.id === sent.id && each.height <= state.height);
        if (fate.status === 'never') assert.ok(uses.every(({ time }) => time < fate.unusedSince));
        const isOwn = fate.status === 'applied' && fate.transaction === sent.transaction;
        assert.equal(
          paid.some((each) => each.sent === sent),
          isOwn,
          `${sent.id} is ${fate.status}`,
        );
      }
    t.same([...seen].sort(), ['applied', 'conflict', 'never', 'outcome-unproven', 'pruned', 'unknown']);
  },
);

t.test('[MAP-3] signatures have the same verdicts with any number of threads, and while threads die', async (t) => {
  const chainId = new Uint8Array(32);
  const expected = Array.from({ length: 200 }, (_, at) => at % 7 > 0);
  const all = expected.map((isValid, at) => alice.sign(isValid ? chainId : chainId.with(0, 1), {}, { id: `${at}` }));
  const verdicts = (isValid: (position: number) => boolean) => [...all.keys()].map(isValid);
  for (const count of [0, 1, 2]) t.same(verdicts(startSignatureChecks(all, chainId, count)), expected);
  const [thread] = threads;
  const posts = t.capture(thread!, 'postMessage', thread!.postMessage);
  const byThreads = startSignatureChecks(all, chainId, 2);
  const cells: Int32Array = posts()[0]!.args[0].verdicts;
  while (cells.includes(0)) await turn();
  t.same(verdicts(byThreads), expected);
  await Promise.all([...threads].map((each) => each.terminate()));
  const afterDeath = startSignatureChecks(all, chainId, 2);
  // As if the dead threads had taken the first transactions.
  posts()[0]!.args[0].verdicts[all.length] = 2;
  t.same(verdicts(afterDeath), expected);
});

t.test("[FATE-6] payments share one proved time, whatever the user's clock says", async (t) => {
  let now = 5;
  let asked = 0;
  t.intercept(Date, 'now', { value: () => now });
  const time = new ChainTimeCache(async () => ++asked * DAY_MS);
  await Promise.all([time.validityPeriod(1), time.validityPeriod(1)]);
  now += 20_000;
  t.same(
    [await time.validityPeriod(7), await time.validityPeriod(HOUR_MS)],
    [20_007, HOUR_MS].map((ms) => ({ start: DAY_MS, expires: DAY_MS + ms })),
  );
  now -= HOUR_MS;
  t.has(await time.validityPeriod(7), { start: 2 * DAY_MS });
});

t.test('[FATE-7] a failure of any kind is the fate `unknown`, with its cause', async (t) => {
  const chainId = new Uint8Array(32);
  const sent = readTransaction(alice.sign(chainId, {}, { id: 'a' }), chainId);
  const error = new ClientError('state-uncertified');
  const fate = await awaitFate(sent, {
    queryFate: () => Promise.reject(error),
    nodes: new NodeList([{ url: 'http://a' }], 1),
  });
  t.has(fate, { status: 'unknown', id: 'a', until: sent.expires, bytes: sent.bytes, error });
});

t.test('a node makes a block only if a question needs it, and one serves many questions', async (t) => {
  const blocksFor = async (ageMs: number, path: string, expiresInMs = 0) => {
    const now = Date.now();
    // The new block has the old time, as it would if this node's clock were ahead.
    let height = 0;
    let decided = () => {};
    const subscribe = (events: { onDecided(): void }) => ({ onDecided: decided } = events);
    const chain = { head: () => ({ height }), chainTime: () => now - ageMs, quorumTime: () => Date.now(), subscribe };
    const time = new ChainTime(chain as never, () => void turn().then(() => ++height && decided()));
    const ask = () => time.maybeAdvanceForQuery(path, Buffer.from(`${now + expiresInMs} 0 a`));
    assert.deepEqual([...(await Promise.all([ask(), ask()])), await ask()], [height, height, 0]);
    return height;
  };
  t.equal(await blocksFor(DAY_MS, 'synod/time'), 1);
  t.equal(await blocksFor(DAY_MS, 'synod/fate', -1_000), 1);
  t.equal(await blocksFor(DAY_MS, 'synod/fate', DAY_MS), 0, 'the expiry has not come');
  t.equal(await blocksFor(DAY_MS, 'synod/fate', -2 * DAY_MS), 0, 'the last block proves the expiry');
  t.equal(await blocksFor(DAY_MS, 'state'), 0);
  t.equal(await blocksFor(-DAY_MS, 'synod/time'), 0, 'the last block is recent');
});
