// The replica's output side: it writes, signs and sends. daemon/loop/persister.ts has the rules, without I/O. This file
// drives that persister with the real log, vote guard, timers and sockets.
//
// A pledge, such as a vote, is signed and sent only when the log and the guard's file are both durable. Otherwise a
// crash could make the replica forget the pledge, and contradict it later. Other messages leave at once.
//
// One write runs at a time, to both files in parallel. Everything that arrives meanwhile shares the next write (group
// commit). Records that nothing waits for are written a little later. If a write fails, its pledges are never signed,
// and the replica stops.

import type { Bytes } from '../../crypto/bytes.ts';
import { GuardRefusal } from '../../keys/errors.ts';
import type { Guard } from '../../keys/guard/guard.ts';
import type { ReplicaId } from '../../protocol/base/types.ts';
import type { Audience, Input, Ready } from '../../protocol/core.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { encodeFrame, encodePayload, signedPart } from '../../protocol/wire/codec.ts';
import type {
  PrePrepare,
  ReplicaMessage,
  ReplicaPledge,
  SignedMessage,
  Verified,
} from '../../protocol/wire/replica-messages.ts';
import { asVerified, compactBlockOf } from '../../protocol/wire/replica-messages.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { channelOf } from '../loop/kinds.ts';
import { LAZY_WRITE_MS_MAX } from '../loop/pending-write.ts';
import { type EncodedPledge, type MessageSender, Persister, recordsBytes, type StoredIn } from '../loop/persister.ts';
import type { Logger, Meter, PeerTransport } from '../ports.ts';

export interface ReplicaOutputParts {
  readonly document: EpochDocument;
  readonly self: ReplicaId;
  readonly log: LogStore;
  readonly guard: Guard;
  readonly meter: Meter;
  readonly logger: Logger;
  /** [STALL-1] Returns the total of the work that others have imposed, in ms (loop-lag.ts). */
  readonly imposedWorkMs: () => number;
  /** This replica's pledges, durable and signed: inputs of the next turn. */
  readonly returnToCore: (inputs: readonly Input[]) => void;
  /** Called when a batch is durable in the log. */
  readonly written?: (() => void) | undefined;
  /** [DISK-5] Called before each write. Throws if the files have gone. */
  readonly assertFilesInPlace?: () => void;
  /** A write failed: nothing is signed or sent from here on. */
  readonly onWriteFailed: (error: unknown) => void;
}

export class ReplicaOutput implements MessageSender {
  readonly #parts: ReplicaOutputParts;
  readonly #publicKeys: readonly Bytes[];
  #transport: PeerTransport | null = null;
  readonly #persister: Persister;
  #writing: Promise<void> | null = null;
  #lazyWriteTimer: NodeJS.Timeout | null = null;
  /** True if a write is scheduled for the next tick. */
  #isWriteScheduled = false;
  #stopped = false;

  constructor(parts: ReplicaOutputParts) {
    this.#parts = parts;
    const { document, log, guard, returnToCore } = parts;
    this.#publicKeys = document.members.map((member) => member.publicKey);
    const { viewTimeoutMs } = document.parameters;
    this.#persister = new Persister({
      viewTimeoutMs,
      // A write seems slow if the event loop is too busy to see its end (STALL-1).
      now: () => performance.now() - parts.imposedWorkMs(),
      log,
      guard,
      sender: this,
      returnToCore,
    });
  }

  start(transport: PeerTransport): void {
    this.#transport = transport;
  }

  /** The data that waits to be written. */
  get waiting(): Persister['waiting'] {
    return this.#persister.waiting;
  }

  /** How long the current write has taken, or 0 if there is none. */
  get writingMs(): number {
    return this.#persister.writingMs;
  }

  /** [STALL-1] Returns the whole milliseconds for which writes have stalled this replica since the last call. */
  takeStallMs(): number {
    return this.#persister.takeStallMs();
  }

  persistThenSend(ready: Ready): void {
    this.#persister.sendAndQueueWrite(ready);
    this.#scheduleWrite();
  }

  /** Writes all pending data. Resolves when nothing is left. */
  async flush(): Promise<void> {
    while (!this.#stopped && (this.#writing !== null || !this.#persister.isEmpty)) {
      if (this.#writing === null) this.#maybeStartWrite();
      await this.#writing;
    }
  }

  stop(): void {
    this.#stopped = true;
    if (this.#lazyWriteTimer !== null) clearTimeout(this.#lazyWriteTimer);
  }

  // ---- persist, then send -----------------------------------------------------------------------------------------

  #scheduleWrite(): void {
    if (this.#writing !== null || this.#stopped) return;

    const { due } = this.#persister;
    if (due === 'now') {
      // Write after the sockets are flushed (transport/connection.ts),
      // so that peers check a proposal while the primary stores it.
      if (!this.#isWriteScheduled) process.nextTick(() => this.#maybeStartWrite());
      this.#isWriteScheduled = true;
    }
    if (due === 'soon') this.#lazyWriteTimer ??= setTimeout(() => this.#maybeStartWrite(), LAZY_WRITE_MS_MAX);
  }

  #maybeStartWrite(): void {
    if (this.#lazyWriteTimer !== null) clearTimeout(this.#lazyWriteTimer);
    this.#lazyWriteTimer = null;
    this.#isWriteScheduled = false;
    if (this.#writing !== null || this.#stopped || this.#persister.isEmpty) return;

    this.#writing = this.#writeLogAndGuard()
      .catch((error: unknown) => this.#parts.onWriteFailed(error))
      .finally(() => {
        this.#writing = null;
        this.#scheduleWrite();
      });
  }

  async #writeLogAndGuard(): Promise<void> {
    const { log, guard, meter } = this.#parts;
    this.#parts.assertFilesInPlace?.();
    const write = this.#persister.beginWrite();

    const writes: Promise<void>[] = [];
    if (write.records.length > 0) {
      meter.observe('synod_log_write_bytes', recordsBytes(write.records));
      writes.push(
        this.#reportWhenDurable('log', this.#observeDuration('synod_log_write_ms', log.write(write.records))),
      );
    }
    if (write.guard)
      writes.push(this.#reportWhenDurable('guard', this.#observeDuration('synod_guard_write_ms', guard.flushToDisk())));

    await Promise.all(writes);
  }

  async #reportWhenDurable(file: StoredIn, work: Promise<void>): Promise<void> {
    await work;
    if (file === 'log') this.#parts.written?.();
    if (!this.#stopped) this.#persister.onFileDurable(file);
  }

  async #observeDuration(name: Parameters<Meter['observe']>[0], work: Promise<unknown>): Promise<void> {
    const started = performance.now();
    await work;
    this.#parts.meter.observe(name, performance.now() - started);
  }

  /** Returns null if the guard has not recorded exactly this pledge. */
  signPledge({ pledge, payload }: EncodedPledge): Verified<ReplicaPledge> | null {
    try {
      const signature = this.#parts.guard.sign(pledge, payload);
      return asVerified({ sender: this.#parts.self, message: pledge, payload, signature }); // signed here
    } catch (error) {
      if (!(error instanceof GuardRefusal)) throw error;
      this.onGuardRefusal(pledge.kind, error);
      return null;
    }
  }

  onGuardRefusal(kind: string, { code }: GuardRefusal): void {
    this.#parts.meter.count('synod_guard_refusals_total', { code });
    this.#parts.logger.warn({ code, kind }, 'the guard refused to sign');
  }

  // ---- sending ----------------------------------------------------------------------------------------------------

  /**
   * Signs and sends at once a message that is not a pledge. A proposal's signature is this replica's prepare, which the
   * guard allows before the mark is written. Returns the size of the payload.
   */
  signAndSend(to: Audience, message: Exclude<ReplicaMessage, ReplicaPledge>): number {
    const { guard, self } = this.#parts;
    const sent = compactBlockOf(message) ?? message;
    const payload = encodePayload(sent);

    const signature =
      message.kind === 'pre-prepare'
        ? this.#signProposal(message)
        : guard.signStatement(message.kind, signedPart(message, payload));
    if (signature === null) return 0;

    this.#sendFrame(to, { kind: sent.kind, payload, sender: this.#publicKeys[self]!, signature });
    return payload.length;
  }

  /**
   * Returns null if the proposal contradicts an earlier signature, or if such a conflict has burned the view (GRD-17).
   * The guard then refuses the matching prepare too, and the core is told. Any other refusal is a bug.
   */
  #signProposal({ view, block }: PrePrepare): Bytes | null {
    const { epoch, height } = block.header;
    try {
      return this.#parts.guard.signProposal({ epoch, view, height, hash: block.hash });
    } catch (error) {
      const isContradiction =
        error instanceof GuardRefusal && (error.code === 'guard-conflict' || error.code === 'guard-view-burned');
      if (!isContradiction) throw error;
      this.onGuardRefusal('pre-prepare', error);
      return null;
    }
  }

  send(to: Audience, { message, payload, sender, signature }: SignedMessage<ReplicaMessage>): void {
    this.#sendFrame(to, { kind: message.kind, payload, sender: this.#publicKeys[sender]!, signature });
  }

  #sendFrame(to: Audience, frame: Parameters<typeof encodeFrame>[0] & { readonly kind: ReplicaMessage['kind'] }): void {
    const bytes = encodeFrame(frame);
    const channel = channelOf(frame.kind);
    if (to === 'all') this.#transport?.broadcast(bytes, channel);
    else for (const one of typeof to === 'number' ? [to] : to) this.#transport?.send(one, bytes, channel);
  }
}
