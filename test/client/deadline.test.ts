// The rule that all readers share. test/daemon/remote/deadlines.test.ts tries each reader.

import t from 'tap';
import { AdaptiveDeadline, queryAllWithRetry } from '../../client/net/deadline.ts';

/** Returns the deadline after each of so many misses. */
function afterMisses(deadline: AdaptiveDeadline, count: number, sourceCount?: number): number[] {
  return Array.from({ length: count }, () => {
    deadline.recordMiss(sourceCount);
    return deadline.ms;
  });
}

t.test('[NET-8] a missed deadline doubles, up to its cap', async (t) => {
  t.same(afterMisses(new AdaptiveDeadline(100, 500), 4), [200, 400, 500, 500]);
  t.equal(afterMisses(new AdaptiveDeadline(1_000), 30).at(-1), 600_000);
  t.same(afterMisses(new AdaptiveDeadline(900, 500), 1), [900], "the cap does not shorten a caller's own timeout");
});

t.test('[NET-8] in a network of any size, f liars in a row gain a factor of about 10 at most', async (t) => {
  for (let f = 1; 3 * f + 1 <= 128; f++) {
    const deadline = new AdaptiveDeadline(1_000);
    afterMisses(deadline, f, 3 * f + 1);
    t.ok(deadline.factor < 10.1, `f = ${f}`);
  }
});

t.test('[NET-8] only two fast turns in a row restore the first deadline', async (t) => {
  const afterTurns = (...waits: readonly (number | 'miss')[]) => {
    const deadline = new AdaptiveDeadline(100);
    afterMisses(deadline, 3);
    for (const wait of waits) wait === 'miss' ? deadline.recordMiss() : deadline.recordSuccess(wait);
    return deadline.ms;
  };
  t.equal(afterTurns(200, 200), 100);
  t.equal(afterTurns(0), 800, "a liar's one turn");
  t.equal(afterTurns(0, 201, 0), 800);
  t.equal(afterTurns(0, 'miss', 0), 1_600);
});

t.test('[NET-8] nodes that are asked at once get a retry only while most of them are late', async (t) => {
  /** Each node is the time that it needs. Returns the deadlines that each node has had. */
  const deadlinesOf = async (...nodes: readonly number[]) => {
    const had = nodes.map((): number[] => []);
    const ask = async (index: number, timeoutMs: number) => {
      had[index]!.push(timeoutMs);
      return timeoutMs < nodes[index]!;
    };
    await queryAllWithRetry([...nodes.keys()], new AdaptiveDeadline(1, 8), ask, (isLate) => isLate);
    return had.map((each) => each.join(' '));
  };
  t.same(await deadlinesOf(4, 4, 4, 1), ['1 2 4', '1 2 4', '1 2 4', '1']);
  t.same(await deadlinesOf(1, 1, Infinity, Infinity), ['1', '1', '1', '1'], 'silent liars');
  t.same(await deadlinesOf(2, 2, 2, Infinity), ['1 2', '1 2', '1 2', '1 2'], 'a silent liar and a thin link');
  t.same(await deadlinesOf(Infinity), ['1 2 4 8']);
});
