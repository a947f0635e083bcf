// Epoch documents, the end of an epoch, and what the next one inherits. epochs-cluster.test.ts has whole clusters.

import t from 'tap';
import { concat, equalBytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { SimDisk } from '../../../lab/sim/world/disk.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { encodeMsgpack } from '../../../protocol/base/msgpack.ts';
import { asEpoch, asHash, asHeight, asMillis, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import { blockHash, encodeHeader, memberSetHash } from '../../../protocol/chain/block.ts';
import { isWithinLimits } from '../../../protocol/chain/bundle.ts';
import { ADDRESS_PATTERN, parameterNames, parseGenesis } from '../../../protocol/chain/genesis.ts';
import { survivesEpochChange } from '../../../protocol/engine/begin-epoch.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import { chooseDialAddress, configuredAddress } from '../../../protocol/epoch/address.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import { signersOf } from '../../../protocol/verify/epoch-chain.ts';
import {
  checkpointSigningBytes,
  decodeEpoch,
  type EpochDocument,
  encodeEpoch,
  genesisEpoch,
  signingBytes,
  verifyMessage,
} from '../../../protocol/verify/verify.ts';
import { encodePayload } from '../../../protocol/wire/codec.ts';
import { proposed, World } from '../../support/core/chain-state-kit.ts';
import {
  adding,
  controlFor,
  EpochWorld,
  genesisWith,
  rekey,
  set,
  sha256,
  signerOf,
  start,
} from '../../support/core/epoch-world.ts';
import {
  block,
  chainOf,
  epoch0,
  epoch1,
  genesis,
  link1,
  noMsgpack,
  noSignature,
} from '../../support/core/three-epochs.ts';
import { fc } from '../../support/property.ts';
import { codeOf, must } from '../../support/wire/fixtures.ts';
import { other } from '../../support/wire/proofs.ts';

const abc = ['a', 'b', 'c'];

t.test('[EPO-1] [WIRE-32] an epoch is its document, and every header of it names its hash', async (t) => {
  const world = new EpochWorld();
  const first = genesisEpoch(sha256, world.genesis);
  t.same(first.hash, memberSetHash(sha256, asEpoch(0), world.genesis.initial.members), 'epoch 0: the keys, as ever');
  t.same(first.start, { height: 0, hash: world.chainState.genesisBlock.hash });
  world.idle(2);
  const second = world.end({ changes: [adding('e'), set('blockBytesMax', 300_000)], by: abc, joins: { e: 1 } });
  t.equal(second.epoch, 1);
  t.same(
    second.start,
    { height: 3, hash: world.blocks[2]!.block.hash },
    'it starts from the block that ended the first',
  );
  t.strictSame(
    second.members.map(({ id, name }) => [id, name]),
    [
      [0, 'a'],
      [1, 'b'],
      [2, 'c'],
      [3, 'd'],
      [4, 'e'],
    ],
  );
  t.equal(second.parameters.blockBytesMax, 300_000);
  world.idle(1);
  t.same(world.blocks[3]!.block.header.memberSetHash, second.hash);
  t.equal(world.blocks[3]!.block.header.epoch, 1);

  const bytes = encodeEpoch(second);
  const back = decodeEpoch(sha256, bytes);
  t.same(back, second, 'the bytes give the document back, hash and all');
  t.same(second.hash, sha256(concat(Buffer.from('synod-v1:epoch\0\0'), bytes)), 'WIRE-32');
  for (const change of [
    { ...second, start: { ...second.start, height: asHeight(4) } },
    { ...second, parameters: { ...second.parameters, window: 9 } },
    { ...second, policy: { signatures: 4 } },
    { ...second, members: second.members.map((m) => (m.name === 'b' ? { ...m, address: 'ws://10.0.0.9:7000' } : m)) },
  ])
    t.notSame(sha256(encodeEpoch(change)), sha256(bytes), 'all of it is hashed');
});

t.test('[WIRE-32] no bytes make the reader of documents throw, and what it accepts has one encoding', async (t) => {
  const world = new EpochWorld();
  const bytes = encodeEpoch(world.end({ changes: [adding('e')], by: abc, joins: { e: 0 } }));
  fc.assert(
    fc.property(fc.nat(bytes.length - 1), fc.nat(255), fc.nat(bytes.length), (at, value, length) => {
      const changed = Uint8Array.from(bytes);
      changed[at] = value;
      for (const each of [changed, bytes.subarray(0, length), concat(bytes, Uint8Array.of(value))]) {
        const read = decodeEpoch(sha256, each);
        if (!('refused' in read)) t.ok(equalBytes(encodeEpoch(read), each));
      }
    }),
    { numRuns: 400 },
  );
  t.equal(codeOf(decodeEpoch(sha256, new Uint8Array(200_000))), 'payload-malformed');
});

t.test('[WIRE-32] an epoch document has one encoding, which keeps every field', async (t) => {
  const changed = { ...epoch1, policy: { signatures: 2 }, parameters: { ...epoch1.parameters, retainBlocksMin: 9 } };
  const shape = ({ policy, parameters, members }: EpochDocument) => [
    policy,
    parameters,
    members.map(({ address }) => address),
  ];
  for (const each of [epoch1, changed]) t.strictSame(shape(must(decodeEpoch(sha256, encodeEpoch(each)))), shape(each));
  const upTo = (last: (typeof parameterNames)[number]) => {
    const values = parameterNames.slice(0, parameterNames.indexOf(last) + 1).map((name) => epoch1.parameters[name]);
    const members = epoch1.members.map(({ name, publicKey }) => [name, publicKey, null, null]);
    return decodeEpoch(sha256, encodeMsgpack([1, genesis.chainId, 1, 4, other, 'pbft', members, values, 0, 0]));
  };
  t.equal(codeOf(upTo(parameterNames.at(-1)!)), 'ok');
  t.has(upTo(parameterNames.at(-2)!), { refused: 'field-out-of-range', field: 'parameters' });
  t.has(decodeEpoch(sha256, encodeEpoch({ ...epoch1, firstPrimary: asReplicaId(epoch1.members.length) })), {
    field: 'firstPrimary',
  });
  t.has(decodeEpoch(sha256, noMsgpack), { msgpack: 'msgpack-type' });
});

t.test('[EPO-9] nothing extends a block that ends the epoch, decided or not', async (t) => {
  const world = new EpochWorld();
  const { chainState } = world;
  const at = { time: asWallTime(1_700_000_900_000), proposer: asReplicaId(0) };
  const before = chainState.build([], { ...at, bundles: [world.bundle('before')] })!;
  const control = world.bundle(controlFor(world.epoch, { changes: [set('blockBytesMax', 300_000)], by: abc }));
  const end = chainState.build([before], { ...at, bundles: [control] })!;
  t.ok(chainState.endsEpoch([before, end]));
  t.notOk(chainState.endsEpoch([before]));
  t.equal(chainState.build([before, end], { ...at, bundles: [world.bundle('after')] }), null, 'none is proposed');

  // A faulty primary proposes an otherwise valid block on top of the end.
  const other = new ChainState({ crypto: native, genesis: world.genesis });
  const twin = other.build([], { ...at, bundles: [world.bundle('before')] })!;
  const after = other.build([twin], { ...at, bundles: [world.bundle('after')] })!.block;
  const onEnd = { ...after.header, height: asHeight(3), parent: end.block.hash };
  const headerBytes = encodeHeader(onEnd);
  const block = { header: onEnd, headerBytes, hash: blockHash(sha256, headerBytes), bundles: after.bundles };
  t.equal(codeOf(chainState.extend([before, end], block)), 'block-after-epoch-end');
  chainState.apply(before);
  chainState.apply(end);
  t.equal(chainState.ended?.next.epoch, 1);
  t.equal(codeOf(chainState.extend([], block)), 'block-after-epoch-end');
});

t.test('EPO-9, ACC-4: no block extends the end of its epoch, decided or not', async (t) => {
  const world = new World();
  const end = world.build([world.bundle(world.control())])!;
  const { block } = world.build([world.bundle('x')], [{ ...end, next: null }])!;
  t.has(world.chainState.extend([end], block), { refused: 'block-after-epoch-end' });
  world.chainState.apply(end);
  t.has(world.chainState.extend([], block), { refused: 'block-after-epoch-end' });
});

t.test('EPO-9, EPO-10: the state goes on in the next epoch, whenever its last checkpoint was', async (t) => {
  const [early, late] = [true, false].map((hasCheckpoint) => {
    const world = new World().idle(4);
    const { chainState } = world;
    if (hasCheckpoint) chainState.checkpoint();
    world.decide(world.bundle(world.control()));
    t.ok(chainState.successor === world.chainState);
    t.ok(chainState.build([], { bundles: [world.bundle('x')], ...proposed }) === null);
    t.equal(world.chainState.sessionCount, 5);
    return world.chainState.checkpoint().stateDigest;
  });
  t.same(early, late);
});

t.test('[EPO-10] the next epoch starts with the whole state, as at a checkpoint', async (t) => {
  const world = new EpochWorld(undefined, { parameters: { checkpointInterval: 16 } });
  world.idle(5);
  const last = world.bundle('remembered');
  world.decide(last);
  const total = world.chainState.head.header.transactionTotal;
  world.end({ changes: [set('checkpointInterval', 64)], by: abc });
  const { chainState } = world;
  t.equal(chainState.height, 7);
  t.equal(chainState.head.header.transactionTotal, total + 1);
  t.equal(chainState.nextSequence([], last, asHeight(8)), 2, 'sessions go on: nothing is executed twice');
  t.equal(chainState.ended, null);

  // A replica that restores that state knows the epoch from it.
  const { changed, stateDigest } = chainState.checkpoint();
  const chunks = new Map(changed.map(({ chunk, bytes }) => [chunk, bytes]));
  const restored = new ChainState({
    crypto: native,
    genesis: world.genesis,
    document: world.epoch,
  });
  restored.restore(chainState.head.header, chainState.head.hash, chunks);
  t.same(restored.stateDigest, stateDigest);
  const next = chainState.build([], {
    bundles: [world.bundle('on')],
    time: asWallTime(1_700_000_900_000),
    proposer: asReplicaId(0),
  })!;
  t.equal(codeOf(restored.extend([], next.block)), 'ok');
  t.equal(
    codeOf(restored.extend([], world.blocks[0]!.block)),
    'block-wrong-chain',
    'blocks of the epoch before are over',
  );
});

t.test('operators, addresses and the policy of a genesis document are checked, and errors name them', async (t) => {
  const { document } = genesisWith(['a', 'b', 'c', 'd'], { policy: { signatures: 2 } });
  const valid = JSON.parse(new TextDecoder().decode(document));
  const parsed = (json: object) => {
    const text = JSON.stringify(json);
    const result = parseGenesis(native, Buffer.from(text), text);
    return 'refused' in result ? result.field : 'ok';
  };
  t.equal(parsed(valid), 'ok');
  t.equal(parsed({ ...valid, policy: { signatures: 5 } }), 'policy.signatures');
  const member = (change: object) =>
    parsed({ ...valid, members: [{ ...valid.members[0], ...change }, ...valid.members.slice(1)] });
  t.equal(member({ operatorKey: valid.members[1].publicKey }), 'members.1.publicKey');
  t.equal(member({ operatorKey: valid.members[0].publicKey }), 'members.0.operatorKey');
  t.equal(member({ operatorKey: '00'.repeat(32) }), 'members.0.operatorKey');
  t.equal(member({ address: 'http://10.0.0.1:7000' }), 'members.0.address');
  t.equal(member({ address: 'ws://10.0.0.1' }), 'members.0.address');
});

t.test('[EPO-12] a core inherits the same state that it would read from the log', async (t) => {
  const world = new EpochWorld();
  world.idle(3).end({ changes: [{ change: 'set-parameter', parameter: 'window', value: 5 }], by: abc });
  const disk = new SimDisk();
  const observer = new Observer({ crypto: native, genesis: world.genesis }, null);
  for (const { block, certificate } of world.blocks) disk.write(observer.take(block, certificate));
  const { epoch, chainState } = world;
  chainState.checkpoint();
  const options = { genesis: world.genesis, document: epoch, self: asReplicaId(1), crypto: native };
  const guard = { view: asView(0), led: null, lock: null };
  const connected = [0, 2, 3].map(asReplicaId);
  let now = start + 1_000;
  const read = new Pbft(options, { log: disk.recover(), connected, guard }, asMillis(now));
  const inherited = { chainState, lowest: asHeight(disk.lowest) };
  const core = new Pbft(options, { log: null, inherited, connected, guard }, asMillis(now));
  t.same(core.encodeKeyframe(), read.encodeKeyframe());
  const first = core.step([], asMillis(now));
  t.strictSame([first.send, first.pledges], [[], []], 'nothing that the first block would wait for');
  now += epoch.parameters.heartbeatMs;
  const second = core.step([], asMillis(now));
  t.match(second.send, [{ to: 'all', message: { kind: 'status', epoch: epoch.epoch } }]);
  t.match(second.pledges, [{ pledge: { kind: 'checkpoint', epoch: epoch.epoch, height: world.height } }]);
  t.equal(second.pledges.length, 1);
  t.equal(core.successor, null, 'it has not ended');
});

t.test('[EPO-10] the checkpoint at the start of an epoch is proved by its own members', async (t) => {
  const world = new EpochWorld();
  world.idle(1).end({ changes: [rekey('a', 'a2')], by: abc, joins: { a2: 0 } });
  const { epoch, chainState } = world;
  const { stateDigest, logRoot } = chainState.checkpoint();
  const position = { epoch: epoch.epoch, ...epoch.start, logRoot, memberSetHash: epoch.hash, stateDigest };
  const text = checkpointSigningBytes(world.genesis.chainId, position);
  const signed = (signer: number) => signerOf(epoch.members[signer]!.publicKey).sign(text);
  const signatures = [0, 1, 2].map((replica) => ({ replica: asReplicaId(replica), signature: signed(replica) }));
  const { block } = world.blocks[1]!;
  const context = { ...signersOf(epoch, native), parameters: epoch.parameters, document: epoch };
  const message = {
    kind: 'checkpoint-proof',
    checkpoint: { ...position, signatures },
    headerBytes: block.headerBytes,
  } as const;
  const payload = encodePayload(message);
  const sender = epoch.members[1]!;
  const signature = signerOf(sender.publicKey).sign(signingBytes(world.genesis.chainId, message, payload));
  const proof = { sender: sender.id, message, payload, signature };
  t.equal(codeOf(verifyMessage(proof, context)), 'ok');
  const start = { height: epoch.start.height, hash: asHash(new Uint8Array(32)) };
  const elsewhere = { ...context, document: { ...epoch, start } };
  t.equal(codeOf(verifyMessage(proof, elsewhere)), 'checkpoint-header', 'only there is the header of the epoch before');
});

t.test('[EPO-15] a waiting bundle must meet each limit of the next epoch', async (t) => {
  const bundle = new EpochWorld().bundle('one', 'three');
  const exact = { bundleBytesMax: bundle.payload.length, bundleTransactionsMax: 2, transactionBytesMax: 5 };
  const limits = { ...epoch0.parameters, ...exact };
  t.ok(isWithinLimits(bundle, limits));
  for (const [name, value] of Object.entries(exact))
    t.notOk(isWithinLimits(bundle, { ...limits, [name]: value - 1 }), name);
});

t.test('[EPO-25] an address from a config counts until an epoch moves that member', async (t) => {
  const epochs = chainOf(link1);
  const given = configuredAddress(epochs, 'b', 'ws://tunnel:1');
  const first = epoch0.members[1]!.address;
  t.equal(chooseDialAddress(first, given), 'ws://tunnel:1');
  t.equal(chooseDialAddress(undefined, given), 'ws://tunnel:1');
  t.equal(chooseDialAddress('ws://moved:1', given), 'ws://moved:1');
  t.equal(chooseDialAddress(first, configuredAddress(epochs, 'b', undefined)), first);
});

t.test('[EPO-40] an address that the rules accept, but that is not a URL, counts as no address', async (t) => {
  const given = configuredAddress(chainOf(link1), 'b', 'ws://tunnel:1');
  for (const address of ['ws://host:65536', 'wss://256.0.0.1:1', 'ws://host.1:1', 'ws://[:::]:1/path']) {
    t.match(address, ADDRESS_PATTERN);
    t.equal(chooseDialAddress(address, given), 'ws://tunnel:1');
    t.equal(chooseDialAddress(address, undefined), undefined);
  }
  t.equal(chooseDialAddress('ws://nowhere.invalid:65535', given), 'ws://nowhere.invalid:65535');
});

t.test('[CFT-W-2] waiting bundles are checked again only when crash-fault mode ends', async (t) => {
  const signed = block(1).bundles[0]!;
  const unsigned = { ...signed, signature: noSignature };
  const passage = (from: Protocol, protocol: Protocol) => ({ from, to: { ...epoch1, protocol }, crypto: native });
  t.ok(survivesEpochChange(signed, passage('raft', 'pbft')));
  t.notOk(survivesEpochChange(unsigned, passage('raft', 'pbft')));
  t.ok(survivesEpochChange(unsigned, passage('pbft', 'pbft')));
  t.ok(survivesEpochChange(unsigned, passage('raft', 'raft')));
});
