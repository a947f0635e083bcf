// The part of client/lookup.test.ts that dials across the worst allowed link, in namespaces of its own.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { connect, createServer as createTcpServer } from 'node:net';
import { pipeline } from 'node:stream';
import { NodeApi } from '../../../cli/shared/node-api.ts';
import { FIRST_ANSWER_MS } from '../../../client/net/dial-times.ts';
import { openWebSocket } from '../../../client/net/socket.ts';
import { exitNow } from '../../../daemon/process/exit.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { dial } from '../../../daemon/transport/dial.ts';
import { defaultOptions } from '../../../daemon/transport/options.ts';
import { ROUND_TRIP_MS_MAX } from '../../../protocol/engine/paths.ts';
import { eventually } from '../eventually.ts';
import { tlsWebSocketServer } from '../sockets/sockets.ts';

const path = spawn('python3', [projectPath('test/support/hosts/far-path.py'), `${ROUND_TRIP_MS_MAX}`]);
await once(path.stdout, 'data');
// Only the second address answers. IPv6 has no route, and the other addresses are silent.
writeFileSync('/etc/hosts', '10.77.0.9 far.test\n10.77.0.2 far.test\n2001:db8::7 far.test\n10.77.0.8 far.test\n');

const servers = [
  createServer((_, response) => response.end('{}')).listen(7000),
  // The WebSocket server listens only on loopback.
  createTcpServer((socket) => pipeline(socket, connect(7002, '127.0.0.1'), socket, () => {})).listen(7001),
  tlsWebSocketServer(7002),
];
await Promise.all(servers.map((server) => once(server, 'listening')));
assert.ok(process.env.HTTP_PROXY, 'the environment names a forward proxy, which does not exist');

const url = 'ws://far.test:7001';
const dialAsClient = () =>
  new Promise<boolean>((resolve) =>
    openWebSocket(url, { open: () => resolve(true), message() {}, closed: () => resolve(false) }),
  );
const dialAsMember = () =>
  new Promise<boolean>((resolve) => {
    const events = { onOpen: () => resolve(true), onFailure: () => resolve(false) };
    dial({ url, channel: 'vote', keyHint: 'keyHint', tls: {}, options: defaultOptions, ...events });
  });

await Promise.all([
  eventually('a client connects', dialAsClient),
  eventually('a member connects', dialAsMember),
  eventually(
    'HTTP answers',
    async () => 'status' in (await new NodeApi('http://far.test:7000').fetchJsonOrProblem('/', FIRST_ANSWER_MS)),
  ),
]);
console.log('done');
exitNow(0);
