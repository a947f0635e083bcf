// Bugs in the lanes of all honest members that only lose things. trials/lossy-lanes.ts uses them.
//
// The lanes may refuse or forget the batches of other members, and may lose any report, want or relay. They invent
// nothing: sabotage.ts does that, and promises no progress. The mempool, catch-up, the budget and the suspicion work.

import type { Input } from '../../../protocol/core.ts';
import { Lanes } from '../../../protocol/pbft/lanes-state.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import type { LaneReport } from '../../../protocol/wire/replica-messages.ts';
import { pbftStateOf } from '../checks/lane-checks.ts';
import type { Random } from '../random.ts';
import { heardInstead } from '../signing-facts.ts';
import type { Cluster } from '../world/cluster.ts';

/** A run draws one of these shares for each kind of loss. */
const SHARES = [0, 0.5, 1];

/** Makes the lanes of these nodes lose at will. Returns a function that ends the losses. */
export function loseInLanes(cluster: Cluster, nodes: readonly number[], random: Random): () => void {
  const drawShare = () => random.pick(SHARES);
  const shares = {
    batches: drawShare(),
    held: drawShare(),
    passed: drawShare(),
    wanted: drawShare(),
    memory: drawShare(),
  };
  cluster.remark(`the lanes lose these shares: ${JSON.stringify(shares)}`);

  const thinned = (report: LaneReport, list: 'held' | 'passed' | 'wanted') =>
    report[list].filter(() => !random.chance(shares[list]));
  const receive = (input: Input, s: PbftState): Input | [] => {
    if (input.type !== 'message') return input;
    const { message } = input.signed;

    // A batch is missed most when its proposal arrives.
    if (message.kind === 'compact-block' && random.chance(shares.memory)) forgetOtherLanes(s);
    if (message.kind === 'batch' && message.bundles.length > 0) return random.chance(shares.batches) ? [] : input;
    if (message.kind !== 'status' || message.report === undefined) return input;

    const { report } = message;
    const lists = {
      held: thinned(report, 'held'),
      passed: thinned(report, 'passed'),
      wanted: thinned(report, 'wanted'),
    };
    return { ...input, signed: heardInstead(input.signed, { ...message, report: { ...report, ...lists } }) };
  };

  const victims = nodes.map((id) => cluster.nodes[id]!);
  for (const node of victims)
    node.inputFilter = (inputs) => {
      const s = pbftStateOf(node.core);
      return s === null ? inputs : inputs.flatMap((input) => receive(input, s));
    };
  return () => {
    for (const node of victims) node.inputFilter = null;
  };
}

function forgetOtherLanes(s: PbftState): void {
  const { all, held, number, parked } = s.lanes;
  const lanes = Object.assign(new Lanes(s.members.length), { number, parked });
  lanes.held = new Map([...held].filter(([, { owner }]) => owner === s.self));
  lanes.all[s.self] = { ...all[s.self]!, namedMissing: new Set() }; // each member has a lane
  Object.assign(s, { lanes });
}
