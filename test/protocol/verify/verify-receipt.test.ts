// Receipts and their files. A valid one passes, and each single change is refused with its code.

import t from 'tap';
import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { inclusionProof, leafHash } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import { portable } from '../../../crypto/portable.ts';
import { type Certificate, decidedSigningBytes } from '../../../protocol/base/certificate.ts';
import { asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import { RECEIPT_CHARS_MAX } from '../../../protocol/verify/proof-size.ts';
import {
  buildTransactionReceipt,
  parseReceipt,
  type TransactionReceipt,
  verifyCertificate,
  verifyDecided,
  verifyTransactionReceipt,
} from '../../../protocol/verify/verify.ts';
import { inclusionFromRange, inclusionToJson } from '../../../protocol/verify/verify-receipt.ts';
import type { WireReceipt } from '../../../protocol/wire/client-messages.ts';
import {
  altered,
  block,
  entry,
  epoch1,
  genesis,
  knowing,
  link1,
  link2,
  noSignature,
  prepared2,
  receiptAt,
  recoveryProof,
  transactionsAt,
  world,
} from '../../support/core/three-epochs.ts';
import { fc } from '../../support/property.ts';
import * as fx from '../../support/wire/fixtures.ts';
import { codeOf, verifyContext as context, must } from '../../support/wire/fixtures.ts';
import { above, first, noHeader, other, second, singleChanges, successors } from '../../support/wire/proofs.ts';
import { rangeProof } from '../../support/wire/range-proof.ts';
import { verifyReceipt } from '../../support/wire/receipts.ts';

const receiptContext = { genesis: fx.genesis, crypto: native };
const bundles = [4, 3, 6].map((count, b) =>
  fx.bundle(
    b + 1,
    Array.from({ length: count }, (_, i) => fx.text(`${b}.${i}`)),
  ),
);
const base = fx.block(bundles);
const secondBlock = fx.block([], { height: 2, parent: base.hash });
const blocksAbove = [secondBlock, fx.block([], { height: 3, parent: secondBlock.hash })];

const fileAt = (height: number, changes: Partial<WireReceipt> = {}, links = [link1, link2]) =>
  must(buildTransactionReceipt({ ...receiptAt(height), ...changes }, knowing(...links), transactionsAt(height), 0));
const checkFile = (file: TransactionReceipt, ...links: Bytes[]) =>
  codeOf(verifyTransactionReceipt(JSON.stringify(file), knowing(...links)));
/** Like `checkFile`, for a verifier that has accepted no recovery. */
const checkWithoutRecovery = (file: TransactionReceipt, ...links: Bytes[]) => {
  const verifier = knowing(...links);
  return codeOf(verifyTransactionReceipt(JSON.stringify(file), { ...verifier, epochs: verifier.epochs.copy([]) }));
};

t.test('WIRE-24: receipts of bundles', async (t) => {
  for (const [index, bundle] of bundles.entries())
    for (const links of [[], blocksAbove.slice(0, 1), blocksAbove]) {
      const proven = fx.must(verifyReceipt(fx.receipt(base, index, links), receiptContext, bundle.transactions));
      t.equal(proven.height, 1);
      t.equal(proven.time, base.header.time);
      t.equal(proven.firstTransaction, [0, 4, 7][index]);
    }
  const good = fx.receipt(base, 1, blocksAbove);
  const list = bundles[1]!.transactions;
  const refused = (receipt: typeof good, transactions = list) =>
    codeOf(verifyReceipt(receipt, receiptContext, transactions));
  t.equal(refused(good, bundles[0]!.transactions), 'receipt-range', 'other transactions');
  t.equal(refused(good, list.slice(1)), 'receipt-range');
  t.equal(refused(good, [...list].reverse()), 'receipt-range', 'another order');
  t.equal(refused({ ...good, transactionCount: 2 }, list.slice(0, 2)), 'receipt-range', 'less than the proof is for');
  t.equal(refused({ ...good, links: blocksAbove.slice(1).map(({ headerBytes }) => headerBytes) }), 'chain-broken');
  t.equal(refused({ ...good, links: [] }), 'certificate-position');
  t.equal(refused({ ...good, links: Array(65).fill(blocksAbove[0]!.headerBytes) }), 'receipt-malformed');
  t.equal(refused({ ...good, certificate: fx.certificate(blocksAbove[1]!, 'prepare') }), 'certificate-phase');
  const strangers = {
    ...receiptContext,
    genesis: {
      ...fx.genesis,
      initial: {
        ...fx.genesis.initial,
        members: fx.members.toReversed().map((each, i) => ({ ...each, id: asReplicaId(i) })),
      },
    },
  };
  t.equal(codeOf(verifyReceipt(good, strangers, list)), 'certificate-epoch', 'members of another genesis');
  t.equal(
    codeOf(verifyReceipt(good, { ...receiptContext, genesis: { ...fx.genesis, chainId: fx.hashOf(4) } }, list)),
    'chain-mismatch',
  );
  let changes = 0;
  for (const [path, changed] of singleChanges(good)) {
    if (path.startsWith('.digest')) continue; // a name, not proven
    changes += 1;
    if (refused(changed as typeof good) === 'ok') t.fail(`${path} passes`);
  }
  t.ok(changes > 60, `${changes} single changes, all refused`);
});

t.test('WIRE-25 WIRE-26: receipts of transactions are self-contained files', async (t) => {
  const made = fx.must(
    buildTransactionReceipt(fx.receipt(base, 2, blocksAbove), receiptContext, bundles[2]!.transactions, 5),
  );
  const file = JSON.stringify(made);
  for (const crypto of [native, portable]) {
    const proven = fx.must(verifyTransactionReceipt(file, { ...receiptContext, crypto }));
    t.equal(new TextDecoder().decode(proven.transaction), '2.5');
    t.match(proven, { height: 1, index: 12, time: base.header.time });
    t.equal(toHex(proven.blockHash), toHex(base.hash));
  }
  for (const [b, bundle] of bundles.entries())
    for (let i = 0; i < bundle.transactions.length; i++) {
      const one = fx.must(buildTransactionReceipt(fx.receipt(base, b), receiptContext, bundle.transactions, i));
      const proven = fx.must(verifyTransactionReceipt(JSON.stringify(one, null, 2), receiptContext));
      t.equal(toHex(proven.transaction), toHex(bundle.transactions[i]!));
    }
  t.equal(
    codeOf(buildTransactionReceipt(fx.receipt(base, 0), receiptContext, bundles[0]!.transactions, 4)),
    'receipt-range',
  );
  t.equal(
    codeOf(buildTransactionReceipt(fx.receipt(base, 0), receiptContext, bundles[1]!.transactions, 0)),
    'receipt-range',
  );

  const refused = (value: unknown) => codeOf(verifyTransactionReceipt(JSON.stringify(value), receiptContext));
  const flip = (text: string, at: number) => `${text.slice(0, at)}${text[at] === '0' ? '1' : '0'}${text.slice(at + 1)}`;
  function* textChanges(value: unknown, path = ''): Generator<readonly [string, unknown]> {
    if (typeof value === 'string') {
      for (let i = 0; i < value.length; i += value.length > 128 ? 37 : 7) yield [`${path}[${i}]`, flip(value, i)];
      yield [`${path} cut`, value.slice(0, -1)];
      yield [`${path} upper`, value === value.toUpperCase() ? `${value} ` : value.toUpperCase()];
    } else if (typeof value === 'number') {
      yield [`${path} + 1`, value + 1];
      yield [`${path} - 1`, value - 1];
      yield [`${path} as text`, String(value)];
    } else if (Array.isArray(value)) {
      for (const [i, item] of value.entries()) {
        for (const [where, changed] of textChanges(item, `${path}.${i}`)) yield [where, value.with(i, changed)];
        yield [`${path} without ${i}`, value.toSpliced(i, 1)];
      }
    } else if (typeof value === 'object' && value !== null) {
      for (const [key, inner] of Object.entries(value)) {
        for (const [where, changed] of textChanges(inner, `${path}.${key}`))
          yield [where, { ...value, [key]: changed }];
        yield [`${path} without ${key}`, Object.fromEntries(Object.entries(value).filter(([each]) => each !== key))];
      }
      yield [`${path} with more`, { ...value, more: 1 }];
    }
  }
  let changes = 0;
  for (const [path, changed] of textChanges(made)) {
    changes += 1;
    if (refused(changed) === 'ok') t.fail(`${path} passes`);
  }
  t.ok(changes > 150, `${changes} single changes, all refused`);
  t.match(parseReceipt(file), made);
  t.equal(codeOf(parseReceipt('{')), 'receipt-malformed');
  t.equal(codeOf(parseReceipt('null')), 'receipt-malformed');
  t.equal(codeOf(parseReceipt(' '.repeat((1 << 20) + 1))), 'receipt-malformed');
  fc.assert(
    fc.property(fc.json(), (json) => codeOf(verifyTransactionReceipt(json, receiptContext)) === 'receipt-malformed'),
  );
  fc.assert(
    fc.property(fc.string(), (each) => codeOf(verifyTransactionReceipt(each, receiptContext)) === 'receipt-malformed'),
  );
});

t.test('[WIRE-25] the headers of a receipt link its block to a certificate', async (t) => {
  const receipt = fx.receipt(first, 0);
  const code = (changes: Partial<typeof receipt>) => codeOf(verifyDecided({ ...receipt, ...changes }, receiptContext));
  for (const { name, block, certificate, code: expected } of successors)
    t.equal(code({ links: [block.headerBytes], certificate }), expected, name);
  t.equal(code({ headerBytes: noHeader }), 'receipt-malformed');
  t.equal(code({ links: [noHeader] }), 'receipt-malformed');
  t.equal(code(fx.receipt(fx.block(first.bundles, { chainId: other }), 0)), 'chain-mismatch');
});

t.test('[WIRE-25] a receipt has at most 64 linking headers', async (t) => {
  const blocks = [second];
  while (blocks.length < 65) blocks.push(above(blocks.at(-1)!));
  const code = (count: number) => codeOf(verifyDecided(fx.receipt(first, 0, blocks.slice(0, count)), receiptContext));
  t.strictSame([64, 65].map(code), ['ok', 'receipt-malformed']);
});

t.test(
  '[WIRE-25] [EPO-8] [EPO-9] no receipt shows a control transaction beside another one, or below a block',
  async (t) => {
    const bundle = fx.bundle(1, [fx.text('synod-v1:control')]);
    const prove = (block: Block, ...links: Block[]) =>
      verifyReceipt(fx.receipt(block, 0, links), receiptContext, bundle.transactions);
    const end = fx.block([bundle]);
    t.equal(codeOf(prove(end)), 'ok');
    t.has(prove(fx.block([bundle, ...first.bundles])), { refused: 'epoch-control', field: 'header' });
    t.has(prove(end, above(end)), { refused: 'epoch-control', field: 'links' });
  },
);

t.test('[WIRE-26] [REC-23] a receipt names its chain, its trust, its recoveries and its transaction', async (t) => {
  const file = fileAt(2, { certificate: prepared2 }, [recoveryProof]);
  t.equal(checkFile(file), 'ok');
  t.equal(checkFile({ ...file, recoveries: undefined }), 'receipt-trust');
  t.equal(checkFile({ ...file, trust: 'crash-fault' }), 'receipt-trust');
  t.equal(checkFile({ ...file, chainId: toHex(other) }), 'chain-mismatch');
  t.equal(checkFile({ ...file, transaction: '?' }), 'receipt-malformed');
  t.equal(checkFile({ ...file, transaction: 'AAAA' }), 'receipt-range');
});

t.test('[WIRE-26] the length of a receipt and its replica numbers are bounded', async (t) => {
  const file = fileAt(1, {}, []);
  const padded = (length: number) => codeOf(parseReceipt(JSON.stringify(file).padEnd(length)));
  t.strictSame([RECEIPT_CHARS_MAX, RECEIPT_CHARS_MAX + 1].map(padded), ['ok', 'receipt-malformed']);
  const signedBy = (replica: number) => {
    const certificate = { ...file.certificate, signatures: [{ replica, signature: toHex(noSignature) }] };
    return codeOf(parseReceipt(JSON.stringify({ ...file, certificate })));
  };
  t.strictSame([127, 128].map(signedBy), ['ok', 'receipt-malformed']);
});

t.test('[WIRE-26] no file is made from a receipt without a header, or for other transactions', async (t) => {
  const cut = (receipt: WireReceipt) => codeOf(buildTransactionReceipt(receipt, knowing(), transactionsAt(1), 0));
  t.equal(cut({ ...receiptAt(1), headerBytes: noHeader }), 'receipt-malformed');
  t.equal(cut(receiptAt(2)), 'receipt-range');
});

t.test('[WIRE-40] a receipt has the last epoch proofs up to its epoch, in order, or none', async (t) => {
  const file = fileAt(8);
  const withProofs = (...links: Bytes[]) => ({ ...file, epochs: links.map(toHex) });
  t.equal(checkWithoutRecovery(file), 'ok');
  t.equal(checkFile(file), 'recovery-missing', 'REC-50: the accepted recovery drops this history');
  t.equal(checkWithoutRecovery({ ...file, epochs: undefined }, link1, link2), 'ok');
  t.equal(checkWithoutRecovery(withProofs(link2), link1), 'ok');
  t.not(checkWithoutRecovery(withProofs(link2)), 'ok');
  t.equal(checkWithoutRecovery(withProofs(link1), link1, link2), 'certificate-epoch');
  t.equal(checkWithoutRecovery(withProofs(link1, link1, link2)), 'receipt-malformed');
  t.equal(checkWithoutRecovery(withProofs(link2, link1), link1, link2), 'certificate-epoch');
  t.equal(codeOf(verifyTransactionReceipt(JSON.stringify(file), { genesis, crypto: native })), 'certificate-epoch');
});

t.test('[EPO-28] [WIRE-40] a receipt holds the inclusion proof of its block or of its last header', async (t) => {
  const above = { links: [block(2).headerBytes], certificate: entry(2).certificate };
  const codes = [1, 2, 3].map((height) =>
    checkWithoutRecovery({ ...fileAt(1, above), inclusion: inclusionToJson(world.inclusionAt(height)!) }, link1),
  );
  t.strictSame(codes, ['ok', 'ok', 'inclusion-unproven']);
});

t.test('[EPO-29] a certificate inside the span proves no header at the start of the epoch', async (t) => {
  const low = altered(5, { height: asHeight(4) });
  const high = altered(5, { parent: low.hash });
  const receipt = { headerBytes: low.headerBytes, links: [high.headerBytes], certificate: world.certify(high, epoch1) };
  t.equal(codeOf(verifyDecided(receipt, knowing(link1))), 'chain-broken');
});

t.test('the proof of one leaf is derived from the proof of a range', async (t) => {
  for (let size = 1; size <= 17; size++) {
    const leaves = Array.from({ length: size }, (_, i) => leafHash(fx.sha256, Uint8Array.of(i)));
    for (let start = 0; start < size; start++)
      for (let end = start + 1; end <= size; end++) {
        const proof = rangeProof(fx.sha256, leaves, start, end);
        for (let index = start; index < end; index++) {
          const path = inclusionFromRange({
            sha256: fx.sha256,
            leaves: leaves.slice(start, end),
            start,
            size,
            proof,
            index,
          });
          const expected = inclusionProof(fx.sha256, leaves, index);
          if (path.map(toHex).join() !== expected.map(toHex).join()) t.fail(`${size}: ${index} in ${start}..${end}`);
        }
      }
  }
  t.pass('equal to RFC 9162’s for every range of every tree up to 17 leaves');
  const leaves = [leafHash(fx.sha256, Uint8Array.of(1))];
  t.throws(() => inclusionFromRange({ sha256: fx.sha256, leaves, start: 0, size: 1, proof: [], index: 1 }));
  t.throws(() => inclusionFromRange({ sha256: fx.sha256, leaves, start: 0, size: 2, proof: [], index: 0 }));
});

t.test('CFT-PR-1 WIRE-26: a receipt states exactly how far the members must be trusted', async (t) => {
  const trusted = {
    ...receiptContext,
    genesis: { ...fx.genesis, initial: { ...fx.genesis.initial, protocol: 'raft' } },
  } as const;
  const position = { epoch: fx.epoch, height: base.header.height, hash: base.hash };
  const signature = fx.replicas[2]!.sign(decidedSigningBytes(fx.chainId, position));
  const crashProof: Certificate = {
    phase: 'decided',
    view: asView(0),
    ...position,
    signatures: [{ replica: asReplicaId(2), signature }],
  };
  const list = bundles[0]!.transactions;
  const made = fx.must(buildTransactionReceipt({ ...fx.receipt(base, 0), certificate: crashProof }, trusted, list, 1));
  const verified = (receipt: object, of: typeof receiptContext = trusted) =>
    verifyTransactionReceipt(JSON.stringify(receipt), of);
  t.equal(fx.must(verified(made)).trust, 'crash-fault');
  const { trust, ...silent } = made;
  t.equal(trust, 'crash-fault');
  t.equal(codeOf(verified(silent)), 'receipt-trust', 'one signature looks like the proof of a quorum');
  const proof = fx.must(buildTransactionReceipt(fx.receipt(base, 0), receiptContext, list, 1));
  t.equal(fx.must(verified(proof, receiptContext)).trust, 'byzantine');
  t.equal(codeOf(verified({ ...proof, trust }, receiptContext)), 'receipt-trust', 'a proof claims less than it is');
  // No signature covers the view of such a certificate.
  const signers = { ...context, protocol: 'raft' } as const;
  t.equal(verifyCertificate(crashProof, signers), null);
  t.equal(codeOf(verifyCertificate({ ...crashProof, view: asView(1) }, signers)), 'certificate-malformed');
});
