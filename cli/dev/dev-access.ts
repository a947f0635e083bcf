// Makes a permissioned development network usable at once. The network's directory gets two more files:
//
//   dev-issuer.key   the only issuer's key, unencrypted
//   tokens           one token with all roles, which every replica knows, in the form that the commands read
//
// A genesis document holds no grants. So the token's client key and client.key get theirs when the network first runs.

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Bytes } from '../../crypto/bytes.ts';
import { roles } from '../../daemon/access/roles.ts';
import { TokenStore } from '../../daemon/access/tokens.ts';
import { loadConfig } from '../../daemon/config.ts';
import { Authority } from '../../keys/authority.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { asEpoch } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { NO_END } from '../../protocol/chain/grant.ts';
import { unwrapOrThrow } from '../shared/errors.ts';
import { fromCheckedHex, readTextFile } from '../shared/input-files.ts';
import { inspectKeyFile, openKeyFile, writeKeyFile } from '../shared/key-files.ts';
import { CLIENT_KEY_FILE } from '../shared/network-files.ts';
import { createFile, PRIVATE } from '../shared/output-files.ts';
import { listTokensInText, TOKEN_FILE_BYTES_MAX } from '../shared/token-files.ts';

export const ISSUER_KEY_FILE = 'dev-issuer.key';
const TOKENS_FILE = 'tokens';
const TOKEN_NAME = 'dev';
const SHARE = 10;

export interface DevClient {
  readonly name: string;
  /** In hex. */
  readonly publicKey: string;
}

/** True if `createDevAccess` has prepared this network. */
export const hasDevAccess = (directory: string): boolean => existsSync(join(directory, ISSUER_KEY_FILE));

export async function createDevAccess(
  directory: string,
  configFiles: readonly string[],
  issuer: SecretKey,
): Promise<void> {
  const configs = configFiles.map((file) => unwrapOrThrow(loadConfig(file)));
  const [first, ...others] = configs.map(({ dataDir }) => new TokenStore(dataDir));
  const { token } = await first!.create(TOKEN_NAME, roles);
  for (const store of others) {
    const problem = await store.import(first!.export());
    if (problem !== null) throw new Error(`a new replica refuses the token: ${problem}`);
  }

  const lines = configs.map(({ http }) => `http://${http!.host}:${http!.port} ${token}\n`);
  createFile(join(directory, TOKENS_FILE), lines.join(''), PRIVATE);
  await writeKeyFile(join(directory, ISSUER_KEY_FILE), issuer, null);
}

export const readDevToken = (directory: string): string | null =>
  listTokensInText(readTextFile(join(directory, TOKENS_FILE), TOKEN_FILE_BYTES_MAX))[0] ?? null;

/** Returns the keys that get a grant. `configFile` is that of any replica. */
export function listDevClients(directory: string, configFile: string): DevClient[] {
  const record = new TokenStore(unwrapOrThrow(loadConfig(configFile)).dataDir).readRecord(TOKEN_NAME);
  return [
    { name: 'dev-client', publicKey: inspectKeyFile(join(directory, CLIENT_KEY_FILE)).publicKey },
    ...(record === null ? [] : [{ name: 'dev-token', publicKey: record.clientKey }]),
  ];
}

/** Returns the transaction that grants this client. */
export async function signDevGrant(
  directory: string,
  genesis: Genesis,
  client: DevClient,
  serial: number,
): Promise<Bytes> {
  const issuer = new Authority(await openKeyFile(join(directory, ISSUER_KEY_FILE), undefined));
  const grant = { client: fromCheckedHex(client.publicKey), name: client.name, share: SHARE, end: NO_END };
  return issuer.signGrant(genesis.chainId, { ...grant, epoch: asEpoch(0), serial });
}
