// The playground in Chromium, as `npm run playground` serves it, and as one file from disk.
// Suite: wide.

import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import axe from 'axe-core';
import t from 'tap';
import { modulePath, projectPath } from '../../../daemon/process/project-files.ts';
import { CHAPTERS } from '../../../lab/course/page/course.ts';
import { play } from '../../../lab/course/play/play.ts';
import { sceneOf } from '../../../lab/course/play/scenes.ts';
import { scriptText } from '../../../lab/course/play/script.ts';
import { launchBrowser } from '../../support/browser.ts';
import { eventually } from '../../support/eventually.ts';
import { npmRunSim, Program } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

const PHONE = { width: 375, height: 700 };
/** A folder for screenshots. docs/playground.png is its course.png. */
const { SYNOD_SCREENSHOTS: screenshots } = process.env;

/**
 * The source of a function for the page. It returns the labels that overlap each other, or leave their box, at so many
 * evenly spaced moments of the step. The last moment is the step's end.
 */
const OVERLAPS = `async (moments) => {
  const slider = document.querySelector('input[type=range]');
  const boxes = (root, selector) => [...root.querySelectorAll(selector)]
    .map((element) => ({ element, words: element.textContent, box: element.getBoundingClientRect() }))
    .filter(({ words, box }) => words !== '' && box.width > 0);
  const overlap = (a, b, from, to) => Math.min(a[to], b[to]) - Math.max(a[from], b[from]);
  const leaves = (inner, outer) => inner.left < outer.left - 1 || inner.right > outer.right + 1;
  const found = new Set();
  for (let moment = 1; moment <= moments; moment++) {
    slider.value = Number(slider.min) + ((slider.max - slider.min) * moment) / moments;
    slider.dispatchEvent(new Event('input', { bubbles: true }));
    await null;
    if (slider.getAttribute('aria-valuetext') !== slider.value + ' ms') found.add('a moment was not drawn');
    for (const stage of document.querySelectorAll('.stage')) {
      const labels = boxes(stage, '.bubble, :not(.bubble) > text');
      for (const [index, a] of labels.entries()) {
        if (leaves(a.box, stage.getBoundingClientRect())) found.add(a.words + ' leaves the stage');
        for (const b of labels.slice(0, index))
          if (overlap(a.box, b.box, 'left', 'right') > 1 && overlap(a.box, b.box, 'top', 'bottom') > 1)
            found.add(a.words + ' overlaps ' + b.words);
      }
      for (const { element, words, box } of boxes(stage, '.bubble text'))
        if (leaves(box, element.parentNode.firstChild.getBoundingClientRect())) found.add(words + ' leaves its bubble');
    }
    for (const { element, words } of boxes(document, '.entry, .chains th'))
      if (element.scrollWidth > element.clientWidth + 1) found.add(words + ' leaves its cell');
  }
  return [...found];
}`;

t.setTimeout(600_000);
t.test('the course, the race, the game and a scene', { timeout: 600_000 }, async (t) => {
  const server = new Program([], { main: modulePath('lab/course/serve.ts') });
  t.teardown(() => server.end('SIGTERM'));
  await server.printed(/http:\S+\s/);
  const base = /http:\S+/.exec(server.stdout)![0];
  const browser = await launchBrowser();
  t.teardown(() => browser.close());
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, reducedMotion: 'reduce' });
  page.setDefaultTimeout(60_000);
  page.on('pageerror', (error) => t.error(error));
  page.on('console', (message) => message.type() === 'error' && t.fail(message.text()));
  const button = (name: string | RegExp) => page.getByRole('button', { name, exact: true });
  const link = (name: string) => page.getByRole('link', { name, exact: true });
  const open = async (name: string) => {
    await page.getByText('Contents').click();
    await link(name).click();
  };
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
  await sees('How can computers agree');
  t.strictSame(await page.locator('main :is(a, button, summary, select)').allTextContents(), ['Start']);
  await inspect('opening');
  await link('Start').click();
  await sees('Alice has a coin');
  await page.goto(`${base}#playground/course/basic/8`);
  await sees('A model of the paper');
  await button('pay Eve').click();
  await sees('Not yet');
  const colours = await page.evaluate<string[]>(
    `[...document.querySelectorAll('.entry.decided')].map((entry) => getComputedStyle(entry).backgroundColor)`,
  );
  t.ok(colours[0] !== colours[1] && colours[1] === colours[2], 'a fork has two colours, and a value has one');
  await inspect('fork');
  await page.goto(`${base}#playground/course/raft/5`);
  await sees('your log is behind');
  await inspect('course');
  await page.goto(`${base}#playground/course/byzantine/4`);
  await page.getByLabel('Votes').getByText('1 missing').waitFor();
  await inspect('real-step');
  await button(/^node-2/).click();
  await button('Kill').click();
  await sees('You have changed this run');
  await link('Next').click();
  await sees('A prepared replica votes again');
  await link('synod’s real code').click();
  await sees('export function onPrePrepare');
  await inspect('source');

  await open('Race');
  await page.getByLabel('Fast Paxos').getByText('Decided after 110 ms').waitFor();
  await link('A liar').click();
  await page.getByLabel('PBFT').getByText('Only Bob is paid').waitFor();
  await eventually('five protocols have forked', async () => (await page.getByText('Forked').count()) === 5);
  await inspect('race');
  t.strictSame(await page.evaluate(`(${OVERLAPS})(1)`), [], 'no labels of the race overlap');

  await page.goto(`${base}#playground/game/stall?protocol=pbft&n=4&seed=1&ms=1000&acts=1000.pay.0&v=4`);
  await button('Attack').click();
  await sees('Not won');
  await open('Game');
  await link('4 Fork four').click();
  await page.emulateMedia({ colorScheme: 'dark' });
  const pick = (group: string, name: string) =>
    page.getByRole('group', { name: group }).getByRole('button', { name }).click();
  await pick('Steal', 'node-0');
  await pick('Show', 'node-3');
  await button('Attack').click();
  await sees('Try one more key');
  await pick('Steal', 'node-1');
  await button('Attack').click();
  await sees('You won');
  t.match(await page.getByLabel('Proofs').textContent(), /node-0 signed two.*node-1 signed two/);
  await inspect('game');
  const file = join(testdir(t, { link: await page.getByLabel('Link to this moment').inputValue() }), 'link');
  for (const source of [page.url(), file]) {
    const { code, stdout } = await npmRunSim(['--script', source, '--json']);
    t.equal(code, 1);
    t.has(JSON.parse(stdout), { digest: await page.textContent('.digest'), fork: { culprits: ['node-0', 'node-1'] } });
  }

  await open('Scenes');
  await page.getByLabel('Protocol').selectOption('raft');
  await page.getByLabel('Scene', { exact: true }).selectOption('joins');
  await page.getByRole('slider').fill('2000');
  await button(/^node-0/).click();
  await button('Kill').click();
  await button('node-0, down').waitFor();
  await page.getByRole('slider').fill('1940');
  await button('Cut node-1 to node-2').press('Enter');
  await eventually('an earlier act replaces the future', () => /raft.*acts=1100.join_1940.cut.1.2&/.test(page.url()));
  await button(/^node-3/).press('Enter');
  await button('Make it lie').waitFor();
  await inspect('scene');

  await page.goto(`${base}#playground/scenes?${scriptText(sceneOf('dies', 'raft').script, 1_700)}`);
  await sees('timers run out');
  t.equal(await page.getByRole('slider').inputValue(), '1700', 'a link opens at its moment');
  await page.goto(`${base}#playground?protocol=pbft&n=999&v=4`);
  await sees('script-invalid');

  const minute = { ...sceneOf('dies', 'pbft').script, ms: 60_000 };
  const session = await page.context().newCDPSession(page);
  await session.send('Performance.enable');
  const spent = async () =>
    (await session.send('Performance.getMetrics')).metrics.find(({ name }) => name === 'ProcessTime')!.value;
  const before = await spent();
  await page.goto(`${base}#playground?${scriptText(minute)}`);
  await page.getByRole('slider').and(page.locator('[max="60000"]')).waitFor();
  const digest = await page.textContent('.digest');
  t.comment(`60 simulated seconds took ${((await spent()) - before).toFixed(2)} s of processor time`);
  t.equal(digest, play(minute).digest, 'Chromium and Node have the same trace');

  await page.setViewportSize(PHONE);
  await page.goto(pathToFileURL(projectPath('dist/playground.html')).href);
  page.on('request', (request) => t.fail(`the file asks for ${request.url()}`));
  await page.evaluate(axe.source);
  await inspect('phone');
  await link('Start').click();
  const overlaps = (moments = 12) => page.evaluate<string[]>(`(${OVERLAPS})(${moments})`);
  for (const { title, steps } of CHAPTERS)
    for (const [index, { question }] of steps.entries()) {
      const name = `${title} ${index + 1}`;
      await sees(`${name} of`);
      const { y, height } = (await page.locator('.stage').boundingBox())!;
      t.ok(y + height <= PHONE.height, `${name}: the sentence and the picture are on the first screen`);
      t.strictSame(await overlaps(), [], `${name}: no labels overlap`);
      for (const choice of Object.keys(question?.choices ?? {})) {
        await button(choice).click();
        await page.locator('.sentence :is(.right, .wrong)').waitFor();
        t.strictSame(await overlaps(), [], `${name}, ${choice}: no labels overlap`);
        if (await page.locator('.sentence .right').count()) break;
        await link('Read the question again').click();
        await page.locator('.sentence .wrong').waitFor({ state: 'detached' });
      }
      await page.getByRole('link', { name: /^(Next|On to the race)$/ }).click();
    }
  await sees('Alice hands one payment');

  // The stage only scales, so on a desk the end of each step is enough.
  await page.setViewportSize({ width: 1280, height: 800 });
  for (const { name, title, steps } of CHAPTERS)
    for (let number = 1; number <= steps.length; number++) {
      await page.evaluate(`location.hash = '#playground/course/${name}/${number}'`);
      await sees(`${title} ${number} of`);
      t.strictSame(await overlaps(1), [], `${title} ${number}: no labels overlap on a desk`);
    }
});
