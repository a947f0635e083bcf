// The simulator's check that a member sends or reports only a batch that it has just made, or has a reason for.

import t from 'tap';
import { native } from '../../crypto/native.ts';
import { LaneChecks } from '../../lab/sim/checks/lane-checks.ts';
import { asReplicaId } from '../../protocol/base/types.ts';
import { nameOf } from '../../protocol/pbft/lanes.ts';
import { Pbft } from '../../protocol/pbft/pbft.ts';

const VIEW_TIMEOUT_MS = 500;
const OWNER = 1;

const bundle = { digest: new Uint8Array(32), signature: new Uint8Array(64), payload: new Uint8Array(1) };
const batch = { kind: 'batch', epoch: 0, number: 7, flight: 0, bundles: [bundle] };

/** Returns an epoch whose members are these nodes, in this order. */
const epochOf = (...nodes: number[]) => ({
  epoch: 0,
  members: nodes.map((node, id) => ({ id, name: `node-${node}` })),
});

// Casts: the checks read only these few fields of a replica, a frame and a step.
function replicaAt(node: number, nodes: number[], now: number, epoch = 0): never {
  const lanes = { held: new Map(), all: [] };
  const s = {
    self: nodes.indexOf(node),
    epoch,
    now,
    lanes,
    quorums: { f: 1 },
    parameters: { viewTimeoutMs: VIEW_TIMEOUT_MS },
  };
  const core = Object.assign(Object.create(Pbft.prototype), { s });
  return { id: node, core, epoch: epochOf(...nodes), inputFilter: null } as never;
}
const stepThatSends = (...messages: object[]) =>
  ({ ended: null, send: messages.map((message) => ({ to: 'all', message })) }) as never;

/** Returns the checks after node-1 has made the batch as member 1. */
function afterFirstSend(): LaneChecks {
  const epochs = { contextOf: () => ({ document: epochOf(0, 1, 2, 3) as never }) };
  const checks = new LaneChecks({ byzantine: new Set(), epochs });
  checks.checkStep(replicaAt(1, [0, 1, 2, 3], 0), stepThatSends(batch));
  return checks;
}

/** Node-1 is removed, so node-2 has become member 1. */
const successor = () => replicaAt(2, [0, 2, 3, 4], 0);

// Seed 72020165 had such a pair of batches.
t.test('LANE-11: the member that inherits a number may make a batch with the same name', async (t) => {
  t.doesNotThrow(() => afterFirstSend().checkStep(successor(), stepThatSends(batch)));
});

t.test('LANE-11: that member is still caught if it sends a relayed copy as its own', async (t) => {
  const checks = afterFirstSend();
  const receiver = replicaAt(2, [0, 1, 2, 3], 0);
  checks.recordArrival(3, receiver, { sender: OWNER, message: batch } as never, true);
  checks.checkStep(receiver, stepThatSends());

  t.throws(() => checks.checkStep(successor(), stepThatSends(batch)), /node-2 sends as its own/);
});

t.test('LANE-11: so is an owner that sends its old batch again', async (t) => {
  const later = replicaAt(1, [0, 1, 2, 3], 30 * VIEW_TIMEOUT_MS);
  t.throws(() => afterFirstSend().checkStep(later, stepThatSends(batch)), /node-1 sends as its own/);
});

/** In epoch 0, node-2 gets the owner's batch for epoch 2. Returns a check of node-2's report, 30 T after that. */
function reportInEpoch(reportEpoch: number): () => void {
  const checks = afterFirstSend();
  const receiverAt = (now: number, epoch: number) => replicaAt(2, [0, 1, 2, 3], now, epoch);
  const message = { ...batch, epoch: 2 };
  checks.recordArrival(OWNER, receiverAt(0, 0), { sender: OWNER, message } as never, false);
  for (let epoch = 0; epoch < reportEpoch; epoch++) checks.checkStep(receiverAt(0, epoch), stepThatSends());

  const report = { held: [nameOf(native, asReplicaId(OWNER), batch as never)], passed: [] };
  const later = receiverAt(30 * VIEW_TIMEOUT_MS, reportEpoch);
  return () => checks.checkStep(later, stepThatSends({ kind: 'status', report }));
}

// In seed 81030163 the inbox opened such a frame only in epoch 1, and then kept it for epoch 2.
t.test("LANE-11: an owner's batch for the epoch after the next is a reason when that epoch begins", async (t) => {
  t.doesNotThrow(reportInEpoch(2));
});

t.test('LANE-11: a member that reports that batch only in a still later epoch is caught', async (t) => {
  t.throws(reportInEpoch(3), /node-2 reports the batch/);
});

/** Node-2 runs Multi-Paxos in epoch 0, and gets a probe of this epoch. Returns a check of its ack under PBFT. */
function ackAfterChangeToPbft(probeEpoch: number, ackedFlight: number): () => void {
  const checks = afterFirstSend();
  const underPaxos = { id: 2, core: {}, epoch: epochOf(0, 1, 2, 3), inputFilter: null } as never;
  const message = { ...batch, epoch: probeEpoch, flight: 5, bundles: [] };
  checks.recordArrival(OWNER, underPaxos, { sender: OWNER, message } as never, true);
  checks.checkStep(underPaxos, stepThatSends());

  const ack = { ended: null, send: [{ to: OWNER, message: { kind: 'ack', flight: ackedFlight } }] } as never;
  return () => checks.checkStep(replicaAt(2, [0, 1, 2, 3], 0, 1), ack);
}

// Seeds 7310010 (Multi-Paxos) and 7310106 (Cheap Paxos) had such a frame.
t.test('LANE-11: a flight that arrives just before a change to PBFT may be acknowledged', async (t) => {
  t.doesNotThrow(ackAfterChangeToPbft(1, 5));
});

t.test('LANE-11: after that change, an ack for another flight, or for one of the old epoch, is caught', async (t) => {
  t.throws(ackAfterChangeToPbft(1, 6), /node-2 acknowledges flight 6/);
  t.throws(ackAfterChangeToPbft(0, 5), /node-2 acknowledges flight 5/);
});

/** Node-2 gets the owner's batch under Multi-Paxos. Returns a check of its report in the next epoch, under PBFT. */
function reportAfterChangeToPbft({ takesAnotherStep }: { takesAnotherStep: boolean }): () => void {
  const checks = afterFirstSend();
  const underPaxos = { id: 2, core: {}, epoch: epochOf(0, 1, 2, 3), inputFilter: null } as never;
  checks.recordArrival(OWNER, underPaxos, { sender: OWNER, message: batch } as never, true);
  if (takesAnotherStep) checks.checkStep(underPaxos, stepThatSends());

  const report = { held: [nameOf(native, asReplicaId(OWNER), batch as never)], passed: [] };
  return () => checks.checkStep(replicaAt(2, [0, 1, 2, 3], 0, 1), stepThatSends({ kind: 'status', report }));
}

// Seed 86001033 of Fast Paxos had such a batch.
t.test('LANE-11 EPO-22: a batch is a reason under PBFT only if it came after the last step under Paxos', async (t) => {
  t.doesNotThrow(reportAfterChangeToPbft({ takesAnotherStep: false }));
  t.throws(reportAfterChangeToPbft({ takesAnotherStep: true }), /node-2 reports the batch/);
});
