// What a visitor of the explorer and the console is told, in Chromium: searches, refusals, tokens and tabs.
// SYNOD_SCREENSHOTS names a folder for pictures.
// Suite: wide.

import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { LedgerClient, UserKey } from '../../../client/index.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { EVENT_LIMITS } from '../../../daemon/http/events.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { copyForgedLog, forgeBlocks } from '../../../lab/bench/harness/forge.ts';
import { dropFiles, launchBrowser } from '../../support/browser.ts';
import { eventually, PATIENCE_MS } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { Program } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const NAMES = ['node-0', 'node-1', 'node-2', 'node-3'];
const ABSENT = 'ab'.repeat(32);
/** A busy machine must cause no view change. */
const parameters = { viewTimeoutMs: 30_000 };

const hashOf = (bytes: Uint8Array | string): string => createHash('sha256').update(bytes).digest('hex');
const fetchJson = async (url: string, request: RequestInit = {}) =>
  JSON.parse(await (await fetch(url, request)).text());

async function openBrowser(t: Test) {
  const browser = await launchBrowser();
  t.teardown(() => browser.close());
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 } });
  context.setDefaultTimeout(PATIENCE_MS);
  context.on('weberror', (error) => t.fail(String(error.error())));
  const page = await context.newPage();

  const shows = (text: string | RegExp) =>
    page
      .locator('main', { hasText: text })
      .waitFor()
      .catch(async () => Promise.reject(new Error(`no ${text} in: ${await page.locator('main').innerText()}`)));
  const enter = async (label: string, text: string) => {
    await page.getByLabel(label).fill(text);
    await page.keyboard.press('Enter');
  };
  /** Starts from another page, so that the result cannot be that of the last search. */
  const search = async (text: string, result: RegExp) => {
    await page.evaluate(`location.hash = '#explorer/nowhere'`);
    await shows('no such page');
    await enter('Search for', text);
    await shows(result);
  };
  const inspect = async (name: string) => {
    const { SYNOD_SCREENSHOTS: folder } = process.env;
    for (const width of [390, 1280]) {
      await page.setViewportSize({ width, height: 800 });
      if (folder) await page.screenshot({ path: join(folder, `${name}-${width}.png`), fullPage: true });
      t.ok(await page.evaluate('document.documentElement.scrollWidth <= innerWidth'), `${name} fits ${width} px`);
    }
    t.notMatch(await page.locator('main').innerText(), /`|TypeError|Failed to fetch|Authorization|is false/, name);
  };
  return { context, page, shows, enter, search, inspect };
}

t.test('a long chain without an application', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const network = join(net.dir, 'net');
  await net.init({ parameters });
  await forgeBlocks(network, { blocks: 1_100, transactionBytes: 100 });
  copyForgedLog(network, NAMES.slice(1));
  writeFileSync(join(network, 'node-3/config.json'), JSON.stringify({ ...net.config('node-3'), retainBlocks: 1_024 }));
  for (const name of NAMES) net.start(name);
  const { context, page, shows, search, inspect } = await openBrowser(t);
  await net.inEpoch(0, NAMES);

  const url = net.api('node-0');
  const submit = async (body: string) => {
    const headers = { 'content-type': 'application/octet-stream' };
    const answer = await fetchJson(`${url}/v1/transactions?timeout=60000`, { method: 'POST', headers, body });
    return answer.error ? Promise.reject(new Error(answer.error.message)) : answer;
  };
  const readBlock = async (height: number) => {
    const { header, bundles } = await fetchJson(`${url}/v1/blocks/${height}?encoding=hex`);
    const [{ digest, transactions }] = bundles;
    return { hash: header.hash, digest, transaction: hashOf(Buffer.from(transactions[0], 'hex')) };
  };
  /** Follows the offer to search on until the page shows this text. */
  const searchOnUntil = (text: RegExp) =>
    eventually(`the search shows ${text}`, async () => {
      const offer = page.getByRole('link', { name: 'Search on' });
      if (await offer.isVisible()) await offer.click();
      await page.locator('h1', { hasNotText: 'Checking' }).waitFor();
      return text.test(await page.locator('main').innerText());
    });

  step(t, 'the search finds what is older than the 64 blocks that the node searches');
  const old = await readBlock(1_030);
  const [{ position }] = (await fetchJson(`${url}/v1/deliver?from=1030&limit=1`)).transactions;
  await page.goto(`${url}/#explorer`);
  for (const text of [old.transaction, old.digest, position])
    await search(` 0x${text.toUpperCase()} `, /number 0 in block 1030\b/);
  await search(`Transaction ${old.transaction.toUpperCase()}`, /number 0 in block 1030\b/);
  t.strictSame(await page.locator('h2').allTextContents(), ['Order'], 'nothing about outcomes');
  await inspect('order');
  for (const text of [old.hash.toUpperCase(), `block 0x${old.hash}`, '1030', '0x406'])
    await search(text, /Block 1030.*Next/);

  step(t, 'a search that stops names its blocks, and goes on');
  await search((await readBlock(3)).transaction, /Not found in the blocks \d+ to 1100/);
  await inspect('search-on');
  await searchOnUntil(/number 0 in block 3\b/);
  await page.goto(`${url}/#explorer/transaction/${ABSENT}/9`);
  await shows('Not found in the blocks 1 to 8');
  t.equal(await page.getByRole('link', { name: /Search on|key/ }).count(), 0);

  step(t, "the visitor's mistakes are not blamed on the server");
  await search('transaction 7', /"7" is not a position/);
  await search('block seven', /"seven" is not a height/);
  await search('99999', /Not found.*the last decided block is 1100/);
  await search('hello', /runs no application, so it has no keys/);

  step(t, 'the list of blocks and the newest block follow the chain');
  await search('1100', /The node has no later block/);
  t.equal(await page.getByRole('link', { name: 'Next' }).count(), 0);
  const { proof } = await submit('first');
  await page.getByRole('link', { name: 'Next' }).waitFor();
  await page.getByRole('link', { name: 'Explorer' }).click();
  await shows('Block 1101');
  await shows(`Block ${(await submit('second')).height}`);

  step(t, "a wrong genesis document is the visitor's");
  const genesis = readFileSync(join(network, 'genesis.json'), 'utf8');
  for (const [buffer, words] of [
    [Buffer.from(JSON.stringify(proof)), 'Your file is not a genesis document'],
    [Buffer.from(`\ufeff${genesis.replaceAll('\n', '\r\n')}`), 'other line ends'],
    [Buffer.from(genesis.replace('node-3', 'node-9')), 'this server shows another chain'],
    [Buffer.from(`\ufeff${genesis}`, 'utf16le'), 'another encoding'],
  ] as const) {
    await page.getByLabel('Your genesis').setInputFiles({ name: 'given.json', mimeType: 'text/plain', buffer });
    await shows(words);
    await inspect('wrong-genesis');
  }
  await page.getByRole('button', { name: 'Remove given.json' }).click();
  await shows(/Block 1101.*starts from the genesis document of this page's server/);

  step(t, 'a file that is dropped beside its box is taken');
  const note = page.getByText('Every proof starts from');
  await note.scrollIntoViewIfNeeded();
  const { x, y } = (await note.boundingBox())!;
  await dropFiles(page, [join(network, 'genesis.json')], { x: x + 20, y: y + 10 });
  await shows(/Block 1101.*starts from your genesis document/);

  step(t, 'the console leads to an old transaction, and keeps its hash');
  await page.getByRole('link', { name: 'Console' }).click();
  await page.getByLabel('Digest').fill(`0x${old.transaction.toUpperCase()}`);
  await page.getByRole('link', { name: 'Search the older blocks' }).click();
  await shows(/number 0 in block 1030\b/);
  await page.goBack();
  t.equal(await page.getByLabel('Digest').inputValue(), `0x${old.transaction.toUpperCase()}`);
  await page.getByLabel('Digest').fill(old.digest);
  await page.getByRole('link', { name: 'Prove the order' }).waitFor();
  await shows('primary (leader)');
  await inspect('console');

  await page.setViewportSize({ width: 320, height: 700 });
  const title = (await page.getByRole('heading', { name: 'Timeline' }).boundingBox())!;
  const buttons = (await page.locator('.spans').boundingBox())!;
  t.ok(buttons.y >= title.y + title.height, 'at 320 px, the buttons of the timeline are below its title');

  step(t, 'more tabs work than a browser has connections, and than a node has readers for one address');
  const tabs = [];
  for (let i = 0; i < EVENT_LIMITS.readersPerAddressMax; i++) {
    tabs.push(await context.newPage());
    await tabs[i]!.goto(url);
    await tabs[i]!.getByText('served by node-0').waitFor();
  }
  const { height } = await submit('third');
  for (const tab of [page, ...tabs]) await tab.getByRole('link', { name: String(height), exact: true }).waitFor();
  for (const tab of tabs) await tab.close();

  step(t, 'if other programs hold all feeds, the page gives the reason');
  await page.goto('about:blank');
  const readers: Response[] = [];
  await eventually('all feeds are taken', async () => {
    const response = await fetch(`${url}/v1/events`);
    return response.ok && readers.push(response) === EVENT_LIMITS.readersPerAddressMax;
  });
  await page.goto(url);
  await shows('too many readers of events');
  for (const { body } of readers) await body!.cancel();
  await shows('served by node-0');

  step(t, 'the explorer of `synod console` searches in the same way');
  const command = new Program(['console', '--network', 'net'], { cwd: net.dir });
  net.nodes.set('console', command);
  await command.printed('#console');
  // The search begins below a height, so it does not depend on the members' answers within two seconds.
  await page.goto(`${/http\S+(?=#)/.exec(command.stdout)}#explorer/transaction/${old.transaction}/1040`);
  await shows(/number 0 in block 1030\b/);
  t.strictSame(await page.locator('h2').allTextContents(), ['Order']);

  step(t, 'a search at a node that has pruned blocks says so');
  const pruning = net.api('node-3');
  await eventually('node-3 has pruned', async () => (await fetchJson(`${pruning}/v1/blocks?limit=1`)).lowest > 3);
  await page.goto(`${pruning}/#explorer/transaction/${(await readBlock(3)).transaction}/100`);
  await shows(/Not found in the blocks (\d+) to 99.*keeps no block below \1\. Ask a node with more history/);
  await inspect('pruned');
  await search('3', /No answer.*the lowest stored block is/);

  step(t, 'a lost node is named in words');
  await page.goto(`${url}/#explorer`);
  await shows('Earlier blocks');
  await net.kill(['node-0']);
  await shows('The server of this page does not answer');
  await inspect('lost');
  net.start('node-0');
  await shows('Earlier blocks');
});

t.test('[WHY-31] browsing every page, with right and wrong tokens, changes no status, incident or alert', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const app = modulePath('test/support/ledgers/echo.ts');
  await net.init({ app, parameters });
  const closed = { ...net.config('node-1'), reading: 'closed' };
  writeFileSync(join(net.dir, 'net/node-1/config.json'), JSON.stringify(closed));
  const createLine = async (name: string, role: string) =>
    (await net.ok('node', 'token', 'create', name, 'net/node-1', '--role', role)).stdout.trim();
  const line = await createLine('visitor', 'read');
  const writerLine = await createLine('writer', 'submit');
  const token = line.split(' ')[1]!;
  for (const name of NAMES) net.start(name, '--app', app);
  const { page, shows, enter, search, inspect } = await openBrowser(t);

  // Only node-2 has a user. So any success or refusal that the other two nodes count comes from the browser.
  const genesis = readFileSync(join(net.dir, 'net/genesis.json'));
  const ledger = new LedgerClient({ genesis, url: net.api('node-2'), timeoutMs: PATIENCE_MS });
  await net.inEpoch(0, ['node-0', 'node-2', 'node-3']);
  const transaction = new UserKey(new Uint8Array(32).fill(7)).sign(
    ledger.chainId,
    { key: 'greeting', value: 'hello' },
    { id: '1', expires: Date.now() + 1_800_000 },
  );
  const { height } = await fetchJson(`${net.api('node-2')}/v1/transactions?wait=outcome&timeout=60000`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ encoding: 'hex', transactions: [toHex(transaction)] }),
  });

  // The nodes do not start at the same moment, which can be an incident.
  let browsedFrom = Number.POSITIVE_INFINITY;
  const observe = async (name: string) => {
    const read = (route: string) =>
      fetchJson(`${net.api(name)}/v1/${route}`, { headers: { authorization: `Bearer ${token}` } });
    const { node } = await read('health-status');
    return {
      code: node.code,
      alerts: node.checks.filter(({ isAlerting }: { isAlerting: boolean }) => isAlerting),
      activity: (await read('why')).service.activity,
      incidents: (await read('incidents')).incidents.filter(({ began }: { began: number }) => began > browsedFrom),
    };
  };
  const observeIdle = (name: string) =>
    eventually(`${name} is idle`, async () => {
      const state = await observe(name).catch(() => null);
      return state?.code === 'idle' && state.alerts.length === 0 && state;
    });
  const before = [await observeIdle('node-0'), await observeIdle('node-1')];
  browsedFrom = Date.now();
  t.strictSame(before[1]!.activity, { lastSuccessMsAgo: null, refusals: [] });

  step(t, 'each wrong token gets an answer, and a right one is taken in any wrapping');
  const unknown = `synod_visitor_${ABSENT}`;
  for (const [address, wrapped, content] of [
    ['#console', `  ${token} `, 'served by node-1'],
    ['#explorer', `Bearer ${token}`, 'Proved in this browser'],
    ['#explorer/key/greeting', line, 'hello'],
  ] as const) {
    await page.goto('about:blank');
    await page.goto(`${net.api('node-1')}/${address}`);
    await shows('needs a token');
    await inspect('sign-in');
    const refusals = [
      ['pässword €', 'this text holds no whole token'],
      [unknown, 'this node refuses the token'],
      [unknown, 'this node refuses the token'],
      [writerLine, 'the token is valid, but lacks the role "read"'],
    ] as const;
    for (const [index, [text, words]] of refusals.entries()) {
      await enter('Token', text);
      await shows(`Attempt ${index + 1}: ${words}`);
    }
    await inspect('wrong-token');
    await enter('Token', wrapped);
    await shows(content);
  }

  step(t, 'every page, at a node with tokens, at one without, and through `synod console`');
  const command = new Program(['console', '--network', 'net'], { cwd: net.dir });
  net.nodes.set('console', command);
  await command.printed('#console');
  for (const url of [`${net.api('node-1')}/`, `${net.api('node-0')}/`, /http\S+(?=#)/.exec(command.stdout)]) {
    await page.goto(`${url}#explorer`);
    await shows(`Block ${height}`);
    for (const [text, result] of [
      [String(height), /1 transaction.*applied/],
      [`0X${hashOf(transaction).toUpperCase()}`, /Outcome.*Applied.*Order/],
      ['outcome 0', /Outcome 0/],
      ['greeting', /hello/],
      ['list seat/', /100 keys/],
      ['Epoch 0', /with the genesis document/],
      [ABSENT, /Not found in the blocks 1 to.*as a key of the state/],
      ['no-such-key', /The key is absent/],
      ['list no-such-prefix', /0 keys/],
      ['99999', /Not found/],
      [`${height}/7`, /has no transaction 7/],
      ['outcome 99999', /Not found/],
      ['outcome x', /"x" is not the number/],
      ['epoch 9', /proves no epoch above 0/],
      [`evidence ${ABSENT.slice(32)}`, /Not found/],
    ] as const)
      await search(text, result);

    await page.getByRole('link', { name: 'Console' }).click();
    await page.getByLabel('Digest').fill(ABSENT);
    await shows('Search the older blocks');
    await page.getByLabel('Digest').fill(hashOf(transaction));
    await page.getByRole('link', { name: 'Prove the outcome' }).click();
    await shows('Applied');
  }

  t.strictSame([await observe('node-0'), await observe('node-1')], before);
});
