// Checks of the source tree that reviewers would otherwise have to remember. Every rule of the specification appears in code and in a test.
// Imports follow the architecture, only keys/ can sign, and there are no leftovers.

import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import t from 'tap';
import { projectPath } from '../../daemon/own-files.ts';
import { badLines, isMarkdown, measure, RATE_MAX } from '../support/english.ts';

const root = projectPath('.');
const linesMax = 700;
/** Tests are few and large on purpose: each file costs a process. */
const testLinesMax = 1500;

interface Source {
  /** From the root, with slashes: `protocol/chain/block.ts`. */
  readonly path: string;
  readonly folder: string;
  readonly text: string;
  readonly imports: readonly Import[];
}

interface Import {
  /** `protocol/chain/block.ts` for files of this tree, else the package or `node:` name. */
  readonly target: string;
  readonly own: boolean;
  /** Names in braces; empty for a namespace, a default or a side effect. */
  readonly names: readonly string[];
  readonly typeOnly: boolean;
}

const production = [
  'bench',
  'cli',
  'client',
  'crypto',
  'daemon',
  'examples',
  'inspect',
  'keys',
  'loop',
  'page',
  'protocol',
  'sim',
  'storage',
];
const sources = production.flatMap((folder) => sourcesIn(folder));
const tests = sourcesIn('test');
const byPath = new Map(sources.map((source) => [source.path, source]));

t.test('every rule appears in the documentation, in code and in a test', async (t) => {
  const documented = new Set([
    ...documentedRules('docs/reference/spec.md'),
    ...documentedRules('docs/reference/wire.md'),
  ]);
  const families = new Set([...documented].map(familyOf));
  const inCode = rulesIn(sources, families);
  const inTests = rulesIn(tests, families);
  t.ok(documented.size > 0, 'docs/reference/spec.md defines rules');
  const missing = (from: Iterable<string>, where: ReadonlyMap<string, string> | ReadonlySet<string>) =>
    [...from].filter((rule) => !where.has(rule)).sort();
  t.strictSame(
    missing(documented, inCode),
    [],
    'rules that no file of the code names: write the tag where the rule is kept',
  );
  t.strictSame(missing(documented, inTests), [], 'rules that no test names: write the tag in the test that holds it');
  const undocumented = new Map([...inCode, ...inTests].filter(([rule]) => !documented.has(rule)));
  t.strictSame(
    [...undocumented].map(([rule, path]) => `${rule} in ${path}`).sort(),
    [],
    'tags that docs/reference/spec.md and docs/reference/wire.md do not define',
  );
});

t.test('every row of docs/explain/adversary.md has its test', async (t) => {
  const page = readFileSync(join(root, 'docs/explain/adversary.md'), 'utf8');
  const rows = [...page.matchAll(/^\| (A\d+) \|.*$/gm)].map(([line, row = '']) => ({ row, cells: line.split(' | ') }));
  t.strictSame(
    rows.map(({ row }) => row).sort((a, b) => Number(a.slice(1)) - Number(b.slice(1))),
    rows.map((_, i) => `A${i + 1}`),
    'numbered from A1 on, without a gap',
  );
  const testText = new Map(tests.map(({ path, text }) => [path, text]));
  const missing: string[] = [];
  for (const { row, cells } of rows) {
    // `file`: "title", "title"; `file`: "title"
    const named = [...(cells[4] ?? '').matchAll(/`([a-z0-9/-]+)`: ((?:"[^"]+"(?:, )?)+)/g)].flatMap(
      ([, file, titles = '']) => [...titles.matchAll(/"([^"]+)"/g)].map(([, title = '']) => ({ file, title })),
    );
    if (named.length === 0) missing.push(`${row} names no test`);
    for (const { file, title } of named) {
      const text = testText.get(`test/${file}.test.ts`);
      // A title must begin with this text, in any kind of quotes.
      const isThere = ['`', "'", '"'].some((quote) => text?.includes(`${quote}${title}`));
      if (!isThere) missing.push(`${row}: ${file}.test.ts has no test "${title}"`);
    }
  }
  t.strictSame(missing, []);
});

/** The folders and packages that each folder may import. Node's own modules are checked below. */
const arrows: Readonly<Record<string, { readonly own: readonly string[]; readonly packages: readonly string[] }>> = {
  crypto: { own: [], packages: ['@noble/ed25519', '@noble/hashes'] },
  protocol: { own: ['crypto'], packages: ['zod', 'msgpackr'] },
  storage: { own: ['protocol', 'crypto'], packages: ['rocksdb', 'classic-level', 'msgpackr'] },
  keys: { own: ['protocol', 'crypto'], packages: ['zod', '@noble/ed25519', '@noble/hashes'] },
  client: { own: ['protocol', 'crypto', 'keys'], packages: ['ws', 'zod', 'msgpackr'] },
  loop: { own: ['protocol', 'crypto', 'keys'], packages: [] },
  sim: { own: ['loop', 'protocol', 'crypto', 'keys', 'storage'], packages: [] },
  page: { own: ['inspect', 'sim', 'protocol', 'crypto'], packages: ['preact', 'zod'] },
};

t.test('imports follow the arrows', async (t) => {
  const broken: string[] = [];
  for (const { path, folder, imports } of sources) {
    const arrow = arrows[folder];
    for (const { target, own } of imports) {
      const to = topOf(target);
      if (own && to !== folder && !(arrow?.own ?? production).includes(to)) broken.push(`${path} imports ${target}`);
      if (own && folder !== to && ['bench', 'page'].includes(to)) broken.push(`${path} imports ${target}`);
      // The product runs on real clocks and real keys: only `synod sim` and the playground know the simulator.
      if (own && to === 'sim' && folder !== 'sim' && !/^(cli\/sim\/|page\/playground\/)/.test(path))
        broken.push(`${path} imports ${target}`);
      if (own && target === 'keys/simulation-key.ts' && folder !== 'sim') broken.push(`${path} imports ${target}`);
      if (arrow !== undefined && !own && !isNodeModule(target) && !arrow.packages.includes(packageOf(target)))
        broken.push(`${path} imports the package ${target}`);
    }
  }
  t.strictSame(broken, [], 'imports against the arrows of docs/explain/architecture.md');
});

t.test('imports inside protocol/ run one way', async (t) => {
  const order =
    'base chain wire epoch verify explanation.ts engine recording shell.ts pbft crash paxos raft cores.ts'.split(' ');
  // The contract names the engine's ChainState, and the engine fills the contract's Ready: they are one layer.
  const layerOf = (path: string) => order.indexOf(path === 'protocol/core.ts' ? 'engine' : (path.split('/')[1] ?? ''));
  const broken: string[] = [];
  for (const { path, imports } of sources.filter(({ folder }) => folder === 'protocol')) {
    if (layerOf(path) < 0) broken.push(`${path} is in no layer`);
    for (const { target } of imports)
      if (topOf(target) === 'protocol' && layerOf(target) > layerOf(path)) broken.push(`${path} imports ${target}`);
  }
  t.strictSame(broken, [], 'a layer imports only the layers before it');
});

t.test('the folders of daemon/ have no import cycle, not even for a type', async (t) => {
  // The commands are a layer above demo/ and sim/. The other files of cli/ are tools for all three.
  const partOf = (path: string) =>
    /^daemon\/cli\/(commands\/|program\.ts)/.test(path) ? 'commands' : path.split('/')[1];
  let edges = sources
    .filter(({ folder }) => folder === 'daemon')
    .flatMap(({ path, imports }) =>
      imports.map(({ target }) => ({ path, target, from: partOf(path), to: partOf(target) })),
    )
    .filter(({ target, from, to }) => target.startsWith('daemon/') && from !== to);
  for (let before = -1; edges.length !== before; ) {
    before = edges.length;
    const importing = new Set(edges.map(({ from }) => from));
    const imported = new Set(edges.map(({ to }) => to));
    edges = edges.filter(({ from, to }) => imported.has(from) && importing.has(to));
  }
  t.strictSame(
    edges.map(({ path, target }) => `${path} imports ${target}`),
    [],
  );
});

t.test('protocol/ and all it imports run in any JavaScript engine', async (t) => {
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
  t.strictSame(impure, [], 'Node modules below protocol/');
});

t.test('only keys/ can sign', async (t) => {
  const signing = ['sign', 'createSign', 'createPrivateKey', 'generateKeyPair', 'generateKeyPairSync'];
  const privateNames = ['signBytes', 'exportSeed'];
  const broken: string[] = [];
  for (const { path, folder, imports } of sources) {
    // The bench's faulty member signs what no guard would.
    if (folder === 'keys' || path === 'bench/faulty-member.ts') continue;
    for (const { target, own, names } of imports) {
      if (own && topOf(target) === 'keys')
        for (const name of names) if (privateNames.includes(name)) broken.push(`${path} imports ${name} of ${target}`);
      if (target.replace(/^node:/, '') === 'crypto')
        for (const name of names) if (signing.includes(name)) broken.push(`${path} imports ${name} of ${target}`);
      if (target === '@noble/ed25519')
        for (const name of names) if (/^sign/.test(name)) broken.push(`${path} imports ${name} of ${target}`);
    }
  }
  for (const { path, folder, text } of sources)
    if (folder !== 'keys' && /\bnode\.(sign|createPrivateKey)\(/.test(text)) broken.push(`${path} signs`);
  t.strictSame(broken, [], 'signing outside keys/: ask the guard or the client signer');
});

t.test('no test is left out', async (t) => {
  // The one exception: promtool is no npm package, and .ci/run fetches it.
  const checked = tests.filter(({ path }) => path !== 'test/support/hosts/promtool.ts');
  const found = checked.flatMap(({ path, text }) =>
    linesWith(text, /\.(only|skip|todo)\(|\b(only|skip|todo): *(true|['"`])/).map((line) => `${path}:${line}`),
  );
  t.strictSame(found, [], 'tests that run alone or not at all');
});

t.test('tests get their directories from support/testdir.ts', async (t) => {
  const direct = tests.filter(({ text }) => /\.testdir\(/.test(text)).map(({ path }) => path);
  t.strictSame(direct, ['test/support/testdir.ts']);
});

t.test('files are small, and begin with a description', async (t) => {
  const all = [...sources, ...tests];
  const length = (text: string) => text.split('\n').length;
  const long = all.filter(({ folder, text }) => length(text) > (folder === 'test' ? testLinesMax : linesMax));
  t.strictSame(
    long.map(({ path, text }) => `${path}: ${length(text)} lines`),
    [],
    `files longer than ${linesMax} lines (tests: ${testLinesMax}): split them by rule`,
  );
  t.strictSame(
    all.filter(({ text }) => !/^(#!.*\n)?\/\//.test(text)).map(({ path }) => path),
    [],
    'files that do not open with a comment',
  );
});

t.test('the tree contains nothing specific to one machine', async (t) => {
  // Built from parts, so that this file does not match.
  const places = new RegExp(
    `(?<![\\w.])/(${['wo' + 'rk', 'ro' + 'ot', 'Us' + 'ers', 'ho' + 'me/\\w+', 'tm' + 'p/\\w'].join('|')})/`,
  );
  const found: string[] = [];
  for (const path of textFiles())
    for (const line of linesWith(readFileSync(join(root, path), 'utf8'), places)) found.push(`${path}:${line}`);
  t.strictSame(found, [], 'absolute paths of a developer machine');
  const lock = readFileSync(join(root, 'package-lock.json'), 'utf8');
  t.strictSame(linesWith(lock, /"resolved"/), [], 'package-lock.json names no registry');
});

const documents = textFiles()
  .map((path) => ({ path, text: readFileSync(join(root, path), 'utf8') }))
  .filter(isMarkdown);

t.test('comments and documents are in plain English', async (t) => {
  for (const [name, files] of Object.entries({ comments: [...sources, ...tests], documents }))
    for (const { rule, rate, offences } of measure(files))
      t.ok(rate <= RATE_MAX, `${name}: ${rule} (${rate.toFixed(2)} in 1,000 words)`, { offences });
});

t.test('Markdown has one sentence a line', async (t) => {
  t.strictSame(documents.flatMap(badLines), []);
});

t.test('the checks of prose find planted faults', async (t) => {
  const page = (text: string) => ({ path: 'page.md', text });
  const rates = (file: { path: string; text: string }) => measure([file]).map(({ rate }) => rate);
  t.strictSame(rates(page('Who hears it promises nothing.\nWho leads the next view?')), [100, 0]);
  t.strictSame(rates({ path: 'a.ts', text: '// Skipped where members are trusted.\nlet a = b + c;' }), [0, 200]);
  for (const text of ['One. Two.', '- One that\n  goes on.']) t.equal(badLines(page(text)).length, 1, text);
  t.strictSame(badLines(page('1. Amir et al. say `a. B`.\nTwo.\n| A. B |\n```\nA. B\n```\n- a\n- b')), []);
});

function sourcesIn(folder: string): Source[] {
  return filesIn(folder)
    .filter((path) => /\.tsx?$/.test(path) && !path.endsWith('.d.ts'))
    .map((path) => {
      const text = readFileSync(join(root, path), 'utf8');
      return { path, folder, text, imports: importsOf(path, text) };
    });
}

function importsOf(path: string, text: string): Import[] {
  const found: Import[] = [];
  const pattern =
    /^(?:import|export)\s+(type\s+)?([^'";]*?)\s*from\s+'([^']+)'|^import\s+'([^']+)'|\bimport\(\s*'([^']+)'\s*\)/gm;
  for (const [, typeOnly, clause, from, bare, dynamic] of text.matchAll(pattern)) {
    const specifier = from ?? bare ?? dynamic ?? '';
    const own = specifier.startsWith('.');
    const target = own
      ? relative(root, resolve(join(root, dirname(path)), specifier)).replaceAll('\\', '/')
      : specifier;
    const names = (/\{([^}]*)\}/.exec(clause ?? '')?.[1] ?? '')
      .split(',')
      .map((name) =>
        name
          .trim()
          .replace(/^type\s+/, '')
          .replace(/\s+as\s+.*$/, ''),
      )
      .filter((name) => name !== '');
    found.push({ target, own, names, typeOnly: typeOnly !== undefined });
  }
  return found;
}

function documentedRules(path: string): string[] {
  const text = readFileSync(join(root, path), 'utf8');
  return [...text.matchAll(/\*\*([A-Z]+(?:-[A-Z]+)*-\d+)\*\*/g)].map(([, rule = '']) => rule);
}

function familyOf(rule: string): string {
  return rule.replace(/-\d+$/, '');
}

/** Returns the tags of documented families, and all tags in brackets, as in `[BLK-1]`. */
function rulesIn(files: readonly Source[], families: ReadonlySet<string>): Map<string, string> {
  const found = new Map<string, string>();
  for (const { path, text } of files) {
    for (const [, rule = ''] of text.matchAll(/\b([A-Z]+(?:-[A-Z]+)*-\d+)\b/g))
      if (families.has(familyOf(rule))) found.set(rule, path);
    for (const [, rule = ''] of text.matchAll(/\[([A-Z]+(?:-[A-Z]+)*-\d+)\]/g)) found.set(rule, path);
  }
  return found;
}

/** Returns all hand-written files. */
function textFiles(): string[] {
  const top = readdirSync(root, { withFileTypes: true })
    .filter(
      (entry) => entry.isFile() && !['package-lock.json', '.git'].includes(entry.name) && !entry.name.endsWith('.log'),
    )
    .map((entry) => entry.name);
  const inFolders = [...production, 'deploy', 'docs', 'test', '.ci'].flatMap(filesIn);
  return [...top, ...inFolders].filter((path) => !/^test\/(vectors|fixtures)\//.test(path));
}

function filesIn(folder: string): string[] {
  try {
    return readdirSync(join(root, folder), { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => relative(root, join(entry.parentPath, entry.name)).replaceAll('\\', '/'));
  } catch {
    return []; // a folder that this tree does not have
  }
}

function linesWith(text: string, pattern: RegExp): number[] {
  return text.split('\n').flatMap((line, index) => (pattern.test(line) ? [index + 1] : []));
}

function topOf(path: string): string {
  return path.split('/')[0] ?? '';
}

function isNodeModule(name: string): boolean {
  return name.startsWith('node:');
}

/** Returns `@noble/hashes` for `@noble/hashes/sha2.js`. */
function packageOf(name: string): string {
  return name.split('/', name.startsWith('@') ? 2 : 1).join('/');
}
