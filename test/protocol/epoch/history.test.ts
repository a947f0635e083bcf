// No message of another history reaches a core, under any protocol. The frames pass a real inbox.
// test/daemon/transport/history.test.ts shows how a frame gets its sender's epoch.

import t from 'tap';
import type { Bytes } from '../../../crypto/bytes.ts';
import { createFrameDecoder } from '../../../daemon/loop/frame-decoder.ts';
import { PeerInbox, type ReceivedFrame } from '../../../daemon/loop/inbox.ts';
import { readdressFrames } from '../../../daemon/loop/next-epoch.ts';
import { type Protocol, protocols } from '../../../protocol/base/modes.ts';
import { asEpoch, asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { Input } from '../../../protocol/core.ts';
import { type EpochId, isOfOtherHistory } from '../../../protocol/epoch/history.ts';
import { verifyFrame, verifyMessage } from '../../../protocol/verify/verify.ts';
import { encodeFrame, isReplicaKind, type Message } from '../../../protocol/wire/codec.ts';
import { isKindOfProtocol } from '../../../protocol/wire/kinds.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import * as fx from '../../support/wire/fixtures.ts';
import { first, samples } from '../../support/wire/samples.ts';

const own: EpochId = fx.document;
const rival: EpochId = { epoch: own.epoch, hash: fx.hashOf(99) };
const later: EpochId = { epoch: asEpoch(1), hash: fx.hashOf(98) };

const arrive = (message: Message, sentIn: EpochId | undefined): ReceivedFrame<Bytes> => ({
  from: asReplicaId(0),
  frame: encodeFrame(fx.frameOf(message)),
  sentIn,
});

/** Passes the frames through the inbox of a core that wants every message. */
function receive(protocol: Protocol, { epoch, hash }: EpochId, frames: readonly ReceivedFrame<Bytes>[]) {
  const verify = { ...fx.verifyContext, protocol, epoch, document: { ...fx.document, epoch, hash } };
  const onRefused = () => {};
  const decoder = createFrameDecoder({ verify, onRefused, runVerification: verifyMessage });
  const core = { isWorthVerifying: () => true, needsStepNow: () => true };
  const inbox = new PeerInbox({ core, decoder, now: () => 0, onRefused, onDropped: () => {} });
  for (const frame of frames) inbox.push(frame);

  const inputs: Input[] = [];
  inbox.drainInto(inputs);
  const kinds = new Set(inputs.flatMap((input) => (input.type === 'message' ? input.signed.kind : [])));
  return { kinds: [...kinds].sort(), waiting: inbox.framesForNextEpoch() };
}

for (const protocol of protocols)
  t.test(`[REC-42] ${protocol}: a message counts only in the history that it was sent in`, async (t) => {
    const isOfProtocol = (message: Message) => isReplicaKind(message.kind) && isKindOfProtocol(protocol, message.kind);
    const messages = samples
      .filter(isOfProtocol)
      .map((each) => ('epoch' in each ? { ...each, epoch: own.epoch } : each));
    const countedKinds = (sentIn: EpochId | undefined, sent = messages) =>
      receive(
        protocol,
        own,
        sent.map((message) => arrive(message, sentIn)),
      ).kinds;

    const vote = { pbft: 'commit', raft: 'vote' }[protocol as string] ?? 'promise';
    t.ok(countedKinds(own).some((kind) => kind === vote));
    t.strictSame(countedKinds(undefined), countedKinds(own), 'a peer that names no hash');
    t.strictSame(countedKinds(rival), []);

    const namingOwnEpoch = messages.filter((message) => 'epoch' in message);
    t.strictSame(countedKinds(later, namingOwnEpoch), ['ack', 'batch'], 'from a peer that has left this epoch');
  });

t.test('[REC-42] a frame that waits for the next epoch is judged there', async (t) => {
  const vote: Message = { kind: 'vote', epoch: later.epoch, term: asView(1), candidate: asReplicaId(1) };
  const { kinds, waiting } = receive('raft', own, [arrive(vote, later)]);
  t.strictSame(kinds, []);

  const frames = readdressFrames({ ended: fx.document, next: { ...fx.document, ...later } }, waiting);
  t.strictSame(receive('raft', later, frames).kinds, ['vote']);
  t.strictSame(receive('raft', { ...later, hash: rival.hash }, frames).kinds, []);
});

t.test('[REC-42] a value of another history is refused, whichever release has sent it', async (t) => {
  const { epoch } = own;
  const ballot = asView(1);
  const position = { term: ballot, prev: asHeight(0), prevTerm: asView(0), decided: asHeight(0) };
  const proposals: readonly (readonly [Protocol, (value: Block) => ReplicaMessage])[] = [
    ['multi-paxos', (value) => ({ kind: 'accept', epoch, ballot, value })],
    ['fast-paxos', (value) => ({ kind: 'fast-accept', epoch, ballot, value })],
    ['raft', (value) => ({ kind: 'append-entries', epoch, ...position, entry: { term: ballot, value } })],
  ];

  for (const [protocol, propose] of proposals) {
    const judge = ({ hash }: EpochId) => {
      const value = fx.block(first.bundles, { memberSetHash: hash });
      const result = verifyFrame(fx.frameOf(propose(value)), { ...fx.verifyContext, protocol });
      return 'refused' in result ? result.refused : 'valid';
    };
    t.strictSame([judge(own), judge(rival)], ['valid', 'chain-mismatch'], protocol);
  }
});

t.test('[REC-43] only a known epoch with another hash shows another history', async (t) => {
  const hashOf = (epoch: number) => (epoch === own.epoch ? own.hash : undefined);
  t.strictSame(
    [own, rival, later, undefined].map((peer) => isOfOtherHistory(peer, hashOf)),
    [false, true, false, false],
  );
});
