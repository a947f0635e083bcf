// The version of this program, and the formats that it knows: the wire formats, the log format and the rules of the
// chain. The handshake, the status and the metrics report them.
//
// The version is only for people. The format numbers decide whether two builds can work together
// (protocol/base/versions.ts).

import { existsSync, readFileSync } from 'node:fs';
import { type Build, thisBuild } from '../../protocol/base/versions.ts';
import { FORMAT_VERSION } from '../../storage/layout.ts';
import { projectPath } from './project-files.ts';

let cachedVersion: string | undefined;

/** Returns the version of package.json and the commit that tools/setup.mjs has noted, such as `0.2.0+55c11eb20aa9`. */
export function version(): string {
  if (cachedVersion !== undefined) return cachedVersion;
  const readProjectFile = (path: string) => readFileSync(projectPath(path), 'utf8');
  const release = String(JSON.parse(readProjectFile('package.json')).version);
  cachedVersion = existsSync(projectPath('dist/commit'))
    ? `${release}+${readProjectFile('dist/commit').trim()}`
    : release;
  return cachedVersion;
}

export const ownBuild = (): Build => ({ ...thisBuild, version: version() });

export const formats = {
  wireMin: thisBuild.wireMin,
  wireMax: thisBuild.wireMax,
  log: FORMAT_VERSION,
  rules: thisBuild.rules,
};

/** Returns a text such as `0.3.0 (wire 4, log 7, rules 4)`. */
export function describeBuild({ version, wireMin, wireMax, rules, log }: Build & { readonly log?: number }): string {
  const wire = wireMin === wireMax ? wireMin : `${wireMin}-${wireMax}`;
  return `${version} (wire ${wire}, ${log === undefined ? '' : `log ${log}, `}rules ${rules})`;
}
