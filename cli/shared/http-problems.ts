// The codes and texts that explain why a node's HTTP API has given a command no answer.

/** True if this error code of Node, in any case, means that the server's certificate was refused. */
export const isCertificateProblem = (code: string): boolean => /cert|unable_to_verify/i.test(code);

/** The refusals that no retry can change. */
export const accessProblemTexts: ReadonlyMap<string, string> = new Map([
  ['token-missing', 'it wants a token; see `synod node token --help` for the file `tokens` and SYNOD_TOKEN_FILE'],
  ['token-unknown', 'it does not know the token in `tokens` or SYNOD_TOKEN_FILE; ask its operator for a new one'],
  ['role-missing', 'the token in `tokens` or SYNOD_TOKEN_FILE lacks the role; ask its operator for another one'],
  ['role-not-served', 'this port does not serve the role; see http.roles in its config'],
  ['token-needs-tls', 'it wants a token, which needs https://; on a trusted network, set SYNOD_ALLOW_HTTP=1'],
  [
    'node-unproved',
    "it got no token, because the config's node does not run, or does not hold this port; run `synod why` in its folder",
  ],
  [
    'certificate-other',
    "it got no token, because it does not show the certificate in the config's `http.tls.certFile`; check that the " +
      'node runs, and that you may read that file',
  ],
]);

const problems: Readonly<Record<string, string>> = {
  'no-http-api': 'its config names no HTTP API, or is not here',
  'no-signed-answer': 'it gives no signed answer',
  timeout: 'no answer in time',
  econnrefused: 'nobody listens there',
  econnreset: 'the connection was reset; if the node has TLS, use https://',
  eproto: 'the TLS handshake failed; if the node has no TLS, use http://',
  'handshake-refused': 'it refuses the TLS handshake; if its `http.tls` is unusable, `synod doctor` there says why',
  enotfound: 'no such host',
  eai_again: 'its name server does not answer',
  'not-json': 'the server there is not a synod replica',
  'not-synod': 'the server there is not a synod replica, or of another version',
  'too-large': 'the server there is not a synod replica',
  'other-chain': 'a replica of another network answers there',
  'other-replica': 'another replica of this network answers there',
  busy: 'it is busy; ask again',
};

/** `code` comes from synod or the system, never from a remote server. */
export function describeHttpProblem(code: string): string {
  const known = problems[code] ?? accessProblemTexts.get(code);
  if (known !== undefined) return known;
  return isCertificateProblem(code)
    ? 'its certificate is refused; for a private CA, set NODE_EXTRA_CA_CERTS'
    : 'the connection failed';
}

export function problemCodeOf(error: unknown): string {
  if (error instanceof SyntaxError) return 'not-json';
  // Node has the same code for the server's alert and for an answer that is not TLS.
  if (error instanceof Error && error.message.includes('alert handshake failure')) return 'handshake-refused';
  const code = error instanceof Error && 'code' in error ? error.code : undefined;
  return typeof code === 'string' ? code.toLowerCase() : 'failed';
}
