// Generates docs/reference/http.md and docs/reference/openapi.json.

import type { Operation } from '../../daemon/http/openapi.ts';
import type { RouteParameter } from '../../daemon/http/parameters.ts';
import { openapiText, routeTable } from '../../daemon/http/routes.ts';
import { examplesOf } from './examples.ts';
import { code, formatJson, page, sentences, table } from './markdown.ts';

function valuesOf({ choices, min, max, fallback }: RouteParameter): string {
  if (choices !== undefined) return ` (${choices.map(code).join(' or ')})`;
  if (max !== undefined) return ` (${min} to ${max}, default ${fallback})`;
  return '';
}

const operations: readonly Operation[] = Object.values(routeTable).flat();
const titleOf = ({ method, path }: Operation) => code(`${method} ${path}`);

/** Returns one row for each parameter, with the routes that take it. */
function parameterRows(): string[][] {
  const users = new Map<RouteParameter, string[]>();
  for (const { path, parameters = [] } of operations)
    for (const each of parameters) users.set(each, [...(users.get(each) ?? []), path.split('/')[2]!]);
  return [...users].map(([each, paths]) => [paths.join(', '), code(each.name) + valuesOf(each), each.about]);
}

export const httpPage = (): string =>
  page('HTTP API', '`daemon/http/routes.ts` and `test/references/examples.ts`', [
    sentences(
      'This page lists the routes and their parameters, and then shows [examples](#examples) with `curl`. ' +
        'The file [openapi.json](openapi.json) has the fields and error codes of each route, ' +
        'and every node serves it at `/v1/openapi.json`. ' +
        'Hashes, keys and signatures are lower-case hex. ' +
        'An error is `{"error": {"code", "message", "field"?}}`, with a [stable code](errors.md#http). ' +
        'An error of a submission also has `mayBeOrdered` and `retryable`. ' +
        'If a node is new, restored, behind or cut off, it answers 503 instead of a refusal that may not last. ' +
        'The message then quotes that refusal. ' +
        'A role may need a [token](../manual/tokens.md); `public` never does.',
    ),
    '## Answers to a submission',
    'A 2xx means that the requested `wait` was met.\nA node that stops or leaves gives these answers too, before it closes its port.',
    table(
      ['answer', 'the transactions are'],
      [
        ['200', 'ordered, and with `wait=outcome` the answer proves the outcome of each one, also of a repeat'],
        ['202, only with `wait=accepted`', 'taken, and may be ordered; [ask at `location`](#submit-without-waiting)'],
        ['503 `undecided`', 'passed on, and may be ordered; ask at `error.location` in the same way'],
        ['503 `outcome-pending`', 'ordered, but their outcomes are not proved yet; ask at `/v1/outcomes/{hash}`'],
        [
          '501 `outcome-missing`',
          'ordered, but some have no outcome, such as forged or expired ones; `unproven` has their reasons, and the answer proves the others',
        ],
        ['an error with `"mayBeOrdered": false`', 'not ordered by this request, and never will be'],
        ['another error, or no answer', 'perhaps ordered'],
      ],
    ),
    'No node filters repeats, so the header `Idempotency-Key` is refused: [your ledger applies each id once](../manual/own-ledger.md#deduplication-send-twice-apply-once).',
    '## Routes',
    table(
      ['route', 'role', 'answer'],
      operations.map((each) => [titleOf(each), each.role, `${each.summary} ${each.description ?? ''}`.trim()]),
    ),
    '## Parameters',
    'Of several words, the first is the default.\nAn unknown parameter is an error.',
    table(['route', 'parameter', 'meaning'], parameterRows()),
    '## Examples',
    sentences(
      'The answers below were recorded from real networks of four replicas, and a test repeats every command. ' +
        'Your hashes, keys and times will differ. ' +
        '`$API` is the address of the HTTP API of any node, as `synod init` and `synod dev` print it. ' +
        "If the node asks for a token, add `-H 'Authorization: Bearer TOKEN'`. " +
        'JSON is indented here for reading.',
    ),
    ...examplesOf('http'),
  ]);

/** Returns the OpenAPI document that every node serves, with line breaks. */
export const openapiFile = (): string => `${formatJson(JSON.parse(openapiText()))}\n`;
