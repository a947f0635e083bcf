// The pauses between retries.

import t from 'tap';
import { Backoff, backoffMs, withJitter } from '../../client/net/backoff.ts';

const limits = { firstMs: 50, maxMs: 300 };

t.test('a pause doubles up to its cap, until a reset', async (t) => {
  const backoff = new Backoff(limits);
  const pauses = Array.from({ length: 5 }, () => backoff.takePauseMs());
  t.strictSame(pauses, [50, 100, 200, 300, 300]);
  t.equal(backoffMs(limits, 5_000), 300, 'a long outage does not overflow');

  backoff.reset();
  t.equal(backoff.pauseMs, 50);
});

t.test('jitter keeps a pause in its upper half', async (t) => {
  const pauses = [0, 0.5, 1].map((random) => withJitter(100, () => random));
  t.strictSame(pauses, [50, 75, 100]);
});
