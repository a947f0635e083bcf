// Real nodes whose clocks are wrong by an hour: first all of them, and then one member and an observer.
// No assertion depends on timing.
// Suite: wide.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { findFreePortRange } from '../../cli/shared/ports.ts';
import { LedgerClient, UserKey } from '../../client/index.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { ShiftedClock } from '../support/hosts/shifted-clock.ts';
import { Program } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

t.test('[BLK-4] clocks that were an hour ahead are corrected, then a rolling restart', async (t) => {
  const dir = testdir(t);
  const net = new EpochNet(t, dir);
  const names = ['node-0', 'node-1', 'node-2', 'node-3'];
  const clocks = new ShiftedClock(dir);
  const { env } = clocks;
  const start = (name: string) =>
    net.nodes.set(name, new Program(['start', join('net', name, 'config.json')], { cwd: dir, env }));
  const allReady = () =>
    eventually('all are ready', async () => {
      const all = await Promise.all(names.map(net.status));
      return all.every((status) => status?.ready === true && status.peers.every(({ connected }) => connected));
    });
  const order = (what: string) => net.ok('submit', '--network', 'net', what);

  clocks.setAhead(3_600_000);
  const port = await findFreePortRange('127.0.0.1', 8);
  await net.ok('init', 'net', '--unencrypted', '--base-port', String(port), '--param', 'viewTimeoutMs=5000');
  for (const name of names) start(name);
  await allReady();
  await order('an hour ahead');
  clocks.setAhead(0);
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

const ALARMS = `
import { Ledger } from 'synod/ledger';
export default class extends Ledger {
  apply({ body }, { time }) {
    this.schedule(body.name, time + body.ms);
  }
  timer() {
    console.error('a timer has fired');
  }
}`;

t.test('[BLK-9] [BLK-11] a wrong clock at a member or an observer fails no user, and makes no block', async (t) => {
  const dir = testdir(t, { 'alarms.mjs': ALARMS });
  const net = new EpochNet(t, dir);
  const names = ['node-0', 'node-1', 'node-2', 'node-3'];
  const app = ['--app', 'alarms.mjs'];
  await net.ok('init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=5000', ...app);
  for (const name of names.slice(1)) net.start(name, ...app);
  await net.observer('watcher', { peers: { ...net.config('node-0').peers, ...net.config('node-1').peers } });
  const genesis = readFileSync(join(dir, 'net/genesis.json'));
  const user = new UserKey(new Uint8Array(32).fill(1));
  const wrong = { 'node-0': app, watcher: ['--observe', ...app] };
  const heightOf = async () => (await eventually('a status', () => net.status('node-1'))).height;

  const wrongClock = new ShiftedClock(dir);
  const { env } = wrongClock;
  for (const [clock, aheadMs] of Object.entries({ slow: -3_600_000, fast: 3_600_000 })) {
    await net.kill(Object.keys(wrong));
    wrongClock.setAhead(aheadMs);
    for (const [name, more] of Object.entries(wrong))
      net.nodes.set(name, new Program(['start', join('net', name, 'config.json'), ...more], { cwd: dir, env }));
    await net.inEpoch(0, names);
    await net.isClose('watcher', 'node-1');
    for (const name of Object.keys(wrong)) {
      await eventually(`${name} has the quorum's time`, async () => {
        const { time } = Object(await (await fetch(`${net.api(name)}/v1/grants`)).json());
        return Math.abs(time - Date.now()) < 600_000;
      });
      const sender = new LedgerClient({ genesis, url: net.api(name), timeoutMs: 180_000 }).as(user);
      t.match(await sender.send({ name, ms: 1_800_000 }), { status: 'applied' }, `${name} is ${clock}`);
    }
  }

  // By the fast clocks, all timers are overdue. The blocks before the next timer's time would be their ticks.
  const ledger = new LedgerClient({ genesis, url: net.api('node-1'), timeoutMs: 180_000 });
  await ledger.as(user).send({ name: 'soon', ms: 5_000 });
  const before = await heightOf();
  await net.nodes.get('node-1')!.printed('a timer has fired');
  const blocks = (await heightOf()) - before;
  t.ok(blocks <= 2 * net.nodes.size, `only the timer that is due has made blocks: ${blocks}`);
});
