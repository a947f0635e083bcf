// `synod verify`: checks proofs of any kind against the genesis document, as a light client does.
// client/proofs/verify-proof.ts recognises the kind, verifies the proof, and says what was proved.
//
// The command trusts only the genesis document and the hashes of accepted recoveries. So it never takes the genesis
// document from the current folder by default, which the sender of the file may have filled. Only `--renew` uses the
// network. The epochs come from the accepted recoveries' files, from `--epochs` and from the named folder. Without the
// last two, the command says what it has assumed.
//
// Several files share the loaded epochs, and a cache of valid signatures. The epochs that one file proves do not count
// for the next, so each file gets the verdict that it would get alone. verdicts.ts prints those verdicts.
//
// Example: an outcome was signed in epoch 0, and `--epochs` shows that one of its three signers has left. The old key
// may have leaked since, so the proof is refused. `--renew` fetches the outcome with the present members' signatures.

import { existsSync, statSync } from 'node:fs';
import { z } from 'zod';
import { NO_CLAIM, sharedProofSchema } from '../../client/app-forms.ts';
import { ClientError } from '../../client/errors.ts';
import { addEpochProofsInOrder, withAcceptedRecoveries } from '../../client/genesis.ts';
import { tryParseJsonAs } from '../../client/json.ts';
import { throwIfEpochsRefused } from '../../client/ledger/certified-state.ts';
import { renewProof } from '../../client/proofs/renew-proof.ts';
import { parseSavedAnswer, verifyProofOrAnswer } from '../../client/proofs/saved-answer.ts';
import { joinSharedProof } from '../../client/proofs/shared-proof.ts';
import { type ProvenFacts, peekFirstBytes } from '../../client/proofs/verify-proof.ts';
import { readAllUpTo } from '../../client/read-whole.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { jsonForDisplay } from '../../crypto/exact-text.ts';
import { native } from '../../crypto/native.ts';
import { decodeTextFile, tooLargeError } from '../../keys/text-file.ts';
import { isProofTooLarge, JSON_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import { EpochChain, SeenSignatures } from '../../protocol/verify/verify.ts';
import { loadReaderKey, readerCommand, resolveMemberUrl, withClient } from '../shared/clients.ts';
import { listNodeData, loadKnownEpochs } from '../shared/epochs-file.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import {
  decodeTextStrictly,
  InputError,
  parseJsonText,
  readBoundedFile,
  readFileChunks,
} from '../shared/input-files.ts';
import { findNetwork, findTrustedFiles } from '../shared/network.ts';
import type { OptionsOf } from '../shared/options.ts';
import { printNotice, writeJson, writeLine } from '../shared/output.ts';
import { overwriteOption, PRIVATE, planOutput, updateFile } from '../shared/output-files.ts';
import { chainDataMode, JSON_PROOF } from '../shared/proof-file.ts';
import { loadRecoveryProofs } from '../shared/recovery-proofs.ts';
import { decodeSavedTransaction, SAVED_TRANSACTION_BYTES_MAX } from '../shared/saved-transaction.ts';
import { looksLikeHash, parseHash, parseOrThrow } from '../shared/values.ts';
import { printVerdicts, type Verdict } from './verdicts.ts';

/** About 6 MiB. The certificates of the latest 5,000 blocks of four members fit. */
const SEEN_SIGNATURES_MAX = 16_384;

const define = () =>
  readerCommand('verify')
    .summary('verify receipts or other proofs offline')
    .description(
      'On success, the printed facts of each file are true of this network, and no recovery that you have accepted ' +
        'has dropped them. The command works offline, with the genesis file that --network names, and the epochs ' +
        'that the nodes in that folder know. The exit code is 3 if a proof is invalid, or if these files cannot ' +
        'tell. With several files, each gets its own verdict.',
    )
    .argument(
      '<file...>',
      'a proof: a receipt from `synod submit --receipt`, blocks from `synod audit export`, a file from `synod ' +
        "audit evidence --out`, a block, a checkpoint, a file of epochs, or a proof of an application's result or state " +
        "from the SDK, the HTTP API or the block explorer; or a node's whole answer with a proof inside",
    )
    .option(
      '--transaction <hash|file>',
      'refuse a proof that is not about this transaction; give its SHA-256 in hex, a file with its bytes, or ' +
        'the file from `synod ledger send --save`; for one proof only',
    )
    .option(
      '--extract <file>',
      "verify only the proof inside a node's answer, and save that proof to this new file; for one answer only",
    )
    .addOption(overwriteOption(JSON_PROOF))
    .option(
      '--renew',
      'use this if a proof is refused as outdated, because keys were replaced or blocks were patched after it, or ' +
        'if the certificate of a receipt is spoiled; the command then goes online, fetches a proof of the same fact ' +
        'that counts now, and replaces the file with it',
    )
    .option(
      '--recovery <hash>',
      "for this call, trust the disaster recovery with this hash, which the network's operators publish; a proof " +
        'from after a recovery is refused unless you give this option or have run `synod recover accept`; repeat ' +
        'for several; an earlier proof also needs --epochs with that recovery',
      (text: string, before: readonly string[] = []): readonly string[] => [...before, toHex(parseHash(text))],
    )
    .option('--json', 'print JSON; with several files, one line for each')
    .addHelpText(
      'after',
      `
Take the genesis file from a source that you trust. This command never uses the current folder by default, because
the sender of a proof could have put a false genesis file there.
Keys that were replaced in a reconfiguration may have leaked. So a proof is valid only while the keys of enough of
its signers are in force. After that, renew it with --renew. A genesis file alone shows no reconfiguration: add
--epochs, or name a node's folder.

Examples:
  $ synod verify hello.receipt --network net/genesis.json
  $ synod verify answer.json --network net/genesis.json
  $ synod verify hello.receipt --network net/genesis.json --epochs net.epochs
  $ synod verify receipts/*.receipt --network net/genesis.json --json
  $ synod verify payment.proof --network net/genesis.json --transaction payment.bin
  $ synod verify hello.receipt --network net --renew
  $ synod verify net.chain --network net/genesis.json --json
  $ synod verify net.witness --network net/genesis.json`,
    );

type Options = OptionsOf<typeof define>;

export const verifyCommand = () => define().action(verifyFiles);

/** The text of a proof, or the stream of a binary one. */
type ProofContent = string | AsyncIterable<Bytes>;

type TrustedFiles = ReturnType<typeof findTrustedFiles>;

/** All that the files of one call are verified against. */
interface Basis {
  readonly trusted: TrustedFiles;
  readonly epochs: EpochChain;
  /** False if no file and no node could have shown a reconfiguration. */
  readonly knowsEpochs: boolean;
  /** Present with `--renew`. Returns a proof of the same fact that counts now. */
  readonly renew?: (proof: string) => Promise<string>;
}

/** The options that are about one file. */
interface SingleFileOptions {
  readonly transaction?: string | Bytes | undefined;
  readonly extracted?: ReturnType<typeof planOutput>;
}

async function verifyFiles(files: readonly string[], options: Options): Promise<void> {
  const found = findTrustedFiles(options);
  const trusted = { ...found, genesis: withAcceptedRecoveries(found.genesis, options.recovery) };
  if (files.length === 1) return verifyOneFile(files[0]!, trusted, options);

  for (const name of ['transaction', 'extract'] as const)
    if (options[name] !== undefined)
      throw usageError(
        `--${name} is for one file, but ${files.length} files are given`,
        'Run the command once for each file.',
      );

  process.exitCode = await withBasis(trusted, options, (basis) => {
    const verifyFile = async (file: string): Promise<Verdict> => {
      if (options.renew) requireRegularFile(file);
      return withProof(file, (proof) => verifyAndSave(file, proof, basis, {}));
    };
    return printVerdicts(files, verifyFile, options);
  });
}

async function verifyOneFile(file: string, trusted: TrustedFiles, options: Options): Promise<void> {
  const transaction = options.transaction === undefined ? undefined : readExpectedTransaction(options.transaction);
  const extracted = planOutput('--extract', options.extract, { kind: JSON_PROOF, overwrite: options.overwrite });
  if (options.renew && extracted === undefined) requireRegularFile(file);

  const { fields, lines } = await withProof(file, (content) => {
    // A mistake in the file shows before the command asks for a passphrase or goes online.
    const proof = extracted === undefined ? content : extractProof(file, requireJsonProof(content));
    if (options.renew) requireRenewable(file, proof);
    return withBasis(trusted, options, (basis) => verifyAndSave(file, proof, basis, { transaction, extracted }));
  });
  await (options.json ? writeJson({ valid: true, ...fields }) : writeLine(lines));
}

function requireRegularFile(file: string): void {
  if (!statSync(file).isFile())
    throw usageError(`--renew cannot replace ${file}, which is not a regular file`, 'Add --extract NEW-FILE.');
}

/** Runs `work` with the epochs of the local files, or with `--renew` with those of the running network. */
async function withBasis<T>(trusted: TrustedFiles, options: Options, work: (basis: Basis) => Promise<T>): Promise<T> {
  if (!options.renew) return work(loadOfflineBasis(trusted, options));

  const localNetwork = findNetwork(options);
  const network = { ...localNetwork, genesis: withAcceptedRecoveries(localNetwork.genesis, options.recovery) };
  const key = await loadReaderKey(options, network);
  return withClient({ network, key }, (client) => {
    const { epochs } = client;
    const renew = (proof: string): Promise<string> => {
      const known = { epochs: epochs.proofs, recoveries: network.genesis.recoveries ?? [] };
      const urls = epochs.last.members
        .flatMap((member) => resolveMemberUrl(member, network.replicas, epochs) ?? [])
        .map((url) => ({ url, key }));
      return renewProof(proof, { genesis: network.document, urls, client, ...known });
    };
    return work({ trusted, epochs, knowsEpochs: true, renew });
  });
}

function loadOfflineBasis(trusted: TrustedFiles, options: Options): Basis {
  const { genesis } = trusted;
  const loaded = loadKnownEpochs(genesis, trusted, options.epochs, loadRecoveryProofs(trusted.genesisFile, genesis));

  // With the cache, a certificate that many receipts share is verified once.
  const epochs = new EpochChain({ genesis, crypto: native, seen: new SeenSignatures(SEEN_SIGNATURES_MAX) });
  throwIfEpochsRefused(addEpochProofsInOrder(epochs, loaded.epochs.proofs));

  // A node that has never seen a reconfiguration has no file of epochs.
  const knowsEpochs = loaded.epochsFile !== undefined || listNodeData(trusted).some(({ logDir }) => existsSync(logDir));
  return { trusted, epochs, knowsEpochs };
}

/** Returns what a proof shows, or throws. Saves the proof if it was extracted or renewed. */
async function verifyAndSave(
  file: string,
  given: ProofContent,
  { trusted, epochs, knowsEpochs, renew }: Basis,
  { transaction, extracted }: SingleFileOptions,
): Promise<Verdict> {
  const proof = renew === undefined ? given : await renew(requireRenewable(file, given));
  const known = { epochs, recoveries: trusted.genesis.recoveries ?? [], transaction };
  const facts = await verifyProofOrAnswer(proof, trusted.document, known).catch((error) =>
    throwNotProved(file, proof, error),
  );

  // Nothing is written before every check has passed.
  if (extracted !== undefined) {
    // An epoch that only the proof shows may have issuers.
    const mayBeClosed = latestEpochOf(facts) > epochs.last.epoch || (statSync(file).mode & 0o044) === 0;
    await extracted.write(`${proof}\n`, mayBeClosed ? PRIVATE : chainDataMode(epochs));
    printNotice(`Believe only ${extracted.path}: the rest of ${file} is not checked.`);
  } else if (renew !== undefined) await updateFile(file, `${proof}\n`);

  // Evidence never becomes outdated.
  const assumedEpoch =
    knowsEpochs || facts.kind === 'witness' ? undefined : Math.max(latestEpochOf(facts), epochs.last.epoch);
  const { text, ...fields } = facts;
  return {
    fields: { ...fields, assumedEpoch },
    lines: [...text.split('\n'), ...(assumedEpoch === undefined ? [] : describeAssumption(assumedEpoch))],
  };
}

const describeAssumption = (epoch: number): string[] => [
  `assumed: the keys of epoch ${epoch} are still in force, because no later epoch was given`,
  "  retired keys can forge a proof; to rule that out, give --epochs, or a node's folder with --network",
];

function latestEpochOf(facts: ProvenFacts): number {
  if (facts.kind === 'submission') return facts.parts.reduce((latest, { epoch }) => Math.max(latest, epoch), 0);
  return 'epoch' in facts ? facts.epoch : 0;
}

/**
 * Returns the SHA-256 in hex, or the transaction in the file. A saved payment never stands for its own hex digits,
 * because anybody could have those ordered, and show that receipt for the payment.
 */
function readExpectedTransaction(text: string): string | Bytes {
  if (looksLikeHash(text)) return toHex(parseOrThrow('--transaction', text, parseHash));
  const content = readBoundedFile(text, SAVED_TRANSACTION_BYTES_MAX);
  return decodeSavedTransaction(content) ?? content;
}

/** Runs `work` with the proof in a file. Then closes the file, which a refusal may have left half read. */
async function withProof<T>(file: string, work: (proof: ProofContent) => Promise<T>): Promise<T> {
  const content = readFileChunks(file);
  try {
    return await work(await readProof(file, content).catch(throwAsMalformed(file)));
  } finally {
    await content.return(undefined);
  }
}

/** Returns a binary proof as a stream, and any other proof as text. Reads a pipe only once. @throws InputError */
async function readProof(file: string, content: AsyncIterable<Bytes>): Promise<ProofContent> {
  const [start, chunks] = await peekFirstBytes(content);
  const startText = decodeTextFile(start.subarray(0, 1024));
  if (startText.startsWith('synod-v1:')) return chunks;

  // A binary file of another kind may be huge, and its start is enough to refuse it.
  if (startText.includes('\0')) return decodeTextStrictly(start, file);
  const bytes = statSync(file).size > JSON_CHARS_MAX ? null : await readAllUpTo(chunks, JSON_CHARS_MAX);
  if (bytes === null) throw tooLargeError(file, JSON_CHARS_MAX);
  return decodeTextStrictly(bytes, file);
}

const isCheckpoint = (text: string): boolean => text.startsWith('synod/');

function requireJsonProof(proof: ProofContent): string {
  if (typeof proof === 'string' && !isCheckpoint(proof) && !isProofTooLarge(proof)) return proof;
  throw usageError('--renew and --extract are for receipts and answers', 'Export or fetch this file again.');
}

function requireRenewable(file: string, proof: ProofContent): string {
  const text = requireJsonProof(proof);
  if (parseSavedAnswer(text) === null) return text;
  throw usageError(`--renew cannot replace ${file}, which has more than a proof`, 'Add --extract NEW-FILE.');
}

/** Returns the proof in a node's answer, without the claims that nothing proves. Returns any other text unchanged. */
function extractProof(file: string, answer: string): string {
  const shared = tryParseJsonAs(z.object({ sharedProof: sharedProofSchema }), answer);
  try {
    if (shared !== null) return jsonForDisplay(parseJsonText(joinSharedProof(shared.sharedProof), 'the shared proof'));
  } catch (error) {
    throwNotProved(file, answer, error);
  }

  const named = z.looseObject({ kind: z.string() });
  const proof = tryParseJsonAs(z.object({ proof: named }), answer)?.proof ?? tryParseJsonAs(named, answer);
  return proof ? jsonForDisplay({ ...proof, fresh: undefined, ...(proof.kind === 'state' && NO_CLAIM) }) : answer;
}

/** Throws the reason why the file proves nothing. For bad JSON, the reason has the line and the column. */
function throwNotProved(file: string, proof: ProofContent, error: unknown): never {
  if (!(error instanceof ClientError) || error.code !== 'proof-invalid') throw error;
  const { reason, problem, remedy } = error.details;

  if (reason === 'proof-malformed' && typeof proof === 'string' && !isCheckpoint(proof) && !isProofTooLarge(proof))
    try {
      parseJsonText(proof, file);
    } catch (inputError) {
      throwAsMalformed(file)(inputError);
    }

  const sentence = `not proved: ${file}: ${problem}`;
  throw new CommandError({ refused: String(reason), sentence, remedy: String(remedy) });
}

/** Returns a function that throws an error of the reader with the exit code of an invalid proof. */
const throwAsMalformed =
  (file: string) =>
  (error: unknown): never => {
    if (!(error instanceof InputError)) throw error;
    throw new CommandError({
      refused: 'proof-malformed',
      sentence: `not proved: ${file}: ${error.problem}`,
      remedy: 'The file is damaged, or is not a proof. Get it again, as synod wrote it.',
    });
  };
