// A replica that is behind fetches blocks, and checks them. state-transfer.test.ts has the fetching of a whole state.

import t from 'tap';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import { asHeight, asView } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import { begin, orders } from '../../support/core/cluster-world.ts';
import { enter, fetches, give, proposals, replica, restart, votes } from '../../support/core/pbft-kit.ts';
import {
  altered,
  codes,
  heard,
  history,
  proposal,
  Solo,
  sentKinds,
  small,
  T,
  text,
  vote,
} from '../../support/core/solo.ts';

t.setTimeout(0);

t.test('PBFT-CU-1: a peer that claims a greater height is asked, without a restart', async (t) => {
  const solo = new Solo({ parameters: small }).connect();
  const blocks = history(solo, 3);
  const ahead = { height: asHeight(3), hash: blocks[2]!.hash };
  t.equal(sentKinds(solo.wait(100, { ahead }), 'fetch-blocks').length, 0, 'votes may be about to arrive');
  const [asked] = sentKinds(solo.wait(200, { ahead }), 'fetch-blocks');
  t.strictSame(asked?.message, { kind: 'fetch-blocks', from: 1, to: 4 }, 'and for a block that may follow');
  const to = Number(asked!.to);
  const entries = blocks.map((block) => ({
    block,
    certificate: block === blocks[2] ? solo.certificate('commit', block) : null,
  }));
  t.equal(
    solo.hear((to + 1) % 3, { kind: 'blocks', blocks: entries, tail: null }).deliver.length,
    0,
    'who was not asked is not heard',
  );
  const out = solo.hear(to, { kind: 'blocks', blocks: entries, tail: null });
  t.strictSame(
    out.deliver.map(({ block }) => block.header.height),
    [1, 2, 3],
  );
  t.equal(solo.core.explain().phase, 'idle');
});

t.test('PBFT-CU-2: uncertified or unlinked blocks are refused, and their sender is skipped', async (t) => {
  const solo = new Solo({ parameters: small }).connect();
  const blocks = history(solo, 3);
  const ahead = { height: asHeight(3), hash: blocks[2]!.hash };
  const asked = () => {
    solo.wait(250, { ahead });
    return Number(solo.asked.get('fetch-blocks'));
  };
  const first = asked();
  const bare = blocks.map((block) => ({ block, certificate: null }));
  t.equal(solo.hear(first, { kind: 'blocks', blocks: bare, tail: null }).deliver.length, 0);
  const second = asked();
  t.not(second, first, 'the next one is asked');
  const certified = (block: Block) => ({ block, certificate: solo.certificate('commit', block) });
  const later = solo.hear(second, { kind: 'blocks', blocks: [certified(blocks[1]!)], tail: null });
  t.strictSame(codes(later), [], '[PBFT-B-3] perhaps it answers a question from before a restart');
  t.equal(asked(), second, '[PBFT-CU-8] the request stays open');
  solo.hear(second, { kind: 'blocks', blocks: [], tail: null });
  const third = asked();
  t.notOk([first, second].includes(third));
  const covered = [
    { block: blocks[0]!, certificate: null },
    certified(blocks[1]!),
    { block: blocks[2]!, certificate: null },
  ];
  const out = solo.hear(third, { kind: 'blocks', blocks: covered, tail: null });
  t.strictSame(
    out.deliver.map(({ block }) => block.header.height),
    [1, 2],
    'up to the last certificate, no further',
  );
  t.equal(asked(), third, 'and those who lied are not asked again for a while');
});

t.test('PBFT-CU-2, LOG-22: blocks below a tail wait for its block, which gets its certificate', async (t) => {
  const solo = new Solo({ parameters: small }).connect();
  const blocks = history(solo, 5);
  solo.wait(300, { ahead: { height: asHeight(5), hash: blocks[4]!.hash } });
  const to = Number(solo.asked.get('fetch-blocks'));
  const tail = {
    links: blocks.slice(2, 4).map(({ headerBytes }) => headerBytes),
    certificate: solo.certificate('commit', blocks[3]!),
  };
  const out = solo.hear(to, {
    kind: 'blocks',
    blocks: blocks.slice(0, 2).map((block) => ({ block, certificate: null })),
    tail,
  });
  t.same(out.deliver, []);
  const [next] = sentKinds(out, 'fetch-blocks');
  t.match(next?.message, { from: 3 });
  const last = solo.certificate('commit', blocks[4]!);
  const rest = blocks.slice(2).map((block) => ({ block, certificate: block === blocks[4] ? last : null }));
  const { deliver } = solo.hear(Number(next!.to), { kind: 'blocks', blocks: rest, tail: null });
  t.same(
    deliver.map(({ certificate }) => certificate?.height ?? null),
    [null, null, null, 4, 5],
  );
});

t.test('PBFT-C-2, LOG-22: one certificate decides at most 65 blocks, even if the replica has more', async (t) => {
  for (const count of [65, 66]) {
    const solo = replica({ parameters: { window: 64 } });
    const blocks = history(solo, count);
    enter(solo, 1, { prepared: solo.certificate('prepare', blocks.at(-1)!) });
    for (const block of blocks.toReversed()) solo.all(give(block));
    for (const peer of solo.others) solo.hear(peer, vote('commit', blocks.at(-1)!, 1));
    t.equal(solo.core.explain().height, count === 65 ? 65 : 0);
  }
});

t.test('PBFT-CU-2, GEN-1: a certified block that breaks a rule stops the replica', async (t) => {
  const solo = new Solo({ parameters: small }).connect();
  const block = altered(solo.block(), { transactionTotal: 9 });
  const ahead = { height: asHeight(1), hash: block.hash };
  const to = Number(sentKinds(solo.wait(T, { ahead }), 'fetch-blocks').at(-1)!.to);
  const blocks = [{ block, certificate: solo.certificate('commit', block) }];
  t.throws(() => solo.hear(to, { kind: 'blocks', blocks, tail: null }), InvariantViolation);
});

t.test('PBFT-CU-2: catch-up by blocks past peers that lie or withhold', async (t) => {
  const parameters = { checkpointInterval: 16, window: 4 };
  const { cluster, client } = begin({ realSignatures: true, parameters, n: 7 });
  cluster.crash(6);
  for (let i = 0; i < 40; i++) t.ok(orders(cluster, client, { ids: [0, 1, 2, 3, 4, 5] }));
  const liars: number[] = [];
  cluster.tamper = (from, _, message) => {
    if (message.kind !== 'blocks') return message;
    // The first one that answers strips the certificates, and the second withholds.
    if (!liars.includes(from) && liars.length < 2) liars.push(from);
    if (from === liars[1]) return null;
    if (from !== liars[0]) return message;
    return { ...message, blocks: message.blocks.map(({ block }) => ({ block, certificate: null })) };
  };
  cluster.boot(6);
  // Each liar costs a timeout and the time of an answer at a quarter of the uplink, up to the next heartbeat.
  const liarMs = 1.5 * T + cluster.genesis.initial.parameters.heartbeatMs;
  t.ok(cluster.until(() => cluster.height(6) === cluster.height(0), 2 * liarMs));
  t.ok(orders(cluster, client));
  t.ok(cluster.refusals.some(({ code }) => code === 'chain-uncertified'));
  t.equal(cluster.delivered[6]!.length, 41, 'every block, in order');
});

t.test('PBFT-CU-4: no vote at or below a height that is known to be decided', async (t) => {
  const solo = new Solo().connect();
  const one = solo.block();
  const two = solo.block();
  const three = solo.block();
  solo.decide(one);
  const before = solo.pledged.length;
  solo.all(heard(0, proposal(one)), heard(1, vote('prepare', one)), heard(2, vote('prepare', one)));
  t.equal(solo.pledged.length, before, 'not for the last decided one');

  // The commit certificate for height 3 came first: 2 and 3 are decided, with or without this replica.
  solo.all(...[0, 1, 2].map((id) => heard(id, vote('commit', three))));
  solo.all(heard(0, proposal(two)), heard(1, vote('prepare', two)), heard(2, vote('prepare', two)));
  t.equal(solo.pledged.length, before, 'not below a certificate whose blocks are on their way');
  solo.hear(0, proposal(three));
  t.equal(solo.core.explain().height, 3);
  t.equal(solo.pledged.length, before);
});

t.test('PBFT-CU-4: no vote at the height of a commit certificate', async (t) => {
  const solo = replica();
  const block = solo.block();
  solo.all(...votes('commit', block));
  t.equal(solo.all(...proposals([block]), ...votes('prepare', block)).deliver.length, 1);
  t.strictSame(solo.pledged, []);
});

t.test('PBFT-CU-4: blocks under a commit certificate are fetched by hash up to two windows ahead', async (t) => {
  for (const height of [2, 3]) {
    const solo = replica({ parameters: { window: 1 } });
    t.strictSame(fetches(solo.all(...votes('commit', history(solo, height).at(-1)!))), height === 2 ? [2] : []);
  }
});

t.test('PBFT-CU-4: a core keeps no body of a decided block, and does not grow with the chain', async (t) => {
  // Without stable checkpoints, a shorter interval would stop the chain.
  const solo = replica({ parameters: { checkpointInterval: 512 } });
  const sizeAfter = (count: number) => {
    for (const block of history(solo, count)) {
      solo.all(...proposals([block]), ...votes('prepare', block));
      solo.all(...votes('commit', block));
    }
    return solo.core.encodeKeyframe().length;
  };
  // The core keeps the last 128 prepares of the primary (ACC-5).
  // The log tree has as many peaks at height 386 as at 388.
  t.equal(sizeAfter(386), sizeAfter(2));
  t.equal(solo.core.explain().height, 388);
  solo.decide(solo.block({ bundles: [solo.client.bundle([text('a decided transaction')])] }));
  t.notOk(Buffer.from(solo.core.encodeKeyframe()).includes('a decided transaction'));
});

t.test('PBFT-CU-4: a decided base that arrives after a restart gets no vote', async (t) => {
  const solo = replica();
  const base = solo.block();
  enter(solo, 1, { commit: solo.certificate('commit', base) });
  const again = restart(solo, { view: asView(1) });
  again.all(give(base), ...proposals([solo.block({ proposer: 1 })], 1));
  t.strictSame(again.prepares(), ['1/2']);
});
