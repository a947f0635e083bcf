// The check of a repeat against its first attempt, with a real ledger and without a network.
// SYNOD_SEED repeats the simulation.
// Suite: long, every Node.

import assert from 'node:assert/strict';
import t from 'tap';
import { Ledger, TestChain } from '../../apps/ledger/index.ts';
import { seededRandom } from '../../cli/app/blocks.ts';
import { ClientError } from '../../client/errors.ts';
import {
  hashSignerAndId,
  ID_KEY_PREFIX,
  type IdBucket,
  parseIdBucket,
  toBitString,
} from '../../client/ledger/id-bucket.ts';
import { requireSafeAttempt } from '../../client/ledger/safe-repeat.ts';
import type { Signed } from '../../client/ledger/user-transaction.ts';
import { UserKey } from '../../keys/user-key.ts';

const HALF_HOUR_MS = 1_800_000;
const HOUR_MS = 2 * HALF_HOUR_MS;
const DAY_MS = 24 * HOUR_MS;
const alice = new UserKey(new Uint8Array(32).fill(2));

class Plain extends Ledger<string> {
  apply() {}
}

/** Returns a chain that forgets ids after a day by default. */
const forgetfulChain = (ledger: Plain) => Object.assign(new TestChain(ledger), { keepsIds: false });

/** Takes unsigned JSON, which saves the time of the signatures. */
class Unsigned extends Plain {
  override read = (bytes: Uint8Array): Signed => JSON.parse(Buffer.from(bytes).toString());
}

t.test('[FATE-11] a repeat is sent only if its id is kept until it expires', async (t) => {
  const chain = forgetfulChain(new Plain());
  const firstAttemptAt = chain.time;
  const send = () => chain.as(alice).send({}, { id: 'a', firstAttemptAt, lifetimeMs: HOUR_MS });
  const paid = { status: 'applied', number: 0 };
  t.has(send(), paid);
  chain.time += DAY_MS;
  t.has(send(), paid);

  const refusal = { code: 'repeat-unsafe', details: { id: 'a', unusedSince: firstAttemptAt + 1 } };
  chain.time += 1;
  t.throws(send, refusal, 'the id is still kept, but not until the expiry');
  chain.time += DAY_MS;
  chain.block();
  t.throws(send, refusal, 'the id is forgotten');
});

t.test('[FATE-11] a ledger without a safe time still takes a repeat that expires in the first hour', async (t) => {
  const chain = new TestChain(Object.assign(new Plain(), { safeRepeatMs: () => 0 }));
  const firstAttemptAt = chain.time + HALF_HOUR_MS;
  const send = () => chain.as(alice).send({}, { id: 'a', firstAttemptAt, lifetimeMs: HOUR_MS });
  t.match([send(), send()], [{ number: 0 }, { number: 0 }]);
  chain.time += 1;
  t.throws(send, { code: 'repeat-unsafe' });
});

t.test('[FATE-11] an old order is sent if the ledger proves it unpaid', async (t) => {
  const chain = forgetfulChain(new Plain());
  const send = (id: string, firstAttemptAt: number) => chain.as(alice).send({}, { id, firstAttemptAt });
  const forgottenAt = chain.time;
  send('forgotten', forgottenAt);
  chain.time += 365 * DAY_MS;
  chain.block();
  t.throws(() => send('a', forgottenAt + HALF_HOUR_MS), { code: 'repeat-unsafe' });
  t.has(send('a', forgottenAt + HALF_HOUR_MS + 1), { status: 'applied' });
});

t.test('[FATE-11] a first attempt is a time that the chain has nearly reached, and needs an id', async (t) => {
  const chain = forgetfulChain(new Plain());
  const send = (options: object) => chain.as(alice).send({}, options);
  t.throws(() => send({ id: 'a', firstAttemptAt: chain.time + HALF_HOUR_MS + 1 }), { code: 'first-attempt-ahead' });
  t.has(send({ id: 'a', firstAttemptAt: chain.time + HALF_HOUR_MS }), { status: 'applied' });
  t.has(send({ id: 'b', firstAttemptAt: 0 }), { status: 'applied' }, 'a new ledger has forgotten nothing');

  const invalid = { code: 'option-invalid', details: { option: 'firstAttemptAt' } };
  for (const firstAttemptAt of [null, Number.NaN, -1, `${chain.time}`, new Date(chain.time)])
    t.throws(() => send({ id: 'c', firstAttemptAt }), invalid);
  t.throws(() => send({ firstAttemptAt: chain.time }), invalid);
});

interface SimulatedOrder {
  readonly id: string;
  /** The time of the first attempt by the chain's clock, and by the user's. */
  readonly beganAt: number;
  readonly firstAttemptAt: number;
}

interface OldState {
  readonly time: number;
  readonly buckets: readonly IdBucket[];
}

/** Returns the attempt's bytes, or the code of its refusal. */
function attemptWith(order: SimulatedOrder, { time, buckets }: OldState, lifetimeMs: number): Buffer | string {
  const attempt = { ...order, signer: 'a', start: time, expires: time + lifetimeMs, body: {} };
  const bits = toBitString(hashSignerAndId(attempt));
  try {
    requireSafeAttempt(attempt, buckets.find(({ prefix }) => bits.startsWith(prefix))!);
    return Buffer.from(JSON.stringify(attempt));
  } catch (error) {
    if (error instanceof ClientError) return error.code;
    throw error;
  }
}

const LEDGERS = {
  quiet: { ordersPerBlock: 1, safeMs: [2 * HOUR_MS] },
  'quiet, with no safe time': { ordersPerBlock: 1, safeMs: [0] },
  busy: { ordersPerBlock: 10, safeMs: [2 * HOUR_MS] },
  'busy, with a safe time that changes': { ordersPerBlock: 10, safeMs: [0, 0, HOUR_MS, 4 * HOUR_MS] },
};

for (const [name, { ordersPerBlock, safeMs }] of Object.entries(LEDGERS))
  t.test(`[FATE-11] a simulation with wrong clocks, old states and attempts that are held back: ${name}`, async (t) => {
    const seed = process.env.SYNOD_SEED ?? '1';
    t.comment(`SYNOD_SEED=${seed}`);
    const random = seededRandom(seed);
    const pick = <Item>(items: readonly Item[]) => items[random(items.length)]!;
    const ledger = Object.assign(new Unsigned(), { safeRepeatMs: () => pick(safeMs) });
    const chain = new TestChain(ledger);
    const orders: SimulatedOrder[] = [];
    const states: OldState[] = [];
    const signed: Buffer[] = [];
    const paid = new Set<string>();
    const seen = new Set<string>();

    for (let height = 1; height <= 150; height++) {
      // All times lie within a few milliseconds of a half hour, so that they meet at the edges.
      const toHalfHour = HALF_HOUR_MS - (chain.time % HALF_HOUR_MS);
      chain.time += random(30) === 0 ? toHalfHour + 4 * HOUR_MS : pick([0, 0, 1, toHalfHour]);

      // The liar orders any attempts, old or new, in any order.
      const ordered = signed.length === 0 ? [] : Array.from({ length: 40 }, () => pick(signed.slice(-pick([30, 200]))));
      for (const { id } of chain.block(ordered)) {
        assert.ok(!paid.has(id!), `${id} is paid twice`);
        paid.add(id!);
      }
      const buckets = ledger.state.scan({ prefix: ID_KEY_PREFIX }).map(([, text]) => parseIdBucket(`"${text}"`));
      states.push({ time: chain.time, buckets });

      for (let left = ordersPerBlock; left > 0; left--) {
        const clockAheadMs = pick([0, 0, HALF_HOUR_MS, -HALF_HOUR_MS, HALF_HOUR_MS + 1, 3 * HOUR_MS, -3 * HOUR_MS]);
        orders.push({ id: `${orders.length}`, beganAt: chain.time, firstAttemptAt: chain.time + clockAheadMs });
      }
      for (let left = 30; left > 0; left--) {
        const order = pick(orders.slice(-ordersPerBlock * pick([1, 10, 40])));
        const state = pick(states.slice(-pick([1, 1, 8])));
        const result = attemptWith(order, state, pick([0, HALF_HOUR_MS, HOUR_MS]));
        if (typeof result !== 'string') signed.push(result);
        seen.add(typeof result === 'string' ? result : `sent, ${paid.has(order.id) ? 'paid' : 'unpaid'}`);

        const isClockGood = Math.abs(order.firstAttemptAt - order.beganAt) <= HALF_HOUR_MS;
        const isPromised = chain.time <= order.beganAt + Math.min(...safeMs);
        const isPlainlySafe = isClockGood && isPromised && state.time >= order.beganAt;
        if (isPlainlySafe) assert.notEqual(typeof result, 'string', `${order.id} is refused as ${result}`);
      }
    }
    t.same([...seen].sort(), ['first-attempt-ahead', 'repeat-unsafe', 'sent, paid', 'sent, unpaid']);
  });
