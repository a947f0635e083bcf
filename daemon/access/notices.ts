// Makes access end at all nodes, and not only at the one where an operator has ended it.
//
// The problem: a token works at each node that has imported it, and a read credential at every node. But a member
// cannot dial an observer, observers do not know each other, and any node may be down when the access ends.
//
// So each node signs one *notice* for each of its keys (keys/notice.ts), and all nodes pass on all notices
// (node/notice-exchange.ts). A notice is the node's whole state and no event, so a lost, late or repeated one does no
// harm. It has two parts:
//   - The readers whose credentials from this key count. Each start has a new one, which outdates all earlier ones.
//   - Sealed claims about tokens (token-claims.ts). A node applies each claim that ends one of its tokens earlier. Its
//     next notice then says the same, which confirms the end (token-holders.ts).
//
// Invariants:
//   - A notice says only what is on the node's disk.
//   - A node that gets a notice of its own key with a serial as high as its own signs a higher one. So a restore and
//     a wrong clock need no stored counter.
//
// Rejected: the chain as the carrier. It needs new rules and a quorum, and a firm's hosts must agree without either.
//
// Example: a member and two observers hold `shop`, and one observer is down. The operator revokes `shop` at the other
// observer. The member gets that notice, revokes, and confirms. The command fails, because the stored notice of the
// absent observer still holds `shop`. That observer returns, delays the token's requests, gets the notices from any
// member, and revokes.

import { existsSync } from 'node:fs';
import { hexToBytes } from '../../client/json.ts';
import { type Bytes, concat, equalBytes, toHex } from '../../crypto/bytes.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { decodeNotice, isNoticeSigned, type Notice, signNotice } from '../../keys/notice.ts';
import { deriveReader } from '../../keys/reader-pass.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import {
  CLAIMS_MAX,
  FRAME_NOTICES_BYTES_MAX,
  FRAME_NOTICES_MAX,
  NOTICE_FINGERPRINT_BYTES,
} from '../../protocol/wire/limits.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import type { NodeConfig } from '../config.ts';
import type { Logger } from '../ports.ts';
import { type Deferred, deferred } from '../shared/deferred.ts';
import { NoticeBoard, RANK, type Rank } from './notice-board.ts';
import { type Claim, labelOf, openClaims, outlasts, REVOCATION, sealClaim } from './token-claims.ts';
import { TokenHolders, UNNAMED_EXPORTER } from './token-holders.ts';
import { type ClaimedToken, TokenStore } from './tokens.ts';

const TICK_MS = 200;
/** [AUTH-28] The longest wait of a returning node for the other holders of a token. */
const HOLDER_WAIT_MS = 4_500;
/** [AUTH-28] The longest wait of a returning node for the first answers of its peers. */
const FIRST_ROUND_MS = 2_000;

export interface NoticesParts {
  readonly config: Pick<NodeConfig, 'dataDir' | 'member'>;
  readonly keys: readonly SecretKey[];
  /** The public key of the reader in `reader.json`. */
  readonly reader: Bytes;
  readonly epochs: EpochChain;
  /** True if the key may read where reading is closed. The constructor does not call it. */
  readonly isKnownReader: (key: Bytes) => boolean;
  readonly logger: Logger;
}

export class Notices {
  /** Is called when this node has something new to pass on. */
  onNews = () => {};
  readonly #parts: NoticesParts;
  readonly #store: TokenStore;
  readonly #holders: TokenHolders;
  readonly #board: NoticeBoard;
  /** This node's notices, and the newest ones of its earlier runs, by key. A restore may have lost what those say. */
  readonly #own = new Map<string, Notice>();
  readonly #earlier = new Map<string, Notice>();

  /** The state of the store at `#stamp`. */
  #tokens: ReadonlyMap<string, ClaimedToken> = new Map();
  #revoked: readonly string[] = [];
  #idsByLabel: ReadonlyMap<string, string> = new Map();
  #opened = new WeakMap<Notice, Map<string, Claim[]>>();
  #stamp: string | null = null;

  /** The epoch for which all notices are applied. Null if a notice or a token has changed since. */
  #appliedIn: number | null = null;
  #isSaved = false;
  #signedClaims = '';
  #serial = 0;
  /** The names of the shared records that may lack their mark, by id. */
  readonly #unmarked = new Map<string, string>();

  /** Null when the first round is over. */
  #firstRound: Deferred<void> | null = deferred();
  /** By the names of the tokens whose requests wait. */
  readonly #waits = new Map<string, Deferred<void>>();
  /** The keys of the awaited holders that have shown their current notice since the start. */
  readonly #heard = new Set<string>();
  /** True if the node is new, restored or upgraded, and so cannot know who shares its tokens. */
  readonly #wasBlank: boolean;
  /** The ids of the records whose exporter had not yet mentioned them at the start. */
  #imported: readonly string[] = [];

  readonly #timers: NodeJS.Timeout[] = [];
  #ticking: Promise<void> | null = null;
  readonly #lastProblems = new Map<string, string>();

  constructor(parts: NoticesParts) {
    const { dataDir } = parts.config;
    this.#parts = parts;
    this.#store = new TokenStore(dataDir);
    this.#holders = new TokenHolders(dataDir);
    this.#board = new NoticeBoard(dataDir, parts.epochs.last.chainId, (notice) => this.#rankOf(notice));

    const readImports = () => (this.#imported = this.#holders.listImports().map(({ id }) => id));
    for (const step of [() => this.#board.load(), () => this.#maybeReadTokens(), readImports])
      try {
        step();
      } catch (error) {
        this.#logProblem('read', error);
      }
    this.#wasBlank = this.#board.all.length === 0;
    this.#maybeSign();

    for (const [id, { name }] of this.#tokens) if (this.#isAwaited(id)) this.#waits.set(name, deferred());
  }

  start(): void {
    this.#timers.push(
      setInterval(() => this.#tick(), TICK_MS),
      setTimeout(() => this.endFirstRound(), FIRST_ROUND_MS),
      setTimeout(() => this.#endWaits(), HOLDER_WAIT_MS),
    );
    this.#tick();
  }

  async close(): Promise<void> {
    const timers = this.#timers.splice(0);
    for (const timer of timers) clearTimeout(timer);
    await this.#ticking;
    if (timers.length === 0 || !this.#board.hasUnsaved) return;

    this.#board.allowBurst();
    this.#tick();
    await this.#ticking;
  }

  /** This node's notices, which the commands in its folder show with their read credentials. */
  get own(): Bytes[] {
    return [...this.#own.values()].map(({ bytes }) => bytes);
  }

  get hasTokens(): boolean {
    return this.#idsByLabel.size > 0;
  }

  // ---- what access asks ----

  /** [AUTH-25] True if a later start of the sponsor's node has replaced this reader. */
  isOutdated(sponsor: Bytes, reader: Bytes): boolean {
    const key = toHex(sponsor);
    const notice = this.#own.get(key) ?? this.#board.get(key);
    if (notice === undefined) return this.#board.isFull;
    return !this.#board.isRolledBack(key) && !notice.readers.some((each) => equalBytes(each, reader));
  }

  /** [AUTH-28] Resolves when read credentials may be judged. Undefined if that is so now. */
  get readerWait(): Promise<void> | undefined {
    return this.#firstRound?.promise;
  }

  get isWaitingForHolders(): boolean {
    return this.#waits.size > 0;
  }

  /** [AUTH-28] Resolves when this token may be judged. Undefined if that is so now. */
  findTokenWait(name: string): Promise<void> | undefined {
    return this.#waits.get(name)?.promise;
  }

  // ---- what peers send and get ----

  /** The fingerprints of all notices that this node has. */
  get known(): Bytes {
    return hexToBytes([...this.#own.values(), ...this.#board.all].map(({ fingerprint }) => fingerprint).join(''));
  }

  /** True if this key has a notice here. A firm's observer must learn of revocations also without a grant. */
  hasNoticeOf(key: Bytes): boolean {
    const notice = this.#board.get(toHex(key));
    return notice !== undefined && this.#rankOf(notice) !== RANK.stranger;
  }

  /** Returns as many as fit into a frame of the notices that a peer with these fingerprints lacks. */
  listMissing(known: Bytes): Bytes[] {
    const fingerprints = splitFingerprints(known);
    const isMissing = ({ fingerprint }: Notice) => !fingerprints.has(fingerprint);
    const others = this.#board.listByRank((notice) => isMissing(notice) && this.#rankOf(notice) !== RANK.stranger);

    let room = FRAME_NOTICES_BYTES_MAX;
    return [...[...this.#own.values()].filter(isMissing), ...others]
      .slice(0, FRAME_NOTICES_MAX)
      .map(({ bytes }) => bytes)
      .filter(({ length }) => {
        room -= length;
        return room >= 0;
      });
  }

  /** Takes untrusted notices. Returns false at the first one that no honest node passes on. */
  receive(notices: readonly Bytes[]): boolean {
    return notices.every((bytes) => {
      const notice = decodeNotice(bytes);
      if (notice === null) return false;
      if (this.#own.has(notice.key)) return this.#receiveOwn(notice);
      if (this.#isKeyReplaced(notice)) return true;

      const result = this.#board.offer(notice);
      if (result === 'added' && this.#isOfHolder(notice)) this.#appliedIn = null;
      return result !== 'forged';
    });
  }

  /** Records that a node has proved this key, and has these fingerprints. */
  recordContact(key: Bytes, known: Bytes): void {
    const notice = this.#board.get(toHex(key));
    if (notice === undefined) return;

    this.#board.setRolledBack(notice.key, false);
    if (this.isWaitingForHolders && splitFingerprints(known).has(notice.fingerprint)) this.#heard.add(notice.key);
  }

  /** [AUTH-25] Records that a build without notices has proved this key. It cannot announce the reader that it writes. */
  recordOlderBuild(key: Bytes): void {
    this.#board.setRolledBack(toHex(key), true);
  }

  /** Call this when each peer has answered or failed once. */
  endFirstRound(): void {
    this.#firstRound?.resolve();
    this.#firstRound = null;
  }

  #receiveOwn(notice: Notice): boolean {
    const isSeen = (seen: Notice | undefined) => seen?.fingerprint === notice.fingerprint;
    const earlier = this.#earlier.get(notice.key);
    if (isSeen(this.#own.get(notice.key)) || isSeen(earlier)) return true;
    if (!isNoticeSigned(notice, this.#parts.epochs.last.chainId)) return false;

    if (earlier === undefined || earlier.serial < notice.serial) this.#earlier.set(notice.key, notice);
    this.#appliedIn = null;

    // Only a thief of the key signs a serial that leaves no room for more.
    if (notice.serial >= this.#serial && notice.serial < Number.MAX_SAFE_INTEGER / 2) {
      this.#serial = notice.serial;
      this.#signedClaims = '';
    }
    return true;
  }

  #rankOf(notice: Notice): Rank {
    if (this.#isOfHolder(notice)) return RANK.holder;
    if (this.#isMember(notice)) return RANK.member;
    return this.#parts.isKnownReader(hexToBytes(notice.key)) ? RANK.reader : RANK.stranger;
  }

  #isOfHolder(notice: Notice): boolean {
    return this.#claimsOf(notice).size > 0;
  }

  #isMember({ key }: Notice): boolean {
    return this.#parts.epochs.last.members.some(({ publicKey }) => toHex(publicKey) === key);
  }

  /** True if this member now has another key. The old key reads nothing, and would never confirm a revocation. */
  #isKeyReplaced(notice: Notice): boolean {
    const { documents, last } = this.#parts.epochs;
    if (this.#isMember(notice) || !last.members.some(({ name }) => name === notice.name)) return false;
    return documents.some(({ members }) =>
      members.some(({ name, publicKey }) => name === notice.name && toHex(publicKey) === notice.key),
    );
  }

  #claimsOf(notice: Notice): Map<string, Claim[]> {
    const opened = this.#opened.get(notice) ?? openClaims(notice, this.#idsByLabel);
    this.#opened.set(notice, opened);
    return opened;
  }

  // ---- the periodic work ----

  #tick(): void {
    // A write would create a folder that has been moved away.
    if (this.#ticking !== null || !existsSync(this.#parts.config.dataDir)) return;
    this.#ticking = this.#applyAndSave().finally(() => (this.#ticking = null));
  }

  async #applyAndSave(): Promise<void> {
    const attempt = (step: string, work: () => Promise<void>) =>
      work().then(
        () => void this.#lastProblems.delete(step),
        (error) => this.#logProblem(step, error),
      );

    // A notice that arrives during the writes is not applied yet, so it must not end a wait.
    const stillAwaited = [...this.#tokens].flatMap(([id, { name }]) =>
      this.#waits.has(name) && this.#isAwaited(id) ? name : [],
    );
    await attempt('apply', () => this.#applyNotices());
    this.#endWaits(stillAwaited);
    await attempt('save', () => this.#saveNotices());
  }

  /** [AUTH-26] Ends each token that another node has ended. */
  async #applyNotices(): Promise<void> {
    this.#maybeReadTokens();
    const { epoch } = this.#parts.epochs.last;
    if (this.#appliedIn === epoch) return;
    this.#appliedIn = epoch;
    this.#isSaved = false;

    try {
      const tokens = this.#tokens;
      for (const notice of [...this.#board.all, ...this.#earlier.values()])
        for (const [id, claims] of this.#claimsOf(notice)) {
          const token = tokens.get(id);
          if (token !== undefined) await this.#applyClaims(id, token, claims, notice.name);
        }
    } catch (error) {
      this.#appliedIn = null;
      throw error;
    } finally {
      this.#maybeSign();
    }
    for (const notice of this.#board.all) if (this.#isKeyReplaced(notice)) this.#board.remove(notice.key);
  }

  async #applyClaims(id: string, { name }: ClaimedToken, claims: readonly Claim[], from: string): Promise<void> {
    if (from !== this.#parts.config.member) this.#unmarked.set(id, name);
    if (!outlasts(this.#tokens.get(id)?.claims ?? [], claims)) return;

    await this.#store.applyClaims(name, id, claims);
    this.#parts.logger.info({ token: name, from }, 'another node has revoked or replaced this token');
    this.#stamp = null;
    this.#maybeReadTokens();
  }

  /** [AUTH-27] Also marks the shared records, and removes the mark of each exporter whose notice is now saved. */
  async #saveNotices(): Promise<void> {
    if (this.#isSaved && !this.#board.hasUnsaved) return;
    await this.#board.saveSome((notice) => this.#isOfHolder(notice));

    for (const [id, name] of [...this.#unmarked]) {
      await this.#holders.markShared(id, name);
      this.#unmarked.delete(id);
    }

    const holders = this.#board.all.filter((each) => this.#board.isSaved(each) && this.#isOfHolder(each));
    for (const { id, host } of holders.length > 0 ? this.#holders.listImports() : []) {
      const isExporter = (each: Notice) => (host === UNNAMED_EXPORTER ? this.#isMember(each) : each.name === host);
      if (holders.some((each) => isExporter(each) && this.#claimsOf(each).has(id)))
        await this.#holders.unmarkImported(id, host);
    }
    this.#isSaved = true;
  }

  #maybeReadTokens(): void {
    const stamp = this.#store.readStamp();
    if (stamp !== null && stamp === this.#stamp) return;

    const { claimed, unreadable } = this.#store.listClaims();
    const revoked = this.#store.listRevoked();
    // A record that cannot be read now may work again in a moment.
    for (const [id, token] of this.#tokens)
      if (unreadable.includes(token.name) && !revoked.includes(id)) claimed.set(id, token);
    this.#tokens = claimed;
    this.#revoked = revoked;

    const labels = new Map([...this.#idsByLabel].map(([label, id]) => [id, label]));
    const ids = [...this.#tokens.keys(), ...this.#revoked];
    this.#idsByLabel = new Map(ids.map((id) => [labels.get(id) ?? labelOf(id), id]));

    if (labels.size !== this.#idsByLabel.size || ids.some((id) => !labels.has(id))) this.#opened = new WeakMap();
    this.#stamp = unreadable.length === 0 ? stamp : null;
    this.#appliedIn = null;
  }

  /** Returns this node's claims. If there are too many, the revocations that no known node lacks are left out. */
  #listOwnClaims(): [id: string, claim: Claim][] {
    const held = this.#board.all.flatMap((notice) =>
      [...this.#claimsOf(notice)].flatMap(([id, claims]) => (outlasts(claims, [REVOCATION]) ? id : [])),
    );
    const unconfirmed = held.filter((id) => !this.#tokens.has(id)).sort();
    const revoked = new Set([...unconfirmed, ...this.#revoked.slice(0, CLAIMS_MAX)]);
    const revocations = [...revoked].map((id): [string, Claim] => [id, REVOCATION]);
    const ofTokens = [...this.#tokens].flatMap(([id, { claims }]) => claims.map((each): [string, Claim] => [id, each]));

    // The latest ends come first, so that a cut never hides a token that still works.
    ofTokens.sort(([, a], [, b]) => b.end - a.end);
    const urgent = revocations.splice(0, Math.min(new Set(unconfirmed).size, CLAIMS_MAX / 4));
    return [...urgent, ...ofTokens, ...revocations].slice(0, CLAIMS_MAX);
  }

  #maybeSign(): void {
    const { keys, reader, epochs, config } = this.#parts;
    const { chainId } = epochs.last;
    const claims = this.#listOwnClaims();
    const text = JSON.stringify(claims.map(([id, { created, end }]) => `${id} ${created} ${end}`).sort());
    if (text === this.#signedClaims) return;

    this.#signedClaims = text;
    this.#serial = Math.max(this.#serial + 1, Date.now());
    for (const secret of keys) {
      const key = toHex(secret.publicKey);
      const notice = signNotice(secret, chainId, {
        serial: this.#serial,
        readers: [reader, deriveReader(secret, chainId).publicKey],
        name: config.member,
        claims: concat(...claims.map(([id, claim]) => sealClaim(id, key, claim))),
      });
      this.#own.set(key, notice);
    }
    this.onNews();
  }

  /** True if a node that may have ended this token has not been heard since the start. */
  #isAwaited(id: string): boolean {
    if (this.#wasBlank) return this.#firstRound !== null;
    if (this.#firstRound !== null && this.#imported.includes(id)) return true;
    const holders = this.#board.all.filter((notice) => this.#claimsOf(notice).has(id));
    // A node with two keys dials with only one.
    const heard = holders.filter(({ key }) => this.#heard.has(key)).map(({ name }) => name);
    return holders.some((notice) => !heard.includes(notice.name) && !this.#holders.isForgotten(notice));
  }

  #endWaits(except: readonly string[] = []): void {
    for (const [name, wait] of this.#waits) {
      if (except.includes(name)) continue;
      this.#waits.delete(name);
      wait.resolve();
    }
  }

  /** Logs each problem once, although the step is repeated. */
  #logProblem(step: string, error: unknown): void {
    const message = errorMessageOf(error);
    if (this.#lastProblems.get(step) !== message)
      this.#parts.logger.warn({ error: message }, 'this node may miss the revocations of other nodes');
    this.#lastProblems.set(step, message);
  }
}

function splitFingerprints(known: Bytes): Set<string> {
  return new Set(toHex(known).match(new RegExp(`.{${2 * NOTICE_FINGERPRINT_BYTES}}`, 'g')));
}
