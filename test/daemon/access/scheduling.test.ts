// The order of the work inside one account, and its end with its owner.

import { setImmediate as turn } from 'node:timers/promises';
import t from 'tap';
import { QUEUE_MAX, TimeBudget } from '../../../daemon/access/budget.ts';
import { ABANDONED, RequestScope } from '../../../daemon/access/scheduling.ts';
import { deferred } from '../../../daemon/shared/deferred.ts';

/** The clock stands still, so no debt is paid. */
const newAccount = () => new TimeBudget({ isBusy: () => true, now: () => 0 }).accountOfAddress('balancer', 'http');

t.test('[BUD-7] a cheap connection overtakes an expensive one, and new connections starve neither', async (t) => {
  const shared = newAccount();
  const done = { greedy: 0, modest: 0, new: 0 };
  const read = async (name: keyof typeof done, micros: number, connection?: object) => {
    while (done.new < 300) {
      const account = shared.scopedTo(new RequestScope(connection ?? {}), 'read');
      await account.runExclusive(() => turn().then(() => account.charge(micros)));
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
  const owners = Array.from({ length: QUEUE_MAX + 2 }, () => new RequestScope({}));
  const jobs = owners.map((owner, at) =>
    shared
      .scopedTo(owner, 'read')
      .runExclusive(() => stall.promise.then(() => ran.push(at)))
      .catch((error) => error),
  );
  t.equal(await jobs.at(-1), ABANDONED);
  for (const owner of owners.slice(1, QUEUE_MAX)) owner.cancel();
  stall.resolve();
  await Promise.all(jobs);
  t.same(ran, [0, QUEUE_MAX]);

  const owner = new RequestScope({});
  const reads = shared.scopedTo(owner, 'read');
  reads.charge(1e9);
  const late = owner.withTimeout(
    1,
    reads.runWhenSolvent(() => t.fail('it has no time')),
  );
  t.same([reads.queuedSteps, await shared.runWhenSolvent(() => 'paid')], [1, 'paid']);
  await t.rejects(late, ABANDONED);
  t.equal(reads.queuedSteps, 0);
});
