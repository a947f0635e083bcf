// The part of `verifyProof` for proofs about the log: receipts, blocks, checkpoints, epochs and evidence.
// The verifiers are in protocol/verify/ and in this folder. Each function here calls one, and returns what was proved:
// `text` for people, and `fields` for programs. Each throws the error of not-proved.ts.
//
// The text also names the limits of a proof. Under Paxos and Raft, a proof holds only if no member lies. After a
// recovery, a proof also rests on the operators' choice of where the history went on.

import type * as z from 'zod/mini';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { checkpointQuorum, type OfProtocol, quorumsOf, type Trust } from '../../protocol/base/modes.ts';
import { asEpoch, type Epoch, type Hash, type Member } from '../../protocol/base/types.ts';
import type { Bundle } from '../../protocol/chain/bundle.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { isCertificateStillValid } from '../../protocol/verify/in-force.ts';
import {
  type EpochChain,
  type EpochDocument,
  importCheckpointNote,
  parseReceipt,
  verifyTransactionReceipt,
} from '../../protocol/verify/verify.ts';
import { epochNeeded } from '../../protocol/verify/verify-receipt.ts';
import { type Chunks, readChain } from './chain-file.ts';
import { decodeEpochsFile } from './epochs-file.ts';
import { readEvidenceFile } from './evidence-file.ts';
import { invalidProofError } from './not-proved.ts';
import { describeOffence } from './offences.ts';
import { type blockSchema, verifyServedBlock } from './served-block.ts';

/** All that a verifier trusts. The epochs that a file proves are added to `epochs`. */
export interface Verifier {
  readonly genesis: Genesis;
  readonly epochs: EpochChain;
  /** The SHA-256 of the transaction that the file must be about, in hex. */
  readonly expected: string | undefined;
}

/** True if no transaction is expected, or if one of these bundles holds it. */
const containsTransaction = (bundles: readonly Bundle[], expected: string | undefined): boolean =>
  expected === undefined ||
  bundles.some(({ transactions }) => transactions.some((bytes) => toHex(native.sha256(bytes)) === expected));

/** Returns the facts of a proof that rests on the members of this epoch, and adds the limits of that trust. */
export function withTrustAssumptions<Fields extends { readonly epoch: number }>(
  epoch: Epoch,
  { genesis, epochs }: Verifier,
  lines: readonly string[],
  fields: Fields,
) {
  const trust = epochs.trustUpTo(epoch);
  const recoveries = epochs.recoveriesUpTo(epoch);
  const chainId = toHex(genesis.chainId);

  const chain = `in epoch ${fields.epoch} of chain "${genesis.name}" ${chainId}`;
  const inForce = epoch > fields.epoch ? [`and it still counts in epoch ${epoch}`] : [];
  const clauses = [...lines, chain, ...inForce, ...(trust === 'byzantine' ? [] : [TRUSTED])];
  return {
    text: [`proved: ${clauses.join('\n  ')}`, ...describeRecoveries(epochs, recoveries)].join('\n'),
    fields: { ...fields, chainId, trust, recoveries: recoveries.map(toHex) },
  };
}

export function verifyBlockProof(form: z.output<typeof blockSchema>, verifier: Verifier) {
  const block = verifyServedBlock(form, { ...verifier, isSaved: true });
  if ('refused' in block) throw invalidProofError(block.refused, block.field);
  if (!containsTransaction(block.bundles, verifier.expected)) throw invalidProofError('transaction-other');

  const { epoch, height, time, transactionCount: transactions } = block.header;
  const hash = toHex(block.hash);
  const line = `block ${height} ${hash} with these ${transactions} transactions was decided`;
  const fields = { kind: 'block' as const, epoch, height, time, hash, transactions };
  return withTrustAssumptions(
    asEpoch(Math.max(block.restsOn, epochNeeded(form.certificate))),
    verifier,
    [line],
    fields,
  );
}

export function verifyCheckpointProof(note: string, verifier: Verifier) {
  const { epochs } = verifier;
  const signers = epochs.signersOf(asEpoch(Number(/^epoch (\d{1,15})$/m.exec(note)?.[1] ?? 0)));
  if (signers === undefined) throw invalidProofError('certificate-epoch');

  const signaturesNeeded = (of: OfProtocol & Pick<EpochDocument, 'members'>) =>
    checkpointQuorum(of, quorumsOf(of).quorum);
  const { start, end } = signers.span;
  const checkpoint = importCheckpointNote(note, {
    ...signers,
    span: { start, end: null },
    quorum: signaturesNeeded(signers),
  });
  if ('refused' in checkpoint) throw invalidProofError(checkpoint.refused);
  if (note.split('\n\u2014 ').length - 1 > checkpoint.signatures.length)
    throw invalidProofError('proof-malformed', "a signature line is not a member's");

  const { epoch, height } = checkpoint;
  if (height > (end?.height ?? height) || !isCertificateStillValid(epochs, checkpoint, signaturesNeeded))
    throw invalidProofError('checkpoint-epoch');

  const hash = toHex(checkpoint.hash);
  const logRoot = toHex(checkpoint.logRoot);
  const line = `the log up to block ${height} ${hash} has the root ${logRoot},`;
  return withTrustAssumptions(epochs.last.epoch, verifier, [line], {
    kind: 'checkpoint' as const,
    epoch,
    height,
    hash,
    logRoot,
  });
}

export function verifyEpochsProof(bytes: Bytes, verifier: Verifier) {
  const epochs = decodeEpochsFile(bytes, verifier.genesis, verifier.epochs);
  if ('refused' in epochs) throw invalidProofError(epochs.refused, epochs.problem);
  const { epoch, start } = epochs.last;
  const members = epochs.last.members.map(({ name, publicKey }) => ({ name, publicKey: toHex(publicKey) }));
  const line = `after block ${start.height}, the members were ${members.map(({ name }) => name).join(', ')},`;
  return withTrustAssumptions(epoch, verifier, [line], {
    kind: 'epochs' as const,
    epoch,
    height: start.height,
    members,
  });
}

export function verifyReceiptProof(text: string, { genesis, epochs }: Verifier) {
  const proven = verifyTransactionReceipt(text, { genesis, crypto: native, epochs });
  if ('refused' in proven) throw invalidProofError(proven.refused, proven.field);
  const receipt = parseReceipt(text);
  if ('refused' in receipt) throw invalidProofError(receipt.refused, receipt.field);

  const { height, index, time, transaction, blockHash } = proven;
  const { view, signatures, epoch } = receipt.certificate;
  const document = epochs.at(asEpoch(epoch))!; // the receipt has been checked by its members
  const signers = signerNames(document.members, signatures);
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
      kind: 'receipt' as const,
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

/** [EPO-11] The members of later epochs come out of the blocks themselves, or of the file of epochs. */
export async function verifyChainProof(chunks: Chunks, { genesis, epochs, expected }: Verifier) {
  let first = 0;
  let height = 0;
  let hash = '';
  let transactions = 0;
  let certificates = 0;
  const everySigner = new Set<string>();
  let last = asEpoch(0);
  let isIncluded = false;
  let hasExpected = false;

  for await (const block of readChain(chunks, genesis, epochs)) {
    if ('refused' in block) throw invalidProofError(block.refused, block.problem);
    hasExpected ||= containsTransaction(block.bundles ?? [], expected);
    first ||= block.header.height;
    height = block.header.height;
    hash = toHex(block.hash);
    transactions += block.header.transactionCount;
    if (block.certificate === null) continue;

    certificates += 1;
    last = block.header.epoch;
    isIncluded = block.inclusion !== null || height === epochs.endBlockOf(last)?.height;
    const members = epochs.at(last)?.members ?? genesis.initial.members;
    for (const name of signerNames(members, block.certificate.signatures)) everySigner.add(name);
  }
  if (!hasExpected) throw invalidProofError('transaction-other');

  const signers = [...everySigner].sort();
  const trust: Trust = epochs.trustUpTo(isIncluded ? last : epochs.last.epoch); // PRF-5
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
      kind: 'chain' as const,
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

/** [EVD-4] Returns the culprits and their offences. Harmless statements alone prove nothing. */
export function verifyEvidenceProof(bytes: Bytes, { genesis, epochs }: Verifier) {
  const evidence = readEvidenceFile(bytes, genesis, native, epochs);
  if ('refused' in evidence) throw invalidProofError(evidence.refused, evidence.problem);

  const { pieces, statements } = evidence;
  if (pieces.length === 0) throw invalidProofError('evidence-none');

  const lines = pieces.map(({ proven: { culprit, conflict } }) => `  ${culprit.name} ${describeOffence(conflict)}`);
  const kinds = [...new Set(statements.map(({ signed }) => signed.message.kind))].join(', ');
  const beside = statements.length === 0 ? [] : [`beside it: ${statements.length} signed statements (${kinds})`];

  return {
    text: [
      `proved, of chain "${genesis.name}" ${toHex(genesis.chainId)}, each by signatures of one key:`,
      ...lines,
      ...beside,
    ].join('\n'),
    fields: {
      kind: 'witness' as const,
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

/** [REC-23] Returns the warnings for a proof that depends on a recovery. */
function describeRecoveries(epochs: EpochChain, recoveries: readonly Hash[]): string[] {
  return epochs.documents.flatMap(({ epoch }) => {
    const end = epochs.endBlockOf(epoch);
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

const signerNames = (members: readonly Member[], signatures: readonly { readonly replica: number }[]): string[] =>
  signatures.map(({ replica }) => members[replica]?.name ?? `#${replica}`);

const epochText = ({ epoch }: EpochDocument): string => (epoch === 0 ? '' : `epoch ${epoch}, `);

function quorumText(document: EpochDocument, signers: readonly string[]): string {
  const { quorum, n } = quorumsOf(document);
  return `${signers.join(', ')} (${signers.length} of ${n} members, a quorum is ${quorum})`;
}
