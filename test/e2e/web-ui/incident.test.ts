// The incident page in Chromium, as `npm run playground` serves it.
// Suite: wide.

import { join } from 'node:path';
import axe from 'axe-core';
import t from 'tap';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { launchBrowser } from '../../support/browser.ts';
import { eventually } from '../../support/eventually.ts';
import { Program } from '../../support/program.ts';
import { recordOutage } from '../../support/recordings.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(300_000);

t.test('open recordings, step through the outage, and drop a bad file', async (t) => {
  t.setTimeout(300_000);
  const directory = join(testdir(t), 'night');
  recordOutage(directory);
  const server = new Program([], { main: modulePath('lab/course/serve.ts') });
  t.teardown(() => server.end('SIGTERM'));
  await server.printed(/http:\S+\s/);
  const url = /http:\S+/.exec(server.stdout)![0];
  const browser = await launchBrowser();
  t.teardown(() => browser.close());
  const page = await browser.newPage();
  page.setDefaultTimeout(120_000);
  const errors: string[] = [];
  page.on('pageerror', (error) => errors.push(error.message));
  page.on('console', (message) => message.type() === 'error' && errors.push(message.text()));
  await page.goto(new URL('incident.html', url).href);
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
  await page.evaluate(`{
    const dataTransfer = new DataTransfer();
    dataTransfer.items.add(new File(['hello'], '<i>notes.txt'));
    dispatchEvent(new DragEvent('drop', { dataTransfer }));
  }`);
  t.match(await page.getByRole('alert').textContent(), /<i>notes.txt is left out.*recording-malformed/);
  t.equal(await step(), first, 'the other files stay open');
  t.strictSame(await violations(), []);
  t.equal(await page.evaluate('document.documentElement.scrollWidth'), 375);
  t.strictSame(errors, []);
});
