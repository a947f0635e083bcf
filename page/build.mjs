// Bundles the page into dist/www/: static files in one flat folder, which any web server can serve.

import { mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { build } from 'esbuild';

// Not dist/page: the compiler writes there if a test imports a module of the page.
const outdir = join(import.meta.dirname, '..', 'dist', 'www');
const { outputFiles } = await build({
  absWorkingDir: import.meta.dirname,
  entryPoints: ['main.tsx', 'index.html', 'icon.svg'],
  loader: { '.html': 'copy', '.svg': 'copy' },
  outdir,
  entryNames: '[name]',
  chunkNames: 'part-[hash]',
  bundle: true,
  splitting: true,
  format: 'esm',
  target: 'es2022',
  minify: true,
  write: false,
});
mkdirSync(outdir, { recursive: true });
for (const name of readdirSync(outdir)) if (name.startsWith('part-')) rmSync(join(outdir, name));
// main.css already contains the style sheets of the parts.
for (const { path, contents } of outputFiles) if (!/^part-.*\.css$/.test(basename(path))) writeFileSync(path, contents);
