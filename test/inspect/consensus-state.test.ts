// The state of Paxos and Raft in their own words, from simulated cores through their encoded reports to the text of
// `synod status`, the metrics and the log.

import t from 'tap';
import { native } from '../../crypto/native.ts';
import { buildConsensusTable } from '../../daemon/inspect/reports/consensus-table.ts';
import { networkOverviewSchema } from '../../daemon/inspect/reports/feed.ts';
import { OverviewBuilder } from '../../daemon/inspect/reports/overview.ts';
import { logLineOf } from '../../daemon/replica/event-log.ts';
import { Metrics, type ScrapedReplica } from '../../daemon/telemetry/metrics.ts';
import { SimClient } from '../../lab/sim/users/clients.ts';
import type { Cluster } from '../../lab/sim/world/cluster.ts';
import { standInCrypto, standInKey } from '../../lab/sim/world/signatures.ts';
import { hasLeader, isByzantine, type Protocol, protocols } from '../../protocol/base/modes.ts';
import { asReplicaId } from '../../protocol/base/types.ts';
import type { Explanation } from '../../protocol/explanation.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import * as why from '../support/core/why-cluster.ts';
import { give, network, order, own, selfReport, T } from '../support/core/why-cluster.ts';

t.setTimeout(0);

const family = protocols.filter((protocol) => !isByzantine(protocol));
const led = family.filter((protocol) => hasLeader({ protocol }));
/** Under these two, the leader takes a new ballot or term only in an election. */
const plain = ['multi-paxos', 'raft'] as const;

/** Returns a calm cluster that node-0 leads. The members 0 and 1 keep the log under every protocol. */
function begin(protocol: Protocol, n = 3) {
  const started = why.begin({ n, protocol }, [0, 1]);
  started.cluster.run(8 * T);
  return started;
}

const explain = (cluster: Cluster, id: number) => cluster.nodes[id]!.core!.explain();
const stateOf = (cluster: Cluster, id: number) => explain(cluster, id).consensus!;

/** Returns the overview as a reader of the HTTP API gets it. `rewrite` may change each explanation. */
function overviewOf(cluster: Cluster, rewrite = (explanation: Explanation) => explanation) {
  const { genesis } = cluster;
  const answers = cluster.nodes.map(({ id, core }) => {
    const report = core && selfReport(rewrite(core.explain()));
    if (core !== null && report === null) throw new Error(`the report of node-${id} is refused`);
    return [`node-${id}`, { report, problem: 'ECONNREFUSED' }] as const;
  });
  const epochs = new EpochChain({ genesis, crypto: native });
  const overview = new OverviewBuilder({ genesis, epochs, crypto: standInCrypto }).update(new Map(answers), 0);
  return networkOverviewSchema.parse(JSON.parse(JSON.stringify(overview)));
}

/** Returns the sentences, and each member's cells by their titles. */
function look(...parts: Parameters<typeof overviewOf>) {
  const overview = overviewOf(...parts);
  const { columns, rows, ...table } = buildConsensusTable(overview)!;
  const cells = rows.map((row) => Object.fromEntries(columns.map((title, index) => [title, row[index]])));
  return { ...table, overview, cells, text: table.sentences.join('\n') };
}

async function scrape(cluster: Cluster, id: number, metrics = new Metrics()): Promise<string[]> {
  // The cast: a scrape reads only these fields of the log.
  const log = { lowest: 0, sealingBacklog: 0, gaps: [] } as unknown as ScrapedReplica['log'];
  metrics.attachReplica({ explain: () => explain(cluster, id), log, document: cluster.latestEpoch }, `node-${id}`);
  t.teardown(() => metrics.close());
  return (await metrics.scrape()).split('\n').filter((line) => /^synod_(consensus|paxos|raft|is_primary)/.test(line));
}

t.test('[WHY-29] Raft shows the true term, the vote and the indexes', async (t) => {
  const { cluster, client } = begin('raft');
  cluster.crash(0);
  t.ok(order(cluster, client, [1, 2], 4 * T));
  cluster.run(T);

  const { sentences, cells, overview } = look(cluster);
  t.equal(explain(cluster, 1).view, 7, 'the view is another number');
  t.strictSame(sentences.slice(0, 2), [
    'node-1 leads term 2',
    'node-0 gives no report, and is 2 blocks behind by its last message',
  ]);
  const height = String(cluster.height(1));
  const common = { leader: 'node-1', term: '2', 'voted for': 'node-1', behind: '0', 'suspects leader': 'no' };
  const indexes = { 'last index': height, 'commit index': height };
  t.strictSame(cells.slice(1), [
    { replica: 'node-1', state: 'leader', ...common, ...indexes },
    { replica: 'node-2', state: 'follower', ...common, ...indexes },
  ]);
  t.match(overview.members[2]!.words, /^degraded: node-0 was last seen/);

  const metrics = new Metrics();
  t.strictSame(
    (await scrape(cluster, 2, metrics)).filter((line) => !line.endsWith(' 0')),
    [
      'synod_consensus_role{role="acceptor"} 1',
      'synod_consensus_role{role="learner"} 1',
      'synod_consensus_state{state="follower"} 1',
      'synod_consensus_leader{leader="node-1"} 1',
      `synod_consensus_accepted_height ${height}`,
      `synod_consensus_decided_height ${height}`,
      'synod_consensus_last_step_down{leader="node-0",reason="silent"} 1',
      'synod_raft_term 2',
      'synod_raft_voted_for{candidate="node-1"} 1',
    ],
  );
  t.strictSame(
    await scrape(why.begin().cluster, 1, metrics),
    ['synod_is_primary 0', 'synod_paxos_collisions_total 0'],
    'no gauge stays after a change to PBFT',
  );
});

t.test('[WHY-29] each protocol names its roles, and uses none of the words of PBFT', async (t) => {
  const all = 'proposer, acceptor, learner';
  const passive = 'acceptor, learner';
  const expected = {
    'basic-paxos': [/^Basic Paxos has no leader/, [all, all, all]],
    'multi-paxos': [/^node-0 leads ballot 3$/m, [all, passive, passive]],
    'cheap-paxos': [/^the working set of ballot \d+ is node-0 and node-1$/m, [all, passive, 'acceptor (auxiliary)']],
    'fast-paxos': [/^the fast round is open/m, [all, all, all]],
    raft: [/^node-0 leads term 1$/m, [undefined, undefined, undefined]],
  } as const;
  for (const [protocol, [sentence, roles]] of Object.entries(expected)) {
    const { cluster } = begin(protocol as Protocol); // the keys of a literal
    const { text, cells, overview } = look(cluster);
    t.match(text, sentence, protocol);
    t.match(text, /^no member is behind$/m);
    t.strictSame(
      cells.map((row) => row.roles),
      roles,
    );
    t.notMatch([text, overview.headline, ...overview.members.map(({ words }) => words)].join(), /view|primary/);
    t.ok((await scrape(cluster, 0)).includes(`synod_is_primary ${Number(protocol !== 'basic-paxos')}`));
  }
});

t.test('[WHY-29] an accepted value is not yet decided', async (t) => {
  for (const protocol of family) {
    const { cluster, client } = begin(protocol);
    const before = cluster.height(0);
    cluster.tamper = (_from, _to, message) => (/accepted|appended/.test(message.kind) ? null : message);
    give(cluster, client, [0]);
    cluster.run(T / 4);
    t.hasStrict(stateOf(cluster, 1), { accepted: before + 1, decided: before }, protocol);
  }
});

t.test('[WHY-29] a member that is cut off is behind, and takes a working leader for silent in vain', async (t) => {
  for (const protocol of family) {
    const { cluster, client } = begin(protocol);
    cluster.partition = [[1], [0, 2]];
    cluster.run(4 * T);
    t.ok(order(cluster, client, [0], 8 * T));
    const { sentences, lastStepDown } = look(cluster);
    t.equal(sentences[1], 'node-1 is 1 block behind', protocol);
    t.equal(lastStepDown, null);

    cluster.partition = null;
    cluster.run(20 * T);
    t.equal(look(cluster).sentences[1], 'no member is behind');
    t.equal(stateOf(cluster, 1).lastStepDown, null, 'the member has heard the same leader again');
  }
});

t.test('[WHY-29] an older report under load makes no member fall behind, but its row is not 0 behind', async (t) => {
  const { cluster, client } = begin('raft');
  order(cluster, client);
  const earlier = explain(cluster, 2);
  order(cluster, client);
  const { sentences, cells, overview } = look(cluster, (each) => (each.self === 2 ? earlier : each));
  t.equal(sentences[1], 'every member keeps up');
  t.strictSame(
    cells.map(({ behind }) => behind),
    ['0', '0', '1'],
  );

  const gaps = [{ from: 1, to: 2 }];
  const members = overview.members.map((each, id) => (id === 1 ? { ...each, own: { ...each.own!, gaps } } : each));
  const withGap = buildConsensusTable({ ...overview, members })!;
  t.strictSame(
    [withGap.sentences[1], withGap.rows[1]![withGap.columns.indexOf('behind')]],
    ['node-1 lacks 2 older blocks', '2'],
  );
});

t.test('[WHY-29] an election shows its candidate, and a deposed leader does not count', async (t) => {
  for (const protocol of plain) {
    const [first, second] = protocol === 'raft' ? ['term 1', 'term 2'] : ['ballot 3', 'ballot 4'];
    const { cluster } = begin(protocol);
    const stale = explain(cluster, 0);
    cluster.tamper = (_from, _to, message) => (['promise', 'vote'].includes(message.kind) ? null : message);
    cluster.partition = [[0], [1, 2]];
    t.ok(cluster.until(() => stateOf(cluster, 1).state === 'candidate', 4 * T));
    t.equal(look(cluster).sentences[0], `nobody leads; node-1 is a candidate in ${second}`);

    cluster.tamper = null;
    t.ok(cluster.until(() => stateOf(cluster, 1).state === 'leader', 4 * T));
    t.equal(
      look(cluster, (each) => (each.self === 0 ? stale : each)).sentences[0],
      `node-1 leads ${second}; node-0 still believes that it leads ${first}`,
    );
  }
});

/** Each fault strikes the leader node-0. The last entry says whether that leader records the reason itself. */
const stepDowns: readonly [string, (cluster: Cluster) => void, RegExp, boolean][] = [
  ['silent', (cluster) => cluster.crash(0), /fell silent$/, false],
  ['no-majority', (cluster) => (cluster.partition = [[0], [1, 2]]), /had lost contact with a majority$/, true],
  [
    'transferred',
    (cluster) => cluster.nodes[0]!.input({ type: 'transfer-leadership' }),
    /transferred leadership$/,
    true,
  ],
  [
    'suspected',
    (cluster) => {
      cluster.tamper = (_from, to, message) =>
        to === 0 && /batch|fast-accept$|block/.test(message.kind) ? null : message;
    },
    /a majority suspected it$/,
    true,
  ],
];

t.test('[WHY-29] the reason of the last step-down is shown, and logged once', async (t) => {
  for (const protocol of led)
    for (const [reason, strike, words, isOwn] of stepDowns) {
      const { cluster, client } = begin(protocol);
      const lines: string[] = [];
      cluster.watch = (id, { events }) => {
        for (const event of events.filter(({ type }) => type === 'stepped-down'))
          lines.push(logLineOf(event, cluster.latestEpoch, asReplicaId(id))[1]);
      };

      strike(cluster);
      if (reason === 'suspected') give(cluster, client, [1]);
      t.ok(
        cluster.until(() => stateOf(cluster, 1).state === 'leader', 12 * T),
        `${protocol}, ${reason}`,
      );
      cluster.run(2 * T);

      const { lastStepDown, sentences } = look(cluster);
      const sentence = sentences.find((each) => words.test(each)) ?? '';
      t.hasStrict(lastStepDown, { leader: 'node-0', reason });
      t.match(sentence, / ago, node-0, the leader of (term 1|ballot \d+), /);
      t.strictSame(lines, isOwn ? [sentence.split(' ago, ')[1]] : []);
      if (reason !== 'transferred') continue;

      cluster.crash(0);
      t.equal(look(cluster).lastStepDown?.reason, reason, 'the successor knows it too');
    }
});

t.test('[WHY-29] a leader that misses an election has seen a higher ballot or term', async (t) => {
  for (const protocol of plain) {
    const { cluster } = begin(protocol);
    cluster.tamper = (from, _to, message) => (from === 0 ? null : message);
    t.ok(cluster.until(() => stateOf(cluster, 0).state === 'follower', 8 * T));
    t.equal(stateOf(cluster, 0).lastStepDown?.reason, 'superseded', protocol);
    t.equal(look(cluster).lastStepDown?.reason, 'silent', 'the followers know what has caused that');
  }
});

t.test('[WHY-29] Cheap Paxos warns while its working set is one main', async (t) => {
  const { cluster, client } = begin('cheap-paxos');
  const warnings = () => overviewOf(cluster).warnings.filter(({ code }) => code === 'one-disk');
  t.strictSame(warnings(), []);
  t.equal(overviewOf(cluster).members[2]!.behindMs, null, 'an auxiliary is never behind');

  cluster.crash(1);
  t.ok(order(cluster, client, [0], 8 * T));
  t.match(warnings(), [{ who: ['node-0'], words: /^acknowledged blocks lie on one disk: .* before node-1 is back/ }]);
  t.ok((await scrape(cluster, 2)).includes('synod_paxos_one_disk 1'));
  t.equal(look(cluster).lastStepDown, null, 'a new ballot of the same leader is not a step-down');

  cluster.crash(0);
  t.match(warnings(), [{ who: ['node-0'] }], 'the auxiliary knows whose disk that is');

  cluster.boot(0);
  cluster.boot(1);
  t.ok(cluster.until(() => stateOf(cluster, 2).workingSet?.members.length === 2, 40 * T));
  t.strictSame(warnings(), []);
});

t.test('[WHY-29] Fast Paxos counts its collisions, and shows that the round has closed', async (t) => {
  const { cluster } = begin('fast-paxos');
  const before = stateOf(cluster, 0).fastRound!.collisions;
  const rivals = [1, 2].map((id) => ({
    id,
    client: new SimClient(cluster.genesis, `c${id}`, 1, standInKey(`c${id}`)),
  }));
  for (let round = 0; round < 20 && stateOf(cluster, 0).fastRound!.isOpen; round++) {
    for (const { id, client } of rivals) give(cluster, client, [id]);
    cluster.run(T / 10);
  }

  const { collisions } = stateOf(cluster, 0).fastRound!;
  t.ok(collisions >= before + 3);
  t.match(look(cluster).text, `the fast round is closed, so only a leader proposes; the members report ${collisions} `);
  t.ok(cluster.until(() => stateOf(cluster, 0).fastRound!.isOpen, 20 * T));
  t.ok((await scrape(cluster, 0)).includes(`synod_paxos_collisions_total ${collisions}`), 'an opening resets nothing');
});

t.test('[WHY-29] members of release 0.5 are shown with what follows from their views', async (t) => {
  const asOld = (ids: readonly number[]) => (each: Explanation) =>
    ids.includes(each.self) ? { ...each, consensus: undefined } : each;
  for (const protocol of family) {
    const { cluster } = begin(protocol);
    const { sentences, overview } = look(cluster);
    for (const old of [[0], [1, 2], [0, 1, 2]]) {
      const mixed = look(cluster, asOld(old));
      if (hasLeader({ protocol })) t.equal(mixed.sentences[0], sentences[0], `${protocol}, ${old}`);
      t.equal(mixed.sentences[1], 'no member is behind');
      t.match(mixed.sentences.at(-1), `an older release does not report (node-${old[0]}`);
      t.strictSame(
        mixed.overview.members.map(({ words }) => words),
        overview.members.map(({ words }) => words),
      );
    }
  }

  const { cells } = look(begin('raft').cluster, asOld([1]));
  t.hasStrict(cells[1], { state: 'follower', leader: 'node-0', term: '1', 'voted for': '?', 'last index': '?' });
});

t.test('[WHY-29] a later reason is shown, and a PBFT member cannot bring in such a state', async (t) => {
  const { cluster } = begin('raft');
  const state = stateOf(cluster, 0);
  const withReason = (reason: string) => (each: Explanation) => ({
    ...each,
    consensus: { ...each.consensus!, lastStepDown: { leader: asReplicaId(1), view: each.view, reason, msAgo: 5 } },
  });
  t.match(look(cluster, withReason('new-reason')).text, 'node-1, the leader of term 1, stepped down (new-reason)');
  t.equal(selfReport(withReason('\u001b[2J')(explain(cluster, 0))), null);

  const lie = { ...state, suspectsLeader: true, suspectedBy: [asReplicaId(3)] };
  const overview = overviewOf(why.begin().cluster, (each) => (each.self === 3 ? { ...each, consensus: lie } : each));
  t.strictSame([overview.causes, overview.members[3]!.own!.consensus], [[], undefined]);
  t.equal(buildConsensusTable(overview), null);
});

t.test('[WHY-30] a suspicion names its members, and its remedy depends on whether blocks are decided', async (t) => {
  for (const protocol of plain) {
    const { cluster, client } = begin(protocol);
    // Only node-1 waits, and it cannot show its bundle to node-2. So the leader stays.
    cluster.tamper = (from, _to, message) => (from === 1 && message.kind === 'batch' ? null : message);
    give(cluster, client, [1]);
    t.ok(cluster.until(() => stateOf(cluster, 0).suspectedBy.length > 0, 8 * T));
    t.strictSame(
      look(cluster).cells.map((row) => row['suspects leader']),
      ['no', 'yes', 'no'],
      protocol,
    );
    t.strictSame(network(cluster).codes, ['leader-suspected 0']);
    t.match(
      network(cluster).words[0],
      /^node-0, the leader of (term 1|ballot 3), is suspected by node-1, .*; no block is decided, and it steps down if 2 other/,
    );
    t.match(overviewOf(cluster).action, /^check the disk of node-0, and the MTU/);
    t.strictSame([own(cluster, 1).ready, own(cluster, 2).causes], [true, []]);

    t.ok(order(cluster, new SimClient(cluster.genesis, 'bob', 1, standInKey('bob')), [0]));
    t.match(network(cluster).words[0], /blocks are still decided, so it may only be overloaded or far away$/);
    t.match(overviewOf(cluster).action, /^check the load of node-0, .* another leader would not help$/);

    cluster.tamper = null;
    t.ok(cluster.until(() => network(cluster).codes.length === 0, 8 * T));
  }
});
