// A faulty primary replays the honest members' old batches, to keep a payment and its own removal from being due.
// The primary is the real core, whose blocks this file chooses. It signs nothing in another member's name.
// Suite: long, background.

import t from 'tap';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Operators } from '../../../lab/sim/users/operators.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { asMillis, asReplicaId } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { EngineState } from '../../../protocol/engine/state.ts';
import { blockClock } from '../../../protocol/engine/wall-clock.ts';
import { proposeBlock } from '../../../protocol/pbft/chain.ts';
import { laneCreditBytes, nameOf } from '../../../protocol/pbft/lanes.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import { statusOf } from '../../../protocol/pbft/timers.ts';
import type { BundleBatch, Verified } from '../../../protocol/wire/replica-messages.ts';
import { batch, CREDIT, sized } from '../../support/core/batches.ts';
import { begin, between, everywhere, msUntil, started } from '../../support/core/cluster-world.ts';
import { T } from '../../support/core/solo.ts';

t.setTimeout(0);

type OldBatch = Verified<BundleBatch>;

interface Attack {
  readonly everyMs: number;
  /** Returns the batches of the next replay. */
  readonly pick: () => OldBatch[];
  readonly receivers: readonly number[];
}

const LIAR = 0;
const VICTIM = 2;
/** Bound 1 of docs/reference/progress.md, behind one faulty primary. */
const BOUND_MS = 40 * T;

/** A cluster whose primary keeps the victim's batches. */
class ReplayWorld {
  readonly cluster: Cluster;
  readonly honest: number[];
  readonly recorded: OldBatch[] = [];
  readonly #state: PbftState & EngineState;
  /** Messages that the liar sends later, so that they follow its compact block. */
  #delayed: { readonly at: number; readonly send: () => void }[] = [];
  #attack: Attack | null = null;
  #strikeAt = 0;
  #sessions = 0;

  constructor(n: number) {
    this.cluster = new Cluster({ n, operators: true, checksMessages: false });
    const { cluster } = this;
    cluster.faults = { delayMs: [4, 6], loss: 0, repeat: 0, writeMs: [1, 2], inOrder: true };
    cluster.byzantine.add(LIAR);
    cluster.run(T);
    this.honest = cluster.live().filter((id) => id !== LIAR);
    this.#state = Reflect.get(cluster.nodes[LIAR]!.core!, 's');

    between(cluster, LIAR, (step, inputs, now) => {
      this.#strike(now);
      // The liar keeps the lead however far it is. During the attack, it orders nothing from the lanes.
      const taken = inputs.filter((input) => {
        if (input.type !== 'message') return true;
        const { signed } = input;
        if (signed.kind !== 'batch' || signed.message.bundles.length === 0) return signed.kind !== 'distances';
        if (this.#attack === null && signed.sender === VICTIM) this.recorded.push(signed);
        return this.#attack === null;
      });
      const ready = step(taken, now);
      return { ...ready, wakeAt: asMillis(Math.min(ready.wakeAt, now + 25)) };
    });
  }

  /** Returns a bundle; by default the first of a new session. */
  bundle(session = ++this.#sessions, sequence = 1): SignedBundle {
    const client = new SimClient(this.cluster.genesis, '', session, standInKey('users'));
    return client.bundle([Uint8Array.of(1)], { sequence, validUntil: this.cluster.chain.size + 3_000 });
  }

  /** Begins the attack. Returns the time until a payment and the liar's removal are decided, or null if too long. */
  waitUnderAttack(attack: Attack): number | null {
    const { cluster } = this;
    cluster.run(10 * T);
    this.#attack = attack;
    cluster.run(4 * T);

    const waiting = [this.bundle(), new Operators(cluster).remove(LIAR)];
    for (const bundle of waiting) cluster.submit(VICTIM, bundle);
    return msUntil(cluster, () => waiting.every((bundle) => everywhere(cluster, bundle, [VICTIM])), BOUND_MS);
  }

  /** Makes a block of its own bundles. The compact block names old batches, and the whole block follows with them. */
  #strike(now: number): void {
    const s = this.#state;
    for (const { at, send } of this.#delayed) if (at <= now) send();
    this.#delayed = this.#delayed.filter(({ at }) => at > now);
    if (this.#attack === null || now < this.#strikeAt || !s.view.leading || s.view.mode !== 'active') return;
    const { everyMs, pick, receivers } = this.#attack;
    this.#strikeAt = now + everyMs;

    const old = pick();
    const bundles = old.map(() => this.bundle());
    const block = proposeBlock(s, bundles, blockClock(s))!;

    const whole = { kind: 'pre-prepare', epoch: s.epoch, view: s.view.number, block } as const;
    const batches = old.map(({ sender, message }) => nameOf(s, sender, message));
    s.out.sendTo(receivers.map(asReplicaId), {
      ...whole,
      compactBlock: { batches, picks: block.bundles.map(() => 0) },
    });
    const send = () => {
      s.out.sendTo('all', whole);
      for (const to of receivers) s.out.resend.push(...old.map((signed) => ({ to: asReplicaId(to), signed })));
    };
    this.#delayed.push({ at: now + 20, send });
  }
}

/** Returns a function that gives the next `count` batches at each call, in a circle. */
function inTurns(batches: readonly OldBatch[], count: number): () => OldBatch[] {
  let next = 0;
  return () => Array.from({ length: count }, () => batches[next++ % batches.length]!);
}

t.test("[LANE-11] A64 decided batches do not fill their owner's lane", async (t) => {
  const world = new ReplayWorld(5);
  while (world.recorded.length < 400) {
    world.cluster.submit(VICTIM, world.bundle());
    world.cluster.run(40);
  }
  t.not(world.waitUnderAttack({ everyMs: 6 * T, pick: inTurns(world.recorded, 200), receivers: [VICTIM] }), null);
});

for (const n of [5, 7])
  t.test(`[LANE-11] A64 of ${n} members, stuck batches do not restart the clock of their lane`, async (t) => {
    const world = new ReplayWorld(n);
    const stuck = () => world.recorded.filter(({ message }) => message.bundles.length >= 36);

    // The liar's client leaves out the second bundle of each session, so the later ones can never be ordered.
    for (let session = 1_000_000; stuck().length < 22; session++) {
      world.cluster.submit(VICTIM, world.bundle(session));
      world.cluster.run(T / 2);
      for (let sequence = 3; sequence < 57; sequence++) world.cluster.submit(VICTIM, world.bundle(session, sequence));
      world.cluster.run(T / 2);
    }
    t.not(world.waitUnderAttack({ everyMs: 0.7 * T, pick: inTurns(stuck(), 2), receivers: world.honest }), null);
  });

t.test('[LANE-6] [LANE-11] a backup that gives its batches only to the primary does not depose it', async (t) => {
  const { cluster } = begin({ checksMessages: false });
  const liar = 3;
  cluster.byzantine.add(liar);
  cluster.tamper = (from, _, message) => (from === liar && message.kind !== 'status' ? null : message);
  cluster.run(T);

  // Each batch nearly fills the lane's credit, and is an unconfirmed relay at the followers.
  for (let round = 0; round < 4; round++) {
    for (let i = 0; i < 6; i++)
      cluster.inject(liar, 0, batch([sized(cluster, 0.95 * CREDIT)], { number: 6 * round + i }));
    cluster.run(12 * T);
  }
  t.ok(cluster.chain.size >= 4);
  t.strictSame(
    started(cluster).filter(({ at }) => at !== liar),
    [],
  );
});

t.test("[LANE-2] [LANE-7] a liar's want does not keep a lane's credit at one backup", async (t) => {
  const { cluster } = begin({ n: 7, checksMessages: false });
  const backup = 4;
  const wanter = 5;
  const owner = 6;
  for (const liar of [wanter, owner]) cluster.byzantine.add(liar);
  cluster.tamper = (from, _, message) => (cluster.byzantine.has(from) ? null : message);
  cluster.run(T);

  // The wanter is silent afterwards, so no relay leaves, and its wants stay open.
  const s: PbftState = Reflect.get(cluster.nodes[wanter]!.core!, 's');
  const batches = [1, 2, 3].map((number) => batch([sized(cluster, 0.95 * laneCreditBytes(s))], { number }));
  const wanted = batches.map((each) => nameOf(s, asReplicaId(owner), each));
  const report = { held: [], passed: [], wanted, wasFull: false, lacksCompactBlocks: false, newViewFrom: null };
  cluster.inject(wanter, backup, { ...statusOf(s), report });
  cluster.run(1.5 * T);

  // No quorum holds these batches, so each one is ordered on the credit that the primary gets back after 8 T.
  for (const each of batches) {
    for (const to of [0, backup]) cluster.inject(owner, to, each);
    cluster.run(8.8 * T);
  }
  t.equal(cluster.height(backup), 3);
  t.strictSame(
    started(cluster).filter(({ at }) => !cluster.byzantine.has(at)),
    [],
  );
});
