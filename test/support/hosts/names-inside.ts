// The part of client/lookup.test.ts that runs in namespaces of its own,
// with a name server and files in /etc that it controls.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { NodeApi } from '../../../cli/shared/node-api.ts';
import { abortableDnsLookup } from '../../../client/net/lookup.ts';
import { openWebSocket } from '../../../client/net/socket.ts';
import { exitNow } from '../../../daemon/process/exit.ts';
import { dial } from '../../../daemon/transport/dial.ts';
import { defaultOptions } from '../../../daemon/transport/options.ts';
import { eventually } from '../eventually.ts';
import { tlsWebSocketServer } from '../sockets/sockets.ts';
import { nameServer, type Zone } from './name-server.ts';

const zone: Zone = new Map([
  ['live.test', '127.0.0.1'],
  ['six.test', '::1'],
  ['half.test', 'ipv4-only'],
  ['listed.test', '127.0.0.9'],
  ['pod.set.svc.test', '127.0.0.2'],
  ['pod.set', '127.0.0.3'],
]);
const { asked } = await nameServer(zone);
const find = (name: string) =>
  new Promise((resolve) =>
    abortableDnsLookup()(name, { all: true }, (error, found) =>
      resolve(error?.code ?? (found as { address: string }[]).map(({ address }) => address).join()),
    ),
  );
const configure = (text: string) => writeFileSync('/etc/resolv.conf', `nameserver 127.0.0.1\n${text}\n`);

writeFileSync('/etc/hosts', '# 127.0.0.7 live.test\n::1 other Listed.test # note\n127.0.0.8\tlisted.test\n');
configure('search none.test svc.test\noptions ndots:5');
assert.equal(await find('LISTED.test'), '::1,127.0.0.8');
assert.equal(await find('localhost'), '127.0.0.1,::1');
assert.equal(await find('pod.set'), '127.0.0.2');
assert.equal(await find('pod.set.'), '127.0.0.3');
assert.equal(await find('six.test'), '::1');
configure('search none.test svc.test');
zone.set('pod.other', '127.0.0.5').set('pod.other.svc.test', '127.0.0.6').set('short.svc.test', '127.0.0.6');
assert.equal(await find('pod.other'), '127.0.0.5');
assert.equal(await find('short'), '127.0.0.6');
assert.equal(await find('half.test'), '127.0.0.4');
assert.match(String(await find('nobody.test')), /ENOTFOUND|EAI_AGAIN/);

configure('');
const server = createServer((_, response) => response.end('{}')).listen(7000, '127.0.0.1');
await Promise.all([once(server, 'listening'), once(tlsWebSocketServer(7001), 'listening')]);
const open = (name: string) =>
  new Promise((resolve) =>
    openWebSocket(`ws://${name}:7001`, { open: () => resolve('open'), message() {}, closed: resolve }),
  );
const get = (name: string) => new NodeApi(`http://${name}:7000`).fetchJsonOrProblem('/', 60_000);
const dialPeer = (name: string) =>
  new Promise((failed) =>
    dial({
      channel: 'vote',
      url: `ws://${name}:7000`,
      keyHint: 'keyHint',
      tls: {},
      options: defaultOptions,
      onOpen() {},
      onFailure: failed,
    }),
  );

// Each kind of caller asks for each of 20 dead names.
const dead = Array.from({ length: 20 }, (_, i) => `dead-${i}.test`);
for (const name of dead) zone.set(name, 'silent');
let ended = 0;
const waiting = dead.flatMap((name) => [open(name), get(name), dialPeer(name)].map((each) => each.then(() => ended++)));
await eventually('the name server is asked for every dead name', () => dead.every((name) => asked.includes(name)));
assert.equal(await open('live.test'), 'open');
assert.deepEqual(await get('live.test'), { status: 200, json: {} });
assert.match(String(await dialPeer('live.test')), /EPROTO/, 'the dial reaches the server, which has no TLS');
assert.equal(ended, 0, 'the live name has not waited for a dead one');
assert.equal(asked.filter((name) => dead.includes(name)).length, dead.length, 'one lookup for each name');
// A lookup in a thread would delay the exit.
assert.ok(!process.getActiveResourcesInfo().includes('GetAddrInfoReqWrap'));

zone.set('live.test', 'silent');
assert.equal(await open('live.test'), 'open', 'the last good address is dialled');
await Promise.all(waiting);
console.log('done');
exitNow(0);
