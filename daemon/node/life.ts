// A node's process from its start to its end. Read this file first in this folder, which assembles a node from the
// other folders of daemon/.
//
// The members of a chain change from epoch to epoch, and a node may be offline while they do. So one process can have
// two roles, one after the other:
//   - A member (member.ts) runs a core, and votes.
//   - An observer (observer.ts) only follows the chain and verifies it, until it reaches a goal such as "be a member".
// loop/role.ts decides which role is next (EPO-35), and the simulator uses the same rules. This file only runs the
// roles.
//
// Invariants:
//   - One role runs at a time. Each role opens the log and the ports itself, and closes them before the next role
//     starts.
//   - The keys are loaded once, because the passphrase may be gone later.
//   - Before it first starts as a member, the process asks all known addresses for later epochs (epoch-scout.ts).
//     Otherwise former members could keep it in an epoch that has ended.
//
// Example: a member is down while the others go through two epoch changes (reconfigurations). At its start it learns
// both epoch proofs, and finds that its log is in an ended epoch. It observes until its log is in the latest epoch, and
// then starts as a member from that log.
//
// The other files:
//   both roles  services.ts (APIs, metrics), own-log.ts, node-keys.ts, epoch-files.ts, disk.ts, backfill.ts,
//               sockets.ts, app-submitter.ts, backup-note.ts, history-error.ts
//   a member    epoch-run.ts, current-replica.ts, carry-over-queue.ts, transfer-leadership.ts
//   an observer observer-port.ts
//   recovery    accepted-chain.ts, recovery-state.ts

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
    const config = this.#config;
    const logger = this.#logger;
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
