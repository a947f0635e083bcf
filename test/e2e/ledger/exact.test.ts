// Feeds the inputs of support/wire/nasty.ts through the entrances of a real network, and reads them from its displays.
// SYNOD_SCREENSHOTS names a folder for pictures of the explorer.
// Suite: wide.

import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import axe from 'axe-core';
import t from 'tap';
import { readAppSettings } from '../../../cli/genesis/app-option.ts';
import { LedgerClient, UserKey, verifyProof } from '../../../client/index.ts';
import { readSigned } from '../../../client/ledger/user-transaction.ts';
import { concat, toHex } from '../../../crypto/bytes.ts';
import { bytesForDisplay, decodeUtf8, jsonForDisplay } from '../../../crypto/exact-text.ts';
import { native } from '../../../crypto/native.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { SecretKey, signBytes } from '../../../keys/keypair.ts';
import { ENVELOPE_AT, ID_AT, userSigningBytes } from '../../../keys/user-key.ts';
import { launchBrowser } from '../../support/browser.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { testdir } from '../../support/testdir.ts';
import { INEXACT_JSON, LOOKALIKES, UNPORTABLE_JSON } from '../../support/wire/nasty.ts';

t.setTimeout(0);

t.test('exact input and output', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const at = (path: string) => join(net.dir, path);
  const app = modulePath('test/support/ledgers/echo.ts');
  await net.init({ app, parameters: { viewTimeoutMs: 5_000 } });
  for (const i of [0, 1, 2, 3]) net.start(`node-${i}`, '--app', app);
  const url = net.api('node-0');
  const genesis = readFileSync(at('net/genesis.json'));
  const ledger = new LedgerClient({ genesis, url, timeoutMs: 180_000 });
  const seed = new Uint8Array(32).fill(7);
  const user = new UserKey(seed);
  const sign = (body: Record<string, unknown>, serial: number, expires = Date.now() + 1_800_000) =>
    user.sign(ledger.chainId, body, { id: `${serial}`, expires });
  /** Returns the height of the block that holds these transactions, in this order. */
  const order = async (transactions: readonly Uint8Array[]): Promise<number> => {
    const body = JSON.stringify({ encoding: 'hex', transactions: transactions.map(toHex) });
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body };
    const answer = await (await fetch(`${url}/v1/transactions?timeout=60000`, request)).text();
    return JSON.parse(answer).height ?? Promise.reject(new Error(answer));
  };
  const texts = LOOKALIKES.flatMap((bytes) => decodeUtf8(bytes) ?? []);
  const other = ledger.as(new UserKey(new Uint8Array(32).fill(8)));
  const echoed = await other.send({ key: 'odd/\u202ekey ', value: texts });

  await t.test('[EXACT-1] settings and signed bodies', async (t) => {
    for (const text of [...INEXACT_JSON, ...UNPORTABLE_JSON]) {
      writeFileSync(at('settings.json'), text);
      t.throws(() => readAppSettings(at('settings.json')), { code: 'usage' }, text);
      // As a signer in another language would make it.
      const secret = SecretKey.fromSeed(seed);
      const content = concat(sign({}, 0).subarray(ENVELOPE_AT, ID_AT + 1), Buffer.from(text));
      const signature = signBytes(secret, userSigningBytes(ledger.chainId, content));
      t.same(readSigned(concat(secret.publicKey, signature, content), ledger.chainId), { refused: 'malformed' }, text);
    }
    writeFileSync(at('settings.json'), '"M\xfcller"', 'latin1');
    t.throws(() => readAppSettings(at('settings.json')), /not UTF-8/);
    for (const value of [Number.NaN, 1 / 0, 2 ** 53, 1n, [undefined], new Date(0), new Map(), seed, sign, '\ud800']) {
      t.throws(() => sign({ value }, 0), { code: 'json-inexact' });
      await t.rejects(other.send({ value }), { code: 'option-invalid', details: { option: 'body' } });
    }
    await t.rejects(ledger.value('\ud800'), { code: 'option-invalid' });
    t.match(await (await fetch(`${url}/v1/proofs/state?data=fc`)).json(), { error: { message: /malformed/ } });
    t.strictSame((await ledger.value('odd/\u202ekey ')).value, texts);
  });

  await t.test('[EXACT-1] the commands', async (t) => {
    const lines = LOOKALIKES.flatMap((line, index) => [
      Buffer.from(toHex(line)),
      Buffer.from(index % 2 ? '\r\n' : '\n\n'),
    ]);
    writeFileSync(at('lines'), Buffer.concat([Buffer.from('\ufeff'), ...lines.slice(0, -1)]));
    const submit = ['submit', '--network', 'net', '--timeout', '120s', '--json'];
    const { stdout } = await net.ok(...submit, '--lines', '--hex', '--file', 'lines');
    const ordered = stdout
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line));
    t.strictSame(
      ordered.map(({ sha256 }) => sha256),
      LOOKALIKES.map((bytes) => toHex(native.sha256(bytes))),
    );
    const range = ['--from', `${ordered[0].height}`, '--to', `${ordered.at(-1).height}`];
    const followed = (await net.ok('follow', '--network', 'net', ...range)).stdout.split('\n');
    const shown = followed.map((line) => line.replace(/^ {2}\d+ {2}/, ''));
    for (const bytes of LOOKALIKES) t.ok(shown.includes(bytesForDisplay(bytes)), bytesForDisplay(bytes));
    t.match(await net.synod(...submit, 'M\ufffdller'), { code: 2, stderr: /argument 7 is not UTF-8/ });
    writeFileSync(at('lines'), '\ufeffpay\r\n', 'utf16le');
    t.match(await net.synod(...submit, '--lines', '--file', 'lines'), { code: 2, stderr: /is UTF-16/ });
  });

  await t.test('[EXACT-1] a proof shows what it proves', async (t) => {
    const proof = 'proof' in echoed ? echoed.proof : '';
    t.ok((await verifyProof(Buffer.from(proof), genesis)).text.includes(jsonForDisplay(texts)));
    // A person would read the first of the two fields.
    const twice = proof.replace('"status":', '"status":"never","status":');
    await t.rejects(verifyProof(Buffer.from(twice), genesis), { code: 'proof-invalid' });
  });

  await t.test('the explorer', async (t) => {
    const browser = await launchBrowser();
    t.teardown(() => browser.close());
    const page = await browser.newPage({ viewport: { width: 1100, height: 800 } });
    page.setDefaultTimeout(120_000);
    const sheet = async (name: string | RegExp, text: RegExp) => {
      const found = page.getByRole('region', { name }).and(page.locator('.proved')).filter({ hasText: text });
      return (await found.textContent()) ?? '';
    };
    const visit = async (address: string, base = url) => {
      await page.goto('about:blank');
      await page.goto(`${base}/#explorer/${address}`);
    };
    const inspect = async (name: string) => {
      const { SYNOD_SCREENSHOTS: folder } = process.env;
      if (folder) await page.screenshot({ path: join(folder, `explorer-${name}.png`), fullPage: true });
      await page.evaluate(axe.source);
      t.same(await page.evaluate('axe.run().then(({ violations }) => violations.map(({ id }) => id))'), [], name);
      t.ok(await page.evaluate('document.documentElement.scrollWidth <= innerWidth'), `${name}: fits the width`);
    };
    const saved = async () => {
      const download = page.waitForEvent('download');
      await page.getByRole('button', { name: 'Save the proof' }).click();
      return (await verifyProof(readFileSync(await (await download).path()), genesis)).text;
    };
    const first = sign({ value: 'first' }, 0);
    const second = sign({ value: 'second' }, 1);
    const unsigned = Buffer.from(`${'pay eve 1000'.padEnd(ID_AT + 1)}{"pay":"bob"}`);
    const losers = [sign({ value: 'rival' }, 0), sign({ value: 'late' }, 2, 1)];
    const large = Buffer.from(INEXACT_JSON[0]!);
    const height = await order([first, first, second, second, ...losers, unsigned, large, ...LOOKALIKES]);

    await t.test('only the executed copy is shown as applied', async (t) => {
      await visit(`block/${height}`);
      await sheet(/transactions$/, /applied/);
      const rows = await page.locator('.rows li').allInnerTexts();
      t.same(
        rows.flatMap((row, index) => (/applied/.test(row) ? index : [])),
        [0, 2],
      );
      t.match(rows[6], /pay eve 1000/, 'no unsigned byte is hidden');
      const previews = await page.locator('.rows .line').allInnerTexts();
      t.same(
        previews.slice(8),
        LOOKALIKES.map((bytes) => bytesForDisplay(bytes)),
        'different bytes look different',
      );
      await inspect('copies');
      for (const [index, words] of [
        [1, /A copy, which had no effect.*as number 0/],
        [2, /Applied.*second/],
        [3, /A copy, which had no effect.*as number 2/],
        [4, /Never applied.*has used its id/],
        [5, /Never applied.*has expired.*Its id is unused since the chain began/],
      ] as const) {
        await visit(`transaction/${height}/${index}`);
        t.equal(/Applied/.test(await sheet('Outcome', words)), index === 2);
      }
      await inspect('never');
      t.match(await saved(), /never/);
      await visit(`transaction/${height}/7`);
      t.match(await sheet('Order', /wei/), /1000000000000000065/);
    });

    await order([sign({ lot: 'lot-7' }, 2)]);
    let timer = { height: 0, number: 0 };
    for await (timer of ledger.outcomes()) if ('timer' in timer) break;

    await t.test('a block leads to the outcomes of its hook and its timers', async (t) => {
      await page.emulateMedia({ colorScheme: 'dark' });
      await visit(`block/${timer.height}`);
      t.notMatch(await sheet('Hook and timers', /hook.*applied.*timer "lot-7".*applied/), /does not prove/);
      await inspect('timers');
      await page.getByRole('link', { name: `Outcome ${timer.number}` }).click();
      await sheet('Outcome', /Applied.*"sold": "lot-7"/s);
      t.match(await saved(), /the timer "lot-7"/);
    });

    await t.test('a list is proved complete, page by page', async (t) => {
      await page.setViewportSize({ width: 360, height: 740 });
      await page.getByLabel('Search for').fill('list seat/');
      await page.keyboard.press('Enter');
      await sheet('100 keys', /seat\/100.*seat\/199.*and more follow/);
      await page.getByRole('link', { name: 'Next page' }).click();
      await sheet('1 key', /seat\/200.*no more follow/);
      t.match(await saved(), /"seat\/200" holds "free"/);
      await visit('list/odd/');
      await sheet('1 key', /odd\/\\u\{202e\}key\\u\{20\}/);
      await inspect('list');
    });

    await t.test('a liar can leave out no key and no timer', async (t) => {
      const hex = (text: string) => Buffer.from(text).toString('hex');
      const liar = createServer(async ({ url: path = '' }, response) => {
        // It answers with true outcomes, but from the timer on, so the hook's outcome is missing.
        const asked = path.replace(/block-outcomes\?data=\w+/, `outcomes?data=${hex(`${timer.number}`)}`);
        const answer = await fetch(url + asked);
        const type = answer.headers.get('content-type') ?? '';
        const body = Buffer.from(await answer.arrayBuffer());
        response.writeHead(answer.status, { 'content-type': type });
        response.end(type.includes('json') ? `${body}`.replace(hex('"seat/101"\t"free"\n'), '') : body);
      }).listen(0, '127.0.0.1');
      t.teardown(() => void liar.close().closeAllConnections());
      await once(liar, 'listening');
      const base = `http://127.0.0.1:${(liar.address() as AddressInfo).port}`;
      await visit(`block/${timer.height}`, base);
      t.match(await sheet('Hook and timers', /lot-7/), /does not prove that this list is complete/);
      await visit('list/seat/', base);
      await page.getByRole('heading', { name: 'Not proved' }).waitFor();
      t.equal(await page.locator('.proved').count(), 0);
    });
  });
});
