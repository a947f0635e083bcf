// Which messages prove a key guilty (docs/reference/wire.md, "Evidence"). pbft/accuse.test.ts has their detection.

import t from 'tap';
import { encodeEvidenceFile, readEvidenceFile } from '../../../client/proofs/evidence-file.ts';
import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { encodeMsgpack, type WireValue } from '../../../protocol/base/msgpack.ts';
import { asEpoch, asHeight, asMillis, asView } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import {
  deniesCommit,
  findConflict,
  findTwoChainsConflict,
  findVoteAfterEnd,
  votesOfOneView,
} from '../../../protocol/verify/conflict.ts';
import {
  buildEvidence,
  decodeEvidence,
  type EvidencePiece,
  encodeEvidence,
  type Statement,
  signingBytes,
  verifyEvidence,
} from '../../../protocol/verify/verify.ts';
import { encodeFrame, encodePayload } from '../../../protocol/wire/codec.ts';
import type { PbftPledge, ReplicaMessage, Vote } from '../../../protocol/wire/replica-messages.ts';
import { A, B, C, checkpointAt, signatures } from '../../support/core/engine-kit.ts';
import { replicaKey } from '../../support/core/epoch-world.ts';
import {
  blocks,
  cases,
  checkpoint,
  headersUp,
  one,
  opening,
  sibling,
  viewChangeOf,
  vote,
  voteOn,
} from '../../support/core/offences.ts';
import { epoch, said, viewChange } from '../../support/core/solo.ts';
import {
  altered,
  block,
  ending,
  epoch0,
  epoch1,
  genesis,
  knowing,
  noMsgpack,
  noSignature,
  pastEnd,
  recovery,
} from '../../support/core/three-epochs.ts';
import * as fx from '../../support/wire/fixtures.ts';
import { codeOf, hashOf } from '../../support/wire/fixtures.ts';
import { other } from '../../support/wire/proofs.ts';

// These tests take seconds on an idle machine, but much longer on a busy one.
t.setTimeout(0);

const evidenceGenesis: Genesis = { ...fx.genesisWith(), name: 'evidence', createdAt: asMillis(1_700_000_000_000) };
const context = { genesis: evidenceGenesis, crypto: native };

const voteAt = (kind: Vote['kind'], height: number, hash = A, more: Partial<Vote> = {}) =>
  said<Vote>(0, { kind, epoch, view: asView(1), height: asHeight(height), hash, ...more });
const link = (height: number, hash = A, parent = A) => ({ height: asHeight(height), hash, parent });

/** As member a signs it. */
function stated(message: PbftPledge): Statement {
  const payload = encodePayload(message);
  return {
    kind: message.kind,
    payload,
    signature: replicaKey('a').sign(signingBytes(genesis.chainId, message, payload)),
  };
}

const voteFor = ({ header: { epoch, height }, hash }: Block) =>
  stated({ kind: 'commit', epoch, view: asView(0), height, hash });
const accuse = (piece: Pick<EvidencePiece, 'first' | 'second'> & Partial<EvidencePiece>) => {
  const bytes = encodeEvidence({
    chainId: genesis.chainId,
    epoch: epoch0.epoch,
    key: replicaKey('a').publicKey,
    links: [],
    ...piece,
  });
  return codeOf(verifyEvidence(bytes, { genesis, crypto: native }));
};

// ---- valid and invalid evidence

const pieceOf = (a: ReplicaMessage, b: ReplicaMessage, links: readonly Bytes[] = []) =>
  buildEvidence(fx.document, fx.signed(a), fx.signed(b), links);
const verdictOf = (bytes: Bytes) => {
  const verdict = verifyEvidence(bytes, context);
  return 'refused' in verdict ? `${verdict.refused} ${verdict.field}`.trim() : verdict.conflict.offence;
};

t.test('EVD-1, EVD-2, EVD-3: each pair that no honest replica signs proves its key guilty, offline', async (t) => {
  for (const { name, offence, a, b, links } of cases) {
    const bytes = encodeEvidence(pieceOf(a, b, links));
    t.strictSame(encodeEvidence(pieceOf(b, a, links)), bytes, `${name}: one encoding, whichever came first`);
    const proven = fx.must(verifyEvidence(bytes, context));
    t.equal(proven.conflict.offence, offence, name);
    t.equal(proven.culprit, fx.members[0]);
    t.strictSame(encodeEvidence(fx.must(decodeEvidence(bytes))), bytes, 'decoding and encoding again');
  }
  const { conflict } = fx.must(verifyEvidence(encodeEvidence(pieceOf(cases[1]!.a, cases[1]!.b)), context));
  t.strictSame(conflict, { offence: 'two-prepares', epoch: 0, view: 4, height: 1 });
});

t.test('EVD-3: messages that an honest replica may sign are not evidence', async (t) => {
  const prepared = fx.certificate(one, 'prepare', 4);
  const innocent: readonly (readonly [string, ReplicaMessage, ReplicaMessage])[] = [
    ['another view', vote('prepare', 4, 1, 1), vote('prepare', 5, 1, 2)],
    ['another height', vote('commit', 4, 1, 1), vote('commit', 4, 2, 2)],
    ['another checkpoint height', checkpoint(1), { ...checkpoint(2), height: asHeight(2) }],
    ['view-changes of two views', viewChangeOf(5, null), viewChangeOf(6, prepared)],
    ['new-views of two views', opening(4, [0, 1, 2]), opening(8, [0, 1, 2])],
    ['a view-change and a new-view', viewChangeOf(4, null), opening(4, [0, 1, 2])],
    ['a commit that is shown', { ...vote('commit', 4, 1, 1), hash: one.hash }, viewChangeOf(5, prepared)],
    ['a later one is shown', vote('commit', 3, 9, 1), viewChangeOf(5, prepared)],
    ['a commit of the view asked for', vote('commit', 5, 7, 1), viewChangeOf(5, null)],
    ['a commit of a later view', vote('commit', 6, 7, 1), viewChangeOf(5, null)],
    ['a prepare is no promise', vote('prepare', 4, 7, 1), viewChangeOf(5, null)],
  ];
  for (const [name, a, b] of innocent) t.equal(verdictOf(encodeEvidence(pieceOf(a, b))), 'evidence-no-conflict', name);
  const chains: readonly (readonly [string, ReplicaMessage, ReplicaMessage, readonly Bytes[]])[] = [
    ['votes of one chain', voteOn('commit', blocks[0]!), voteOn('commit', blocks[2]!), headersUp(2, 3)],
    ['of one block', voteOn('prepare', blocks[0]!), voteOn('commit', blocks[0]!), []],
    ['of two views', voteOn('commit', sibling), { ...voteOn('commit', blocks[2]!), view: asView(5) }, headersUp(2, 3)],
    ['a header missing', voteOn('commit', sibling), voteOn('commit', blocks[2]!), headersUp(3, 3)],
    ['none at all', voteOn('commit', sibling), voteOn('commit', blocks[2]!), []],
    ['one too many', voteOn('commit', sibling), voteOn('commit', blocks[2]!), headersUp(1, 3)],
    ['of other blocks', voteOn('commit', sibling), voteOn('commit', blocks[2]!), headersUp(3, 4)],
    ['the wrong way round', voteOn('commit', sibling), voteOn('commit', blocks[2]!), headersUp(2, 3).reverse()],
    ['no headers', voteOn('commit', sibling), voteOn('commit', blocks[2]!), [fx.filled(1, 288), fx.filled(2, 288)]],
    ['links beside a pair that needs none', vote('commit', 4, 1, 1), vote('commit', 4, 1, 2), headersUp(1, 1)],
    ['links beside view-changes', viewChangeOf(5, null), viewChangeOf(5, prepared), headersUp(1, 1)],
  ];
  for (const [name, a, b, links] of chains)
    t.equal(verdictOf(encodeEvidence(pieceOf(a, b, links))), 'evidence-no-conflict', name);
  const same = pieceOf(cases[1]!.a, cases[1]!.a);
  t.equal(verdictOf(encodeEvidence(same)), 'evidence-order second', 'the same twice');
  // Only pledges and proposals can be evidence.
  t.throws(() => pieceOf({ kind: 'fetch-checkpoint' }, cases[0]!.a), /pledges and proposals/);
});

t.test('EVD-3: a view-change denies exactly the commits that its sender could not have forgotten', async (t) => {
  const position = (view: number, height: number, hash = 1) => vote('commit', view, height, hash);
  const showing = (view: number, height: number, hash: number): Certificate => ({
    ...position(view, height, hash),
    phase: 'prepare',
    signatures: [],
  });
  const table: readonly (readonly [Vote, number, Certificate | null, boolean])[] = [
    [position(3, 7), 4, null, true],
    [position(3, 7), 3, null, false],
    [position(3, 7), 2, null, false],
    [position(3, 7), 4, showing(3, 6, 9), true],
    [position(3, 7), 4, showing(3, 7, 1), false],
    [position(3, 7), 4, showing(3, 7, 9), true],
    [position(3, 7), 4, showing(3, 8, 9), false],
    [position(3, 7), 9, showing(2, 99, 9), true],
    [position(3, 7), 9, showing(4, 1, 9), false],
  ];
  for (const [commit, view, prepared, expected] of table)
    t.equal(deniesCommit(viewChangeOf(view, prepared), commit), expected, `${commit.view}/${commit.height} in ${view}`);
  t.notOk(deniesCommit({ ...viewChangeOf(4, null), epoch: asEpoch(1) }, position(3, 7)), 'of another epoch');
});

t.test('EVD-3: two pledges conflict at one position, or if a view-change denies a commit', async (t) => {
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
      const conflict = findConflict(said(0, one), said(0, another));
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

t.test('EVD-3: a view-change denies a commit of its epoch with an earlier position or another block', async (t) => {
  const commit = voteAt('commit', 4).message;
  const showing = (height: number, hash = A) => {
    const prepared: Certificate = { ...voteAt('prepare', height, hash).message, phase: 'prepare', signatures };
    return deniesCommit(viewChange(2, { prepared }), commit);
  };
  t.same([showing(3), showing(4, B), showing(4), showing(5, B)], [true, true, false, false]);
  t.notOk(deniesCommit({ ...viewChange(2), epoch: asEpoch(1) }, commit));
});

t.test('EVD-3: only votes of one view and epoch can be for two chains', async (t) => {
  const low = voteAt('prepare', 1);
  const high = voteAt('commit', 2);
  for (const pair of [votesOfOneView(low, high), votesOfOneView(high, low)]) t.same(pair, [low.message, high.message]);
  for (const odd of [
    said(0, viewChange(1)),
    voteAt('commit', 1, B, { view: asView(2) }),
    voteAt('commit', 1, B, { epoch: asEpoch(1) }),
  ])
    t.same(
      [votesOfOneView(low, odd), votesOfOneView(odd, low), findTwoChainsConflict(low, odd, [])],
      [null, null, null],
    );
});

t.test('EVD-3: the headers must lead from the higher vote to another block than the lower one', async (t) => {
  const split = (...links: ReturnType<typeof link>[]) =>
    findTwoChainsConflict(voteAt('prepare', 1, A), voteAt('commit', 2, C), links);
  t.same(split(link(2, C, B)), { offence: 'two-chains', epoch, view: 1, height: 1 });
  t.same([split(), split(link(2, C, A)), split(link(3, C, B)), split(link(2, B, B))], Array(4).fill(null));
});

t.test('EVD-1, EVD-2: any change makes a piece of evidence invalid', async (t) => {
  for (const { name, a, b, links } of cases) {
    const bytes = encodeEvidence(pieceOf(a, b, links));
    // Changes every byte of small pieces, and a sample of the bytes of pieces with certificates.
    const step = bytes.length > 2_000 ? 13 : 1;
    for (let at = 0; at < bytes.length; at += step)
      for (const change of [1, 0x80]) {
        const changed = Uint8Array.from(bytes);
        changed[at] = changed[at]! ^ change;
        const verdict = verifyEvidence(changed, context);
        if (!('refused' in verdict)) t.fail(`${name}: byte ${at} ^ ${change} still passes`);
      }
    for (const cut of [0, 1, bytes.length - 1])
      t.match(verifyEvidence(bytes.subarray(0, cut), context), { refused: String });
    t.match(verifyEvidence(Uint8Array.of(...bytes, 0), context), { refused: 'payload-malformed' }, `${name}: a rest`);
  }
  // Changes each field separately, and checks the reason for the refusal.
  const first = fx.signed(vote('commit', 4, 1, 1));
  const second = fx.signed(vote('commit', 4, 1, 2));
  const number = { commit: 18, prepare: 17, status: 1, 'pre-prepare': 16 } as const;
  const parts = (changes: Partial<Record<string, WireValue>> = {}): Bytes => {
    const p = {
      chainId: fx.chainId,
      epoch: 0,
      key: fx.replicas[0]!.publicKey,
      kind1: number.commit,
      payload1: first.payload,
      signature1: first.signature,
      kind2: number.commit,
      payload2: second.payload,
      signature2: second.signature,
      links: [],
      ...changes,
    } as Record<string, WireValue>;
    const statement = (i: number): WireValue => [p[`kind${i}`]!, p[`payload${i}`]!, p[`signature${i}`]!];
    return encodeMsgpack([p.chainId!, p.epoch!, p.key!, statement(1), statement(2), p.links!]);
  };
  t.equal(verdictOf(parts()), 'two-commits');
  const fields: readonly (readonly [string, Partial<Record<string, WireValue>>, string])[] = [
    ['another chain', { chainId: fx.hashOf(1) }, 'chain-mismatch chainId'],
    ['another epoch', { epoch: 1 }, 'evidence-epoch epoch'],
    ['a stranger’s key', { key: fx.client.publicKey }, 'sender-unknown key'],
    ['another member’s key', { key: fx.replicas[1]!.publicKey }, 'signature-invalid first.signature'],
    ['a kind that binds nobody', { kind1: number.status }, 'field-out-of-range first.kind'],
    ['a proposal itself', { kind2: number['pre-prepare'] }, 'field-out-of-range second.kind'],
    ['a kind that is none', { kind1: 200 }, 'field-out-of-range first.kind'],
    ['a prepare of it', { kind1: number.prepare, kind2: number.prepare }, 'signature-invalid first.signature'],
    [
      'the wrong way round',
      { payload1: second.payload, payload2: first.payload, signature1: second.signature, signature2: first.signature },
      'evidence-order second',
    ],
    ['another view', { payload2: encodePayload(vote('commit', 5, 1, 2)) }, 'evidence-no-conflict'],
    ['another hash', { payload2: encodePayload(vote('commit', 4, 1, 3)) }, 'signature-invalid second.signature'],
    [
      'a statement of another epoch',
      { payload2: encodePayload({ ...vote('commit', 4, 1, 2), epoch: asEpoch(1) }) },
      'evidence-epoch second.payload.epoch',
    ],
    ['a payload of another kind', { payload2: encodePayload(checkpoint(1)) }, 'payload-malformed second.payload.'],
    ['the signature of the other', { signature1: second.signature }, 'signature-invalid first.signature'],
    ['a signature too long', { signature2: fx.filled(1, 65) }, 'field-out-of-range second.signature'],
    ['no payload', { payload1: new Uint8Array(0) }, 'field-out-of-range first.payload'],
    ['a key too short', { key: fx.filled(1, 31) }, 'field-out-of-range key'],
    ['no chain', { chainId: null }, 'payload-malformed chainId'],
    ['a header beside', { links: headersUp(1, 1) }, 'evidence-no-conflict'],
    ['too many headers', { links: Array.from({ length: 67 }, () => one.headerBytes) }, 'payload-malformed'],
    ['a header too short', { links: [fx.filled(1, 255)] }, 'field-out-of-range links'],
  ];
  for (const [name, changes, code] of fields) t.equal(verdictOf(parts(changes)), code, name);
});

t.test(
  '[EVD-1] [EVD-2] two statements must be well formed, in order, and of a known epoch of this chain',
  async (t) => {
    const first = voteFor({ ...block(1), hash: hashOf(1) });
    const second = voteFor({ ...block(1), hash: hashOf(2) });
    t.equal(accuse({ first, second }), 'ok');
    t.equal(
      accuse({ first, second, links: [new Uint8Array(288)] }),
      'evidence-no-conflict',
      'a link that is no header',
    );
    t.equal(accuse({ first, second: first }), 'evidence-order');
    t.equal(accuse({ first, second, chainId: other }), 'chain-mismatch');
    t.equal(accuse({ first, second, epoch: epoch1.epoch }), 'evidence-epoch');
    t.equal(accuse({ first, second: voteFor(block(5)) }), 'evidence-epoch');
    t.equal(accuse({ first: { ...first, payload: Uint8Array.of(0) }, second }), 'payload-malformed');
    t.has(verifyEvidence(noMsgpack, knowing()), { msgpack: 'msgpack-type' });
    const status = [1, first.payload, first.signature];
    t.has(verifyEvidence(encodeMsgpack([genesis.chainId, 0, other, status, status, []]), knowing()), {
      refused: 'field-out-of-range',
      field: 'first.kind',
    });
  },
);

t.test('EVD-4: one invalid part makes a whole evidence file invalid', async (t) => {
  const piece = encodeEvidence(pieceOf(cases[0]!.a, cases[0]!.b));
  const message = opening(4, [0, 1, 2], one);
  const frame = encodeFrame(fx.frameOf(message, fx.replicas[0]!));
  const file = encodeEvidenceFile(fx.chainId, [
    { sort: 'evidence', bytes: piece },
    { sort: 'frame', bytes: frame },
  ]);
  const witness = fx.must(readEvidenceFile(file, evidenceGenesis, native));
  t.equal(witness.pieces[0]!.proven.culprit.id, 0);
  t.equal(witness.statements[0]!.signed.message.kind, 'new-view');
  t.equal(toHex(file.subarray(0, 16)), toHex(fx.text('synod-v1:witness')));
  const refused = (bytes: Bytes) => {
    const read = readEvidenceFile(bytes, evidenceGenesis, native);
    return 'refused' in read ? read.refused : '';
  };
  t.equal(refused(file.subarray(0, -1)), 'witness-file-malformed', 'cut');
  t.equal(refused(Uint8Array.of(...file, 0)), 'witness-file-malformed', 'a rest');
  t.equal(refused(Uint8Array.of(...file, 1, 0, 0, 0, 0)), 'witness-file-malformed', 'an empty record');
  t.equal(refused(file.subarray(0, 48)), 'witness-file-malformed', 'nothing in it');
  t.equal(refused(fx.text('synod-v1:chain..')), 'witness-file-malformed');
  t.equal(refused(Uint8Array.from(file, (byte, i) => (i === 48 ? 4 : byte))), 'witness-file-malformed', 'no such sort');
  t.equal(refused(Uint8Array.from(file, (byte, i) => (i === 20 ? byte ^ 1 : byte))), 'chain-mismatch');
  t.equal(refused(Uint8Array.from(file, (byte, i) => (i === file.length - 1 ? byte ^ 1 : byte))), 'signature-invalid');
  t.equal(refused(encodeEvidenceFile(fx.chainId, [{ sort: 'evidence', bytes: frame }])), 'payload-malformed');
});

t.test('EVD-6: only a vote for a block above the end is an offence', async (t) => {
  const links = [link(3, A), link(4, B, A)];
  for (const kind of ['prepare', 'commit'] as const)
    t.equal(findVoteAfterEnd(voteAt(kind, 4, B), links)?.offence, 'vote-after-end');
  t.equal(findVoteAfterEnd(said(0, checkpointAt(4, B)), links), null);
  t.equal(findVoteAfterEnd(voteAt('commit', 3, A), links.slice(0, 1)), null);
  t.equal(findVoteAfterEnd(voteAt('commit', 4, C), links), null);
});

t.test('[EVD-6] one vote convicts only with the headers from an end of its own epoch', async (t) => {
  const piece = { first: voteFor(pastEnd), second: ending, links: [block(4).headerBytes, pastEnd.headerBytes] };
  t.equal(accuse(piece), 'ok');
  t.equal(accuse({ ...piece, links: [...piece.links, new Uint8Array(288)] }), 'evidence-no-conflict');
  t.equal(accuse({ ...piece, links: [] }), 'evidence-no-conflict');
  t.equal(accuse({ ...piece, first: voteFor(block(4)) }), 'evidence-no-conflict');
  t.equal(accuse({ ...piece, first: voteFor(block(5)) }), 'evidence-epoch');
  t.equal(accuse({ ...piece, first: { ...piece.first, signature: noSignature } }), 'signature-invalid');
  t.equal(accuse({ ...piece, second: recovery }), 'epoch-control');
  const foreign = altered(4, { memberSetHash: other });
  const above = altered(5, { ...pastEnd.header, parent: foreign.hash });
  t.equal(
    accuse({ ...piece, first: voteFor(above), links: [foreign.headerBytes, above.headerBytes] }),
    'certificate-epoch',
  );
});
