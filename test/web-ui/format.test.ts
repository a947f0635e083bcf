// The names, sentences and hashes of the web pages.

import fc from 'fast-check';
import t from 'tap';
import { parseHash, symbolsOf, toSentence } from '../../daemon/web-ui/format.ts';

t.test('different members get different short symbols', async (t) => {
  t.strictSame(symbolsOf(['node-0', 'node-12']), ['0', '12']);
  t.strictSame(symbolsOf(['bank-east', 'bank-west', 'audit']), ['BE', 'BW', 'A']);
  t.strictSame(symbolsOf(['east-1', 'west-1']), ['E1', 'W1']);

  const memberNames = fc.uniqueArray(fc.stringMatching(/^[ab12-]{1,5}$/), { maxLength: 20 });
  const areDistinct = (names: string[]) =>
    new Set(symbolsOf(names).filter(({ length }) => length === 1 || length === 2)).size === names.length;
  fc.assert(fc.property(memberNames, areDistinct), { seed: 1, numRuns: 500 });
});

t.test('a sentence keeps the case of a name, and shows no backtick', async (t) => {
  t.equal(toSentence('node-3 is away'), 'node-3 is away.');
  t.equal(toSentence("carol's disk is full", ['carol']), "carol's disk is full.");
  t.equal(toSentence('run `synod why`', ['carol']), 'Run "synod why".');
});

t.test('a hash may have capitals, spaces and 0x', async (t) => {
  t.equal(parseHash(` 0X${'AB'.repeat(32)}\n`), 'ab'.repeat(32));
  t.equal(parseHash('ab'.repeat(31)), undefined);
});
