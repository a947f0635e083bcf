// Users click twice, lose their tabs, and race behind a balancer, while nodes lag, die and lie. In the end each knows
// the proved fate of each payment, and the balances equal what they were told. SYNOD_SEED repeats the random choices,
// and SYNOD_FATE_ROUNDS makes the run longer.
// Suite: wide.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { type AddressInfo, connect, createServer as createRelay, type Socket } from 'node:net';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { users } from '../../../apps/examples/accounts/users.ts';
import { seededRandom } from '../../../cli/app/blocks.ts';
import { type Fate, LedgerClient, verifyFateProof, verifyProof } from '../../../client/index.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { checkPayments } from '../../support/ledgers/payment-rules.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const app = modulePath('apps/examples/accounts/ledger.ts');
const seed = process.env.SYNOD_SEED ?? String(Date.now() % 1e6);
const random = seededRandom(seed);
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

type Payment = { to: string; amount: number };
type Reply = readonly [status: number, body: string];
const problem = (status: number, code: string): Reply => [status, JSON.stringify({ error: { code, message: 'no' } })];

/** Sends each request to a random node, or lies about it. A tab's URL begins with the tab's number. */
class Balancer {
  /** The number of times that each lie was told. */
  readonly lies = new Map<string, number>();
  /** These tabs are killed at their first submission. */
  readonly doomed = new Set<number>();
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
    if (body && this.doomed.has(tab)) {
      this.#closed.add(tab);
      return await this.forward(path, body).then(() => [502, 'Bad Gateway']);
    }
    if (path.startsWith('/v1/genesis') || random(4) > 0) {
      const reply = await this.forward(path, body);
      if (reply[0] === 200) this.#old.push(reply);
      return reply;
    }
    const lies = Object.entries(body ? this.#submissionLies(path, body) : this.#readLies());
    const [name, lie] = lies[random(lies.length)]!;
    this.lies.set(name, (this.lies.get(name) ?? 0) + 1);
    return await lie();
  }

  #submissionLies(path: string, body: Uint8Array): Record<string, () => Promise<Reply>> {
    return {
      'orders and denies it': () => this.forward(path, body).then(() => problem(422, 'app-refused')),
      'orders and hides it': () => this.forward(path, body).then(() => problem(503, 'not-ordered')),
      'repeats an answer': async () => this.#old.at(-1) ?? [200, '{}'],
      'withholds it': async () => {
        this.withheld.push(body);
        return [200, '{"height":1}'];
      },
    };
  }

  #readLies(): Record<string, () => Promise<Reply>> {
    const bucket = () => this.forward(`/v1/proofs/state?data=${Buffer.from('synod/id/').toString('hex')}`);
    return {
      'repeats another answer': async () => this.#old[random(this.#old.length || 1)] ?? [200, '{}'],
      'hides the outcome': bucket,
      'moves the time on': () => bucket().then(([status, text]) => [status, text.replaceAll('"time":', '"time":1')]),
    };
  }
}

t.test('[FATE-4] [FATE-6] [FATE-7] users know the fate of each payment, and the balances agree', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const names = [0, 1, 2, 3].map((i) => `node-${i}`);
  await net.init({ app, parameters: { viewTimeoutMs: 3_000 } });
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
  const told: (Fate & { readonly payer: string; readonly body: Payment })[] = [];
  const wanted = new Set<string>();
  let tabs = 0;
  /** Sends from a new tab, which knows nothing but the order, until a tab has the proved outcome. */
  const pay = async (user: typeof alice, body: Payment, isDoomed = false, timeoutMs = 3_000): Promise<void> => {
    const urls = [`http://127.0.0.1:${port}/${++tabs}`, ...(isDoomed || random(2) ? [] : [net.api(names[random(4)]!)])];
    if (isDoomed) balancer.doomed.add(tabs);
    const fate = await new LedgerClient({ genesis, urls, timeoutMs })
      .as(user)
      .send(body, { id: body.to })
      .catch(() => null);
    if (fate !== null) told.push({ ...fate, payer: user.id, body });
    if (fate === null || !('number' in fate)) await pay(user, body, false, Math.min(2 * timeoutMs, 60_000));
  };
  const payment = (amount = 1 + random(9)) => {
    const to = wanted.size.toString(16).padStart(64, '0');
    wanted.add(to);
    return { to, amount };
  };
  const orders = () => [payment(), payment(), payment(random(2) === 0 ? 2 * FUNDS : 1)];
  const race = (user: typeof alice, order: Payment) =>
    [false, false, true].map((isDoomed) => pay(user, order, isDoomed));
  const shop = () => Promise.all([alice, bob].flatMap((user) => orders().flatMap((order) => race(user, order))));
  const last = (to: string) => told.findLast((fate) => fate.body.to === to && 'number' in fate);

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

  step(t, 'the liar sends what it has withheld');
  for (const bytes of balancer.withheld) await direct.submit(bytes);

  const spent = new Map([alice, bob].map(({ id }) => [id, 0]));
  for (const to of wanted) {
    const fates = told.filter((fate) => fate.body.to === to);
    const { status, payer, body } = last(to)!;
    for (const fate of fates)
      if ('number' in fate) assert.equal(verifyFateProof(fate.proof, genesis, fate.bytes).status, status);
    const amount = status === 'applied' ? Number(body.amount) : 0;
    t.equal((await direct.value(to)).value ?? 0, amount, fates.map((fate) => fate.status).join(', '));
    spent.set(payer, spent.get(payer)! + amount);
  }
  for (const [payer, amount] of spent) t.equal((await direct.value(payer)).value, FUNDS - amount);
  t.ok(balancer.lies.size > 0, JSON.stringify([...balancer.lies]));

  step(t, '`synod verify` and the HTTP API know all four proved fates, and no altered file passes');
  const fates = await checkPayments(t, direct);
  const signed = fates.map(({ bytes }) => bytes);
  const forgetful = { id: bank.id, sign: () => signed[0]! };
  await t.rejects(direct.as(forgetful).send({}), { code: 'transaction-invalid' });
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
  t.match((await net.ok('verify', 'never.json', ...GENESIS)).stdout, /never will be: another body has used/);
  t.equal((await get(bank.sign(direct.chainId, {}, { id: 'unsent', expires: 2 ** 50 }))).status, 202);
  t.equal((await get(Uint8Array.of(1))).status, 400);
});

t.test('a transaction expires on a quiet, permissioned chain, through an observer', async (t) => {
  const net = new EpochNet(t, testdir(t));
  await net.generateKey('issuer.key');
  await net.init({ protocol: 'raft', replicas: 3, issuer: 'issuer.key', app });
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
  const expiring = (expires: number) => bank.sign(ledger.chainId, {}, { id: 'a', expires });
  const far = Date.now() + 3_600_000;
  const open = await ledger.fate(expiring(far));
  t.ok(open.status === 'unknown' && open.until === far && open.error === undefined);

  const times = new Set<number>();
  // Each question has an expiry that has just passed, so each asks for a block.
  // The observer's reading of the quorum's clock lags by the delay of a message, so the expiry needs a margin.
  await eventually('two blocks have proved an expiry', async () => {
    const fate = await ledger.fate(expiring(Date.now() - 1_000));
    if (fate.status === 'never') times.add(fate.provedAt.time);
    return times.size === 2;
  });
  const [first, second] = times;
  t.ok(second! - first! > 4_000, 'the blocks are seconds apart');
  const member = new LedgerClient({ genesis, url: net.api('node-0'), ...PATIENT });
  t.match(await member.submit(expiring(far)), { status: 'unknown', error: { action: 'fix-credential' } });
});
