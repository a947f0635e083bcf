// A node's side of the console. Without readers, its only work is to put a few samples per second into the ring.

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import type { Picture } from '../../inspect/reports/feed.ts';
import { blockEntry, factsOf, findingOf } from '../../inspect/reports/picture.ts';
import { Ring } from '../../inspect/reports/ring.ts';
import { COMMITS_MAX, encodeReport, type SelfReport } from '../../inspect/reports/self-report.ts';
import type { AppTrouble, Report } from '../../inspect/why/diagnosis.ts';
import { diagnose, isDiskStop } from '../../inspect/why/diagnosis.ts';
import type { Duplicate } from '../../inspect/why/duplicates.ts';
import { actionWords, headline, speechOf } from '../../inspect/why/words.ts';
import type { Block } from '../../protocol/chain/block.ts';
import type { CoreEvent } from '../../protocol/core.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { encodeCertificate } from '../../protocol/wire/codec.ts';
import type { ReplicaPort } from '../ports.ts';

const SAMPLES_PER_SECOND = 4;
const TIMED_BUNDLES_MAX = 256;
/** One report serves all queries for this long, because making it walks the pool. */
export const REPORT_MS = 100;

export interface ReporterParts {
  readonly replica: ReplicaPort;
  readonly epochs: EpochChain;
  readonly name: string;
  readonly version: string;
  readonly disk?: { readonly outlook: SelfReport['disk'] };
  readonly duplicates?: (() => Duplicate[]) | undefined;
  readonly failures?: (() => Report['failures']) | undefined;
  readonly app?: { readonly trouble: AppTrouble | null } | undefined;
}

/** Returns a function that is true a few times per second. */
function sampler(): () => boolean {
  let [second, taken] = [0, 0];
  return () => {
    const now = Math.floor(performance.now() / 1000);
    if (now !== second) [second, taken] = [now, 0];
    return taken++ < SAMPLES_PER_SECOND;
  };
}

/** A map key that needs no allocation, because each decided bundle is looked up. */
const prefixOf = (digest: Bytes): number => (digest[0]! << 16) | (digest[1]! << 8) | digest[2]!;

export class Reporter {
  readonly ring = new Ring();
  readonly close: () => void;
  draining = false;
  readonly #parts: ReporterParts;
  readonly #timed = new Map<number, { readonly digest: Bytes; readonly since: number }>();
  readonly #takesBlock = sampler();
  readonly #takesBundle = sampler();
  #commits: SelfReport['commits'] = [];
  #header: Bytes | null = null;
  #epoch: number;
  #encoded: { readonly at: number; readonly bytes: Bytes } | null = null;

  constructor(parts: ReporterParts) {
    this.#parts = parts;
    this.#epoch = parts.replica.document.epoch;
    this.close = parts.replica.subscribe({
      decided: (blocks) => {
        for (const { block } of blocks) this.#decided(block);
      },
      admission: (digest, code) => {
        if (code === 'known') return;
        if (code !== 'pooled') this.#timed.delete(prefixOf(digest));
        else if (this.#timed.size < TIMED_BUNDLES_MAX && this.#takesBundle())
          this.#timed.set(prefixOf(digest), { digest, since: performance.now() });
      },
      event: (event) => this.#event(event),
    });
  }

  encoded(): Bytes {
    const at = performance.now();
    if (this.#encoded === null || at - this.#encoded.at > REPORT_MS)
      this.#encoded = { at, bytes: encodeReport(this.#report()) };
    return this.#encoded.bytes;
  }

  picture(): Picture {
    const { replica, epochs, name } = this.#parts;
    const { genesis, document } = replica;
    this.#noteEpoch();
    const report = this.#report();
    const { explanation: lead } = report;
    const diagnosis = diagnose(report);
    const { margin, action, ready } = diagnosis;
    const speech = speechOf(
      lead,
      document.members.map((member) => member.name),
    );
    const causes = diagnosis.causes.map((cause) => findingOf(cause, speech));
    const facts = factsOf({
      genesis,
      epochs,
      document,
      ring: this.ring,
      reports: [report],
      lead,
      head: lead,
      margin,
      faulty: lead.proven,
    });
    return {
      ...facts,
      // An observer hears no members.
      members: lead.peers.length === 0 ? [] : facts.members,
      source: { kind: 'replica', name },
      level: !ready || diagnosis.causes.some(isDiskStop) ? 'stopped' : causes.length > 0 ? 'warning' : 'well',
      headline: headline(diagnosis, lead, speech),
      action: action && actionWords(action, speech),
      causes,
      accusations: lead.proven.map((id) => findingOf({ code: 'proven-faulty', who: [id], since: null }, speech)),
    };
  }

  #report(): SelfReport {
    const { replica, version, disk, app } = this.#parts;
    const { certificate } = replica.head();
    const { oldestMs = null, controls = [] } = replica.explainPool?.() ?? {};
    return {
      explanation: replica.explain(),
      draining: this.draining,
      duplicates: this.#parts.duplicates?.(),
      failures: this.#parts.failures?.(),
      heldBack: replica.heldBack?.(),
      fullUplinks: replica.fullUplinks?.(),
      wallClock: Date.now(),
      writingMs: Math.round(replica.writingMs()),
      app: app?.trouble ?? undefined,
      version,
      disk: disk?.outlook ?? null,
      oldestMs,
      controls: [...controls],
      certificate: certificate && encodeCertificate(certificate),
      header: this.#header,
      commits: this.#commits,
      evidence: replica.evidence?.(),
    };
  }

  #decided({ header, headerBytes, hash, bundles }: Block): void {
    this.#noteEpoch();
    this.#header = headerBytes;
    if (this.#takesBlock()) this.ring.add(blockEntry(header, toHex(hash), this.#parts.replica.document));
    for (const { digest } of bundles) {
      if (this.#timed.size === 0) return;
      const timed = this.#timed.get(prefixOf(digest));
      if (timed === undefined || !equalBytes(timed.digest, digest)) continue;
      this.#timed.delete(prefixOf(digest));
      const commit = { height: header.height, ms: Math.round(performance.now() - timed.since) };
      this.ring.add({ type: 'commit', at: Date.now(), ...commit });
      // One sample for each block, so that the longest wait survives the burst after an outage.
      if (this.#commits.at(-1)?.height !== commit.height)
        this.#commits = [...this.#commits, commit].slice(-COMMITS_MAX);
    }
  }

  #event(event: CoreEvent): void {
    this.#noteEpoch();
    if (event.type === 'checkpoint-installed') this.#timed.clear();
    if (event.type === 'view-change-started') this.ring.add({ ...event, type: 'view-change', at: Date.now() });
    if (event.type !== 'view-entered') return;
    const primary = this.#parts.replica.document.members[event.primary]?.name ?? '';
    this.ring.add({ type: 'view', at: Date.now(), view: event.view, primary });
  }

  #noteEpoch(): void {
    const { epoch } = this.#parts.replica.document;
    if (epoch !== this.#epoch) this.ring.add({ type: 'epoch', at: Date.now(), epoch });
    this.#epoch = epoch;
  }
}
