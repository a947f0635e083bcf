// Planted mistakes in the log that do no harm: each reason with the mistakes that it explains.

export const log: Readonly<Record<string, readonly string[]>> = {
  'Only saves a read: no checkpoint lies below height 0.': [
    'storage/retention.ts planPurge: previousStable > 0 => previousStable >= 0',
  ],
};
