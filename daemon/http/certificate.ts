// Keeps the certificate and the key of the HTTP API up to date, and says what is wrong with them.
//
// Certbot, cert-manager and operators replace the two files at any time, one after the other, and often through
// symbolic links. File events miss some of that, so the node reads both files every second and compares their content.
// key-pair.ts judges a pair as a client would.
//
// Invariants:
//   - [HTTP-11] The pair in use is never replaced by a worse one. So a good pair is replaced only by a good pair.
//   - [HTTP-14] No content of the files ends the node or its start, because votes do not use this certificate.
//     Without a usable pair the ports listen, and every handshake fails.
//
// Example: a renewal writes the certificate, and two seconds later the key. In between the node logs one warning, and
// serves the old pair. Then new connections get the new pair, and open connections go on. If the node restarts in
// between, it votes, and its handshakes fail until the key is there.

import type { Logger, Meter } from '../ports.ts';
import { hostTime } from '../shared/quorum-clock.ts';
import {
  type CertificateFacts,
  type CertificateProblem,
  clientOptionsOf,
  judgeKeyPair,
  type KeyPair,
  loadKeyPair,
  problemKinds,
  type TlsClientOptions,
  type TlsFiles,
  toUnusableProblem,
} from './key-pair.ts';

const RELOAD_MS = 1_000;

/** A node reopens its HTTP API when its role changes, and the files may be invalid just then. */
const pairsInUse = new WeakMap<TlsFiles, KeyPair>();

const severityOf = (problem: CertificateProblem | null): number => (problem ? problemKinds.indexOf(problem.kind) : -1);

interface WatcherParts {
  readonly files: TlsFiles;
  /** `http.names`. */
  readonly names: readonly string[];
  readonly logger: Pick<Logger, 'info' | 'warn'>;
  readonly meter: Pick<Meter, 'gauge'>;
}

export class CertificateWatcher {
  readonly #parts: WatcherParts;
  readonly #subscribers: ((pair: KeyPair) => void)[] = [];
  readonly #timer = setInterval(() => void this.reload(), RELOAD_MS).unref();
  #reloading: Promise<void> | null = null;
  #facts: CertificateFacts = { problem: null, warnings: [] };

  /** Resolves when the files have been judged once. Never rejects. */
  static async open(parts: WatcherParts): Promise<CertificateWatcher> {
    const watcher = new CertificateWatcher(parts);
    await watcher.reload();
    return watcher;
  }

  private constructor(parts: WatcherParts) {
    this.#parts = parts;
  }

  /** Undefined until the files have held a usable pair. */
  get pair(): KeyPair | undefined {
    return pairsInUse.get(this.#parts.files);
  }

  /** What a client gets from this node, as of the last reload. */
  get facts(): CertificateFacts {
    return this.#facts;
  }

  /** The options of `https.request` with which the node calls itself, at any of its addresses. */
  get clientOptions(): TlsClientOptions {
    return this.pair ? clientOptionsOf(this.pair, this.#parts.names) : {};
  }

  subscribe(onReload: (pair: KeyPair) => void): void {
    this.#subscribers.push(onReload);
  }

  /** Reads the files now, unless a read is in progress. Never rejects. */
  reload(): Promise<void> {
    this.#reloading ??= this.#maybeReplacePair()
      .catch((error): CertificateFacts => ({ problem: toUnusableProblem(error), warnings: [] }))
      .then((facts) => this.#recordFacts(facts))
      .finally(() => (this.#reloading = null));
    return this.#reloading;
  }

  close(): void {
    clearInterval(this.#timer);
  }

  /** Takes the pair in the files, unless it is worse than the pair in use. Returns the facts that hold afterwards. */
  async #maybeReplacePair(): Promise<CertificateFacts> {
    const { files, names } = this.#parts;
    const inUse = this.pair && (await judgeKeyPair(this.pair, names, hostTime()));

    let problem: CertificateProblem;
    try {
      const pair = await loadKeyPair(files, this.pair);
      if (inUse && pair === this.pair) return inUse;

      const offered = await judgeKeyPair(pair, names, hostTime());
      const isWorse = inUse !== undefined && severityOf(offered.problem) > severityOf(inUse.problem);
      if (offered.problem === null || !(isWorse || offered.problem.kind === 'unusable')) {
        this.#usePair(pair);
        return offered;
      }
      problem = offered.problem;
    } catch (error) {
      problem = toUnusableProblem(error);
    }

    if (inUse === undefined) return { problem, warnings: [] };
    const words = `the old certificate stays in use, because the new files are worse: ${problem.words}`;
    return { ...inUse, warnings: [{ kind: 'not-reloaded', words, remedy: problem.remedy }, ...inUse.warnings] };
  }

  #usePair(pair: KeyPair): void {
    for (const onReload of this.#subscribers) onReload(pair);
    pairsInUse.set(this.#parts.files, pair);
    this.#parts.logger.info({ validTo: new Date(pair.leaf.validTo).toISOString() }, 'the TLS certificate is loaded');
  }

  /** Sets the metric, and logs each new finding once. */
  #recordFacts(facts: CertificateFacts): void {
    const { logger, meter } = this.#parts;
    const findingsOf = ({ problem, warnings }: CertificateFacts) => (problem ? [problem, ...warnings] : warnings);
    const logged = findingsOf(this.#facts).map(({ words }) => words);
    this.#facts = facts;

    meter.gauge('synod_http_certificate_problem', Number(findingsOf(facts).length > 0));
    for (const finding of findingsOf(facts)) {
      if (logged.includes(finding.words)) continue;
      const message =
        finding === facts.problem ? 'clients cannot use the TLS certificate' : 'renew the TLS certificate';
      logger.warn({ problem: finding.words, remedy: finding.remedy }, message);
    }
  }
}
