// Tests the client SDK against fake replicas with real sockets, handshakes, keys and certificates. Each lying replica
// is an honest one with one answer replaced.
// Suite: long, every Node.

import t from 'tap';
import { BundleReceipt, ClientError, connect, Receipt, verifyReceiptFile } from '../../client/index.ts';
import { Outbox } from '../../client/submit/outbox.ts';
import { FileStorage } from '../../client/submit/outbox-file.ts';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { asHash, asHeight, asReplicaId, asView } from '../../protocol/base/types.ts';
import type { Block } from '../../protocol/chain/block.ts';
import type * as api from '../../protocol/wire/client-messages.ts';
import { eventually } from '../support/eventually.ts';
import { notBytes } from '../support/not-bytes.ts';
import {
  cluster,
  codeOf,
  foreignBundle,
  foreignKey,
  genesis,
  heights,
  type Log,
  logOf,
  mine,
  quick,
  type Replica,
  range,
  seed,
  take,
  textOf,
} from '../support/sockets/fake-replicas.ts';
import { testdir } from '../support/testdir.ts';
import { block, certificate, filled, keyOf, must, parameters, text } from '../support/wire/fixtures.ts';

// The timeout for the whole file, on a busy machine.
t.setTimeout(0);

// ---- connecting -----------------------------------------------------------------------------------------------------

t.test('connects, submits, and returns a self-contained receipt', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect();
  const receipt = await client.submit(text('hello'));
  t.ok(receipt instanceof Receipt);
  t.equal(receipt.height, 1);
  t.equal(receipt.index, 0);
  t.equal(textOf(receipt.transaction), 'hello');
  t.ok(equalBytes(receipt.blockHash, log.blocks[0]!.hash));
  t.equal(receipt.time, log.blocks[0]!.header.time);
  t.equal(receipt.verify()?.height, 1);
  const file = JSON.stringify(receipt);
  const proven = must(verifyReceiptFile(file, { genesis, crypto: native }));
  t.equal(textOf(proven.transaction), 'hello');
  t.hasProp(verifyReceiptFile(file.replace('"index":0', '"index":1'), { genesis, crypto: native }), 'refused');
  t.equal(client.head().height, 1);
  t.equal(client.head().primary, replicas[0]!.name);
  await eventually('every replica claims block 1', () =>
    client.status().every(({ claimedHeight }) => claimedHeight === 1),
  );
  for (const status of client.status()) t.match(status, { state: 'open', suspected: false, claimedView: 0 });
  t.ok(client.status().every(({ roundTripMs }) => roundTripMs !== null && roundTripMs >= 0));
  t.equal(replicas[1]!.submitted.length, 0, 'only the primary got it');
});

t.test('[PRF-6] all receipts of a block have its first certificate, and no other one is checked', async (t) => {
  const { log, replicas } = await cluster(t);
  log.automatic = false;
  // Honest members may have different certificates for one block.
  const certificateFor = (view: number) => certificate(log.blocks[0]!, 'commit', view);
  for (const replica of replicas)
    replica.changesReceipt = (receipt) => ({ ...receipt, certificate: certificateFor(receipt.firstTransaction) });

  const checked = new Set<string>();
  const verify: typeof native.verify = (publicKey, message, signature) => {
    checked.add(toHex(signature));
    return native.verify(publicKey, message, signature);
  };
  const addresses = replicas.map(({ name, url }) => ({ name, url }));
  const client = await connect({
    genesis,
    replicas: addresses,
    key: seed,
    crypto: { ...native, verify },
    options: quick,
  });
  t.teardown(() => client.close());

  const pending = ['a', 'b', 'c'].map((each) => client.submitBundle([text(each)]));
  await eventually('the bundles are in the mempool', () => log.mempool.length === 3);
  log.order();
  const views = (await Promise.all(pending)).map((bundle) => bundle.receipt(0).toJSON().certificate.view);
  t.strictSame(views, [0, 0, 0]);
  const wasChecked = (view: number) =>
    certificateFor(view).signatures.some((each) => checked.has(toHex(each.signature)));
  t.strictSame([0, 1, 2].map(wasChecked), [true, false, false]);
  t.notOk(client.status().some(({ suspected }) => suspected));
});

t.test('a replica that cannot prove its key is refused, and the others are enough', async (t) => {
  const { replicas, events, connect } = await cluster(t, { 3: keyOf(filled(0x33)) });
  const client = await connect();
  await eventually('the replica with another key is refused', () =>
    events.some((event) => event.startsWith(`refused ${replicas[3]!.name} handshake-unexpected-peer`)),
  );
  t.equal((await client.submit(text('a'))).height, 1);
  t.not(client.status()[3]?.state, 'open');
});

t.test('connect reports why it fails', async (t) => {
  const { replicas } = await cluster(t);
  const addresses = replicas.map(({ name, url }) => ({ name, url }));
  const one = addresses.slice(0, 1);
  t.equal(await codeOf(connect({ genesis, replicas: one })), 'too-few-replicas');
  t.equal(await codeOf(connect({ genesis, replicas: [{ name: 'nobody', url: 'ws://127.0.0.1' }] })), 'unknown-replica');
  t.equal(await codeOf(connect({ genesis: text('{}'), replicas: addresses })), 'genesis-invalid');
  t.equal(await codeOf(connect({ genesis, replicas: addresses, options: { retryMs: -1 } })), 'option-invalid');
  for (const replica of replicas.slice(1)) await replica.stop();
  const options = { ...quick, connectTimeoutMs: 50 };
  t.equal(
    await codeOf(connect({ genesis, replicas: addresses, options })),
    'connect-timeout',
    'one of four is not enough',
  );
  const wrong = addresses.map((each) => ({ ...each, url: 'not an address' }));
  t.equal(await codeOf(connect({ genesis, replicas: wrong, options })), 'connect-timeout');
});

t.test('a client without a key is read-only', async (t) => {
  const { replicas } = await cluster(t);
  const client = await connect({ genesis, replicas: replicas.map(({ name, url }) => ({ name, url })), options: quick });
  t.equal(await codeOf(client.submit(text('a'))), 'no-key');
  t.equal(client.head().height, 0);
  await client.close();
});

// ---- submitting -----------------------------------------------------------------------------------------------------

t.test('concurrent transactions share bundles, in order', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect();
  const names = range(1, 3000).map((i) => `tx ${i}`);
  const receipts = await Promise.all(names.map((name) => client.submit(text(name))));
  t.same(mine(log), names, 'the order of submission is the order of the log');
  t.ok(replicas[0]!.submitted.length <= 4, `${replicas[0]!.submitted.length} bundles`);
  t.same(
    replicas[0]!.submitted.map(({ sequence }) => sequence),
    range(1, replicas[0]!.submitted.length),
  );
  t.equal(new Set(replicas[0]!.submitted.map(({ session }) => session)).size, 1);
  t.same(
    receipts.map(({ transaction }) => textOf(transaction)),
    names,
  );
  const positions = receipts.map(({ height, index }) => height * 10_000 + index);
  t.ok(positions.every((position, i) => i === 0 || position > positions[i - 1]!));
  t.ok(receipts[2999]!.verify());
  t.equal(
    textOf(must(verifyReceiptFile(JSON.stringify(receipts[1500]), { genesis, crypto: native })).transaction),
    'tx 1501',
  );
});

t.test('the first transaction leaves at once, and later ones are batched while it is in flight', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.automatic = false;
  const client = await connect({ bundleDelayMs: 60_000 });
  const first = client.submit(text('first'));
  await eventually('the bundle is in the mempool', () => log.mempool.length === 1);
  const rest = [client.submit(text('second')), client.submit(text('third'))];
  t.same(client.pending, { transactions: 2, bundles: 1 });
  log.order();
  await first;
  await eventually('the bundle is in the mempool', () => log.mempool.length === 1);
  log.order();
  await Promise.all(rest);
  t.equal(replicas[0]!.submitted.length, 2);
  t.same(mine(log), ['first', 'second', 'third']);
});

t.test('a batch is sent after a short delay, or at once if it is full', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.automatic = false;
  const client = await connect({ bundleDelayMs: 5, bundleTransactionsMax: 2 });
  const all = [client.submit(text('a'))];
  await eventually('the primary has the bundle', () => replicas[0]!.submitted.length >= 1);
  all.push(client.submit(text('b')));
  await eventually('the primary gets a second submission', () => replicas[0]!.submitted.length >= 2);
  for (const name of ['c', 'd', 'e', 'f']) all.push(client.submit(text(name)));
  await eventually('the primary gets a fourth submission', () => replicas[0]!.submitted.length >= 4);
  log.order();
  await Promise.all(all);
  t.same(mine(log), ['a', 'b', 'c', 'd', 'e', 'f']);
});

t.test('an explicit bundle is ordered in one piece', async (t) => {
  const { log, connect } = await cluster(t);
  const client = await connect();
  const [before, whole, after] = await Promise.all([
    client.submit(text('before')),
    client.submitBundle([text('x'), text('y'), text('z')]),
    client.submit(text('after')),
  ]);
  t.ok(whole instanceof BundleReceipt);
  t.same(mine(log), ['before', 'x', 'y', 'z', 'after']);
  t.equal(whole.transactionCount, 3);
  const y = whole.receipt(1);
  t.equal(textOf(y.transaction), 'y');
  t.equal(y.index, whole.firstIndex + 1);
  t.equal(textOf(y.verify()!.transaction), 'y');
  t.throws(() => whole.receipt(3), RangeError);
  t.ok(before.height <= whole.height && whole.height <= after.height);
  t.equal(await codeOf(client.submitBundle([])), 'bundle-empty');
  t.equal(await codeOf(client.submitBundle(range(1, 1025).map(() => text('x')))), 'bundle-too-large');
  t.equal(await codeOf(client.submit(new Uint8Array(0))), 'transaction-empty');
  t.equal(await codeOf(client.submit(new Uint8Array(parameters.transactionBytesMax + 1))), 'transaction-too-large');
});

t.test('[EXACT-2] the caller may change all bytes that it has given or got', async (t) => {
  const { log, events, connect } = await cluster(t);
  const client = await connect();
  const outbox = new Outbox(client, new FileStorage(`${testdir(t)}/outbox`));
  const buffer = Buffer.alloc(1);
  const holding = (letter: string) => buffer.fill(letter);
  client.publicKey.fill(0);

  const calls = [
    client.submit(holding('a')),
    client.submitBundle([holding('b')]),
    outbox.submit('id', holding('c')),
  ] as const;
  holding('x');
  const [receipt, bundle] = await Promise.all(calls);
  t.same(mine(log), ['a', 'b', 'c']);

  const { hash, certificate } = client.head();
  const shown = () => JSON.stringify([receipt, bundle.receipt(0), receipt.position, bundle.digest, client.head()]);
  const before = shown();
  const handedOut = [receipt.transaction, receipt.blockHash, bundle.blockHash, bundle.digest];
  for (const bytes of [...handedOut, hash!, certificate!.signatures[0]!.signature]) bytes.fill(0);
  t.equal(shown(), before);
  t.equal(textOf(receipt.verify()!.transaction), 'a');

  const after = { height: 1, hash: Uint8Array.from(log.blocks[0]!.hash) };
  const stream = client.follow({ after, to: log.blocks.length + 2 });
  after.hash.fill(0);
  for await (const block of stream) {
    block.hash.fill(0);
    if (block.header.height === log.blocks.length) log.grow(1);
  }
  t.notOk(events.some((event) => event.startsWith('suspected')));
});

t.test('[EXACT-2] a client and an outbox order nothing but bytes', async (t) => {
  const { log, connect } = await cluster(t);
  const client = await connect();
  const storage = new FileStorage(`${testdir(t)}/outbox`);
  const refused = { code: 'option-invalid' };
  for (const value of notBytes) {
    await t.rejects(client.submit(value), refused);
    await t.rejects(client.submitBundle([text('a'), value]), refused);
    await t.rejects(new Outbox(client, storage).submit('id', value), refused);
    t.throws(() => client.prepare(value), refused);
    t.throws(() => client.follow({ after: { height: 1, hash: value } }), refused);
  }
  await t.rejects(client.submitBundle(text('a') as never), refused);
  t.same([mine(log), await storage.get('0:id')], [[], undefined]);
});

t.test('accepted is only a claim, and committed has a proof', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.automatic = false;
  const client = await connect();
  const accepted = await client.submit(text('a'), { wait: 'accepted' });
  t.equal(accepted.replica, replicas[0]!.name);
  t.equal(log.height, 0);
  log.order();
  t.equal((await accepted.committed).height, 1);
});

t.test('the queue is bounded, and signals when there is room again', async (t) => {
  const { log, connect } = await cluster(t);
  log.automatic = false;
  const client = await connect({ queueTransactionsMax: 4, bundlesInFlightMax: 1, bundleTransactionsMax: 2 });
  const all = [client.submit(text('0'))];
  await eventually('the bundle is in the mempool', () => log.mempool.length === 1);
  for (const name of ['1', '2', '3', '4']) all.push(client.submit(text(name)));
  t.notOk(client.writable);
  t.equal(await codeOf(client.submit(text('5'))), 'client-queue-full');
  log.automatic = true;
  const drained = client.drained();
  log.order();
  await drained;
  t.ok(client.writable);
  all.push(client.submit(text('6')));
  await Promise.all(all);
  t.same(mine(log), ['0', '1', '2', '3', '4', '6']);
});

t.test('[EPO-7] a transaction that no replica would order is refused locally, and delays no other', async (t) => {
  const { log, connect } = await cluster(t);
  const client = await connect();
  const reserved = text('synod-v1:controlled burn');
  const said = [
    codeOf(client.submit(reserved)),
    codeOf(client.submit(reserved, { wait: 'accepted' })),
    codeOf(client.submitBundle([text('beside'), reserved])),
  ];
  await client.submit(text('pay bob 5'));
  t.same(await Promise.all(said), ['control-refused', 'control-refused', 'control-refused']);
  t.same(mine(log), ['pay bob 5']);
});

t.test('if the mempool is full, the client waits and keeps the order of its bundles', async (t) => {
  for (const code of ['mempool-full', 'client-quota', 'busy', 'sessions-full'] as const) {
    const { log, replicas, connect } = await cluster(t);
    const client = await connect({ bundleTransactionsMax: 1 });
    let refusals = 0;
    replicas[0]!.onSubmit = (api, bundle) => {
      if (bundle.sequence === 2 && refusals < 3) {
        refusals += 1;
        api.admission(bundle, code);
      } else replicas[0]!.admit(api, bundle);
    };
    const names = ['a', 'b', 'c', 'd', 'e'];
    await Promise.all(names.map((name) => client.submit(text(name))));
    t.same(mine(log), names, code);
    t.equal(refusals, 3);
    t.equal(replicas[1]!.submitted.length, 0, 'nobody else was troubled');
    await client.close();
  }
});

t.test('a session that replicas will soon forget is not continued', async (t) => {
  const { log, replicas, events, connect } = await cluster(t);
  const client = await connect({ validBlocks: 10 });
  const before = client.session;
  await client.submit(text('a'));
  log.grow(8);
  await eventually('the client knows the head', () => client.head().height === log.height);
  await client.submit(text('b'));
  t.not(client.session, before);
  t.same(
    replicas[0]!.submitted.map(({ sequence }) => sequence),
    [1, 1],
  );
  t.ok(events.includes('session'));
});

t.test('the caller can choose the session and its first sequence number', async (t) => {
  const { replicas, connect } = await cluster(t);
  const client = await connect({ session: { id: 77, firstSequence: 1 } });
  await client.submit(text('a'));
  t.match(replicas[0]!.submitted[0], { session: 77, sequence: 1 });
  const late = await connect({ session: { id: 77, firstSequence: 1 } });
  t.equal(await codeOf(late.submit(text('b'))), 'sequence-passed', 'f+1 replicas say so, and none has a receipt');
  t.equal((await late.submit(text('c'))).height, 2, 'the session goes on behind it');
});

// ---- faults ---------------------------------------------------------------------------------------------------------

t.test('if the connection to the primary breaks, the bundles in flight go to the other replicas', async (t) => {
  const { log, replicas, events, connect } = await cluster(t);
  const client = await connect();
  replicas[0]!.onSubmit = () => {
    replicas[0]!.onSubmit = () => undefined;
    void replicas[0]!.stop();
  };
  const receipts = await Promise.all(['a', 'b', 'c'].map((name) => client.submit(text(name))));
  t.equal(receipts.length, 3);
  t.same(mine(log), ['a', 'b', 'c']);
  t.equal(replicas[3]!.submitted.length, 0, 'f+1 others are enough');
  log.view = 1;
  for (const replica of replicas) for (const api of replica.apis) api.send(replica.head());
  await eventually('the client learns view 1', () => events.includes('view 1'));
  t.equal(client.head().primary, replicas[1]!.name);
  const before = replicas[2]!.submitted.length;
  await client.submit(text('d'));
  t.equal(replicas[2]!.submitted.length, before, 'the new primary alone is asked');
  await replicas[0]!.start();
  await eventually(
    'the client has connected to the first replica',
    () => events.filter((event) => event === `connected ${replicas[0]!.name}`).length >= 1,
  );
});

t.test('a silent primary is bypassed', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect({ retryMs: 60 });
  replicas[0]!.onSubmit = () => undefined;
  await Promise.all(['a', 'b'].map((name) => client.submit(text(name))));
  t.same(mine(log), ['a', 'b']);
});

t.test('PACE-1: the oldest waiting bundle goes to f+1 others once, so that they time the primary', async (t) => {
  const { replicas, connect } = await cluster(t);
  const client = await connect({ escalateMs: 250 });
  await client.submit(text('quick'));
  replicas[0]!.onSubmit = () => undefined;
  void client.submit(text('slow')).catch(() => undefined);
  await eventually(
    'two backups have the bundle',
    () => replicas[1]!.submitted.length === 1 && replicas[2]!.submitted.length === 1,
  );
  t.equal(replicas[3]!.submitted.length, 0, 'f+1 are enough');
  t.equal(replicas[1]!.submitted[0]?.sequence, 2, 'and what is quick goes to nobody else');
  await client.close();
});

t.test('a retry spares the replicas that hold the bundle, and still repairs a silent loss', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect({ retryMs: 60 });
  await eventually('every replica has heard the client', () => replicas.every(({ heard }) => heard.length > 0));
  for (const replica of replicas)
    replica.onSubmit = (api, bundle) => {
      // The last replica receives the bundle at the second and third retries. Until then every mempool loses the
      // bundle.
      if (replica.id === 3 && replica.submitted.length === 2) replica.admit(api, bundle);
      else api.admission(bundle, 'pooled');
    };
  await client.submit(text('a'));
  await eventually('every replica gets a second submission', () =>
    replicas.every(({ submitted }) => submitted.length >= 2),
  );
  t.same(
    replicas.map(({ submitted }) => submitted.length),
    [2, 2, 2, 2],
  );
  t.equal(replicas[0]!.heard.filter(({ kind }) => kind === 'query-bundle').length, 1);
  t.same(mine(log), ['a']);
});

t.test('a bundle that the mempool reports as dropped is sent again without a retry', async (t) => {
  const { replicas, connect } = await cluster(t);
  const client = await connect();
  const primary = replicas[0]!;
  await eventually('the primary has heard the client', () => primary.heard.length > 0);
  primary.onSubmit = (api, bundle) => {
    if (primary.submitted.length > 1) return primary.admit(api, bundle);
    for (const code of ['pooled', 'sequence-gap'] as const) api.admission(bundle, code);
  };
  await client.submit(text('a'));
  t.same(
    replicas.map(({ submitted }) => submitted.length),
    [2, 0, 0, 0],
  );
});

t.test('if every receipt is slow, nothing is sent twice', async (t) => {
  const { replicas, connect } = await cluster(t);
  const client = await connect({ escalateMs: 20, retryMs: 60 });
  // Delay the answers until the client has checked its bundle twice. The network is only busy:
  // no replica withholds anything.
  const { onSubmit } = replicas[0]!;
  replicas[0]!.onSubmit = (...submitted) => void setTimeout(() => onSubmit(...submitted), 150);
  for (const name of ['a', 'b', 'c', 'd']) await client.submit(text(name));
  const before = replicas.map(({ submitted }) => submitted.length);
  for (const name of ['e', 'f', 'g']) await client.submit(text(name));
  t.strictSame(
    replicas.map(({ submitted }, i) => submitted.length - before[i]!),
    [3, 0, 0, 0],
  );
});

t.test('one replica cannot change the view that the client assumes', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect();
  const honest = replicas[2]!.head();
  replicas[2]!.onHead = (api) => api.send({ ...honest, view: asView(6), primary: asReplicaId(2) });
  await eventually('the third replica claims view 6', () => client.status()[2]?.claimedView === 6);
  t.equal(client.head().view, 0);
  await client.submit(text('a'));
  t.equal(replicas[2]!.submitted.length, 0);
  t.equal(mine(log).length, 1);
});

const liars: Readonly<Record<string, (honest: api.WireReceipt, log: Log) => api.WireReceipt>> = {
  'a certificate of 2f': (honest) => ({ ...honest, certificate: only(honest.certificate, 2) }),
  'a certificate of strangers': (honest) => ({
    ...honest,
    certificate: {
      ...honest.certificate,
      signatures: honest.certificate.signatures.map((each) => ({ ...each, signature: foreignKey.sign(text('no')) })),
    },
  }),
  'one signer three times': (honest) => ({
    ...honest,
    certificate: { ...honest.certificate, signatures: honest.certificate.signatures.map((_, __, all) => all[0]!) },
  }),
  'a certificate of prepares': (honest, log) => ({
    ...honest,
    certificate: certificate(log.blocks[honest.certificate.height - 1]!, 'prepare'),
  }),
  'a certificate of another block': (honest, log) => ({
    ...honest,
    certificate: certificate(block([foreignBundle(1)], { height: log.height })),
  }),
  'a block of its own making': (honest) => {
    const header = Uint8Array.from(honest.headerBytes);
    header[header.length - 1]! ^= 1;
    return { ...honest, headerBytes: header };
  },
  'another position': (honest) => ({ ...honest, firstTransaction: honest.firstTransaction + 1 }),
  'another proof': (honest) => ({ ...honest, proof: [...honest.proof, filled(1)] }),
  'another count': (honest) => ({ ...honest, transactionCount: honest.transactionCount + 1 }),
  'a receipt of another bundle': (honest, log) => ({
    ...log.receiptOf(log.blocks[0]!.bundles[0]!.digest)!,
    digest: honest.digest,
  }),
};

function only(whole: Certificate, signers: number): Certificate {
  return { ...whole, signatures: whole.signatures.slice(0, signers) };
}

t.test('a lying primary is detected and bypassed', async (t) => {
  for (const [lie, told] of Object.entries(liars)) {
    const { log, replicas, events, connect } = await cluster(t);
    log.grow(1);
    const client = await connect();
    replicas[0]!.changesReceipt = (honest) => told(honest, log);
    const receipt = await client.submitBundle([text('a'), text('b')]);
    t.ok(receipt.receipt(1).verify(), lie);
    t.ok(
      events.some((event) => event.startsWith(`suspected ${replicas[0]!.name} `)),
      `${lie}: ${events.join(', ')}`,
    );
    t.same(mine(log), ['a', 'b'], `${lie}: ordered once`);
    await client.close();
  }
});

t.test('the receipt of an earlier transaction with the same bytes is refused', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect();
  await client.submit(text('again'));
  replicas[0]!.changesReceipt = ({ digest }) => ({ ...log.receiptOf(log.blocks[0]!.bundles[0]!.digest)!, digest });
  t.equal((await client.submit(text('again'))).height, 2);
});

t.test('a forged head has no effect', async (t) => {
  const { log, replicas, events, connect } = await cluster(t);
  log.grow(2);
  const client = await connect();
  const forged = block([foreignBundle(1000)], { height: 1000 });
  const head = (signed: Certificate): api.Head => ({
    ...replicas[2]!.head(),
    height: asHeight(1000),
    certificate: signed,
  });
  replicas[2]!.onHead = (api) => api.send(head(only(certificate(forged), 2)));
  await eventually('the false certificate is suspected', () =>
    events.includes(`suspected ${replicas[2]!.name} head-certificate`),
  );
  t.equal(client.head().height, 2);
  t.ok(client.status()[2]?.suspected);
  replicas[3]!.onHead = (api) => api.send({ ...replicas[3]!.head(), primary: asReplicaId(3) });
  await eventually('the false primary is suspected', () =>
    events.includes(`suspected ${replicas[3]!.name} head-primary`),
  );
  t.equal((await client.submit(text('a'))).height, 3);
});

t.test('a refusal by one replica is not final: expired, passed, invalid', async (t) => {
  for (const code of ['expired', 'sequence-passed', 'bundle-invalid'] as const) {
    const { log, replicas, connect } = await cluster(t);
    const client = await connect();
    replicas[0]!.onSubmit = (api, bundle) =>
      api.admissions({ digest: bundle.digest, code, height: asHeight(1_000_000) });
    replicas[0]!.onQuery = (api, query) => replicas[0]!.deny(api, query, { height: asHeight(1_000_000) });
    t.ok((await client.submit(text('a'))).verify(), code);
    t.same(mine(log), ['a']);
    await client.close();
  }
});

t.test('a refusal by f+1 replicas is final', async (t) => {
  const { log, replicas, events, connect } = await cluster(t);
  const client = await connect({ bundleTransactionsMax: 1 });
  const session = client.session;
  for (const replica of replicas) {
    replica.onSubmit = (api, bundle) => {
      if (bundle.session !== session) replica.admit(api, bundle);
      else if (bundle.sequence === 1) api.admission(bundle, 'bundle-invalid');
    };
  }
  const lost = ['a', 'b', 'c'].map((name) => codeOf(client.submit(text(name))));
  t.same(await Promise.all(lost), ['bundle-invalid', 'session-ended', 'session-ended']);
  t.ok(events.includes('session'));
  t.equal((await client.submit(text('d'))).height, 1, 'under a new session it goes on');
  t.same(mine(log), ['d']);
});

t.test('an expired bundle is rejected only when its expiry is certain', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect({ validBlocks: 3, bundleTransactionsMax: 1 });
  const session = client.session;
  for (const replica of replicas) {
    replica.onSubmit = (api, bundle) => {
      if (bundle.session !== session) replica.admit(api, bundle);
    };
  }
  const codes = Promise.all(['a', 'b'].map((name) => codeOf(client.submit(text(name)))));
  await eventually('the primary gets a second submission', () => replicas[0]!.submitted.length >= 2);
  // One replica's false claim to have reached that height is not enough.
  log.grow(3);
  t.same(await codes, ['expired', 'session-ended']);
  await client.submit(text('c'));
  t.same(mine(log), ['c']);
});

/** Genuine answers that an attacker on the path could replay instead of the current ones. */
const replays: Readonly<Record<string, (query: api.QueryBundle, now: api.QueryAnswer) => Partial<api.QueryAnswer>>> = {
  'to the question of another day': ({ question }) => ({ question: Math.max(1, question - 1) }),
  'about another bundle': () => ({ digest: asHash(filled(1)) }),
  'of a replica that was not there yet': (_, { height }) => ({ height: asHeight(height - 1) }),
};

t.test('WIRE-28: old, foreign and early denials refuse nothing, and the receipt may still come', async (t) => {
  for (const [what, changes] of Object.entries(replays)) {
    const { log, replicas, connect } = await cluster(t);
    const client = await connect({ validBlocks: 3 });
    const asked = new Set<Replica>();
    for (const replica of replicas) {
      replica.answers = false;
      replica.onSubmit = (api, bundle) => {
        log.admit(bundle);
        for (const code of ['expired', 'sequence-passed'] as const)
          api.admissions({ digest: bundle.digest, code, height: asHeight(3) });
      };
      replica.onQuery = (api, query) => {
        asked.add(replica);
        const now = { ...replica.answerTo(query), height: asHeight(3) };
        for (let i = 0; i < 2; i++) replica.deny(api, query, { ...now, ...changes(query, now) });
      };
    }
    const submitted = client.submit(text('a'));
    await eventually('all four replicas are asked', () => asked.size === 4);
    log.grow(2);
    await eventually('the client knows block 3', () => client.head().height === 3);
    t.equal(client.pending.bundles, 1, `${what}: still open`);
    replicas[2]!.answers = true;
    for (const api of replicas[2]!.apis) {
      api.waiting.add(toHex(replicas[0]!.submitted[0]!.digest));
      replicas[2]!.tell(api);
    }
    t.ok((await submitted).verify(), what);
    await client.close();
  }
});

t.test('the answer of a lagging replica about an earlier session of this number is not final', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.grow(5);
  const client = await connect({ validBlocks: 3 });
  await eventually('the client knows block 5', () => client.head().height === 5);
  const asked: string[] = [];
  for (const replica of replicas) {
    replica.onSubmit = (api, { digest }) => api.admissions({ digest, code: 'sequence-passed', height: asHeight(4) });
    replica.onQuery = (api, query) => {
      asked.push(replica.name);
      replica.deny(api, query);
    };
  }
  const code = codeOf(client.submit(text('a')));
  await eventually('every replica is asked again', () =>
    replicas.every(({ name }) => asked.filter((each) => each === name).length > 1),
  );
  t.equal(client.pending.bundles, 1);
  log.grow(3);
  t.equal(await code, 'expired');
});

t.test('a replica that has pruned the blocks cannot deny that a bundle was ordered', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect({ validBlocks: 3 });
  for (const replica of replicas) {
    replica.onSubmit = () => undefined;
    replica.onQuery = (api, query) => replica.deny(api, query, { lowest: asHeight(replica.id === 0 ? 1 : 3) });
  }
  const code = codeOf(client.submit(text('a')));
  await eventually('the primary has the bundle', () => replicas[0]!.submitted.length >= 1);
  log.grow(3);
  t.equal(await code, 'outcome-unknown', 'though one replica, which may lie, has shown more');
});

t.test('a withheld receipt is fetched from other replicas', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect({ retryMs: 60 });
  replicas[0]!.answers = false;
  replicas[0]!.onQuery = (api, query) => replicas[0]!.deny(api, query);
  const receipt = await client.submit(text('once'));
  t.ok(receipt.verify());
  t.same(mine(log), ['once']);
  t.ok(replicas.slice(1).some(({ heard }) => heard.some(({ kind }) => kind === 'query-bundle')));
});

t.test('a retry after the answer was lost gets the stored reply', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect();
  replicas[0]!.answers = false;
  const submitted = client.submit(text('once'));
  await eventually('block 1 is decided', () => log.height === 1);
  replicas[0]!.dropAll();
  replicas[0]!.answers = true;
  t.equal((await submitted).height, 1);
  t.same(mine(log), ['once']);
});

t.test('garbage closes its connection, and has no other effect', async (t) => {
  const { replicas, events, connect } = await cluster(t);
  const client = await connect();
  for (const api of replicas[1]!.apis) api.socket.send(Uint8Array.of(1, 2, 3));
  await eventually('the sender of a malformed frame is disconnected', () =>
    events.some((event) => event.startsWith(`disconnected ${replicas[1]!.name} frame-malformed`)),
  );
  for (const api of replicas[2]!.apis) api.socket.send('text');
  await eventually('the third replica is disconnected', () =>
    events.some((event) => event.startsWith(`disconnected ${replicas[2]!.name}`)),
  );
  for (const api of replicas[3]!.apis) api.send({ kind: 'follow-end', code: 'reached', lowest: asHeight(1) });
  await eventually('the sender of unasked blocks is suspected', () =>
    events.includes(`suspected ${replicas[3]!.name} follow-unasked`),
  );
  t.ok((await client.submit(text('a'))).verify());
  await eventually('all connections are open again', () => client.status().every(({ state }) => state === 'open'));
});

t.test('close() with work in progress', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.automatic = false;
  const client = await connect({ bundlesInFlightMax: 1 });
  const codes = Promise.all(['a', 'b'].map((name) => codeOf(client.submit(text(name)))));
  await eventually('the bundle is in the mempool', () => log.mempool.length === 1);
  const waiting = codeOf(client.submit(text('c')));
  const accepted = codeOf(client.submit(text('d'), { wait: 'accepted' }));
  const stream = client.follow({ from: 1 });
  const next = codeOf(stream.next());
  await client.close();
  await client.close();
  t.same(await codes, ['closed', 'closed']);
  t.equal(await waiting, 'closed');
  t.equal(await accepted, 'closed');
  t.equal(await next, 'closed');
  t.equal(await codeOf(client.submit(text('e'))), 'closed');
  t.throws(() => client.follow({ from: 1 }), { code: 'closed' });
  await eventually('all connections have ended', () => replicas.every(({ apis }) => apis.size === 0));
});

// ---- following ------------------------------------------------------------------------------------------------------

t.test('follow covers any range of heights, and waits for future blocks', async (t) => {
  const { log, connect } = await cluster(t);
  log.grow(10);
  const client = await connect();
  const whole = await take(client.follow({ from: 'oldest', to: 10 }));
  t.same(heights(whole), range(1, 10));
  t.same(
    whole.flatMap(({ bundles }) => bundles!.flatMap((each) => each.transactions.map(textOf))),
    logOf(log),
  );
  t.same(heights(await take(client.follow({ from: 4, to: 6 }))), [4, 5, 6]);
  const headers = await take(client.follow({ from: 2, to: 3, headersOnly: true }));
  t.same(
    headers.map(({ bundles }) => bundles),
    [null, null],
  );
  t.same(
    headers.map(({ hash }) => toHex(hash)),
    log.blocks.slice(1, 3).map(({ hash }) => toHex(hash)),
  );
  await eventually('the client knows block 10', () => client.head().height === 10);
  const live = client.follow({ from: 'newest' });
  const first = await live.next();
  t.equal(first.value?.header.height, 10);
  const next = live.next();
  log.grow(1);
  t.equal((await next).value?.header.height, 11);
  t.same(await live.return(), { done: true, value: undefined });
  t.same(await live.next(), { done: true, value: undefined });
  t.throws(() => client.follow({ from: 0 }), { code: 'option-invalid' });
  t.throws(() => client.follow({ from: 5, to: 4 }), { code: 'option-invalid' });
});

t.test('blocks without a certificate wait for a later certificate, even beyond the end of the range', async (t) => {
  const { log, connect } = await cluster(t);
  log.uncertified = (height) => height % 4 !== 0;
  log.grow(12);
  const client = await connect();
  t.same(heights(await take(client.follow({ from: 2, to: 6 }))), range(2, 6));
  t.same(heights(await take(client.follow({ from: 'oldest', to: 12 }))), range(1, 12));
});

t.test('a consumer that comes back gets the blocks that waited for a far certificate', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.uncertified = (height) => height > 2 && height < 20;
  log.grow(20);
  const client = await connect({ followBlocksMax: 16 });
  const stream = client.follow({ from: 1, to: 20 });
  await eventually('a replica has sent 16 blocks', () =>
    replicas.some(({ apis }) => [...apis].some(({ follow }) => follow?.sent === 16)),
  );
  const asked = replicas.map(({ heard }) => heard.length);
  await eventually('every replica is polled three more times', () =>
    replicas.every(({ heard }, i) => heard.length >= asked[i]! + 3),
  );
  t.same(heights(await take(stream)), range(1, 20));
});

t.test('a consumer that stops is not sent more than it granted', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.grow(100);
  const client = await connect({ followBlocksMax: 16 });
  const stream = client.follow({ from: 1, to: 100 });
  const sent = () =>
    replicas.flatMap(({ apis }) => [...apis].map(({ follow }) => follow?.sent ?? 0)).reduce((a, b) => a + b, 0);
  await eventually('16 blocks are sent', () => sent() === 16);
  const asked = replicas.map(({ heard }) => heard.length);
  // The client keeps asking for heads, also on the stream's connection, but receives no more blocks.
  await eventually('every replica is polled three more times', () =>
    replicas.every(({ heard }, i) => heard.length >= asked[i]! + 3),
  );
  t.equal(sent(), 16);
  t.notOk(replicas.some(({ heard }) => heard.some(({ kind }) => kind === 'credit')));
  t.same(heights(await take(stream)), range(1, 100));
  t.notOk(
    client.status().some(({ suspected }) => suspected),
    'a slow consumer makes no replica suspect',
  );
});

t.test('if its connection breaks, a stream resumes at the next height', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.grow(40);
  const client = await connect({ followBlocksMax: 16 });
  const seen: number[] = [];
  for await (const { header } of client.follow({ from: 1, to: 40 })) {
    seen.push(header.height);
    if (header.height % 10 === 5)
      for (const replica of replicas) for (const api of replica.apis) if (api.follow !== null) api.socket.terminate();
  }
  t.same(seen, range(1, 40));
});

const source = (replicas: readonly Replica[]) =>
  replicas.find(({ apis }) => [...apis].some(({ follow }) => follow !== null));

t.test('a replica that withholds is noticed from the heads of the others, and replaced', async (t) => {
  const { log, replicas, events, connect } = await cluster(t);
  log.grow(5);
  const client = await connect({ withholdMs: 100 });
  const stream = client.follow({ from: 1, to: 20 });
  for (const height of range(1, 5)) t.equal((await stream.next()).value?.header.height, height);
  const silent = source(replicas)!;
  silent.withholdsAbove = 5;
  log.grow(15);
  t.same(heights(await take(stream)), range(6, 20));
  t.ok(events.includes(`suspected ${silent.name} withholding`));
});

t.test('a stream begins although every handshake takes longer than `withholdMs`', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.grow(2);
  const client = await connect({ withholdMs: 100 });
  for (const replica of replicas) replica.greetsAfterMs = 250;
  t.same(heights(await take(client.follow({ from: 1, to: 2 }))), [1, 2]);
});

t.test('if a replica does not answer the connection of a stream, the client tries another', async (t) => {
  const { log, replicas, events, connect } = await cluster(t);
  log.grow(20);
  const client = await connect({ withholdMs: 100 });
  await eventually('every replica claims block 20', () =>
    client.status().every(({ claimedHeight }) => claimedHeight === 20),
  );
  // Backups are asked first; the client's own connections to them stay.
  for (const replica of replicas.slice(1, 3)) replica.greets = false;
  const begun = performance.now();
  t.same(heights(await take(client.follow({ from: 1, to: 20 }))), range(1, 20));
  const ms = performance.now() - begun;
  t.ok(ms < 5_000, `${ms} ms: not after the time that a handshake may take`);
  t.notOk(
    events.some((event) => event.startsWith('suspected')),
    'that is no lie',
  );
  t.ok(client.status().every(({ state }) => state === 'open'));
});

t.test('a replica that falls silent in a stream is replaced, without a gap or a duplicate', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  // When the stream stops, some blocks have been sent but not proved.
  log.uncertified = (height) => height % 4 !== 0;
  log.grow(20);
  const client = await connect({ silenceMsMax: 300 });
  await eventually('every replica claims block 20', () =>
    client.status().every(({ claimedHeight }) => claimedHeight === 20),
  );
  for (const [id, height] of [
    [1, 6],
    [2, 11],
    [3, 20],
  ] as const)
    replicas[id]!.silentAbove = height;
  const stream = client.follow({ from: 1 });
  const seen: number[] = [];
  while (seen.length < 20) seen.push(...heights([(await stream.next()).value!]));
  t.same(seen, range(1, 20));
  t.same(
    replicas.map(({ fellSilent }) => fellSilent > 0),
    [false, true, true, true],
    'each of them in its turn',
  );
  log.grow(4);
  t.same(heights(await take(stream, 4)), range(21, 24), 'noticed at the head as well, where nothing is withheld');
});

t.test('a stream survives if its last source falls silent', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.uncertified = (height) => height < 4;
  log.grow(4);
  for (const replica of replicas) replica.silentAbove = 0;
  const next = (await connect({ silenceMsMax: 300, withholdMs: 60_000 })).follow({ from: 1 }).next();
  await eventually('a replica is asked again', () => replicas.some(({ fellSilent }) => fellSilent > 1));
  for (const replica of replicas) replica.silentAbove = Number.POSITIVE_INFINITY;
  t.equal((await next).value?.header.height, 1);
});

const streamLies: Readonly<Record<string, (honest: api.StreamedBlock, made: Block) => api.StreamedBlock>> = {
  'a body changed': (honest) => ({
    ...honest,
    bundles: honest.bundles!.map(({ signature }) => ({ payload: foreignBundle(9).payload, signature })),
  }),
  'a body left out': (honest) => ({ ...honest, bundles: null }),
  'a certificate of 2f': (honest) => ({ ...honest, certificate: only(honest.certificate!, 2) }),
  'a fork': (_, made) => {
    const forked = block([foreignBundle(7)], { height: made.header.height, parent: asHash(filled(3)) });
    const { payload, signature } = forked.bundles[0]!;
    return { headerBytes: forked.headerBytes, bundles: [{ payload, signature }], certificate: certificate(forked) };
  },
  'a first block that is not on the genesis block': (honest, made) => {
    const foreign = block(made.bundles, { height: 1, parent: asHash(filled(3)) });
    return { ...honest, headerBytes: foreign.headerBytes, certificate: certificate(foreign) };
  },
  'a gap': (honest, made) => {
    const later = block(made.bundles, { height: made.header.height + 1, parent: made.hash });
    return { ...honest, headerBytes: later.headerBytes, certificate: certificate(later) };
  },
};

t.test('a replica that lies in a stream is replaced, and no false block is delivered', async (t) => {
  for (const [lie, told] of Object.entries(streamLies)) {
    const { log, replicas, events, connect } = await cluster(t);
    log.grow(9);
    const at = lie.startsWith('a first block') ? 1 : 5;
    const client = await connect();
    for (const replica of replicas.slice(0, 3))
      replica.changesBlock = (honest, made) => (made.header.height === at ? told(honest, made) : honest);
    // A quorum signs this fork, so only the parent hashes reveal it.
    // Three of four replicas lie, and the client finds the fourth.
    const blocks = await take(client.follow({ from: 1, to: 9 }));
    t.same(
      blocks.map(({ hash }) => toHex(hash)),
      log.blocks.map(({ hash }) => toHex(hash)),
      lie,
    );
    t.ok(
      blocks.every(({ bundles }) => bundles !== null),
      lie,
    );
    t.ok(events.some((event) => event.startsWith('suspected')) || source(replicas) === undefined, lie);
    await client.close();
  }
});

t.test('pruned blocks are fetched from another replica; if all have pruned them, follow fails', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.grow(12);
  for (const replica of replicas.slice(0, 3)) replica.lowest = 7;
  const client = await connect();
  await eventually('every replica claims block 12', () =>
    client.status().every(({ claimedHeight }) => claimedHeight === 12),
  );
  t.same(heights(await take(client.follow({ from: 3, to: 12 }))), range(3, 12));
  replicas[3]!.lowest = 5;
  const error = await take(client.follow({ from: 3 })).catch((error: unknown) => error);
  t.ok(error instanceof ClientError);
  t.match(error, { code: 'pruned', details: { height: 3, lowest: 5 } });
  await eventually('the fourth replica says that its log begins at block 5', () => client.status()[3]?.lowest === 5);
  t.same(heights(await take(client.follow({ from: 'oldest', to: 12 }))), range(5, 12));
});

t.test('one replica cannot move the start of a stream past the blocks that others offer', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  log.grow(12);
  for (const replica of replicas) replica.lowest = 3;
  const liar = replicas[1]!;
  liar.lowest = 11;
  liar.onHead = (api) => api.send({ ...liar.head(), lowest: asHeight(1) });
  const client = await connect();
  await eventually('every replica claims block 12', () =>
    client.status().every(({ claimedHeight }) => claimedHeight === 12),
  );
  t.same(heights(await take(client.follow({ from: 'oldest', to: 12 }))), range(3, 12));
  t.throws(() => client.follow({ from: 3, source: 'nobody' }), { code: 'option-invalid' });
});

t.test('after f+1 refusals by the application, the client goes on in a new session', async (t) => {
  const { replicas, connect } = await cluster(t);
  const client = await connect({ retryMs: 20 });
  const { session } = client;
  for (const replica of replicas)
    replica.onSubmit = (api, bundle) =>
      bundle.session === session ? api.admission(bundle, 'app-refused') : replica.admit(api, bundle);
  t.equal(await codeOf(client.submit(text('a'))), 'app-refused');
  t.match(await client.submit(text('b')), { height: 1 });
  t.not(client.session, session);
});

t.test('an outbox fails after f+1 refusals, and never signs the refused transaction again', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const outbox = new Outbox(await connect({ retryMs: 20 }), new FileStorage(`${testdir(t)}/outbox`));
  for (const replica of replicas) replica.onSubmit = () => {};
  const liar = replicas[0]!;
  liar.onSubmit = (api, bundle) => api.admission(bundle, 'app-refused');
  const first = outbox.submit('a', text('a'));
  await eventually('the liar gets a fifth submission', () => liar.submitted.length > 4);
  log.order([liar.submitted[0]!]);
  t.match(await first, { height: 1 }, 'one replica counts once');
  replicas[1]!.onSubmit = liar.onSubmit;
  for (const _ of range(1, 2)) t.equal(await codeOf(outbox.submit('b', text('b'))), 'app-refused');
  log.order([liar.submitted.at(-1)!]);
  t.match(await outbox.submit('b', text('b')), { height: 2 }, 'a faulty primary has ordered it after all');
  t.equal(new Set(liar.submitted.map(({ digest }) => toHex(digest))).size, 2);
});

t.test('[SES-9] outbox, find and `after` never guess', async (t) => {
  const { log, replicas, connect } = await cluster(t);
  const client = await connect({ validBlocks: 3 });
  const sent = client.prepare(text('a'));
  const unsent = client.prepare(text('a'));
  await client.send(sent);
  t.same(await client.find(unsent.digest, unsent), { status: 'pending' });
  const file = new FileStorage(`${testdir(t)}/outbox`);
  const outbox = new Outbox(client, {
    get: (key) => file.get(key),
    putIfAbsent: async (key, value) => (key.startsWith('done') ? value : file.putIfAbsent(key, value)),
  });
  await outbox.submit('b', text('b'));
  t.equal(await codeOf(outbox.submit('b', text('c'))), 'outbox-id-reused');
  log.grow(4);
  await eventually('the client knows block 6', () => client.head().height === 6);
  replicas[1]!.lowest = 6;
  t.same(await client.find(sent.digest, sent), { status: 'ordered', height: 1, index: 0 });
  t.same(await client.find(unsent.digest, unsent), { status: 'never' });
  t.equal(await codeOf(client.find(sent.digest, { ...sent, signedAt: '1' as never })), 'option-invalid');
  const resume = (hash: Bytes) => take(client.follow({ after: { height: 1, hash }, to: 3 }));
  t.same(heights(await resume(log.blocks[0]!.hash)), [2, 3]);
  t.equal(await codeOf(resume(filled(1))), 'history-fork');
  for (const replica of replicas) replica.lowest = 3;
  t.equal(await codeOf(outbox.submit('b', text('b'))), 'outcome-unknown');
  t.same(mine(log), ['a', 'b']);
});
