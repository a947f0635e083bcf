// Two batches of a faulty member have one name, so followers cannot rebuild an honest primary's block (LANE-12). The
// remedy must save that primary, and must give a faulty primary or relay nothing.

import t from 'tap';
import type { Bytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { asReplicaId } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import {
  batch,
  CREDIT,
  compactBlock,
  newSession,
  receive,
  relayed,
  sized,
  submitted,
} from '../../support/core/batches.ts';
import { near, proposed, suspectedAfter, votes } from '../../support/core/pbft-kit.ts';
import { heard, join, type Out, type Solo, said, sentKinds, T } from '../../support/core/solo.ts';

t.setTimeout(0);

const receiversOfRequests = (out: Out) => sentKinds(out, 'fetch-block').map(({ to }) => Number(to));

/** Returns a compact block whose only batch is here, but has other bundles than the block. */
const mismatching = (solo: Solo, block: Block, view = 0) => compactBlock(block, [receive(solo, 2)], view);

t.test('[LANE-12] a backup fetches the block from the primary at once, and votes for the answer', async (t) => {
  const solo = near();
  const block = solo.block();
  const answer = { kind: 'block-data', block } as const;
  const wantsAnswerOf = () => [0, 1].filter((peer) => solo.core.isWorthVerifying(answer, asReplicaId(peer)));

  t.strictSame(receiversOfRequests(solo.hear(0, mismatching(solo, block))), [0]);
  t.strictSame(wantsAnswerOf(), [0]);

  solo.hear(0, { kind: 'block-data', block: solo.block() });
  t.strictSame([solo.prepares(), solo.view], [[], '0'], 'another block is no answer');

  solo.hear(0, answer);
  solo.all(...votes('prepare', block, 0, [1]));
  t.strictSame([solo.prepares(), solo.commits(), wantsAnswerOf()], [['0/1'], ['0/1'], []]);
});

t.test('[LANE-12] a primary gets one request for each height of its view, and no more time', async (t) => {
  const solo = near();
  const blocks = [solo.block(), solo.block()];
  const propose = () => solo.all(...blocks.map((block) => heard(0, mismatching(solo, block))));
  const outs = [propose(), propose(), solo.wait(T), propose(), solo.wait(T)];
  t.strictSame(outs.map(receiversOfRequests), [[0, 0], [], [], [], []]);
  t.not(suspectedAfter(solo, 2 * T), null);

  const nextView = join(solo.hear(1, solo.newView(1)), solo.wait(T));
  t.strictSame(receiversOfRequests(nextView), []);
  t.notOk(solo.core.isWorthVerifying({ kind: 'block-data', block: blocks[0]! }, asReplicaId(0)));
});

t.test('[LANE-12] a relayed copy causes no request, and does not use up that of the primary', async (t) => {
  const solo = near();
  const block = solo.block();
  solo.all(...votes('prepare', block, 0, [1, 2]));
  solo.wait(T / 4);

  t.strictSame(receiversOfRequests(solo.all(relayed(2, 0, mismatching(solo, block)))), []);
  t.strictSame(receiversOfRequests(solo.hear(0, mismatching(solo, block))), [0]);
});

t.test('[LANE-12] a primary cannot avoid the credit by having its blocks fetched', async (t) => {
  const acceptedOf = (count: number, next: (solo: Solo) => { block: Block; names: string[] }) => {
    const solo = near();
    for (let i = 0; i < count; i++) {
      const { block, names } = next(solo);
      solo.hear(0, { ...compactBlock(block, names), picks: block.bundles.map(() => 1) });
      solo.hear(0, { kind: 'block-data', block });
      if (solo.prepares().length <= i) return i;
      solo.all(...votes('prepare', block), ...votes('commit', block));
    }
    return count;
  };

  const inNoBatch = acceptedOf(20, (solo) => ({
    block: solo.block({ bundles: [sized(solo, CREDIT)] }),
    names: [receive(solo, 2)],
  }));
  t.equal(inNoBatch, 3 + 2, 'half a block, and the credit of whole blocks');

  const inSettledBatches = acceptedOf(80, (solo) => {
    const block = solo.block({ bundles: [sized(solo, CREDIT / 2)] });
    const names = [receive(solo, 2, block.bundles)];
    solo.all(...solo.reports(solo.others, { passed: names }));
    return { block, names };
  });
  t.ok(inSettledBatches >= 64 && inSettledBatches < 72, `as many as a batch has bundles: ${inSettledBatches}`);
});

t.test('[LANE-12] the room for fetched blocks returns within a view', async (t) => {
  const solo = near();
  const acceptsFetched = (): boolean => {
    const block = solo.block({ bundles: [sized(solo, CREDIT)] });
    solo.hear(0, mismatching(solo, block));
    solo.hear(0, { kind: 'block-data', block });
    const isAccepted = solo.prepares().includes(`0/${block.header.height}`);
    solo.all(...votes('prepare', block), ...votes('commit', block));
    return isAccepted;
  };

  // Five blocks take all the room and all the credit of whole blocks.
  for (const round of [1, 2]) {
    t.strictSame(Array.from({ length: 5 }, acceptsFetched), Array(5).fill(true), `round ${round}`);
    solo.wait(60 * T);
  }
});

t.test('[LANE-12] the primary answers as soon as its block is in the log, and not before', async (t) => {
  const solo = near({ self: 0 });
  const out = solo.step(...submitted(sized(solo)));
  const [block] = proposed(out);
  const request = heard(1, { kind: 'fetch-block', height: block!.header.height, hash: block!.hash });
  t.strictSame(solo.step(request).serve, []);

  const { pledge } = out.pledges[0]!;
  t.ok(solo.core.needsStepNow(pledge, asReplicaId(0), new Set()));
  t.equal(solo.step({ type: 'own', signed: said(0, pledge) }).serve.length, 1);
});

const LIAR = 3;
const SHARED_NUMBER = 7;

/** Gives all batches of the liar with the shared number one name. A real liar needs 2^64 hashes for one such pair. */
function sha256(bytes: Bytes): Bytes {
  const fields = Buffer.from(bytes.subarray(0, 16));
  const isName = bytes.length % 96 === 16 && fields.readBigUInt64BE(0) === BigInt(LIAR);
  return native.sha256(isName && fields.readBigUInt64BE(8) === BigInt(SHARED_NUMBER) ? fields : bytes);
}

for (const [name, holdersOfTwin] of [
  ['all backups', [1, 2]],
  ['one backup that the quorum needs', [2]],
] as const)
  t.test(`[LANE-12] A66 ${name} with the other batch of a name, over many heights`, async (t) => {
    const cluster = new Cluster({ n: 4 });
    cluster.faults = { delayMs: [1, 2], loss: 0, repeat: 0, writeMs: [8, 10], inOrder: true };
    cluster.byzantine.add(LIAR);
    cluster.run(T);
    for (const { core } of cluster.nodes) Reflect.get(core!, 's').sha256 = sha256;

    let requests = 0;
    cluster.tamper = (from, _to, message) => {
      if (from !== LIAR && message.kind === 'fetch-block') requests += 1;
      return from === LIAR && message.kind !== 'status' ? null : message;
    };
    const send = (to: number, bundles: SignedBundle[], number: number) =>
      cluster.inject(asReplicaId(LIAR), asReplicaId(to), batch(bundles, { number }));

    // The liar makes the bundles of one batch orderable one by one, so that each spoils another block.
    const clients = Array.from({ length: 8 }, (_, i) => new SimClient(cluster.genesis, '', i + 1, standInKey('eve')));
    const firsts = clients.map((client) => client.bundle([Uint8Array.of(1)]));
    const seconds = clients.map((client) => client.bundle([new Uint8Array(8_000)]));
    const twin = [newSession(cluster).bundle([Uint8Array.of(1)], { sequence: 2 })];
    for (const to of [0, 1, 2]) send(to, holdersOfTwin.some((id) => id === to) ? twin : seconds, SHARED_NUMBER);
    for (const [index, bundle] of firsts.entries()) {
      for (const to of [0, 1, 2]) send(to, [bundle], 10 + index);
      cluster.run(T / 4);
    }
    cluster.run(4 * T);

    t.ok(seconds.every((bundle) => cluster.has(asReplicaId(2), bundle)));
    t.equal(cluster.nodes[2]!.core!.explain().view, 0);
    t.ok(requests > 2 && requests <= seconds.length * holdersOfTwin.length, `${requests} requests`);
  });
