// [SIGN-1] A small ledger on each member, under the real decisions of protocol/app/signing.ts. The other checks show
// that all members get the same blocks, so this trial takes the order as given, and has its own random stream.
// Without a cluster, a seed with several patches takes milliseconds.
//
// Each block is one payment. The ledger applies a payment up to a limit, which depends on the block's version and on a
// bug that some builds have. A state's hash is the list of all outcomes, such as "aar" for applied, applied, refused.
// A skipped payment has "s". Its amount stands for its bytes, so a skip also covers the later payments of that amount.
// So two states contradict each other exactly if neither hash begins with the other.
//
// The trial draws crashes, lost states, lost and outdated records, other builds, switches, new keys, and patches and
// skips from any block. Members learn of blocks and epochs late. The liars sign every state, and show that to whom
// they like.
//
//   one-certified-history   A verifier that knows the epochs of two proofs accepts both only if they agree.
//   certified-again         When the faults end, a patch and a rebuild lead to a new certified state.

import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import * as signing from '../../../protocol/app/signing.ts';
import { isByzantine, quorumsOf } from '../../../protocol/base/modes.ts';
import { asEpoch, asHeight } from '../../../protocol/base/types.ts';
import { appVersionAt, DEFAULT_APP_VERSION, skippedTransactionsAt } from '../../../protocol/chain/app.ts';
import type { EpochDocument } from '../../../protocol/epoch/document.ts';
import { areStatementsStillValid } from '../../../protocol/verify/in-force.ts';
import { fail } from '../failure.ts';
import type { Random } from '../random.ts';

const EVENTS = 200;
const FIRST_APP = { ...DEFAULT_APP_VERSION, name: 'ledger', code: '', from: 1 };

/** An honest member. `restart` says what a crash loses. */
class Host {
  readonly id: number;
  hasBug = false;
  epoch = 0;
  hash = '';
  noted = 0;
  record: signing.SigningRecord = signing.EMPTY_RECORD;
  written = this.record;
  backup = this.record;
  atStart = this.record;
  states = new Map<number, { readonly hash: string }>();
  /** The result of a fresh read. */
  fresh: number | null = null;

  constructor(id: number) {
    this.id = id;
  }

  /** Starts the node again, with a state that has lost the blocks above this height. */
  restart(height: number): void {
    this.hash = this.hash.slice(0, height);
    this.states = new Map([[this.hash.length, { hash: this.hash }]]);
    this.record = this.atStart = this.written;
    this.fresh = null;
  }
}

type LedgerFaults = Record<string, (host: Host) => void>;

export class LedgerTrial {
  readonly #random: Random;
  readonly #say: (line: string) => void;
  readonly #rules: typeof signing;
  readonly #documents: EpochDocument[];
  readonly #hosts: Host[];
  readonly #liars: Bytes[];
  readonly #payments: number[] = [];
  /** The keys that have signed, by epoch and hash. */
  readonly #signers = new Map<string, Set<Bytes>>();
  readonly #proofs: (signing.HighWaterMark & { readonly keys: Set<Bytes> })[] = [];
  /** The outcomes that every build reproduces after the faults, as `synod app check` demands. */
  #checked = '';

  /** Begins a new chain with the members and the protocol of `first`. Tests plant bugs in `rules`. */
  constructor(first: EpochDocument, random: Random, say: (line: string) => void, rules = signing) {
    [this.#random, this.#say, this.#rules] = [random, say, rules];
    this.#documents = [{ ...first, epoch: asEpoch(0), start: { ...first.start, height: asHeight(0) }, app: FIRST_APP }];
    const liars = isByzantine(first.protocol) && random.chance(0.8) ? quorumsOf(first).f : 0;
    this.#liars = first.members.slice(0, liars).map(({ publicKey }) => publicKey);
    this.#hosts = first.members.slice(liars).map(({ id }) => new Host(id));
  }

  run(): void {
    const random = this.#random;
    const some = (faults: LedgerFaults, rate: number) =>
      Object.entries(faults).map(([name, apply]) => ({ name, apply, rate: rate * random.between(0, 2) }));
    const faults = [...some(this.#mishaps, 0.05), ...some(this.#changes, 0.005)];
    const learns = random.pick([0.02, 0.2, 0.8]);
    for (let event = 0; event < EVENTS; event++) {
      const host = random.pick(this.#hosts);
      if (random.chance(0.05)) this.#payments.push(random.between(2, 3));
      if (random.chance(0.3)) host.epoch = this.#last.epoch;
      for (const { name, apply } of faults.filter(({ rate }) => random.chance(rate))) {
        this.#say(`ledger: node-${host.id} ${name}`);
        apply(host);
      }
      for (let turns = random.between(0, 4); turns > 0; turns--) this.#execute(host, random.between(1, 4));
      this.#sign(host, host.hash.length - random.exponential(1));
      if (random.chance(learns)) this.#learn(host);
    }
    this.#heal();
  }

  readonly #mishaps: LedgerFaults = {
    crashes: (host) => host.restart(this.#random.between(0, 3 * host.hash.length)),
    'loses its state': (host) => host.restart(0),
    'rebuilds its state with another build': (host) => {
      host.hasBug = !host.hasBug;
      host.restart(0);
    },
    'gets the record of its last backup': (host) => {
      [host.record, host.backup] = [host.backup, host.written];
      this.#step(host, { type: 'doubt', key: toHex(this.#keyOf(host)) });
      host.written = host.record;
      host.restart(host.hash.length);
    },
  };

  readonly #changes: LedgerFaults = {
    'replaces its key': (host) => this.#replaceKey(host),
    'orders a switch': () => this.#name(this.#payments.length + 2),
    'orders a patch': () => this.#name(Math.max(1, this.#payments.length - this.#random.exponential(3))),
    'undoes a switch': () => this.#endEpoch({ app: this.#documents.at(-2)?.app ?? FIRST_APP }),
    'orders a skip': () => {
      const from = Math.max(1, this.#payments.length - this.#random.exponential(3));
      this.#endEpoch({ skips: [{ transaction: `${this.#random.between(2, 3)}`, from, isUndo: false }] });
    },
    'undoes a skip': () => this.#undoSkips(this.#documents.findLastIndex(({ skips }) => skips)),
  };

  get #last(): EpochDocument {
    return this.#documents.at(-1)!; // never empty
  }

  #keyOf({ id, epoch }: Host): Bytes {
    return this.#documents[epoch]!.members[id]!.publicKey; // no member leaves
  }

  #endEpoch(change: Partial<EpochDocument>): void {
    const start = { ...this.#last.start, height: asHeight(this.#payments.push(0)) };
    const { skips: _, ...kept } = this.#last;
    this.#documents.push({ ...kept, ...change, start, epoch: asEpoch(this.#documents.length) });
    this.#say(
      `ledger: epoch ${this.#last.epoch} follows block ${start.height}: ${JSON.stringify(change.skips ?? this.#last.app)}`,
    );
  }

  /** Gives each skip the effect that it had before this epoch. */
  #undoSkips(epoch: number): void {
    const earlier = this.#documents.slice(0, epoch).flatMap(({ skips = [] }) => skips);
    const skips = this.#documents
      .slice(epoch)
      .flatMap(({ skips = [] }) => skips)
      .map(({ transaction, from }) => {
        const same = earlier.findLast((each) => each.transaction === transaction && each.from === from);
        return same ?? { transaction, from, isUndo: true };
      });
    if (skips.length > 0) this.#endEpoch({ skips });
  }

  #name(from: number): void {
    this.#endEpoch({ app: { ...FIRST_APP, version: this.#random.between(1, 2), code: `${this.#last.epoch}`, from } });
  }

  #replaceKey({ id }: Host): void {
    const publicKey = new TextEncoder().encode(`${this.#last.epoch}`);
    this.#endEpoch({ members: this.#last.members.map((each) => (each.id === id ? { ...each, publicKey } : each)) });
  }

  /** Returns what the member knows. */
  #viewOf({ epoch, record, written, atStart, hash, states, noted }: Host) {
    const documents = this.#documents.slice(0, epoch + 1);
    const marksOf = (of: signing.SigningRecord) =>
      signing.highWaterMarksOf(this.#rules.withoutEndedMarks(of, documents));
    const app = { height: hash.length, states, noted, floor: marksOf(atStart).at(-1)?.height ?? 0 };
    return { documents, marks: [record, written].flatMap(marksOf), app };
  }

  #step(host: Host, input: signing.SigningInput): boolean {
    const next = this.#rules.stepSigningRecord(host.record, input, this.#documents.slice(0, host.epoch + 1));
    host.record = next ?? host.record;
    return next !== null;
  }

  /** Sends up to so many blocks to the ledger, before the first of them returns. */
  #execute(host: Host, count: number): void {
    const { documents, marks, app } = this.#viewOf(host);
    // [APP-29] The last block of an epoch waits until the next epoch is known.
    const end = this.#documents[host.epoch + 1]?.start.height ?? this.#payments.length + 1;
    for (const amount of this.#payments.slice(app.height, Math.min(app.height + count, end - 1))) {
      const height = host.hash.length + 1;
      if (!this.#rules.mayExecuteBlock(marks, app, documents, height)) return;
      const limit = (appVersionAt(documents, height) ?? DEFAULT_APP_VERSION).version + Number(host.hasBug);
      host.noted = app.noted = host.epoch;
      const outcome = amount <= limit ? 'a' : 'r';
      host.hash +=
        this.#checked[height - 1] ?? (skippedTransactionsAt(documents, height).includes(`${amount}`) ? 's' : outcome);
      host.states.set(height, { hash: host.hash });
    }
  }

  #sign(host: Host, height: number): void {
    const { epoch, start } = this.#documents[host.epoch]!; // a known epoch
    const hash = host.states.get(height)?.hash;
    if (hash === undefined || height < start.height) return;
    const state = { epoch, height, hash };
    const key = this.#keyOf(host);
    if (!this.#step(host, { type: 'sign', state, key: toHex(key), app: this.#viewOf(host).app })) return;
    host.written = host.record;
    const keys = this.#signers.get(`${epoch} ${hash}`) ?? new Set(this.#liars);
    if (keys.has(key)) return;
    this.#say(`ledger: node-${host.id} signs "${hash}" in epoch ${epoch}`);
    this.#signers.set(`${epoch} ${hash}`, keys.add(key));
    if (keys.size === quorumsOf(this.#last).quorum) this.#proofs.push({ ...state, keys });
  }

  /** Shows the member a recent proof, which may be revoked. */
  #learn(host: Host): void {
    const state = this.#proofs.at(-1 - this.#random.exponential(2));
    if (state !== undefined && state.epoch <= host.epoch) this.#step(host, { type: 'certified', state });
    if (this.#random.chance(0.5)) host.written = host.record;
    host.fresh ??= this.#payments.length;
    this.#step(host, { type: 'fresh', height: host.fresh, app: this.#viewOf(host).app });
  }

  /** The operators go back to the application and skips of the latest proof, and patch all blocks above it. */
  #heal(): void {
    const latest = this.#proofs.sort((a, b) => a.epoch - b.epoch || a.height - b.height).at(-1);
    this.#checked = latest?.hash ?? '';
    for (const host of this.#hosts.filter(({ written }) => written.doubted.length > 0)) {
      this.#replaceKey(host);
      host.written = signing.EMPTY_RECORD;
    }
    this.#undoSkips((latest?.epoch ?? 0) + 1);
    this.#endEpoch({ app: this.#documents[latest?.epoch ?? 0]?.app ?? FIRST_APP });
    this.#name(this.#checked.length + 1);
    for (const host of this.#hosts) {
      [host.epoch, host.hasBug] = [this.#last.epoch, false];
      host.restart(0);
      for (const _ of this.#payments) this.#execute(host, 1);
      this.#sign(host, this.#payments.length);
    }
    this.#checkProofs();
    if (this.#proofs.at(-1) === latest) fail('certified-again', `no state follows "${this.#checked}" after a patch`);
  }

  #checkProofs(): void {
    for (const later of this.#proofs) {
      const known = { documents: this.#documents.slice(0, later.epoch + 1), endBlockOf: () => undefined };
      for (const { epoch, height, hash, keys } of this.#proofs) {
        if (epoch > later.epoch || hash.startsWith(later.hash) || later.hash.startsWith(hash)) continue;
        if (areStatementsStillValid(known, asEpoch(epoch), height, [...keys]))
          fail('one-certified-history', `"${hash}" of epoch ${epoch} and "${later.hash}" of ${later.epoch} both count`);
      }
    }
  }
}
