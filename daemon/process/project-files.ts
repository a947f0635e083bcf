// Finds the project's own files: documents, the built page, and modules that run in another process.
//
// The code runs either as JavaScript from dist/, or as TypeScript without a build. A module is then in a different
// folder and has a different extension, so a path relative to `import.meta.url` would be right in only one case.
// Callers name a file by its path in the repository, and this file translates it.

import { resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

const isBuilt = import.meta.url.endsWith('.js');
const modules = new URL('../..', import.meta.url);
const root = isBuilt ? new URL('..', modules) : modules;

/** Returns the absolute path of a file or folder in the repository, such as `docs/reference/spec.md`. */
export const projectPath = (path: string): string => fileURLToPath(new URL(path, root));

/** Returns the module to run for a source file such as `cli/main.ts`. Built code gets the built module. */
export const moduleUrl = (source: string): URL => new URL(isBuilt ? source.replace(/\.ts$/, '.js') : source, modules);

export const modulePath = (source: string): string => fileURLToPath(moduleUrl(source));

const drivers = ['evm', 'abci'] as const;
const driverPath = (name: string): string => modulePath(`apps/drivers/${name}/driver.ts`);

/** Returns the module of an application, given the name of a driver or a path that is relative to `folder`. */
export const resolveAppModule = (app: string, folder = '.'): string =>
  drivers.some((name) => name === app) ? driverPath(app) : resolve(folder, app);

/** Returns the name of the driver with this module, if there is one. */
export const driverNameOf = (module: string | undefined) => drivers.find((name) => driverPath(name) === module);
