// Prints a new token for `synod node token create` and `rotate`, as one line `URL TOKEN` for each port of its roles.

import { fchmodSync, fstatSync } from 'node:fs';
import type { AccessRole } from '../../daemon/access/roles.ts';
import type { NodeConfig } from '../../daemon/config.ts';
import { findCertifiedUrl } from '../shared/certified-url.ts';
import { httpUrlOf } from '../shared/network.ts';
import { printNotice, writeJson, writeLine } from '../shared/output.ts';
import { PRIVATE } from '../shared/output-files.ts';

export const NEW_BACKUP_NOTICE =
  'Make a new backup (`synod backup`), because a restore brings back only the tokens in its backup.';

interface NewToken {
  readonly name: string;
  readonly roles: readonly AccessRole[];
  readonly token: string;
  readonly clientKey: string;
}

/**
 * If standard output is a file, makes it private, because a shell creates that file for everybody to read.
 * Call this before the process gives up root, because the file belongs to the caller and not to the node's user.
 */
export function makeRedirectedOutputPrivate(): void {
  const stats = fstatSync(process.stdout.fd);
  const self = process.geteuid?.();
  const mayChange = self === 0 || self === stats.uid;
  // Under a umask such as 027, the caller has chosen to share the file with one group, such as a ledger's.
  const isPublic = (stats.mode & 0o007) !== 0;
  if (stats.isFile() && mayChange && isPublic) fchmodSync(process.stdout.fd, PRIVATE);
}

/** As JSON, prints all fields of `created`. */
export async function printToken(config: NodeConfig, created: NewToken, { json }: { json?: true }): Promise<void> {
  const configured = new Set(created.roles.flatMap((role) => httpUrlOf(config, role) ?? []));
  const urls = [...new Set([...configured].map((url) => toUsersUrl(config, url)))];
  if (json) return await writeJson({ ...created, urls });

  for (const url of urls) await writeLine(`${url} ${created.token}`);
  printNotice('Keep the token: it cannot be shown again.');
}

function toUsersUrl(config: NodeConfig, configured: string): string {
  const certified = findCertifiedUrl(config, configured);
  if (certified === null)
    printNotice(
      `Programs may refuse ${configured}, because the certificate is unreadable, or covers neither that address nor a ` +
        "name in `http.names`. Add the certificate's name to `http.names`, restart the node, and use that name.",
    );
  return certified ?? configured;
}
