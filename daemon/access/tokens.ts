// The bearer tokens of one node's HTTP API. `synod token` creates and revokes them, and access.ts checks them.
//
// A token has the form `synod_NAME_SECRET`, and belongs to the file `tokens/NAME` in the data directory. That file is
// read for each request. So commands need no lock, and a running node sees every change at once.
//
// The file holds a hash of the token and a salt, never the token. The key that signs the holder's bundles is derived
// from the token and the salt together. So neither a stolen disk nor the token alone gives that key.
//
// Without the salt, the holder could use that key at the client API, and so escape roles and revocation. A token has
// 256 random bits, so one SHA-256 protects it on disk. A token belongs to one node, because with a shared token one
// member could act as its holder at the others.

import { createHash, createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { mkdir, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { z } from 'zod';
import { parseAs } from '../../client/ledger/state-statement.ts';
import { toHex } from '../../crypto/bytes.ts';
import { errnoOf } from '../../keys/errors.ts';
import { createFirst } from '../../keys/first-file.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { syncDirectory } from '../../storage/files.ts';
import { type AccessRole, roles } from './roles.ts';

export const TOKENS_MAX = 256;
export const TOKEN_NAME = /^[a-z0-9-]{1,32}$/;
export const TOKEN = /^synod_([a-z0-9-]{1,32})_[0-9a-f]{64}$/;

const hex = z.string().regex(/^[0-9a-f]{64}$/);
const recordSchema = z.object({
  roles: z.array(z.enum(roles)),
  created: z.string(),
  hash: hex,
  salt: hex,
  clientKey: hex,
});
type TokenRecord = z.output<typeof recordSchema>;

/** The holder of a valid token. */
export interface Bearer {
  readonly name: string;
  readonly roles: readonly AccessRole[];
  /** The public half of `secret`, in hex. */
  readonly clientKey: string;
  secret(): SecretKey;
}

/** The hash also covers what the token stands for, so a damaged file cannot give its holder another key. */
const hashOf = (token: string, { salt, clientKey }: Pick<TokenRecord, 'salt' | 'clientKey'>): Buffer =>
  createHash('sha256').update(`${token} ${salt} ${clientKey}`).digest();

/**
 * Returns a token's client key.
 * The holder lacks the salt and the disk lacks the token, so neither can sign alone.
 */
const keyOf = (token: string, salt: string): SecretKey =>
  SecretKey.fromSeed(createHmac('sha256', salt).update(token).digest());

function recordOf(token: string, given: readonly AccessRole[]): TokenRecord {
  const salt = toHex(randomBytes(32));
  const clientKey = toHex(keyOf(token, salt).publicKey);
  const hash = toHex(hashOf(token, { salt, clientKey }));
  return { roles: [...given], created: new Date().toISOString(), hash, salt, clientKey };
}

export class Tokens {
  readonly #directory: string;
  /** The running node's token for the commands in its folder. It has no file here. */
  readonly #own: TokenRecord | null;

  constructor(dataDir: string, ownToken?: string) {
    this.#directory = join(dataDir, 'tokens');
    this.#own = ownToken === undefined ? null : recordOf(ownToken, ['read', 'submit']);
  }

  /** [AUTH-3] Returns null unless the token is valid now. */
  find(token: string): Bearer | null {
    const name = TOKEN.exec(token)?.[1] ?? '';
    const record = this.read(name) ?? this.#own;
    if (record === null || !timingSafeEqual(hashOf(token, record), Buffer.from(record.hash, 'hex'))) return null;
    return {
      name: name || 'operator',
      roles: record.roles,
      clientKey: record.clientKey,
      secret: () => keyOf(token, record.salt),
    };
  }

  names(): string[] {
    return existsSync(this.#directory)
      ? readdirSync(this.#directory)
          .filter((name) => TOKEN_NAME.test(name))
          .sort()
      : [];
  }

  /**
   * Returns null if the file is missing or damaged.
   * The read is synchronous, to keep strangers out of the threads that write the log.
   */
  read(name: string): TokenRecord | null {
    if (!TOKEN_NAME.test(name)) return null;
    try {
      return parseAs(recordSchema, readFileSync(join(this.#directory, name), 'utf8'));
    } catch (error) {
      if (errnoOf(error) === 'ENOENT') return null;
      throw error;
    }
  }

  /** Returns the only copy of a new token. `name` must match TOKEN_NAME. Rejects with EEXIST if the name is taken. */
  async create(name: string, given: readonly AccessRole[]): Promise<{ token: string; clientKey: string }> {
    const token = `synod_${name}_${toHex(randomBytes(32))}`;
    const record = recordOf(token, given);
    await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    await createFirst(join(this.#directory, name), `${JSON.stringify(record)}\n`);
    await syncDirectory(dirname(this.#directory));
    return { token, clientKey: record.clientKey };
  }

  /** Returns false if there is no such token. */
  async revoke(name: string): Promise<boolean> {
    if (!this.names().includes(name)) return false;
    await rm(join(this.#directory, name));
    await syncDirectory(this.#directory);
    return true;
  }
}
