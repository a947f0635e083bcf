// The connection to the server of this page: the event feed for the console, and single requests for its cards and the
// explorer. Paths are relative, so the page also works below a proxy's prefix.
//
// The feed counts as lost if it fails, or after three missed updates, because a server that hangs closes no connection.
// It then reconnects by itself, unless the server has refused the token. The token lives only in memory, and requests
// follow no redirect, so the token goes to no other address.

import { useLayoutEffect, useState } from 'preact/hooks';
import { UPDATE_MS } from '../../inspect/reports/feed-ring.ts';
import {
  explanationPath,
  LINKS_FOLLOWED_MAX,
  nextQuestion,
  type ProgressQuestion,
} from '../../inspect/search-links.ts';
import { applyFeedUpdate, type History } from './history.ts';

/** A server that hangs closes no connection, so silence also counts as a loss. */
const SILENCE_MS = 3 * UPDATE_MS;
const RETRY_MS = 1000;
const ANSWER_MS = 10_000;

interface Feed {
  readonly history: History | null;
  readonly lost: boolean;
  /** The time of the last update, by the browser's clock. */
  readonly heardAt: number;
  /** The server's code, if it wants another token. */
  readonly refusal?: string;
}

/**
 * Kept only in memory.
 * Nodes behind one proxy share the browser's storage, and nodes on one host share cookies.
 */
let token = '';
export const currentToken = (): string => token;
export function setToken(given: string): void {
  token = given;
}

/** The refusals after which the page asks for a token. */
export const TOKEN_CODES = ['token-missing', 'token-unknown', 'role-missing'];

const fetchWithToken = (path: string, signal: AbortSignal): Promise<Response> =>
  fetch(path, { signal, redirect: 'error', headers: token === '' ? {} : { authorization: `Bearer ${token}` } });

/** Yields the data of each server-sent event. EventSource cannot send a token. */
async function* readServerEvents({ body }: Response): AsyncGenerator<string> {
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (let part = await reader?.read(); part?.done === false; part = await reader?.read()) {
    const lines = (rest + part.value).split('\n');
    rest = lines.pop() ?? '';
    for (const line of lines) if (line.startsWith('data:')) yield line.slice('data:'.length);
  }
}

export function useFeed(): Feed & { signIn(token: string): void } {
  const [attempt, setAttempt] = useState(0);
  const [feed, setFeed] = useState<Feed>({ history: null, lost: false, heardAt: 0 });
  useLayoutEffect(() => {
    let history: History | null = null;
    let source: AbortController | undefined;
    let timer: number | undefined;

    const restartTimer = (ms: number, action: () => void) => {
      clearTimeout(timer);
      timer = window.setTimeout(action, ms);
    };
    const markLostAndRetry = (retryMs: number) => {
      setFeed((last) => ({ ...last, lost: true }));
      restartTimer(retryMs, connectToFeed);
    };

    const connectToFeed = async () => {
      source?.abort();
      source = new AbortController();
      const { signal } = source;
      restartTimer(ANSWER_MS, () => markLostAndRetry(0));

      try {
        const response = await fetchWithToken('v1/events', signal);
        const { code = '' } = response.ok ? {} : (await response.json()).error;
        // A restarted `synod console` has a new URL, which no form can supply.
        const isFromCommand = history !== null && history.overview.source.kind !== 'replica';
        if (TOKEN_CODES.includes(code) && !isFromCommand) {
          clearTimeout(timer);
          return setFeed({ history: null, lost: false, heardAt: 0, refusal: code });
        }

        for await (const data of readServerEvents(response)) {
          history = applyFeedUpdate(history, JSON.parse(data));
          setFeed({ history, lost: false, heardAt: Date.now() });
          restartTimer(SILENCE_MS, () => markLostAndRetry(ANSWER_MS));
        }
      } catch {
        // Any failure counts as a lost connection.
      }
      if (!signal.aborted) markLostAndRetry(RETRY_MS);
    };

    void connectToFeed();
    return () => {
      clearTimeout(timer);
      source?.abort();
    };
  }, [attempt]);

  const signIn = (given: string) => {
    setToken(given);
    setAttempt(attempt + 1);
  };
  return { ...feed, signIn };
}

/** Rejects unless the server answers with success, and in time. The error has the server's `code`. */
export async function fetchOrThrow(path: string): Promise<Response> {
  const response = await fetchWithToken(path, AbortSignal.timeout(ANSWER_MS));
  if (response.ok) return response;
  const { code, message = `HTTP status ${response.status}` } = (await response.json().catch(() => null))?.error ?? {};
  throw Object.assign(new Error(`the server says: ${String(message).slice(0, 300)}`), { code });
}

/** Resolves with null if the server gives no answer. */
export const tryFetchJson = <Answer>(path: string): Promise<Answer | null> =>
  fetchOrThrow(path)
    .then((response) => response.json())
    .catch(() => null);

/**
 * [SEG-8] Asks `v1/explain` about a subject, and follows the links into older blocks while `isWanted` holds.
 * Returns the last answer.
 */
export async function followExplanation<Answer extends NonNullable<Parameters<typeof nextQuestion>[1]>>(
  subject: string,
  fetchAnswer: (path: string) => Promise<Answer>,
  isWanted: () => boolean,
): Promise<Answer> {
  let question: ProgressQuestion = { subject };
  for (let links = 0; ; links++) {
    const answer = await fetchAnswer(explanationPath(question));
    const next = nextQuestion(question, answer);
    if (next === null || links === LINKS_FOLLOWED_MAX || !isWanted()) return answer;
    question = next;
  }
}
