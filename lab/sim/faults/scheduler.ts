// An adversary that controls the network, and decides view by view which member gets which kind of message. It has no
// key. search/ambush.ts uses it. T is the view timeout.
//
// Random losses seldom leave what a view change must sort out: blocks that are prepared at some members and decided at
// none, on different chains and in different views. So the scheduler cuts each phase of a view at a drawn height, and
// lets only a few *lucky* members see that phase above the cut. Bano et al. (Twins, 2020) likewise draw a partition for
// each round.
//
// A *round* lasts until an honest member enters another view, or for a drawn time. In a calm round the chain grows, and
// an *outcast* may fall behind. The scheduler loses a frame, or holds it back until a later round.
//
// Invariant: the scheduler does only what an asynchronous network may do. So a failed check of safety is a bug.
//
// Example: in view 0 only node-1 gets the prepares for blocks 5 and 6. Its view-change is late, so view 1 proposes
// another block 5, and loses all commits. View 2 must now choose between two prepared certificates.

import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { ReplicaMessage, SignedMessage } from '../../../protocol/wire/replica-messages.ts';
import type { Random } from '../random.ts';
import type { Cluster } from '../world/cluster.ts';

/** Above this height, only the lucky nodes get the messages of a phase. */
interface Cut {
  readonly height: number;
  readonly lucky: readonly number[];
}

interface Round {
  readonly cuts: Readonly<Record<'proposal' | 'prepare' | 'commit', Cut>>;
  /** These nodes neither send nor receive. */
  readonly outcasts: readonly number[];
  /** The view-changes of these nodes arrive nowhere. */
  readonly unheard: readonly number[];
  /** These nodes get no new-view. */
  readonly uninvited: readonly number[];
  /** True if the honest nodes' answers to requests for blocks and state are lost, so that only liars serve. */
  readonly losesAnswers: boolean;
  /** The share of the stopped frames that are held back instead of lost. */
  readonly heldShare: number;
}

interface HeldFrame {
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  readonly signed: SignedMessage<ReplicaMessage>;
}

/** The blocks above the head that a phase reaches everywhere. A value that is listed twice is drawn twice as often. */
const DEPTHS = {
  proposal: [1, 1, 2, 3, Infinity, Infinity],
  prepare: [0, 0, 1, 2, Infinity, Infinity],
  commit: [0, 0, 0, 0, 1, 2],
} as const;
/** The longest time of a round, in T. */
const ROUND_TIMEOUTS = { calm: [1, 3, 8], cut: [4, 12, 24] } as const;
const HELD_MAX = 400;
const ANSWERS: readonly string[] = ['blocks', 'block-data', 'checkpoint-proof', 'state-chunk'];

export class Scheduler {
  readonly #cluster: Cluster;
  readonly #random: Random;
  readonly #calmShare: number;
  #round: Round | null = null;
  #held: HeldFrame[] = [];
  /** The latest view that an honest member has entered. */
  #entered = { epoch: 0, view: 0 };

  /** Takes over the network from now on, until `end`. */
  constructor(cluster: Cluster, random: Random) {
    this.#cluster = cluster;
    this.#random = random;
    this.#calmShare = random.pick([0.15, 0.3, 0.7]);

    cluster.network.intercepts = (from, to, signed) => this.#intercept({ from, to, signed });
    cluster.stepTaps.push(({ id, epoch: { epoch } }, { events }) => {
      for (const event of this.#round === null || cluster.byzantine.has(id) ? [] : events)
        if (event.type === 'view-entered') this.#noteView(epoch, event.view);
    });
    this.#beginRound();
  }

  /** Delivers the held frames, and every later one. */
  end(): void {
    this.#round = null;
    this.#cluster.network.intercepts = null;
    this.#release(this.#held.splice(0));
  }

  #noteView(epoch: number, view: number): void {
    const isLater = epoch === this.#entered.epoch ? view > this.#entered.view : epoch > this.#entered.epoch;
    if (!isLater) return;
    this.#entered = { epoch, view };
    this.#beginRound();
  }

  #beginRound(): void {
    const cluster = this.#cluster;
    const random = this.#random;
    const isCalm = random.chance(this.#calmShare);
    const round = this.#drawRound(isCalm);
    this.#round = round;
    cluster.remark(`the scheduler begins a round: ${JSON.stringify(round)}`);

    if (random.chance(0.4)) this.#release(this.#held.splice(0));
    const timeouts = random.pick(isCalm ? ROUND_TIMEOUTS.calm : ROUND_TIMEOUTS.cut);
    cluster.after(timeouts * cluster.latestEpoch.parameters.viewTimeoutMs, () => {
      if (this.#round === round) this.#beginRound();
    });
  }

  #drawRound(isCalm: boolean): Round {
    const { nodes, byzantine, chain } = this.#cluster;
    const random = this.#random;
    const honest = nodes.map(({ id }) => id).filter((id) => !byzantine.has(id));
    const drawNodes = (counts: readonly number[]) => random.shuffled(honest).slice(0, random.pick(counts));
    const drawCut = (depths: readonly number[]): Cut => ({
      height: isCalm ? Infinity : chain.size + random.pick(depths),
      lucky: drawNodes([0, 0, 0, 1, 1, 2]),
    });

    return {
      cuts: { proposal: drawCut(DEPTHS.proposal), prepare: drawCut(DEPTHS.prepare), commit: drawCut(DEPTHS.commit) },
      outcasts: drawNodes(isCalm ? [0, 1] : [0, 0, 0, 1]),
      unheard: drawNodes([0, 1]),
      uninvited: drawNodes([0, 0, 0, 1]),
      losesAnswers: random.chance(0.3),
      heldShare: random.pick([0, 0, 0.3, 1]),
    };
  }

  #intercept(frame: HeldFrame): boolean {
    const round = this.#round!; // the network asks only before the end
    if (!this.#isStopped(round, frame)) return false;

    // A status is repeated anyway, and would fill the room.
    const isHeld = frame.signed.message.kind !== 'status' && this.#random.chance(round.heldShare);
    if (isHeld && this.#held.length < HELD_MAX) this.#held.push(frame);
    return true;
  }

  #isStopped(round: Round, { from, to, signed: { message } }: HeldFrame): boolean {
    if (round.outcasts.includes(from) || round.outcasts.includes(to)) return true;

    const isCut = ({ height, lucky }: Cut, at: number) => at > height && !lucky.includes(to);
    switch (message.kind) {
      case 'pre-prepare':
        return isCut(round.cuts.proposal, message.block.header.height);
      case 'compact-block':
        return isCut(round.cuts.proposal, message.header.height);
      case 'prepare':
      case 'commit':
        return isCut(round.cuts[message.kind], message.height);
      case 'view-change':
        return round.unheard.includes(from);
      case 'new-view':
        return round.uninvited.includes(to);
      default:
        return round.losesAnswers && ANSWERS.includes(message.kind) && !this.#cluster.byzantine.has(from);
    }
  }

  #release(frames: readonly HeldFrame[]): void {
    for (const { from, to, signed } of frames) this.#cluster.network.carry(from, to, signed);
  }
}
