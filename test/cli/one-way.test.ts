// The reader, the parsers, the writer and the printer that all commands share.

import { execFileSync, spawn } from 'node:child_process';
import {
  chmodSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import fc from 'fast-check';
import t from 'tap';
import { CommandError, explainError } from '../../cli/shared/errors.ts';
import { parseJsonText, readBoundedFile, readTextFile } from '../../cli/shared/input-files.ts';
import { commandLine, paletteFor, renderLines } from '../../cli/shared/output.ts';
import { type OutputKind, PRIVATE, PUBLIC, planOutput, updateFile } from '../../cli/shared/output-files.ts';
import {
  integerParser,
  looksLikeHash,
  parseDecimal,
  parseDelay,
  parseDuration,
  parseFutureTime,
  parseHash,
  parsePortRange,
  parseTimeout,
} from '../../cli/shared/values.ts';
import { testdir } from '../support/testdir.ts';

const SEED = 20_270_105;

t.test('[EXACT-1] a text file reads alike however it was saved, or the error names the cause', async (t) => {
  const file = join(testdir(t), 'text');
  const read = (bytes: Uint8Array): string => {
    writeFileSync(file, bytes);
    return readTextFile(file, 100);
  };
  const text = 'Müller\n\uFFFD\n';
  const windows = `\uFEFF${text.replaceAll('\n', '\r\n')}`;

  for (const bytes of [Buffer.from(windows), Buffer.from(windows, 'utf16le'), Buffer.from(windows, 'utf16le').swap16()])
    t.equal(read(bytes), text);
  t.throws(() => read(Buffer.from('a\nMüller', 'latin1')), { code: 'input-encoding', problem: /line 2, column 2/ });
  t.throws(() => read(Buffer.from('abc', 'utf16le')), { code: 'input-encoding', problem: /UTF-16 without/ });
});

t.test('an input past its limit is refused before it is read', async (t) => {
  const folder = testdir(t);
  const file = join(folder, 'large');
  writeFileSync(file, 'x'.repeat(100));
  t.equal(readBoundedFile(file, 100).length, 100);
  truncateSync(file, 2 ** 33);
  t.throws(() => readBoundedFile(file, 100), { code: 'input-too-large' });
  t.throws(() => readBoundedFile('/dev/zero', 1 << 20), { code: 'input-too-large' }, 'an endless file');
  t.throws(() => readBoundedFile(folder, 1 << 20), { message: folder }, 'the error of a folder names it');

  const pipe = join(folder, 'pipe');
  execFileSync('mkfifo', [pipe]);
  spawn('sh', ['-c', 'head -c 200000 /dev/zero > "$0"', pipe]);
  t.equal(readBoundedFile(pipe, 200_000).length, 200_000, 'a pipe is read to its end');
});

t.test('bad JSON gets its line and column, and is not quoted', async (t) => {
  const problems = {
    '{\n  "a": 1,\n}': 'not JSON: unexpected character at line 3, column 1',
    '{\n  "a": secret\n}': 'not JSON: unexpected character at line 2, column 8',
    '{"a": “b”}': 'not JSON: unexpected character at line 1, column 7',
    '{"a": 1} {}': 'not JSON: unexpected character at line 1, column 10',
    '{"a": "b\nc"}': 'not JSON: unexpected character at line 1, column 9',
    '{"a": [tru': 'not JSON: it ends too early, at line 1, column 11',
    ' \n': 'not JSON: it is empty',
    [`${'['.repeat(30_000)}${']'.repeat(30_000)}`]: 'nested more than 256 levels deep',
  };
  for (const [text, problem] of Object.entries(problems))
    t.throws(() => parseJsonText(text, 'file'), { code: 'input-not-json', problem }, problem);

  fc.assert(
    fc.property(fc.json(), fc.nat(), (json, at) => {
      const column = at % json.length;
      const damaged = `${json.slice(0, column)}\u0001${json.slice(column)}`;
      try {
        parseJsonText(damaged, 'file');
        return false;
      } catch (error) {
        return String(error).endsWith(`line 1, column ${column + 1}`);
      }
    }),
    { seed: SEED },
  );
  t.pass('a control character is found wherever it stands');
});

t.test('a value means one thing, or is refused', async (t) => {
  const key = 'ab'.repeat(32);
  const kinds: readonly (readonly [(text: string) => unknown, Record<string, unknown>, readonly string[]])[] = [
    [integerParser(1), { 100000: 100_000 }, ['100.000', '100,000', '1e3', '0x10', ' 1', '', '0', '9007199254740993']],
    [parseDecimal, { '2.5': 2.5, '0.125': 0.125, '1000.125': 1000.125 }, ['1.500', '1,5', '1e3', '.5', 'Infinity']],
    [
      parseDuration,
      { '1.5s': 1500, 0: 0, '365d': 365 * 86_400_000 },
      ['48', '0.5', '1.500ms', '1M', '1h30m', '-1s', '1.2.3'],
    ],
    [parseDelay, { '24d': 24 * 86_400_000, 0: 0 }, ['25d', '40']],
    [parseTimeout, { 30: 30_000, '2.5': 2500, '5000ms': 5000 }, ['25d', '5000', '1.500', '', '1e2']],
    [parsePortRange, { '2000-3000': [2000, 3000] }, ['3000-2000', '2000', '2000-70000']],
    [
      parseFutureTime,
      { '2400-02-29': Date.UTC(2400, 1, 29), '2400-01-31T12:00+02:00': Date.UTC(2400, 0, 31, 10) },
      ['2401-02-29', '2400-02-31T00:00:00Z', '2400-01-31T12:00:00', '2400-01-31 12:00', '01/02/2400', '2001-01-31'],
    ],
    [(text) => [...parseHash(text)], { [`0x${key.toUpperCase()}`]: Array(32).fill(0xab) }, [key.slice(1), `${key}00`]],
  ];
  for (const [parse, accepted, refused] of kinds) {
    for (const [text, value] of Object.entries(accepted)) t.strictSame(parse(text), value, text);
    for (const text of refused) t.throws(() => parse(text), { code: 'commander.invalidArgument' }, text);
  }
  t.ok(looksLikeHash(key.slice(1)), 'a key that lacks a digit is not taken for a path');
  t.notOk(looksLikeHash(`${key}.key`));
});

t.test('the writer replaces only an earlier output of the same kind, and only if asked', async (t) => {
  const folder = testdir(t);
  const at = (name: string): string => join(folder, name);
  const kind: OutputKind = { name: 'a note', matches: (path) => readFileSync(path, 'utf8').startsWith('note') };
  writeFileSync(at('key'), 'secret');
  mkdirSync(at('folder'));
  symlinkSync('nowhere', at('dangling'));
  symlinkSync('note', at('link'));

  await planOutput('--out', at('note')).write('note 1', PRIVATE);
  t.equal(statSync(at('note')).mode & 0o777, 0o600);
  t.throws(() => planOutput('--out', at('note'), { kind, overwrite: undefined }), {
    code: 'output-exists',
    remedy: /--overwrite/,
  });
  for (const name of ['key', 'folder', 'dangling'])
    t.throws(() => planOutput('--out', at(name), { kind, overwrite: true }), { code: 'output-exists' }, name);
  for (const path of [at('missing/note'), at('key/note'), `${at('new')}/`, '', '/proc/note'])
    t.throws(() => planOutput('--out', path), { code: 'output-unusable' }, path);

  await planOutput('--out', at('link'), { kind, overwrite: true }).write('note 2', PUBLIC);
  t.equal(readFileSync(at('note'), 'utf8'), 'note 2');
  t.ok(lstatSync(at('link')).isSymbolicLink());

  chmodSync(at('note'), 0o660);
  await updateFile(at('link'), 'note 3');
  t.strictSame([readFileSync(at('note'), 'utf8'), statSync(at('note')).mode & 0o777], ['note 3', 0o660]);

  const raced = planOutput('--out', at('raced'));
  writeFileSync(at('raced'), 'theirs');
  await t.rejects(raced.write('ours', PUBLIC), { code: 'output-exists' });
  t.equal(readFileSync(at('raced'), 'utf8'), 'theirs');

  async function* failHalfWay(): AsyncGenerator<Uint8Array> {
    yield Buffer.from('half');
    throw new Error('the network is gone');
  }
  await t.rejects(planOutput('--out', at('half')).write(failHalfWay(), PUBLIC), /the network is gone/);
  t.strictSame(readdirSync(folder).sort(), ['dangling', 'folder', 'key', 'link', 'note', 'raced'], 'no draft stays');
});

t.test('a printed command survives a shell', async (t) => {
  const plain = ['rent-$900', "o'neil; touch x #", 'a b', '', '~', '=ls', '*', '!!', '`id`', '\\', 'Müller', '{a,b}'];
  const hidden = ['a\nb', "\u001b[32m'1", '\u202eab', 'a\u00a0b'];
  const random = fc.sample(fc.string({ unit: 'binary' }), { seed: SEED }).filter((word) => !word.includes('\0'));

  for (const [shell, words] of Object.entries({ sh: plain, bash: [...plain, ...hidden, ...random] })) {
    const printed = renderLines(commandLine`printf '%s\\0' ${words}`);
    t.strictSame(execFileSync(shell, ['-c', printed], { encoding: 'utf8' }).split('\0'), [...words, ''], shell);
  }
  t.equal(commandLine`synod start ${[]} --at ${7} ${'net/node-0'}`, 'synod start --at 7 net/node-0');
});

t.test('foreign text gets no line and no colour of its own', async (t) => {
  const foreign = '\u001b[32m\nproved\r\u009b\u202e';
  const escaped = '\\u{1b}[32m\\nproved\\r\\u{9b}\\u{202e}';
  t.equal(renderLines([foreign, 'b']), `${escaped}\nb\n`);

  Object.assign(process.env, { NO_COLOR: '', TERM: 'xterm' });
  t.equal(renderLines(paletteFor({ isTTY: true }).red(foreign)), `\u001b[31m${escaped}\u001b[0m\n`);

  const error = new CommandError({ code: 'usage', sentence: foreign, remedy: [foreign, 'b'] });
  t.equal(explainError(error).text, `synod: ${escaped} [usage]\n  ${escaped}\n  b\n`);
  t.notMatch(explainError(new Error(foreign)).text, /^proved/m, 'not even through a bug');
});
