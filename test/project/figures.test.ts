// Keeps the figures of the README true to the saved results, and checks the relay that imitates thin links.

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer } from 'node:net';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { drawResults } from '../../lab/bench/figures.ts';
import { limitMs, REGIONS, roundTripMs } from '../../lab/bench/harness/regions.ts';
import { relayTo, SHAPE, Uplink } from '../../lab/bench/harness/relay.ts';
import { SWEEPS } from '../../lab/bench/sweeps.ts';
import { testdir } from '../support/testdir.ts';

const read = (path: string) => readFileSync(projectPath(path), 'utf8');

for (const part of [...SWEEPS, 'distance'])
  t.test(`the figure of the part ${part} shows the saved results`, async (t) => {
    const saved = read(`docs/bench/${part}.json`);
    const directory = testdir(t, { [`${part}.json`]: saved });
    drawResults(directory);
    for (const file of [`${part}.svg`, `${part}.txt`])
      t.equal(
        read(`docs/bench/${file}`),
        readFileSync(join(directory, file), 'utf8'),
        `to redraw ${file}: npm run bench -- --draw --results docs/bench`,
      );
    t.match(read('README.md'), `(docs/bench/${part}.svg)`);
    // The page describes the machine of the sweeps, and quotes nothing of the other part.
    const quoted = part === 'distance' ? '(../bench/distance.txt)' : `revision ${JSON.parse(saved).revision}`;
    t.match(read('docs/explain/benchmarks.md'), quoted);
  });

t.test('the physical limit is the mean round trip to the nearest quorum', async (t) => {
  t.equal(limitMs(['Frankfurt', 'London', 'Paris', 'Singapore']), (18 + 18 + 12 + 167) / 4);
  for (const from of REGIONS)
    t.ok(
      REGIONS.every((to) => roundTripMs(from, to) === roundTripMs(to, from)),
      from,
    );
});

t.test('an uplink sends one burst at once, and queues the rest', async (t) => {
  const uplink = new Uplink(8);
  const queue = (bytes: number, nowMs: number) => Math.round(uplink.queue(bytes, nowMs));
  t.equal(queue(SHAPE.burstBytes, 0), 0);
  t.equal(queue(144_800, 0), 151, '100 frames of 1,514 bytes at 1 MB/s');
  t.equal(queue(0, 51), 100, 'later bytes wait behind them');
  t.equal(queue(SHAPE.burstBytes + 144_800, 60_000), 151, 'an idle minute earns only one burst');
});

t.test("the relay keeps a stream whole, and charges it to its sender's uplink", async (t) => {
  const sent = randomBytes(500_000);
  const server = createServer((socket) => socket.end(sent));
  t.teardown(() => server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const dialer = new Uplink(20);
  const listener = new Uplink(20);
  const byDialer = t.capture(dialer, 'queue', () => 0);
  const byListener = t.capture(listener, 'queue', listener.queue);
  const target = { host: '127.0.0.1', port: (server.address() as AddressInfo).port };
  t.ok(sent.equals(await buffer(connect(await relayTo(target, dialer, listener, 5)))));
  const charged = [byDialer, byListener].map((calls) => calls().reduce((sum, { args }) => sum + Number(args[0]), 0));
  t.strictSame(charged, [0, sent.length]);
});
