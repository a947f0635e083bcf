// Finds the project's own files. The code runs either as JavaScript from dist/, or as TypeScript without a build.

import { fileURLToPath } from 'node:url';

const isBuilt = import.meta.url.endsWith('.js');
const modules = new URL('..', import.meta.url);
const root = isBuilt ? new URL('..', modules) : modules;

/** Returns the absolute path of a file or folder in the repository, such as `docs/reference/spec.md`. */
export const projectPath = (path: string): string => fileURLToPath(new URL(path, root));

/** Returns the module to run for a source file such as `cli/main.ts`. Built code gets the built module. */
export const moduleUrl = (source: string): URL => new URL(isBuilt ? source.replace(/\.ts$/, '.js') : source, modules);

export const modulePath = (source: string): string => fileURLToPath(moduleUrl(source));
