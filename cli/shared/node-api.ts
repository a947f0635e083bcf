// Calls the HTTP API of one node for the commands, with the access token for that address. network.ts creates a
// `NodeApi` for each address that a command knows.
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
import type { LocalNode } from './local-apis.ts';
import { printNotice } from './output.ts';
import { findTokenInFile, mayCarryToken, requireTokenProtection } from './token-files.ts';

/** More than the largest block or piece of evidence, without epoch proofs. */
export const RAW_BYTES_MAX = 16 << 20;
/** Larger than any expected answer. Reading stops at this limit. */
export const answerBytesMax = 8 << 20;

const problemSchema = z.object({ error: z.object({ code: z.string(), message: z.string() }) });

/** `problem`: a code from Node or synod that explains the missing answer. */
export type HttpAnswer = { readonly status: number; readonly json: unknown } | { readonly problem: string };

/** `withheld` is the code of the reason why the request went without its token. */
type TokenAnswer = BoundedAnswer & { readonly withheld?: 'token-needs-tls' | 'node-unproved' | 'certificate-other' };

interface Token {
  readonly text: string;
  /** False for a node's own token, which dies with the node's process. */
  readonly isLasting: boolean;
}

interface NodeApiOptions {
  /** The file of tokens, unless SYNOD_TOKEN_FILE names another file. */
  readonly tokenFile?: string | undefined;
  /** Returns the node's own token, or null. That token is used if the file has no line for the address. */
  readonly readOwnToken?: () => string | null;
  /** Set if a config names this address, and the address is on this machine. */
  readonly localNode?: LocalNode | undefined;
  /** The flag `--allow-http`. */
  readonly allowHttp?: boolean | undefined;
}

export class NodeApi {
  readonly url: string;
  readonly #options: NodeApiOptions;

  constructor(url: string, options: NodeApiOptions = {}) {
    this.url = url;
    this.#options = options;
  }

  get localNode(): LocalNode | undefined {
    return this.#options.localNode;
  }

  /** Returns null if there is no answer. Tells the user if access or the certificate was refused. */
  async fetchJson(path: string, timeoutMs: number): Promise<unknown> {
    const answer = await this.fetchJsonOrProblem(path, timeoutMs);
    if ('problem' in answer && (accessProblemTexts.has(answer.problem) || isCertificateProblem(answer.problem)))
      printNotice(`${this.#urlOf(path)}: ${describeHttpProblem(answer.problem)} [${answer.problem}]`);
    return 'json' in answer ? answer.json : null;
  }

  async fetchJsonOrProblem(path: string, timeoutMs: number): Promise<HttpAnswer> {
    const token = this.#findToken(path);
    const request = { signal: deadlineOf(timeoutMs) };
    try {
      const { status, body, withheld } = await this.#fetchWithToken(path, token, request, answerBytesMax);
      if (status === 401 && withheld) return { problem: withheld };
      if (body === null) return { problem: 'too-large' };
      const json = parseSanitizedJson(body);
      const code = problemSchema.safeParse(json).data?.error.code ?? '';
      return accessProblemTexts.has(code) ? { problem: code } : { status, json };
    } catch (error) {
      return { problem: request.signal.aborted ? 'timeout' : problemCodeOf(error) };
    }
  }

  /** Returns null if the answer is missing, or has more than `bytesMax` bytes. */
  async fetchRaw(path: string, timeoutMs: number, bytesMax = RAW_BYTES_MAX, headers = {}) {
    const token = this.#findToken(path);
    try {
      const request = { signal: deadlineOf(timeoutMs), headers };
      const { status, body } = await this.#fetchWithToken(path, token, request, bytesMax);
      return body && { status, body };
    } catch {
      return null; // unreachable
    }
  }

  /** Returns null if there is no answer. An answer without a code means that the transaction was accepted. */
  async postTransaction(
    transaction: Uint8Array,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<{ readonly code: string | null; readonly message: string } | null> {
    const path = '/v1/transactions?wait=accepted';
    const token = this.#findToken(path);
    const headers = { 'content-type': 'application/octet-stream' };

    try {
      const post = { signal: deadlineOf(timeoutMs, signal), method: 'POST', headers, body: transaction } as const;
      const { status, body, withheld } = await this.#fetchWithToken(path, token, post, answerBytesMax);
      if (status === 401 && withheld) return { code: withheld, message: '' };
      if (status < 400) return { code: null, message: '' };
      const parsed = problemSchema.safeParse(body && parseSanitizedJson(body));
      return parsed.success ? parsed.data.error : { code: 'failed', message: `status ${status}` };
    } catch {
      return null; // unreachable
    }
  }

  /**
   * Checks no certificate of a local node. Such a connection crosses no network and carries no secret, and an expired
   * certificate must not fail a liveness probe.
   */
  fetchWithoutToken(path: string, request: NodeRequest, limit: Parameters<typeof fetchBounded>[2]) {
    return fetchBounded(this.#urlOf(path), this.localNode ? { ...request, rejectUnauthorized: false } : request, limit);
  }

  /**
   * Returns this HTTP API as an address for the SDK, with the token if the server may have it now.
   * The SDK checks every certificate itself.
   */
  async resolveAddress(timeoutMs: number): Promise<NodeAddress> {
    const { url, localNode } = this;
    const token = this.#findToken('/v1/');
    const needsProof = localNode !== undefined && token?.isLasting === true && new URL(url).protocol === 'http:';
    const maySend = needsProof
      ? await localNode.holdsPortOf(url, deadlineOf(timeoutMs))
      : localNode !== undefined || mayCarryToken(url, this.#options);
    return maySend ? { url, token: token?.text, allowHttp: true } : { url };
  }

  /** Returns the token that the file of tokens has for this route. @throws CommandError if that file is unusable */
  findTokenInFile(path: string): string | undefined {
    const { tokenFile, localNode } = this.#options;
    return findTokenInFile(process.env.SYNOD_TOKEN_FILE || tokenFile, this.#urlOf(path), localNode);
  }

  /** The options hold only for this server. So a slash always ends the host, whatever the path begins with. */
  #urlOf(path: string): string {
    return `${this.url}/${path.replace(/^\//, '')}`;
  }

  /** @throws CommandError if the file of tokens is unusable, or its token for this route would travel in plain text */
  #findToken(path: string): Token | undefined {
    const lasting = this.findTokenInFile(path);
    if (lasting !== undefined) {
      requireTokenProtection(this.url, this.#options);
      return { text: lasting, isLasting: true };
    }

    const own = (path.includes('/v1/') ? this.#options.readOwnToken?.() : null) ?? null;
    return own === null ? undefined : { text: own, isLasting: false };
  }

  /** [AUTH-18] Sends the token only if the server may have it, and otherwise asks without the token. */
  async #fetchWithToken(
    path: string,
    token: Token | undefined,
    request: NodeRequest,
    bytesMax: number,
  ): Promise<TokenAnswer> {
    if (token === undefined) return this.fetchWithoutToken(path, request, bytesMax);
    const withhold = async (withheld: NonNullable<TokenAnswer['withheld']>) => ({
      ...(await this.fetchWithoutToken(path, request, bytesMax)),
      withheld,
    });
    const withToken = { ...request, headers: { ...request.headers, authorization: `Bearer ${token.text}` } };

    const url = this.#urlOf(path);
    const node = this.localNode;
    if (node === undefined)
      return mayCarryToken(url, this.#options) ? fetchBounded(url, withToken, bytesMax) : withhold('token-needs-tls');

    if (new URL(url).protocol === 'http:') {
      const maySend = !token.isLasting || (await node.holdsPortOf(url, request.signal));
      return maySend ? fetchBounded(url, withToken, bytesMax) : withhold('node-unproved');
    }

    return fetchBounded(url, { ...withToken, fingerprint: node.readFingerprint() ?? '' }, bytesMax).catch(
      (error: unknown) =>
        errnoOf(error) === OTHER_CERTIFICATE ? withhold('certificate-other') : Promise.reject(error),
    );
  }
}

export function deadlineOf(timeoutMs: number, signal?: AbortSignal): AbortSignal {
  const timeout = AbortSignal.timeout(timeoutMs);
  return signal ? AbortSignal.any([timeout, signal]) : timeout;
}

/** Parses JSON. Control characters become `?`, because a hostile member must not write escapes to a terminal. */
function parseSanitizedJson(bytes: Uint8Array): unknown {
  const replaceControlChars = (_: string, value: unknown) =>
    typeof value === 'string' ? value.replace(/[\p{Cc}\p{Cf}]/gu, '?') : value;
  return JSON.parse(Buffer.from(bytes).toString(), replaceControlChars);
}
