// The check of `synod doctor` that asks whether this node's epoch is proved from the genesis document.
//
// A valid file of epoch proofs is not enough, because the file may end before the node's epoch, for example because a
// forged proof was cut off. So the check compares the node's own proofs with the node's epoch:
//   - A running node states its epoch. The check can then only tell whether the proofs lead to that epoch.
//   - The log of a stopped node gives its epoch, and usually holds the missing proofs. The check verifies those proofs
//     as a start would, and so can tell a forged epoch from a lost proof. It writes no proof.

import { existsSync } from 'node:fs';
import { z } from 'zod';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { NodeConfig } from '../../../daemon/config.ts';
import { describeMissingRecovery, MISSING_RECOVERY_REMEDY } from '../../../daemon/inspect/why/checks.ts';
import { addEpochsFromLog, readEpochs } from '../../../daemon/node/epoch-files.ts';
import { isLockedByOther, withFolderLock } from '../../../daemon/node/folder-lock.ts';
import { HistoryError, historyForkError } from '../../../daemon/node/history-error.ts';
import { asEpoch } from '../../../protocol/base/types.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import { epochOfLog } from '../../../protocol/engine/begin-epoch.ts';
import type { EpochChain, EpochDocument } from '../../../protocol/verify/verify.ts';
import { dropRootToNodeUser } from '../../shared/drop-root.ts';
import { loadEpochs, ownEpochsFile } from '../../shared/epochs-file.ts';
import type { NodeApi } from '../../shared/node-api.ts';
import { withNodeLog } from '../../shared/node-files.ts';
import { fetchEpochs, preferredEpochChain } from '../../shared/replica-epochs.ts';
import { fetchStatus, type NodeStatus } from '../../shared/replica-http.ts';
import { type DoctorFinding, failureFinding, okFinding, warningFinding } from './finding.ts';

const STOP_AND_ASK_AGAIN = 'stop the node, and run `synod doctor` again, which then reads its log';

const headerSchema = z.object({ header: z.object({ memberSetHash: z.string() }) });

/** Returns a failure if the node's file of epoch proofs holds a forged epoch. Otherwise null. */
export function findForgedProof({ epochsFile }: NodeConfig, genesis: Genesis): Promise<DoctorFinding | null> {
  return readEpochs(epochsFile, genesis, { warn() {} }).then(() => null, historyErrorToFinding);
}

/** Reads the log of a stopped node, and asks any other node. If this process is root, it may become the node's user. */
export async function checkEpoch(
  config: NodeConfig,
  genesis: Genesis,
  api: NodeApi | null,
  { isRunning, timeoutMs }: { readonly isRunning: boolean; readonly timeoutMs: number },
): Promise<DoctorFinding> {
  const [missing] = loadEpochs(genesis, ownEpochsFile(config)).missingRecoveries;
  if (missing !== undefined) return failureFinding(describeMissingRecovery(toHex(missing)), MISSING_RECOVERY_REMEDY);

  if (isRunning) return checkRunningEpoch(config, genesis, api, timeoutMs);
  if (!existsSync(config.logDir)) return okFinding('the node has no log yet');

  dropRootToNodeUser(config);
  return withFolderLock(config, () => checkStoredEpoch(config, genesis)).catch((error) =>
    isLockedByOther(error) ? checkRunningEpoch(config, genesis, api, timeoutMs) : Promise.reject(error),
  );
}

/** [EPO-38] Compares a running node's epoch with its own proofs. Needs the node's HTTP API. */
async function checkRunningEpoch(config: NodeConfig, genesis: Genesis, api: NodeApi | null, timeoutMs: number) {
  const status = api && (await fetchStatus(api, timeoutMs));
  if (api === null || status === null)
    return warningFinding('the node does not tell its epoch over HTTP', STOP_AND_ASK_AGAIN);

  // The node serves a new proof before it has written that proof to the file.
  const served = await fetchEpochs(api, genesis, timeoutMs);
  const proved = preferredEpochChain(loadEpochs(genesis, ownEpochsFile(config)), [served]);
  const document = proved.at(asEpoch(status.epoch));
  if (document === undefined) return epochUnprovedFinding(status.epoch, proved, STOP_AND_ASK_AGAIN);

  // The node may have got these proofs from others, for another epoch of the same number.
  const isSame = await checkHeadInEpoch(document, status, api, timeoutMs);
  if (isSame === null) return warningFinding('the node does not show its last block', STOP_AND_ASK_AGAIN);
  return isSame
    ? epochProvedFinding(status.epoch)
    : historyErrorToFinding(historyForkError(status.epoch - 1, document.start.height));
}

/** True if the node's last block begins this epoch, or names it. Null if the node does not serve that block. */
async function checkHeadInEpoch(
  { epoch, start, hash }: EpochDocument,
  head: NodeStatus,
  api: NodeApi,
  timeoutMs: number,
) {
  if (epoch === 0) return true;
  if (head.height <= start.height) return head.hash === toHex(start.hash);

  const block = headerSchema.safeParse(await api.fetchJson(`/v1/blocks/${head.height}`, timeoutMs));
  return block.success ? block.data.header.memberSetHash === toHex(hash) : null;
}

/** [EPO-38] Verifies the epoch of a stopped node's log. */
async function checkStoredEpoch(config: NodeConfig, genesis: Genesis): Promise<DoctorFinding> {
  const proved = loadEpochs(genesis, ownEpochsFile(config));
  const remedy = `take GET /v1/epochs from another node, and put it at ${config.epochsFile}; if no node proves the epoch, see "Advisories" in SECURITY.md`;

  return withNodeLog({ config: { ...config, retainBlocks: 'all' }, genesis }, null, async ({ log, recovered }) => {
    const own = epochOfLog(native.sha256, genesis, recovered);
    await addEpochsFromLog(proved, log, own);
    return own.epoch <= proved.last.epoch
      ? epochProvedFinding(own.epoch)
      : epochUnprovedFinding(own.epoch, proved, remedy);
  }).catch(historyErrorToFinding);
}

const epochProvedFinding = (epoch: number): DoctorFinding =>
  okFinding(`epoch ${epoch} is proved from the genesis document`);

const epochUnprovedFinding = (epoch: number, { last }: EpochChain, remedy: string): DoctorFinding =>
  failureFinding(
    `epoch ${epoch} is not proved from the genesis document: the proofs end at epoch ${last.epoch}`,
    remedy,
  );

function historyErrorToFinding(error: unknown): DoctorFinding {
  if (error instanceof HistoryError) return failureFinding(`${error.message} [${error.code}]`, error.remedy);
  throw error;
}
