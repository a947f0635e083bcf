// `synod node token`: creates, lists, rotates and revokes the bearer tokens of one node's HTTP API.
//
// The command only edits the node's files, and a running node notices the change without a restart. A
// token is printed once and cannot be shown again. Tokens are not on the chain, and only the nodes that have imported a
// token know it. token-revoke.ts waits until those nodes have ended a token too.

import { Command, InvalidArgumentError, Option } from 'commander';
import { type AccessRole, roles } from '../../daemon/access/roles.ts';
import { TokenHolders, UNNAMED_EXPORTER } from '../../daemon/access/token-holders.ts';
import { endOf, idOf, newestSecretOf, secretsOf, type TokenRecord } from '../../daemon/access/token-record.ts';
import { TOKEN_NAME, TOKENS_MAX, type TokenSet, TokenStore, tokenSetSchema } from '../../daemon/access/tokens.ts';
import type { NodeConfig } from '../../daemon/config.ts';
import { allowHttpConfigOption } from '../shared/config-edits.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { decodeTextStrictly, parseJsonText, readStandardInput, STANDARD_INPUT } from '../shared/input-files.ts';
import { announceDefaultTarget, loadNodeConfigAsOwner, nodeArgument } from '../shared/network.ts';
import { commandLine, formatTable, printNotice, writeJson, writeLine } from '../shared/output.ts';
import { parseDuration, parseFutureTime } from '../shared/values.ts';
import { type AccessChoice, applyAccessChoice, closeOption, leaveOpenOption } from './anonymous-access.ts';
import { withTokenLock } from './token-lock.ts';
import { makeRedirectedOutputPrivate, NEW_BACKUP_NOTICE, printToken } from './token-output.ts';
import { forgetHost, revokeToken } from './token-revoke.ts';
import { rotateToken } from './token-rotate.ts';

type Options = { readonly json?: true };

/** Room for all tokens of a node, and for over 100,000 revocations. */
export const EXPORT_BYTES_MAX = 8 << 20;

const DEFAULT_OVERLAP = '24h';

export function tokenCommand() {
  const command = new Command('token')
    .summary("manage the access tokens of a node's HTTP API")
    .description(
      "Create, list, rotate and revoke the bearer tokens of one node's HTTP API. A running node applies each " +
        'change at once.',
    )
    .addHelpText(
      'after',
      `
Run these commands as the node's user, or with sudo.
Other synod commands read their tokens from the file that SYNOD_TOKEN_FILE names, or else from the file "tokens" in
the directory of the node or network. Each line of that file has a URL and a token, as \`node token create\` prints them.
Only its owner may read the file.
If the output of \`create\`, \`rotate\` or \`export\` goes to a file, the command sets that mode.

Examples:
  $ synod node token create ops --role read >> tokens && synod why
  $ synod node token revoke ops net/node-0`,
    );

  const addSubcommand = (name: string, example: string) =>
    command.command(name).addHelpText('after', `\nExamples:\n  $ ${example}`);
  addSubcommand('create', 'synod node token create shop --role submit,read')
    .summary('create a token, and print it')
    .description(
      'On success, this node accepts the printed token, for each of its roles that the node serves. The token cannot be shown again. If the node lets callers without a token ' +
        'use a permissioned chain, you must give --close or --leave-open.',
    )
    .argument('<name>', 'a name of your choice, by which you can later revoke the token')
    .addArgument(nodeArgument())
    .requiredOption(
      '--role <roles>',
      'the groups of routes that the token may use, separated by commas: probe (health checks), metrics, read ' +
        '(status and blocks), submit (transactions)',
      parseRoles,
    )
    .option('--until <date>', 'the token expires at this time, such as 2040-01-31 (default: never)', parseFutureTime)
    .addOption(closeOption())
    .addOption(leaveOpenOption())
    .addOption(allowHttpConfigOption())
    .option('--json', 'print JSON')
    .action(createToken);

  addSubcommand('list', 'synod node token list')
    .summary('list the tokens')
    .description(
      "List the name, the roles and the client key of each token. The node signs a token's submissions with that " +
        "token's own client key, so a permissioned network must have that public key on its allowlist.",
    )
    .addArgument(nodeArgument())
    .option('--json', 'print JSON')
    .action(listTokens);

  addSubcommand('rotate', 'synod node token rotate shop < shop.token > new.token')
    .summary('replace a token, and keep its client key and grant')
    .description(
      'On success, this node accepts the printed token, and the old one ends with the overlap at all your nodes. ' +
        'Give the old token on standard input; it may have expired. The name, the roles and the client key stay, so no ' +
        'issuer must sign. Other nodes get the new token by an import. If the old token was stolen, revoke it instead.',
    )
    .argument('<name>', 'the name of the token')
    .addArgument(nodeArgument())
    .addOption(
      new Option(
        '--overlap <time>',
        'the old token still works for this long, such as 10m or 7d, unless it expires earlier',
      )
        .argParser(parseDuration)
        .default(parseDuration(DEFAULT_OVERLAP), DEFAULT_OVERLAP),
    )
    .option(
      '--until <date>',
      'the new token expires at this time, such as 2040-01-31, or `never` (default: it gets the lifetime of the old one)',
      (text) => (text === 'never' ? Number.POSITIVE_INFINITY : parseFutureTime(text)),
    )
    .option('--json', 'print JSON')
    .action(rotateToken);

  addSubcommand('revoke', 'synod node token revoke shop')
    .summary('revoke a token')
    .description(
      'On success, this token reads nothing more at any of your nodes. That includes the older and newer tokens of ' +
        'its rotations. This node refuses the token at once. If a node that is known to hold the token does not ' +
        "confirm, the command fails, and can be repeated. Also have the grant of the token's client key revoked.",
    )
    .argument('<name>', 'the name of the token')
    .addArgument(nodeArgument())
    .action(revokeToken);

  addSubcommand('forget', 'synod node token forget observer-3fa9c210')
    .summary('stop waiting for a host that is gone for good')
    .description(
      'On success, this node no longer waits for that host, at a start or when a token ends. If the host returns, ' +
        'it learns of the revocations, and counts again.',
    )
    .argument('<host>', 'the name that `node token revoke` has printed')
    .addArgument(nodeArgument())
    .action(forgetHost);

  addSubcommand('export', 'synod node token export > tokens.json')
    .summary("print the tokens' hashes and the revocations, for another node")
    .description(
      'On success, the output lets another of your nodes accept every token of this node. It holds hashes and ' +
        'revocations, and no token.',
    )
    .addArgument(nodeArgument())
    .action(exportTokens);

  addSubcommand('import', 'synod node token import < tokens.json\n  $ synod node token import --from-backup shop ops')
    .summary("add another node's tokens and revocations, or those of a restored backup")
    .description(
      'On success, this node accepts each given token that has not ended, and no token that the export has ended. ' +
        'Give the output of `node token export` on standard input. A restored node that had tokens is not ready ' +
        "before an import. It keeps its backup's tokens as unconfirmed, and every import without --from-backup discards " +
        'those.',
    )
    .addArgument(nodeArgument())
    .addOption(
      new Option(
        '--from-backup <names...>',
        'after a restore, make these unconfirmed tokens valid again, with their client keys; leave out every token that ' +
          'was revoked after the backup; `node token list` shows the names',
      ).conflicts('none'),
    )
    .option('--none', 'import nothing, and declare that this node has all its tokens')
    .addOption(closeOption())
    .addOption(leaveOpenOption())
    .addOption(allowHttpConfigOption())
    .action(importTokens);
  return command;
}

async function exportTokens(node: string | undefined): Promise<void> {
  makeRedirectedOutputPrivate();
  const config = loadNodeConfigAsOwner(node);
  const tokens = new TokenStore(config.dataDir);
  if (tokens.areLost) throw usageError('this node still waits for its own tokens', 'Export them at another node.');

  const set = tokens.export();
  const damaged = tokens.listNames().filter((name) => !Object.hasOwn(set.tokens, name));
  // The rest may be what repairs the other node, so it is printed anyway.
  await writeJson({ ...set, from: config.member });
  if (damaged.length > 0)
    throw new CommandError({
      code: 'file-unusable',
      sentence: `these tokens are left out, because their records are damaged: ${damaged.join(', ')}`,
      remedy: 'Import an export of another node, or revoke them. Then export again.',
    });
}

type ImportOptions = AccessChoice & { readonly none?: true; readonly fromBackup?: readonly string[] };

async function importTokens(node: string | undefined, options: ImportOptions): Promise<void> {
  const config = loadNodeConfigAsOwner(node);
  const { fromBackup } = options;
  await (fromBackup === undefined ? importExport(config, options) : reviveHeldTokens(config, fromBackup, options));
  await writeLine(`the tokens of this node: ${new TokenStore(config.dataDir).listNames().join(', ') || 'none'}`);
}

/** Returns null if standard input is empty, or is JSON of another form. */
async function readExport(): Promise<TokenSet | null> {
  if (process.stdin.isTTY) return null;
  const text = decodeTextStrictly(await readStandardInput(EXPORT_BYTES_MAX), STANDARD_INPUT);
  return text.trim() === '' ? null : (tokenSetSchema.safeParse(parseJsonText(text, STANDARD_INPUT)).data ?? null);
}

async function importExport(config: NodeConfig, options: ImportOptions): Promise<void> {
  const tokens = new TokenStore(config.dataDir);
  const set = options.none ? tokens.export() : await readExport();
  const held = [...tokens.readHeld()];
  if (set === null)
    throw usageError(
      'standard input is not imported: it is not the output of `synod node token export`',
      held.length === 0
        ? 'Give an export of another node, or --none.'
        : commandLine`Give an export of another node, or name the tokens that are still valid: --from-backup ${held.map(([name]) => name)}`,
    );

  await importTokenSet(config, set, options);
}

/** Adds an export to the node's tokens, after the operator's choice about anonymous access. */
export async function importTokenSet(config: NodeConfig, set: TokenSet, options: AccessChoice): Promise<void> {
  const tokens = new TokenStore(config.dataDir);
  const held = [...tokens.readHeld()];
  const addsTokens = Object.keys(set.tokens).some((name) => tokens.readRecord(name) === null);
  const idsBefore = new Set(Object.values(tokens.export().tokens).map(idOf));
  const before = JSON.stringify(tokens.export().tokens);
  if (addsTokens || options.close) await applyAccessChoice(config, options);

  const problem = await withTokenLock(config, () => tokens.import(set));
  if (problem !== null)
    throw usageError(`the export is not imported: ${problem}`, 'Revoke what is in the way, and export again.');

  // [AUTH-27] The exporter holds these tokens too, even if it never connects to this node.
  const { from = UNNAMED_EXPORTER } = set;
  const added = Object.entries(tokens.export().tokens).filter(([, record]) => !idsBefore.has(idOf(record)));
  for (const [name, record] of from === config.member ? [] : added)
    await new TokenHolders(config.dataDir).markImported(idOf(record), name, from);

  const discarded = held
    .filter(([name, { clientKey }]) => tokens.readRecord(name)?.clientKey !== clientKey)
    .map(([name]) => name);
  if (discarded.length > 0) printNotice(`These tokens of the backup are discarded: ${discarded.join(', ')}.`);
  if (JSON.stringify(tokens.export().tokens) !== before) printNotice(NEW_BACKUP_NOTICE);
}

async function reviveHeldTokens(config: NodeConfig, names: readonly string[], choice: AccessChoice): Promise<void> {
  const tokens = new TokenStore(config.dataDir);
  const held = tokens.readHeld();
  if (names.some((name) => held.has(name)) || choice.close) await applyAccessChoice(config, choice);

  const problem = await withTokenLock(config, () => tokens.reviveHeld(names));
  if (problem !== null)
    throw usageError(
      `nothing is imported: ${problem}`,
      held.size === 0
        ? 'This node has no unconfirmed token. Import an export of another node, or create new tokens and give --none.'
        : `On hold are: ${[...held.keys()].join(', ')}. Give the node's directory before --from-backup, and revoke a token that is in the way.`,
    );

  const rest = [...tokens.readHeld().keys()];
  if (rest.length > 0) printNotice(`These tokens stay unconfirmed, and are refused: ${rest.join(', ')}.`);
}

function parseRoles(text: string, before: readonly AccessRole[] = []): AccessRole[] {
  const given = new Set([...before, ...text.split(',')]);
  const known = roles.filter((role) => given.has(role));
  if (known.length < given.size) throw new InvalidArgumentError(`one or more of ${roles.join(', ')}.`);
  return known;
}

async function createToken(
  name: string,
  node: string | undefined,
  options: Options & AccessChoice & { readonly role: readonly AccessRole[]; readonly until?: number },
): Promise<void> {
  makeRedirectedOutputPrivate();
  const config = loadNodeConfigAsOwner(node);
  announceDefaultTarget({ network: node });

  const tokens = new TokenStore(config.dataDir);
  const names = tokens.listNames();
  if (config.http === null) throw usageError('this node has no HTTP API', 'Set `http` in its config file.');
  if (options.role.every((role) => config.http?.roles?.[role]?.access === 'off'))
    throw usageError(
      'this node serves none of these roles',
      'Create the token at another node, or change `http.roles`.',
    );
  if (!TOKEN_NAME.test(name)) throw usageError('a name has 1 to 32 characters out of a-z, 0-9 and -');
  if (names.includes(name))
    throw usageError(`the token ${name} exists`, 'Rotate it, revoke it, or choose another name.');
  if (names.length >= TOKENS_MAX) throw usageError(`this node has ${TOKENS_MAX} tokens`, 'Revoke one.');
  await applyAccessChoice(config, options);

  const { token, clientKey } = await tokens.create(
    name,
    options.role,
    options.until ? new Date(options.until) : undefined,
  );
  printNotice(NEW_BACKUP_NOTICE);
  await printToken(config, { name, roles: options.role, token, clientKey }, options);
  if (!options.json && options.role.includes('submit'))
    printNotice(
      commandLine`Its client key is ${clientKey}. If the chain has issuers, ask one to grant this key, with --name ${`${config.member}-${name}`.slice(0, 32)}.`,
    );
}

/** `created` and `until` are those of the newest token. `older` has the others that still work. */
function describeRecord(name: string, record: TokenRecord | null) {
  if (record === null)
    return { name, roles: [], created: null, until: null, isExpired: false, clientKey: null, older: [] };

  const newest = newestSecretOf(record);
  const { created } = newest;
  const until = newest.replacedUntil === undefined ? (newest.until ?? null) : new Date(endOf(newest)).toISOString();
  const older = secretsOf(record)
    .slice(0, -1)
    .filter((secret) => endOf(secret) > Date.now())
    .map((secret) => ({
      created: secret.created,
      until: Number.isFinite(endOf(secret)) ? new Date(endOf(secret)).toISOString() : null,
    }));
  const isExpired = endOf(newest) <= Date.now();
  return { name, roles: record.roles, created, until, isExpired, clientKey: record.clientKey, older };
}

async function listTokens(node: string | undefined, options: Options): Promise<void> {
  const tokens = new TokenStore(loadNodeConfigAsOwner(node).dataDir);
  const rows = tokens.listNames().map((name) => {
    const record = tokens.readRecord(name);
    return describeRecord(name, record && tokens.withLearntEnds(record));
  });
  const held = [...tokens.readHeld()].map(([name, record]) => describeRecord(name, record));
  if (options.json) return await writeJson({ tokens: rows, ...(held.length > 0 && { held }) });

  const cells = [...rows, ...held].flatMap((row) => {
    const toCells = (label: string, { created, until }: Pick<typeof row, 'created' | 'until'>) => [
      label,
      row.roles.join(),
      created ?? 'damaged: import it again, or revoke it',
      until ?? '',
      row.clientKey ?? '',
    ];
    if (held.includes(row)) return [toCells(`${row.name} (unconfirmed)`, row)];

    const label = row.isExpired ? `${row.name} (expired)` : row.name;
    return [toCells(label, row), ...row.older.map((older) => toCells(`${row.name} (older)`, older))];
  });
  await writeLine(formatTable([['name', 'roles', 'created', 'until', 'client key'], ...cells]));
}
