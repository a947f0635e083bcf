// `synod verify`: checks a proof of any kind against the genesis document, as a light client does.
// client/proofs/verify-proof.ts recognises the kind, verifies the proof, and says what was proved.
//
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

import { statSync } from 'node:fs';
import { ClientError } from '../../client/errors.ts';
import { accepting } from '../../client/genesis.ts';
import { verifyProof } from '../../client/proofs/verify-proof.ts';
import { visibleJson } from '../../crypto/exact-text.ts';
import { readTextFile } from '../../keys/text-file.ts';
import { type EpochChain, parseReceipt } from '../../protocol/verify/verify.ts';
import { RECEIPT_CHARS_MAX } from '../../protocol/verify/verify-receipt.ts';
import { replaceText } from '../../storage/files.ts';
import { chunksOf } from '../shared/chain-file.ts';
import { readerCommand, readerKey, withClient } from '../shared/clients.ts';
import { loadEpochs } from '../shared/epochs-file.ts';
import { Complaint, usageError } from '../shared/errors.ts';
import { findGenesis, findNetwork, findTrustedGenesis } from '../shared/network.ts';
import { collected, type OptionsOf } from '../shared/options.ts';
import { writeLine } from '../shared/output.ts';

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
  const epochs = options.complete === true ? await complete(file, options) : loadEpochs(genesis, options.epochs);
  const known = { epochs: epochs.proofs, recoveries: genesis.recoveries ?? [] };
  const { text, ...fields } = await verifyProof(chunksOf(file), findGenesis(options).document, known).catch((error) => {
    if (!(error instanceof ClientError) || error.code !== 'proof-invalid') throw error;
    const { reason, at, remedy } = error.details;
    const sentence = `not proved: ${file}${at === '' ? '' : `: ${at}`}`;
    throw new Complaint({ refused: String(reason), sentence, remedy: String(remedy) });
  });
  await writeLine(options.json === true ? visibleJson({ valid: true, ...fields }) : text);
}

/** [WIRE-42] Replaces the file with the completed receipt. Returns the epochs against which it is now valid. */
async function complete(file: string, options: Options): Promise<EpochChain> {
  const receipt = parseReceipt(statSync(file).size > RECEIPT_CHARS_MAX ? '' : readTextFile(file));
  if ('refused' in receipt)
    throw usageError('--complete is for receipts', 'A chain file is written again by `synod export`.');
  const network = findNetwork(options);
  return withClient({ network, key: await readerKey(options, network) }, async (client) => {
    const completed = await client.complete(receipt);
    await replaceText(file, `${JSON.stringify(completed)}\n`);
    return client.epochs;
  });
}
