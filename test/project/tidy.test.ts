// Checks of the sources that reviewers would otherwise have to remember. Every rule of the specification appears in
// code and in a test, only keys/ can sign, and there are no leftovers.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { handWritten, layerOf, type Source, sources, tests } from '../support/sources.ts';

const root = projectPath('.');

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

t.test('only keys/ can sign', async (t) => {
  const signing = ['sign', 'createSign', 'createPrivateKey', 'generateKeyPair', 'generateKeyPairSync'];
  const privateNames = ['signBytes', 'exportSeed'];
  const broken: string[] = [];
  for (const { path, folder, imports } of sources) {
    // The bench's faulty member and its forge sign what no guard would.
    if (folder === 'keys' || ['lab/bench/faulty-member.ts', 'lab/bench/harness/forge.ts'].includes(path)) continue;
    for (const { target, own, names } of imports) {
      if (own && layerOf(target) === 'keys')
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

t.test('folders are filled in one way', async (t) => {
  // These rename single files, never a folder.
  const renamers = [
    'keys/exclusive-file.ts',
    'cli/shared/key-files.ts',
    'cli/node/repair.ts',
    'cli/node/aside-files.ts',
  ];
  renamers.push(...['folder', 'catalog', 'offline-pruning'].map((name) => `storage/segments/${name}.ts`));
  // These also rename a hidden folder that they have made themselves, inside the log's directory.
  renamers.push('storage/damage/preserve-files.ts', 'storage/convert.ts');
  const otherWays = ({ path, text }: Pick<Source, 'path' | 'text'>) => [
    ...(renamers.includes(path) ? [] : linesWith(text, /\brename(Sync)?\(|\brename(Sync)? as /)),
    ...linesWith(text, /\breaddir(Sync)?\([^()]*\)\)?\.length/),
  ];
  const product = sources.filter(({ path, folder }) => path !== 'storage/files.ts' && folder !== 'lab/bench');
  t.strictSame(
    product.flatMap((source) => otherWays(source).map((line) => `${source.path}:${line}`)),
    [],
    'a mount point cannot be renamed, and an empty one holds lost+found: use storage/files.ts, or `writeFileAtomically` for a file',
  );
  for (const text of ['await fs.rename(draft, to);', 'if ((await readdir(to)).length > 0) return;'])
    t.equal(otherWays({ path: 'cli/a.ts', text }).length, 1, text);
});

t.test('[EXACT-1] no entrance or display has a lossy decoder of its own', async (t) => {
  /** Each of these files may decode leniently, for the reason given. Other files use crypto/exact-text.ts. */
  const allowed: Readonly<Record<string, string>> = {
    'crypto/exact-text.ts': 'it is strict',
    'keys/text-file.ts': 'free text with U+FFFD is refused by its callers',
    'client/connect.ts': 'a key file is ASCII',
    'client/ledger/ask-node.ts': 'the proved parts of an answer are hex',
    'daemon/inspect/reports/self-report.ts': 'it reads diagnostics',
    'cli/shared/cluster.ts': 'it reads the log of a replica',
    'cli/shared/passphrase.ts': 'a passphrase with U+FFFD is refused',
  };
  // The schema of a genesis document allows only ASCII.
  const isLossy = (line: string) =>
    /new TextDecoder\(|from 'node:readline'/.test(line) && !/^\s*(\*|\/\/)|parseGenesis\(/.test(line);
  const lossy = sources.filter(({ folder, text }) => folder !== 'lab/bench' && text.split('\n').some(isLossy));
  t.strictSame(lossy.map(({ path }) => path).sort(), Object.keys(allowed).sort());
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

t.test('the tree contains nothing specific to one machine', async (t) => {
  // Built from parts, so that this file does not match.
  const positions = new RegExp(
    `(?<![\\w.])/(${['wo' + 'rk', 'ro' + 'ot', 'Us' + 'ers', 'ho' + 'me/\\w+', 'tm' + 'p/\\w'].join('|')})/`,
  );
  const found: string[] = [];
  for (const path of handWritten)
    for (const line of linesWith(readFileSync(join(root, path), 'utf8'), positions)) found.push(`${path}:${line}`);
  t.strictSame(found, [], 'absolute paths of a developer machine');
  const lock = readFileSync(join(root, 'package-lock.json'), 'utf8');
  t.strictSame(linesWith(lock, /"resolved"/), [], 'package-lock.json names no registry');
});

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

function linesWith(text: string, pattern: RegExp): number[] {
  return text.split('\n').flatMap((line, index) => (pattern.test(line) ? [index + 1] : []));
}
