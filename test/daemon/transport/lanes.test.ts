// A peer's two connections go through the same networks. Real sockets, through a relay that plays a firewall.

import { connect, createServer, type Socket } from 'node:net';
import t from 'tap';
import { defaultOptions } from '../../../daemon/transport/options.ts';
import { frame, Node, one, zero } from '../../support/sockets/transport-world.ts';

t.setTimeout(0);

/** Forwards bytes. After `forget`, existing connections drop everything, even a close; new ones work. */
async function firewall(to: number) {
  const sockets = new Set<Socket>();
  let known = new Set<Socket>();
  const pass = (from: Socket, into: Socket) => {
    sockets.add(from);
    known.add(from);
    from.on('data', (bytes) => known.has(from) && into.write(bytes));
    from.on('close', () => known.has(from) && into.destroy());
    from.on('error', () => {});
  };
  const server = createServer((near) => {
    const far = connect(to, '127.0.0.1');
    pass(near, far);
    pass(far, near);
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = server.address();
  if (address === null || typeof address === 'string') throw new Error('a port');
  return {
    port: address.port,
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
  'LIVE-2, A36: when a firewall has forgotten all connections, both lanes are back after the shorter silence',
  async (t) => {
    // On its own, the bulk lane would not notice the dead connection before this test times out.
    const options = {
      pingIntervalMs: 100,
      vote: { ...defaultOptions.vote, silenceMsMax: 1000 },
      bulk: { ...defaultOptions.bulk, silenceMsMax: 600_000 },
    };
    const b = await Node.open(one, [], { options });
    const wall = await firewall(b.port);
    const a = await Node.open(zero, [[one, wall.port]], { options });
    const bulkPasses = async () => {
      const [atA, atB] = [a.frames.length, b.frames.length];
      const again = setInterval(() => {
        a.transport.send(one, frame(1), 'bulk');
        b.transport.send(zero, frame(2), 'bulk');
      }, 50);
      await Promise.all([
        a.until('bulk of 1', () => a.frames.length > atA),
        b.until('bulk of 0', () => b.frames.length > atB),
      ]).finally(() => clearInterval(again));
    };
    await bulkPasses();
    wall.forget();
    await a.until('the vote lane is back', () => a.seen('connected 1') === 2);
    await bulkPasses();
    t.pass('both lanes are back');
    await Promise.all([a.close(), b.close()]);
    wall.close();
  },
);
