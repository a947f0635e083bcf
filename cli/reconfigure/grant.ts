// `synod grant`: edits the allowlist of a permissioned network (a "permissioned chain"). An issuer is a key that the
// epoch names for this purpose, and a grant is its permission for one client key to write.
//
// A grant or a revocation is a transaction that the issuer signs. With `--out` it is only written to a file, so the
// issuer's key can stay offline; anybody can submit the file. Each such transaction needs a higher serial number than
// the issuer's last one, so an old file cannot undo a later revocation. A grant expires by the time in the blocks, and
// not by the clock of this host.
//
// A transaction names one client (GRANT-4). For several clients, such as a ledger and its observer, the command opens
// the issuer's key once, and signs one transaction for each, with consecutive serial numbers. submit-grants.ts
// submits them, and checks their effect.

import { Command, Option } from 'commander';
import { z } from 'zod';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { formatDuration } from '../../daemon/inspect/why/words.ts';
import { Authority } from '../../keys/authority.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { type Grant, type GrantChange, grantChangeIn, NO_END, SHARE_MAX } from '../../protocol/chain/grant.ts';
import { hexBytes } from '../shared/control-file.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { fromCheckedHex, readJsonFile, tryReadJsonFile } from '../shared/input-files.ts';
import { openSigningKey, resolvePublicKey, signWithOption } from '../shared/key-files.ts';
import { announceDefaultTarget, findEndpoints, findNetwork, networkCommand, readNetwork } from '../shared/network.ts';
import { collectValues, type OptionsOf, passphraseFileOption, timeoutOption } from '../shared/options.ts';
import { formatTable, printNotice, writeJson, writeLine } from '../shared/output.ts';
import { type OutputKind, overwriteOption, PUBLIC, planOutput } from '../shared/output-files.ts';
import { dropUnrecoveredEndpoints, fetchEpochsFromAll } from '../shared/replica-epochs.ts';
import { fetchGrants } from '../shared/replica-http.ts';
import { integerParser, parseFutureTime } from '../shared/values.ts';
import { surveyCurrentEpoch } from './control.ts';
import { fetchGrantView, findGrantApis, isRevocation, type SignedGrant } from './grant-views.ts';
import { parseName } from './member.ts';
import {
  type DropOptions,
  describeExpiry,
  describeGrant,
  fetchChainHead,
  requireSoundGrants,
  submitGrants,
  TOKENS_STAY,
} from './submit-grants.ts';

const CLIENTS_MAX = 32;
/** Room for the transactions of that many clients. */
const FILE_BYTES_MAX = 1 << 14;

/** The file has no readable field. Another field is refused, because the issuer has not signed it. */
const fileSchema = z.strictObject({ grant: z.union([hexBytes, z.array(hexBytes).min(1).max(CLIENTS_MAX)]) });

const GRANT_FILE: OutputKind = {
  name: 'a grant file',
  matches: (path) => tryReadJsonFile(path, fileSchema, FILE_BYTES_MAX) !== undefined,
};

const define = (name: string) =>
  networkCommand(name).addOption(timeoutOption('how long to wait for the replicas', '30s'));

const defineSigning = (name: string) =>
  define(name)
    .argument('<clients...>', `each client's key file, or its public key in hex; at most ${CLIENTS_MAX}`)
    .requiredOption('--key <file>', "the issuer's key file, which signs this change of the allowlist")
    .addOption(passphraseFileOption())
    .addOption(signWithOption())
    .option(
      '--serial <number>',
      'a sequence number that prevents replays; it must be higher than the last one that this issuer used, ' +
        'and each further client takes the next number (default: the current time in milliseconds)',
      integerParser(1),
    )
    .option(
      '--out <file>',
      'do not submit: write the signed change to this new file, for `synod grant submit`; this works offline',
    )
    .addOption(overwriteOption(GRANT_FILE));

const dropEndOption = () => new Option('--drop-end', 'let a grant without an end replace one that has an end');
const dropNameOption = () => new Option('--drop-name', 'let a grant without a name replace one that has a name');

const defineAdd = () =>
  defineSigning('add')
    .summary('put clients on the allowlist')
    .description(
      'On success, these clients may submit transactions and read blocks, or with --out, the file has their signed ' +
        "grants. A new grant replaces this issuer's present one, with its --name, --share and --until. If a node shows " +
        'that a name or an end would be lost, the command refuses.',
    )
    .option(
      '--name <name>',
      "who holds the key, such as east-shop for the member east's shop; up to 32 of a-z, 0-9 and -; for several " +
        'clients, give one name for each, in their order',
      collectValues,
    )
    .option(
      '--share <weight>',
      `the client's weight, from 1 to ${SHARE_MAX}: a busy replica divides its capacity among clients in ` +
        'proportion to their weights',
      integerParser(1, SHARE_MAX),
      10,
    )
    .option(
      '--until <date>',
      'the entry expires at this time, such as 2040-01-31 or 2040-01-31T12:00Z (default: never)',
      parseFutureTime,
    )
    .addOption(dropEndOption().conflicts('until'))
    .addOption(dropNameOption().conflicts('name'));

type SubmitOptions = OptionsOf<typeof define>;
type SignOptions = OptionsOf<typeof defineSigning> & Partial<OptionsOf<typeof defineAdd>>;

export function grantCommand() {
  const grant = new Command('grant')
    .summary('manage the allowlist of clients of a permissioned network')
    .description(
      'Manage the allowlist of clients of a permissioned network. An entry of the list is a ' +
        'grant. An issuer signs each grant; issuers are the keys that `--issuer` named in the genesis file, or ' +
        '`synod change param issuers` later.',
    )
    .addHelpText(
      'after',
      `
Examples:
  $ synod grant add net/client.key --key issuer.key --network net
  $ synod grant add shop.key --name east-shop audit.key --name east-audit --key issuer.key --network net
  $ synod grant revoke net/client.key --key issuer.key --network net/genesis.json --out revoke.json
  $ synod grant submit revoke.json --network net
  $ synod grant list --network net`,
    );

  const revoke = defineSigning('revoke')
    .summary('remove clients from the allowlist')
    .description(
      'On success, each client had a grant of this issuer and has lost it, or with --out, the file has the signed ' +
        'revocations. A revocation is always submitted, but the command fails unless a node has shown the grant, so ' +
        "run it in a running node's folder. It names any other issuer that still grants the key. It ends no token: a " +
        'token still reads until `synod node token revoke`.',
    );
  const send = define('submit')
    .summary('submit an allowlist change that was signed offline')
    .description(
      'On success, the grants or revocations in this file are in effect, also if an earlier run has submitted them. ' +
        'This needs no key, and makes the checks of `synod grant add` and `synod grant revoke`.',
    )
    .argument('<file>', 'the file that `synod grant add` or `synod grant revoke` wrote with --out')
    .addOption(dropEndOption())
    .addOption(dropNameOption());
  const show = define('list')
    .summary('list the issuers and the clients on the allowlist')
    .description('List the issuers, and the clients that each has put on the allowlist.')
    .option('--json', 'print JSON');

  return grant
    .addCommand(defineAdd().action(signGrantChanges))
    .addCommand(revoke.action(signGrantChanges))
    .addCommand(send.action(submitGrantFile))
    .addCommand(show.action(listGrants));
}

/** Returns each client's public key with its name. @throws CommandError */
function resolveClients(clients: readonly string[], names: readonly string[] = []): Pick<Grant, 'client' | 'name'>[] {
  if (clients.length > CLIENTS_MAX)
    throw usageError(`one command takes at most ${CLIENTS_MAX} clients`, 'Give the others to a second command.');
  if (names.length > 0 && names.length !== clients.length)
    throw usageError(
      `the numbers of clients (${clients.length}) and of names (${names.length}) differ`,
      'Give --name once for each client, in their order.',
    );

  const parsedNames = names.map((name) => parseName(name));
  const keys = clients.map(resolvePublicKey);
  // The later name would replace the earlier one.
  const repeated = keys.find((key, index) => keys.slice(0, index).some((each) => equalBytes(each, key)));
  if (repeated !== undefined && names.length > 0)
    throw usageError(`the client ${toHex(repeated)} is given twice`, 'Give each client once, with one name.');
  return keys.map((client, index) => ({ client, name: parsedNames[index] ?? '' }));
}

async function signGrantChanges(given: readonly string[], options: SignOptions): Promise<void> {
  const { share = 0, until: end = NO_END, serial = Date.now(), out, overwrite } = options;
  const output = planOutput('--out', out, { kind: GRANT_FILE, overwrite });
  announceDefaultTarget(options);
  const clients = resolveClients(given, options.name);
  const issuer = await openSigningKey(options);
  const secret = issuer instanceof SecretKey ? issuer : SecretKey.generate();

  const network = output === undefined ? findNetwork(options) : readNetwork(options);
  const head =
    output === undefined
      ? await fetchChainHead(network, secret)
      : { epoch: (await surveyCurrentEpoch(options)).epoch, height: 0 };
  const { chainId, epoch, issuers = [] } = head.epoch;
  if (!issuers.some((key) => equalBytes(key, issuer.publicKey)))
    throw new CommandError({
      code: 'issuer-unknown',
      sentence: `${toHex(issuer.publicKey)} is not an issuer in epoch ${epoch}`,
      remedy:
        'Operators name issuers with `synod change param issuers`. If a later epoch has begun, give --epochs FILE.',
    });

  const changes = clients.map(
    (client, index): GrantChange => ({
      ...client,
      issuer: issuer.publicKey,
      share,
      end,
      epoch,
      serial: serial + index,
    }),
  );
  if (output !== undefined)
    requireSoundGrants(changes, head.epoch, await fetchGrantView(await findGrantApis(network), 0), options);

  const grants: SignedGrant[] = [];
  for (const change of changes) {
    if (options.signWith !== undefined) printNotice(`to be signed: ${describeGrant(change)}`);
    grants.push({ change, transaction: await new Authority(issuer).signGrant(chainId, change) });
  }
  if (output === undefined) return submitGrants(grants, { ...options, network, head, key: secret });

  // The release before this one reads only a single transaction, and not a list of one.
  const transactions = grants.map(({ transaction }) => toHex(transaction));
  await output.write(`${JSON.stringify({ grant: grants.length === 1 ? transactions[0] : transactions })}\n`, PUBLIC);
  for (const { change } of grants)
    await writeLine(`${out}: ${describeGrant(change)}; submit it before any later file of this issuer`);
  if (isRevocation({ share })) printNotice(TOKENS_STAY);
}

async function submitGrantFile(file: string, options: SubmitOptions & DropOptions): Promise<void> {
  announceDefaultTarget(options);
  const malformedError = (problem: string) =>
    usageError(`${file}: ${problem}`, 'Give a file that `synod grant` wrote with --out.');
  const { grant } = readJsonFile(file, fileSchema, FILE_BYTES_MAX, malformedError);
  const grants = [grant].flat().map((hex) => {
    const transaction = fromCheckedHex(hex);
    const change = grantChangeIn({ transactions: [transaction] });
    if (change === null) throw malformedError('not a grant transaction');
    return { transaction, change };
  });

  const network = findNetwork(options);
  const key = SecretKey.generate();
  await submitGrants(grants, { ...options, network, head: await fetchChainHead(network, key), key });
}

async function listGrants(options: SubmitOptions & { readonly json?: true }): Promise<void> {
  const { endpoints, genesis } = findEndpoints(options);
  const newest = await fetchGrants(await dropUnrecoveredEndpoints(endpoints, genesis), options.timeout);
  if (newest === undefined)
    throw new CommandError({
      code: 'no-replica-answers',
      sentence: 'no replica has shown its grants',
      remedy: 'Give --replica http://HOST:PORT of a running replica that lets you read.',
    });
  if (options.json === true) return writeJson(newest);

  const { epoch, height, issuers, time = Date.now() } = newest;
  const aheadMs = time - Date.now();
  await writeLine(`epoch ${epoch}, height ${height}: the chain is ${issuers.length === 0 ? 'open' : 'permissioned'}`);
  if (aheadMs > FIRST_ANSWER_MS)
    await writeLine(`its time is ${formatDuration(aheadMs)} ahead of this clock, and grants end by that time`);

  const epochChains = genesis === null ? [] : await fetchEpochsFromAll(endpoints, genesis);
  for (const { name, isSuspended } of epochChains.flatMap((each) => each?.documents[epoch] ?? [])[0]?.members ?? [])
    if (isSuspended) await writeLine(`member ${name} is suspended: its application may not submit`);

  for (const { issuer, serial, grants } of issuers) {
    await writeLine(`issuer ${issuer}, serial ${serial}`);
    const rows = grants.map((row) => [
      row.client,
      row.name,
      `share ${row.share}`,
      describeExpiry(row.end ?? NO_END, time),
    ]);
    for (const line of rows.length === 0 ? ['no grants'] : formatTable(rows)) await writeLine(`  ${line}`);
  }
}
