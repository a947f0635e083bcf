// [APP-25] Lets commands on the node's host, such as a backup, reach the running application.
// At each start the node writes a new reading key into its data directory, and accepts that key as a client.
// A command that can read the data directory therefore needs neither a passphrase nor a token.
// The same file names the application, because the node may have got it from its command line and not from the config.

import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { z } from 'zod';
import { bytesOf, hexSchema, parseAs } from '../../client/ledger/state-statement.ts';
import { toHex } from '../../crypto/bytes.ts';
import { SEED_BYTES, SecretKey } from '../../keys/keypair.ts';
import { reasonOf } from '../../storage/errors.ts';
import { writeWhole } from '../../storage/files.ts';
import type { NodeConfig } from '../config.ts';
import type { Logger } from '../ports.ts';
import { hasApp } from './host.ts';
import { savedSchema } from './saved-state.ts';

/** The name among the config's `clients`. No operator can give this one. */
export const OWN_READER = '(backup)';

/** The node's answer if this reader asks for a snapshot. A node that cannot answer now gives none. */
export const ownOfferSchema = z.union([savedSchema, z.enum(['no-snapshots', 'diverged', 'empty'])]);
export type OwnOffer = z.output<typeof ownOfferSchema>;

const schema = z.object({
  seed: hexSchema.length(2 * SEED_BYTES),
  app: z.string().optional(),
  appOptions: z.array(z.string()).optional(),
  appSocket: z.string().optional(),
});
const fileOf = ({ dataDir }: NodeConfig): string => join(dataDir, 'app-reader.json');

/** Returns the config with the new key among its clients. */
export async function addOwnReader(config: NodeConfig, logger: Logger): Promise<NodeConfig> {
  const seed = randomBytes(SEED_BYTES);
  const [app, appSocket] = [config.app, config.appSocket].map((path) => path && resolve(path));
  const content = JSON.stringify({ seed: toHex(seed), app, appOptions: config.appOptions, appSocket });
  const written = hasApp(config)
    ? writeWhole(fileOf(config), Buffer.from(content))
    : rm(fileOf(config), { force: true });
  await written.catch((error) =>
    logger.warn({ error: reasonOf(error) }, 'no backup can get the state until a restart'),
  );
  if (!hasApp(config)) return config;
  return { ...config, clients: { ...config.clients, [OWN_READER]: toHex(SecretKey.fromSeed(seed).publicKey) } };
}

function read(config: NodeConfig) {
  return existsSync(fileOf(config)) ? parseAs(schema, readFileSync(fileOf(config), 'utf8')) : null;
}

export function ownReaderKey(config: NodeConfig): SecretKey | null {
  const seed = read(config)?.seed;
  return seed === undefined ? null : SecretKey.fromSeed(bytesOf(seed));
}

/** Returns the config, with the application of the node's last start if it names none. */
export function withLastApp(config: NodeConfig): NodeConfig {
  const { app, appOptions, appSocket } = read(config) ?? {};
  return hasApp(config) ? config : { ...config, app, appOptions, appSocket };
}
