// Lists the project's files, and finds the links and references in them that lead nowhere.

import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { projectPath } from '../../daemon/process/project-files.ts';

const root = projectPath('.');

export interface TextFile {
  /** Absolute, or relative to the root of the project. */
  readonly path: string;
  readonly text: string;
}

const isMarkdown = ({ path }: TextFile): boolean => path.endsWith('.md');

/** Returns the lines of a Markdown text. Lines of fenced code are empty. */
const linesOf = (text: string): string[] =>
  text.replace(/^ *```[\s\S]*?^ *```/gm, (code) => code.replace(/.+/g, '')).split('\n');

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
