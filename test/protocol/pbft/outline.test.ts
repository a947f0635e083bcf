// A backup's side of proposals that name bodies by reference. propose.test.ts has the primary's side.

import t from 'tap';
import { asReplicaId } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import { holdingsIn, offer, sized, submitted, traffic, unanswered } from '../../support/core/batches.ts';
import {
  candidates,
  connected,
  culprits,
  fetches,
  near,
  proposed,
  suspectedAfter,
  votes,
} from '../../support/core/pbft-kit.ts';
import { altered, codes, heard, referencesOf, type Solo, T } from '../../support/core/solo.ts';
import { outline } from '../../support/wire/fixtures.ts';

t.setTimeout(0);

const blockOf = (solo: Solo, ...sizes: number[]) => solo.block({ bundles: sizes.map((bytes) => sized(solo, bytes)) });

t.test("[BODY-7] an outline is the primary's prepare at once, and a proposal when its bodies are here", async (t) => {
  const solo = unanswered();
  const block = blockOf(solo, 1, 1);
  t.strictSame(codes(solo.hear(1, outline(block))), ['not-primary']);
  solo.hear(1, offer(block.bundles.slice(0, 1)));
  solo.hear(0, outline(block));
  t.strictSame([solo.prepares(), candidates(solo, 1).length], [[], 1]);
  solo.hear(2, offer(block.bundles.slice(1)));
  t.strictSame(solo.prepares(), ['0/1']);
  solo.all(...votes('prepare', block, 0, [1]));
  t.strictSame(solo.commits(), ['0/1']);

  const witness = unanswered();
  witness.hear(0, outline(block));
  t.strictSame(culprits(witness.hear(0, outline(altered(block, { proposer: asReplicaId(1) })))), [0]);
});

t.test('[BODY-7] references that do not match the header end the view', async (t) => {
  for (const indexes of [
    [1, 0],
    [0, 0],
    [0, 2],
  ]) {
    const solo = unanswered();
    const block = blockOf(solo, 1, 1);
    const bodies = [...block.bundles, sized(solo)];
    solo.hear(1, offer(bodies));
    solo.hear(0, { ...outline(block), references: referencesOf(indexes.map((at) => bodies[at]!)) });
    t.strictSame([solo.prepares(), solo.view], [[], '1?'], `${indexes}`);
  }
});

t.test('[BODY-7] an outline may carry some of its bodies', async (t) => {
  const solo = unanswered();
  const block = blockOf(solo, 1, 1);
  solo.hear(1, offer(block.bundles.slice(0, 1)));
  solo.hear(0, { ...outline(block), bundles: block.bundles.slice(1) });
  t.strictSame(solo.prepares(), ['0/1']);
});

t.test(
  '[BODY-7] missing bodies are asked of a voter, then of the primary, and then the block is fetched',
  async (t) => {
    const asked = (preparedBy: number[]) => {
      const solo = unanswered();
      const block = blockOf(solo, 1, 62_000);
      solo.hear(1, offer(block.bundles.slice(0, 1)));
      const when: string[] = [];
      let out = solo.all(heard(0, outline(block)), ...votes('prepare', block, 0, preparedBy));
      for (let ms = 0; ms <= 3.5 * T; ms += 50, out = solo.wait(50)) {
        for (const { to, offeredBy, lacked } of holdingsIn(out))
          when.push(`${ms}: ${lacked.length} of ${offeredBy}, to ${to}`);
        if (fetches(out).length > 0) return [...when, `${ms}: the block`];
      }
      return when;
    };
    // The first wait is T/8 and half a round trip. The others are T/4, a round trip, and two copies at 5 Mbit/s.
    t.strictSame(asked([]), ['250: 1 of 0, to 0', '950: 1 of 0, to 0', '1650: 1 of 0, to 0']);
    t.strictSame(asked([1, 2]), [
      '250: 1 of 1, to 1,0',
      '950: 1 of 0, to 0',
      '1650: 1 of 2, to 2,0',
      '1650: the block',
    ]);
  },
);

t.test('[BODY-7] a voter that has not answered is skipped for later blocks', async (t) => {
  const holderAfter = (ms: number) => {
    const solo = unanswered();
    const blocks = [1, 2, 3, 4].map(() => blockOf(solo, 1));
    const propose = (block: Block) => solo.all(heard(0, outline(block)), ...votes('prepare', block, 0, [1, 2]));
    propose(blocks[0]!);
    solo.wait(ms);
    solo.hear(2, offer(blocks[0]!.bundles));
    propose(blocks[3]!);
    return holdingsIn(solo.wait(250)).map(({ offeredBy }) => offeredBy);
  };
  t.strictSame([holderAfter(250), holderAfter(2 * T)], [[1], [2]]);
});

t.test(
  '[BODY-7] [PACE-1] withheld bodies gain the primary no time, whatever their size, and nor does a repeated outline',
  async (t) => {
    for (const [bytes, isHere] of [
      [1, false],
      [125_000, false],
      [125_000, true],
    ] as const) {
      const solo = near();
      const block = blockOf(solo, bytes);
      solo.hear(0, outline(block));
      t.equal(suspectedAfter(solo, 10 * T), null);
      solo.all(heard(0, outline(block)), ...(isHere ? [heard(1, offer(block.bundles))] : []));
      t.equal(suspectedAfter(solo, 6 * T), 5 * T);
    }
  },
);

t.test('[PACE-1] a block with a commit certificate waits no more, although its bodies are missing here', async (t) => {
  const solo = unanswered();
  const block = blockOf(solo, 1);
  solo.hear(0, outline(block));
  t.match(solo.core.explain().pace, { owedSince: solo.now });
  solo.all(...votes('commit', block));
  t.match(solo.core.explain(), { height: 0, pace: { owedSince: null } });
});

t.test('[PBFT-HB-2] a proposal is retransmitted as an outline', async (t) => {
  const solo = unanswered(0);
  const [block] = proposed(solo.all(...submitted(sized(solo))));
  solo.all(...votes('prepare', block!, 0, [1]));
  t.strictSame(traffic(solo.all(connected(2))), ['0 references to 2', 'outline of 1 to 2']);
  t.strictSame(traffic(solo.wait(T / 2)), ['outline of 1 to 2,3']);
});
