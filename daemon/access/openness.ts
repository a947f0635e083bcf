// Says what a node's config offers to callers without a token. The node, `synod node token`, `doctor` and `restore` all
// use these rules, so no command can disagree with the node.
//
// [AUTH-14] A running node is open only as far as both its config at the start and the present file allow. So closing
// needs no restart, and a command that finds a closed config knows that the node is closed. Opening needs a restart.

import { statSync } from 'node:fs';
import { loadConfig } from '../config.ts';
import type { AccessRole, Listening } from './roles.ts';

/** A running node notices a changed config file within this time. */
export const CONFIG_CHECK_MS = 100;

export interface AccessSettings {
  readonly reading?: 'open' | 'closed' | undefined;
  readonly http: Listening | null;
}

export const isReadingClosed = ({ reading }: AccessSettings, isPermissioned: boolean): boolean =>
  reading === undefined ? isPermissioned : reading === 'closed';

/** Returns the role's `access`, with the default filled in. */
export function accessOf(settings: AccessSettings, role: AccessRole, isPermissioned: boolean) {
  const isClosed = isReadingClosed(settings, isPermissioned) || (role !== 'read' && isPermissioned);
  return settings.http?.roles?.[role]?.access ?? (isClosed && role !== 'probe' ? 'token' : 'open');
}

/** Returns the fields that would let a caller without a token or a known key use a permissioned chain. */
export function listOpenFields({ reading, http }: AccessSettings): string[] {
  const open = (['read', 'submit'] as const).filter((role) => http?.roles?.[role]?.access === 'open');
  return [...open.map((role) => `http.roles.${role}`), ...(reading === 'open' ? ['reading'] : [])];
}

/** Returns a function that gives the settings of the config file. If the file is invalid, the last valid ones stay. */
export function watchSettings(file: string, atStart: AccessSettings): () => AccessSettings {
  let settings = atStart;
  let loadedVersion = '';
  let checkedAt = Number.NEGATIVE_INFINITY;

  return () => {
    const now = performance.now();
    if (now - checkedAt < CONFIG_CHECK_MS) return settings;
    checkedAt = now;

    const version = readVersion(file);
    if (version === null || version === loadedVersion) return settings;

    const config = loadConfig(file);
    if ('refused' in config) return settings;
    loadedVersion = version;
    settings = config;
    return settings;
  };
}

/** Returns a text that changes with each write to the file. Null unless the path leads to a regular file. */
function readVersion(file: string): string | null {
  try {
    const stats = statSync(file);
    return stats.isFile() ? `${stats.ino} ${stats.size} ${stats.ctimeMs}` : null;
  } catch {
    return null;
  }
}
