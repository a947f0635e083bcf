// Planted mistakes in the log that do no harm: each reason with the mistakes that it explains.

export const log: Readonly<Record<string, readonly string[]>> = {
  'Only saves a read: no checkpoint lies below height 0.': [
    'storage/retention.ts planPurge: previousStable > 0 => previousStable >= 0',
  ],
  'Only saves work: an old plan deletes what is gone already, and every batch is followed by a new plan.': [
    'storage/log-store.ts addPurge: purge.to <= bounds.purged => false',
    'storage/log-store.ts prune: this.#purge === undefined => false',
  ],
  'The caller has verified the new headers, and the reader the stored ones.': [
    'storage/apply.ts selectProvableBlocks: header !== undefined => true',
  ],
};
