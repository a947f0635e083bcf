// The keys of a node and their vote guards: which key is a member's in an epoch, and which guard has signed last.

import { existsSync } from 'node:fs';
import { equalBytes } from '../../crypto/bytes.ts';
import { KeyError } from '../../keys/errors.ts';
import { type Guard, openGuard } from '../../keys/guard.ts';
import { assertAtHome } from '../../keys/home.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { loadKey } from '../../keys/keystore.ts';
import { readOnce } from '../../keys/passphrase.ts';
import type { Hash, ReplicaId } from '../../protocol/base/types.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { checkpointSigningBytes } from '../../protocol/verify/verify.ts';
import { type NodeConfig, passphraseSource } from '../config.ts';
import type { Logger } from '../ports.ts';

export interface OwnKey {
  readonly path: string;
  readonly secret: SecretKey;
}

/** [KEY-8] The key, and the one that is to follow it. Once in a process: later, the passphrase may not be there any more. */
export async function loadKeys({ key, nextKey, passphraseFile }: NodeConfig, logger: Logger): Promise<OwnKey[]> {
  const keys: OwnKey[] = [];
  const passphrase = readOnce(passphraseSource(passphraseFile));
  for (const path of [key, nextKey]) {
    if (path === null) continue;
    const { secret, sealed } = await loadKey({ path, passphrase });
    if (!sealed) logger.warn({ key: path }, 'the key is not sealed: whoever reads the file can vote in its name');
    keys.push({ path, secret });
  }
  return keys;
}

/** A key that came after the network was made has its sign-state file beside it (`synod keys generate --sign-state`). */
function signStateOf({ signState }: NodeConfig, keyPath: string): string {
  const beside = `${keyPath}.sign-state`;
  return existsSync(beside) ? beside : signState;
}

async function openGuardOf(config: NodeConfig, { path: keyPath, secret }: OwnKey, chainId: Hash): Promise<Guard> {
  const path = signStateOf(config, keyPath);
  const guard = await openGuard({
    path,
    secret,
    chainId,
    epoch: null,
    create: false,
    checkpointSigningBytes: (place) => checkpointSigningBytes(chainId, place),
  });
  try {
    await assertAtHome(path);
  } catch (error) {
    await guard.close();
    throw error;
  }
  return guard;
}

/** [KEY-8] False if this key has no sign-state. Throws now what would otherwise be thrown at the block that makes it a member's key. */
export async function hasGuard(config: NodeConfig, key: OwnKey, chainId: Hash): Promise<boolean> {
  if (!existsSync(signStateOf(config, key.path))) return false;
  await (await openGuardOf(config, key, chainId)).close();
  return true;
}

/**
 * Of the key that has signed last: it is the one that has seen the most of the log. That of a key which was replaced says what the log held
 * then, and the log has forgotten so long ago.
 */
export async function openLatestGuard(config: NodeConfig, keys: readonly OwnKey[], chainId: Hash): Promise<Guard> {
  const paths = keys.map(({ path }) => signStateOf(config, path));
  const used = keys.filter((_, index) => existsSync(paths[index]!) && paths.indexOf(paths[index]!) === index);
  const [first = keys[0]!, ...others] = used;
  let latest = await openGuardOf(config, first, chainId);
  for (const key of others) {
    const guard = await openGuardOf(config, key, chainId);
    const isLater = guard.state.floor.sequence > latest.state.floor.sequence;
    await (isLater ? latest : guard).close();
    if (isLater) latest = guard;
  }
  return latest;
}

interface Place {
  readonly self: ReplicaId;
  readonly key: OwnKey;
}

/** This replica's number and key in an epoch, or why it has none. */
export function placeIn(
  { epoch, members }: EpochDocument,
  config: NodeConfig,
  keys: readonly OwnKey[],
): Place | { readonly refused: KeyError } {
  const { member: name, key: path } = config;
  const member = members.find((each) => each.name === name);
  if (member === undefined) return { refused: new KeyError('not-a-member', { member: name, epoch }) };
  const key = keys.find(({ secret }) => equalBytes(secret.publicKey, member.publicKey));
  if (key === undefined) return { refused: new KeyError('key-not-member', { path, member: name, epoch }) };
  return { self: member.id, key };
}

/** Of this key: one of the guards that are open, or another one. Those are left as they are. */
export async function guardOf(
  open: readonly (Guard | null)[],
  key: OwnKey,
  config: NodeConfig,
  { chainId }: EpochDocument,
): Promise<Guard> {
  const found = open.find((guard) => guard !== null && equalBytes(guard.publicKey, key.secret.publicKey));
  return found ?? openGuardOf(config, key, chainId);
}

/**
 * [EPO-23] The guard of the key that is to follow this one; null: there is none. At the switch everybody would wait for its disk, and
 * [KEY-8] one that cannot be opened would end this replica there.
 */
export async function openSpare(
  guard: Guard,
  config: NodeConfig,
  [key, next]: readonly OwnKey[],
  chainId: Hash,
): Promise<Guard | null> {
  if (next === undefined || key === undefined || !equalBytes(guard.publicKey, key.secret.publicKey)) return null;
  if (signStateOf(config, key.path) === signStateOf(config, next.path))
    throw new KeyError('key-without-sign-state', { path: next.path });
  return openGuardOf(config, next, chainId);
}
