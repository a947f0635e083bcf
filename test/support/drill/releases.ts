// The releases that the drill installs. Each host sees them in /media.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { projectPath } from '../../../daemon/own-files.ts';
import { NO_DEBUGGER } from '../../../daemon/signals.ts';
import { CHEAPER } from '../program.ts';

export interface Release {
  readonly version: string;
  readonly folder: string;
}

/** For each file of a release, a text and its replacement. */
type Edits = Readonly<Record<string, readonly [string, string]>>;

/** Returns why no release can run the drill's ledger, or false if one can. */
export function whyNoRelease(): string | false {
  const hasSqlite = process.versions.node.localeCompare('22.13', 'en', { numeric: true }) >= 0;
  return !hasSqlite && process.env.SYNOD_DRILL_RELEASE === undefined && 'the release needs Node 22.13 or later';
}

/** Builds the release of this tree, unless SYNOD_DRILL_RELEASE names its folder. */
export function firstRelease(site: string): Release {
  const build = [NO_DEBUGGER, projectPath('deploy/release.mjs'), join(site, 'build')];
  const built = process.env.SYNOD_DRILL_RELEASE ?? execFileSync(process.execPath, build, { encoding: 'utf8' }).trim();
  mkdirSync(join(site, 'releases'));
  const folder = join(site, 'releases', basename(built));
  const edits = Object.entries(CHEAPER).map(([file, edit]) => [`lib/dist/${file}`, edit]);
  copyEdited(built, folder, Object.fromEntries(edits));
  return { version: JSON.parse(readFileSync(join(folder, 'lib/package.json'), 'utf8')).version, folder };
}

/**
 * Returns the same code under the next version number. `e2e/install/release` mixes builds that know different formats.
 */
export function laterRelease(before: Release): Release {
  const version = before.version.replace(/\d+(?=\D*$)/, (last) => String(Number(last) + 1));
  const folder = join(before.folder, '..', basename(before.folder).replace(before.version, version));
  copyEdited(before.folder, folder, { 'lib/package.json': [`"${before.version}"`, `"${version}"`] });
  return { version, folder };
}

/** Copies a release, edits the copy, and corrects its checksums. */
function copyEdited(from: string, to: string, edits: Edits): void {
  execFileSync('sh', ['-c', 'cp -al "$0" "$1" 2>/dev/null || cp -aT "$0" "$1"', from, to]);
  const sumOf = (file: string) =>
    createHash('sha256')
      .update(readFileSync(join(to, file)))
      .digest('hex');
  const replace = (file: string, old: string, fresh: string) => {
    const text = readFileSync(join(to, file), 'utf8');
    assert(text.includes(old), `${file} has no ${old}`);
    rmSync(join(to, file)); // it may be a hard link
    writeFileSync(join(to, file), text.replace(old, fresh));
  };
  for (const [file, edit] of Object.entries(edits)) {
    const before = sumOf(file);
    replace(file, ...edit);
    replace('SHA256SUMS', before, sumOf(file));
  }
}
