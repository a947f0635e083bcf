// Checks for every number of members that the largest honest messages, the vote guard's file and the queues fit their
// limits. Also checks that the numbers of protocol/base/bounds.ts agree with each other.
// Suite: long, background.

import t from 'tap';
import { defaultOptions } from '../../../daemon/transport/options.ts';
import { fitsInSlot, initialSignState, stateForNewEpoch } from '../../../keys/guard/sign-state.ts';
import { GUARDED_HEIGHTS_MAX, HORIZON_MAX, horizonAbove, WINDOW_MAX } from '../../../protocol/base/bounds.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import {
  checkpointQuorum,
  isByzantine,
  membersMin,
  type Protocol,
  protocols,
  quorumsAmong,
} from '../../../protocol/base/modes.ts';
import { asEpoch, asHeight, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import { encodeHeader } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { FRAME_BYTES_MAX, storedParameters } from '../../../protocol/chain/genesis.ts';
import {
  ADMISSIONS_MAX,
  decodePayload,
  EPOCH_PROOFS_BYTES_MAX,
  encodeCertificate,
  encodeFrame,
  encodePayload,
  isRefusal,
  LINKS_MAX,
  type Message,
  STATE_CHUNK_BYTES_MAX,
} from '../../../protocol/wire/codec.ts';
import { BATCH_BUNDLES_MAX, NAME_BYTES, NAMES_MAX } from '../../../protocol/wire/limits.ts';
import type {
  CheckpointCertificate,
  ReplicaMessage,
  SignedMessage,
  ViewChange,
} from '../../../protocol/wire/replica-messages.ts';
import * as fx from '../../support/wire/fixtures.ts';

t.setTimeout(0);

const most = Number.MAX_SAFE_INTEGER;
const epoch = asEpoch(most);
const view = asView(most);
const height = asHeight(most);
const hash = fx.hashOf(1);
const headerBytes = fx.filled(1, 288);
const limits = storedParameters;
const hashes = (count: number) => Array.from({ length: count }, () => hash);

/** The most bytes and bundles that a block may have. Their content is not checked here. */
const bundles = (count: number, bytes: number): SignedBundle[] => {
  const sample = fx.bundle(1, [fx.filled(1)]);
  return Array.from({ length: count }, () => ({ ...sample, payload: fx.filled(1, bytes / count) }));
};
const full = bundles(limits.blockBundlesMax, limits.blockBytesMax);
const block = { ...fx.block([]), headerBytes, bundles: full };

/** The largest message of each kind that an honest member of such a chain sends. */
function largestOf(n: number, protocol: Protocol): Message[] {
  const { quorum } = quorumsAmong(protocol, n);
  const signedBy = (count: number) =>
    Array.from({ length: count }, (_, i) => ({ replica: asReplicaId(n - count + i), signature: fx.filled(1, 64) }));
  const certified = (phase: Certificate['phase']): Certificate => {
    const signatures = signedBy(phase === 'decided' ? 1 : quorum);
    return { phase, epoch, view, height, hash, signatures };
  };
  const commit = certified(isByzantine(protocol) ? 'commit' : 'decided');
  const position = { epoch, height, hash, logRoot: hash, memberSetHash: hash, stateDigest: hash };
  const checkpoint: CheckpointCertificate = {
    ...position,
    signatures: signedBy(checkpointQuorum({ protocol }, quorum)),
  };
  const links = Array.from({ length: LINKS_MAX }, () => headerBytes);
  const receipt = { digest: hash, headerBytes, links, certificate: commit, proof: hashes(106) };
  const positions = (count: number) =>
    Array.from({ length: count }, (_, i) => ({ slot: asHeight(most - count + 1 + i), ballot: view, hash }));
  const members = Array.from({ length: n }, (_, i) => asReplicaId(i));
  const shared: Message[] = [
    { kind: 'blocks', blocks: [{ block, certificate: null }], tail: { links, certificate: commit } },
    { kind: 'checkpoint-proof', checkpoint, headerBytes },
    {
      kind: 'head',
      epoch,
      view,
      primary: asReplicaId(n - 1),
      height,
      lowest: height,
      quarantined: true,
      time: asWallTime(1_700_000_000_000),
      certificate: commit,
    },
    { kind: 'checkpoint-here', proof: { checkpoint, headerBytes } },
    {
      kind: 'receipts',
      answer: { question: most, digest: hash, lowest: height, height },
      receipts: [{ ...receipt, firstTransaction: 0xffff_ffff, transactionCount: 0xffff_ffff }],
    },
    { kind: 'follow-blocks', blocks: [{ headerBytes, bundles: full, certificate: commit }] },
  ];
  if (!isByzantine(protocol))
    return [
      ...shared,
      {
        kind: 'promise',
        epoch,
        ballot: view,
        decided: asHeight(0),
        accepted: positions(HORIZON_MAX),
        working: { ballot: view, cutoff: height, members },
      },
      { kind: 'configure', epoch, ballot: view, cutoff: height, members },
    ];
  const asked = viewChangeOf(certified('commit'), certified('prepare'));
  const viewChanges = signedBy(quorum).map(({ replica }) => ({ ...asked, sender: replica }));
  return [
    ...shared,
    asked.message,
    { kind: 'new-view', epoch, view, viewChanges },
    { kind: 'standing', epoch, nonce: hash, commit, prepared: certified('prepare'), stable: checkpoint, asked },
  ];
}

function viewChangeOf(commit: Certificate, prepared: Certificate): SignedMessage<ViewChange> {
  const message = { kind: 'view-change', epoch, view, commit, prepared } as const;
  return { sender: asReplicaId(0), message, payload: encodePayload(message), signature: fx.filled(1, 64) };
}

const frameOf = (message: Message) =>
  encodeFrame({ kind: message.kind, payload: encodePayload(message), sender: hash, signature: fx.filled(1, 64) });

t.test('[PBFT-B-1] the largest message of every kind fits a frame, whatever the number of members', async (t) => {
  const refused: string[] = [];
  const wire = { ...fx.wire, parameters: limits };
  for (const protocol of protocols)
    for (let n = membersMin(protocol); n <= 128; n++)
      for (const message of largestOf(n, protocol)) {
        const { length } = frameOf(message); // throws if it does not fit
        const holdsBundles = message.kind === 'blocks' || message.kind === 'follow-blocks';
        if (length > FRAME_BYTES_MAX) refused.push(`${protocol} ${n} ${message.kind}: ${length}`);
        // Those that hold bundles are checked with the bundles' limits (WIRE-8).
        if (holdsBundles || message.kind === 'submit' || (n !== 128 && n !== membersMin(protocol))) continue;
        const read = decodePayload(message.kind, encodePayload(message), wire);
        if (isRefusal(read)) refused.push(`${protocol} ${n} ${message.kind}: ${read.refused} ${read.field}`);
      }
  t.strictSame(refused, []);
});

const batchHead = { epoch, number: most, flight: most };

t.test('[PBFT-B-1] the longest lists of bundles and names can be decoded', async (t) => {
  const headerBytes = encodeHeader({ ...block.header, bundleCount: limits.blockBundlesMax });
  const names = new Array<string>(NAMES_MAX).fill('01'.repeat(NAME_BYTES));
  const picks = new Array<number>(limits.blockBundlesMax).fill(NAMES_MAX * BATCH_BUNDLES_MAX - 1);
  const asks = { wasFull: true, lacksCompactBlocks: true, newViewFrom: asReplicaId(127) };
  const position = { epoch, view, height, hash, stable: height, lowest: height, time: asWallTime(most) };
  const flags = { active: true, voting: true, diskLow: true, suspects: true };
  const messages: ReplicaMessage[] = [
    fx.batch(new Array(BATCH_BUNDLES_MAX).fill(fx.bundle(1, [fx.filled(1)])), batchHead),
    { kind: 'status', ...position, ...flags, report: { held: names, passed: names, wanted: names, ...asks } },
    { ...fx.compactBlock(fx.block([]), view), headerBytes, batches: names, picks },
  ];
  for (const message of messages)
    t.notOk(isRefusal(decodePayload(message.kind, encodePayload(message), fx.wire)), message.kind);
});

t.test('[PBFT-B-1] messages whose size does not depend on the members also fit a frame', async (t) => {
  const chunk = { bytes: fx.filled(1, STATE_CHUNK_BYTES_MAX), proof: hashes(53) };
  const admission = { digest: hash, code: 'valid-until-too-far', height } as const;
  const messages: Message[] = [
    { kind: 'pre-prepare', epoch, view, block },
    { kind: 'block-data', block },
    { kind: 'accept', epoch, ballot: view, value: block },
    { kind: 'fast-accept', epoch, ballot: view, value: block },
    {
      kind: 'append-entries',
      epoch,
      term: view,
      prev: height,
      prevTerm: view,
      decided: height,
      entry: { term: view, value: block },
    },
    fx.batch(bundles(BATCH_BUNDLES_MAX, limits.blockBytesMax), batchHead),
    { kind: 'state-chunk', height, chunk: 0xffff_ffff, ...chunk },
    { kind: 'state-here', height, chunk: 0xffff_ffff, found: chunk },
    { kind: 'admissions', admissions: Array.from({ length: ADMISSIONS_MAX }, () => admission) },
    { kind: 'epochs', from: epoch, proofs: [fx.filled(1, EPOCH_PROOFS_BYTES_MAX)] },
  ];
  for (const message of messages) t.ok(frameOf(message).length <= FRAME_BYTES_MAX, message.kind);
  for (const lane of ['vote', 'bulk'] as const)
    t.ok(defaultOptions[lane].queueBytesMax >= FRAME_BYTES_MAX, `the largest frame finds room in the ${lane} queue`);
});

t.test('[PBFT-B-1] a batch can be decoded in an epoch whose blocks hold few bundles', async (t) => {
  const parameters = { ...fx.parameters, blockBundlesMax: 3 };
  const waiting = Array.from({ length: 8 }, (_, i) => fx.bundle(i + 1, [fx.filled(i + 1)]));
  const read = decodePayload('batch', encodePayload(fx.batch(waiting)), { ...fx.wire, parameters });
  t.notOk('refused' in read && read.refused);
});

t.test(
  '[PBFT-B-1] a request for a view fits into the guard’s file beside the lock, for any number of members',
  async (t) => {
    const owner = { publicKey: hash, chainId: hash };
    for (let n = 4; n <= 128; n++) {
      const asked = largestOf(n, 'pbft').find((message) => message.kind === 'view-change');
      if (asked?.kind !== 'view-change' || asked.prepared === null) throw new Error('there is one');
      const { marks } = stateForNewEpoch(initialSignState(owner, asEpoch(0), false), asEpoch(1));
      const state = { marks: { ...marks, request: encodePayload(asked) }, lock: encodeCertificate(asked.prepared) };
      if (!fitsInSlot(state)) t.fail(`${n} members`);
    }
    t.pass('all of them');
  },
);

t.test('[PBFT-B-2] the bounds above the decided block agree', async (t) => {
  t.equal(horizonAbove(asHeight(10), { window: WINDOW_MAX }), 10 + HORIZON_MAX);
  t.equal(LINKS_MAX, WINDOW_MAX, 'one certificate decides no more blocks than headers can link');
  t.equal(GUARDED_HEIGHTS_MAX, 128, 'as docs/reference/spec.md says (GRD-5)');
});
