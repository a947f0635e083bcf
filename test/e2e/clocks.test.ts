// The clocks of real replicas are an hour ahead and are then corrected. A rolling restart follows, and ordering must
// never stop. A preload shifts `Date.now` in each process by the offset in a file. No assertion depends on timing.
// Suite: long, 15 s.

import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import t from 'tap';
import { freePortRange } from '../../cli/shared/ports.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { Program } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const PRELOAD = `
import { readFileSync } from 'node:fs';
const real = Date.now;
let [aheadMs, readAt] = [0, Number.NEGATIVE_INFINITY];
Date.now = () => {
  if (performance.now() - readAt > 100) [aheadMs, readAt] = [Number(readFileSync(process.env.AHEAD_FILE, 'utf8')), performance.now()];
  return real() + aheadMs;
};
`;

t.test('[BLK-4] clocks that were an hour ahead are corrected, then a rolling restart', async (t) => {
  const dir = testdir(t, { 'ahead.mjs': PRELOAD });
  const net = new EpochNet(t, dir);
  const names = ['node-0', 'node-1', 'node-2', 'node-3'];
  const file = join(dir, 'ahead');
  const setClocks = (aheadMs: number) => {
    // Never half written.
    writeFileSync(`${file}.new`, String(aheadMs));
    renameSync(`${file}.new`, file);
  };
  const env = { NODE_OPTIONS: `--import ${pathToFileURL(join(dir, 'ahead.mjs'))}`, AHEAD_FILE: file };
  const start = (name: string) =>
    net.nodes.set(name, new Program(['start', join('net', name, 'config.json')], { cwd: dir, env }));
  const allReady = () =>
    eventually('all are ready', async () => {
      const all = await Promise.all(names.map(net.status));
      return all.every((status) => status?.ready === true && status.peers.every(({ connected }) => connected));
    });
  const order = (what: string) => net.ok('submit', '--network', 'net', what);

  setClocks(3_600_000);
  const port = await freePortRange('127.0.0.1', 8);
  await net.ok('init', 'net', '--unencrypted', '--base-port', String(port), '--param', 'viewTimeoutMs=5000');
  for (const name of names) start(name);
  await allReady();
  await order('an hour ahead');
  setClocks(0);
  await order('put right');
  for (const name of names) {
    await net.stop(name);
    start(name);
    await allReady();
  }
  await order('started again');
  await eventually('it says so, and blames no clock', async () => {
    const { stdout } = await net.synod('why', '--network', 'net');
    return /the chain is \d+ min ahead of the clocks, and goes on/.test(stdout) && !/clock-off/.test(stdout);
  });
  await eventually('the metrics show a chain that is an hour ahead, and a right clock', async () => {
    const metrics = await (await fetch(`${net.api('node-0')}/metrics`)).text();
    return (
      /^synod_chain_ahead_seconds 3\d\d\d/m.test(metrics) && /^synod_clock_offset_seconds -?[01](\.|$)/m.test(metrics)
    );
  });
});
