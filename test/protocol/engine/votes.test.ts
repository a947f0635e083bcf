// The sizes of quorums, and how votes are counted.

import t from 'tap';
import { equalBytes } from '../../../crypto/bytes.ts';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { asHash, asHeight, asReplicaId, asView, type ReplicaId } from '../../../protocol/base/types.ts';
import { Tally, VoteBox } from '../../../protocol/engine/votes.ts';
import { A, B, C, quorums, signatures } from '../../support/core/engine-kit.ts';
import { epoch, signatureOf } from '../../support/core/solo.ts';
import { fc } from '../../support/property.ts';

t.setTimeout(0);

t.test('PBFT-P-2, PBFT-P-3: votes are counted once, by replica and hash', async (t) => {
  const hash = (i: number) => asHash(new Uint8Array(32).fill(i));
  const signature = (i: number) => new Uint8Array(64).fill(i);
  for (let n = 4; n <= 40; n++) {
    const quorums = byzantineQuorums(n);
    const votes = new VoteBox(epoch, quorums);
    const height = asHeight(1);
    const add = (id: number, h = 1) => votes.add('prepare', height, hash(h), asReplicaId(id), signature(id));
    // f faulty ones vote twice, for another hash first.
    for (let id = 0; id < quorums.f; id++) add(id, 2);
    const results = Array.from({ length: quorums.f }, (_, id) => add(id));
    const honest = Array.from({ length: quorums.quorum - 1 }, (_, i) => n - 1 - i);
    for (const id of honest) add(id);
    const repeated = honest.map((id) => add(id));
    const early = votes.tryBuildCertificate('prepare', asView(3), height, hash(1));
    const last = n - quorums.quorum;
    if (last < quorums.f) t.fail(`n = ${n}: the honest are too few`);
    add(last);
    const certificate = votes.tryBuildCertificate('prepare', asView(3), height, hash(1));
    const signers = certificate?.signatures.map(({ replica }) => Number(replica)) ?? [];
    const rising = signers.every((id, i) => i === 0 || id > signers[i - 1]!);
    t.ok(
      results.every((result) => result === 'conflicting') &&
        repeated.every((result) => result === 'repeated') &&
        early === undefined &&
        signers.length === quorums.quorum &&
        rising &&
        votes.tryBuildCertificate('commit', asView(3), height, hash(1)) === undefined &&
        votes.tryBuildCertificate('prepare', asView(3), asHeight(2), hash(1)) === undefined,
      `n = ${n}`,
    );
    t.ok(equalBytes(votes.quorumHash('prepare', height) ?? hash(9), hash(1)));
    t.ok(certificate?.signatures.every(({ replica, signature: s }) => equalBytes(s, signature(replica))));
    votes.forgetUpTo(height);
    t.strictSame(votes.heights(), []);
  }
});

t.test('PBFT-P-2, PBFT-P-3, LOOP-2: votes count by hash, one for each replica', async (t) => {
  const box = new VoteBox(epoch, quorums);
  const height = asHeight(1);
  const add = (id: number, hash = A) => box.add('prepare', height, hash, asReplicaId(id), signatureOf(id));
  const quorum = () => [
    box.quorumHash('prepare', height),
    box.tryBuildCertificate('prepare', asView(0), height, A)?.signatures,
  ];
  t.same(box.votersAgainst(height, A), []);
  t.same([add(3, B), add(3, B), add(3), add(2), add(1)], ['counted', 'repeated', 'conflicting', 'counted', 'counted']);
  t.same(quorum(), [undefined, undefined]);
  t.equal(box.count('prepare', height, A, new Set([0, 1, 3].map(asReplicaId))), 3);
  add(0);
  t.same(quorum(), [A, signatures]);
  box.add('commit', height, C, asReplicaId(1), signatureOf(1));
  t.same(box.votersAgainst(height, A), [3]);
  t.same(box.votedHashes(height), [B, A, C]);
  box.add('commit', asHeight(2), C, asReplicaId(1), signatureOf(1));
  box.forgetUpTo(height);
  t.same(box.heights(), [2]);
});

t.test('PBFT-P-3: a tally holds one value for each replica', async (t) => {
  fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(6), fc.constantFrom('a', 'b', 'c'))), (said) => {
      const tally = new Tally<number>();
      const model = new Map<number, [string, number]>();
      for (const [index, [id, key]] of said.entries()) {
        tally.set(asReplicaId(id), key, index);
        model.set(id, [key, index]);
      }
      return ['a', 'b', 'c'].every((key) => {
        const expected = [...model].filter(([, [k]]) => k === key).sort(([x], [y]) => x - y);
        const found = tally.entriesWithKey(key) as [ReplicaId, number][];
        return (
          found.length === expected.length &&
          found.every(([id, v], i) => id === expected[i]![0] && v === expected[i]![1][1])
        );
      });
    }),
    { seed: 13, numRuns: 100 },
  );
  t.pass('over random votes');
});

t.test('PBFT-Q-1: sizes for any n from 4 up', async (t) => {
  const wrong: number[] = [];
  for (let n = 4; n <= 128; n++) {
    const { f, quorum, oneHonest } = byzantineQuorums(n);
    const mostFaulty = 3 * f < n && 3 * (f + 1) >= n;
    const overlap = 2 * quorum - n > f;
    const alive = quorum <= n - f;
    const smallest = 2 * (quorum - 1) - n <= f;
    if (!mostFaulty || !overlap || !alive || !smallest || oneHonest !== f + 1) wrong.push(n);
  }
  t.strictSame(wrong, []);
  t.strictSame(
    [4, 5, 6, 7, 10, 13].map((n) => byzantineQuorums(n).quorum),
    [3, 4, 4, 5, 7, 9],
  );
  for (const n of [0, 1, 3, 129, 4.5]) t.throws(() => byzantineQuorums(n), InvariantViolation, `${n}`);
});
