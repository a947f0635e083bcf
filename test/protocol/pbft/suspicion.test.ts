// When a PBFT replica suspects its primary, and when suspicions end a view. T is 500 ms.
// slow-primary.test.ts has whole clusters.

import t from 'tap';
import { asHeight, asView } from '../../../protocol/base/types.ts';
import { ack, flightIn, unanswered } from '../../support/core/batches.ts';
import {
  asking,
  bundle,
  catchUp,
  depose,
  disconnected,
  enter,
  install,
  lackBase,
  leave,
  leftAfter,
  near,
  proposals,
  replica,
  saysSuspects,
  stalled,
  suspectedAfter,
  suspicions,
  timeout,
  undecided,
} from '../../support/core/pbft-kit.ts';
import { history, type Solo, T } from '../../support/core/solo.ts';

t.setTimeout(0);

/** The allowance among near members. */
const ALLOWED = 0.6 * T;
const silentPrimary = { alive: [1, 2] };
const paceOf = (solo: Solo) => solo.core.explain().pace!;

/** The primary proposes a block, which is decided after `ms`. */
function round(solo: Solo, ms: number): void {
  const block = solo.block();
  solo.all(...proposals([block]));
  solo.wait(ms);
  solo.decide(block);
}

// ---- the allowance and the delay counter

/**
 * Returns a follower with an undecided block, whose peers 0, 1 and 2 have answered its first probe after these times.
 */
function measured(trips: readonly number[]): Solo {
  const solo = unanswered();
  solo.wait(T);
  solo.all(...proposals([solo.block()]));
  const flight = flightIn(solo.wait(100));
  const sentAt = solo.now;
  for (const [peer, ms] of [...trips.entries()].sort(([, a], [, b]) => a - b)) {
    solo.wait(sentAt + ms - solo.now);
    solo.hear(peer, ack(flight));
  }
  return solo;
}

function allowanceOf(solo: Solo): number {
  solo.wait(100);
  return paceOf(solo).allowedMs;
}

t.test('PACE-1: the allowance is T/4 and 3.5 round trips to the nearest quorum, between 0.6 T and 4 T', async (t) => {
  for (const [trips, ms] of [
    [[0, 0, 0], ALLOWED],
    [[100, 100, 100], T / 4 + 350],
    [[400, 100, 100], T / 4 + 350],
    [[10, 10, 300], ALLOWED],
    [[600, 600, 600], 4 * T],
  ] as const)
    t.equal(allowanceOf(measured(trips)), ms, `${trips}`);
  const busy = measured([0, 0, 0]);
  busy.all({ type: 'lag', ms: 10 });
  t.equal(allowanceOf(busy), ALLOWED + 40, 'a busy processor adds to it');
});

t.test(
  'PACE-1: slow votes lengthen the allowance up to the round trip to a far backup, but not to a far primary',
  async (t) => {
    const afterSlowVotes = (...trips: number[]) => {
      const solo = measured(trips);
      solo.wait(4 * T);
      solo.decide(solo.chain[0]!.block);
      return allowanceOf(solo);
    };
    t.strictSame([afterSlowVotes(10, 10, 200), afterSlowVotes(200, 10, 10)], [T / 4 + 700, ALLOWED]);
  },
);

t.test('PACE-1: if more than f members were deposed within 120 T, the allowance is 4 T', async (t) => {
  const solo = measured([0, 0, 0]);
  depose(solo);
  enter(solo, 1);
  t.equal(allowanceOf(solo), ALLOWED);
  depose(solo, [0, 2]);
  enter(solo, 2);
  t.equal(allowanceOf(solo), 4 * T);
  solo.wait(117 * T);
  t.equal(allowanceOf(solo), 4 * T);
  solo.wait(2 * T);
  t.equal(allowanceOf(solo), ALLOWED);
});

t.test('PACE-1: a replica counts no wait while it is behind, or sees no quorum', async (t) => {
  const isOwed = (begin: (solo: Solo) => unknown) => {
    const solo = replica();
    solo.all(bundle(solo));
    begin(solo);
    solo.all();
    return paceOf(solo).owedSince !== null;
  };
  t.ok(isOwed(() => {}));
  t.ok(
    isOwed((solo) => solo.hear(0, solo.status({ height: asHeight(100) }))),
    'only the primary claims to be ahead',
  );
  t.notOk(isOwed((solo) => solo.wait(50, { ahead: { height: asHeight(100) } })));
  t.notOk(isOwed((solo) => solo.all(disconnected(1), disconnected(2))));
});

t.test(
  'PBFT-VC-1: a standstill is suspected after the timeout and the allowance, whatever else is proposed',
  async (t) => {
    for (const name of ['an accepted block', 'a missing base']) {
      const solo = near();
      undecided[name]!(solo);
      t.equal(suspectedAfter(solo, T), null, name);
      const { view } = solo.core.explain();
      solo.all(...proposals([solo.block()], view));
      t.equal(suspectedAfter(solo, T), ALLOWED + 50, name);
    }
  },
);

t.test('PACE-1: a fetched block or state is progress, and a proposal below it waits no more', async (t) => {
  for (const take of [catchUp, install]) {
    const solo = near();
    const blocks = history(solo, 6);
    solo.all(...proposals(blocks.slice(5)));
    solo.wait(200);
    take(solo, blocks.slice(0, 4));
    solo.all();
    t.equal(paceOf(solo).owedSince, solo.now);
  }
  const solo = replica();
  const blocks = history(solo, 2);
  solo.all(...proposals(blocks.slice(1)));
  catchUp(solo, blocks);
  solo.all(...proposals(blocks.slice(1)));
  t.equal(paceOf(solo).owedSince, null);
});

t.test(
  'PACE-2: the delay counter adds the late time, subtracts half of the other time, and is empty in a new view',
  async (t) => {
    const solo = near();
    round(solo, ALLOWED + 1_000);
    t.match(paceOf(solo), { lateMs: 1_000, lateMsMax: 15 * T - ALLOWED });
    solo.wait(400);
    t.equal(paceOf(solo).lateMs, 800);
    round(solo, ALLOWED + 500);
    t.equal(paceOf(solo).lateMs, 800 - ALLOWED / 2 + 500);
    enter(solo, 1);
    t.equal(paceOf(solo).lateMs, 0);
  },
);

t.test('STALL-1, PACE-2: an own stall is taken off the delay counter', async (t) => {
  const solo = near();
  round(solo, ALLOWED + 1_000);
  solo.all(stalled('disk', 400));
  t.equal(paceOf(solo).lateMs, 600);
});

// ---- suspicions

t.test('PBFT-VC-1: a primary that proposes nothing is suspected after the timeout and the allowance', async (t) => {
  const solo = near();
  solo.all(bundle(solo));
  t.equal(suspectedAfter(solo, 3 * T), T + ALLOWED + 50);

  const gap = near();
  undecided['a proposal above a gap']!(gap);
  t.equal(suspectedAfter(gap, 3 * T), T + ALLOWED + 50, 'a proposal above a gap does not count');
});

t.test(
  'PBFT-VC-7: a replica that suspects alone goes on voting, and withdraws a timeout after its reason',
  async (t) => {
    const solo = replica();
    t.equal(suspectedAfter(solo, 2 * T, silentPrimary), T + 50);
    solo.all(...suspicions(solo, [1]));
    t.equal(leftAfter(solo, 4 * T, { alive: [2] }), null);
    solo.decide(solo.block());
    t.strictSame(solo.prepares(), ['0/1']);
    solo.wait(T - 200);
    t.ok(saysSuspects(solo.wait(200)));
    t.notOk(saysSuspects(solo.wait(200)));
  },
);

t.test('PBFT-VC-7: a replica joins f + 1 suspicions at once, and leaves the view with a quorum', async (t) => {
  const solo = replica({ n: 7, self: 6 });
  const after = (peer: number) => [saysSuspects(solo.all(...suspicions(solo, [peer]))), solo.view];
  t.strictSame([1, 2, 2, 3].map(after), [
    [false, '0'],
    [false, '0'],
    [false, '0'],
    [true, '0'],
  ]);
  t.equal(after(4)[1], '1?');
});

t.test('PBFT-VC-7: a flag counts in its view and for two timeouts, and a view-change counts as a flag', async (t) => {
  const viewAfter = (first: (solo: Solo) => unknown, ms = 0) => {
    const solo = replica();
    first(solo);
    solo.wait(ms, { alive: [0] });
    solo.all(...suspicions(solo, [2]));
    return solo.view;
  };
  const flag = (solo: Solo) => solo.all(...suspicions(solo, [1]));
  t.strictSame([viewAfter(flag, 2 * T), viewAfter(flag, 2 * T + 1)], ['1?', '0']);
  t.equal(
    viewAfter((solo) => solo.hear(1, solo.status({ suspects: true, view: asView(4) }))),
    '0',
  );
  t.equal(
    viewAfter((solo) => [flag(solo), solo.hear(1, solo.status())]),
    '0',
    'withdrawn',
  );
  t.equal(
    viewAfter((solo) => solo.all(...asking(9, [1])), 4 * T),
    '1?',
  );
});

// ---- views that fail

t.test(
  'PBFT-VC-4: the timeout doubles after f failed views, up to 16 T, and decided blocks bring it back',
  async (t) => {
    const solo = replica();
    depose(solo);
    t.equal(timeout(solo), T);
    solo.all(...asking(1));
    const timeouts = [5, 9, 13, 17, 21].map((view) => {
      suspectedAfter(solo, 20 * T);
      solo.all(...asking(view));
      return timeout(solo) / T;
    });
    t.strictSame(timeouts, [2, 4, 8, 16, 16]);
    // With nothing to wait for, the first heartbeat would shorten the timeout too.
    solo.all(bundle(solo));
    enter(solo, 28);
    const decides = () => {
      solo.decide(solo.block(), 28);
      return timeout(solo) / T;
    };
    t.strictSame([decides(), decides(), decides()], [2, 1, 1]);
  },
);

t.test(
  'PBFT-VC-4: a new primary is timed from when a quorum asks for its view, and only with a quorum in sight',
  async (t) => {
    const solo = measured([100, 100, 100]);
    leave(solo);
    solo.all(...asking(1, [2]));
    t.equal(suspectedAfter(solo, 4 * T), null);
    solo.all(...asking(5, [1]));
    t.equal(suspectedAfter(solo, 4 * T), T + 100 + 50, 'the timeout and a round trip');
    t.equal(solo.view, '1?');
    solo.all(...suspicions(solo, [2]));
    t.equal(solo.view, '2?');

    const cutOff = replica();
    cutOff.all(...asking(1), disconnected(0), disconnected(1));
    t.equal(suspectedAfter(cutOff, 4 * T), null);
  },
);

t.test('PBFT-VC-4: a view has failed even if its standstill ended just before the suspicions met', async (t) => {
  const solo = near();
  for (const view of [4, 8]) {
    enter(solo, view);
    const block = solo.block();
    solo.all(...proposals([block], view));
    suspectedAfter(solo, 2 * T);
    solo.decide(block, view);
    solo.all(...suspicions(solo));
    solo.all(bundle(solo));
  }
  t.equal(timeout(solo), 2 * T);
});

t.test('PBFT-VC-4: suspicions do not end a view that no quorum has asked for', async (t) => {
  const solo = replica();
  leave(solo);
  t.equal(leftAfter(solo, 4 * T, { ahead: { suspects: true } }), null);
});

t.test('PBFT-VC-4: a heartbeat shortens the timeout only in an active view in which nothing waits', async (t) => {
  const after = (begin: (solo: Solo) => unknown, peers: Parameters<Solo['wait']>[1] = {}) => {
    const solo = replica();
    depose(solo);
    solo.all(...asking(1));
    for (const view of [5, 9, 13]) {
      suspectedAfter(solo, 20 * T);
      solo.all(...asking(view));
    }
    begin(solo);
    solo.wait(T, peers);
    return timeout(solo) / T;
  };
  t.equal(
    after((solo) => enter(solo, 16)),
    1,
  );
  t.equal(
    after(() => {}),
    8,
  );
  t.equal(
    after((solo) => [solo.all(bundle(solo)), enter(solo, 16)]),
    8,
  );
  t.equal(
    after((solo) => lackBase(solo, 16)),
    8,
  );
  const leads = (solo: Solo) => solo.all(...asking(15));
  t.equal(after(leads), 1);
  t.equal(after(leads, { ahead: { active: false } }), 8, 'the primary of a view that no quorum has entered');
});

// ---- views that end without a fault

/** Replica 2 says that it can vote only in a later view. */
const waiting = (solo: Solo) => solo.hear(2, solo.status({ view: asView(1_000_000), active: false, voting: false }));

t.test(
  'PBFT-VC-6: a member that waits for a later view is followed after 8 T, by one view, and once in 64 T',
  async (t) => {
    const solo = replica();
    waiting(solo);
    t.equal(suspectedAfter(solo, 9 * T, { alive: [0, 1] }), 8 * T + 50);
    solo.all(...suspicions(solo, [0, 1]));
    t.equal(solo.view, '1?');
    enter(solo, 1);
    t.equal(suspectedAfter(solo, 65 * T, { alive: [0, 1] }), 64 * T);
  },
);

t.test('PBFT-VC-6: the 8 T start again with each view, and when the member has been back', async (t) => {
  for (const interrupt of [
    (solo: Solo) => enter(solo, 4),
    (solo: Solo) => solo.hear(2, solo.status({ voting: false })),
    (solo: Solo) => solo.hear(2, solo.status({ view: asView(9) })),
  ]) {
    const solo = replica();
    waiting(solo);
    solo.wait(T, { alive: [0] });
    interrupt(solo);
    waiting(solo);
    t.equal(suspectedAfter(solo, 9 * T, { alive: [0] }), 8 * T + 50);
  }
});

t.test('PBFT-VC-6: a member that asks only this replica gets one view change in 64 T too', async (t) => {
  const solo = replica();
  waiting(solo);
  t.not(suspectedAfter(solo, 9 * T, { alive: [0, 1] }), null);

  // The liar tells only the primary that it suspects too. So the primary sees a quorum first, and gives its view up.
  solo.all(...asking(1, [0]));
  t.equal(solo.view, '1?');
  enter(solo, 1);
  t.equal(suspectedAfter(solo, 65 * T, { alive: [0, 1] }), 64 * T);
});

t.test('PBFT-VC-6: a primary that resigns starts the 64 T, but only just after a suspicion of a backup', async (t) => {
  const isFollowedAfter = (withdrawnMs: number) => {
    const solo = replica();
    solo.all(...suspicions(solo, [1]));
    solo.hear(1, solo.status());
    solo.wait(withdrawnMs);
    solo.all(...asking(1, [0]));
    enter(solo, 1);
    waiting(solo);
    return suspectedAfter(solo, 9 * T, { alive: [0, 1] }) !== null;
  };
  t.strictSame([50, 3 * T].map(isFollowedAfter), [false, true]);
});

t.test('PBFT-VC-6: any view change without a fault starts the 64 T, and a deposition does not', async (t) => {
  const isFollowedAfter = (change: (solo: Solo) => unknown) => {
    const solo = replica();
    change(solo);
    enter(solo, 1);
    waiting(solo);
    return suspectedAfter(solo, 9 * T, { alive: [0, 1] }) !== null;
  };
  t.strictSame([depose, (solo: Solo) => solo.all(...suspicions(solo))].map(isFollowedAfter), [true, false]);
});

t.test(
  'PBFT-VC-8: after a view change without a fault, a primary that was blamed before is suspected at once',
  async (t) => {
    const isSuspected = (
      before: (solo: Solo) => unknown,
      view = 4,
      end = (solo: Solo): unknown => solo.all(...suspicions(solo, [0, 2])),
    ) => {
      const solo = near();
      before(solo);
      solo.all(...suspicions(solo));
      enter(solo, 1);
      end(solo);
      return saysSuspects(enter(solo, view));
    };
    const silence = (ms: number) => (solo: Solo) => solo.wait(ms, silentPrimary);
    const lateness = (ms: number) => (solo: Solo) => {
      round(solo, ALLOWED + ms + 2 * T);
      solo.wait(4 * T);
    };
    t.strictSame([isSuspected(silence(T / 2)), isSuspected(silence(T / 2 + 1))], [false, true]);
    t.strictSame(
      [isSuspected(lateness(1_800)), isSuspected(lateness(1_801))],
      [false, true],
      'a quarter of the delay counter',
    );
    t.notOk(isSuspected(silence(T), 2), 'another primary');
    t.notOk(
      isSuspected(silence(T), 4, (solo) => depose(solo, [0, 2])),
      'after a fault each member gets its turn',
    );
  },
);

t.test('PBFT-VC-8: a deposed member that has led without a suspicion is not skipped again', async (t) => {
  const solo = replica();
  depose(solo);
  enter(solo, 4);
  solo.all(...suspicions(solo));
  t.equal(solo.view, '5?');
  t.notOk(saysSuspects(enter(solo, 8)));
});
