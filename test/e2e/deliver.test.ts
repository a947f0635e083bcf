// The ordering service on real networks: Deliver under every protocol, and `synod observe`.
// Suite: wide, split.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { membersMin, protocols } from '../../protocol/base/modes.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet, freePort } from '../support/hosts/epoch-net.ts';
import { Program } from '../support/program.ts';
import { pageAt, readAll } from '../support/sockets/delivery.ts';
import { described } from '../support/sockets/openapi.ts';
import { casesOf } from '../support/suite.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

/** Sends the text until it is ordered, as the lesson prescribes. */
const order = (url: string, text: string) =>
  eventually(`${text} is ordered`, async () => {
    const answer = await described(`${url}/v1/transactions`, Buffer.from(text)).catch(() => null);
    return answer?.status === 200;
  });

function observe(net: EpochNet, ...options: string[]): Program {
  const program = new Program(['observe', 'net/genesis.json', 'net/own', ...options], { cwd: net.dir });
  net.nodes.set('own', program);
  return program;
}

for (const protocol of casesOf(protocols, ['pbft']))
  t.test(
    `${protocol}: members, an observer and the SDK deliver one sequence, across an epoch and a crash`,
    async (t) => {
      const net = new EpochNet(t, testdir(t));
      await net.init({ protocol, parameters: { viewTimeoutMs: 2_000 } });
      const names = Array.from({ length: membersMin(protocol) }, (_, i) => `node-${i}`);
      const mains = protocol === 'cheap-paxos' ? names.slice(0, 2) : names;
      for (const name of names) net.start(name);
      await observe(net, '--port', `${await freePort()}`).printed('observing');
      const own = net.api('own');
      await order(own, 'one');
      await net.inEpoch(0, mains);
      const operators = names.slice(0, 3).map((name) => `net/operators/${name}.key`);
      await net.submit(
        'node-0',
        await net.change('node-0', operators, ['change', 'param', 'set', 'blockBundlesMax=512']),
      );
      await net.inEpoch(1, mains);
      await net.kill(['own', 'node-1']);
      net.start('node-1');
      await observe(net).printed('observing');
      await order(own, 'two');
      await net.inEpoch(1, mains);

      const all = await eventually('all nodes deliver the same', async () => {
        const [first, ...others] = await Promise.all(['own', ...mains].map((name) => readAll(net.api(name))));
        return others.every((each) => JSON.stringify(each) === JSON.stringify(first)) && first!.length > 1 && first;
      });
      t.strictSame([...new Set(all.map(({ data }) => atob(data)))], ['one', 'two']);
      const { position, height } = all.at(-1)!;
      const follow = (after: string) =>
        net.synod('follow', '--network', 'net', '--after', after, '--to', `${height}`, '--json');
      t.equal((await follow('start')).stdout, all.map((each) => `${JSON.stringify(each)}\n`).join(''));
      t.match(await follow(position.replace(/.{16}$/, '0'.repeat(16))), {
        code: 3,
        stdout: /^$/,
        stderr: /position-foreign/,
      });

      const { body: receipt, bytes } = await described(`${own}/v1/receipts/${all[0]!.position}`);
      writeFileSync(join(net.dir, 'one.receipt'), bytes);
      await net.ok('verify', 'one.receipt', '--network', 'net/genesis.json');
      t.match(receipt, { transaction: btoa('one'), inclusion: Object }, 'the receipt of an ended epoch lasts');
      const submitted = JSON.parse((await net.ok('submit', 'three', '--network', 'net', '--json')).stdout);
      await eventually("the observer delivers the SDK's position", async () =>
        (await readAll(own)).some((each) => each.position === submitted.position && each.data === btoa('three')),
      );
      if (protocol === 'cheap-paxos') await t.rejects(readAll(net.api('node-2')), /an auxiliary keeps no log/);

      await eventually('the observer is current', async () => (await pageAt(own, position)).current);
      // Frozen members keep their connections, so they look most like a quiet chain.
      for (const name of names) net.nodes.get(name)?.child.kill('SIGSTOP');
      await eventually('the observer is cut off', async () => !(await pageAt(own, position)).current);
    },
  );
