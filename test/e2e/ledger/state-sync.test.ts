// A new member joins a pruned, moving chain with a large ledger. Every connection is cut after a while, the member is
// killed twice, and one source lies. SYNOD_STATE_MB sets the size of the state.
// Suite: release.

import { once } from 'node:events';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { setTimeout as pause } from 'node:timers/promises';
import t from 'tap';
import { LedgerClient, UserKey } from '../../../client/index.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { documentOf } from '../../support/ledgers/documents.ts';
import { Program, programPath } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

const MB = Number(process.env.SYNOD_STATE_MB ?? 30);
/**
 * A connection ends after a tenth of the state. Each cut can waste a chunk, so cuts by the clock would let a slow
 * machine fetch more.
 */
const CUT_BYTES = (MB * 1e6) / 10;
const BYTES_PER_MS = 2_500;

t.setTimeout(0);

/** Starts a slow proxy that cuts its connections, and counts the bytes from the node. */
async function proxyTo(port: number) {
  const proxy = { url: '', bytes: 0 };
  async function* slowly(pieces: AsyncIterable<Buffer>) {
    let bytes = 0;
    for await (const piece of pieces) {
      bytes += piece.length;
      if (bytes > CUT_BYTES) throw new Error('the proxy cuts this connection');
      proxy.bytes += piece.length;
      yield await pause(piece.length / BYTES_PER_MS, piece);
    }
  }
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ port, host: '127.0.0.1', noDelay: true });
    const cut = () => [near, far].map((socket) => socket.destroy());
    Promise.all([pipeline(near, far), pipeline(far, slowly, near)]).catch(cut);
  });
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  proxy.url = `ws://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return proxy;
}

t.test('[APP-8] a new member fetches a large state about once', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const names = [0, 1, 2, 3].map((i) => `node-${i}`);
  const app = modulePath('test/support/ledgers/documents.ts');
  await net.init({ parameters: { viewTimeoutMs: 5_000, checkpointInterval: 16 } });
  for (const name of names) {
    const file = join(net.dir, 'net', name, 'config.json');
    writeFileSync(file, JSON.stringify({ ...net.config(name), app, recorderMiB: 0 }));
    const main =
      name === 'node-0'
        ? modulePath('test/support/hosts/lying-source.ts')
        : programPath('test/support/hosts/short-log.ts');
    net.nodes.set(name, new Program([file], { cwd: net.dir, main }));
  }
  await net.inEpoch(0, names);
  const genesis = readFileSync(join(net.dir, 'net/genesis.json'));
  const at = (name: string) => new LedgerClient({ genesis, url: net.api(name), timeoutMs: 180_000 });
  const ledger = at('node-1');
  const user = new UserKey(new Uint8Array(32));
  let serial = 0;
  const send = (body = {}) =>
    ledger.submit(user.sign(ledger.chainId, body, { id: `${serial++}`, expires: Date.now() + 1_800_000 }));
  /** Waits while the chain moves on. */
  const until = (what: string, look: () => Promise<boolean>) =>
    eventually(what, () => send().then(look), { pauseMs: 500 });

  step(t, 'the state grows, and the logs are pruned');
  for (let from = 0; from < 1_000 * MB; from += 2_000) await send({ from, to: Math.min(from + 2_000, 1_000 * MB) });
  for (const name of names) await until(`${name} prunes`, async () => ((await net.status(name))?.lowest ?? 0) > 2);

  step(t, 'the new node fetches the state');
  const proxies = await Promise.all(names.map((name) => proxyTo(net.config(name).listen.port)));
  const peers = Object.fromEntries(names.map((name, i) => [name, proxies[i]!.url]));
  const url = await net.observer('node-4', { app, peers });
  const get = (path: string) =>
    fetch(`${net.api('node-4')}/v1/${path}`)
      .then(async (answer) => JSON.parse(await answer.text()))
      .catch(() => ({}));
  const hasState = async () => (await get('why')).appState?.executed > 0;
  let shown = 0;
  for (const chunks of [MB, 2.5 * MB]) {
    await until(`${chunks} chunks are there`, async () => {
      shown = (await get('why')).app?.fetched?.chunks ?? shown;
      return shown >= chunks || hasState();
    });
    await net.kill(['node-4']);
    net.start('node-4', '--observe');
  }
  await until('the state is restored', hasState);
  const ratio = proxies.slice(1).reduce((sum, { bytes }) => sum + bytes, 0) / (MB * 1e6);
  t.ok(ratio <= 1.3, `the honest sources have sent ${ratio.toFixed(2)} times the state`);
  t.ok(shown > 0, 'the node has said how far it is');
  t.notOk(existsSync(join(net.dir, 'net/node-4/data/app-download')));

  step(t, 'it becomes a member, and serves');
  await net.generateKey('fifth.key');
  await net.isClose('node-4', 'node-1');
  const { height } = await eventually('node-4 answers', () => net.status('node-4'));
  const key = ['--key', 'net/node-4/replica.key'];
  const add = ['change', 'member', 'add', 'node-4', ...key, '--operator', 'fifth.key', '--address', url];
  const operators = names.slice(1).map((name) => `net/operators/${name}.key`);
  await net.submit('node-1', await net.change('node-1', operators, add, [...key, '--at', String(height)]));
  await net.inEpoch(1, ['node-4']);
  const [name, text] = documentOf(7);
  t.equal((await at('node-4').value(name)).value, text);
});
