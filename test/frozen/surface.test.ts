// This build keeps the API, the layouts and the proofs of every release. A failure here breaks somebody's network:
// change the code, and never the fixture.

import t from 'tap';
import { type ClientError, verifyProof } from '../../client/index.ts';
import type { ProofVectors } from '../references/proof-vectors.ts';
import { testdir } from '../support/testdir.ts';
import { recordOf, releases } from './releases.ts';
import { breaksOf, surfaceOf } from './surface.ts';

t.setTimeout(0);

const surface = await surfaceOf(testdir(t));
const bytesOf = (hex: string) => Buffer.from(hex, 'hex');

for (const release of releases()) {
  t.test(`/v1, the config, the SDK, the layouts and the rules of ABCI are those of ${release}`, async (t) => {
    t.strictSame(breaksOf(recordOf(release, 'surface'), surface), []);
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

t.test('the record has the public methods, and no internal one', async (t) => {
  t.ok(surface.sdk['.']!.includes('Client.head'));
  t.notOk(surface.sdk['.']!.includes('Client.nodes'));
});

t.test('a planted change is found, and an addition is allowed', async (t) => {
  const breaks = (from: string, to: string) =>
    breaksOf(surface, JSON.parse(JSON.stringify(surface).replace(from, to))).length > 0;
  for (const name of [
    '/v1/deliver',
    '"mayBeOrdered',
    '"integer',
    '"retainMiB',
    '"Client.submit',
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
