// Plants a bug in each way of answering a client. The connection must end, and the node must go on.

import { ServerResponse } from 'node:http';
import { mock } from 'node:test';
import t from 'tap';
import { ClientConnection } from '../../../daemon/gateway/client-connection.ts';
import { ANSWER_BUG, createFailureReporter } from '../../../daemon/gateway/failures.ts';
import { FollowSource } from '../../../daemon/gateway/follow-source.ts';
import { ReceiptMaker } from '../../../daemon/gateway/receipt-maker.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import { StorageError } from '../../../storage/errors.ts';
import { eventually } from '../../support/eventually.ts';
import { Program } from '../../support/program.ts';
import { bundleOf, type GatewayClient, type World, world } from '../../support/sockets/gateway-world.ts';

t.setTimeout(0);
t.afterEach(() => mock.restoreAll());

const planted = new TypeError('planted');
const bug = (): never => {
  throw planted;
};
const once = { times: 1 };

/** Decides a bundle of this client, with the bug planted after the admission. */
async function decideWith({ replica }: World, client: GatewayClient, plant: () => void): Promise<void> {
  const bundle = bundleOf();
  client.submit(bundle);
  await client.admission();
  plant();
  await replica.decide([[bundle]]);
}

const answers: Record<string, (node: World, client: GatewayClient) => unknown> = {
  'a head'({ replica }, client) {
    mock.method(replica, 'quorumTime', bug, once);
    client.send({ kind: 'query-head' });
  },
  'the news of a view'({ replica }) {
    mock.method(replica, 'quorumTime', bug, once);
    replica.emit({ type: 'view-entered', view: asView(2), primary: asReplicaId(2) });
  },
  'an admission'(_, client) {
    mock.method(ClientConnection.prototype, 'onAdmission', bug, once);
    client.submit(bundleOf());
  },
  'the making of a receipt': (node, client) =>
    decideWith(node, client, () => mock.method(ReceiptMaker.prototype, 'receiptAt', bug, once)),
  'the sending of a receipt': (node, client) =>
    decideWith(node, client, () => mock.method(ClientConnection.prototype, 'send', bug, once)),
  'a lookup'({ replica }, client) {
    mock.method(replica.log, 'findBundle', bug, once);
    client.send({ kind: 'query-bundle', question: 1, digest: bundleOf().digest });
  },
  'a checkpoint'(_, client) {
    mock.method(ClientConnection.prototype, 'send', bug, once);
    client.send({ kind: 'query-checkpoint' });
  },
  'a stream'(_, client) {
    mock.method(FollowSource.prototype, 'lowestAvailableHeight', bug, once);
    client.send({ kind: 'follow', from: asHeight(1), to: asHeight(0), credit: 1, headersOnly: false });
  },
};

for (const [name, fail] of Object.entries(answers))
  t.test(`[GEN-1] a bug in ${name} ends only that connection`, async (t) => {
    const node = await world(t);
    const victim = await node.client();
    const other = await node.client();
    await Promise.all([victim.settled(), other.settled()]);
    await fail(node, victim);
    t.equal(await victim.closed(), 'internal');
    t.strictSame(node.errors.splice(0), [planted]);
    await decideWith(node, other, () => {});
    t.equal((await other.next('receipts')).receipts.length, 1);
  });

t.test('[GEN-1] the HTTP API outlives a bug in writing, and calls no decided bundle refused', async (t) => {
  const { url, errors, replica } = await world(t);
  mock.method(ServerResponse.prototype, 'writeHead', bug, once);
  await t.rejects(fetch(`${url}/v1/status`));
  mock.method(ReceiptMaker.prototype, 'receiptAt', bug, once);
  const headers = { 'content-type': 'application/octet-stream' };
  const answer = fetch(`${url}/v1/transactions`, { method: 'POST', headers, body: 'a' });
  await replica.decide([[await eventually('the bundle is submitted', () => replica.submitted[0])]]);
  t.has(await (await answer).json(), { error: { code: 'undecided', mayBeOrdered: true } });
  t.strictSame(errors.splice(0), [planted, planted]);
});

t.test('a bug is logged and counted, and a failed read is no bug', async (t) => {
  const { metrics } = await world(t);
  const lines: string[] = [];
  const note = (_: object, message: string) => lines.push(message);
  const report = createFailureReporter({
    meter: metrics,
    logger: { debug: note, info: note, warn: note, error: note },
  });
  report(planted);
  report(new StorageError('storage-closed'));
  t.same(lines, [ANSWER_BUG, 'a client got no answer']);
  t.match(await metrics.scrape(), /^synod_answer_bugs_total 1$/m);
});

t.test('the log line of a bug fails a test of processes', async (t) => {
  const script = `import(process.argv[1]).then(({ Program }) => new Program([process.argv[2]], { executable: 'echo' }))`;
  const args = ['-e', script, modulePath('test/support/program.ts'), ANSWER_BUG];
  t.match(await new Program(args, { executable: process.execPath }).ended, { code: 1, stderr: /answer-bug/ });
});
