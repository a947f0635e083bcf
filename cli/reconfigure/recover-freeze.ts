// `synod recover freeze`: ends the current epoch for one stopped member, and writes down what the member knows
// (memory-file.ts). recover.ts explains the whole recovery.
//
// A frozen key never votes in this epoch again, and nothing can undo that. So the command first refuses every case in
// which a recovery is needless or impossible: the network still orders, too few members have operators, or the chain has
// no block. A member that has accepted a recovery can be frozen in that recovery's epoch, even before it has got there.
// That is the first step to replace a recovery that cannot order (REC-46).
//
// The freeze is durable in the sign-state before the file is written (REC-20). In the other order, the member could
// vote again after a crash, and the file would lack its latest certificate.

import { Command } from 'commander';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { withLastStartedApp } from '../../daemon/access/local-credentials.ts';
import { hasApp } from '../../daemon/config.ts';
import { loadAndUpdateEpochs } from '../../daemon/node/epoch-files.ts';
import { hasNodeEverRun } from '../../daemon/node/node-keys.ts';
import { packRecoveryState, readRecoveryState } from '../../daemon/node/recovery-state.ts';
import { readCertifiedState } from '../../hosting/execution/certified.ts';
import { pendingSnapshotFolder, readSavedState } from '../../hosting/execution/saved-state.ts';
import { lastEnteredEpoch } from '../../keys/guard/sign-state.ts';
import { bindSignState, freezeEpoch, openSignState } from '../../keys/guard/sign-state-file.ts';
import { mainMembers } from '../../protocol/base/modes.ts';
import { epochOfLog } from '../../protocol/engine/begin-epoch.ts';
import { extentOfLog, startBlockOfEpoch } from '../../protocol/engine/recovery-plan.ts';
import { verifyRecoveryState } from '../../protocol/engine/recovery-state.ts';
import type { EpochChain, EpochDocument } from '../../protocol/verify/verify.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { announceDefaultTarget, nodeArgument } from '../shared/network.ts';
import { type NodeFiles, withNodeLog, withStoppedNode } from '../shared/node-files.ts';
import type { OptionsOf } from '../shared/options.ts';
import { printNotice, writeLine } from '../shared/output.ts';
import { overwriteOption, planOutput } from '../shared/output-files.ts';
import { describeRecoverySigners, loadNodeEpochs } from '../shared/quorum-check.ts';
import { hasOtherRecovery, refuseIfHistoryGoesOn } from '../shared/running-histories.ts';
import { collectLatestCertificates, MEMORY_FILE, MISSING_RECOVERIES_MAX, writeMemoryFile } from './memory-file.ts';
import { forgetUnfinishedAcceptance } from './unfinished-acceptance.ts';

export const defineFreeze = () =>
  new Command('freeze')
    .summary("block this member's votes, and save the proofs of its latest blocks")
    .description(
      'On success, this member never votes in its epoch again, and the file for `recover draft` proves its latest ' +
        'blocks. The member votes again after it has accepted a recovery. Shut the node down before you run this ' +
        'command. Freezing cannot be undone, so try --plan first.',
    )
    .addArgument(nodeArgument())
    .option(
      '--plan',
      'dry run: freeze nothing, but check that a recovery is possible, and show which operators must sign it',
    )
    .option(
      '--out <file>',
      'freeze the member, and write the proofs to this new file; either --out or --plan is required',
    )
    .addOption(overwriteOption(MEMORY_FILE))
    .option('--force', 'freeze even if the other members still order');

type Options = OptionsOf<typeof defineFreeze>;

const silentLogger = { debug() {}, info() {}, warn() {}, error() {} };

/** [REC-20] Freezes before writing the file, so that no later vote can make the file outdated. */
export async function freezeMember(node: string | undefined, options: Options): Promise<void> {
  const { out, plan } = options;
  if ((out === undefined) === (plan === undefined)) throw usageError('--out FILE or --plan is required');
  await withStoppedNode(node, (files) => freezeStoppedMember(node, files, options));
}

async function freezeStoppedMember(node: string | undefined, files: NodeFiles, options: Options): Promise<void> {
  const { out, overwrite, force } = options;
  // A process of root has just become the node's user, and that user must be able to write the file.
  const output = planOutput('--out', out, { kind: MEMORY_FILE, overwrite });
  announceDefaultTarget({ network: node });
  const { config, genesis } = files;

  await refuseIfNetworkGoesOn(files, force === true);

  const hadLog = hasNodeEverRun(config);
  // [FND-4] Opening the log creates one. An unbound sign-state beside a log counts as an old copy, also after a kill or
  // a refusal of this command. So a founder that has never started binds its key first, as its start would.
  const founderKey = hadLog ? null : await findVotingKey(files, genesis.initial);
  if (founderKey !== null) await bindSignState(founderKey, false);

  await withNodeLog(files, null, async (own) => {
    const { log } = own;
    const document = epochOfLog(native.sha256, genesis, own.recovered);
    const epochs = await loadAndUpdateEpochs({ path: config.epochsFile, genesis, log, document, logger: silentLogger });

    // The key could vote in the latest known epoch, even if the log is not there yet.
    const { last } = epochs;
    if (last.epoch < document.epoch)
      throw usageError(
        `${config.epochsFile} does not lead to epoch ${document.epoch}`,
        "Replace that file with a copy of another member's data/epochs.",
      );

    const signers = describeSignersOrThrow(last);
    const key = await findVotingKey(files, last);
    if (key !== null && document.epoch < epochs.lastRecovered)
      printNotice(
        'this member has accepted a recovery, and has not begun its epoch: after a freeze, it needs another recovery',
      );
    // An auxiliary of Cheap Paxos never has blocks of its own (CHP-1).
    const keepsLog = mainMembers(last).some(({ name }) => name === config.member);
    const isVoterWithoutBlocks = key !== null && keepsLog && last.epoch === 0 && log.head === 0 && !key.hasLock;
    if (isVoterWithoutBlocks)
      throw recoveryImpossibleError(
        'this log has no block',
        'If another log has one, give this member a new key instead. If none has, create a new network.',
      );
    if (output === undefined) return writeLine(`nothing is frozen; a recovery of epoch ${last.epoch} needs ${signers}`);

    // This refuses an old copy of the sign-state (FND-4).
    if (key !== null) await bindSignState(key, hadLog);
    await forgetUnfinishedAcceptance(config);
    const lock = key === null ? 'forgotten' : await freezeEpoch(key, last.epoch);
    const isFrozen = lock !== 'forgotten';

    const found = await collectLatestCertificates(
      own,
      isFrozen ? lock : null,
      startBlockOfEpoch(epochs, last.epoch, native)?.certificate,
    );
    const blocks = extentOfLog(log);
    // An earlier recovery may have brought a checkpoint that the log has overwritten, or has not installed yet.
    const states = [blocks.from > 1 ? await packRecoveryState(log) : null, await readRecoveryState(config)];
    const state = states.find((each) => verifyRecoveryState(each, epochs, last.epoch, native) !== null) ?? null;
    const entered = key?.entered ?? last.epoch;

    const missing = epochs.missingRecoveries.slice(0, MISSING_RECOVERIES_MAX).map(toHex);

    const { member } = config;
    const chainId = toHex(genesis.chainId);
    await writeMemoryFile(output, {
      chainId,
      member,
      proofs: epochs.proofs,
      isFrozen,
      enteredEpoch: entered < last.epoch ? entered : undefined,
      missingRecoveries: missing.length > 0 ? missing : undefined,
      found,
      log: blocks,
      hasApp: hasApp(withLastStartedApp(config)),
      appHeight: blocks.gaps && readAppHeight(config.dataDir),
      state,
    });
    await writeLine(
      `${member}: ${isFrozen ? `votes no more in epoch ${last.epoch}` : 'has no memory of its votes'}; blocks up to ${log.head} are decided; see ${out}`,
    );
  });
}

/** [REC-36] Throws if the other members can go on without a recovery. An observer has nothing to freeze. */
async function refuseIfNetworkGoesOn(files: NodeFiles, isForced: boolean): Promise<void> {
  const epochs = loadNodeEpochs(files);
  if (!epochs.last.members.some(({ name }) => name === files.config.member)) return;

  // If a recovery has ended this member's epoch, a freeze takes nothing from the recovered network.
  const spares = (history: EpochChain) => hasOtherRecovery(history, epochs);
  const advice =
    'Nothing was frozen. If no recovery has begun, start this member; `synod node repair CONFIG` says what it needs.';
  await refuseIfHistoryGoesOn({ ...files, epochs, spares }, isForced, advice);
}

/** Returns a height that the node's application has reached, or reaches at its next start. */
const readAppHeight = (dataDir: string): number =>
  Math.max(readCertifiedState(dataDir)?.height ?? 0, readSavedState(pendingSnapshotFolder(dataDir))?.height ?? 0);

/** Returns in words who must sign a recovery of this epoch. Throws if too few can. */
function describeSignersOrThrow(epoch: EpochDocument): string {
  const { words, areEnough } = describeRecoverySigners(epoch);
  if (areEnough) return words;
  throw recoveryImpossibleError(words, 'Only the lost sign-states can bring this network back.');
}

/** Returns null if this replica has no vote in the epoch, or has forgotten its votes. */
async function findVotingKey({ config, keys }: NodeFiles, { members }: Pick<EpochDocument, 'members'>) {
  const self = members.find(({ name }) => name === config.member);
  const key = keys.find(({ owner }) => self !== undefined && equalBytes(owner.publicKey, self.publicKey));
  const opened = key && (await openSignState(key.signState, key.owner));
  await opened?.file.close();
  if (key === undefined || opened === undefined || opened.state.quarantined) return null;
  return {
    path: key.signState,
    owner: key.owner,
    hasLock: opened.state.lock !== null,
    entered: lastEnteredEpoch(opened.state),
  };
}

const recoveryImpossibleError = (reason: string, remedy: string) =>
  new CommandError({ code: 'recovery-impossible', sentence: `nothing was frozen: ${reason}`, remedy });
