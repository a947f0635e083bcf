// The playground in Chromium, as static files below a path, under a strict content security policy.
// Suite: long, 30 s.

import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import axe from 'axe-core';
import t from 'tap';
import { projectPath } from '../../../daemon/own-files.ts';
import { play } from '../../../sim/play/play.ts';
import { sceneOf } from '../../../sim/play/scenes.ts';
import { scriptText } from '../../../sim/play/script.ts';
import { launchBrowser } from '../../support/browser.ts';
import { synod } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

const TYPES: Record<string, string> = {
  html: 'text/html',
  js: 'text/javascript',
  css: 'text/css',
  svg: 'image/svg+xml',
};
/** A folder for screenshots. docs/playground.png is its guide.png. */
const { SYNOD_SCREENSHOTS: screenshots } = process.env;

t.setTimeout(600_000);
t.test('the guide, a scene and the game', { timeout: 600_000 }, async (t) => {
  const server = createServer(async ({ url = '' }, response) => {
    const [, name, type = ''] = /^\/any\/path\/([\w-]+\.(\w+))$/.exec(url) ?? [];
    const body = await readFile(projectPath(`dist/www/${name}`)).catch(() => null);
    response.setHeader('content-security-policy', "default-src 'self'; require-trusted-types-for 'script'");
    response.writeHead(body ? 200 : 404, { 'content-type': TYPES[type] ?? 'text/plain' }).end(body);
  }).listen(0, '127.0.0.1');
  t.teardown(() => void server.close());
  await once(server, 'listening');
  const base = `http://127.0.0.1:${(server.address() as AddressInfo).port}/any/path/index.html#playground`;
  const browser = await launchBrowser();
  t.teardown(() => browser.close());
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, reducedMotion: 'reduce' });
  page.setDefaultTimeout(60_000);
  page.on('pageerror', (error) => t.error(error));
  page.on('console', (message) => message.type() === 'error' && t.fail(message.text()));
  const button = (name: string | RegExp) => page.getByRole('button', { name, exact: true });
  const sees = (text: string) => page.getByText(text).first().waitFor();
  const inspect = async (name: string) => {
    if (screenshots) await page.screenshot({ path: join(screenshots, `${name}.png`), fullPage: true });
    const { violations } = await page.evaluate<axe.AxeResults>('axe.run({ resultTypes: ["violations"] })');
    t.same(
      violations.map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`),
      [],
      `${name} is accessible`,
    );
    t.ok(await page.evaluate('document.documentElement.scrollWidth <= innerWidth'), `${name} fits`);
  };

  await page.goto(base);
  await page.evaluate(axe.source);
  for (let step = 1; step < 5; step++) await button('Next').click();
  await sees('The same trick fails');
  await page.getByRole('slider').fill('840');
  await button(/^node-1, .*prepares 2/).waitFor();
  await inspect('guide');
  await button('Play').click();
  await button(/^node-2, decided block 2/).waitFor();
  for (let step = 5; step < 7; step++) await button('Next').click();
  await page.setViewportSize({ width: 375, height: 740 });
  await inspect('phone');
  await page.setViewportSize({ width: 1280, height: 800 });
  await button('Next').click();
  await button('Now try to break it').click();

  await page.emulateMedia({ colorScheme: 'dark' });
  const pick = (group: string, name: string) =>
    page.getByRole('group', { name: group }).getByRole('button', { name }).click();
  await pick('Steal', 'node-0');
  await pick('Show', 'node-3');
  await button('Attack').click();
  await sees('Try one more key');
  await pick('Steal', 'node-1');
  await button('Attack').click();
  await sees('You won, with 2 of 4 keys');
  t.match(await page.getByLabel('Proofs').textContent(), /node-0 signed two.*node-1 signed two/);
  await inspect('game');
  const file = join(testdir(t, { link: await page.getByLabel('Link to this run').inputValue() }), 'link');
  for (const source of [page.url(), file]) {
    const { code, stdout } = await synod(['sim', '--script', source, '--json']);
    t.equal(code, 1);
    t.has(JSON.parse(stdout), { digest: await page.textContent('.digest'), fork: { culprits: ['node-0', 'node-1'] } });
  }

  await page.getByRole('link', { name: 'Scenes' }).click();
  await page.getByLabel('Protocol').selectOption('raft');
  await button('A member joins').click();
  await page.getByRole('slider').fill('2000');
  await button(/^node-0/).click();
  await button('Kill').click();
  await button('node-0, down').waitFor();
  await page.getByRole('slider').fill('1940');
  await button('Cut node-1 to node-2').click();
  await button(/^node-3/).press('Enter');
  await button('Make it lie').waitFor();
  t.match(page.url(), /raft.*acts=1100.join_1940.cut.1.2&/, 'an earlier act replaces the future');
  await inspect('scene');

  await page.goto(`${base}?protocol=pbft&n=999&v=1`);
  await sees('script-invalid');

  const minute = { ...sceneOf('dies', 'pbft').script, ms: 60_000 };
  const session = await page.context().newCDPSession(page);
  await session.send('Performance.enable');
  const spent = async () =>
    (await session.send('Performance.getMetrics')).metrics.find(({ name }) => name === 'ProcessTime')!.value;
  const before = await spent();
  await page.goto(`${base}?${scriptText(minute)}`);
  const digest = await page.textContent('.digest');
  t.comment(`60 simulated seconds took ${((await spent()) - before).toFixed(2)} s of processor time`);
  t.equal(digest, play(minute).digest, 'Chromium and Node have the same trace');
});
