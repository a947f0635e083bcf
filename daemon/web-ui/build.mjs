// Bundles the node's page into dist/www, in parts that load on demand. tools/setup.mjs runs this after the compiler.

import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { build } from 'esbuild';
import { bundling } from './bundling.mjs';

const root = join(import.meta.dirname, '../..');
const read = (path) => readFileSync(join(root, path), 'utf8');

// Not dist/daemon/web-ui: the compiler writes there if a test imports a module of the page.
const outdir = join(root, 'dist', 'www');
const names = { entryNames: '[name]', chunkNames: 'part-[hash]' };
const page = await build({
  ...bundling,
  absWorkingDir: import.meta.dirname,
  ...names,
  entryPoints: ['main.tsx', 'index.html'],
  outdir,
  splitting: true,
});
mkdirSync(outdir, { recursive: true });
for (const name of readdirSync(outdir)) if (name.startsWith('part-')) rmSync(join(outdir, name));
// main.css already contains the style sheets of the parts.
for (const { path, contents } of page.outputFiles)
  if (!/^part-.*\.css$/.test(basename(path))) writeFileSync(path, contents);
writeFileSync(join(outdir, 'icon.svg'), read('daemon/web-ui/icon.svg'));
