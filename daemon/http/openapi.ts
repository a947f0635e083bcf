// Builds the OpenAPI 3.1 document that GET /v1/openapi.json serves. No route is described a second time here. The
// operations come from the table in routes.ts, which also drives the router. The parameters, bodies and error codes
// come from parameters.ts, schemas.ts and problem.ts. So the document changes with the code.

import { z } from 'zod';
import { provisionalCodes } from '../gateway/finality.ts';
import { type ProblemCode, problems } from '../shared/problem-codes.ts';
import type { Route } from './exchange.ts';
import { isAboutChain } from './exchange.ts';
import { parameterLocation, type RouteParameter } from './parameters.ts';
import * as schemas from './schemas.ts';

/** The description of a route. */
export interface Operation extends Pick<Route, 'role' | 'method' | 'path' | 'isFeed'> {
  readonly id: string;
  readonly summary: string;
  readonly description?: string;
  readonly parameters?: readonly RouteParameter[];
  /** The schemas of the request's body, by content type. */
  readonly body?: Readonly<Record<string, z.core.$ZodType>>;
  /** The answer with status 200, and its content type if that is not JSON. */
  readonly answer: z.core.$ZodType;
  readonly type?: string;
  /** The meaning of status 202, whose answer has the same schema. */
  readonly accepted?: string;
  /** The codes beyond those of every route, and of every role. */
  readonly problems?: readonly ProblemCode[];
}

const ABOUT = [
  'A small JSON interface to one replica.',
  "You need not trust the replica: blocks and receipts carry a quorum's signatures, which `synod verify` checks offline.",
  'Hashes, keys and signatures are lower-case hex, and answers may gain fields.',
  'Every error is `{"error": {"code", "message", "field"?}}`; codes never change their meaning, messages may.',
  'An unknown Host is answered with 421 (`host-unknown`), and a page of another site with 403 (`origin-refused`).',
].join(' ');
const TOKEN =
  'From `synod node token create`, valid at one node. Each operation names its role. An open role needs none.';
const everyRoute: readonly ProblemCode[] = ['query-invalid', 'busy', 'damaged', 'internal'];
const everyRole: readonly ProblemCode[] = [
  'token-missing',
  'token-unknown',
  'role-missing',
  'role-not-served',
  ...provisionalCodes,
];
const location = { location: { description: 'Where the receipt will be.', schema: { type: 'string' } } };
const retryAfter = {
  'retry-after': {
    description: 'Seconds to wait before a retry.',
    schema: { type: 'integer', format: 'int64', minimum: 1 },
  },
};

const mapValues = <From, To>(record: Readonly<Record<string, From>>, map: (value: From) => To) =>
  Object.fromEntries(Object.entries(record).map(([key, value]) => [key, map(value)]));

const names = new Map<z.core.$ZodType, string>(
  Object.entries(schemas).map(([name, schema]) => [schema, name.replace(/^./, (first) => first.toUpperCase())]),
);
const schemaUri = (name: string) => `#/components/schemas/${name}`;

/** @param table the operations, by tag */
export function buildOpenapiDocument(table: Readonly<Record<string, readonly Operation[]>>) {
  const paths: Record<string, Record<string, ReturnType<typeof toOpenapiOperation>>> = {};
  for (const [tag, operations] of Object.entries(table))
    for (const each of operations)
      paths[each.path] = { ...paths[each.path], [each.method.toLowerCase()]: toOpenapiOperation(each, tag) };

  const license = { name: 'Apache-2.0', identifier: 'Apache-2.0' };
  return {
    openapi: '3.1.0',
    info: { title: 'synod HTTP API', version: '1', license, description: ABOUT },
    tags: Object.keys(table).map((name) => ({ name })),
    paths,
    components: {
      securitySchemes: { token: { type: 'http', scheme: 'bearer', description: TOKEN } },
      schemas: buildComponentSchemas(),
    },
  };
}

function buildComponentSchemas() {
  const registry = z.registry<{ id: string }>();
  for (const [schema, id] of names) registry.add(schema, { id });

  const converted = z.toJSONSchema(registry, {
    uri: schemaUri,
    io: 'input',
    override({ zodSchema, jsonSchema }) {
      // An answer may gain fields, even if this version's verifier is strict.
      if (jsonSchema.additionalProperties === false && zodSchema !== schemas.submission)
        delete jsonSchema.additionalProperties;
      if (jsonSchema.minimum === Number.MIN_SAFE_INTEGER) delete jsonSchema.minimum;
      // Without a format, generators choose 32 bits.
      const types = [jsonSchema.type].flat();
      if (types.includes('integer')) jsonSchema.format = 'int64';
      if (types.includes('number')) jsonSchema.format = 'double';
    },
  });

  return mapValues(converted.schemas, ({ $schema, $id, ...schema }) => schema);
}

function toOpenapiSchema(schema: z.core.$ZodType): object {
  const name = names.get(schema);
  if (name !== undefined) return { $ref: schemaUri(name) };
  const { $schema, ...inline } = z.toJSONSchema(schema);
  return inline;
}

function toOpenapiOperation(operation: Operation, tag: string) {
  const { id, role, path, summary, description, parameters = [], body, answer, type, accepted } = operation;
  const describeResponse = (
    schema: z.core.$ZodType,
    description = z.globalRegistry.get(schema)?.description ?? summary,
    type = 'application/json',
  ) => ({
    description,
    content: { [type]: { schema: toOpenapiSchema(schema) } },
  });

  const responses: Record<number, ReturnType<typeof describeResponse> & { headers?: object }> = {
    200: describeResponse(answer, undefined, type),
    ...(accepted && { 202: { ...describeResponse(answer, accepted), headers: location } }),
  };

  const own = [...(operation.problems ?? []), ...(isAboutChain(operation) ? (['recovery-missing'] as const) : [])];
  const codes = [...new Set([...(role === 'public' ? [] : everyRole), ...everyRoute, ...own])];
  for (const status of new Set(codes.map((code) => problems[code][0]))) {
    const lines = codes.flatMap((code) => (problems[code][0] === status ? `- \`${code}\`: ${problems[code][1]}` : []));
    const isTemporary = status === 429 || status === 503;
    responses[status] = {
      ...describeResponse(schemas.error, lines.join('\n')),
      ...(isTemporary && { headers: { ...retryAfter, ...(accepted && body && status === 503 && location) } }),
    };
  }

  return {
    operationId: id,
    security: role === 'public' ? [] : [{ token: [role] }, {}],
    tags: [tag],
    summary,
    description,
    parameters: parameters.map((parameter) => toOpenapiParameter(path, parameter)),
    requestBody: body && {
      required: true,
      content: mapValues(body, (schema) => ({ schema: toOpenapiSchema(schema) })),
    },
    responses,
  };
}

function toOpenapiParameter(path: string, parameter: RouteParameter) {
  const { name, about, min, max, fallback, choices, pattern } = parameter;
  const placement = parameterLocation(path, parameter);
  const schema =
    min === undefined
      ? { type: 'string', enum: choices, default: choices?.[0], pattern: pattern?.source }
      : { type: 'integer', format: 'int64', minimum: min, maximum: max, default: fallback };
  return { name, in: placement, required: placement === 'path', description: about, schema };
}
