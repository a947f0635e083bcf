// A caller that browses every route of the HTTP API, and makes every mistake that needs no particular node.

import { positionFormatter } from '../../client/position.ts';
import { routeTable } from '../../daemon/http/routes.ts';
import * as fixture from './wire/fixtures.ts';

const ABSENT_HASH = 'ab'.repeat(32);
const FOREIGN_POSITION = positionFormatter(fixture.block([], { height: 1 }))(0);
/** Each takes the place of a path's parameter. */
const PARAMETERS = ['0', '1', '999999999', ABSENT_HASH, FOREIGN_POSITION, 'junk', '%ff'];
const QUESTIONS = [
  'deliver?after=junk',
  'deliver?from=999999999&timeout=0',
  'blocks?from=999999999',
  `bundles/${ABSENT_HASH}?below=999999999`,
  `bundles/${ABSENT_HASH}?above=0&expiresAt=1`,
];

const BYTES = { 'content-type': 'application/octet-stream' };
const JSON_TEXT = { 'content-type': 'application/json' };
const SUBMISSIONS: readonly (readonly [query: string, headers: Record<string, string>, body: string])[] = [
  ['', BYTES, ''],
  ['', BYTES, 'x'.repeat(1 << 20)],
  ['', JSON_TEXT, '{'],
  ['', JSON_TEXT, '{"transactions":7}'],
  ['', { 'content-type': 'image/png' }, 'x'],
  ['', { ...BYTES, 'content-encoding': 'gzip' }, 'x'],
  ['', { ...BYTES, 'idempotency-key': '1' }, 'x'],
  ['?wait=ever', BYTES, 'x'],
  ['?wait=outcome', BYTES, 'x'],
];

/** Makes all those requests at a node without an application. Returns the codes of the errors. */
export async function browseAndErr(api: string, token?: string): Promise<Set<string>> {
  const codes = new Set<string>();
  const ask = async (path: string, init: { method?: string; headers?: object; body?: string } = {}) => {
    const headers = { ...init.headers, ...(token && { authorization: `Bearer ${token}` }) };
    const answer = await fetch(api + path, { ...init, headers });
    const text = await answer.text();
    if (!answer.ok) codes.add(JSON.parse(text).error.code);
  };

  // The first two routes would wait, and a page of the log is no mistake.
  const isBrowsed = ({ path }: { path: string }) => !['/v1/events', '/v1/health-status', '/v1/deliver'].includes(path);
  for (const { path } of Object.values(routeTable).flat().filter(isBrowsed)) {
    const paths = new Set(PARAMETERS.map((value) => path.replace(/{\w+}/, value)));
    for (const each of [...paths, `${[...paths][0]}?colour=red`]) await ask(each);
  }
  for (const question of QUESTIONS) await ask(`/v1/${question}`);
  for (const [query, headers, body] of SUBMISSIONS)
    await ask(`/v1/transactions${query}`, { method: 'POST', headers, body });
  return codes;
}
