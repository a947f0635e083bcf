// `synod node token`: creates, lists and revokes the bearer tokens of one node's HTTP API.
//
// The command only edits the node's files, and a running node notices the change without a restart. A
// token is printed once and cannot be shown again. Tokens are local: no other member knows them, and they are not on
// the chain.

import { text } from 'node:stream/consumers';
import { Command, InvalidArgumentError } from 'commander';
import { tryParseJsonAs } from '../../client/ledger/state-statement.ts';
import { type AccessRole, roles } from '../../daemon/access/roles.ts';
import { TOKEN_NAME, TOKENS_MAX, TokenStore, tokenSetSchema } from '../../daemon/access/tokens.ts';
import { usageError } from '../shared/errors.ts';
import { announceDefaultTarget, httpUrlOf, loadNodeConfigAsOwner, nodeArgument } from '../shared/network.ts';
import { parseFutureTime } from '../shared/options.ts';
import { formatTable, printNotice, writeLine } from '../shared/output.ts';
import { type AccessChoice, applyAccessChoice, closeOption, leaveOpenOption } from './anonymous-access.ts';

type Options = { readonly json?: true };

export function tokenCommand() {
  const command = new Command('token')
    .summary("manage the access tokens of a node's HTTP API")
    .description(
      "Create, list and revoke the bearer tokens of one node's HTTP API. A running node applies each change at " +
        'once.',
    )
    .addHelpText(
      'after',
      `
Run these commands as the node's user, or with sudo.
Other synod commands read their tokens from the file that SYNOD_TOKEN_FILE names, or else from the file "tokens" in
the directory of the node or network. Each line of that file has a URL and a token, as \`node token create\` prints them.

Examples:
  $ (umask 077; synod node token create ops --role read >> tokens) && synod why
  $ synod node token revoke ops net/node-0`,
    );

  const addSubcommand = (name: string, example: string) =>
    command.command(name).addHelpText('after', `\nExamples:\n  $ synod node token ${example}`);
  addSubcommand('create', 'create shop --role submit,read')
    .summary('create a token, and print it')
    .description(
      'Create a token, and print it. The token cannot be shown again. If the node lets callers without a token ' +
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
    .option('--json', 'print JSON')
    .action(createToken);

  addSubcommand('list', 'list')
    .summary('list the tokens')
    .description(
      "List the name, the roles and the client key of each token. The node signs a token's submissions with that " +
        "token's own client key, so a permissioned network must have that public key on its allowlist.",
    )
    .addArgument(nodeArgument())
    .option('--json', 'print JSON')
    .action(listTokens);

  addSubcommand('revoke', 'revoke shop')
    .summary('revoke a token')
    .description('Revoke a token. The node refuses the token from then on.')
    .argument('<name>', 'the name of the token')
    .addArgument(nodeArgument())
    .action(revokeToken);

  addSubcommand('export', 'export > tokens.json')
    .summary("print the tokens' hashes and the revocations, for another node")
    .description("Print the tokens' hashes and the revocations, for another node behind the same load balancer.")
    .addArgument(nodeArgument())
    .action(exportTokens);

  addSubcommand('import', 'import < tokens.json')
    .summary("add another node's tokens and revocations")
    .description(
      'Add the output of `node token export` from standard input. A restored node that needs tokens is not ready until then.',
    )
    .addArgument(nodeArgument())
    .option('--none', 'import nothing, and declare that this node has all its tokens')
    .addOption(closeOption())
    .addOption(leaveOpenOption())
    .action(importTokens);
  return command;
}

async function exportTokens(node: string | undefined): Promise<void> {
  const tokens = new TokenStore(loadNodeConfigAsOwner(node).dataDir);
  if (tokens.areLost) throw usageError('this node has lost its tokens itself', 'Export them at another node.');
  await writeLine(JSON.stringify(tokens.export()));
}

async function importTokens(
  node: string | undefined,
  { none, ...choice }: AccessChoice & { readonly none?: true },
): Promise<void> {
  const config = loadNodeConfigAsOwner(node);
  const tokens = new TokenStore(config.dataDir);
  const set = none
    ? tokens.export()
    : tryParseJsonAs(tokenSetSchema, process.stdin.isTTY ? '' : await text(process.stdin));

  const addsTokens = Object.keys(set?.tokens ?? {}).some((name) => tokens.readRecord(name) === null);
  if (addsTokens || (set !== null && choice.close)) await applyAccessChoice(config, choice);

  const problem = set === null ? 'it is not the output of `synod node token export`' : await tokens.import(set);
  if (problem !== null)
    throw usageError(`standard input is not imported: ${problem}`, 'Revoke what is in the way, and export again.');
  await writeLine(`the tokens of this node: ${tokens.listNames().join(', ') || 'none'}`);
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
  const config = loadNodeConfigAsOwner(node);
  announceDefaultTarget({ network: node });

  const tokens = new TokenStore(config.dataDir);
  const names = tokens.listNames();
  if (config.http === null) throw usageError('this node has no HTTP API', 'Set `http` in its config file.');
  if (!TOKEN_NAME.test(name)) throw usageError('a name has 1 to 32 characters out of a-z, 0-9 and -');
  if (names.includes(name)) throw usageError(`the token ${name} exists`, 'Revoke it, or choose another name.');
  if (names.length >= TOKENS_MAX) throw usageError(`this node has ${TOKENS_MAX} tokens`, 'Revoke one.');
  await applyAccessChoice(config, options);

  const { token, clientKey } = await tokens.create(
    name,
    options.role,
    options.until ? new Date(options.until) : undefined,
  );
  if (options.json) return await writeLine(JSON.stringify({ name, roles: options.role, token, clientKey }));

  for (const url of new Set(options.role.map((role) => httpUrlOf(config, role)))) await writeLine(`${url} ${token}`);
  printNotice('Keep the token: it cannot be shown again.');
  if (options.role.includes('submit'))
    printNotice(
      `Its client key is ${clientKey}. If the chain has issuers, ask one to grant this key, with --name ${`${config.member}-${name}`.slice(0, 32)}.`,
    );
}

async function listTokens(node: string | undefined, options: Options): Promise<void> {
  const tokens = new TokenStore(loadNodeConfigAsOwner(node).dataDir);
  const rows = tokens.listNames().map((name) => {
    const { roles = [], created = null, until = null, clientKey = null } = tokens.readRecord(name) ?? {};
    return { name, roles, created, until, clientKey };
  });
  if (options.json) return await writeLine(JSON.stringify({ tokens: rows }));

  const cells = rows.map((row) => [
    row.name,
    row.roles.join(),
    row.created ?? 'damaged: revoke it',
    row.until ?? '',
    row.clientKey ?? '',
  ]);
  await writeLine(formatTable([['name', 'roles', 'created', 'until', 'client key'], ...cells]).join('\n'));
}

async function revokeToken(name: string, node: string | undefined): Promise<void> {
  const tokens = new TokenStore(loadNodeConfigAsOwner(node).dataDir);
  announceDefaultTarget({ network: node });
  const record = tokens.readRecord(name);
  if (!(await tokens.revoke(name)))
    throw usageError(`there is no token ${name}`, '`synod node token list` shows the names.');
  await writeLine(
    `${name} is revoked.${record?.roles.includes('submit') ? ` Its client key was ${record.clientKey}.` : ''}`,
  );
}
