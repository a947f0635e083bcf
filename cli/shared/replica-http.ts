// Calls the HTTP API of a replica for the commands, with the access token for that address.
//
// The server may be a hostile member, or no synod at all. So every call has a time limit and a size limit, and control
// characters in JSON strings are replaced before they can reach a terminal. A missing or malformed answer is a return
// value and no exception, because callers usually ask several replicas.
//
// token-files.ts finds the token. If a server on this machine does not prove to be the config's node (local-apis.ts),
// the request goes without the token, so a stopped node and an open node give their usual results.

import { z } from 'zod';
import { epochsFileLimit } from '../../client/epochs-reader.ts';
import type { NodeAddress } from '../../client/ledger/ask-node.ts';
import { AdaptiveDeadline, ANSWER_MS_MAX, LATE_MESSAGE, queryAllWithRetry } from '../../client/net/deadline.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { type BoundedAnswer, fetchBounded, UnfinishedAnswer } from '../../client/net/fetch-bounded.ts';
import { type NodeRequest, OTHER_CERTIFICATE } from '../../client/net/http.ts';
import { missingRecoveryError } from '../../client/net/named-recoveries.ts';
import { decodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { EVIDENCE_FILE_BYTES_MAX, proofRecordsBytes } from '../../client/proofs/evidence-file.ts';
import { native } from '../../crypto/native.ts';
import { grants, named, status } from '../../daemon/http/schemas.ts';
import { unknownRulesError } from '../../daemon/node/history-error.ts';
import { errnoOf } from '../../keys/errors.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { findLocalNode } from './local-apis.ts';
import { printNotice } from './output.ts';
import { findTokenInFile, mayCarryToken, requireTokenProtection, useTokensOfDirectory } from './token-files.ts';

/** More than the largest block or piece of evidence, without epoch proofs. */
const RAW_BYTES_MAX = 16 << 20;

const { node, chain, peers } = status.shape;

/** Checks only the fields in use. */
const statusSchema = status.omit({ inFlight: true, timeoutMs: true, margin: true }).extend({
  node: node.omit({ runtime: true }),
  chain: chain.pick({ chainId: true, access: true }),
  waits: z.array(z.object({ words: z.string() })),
  peers: z.array(
    named.extend({
      connected: z.boolean(),
      votes: peers.element.shape.votes.unwrap().omit({ silentSince: true }).nullable(),
    }),
  ),
});

export type NodeStatus = z.output<typeof statusSchema>;

/** Returns null if the answer is missing, late or malformed. */
export async function fetchStatus(base: string, timeoutMs: number): Promise<NodeStatus | null> {
  const parsed = statusSchema.safeParse(await fetchJson(`${base}/v1/status`, timeoutMs));
  return parsed.success ? parsed.data : null;
}

export type GrantLists = z.output<typeof grants>;

/** Returns the grants of the replica that claims the greatest height, without a proof. Undefined if none answers. */
export async function fetchGrants(endpoints: readonly { readonly http: string | null }[], timeoutMs: number) {
  const answers = await Promise.all(endpoints.map(({ http }) => http && fetchJson(`${http}/v1/grants`, timeoutMs)));
  return answers.flatMap((answer) => grants.safeParse(answer).data ?? []).sort((a, b) => b.height - a.height)[0];
}

const evidenceSchema = z.object({
  evidence: z.array(z.object({ id: z.string() })),
  newViews: z.array(z.object({ id: z.string() })),
});

/** Returns the ids of the replica's evidence files. Null if the answer is missing, late or malformed. */
export async function fetchEvidenceIds(base: string, timeoutMs: number): Promise<readonly string[] | null> {
  const parsed = evidenceSchema.safeParse(await fetchJson(`${base}/v1/evidence`, timeoutMs));
  return parsed.success ? [...parsed.data.evidence, ...parsed.data.newViews].map(({ id }) => id) : null;
}

/** [WIRE-54] Returns the size limit of a served evidence file. Only the verified epochs raise the limit. */
export const evidenceBytesMax = ({ proofs }: EpochChain): number =>
  Math.min(RAW_BYTES_MAX + proofRecordsBytes(proofs), EVIDENCE_FILE_BYTES_MAX);

/**
 * Returns the epochs that a replica can prove. Null if the answer is missing or invalid.
 * @throws HistoryError rules-unknown
 */
export async function fetchEpochs(
  base: string,
  genesis: Genesis,
  timeoutMs: number,
  signal?: AbortSignal,
): Promise<EpochChain | null> {
  const [epochs = null] = await fetchEpochsFromAll([{ http: base }], genesis, timeoutMs, signal);
  return epochs;
}

/** Returns null if the file is invalid. @throws HistoryError rules-unknown */
function verifyEpochsFile(file: Uint8Array, genesis: Genesis, proved: EpochChain): EpochChain | null {
  const epochs = decodeEpochsFile(file, genesis, proved);
  if (epochs instanceof EpochChain) return epochs;
  if (epochs.beyond !== undefined) throw unknownRulesError(epochs.beyond);
  return null;
}

/**
 * Returns the epochs that each replica proves; null for a missing or invalid answer.
 * [NET-8] If most answers are still arriving after `timeoutMs`, asks for those again with more time.
 * The retries end when `signal` aborts.
 */
export async function fetchEpochsFromAll(
  endpoints: readonly { readonly http: string | null }[],
  genesis: Genesis,
  timeoutMs = FIRST_ANSWER_MS,
  signal?: AbortSignal,
): Promise<(EpochChain | null)[]> {
  // A long file is verified while it arrives, and a retry must not repeat that work.
  const provedBy = new Map<string, EpochChain>();
  const fetchFromReplica = async (base: string, deadlineMs: number) => {
    const proved = provedBy.get(base) ?? new EpochChain({ genesis, crypto: native });
    provedBy.set(base, proved);

    const url = `${base}/v1/epochs`;
    const limit = epochsFileLimit(proved);
    if (deadlineMs > timeoutMs) printNotice(`${url}: ${LATE_MESSAGE} (${deadlineMs} ms)`);
    // The route is public, so it gets no token. A bad file of tokens still ends the command before its work begins.
    findTokenInFile(url);
    const answer = await fetchWithoutToken(url, { signal: deadlineOf(deadlineMs, signal) }, limit).catch(
      (error: unknown) => (error instanceof UnfinishedAnswer && !signal?.aborted ? ('late' as const) : null),
    );
    if (answer === null || answer === 'late') return answer;
    return answer.status < 400 && answer.body !== null ? verifyEpochsFile(answer.body, genesis, proved) : null;
  };

  const bases = endpoints.flatMap(({ http }) => http ?? []);
  const answers = await queryAllWithRetry(
    bases,
    new AdaptiveDeadline(timeoutMs, ANSWER_MS_MAX),
    fetchFromReplica,
    (answer) => answer === 'late',
  );
  return endpoints.map(({ http }) => {
    const answer = http === null ? null : answers[bases.indexOf(http)];
    return answer instanceof EpochChain ? answer : null;
  });
}

/** [REC-49] True if a replica has answered with epochs that lack a recovery which this host has accepted. */
export const lacksRecovery = (fetched: EpochChain | null | undefined): boolean =>
  (fetched?.missingRecoveries.length ?? 0) > 0;

/**
 * Returns the longest epoch chain that has all accepted recoveries, or else `known`.
 * Every proof is verified, so the source does not matter.
 */
export function preferredEpochChain(known: EpochChain, fetched: readonly (EpochChain | null)[]): EpochChain {
  const candidates = [known, ...fetched].flatMap((each) => (each === null || lacksRecovery(each) ? [] : each));
  return candidates.reduce((a, b) => (b.last.epoch > a.last.epoch ? b : a), candidates[0] ?? known);
}

/**
 * Like `preferredEpochChain`, for a caller that has no other nodes to ask.
 * @throws ClientError recovery-missing if replicas have answered, and no chain has all accepted recoveries
 */
export function longestEpochChain(known: EpochChain, fetched: readonly (EpochChain | null)[]): EpochChain {
  const epochs = preferredEpochChain(known, fetched);
  if (lacksRecovery(epochs) && fetched.some(lacksRecovery)) throw missingRecoveryError(epochs);
  return epochs;
}

/**
 * [REC-49] Returns the endpoints without those that lack an accepted recovery, for answers that carry no proof.
 * @throws ClientError recovery-missing if no replica that answers shows them all
 */
export async function dropUnrecoveredEndpoints<Endpoint extends { readonly http: string | null }>(
  endpoints: readonly Endpoint[],
  genesis: Genesis | null,
): Promise<readonly Endpoint[]> {
  if (!genesis?.recoveries?.length) return endpoints;
  const fetched = await fetchEpochsFromAll(endpoints, genesis);
  const answers = fetched.filter((each) => each !== null);
  if (answers[0] !== undefined && answers.every(lacksRecovery)) throw missingRecoveryError(answers[0]);
  return endpoints.filter((_, at) => !lacksRecovery(fetched[at]));
}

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

function deadlineOf(timeoutMs: number, signal?: AbortSignal): AbortSignal {
  const timeout = AbortSignal.timeout(timeoutMs);
  return signal ? AbortSignal.any([timeout, signal]) : timeout;
}

/**
 * Checks no certificate at a config's address on this machine. Such a connection crosses no network and carries no
 * secret, and an expired certificate must not fail a liveness probe.
 */
const fetchWithoutToken: typeof fetchBounded = (url, request, limit) =>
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

/** True if this error code of Node, in any case, means that the server's certificate was refused. */
export const isCertificateProblem = (code: string): boolean => /cert|unable_to_verify/i.test(code);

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

/** The refusals that no retry can change. */
export const accessProblemTexts: ReadonlyMap<string, string> = new Map([
  ['token-missing', 'it wants a token; see `synod node token --help` for the file `tokens` and SYNOD_TOKEN_FILE'],
  ['token-unknown', 'it does not know the token in `tokens` or SYNOD_TOKEN_FILE; ask its operator for a new one'],
  ['role-missing', 'the token in `tokens` or SYNOD_TOKEN_FILE lacks the role; ask its operator for another one'],
  ['role-not-served', 'this port does not serve the role; see http.roles in its config'],
  ['token-needs-tls', 'it wants a token, which needs https://; on a trusted network, set SYNOD_ALLOW_HTTP=1'],
  [
    'node-unproved',
    "it got no token, because the config's node does not run, or does not hold this port; run `synod why` in its folder",
  ],
  [
    'certificate-other',
    "it got no token, because it does not show the certificate in the config's `http.tls.certFile`; check that the " +
      'node runs, and that you may read that file',
  ],
]);

const problems: Readonly<Record<string, string>> = {
  'no-http-api': 'its config names no HTTP API, or is not here',
  'no-signed-answer': 'it gives no signed answer',
  timeout: 'no answer in time',
  econnrefused: 'nobody listens there',
  econnreset: 'the connection was reset; if the node has TLS, use https://',
  eproto: 'the TLS handshake failed; if the node has no TLS, use http://',
  'handshake-refused': 'it refuses the TLS handshake; if its `http.tls` is unusable, `synod doctor` there says why',
  enotfound: 'no such host',
  eai_again: 'its name server does not answer',
  'not-json': 'the server there is not a synod replica',
  'not-synod': 'the server there is not a synod replica, or of another version',
  'too-large': 'the server there is not a synod replica',
  'other-chain': 'a replica of another network answers there',
  'other-replica': 'another replica of this network answers there',
  busy: 'it is busy; ask again',
};

/** `code` comes from synod or the system, never from a remote server. */
export function describeHttpProblem(code: string): string {
  const known = problems[code] ?? accessProblemTexts.get(code);
  if (known !== undefined) return known;
  return isCertificateProblem(code)
    ? 'its certificate is refused; for a private CA, set NODE_EXTRA_CA_CERTS'
    : 'the connection failed';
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

function problemCodeOf(error: unknown): string {
  if (error instanceof SyntaxError) return 'not-json';
  // Node has the same code for the server's alert and for an answer that is not TLS.
  if (error instanceof Error && error.message.includes('alert handshake failure')) return 'handshake-refused';
  const code = error instanceof Error && 'code' in error ? error.code : undefined;
  return typeof code === 'string' ? code.toLowerCase() : 'failed';
}
