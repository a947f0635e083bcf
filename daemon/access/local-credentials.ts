// [AUTH-12] Gives the commands in a node's folder the node's right to read.
//
// The epoch names the replica key, but on an installed host that key is encrypted, and only root can read its
// passphrase. So at each start the node writes one file into its data directory, for its own user alone:
//   - A new reading key. This node serves that key as a named client, which a backup needs.
//   - A read credential for that key from each replica key (keys/reader-pass.ts). Other nodes accept it while this node
//     is down, and until it starts again (notices.ts).
//   - The notices that name that key. A command shows them, because the node may have stopped before it could.
//   - A new token for this node's HTTP API. It dies with the process, so it is worthless to a program that takes the
//     port while the node is down. That program may still be there when the node starts. So the file first has a
//     void token, and gets the real one when the node holds its ports (node/services.ts).
// Nothing in the file can vote, or write to a permissioned chain.
//
// The same file names the application, because the node may have got it from its command line and not from the config.

import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { z } from 'zod';
import { hexSchema, hexToBytes, tryParseJsonAs } from '../../client/json.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { SEED_BYTES, SecretKey } from '../../keys/keypair.ts';
import { attachReaderPasses, type ReaderKey } from '../../keys/reader-pass.ts';
import { announceSecretAccess } from '../../keys/secret-access.ts';
import { isSystemErrorOf } from '../../protocol/base/system-error.ts';
import type { Hash } from '../../protocol/base/types.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { writeFileAtomically } from '../../storage/files.ts';
import { readStoredFileSync } from '../../storage/stored-file.ts';
import type { NodeConfig } from '../config.ts';
import type { Logger } from '../ports.ts';

/** The name among the config's `clients`. No operator can give this one. */
export const OWN_READER = '(backup)';
/** The node's own token begins like this. Its name is empty, which no operator can give. */
export const OWN_TOKEN_PREFIX = 'synod__';

const schema = z.object({
  seed: hexSchema.check(z.length(2 * SEED_BYTES)),
  passes: hexSchema,
  /** Absent if an older release has written the file. */
  notices: z.array(hexSchema).optional(),
  token: hexSchema,
  app: z.string().optional(),
  appOptions: z.array(z.string()).optional(),
  appSocket: z.string().optional(),
});
const readerFilePath = ({ dataDir }: NodeConfig): string => join(dataDir, 'reader.json');

const generateOwnToken = (): string => OWN_TOKEN_PREFIX + toHex(randomBytes(32));

const seedsOfNodes = new WeakMap<NodeConfig, Buffer>();

/** Returns the same seed for each role of a running node, so that a change of role ends no command. */
function readerSeedOf(config: NodeConfig): Buffer {
  const seed = seedsOfNodes.get(config) ?? randomBytes(SEED_BYTES);
  seedsOfNodes.set(config, seed);
  return seed;
}

/** Returns the public key of the reader that `createLocalCredentials` writes for this node. */
export const readerOf = (config: NodeConfig): Bytes => SecretKey.fromSeed(readerSeedOf(config)).publicKey;

/**
 * Writes the file, with a void token. Returns the config with the new key among its clients, and with the real token.
 * `saveOwnToken` writes the file again, with that token.
 */
export async function createLocalCredentials(
  config: NodeConfig,
  keys: readonly SecretKey[],
  chainId: Hash,
  notices: readonly Bytes[],
  logger: Logger,
) {
  const seed = readerSeedOf(config);
  const { publicKey, passes } = attachReaderPasses(SecretKey.fromSeed(seed), keys, chainId);

  const [app, appSocket] = [config.app, config.appSocket].map((path) => path && resolve(path));
  const reader = { seed: toHex(seed), passes: toHex(passes), notices: notices.map((each) => toHex(each)) };
  const content = { ...reader, app, appOptions: config.appOptions, appSocket };
  const save = (token: string): Promise<void> => {
    const text = JSON.stringify({ ...content, token: token.slice(OWN_TOKEN_PREFIX.length) });
    return writeFileAtomically(readerFilePath(config), Buffer.from(text));
  };
  const warn = (error: unknown) =>
    logger.warn(
      { error: errorMessageOf(error) },
      'until a restart, commands may need a token, and no backup gets the state',
    );
  await save(generateOwnToken()).catch((error) => {
    warn(error);
    // This start outdates the earlier file. Without that file, commands read with the replica key.
    return rm(readerFilePath(config), { force: true }).catch(() => {});
  });

  const ownToken = generateOwnToken();
  const clients = { ...config.clients, [OWN_READER]: toHex(publicKey) };
  return { ...config, clients, ownToken, saveOwnToken: () => save(ownToken).catch(warn) };
}

function readReaderFile(config: NodeConfig) {
  try {
    // The file holds a secret key and a token (KEY-6).
    const path = readerFilePath(config);
    if (existsSync(path)) announceSecretAccess();
    return tryParseJsonAs(schema, String(readStoredFileSync(path).bytes));
  } catch (error) {
    // The node has never run, or belongs to another user.
    if (isSystemErrorOf(error, 'missing', 'wrong-type', 'denied')) return null;
    throw error;
  }
}

export function readOwnReaderKey(config: NodeConfig): ReaderKey | null {
  const stored = readReaderFile(config);
  if (stored === null) return null;

  const notices = stored.notices?.map((each) => hexToBytes(each));
  return Object.assign(SecretKey.fromSeed(hexToBytes(stored.seed)), { passes: hexToBytes(stored.passes), notices });
}

export function readOwnToken(config: NodeConfig): string | null {
  const stored = readReaderFile(config);
  return stored && OWN_TOKEN_PREFIX + stored.token;
}

/** Returns the config, with the application of the node's last start if it names none. */
export function withLastStartedApp(config: NodeConfig): NodeConfig {
  const { app, appOptions, appSocket } = readReaderFile(config) ?? {};
  return config.app || config.appSocket ? config : { ...config, app, appOptions, appSocket };
}
