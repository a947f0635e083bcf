// Holds the answers of a real network against openapi.json, and its checkpoint against the C2SP texts.
// For a new route, add a line to `answers`, or call `described` in a test of its own above the last one.
// Suite: wide.

import { createHash, createPublicKey, verify } from 'node:crypto';
import t from 'tap';
import { demoUsers } from '../../apps/examples/auction/ledger.ts';
import { startNetwork } from '../../cli/dev/testing.ts';
import { LedgerClient } from '../../client/index.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { eventually, PATIENCE_MS } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { world } from '../support/sockets/gateway-world.ts';
import { described, unseen } from '../support/sockets/openapi.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const unknown = 'ab'.repeat(32);
const answers = (bundle: string): Record<string, number> => ({
  [`/v1/bundles/${bundle}`]: 200,
  [`/v1/bundles/${unknown}`]: 404,
  '/v1/deliver': 200,
  '/v1/deliver?after=x': 400,
  '/v1/blocks': 200,
  '/v1/blocks?limit=0': 400,
  '/v1/blocks/1': 200,
  '/v1/blocks/1?encoding=base64': 200,
  '/v1/blocks/999': 404,
  '/v1/read-point': 501,
  '/v1/status': 200,
  '/v1/grants': 200,
  '/v1/evidence': 200,
  '/v1/evidence/new-view-99': 404,
  '/v1/why': 200,
  '/v1/health-status': 200,
  '/v1/events': 200,
  '/v1/incidents': 200,
  '/v1/explain/1': 200,
  '/v1/explain/999': 200,
  [`/v1/explain/${bundle}`]: 200,
  [`/v1/explain/${unknown}`]: 200,
  '/v1/genesis': 200,
  '/v1/epochs': 200,
  '/v1/log/tile/0/000.p/1': 200,
  '/v1/log/tile/0/000': 404,
  '/v1/log/tile/0/0': 400,
  '/v1/openapi.json': 200,
  '/v1/query/count?height=1': 200,
  '/v1/query/count?data=x': 400,
  '/v1/query/throw': 422,
  '/v1/list?limit=257': 400,
  '/v1/results/1': 200,
  '/v1/results/0': 404,
  '/v1/statements/latest': 200,
  '/v1/statements/x': 400,
  '/metrics': 200,
});

const sha256 = (...parts: (string | Buffer)[]) =>
  parts.reduce((hash, part) => hash.update(part), createHash('sha256')).digest();

t.test('a network through two epochs', async (t) => {
  const net = new EpochNet(t, testdir(t));
  await net.init({ parameters: { viewTimeoutMs: 5_000, window: 2, checkpointInterval: 4 } });
  // One member stays down, so that diagnoses have causes.
  const names = ['node-0', 'node-1', 'node-2'];
  const app = ['--app', modulePath('test/support/counter-app.ts')];
  for (const name of names) net.start(name, ...(name === 'node-1' ? [] : app));
  await net.inEpoch(0, ['node-1']);
  const ask = (path: string, body?: object) => described(net.api('node-0') + path, body);
  const served = (path: string) => eventually(path, async () => (await ask(path)).status === 200);
  const order = async (body: object = Buffer.from('x')) => (await ask('/v1/transactions?timeout=60000', body)).body;

  t.equal((await ask('/v1/log/checkpoint')).status, 404);
  await served('/v1/query/count');
  await eventually('node-0 refuses it', async () => (await order(Buffer.from('bad'))).error?.code === 'app-refused');
  for (const path of ['query/count', 'results/1', 'statements/1'])
    t.match((await described(`${net.api('node-1')}/v1/${path}`)).body, { error: { code: 'app-absent' } });
  await eventually(
    'two applications prove nothing',
    async () => (await ask('/readyz')).body.error?.code === 'unproved',
  );
  await net.stop('node-1');
  net.start('node-1', ...app);
  await net.inEpoch(0, names);
  const { bundle, position } = await order({
    encoding: 'hex',
    transactions: ['01', Buffer.from('void').toString('hex')],
  });
  await served(`/v1/receipts/${position}`);
  for (let i = 0; i < 3; i++) await order();
  for (const path of ['/v1/log/checkpoint', '/v1/log/tile/0/000.p/4', '/healthz', '/readyz']) await served(path);
  // The application follows the log at its own pace.
  for (const path of ['/v1/results/1', '/v1/statements/latest']) await served(path);

  await t.test('[WIRE-50] the note and its tiles verify without code of synod', async (t) => {
    const [text = '', lines = ''] = String((await ask('/v1/log/checkpoint')).bytes).split(/(?<=\n)\n/);
    const [origin, size, root] = text.split('\n');
    const { members } = (await ask('/v1/genesis')).body;
    for (const [i, member] of names.entries()) {
      const [dash, name, encoded = ''] = lines.split('\n')[i]!.split(' ');
      const signed = Buffer.from(encoded, 'base64');
      const raw = Buffer.from(members[i].publicKey, 'hex');
      t.same([dash, name], ['\u2014', `${origin}/${member}`]);
      t.same(signed.subarray(0, 4), sha256(`${name}\n\x01`, raw).subarray(0, 4));
      const key = createPublicKey({ format: 'jwk', key: { kty: 'OKP', crv: 'Ed25519', x: raw.toString('base64url') } });
      t.ok(verify(null, Buffer.from(text), key, signed.subarray(4)));
    }
    const leaves: Buffer[] = [];
    for (let rest = (await ask(`/v1/log/tile/entries/000.p/${size}`)).bytes; rest.length > 0;) {
      const end = 2 + rest.readUInt16BE();
      leaves.push(sha256('\0', rest.subarray(2, end)));
      rest = rest.subarray(end);
    }
    t.same((await ask(`/v1/log/tile/0/000.p/${size}`)).bytes, Buffer.concat(leaves));
    const halves = [leaves.slice(0, 2), leaves.slice(2)].map((pair) => sha256('\x01', ...pair));
    t.equal(sha256('\x01', ...halves).toString('base64'), root);
  });

  const askAll = async (changed: Record<string, number> = {}) => {
    for (const [path, status] of Object.entries({ ...answers(bundle), ...changed }))
      t.equal(await ask(path).then((answer) => answer.status, String), status, path);
  };
  await askAll();
  const operators = names.map((name) => `net/operators/${name}.key`);
  await net.submit('node-0', await net.change('node-0', operators, ['change', 'param', 'set', 'blockBundlesMax=512']));
  await net.inEpoch(1, names);
  t.equal((await order()).proof.receipts[0].epochs.length, 1);
  await eventually('the checkpoint is of epoch 1', async () =>
    /^epoch 1$/m.test(String((await ask('/v1/log/checkpoint')).bytes)),
  );

  await net.stop('node-2');
  await eventually('no quorum', async () => (await ask('/readyz')).status === 503);
  const stuck = await ask('/v1/transactions?wait=accepted', Buffer.from('stuck'));
  t.equal(stuck.status, 202);
  await ask(`/v1/explain/${stuck.body.bundle}`);
  t.equal((await ask('/v1/transactions?timeout=500', Buffer.from('late'))).status, 503);
  // Without a quorum, this node's log and state may be old (FINAL-1).
  await askAll({ '/v1/blocks/999': 503, '/v1/query/throw': 503, [`/v1/bundles/${unknown}`]: 503 });
});

t.test('the proofs of a ledger', async (t) => {
  const app = modulePath('apps/examples/auction/ledger.ts');
  const network = await startNetwork({ app, parameters: { viewTimeoutMs: 5_000 }, timeoutMs: PATIENCE_MS });
  t.teardown(network.stop);
  const url = network.members[0]!.httpUrl;
  const seller = demoUsers[0]!;
  const ledger = new LedgerClient({ genesis: network.genesis, url, timeoutMs: 180_000 });
  const { bytes: transaction } = await ledger.as(seller).send({ op: 'open', lot: 'vase', endsAt: Date.now() + 1e9 });
  const hash = sha256(Buffer.from(transaction)).toString('hex');
  const fate = `fates/${Buffer.from(transaction).toString('hex')}`;
  for (const path of [`outcomes/${hash}`, 'outcomes', 'proofs/state?data=00', 'list?prefix=lot', fate])
    t.equal((await described(`${url}/v1/${path}`)).status, 200, path);
  const unsent = seller.sign(ledger.chainId, {}, { id: '9', expires: Date.now() + 1_800_000 });
  t.equal((await described(`${url}/v1/fates/${Buffer.from(unsent).toString('hex')}`)).status, 202);
});

t.test('answers that an honest PBFT network does not give', async (t) => {
  const { url, replica } = await world(t, {
    evidence: { pieces: [], newViews: [], read: async () => Uint8Array.of(1) },
  });
  replica.readPoint = async () => ({ height: asHeight(1) });
  for (const path of ['/v1/read-point', '/v1/evidence/new-view-1']) t.equal((await described(url + path)).status, 200);
  await replica.resetTo(320);
  t.equal((await described(`${url}/v1/log/tile/0/000`)).status, 410);
});

t.test('every route has answered with 200', async (t) => t.same([...unseen], []));
