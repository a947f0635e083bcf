// Which recoveries stop a member, and which must not. test/e2e/crash/returning-members.test.ts has real processes.

import { join } from 'node:path';
import t, { type Test } from 'tap';
import { createSignState } from '../../../cli/shared/network-files.ts';
import type { Bytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { NodeConfig } from '../../../daemon/config.ts';
import { findOrOpenGuard } from '../../../daemon/node/node-keys.ts';
import { stopIfEpochRecovered } from '../../../daemon/node/recovered-epoch.ts';
import { inspectSignState } from '../../../keys/guard/sign-state-file.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { asEpoch } from '../../../protocol/base/types.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import {
  controlFor,
  EpochWorld,
  encodeEnd,
  recovering,
  rekey,
  set,
  withoutSignatures,
} from '../../support/core/epoch-world.ts';
import { crashProtocols } from '../../support/hosts/recovery-net.ts';
import { testdir } from '../../support/testdir.ts';

const abc = ['a', 'b', 'c'];
const worldOf = (protocol: Protocol, names = [...abc, 'd']) => new EpochWorld(names, { protocol }).idle(2);
const secret = SecretKey.fromSeed(native.sha256(Buffer.from('a key of the synod simulator, and no secret: replica a')));

/** Returns the proof of a recovery at the world's last block. */
function recoveryOf(world: EpochWorld, by = abc, spoil = (control: Bytes) => control): Bytes {
  const { block, certificate, epoch } = world.blocks.at(-1)!;
  const changes = recovering(epoch, block.headerBytes, certificate, rekey('b', 'b2'));
  const control = controlFor(epoch, { changes, by, joins: { b2: 0 }, body: { validUntil: block.header.height } });
  return encodeEnd(epoch, { headerBytes: block.headerBytes, certificate, control: spoil(control) });
}

interface Knowledge {
  readonly member?: string;
  readonly logEpoch?: number;
  readonly guardEpoch?: number;
}

/** Shows the proofs to a member in this order, and returns what has become of the member and its sign-state. */
async function show(t: Test, world: EpochWorld, proofs: readonly Bytes[], knowledge: Knowledge = {}) {
  const { member = 'a', logEpoch = 0, guardEpoch = 0 } = knowledge;
  const { genesis } = world;
  const signState = join(testdir(t), 'sign-state');
  const config = { member, signState } as NodeConfig;
  const key = { path: `${signState}.key`, secret };
  await createSignState(signState, secret, genesis);
  if (guardEpoch > 0) {
    const guard = await findOrOpenGuard([], key, config, world.epoch);
    guard.beginEpoch(asEpoch(guardEpoch));
    await guard.flushToDisk();
    await guard.close();
  }

  const epochs = new EpochChain({ genesis, crypto: native });
  for (const proof of proofs) epochs.add(proof);
  const node = { config, keys: [key], epochs, own: world.documents[logEpoch]! };
  const code = await stopIfEpochRecovered(epochs.unacceptedRecovery, node).catch((error) => error.code);
  const state = await inspectSignState(signState, { publicKey: secret.publicKey, chainId: genesis.chainId });
  return { code, frozenEpoch: state!.frozen ? state!.epoch : null };
}

const stoppedIn = (frozenEpoch: number) => ({ code: 'epoch-recovered', frozenEpoch });
const untouched = { code: undefined, frozenEpoch: null };
const shows = (t: Test, title: string, expected: object, ...args: [EpochWorld, Bytes[], Knowledge?]) =>
  t.test(title, async (t) => t.strictSame(await show(t, ...args), expected));

t.test('[REC-35] a signed recovery of the latest known epoch freezes the key', async (t) => {
  for (const protocol of crashProtocols) {
    const world = worldOf(protocol);
    await shows(t, protocol, stoppedIn(0), world, [recoveryOf(world)]);
  }

  const world = worldOf('pbft');
  world.end({ changes: [{ change: 'set-protocol', protocol: 'raft' }], by: abc });
  const proofs = [...world.links, recoveryOf(world.idle(1))];
  await shows(t, 'the log is still in an earlier epoch, under PBFT', stoppedIn(1), world, proofs);
});

t.test('[REC-35] nothing else stops a member', async (t) => {
  const pbft = worldOf('pbft');
  await shows(t, 'PBFT', untouched, pbft, [recoveryOf(pbft)]);

  const world = worldOf('raft');
  const recovery = recoveryOf(world);
  await shows(t, 'too few operators', untouched, world, [recoveryOf(world, ['a', 'b'])]);
  await shows(t, 'a signer that is not an operator', untouched, world, [recoveryOf(world, ['a', 'b', 'x'])]);
  await shows(t, 'forged signatures', untouched, world, [recoveryOf(world, abc, withoutSignatures)]);
  await shows(t, 'another network of these operators', untouched, world, [recoveryOf(worldOf('raft', abc))]);
  await shows(t, 'an observer', untouched, world, [recovery], { member: 'watcher' });

  world.end({ changes: [set('heartbeatMs', 77)], by: abc });
  await shows(t, 'an ended epoch', untouched, world, [...world.links, recovery]);
  await shows(t, 'an epoch whose end comes with a later answer', untouched, world, [recovery, ...world.links]);
  await shows(t, 'an epoch that the log has left', untouched, world, [recovery], { logEpoch: 1 });
  await shows(t, 'an epoch that the sign-state has left', untouched, world, [recovery], { guardEpoch: 1 });
});
