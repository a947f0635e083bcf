// `synod audit forks`: finds out which members are to blame for a fork or for other equivocation. This is the main file
// of its folder.
//
// PBFT cannot prevent a fork if more than f members lie. But two quorums share at least f+1 members, so a fork leaves
// signatures that contradict each other. This command collects such signatures offline:
//   1. Verify every input against the genesis document: chain files (export.ts) and evidence files (evidence.ts). One
//      invalid file ends the audit.
//   2. Read the chain files side by side, and find the lowest height at which they differ (forks.ts).
//   3. Give the certificates and signed messages to `Audit` of protocol/verify/, which pairs the contradictions.
//   4. Print the culprits. With `--out`, write the proofs to a file that anybody can check with `synod verify`.
//
// A member is named only for signatures of its own key. So the files may come from the suspects themselves, and no file
// can frame an honest member. The result is one of four:
//   clean     Nothing is proved against anybody. Exit code 0.
//   guilty    Members are named; after a fork, at least f+1. Exit code 5.
//   too-few   The chains fork, but these files name fewer than f+1. The output says which files would help.
//             Exit code 6.
//   unknown   Nothing is proved, but blocks are missing between the files, so they may be of two histories. Exit code 6.
//
// Example: of four members, node-0, node-1 and node-2 have committed block A at height 7 in view 0. node-0, node-1 and
// node-3 have committed block B at the same height and view. node-0 and node-1 have signed both, and are named. If B
// were of a later view, the audit would also need the new-view messages in between.

import { statSync } from 'node:fs';
import {
  EVIDENCE_FILE_BYTES_MAX,
  type EvidenceFile,
  type EvidenceFileProblem,
  encodeProvenEvidenceFile,
  isEvidenceFile,
  readEvidenceFile,
} from '../../client/proofs/evidence-file.ts';
import { CHECK_GENESIS, invalidProofError } from '../../client/proofs/not-proved.ts';
import { describeOffence } from '../../client/proofs/offences.ts';
import { peekFirstBytes } from '../../client/proofs/verify-proof.ts';
import { readAllUpTo } from '../../client/read-whole.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { isByzantine } from '../../protocol/base/modes.ts';
import { asEpoch } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { Audit, type AuditReport, type Branch, type Fork, type Need } from '../../protocol/verify/audit.ts';
import { decodeEpochProof, EpochChain, verifyEvidence } from '../../protocol/verify/verify.ts';
import { isChainFile } from '../shared/chain-file.ts';
import { listEpochsFiles, loadEpochs } from '../shared/epochs-file.ts';
import { CommandError, EXIT, usageError } from '../shared/errors.ts';
import { readFileChunks } from '../shared/input-files.ts';
import { findTrustedFiles, offlineCommand } from '../shared/network.ts';
import type { OptionsOf } from '../shared/options.ts';
import { printNotice, writeJson, writeLine } from '../shared/output.ts';
import { type OutputFile, overwriteOption, planOutput } from '../shared/output-files.ts';
import { chainDataMode, EVIDENCE_FILE } from '../shared/proof-file.ts';
import { loadRecoveryProofs, recoveryProofsFile } from '../shared/recovery-proofs.ts';
import {
  type ComparedChains,
  compareChainFiles,
  findForkAboveEpochEnd,
  findForkInEpochProofs,
  findGapsBelowEpochEnds,
  findGapsBetweenFiles,
  findRunsPastEpochEnds,
  type MissingBlocks,
  type OpenedFile,
  type Source,
} from './forks.ts';

const define = () =>
  offlineCommand('forks')
    .summary('find a fork, and name the members that caused it')
    .description(
      'On success, the given chains are parts of one history, and the files prove nothing against any member. ' +
        'The command compares the exported chains and the evidence of several replicas offline. After a fork, it ' +
        'names the members that signed conflicting messages. This works only for pbft networks.',
    )
    .argument(
      '<files...>',
      "files of several replicas: from `synod audit export`, from `synod audit evidence --out`, or copied from a node's " +
        'folder data/evidence',
    )
    .option(
      '--epochs <file>',
      "a file with the proofs of all reconfigurations (a node's data/epochs); the audit also looks for blocks " +
        'that contradict these proofs, or those of the nodes in the folder of --network; files copied from ' +
        'data/evidence of a reconfigured network need one of the two',
    )
    .option(
      '--out <file>',
      'save the proofs against the guilty members to this new file, which anybody can check with `synod verify`',
    )
    .addOption(overwriteOption(EVIDENCE_FILE))
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      `
Take the genesis file from a source that you trust. This command never uses the current folder by default.
A member is named as it was called at the time of its offence.

Exit codes:
  0  Nothing is proved against any member.
  3  A file is invalid, or no file shows a recovery that you have accepted.
  5  Members are proved guilty. After a fork, these are at least f+1: more than the network tolerates.
  6  These files are not enough to tell whether the chains fork, or to name f+1 members for a fork.

Examples:
  $ synod audit forks north.chain south.chain --network genesis.json
  $ synod audit forks *.chain *.witness --network genesis.json --out guilty.witness --json`,
    );

type Options = OptionsOf<typeof define>;

export const forksCommand = () => define().action(auditForks);

async function auditForks(files: readonly string[], options: Options): Promise<void> {
  const trusted = findTrustedFiles(options);
  const { genesis } = trusted;
  if (!isByzantine(genesis.initial.protocol))
    throw usageError(
      `${genesis.name}: the members of a ${genesis.initial.protocol} chain are trusted`,
      'There are no signed votes to check: audit is for pbft chains.',
    );
  const out = planOutput('--out', options.out, { kind: EVIDENCE_FILE, overwrite: options.overwrite });

  const chains: OpenedFile[] = [];
  const opened: OpenedEvidenceFile[] = [];
  for (const file of files) {
    const [start, chunks] = await peekFirstBytes(readFileChunks(file));
    if (isChainFile(start)) chains.push({ file, chunks });
    else if (isEvidenceFile(start)) opened.push(await openEvidenceFile({ file, chunks }, genesis));
    else throw invalidInputError(file, 'audit-file-unknown', 'neither a chain file nor an evidence file');
  }

  // Each file of epochs is a source of its own, because two of them may show the fork.
  const known = listEpochsFiles(trusted, options.epochs).map((file) => ({ file, epochs: loadEpochs(genesis, file) }));
  const recovered = loadRecoveryProofs(trusted.genesisFile, genesis);
  if (recovered !== undefined) known.push({ file: recoveryProofsFile(trusted.genesisFile), epochs: recovered });
  const others: Source[] = [...opened, ...known];
  const read = await compareChainFiles(chains, genesis, others);
  if ('refused' in read) throw invalidInputError(read.file, read.refused, read.problem);

  const sources: Source[] = [...read.epochs, ...others];
  const verifiedFiles = opened.map((evidence) => verifyAgainstAnySource(evidence, genesis, sources));

  const auditor = new Audit({ genesis, crypto: native, epochs: longestEpochsAmong(genesis, sources) });
  for (const { epochs } of sources)
    for (const certificate of epochEndCertificates(epochs)) auditor.addCertificate(certificate, epochs);
  for (const { pieces, statements, epochs } of verifiedFiles) {
    for (const { bytes, proven } of pieces) auditor.addEvidence(bytes, proven, epochs);
    for (const { signed } of statements) auditor.addStatement(signed, epochs);
  }
  for (const { certificate, epochs } of read.certificates) auditor.addCertificate(certificate, epochs);
  for (const { epochs, runs } of read.epochs)
    for (const { certificates } of runs.all)
      for (const certificate of certificates) auditor.addCertificate(certificate, epochs);
  for (const { continuation, epochs } of findRunsPastEpochEnds(sources, read.epochs))
    auditor.addContinuation(continuation, epochs);

  const fork = lowerFork(read.fork ?? findForkInEpochProofs(sources), findForkAboveEpochEnd(sources, read.epochs));
  const found = auditor.report(fork);
  const gaps = fork === null ? listGaps(sources, read.epochs) : [];
  const comparison = { ...read, fork, gaps };

  // [REC-50] Evidence holds in every history, but a recovery may have dropped the blocks of a chain file.
  const lacksRecovery = sources.every(({ epochs }) => epochs.missingRecoveries.length > 0);
  if (found.verdict === 'clean' && chains[0] !== undefined && lacksRecovery) throw missingRecoveryError(chains[0].file);
  const report: Result = found.verdict === 'clean' && gaps.length > 0 ? { ...found, verdict: 'unknown' } : found;

  if (out !== undefined) await writeProofs(out, genesis, report);
  await (options.json ? writeJson(auditToJson(comparison, report)) : writeLine(describeAudit(comparison, report)));
  process.exitCode = { clean: EXIT.ok, guilty: EXIT.guilty, 'too-few': EXIT.tooFew, unknown: EXIT.tooFew }[
    report.verdict
  ];
}

type Result = Omit<AuditReport, 'verdict'> & { readonly verdict: AuditReport['verdict'] | 'unknown' };

/** Returns the blocks without which a chain file cannot be compared with the end of its epoch, or with another file. */
function listGaps(sources: readonly Source[], files: ComparedChains['epochs']): MissingBlocks[] {
  const belowEnds = findGapsBelowEpochEnds(sources, files);
  return belowEnds.length > 0 ? belowEnds : findGapsBetweenFiles(files);
}

function missingRecoveryError(file: string): CommandError {
  const { problem, remedy } = invalidProofError('recovery-missing').details;
  const sentence = `not proved: ${file}: ${problem}`;
  return new CommandError({ refused: 'recovery-missing', sentence, remedy: String(remedy) });
}

/** Returns the longest epoch chain among the sources. */
const longestEpochsAmong = (genesis: Genesis, sources: readonly Source[]): EpochChain =>
  sources.reduce(
    (best, { epochs }) => (epochs.last.epoch > best.last.epoch ? epochs : best),
    new EpochChain({ genesis, crypto: native }),
  );

/** The commit certificates of the last blocks of all epochs that have ended. */
function epochEndCertificates({ proofs }: EpochChain): Certificate[] {
  return proofs.flatMap((bytes) => {
    const proof = decodeEpochProof(native.sha256, bytes);
    return 'refused' in proof ? [] : [proof.certificate]; // verified proofs always decode
  });
}

const lowerFork = (a: Fork | null, b: Fork | null): Fork | null =>
  a === null || (b !== null && b.height < a.height) ? b : a;

interface OpenedEvidenceFile extends Source {
  readonly bytes: Bytes;
  readonly evidence: EvidenceFile | EvidenceFileProblem;
}

/** Verifies a file against its own epoch proofs. */
async function openEvidenceFile({ file, chunks }: OpenedFile, genesis: Genesis): Promise<OpenedEvidenceFile> {
  const bytes =
    statSync(file).size > EVIDENCE_FILE_BYTES_MAX ? null : await readAllUpTo(chunks, EVIDENCE_FILE_BYTES_MAX);
  if (bytes === null) throw invalidInputError(file, 'witness-file-malformed', 'larger than any evidence file');
  const epochs = new EpochChain({ genesis, crypto: native });
  return { file, bytes, epochs, evidence: readEvidenceFile(bytes, genesis, native, epochs) };
}

/**
 * The files in a node's data/evidence have no epoch proofs. Such a file is valid if another source proves its epochs.
 */
function verifyAgainstAnySource(
  { file, bytes, epochs, evidence }: OpenedEvidenceFile,
  genesis: Genesis,
  sources: readonly Source[],
): EvidenceFile & { readonly epochs: EpochChain } {
  if (!('refused' in evidence)) return { ...evidence, epochs };

  if (epochs.proofs.length === 0)
    for (const other of sources) {
      const again = readEvidenceFile(bytes, genesis, native, other.epochs);
      if (!('refused' in again)) return { ...again, epochs: other.epochs };
    }
  throw invalidInputError(file, evidence.refused, evidence.problem);
}

/**
 * Writes a self-contained evidence file. If two histories have different members, uses the history that proves most.
 */
async function writeProofs(out: OutputFile, genesis: Genesis, { culprits }: Result): Promise<void> {
  const all = culprits.flatMap(({ proofs }) => proofs.map(({ piece }) => piece));
  if (all.length === 0) return printNotice(`${out.path}: not written, because nothing is proved`);

  const piecesValidIn = (epochs: EpochChain | undefined) =>
    all.filter((piece) => !('refused' in verifyEvidence(piece, { genesis, crypto: native, epochs })));
  const chains = [...new Set(culprits.map(({ epochs }) => epochs))];
  const [{ epochs, pieces } = { epochs: undefined, pieces: all }] = chains
    .map((each) => ({ epochs: each, pieces: piecesValidIn(each) }))
    .sort((a, b) => b.pieces.length - a.pieces.length);
  if (pieces.length < all.length)
    printNotice(
      `${out.path}: without ${all.length - pieces.length} proofs against members of another history: audit its files alone`,
    );

  const records = pieces.map((bytes) => ({ sort: 'evidence' as const, bytes }));
  const proof = { epochs: epochs ?? new EpochChain({ genesis, crypto: native }), crypto: native };
  await out.write(encodeProvenEvidenceFile(genesis, records, proof), chainDataMode(proof.epochs));
}

function invalidInputError(file: string, code: string, detail: string): CommandError {
  return new CommandError({
    refused: code,
    sentence: `not proved: ${file}: ${detail}`,
    remedy: `Leave this file out, or fetch it again. ${CHECK_GENESIS}`,
  });
}

// ---- the output -----------------------------------------------------------------------------------------------------

function signersOf({ certificates, epochs }: Branch): string[] {
  const { epoch = asEpoch(0), signatures = [] } = certificates[0] ?? {}; // never empty
  const members = epochs?.at(epoch)?.members ?? [];
  return signatures.map(({ replica }) => members[replica]?.name ?? `#${replica}`);
}

type ChainComparison = Pick<ComparedChains, 'files' | 'fork'> & { readonly gaps: readonly MissingBlocks[] };

function describeAudit(
  { files, fork, gaps }: ChainComparison,
  { epoch, n, culprits, verdict, f, needs }: Result,
): string[] {
  const lines: string[] = files.map(({ file, from, to }) => `${file}: blocks ${from} to ${to} hold`);

  if (fork !== null) {
    lines.push(`the chains fork at height ${fork.height}${epoch === 0 ? '' : `, in epoch ${epoch}`}:`);
    for (const branch of fork.branches) {
      const certificate = branch.certificates[0]!; // never empty
      const at = certificate.height === fork.height ? '' : ` at height ${certificate.height}`;
      const isEnd = certificate.height < fork.height;
      const by = signersOf(branch).join(', ');
      lines.push(`  block ${toHex(branch.hash)} in ${branch.sources.join(', ')}`);
      const what = isEnd ? `builds on the end of epoch ${epoch}, decided` : 'decided';
      lines.push(`    ${what}${at} in view ${certificate.view} by ${by}`);
    }
  } else if (files.length > 1) lines.push('where they overlap they are one chain');

  if (culprits.length > 0) lines.push('guilty, each by signatures of its own key:');
  for (const { epoch: when, member, proofs } of culprits) {
    const [first, ...more] = proofs;
    const besides = more.length === 0 ? '' : `, and ${more.length} more`;
    // Show the key, because the member may have had a different one in another epoch.
    const whose = when === 0 ? '' : ` (epoch ${when}, key ${toHex(member.publicKey)})`;
    if (first !== undefined) lines.push(`  ${member.name}${whose} ${describeOffence(first.conflict)}${besides}`);
  }

  if (verdict === 'clean') lines.push('nothing is proved against anybody');
  else if (verdict === 'unknown') lines.push('these files cannot tell whether the chains fork:');
  else if (fork !== null) {
    const count = `${culprits.filter((each) => each.epoch === epoch).length} of ${n} members`;
    lines.push(
      verdict === 'guilty'
        ? `${count} are named; f is ${f}, and a fork takes at least ${f + 1}`
        : `${count} can be named; a fork takes at least ${f + 1}. To name them:`,
    );
  }

  for (const need of needs) lines.push(`  ${describeMissingInput(need)}`);
  for (const { file, from, to } of gaps)
    lines.push(
      `${file} may be of another history than the other files: to compare them, give a chain file that holds the blocks ${from} to ${to}`,
    );
  return lines;
}

function describeMissingInput(need: Need): string {
  const { from, to } = need;
  if (need.what === 'blocks')
    return `only certificates show where the histories diverge: give chain files that hold the blocks ${from} to ${to}, of both`;

  const { given } = need;
  const views = from === to ? `view ${to}` : `views ${from} to ${to}`;
  const why = `the signers of the earlier commit had to show it when asking for a later view: give the new-views of ${views}, as every replica keeps them (\`synod audit evidence --out\`)`;
  if (given.length === 0) return why;
  const isAll = given.length === to - from + 1;
  return `${why}; at hand: ${given.join(', ')}${isAll ? ', which do not lead to the later block: ask replicas that hold it for theirs' : ''}`;
}

function auditToJson({ files, fork, gaps }: ChainComparison, { epoch, culprits, verdict, f, needs }: Result) {
  return {
    verdict,
    epoch,
    f,
    files,
    fork: fork && {
      height: fork.height,
      branches: fork.branches.map((branch) => ({
        sources: branch.sources,
        hash: toHex(branch.hash),
        view: branch.certificates[0]?.view,
        certifiedAt: branch.certificates[0]?.height,
        signers: signersOf(branch),
      })),
    },
    culprits: culprits.map(({ epoch: when, member, proofs }) => ({
      epoch: when,
      replica: member.id,
      name: member.name,
      publicKey: toHex(member.publicKey),
      proofs: proofs.map(({ conflict, piece }) => ({
        ...conflict,
        words: describeOffence(conflict),
        evidence: toHex(piece),
      })),
    })),
    needs: [...needs, ...gaps],
  };
}
