// `synod changes`: lists every change of the network with its time and signers, from verified epoch proofs.

import { Command, Option } from 'commander';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { loadGenesis } from '../../daemon/config.ts';
import { changeOf } from '../../inspect/reports/picture.ts';
import { assert } from '../../protocol/base/assert.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import { recoveryIn } from '../../protocol/epoch/control.ts';
import { decodeControl, decodeEpochProof, type EpochChain } from '../../protocol/verify/verify.ts';
import { httpOption } from '../shared/endpoints.ts';
import { loadEpochs } from '../shared/epochs-file.ts';
import { Complaint, orComplain, usageError } from '../shared/errors.ts';
import { epochsPath, findNetwork, genesisPath } from '../shared/network.ts';
import { note, writeLine } from '../shared/output.ts';
import { longestOf } from '../shared/replica-http.ts';
import type { EpochOptions } from './control.ts';
import { askEpochs } from './standings.ts';

export function changesCommand(): Command {
  return new Command('changes')
    .description('list the changes of the network: what, when, and who signed')
    .option('--network <dir>', 'directory that `synod init` wrote; its replicas are asked')
    .addOption(new Option('--genesis <file>', 'genesis.json, with --http or --epochs').conflicts('network'))
    .addOption(httpOption())
    .option('--epochs <file>', "a file of epoch proofs, such as a replica's data/epochs")
    .option('--json', 'for programs')
    .addHelpText(
      'after',
      `
Every change is verified from the genesis document. A replica can withhold the newest changes, so ask several.

Examples:
  $ synod changes --network net
  $ synod changes --genesis genesis.json --epochs data/epochs --json`,
    )
    .action(changes);
}

async function changes(options: EpochOptions): Promise<void> {
  const history = historyOf(await epochsOf(options));
  if (options.json === true) return writeLine(JSON.stringify(history));
  if (history.length === 0) return writeLine('no changes since the genesis document');
  for (const { epoch, height, time, recovery, words, signed, unsigned } of history) {
    await writeLine(`epoch ${epoch}, height ${height}, ${recovery ? 'after ' : ''}${new Date(time).toJSON()}`);
    for (const line of words) await writeLine(`  ${line}`);
    await writeLine(`  signed by ${signed.join(', ')}${unsigned.length > 0 ? `; not by ${unsigned.join(', ')}` : ''}`);
  }
}

async function epochsOf(options: EpochOptions): Promise<EpochChain> {
  const { network, http = [] } = options;
  const epochs = epochsPath(options);
  if (network === undefined && (options.genesis === undefined || (epochs === undefined && http.length === 0)))
    throw usageError('which network?', 'Give --network DIR, or --genesis FILE with --http URL or --epochs FILE.');
  const { genesis } = orComplain(loadGenesis(native, genesisPath(options)));
  const replicas = network === undefined ? [] : findNetwork({ network }).replicas.filter((each) => each.http !== null);
  const told = await askEpochs([...replicas, ...http.map((url) => ({ name: null, http: url }))], genesis);
  const missing = told.filter((each) => each === null).length;
  if (epochs === undefined && missing === told.length)
    throw new Complaint({
      code: 'unreachable',
      sentence: 'no replica gives valid epoch proofs',
      remedy: "Start a replica, or give a replica's data/epochs with --epochs.",
    });
  if (missing > 0) note(`no valid answer from ${missing} of ${told.length} replicas`);
  return longestOf(loadEpochs(genesis, epochs), told);
}

/** [OPS-5] The signers are named as in the epoch that their change ended. */
function historyOf({ proofs, documents }: EpochChain) {
  return proofs.map((bytes, index) => {
    const proof = decodeEpochProof(bytes);
    assert(!('refused' in proof), 'a verified proof decodes');
    const control = decodeControl(native.sha256, proof.control);
    assert(!('refused' in control), 'a verified change decodes');
    // The epoch chain has verified the header, and that the change ends this epoch.
    const { height, time } = decodeHeader(proof.headerBytes)!;
    const { epoch, words, signed, unsigned } = changeOf('file', control, documents[index]!)!;
    const recovery = recoveryIn(control.body) !== null;
    return { epoch, height, time, recovery, digest: toHex(control.digest), words, signed, unsigned };
  });
}
