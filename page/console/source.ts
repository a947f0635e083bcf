// The connection to the server of this page. Paths are relative, so the page also works below a proxy's prefix.

import { useLayoutEffect, useState } from 'preact/hooks';
import { UPDATE_MS } from '../../daemon/console/feed.ts';
import { advance, type History } from './history.ts';

/** A server that hangs closes no connection, so silence also counts as a loss. */
const SILENCE_MS = 3 * UPDATE_MS;
const RETRY_MS = 1000;
const ANSWER_MS = 10_000;

interface Feed {
  readonly history: History | null;
  readonly lost: boolean;
  /** The time of the last update, by the browser's clock. */
  readonly heardAt: number;
}

export function useFeed(): Feed {
  const [feed, setFeed] = useState<Feed>({ history: null, lost: false, heardAt: 0 });
  useLayoutEffect(() => {
    let history: History | null = null;
    let source: EventSource | undefined;
    let timer: number | undefined;
    const after = (ms: number, action: () => void) => {
      clearTimeout(timer);
      timer = window.setTimeout(action, ms);
    };
    const lose = (retryMs: number) => {
      setFeed((last) => ({ ...last, lost: true }));
      after(retryMs, open);
    };
    // EventSource gives up after an HTTP error and never notices silence, so this function reconnects instead.
    const open = () => {
      source?.close();
      source = new EventSource('v1/events');
      after(ANSWER_MS, () => lose(0));
      source.onerror = () => lose(RETRY_MS);
      source.onmessage = ({ data }) => {
        history = advance(history, JSON.parse(data));
        setFeed({ history, lost: false, heardAt: Date.now() });
        after(SILENCE_MS, () => lose(ANSWER_MS));
      };
    };
    open();
    return () => {
      clearTimeout(timer);
      source?.close();
    };
  }, []);
  return feed;
}

/** Rejects unless the server answers with success, and in time. */
export async function ask(path: string): Promise<Response> {
  const response = await fetch(path, { signal: AbortSignal.timeout(ANSWER_MS) });
  if (!response.ok) throw new Error(`HTTP status ${response.status}`);
  return response;
}
