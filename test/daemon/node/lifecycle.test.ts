// What a real node does between two of its roles.
// Suite: long.

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { constants, open } from 'node:fs/promises';
import { createServer } from 'node:net';
import t from 'tap';
import { DamageNet } from '../../support/chaos/damage-net.ts';
import { eventually } from '../../support/eventually.ts';
import { Program } from '../../support/program.ts';

t.setTimeout(0);

function replaceByPipe(path: string): void {
  rmSync(path, { force: true });
  execFileSync('mkfifo', [path]);
}

/** A process that opens a pipe for reading stands still until somebody opens it for writing, as this function does. */
async function releaseReaderOf(pipe: string): Promise<void> {
  const tryOpen = () => open(pipe, constants.O_WRONLY | constants.O_NONBLOCK).catch(() => undefined);
  await (await eventually(`a process reads ${pipe}`, tryOpen)).close();
}

t.test('[REC-51] no command gets the files of a node before its first role, or between two roles', async (t) => {
  const net = new DamageNet(t);
  await net.found('raft', false, []);
  await Promise.all(net.names.map(net.stop));

  // A node asks its peers for later epochs only just before it first becomes a member.
  const peer = createServer((socket) => socket.destroy()).listen(net.config('node-1').listen);
  t.teardown(() => void peer.close());
  const asksPeers = once(peer, 'connection');

  // With --observe, a member is first an observer. Each role reads this file just before it opens the log.
  const lastWrite = net.path('node-0', 'data/last-write');
  replaceByPipe(lastWrite);
  const node = new Program(['start', net.path('node-0'), '--observe']);
  net.nodes.set('node-0', node);
  const assertRefused = async (when: string) =>
    t.match(
      await net.synod('node', 'repair', net.path('node-0'), '--new-key'),
      { code: 1, stdout: /^$/, stderr: /\[storage-locked\]/ },
      when,
    );

  await node.printed('the key is not encrypted');
  await assertRefused('before the first role');
  await releaseReaderOf(lastWrite);

  await asksPeers;
  await assertRefused('between two roles');
  // With both of its ends open, the pipe holds nobody any longer.
  const bothEnds = await open(lastWrite, 'r+');
  t.teardown(() => bothEnds.close());

  net.start('node-2');
  await net.whole(['node-0']);
  t.ok(await net.order('node-0', 'with its vote'));
});
