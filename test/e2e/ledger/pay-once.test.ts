// A user follows "Idempotent retries" of docs/applications/first-application.md for several days, on a quiet and then on a busy ledger.
// The guide's ledger and its pay.js run as they are printed, beside `synod ledger send`, against four real replicas.
// Only the clocks are simulated: all processes share one that the test moves on.
// Suite: release.

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { LedgerClient, UserKey } from '../../../client/index.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { ShiftedClock } from '../../support/hosts/shifted-clock.ts';
import { saveGuideFiles } from '../../support/ledgers/guide-files.ts';
import { shortFolder } from '../../support/ledgers/programs.ts';
import { Program } from '../../support/program.ts';
import { step } from '../../support/step.ts';

t.setTimeout(0);

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const NAMES = ['node-0', 'node-1', 'node-2', 'node-3'];
/** More ids than one bucket holds. */
const CROWD = 40;
const APPLIED = [
  { code: 0, stdout: /^applied/ },
  { code: 0, stdout: /^applied/ },
];
const REFUSED = [
  { code: 0, stdout: /may be paid already/ },
  { code: 2, stdout: /^$/, stderr: /\[repeat-unsafe\]\n.*--first-attempt/ },
];

/** Returns the URL of a proxy that passes requests on until a payment is ordered, and from then on only refuses. */
async function failingProxy(t: Test, node: string): Promise<string> {
  let hasFailed = false;
  const server = createServer(async (request, response) => {
    const body = Buffer.concat(await request.toArray());
    const post = { method: 'POST', body, headers: { 'content-type': 'application/octet-stream' } };
    const answer = hasFailed ? undefined : await fetch(node + request.url, body.length > 0 ? post : {});
    hasFailed ||= body.length > 0 && answer?.ok === true;
    if (answer !== undefined && !hasFailed) response.writeHead(answer.status).end(await answer.text());
    else response.writeHead(403).end(JSON.stringify({ error: { code: 'host-unknown', message: 'no' } }));
  }).listen(0, '127.0.0.1');
  t.teardown(() => server.close().closeAllConnections());
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

t.test('[FATE-10] [FATE-11] nobody who follows the guide pays twice', async (t) => {
  const cwd = shortFolder(t, () => net.kill());
  const net: EpochNet = new EpochNet(t, cwd);
  const clock = new ShiftedClock(cwd);
  const options = { cwd, env: clock.env };
  saveGuideFiles(cwd);
  await net.init({ parameters: { viewTimeoutMs: 5_000 } });
  await net.generateKey('user.key');
  const url = net.api('node-1');
  const reader = new LedgerClient({ genesis: readFileSync(join(cwd, 'net/genesis.json')), url, timeoutMs: 180_000 });

  const pass = async (ms: number) => {
    clock.advance(ms);
    const reached = clock.now();
    for (const name of NAMES)
      await eventually(`${name} has the new time`, async () => {
        const { time } = Object(await (await fetch(`${net.api(name)}/v1/grants`)).json());
        return time >= reached;
      });
  };
  const height = async () => (await net.status('node-1'))?.height ?? 0;
  /** Ends with a block that uses no id. A user's question does not always cause one (daemon/gateway/chain-time.ts). */
  const passQuietly = async (ms: number) => {
    await pass(ms);
    const before = await height();
    await eventually('a block has the new time', async () => {
      await (await fetch(`${url}/v1/proofs/synod/time`)).text();
      return (await height()) > before;
    });
  };
  const stranger = new UserKey(new Uint8Array(32).fill(9));
  const passBusily = async (ms: number) => {
    await pass(ms);
    const start = clock.now() - MINUTE_MS;
    const envelopes = Array.from({ length: CROWD }, (_, at) => ({ id: `${start}/${at}`, expires: start + HOUR_MS }));
    const payments = envelopes.map((each) => stranger.sign(reader.chainId, { name: 'others', points: 1 }, each));
    await Promise.all(payments.map((bytes) => reader.submit(bytes)));
  };

  const command = (...words: string[]) => new Program(['ledger', ...words, '--network', 'net'], options).ended;
  const recipe = (id: string, node = url) => new Program([node, id], { ...options, main: 'pay.js' }).ended;
  const firstAttempts = new Map<string, string>();
  const sendByCommand = (id: string) => {
    firstAttempts.set(id, firstAttempts.get(id) ?? new Date(clock.now()).toISOString());
    const order = ['--id', id, '--first-attempt', firstAttempts.get(id)!, '--save', `${id}.signed`, '--overwrite'];
    return command('send', '{"name":"dave","points":5}', '--key', 'user.key', ...order);
  };
  const pay = (id: string) => Promise.all([recipe(id), sendByCommand(id)]);
  const scores = () => Promise.all(['carol', 'dave'].map(async (name) => (await reader.value(`score/${name}`)).value));

  step(t, 'a first attempt on a chain that has been quiet for three days, and a repeat a minute later');
  clock.advance(72 * HOUR_MS);
  for (const name of NAMES) net.nodes.set(name, new Program(['start', `net/${name}`, '--app', 'ledger.js'], options));
  await net.inEpoch(0, NAMES);
  t.match(await pay('quiet'), APPLIED);
  await passQuietly(MINUTE_MS);
  t.match(await pay('quiet'), APPLIED);
  const paid = JSON.parse((await command('fate', 'quiet.signed', '--json')).stdout);

  step(t, 'after its expiry, the repeat still has the fate of the payment');
  await passQuietly(2 * HOUR_MS);
  t.match(await command('fate', 'quiet.signed'), APPLIED[1]);

  step(t, 'two days later the repeat is proved `never`, but only for a time after the payment');
  await passQuietly(46 * HOUR_MS);
  const never = await eventually('the ledger has forgotten the id', async () => {
    const run = await command('fate', 'quiet.signed', '--proof', 'never.json', '--overwrite');
    return run.code === 7 && run;
  });
  t.match(await pay('quiet'), REFUSED);
  t.same(await scores(), [5, 5]);
  const { unusedSince } = JSON.parse((await net.ok('verify', 'never.json', ...GENESIS, '--json')).stdout);
  t.ok(unusedSince > paid.time, 'the proof does not claim that the order is unpaid');
  for (const { stdout } of [never, await net.ok('verify', 'never.json', ...GENESIS)])
    t.match(stdout, `unused since ${new Date(unusedSince).toISOString()}`);
  t.match(never.stderr, /only with --id quiet and --first-attempt/);

  step(t, 'on a busy ledger, a first attempt is applied but ends as `unknown`, and the next one throws');
  await passBusily(0);
  await passBusily(26 * HOUR_MS);
  const proxy = await failingProxy(t, url);
  t.match(await Promise.all([recipe('busy', proxy), sendByCommand('busy')]), [{ stdout: /^unknown/ }, APPLIED[1]]);
  t.match(await recipe('busy', proxy), { code: 1, stderr: /host-unknown/ });
  t.same(await scores(), [10, 10]);

  step(t, 'repeats are safe for a day, and are refused when the id is no longer kept');
  await passBusily(23 * HOUR_MS + 30 * MINUTE_MS);
  t.match(await pay('busy'), APPLIED);
  await passBusily(HOUR_MS + 40 * MINUTE_MS);
  t.match(await pay('busy'), REFUSED);
  t.same(await scores(), [10, 10]);
});
