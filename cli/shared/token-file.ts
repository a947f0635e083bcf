// The tokens that commands send. SYNOD_TOKEN_FILE names a file with a URL and a token on each line.

import { readFileSync } from 'node:fs';
import { TOKEN } from '../../daemon/access/tokens.ts';
import { usageError } from './errors.ts';

/** [AUTH-8] Returns the header with the token for this URL, if there is one. Only the URL counts, because a server can claim any name. */
export function authorizationFor(url: string, file = process.env.SYNOD_TOKEN_FILE): Record<string, string> {
  if (!file) return {};
  let headers = {};
  for (const [index, line] of readFileSync(file, 'utf8').split('\n').entries()) {
    const [base = '', token = '', ...rest] = line.trim().split(/\s+/);
    if (base === '' || base.startsWith('#')) continue;
    if (!URL.canParse(base) || !TOKEN.test(token) || rest.length > 0)
      throw usageError(
        `${file}, line ${index + 1}: a URL and a token are required`,
        '`synod token create` prints such a line.',
      );
    if (new URL(url).href.startsWith(`${new URL(base).href.replace(/\/+$/, '')}/v1/`))
      headers = { authorization: `Bearer ${token}` };
  }
  return headers;
}
