// The hash of an application's code, which operators sign and members compare.
// The hash is the same on every host: it covers the content of files and the versions of packages, but no path.
// Imports are found by a pattern in the text, so computing the hash runs none of the application's code.
// A file that is imported under a computed name is therefore not covered.
//
// The hash finds mistakes, and is no defence against an application that lies.

import { createHash } from 'node:crypto';
import { readFileSync, realpathSync, statSync } from 'node:fs';
import { createRequire, isBuiltin } from 'node:module';
import { dirname, join } from 'node:path';
import { driverNameOf } from '../../daemon/process/project-files.ts';

const IMPORT = /\b(?:from|import|require)\s*(?:\(\s*)?['"]([^'"\n]{1,300})['"]/g;
const isFile = (path: string): boolean => statSync(path, { throwIfNoEntry: false })?.isFile() === true;

/** Returns null for what cannot be loaded, such as an example in a comment. */
function tryResolveImport(specifier: string, importer: string): string | null {
  try {
    return createRequire(importer).resolve(specifier);
  } catch {
    return null;
  }
}

function packageVersionOf(specifier: string, importer: string): string {
  const name = specifier.split('/', specifier.startsWith('@') ? 2 : 1).join('/');
  // synod is upgraded on its own.
  if (name === 'synod' || isBuiltin(specifier)) return '';

  const folders = createRequire(importer).resolve.paths(name) ?? [dirname(importer)];
  const manifest = folders.map((folder) => join(folder, name, 'package.json')).find(isFile);
  return manifest === undefined ? '' : String(JSON.parse(readFileSync(manifest, 'utf8')).version);
}

/**
 * Covers the module, the files that it imports by a path, directly or not,
 * and the versions of the packages that those import.
 */
export function codeHashOf(module: string): string {
  const hash = createHash('sha256');
  // A driver is a part of synod, so it may change with a rolling upgrade.
  if (driverNameOf(module) !== undefined) return hash.update(`synod/${driverNameOf(module)}`).digest('hex');

  const files = new Set([realpathSync(module)]);
  for (const file of files) {
    const content = readFileSync(file);
    hash.update(`${content.length}\n`).update(content);
    for (const [, specifier = ''] of content.toString().matchAll(IMPORT)) {
      if (/^[.#/]/.test(specifier)) files.add(tryResolveImport(specifier, file) ?? file);
      else if (/^@?\w[\w./-]*$/.test(specifier)) hash.update(`${packageVersionOf(specifier, file)}\n`);
    }
  }
  return hash.digest('hex');
}

const pinnedHashes = new Map<string, string>();

/**
 * Returns the hash that the module had when this process first asked.
 * Only a deliberate restart loads other code.
 */
export function pinCodeHash(module: string): string {
  if (!pinnedHashes.has(module)) pinnedHashes.set(module, codeHashOf(module));
  return pinnedHashes.get(module)!; // set above
}
