// The commands of a recovery are killed at each of their steps, and repeated. Real processes.
// Suite: wide.

import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import t from 'tap';
import { loadNodeFiles } from '../../../cli/shared/node-files.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { inspectSignState } from '../../../keys/guard/sign-state-file.ts';
import { GENESIS } from '../../support/hosts/epoch-net.ts';
import { namesOf, RecoveryNet } from '../../support/hosts/recovery-net.ts';
import { synod } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const NODE_OPTIONS = `--import=${pathToFileURL(modulePath('test/support/kill-at-step.ts'))}`;

const listFiles = (folder: string): string[] =>
  readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .map((name) => join(folder, name))
    .filter((path) => statSync(path).isFile());

/** Returns a function that puts the present files back. It writes in place, so a sign-state is not taken for a copy. */
function rememberFiles(folder: string): () => void {
  const files = new Map(listFiles(folder).map((path) => [path, readFileSync(path)]));
  return () => {
    for (const path of listFiles(folder)) if (!files.has(path)) rmSync(path);
    for (const [path, bytes] of files) writeFileSync(path, bytes);
  };
}

t.test('[REC-55] a killed step of a recovery completes when it is repeated', async (t) => {
  const net = new RecoveryNet(t, testdir(t));
  const all = namesOf(3);
  const rekeyed = ['node-0', 'node-2'];

  /** Kills the command at each step, each time from the same files, and then calls `check`. Returns the number of steps. */
  async function killAtEachStep(args: readonly string[], check: (at: number) => Promise<void>): Promise<number> {
    const reset = rememberFiles(net.dir);
    for (let at = 1; ; at++) {
      const { code, stderr } = await synod(args, { cwd: net.dir, env: { NODE_OPTIONS, KILL_AT_STEP: String(at) } });
      if (code === 0 || code === 3) return at - 1;
      t.notMatch(stderr, 'synod:', `${args[1]} is killed at step ${at}`);
      await check(at);
      reset();
    }
  }

  await net.init({ protocol: 'raft', parameters: { viewTimeoutMs: 1_000 } });
  net.separateHosts(all);
  for (const name of all) net.start(name);
  await net.write('node-1', 2);
  await net.stop('node-1');
  await net.write('node-0', 4);
  await Promise.all(all.map(net.stop));
  await net.replaceHost('node-2');
  for (const name of ['node-0', 'node-1']) await net.freeze(name);
  await net.signRecovery(['node-0', 'node-1'], ['node-2'], all);
  await net.accept('node-1');
  await net.replaceHost('node-0');

  step(t, 'the export of a log below the base verifies');
  await net.ok('audit', 'export', '--offline', '--network', 'net/node-1', '--out', 'behind.chain');
  t.match(await net.synod('verify', 'behind.chain', ...GENESIS), { code: 0 });
  await net.ok('recover', 'accept', 'recovery.json', ...GENESIS);

  const { signState, owner } = (await loadNodeFiles(net.path('net/node-1'))).keys[0]!;
  const readState = () => inspectSignState(signState, owner);

  step(t, 'the freeze and the draft');
  const freeze = ['recover', 'freeze', 'net/node-1', '--out', 'node-1.memory', '--overwrite'];
  const freezes = await killAtEachStep(freeze, async () => {
    t.match(await net.synod(...freeze), { code: 0, stdout: /votes no more in epoch 1/ });
  });

  const keys = rekeyed.flatMap((name) => ['--key', `${name}=${net.keyOf(name)}`]);
  const draft = [
    'recover',
    'draft',
    'node-1.memory',
    ...keys,
    ...GENESIS,
    '--force',
    '--out',
    'new.json',
    '--overwrite',
  ];
  const drafts = await killAtEachStep(draft, async () => {
    t.match(await net.synod(...draft), { stdout: /the hash of this recovery/ });
  });
  t.ok(freezes > 0 && drafts > 0, 'both were killed');
  await net.signRecovery(['node-1'], rekeyed, all);

  step(t, 'the acceptance of a replacement');
  let isAmbiguousStepMet = false;
  const firstEpochs = readFileSync(net.path('net/node-1/data/epochs'));
  await killAtEachStep(['recover', 'accept', 'recovery.json', '--network', 'net/node-1'], async (at) => {
    const hasNewEpochs = !readFileSync(net.path('net/node-1/data/epochs')).equals(firstEpochs);
    if (hasNewEpochs && (await readState())?.epoch === 1) {
      isAmbiguousStepMet = true;
      const reset = rememberFiles(net.dir);
      await net.freeze('node-1');
      t.match(await net.tryAccept('node-1'), { stderr: /\[guard-frozen\]/ }, 'a freeze in between stays');
      reset();
    }

    t.match(await net.tryAccept('node-1'), { code: 0 }, `after step ${at}`);
    t.match(await readState(), { frozen: true, epoch: 0 });
    t.notOk(existsSync(net.path('net/node-1/data/recovery-unfinished')));
  });
  t.ok(isAmbiguousStepMet);

  step(t, 'the member votes');
  await net.accept('node-0');
  for (const name of ['node-0', 'node-1']) net.start(name);
  await net.write('node-1');
});
