// `npm run site`: builds the documentation site. It runs in the root of the project.
//
// The Markdown files stay readable in a clone and on GitHub, so they contain nothing for the site. pages.mjs copies
// them into a temporary folder and adapts their links. VitePress builds that folder, with config.mjs and theme/.
// The course, the incident viewer and the SDK's reference are finished HTML, and are served beside the pages.
// A dead link fails the build.

import { cpSync, existsSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { preview } from 'vite';
import { build } from 'vitepress';
import { copyPages } from './pages.mjs';
import { buildSdkReference } from './sdk-reference.mjs';

const usage = `Usage: npm run site -- [options] [FOLDER]

Builds the documentation site in FOLDER (default: dist-site).

  --base PATH   the path under which a web server will offer the site, such as /synod/ (default: /)
  --serve       serve the site on this machine after the build, until Ctrl-C
`;

const { destination, base, serve } = readSettings();
await buildSite();

if (serve) {
  const options = { configFile: false, appType: 'mpa', base, build: { outDir: destination } };
  const server = await preview({ ...options, preview: { host: '127.0.0.1' } });
  console.log(`Open ${server.resolvedUrls.local[0]}`);
} else console.log(`The site is in ${destination}. To read it here, run \`npm run site -- --serve\`.`);

async function buildSite() {
  const root = mkdtempSync(join(tmpdir(), 'synod-site-'));
  try {
    copyPages(root);

    for (const name of ['playground.html', 'incident.html']) cpSync(join('dist', name), join(root, 'public', name));
    cpSync('daemon/web-ui/icon.svg', join(root, 'public', 'icon.svg'));
    await buildSdkReference(join(root, 'public', 'sdk'));

    for (const name of ['config.mjs', 'search.mjs', 'theme'])
      cpSync(join(import.meta.dirname, name), join(root, '.vitepress', name), { recursive: true });
    symlinkSync(join(import.meta.dirname, '..', 'node_modules'), join(root, 'node_modules'));
    writeFileSync(join(root, 'package.json'), '{ "type": "module" }');
    await build(root, { base });

    // The old site stays until the new one is complete.
    rmSync(destination, { recursive: true, force: true });
    cpSync(join(root, '.vitepress', 'dist'), destination, { recursive: true });
  } finally {
    rmSync(root, { recursive: true, force: true });
  }
}

function readSettings() {
  const options = { base: { type: 'string', default: '/' }, serve: { type: 'boolean' }, help: { type: 'boolean' } };
  try {
    const { values, positionals } = parseArgs({ options, allowPositionals: true });
    if (values.help) {
      console.log(usage);
      process.exit(0);
    }
    if (!/^\/(.*\/)?$/.test(values.base)) throw new Error('--base must begin and end with a slash.');

    const destination = resolve(positionals[0] ?? 'dist-site');
    const entries = existsSync(destination) ? readdirSync(destination) : [];
    const isEarlierSite = entries.includes('sdk') && entries.includes('incident.html');
    if (entries.length > 0 && !isEarlierSite)
      throw new Error(`${destination} holds other files. Name an empty folder.`);

    return { ...values, destination };
  } catch (error) {
    console.error(`${error.message}\n\n${usage}`);
    process.exit(2);
  }
}
