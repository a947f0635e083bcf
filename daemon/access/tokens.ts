// The bearer tokens of one node's HTTP API. `synod node token` creates, rotates and revokes them, and access.ts checks
// them.
//
// A token has the form `synod_NAME_SECRET`, and belongs to the record in the file `tokens/NAME` of the data directory
// (token-record.ts). A token belongs to one node, because with a shared token one member could act as its holder at the
// others.
//
// [AUTH-3] A running node sees every change at once. The requests of one turn of the event loop share one check of
// a token, but a turn can be long. So each request still asks the system whether the file is the same. Every command
// that ends a token replaces or removes that file before it returns.
//
// [AUTH-23] "Unknown" is a final answer, so it needs an intact store. A damaged or vanished record gives another result.
// So does a missing folder `tokens`, since a node cannot tell whether it has lost that folder or has never had one.
//
// Nodes behind one balancer share their tokens by `export` and `import`, and learn each other's revocations and ends of
// overlaps by themselves (notices.ts). A learnt end is in the file `tokens/ends.ID`, because only a token can rewrite its
// record. A revoked token never returns by itself:
//   - A revocation leaves the file `tokens/revoked.ID`. Exports and backups carry those files, and nothing drops them.
//   - Revocations after a backup may be lost with the old host. So a restore stores the backup's records as
//     *unconfirmed*, in the file `tokens-held`, where no request finds them. The mark `tokens-lost` keeps the node
//     unready.
//   - An import ends that state, but only if its export is newer than the restore. It discards the held records.
//   - If no other node has the tokens, the operator names those that are still valid, and `reviveHeld` takes them. Their
//     client keys are unchanged, so their grants still apply, and no issuer must sign.

import { createHash, randomBytes } from 'node:crypto';
import { existsSync, rmSync, type Stats, statSync } from 'node:fs';
import { mkdir, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { z } from 'zod';
import { tryParseJsonAs } from '../../client/json.ts';
import { toHex } from '../../crypto/bytes.ts';
import { errnoOf } from '../../keys/errors.ts';
import { createFileExclusively } from '../../keys/exclusive-file.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { listFolderContent, makeDirectory, syncDirectory, writeFileAtomically } from '../../storage/files.ts';
import { readStoredFileSync } from '../../storage/stored-file.ts';
import type { AccessRole } from './roles.ts';
import { type Claim, endByClaims, NO_END, REVOCATION } from './token-claims.ts';
import {
  claimsOf,
  createRecord,
  endOf,
  findSecret,
  idOf,
  isIntact,
  isOutdatedBy,
  mergeRecords,
  newestSecretOf,
  openClientKey,
  type Rotation,
  recordSchema,
  rotateRecord,
  secretsOf,
  type TokenRecord,
  withEnds,
} from './token-record.ts';

export const TOKENS_MAX = 256;
/** The tokens of one name that a rotation may leave in its record. Each request computes a hash for each. */
export const SECRETS_MAX = 16;
export const TOKEN_NAME = /^[a-z0-9-]{1,32}$/;
export const TOKEN = /^synod_([a-z0-9-]{1,32})_[0-9a-f]{64}$/;

/** The output of `synod node token export`. It holds no token, but with a token it gives that token's client key. */
export const tokenSetSchema = z.object({
  at: z.iso.datetime(),
  /** The exporter's name. Absent in a backup, and if an older release has made the export. */
  from: z.string().regex(TOKEN_NAME).optional(),
  tokens: z.record(z.string().regex(TOKEN_NAME), recordSchema),
  revoked: z.array(z.string().regex(/^[0-9a-f]{64}$/)),
});
export type TokenSet = z.output<typeof tokenSetSchema>;

const REVOKED = 'revoked.';
const ENDS = 'ends.';
const claimsSchema = z.array(z.object({ created: z.int().min(0).max(NO_END), end: z.int().min(0).max(NO_END) }));
/** A file system may give the same time to two changes that are this close. */
const SAME_TIME_MS = 1_000;

export interface ClaimedToken {
  readonly name: string;
  readonly claims: readonly Claim[];
}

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

export interface NewestToken extends Pick<TokenHolder, 'name' | 'roles' | 'clientKey'> {
  readonly until: string | undefined;
}

/** A token that the node has issued, and whose time is over. Only its holder can show it. */
export interface ExpiredToken {
  readonly status: 'expired';
  readonly name: string;
  readonly roles: readonly AccessRole[];
  /** In ms since 1970. */
  readonly expiredAt: number;
  /** True if a rotation has made a newer token. */
  readonly isReplaced: boolean;
}

export type TokenCheck =
  | { readonly status: 'valid'; readonly holder: TokenHolder; readonly endsAt: number }
  | ExpiredToken
  /** Malformed, revoked, or from another node. */
  | { readonly status: 'unknown' }
  /** The node has no folder of tokens. Any stranger can get this result. */
  | { readonly status: 'no-tokens' }
  /** The record is damaged, has vanished, or cannot be read. The name in the token is unproved. */
  | { readonly status: 'unreadable'; readonly name: string; readonly error: Error };

/** A valid token, with the file that has shown it. */
type ValidToken = Extract<TokenCheck, { status: 'valid' }> & { readonly path: string; readonly file: Stats };

export const describeExpiry = ({ name, expiredAt }: Pick<ExpiredToken, 'name' | 'expiredAt'>): string =>
  `token ${name} expired at ${new Date(expiredAt).toISOString().replace(/\.\d+/, '')}`;

export const tokenFolderOf = (dataDir: string): string => join(dataDir, 'tokens');

const generateToken = (name: string): string => `synod_${name}_${toHex(randomBytes(32))}`;

const prefixOfDamaged = (name: string): string =>
  createHash('sha256').update(`damaged ${name}`).digest('hex').slice(0, 48);

/** Stands for the unknown id of a damaged record. It holds the name and the time, in the form of any other id. */
const idOfDamaged = (name: string): string => prefixOfDamaged(name) + Date.now().toString(16).padStart(16, '0');

/** [AUTH-21] True if one of these revocations has the record's id, or has its name and is not older than the record. */
function isRevokedBy(revoked: readonly string[], name: string, record: TokenRecord): boolean {
  const prefix = prefixOfDamaged(name);
  const isOfDamagedCopy = (id: string) =>
    id.startsWith(prefix) && Number.parseInt(id.slice(prefix.length), 16) >= Date.parse(record.created);
  return revoked.includes(idOf(record)) || revoked.some(isOfDamagedCopy);
}

/** Unlike `existsSync`, throws if the system cannot tell. */
const isPresent = (path: string): boolean => statSync(path, { throwIfNoEntry: false }) !== undefined;

const isSameFile = (one: Stats, other: Stats): boolean =>
  one.ino === other.ino && one.ctimeMs === other.ctimeMs && one.size === other.size;

const unreadable = (name: string, why: string): TokenCheck => ({
  status: 'unreadable',
  name,
  // With a system call, the log does not take the error for a bug.
  error: Object.assign(new Error(`tokens/${name}: ${why}`), { syscall: 'read' }),
});

/** Judges a token by a record that is not revoked. */
function checkAgainstRecord(token: string, name: string, record: TokenRecord): TokenCheck {
  const secret = findSecret(record, token);
  if (secret === undefined) return { status: 'unknown' };

  const { roles, clientKey } = record;
  const expiredAt = endOf(secret);
  if (expiredAt <= Date.now())
    return { status: 'expired', name, roles, expiredAt, isReplaced: secret.replacedUntil !== undefined };

  const deriveSecretKey = () => openClientKey(token, secret);
  const holder = { name: name || 'operator', isOfCommands: name === '', roles, clientKey, deriveSecretKey };
  return { status: 'valid', holder, endsAt: expiredAt };
}

export class TokenStore {
  readonly #directory: string;
  /** The running node's token for the commands in its folder. It has no file here. */
  readonly #ownRecord: TokenRecord | null;
  /** The last record of each name that `check` has read, for at most TOKENS_MAX names. It never admits a token. */
  readonly #seenRecords = new Map<string, TokenRecord>();
  /** The tokens that this turn of the event loop has found valid. */
  readonly #validInTurn = new Map<string, ValidToken>();

  constructor(dataDir: string, ownToken?: string) {
    this.#directory = tokenFolderOf(dataDir);
    this.#ownRecord = ownToken === undefined ? null : createRecord(ownToken, ['read', 'submit']);
  }

  /** [AUTH-3] [AUTH-23] Judges a token at this moment. Never throws. */
  check(token: string): TokenCheck {
    const shared = this.#validInTurn.get(token);
    const name = shared?.holder.name ?? TOKEN.exec(token)?.[1];
    if (name === undefined)
      return this.#ownRecord === null ? { status: 'unknown' } : checkAgainstRecord(token, '', this.#ownRecord);

    try {
      // The file is identified before it is read. So a change during the read makes the next request read again.
      const path = shared?.path ?? join(this.#directory, name);
      const file = statSync(path, { throwIfNoEntry: false });
      if (file === undefined) return this.#checkWithoutFile(token, name);
      if (shared !== undefined && isSameFile(shared.file, file) && Date.now() < shared.endsAt) return shared;

      const check = this.#checkAgainstFile(token, name);
      if (check.status === 'valid') this.#shareForTurn(token, { ...check, path, file });
      return check;
    } catch (error) {
      return unreadable(name, errorMessageOf(error));
    }
  }

  #checkAgainstFile(token: string, name: string): TokenCheck {
    const record = this.#readFile(name);
    if (record === 'damaged') return unreadable(name, 'the file is damaged');
    if (record === 'missing') return this.#checkWithoutFile(token, name);

    this.#rememberRecord(name, record);
    if (this.#isRevoked(idOf(record))) return { status: 'unknown' };
    return checkAgainstRecord(token, name, this.withLearntEnds(record));
  }

  #shareForTurn(token: string, valid: ValidToken): void {
    if (this.#validInTurn.size === 0) setImmediate(() => this.#validInTurn.clear());
    this.#validInTurn.set(token, valid);
  }

  #rememberRecord(name: string, record: TokenRecord): void {
    this.#seenRecords.delete(name);
    const [oldest = ''] = this.#seenRecords.keys();
    if (this.#seenRecords.size >= TOKENS_MAX) this.#seenRecords.delete(oldest);
    this.#seenRecords.set(name, record);
  }

  /** A command removes a record only after it has stored a revocation. Any other removal is a loss. */
  #checkWithoutFile(token: string, name: string): TokenCheck {
    const seen = this.#seenRecords.get(name);
    const wasKnown = seen !== undefined && findSecret(seen, token) !== undefined;
    if (wasKnown && !this.#isRevoked(idOf(seen)) && !isRevokedBy(this.listRevoked(), name, seen))
      return unreadable(name, 'the file has vanished');
    return { status: isPresent(this.#directory) ? 'unknown' : 'no-tokens' };
  }

  /** Returns null unless the token is valid now. */
  authenticate(token: string): TokenHolder | null {
    const check = this.check(token);
    return check.status === 'valid' ? check.holder : null;
  }

  /** True if this holder's record has a file here, and a token that is valid now. */
  isStillValid({ name, clientKey }: Pick<TokenHolder, 'name' | 'clientKey'>): boolean {
    const record = this.#readUnrevoked(name);
    if (record?.clientKey !== clientKey) return false;
    return secretsOf(this.withLearntEnds(record)).some((secret) => endOf(secret) > Date.now());
  }

  /** [AUTH-26] Returns the record with the ends that other nodes have claimed. The result must not be stored. */
  withLearntEnds(record: TokenRecord): TokenRecord {
    const path = join(this.#directory, ENDS + idOf(record));
    // The node writes a damaged file again, from the notices that it has stored.
    return isPresent(path) ? withEnds(record, tryParseJsonAs(claimsSchema, readText(path)) ?? []) : record;
  }

  /**
   * Returns the claims about each record that is not revoked, also if it is unconfirmed, by id.
   * One record that the system refuses must not keep the others from ending, so it is only named.
   */
  listClaims(): { claimed: Map<string, ClaimedToken>; unreadable: string[] } {
    const claimed = new Map<string, ClaimedToken>();
    const unreadable: string[] = [];
    const add = (name: string, record: TokenRecord | null) =>
      record && claimed.set(idOf(record), { name, claims: claimsOf(this.withLearntEnds(record)) });

    for (const [name, record] of this.readHeld()) add(name, record);
    for (const name of this.listNames())
      try {
        add(name, this.#readUnrevoked(name));
      } catch {
        unreadable.push(name); // The token's requests report the error.
      }
    return { claimed, unreadable };
  }

  /** Returns a text that changes with `listClaims` and `listRevoked`. Null if a change could go unnoticed now. */
  readStamp(): string | null {
    const times = [this.#directory, this.#pathOf('held')].map(
      (path) => statSync(path, { throwIfNoEntry: false })?.ctimeMs ?? 0,
    );
    return times.some((time) => Math.abs(Date.now() - time) < SAME_TIME_MS) ? null : times.join();
  }

  /** [AUTH-26] Ends the tokens of this record no later than another node's claims say. */
  async applyClaims(name: string, id: string, theirs: readonly Claim[]): Promise<void> {
    if (endByClaims(theirs, REVOCATION.created) === REVOCATION.end) {
      await this.addRevoked([id]);
      // A command may have created another token of that name meanwhile.
      const record = this.readRecord(name);
      if (record !== null && idOf(record) === id) rmSync(join(this.#directory, name), { force: true });
      return;
    }

    const own = this.listClaims().claimed.get(id)?.claims ?? [];
    const ends = own.map(({ created, end }) => ({ created, end: Math.min(end, endByClaims(theirs, created)) }));
    await this.#writeFile(
      ENDS + id,
      `${JSON.stringify(ends)}
`,
    );
  }

  /** Describes the newest token of each intact record, also if it has expired. The end of an overlap does not show. */
  listNewest(): NewestToken[] {
    return this.listNames().flatMap((name) => {
      const record = this.#readUnrevoked(name);
      if (record === null) return [];
      return { name, roles: record.roles, clientKey: record.clientKey, until: newestSecretOf(record).until };
    });
  }

  listNames(): string[] {
    return listFolderContent(this.#directory)
      .filter((name) => TOKEN_NAME.test(name))
      .sort();
  }

  /** Returns null if the file is missing or damaged. */
  readRecord(name: string): TokenRecord | null {
    const record = this.#readFile(name);
    return typeof record === 'string' ? null : record;
  }

  #readUnrevoked(name: string): TokenRecord | null {
    const record = this.readRecord(name);
    return record === null || this.#isRevoked(idOf(record)) ? null : record;
  }

  /** The read is synchronous, to keep strangers out of the threads that write the log. */
  #readFile(name: string): TokenRecord | 'missing' | 'damaged' {
    if (!TOKEN_NAME.test(name)) return 'missing';
    try {
      const record = tryParseJsonAs(recordSchema, readText(join(this.#directory, name)));
      return record !== null && isIntact(record) ? record : 'damaged';
    } catch (error) {
      if (errnoOf(error) === 'ENOENT') return 'missing';
      throw error;
    }
  }

  /** Returns the only copy of a new token. `name` must match TOKEN_NAME. Rejects with EEXIST if the name is taken. */
  async create(
    name: string,
    given: readonly AccessRole[],
    until?: Date,
  ): Promise<{ token: string; clientKey: string }> {
    const token = generateToken(name);
    const record = createRecord(token, given, until?.toISOString());

    await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    await createFileExclusively(join(this.#directory, name), `${JSON.stringify(record)}\n`);
    await syncDirectory(dirname(this.#directory));
    return { token, clientKey: record.clientKey };
  }

  /**
   * [AUTH-21] Adds a new token to this name's record, and returns the only copy of that token.
   * The caller must keep other writers of the record away.
   */
  async rotate(
    name: string,
    rotation: Omit<Rotation, 'newToken'>,
  ): Promise<{ token: string; record: TokenRecord } | 'token-unknown' | 'too-many-secrets'> {
    const token = generateToken(name);
    const before = this.#readUnrevoked(name);
    const record = before && rotateRecord(before, { ...rotation, newToken: token });
    if (record === null) return 'token-unknown';
    if (secretsOf(record).length > SECRETS_MAX) return 'too-many-secrets';

    await this.#writeFile(name, `${JSON.stringify(record)}\n`);
    return { token, record };
  }

  /** Revokes all tokens of a name, also if they are unconfirmed. Returns false if there is no such name. */
  async revoke(name: string): Promise<boolean> {
    const own = this.#readFile(name);
    const record = typeof own === 'string' ? this.readHeld().get(name) : own;
    const ids = [record && idOf(record), own === 'damaged' ? idOfDamaged(name) : undefined].flatMap((id) => id ?? []);
    if (ids.length === 0) return false;

    await this.addRevoked(ids);
    await rm(join(this.#directory, name), { force: true });
    await syncDirectory(this.#directory);
    return true;
  }

  #isRevoked(id: string): boolean {
    return isPresent(join(this.#directory, REVOKED + id));
  }

  listRevoked(): string[] {
    return listFolderContent(this.#directory).flatMap((file) => /^revoked\.([0-9a-f]{64})$/.exec(file)?.[1] ?? []);
  }

  async addRevoked(ids: readonly string[]): Promise<void> {
    for (const id of ids) await this.#writeFile(REVOKED + id, '');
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

  /** [AUTH-15] Like `export`. A node that still waits for its tokens also passes on the unconfirmed ones. */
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

    const damaged = Object.entries(set.tokens).find(([, record]) => !isIntact(record));
    if (damaged !== undefined) return `its record of ${damaged[0]} is damaged`;

    const problem = await this.#addTokens(set);
    if (problem !== null) return problem;
    for (const file of ['held', 'lost'] as const) await this.#removeDurably(file);
    return null;
  }

  /**
   * [AUTH-16] Makes these unconfirmed tokens valid again, all or none. The others stay unconfirmed.
   * Returns why that is refused, or null. It can be repeated.
   */
  async reviveHeld(names: readonly string[]): Promise<string | null> {
    const held = this.#readUnrevokedOfBackup();
    const unknown = names.find((name) => !held.has(name));
    if (unknown !== undefined) return `no token named ${unknown} is unconfirmed`;

    const tokens = Object.fromEntries([...held].filter(([name]) => names.includes(name)));
    const problem = await this.#addTokens({ tokens, revoked: [] });
    if (problem === null) await this.#removeDurably('lost');
    return problem;
  }

  /** Returns why the tokens and revocations are refused, or null if they were added. */
  async #addTokens({ tokens, revoked }: Omit<TokenSet, 'at'>): Promise<string | null> {
    const allRevoked = [...this.listRevoked(), ...revoked];
    const isUnrevoked = ([name, record]: [string, TokenRecord]) => !isRevokedBy(allRevoked, name, record);
    const stored = Object.entries(this.export().tokens);
    const own = new Map(stored.filter(isUnrevoked));
    const given = new Map(Object.entries(tokens).filter(isUnrevoked));

    const clash = [...own].find(([name, record]) => idOf(record) !== idOf(given.get(name) ?? record));
    if (clash !== undefined) return `this node has another token named ${clash[0]}`;
    if (new Map([...own, ...given]).size > TOKENS_MAX) return `a node has at most ${TOKENS_MAX} tokens`;

    await this.addRevoked(revoked);
    for (const [name] of stored) if (!own.has(name)) await this.revoke(name);

    // The backup may know a rotation that never reached the other node (AUTH-22).
    const held = this.readHeld();
    for (const [name, record] of given) {
      const copies = [own.get(name), held.get(name)].flatMap((copy) =>
        copy && idOf(copy) === idOf(record) ? copy : [],
      );
      await this.#writeFile(name, `${JSON.stringify(copies.reduce(mergeRecords, record))}\n`);
    }

    // Even without a token, the node now knows which tokens it has (AUTH-23).
    await makeDirectory(this.#directory);
    return null;
  }

  /** Returns the records that are unconfirmed, by their names. */
  readHeld(): Map<string, TokenRecord> {
    const unrevoked = [...this.#readUnrevokedOfBackup()];
    return new Map(unrevoked.filter(([name, { clientKey }]) => this.readRecord(name)?.clientKey !== clientKey));
  }

  /** Returns no records if the file is missing or damaged. */
  #readUnrevokedOfBackup(): Map<string, TokenRecord> {
    const path = this.#pathOf('held');
    const set = existsSync(path) ? tryParseJsonAs(tokenSetSchema, readText(path)) : null;
    const records = Object.entries(set?.tokens ?? {});
    const revoked = records.length > 0 ? this.listRevoked() : [];
    return new Map(records.filter(([name, record]) => isIntact(record) && !isRevokedBy(revoked, name, record)));
  }

  /** [AUTH-15] Stores a backup's records as unconfirmed. `exported` is the text of its `exportForBackup`. */
  async hold(exported: Uint8Array): Promise<void> {
    await this.markLost();
    await writeFileAtomically(this.#pathOf('held'), exported);
  }

  /** [AUTH-22] Discards the held records that were rotated later, as these sets show. Returns their names. */
  async discardOutdatedHeld(later: readonly TokenSet[]): Promise<string[]> {
    const held = [...this.readHeld()];
    const laterRecords = later.flatMap(({ tokens }) => Object.values(tokens));
    const outdated = held.filter(([, record]) => laterRecords.some((other) => isOutdatedBy(record, other)));
    if (outdated.length === 0) return [];

    const tokens = Object.fromEntries(held.filter((each) => !outdated.includes(each)));
    await writeFileAtomically(this.#pathOf('held'), Buffer.from(JSON.stringify({ ...this.export(), tokens })));
    return outdated.map(([name]) => name);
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
