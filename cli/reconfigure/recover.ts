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
//      there. It is never ordered in a block (recover-accept.ts).
// Each step first asks whether the old epoch goes on after all (shared/running-histories.ts).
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
// A recovery that cannot order is replaced by the same four steps. If its base is still reachable, the second recovery
// ends the first one's epoch at its start. Otherwise the second one ends the old epoch again, at a lower block.
//
// Example: of four members, node-2 and node-3 lose their disks. node-0 and node-1 are frozen, which is enough: 4 - 3 +
// 1 = 2. node-0 has decided block 500, and node-1 also holds a prepared certificate for block 501. That block may have
// been decided by the others, so it becomes the base, and the next epoch continues with block 502.
//
// A recovery is valid only once, because it names its epoch by number and by hash. Two recoveries of one epoch are a
// fork for a verifier that accepts both.
//
// A command like etcd's `--force-new-cluster` was rejected, because clients could not verify the new members. New rules
// inside the recovery were rejected too, because a change of the rules needs statements of the lost members.

import { statSync } from 'node:fs';
import { Command } from 'commander';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { stateConfirmersNeeded } from '../../hosting/execution/peers.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { isByzantine, mainMembers, quorumsOf } from '../../protocol/base/modes.ts';
import { asEpoch, asHash } from '../../protocol/base/types.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import type { Gap } from '../../protocol/chain/gaps.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { planRecovery, type RecoveryEvidence, type RecoveryPlan } from '../../protocol/engine/recovery-plan.ts';
import { validUntilOfReplacement } from '../../protocol/epoch/replaced-recovery.ts';
import { JSON_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import {
  type Change,
  certificateFromJson,
  type EpochChain,
  encodeControlBody,
  parseReceipt,
  recoveryChanges,
} from '../../protocol/verify/verify.ts';
import { encodeCertificate } from '../../protocol/wire/codec.ts';
import { isChainFile, readChainFile } from '../shared/chain-file.ts';
import { RECOVERY_FILE, toWireOrder, writeControlFile } from '../shared/control-file.ts';
import { addEpochProofsOrThrow, fileNotProvedError, loadKnownEpochs } from '../shared/epochs-file.ts';
import { CommandError, EXIT, usageError } from '../shared/errors.ts';
import { fromCheckedHex, readMagicBytes, readTextFile } from '../shared/input-files.ts';
import { resolvePublicKey } from '../shared/key-files.ts';
import { findGenesis, locateNetworkFiles, offlineCommand } from '../shared/network.ts';
import { collectValues, type OptionsOf } from '../shared/options.ts';
import { commandLine, writeLine } from '../shared/output.ts';
import { overwriteOption, planOutput } from '../shared/output-files.ts';
import { readKeptPartyFiles } from '../shared/party-record.ts';
import { findObjection, objectionError } from '../shared/running-histories.ts';
import { changeRefusedError } from './control.ts';
import { describePlan, planEpochChange } from './epoch-plan.ts';
import { parseMemberAddress, parseName } from './member.ts';
import { type Memory, parseMemory } from './memory-file.ts';
import { acceptRecovery, defineAccept } from './recover-accept.ts';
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
     Without a backup, see docs/manual/recover.md.
  2. At each node, also at observers: stop the node.
     At one member: \`synod recover freeze NODE --plan\`, which names the operators who must still have their keys.
     At each node: \`synod recover freeze NODE --out NAME.memory\`.
     A frozen member never votes in its epoch again.
  3. At one member: \`synod recover draft *.memory --key NAME=KEY --network NODE --out recovery.json\`.
     Give all files of step 2, and --key for each new key. With --plan in place of --out, nothing is written.
     The command prints the last steps: the operators and the new keys sign, and every node accepts the recovery.

If the recovered network cannot order, repeat the steps from 2 on, with new files.

Examples:
  $ synod recover freeze net/node-0 --out node-0.memory
  $ synod recover draft node-0.memory node-1.memory --key node-2=new-2.key --key node-3=new-3.key --network net/genesis.json --plan
  $ synod recover accept recovery.json --network net/node-0`,
    );

  recover.addCommand(defineFreeze().action(freezeMember));
  recover.addCommand(defineDraft().action(draftRecovery));
  recover.addCommand(defineAccept().action(acceptRecovery));
  return recover;
}

const defineDraft = () =>
  offlineCommand('draft')
    .summary('draft the recovery from the files of the frozen members')
    .description(
      'On success, the drafted recovery loses no decided block, if the frozen members have told the truth, and a ' +
        'quorum can vote afterwards. The chain will continue from the latest block that the given files prove and ' +
        'that the members can reach. The command names every decided block that no log holds, and asks the members ' +
        'whether they still order or have later blocks. If a block may be lost, or the files are older than an ' +
        'accepted recovery, the exit code is 3, and no file is written unless you give --force.',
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
    .option('--force', 'write the recovery even if decided blocks may be lost, or the network still orders');

/**
 * [REC-21] Chooses the base from the given files, prints the plan, and writes the unsigned recovery. Without
 * `--force`, writes nothing if a decided block may be lost.
 */
async function draftRecovery(files: readonly string[], options: OptionsOf<typeof defineDraft>): Promise<void> {
  const { out, plan: isPlan, force, overwrite } = options;
  if ((out === undefined) === (isPlan === undefined)) throw usageError('--out FILE or --plan is required');
  const output = planOutput('--out', out, { kind: RECOVERY_FILE, overwrite });

  const { genesis } = findGenesis(options);
  const location = locateNetworkFiles(options);
  const { epochs } = loadKnownEpochs(genesis, location, undefined);
  const evidence: FileEvidence[] = [];
  for (const file of files) evidence.push(await readFileCertificates(file, genesis, epochs));

  const plan = planRecovery(epochs, evidence, native);
  for (const { file, height, hash } of plan.lost)
    await writeLine(`LOST: block ${height}, ${hash}, certified in ${file}`);
  if (plan.base === null)
    throw new CommandError({
      code: 'recovery-without-base',
      sentence: 'these files certify no block that the members could reach from their logs',
      remedy:
        'Give the file of `synod recover freeze` from a node or a restored backup that has a log. If the chain has no block, create a new network.',
    });

  const { epoch, base, frozen, frozenMin, state } = plan;
  // [REC-46] This host may also have accepted a recovery that none of the files shows.
  const leftOut = epochs.recoveriesUpTo(epochs.last.epoch).slice(epochs.recoveriesUpTo(epoch.epoch).length);
  const replaced = [...leftOut, ...epochs.missingRecoveries];
  const later = listLaterRecoveries(epochs, evidence);
  await writeLine([...describeRecovery(plan, evidence, later), ...describeCatchUp(plan)]);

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
  const { height } = base.certificate;
  const validUntil = replaced[0] === undefined ? height : validUntilOfReplacement(replaced[0]); // REC-49
  const payload = encodeControlBody({ chainId, epoch: epoch.epoch, epochHash, validUntil, changes });
  const annex = {
    links: epochs.proofs.slice(0, epoch.epoch).map(toHex),
    state: state === null ? undefined : toHex(state),
  };
  const recovery = toWireOrder({ payload, signatures: [], joins: [], annex });

  const documents = epochs.documents.slice(0, epoch.epoch + 1);
  const partyFiles = readKeptPartyFiles(location.genesisFile);
  const change = planEpochChange(epoch, recovery, height, null, null, { documents, partyFiles });
  for (const line of describePlan(change)) await writeLine(line);
  if (change.after === null) throw changeRefusedError(change.refusals[0]);

  const keys = listNextKeys(plan, changes);
  for (const line of describeLeftOutEpochs(plan, keys, epochs)) await writeLine(line);
  // A repeated draft finds its own hash among the accepted ones.
  for (const hash of replaced.filter((each) => !equalBytes(each, recovery.digest)))
    await writeLine(`this replaces the recovery ${toHex(hash)}: clients and verifiers should drop that hash`);

  const { quorum } = quorumsOf(epoch);
  const voting = keys.filter(({ name, isNew, isSpent }) => !isSpent && (isNew || frozen.includes(name)));
  if (voting.length < quorum)
    throw new CommandError({
      code: 'too-few-votes',
      sentence: `${voting.length} members would have a vote afterwards, and ${quorum} are a quorum`,
      remedy: 'Give --key NAME=KEY for each member that has lost its sign-state.',
      exit: EXIT.notProved,
    });

  const objection = await findObjection({
    genesis,
    epochs,
    config: location.config,
    spares: () => false,
    base: height,
  });
  if (objection !== null) await writeLine(`beware: ${objection.sentence}`);

  const isSafe = objection === null && !losesBlocks(plan) && frozen.length >= frozenMin && later.length === 0;
  if (!isSafe) process.exitCode = EXIT.notProved;
  if (output === undefined) return;
  if (objection !== null && force !== true) throw objectionError(objection, 'Nothing was written.');
  if (later.length > 0 && force !== true)
    throw new CommandError({
      code: 'recovery-loses',
      sentence: 'the loss is unknown, because these files are older than an accepted recovery',
      remedy:
        'Freeze the nodes of the recovered network, and give their new files. If that recovery has never ordered a block, add --force.',
    });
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

/** The content of one file, and for a node's file also the recoveries that the node has accepted and lacks. */
type FileEvidence = RecoveryEvidence & Pick<Memory, 'missingRecoveries'>;

/** [REC-45] Returns the recoveries that this host or a node has accepted, and that no node's file shows, in hex. */
function listLaterRecoveries(epochs: EpochChain, evidence: readonly FileEvidence[]): string[] {
  const latest = asEpoch(Math.max(0, ...evidence.map(({ memory }) => memory?.epoch ?? 0)));
  const unseen = epochs.recoveriesUpTo(epochs.last.epoch).slice(epochs.recoveriesUpTo(latest).length);
  const ofNodes = evidence.flatMap(({ missingRecoveries = [] }) => missingRecoveries.map(fromCheckedHex).map(asHash));
  return [...unseen, ...epochs.accepting(ofNodes).missingRecoveries].map(toHex);
}

function parseNameValuePairs(flag: string, texts: readonly string[] = []): [string, string][] {
  return texts.map((text) => {
    const [, name, value] = /^([^=]+)=(.+)$/.exec(text) ?? [];
    if (name === undefined || value === undefined) throw usageError(`--${flag} ${text}: name=${flag} is required`);
    return [parseName(name), value];
  });
}

interface NextKey {
  readonly name: string;
  readonly publicKey: Bytes;
  readonly isNew: boolean;
  /** [REC-46] True if the key may have voted under the number of the next epoch. */
  readonly isSpent: boolean;
}

function listNextKeys({ epoch, spentKeys }: RecoveryPlan, changes: readonly Change[]): NextKey[] {
  return epoch.members.map(({ name, publicKey: old }) => {
    const [given] = changes.flatMap((change) =>
      'publicKey' in change && change.name === name ? [change.publicKey] : [],
    );
    const publicKey = given ?? old;
    const isSpent = spentKeys.some((spent) => equalBytes(spent.publicKey, publicKey));
    return { name, publicKey, isNew: given !== undefined, isSpent };
  });
}

/** [REC-46] Returns the steps for operators, if the recovery leaves out epochs that some node knows. */
function describeLeftOutEpochs({ epoch }: RecoveryPlan, keys: readonly NextKey[], { last }: EpochChain): string[] {
  if (last.epoch === epoch.epoch) return [];

  const describeKey = ({ name, publicKey, isNew, isSpent }: NextKey) => {
    const later = last.members.find((member) => member.name === name)?.publicKey ?? publicKey;
    if (isSpent)
      return `first: the key of ${name} may have voted in those epochs: run \`synod node repair --new-key\` there, and draft again with --key ${name}=KEY`;
    return isNew || equalBytes(later, publicKey)
      ? []
      : `first: ${name} has another key by now: draft again with --key ${name}=KEY`;
  };

  return [
    `all epochs after epoch ${epoch.epoch} are left out: a member that knows one must be frozen in it, before it accepts this recovery`,
    ...keys.flatMap(describeKey),
  ];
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
      ? `before the start: ${far} cannot fetch the application's state: after \`recover accept\`, run \`synod app set-aside --from BACKUP\` there, with a backup of ${supplier}; add --force if no quorum has signed that state`
      : `first: ${far} cannot fetch what ${supplier} has pruned or skipped: restore them again with --history, from a backup of ${supplier}, and draft again`;
  return [...lines, step];
}

const losesBlocks = ({ lost, lostBlocks, lacksAppState }: RecoveryPlan): boolean =>
  lost.length + lostBlocks.length > 0 || lacksAppState;

/** [REC-45] Returns the lines about the base, and about every block that the recovered chain lacks. */
function describeRecovery(
  plan: RecoveryPlan,
  evidence: readonly RecoveryEvidence[],
  later: readonly string[],
): string[] {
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
  const warnings = later.map(
    (recovery) =>
      `beware: the loss is unknown: these files are older than the accepted recovery ${recovery}, and show no block that was decided since`,
  );
  if (plan.lacksAppState)
    warnings.push(`beware: no application can reach block ${height}: look for a backup that has its state`);
  if (frozen.length < frozenMin)
    warnings.push(
      `beware: with fewer than ${frozenMin} members frozen, any blocks above ${height} are lost, and the members that know them might go on without you`,
    );
  else if (!losesBlocks(plan) && later.length === 0) warnings.push(`no decided block is lost, if ${condition}`);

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
async function readFileCertificates(file: string, genesis: Genesis, epochs: EpochChain): Promise<FileEvidence> {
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
  const { found, missingRecoveries } = memory;
  return { file, found, missingRecoveries, memory: { ...memory, epoch: memory.proofs.length } };
}
