// When a PBFT primary proposes above a block that is not decided.

import t from 'tap';
import type { Block } from '../../../protocol/chain/block.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { bundle, replica } from '../../support/core/pbft-kit.ts';
import { type Out, type Solo, text } from '../../support/core/solo.ts';

const proposed = ({ send }: Out): Block[] =>
  send.flatMap(({ message }) => (message.kind === 'pre-prepare' ? [message.block] : []));
const submit = (solo: Solo): Block[] => proposed(solo.all({ type: 'bundle', bundle: solo.client.bundle([text('x')]) }));

function rounds(solo: Solo, count: number, ms: number): void {
  for (let i = 0; i < count; i++) {
    const [block] = submit(solo);
    solo.wait(ms);
    solo.decide(block!);
  }
}

t.test(
  'PACE-6: among near members a small block waits for the one below it; among far members it does not',
  async (t) => {
    const depthAfter = (...phases: [count: number, ms: number][]) => {
      const solo = replica({ self: 0 });
      for (const [count, ms] of phases) rounds(solo, count, ms);
      return [submit(solo), submit(solo), submit(solo)].flat().length;
    };
    t.equal(depthAfter([63, 20]), 2, 'too few rounds to tell');
    t.equal(depthAfter([64, 20]), 1);
    t.equal(depthAfter([64, 21]), 2);
    t.equal(depthAfter([66, 5], [3, 80]), 2, 'the network has become slow');
  },
);

t.test(
  'PBFT-PP-2: bundles that the chain state has refused above an undecided block are tried again after the decision',
  async (t) => {
    const solo = replica({ self: 0 });
    const [first] = submit(solo);
    const refusing = t.capture(ChainState.prototype, 'build', () => null);
    t.same(proposed(solo.all(bundle(solo))), []);
    refusing.restore();
    t.equal(proposed(solo.decide(first!)).length, 1);
  },
);
