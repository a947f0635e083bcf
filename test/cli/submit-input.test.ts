// `synod submit` refuses an input that it could misread, and names the line and the cause.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { SubmitInput } from '../../cli/log/submit-input.ts';
import { testdir } from '../support/testdir.ts';

const file = join(testdir(t), 'input');
const BYTES_MAX = 1_000;

async function open(content: string | Buffer, options: { readonly hex?: true } = {}): Promise<SubmitInput> {
  writeFileSync(file, content);
  return SubmitInput.open([], { file: [file], lines: true, ...options });
}

async function linesOf(input: SubmitInput): Promise<string[]> {
  const lines: string[] = [];
  for await (const { bytes, origin } of input.read(() => BYTES_MAX)) lines.push(`${origin.line} ${Buffer.from(bytes)}`);
  return lines;
}

const utf16 = (text: string): Buffer => Buffer.from(text, 'utf16le');

t.test('[EXACT-1] a file as people save it gives the same transactions', async (t) => {
  for (const content of ['pay ü\n\n b \n', '\ufeffpay ü\r\n\r\n b '])
    t.strictSame(await linesOf(await open(content)), ['1 pay ü', '3  b ']);

  const hex = '\ufeff6A\r\n  \r\n6b \r\n';
  for (const content of [hex, utf16(hex), utf16(hex).swap16()])
    t.strictSame(await linesOf(await open(content, { hex: true })), ['1 j', '3 k']);
});

t.test('[EXACT-1] an ambiguous file is refused before its first line is sent', async (t) => {
  const cases: readonly (readonly [string | Buffer, RegExp])[] = [
    [utf16('\ufeffa\nb\n'), /^line 1 .* is UTF-16$/],
    [utf16('\ufeffa\nb\n').swap16(), /^line 1 .* is UTF-16$/],
    [utf16('a\nb\n'), /^line 1 .* UTF-16 or UTF-32 without/],
    [Buffer.from('fffe000061000000', 'hex'), /^line 1 .* is UTF-32$/],
    ['a\rb\r', /^line 1 .* carriage return/],
    ['a\r'.repeat(BYTES_MAX), /^line 1 .* carriage return/],
    ['a\nb\r\r\n', /^line 2 .* carriage return/],
    ['\ufeffa\n\ufeffb\n', /^line 2 .* byte order mark/],
    ['a\nb\ufeffc\n', /^line 2 .* byte order mark/],
    ['a\n \t\r\nb\n', /^line 2 .* only white space/],
    ['a\r\n\x1a', /^line 2 .* Ctrl-Z/],
    [Buffer.from('a\n\nM\xfcller\n', 'latin1'), /^line 3 .* not UTF-8/],
    [`a\n${'x'.repeat(BYTES_MAX + 1)}\n`, /^line 2 .* transactionBytesMax/],
    [`a\n${'x'.repeat(5 << 20)}`, /^line 2 .* larger than any transaction/],
  ];
  for (const [content, message] of cases) await t.rejects((await open(content)).check(BYTES_MAX), { message });
  await t.rejects((await open('61\nnot hex\n', { hex: true })).check(BYTES_MAX), { message: /^line 2 .* not hex/ });
});

t.test('a missing file, or the name of a file as a transaction, is refused', async (t) => {
  await t.rejects(SubmitInput.open([], { file: [file, `${file}.2`], lines: true }), { code: 'ENOENT' });
  for (const options of [{ lines: true }, { file: [file] }] as const)
    await t.rejects(SubmitInput.open([file], options), { message: /would be submitted as text/ });
});
