// Says what a node's config offers to callers without a token. The node, `synod node token`, `doctor` and `restore` all
// use these rules, so no command can disagree with the node.
//
// [AUTH-14] A running node is open only as far as both its config at the start and the present file allow. So closing
// needs no restart, and a command that finds a closed config knows that the node is closed. Opening needs a restart.

import { statSync } from 'node:fs';
import { loadConfig } from '../config.ts';
import type { AccessRole, ListenSettings } from './roles.ts';

/** A running node notices a changed config file within this time. */
export const CONFIG_CHECK_MS = 100;

export interface AccessSettings {
  readonly reading?: 'open' | 'closed' | undefined;
  readonly http: ListenSettings | null;
}

export const isReadingClosed = ({ reading }: AccessSettings, hasEverHadIssuers: boolean): boolean =>
  reading === undefined ? hasEverHadIssuers : reading === 'closed';

/** Returns the role's `access`, with the default filled in. */
export function accessModeOf(
  settings: AccessSettings,
  role: AccessRole,
  isPermissioned: boolean,
  hasEverHadIssuers = isPermissioned,
) {
  const isClosed = isReadingClosed(settings, hasEverHadIssuers) || (role !== 'read' && isPermissioned);
  return settings.http?.roles?.[role]?.access ?? (isClosed && role !== 'probe' ? 'token' : 'open');
}

/** Returns the fields that would let a caller without a token or a known key use a permissioned chain. */
export function listOpenFields({ reading, http }: AccessSettings): string[] {
  const open = (['read', 'submit'] as const).filter((role) => http?.roles?.[role]?.access === 'open');
  return [...open.map((role) => `http.roles.${role}`), ...(reading === 'open' ? ['reading'] : [])];
}

/** By the file's path. A node makes a new watcher for each role, and the file may be invalid at that time. */
const lastValidSettings = new Map<string, AccessSettings>();

/**
 * Keeps the last valid settings of a config file.
 * It also looks while no request comes, because a later mistake in the file must not hide that the node was closed.
 */
export class SettingsWatcher {
  readonly #file: string;
  readonly #timer = setInterval(() => this.#reloadIfChanged(), CONFIG_CHECK_MS).unref();
  readonly #atStart: AccessSettings;
  #loadedVersion = '';

  constructor(file: string, atStart: AccessSettings) {
    this.#file = file;
    this.#atStart = atStart;
    this.#reloadIfChanged();
  }

  get settings(): AccessSettings {
    return lastValidSettings.get(this.#file) ?? this.#atStart;
  }

  close(): void {
    clearInterval(this.#timer);
  }

  #reloadIfChanged(): void {
    const version = readFileVersion(this.#file);
    if (version === null || version === this.#loadedVersion) return;

    const config = loadConfig(this.#file);
    if ('refused' in config) return;
    this.#loadedVersion = version;
    lastValidSettings.set(this.#file, config);
  }
}

/** Returns a text that changes with each write to the file. Null unless the path leads to a regular file. */
function readFileVersion(file: string): string | null {
  try {
    const stats = statSync(file);
    return stats.isFile() ? `${stats.ino} ${stats.size} ${stats.ctimeMs}` : null;
  } catch {
    return null;
  }
}
