// Builds one folder that runs without Node or npm, and its archive (docs/how-to/install.md). It needs no network.

import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import * as fs from 'node:fs';
import { basename, dirname, join, relative, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { GLIBC_BINARY, ORIGINAL_SHA256 } from '../dist/storage/rocks-patch.js';
import { isSupportedNode, NODE_RANGE } from '../tools/node-versions.mjs';

/** The libraries that docs/how-to/install.md asks of a host, and that the image has: glibc, libstdc++ and libatomic. */
const HOST_LIBRARIES = /^(linux-vdso|ld-linux[\w-]*|lib(c|m|dl|rt|pthread|gcc_s|stdc\+\+|atomic))\.so/;

const { values, positionals } = parseArgs({
  options: { node: { type: 'string' }, tag: { type: 'string' } },
  allowPositionals: true,
});
const destination = resolve(positionals[0] ?? 'dist-release');
const run = (command, ...args) => execFileSync(command, args, { encoding: 'utf8' });
const readJson = (path) => JSON.parse(fs.readFileSync(path, 'utf8'));
const sha256 = (path) => createHash('sha256').update(fs.readFileSync(path)).digest('hex');
const node = inspectNode(values.node ?? process.execPath);
process.chdir(dirname(import.meta.dirname));
const { version, license } = readJson('package.json');
if (values.tag !== undefined && values.tag !== `v${version}`) {
  console.error(`release: the tag ${values.tag} is not that of version ${version} [release-tag]`);
  console.error(`  Tag this commit as v${version}, or change the version in package.json first.`);
  process.exit(2);
}
const lock = readJson('package-lock.json').packages;
const name = `synod-${version}-${node.target}`;
const folder = join(destination, name);
const lib = join(folder, 'lib');
const tarballs = [`synod-${version}.tgz`, `synod-client-${version}.tgz`];

run(process.execPath, 'tools/pack.mjs', destination);
fs.rmSync(folder, { recursive: true, force: true });
fs.mkdirSync(lib, { recursive: true });
run('tar', '-xzf', join(destination, tarballs[0]), '-C', lib, '--strip-components=1', '--no-same-owner');
const direct = Object.keys(readJson(join(lib, 'package.json')).dependencies).map((each) => locate(each));
const graph = copyPackages(direct);
for (const path of fs.readdirSync(lib, { recursive: true }))
  if (basename(dirname(path)) === 'prebuilds' && basename(path) !== node.target)
    fs.rmSync(join(lib, path), { recursive: true });
for (const [to, from] of Object.entries({
  'node/node': node.path,
  'node/LICENSE': node.license,
  'lib/dist/www/LICENSE.preact': 'node_modules/preact/LICENSE',
  'playground.html': 'dist/playground.html',
  'incident.html': 'dist/incident.html',
  'bin/synod': 'deploy/synod.sh',
  'install.sh': 'deploy/install.sh',
  'enable.sh': 'deploy/enable.sh',
  'synod.service': 'deploy/synod.service',
  'synod-app.service': 'deploy/synod-app.service',
  'synod-backup.service': 'deploy/synod-backup.service',
  'synod-backup.timer': 'deploy/synod-backup.timer',
  Dockerfile: 'deploy/Dockerfile',
  'compose.yaml': 'deploy/compose.yaml',
  helm: 'deploy/helm',
}))
  fs.cpSync(from, join(folder, to), { recursive: true, dereference: true });
fs.writeFileSync(join(folder, 'sbom.cdx.json'), `${JSON.stringify(billOfMaterials(), null, 2)}\n`);
const files = fs.readdirSync(folder, { recursive: true }).filter((path) => fs.statSync(join(folder, path)).isFile());
writeChecksums(folder, files);
// The archive records nothing about the user or the time of the build.
const neutral = ['--sort=name', '--owner=0', '--group=0', '--numeric-owner', '--mode=u+w,go=rX', '--mtime=@946684800'];
run('tar', ...neutral, '-I', 'gzip -1', '-cf', `${folder}.tar.gz`, '-C', destination, name);
fs.copyFileSync('dist/playground.html', join(destination, 'playground.html'));
writeChecksums(destination, [...tarballs, `${name}.tar.gz`, 'playground.html']);
console.log(folder);

/** Returns the facts about a Node program. Exits if other hosts could not run synod with a copy of it. */
function inspectNode(program) {
  const refuse = (reason) => {
    console.error(`release: ${program} ${reason} [release-node]`);
    console.error('  Unpack a build for Linux from https://nodejs.org, and pass its bin/node with --node.');
    process.exit(2);
  };
  let facts;
  try {
    const question = `JSON.stringify([
      process.execPath, process.platform, process.arch, process.versions.node, process.report.getReport().sharedObjects,
    ])`;
    // A preloaded library is not one that this Node needs.
    facts = JSON.parse(execFileSync(program, ['-p', question], { env: { ...process.env, LD_PRELOAD: '' } }));
  } catch {
    refuse('is not a Node that runs on this machine');
  }
  const [path, platform, arch, version, libraries] = facts;
  if (platform !== 'linux') refuse('is not built for Linux');
  if (!isSupportedNode(version)) refuse(`is Node ${version}, but synod needs ${NODE_RANGE}`);
  const foreign = libraries.map((library) => basename(library)).filter((library) => !HOST_LIBRARIES.test(library));
  if (foreign.length > 0) refuse(`needs shared libraries that a host may lack: ${foreign.join(', ')}`);
  const license = ['LICENSE', 'share/doc/nodejs/LICENSE']
    .map((file) => join(path, '../..', file))
    .find((file) => fs.existsSync(file));
  if (license === undefined) refuse('comes without its licence');
  return { path, license, version, target: `${platform}-${arch}` };
}

/** Returns the lockfile's path of the package that an import in the folder `from` finds. */
function locate(wanted, from = '.') {
  const path = join(from, 'node_modules', wanted);
  return path in lock || from === '.' ? path : locate(wanted, dirname(from));
}

/**
 * Copies these packages and all that they need, and returns what each needs. `npm install` would ignore our lockfile.
 */
function copyPackages(first) {
  const paths = new Set(first);
  const needs = new Map();
  for (const path of paths) {
    const filter = (file) => relative(path, file) !== 'node_modules';
    fs.cpSync(path, join(lib, path), { recursive: true, dereference: true, filter });
    const needed = Object.keys(lock[path].dependencies ?? {}).map((each) => locate(each, path));
    needs.set(path, needed);
    for (const each of needed) paths.add(each);
  }
  return needs;
}

function billOfMaterials() {
  // The page's bundle contains preact.
  const embedded = [...fs.readdirSync(join(lib, 'dist/vendor')), 'preact'].map((each) => locate(each));
  return {
    bomFormat: 'CycloneDX',
    specVersion: '1.5',
    version: 1,
    metadata: {
      component: {
        type: 'application',
        'bom-ref': 'synod',
        name: 'synod',
        version,
        licenses: [{ expression: license }],
      },
    },
    components: [
      {
        type: 'platform',
        'bom-ref': 'node',
        name: 'node',
        version: node.version,
        cpe: `cpe:2.3:a:nodejs:node.js:${node.version}:*:*:*:*:*:*:*`,
        licenses: [{ expression: 'MIT' }],
        hashes: [{ alg: 'SHA-256', content: sha256(node.path) }],
      },
      ...[...graph.keys(), ...embedded].sort().map(componentOf),
    ],
    dependencies: [
      { ref: 'synod', dependsOn: ['node', ...direct, ...embedded] },
      ...[...graph].map(([ref, dependsOn]) => ({ ref, dependsOn })),
    ],
  };
}

function componentOf(path) {
  const { name, version, license } = readJson(join(path, 'package.json'));
  if (version !== lock[path].version) throw new Error(`${path} differs from the lockfile: run npm ci`);
  const [, bits, digest] = /^sha(\d+)-(\S+)/.exec(lock[path].integrity);
  return {
    type: 'library',
    'bom-ref': path,
    name,
    version,
    purl: `pkg:npm/${name.replace('@', '%40')}@${version}`,
    licenses: typeof license === 'string' ? [{ expression: license }] : undefined,
    hashes: [{ alg: `SHA-${bits}`, content: Buffer.from(digest, 'base64').toString('hex') }],
    ...(name === 'rocksdb' && describeRocksPatch()),
  };
}

/** The hash of a package is that of its archive. So a patched binary has its own entry. */
function describeRocksPatch() {
  const name = join('lib/dist/vendor/rocksdb', GLIBC_BINARY);
  const patched = join(folder, name);
  if (!fs.existsSync(patched)) return {};
  const notes = `storage/rocks-patch.ts changes nine bytes of the symbol table, so that Node 22 and later load the binary. The original has the SHA-256 ${ORIGINAL_SHA256}.`;
  return {
    pedigree: { patches: [{ type: 'unofficial' }], notes },
    components: [{ type: 'file', name, hashes: [{ alg: 'SHA-256', content: sha256(patched) }] }],
  };
}

function writeChecksums(base, paths) {
  const lines = paths.toSorted().map((path) => `${sha256(join(base, path))}  ${path}\n`);
  fs.writeFileSync(join(base, 'SHA256SUMS'), lines.join(''));
}
