// Tests how the bodies of requests count against their memory, over real sockets.

import { once } from 'node:events';
import { connect } from 'node:net';
import t, { type Test } from 'tap';
import { AddressQuota } from '../../../daemon/gateway/address-quota.ts';
import { eventually } from '../../support/eventually.ts';
import { world } from '../../support/sockets/gateway-world.ts';

const patient = { headersMsMax: 36e5, requestMsMax: 36e5, idleMsMax: 36e5 };
const CHUNKED = 'transfer-encoding: chunked';
const chunk = (data: string): string => `${data.length.toString(16)}\r\n${data}\r\n`;

/** Starts a node with so much memory for bodies. `held` returns what all its quotas count. */
async function nodeWithRoom(test: Test, bodiesBytesMax: number) {
  const node = await world(test, { http: { ...patient, bodiesBytesMax } });
  const { calls } = test.capture(AddressQuota.prototype, 'adjustUsage', AddressQuota.prototype.adjustUsage);
  // An open request counts as 1.
  const held = () => calls.reduce((sum, { args }) => sum + Number(args[1]), 0);

  const beginPost = (framing: string) => {
    const socket = connect(node.http.port, '127.0.0.1').on('error', () => {});
    const headers = `host: localhost\r\ncontent-type: application/octet-stream\r\n${framing}`;
    socket.write(`POST /v1/transactions?wait=accepted HTTP/1.1\r\n${headers}\r\n\r\n`);
    test.teardown(() => void socket.destroy());
    const nextAnswer = () => once(socket, 'data').then(String);
    return { socket, answer: nextAnswer(), nextAnswer };
  };
  const waitUntilHeld = (count: number) => eventually(`the quotas count ${count}`, () => held() === count);
  return { ...node, beginPost, waitUntilHeld };
}

t.test('HTTP-20: many tiny chunked bodies fit where one largest body would not', async (t) => {
  const { beginPost, waitUntilHeld } = await nodeWithRoom(t, 1000);
  const posts = Array.from({ length: 20 }, () => beginPost(CHUNKED));
  await waitUntilHeld(20);

  for (const [i, { socket }] of posts.entries()) socket.write(chunk(`pay ${i}`) + chunk(''));
  for (const { answer } of posts) t.match(await answer, /^HTTP\/1.1 202 /);
});

t.test('HTTP-20: a chunked body counts at most twice what has arrived, and arrives whole', async (t) => {
  const { replica, beginPost, waitUntilHeld } = await nodeWithRoom(t, 1000);
  const { socket, answer } = beginPost(CHUNKED);
  for (const [data, reserved] of Object.entries({ abc: 3, d: 6, efg: 12, hijklmnopqrstuvwxy: 25, z: 50 })) {
    socket.write(chunk(data));
    await waitUntilHeld(1 + reserved);
  }

  socket.write(chunk(''));
  t.match(await answer, /^HTTP\/1.1 202 /);
  t.equal(Buffer.from(replica.submitted[0]!.transactions[0]!).toString(), 'abcdefghijklmnopqrstuvwxyz');
});

t.test('HTTP-20: a chunked body that cannot grow is refused, but an announced one stays reserved', async (t) => {
  const { replica, beginPost, waitUntilHeld } = await nodeWithRoom(t, 1000);
  const chunked = beginPost(CHUNKED);
  chunked.socket.write(chunk('x'.repeat(100)));
  await waitUntilHeld(101);
  const announced = beginPost('content-length: 900');
  await waitUntilHeld(1002);

  chunked.socket.write(chunk('x'));
  t.match(await chunked.answer, /^HTTP\/1.1 503 .*retry-after: 1.*"code":"busy".*"mayBeOrdered":false/s);
  await waitUntilHeld(901);
  chunked.socket.write(`${chunk('x'.repeat(5000))}${chunk('')}GET /v1/genesis HTTP/1.1\r\nhost: localhost\r\n\r\n`);
  t.match(await chunked.nextAnswer(), /^HTTP\/1.1 200 /, 'the rest is discarded, and the connection goes on');

  announced.socket.write('y'.repeat(900));
  t.match(await announced.answer, /^HTTP\/1.1 202 /);
  t.equal(replica.submitted.length, 1);
});

t.test('HTTP-20: a sender that leaves in the middle of a chunked body holds nothing', async (t) => {
  const { beginPost, waitUntilHeld } = await nodeWithRoom(t, 1000);
  const { socket } = beginPost(CHUNKED);
  socket.write(chunk('half'));
  await waitUntilHeld(5);
  socket.destroy();
  await t.resolves(waitUntilHeld(0));
});
