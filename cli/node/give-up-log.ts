// [REC-47] The question before `synod node repair --log` gives up a log for the sake of a recovery. If that recovery
// has become needless, the log holds blocks of a network that still works.

import type { SignStateSummary } from '../../keys/guard/sign-state-file.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { type NodeFiles, withNodeLog } from '../shared/node-files.ts';
import { writeLine } from '../shared/output.ts';
import { loadNodeEpochs } from '../shared/quorum-check.ts';
import { hasOtherRecovery, refuseIfHistoryGoesOn } from '../shared/running-histories.ts';

/**
 * Throws if the node is frozen or behind a recovery, and the history of its log goes on. Otherwise says what is given up.
 * @param signStates null for one that is missing or damaged
 * @param isDamaged true if the log must not be opened
 */
export async function checkLogMayGo(
  files: NodeFiles,
  signStates: readonly (SignStateSummary | null)[],
  { isForced, isDamaged }: { readonly isForced: boolean; readonly isDamaged: boolean },
): Promise<void> {
  const epochs = loadNodeEpochs(files);
  const states = signStates.filter((state) => state !== null);
  const latest = Math.max(0, ...states.map(({ epoch }) => epoch));
  const entered = Math.max(0, ...states.map(({ enteredEpoch }) => enteredEpoch));
  const isFrozen = states.some(({ frozen, epoch }) => frozen && epoch === latest);
  const isBehindRecovery = epochs.lastRecovered > entered;
  if (!isFrozen && !isBehindRecovery) return;

  const base = isBehindRecovery ? epochs.at(epochs.lastRecovered)?.start.height : undefined;
  const spares = (history: EpochChain) => history.lastRecovered > entered || hasOtherRecovery(history, epochs);
  await refuseIfHistoryGoesOn({ ...files, epochs, spares, base }, isForced, 'The log is unchanged.');

  // The repair must also work on a log that cannot be read.
  const head = isDamaged ? 0 : await withNodeLog(files, null, ({ log }) => log.head).catch(() => 0);
  if (head > 0)
    await writeLine(
      `the log's acknowledged blocks up to ${head} are set aside; those that a recovery leaves out do not come back`,
    );
}
