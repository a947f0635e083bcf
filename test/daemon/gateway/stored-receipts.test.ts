// Receipts of blocks that are read back from the log.

import t from 'tap';
import { LogReader } from '../../../daemon/gateway/log-reader.ts';
import { ReceiptMaker } from '../../../daemon/gateway/receipt-maker.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { decodeBundle, encodeBody, encodeBundlePayload, isRefusal } from '../../../protocol/wire/codec.ts';
import { bundleOf, FakeReplica, turn } from '../../support/sockets/gateway-world.ts';
import { text, wire } from '../../support/wire/fixtures.ts';

t.setTimeout(0);

t.test('a large stored block is hashed once, in short turns, and checked against its header', async (t) => {
  const replica = await FakeReplica.open();
  const { log } = replica;
  t.teardown(() => log.close());
  const model = bundleOf();
  const bundles = Array.from({ length: 31 }, (_, i) => {
    const transactions = Array.from({ length: 511 }, (_, j) => text(`${i} ${j}`));
    const bundle = decodeBundle({ ...model, payload: encodeBundlePayload({ ...model, transactions }) }, wire);
    if (isRefusal(bundle)) throw new Error(bundle.refused);
    return bundle;
  });
  await replica.decide([bundles]);
  const hashesByTurn = [0];
  const sha256: typeof wire.sha256 = (...parts) => {
    hashesByTurn[0]! += 1;
    return wire.sha256(...parts);
  };
  const reader = new LogReader({ log, sha256 });
  const making = reader.readCertifiedBlock(asHeight(1)).then((chain) => new ReceiptMaker(sha256, chain!).receiptAt(17));
  while ((await Promise.race([making, turn()])) === undefined) hashesByTurn.unshift(0);
  t.ok(Math.max(...hashesByTurn) < 2048, `${hashesByTurn}`);
  t.equal(Math.round(hashesByTurn.reduce((a, b) => a + b) / (31 * 511)), 2, 'a leaf and a node for each transaction');
  const { block, certificate } = replica.blocks[0]!;
  const live = new ReceiptMaker(wire.sha256, { block, links: [], certificate: certificate! });
  t.same((await making)!.receipt.proof, live.receiptAt(17)!.receipt.proof);

  const range = await log.readDecidedRange({ from: asHeight(1), to: asHeight(1), bytesMax: 1 });
  const bytes = { header: block.headerBytes, body: encodeBody([model]) };
  log.readDecidedRange = async () => ({ ...range, blocks: [{ ...range.blocks[0]!, bytes }] });
  await t.rejects(reader.readCertifiedBlock(asHeight(1)), /block 1 is not what was written: bodyHash/);
});
