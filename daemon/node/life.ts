// A node's process from its start to its end: one role after the other, as loop/role.ts decides (EPO-35).

import type { KeyError } from '../../keys/errors.ts';
import { type Course, type Goal, goalWithoutFiles } from '../../loop/role.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { NodeConfig } from '../config.ts';
import { letHeapGrow } from '../heap.ts';
import type { Logger } from '../ports.ts';
import { askBeforeStart } from './epoch-scout.ts';
import { MemberNode, type NodeEnd } from './member.ts';
import { bindFounder, loadKeys, type OwnKey } from './node-keys.ts';
import { observe } from './observer.ts';

/** `fatal`: the cause is logged. `refused`: why the node is no member. */
export type LifeEnd = 'stopped' | 'fatal' | { readonly refused: KeyError };

export class Life {
  readonly #config: NodeConfig;
  readonly #logger: Logger;
  readonly #stopping = new AbortController();
  /** Ends the current role. Null between roles, when there is nothing to finish. */
  #finish: (() => Promise<unknown>) | null = null;

  constructor(config: NodeConfig, logger: Logger) {
    this.#config = config;
    this.#logger = logger;
  }

  /** @throws KeyError, GuardError, StorageError, HistoryError or a system error, if the files or ports are unusable */
  async run(genesis: Genesis, mayObserve: boolean): Promise<LifeEnd> {
    const [config, logger] = [this.#config, this.#logger];
    letHeapGrow();
    const keys = await loadKeys(config, logger);
    if (await bindFounder(config, keys, genesis))
      logger.info({ chain: genesis.name }, 'the key is now bound to this chain');
    let last: Course['last'] = 'none';
    let hasAsked = false;
    while (!this.#stopping.signal.aborted) {
      const course: Course = { mayObserve, last };
      const until = goalWithoutFiles(course);
      if (until === null && !hasAsked) {
        await askBeforeStart(config, genesis, logger);
        hasAsked = true;
      }
      const start = until === null ? await MemberNode.start(config, keys, logger, course) : { until };
      if ('refused' in start) return start;
      const end = start instanceof MemberNode ? await this.#serve(start) : await this.#observe(keys, start.until);
      if (end === 'fatal') return end;
      last = end;
    }
    return 'stopped';
  }

  /** Resolves when the current role has finished its work. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#finish?.();
  }

  async #serve(node: MemberNode): Promise<NodeEnd> {
    this.#finish = () => node.stop();
    const end = await node.done;
    this.#finish = null;
    if (end !== 'fatal' && !this.#stopping.signal.aborted) await node.stop();
    return end;
  }

  async #observe(keys: readonly OwnKey[], until: Goal): Promise<'arrived' | 'gave-up'> {
    const { signal } = this.#stopping;
    const observing = observe({ config: this.#config, keys, until, logger: this.#logger, signal });
    // If the observer fails, only `run` reports that.
    this.#finish = () => new Promise((resolve) => observing.then(resolve, () => {}));
    const hasArrived = await observing;
    this.#finish = null;
    return hasArrived ? 'arrived' : 'gave-up';
  }
}
