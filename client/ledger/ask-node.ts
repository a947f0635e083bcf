// Asks one node for a certified answer, over its HTTP API or over a member's WebSocket address.
// Only the form of the answer and its epoch proofs are checked here; certified-state.ts checks the signatures.
// Failures are of two kinds: `NodeUnavailable` if a retry may help, and `ClientError` if it cannot.

import * as z from 'zod';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { asHeight } from '../../protocol/base/types.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { ClientError } from '../errors.ts';
import { Conversation, type ConversationRequest } from '../net/conversation.ts';
import { learnEpochs, learnProofs } from '../net/epochs.ts';
import { fetchBounded } from '../net/fetch-bounded.ts';
import { openWebSocket } from '../net/socket.ts';
import type { Refusal } from './refusal.ts';
import { bytesOf, type CertifiedAnswer, certifiedAnswerSchema, hexSchema, parseAs } from './state-statement.ts';

export interface NodeAddress {
  /** A node's HTTP API, or the `ws://` or `wss://` address of a member. */
  readonly url: string;
  /** For the HTTP API. [AUTH-8] It is sent only to this URL. */
  readonly token?: string | undefined;
  /** For a member's address, if reading is closed: a client key, or its seed of 32 bytes. */
  readonly key?: SecretKey | Bytes | undefined;
}

export interface Question {
  readonly path: string;
  readonly data: Bytes;
  /** The answer is for this height or a later one. */
  readonly height: number;
}

/** The node has not answered, or says that it cannot answer now. A retry may help. */
export class NodeUnavailable extends Error {
  override readonly name = 'NodeUnavailable';
}

const ANSWER_BYTES_MAX = 64 << 20;
const refusalSchema = z.object({ refused: z.string() });
const problemSchema = z.object({ error: z.object({ code: z.string(), message: z.string() }) });
const isSocket = ({ url }: NodeAddress): boolean => /^wss?:/.test(url);
const plain = (text: string): string => text.slice(0, 200).replace(/[^ -~]/g, '');

/**
 * Returns the answer or the application's refusal, and adds the node's epochs to `epochs`.
 * @throws NodeUnavailable, ClientError
 */
export async function askNode(node: NodeAddress, question: Question, epochs: EpochChain, signal: AbortSignal) {
  const { path, data, height } = question;
  const route = `/v1/proofs/${path.split('/').map(encodeURIComponent).join('/')}?data=${toHex(data)}&height=${height}`;
  const text = isSocket(node)
    ? await askMember(node, question, epochs, signal)
    : await callHttp(node, `${route}&epoch=${epochs.last.epoch}`, signal);
  const answer: CertifiedAnswer | Refusal | null =
    typeof text === 'string' ? parseAs(z.union([certifiedAnswerSchema, refusalSchema]), text) : null;
  if (typeof text !== 'string' && text.code === 'app-refused') return { refused: text.message };
  if (answer === null)
    throw new ClientError('state-uncertified', {
      because: typeof text === 'string' ? 'malformed' : `${text.code}: ${text.message}`,
    });
  if ('refused' in answer) return { refused: plain(answer.refused) };
  addProofs(epochs, answer.epochs.map(bytesOf));
  if (isSocket(node) && answer.statements.some(({ epoch }) => epoch > epochs.last.epoch))
    await askEpochs(node, epochs, signal);
  return answer;
}

/** Adds the epochs that this node can prove. @throws NodeUnavailable, ClientError */
export async function askEpochs(node: NodeAddress, epochs: EpochChain, signal: AbortSignal): Promise<void> {
  if (isSocket(node)) return refuseEpochs((await learnEpochs(talkTo(node, epochs))).code);
  const text = await callHttp(node, '/v1/statements/latest', signal);
  addProofs(epochs, parseAs(z.object({ epochs: z.array(hexSchema) }), String(text))?.epochs.map(bytesOf) ?? []);
}

/** @throws ClientError if a proof is invalid, or leads to an epoch that this client cannot follow */
export const addProofs = (epochs: EpochChain, proofs: readonly Bytes[]): void =>
  refuseEpochs(learnProofs(epochs, proofs)?.code ?? null);

function refuseEpochs(code: string | null): void {
  if (code === 'epoch-fork' || code === 'rules-unknown' || code === 'recovery-unknown') throw new ClientError(code);
  if (code !== null) throw new ClientError('state-uncertified', { because: code });
}

/** Returns the body of a success, or the problem if no retry can help. @throws NodeUnavailable */
export async function callHttp({ url, token }: NodeAddress, route: string, signal: AbortSignal, body?: Bytes) {
  const headers = {
    ...(token && { authorization: `Bearer ${token.trim()}` }),
    ...(body && { 'content-type': 'application/octet-stream' }),
  };
  const request = { headers, signal, ...(body && { method: 'POST' as const, body }) };
  const answer = await fetchBounded(url.replace(/\/$/, '') + route, request, ANSWER_BYTES_MAX).catch((error) => {
    throw new NodeUnavailable(`${error}; a page of another site also needs its host in the node's http.names`);
  });
  const { status } = answer;
  // An answer that is too large counts as empty, and so as malformed.
  const text = new TextDecoder().decode(answer.body ?? undefined);
  if (status < 400) return text;
  const { code, message } = parseAs(problemSchema, text)?.error ?? { code: `status ${status}`, message: text };
  if (status === 429 || status > 501) throw new NodeUnavailable(plain(`${code}: ${message}`));
  return { code: plain(code), message: plain(message) };
}

function talkTo({ url, key }: NodeAddress, epochs: EpochChain): ConversationRequest {
  const { chainId, members } = epochs.last;
  const signer = key && clientSigner(key instanceof SecretKey ? key : SecretKey.fromSeed(key), chainId);
  const expected = members.find(({ address }) => address === url)?.publicKey;
  return { url, epochs, crypto: native, signer, expected, openSocket: openWebSocket, timeoutMs: 10_000 };
}

/** Returns the text of a member's answer, over its WebSocket address. */
async function askMember(node: NodeAddress, { path, data, height }: Question, epochs: EpochChain, signal: AbortSignal) {
  const query = { kind: 'query-proof', path: new TextEncoder().encode(path), data, height: asHeight(height) } as const;
  const talk = new Conversation(talkTo(node, epochs));
  const abort = () => talk.end('timeout');
  signal.addEventListener('abort', abort);
  const answer = await talk.ask(query, 'app-here');
  signal.removeEventListener('abort', abort);
  talk.end();
  if (answer?.message.found) return new TextDecoder().decode(answer.message.found);
  const code = answer === null ? talk.code : 'app-unavailable';
  throw code === 'read-refused' ? new ClientError(code) : new NodeUnavailable(plain(code));
}
