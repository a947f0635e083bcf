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
import { contain } from '../gateway/failures.ts';
import type { NetworkOverview } from '../inspect/reports/feed.ts';
import type { Ring } from '../inspect/reports/ring.ts';
import { UPDATE_MS } from '../inspect/reports/ring.ts';
import type { Exchange, Reply } from './exchange.ts';
import { ANSWER_PASSES } from './limits.ts';
import { type Problem, problem } from './problem.ts';

export const EVENT_LIMITS = { readersMax: 32, readersPerAddressMax: 8, stalledUpdatesMax: 20 } as const;

export interface Feed {
  readonly ring: Ring;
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

export class Events {
  readonly #feed: Feed;
  readonly #onError: (error: unknown) => void;
  readonly #readers = new Set<Reader>();
  #timer: NodeJS.Timeout | undefined;
  /** The overview in JSON, which all readers share until the next tick. */
  #overview: string | null = null;

  constructor(feed: Feed, onError: (error: unknown) => void) {
    this.#feed = feed;
    this.#onError = onError;
  }

  /** [CON-2] Adds a reader, and returns its endless reply. Returns `busy` if there are too many readers. */
  answer(exchange: Exchange): Reply<never> | Problem {
    const own = [...this.#readers].filter((each) => each.exchange.address === exchange.address);
    if (this.#readers.size >= EVENT_LIMITS.readersMax || own.length >= EVENT_LIMITS.readersPerAddressMax)
      return problem('busy', 'too many readers of events: close a console', { retryAfterSeconds: 5 });

    const reader: Reader = {
      exchange,
      response: null,
      position: null,
      missed: 0,
      onSolvent: () => this.#update(reader),
    };
    this.#readers.add(reader);
    this.#timer ??= setInterval(() => this.tick(), UPDATE_MS).unref();
    void exchange.owner.gone.then(() => this.#readers.delete(reader));

    const stream = (response: ServerResponse) => {
      reader.response = response;
      this.#update(reader);
    };
    return { status: 200, contentType: 'text/event-stream', body: '', headers: { 'x-accel-buffering': 'no' }, stream };
  }

  tick(): void {
    this.#overview = null;
    if (this.#readers.size === 0) this.close();
    for (const reader of this.#readers) {
      if (reader.missed++ >= EVENT_LIMITS.stalledUpdatesMax) this.#end(reader);
      else if (!reader.exchange.account.defers(reader.onSolvent)) this.#update(reader);
    }
  }

  close(): void {
    for (const reader of this.#readers) this.#end(reader);
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  #end(reader: Reader): void {
    this.#readers.delete(reader);
    reader.exchange.request.socket.destroy();
  }

  #update(reader: Reader): void {
    const failed = (error: unknown) => {
      this.#onError(error);
      this.#end(reader);
    };
    contain(() => this.#write(reader), failed);
  }

  /** Writes nothing while an earlier update is unsent, so a reader holds at most one in memory. */
  #write(reader: Reader): void {
    const {
      response,
      position,
      exchange: { account },
    } = reader;
    if (response === null || !this.#readers.has(reader)) return;
    const hasUnsentUpdate = position !== null && response.writableLength > 0;
    if (hasUnsentUpdate) return;

    // The stream can outlast its token, so each update checks the token again [AUTH-3].
    if (reader.exchange.isRevoked?.()) return this.#end(reader);

    this.#overview ??= JSON.stringify(this.#feed.overview());
    const entries = JSON.stringify(this.#feed.ring.since(position ?? 0));
    const text = `data: {"first":${position === null},"overview":${this.#overview},"entries":${entries}}\n\n`;

    reader.position = this.#feed.ring.end;
    reader.missed = 0;
    account.surcharge(account.prices.lookup + ANSWER_PASSES * text.length * account.prices.byte);
    response.write(text);
  }
}
