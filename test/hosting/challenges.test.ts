// How a node proves freshness to its readers, with scripted members, and what a reader refuses.

import { setImmediate as turn } from 'node:timers/promises';
import t from 'tap';
import type { Freshness, SignedConfirmation } from '../../client/app-forms.ts';
import { confirmationPayload, verifyFreshness } from '../../client/ledger/freshness.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { TimeBudget } from '../../daemon/access/budget.ts';
import { confirmReadHeight } from '../../daemon/gateway/read-height.ts';
import { FreshnessProver } from '../../hosting/execution/challenges.ts';
import { asEpoch, asHeight } from '../../protocol/base/types.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { frameSigningBytes } from '../../protocol/wire/codec.ts';
import * as fx from '../support/wire/fixtures.ts';

t.setTimeout(0);
// The timers of a round do not keep a process alive.
const alive = setInterval(() => {}, 1_000);
t.teardown(() => clearInterval(alive));

const account = new TimeBudget({ isBusy: () => false }).accountOfAddress('reader', 'http');
const challengeOf = (reader: number): Bytes => Buffer.from(String(reader).padStart(32));

/** Member 0, whose application is at height 7. A member whose height is null does not answer. */
function node(heights: (number | null)[], document: EpochDocument = fx.document) {
  /** The signer of each different message. A slow machine makes a round ask again. */
  const signed = new Map<string, number>();
  const sign = (id: number, payload: Bytes) => {
    signed.set(`${id} ${toHex(payload)}`, id);
    return fx.replicas[id]!.sign(frameSigningBytes(fx.chainId, 'confirmation', payload));
  };
  const challenge = async (nodeId: string, root: Bytes): Promise<SignedConfirmation | null> => {
    await turn();
    const id = Number(nodeId);
    const height = heights[id] ?? null;
    if (height === null) return null;
    const signature = toHex(sign(id, confirmationPayload(root, { epoch: 0, height })));
    return { epoch: 0, height, key: toHex(fx.replicas[id]!.publicKey), signature };
  };
  const asked = { blocks: 0 };
  const own = heights[0] ?? null;
  const challenges = new FreshnessProver({
    replica: { document, ...(own !== null && { readHeight: async () => ({ height: asHeight(own) }) }) },
    epochs: { last: document },
    peers: { nodeIds: ['1', '2', '3'], challenge },
    waitForHeight: async (height, late) => void (height <= 7 || (await late)),
    time: { maybeAdvance: async () => ++asked.blocks },
    publicKey: () => fx.replicas[0]!.publicKey,
    signStatement: (_, payload) => sign(0, payload),
  });
  return { signed, asked, prove: (reader = 0) => challenges.proveFreshness(challengeOf(reader), account) };
}

const heightsIn = (fresh: Freshness | null) => fresh?.confirmations.map(({ height }) => height).sort();

t.test('a thousand readers share two signatures of each member', async (t) => {
  const { prove, signed } = node([7, 7, 7, 7]);
  const proofs = await Promise.all(Array.from({ length: 1_000 }, (_, reader) => prove(reader)));
  await turn();
  t.same([...signed.values()].sort(), [0, 0, 1, 1, 2, 2, 3, 3]);
  for (const reader of [0, 1, 500, 999]) t.ok(verifyFreshness(fx.document, challengeOf(reader), 7, proofs[reader]!));
  t.not(proofs[0]?.root, proofs[1]?.root, 'a reader never joins a round that has begun');
});

t.test('a huge height or a silent member delays nothing, and a lost challenge is repeated', async (t) => {
  t.same(heightsIn(await node([5, 2 ** 50, 6, 7]).prove()), [5, 6, 7]);
  t.same(heightsIn(await node([null, 5, 6, 7]).prove()), [5, 6, 7], 'at an observer');
  const heights = [5, 6, null, null];
  const proof = node(heights).prove();
  await turn();
  await turn();
  heights[3] = 7;
  t.same(heightsIn(await proof), [5, 6, 7]);
});

t.test('only a round that fails asks for a block', async (t) => {
  const served = node([5, 6, 7, null]);
  await served.prove();
  t.equal(served.asked.blocks, 0);
  const stuck = node([5, 6, null, null]);
  t.equal(await stuck.prove(), null);
  t.equal(stuck.asked.blocks, 1);
});

t.test('FRESH-3: a reader needs its own challenge, a quorum of this epoch, and a state at every height', async (t) => {
  const fresh = (await node([5, 6, 7, null]).prove())!;
  const accepts = (changed: Partial<Freshness>, height = 7, reader = 0, document = fx.document) =>
    verifyFreshness(document, challengeOf(reader), height, { ...fresh, ...changed });
  const [first, second, third] = fresh.confirmations as [SignedConfirmation, SignedConfirmation, SignedConfirmation];
  t.ok(accepts({}));
  t.notOk(accepts({}, 6), 'an older state');
  t.notOk(accepts({}, 7, 1), "another reader's proof");
  t.notOk(accepts({ confirmations: [first, second, first] }), 'one member twice');
  t.notOk(accepts({ confirmations: [first, second, { ...third, height: 6 }] }, 6), 'a lowered height');
  t.notOk(accepts({}, 7, 0, { ...fx.document, epoch: asEpoch(1) }), 'an ended epoch');
  t.notOk(accepts({}, 7, 0, { ...fx.document, members: fx.document.members.with(0, fx.document.members[3]!) }));
  const { root } = (await node([5, 6, 7, null]).prove(1))!;
  t.notOk(accepts({ root }, 7, 1), 'old signatures under a new root');
  t.notOk(verifyFreshness(fx.document, challengeOf(0), 7), 'no proof');
});

t.test("FRESH-3: in crash-fault mode a member's own read point is enough, and an observer asks", async (t) => {
  const raft = { ...fx.document, protocol: 'raft' } as const;
  const member = node([5, 6, 6, 6], raft);
  const fresh = (await member.prove())!;
  t.same([...member.signed.values()], [0]);
  t.same(
    [raft, fx.document].map((document) => verifyFreshness(document, challengeOf(0), 5, fresh)),
    [true, false],
  );
  t.same(heightsIn(await node([null, null, 6, null], raft).prove()), [6]);
});

t.test('FRESH-2: a member confirms nothing if its epoch ends during the wait', async (t) => {
  const replica = { document: fx.document, readHeight: async () => ({ height: asHeight(3) }) };
  t.same(await confirmReadHeight(replica), { epoch: 0, height: 3 });
  const confirming = confirmReadHeight(replica);
  replica.document = { ...fx.document, epoch: asEpoch(1) };
  t.equal(await confirming, null);
});
