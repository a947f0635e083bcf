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
// Nodes behind one balancer share their tokens by `export` and `import`. A revoked token never returns by itself:
//   - A revocation leaves the file `tokens/revoked.HASH`. Exports and backups carry those files, and nothing drops
//     them.
//   - Revocations after a backup may be lost with the old host. So a restore puts the backup's records *on hold*, in
//     the file `tokens-held`, where no request finds them. The mark `tokens-lost` keeps the node unready.
//   - An import ends that state, but only if its export is newer than the restore. It discards the held records.
//   - If no other node has the tokens, the operator names those that are still valid, and `reviveHeld` takes them. Their
//     client keys are unchanged, so their grants still apply, and no issuer must sign.

import { createHash, createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import { existsSync, statSync } from 'node:fs';
import { mkdir, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { z } from 'zod';
import { tryParseJsonAs } from '../../client/json.ts';
import { toHex } from '../../crypto/bytes.ts';
import { errnoOf } from '../../keys/errors.ts';
import { createFileExclusively } from '../../keys/exclusive-file.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { listFolderContent, makeDirectory, syncDirectory, writeFileAtomically } from '../../storage/files.ts';
import { readStoredFileSync } from '../../storage/stored-file.ts';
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
export type TokenSet = z.output<typeof tokenSetSchema>;

const REVOKED = 'revoked.';

/** The files that a restore leaves beside the folder `tokens`. */
type RestoreFile = 'held' | 'lost' | 'restored';

/** The holder of a valid token. */
export interface TokenHolder {
  readonly name: string;
  /** True for the node's own token, which the commands in its folder use. */
  readonly isOfCommands?: boolean;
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
    if (this.#hasEnded(record)) return null;

    return {
      name: name || 'operator',
      isOfCommands: name === '',
      roles: record.roles,
      clientKey: record.clientKey,
      deriveSecretKey: () => deriveClientKey(token, record.salt),
    };
  }

  /** True if this holder's token has a file here, and is valid now. */
  isStillValid({ name, clientKey }: Pick<TokenHolder, 'name' | 'clientKey'>): boolean {
    const record = this.readRecord(name);
    return record?.clientKey === clientKey && !this.#hasEnded(record);
  }

  #hasEnded(record: TokenRecord): boolean {
    return this.#isRevoked(record) || Date.parse(record.until ?? '') <= Date.now();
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
      return tryParseJsonAs(recordSchema, readText(join(this.#directory, name)));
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

  /** Revokes a token, also one that is on hold. Returns false if there is no such token. */
  async revoke(name: string): Promise<boolean> {
    const record = this.readRecord(name) ?? this.readHeld().get(name);
    if (record === undefined && !this.listNames().includes(name)) return false;

    if (record !== undefined) await this.addRevoked([record.hash]);
    await rm(join(this.#directory, name), { force: true });
    await syncDirectory(this.#directory);
    return true;
  }

  #isRevoked({ hash }: TokenRecord): boolean {
    return existsSync(join(this.#directory, REVOKED + hash));
  }

  listRevoked(): string[] {
    return listFolderContent(this.#directory).flatMap((file) => /^revoked\.([0-9a-f]{64})$/.exec(file)?.[1] ?? []);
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
      revoked: this.listRevoked(),
    };
  }

  /** [AUTH-15] Like `export`. A node that still waits for its tokens also passes on the held ones. */
  exportForBackup(): TokenSet {
    const own = this.export();
    return this.areLost ? { ...own, tokens: { ...Object.fromEntries(this.readHeld()), ...own.tokens } } : own;
  }

  /**
   * Returns the time of this node's restore in ms, or 0.
   * Damage can move the noted time in either direction, so the file's last change counts too.
   */
  #readRestoreTime(): number {
    const path = this.#pathOf('restored');
    if (!existsSync(path)) return 0;
    const noted = Date.parse(readText(path));
    const changed = Math.floor(statSync(path).mtimeMs);
    const pastTimes = [noted, changed].filter((time) => time <= Date.now());
    return pastTimes.length > 0 ? Math.max(...pastTimes) : changed;
  }

  /**
   * [AUTH-16] Adds another node's tokens and revocations, and discards the held records.
   * Returns why that is refused, or null. It can be repeated.
   */
  async import(set: TokenSet): Promise<string | null> {
    if (Date.parse(set.at) < this.#readRestoreTime()) return 'it is older than the restore of this node';

    const problem = await this.#addTokens(set);
    if (problem !== null) return problem;
    for (const file of ['held', 'lost'] as const) await this.#removeDurably(file);
    return null;
  }

  /**
   * [AUTH-16] Makes these held tokens valid again, all or none. The others stay on hold.
   * Returns why that is refused, or null. It can be repeated.
   */
  async reviveHeld(names: readonly string[]): Promise<string | null> {
    const held = this.#readUnrevokedOfBackup();
    const unknown = names.find((name) => !held.has(name));
    if (unknown !== undefined) return `no token named ${unknown} is on hold`;

    const tokens = Object.fromEntries([...held].filter(([name]) => names.includes(name)));
    const problem = await this.#addTokens({ tokens, revoked: [] });
    if (problem === null) await this.#removeDurably('lost');
    return problem;
  }

  /** Returns why the tokens and revocations are refused, or null if they were added. */
  async #addTokens({ tokens, revoked }: Omit<TokenSet, 'at'>): Promise<string | null> {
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
    return null;
  }

  /** Returns the records that are on hold, by their names. */
  readHeld(): Map<string, TokenRecord> {
    const unrevoked = [...this.#readUnrevokedOfBackup()];
    return new Map(unrevoked.filter(([name, { hash }]) => this.readRecord(name)?.hash !== hash));
  }

  /** Returns no records if the file is missing or damaged. */
  #readUnrevokedOfBackup(): Map<string, TokenRecord> {
    const path = this.#pathOf('held');
    const set = existsSync(path) ? tryParseJsonAs(tokenSetSchema, readText(path)) : null;
    return new Map(Object.entries(set?.tokens ?? {}).filter(([, record]) => !this.#isRevoked(record)));
  }

  /** [AUTH-15] Puts a backup's records on hold. `exported` is the text of its `exportForBackup`. */
  async hold(exported: Uint8Array): Promise<void> {
    await this.markLost();
    await writeFileAtomically(this.#pathOf('held'), exported);
  }

  /** True from `markLost` until the next import. */
  get areLost(): boolean {
    return existsSync(this.#pathOf('lost'));
  }

  async markLost(): Promise<void> {
    await this.markRestored();
    await writeFileAtomically(this.#pathOf('lost'), Buffer.from(new Date().toISOString()));
  }

  /** From now on, `import` refuses every earlier export. */
  async markRestored(): Promise<void> {
    await writeFileAtomically(this.#pathOf('restored'), Buffer.from(new Date().toISOString()));
  }

  #pathOf(file: RestoreFile): string {
    return `${this.#directory}-${file}`;
  }

  async #removeDurably(file: RestoreFile): Promise<void> {
    if (!existsSync(this.#pathOf(file))) return;
    await rm(this.#pathOf(file));
    await syncDirectory(dirname(this.#directory));
  }
}

const readText = (path: string): string => String(readStoredFileSync(path).bytes);
