// `synod recover`: lets operators restart a network that has lost its quorum of sign-states (docs/explain/adr/0013-recovery.md). They seal and
// collect the surviving state, sign the epoch's end and the next members, and give every member the hash of that recovery.

import { readFileSync } from 'node:fs';
import { appendFile, mkdir } from 'node:fs/promises';
import { Command } from 'commander';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { recoveriesFile } from '../../daemon/config.ts';
import { writeEpochs } from '../../daemon/node/epoch-files.ts';
import { hasRun } from '../../daemon/node/node-keys.ts';
import { LeadingProofs } from '../../inspect/proofs/file-proofs.ts';
import { changeInWords } from '../../inspect/why/change.ts';
import { GuardError } from '../../keys/errors.ts';
import { bindSignState, inspectSignState, sealEpoch } from '../../keys/guard/sign-state-file.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { epochOf } from '../../protocol/engine/begin-epoch.ts';
import {
  type Change,
  type Control,
  certificateOf,
  type EpochChain,
  type EpochDocument,
  encodeControl,
  encodeControlBody,
  encodeEpochProof,
  parseReceipt,
  recoveryIn,
} from '../../protocol/verify/verify.ts';
import { decodeCertificate, encodeCertificate, isRefusal } from '../../protocol/wire/codec.ts';
import { isChainFile, readChainFile } from '../shared/chain-file.ts';
import { inOrder, readControlFile, writeControlFile } from '../shared/control-file.ts';
import { loadEpochs, ownEpochsFile } from '../shared/epochs-file.ts';
import { Complaint, EXIT, usageError } from '../shared/errors.ts';
import { bytesOf, firstBytes, refuseExisting } from '../shared/input-files.ts';
import { announceDefault, findGenesis, locate, nodeArgument, offlineCommand, type Where } from '../shared/network.ts';
import { collected, type OptionsOf } from '../shared/options.ts';
import { writeLine } from '../shared/output.ts';
import { type OwnFiles, ownFilesOf, withOwnLog } from '../shared/own-keys.ts';
import { epochsOf, votesProblem } from '../shared/votes.ts';
import { planInWords, planOf } from './epoch-plan.ts';
import { keyOf, nameOf } from './member.ts';
import { certifiedIn, readMemory, writeMemory } from './memory-file.ts';
import { type FileCertificates, planRecovery, type RecoveryPlan } from './recovery-plan.ts';

export function recoverCommand() {
  const recover = new Command('recover')
    .description('let the operators restart a network in which too many members have lost their sign-state')
    .addHelpText(
      'after',
      `
Use it only if the network cannot go on otherwise: \`synod repair --readmit\` brings back one member at a time without it. The steps:

  1. At each member that has its sign-state, and at each observer: stop it, and \`recover seal\`. It never votes in this epoch again.
  2. Each member that has lost its sign-state gets a new key: \`synod restore BACKUP --to DIR --new-key\`. Without a backup: a config as before, and a key by
     \`synod keys generate FILE --sign-state GENESIS\`.
  3. With all files from step 1 in one place: \`recover draft --plan\` shows what would be lost, \`--out\` writes the recovery.
  4. A quorum of the operators signs it (\`synod control sign\`), and each new key (\`synod member promote --at 0\`).
  5. At each member: \`recover accept\`, then \`synod start\`.

Examples:
  $ synod recover seal net/node-0 --out node-0.memory
  $ synod recover draft node-0.memory node-1.memory --key node-2=new-2.key --key node-3=new-3.key --network net/genesis.json --plan
  $ synod recover accept recovery.json --network net/node-0`,
    );
  recover
    .command('seal')
    .description('end the epoch for this member, which is stopped, and write down what it knows')
    .addArgument(nodeArgument())
    .requiredOption('--out <file>', 'a new file')
    .action(seal);
  recover.addCommand(defineDraft().action(draft));
  recover.addCommand(
    offlineCommand('accept')
      .description('trust a recovery: in a stopped node, or else in the genesis file that clients and verifiers use')
      .argument('<file>', 'the recovery, signed')
      .action(accept),
  );
  return recover;
}

/** [REC-20] Seals before writing the file, so that no later vote can make the file outdated. */
async function seal(node: string | undefined, { out }: { readonly out: string }): Promise<void> {
  refuseExisting(out);
  const files = await ownFilesOf(node);
  announceDefault({ network: node });
  const { config, genesis } = files;
  const epochs = epochsOf(files);
  const isMember = epochs.last.members.some(({ name }) => name === config.member);
  if (isMember && (await votesProblem(files)) === null)
    throw new Complaint({
      code: 'recovery-unneeded',
      sentence: 'a quorum of the other members vote: this network goes on without a recovery',
      remedy: 'A seal cannot be broken. `synod repair CONFIG` says what this member needs.',
    });
  const hadLog = hasRun(config);
  await withOwnLog(files, null, async (own) => {
    const document = epochOf(native.sha256, genesis, own.recovered);
    if (!isByzantine(document.protocol)) throw new GuardError('guard-memory-lost', { member: config.member });
    const proofs = epochs.proofs.slice(0, document.epoch);
    if (proofs.length < document.epoch)
      throw usageError(
        `${config.epochsFile} does not lead to epoch ${document.epoch}`,
        'Copy that file of another member here.',
      );
    const lock = await sealOwn(files, document, hadLog);
    const found = await certifiedIn(own, lock?.certificate ?? null);
    const isSealed = lock !== null;
    await writeMemory(out, { chainId: toHex(genesis.chainId), member: config.member, proofs, isSealed, found });
    await writeLine(
      `${config.member}: ${isSealed ? `votes no more in epoch ${document.epoch}` : 'has no memory of its votes'}; blocks up to ${own.log.head} are decided; see ${out}`,
    );
  });
}

/** Returns null if this replica has no vote in the epoch, or has forgotten its votes. */
async function sealOwn(
  { config, keys }: OwnFiles,
  { epoch, members }: EpochDocument,
  hadLog: boolean,
): Promise<{ readonly certificate: Uint8Array | null } | null> {
  const self = members.find(({ name }) => name === config.member);
  const key = keys.find(({ owner }) => self !== undefined && equalBytes(owner.publicKey, self.publicKey));
  if (key === undefined) return null;
  // [FND-4] Refuses a file that was put back. A founder that never started could not bind later, because it has a log now.
  await bindSignState({ path: key.signState, owner: key.owner }, hadLog);
  const lock = await sealEpoch({ path: key.signState, owner: key.owner }, epoch);
  return lock === 'forgotten' ? null : { certificate: lock };
}

const defineDraft = () =>
  offlineCommand('draft')
    .description(
      'choose the last block of the epoch and the next members; exit code 3 if a certified block would be lost',
    )
    .argument(
      '<files...>',
      'from `recover seal`; also receipts and chain files, which may prove more than the logs hold',
    )
    .option(
      '--key <name=key>',
      'a new replica key for a member: key file, or public key in hex; may be repeated',
      collected,
    )
    .option('--plan', 'write nothing: show what would be lost, and what comes next')
    .option('--out <file>', 'a new file')
    .option('--force', 'write it even if something would be lost');

/** [REC-21] */
async function draft(files: readonly string[], options: OptionsOf<typeof defineDraft>): Promise<void> {
  const { out, plan: isPlan, force } = options;
  if ((out === undefined) === (isPlan === undefined)) throw usageError('--out FILE or --plan is required');
  refuseExisting(out);
  const { genesis } = findGenesis(options);
  const epochs = loadEpochs(genesis, undefined);
  const evidence: FileCertificates[] = [];
  for (const file of files) evidence.push(await evidenceIn(file, genesis, epochs));
  const { last: epoch } = epochs;
  const plan = planRecovery(epoch, evidence);
  for (const line of inWords(plan, epoch)) await writeLine(line);
  const { base, sealed, sealedMin, lost } = plan;
  if (base === null)
    throw new Complaint({
      code: 'recovery-without-base',
      sentence: `no block of epoch ${epoch.epoch} is certified in these files and stored in a log`,
      remedy: 'If the first epoch has no block, create a new network. Otherwise find a log that has one.',
    });
  const changes: Change[] = [
    { change: 'recover', header: base.header, certificate: encodeCertificate(base.certificate) },
    ...(options.key ?? []).map(newKey),
  ];
  const { chainId, hash: epochHash } = epoch;
  const validUntil = base.certificate.height;
  const payload = encodeControlBody({ chainId, epoch: epoch.epoch, epochHash, validUntil, changes });
  const recovery = inOrder({ payload, signatures: [], joins: [] });
  for (const line of planInWords(planOf(epoch, recovery, validUntil, null))) await writeLine(line);
  const { quorum } = quorumsOf(epoch);
  const voting = epoch.members.filter(
    ({ name }) => sealed.includes(name) || changes.some((change) => 'publicKey' in change && change.name === name),
  );
  if (voting.length < quorum)
    throw new Complaint({
      code: 'too-few-votes',
      sentence: `${voting.length} members would have a vote afterwards, and ${quorum} are a quorum`,
      remedy: 'Give --key NAME=KEY for each member that has lost its sign-state.',
      exit: EXIT.notProved,
    });
  const isSafe = lost.length === 0 && sealed.length >= sealedMin;
  if (!isSafe) process.exitCode = EXIT.notProved;
  if (out === undefined) return;
  if (!isSafe && force !== true)
    throw new Complaint({
      code: 'recovery-loses',
      sentence: 'blocks that were decided may be lost',
      remedy:
        'Look for more logs, receipts and exports, and seal every member that has its sign-state. --force writes the recovery anyway.',
    });
  await writeControlFile(out, recovery, false);
  await writeLine(`the hash of this recovery: ${toHex(recovery.digest)}`);
  await writeLine(`next, a quorum of operators: synod control sign ${out} --key OPERATOR.key --network GENESIS.json`);
  await writeLine(`next, each new key: synod member promote ${out} --key REPLICA.key --at 0`);
  await writeLine(`last, at each member: synod recover accept ${out} --network NODE, and synod start NODE`);
}

function newKey(text: string): Change {
  const [, name, key] = /^([^=]+)=(.+)$/.exec(text) ?? [];
  if (name === undefined || key === undefined) throw usageError(`--key ${text}: name=key is required`);
  return { change: 'replace-replica-key', name: nameOf(name), publicKey: keyOf(key) };
}

function inWords(
  { base, refused, sealed, sealedMin, lost }: RecoveryPlan,
  { epoch, members }: EpochDocument,
): string[] {
  const forgotten = members.filter(({ name }) => !sealed.includes(name)).map(({ name }) => name);
  return [
    ...refused.map(({ file, code }) => `ignored: a certificate in ${file} is invalid [${code}]`),
    `sealed in epoch ${epoch}: ${sealed.join(', ') || 'nobody'}; not sealed: ${forgotten.join(', ') || 'nobody'}`,
    ...(base === null
      ? []
      : [`the history goes on from block ${base.certificate.height}, ${toHex(base.certificate.hash)}`]),
    ...lost.map(({ file, height, hash }) => `LOST: block ${height}, ${hash}, certified in ${file}, and in no log`),
    ...(sealed.length < sealedMin
      ? [
          `beware: with fewer than ${sealedMin} members sealed, blocks may be lost that only the others know, and those might go on without you`,
        ]
      : lost.length === 0
        ? ['no decided block is lost, if the sealed members have told the truth']
        : []),
    'whatever was not decided is gone: clients submit it again',
  ];
}

/** Adds the epochs that the file proves. */
async function evidenceIn(file: string, genesis: Genesis, epochs: EpochChain): Promise<FileCertificates> {
  const start = firstBytes(file);
  if (isChainFile(start)) {
    let last: Certificate | null = null;
    for await (const block of readChainFile(file, genesis, epochs)) {
      if ('refused' in block) throw notProved(file, block.refused);
      last = block.certificate ?? last;
    }
    return { file, sealed: null, found: last === null ? [] : [{ certificate: last, header: null }] };
  }
  const receipt = parseReceipt(readFileSync(file, 'utf8'));
  if (!('refused' in receipt)) {
    learn(file, (receipt.epochs ?? []).map(bytesOf), epochs);
    // Only the last epoch's certificates count, so any other may be read by its protocol.
    return { file, sealed: null, found: [{ certificate: certificateOf(receipt, epochs.last), header: null }] };
  }
  const memory = readMemory(file);
  if (memory.chainId !== toHex(genesis.chainId)) throw notProved(file, 'chain-mismatch');
  learn(file, memory.proofs, epochs);
  return {
    file,
    sealed: memory.isSealed ? { member: memory.member, epoch: memory.proofs.length } : null,
    found: memory.found,
  };
}

function learn(file: string, proofs: readonly Uint8Array[], epochs: EpochChain): void {
  const leading = new LeadingProofs(epochs);
  for (const proof of proofs) {
    const problem = leading.take(proof);
    if (problem !== null) throw notProved(file, problem.refused);
  }
}

const notProved = (file: string, code: string): Complaint =>
  new Complaint({
    refused: code,
    sentence: `not proved: ${file}`,
    remedy: 'Is it of this network? If it rests on an earlier recovery, accept that first (`synod recover accept`).',
  });

/** [REC-23] Makes a replica or verifier on this host trust the recovery. */
async function accept(file: string, where: Where): Promise<void> {
  const control = readControlFile(file);
  announceDefault(where);
  const { config, genesisFile: path } = locate(where);
  const files = config && (await ownFilesOf(config.file));
  // A running replica would overwrite these files.
  for (const { signState, owner } of files?.keys ?? []) await inspectSignState(signState, owner);
  const { genesis } = findGenesis(where);
  const known = genesis.recoveries ?? [];
  const accepting = { ...genesis, recoveries: [...known, control.digest] };
  const epochs = loadEpochs(accepting, config === null ? undefined : ownEpochsFile(config));
  const next = epochs.add(proofOf(file, control));
  // The recovery ends an epoch that is unknown here. The peers will prove that epoch, and then the recovery.
  const isLater = 'refused' in next && next.refused === 'certificate-epoch' && next.field === 'header.epoch';
  if ('refused' in next && !isLater) throw notSigned(file, next.refused, next.field);
  if (!known.some((hash) => equalBytes(hash, control.digest)))
    await appendFile(recoveriesFile(path), `${toHex(control.digest)}\n`);
  if (files !== null && !isLater) {
    await mkdir(files.config.dataDir, { recursive: true, mode: 0o700 });
    await writeEpochs(files.config.epochsFile, epochs, genesis);
  }
  await writeLine(`accepted: recovery ${toHex(control.digest)}`);
  for (const change of control.body.changes) await writeLine(`  ${changeInWords(change)}`);
  if (config !== null) await writeLine(`next: synod start ${where.network ?? where.config ?? ''}`.trimEnd());
}

function proofOf(file: string, control: Control): Uint8Array {
  const recovery = recoveryIn(control.body);
  const certificate = recovery === null ? null : decodeCertificate(recovery.certificate);
  if (recovery === null || certificate === null || isRefusal(certificate))
    throw notSigned(file, 'control-recovery', 'changes.0');
  return encodeEpochProof({ headerBytes: recovery.header, certificate, control: encodeControl(control) });
}

const notSigned = (file: string, code: string, field: string): Complaint =>
  new Complaint({
    refused: code,
    sentence: `${file} is not an acceptable recovery: ${field}`,
    remedy:
      'A quorum of the operators must have signed it, and each new key: `synod control show` says what is missing.',
  });
