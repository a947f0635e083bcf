// `synod grant`: edits the allowlist of a permissioned network (a "permissioned chain"). An issuer is a key that the
// epoch names for this purpose, and a grant is its permission for one client key to write.
//
// A grant or a revocation is a transaction that the issuer signs. With `--out` it is only written to a file, so the
// issuer's key can stay offline; anybody can submit the file. Each such transaction needs a higher serial number than
// the issuer's last one, so an old file cannot undo a later revocation. A grant expires by the time in the blocks, and
// not by the clock of this host.
//
// A transaction names one client (GRANT-4). For several clients, such as a ledger and its observer, the command opens
// the issuer's key once, and signs one transaction for each, with consecutive serial numbers.

import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { z } from 'zod';
import { ClientError } from '../../client/errors.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import * as schemas from '../../daemon/http/schemas.ts';
import { formatDuration } from '../../daemon/inspect/why/words.ts';
import { Authority } from '../../keys/authority.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { type Grant, grantChangeIn, NO_END, SHARE_MAX } from '../../protocol/chain/grant.ts';
import type { EpochDocument } from '../../protocol/verify/verify.ts';
import { withClient, withTimeout } from '../shared/clients.ts';
import { hexBytes } from '../shared/control-file.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { fromCheckedHex, readJsonFile, tryReadJsonFile } from '../shared/input-files.ts';
import { openSigningKey, resolvePublicKey, signWithOption } from '../shared/key-files.ts';
import { announceDefaultTarget, findEndpoints, findNetwork, type Network, networkCommand } from '../shared/network.ts';
import { collectValues, type OptionsOf, passphraseFileOption, timeoutOption } from '../shared/options.ts';
import { formatTable, printNotice, writeJson, writeLine } from '../shared/output.ts';
import { type OutputKind, overwriteOption, PUBLIC, planOutput } from '../shared/output-files.ts';
import { dropUnrecoveredEndpoints, fetchEpochsFromAll } from '../shared/replica-epochs.ts';
import { fetchGrants, type GrantLists } from '../shared/replica-http.ts';
import { integerParser, parseFutureTime } from '../shared/values.ts';
import { surveyCurrentEpoch } from './control.ts';
import { describeRemainingRights } from './leavers.ts';
import { parseName } from './member.ts';

const POLL_MS = 100;
const CLIENTS_MAX = 32;
/** Room for the transactions of that many clients. */
const FILE_BYTES_MAX = 1 << 14;

/** The file has no readable field. Another field is refused, because the issuer has not signed it. */
const fileSchema = z.strictObject({ grant: z.union([hexBytes, z.array(hexBytes).min(1).max(CLIENTS_MAX)]) });

interface SignedGrant {
  readonly transaction: Bytes;
  readonly change: Omit<Grant, 'issuer'>;
}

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

const defineAdd = () =>
  defineSigning('add')
    .summary('put clients on the allowlist')
    .description(
      'Put clients on the allowlist, so that they may submit transactions and read blocks. If the issuer has ' +
        "already listed a client, the client's --name, --share and --until are replaced. The change is submitted at once, " +
        'unless you give --out.',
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
    );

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
      'Remove the entry that this issuer has made for each client. An entry from another issuer stays valid, and the ' +
        'command that submits the revocation warns of it.',
    );
  const send = define('submit')
    .summary('submit an allowlist change that was signed offline')
    .description('Submit an allowlist change that an issuer has signed offline. This needs no key.')
    .argument('<file>', 'the file that `synod grant add` or `synod grant revoke` wrote with --out');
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

const describeExpiry = (end: number, now = Date.now()): string =>
  end === NO_END ? 'no end' : `${end > now ? 'until' : 'ended'} ${new Date(end).toISOString()}`;

const describeGrant = ({ client, name, share, end }: Omit<Grant, 'issuer'>): string =>
  share === 0
    ? `revoke this issuer's grant of ${toHex(client)}`
    : `grant ${toHex(client)}${name ? ` (${name})` : ''}, share ${share}, ${describeExpiry(end)}`;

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
  return clients.map((client, index) => ({ client: resolvePublicKey(client), name: parsedNames[index] ?? '' }));
}

async function signGrantChanges(given: readonly string[], options: SignOptions): Promise<void> {
  const { share = 0, until: end = NO_END, serial = Date.now(), out, overwrite } = options;
  const output = planOutput('--out', out, { kind: GRANT_FILE, overwrite });
  announceDefaultTarget(options);
  const clients = resolveClients(given, options.name);
  const issuer = await openSigningKey(options);
  const secret = issuer instanceof SecretKey ? issuer : SecretKey.generate();

  // The client API proves the current epoch also to a host that knows no HTTP API.
  const fetchCurrentEpoch = () =>
    withClient({ network: findNetwork(options), key: secret }, async ({ epochs }) => epochs.last);
  const {
    chainId,
    epoch,
    issuers = [],
  } = out === undefined ? await fetchCurrentEpoch() : (await surveyCurrentEpoch(options)).epoch;
  if (!issuers.some((key) => equalBytes(key, issuer.publicKey)))
    throw new CommandError({
      code: 'issuer-unknown',
      sentence: `${toHex(issuer.publicKey)} is not an issuer in epoch ${epoch}`,
      remedy:
        'Operators name issuers with `synod change param issuers`. If a later epoch has begun, give --epochs FILE.',
    });

  const grants: SignedGrant[] = [];
  for (const [index, client] of clients.entries()) {
    const change = { ...client, share, end, epoch, serial: serial + index };
    if (options.signWith !== undefined) printNotice(`to be signed: ${describeGrant(change)}`);
    grants.push({ change, transaction: await new Authority(issuer).signGrant(chainId, change) });
  }
  if (output === undefined) return submitGrants(grants, options, secret);

  // The release before this one reads only a single transaction, and not a list of one.
  const transactions = grants.map(({ transaction }) => toHex(transaction));
  await output.write(`${JSON.stringify({ grant: grants.length === 1 ? transactions[0] : transactions })}\n`, PUBLIC);
  for (const { change } of grants)
    await writeLine(`${out}: ${describeGrant(change)}; submit it before any later file of this issuer`);
}

function submitGrantFile(file: string, options: SubmitOptions): Promise<void> {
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
  return submitGrants(grants, options);
}

/**
 * Submits each transaction after the one before it is decided, because a higher serial number voids the lower ones.
 * A refusal does not stop the rest, so a second run completes a file whose first run was interrupted.
 */
async function submitGrants(grants: readonly SignedGrant[], options: SubmitOptions, key?: SecretKey): Promise<void> {
  let refusal: unknown = null;
  for (const [index, grant] of grants.entries()) {
    try {
      await submitGrant(grant, options, key);
    } catch (error) {
      if (grants.length === 1) throw error;
      if (codeOf(error) !== 'grant-refused') {
        for (const { change } of grants.slice(index + 1)) printNotice(`not sent: ${describeGrant(change)}`);
        throw error;
      }
      printNotice(`refused, or decided in an earlier run (see \`synod grant list\`): ${describeGrant(grant.change)}`);
      refusal = error;
    }
  }
  if (refusal !== null) throw refusal;
}

/**
 * Submits the transaction, and waits for its receipt. If `key` is the issuer's, the connection need not wait
 * behind unauthenticated clients.
 */
async function submitGrant(
  { transaction, change }: SignedGrant,
  options: SubmitOptions,
  key = SecretKey.generate(),
): Promise<void> {
  const timeoutError = () =>
    new CommandError({
      code: 'grant-not-decided',
      sentence: `no receipt came within ${options.timeout} ms`,
      remedy: 'The change may still be ordered. Check `synod grant list` and `synod why`.',
    });

  const network = findNetwork(options);
  if (change.end !== NO_END) throwIfExpired(change, await fetchChainTime(network), 'nothing was submitted');

  let isPending = false;
  const { height, time, epoch } = await withClient({ network, key }, async (client) => {
    isPending = true;
    const { height, time } = await withTimeout(options.timeout, client.submit(transaction), timeoutError);
    isPending = false;

    // Print before the client closes, because a signal ends the command at once from then on.
    throwIfExpired(change, time, `it was decided at height ${height}, and the client cannot write`);
    await writeLine(`decided at height ${height}: ${describeGrant(change)}`);
    return { height, time, epoch: client.epochs.last };
  }).catch((error: unknown) => {
    if (isPending && !statesResult(error))
      printNotice(`sent, and may still be ordered (see \`synod grant list\`): ${describeGrant(change)}`);
    throw error;
  });

  if (change.share > 0) return;

  const lists = await fetchGrantsFrom(height, epoch, network);
  for (const line of describeRemainingRights(change.client, epoch, lists, time)) await writeLine(`warning: ${line}`);
}

const codeOf = (error: unknown): string =>
  error instanceof ClientError || error instanceof CommandError ? error.code : '';

/** True if the error itself says whether the transaction can still be ordered. */
const statesResult = (error: unknown): boolean =>
  ['grant-refused', 'not-granted', 'bundle-invalid', 'expired', 'grant-not-decided'].includes(codeOf(error));

/** Returns the grants at this height or later. Undefined if no node shows them soon, or if there is only one list. */
async function fetchGrantsFrom(
  height: number,
  { issuers = [] }: EpochDocument,
  { endpoints }: Network,
): Promise<GrantLists | undefined> {
  if (issuers.length < 2) return undefined;

  // The receipt may have come from a faster member than the one that shows its grants.
  for (const deadline = performance.now() + FIRST_ANSWER_MS; performance.now() < deadline; await sleep(POLL_MS)) {
    const lists = await fetchGrants(endpoints, FIRST_ANSWER_MS);
    if (lists === undefined || lists.height >= height) return lists;
  }
  return undefined;
}

/** Returns the earliest time that the HTTP APIs give, or 0 if none answers. An issuer's key may not read blocks. */
async function fetchChainTime({ endpoints }: Network): Promise<number> {
  const apis = endpoints.flatMap(({ api }) => api ?? []);
  const answers = await Promise.all(apis.map((api) => api.fetchJsonOrProblem('/v1/grants', FIRST_ANSWER_MS)));
  const times = answers.flatMap((each) => schemas.grants.safeParse('json' in each && each.json).data?.time ?? []);
  return times.length === 0 ? 0 : Math.min(...times);
}

/**
 * Throws if the grant has already expired by the chain's time. After fast clocks, that time stays ahead until
 * the real time has caught up.
 */
function throwIfExpired({ share, end }: Omit<Grant, 'issuer'>, time: number, outcome: string): void {
  if (share === 0 || end > time) return;
  const reached = new Date(time).toISOString();
  throw new CommandError({
    code: 'grant-ended',
    sentence: `the grant ends before the chain's time, ${reached}${time > Date.now() ? ', which is ahead of this clock' : ''}: ${outcome}`,
    remedy: `Sign a grant with an --until after ${reached}, or without one.`,
  });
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
