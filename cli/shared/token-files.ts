// Finds the token that a command has for a URL, and says whether the command may send it there without TLS.
//
// A token is chosen by the URL alone, and never by a name that a server claims. A file of tokens has the rules of a key
// file for its mode. local-apis.ts checks that a port of this machine still belongs to its node.

import { accessSync, chmodSync, constants, statSync } from 'node:fs';
import { join } from 'node:path';
import { isPlainBeyondLoopback } from '../../client/net/plain-http.ts';
import { TOKEN } from '../../daemon/access/tokens.ts';
import { classifySecretMode, formatMode } from '../../keys/secret-mode.ts';
import { CommandError, usageError } from './errors.ts';
import { readTextFile } from './input-files.ts';
import type { LocalNode } from './local-apis.ts';
import { commandLine } from './output.ts';
import { PRIVATE } from './output-files.ts';

export const TOKEN_FILE_BYTES_MAX = 1 << 20;

/** By path. A pipe can be read only once. */
const pipedTexts = new Map<string, string>();

/** [KEY-3] Returns the text of a file of tokens. @throws CommandError token-file-mode */
function readTokenFile(path: string): string {
  const stats = statSync(path);
  if (!stats.isFile()) {
    if (!pipedTexts.has(path)) pipedTexts.set(path, readTextFile(path, TOKEN_FILE_BYTES_MAX));
    return pipedTexts.get(path)!;
  }

  const secretMode = classifySecretMode(stats);
  if (secretMode === 'widened') chmodSync(path, PRIVATE);
  if (secretMode !== 'exposed') return readTextFile(path, TOKEN_FILE_BYTES_MAX);
  throw new CommandError({
    code: 'token-file-mode',
    sentence: `${path}: users other than its owner may read or write this file of tokens (mode ${formatMode(stats)})`,
    remedy: [
      'If somebody may have read it, revoke its tokens. A Kubernetes secret needs `defaultMode: 0440`.',
      commandLine`Otherwise run: chmod 600 ${path}`,
    ],
  });
}

/** Returns the path of the file `tokens` in this directory, if this user may read it. */
export function findTokenFileIn(directory: string): string | undefined {
  const file = join(directory, 'tokens');
  try {
    accessSync(file, constants.R_OK);
    return statSync(file).isFile() ? file : undefined;
  } catch {
    return undefined; // none, or that of another user
  }
}

/** Returns the token of the last line `URL TOKEN` that covers this route of an HTTP API. */
export function findTokenInFile(file: string | undefined, url: string, localNode?: LocalNode): string | undefined {
  // A probe needs no token, and so must not fail for a bad file.
  if (!file || !url.includes('/v1/')) return undefined;

  // A line for a node of this machine has the name in its certificate, but commands call the config's address.
  const { href, origin, pathname } = new URL(url);
  const certified = localNode?.findCertifiedUrl(origin);
  const routes = certified ? [href, new URL(pathname, certified).href] : [href];

  let found: string | undefined;
  for (const [index, line] of readTokenFile(file).split('\n').entries()) {
    const [base = '', token = '', ...rest] = line.trim().split(/\s+/);
    if (base === '' || base.startsWith('#')) continue;
    if (!URL.canParse(base) || !TOKEN.test(token.toLowerCase()) || rest.length > 0)
      throw usageError(
        `${file}, line ${index + 1}: a URL and a token are required`,
        '`synod node token create` prints such a line.',
      );
    const prefix = `${new URL(base).href.replace(/\/+$/, '')}/v1/`;
    if (routes.some((route) => route.startsWith(prefix))) found = token.toLowerCase();
  }
  return found;
}

/** Returns each token of a text once, whatever stands around it. */
export function listTokensInText(text: string): string[] {
  const words = text.toLowerCase().split(/[^\w-]+/);
  return [...new Set(words.filter((word) => TOKEN.test(word)))];
}

/** Returns the only token of a file, whatever stands around it. Of several tokens, returns the one for this route. */
export function readSingleToken(file: string, url: string, localNode?: LocalNode): string {
  const tokens = listTokensInText(readTokenFile(file));
  if (tokens.length === 0) throw usageError(`${file} holds no token`, 'Save the output of `synod node token create`.');

  const token = tokens.length === 1 ? tokens[0] : findTokenInFile(file, url, localNode);
  if (token !== undefined) return token;
  throw usageError(`${file} holds several tokens, and none for ${new URL(url).origin}`, 'Give a file with one token.');
}

/** The flag `--allow-http`. */
type HttpPermission = { readonly allowHttp?: boolean | undefined };

/** [AUTH-17] True if a token for this URL is encrypted, stays on loopback, or has the user's permission. */
export const mayCarryToken = (url: string, { allowHttp }: HttpPermission): boolean =>
  !isPlainBeyondLoopback(url) || allowHttp || process.env.SYNOD_ALLOW_HTTP === '1';

/** @throws CommandError token-needs-tls unless `mayCarryToken` */
export function requireTokenProtection(url: string, permission: HttpPermission): void {
  if (mayCarryToken(url, permission)) return;
  throw new CommandError({
    code: 'token-needs-tls',
    sentence: `${new URL(url).origin}: the token was not sent, because anybody on the path could read it`,
    remedy:
      'Give the node a certificate, and use https://. If the network is encrypted or trusted, give --allow-http, or ' +
      'set SYNOD_ALLOW_HTTP=1.',
  });
}
