// The incident page in Chromium, from disk and as `npm run playground` serves it, with real drops of files and folders.
// Suite: wide.

import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import axe from 'axe-core';
import type { Page } from 'playwright-core';
import t from 'tap';
import { modulePath, projectPath } from '../../../daemon/process/project-files.ts';
import { dropFiles, launchBrowser } from '../../support/browser.ts';
import { eventually } from '../../support/eventually.ts';
import { npmRunSim, Program } from '../../support/program.ts';
import { recordOutage } from '../../support/recordings.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(300_000);

const root = testdir(t);
const directory = join(root, 'night');
recordOutage(directory);
const server = new Program([], { main: modulePath('lab/course/serve.ts') });
t.teardown(() => server.end('SIGTERM'));
await server.printed(/http:\S+\s/);
const urls = {
  served: new URL('incident.html', /http:\S+/.exec(server.stdout)![0]).href,
  'from disk': pathToFileURL(projectPath('dist/incident.html')).href,
};
const browser = await launchBrowser();
t.teardown(() => browser.close());
const errors: string[] = [];

async function openPage(url: string, width = 1_280): Promise<Page> {
  const page = await browser.newPage({ viewport: { width, height: 800 } });
  page.setDefaultTimeout(120_000);
  page.on('pageerror', (error) => errors.push(error.message));
  page.on('console', (message) => message.type() === 'error' && errors.push(message.text()));
  await page.goto(url);
  await page.getByRole('heading', { name: 'What happened last night?' }).waitFor();
  return page;
}

const drop = (page: Page, files: string[]) => dropFiles(page, files, { x: 150, y: 200 });
const replayed = (page: Page, replicas: number) => page.getByText(`steps of ${replicas} replica`).waitFor();

for (const [name, url] of Object.entries(urls))
  t.test(`dropped folders open in a page that is ${name}`, async (t) => {
    t.setTimeout(300_000);
    const page = await openPage(url, 390);
    const keys = join(root, `keys ${name}`);
    mkdirSync(keys);
    writeFileSync(join(keys, 'node.key'), 'secret');

    await drop(page, [keys]);
    t.match(await page.getByRole('alert').textContent(), /^No .flight file is in there/);

    await drop(page, [join(directory, 'node-0'), join(directory, 'node-1'), keys]);
    await replayed(page, 2);

    const segments = readdirSync(join(directory, 'node-3')).map((segment) => join(directory, 'node-3', segment));
    await drop(page, [join(directory, 'node-2'), ...segments]);
    await replayed(page, 4);
    t.match(await page.locator('h1').textContent(), /node-0/);
    t.equal(await page.getByRole('alert').count(), 0);
    t.strictSame(errors, []);
  });

t.test('the command that the page prints gives an example, which opens at its longest outage', async (t) => {
  t.setTimeout(300_000);
  const page = await openPage(urls['from disk']);
  const commands = await page.locator('.mono', { hasText: /^(npm|npx|node|synod) / }).allTextContents();
  t.match(commands, [/^npm run sim -- /]);
  for (const command of commands) t.match(await npmRunSim(command.split(' ').slice(4), { cwd: root }), { code: 0 });

  await drop(page, [join(root, 'example')]);
  await replayed(page, 4);
  t.match(await page.locator('h1').textContent(), /nothing is ordered/i);
  t.equal(await page.getByRole('alert').count(), 0);

  const outages = page.getByRole('button', { name: /^Outage, / });
  const lengthOf = (label: string) => Number(/[\d.]+/.exec(label)![0]) * (label.endsWith(' ms') ? 1 : 1_000);
  const lengths = (await outages.locator('b').allTextContents()).map(lengthOf);
  t.ok(lengths.length > 1);
  t.equal(await outages.nth(lengths.indexOf(Math.max(...lengths))).getAttribute('aria-current'), 'true');
  t.strictSame(errors, []);
});

t.test('open recordings, step through the outage, and drop a bad file', async (t) => {
  t.setTimeout(300_000);
  const page = await openPage(urls['from disk']);
  await page.evaluate(axe.source);
  const violations = () =>
    page.evaluate('axe.run().then(({ violations }) => violations.map(({ id, nodes }) => id + nodes[0].html))');
  const click = (name: string) => page.getByRole('button', { name }).click();
  const step = () => page.locator('[aria-label="This step"][aria-busy="false"] h2').textContent();

  await page.getByLabel('Choose a folder').setInputFiles(directory);
  const first = await step();
  t.match(await page.locator('h1').textContent(), /node-0/);
  t.strictSame(await violations(), []);
  await click('Next step');
  await eventually('the page shows another step', async () => (await step()) !== first);
  await click('Previous step');
  await eventually('the page shows the first step', async () => (await step()) === first);
  await page.getByRole('slider').press('End');
  await eventually('the page shows another step', async () => (await step()) !== first);
  await click('Jump to the outage');
  await eventually('the page shows the first step', async () => (await step()) === first);

  await page.emulateMedia({ colorScheme: 'dark' });
  await page.setViewportSize({ width: 375, height: 700 });
  writeFileSync(join(root, '<i>notes.txt'), 'hello');
  await drop(page, [join(root, '<i>notes.txt')]);
  t.match(await page.getByRole('alert').textContent(), /<i>notes.txt is left out.*recording-malformed/);
  t.equal(await step(), first, 'the other files stay open');
  t.strictSame(await violations(), []);
  t.equal(await page.evaluate('document.documentElement.scrollWidth'), 375);
  t.strictSame(errors, []);
});
