// Tests the vote guard with random operations on a file in memory. A vote must be durable when it is signed, even if a
// pending write is lost. Planted bugs must be noticed.

import t from 'tap';
import { GuardRefusal } from '../../../keys/errors.ts';
import { openGuard } from '../../../keys/guard/guard.ts';
import type { PledgeLayouts } from '../../../keys/guard/pledges.ts';
import { type PledgePayload, VoteGuard } from '../../../keys/guard/rules.ts';
import { initialSignState, NO_CHAIN, type SignState } from '../../../keys/guard/sign-state.ts';
import { Random } from '../../../lab/sim/random.ts';
import { GUARDED_HEIGHTS_MAX } from '../../../protocol/base/bounds.ts';
import { asEpoch, asHeight, asView } from '../../../protocol/base/types.ts';
import { encodePayload } from '../../../protocol/wire/codec.ts';
import { frameSigningBytes } from '../../../protocol/wire/frame.ts';
import {
  A,
  B,
  chainId,
  checkpointSigningBytes,
  newPath,
  optionsFor,
  proposal,
  secret,
  start,
  vote,
} from '../../support/guard-kit.ts';
import { patched } from '../../support/planted/pbft.ts';

const layouts: PledgeLayouts = {
  chainId,
  checkpointSigningBytes,
  frameSigningBytes: (kind, payload) => frameSigningBytes(chainId, kind, payload),
};

const allowed = (ask: () => unknown): boolean => {
  try {
    ask();
    return true;
  } catch (error) {
    if (error instanceof GuardRefusal) return false;
    throw error;
  }
};

/** A guard whose writes take a random time. */
class Play {
  readonly #random: Random;
  #file: SignState = initialSignState({ publicKey: secret.publicKey, chainId }, asEpoch(0), false);
  #guard = this.#opened();
  #writing: SignState | null = null;

  constructor(seed: number) {
    this.#random = new Random(seed);
  }

  #opened(): VoteGuard {
    const guard = new VoteGuard(layouts, this.#file);
    guard.beginWrite();
    guard.onWriteDurable();
    return guard;
  }

  #vote(): PledgePayload {
    const random = this.#random;
    const kind = random.chance(1 / 2) ? 'prepare' : 'commit';
    return vote(kind, random.between(0, 3), random.between(1, 3), random.chance(1 / 2) ? A : B);
  }

  /** Returns what went wrong, or null. */
  step(): string | null {
    const view = asView(this.#random.between(0, 3));
    switch (this.#random.between(0, 6)) {
      case 0:
        allowed(() => this.#guard.recordPledges({ pledges: [this.#vote()], lock: null, log: start }));
        return null;
      case 1:
        allowed(() => this.#guard.recordLead(view));
        return null;
      case 2:
        if (this.#writing === null && this.#guard.isWriteDue) this.#writing = this.#guard.beginWrite();
        return null;
      case 3:
        if (this.#writing === null) return null;
        this.#file = this.#writing;
        this.#writing = null;
        this.#guard.onWriteDurable();
        return null;
      case 4:
        if (this.#random.between(0, 9) > 0) return null;
        if (this.#writing !== null && this.#random.between(0, 1) === 0) this.#file = this.#writing;
        this.#writing = null;
        this.#guard = this.#opened();
        return null;
      case 5:
        return this.#proposes(view);
      default:
        return this.#signs(this.#vote());
    }
  }

  #signs(one: PledgePayload): string | null {
    if (!allowed(() => this.#guard.authorizePledge(one.pledge, one.payload))) return null;
    const { kind, view, height, hash } = one.pledge as ReturnType<typeof vote>['pledge']; // made above
    const other = vote(kind, view, height, hash === A ? B : A);
    const forgot = allowed(() => this.#opened().recordPledges({ pledges: [other], lock: null, log: start }));
    return forgot ? `a ${kind} for view ${view}, height ${height} was signed, and the file does not know it` : null;
  }

  #proposes(view: ReturnType<typeof asView>): string | null {
    const position = proposal(view, this.#random.between(1, 3), A);
    if (!allowed(() => this.#guard.authorizeProposal(position))) return null;
    return allowed(() => this.#opened().recordLead(view)) ? `view ${view} could be led again after a crash` : null;
  }
}

/** Returns the first failure and its seed, or null. */
function wrongIn(seeds: number): string | null {
  for (let seed = 1; seed <= seeds; seed++) {
    const play = new Play(seed);
    for (let i = 0; i < 400; i++) {
      const wrong = play.step();
      if (wrong !== null) return `seed ${seed}, step ${i}: ${wrong}`;
    }
  }
  return null;
}

t.test('GRD-1, GRD-2, GRD-6, GRD-7: every signed vote is durable, at every crash point', async (t) => {
  t.equal(wrongIn(200), null);
});

const { beginWrite, onWriteDurable } = VoteGuard.prototype;
const planted = {
  'a mark that came while a write was under way counts as durable with it': patched(VoteGuard, {
    onWriteDurable(this: VoteGuard) {
      onWriteDurable.call(this);
      if (!this.isWriteDue) return;
      beginWrite.call(this);
      onWriteDurable.call(this);
    },
  }),
  'a mark counts as durable as its write begins': patched(VoteGuard, {
    beginWrite(this: VoteGuard) {
      const content = beginWrite.call(this);
      onWriteDurable.call(this);
      return content;
    },
  }),
};

for (const [name, plant] of Object.entries(planted)) {
  t.test(`GRD-1: noticed, if ${name}`, async (t) => {
    const takeOut = plant();
    t.teardown(takeOut);
    t.not(wrongIn(200), null);
  });
}

t.test('GRD-19: the first floor above 0 is written at once, so that the loss of a young log is noticed', async (t) => {
  const guard = new VoteGuard(layouts, initialSignState({ publicKey: secret.publicKey, chainId }, asEpoch(0), false));
  const floorAfter = (sequence: number) => {
    guard.recordPledges({ pledges: [vote('prepare', 0, 1, A)], lock: null, log: { ...start, sequence } });
    if (guard.isWriteDue) guard.beginWrite();
    guard.onWriteDurable();
    return guard.floor.sequence;
  };
  t.same([0, 1, 2, 64, 65].map(floorAfter), [0, 1, 1, 1, 65]);
});

t.test('GRD-1: every allowed pledge of a batch can be signed, however many a slow disk has collected', async (t) => {
  const pledgeOf = (ballot: number, slot: number): PledgePayload => {
    const positions = [{ slot: asHeight(slot), hash: A }];
    const pledge = { kind: 'accepted', epoch: asEpoch(0), ballot: asView(ballot), positions } as const;
    return { pledge, payload: encodePayload(pledge) };
  };
  const pledges = Array.from({ length: 4 * GUARDED_HEIGHTS_MAX + 2 }, (_, i) => pledgeOf(2, i + 1));
  for (const refused of [[], [pledgeOf(1, 1)]]) {
    const guard = new VoteGuard(layouts, initialSignState({ publicKey: secret.publicKey, chainId }, asEpoch(0), false));
    const signable = () =>
      pledges.filter(({ pledge, payload }) => allowed(() => guard.authorizePledge(pledge, payload)));
    const kept = guard.recordAllowedPledges({ pledges: [...pledges, ...refused], lock: null, log: start }, () => {});
    guard.beginWrite();
    guard.onWriteDurable();
    t.strictSame([kept.length, signable().length], [pledges.length, pledges.length], `${refused.length} refused`);
    guard.recordPledges({ pledges: [], lock: null, log: start });
    t.equal(signable().length, 4 * GUARDED_HEIGHTS_MAX, 'the next batch drops the oldest');
  }
});

t.test('GRD-6: no proposal is signed before the lead is durable', async (t) => {
  const guard = new VoteGuard(layouts, initialSignState({ publicKey: secret.publicKey, chainId }, asEpoch(0), false));
  guard.recordLead(asView(1));
  guard.beginWrite();
  t.throws(() => guard.authorizeProposal(proposal(1, 1, A)), { code: 'guard-not-leading' });
  guard.onWriteDurable();
  t.ok(guard.authorizeProposal(proposal(1, 1, A)));
});

t.test('a guard that is bound to no chain does not open', async (t) => {
  await t.rejects(openGuard(optionsFor(newPath(), { chainId: NO_CHAIN, create: true })), { code: 'guard-unbound' });
});
