// Epoch changes for a bench cluster, and the files of a node that joins it. A change is signed with
// the cluster's local key files, by the operators of all members, and submitted through the HTTP API.
//
// Signing and submitting are separate functions, so that the signing does not count in a measurement. A change is valid
// only for the epoch in which it was signed, so wait for the next epoch before signing another.

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { writeKeyFile } from '../../../cli/shared/key-files.ts';
import {
  CONFIG_FILE,
  createSignState,
  OPERATORS_DIRECTORY,
  REPLICA_KEY_FILE,
} from '../../../cli/shared/network-files.ts';
import { NodeApi } from '../../../cli/shared/node-api.ts';
import { findFreePortRange } from '../../../cli/shared/ports.ts';
import { fetchEpochs } from '../../../cli/shared/replica-epochs.ts';
import { native } from '../../../crypto/native.ts';
import type { NodeConfigDocument } from '../../../daemon/config.ts';
import { Authority } from '../../../keys/authority.ts';
import { signJoin } from '../../../keys/join.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { loadKey } from '../../../keys/keystore.ts';
import { asHash, asHeight } from '../../../protocol/base/types.ts';
import { type Change, encodeControl, encodeControlBody } from '../../../protocol/verify/verify.ts';
import type { BenchCluster } from './cluster.ts';

const nextKeyFile = 'next.key';
const askMs = 5_000;

/** Creates the replica's next key. Call this before the replica starts. */
export async function giveNextKey({ directory, genesis }: BenchCluster, name: string): Promise<void> {
  const path = join(directory, name, nextKeyFile);
  await makeKey(path, genesis);
  setFields(join(directory, name, CONFIG_FILE), { nextKey: nextKeyFile });
}

/** Creates the directory of a node that is not a member yet. */
export async function makeObserver({ directory, genesis, names }: BenchCluster, name: string): Promise<void> {
  mkdirSync(join(directory, name));
  await makeKey(join(directory, name, REPLICA_KEY_FILE), genesis);
  await writeKeyFile(join(directory, OPERATORS_DIRECTORY, `${name}.key`), SecretKey.generate(), null);
  const port = await findFreePortRange('127.0.0.1', 2);
  const [first, second] = names.slice(0, 2).map((other) => configOf(join(directory, other, CONFIG_FILE)));
  const document: NodeConfigDocument = {
    genesis: `../${names[0]}/genesis.json`,
    member: name,
    key: REPLICA_KEY_FILE,
    dataDir: 'data',
    listen: { host: '127.0.0.1', port },
    peers: { ...first?.peers, ...second?.peers },
    http: { host: '127.0.0.1', port: port + 1 },
    log: { level: 'info', format: 'json' },
    retainBlocks: 'all',
  };
  writeFileSync(join(directory, name, CONFIG_FILE), JSON.stringify(document));
}

export const addressOf = ({ directory }: BenchCluster, name: string): string =>
  `ws://127.0.0.1:${configOf(join(directory, name, CONFIG_FILE)).listen.port}`;

export const publicKeyOf = async ({ directory }: BenchCluster, name: string, which: 'replica' | 'next' | 'operator') =>
  (await keyAt(pathOf(directory, name, which))).publicKey;

/** Returns a control transaction, signed by the operators of all members and by any new replica key. */
export async function signedChange(
  cluster: BenchCluster,
  change: Change,
  joining?: { readonly name: string; readonly which: 'replica' | 'next' },
): Promise<{ readonly control: Uint8Array; readonly epoch: number }> {
  const { directory, genesis } = cluster;
  const epochs = await fetchEpochs(new NodeApi(cluster.api(cluster.names[1]!)), genesis, askMs);
  if (epochs === null) throw new Error('bench: no epochs are served');
  const { chainId } = genesis;
  const { epoch, hash, members } = epochs.last;
  const validUntil = asHeight(10_000_000);
  const payload = encodeControlBody({ chainId, epoch, epochHash: hash, validUntil, changes: [change] });
  const digest = asHash(native.sha256(payload));
  const signatures = [];
  for (const { name } of members) {
    const key = await keyAt(pathOf(directory, name, 'operator'));
    signatures.push({ operatorKey: key.publicKey, signature: await new Authority(key).signControl(chainId, digest) });
  }
  const joins = [];
  if (joining !== undefined) {
    const secret = await keyAt(pathOf(directory, joining.name, joining.which));
    const { height } = await cluster.lead();
    const at = { chainId, digest, height: asHeight(height) };
    joins.push({ publicKey: secret.publicKey, height: at.height, signature: signJoin(secret, at) });
  }
  return { control: encodeControl({ payload, signatures, joins }), epoch: epoch + 1 };
}

/** Resolves when a replica has accepted the transaction. */
export async function submitChange(cluster: BenchCluster, control: Uint8Array): Promise<void> {
  const answer = await new NodeApi(cluster.api(cluster.names[1]!)).postTransaction(control, askMs);
  if (answer?.code !== null) throw new Error(`bench: the change was not accepted: ${answer?.code} ${answer?.message}`);
}

async function makeKey(path: string, genesis: BenchCluster['genesis']): Promise<void> {
  const secret = SecretKey.generate();
  await writeKeyFile(path, secret, null);
  await createSignState(`${path}.sign-state`, secret, genesis);
}

const pathOf = (directory: string, name: string, which: 'replica' | 'next' | 'operator'): string =>
  which === 'operator'
    ? join(directory, OPERATORS_DIRECTORY, `${name}.key`)
    : join(directory, name, which === 'next' ? nextKeyFile : REPLICA_KEY_FILE);

const keyAt = async (path: string): Promise<SecretKey> =>
  (await loadKey({ path, passphrase: { from: 'ask', ask: async () => '' } })).secret;

// Written by this process, or by `createNetwork` for it.
const configOf = (path: string): NodeConfigDocument => JSON.parse(readFileSync(path, 'utf8'));

function setFields(path: string, fields: Partial<NodeConfigDocument>): void {
  writeFileSync(path, JSON.stringify({ ...configOf(path), ...fields }));
}
