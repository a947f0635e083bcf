// Tests the SDK's choice of a near member:
// the rules with a clock of their own, and the whole client against fake replicas.

import t from 'tap';
import { NearMemberSelector } from '../../client/submit/nearest.ts';
import { eventually } from '../support/eventually.ts';
import { cluster, mine } from '../support/sockets/fake-replicas.ts';
import { text } from '../support/wire/fixtures.ts';

t.setTimeout(0);

const settings = { nearMs: 20, suspicionMs: 60_000 };
const at = (distanceMs: number | null, trusted = true) => ({ distanceMs, trusted });

t.test('the nearest trusted member is chosen, unless the primary is about as near', async (t) => {
  const chosen = (primary: ReturnType<typeof at>, ...others: ReturnType<typeof at>[]) => {
    const nearest = new NearMemberSelector(settings);
    nearest.maybeChooseMember(primary, [primary, ...others], 300, 0);
    return nearest.member?.distanceMs;
  };
  t.equal(chosen(at(100), at(30), at(2), at(10)), 2);
  t.equal(chosen(at(100), at(2, false), at(null), at(39)), 39);
  t.equal(chosen(at(100), at(40)), undefined);
  t.equal(chosen(at(20), at(0.1)), undefined);
  t.equal(chosen(at(null), at(0.1)), undefined, 'the primary is not measured yet');
});

t.test('a member that is slow, silent or gone is given up, for longer each time', async (t) => {
  const primary = at(100);
  const near = at(2);
  const nearest = new NearMemberSelector(settings);
  const isChosenAt = (now: number) => {
    nearest.maybeChooseMember(primary, [near, at(3)], 300, now);
    return nearest.member !== null;
  };
  isChosenAt(0);
  nearest.maybeDropMember(375, 600, 0);
  t.equal(nearest.member, near, 'within both limits');
  nearest.maybeDropMember(376, 0, 0);
  t.same([59_999, 60_000].map(isChosenAt), [false, true], 'slow on average; no other member takes its place');
  nearest.maybeDropMember(300, 601, 61_000);
  t.same([180_999, 181_000].map(isChosenAt), [false, true], 'one bundle is late');
  near.trusted = false;
  nearest.maybeDropMember(300, 0, 301_000);
  t.same([360_999, 361_000].map(isChosenAt), [false, true], 'after good service the pause is short again');
});

t.test('a client leaves a far primary, and returns if the near member drops bundles', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const primary = replicas[0]!;
  const near = replicas[2]!;
  for (const replica of replicas)
    if (replica !== near) replica.onHead = (api) => setTimeout(() => api.send(replica.head()), 200);
  near.onSubmit = (api, bundle) => api.admission(bundle, 'pooled');
  const client = await connect({ nearMs: 20, suspicionMs: 86_400_000 });
  await eventually('every replica has been polled several times', () =>
    replicas.every(({ heard }) => heard.length > 3),
  );
  const names: string[] = [];
  const submit = () => client.submit(text(String(names.push(String(names.length + 1)))));
  // Retries would take a minute, and go to other members too.
  while (near.submitted.length === 0) await submit();
  for (let i = 0; i < 5; i++) await submit();
  t.same(mine(log), names);
  t.same(
    replicas.map(({ submitted }) => submitted.length),
    [names.length, 0, 1, 0],
    'the near member got one bundle, and no more',
  );
  t.ok(primary.submitted[0]?.sequence === 1 && near.submitted[0]!.sequence > 1, 'the primary is measured first');
});

t.test('a near member that serves well gets the bundles, until the view changes', async (t) => {
  const { log, replicas, events, connect } = await cluster(t);
  const primary = replicas[0]!;
  const near = replicas[2]!;
  for (const replica of replicas)
    if (replica !== near) replica.onHead = (api) => setTimeout(() => api.send(replica.head()), 200);
  const client = await connect({ nearMs: 20 });
  await eventually('every replica has been polled several times', () =>
    replicas.every(({ heard }) => heard.length > 3),
  );
  // The clock jumps, so that no busy machine makes the near member as slow as this receipt.
  const now = performance.now.bind(performance);
  primary.onSubmit = (api, bundle) => {
    t.capture(performance, 'now', () => now() + 5_000);
    primary.admit(api, bundle);
  };
  for (const name of ['a', 'b', 'c']) await client.submit(text(name));
  log.view = 1;
  await eventually('the client learns view 1', () => events.includes('view 1'));
  await client.submit(text('d'));
  t.same(
    replicas.map(({ submitted }) => submitted.map(({ sequence }) => sequence)),
    [[1], [4], [2, 3], []],
  );
});
