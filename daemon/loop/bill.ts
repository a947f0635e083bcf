// Adds up what each frame of one turn costs, and charges the frame's sender after the core's step (SHARE-1). shares.ts
// explains the time accounts.
//
// A frame causes work in three places:
//   1. The inbox decodes and verifies the frame.
//   2. The core takes the message. The core tells an observer when it does, because it has no clock.
//   3. The core runs its rules, once for all inputs. If the step writes or decides something, the rules did the work of
//      ordering, and nobody pays for them. Otherwise the inputs share their time with the owners of the batches
//      that have waited long. A liar's full lane slows every step, and the honest senders must not pay for that.
//
// Example: a turn has a status with thousands of names, and a vote that completes no quorum. The core needs 9 ms for
// the status, 0.01 ms for the vote, and 0.2 ms for its rules. Beside its checks, the status costs 9.1 ms, and the vote
// 0.11 ms.

import type { ReplicaId } from '../../protocol/base/types.ts';
import type { Input, Ready, StepObserver } from '../../protocol/core.ts';
import type { ReplicaMessage, Verified } from '../../protocol/wire/replica-messages.ts';
import type { Channel } from './kinds.ts';
import type { PeerShares } from './shares.ts';

interface FrameCost {
  readonly from: ReplicaId;
  readonly channel: Channel;
  ms: number;
  isRequested: boolean;
}

export class TurnBill {
  readonly #shares: PeerShares;
  readonly #costs = new Map<Verified<ReplicaMessage>, FrameCost>();

  constructor(shares: PeerShares) {
    this.#shares = shares;
  }

  /** Notes a verified message, with the peer that brought it and what the frame has cost so far. */
  addMessage(signed: Verified<ReplicaMessage>, from: ReplicaId, channel: Channel, ms: number): void {
    this.#costs.set(signed, { from, channel, ms, isRequested: false });
  }

  /** Runs the step with these inputs, charges every noted frame, and returns the step's Ready. */
  runStepAndCharge(inputs: readonly Input[], step: (observer?: StepObserver) => Ready): Ready {
    let rulesCost = this.#shares.meterWork('rules');
    const ready = step((signed, isRequested) => {
      const cost = this.#costs.get(signed);
      const messageCost = this.#shares.meterWork(cost?.from ?? signed.sender);
      return () => {
        if (cost !== undefined) Object.assign(cost, { ms: cost.ms + messageCost(), isRequested });
        // The rules run after the last message.
        rulesCost = this.#shares.meterWork('rules');
      };
    });

    const allRulesMs = rulesCost();
    const hasProgress = ready.records.length + ready.pledges.length + ready.deliver.length > 0;
    const isFree = hasProgress || this.#costs.size === 0;
    const rulesMs = isFree ? 0 : this.#shares.apportionRulesCost(allRulesMs, inputs.length);
    for (const [signed, cost] of this.#costs) this.#chargeSender(signed, cost, cost.ms + rulesMs);
    return ready;
  }

  #chargeSender(
    { message, sender }: Verified<ReplicaMessage>,
    { from, channel, isRequested }: FrameCost,
    ms: number,
  ): void {
    // [SHARE-4] The owner of a batch pays for a requested relay too, or withholding would be free.
    const isPaidByOwner = sender === from || isRequested;
    if (message.kind === 'batch' && isPaidByOwner) this.#shares.chargeBatch(sender, message.bundles, ms);
    else if (!isRequested) this.#shares.charge(from, channel, ms);
  }
}
