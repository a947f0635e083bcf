// GET /v1/events: server-sent events for the console. Twice a second, each reader gets the network overview and the
// entries of the feed that it has not seen yet.
//
// Nothing is queued for a slow reader. An update is skipped while the previous one is unsent, or while the reader's
// time account owes too much. The next update makes up for it, as far as the feed's ring still has the entries. A
// reader that misses 20 updates in a row is disconnected. No timer runs while there is no reader.
//
// Server-sent events suffice, because the page has nothing to send. Each update carries the whole present state, so a
// lost connection needs no repair. Updates also come when nothing happens, so silence means that the source has failed.

import type { ServerResponse } from 'node:http';
import { runCatching } from '../gateway/failures.ts';
import type { NetworkOverview } from '../inspect/reports/feed.ts';
import type { FeedRing } from '../inspect/reports/feed-ring.ts';
import { UPDATE_MS } from '../inspect/reports/feed-ring.ts';
import type { Exchange, Reply } from './exchange.ts';
import { ANSWER_PASSES } from './limits.ts';
import { httpProblem, type Problem } from './problem.ts';

export const EVENT_LIMITS = { readersMax: 32, readersPerAddressMax: 8, stalledUpdatesMax: 20 } as const;

export interface Feed {
  readonly ring: FeedRing;
  overview(): NetworkOverview;
}

interface Reader {
  readonly exchange: Exchange;
  readonly onSolvent: () => void;
  response: ServerResponse | null;
  /** The position in the ring. Null before the first update. */
  position: number | null;
  /** The number of updates in a row that the reader was not ready for. */
  missed: number;
}

export class EventStreams {
  readonly #feed: Feed;
  readonly #onError: (error: unknown) => void;
  readonly #readers = new Set<Reader>();
  #timer: NodeJS.Timeout | undefined;
  /** The overview in JSON, which all readers share until the next tick. */
  #overview: string | null = null;
  /** The last update that was made since the tick. All readers that have missed none get the same bytes. */
  #update: { readonly from: number | null; readonly to: number; readonly bytes: Buffer } | null = null;

  constructor(feed: Feed, onError: (error: unknown) => void) {
    this.#feed = feed;
    this.#onError = onError;
  }

  /** [CON-2] Adds a reader, and returns its endless reply. Returns `busy` if there are too many readers. */
  openStream(exchange: Exchange): Reply<never> | Problem {
    const own = [...this.#readers].filter((each) => each.exchange.address === exchange.address);
    if (this.#readers.size >= EVENT_LIMITS.readersMax || own.length >= EVENT_LIMITS.readersPerAddressMax)
      return httpProblem('busy', 'too many readers of events: close a console', { retryAfterSeconds: 5 });

    const reader: Reader = {
      exchange,
      response: null,
      position: null,
      missed: 0,
      onSolvent: () => this.#updateOrDisconnect(reader),
    };
    this.#readers.add(reader);
    this.#timer ??= setInterval(() => this.sendUpdates(), UPDATE_MS).unref();
    void exchange.owner.cancelled.then(() => this.#readers.delete(reader));

    const stream = (response: ServerResponse) => {
      reader.response = response;
      this.#updateOrDisconnect(reader);
    };
    return { status: 200, contentType: 'text/event-stream', body: '', headers: { 'x-accel-buffering': 'no' }, stream };
  }

  sendUpdates(): void {
    this.#overview = null;
    this.#update = null;
    if (this.#readers.size === 0) this.close();
    for (const reader of this.#readers) {
      if (reader.missed++ >= EVENT_LIMITS.stalledUpdatesMax) this.#disconnectReader(reader);
      else if (!reader.exchange.account.deferIfOverdrawn(reader.onSolvent)) this.#updateOrDisconnect(reader);
    }
  }

  close(): void {
    for (const reader of this.#readers) this.#disconnectReader(reader);
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  #disconnectReader(reader: Reader): void {
    this.#readers.delete(reader);
    reader.exchange.request.socket.destroy();
  }

  #updateOrDisconnect(reader: Reader): void {
    const onFailure = (error: unknown) => {
      this.#onError(error);
      this.#disconnectReader(reader);
    };
    runCatching(() => this.#maybeWriteUpdate(reader), onFailure);
  }

  /** Writes nothing while an earlier update is unsent, so a reader holds at most one in memory. */
  #maybeWriteUpdate(reader: Reader): void {
    const {
      response,
      position,
      exchange: { account },
    } = reader;
    if (response === null || !this.#readers.has(reader)) return;
    const hasUnsentUpdate = position !== null && response.writableLength > 0;
    if (hasUnsentUpdate) return;

    // The stream can outlast its token, so each update checks the token again [AUTH-3].
    if (reader.exchange.findRefusal?.()) return this.#disconnectReader(reader);

    const update = this.#getOrEncodeUpdate(position);
    reader.position = this.#feed.ring.end;
    reader.missed = 0;
    account.surcharge(account.prices.lookup + ANSWER_PASSES * update.length * account.prices.byte);
    response.write(update);
  }

  /** Returns the update for a reader at this position in the ring. */
  #getOrEncodeUpdate(from: number | null): Buffer {
    const { ring } = this.#feed;
    if (this.#update?.from === from && this.#update.to === ring.end) return this.#update.bytes;

    this.#overview ??= JSON.stringify(this.#feed.overview());
    const entries = JSON.stringify(ring.entriesSince(from ?? 0));
    const bytes = Buffer.from(`data: {"first":${from === null},"overview":${this.#overview},"entries":${entries}}\n\n`);
    this.#update = { from, to: ring.end, bytes };
    return bytes;
  }
}
