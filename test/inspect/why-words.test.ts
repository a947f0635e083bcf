// Tests every sentence of `synod why` and `synod why`, and the answers of /v1/explain. Also runs both commands
// against HTTP APIs that lie, are slow, or are unreachable. why.test.ts creates the stalled states.
// Suite: long.

import { createServer, type Server } from 'node:http';
import t from 'tap';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { RecentRefusals } from '../../daemon/gateway/recent-refusals.ts';
import { openapiText } from '../../daemon/http/routes.ts';
import { DiagnosisRoutes, type DiagnosisRoutesParts } from '../../daemon/http/why.ts';
import type { NetworkOverview } from '../../daemon/inspect/reports/feed.ts';
import { FeedRing } from '../../daemon/inspect/reports/feed-ring.ts';
import { OverviewBuilder } from '../../daemon/inspect/reports/overview.ts';
import { admissionTexts, describeBundle, describeHeight } from '../../daemon/inspect/subject.ts';
import type { Action, Cause, CauseCode } from '../../daemon/inspect/why/causes.ts';
import { actionForCause, diagnose } from '../../daemon/inspect/why/diagnosis.ts';
import { diagnoseNetwork } from '../../daemon/inspect/why/network.ts';
import type { Report } from '../../daemon/inspect/why/schema.ts';
import { PBFT_VOCABULARY } from '../../daemon/inspect/why/vocabulary.ts';
import {
  createFormatter,
  describeAction,
  describeCause,
  describePeer,
  describePosition,
  describeWait,
  type Formatter,
  formatDuration,
  joinMemberNames,
  replicaHeadline,
} from '../../daemon/inspect/why/words.ts';
import type { ReplicaPort } from '../../daemon/ports.ts';
import type { Hash, Height, ReplicaId } from '../../protocol/base/types.ts';
import { asHash, asHeight, asMillis, asReplicaId, asView } from '../../protocol/base/types.ts';
import type { AdmissionCode } from '../../protocol/chain/bundle.ts';
import type { Explanation, Wait } from '../../protocol/explanation.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { selfReport } from '../support/core/why-cluster.ts';
import { synod } from '../support/program.ts';
import { context } from '../support/sockets/gateway-world.ts';
import * as fx from '../support/wire/fixtures.ts';

// Processes are slow to start on a busy machine.
t.setTimeout(0);

const ids = (...numbers: number[]): ReplicaId[] => numbers.map(asReplicaId);
const names = ['north', 'south', 'east', 'west'];
const at = asMillis(1_000_000);
const ago = (ms: number) => asMillis(at - ms);
const formatter: Formatter = {
  at,
  vocabulary: PBFT_VOCABULARY,
  nameOf: (id) => names[id]!,
  heardAt: (id) => (id === 3 ? null : ago(1_500 * id)),
};
const calm = (self = 0): Explanation => fx.calm(asReplicaId(self), at);
const report = (change: Partial<Explanation> = {}, more: Partial<Report> = {}): Report => ({
  explanation: { ...calm(), ...change },
  draining: false,
  writingMs: 0,
  ...more,
});
const counts = { have: 2, need: 3, of: 4 };
const h = asHeight;

const sentences: readonly (readonly [Cause, string])[] = [
  [{ code: 'draining', who: ids(0), since: null }, 'north is shutting down'],
  [
    {
      code: 'quarantine',
      stage: 'standing',
      who: ids(3),
      since: ago(3_000),
      height: h(7),
      view: asView(0),
      have: 1,
      need: 3,
      from: ids(1, 2),
    },
    'west has not voted for 3.0 s, because it does not know what its key has signed; 1 of the 3 required replicas have reported their progress, missing south and east',
  ],
  [
    {
      code: 'quarantine',
      stage: 'readmission',
      who: ids(3),
      since: ago(3_000),
      height: h(40),
      view: asView(0),
      have: 0,
      need: 1,
      from: [],
    },
    'west has not voted for 3.0 s, because it does not know what its key has signed; it votes again when block 40 is decided',
  ],
  [
    {
      code: 'quarantine',
      stage: 'view',
      who: ids(3),
      since: ago(3_000),
      height: h(40),
      view: asView(9),
      have: 0,
      need: 1,
      from: [],
    },
    'west has not voted for 3.0 s, because it does not know what its key has signed; it votes again when the others have entered view 9',
  ],
  [
    { code: 'no-quorum', who: ids(2, 3), since: ago(3_000), ...counts },
    '2 of 4 replicas answer, 3 are needed; east was last seen 3.0 s ago, west was never seen',
  ],
  [
    { code: 'working-set', who: ids(0, 2), from: [], since: ago(7_000) },
    'nothing can be ordered for 7.0 s until north or east is back: only the latest working set knows what was chosen',
  ],
  [
    { code: 'working-set', who: ids(0), from: ids(0), since: ago(7_000) },
    'nothing can be ordered for 7.0 s until north promises: only the latest working set knows what was chosen; north answers and has not promised',
  ],
  [
    { code: 'view-change', stage: 'asked', who: ids(3), since: ago(40), view: asView(2), ...counts },
    'no view is active for 40 ms: 2 of 4 replicas ask for view 2, 3 are needed; west answers and has not asked',
  ],
  [
    { code: 'view-change', stage: 'asked', who: [], since: ago(40), view: asView(2), ...counts },
    'no view is active for 40 ms: 2 of 4 replicas ask for view 2, 3 are needed',
  ],
  [
    { code: 'view-change', stage: 'opening', who: ids(2), since: ago(300_000), view: asView(2), ...counts },
    'no view is active: east has not opened view 2 for 5 min',
  ],
  [
    { code: 'view-change', stage: 'opening', who: [], since: ago(30), view: asView(2), ...counts },
    'no view is active: view 2 is being opened for 30 ms',
  ],
  ...(
    [
      ['leader', [], 2, 'no leader is reachable for 1.5 s: 2 of 4 replicas say so, 3 must for one to be elected'],
      ['leader', [], 3, 'no leader is reachable for 1.5 s: 3 of 4 replicas say so, enough to start an election'],
      [
        'leader',
        [0],
        1,
        'north reaches no leader for 1.5 s, and others do: 1 of 4 replicas says so, 3 must for another to be elected',
      ],
      [
        'promise',
        [0, 3],
        2,
        'no leader is elected: east is a candidate in view 6 and has 2 of 4 promises for 1.5 s, 3 are needed; north and west answer and have not promised',
      ],
      [
        'vote',
        [3],
        2,
        'no leader is elected: east is a candidate in view 6 and has 2 of 4 votes for 1.5 s, 3 are needed; west answers and has not voted',
      ],
      [
        'vote',
        [],
        1,
        'no leader is elected: east is a candidate in view 6 and has 1 of 4 votes for 1.5 s, 3 are needed',
      ],
      [
        'noted',
        [1],
        1,
        'nothing new is ordered before the working set of ballot 6 is noted by all its members, and by 3 of 4 replicas for 1.5 s: 1 has done so; south answers and has not noted it',
      ],
    ] as const
  ).map(([stage, who, have, words]): [Cause, string] => [
    {
      code: 'view-change',
      stage,
      who: ids(...who),
      since: ago(1_500),
      view: asView(6),
      ...counts,
      have,
    },
    words,
  ]),
  [
    { code: 'member-away', who: ids(1), since: ago(1_500), have: 6, need: 5, of: 7 },
    'south was last seen 1.5 s ago; 6 of 7 answer, 5 are needed',
  ],
  [
    { code: 'catching-up', who: ids(3), from: ids(1), since: ago(40), height: h(12), to: h(340), chunks: null },
    'west is catching up: at height 12 of 340, asks south, last made progress 40 ms ago',
  ],
  [
    {
      code: 'catching-up',
      who: ids(3),
      from: [],
      since: null,
      height: h(0),
      to: h(340),
      chunks: { have: 3, need: 257 },
    },
    'west is catching up: at height 0 of 340 (3 of 257 chunks of a checkpoint)',
  ],
  [
    { code: 'behind', who: ids(3), from: ids(0, 1), since: ago(5_000), height: h(12), to: h(340), chunks: null },
    'west is behind: at height 12 of 340, and no data has arrived for 5.0 s; north and south answer and are ahead',
  ],
  [
    { code: 'behind', who: ids(3), from: ids(1), since: ago(5_000), height: h(12), to: h(340), chunks: null },
    'west is behind: at height 12 of 340, and no data has arrived for 5.0 s; south answers and is ahead',
  ],
  [
    { code: 'behind', who: ids(3), from: [], since: ago(5_000), height: h(12), to: h(340), chunks: null },
    'west is behind: at height 12 of 340, and no data has arrived for 5.0 s; no replica that is ahead answers',
  ],
  [
    { code: 'block-missing', who: ids(3), from: ids(0, 1, 2), since: ago(900), height: h(7) },
    'west lacks the certified block 7 for 900 ms; north, south and east signed for it',
  ],
  [{ code: 'block-missing', who: ids(3), from: [], since: null, height: h(7) }, 'west lacks the certified block 7'],
  [
    {
      code: 'batch-missing',
      stage: 'lacking',
      who: ids(1, 2),
      since: ago(900),
      batch: 'ab'.repeat(16),
      primary: ids(0)[0]!,
      height: h(7),
      owner: null,
    },
    'block 7 has waited for 900 ms for the batch abababab, which south and east lack; its owner is unknown, and the primary north has named it',
  ],
  [
    {
      code: 'batch-missing',
      stage: 'spreading',
      who: ids(1),
      since: null,
      batch: 'ab'.repeat(16),
      primary: ids(0)[0]!,
      height: h(7),
      owner: ids(3)[0]!,
    },
    'block 7 has waited for the batch abababab, which has reached too few members for a vote of south; its owner is west',
  ],
  [{ code: 'disk-slow', who: ids(1), since: null, ms: 2_000 }, 'the disk of south is slow: a synced write takes 2.0 s'],
  [
    { code: 'disk-slow', who: ids(1, 2), since: null, ms: 2_000 },
    'the disks of south and east are slow: a synced write takes 2.0 s',
  ],
  [
    { code: 'asks-alone', who: ids(1), since: null, view: asView(4) },
    'only south asks for view 4, and does not vote meanwhile',
  ],
  [
    { code: 'clock-off', who: ids(3), since: null, offMs: 12_000 },
    'the clock of west is 12.0 s ahead of those of the others; block timestamps follow the other clocks',
  ],
  [
    { code: 'clock-off', who: ids(2, 3), since: null, offMs: 12_000 },
    'the clocks of east and west differ from those of the others; block timestamps follow the other clocks',
  ],
  [
    { code: 'proposal-misdated', who: ids(3), since: null, height: h(7), offMs: -12_000 },
    'block 7, as west proposes it, is 12.0 s behind the clocks, so nobody votes for it',
  ],
  [
    { code: 'votes-missing', phase: 'prepare', who: ids(2, 3), since: ago(700), height: h(7), ...counts },
    'block 7 has 2 of 4 prepares for 700 ms, 3 are needed; east and west answer and have not voted',
  ],
  [
    { code: 'votes-missing', phase: 'commit', who: ids(3), since: ago(700), height: h(7), ...counts },
    'block 7 has 2 of 4 commits for 700 ms, 3 are needed; west answers and has not voted',
  ],
  [
    { code: 'votes-missing', phase: 'promise', who: ids(3), since: ago(700), height: h(7), ...counts },
    'block 7 has 2 of 4 promises for 700 ms, 3 are needed; west answers and has not promised',
  ],
  [
    { code: 'proposal-missing', who: ids(0), since: ago(300), height: h(5), bundles: 3 },
    '3 bundles wait, and block 5 has not come from north, the primary, for 300 ms',
  ],
  [
    { code: 'proposal-missing', who: ids(0), since: ago(300), height: h(5), bundles: 1 },
    '1 bundle waits, and block 5 has not come from north, the primary, for 300 ms',
  ],
  [
    { code: 'checkpoint-missing', who: ids(3), since: ago(4_000), height: h(64), ...counts },
    'nothing is proposed before the checkpoint at 64, which has 2 of 4 signatures for 4.0 s, 3 are needed; west answers and has not signed',
  ],
  [
    { code: 'primary-silent', who: ids(0), since: ago(320), view: asView(4) },
    'north, the primary of view 4, has sent no message for 320 ms',
  ],
  [
    {
      code: 'primary-slow',
      who: ids(0),
      since: ago(320),
      view: asView(4),
      lateMs: 600,
      lateMsMax: 1_000,
    },
    'north, the primary of view 4, lets bundles wait too long: it was late for 600 ms, and at 1.0 s it is suspected',
  ],
  [
    { code: 'leader-suspected', who: ids(0), since: null, view: asView(4), from: ids(0, 2), need: 3, stage: 'stuck' },
    'north, the leader of view 4, is suspected by east and itself, because work waits too long; no block is decided, and it steps down if 3 other members suspect it',
  ],
  [
    { code: 'stalled', who: ids(0), since: ago(320), what: 'disk', ms: 4_000 },
    'the disk of north itself took 4.0 s, 320 ms ago: that delay is not counted against other members',
  ],
  [
    { code: 'stalled', who: ids(0), since: ago(320), what: 'loop', ms: 700 },
    'north itself stalled for 700 ms, 320 ms ago (event loop): that delay is not counted against other members',
  ],
  [
    { code: 'member-away', who: ids(1), since: ago(1_500), have: 3, need: 3, of: 4 },
    'south was last seen 1.5 s ago; 3 of 4 answer, 3 are needed',
  ],
  [
    { code: 'throttled', who: ids(2), since: null },
    "the messages of east cost more than a member's share, and are throttled",
  ],
  [
    { code: 'damaged', who: ids(2), since: null, part: 'log', what: 'body 7: checksum', at: 0, isHealed: false },
    'the log of east is damaged (body 7: checksum)',
  ],
  [
    { code: 'log-pinned', who: ids(2), since: null, stage: 'durable', height: 7 },
    'the log of east exceeds its limits, because the application has not stored the blocks above height 7',
  ],
  [{ code: 'uplink-full', who: ids(2), since: null }, 'the uplink of east is full'],
  [{ code: 'uplink-full', who: ids(1, 2), since: null }, 'the uplinks of south and east are full'],
  [
    { code: 'uplink-slow', who: ids(2), since: null, mbit: 1.94, needMbit: 5 },
    'the uplink of east carries only 1.9 Mbit/s, and `uplinkMbit` is 5',
  ],
  [{ code: 'not-voting', who: ids(2), since: ago(90_000) }, 'east answers and does not vote for 90.0 s'],
  [{ code: 'not-voting', who: ids(1, 2), since: null }, 'south and east answer and do not vote'],
  [
    { code: 'two-proposals', who: ids(0), since: ago(300), height: h(7), from: ids(2, 3) },
    'north, the primary, has proposed two blocks for height 7: east and west vote for another one',
  ],
  [
    { code: 'duplicate-process', who: ids(0), since: null, addresses: ['10.0.0.1', '\u001b'] },
    'two processes use the key of north, at 10.0.0.1 and ?',
  ],
  [
    { code: 'proven-faulty', who: ids(0), since: null },
    'north is proven faulty: the proof is two signed statements that contradict each other (`synod audit evidence`)',
  ],
  [
    { code: 'disk-low', who: ids(1), since: null, lowMax: 1 },
    'the disk of south is nearly full; with 2 such disks, submissions are refused',
  ],
  [
    { code: 'application', who: ids(1), since: null, stage: 'diverged', height: 7 },
    'the application of south differs from the others, first seen at height 7',
  ],
  [
    { code: 'application', who: ids(1, 2), since: null, stage: 'failed', height: 7 },
    'the application of south and east has failed, and is restarted',
  ],
  [
    { code: 'app-slow', who: [asReplicaId(1)], since: null, ms: 4_000 },
    'the application is slow at south: work waits 4.0 s for it',
  ],
  [{ code: 'unproved', who: [asReplicaId(1)], since: null }, 'too few members sign the state of south'],
  [{ code: 'not-signing', who: [asReplicaId(1)], since: null }, 'south answers and has not signed the state recently'],
  [
    { code: 'app-split', who: ids(3), since: null, height: 7, groups: [ids(0, 1, 2), ids(3)], without: [], need: 3 },
    'the application of west differs from those of north, south and east, first seen at height 7',
  ],
  [
    { code: 'app-missing', who: ids(2, 3), since: null, ...counts },
    'no state can ever be certified: east and west run no application, and 3 of 4 members must run one',
  ],
  [
    { code: 'app-code', who: ids(1), since: null },
    "the application's code at south differs from that of the others, and the chain names no application",
  ],
  [
    { code: 'recording-missing', who: ids(1), since: null },
    'no report comes from south, but the peers receive messages from it',
  ],
  [
    { code: 'cut-off', who: ids(0), since: ago(9_000), have: 3, need: 3, of: 4 },
    'north runs and does not reach a quorum for 9.0 s; the others do, 3 of 4',
  ],
  [
    { code: 'split', who: ids(2, 3), since: ago(9_000), have: 4, need: 3, of: 4, groups: [ids(0, 1), ids(2, 3)] },
    '4 of 4 replicas run, and no 3 of them reach each other for 9.0 s: {north and south} {east and west}',
  ],
  [
    { code: 'link-down', who: ids(0, 3), since: null, pairs: [[asReplicaId(0), asReplicaId(3)]] },
    'north and west cannot reach each other',
  ],
  [
    { code: 'observer-cut-off', who: ids(4), since: null, have: 2, need: 3, of: 4 },
    'this observer accepts no transactions: 2 of 4 members answer it, 3 are needed, and no source reaches them',
  ],
  [{ code: 'unreachable', who: ids(0, 1, 2, 3), since: null }, 'north, south, east and west cannot be reached'],
];

t.test('one member cannot frame another, or plant an address', async (t) => {
  const told = (...claims: [by: number, address: string][]) => {
    const asked = claims.map(([by, address]) => {
      const claim = { replica: 3, addresses: [address, address] };
      return { replica: ids(by)[0]!, report: { ...report({}), duplicates: [claim, claim] } };
    });
    const { causes } = diagnoseNetwork({ members: 4, quorum: 3, asked });
    return causes.flatMap(({ cause }) => (cause.code === 'duplicate-process' ? [[cause.who, cause.addresses]] : []));
  };
  t.strictSame(told([0, 'planted']), []);
  t.strictSame(told([0, 'planted'], [0, 'planted']), []);
  t.strictSame(told([0, 'planted'], [1, 'real'], [2, 'real']), [[[3], ['real']]]);
});

t.test('each cause in words, and each has an action or none on purpose', async (t) => {
  for (const [cause, words] of sentences) t.equal(describeCause(cause, formatter), words, cause.code);
  const told = new Set(sentences.map(([{ code }]) => code));
  const every: Record<CauseCode, string | null> = {
    draining: null,
    quarantine: 'look',
    'no-quorum': 'start',
    'observer-cut-off': 'connect',
    'working-set': 'start',
    'view-change': 'look',
    'catching-up': 'wait',
    behind: 'look',
    'block-missing': 'look',
    'batch-missing': 'look',
    'disk-slow': 'disk',
    'asks-alone': 'look',
    'disk-low': 'free',
    application: 'rebuild',
    'log-pinned': 'store',
    damaged: 'repair',
    'app-split': 'rebuild',
    'app-missing': 'run',
    'app-code': 'code',
    'app-slow': 'look',
    unproved: 'look',
    'not-signing': 'look',
    'clock-off': 'clock',
    'proposal-misdated': 'wait',
    'votes-missing': 'look',
    'proposal-missing': 'wait',
    'checkpoint-missing': 'look',
    'primary-silent': 'wait',
    'primary-slow': 'wait',
    'leader-suspected': 'look',
    stalled: 'disk',
    'member-away': 'start',
    throttled: 'look',
    'uplink-full': 'widen',
    'uplink-slow': 'uplink',
    'not-voting': 'look',
    'two-proposals': 'wait',
    'proven-faulty': 'replace',
    'duplicate-process': 'stop',
    'recording-missing': 'look',
    'cut-off': 'connect',
    split: 'connect',
    'link-down': 'connect',
    unreachable: 'start',
  };
  t.strictSame([...told].sort(), Object.keys(every).sort(), 'every code has its sentence here');
  for (const code of told) {
    const [cause] = sentences.find(([each]) => each.code === code)!;
    t.equal(actionForCause(cause)?.code ?? null, every[code as CauseCode], code);
  }
  const ofSeveral: readonly CauseCode[] = [
    'app-missing',
    'app-code',
    'not-signing',
    'recording-missing',
    'asks-alone',
    'cut-off',
    'split',
    'unreachable',
  ];
  const ofOne = [...told].filter((code) => !ofSeveral.includes(code));
  t.strictSame(
    [...JSON.parse(openapiText()).components.schemas.Cause.properties.code.enum].sort(),
    ofOne.sort(),
    'openapi.json has them',
  );
});

t.test('each action in words', async (t) => {
  const cases: readonly (readonly [Action['code'], readonly ReplicaId[], number, string])[] = [
    [
      'start',
      ids(2, 3),
      1,
      "bring back east or west; `synod why` in a node's folder quotes its last fatal error; if one runs, it hangs or its network is broken",
    ],
    [
      'start',
      ids(2),
      1,
      "bring back east; `synod why` in a node's folder quotes its last fatal error; if one runs, it hangs or its network is broken",
    ],
    [
      'start',
      ids(1, 2, 3),
      2,
      "bring back any 2 of south, east and west; `synod why` in a node's folder quotes its last fatal error; if one runs, it hangs or its network is broken",
    ],
    ['connect', ids(0), 1, 'fix the network between north and the others'],
    ['look', ids(2, 3), 1, 'look at the log of east or west'],
    ['disk', ids(1), 1, 'look at the disk of south: a vote is sent only when it is durable'],
    ['clock', ids(1), 1, 'set the clock of south (NTP)'],
    ['submit', ids(1), 0, 'submit transactions if the network is idle: new blocks end the quarantine'],
    ['wait', ids(1), 0, 'nothing yet: this will resolve itself, or another cause will appear'],
  ];
  for (const [code, who, count, words] of cases) t.equal(describeAction({ code, who, count }, formatter), words);
});

t.test('[NET-8] an observer that is behind does not say that the members are silent', async (t) => {
  const observer = createFormatter(report({ self: asReplicaId(4), peers: [] }).explanation, names);
  t.equal(
    describeCause(
      { code: 'behind', who: ids(4), from: [], since: null, height: h(0), to: h(60), chunks: null },
      observer,
    ),
    'this node is behind: at height 0 of 60, and no data has arrived; its connection is too slow for the next blocks, or its source withholds them',
  );
});

t.test('headlines, waits, peers, ages', async (t) => {
  const { explanation } = report({ height: h(9), view: asView(2), primary: asReplicaId(2) });
  const mine = createFormatter(explanation, names);
  t.equal(
    replicaHeadline(diagnose({ ...report(), explanation }), explanation, mine),
    'healthy: 4 of 4 vote; 1 more may fail; idle at height 9 in view 2 under east',
  );
  const draining = report({}, { draining: true });
  t.equal(replicaHeadline(diagnose(draining), draining.explanation, mine), 'shutting down: north is shutting down');
  const wait = (what: Wait['what']): Wait => ({
    what,
    height: h(7),
    view: asView(3),
    have: 1,
    need: 3,
    missing: ids(2, 3),
    since: ago(100),
  });
  t.equal(
    describeWait(wait('commit'), formatter),
    'commit for block 7: 1 of 3 needed, missing east and west, for 100 ms',
  );
  t.equal(
    describeWait(wait('new-view'), formatter),
    'new-view for view 3: 1 of 3 needed, missing east and west, for 100 ms',
  );
  const between = { ...explanation, waits: [wait('view-change')] };
  t.equal(describePosition(between, formatter), 'at height 9, asking for view 3');
  t.equal(describeWait(wait('vote'), formatter), 'vote for view 3: 1 of 3 needed, missing east and west, for 100 ms');
  t.equal(
    describeWait(wait('phase-1'), formatter),
    'phase-1 for block 7: 1 of 3 needed, missing east and west, for 100 ms',
  );
  t.equal(
    describeWait(wait('leader'), formatter),
    'leader: none is reachable, as 1 say and 3 must, missing east and west, for 100 ms',
  );
  const leaderless = { ...explanation, waits: [wait('leader')] };
  t.equal(describePosition(leaderless, formatter), 'at height 9, without a leader');
  const running = { ...explanation, waits: [wait('promise'), wait('leader')] };
  t.equal(describePosition(running, formatter), 'at height 9, asking for view 3');
  const peer = { ...explanation.peers[0]!, heardAt: ago(40), heard: 'prepare', height: h(3) };
  t.equal(describePeer(peer, formatter), 'south: prepare 40 ms ago, at height 3 in view 0');
  t.equal(
    describePeer({ ...peer, connected: false }, formatter),
    'south: prepare 40 ms ago, at height 3 in view 0, not connected',
  );
  t.equal(
    describePeer({ ...peer, votes: { heard: 14, of: 16, silentSince: null } }, formatter),
    'south: prepare 40 ms ago, at height 3 in view 0, 14 of 16 votes received',
  );
  t.equal(describePeer({ ...peer, heardAt: null }, formatter), 'south: no message was ever received');
  t.strictSame([-5, 0, 999, 1_000, 119_900, 120_000, 7_200_000, 400_000_000].map(formatDuration), [
    '0 ms',
    '0 ms',
    '999 ms',
    '1.0 s',
    '119.9 s',
    '2 min',
    '2 h',
    '5 days',
  ]);
  const many = Array.from({ length: 40 }, (_, id) => asReplicaId(id));
  t.match(joinMemberNames(many, { nameOf: (id) => `n${id}` }), /^n0, n1, .*, n11 and 28 more$/, 'a list has its bound');
  t.equal(joinMemberNames([], formatter), 'nobody');
});

t.test('untrusted names and kinds are printed as printable ASCII, within bounds', async (t) => {
  const evil = `\u001b[31mred\r\n\u202eevil${'x'.repeat(500)}`;
  const { explanation } = report();
  const hostile = createFormatter(explanation, [evil, evil, evil, evil]);
  for (const [cause] of sentences) t.match(describeCause(cause, hostile), /^[\x20-\x7e]*$/, cause.code);
  const words = describePeer({ ...explanation.peers[0]!, heard: evil }, hostile);
  t.match(words, /^[\x20-\x7e]{1,400}$/);
});

t.test('a peer answers if it is connected and sent a message within two timeouts', async (t) => {
  const peers = (change: Partial<Explanation['peers'][number]>) =>
    calm().peers.map((peer) => (peer.replica === 1 ? { ...peer, ...change } : peer));
  const away = (change: Partial<Explanation['peers'][number]>) => diagnose(report({ peers: peers(change) })).causes;
  t.strictSame(away({ heardAt: ago(1_000) }), [], 'two timeouts are no silence');
  t.match(away({ heardAt: ago(1_001) }), [{ code: 'member-away', who: [1], have: 3, need: 3, of: 4 }]);
  t.match(away({ connected: false }), [{ code: 'member-away', who: [1] }]);
  t.match(away({ heardAt: null, heard: null }), [{ code: 'member-away', who: [1], since: null }]);
  const two = calm().peers.map((peer) =>
    peer.replica === 1 ? peer : { ...peer, connected: false, heardAt: ago(peer.replica * 1_000) },
  );
  const wait: Wait = {
    what: 'prepare',
    height: h(1),
    view: asView(0),
    have: 2,
    need: 3,
    missing: ids(2, 3),
    since: ago(9_000),
  };
  const { causes } = diagnose(report({ peers: two, waits: [wait] }));
  t.strictSame(
    causes.map(({ code, since }) => [code, since]),
    [['no-quorum', ago(2_000)]],
    'lost when the second fell silent, and missing votes follow from it',
  );
});

t.test('a wait of at most half a timeout is not a cause', async (t) => {
  const wait = (ms: number, missing: number[]): Wait => ({
    what: 'commit',
    height: h(1),
    view: asView(0),
    have: 2,
    need: 3,
    missing: ids(...missing),
    since: ago(ms),
  });
  t.strictSame(diagnose(report({ waits: [wait(250, [2, 3])] })).causes, []);
  t.match(diagnose(report({ waits: [wait(251, [2, 3])] })).causes, [{ code: 'votes-missing', who: [2, 3] }]);
  t.strictSame(diagnose(report({ waits: [wait(250, [0, 3])] })).causes, []);
  const { causes } = diagnose(report({ waits: [wait(251, [0, 3])] }));
  t.match(causes, [{ code: 'disk-slow' }, { code: 'votes-missing', who: [3] }], 'itself first');
  t.strictSame(diagnose(report({}, { writingMs: 250 })).causes, []);
  t.match(diagnose(report({}, { writingMs: 251 })).causes, [{ code: 'disk-slow', since: ago(251), ms: 251 }]);
  // Without a working set no election succeeds, fast disk or not.
  const peers = calm().peers.map((peer) => (peer.replica === 3 ? { ...peer, connected: false } : peer));
  const waits: Wait[] = [
    { ...wait(400, [1, 2, 3]), what: 'leader' },
    { ...wait(40, [3]), what: 'working-set', have: 0, need: 1 },
  ];
  const lacking = diagnose(report({ peers, waits }, { writingMs: 251 }));
  t.match(lacking.causes, [{ code: 'working-set', who: [3], from: [] }, { code: 'disk-slow' }]);
  t.strictSame([lacking.causes.length, lacking.ready], [2, false]);
  t.match(lacking.action, { code: 'start', who: [3], count: 1 });
});

t.test('a cause that follows from the problem of another replica is omitted', async (t) => {
  const asked = (reports: readonly (Report | null)[]) =>
    diagnoseNetwork({
      members: 4,
      quorum: 3,
      asked: reports.map((each, id) => ({
        replica: asReplicaId(id),
        report: each === null ? null : { ...each, explanation: { ...calm(id), ...pick(each.explanation) } },
      })),
    });
  const pick = ({ waits, phase }: Explanation) => ({ waits, phase });
  const wait = (what: Wait['what'], missing: number[], need = 3): Wait => ({
    what,
    height: h(1),
    view: asView(0),
    have: need === 3 ? 2 : 0,
    need,
    missing: ids(...missing),
    since: ago(400),
  });
  const codes = (...reports: (Report | null)[]) =>
    asked(reports).causes.map(({ cause, by }) => `${cause.code} ${cause.who} by ${by}`);
  const blames = report({ waits: [wait('prepare', [2, 3])] });
  t.strictSame(codes(blames, blames, report(), report()), ['votes-missing 2,3 by 0,1']);
  const slow = report({ waits: [wait('prepare', [3])] }, {});
  t.strictSame(codes(blames, blames, report(), slow), ['disk-slow 3 by 3', 'votes-missing 2 by 0,1'].sort(byCount));
  const without = report({ waits: [wait('pre-prepare', [0], 1)] });
  t.strictSame(codes(blames, blames, without, without), ['proposal-missing 0 by 2,3']);
  t.strictSame(codes(report(), report(), null, report()), ['recording-missing 2 by ']);
  t.match(asked([null, null, null, null]), { state: 'unreachable', action: { code: 'start' } });
});
/** Causes that more replicas report come first. */
const byCount = (a: string, b: string) => b.split(' by ')[1]!.length - a.split(' by ')[1]!.length;

// ---- subjects -------------------------------------------------------------------------------------------------------

const healthy = diagnose(report());
const candidate = {
  hash: fx.hashOf(7),
  accepted: true,
  block: { proposer: asReplicaId(0), bundles: 2, transactions: 5 },
  prepares: ids(0, 1),
  commits: ids(),
  acceptedAt: ago(700),
  preparedAt: null,
};
const facts = (stage: Parameters<typeof describeHeight>[0]['explanation']['stage'], candidates = [candidate]) => ({
  explanation: { height: h(7), stage, view: asView(1), candidates },
  decided: null,
  head: h(6),
  lowest: h(3),
  quorum: 3,
  members: 4,
  trusted: false,
  diagnosis: healthy,
});

t.test('a height in words', async (t) => {
  t.equal(
    describeHeight(facts('pruned'), formatter),
    'block 7 is decided, but no longer stored: the lowest stored block is 3',
  );
  t.equal(describeHeight(facts('unknown'), formatter), 'block 7 is not proposed in view 1: the last decided one is 6');
  t.equal(
    describeHeight(facts('proposed'), formatter),
    'block 7 is proposed, not decided: 2 of 4 prepares (north and south), 3 are needed, missing east and west for 700 ms',
  );
  t.equal(
    describeHeight(facts('proposed', [{ ...candidate, block: null as never, acceptedAt: null as never }]), formatter),
    'block 7 is proposed, not decided: the block itself is not here, 2 of 4 prepares (north and south), 3 are needed, missing east and west',
  );
  t.match(
    describeHeight(facts('proposed', [candidate, candidate]), formatter),
    /2 rival blocks were seen, a replica is faulty/,
  );
  const prepared = { ...candidate, prepares: ids(0, 1, 2), commits: ids(2), preparedAt: ago(90) as never };
  t.equal(
    describeHeight(facts('prepared', [prepared]), formatter),
    'block 7 is prepared, not decided: 1 of 4 commits (east), 3 are needed, missing north, south and west for 90 ms',
  );
  const accepted = { ...candidate, prepares: [], commits: ids(2), acceptedAt: null as never };
  const trusted = (...args: Parameters<typeof facts>) =>
    describeHeight({ ...facts(...args), trusted: true }, formatter);
  const acceptances = '1 of 4 acceptances (east), 3 are needed, missing north, south and west';
  t.equal(trusted('proposed', [accepted]), `block 7 is proposed, not decided: ${acceptances}`);
  t.equal(
    trusted('proposed', [accepted, accepted]),
    `block 7 is proposed, not decided: 2 rival blocks were seen: ${acceptances}; ${acceptances}`,
    'two proposers met, and nobody is faulty',
  );
  t.match(trusted('committed'), /^block 7 is accepted by a majority, and is not decided here/);
  t.match(describeHeight(facts('committed'), formatter), /^block 7 has a commit certificate, and is not decided here/);
  const stuck = diagnose(
    report({
      waits: [
        {
          ...({} as Wait),
          what: 'commit',
          height: h(7),
          view: asView(1),
          have: 2,
          need: 3,
          missing: ids(3),
          since: ago(600),
        },
      ],
    }),
  );
  t.match(
    describeHeight({ ...facts('prepared', [prepared]), diagnosis: stuck }, formatter),
    /\. Why not yet: block 7 has 2 of 4 commits for 600 ms, .* \[votes-missing\]$/,
  );
  const decided = {
    hash: fx.hashOf(7),
    time: asMillis(0),
    proposer: asReplicaId(1),
    bundles: 1,
    transactions: 2,
    certified: { height: h(7), view: 4, signers: ids(0, 1, 3) },
  };
  t.equal(
    describeHeight({ ...facts('decided'), decided }, formatter),
    'block 7 is decided: north, south and west signed in view 4; 2 transactions in 1 bundle, proposed by south at 1970-01-01T00:00:00.000Z',
  );
  const later = { ...decided, certified: { ...decided.certified, height: h(9) } };
  t.match(
    describeHeight({ ...facts('decided'), decided: later }, formatter),
    /^block 7 is decided, by the certificate of block 9: /,
  );
  t.equal(describeHeight(facts('decided'), formatter), 'block 7 is decided');
});

t.test('a bundle in words', async (t) => {
  const mempool = {
    since: ago(2_000),
    ahead: 3,
    session: 1,
    sequence: 4,
    nextSequence: 4,
    validUntil: h(900),
    forwardedAt: null,
  };
  const base: Parameters<typeof describeBundle>[0] = {
    stage: 'unknown',
    transaction: null,
    height: null,
    index: null,
    mempool: null,
    refused: null,
    block: null,
    diagnosis: healthy,
    primary: asReplicaId(0),
    self: asReplicaId(1),
  };
  const words = (change: Partial<typeof base>) => describeBundle({ ...base, ...change }, formatter);
  t.match(words({}), /^neither a bundle nor a transaction of this digest waits here/);
  t.equal(
    words({ stage: 'pooled', mempool }),
    'this bundle waits in the mempool for 2.0 s, behind 3 bundles, valid until block 900; not sent to north, the primary',
  );
  t.match(
    words({ stage: 'pooled', mempool: { ...mempool, nextSequence: 2, forwardedAt: ago(100) as never } }),
    /; its session needs number 2 first, this is 4; sent to north, the primary, 100 ms ago$/,
  );
  t.match(words({ stage: 'pooled', mempool, primary: null }), /; no view is active, so there is no primary$/);
  t.match(words({ stage: 'pooled', mempool, self: asReplicaId(0) }), /; north is the primary and has not proposed it$/);
  t.equal(words({ stage: 'decided', height: h(7), index: 5 }), 'this bundle is decided: block 7, index 5');
  t.match(words({ stage: 'decided', transaction: 2 }), /^this transaction, number 2 of its bundle, is decided/);
  const block = facts('proposed');
  t.match(
    words({ stage: 'proposed', height: h(7), block }),
    /^this bundle is in a block that is not decided yet: block 7 is proposed/,
  );
  for (const [code, sentence] of Object.entries(admissionTexts))
    t.equal(
      words({ stage: 'refused', refused: { code: code as AdmissionCode, at: ago(60) } }),
      `this bundle was refused 60 ms ago: ${sentence}`,
    );
  t.match(
    words({ stage: 'expired', refused: { code: 'expired', at: ago(60) } }),
    /^this bundle has expired 60 ms ago: /,
  );
});

t.test('the newest refusals are remembered until the bundle is accepted', async (t) => {
  let admission: (digest: Hash, code: AdmissionCode) => void = () => undefined;
  const memory = new RecentRefusals({
    subscribe: (events) => {
      admission = (digest, code) => events.onAdmission?.(digest, code);
      return () => undefined;
    },
  });
  const digest = (i: number) => asHash(native.sha256(Buffer.from(String(i))));
  admission(digest(1), 'mempool-full');
  t.match(memory.find(digest(1)), { code: 'mempool-full', at: Number });
  admission(digest(1), 'pooled');
  t.equal(memory.find(digest(1)), null);
  for (let i = 0; i < 5_000; i++) admission(digest(i), 'sequence-gap');
  t.equal(memory.find(digest(0)), null, 'the oldest are forgotten');
  t.match(memory.find(digest(4_999)), { code: 'sequence-gap' });
});

// ---- the routes -----------------------------------------------------------------------------------------------------

const findNothing = async () => ({ found: null, searched: [], stoppedAt: null, head: h(0) });

/** Returns the routes over a minimal fake replica. */
function routes(change: Partial<ReplicaPort> = {}, more: Partial<DiagnosisRoutesParts> = {}): DiagnosisRoutes {
  const replica = {
    genesis: { ...fx.genesisWith(), name: 'x' },
    document: fx.document,
    self: asReplicaId(0),
    crypto: native,
    log: { lowest: h(1), gaps: [] },
    explain: () => calm(),
    explainHeight: (height: Height) => ({ height, stage: 'unknown', view: asView(0), candidates: [] }),
    explainBundle: () => ({ digest: null, transaction: null, height: null, mempool: null }),
    currentWriteMs: () => 0,
    head: () => ({ height: h(0), hash: fx.hashOf(9), certificate: null }),
    ...change,
  } as unknown as ReplicaPort; // the routes use nothing else
  return new DiagnosisRoutes({
    replica,
    tracker: { getCertifiedBlock: async () => undefined, searchBelow: findNothing },
    refusals: { find: () => null },
    report: () => ({ explanation: replica.explain(), draining: false, writingMs: 0 }),
    ...more,
  });
}

async function explained(why: DiagnosisRoutes, subject: string) {
  const account = { prices: { byte: 0 }, surcharge() {} };
  // No other field is read.
  const reply = await why.serveExplanation({
    path: new Map([['subject', subject]]),
    query: new Map(),
    account,
  } as never);
  return 'body' in reply ? { status: reply.status, ...JSON.parse(String(reply.body)) } : reply;
}

t.test('/v1/explain: an invalid subject is refused, and each stage has its answer', async (t) => {
  for (const subject of [
    '',
    '0',
    '-1',
    '1.5',
    '1e3',
    '9007199254740993',
    '99999999999999999',
    'g'.repeat(64),
    'ab',
    'f'.repeat(63),
  ])
    t.match(await explained(routes(), subject), { status: 400, code: 'path-invalid', field: 'subject' }, subject);
  t.match(await explained(routes(), '7'), { status: 200, height: 7, stage: 'unknown', words: /not proposed/ });
  const digest = fx.hashOf(3);
  const hex = toHex(digest);
  t.match(await explained(routes(), hex), { stage: 'unknown', digest: hex, bundle: null });
  const refused = routes({}, { refusals: { find: () => ({ code: 'client-quota', at }) } });
  t.match(await explained(refused, hex), { stage: 'refused', refused: { code: 'client-quota' } });
  const expired = routes({}, { refusals: { find: () => ({ code: 'expired', at }) } });
  t.match(await explained(expired, hex), { stage: 'expired', words: /has expired/ });
  const mempool = {
    since: at,
    ahead: 0,
    session: 1,
    sequence: 1,
    nextSequence: 1,
    validUntil: h(9),
    forwardedAt: null,
  };
  const pooled = routes({ explainBundle: () => ({ digest, transaction: 1, height: null, mempool }) });
  t.match(await explained(pooled, 'aa'.repeat(32)), {
    stage: 'pooled',
    bundle: hex,
    transaction: 1,
    mempool: { ahead: 0 },
  });
  const explainHeight = (height: Height) => ({
    height,
    stage: 'prepared' as const,
    view: asView(0),
    candidates: [candidate],
  });
  const flying = routes({ explainHeight, explainBundle: () => ({ digest, transaction: null, height: h(7), mempool }) });
  t.match(await explained(flying, hex), {
    stage: 'prepared',
    height: 7,
    block: { height: 7, candidates: [{ prepares: [{ name: 'replica-0' }, { name: 'replica-1' }] }] },
  });
  const pruned = routes({
    explainHeight: (height) => ({ height, stage: 'decided', view: asView(0), candidates: [] }),
    log: { lowest: h(9), gaps: [] } as never,
  });
  t.match(await explained(pruned, '7'), { stage: 'pruned', words: /the lowest stored block is 9/ });
});

t.test('/v1/explain: a decided block with its signers, and a decided transaction by its own digest', async (t) => {
  const blocks = fx.chain(2, 3);
  const head = blocks[1]!.header.height;
  const chain = async (height: Height) => {
    const block = blocks.find(({ header }) => header.height === height);
    return block === undefined ? undefined : { block, links: [], certificate: fx.certificate(block) };
  };
  const why = routes(
    {
      head: () => ({ height: head, hash: blocks[1]!.hash, certificate: null }),
      explainHeight: (height) => ({ height, stage: 'decided', view: asView(0), candidates: [] }),
    },
    { tracker: { getCertifiedBlock: chain, searchBelow: findNothing } },
  );
  const first = blocks[0]!;
  t.match(await explained(why, String(first.header.height)), {
    stage: 'decided',
    decided: { hash: toHex(first.hash), certified: { signers: Array } },
    causes: [],
  });
  const { digest, transactions } = first.bundles[0]!;
  const answer = await explained(why, toHex(native.sha256(transactions[2]!)));
  t.match(answer, { stage: 'decided', bundle: toHex(digest), transaction: 2, height: first.header.height, index: 2 });
});

// ---- the commands, against fake HTTP APIs ---------------------------------------------------------------------------

const epochs = new EpochChain(context);
const servers: Server[] = [];
t.teardown(() => {
  for (const server of servers) server.closeAllConnections();
  for (const server of servers) server.close();
});

/** Starts an HTTP server that replies to every request with `answer()`. */
async function api(answer: () => string | null): Promise<string> {
  const server = createServer((_, response) => {
    const body = answer();
    if (body !== null) response.end(body);
  });
  servers.push(server);
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = server.address();
  return `http://127.0.0.1:${typeof address === 'object' && address !== null ? address.port : 0}`;
}

/** Returns the health status of a node that hears a calm network, changed by `change`. */
function healthText(change: Partial<NetworkOverview> = {}): string {
  const answers = fx.members.map(
    ({ id, name }) =>
      [name, { problem: '', report: selfReport({ ...calm(id), hash: epochs.last.start.hash }) }] as const,
  );
  const overview = new OverviewBuilder({
    genesis: context.genesis,
    epochs,
    localNode: 'replica-0',
    ring: new FeedRing(),
  });
  return JSON.stringify({ ...overview.update(new Map(answers), 0), ...change });
}

t.test(
  '[CON-7] synod why with addresses alone shows the health status of most nodes, and names its maker',
  async (t) => {
    const causes = [{ code: 'fork', who: [], words: '', since: null, by: [], isClaim: false, action: null }];
    const lie = await api(() => healthText({ level: 'stopped', headline: 'all is lost', causes }));
    const apis = [lie, await api(healthText), 'http://127.0.0.1:1', await api(healthText)].flatMap((url) => [
      '--replica',
      url,
    ]);
    const words = 'healthy: 4 of 4 vote; 1 more may fail; idle at height 0 in view 0 under replica-0';
    t.strictSame(await synod(['why', '--timeout', '60s', ...apis]), {
      code: 0,
      stdout: `${words}\n  replica-0 computed this health status; it was not verified here\n`,
      stderr: '',
    });
    const margin = { voting: ['replica-0', 'replica-1', 'replica-2', 'replica-3'], members: 4, mayFail: 1 };
    t.match(
      JSON.parse((await synod(['why', '--json', '--timeout', '60s', ...apis])).stdout),
      { healthy: true, state: 'idle', service: { code: 'idle' }, words, causes: [], action: null, margin },
      'the fields that docs/reference/health.md lists',
    );
  },
);

t.test('HTTP APIs that lie, are slow, or are unreachable give a code, and their text is escaped', async (t) => {
  const evil = '\u001b[2Jgotcha\n';
  const cases: readonly (readonly [string, () => string | null])[] = [
    ['not-json', () => `<html>${evil}`],
    ['not-synod', () => JSON.stringify({ replica: { replica: 0, name: evil } })],
    ['too-large', () => 'x'.repeat(9 << 20)],
  ];
  for (const [code, answer] of cases) {
    const args = ['--timeout', '60s', '--replica', await api(answer)];
    const [{ code: exit, stdout }, explained] = await Promise.all([
      synod(['why', ...args]),
      synod(['why', '1', ...args]),
    ]);
    t.equal(exit, 1, code);
    t.match(stdout, new RegExp(`^the health of the network is unknown: http://127[ -~]*\\[${code}\\]\\n$`));
    t.equal(explained.code, 4);
    t.match(explained.stderr, /^synod: [ -~]* \[no-replica-answers\]\n {2}`synod why` says which members run\.\n$/);
  }
  const named = await api(() => healthText().replaceAll('"replica-0"', JSON.stringify(evil)));
  const { stdout } = await synod(['why', '--timeout', '60s', '--replica', named]);
  t.match(stdout, /^([ -~]+\n){2}$/, 'plain lines, whatever it is called');
  t.match(await synod(['why', '1', '--timeout', '700ms', '--replica', await api(() => null)]), { code: 4 });
  const words = JSON.stringify({ replica: { name: evil }, stage: 'unknown', words: `${evil}${'y'.repeat(60_000)}` });
  const told = await synod(['why', '1', '--timeout', '60s', '--replica', await api(() => words)]);
  t.match(told, { code: 0, stdout: /^\?\[2Jgotcha\?y{1000,5000}\.{3}\n$/ });
});

t.test('usage: which replica, and what is a subject', async (t) => {
  t.match(await synod(['why']), { code: 2, stderr: /which network\? .* \[usage\]\n.*--network PATH/ });
  t.match(await synod(['why', '--replica', 'ftp://x']), { code: 2, stderr: /an address such as http:/ });
  t.match(await synod(['why', 'zero', '--replica', 'http://127.0.0.1:1']), {
    code: 2,
    stderr: /a height from 1, or 64/,
  });
  t.match(await synod(['why', '0', '--replica', 'http://127.0.0.1:1']), {
    code: 2,
    stderr: /a height from 1, or 64/,
  });
  t.match(await synod(['why', '--replica', 'http://127.0.0.1:1']), {
    code: 1,
    stdout: /nobody listens there \[econnrefused\]|the connection failed/,
  });
});
