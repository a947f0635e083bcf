// A firm's token at two real nodes: rotated under load, hit by the nodes' own faults, and revoked.

import { mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { synod } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const net = new EpochNet(t, testdir(t));
await net.generateKey('issuer.key');
await net.init({ issuer: 'issuer.key', parameters: { viewTimeoutMs: 5_000 } });
const first = 'node-0';
const second = 'node-1';
const foreign = 'node-2';
const urls = new Map([first, second, foreign].map((name) => [name, net.api(name)]));

async function tokenCommand(line: string, input = ''): Promise<string> {
  const { code, stdout, stderr } = await synod(['node', 'token', ...line.split(' ')], { cwd: net.dir, input });
  if (code !== 0) throw new Error(`${line}: ${stderr}`);
  return stdout;
}

const copyTokens = async (from: string, to: string) =>
  tokenCommand(`import net/${to}`, await tokenCommand(`export net/${from}`));

const rotate = async (old: string, overlap: string): Promise<string> =>
  JSON.parse(await tokenCommand(`rotate shop net/${first} --overlap ${overlap} --json`, old)).token;

async function call(node: string, token: string, path: string, body?: string) {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/octet-stream' };
  const response = await fetch(urls.get(node) + path, { method: body ? 'POST' : 'GET', headers, body: body ?? null });
  return { status: response.status, headers: response.headers, body: JSON.parse(await response.text()) };
}

const submit = (node: string, token: string, text: string) => call(node, token, '/v1/transactions?timeout=60000', text);

const shop = JSON.parse(await tokenCommand(`create shop net/${first} --role submit,read --json`));
await copyTokens(first, second);
for (const name of [first, second, foreign, 'node-3']) net.start(name);
await net.ok('grant', 'add', shop.clientKey, '--key', 'issuer.key', '--network', 'net', '--timeout', '180s');
for (const node of [first, second])
  await eventually(`${node} knows the grant`, async () => (await submit(node, shop.token, 'hello')).status === 200);

/** The token that the firm's program uses. */
let token: string = shop.token;

t.test('[AUTH-21] a token is rotated twice under load, and no request fails', async (t) => {
  const failures: object[] = [];
  const sent: string[] = [];
  const delivered = new Map([first, second].map((node) => [node, [] as { data: string; submitter: string }[]]));
  let isRunning = true;

  const keepSubmitting = async (node: string) => {
    while (isRunning) {
      const text = `payment-${sent.length}`;
      sent.push(text);
      const { status, body } = await submit(node, token, text);
      if (status !== 200) failures.push({ node, status, body });
    }
  };
  const paymentsAt = (node: string) =>
    delivered
      .get(node)!
      .map(({ data, submitter }) => `${Buffer.from(data, 'base64')} ${submitter}`)
      .filter((line) => line.startsWith('payment-'));
  const keepReading = async (node: string) => {
    for (let after = 'start'; failures.length === 0 && (isRunning || paymentsAt(node).length < sent.length);) {
      const { status, body } = await call(node, token, `/v1/deliver?after=${after}&timeout=1000`);
      if (status !== 200) return void failures.push({ node, status, body });
      delivered.get(node)!.push(...body.transactions);
      after = body.next;
    }
  };
  const load = [first, second].flatMap((node) => [keepSubmitting(node), keepSubmitting(node), keepReading(node)]);
  const awaitMorePayments = (wanted = sent.length + 40) => eventually('the load goes on', () => sent.length >= wanted);

  for (let rotations = 0; rotations < 2; rotations++) {
    await awaitMorePayments();
    const fresh = await rotate(token, '1h');
    await copyTokens(first, second);
    token = fresh;
  }
  await awaitMorePayments();
  isRunning = false;
  await Promise.all(load);

  t.strictSame(failures, []);
  const expected = sent.map((text) => `${text} ${shop.clientKey}`).sort();
  for (const node of [first, second]) t.strictSame(paymentsAt(node).sort(), expected, `${node} has each payment once`);
});

t.test('[AUTH-21] a submission is polled and repeated with the new token, after the old one has ended', async (t) => {
  const old = token;
  const accepted = await call(first, old, '/v1/transactions?wait=accepted', 'open');
  token = await rotate(old, '0');
  await copyTokens(first, second);

  const error = { code: 'token-unknown', message: /^token shop expired at \S+Z; use the token that has replaced it/ };
  for (const node of [first, second]) t.match(await submit(node, old, 'open'), { status: 401, body: { error } });

  const location = accepted.headers.get('location')!;
  await eventually('the other node has the receipt', async () => (await call(second, token, location)).status === 200);
  const { body } = await submit(second, token, 'open');
  t.match((await call(second, token, `/v1/blocks/${body.height}`)).body, { bundles: [{ client: shop.clientKey }] });
});

t.test("[AUTH-23] a node's own fault gives 503, and an import repairs it", async (t) => {
  const folder = join(net.dir, 'net', second, 'data/tokens');
  const file = join(folder, 'shop');
  const retryable = { status: 503, body: { error: { code: 'damaged', retryable: true, mayBeOrdered: false } } };
  const flipDigit = (digit: string) => (digit === '0' ? '1' : '0');
  const faults: Record<string, () => void> = {
    'a wrong digit': () => writeFileSync(file, readFileSync(file, 'utf8').replace(/(?<="salt":")./g, flipDigit)),
    'an empty record': () => writeFileSync(file, ''),
    'a lost record': () => rmSync(file),
    'a lost folder': () => rmSync(folder, { recursive: true }),
  };
  for (const [name, harm] of Object.entries(faults)) {
    step(t, name);
    harm();
    t.has(await submit(second, token, 'x'), retryable);
    t.has(await call(second, token, '/v1/deliver'), { status: 503 });
    await copyTokens(first, second);
    t.has(await submit(second, token, 'x'), { status: 200 });
  }

  step(t, 'an error of the system');
  renameSync(file, `${folder}.aside`);
  mkdirSync(file);
  t.has(await submit(second, token, 'x'), retryable);
  await net.nodes.get(second)!.printed(/tokens\/shop: EISDIR/);
  rmSync(file, { recursive: true });
  renameSync(`${folder}.aside`, file);

  step(t, 'a node that has never had a token');
  t.has(await submit(foreign, token, 'x'), retryable);
  await tokenCommand(`import net/${foreign} --none`);
  t.has(await submit(foreign, token, 'x'), { status: 401 });
});

t.test('[AUTH-21] a revocation at a node that has missed a rotation ends both tokens', async (t) => {
  const fresh = await rotate(token, '1h');
  await tokenCommand(`revoke shop net/${second}`);
  for (const node of [first, second])
    for (const each of [token, fresh]) t.has(await submit(node, each, 'x'), { status: 401 });
});

t.test('[AUTH-23] without its data folder, a node gives no final refusal before it exits', async (t) => {
  const { token } = JSON.parse(await tokenCommand(`create late net/${second} --role read --json`));
  const data = join(net.dir, 'net', second, 'data');
  renameSync(data, `${data}.gone`);

  const answers = new Set<number | 'none'>();
  await eventually('the node exits', async () => {
    answers.add(
      await call(second, token, '/v1/deliver').then(
        ({ status }) => status,
        () => 'none' as const,
      ),
    );
    return !net.nodes.get(second)!.isRunning;
  });
  t.strictSame(
    [...answers].filter((answer) => answer !== 503 && answer !== 'none'),
    [],
  );
});
