// Builds the reference of the SDK.
//
// TypeDoc generates the reference from the docstrings of every module that package.json exports. It needs the
// JavaScript API of TypeScript 6, which TypeScript 7 lacks, so this folder has a compiler of its own.
// A `{@link}` that leads nowhere fails the build.

import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { Application, Converter, TSConfigReader } from 'typedoc';
import { load as addMissingExports } from 'typedoc-plugin-missing-exports';

const project = JSON.parse(readFileSync('package.json', 'utf8'));

/** For each exported source file, the name under which a user imports it, such as `synod/evm`. */
const importNames = new Map(
  Object.entries(project.exports).map(([subpath, built]) => [
    resolve(built.replace(/^\.\/dist\/(.*)\.js$/, '$1.ts')),
    subpath.replace('.', project.name),
  ]),
);

/** Writes the reference into this folder. Throws if TypeDoc has reported a problem. */
export async function buildSdkReference(destination) {
  const typedoc = await Application.bootstrapWithPlugins(
    {
      name: 'The SDK of synod',
      includeVersion: true,
      entryPoints: [...importNames.keys()],
      tsconfig: 'client/tsconfig.json',
      readme: 'none',
      navigationLinks: { Documentation: '../index.html' },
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
  if (reference === undefined) throw new Error('TypeDoc could not read the SDK; see above.');
  linkToMainModule(reference);
  typedoc.validate(reference);

  await typedoc.generateDocs(reference, destination);
  if (typedoc.logger.hasErrors() || typedoc.logger.validationWarningCount > 0)
    throw new Error('TypeDoc has found a fault in a docstring; see above.');
}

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
