// This build keeps the signed layouts and the proofs of every release, and the documented API of the previous one.
// A failure here breaks somebody's network or program: change the code, and never the fixture.
// If users gain by a change of the API, name the thing in backticks in the changelog's first section, with its upgrade
// step.
// Suite: long, every Node.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { type ClientError, verifyProof } from '../../client/index.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import type { ProofVectors } from '../references/proof-vectors.ts';
import { testdir } from '../support/testdir.ts';
import { recordOf, releases } from './releases.ts';
import { typesOf } from './sdk-types.ts';
import { breaksOf, omitAnnounced, surfaceOf } from './surface.ts';

t.setTimeout(0);

const surface = await surfaceOf(testdir(t));
const bytesOf = (hex: string) => Buffer.from(hex, 'hex');

const apiOf = ({ http, config, sdk }: typeof surface) => ({ http, config, sdk });
const layoutsOf = ({ tags, frames, abci }: typeof surface) => ({ tags, frames, abci });

const [, newestChanges = ''] = readFileSync(projectPath('CHANGELOG.md'), 'utf8').split(/^## /m);
/** The changelog's first section may belong to a release that is recorded already. */
const previous = releases().findLast((release) => !newestChanges.startsWith(release))!;

t.test(`/v1, the config and the SDK are those of ${previous}, except for what the changelog names`, async (t) => {
  const breaks = breaksOf(apiOf(recordOf(previous, 'surface')), apiOf(surface));
  t.strictSame(
    omitAnnounced(breaks, newestChanges).map((place) => place.join(' > ')),
    [],
  );
});

for (const release of releases()) {
  t.test(`the signed layouts and the rules of ABCI are those of ${release}`, async (t) => {
    t.strictSame(breaksOf(layoutsOf(recordOf(release, 'surface')), layoutsOf(surface)), []);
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

t.test('a change is accepted only if the changelog names the changed thing itself', async (t) => {
  const old = { service: { users: { type: 'array' }, code: { enum: ['idle', 'lost'] }, ms: { default: 1 } } };
  const now = { service: { code: { enum: ['idle'] }, ms: { default: 2 } } };
  const countUnannounced = (text: string) => omitAnnounced(breaksOf(old, now), text).length;

  t.equal(countUnannounced('`service.users` and `lost` are gone, and `ms` is 2.'), 0);
  t.equal(countUnannounced('`service` has no users, and `code` is never lost; `ms` has a new `default`.'), 2);
});
