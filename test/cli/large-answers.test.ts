// Large answers of an HTTP API: junk costs its reader little memory, and a true history still arrives (WIRE-54).
// long-history.test.ts has the full sizes.
// Suite: wide.

import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import t, { type Test } from 'tap';
import { fetchCertifiedAnswer, fetchEpochProofs } from '../../client/ledger/ask-node.ts';
import { encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { History } from '../references/proof-vectors.ts';
import { EpochWorld, set } from '../support/core/epoch-world.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const MIB = 1 << 20;
const by = ['a', 'b', 'c'];

type Body = Iterable<Bytes | string>;

/** Returns the URL of a server that answers with status 200 and this body. */
async function serve(test: Test, answer: (url: URL, request: IncomingMessage) => Body | Promise<Body>) {
  const server = createServer(async (request, response) => {
    const body = await answer(new URL(request.url ?? '', 'http://node'), request);
    Readable.from(body, { highWaterMark: 1 }).pipe(response);
  }).listen(0, '127.0.0.1');
  test.teardown(() => void server.close().closeAllConnections());
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

const json = (value: object): Body => [JSON.stringify(value)];

/** Makes bodies of zeros, and counts the MiB that were taken. Socket buffers take a few more than the reader. */
class Junk {
  sentMib = 0;

  *body(mib = Number.POSITIVE_INFINITY): Body {
    const chunk = new Uint8Array(MIB);
    for (let count = 0; count < mib; count++) {
      this.sentMib += 1;
      yield chunk;
    }
  }
}

/** Runs a command in a folder that has the world's `genesis.json`. */
function runIn(test: Test, { document }: EpochWorld, line: string) {
  const cwd = testdir(test);
  writeFileSync(join(cwd, 'genesis.json'), document);
  return synod([...line.split(' '), '--timeout', '200s'], { cwd });
}

/** Runs `synod audit evidence` against a replica that lists this many files. */
async function auditEvidence(test: Test, files: number, file: () => Body) {
  const evidence = Array.from({ length: files }, (_, index) => ({ id: `${index}` }));
  const url = await serve(test, ({ pathname }) =>
    pathname.startsWith('/v1/evidence/') ? file() : json({ evidence, newViews: [] }),
  );
  return await runIn(test, new EpochWorld(), `audit evidence --network genesis.json --replica ${url}`);
}

t.test('WIRE-54: an evidence file of junk is given up after 16 MiB', async (t) => {
  const junk = new Junk();
  const { code, stderr } = await auditEvidence(t, 1, () => junk.body());
  t.equal(code, 4, 'the file may have been evidence');
  t.ok(junk.sentMib < 48, `${junk.sentMib} MiB`);
  t.match(stderr, /left out a file: it is late or too large/);
});

t.test('WIRE-54: a replica is not asked for more bytes of evidence than an honest one keeps', async (t) => {
  const junk = new Junk();
  const { stderr } = await auditEvidence(t, 8, () => junk.body(12));
  t.equal(junk.sentMib, 36, 'four members allow about 32 MiB');
  t.match(stderr, /left out 5 files/);
});

t.test('WIRE-54: a replica is not asked for more files of evidence than an honest one keeps', async (t) => {
  const junk = new Junk();
  const { stderr } = await auditEvidence(t, 200, () => junk.body(0));
  t.match(stderr, /left out 68 files/, 'four members allow 64 + 4 * 17');
});

for (const route of ['status', 'epochs', 'transactions'])
  t.test(`WIRE-54: the probe gives up junk at /v1/${route} early`, async (t) => {
    const junk = new Junk();
    const url = await serve(t, ({ pathname }) =>
      pathname === `/v1/${route}` ? junk.body() : json({ ready: true, height: 1, epoch: 1_000 }),
    );
    const run = await runIn(t, new EpochWorld(), `node probe genesis.json --url ${url}`);
    t.match(run, { code: 1, stderr: /probe-failed/ });
    t.ok(junk.sentMib > 0 && junk.sentMib < 48, `${junk.sentMib} MiB`);
  });

t.test('WIRE-54: the probe fetches a long history as a file, and then asks for a receipt without it', async (t) => {
  const history = new History();
  const { world } = history;
  for (let epoch = 0; epoch < 50; epoch++) world.end({ changes: [set('blockBytesMax', 400_000 + epoch)], by });

  let known = 0;
  let swapped: string | undefined;
  const url = await serve(t, async ({ pathname, searchParams }, request) => {
    if (pathname === '/v1/status') return json({ ready: true, height: world.height, epoch: 50 });
    if (pathname === '/v1/epochs') return [encodeEpochsFile(world.genesis.chainId, world.links)];

    history.decide(swapped ?? (await buffer(request)));
    known = Number(searchParams.get('epoch'));
    const epochs = world.links.slice(known).map(toHex);
    return json({ proof: { receipts: [history.receipt(world.height, 0, epochs.length > 0 ? { epochs } : {})] } });
  });

  const probe = () => runIn(t, world, `node probe genesis.json --url ${url}`);
  t.match(await probe(), { code: 0, stderr: /^$/ });
  t.equal(known, 50);

  swapped = 'another transaction';
  t.match(await probe(), { code: 1, stderr: /proof-invalid/ });
});

t.test('WIRE-54: if an answer with all epoch proofs is too large, the SDK fetches the file of epochs', async (t) => {
  const world = new EpochWorld();
  world.end({ changes: [set('heartbeatMs', 77)], by });
  const url = await serve(t, ({ pathname, searchParams }) => {
    if (pathname === '/v1/epochs') return [encodeEpochsFile(world.genesis.chainId, world.links)];
    return searchParams.get('epoch') === '1' ? json({ refused: 'answered' }) : new Junk().body();
  });
  const newChain = () => new EpochChain({ genesis: world.genesis, crypto: native });
  const { signal } = new AbortController();

  const epochs = newChain();
  await fetchEpochProofs({ url }, epochs, signal);
  t.equal(epochs.last.epoch, 1);

  const question = { path: 'count', data: new Uint8Array(0), height: 0 };
  t.same(await fetchCertifiedAnswer({ url }, question, newChain(), signal), { refused: 'answered' });
});
