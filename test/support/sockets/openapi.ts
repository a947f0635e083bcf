// Fetches from the HTTP API, and throws unless openapi.json describes the answer: its status, its type and every field.

import { appendFileSync } from 'node:fs';
import { Ajv2020 } from 'ajv/dist/2020.js';
import type { Route } from '../../../daemon/http/exchange.ts';
import { matchRoute } from '../../../daemon/http/router.ts';
import { openapiText } from '../../../daemon/http/routes.ts';

type Content = Record<string, { schema: { format?: string } }>;
interface Operation {
  readonly operationId: string;
  readonly requestBody?: { content: Content };
  readonly responses: Record<string, { description: string; content: Content }>;
}

// The published schemas allow new fields. This copy does not, so that an undocumented field fails.
const { paths, components } = JSON.parse(openapiText(), (key, value) => {
  if (key === '$ref') return `api${value}`;
  return value?.type === 'object' && value.properties ? { additionalProperties: false, ...value } : value;
}) as { paths: Record<string, Record<string, Operation>>; components: object };
const ajv = new Ajv2020({
  allErrors: true,
  keywords: ['components'],
  formats: { binary: true, byte: true, int64: true, double: true },
});
ajv.addSchema({ components }, 'api');

const routes = Object.entries(paths).flatMap(([path, methods]) =>
  Object.keys(methods).map((method) => ({ path, method: method.toUpperCase() }) as Route),
);

/** The routes that have not answered `described` with 200 yet. */
export const unseen = new Set(routes.map(({ method, path }) => `${method} ${path}`));

function check(what: string, content: Content | undefined, headers: Headers, bytes: Buffer) {
  const type = headers.get('content-type')?.split(';')[0] ?? '';
  const schema = content?.[type]?.schema;
  if (schema === undefined) throw new Error(`${what}: ${type} is not in openapi.json: ${bytes}`);
  if (type === 'application/octet-stream' && schema.format !== 'binary')
    throw new Error(`${what}: declare the format binary`);
  const body = ['application/json', 'text/event-stream'].includes(type) ? JSON.parse(String(bytes)) : String(bytes);
  if (!ajv.validate(schema, body)) throw new Error(`${what}: ${JSON.stringify(ajv.errors)}`);
  return body;
}

/** Throws unless openapi.json describes this JSON as an answer of the route. */
export function checkJson(method: string, path: string, status: number, json: string): void {
  const matched = matchRoute(routes, method, path);
  if (!('route' in matched)) throw new Error(`${method} ${path} is not in openapi.json`);
  const content = paths[matched.route.path]![method.toLowerCase()]!.responses[status]?.content;
  check(`${status} from ${path}`, content, new Headers({ 'content-type': 'application/json' }), Buffer.from(json));
}

/** Returns the body, or the data of the first server-sent event. */
async function bodyOf(response: Response): Promise<Buffer> {
  if (response.headers.get('content-type') !== 'text/event-stream') return Buffer.from(await response.arrayBuffer());
  let text = '';
  for await (const chunk of response.body!.pipeThrough(new TextDecoderStream())) {
    text += chunk;
    if (text.includes('\n\n')) break;
  }
  return Buffer.from(/^data: (.*)/.exec(text)?.[1] ?? '');
}

/** Sends a GET, or a POST if there is a body. Returns the checked answer. */
export async function described(url: string, sent?: Buffer | object) {
  const method = sent === undefined ? 'GET' : 'POST';
  // The paths of `synod console` begin with its token.
  const matched = matchRoute(routes, method, new URL(url).pathname.replace(/^\/token-[0-9a-f]+/, ''));
  if (!('route' in matched)) throw new Error(`${method} ${url} is not in openapi.json`);
  const { operationId, requestBody, responses } = paths[matched.route.path]![method.toLowerCase()]!;
  const headers = new Headers();
  const encode = (body: unknown) => (Buffer.isBuffer(body) ? body : Buffer.from(JSON.stringify(body)));
  const upload = sent === undefined ? null : encode(sent);
  if (upload !== null) {
    headers.set('content-type', upload === sent ? 'application/octet-stream' : 'application/json');
    check(`request to ${url}`, requestBody?.content, headers, upload);
  }
  const response = await fetch(url, { method, headers, body: upload });
  const { status } = response;
  const bytes = await bodyOf(response);
  const body = check(`${status} from ${url}`, responses[status]?.content, response.headers, bytes);
  if (status >= 400 && !responses[status]!.description.includes(`\`${body.error.code}\``))
    throw new Error(`${status} from ${url}: openapi.json does not list ${body.error.code} there`);
  if (status === 200) unseen.delete(`${method} ${matched.route.path}`);
  // e2e/own-ledger.test.ts gives these lines to the generated clients.
  if (process.env.SYNOD_ANSWERS && response.headers.get('content-type') === 'application/json')
    appendFileSync(process.env.SYNOD_ANSWERS, `${operationId} ${status} ${JSON.stringify(body)}\n`);
  return { status, body, bytes };
}
