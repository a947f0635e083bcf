// The auction house on a permissioned network, for users who reach one node: from a page of another site, after
// restarts, and through a liar. SYNOD_SCREENSHOTS names a folder for pictures of the explorer.
// Suite: wide.

import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import axe from 'axe-core';
import { buildSync } from 'esbuild';
import t from 'tap';
import { demoUsers } from '../../../apps/examples/auction/ledger.ts';
import { unwrapOrThrow } from '../../../cli/shared/errors.ts';
import { findNetwork } from '../../../cli/shared/network.ts';
import { dropEpochs, LedgerClient, verifyOutcomeProof, verifyProof, verifyReceipt } from '../../../client/index.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { loadConfig } from '../../../daemon/config.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { nodeIdOf } from '../../../daemon/remote/node-connection.ts';
import { RemoteNodes } from '../../../daemon/remote/remote-nodes.ts';
import { HighWaterMarks } from '../../../hosting/execution/certified.ts';
import { AppPeers } from '../../../hosting/execution/peers.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { noOpTransaction } from '../../../protocol/engine/no-op.ts';
import { launchBrowser } from '../../support/browser.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { Program } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

t.test('outcomes', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const at = (path: string) => join(net.dir, path);
  const names = [0, 1, 2, 3].map((i) => `node-${i}`);
  const app = modulePath('apps/examples/auction/ledger.ts');
  await net.init({ app, parameters: { viewTimeoutMs: 5_000 } });
  for (const name of names) {
    const config = net.config(name);
    const closed = { reading: 'closed', http: { ...config.http, names: ['localhost'] } };
    if (name === 'node-1') writeFileSync(at(`net/${name}/config.json`), JSON.stringify({ ...config, ...closed }));
  }
  const created = await net.synod('node', 'token', 'create', 'shop', 'net/node-1', '--role', 'submit,read');
  const token = /synod_\S+/.exec(created.stdout)![0];
  writeFileSync(at('net/tokens'), `${net.api('node-1')} ${token}\n`, { mode: 0o600 });
  for (const name of names) net.start(name, '--app', app);
  const url = net.api('node-1');
  const genesis = readFileSync(at('net/genesis.json'));
  const ledger = new LedgerClient({ genesis, url, token, timeoutMs: 180_000 });
  const seller = demoUsers[0]!;
  const buyer = demoUsers[1]!;
  const bid = (amount: number, serial: number) =>
    buyer.sign(
      ledger.chainId,
      { op: 'bid', lot: 'vase', amount },
      { id: `${serial}`, expires: Date.now() + 1_800_000 },
    );
  const unripe = (id: number) => buyer.sign(ledger.chainId, {}, { id: `${id}`, expires: 2 ** 50 });
  const paid = bid(5, 0);
  const refused = bid(2e6, 1);
  const hashOf = (bytes: Uint8Array) => toHex(native.sha256(bytes));
  const call = async (path: string, transactions?: Uint8Array[]) => {
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
    const body = transactions && JSON.stringify({ encoding: 'hex', transactions: transactions.map(toHex) });
    return JSON.parse(
      await (await fetch(`${url}/v1/${path}`, { headers, ...(body && { method: 'POST', body }) })).text(),
    );
  };
  const serve = async (listener: RequestListener) => {
    const server = createServer(listener).listen(0, '127.0.0.1');
    t.teardown(() => void server.close().closeAllConnections());
    await once(server, 'listening');
    return (server.address() as AddressInfo).port;
  };
  const browser = await launchBrowser();
  t.teardown(() => browser.close());
  const page = await browser.newPage({ viewport: { width: 1100, height: 800 } });
  page.setDefaultTimeout(120_000);
  const faults: string[] = [];
  page.on('pageerror', (error) => faults.push(String(error)));
  const openLot = async (lot: string, ms: number) =>
    ledger.as(seller).send({ op: 'open', lot, endsAt: Date.now() + ms });
  await openLot('vase', 1e9);

  await t.test('[HTTP-2] a page of a named site submits and proves through one node', async (t) => {
    const sdk = buildSync({
      entryPoints: [modulePath('client/index.ts')],
      bundle: true,
      globalName: 'sdk',
      write: false,
    });
    const port = await serve((_, response) =>
      response.setHeader('content-type', 'text/html').end('<title>Shop</title>'),
    );
    const submitFrom = async (host: string, timeoutMs: number) => {
      await page.goto(`http://${host}:${port}/`);
      await page.addScriptTag({ content: sdk.outputFiles[0]!.text });
      const request = `{ ...${JSON.stringify({ url, token, timeoutMs })}, genesis: Uint8Array.from([${[...genesis]}]) }`;
      return page.evaluate(
        `new sdk.LedgerClient(${request}).submit(Uint8Array.from([${paid}])).then(({ status, value, error }) => ({ status, value, code: error?.code }))`,
      );
    };
    t.match(await submitFrom('127.0.0.1', 120_000), { status: 'unknown', code: 'origin-refused' });
    t.match(await submitFrom('localhost', 120_000), { status: 'applied', value: { left: 999_995 } });
    await t.rejects(new LedgerClient({ genesis, url }).value('a'), /token-missing/);
  });

  await t.test('[OUT-1] a no-op shifts no result, and a copy has the outcome of the original', async (t) => {
    const batch = [noOpTransaction(), refused, paid];
    const { error, height, proof, unproven } = await call('transactions?wait=outcome', batch);
    t.equal(error.code, 'outcome-missing');
    const { results } = await call(`results/${height}`);
    t.same(
      proof.receipts.map(({ index }: { index: number }) => results[index]),
      [null, { refused: 'no-funds' }, { refused: 'id-used' }],
    );
    t.same(unproven, [
      { index: 0, reason: 'unknown', location: `/v1/outcomes/${hashOf(noOpTransaction())}?height=${height}` },
    ]);
    t.has(await verifyProof(JSON.stringify(proof), genesis), { kind: 'submission' });
    t.match(proof.outcomes, [{ outcomes: [{ refused: 'no-funds' }] }, { outcomes: [{ height: height - 1 }] }]);
    t.match(verifyOutcomeProof(JSON.stringify(proof.outcomes[1]), genesis, paid), { status: 'applied' });
    const early = unripe(9);
    const { height: orderedAt } = await call('transactions', [early]);
    await t.rejects(ledger.outcome(early, { height: orderedAt }), {
      code: 'no-outcome',
      details: { because: 'uncertified: too-early' },
    });
  });

  await t.test('[APP-33] a submission subscribes, and a member pushes what it has stored', async (t) => {
    const subscriptions = async () => {
      const text = await (await fetch(`${net.api('node-0')}/metrics`)).text();
      return Number(/^synod_client_frames_total{.*"follow-app".*} (\d+)/m.exec(text)?.[1] ?? 0);
    };
    // No user has been at node-2, so it has no subscription yet.
    const before = await subscriptions();
    const submit = async (serial: number) => {
      const headers = { 'content-type': 'application/octet-stream' };
      const request = { method: 'POST', headers, body: unripe(1_000 + serial) };
      const answer = await (await fetch(`${net.api('node-2')}/v1/transactions?timeout=60000`, request)).text();
      return JSON.parse(answer).height ?? Promise.reject(new Error(answer));
    };
    let serial = 0;
    let height = 0;
    await eventually('node-2 subscribes', async () => {
      height = await submit(serial++);
      return (await subscriptions()) > before;
    });

    const ending = new AbortController();
    t.teardown(() => ending.abort());
    const config = unwrapOrThrow(loadConfig(at('net/node-2/config.json')));
    const { epochs } = findNetwork({ network: at('net') });
    const peers = new AppPeers(RemoteNodes.fromConfig(config, epochs, SecretKey.generate, ending.signal));
    const member = nodeIdOf(peers.nodes.all.find(({ name }) => name === 'node-0')!);
    await eventually(
      'node-0 answers over a connection',
      async () => (await peers.requestStatement(member, height)) !== null,
    );
    peers.subscribeToStatements(height);
    await peers.awaitPushedStatement(member, height);
    height = await submit(serial);
    t.match(await peers.awaitPushedStatement(member, height), { height });
    const stored = new HighWaterMarks(unwrapOrThrow(loadConfig(at('net/node-0/config.json'))).dataDir, epochs).all;
    t.ok(stored.some((highWaterMark) => highWaterMark.height >= height));
  });

  await t.test('[OUT-5] a timer runs on a quiet chain, and a stream resumes without a gap', async (t) => {
    await openLot('soon', 4_000);
    const seen = [];
    for await (const outcome of ledger.outcomes()) if (seen.push(outcome) === 2) break;
    for await (const outcome of ledger.outcomes({ from: 2 }))
      if (seen.push(outcome) && outcome.status && seen.length === 4) break;
    t.same(
      seen.map(({ number }) => number),
      [0, 1, 2, 3],
    );
    // A slow machine may have missed the deadline.
    if (seen[3]?.status === 'refused') await openLot('later', 30_000);
    for await (const { timer } of ledger.outcomes({ from: 4 })) if (timer) break;
  });

  await t.test('[WIRE-40] after an epoch and restarts, the new members prove the old outcomes', async (t) => {
    const operators = names.slice(0, 3).map((name) => `net/operators/${name}.key`);
    await net.submit('node-0', await net.change('node-0', operators, ['change', 'param', 'set', 'window=4']));
    for (const name of names) await net.stop(name);
    for (const name of names) net.start(name, '--app', app);
    const outcome = await ledger.outcome(hashOf(refused));
    t.match(outcome, { refused: 'no-funds', provedAt: { epoch: 1 } });
    t.match(await call(`explain/${hashOf(refused)}`), { index: 1, words: /refused it: no-funds/ });
    t.match(await call(`outcomes/${hashOf(paid)}?epoch=1`), { outcomes: [{ value: {} }], epochs: { length: 0 } });

    writeFileSync(at('bid'), bid(1, 2));
    const submit = ['submit', '--network', 'net/genesis.json', '--key', 'net/client.key', '--timeout', '120s'];
    const submitted = await net.synod(...submit, '--file', 'bid', '--wait', 'outcome', '--receipt', 'bid.json');
    t.match(submitted, { code: 1, stdout: /refused "outbid"/, stderr: /outcome-refused/ });
    const verify = (file: string) => net.synod('verify', file, '--network', 'net/genesis.json');
    t.match(await verify('bid.json'), { code: 0, stdout: /^proved: .* refused "outbid"/ });
    writeFileSync(at('bid.json'), readFileSync(at('bid.json'), 'utf8').replace('"refused": "outbid"', '"value": 1'));
    t.match(await verify('bid.json'), { code: 3, stderr: /outcome-unproven/ });

    const [full, lean] = [await call('transactions', [paid]), await call('transactions?epoch=1', [paid])].map(
      ({ proof }) => JSON.stringify(proof.receipts[0]),
    );
    t.ok(verifyReceipt(full!.padEnd(3 << 20), genesis), 'at the size of 1,500 epochs');
    for (const text of [lean!, dropEpochs(full!)]) {
      t.throws(() => verifyReceipt(text, genesis), { code: 'receipt-invalid' });
      t.ok(text.length < full!.length && verifyReceipt(text, genesis, { epochs: ledger.epochs }));
    }
  });

  // The liar passes everything on, but changes the path or the answer.
  let lie = { path: (path: string) => path, text: (text: string) => text };
  const honest = lie;
  const liar = `http://127.0.0.1:${await serve(
    async ({ url: path = '', headers: { authorization = '' } }, response) => {
      const answer = await fetch(url + lie.path(path), { headers: { authorization } });
      const type = answer.headers.get('content-type') ?? '';
      const body = Buffer.from(await answer.arrayBuffer());
      response
        .writeHead(answer.status, { 'content-type': type })
        .end(type.includes('json') ? lie.text(`${body}`) : body);
    },
  )}`;
  const hex = (text: string) => Buffer.from(text).toString('hex');
  const inText = (from: string, to: string) => ({ ...honest, text: (text: string) => text.replaceAll(from, to) });
  const inPath = (from: string, to: string) => ({ ...honest, path: (path: string) => path.replace(from, to) });

  await t.test('[OUT-2] a liar cannot make the SDK believe a false outcome, event or value', async (t) => {
    const client = new LedgerClient({ genesis, url: liar, token });
    const money = () => client.value(`money/${buyer.id}`);
    for (const [each, ask, code] of [
      [
        inText(hex('"refused":"no-funds"'), hex('"value":"no-funds"')),
        () => client.outcome(refused),
        'outcome-unproven',
      ],
      [inText(hex('"amount":5'), hex('"amount":9')), () => client.outcome(paid), 'outcome-unproven'],
      [inPath(hashOf(refused), hashOf(paid)), () => client.outcome(refused), 'outcome-unproven'],
      [inPath('data=30', 'data=31'), () => client.outcomes().next(), 'outcome-unproven'],
      [inText(hex('999995'), hex('999999')), money, 'value-unproven'],
      [inPath(hex(buyer.id), hex(seller.id)), money, 'value-unproven'],
      [inText('"height":', '"height":1'), money, 'state-uncertified'],
    ] as const) {
      lie = each;
      await t.rejects(ask() as Promise<unknown>, { code });
    }
    lie = honest;
    t.match(await money(), { value: 999_995 });
  });

  await t.test('the explorer', async (t) => {
    const { height } = await ledger.outcome(refused);
    const sheet = (name: string, text: RegExp) =>
      page.locator(`section[aria-label="${name}"]`, { hasText: text }).waitFor();
    const search = async (text: string) => {
      await page.getByLabel('Search for').fill(text);
      await page.keyboard.press('Enter');
    };
    const inspect = async (name: string) => {
      const { SYNOD_SCREENSHOTS: folder } = process.env;
      if (folder) await page.screenshot({ path: join(folder, `explorer-${name}.png`), fullPage: true });
      await page.evaluate(axe.source);
      const violations = await page.evaluate<axe.Result[]>('axe.run().then((result) => result.violations)');
      t.same(
        violations.map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`),
        [],
        `${name}: accessible`,
      );
      t.ok(await page.evaluate('document.documentElement.scrollWidth <= innerWidth'), `${name}: fits the width`);
    };
    const saved = async (section: string, words: RegExp) => {
      const download = page.waitForEvent('download');
      await page.locator(`section[aria-label="${section}"]`).getByRole('button', { name: 'Save' }).click();
      const file = await (await download).path();
      t.match(await net.synod('verify', file, '--network', 'net/genesis.json'), { code: 0, stdout: words });
    };
    const signIn = async (base: string) => {
      await page.goto(`${base}/#explorer`);
      await page.getByLabel('Token').fill(token);
      await page.keyboard.press('Enter');
      await sheet('Blocks', /Proved in this browser/);
    };
    await signIn(url);
    await inspect('home');
    await search(String(height));
    await sheet('3 transactions', /Proved.*refused: no-funds.*no outcome here.*the node claims: refused: id-used/);
    await inspect('block');
    await saved('Block', new RegExp(`blocks ${height} to`));
    await page.getByRole('link', { name: 'Number 2' }).click();
    await sheet('Outcome', /Proved.*A copy, which had no effect.*only once, in block \d+/);
    await inspect('copy');
    await saved('Order', /is number 2 in block/);
    const [{ position }] = (await call(`deliver?from=${height}`)).transactions;
    await search(position);
    await sheet('Order', new RegExp(`${position}.*number 1 in`, 's'));
    await search(position.replace(/.{16}$/, '0'.repeat(16)));
    await page.getByText('position is of another chain').waitFor();
    await page.emulateMedia({ colorScheme: 'dark' });
    await page.setViewportSize({ width: 360, height: 740 });
    await search(hashOf(refused));
    await sheet('Outcome', /Proved.*Refused: no-funds/);
    await inspect('phone');
    await saved('Outcome', /refused "no-funds"/);
    await search(`money/${buyer.id}`);
    await sheet('State', /999995/);
    await saved('State', /holds 999995/);
    await search('epoch 1');
    await sheet('Epoch', /window/);
    await inspect('epoch');

    await signIn(liar);
    for (const [each, text] of [
      [inText(hex('"refused":"no-funds"'), hex('"value":"no-funds"')), hashOf(refused)],
      [inText(hex('"amount":2000000'), hex('"amount":2000001')), String(height)],
      [inPath(`blocks/${height - 1}`, `blocks/${height}`), String(height - 1)],
      [inPath(hashOf(refused), hashOf(paid)), `transaction ${hashOf(refused)}`],
      [inText(hex('999995'), hex('999999')), `money/${buyer.id}`],
    ] as const) {
      lie = honest;
      await search('epoch 0');
      await sheet('Epoch', /genesis/);
      lie = each;
      await search(text);
      await page.getByRole('heading', { name: 'Not proved' }).waitFor();
      t.equal(await page.locator('.proved').count(), 0);
    }
    await inspect('lie');
    lie = honest;
    const other = Buffer.from(`${genesis}`.replace('node-3', 'node-9'));
    await page
      .getByLabel('Your genesis')
      .setInputFiles({ name: 'genesis.json', mimeType: 'text/plain', buffer: other });
    await page.getByText('this server shows another chain').waitFor();

    const own = new Program(['console', '--network', 'net'], { cwd: net.dir });
    t.teardown(() => own.end());
    await own.printed('#console');
    await page.goto(`${/http\S+(?=#)/.exec(own.stdout)}#explorer/transaction/${hashOf(refused)}`);
    // The console gives the members two seconds, which a busy machine may miss.
    page.setDefaultTimeout(30_000);
    await eventually('the console shows the outcome', () =>
      sheet('Outcome', /Proved.*Refused: no-funds/).then(
        () => true,
        () => page.reload().then(() => false),
      ),
    );
    t.same(faults, []);
  });
});
