// The learner of Paxos: when a value is chosen.

import t from 'tap';
import { asHash, asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import { Learner } from '../../../protocol/paxos/learner.ts';
import { ACCEPTED_SLOTS_MAX } from '../../../protocol/wire/limits.ts';
import { bareAcceptor, four, one, two } from '../../support/core/paxos-solo.ts';
import { other } from '../../support/core/solo.ts';

t.setTimeout(0);

t.test('PXS-L-1: acceptances of one proposal make it chosen, number and value', async (t) => {
  const learner = new Learner();
  const hash = asHash(new Uint8Array(32).fill(1));
  const other = asHash(new Uint8Array(32).fill(2));
  const slot = asHeight(1);
  const hear = (ballot: number, value: typeof hash, replica: number) =>
    learner.onAccepted(
      slot,
      { ballot: asView(ballot), hash: value },
      asReplicaId(replica),
      ({ length }) => length >= 2,
    );
  // Paxos Made Simple, 2.2: v accepted in ballot 1 by one, in ballot 4 by another, is not yet chosen;
  // ballot 3 may choose w.
  hear(1, hash, 0);
  hear(4, hash, 2);
  t.equal(learner.chosenAt(slot), undefined, 'two ballots are two proposals');
  hear(3, other, 1);
  t.equal(learner.chosenAt(slot), undefined);
  hear(4, hash, 0);
  t.same(learner.chosenAt(slot)?.holders, [0, 2]);
  hear(3, other, 0);
  t.equal(learner.chosenAt(slot)?.hash, hash, 'what comes late changes nothing');
});

t.test('PXS-L-1: acceptances leave by rising slot, in messages that are neither empty nor too large', async (t) => {
  const { acceptor, host, slotsSaid, value } = bareAcceptor();
  const slots = Array.from({ length: 2 * ACCEPTED_SLOTS_MAX }, (_, i) => i + 1);
  for (const slot of slots.toReversed()) acceptor.accept(host, four, value(slot));
  t.equal(acceptor.highestAcceptedSlot(), slots.length);
  acceptor.flush(host);
  acceptor.flush(host);
  t.same(slotsSaid().map(String), [slots.slice(0, ACCEPTED_SLOTS_MAX), slots.slice(ACCEPTED_SLOTS_MAX)].map(String));
});

t.test('PXS-L-1: a learner counts the highest acceptance of each acceptor, and forgets decided slots', async (t) => {
  const learner = new Learner();
  const hear = (slot: number, ballot: number, by: number) =>
    learner.onAccepted(
      asHeight(slot),
      { ballot: asView(ballot), hash: other(1) },
      asReplicaId(by),
      ({ length }) => length >= 2,
    );
  for (const slot of [1, 2]) {
    hear(slot, 3, 0);
    hear(slot, 4, 0);
    hear(slot, 3, 0);
    hear(slot, 4, 1);
  }
  learner.discardUpTo(one);
  t.equal(learner.chosenAt(one), undefined);
  t.same(learner.votesAt(one), []);
  t.same(learner.chosenAt(two)?.holders, [0, 1]);
});
