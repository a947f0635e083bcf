// What a real node does between two of its roles.
// Suite: long.

import { execFileSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { constants, type FileHandle, open } from 'node:fs/promises';
import t from 'tap';
import { DamageNet } from '../../support/chaos/damage-net.ts';
import { eventually } from '../../support/eventually.ts';
import { Program } from '../../support/program.ts';

t.setTimeout(0);

function replaceByPipe(path: string): void {
  rmSync(path, { force: true });
  execFileSync('mkfifo', [path]);
}

/** Waits until a process reads the pipe. That process stands still until the returned handle is closed. */
function holdReaderOf(pipe: string): Promise<FileHandle> {
  const tryOpen = () => open(pipe, constants.O_WRONLY | constants.O_NONBLOCK).catch(() => undefined);
  return eventually(`a process reads ${pipe}`, tryOpen);
}

t.test('[REC-51] no command gets the files of a node before its first role, or between two roles', async (t) => {
  const net = new DamageNet(t);
  await net.found('raft', false, []);
  await net.stop('node-0');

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

  const observer = await holdReaderOf(lastWrite);
  await assertRefused('before the first role');
  replaceByPipe(lastWrite);
  await observer.close();

  const member = await holdReaderOf(lastWrite);
  await assertRefused('between two roles');
  rmSync(lastWrite);
  await member.close();

  await net.whole(['node-0']);
  await net.stop('node-1');
  t.ok(await net.order('node-0', 'with its vote'));
});
