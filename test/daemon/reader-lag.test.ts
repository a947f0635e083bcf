// Tests when a reader counts as lagging, with clocks that the test sets. e2e/reader-lag.test.ts has real readers.

import t from 'tap';
import { TOKENS_MAX } from '../../daemon/access/tokens.ts';
import { LAGGING_MS, markInBlock, ReaderLags, type ReaderToken, SILENT_MS } from '../../daemon/telemetry/reader-lag.ts';
import { bundleOf, FakeReplica } from '../support/sockets/gateway-world.ts';

const ledger = { name: 'ledger', clientKey: 'aa' };

/** The clocks stand at the time of block 1, which has a user's transactions. */
async function setUp(isTokenValid = (_: ReaderToken) => true) {
  const replica = await FakeReplica.open();
  const clock = { ms: 0 };
  const lags = new ReaderLags({ replica, isTokenValid, now: () => clock.ms });
  await replica.decide([[bundleOf()]]);
  replica.quorumTime = () => replica.blocks[0]!.block.header.time + clock.ms;
  return { replica, clock, lags };
}

t.test('HTTP-15: a block that was decided during an empty page is unread, and one in the page is not', async (t) => {
  const { clock, lags } = await setUp();
  clock.ms = 7;
  lags.recordProgress(ledger, { emptyThrough: 0 });
  t.match(lags.collectLags(), [{ token: 'ledger', transactions: 2, ms: 7 }]);
  lags.recordProgress(ledger, { emptyThrough: 1 });
  t.match(lags.collectLags(), [{ transactions: 0, ms: 0 }]);
});

t.test('the warning begins with an old transaction, and ends after a long silence', async (t) => {
  const { replica, clock, lags } = await setUp();
  lags.recordProgress(ledger, { emptyThrough: 0 });
  await replica.decide([[bundleOf()]]);
  const isLaggingAt = (ms: number) => {
    clock.ms = ms;
    return lags.collectLags()[0]?.isLagging;
  };

  t.strictSame([LAGGING_MS, LAGGING_MS + 1, SILENT_MS].map(isLaggingAt), [false, true, false]);
  t.match(lags.collectLags(), [{ ms: SILENT_MS }], 'the lag stays, and is that of the oldest block');
  lags.recordProgress(ledger, { oldestUnread: markInBlock(replica.blocks[0]!.block.header) });
  t.ok(isLaggingAt(SILENT_MS), 'a reader that asks and stays behind is lagging again');
});

t.test('revoked tokens do not pile up at a node that nobody scrapes', async (t) => {
  const dropped = new Set<string>();
  const { lags } = await setUp(({ clientKey }) => {
    dropped.add(clientKey);
    return false;
  });
  for (let i = 0; i < 3 * TOKENS_MAX; i++) lags.recordProgress({ name: 'old', clientKey: `${i}` }, { emptyThrough: 1 });
  t.ok(dropped.size >= 2 * TOKENS_MAX);
});
