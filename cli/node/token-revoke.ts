// `synod node token revoke` and `forget`, and the wait for the other holders of a token, which `rotate` uses too.
//
// The command ends the token in the node's files. The running node tells the others, and stores their answers
// (daemon/access/notices.ts). The command only watches those files, so it needs no key and no connection.

import { setTimeout as pause } from 'node:timers/promises';
import { type Claim, REVOCATION } from '../../daemon/access/token-claims.ts';
import { TokenHolders } from '../../daemon/access/token-holders.ts';
import { idOf } from '../../daemon/access/token-record.ts';
import { TokenStore } from '../../daemon/access/tokens.ts';
import type { NodeConfig } from '../../daemon/config.ts';
import { FolderLock } from '../../daemon/node/folder-lock.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { announceDefaultTarget, loadNodeConfigAsOwner } from '../shared/network.ts';
import { commandLine, printNotice, writeLine } from '../shared/output.ts';
import { withTokenLock } from './token-lock.ts';

/** Connected nodes learn of an end within 5 s, and their answer takes as long at most. */
const WAIT_MS_MAX = 10_000;
const RETRY_MS = 100;

interface Holders {
  /** The names of the other nodes that have had the token. */
  readonly all: readonly string[];
  readonly unconfirmed: readonly string[];
  /** False if this node is down, and so can tell no other node. */
  readonly isRunning: boolean;
}

export async function revokeToken(name: string, node: string | undefined): Promise<void> {
  const config = loadNodeConfigAsOwner(node);
  const tokens = new TokenStore(config.dataDir);
  const holders = new TokenHolders(config.dataDir);
  announceDefaultTarget({ network: node });

  const { record, isDamaged, ids } = await withTokenLock(config, async () => {
    const record = tokens.readRecord(name) ?? tokens.readHeld().get(name);
    const wasHere = await tokens.revoke(name);

    // These ids are those of an earlier call that has failed, or that of a record which is damaged or lost.
    const shared = holders.listSharedIds(name);
    if (!wasHere && shared.length === 0)
      throw usageError(`there is no token ${name}`, '`synod node token list` shows the names.');
    await tokens.addRevoked(shared);
    return { record, isDamaged: wasHere && record === undefined, ids: record ? [idOf(record), ...shared] : shared };
  });

  // The salt stays in backups and exports, and gives the client key to the token's holder.
  printNotice(
    commandLine`If its client key has a grant, ask the issuer to revoke that too: synod grant revoke ${record?.clientKey ?? 'KEY'} --key ISSUER.key`,
  );
  if (isDamaged)
    printNotice(
      `the record of ${name} was damaged, so the revocation ends every earlier token of that name, at each node that imports it; at a node that does not run release 0.6.0 or later, revoke the name too`,
    );

  const claims = new Map(ids.map((id) => [id, [REVOCATION]]));
  if (record && holders.compare(claims).all.length > 0) await holders.markShared(idOf(record), name);
  const others = await awaitHolders(config, claims);
  if (others.unconfirmed.length > 0)
    throw unconfirmedError(others, `${name} is revoked here`, 'Then repeat this command.');

  const where = others.all.length > 0 ? ` here, and at ${others.all.join(', ')}` : '';
  const key = record?.roles.includes('submit') ? ` Its client key was ${record.clientKey}.` : '';
  await writeLine(`${name} is revoked${where}.${key}`);
}

export async function forgetHost(host: string, node: string | undefined): Promise<void> {
  const config = loadNodeConfigAsOwner(node);
  announceDefaultTarget({ network: node });
  if (!(await new TokenHolders(config.dataDir).forget(host)))
    throw usageError(
      `this node knows no other host named ${host}`,
      'Give a name that `node token revoke` has printed.',
    );
  await writeLine(`${host} is forgotten.`);
}

/** [AUTH-27] Waits until no known holder accepts a token for longer than these claims allow, or the time is over. */
export async function awaitHolders(
  { dataDir }: NodeConfig,
  claims: ReadonlyMap<string, readonly Claim[]>,
): Promise<Holders> {
  const holders = new TokenHolders(dataDir);
  let found = holders.compare(claims);
  const isRunning = found.unconfirmed.length === 0 || (await isFolderLocked(dataDir));

  const deadline = performance.now() + WAIT_MS_MAX;
  while (isRunning && found.unconfirmed.length > 0 && performance.now() < deadline) {
    await pause(RETRY_MS);
    found = holders.compare(claims);
  }
  return { ...found, isRunning };
}

async function isFolderLocked(dataDir: string): Promise<boolean> {
  const lock = await FolderLock.tryTake(dataDir);
  if (lock !== 'held') lock.release();
  return lock === 'held';
}

/** `done` says what holds at this node, and `next` what the operator does in the end. */
export function unconfirmedError({ unconfirmed, isRunning }: Holders, done: string, next: string): CommandError {
  const cause = isRunning
    ? 'Start or connect that node. Release 0.6.0 cannot confirm, so upgrade it, or end the token there by hand.'
    : 'This node is not running, so it can tell no other node. Start it, or end the token there by hand.';
  return new CommandError({
    code: 'token-unconfirmed',
    sentence: `${done}, but ${unconfirmed.join(', ')} may still accept the old token`,
    remedy: [
      cause,
      ...unconfirmed.map(
        (host) =>
          commandLine`If ${host} is gone for good, or you have ended the token there: synod node token forget ${host}`,
      ),
      next,
    ],
  });
}
