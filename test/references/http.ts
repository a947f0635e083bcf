// Generates docs/reference/http.md.

import type { Operation } from '../../daemon/http/openapi.ts';
import type { RouteParameter } from '../../daemon/http/parameters.ts';
import { routeTable } from '../../daemon/http/routes.ts';
import { code, page, sentences, table } from './markdown.ts';

function valuesOf({ choices, min, max, fallback, isHeader }: RouteParameter): string {
  if (choices !== undefined) return ` (${choices.map(code).join(' or ')})`;
  if (max !== undefined) return ` (${min} to ${max}, default ${fallback})`;
  return isHeader ? ' (header)' : '';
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
  page('HTTP API', '`daemon/http/routes.ts`', [
    sentences(
      'Every node serves `/v1/openapi.json`, with the fields and error codes of each route. ' +
        'Hashes, keys and signatures are lower-case hex. ' +
        'An error is `{"error": {"code", "message", "field"?}}`, with a [stable code](errors.md#http). ' +
        'A role may need a [token](../how-to/tokens.md); `public` never does.',
    ),
    '## Routes',
    table(
      ['route', 'role', 'answer'],
      operations.map((each) => [titleOf(each), each.role, `${each.summary} ${each.description ?? ''}`.trim()]),
    ),
    '## Parameters',
    'Of several words, the first is the default.\nAn unknown parameter is an error.',
    table(['route', 'parameter', 'meaning'], parameterRows()),
  ]);
