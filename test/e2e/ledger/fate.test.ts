// Users click twice, reload, and use two tabs and a balancer, while nodes lag, die and lie. In the end each knows the
// proved fate of each payment, and the balances equal what they were told.
// SYNOD_SEED repeats the random choices, and SYNOD_FATE_ROUNDS makes the run longer.
// Suite: long, 40 s.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { type AddressInfo, connect, createServer as createRelay, type Socket } from 'node:net';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { seeded } from '../../../cli/app/blocks.ts';
import { type Fate, LedgerClient, type SentFate, verifyFateProof, verifyProof } from '../../../client/index.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { modulePath } from '../../../daemon/own-files.ts';
import { users } from '../../../examples/accounts/users.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { TabStorage } from '../../support/ledgers/tab-storage.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const app = modulePath('examples/accounts/ledger.ts');
const seed = process.env.SYNOD_SEED ?? String(Date.now() % 1e6);
const random = seeded(seed);
const PATIENT = { timeoutMs: 180_000 };
const { bank, alice, bob } = users;
t.comment(`SYNOD_SEED=${seed}`);

async function listening(t: Test, server: ReturnType<typeof createRelay>): Promise<number> {
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  t.teardown(() => void server.close());
  return (server.address() as AddressInfo).port;
}

/** Leads the other members' connections with this node through relays. Returns the switch that holds its input up. */
async function relayed(t: Test, net: EpochNet, slow: string, names: readonly string[]) {
  const inputs = new Set<Socket>();
  let isHeld = false;
  const relay = (name: string) =>
    createRelay((near) => {
      const far = connect(net.config(name).listen.port, '127.0.0.1');
      for (const [from, to] of [
        [near, far],
        [far, near],
      ] as const)
        from
          .on('data', (data) => to.write(data))
          .on('error', () => {})
          .on('close', () => to.destroy());
      const input = name === slow ? near : far;
      inputs.add(input);
      if (isHeld) input.pause();
    });
  t.teardown(() => {
    for (const input of inputs) input.destroy();
  });
  for (const name of names) {
    const config = net.config(name);
    for (const peer of names.filter((each) => each !== name && (each === slow || name === slow)))
      config.peers[peer] = `ws://127.0.0.1:${await listening(t, relay(peer))}`;
    writeFileSync(join(net.dir, 'net', name, 'config.json'), JSON.stringify(config));
  }
  return (hold: boolean) => {
    isHeld = hold;
    for (const input of inputs) input[hold ? 'pause' : 'resume']();
  };
}

type Reply = readonly [status: number, body: string];
const problem = (status: number, code: string): Reply => [status, JSON.stringify({ error: { code, message: 'no' } })];

/** Sends each request to a random node, or lies about it. A tab's URL begins with the tab's number. */
class Balancer {
  /** The number of times that each lie was told. */
  readonly lies = new Map<string, number>();
  /** By tab: closes the tab at its next submission, before the tab gets an answer. */
  readonly reloads = new Map<number, () => void>();
  /** Transactions that the liar has called ordered, and has not passed on. */
  readonly withheld: Uint8Array[] = [];
  /** Every request fails for these tabs. */
  readonly #closed = new Set<number>();
  readonly #old: Reply[] = [];
  readonly #nodes: readonly string[];
  readonly server = createServer(async (request, response) => {
    const [, tab, path] = /^\/(\d+)(.*)/.exec(request.url!)!;
    const reply = await request
      .toArray()
      .then((chunks) => this.#answer(Number(tab), path!, chunks.length > 0 ? Buffer.concat(chunks) : undefined))
      .catch(() => [502, 'Bad Gateway'] as const);
    response.writeHead(reply[0]).end(reply[1]);
  });

  constructor(nodes: readonly string[]) {
    this.#nodes = nodes;
  }

  async forward(path: string, body?: Uint8Array): Promise<Reply> {
    const post = body && { method: 'POST', body, headers: { 'content-type': 'application/octet-stream' } };
    const answer = await fetch(this.#nodes[random(this.#nodes.length)] + path, post);
    return [answer.status, await answer.text()];
  }

  async #answer(tab: number, path: string, body?: Uint8Array): Promise<Reply> {
    if (this.#closed.has(tab)) return problem(403, 'origin-refused');
    const reload = body && this.reloads.get(tab);
    if (reload) {
      this.#closed.add(tab);
      reload();
    }
    if (path.startsWith('/v1/genesis') || random(4) > 0) {
      const reply = await this.forward(path, body);
      if (body === undefined && reply[0] === 200) this.#old.push(reply);
      return reply;
    }
    const lies = Object.entries(body ? this.#submissionLies(path, body) : this.#readLies(path));
    const [name, lie] = lies[random(lies.length)]!;
    this.lies.set(name, (this.lies.get(name) ?? 0) + 1);
    return await lie();
  }

  #submissionLies(path: string, body: Uint8Array): Record<string, () => Promise<Reply>> {
    return {
      'orders and denies it': () => this.forward(path, body).then(() => problem(422, 'app-refused')),
      'orders and hides it': () => this.forward(path, body).then(() => problem(503, 'not-ordered')),
      'withholds it': async () => {
        this.withheld.push(body);
        return [200, '{"height":1}'];
      },
    };
  }

  #readLies(path: string): Record<string, () => Promise<Reply>> {
    const [, signer] = / \d+ (.*)/.exec(Buffer.from(/data=(\w*)/.exec(path)?.[1] ?? '', 'hex').toString()) ?? [];
    const nonce = () => this.forward(`/v1/proofs/state?data=${Buffer.from(`nonce/${signer}`).toString('hex')}`);
    return {
      'repeats another answer': async () => this.#old[random(this.#old.length || 1)] ?? [200, '{}'],
      'hides the outcome': nonce,
      'moves the time on': () => nonce().then(([status, text]) => [status, text.replaceAll('"time":', '"time":1')]),
    };
  }
}

t.test('[FATE-4] [FATE-6] [FATE-7] users know the fate of each payment, and the balances agree', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const names = [0, 1, 2, 3].map((i) => `node-${i}`);
  await net.ok('init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=3000', '--app', app);
  const hold = await relayed(t, net, 'node-3', names);
  for (const name of names) net.start(name, '--app', app);
  const genesis = readFileSync(join(net.dir, 'net/genesis.json'));
  const direct = new LedgerClient({ genesis, url: net.api('node-1'), ...PATIENT });
  const balancer = new Balancer(names.map(net.api));
  const port = await listening(t, balancer.server);
  t.teardown(() => balancer.server.closeAllConnections());
  const FUNDS = 1_000;
  for (const { id } of [alice, bob])
    t.has(await direct.as(bank).send({ to: id, amount: FUNDS }), { status: 'applied' });

  /** Every fate that a user has seen. Each payment has a recipient of its own. */
  const told: (SentFate & { readonly payer: string })[] = [];
  const wanted = new Set<string>();
  let tabs = 0;
  const openTab = (user: typeof alice, shared: Map<string, string>, timeoutMs: number) => {
    const number = tabs++;
    const storage = new TabStorage(shared);
    const sender = new LedgerClient({ genesis, url: `http://127.0.0.1:${port}/${number}`, storage, timeoutMs }).as(
      user,
    );
    const show = (fate: SentFate) => storage.isClosed || told.push({ ...fate, payer: user.id });
    /** Clicks until the payment is on its way. An exception means that nothing was sent. */
    const click = async (body: SentFate['body'], options: { id?: string }): Promise<void> => {
      for (let tries = 0; !storage.isClosed; tries++) {
        if (await sender.send(body, options).then(show, () => false)) return;
        if (tries === 3) return await openTab(user, shared, 2 * timeoutMs).click(body, options);
      }
    };
    const reloadSoon = () => balancer.reloads.set(number, () => Object.assign(storage, { isClosed: true }));
    return { click, reloadSoon, resume: async () => (await sender.resume()).map(show) };
  };
  const payment = (amount = 1 + random(9)) => {
    const to = wanted.size.toString(16).padStart(64, '0');
    wanted.add(to);
    return { to, amount };
  };
  const browsers = [alice, bob].map((user) => ({ user, shared: new Map<string, string>() }));
  const shop = () =>
    Promise.all(
      browsers.map(async ({ user, shared }) => {
        const open = () => openTab(user, shared, 1_500);
        const left = open();
        const right = open();
        const doomed = open();
        const order = payment();
        doomed.reloadSoon();
        await Promise.all([
          // One order, clicked twice in one tab and once in another.
          ...[left, left, right].map((tab) => tab.click(order, { id: order.to })),
          left.click(payment(), {}),
          right.click(payment(random(2) === 0 ? 2 * FUNDS : 1), {}),
          doomed.click(payment(), {}).then(() => open().resume()),
        ]);
      }),
    );
  const last = (to: string) => told.findLast((fate) => fate.body.to === to && 'proof' in fate);

  for (let round = 0; round < Number(process.env.SYNOD_FATE_ROUNDS ?? 1); round++) {
    step(t, 'one node lags');
    hold(true);
    await shop();
    hold(false);
    step(t, 'one node dies');
    const victim = names[random(3)]!;
    const shopping = shop();
    const before = told.length;
    await eventually('a user learns a fate', () => told.length > before);
    await net.kill([victim]);
    net.start(victim, '--app', app);
    await shopping;
  }

  step(t, 'the users reload until they know every fate, and the liar then sends what it has withheld');
  const resumeAll = () => Promise.all(browsers.map(({ user, shared }) => openTab(user, shared, 20_000).resume()));
  await eventually('every fate is known', () => resumeAll().then(() => [...wanted].every(last)));
  for (const bytes of balancer.withheld) await direct.submit(bytes);

  const spent = new Map([alice, bob].map(({ id }) => [id, 0]));
  for (const to of wanted) {
    const fates = told.filter((fate) => fate.body.to === to);
    const { status, payer, body } = last(to)!;
    for (const fate of fates)
      if ('proof' in fate) assert.equal(verifyFateProof(fate.proof, genesis, fate.bytes).status, status);
    const amount = status === 'applied' ? Number(body.amount) : 0;
    t.equal((await direct.value(to)).value ?? 0, amount, fates.map((fate) => fate.status).join(', '));
    spent.set(payer, spent.get(payer)! + amount);
  }
  for (const [payer, amount] of spent) t.equal((await direct.value(payer)).value, FUNDS - amount);
  t.ok(balancer.lies.size > 0, JSON.stringify([...balancer.lies]));

  step(t, '`synod verify` and the HTTP API know all three proved fates, and no altered file passes');
  const nonce = await direct.nonce(bank.id);
  const sign = (amount: number, envelope: { nonce: number; expires?: number }) =>
    bank.sign(direct.chainId, { to: bob.id, amount }, { expires: Date.now() + 3_600_000, ...envelope });
  const signed = [
    sign(5, { nonce }),
    sign(5, { nonce }),
    sign(-1, { nonce: nonce + 1 }),
    sign(5, { nonce: nonce + 2, expires: 1 }),
  ];
  const fates: Fate[] = [];
  for (const bytes of signed) fates.push(await direct.submit(bytes));
  t.match(fates, [{ status: 'applied' }, { reason: 'nonce-taken' }, { status: 'refused' }, { reason: 'expired' }]);
  const get = (bytes: Uint8Array) => fetch(`${net.api('node-1')}/v1/fates/${toHex(bytes)}`);
  for (const fate of fates) {
    const served = await (await get(fate.bytes)).text();
    t.has(await verifyProof(served, genesis), { kind: 'fate', status: fate.status, transaction: fate.transaction });
    const file = JSON.parse(served);
    const status = fate.status === 'never' ? 'applied' : 'never';
    const others = signed.filter((bytes) => bytes !== fate.bytes).map((bytes) => ({ bytes: toHex(bytes) }));
    for (const change of [{ status }, ...others])
      await assert.rejects(verifyProof(JSON.stringify({ ...file, fate: { ...file.fate, ...change } }), genesis));
  }
  writeFileSync(join(net.dir, 'never.json'), Object(fates[1]).proof);
  t.match((await net.ok('verify', 'never.json', ...GENESIS)).stdout, /never will be: another transaction has used/);
  t.equal((await get(sign(5, { nonce: nonce + 9 }))).status, 202);
  t.equal((await get(Uint8Array.of(1))).status, 400);
});

t.test('a transaction expires on a quiet, closed chain, through an observer', async (t) => {
  const net = new EpochNet(t, testdir(t));
  await net.ok('keys', 'generate', 'issuer.key', '--unencrypted');
  const closed = ['--issuer', 'issuer.key', '--app', app];
  await net.ok('init', 'net', '--unencrypted', '--protocol', 'raft', '--replicas', '3', ...closed);
  // Two of the three members are a quorum.
  for (const name of ['node-0', 'node-1']) {
    const config = net.config(name);
    writeFileSync(join(net.dir, 'net', name, 'config.json'), JSON.stringify({ ...config, reading: 'open' }));
    net.start(name, '--app', app);
  }
  const peers = { ...net.config('node-0').peers, ...net.config('node-1').peers };
  await net.observer('watch', { peers, app, reading: 'open' });
  const genesis = readFileSync(join(net.dir, 'net/genesis.json'));
  const ledger = new LedgerClient({ genesis, url: net.api('watch'), ...PATIENT });
  const expiring = (expires: number) => bank.sign(ledger.chainId, {}, { nonce: 0, expires });
  const far = Date.now() + 3_600_000;
  const open = await ledger.fate(expiring(far));
  t.ok(open.status === 'unknown' && open.until === far && open.error === undefined);

  const times = new Set<number>();
  // Each question has an expiry that has just passed, so each asks for a block.
  // The observer's reading of the quorum's clock lags by the delay of a message, so the expiry needs a margin.
  await eventually('two blocks have proved an expiry', async () => {
    const fate = await ledger.fate(expiring(Date.now() - 1_000));
    if (fate.status === 'never') times.add(fate.time);
    return times.size === 2;
  });
  const [first, second] = times;
  t.ok(second! - first! > 4_000, 'the blocks are seconds apart');
  const member = new LedgerClient({ genesis, url: net.api('node-0'), ...PATIENT });
  t.match(await member.submit(expiring(far)), { status: 'unknown', error: { action: 'fix-credential' } });
});
