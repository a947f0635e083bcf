// Bundles the programs that tests start as processes. The tests start thousands of them, and most of each start is
// spent on finding and compiling some 300 modules.
// A bundle is one script, which launch-bundle.ts runs with V8's compiled code.
//
// A bundle is the built code with the edits `CHEAPER`. Only the runner offers it, and not to files with the mark
// `no build`. So those files, the releases and the packages test the modules as users load them.
// The drill makes a bundle of its own, from the files of its release.

import assert from 'node:assert/strict';
import { copyFileSync, existsSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { isBuiltin } from 'node:module';
import { basename, dirname, join, relative } from 'node:path';
import { build, type Plugin } from 'esbuild';
import { projectPath } from '../../daemon/process/project-files.ts';
import { CHEAPER } from './program.ts';

const PROGRAMS = ['cli/main', 'test/support/lying-replica', 'test/support/hosts/short-log'];
/** These packages find their binaries beside their own files. */
const NATIVE = ['#rocksdb', 'classic-level', 'bufferutil'];
const dist = projectPath('dist');
const folder = join(dist, '.bundle');

/**
 * Returns a module's code for a script,
 * which has neither `import.meta` nor an `import()` for the modules of applications.
 */
function editedCode(path: string, dist: string): string {
  const [old, fresh] = CHEAPER[relative(dist, path)] ?? ['', ''];
  const code = readFileSync(path, 'utf8');
  assert(code.includes(old), `${path} has no ${old}`);
  return code
    .replace(old, fresh)
    .replace(/^#!.*/, '')
    .replaceAll('import.meta.url', `new URL('../${relative(dist, path)}', scriptUrl).href`)
    .replaceAll('import(__rewrite', 'importModule(__rewrite')
    .replaceAll("modulePath('cli/main.ts')", "modulePath('.bundle/main.mjs')");
}

const asScript = (dist: string): Plugin => ({
  name: 'as a script',
  setup(bundler) {
    // A script cannot import, so a small module stands in for each import of Node's modules.
    bundler.onResolve({ filter: /^[^.]/ }, ({ path, kind }) =>
      kind === 'import-statement' && isBuiltin(path) ? { path, namespace: 'builtin' } : null,
    );
    bundler.onLoad({ filter: /./, namespace: 'builtin' }, ({ path }) => ({
      contents: `module.exports = require('${path}');`,
    }));
    bundler.onLoad({ filter: /\.js$/ }, ({ path }) => ({ contents: editedCode(path, dist) }));
  },
});

/** Writes `.bundle/NAME.script` for each of these programs, in a folder of built code. The folder may move later. */
export async function bundleScripts(dist: string, programs: readonly string[]): Promise<void> {
  await build({
    entryPoints: programs.map((name) => join(dist, `${name}.js`)),
    entryNames: '[name]',
    outdir: join(dist, '.bundle'),
    absWorkingDir: dirname(dist),
    outExtension: { '.js': '.script' },
    bundle: true,
    platform: 'node',
    // Only this format allows `await` at the top level. The function around it makes it a script.
    format: 'esm',
    banner: { js: "(async (require, importModule, scriptUrl) => {\n'use strict';" },
    footer: { js: '})' },
    supported: { 'dynamic-import': false },
    external: NATIVE,
    plugins: [asScript(dist)],
    logLevel: 'error',
  });
}

/** Brings the bundles up to date with dist/, and returns their folder. */
export async function bundlePrograms(): Promise<string> {
  const stamp = join(folder, 'stamp');
  const source = `${dist} ${statSync(join(dist, '.built')).mtimeMs}`;
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === source) return folder;
  rmSync(folder, { recursive: true, force: true });
  await bundleScripts(dist, PROGRAMS);
  for (const name of PROGRAMS)
    copyFileSync(join(dist, 'test/support/launch-bundle.js'), join(folder, `${basename(name)}.mjs`));
  writeFileSync(stamp, source);
  return folder;
}
