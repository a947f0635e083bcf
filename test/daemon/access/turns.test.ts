// The order of the work inside one account, and its end with its owner.

import { setImmediate as turn } from 'node:timers/promises';
import t from 'tap';
import { Budget, QUEUE_MAX } from '../../../daemon/access/budget.ts';
import { ABANDONED, Owner } from '../../../daemon/access/turns.ts';
import { deferred } from '../../../daemon/deferred.ts';

/** The clock stands still, so no debt is paid. */
const newAccount = () => new Budget({ isBusy: () => true, now: () => 0 }).ofAddress('balancer', 'http');

t.test('[BUD-7] a cheap connection overtakes an expensive one, and new connections starve neither', async (t) => {
  const shared = newAccount();
  const done = { greedy: 0, modest: 0, new: 0 };
  const read = async (name: keyof typeof done, micros: number, connection?: object) => {
    while (done.new < 300) {
      const account = shared.for(new Owner(connection ?? {}), 'read');
      await account.run(() => turn().then(() => account.charge(micros)));
      done[name] += 1;
    }
  };
  await Promise.all([read('greedy', 100, {}), read('modest', 10, {}), read('new', 10), read('new', 10)]);
  t.ok(done.greedy > 5 && done.modest > 5 * done.greedy, JSON.stringify(done));
});

t.test('[BUD-7] a full queue refuses at once, drops the work of those who leave, and delays no payment', async (t) => {
  const shared = newAccount();
  const stall = deferred<void>();
  const ran: number[] = [];
  const owners = Array.from({ length: QUEUE_MAX + 2 }, () => new Owner({}));
  const jobs = owners.map((owner, at) =>
    shared
      .for(owner, 'read')
      .run(() => stall.promise.then(() => ran.push(at)))
      .catch((error) => error),
  );
  t.equal(await jobs.at(-1), ABANDONED);
  for (const owner of owners.slice(1, QUEUE_MAX)) owner.leave();
  stall.resolve();
  await Promise.all(jobs);
  t.same(ran, [0, QUEUE_MAX]);

  const owner = new Owner({});
  const reads = shared.for(owner, 'read');
  reads.charge(1e9);
  const late = owner.within(
    1,
    reads.inTurn(() => t.fail('it has no time')),
  );
  t.same([reads.waiting, await shared.inTurn(() => 'paid')], [1, 'paid']);
  await t.rejects(late, ABANDONED);
  t.equal(reads.waiting, 0);
});
