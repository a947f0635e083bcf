// A member's part in a linearizable read: which height it answers, and when. The simulator checks whole quorums.

import t from 'tap';
import { READS_PENDING_MAX } from '../../../protocol/base/bounds.ts';
import { enter, proposals, quarantined, replica, restart, votes } from '../../support/core/pbft-kit.ts';
import { type Step, T } from '../../support/core/solo.ts';

const read = (id: number): Step => ({ type: 'read', id });

/** Returns a replica that has sent its commit for block 1, and has not decided that block. */
function committed() {
  const solo = replica();
  const block = solo.block();
  const { lock } = solo.all(...proposals([block]), ...votes('prepare', block));
  return { solo, block, lock };
}

t.test('FRESH-1: a read waits for the blocks that had a commit before it, and for no later block', async (t) => {
  t.strictSame(replica().all(read(1)).reads, [{ id: 1, height: 0 }]);
  const { solo, block } = committed();
  t.strictSame(solo.all(read(1)).reads, [], 'another replica may have given a receipt');
  const later = solo.block();
  t.strictSame(solo.all(...proposals([later]), ...votes('prepare', later)).reads, []);
  t.strictSame(solo.all(...votes('commit', block)).reads, [{ id: 1, height: 1 }]);
});

t.test('FRESH-1: a restart forgets no commit, and a replica in quarantine answers nothing', async (t) => {
  const { solo, block, lock } = committed();
  const again = restart(solo, { lock });
  t.strictSame(again.all(read(1)).reads, []);
  t.strictSame(again.all(...votes('commit', block)).reads, [{ id: 1, height: 1 }]);
  t.strictSame(quarantined().all(read(1)).reads, [{ id: 1, refused: 'read-unconfirmed' }]);
});

t.test('FRESH-1: a view that drops the block ends the wait, and a view that keeps the block does not', async (t) => {
  const dropped = committed().solo;
  dropped.all(read(1));
  t.strictSame(enter(dropped, 1).reads, [{ id: 1, height: 0 }], 'a quiet chain would never decide that height');
  const { solo, lock } = committed();
  solo.all(read(1));
  t.strictSame(enter(solo, 1, { prepared: lock }).reads, []);
});

t.test('FRESH-1: waiting reads are bounded in number and in time', async (t) => {
  const { solo } = committed();
  const { reads } = solo.all(...Array.from({ length: READS_PENDING_MAX + 1 }, (_, id) => read(id)));
  t.strictSame(reads, [{ id: READS_PENDING_MAX, refused: 'reads-full' }]);
  solo.now += 4 * T;
  t.equal(solo.all().reads.filter((each) => 'refused' in each).length, READS_PENDING_MAX);
});
