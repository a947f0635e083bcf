// Asks one node for a certified answer, over its HTTP API or over a member's WebSocket address.
// Only the form of the answer and its epoch proofs are checked here; certified-state.ts checks the signatures.
//
// Every failure becomes a `ClientError` here, with the code of its true cause. A `NodeUnavailable` is the only
// kind that the SDK retries, so every other kind ends a call at once. Two causes do not show in the failed request:
//   - A wrong genesis document makes an honest node's signatures look forged.
//   - A browser hides a refusal of the page's origin, so the node looks dead.
// So after such a failure the client asks for the node's genesis document, which needs no token and no preflight.
// That answer is only the node's claim. It chooses between two errors, and never makes the client accept anything.
//
// Checking the document before the first request would cost every client a round trip. A request in the mode `no-cors`
// cannot tell a refused origin from a balancer's error page. So the node lets any page read its refusal at
// `/v1/genesis`, from which a hostile page learns only that a node listens there.

import * as z from 'zod/mini';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { parseGenesis } from '../../protocol/chain/genesis.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { type FreshAnswer, freshAnswerSchema } from '../app-forms.ts';
import { addEpochsFile, epochsFileLimit } from '../epochs-reader.ts';
import { ClientError } from '../errors.ts';
import { hexSchema, hexToBytes, tryParseJsonAs } from '../json.ts';
import { QueryConnection, type QueryConnectionOptions } from '../net/conversation.ts';
import { DOWNLOAD_MS_MAX } from '../net/deadline.ts';
import { addNewEpochProofs, learnEpochs } from '../net/epochs.ts';
import { fetchBounded, UnfinishedAnswer } from '../net/fetch-bounded.ts';
import { explainMissingRecovery, missingRecoveryError } from '../net/named-recoveries.ts';
import { isPlainBeyondLoopback } from '../net/plain-http.ts';
import { setupFaultOf } from '../net/setup-fault.ts';
import { openWebSocket } from '../net/socket.ts';
import { throwIfEpochsRefused } from './certified-state.ts';
import type { Refusal } from './refusal.ts';

export interface NodeAddress {
  /** A node's HTTP API, or the `ws://` or `wss://` address of a member. */
  readonly url: string;
  /** For the HTTP API. It is sent only to this URL, which must be `https://` or on loopback. */
  readonly token?: string | undefined;
  /** If true, the token is also sent over `http://` beyond loopback, where anybody on the path can read it. */
  readonly allowHttp?: boolean | undefined;
  /**
   * For an `https://` URL: the certificates of a private CA, as PEM text. Only these are then trusted.
   * A browser ignores this option, and uses its own trust store.
   */
  readonly ca?: string | undefined;
  /** For a member's address, if reading is closed: a client key, or its seed of 32 bytes. */
  readonly key?: SecretKey | Bytes | undefined;
}

export interface Question {
  readonly path: string;
  readonly data: Bytes;
  /** The answer is for this height or a later one. */
  readonly height: number;
  /** If given, the answer must be fresh for these 32 random bytes (freshness.ts). */
  readonly challenge?: Bytes | null | undefined;
  /** The node holds the answer back until it has a block above this height, for `HOLD_MS` at most. */
  readonly seen?: number | undefined;
}

export const HOLD_MS = 5_000;

/** The node has not answered, or says that it cannot answer now. A retry may help. */
export class NodeUnavailable extends ClientError {
  constructor(because: string, code: 'node-unavailable' | 'node-unreachable' | 'no-quorum' = 'node-unavailable') {
    super(code, { because });
  }
}

/** The node was reached, but its answer was not complete in time. A retry with more time may help. */
export class SlowAnswer extends NodeUnavailable {
  constructor() {
    super('the answer arrives too slowly', 'node-unreachable');
  }
}

/** These problems of the HTTP API are errors of the SDK under the same name. A node can cause no other code by name. */
const SETUP_PROBLEMS = [
  ...(['token-missing', 'token-unknown', 'role-missing', 'not-granted', 'origin-refused', 'host-unknown'] as const),
  ...(['role-not-served', 'app-absent'] as const),
];
/** Node's errors for a server that speaks another protocol, redirects, or has no valid certificate. */
const OTHER_SERVER = /^(EPROTO|HPE_|ERR_TLS_|ERR_SSL_)|CERT|UNABLE_TO_VERIFY|unexpected status/;
const ANSWER_BYTES_MAX = 64 << 20;
/** `callHttp` returns this text for an answer above the limit. */
const TOO_LARGE = '';
const refusalSchema = z.object({ refused: z.string() });
const problemSchema = z.object({ error: z.object({ code: z.string(), message: z.string() }) });
const isWebSocketAddress = ({ url }: NodeAddress): boolean => /^wss?:/.test(url);
const sanitizeText = (text: string): string => text.slice(0, 200).replace(/[^ -~]/g, '');

/**
 * @throws ClientError `option-invalid` unless the URL is that of an HTTP API or of a member, and `ca` is PEM.
 * @throws ClientError `token-needs-tls` if the token would cross a network in plain text (AUTH-17).
 */
export function checkAddress({ url, ca, token, allowHttp }: NodeAddress): void {
  if (!/^(http|ws)s?:\/\//.test(url) || !URL.canParse(url)) throw new ClientError('option-invalid', { option: 'url' });
  if (token && allowHttp !== true && isPlainBeyondLoopback(url)) throw new ClientError('token-needs-tls', { url });

  // Node would ignore a path, and then refuse every certificate.
  const isPem = ca === undefined || String(ca).includes('-----BEGIN ');
  if (!isPem) throw new ClientError('option-invalid', { option: 'ca', because: 'give the text of the PEM file' });
}

/**
 * Returns the answer or the application's refusal, and adds the node's epochs to `epochs`.
 * @throws NodeUnavailable, ClientError
 */
export async function fetchCertifiedAnswer(
  node: NodeAddress,
  question: Question,
  epochs: EpochChain,
  signal: AbortSignal,
) {
  const { path, data, height, challenge, seen } = question;
  const held = seen === undefined ? '' : `&seen=${seen}`;
  const wanted = challenge ? `challenge=${toHex(challenge)}` : 'consistency=stale';
  checkAddress(node);
  await fetchNamedRecoveries(node, epochs, signal);

  const route = `/v1/proofs/${path.split('/').map(encodeURIComponent).join('/')}?data=${toHex(data)}&height=${height}`;
  const queryOverHttp = () => callHttp(node, `${route}&${wanted}${held}&epoch=${epochs.last.epoch}`, signal);
  let text = isWebSocketAddress(node)
    ? await queryOverWebSocket(node, question, epochs, signal)
    : await queryOverHttp();
  if (text === TOO_LARGE && !isWebSocketAddress(node)) {
    await fetchEpochsFile(node, epochs, signal);
    text = await queryOverHttp();
  }

  if (typeof text !== 'string') return { refused: text.code === 'app-refused' ? text.message : text.code };
  const answer: FreshAnswer | Refusal | null = tryParseJsonAs(z.union([freshAnswerSchema, refusalSchema]), text);
  if (answer === null) throw new ClientError('state-uncertified', { because: 'malformed' });
  if ('refused' in answer) return { refused: sanitizeText(answer.refused) };

  addEpochProofsOrThrow(epochs, answer.epochs.map(hexToBytes));
  const signed = [...answer.statements, ...(answer.fresh?.confirmations ?? [])];
  if (isWebSocketAddress(node) && signed.some(({ epoch }) => epoch > epochs.last.epoch))
    await fetchEpochProofs(node, epochs, signal);
  return answer;
}

/** Adds the epochs that this node can prove. @throws NodeUnavailable, ClientError */
export async function fetchEpochProofs(node: NodeAddress, epochs: EpochChain, signal: AbortSignal): Promise<void> {
  if (epochs.missingRecoveries.length > 0) return await fetchNamedRecoveries(node, epochs, signal);
  if (!isWebSocketAddress(node)) return await fetchEpochsOverHttp(node, epochs, signal);
  throwIfEpochsRefused((await tryEachExpectedKey(node, epochs, signal, learnEpochs)).code);
}

/**
 * [REC-49] Returns when `epochs` has every named recovery, and asks this node for the missing ones. Call this before
 * any other request to a node.
 * @throws NodeUnavailable, or ClientError `recovery-missing` if the node does not show them
 */
export async function fetchNamedRecoveries(node: NodeAddress, epochs: EpochChain, signal: AbortSignal): Promise<void> {
  if (epochs.missingRecoveries.length === 0) return;

  if (isWebSocketAddress(node)) {
    const { code } = await tryEachExpectedKey(node, epochs, signal, learnEpochs);
    if (epochs.missingRecoveries.length === 0) return;
    throw explainMissingRecovery(epochs, [code]) ?? new NodeUnavailable(sanitizeText(`${code}`), 'node-unreachable');
  }

  // The first request explains a wrong setup best. The file also has the epochs in which the node has no statement yet.
  const trial = epochs.copy();
  await fetchEpochsOverHttp(node, trial, signal);
  if (trial.missingRecoveries.length > 0) await fetchEpochsFile(node, trial, signal);
  const refused = epochs.adopt(trial);
  if (epochs.missingRecoveries.length > 0) throw missingRecoveryError(epochs);
  throwIfEpochsRefused(refused);
}

async function fetchEpochsOverHttp(node: NodeAddress, epochs: EpochChain, signal: AbortSignal): Promise<void> {
  const text = await callHttp(node, '/v1/statements/latest', signal);
  if (text === TOO_LARGE) return await fetchEpochsFile(node, epochs, signal);
  addEpochProofsOrThrow(
    epochs,
    tryParseJsonAs(z.object({ epochs: z.array(hexSchema) }), String(text))?.epochs.map(hexToBytes) ?? [],
  );
}

/**
 * [WIRE-54] Adds the epochs of the node's file, for a history that does not fit into an answer in JSON.
 * The file is verified while it arrives, so junk costs little memory. Adds nothing if the node serves no such file.
 * @throws NodeUnavailable, ClientError
 */
async function fetchEpochsFile({ url, ca }: NodeAddress, epochs: EpochChain, signal: AbortSignal): Promise<void> {
  const route = `${url.replace(/\/$/, '')}/v1/epochs`;
  const { status, body } = await fetchBounded(route, { signal, ca }, epochsFileLimit(epochs)).catch((error) => {
    throw error instanceof UnfinishedAnswer ? new SlowAnswer() : new NodeUnavailable('no epochs', 'node-unreachable');
  });
  if (status >= 500) throw new NodeUnavailable(`status ${status}`);

  const result = status === 200 && body !== null ? addEpochsFile(epochs, body) : epochs;
  if ('refused' in result) throwIfEpochsRefused(result.refused);
}

/** @throws ClientError if a proof is invalid, or leads to an epoch that this client cannot follow */
export const addEpochProofsOrThrow = (epochs: EpochChain, proofs: readonly Bytes[]): void =>
  throwIfEpochsRefused(addNewEpochProofs(epochs, proofs)?.code ?? null);

/**
 * Returns the body of an answer with proofs, or the node's objection to this particular request.
 * @throws NodeUnavailable, or ClientError if the address or the token is wrong for every request
 */
export async function callHttp(node: NodeAddress, route: string, signal: AbortSignal, body?: Bytes | string) {
  checkAddress(node);
  const { url, token, ca } = node;
  if (token && /[^!-~]/.test(token.trim())) throw new ClientError('token-unknown', { because: 'malformed' });

  const headers = {
    ...(token && { authorization: `Bearer ${token.trim()}` }),
    ...(body && { 'content-type': typeof body === 'string' ? 'application/json' : 'application/octet-stream' }),
  };
  const request = { headers, signal, ca, ...(body && { method: 'POST' as const, body }) };

  const answer = await fetchBounded(url.replace(/\/$/, '') + route, request, ANSWER_BYTES_MAX).catch(async (error) => {
    if (error instanceof UnfinishedAnswer) throw new SlowAnswer();
    const because = sanitizeText(signal.aborted ? 'no answer in time' : error.message || error.code);
    if (OTHER_SERVER.test(`${error.code} ${because}`)) throw new ClientError('not-a-node', { url, because });
    // A browser's `fetch` rejects with a TypeError, whatever the cause.
    if (error instanceof TypeError && (await fetchGenesisText({ url }, signal))?.includes('"origin-refused"'))
      throw new ClientError('origin-refused');
    throw new NodeUnavailable(because, 'node-unreachable');
  });

  const { status } = answer;
  // An answer that is too large counts as empty, and so as malformed.
  const text = new TextDecoder().decode(answer.body ?? undefined);
  if (status < 400) return text;

  const problem = tryParseJsonAs(problemSchema, text)?.error;
  const isTransient = status === 408 || status === 429 || status >= 500;
  // A balancer answers like this if it has no node.
  if (problem === undefined && isTransient) throw new NodeUnavailable(`status ${status}`, 'node-unreachable');
  if (problem === undefined || problem.code === 'not-found') throw new ClientError('not-a-node', { url, status });

  // [HTTP-17] This answer proves the outcomes of the request's other transactions.
  if (problem.code === 'outcome-missing' && body !== undefined) return text;

  const setup = SETUP_PROBLEMS.find((code) => code === problem.code);
  if (setup !== undefined) throw new ClientError(setup, { url });

  const code = sanitizeText(problem.code);
  const message = sanitizeText(problem.message);
  if (isTransient) throw new NodeUnavailable(`${code}: ${message}`, code === 'no-quorum' ? code : undefined);
  return { code, message };
}

/** Returns the text at the node's route for its genesis document, whatever the status. Null if nothing answers. */
async function fetchGenesisText({ url, ca }: NodeAddress, signal: AbortSignal): Promise<string | null> {
  const route = `${url.replace(/\/$/, '')}/v1/genesis`;
  const answer = await fetchBounded(route, { signal, ca }, ANSWER_BYTES_MAX).catch(() => null);
  if (!answer?.body || answer.status >= 500 || answer.status === 429) return null;
  return new TextDecoder('utf-8', { ignoreBOM: true }).decode(answer.body);
}

/** Throws `genesis-mismatch` or `not-a-node` if that explains a failure at this node. Otherwise throws `error`. */
export async function throwRootCause(
  error: unknown,
  node: NodeAddress,
  chainId: Bytes,
  signal: AbortSignal,
): Promise<never> {
  const text = isWebSocketAddress(node) ? null : await fetchGenesisText(node, signal);
  if (text === null || tryParseJsonAs(problemSchema, text) !== null) throw error;

  const theirs = parseGenesis(native, new TextEncoder().encode(text), text);
  if ('refused' in theirs && theirs.refused === 'genesis-invalid')
    throw new ClientError('not-a-node', { url: node.url });
  if ('chainId' in theirs && equalBytes(theirs.chainId, chainId)) throw error;
  throw new ClientError('genesis-mismatch', { url: node.url, yours: toHex(chainId) });
}

/**
 * [EPO-41] Calls `dial` with the key of each member that has this address, until the node is that member. Then tries
 * the keys of the other members, because an operator may have taken the address of a tunnel or a proxy.
 * If no member has the address, any key may answer. Returns the last result.
 */
async function tryEachExpectedKey<Result extends { readonly code: string | null }>(
  { url, key }: NodeAddress,
  epochs: EpochChain,
  signal: AbortSignal,
  dial: (options: QueryConnectionOptions) => Promise<Result>,
): Promise<Result> {
  const { chainId, members } = epochs.last;
  const signer = key && clientSigner(key instanceof SecretKey ? key : SecretKey.fromSeed(key), chainId);
  // The caller's signal is the deadline. A shorter timeout of the connection would cut off every slow answer.
  const options = {
    url,
    epochs,
    crypto: native,
    signer,
    openSocket: openWebSocket,
    timeoutMs: DOWNLOAD_MS_MAX,
    signal,
  };

  const named = members.filter(({ address }) => address === url);
  const others = named.length === 0 ? [] : members.filter(({ address }) => address !== url);
  const keys = [...named, ...others].map(({ publicKey }) => publicKey);
  for (;;) {
    const result = await dial({ ...options, expected: keys.shift() });
    if (result.code !== 'handshake-unexpected-peer' || keys.length === 0) return result;
  }
}

/** Returns the text of a member's answer, over its WebSocket address. */
async function queryOverWebSocket(node: NodeAddress, question: Question, epochs: EpochChain, signal: AbortSignal) {
  const { data, challenge = null } = question;
  const path = new TextEncoder().encode(question.path);
  const query = { kind: 'query-proof', path, data, height: asHeight(question.height), challenge } as const;

  const connection = await tryEachExpectedKey(node, epochs, signal, async (options) => {
    const dialled = new QueryConnection(options);
    await dialled.ready;
    return dialled;
  });

  // A member waits for a height, and has no answer if that height does not come.
  const held =
    question.seen === undefined
      ? undefined
      : await connection.ask({ ...query, height: asHeight(Math.max(query.height, question.seen + 1)) }, 'app-here');
  const answer = held === null || held?.message.found ? held : await connection.ask(query, 'app-here');
  connection.end();

  if (answer?.message.found) return new TextDecoder().decode(answer.message.found);
  if (answer !== null) throw new NodeUnavailable('app-unavailable');

  // A socket shows no half answer, so the handshake is the sign that the node was reached.
  if (signal.aborted && connection.build !== null) throw new SlowAnswer();
  if (signal.aborted) throw new NodeUnavailable('timeout', 'node-unreachable');
  const code = connection.code === 'read-refused' ? connection.code : setupFaultOf(connection.code);
  throw code
    ? new ClientError(code, { url: node.url })
    : new NodeUnavailable(sanitizeText(connection.code), 'node-unreachable');
}
