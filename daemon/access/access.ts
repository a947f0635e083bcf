// Decides who may use the routes of the HTTP API (`authorize`), and who may read through the client API (`mayRead`).
// The right to write is a different matter: grants on the chain decide it, see gateway/write-access.ts.
//
// The defaults follow the chain. While the chain has no issuers, everything is open. Once it has issuers, it is a
// permissioned chain: every HTTP role except `probe` needs a token, and only known keys may read. The
// config file can override both defaults (openness.ts). Reading stays closed after the last issuer is removed, because
// the log still holds the permissioned blocks, and a quorum of other operators must not publish this node's copy.
// The epoch proofs are never pruned, so that default needs no state of its own.
//
// Each node decides for itself, because agreement cannot stop a member from publishing its copy. The defaults follow
// the issuers, so that nobody publishes by forgetting a setting. A former member's key reads nothing, because a key is
// often replaced after a theft. Nodes can read with their replica keys, because the handshake signs the role: a
// client's handshake cannot be replayed as a member's.
//
// No decision is kept here. Callers ask again for each request and for each frame of a stream, so a revocation applies at
// once.

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import type { Epoch } from '../../protocol/base/types.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { ClientMessage } from '../../protocol/wire/client-messages.ts';
import type { ReplicaPort } from '../ports.ts';
import { OWN_TOKEN_PREFIX } from './local-credentials.ts';
import type { Notices } from './notices.ts';
import { type AccessSettings, accessModeOf, isReadingClosed, SettingsWatcher } from './openness.ts';
import type { AccessRole } from './roles.ts';
import { describeExpiry, type TokenCheck, type TokenHolder, TokenStore } from './tokens.ts';

/** True for the messages that only a reader may send. Grants decide about `submit`. */
export const needsReadPermission: Readonly<Record<ClientMessage['kind'], boolean>> = {
  submit: false,
  'query-head': false,
  'query-epochs': false,
  follow: true,
  credit: true,
  'query-bundle': true,
  'query-checkpoint': true,
  'query-state': true,
  'query-app': true,
  'follow-app': true,
  'query-explain': true,
  'query-detail': true,
  'query-proof': true,
  challenge: true,
  'query-notices': false,
  notices: false,
};

export const hasIssuers = ({ issuers }: Pick<EpochDocument, 'issuers'>): boolean => (issuers?.length ?? 0) > 0;

/** [AUTH-20] True if the chain may hold blocks of a permissioned epoch. */
export const hasEverHadIssuers = ({ documents }: Pick<EpochChain, 'documents'>): boolean => documents.some(hasIssuers);

/** [EPO-16] Returns the members' keys of all earlier epochs, in hex. */
export function memberKeysBefore(epochs: EpochChain, epoch: Epoch): ReadonlySet<string> {
  const earlier = epochs.documents.filter((document) => document.epoch < epoch);
  return new Set(earlier.flatMap(({ members }) => members.map(({ publicKey }) => toHex(publicKey))));
}

/** The part of a node's config that decides about access. */
interface Settings extends AccessSettings {
  readonly file?: string;
  readonly dataDir: string;
  readonly ownToken: string;
  readonly clients: Readonly<Record<string, string>>;
}

/** A connection of the client API. */
export interface Reader {
  readonly clientKey: Bytes;
  readonly readsAs: Bytes;
  readonly isBound: boolean;
}

export interface TokenRefusal {
  readonly code: 'token-missing' | 'token-unknown' | 'role-missing' | 'damaged';
  readonly message: string;
  /** The end of an expired token, in ms. */
  readonly expiredAt?: number;
  /** The node's own error, for its log. */
  readonly error?: unknown;
}

export class Access {
  readonly #config: Settings;
  readonly #watcher: SettingsWatcher | null;
  readonly #replica: ReplicaPort;
  readonly #epochs: EpochChain;
  readonly #namedKeys: ReadonlySet<string>;
  readonly #tokens: TokenStore;
  readonly #notices: Notices | undefined;
  /** The members' keys of all epochs before this one, in hex. */
  #formerMembers: { readonly epoch: Epoch; readonly keys: ReadonlySet<string> } | undefined;
  /** The result of `hasEverHadIssuers` at this last epoch. Every frame of a stream needs it. */
  #pastIssuers: { readonly epoch: Epoch; readonly exist: boolean } | undefined;

  constructor(config: Settings, replica: ReplicaPort, epochs: EpochChain, notices?: Notices) {
    this.#notices = notices;
    this.#config = config;
    this.#watcher = config.file === undefined ? null : new SettingsWatcher(config.file, config);
    this.#replica = replica;
    this.#epochs = epochs;
    this.#namedKeys = new Set(Object.values(config.clients));
    this.#tokens = new TokenStore(config.dataDir, config.ownToken);
  }

  /** True if the current or the latest known epoch has issuers. So a node that is behind closes early. */
  get #hasIssuers(): boolean {
    return hasIssuers(this.#replica.document) || hasIssuers(this.#epochs.last);
  }

  get #hasEverHadIssuers(): boolean {
    const { epoch } = this.#epochs.last;
    if (this.#pastIssuers?.epoch !== epoch) this.#pastIssuers = { epoch, exist: hasEverHadIssuers(this.#epochs) };
    return this.#pastIssuers.exist || this.#hasIssuers;
  }

  close(): void {
    this.#watcher?.close();
  }

  get #settingsInFile(): AccessSettings {
    return this.#watcher?.settings ?? this.#config;
  }

  get isReadingClosed(): boolean {
    const byDefault = this.#hasEverHadIssuers;
    return isReadingClosed(this.#config, byDefault) || isReadingClosed(this.#settingsInFile, byDefault);
  }

  /** [AUTH-5] [AUTH-11] True if the client may read now. */
  mayRead({ clientKey, readsAs, isBound }: Reader): boolean {
    if (!this.isReadingClosed) return true;
    const isOutdated = !equalBytes(clientKey, readsAs) && this.#notices?.isOutdated(readsAs, clientKey);
    return isBound && !isOutdated && this.isKnownReader(readsAs);
  }

  /** [AUTH-28] Resolves when this client can be judged. Undefined if that is so now. */
  findReaderWait({ clientKey, readsAs }: Reader): Promise<void> | undefined {
    return this.isReadingClosed && !equalBytes(clientKey, readsAs) ? this.#notices?.readerWait : undefined;
  }

  /** [AUTH-28] Resolves when this request's token can be judged. Undefined if that is so now. */
  findTokenWait(authorization?: string): Promise<void> | undefined {
    const holder = this.#notices?.isWaitingForHolders ? this.findTokenHolder(authorization) : null;
    return holder === null || holder.isOfCommands ? undefined : this.#notices?.findTokenWait(holder.name);
  }

  /** True if this key may read where reading is closed. */
  isKnownReader(key: Bytes): boolean {
    const { epoch, members } = this.#epochs.last;
    if (members.some(({ publicKey }) => equalBytes(publicKey, key))) return true;

    if (this.#formerMembers?.epoch !== epoch)
      this.#formerMembers = { epoch, keys: memberKeysBefore(this.#epochs, epoch) };
    // A member that joined later may still have the entry in `clients` with which it caught up.
    if (this.#formerMembers.keys.has(toHex(key))) return false;

    if (this.#namedKeys.has(toHex(key))) return true;
    return hasIssuers(this.#replica.document) && this.#replica.grantOf(key) !== null;
  }

  /** [AUTH-1] Returns the holder of the request's token, null if the request may pass without one, or a refusal. */
  authorize(role: AccessRole | 'public', authorization = ''): TokenHolder | TokenRefusal | null {
    if (role === 'public') return null;

    const isOpen = this.#isRoleOpen(role);
    const token = parseBearerToken(authorization);

    // A submission with an operator's token must never be ordered under the anonymous key, even if the role is open.
    const submitsWithToken = token !== undefined && role === 'submit' && !token.startsWith(OWN_TOKEN_PREFIX);
    if (isOpen && !submitsWithToken) return null;

    const remedy = `ask this node's operator for a token with the role ${role} (synod node token create)`;
    if (token === undefined) return { code: 'token-missing', message: `send "Authorization: Bearer TOKEN"; ${remedy}` };

    const check = this.#tokens.check(token);
    if (check.status !== 'valid') return refuseToken(check, remedy);

    return check.holder.roles.includes(role)
      ? check.holder
      : { code: 'role-missing', message: `the token has other roles; ${remedy}` };
  }

  /** Judges a request's token, whatever its roles. A request without a token gives `unknown`. */
  checkToken(authorization = ''): TokenCheck {
    const token = parseBearerToken(authorization);
    return token === undefined ? { status: 'unknown' } : this.#tokens.check(token);
  }

  /** Returns the holder of a request's token, whatever its roles. Null if the request has no valid token. */
  findTokenHolder(authorization = ''): TokenHolder | null {
    const check = this.checkToken(authorization);
    return check.status === 'valid' ? check.holder : null;
  }

  #isRoleOpen(role: AccessRole): boolean {
    const isOpenIn = (settings: AccessSettings) =>
      accessModeOf(settings, role, this.#hasIssuers, this.#hasEverHadIssuers) === 'open';
    return isOpenIn(this.#config) && isOpenIn(this.#settingsInFile);
  }
}

/** [AUTH-23] Only the code `damaged` invites a retry. `remedy` says how to get a new token. */
function refuseToken(check: Exclude<TokenCheck, { status: 'valid' }>, remedy: string): TokenRefusal {
  switch (check.status) {
    case 'unknown':
      return {
        code: 'token-unknown',
        message: `the token is revoked or replaced, or is not from this node; ${remedy}`,
      };
    case 'expired': {
      const renewal = check.isReplaced
        ? 'use the token that has replaced it'
        : "ask this node's operator to replace it (synod node token rotate)";
      return { code: 'token-unknown', message: `${describeExpiry(check)}; ${renewal}`, expiredAt: check.expiredAt };
    }
    case 'no-tokens':
      return {
        code: 'damaged',
        message:
          'this node has no tokens yet, or has lost them; ask another node, or have its operator create or import them (synod node token)',
      };
    case 'unreadable':
      return {
        code: 'damaged',
        message: `this node cannot read its record of the token ${check.name}, and its log says why; ask again, or ask another node`,
        error: check.error,
      };
  }
}

/** Returns a token of synod, and ignores other credentials, which may be meant for a proxy. */
const parseBearerToken = (authorization: string): string | undefined =>
  /^Bearer +(synod_.*)$/i.exec(authorization)?.[1];
