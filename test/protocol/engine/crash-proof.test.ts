// In crash-fault mode, a replica's own signature takes the place of a certificate.

import t from 'tap';
import { asHeight, asMillis, asReplicaId } from '../../../protocol/base/types.ts';
import { attestDecidedBlocks } from '../../../protocol/engine/crash-proof.ts';
import { encodeCertificate } from '../../../protocol/wire/codec.ts';
import { A, Host } from '../../support/core/engine-kit.ts';
import { epoch, signatureOf } from '../../support/core/solo.ts';

t.test('CFT-PR-1: only the decision of a delivered block gets the proof', async (t) => {
  const host = new Host();
  const block = host.decide();
  const decided = { type: 'decided', height: asHeight(1), hash: block.hash, certificate: null, bundles: [] } as const;
  const others = [
    { ...decided, height: asHeight(2) },
    { type: 'checkpoint', height: asHeight(1), content: A, certificate: null },
  ] as const;
  host.out.deliver.push({ block, certificate: null });
  host.out.records.push(decided, ...others);
  const { deliver, records } = attestDecidedBlocks(host.out.toReady(asMillis(0)), {
    self: asReplicaId(0),
    epoch,
    sign: () => signatureOf(0),
  });
  t.same(records, [{ ...decided, certificate: encodeCertificate(deliver[0]!.certificate!) }, ...others]);
});

t.test('CFT-PR-1, EPO-11: the epoch proof gets the proof of the last block', async (t) => {
  const host = new Host();
  const first = host.decide();
  const last = host.decide();
  for (const block of [first, last]) host.out.deliver.push({ block, certificate: null });
  const next = { ...host.chainState.document, start: { height: last.header.height, hash: last.hash } };
  host.out.ended = { next, proof: { headerBytes: last.headerBytes, certificate: null, control: A }, waiting: [] };
  const { ended } = attestDecidedBlocks(host.out.toReady(asMillis(0)), {
    self: asReplicaId(0),
    epoch,
    sign: () => signatureOf(0),
  });
  t.has(ended?.proof, { certificate: { phase: 'decided', height: 2 } });
});
