// `synod node repair` in the hands of an unlucky operator: on a running node, with two keys, and without epoch proofs.
// Suite: wide.

import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { loadNodeFiles } from '../../cli/shared/node-files.ts';
import { findFreePortRange } from '../../cli/shared/ports.ts';
import { DamageRecord } from '../../daemon/shared/damage-record.ts';
import { encodeSignState } from '../../keys/guard/sign-state.ts';
import { openSignState } from '../../keys/guard/sign-state-file.ts';
import { setField } from '../../lab/bench/harness/cluster.ts';
import { asEpoch, asView } from '../../protocol/base/types.ts';
import { openClassic } from '../../storage/leveldb.ts';
import { openStore } from '../../storage/open.ts';
import { filesIn } from '../support/chaos/damage-net.ts';
import { Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const NODE = 'net/node-0';

async function createNetwork(t: Test, protocol: string) {
  const cwd = testdir(t);
  const at = (name: string) => join(cwd, NODE, name);
  const run = (line: string) => synod(line.split(' '), { cwd });
  await run(`init net --unencrypted --protocol ${protocol}`);

  /** Generates `new.key`, and names it in this field of the config. */
  const addKey = async (field: 'key' | 'nextKey') => {
    await run(`keys generate ${NODE}/new.key --unencrypted --sign-state net/genesis.json`);
    setField(at('config.json'), field, 'new.key');
  };
  const listAsideFiles = () => filesIn(at('.')).filter((name) => name.includes('.aside-'));
  return { cwd, at, run, addKey, listAsideFiles };
}

t.test('[DMG-15] no repair changes a node that runs as an observer', async (t) => {
  const { cwd, run, listAsideFiles } = await createNetwork(t, 'raft');
  const port = await findFreePortRange('127.0.0.1', 2);
  await run(`observe net/genesis.json ${NODE}/observer --init --unencrypted --port ${port}`);
  const node = new Program(['start', `${NODE}/observer`, '--observe'], { cwd });
  t.teardown(() => node.end());
  await node.printed('observing');

  for (const option of ['--new-key', '--log', '--readmit'])
    t.match(await run(`node repair ${NODE}/observer ${option}`), { code: 1, stdout: /^$/, stderr: /storage-locked/ });
  t.same(listAsideFiles(), []);
});

t.test('[DMG-15] a converted log is known to be open, although its mark is damaged', async (t) => {
  const { at, run, listAsideFiles } = await createNetwork(t, 'pbft');
  const engine = await openClassic(at('data/log/classic-level'));
  t.teardown(() => engine.close());
  writeFileSync(at('data/log/BACKEND'), 'classic-mevel/\n');

  t.match(await run(`node repair ${NODE} --new-key`), { code: 1, stdout: /^$/, stderr: /storage-locked/ });
  t.same(listAsideFiles(), []);
});

t.test('[DMG-15] a repair needs no folder for temporary files', async (t) => {
  const { cwd, at } = await createNetwork(t, 'pbft');
  const repair = () => synod(['node', 'repair', NODE], { cwd, env: { TMPDIR: at('config.json') } });
  const engine = await openStore(at('data/log'), { backend: 'classic-level' });
  t.match(await repair(), { code: 1, stdout: /^$/, stderr: /storage-locked/ });

  await engine.close();
  t.match(await repair(), { stdout: /log: valid/, stderr: /^$/ });
});

t.test('[DMG-9] only `--new-key` ends a rollback, and lost epoch proofs do not', async (t) => {
  const { at, run, addKey } = await createNetwork(t, 'pbft');
  // The member's key came with an epoch whose proof the node has lost.
  await addKey('key');
  await new DamageRecord(at('data')).recordDamage('rollback', 'a peer has shown a forgotten vote');

  t.match(await run(`node repair ${NODE}`), { code: 1, stdout: /rolled back/ });
  t.ok(new DamageRecord(at('data')).has('rollback'));
  t.match(await run(`node repair ${NODE} --new-key`), { code: 0 });
  t.notOk(new DamageRecord(at('data')).has('rollback'));
});

t.test('[DMG-16] a key from a backup never meets the sign-state of an interrupted repair', async (t) => {
  const { run } = await createNetwork(t, 'raft');
  const { stdout } = await run(`node repair ${NODE} --new-key`);
  t.match(stdout, /sign-state: moved to .*\n.*replica\.key: moved to /);
});

t.test('[DMG-16] the loss of one of two keys does not cost the key that votes', async (t) => {
  const { at, run, addKey, listAsideFiles } = await createNetwork(t, 'raft');
  await addKey('nextKey');
  rmSync(at('new.key'));
  t.match(await run(`start ${NODE}`), { stderr: /key-file-missing[\s\S]*--new-key/ });

  writeFileSync(at('passphrase'), 'secret\n');
  const repair = `node repair ${NODE} --new-key --passphrase-file ${NODE}/passphrase`;
  t.match(await run(repair), { code: 2, stderr: /remove `nextKey`/ });
  t.same(listAsideFiles(), []);
  setField(at('config.json'), 'nextKey', undefined);
  t.match(await run(`node repair ${NODE}`), { code: 0, stdout: /nothing to repair; next: synod start \S+\n$/ });
});

t.test('[CFT-R-1] a member that has lost its epoch proofs is not repaired as an observer', async (t) => {
  const { at, run, addKey } = await createNetwork(t, 'raft');
  await addKey('key');
  const { signState, owner } = (await loadNodeFiles(at('.'))).keys[0]!;
  const { file, state } = (await openSignState(signState, owner))!;
  await file.write(encodeSignState({ ...state, marks: { ...state.marks, epoch: asEpoch(1), view: asView(3) } }));
  await file.close();

  const before = readFileSync(signState);
  for (const option of ['--log', '--readmit'])
    t.match(await run(`node repair ${NODE} ${option}`), { code: 2, stderr: /guard-memory-lost/ });
  t.same(readFileSync(signState), before);
});
