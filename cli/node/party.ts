// `synod node party`: shows and completes a node's record of the issuers (shared/party-record.ts).
//
// Nodes do not send party files to each other. A founder gets the record with the genesis file, and each later file
// comes with `add`. `renew` writes a new party file for a running member, whose old file is outdated or names no issuer.
// All three commands work offline, by the epochs that the folder proves.

import { dirname, join } from 'node:path';
import { Command } from 'commander';
import { toHex } from '../../crypto/bytes.ts';
import { hasNodeEverRun } from '../../daemon/node/node-keys.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import { usageError } from '../shared/errors.ts';
import { openKeyFile, resolvePublicKey } from '../shared/key-files.ts';
import {
  announceDefaultTarget,
  locateNetworkFiles,
  nodeArgument,
  offlineCommand,
  readNetwork,
} from '../shared/network.ts';
import { loadNodeFiles } from '../shared/node-files.ts';
import { type OptionsOf, passphraseFileOption } from '../shared/options.ts';
import { commandLine, printNotice, writeJson, writeLine } from '../shared/output.ts';
import { updateFile } from '../shared/output-files.ts';
import { describeSigningStep, encodeNewPartyFile, PARTY_FILE } from '../shared/party-files.ts';
import {
  describeIssuerOwner,
  keepPartyFiles,
  matchIssuers,
  membershipOf,
  namesIssuer,
  partyRecordPathOf,
  readKeptPartyFiles,
  readPartyFiles,
} from '../shared/party-record.ts';
import { loadNodeEpochs } from '../shared/quorum-check.ts';

export function partyCommand(): Command {
  return new Command('party')
    .summary('keep the party files, which tell whose issuer is whose')
    .description(
      'List, add and renew the signed party files that a node keeps beside its genesis file. The chain holds only ' +
        "the issuers' keys, so these files tell which party each issuer belongs to.",
    )
    .addHelpText('after', '\nExamples:\n  $ synod node party list --network /var/lib/synod')
    .addCommand(defineList().action(listIssuers))
    .addCommand(defineAdd().action(addPartyFiles))
    .addCommand(defineRenew().action(renewPartyFile));
}

const recordCommand = (name: string) =>
  offlineCommand(name).option(
    '--epochs <file>',
    "with only a genesis file: the proofs of all reconfigurations, such as a node's file data/epochs",
  );

const defineList = () =>
  recordCommand('list')
    .summary('print each issuer with its party')
    .description('Print each issuer of the last known epoch, with the party whose signed file names it.')
    .option('--json', 'print JSON');

async function listIssuers(options: OptionsOf<typeof defineList>): Promise<void> {
  const { documents, last } = readNetwork(options).epochs;
  const issuers = matchIssuers(documents, readKeptPartyFiles(locateNetworkFiles(options).genesisFile));
  if (options.json) return writeJson({ epoch: last.epoch, issuers });

  await writeLine(issuers.length === 0 ? `epoch ${last.epoch} has no issuers` : `the issuers of epoch ${last.epoch}:`);
  for (const match of issuers) await writeLine(`  ${match.issuer}  ${describeIssuerOwner(match)}`);
}

const defineAdd = () =>
  recordCommand('add')
    .summary('keep further signed party files')
    .description(
      "On success, this node keeps the verified party files, and knows each firm's issuer while the firm is a " +
        "member. No kept file is replaced, and a file counts only with a member's keys. So the files may come from " +
        'anybody, and the node may be running.',
    )
    .argument('<files...>', 'signed party files, or the genesis.parties.json of another node');

async function addPartyFiles(paths: readonly string[], options: OptionsOf<typeof defineAdd>): Promise<void> {
  const files = paths.flatMap(readPartyFiles);
  if (!files.some(namesIssuer))
    throw usageError(
      `${paths.join(', ')}: no party file names an issuer, so there is nothing to keep`,
      'If the party has an issuer, ask it for a new file from `synod node party renew`.',
    );

  announceDefaultTarget(options);
  const { documents, last } = readNetwork(options).epochs;
  const { genesisFile } = locateNetworkFiles(options);
  await keepPartyFiles(genesisFile, files);

  for (const { party } of files.filter(namesIssuer))
    if (membershipOf(party, documents) !== 'current')
      printNotice(`a file of ${party.name} does not count in epoch ${last.epoch}, which has no member with its keys`);
  await writeLine(`kept in ${partyRecordPathOf(genesisFile)}`);
  await listIssuers(options);
}

const defineRenew = () =>
  new Command('renew')
    .summary('write a new party.json for a running member')
    .description(
      "On success, the member's directory has a new party.json, with its present keys and address, and this issuer. " +
        'The replica key signs it here, and your other keys with `synod genesis sign`. Nothing changes on the chain.',
    )
    .addArgument(nodeArgument())
    .requiredOption('--issuer <key>', "the public key of your party's issuer, in hex or as a file .pub")
    .addOption(passphraseFileOption());

async function renewPartyFile(node: string | undefined, options: OptionsOf<typeof defineRenew>): Promise<void> {
  const issuer = toHex(resolvePublicKey(options.issuer));
  announceDefaultTarget({ network: node });
  const files = await loadNodeFiles(node);
  const { config, keys } = files;
  // With two files of one replica key, an assembler could show the other founders the outdated one.
  if (!hasNodeEverRun(config))
    throw usageError(
      `${config.member} has not started in this directory`,
      'Start the node first. Before a founding, make a new directory with `synod keys generate --party`.',
    );

  const { epoch, members } = loadNodeEpochs(files).last;
  const member = members.find(({ name }) => name === config.member);
  const key = member && keys.find(({ owner }) => toHex(owner.publicKey) === toHex(member.publicKey));
  if (member === undefined || key === undefined)
    throw usageError(
      `this node does not have the key of a member ${config.member} in epoch ${epoch}`,
      'Run this at your member. A new party gets its file from `synod genesis join --operator KEY --issuer KEY`.',
    );

  const { name, operatorKey } = member;
  const address = usableAddress(member.address);
  if (operatorKey === undefined || address === undefined)
    throw usageError(
      `a party needs an operator key and an address, and ${name} lacks one in epoch ${epoch}`,
      'Set it with `synod change member operator` or `synod change member address`.',
    );

  const secret = await openKeyFile(key.path, options.passphraseFile ?? config.passphraseFile ?? undefined);
  const directory = dirname(config.file);
  const file = join(directory, PARTY_FILE);
  await updateFile(file, encodeNewPartyFile(secret, { name, operatorKey: toHex(operatorKey), address, issuer }));
  await writeLine(describeSigningStep(file));
  await writeLine(commandLine`then, at every party and here: synod node party add FILE --network ${directory}`);
}
