// A faulty backup as a process: the real daemon, which also keeps a forged change in its lane during epoch 1.
// The change replaces every operator key, and its signatures are zeros. It names a wrong hash of the epoch, so it does
// not fit yet. After one more single-operator change, nobody compares that hash (EPO-34).
//
// node forging-replica.js config.json

import { randomInt } from 'node:crypto';
import { native } from '../../crypto/native.ts';
import { loadConfig, loadGenesis } from '../../daemon/config.ts';
import { MemberNode } from '../../daemon/node/member.ts';
import { loadKeys } from '../../daemon/node/node-keys.ts';
import { exitNow } from '../../daemon/process/exit.ts';
import { createLogger } from '../../daemon/telemetry/logging.ts';
import { SimClient } from '../../lab/sim/users/clients.ts';
import { keyPair } from '../../lab/sim/world/signatures.ts';
import { asEpoch, asHash, asHeight } from '../../protocol/base/types.ts';
import type { Core } from '../../protocol/core.ts';
import { type Change, encodeControl, encodeControlBody } from '../../protocol/verify/verify.ts';
import { must } from './wire/fixtures.ts';

const config = must(loadConfig(process.argv[2] ?? ''));
const { genesis } = must(loadGenesis(native, config.genesis));
const { members, parameters } = genesis.initial;
const epoch = asEpoch(1);

const changes = members.map(
  ({ name }): Change => ({ change: 'replace-operator-key', name, operatorKey: keyPair(`thief ${name}`).publicKey }),
);
const epochHash = asHash(new Uint8Array(32));
const forged = encodeControl({
  payload: encodeControlBody({ chainId: genesis.chainId, epoch, epochHash, validUntil: asHeight(1_000), changes }),
  signatures: members.map(({ operatorKey }) => ({ operatorKey: operatorKey!, signature: new Uint8Array(64) })),
  joins: [],
});

/** Makes the core send the change to all members, twice in each view timeout. */
function keepInLane(core: Core): void {
  const step = core.step.bind(core);
  let dueAt = 0;
  core.step = (inputs, now) => {
    const ready = step(inputs, now);
    if (now < dueAt) return ready;
    dueAt = now + parameters.viewTimeoutMs / 2;

    const client = new SimClient(genesis, 'thief', randomInt(2 ** 40));
    const bundles = [client.bundle([forged], { validUntil: core.explain().height + 60 })];
    const message = { kind: 'batch', epoch, number: Date.now(), flight: 0, bundles } as const;
    return { ...ready, send: [...ready.send, { to: 'all', message }] };
  };
}

const { logger } = createLogger({ ...config.log, member: config.member });
const course = { mayObserve: false, last: 'none' } as const;
const node = await MemberNode.start(config, await loadKeys(config, logger), logger, course, {
  core: (core) => core.explain().epoch === epoch && keepInLane(core),
});
if (!(node instanceof MemberNode)) throw new Error('a liar must be a member');
await node.done;
exitNow(1);
