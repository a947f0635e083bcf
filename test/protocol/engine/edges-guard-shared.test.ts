// The parts that all cores share, each by hand and at its edges: checkpoints, restarts, votes, offences and clocks.

import t from 'tap';
import { leafHash, merkleRoot } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { LayoutWriter } from '../../../protocol/base/layout.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { asEpoch, asHash, asHeight, asMillis, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import { encodeHeader, LOG_LEAF_BYTES } from '../../../protocol/chain/block.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { Checkpoints, placeOf } from '../../../protocol/engine/checkpoints.ts';
import { attested } from '../../../protocol/engine/crash-proof.ts';
import { CoreOutbox } from '../../../protocol/engine/outbox.ts';
import { hardStateIn, inherit, recoverChainState } from '../../../protocol/engine/recover.ts';
import { VoteBox } from '../../../protocol/engine/votes.ts';
import {
  blockClock,
  type Clocks,
  clockOffset,
  explainClock,
  timeProblem,
} from '../../../protocol/engine/wall-clock.ts';
import { afterEndOf, conflictOf, denies, splitOf, votesOfOneView } from '../../../protocol/verify/conflict.ts';
import { isPlaced } from '../../../protocol/verify/place.ts';
import {
  encodeCertificate,
  encodeCheckpointCertificate,
  encodeCheckpointPlace,
  encodeStoredBlock,
} from '../../../protocol/wire/codec.ts';
import type { CheckpointContent, CheckpointVote, PbftPledge, Vote } from '../../../protocol/wire/replica-messages.ts';
import { SimClient } from '../../../sim/users/clients.ts';
import { SimDisk } from '../../../sim/world/disk.ts';
import { settingOf } from '../../../sim/world/setting.ts';
import { epoch, other, said, signatureOf, small, text, viewChange } from '../../support/core/solo.ts';

const { sha256 } = native;
const { genesis } = settingOf(4, small);
const quorums = byzantineQuorums(4);
const [A, B, C] = [other(0xa), other(0xb), other(0xc)];

/** The host that a core gives to its checkpoints. The interval is 4. */
class Host {
  readonly sha256 = sha256;
  readonly parameters = genesis.initial.parameters;
  readonly epoch = epoch;
  readonly chainState = new ChainState({ sha256, genesis });
  readonly out = new CoreOutbox();
  readonly checkpoints: Checkpoints;
  readonly #client = new SimClient(genesis, 'alice');
  lowest = asHeight(1);

  constructor(start = 0) {
    this.checkpoints = new Checkpoints(quorums, 4, asHeight(start));
  }

  decide() {
    const bundles = [this.#client.bundle([text('x')])];
    const extension = this.chainState.build([], { bundles, time: asWallTime(0), proposer: asReplicaId(0) })!;
    this.chainState.apply(extension);
    return extension.block;
  }

  /** Decides the blocks up to the next checkpoint, and takes it. */
  take(): CheckpointContent {
    for (let i = 0; i < 3; i++) this.decide();
    this.checkpoints.take(this, this.decide());
    return placeOf(this.chainState);
  }

  hear(place: CheckpointContent, ...senders: number[]): void {
    for (const sender of senders) this.checkpoints.onVote(this, said(sender, { kind: 'checkpoint', ...place }));
  }

  get pledged(): number[] {
    return this.out.pledges.flatMap(({ pledge }) => (pledge.kind === 'checkpoint' ? [pledge.height] : []));
  }

  /** The heights at which a vote of replica 0 is kept. */
  get kept(): number[] {
    return this.checkpoints.ownVotes(asReplicaId(0)).map(({ message }) => message.height);
  }
}

const checkpointAt = (height: number, hash = A): CheckpointVote => ({
  kind: 'checkpoint',
  epoch,
  height: asHeight(height),
  hash,
  logRoot: A,
  memberSetHash: A,
  stateDigest: A,
});
const signatures = [0, 1, 2].map((id) => ({ replica: asReplicaId(id), signature: signatureOf(id) }));
const certified = (place: CheckpointContent) => ({ ...place, signatures });

t.test('PBFT-CP-2: a checkpoint is awaited until a quorum has signed the same', async (t) => {
  const host = new Host();
  t.equal(host.checkpoints.awaited(), null);
  const place = host.take();
  host.hear(checkpointAt(4), 3);
  host.hear(place, 0, 1);
  t.same(host.checkpoints.awaited(), { height: 4, voters: [0, 1] });
  host.hear(place, 2);
  t.same([host.checkpoints.stableHeight, host.checkpoints.awaited(), host.kept], [4, null, []]);
});

t.test('PBFT-CP-2: early votes count as soon as the checkpoint is taken', async (t) => {
  const host = new Host();
  host.hear(new Host().take(), 0, 1, 2);
  t.equal(host.checkpoints.stable, null);
  host.take();
  t.equal(host.checkpoints.stableHeight, 4);
});

t.test('PBFT-CP-3: the stable checkpoint only rises, and needs no more votes', async (t) => {
  const host = new Host();
  const stable = certified(checkpointAt(8));
  for (const each of [certified(checkpointAt(4)), stable, { ...stable }, certified(checkpointAt(4))])
    host.checkpoints.adopt(each);
  t.equal(host.checkpoints.stable, stable);
  for (let i = 0; i < 3; i++) host.take();
  t.same(host.pledged, [12]);
  t.same(
    [8, 12].map((height) => host.checkpoints.wants(checkpointAt(height))),
    [false, true],
  );
});

t.test('PBFT-CP-1, EPO-10: votes are kept for the start of the epoch and for the next 16 intervals', async (t) => {
  const host = new Host(5);
  host.checkpoints.adopt(certified(checkpointAt(4)));
  for (const height of [4, 5, 6, 8, 68, 72]) host.hear(checkpointAt(height), 0);
  t.same(host.kept, [5, 8, 68]);
  t.same(
    host.out.refusals.map(({ code }) => code),
    ['not-a-checkpoint-height'],
  );
});

t.test('ACC-1: a second vote for a checkpoint is evidence only if it differs', async (t) => {
  const host = new Host();
  for (const hash of [A, A, B]) host.hear(checkpointAt(4, hash), 1);
  t.same(
    host.out.evidence.map(({ culprit }) => culprit),
    [1],
  );
  t.same(
    host.out.refusals.map(({ code }) => code),
    ['equivocation'],
  );
});

t.test("PBFT-CP-2: a peer's certificate counts once, and only for a checkpoint that was taken here", async (t) => {
  const host = new Host();
  const place = host.take();
  for (const each of [checkpointAt(3), checkpointAt(8), place, place]) host.checkpoints.learn(host, certified(each));
  t.same(host.out.events, [{ type: 'checkpoint-stable', height: 4 }]);
});

t.test('EPO-12: the next core knows the lowest block, and votes once for the inherited state', async (t) => {
  const host = new Host(3);
  for (let i = 0; i < 3; i++) host.decide();
  inherit(host, { chainState: host.chainState, lowest: asHeight(2) });
  for (let i = 0; i < 2; i++) host.checkpoints.sayResumed(host);
  t.same([host.lowest, host.pledged], [2, [3]]);
});

t.test('PBFT-CP-1: after a restart the vote for a checkpoint is cast again, unless it is stable', async (t) => {
  const before = new Host();
  const place = before.take();
  const chunks = new Map(
    before.out.records.flatMap((each) => (each.type === 'state-chunk' ? [[each.chunk, each.bytes] as const] : [])),
  );
  const header = encodeHeader(before.chainState.head.header);
  const pledged = [null, encodeCheckpointCertificate(certified(place))].map((certificate) => {
    const host = new Host();
    const checkpoint = { height: place.height, place: encodeCheckpointPlace(place), certificate, header, chunks };
    recoverChainState(host, { ...new SimDisk().recover(), checkpoint, stable: certificate && checkpoint }, () => {});
    host.checkpoints.sayResumed(host);
    return host.pledged;
  });
  t.same(pledged, [[4], []]);
});

t.test('PBFT-VC-2: a restart gives the commit certificates of the log back to the core', async (t) => {
  const block = new Host().decide();
  const place = { height: block.header.height, hash: block.hash };
  const certificate: Certificate = { phase: 'commit', epoch, view: asView(2), ...place, signatures };
  const decided = [{ ...place, bytes: encodeStoredBlock(block), certificate: encodeCertificate(certificate) }];
  const views: number[] = [];
  recoverChainState(new Host(), { ...new SimDisk().recover(), decided }, ({ view }) => views.push(view));
  t.same(views, [2]);
});

t.test('EPO-12: a hard state counts in its own epoch, and version 1 is of epoch 0', async (t) => {
  const epochsOf = (version: number) => {
    const hardState = new LayoutWriter(9).u8(version).u64(2).done();
    return [0, 1, 2, 3].filter((each) => hardStateIn({ hardState }, asEpoch(each)) !== null);
  };
  t.same([1, 2].map(epochsOf), [[0], [2]]);
});

t.test('CFT-PR-1: only the decision of a delivered block gets the proof', async (t) => {
  const host = new Host();
  const block = host.decide();
  const decided = { type: 'decided', height: asHeight(1), hash: block.hash, certificate: null, bundles: [] } as const;
  const others = [
    { ...decided, height: asHeight(2) },
    { type: 'checkpoint', height: asHeight(1), place: A, certificate: null },
  ] as const;
  host.out.deliver.push({ block, certificate: null });
  host.out.records.push(decided, ...others);
  const { deliver, records } = attested(host.out.ready(asMillis(0)), {
    self: asReplicaId(0),
    epoch,
    sign: () => signatureOf(0),
  });
  t.same(records, [{ ...decided, certificate: encodeCertificate(deliver[0]!.certificate!) }, ...others]);
});

t.test('CFT-PR-1, EPO-11: the epoch proof gets the proof of the last block', async (t) => {
  const host = new Host();
  const [first, last] = [host.decide(), host.decide()];
  for (const block of [first, last]) host.out.deliver.push({ block, certificate: null });
  const next = { ...host.chainState.document, start: { height: last.header.height, hash: last.hash } };
  host.out.ended = { next, proof: { headerBytes: last.headerBytes, certificate: null, control: A }, waiting: [] };
  const { ended } = attested(host.out.ready(asMillis(0)), { self: asReplicaId(0), epoch, sign: () => signatureOf(0) });
  t.has(ended?.proof, { certificate: { phase: 'decided', height: 2 } });
});

t.test('EPO-28: a block is placed if it is the end, or if a whole leaf below the end names it', async (t) => {
  const placed = (height: number, hash = A, leafBytes = LOG_LEAF_BYTES) => {
    const nextLeaf = new Uint8Array(leafBytes).fill(0xa);
    const end = { height: asHeight(2), hash: B, logRoot: asHash(merkleRoot(sha256, [C, leafHash(sha256, nextLeaf)])) };
    return isPlaced(sha256, { height: asHeight(height), hash }, { nextLeaf, path: [C] }, end);
  };
  t.same([placed(1, A), placed(2, B)], [true, true]);
  t.same([placed(1, B), placed(2, A), placed(3, B), placed(1, A, LOG_LEAF_BYTES + 1)], Array(4).fill(false));
});

t.test('PBFT-P-2, PBFT-P-3, LOOP-2, WHY-9: votes count by hash, one for each replica', async (t) => {
  const box = new VoteBox(epoch, quorums);
  const height = asHeight(1);
  const add = (id: number, hash = A) => box.add('prepare', height, hash, asReplicaId(id), signatureOf(id));
  const quorum = () => [
    box.quorumHash('prepare', height),
    box.certificate('prepare', asView(0), height, A)?.signatures,
  ];
  t.same(box.votersAgainst(height, A), []);
  t.same([add(3, B), add(3, B), add(3), add(2), add(1)], ['counted', 'repeated', 'conflicting', 'counted', 'counted']);
  t.same(quorum(), [undefined, undefined]);
  t.equal(box.count('prepare', height, A, new Set([0, 1, 3].map(asReplicaId))), 3);
  add(0);
  t.same(quorum(), [A, signatures]);
  box.add('commit', height, C, asReplicaId(1), signatureOf(1));
  t.same(box.votersAgainst(height, A), [3]);
  t.same(box.hashes(height), [B, A, C]);
  box.add('commit', asHeight(2), C, asReplicaId(1), signatureOf(1));
  box.forgetUpTo(height);
  t.same(box.heights(), [2]);
});

const voteAt = (kind: Vote['kind'], height: number, hash = A, more: Partial<Vote> = {}) =>
  said<Vote>(0, { kind, epoch, view: asView(1), height: asHeight(height), hash, ...more });
const link = (height: number, hash = A, parent = A) => ({ height: asHeight(height), hash, parent });

t.test('EVD-3: two pledges conflict at one place, or if a view-change denies a commit', async (t) => {
  const pledges: Record<string, PbftPledge> = {
    'prepare A': voteAt('prepare', 4).message,
    'prepare B': voteAt('prepare', 4, B).message,
    'higher prepare': voteAt('prepare', 5).message,
    'commit A': voteAt('commit', 4).message,
    'commit B': voteAt('commit', 4, B).message,
    'later commit': voteAt('commit', 4, A, { view: asView(2) }).message,
    'checkpoint A': checkpointAt(4),
    'checkpoint B': checkpointAt(4, B),
    'higher checkpoint': checkpointAt(8),
    'view-change': viewChange(2),
    'early view-change': viewChange(1),
  };
  const all = Object.entries(pledges);
  const found = all.flatMap(([name, one]) =>
    all.flatMap(([second, another]) => {
      const conflict = conflictOf(said(0, one), said(0, another));
      return conflict === null ? [] : [`${name}, ${second}: ${conflict.offence} ${conflict.view}/${conflict.height}`];
    }),
  );
  t.same(found, [
    'prepare A, prepare B: two-prepares 1/4',
    'prepare B, prepare A: two-prepares 1/4',
    'commit A, commit B: two-commits 1/4',
    'commit A, view-change: commit-denied 1/4',
    'commit B, commit A: two-commits 1/4',
    'commit B, view-change: commit-denied 1/4',
    'checkpoint A, checkpoint B: two-checkpoints null/4',
    'checkpoint B, checkpoint A: two-checkpoints null/4',
    'view-change, commit A: commit-denied 1/4',
    'view-change, commit B: commit-denied 1/4',
  ]);
});

t.test('EVD-3: a view-change denies a commit of its epoch with an earlier place or another block', async (t) => {
  const commit = voteAt('commit', 4).message;
  const showing = (height: number, hash = A) => {
    const prepared: Certificate = { ...voteAt('prepare', height, hash).message, phase: 'prepare', signatures };
    return denies(viewChange(2, { prepared }), commit);
  };
  t.same([showing(3), showing(4, B), showing(4), showing(5, B)], [true, true, false, false]);
  t.notOk(denies({ ...viewChange(2), epoch: asEpoch(1) }, commit));
});

t.test('EVD-3: only votes of one view and epoch can be for two chains', async (t) => {
  const [low, high] = [voteAt('prepare', 1), voteAt('commit', 2)];
  for (const pair of [votesOfOneView(low, high), votesOfOneView(high, low)]) t.same(pair, [low.message, high.message]);
  for (const odd of [
    said(0, viewChange(1)),
    voteAt('commit', 1, B, { view: asView(2) }),
    voteAt('commit', 1, B, { epoch: asEpoch(1) }),
  ])
    t.same([votesOfOneView(low, odd), votesOfOneView(odd, low), splitOf(low, odd, [])], [null, null, null]);
});

t.test('EVD-3: the headers must lead from the higher vote to another block than the lower one', async (t) => {
  const split = (...links: ReturnType<typeof link>[]) =>
    splitOf(voteAt('prepare', 1, A), voteAt('commit', 2, C), links);
  t.same(split(link(2, C, B)), { offence: 'two-chains', epoch, view: 1, height: 1 });
  t.same([split(), split(link(2, C, A)), split(link(3, C, B)), split(link(2, B, B))], Array(4).fill(null));
});

t.test('EVD-6: only a vote for a block above the end is an offence', async (t) => {
  const links = [link(3, A), link(4, B, A)];
  for (const kind of ['prepare', 'commit'] as const)
    t.equal(afterEndOf(voteAt(kind, 4, B), links)?.offence, 'vote-after-end');
  t.equal(afterEndOf(said(0, checkpointAt(4, B)), links), null);
  t.equal(afterEndOf(voteAt('commit', 3, A), links.slice(0, 1)), null);
  t.equal(afterEndOf(voteAt('commit', 4, C), links), null);
});

/** The wall clocks of a replica and its peers show these times. The drift is 100. */
const clocksOf = (own: number, peers: readonly (number | null)[], connected = true): Clocks => ({
  now: asMillis(0),
  wallAheadMs: own,
  peers: new Map(peers.map((wallAheadMs, id) => [asReplicaId(id), { connected, wallAheadMs }])),
  quorums,
  parameters: { ...genesis.initial.parameters, timeDriftMsMax: 100 },
});

t.test('BLK-9: the clock of a quorum replaces a clock that differs by more than D/4', async (t) => {
  t.same(
    [525, 526].map((own) => blockClock(clocksOf(own, [500, 500]))),
    [525, 500],
  );
  t.equal(blockClock(clocksOf(900, [400, 500, 600])), 500);
  t.equal(blockClock(clocksOf(900, [500, null])), 900);
  t.equal(blockClock(clocksOf(900, [500, 500], false)), 900);
});

t.test('BLK-4, BLK-10: a time may lie D beyond the clocks of the voter and of a quorum', async (t) => {
  const problem = (time: number, parent = 0, heldUpMs = 0) =>
    timeProblem(clocksOf(500, [100, 600, 900]), asWallTime(time), { parent: asWallTime(parent), heldUpMs });
  t.same(
    [399, 400, 600, 601].map((time) => problem(time)),
    [-101, 0, 0, 101],
  );
  t.same([problem(800, 800), problem(801, 800)], [0, 301], 'a chain that is ahead goes on at its own time');
  t.same(
    [problem(300, 300), problem(299, 300)],
    [-200, 0],
    "a time below the parent's is for the chain state to refuse",
  );
  const confirmed = (time: number) =>
    timeProblem(clocksOf(700, [100, 100, 900]), asWallTime(time), { parent: asWallTime(0), heldUpMs: 0 });
  t.same([800, 801].map(confirmed), [0, 101], 'one other clock confirms its own');
  t.same([problem(390, 0, 10), problem(389, 0, 10)], [0, -111]);
});

t.test('WHY-6, WHY-7: a clock is off beyond the two middle ones, and a chain is ahead beyond the drift', async (t) => {
  t.same(
    [100, 450, 550, 900].map((own) => clockOffset(clocksOf(own, [400, 500, 600]))),
    [-300, 0, 0, 300],
  );
  t.equal(clockOffset(clocksOf(500, [])), null);
  t.same(
    [600, 601].map((head) => explainClock(clocksOf(500, []), asWallTime(head)).chainAheadMs),
    [0, 101],
  );
});
