// The shape of the tree (docs/explain/adr/0028-tree.md): its layers, the size of its files, and its names.

import { readFileSync } from 'node:fs';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { layerOf, type Source, sourceOf, sources, tests } from '../support/sources.ts';

const BASE = 'crypto protocol keys';
const DAEMON = `${BASE} storage client daemon/loop daemon/inspect daemon hosting/contract hosting cli`;

/** For each layer: the layers that it may import, types included. The daemon's come first, so they import no other. */
const folders: Readonly<Record<string, string>> = {
  crypto: '',
  protocol: 'crypto',
  storage: 'crypto protocol',
  keys: 'crypto protocol storage',
  client: BASE,
  'daemon/inspect': 'crypto protocol',
  'daemon/loop': BASE,
  'daemon/web-ui': 'crypto protocol daemon/inspect client',
  daemon: `${BASE} storage client daemon/loop daemon/inspect`,
  'hosting/contract': `${BASE} client`,
  hosting: `${BASE} storage client daemon/inspect daemon hosting/contract`,
  cli: `${BASE} storage client daemon/inspect daemon hosting/contract hosting`,
  'apps/ledger': `${BASE} client hosting/contract`,
  'apps/drivers': 'client apps/ledger hosting/contract',
  'apps/examples': `${BASE} client apps/ledger daemon cli`,
  'lab/sim': `${BASE} storage daemon/loop`,
  'lab/course/play': `${BASE} daemon/loop lab/sim`,
  'lab/course/page': 'crypto protocol daemon/inspect daemon/web-ui lab/sim lab/course/play',
  'lab/course': `${DAEMON} lab/sim lab/course/play`,
  'lab/incident': 'crypto protocol client daemon/inspect daemon/web-ui lab/course/play lab/course/page',
  'lab/sim/cli': `${DAEMON} lab/sim lab/course/play lab/course`,
  'lab/bench': `${DAEMON} apps/ledger apps/drivers apps/examples`,
};

/** The parts of a folder. Each imports only the parts before it. A loose file that is not named here is in no part. */
const parts: Readonly<Record<string, string>> = {
  protocol: 'base chain wire epoch verify app explanation.ts engine recording shell.ts pbft crash paxos raft cores.ts',
  keys: 'guard',
  'daemon/inspect': 'why reports replay',
  client: 'net submit follow ledger proofs',
  'lab/sim': 'checks world users faults trials search',
  daemon: 'process shared access remote replica telemetry transport gateway http node',
  hosting: 'process execution api',
  'apps/drivers': 'shared evm abci',
  'daemon/web-ui': 'views console explorer',
  cli: 'shared audit node reconfigure genesis log diagnose app dev',
};

/** The packages that a folder may import. A folder that is not named here may import any. */
const packages: Readonly<Record<string, string>> = {
  crypto: '@noble/ed25519 @noble/hashes',
  protocol: 'zod #msgpackr',
  storage: '#rocksdb classic-level',
  keys: 'zod @noble/ed25519 @noble/hashes',
  'daemon/inspect': 'zod',
  'daemon/loop': '',
  client: 'ws zod @noble/hashes @ethereumjs/mpt @ethereumjs/rlp',
  'apps/ledger': '',
  'lab/sim': '',
  'daemon/web-ui': 'preact zod',
  'lab/course/play': '',
  'lab/course/page': 'preact synod:sources',
  'lab/incident': 'preact zod',
};

/** These folders run in a browser too, and import no module of Node. */
const portable = ['protocol', 'daemon/inspect', 'daemon/web-ui', 'lab/course/page', 'lab/incident'];

const exported = Object.values<string>(JSON.parse(readFileSync(projectPath('package.json'), 'utf8')).exports).map(
  (path) => path.replace(/^\.\/dist\/(.*)\.js$/, '$1.ts'),
);

const LINES_MAX = 700;
/** Tests are few and large on purpose: each file costs a process. */
const TEST_LINES_MAX = 1500;

const wordsOf = (list = ''): string[] => list.split(' ');
/** Counts the lines of code. Comments and blank lines are free, so that no limit punishes an explanation. */
const linesOf = ({ text }: Source): number =>
  text.split('\n').filter((line) => !/^\s*($|\/\/|\/\*|\*)/.test(line)).length;
const isNodeModule = (name: string): boolean => name.startsWith('node:');
/** Returns `@noble/hashes` for `@noble/hashes/sha2.js`. */
const packageOf = (name: string): string => name.split('/', name.startsWith('@') ? 2 : 1).join('/');

const stepsOf = (path: string): string[] => path.slice(layerOf(path).length + 1).split('/');

/** Returns the position of a file's part in its folder, or -1. */
function rankOf(path: string): number {
  // The contract names the engine's ChainState, and the engine fills the contract's Ready: they are one layer.
  const part = path === 'protocol/core.ts' ? 'engine' : (stepsOf(path)[0] ?? '');
  return wordsOf(parts[layerOf(path)]).indexOf(part);
}

function brokenImports({ path, folder, imports }: Source): string[] {
  const allowed = folders[folder];
  if (allowed === undefined) return [`${folder}/ is not in the table`];
  const needsPart = folder === 'protocol' || (folder in parts && stepsOf(path).length > 1);
  if (needsPart && rankOf(path) < 0) return [`${path} is in no part`];
  const isAllowed = (target: string): boolean => {
    if (target === 'keys/simulation-key.ts' && !/^lab\/(sim|course\/play)$/.test(folder)) return false;
    // Anybody can write a driver: ours use only what the package exports, and their contract with the commands.
    if (folder === 'apps/drivers' && layerOf(target) !== folder)
      return [...exported, 'hosting/contract/driver.ts'].includes(target);
    if (layerOf(target) !== folder) return wordsOf(allowed).includes(layerOf(target));
    return rankOf(path) < 0 || rankOf(target) <= rankOf(path);
  };
  const isAllowedPackage = (name: string): boolean =>
    isNodeModule(name)
      ? !portable.includes(folder)
      : !(folder in packages) || wordsOf(packages[folder]).includes(packageOf(name));
  return imports
    .filter(({ target, own }) => !(own ? isAllowed(target) : isAllowedPackage(target)))
    .map(({ target }) => `${path} imports ${target}`);
}

/** Returns the names of types that several files export. A `-web.ts` twin repeats the names of its original. */
function repeatedTypes(files: readonly Source[]): string[] {
  const homes = new Map<string, string[]>();
  for (const { path, text } of files.filter(({ path }) => !path.endsWith('-web.ts')))
    for (const [, name = ''] of text.matchAll(/^export (?:abstract )?(?:interface|type|class) (\w+)/gm))
      homes.set(name, [...(homes.get(name) ?? []), path]);
  return [...homes].filter(([, paths]) => paths.length > 1).map(([name, paths]) => `${name}: ${paths.join(', ')}`);
}

t.test('imports follow the arrows', async (t) => {
  t.strictSame(sources.flatMap(brokenImports), []);
});

t.test('the table of folders has no circle', async (t) => {
  const order = Object.keys(folders);
  for (const [folder, imports] of Object.entries(folders))
    t.ok(
      wordsOf(imports).every((other) => order.indexOf(other) < order.indexOf(folder)),
      `${folder}/ imports only folders above it`,
    );
});

/** Returns the files that import themselves through other files. Types and dynamic imports count too. */
function filesInCircles(files: readonly Source[]): string[] {
  const targetsByPath = new Map(files.map(({ path, imports }) => [path, imports.map(({ target }) => target)]));
  return [...targetsByPath].flatMap(([path, targets]) => {
    const reached = new Set(targets);
    for (const file of reached) for (const target of targetsByPath.get(file) ?? []) reached.add(target);
    return reached.has(path) ? path : [];
  });
}

t.test('no files import each other', async (t) => {
  t.strictSame(filesInCircles(sources), []);

  const planted = ['ab', 'bc', 'cb'].map(([from, to]) =>
    sourceOf(`cli/${from}.ts`, `import type { A } from './${to}.ts';`),
  );
  t.strictSame(filesInCircles(planted), ['cli/b.ts', 'cli/c.ts']);
});

t.test('protocol/ and all it imports run in any JavaScript engine', async (t) => {
  const byPath = new Map(sources.map((source) => [source.path, source]));
  const seen = new Set<string>();
  const impure: string[] = [];
  const visit = (path: string, from: string) => {
    if (seen.has(path)) return;
    seen.add(path);
    for (const { target, own } of byPath.get(path)?.imports ?? []) {
      if (own) visit(target, path);
      else if (isNodeModule(target)) impure.push(`${path} (reached from ${from}) imports ${target}`);
    }
  };
  for (const { path, folder } of sources) if (folder === 'protocol') visit(path, path);
  t.strictSame(impure, []);
});

t.test('synod/verify imports nothing of networking or of the engine, not even a type', async (t) => {
  const byPath = new Map(sources.map((source) => [source.path, source]));
  const reached = new Set(['client/proofs/index.ts']);
  for (const path of reached) for (const { target } of byPath.get(path)?.imports ?? []) reached.add(target);
  const own = /^(crypto|protocol\/(base|chain|wire|epoch|verify)|client\/(ledger|proofs))\/|^(client|keys)\/[^/]*$/;
  const foreign = /^(node:(crypto|module|os|worker_threads)|zod\/(mini|locales)|#msgpackr|@noble\/.*|@ethereumjs\/.*)$/;
  const connects = (path: string) => /\b(fetch|WebSocket)\(/.test(byPath.get(path)?.text ?? '');
  t.strictSame(
    [...reached].filter((path) => !(own.test(path) || foreign.test(path)) || connects(path)),
    [],
  );
  t.ok(reached.has('@ethereumjs/mpt'), 'the search follows dynamic imports too');

  const needless = filesLoadedWith('client/proofs/index.ts').filter((path) =>
    /\/(handshake|rekey|codec|audit)\.ts$/.test(path),
  );
  t.strictSame(needless, [], 'of the wire format, it loads nothing that only a connection needs');
});

/** Returns the files that Node loads with these ones: types and dynamic imports do not count. */
function filesLoadedWith(...paths: string[]): string[] {
  const byPath = new Map(sources.map((source) => [source.path, source]));
  const loaded = new Set(paths);
  for (const path of loaded) {
    const code = byPath.get(path)?.text.replace(/^(import|export) type \{[^;]*;|\bimport\('/gm, '') ?? '';
    for (const { target } of sourceOf(path, code).imports) loaded.add(target);
  }
  return [...loaded];
}

t.test('a node without an application loads no code for applications', async (t) => {
  const isForApps = (path: string) => /^(apps|hosting|client\/ledger)\//.test(path);
  const node = ['cli/main.ts', 'cli/node/start.ts', 'cli/node/observe.ts', 'daemon/node/lifecycle.ts'];
  t.strictSame(filesLoadedWith(...node).filter(isForApps), []);
  t.ok(filesLoadedWith('cli/node/backup.ts').some(isForApps), 'the search finds such code in a backup');
});

t.test('files are small, and begin with a description', async (t) => {
  const all = [...sources, ...tests];
  const long = all.filter((file) => linesOf(file) > (file.folder === 'test' ? TEST_LINES_MAX : LINES_MAX));
  t.strictSame(
    long.map((file) => `${file.path}: ${linesOf(file)} lines`),
    [],
    `files longer than ${LINES_MAX} lines of code (tests: ${TEST_LINES_MAX}): split them by rule`,
  );
  t.strictSame(
    all.filter(({ text }) => !/^(#!.*\n)?\/\//.test(text)).map(({ path }) => path),
    [],
    'files that do not open with a comment',
  );
});

t.test("a type's name means one thing", async (t) => {
  t.strictSame(repeatedTypes(sources.filter(({ folder }) => folder !== 'lab/bench' && folder !== 'apps/examples')), []);
});

t.test('the checks of the tree find planted faults', async (t) => {
  const broken = (path: string, target: string) => brokenImports(sourceOf(path, `import type { A } from '${target}';`));
  for (const [path, target] of [
    ['daemon/web-ui/a.ts', '../config.ts'],
    ['cli/node/a.ts', '../../apps/ledger/index.ts'],
    ['daemon/node/a.ts', '../../hosting/contract/application.ts'],
    ['daemon/node/a.ts', '../../lab/sim/run.ts'],
    ['cli/node/a.ts', '../../lab/sim/run.ts'],
    ['daemon/replica/a.ts', '../http/routes.ts'],
    ['protocol/wire/a.ts', '../core.ts'],
    ['daemon/new/a.ts', 'zod'],
    ['apps/drivers/evm/a.ts', '../../../client/net/http.ts'],
    ['new/a.ts', 'zod'],
    ['daemon/loop/a.ts', 'ws'],
    ['daemon/inspect/why/a.ts', 'node:fs'],
  ] as const)
    t.equal(broken(path, target).length, 1, `${path} imports ${target}`);
  t.strictSame(broken('daemon/http/a.ts', '../replica/replica.ts'), []);
  const twice = [sourceOf('loop/a.ts', 'export class A {}'), sourceOf('sim/b.ts', 'export type A = 1;')];
  t.strictSame(repeatedTypes(twice), ['A: loop/a.ts, sim/b.ts']);
});
