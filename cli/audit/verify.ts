// `synod verify`: checks a proof of any kind against the genesis document, as a light client does.
// client/proofs/verify-proof.ts recognises the kind, verifies the proof, and says what was proved.
//
// The command trusts only the genesis document and the hashes of accepted recoveries. So it never takes the genesis
// document from the current folder by default, which the sender of the file may have filled. Only `--renew` uses the
// network.
//
// Example: an outcome was signed in epoch 0, and `--epochs` shows that one of its three signers has left. The old key
// may have leaked since, so the proof is refused. `--renew` fetches the outcome with the present members' signatures.

import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { z } from 'zod';
import { NO_CLAIM, sharedProofSchema } from '../../client/app-forms.ts';
import { ClientError } from '../../client/errors.ts';
import { withAcceptedRecoveries } from '../../client/genesis.ts';
import { tryParseJsonAs } from '../../client/json.ts';
import { renewProof } from '../../client/proofs/renew-proof.ts';
import { splitSharedProof } from '../../client/proofs/shared-proof.ts';
import { verifyProof } from '../../client/proofs/verify-proof.ts';
import { jsonForDisplay } from '../../crypto/exact-text.ts';
import { readTextFile } from '../../keys/text-file.ts';
import { isProofTooLarge, JSON_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import { replaceTextFile } from '../../storage/files.ts';
import { loadReaderKey, readerCommand, resolveMemberUrl, withClient } from '../shared/clients.ts';
import { loadEpochs } from '../shared/epochs-file.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { readFileChunks, readMagicBytes } from '../shared/input-files.ts';
import { findGenesis, findNetwork, findTrustedGenesis } from '../shared/network.ts';
import { collectValues, type OptionsOf } from '../shared/options.ts';
import { printNotice, writeLine } from '../shared/output.ts';
import { planOutput } from '../shared/output-files.ts';

const define = () =>
  readerCommand('verify')
    .summary('verify a receipt or another proof offline')
    .description(
      'Verify a proof offline, against the genesis file that --network names. The exit code is 3 if the proof is ' +
        'invalid.',
    )
    .argument(
      '<file>',
      'the proof: a receipt from `synod submit --receipt`, blocks from `synod audit export`, a file from `synod ' +
        "audit evidence --out`, a block, a checkpoint, a file of epochs, or a proof of an application's result or state " +
        'from the SDK, the HTTP API or the block explorer',
    )
    .option(
      '--transaction <hash|file>',
      'refuse a proof that is not about this transaction; give its SHA-256 in hex, or a file with its bytes',
    )
    .option('--extract <file>', "verify only the proof inside a node's answer, and save that proof to this new file")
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
        'for several',
      collectValues,
    )
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      `
Take the genesis file from a source that you trust. This command never uses the current folder by default, because
the sender of a proof could have put a false genesis file there.
Keys that were replaced in a reconfiguration may have leaked. If you give --epochs, a proof is valid only while the
keys of enough of its signers are in force. After that, renew it with --renew.

Examples:
  $ synod verify hello.receipt --network net/genesis.json
  $ synod verify hello.receipt --network net/genesis.json --epochs net.epochs
  $ synod verify payment.proof --network net/genesis.json --transaction payment.signed
  $ synod verify hello.receipt --network net --renew
  $ synod verify net.chain --network net/genesis.json --json
  $ synod verify net.witness --network net/genesis.json`,
    );

type Options = OptionsOf<typeof define>;

export const verifyCommand = () => define().action(verifyProofFile);

async function verifyProofFile(file: string, options: Options): Promise<void> {
  const genesis = withAcceptedRecoveries(findTrustedGenesis(options), options.recovery);
  const { extract, transaction: given } = options;
  planOutput('--extract', extract);

  let proof = extract === undefined ? undefined : extractProof(readJsonProofText(file));
  const renewal = options.renew && (await fetchRenewedProof(proof ?? readJsonProofText(file), options));
  proof = renewal?.proof ?? proof;

  const epochs = renewal?.epochs ?? loadEpochs(genesis, options.epochs);
  const transaction = given === undefined || /^[0-9a-f]{64}$/i.test(given) ? given : readFileSync(given);
  const known = { epochs: epochs.proofs, recoveries: genesis.recoveries ?? [], transaction };
  const { text, ...fields } = await verifyOrThrow(
    file,
    proof ?? readFileChunks(file),
    findGenesis(options).document,
    known,
  );

  // Nothing is written before every check has passed.
  if (extract !== undefined) writeFileSync(extract, `${proof}\n`, { flag: 'wx' });
  else if (renewal) await replaceTextFile(file, `${proof}\n`);
  if (extract !== undefined) printNotice(`Believe only ${extract}: the rest of ${file} is not checked.`);
  await writeLine(options.json === true ? jsonForDisplay({ valid: true, ...fields }) : text);
}

/** Returns the text of a file that may be JSON. */
function readJsonProofText(file: string): string {
  const mayBeJson =
    statSync(file).size <= JSON_CHARS_MAX && !/^synod[-/]/.test(Buffer.from(readMagicBytes(file)).toString());
  const text = mayBeJson ? readTextFile(file, JSON_CHARS_MAX) : null;
  if (text === null || isProofTooLarge(text))
    throw usageError('--renew and --extract are for receipts and answers', 'Export or fetch this file again.');
  return text;
}

/** Returns the proof in a node's answer, without the claims that nothing proves. Returns any other text unchanged. */
function extractProof(answer: string): string {
  const shared = tryParseJsonAs(z.object({ sharedProof: sharedProofSchema }), answer);
  if (shared !== null) {
    const { receipts, outcomes } = splitSharedProof(shared.sharedProof);
    return jsonForDisplay(JSON.parse(`{"kind":"submission","receipts":[${receipts}],"outcomes":[${outcomes}]}`));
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

/** Returns what the content of the file proves. Throws a `CommandError` if it proves nothing. */
const verifyOrThrow = (file: string, ...args: Parameters<typeof verifyProof>) =>
  verifyProof(...args).catch((error) => {
    if (!(error instanceof ClientError) || error.code !== 'proof-invalid') throw error;
    const { reason, at, remedy } = error.details;
    const sentence = `not proved: ${file}${at === '' ? '' : `: ${at}`}`;
    throw new CommandError({ refused: String(reason), sentence, remedy: String(remedy) });
  });
