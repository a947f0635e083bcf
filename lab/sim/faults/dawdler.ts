// Faulty replicas that do too little. They threaten progress, not safety. The injector uses both kinds, and
// trials/slowed.ts uses the slow primary.
//
// A dawdling primary sends only valid messages, but delays its proposals. Only its input is overridden: while it leads,
// its honest core receives batches late, one at a time, or never. So the other replicas have no invalid message to
// refuse, and must notice the delay itself. `shirk` makes a member that neither leads nor votes.

import { toHex } from '../../../crypto/bytes.ts';
import { asView } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Core, Input } from '../../../protocol/core.ts';
import type { Cluster } from '../world/cluster.ts';

/**
 * Constant: releases all waiting batches, and its own users' bundles, every `ms`.
 * Adaptive: the same, as late as possible without being replaced. Unlike a real attacker, it reads the other replicas'
 * measurements. Trickle: releases one of them every `ms`.
 * Censor: drops all that has a bundle of the first client that it sees.
 */
export type Dawdling =
  | { readonly how: 'constant' | 'trickle'; readonly ms: number }
  | { readonly how: 'adaptive' }
  | { readonly how: 'censor' };

/**
 * The adaptive primary's first delay, its longest delay in timeouts,
 * and the share of the allowed lateness that it uses.
 */
const ADAPTIVE_MS_MIN = 5;
const ADAPTIVE_TIMEOUTS_MAX = 4;
const DARES = 0.6;
const TICK_MS = 5;

export class Dawdler {
  readonly #cluster: Cluster;
  readonly #id: number;
  readonly #dawdling: Dawdling;
  readonly #released = new WeakSet<Input | SignedBundle>();
  /** By content, so that a relay does not wait twice. A batch is valid only for the core that received it. */
  readonly #held = new Map<string, { readonly input: Input; readonly core: Core | null }>();
  #censored: string | null = null;
  #waitMs: number;
  #givenAt: number;
  #over = false;

  constructor(cluster: Cluster, id: number, dawdling: Dawdling) {
    this.#cluster = cluster;
    this.#id = id;
    this.#dawdling = dawdling;
    this.#waitMs = 'ms' in dawdling ? dawdling.ms : ADAPTIVE_MS_MIN;
    this.#givenAt = cluster.now;
    cluster.nodes[id]!.inputFilter = (inputs) => (this.#leads ? inputs.filter((input) => this.#admits(input)) : inputs);
    const tick = () => {
      if (this.#over) return;
      this.#tick();
      cluster.after(TICK_MS, tick);
    };
    tick();
  }

  /** Ends the fault and releases all bundles. */
  end(): void {
    this.#over = true;
    this.#cluster.nodes[this.#id]!.inputFilter = null;
    this.#give(this.#held.size);
  }

  /** The current delay. */
  get waitMs(): number {
    return this.#waitMs;
  }

  get #leads(): boolean {
    const explanation = this.#cluster.nodes[this.#id]!.core?.explain();
    return explanation !== undefined && explanation.primary === explanation.self;
  }

  /** True if the core gets this input now. Otherwise the input waits for its release, or a censor drops it. */
  #admits(input: Input): boolean {
    const message = input.type === 'message' ? input.signed.message : null;
    const batched = message?.kind === 'batch' ? message.bundles : [];
    const bundles = input.type === 'bundle' ? [input.bundle] : batched;
    const [first] = bundles;
    if (first === undefined || this.#released.has(input.type === 'bundle' ? first : input)) return true;
    if (this.#dawdling.how === 'censor') {
      this.#censored ??= toHex(first.client);
      return bundles.every(({ client }) => toHex(client) !== this.#censored);
    }
    const key = `${input.type === 'message' && input.signed.sender} ${bundles.map(({ digest }) => toHex(digest))}`;
    if (!this.#held.has(key)) this.#held.set(key, { input, core: this.#cluster.nodes[this.#id]!.core });
    return false;
  }

  #tick(): void {
    if (this.#cluster.nodes[this.#id]!.core === null) return this.#held.clear();
    if (!this.#leads) return this.#give(this.#held.size);
    const { how } = this.#dawdling;
    if (this.#cluster.now - this.#givenAt < this.#waitMs) return;
    if (how === 'adaptive') this.#adapt();
    this.#givenAt = this.#cluster.now;
    this.#give(how === 'trickle' ? 1 : this.#held.size);
  }

  #adapt(): void {
    let share = 0;
    for (const { core } of this.#cluster.nodes) {
      const pace = core?.explain().pace ?? null;
      if (pace !== null) share = Math.max(share, pace.lateMs / pace.lateMsMax);
    }
    const most = ADAPTIVE_TIMEOUTS_MAX * this.#cluster.genesis.initial.parameters.viewTimeoutMs;
    this.#waitMs = Math.min(most, Math.max(ADAPTIVE_MS_MIN, this.#waitMs * (share < DARES ? 1.1 : 0.8)));
  }

  #give(count: number): void {
    const node = this.#cluster.nodes[this.#id]!;
    for (const [key, { input, core }] of [...this.#held].slice(0, count)) {
      this.#held.delete(key);
      this.#released.add(input.type === 'bundle' ? input.bundle : input);
      if (input.type === 'bundle' || core === node.core) node.input(input);
    }
  }
}

const DUTIES: readonly string[] = ['new-view', 'pre-prepare', 'prepare', 'commit', 'view-change'];

/** Makes this replica stop leading and voting, and report that it waits for a distant view. */
export function shirk(cluster: Cluster, liar: number): void {
  const { tamper } = cluster;
  cluster.byzantine.add(liar);
  cluster.tamper = (from, to, message) => {
    if (from !== liar) return tamper === null ? message : tamper(from, to, message);
    if (message.kind === 'status')
      return { ...message, view: asView(message.view + 1_000_000), active: false, voting: false };
    return DUTIES.includes(message.kind) ? null : message;
  };
}
