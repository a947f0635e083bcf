// Bundles the playground and the incident viewer, each into one HTML file that opens from disk.
//
// A file holds its script, style and licences inline. Its content security policy allows exactly that script and style,
// and no request, so the viewer cannot upload a recording. The rules and source files that the course quotes are copied
// in, so a renamed rule or file fails the build.

import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';
import { bundling } from '../daemon/web-ui/bundling.mjs';

const root = join(import.meta.dirname, '..');
const read = (path) => readFileSync(join(root, path), 'utf8');

/** Returns the rules and the files that the course names. Throws if one is missing. */
function sources() {
  const course = read('lab/course/page/course.ts');
  const spec = read('docs/reference/spec.md');
  const ruleOf = (tag) => new RegExp(`^- \\*\\*${tag}\\*\\* (.*(\n  .*)*)`, 'm').exec(spec)[1].replace(/[*`]/g, '');
  const names = course.match(/(?<=')([A-Z]+(-[A-Z]+)?-\d+|protocol\/[\w/-]+\.ts)(?=')/g);
  return Object.fromEntries(names.map((name) => [name, name.includes('/') ? read(name) : ruleOf(name)]));
}

const options = {
  ...bundling,
  absWorkingDir: import.meta.dirname,
  outdir: join(root, 'dist'),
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

async function writePage(entry, file, title) {
  const alone = await build({ ...options, entryPoints: [entry] });
  const [script, style] = ['.js', '.css'].map((end) => alone.outputFiles.find(({ path }) => path.endsWith(end)).text);
  const allowed = (text) => `'sha256-${createHash('sha256').update(text).digest('base64')}'`;
  const policy = `default-src 'none'; script-src ${allowed(script)}; style-src ${allowed(style)}; img-src data:; base-uri 'none'; form-action 'none'; require-trusted-types-for 'script'`;
  const licences = ['preact', 'zod', 'msgpackr', '@noble/hashes', '@noble/ed25519'].map(
    (name) => `${name}\n\n${read(`node_modules/${name}/LICENSE`)}`,
  );
  writeFileSync(
    join(root, 'dist', file),
    `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="${policy}">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>${title}</title>
<link rel="icon" href="data:image/svg+xml,${encodeURIComponent(read('daemon/web-ui/icon.svg'))}">
<style>${style}</style>
<noscript>This page needs JavaScript.</noscript>
<div id="page"></div>
<script type="module">${script}</script>
<!-- synod has the licence Apache-2.0, and this file includes:

${licences.join('\n')}-->
</html>
`,
  );
}

await writePage('course/page/main.tsx', 'playground.html', 'Learn Paxos by playing it');
await writePage('incident/main.tsx', 'incident.html', 'synod incident');
