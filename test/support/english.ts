// Measures the English of comments and documents, and checks the lines and references of Markdown. tidy.test.ts applies it to the tree.
// To check some files: node dist/test/support/english.js FILE...

import { existsSync, readFileSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { projectPath } from '../../daemon/own-files.ts';

const root = projectPath('.');

/** Offending sentences in 1,000 words, for each rule. The limit is above zero because the patterns also match some good sentences. */
export const RATE_MAX = 0.1;

export interface TextFile {
  /** Absolute, or relative to the root of the project. */
  readonly path: string;
  readonly text: string;
}

export interface Measure {
  readonly rule: string;
  /** Offending sentences in 1,000 words. */
  readonly rate: number;
  readonly offences: readonly string[];
}

const rules: Readonly<Record<string, RegExp>> = {
  'begin with an actor or a thing, not with Who or What':
    /^(Who|Whoever|Whom|What)\s(?!(is|are|was|does|do|did|this|a|an|the [a-z]+ (is|does))\b).*[^?]$/,
  'begin a condition with "if" or "when", not with "where"':
    /\b[Ww]here (the |its )?(members|operators|peers|nobody|somebody|one|it|that|there|a|an)\b/,
};

export const isMarkdown = ({ path }: TextFile): boolean => path.endsWith('.md');

/** Returns one measure for each rule, over all the files together. In code, only comments count. */
export function measure(files: readonly TextFile[]): Measure[] {
  const sentences = files.flatMap((file) => sentencesOf(file).map((text) => ({ path: file.path, text })));
  const words = sentences.reduce((sum, { text }) => sum + wordsIn(text), 0);
  return Object.entries(rules).map(([rule, pattern]) => {
    const offences = sentences.filter(({ text }) => pattern.test(text)).map(({ path, text }) => `${path}: ${text}`);
    return { rule, rate: (1000 * offences.length) / Math.max(1, words), offences };
  });
}

const wordsIn = (text: string): number => text.split(/\s+/).length;

function sentencesOf(file: TextFile): string[] {
  const prose = isMarkdown(file)
    ? file.text
        .replace(/```[\s\S]*?```/g, ' ')
        .replace(/^\|.*$/gm, (row) => row.replaceAll('|', '. '))
        .replace(/\n(?!\n|[-*#])/g, ' ')
    : [...file.text.matchAll(/\/\*\*?([\s\S]*?)\*\/|((?:^\s*\/\/.*\n)+)/gm)]
        .map(([, block, lines = '']) => (block ?? lines).replace(/^\s*(\*|\/\/+!?)/gm, ' ').replace(/\s+/g, ' '))
        .join('\n');
  return prose
    .split(/(?<=[.!?:;])\s+|\n+/)
    .map((sentence) => sentence.replace(/^[\s\-*#\d.[\]A-Z]*?(?=[A-Z])/, '').trim())
    .filter((sentence) => wordsIn(sentence) > 3);
}

/** Returns the lines of a Markdown text. Lines of fenced code are empty. */
const linesOf = (text: string): string[] =>
  text.replace(/^ *```[\s\S]*?^ *```/gm, (code) => code.replace(/.+/g, '')).split('\n');

const listMarker = /^\s*([-*]|\d+\.) /;
/** False for empty lines, tables, headings, HTML and link definitions. */
const isProse = (line: string): boolean => !/^\s*($|[|#<]|\[[^\]]+\]: )/.test(line);

/** Returns the lines of Markdown that hold several sentences, or only the start of one. */
export function badLines({ path, text }: TextFile): string[] {
  return linesOf(text).flatMap((line, i, lines) => {
    if (!isProse(line)) return [];
    const words = line
      .replace(listMarker, '')
      .replace(/^\s*\*\*[^*]+\*\* /, '') // a bold label may share the line of its first sentence
      .replace(/`[^`]*`/g, 'code')
      .replace(/"[^"]*?([.!?]?)"(\s*$)?/g, (_, stop, end) => (end === undefined ? 'quote' : `quote${stop}`))
      .replace(/(\b(e\.g|i\.e|et al|etc|vs|cf)|\.\.)\. /g, '');
    const next = lines[i + 1] ?? '';
    if (/[.!?][)*_]* +\S/.test(words)) return [`${path}:${i + 1}: start a new line after each sentence`];
    if (isProse(next) && !listMarker.test(next) && !/([.!?:][)*_]*|\*\*)\s*$/.test(words))
      return [`${path}:${i + 1}: keep the sentence on one line`];
    return [];
  });
}

/** Returns the relative links and the `folder/file.ts` paths that lead to no file. Such paths start at the root. */
export function deadReferences({ path, text }: TextFile): string[] {
  return linesOf(text).flatMap((line, i) => {
    const dead = (from: string, matches: Iterable<RegExpMatchArray>) =>
      [...matches]
        .filter(([, target = '']) => !existsSync(resolve(root, from, target)))
        .map(([, target]) => `${path}:${i + 1}: ${target} does not exist`);
    const links = line.replace(/`[^`]*`/g, '').matchAll(/(?:\]\(|^\[[^\]]+\]: )(?![a-z]+:)([^)#\s]+)/g);
    return [...dead(dirname(path), links), ...dead('.', line.matchAll(/`((?:[\w-]+\/)+[\w.-]+\.ts)`/g))];
  });
}

/** Prints every finding in these files, and returns the exit code. */
function main(paths: readonly string[]): number {
  if (paths.length === 0) {
    process.stderr.write('usage: node dist/test/support/english.js FILE...\n');
    return 2;
  }
  const files = paths.map((path) => ({ path: resolve(path), text: readFileSync(path, 'utf8') }));
  const findings = [
    ...measure(files).flatMap(({ rule, rate, offences }) =>
      offences.length === 0 ? [] : [`${rule} (${rate.toFixed(2)} in 1,000 words):`, ...offences],
    ),
    ...files.filter(isMarkdown).flatMap((file) => [...badLines(file), ...deadReferences(file)]),
  ];
  for (const finding of findings) process.stdout.write(`${finding.replace(root, '')}\n`);
  return findings.length === 0 ? 0 : 1;
}

if (process.argv[1] === fileURLToPath(import.meta.url)) process.exitCode = main(process.argv.slice(2));
