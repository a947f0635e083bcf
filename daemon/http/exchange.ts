// One request as the routes see it (`Exchange`), and what they answer. A handler never writes to the socket. It returns
// a `Reply` or a `Problem`, and http-api.ts counts the memory and sends it. Only an endless reply gets the response
// object, through `stream`. A submission returns a `LaterResult`, because thousands of them may wait at once.
//
// A bad request is a returned `Problem`, which callers recognise by `isProblem`. A throw means a bug or a failed read.

import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Bytes } from '../../crypto/bytes.ts';
import type { JsonOf } from '../../protocol/base/types.ts';
import type { TimeAccount } from '../access/budget.ts';
import type { AccessRole } from '../access/roles.ts';
import type { RequestScope } from '../access/scheduling.ts';
import type { TokenHolder } from '../access/tokens.ts';
import type { FieldPaths } from '../inspect/answer-fields.ts';
import type { OpenRequest } from '../telemetry/service-meter.ts';
import { isRetryable, type Problem } from './problem.ts';
import type * as schemas from './schemas.ts';

export interface Reply<Body = unknown, Fields = FieldPaths<Body>> {
  /** Never set. It carries the type of a JSON body to the table of routes. */
  readonly shape?: Body;
  /** Never set. A type with more fields fits `shape`, so this makes the compiler refuse a field that the schema lacks. */
  readonly fields?: Fields;
  readonly status: number;
  readonly contentType: string;
  readonly body: string | Bytes;
  readonly headers?: Readonly<Record<string, string>>;
  /** Returns a shorter reply, for when pending replies use too much memory. If absent, the client is told to retry. */
  readonly lean?: () => Reply;
  /** If present, this function writes the body, which has no end. */
  readonly stream?: (response: ServerResponse) => void;
}

export type RouteResult<Body = unknown> = Promise<Reply<Body> | Problem> | Reply<Body> | Problem;

/** Takes the result of one request. Exactly one of the two functions is called, and neither throws. */
export interface Responder<Body = unknown, Fields = FieldPaths<Body>> {
  respond(answer: Reply<Body, Fields> | Problem): void;
  /** Takes `ABANDONED`, a bug or a failed read. */
  fail(error: unknown): void;
}

/** A result that comes by a callback, and so keeps no chain of promises in memory while it waits. */
export interface LaterResult<Body = unknown, Fields = FieldPaths<Body>> {
  start(responder: Responder<Body, Fields>): void;
}

export const bodySizeOf = ({ body }: Reply): number =>
  typeof body === 'string' ? Buffer.byteLength(body) : body.length;

/** With `discarded`, the result of `discardBody`, the response ends only when the request's body has ended. */
export function writeReply(response: ServerResponse, reply: Reply, discarded?: Promise<boolean>): void {
  response.writeHead(reply.status, {
    ...reply.headers,
    'content-type': reply.contentType,
    ...(reply.stream ? {} : { 'content-length': bodySizeOf(reply) }),
    'cache-control': 'no-store',
    'x-content-type-options': 'nosniff',
  });
  if (discarded) {
    const { socket } = response.req;
    response.write(reply.body);
    void discarded.then((hasEnded) => response.end(() => hasEnded || socket.destroy()));
  } else if (response.req.method === 'HEAD') response.end();
  else if (reply.stream) reply.stream(response);
  else response.end(reply.body);
}

export interface Exchange {
  readonly request: IncomingMessage;
  /** The path parameters, named by the braces in the route. Not validated. */
  readonly path: ReadonlyMap<string, string>;
  readonly query: ReadonlyMap<string, string>;
  /** The client's address; for IPv6, its /64. */
  readonly address: string;
  /** The time account of the client's address. */
  readonly account: TimeAccount;
  /** The holder of the request's token, if one was checked. */
  readonly bearer?: TokenHolder | null;
  /** Returns why the same request would now be refused, or null. An endless answer must keep asking. */
  readonly findRefusal?: () => Problem | null;
  /** Absent if the route does not serve users, but operators. */
  readonly counted?: OpenRequest | undefined;
  /** Leaves when the answer is sent, when the client goes away, or at the request's deadline. */
  readonly owner: RequestScope;
}

export interface Route<Result = RouteResult> {
  /** A `public` route never needs a token. */
  readonly role: AccessRole | 'public';
  readonly method: 'GET' | 'POST';
  /** Such as `/v1/blocks/{height}`. */
  readonly path: string;
  /** Query parameters; any other is refused. */
  readonly query: readonly string[];
  /** True if the route hands out new blocks to many readers. It pays the plain price, and takes its own turn. */
  readonly isFeed?: boolean;
  handle(exchange: Exchange): Result;
}

export type ApiRoute = Route<RouteResult | LaterResult>;

/** Returns a route outside the API's table: one of the page, or of `synod console`. */
export const publicRoute = (path: string, answer: Route['handle']): Route => ({
  role: 'public',
  method: 'GET',
  path,
  query: [],
  handle: answer,
});

export function jsonReply<const Body extends object>(
  status: number,
  value: Body,
  headers: Reply['headers'] = {},
): Reply<Body> {
  return { status, contentType: 'application/json', body: `${JSON.stringify(value)}\n`, headers };
}

/** Returns the field `error` of an answer. A request whose method is unknown counts as a submission. */
export function problemToJson(problem: Problem, method = 'POST') {
  const { code, message, field, mayBeOrdered = false } = problem;
  return { code, message, field, ...(method === 'POST' && { mayBeOrdered, retryable: isRetryable(problem) }) };
}

/** Returns the answer for a problem. */
export function problemReply(problem: Problem, method = 'POST'): Reply<JsonOf<typeof schemas.error>> {
  const { status, retryAfterSeconds, search, location } = problem;
  const error = problemToJson(problem, method);
  if (status === 401) return jsonReply(status, { error }, { 'www-authenticate': 'Bearer' });
  if (location !== undefined) return jsonReply(status, { error: { ...error, location } }, { location });
  if (search !== undefined) return jsonReply(status, { error: { ...error, ...search } }, { location: search.location });
  return jsonReply(
    status,
    { error },
    retryAfterSeconds === undefined ? {} : { 'retry-after': String(retryAfterSeconds) },
  );
}

export function isProblem<T>(value: T | Problem): value is Problem {
  return typeof value === 'object' && value !== null && 'code' in value && 'message' in value;
}

const ROUTES_ABOUT_NODE = /^\/v1\/(status|why|health-status|incidents|explain|events|evidence|genesis|openapi)/;

/** [REC-54] True if the route writes to the chain, or answers from this node's history of it. */
export const isAboutChain = ({ path }: { readonly path: string }): boolean =>
  path.startsWith('/v1/') && !ROUTES_ABOUT_NODE.test(path);
