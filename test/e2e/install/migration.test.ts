// A loaded network of 0.4.1 with enough history for a segment is upgraded one node at a time, under a reader's eyes.
// Suite: release.

import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { delivery } from '../../../daemon/http/schemas.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../../support/eventually.ts';
import { buildRelease, MixedNet } from '../../support/hosts/builds.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

/** Reads the numbers at the start of all transactions, and asks another member for each page. */
class Reader {
  readonly numbers: number[] = [];
  readonly #net: MixedNet;
  #position = 'start';
  #pages = 0;

  constructor(net: MixedNet) {
    this.#net = net;
  }

  readUpTo(count: number): Promise<true> {
    const readPage = async () => {
      const api = this.#net.api(`node-${this.#pages++ % 4}`);
      const answer = await fetch(`${api}/v1/deliver?after=${this.#position}`)
        .then((each) => each.json())
        .catch(() => null);
      const page = delivery.safeParse(answer).data;
      for (const { data } of page?.transactions ?? []) this.numbers.push(Buffer.from(data, 'base64').readUInt32BE());
      this.#position = page?.next ?? this.#position;
      return this.numbers.length >= count;
    };
    return eventually(`the reader has ${count} transactions`, readPage, { pauseMs: 0 });
  }
}

t.test('[SEG-7] each log is migrated under load, and readers miss nothing', async (t) => {
  const net = new MixedNet(t, testdir(t));
  const old = await buildRelease(net.dir, '0.4.1');
  await net.command(old, 'init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=5000');
  for (const name of net.names) await net.run(name, old);
  await net.together(0);

  const client = await net.client();
  t.teardown(() => client.close());
  const reader = new Reader(net);
  let count = 0;
  const submitAndRead = async (bytes: number) => {
    const transaction = Buffer.alloc(bytes);
    transaction.writeUInt32BE(count++);
    await client.submit(transaction);
    await reader.readUpTo(count);
  };
  while (count < 330) await submitAndRead(120_000);
  await net.command(old, 'backup', 'net/node-0', '--out', 'backups', '--keep', '2');

  let isUpgraded = false;
  const load = async () => {
    while (!isUpgraded) await submitAndRead(1_000);
  };
  const upgrade = async () => {
    for (const name of net.names) {
      await net.run(name, projectPath('dist/cli/main.js'));
      await net.together(count);
      const folder = join(net.dir, 'net', name, 'data/log/segments');
      await eventually(
        `${name} has a segment`,
        () => existsSync(folder) && /\.segment/.test(readdirSync(folder).join()),
      );
    }
  };
  await Promise.all([load(), upgrade().finally(() => (isUpgraded = true))]);

  const late = new Reader(net);
  await late.readUpTo(count);
  const expected = Array.from({ length: count }, (_, i) => i);
  t.same([reader.numbers, late.numbers, net.penalties], [expected, expected, []]);

  await net.ok('backup', '--check', 'backups');
  await net.ok('backup', 'net/node-0', '--out', 'backups', '--keep', '2', '--check');
  await net.stop('node-0');
  await t.rejects(net.command(old, 'start', 'net/node-0'), /storage-format-newer/);
});
