// Describes a proven offence in words, for the audit commands, the HTTP API, the node's log and the explorer. Each text
// has no subject, and follows the culprit's name: "node-2 signed commits of two blocks for height 7 in view 1".
//
// Nothing is verified here, so pass only the conflict of verified evidence.

import type { Conflict, Offence } from '../../protocol/verify/verify.ts';

const sentences: Record<Offence, (conflict: Conflict) => string> = {
  'two-prepares': ({ view, height }) =>
    `signed two blocks for height ${height} in view ${view}: prepares, or proposals, of different hashes`,
  'two-commits': ({ view, height }) => `signed commits of two blocks for height ${height} in view ${view}`,
  'two-checkpoints': ({ height }) => `signed two different checkpoints for height ${height}`,
  'two-view-changes': ({ view }) => `signed two different view-changes for view ${view}`,
  'two-new-views': ({ view }) => `signed two different new-views for view ${view}`,
  'two-chains': ({ view, height }) =>
    `voted for two chains in view ${view}, which have parted at height ${height} or below`,
  'commit-denied': ({ view, height }) =>
    `signed a commit for height ${height} in view ${view}, and a view-change for a later view that hides it`,
  'vote-after-end': ({ epoch, view, height }) =>
    `voted in view ${view} for a block at height ${height} of epoch ${epoch}, above the block that had ended the epoch`,
};

export const describeOffence = (conflict: Conflict): string => sentences[conflict.offence](conflict);
