// The releases that the drill installs. Each host sees them in /media.
//
// A drill starts `synod` about a hundred times, and loading its modules would be the largest cost. So the program is
// bundled, as for the other tests (bundle.ts). e2e/install/ runs the release unchanged.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { NO_DEBUGGER } from '../../../daemon/process/debugger.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { bundleScripts } from '../bundle.ts';
import { CHEAPER } from '../program.ts';

export interface Release {
  readonly version: string;
  readonly folder: string;
}

/** The checksums of the libraries' types, source maps and documents, which are half of all files. */
const NEVER_LOADED = /^.* lib\/node_modules\/.*\.([cm]?ts|map|md)\n/gm;

/** Returns why no release can run the drill's ledger, or false if one can. */
export function whyNoRelease(): string | false {
  const hasSqlite = process.versions.node.localeCompare('22.13', 'en', { numeric: true }) >= 0;
  return !hasSqlite && process.env.SYNOD_DRILL_RELEASE === undefined && 'the release needs Node 22.13 or later';
}

/** Builds the release of this tree, unless SYNOD_DRILL_RELEASE names its folder. Returns the release's folder. */
export function buildRelease(destination: string): string {
  const build = [NO_DEBUGGER, projectPath('deploy/release.mjs'), destination];
  return process.env.SYNOD_DRILL_RELEASE ?? execFileSync(process.execPath, build, { encoding: 'utf8' }).trim();
}

export async function firstRelease(site: string): Promise<Release> {
  const built = buildRelease(join(site, 'build'));
  mkdirSync(join(site, 'releases'));
  const folder = join(site, 'releases', basename(built));
  copy(built, folder);
  await bundleProgram(folder);
  // The faulty member loads the modules, and not the bundle.
  for (const [file, edit] of Object.entries(CHEAPER)) replace(folder, `lib/dist/${file}`, ...edit);
  // install.sh copies only the listed files.
  overwrite(folder, 'SHA256SUMS', read(folder, 'SHA256SUMS').replace(NEVER_LOADED, ''));
  return { version: JSON.parse(read(folder, 'lib/package.json')).version, folder };
}

/** Makes `synod` start a bundle of the release's own modules. */
async function bundleProgram(folder: string): Promise<void> {
  const script = 'lib/dist/.bundle/main.script';
  const launcher = 'lib/dist/.bundle/main.mjs';
  await bundleScripts(join(folder, 'lib/dist'), ['cli/main']);
  const sum = put(folder, script, read(folder, script));
  put(folder, launcher, read(projectPath('dist'), 'test/support/launch-bundle.js'));
  // No user can write to an installed release, or read the cache of another user.
  const cache = `(process.env.NODE_COMPILE_CACHE ?? '/var/cache') + '/${sum}.' + process.getuid()`;
  replace(folder, launcher, 'cacheBase = filename', `cacheBase = ${cache}`);
  put(folder, 'lib/dist/cli/main.js', "import '../.bundle/main.mjs';\n");
}

/**
 * Returns the same code under the next version number. `e2e/install/release` mixes builds that know different formats.
 */
export function laterRelease(before: Release): Release {
  const version = before.version.replace(/\d+(?=\D*$)/, (last) => String(Number(last) + 1));
  const folder = join(before.folder, '..', basename(before.folder).replace(before.version, version));
  copy(before.folder, folder);
  replace(folder, 'lib/package.json', `"${before.version}"`, `"${version}"`);
  return { version, folder };
}

function copy(from: string, to: string): void {
  execFileSync('sh', ['-c', 'cp -al "$0" "$1" 2>/dev/null || cp -aT "$0" "$1"', from, to]);
}

const read = (folder: string, file: string): string => readFileSync(join(folder, file), 'utf8');

function overwrite(folder: string, file: string, text: string): void {
  rmSync(join(folder, file), { force: true }); // it may be a hard link
  writeFileSync(join(folder, file), text);
}

/** Writes a file of a release, and lists its checksum. Returns the checksum. */
function put(folder: string, file: string, text: string): string {
  const sum = createHash('sha256').update(text).digest('hex');
  const others = read(folder, 'SHA256SUMS')
    .split('\n')
    .filter((line) => !line.endsWith(`  ${file}`));
  overwrite(folder, file, text);
  overwrite(folder, 'SHA256SUMS', [`${sum}  ${file}`, ...others].join('\n'));
  return sum;
}

function replace(folder: string, file: string, old: string, fresh: string): void {
  const text = read(folder, file);
  assert(text.includes(old), `${file} has no ${old}`);
  put(folder, file, text.replace(old, fresh));
}
