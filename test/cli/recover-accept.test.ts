// Which recoveries a client or a node trusts after `synod recover accept`, and which it is told to drop.

import { appendFileSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { MEMORY_FILE, type Memory, writeMemoryFile } from '../../cli/reconfigure/memory-file.ts';
import { loadEpochs } from '../../cli/shared/epochs-file.ts';
import { writeKeyFile } from '../../cli/shared/key-files.ts';
import { planOutput } from '../../cli/shared/output-files.ts';
import { loadRecoveryProofs } from '../../cli/shared/recovery-proofs.ts';
import { toHex } from '../../crypto/bytes.ts';
import { describeChange } from '../../daemon/inspect/change.ts';
import { writeEpochs } from '../../daemon/node/epoch-files.ts';
import { SecretKey } from '../../keys/keypair.ts';
import type { Hash } from '../../protocol/base/types.ts';
import { validUntilOfReplacement } from '../../protocol/epoch/replaced-recovery.ts';
import type { Control } from '../../protocol/verify/verify.ts';
import {
  controlFor,
  EpochWorld,
  opened,
  operatorKey,
  recovering,
  rekey,
  replicaKey,
  set,
} from '../support/core/epoch-world.ts';
import { memoryOfLog } from '../support/core/memories.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

const names = ['a', 'b', 'c', 'd'];
const by = ['a', 'b', 'c'];
/** The members have no addresses, so the command asks nobody. */
const members = names.map((name) => ({
  name,
  publicKey: toHex(replicaKey(name).publicKey),
  operatorKey: toHex(operatorKey(name).publicKey),
}));
const newWorld = () => new EpochWorld(names, { members }).idle(2);
const world = newWorld();

function recoveryAt(height: number, replaced?: Hash) {
  const { block, certificate, epoch } = world.blocks[height - 1]!;
  const changes = recovering(epoch, block.headerBytes, certificate, rekey('d', 'd2'));
  const body = replaced === undefined ? {} : { validUntil: validUntilOfReplacement(replaced) };
  return opened(controlFor(epoch, { changes, by, joins: { d2: 0 }, body }));
}

/** Makes the folder of a client, or of an observer that has never run. */
async function createHost(t: Test, role: 'client' | 'observer') {
  const folder = testdir(t);
  const genesis = join(folder, 'genesis.json');
  writeFileSync(genesis, world.document);
  if (role === 'observer') {
    const files = { genesis: 'genesis.json', key: 'node.key', dataDir: 'data' };
    const config = { ...files, member: 'watcher', listen: { host: '127.0.0.1', port: 7000 }, peers: {}, http: null };
    writeFileSync(join(folder, 'config.json'), JSON.stringify(config));
    await writeKeyFile(join(folder, 'node.key'), SecretKey.generate(), null);
  }

  const accept = ({ body, payload, signatures, joins }: Control, more = {}) => {
    const file = join(folder, 'recovery.json');
    const readable = { chainId: body.chainId, epoch: body.epoch, changes: body.changes.map(describeChange) };
    const annex = { links: [], ...more };
    const json = { synod: 'control', version: 1, ...readable, payload, signatures, joins, annex };
    writeFileSync(
      file,
      JSON.stringify(json, function (key, value) {
        return this[key] instanceof Uint8Array ? toHex(this[key]) : value;
      }),
    );
    return synod(['recover', 'accept', file, '--network', role === 'client' ? genesis : folder]);
  };
  const readAccepted = () => readFileSync(join(folder, 'recoveries'), 'utf8').trim().split('\n');
  return { folder, accept, readAccepted, epochsFile: join(folder, 'data', 'epochs') };
}

const genesisAccepting = ({ digest }: Control) => ({ ...world.genesis, recoveries: [digest] });

t.test('[REC-49] only the signed part of a recovery makes a client drop another one', async (t) => {
  const { accept, readAccepted } = await createHost(t, 'client');
  const first = recoveryAt(2);
  const replacement = recoveryAt(1, first.digest);

  await accept(first);
  t.strictSame(readAccepted(), [toHex(first.digest)]);
  await accept(replacement);
  t.strictSame(readAccepted(), [toHex(replacement.digest)]);
  await accept(first, { replaces: [toHex(replacement.digest)] });
  t.ok(readAccepted().includes(toHex(replacement.digest)), 'the older file, with a line that nobody has signed');
});

t.test('[REC-50] the kept proofs count only while they hold exactly the accepted recoveries', async (t) => {
  const { folder, accept } = await createHost(t, 'client');
  const first = recoveryAt(2);
  const replacement = recoveryAt(1, first.digest);
  const keptBase = (...accepted: Control[]) =>
    loadRecoveryProofs(join(folder, 'genesis.json'), {
      ...world.genesis,
      recoveries: accepted.map(({ digest }) => digest),
    })?.last.start.height;

  await accept(first);
  t.equal(keptBase(first), 2);
  t.equal(keptBase(), undefined, 'abandoned');
  t.equal(keptBase(first, replacement), undefined, 'replaced by a hash');
  await accept(replacement);
  await accept(first);
  t.equal(keptBase(first, replacement), 1, 'the older file does not bring its base back');
});

t.test('[REC-45] a draft from files that predate an accepted recovery calls the loss unknown', async (t) => {
  const { folder } = await createHost(t, 'client');
  const accepted = toHex(recoveryAt(2).digest);
  const { block, certificate } = world.blocks[1]!;
  const shown = {
    chainId: toHex(world.genesis.chainId),
    proofs: [],
    found: [{ certificate, header: block.headerBytes }],
  };
  const draftFrom = async (more: Partial<Memory> = {}) => {
    for (const name of by) {
      const { epoch: _, ...memory } = memoryOfLog(name, 2);
      const output = planOutput('--out', join(folder, name), { kind: MEMORY_FILE, overwrite: true });
      await writeMemoryFile(output, { ...memory, ...shown, ...more });
    }
    return synod(['recover', 'draft', ...by, '--network', 'genesis.json', '--plan'], { cwd: folder });
  };

  t.match(await draftFrom(), { code: 0, stdout: 'no decided block is lost' });
  const atNode = await draftFrom({ missingRecoveries: [accepted] });
  writeFileSync(join(folder, 'recoveries'), accepted);
  for (const run of [atNode, await draftFrom()]) {
    t.match(run, {
      code: 3,
      stdout: `the loss is unknown: these files are older than the accepted recovery ${accepted}`,
    });
    t.notMatch(run.stdout, 'no decided block is lost');
  }
});

t.test('[REC-53] a node does not return to a recovery that the operators have replaced', async (t) => {
  const { accept, readAccepted } = await createHost(t, 'observer');
  const first = recoveryAt(2);
  const replacement = recoveryAt(1, first.digest);

  t.match(await accept(replacement), { stdout: /^accepted: /m });
  t.match(await accept(first), { stderr: /\[recovery-replaced\]/ });
  t.strictSame(readAccepted(), [toHex(replacement.digest)]);
});

t.test('[REC-53] a node takes the proof of a replacement that begins the same epoch', async (t) => {
  const { accept, readAccepted, epochsFile } = await createHost(t, 'observer');
  const first = recoveryAt(2);
  const replacement = recoveryAt(2, first.digest);
  await accept(first);

  // The node also knows an epoch after the recovered one.
  const known = loadEpochs(genesisAccepting(first), epochsFile);
  const recovered = newWorld();
  recovered.recover(known.last);
  recovered.end({ changes: [set('heartbeatMs', 77)], by });
  known.add(recovered.links.at(-1)!);
  await writeEpochs(epochsFile, known, world.genesis);

  await accept(replacement);
  t.strictSame(readAccepted(), [toHex(replacement.digest)]);
  const after = loadEpochs(genesisAccepting(replacement), epochsFile);
  t.strictSame([after.missingRecoveries, after.last.epoch], [[], 2]);
});

t.test('[REC-44] a node keeps no checkpoint of a replaced recovery', async (t) => {
  const { folder, accept } = await createHost(t, 'observer');
  const first = recoveryAt(2);
  const state = join(folder, 'data', 'recovery-state');
  await accept(first);
  writeFileSync(state, 'a checkpoint');

  await accept(first);
  t.ok(existsSync(state), 'the same recovery again');
  await accept(recoveryAt(1, first.digest));
  t.notOk(existsSync(state));
});

t.test('[REC-46] a repeated draft does not tell clients to drop its own hash', async (t) => {
  const { folder, accept, epochsFile } = await createHost(t, 'observer');
  const first = recoveryAt(2);
  await accept(first);

  // No survivor has the base of the first recovery.
  const { proofs } = loadEpochs(genesisAccepting(first), epochsFile);
  const { block, certificate } = world.blocks[0]!;
  const shown = { chainId: toHex(world.genesis.chainId), proofs, found: [{ certificate, header: block.headerBytes }] };
  for (const name of by) {
    const { epoch: _, ...memory } = memoryOfLog(name, 1, { enteredEpoch: 0 });
    const output = planOutput('--out', join(folder, name), { kind: MEMORY_FILE, overwrite: undefined });
    await writeMemoryFile(output, { ...memory, ...shown });
  }

  const options = ['--key', `d=${toHex(replicaKey('d2').publicKey)}`, '--network', 'genesis.json', '--force'];
  const draft = async (out: string) => {
    const { stdout } = await synod(['recover', 'draft', ...by, ...options, '--out', out], { cwd: folder });
    const hash = /the hash of this recovery: (\w+)/.exec(stdout)?.[1];
    return { hash, dropped: [...stdout.matchAll(/this replaces the recovery (\w+)/g)].map(([, each]) => each) };
  };

  const { hash } = await draft('once.json');
  appendFileSync(join(folder, 'recoveries'), `${hash}\n`);
  t.strictSame(await draft('twice.json'), { hash, dropped: [toHex(first.digest)] });
});
