// A peer's two connections go through the same networks. Real sockets, through a relay that plays a firewall.

import { connect, createServer, type Socket } from 'node:net';
import t from 'tap';
import { defaultOptions } from '../../../daemon/transport/options.ts';
import { asHash } from '../../../protocol/base/types.ts';
import { eventually } from '../../support/eventually.ts';
import { frame, keyOf, Node, one, two, zero } from '../../support/sockets/transport-world.ts';

t.setTimeout(0);

/**
 * Forwards bytes. After `forget`, existing connections drop everything, even a close; new ones work. A direction ends
 * for good at a chunk above its limit.
 */
async function firewall(to: number, bytesMax = { out: Infinity, back: Infinity }) {
  const sockets = new Set<Socket>();
  let known = new Set<Socket>();
  const pass = (from: Socket, into: Socket, way: 'out' | 'back') => {
    let isStuck = false;
    sockets.add(from);
    known.add(from);
    from.on('data', (bytes) => {
      isStuck ||= bytes.length > bytesMax[way];
      if (known.has(from) && !isStuck) into.write(bytes);
    });
    from.on('close', () => known.has(from) && into.destroy());
    from.on('error', () => {});
  };
  const server = createServer((near) => {
    const far = connect(to, '127.0.0.1');
    pass(near, far, 'out');
    pass(far, near, 'back');
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = server.address();
  if (address === null || typeof address === 'string') throw new Error('a port');
  return {
    port: address.port,
    connections: () => sockets.size / 2,
    forget: () => {
      known = new Set();
    },
    close: () => {
      for (const socket of sockets) socket.destroy();
      server.close();
    },
  };
}

t.test(
  'LIVE-2, A36: when a firewall has forgotten all connections, both channels are back after the shorter silence',
  async (t) => {
    // On its own, the bulk channel would not notice the dead connection before this test times out.
    const options = {
      pingIntervalMs: 100,
      vote: { ...defaultOptions.vote, silenceMsMax: 1000 },
      bulk: { ...defaultOptions.bulk, silenceMsMax: 600_000 },
    };
    const b = await Node.open(one, [], { options });
    const wall = await firewall(b.port);
    const a = await Node.open(zero, [[one, wall.port]], { options });
    const bulkPasses = async () => {
      const atA = a.frames.length;
      const atB = b.frames.length;
      const again = setInterval(() => {
        a.transport.send(one, frame(1), 'bulk');
        b.transport.send(zero, frame(2), 'bulk');
      }, 50);
      await Promise.all([
        eventually('a bulk frame of 1 has arrived', () => a.frames.length > atA),
        eventually('a bulk frame of 0 has arrived', () => b.frames.length > atB),
      ]).finally(() => clearInterval(again));
    };
    await bulkPasses();
    wall.forget();
    await eventually('the vote channel is back', () => a.seen('connected 1') >= 2);
    await bulkPasses();
    t.pass('both channels are back');
    await Promise.all([a.close(), b.close()]);
    wall.close();
  },
);

const lines = (node: Node) => node.logs.filter((line) => !line.startsWith('debug') && !line.includes('peer connected'));
const codeAt = (node: Node, peer: number) =>
  node.transport.connectionFailures().find(({ replica }) => replica === peer)?.code;
const quick = { sweepMs: 20, backoffMsMin: 5, backoffMsMax: 20 };

t.test('the reason of failed dials is reported, and logged once for each change', async (t) => {
  const first = await Node.open(one);
  const { port } = first;
  await first.close();
  const a = await Node.open(zero, [[one, port]], { options: quick });
  t.teardown(() => a.close());
  const said = (code: string) => lines(a).filter((line) => line.includes(`"peer":"r1","code":"${code}"`)).length;
  const fails = async (code: string) => {
    await eventually(`the log names ${code}`, () => said(code) > 0);
    const before = a.logs.length;
    await eventually('more dials are logged', () => a.logs.length > before + 10);
    t.strictSame([codeAt(a, one), said(code)], [code, 1]);
  };
  await fails('refused');
  t.equal(codeAt(a, two), 'no-address', 'only that peer can dial');
  for (const [code, more] of [
    ['other-chain', { chain: asHash(new Uint8Array(32)) }],
    ['wrong-key', { key: keyOf('somebody') }],
  ] as const) {
    const b = await Node.open(one, [], { port, ...more });
    await fails(code);
    await b.close();
  }
  const b = await Node.open(one, [], { port });
  t.teardown(() => b.close());
  await eventually(
    'member 1 is connected, with no problem',
    () => a.seen('connected 1') > 0 && codeAt(a, one) === undefined,
  );

  for (const [code, more] of [
    ['certificate-invalid', { ca: '' }],
    ['key-refused', { key: keyOf('somebody') }],
  ] as const) {
    const c = await Node.open(two, [[one, port]], { options: quick, ...more });
    await eventually(`the problem is ${code}`, () => codeAt(c, one) === code).finally(() => c.close());
  }
});

for (const way of ['out', 'back'] as const)
  t.test(`a path that loses large packets is found, and its repair too: ${way}`, async (t) => {
    const limits = { out: Infinity, back: Infinity, [way]: 2500 };
    const b = await Node.open(one);
    const wall = await firewall(b.port, limits);
    const options = { ...quick, pingIntervalMs: 100, handshakeMsMax: 2000 };
    const a = await Node.open(zero, [[one, wall.port]], { options });
    t.teardown(() => Promise.all([a.close(), b.close()]).then(wall.close));
    await eventually('member 1 is connected', () => a.seen('connected 1') > 0);
    a.transport.send(one, frame(0), 'bulk');
    await eventually('a small frame passes', () => b.frames.length > 0);
    if (way === 'out') a.transport.send(one, frame(1, 20_000), 'bulk');
    else b.transport.send(zero, frame(1, 20_000), 'bulk');
    await eventually('the problem is small-frames', () => codeAt(a, one) === 'small-frames');
    t.match(lines(a).join(), /warn connection fails {"peer":"r1","code":"small-frames"/);

    // The old bulk connection stays silent, as behind a full uplink, so the tests go on.
    limits[way] = Infinity;
    await eventually('the problem is gone', () => codeAt(a, one) === undefined);
    const logged = lines(a).length;
    const tests = wall.connections();
    await eventually('the path is tested three more times', () => wall.connections() >= tests + 3);
    t.notMatch(lines(a).slice(logged).join(), 'small-frames', 'a silent channel alone is no such reason');
  });
