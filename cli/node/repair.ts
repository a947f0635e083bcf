// `synod node repair`: checks the files of a stopped replica, and brings the replica back after a loss or a move. See
// REC-1 to REC-6 in docs/reference/spec.md for the rules, and docs/explain/adr/0006-amnesia.md for the reasons.
//
// A replica has two stores. Its peers can replace the log. Nobody can replace the sign-state,
// which records what the key has signed. A running node repairs its log by itself (daemon/node/log-healer.ts). If the
// sign-state is in doubt, the replica refuses to start, and the operator says what has happened:
//
//   what has happened                      option      effect
//   the node cannot repair its log         --log       the engine is moved aside, and after a fork the segments too
//   the sign-state is lost or may be old   --readmit   a new sign-state in quarantine replaces it
//   the directory was moved                --moved     the sign-state is accepted at its new location
//   the key can never vote again           --new-key   a new key replaces it (new-key.ts)
//   --readmit was a mistake                --undo      the replaced sign-state comes back, if the quarantine lasts
//
// In quarantine a replica follows the chain, but does not vote until its forgotten votes no longer matter.
//
// The invariants:
//   - Without an option the command only checks, and records the damage that it finds.
//   - [DMG-15] Only this command chooses a repair, and it advises none that it would refuse.
//   - A log, a key or a sign-state is never deleted, only renamed.
//   - `--readmit` first checks that a quorum of the other members can vote meanwhile (shared/quorum-check.ts).
//   - `--readmit` and `--moved` refuse while another process answers with the node's key (original-node.ts).
//   - If a node has two keys, `--readmit` treats both: if one sign-state is lost, the other may be outdated.
//   - Paxos and Raft have no quarantine, so a member there needs `--new-key` in place of `--readmit`.
//     Its `--log` needs a new key too, unless a recovery ends its epoch.
// The command cannot check the operator's claim behind `--moved`. If the original has voted since the copy, the replica
// may vote twice.
//
// Example: the directory of node-3 is put back from last night's tar archive. `synod node repair` reports that the
// sign-state is a copy, and advises `--readmit`. After that, node-3 starts, catches up, and votes again when its
// quarantine has ended.

import { existsSync } from 'node:fs';
import { mkdir, rename, rm } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { Command, Option } from 'commander';
import { native } from '../../crypto/native.ts';
import { describeDamage } from '../../daemon/inspect/why/damage.ts';
import { withFolderLock } from '../../daemon/node/folder-lock.ts';
import { recordForkOrRollback } from '../../daemon/node/history-error.ts';
import { deleteLastWriteFile, readLastWrite } from '../../daemon/node/last-write.ts';
import { hasNodeEverRun } from '../../daemon/node/node-keys.ts';
import type { OwnLog } from '../../daemon/node/own-log.ts';
import { DamageRecord } from '../../daemon/shared/damage-record.ts';
import { errnoOf, GuardError, type GuardErrorCode } from '../../keys/errors.ts';
import { acceptFileAsOriginal, identityNotePathOf, pinOrCheckFileIdentity } from '../../keys/guard/file-identity.ts';
import {
  createQuarantinedSignState,
  inspectSignState,
  recordLogLoss,
  type SignStateSummary,
  undoQuarantine,
} from '../../keys/guard/sign-state-file.ts';
import { isAuxiliaryIn, isByzantine } from '../../protocol/base/modes.ts';
import { asEpoch } from '../../protocol/base/types.ts';
import { describeGaps, type Gap, gapsWithout } from '../../protocol/chain/gaps.ts';
import type { LogPosition } from '../../protocol/chain/log-records.ts';
import { epochOfLog } from '../../protocol/engine/begin-epoch.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { listDamagedCopies, removeHardLinks } from '../../storage/damage/preserve-files.ts';
import { describeStorageDamage, isDamage, StorageError } from '../../storage/errors.ts';
import { listFolderContent, syncDirectory } from '../../storage/files.ts';
import { noPosition, requiredPositions } from '../../storage/journal.ts';
import { SEGMENTS_FOLDER } from '../../storage/segments/folder.ts';
import { CommandError, EXIT } from '../shared/errors.ts';
import { announceDefaultTarget, loadNodeConfigAsOwner, nodeArgument } from '../shared/network.ts';
import {
  assertSignStateNotRolledBack,
  loadNodeFiles,
  type NodeFiles,
  type NodeKeyFiles,
  withCheckedLog,
} from '../shared/node-files.ts';
import type { OptionsOf } from '../shared/options.ts';
import { commandLine, writeLine } from '../shared/output.ts';
import { findQuorumLossError, loadNodeEpochs } from '../shared/quorum-check.ts';
import { asidePathOf, listMovedAsideFiles, moveAside } from './aside-files.ts';
import { checkLogMayGo } from './give-up-log.ts';
import { assertKeyFileSound } from './key-check.ts';
import { describeLostBlocks, listLostBlocks } from './lost-blocks.ts';
import { describeRetiredKey, describeStepsToStart, replaceKey } from './new-key.ts';
import { assertOriginalSilent } from './original-node.ts';
import { checkStoppedState } from './repair-state.ts';
import { isMember } from './restore-advice.ts';
import { diagnoseSignedStates, isDoubtEndless, repairSignedStates, SIGNED_STATES_HELP } from './signed-states.ts';

const define = () =>
  new Command('repair')
    .summary("check a stopped node's files, and repair them after a loss")
    .description(
      "On success, the stopped node's files show no damage, and the printed steps bring the node back. Use this " +
        'command after files were lost or damaged, or were moved to another disk. ' +
        "The log is the block store. The sign-state is the file that records the replica's votes to " +
        'prevent double-signing; a replica refuses to start from a copy of that file. Without an option, the ' +
        'command reads all stored data, and reports what is wrong and which option to use.',
    )
    .addArgument(nodeArgument())
    .option(
      '--log',
      'use this if the log holds a forked history, or if the node has failed to repair the log by itself; the ' +
        'command moves the log aside, except for the segments of an unforked log, and the replica then fetches the ' +
        'rest from its peers',
    )
    .option(
      '--readmit',
      'use this if the sign-state is lost or may be an old copy; the command creates a new one in quarantine, and ' +
        'the replica then follows the chain but does not vote, until the others have decided past every height at ' +
        'which it could have voted (at most 33 blocks by default) and have changed the leader',
    )
    .addOption(
      new Option(
        '--moved',
        "use this if you have copied the stopped node's directory to another disk or host; the command marks this " +
          'copy as the valid one, and the replica votes at once; safe only if the original has not run since, and ' +
          'never will',
      ).conflicts('readmit'),
    )
    .addOption(
      new Option(
        '--undo',
        'use this if you ran --readmit although the sign-state was intact; the command checks that the renamed file ' +
          'is the one that --readmit replaced, and puts it back; possible only during the quarantine',
      ).conflicts(['readmit', 'moved', 'log']),
    )
    .addOption(
      new Option(
        '--new-key',
        'use this if the key is lost, or if a member under Paxos or Raft has lost its sign-state or the end of its ' +
          'log; the command replaces the key, and prints the steps with which the network accepts the new one',
      ).conflicts(['readmit', 'moved', 'undo']),
    )
    .option(
      '--passphrase-file <file>',
      'with --new-key: read the passphrase of the new key from the first line of this file (default: ' +
        '`passphraseFile` in the config, or else SYNOD_PASSPHRASE)',
    )
    .option('--signed-states', SIGNED_STATES_HELP)
    .option(
      '--force',
      'with --readmit or --moved: continue even if the original node still answers; with --readmit: continue even if the other members do not show a voting quorum; without such a quorum the ' +
        'quarantine can never end, and the network may stop permanently; with --log: give the log up for a ' +
        'recovery even if the other members still order, or have blocks that the recovery leaves out',
    )
    .addHelpText(
      'after',
      `
The command never deletes a log, a key or a sign-state; it renames the old one.

--readmit: First make sure that no other process will ever run with this key, on any host, because it could
double-sign. A quorum of the other members must vote during the quarantine, so the command asks them first. Readmit
one member at a time. The quarantine ends by itself, and \`synod status\` shows what it waits for. If the config has a
nextKey, both keys go into quarantine.

--undo: Use this if the lost directory was found again, or if its volume was only not mounted. The old files must
have the names that --readmit gave them.

--moved: The directory must have been copied after the replica had stopped. If the original has run since then, even
once, the copied sign-state is outdated and the replica could double-sign. In that case use --readmit.

With every protocol except pbft, a member cannot vote again with a key whose promises are lost. So --readmit is
refused there, and --log needs --new-key, unless the member is frozen, or has not voted since it accepted a recovery.

The exit code is 1 if a problem remains.

Examples:
  $ synod node repair net/node-3
  $ synod node repair net/node-3 --log
  $ synod node repair net/node-3 --readmit
  $ synod node repair net/node-3 --new-key
  $ synod node repair net/node-3 --undo
  $ synod node repair net/node-3 --moved`,
    );

type Options = OptionsOf<typeof define>;

export const repairCommand = () => define().action(repairNode);

async function repairNode(node: string | undefined, options: Options): Promise<void> {
  const config = loadNodeConfigAsOwner(node);
  announceDefaultTarget({ network: node });
  await withFolderLock(config, async () => {
    if (options.newKey === true) await replaceKey(config, options.passphraseFile);
    await repairAndDiagnose(await loadNodeFiles(node), node, options);
  });
}

async function repairAndDiagnose(files: NodeFiles, node: string | undefined, options: Options): Promise<void> {
  const damage = new DamageRecord(files.config.dataDir);
  await applyRepairs(files, damage, options);

  const command = commandLine`synod node repair ${node ?? []}`;
  const { advice, checks, epoch } = await diagnoseFiles(files, damage, command);
  for (const each of damage.all)
    await writeLine(`${new Date(each.at).toISOString()}: ${describeDamage(each, files.config.member)}`);

  const isSound = advice.length + checks.length === 0 && damage.all.every(({ isHealed }) => isHealed);
  if (isSound) for (const { path } of files.keys) await assertKeyFileSound(path);
  else process.exitCode = EXIT.failure;
  for (const check of checks) await writeLine(`first: ${check}`);
  if (advice.length > 0) return writeLine(`next: ${command} ${advice.join(' ')}`);

  const steps = describeStepsToStart(files, epoch, node);
  await writeLine(isSound && steps.length === 1 ? `nothing to repair; ${steps[0]}` : steps);
}

async function applyRepairs(files: NodeFiles, damage: DamageRecord, options: Options): Promise<void> {
  const { last } = loadNodeEpochs(files);
  // Paxos and Raft have no quarantine, so a member that has lost data must never vote with this key again (CFT-R-1).
  const losesPromises = options.readmit === true || (options.log === true && (await needsLogToVote(files, last)));
  if (losesPromises && (await mayVoteInCrashFaultMode(files, last)))
    throw new GuardError('guard-memory-lost', { member: files.config.member });

  if ((options.readmit ?? options.moved) === true && options.force !== true)
    await assertOriginalSilent(files, '--force goes on all the same: two processes with one key can double-sign.');

  if (options.log === true) {
    const states: (SignStateSummary | null)[] = [];
    for (const key of files.keys) states.push(await readValidSignState(key));
    await checkLogMayGo(files, states, { isForced: options.force === true, isDamaged: damage.has('log') });
  }

  if (options.readmit === true) await quarantineKeys(files, damage, options.force === true);
  if (options.undo === true) await undoReadmit(files);
  // Check for an old, unbound sign-state now. Once the log is moved aside, a start would mistake it for a new one.
  if (options.moved === true || options.log === true)
    for (const key of files.keys) await assertSignStateNotRolledBack(files.config, key);
  if (options.moved === true) for (const key of files.keys) await acceptSignStateLocation(key);

  if (options.log === true) {
    const isLeftOut = (await mayVoteInCrashFaultMode(files, last)) && (await hasLeftEpochByRecovery(files));
    await replaceLog(files, damage, { isHistoryWrong: damage.has('fork') || isLeftOut });
  }
  if (options.signedStates === true) await repairSignedStates(files, damage);
}

/** True if the member's key could never vote again without the promises in its log. */
const needsLogToVote = async (files: NodeFiles, epoch: EpochDocument): Promise<boolean> =>
  (await mayVoteInCrashFaultMode(files, epoch)) && !(await hasLeftEpochByRecovery(files));

/** [CFT-R-1] The epoch proofs may be lost or old. A key that has been in a later epoch counts as a member's key. */
async function mayVoteInCrashFaultMode(files: NodeFiles, epoch: EpochDocument): Promise<boolean> {
  if (isByzantine(epoch.protocol)) return false;
  if (isMember(files, epoch)) return true;
  for (const key of files.keys) if (((await readValidSignState(key))?.epoch ?? 0) > epoch.epoch) return true;
  return false;
}

/**
 * [REC-38] True if the key that signed last is frozen, or has not voted since an accepted recovery.
 * The promises in its log then bind nobody.
 */
async function hasLeftEpochByRecovery(files: NodeFiles): Promise<boolean> {
  const { lastRecovered } = loadNodeEpochs(files);
  const states: SignStateSummary[] = [];
  for (const key of files.keys) {
    const state = await readValidSignState(key);
    if (state === null || state.quarantined) return false;
    states.push(state);
  }

  const latestEpoch = Math.max(...states.map(({ epoch }) => epoch));
  return latestEpoch < lastRecovered || states.some(({ epoch, frozen }) => frozen && epoch === latestEpoch);
}

interface Diagnosis {
  /** The options that would repair the replica. */
  readonly advice: readonly string[];
  /** What the operator should try first: perhaps nothing is lost. */
  readonly checks: readonly string[];
  /** The latest epoch that the log or the epoch proofs show. */
  readonly epoch: EpochDocument;
}

/** Prints the state of the files. `command` is this command without options. */
async function diagnoseFiles(files: NodeFiles, damage: DamageRecord, command: string): Promise<Diagnosis> {
  const { config } = files;
  const recordAdvice = await diagnoseSignedStates(files, damage);
  const { floor, isMemoryLost, isQuarantined, checks } = await diagnoseSignStates(files, damage, command);

  const log = await diagnoseLog(files, floor, damage);
  if (log !== null && log.lost.length > 0) checks.push(describeSegmentRemedy(config.logDir));
  const { last } = loadNodeEpochs(files);
  const epoch = log !== null && log.epoch.epoch > last.epoch ? log.epoch : last;

  // An auxiliary runs no application, so nothing would heal a state that it has left over (CHP-10).
  const hasState = hasNodeEverRun(config) && !isAuxiliaryIn(epoch, config.member);
  const state = hasState ? await checkStoppedState(files, damage) : null;
  if (state !== null) await writeLine(`application: ${state.words}`);

  const retired = describeRetiredKey(files, epoch);
  if (retired !== null) return { advice: ['--new-key'], checks: [retired], epoch };

  // A key that awaits its rotation is no member's key yet, but a quarantine would never let it vote either.
  const hasNoQuarantine = !isByzantine(epoch.protocol) && epoch.members.some(({ name }) => name === config.member);
  const lacksVotes = isMemoryLost || damage.has('rollback');
  const lacksPromises = damage.has('promises') || (damage.has('fork') && (await needsLogToVote(files, epoch)));
  const cannotVoteAgain = hasNoQuarantine && (lacksVotes || lacksPromises || isQuarantined);
  const readmit = lacksVotes ? ['--readmit'] : [];
  const advice = cannotVoteAgain || isDoubtEndless(files, epoch) ? ['--new-key'] : [...recordAdvice, ...readmit];

  if (damage.has('fork')) advice.push('--log');
  return { advice, checks, epoch };
}

/** Prints the state of each sign-state. As at a start, `floor` is that of the key that signed last. */
async function diagnoseSignStates(files: NodeFiles, damage: DamageRecord, command: string) {
  const summaries: SignStateSummary[] = [];
  const checks = new Set<string>();
  let isMemoryLost = false;

  for (const key of files.keys) {
    const { signState, owner, label } = key;
    const name = label === '' ? 'sign-state' : `sign-state of ${label}`;
    try {
      const summary = await inspectSignState(signState, owner);
      if (summary === undefined) throw new GuardError('guard-missing', { path: signState });
      summaries.push(summary);
      if (existsSync(identityNotePathOf(signState))) await pinOrCheckFileIdentity(signState);
      await assertSignStateNotRolledBack(files.config, key);
      if (damage.has('rollback')) throw new GuardError('guard-behind', { path: signState });
      await writeLine(`${name}: ${describeSignState(summary)}`);
    } catch (error) {
      const words = error instanceof GuardError ? lossDescriptions[error.code] : undefined;
      if (!(error instanceof GuardError) || words === undefined) throw error;
      await writeLine(`${name}: ${words} [${error.code}]`);
      isMemoryLost = true;
      const check = checksFor[error.code]?.(dirname(signState), command);
      if (check !== undefined) checks.add(check);
    }
  }
  if (!isMemoryLost) await damage.recordHealed('sign-state');

  const floor = summaries.reduce((last, each) => (each.floor.sequence > last.sequence ? each.floor : last), noPosition);
  const isQuarantined = summaries.length > 0 && summaries.every((each) => each.quarantined);
  return { floor, isMemoryLost, isQuarantined, checks: [...checks] };
}

/** Prints the state of the log, and records its damage. Returns null if the log cannot be read. */
async function diagnoseLog(files: NodeFiles, floor: LogPosition, damage: DamageRecord): Promise<CheckedLog | null> {
  try {
    const log = await checkWholeLog(files, floor, damage);
    await writeLine(`log: ${log.words}`);
    return log;
  } catch (error) {
    if (isDamage(error)) await damage.recordDamage('log', describeStorageDamage(error));
    else if (errnoOf(error) === 'storage-floor-passed') await recordForkOrRollback(damage, error);
    else throw error;
    await writeLine(`log: ${isDamage(error) ? 'damaged' : 'much newer than the sign-state'} [${errnoOf(error)}]`);
    return null;
  }
}

const describeSegmentRemedy = (logDir: string): string =>
  `if only a backup has the lost blocks, copy their segments from it to ${join(logDir, SEGMENTS_FOLDER)}, and rename ` +
  'any file that is in the way; without a copy they stay lost, and the node serves all other blocks ' +
  '(docs/manual/recover.md#lost-blocks)';

const lossDescriptions: Partial<Record<GuardErrorCode, string>> = {
  'guard-missing': 'missing',
  'guard-damaged': 'damaged',
  'guard-behind': 'rolled back: the key has signed votes that this file lacks',
  'guard-copied': 'a copy, or put back from a backup',
};

const checksFor: Partial<Record<GuardErrorCode, (directory: string, command: string) => string>> = {
  'guard-missing': (directory) =>
    `is the volume of ${directory} mounted? Was the directory moved? If its files are somewhere, put them back: then nothing is lost`,
  'guard-copied': (directory, command) =>
    `if ${directory} was moved here, and the replica has not run at the old place since, run \`${command} --moved\` instead`,
};

function describeSignState({ quarantined, frozen, hasSigned, view, epoch }: SignStateSummary): string {
  if (frozen)
    return 'frozen: votes no more in its epoch, and needs `synod recover accept`, or --new-key if the others still order';
  if (quarantined) return 'in quarantine: does not vote until it is readmitted';
  if (!hasSigned) return 'valid, has signed nothing yet';
  return `valid, has signed up to view ${view}${epoch === 0 ? '' : ` of epoch ${epoch}`}`;
}

interface CheckedLog {
  readonly words: string;
  readonly epoch: EpochDocument;
  readonly lost: readonly Gap[];
}

/** Checks all of the log, and records lost blocks. @throws StorageError */
async function checkWholeLog(
  { config, genesis }: NodeFiles,
  floor: LogPosition,
  damage: DamageRecord,
): Promise<CheckedLog> {
  if (listFolderContent(config.logDir).length === 0) {
    if (floor.sequence > 0) throw new StorageError('storage-lost-writes', { expected: floor.sequence, found: 0 });
    return { words: 'none yet', epoch: epochOfLog(native.sha256, genesis, null), lost: [] };
  }

  const lastWrite = await readLastWrite(config.dataDir);
  const isBound = requiredPositions({ floor, lastWrite }).length > 0;
  const findings: StorageError[] = [];
  const describeLog = async ({ log, recovered }: OwnLog) => {
    for (const finding of findings) await damage.recordDamage('log', describeStorageDamage(finding));

    const epoch = epochOfLog(native.sha256, genesis, recovered);
    const lost = listLostBlocks(log, config.logDir);
    const missing = lost.reduce(gapsWithout, log.gaps);
    const status = findings.length + lost.length === 0 ? 'valid' : 'damaged';
    const blocks = log.head === 0 ? 'no block is decided' : `blocks ${log.lowest} to ${log.head}`;
    const gaps = missing.length === 0 ? '' : ` (${describeGaps(missing)})`;
    const loss = lost.length === 0 ? '' : `; ${describeLostBlocks(lost)} [blocks-lost]`;
    const inEpoch = epoch.epoch === 0 ? '' : `, in epoch ${epoch.epoch}`;
    return { words: `${status}, ${blocks}${gaps}${inEpoch}${loss}`, epoch, lost };
  };
  const onDamage = (error: StorageError) => void findings.push(error);
  return withCheckedLog({ config, genesis, lastWrite }, isBound ? floor : null, describeLog, { onDamage });
}

/**
 * [REC-6] Resets the floors of all keys, because they share the replaced log.
 * [DMG-3] The segments may be the only copy of their blocks, so they stay unless the history itself is wrong.
 */
async function replaceLog(files: NodeFiles, damage: DamageRecord, { isHistoryWrong }: { isHistoryWrong: boolean }) {
  const { logDir, dataDir } = files.config;
  const keepsSegments = !isHistoryWrong && listFolderContent(join(logDir, SEGMENTS_FOLDER)).length > 0;

  const positions = files.keys.map(({ signState, owner }) => ({ path: signState, owner }));
  await recordLogLoss(positions, async () => {
    if (existsSync(logDir)) await moveLogAside(logDir, { keepsSegments });
    await deleteLastWriteFile(dataDir);
  });

  for (const part of ['log', 'fork'] as const) await damage.recordHealed(part);
  await writeLine(
    keepsSegments
      ? 'the replica keeps its segments, and fetches the later blocks from its peers'
      : 'the replica begins with an empty log, and fetches everything from its peers',
  );
}

/** Moves the log's files into a hidden folder of the log. The log may be a mount point, which cannot be renamed. */
async function moveLogAside(logDir: string, { keepsSegments }: { keepsSegments: boolean }): Promise<void> {
  const names = [...listFolderContent(logDir), ...listDamagedCopies(logDir).map((folder) => basename(folder))];
  const aside = asidePathOf(join(logDir, '.synod-log'));
  await mkdir(aside, { mode: 0o700 });
  for (const name of names)
    if (!(keepsSegments && name === SEGMENTS_FOLDER)) await rename(join(logDir, name), join(aside, name));

  await removeHardLinks(logDir, true);
  for (const folder of [aside, logDir]) await syncDirectory(folder);
  await writeLine(`${logDir}: ${keepsSegments ? "the engine's" : 'all'} files are moved to ${basename(aside)}`);
}

/**
 * [REC-8] Accepts the new location of a sign-state.
 * Refuses a file that is missing, damaged, locked or of another owner.
 */
async function acceptSignStateLocation({ signState, owner }: NodeKeyFiles): Promise<void> {
  if ((await inspectSignState(signState, owner)) === undefined)
    throw new GuardError('guard-missing', { path: signState });
  await acceptFileAsOriginal(signState);
  await writeLine(`${signState}: new location accepted`);
}

/**
 * [REC-1] [REC-10] Replaces the sign-states of all keys with quarantined ones: if one is lost, the others may be
 * outdated. The epoch in a new file has no meaning; the log's epoch is written at startup.
 */
async function quarantineKeys(files: NodeFiles, damage: DamageRecord, isForced: boolean): Promise<void> {
  const { config, keys } = files;
  const summaries = new Map<NodeKeyFiles, SignStateSummary | null>();
  for (const key of keys) summaries.set(key, await readValidSignState(key));

  // If a key enters quarantine now, a quorum of the other members must still vote (REC-11).
  const isLosing = [...summaries.values()].some((each) => each?.quarantined !== true);
  const problem = isLosing && !isForced ? await findQuorumLossError(files) : null;
  if (problem !== null) throw problem;

  for (const [{ signState, owner }, before] of summaries) {
    // A copied quarantine is still a quarantine, and is valid in any location.
    if (before?.quarantined === true) {
      await rm(identityNotePathOf(signState), { force: true });
      continue;
    }

    // A copy may not be the newest sign-state (REC-12).
    const isCurrent = before !== null && !damage.has('rollback') && (before.bound || !hasNodeEverRun(config));
    const replaced = isCurrent && (await isAtRecordedLocation(signState)) ? before.digest : null;
    if (existsSync(signState)) await moveAside(signState, identityNotePathOf);
    // A crash may have left the note of a file that is aside.
    await rm(identityNotePathOf(signState), { force: true });
    await createQuarantinedSignState(signState, owner, asEpoch(0), replaced);
    await writeLine(`${signState}: made in quarantine`);
  }

  await damage.recordHealed('rollback');
}

/** [REC-12] Undoes --readmit for each key separately, because some sign-states may have been lost earlier. */
async function undoReadmit({ keys }: NodeFiles): Promise<void> {
  let isUndone = false;
  for (const { signState, owner } of keys) {
    if (!(await undoQuarantine({ path: signState, owner }, listMovedAsideFiles(signState)))) continue;
    await writeLine(`${signState}: as it was before --readmit; it votes again from the next view on`);
    isUndone = true;
  }
  if (isUndone) return;

  throw new CommandError({
    code: 'nothing-to-undo',
    sentence: 'there is no active quarantine whose earlier sign-state is available',
    remedy:
      'Once a quarantine has ended, the earlier sign-state is permanently outdated. While it lasts, the file that `--readmit` moved aside must lie beside it, as it was.',
  });
}

/**
 * Returns null if the file is missing or damaged. Leaves a locked file alone. @throws GuardError guard-locked,
 * guard-lock-unavailable, guard-wrong-owner
 */
async function readValidSignState({ signState, owner }: NodeKeyFiles): Promise<SignStateSummary | null> {
  try {
    return (await inspectSignState(signState, owner)) ?? null;
  } catch (error) {
    if (error instanceof GuardError && error.code === 'guard-damaged') return null;
    throw error;
  }
}

async function isAtRecordedLocation(path: string): Promise<boolean> {
  try {
    await pinOrCheckFileIdentity(path);
    return true;
  } catch (error) {
    if (error instanceof GuardError && error.code === 'guard-copied') return false;
    throw error;
  }
}
