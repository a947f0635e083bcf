// The connection to the server of this page: the event feed for the console, and single requests for its cards and the
// explorer. Paths are relative, so the page also works below a proxy's prefix.
//
// The feed counts as lost if it fails, or after three missed updates, because a server that hangs closes no connection.
// It then reconnects by itself, unless the server has refused the token. The token lives only in memory, and requests
// follow no redirect, so the token goes to no other address.
//
// A browser opens only six connections to one server, for all its tabs together. So only the tab that was opened or
// focused last keeps its feed open. Each other tab takes one update a second, and closes the connection in between.

import { useLayoutEffect, useState } from 'preact/hooks';
import type { Update } from '../../inspect/reports/feed.ts';
import { UPDATE_MS } from '../../inspect/reports/feed-ring.ts';
import {
  explanationPath,
  LINKS_FOLLOWED_MAX,
  nextQuestion,
  type ProgressQuestion,
} from '../../inspect/search-links.ts';
import { toSentence } from '../format.ts';
import { applyFeedUpdate, type History } from './history.ts';

/** A server that hangs closes no connection, so silence also counts as a loss. */
const SILENCE_MS = 3 * UPDATE_MS;
const RETRY_MS = 1000;
const ANSWER_MS = 10_000;

/** An error with the code of the server or of the SDK, if there is one. */
export type RequestFailure = Error & { readonly code?: string };

export interface FeedState {
  readonly history: History | null;
  readonly lost: boolean;
  /** The time of the last update, by the browser's clock. */
  readonly heardAt: number;
  /** Set if the server wants another token. */
  readonly refusal?: RequestFailure;
  /** The server's words, if it refuses the feed for another reason. */
  readonly reason?: string | undefined;
}

/**
 * Kept only in memory.
 * Nodes behind one proxy share the browser's storage, and nodes on one host share cookies.
 */
let token = '';
let tokenAttempts = 0;
export const currentToken = (): string => token;

/** Takes the token out of any pasted text, such as a header or the output of `synod node token create`. */
export function setToken(text: string): void {
  token = /synod_[a-z0-9-]*_[0-9a-f]{64,}/.exec(text.toLowerCase())?.[0] ?? '';
  tokenAttempts += 1;
}

/** The server's own messages are for programs, which send a header. */
const TOKEN_REFUSALS: Readonly<Record<string, string>> = {
  'token-missing': 'this text holds no whole token. A token begins with "synod_", and ends with 64 hexadecimal digits',
  'token-unknown': 'this node refuses the token, which is mistyped, expired, revoked, or from another node',
  'role-missing': 'the token is valid, but lacks the role "read"',
};

/** True if another token may help. A node that has lost its record of a token answers `damaged`. */
export const isTokenRefusal = ({ code = '', message }: RequestFailure): boolean =>
  Object.hasOwn(TOKEN_REFUSALS, code) || (code === 'damaged' && message.includes('token'));

/** Returns the answer to the last token, if one was given. The number tells two equal answers apart. */
export const describeTokenRefusal = ({ code = '', message }: RequestFailure): string =>
  tokenAttempts === 0 ? '' : toSentence(`attempt ${tokenAttempts}: ${TOKEN_REFUSALS[code] ?? message}`);

export const NO_ANSWER = 'the server of this page does not answer. Check that it still runs, and try again';

const fetchWithToken = (path: string, signal: AbortSignal): Promise<Response> =>
  fetch(path, { signal, redirect: 'error', headers: token === '' ? {} : { authorization: `Bearer ${token}` } });

async function readFailure(response: Response): Promise<RequestFailure> {
  const { code, message = `HTTP status ${response.status}` } = (await response.json().catch(() => null))?.error ?? {};
  return Object.assign(new Error(`the server says: ${String(message).slice(0, 300)}`), { code });
}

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

export function useFeed(): FeedState & { signIn(text: string): void } {
  const [attempt, setAttempt] = useState(0);
  const [feed, setFeed] = useState<FeedState>({ history: null, lost: false, heardAt: 0 });
  useLayoutEffect(() => {
    let history: History | null = null;
    let source: AbortController | undefined;
    let timer: number | undefined;
    let lastEntryAt = 0;

    const tabs = new BroadcastChannel(`synod feed ${location.pathname}`);
    let keepsFeedOpen = false;
    const claimFeed = () => {
      keepsFeedOpen = true;
      tabs.postMessage('claimed');
    };
    tabs.onmessage = () => {
      keepsFeedOpen = false;
    };

    const restartTimer = (ms: number, action: () => void) => {
      clearTimeout(timer);
      timer = window.setTimeout(action, ms);
    };
    const markLostAndRetry = (retryMs: number, reason?: string) => {
      lastEntryAt = 0;
      setFeed(({ history, heardAt }) => ({ history, heardAt, lost: true, reason }));
      restartTimer(retryMs, connectToFeed);
    };

    // A new connection repeats the recent entries. Unless the feed was lost, the history already has them, and more.
    const showUpdate = (update: Update) => {
      const isRepeat = update.first && lastEntryAt > 0;
      const entries = update.entries.filter(({ at }) => !isRepeat || at > lastEntryAt);
      history = applyFeedUpdate(history, { ...update, first: update.first && !isRepeat, entries });
      lastEntryAt = entries.at(-1)?.at ?? lastEntryAt;
      setFeed({ history, lost: false, heardAt: Date.now() });
    };

    const connectToFeed = async () => {
      source?.abort();
      source = new AbortController();
      const { signal } = source;
      restartTimer(ANSWER_MS, () => markLostAndRetry(0));

      try {
        const response = await fetchWithToken('v1/events', signal);
        if (!response.ok) {
          const failure = await readFailure(response);
          // A restarted `synod console` has a new URL, which no form can supply.
          const isFromCommand = history !== null && history.overview.source.kind !== 'replica';
          if (isTokenRefusal(failure) && !isFromCommand) {
            clearTimeout(timer);
            return setFeed({ history: null, lost: false, heardAt: 0, refusal: failure });
          }

          // An error without a code comes from a proxy, whose node may be down.
          const hasReason = failure.code !== undefined && (failure.code === 'busy' || !isFromCommand);
          return markLostAndRetry(RETRY_MS, hasReason ? failure.message : undefined);
        }

        for await (const data of readServerEvents(response)) {
          showUpdate(JSON.parse(data));
          if (!keepsFeedOpen) {
            source.abort();
            return restartTimer(RETRY_MS, connectToFeed);
          }
          restartTimer(SILENCE_MS, () => markLostAndRetry(ANSWER_MS));
        }
      } catch {
        // Any failure counts as a lost connection.
      }
      if (!signal.aborted) markLostAndRetry(RETRY_MS);
    };

    claimFeed();
    addEventListener('focus', claimFeed);
    void connectToFeed();
    return () => {
      removeEventListener('focus', claimFeed);
      tabs.close();
      clearTimeout(timer);
      source?.abort();
    };
  }, [attempt]);

  const signIn = (text: string) => {
    setToken(text);
    setAttempt(attempt + 1);
  };
  return { ...feed, signIn };
}

/** Rejects with a `RequestFailure`, unless the server's whole answer is a success and comes in time. */
export async function fetchOrThrow(path: string): Promise<Response> {
  const throwNoAnswer = (): never => {
    throw new Error(NO_ANSWER);
  };
  const response = await fetchWithToken(path, AbortSignal.timeout(ANSWER_MS)).catch(throwNoAnswer);
  if (!response.ok) throw await readFailure(response);
  return new Response(await response.arrayBuffer().catch(throwNoAnswer));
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
