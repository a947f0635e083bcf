// Makes a fresh clone runnable: installs the pinned dependencies, compiles TypeScript to dist/, and copies two packages
// there (vendor.mjs). The launcher of the npm scripts, tools/run.mjs, calls it first, and npm calls it to install synod
// from a git URL. It prints nothing if there is nothing to do. It is plain JavaScript without dependencies, since it
// runs before they are installed.

import { spawnSync } from 'node:child_process';
import {
  chmodSync,
  existsSync,
  lstatSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join, relative, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import { isSupportedNode, NODE_RANGE } from './node-versions.mjs';

const root = dirname(dirname(fileURLToPath(import.meta.url)));
/** The compiler takes the folders of `include`, and leaves those of `exclude` to the bundler. */
const { include = [], exclude = [] } = JSON.parse(readFileSync(join(root, 'tsconfig.json'), 'utf8'));
/**
 * Written after a successful build. dist/.tsbuildinfo is not enough, since a failed or type-only run also updates it.
 */
const builtStamp = join(root, 'dist', '.built');

const isBuildOnly = process.argv.includes('--build-only');

requireNode();
refuseGlobalGitInstall();
if (!isBuildOnly) install();
await build();
if (!isBuildOnly) probeDatabase();
noteCommit();

function requireNode() {
  const version = process.versions.node;
  if (!isSupportedNode(version))
    fail(`Node ${NODE_RANGE} is needed, this is ${version}. Get it from https://nodejs.org.`);
}

/**
 * To build a git URL, npm runs `npm install` in a temporary clone, and passes an outer `--global` on to that command.
 * The global folder then becomes a link to the clone, which npm deletes. A failure here makes npm undo the link.
 */
function refuseGlobalGitInstall() {
  const { _PACOTE_NO_PREPARE_: gitUrl, npm_config_global_prefix: prefix } = process.env;
  if (gitUrl === undefined || prefix === undefined) return;
  const installed = join(prefix, 'lib', 'node_modules', 'synod');
  if (!existsSync(installed) || realpathSync(installed) !== root) return;
  fail('npm cannot install a git URL globally. Run `npm pack URL`, and then `npm install -g` with that tarball.');
}

function install() {
  // npm writes the hidden lockfile when it has finished: its age is the age of the installation.
  const installed = timeOf(join(root, 'node_modules', '.package-lock.json'));
  if (installed !== undefined && installed >= (timeOf(join(root, 'package-lock.json')) ?? 0)) return;
  if (lstatSync(join(root, 'node_modules'), { throwIfNoEntry: false })?.isSymbolicLink())
    fail(
      'node_modules is a symbolic link, and `npm ci` would empty its target. Remove the link, or run `node tools/setup.mjs --build-only`.',
    );
  say(installed === undefined ? 'installing dependencies' : 'package-lock.json has changed, installing dependencies');
  // Skip install scripts: the native packages carry prebuilt binaries. Include dev dependencies for the compiler.
  const options = ['--ignore-scripts', '--no-audit', '--no-fund', '--include=dev'];
  // An outer `npm install -g` or `npm pack --dry-run` passes its options on through the environment.
  run(npm(), ['ci', ...options, '--global=false', '--dry-run=false', `--prefix=${root}`], 'npm ci');
}

/** Call this only after the compiler has run, because vendor.mjs imports the built patch of RocksDB. */
async function vendor() {
  const { vendorPackages } = await import('./vendor.mjs');
  vendorPackages();
}

/**
 * Checks that a new log takes a write, once per installation and Node version, so that no replica fails at it later.
 */
function probeDatabase() {
  const stamp = join(root, 'node_modules', '.synod-database');
  const here = `${process.version} ${process.platform} ${process.arch}`;
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === here) return;

  const script = `
    import { openStore } from './dist/storage/open.js';
    const store = await openStore(process.argv[1]);
    await store.write([{ type: 'put', key: Buffer.from('key'), value: Buffer.from('value') }]);
    await store.close();`;
  const directory = mkdtempSync(join(tmpdir(), 'synod-setup-'));
  const args = ['--input-type=module', '-e', script, directory];
  const { status, signal } = spawnSync(process.execPath, args, { cwd: root, stdio: 'inherit' });
  rmSync(directory, { recursive: true, force: true });

  if (status !== 0) fail(`the database does not run under Node ${here} (${signal ?? `exit code ${status}`}).`);
  writeFileSync(stamp, here);
}

async function build() {
  const pageSources = exclude.flatMap((folder) => filesIn(join(root, folder), ''));
  const sources = include
    .flatMap((folder) => filesIn(join(root, folder), '.ts'))
    .filter((path) => !path.endsWith('.d.ts') && !pageSources.includes(path));
  const outputs = new Set(sources.map((path) => join(root, 'dist', `${relative(root, path).slice(0, -3)}.js`)));
  const page = join(root, 'dist', 'www');
  const vendored = join(root, 'dist', 'vendor');
  for (const name of ['index.html', 'main.js', 'main.css']) outputs.add(join(page, name));
  // The daemon builds without apps/ and lab/.
  const hasLab = existsSync(join(root, 'lab'));
  if (hasLab) for (const name of ['playground.html', 'incident.html']) outputs.add(join(root, 'dist', name));
  // Nothing may stay in dist/ without a source. Another file may still import the deleted one, so compile again.
  for (const path of filesIn(join(root, 'dist'), '.js')) {
    if (outputs.has(path) || [page, vendored].some((folder) => path.startsWith(join(folder, sep)))) continue;
    // Tests import some modules of the page.
    if (existsSync(join(root, `${relative(join(root, 'dist'), path).slice(0, -3)}.ts`))) continue;
    rmSync(builtStamp, { force: true });
    rmSync(path);
    rmSync(`${path}.map`, { force: true });
    rmSync(path.replace(/\.js$/, '.d.ts'), { force: true });
  }
  outputs.add(join(root, 'dist', 'cli', 'outline.json'));
  const complete = [...outputs].every((path) => existsSync(path));
  const built = timeOf(builtStamp);
  const inputs = [
    ...sources,
    ...pageSources,
    join(root, 'docs', 'reference', 'spec.md'), // the course quotes its rules
    join(root, 'lab/build.mjs'),
    join(root, 'tsconfig.json'),
    join(root, 'package-lock.json'),
  ];
  if (complete && built !== undefined && inputs.every((path) => (timeOf(path) ?? 0) <= built)) return vendor();
  say(`compiling ${sources.length} files`);
  // The incremental compiler trusts its cache and would not rewrite a lost file.
  if (!complete) rmSync(join(root, 'dist', '.tsbuildinfo'), { force: true });
  const startedAt = new Date();
  const compiler = [process.execPath, join(root, 'node_modules', 'typescript', 'bin', 'tsc')];
  run(compiler, ['-p', 'tsconfig.json'], 'the compiler');
  // The declarations give a program that imports 'synod' its types.
  run(compiler, ['-p', 'client'], 'the compiler');
  await vendor();
  run([process.execPath], [join(root, 'daemon/web-ui/build.mjs')], 'the bundler');
  if (hasLab) run([process.execPath], [join(root, 'lab/build.mjs')], 'the bundler');
  run([process.execPath], [join(root, 'dist/cli/write-outline.js')], 'the outline of the commands');
  makeCommandsExecutable();
  // Date the stamp at the start of the build, so that files edited meanwhile count as newer.
  writeFileSync(builtStamp, `built by tools/setup.mjs with Node ${process.versions.node}\n`);
  utimesSync(builtStamp, startedAt, startedAt);
}

/**
 * The compiler writes no executable files. npx sets the mode, but only when it first meets a folder's path, so a new
 * clone or a new dist/ at a known path would end in "Permission denied".
 */
function makeCommandsExecutable() {
  const { bin = {} } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  for (const command of Object.values(bin)) chmodSync(join(root, command), 0o755);
}

/** Writes the commit that `synod --version` names. It ends in `.changed` if files differ from that commit. */
function noteCommit() {
  const git = (...args) => spawnSync('git', args, { cwd: root, encoding: 'utf8' }).stdout ?? '';
  // A copy without its own history may lie inside another repository.
  const commit = existsSync(join(root, '.git')) ? git('rev-parse', 'HEAD').slice(0, 12) : '';
  const file = join(root, 'dist', 'commit');
  if (commit === '') return rmSync(file, { force: true });
  const text = `${commit}${git('status', '--porcelain') === '' ? '' : '.changed'}\n`;
  if (!existsSync(file) || readFileSync(file, 'utf8') !== text) writeFileSync(file, text);
}

function run([command, ...first], args, what) {
  const { status, signal, error } = spawnSync(command, [...first, ...args], { cwd: root, stdio: 'inherit' });
  if (status === 0) return;
  fail(`${what} failed (${error?.message ?? signal ?? `exit code ${status}`}); see above, then try again.`);
}

function npm() {
  // npm passes its own path to its scripts. Using that path needs no shell and no PATH.
  const npmCli = process.env.npm_execpath;
  if (npmCli !== undefined && basename(npmCli) === 'npm-cli.js') return [process.execPath, npmCli];
  return process.platform === 'win32' ? ['cmd', '/c', 'npm'] : ['npm'];
}

function filesIn(folder, ending) {
  if (!existsSync(folder)) return [];
  return readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && entry.name.endsWith(ending))
    .map((entry) => join(entry.parentPath, entry.name));
}

function timeOf(path) {
  return statSync(path, { throwIfNoEntry: false })?.mtimeMs;
}

function say(sentence) {
  process.stderr.write(`setup: ${sentence}\n`);
}

function fail(sentence) {
  say(sentence);
  process.exit(1);
}
