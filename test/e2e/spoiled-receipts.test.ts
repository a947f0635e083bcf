// Four real members, and one of them spoils the certificates in its receipts. The SDK hands on none of those.
// An SDK up to 0.5.0 did, so the test also follows each remedy for the files that such an SDK has saved.
// Suite: long.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { connect, renewProof, verifyReceipt } from '../../client/index.ts';
import { type OpenSocket, openWebSocket } from '../../client/net/socket.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { storedParameters } from '../../protocol/chain/genesis.ts';
import type { Receipts, WireReceipt } from '../../protocol/wire/client-messages.ts';
import { decodeFrame, decodePayload, encodeFrame, encodePayload } from '../../protocol/wire/codec.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';
import { must } from '../support/wire/fixtures.ts';

t.setTimeout(0);

const seenHeaders = new Set<string>();

/** Only the first receipt of each block keeps its signatures. The others get zeros. */
function spoilUnlessFirst(receipt: WireReceipt): WireReceipt {
  const { headerBytes, certificate } = receipt;
  const isFirst = !seenHeaders.has(toHex(headerBytes));
  seenHeaders.add(toHex(headerBytes));
  const signatures = certificate.signatures.map(({ replica }) => ({ replica, signature: new Uint8Array(64) }));
  return isFirst ? receipt : { ...receipt, certificate: { ...certificate, signatures } };
}

/** A message with receipts has no signature, so the socket can lie in the member's place. */
function spoilFrame(bytes: Bytes): Bytes {
  const frame = must(decodeFrame(bytes));
  if (frame.kind !== 'receipts') return bytes;
  const context = { sha256: native.sha256, parameters: storedParameters };
  const message = must(decodePayload(frame.kind, frame.payload, context)) as Receipts;
  const payload = encodePayload({ ...message, receipts: message.receipts.map(spoilUnlessFirst) });
  return encodeFrame({ ...frame, payload });
}

t.test('[PRF-6] [WIRE-42] a member cannot spoil a receipt, and a spoiled file can be repaired', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const at = (name: string) => join(net.dir, name);
  const names = [0, 1, 2, 3].map((i) => `node-${i}`);
  await net.init({ parameters: { viewTimeoutMs: 5_000 } });
  for (const name of names) net.start(name);
  await net.inEpoch(0, names);

  const genesis = readFileSync(at('net/genesis.json'));
  const replicas = names.map((name) => ({ name, url: `ws://127.0.0.1:${net.config(name).listen.port}` }));
  let liar = replicas[0]!;
  const openSocket: OpenSocket = (url, events, ...rest) => {
    const message = (bytes: Bytes) => events.message(url === liar.url ? spoilFrame(bytes) : bytes);
    return openWebSocket(url, { ...events, message }, ...rest);
  };
  const options = { openSocket, connectTimeoutMs: 90_000 };
  const client = await connect({ genesis, replicas, key: SecretKey.generate(), options });
  t.teardown(() => client.close());

  step(t, 'the primary lies, until it has sent several receipts of one block');
  const [first, second] = await eventually('two bundles share a block of the liar', async () => {
    liar = replicas.find(({ name }) => name === client.head().primary)!;
    const payments = Array.from({ length: 20 }, (_, i) => client.submitBundle([Buffer.from(`payment ${i}`)]));
    const receipts = (await Promise.all(payments)).map((bundle) => bundle.receipt(0));
    for (const receipt of receipts) verifyReceipt(JSON.stringify(receipt), genesis);

    const last = receipts.at(-1)!;
    const sharing = receipts.filter(({ height }) => height === last.height);
    return seenHeaders.has(last.toJSON().header) && sharing.length > 1 && sharing;
  });

  step(t, '`synod verify` finds a file as 0.5.0 has saved it');
  const { certificate, ...rest } = second!.toJSON();
  const signatures = certificate.signatures.map(({ replica }) => ({ replica, signature: '0'.repeat(128) }));
  const spoiled = { ...rest, certificate: { ...certificate, signatures } };
  writeFileSync(at('payment.receipt'), JSON.stringify(spoiled));
  const verify = (...more: string[]) => net.synod('verify', 'payment.receipt', '--network', ...more);
  t.match(await verify('net/genesis.json'), { code: 3, stderr: /certificate-signature/ });

  step(t, 'any node that has the block renews the file');
  const facts = { height: second!.height, index: second!.index, transaction: new Uint8Array(second!.transaction) };
  t.match(await verify('net', '--renew'), { code: 0 });
  t.has(verifyReceipt(readFileSync(at('payment.receipt'), 'utf8'), genesis), facts);
  t.has(verifyReceipt(await renewProof(JSON.stringify(spoiled), { genesis, client }), genesis), facts);

  step(t, 'one command renews several files, also if another one is missing');
  const copies = ['a.receipt', 'b.receipt'];
  for (const copy of copies) writeFileSync(at(copy), JSON.stringify(spoiled));
  const renewal = await net.synod('verify', 'gone.receipt', ...copies, '--network', 'net', '--renew');
  t.match(renewal, { code: 1, stderr: /2 of 3 files are proved/ });
  for (const copy of copies) t.has(verifyReceipt(readFileSync(at(copy), 'utf8'), genesis), facts);

  step(t, 'without the block, a valid receipt with the same header has all that is missing');
  const { index, proof, transaction } = spoiled;
  t.has(verifyReceipt(JSON.stringify({ ...first!.toJSON(), index, proof, transaction }), genesis), facts);
});
