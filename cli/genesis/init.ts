// `synod init`: writes all files of a new network in one step: the genesis document, and each member's config and keys.
// shared/network-files.ts shows the layout.
//
// All keys are made on this machine, so its user could sign for every member. That suits tests and a network with one
// owner. Organisations that do not trust each other use `synod genesis` (genesis.ts) instead.

import { statSync } from 'node:fs';
import { relative, resolve } from 'node:path';
import { Command, Option } from 'commander';
import { toHex } from '../../crypto/bytes.ts';
import { isByzantine, membersMin, quorumsOf } from '../../protocol/base/modes.ts';
import { isLoopback } from '../shared/addresses.ts';
import { allowHttpConfigOption } from '../shared/config-edits.ts';
import { driverArgumentOption, testGenesisDriverSettings } from '../shared/driver-trial.ts';
import { usageError } from '../shared/errors.ts';
import { resolvePublicKey } from '../shared/key-files.ts';
import {
  createNetwork,
  planLocalReplicas,
  planRemoteReplicas,
  requireEmptyDirectory,
} from '../shared/network-files.ts';
import {
  formatUrlHost,
  issuerOption,
  type OptionsOf,
  paramOption,
  parseHostList,
  protocolOption,
  replicaCountOf,
  replicasHelp,
} from '../shared/options.ts';
import { commandLine, writeLine } from '../shared/output.ts';
import { readOrPromptPassphrase } from '../shared/passphrase.ts';
import { findFreePortRange } from '../shared/ports.ts';
import { integerParser, parseOrThrow } from '../shared/values.ts';
import {
  appOption,
  appSettingsOption,
  loadDriverParameters,
  requireIssuerForDriver,
  resolveGenesisApp,
} from './app-option.ts';
import { openOption, requireIssuerOrOpen } from './open-option.ts';

const define = () =>
  new Command('init')
    .summary('create the keys, configs and genesis file of a new network')
    .description(
      'On success, the directory holds a new network that is ready to start, and other hosts get no access that ' +
        'you have not allowed. It has the genesis file, and a directory with config and key for each replica. ' +
        'This command starts nothing and copies nothing to other hosts. All keys are made on this machine. If the ' +
        'members do not trust each other, use `synod genesis` instead.',
    )
    .argument('<dir>', 'write the files into this new or empty directory')
    .addOption(protocolOption())
    .option('--replicas <n>', replicasHelp('if all are to run on this machine'), integerParser(3, 128))
    .option('--name <name>', 'the name of the network', 'local')
    .option('--host <host>', 'the address on which the replicas listen, if all run on this machine', '127.0.0.1')
    .option(
      '--base-port <port>',
      'the replicas use consecutive ports from this one on, two for each replica (default: any free ports)',
      integerParser(1, 65_000),
    )
    .addOption(
      new Option(
        '--hosts <list>',
        'write configs for replicas on separate hosts; give one host:port or name=host:port for each replica, ' +
          'separated by commas; peers and clients connect to that port, and the HTTP API is on 127.0.0.1, 1000 ports ' +
          'higher',
      )
        .argParser(parseHostList)
        .conflicts(['replicas', 'host', 'basePort']),
    )
    .option(
      '--passphrase-file <file>',
      'encrypt the keys with the passphrase in the first line of this file (default: SYNOD_PASSPHRASE, or else ' +
        'ask on the terminal)',
    )
    .addOption(new Option('--unencrypted', 'store the keys without a passphrase').conflicts('passphraseFile'))
    .addOption(paramOption())
    .addOption(issuerOption())
    .addOption(openOption())
    .addOption(allowHttpConfigOption())
    .addOption(appOption())
    .addOption(appSettingsOption())
    .addOption(driverArgumentOption())
    .addHelpText(
      'after',
      `
Examples:
  $ synod init net --unencrypted
  $ synod init net --unencrypted --protocol multi-paxos --replicas 3
  $ synod init net --hosts north=10.0.0.1:7000,south=10.0.0.2:7000,east=10.0.0.3:7000,west=10.0.0.4:7000 \\
      --name harbour --issuer issuer.key --passphrase-file passphrase.txt`,
    );

type Options = OptionsOf<typeof define>;

export const initCommand = () => define().action(initNetwork);

async function initNetwork(directory: string, options: Options): Promise<void> {
  const { hosts, host, protocol } = options;
  const count = replicaCountOf(options);
  if (hosts !== undefined && hosts.length < membersMin(protocol))
    throw usageError(`--hosts names ${hosts.length} replicas, ${protocol} needs at least ${membersMin(protocol)}`);
  if (hosts !== undefined || !isLoopback(host)) requireIssuerForDriver(options, options.issuer);
  requireIssuerOrOpen(hosts?.map((each) => each.host) ?? [host], options);

  const issuers = options.issuer?.map((key) => toHex(resolvePublicKey(key)));
  const parameters = parseParameters(options.param ?? []);
  await requireEmptyDirectory(resolve(directory));

  const app = await resolveGenesisApp(options);
  await testGenesisDriverSettings(app, options.appOption);

  const replicas =
    hosts !== undefined
      ? planRemoteReplicas(hosts)
      : planLocalReplicas(count, host, options.basePort ?? (await findFreePortRange(host, 2 * count)));

  const passphrase = await readInitPassphrase(options);
  const { passphraseFile } = options;
  // On other hosts the path differs, and a pipe is gone by the first start.
  const isFileReusable = hosts === undefined && passphraseFile !== undefined && statSync(passphraseFile).isFile();
  const { genesis, configs, clientKey, operators } = await createNetwork({
    directory,
    name: options.name,
    protocol,
    replicas,
    parameters: { ...(await loadDriverParameters(options)), ...parameters },
    issuers,
    app,
    passphrase,
    passphraseFile: isFileReusable ? passphraseFile : null,
    consent: options,
    remedies: { allowHttp: 'Use --hosts, which keeps the HTTP API on loopback' },
  });

  const { n, f, quorum } = quorumsOf(genesis.initial);
  const tolerated = isByzantine(protocol)
    ? `tolerates ${f} faulty`
    : `tolerates ${f} silent; its members are trusted not to lie`;
  await writeLine(
    `chain ${toHex(genesis.chainId)} "${genesis.name}": ${protocol}, ${n} replicas, quorum ${quorum}, ${tolerated}`,
  );

  for (const [index, config] of configs.entries()) {
    const replica = replicas[index];
    if (replica === undefined) continue;
    await writeLine(
      `  ${relative('.', config)}  ${replica.url}  http://${formatUrlHost(replica.http.host)}:${replica.http.port}`,
    );
  }
  await writeLine(`  ${relative('.', clientKey)}  the key of a first client`);
  await writeLine(`  ${relative('.', operators)}  the operators' keys: a quorum of them can change the network`);
  await writeLine(
    `all keys are ${passphrase === null ? 'kept without a passphrase' : 'encrypted under the passphrase'}`,
  );

  const withApp = options.app === undefined ? [] : ['--app', options.app];
  const runAll = commandLine`synod dev --network ${directory} ${withApp}`;
  const runOne = commandLine`synod start CONFIG ${withApp}`;
  if (app !== undefined) await writeLine(`every replica needs the application ${app.name}, with the code ${app.code}`);
  await writeLine(
    hosts === undefined
      ? `next: ${runAll}, or one \`${runOne}\` per replica`
      : "next: copy each replica's directory to its own host, and run `synod start config.json` there; give each operator its key, to be kept offline",
  );
}

async function readInitPassphrase({ unencrypted, passphraseFile }: Options): Promise<string | null> {
  if (unencrypted === true) return null;
  const passphrase = await readOrPromptPassphrase({ file: passphraseFile, purpose: 'the new keys', isNew: true });
  if (passphrase !== undefined) return passphrase;
  throw usageError(
    'the new keys need a passphrase',
    'Give --passphrase-file FILE, set SYNOD_PASSPHRASE, or use --unencrypted (for tests on one machine).',
  );
}

/** Parses the values of `--param`. The genesis schema checks their names and ranges later. */
export function parseParameters(params: readonly string[]): Record<string, number> {
  return Object.fromEntries(
    params.map((param) => {
      const [, name, value = ''] = /^([A-Za-z]+)=(\d.*)$/.exec(param) ?? [];
      if (name === undefined) throw usageError(`--param ${param}: name=number is required, such as viewTimeoutMs=1000`);
      return [name, parseOrThrow(`--param ${name}`, value, integerParser(0))];
    }),
  );
}
