// Hex and base64 must accept the same texts in Node and in a browser.
// Suite: long.

import { runInNewContext } from 'node:vm';
import { buildSync } from 'esbuild';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { launchBrowser } from '../support/browser.ts';

t.setTimeout(0);

const samples = [0, 1, 63, 64, 65, 66, 67, 300].map((length) =>
  Buffer.from(Array.from({ length }, (_, at) => 251 + 37 * at)),
);
/** Node reads only the low byte of a character, so the last one looks like an `A`. */
const REPLACEMENTS = ['', ' ', '\n', '    ', '=', '-', '_', 'B', 'g', '\0', '\u00c1', '\u0141'];
const VALID = {
  hex: /^([0-9a-fA-F]{2})*$/,
  base64: /^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$/,
};

const variantsOf = (text: string) =>
  [0, 5, text.length - 3, text.length - 2, text.length - 1, text.length].flatMap((at) =>
    REPLACEMENTS.map((replacement) => text.slice(0, at) + replacement + text.slice(at + 1)),
  );

const cases = (['hex', 'base64'] as const).flatMap((encoding) =>
  samples.flatMap((bytes) => variantsOf(bytes.toString(encoding))).map((text) => ({ encoding, text })),
);
const expected = cases.map(({ encoding, text }) => {
  const bytes = Buffer.from(text, encoding);
  return VALID[encoding].test(text) ? `${bytes.join()} ${bytes.subarray(1).toString(encoding)}` : 'refused';
});

// The program prints the whole memory of a decoded value, and encodes a view with an offset.
const contents = `
  import { fromBase64, toBase64 } from './base64.ts';
  import { fromHex, toHex } from './bytes.ts';
  globalThis.results = ${JSON.stringify(cases)}.map(({ encoding, text }) => {
    const [decode, encode] = encoding === 'hex' ? [fromHex, toHex] : [fromBase64, toBase64];
    const bytes = decode(text);
    return bytes ? new Uint8Array(bytes.buffer).join() + ' ' + encode(bytes.subarray(1)) : 'refused';
  });`;
function programFor(platform: 'node' | 'browser'): string {
  const stdin = { contents, resolveDir: projectPath('crypto') };
  const { outputFiles } = buildSync({ stdin, platform, format: 'iife', bundle: true, write: false });
  return `${outputFiles[0]!.text}; results`;
}

t.test('in Node', async (t) => {
  t.strictSame([...runInNewContext(programFor('node'), { Buffer })], expected);
});

t.test('in a browser', async (t) => {
  const browser = await launchBrowser();
  t.teardown(() => browser.close());
  const page = await browser.newPage();
  t.strictSame(await page.evaluate(programFor('browser')), expected);
});
