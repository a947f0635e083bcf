// Creates the core for the protocol that an epoch's document names. No other file knows all the cores.
//
// The daemon and the simulator call `makeCore` at each start, and at the start of each epoch. A replay of the flight
// recorder calls `restoreCore`. A core from a keyframe must never vote, because the key may have signed more since the
// keyframe was taken.

import type { Bytes } from '../crypto/bytes.ts';
import { InvariantViolation } from './base/assert.ts';
import { asMillis, asView, type Millis } from './base/types.ts';
import type { Core } from './core.ts';
import type { CrashCore } from './crash/core.ts';
import type { CoreOptions, CoreRecovery } from './engine/start.ts';
import { BasicPaxos } from './paxos/basic.ts';
import { CheapPaxos } from './paxos/cheap.ts';
import { FastPaxos } from './paxos/fast.ts';
import { MultiPaxos } from './paxos/multi.ts';
import { Pbft } from './pbft/pbft.ts';
import { Raft } from './raft/raft.ts';
import type { KeyframeRefusal } from './recording/keyframe.ts';

/** Throws if the recovered data contradicts itself. */
export function makeCore(options: CoreOptions, recovery: CoreRecovery, now: Millis): Core {
  switch (protocolOf(options)) {
    case 'pbft':
      return new Pbft(options, recovery, now);
    default:
      return makeCrashCore(options, recovery, now);
  }
}

/** Restores a core from its keyframe. For inspection only, never for a replica that votes. */
export function restoreCore(options: CoreOptions, keyframe: Bytes): Core | KeyframeRefusal {
  if (protocolOf(options) !== 'pbft')
    return makeCrashCore(options, EMPTY_RECOVERY, asMillis(0)).restoreFromKeyframe(keyframe);
  return Pbft.restore(options, keyframe);
}

const protocolOf = ({ genesis, document }: CoreOptions) => (document ?? genesis.initial).protocol;

const EMPTY_RECOVERY: CoreRecovery = { log: null, guard: { view: asView(0), led: null, lock: null } };

function makeCrashCore(options: CoreOptions, recovery: CoreRecovery, now: Millis): CrashCore {
  switch (protocolOf(options)) {
    case 'pbft':
      throw new InvariantViolation('no protocol of the crash-fault family');
    case 'basic-paxos':
      return new BasicPaxos(options, recovery, now);
    case 'multi-paxos':
      return new MultiPaxos(options, recovery, now);
    case 'cheap-paxos':
      return new CheapPaxos(options, recovery, now);
    case 'fast-paxos':
      return new FastPaxos(options, recovery, now);
    case 'raft':
      return new Raft(options, recovery, now);
  }
}
