// `synod recover accept`: makes a node, a client or a verifier trust a signed recovery. recover.ts explains the whole
// recovery.
//
// A node that has accepted a recovery shows it to all others, and in crash-fault mode that stops them (REC-35). So the
// command first asks whether they still order (shared/running-histories.ts). It writes nothing unless the node can
// start afterwards.
//
// [REC-46] The node may know epochs that the recovery leaves out, for example that of an earlier recovery whose base
// nobody can reach. Those epochs have the same numbers as the new ones. The node gives them up if:
//   - its key is frozen in the last of them, so that the abandoned history has lost this vote for good; and
//   - the key that the recovery lists has never entered one of those numbers. Votes name an epoch only by its number,
//     so a key that voted in both histories could sign twice at one position.
// A freeze has moved such a key's sign-state into an epoch that the key never entered. The command moves it back, last
// of all. After a crash before that write, the key is still frozen, and the same command completes the acceptance
// (unfinished-acceptance.ts). Every other write can simply be repeated.

import { copyFile, rm } from 'node:fs/promises';
import { decodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { recoveriesFile } from '../../daemon/config.ts';
import { describeChange } from '../../daemon/inspect/change.ts';
import { writeEpochs } from '../../daemon/node/epoch-files.ts';
import { GIVE_UP_BLOCKS } from '../../daemon/node/history-error.ts';
import { hasNodeEverRun } from '../../daemon/node/node-keys.ts';
import { recoveryStatePath } from '../../daemon/node/recovery-state.ts';
import { GuardError } from '../../keys/errors.ts';
import { inspectSignState, moveFreezeBack } from '../../keys/guard/sign-state-file.ts';
import { assert } from '../../protocol/base/assert.ts';
import { isByzantine } from '../../protocol/base/modes.ts';
import { asEpoch, type Hash } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import { replacesRecovery } from '../../protocol/epoch/replaced-recovery.ts';
import {
  type Control,
  decodeControl,
  decodeEpochProof,
  EpochChain,
  type EpochDocument,
  type EpochProof,
  encodeControl,
  recoveryIn,
} from '../../protocol/verify/verify.ts';
import { decodeCertificate, isRefusal } from '../../protocol/wire/codec.ts';
import { asidePathOf } from '../node/aside-files.ts';
import { type ControlFile, readControlFile } from '../shared/control-file.ts';
import { dropRootToNodeUser } from '../shared/drop-root.ts';
import { loadEpochs, ownEpochsFile, readEpochsFile } from '../shared/epochs-file.ts';
import { CommandError } from '../shared/errors.ts';
import { fromCheckedHex } from '../shared/input-files.ts';
import { announceDefaultTarget, findGenesis, locateNetworkFiles, offlineCommand } from '../shared/network.ts';
import { type NodeFiles, withNodeLog, withStoppedNode } from '../shared/node-files.ts';
import type { OptionsOf } from '../shared/options.ts';
import { commandLine, printNotice, writeLine } from '../shared/output.ts';
import { PRIVATE, updateFile } from '../shared/output-files.ts';
import { saveRecoveryProofs } from '../shared/recovery-proofs.ts';
import { hasRecovery, learnAnyHistory, refuseIfHistoryGoesOn } from '../shared/running-histories.ts';
import { suggestStartCommand } from '../shared/systemd-advice.ts';
import { looksLikeHash, parseHash, parseOrThrow } from '../shared/values.ts';
import {
  forgetUnfinishedAcceptance,
  isAcceptanceUnfinished,
  noteUnfinishedAcceptance,
} from './unfinished-acceptance.ts';

export const defineAccept = () =>
  offlineCommand('accept')
    .summary('make a node or a client trust a signed recovery')
    .description(
      'On success, this node, client or verifier trusts the recovery, and takes nothing from the history that the ' +
        'recovery has ended. For a node, which must not be running, give its directory as --network; a member votes ' +
        'again after its next start. The command first asks the other nodes, and refuses if they still order ' +
        'without the recovery, or have blocks that it gives up. A member that has lost its directory first needs a ' +
        'new one, from `synod restore --new-key`. For a client or verifier, give its genesis file as --network; the ' +
        "recovery's hash and proofs are then stored beside that file. If the command is interrupted, run it again.",
    )
    .argument(
      '<file>',
      'the signed recovery file, or its hash in hex; with only the hash, a verifier refuses earlier proofs, and a ' +
        'node neither votes nor serves until another node has shown it the recovery',
    )
    .option('--force', 'accept at a node even if acknowledged blocks are given up, or a working network is stopped');

type Options = OptionsOf<typeof defineAccept>;

const NOTHING_ACCEPTED = 'Nothing was accepted.';

/** [REC-23] Makes a replica or verifier on this host trust the recovery. */
export async function acceptRecovery(file: string, options: Options): Promise<void> {
  announceDefaultTarget(options);
  if (looksLikeHash(file)) return acceptHash(parseOrThrow('the hash of the recovery', file, parseHash), options);

  const { config } = locateNetworkFiles(options);
  const control = readControlFile(file);
  if (config !== null) return withStoppedNode(config.file, (files) => acceptAtNode(file, control, files, options));

  const { genesis } = findGenesis(options);
  const recovered = proveRecovery(file, control, genesis, []);
  const replaced = await saveRecoveries(options, recovered, listReplacedBy(control, genesis));
  await printAccepted(recovered, control, replaced);
}

async function acceptHash(hash: Bytes, options: Options): Promise<void> {
  const { config, genesisFile } = locateNetworkFiles(options);
  const { genesis } = findGenesis(options);
  if (config !== null) {
    dropRootToNodeUser(config);
    const epochs = await readHistoryOf({ config, genesis });
    const spares = (history: EpochChain) => hasRecovery(history, hash);
    const step = { genesis, epochs, config, spares, base: hash };
    await refuseIfHistoryGoesOn(step, options.force === true, NOTHING_ACCEPTED);
  }

  await writeRecoveries(genesisFile, [...(genesis.recoveries ?? []), hash]);
  await writeLine(`accepted: recovery ${toHex(hash)}`);
}

async function acceptAtNode(file: string, control: ControlFile, files: NodeFiles, options: Options): Promise<void> {
  const { config, genesis } = files;
  const isForced = options.force === true;
  const known = await readHistoryOf(files);
  // This throws if the file is damaged. An empty chain in its place would hide epochs that the recovery leaves out.
  loadEpochs({ ...genesis, recoveries: listRecoveries(known) }, ownEpochsFile(config));

  const recovered = proveRecovery(file, control, genesis, known.proofs);
  assertNotReplaced(file, control, known);
  const base = recovered.last.start.height;
  const spares = (history: EpochChain) => hasRecovery(history, control.digest);
  await refuseIfHistoryGoesOn({ genesis, epochs: known, config, spares, base }, isForced, NOTHING_ACCEPTED);

  const forkAt = known.documents.findIndex((document) => recovered.rulesOutEpoch(document));
  const isFork = forkAt >= 0;
  const isKnown = hasRecovery(known, control.digest);
  const epochs = isKnown ? known : withLaterEpochs(recovered, isFork ? [] : known.proofs);
  const movesFreezeBack = isFork || (await isAcceptanceUnfinished(config, control.digest));
  const acceptance = { file, files, known, epochs, ended: control.body.epoch, isFork, movesFreezeBack };

  if (isFork) await assertFrozenInOwnEpoch(acceptance);
  const log = await readLogPosition(files);
  const key = await findKeyFor(acceptance, log);
  assertLogFits(acceptance, log);
  if (isFork) refuseIfChangeIsLost(acceptance, forkAt, isForced);

  if (control.annex?.state !== undefined)
    await updateFile(recoveryStatePath(config), fromCheckedHex(control.annex.state), PRIVATE);
  // The state of another recovery may call blocks lost that this one has found.
  else if (!isKnown) await rm(recoveryStatePath(config), { force: true });
  const named = listReplacedBy(control, genesis);
  const replaced = await saveRecoveries(options, epochs, [...named, ...listRecoveries(known)], recovered);
  if (isFork) {
    await copyFile(config.epochsFile, asidePathOf(config.epochsFile));
    await noteUnfinishedAcceptance(config, control.digest);
  }
  await writeEpochs(config.epochsFile, epochs, genesis);
  if (movesFreezeBack && key !== null)
    await moveFreezeBack({ path: key.signState, owner: key.owner }, control.body.epoch);
  await forgetUnfinishedAcceptance(config);

  // Print only now, because a closed output ends the command.
  await printAccepted(recovered, control, replaced);
  for (const hash of epochs.copy(findGenesis(options).genesis.recoveries).missingRecoveries)
    await writeLine(
      `first: this node also waits for the recovery ${toHex(hash)}: accept its file, or delete its line in the file \`recoveries\` if it was abandoned`,
    );
  const start = commandLine`synod start ${options.network ?? []} ${key === null ? '--observe' : []}`;
  await writeLine(`next: ${suggestStartCommand(config.file, start)}`);
}

/** Returns the node's epochs. Nodes may share the file `recoveries`, so a replaced hash may be gone from it already. */
async function readHistoryOf({ config, genesis }: Pick<NodeFiles, 'config' | 'genesis'>): Promise<EpochChain> {
  const file = ownEpochsFile(config);
  const bytes = file === undefined ? undefined : readEpochsFile(file);
  return learnAnyHistory(genesis, (chain) => bytes && decodeEpochsFile(bytes, genesis, chain));
}

/**
 * Returns the epochs up to the one that the recovery begins. `ownProofs` serve if the file has none.
 * The recovery names the hash of its epoch, so it vouches for the earlier recoveries that lead there (REC-32).
 */
function proveRecovery(file: string, control: ControlFile, genesis: Genesis, ownProofs: readonly Bytes[]): EpochChain {
  const links = control.annex?.links.map(fromCheckedHex) ?? ownProofs.slice(0, control.body.epoch);
  const recoveries = [...links.flatMap(recoveryHashIn), control.digest];
  const epochs = new EpochChain({ genesis: { ...genesis, recoveries }, crypto: native });

  for (const proof of [...links, recoveryToEpochProof(file, control)]) {
    const added = proof instanceof Uint8Array ? epochs.add(proof) : epochs.addEnd(proof);
    if ('refused' in added) throw invalidRecoveryError(file, added.refused, added.field);
  }
  return epochs;
}

/** [REC-53] Throws for an older file, which would take the node out of the history that the operators have chosen. */
function assertNotReplaced(file: string, { digest }: Control, known: EpochChain): void {
  const isMissing = known.copy([digest]).missingRecoveries.length > 0;
  if (isMissing || hasRecovery(known, digest)) return;

  throw new CommandError({
    code: 'recovery-replaced',
    sentence: `this node has accepted a recovery that replaces ${file}`,
    remedy: `${NOTHING_ACCEPTED} Delete that file. To return to its last block, draft again on a host that has accepted the replacement.`,
  });
}

/**
 * [REC-53] Returns `recovered`, followed by the epochs that the node's own proofs add to it.
 * Two recoveries with the same base and changes begin the same epoch, so the node may have the other one's proof.
 */
function withLaterEpochs(recovered: EpochChain, ownProofs: readonly Bytes[]): EpochChain {
  const later = ownProofs.slice(recovered.last.epoch);
  const epochs = recovered.copy([...listRecoveries(recovered), ...later.flatMap(recoveryHashIn)]);
  for (const proof of later) {
    const added = epochs.add(proof);
    assert(!('refused' in added), 'a proof holds wherever its epoch has the same hash');
  }
  return epochs;
}

/** [REC-49] Returns the trusted recoveries that the operators have replaced. Anybody can edit the rest of the file. */
const listReplacedBy = (control: Control, { recoveries = [] }: Genesis): readonly Hash[] =>
  recoveries.filter((hash) => replacesRecovery(control, hash));

const listRecoveries = (epochs: EpochChain): readonly Hash[] => epochs.recoveriesUpTo(epochs.last.epoch);

/**
 * Adds the recoveries of `accepted` to the trusted ones, and removes those `candidates` that `epochs` does not rest on.
 * Keeps the proofs for verifiers. Returns the removed ones.
 */
async function saveRecoveries(options: Options, epochs: EpochChain, candidates: readonly Bytes[], accepted = epochs) {
  const { genesis } = findGenesis(options);
  const { genesisFile } = locateNetworkFiles(options);
  const trusted = genesis.recoveries ?? [];
  const isReplaced = (hash: Bytes) => !hasRecovery(epochs, hash) && candidates.some((each) => equalBytes(each, hash));

  const recoveries = [...trusted.filter((hash) => !isReplaced(hash)), ...listRecoveries(accepted).toReversed()];
  await saveRecoveryProofs(genesisFile, { ...genesis, recoveries }, epochs);
  await writeRecoveries(genesisFile, recoveries);
  return trusted.filter(isReplaced);
}

const writeRecoveries = (genesisFile: string, hashes: readonly Bytes[]): Promise<void> =>
  updateFile(recoveriesFile(genesisFile), [...new Set(hashes.map(toHex)), ''].join('\n'));

const printAccepted = (recovered: EpochChain, { body }: Control, replaced: readonly Bytes[]): Promise<void> =>
  writeLine([
    ...listRecoveries(recovered)
      .toReversed()
      .map((hash) => `accepted: recovery ${toHex(hash)}`),
    ...body.changes.map((change) => `  ${describeChange(change)}`),
    ...replaced.map((hash) => `no longer accepted: recovery ${toHex(hash)}`),
  ]);

/** A recovery at one node. */
interface Acceptance {
  readonly file: string;
  readonly files: NodeFiles;
  /** The node's epochs before and after. */
  readonly known: EpochChain;
  readonly epochs: EpochChain;
  /** The epoch that the recovery ends. */
  readonly ended: number;
  /** True if the recovery leaves out some of the known epochs. */
  readonly isFork: boolean;
  /** True if the key may be frozen in a left-out epoch: for a fork, or if an earlier run for one was killed. */
  readonly movesFreezeBack: boolean;
}

type LogPosition = Pick<Observer, 'document' | 'height' | 'hash'>;

/** Returns null if the node has no log. */
async function readLogPosition(files: NodeFiles): Promise<LogPosition | null> {
  const { config, genesis } = files;
  if (!hasNodeEverRun(config)) return null;
  return withNodeLog(files, null, ({ recovered }) => new Observer({ crypto: native, genesis }, recovered));
}

const findListedKey = ({ keys }: NodeFiles, { members }: EpochDocument) =>
  keys.find(({ owner }) => members.some(({ publicKey }) => equalBytes(owner.publicKey, publicKey)));

/** [REC-46] Throws if the node could still vote in the epoch that it is to give up. */
async function assertFrozenInOwnEpoch({ file, files, known: { last } }: Acceptance): Promise<void> {
  const key = findListedKey(files, last);
  const state = key && (await inspectSignState(key.signState, key.owner));
  if (state === undefined || state.quarantined || (state.frozen && state.epoch >= last.epoch)) return;

  throw new CommandError({
    code: 'recovery-loses',
    sentence: `this node knows an epoch ${last.epoch} that ${file} leaves out, and is not frozen in it`,
    remedy:
      'Run `synod recover freeze --out FILE` here. If no member has accepted the recovery yet, draft again with that ' +
      'file. To give that epoch up, run this command again after the freeze.',
  });
}

/** Returns the key with which the node votes afterwards, or null if it is not a member. Throws if it could not vote. */
async function findKeyFor(acceptance: Acceptance, log: LogPosition | null) {
  const { file, files, known, epochs, ended, isFork, movesFreezeBack } = acceptance;
  const { config, keys } = files;
  const self = epochs.last.members.find(({ name }) => name === config.member);
  if (self === undefined) return null;

  const key = keys.find(({ owner }) => equalBytes(owner.publicKey, self.publicKey));
  if (key === undefined)
    throw new CommandError({
      code: 'recovery-other-key',
      sentence: `${file} gives ${self.name} the key ${toHex(self.publicKey)}, and ${config.file} names another`,
      remedy: `Name that key's file as \`key\` there. If it is lost, accept only the hash of the recovery; \`synod change member rotate\` replaces the key once the others run.`,
    });

  const state = await inspectSignState(key.signState, key.owner);
  if (state === undefined) return key;
  // A restored key is in quarantine, which never ends in crash-fault mode (CFT-R-1).
  if (state.quarantined && !isByzantine(epochs.last.protocol))
    throw new GuardError('guard-memory-lost', { member: config.member });

  // [REC-46] The sign-state has only the number of its epoch. The other files must show which history that was.
  const isLogRecovered = log !== null && log.document.epoch === ended + 1 && !epochs.rulesOutEpoch(log.document);
  const isInThisHistory = !isFork && (known.last.epoch > ended || isLogRecovered);
  if (state.enteredEpoch > ended && !isInThisHistory)
    throw new CommandError({
      code: 'recovery-other-key',
      sentence: `${file} keeps the key of ${self.name}, which may have voted in another epoch ${state.enteredEpoch}`,
      remedy:
        'If no member has accepted the recovery yet, draft again with a new file of `synod recover freeze` from here. ' +
        'Otherwise replace this node by an empty one with a new key (`synod change member rotate`), once the others run.',
    });

  const endsFreeze = movesFreezeBack && state.enteredEpoch <= ended;
  if (!endsFreeze && state.frozen && state.epoch >= epochs.last.epoch)
    throw new GuardError('guard-frozen', { member: config.member, epoch: state.epoch });
  return key;
}

/** [REC-24] Throws if the log has a block or an epoch that the recovery leaves out. */
function assertLogFits({ file, files, epochs, ended, isFork }: Acceptance, log: LogPosition | null): void {
  if (log === null) return;
  const { document, height, hash } = log;
  // The log may be in an epoch whose number the recovered history has not reached.
  const isBeyond = isFork && document.epoch > epochs.last.epoch;
  const isRuledOut = epochs.rulesOutEpoch(document) || epochs.rulesOutBlock({ epoch: document.epoch, height, hash });
  if (!isBeyond && !isRuledOut) return;

  // In crash-fault mode a member's promises are in its log, so the log must not simply be moved away (CFT-R-1).
  const hasPromisesInLog = findListedKey(files, document) !== undefined && !isByzantine(document.protocol);
  const giveUp = hasPromisesInLog
    ? `run \`synod recover freeze --out FILE\` all the same. Then ${GIVE_UP_BLOCKS}`
    : 'move data/log and the state of the application aside';

  const base = epochs.endBlockOf(asEpoch(ended))?.height ?? 0;
  const leftOut = height > base ? `the acknowledged blocks ${base + 1} to ${height}` : 'blocks or epochs';
  throw new CommandError({
    code: 'recovery-loses',
    sentence: `this node knows ${leftOut}, which ${file} leaves out`,
    remedy: `If no member has accepted it yet, run \`synod recover freeze\` here, and draft again with that file. To give them up, ${giveUp}, and run this again.`,
  });
}

/** [REC-47] An epoch that began with a decided change shows acknowledged blocks, even if no node answers. */
function refuseIfChangeIsLost({ file, known, epochs }: Acceptance, forkAt: number, isForced: boolean): void {
  const leftOut = known.documents.slice(forkAt);
  const changed = leftOut.findLast(({ epoch }) => known.endBlockOf(asEpoch(epoch - 1))?.recovery === undefined);
  if (changed === undefined) return;

  const first = Math.min((epochs.at(asEpoch(forkAt))?.start.height ?? 0) + 1, changed.start.height);
  const sentence = `${file} gives up epoch ${changed.epoch}, and the acknowledged blocks from ${first} to at least ${changed.start.height}`;
  if (isForced) return printNotice(`forced: ${sentence}`);
  throw new CommandError({
    code: 'recovery-loses',
    sentence,
    remedy: 'If a node has those blocks, freeze it, and draft again with its file. To give them up, add --force.',
  });
}

function recoveryHashIn(link: Bytes): Hash[] {
  const proof = decodeEpochProof(native.sha256, link);
  const control = 'refused' in proof ? proof : decodeControl(native.sha256, proof.control);
  return 'refused' in control || recoveryIn(control.body) === null ? [] : [control.digest];
}

function recoveryToEpochProof(file: string, control: Control): EpochProof {
  const recovery = recoveryIn(control.body);
  const certificate = recovery === null ? null : decodeCertificate(recovery.certificate);
  if (recovery === null || certificate === null || isRefusal(certificate))
    throw invalidRecoveryError(file, 'control-recovery', 'changes.0');
  return { headerBytes: recovery.header, certificate, control: encodeControl(control) };
}

const invalidRecoveryError = (file: string, code: string, field: string): CommandError =>
  new CommandError({
    refused: code,
    sentence: `${file} is not an acceptable recovery: ${field}`,
    remedy:
      'A quorum of the operators must have signed it, and each new key: `synod change show` says what is missing.',
  });
