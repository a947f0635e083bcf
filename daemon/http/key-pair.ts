// Reads the certificate and the key of the HTTP API, and judges them as a client would [HTTP-13].
//
// A client checks more than the dates of the node's own certificate, the leaf. So the judgement is a real TLS
// handshake, made in memory. The node does not know its users' roots, so that client trusts the leaf's issuer in the
// node's own file. If the file holds only the leaf, the client trusts the leaf.
//
// Certificates above the issuer are not verified, because a user may trust the issuer directly, or know a newer path.
// Example: many chains end with a cross-signed root that has expired, which current clients ignore. That is a warning.
// An expired issuer is a problem.

import { constants, X509Certificate } from 'node:crypto';
import { readFile, stat } from 'node:fs/promises';
import type { Socket } from 'node:net';
import { duplexPair } from 'node:stream';
import { type ConnectionOptions, checkServerIdentity, connect, createSecureContext, TLSSocket } from 'node:tls';
import { errnoOf } from '../../keys/errors.ts';
import { decodeTextFile } from '../../keys/text-file.ts';
import { isKeyOfCertificate } from '../../keys/tls-key.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { fileBytesMax } from '../config.ts';
import { isRenewalDue } from '../shared/expiry.ts';

const PEM_CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;
const WRONG_NAME = 'ERR_TLS_CERT_ALTNAME_INVALID';

export interface TlsFiles {
  readonly certFile: string;
  readonly keyFile: string;
}

export interface KeyPair {
  readonly pem: { readonly cert: string; readonly key: string };
  readonly leaf: X509Certificate;
  /** The other certificates of the file. */
  readonly above: readonly X509Certificate[];
}

/**
 * The reasons why a handshake fails, from the mildest to the worst:
 *   wrong-name  The leaf has none of `http.names`.
 *   refused     A client that verifies certificates refuses the leaf or its issuer.
 *   unusable    Every handshake fails, also that of a proxy which verifies nothing.
 */
export const problemKinds = ['wrong-name', 'refused', 'unusable'] as const;

interface Finding<Kind> {
  readonly kind: Kind;
  /** May hold the path of a file, so it is for the node's operator, and not for strangers. */
  readonly words: string;
  readonly remedy: string;
}

export type CertificateProblem = Finding<(typeof problemKinds)[number]>;
/**
 * Handshakes succeed, but the operator must act:
 *   not-reloaded    The files hold something worse than the pair in use.
 *   expires-soon    The leaf or its issuer is due for renewal.
 *   chain-outdated  Another certificate of the file is not valid now.
 */
export type CertificateWarning = Finding<'not-reloaded' | 'expires-soon' | 'chain-outdated'>;

export interface CertificateFacts {
  /** Why a client's handshake fails now. Null if it succeeds. */
  readonly problem: CertificateProblem | null;
  readonly warnings: readonly CertificateWarning[];
}

const REMEDIES = {
  'tls-unreadable': "for each file of `http.tls`, check its path, and that the node's user may read it",
  'tls-invalid': 'in `http.tls`, give a certificate and its unencrypted key, both in PEM format',
  unusable: 'in `http.tls`, give a certificate with a usual key, such as RSA 2048 or ECDSA P-256',
  renew: 'put a new certificate and its current issuer into `http.tls.certFile`; the node needs no restart',
  'wrong-name':
    'get a certificate for the name that users call; if it has that name or IP address, add it to `http.names`, ' +
    'and restart the node',
  'chain-outdated': 'remove that certificate from `http.tls.certFile`, or replace it; the node needs no restart',
} as const;

export class TlsFileError extends Error {
  readonly code: 'tls-unreadable' | 'tls-invalid';

  constructor(code: TlsFileError['code'], files: TlsFiles, field: keyof TlsFiles, problem: string) {
    super(`http.tls.${field}: ${files[field]}: ${problem}`);
    this.code = code;
  }
}

/**
 * Returns the pair in the files, whatever its dates. Returns `known` itself if the files still hold that pair.
 * @throws TlsFileError
 */
export async function loadKeyPair(files: TlsFiles, known?: KeyPair): Promise<KeyPair> {
  const cert = await readPem(files, 'certFile');
  const key = await readPem(files, 'keyFile');
  if (cert === known?.pem.cert && key === known.pem.key) return known;

  const parseOrThrow = <Parsed>(field: keyof TlsFiles, expected: string, parser: () => Parsed): Parsed => {
    try {
      return parser();
    } catch (error) {
      throw new TlsFileError('tls-invalid', files, field, `not ${expected} (${errorMessageOf(error)})`);
    }
  };
  const leaf = parseOrThrow('certFile', 'a certificate in PEM format', () => new X509Certificate(cert));
  const isMatch = parseOrThrow('keyFile', 'an unencrypted key in PEM format', () => isKeyOfCertificate(key, leaf));

  // OpenSSL itself accepts a key of another algorithm, and then fails every handshake.
  if (!isMatch) throw new TlsFileError('tls-invalid', files, 'keyFile', 'the key does not belong to the certificate');
  const above = parseOrThrow('certFile', 'a usable chain of certificates', () => {
    createSecureContext({ cert, key });
    return (cert.match(PEM_CERTIFICATE) ?? []).slice(1).map((text) => new X509Certificate(text));
  });

  return { pem: { cert, key }, leaf, above };
}

async function readPem(files: TlsFiles, field: keyof TlsFiles): Promise<string> {
  try {
    // Reading a pipe could block one of the threads that write the log.
    const stats = await stat(files[field]);
    if (!stats.isFile() || stats.size > fileBytesMax) throw new Error(`not a file of at most ${fileBytesMax} bytes`);
    return decodeTextFile(await readFile(files[field]));
  } catch (error) {
    throw new TlsFileError('tls-unreadable', files, field, errorMessageOf(error));
  }
}

/** Returns the problem for an error of `loadKeyPair`. */
export const toUnusableProblem = (error: unknown): CertificateProblem => ({
  kind: 'unusable',
  words: errorMessageOf(error),
  remedy: REMEDIES[error instanceof TlsFileError ? error.code : 'tls-invalid'],
});

/** A renegotiation would be a handshake for which nobody pays. */
export const serverOptionsOf = ({ pem }: KeyPair) =>
  ({ ...pem, minVersion: 'TLSv1.2', secureOptions: constants.SSL_OP_NO_RENEGOTIATION }) as const;

export type TlsClientOptions = Pick<ConnectionOptions, 'ca' | 'allowPartialTrustChain' | 'checkServerIdentity'>;

/**
 * Returns the options of a client that verifies this pair, whatever address it dials.
 * `names` is `http.names`, which also lists the hosts of web pages. So one match is enough, and no name needs none.
 */
export function clientOptionsOf(pair: KeyPair, names: readonly string[]): TlsClientOptions {
  // If the file has other certificates and none of them is the issuer, the client must refuse the leaf.
  const trusted = pair.above.length === 0 ? [pair.leaf] : issuersOf(pair);
  return {
    ca: (trusted.length > 0 ? trusted : pair.above).map(String),
    allowPartialTrustChain: true,
    checkServerIdentity(_, certificate) {
      const errors = names.map((name) => checkServerIdentity(name, certificate));
      return errors.includes(undefined) ? undefined : errors[0];
    },
  };
}

/** A file may hold several editions of the issuer. A self-signed leaf is its own issuer. */
const issuersOf = ({ leaf, above }: KeyPair): X509Certificate[] =>
  [leaf, ...above].filter((each) => leaf.issuer === each.subject && leaf.verify(each.publicKey));

/** The names with which each pair has passed its handshake. Only the dates can change that result. */
const passedHandshakes = new WeakMap<KeyPair, readonly string[]>();

/** Returns what a client would find, and what is due soon. */
export async function judgeKeyPair(pair: KeyPair, names: readonly string[], now: number): Promise<CertificateFacts> {
  const handshakeProblem = passedHandshakes.get(pair) === names ? null : await tryHandshake(pair, names);
  if (handshakeProblem === null) passedHandshakes.set(pair, names);
  if (handshakeProblem?.kind === 'unusable') return { problem: handshakeProblem, warnings: [] };

  const issuers = issuersOf(pair).sort((a, b) => Date.parse(b.validTo) - Date.parse(a.validTo));
  const issuer = issuers.find((each) => isValidAt(each, now)) ?? issuers[0] ?? pair.leaf;
  const verified = [...new Set([pair.leaf, issuer])];
  const describe = (each: X509Certificate) => {
    if (each === pair.leaf) return describeValidity(each);
    const subject = JSON.stringify(each.subject ?? '');
    return describeValidity(each, `the ${each === issuer ? 'issuer' : 'chain certificate'} ${subject}`);
  };

  const invalid = verified.find((each) => !isValidAt(each, now));
  if (invalid) {
    const words = `${describe(invalid)}, so clients refuse it now`;
    return { problem: { kind: 'refused', words, remedy: REMEDIES.renew }, warnings: [] };
  }

  const warnings: CertificateWarning[] = [];
  const expiring = verified.find((each) => isRenewalDue(Date.parse(each.validTo), now));
  if (expiring)
    warnings.push({ kind: 'expires-soon', words: `${describe(expiring)}, so it expires soon`, remedy: REMEDIES.renew });

  const outdated = pair.above.find((each) => !isValidAt(each, now));
  if (outdated) {
    const words = `${describe(outdated)}, so a client that needs it fails now`;
    warnings.push({ kind: 'chain-outdated', words, remedy: REMEDIES['chain-outdated'] });
  }
  return { problem: handshakeProblem, warnings };
}

/** Makes a handshake in memory. Returns null if the client accepts the pair. */
function tryHandshake(pair: KeyPair, names: readonly string[]): Promise<CertificateProblem | null> {
  const [near, far] = duplexPair();
  const secureContext = createSecureContext(serverOptionsOf(pair));
  const server = new TLSSocket(far as Socket, { isServer: true, secureContext });
  // This client goes on after a refusal, so that a refusal differs from a handshake that nobody can finish.
  const client = connect({ socket: near, ...clientOptionsOf(pair, names), rejectUnauthorized: false });

  const readVerdict = (): CertificateProblem | null => {
    if (client.authorized) return null;
    const code = String(client.authorizationError);
    if (code !== WRONG_NAME)
      return { kind: 'refused', words: `clients refuse the certificate's chain (${code})`, remedy: REMEDIES.renew };

    const words = `the certificate is for ${pair.leaf.subjectAltName ?? pair.leaf.subject}, and for none of http.names`;
    return { kind: 'wrong-name', words, remedy: REMEDIES['wrong-name'] };
  };

  return new Promise<CertificateProblem | null>((resolve) => {
    const onError = (error: Error) => {
      const words = `no handshake succeeds with this certificate (${errnoOf(error)})`;
      resolve({ kind: 'unusable', words, remedy: REMEDIES.unusable });
    };
    server.on('error', onError);
    client.on('error', onError).on('secureConnect', () => resolve(readVerdict()));
  }).finally(() => {
    client.destroy();
    server.destroy();
  });
}

const isValidAt = ({ validFrom, validTo }: X509Certificate, now: number): boolean =>
  Date.parse(validFrom) <= now && now < Date.parse(validTo);

export const describeValidity = ({ validFrom, validTo }: X509Certificate, subject = 'the certificate'): string =>
  `${subject} is valid from ${new Date(validFrom).toISOString()} to ${new Date(validTo).toISOString()}`;
