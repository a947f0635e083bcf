// Builds the tarballs `synod` and `synod-client` from dist/. Usage: `npm run pack [-- FOLDER]`;
// the default folder is dist-packages/.

import { execFileSync } from 'node:child_process';
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, relative, resolve } from 'node:path';
import { GLIBC_BINARY, patchRocksBinary } from '../dist/storage/rocks-patch.js';

const destination = resolve(process.argv[2] ?? 'dist-packages');
process.chdir(dirname(import.meta.dirname));
const readJson = (path) => JSON.parse(readFileSync(path, 'utf8'));
const project = readJson('package.json');
const lock = readJson('package-lock.json').packages;
const browser = Object.fromEntries(Object.entries(project.browser).filter(([path]) => path.endsWith('.js')));
const IMPORT = /(\bfrom |\bimport[ (]|\brequire\.resolve\()['"]([\w./@-]+)['"]/g;

/** Packages that are copied in, because npm cannot install them safely (docs/explain/adr/0005-dependencies.md). */
const vendored = {
  msgpackr: { main: 'index.js', files: /^((index|pack|unpack|iterators|scan)\.js|LICENSE)$/ },
  rocksdb: { main: 'leveldown.js', files: /^([\w-]+\.js|prebuilds|(.*\/)?(LICENSE|COPYING)[^/]*)$/ },
};

const scratch = mkdtempSync(join(tmpdir(), 'synod-pack-'));
try {
  mkdirSync(destination, { recursive: true });
  pack({
    manifest: { name: 'synod-client', description: 'The SDK and the verifier of synod, for Node and browsers' },
    // Only `synod-client/evm` loads these.
    optionalPeers: ['@ethereumjs/mpt', '@ethereumjs/rlp'],
    readme: 'docs/reference/sdk.md',
    dependencies: ['@noble/ed25519', '@noble/hashes', 'msgpackr', 'ws', 'zod'],
    files: filesIn('docs'),
  });
  pack({
    manifest: { name: 'synod', description: project.description, bin: project.bin },
    readme: 'README.md',
    // The last two for rocksdb.
    dependencies: [...Object.keys(project.dependencies), 'abstract-leveldown', 'node-gyp-build'],
    // Workers and child processes are started by path, so no import leads to them.
    modules: ['dist/cli', 'dist/daemon', 'dist/hosting', 'dist/apps/drivers', 'dist/apps/examples']
      .flatMap(filesIn)
      .filter((path) => path.endsWith('.js')),
    files: [
      'README.md',
      'CHANGELOG.md',
      'SECURITY.md',
      'dist/cli/outline.json',
      'dist/playground.html',
      'dist/incident.html',
      ...['dist/commit'].filter(existsSync),
      // The scripts and the files for containers work only at the top of a release folder.
      ...filesIn('deploy').filter(
        (path) => !/((install|synod)\.sh|\.mjs|Dockerfile|compose\.yaml)$|\bhelm\b/.test(path),
      ),
      ...['dist/www', 'docs', 'apps/examples', 'test/fixtures/bitcoin-block-413567'].flatMap(filesIn),
    ],
  });
} finally {
  rmSync(scratch, { recursive: true, force: true });
}

function pack({ manifest, readme, dependencies, optionalPeers = [], modules = [], files = [] }) {
  const folder = join(scratch, manifest.name);
  const { version, keywords, license, type, engines } = project;
  const entries = Object.values(project.exports);
  copyModules(folder, [...entries, ...Object.values(browser), ...modules], (path) => path);
  copyModules(folder, entries, typesOf);
  for (const file of ['LICENSE', ...files]) cpSync(file, join(folder, file));
  for (const file of files) if (file.endsWith('.md')) copyDocument(file, folder, file);
  copyDocument(readme, folder, 'README.md');
  const pinned = {};
  for (const name of dependencies) {
    if (name in vendored) vendor(name, join(folder, 'vendor', name));
    else pinned[name] = lock[`node_modules/${name}`].version;
  }
  const forPeers = (value) => Object.fromEntries(optionalPeers.map((name) => [name, value(name)]));
  const exports = Object.fromEntries(
    Object.entries(project.exports).map(([name, path]) => [name, { types: typesOf(path), default: path }]),
  );
  writeManifest(folder, {
    ...manifest,
    version,
    keywords,
    license,
    type,
    engines,
    types: exports['.'].types,
    exports,
    browser,
    dependencies: pinned,
    peerDependencies: forPeers((name) => `^${project.dependencies[name]}`),
    peerDependenciesMeta: forPeers(() => ({ optional: true })),
    // npm refuses to publish a prerelease, such as 0.3.0-dev, without a tag.
    ...(version.includes('-') && { publishConfig: { tag: 'next' } }),
  });
  // The modes of copied files follow the umask of the clone.
  for (const file of filesIn(folder)) chmodSync(file, 0o644);
  run('npm', ['pack', '--loglevel=error', '--pack-destination', destination], folder);
}

/** Returns the path of a module's type declarations. */
function typesOf(path) {
  return path.replace(/\.[jt]s$/, '.d.ts');
}

/** Copies a Markdown file and corrects its links. A link to a file that the package lacks becomes plain text. */
function copyDocument(from, folder, to) {
  const link = /```.*?```|`[^`\n]*`|\[([^[\]\n]*)\]\((?![a-z]+:)([^)#\s]+)([^)]*)\)/gs;
  const text = readFileSync(from, 'utf8').replace(link, (whole, label, target, anchor) => {
    if (target === undefined) return whole;
    const path = join(dirname(from), target);
    return existsSync(join(folder, path)) ? `[${label}](${relative(dirname(to), path) || '.'}${anchor})` : label;
  });
  writeFileSync(join(folder, to), text);
}

/** Copies the entries and all that they import. `fileOf` returns the file for an imported path. */
function copyModules(to, entries, fileOf) {
  const paths = new Set(entries.map((entry) => fileOf(join(entry))));
  for (const path of paths) {
    const text = readFileSync(path, 'utf8').replace(IMPORT, (whole, keyword, target) => {
      if (target.startsWith('.')) paths.add(fileOf(join(dirname(path), target)));
      if (!Object.hasOwn(vendored, target)) return whole;
      return `${keyword}'${relative(dirname(path), join('vendor', target, vendored[target].main))}'`;
    });
    mkdirSync(dirname(join(to, path)), { recursive: true });
    writeFileSync(join(to, path), text.replace(/^\/\/# sourceMappingURL=.*/m, ''));
  }
}

function vendor(name, to) {
  const from = join('node_modules', name);
  for (const file of readdirSync(from, { recursive: true }))
    if (vendored[name].files.test(file)) cpSync(join(from, file), join(to, file), { recursive: true });

  // The package carries the patched binary, so it needs no install script and no writable folder.
  if (name === 'rocksdb')
    writeFileSync(join(to, GLIBC_BINARY), patchRocksBinary(readFileSync(join(from, GLIBC_BINARY))));

  const { version, license, type = 'commonjs' } = readJson(join(from, 'package.json'));
  writeManifest(to, { name, version, license, type });
}

function writeManifest(folder, manifest) {
  writeFileSync(join(folder, 'package.json'), `${JSON.stringify(manifest, null, 2)}\n`);
}

function filesIn(folder) {
  if (!existsSync(folder)) return [];
  return readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name));
}

function run(command, args, cwd) {
  execFileSync(command, args, { cwd, stdio: 'inherit' });
}
