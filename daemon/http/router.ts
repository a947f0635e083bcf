// Finds the route for a request's method and URL, by comparing the path with each route segment by segment. A segment
// in braces, such as `{height}`, matches any text. A final `{path}` takes all remaining segments.
//
// The router neither decodes nor validates these values: the handlers do. If the path exists with another method, the
// answer is 405 and names the allowed methods.

import type { Route } from './exchange.ts';
import { httpProblem, type Problem } from './problem.ts';

export type RouteMatch<Result> =
  | { readonly route: Route<Result>; readonly path: ReadonlyMap<string, string>; readonly search: string }
  | { readonly problem: Problem /** The allowed methods, if the path exists. */; readonly allow: string | null };

/** The question for a page of a list may hold two keys of the greatest length, in hex. */
const urlCharsMax = 7_168;
const NO_PARAMETERS: ReadonlyMap<string, string> = new Map();

export function matchRoute<Result>(routes: readonly Route<Result>[], method: string, url: string): RouteMatch<Result> {
  if (url.length > urlCharsMax)
    return { problem: httpProblem('path-invalid', `a URL has at most ${urlCharsMax} characters`), allow: null };

  const mark = url.indexOf('?');
  const path = mark < 0 ? url : url.slice(0, mark);
  const search = mark < 0 ? '' : url.slice(mark + 1);

  const allowed: string[] = [];
  for (const route of routes) {
    const pathParameters = matchPathPattern(route.path, path);
    if (pathParameters === undefined) continue;

    // HEAD is GET without the response body.
    if (method === route.method || (method === 'HEAD' && route.method === 'GET'))
      return { route, path: pathParameters, search };
    allowed.push(...(route.method === 'GET' ? ['GET', 'HEAD'] : [route.method]));
  }

  if (allowed.length === 0) return { problem: httpProblem('not-found'), allow: null };
  const allow = allowed.join(', ');
  return { problem: httpProblem('method-not-allowed', `allowed here: ${allow}`), allow };
}

function matchPathPattern(pattern: string, path: string): ReadonlyMap<string, string> | undefined {
  const firstBrace = pattern.indexOf('{');
  if (firstBrace < 0) return pattern === path ? NO_PARAMETERS : undefined;
  if (!path.startsWith(pattern.slice(0, firstBrace))) return undefined;

  const names = pattern.split('/');
  const values = path.split('/');
  // `{path}` takes all remaining segments.
  if (names.at(-1) === '{path}' && values.length > names.length) values.push(values.splice(names.length - 1).join('/'));
  if (names.length !== values.length) return undefined;

  const pathParameters = new Map<string, string>();
  for (const [index, name] of names.entries()) {
    const value = values[index] ?? '';
    if (name.startsWith('{')) pathParameters.set(name.slice(1, -1), value);
    else if (name !== value) return undefined;
  }
  return pathParameters;
}
