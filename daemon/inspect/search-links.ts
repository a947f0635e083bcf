// [SEG-8] The links of /v1/explain, for the node, the commands and the web pages.
//
// One request searches only a part of the log. If older blocks remain, the answer has the stage `unknown` and the link
// `/v1/explain/DIGEST?below=HEIGHT`. A caller takes only the height from that link, and builds its next question
// itself. So a faulty node can neither send the caller's token elsewhere, nor lead the caller in a circle.
//
// The client API asks the same questions by a topic of at most 64 bytes. A digest in hex fills those, so a question
// with a height has its digest in base64.

import { fromBase64, toBase64 } from '../../crypto/base64.ts';
import { fromHex, toHex } from '../../crypto/bytes.ts';

/** A caller follows at most this many links. That covers more than a million segments. */
export const LINKS_FOLLOWED_MAX = 4_096;

export interface ProgressQuestion {
  /** A height, or a digest in hex. */
  readonly subject: string;
  /** Only the blocks below this height are searched. */
  readonly below?: number | undefined;
}

/** Returns the question's path in the HTTP API, without the first slash. */
export const explanationPath = ({ subject, below }: ProgressQuestion): string =>
  `v1/explain/${encodeURIComponent(subject)}${below === undefined ? '' : `?below=${below}`}`;

/** Returns the question that an answer's link asks. Null if there is no link, or if it leads no further down. */
export function nextQuestion(
  { subject, below = Number.MAX_SAFE_INTEGER }: ProgressQuestion,
  answer: { readonly stage: string; readonly location?: string | undefined } | null,
): (ProgressQuestion & { readonly below: number }) | null {
  const linked = Number(/\?below=([1-9]\d{0,15})$/.exec(answer?.location ?? '')?.[1]);
  return answer?.stage === 'unknown' && linked < below ? { subject, below: linked } : null;
}

/** Returns the question's topic in the client API. */
export function topicOf({ subject, below }: ProgressQuestion): string {
  const digest = subject.length === 64 ? fromHex(subject) : undefined;
  return below === undefined || digest === undefined ? subject : `${toBase64(digest)}<${below}`;
}

export function parseTopic(topic: string): ProgressQuestion {
  const [, encoded, below] = /^(.{44})<([1-9]\d{0,15})$/.exec(topic) ?? [];
  const digest = encoded === undefined ? undefined : fromBase64(encoded);
  return digest === undefined ? { subject: topic } : { subject: toHex(digest), below: Number(below) };
}
