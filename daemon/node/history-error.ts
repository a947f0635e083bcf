// The errors after which a node cannot go on without its operator: [EPO-30] two histories of one epoch are signed,
// [EPO-38] an epoch is forged, [REC-35] a recovery has ended the member's epoch, or [VER-8] an epoch has rules that this
// version does not know.
//
// A restart repairs none of these, and a node that guessed could vote on the wrong history. So the node stops, and each
// error carries a remedy for the operator.

import { toHex } from '../../crypto/bytes.ts';
import { errnoOf, GuardError } from '../../keys/errors.ts';
import type { Hash } from '../../protocol/base/types.ts';
import { thisBuild } from '../../protocol/base/versions.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import type { DamageRecord } from '../shared/damage-record.ts';

export class HistoryError extends Error {
  override readonly name = 'HistoryError';
  readonly code:
    | 'history-fork'
    | 'epoch-fork'
    | 'epoch-forged'
    | 'epoch-recovered'
    | 'recovery-unknown'
    | 'rules-unknown';
  /** Advice for the operator. */
  readonly remedy: string;

  constructor(code: HistoryError['code'], sentence: string, remedy: string) {
    super(sentence);
    this.code = code;
    this.remedy = remedy;
  }
}

const FORK_REMEDY =
  'Somebody has signed two histories. Keep this log for `synod audit forks` (`synod audit export --offline`). Run `synod node repair CONFIG`, which names the repair.';

/** The error for a log that differs from the history that ended the epoch. */
export const historyForkError = (epoch: number, height: number): HistoryError =>
  new HistoryError(
    'history-fork',
    `the log has another history than the one that ended epoch ${epoch}: see block ${height}`,
    FORK_REMEDY,
  );

/** The error for a log that has decided a block which an accepted recovery leaves out. */
export const blocksLeftOutError = (epoch: number, height: number): HistoryError =>
  new HistoryError(
    'history-fork',
    `the recovery that ended epoch ${epoch} leaves out blocks of this log: see block ${height}`,
    `To give up those blocks, ${GIVE_UP_BLOCKS}, and start again.`,
  );

/** How a node whose log does not fit a recovery gets an empty one. */
export const GIVE_UP_BLOCKS =
  'run `synod node repair --log`, which keeps the old log in another folder, and `synod app set-aside --force` if the node has an application';

/** The error for a member that has frozen its key, because it has seen a recovery of its epoch. */
export const epochRecoveredError = (epoch: number, hash: Hash): HistoryError =>
  new HistoryError(
    'epoch-recovered',
    `a quorum of the operators has ended epoch ${epoch} with the recovery ${toHex(hash)}, so this member never votes in that epoch again`,
    "Get the recovery's file from the operators, and run `synod recover accept FILE --network NODE`. That command says how this node can go on.",
  );

/** The error for a node that has followed a recovery, and has since lost the file that accepts it. */
export const recoveryUnacceptedError = (epochsFile: string): HistoryError =>
  new HistoryError(
    'recovery-unknown',
    `the epochs in ${epochsFile} rest on a recovery that the file \`recoveries\` beside genesis.json does not list`,
    'If the file `recoveries` is damaged, rename the file. Run `synod recover accept HASH --network GENESIS.json` with each hash that the operators have published.',
  );

/** The error for a node that received two ends of one epoch, and cannot choose between them. */
export const epochForkError = (epochsFile: string): HistoryError =>
  new HistoryError(
    'epoch-fork',
    'two histories are signed with keys of an epoch that has ended, and nothing here says which one is right',
    `The log names the nodes that report a different history. Put the epochs of a replica that you trust (GET /v1/epochs) at ${epochsFile}, take nodes that disagree out of \`peers\` and \`sources\`, and start again.`,
  );

/** The error for a file or a log which shows that the members began this epoch with an invalid change. */
export const forgedEpochError = (epoch: number, path: string): HistoryError =>
  new HistoryError(
    'epoch-forged',
    `epoch ${epoch} is forged: ${path} shows that it began with a change that the operators had not signed`,
    `Keep the node's folder as evidence, tell the other operators, and trust nothing after epoch ${epoch - 1}. See "Advisories" in SECURITY.md.`,
  );

/** The error for an epoch whose rules this build does not know. */
export const unknownRulesError = ({ epoch, rules }: EpochDocument): HistoryError =>
  new HistoryError(
    'rules-unknown',
    `epoch ${epoch} has rules ${rules}, and this version knows rules up to ${thisBuild.rules}`,
    'Install a version that knows these rules (`synod --version`), and start again. The data needs no repair.',
  );

/** Returns the error with a code, if it is a core's assertion that shows a fork or a rollback. Those have no codes. */
export function withHistoryCode<Thrown>(error: Thrown): Thrown | HistoryError | GuardError {
  if (errnoOf(error) !== undefined) return error;
  const message = errorMessageOf(error);
  if (message.startsWith('guard-behind: ')) return new GuardError('guard-behind', {}, error);
  const isFork = /more than f replicas are faulty|a decided block never changes/.test(message);
  return isFork ? new HistoryError('history-fork', message, FORK_REMEDY) : error;
}

/** [DMG-9] Records the error that ends a node, if it shows a fork or a rollback. */
export async function recordForkOrRollback(damage: DamageRecord, error: unknown): Promise<void> {
  const code = errnoOf(withHistoryCode(error));
  if (code === 'history-fork') await damage.recordDamage('fork', `a fork: ${errorMessageOf(error)}`);
  if (code === 'guard-behind') await damage.recordDamage('rollback', 'a rollback: a peer has shown a forgotten vote');
  if (code === 'storage-floor-passed')
    await damage.recordDamage('rollback', 'a rollback: the sign-state is older than the log');
}
