// The check of `synod doctor` that asks whether this node's epoch is proved from the genesis document.
//
// A valid file of epoch proofs is not enough, because the file may end before the node's epoch. For example, a restart
// of release 0.4.0 cuts a forged proof off. So the check compares the node's own proofs with the node's epoch:
//   - A running node states its epoch. The check can then only tell whether the proofs reach that epoch.
//   - The log of a stopped node gives its epoch, and usually holds the missing proofs. The check verifies those proofs
//     as a start would, and so can tell a forged epoch from a lost proof. It writes no proof.

import { existsSync } from 'node:fs';
import { native } from '../../../crypto/native.ts';
import type { NodeConfig } from '../../../daemon/config.ts';
import { addEpochsFromLog, readEpochs } from '../../../daemon/node/epoch-files.ts';
import { HistoryError } from '../../../daemon/node/history-error.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import { epochOf } from '../../../protocol/engine/begin-epoch.ts';
import { loadEpochs, ownEpochsFile } from '../../shared/epochs-file.ts';
import { httpOf } from '../../shared/network.ts';
import { withOwnLog } from '../../shared/own-keys.ts';
import { becomeUserOf } from '../../shared/owner.ts';
import { fetchEpochs, fetchStatus, longestOf } from '../../shared/replica-http.ts';
import { type DoctorFinding, fail, ok, warn } from './finding.ts';

const STOP_AND_ASK_AGAIN = 'stop the node, and run `synod doctor` again, which then reads its log';

/** Returns a failure if the node's file of epoch proofs holds a forged epoch. Otherwise null. */
export function findForgedProof({ epochsFile }: NodeConfig, genesis: Genesis): Promise<DoctorFinding | null> {
  return readEpochs(epochsFile, genesis, { warn() {} }).then(() => null, failureOf);
}

/** [EPO-38] Compares a running node's epoch with its own proofs. Needs the node's HTTP API. */
export async function checkRunningEpoch(config: NodeConfig, genesis: Genesis, timeoutMs: number) {
  const http = httpOf(config);
  const status = http === null ? null : await fetchStatus(http, timeoutMs);
  if (http === null || status === null) return warn('the node does not tell its epoch over HTTP', STOP_AND_ASK_AGAIN);

  // The node serves a new proof before it has written that proof to the file.
  const served = await fetchEpochs(http, genesis, timeoutMs);
  const proved = longestOf(loadEpochs(genesis, ownEpochsFile(config)), [served]);
  return compareEpochs(status.epoch, proved.last.epoch, STOP_AND_ASK_AGAIN);
}

/** [EPO-38] Verifies the epoch of a stopped node's log. If this process is root, it becomes the node's user. */
export async function checkStoredEpoch(config: NodeConfig, genesis: Genesis): Promise<DoctorFinding> {
  if (!existsSync(config.logDir)) return ok('the node has no log yet');
  const proved = loadEpochs(genesis, ownEpochsFile(config));
  const remedy = `take GET /v1/epochs from another node, and put it at ${config.epochsFile}; if no node proves the epoch, see "Advisories" in SECURITY.md`;

  becomeUserOf(config);
  return withOwnLog({ config: { ...config, retainBlocks: 'all' }, genesis }, null, async ({ log, recovered }) => {
    const own = epochOf(native.sha256, genesis, recovered);
    await addEpochsFromLog(proved, log, own);
    return compareEpochs(own.epoch, proved.last.epoch, remedy);
  }).catch(failureOf);
}

function compareEpochs(own: number, proved: number, remedy: string): DoctorFinding {
  if (own <= proved) return ok(`epoch ${own} is proved from the genesis document`);
  return fail(`epoch ${own} is not proved from the genesis document: the proofs end at epoch ${proved}`, remedy);
}

function failureOf(error: unknown): DoctorFinding {
  if (error instanceof HistoryError) return fail(`${error.message} [${error.code}]`, error.remedy);
  throw error;
}
