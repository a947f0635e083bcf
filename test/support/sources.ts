// The project's TypeScript files with their imports, for the tests that read the tree.

import { readFileSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import { projectPath } from '../../daemon/process/project-files.ts';
import { projectFiles } from './links.ts';

const root = projectPath('.');

export interface Source {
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
}

/** These folders lie inside others, and are layers of their own. */
const NESTED =
  /^(daemon\/(loop|inspect|web-ui)|hosting\/contract|lab\/sim\/cli|lab\/course\/(play|page)|(apps|lab)\/\w+)(?=\/)/;

/** Returns the folder whose rules of imports hold for a file. */
export const layerOf = (path: string): string => NESTED.exec(path)?.[0] ?? path.split('/')[0] ?? '';

export const handWritten = projectFiles.filter(
  (path) => !/^(test\/(vectors|fixtures)\/|package-lock\.json$)/.test(path),
);

const all = handWritten
  .filter((path) => /\.tsx?$/.test(path) && !path.endsWith('.d.ts'))
  .map((path) => sourceOf(path, readFileSync(join(root, path), 'utf8')));
/** Everything but the tests. */
export const sources = all.filter(({ folder }) => folder !== 'test');
export const tests = all.filter(({ folder }) => folder === 'test');

export function sourceOf(path: string, text: string): Source {
  return { path, folder: layerOf(path), text, imports: importsOf(path, text) };
}

function importsOf(path: string, text: string): Import[] {
  const found: Import[] = [];
  const pattern =
    /^(?:import|export)\s+(?:type\s+)?([^'";]*?)\s*from\s+'([^']+)'|^import\s+'([^']+)'|\bimport\(\s*'([^']+)'\s*\)/gm;
  for (const [, clause, from, bare, dynamic] of text.matchAll(pattern)) {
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
    found.push({ target, own, names });
  }
  return found;
}
