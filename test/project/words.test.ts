// synod keeps a few words of its own. A reader who arrives at a page from a search has not read the glossary, and
// searches for the words of his field. So each page gives the standard term beside its first use of such a word.
//
// Only prose counts: not headings, code or the targets of links. Decision records and generated pages are exempt.

import t from 'tap';
import { pages as generated } from '../references/pages.ts';
import { projectFiles, type TextFile, textFile } from '../support/english.ts';

const GLOSSARY = 'docs/reference/glossary.md';

interface OwnWord {
  /** The entry in the glossary. */
  readonly word: string;
  /** Text that must stand beside the first use. */
  readonly standard: string;
  /** Matches a use. The default is the word, also in the plural. */
  readonly use?: RegExp;
}

const OWN_WORDS: readonly OwnWord[] = [
  { word: 'bundle', standard: 'batch' },
  { word: 'closed chain', standard: 'permissioned' },
  { word: 'epoch change', standard: 'reconfiguration' },
  { word: 'evidence', standard: 'equivocation' },
  { word: 'filler', standard: 'no-op' },
  { word: 'grant', standard: 'allowlist' },
  // "To offer" is also everyday English, so only the noun and the emphasised verb count.
  { word: 'offer', standard: 'batch dissemination', use: /\b(an|each|its|the) offers?\b|\*offers?\*/i },
  { word: 'outline', standard: 'compact block' },
  { word: 'pool', standard: 'mempool' },
  { word: 'quarantine', standard: 'non-voting recovery' },
  { word: 'sign-state', standard: 'double-sign protection' },
  { word: 'stranger', standard: 'unauthenticated' },
  { word: 'tick', standard: 'heartbeat transaction' },
  { word: 'vote guard', standard: 'double-sign protection' },
];

/** Returns the lines of a page, with only their prose left. */
function proseOf(text: string): string[] {
  return text
    .replace(/^ *```[\s\S]*?^ *```/gm, (block) => block.replace(/.+/g, ''))
    .replace(/^#.*|`[^`\n]*`|\]\([^)\n]*\)/gm, '')
    .split('\n');
}

/** Returns the first uses that lack their standard term, which may be in the same line or in a neighbouring one. */
function unexplained({ path, text }: TextFile): string[] {
  const lines = proseOf(text);
  return OWN_WORDS.flatMap(({ word, standard, use = new RegExp(`\\b${word}s?\\b`, 'i') }) => {
    const first = lines.findIndex((line) => use.test(line));
    if (first === -1) return [];
    const beside = lines.slice(Math.max(0, first - 1), first + 2).join('\n');
    return beside.toLowerCase().includes(standard)
      ? []
      : [`${path}:${first + 1}: write "${standard}" beside "${word}"`];
  });
}

t.test("each page gives the standard term beside its first use of one of synod's words", async (t) => {
  const isExempt = (path: string) => path === GLOSSARY || path in generated || path.startsWith('docs/explain/adr/');
  const pages = projectFiles.filter((path) => /^(docs\/.*|SECURITY)\.md$/.test(path) && !isExempt(path));
  t.ok(pages.includes('docs/how-to/access.md'));
  t.strictSame(pages.map(textFile).flatMap(unexplained), []);
});

t.test('the glossary lists each of these words with its standard term', async (t) => {
  const rows = textFile(GLOSSARY).text.split('\n');
  for (const { word, standard } of OWN_WORDS) {
    const [, , lastCell] = rows.find((row) => row.startsWith(`| ${word} |`))?.split(' | ') ?? [];
    t.match(lastCell, standard, word);
  }
});

t.test('planted faults are found', async (t) => {
  const found = (text: string) => unexplained({ path: 'page.md', text });
  t.strictSame(found('# Pool\nSee `pool` and [this](pool.md).\nThe pool (mempool) fills.\n\nThe pool is full.'), []);
  t.strictSame(found('Two pools fill.\n\nA pool is a mempool.'), ['page.md:1: write "mempool" beside "pool"']);
});
