// Calls the HTTP API of a replica for the commands, with the access token for that address.
//
// The server may be a hostile member, or no synod at all. So every call has a time limit and a size limit, and control
// characters in JSON strings are replaced before they can reach a terminal. A missing or malformed answer is a return
// value and no exception, because callers usually ask several replicas.
//
// token-files.ts finds the token. If a server on this machine does not prove to be the config's node (local-apis.ts),
// the request goes without the token, so a stopped node and an open node give their usual results.

import { z } from 'zod';
import type { NodeAddress } from '../../client/ledger/ask-node.ts';
import { type BoundedAnswer, fetchBounded } from '../../client/net/fetch-bounded.ts';
import { type NodeRequest, OTHER_CERTIFICATE } from '../../client/net/http.ts';
import { errnoOf } from '../../keys/errors.ts';
import { accessProblemTexts, describeHttpProblem, isCertificateProblem, problemCodeOf } from './http-problems.ts';
import { findLocalNode } from './local-apis.ts';
import { printNotice } from './output.ts';
import { findTokenInFile, mayCarryToken, requireTokenProtection, useTokensOfDirectory } from './token-files.ts';

/** More than the largest block or piece of evidence, without epoch proofs. */
export const RAW_BYTES_MAX = 16 << 20;

const problemSchema = z.object({ error: z.object({ code: z.string(), message: z.string() }) });

/** Returns null if there is no answer. An answer without a code means that the transaction was accepted. */
export async function postTransaction(
  base: string,
  transaction: Uint8Array,
  timeoutMs: number,
  signal?: AbortSignal,
): Promise<{ readonly code: string | null; readonly message: string } | null> {
  const url = `${base}/v1/transactions?wait=accepted`;
  const token = findToken(url);
  const headers = { 'content-type': 'application/octet-stream' };

  try {
    const post = { signal: deadlineOf(timeoutMs, signal), method: 'POST', headers, body: transaction } as const;
    const { status, body, withheld } = await fetchWithToken(url, token, post, answerBytesMax);
    if (status === 401 && withheld) return { code: withheld, message: '' };
    if (status < 400) return { code: null, message: '' };
    const parsed = problemSchema.safeParse(body && parseSanitizedJson(body));
    return parsed.success ? parsed.data.error : { code: 'failed', message: `status ${status}` };
  } catch {
    return null; // unreachable
  }
}

export function deadlineOf(timeoutMs: number, signal?: AbortSignal): AbortSignal {
  const timeout = AbortSignal.timeout(timeoutMs);
  return signal ? AbortSignal.any([timeout, signal]) : timeout;
}

/**
 * Checks no certificate at a config's address on this machine. Such a connection crosses no network and carries no
 * secret, and an expired certificate must not fail a liveness probe.
 */
export const fetchWithoutToken: typeof fetchBounded = (url, request, limit) =>
  fetchBounded(url, findLocalNode(url) ? { ...request, rejectUnauthorized: false } : request, limit);

/** `withheld` is the code of the reason why the request went without its token. */
type TokenAnswer = BoundedAnswer & { readonly withheld?: 'token-needs-tls' | 'node-unproved' | 'certificate-other' };

/** [AUTH-18] Sends the token only if the server may have it, and otherwise asks without the token. */
async function fetchWithToken(
  url: string,
  token: Token | undefined,
  request: NodeRequest,
  bytesMax: number,
): Promise<TokenAnswer> {
  if (token === undefined) return fetchWithoutToken(url, request, bytesMax);
  const withhold = async (withheld: NonNullable<TokenAnswer['withheld']>) => ({
    ...(await fetchWithoutToken(url, request, bytesMax)),
    withheld,
  });
  const withToken = { ...request, headers: { ...request.headers, authorization: `Bearer ${token.text}` } };

  const node = findLocalNode(url);
  if (node === undefined)
    return mayCarryToken(url) ? fetchBounded(url, withToken, bytesMax) : withhold('token-needs-tls');

  if (new URL(url).protocol === 'http:') {
    const maySend = !token.isLasting || (await node.holdsPortOf(url, request.signal));
    return maySend ? fetchBounded(url, withToken, bytesMax) : withhold('node-unproved');
  }

  return fetchBounded(url, { ...withToken, fingerprint: node.readFingerprint() ?? '' }, bytesMax).catch(
    (error: unknown) => (errnoOf(error) === OTHER_CERTIFICATE ? withhold('certificate-other') : Promise.reject(error)),
  );
}

let ownTokenFor = (_url: string): string | null => null;

/**
 * Takes the tokens from the file `tokens` in this directory, unless SYNOD_TOKEN_FILE names another file.
 * For a URL without a line there, `own` gives the token of the directory's node, or null.
 */
export function setTokenSources(directory: string, own: typeof ownTokenFor): void {
  ownTokenFor = own;
  useTokensOfDirectory(directory);
}

interface Token {
  readonly text: string;
  /** False for a node's own token, which dies with the node's process. */
  readonly isLasting: boolean;
}

/** @throws CommandError if the file of tokens is unusable, or its token for this URL would travel in plain text */
function findToken(url: string): Token | undefined {
  const lasting = findTokenInFile(url);
  if (lasting !== undefined) {
    requireTokenProtection(url);
    return { text: lasting, isLasting: true };
  }

  const own = url.includes('/v1/') ? ownTokenFor(url) : null;
  return own === null ? undefined : { text: own, isLasting: false };
}

/**
 * Returns this HTTP API as an address for the SDK, with the token if the server may have it now.
 * The SDK checks every certificate itself.
 */
export async function resolveNodeAddress(base: string, timeoutMs: number): Promise<NodeAddress> {
  const token = findToken(`${base}/v1/`);
  const node = findLocalNode(base);
  const needsProof = node !== undefined && token?.isLasting === true && new URL(base).protocol === 'http:';
  const maySend = needsProof
    ? await node.holdsPortOf(base, deadlineOf(timeoutMs))
    : node !== undefined || mayCarryToken(base);
  return maySend ? { url: base, token: token?.text, allowHttp: true } : { url: base };
}

/** Returns null if the answer is missing, or has more than `bytesMax` bytes. */
export async function fetchRaw(url: string, timeoutMs: number, bytesMax = RAW_BYTES_MAX, headers = {}) {
  const token = findToken(url);
  try {
    const { status, body } = await fetchWithToken(url, token, { signal: deadlineOf(timeoutMs), headers }, bytesMax);
    return body && { status, body };
  } catch {
    return null; // unreachable
  }
}

/** Returns null if there is no answer. Tells the user if access or the certificate was refused. */
export async function fetchJson(url: string, timeoutMs: number): Promise<unknown> {
  const answer = await fetchJsonOrProblem(url, timeoutMs);
  if ('problem' in answer && (accessProblemTexts.has(answer.problem) || isCertificateProblem(answer.problem)))
    printNotice(`${url}: ${describeHttpProblem(answer.problem)} [${answer.problem}]`);
  return 'json' in answer ? answer.json : null;
}

/** Larger than any expected answer. Reading stops at this limit. */
export const answerBytesMax = 8 << 20;

/** `problem`: a code from Node or synod that explains the missing answer. */
export type HttpAnswer = { readonly status: number; readonly json: unknown } | { readonly problem: string };

export async function fetchJsonOrProblem(url: string, timeoutMs: number): Promise<HttpAnswer> {
  const token = findToken(url);
  const request = { signal: deadlineOf(timeoutMs) };
  try {
    const { status, body, withheld } = await fetchWithToken(url, token, request, answerBytesMax);
    if (status === 401 && withheld) return { problem: withheld };
    if (body === null) return { problem: 'too-large' };
    const json = parseSanitizedJson(body);
    const code = problemSchema.safeParse(json).data?.error.code ?? '';
    return accessProblemTexts.has(code) ? { problem: code } : { status, json };
  } catch (error) {
    return { problem: request.signal.aborted ? 'timeout' : problemCodeOf(error) };
  }
}

/** Parses JSON. Control characters become `?`, because a hostile member must not write escapes to a terminal. */
function parseSanitizedJson(bytes: Uint8Array): unknown {
  const replaceControlChars = (_: string, value: unknown) =>
    typeof value === 'string' ? value.replace(/[\p{Cc}\p{Cf}]/gu, '?') : value;
  return JSON.parse(Buffer.from(bytes).toString(), replaceControlChars);
}
