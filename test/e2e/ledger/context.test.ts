// What `open` gives to every application: settings, local options, a program, and a way to submit.
// Suite: wide.

import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { startNetwork } from '../../../cli/dev/testing.ts';
import { AppProcess } from '../../../hosting/process/app-process.ts';
import { eventually, PATIENCE_MS } from '../../support/eventually.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const application = `
  import { writeFileSync, writeSync } from 'node:fs';
  export default class {
    seen = [];
    async open(chain) {
      this.chain = chain;
      if (chain.options[0] === 'sh') await chain.start(chain.options);
      if (chain.node) void this.submit(chain);
      return { height: 0, hash: new Uint8Array(32) };
    }
    async submit({ node, options, settings }) {
      const texts = Array.from({ length: 2500 }, (_, i) => options[0] + ' ' + i);
      texts.splice(7, 0, 'x'.repeat(140000), '');
      const fates = await Promise.all(texts.map((text) => node.submit(Buffer.from(text)).catch(({ code }) => code)));
      this.report = { settings, refused: fates.filter((fate) => typeof fate === 'string'), last: fates.at(-1), tick: await node.tick() };
    }
    execute({ height, transactions, submitters }) {
      transactions.forEach((each, i) => this.seen.push([Buffer.from(each).toString(), Buffer.from(submitters[i]).toString('hex', 0, 8), height]));
      return { height, hash: new Uint8Array(32) };
    }
    query(path) {
      if (path === 'fail') this.chain.fail('the pool is gone');
      if (path === 'forge') writeSync(3, Buffer.concat([Buffer.of(0, 0, 0, 23, 0, 0, 0, 23), Buffer.from('{"submit":{"$bytes":0}}')]));
      const own = this.seen.filter(([text]) => text.startsWith(this.chain.options[0]));
      return { value: Buffer.from(JSON.stringify({ ...this.report, own, keys: new Set(this.seen.map(([, key]) => key)).size })) };
    }
    close() { writeFileSync(this.chain.directory + '/order', 'close '); }
  }`;

t.test('APP-40: each application submits in order, under the key of its member', async (t) => {
  const app = join(testdir(t, { 'app.mjs': application }), 'app.mjs');
  const network = await startNetwork({
    app,
    appSettings: { fee: 1 },
    appOptions: ['n{replica}'],
    timeoutMs: PATIENCE_MS,
  });
  t.teardown(network.stop);
  type Report = { own: [text: string, key: string, height: number][]; tick?: number; last: number; keys: number };
  const found = await eventually('every submission and the tick are ordered', async () => {
    const answer = await Promise.resolve()
      .then(
        async () =>
          (
            await fetch(`${network.members[2]!.httpUrl}/v1/query/report?data=${randomBytes(8).toString('hex')}`)
          ).json() as Promise<{ value?: string }>,
      )
      .catch(() => null);
    if (!answer?.value) return false;
    const report: Report = JSON.parse(Buffer.from(answer.value, 'hex').toString());
    return report.tick !== undefined && report.keys === 4 && report.own.length === 2_500 && report;
  });
  const { own, last, tick } = found;
  t.match(found, { settings: '{"fee":1}', refused: ['too-large', 'malformed'] });
  t.strictSame(
    own.map(([text]) => text),
    own.map((_, index) => `n2 ${index}`),
  );
  t.equal(new Set(own.map(([, key]) => key)).size, 1);
  t.ok(own.at(-1)![2] === last && tick! > last, 'the heights are true, and a tick makes a block');
});

t.test('a program is watched, and stopped after `close`', async (t) => {
  const directory = testdir(t, { 'app.mjs': application });
  const chain = { chainId: new Uint8Array(32), name: 'test', directory };
  const script = `cd '${directory}'; trap 'echo term >> order; exit' TERM; : > runs; until [ -e ends ]; do sleep 0.05; done; echo no space >&2; exit 7`;
  const start = (options = ['sh', '-c', script]) =>
    AppProcess.start({ module: join(directory, 'app.mjs'), chain, options, output: () => {}, callMsMax: 600_000 });
  let app = await start();
  await eventually('the trap is set', () => existsSync(join(directory, 'runs')));
  t.equal(await app.close(), null);
  t.equal(readFileSync(join(directory, 'order'), 'utf8'), 'close term\n');
  app = await start();
  writeFileSync(join(directory, 'ends'), '');
  t.match((await app.ended).message, /no space sh has ended with 7/);
  for (const [path, reason] of Object.entries({ fail: /the pool is gone/, forge: /submission comes out of turn/ })) {
    app = await start([]);
    app.query(path, new Uint8Array(0)).catch(() => undefined);
    t.match((await app.ended).message, reason, path);
  }
});
