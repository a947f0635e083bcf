// [SEG-4] Both APIs deny a bundle only if checked data shows its absence. The search for that has a bounded cost.
// Suite: long.

import t from 'tap';
import { toHex } from '../../../crypto/bytes.ts';
import { TimeBudget } from '../../../daemon/access/budget.ts';
import { ABANDONED, RequestScope } from '../../../daemon/access/scheduling.ts';
import { ALL_HEIGHTS, BundleSearch } from '../../../daemon/gateway/bundle-search.ts';
import type { Hash } from '../../../protocol/base/types.ts';
import { column, keys } from '../../../storage/layout.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import { eventually } from '../../support/eventually.ts';
import { MemoryDisk } from '../../support/memory-disk.ts';
import { bundleOf, world } from '../../support/sockets/gateway-world.ts';
import { described } from '../../support/sockets/openapi.ts';
import { chain, decided, digestsOf, options } from '../../support/storage-compliance.ts';

t.setTimeout(0);

const everything = { heights: [ALL_HEIGHTS], direction: 'down' } as const;
const HEIGHT = 2;
const damages: Record<string, (disk: MemoryDisk, digest: Hash) => unknown> = {
  'its index entry is lost': () => {},
  "its block's list is lost too": (disk) => disk.lose(keys.bundles(HEIGHT)),
  "its block's list is damaged too": (disk) => disk.flipBit(keys.bundles(HEIGHT), 9),
};

for (const [index, [name, damage]] of Object.entries(damages).entries())
  t.test(`an ordered bundle is not denied if ${name}`, async (t) => {
    const { replica, url, client } = await world(t);
    const bundle = bundleOf('paid');
    const { digest } = bundle;
    await replica.decide([[], [bundle], ...Array.from({ length: 140 }, () => [bundleOf()])]);
    await replica.decide([[bundleOf()]]);
    replica.disk.lose(keys.bundle(digest));
    damage(replica.disk, digest);
    const isReadable = index === 0;

    const { status } = await described(`${url}/v1/bundles/${toHex(digest)}?above=0&expiresAt=1`);
    t.equal(status, isReadable ? 200 : 503, 'at the location of a 202');

    const user = await client();
    replica.verdict = () => 'expired';
    user.submit(bundle);
    t.has(await user.admission(), { code: isReadable ? 'known' : 'busy' }, 'if the bundle is sent again');

    const asker = await client();
    asker.send({ kind: 'query-bundle', question: 1, digest });
    const answer = await asker.next('receipts').catch(() => null);
    t.equal(answer?.receipts.length ?? asker.closedWith, isReadable ? 1 : 'log-read-failed', 'in a query');
  });

t.test('a block without bundles has no list, and that is no damage', async (t) => {
  const { replica, url } = await world(t);
  await replica.decide([[], [bundleOf()], []]);
  const { body } = await described(`${url}/v1/bundles/${'ab'.repeat(32)}?above=0&expiresAt=1`);
  t.has(body.error, { code: 'bundle-expired' });
});

t.test(
  'the search of a long log without segments is charged, ends with its owner, and reads a list once',
  async (t) => {
    const blocks = chain(10_001, { bytes: 1 });
    const records = blocks.map((block) => [block, decided(block)]);
    const kv = new MemoryDisk().open();
    const { log } = await openLogStore(kv, options());
    await log.write(records.slice(0, -1).flat());

    let lists = 0;
    const getMany = kv.getMany.bind(kv);
    kv.getMany = (wanted) => {
      lists += wanted.filter((key) => key[0] === column.bundles).length;
      return getMany(wanted);
    };

    // The clock stands still, so no debt is paid.
    const owner = new RequestScope({});
    const account = new TimeBudget({ isBusy: () => true, now: () => 0 }).accountOfAddress('a', 'http').scopedTo(owner);
    const search = new BundleSearch(log);
    const absent = digestsOf(0)[0]!;
    const abandoned = search.findHeight(absent, everything, account).catch((error) => error);
    await eventually('the search waits for its time account', () => account.queuedSteps > 0);
    owner.cancel();
    t.equal(await abandoned, ABANDONED);
    t.ok(lists < 10_000, `it has read ${lists} lists`);

    t.equal((await search.findHeight(absent, everything)).height, undefined);
    await log.write(records.at(-1)!);
    t.equal((await search.findHeight(absent, everything)).height, undefined);
    t.equal(lists, 10_001);
  },
);
