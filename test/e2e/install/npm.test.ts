// Installs the working tree in each way that docs/how-to/install.md offers without our own tarballs: from a git URL and
// from a plain `npm pack`, each into a project and through npx, and globally as far as npm allows.
// Then runs an installation under the oldest Node of each line that `engines` allows.
// Suite: release.

import { execFile } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import t, { type Test } from 'tap';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { openStore } from '../../../storage/open.ts';
import { backends } from '../../support/backends.ts';
import { projectFiles } from '../../support/links.ts';

t.setTimeout(0);

// Outside the repository, so that its node_modules cannot hide a missing dependency.
const root = mkdtempSync(join(tmpdir(), 'synod-npm-'));
t.teardown(() => rmSync(root, { recursive: true }));

const env = {
  ...process.env,
  // A user has none of the settings that `npm run` passes on from the clone.
  npm_config_ignore_scripts: undefined,
  npm_config_local_prefix: undefined,
  npm_config_prefer_offline: 'true',
  // Without Node's headers, an attempt to compile fails at once.
  npm_config_nodedir: join(root, 'no-headers'),
};

async function run(cwd: string, command: string, ...args: string[]): Promise<string> {
  const { stdout } = await promisify(execFile)(command, args, { cwd, env, timeout: 900_000 });
  return stdout.trim();
}

function createProject(): string {
  const folder = mkdtempSync(join(root, 'project-'));
  writeFileSync(join(folder, 'package.json'), '{ "type": "module" }');
  return folder;
}

/** Commits the files of the working tree to a new repository, and returns its URL. */
async function commitWorkingTree(): Promise<string> {
  const folder = join(root, 'repository');
  for (const path of projectFiles) cpSync(projectPath(path), join(folder, path));
  await run(folder, 'git', 'init', '--quiet');
  await run(folder, 'git', 'add', '--all');
  await run(folder, 'git', '-c', 'user.name=test', '-c', 'user.email=test@example.org', 'commit', '-qm', 'test');
  return `git+${pathToFileURL(folder)}`;
}

/** Returns the path of this version of Node. The package holds the program, so no install script is needed. */
async function installNode(version: string): Promise<string> {
  const project = createProject();
  const name = `node-${process.platform}-${process.arch}`;
  await run(project, 'npm', 'install', '--ignore-scripts', `${name}@${version}`);
  return join(project, 'node_modules', name, 'bin/node');
}

const manifest: { version: string; exports: Record<string, string>; engines: { node: string } } = JSON.parse(
  readFileSync(projectPath('package.json'), 'utf8'),
);
const exportNames = Object.keys(manifest.exports).map((path) => join('synod', path));

async function checkDemo(t: Test, cwd: string, command: string, ...args: string[]): Promise<void> {
  t.match(await run(cwd, command, ...args, 'demo', '--once'), 'all checks passed', 'the demo runs');
}

async function checkExports(t: Test, project: string, node: string): Promise<void> {
  const script = exportNames.map((name) => `import '${name}';`).join('');
  await t.resolves(run(project, node, '--input-type=module', '-e', script), 'every export loads');
}

async function checkTypes(t: Test, project: string): Promise<void> {
  const imports = exportNames.map((name, index) => `export * as export${index} from '${name}';`);
  writeFileSync(join(project, 'typed.ts'), imports.join('\n'));
  const tsc = [projectPath('node_modules/typescript/bin/tsc'), '--strict', '--noEmit', '--module', 'nodenext'];
  const nodeTypes = ['--typeRoots', projectPath('node_modules/@types'), '--types', 'node'];
  await t.resolves(run(project, process.execPath, ...tsc, ...nodeTypes, 'typed.ts'), 'every export has types');
}

/** Checks that the installed package reads a store of this tree, and gives a new store the same engine. */
async function checkStorage(t: Test, installed: string, node: string): Promise<void> {
  const folder = mkdtempSync(join(root, 'stores-'));
  const store = await openStore(join(folder, 'existing'));
  await store.write([{ type: 'put', key: Buffer.from('key'), value: Buffer.from('value') }]);
  await store.close();

  const script = `
    import { openStore } from '${pathToFileURL(join(installed, 'dist/storage/open.js'))}';
    const [existing, created] = [await openStore('existing'), await openStore('created')];
    console.log(existing.name, Buffer.from(await existing.get(Buffer.from('key'))).toString(), created.name);
    await Promise.all([existing.close(), created.close()]);`;
  t.equal(await run(folder, node, '--input-type=module', '-e', script), `${backends[0]} value ${backends[0]}`);
}

await run(projectPath('.'), 'npm', 'pack', '--ignore-scripts', '--loglevel=error', '--pack-destination', root);
const tarball = join(root, `synod-${manifest.version}.tgz`);
const gitUrl = await commitWorkingTree();

for (const [source, spec] of Object.entries({ 'a plain tarball': tarball, 'a git URL': gitUrl })) {
  t.test(`${source} installs into a project`, { timeout: 0 }, async (t) => {
    const project = createProject();
    await run(project, 'npm', 'install', spec);

    await checkDemo(t, project, join(project, 'node_modules/.bin/synod'));
    await checkExports(t, project, process.execPath);
    await checkTypes(t, project);
    await checkStorage(t, join(project, 'node_modules/synod'), process.execPath);
  });

  t.test(`${source} runs through npx`, { timeout: 0 }, async (t) => {
    await checkDemo(t, createProject(), 'npx', '--yes', '--package', spec, 'synod');
  });
}

t.test('a global installation refuses a git URL, and works with the tarball of that URL', { timeout: 0 }, async (t) => {
  const prefix = mkdtempSync(join(root, 'prefix-'));
  const install = (spec: string) => run(prefix, 'npm', 'install', '--global', '--prefix', prefix, spec);
  await t.rejects(install(gitUrl), { code: 1, stderr: /Run `npm pack URL`/ });

  await run(prefix, 'npm', 'pack', '--loglevel=error', gitUrl);
  await install(`./synod-${manifest.version}.tgz`);

  await checkDemo(t, root, join(prefix, 'bin/synod'));
  await checkStorage(t, join(prefix, 'lib/node_modules/synod'), process.execPath);
});

t.test('an installation without install scripts runs under the oldest Node of each line', { timeout: 0 }, async (t) => {
  const project = createProject();
  await run(project, 'npm', 'install', '--ignore-scripts', tarball);
  const installed = join(project, 'node_modules/synod');

  // `engines` names the minimums of the older lines, and allows the later lines from their first release.
  for (const version of [...manifest.engines.node.match(/\d+\.\d+\.\d+/g)!, '24.0.0', '26.0.0'])
    await t.test(`Node ${version}`, { timeout: 0 }, async (t) => {
      const node = await installNode(version);
      await checkDemo(t, project, node, join(installed, 'dist/cli/main.js'));
      await checkExports(t, project, node);
      await checkStorage(t, installed, node);
    });
});

t.test('the setup and the release build refuse Node 22.5.1', { timeout: 0 }, async (t) => {
  const node = await installNode('22.5.1');
  await t.rejects(run(root, node, projectPath('tools/setup.mjs')), { code: 1, stderr: /is needed, this is 22\.5\.1/ });
  await t.rejects(run(root, process.execPath, projectPath('deploy/release.mjs'), '--node', node), {
    code: 2,
    stderr: /is Node 22\.5\.1, but synod needs .*\[release-node\]/,
  });
});

t.test('the release build refuses a Node that needs an unusual library', async (t) => {
  // The stand-in is this Node, with one more library in its report.
  const preload = join(root, 'report.cjs');
  writeFileSync(
    preload,
    "process.report.getReport = () => ({ sharedObjects: ['/lib/libc.so.6', '/lib/libuv.so.1'] });",
  );
  const node = join(root, 'node');
  writeFileSync(node, `#!/bin/sh\nexec '${process.execPath}' --require '${preload}' "$@"`, { mode: 0o755 });

  await t.rejects(run(root, process.execPath, projectPath('deploy/release.mjs'), '--node', node), {
    code: 2,
    stderr: /may lack: libuv\.so\.1 \[release-node\]/,
  });
});
