// Packs both tarballs, installs each in an empty folder, and uses them from TypeScript, Node and Chromium.
// It also runs the linters of packages, from tools/.
// Suite: release.

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { buildSync } from 'esbuild';
import t from 'tap';
import { type ConnectRequest, connect } from '../../../client/index.ts';
import { modulePath, projectPath } from '../../../daemon/process/project-files.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { saveKey } from '../../../keys/keystore.ts';
import { backends } from '../../support/backends.ts';
import { launchBrowser } from '../../support/browser.ts';
import { editorOf } from '../../support/editor.ts';
import { eventually } from '../../support/eventually.ts';
import { deadReferences } from '../../support/links.ts';
import { Program, synod } from '../../support/program.ts';

t.setTimeout(0);

// Outside the repository, so that its node_modules cannot hide a missing dependency.
const root = mkdtempSync(join(tmpdir(), 'synod-packages-'));
const run = (command: string, args: string[], cwd = root) =>
  promisify(execFile)(command, args, { cwd, timeout: 600_000 });
const node = (...args: string[]) => run(process.execPath, args);
const tsc = (...args: string[]) =>
  node(projectPath('node_modules/typescript/bin/tsc'), '--strict', '--module', 'nodenext', ...args);
const bundle = (entry: string, resolveDir: string) =>
  buildSync({
    stdin: { contents: `export * from '${entry}'`, resolveDir },
    bundle: true,
    minify: true,
    globalName: 'synod',
    write: false,
  }).outputFiles[0]!.text;

await node(projectPath('tools/pack.mjs'), root);
// The installed tools stay outside the repository too, because other tests read and copy its files meanwhile.
const tools = join(root, 'tools');
mkdirSync(tools);
for (const file of ['package.json', 'package-lock.json']) copyFileSync(projectPath(`tools/${file}`), join(tools, file));
await run('npm', ['ci', '--prefer-offline', '--ignore-scripts', '--no-audit', '--no-fund'], tools);
const { version } = JSON.parse(readFileSync(projectPath('package.json'), 'utf8'));
const samples: string[] = [];
for (const [name, document] of Object.entries({
  synod: 'docs/manual/first-network.md',
  'synod-client': 'docs/reference/sdk.md',
})) {
  const folder = join(root, name);
  mkdirSync(folder);
  writeFileSync(join(folder, 'package.json'), '{ "type": "module" }');
  for (const [, code] of readFileSync(projectPath(document), 'utf8').matchAll(/```[jt]s\n(.*?)\n```/gs)) {
    const sample = `${name}/sample-${samples.length}`;
    samples.push(sample);
    writeFileSync(join(root, `${sample}.ts`), code!);
  }
  await run(
    'npm',
    ['install', '--ignore-scripts=false', '--prefer-offline', '--no-audit', `../${name}-${version}.tgz`],
    folder,
  );
}

const dev = new Program(['dev', '--network', 'net', '--app', modulePath('test/support/counter-app.ts')], {
  executable: join(root, 'synod/node_modules/.bin/synod'),
  cwd: root,
});
t.teardown(async () => {
  await dev.end('SIGINT');
  rmSync(root, { recursive: true });
});
await eventually('the network is healthy', async () => {
  if (!dev.isRunning) throw new Error('synod dev has ended');
  return (await synod(['why', '--network', 'net'], { cwd: root })).code === 0;
});
const genesis = readFileSync(join(root, 'net/genesis.json'));
const key = readFileSync(join(root, 'net/client.key'), 'utf8');
const members: { name: string; address: string }[] = JSON.parse(`${genesis}`).members;
const replicas = members.map(({ name, address }) => ({ name, url: address }));
const options = { connectTimeoutMs: 120_000 };

for (const name of ['synod', 'synod-client'])
  t.test(`${name} is ready to publish`, async (t) => {
    const tarball = join(root, `${name}-${version}.tgz`);
    const tool = (command: string, ...args: string[]) =>
      run(join(tools, 'node_modules/.bin', command), args, projectPath('.'));
    await t.resolves(run('npm', ['publish', '--dry-run', '--loglevel=error', tarball]), 'npm publish --dry-run');
    await t.resolves(tool('publint', '--strict', tarball), 'publint');
    // .attw.json says that the packages have only ES modules.
    await t.resolves(tool('attw', tarball), 'Are the types wrong?');
  });

t.test('synod-client needs no native module, no daemon and no types of Node', async (t) => {
  const files = readdirSync(join(root, 'synod-client'), { recursive: true, encoding: 'utf8' });
  t.strictSame(
    files.filter((file) =>
      /\.node$|synod-client\/dist\/(cli\/|daemon\/|hosting\/(?!contract)|storage\/|lab\/|test\/)/.test(file),
    ),
    [],
  );
  writeFileSync(
    join(root, 'synod-client/typed.ts'),
    "import { connect } from 'synod-client';\n// @ts-expect-error\nconnect({});",
  );
  await tsc('--noEmit', 'synod-client/typed.ts');
});

t.test('the samples of the quick start and of docs/reference/sdk.md compile and run', async (t) => {
  await tsc(
    '--skipLibCheck',
    '--typeRoots',
    projectPath('node_modules/@types'),
    '--types',
    'node',
    ...samples.map((sample) => `${sample}.ts`),
  );
  const printed: string[] = [];
  for (const sample of samples) printed.push((await node(`${sample}.js`)).stdout);
  t.match(printed.slice(1), [/^\d+\npay bob 5\npay bob 5\n$/, /status: 'ordered'/]);
});

t.test('the links in the README of each package lead to its own files', async (t) => {
  for (const name of ['synod', 'synod-client']) {
    const path = join(root, name, 'node_modules', name, 'README.md');
    const text = readFileSync(path, 'utf8');
    t.match(text, '](docs/manual/own-ledger.md');
    t.strictSame(deadReferences({ path, text }), []);
  }
});

t.test('the installed program creates its logs with the default engine of this platform', async (t) => {
  t.equal(readFileSync(join(root, 'net/node-0/data/log/BACKEND'), 'utf8'), `${backends[0]}\n`);
});

t.test('an editor finds the schema of a config that the installed program wrote', async (t) => {
  const config = join(root, 'net/node-0/config.json');
  t.ok(editorOf(config)(JSON.parse(readFileSync(config, 'utf8'))));
});

t.test('both packages export the file of an outbox', async (t) => {
  for (const name of ['synod', 'synod-client'])
    await t.resolves(
      run(
        process.execPath,
        ['--input-type=module', '-e', `import { FileStorage } from '${name}/outbox-file'`],
        join(root, name),
      ),
    );
});

t.test('an encrypted key opens, and mistakes are refused by name', async (t) => {
  const path = join(root, 'encrypted.key');
  const secret = SecretKey.generate();
  const passphrase = 'a long passphrase';
  await saveKey({ path, secret, protection: 'encrypted', passphrase: { from: 'ask', ask: async () => passphrase } });
  const open = (more: object) => connect({ genesis, replicas, options, ...more } satisfies ConnectRequest);
  const client = await open({ key: readFileSync(path), passphrase });
  t.teardown(() => client.close());
  t.same(client.publicKey, secret.publicKey);
  for (const bad of [readFileSync(path), path, new Uint8Array(31), {}])
    await t.rejects(open({ key: bad }), { code: 'key-invalid' });
  const typo: object = { typo: 1 };
  const unknown = { code: 'option-unknown', details: { option: 'typo' } };
  await t.rejects(open(typo), unknown);
  await t.rejects(open({ options: typo }), unknown);
  await t.rejects(client.submit(genesis, typo), unknown);
  await t.rejects(client.submitBundle([genesis], { wait: 'accepted', ...typo }), unknown);
  await t.rejects(client.submit(genesis, { wait: 'never' } as object), { code: 'option-invalid' });
  t.throws(() => client.follow({ from: 1, ...typo }), unknown);
});

t.test('in Chromium the client submits, follows and verifies, and the simulator loads', async (t) => {
  const browser = await launchBrowser();
  t.teardown(() => browser.close());
  const server = createServer((_, response) => response.end('page'))
    .listen(0, '127.0.0.1')
    .unref();
  await once(server, 'listening');
  const page = await browser.newPage();
  await page.goto(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  const content = bundle('synod-client', join(root, 'synod-client'));
  t.ok(content.length < 400_000, `the bundle has ${content.length} bytes`);
  await page.addScriptTag({ content });
  const seen = await page.evaluate(`(async () => {
    const genesis = Uint8Array.of(${genesis.join()});
    const client = await synod.connect({ genesis, ...${JSON.stringify({ replicas, key, options })} });
    const receipt = await client.submit(Uint8Array.of(42));
    const seen = [...synod.verifyReceipt(JSON.stringify(receipt), genesis).transaction];
    for await (const block of client.follow({ from: receipt.height, to: receipt.height })) seen.push(...block.bundles[0].transactions[0]);
    try {
      synod.verifyReceipt(JSON.stringify({ ...receipt.toJSON(), transaction: 'AA==' }), genesis);
    } catch (error) {
      seen.push(error.code);
    }
    await client.close();
    return seen;
  })()`);
  t.strictSame(seen, [42, 42, 'receipt-invalid']);
  await page.addScriptTag({ content: bundle('./lab/sim/world/cluster.ts', projectPath('.')) });
  t.equal(await page.evaluate('typeof synod.Cluster'), 'function');
});
