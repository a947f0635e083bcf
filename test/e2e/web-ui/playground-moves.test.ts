// A visitor's moves in the playground, with mouse and keyboard, on a desk and on a phone.
// Suite: wide.

import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import t from 'tap';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { sceneOf } from '../../../lab/course/play/scenes.ts';
import { act, SCRIPT_LIMITS, type Script, scriptText } from '../../../lab/course/play/script.ts';
import { protocols } from '../../../protocol/base/modes.ts';
import { launchBrowser } from '../../support/browser.ts';
import { npmRunSim } from '../../support/program.ts';

const VIEWPORTS = [
  { width: 1280, height: 800 },
  { width: 390, height: 664 },
];
const base = pathToFileURL(projectPath('dist/playground.html')).href;
const { SYNOD_SCREENSHOTS: screenshots } = process.env;

t.setTimeout(600_000);
const browser = await launchBrowser();
t.teardown(() => browser.close());

for (const viewport of VIEWPORTS)
  t.test(`at ${viewport.width} px`, { timeout: 600_000 }, async (t) => {
    const page = await browser.newPage({ viewport, reducedMotion: 'reduce' });
    t.teardown(() => page.close());
    page.setDefaultTimeout(60_000);
    page.on('pageerror', (error) => t.error(error));
    const button = (name: string | RegExp) => page.getByRole('button', { name, exact: true });
    const link = (name: string) => page.getByRole('link', { name, exact: true });
    const sees = (text: string) => page.getByText(text).first().waitFor();
    const open = async (path: string) => {
      await page.goto('about:blank');
      await page.goto(`${base}#playground/${path}`);
    };
    const openScene = (script: Script, at: number) => open(`scenes?${scriptText(script, at)}`);
    const inPicture = (id: number) => page.locator('.stage').getByRole('button', { name: new RegExp(`^node-${id}`) });
    const pick = (group: string, name: string) =>
      page.getByRole('group', { name: group }).getByRole('button', { name }).click();
    const attack = async (result: string) => {
      await button('Attack').click();
      await sees(result);
    };
    const touchConnection = async (name: string) => {
      await page.locator('.stage').scrollIntoViewIfNeeded();
      // A horizontal line has no height, so a locator would refuse to click it.
      const { x, y, width, height } = (await button(name).boundingBox())!;
      await page.mouse.click(x + width / 2, y + height / 2);
    };
    const isInView = async (selector: string) => {
      const { y, height } = (await page.locator(selector).boundingBox())!;
      return y >= -1 && y + height <= viewport.height + 1;
    };
    const focused = () => page.evaluate<string>('document.activeElement.ariaLabel ?? document.activeElement.innerText');
    const shoot = (name: string) =>
      screenshots && page.screenshot({ path: join(screenshots, `${name}-${viewport.width}.png`) });

    await t.test('a replica whose disk is erased after a join refuses to start, also after a reload', async (t) => {
      for (const protocol of protocols.filter((each) => each !== 'pbft')) {
        await openScene(sceneOf('joins', protocol).script, 3_000);
        await inPicture(1).click();
        await button('Erase its disk').click();
        await button('node-1, down, refuses to start').waitFor();
        await page.reload();
        await button('node-1, down, refuses to start').waitFor();
        t.match(page.url(), '3000.forget.1', protocol);
      }
      await shoot('erased');
    });

    await t.test('each printed command repeats the run', async (t) => {
      const commands = await page.getByText(/^npm /).filter({ hasNotText: 'repeats' }).allTextContents();
      t.equal(commands.length, 1);
      const script = /^npm run sim -- --script '([^']+)'$/.exec(commands[0]!)![1]!;
      const { code, stdout } = await npmRunSim(['--script', script]);
      t.equal(code, 0);
      t.match(stdout, `trace ${await page.textContent('.digest')}`);
      t.ok(await page.evaluate('document.documentElement.scrollWidth <= innerWidth'), 'the command fits');
    });

    await t.test('a run that throws gives a message, and Back returns to the scene', async (t) => {
      await openScene(sceneOf('well', 'raft').script, 1_000);
      await inPicture(1).click();
      // No known script throws, so this plants a bug in the reading of payments.
      await page.evaluate(`{
        const { fromCharCode } = String;
        String.fromCharCode = (...codes) => {
          if (location.hash.includes('kill')) throw new Error('planted');
          return fromCharCode(...codes);
        };
      }`);
      await button('Kill').click();
      await sees('You found a bug in synod');
      t.match(await page.textContent('.headline'), 'planted');
      await shoot('thrown');
      await page.goBack();
      await button(/^node-1, follower/).waitFor();
    });

    await t.test('a full script takes no more moves', async (t) => {
      const acts = Array.from({ length: SCRIPT_LIMITS.acts }, () => act(0, 'start', 0));
      await openScene({ ...sceneOf('well', 'raft').script, acts }, 1_000);
      await button('Cut node-0 to node-1').press('Enter');
      await sees('A link can hold no more actions');
      t.notMatch(page.url(), 'cut');
    });

    await t.test('following the hints wins', async () => {
      await open('game/stall');
      await attack('Kill one');
      await pick('Kill', 'node-3');
      await attack('Cut one between two running replicas');
      await touchConnection('Cut node-0 to node-1');
      await attack('You won');
      await shoot('stall');
      await touchConnection('Repair node-0 to node-1');
      await attack('Bob is paid');

      await open('game/raft');
      await attack('Try its key');
      await inPicture(0).click();
      await button('Make it lie').click();
      await attack('You won');

      await open('game/duel');
      for (const name of ['node-0', 'node-1', 'node-2']) {
        await attack('hold back one more');
        await pick('Hold', name);
      }
      await attack('You won');

      for (const [level, keys, victims] of [
        ['four', [1], [2]],
        ['seven', [1, 2], [3, 4]],
      ] as const) {
        await open(`game/${level}`);
        await attack('Try its key');
        await pick('Steal', 'node-0');
        for (const id of keys) {
          await attack('Try one more key');
          await pick('Steal', `node-${id}`);
        }
        await attack(`to exactly ${victims.length} of`);
        for (const id of victims) await pick('Show', `node-${id}`);
        await attack('You won');
      }
    });

    await t.test('"Back to the chapter" returns to the step, also after a reload', async (t) => {
      await open('course/byzantine/4');
      await link('synod’s real code').click();
      await page.reload();
      await link('Back to the chapter').click();
      await sees('4 of 14');
      t.ok(await isInView('.lead'));
      await open('course/raft/source');
      await sees('Raft: rules and code');
    });

    await t.test('after a kill, the picture is in view, and the replica has the focus', async (t) => {
      for (const path of ['course/order/4', 'course/byzantine/4', 'game/stall', 'game/seven', 'scenes'])
        for (const how of ['mouse', 'keyboard']) {
          await open(path);
          if (how === 'mouse') {
            await inPicture(1).click();
            await button('Kill').click();
          } else {
            await inPicture(1).press('Enter');
            await button('Kill').and(page.locator(':focus')).waitFor();
            await page.keyboard.press('Enter');
          }
          await button('node-1, down').waitFor();
          t.ok(await isInView('.stage'), `${path}, by ${how}`);
          t.equal(await focused(), 'node-1, down');
          await shoot(`${path.replaceAll('/', '-')}-${how}`);
        }
      await open('course/order/5');
      await button('Kill two').press('Enter');
      await page.locator('.sentence :is(.right, .wrong)').waitFor();
      await button('Kill one').press('Enter');
      t.equal(await focused(), 'Kill one', 'an answer keeps the focus');
    });
  });
