// `synod node token rotate`: replaces a token, and keeps its client key. So the key's grant still applies.
//
// The node cannot open the client key without a token, so the command needs the old one. That token comes from standard
// input, because every user of the host can read a command's arguments. token-record.ts has the rules of a rotation.

import {
  claimsOf,
  endOf,
  findSecret,
  idOf,
  lifetimeOf,
  newestSecretOf,
  type TokenRecord,
} from '../../daemon/access/token-record.ts';
import { SECRETS_MAX, TOKEN, TOKEN_NAME, TokenStore } from '../../daemon/access/tokens.ts';
import { usageError } from '../shared/errors.ts';
import { decodeTextStrictly, readStandardInput, STANDARD_INPUT } from '../shared/input-files.ts';
import { announceDefaultTarget, loadNodeConfigAsOwner } from '../shared/network.ts';
import { commandLine, printNotice } from '../shared/output.ts';
import { promptHidden } from '../shared/passphrase.ts';
import { listTokensInText, TOKEN_FILE_BYTES_MAX } from '../shared/token-files.ts';
import { withTokenLock } from './token-lock.ts';
import { makeRedirectedOutputPrivate, NEW_BACKUP_NOTICE, printToken } from './token-output.ts';
import { awaitHolders, unconfirmedError } from './token-revoke.ts';

/** A later end has no ISO text with a year of four digits. */
const LAST_TIME = Date.UTC(9999, 11, 31);

interface RotateOptions {
  readonly overlap: number;
  /** In ms; infinity for `never`. */
  readonly until?: number;
  readonly json?: true;
}

export async function rotateToken(name: string, node: string | undefined, options: RotateOptions): Promise<void> {
  // A wrong name may be the token itself, so no message repeats it.
  if (!TOKEN_NAME.test(name))
    throw usageError('this is not the name of a token', 'Give the name here, and the old token on standard input.');
  if (Date.now() + options.overlap > LAST_TIME) throw usageError('the overlap is too long', 'Give a time such as 7d.');

  makeRedirectedOutputPrivate();
  const config = loadNodeConfigAsOwner(node);
  announceDefaultTarget({ network: node });
  if (config.http === null) throw usageError('this node has no HTTP API', 'Set `http` in its config file.');

  const tokens = new TokenStore(config.dataDir);
  const before = requireRecord(tokens, name);
  const oldToken = await readOldToken(name, before);
  const until = options.until ?? endAfterSameLifetime(before);

  const rotation = { oldToken, overlapMs: options.overlap, until };
  const rotated = await withTokenLock(config, () => tokens.rotate(name, rotation));
  if (rotated === 'token-unknown') throw usageError(`the token ${name} is revoked or replaced`, LIST_REMEDY);
  if (rotated === 'too-many-secrets')
    throw usageError(
      `nothing is rotated, because the node keeps at most ${SECRETS_MAX} tokens of ${name}`,
      'Give the newest token, and --overlap 0.',
    );

  const { token, record } = rotated;
  const oldEnd = endOf(findSecret(record, oldToken)!); // a rotation keeps the given token
  const ends = { until: newestSecretOf(record).until ?? null, oldUntil: new Date(oldEnd).toISOString() };
  await printToken(config, { name, roles: record.roles, token, clientKey: record.clientKey, ...ends }, options);
  printNotice([
    oldEnd > Date.now() ? `The old token works until ${ends.oldUntil}.` : 'The old token no longer works.',
    ends.until === null ? 'The new token never expires.' : `The new token expires at ${ends.until}.`,
    `The client key is still ${record.clientKey}, so its grant still applies.`,
    'If other nodes share this token, export and import the tokens before a program uses the new one.',
    NEW_BACKUP_NOTICE,
  ]);

  const holders = await awaitHolders(config, new Map([[idOf(record), claimsOf(record)]]));
  if (holders.unconfirmed.length > 0)
    throw unconfirmedError(
      holders,
      `${name} is rotated here, and the printed token works`,
      'Keep the printed token, and do not rotate again. Import an export of this node there, which also ends the old token.',
    );
}

const LIST_REMEDY = '`synod node token list` shows the names.';

function requireRecord(tokens: TokenStore, name: string): TokenRecord {
  const record = tokens.readRecord(name);
  if (record !== null) return record;

  if (tokens.listNames().includes(name))
    throw usageError(
      `the record of ${name} is damaged`,
      'Import an export of another node. If no other node has the token, revoke it, and create a new one.',
    );
  if (tokens.readHeld().has(name))
    throw usageError(
      `the token ${name} is unconfirmed`,
      commandLine`If it was not revoked after the backup, first run: synod node token import --from-backup ${name}`,
    );
  throw usageError(`there is no token ${name}`, LIST_REMEDY);
}

/** Returns the last token of the input that belongs to the record. So the input may be a whole file `tokens`. */
async function readOldToken(name: string, record: TokenRecord): Promise<string> {
  const text = process.stdin.isTTY
    ? await promptHidden(`The old token of ${name}: `, 'token')
    : decodeTextStrictly(await readStandardInput(TOKEN_FILE_BYTES_MAX), STANDARD_INPUT);

  const given = listTokensInText(text).filter((token) => TOKEN.exec(token)?.[1] === name);
  if (given.length === 0)
    throw usageError(
      `standard input holds no token of ${name}`,
      'Give the old token there, and write the new one to another file. If the old token is lost, revoke it, create a ' +
        'new one, and have its client key granted.',
    );

  const known = given.findLast((token) => findSecret(record, token) !== undefined);
  if (known !== undefined) return known;
  throw usageError(
    `this node does not know that token of ${name}`,
    "Give the newest token. If another node has rotated it, first import that node's export.",
  );
}

/** Returns the end of a token that is valid from now on for as long as the newest token was. */
function endAfterSameLifetime(record: TokenRecord): number {
  const lifetimeMs = lifetimeOf(newestSecretOf(record));
  if (lifetimeMs === Number.POSITIVE_INFINITY) return lifetimeMs;
  if (lifetimeMs > 0) return Math.min(Date.now() + lifetimeMs, LAST_TIME);
  throw usageError("the old token's lifetime is unknown", 'Give --until with a date, or with `never`.');
}
