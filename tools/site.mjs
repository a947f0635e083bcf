// Builds the static site: the playground as its first page, the incident viewer, and the reference of the SDK below
// sdk/. Usage: `npm run site [-- FOLDER]`; the default folder is dist-site/. It runs in the root of the project.
//
// TypeDoc generates the reference from the docstrings of every module that package.json exports. It needs the
// JavaScript API of TypeScript 6, which TypeScript 7 lacks, so this folder has a compiler of its own.
// A `{@link}` that leads nowhere fails the build.

import { copyFileSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { Application, Converter, TSConfigReader } from 'typedoc';
import { load as addMissingExports } from 'typedoc-plugin-missing-exports';

const destination = resolve(process.argv[2] ?? 'dist-site');
const project = JSON.parse(readFileSync('package.json', 'utf8'));

/** For each exported source file, the name under which a user imports it, such as `synod/evm`. */
const importNames = new Map(
  Object.entries(project.exports).map(([subpath, built]) => [
    resolve(built.replace(/^\.\/dist\/(.*)\.js$/, '$1.ts')),
    subpath.replace('.', project.name),
  ]),
);

const typedoc = await Application.bootstrapWithPlugins(
  {
    name: 'The SDK of synod',
    includeVersion: true,
    entryPoints: [...importNames.keys()],
    tsconfig: 'client/tsconfig.json',
    readme: 'none',
    navigationLinks: { Playground: '../index.html' },
    // The build has checked the types already, with the project's own compiler.
    skipErrorChecking: true,
    // Links to the sources need a public address, which a clone may lack.
    disableSources: true,
    excludeExternals: true,
    // A signature may name a type that the SDK does not export. This plugin gives that type a page too.
    plugin: [addMissingExports],
    logLevel: 'Warn',
  },
  [new TSConfigReader()],
);

// TypeDoc would name each module after its file.
typedoc.converter.on(Converter.EVENT_CREATE_DECLARATION, (context, reflection) => {
  const file = context.getSymbolFromReflection(reflection)?.valueDeclaration?.fileName;
  if (file !== undefined && importNames.has(resolve(file))) reflection.name = importNames.get(resolve(file));
});

const reference = await typedoc.convert();
if (reference === undefined) process.exit(1);
linkToMainModule(reference);
typedoc.validate(reference);
await typedoc.generateDocs(reference, join(destination, 'sdk'));
copyFileSync('dist/playground.html', join(destination, 'index.html'));
copyFileSync('dist/incident.html', join(destination, 'incident.html'));
if (typedoc.logger.hasErrors() || typedoc.logger.validationWarningCount > 0) process.exit(1);
console.log(`The playground: ${join(destination, 'index.html')}`);
console.log(`The reference of the SDK: ${join(destination, 'sdk', 'index.html')}`);

/**
 * Points each unresolved `{@link}` to the export of the main module that has its name, if there is one.
 * TypeDoc finds only the names that a file imports, but a docstring may name `ClientError` without an import.
 */
function linkToMainModule(reference) {
  const main = reference.getChildByName([project.name]);
  for (const { comment } of Object.values(reference.reflections)) {
    if (comment === undefined) continue;
    for (const part of [comment.summary, ...comment.blockTags.map(({ content }) => content)].flat())
      if (part.tag === '@link') part.target ??= main.getChildByName(part.text);
  }
}
