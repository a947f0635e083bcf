// Loads the certificate and the key of the HTTP API, and reloads them while the node runs.
//
// Certbot, cert-manager and operators replace the two files at any time, one after the other, and often through
// symbolic links. File events miss some of that, so the node reads both files every second and compares their content.
//
// Invariant [HTTP-11]: the pair in use is replaced only by a matching pair that is valid now. At the start there is no
// older pair, so an expired certificate is accepted with a warning: it must not keep a member from voting.
//
// Example: a renewal writes the certificate, and two seconds later the key. In between the node logs one warning, and
// serves the old pair. Then new connections get the new pair, and open connections go on.

import { X509Certificate } from 'node:crypto';
import { readFile, stat } from 'node:fs/promises';
import { createSecureContext } from 'node:tls';
import { isKeyOfCertificate } from '../../keys/tls-key.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { fileBytesMax } from '../config.ts';
import type { Logger, Meter } from '../ports.ts';
import { hostTime } from '../shared/quorum-clock.ts';

const RELOAD_MS = 1_000;
/** A certificate is due for renewal in this last part of its life. Automatic renewals come earlier. */
const RENEWAL = { share: 1 / 5, msMax: 14 * 86_400_000 };

export interface TlsFiles {
  readonly certFile: string;
  readonly keyFile: string;
}

export interface KeyPair {
  readonly pem: { readonly cert: string; readonly key: string };
  readonly validFrom: number;
  readonly validTo: number;
}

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
  parseOrThrow('certFile', 'a usable chain of certificates', () => createSecureContext({ cert, key }));

  return { pem: { cert, key }, validFrom: Date.parse(leaf.validFrom), validTo: Date.parse(leaf.validTo) };
}

async function readPem(files: TlsFiles, field: keyof TlsFiles): Promise<string> {
  try {
    // Reading a pipe could block one of the threads that write the log.
    const stats = await stat(files[field]);
    if (!stats.isFile() || stats.size > fileBytesMax) throw new Error(`not a file of at most ${fileBytesMax} bytes`);
    return await readFile(files[field], 'utf8');
  } catch (error) {
    throw new TlsFileError('tls-unreadable', files, field, errorMessageOf(error));
  }
}

export const isValidAt = ({ validFrom, validTo }: KeyPair, now: number): boolean => validFrom <= now && now <= validTo;

export function needsRenewalAt(pair: KeyPair, now: number): boolean {
  const marginMs = Math.min(RENEWAL.msMax, RENEWAL.share * (pair.validTo - pair.validFrom));
  return !isValidAt(pair, now) || now > pair.validTo - marginMs;
}

export const describeValidity = ({ validFrom, validTo }: KeyPair): string =>
  `the certificate is valid from ${new Date(validFrom).toISOString()} to ${new Date(validTo).toISOString()}`;

/** A node reopens its HTTP API when its role changes, and the files may be invalid just then. */
const pairsInUse = new WeakMap<TlsFiles, KeyPair>();

interface WatcherParts {
  readonly files: TlsFiles;
  readonly logger: Pick<Logger, 'info' | 'warn'>;
  readonly meter: Pick<Meter, 'gauge'>;
}

export class CertificateWatcher {
  readonly #parts: WatcherParts;
  readonly #subscribers: ((pair: KeyPair) => void)[] = [];
  readonly #timer = setInterval(() => void this.reload(), RELOAD_MS).unref();
  #reloading: Promise<void> | null = null;
  #lastWarning: string | null = null;

  /** @throws TlsFileError */
  static async open(parts: WatcherParts): Promise<CertificateWatcher> {
    if (!pairsInUse.has(parts.files)) pairsInUse.set(parts.files, await loadKeyPair(parts.files));
    return new CertificateWatcher(parts);
  }

  private constructor(parts: WatcherParts) {
    this.#parts = parts;
  }

  get pair(): KeyPair {
    return pairsInUse.get(this.#parts.files)!; // `open` has set it
  }

  subscribe(onReload: (pair: KeyPair) => void): void {
    this.#subscribers.push(onReload);
  }

  /** Reads the files now, unless a read is in progress. Never rejects. */
  reload(): Promise<void> {
    this.#reloading ??= this.#maybeReplacePair()
      .then(() => this.#reportProblem(needsRenewalAt(this.pair, hostTime()) ? describeValidity(this.pair) : null))
      .catch((error) => this.#reportProblem(`${errorMessageOf(error)}; the old certificate stays in use`))
      .finally(() => (this.#reloading = null));
    return this.#reloading;
  }

  close(): void {
    clearInterval(this.#timer);
  }

  async #maybeReplacePair(): Promise<void> {
    const { files, logger } = this.#parts;
    const pair = await loadKeyPair(files, this.pair);
    if (pair === this.pair) return;
    if (!isValidAt(pair, hostTime())) throw new TlsFileError('tls-invalid', files, 'certFile', describeValidity(pair));

    for (const onReload of this.#subscribers) onReload(pair);
    pairsInUse.set(files, pair);
    logger.info({ validTo: new Date(pair.validTo).toISOString() }, 'the TLS certificate is reloaded');
  }

  /** Sets the metric, and logs each new problem once. */
  #reportProblem(problem: string | null): void {
    const { logger, meter } = this.#parts;
    meter.gauge('synod_http_certificate_problem', Number(problem !== null));
    if (problem !== null && problem !== this.#lastWarning) logger.warn({ problem }, 'renew the TLS certificate');
    this.#lastWarning = problem;
  }
}
