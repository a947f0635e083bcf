// Idempotency-Key: a repeated POST with the same key and body gets the first one's answer, and is not ordered twice. Only this process
// remembers the recent keys. For a guarantee across restarts, use the client SDK: the chain itself deduplicates its bundles.

import { BoundedCache } from '../../crypto/cache.ts';
import { type Problem, problem } from './problem.ts';
import type { Job } from './submitter.ts';

const keysMax = 1024;

interface Entry {
  readonly bodyDigest: string;
  readonly job: Job;
  /** If true, the next request with this key starts a new job. */
  refused: boolean;
}

export class IdempotencyKeys {
  readonly #entries = new BoundedCache<Entry>(keysMax);

  /** Returns the job that this owner submitted with this key, or null. @param key the raw header */
  find(owner: string, key: string | string[] | undefined, bodyDigest: () => string): Job | Problem | null {
    if (key === undefined) return null;
    if (typeof key !== 'string' || !/^[\x21-\x7e]{1,128}$/.test(key))
      return problem('idempotency-key-invalid', '1 to 128 printable ASCII characters', { field: 'idempotency-key' });
    const entry = this.#entries.get(`${owner} ${key}`);
    if (entry === undefined || entry.refused) return null;
    if (entry.bodyDigest === bodyDigest()) return entry.job;
    return problem('idempotency-key-reused', 'this key was used with another body', { field: 'idempotency-key' });
  }

  keep(owner: string, key: string | string[] | undefined, bodyDigest: () => string, job: Job): void {
    if (typeof key !== 'string') return;
    const entry: Entry = { bodyDigest: bodyDigest(), job, refused: false };
    this.#entries.set(`${owner} ${key}`, entry);
    // Never rejects: a job ends with a value.
    void job.committed.then((outcome) => {
      if ('refused' in outcome) entry.refused = true;
    });
  }
}
