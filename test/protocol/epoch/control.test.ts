// Control transactions: their encoding, who must sign them, and which changes they may make.
// Suite: long.

import t from 'tap';
import { type Bytes, concat, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { portable } from '../../../crypto/portable.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { protocols } from '../../../protocol/base/modes.ts';
import { encodeMsgpack } from '../../../protocol/base/msgpack.ts';
import { asEpoch, asHash, asHeight, asMillis, asReplicaId, asWallTime } from '../../../protocol/base/types.ts';
import { thisBuild } from '../../../protocol/base/versions.ts';
import { type Block, blockHash, bodyHash, encodeHeader } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { parseGenesis } from '../../../protocol/chain/genesis.ts';
import { Mempool } from '../../../protocol/engine/mempool.ts';
import { controlIn } from '../../../protocol/verify/epoch-chain.ts';
import {
  type Change,
  type Control,
  controlFlaw,
  controlVerdict,
  decodeControl,
  EpochChain,
  type EpochDocument,
  encodeControl,
  genesisEpoch,
  isControl,
  isControlValid,
  JOIN_INTERVALS_MAX,
  judgeControl,
  judgeRecovery,
  signaturesNeeded,
} from '../../../protocol/verify/verify.ts';
import { CONTROL_BYTES_MAX } from '../../../protocol/wire/limits.ts';
import { World } from '../../support/core/chain-state-kit.ts';
import {
  adding,
  controlFor,
  type Draft,
  EpochWorld,
  opened,
  operatorKey,
  rekey,
  remove,
  replicaKey,
  set,
  sha256,
} from '../../support/core/epoch-world.ts';
import {
  altered,
  block,
  ending,
  epoch0,
  forged,
  genesis,
  move,
  moving,
  noMsgpack,
  recovery,
  recoveryAt,
  tag,
} from '../../support/core/three-epochs.ts';
import { fc } from '../../support/property.ts';
import { codeOf, filled, must, text } from '../../support/wire/fixtures.ts';
import { other } from '../../support/wire/proofs.ts';

const abc = ['a', 'b', 'c'];
const judged = (epoch: EpochDocument, draft: Draft, height = 1) =>
  judgeControl(epoch, opened(controlFor(epoch, draft)), asHeight(height));
const verdict = (epoch: EpochDocument, draft: Draft, height = 1) => codeOf(judged(epoch, draft, height));

/**
 * Returns the block that a careless primary would build from these bundles on the head.
 * Only the requested flaw is present.
 */
function careless(world: EpochWorld, bundles: Block['bundles']): Block {
  const { chainState } = world;
  const plain = world.bundle('no-op');
  const like = chainState.build([], {
    bundles: [plain],
    time: asWallTime(1_700_000_900_000),
    proposer: asReplicaId(0),
  })!.block;
  const header = {
    ...like.header,
    bodyHash: bodyHash(sha256, bundles),
    bundleCount: bundles.length,
    transactionCount: bundles.reduce((sum, { transactions }) => sum + transactions.length, 0),
    payloadBytes: bundles.reduce((sum, { payload }) => sum + payload.length, 0),
  };
  header.transactionTotal = chainState.head.header.transactionTotal + header.transactionCount;
  const headerBytes = encodeHeader(header);
  return { header, headerBytes, hash: blockHash(sha256, headerBytes), bundles };
}

const judge = (draft: Partial<Draft>, height = 6, epoch = epoch0) =>
  judgeControl(epoch, opened(controlFor(epoch, { ...move, ...draft })), asHeight(height));

t.test('[EPO-2] a control transaction is valid for one epoch, by number and hash, and up to its height', async (t) => {
  const world = new EpochWorld();
  const { epoch } = world;
  const draft = { changes: [set('blockBytesMax', 300_000)], by: abc };
  t.equal(verdict(epoch, draft), 'ok');
  const at = (body: Draft['body'], height = 1) => verdict(epoch, { ...draft, body: body! }, height);
  t.equal(at({ chainId: asHash(new Uint8Array(32)) }), 'control-chain');
  t.equal(at({ epoch: asEpoch(1) }), 'control-epoch');
  t.equal(at({ epochHash: asHash(new Uint8Array(32)) }), 'control-epoch');
  t.equal(at({ validUntil: asHeight(7) }, 7), 'ok');
  t.equal(at({ validUntil: asHeight(7) }, 8), 'control-expired');
  const used = controlFor(epoch, draft);
  world.decide(world.bundle(used));
  t.equal(world.epoch.epoch, 1);
  t.equal(codeOf(judgeControl(world.epoch, opened(used), asHeight(2))), 'control-epoch', 'it cannot be used twice');
});

t.test('[EPO-2] [EPO-8] a control transaction begins with all 16 bytes of the tag, and stands alone', async (t) => {
  t.strictSame([tag, ending, tag.subarray(0, 15), text('synod-v1:controL')].map(isControl), [true, true, false, false]);
  t.equal(controlIn([{ transactions: [ending] }]), ending);
  t.equal(controlIn([{ transactions: [text('x')] }]), null);
  t.equal(controlIn([{ transactions: [ending, text('x')] }]), null);
  t.equal(controlIn([{ transactions: [ending] }, { transactions: [text('x')] }]), null);
});

t.test('[EPO-2] a control transaction is good for its chain, up to its last height', async (t) => {
  t.equal(codeOf(judge({ body: { chainId: other } })), 'control-chain');
  t.equal(codeOf(judge({ body: { validUntil: asHeight(6) } })), 'ok');
  t.equal(codeOf(judge({ body: { validUntil: asHeight(5) } })), 'control-expired');
});

t.test('[EPO-3] the policy of the current epoch decides who may end it', async (t) => {
  const { epoch } = new EpochWorld();
  const changes = [set('blockBytesMax', 300_000)];
  t.same(signaturesNeeded(epoch), { need: 3, operators: 4 }, 'by default a quorum of the operators');
  t.equal(verdict(epoch, { changes, by: abc }), 'ok');
  t.equal(verdict(epoch, { changes, by: ['a', 'd'] }), 'control-unauthorised');
  t.equal(verdict(epoch, { changes, by: [] }), 'control-unauthorised');
  t.equal(verdict(epoch, { changes, by: [...abc, 'x'] }), 'control-signer-unknown');
  const two = new EpochWorld(undefined, { policy: { signatures: 2 } }).epoch;
  t.equal(verdict(two, { changes, by: ['a', 'd'] }), 'ok');
  t.equal(verdict(two, { changes, by: ['d'] }), 'control-unauthorised');

  // A member may change its own replica key and address alone, but only at a limited rate.
  const soon = epoch.start.height + epoch.parameters.checkpointInterval;
  const own = { changes: [rekey('b', 'b2')], by: ['b'], joins: { b2: soon } };
  /** Returns an epoch that a single-operator change of this member has begun. */
  const after = (owner: string) => {
    const changedIn = epoch.members.map(({ name }) => asEpoch(Number(name === owner)));
    return { ...epoch, epoch: asEpoch(1), ownChanges: { agreed: epoch, changedIn } };
  };
  t.equal(verdict(epoch, own, 1), 'ok', 'a stolen key ends at once');
  t.equal(verdict(after('a'), own, 1), 'ok', 'and no other operator can delay that');
  t.equal(verdict(after('b'), own, 1), 'ok', 'rules 6 have a limit instead of a wait (lone-changes.test.ts)');
  const underRules5 = { ...after('b'), rules: 5 };
  t.equal(verdict(underRules5, own, soon - 1), 'control-too-soon');
  t.equal(verdict(underRules5, own, soon), 'ok');
  t.equal(verdict(underRules5, { ...own, by: abc }, 1), 'ok', 'with the others it need not wait');
  t.equal(verdict(epoch, { ...own, by: ['a'] }, soon), 'control-unauthorised', "not with somebody else's signature");
  t.equal(verdict(epoch, { ...own, changes: [rekey('b', 'b2'), rekey('a', 'a2')] }, soon), 'control-unauthorised');
  const address: Change = { change: 'change-address', name: 'b', address: 'wss://b.example.org:443/synod' };
  t.equal(verdict(epoch, { changes: [address], by: ['b'] }, soon), 'ok');
  const operator: Change = { change: 'replace-operator-key', name: 'b', operatorKey: operatorKey('b2').publicKey };
  t.equal(
    verdict(epoch, { changes: [operator], by: ['b'] }, soon),
    'control-unauthorised',
    'the key that says so itself is the others’ to change',
  );
  t.equal(verdict(epoch, { changes: [operator], by: abc }), 'ok');

  const { genesis } = new EpochWorld();
  const members = epoch.members.map(({ operatorKey: _, ...member }) => member);
  const none = genesisEpoch(sha256, { ...genesis, initial: { ...genesis.initial, members } });
  t.equal(
    verdict(none, { changes, by: [] }),
    'control-unauthorised',
    'without operators the first epoch is the only one',
  );
});

t.test('[EPO-3] one operator changes the key and the address of its own member, and nothing else', async (t) => {
  const own = { changes: [moving('b'), rekey('b', 'b2')], by: ['b'], joins: { b2: 0 } };
  t.equal(codeOf(judge(own, 6)), 'ok');
  t.equal(codeOf(judgeControl(epoch0, opened(controlFor(epoch0, own)), null)), 'ok', 'at some height');
  t.equal(codeOf(judge({ ...own, by: ['a'] })), 'control-unauthorised');
  t.equal(codeOf(judge({ ...own, by: ['x'] })), 'control-signer-unknown');
  t.equal(codeOf(judge({ changes: [moving('a'), moving('b')], by: ['b'] })), 'control-unauthorised');
  t.equal(codeOf(judge({ changes: [{ change: 'remove-member', name: 'b' }], by: ['b'] })), 'control-unauthorised');
});

t.test('[EPO-4] new replica keys must sign the change, and must have nearly caught up', async (t) => {
  const { epoch } = new EpochWorld();
  const far = JOIN_INTERVALS_MAX * epoch.parameters.checkpointInterval;
  const draft = (joins: Draft['joins']): Draft => ({ changes: [adding('e')], by: abc, joins: joins! });
  t.equal(verdict(epoch, draft({ e: 1 })), 'ok');
  t.equal(verdict(epoch, draft({})), 'control-join-missing');
  t.equal(verdict(epoch, draft({ f: 1 })), 'control-join-unneeded');
  t.equal(verdict(epoch, draft({ e: 1, f: 1 })), 'control-join-unneeded');
  t.equal(verdict(epoch, draft({ e: 0 }), far), 'ok');
  const refused = judged(epoch, draft({ e: 0 }), far + 1);
  t.equal(codeOf(refused), 'control-join-far');
  t.match('problem' in refused ? refused.problem : '', `${far + 1} blocks behind`, 'with the distance');
  t.equal(
    verdict(epoch, { changes: [rekey('d', 'd2')], by: abc }),
    'control-join-missing',
    'also a key for an old member',
  );

  const valid = opened(controlFor(epoch, draft({ e: 1 })));
  for (const crypto of [native, portable]) t.equal(controlFlaw(crypto, epoch.chainId, valid), null);
  const bent = (bytes: Bytes) => Uint8Array.from(bytes, (byte, i) => (i === 3 ? byte ^ 1 : byte));
  const wrong: [string, Control][] = [
    [
      'control-signature',
      { ...valid, signatures: valid.signatures.map((s) => ({ ...s, signature: bent(s.signature) })) },
    ],
    ['control-signature', { ...valid, joins: valid.joins.map((s) => ({ ...s, signature: bent(s.signature) })) }],
    ['control-signature', { ...valid, joins: valid.joins.map((s) => ({ ...s, height: asHeight(s.height + 1) })) }],
    ['control-signature', { ...valid, digest: asHash(bent(valid.digest)) }],
    [
      'control-key',
      { ...valid, body: { ...valid.body, changes: [{ ...adding('e'), publicKey: new Uint8Array(32) } as Change] } },
    ],
  ];
  for (const [code, control] of wrong) t.equal(codeOf(controlFlaw(native, epoch.chainId, control)), code);

  // Such a bundle is refused before it reaches a core, like a bundle with an invalid signature.
  const world = new EpochWorld();
  const good = controlFor(world.epoch, draft({ e: 1 }));
  const body = opened(good);
  const bad = encodeControl({
    ...body,
    signatures: body.signatures.map((s) => ({ ...s, signature: bent(s.signature) })),
  });
  const verdictOn = (bundle: SignedBundle) => controlVerdict(bundle, native, world.epoch);
  t.equal(verdictOn(world.bundle(good)), 'valid');
  t.equal(verdictOn(world.bundle(bad)), 'invalid');
  t.equal(verdictOn(world.bundle('before', bad)), 'invalid', 'wherever in the bundle it stands');
});

t.test('[EPO-4] [EPO-7] [EPO-8] only a valid control transaction goes to the core', async (t) => {
  const joining = controlFor(epoch0, { changes: [adding('e')], by: abc, joins: { e: 0 } });
  const cases: [string, Bytes[], string][] = [
    ['an ordinary transaction', [text('x')], 'valid'],
    ['a new member', [joining], 'valid'],
    ['not alone', [ending, text('x')], 'invalid'],
    ['forged operators', [forged(ending)], 'invalid'],
    ['a forged join', [forged(joining, 'joins')], 'invalid'],
    ['malformed', [tag], 'unfit'],
    ['a recovery', [recovery], 'unfit'],
    ['the signatures of strangers are not checked', [forged(controlFor(epoch0, { ...move, by: ['x'] }))], 'unfit'],
    ['an unknown member', [controlFor(epoch0, { changes: [moving('x')], by: abc })], 'unfit'],
  ];
  const epoch = { ...epoch0 };
  for (const [name, transactions, verdict] of cases) {
    t.equal(controlVerdict({ transactions }, native, epoch), verdict, name);
    t.equal(isControlValid({ transactions }, native, epoch), verdict === 'valid', name);
  }
});

t.test('[EPO-4] the signatures in a copy of a control transaction are not checked again', async (t) => {
  const epoch = { ...epoch0 };
  const refusing: Crypto = { ...native, verify: () => false };
  const verdicts = [refusing, native, refusing].map((crypto) =>
    controlVerdict({ transactions: [ending] }, crypto, epoch),
  );
  t.strictSame(verdicts, ['invalid', 'valid', 'valid']);
});

t.test('[EPO-4] each new replica key signs for itself', async (t) => {
  const changes = [adding('e'), adding('f')];
  t.equal(codeOf(judge({ changes, joins: { e: 0, f: 0 } })), 'ok');
  t.equal(codeOf(judge({ changes, joins: { e: 0 } })), 'control-join-missing');
});

t.test('[EPO-5] the next epoch must be able to run, and to end', async (t) => {
  const { epoch } = new EpochWorld(['a', 'b', 'c', 'd', 'e', 'f', 'g']);
  const by = ['a', 'b', 'c', 'd', 'e'];
  const code = (changes: readonly Change[], joins: Draft['joins'] = {}) =>
    verdict(epoch, { changes, by, joins: joins! });
  t.equal(code([remove('x')]), 'control-name-unknown');
  t.equal(code([adding('a')], { a: 1 }), 'control-name-taken');
  t.equal(code([{ ...adding('h'), publicKey: replicaKey('a').publicKey } as Change]), 'control-key-taken');
  t.equal(code([{ ...adding('h'), operatorKey: operatorKey('a').publicKey } as Change], { h: 1 }), 'control-key-taken');
  t.equal(
    code([{ ...adding('h'), operatorKey: replicaKey('h').publicKey } as Change], { h: 1 }),
    'control-key-taken',
    'an operator has a key of its own',
  );
  t.equal(code('bcdefg'.slice(0, 4).split('').map(remove)), 'control-member-count', 'three are too few');
  t.equal(code([set('heartbeatMs', 400)]), 'control-parameter');
  t.equal(code([set('checkpointInterval', 3)]), 'control-parameter');
  t.equal(code([set('transactionBytesMax', 1000)]), 'control-parameter', 'a control transaction must still fit');
  t.equal(code([{ change: 'set-policy', policy: { signatures: 8 } }]), 'control-policy');
  t.equal(code([{ change: 'set-policy', policy: { signatures: 7 } }]), 'ok');
  t.equal(code([{ change: 'set-policy', policy: { signatures: 7 } }, remove('g')]), 'control-policy');
  t.equal(code([{ change: 'set-protocol', protocol: 'zab' }]), 'control-protocol-unknown');
  for (const protocol of protocols.filter((name) => name !== 'pbft'))
    t.equal(code([{ change: 'set-protocol', protocol }]), 'ok', protocol);
  t.equal(code([{ change: 'set-protocol', protocol: 'pbft' }]), 'control-nothing');
  t.equal(code([set('blockBytesMax', epoch.parameters.blockBytesMax)]), 'control-nothing');
  t.equal(
    code([remove('g'), { ...adding('g'), address: 'ws://10.0.0.7:7000' } as Change]),
    'control-nothing',
    'also where it takes two changes',
  );
  t.equal(code([remove('g'), adding('h')], { h: 1 }), 'ok', 'one for another');
});

t.test('[EPO-5] the next epoch has at most 128 members, enough operators, and room for its own end', async (t) => {
  const withMembers = (count: number): EpochDocument => {
    const more = Array.from({ length: count - 4 }, (_, i) => ({
      id: asReplicaId(i),
      name: `m${i}`,
      publicKey: filled(i),
    }));
    const members = [...more, ...epoch0.members].map((member, id) => ({ ...member, id: asReplicaId(id) }));
    return { ...epoch0, members, policy: { signatures: 3 } };
  };
  const growing = { changes: [adding('e')], joins: { e: 0 } };
  t.equal(codeOf(judge(growing, 6, withMembers(127))), 'ok');
  t.equal(codeOf(judge(growing, 6, withMembers(128))), 'control-member-count');
  const policy = (signatures: number) =>
    codeOf(judge({ changes: [{ change: 'set-policy', policy: { signatures } }] }, 6, withMembers(5)));
  t.strictSame([4, 5].map(policy), ['ok', 'control-policy']);
  const room = (value: number) =>
    codeOf(judge({ changes: [{ change: 'set-parameter', parameter: 'transactionBytesMax', value }] }));
  t.strictSame([1408, 1407].map(room), ['ok', 'control-parameter'], '1,024 bytes, and 128 for each signature');
});

t.test('[EPO-5] every change must apply, and together they must change something', async (t) => {
  t.equal(codeOf(judge({ changes: [moving('b'), moving('x')] })), 'control-name-unknown');
  t.equal(codeOf(judge({ changes: [moving('b'), moving('b', epoch0.members[1]!.address)] })), 'control-nothing');
});

t.test('[EPO-6] no more members leave or change keys at once than may fail', async (t) => {
  const seven = new EpochWorld(['a', 'b', 'c', 'd', 'e', 'f', 'g']).epoch;
  const by = ['a', 'b', 'c', 'd', 'e'];
  t.equal(verdict(seven, { changes: [remove('f'), remove('g')], by }), 'ok');
  t.equal(verdict(seven, { changes: [remove('e'), remove('f'), remove('g')], by }), 'control-too-many-leave');
  t.equal(verdict(seven, { changes: [remove('f'), rekey('g', 'g2')], by, joins: { g2: 1 } }), 'ok');
  t.equal(
    verdict(seven, { changes: [remove('f'), remove('e'), rekey('g', 'g2')], by, joins: { g2: 1 } }),
    'control-too-many-leave',
  );
  const four = new EpochWorld().epoch;
  const three = ['e', 'f', 'g'].map(adding);
  t.equal(verdict(four, { changes: three, by: abc, joins: { e: 1, f: 1, g: 1 } }), 'ok', 'any number may come');
  t.equal(
    verdict(four, { changes: [rekey('c', 'c2'), rekey('d', 'd2')], by: abc, joins: { c2: 1, d2: 1 } }),
    'control-too-many-leave',
  );
});

t.test('EPO-7, EPO-8: an invalid control transaction is left out, or makes its block invalid', async (t) => {
  const world = new World();
  const plain = world.bundle('x');
  const control = world.control();
  const bad = [world.bundle(control, 'x'), world.bundle(control.subarray(0, 20)), world.bundle(world.control(['a']))];
  const problem = (bundle: SignedBundle) => world.chainState.controlProblem(bundle, asHeight(1));
  t.same([plain, world.bundle(control)].map(problem), [null, null]);
  t.same(
    bad.slice(0, 2).map((bundle) => problem(bundle)?.refused),
    ['control-not-alone', 'control-malformed'],
  );
  const { block } = world.build([...bad, { ...world.bundle(control), sequence: 2 }, plain])!;
  t.same(
    block.bundles.map(({ session }) => session),
    [plain.session],
  );
  for (const bundle of bad)
    t.same(world.chainState.extend([], { ...block, bundles: [bundle] }), { refused: 'block-control' });
});

t.test(
  '[EPO-7] an invalid control transaction is refused at the mempool, in a proposal and before a vote; nothing halts',
  async (t) => {
    const world = new EpochWorld();
    const { chainState } = world;
    const parameters = chainState.document.parameters;
    const good = world.bundle(controlFor(world.epoch, { changes: [set('blockBytesMax', 300_000)], by: abc }));
    const few = world.bundle(controlFor(world.epoch, { changes: [set('blockBytesMax', 300_000)], by: ['a'] }));
    const garbage = world.bundle(concat(Buffer.from('synod-v1:control'), Uint8Array.of(1, 2, 3)));
    const crowd = world.bundle('first', controlFor(world.epoch, { changes: [set('blockBytesMax', 300_000)], by: abc }));
    const plain = world.bundle('plain');
    const mempool = new Mempool();
    const admit = (bundle: typeof good) =>
      mempool.admit(bundle, { now: asMillis(1), chainState, chain: [], parameters });
    t.strictSame([few, garbage, crowd].map(admit), ['control-refused', 'control-refused', 'control-refused']);
    t.equal(chainState.controlProblem(few, asHeight(1))?.refused, 'control-unauthorised');
    t.equal(chainState.controlProblem(garbage, asHeight(1))?.refused, 'control-malformed');
    t.equal(chainState.controlProblem(crowd, asHeight(1))?.refused, 'control-not-alone');
    t.equal(chainState.controlProblem(plain, asHeight(1)), null);
    t.strictSame([good, plain].map(admit), ['pooled', 'pooled']);

    for (const bad of [few, garbage, crowd]) {
      const block = careless(world, [bad]);
      t.equal(codeOf(chainState.extend([], block)), 'block-control', 'no vote for it, whoever proposes it');
      const built = chainState.build([], {
        bundles: [bad, plain],
        time: asWallTime(1_700_000_900_000),
        proposer: asReplicaId(0),
      });
      t.strictSame(built?.block.bundles, [plain], 'no honest primary proposes it');
    }

    // A bundle that became invalid after its admission leaves the mempool with its code.
    const late = world.bundle(
      controlFor(world.epoch, { changes: [set('blockBytesMax', 400_000)], by: abc, body: { validUntil: asHeight(2) } }),
    );
    t.equal(admit(late), 'pooled');
    t.equal(mempool.bundles, 3);
    world.idle(2);
    t.strictSame(
      mempool.evictInvalid(chainState).map(({ digest, code }) => [toHex(digest), code]),
      [[toHex(late.digest), 'control-refused']],
    );
  },
);

t.test('[REQ-4] a change that has expired in the mempool takes no room in a small block', async (t) => {
  const world = new EpochWorld();
  const { chainState } = world;
  const { parameters } = chainState.document;
  const body = { validUntil: asHeight(2) };
  const change = world.bundle(controlFor(world.epoch, { changes: [set('blockBytesMax', 400_000)], by: abc, body }));
  const plain = world.bundle('plain');
  const mempool = new Mempool();
  for (const bundle of [change, plain])
    t.equal(mempool.admit(bundle, { now: asMillis(1), chainState, chain: [], parameters }), 'pooled');

  // On a thin uplink a block has room for one bundle. The proposer would remove the change, and then stop proposing.
  world.idle(2);
  t.strictSame(mempool.pick([], chainState, { ...parameters, blockBytesMax: 1 }), [plain]);
});

t.test('[REQ-4] copies of a change that a block cannot take are checked once, and not in each round', async (t) => {
  const world = new EpochWorld();
  const { chainState } = world;
  const { parameters } = chainState.document;
  const body = { validUntil: asHeight(2) };
  const change = controlFor(world.epoch, { changes: [set('blockBytesMax', 400_000)], by: abc, body });
  const copies = Array.from({ length: 20 }, () => world.bundle(change));
  const plain = Array.from({ length: 20 }, () => world.bundle('plain'));
  const mempool = new Mempool();
  for (const bundle of [...copies, ...plain])
    mempool.admit(bundle, { now: asMillis(1), chainState, chain: [], parameters });
  world.idle(2);

  const checks = t.capture(chainState, 'controlProblem', chainState.controlProblem);
  t.strictSame(mempool.pick([], chainState, parameters), plain);
  t.equal(checks.calls.length, copies.length + plain.length);
});

t.test('[EPO-8] a control transaction is alone in its block, and goes before other waiting bundles', async (t) => {
  const world = new EpochWorld();
  const { chainState } = world;
  const plain = world.bundle('plain');
  const control = world.bundle(controlFor(world.epoch, { changes: [set('blockBytesMax', 300_000)], by: abc }));
  const built = chainState.build([], {
    bundles: [plain, control],
    time: asWallTime(1_700_000_900_000),
    proposer: asReplicaId(0),
  });
  t.strictSame(built?.block.bundles, [control]);
  t.equal(built?.next?.epoch, 1);
  t.equal(codeOf(chainState.extend([], careless(world, [plain, control]))), 'block-control');
});

t.test('[WIRE-33] control transactions: one encoding, and no bytes make the reader throw', async (t) => {
  const { epoch } = new EpochWorld();
  const every: readonly Change[] = [
    adding('e'),
    {
      change: 'add-member',
      name: 'f',
      publicKey: replicaKey('f').publicKey,
      operatorKey: null,
      address: 'ws://[::1]:7000',
    },
    remove('d'),
    rekey('a', 'a2'),
    { change: 'replace-operator-key', name: 'b', operatorKey: null },
    { change: 'change-address', name: 'c', address: null },
    set('blockBytesMax', 300_000),
    { change: 'set-policy', policy: { signatures: 'quorum' } },
    { change: 'set-policy', policy: { signatures: 3 } },
    { change: 'set-protocol', protocol: 'raft' },
  ];
  const bytes = controlFor(epoch, { changes: every, by: ['d', 'a', 'c'], joins: { e: 5, a2: 2 ** 50 } });
  const control = opened(bytes);
  t.same(control.body.changes, every);
  t.same(encodeControl(control), bytes);
  t.strictSame(control.joins.map(({ height }) => height).sort(), [5, 2 ** 50].sort());
  fc.assert(
    fc.property(fc.nat(bytes.length - 1), fc.nat(255), fc.nat(bytes.length), (at, value, length) => {
      const changed = Uint8Array.from(bytes);
      changed[at] = value;
      for (const each of [changed, bytes.subarray(0, length), concat(bytes, Uint8Array.of(value))]) {
        const read = decodeControl(sha256, each);
        if (!('refused' in read)) t.ok(equalBytes(encodeControl(read), each));
      }
    }),
    { numRuns: 600 },
  );
  const tag = Buffer.from('synod-v1:control');
  const of = (value: Parameters<typeof encodeMsgpack>[0]) =>
    codeOf(decodeControl(sha256, concat(tag, encodeMsgpack(value))));
  t.equal(codeOf(decodeControl(sha256, tag)), 'payload-malformed');
  t.equal(of([control.payload, [], []]), 'ok');
  t.equal(of([control.payload, [], [], []]), 'payload-malformed');
  const one = control.signatures[0]!;
  const pair = [one.operatorKey, one.signature];
  t.equal(of([control.payload, [pair, pair], []]), 'field-out-of-range', 'nobody is counted twice');
  t.equal(of([Uint8Array.of(0x90), [], []]), 'payload-malformed');
  t.equal(codeOf(decodeControl(sha256, concat(tag, new Uint8Array(60_000)))), 'field-out-of-range', 'larger than any');
});

t.test('[WIRE-33] a control transaction has its tag, a bounded size, a body, and no key twice', async (t) => {
  const decode = (bytes: Bytes) => decodeControl(sha256, bytes);
  const control = opened(controlFor(epoch0, { changes: [rekey('a', 'a2')], by: ['a'], joins: { a2: 0 } }));
  const changed = (changes: Partial<Control>) => decode(encodeControl({ ...control, ...changes }));
  t.has(changed({ joins: [...control.joins, ...control.joins] }), { field: 'joins.publicKey' });
  t.has(changed({ signatures: [...control.signatures, ...control.signatures] }), { field: 'signatures.operatorKey' });
  t.has(changed({ payload: noMsgpack }), { msgpack: 'msgpack-type' });
  t.has(decode(concat(filled(0, 16), ending.subarray(16))), { field: 'tag' });
  t.has(decode(concat(tag, filled(0, CONTROL_BYTES_MAX - 16))), { msgpack: 'msgpack-trailing' });
  t.has(decode(concat(tag, filled(0, CONTROL_BYTES_MAX - 15))), { refused: 'field-out-of-range' });
  const changes: Change[] = [{ change: 'set-policy', policy: { signatures: 'quorum' } }];
  t.strictSame(opened(controlFor(epoch0, { changes, by: [] })).body.changes, changes);
});

t.test('[WIRE-33] a new replica key or operator key of small order is refused', async (t) => {
  const flawOf = (change: Change) =>
    codeOf(controlFlaw(native, genesis.chainId, opened(controlFor(epoch0, { changes: [change], by: [] }))));
  t.equal(flawOf({ change: 'replace-replica-key', name: 'a', publicKey: filled(0) }), 'control-key');
  t.equal(flawOf({ change: 'replace-operator-key', name: 'a', operatorKey: filled(0) }), 'control-key');
  t.equal(flawOf(adding('e')), 'ok');
});

t.test('[WIRE-33] a change sets or removes an operator key or an address', async (t) => {
  const after = (change: Change, joins = {}) => must(judge({ changes: [change], joins })).members.at(-1)!;
  const key = operatorKey('e').publicKey;
  t.equal(after(moving('d')).address, 'ws://moved:1');
  t.equal(after(moving('d', null)).address, undefined);
  t.equal(toHex(after({ change: 'replace-operator-key', name: 'd', operatorKey: key }).operatorKey!), toHex(key));
  t.equal(after({ change: 'replace-operator-key', name: 'd', operatorKey: null }).operatorKey, undefined);
  t.equal(toHex(after(adding('e'), { e: 0 }).operatorKey!), toHex(key));
  const bare = after(
    { change: 'add-member', name: 'e', publicKey: replicaKey('e').publicKey, operatorKey: null, address: null },
    { e: 0 },
  );
  t.strictSame([bare.operatorKey, bare.address], [undefined, undefined]);
});

const operatorsOf = ({ members }: EpochDocument) =>
  members.flatMap((m) => (m.operatorKey === undefined ? [] : [m.name]));

t.test('any signed change has a single verdict, and every resulting epoch can run', async (t) => {
  const names = fc.constantFrom(...'abcdefgh');
  const change: fc.Arbitrary<Change> = fc.oneof(
    names.map(adding),
    names.map(remove),
    names.map((name) => rekey(name, `${name}2`)),
    fc.constantFrom(64, 128, 3).map((value) => set('checkpointInterval', value)),
    fc.nat(9).map(
      (signatures): Change => ({
        change: 'set-policy',
        policy: { signatures: signatures === 0 ? 'quorum' : signatures },
      }),
    ),
    names.map((name): Change => ({ change: 'replace-operator-key', name, operatorKey: null })),
  );
  const draft = fc.record({
    changes: fc.array(change, { minLength: 1, maxLength: 3 }),
    // How many of the operators do not sign.
    missing: fc.constantFrom(0, 0, 0, 2),
  });
  let ended = 0;
  fc.assert(
    fc.property(fc.array(draft, { minLength: 1, maxLength: 6 }), (drafts) => {
      const world = new EpochWorld();
      for (const { changes, missing } of drafts) {
        const fresh = new Set(
          changes
            .flatMap((each) => ('publicKey' in each ? [each] : []))
            .map((each) => (each.change === 'add-member' ? each.name : `${'name' in each ? each.name : ''}2`)),
        );
        const bytes = controlFor(world.epoch, {
          changes,
          by: operatorsOf(world.epoch).slice(missing),
          joins: Object.fromEntries([...fresh].map((name) => [name, world.height])),
        });
        const bundle = world.bundle(bytes);
        const problem = world.chainState.controlProblem(bundle, asHeight(world.height + 1));
        const before = world.epoch.epoch;
        if (problem === null) {
          world.decide(bundle);
          ended += 1;
          const { members, parameters, policy } = world.epoch;
          t.equal(world.epoch.epoch, before + 1);
          t.ok(members.every(({ id }, i) => id === i));
          // The epoch would be valid as a genesis document, and its policy can be met.
          const text = JSON.stringify({
            synod: 1,
            name: 'x',
            protocol: 'pbft',
            rules: thisBuild.rules,
            createdAt: 0,
            members: members.map((m) => ({
              name: m.name,
              publicKey: toHex(m.publicKey),
              ...(m.operatorKey === undefined ? {} : { operatorKey: toHex(m.operatorKey) }),
            })),
            parameters,
            ...(policy.signatures === 'quorum' ? {} : { policy }),
          });
          t.equal(codeOf(parseGenesis(native, Buffer.from(text), text)), 'ok');
          t.ok(signaturesNeeded(world.epoch).need <= signaturesNeeded(world.epoch).operators);
        } else t.equal(codeOf(world.chainState.extend([], careless(world, [bundle]))), 'block-control');
        world.idle(1);
      }
      const chain = new EpochChain({ genesis: world.genesis, crypto: native });
      for (const link of world.links) t.equal(codeOf(chain.add(link)), 'ok');
      t.same(chain.last.hash, world.epoch.hash);
    }),
    { numRuns: 100 },
  );
  t.ok(ended > 20, `${ended} epochs ended`);
});

t.test('[REC-21] the base of a recovery is a block of this epoch, in Byzantine mode', async (t) => {
  const code = (control: Bytes, epoch = epoch0) => codeOf(judgeRecovery(native.sha256, epoch, opened(control)));
  t.equal(code(recovery), 'ok', 'no other change is needed');
  t.equal(code(ending), 'control-recovery');
  t.equal(code(recovery, { ...epoch0, protocol: 'raft' }), 'control-recovery');
  for (const changes of [{ epoch: asEpoch(1) }, { memberSetHash: other }, { chainId: other }, { height: asHeight(0) }])
    t.equal(code(recoveryAt(altered(2, changes))), 'control-recovery', Object.keys(changes).join());
  t.equal(code(recoveryAt(block(2), { body: { validUntil: asHeight(1) } })), 'control-expired');
  t.equal(code(recoveryAt(block(2), { by: ['a', 'b'] })), 'control-unauthorised');
});
