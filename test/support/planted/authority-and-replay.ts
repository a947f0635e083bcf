// Bugs of authority and of replays, planted one at a time. They test the insider (lab/sim/faults/insider/), which knows
// none of them.

import { pbftStateOf } from '../../../lab/sim/checks/lane-checks.ts';
import type { CheckName } from '../../../lab/sim/failure.ts';
import type { SimReplica, Surroundings } from '../../../lab/sim/world/replica.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { Core, Input } from '../../../protocol/core.ts';
import type { CoreRecovery } from '../../../protocol/engine/start.ts';
import { nameOf } from '../../../protocol/pbft/lanes.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import { Wrong } from './pbft.ts';

export interface InsiderBug {
  readonly name: string;
  readonly Replica: typeof SimReplica;
  readonly by: CheckName;
}

/** A change is checked when its batch arrives, and never again. Its batch outlasts a single-operator change. */
class TrustsWaitingChanges extends Wrong {
  constructor(id: ReplicaId, world: Surroundings) {
    // Only the chain state uses this verifier. Frames are verified as usual.
    super(id, { ...world, crypto: { ...world.crypto, verify: () => true } });
  }

  protected override makeCore(recovery: CoreRecovery): Core {
    const core = super.makeCore(recovery);
    const takeOver = core.inheritFrom.bind(core);
    core.inheritFrom = (before) => {
      const lanes = pbftStateOf(before)!.lanes; // these runs use only PBFT
      const { held } = lanes;
      lanes.held = new Map();
      takeOver(before);
      lanes.held = held;
    };
    return core;
  }
}

/** A wanted relay counts as its owner's copy. */
class TrustsWantedRelays extends Wrong {
  protected override before(inputs: readonly Input[], core: Core): readonly Input[] {
    const s = pbftStateOf(core)!; // as above
    return inputs.map((input) => {
      if (input.type !== 'message' || input.signed.kind !== 'batch') return input;
      const { signed } = input;
      const isWanted = s.lanes.wants.has(nameOf(s, signed.sender, signed.message));
      return isWanted && signed.message.flight === 0 ? { type: 'message', signed } : input;
    });
  }
}

class ForgetsRetiredBatches extends Wrong {
  protected override spoil(s: PbftState): void {
    for (const { retired } of s.lanes.all) retired.clear();
  }
}

class AcknowledgesRelays extends Wrong {
  protected override before(inputs: readonly Input[], core: Core): readonly Input[] {
    const s = pbftStateOf(core)!; // as above
    for (const input of inputs) {
      if (input.type !== 'message' || input.signed.kind !== 'batch') continue;
      const { sender, message } = input.signed;
      if (message.flight > 0 && sender !== s.self) s.paths.pendingAcks.set(sender, message.flight);
    }
    return inputs;
  }
}

/** An owner's new batch finds no room while a replica keeps one of that owner's replays. */
class GivesRoomToReplays extends Wrong {
  protected override before(inputs: readonly Input[], core: Core): readonly Input[] {
    const { lanes } = pbftStateOf(core)!; // as above
    const isCrowdedOut = (input: Input) =>
      input.type === 'message' && input.signed.kind === 'batch' && lanes.all[input.signed.sender]!.unconfirmed.size > 0;
    return inputs.filter((input) => !isCrowdedOut(input));
  }
}

export const INSIDER_BUGS: readonly InsiderBug[] = [
  {
    name: 'a change that waits in a lane is not checked again',
    Replica: TrustsWaitingChanges,
    by: 'blocks-are-authorised',
  },
  { name: 'a wanted relay enters its lane', Replica: TrustsWantedRelays, by: 'replay-changes-nothing' },
  { name: 'a batch that has had its turn is due again', Replica: ForgetsRetiredBatches, by: 'replay-changes-nothing' },
  { name: 'a relay is acknowledged to its owner', Replica: AcknowledgesRelays, by: 'replay-changes-nothing' },
  { name: "replays take their owner's room", Replica: GivesRoomToReplays, by: 'replay-changes-nothing' },
];
