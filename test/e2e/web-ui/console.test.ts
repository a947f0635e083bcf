// The console in Chromium, served by a replica of a real network. SYNOD_SCREENSHOTS names a folder for overviews.
// Suite: wide.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import axe from 'axe-core';
import type { Response as Download } from 'playwright-core';
import t from 'tap';
import type { NetworkOverview, Update } from '../../../daemon/inspect/reports/feed.ts';
import { launchBrowser } from '../../support/browser.ts';
import { PATIENCE_MS } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

t.test('the console of a network', async (t) => {
  const net = new EpochNet(t, testdir(t));
  await net.init({ parameters: { viewTimeoutMs: 5_000 } });
  const names = ['node-0', 'node-1', 'node-2', 'node-3'];
  for (const name of names) net.start(name);
  const browser = await launchBrowser();
  t.teardown(() => browser.close());
  await net.inEpoch(0, names);
  const url = net.api('node-0');
  const signal = (name: string, what: NodeJS.Signals) => net.nodes.get(name)!.child.kill(what);
  const submit = async (body: string, query = 'timeout=60000') => {
    const headers = { 'content-type': 'application/octet-stream' };
    const response = await fetch(`${url}/v1/transactions?${query}`, { method: 'POST', headers, body });
    return (await response.json()) as { bundle: string; proof: { receipts: object[] } };
  };

  const page = await browser.newPage({ viewport: { width: 1360, height: 900 } });
  page.setDefaultTimeout(PATIENCE_MS);
  // The first listener starts the interception of file dialogs in the background.
  // A key press could overtake a later start.
  page.on('filechooser', () => {});
  const faults: string[] = [];
  const downloads: Download[] = [];
  page.on('pageerror', (error) => faults.push(String(error)));
  page.on('response', (response) => response.url().includes('/v1/') || downloads.push(response));
  await page.exposeFunction('violated', (what: string) => faults.push(what));
  await page.addInitScript(`addEventListener('securitypolicyviolation', (event) => violated(event.violatedDirective))`);
  const card = (name: string) => page.locator(`section[aria-label="${name}"]`);
  const shows = (name: string, text: string | RegExp) => card(name).filter({ hasText: text }).waitFor();
  const headline = (text: RegExp) => page.locator('h1', { hasText: text }).waitFor();
  const inspect = async (name: string) => {
    const { SYNOD_SCREENSHOTS: folder } = process.env;
    if (folder) await page.screenshot({ path: join(folder, `${name}.png`), fullPage: true });
    const violations = await page.evaluate<axe.Result[]>('axe.run().then((result) => result.violations)');
    t.same(
      violations.map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`),
      [],
      `${name}: accessible`,
    );
    t.ok(await page.evaluate('document.documentElement.scrollWidth <= innerWidth'), `${name}: fits the width`);
  };

  step(t, 'a healthy network has a small first view');
  t.match((await page.goto(url))?.headers()['content-security-policy'], /default-src 'none'/);
  await headline(/^(Healthy|Idle): node-0 is ready/);
  await page.locator('.headline .more', { hasText: '4 of 4 vote' }).waitFor();
  await page.getByText('served by node-0, which you must trust').waitFor();
  t.equal(
    await page
      .locator('.network')
      .getByText(/^(–|None|No \w+ .*)$/)
      .count(),
    0,
    'nothing says "nothing"',
  );
  let bytes = 0;
  for (const download of downloads.filter((each) => each.request().resourceType() !== 'other'))
    bytes += gzipSync(await download.body()).length;
  t.ok(bytes < 150_000, `the first view has ${bytes} bytes compressed`);
  const firstFiles = downloads.length;
  await page.evaluate(axe.source);

  step(t, 'a user follows a transaction, and checks its receipt by keyboard');
  const { bundle, proof } = await submit('pay 5 to bob');
  await page.getByRole('img', { name: /Blocks up to \d/ }).waitFor();
  await page.getByRole('button', { name: '15 s' }).click();
  await page.getByRole('img', { name: /Time axis of 15 s/ }).waitFor();

  // The keyboard leads past the other three buttons to the digest, and then to the receipt.
  for (let i = 0; i < 4; i++) await page.keyboard.press('Tab');
  await page.keyboard.type(bundle.slice(0, 2));
  await shows('Follow a transaction', 'A digest has 64');
  await page.keyboard.insertText(bundle.slice(2));
  await shows('Follow a transaction', /Committed by node-.*Decided in block \d+, says node-0.*Not confirmed/);
  const file = (text: string) => ({ name: 'file.json', mimeType: 'application/json', buffer: Buffer.from(text) });
  const choosing = page.waitForEvent('filechooser');
  for (let i = 0; i < 2; i++) await page.keyboard.press('Tab'); // past the link to the outcome
  await page.keyboard.press('Space');
  const chooser = await choosing;
  await chooser.setFiles(file(JSON.stringify(proof)));
  await shows('Check a proof', /Proved: .*the server's genesis/);
  t.ok(downloads.length > firstFiles, 'the verifier loads on first use');
  await inspect('light');

  step(t, 'a wrong genesis document or a changed receipt proves nothing');
  const genesis = readFileSync(join(net.dir, 'net/genesis.json'), 'utf8');
  await page.getByLabel('Your genesis').setInputFiles(file(genesis.replace('node-3', 'node-9')));
  await shows('Check a proof', /Not proved.*against your genesis/);
  await page.getByLabel('Your genesis').setInputFiles(file(genesis));
  await shows('Check a proof', /Proved: .*against your genesis/);
  await chooser.setFiles(file(JSON.stringify({ ...proof.receipts[0], transaction: btoa('pay 9 to bob') })));
  await shows('Check a proof', 'Not proved [receipt-range]');

  step(t, 'two members die, and one returns');
  signal('node-3', 'SIGKILL');
  await shows('node-3', 'does not answer');
  await page.getByText('no more may fail').last().waitFor();
  signal('node-2', 'SIGKILL');
  await headline(/2 of 4/);
  await page.getByText('2 of 4 answer, a quorum is 3: 1 too few').waitFor();
  await page.getByLabel('Digest').fill((await submit('stuck', 'wait=accepted')).bundle);
  await shows('Follow a transaction', /Why not yet.*no-quorum/);
  await page.getByRole('button', { name: 'light and dark' }).click();
  t.equal(await page.evaluate('getComputedStyle(document.body).colorScheme'), 'dark');
  await inspect('dark');
  net.start('node-2');
  await shows('Follow a transaction', /Decided in block \d/);
  await shows('Incidents at node-0', /node-3/);

  step(t, 'the source of the page hangs');
  // The source hangs, returns and dies.
  const update = await page.evaluate<Update>(`new Promise((resolve) => {
    new EventSource('v1/events').onmessage = ({ data, target }) => { target.close(); resolve(JSON.parse(data)); };
  })`);
  signal('node-0', 'SIGSTOP');
  await headline(/^No answer from node-0/);
  signal('node-0', 'SIGCONT');
  await headline(/^(?!No answer from node-0)/);
  await page.setViewportSize({ width: 360, height: 740 });
  await inspect('phone');
  for (const name of names) signal(name, 'SIGKILL');
  await headline(/^No answer from node-0/);

  step(t, 'the page shows rare facts, and runs no markup');
  // The page reconnects to a source with facts that this network lacks, and with markup in its words.
  const words = '<img src=x onerror=violated(1)>';
  const overview: NetworkOverview = {
    ...update.overview,
    members: update.overview.members.map((seat, id) => ({
      ...seat,
      height: 7,
      own: seat.own && { ...seat.own, lowest: 5, diskDaysToFull: 40 },
      hash: id === 0 ? 'aa' : 'bb',
      hears: id < 2 ? names.slice(0, 2) : names.slice(2),
      distance: { tripsMs: [12, 161, null, 18], receiptMs: 190 + id, betterPrimary: 'node-2' },
    })),
    causes: [{ code: 'split', who: names, words: 'a split', since: null, by: [], isClaim: false, action: null }],
    accusations: [{ code: 'proven-faulty', who: ['node-1'], words }],
    warnings: [{ code: 'healed', who: ['node-1'], words: 'node-1 has healed its log' }],
    changes: [{ from: 'file', epoch: 1, words: ['node-3 leaves'], signed: ['ann'], unsigned: ['bo'], need: 2 }],
  };
  const body = `data: ${JSON.stringify({ ...update, overview })}\n\n`;
  await page.route('**/v1/events', (route) => route.fulfill({ contentType: 'text/event-stream', body }));
  await shows('Accusations', words);
  await shows('Early warnings', 'healed its log');
  await shows('Epoch 0', 'Signed by ann (1 of 2 needed). Not signed by bo.');
  await shows('node-0', /Head\s*aa/);
  await shows('node-0', /Oldest block\s*5\s*Disk full in\s*40 days/);
  await shows('Connectivity', 'node-0 and node-1 report no messages from node-2 and node-3.');
  t.equal(await card('Connectivity').locator('line').count(), 4);
  await shows('Distances', /node-0\s*190 ms\s*161 ms\s*\?\s*18 ms/);
  await page.setViewportSize({ width: 375, height: 700 });
  const lines = `[...document.querySelectorAll('.distances b')].map((each) => each.getClientRects().length)`;
  t.strictSame(await page.evaluate(lines), [1, 1, 1, 1], 'a phone breaks no cell');
  await inspect('split');

  step(t, 'names keep their case and get different symbols, and no backtick is shown');
  const banks = ['bank-east', 'bank-west', 'carol', 'dave'];
  const renamed: NetworkOverview = {
    ...update.overview,
    members: update.overview.members.map((seat, id) => ({ ...seat, name: banks[id]!, state: 'voting' })),
    warnings: banks.map((name) => ({ code: 'healed', who: [name], words: `${name} needs \`synod doctor\`` })),
  };
  const renamedBody = `data: ${JSON.stringify({ ...update, overview: renamed })}\n\n`;
  await page.route('**/v1/events', (route) => route.fulfill({ contentType: 'text/event-stream', body: renamedBody }));
  await shows('Early warnings', /bank-east needs "synod doctor".*carol needs/);
  t.strictSame(await page.locator('.seats [aria-hidden]').allTextContents(), ['BE', 'BW', 'C', 'D']);
  t.same(faults, [], 'no error, and no violation of the content security policy');
});
