// Faulty replicas that do too little. They threaten progress, not safety. The injector uses both kinds, and
// trials/slowed.ts uses the slow primary.
//
// A dawdling primary sends only valid messages, but delays its proposals. Only its input is overridden: while it leads,
// its honest core receives bundles late, a few at a time, or never. So the other replicas have no invalid message to
// refuse, and must notice the delay itself. `shirk` makes a member that neither leads nor votes.

import { toHex } from '../../crypto/bytes.ts';
import { asView } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import type { Input } from '../../protocol/core.ts';
import { heardInstead } from '../signing-facts.ts';
import type { Cluster } from '../world/cluster.ts';

/**
 * Constant: releases all waiting bundles every `ms`.
 * Adaptive: the same, as late as possible without being replaced. Unlike a real attacker, it reads the other replicas'
 * measurements. Trickle: releases one bundle every `ms`.
 * Censor: drops the bundles of the first client that it sees.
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
  readonly #released = new WeakSet<SignedBundle>();
  #held: SignedBundle[] = [];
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
    cluster.nodes[id]!.inputFilter = (inputs) => this.#filter(inputs);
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
    this.#give(this.#held.length);
  }

  /** The current delay. */
  get waitMs(): number {
    return this.#waitMs;
  }

  get #leads(): boolean {
    const explanation = this.#cluster.nodes[this.#id]!.core?.explain();
    return explanation !== undefined && explanation.primary === explanation.self;
  }

  #filter(inputs: readonly Input[]): readonly Input[] {
    if (!this.#leads) return inputs;
    return inputs.flatMap((input): Input[] => {
      if (input.type === 'bundle') return this.#released.has(input.bundle) || this.#keep([input.bundle]) ? [input] : [];
      if (input.type !== 'message') return [input];
      const { message } = input.signed;
      if (message.kind !== 'batch' || input.via !== undefined) return message.kind === 'batch' ? [] : [input];
      const bundles = message.bundles.filter((bundle) => this.#keep([bundle]));
      return [{ type: 'message', signed: heardInstead(input.signed, { ...message, bundles }) }];
    });
  }

  /** True if the core gets these bundles now. Otherwise they wait for their release, or a censor drops them. */
  #keep(bundles: readonly SignedBundle[]): boolean {
    for (const bundle of bundles) {
      if (this.#dawdling.how === 'censor') {
        this.#censored ??= toHex(bundle.client);
        return toHex(bundle.client) !== this.#censored;
      }
      this.#held.push(bundle);
    }
    return false;
  }

  #tick(): void {
    if (this.#cluster.nodes[this.#id]!.core === null) {
      this.#held = [];
      return;
    }
    if (!this.#leads) return this.#give(this.#held.length);
    const { how } = this.#dawdling;
    if (this.#cluster.now - this.#givenAt < this.#waitMs) return;
    if (how === 'adaptive') this.#adapt();
    this.#givenAt = this.#cluster.now;
    this.#give(how === 'trickle' ? 1 : this.#held.length);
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
    for (const bundle of this.#held.splice(0, count)) {
      this.#released.add(bundle);
      this.#cluster.submit(this.#id, bundle);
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
