// Planted mistakes in the log that do no harm: each reason with the mistakes that it explains.

export const log: Readonly<Record<string, readonly string[]>> = {
  'Only saves work: an old plan deletes what is gone already, and every batch is followed by a new plan.': [
    'storage/pruner.ts addPurge: purge.to <= bounds.purged => false',
    'storage/pruner.ts purgeNextBatch: this.#purge === undefined => false',
  ],
  'The caller has verified the new headers, and the reader the stored ones.': [
    'storage/apply.ts selectProvableBlocks: header !== undefined => true',
  ],
};
