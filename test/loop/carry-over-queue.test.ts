// Bundles on their way from the mempool of one epoch into that of the next one.

import t from 'tap';
import { native } from '../../crypto/native.ts';
import { CarryOverQueue } from '../../daemon/loop/carry-over-queue.ts';
import { LOOP_LIMITS } from '../../daemon/loop/limits.ts';
import { SimClient } from '../../lab/sim/users/clients.ts';
import { keyPair } from '../../lab/sim/world/signatures.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { text } from '../support/core/cluster-world.ts';
import { EpochWorld } from '../support/core/epoch-world.ts';
import { eventually } from '../support/eventually.ts';

const { epoch: to, genesis } = new EpochWorld();
const clientOf = (name: string) => new SimClient(genesis, name, 1, keyPair(name));

/** The native implementation, if each check took a whole turn of the loop. */
const slow: typeof native = {
  ...native,
  verify: (...of) => {
    for (const began = performance.now(); performance.now() - began <= LOOP_LIMITS.turnMsMax;);
    return native.verify(...of);
  },
};
const turn = () => new Promise((resolve) => setImmediate(resolve));

t.test(
  '[EPO-15] [CFT-W-2] after crash-fault mode the mempool is checked in turns, and sessions keep their order',
  async (t) => {
    const client = clientOf('alice');
    const bundles = Array.from({ length: 6 }, (_, i) => client.bundle([text(`${i}`)]));
    const [, , forged] = bundles as [SignedBundle, SignedBundle, SignedBundle];
    bundles[2] = { ...forged, signature: new Uint8Array(64).fill(1) };
    const submitted: SignedBundle[] = [];
    const refused: string[] = [];
    const carryOver = new CarryOverQueue({
      refuse: (_, code) => refused.push(code),
      now: () => performance.now(),
      defer: setImmediate,
    });
    const submit = (bundle: SignedBundle) => submitted.push(bundle) > 0;
    carryOver.begin(bundles.slice(0, 5), 'raft', { to, crypto: slow, submit });
    t.equal(submitted.length, 1, 'the loop is free after one');
    t.ok(carryOver.tryEnqueue(bundles[5]!, to.protocol));
    await turn();
    t.ok(carryOver.hasWaitingBundles);
    // The next epoch ends, too, before all have been checked.
    carryOver.begin([], to.protocol, { to, crypto: slow, submit });
    await eventually('all bundles are checked', () => !carryOver.hasWaitingBundles);
    t.strictSame(
      submitted,
      [0, 1, 3, 4, 5].map((i) => bundles[i]),
    );
    t.strictSame(refused, ['bundle-invalid']);
  },
);

t.test('[EPO-15] more bundles than fit in one turn are carried over, unless the replica makes no room', async (t) => {
  const client = clientOf('bob');
  const bundles = Array.from({ length: 5 }, (_, i) => client.bundle([text(`${i}`)]));
  let room = 2;
  const refused: string[] = [];
  const carryOver = new CarryOverQueue({
    refuse: (_, code) => refused.push(code),
    now: () => performance.now(),
    defer: setImmediate,
  });
  carryOver.begin(bundles, 'pbft', { to, crypto: native, submit: () => room-- > 0 });
  t.strictSame(refused, []);
  room = 2;
  await turn();
  t.strictSame(refused, []);
  room = 0;
  await turn();
  t.strictSame(refused, ['mempool-full']);
  t.notOk(carryOver.hasWaitingBundles);
});
