// Counts the signature checks and new keys that a stranger's frame costs.
// Cheap checks must refuse the frame before expensive ones begin.

import t from 'tap';
import type { Bytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { createFrameInbox } from '../../../daemon/replica/frames.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { asHash, asHeight, asMillis, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Input } from '../../../protocol/core.ts';
import { makeCore } from '../../../protocol/cores.ts';
import { signersOf } from '../../../protocol/verify/epoch-chain.ts';
import {
  controlVerdict,
  type EpochDocument,
  encodeControl,
  judgeControl,
  signingBytes,
  verifyMessage,
} from '../../../protocol/verify/verify.ts';
import { decodePayload, encodeFrame, encodePayload } from '../../../protocol/wire/codec.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { batch, batchesIn, submitted } from '../../support/core/batches.ts';
import { adding, controlFor, EpochWorld, opened, rekey, replicaKey } from '../../support/core/epoch-world.ts';
import { Solo } from '../../support/core/solo.ts';

/** The native implementation, with a count of the signatures and keys that it was asked about. */
function counting(): { readonly crypto: Crypto; taken(): number } {
  let count = 0;
  const crypto: Crypto = {
    ...native,
    verify: (...of) => {
      count += 1;
      return native.verify(...of);
    },
    admitKey: (key) => {
      count += 1;
      return native.admitKey(key);
    },
  };
  const taken = () => {
    const before = count;
    count = 0;
    return before;
  };
  return { crypto, taken };
}

const strangers = Array.from({ length: 128 }, (_, i) => `stranger ${i}`);
const newcomers = Array.from({ length: 32 }, (_, i) => `new-${i}`);
const changes = newcomers.map(adding);
const joins = Object.fromEntries(newcomers.map((name) => [name, 0]));

/** The same control transaction with signatures that are not valid. */
function forged(transaction: Bytes): Bytes {
  const control = opened(transaction);
  const signatures = control.signatures.map((each) => ({ ...each, signature: new Uint8Array(64).fill(1) }));
  return encodeControl({ ...control, signatures });
}

t.test('[EPO-4] [EPO-8] a stranger cannot make a replica check what a control transaction holds', async (t) => {
  const world = new EpochWorld();
  const { epoch } = world;
  const by = ['a', 'b', 'c'];
  const strange = controlFor(epoch, { changes, by: strangers, joins });
  const valid = controlFor(epoch, { changes, by, joins });
  const later = new EpochWorld();
  later.end({ changes: [adding('e')], by, joins: { e: 0 } });
  const { crypto, taken } = counting();
  const verdict = (...transactions: readonly Bytes[]) => {
    const said = controlVerdict({ transactions }, crypto, epoch);
    return [said, taken()];
  };
  t.strictSame(verdict(strange, strange, strange), ['invalid', 0], 'it does not stand alone');
  t.strictSame(verdict(Buffer.from('before'), valid), ['invalid', 0], 'wherever in the bundle it stands');
  t.strictSame(verdict(strange), ['unfit', 0], 'no operator has signed');
  t.strictSame(verdict(controlFor(later.epoch, { changes, by, joins })), ['unfit', 0], 'it is of another epoch');
  t.strictSame(verdict(strange.subarray(0, 100)), ['unfit', 0], 'it is malformed');
  t.strictSame(verdict(forged(valid)), ['invalid', 1], 'the first signature in an operator’s name is not valid');
  const unneeded = Object.fromEntries(strangers.slice(0, 32).map((name) => [name, 0]));
  t.strictSame(
    verdict(controlFor(epoch, { changes: [rekey('a', 'a2')], by: ['a'], joins: unneeded })),
    ['unfit', 1],
    'one operator has signed for its own member, and for keys that are not new',
  );
  t.strictSame(verdict(valid), ['valid', by.length + newcomers.length + 2 * newcomers.length]);
  // Keys are remembered below this, in crypto/.
  t.strictSame(verdict(valid), ['valid', 2 * newcomers.length], 'a stranger sends the operators’ own one again');
  const control = opened(valid);
  const joined = control.joins.map((join, i) => (i === 31 ? { ...join, signature: new Uint8Array(64).fill(1) } : join));
  t.strictSame(verdict(encodeControl({ ...control, joins: joined })), ['invalid', 1], 'and with a flaw at its end');
  t.strictSame(verdict(Buffer.from('a payment')), ['valid', 0]);
});

t.test('[EPO-7] a change that is refused without a height is refused at every height', async (t) => {
  const { epoch } = new EpochWorld();
  const drafts = [
    { changes, by: strangers, joins },
    { changes, by: ['a'], joins },
    { changes: [rekey('a', 'a2')], by: ['a'], joins: { a2: 0 } },
    { changes: [rekey('a', 'a2')], by: ['a'] },
    { changes: [rekey('x', 'a2')], by: ['a', 'b', 'c'], joins: { a2: 0 } },
    { changes: [adding('e')], by: ['a', 'b', 'c'], joins: { e: 500 }, body: { validUntil: asHeight(900) } },
  ];
  const heights = [1, 63, 64, 500, 901, 2_000, 1_000_001].map(asHeight);
  const found = drafts.map((draft) => {
    const control = opened(controlFor(epoch, draft));
    const isRefused = 'refused' in judgeControl(epoch, control, null);
    const stands = heights.filter((height) => !('refused' in judgeControl(epoch, control, height)));
    t.equal(stands.length === 0, isRefused);
    return isRefused;
  });
  t.strictSame(found, [true, true, false, true, true, false]);
});

t.test('[EPO-13] a peer is blamed for a forged control transaction, and not for one of another epoch', async (t) => {
  const world = new EpochWorld();
  const by = ['a', 'b', 'c'];
  const later = new EpochWorld();
  later.end({ changes: [adding('e')], by, joins: { e: 0 } });
  const { epoch, chainState } = world;
  const { crypto, taken } = counting();
  const said = (bundles: readonly SignedBundle[]) => {
    const code = codeOf(epoch, crypto, batch(bundles));
    return [code, taken()];
  };
  const early = world.bundle(controlFor(later.epoch, { changes, by, joins }));
  t.strictSame(said([early]), ['ok', 2], 'of the next epoch: the frame and the bundle are checked, and nothing in it');
  t.equal(chainState.controlProblem(early, asHeight(1))?.refused, 'control-epoch', 'and the chain state refuses it');
  const valid = controlFor(epoch, { changes, by, joins });
  t.strictSame(said([world.bundle(forged(valid))]), ['bundle-signature', 3]);
  t.strictSame(said([world.bundle(valid, valid)]), ['bundle-signature', 2]);
  const { block } = world.blocks[0] ?? { block: world.idle(1).blocks[0]!.block };
  const proposal = { ...block, bundles: [world.bundle(forged(valid))] };
  t.equal(codeOf(epoch, crypto, { kind: 'block-data', block: proposal }), 'ok', 'a block is left to the chain state');
  t.equal(chainState.controlProblem(proposal.bundles[0]!, asHeight(1))?.refused, 'control-signature');
});

t.test('[EPO-13] a forged change is refused in a relayed batch too, but only its owner is blamed', async (t) => {
  const world = new EpochWorld();
  const { epoch, genesis } = world;
  const change = world.bundle(forged(controlFor(epoch, { changes, by: ['a', 'b', 'c'], joins })));
  const unsigned = { ...world.bundle('a payment'), signature: new Uint8Array(64) };

  const blamedFor = (bundle: SignedBundle, from: number) => {
    const blamed: number[] = [];
    const inbox = createFrameInbox({
      core: new Solo({ genesis }).core,
      verify: { ...signersOf(epoch, native), parameters: epoch.parameters, document: epoch },
      meter: { count() {}, gauge() {}, observe() {} },
      now: () => 0,
      onRefused: (peer) => blamed.push(peer),
    });
    const message = batch([bundle]);
    const payload = encodePayload(message);
    const { publicKey: sender, sign } = replicaKey('b');
    const signature = sign(signingBytes(epoch.chainId, message, payload));
    inbox.push({ from: asReplicaId(from), frame: encodeFrame({ kind: 'batch', payload, sender, signature }) });

    const inputs: Input[] = [];
    inbox.drainInto(inputs);
    t.strictSame(inputs, []);
    return blamed;
  };
  t.strictSame([blamedFor(change, 1), blamedFor(change, 2), blamedFor(unsigned, 2)], [[1], [], [2]]);
});

/** Returns the verdict of a replica of this epoch on a message from the second member. */
function codeOf(document: EpochDocument, crypto: Crypto, message: ReplicaMessage): string {
  const payload = encodePayload(message);
  const signature = replicaKey('b').sign(signingBytes(document.chainId, message, payload));
  const context = { ...signersOf(document, crypto), parameters: document.parameters, document };
  const verified = verifyMessage({ sender: asReplicaId(1), message, payload, signature }, context);
  return 'refused' in verified ? verified.refused : 'ok';
}

t.test('looking for a transaction costs a bounded number of hashes, however small they are', async (t) => {
  const { genesis } = new EpochWorld();
  for (const protocol of ['pbft', 'raft'] as const) {
    let hashes = 0;
    const sha256 = (bytes: Bytes) => {
      hashes += 1;
      return native.sha256(bytes);
    };
    const core = makeCore(
      {
        genesis: { ...genesis, initial: { ...genesis.initial, protocol } },
        self: asReplicaId(1),
        crypto: { ...native, sha256 },
      },
      { log: null, guard: { view: asView(0), led: null, lock: null } },
      asMillis(1),
    );
    const client = new SimClient(genesis, 'alice');
    const tiny = Array.from({ length: 1024 }, () => Uint8Array.of(1));
    const bundles = Array.from({ length: 8 }, () => client.bundle(tiny));
    core.step(
      bundles.map((bundle) => ({ type: 'bundle', bundle })),
      asMillis(2),
    );
    t.equal(core.explain().mempool.bundles, bundles.length);
    hashes = 0;
    t.equal(core.explainBundle(asHash(new Uint8Array(32))).digest, null);
    t.ok(hashes < 3_000, `${protocol}: ${hashes} hashes for ${8 * 1024} transactions`);
    const { transaction } = core.explainBundle(asHash(native.sha256(Uint8Array.of(1))));
    t.equal(transaction, 0, 'what waits longest is still found');
  }
});

t.test('[REQ-1] bundles leave in batches that are cheap to check', async (t) => {
  // A block holds 4,096 transactions, so that this limit binds before the send window does.
  const parameters = { blockBytesMax: 1 << 17, bundleBytesMax: 1 << 16, transactionBytesMax: 1 << 15 };
  const { genesis } = new EpochWorld(undefined, { parameters });
  const context = { sha256: native.sha256, parameters: genesis.initial.parameters };
  const client = new SimClient(genesis, 'alice');
  const tiny = Array.from({ length: 1024 }, () => Uint8Array.of(1));
  const bundles = Array.from({ length: 5 }, () => client.bundle(tiny));
  const whole = decodePayload('batch', encodePayload(batch(bundles)), context);
  t.match(whole, { refused: 'field-out-of-range', field: 'bundles.transactions' }, 'more than a block may have');

  const out = new Solo({ genesis }).connect().all(...submitted(...bundles));
  const sizes = batchesIn(out).map((message) => {
    t.notOk('refused' in decodePayload('batch', encodePayload(message), context));
    return message.bundles.length;
  });
  t.strictSame(sizes, [2, 2, 1]);
});
