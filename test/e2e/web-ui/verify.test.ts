// The console's card "Check a proof" in Chromium, and `synod verify`, with the saved answers of a real network.
// SYNOD_SCREENSHOTS names a folder for screenshots.
// Suite: wide.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Locator } from 'playwright-core';
import t from 'tap';
import { dropFiles, launchBrowser } from '../../support/browser.ts';
import { PATIENCE_MS } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { synod } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const net = new EpochNet(t, testdir(t));
await net.init({ parameters: { viewTimeoutMs: 5_000 } });
const names = ['node-0', 'node-1', 'node-2', 'node-3'];
for (const name of names) net.start(name);
const browser = await launchBrowser();
t.teardown(() => browser.close());
await net.inEpoch(0, names);
const url = net.api('node-0');

const pathOf = (name: string): string => join(net.dir, name);
const save = (name: string, content: string | Uint8Array) => writeFileSync(pathOf(name), content);
async function submit(query: string): Promise<string> {
  const request = { method: 'POST', headers: { 'content-type': 'application/octet-stream' }, body: 'pay bob 5' };
  return (await fetch(`${url}/v1/transactions?timeout=60000${query}`, request)).text();
}

const hello = await submit('');
const answer = JSON.parse(hello);
save('hello.json', hello);
save('shared.json', await submit('&proofs=shared'));
save('bundle.json', await (await fetch(`${url}/v1/bundles/${answer.bundle}`)).text());
save('windows.json', Buffer.from(`\ufeff${JSON.stringify(answer, null, 2).replaceAll('\n', '\r\n')}`, 'utf16le'));
save('epochs', new Uint8Array(await (await fetch(`${url}/v1/epochs`)).arrayBuffer()));
save('height.json', JSON.stringify({ ...answer, height: 777 }));
save('eve.json', hello.replace(btoa('pay bob 5'), btoa('pay eve 5')));
save('extra.json', JSON.stringify({ ...answer, paid: true }));
save('bare.json', await submit('&receipts=none'));
save('other.json', readFileSync(pathOf('net/genesis.json'), 'utf8').replace('node-3', 'node-9'));

const PROVED = /Proved: this transaction of 9 bytes.*not checked: "bundle", which/is;
const VERDICTS: Readonly<Record<string, RegExp>> = {
  'hello.json': PROVED,
  'height.json': new RegExp(`the field "height" is 777, but should be ${answer.height}`),
  'shared.json': PROVED,
  'eve.json': /the block does not hold this "transaction".*changed or damaged/is,
  'bundle.json': PROVED,
  'extra.json': /the field "paid" does not belong/,
  'windows.json': PROVED,
  'bare.json': /it is an answer without a proof/,
  epochs: /Proved: after block 0, the members were/i,
  'net/genesis.json': /it is a genesis document/,
};

t.test('[PRF-1] the command gives each saved answer its verdict', async (t) => {
  const files = Object.keys(VERDICTS);
  const verify = (...args: string[]) => synod(['verify', '--network', 'net/genesis.json', ...args], { cwd: net.dir });
  const { code, stdout, stderr } = await verify(...files);
  t.match({ code, stderr }, { code: 3, stderr: '5 of 10 files are proved' });
  for (const [at, verdict] of stdout.split(/\n(?=\S)/).entries()) t.match(verdict, VERDICTS[files[at]!]!, files[at]!);

  t.match(JSON.parse((await verify('hello.json', '--json')).stdout), { valid: true, uncheckedFields: ['bundle'] });
  t.match(await synod(['verify', 'hello.json', '--network', 'eve.json'], { cwd: net.dir }), {
    code: 2,
    stderr: 'eve.json is not a genesis document: it looks like a proof',
  });
  t.match(await verify('hello.json', '--renew'), { code: 2, stderr: /more than a proof.*--extract/s });
});

for (const width of [1280, 390])
  t.test(`[PRF-1] the card gives the same verdicts, at ${width} px`, async (t) => {
    const page = await browser.newPage({ viewport: { width, height: 900 } });
    t.teardown(() => page.close());
    page.setDefaultTimeout(PATIENCE_MS);
    const faults: string[] = [];
    page.on('pageerror', (error) => faults.push(String(error)));

    const card = page.getByRole('region', { name: 'Check a proof' });
    const status = card.getByRole('status');
    const genesisPicker = card.getByLabel('Your genesis document');
    const shows = (text: string | RegExp) => status.filter({ hasText: text }).waitFor();
    const remove = (name: string) => card.getByRole('button', { name: `Remove ${name}` }).click();
    const drop = async (name: string, target: Locator) => {
      await target.scrollIntoViewIfNeeded();
      const box = (await target.boundingBox())!;
      await dropFiles(page, [pathOf(name)], { x: box.x + box.width / 2, y: box.y + box.height / 2 });
    };
    const inspect = async (name: string) => {
      const { SYNOD_SCREENSHOTS: folder } = process.env;
      if (folder) await card.screenshot({ path: join(folder, `verify-${name}-${width}.png`) });
      t.ok(await page.evaluate('document.documentElement.scrollWidth <= innerWidth'), `${name}: fits the width`);
    };
    // A live update may move the card between a measurement and a drop, so the card stays in one place.
    const pinCard = () =>
      card.evaluate(({ style }) => Object.assign(style, { position: 'fixed', top: '0', zIndex: '9' }) && null);
    await page.goto(url);
    await pinCard();

    step(t, 'a file dropped anywhere on the card is checked');
    const targets = [card.getByLabel('Receipt or other proof'), card.getByRole('heading'), status];
    for (const [at, [name, verdict]] of Object.entries(VERDICTS).entries()) {
      await drop(name, targets[at % targets.length]!);
      await shows(verdict);
      t.notMatch(await card.innerText(), /`|right network/, name);
    }
    await drop('height.json', status);
    await shows('Not proved [claim-false]');
    await inspect('forged');
    await drop('net', status);
    await shows('it is a folder');
    await remove('net');
    await status.locator('.outcome').waitFor({ state: 'detached' });

    step(t, 'a wrong genesis document is named, and can be removed');
    await drop('eve.json', genesisPicker);
    await shows('Your file "eve.json" is not a genesis document: it looks like a proof');
    await card.getByLabel('Receipt or other proof').setInputFiles(pathOf('hello.json'));
    await inspect('genesis');
    await remove('eve.json');
    await shows(/Proved: .*the server's genesis/);
    await genesisPicker.setInputFiles(pathOf('other.json'));
    await shows(/do not belong together.*right network.*against your genesis/);
    await drop('net/genesis.json', genesisPicker);
    await shows(/Proved: .*against your genesis/);

    step(t, 'going back keeps the files and the result');
    const before = await card.innerText();
    await page.evaluate('location.hash = "#explorer"');
    await card.waitFor({ state: 'detached' });
    await page.goBack();
    t.equal(await card.innerText(), before);
    await inspect('proved');

    step(t, 'without its server, the card says that it cannot check');
    await page.reload();
    await card.waitFor();
    await page.context().setOffline(true);
    await card.getByLabel('Receipt or other proof').setInputFiles(pathOf('hello.json'));
    await shows('The server did not send the code for this check');
    t.same(faults, []);
  });
