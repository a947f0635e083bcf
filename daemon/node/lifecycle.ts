// A node's process from its start to its end. Read this file first in this folder, which assembles a node from the
// other folders of daemon/.
//
// The members of a chain change from epoch to epoch, and a node may be offline while they do. So one process can have
// two roles, one after the other:
//   - A member (member.ts) runs a core, and votes.
//   - An observer (observer.ts) only follows the chain and verifies it, until it reaches a goal such as "be a member".
// daemon/loop/role.ts decides which role is next (EPO-35), and the simulator uses the same rules. This file only runs
// the roles.
//
// Invariants:
//   - One role runs at a time. Each role opens the log and the ports itself, and closes them before the next role
//     starts. The lock of the data folder (folder-lock.ts) keeps other processes out, also in that gap.
//   - A damaged log ends the role, but not the process. log-healer.ts builds a new log before the next role starts.
//   - The keys are loaded once, because the passphrase may be gone later.
//   - Before it first starts as a member, the process asks all known addresses for later epochs (epoch-scout.ts).
//     Otherwise former members could keep it in an epoch that has ended.
//
// Example: a member is down while the others go through two epoch changes. At its start it learns
// both epoch proofs, and finds that its log is in an ended epoch. It observes until its log is in the latest epoch, and
// then starts as a member from that log.
//
// The other files:
//   both roles  services.ts (APIs, metrics), own-log.ts, node-keys.ts, epoch-files.ts, disk.ts, backfill.ts,
//               node-context.ts, socket-limits.ts, hosting.ts, backup-note.ts, history-error.ts, folder-lock.ts
//   a member    epoch-run.ts, current-replica.ts, transfer-leadership.ts, departure.ts
//   an observer observer-port.ts
//   damage      log-healer.ts, state-repair.ts, log-conversion.ts, scrubber.ts, check-setup.ts, last-write.ts
//   recovery    recovery-state.ts, recovered-epoch.ts, recovery-watch.ts

import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { native } from '../../crypto/native.ts';
import { GuardError, type KeyError } from '../../keys/errors.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { UnacceptedRecovery } from '../../protocol/verify/epoch-chain.ts';
import { isDamage, StorageError } from '../../storage/errors.ts';
import { loadGenesis, type NodeConfig } from '../config.ts';
import { forcedObserverGoal, type ObserverGoal, type RoleHistory } from '../loop/role.ts';
import type { Logger } from '../ports.ts';
import { awaitLastBlockTaken, isLastBlockNeeded } from './departure.ts';
import { readEpochs } from './epoch-files.ts';
import { fetchEpochsBeforeStart } from './epoch-scout.ts';
import type { FolderLock } from './folder-lock.ts';
import { recordForkOrRollback, withHistoryCode } from './history-error.ts';
import type { OpenHosting } from './hosting.ts';
import { maybeConvertLog } from './log-conversion.ts';
import { LogHealer } from './log-healer.ts';
import { MemberNode } from './member.ts';
import { loadKeys, maybeBindFounderKey, type OwnKey } from './node-keys.ts';
import { runObserver } from './observer.ts';

/** `fatal`: the cause is logged. `refused`: why the node is no member. */
export type LifecycleEnd = 'stopped' | 'fatal' | { readonly refused: KeyError };

/** After `none` and `recoveries-changed`, the node chooses its role as at a start. */
type RoleEnd = RoleHistory['last'] | 'recoveries-changed' | Exclude<LifecycleEnd, 'stopped'>;

export class NodeLifecycle {
  /** The error behind the end `fatal`. */
  fatal: Error | null = null;
  /** Is called when the node begins to work as a member or an observer. */
  onRoleStarted = () => {};
  readonly #config: NodeConfig;
  readonly #logger: Logger;
  readonly #healer: LogHealer;
  readonly #openHosting: OpenHosting | undefined;
  #hasFetchedEpochs = false;
  /** [REC-35] Set if a node has shown it at the start. */
  #recovery: UnacceptedRecovery | null = null;
  readonly #stopping = new AbortController();
  /** Ends the current role. Null between roles, when there is nothing to finish. */
  #stopCurrentRole: (() => Promise<unknown>) | null = null;

  constructor(config: NodeConfig, logger: Logger, openHosting?: OpenHosting) {
    this.#openHosting = openHosting;
    this.#config = config;
    this.#logger = logger;
    this.#healer = new LogHealer(config, logger);
  }

  /** @throws KeyError, GuardError, StorageError, HistoryError or a system error, if the files or ports are unusable */
  async run(genesis: Genesis, mayObserve: boolean, lock: FolderLock): Promise<LifecycleEnd> {
    const config = this.#config;
    const logger = this.#logger;
    const keys = await loadKeys(config, logger);
    if (await maybeBindFounderKey(config, keys, genesis))
      logger.info({ chain: genesis.name }, 'the key is now bound to this chain');

    const { damage } = this.#healer;
    // After a recorded rollback the key may have forgotten votes, so the node must not start [DMG-9].
    if (damage.has('rollback')) throw new GuardError('guard-behind', { member: config.member });
    const epochs = await readEpochs(config.epochsFile, genesis, logger, { isStart: true });
    if (epochs === null && existsSync(config.epochsFile)) await damage.recordDamage('epochs', 'invalid at a start');

    await maybeConvertLog({ config, genesis, keys, healer: this.#healer, logger }).catch((error) =>
      this.#recordAndRethrow(error),
    );

    let last: RoleHistory['last'] = 'none';
    let accepting = genesis;
    while (!this.#stopping.signal.aborted) {
      // A role would begin a new folder, which nobody has locked.
      if (!lock.isInPlace) throw new StorageError('storage-gone', { path: config.dataDir });

      const end: RoleEnd = await this.#repairAndRunRole(accepting, keys, { mayObserve, last }).catch((error) =>
        this.#recordAndRethrow(error),
      );
      if (end === 'fatal' || typeof end === 'object') return end;
      if (end === 'recoveries-changed') accepting = await this.#reloadRecoveries(accepting);
      last = end === 'recoveries-changed' ? 'none' : end;
    }
    return 'stopped';
  }

  /** [REC-54] Returns the genesis with the recoveries that are accepted now, and repeats a start's checks of the epochs. */
  async #reloadRecoveries(before: Genesis): Promise<Genesis> {
    const config = this.#config;
    const loaded = loadGenesis(native, config.genesis);
    // The next role reports a file that has become unreadable.
    const genesis = 'refused' in loaded ? before : loaded.genesis;
    await readEpochs(config.epochsFile, genesis, this.#logger, { isStart: true });
    this.#hasFetchedEpochs = false;
    return genesis;
  }

  async #repairAndRunRole(genesis: Genesis, keys: readonly OwnKey[], course: RoleHistory): Promise<RoleEnd> {
    await this.#healer.rebuildLogIfDamaged(genesis, keys);
    return this.#runRole(genesis, keys, course).catch((error) => {
      if (!isDamage(error)) throw error;
      this.#healer.onFatalDamage(error);
      return 'none';
    });
  }

  async #recordAndRethrow(error: unknown): Promise<never> {
    await recordForkOrRollback(this.#healer.damage, error);
    throw error;
  }

  async #runRole(genesis: Genesis, keys: readonly OwnKey[], course: RoleHistory): Promise<RoleEnd> {
    const healer = this.#healer;
    if (healer.awaited !== null) {
      const end = await this.#runAsObserver(keys, healer.awaited.epoch);
      return end === 'recoveries-changed' ? end : 'none';
    }

    const until = forcedObserverGoal(course);
    if (until === null && !this.#hasFetchedEpochs) {
      this.#recovery = await fetchEpochsBeforeStart(this.#config, genesis, this.#logger);
      this.#hasFetchedEpochs = true;
    }

    const known = { ...course, healer, openHosting: this.#openHosting, recovery: this.#recovery };
    const start = until === null ? await MemberNode.start(this.#config, keys, this.#logger, known) : { until };
    if ('refused' in start) return course.last === 'epoch-ended' ? this.#depart(genesis, keys, start) : start;
    return start instanceof MemberNode ? this.#runAsMember(start) : this.#runAsObserver(keys, start.until);
  }

  /** [EPO-42] Serves the last block as an observer for as long as the next epoch needs that, and then refuses. */
  async #depart(genesis: Genesis, keys: readonly OwnKey[], refusal: { readonly refused: KeyError }): Promise<RoleEnd> {
    const config = this.#config;
    const { signal: stopping } = this.#stopping;
    const epochs = await readEpochs(config.epochsFile, genesis, this.#logger);
    if (epochs === null || !(await isLastBlockNeeded(config, epochs, stopping)) || stopping.aborted) return refusal;

    this.#logger.warn(
      { epoch: epochs.last.epoch },
      'this node is no longer a member, but no member has all its blocks yet: keep it running until it exits',
    );
    const relieved = new AbortController();
    void awaitLastBlockTaken(config, epochs, relieved.signal).finally(() => relieved.abort());
    const end = await this.#runAsObserver(keys, 'member', relieved.signal).finally(() => relieved.abort());
    return end === 'gave-up' && !stopping.aborted ? refusal : end;
  }

  /** Resolves when the current role has finished its work. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#stopCurrentRole?.();
  }

  async #runAsMember(node: MemberNode): Promise<RoleEnd> {
    const { signal } = this.#healer;
    this.onRoleStarted();
    this.#stopCurrentRole = () => node.stop();

    const interrupted = signal.aborted ? Promise.resolve() : once(signal, 'abort');
    const done = node.done.catch((error) =>
      isDamage(error) ? this.#healer.onFatalDamage(error) : Promise.reject(error),
    );
    const end = (await Promise.race([done, interrupted.then(() => undefined)])) ?? 'none';

    this.fatal = withHistoryCode(node.fatal);
    const stopped = end === 'fatal' || this.#stopping.signal.aborted ? Promise.resolve() : node.stop();
    // A signal that arrives now must not end the process before the users have their answers (HTTP-18).
    this.#stopCurrentRole = () => new Promise((resolve) => stopped.then(resolve, () => {}));
    await stopped.finally(() => (this.#stopCurrentRole = null));
    return end;
  }

  async #runAsObserver(keys: readonly OwnKey[], until: ObserverGoal, ...ends: AbortSignal[]): Promise<RoleEnd> {
    const healer = this.#healer;
    const signal = AbortSignal.any([this.#stopping.signal, healer.signal, ...ends]);
    this.onRoleStarted();
    let haveRecoveriesChanged = false;
    const observing = runObserver({
      onRecoveriesChanged: () => (haveRecoveriesChanged = true),
      config: this.#config,
      keys,
      until,
      logger: this.#logger,
      signal,
      healer,
      openHosting: this.#openHosting,
    });

    // If the observer fails, only `run` reports that.
    this.#stopCurrentRole = () => new Promise((resolve) => observing.then(resolve, () => {}));
    const hasArrived = await observing.finally(() => (this.#stopCurrentRole = null));
    if (haveRecoveriesChanged) return 'recoveries-changed';
    if (healer.signal.aborted) return 'none';
    return hasArrived ? 'arrived' : 'gave-up';
  }
}
