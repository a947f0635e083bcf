// The version of this program, as package.json has it, and the formats that it knows.

import { readFileSync } from 'node:fs';
import { z } from 'zod';
import { type Build, thisBuild } from '../protocol/base/versions.ts';
import { FORMAT_VERSION } from '../storage/layout.ts';
import { projectPath } from './own-files.ts';

const file = projectPath('package.json');

let known: string | undefined;

export function version(): string {
  known ??= z.object({ version: z.string() }).parse(JSON.parse(readFileSync(file, 'utf8'))).version;
  return known;
}

export const ownBuild = (): Build => ({ ...thisBuild, version: version() });

export const formats = {
  wireMin: thisBuild.wireMin,
  wireMax: thisBuild.wireMax,
  log: FORMAT_VERSION,
  rules: thisBuild.rules,
};

/** Returns a text such as `0.2.0 (wire 1-2, log 5, rules 2)`. */
export function buildInWords({ version, wireMin, wireMax, rules, log }: Build & { readonly log?: number }): string {
  const wire = wireMin === wireMax ? wireMin : `${wireMin}-${wireMax}`;
  return `${version} (wire ${wire}, ${log === undefined ? '' : `log ${log}, `}rules ${rules})`;
}
