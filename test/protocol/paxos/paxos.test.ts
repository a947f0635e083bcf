// What all variants of Paxos have in common: quorums, proofs, the guard, and clusters that lag or lose power.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { openGuard } from '../../../keys/guard/guard.ts';
import { floorLagMax } from '../../../keys/guard/rules.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { decidedSigningBytes } from '../../../protocol/base/certificate.ts';
import { crashQuorums } from '../../../protocol/base/quorum.ts';
import { asEpoch, asHash, asHeight, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import { buildBlockFromValue, makeValue } from '../../../protocol/crash/value.ts';
import { decodePeerFrame, firstSpan, verifyCertificate } from '../../../protocol/verify/verify.ts';
import { encodeFrame, encodePayload, isRefusal } from '../../../protocol/wire/codec.ts';
import type { PaxosPledge, ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { begin, chainState, elections, genesis, leaderOf, orders, promiseOf } from '../../support/core/paxos-kit.ts';
import { epoch, T, text } from '../../support/core/solo.ts';
import { testdir } from '../../support/testdir.ts';

// These tests take seconds on an idle machine, but much longer beside a whole suite.
t.setTimeout(0);

const { sha256 } = native;

// ---- the roles ------------------------------------------------------------------------------------------------------

t.test('CFT-Q-1: a majority of any n from 3 up', async (t) => {
  t.same(
    [3, 4, 5, 6, 7].map((n) => [crashQuorums(n).f, crashQuorums(n).quorum]),
    [
      [1, 2],
      [1, 3],
      [2, 3],
      [2, 4],
      [3, 4],
    ],
  );
  for (const n of [0, 2, 129, 3.5]) t.throws(() => crashQuorums(n));
});

// ---- what a proof is worth ------------------------------------------------------------------------------------------

t.test('CFT-PR-1 CFT-W-1: no proof and no frame of one kind of chain passes in the other', async (t) => {
  const cluster = begin();
  const client = new SimClient(cluster.genesis, 'alice');
  t.ok(orders(cluster, client));
  const { certificate } = cluster.delivered[1]![0]!;
  const signers = (protocol: 'pbft' | 'multi-paxos', quorum = 2) => {
    const { chainId } = cluster.genesis;
    const { members, parameters } = cluster.genesis.initial;
    return { crypto: native, chainId, epoch, span: firstSpan, members, parameters, quorum, protocol };
  };
  t.same(
    certificate?.signatures.map(({ replica }) => replica),
    [1],
    'one signature, by the replica that serves it',
  );
  const verified = (protocol: 'pbft' | 'multi-paxos', phase: 'decided' | 'commit', quorum?: number) =>
    verifyCertificate({ ...certificate!, phase }, signers(protocol, quorum))?.refused;
  t.equal(verified('pbft', 'decided'), 'certificate-phase', 'in a Byzantine chain one signature proves nothing');
  t.equal(verified('pbft', 'decided', 1), 'certificate-phase', 'whatever makes a quorum');
  t.equal(verified('pbft', 'commit', 1), 'certificate-signature', 'nor is it a vote');
  t.equal(verified('multi-paxos', 'commit'), 'certificate-phase', 'and votes are nothing here');
  const frame = (message: ReplicaMessage) =>
    ({
      kind: message.kind,
      payload: encodePayload(message),
      sender: cluster.genesis.initial.members[0]!.publicKey,
      signature: new Uint8Array(64),
    }) as const;
  const codeOf = (message: ReplicaMessage, protocol: 'pbft' | 'multi-paxos') => {
    const opened = decodePeerFrame(frame(message), signers(protocol));
    return isRefusal(opened) ? opened.refused : 'opened';
  };
  const prepare: ReplicaMessage = { kind: 'paxos-prepare', epoch, ballot: asView(3) };
  const vote: ReplicaMessage = {
    kind: 'commit',
    epoch,
    view: asView(0),
    height: asHeight(1),
    hash: certificate!.hash,
  };
  t.equal(codeOf(prepare, 'pbft'), 'kind-not-allowed');
  t.equal(codeOf(prepare, 'multi-paxos'), 'opened');
  t.equal(codeOf(vote, 'multi-paxos'), 'kind-not-allowed');
  t.equal(codeOf(vote, 'pbft'), 'opened');
  t.ok(encodeFrame(frame(vote)).length > 0);
});

t.test('GRD-19 GRD-20: the guard keeps a ballot, and one statement per height', async (t) => {
  const secret = SecretKey.generate();
  const { chainId } = genesis;
  const path = join(testdir(t, {}), 'sign-state');
  const open = (create: boolean) =>
    openGuard({ path, secret, chainId, epoch, create, checkpointSigningBytes: () => new Uint8Array(0) });
  const log = { sequence: 0, hash: new Uint8Array(32) };
  const accepted = (ballot: number, slot = 1): PaxosPledge => ({
    kind: 'accepted',
    epoch,
    ballot: asView(ballot),
    positions: [{ slot: asHeight(slot), hash: asHash(new Uint8Array(32)) }],
  });
  const made = (pledges: readonly PaxosPledge[]) =>
    pledges.map((pledge) => ({ pledge, payload: encodePayload(pledge) }));
  const promise = (...pledges: readonly PaxosPledge[]) =>
    guard.recordPledges({ pledges: made(pledges), lock: null, log });
  let guard = await open(true);
  await promise(accepted(3), { ...promiseOf([]), ballot: asView(7) });
  t.equal(guard.state.view, 7);
  t.throws(() => guard.sign(accepted(7), encodePayload(accepted(7))), { code: 'guard-not-promised' });
  await promise(accepted(7), accepted(7, 2));
  for (const slot of [1, 2]) t.equal(guard.sign(accepted(7, slot), encodePayload(accepted(7, slot))).length, 64);
  await t.rejects(promise(accepted(6)), { code: 'guard-view-passed' });
  t.throws(() => guard.signStatement('accepted', new Uint8Array(1)), { code: 'guard-binding-kind' });
  await guard.close();
  guard = await open(false);
  await t.rejects(promise({ ...promiseOf([]), ballot: asView(6) }), { code: 'guard-view-passed' }, 'over a restart');
  const hash = (fill: number) => asHash(new Uint8Array(32).fill(fill));
  const position = { epoch, height: asHeight(4), hash: hash(1) };
  const signature = guard.signDecided(position);
  t.ok(native.verify(secret.publicKey, decidedSigningBytes(chainId, position), signature));
  t.same(guard.signDecided(position), signature, 'as often as wanted');
  t.throws(() => guard.signDecided({ ...position, hash: hash(2) }), { code: 'guard-conflict' });
  t.throws(() => guard.signDecided({ ...position, epoch: asEpoch(1) }), { code: 'guard-wrong-epoch' });
  // Once a ballot is written, it needs no further write as the log grows. The floor still follows the log.
  await promise(accepted(7));
  const accept = (slot: number) =>
    guard.recordPledges({
      pledges: made([accepted(7, slot)]),
      lock: null,
      log: { sequence: slot, hash: hash(slot) },
      decided: asHeight(slot - 1),
    });
  await accept(2);
  const written = readFileSync(path);
  for (let slot = 3; slot < 2 + floorLagMax; slot++) await accept(slot);
  t.same(readFileSync(path), written);
  t.equal(guard.floor.sequence, 2, 'the log trims nothing by a floor that is not on disk');
  await accept(2 + floorLagMax);
  t.notSame(readFileSync(path), written);
  t.same(guard.floor, { sequence: 2 + floorLagMax, hash: hash(2 + floorLagMax) });
  await guard.close();
  guard = await open(false);
  t.same(guard.floor, { sequence: 2 + floorLagMax, hash: hash(2 + floorLagMax) });
  await guard.close();
});

// ---- clusters -------------------------------------------------------------------------------------------------------

t.test('CFT-V-2: every replica omits the same invalid content from a block', async (t) => {
  const l = chainState();
  const client = new SimClient(genesis, 'alice');
  const one = client.bundle([text('1')]);
  const two = client.bundle([text('2')]);
  const bundles = [one, one, two];
  const context = { sha256, epoch, chainState: l };
  const value = makeValue(context, { slot: asHeight(1), bundles, time: asWallTime(1), proposer: asReplicaId(2) });
  const extension = l.build([], { bundles: value.bundles, time: value.header.time, proposer: value.header.proposer })!;
  t.same(extension.block.bundles, [one, two], 'once each');
  t.equal(extension.block.header.proposer, 2, 'CFT-V-1: of who proposed it');
  const root = (block: { header: { transactionRoot: Uint8Array } }) => toHex(block.header.transactionRoot);
  t.equal(root(buildBlockFromValue(l, [], value).block), root(extension.block), 'CFT-V-4: what is left is said anew');
  t.not(root(extension.block), root(value));
  const whole = makeValue(context, {
    slot: asHeight(1),
    bundles: [one, two],
    time: asWallTime(1),
    proposer: asReplicaId(2),
  });
  t.equal(
    root(buildBlockFromValue(l, [], whole).block),
    root(extension.block),
    'CFT-V-4: of all of it the value has said it',
  );
  t.equal(buildBlockFromValue(l, [], whole).block.bundles, whole.bundles);
  l.apply(extension);
  const again = l.build([], { bundles: [one], time: asWallTime(0), proposer: asReplicaId(0) })!;
  t.same(again.block.bundles, [], 'and never again');
  t.equal(again.block.header.time, extension.block.header.time, 'time never runs back');
  t.notOk('refused' in l.extend([], again.block), 'BLK-6: a block all the same');
});

t.test('CFT-T-1: a leader whose process hung blames nobody', async (t) => {
  const cluster = begin();
  const client = new SimClient(cluster.genesis, 'alice');
  t.ok(orders(cluster, client));
  const before = elections(cluster);
  // All replicas hang. When they resume, none has received anything for a long time.
  for (const node of cluster.nodes) node.stalledUntil = cluster.now + 4 * T;
  cluster.run(5 * T);
  t.equal(elections(cluster), before);
  t.ok(orders(cluster, client));
});

t.test('a lagging replica catches up by blocks, and by a checkpoint', async (t) => {
  const cluster = begin({ parameters: { checkpointInterval: 16, window: 4 } });
  for (const { disk } of cluster.nodes) disk.retain = 8;
  const client = new SimClient(cluster.genesis, 'alice');
  t.ok(orders(cluster, client));
  const away = (leaderOf(cluster) + 1) % 3;
  cluster.crash(away);
  for (let i = 0; i < 60; i++) t.ok(orders(cluster, client, { at: leaderOf(cluster), ids: cluster.live(), ms: 4 * T }));
  cluster.boot(away);
  t.ok(cluster.until(() => cluster.height(away) >= 61, 20 * T));
  t.ok(cluster.events.some(({ type, at }) => type === 'checkpoint-installed' && at === away));
  t.ok(orders(cluster, client));
});

t.test('a power cut everywhere: nothing that was acknowledged is lost', async (t) => {
  const cluster = begin({ n: 5 });
  const client = new SimClient(cluster.genesis, 'alice');
  for (let i = 0; i < 5; i++) t.ok(orders(cluster, client));
  for (const { id } of cluster.nodes) cluster.crash(id);
  for (const { id } of cluster.nodes) cluster.boot(id);
  // A value that a majority accepted, but no disk records as decided, is decided again.
  t.ok(cluster.until(() => cluster.nodes.every(({ id }) => cluster.height(id) === 5), 8 * T));
  t.ok(orders(cluster, client));
});
