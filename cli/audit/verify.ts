// `synod verify`: checks a proof of any kind against the genesis document, as a light client does.
// client/proofs/verify-proof.ts recognises the kind, verifies the proof, and says what was proved.
//
// The command trusts only the genesis document and the hashes of accepted recoveries. So it never takes the genesis
// document from the current folder by default, which the sender of the file may have filled. Only `--renew` uses the
// network. The epochs come from `--epochs` and from the named folder. If neither has any, the command says what it has
// assumed.
//
// Example: an outcome was signed in epoch 0, and `--epochs` shows that one of its three signers has left. The old key
// may have leaked since, so the proof is refused. `--renew` fetches the outcome with the present members' signatures.

import { existsSync, statSync } from 'node:fs';
import { z } from 'zod';
import { NO_CLAIM, sharedProofSchema } from '../../client/app-forms.ts';
import { ClientError } from '../../client/errors.ts';
import { withAcceptedRecoveries } from '../../client/genesis.ts';
import { tryParseJsonAs } from '../../client/json.ts';
import { renewProof } from '../../client/proofs/renew-proof.ts';
import { splitSharedProof } from '../../client/proofs/shared-proof.ts';
import { type ProvenFacts, peekFirstBytes, verifyProof } from '../../client/proofs/verify-proof.ts';
import { readAllUpTo } from '../../client/read-whole.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { jsonForDisplay } from '../../crypto/exact-text.ts';
import { decodeTextFile, tooLargeError } from '../../keys/text-file.ts';
import { isProofTooLarge, JSON_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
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
import { decodeSavedTransaction, SAVED_TRANSACTION_BYTES_MAX } from '../shared/saved-transaction.ts';
import { looksLikeHash, parseHash, parseOrThrow } from '../shared/values.ts';

const define = () =>
  readerCommand('verify')
    .summary('verify a receipt or another proof offline')
    .description(
      'Verify a proof offline, against the genesis file that --network names, and the epochs that the nodes in ' +
        'that folder know. The exit code is 3 if the proof is invalid.',
    )
    .argument(
      '<file>',
      'the proof: a receipt from `synod submit --receipt`, blocks from `synod audit export`, a file from `synod ' +
        "audit evidence --out`, a block, a checkpoint, a file of epochs, or a proof of an application's result or state " +
        'from the SDK, the HTTP API or the block explorer',
    )
    .option(
      '--transaction <hash|file>',
      'refuse a proof that is not about this transaction; give its SHA-256 in hex, a file with its bytes, or ' +
        'the file from `synod ledger send --save`',
    )
    .option('--extract <file>', "verify only the proof inside a node's answer, and save that proof to this new file")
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
        'for several; only --epochs with that recovery rules out an earlier proof that the recovery has dropped',
      (text: string, before: readonly string[] = []): readonly string[] => [...before, toHex(parseHash(text))],
    )
    .option('--json', 'print JSON')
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
  $ synod verify hello.receipt --network net/genesis.json --epochs net.epochs
  $ synod verify payment.proof --network net/genesis.json --transaction payment.bin
  $ synod verify hello.receipt --network net --renew
  $ synod verify net.chain --network net/genesis.json --json
  $ synod verify net.witness --network net/genesis.json`,
    );

type Options = OptionsOf<typeof define>;

export const verifyCommand = () => define().action(verifyProofFile);

/** The text of a proof, or the stream of a binary one. */
type ProofContent = string | AsyncIterable<Bytes>;

async function verifyProofFile(file: string, options: Options): Promise<void> {
  const trusted = findTrustedFiles(options);
  const genesis = withAcceptedRecoveries(trusted.genesis, options.recovery);
  const transaction = options.transaction === undefined ? undefined : readExpectedTransaction(options.transaction);
  const extracted = planOutput('--extract', options.extract, { kind: JSON_PROOF, overwrite: options.overwrite });
  if (options.renew && extracted === undefined && !statSync(file).isFile())
    throw usageError(`--renew cannot replace ${file}, which is not a regular file`, 'Add --extract NEW-FILE.');

  let proof = await readProof(file).catch(throwAsMalformed(file));
  if (extracted !== undefined) proof = extractProof(requireJsonProof(proof));
  const renewal = options.renew && (await fetchRenewedProof(requireJsonProof(proof), options));
  proof = renewal?.proof ?? proof;

  const local = renewal ? undefined : loadKnownEpochs(genesis, trusted, options.epochs);
  const { epochs } = renewal ?? local!;
  const known = { epochs: epochs.proofs, recoveries: genesis.recoveries ?? [], transaction };
  const facts = await verifyProof(proof, trusted.document, known).catch((error) => throwNotProved(file, proof, error));

  // Nothing is written before every check has passed.
  if (extracted !== undefined) {
    // An epoch that only the proof shows may have issuers.
    const mayBeClosed = latestEpochOf(facts) > epochs.last.epoch || (statSync(file).mode & 0o044) === 0;
    await extracted.write(`${proof}\n`, mayBeClosed ? PRIVATE : chainDataMode(epochs));
    printNotice(`Believe only ${extracted.path}: the rest of ${file} is not checked.`);
  } else if (renewal) await updateFile(file, `${proof}\n`);

  // A node that has never seen a reconfiguration has no file of epochs. Evidence never becomes outdated.
  const knowsEpochs =
    local === undefined ||
    local.epochsFile !== undefined ||
    listNodeData(trusted).some(({ logDir }) => existsSync(logDir));
  const assumedEpoch = knowsEpochs || facts.kind === 'witness' ? undefined : latestEpochOf(facts);

  const { text, ...fields } = facts;
  if (options.json) return writeJson({ valid: true, ...fields, assumedEpoch });
  const proved = text.split('\n');
  await writeLine([...proved, ...(assumedEpoch === undefined ? [] : describeAssumption(assumedEpoch))]);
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

/** Returns a binary proof as a stream, and any other proof as text. Reads a pipe only once. @throws InputError */
async function readProof(file: string): Promise<ProofContent> {
  const [start, chunks] = await peekFirstBytes(readFileChunks(file));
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

/** Returns the proof in a node's answer, without the claims that nothing proves. Returns any other text unchanged. */
function extractProof(answer: string): string {
  const shared = tryParseJsonAs(z.object({ sharedProof: sharedProofSchema }), answer);
  if (shared !== null) {
    const { receipts, outcomes } = splitSharedProof(shared.sharedProof);
    const submission = `{"kind":"submission","receipts":[${receipts}],"outcomes":[${outcomes}]}`;
    return jsonForDisplay(parseJsonText(submission, 'the shared proof'));
  }

  const named = z.looseObject({ kind: z.string() });
  const proof = tryParseJsonAs(z.object({ proof: named }), answer)?.proof ?? tryParseJsonAs(named, answer);
  return proof ? jsonForDisplay({ ...proof, fresh: undefined, ...(proof.kind === 'state' && NO_CLAIM) }) : answer;
}

/** Returns a renewed proof of the same fact, and the epochs in which that proof must be valid. */
async function fetchRenewedProof(text: string, options: Options) {
  const localNetwork = findNetwork(options);
  const network = { ...localNetwork, genesis: withAcceptedRecoveries(localNetwork.genesis, options.recovery) };
  const key = await loadReaderKey(options, network);
  return withClient({ network, key }, async (client) => {
    const { epochs } = client;
    const known = { epochs: epochs.proofs, recoveries: network.genesis.recoveries ?? [] };
    const urls = epochs.last.members
      .flatMap((member) => resolveMemberUrl(member, network.replicas, epochs) ?? [])
      .map((url) => ({ url, key }));
    return { epochs, proof: await renewProof(text, { genesis: network.document, urls, client, ...known }) };
  });
}

/** Throws the reason why the file proves nothing. For bad JSON, the reason has the line and the column. */
function throwNotProved(file: string, proof: ProofContent, error: unknown): never {
  if (!(error instanceof ClientError) || error.code !== 'proof-invalid') throw error;
  const { reason, at, remedy } = error.details;

  if (reason === 'proof-malformed' && typeof proof === 'string' && !isCheckpoint(proof) && !isProofTooLarge(proof))
    try {
      parseJsonText(proof, file);
    } catch (inputError) {
      throwAsMalformed(file)(inputError);
    }

  const sentence = `not proved: ${file}${at === '' ? '' : `: ${at}`}`;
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
