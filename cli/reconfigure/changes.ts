// `synod change list`: lists every epoch change of a network, with its time and the operators who
// signed it.
//
// The list is computed from epoch proofs that are verified here, starting from the genesis document. So a replica
// cannot invent or alter a change. It can withhold the newest ones, so the longest chain of proofs among all sources is
// used.

import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { summarizePendingChange } from '../../daemon/inspect/reports/network-overview.ts';
import { assert } from '../../protocol/base/assert.ts';
import { decodeHeader } from '../../protocol/chain/block.ts';
import { recoveryIn } from '../../protocol/epoch/control.ts';
import { decodeControl, decodeEpochProof, type EpochChain } from '../../protocol/verify/verify.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { networkCommand, readNetwork } from '../shared/network.ts';
import { printNotice, writeJson, writeLine } from '../shared/output.ts';
import { fetchEpochsFromAll, longestEpochChain } from '../shared/replica-epochs.ts';
import type { EpochOptions } from './control.ts';

export function changesCommand() {
  return networkCommand('list')
    .summary('list the past reconfigurations of the network')
    .description('List the past reconfigurations of the network: what changed, when, and which operators signed.')
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      `
Every change is verified, starting from the genesis file. A replica cannot invent a change, but it can withhold the
newest ones, so ask several replicas.

Examples:
  $ synod change list --network net
  $ synod change list --network genesis.json --epochs data/epochs --json`,
    )
    .action(listChanges);
}

async function listChanges(options: EpochOptions): Promise<void> {
  const history = decodeChangeHistory(await fetchEpochsOrThrow(options));
  if (options.json === true) return writeJson(history);
  if (history.length === 0) return writeLine('no changes since the genesis document');

  for (const { epoch, height, time, recovery, words, signed, unsigned } of history) {
    await writeLine(`epoch ${epoch}, height ${height}, ${recovery ? 'after ' : ''}${new Date(time).toJSON()}`);
    for (const line of words) await writeLine(`  ${line}`);
    await writeLine(`  signed by ${signed.join(', ')}${unsigned.length > 0 ? `; not by ${unsigned.join(', ')}` : ''}`);
  }
}

async function fetchEpochsOrThrow(options: EpochOptions): Promise<EpochChain> {
  const { genesis, epochs, epochsFile, endpoints } = readNetwork(options);
  const fetched = await fetchEpochsFromAll(
    endpoints.filter(({ api }) => api !== null),
    genesis,
  );

  if (epochsFile === undefined && endpoints.length === 0)
    throw usageError('a genesis file holds no changes', 'Give --replica http://HOST:PORT, or --epochs FILE.');
  const missing = fetched.filter((each) => each === null).length;
  if (epochsFile === undefined && missing === fetched.length)
    throw new CommandError({
      code: 'unreachable',
      sentence: 'no replica gives valid epoch proofs',
      remedy: "Start a replica, or give a replica's data/epochs with --epochs.",
    });

  if (missing > 0) printNotice(`no valid answer from ${missing} of ${fetched.length} replicas`);
  return longestEpochChain(epochs, fetched);
}

/** The signers are named as in the epoch that their change ended. */
function decodeChangeHistory({ proofs, documents }: EpochChain) {
  return proofs.map((bytes, index) => {
    const proof = decodeEpochProof(native.sha256, bytes);
    assert(!('refused' in proof), 'a verified proof decodes');
    const control = decodeControl(native.sha256, proof.control);
    assert(!('refused' in control), 'a verified change decodes');
    // The epoch chain has verified the header, and that the change ends this epoch.
    const { height, time } = decodeHeader(proof.headerBytes)!;
    const { epoch, words, signed, unsigned } = summarizePendingChange('file', control, documents[index]!)!;
    const recovery = recoveryIn(control.body) !== null;
    return { epoch, height, time, recovery, digest: toHex(control.digest), words, signed, unsigned };
  });
}
