// Measures the English of comments and documents, and checks lines and references. The tests in test/project/ apply it
// to the tree. To check some files: node dist/test/support/english.js FILE...

import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { projectPath } from '../../daemon/own-files.ts';

const root = projectPath('.');

/**
 * Offending sentences in 1,000 words, for each rule.
 * The limit is above zero because the patterns also match some good sentences.
 */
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

/** Returns the paths of the project's files below a folder, from the root. Leaves out what tools make. */
function filesBelow(folder: string): string[] {
  return readdirSync(join(root, folder), { withFileTypes: true })
    .filter(({ name }) => !/^(\.git|\.tap|node_modules|dist(-.*)?|data)$/.test(name))
    .flatMap((entry) => (entry.isDirectory() ? filesBelow(join(folder, entry.name)) : join(folder, entry.name)));
}

export const projectFiles: readonly string[] = filesBelow('.');

export const textFile = (path: string): TextFile => ({ path, text: readFileSync(resolve(root, path), 'utf8') });

const headingsOf = ({ text }: TextFile): string[] =>
  linesOf(text).flatMap((line) => /^#+ (.*)/.exec(line.replace(/\[([^\]]*)\]\([^)]*\)/g, '$1'))?.[1] ?? []);

/** Returns the anchor that GitHub makes of a heading. */
const anchorOf = (heading: string): string =>
  heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-');

interface Reference {
  /** The offset in the text. */
  readonly at: number;
  readonly written: string;
  /** The file that is meant, or undefined if there is none. */
  readonly path: string | undefined;
  readonly anchor?: string | undefined;
  readonly section?: string | undefined;
}

/** Matches what may follow a reference: an anchor, and a section in quotes, also on the next line of a comment. */
const part = String.raw`(?:#(?<anchor>[\w-]+))?(?:[)\x60]?,[\s/*]+"(?<section>[A-Z][^"]*)")?`;

function referencesIn(file: TextFile, text: string): Reference[] {
  const find = (target: string, within: string, locate: (written: string) => string | undefined) =>
    [...within.matchAll(new RegExp(target + part, 'gm'))].map(({ index, groups = {} }) => {
      const { written = '', anchor, section } = groups;
      return { at: index, written, path: locate(written), anchor, section: section?.replace(/\n[\s/*]+/g, ' ') };
    });
  const from = (folder: string) => (written: string) => [resolve(root, folder, written)].find(existsSync);
  const records = find(String.raw`\b(?<written>ADR \d+)`, text, (written) =>
    projectFiles.find((path) => path.startsWith(`docs/explain/adr/${written.slice(4).padStart(4, '0')}-`)),
  );
  const pages = find(String.raw`(?<![\w./-]|\]\()(?<written>docs/[\w/-]+\.md)`, text, from('.'));
  const source = String.raw`(?<written>(?:[\w-]+/)+[\w.-]+\.tsx?)\b`;
  if (!isMarkdown(file)) {
    // Strings may hold invented paths, and the compiler checks imports. A comment may leave out the first folders.
    const comments = text.replace(
      /^(.*?)((?:^\s*\*|\/\*\*|(?<!\S)\/\/|^\s*#) .*)?$/gm,
      (_, code, comment = '') => blank(code) + comment,
    );
    const ending = (written: string) => projectFiles.find((path) => `/${path}`.endsWith(`/${written}`));
    return [...records, ...pages, ...find(String.raw`(?<![\w./*-])${source}`, comments, ending)];
  }
  const link = String.raw`(?:\]\(|^\[[^\]]+\]: )(?![a-z]+:)(?<written>[^)#\s]*)`;
  const links = find(link, text.replace(/`[^`\n]*`/g, blank), (written) =>
    written === '' ? file.path : from(dirname(file.path))(written),
  );
  return [...links, ...records, ...pages, ...find(`\`${source}`, text, from('.'))];
}

const blank = (text: string): string => ' '.repeat(text.length);

/**
 * Returns the references of a document or a source file that lead nowhere: relative links, decision records by number,
 * and paths of documents and TypeScript files. An anchor or a quoted section after a reference must be a heading there.
 */
export function deadReferences(file: TextFile): string[] {
  const text = isMarkdown(file) ? linesOf(file.text).join('\n') : file.text;
  return referencesIn(file, text).flatMap(({ at, written, path, anchor, section }) => {
    const dead = (problem: string) => `${file.path}:${text.slice(0, at).split('\n').length}: ${problem}`;
    if (path === undefined) return dead(`${written} does not exist`);
    if (!path.endsWith('.md') || (anchor ?? section) === undefined) return [];
    const headings = headingsOf(path === file.path ? file : textFile(path));
    if (anchor !== undefined && !headings.map(anchorOf).includes(anchor))
      return dead(`${written}#${anchor} is no heading`);
    if (section !== undefined && !headings.includes(section)) return dead(`${written} has no section "${section}"`);
    return [];
  });
}

/** Prints every finding in these files, and returns the exit code. */
function main(paths: readonly string[]): number {
  if (paths.length === 0) {
    process.stderr.write('usage: node dist/test/support/english.js FILE...\n');
    return 2;
  }
  const files = paths.map((path) => textFile(resolve(path)));
  const findings = [
    ...measure(files).flatMap(({ rule, rate, offences }) =>
      offences.length === 0 ? [] : [`${rule} (${rate.toFixed(2)} in 1,000 words):`, ...offences],
    ),
    ...files.filter(isMarkdown).flatMap(badLines),
    ...files.flatMap(deadReferences),
  ];
  for (const finding of findings) process.stdout.write(`${finding.replace(root, '')}\n`);
  return findings.length === 0 ? 0 : 1;
}

if (process.argv[1] === fileURLToPath(import.meta.url)) process.exitCode = main(process.argv.slice(2));
