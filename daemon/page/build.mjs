// Bundles the page into dist/www, and the playground alone into dist/playground.html. tools/setup.mjs runs this after
// the compiler.
//
// The page is split into parts that load on demand. The playground's file holds its script, style and licences inline,
// and its content security policy allows exactly that script and style, by their hashes. The rules and source files
// that the course quotes are copied in at build time, so a renamed rule or file fails the build.

import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { build } from 'esbuild';

const root = join(import.meta.dirname, '../..');
const read = (path) => readFileSync(join(root, path), 'utf8');

/** Returns the rules and the files that the course names. Throws if one is missing. */
function sources() {
  const course = read('lab/course/page/course.ts');
  const spec = read('docs/reference/spec.md');
  const ruleOf = (tag) => new RegExp(`^- \\*\\*${tag}\\*\\* (.*(\n  .*)*)`, 'm').exec(spec)[1].replace(/[*`]/g, '');
  const names = course.match(/(?<=')([A-Z]+(-[A-Z]+)?-\d+|protocol\/[\w/-]+\.ts)(?=')/g);
  return Object.fromEntries(names.map((name) => [name, name.includes('/') ? read(name) : ruleOf(name)]));
}

const shared = {
  absWorkingDir: import.meta.dirname,
  bundle: true,
  format: 'esm',
  target: 'es2022',
  minify: true,
  write: false,
  // zod would otherwise probe for `eval`, which the content security policy reports as a violation.
  banner: { js: 'globalThis.__zod_globalConfig??={jitless:true};' },
  loader: { '.html': 'copy' },
  plugins: [
    {
      name: 'sources',
      setup({ onResolve, onLoad }) {
        onResolve({ filter: /^synod:sources$/ }, ({ path }) => ({ path, namespace: 'synod' }));
        onLoad({ filter: /./, namespace: 'synod' }, () => ({
          contents: `export const sources = ${JSON.stringify(sources())}`,
        }));
      },
    },
  ],
};

// Not dist/daemon/page: the compiler writes there if a test imports a module of the page.
const outdir = join(root, 'dist', 'www');
const names = { entryNames: '[name]', chunkNames: 'part-[hash]' };
const page = await build({ ...shared, ...names, entryPoints: ['main.tsx', 'index.html'], outdir, splitting: true });
mkdirSync(outdir, { recursive: true });
for (const name of readdirSync(outdir)) if (name.startsWith('part-')) rmSync(join(outdir, name));
// main.css already contains the style sheets of the parts.
for (const { path, contents } of page.outputFiles)
  if (!/^part-.*\.css$/.test(basename(path))) writeFileSync(path, contents);
writeFileSync(join(outdir, 'icon.svg'), read('daemon/page/icon.svg'));

const alone = await build({ ...shared, entryPoints: ['../../lab/course/page/main.tsx'], outdir });
const [script, style] = ['.js', '.css'].map((end) => alone.outputFiles.find(({ path }) => path.endsWith(end)).text);
const allowed = (text) => `'sha256-${createHash('sha256').update(text).digest('base64')}'`;
const policy = `default-src 'none'; script-src ${allowed(script)}; style-src ${allowed(style)}; img-src data:; base-uri 'none'; form-action 'none'`;
const licences = ['preact', 'zod', 'msgpackr', '@noble/hashes', '@noble/ed25519'].map(
  (name) => `${name}\n\n${read(`node_modules/${name}/LICENSE`)}`,
);
writeFileSync(
  join(root, 'dist', 'playground.html'),
  `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="${policy}">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Learn Paxos by playing it</title>
<link rel="icon" href="data:image/svg+xml,${encodeURIComponent(read('daemon/page/icon.svg'))}">
<style>${style}</style>
<noscript>This page needs JavaScript.</noscript>
<div id="page"></div>
<script type="module">${script}</script>
<!-- synod has the licence Apache-2.0, and this file includes:

${licences.join('\n')}-->
</html>
`,
);
