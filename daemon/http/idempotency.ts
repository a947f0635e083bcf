// The `Idempotency-Key` header: a repeated POST with the same key and body joins the first request's job, and is not
// ordered twice. The same key with another body is refused. If the first job was refused, nothing was ordered, so the
// key may start a new job.
//
// Each token has its own keys, and all requests without a token share theirs. Only this process remembers the keys:
// those of all unfinished jobs, and 1,024 more. For a guarantee across restarts and nodes, use the client SDK: the
// chain itself deduplicates its bundles.

import { parameters } from './parameters.ts';
import { type Problem, plainProblem } from './problem.ts';
import type { Job } from './submitter.ts';

const keysMax = 1024;

interface Entry {
  readonly bodyDigest: string;
  readonly job: Job;
  /** If true, the next request with this key starts a new job. */
  refused: boolean;
}

export class IdempotencyKeys {
  /** By owner, then by key, least recently used first. */
  readonly #owners = new Map<string, Map<string, Entry>>();
  #size = 0;
  /** By owner and key, the entries of unfinished jobs. More than `keysMax` may wait, and none of them is forgotten. */
  readonly #open = new Map<string, Entry>();

  /** Returns the job that this owner submitted with this key, or null. @param key the raw header */
  find(owner: string, key: string | string[] | undefined, bodyDigest: () => string): Job | Problem | null {
    if (key === undefined) return null;
    if (typeof key !== 'string' || !parameters.idempotencyKey.pattern.test(key))
      return plainProblem('idempotency-key-invalid', { field: 'idempotency-key' });
    const entry = this.#open.get(`${owner} ${key}`) ?? this.#owners.get(owner)?.get(key);
    if (entry === undefined || entry.refused) return null;
    this.#set(owner, key, entry);
    if (entry.bodyDigest === bodyDigest()) return entry.job;
    return plainProblem('idempotency-key-reused', { field: 'idempotency-key' });
  }

  keep(owner: string, key: string | string[] | undefined, bodyDigest: () => string, job: Job): void {
    if (typeof key !== 'string') return;
    const entry: Entry = { bodyDigest: bodyDigest(), job, refused: false };
    this.#open.set(`${owner} ${key}`, entry);
    // Never rejects: a job ends with a value.
    void job.committed.then((result) => {
      entry.refused = 'refused' in result;
      this.#open.delete(`${owner} ${key}`);
      this.#set(owner, key, entry);
    });
  }

  /**
   * If the table is full, the owner with the most keys loses one.
   * So a flood cannot make another token's retry run twice.
   */
  #set(owner: string, key: string, entry: Entry): void {
    const own = this.#owners.get(owner) ?? new Map<string, Entry>();
    if (!own.delete(key)) this.#size += 1;
    this.#owners.set(owner, own.set(key, entry));
    if (this.#size <= keysMax) return;
    const [name, largest] = [...this.#owners].reduce((most, each) => (each[1].size > most[1].size ? each : most));
    const [oldest = ''] = largest.keys();
    largest.delete(oldest);
    this.#size -= 1;
    if (largest.size === 0) this.#owners.delete(name);
  }
}
