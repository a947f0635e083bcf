// This build keeps the API, the layouts and the proofs of every release. A failure here breaks somebody's network:
// change the code, and never the fixture.
// Suite: long, every Node.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { type ClientError, verifyProof } from '../../client/index.ts';
import { configJsonSchema, WITHDRAWN_SETTINGS } from '../../daemon/config.ts';
import { version } from '../../daemon/process/version.ts';
import { rowsOf } from '../references/config.ts';
import type { ProofVectors } from '../references/proof-vectors.ts';
import { testdir } from '../support/testdir.ts';
import { splitExperimental } from './experimental.ts';
import { experimentalIn, recordOf, releases } from './releases.ts';
import { typesOf } from './sdk-types.ts';
import { breaksOf, surfaceOf } from './surface.ts';

t.setTimeout(0);

const { frozen: surface, experimental } = await surfaceOf(testdir(t));
const bytesOf = (hex: string) => Buffer.from(hex, 'hex');

/** The fields and codes of the vote on users, by a name that stands beside them in a schema's object or list. */
const REMOVED_BESIDE: Record<string, readonly string[]> = {
  usualMs: ['users', 'unserved', 'habits'],
  writeMs: ['answer', 'readers'],
  part: ['answer'],
  widen: ['answer', 'spread'],
  throttled: ['readers-wait'],
};

function omitRemovedNames(_: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value;

  const names: unknown[] = Array.isArray(value) ? value : Object.keys(value);
  const removed = Object.entries(REMOVED_BESIDE).flatMap(([beside, gone]) => (names.includes(beside) ? gone : []));
  if (Array.isArray(value)) return value.filter((name) => !removed.includes(name));
  return Object.fromEntries(Object.entries(value).filter(([name]) => !removed.includes(name)));
}

/** Returns a release's record with the changes that the changelog names: those, a safer default, and keys in capitals. */
function withAnnouncedChanges(record: { readonly config: unknown; readonly http: unknown }): unknown {
  const config = JSON.parse(JSON.stringify(record.config).replaceAll('^[0-9a-f]{64}$', '^[0-9a-fA-F]{64}$'));
  config.properties.retainBlocks.default = 'all';
  return { ...record, config, http: JSON.parse(JSON.stringify(record.http), omitRemovedNames) };
}

for (const release of releases()) {
  t.test(`/v1, the config, the SDK, the layouts and the rules of ABCI are those of ${release}`, async (t) => {
    t.strictSame(breaksOf(withAnnouncedChanges(recordOf(release, 'surface')), surface), []);
  });

  t.test(`the proofs of ${release} have the same verdicts`, async (t) => {
    const { histories, cases } = recordOf<ProofVectors>(release, 'proofs');
    const reasonOf = (error: ClientError) => ({ reason: error.details.reason ?? error.code });
    for (const { name, history, proof, facts, reason } of cases) {
      const { genesis, epochs, recoveries } = histories[history]!;
      const known = { epochs: epochs.map(bytesOf), recoveries: recoveries.map(bytesOf) };
      t.has(
        await verifyProof(JSON.stringify(proof), Buffer.from(genesis), known).catch(reasonOf),
        facts ?? { reason },
        name,
      );
    }
  });
}

t.test('nothing is experimental in two releases', async (t) => {
  // Until the version rises, a mark of the last release may stay.
  const [own = ''] = version().split(/[-+]/);
  const older = releases()
    .filter((release) => !release.startsWith(own))
    .flatMap(experimentalIn);
  t.strictSame(
    experimental.filter((path) => older.includes(path)),
    [],
    'remove the mark, or withdraw the thing',
  );
});

t.test('a setting that was experimental still exists, or is listed as withdrawn', async (t) => {
  const known = [...rowsOf(configJsonSchema()).map(([name]) => name!.slice(1, -1)), ...WITHDRAWN_SETTINGS];
  const settings = releases()
    .flatMap(experimentalIn)
    .flatMap((path) => /^config\.(.*)/.exec(path)?.[1] ?? []);
  t.strictSame(
    settings.filter((name) => !known.includes(name)),
    [],
  );
});

t.test('the record leaves out what is experimental, and a frozen thing cannot get the mark', async (t) => {
  t.notMatch(JSON.stringify(surface), 'x-stability');

  const mark = '"x-stability":"experimental",';
  for (const [start, path] of [
    ['"retainMiB":{', 'config.retainMiB'],
    ['"mayBeOrdered":{', 'http.components.schemas.Error.error.mayBeOrdered'],
    ['"/v1/deliver":{"get":{', 'http.paths./v1/deliver.get'],
    ['"name":"wait",', 'http.paths./v1/transactions.post.parameters.wait'],
  ] as const) {
    const marked = splitExperimental(JSON.parse(JSON.stringify(surface).replace(start, start + mark)));
    t.strictSame(marked.experimental, [path]);
    t.not(breaksOf(surface, marked.frozen).length, 0, path);
  }
});

const LIBRARY = `
type Height = number & { readonly brand: 'height' };
interface Found { readonly height: Height; readonly code: 'early' | 'late'; readonly next: Found[] }
export class Store {
  /** @internal */
  constructor(secret: string) {}
  static open(options: { path: string; size?: number }): Store { return new Store(''); }
  async find(key: string): Promise<Found> { throw new Error(); }
  /** @internal */
  compact(): void {}
}`;

t.test("a change of the SDK's types is found if it breaks a user's program", async (t) => {
  const changes = [
    ['class Store', 'class Other', true],
    ['static open', 'static create', true],
    ['async find', 'async seek', true],
    ['readonly height', 'readonly level', true],
    ['number &', 'bigint &', true],
    ["'late'", "'last'", true],
    ['size?', 'size', true],
    ['path: string', 'path: string; mode: number', true],
    ['key: string', 'key: string, limit: number', true],
    ['key: string', 'name: string | number, limit = 1', false],
    ['path: string', 'path: string; mode?: number', false],
    ["'late'", "'late' | 'lost'; readonly time: number", false],
    ['Found', 'Entry', false],
    ['compact', 'shrink', false],
    ['export class', '/** @experimental */\nexport class', true],
    ['  async find', '  /** @experimental */\n  async find', true],
    ['secret: string', 'secret: unknown, more: number', false],
  ] as const;
  const folder = testdir(t);
  const entries = [LIBRARY, ...changes.map(([from, to]) => LIBRARY.replaceAll(from, to))].map((text, at) => {
    const file = join(folder, `${at}.mts`);
    writeFileSync(file, text);
    return [at, file];
  });
  const [old, ...changed] = Object.values(typesOf(Object.fromEntries(entries)));
  for (const [at, [from, to, breaks]] of changes.entries())
    t.equal(breaksOf(old, changed[at]).length > 0, breaks, `${from} becomes ${to}`);
});

t.test('a planted change is found, and an addition is allowed', async (t) => {
  const breaks = (from: string, to: string) =>
    breaksOf(surface, JSON.parse(JSON.stringify(surface).replace(from, to))).length > 0;
  for (const name of [
    '/v1/deliver',
    '"mayBeOrdered',
    '"integer',
    '"retainMiB',
    '"submitBundle',
    '"OrderedBlock',
    'v1:pass',
    '"commit ',
    'not-proposable',
  ])
    t.ok(breaks(name, `${name}2`), name);
  t.ok(breaks('"required":[', '"required":["more",'));
  t.ok(breaks('"parameters":[', '"parameters":[{"name":"more","required":true},'));
  t.notOk(breaks('"properties":{', '"properties":{"more":{},'));
});
