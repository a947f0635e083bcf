// Real readers catch up over a thin and far link, with the default parameters. Each reader has a link of its own, which
// its connections to all members share.
// The wide run uses a small backlog on a link that is just too thin for `withholdMs`.
// Suite: wide, split.

import { randomBytes } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { connect } from '../../client/index.ts';
import { relayTo, Uplink } from '../../lab/bench/harness/relay.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet, GENESIS } from '../support/hosts/epoch-net.ts';
import { step } from '../support/step.ts';
import { casesOf } from '../support/suite.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const ONE_WAY_MS = 175;
const TRANSACTION_BYTES = 130_000;
const RUNNING = ['node-0', 'node-1', 'node-2'];
const small = { mbit: 2, bundles: 6 };
const full = { mbit: 1, bundles: 40 };

/** Counts the bytes that reach the reader. */
class Downlink extends Uplink {
  bytes = 0;

  override queue(bytes: number, nowMs: number): number {
    this.bytes += bytes;
    return super.queue(bytes, nowMs);
  }
}

for (const size of casesOf([small, full], [small]))
  t.test(`[NET-8] [NET-9] [LINK-21] an observer, a command and a member catch up at ${size.mbit} Mbit/s`, async (t) => {
    const net = new EpochNet(t, testdir(t));
    const links = {
      observer: new Downlink(size.mbit),
      command: new Downlink(size.mbit),
      member: new Downlink(size.mbit),
    };
    const urlThrough = async (name: string, dialer: Uplink, listener: Uplink) =>
      `ws://127.0.0.1:${(await relayTo(net.config(name).listen, dialer, listener, ONE_WAY_MS)).port}`;
    const peersThrough = async (link: Downlink): Promise<Record<string, string>> => {
      const entries = RUNNING.map(async (name) => [name, await urlThrough(name, new Uplink(size.mbit), link)]);
      return Object.fromEntries(await Promise.all(entries));
    };
    const setPeers = (name: string, peers: Record<string, string>) => {
      const config = net.config(name);
      const changed = { ...config, peers: { ...config.peers, ...peers } };
      writeFileSync(join(net.dir, 'net', name, 'config.json'), JSON.stringify(changed));
    };

    step(t, 'three members order a backlog of large blocks');
    await net.init();
    const toMember = await urlThrough('node-3', links.member, new Uplink(size.mbit));
    for (const name of RUNNING) {
      setPeers(name, { 'node-3': toMember });
      net.start(name);
    }
    await net.inEpoch(0, RUNNING);
    const client = await connect({
      genesis: readFileSync(join(net.dir, 'net/genesis.json')),
      replicas: RUNNING.map((name) => ({ name, url: net.config('node-3').peers[name]! })),
      key: randomBytes(32),
      options: { connectTimeoutMs: 60_000 },
    });
    t.teardown(() => client.close());
    const submit = () => client.submitBundle([randomBytes(TRANSACTION_BYTES), randomBytes(TRANSACTION_BYTES)]);
    const receipts = await Promise.all(Array.from({ length: size.bundles }, submit));
    const head = Math.max(...receipts.map(({ height }) => height));

    step(t, 'the readers catch up side by side');
    setPeers('node-3', await peersThrough(links.member));
    net.start('node-3');
    await net.observer('far', { peers: { ...(await peersThrough(links.observer)), 'node-3': 'ws://127.0.0.1:1' } });
    const replicas = Object.entries(await peersThrough(links.command)).map(([name, url]) => `--replica=${name}=${url}`);
    const hasHead = (name: string) =>
      eventually(`${name} has the backlog`, async () => ((await net.status(name))?.height ?? 0) >= head, 600_000);
    const [exported] = await Promise.all([
      net.ok('audit', 'export', '--out', 'net.chain', '--to', String(head), ...GENESIS, ...replicas),
      hasHead('far'),
      hasHead('node-3'),
    ]);
    t.match(exported.stdout, 'blocks 1 to');
    t.match(exported.stderr, 'a download was too slow');
    await net.nodes.get('far')!.printed('a download was too slow');

    // The first misses cost the same with any backlog, so only a large backlog bounds the ratio.
    const backlogBytes = size.bundles * 2 * TRANSACTION_BYTES;
    for (const [reader, { bytes }] of Object.entries(links)) {
      t.comment(`the ${reader} has fetched ${(bytes / backlogBytes).toFixed(2)} times the backlog`);
      t.ok(bytes > backlogBytes, `the ${reader} has used its thin link`);
      if (size === full) t.ok(bytes <= 2 * backlogBytes, `the ${reader} has fetched at most twice the backlog`);
    }
  });
