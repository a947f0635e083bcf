// Says what a restored backup needs before its member votes again. `backup --check` and `restore` print these lines.
//
// Intact files are not enough. In crash-fault mode the member needs a new key (CFT-R-1). If the network has lost its
// quorum, only a recovery can introduce that key, and a genesis document may name too few operators for one (REC-21).

import { equalBytes } from '../../crypto/bytes.ts';
import { isByzantine } from '../../protocol/base/modes.ts';
import type { NodeFiles } from '../shared/node-files.ts';
import { describeRecoverySigners, loadNodeEpochs } from '../shared/quorum-check.ts';

/** Returns the lines that follow a successful check of this node's backup. */
export function describeRestoreNeeds(files: NodeFiles): string[] {
  if (needsNewKey(files))
    return [
      'restore it with --new-key; then `synod change member rotate` if the network still orders, and otherwise `synod recover`',
      describeRecoveryNeeds(files),
    ];
  return describeRecoverySigners(loadNodeEpochs(files).last).areEnough ? [] : [describeRecoveryNeeds(files)];
}

/** Returns a line that says whose keys a recovery needs, or that none is possible. */
export function describeRecoveryNeeds(files: NodeFiles): string {
  const { words, areEnough } = describeRecoverySigners(loadNodeEpochs(files).last);
  return areEnough
    ? `a recovery needs ${words}; no backup holds those keys`
    : `warning: if the network loses its quorum, no recovery is possible: ${words}`;
}

/** [CFT-R-1] True if the node's key could never vote again after a loss of its promises. */
export const needsNewKey = (files: NodeFiles, epoch = loadNodeEpochs(files).last): boolean =>
  !isByzantine(epoch.protocol) && isMember(files, epoch);

/** True if the replica is a member in this epoch, by default the last one that its files prove. */
export function isMember(files: NodeFiles, epoch = loadNodeEpochs(files).last): boolean {
  const { config, keys } = files;
  const self = epoch.members.find(({ name }) => name === config.member);
  return self !== undefined && keys.some(({ owner }) => equalBytes(owner.publicKey, self.publicKey));
}
