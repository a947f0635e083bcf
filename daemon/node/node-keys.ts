// The keys of a node, and their vote guards. A node has its key, and during a key rotation
// also a next key. Each key that votes has its own sign-state file, which its guard keeps.
//
// The epoch's document chooses the key, not the config file: the node uses the key that the epoch lists under its
// member name. A sign-state file is never created here. If a missing file were replaced by an empty one, the key could
// vote twice.

import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { equalBytes } from '../../crypto/bytes.ts';
import { KeyError } from '../../keys/errors.ts';
import { pinOrCheckFileIdentity } from '../../keys/guard/file-identity.ts';
import { type Guard, openGuard } from '../../keys/guard/guard.ts';
import { bindSignState, openSignState } from '../../keys/guard/sign-state-file.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { loadKey } from '../../keys/keystore.ts';
import { cachedPassphraseSource } from '../../keys/passphrase.ts';
import type { Hash, ReplicaId } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { checkpointSigningBytes } from '../../protocol/verify/verify.ts';
import { type NodeConfig, passphraseSource } from '../config.ts';
import type { EpochMembership } from '../loop/role.ts';
import type { Logger } from '../ports.ts';

export interface OwnKey {
  readonly path: string;
  readonly secret: SecretKey;
}

/** Loads the key and the next key. Call it once per process, because the passphrase may be gone later. */
export async function loadKeys({ key, nextKey, passphraseFile }: NodeConfig, logger: Logger): Promise<OwnKey[]> {
  const keys: OwnKey[] = [];
  const passphrase = cachedPassphraseSource(passphraseSource(passphraseFile));
  for (const path of [key, nextKey]) {
    if (path === null) continue;
    const { secret, encrypted, wasShared } = await loadKey({ path, passphrase }).catch((error) => {
      // During a rotation, the two keys may have different passphrases. A pipe cannot be read again.
      if (error.code !== 'key-passphrase' || passphraseFile === null || !statSync(passphraseFile).isFile()) throw error;
      const second = { from: 'file', path: passphraseFile, isSecondLine: true } as const;
      return loadKey({ path, passphrase: second }).catch(() => Promise.reject(error));
    });

    if (!encrypted) logger.warn({ key: path }, 'the key is not encrypted: anyone who reads the file can vote with it');
    if (wasShared) logger.warn({ key: path }, 'the group could read this key, as with fsGroup; its mode is 0600 again');
    keys.push({ path, secret });
  }
  return keys;
}

/**
 * Returns the path of a key's sign-state. A key that came after the network was made has that file beside it
 * (`synod keys generate --sign-state`).
 */
export function signStatePathOf({ signState }: NodeConfig, keyPath: string): string {
  const beside = `${keyPath}.sign-state`;
  return existsSync(beside) ? beside : signState;
}

export const hasNodeEverRun = ({ logDir }: NodeConfig): boolean => existsSync(join(logDir, 'BACKEND'));

/**
 * [FND-4] Binds a founder's sign-state at its first start,
 * if the genesis document gives the key to this member. Returns true if it did.
 */
export async function maybeBindFounderKey(
  config: NodeConfig,
  keys: readonly OwnKey[],
  { initial, chainId }: Genesis,
): Promise<boolean> {
  const member = initial.members.find(({ name }) => name === config.member);
  const key = member && keys.find(({ secret }) => equalBytes(secret.publicKey, member.publicKey));
  if (key === undefined) return false;
  const owner = { publicKey: key.secret.publicKey, chainId };
  return bindSignState({ path: signStatePathOf(config, key.path), owner }, hasNodeEverRun(config));
}

/**
 * [FND-5] Opens a key's guard, and never creates its file. Otherwise deleting the file would let the key vote twice.
 */
async function openGuardOf(config: NodeConfig, { path: keyPath, secret }: OwnKey, chainId: Hash): Promise<Guard> {
  const path = signStatePathOf(config, keyPath);
  const guard = await openGuard({
    path,
    secret,
    chainId,
    epoch: null,
    create: false,
    checkpointSigningBytes: (membership) => checkpointSigningBytes(chainId, membership),
  });

  try {
    await pinOrCheckFileIdentity(path);
  } catch (error) {
    await guard.close();
    throw error;
  }
  return guard;
}

/**
 * False if this key has no sign-state.
 * If the guard cannot be opened, throws now, before the key becomes a member's key.
 */
export async function probeGuard(config: NodeConfig, key: OwnKey, chainId: Hash): Promise<boolean> {
  if (!existsSync(signStatePathOf(config, key.path))) return false;
  await (await openGuardOf(config, key, chainId)).close();
  return true;
}

/**
 * Opens the guard of the key that signed last, which knows the latest log position. The guard of a replaced key names a
 * position that the log may have dropped long ago.
 */
export async function openLatestGuard(config: NodeConfig, keys: readonly OwnKey[], chainId: Hash): Promise<Guard> {
  const paths = keys.map(({ path }) => signStatePathOf(config, path));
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

export type OpenSignState = NonNullable<Awaited<ReturnType<typeof openSignState>>>;

/** Holds the locks of the sign-states that exist while `use` runs. The key that signed last comes first. */
export async function withSignStates(
  config: NodeConfig,
  keys: readonly OwnKey[],
  chainId: Hash,
  use: (files: readonly OpenSignState[]) => Promise<void>,
): Promise<void> {
  const files = new Map<string, OpenSignState>();
  try {
    for (const { path: keyPath, secret } of keys) {
      const path = signStatePathOf(config, keyPath);
      const opened = files.get(path) ?? (await openSignState(path, { publicKey: secret.publicKey, chainId }));
      if (opened !== undefined) files.set(path, opened);
    }
    await use([...files.values()].sort((a, b) => b.state.floor.sequence - a.state.floor.sequence));
  } finally {
    for (const { file } of files.values()) await file.close();
  }
}

interface Membership {
  readonly self: ReplicaId;
  readonly key: OwnKey;
}

/** Returns this replica's number and key in an epoch, or why it has none. */
export function membershipIn(
  { epoch, members }: EpochDocument,
  config: NodeConfig,
  keys: readonly OwnKey[],
): Membership | { readonly refused: KeyError } {
  const { member: name, key: path } = config;
  const member = members.find((each) => each.name === name);
  if (member === undefined) return { refused: new KeyError('not-a-member', { member: name, epoch }) };
  const key = keys.find(({ secret }) => equalBytes(secret.publicKey, member.publicKey));
  if (key === undefined) return { refused: new KeyError('key-not-member', { path, member: name, epoch }) };
  return { self: member.id, key };
}

export const membershipStatusIn = (
  document: EpochDocument,
  config: NodeConfig,
  keys: readonly OwnKey[],
): EpochMembership => ({
  epoch: document.epoch,
  isMember: !('refused' in membershipIn(document, config, keys)),
});

/**
 * Returns the key with which this node reads from others:
 * its member's key in this epoch, or else its newest key.
 */
export function chooseReadingKey(keys: readonly OwnKey[], { members }: EpochDocument): SecretKey {
  const own = keys.find(({ secret }) => members.some(({ publicKey }) => equalBytes(publicKey, secret.publicKey)));
  return (own ?? keys.at(-1)!).secret; // never empty
}

/** Returns the open guard for this key, or opens it. Closes none. */
export async function findOrOpenGuard(
  open: readonly (Guard | null)[],
  key: OwnKey,
  config: NodeConfig,
  { chainId }: EpochDocument,
): Promise<Guard> {
  const existing = open.find((guard) => guard !== null && equalBytes(guard.publicKey, key.secret.publicKey));
  return existing ?? openGuardOf(config, key, chainId);
}

/**
 * [EPO-23] Opens the guard of the next key early; null if there is none. Otherwise all members would wait for this disk
 * at the switch. Also, a guard that cannot be opened would stop this replica at the switch.
 */
export async function openNextKeyGuard(
  guard: Guard,
  config: NodeConfig,
  [key, next]: readonly OwnKey[],
  chainId: Hash,
): Promise<Guard | null> {
  if (next === undefined || key === undefined || !equalBytes(guard.publicKey, key.secret.publicKey)) return null;
  if (signStatePathOf(config, key.path) === signStatePathOf(config, next.path))
    throw new KeyError('key-without-sign-state', { path: next.path });
  return openGuardOf(config, next, chainId);
}
