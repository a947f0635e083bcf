// Builds the tarballs `synod` and `synod-client` from dist/. Usage: `npm run pack [-- FOLDER]`;
// the default folder is dist-packages/.
//
// `synod` has the files of a plain `npm pack`, which package.json lists. `synod-client` has the SDK's exports and all
// that they import. Both are ready to publish: they name no script, source map or document that they lack.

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

const destination = resolve(process.argv[2] ?? 'dist-packages');
process.chdir(dirname(import.meta.dirname));
const project = JSON.parse(readFileSync('package.json', 'utf8'));
const { private: _, scripts, devDependencies, overrides, files, ...published } = project;
const browser = filterEntries(project.browser, (path) => path.endsWith('.js'));
const RELATIVE_IMPORT = /(?:\bfrom |\bimport[ (])['"](\.[\w./@-]+)['"]/g;

const scratch = mkdtempSync(join(tmpdir(), 'synod-pack-'));
try {
  mkdirSync(destination, { recursive: true });
  packClient();
  packSynod();
} finally {
  rmSync(scratch, { recursive: true, force: true });
}

function packSynod() {
  const listing = execFileSync('npm', ['pack', '--dry-run', '--json', '--ignore-scripts', '--loglevel=error']);
  const [{ files }] = Object.values(JSON.parse(listing));
  pack({ manifest: published, readme: 'README.md', files: files.map(({ path }) => path) });
}

function packClient() {
  // An export from cli/ starts nodes, so it needs the whole program.
  const exports = filterEntries(project.exports, (_, path) => !path.startsWith('./dist/cli/'));
  const entries = Object.values(exports);
  const versionsOf = (names, prefix = '') =>
    Object.fromEntries(names.map((name) => [name, `${prefix}${project.dependencies[name]}`]));
  // Only `synod-client/evm` loads these.
  const optionalPeers = ['@ethereumjs/mpt', '@ethereumjs/rlp'];

  pack({
    manifest: {
      ...published,
      name: 'synod-client',
      description: 'The SDK and the verifier of synod, for Node and browsers',
      bin: undefined,
      exports,
      imports: { '#msgpackr': project.imports['#msgpackr'].default },
      dependencies: versionsOf(['@noble/ed25519', '@noble/hashes', 'ws', 'zod']),
      peerDependencies: versionsOf(optionalPeers, '^'),
      peerDependenciesMeta: Object.fromEntries(optionalPeers.map((name) => [name, { optional: true }])),
    },
    readme: 'docs/reference/sdk.md',
    files: [
      'LICENSE',
      ...findImported([...entries, ...Object.values(browser)], (path) => path),
      ...findImported(entries, typesOf),
      ...['dist/vendor/msgpackr', 'docs'].flatMap(filesIn),
    ],
  });
}

function pack({ manifest, readme, files }) {
  const folder = join(scratch, manifest.name);
  for (const file of files) cpSync(file, join(folder, file));
  for (const file of files) {
    if (file.endsWith('.md')) copyDocument(file, folder, file);
    if (file.endsWith('.js'))
      writeFileSync(join(folder, file), readFileSync(file, 'utf8').replace(/^\/\/# sourceMappingURL=.*/m, ''));
  }
  copyDocument(readme, folder, 'README.md');

  // npm refuses to publish a prerelease, such as 0.3.0-dev, without a tag.
  const publishConfig = manifest.version.includes('-') ? { tag: 'next' } : undefined;
  writeFileSync(join(folder, 'package.json'), `${JSON.stringify({ ...manifest, browser, publishConfig }, null, 2)}\n`);

  // The modes of copied files follow the umask of the clone.
  for (const file of filesIn(folder)) chmodSync(file, 0o644);
  execFileSync('npm', ['pack', '--loglevel=error', '--pack-destination', destination], {
    cwd: folder,
    stdio: 'inherit',
  });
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

/** Returns the files of the entries and of all that they import. `fileOf` returns the file for an imported path. */
function findImported(entries, fileOf) {
  const paths = new Set(entries.map((entry) => fileOf(join(entry))));
  for (const path of paths)
    for (const [, target] of readFileSync(path, 'utf8').matchAll(RELATIVE_IMPORT))
      paths.add(fileOf(join(dirname(path), target)));
  return paths;
}

function filterEntries(object, isKept) {
  return Object.fromEntries(Object.entries(object).filter(([key, value]) => isKept(key, value)));
}

function filesIn(folder) {
  return readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name));
}
