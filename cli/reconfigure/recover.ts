// `synod recover`: disaster recovery for a network in which too many members have lost their sign-state.
// docs/explain/adr/0013-recovery.md has the reasons.
//
// A member that has forgotten its votes must not vote with the same key, until a quorum of the others readmits it or
// gives it a new key. If more than f members have forgotten, no such quorum exists, and the network cannot order
// anything. So the operators end the epoch by hand:
//   1. Freeze: each surviving member stops voting in this epoch for ever, and writes its latest certificates to a file.
//   2. Draft: from these files, one operator chooses the last block of the epoch, the base
//      (protocol/engine/recovery-plan.ts). The draft also gives new keys to the members that have forgotten.
//   3. Sign: a quorum of the operators and each new key sign the draft, like any other epoch change (control.ts).
//   4. Accept: each node, client and verifier records the recovery's hash. The recovery then counts as an epoch proof
//      there. It is never ordered in a block.
//
// Under PBFT with n members and a quorum of q, `draft` demands n - q + 1 frozen members, unless it is forced. Then:
//   - No decided block is lost, if the frozen members tell the truth. q members have voted to commit a decided block,
//     so one of them is frozen and has reported a certificate that is at least as late.
//   - The old epoch cannot continue, because at most q - 1 members are not frozen.
// In any case the operators cannot invent blocks: the base needs a certificate of the old replica keys.
//
// In crash-fault mode one member alone may know that a block is decided, so `draft` demands that all are frozen. Members
// that were not frozen may return as a majority. They stop when they see the recovery (daemon/node/recovered-epoch.ts).
//
// Example: of four members, node-2 and node-3 lose their disks. node-0 and node-1 are frozen, which is enough: 4 - 3 +
// 1 = 2. node-0 has decided block 500, and node-1 also holds a prepared certificate for block 501. That block may have
// been decided by the others, so it becomes the base, and the next epoch continues with block 502.

import { statSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import { Command } from 'commander';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { recoveriesFile } from '../../daemon/config.ts';
import { describeChange } from '../../daemon/inspect/change.ts';
import { writeEpochs } from '../../daemon/node/epoch-files.ts';
import { GIVE_UP_BLOCKS } from '../../daemon/node/history-error.ts';
import { hasNodeEverRun } from '../../daemon/node/node-keys.ts';
import { recoveryStatePath } from '../../daemon/node/recovery-state.ts';
import { stateConfirmersNeeded } from '../../hosting/execution/peers.ts';
import { GuardError } from '../../keys/errors.ts';
import { inspectSignState } from '../../keys/guard/sign-state-file.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { isByzantine, mainMembers, quorumsOf } from '../../protocol/base/modes.ts';
import { asEpoch, type Hash } from '../../protocol/base/types.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import type { Gap } from '../../protocol/chain/gaps.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import { planRecovery, type RecoveryEvidence, type RecoveryPlan } from '../../protocol/engine/recovery-plan.ts';
import { JSON_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import {
  type Change,
  type Control,
  certificateFromJson,
  decodeControl,
  decodeEpochProof,
  type EpochChain,
  type EpochDocument,
  type EpochProof,
  encodeControl,
  encodeControlBody,
  parseReceipt,
  recoveryChanges,
  recoveryIn,
} from '../../protocol/verify/verify.ts';
import { decodeCertificate, encodeCertificate, isRefusal } from '../../protocol/wire/codec.ts';
import { isChainFile, readChainFile } from '../shared/chain-file.ts';
import { RECOVERY_FILE, readControlFile, toWireOrder, writeControlFile } from '../shared/control-file.ts';
import { dropRootToNodeUser } from '../shared/drop-root.ts';
import {
  addEpochProofsOrThrow,
  fileNotProvedError,
  loadEpochs,
  loadKnownEpochs,
  ownEpochsFile,
} from '../shared/epochs-file.ts';
import { CommandError, EXIT, usageError } from '../shared/errors.ts';
import { fromCheckedHex, readMagicBytes, readTextFile } from '../shared/input-files.ts';
import { resolvePublicKey } from '../shared/key-files.ts';
import {
  announceDefaultTarget,
  findGenesis,
  locateNetworkFiles,
  type NetworkSelection,
  offlineCommand,
} from '../shared/network.ts';
import { loadNodeFiles, type NodeFiles, withNodeLog } from '../shared/node-files.ts';
import { collectValues, type OptionsOf } from '../shared/options.ts';
import { commandLine, writeLine } from '../shared/output.ts';
import { overwriteOption, PRIVATE, planOutput, updateFile } from '../shared/output-files.ts';
import { suggestStartCommand } from '../shared/systemd-advice.ts';
import { looksLikeHash, parseHash, parseOrThrow } from '../shared/values.ts';
import { changeRefusedError } from './control.ts';
import { describePlan, planEpochChange } from './epoch-plan.ts';
import { parseMemberAddress, parseName } from './member.ts';
import { parseMemory } from './memory-file.ts';
import { defineFreeze, freezeMember } from './recover-freeze.ts';

export function recoverCommand() {
  const recover = new Command('recover')
    .summary('restart a network that has permanently lost its quorum')
    .description(
      'Disaster recovery for a network that has permanently lost its quorum, because too many members have ' +
        'lost their sign-state. Run `recover freeze` on every surviving or restored ' +
        'node, including observers. To rule out a loss of blocks under pbft, more members than the network tolerates as faulty ' +
        '(2 of 4) must be frozen with an intact sign-state; under Paxos or Raft, all members must be. Then run `recover draft` once. A quorum of the ' +
        'operators signs the draft with `synod change sign`. Each new replica key also signs the draft, with ' +
        '`synod change member promote`. Finally, run `recover accept` on every node and client.',
    )
    .addHelpText(
      'after',
      `
Use a recovery only if the network cannot continue otherwise. While a quorum still votes, bring back one member at a
time, as \`synod node repair\` says.

The steps, in which NODE is a node's directory, and NAME its name:
  1. At each member that has lost its directory: \`synod restore BACKUP --to NODE --new-key\`.
     At each other member that has lost its sign-state: \`synod node repair NODE --new-key\`.
     Without a backup, see docs/how-to/recover.md.
  2. At each node, also at observers: stop the node.
     At one member: \`synod recover freeze NODE --plan\`, which names the operators who must still have their keys.
     At each node: \`synod recover freeze NODE --out NAME.memory\`.
     A frozen member never votes again until it has accepted a recovery.
  3. At one member: \`synod recover draft *.memory --key NAME=KEY --network NODE --out recovery.json\`.
     Give all files of step 2, and --key for each new key. With --plan in place of --out, nothing is written.
     The command prints the last steps: the operators and the new keys sign, and every node accepts the recovery.

Examples:
  $ synod recover freeze net/node-0 --out node-0.memory
  $ synod recover draft node-0.memory node-1.memory --key node-2=new-2.key --key node-3=new-3.key --network net/genesis.json --plan
  $ synod recover accept recovery.json --network net/node-0`,
    );

  recover.addCommand(defineFreeze().action(freezeMember));
  recover.addCommand(defineDraft().action(draftRecovery));
  recover.addCommand(
    offlineCommand('accept')
      .summary('make a node or a client trust a signed recovery')
      .description(
        'Make a node or a client trust a signed recovery, so that it continues with the recovered chain. For a ' +
          'node, which must not be running, give its directory as --network; a member votes again after its next ' +
          'start. A member that has lost its directory first needs a new one, from `synod restore --new-key`. For a ' +
          "client or verifier, give its genesis file as --network; the recovery's hash is then stored in a file " +
          'beside it.',
      )
      .argument('<file>', "the signed recovery file; for a client or verifier, the recovery's hash in hex is enough")
      .action(acceptRecovery),
  );
  return recover;
}

const defineDraft = () =>
  offlineCommand('draft')
    .summary('draft the recovery from the files of the frozen members')
    .description(
      'Draft the recovery: choose the latest block that the given files prove and contain, from which the chain ' +
        'will continue, and give members new keys. A decided block could still be lost if too few members are ' +
        'frozen, or if a receipt proves a block that no node has. In that case the exit code is 3, and no file is ' +
        'written unless you give --force.',
    )
    .argument(
      '<files...>',
      'the files that `synod recover freeze` wrote on the nodes; you may add receipts and files from `synod ' +
        'audit export`, which can reveal decided blocks that no surviving node has',
    )
    .option(
      '--key <name=key>',
      'give the member NAME a new replica key, as a key file or a public key in hex; repeat for each member that ' +
        'has lost its sign-state',
      collectValues,
    )
    .option('--address <name=url>', 'give the member NAME a new address; repeat for several', collectValues)
    .option('--plan', 'dry run: write no file, but show which blocks would be lost, and the members afterwards')
    .option('--out <file>', 'write the unsigned recovery to this new file; either --out or --plan is required')
    .addOption(overwriteOption(RECOVERY_FILE))
    .option('--force', 'write the recovery even if decided blocks may be lost');

/**
 * [REC-21] Chooses the base from the given files, prints the plan, and writes the unsigned recovery. Without
 * `--force`, writes nothing if a decided block may be lost.
 */
async function draftRecovery(files: readonly string[], options: OptionsOf<typeof defineDraft>): Promise<void> {
  const { out, plan: isPlan, force, overwrite } = options;
  if ((out === undefined) === (isPlan === undefined)) throw usageError('--out FILE or --plan is required');
  const output = planOutput('--out', out, { kind: RECOVERY_FILE, overwrite });

  const { genesis } = findGenesis(options);
  const { epochs } = loadKnownEpochs(genesis, locateNetworkFiles(options), undefined);
  const evidence: RecoveryEvidence[] = [];
  for (const file of files) evidence.push(await readFileCertificates(file, genesis, epochs));

  const plan = planRecovery(epochs, evidence, native);
  for (const { file, height, hash } of plan.lost)
    await writeLine(`LOST: block ${height}, ${hash}, certified in ${file}`);
  if (plan.base === null)
    throw new CommandError({
      code: 'recovery-without-base',
      sentence: 'no block is certified in these files and stored in a log',
      remedy:
        'Give the file of `synod recover freeze` from a node or a restored backup that has a log. If the chain has no block, create a new network.',
    });

  const { epoch, base, frozen, frozenMin, state } = plan;
  await writeLine([...describeRecovery(plan, evidence), ...describeCatchUp(plan)]);

  const at = { header: base.header, certificate: encodeCertificate(base.certificate) };
  const changes = recoveryChanges(native.sha256, epoch, at, [
    ...parseNameValuePairs('key', options.key).map(
      ([name, key]): Change => ({ change: 'replace-replica-key', name, publicKey: resolvePublicKey(key) }),
    ),
    ...parseNameValuePairs('address', options.address).map(
      ([name, url]): Change => ({ change: 'change-address', name, address: parseMemberAddress(url) }),
    ),
  ]);

  const { chainId, hash: epochHash } = epoch;
  const validUntil = base.certificate.height;
  const payload = encodeControlBody({ chainId, epoch: epoch.epoch, epochHash, validUntil, changes });
  const annex = {
    links: epochs.proofs.slice(0, epoch.epoch).map(toHex),
    state: state === null ? undefined : toHex(state),
  };
  const recovery = toWireOrder({ payload, signatures: [], joins: [], annex });

  const change = planEpochChange(epoch, recovery, validUntil, null);
  for (const line of describePlan(change)) await writeLine(line);
  if (change.after === null) throw changeRefusedError(change.refusals[0]);

  const { quorum } = quorumsOf(epoch);
  const voting = epoch.members.filter(
    ({ name }) => frozen.includes(name) || changes.some((change) => 'publicKey' in change && change.name === name),
  );
  if (voting.length < quorum)
    throw new CommandError({
      code: 'too-few-votes',
      sentence: `${voting.length} members would have a vote afterwards, and ${quorum} are a quorum`,
      remedy: 'Give --key NAME=KEY for each member that has lost its sign-state.',
      exit: EXIT.notProved,
    });

  const isSafe = !losesBlocks(plan) && frozen.length >= frozenMin;
  if (!isSafe) process.exitCode = EXIT.notProved;
  if (output === undefined) return;
  if (!isSafe && force !== true)
    throw new CommandError({
      code: 'recovery-loses',
      sentence: 'blocks that were decided may be lost',
      remedy:
        'Look for more logs, receipts and exports, and freeze every member that has its sign-state. --force writes the recovery anyway.',
    });

  await writeControlFile(output, recovery);
  const { path } = output;
  await writeLine([
    `the hash of this recovery: ${toHex(recovery.digest)}`,
    commandLine`next, a quorum of operators: synod change sign ${path} --key OPERATOR.key --network GENESIS.json`,
    commandLine`next, each new key: synod change member promote ${path} --key REPLICA.key --at 0`,
    commandLine`last, at each node: synod recover accept ${path} --network NODE, and start the node`,
  ]);
}

function parseNameValuePairs(flag: string, texts: readonly string[] = []): [string, string][] {
  return texts.map((text) => {
    const [, name, value] = /^([^=]+)=(.+)$/.exec(text) ?? [];
    if (name === undefined || value === undefined) throw usageError(`--${flag} ${text}: name=${flag} is required`);
    return [parseName(name), value];
  });
}

/** [REC-33] Returns the steps that remain for operators, so that all members get to the base. */
function describeCatchUp({ epoch, sources, supplier, cutOff, state, hasApp, lacksAppState }: RecoveryPlan): string[] {
  const lines = sources.map(
    (name) => `first: name ${name} in \`sources\` of each member: no member has all its blocks`,
  );
  if (cutOff.length === 0 || supplier === null || lacksAppState) return lines;

  // The other members need a checkpoint, and several members must confirm the snapshot of an application (APP-8).
  const lacksSnapshotConfirmers = hasApp && mainMembers(epoch).length - cutOff.length < stateConfirmersNeeded(epoch);
  if (state !== null && !lacksSnapshotConfirmers) return lines;

  // In crash-fault mode one backup is enough, so the far members may have none of their own to restore.
  const far = cutOff.join(', ');
  const step =
    state !== null && !isByzantine(epoch.protocol)
      ? `before the start: ${far} cannot fetch the application's state: after \`recover accept\`, run \`synod app set-aside --from BACKUP\` there, with a \`backup --with-log\` of ${supplier}; add --force if no quorum has signed that state`
      : `first: ${far} cannot fetch what ${supplier} has pruned or skipped: restore them again with --history, from a \`backup --with-log\` of ${supplier}, and draft again`;
  return [...lines, step];
}

const losesBlocks = ({ lost, lostBlocks, lacksAppState }: RecoveryPlan): boolean =>
  lost.length + lostBlocks.length > 0 || lacksAppState;

/** [REC-45] Returns the lines about the base, and about every block that the recovered chain lacks. */
function describeRecovery(plan: RecoveryPlan, evidence: readonly RecoveryEvidence[]): string[] {
  const { base, refused, frozen, frozenMin, lostBlocks, prunedBlocks } = plan;
  const { epoch, members, protocol } = plan.epoch;
  const forgotten = members.filter(({ name }) => !frozen.includes(name)).map(({ name }) => name);
  const { height, hash } = base.certificate;
  const time = new Date(decodeHeader(base.header)?.time ?? 0).toJSON();
  const memories = evidence.flatMap(({ memory }) => memory ?? []);
  const ahead = memories.find((memory) => memory.epoch === epoch)?.member;
  const behind = memories.filter((each) => each.isFrozen && each.epoch < epoch && forgotten.includes(each.member));

  const describeLoss = ({ from, to }: Gap) =>
    to > height
      ? `LOST: the decided blocks ${from} to ${to}, which no member could reach`
      : `LOST: the decided blocks ${from} to ${to}, which no log holds; the chain goes on without their transactions`;

  // In crash-fault mode a member gives a receipt before its log has the decision (CFT-PR-1).
  const condition = isByzantine(protocol)
    ? 'the frozen members have told the truth'
    : 'each log is whole, and no member has crashed just after it acknowledged a block';
  const warnings: string[] = [];
  if (plan.lacksAppState)
    warnings.push(`beware: no application can reach block ${height}: look for a backup that has its state`);
  if (frozen.length < frozenMin)
    warnings.push(
      `beware: with fewer than ${frozenMin} members frozen, any blocks above ${height} are lost, and the members that know them might go on without you`,
    );
  else if (!losesBlocks(plan)) warnings.push(`no decided block is lost, if ${condition}`);

  return [
    ...lostBlocks.map(describeLoss),
    ...prunedBlocks.map(({ from, to }) => `pruned: blocks ${from} to ${to} are in no log`),
    ...refused.map(({ file, code }) => `ignored: a certificate in ${file} is invalid [${code}]`),
    `frozen in epoch ${epoch}: ${frozen.join(', ') || 'nobody'}; not frozen: ${forgotten.join(', ') || 'nobody'}`,
    ...behind.map(
      (at) => `${at.member} knew only epoch ${at.epoch}: copy data/epochs of ${ahead} there, and freeze it again`,
    ),
    `the history goes on from block ${height} of ${time}, ${toHex(hash)}`,
    ...warnings,
    'whatever was not decided is gone: clients submit it again',
  ];
}

/**
 * Returns the certificates in a chain file, a receipt or a member's memory file. Adds the epochs that the file proves
 * to `epochs`.
 */
async function readFileCertificates(file: string, genesis: Genesis, epochs: EpochChain): Promise<RecoveryEvidence> {
  // A pipe can be read only once.
  if (statSync(file).isFile() && isChainFile(readMagicBytes(file))) {
    let last: Certificate | null = null;
    for await (const block of readChainFile(file, genesis, epochs)) {
      if ('refused' in block) throw fileNotProvedError(file, block.refused);
      last = block.certificate ?? last;
    }
    return { file, found: last === null ? [] : [{ certificate: last, header: null }] };
  }

  const text = readTextFile(file, JSON_CHARS_MAX);
  const receipt = parseReceipt(text);
  if (!('refused' in receipt)) {
    addEpochProofsOrThrow(file, (receipt.epochs ?? []).map(fromCheckedHex), epochs);
    // Only the last epoch's certificates count, so any other may be read by its protocol.
    return { file, found: [{ certificate: certificateFromJson(receipt, epochs.last), header: null }] };
  }

  const memory = parseMemory(text, file);
  if (memory.chainId !== toHex(genesis.chainId)) throw fileNotProvedError(file, 'chain-mismatch');
  addEpochProofsOrThrow(file, memory.proofs, epochs);
  return { file, found: memory.found, memory: { ...memory, epoch: memory.proofs.length } };
}

/**
 * [REC-23] Makes a replica or verifier on this host trust the recovery.
 * Writes nothing unless the node can start afterwards.
 */
async function acceptRecovery(file: string, where: NetworkSelection): Promise<void> {
  announceDefaultTarget(where);
  const { config, genesisFile } = locateNetworkFiles(where);
  const { genesis } = findGenesis(where);

  const saveTrustedRecoveries = async (hashes: readonly Bytes[]) => {
    if (config !== null) dropRootToNodeUser(config);
    const all = new Set([...(genesis.recoveries ?? []), ...hashes.toReversed()].map(toHex));
    await updateFile(recoveriesFile(genesisFile), [...all, ''].join('\n'));
  };
  const printAccepted = (hashes: readonly Bytes[]) =>
    writeLine(hashes.toReversed().map((hash) => `accepted: recovery ${toHex(hash)}`));

  if (looksLikeHash(file)) {
    const hash = parseOrThrow('the hash of the recovery', file, parseHash);
    await saveTrustedRecoveries([hash]);
    return printAccepted([hash]);
  }

  const control = readControlFile(file);
  const files = config && (await loadNodeFiles(config.file));
  // A running replica would overwrite the files written below. It locks its sign-states, so this call then throws.
  for (const { signState, owner } of files?.keys ?? []) await inspectSignState(signState, owner);

  const links = control.annex?.links.map(fromCheckedHex) ?? [];
  // The recovery names the hash of its epoch, so it vouches for the earlier recoveries that lead there (REC-32).
  const recoveries = [...(genesis.recoveries ?? []), ...links.flatMap(recoveryHashIn), control.digest];
  const epochs = loadEpochs({ ...genesis, recoveries }, config === null ? undefined : ownEpochsFile(config));
  for (const proof of [...links, recoveryToEpochProof(file, control)]) {
    const added = proof instanceof Uint8Array ? epochs.add(proof) : epochs.addEnd(proof);
    if ('refused' in added)
      throw files !== null && added.refused === 'epoch-fork'
        ? historyLostError(file, files, epochs.at(control.body.epoch), 'epochs')
        : invalidRecoveryError(file, added.refused, added.field);
  }

  let isMember = false;
  if (files !== null) {
    isMember = await checkNodeCanStart(file, files, epochs);
    await mkdir(files.config.dataDir, { recursive: true, mode: 0o700 });
    if (control.annex?.state !== undefined)
      await updateFile(recoveryStatePath(files.config), fromCheckedHex(control.annex.state), PRIVATE);
  }

  const hashes = epochs.recoveriesUpTo(asEpoch(control.body.epoch + 1));
  await saveTrustedRecoveries(hashes);
  if (config !== null) await writeEpochs(config.epochsFile, epochs, genesis);

  // Print only now, because a closed output ends the command.
  await printAccepted(hashes);
  await writeLine(control.body.changes.map((change) => `  ${describeChange(change)}`));
  const start = commandLine`synod start ${where.network ?? []} ${isMember ? [] : '--observe'}`;
  if (config !== null) await writeLine(`next: ${suggestStartCommand(config.file, start)}`);
}

/**
 * Returns true if the node is a member after the recovery. Throws if its key or its log would keep it from starting.
 */
async function checkNodeCanStart(file: string, files: NodeFiles, epochs: EpochChain): Promise<boolean> {
  const { config, genesis, keys } = files;
  const self = epochs.last.members.find(({ name }) => name === config.member);
  const key = self && keys.find(({ owner }) => equalBytes(owner.publicKey, self.publicKey));
  if (self !== undefined && key === undefined)
    throw new CommandError({
      code: 'recovery-other-key',
      sentence: `${file} gives ${self.name} the key ${toHex(self.publicKey)}, and ${config.file} names another`,
      remedy: `Name that key's file as \`key\` there. If it is lost, accept only the hash of the recovery; \`synod change member rotate\` replaces the key once the others run.`,
    });

  // A restored key is in quarantine, which never ends in crash-fault mode (CFT-R-1).
  const isQuarantined = key !== undefined && (await inspectSignState(key.signState, key.owner))?.quarantined === true;
  if (isQuarantined && !isByzantine(epochs.last.protocol))
    throw new GuardError('guard-memory-lost', { member: config.member });

  if (hasNodeEverRun(config))
    await withNodeLog(files, null, ({ recovered }) => {
      const { document, height, hash } = new Observer({ crypto: native, genesis }, recovered);
      const known = epochs.at(document.epoch) ?? document;
      if (!equalBytes(known.hash, document.hash)) throw historyLostError(file, files, document, 'epochs');
      if (epochs.rulesOutBlock({ epoch: document.epoch, height, hash }))
        throw historyLostError(file, files, document, 'blocks');
    });
  return self !== undefined;
}

/** The error for a node that knows more than the recovery keeps. `epoch` is the one in which the node was last. */
function historyLostError(
  file: string,
  { keys }: NodeFiles,
  epoch: EpochDocument | undefined,
  leftOut: 'blocks' | 'epochs',
): CommandError {
  // In crash-fault mode a member's promises are in its log, so the log must not simply be moved away (CFT-R-1).
  const hasVoted = epoch?.members.some(({ publicKey }) =>
    keys.some(({ owner }) => equalBytes(owner.publicKey, publicKey)),
  );
  const hasPromisesInLog = hasVoted && !isByzantine(epoch?.protocol);
  const remedies = {
    blocks: `run \`synod recover freeze --out FILE\` all the same. Then ${GIVE_UP_BLOCKS}, and run this again`,
    // The key may have voted under the number of the recovered epoch.
    epochs: 'replace this node by an empty one with a new key (`synod change member rotate`), once the others run',
  };
  const giveUp = hasPromisesInLog
    ? remedies[leftOut]
    : 'move data/epochs, data/log and the state of the application aside, and run this again';

  return new CommandError({
    code: 'recovery-loses',
    sentence: `this node knows blocks or epochs that ${file} leaves out`,
    remedy: `If no member has accepted it yet, run \`synod recover freeze\` here, and draft again with that file. To give them up, ${giveUp}.`,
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
