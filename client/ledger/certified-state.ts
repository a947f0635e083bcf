// Certified state: an application's answer, with the statements of a quorum about the application hash. Runs in browsers too.

import * as z from 'zod';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { portable } from '../../crypto/portable.ts';
import { quorumsOf, type Trust } from '../../protocol/base/modes.ts';
import { asHash } from '../../protocol/base/types.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { ClientError } from '../errors.ts';
import { readGenesis } from '../genesis.ts';
import { learnProofs } from '../net/epochs.ts';
import { fetchFromNode } from '../net/http.ts';
import {
  answerSchema,
  bytesOf,
  confirming,
  hexSchema,
  parseAs,
  type StateStatement,
  servedSchema,
  statementSchema,
  type stateSchema,
} from './state-statement.ts';

const fileSchema = answerSchema.extend({ statements: z.array(statementSchema).max(128), epochs: z.array(hexSchema) });
const ANSWER_CHARS_MAX = 16 << 20;
/** After a quorum has answered, the other nodes get this long to prove a later epoch. */
const GRACE_MS = 250;

export interface CertifiedState {
  readonly height: number;
  readonly blockHash: Bytes;
  /** The application hash. */
  readonly hash: Bytes;
  /** The epoch whose members have signed. */
  readonly epoch: number;
  readonly trust: Trust;
  /** One node's claim. Check `proof` against `hash` before you believe `value`. */
  readonly unverified: { readonly value: Bytes | null; readonly proof: Bytes | null };
}

export interface KnownHistory {
  /** Epoch proofs that the verifier knows, such as `client.epochs.proofs`. Keys of the epochs that they end certify nothing. */
  readonly epochs?: readonly Bytes[];
  /** Hashes of the accepted recoveries. */
  readonly recoveries?: readonly Bytes[];
}

interface HttpNode {
  readonly url: string;
  readonly token?: string;
}

export interface CertifiedQuery extends KnownHistory {
  readonly genesis: Bytes;
  /** The HTTP APIs of at least a quorum of members. [AUTH-8] A token is sent only to its own URL. */
  readonly urls: readonly (string | HttpNode)[];
  readonly path: string;
  readonly data?: Bytes;
  /** The answer is for this height or a later one. Without it, a faulty node may answer from an old state. */
  readonly height?: number;
  /** If this returns false or throws, the next node is asked. */
  readonly check?: (answer: CertifiedState) => unknown;
  /** For each request. Default: 12 seconds. */
  readonly timeoutMs?: number;
}

function chainOf(document: Bytes, { epochs = [], recoveries = [] }: KnownHistory): EpochChain {
  const genesis = readGenesis(portable, document);
  const chain = new EpochChain({ genesis: { ...genesis, recoveries: recoveries.map(asHash) }, crypto: portable });
  const because = learnProofs(chain, epochs)?.code ?? null;
  if (because !== null) throw new ClientError('state-uncertified', { because });
  return chain;
}

/** [APP-6] Verifies the text from `certifiedQuery`, offline. @throws ClientError state-uncertified, genesis-invalid */
export function verifyState(text: string, genesis: Bytes, known: KnownHistory = {}): CertifiedState {
  const file = parseAs(fileSchema, text);
  if (file === null) throw new ClientError('state-uncertified', { because: 'malformed' });
  const chain = chainOf(genesis, { ...known, epochs: [...(known.epochs ?? []), ...file.epochs.map(bytesOf)] });
  const { epoch } = chain.last;
  const [have, need] = [confirming(portable, chain.last, file, file.statements).length, quorumsOf(chain.last).quorum];
  if (have < need) throw new ClientError('state-uncertified', { epoch, have, need });
  const { height, blockHash, hash, value, proof } = file;
  const unverified = { value: value === null ? null : bytesOf(value), proof: proof === null ? null : bytesOf(proof) };
  return {
    height,
    blockHash: bytesOf(blockHash),
    hash: bytesOf(hash),
    epoch,
    trust: chain.trustUpTo(epoch),
    unverified,
  };
}

/** Asks one node after another, and returns the first certified answer as JSON. @throws ClientError state-uncertified, epoch-fork */
export async function certifiedQuery(request: CertifiedQuery): Promise<string> {
  const { genesis, path, data = new Uint8Array(), height = 0, check, timeoutMs = 12_000 } = request;
  const nodes = request.urls.map((node) => (typeof node === 'string' ? { url: node } : node));
  const chain = chainOf(genesis, request);
  const route = `/v1/query/${path.split('/').map(encodeURIComponent).join('/')}?data=${toHex(data)}&height=${height}`;
  const because: string[] = [];
  for (const node of nodes) {
    const { url } = node;
    try {
      const answer = await get(answerSchema, node, route, AbortSignal.timeout(timeoutMs));
      if (answer.height < height) throw new Error('the answer is too old');
      const statements = await gather(chain, answer, nodes, timeoutMs);
      const text = JSON.stringify({ ...answer, statements, epochs: chain.proofs.map(toHex) });
      const state = verifyState(text, genesis, request);
      if ((await check?.(state)) !== false) return text;
      because.push(`${url}: the check failed`);
    } catch (error) {
      if (error instanceof ClientError && (error.code === 'epoch-fork' || error.code === 'rules-unknown')) throw error;
      because.push(`${url}: ${String(error)}`);
    }
  }
  throw new ClientError('state-uncertified', { because });
}

/** Returns the statements that confirm a state, from the latest epoch that any node proves. */
async function gather(
  chain: EpochChain,
  state: z.output<typeof stateSchema>,
  nodes: readonly HttpNode[],
  timeoutMs: number,
) {
  const ending = new AbortController();
  const timeout = setTimeout(() => ending.abort(), timeoutMs);
  let grace: typeof timeout | undefined;
  const found = new Map<string, StateStatement>();
  let isForked = false;
  const fetchStatement = async (node: HttpNode, height: number | 'latest') => {
    const { epochs, ...statement } = await get(servedSchema, node, `/v1/statements/${height}`, ending.signal);
    const before = chain.last;
    if (learnProofs(chain, epochs.map(bytesOf))?.code === 'epoch-fork') isForked = true;
    if (chain.beyond !== null) throw new ClientError('rules-unknown');
    if (chain.last !== before) {
      // The quorum of an ended epoch must not cut off the current members.
      found.clear();
      clearTimeout(grace);
      grace = undefined;
    }
    return statement;
  };
  const ask = async (node: HttpNode) => {
    const statement = await fetchStatement(node, state.height);
    for (const each of confirming(portable, chain.last, state, [statement])) found.set(each.key, each);
    if (found.size >= quorumsOf(chain.last).quorum) grace ??= setTimeout(() => ending.abort(), GRACE_MS);
  };
  // An honest node refuses a height below its epoch. Its latest statement still tells of that epoch.
  await Promise.allSettled(nodes.flatMap((node) => [ask(node), fetchStatement(node, 'latest')]));
  for (const timer of [timeout, grace]) clearTimeout(timer);
  if (isForked) throw new ClientError('epoch-fork');
  return [...found.values()];
}

async function get<Value>(
  schema: z.ZodType<Value>,
  { url, token }: HttpNode,
  route: string,
  signal: AbortSignal,
): Promise<Value> {
  const headers = token === undefined ? {} : { authorization: `Bearer ${token.trim()}` };
  const reader = (await fetchFromNode(url.replace(/\/$/, '') + route, { headers, signal })).body?.getReader();
  const decoder = new TextDecoder();
  let text = '';
  for (let part = await reader?.read(); part?.done === false; part = await reader?.read()) {
    text += decoder.decode(part.value, { stream: true });
    if (text.length > ANSWER_CHARS_MAX) await reader?.cancel();
  }
  const value = parseAs(schema, text);
  if (value === null) throw new Error(text.slice(0, 200).replace(/[^ -~]/g, ''));
  return value;
}
