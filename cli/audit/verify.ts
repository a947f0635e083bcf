// `synod verify`: checks a proof against the genesis document, as a light client does. The content of the file tells
// which kind it is:
//
//   receipt            A transaction has a certain position in a decided block.
//   certified answer   The application's state had a certain value or outcome (verify-answer.ts).
//   chain file         A range of blocks was decided (shared/chain-file.ts).
//   evidence file      A member has signed contradicting messages.
//
// The verifiers are in protocol/verify/, inspect/proofs/ and the SDK. This file selects one, and says what was proved.
// The command trusts only the genesis document and the hashes of accepted recoveries. So it never takes the genesis
// document from the current folder by default, which the sender of the file may have filled. Only `--complete` uses the
// network.
//
// The output also names the limits of a proof. Under Paxos and Raft, a proof holds only if no member lies. After a
// recovery, a proof also rests on the operators' choice of where the history went on.
//
// Example: a receipt is of epoch 0, and `--epochs` shows that epoch 0 has ended. The old keys may have leaked since, so
// their signatures alone are refused. `--complete` fetches an inclusion proof, which shows that the block lies below
// the end of epoch 0, and the receipt is valid again.

import { readFileSync, statSync } from 'node:fs';
import { z } from 'zod';
import { ClientError } from '../../client/errors.ts';
import { accepting } from '../../client/genesis.ts';
import { bytesOf, certifiedAnswerSchema, parseAs } from '../../client/ledger/state-statement.ts';
import { learnProofs } from '../../client/net/epochs.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { EVIDENCE_FILE_BYTES_MAX, isEvidenceFile, readEvidenceFile } from '../../inspect/proofs/evidence-file.ts';
import { describeOffence } from '../../inspect/proofs/offences.ts';
import { readTextFile } from '../../keys/text-file.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { asEpoch, type Hash, type Member } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import {
  type EpochChain,
  type EpochDocument,
  parseReceipt,
  type Trust,
  verifyTransactionReceipt,
} from '../../protocol/verify/verify.ts';
import { RECEIPT_CHARS_MAX } from '../../protocol/verify/verify-receipt.ts';
import { replaceText } from '../../storage/files.ts';
import { isChainFile, readChainFile } from '../shared/chain-file.ts';
import { readerCommand, readerKey, withClient } from '../shared/clients.ts';
import { loadEpochs } from '../shared/epochs-file.ts';
import { Complaint, usageError } from '../shared/errors.ts';
import { firstBytes } from '../shared/input-files.ts';
import { findGenesis, findNetwork, findTrustedGenesis } from '../shared/network.ts';
import { collected, type OptionsOf } from '../shared/options.ts';
import { writeLine } from '../shared/output.ts';
import { verifyAnswer } from './verify-answer.ts';

const define = () =>
  readerCommand('verify')
    .summary('verify a receipt or another proof offline')
    .description(
      'Verify a proof offline, against the genesis file that --network names. The exit code is 3 if the proof is ' +
        'invalid.',
    )
    .argument(
      '<file>',
      'the proof: a receipt from `synod submit --receipt`, blocks from `synod export`, a file from `synod ' +
        "evidence --out`, or a proof of an application's result or state from the SDK, the HTTP API or the block " +
        'explorer',
    )
    .option(
      '--complete',
      "use this if a receipt is refused because the network was reconfigured after it, so that the old members' " +
        'signatures are no longer enough; the command then goes online, fetches a proof that the chain still ' +
        "includes the receipt's block, and adds it to the file",
    )
    .option(
      '--recovery <hash>',
      "for this call, trust the disaster recovery with this hash, which the network's operators publish; a proof " +
        'from after a recovery is refused unless you give this option or have run `synod recover accept`; repeat ' +
        'for several',
      collected,
    )
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      `
Take the genesis file from a source that you trust. This command never uses the current folder by default, because
the sender of a proof could have put a false genesis file there.
Keys that were replaced in a reconfiguration may have leaked. If you give --epochs, old signatures alone are not
enough: the proof must also show that its block is part of the history that led to the current members.

Examples:
  $ synod verify hello.receipt --network net/genesis.json
  $ synod verify hello.receipt --network net/genesis.json --epochs net.epochs
  $ synod verify hello.receipt --network net --complete
  $ synod verify net.chain --network net/genesis.json --json
  $ synod verify net.witness --network net/genesis.json`,
    );

type Options = OptionsOf<typeof define>;

export const verifyCommand = () => define().action(verify);

async function verify(file: string, options: Options): Promise<void> {
  const genesis = accepting(findTrustedGenesis(options), options.recovery);
  const start = firstBytes(file);
  if (options.complete === true && (isChainFile(start) || isEvidenceFile(start)))
    throw usageError('--complete is for receipts', 'A chain file is written again by `synod export`.');
  const epochs = options.complete === true ? await complete(file, options) : loadEpochs(genesis, options.epochs);
  let facts: Facts;
  if (isChainFile(start)) facts = await verifyChain(file, genesis, epochs);
  else if (isEvidenceFile(start)) facts = verifyEvidenceFile(file, genesis, epochs);
  else facts = (await verifyAnswerFile(file, options, epochs)) ?? verifyReceiptFile(file, genesis, epochs);
  await writeLine(options.json === true ? JSON.stringify({ valid: true, ...facts.fields }) : facts.text);
}

/** [WIRE-42] Replaces the file with the completed receipt. Returns the epochs against which it is now valid. */
async function complete(file: string, options: Options): Promise<EpochChain> {
  const receipt = parseReceipt(readReceipt(file));
  if ('refused' in receipt) throw notProved(file, receipt.refused, receipt.field);
  const network = findNetwork(options);
  return withClient({ network, key: await readerKey(options, network) }, async (client) => {
    const completed = await client.complete(receipt);
    await replaceText(file, `${JSON.stringify(completed)}\n`);
    return client.epochs;
  });
}

const submissionAnswerSchema = z.object({ status: z.literal('committed'), receipts: z.tuple([z.unknown()]) });

/**
 * Returns the file's text. If the file is an answer of `POST /v1/transactions` with one receipt, returns that receipt.
 */
function readReceipt(file: string): string {
  if (statSync(file).size > RECEIPT_CHARS_MAX) throw notProved(file, 'receipt-malformed', 'larger than any receipt');
  const text = readTextFile(file);
  const answer = parseAs(submissionAnswerSchema, text);
  return answer === null ? text : JSON.stringify(answer.receipts[0]);
}

interface Facts {
  readonly text: string;
  readonly fields: Readonly<Record<string, unknown>>;
}

function verifyReceiptFile(file: string, genesis: Genesis, epochs: EpochChain): Facts {
  const text = readReceipt(file);
  const proven = verifyTransactionReceipt(text, { genesis, crypto: native, epochs });
  if ('refused' in proven) throw notProved(file, proven.refused, proven.field);
  const receipt = parseReceipt(text);
  if ('refused' in receipt) throw notProved(file, receipt.refused, receipt.field);
  const { height, index, time, transaction, blockHash } = proven;
  const { view, signatures, epoch } = receipt.certificate;
  const document = epochs.at(asEpoch(epoch))!; // the receipt has been checked by its members
  const signers = namesOf(document.members, signatures);
  const sha256 = toHex(native.sha256(transaction));
  return {
    text: [
      `proved: this transaction of ${transaction.length} bytes, SHA-256 ${sha256},`,
      `  is number ${index} in block ${height} of chain "${genesis.name}" ${toHex(genesis.chainId)},`,
      `  block ${toHex(blockHash)} of ${new Date(time).toISOString()} (its proposer's clock),`,
      proven.trust === 'byzantine'
        ? `  decided in ${epochText(document)}view ${view} by ${quorumText(document, signers)}`
        : `  decided by a majority${epoch === 0 ? '' : ` of epoch ${epoch}`}, says ${signers.join(', ')}: ${TRUSTED}`,
      ...describeRecoveries(epochs, proven.recoveries),
    ].join('\n'),
    fields: {
      kind: 'receipt',
      chainId: toHex(genesis.chainId),
      height,
      index,
      time,
      blockHash: toHex(blockHash),
      transactionSha256: sha256,
      transactionBytes: transaction.length,
      epoch,
      view,
      trust: proven.trust,
      recoveries: proven.recoveries.map(toHex),
      signers,
    },
  };
}

/** Returns null unless the file is a certified answer of an application. */
async function verifyAnswerFile(file: string, options: Options, epochs: EpochChain): Promise<Facts | null> {
  const { genesis, document } = findGenesis(options);
  const text = readReceipt(file);
  const answer = parseAs(certifiedAnswerSchema, text);
  if (answer === null) return null;
  const known = { epochs: epochs.proofs, recoveries: accepting(genesis, options.recovery).recoveries ?? [] };
  const { lines, fields } = await verifyAnswer(answer, genesis, { text, document, known }).catch((error) => {
    throw error instanceof ClientError ? notProved(file, error.code, String(error.details.because ?? '')) : error;
  });
  learnProofs(epochs, answer.epochs.map(bytesOf));
  const recoveries = epochs.recoveriesUpTo(asEpoch(fields.epoch));
  const chainId = toHex(genesis.chainId);
  const signed = `signed by a quorum of epoch ${fields.epoch} of chain "${genesis.name}" ${chainId}`;
  return {
    text: [
      `proved: ${[...lines, signed, ...(fields.trust === 'byzantine' ? [] : [TRUSTED])].join('\n  ')}`,
      ...describeRecoveries(epochs, recoveries),
    ].join('\n'),
    fields: { ...fields, chainId, recoveries: recoveries.map(toHex) },
  };
}

/** [EPO-11] The members of later epochs come out of the blocks themselves, or of the file of epochs. */
async function verifyChain(file: string, genesis: Genesis, epochs: EpochChain): Promise<Facts> {
  let first: number | undefined;
  let height = 0;
  let hash = '';
  let transactions = 0;
  let certificates = 0;
  const everySigner = new Set<string>();
  let last = asEpoch(0);
  for await (const block of readChainFile(file, genesis, epochs)) {
    if ('refused' in block) throw notProved(file, block.refused, block.problem);
    first ??= block.header.height;
    height = block.header.height;
    hash = toHex(block.hash);
    transactions += block.header.transactionCount;
    if (block.certificate === null) continue;
    certificates += 1;
    last = block.header.epoch;
    const members = epochs.at(last)?.members ?? genesis.initial.members;
    for (const name of namesOf(members, block.certificate.signatures)) everySigner.add(name);
  }
  const signers = [...everySigner].sort();
  const trust: Trust = epochs.trustUpTo(last);
  const recoveries = epochs.recoveriesUpTo(last);
  const quorum =
    last === 0
      ? `${quorumsOf(genesis.initial).quorum} of ${genesis.initial.members.length}`
      : `its epoch's members, the last of epoch ${last}`;
  const beginning =
    first === 1 ? 'from the genesis block on' : 'anchored by its own certificates, earlier blocks are not included';
  return {
    text: [
      `proved: blocks ${first} to ${height} of chain "${genesis.name}" ${toHex(genesis.chainId)},`,
      `  ${beginning}; ${transactions} transactions, last block ${hash},`,
      trust === 'crash-fault'
        ? `  decided by a majority, say ${signers.join(', ')}: ${TRUSTED}`
        : `  ${certificates} certificates, each by a quorum of ${quorum}: ${signers.join(', ')}`,
      ...describeRecoveries(epochs, recoveries),
    ].join('\n'),
    fields: {
      kind: 'chain',
      chainId: toHex(genesis.chainId),
      from: first,
      to: height,
      hash,
      transactions,
      certificates,
      epoch: last,
      trust,
      recoveries: recoveries.map(toHex),
      signers,
    },
  };
}

/** [EVD-4] Returns the culprits and their offences, or reports that the file holds only harmless statements. */
function verifyEvidenceFile(file: string, genesis: Genesis, epochs: EpochChain): Facts {
  if (statSync(file).size > EVIDENCE_FILE_BYTES_MAX)
    throw notProved(file, 'witness-file-malformed', 'larger than any evidence file');
  const evidence = readEvidenceFile(readFileSync(file), genesis, native, epochs);
  if ('refused' in evidence) throw notProved(file, evidence.refused, evidence.problem);
  const { pieces, statements } = evidence;
  const lines = pieces.map(({ proven: { culprit, conflict } }) => `  ${culprit.name} ${describeOffence(conflict)}`);
  const kinds = [...new Set(statements.map(({ signed }) => signed.message.kind))].join(', ');
  const beside = statements.length === 0 ? [] : [`beside it: ${statements.length} signed statements (${kinds})`];
  return {
    text: [
      pieces.length === 0
        ? `no evidence against anybody in it, of chain "${genesis.name}" ${toHex(genesis.chainId)}`
        : `proved, of chain "${genesis.name}" ${toHex(genesis.chainId)}, each by signatures of one key:`,
      ...lines,
      ...beside,
    ].join('\n'),
    fields: {
      kind: 'witness',
      chainId: toHex(genesis.chainId),
      evidence: pieces.map(({ proven: { culprit, conflict } }) => ({
        culprit: { replica: culprit.id, name: culprit.name, publicKey: toHex(culprit.publicKey) },
        ...conflict,
        words: describeOffence(conflict),
      })),
      statements: statements.length,
    },
  };
}

const unknownEpoch =
  'It is of an epoch that it does not prove: give --epochs (GET /v1/epochs at the HTTP API of a replica).';
const otherHistory =
  'Do not trust it. It was signed with keys of an epoch that has ended, and is not in the history that ended it.';

const remedies: Readonly<Record<string, string>> = {
  'certificate-epoch': unknownEpoch,
  'evidence-epoch': unknownEpoch,
  'state-uncertified':
    'Do not trust it. If it lacks its epoch proofs, give --epochs. If its epoch has ended, fetch the proof again.',
  'certificate-span': otherHistory,
  'epoch-fork': otherHistory,
  'rules-unknown': 'The chain has switched to rules that this version does not know. Verify with a later version.',
  'recovery-unknown':
    'A quorum of this network had lost its memory, and its operators have recovered it. Ask them for the hash of the recovery, and give it with --recovery.',
  'inclusion-unproven':
    'Its epoch has ended since it was made, and old signatures alone prove nothing. Complete a receipt with --complete --network DIR; export a chain file again.',
};

function notProved(file: string, code: string, detail: string): Complaint {
  return new Complaint({
    refused: code,
    sentence: `not proved: ${file}${detail === '' ? '' : `: ${detail}`}`,
    remedy: remedies[code] ?? 'Do not trust it. Is this the genesis document of the right network?',
  });
}

/** [REC-23] Returns the warnings for a proof that depends on a recovery. */
function describeRecoveries(epochs: EpochChain, recoveries: readonly Hash[]): string[] {
  return epochs.documents.flatMap(({ epoch }) => {
    const end = epochs.endOf(epoch);
    const isMeant = end?.recovery !== undefined && recoveries.includes(end.recovery);
    return isMeant
      ? [
          `  beware: after epoch ${epoch} a quorum had lost its memory. That the history goes on from block ${end.height} is the word of operators: recovery ${toHex(end.recovery)}`,
        ]
      : [];
  });
}

/** [CFT-PR-1] Printed with every proof in crash-fault mode. */
const TRUSTED = 'no proof against a member that lies, because this chain trusts its members';

const namesOf = (members: readonly Member[], signatures: readonly { readonly replica: number }[]): string[] =>
  signatures.map(({ replica }) => members[replica]?.name ?? `#${replica}`);

const epochText = ({ epoch }: EpochDocument): string => (epoch === 0 ? '' : `epoch ${epoch}, `);

function quorumText(document: EpochDocument, signers: readonly string[]): string {
  const { quorum, n } = quorumsOf(document);
  return `${signers.join(', ')} (${signers.length} of ${n} members, a quorum is ${quorum})`;
}
