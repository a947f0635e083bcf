// Persist, then send: duties 1 to 3 of protocol/core.ts, without any I/O of its own.
//
// A replica that sent a vote and then forgot it in a crash could cast a conflicting vote. So a pledge, which is any
// message that binds the replica, is signed only when two files are durable. The log holds the block, and the file of
// the vote guard holds a mark for the pledge. Messages that bind nobody leave at once.
//
//   idle ──sendAndQueueWrite──▶ pending ──beginWrite──▶ writing
//   writing ──onFileDurable('log'), onFileDurable('guard')──▶ sign, send, return to the core
//
// The caller does the writing. It calls `beginWrite` when `due` says so, writes the two files in parallel, and calls
// `onFileDurable` for each. Records without a pledge may wait briefly, to share a write with the next vote.
//
// Invariants:
//   - One write runs at a time. The Readys that arrive meanwhile share the next write (group commit).
//   - No pledge is signed before all files of its write are durable. So a crash may leave either file ahead of the
//     other, and no peer has seen the difference.
//   - A pledge that the guard refuses is never signed. The core gets it back as a `refused` input.
//
// Example: the prepare for height 7 is being written. Meanwhile the core pledges a prepare for height 8 and a commit
// for height 6. When the write ends, the first prepare leaves, and the other two votes share one write.

import type { Bytes } from '../../crypto/bytes.ts';
import type { GuardRefusal } from '../../keys/errors.ts';
import type { VoteGuard } from '../../keys/guard/rules.ts';
import { assert } from '../../protocol/base/assert.ts';
import type { Height, View } from '../../protocol/base/types.ts';
import type { LogPosition, LogRecord } from '../../protocol/chain/log-records.ts';
import type { Audience, Input, OutgoingPledge, Ready } from '../../protocol/core.ts';
import { encodeCertificate, encodePayload } from '../../protocol/wire/codec.ts';
import type { ReplicaMessage, ReplicaPledge, SignedMessage, Verified } from '../../protocol/wire/replica-messages.ts';
import { addToPendingWrite, emptyPendingWrite, isEmpty, isUrgent, type PendingWrite } from './pending-write.ts';

/** A pledge with its encoded message. */
export type EncodedPledge = OutgoingPledge & { readonly payload: Bytes };

/** Signs and sends messages. */
export interface MessageSender {
  /** Signs and sends a message that is not a pledge. */
  signAndSend(to: Audience, message: Exclude<ReplicaMessage, ReplicaPledge>): void;
  /** Returns null if the guard refuses to sign. */
  signPledge(pledge: EncodedPledge): Verified<ReplicaPledge> | null;
  send(to: Audience, signed: SignedMessage<ReplicaMessage>): void;
  /** Called when the guard refuses to record a pledge or a `lead`. */
  onGuardRefusal(kind: string, why: GuardRefusal): void;
}

export interface PersisterParts {
  readonly viewTimeoutMs: number;
  /** Milliseconds of any clock. */
  readonly now: () => number;
  readonly log: {
    readonly position: LogPosition;
    readonly head: Height;
    /** Lets the log delete its journal below this floor, which the guard's file now holds. */
    moveFloor(floor: LogPosition): void;
  };
  readonly guard: {
    readonly rules: Pick<VoteGuard, 'recordAllowedPledges' | 'tryRecordLead' | 'readmit'>;
    /** As durable as the marks. */
    readonly floor: LogPosition;
  };
  readonly sender: MessageSender;
  /** Returns inputs to the core. */
  readonly returnToCore: (inputs: readonly Input[]) => void;
}

export type StoredIn = 'log' | 'guard';

/** The data to write now, to both files in parallel. */
export interface Write {
  /** If empty, the log needs no write. */
  readonly records: readonly LogRecord[];
  /** True if the guard's file must be written, with all that the guard knows. */
  readonly guard: boolean;
}

/** The work that waits for a write. */
interface WriteInProgress {
  readonly unsyncedFiles: Set<StoredIn>;
  readonly pledges: readonly EncodedPledge[];
  /** The pledges that the guard has recorded; it refused the others. */
  readonly allowed: readonly EncodedPledge[];
  /** The view that this replica leads from now on. */
  readonly led: View | null;
  readonly readmit: PendingWrite['readmit'];
}

export class Persister {
  readonly #parts: PersisterParts;
  readonly #writeLag: WriteLag;
  #pending = emptyPendingWrite();
  #pendingBytes = 0;
  /** [EPO-12] After the epoch has ended, records are written without delay. */
  #hasEnded = false;
  /** Set while a write is in progress. */
  #batch: WriteInProgress | null = null;

  constructor(parts: PersisterParts) {
    this.#parts = parts;
    this.#writeLag = new WriteLag(parts.viewTimeoutMs);
  }

  /** Sends `send` and `resend`, and queues the rest for the next write. */
  sendAndQueueWrite(ready: Ready): void {
    const { sender } = this.#parts;
    for (const { to, message } of ready.send) sender.signAndSend(to, message);
    for (const { to, signed } of ready.resend) sender.send(to, signed);

    addToPendingWrite(this.#pending, ready);
    this.#pendingBytes += recordsBytes(ready.records);
    this.#hasEnded ||= ready.ended !== null;
  }

  /** When the next write must begin. `soon`: within LAZY_WRITE_MS_MAX. Null: nothing waits, or a write is under way. */
  get due(): 'now' | 'soon' | null {
    if (this.#batch !== null || this.isEmpty) return null;
    return this.#hasEnded || isUrgent(this.#pending) ? 'now' : 'soon';
  }

  /** True if nothing waits for the next write. */
  get isEmpty(): boolean {
    return isEmpty(this.#pending);
  }

  get isWriting(): boolean {
    return this.#batch !== null;
  }

  /** Records, and their block and state bytes, that wait for the next write. */
  get waiting(): { readonly records: number; readonly bytes: number } {
    return { records: this.#pending.records.length, bytes: this.#pendingBytes };
  }

  /**
   * Returns what to write now. The guard records the pledges that it allows; a refused pledge is never signed and does
   * not affect the others.
   * The marks refer to the log's position before this write (GRD-13).
   */
  beginWrite(): Write {
    assert(this.#batch === null && !this.isEmpty, 'one write at a time, and no empty write');

    const pending = this.#pending;
    this.#pending = emptyPendingWrite();
    this.#pendingBytes = 0;
    this.#writeLag.begin(this.#parts.now());

    const { records } = pending;
    const guard = isUrgent(pending);
    const missing = new Set<StoredIn>();
    if (records.length > 0) missing.add('log');
    if (guard) missing.add('guard');

    const promised = guard ? this.#recordInGuard(pending) : { pledges: [], allowed: [], led: null };
    this.#batch = { unsyncedFiles: missing, ...promised, readmit: pending.readmit };
    return { records, guard };
  }

  /**
   * Has the guard record the pledges, the lock, the lead and the readmission in memory. Returns what it has allowed.
   */
  #recordInGuard({ pledges, lock, lead, readmit }: PendingWrite): Pick<WriteInProgress, 'pledges' | 'allowed' | 'led'> {
    const { log, sender } = this.#parts;
    const { rules } = this.#parts.guard;

    const encoded = pledges.map((each) => ({ payload: encodePayload(each.pledge), ...each }));
    const kept = rules.recordAllowedPledges(
      {
        pledges: encoded,
        lock: lock === null ? null : encodeCertificate(lock),
        log: log.position,
        decided: log.head,
      },
      ({ pledge }, why) => sender.onGuardRefusal(pledge.kind, why),
    );

    if (readmit !== null) {
      const { view, height, prepared } = readmit;
      rules.readmit({ view, height, lock: encodeCertificate(prepared) }); // REC-4
    }

    const isLed = lead !== null && rules.tryRecordLead(lead, (why) => sender.onGuardRefusal('lead', why));
    return { pledges: encoded, allowed: kept, led: isLed ? lead : null };
  }

  /** Notes that one file is durable. If both are, sends the pledges and returns true. */
  onFileDurable(file: StoredIn): boolean {
    const { log, guard, now, returnToCore } = this.#parts;
    const batch = this.#batch;
    assert(batch !== null, 'a write is under way');

    batch.unsyncedFiles.delete(file);
    if (batch.unsyncedFiles.size > 0) return false;

    this.#batch = null;
    this.#writeLag.end(now());
    log.moveFloor(guard.floor);
    returnToCore(this.#signAndSendPledges(batch));
    return true;
  }

  /** Signs and sends the pledges, which are now durable. Returns the inputs for the core. */
  #signAndSendPledges({ pledges, allowed, led, readmit }: WriteInProgress): Input[] {
    const { sender } = this.#parts;
    const inputs: Input[] = [];
    if (led !== null) inputs.push({ type: 'leading', view: led });
    if (readmit !== null) inputs.push({ type: 'readmitted', view: readmit.view, height: readmit.height });

    for (const each of allowed) {
      const signed = sender.signPledge(each);
      if (signed === null) continue;
      if (each.broadcast) sender.send(each.to ?? 'all', signed);
      inputs.push({ type: 'own', signed });
    }

    for (const each of pledges) if (!allowed.includes(each)) inputs.push({ type: 'refused', pledge: each.pledge });
    return inputs;
  }

  /** The duration of the current write so far; 0 if there is none. */
  get writingMs(): number {
    return this.#writeLag.writingMs(this.#parts.now());
  }

  /** [STALL-1] Returns the whole milliseconds for which slow writes have stalled this replica since the last call. */
  takeStallMs(): number {
    return this.#writeLag.takeStallMs(this.#parts.now());
  }
}

/** Returns the size of the blocks and state chunks. Other records are small. */
export function recordsBytes(records: readonly LogRecord[]): number {
  let size = 0;
  for (const record of records) {
    if (record.type === 'block') size += record.bytes.header.length + record.bytes.body.length;
    if (record.type === 'state-chunk') size += record.bytes.length;
  }
  return size;
}

/** A write within this share of the view timeout is not a stall. It only shows as slower rounds. */
const QUIET_SHARE = 1 / 2;

/** [STALL-1] Measures slow synced writes. Reports a stall while it lasts, and each millisecond only once. */
export class WriteLag {
  readonly #quietMs: number;
  #began: number | null = null;
  /** Reported milliseconds of the current write. */
  #reportedMs = 0;
  /** Unreported milliseconds of finished writes. */
  #unreportedMs = 0;

  constructor(viewTimeoutMs: number) {
    this.#quietMs = viewTimeoutMs * QUIET_SHARE;
  }

  /** All times are milliseconds of the same clock. */
  begin(at: number): void {
    this.#began = at;
    this.#reportedMs = 0;
  }

  end(at: number): void {
    this.#unreportedMs += this.#unreportedLagMs(at);
    this.#began = null;
  }

  /** Returns the duration of the current write so far; 0 if there is none. */
  writingMs(at: number): number {
    return this.#began === null ? 0 : at - this.#began;
  }

  /** Returns the whole milliseconds of stall that are not yet reported. */
  takeStallMs(at: number): number {
    const running = this.#unreportedLagMs(at);
    const ms = Math.floor(this.#unreportedMs + running);
    if (ms === 0) return 0;

    this.#reportedMs += running;
    this.#unreportedMs = this.#unreportedMs + running - ms;
    return ms;
  }

  #unreportedLagMs(at: number): number {
    const ms = this.writingMs(at);
    return ms > this.#quietMs ? ms - this.#reportedMs : 0;
  }
}
