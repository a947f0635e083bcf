// The bearer tokens of one node's HTTP API. `synod node token` creates and revokes them, and access.ts checks them.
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
//
// Nodes behind one balancer share their tokens by `export` and `import`. A revoked token never returns, by three rules:
//   - A revocation leaves the file `tokens/revoked.HASH`. Exports and backups carry those files, and nothing drops
//     them.
//   - A backup holds no token. A restored node has the file `tokens-lost`, and is not ready until an import.
//   - That node refuses every export from before its restore, because later revocations may be lost with the old host.

import { createHash, createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { mkdir, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { z } from 'zod';
import { tryParseJsonAs } from '../../client/ledger/state-statement.ts';
import { toHex } from '../../crypto/bytes.ts';
import { errnoOf } from '../../keys/errors.ts';
import { createFileExclusively } from '../../keys/exclusive-file.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { listFolderContent, makeDirectory, syncDirectory, writeFileAtomically } from '../../storage/files.ts';
import { type AccessRole, roles } from './roles.ts';

export const TOKENS_MAX = 256;
export const TOKEN_NAME = /^[a-z0-9-]{1,32}$/;
export const TOKEN = /^synod_([a-z0-9-]{1,32})_[0-9a-f]{64}$/;

const hex = z.string().regex(/^[0-9a-f]{64}$/);
const recordSchema = z.object({
  roles: z.array(z.enum(roles)),
  created: z.string(),
  until: z.iso.datetime().optional(),
  hash: hex,
  salt: hex,
  clientKey: hex,
});
type TokenRecord = z.output<typeof recordSchema>;

/** The output of `synod node token export`. It holds no token, but with a token it gives that token's client key. */
export const tokenSetSchema = z.object({
  at: z.iso.datetime(),
  tokens: z.record(z.string().regex(TOKEN_NAME), recordSchema),
  revoked: z.array(hex),
});
type TokenSet = z.output<typeof tokenSetSchema>;

const REVOKED = 'revoked.';

/** The holder of a valid token. */
export interface TokenHolder {
  readonly name: string;
  readonly roles: readonly AccessRole[];
  /** The public half of `deriveSecretKey`, in hex. */
  readonly clientKey: string;
  deriveSecretKey(): SecretKey;
}

/** The hash also covers what the token stands for, so a damaged file cannot give its holder another key. */
const hashToken = (
  token: string,
  { salt, clientKey, until = '' }: Pick<TokenRecord, 'salt' | 'clientKey' | 'until'>,
): Buffer => createHash('sha256').update(`${token} ${salt} ${clientKey}${until}`).digest();

/**
 * Returns a token's client key.
 * The holder lacks the salt and the disk lacks the token, so neither can sign alone.
 */
const deriveClientKey = (token: string, salt: string): SecretKey =>
  SecretKey.fromSeed(createHmac('sha256', salt).update(token).digest());

function createTokenRecord(token: string, given: readonly AccessRole[], until?: string): TokenRecord {
  const salt = toHex(randomBytes(32));
  const clientKey = toHex(deriveClientKey(token, salt).publicKey);
  const hash = toHex(hashToken(token, { salt, clientKey, until }));
  return { roles: [...given], created: new Date().toISOString(), until, hash, salt, clientKey };
}

export class TokenStore {
  readonly #directory: string;
  /** The running node's token for the commands in its folder. It has no file here. */
  readonly #ownRecord: TokenRecord | null;

  constructor(dataDir: string, ownToken?: string) {
    this.#directory = join(dataDir, 'tokens');
    this.#ownRecord = ownToken === undefined ? null : createTokenRecord(ownToken, ['read', 'submit']);
  }

  /** [AUTH-3] Returns null unless the token is valid now. */
  authenticate(token: string): TokenHolder | null {
    const name = TOKEN.exec(token)?.[1] ?? '';
    const record = this.readRecord(name) ?? this.#ownRecord;
    if (record === null || !timingSafeEqual(hashToken(token, record), Buffer.from(record.hash, 'hex'))) return null;
    if (this.#isRevoked(record) || Date.parse(record.until ?? '') <= Date.now()) return null;

    return {
      name: name || 'operator',
      roles: record.roles,
      clientKey: record.clientKey,
      deriveSecretKey: () => deriveClientKey(token, record.salt),
    };
  }

  listNames(): string[] {
    return listFolderContent(this.#directory)
      .filter((name) => TOKEN_NAME.test(name))
      .sort();
  }

  /**
   * Returns null if the file is missing or damaged.
   * The read is synchronous, to keep strangers out of the threads that write the log.
   */
  readRecord(name: string): TokenRecord | null {
    if (!TOKEN_NAME.test(name)) return null;
    try {
      return tryParseJsonAs(recordSchema, readFileSync(join(this.#directory, name), 'utf8'));
    } catch (error) {
      if (errnoOf(error) === 'ENOENT') return null;
      throw error;
    }
  }

  /** Returns the only copy of a new token. `name` must match TOKEN_NAME. Rejects with EEXIST if the name is taken. */
  async create(
    name: string,
    given: readonly AccessRole[],
    until?: Date,
  ): Promise<{ token: string; clientKey: string }> {
    const token = `synod_${name}_${toHex(randomBytes(32))}`;
    const record = createTokenRecord(token, given, until?.toISOString());

    await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    await createFileExclusively(join(this.#directory, name), `${JSON.stringify(record)}\n`);
    await syncDirectory(dirname(this.#directory));
    return { token, clientKey: record.clientKey };
  }

  /** Returns false if there is no such token. */
  async revoke(name: string): Promise<boolean> {
    if (!this.listNames().includes(name)) return false;

    const record = this.readRecord(name);
    if (record !== null) await this.addRevoked([record.hash]);
    await rm(join(this.#directory, name));
    await syncDirectory(this.#directory);
    return true;
  }

  #isRevoked({ hash }: TokenRecord): boolean {
    return existsSync(join(this.#directory, REVOKED + hash));
  }

  async addRevoked(hashes: readonly string[]): Promise<void> {
    for (const hash of hashes) await this.#writeFile(REVOKED + hash, '');
  }

  async #writeFile(file: string, text: string): Promise<void> {
    await makeDirectory(this.#directory);
    await writeFileAtomically(join(this.#directory, file), Buffer.from(text));
  }

  export(): TokenSet {
    const records = this.listNames().map((name) => [name, this.readRecord(name)]);
    return {
      at: new Date().toISOString(),
      tokens: Object.fromEntries(records.filter(([, record]) => record !== null)),
      revoked: listFolderContent(this.#directory).flatMap((file) => /^revoked\.(\w{64})$/.exec(file)?.[1] ?? []),
    };
  }

  /** Adds another node's tokens and revocations. Returns why that is refused, or null. It can be repeated. */
  async import({ at, tokens, revoked }: TokenSet): Promise<string | null> {
    const restored = `${this.#directory}-restored`;
    if (existsSync(restored) && at < readFileSync(restored, 'utf8')) return 'it is older than the restore of this node';

    const isUnrevoked = ([, record]: [string, TokenRecord]) =>
      !this.#isRevoked(record) && !revoked.includes(record.hash);
    const own = Object.entries(this.export().tokens);
    const given = new Map(Object.entries(tokens).filter(isUnrevoked));

    const clash = own.filter(isUnrevoked).find(([name, { hash }]) => hash !== (given.get(name)?.hash ?? hash));
    if (clash !== undefined) return `this node has another token named ${clash[0]}`;
    if (new Map([...own.filter(isUnrevoked), ...given]).size > TOKENS_MAX)
      return `a node has at most ${TOKENS_MAX} tokens`;

    await this.addRevoked(revoked);
    for (const [name] of own.filter((each) => !isUnrevoked(each))) await this.revoke(name);
    for (const [name, record] of given) await this.#writeFile(name, `${JSON.stringify(record)}\n`);
    await rm(`${this.#directory}-lost`, { force: true });
    return null;
  }

  /** True from `markLost` until the next import. */
  get areLost(): boolean {
    return existsSync(`${this.#directory}-lost`);
  }

  async markLost(): Promise<void> {
    for (const mark of ['restored', 'lost'])
      await writeFileAtomically(`${this.#directory}-${mark}`, Buffer.from(new Date().toISOString()));
  }
}
