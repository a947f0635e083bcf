// Honest PBFT replicas detect and keep evidence, and never accuse an honest member. SEEDS=500 gives more runs.
// verify/evidence.test.ts tests which messages are evidence.
// Suite: long, background.

import { mkdirSync, readdirSync, readFileSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { decodeEvidenceFile, readEvidenceFile } from '../../../client/proofs/evidence-file.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { CurrentReplica } from '../../../daemon/node/current-replica.ts';
import { collectEvidenceFile, EVIDENCE_LIMITS, EvidenceStore } from '../../../daemon/replica/evidence-store.ts';
import type { Replica } from '../../../daemon/replica/replica.ts';
import { Rivals } from '../../../lab/sim/faults/rivals.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster, calm } from '../../../lab/sim/world/cluster.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import { type Certificate, voteSigningBytes } from '../../../protocol/base/certificate.ts';
import { asHeight, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { Evidence } from '../../../protocol/core.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { genesisEpoch } from '../../../protocol/epoch/document.ts';
import { encodeHardState } from '../../../protocol/pbft/hard-state.ts';
import {
  buildEvidence,
  encodeEvidence,
  type ProvenEvidence,
  signingBytes,
  verifyEvidence,
} from '../../../protocol/verify/verify.ts';
import { encodePayload } from '../../../protocol/wire/codec.ts';
import {
  asVerified,
  type CheckpointVote,
  type NewView,
  type PrePrepare,
  type ReplicaMessage,
  type SignedMessage,
  type Vote,
} from '../../../protocol/wire/replica-messages.ts';
import { blocks, cases, opening, proposal, sibling, viewChangeOf, vote, voteOn } from '../../support/core/offences.ts';
import {
  asking,
  catchUp,
  culprits,
  enter,
  leave,
  proposals,
  replica,
  rivals,
  votes,
  wants,
} from '../../support/core/pbft-kit.ts';
import { EverythingSaid } from '../../support/core/said.ts';
import {
  codes,
  epoch,
  heard,
  type Out,
  type Solo,
  said,
  signatureOf,
  T,
  text,
  viewChange,
} from '../../support/core/solo.ts';
import { load, torment } from '../../support/core/torment.ts';
import { testdir } from '../../support/testdir.ts';
import * as fx from '../../support/wire/fixtures.ts';

t.setTimeout(0);

type Seen = Evidence & { readonly at: number };

/** Returns a cluster that records its evidence with both signed messages, also from replicas that start later. */
function watched(options: ConstructorParameters<typeof Cluster>[0] = {}): { cluster: Cluster; seen: Seen[] } {
  const cluster = new Cluster({ seed: 3, realSignatures: true, ...options });
  const seen: Seen[] = [];
  const watch = (id: number) => {
    const core = cluster.nodes[id]!.core!;
    const step = core.step.bind(core);
    core.step = (inputs, now) => {
      const ready = step(inputs, now);
      for (const evidence of ready.evidence) seen.push({ ...evidence, at: id });
      return ready;
    };
  };
  for (const { id } of cluster.nodes) watch(id);
  const boot = cluster.boot.bind(cluster);
  cluster.boot = (id) => {
    boot(id);
    watch(Number(id));
  };
  cluster.run(20);
  return { cluster, seen };
}

function provenBy(cluster: Cluster, { first, second }: Pick<Seen, 'first' | 'second'>): ProvenEvidence {
  const piece = encodeEvidence(buildEvidence(cluster.latestEpoch, first, second));
  return fx.must(verifyEvidence(piece, { genesis: cluster.genesis, crypto: native }));
}

const offencesIn = (cluster: Cluster, seen: readonly Seen[]) =>
  seen.map((each) => `${each.at}: ${each.culprit} ${provenBy(cluster, each).conflict.offence}`).sort();
/** [ACC-6] Two votes reach every member that runs. */
const atAll = (cluster: Cluster, offence: string) => cluster.live().map((id) => `${id}: ${offence}`);

/** Two valid blocks for height 1, from the primary of a view. */
function rivalBlocks(cluster: Cluster, proposer: number): [Block, Block] {
  const chainState = new ChainState({ crypto: native, genesis: cluster.genesis });
  const block = (name: string) => {
    const bundles = [new SimClient(cluster.genesis, name).bundle([text(name)])];
    const time = asWallTime(Math.floor(cluster.now));
    return chainState.build([], { bundles, time, proposer: asReplicaId(proposer) })!.block;
  };
  return [block('x'), block('y')];
}

const voteFor = (kind: Vote['kind'], view: number, { header, hash }: Block): Vote => ({
  kind,
  epoch,
  view: asView(view),
  height: header.height,
  hash,
});

/** Sends a message under a key that the test controls. The key's core is down. */
function says(cluster: Cluster, from: number, to: number, ...messages: ReplicaMessage[]): void {
  for (const message of messages) {
    cluster.inject(from, to, message);
    cluster.run(8);
  }
}

/** [LOOP-1] A vote that completes nothing waits for the next heartbeat at most. */
const letsRead = (cluster: Cluster) => cluster.run(cluster.genesis.initial.parameters.heartbeatMs);

function signedBy<M extends ReplicaMessage>(
  cluster: Pick<Cluster, 'keys' | 'genesis'>,
  sender: number,
  message: M,
): SignedMessage<M> {
  const payload = encodePayload(message);
  const signature = cluster.keys[sender]!.sign(signingBytes(cluster.genesis.chainId, message, payload));
  return { sender: asReplicaId(sender), message, payload, signature };
}

function certified(cluster: Cluster, position: Vote, signers: readonly number[]): Certificate {
  const { kind: phase, ...rest } = position;
  const bytes = voteSigningBytes(cluster.genesis.chainId, { phase, ...rest });
  const signatures = signers.map((id) => ({ replica: asReplicaId(id), signature: cluster.keys[id]!.sign(bytes) }));
  return { phase, ...rest, signatures };
}

const silent = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };

function bookIn(directory: string, of: Pick<Cluster, 'genesis'>, lines: string[] = []) {
  const counts = new Map<string, number>();
  const meter = {
    count: (name: string, labels: Readonly<Record<string, string>> = {}) =>
      void counts.set(`${name} ${labels.peer}`, (counts.get(`${name} ${labels.peer}`) ?? 0) + 1),
    gauge: (name: string, value: number, labels: Readonly<Record<string, string>> = {}) =>
      void counts.set(`${name} ${labels.peer}`, value),
    observe: () => {},
  };
  const log = (level: string) => (_fields: object, message: string) => void lines.push(`${level} ${message}`);
  const logger = { ...silent, warn: log('warn'), error: log('error') };
  const document = genesisEpoch(native.sha256, of.genesis);
  const open = () => EvidenceStore.open({ directory, genesis: of.genesis, document, crypto: native, meter, logger });
  return { open, counts, lines };
}

t.test(
  'ACC-1, PBFT-VC-1: two votes are evidence, and only evidence against the active primary ends the view',
  async (t) => {
    const solo = replica();
    const block = solo.block();
    const rival = rivals(solo, 1)[0]!;
    const out = solo.all(...votes('commit', block, 0, [2]), ...votes('commit', rival, 0, [2]));
    t.strictSame([culprits(out), codes(out), solo.view, solo.core.explain().proven], [[2], ['equivocation'], '0', [2]]);
    t.strictSame(
      [culprits(solo.all(...votes('prepare', rival, 0, [0]), ...proposals([block]))), solo.view],
      [[0], '1?'],
    );
    const second = heard(1, viewChange(1, { prepared: solo.certificate('prepare', block) }));
    t.strictSame([culprits(solo.all(...asking(1, [1, 1]), second)), solo.view], [[1], '1?']);
    t.strictSame(
      culprits(solo.all(...asking(1, [1]), ...asking(2, [1]))),
      [],
      'the first request is the one that is kept',
    );
  },
);

t.test('ACC-1: a vote inside a certificate is compared with the counted vote of the same view', async (t) => {
  for (const [phase, field] of [
    ['prepare', 'prepared'],
    ['commit', 'commit'],
  ] as const) {
    const solo = replica();
    const block = solo.block();
    const rival = rivals(solo, 1)[0]!;
    solo.all(...votes(phase, block, 0, [2]));
    const shown = (request: number, of: Block, view: number) =>
      culprits(solo.hear(1, viewChange(request, { [field]: solo.certificate(phase, of, view) })));
    t.strictSame([shown(2, block, 0), shown(3, rival, 1), shown(4, rival, 0)], [[], [], [2]]);
    if (phase === 'commit') t.strictSame(culprits(catchUp(solo, [rival])), [2]);
  }
});

t.test(
  'ACC-1: a proposal of the view that was left is compared with prepares of its own position and primary',
  async (t) => {
    const solo = replica();
    enter(solo, 1);
    const block = solo.block({ proposer: 1 });
    const [rival, above] = rivals(solo, 2, 1);
    solo.all(...proposals([block], 1));
    leave(solo);
    enter(solo, 2);
    const shown = (certificate: Certificate) =>
      solo.hear(0, viewChange(2, certificate.phase === 'commit' ? { commit: certificate } : { prepared: certificate }));
    const innocent = [
      solo.certificate('prepare', block, 1),
      solo.certificate('commit', rival!, 1),
      solo.certificate('prepare', rival!, 0),
      solo.certificate('prepare', above!, 1),
      solo.certificate('prepare', rival!, 1, [0, 2, 3]),
    ];
    t.strictSame(innocent.map(shown).flatMap(culprits), []);
    const guilty = solo.certificate('prepare', rival!, 1);
    t.strictSame(
      shown(guilty).evidence.map(({ second }) => [second.sender, second.signature]),
      [[1, signatureOf(1)]],
    );
    t.strictSame(culprits(shown(guilty)), [], 'once is enough');
  },
);

/** Returns the shown votes of a step: their receivers and their number. */
const shownIn = ({ send }: Out) =>
  send.flatMap(({ to, message }) => (message.kind === 'shown-votes' ? `${message.votes.length} to ${to}` : []));

t.test('ACC-5: a vote for another block is answered with the proposal, whenever it comes', async (t) => {
  const moments: Record<string, (solo: Solo, block: Block) => unknown> = {
    undecided: () => {},
    decided: (solo, block) => solo.all(...votes('commit', block, 0, [0, 1, 2])),
    left: leave,
  };
  for (const [moment, reach] of Object.entries(moments)) {
    const solo = replica();
    const block = solo.block();
    const rival = rivals(solo, 1)[0]!;
    solo.all(...proposals([block]));
    reach(solo, block);
    const other = voteFor('prepare', 0, rival);
    t.ok(wants(solo, other, 2), moment);
    const out = solo.hear(2, other);
    t.strictSame([shownIn(out), culprits(out), shownIn(solo.hear(2, other))], [['1 to 2'], [], []], moment);
  }
  const solo = replica();
  const block = solo.block();
  const rival = rivals(solo, 1)[0]!;
  t.strictSame(shownIn(solo.all(...votes('prepare', rival, 0, [1]), ...proposals([block]))), ['1 to 1']);
  t.strictSame(shownIn(catchUp(solo, [rival])), ['1 to 2'], 'a vote inside a certificate');
});

t.test('ACC-6: a proof is passed on once, and ends only the view in which the votes were cast', async (t) => {
  const solo = replica();
  const block = solo.block();
  const rival = rivals(solo, 1)[0]!;
  const proof = (view: number, ...of: Block[]) => ({ ...fx.shownVotes(of), view: asView(view) });
  enter(solo, 4);
  t.strictSame(
    [proof(0, block), proof(0, block, block), proof(0, block, rival)].map((each) => wants(solo, each)),
    [false, false, true],
  );
  const out = solo.hear(1, proof(0, block, rival));
  t.strictSame([culprits(out), shownIn(out), solo.view], [[0], ['2 to 1,2'], '4']);
  t.strictSame(
    [0, 1, 4, 8].map((view) => wants(solo, proof(view, block, rival))),
    [false, false, true, false],
  );
  t.strictSame([shownIn(solo.hear(1, proof(4, block, rival))), solo.view], [['2 to 1,2'], '5?']);
});

t.test('ACC-1: a view-change that denies a commit is evidence, also inside a new-view', async (t) => {
  const solo = replica();
  const block = solo.block();
  solo.all(...votes('commit', block, 0, [0, 2]));
  t.strictSame(culprits(enter(solo, 1, { prepared: solo.certificate('prepare', block) })), [2]);
});

t.test('ACC-1: a second new-view of a primary is wanted and is evidence, whichever part differs', async (t) => {
  const first = replica().newView(1);
  const [a, b, c] = first.viewChanges;
  const prepared = replica().certificate('prepare', replica().block());
  for (const rest of [
    [],
    [{ ...c!, sender: asReplicaId(3) }],
    [{ ...c!, signature: signatureOf(9) }],
    [said(2, viewChange(1, { prepared }))],
  ]) {
    const solo = replica();
    solo.hear(1, first);
    const second = { ...first, viewChanges: [a!, b!, ...rest] };
    const wants = (message: NewView, sender: number) => solo.core.isWorthVerifying(message, asReplicaId(sender));
    t.strictSame([wants(first, 1), wants(second, 2), wants(second, 1)], [false, false, true]);
    t.strictSame(culprits(solo.hear(1, second)), [1]);
  }
  const solo = replica();
  enter(solo, 1);
  t.strictSame(culprits(enter(solo, 5)), [], 'its next view is no second one');
});

t.test(
  'ACC-1: a view-change or new-view is wanted if it is later, or the first proof against its sender',
  async (t) => {
    const solo = replica();
    const prepared = solo.certificate('prepare', solo.block());
    const second = viewChange(2, { prepared });
    solo.hear(1, viewChange(2));
    t.strictSame(
      [viewChange(1), viewChange(2), viewChange(3), second].map((each) => wants(solo, each)),
      [false, false, true, true],
    );
    solo.hear(1, second);
    t.notOk(wants(solo, second));
    enter(solo, 5);
    t.strictSame(
      [solo.newView(1), solo.newView(5, [{ prepared }]), solo.newView(9)].map((each) => wants(solo, each)),
      [false, false, true],
    );
    leave(solo);
    t.ok(wants(solo, solo.newView(6), 2));
  },
);

t.test('ACC-1: two votes of one replica are evidence in any phase, even if they are no longer counted', async (t) => {
  for (const kind of ['prepare', 'commit'] as const) {
    const { cluster, seen } = watched();
    cluster.crash(3);
    const [x, y] = rivalBlocks(cluster, 0);
    says(cluster, 3, 1, voteFor(kind, 0, x), voteFor(kind, 0, x));
    t.strictSame(seen, [], 'the same again is a retransmission');
    says(cluster, 3, 1, voteFor(kind, 0, y));
    letsRead(cluster);
    t.strictSame(offencesIn(cluster, seen), atAll(cluster, `3 two-${kind}s`));
  }
  // Once a block is prepared, further prepares are not counted. A conflicting prepare is still checked.
  const { cluster, seen } = watched();
  cluster.crash(3);
  cluster.tamper = (_from, _to, message) => (message.kind === 'commit' ? null : message);
  const [x, y] = rivalBlocks(cluster, 0);
  cluster.crash(0);
  says(cluster, 0, 1, { kind: 'pre-prepare', epoch, view: asView(0), block: x });
  says(cluster, 3, 1, voteFor('prepare', 0, x));
  says(cluster, 2, 1, voteFor('prepare', 0, x));
  says(cluster, 3, 1, voteFor('prepare', 0, y));
  letsRead(cluster);
  t.strictSame(offencesIn(cluster, seen), atAll(cluster, '3 two-prepares'));
});

t.test('ACC-1, PBFT-VC-1, PBFT-PP-4: a proposal that contradicts a prepare or a proposal ends the view', async (t) => {
  for (const firstKind of ['proposal', 'prepare'] as const) {
    const { cluster, seen } = watched();
    cluster.crash(0);
    const [x, y] = rivalBlocks(cluster, 0);
    const propose = (block: Block): PrePrepare => ({ kind: 'pre-prepare', epoch, view: asView(0), block });
    says(cluster, 0, 1, firstKind === 'proposal' ? propose(x) : voteFor('prepare', 0, x), propose(y));
    letsRead(cluster);
    t.strictSame(offencesIn(cluster, seen), atAll(cluster, '0 two-prepares'), firstKind);
    t.equal(cluster.nodes[1]!.core!.explain().view, 1, 'the primary is given up');
  }
  const { cluster, seen } = watched();
  cluster.crash(0);
  const [x, y] = rivalBlocks(cluster, 0);
  says(cluster, 0, 1, voteFor('commit', 0, x), voteFor('commit', 0, y));
  letsRead(cluster);
  t.strictSame(offencesIn(cluster, seen), atAll(cluster, '0 two-commits'));
  t.equal(cluster.nodes[1]!.core!.explain().view, 1, 'whatever it did');
});

t.test('ACC-1: two checkpoints of one height', async (t) => {
  const { cluster, seen } = watched();
  cluster.crash(3);
  const [x] = rivalBlocks(cluster, 0);
  const { logRoot, memberSetHash } = x.header;
  const height = asHeight(cluster.genesis.initial.parameters.checkpointInterval);
  const position = { epoch, height, hash: x.hash, logRoot, memberSetHash };
  const at = (state: number): CheckpointVote => ({ kind: 'checkpoint', ...position, stateDigest: fx.hashOf(state) });
  says(cluster, 3, 2, at(1), at(1), at(2));
  t.strictSame(offencesIn(cluster, seen), ['2: 3 two-checkpoints']);
});

t.test('ACC-1: two view-changes of one view, by themselves or in a new-view', async (t) => {
  const view = asView(1);
  {
    const { cluster, seen } = watched();
    cluster.crash(3);
    const [x] = rivalBlocks(cluster, 0);
    const prepared = certified(cluster, voteFor('prepare', 0, x), [0, 1, 3]);
    says(cluster, 3, 0, viewChangeOf(1, null), viewChangeOf(1, null), viewChangeOf(1, prepared));
    t.strictSame(offencesIn(cluster, seen), ['0: 3 two-view-changes']);
    const refusals = cluster.refusals.length;
    says(cluster, 3, 0, viewChangeOf(1, certified(cluster, voteFor('prepare', 0, x), [0, 2, 3])));
    t.equal(cluster.refusals.length, refusals, 'a third is not worth checking');
  }
  const { cluster, seen } = watched();
  cluster.crash(1);
  cluster.crash(3);
  const [x] = rivalBlocks(cluster, 0);
  // Avoid the observer's own vote, which would stop it (REC-9).
  const prepared = certified(cluster, voteFor('prepare', 0, x), [1, 2, 3]);
  says(cluster, 3, 0, viewChangeOf(1, null));
  const viewChanges = [
    signedBy(cluster, 1, viewChangeOf(1, null)),
    signedBy(cluster, 2, viewChangeOf(1, null)),
    signedBy(cluster, 3, viewChangeOf(1, prepared)),
  ];
  says(cluster, 1, 0, { kind: 'new-view', epoch, view, viewChanges });
  t.strictSame(offencesIn(cluster, seen), ['0: 3 two-view-changes']);
});

t.test('ACC-1: two new-views of one view', async (t) => {
  // Enough members for two quorums without the observer, which would stop on seeing its own view-change (REC-9).
  const { cluster, seen } = watched({ n: 7 });
  cluster.crash(1);
  cluster.crash(3);
  const asked = [0, 1, 2, 3, 4, 5, 6].map((id) => cluster.sign(asReplicaId(id), viewChangeOf(1, null)));
  const shown = (...ids: number[]): NewView => ({
    kind: 'new-view',
    epoch,
    view: asView(1),
    viewChanges: ids.map((id) => asked[id]!),
  });
  says(cluster, 1, 2, shown(0, 1, 3, 4, 5), shown(0, 1, 3, 4, 5));
  t.strictSame(seen, []);
  says(cluster, 1, 2, shown(1, 3, 4, 5, 6));
  t.strictSame(offencesIn(cluster, seen), ['2: 1 two-new-views']);
});

t.test('ACC-1: a commit that its signer hides, and a vote inside a certificate', async (t) => {
  {
    const { cluster, seen } = watched();
    cluster.crash(3);
    const [x] = rivalBlocks(cluster, 0);
    says(cluster, 3, 2, voteFor('commit', 0, x), viewChangeOf(1, null));
    t.strictSame(offencesIn(cluster, seen), ['2: 3 commit-denied']);
  }
  {
    const { cluster, seen } = watched();
    cluster.crash(3);
    const [x] = rivalBlocks(cluster, 0);
    says(
      cluster,
      3,
      2,
      voteFor('commit', 0, x),
      viewChangeOf(1, certified(cluster, voteFor('prepare', 0, x), [0, 1, 3])),
    );
    t.strictSame(seen, [], 'it is shown');
  }
  const { cluster, seen } = watched();
  cluster.crash(3);
  const [x, y] = rivalBlocks(cluster, 0);
  says(cluster, 3, 2, voteFor('prepare', 0, x));
  // Another replica's certificate holds the other vote. The colluders 0 and 1 have sent nothing to this replica.
  says(cluster, 1, 2, viewChangeOf(1, certified(cluster, voteFor('prepare', 0, y), [0, 1, 3])));
  t.strictSame(offencesIn(cluster, seen), atAll(cluster, '3 two-prepares'));
});

t.test(
  'ACC-2, PBFT-PP-4: an honest replica stores evidence against an equivocating primary, which verifies offline',
  async (t) => {
    const { cluster, seen } = watched();
    const directory = join(testdir(t), 'evidence');
    const { open, counts, lines } = bookIn(directory, cluster);
    const book = await open();
    const fork = new Rivals(cluster.genesis);
    // One block to each of two halves, and then the other as well.
    cluster.tamper = (from, to, message) => {
      if (from !== 0 || message.kind !== 'pre-prepare' || message.view !== 0) return message;
      fork.follow(cluster.chain);
      fork.know(message.block);
      const second = { ...message, block: fork.of(message.block, 0) ?? message.block };
      cluster.inject(0, to, to < 2 ? second : message);
      return to < 2 ? message : second;
    };
    const bundle = new SimClient(cluster.genesis, 'alice').bundle([text('x')]);
    for (const id of [1, 2, 3]) cluster.submit(id, bundle);
    t.ok(
      cluster.until(() => [1, 2, 3].every((id) => cluster.has(id, bundle)), 6 * T),
      'ordered under the next primary',
    );
    t.ok(seen.length > 0);
    for (const each of seen) book.storeEvidence(each);
    for (const each of seen) book.storeEvidence(each);
    await book.flush();
    t.strictSame([...new Set(book.pieces.map(({ culprit }) => Number(culprit)))], [0]);
    t.equal(counts.get('synod_evidence_total node-0'), 2 * seen.length, 'every sighting is counted');
    t.equal(counts.get('synod_evidence_kept node-0'), book.pieces.length, 'each position is kept once');
    t.equal(lines.length, book.pieces.length, 'and logged once');
    t.match(lines[0], /^error a replica signed two blocks for height 1 in view 0/);

    // After a restart, the files and the genesis document are enough.
    const again = await open();
    const byId = (kept: typeof book.pieces) => [...kept].sort((a, b) => (a.id < b.id ? -1 : 1));
    t.strictSame(byId(again.pieces), byId(book.pieces));
    const { members } = cluster.genesis.initial;
    t.strictSame(again.guiltyAmong(members), [0], 'it is named as long as it is a member');
    // The cast is safe: no other part of a replica is used here.
    const core = { explain: () => ({ proven: [asReplicaId(2)] }) };
    const restarted = { document: { members }, view: { core }, subscribe() {} };
    const current = new CurrentReplica(restarted as unknown as Replica, again);
    const { proven } = current.explain();
    const shown = current
      .evidence()
      .map((piece) => verifyEvidence(piece, { genesis: cluster.genesis, crypto: native }));
    t.strictSame(
      shown.map((each) => fx.must(each).culprit.id),
      [0],
      'its report has one piece',
    );
    t.strictSame(proven, [0, 2], 'beside those that the core has caught since its start');
    const rekeyed = members.map((member) => ({ ...member, publicKey: new Uint8Array(32) }));
    t.strictSame([again.guiltyAmong(rekeyed), again.piecesAgainst(rekeyed)], [[], []], 'and has this key');
    for (const { id } of again.pieces) {
      const witness = fx.must(readEvidenceFile((await again.read(id))!, cluster.genesis, native));
      t.equal(witness.pieces[0]!.proven.culprit.name, 'node-0');
    }
    again.storeEvidence(seen[0]!);
    await again.flush();
    t.equal(again.pieces.length, book.pieces.length, 'known after a restart too');
    const all = fx.must(
      readEvidenceFile((await collectEvidenceFile(directory, cluster.genesis))!, cluster.genesis, native),
    );
    t.equal(all.pieces.length, book.pieces.length);
  },
);

t.test('ACC-2: stored evidence is bounded, and the oldest is kept; damage is reported and harmless', async (t) => {
  const directory = join(testdir(t), 'evidence');
  const made = settingOf(4);
  const { open, lines, counts } = bookIn(directory, made);
  let book = await open();
  const pair = (culprit: number, height: number): Evidence => {
    const signed = (hash: number) => asVerified(signedBy(made, culprit, vote('commit', 0, height, hash)));
    return { culprit: asReplicaId(culprit), first: signed(1), second: signed(2) };
  };
  const { piecesPerMemberMax } = EVIDENCE_LIMITS;
  for (let height = 1; height <= piecesPerMemberMax + 3; height++) book.storeEvidence(pair(1, height));
  book.storeEvidence(pair(2, 1));
  await book.flush();
  t.equal(book.pieces.length, piecesPerMemberMax + 1, 'one culprit takes nothing from another');
  t.strictSame(
    book.pieces.filter(({ culprit }) => culprit === 1).map(({ conflict }) => conflict.height as number),
    Array.from({ length: piecesPerMemberMax }, (_, i) => i + 1),
  );
  t.equal(lines.filter((line) => line.startsWith('warn more evidence')).length, 3);
  t.equal(counts.get('synod_evidence_total node-1'), piecesPerMemberMax + 3);

  // A pair from two keys, or without a conflict, is our own bug. Such a pair is reported, and never stored.
  const wrong = { ...pair(3, 1), second: pair(3, 2).second };
  book.storeEvidence(wrong);
  t.equal(lines.at(-1), 'error invalid evidence was reported');

  // New-views: the newest stay.
  const newView = (view: number): NewView => ({
    kind: 'new-view',
    epoch,
    view: asView(view),
    viewChanges: [1, 2, 3].map((id) => signedBy(made, id, viewChangeOf(view, null))),
  });
  for (let view = 1; view <= EVIDENCE_LIMITS.newViewsMax + 5; view++) {
    const { sender, payload, signature } = signedBy(made, view % 4, newView(view));
    const state = {
      epoch,
      view: asView(view),
      mode: 'active',
      viewChange: null,
      newView: { sender, payload, signature },
    } as const;
    book.storeNewViews([{ type: 'hard-state', bytes: encodeHardState(state) }]);
    book.storeNewViews([{ type: 'hard-state', bytes: encodeHardState({ ...state, mode: 'changing' }) }]);
  }
  await book.flush();
  t.equal(book.newViews.length, EVIDENCE_LIMITS.newViewsMax);
  t.equal(book.newViews.at(-1)!.view, EVIDENCE_LIMITS.newViewsMax + 5);
  t.equal(readdirSync(directory).length, EVIDENCE_LIMITS.newViewsMax + piecesPerMemberMax + 1, 'and no file more');
  book = await open();
  t.equal(book.newViews.length, EVIDENCE_LIMITS.newViewsMax);
  t.equal(book.newViews[0]!.view, 6);

  const files = readdirSync(directory).filter((name) => !name.startsWith('new-view'));
  const whole = readFileSync(join(directory, files[0]!));
  truncateSync(join(directory, files[0]!), whole.length - 3);
  writeFileSync(join(directory, `${files[1]!}.partial`), 'a crash in the middle');
  lines.length = 0;
  book = await open();
  t.strictSame(lines, ['warn this evidence file is invalid']);
  t.equal(book.pieces.length, piecesPerMemberMax);
  t.equal(await book.read('../sign-state'), null, 'only what is kept can be read');
  t.equal(await collectEvidenceFile(join(directory, 'nowhere'), made.genesis), null);
  mkdirSync(join(directory, 'empty'));
  t.equal(await collectEvidenceFile(join(directory, 'empty'), made.genesis), null);
  const records = fx.must(
    decodeEvidenceFile((await collectEvidenceFile(directory, made.genesis))!, made.genesis.chainId) as object,
  );
  t.ok(Object.keys(records).length > piecesPerMemberMax);
});

t.test('ACC-3: the check that watches honest replicas detects two conflicting signatures', async (t) => {
  const heard = (...messages: ReplicaMessage[]) => {
    const said = new EverythingSaid(4);
    for (const block of [...blocks, sibling]) said.know(block);
    for (const message of messages) said.hear(1, message);
    return said.end().length;
  };
  for (const { name, a, b } of cases) if (a.kind !== 'new-view') t.ok(heard(a, b) > 0, name);
  t.ok(heard(opening(5, [0, 1, 2]), opening(5, [0, 1, 3])) > 0, 'two new-views of its own view');
  t.equal(heard(voteOn('prepare', blocks[0]!), voteOn('commit', blocks[0]!), voteOn('prepare', blocks[2]!)), 0);
  t.equal(
    heard(
      proposal(blocks[1]!),
      voteOn('commit', blocks[3]!),
      viewChangeOf(5, fx.certificate(blocks[3]!, 'prepare', 4)),
    ),
    0,
  );
});

t.test('ACC-3: honest runs with crashes, restarts, splits and loss never give evidence', async (t) => {
  const only = process.env.SEED === undefined ? null : [Number(process.env.SEED)];
  const seeds = only ?? Array.from({ length: Number(process.env.SEEDS ?? 24) }, (_, i) => i + 1);
  let statements = 0;
  let viewChanges = 0;
  for (const seed of seeds) {
    const n = seed % 3 === 0 ? 7 : 4;
    const cluster = new Cluster({ n, seed, parameters: { checkpointInterval: 16 } });
    const said = new EverythingSaid(n);
    cluster.tamper = (from, _to, message) => {
      said.hear(from, message);
      return message;
    };
    const ms = 10_000;
    load(cluster, { clients: 3, everyMs: 150, untilMs: ms });
    torment(cluster, { untilMs: ms, blackouts: seed % 4 === 0 });
    cluster.run(ms + 500);
    cluster.faults = calm;
    cluster.partition = null;
    for (const { id, core } of cluster.nodes) if (core === null) cluster.boot(id);
    cluster.run(3_000);
    t.strictSame(said.end(), [], `seed ${seed}: nothing that was said conflicts`);
    t.strictSame(cluster.evidence, [], `seed ${seed}: and nobody was accused`);
    statements += said.statements;
    viewChanges += cluster.events.filter(({ type }) => type === 'view-change-started').length;
  }
  t.ok(statements > 200 * seeds.length, `${statements} statements`);
  t.ok(only !== null || viewChanges > seeds.length, `${viewChanges} view changes`);
});

t.test('PBFT-PP-9: a replica whose chain contradicts a decision stops voting in that view', async (t) => {
  const { cluster, seen } = watched();
  cluster.crash(0);
  const [x, y] = rivalBlocks(cluster, 0);
  const propose = (block: Block): PrePrepare => ({ kind: 'pre-prepare', epoch, view: asView(0), block });
  cluster.partition = [
    [0, 3],
    [0, 1, 2],
  ];
  says(cluster, 0, 3, propose(x));
  cluster.inject(0, 1, propose(y));
  cluster.inject(0, 2, propose(y));
  cluster.run(20);
  for (const to of [1, 2]) says(cluster, 0, to, voteFor('commit', 0, y));
  t.ok(
    cluster.until(() => cluster.height(1) === 1 && cluster.height(2) === 1, T),
    'the others decide another block',
  );
  t.equal(cluster.nodes[3]!.core!.explain().inFlight, 1);
  cluster.partition = null;
  // Evidence would end the view as well (ACC-5).
  cluster.tamper = (_from, _to, message) => (message.kind === 'shown-votes' ? null : message);
  // The next proposal of the view follows at once.
  // Its parent is the decided block, not the block that this replica voted for.
  const bundles = [new SimClient(cluster.genesis, 'z').bundle([text('z')])];
  const chainState = new ChainState({ crypto: native, genesis: cluster.genesis });
  const above = chainState.extend([], y);
  if ('refused' in above) return t.fail(above.refused);
  const z = chainState.build([above], { bundles, time: asWallTime(cluster.now), proposer: asReplicaId(0) })!.block;
  cluster.until(() => cluster.height(3) === 1, 4 * T);
  says(cluster, 0, 3, propose(z));
  t.equal(cluster.checks.signedBy(asReplicaId(3), 'prepare 0 1'), toHex(x.hash));
  t.equal(cluster.checks.signedBy(asReplicaId(3), 'prepare 0 2'), undefined, 'no vote above');
  const left = () => cluster.events.filter(({ at, type }) => at === 3 && type === 'view-change-started');
  t.ok(cluster.until(() => left().length > 0, 4 * T));
  t.match(left()[0]!.detail, /"view":1,"reason":"what was decided is not what this replica voted for in this view"/);
  t.equal(cluster.height(3), 1, 'it has what they have');
  t.strictSame(seen, []);
});
