// Persist before you speak: duties 1 to 3 of protocol/core.ts, without I/O. What binds nobody leaves at once. What the core wants to be durable
// is gathered. One write is under way at a time, to the log and to the guard's file at once (ADR 4); what comes meanwhile shares the next one
// (group commit). The caller writes, and says what is stored. Only when both files hold the write are its pledges signed and sent, and the core told.

import type { Bytes } from '../crypto/bytes.ts';
import type { GuardRefusal } from '../keys/errors.ts';
import type { VoteGuard } from '../keys/vote-guard.ts';
import { assert } from '../protocol/base/assert.ts';
import type { Height, View } from '../protocol/base/types.ts';
import type { LogPosition, LogRecord } from '../protocol/chain/log-records.ts';
import type { Audience, Input, Pledged, Ready } from '../protocol/core.ts';
import { encodeCertificate, encodePayload } from '../protocol/wire/codec.ts';
import type { ReplicaMessage, ReplicaPledge, Signed, Verified } from '../protocol/wire/replica-messages.ts';
import { gather, isEmpty, isUrgent, nothingPending, type Pending } from './pending.ts';
import { WriteLag } from './write-lag.ts';

/** A pledge with its encoded message. */
export type EncodedPledge = Pledged & { readonly payload: Bytes };

/** What signs and sends. */
export interface Voice {
  /** Signs what binds nobody, and sends it. */
  sendStatement(to: Audience, message: Exclude<ReplicaMessage, ReplicaPledge>): void;
  /** Null: the guard does not sign it. */
  sign(pledge: EncodedPledge): Verified<ReplicaPledge> | null;
  send(to: Audience, signed: Signed<ReplicaMessage>): void;
  /** The guard does not promise a pledge of this kind, or a `lead`. */
  refused(kind: string, why: GuardRefusal): void;
}

export interface PersisterParts {
  readonly viewTimeoutMs: number;
  /** In milliseconds, of any one clock. */
  readonly now: () => number;
  readonly log: {
    readonly position: LogPosition;
    readonly head: Height;
    /** The journal below may go: the guard's file holds this floor. */
    moveFloor(floor: LogPosition): void;
  };
  readonly guard: {
    readonly rules: Pick<VoteGuard, 'rememberAllowed' | 'leadIfAllowed' | 'readmit'>;
    /** As durable as the marks. */
    readonly floor: LogPosition;
  };
  readonly voice: Voice;
  /** What the core must hear. */
  readonly back: (inputs: readonly Input[]) => void;
}

export type StoredIn = 'log' | 'guard';

/** What to write now, to both files at the same time. */
export interface Write {
  /** For the log. Empty: it need not be written. */
  readonly records: readonly LogRecord[];
  /** True if the guard's file must be written, with all that the guard knows. */
  readonly guard: boolean;
}

/** What a write is for. */
interface Batch {
  readonly missing: Set<StoredIn>;
  readonly pledges: readonly EncodedPledge[];
  /** The pledges that the guard has promised; it refused the others. */
  readonly kept: readonly EncodedPledge[];
  /** The view that this replica leads from now on. */
  readonly led: View | null;
  readonly readmit: Pending['readmit'];
}

export class Persister {
  readonly #parts: PersisterParts;
  readonly #lag: WriteLag;
  #pending = nothingPending();
  #pendingBytes = 0;
  /** [EPO-12] Nothing more comes: no record waits for company. */
  #hasEnded = false;
  /** Of the write under way. */
  #batch: Batch | null = null;

  constructor(parts: PersisterParts) {
    this.#parts = parts;
    this.#lag = new WriteLag(parts.viewTimeoutMs);
  }

  /** Sends what binds nobody; the rest waits for the next write. */
  take(ready: Ready): void {
    const { voice } = this.#parts;
    for (const { to, message } of ready.send) voice.sendStatement(to, message);
    for (const { to, signed } of ready.resend) voice.send(to, signed);
    gather(this.#pending, ready);
    this.#pendingBytes += sizeOf(ready.records);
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
   * Returns what to write now. The guard has promised what it allows: a pledge that it refuses is never signed, and the others stand. The promises
   * rest on what the log held before this write (GRD-13).
   */
  begin(): Write {
    assert(this.#batch === null && !this.isEmpty, 'one write at a time, and none of nothing');
    const pending = this.#pending;
    this.#pending = nothingPending();
    this.#pendingBytes = 0;
    this.#lag.begin(this.#parts.now());
    const { records } = pending;
    const guard = isUrgent(pending);
    const missing = new Set<StoredIn>();
    if (records.length > 0) missing.add('log');
    if (guard) missing.add('guard');
    const promised = guard ? this.#remember(pending) : { pledges: [], kept: [], led: null };
    this.#batch = { missing, ...promised, readmit: pending.readmit };
    return { records, guard };
  }

  #remember({ pledges, lock, lead, readmit }: Pending): Pick<Batch, 'pledges' | 'kept' | 'led'> {
    const { log, voice } = this.#parts;
    const { rules } = this.#parts.guard;
    const encoded = pledges.map((each) => ({ ...each, payload: encodePayload(each.pledge) }));
    const kept = rules.rememberAllowed(
      {
        pledges: encoded,
        lock: lock === null ? null : encodeCertificate(lock),
        log: log.position,
        decided: log.head,
      },
      ({ pledge }, why) => voice.refused(pledge.kind, why),
    );
    if (readmit !== null) {
      const { view, height, prepared } = readmit;
      rules.readmit({ view, height, lock: encodeCertificate(prepared) }); // REC-4
    }
    const isLed = lead !== null && rules.leadIfAllowed(lead, (why) => voice.refused('lead', why));
    return { pledges: encoded, kept, led: isLed ? lead : null };
  }

  /** This file holds the write under way. Returns true if both do: the write is over, and what it was for has been said. */
  stored(file: StoredIn): boolean {
    const { log, guard, now, back } = this.#parts;
    const batch = this.#batch;
    assert(batch !== null, 'a write is under way');
    batch.missing.delete(file);
    if (batch.missing.size > 0) return false;
    this.#batch = null;
    this.#lag.end(now());
    log.moveFloor(guard.floor);
    back(this.#speak(batch));
    return true;
  }

  /** Durable: now, and only now, these votes exist. Signs and sends them, and returns what the core must hear. */
  #speak({ pledges, kept, led, readmit }: Batch): Input[] {
    const { voice } = this.#parts;
    const back: Input[] = [];
    if (led !== null) back.push({ type: 'leading', view: led });
    if (readmit !== null) back.push({ type: 'readmitted', view: readmit.view, height: readmit.height });
    for (const each of kept) {
      const signed = voice.sign(each);
      if (signed === null) continue;
      if (each.broadcast) voice.send(each.to ?? 'all', signed);
      back.push({ type: 'own', signed });
    }
    for (const each of pledges) if (!kept.includes(each)) back.push({ type: 'refused', pledge: each.pledge });
    return back;
  }

  /** How long the write under way has taken; 0: none is. */
  get writingMs(): number {
    return this.#lag.writingMs(this.#parts.now());
  }

  /** [STALL-1] Whole milliseconds that writes have held this replica up, since the last call. */
  takeStallMs(): number {
    return this.#lag.take(this.#parts.now());
  }
}

/** Block and state bytes; what is beside them is small. */
export function sizeOf(records: readonly LogRecord[]): number {
  let size = 0;
  for (const record of records) {
    if (record.type === 'block') size += record.bytes.header.length + record.bytes.body.length;
    if (record.type === 'state-chunk') size += record.bytes.length;
  }
  return size;
}
