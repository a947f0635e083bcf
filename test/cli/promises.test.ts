// Every command and route that changes or proves something says what its success promises. A new one fails here until
// it has its sentence, or is listed as one that only shows something.

import type { CommandUnknownOpts } from 'commander';
import t from 'tap';
import { buildProgram } from '../../cli/program.ts';
import type { Operation } from '../../daemon/http/openapi.ts';
import { routeTable } from '../../daemon/http/routes.ts';

const PROMISE = /^On success, /;

/** These commands only show something, or run until they are stopped. */
const COMMANDS_WITHOUT_PROMISE = [
  ...['demo', 'dev', 'start', 'console', 'app serve', 'completion'],
  ...['status', 'why', 'doctor', 'node replay', 'keys show', 'genesis show'],
  ...['node token list', 'node party list', 'change list', 'grant list'],
];

/** The answers of these routes are only a node's claims, or parts that a verifier must complete. */
const ROUTES_WITHOUT_PROMISE = [
  ...['/v1/blocks', '/v1/log/tile/{path}', '/v1/grants', '/v1/evidence', '/v1/query/{path}', '/v1/results/{height}'],
  ...['/v1/status', '/v1/why', '/v1/health-status', '/v1/incidents', '/v1/explain/{subject}', '/v1/events'],
  ...['/v1/genesis', '/v1/openapi.json', '/healthz', '/readyz', '/metrics'],
];

function listWithoutPromise(command: CommandUnknownOpts, path: readonly string[] = []): string[] {
  if (command.commands.length > 0)
    return command.commands.flatMap((each) => listWithoutPromise(each, [...path, each.name()]));
  return PROMISE.test(command.description()) ? [] : [path.join(' ')];
}

t.test("a command's help opens with the promise of its success", async (t) => {
  t.strictSame(listWithoutPromise(await buildProgram()).sort(), COMMANDS_WITHOUT_PROMISE.toSorted());
});

t.test("a route's description opens with the promise of its success", async (t) => {
  const operations: readonly Operation[] = Object.values(routeTable).flat();
  const without = operations.filter(({ description = '' }) => !PROMISE.test(description));
  t.strictSame(without.map(({ path }) => path).sort(), ROUTES_WITHOUT_PROMISE.toSorted());
});
