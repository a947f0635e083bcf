// Reads of a ledger on real processes: lying proxies, a crowd of readers, and Porcupine's verdict on a history under
// kills, pauses and a balancer. SYNOD_OPERATIONS=10000 makes a longer history, and SYNOD_SEED repeats its choices.
// SYNOD_STALE=1 makes stale reads instead, and the test should then fail.
// Suite: wide.

import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer, type RequestListener, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import t, { type Test } from 'tap';
import { fetchValueProof, LedgerClient, UserKey, verifyValueProof } from '../../../client/index.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { Random, seedOf } from '../../../lab/sim/random.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { needs } from '../../support/ledgers/programs.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const OPERATIONS = Number(process.env.SYNOD_OPERATIONS ?? 500);
const USERS = Math.max(12, Math.min(OPERATIONS / 150, 64));
const KEYS = Array.from({ length: USERS / 4 }, (_, index) => `key-${index}`);
const FAULTS = ['pause the leader', 'kill a node', 'pause a node', 'kill the leader'] as const;
const seed = Number(process.env.SYNOD_SEED ?? Date.now() % 1e6);
t.comment(`SYNOD_SEED=${seed}`);

interface Operation {
  readonly key: string;
  readonly isWrite: boolean;
  readonly value: number;
  readonly call: number;
  readonly return: number;
}

const verdictOn = (history: readonly Operation[]) =>
  execFileSync('porcupine-check', { input: history.map((each) => JSON.stringify(each)).join('\n'), encoding: 'utf8' });

async function serve(t: Test, listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, '127.0.0.1');
  t.teardown(() => void server.close().closeAllConnections());
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

async function start(t: Test, protocol: Protocol) {
  const net = new EpochNet(t, testdir(t));
  const app = modulePath('test/support/ledgers/registers.ts');
  await net.init({ protocol, parameters: { viewTimeoutMs: 3_000 } });
  const genesis = readFileSync(join(net.dir, 'net/genesis.json'));
  const members: { name: string; address: string }[] = JSON.parse(`${genesis}`).members;
  const names = members.map(({ name }) => name);
  const run = (name: string) => net.start(name, '--app', app);
  for (const name of names) run(name);
  const urls = names.map(net.api);
  const at = (url: string) => new LedgerClient({ genesis, url, timeoutMs: 240_000 });
  for (const url of urls) await at(url).value('ready');
  return { net, genesis, members, names, urls, run, at };
}
type World = Awaited<ReturnType<typeof start>>;

/** Returns the history of users who write and read through a balancer, while one node after another fails. */
async function record(t: Test, { net, names, urls, run, at }: World, consistency: 'linearizable' | 'stale') {
  const random = new Random(seedOf(seed));
  const balancer = await serve(t, (asked, response) => {
    const { method, headers, url } = asked;
    const fail = () => (response.headersSent ? response.destroy() : response.writeHead(502).end());
    const forward = request(random.pick(urls) + url, { method, headers: { ...headers, host: 'localhost' } }, (answer) =>
      answer.on('error', fail).pipe(response.writeHead(answer.statusCode!, answer.headers)),
    );
    asked.pipe(forward.on('error', fail));
  });
  const history: Operation[] = [];
  const now = () => Math.round(1_000 * performance.now());
  let begun = 0;
  const faults: string[] = [];
  const isOver = () => begun >= OPERATIONS && faults.length >= 2;
  const users = Array.from({ length: USERS }, async () => {
    const user = new UserKey(randomBytes(32));
    const ledger = at(balancer);
    while (!isOver()) {
      const key = random.pick(KEYS);
      const value = ++begun;
      const call = now();
      if (random.chance(0.2)) {
        const { status } = await ledger.as(user).send({ key, value });
        // A write with an unknown fate may take effect at any later time.
        if (status !== 'never')
          history.push({ key, isWrite: true, value, call, return: status === 'applied' ? now() : 2 ** 50 });
      } else {
        // A new client remembers no height, so only the challenge protects it.
        const read = await at(balancer).value<number>(`register/${key}`, { consistency });
        history.push({ key, isWrite: false, value: read.value ?? 0, call, return: now() });
      }
    }
  });
  const trouble = async () => {
    while (!isOver()) {
      const due = begun + Math.max(100, OPERATIONS / 10);
      await eventually('the users go on', async () => isOver() || begun >= due, 600_000);
      if (isOver()) return;
      const fault = FAULTS[faults.length % FAULTS.length]!;
      const { primary } = JSON.parse(await (await fetch(`${urls[0]}/v1/status`)).text());
      const name = fault.endsWith('leader') ? (primary?.name ?? primary ?? names[0]) : random.pick(names);
      const { child } = net.nodes.get(name)!;
      if (fault.startsWith('pause')) {
        child.kill('SIGSTOP');
        await pause(4_000); // longer than the view timeout
        child.kill('SIGCONT');
      } else {
        await net.kill([name]);
        run(name);
      }
      await at(net.api(name)).value('ready');
      faults.push(fault);
    }
  };
  await Promise.all([...users, trouble()]);
  t.comment(`${history.length} operations, ${history.filter(({ isWrite }) => isWrite).length} writes; ${faults}`);
  return history;
}

async function checkHistory(t: Test, world: World) {
  const history = await record(t, world, process.env.SYNOD_STALE ? 'stale' : 'linearizable');
  t.equal(verdictOn(history), `Ok ${history.length}\n`);
  const last = history.findLast(({ isWrite }) => !isWrite)!;
  const { value } = history.find(({ isWrite, key }) => isWrite && key === last.key)!;
  t.match(verdictOn(history.with(history.indexOf(last), { ...last, value })), /^Illegal/, 'one stale read is noticed');
}

t.test('under PBFT', async (t) => {
  const world = await start(t, 'pbft');
  const { net, genesis, members, names, urls, at } = world;
  const url = urls[1]!;
  const user = new UserKey(randomBytes(32));
  const write = (value: number) => at(url).as(user).send({ key: 'x', value });
  const get = async (route: string) => JSON.parse(await (await fetch(url + route)).text());
  const route = `/v1/proofs/state?data=${Buffer.from('register/x').toString('hex')}`;

  await t.test('[FRESH-3] a lying node passes neither an old value nor an old absence as fresh', async (t) => {
    const challenge = `&challenge=${'ab'.repeat(32)}`;
    const absent = await get(route + challenge);
    await write(1);
    const old = await get(route + challenge);
    await write(2);
    const lies: Record<string, (kept: object, honest: { fresh: object }) => object> = {
      'a replayed answer': (kept) => kept,
      'no proof of freshness': (kept) => ({ ...kept, fresh: undefined }),
      'new confirmations with an old state': (kept, { fresh }) => ({ ...kept, fresh }),
    };
    for (const [name, lie] of Object.entries(lies))
      for (const kept of [absent, old]) {
        const liar = await serve(t, async (asked, response) => {
          if (asked.url === '/v1/genesis') response.end(genesis);
          else response.end(JSON.stringify(lie(kept, await get(asked.url!))));
        });
        await t.rejects(at(liar).value('register/x'), { code: 'state-not-fresh' }, name);
        await t.rejects(fetchValueProof({ genesis, urls: [liar], key: 'register/x' }), { code: 'state-not-fresh' });
        t.equal((await at(liar).value('register/x', { consistency: 'stale' })).height, kept.height);
      }
    for (const address of [url, members[2]!.address]) {
      const { value, time, height, proof } = await at(address).value('register/x');
      t.equal(value, 2);
      t.equal(time, (await get(`/v1/results/${height}`)).time);
      t.notMatch(proof, 'fresh');
      t.match(verifyValueProof(proof, genesis, 'register/x'), { value, time });
    }
    t.match(await get(`${route}&challenge=ab`), { error: { field: 'challenge' } });
    await t.rejects(at(url).value('x', { consistency: 'eventual' as never }), { code: 'option-invalid' });
  });

  await t.test('a thousand readers share the signatures, and make no block', async (t) => {
    const signatures = async () => {
      const text = await (await fetch(`${urls[2]}/metrics`)).text();
      return Number(/^synod_client_frames_total{.*"challenge".*} (\d+)/m.exec(text)?.[1]);
    };
    const ledger = at(url);
    const { height } = await ledger.value('register/x');
    const before = await signatures();
    const reads = await Promise.all(Array.from({ length: 1_000 }, () => ledger.value('register/x')));
    const signed = (await signatures()) - before;
    t.comment(`a member has signed ${signed} times`);
    t.ok(signed < reads.length, 'the share depends on the machine; hosting/challenges counts exactly');
    t.same([...new Set(reads.map((read) => `${read.value} at ${read.height}`))], [`2 at ${height}`]);
  });

  await t.test('Porcupine accepts the history', needs('porcupine-check'), (t) => checkHistory(t, world));

  await t.test('a node without a quorum answers no fresh read', async (t) => {
    await at(url).value('register/x');
    await Promise.all([names[0]!, names[2]!].map(net.stop));
    const asked = { genesis, urls: [url], key: 'register/x' };
    await t.rejects(fetchValueProof(asked), { code: 'no-quorum' });
    t.match(await get(`/v1/query/state?${route.split('?')[1]}`), { value: '32' });
  });
});

t.test('under Raft, Porcupine accepts the history', needs('porcupine-check'), async (t) =>
  checkHistory(t, await start(t, 'raft')),
);
