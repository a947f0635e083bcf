// Replaces http.ts in a browser ("browser" in package.json). A browser looks up names itself, so `fetch` is enough.
// As under Node, no redirect is followed, because a redirect could take a token to another node.

import { hideUrlPasswords } from '../../crypto/url-passwords.ts';

export const fetchFromNode = (url: string, request: RequestInit): Promise<Response> =>
  fetch(url, { ...request, redirect: 'error' }).catch((error: Error) => {
    // A browser refuses a URL with a password, and quotes that URL.
    throw error.message.includes('@') ? new TypeError(hideUrlPasswords(error.message)) : error;
  });
