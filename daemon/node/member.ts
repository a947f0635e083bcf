// A node in the role of a member: it opens its files, listens, runs one epoch after the other, and stops. lifecycle.ts
// starts it, and services.ts opens the parts that observers have too.
//
// The order of opening matters. The vote guard comes first, because it knows how far the log
// must reach: a log that has lost synced writes is refused. The log then gives the epoch, and the epoch gives this
// member's number and key. If those say that the node is no member now, everything is closed again before any port
// opens.
//
// An epoch change needs no restart. When the core has decided the last block, `#enterEpoch` takes
// four steps:
//   1. Choose the key and guard for the next epoch. If the node is no member there, the role ends.
//   2. Prepare the next core from the state of the old one, while the last block is still being written.
//   3. When that write is durable, switch the guard, the transport, the evidence, the replica and the gateway.
//   4. After the first new block, or a view timeout, connect to new members, write the epochs file and close a replaced
//      guard.
//
// Invariants:
//   - Nothing is sent, signed or marked in the new epoch before the end of the old one is durable. After a crash the
//     log therefore gives an epoch in which the guard still knows its votes.
//   - Step 3 is synchronous, so no message finds the parts in different epochs.
//   - Everything that is opened goes into `resources`, which closes it in reverse order, also after a failed start.
//
// Example: the members replace this node's key. The guard of `nextKey` has been open since the start, so step 1 reads
// no file. In step 3 the node proves the new key on its existing connections, and then votes with it.

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { KeyError } from '../../keys/errors.ts';
import type { Guard } from '../../keys/guard/guard.ts';
import { assert } from '../../protocol/base/assert.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import type { Epoch, ReplicaId } from '../../protocol/base/types.ts';
import type { RecoveredLog } from '../../protocol/chain/log-records.ts';
import type { EpochEnd } from '../../protocol/core.ts';
import { epochOfLog } from '../../protocol/engine/begin-epoch.ts';
import { chooseDialAddress, configuredAddress } from '../../protocol/epoch/address.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { knowsRules } from '../../protocol/epoch/rules.ts';
import { lastLoggedPosition } from '../../protocol/pbft/quarantine.ts';
import type { EpochChain, UnacceptedRecovery } from '../../protocol/verify/epoch-chain.ts';
import { isDamage } from '../../storage/errors.ts';
import { memberKeysBefore } from '../access/access.ts';
import type { NodeConfig } from '../config.ts';
import { nextCoreStart } from '../loop/next-epoch.ts';
import { nextRole, type ObserverGoal, type Role, type RoleHistory } from '../loop/role.ts';
import type { Logger, PeerTransport, ReplicaPort } from '../ports.ts';
import { Clock } from '../replica/clock.ts';
import { EvidenceStore } from '../replica/evidence-store.ts';
import { noOpBundle, submitNoOps } from '../replica/no-op.ts';
import type { Replica } from '../replica/replica.ts';
import type { TransportEpoch } from '../transport/peers.ts';
import { CurrentReplica } from './current-replica.ts';
import { DiskWatch, deleteRecordingsIfShort } from './disk.ts';
import { addEpoch, loadAndUpdateEpochs, writeEpochs } from './epoch-files.ts';
import {
  beginEpochRun,
  createRecorder,
  type EpochRun,
  type EpochRunStart,
  type LastingParts,
  type TestHooks,
} from './epoch-run.ts';
import { EpochScout, knownAddresses } from './epoch-scout.ts';
import { FileWatch } from './file-watch.ts';
import { historyForkError, recordForkOrRollback, unknownRulesError } from './history-error.ts';
import { LastWriteFile } from './last-write.ts';
import { type NodeContext, openNodeContext } from './node-context.ts';
import {
  findOrOpenGuard,
  membershipIn,
  membershipStatusIn,
  type OwnKey,
  openLatestGuard,
  openNextKeyGuard,
  signStatePathOf,
} from './node-keys.ts';
import { startBackfill } from './observer.ts';
import { openNodeLog, readHeadCertificate } from './own-log.ts';
import { stopIfEpochRecovered } from './recovered-epoch.ts';
import { RecoveryWatch } from './recovery-watch.ts';
import { openServices, type Services } from './services.ts';
import { watchLeadershipTransferRequests } from './transfer-leadership.ts';

/** How a member ends by itself. The cause of `fatal` is logged; role.ts and recovery-watch.ts explain the others. */
export type NodeEnd = 'fatal' | 'epoch-ended' | 'behind' | 'recoveries-changed';

/** The result of a start, if the files give the node another role than that of a member. */
type NoMember = { readonly until: ObserverGoal } | { readonly refused: KeyError };

/** The things that the process has learnt before a member starts. */
interface MemberStart extends RoleHistory, Partial<Pick<NodeContext, 'healer' | 'openHosting'>> {
  /** A recovery that another node has shown. */
  readonly recovery?: UnacceptedRecovery | null;
}

/** After a fatal error, how long to wait until evidence and the recording are written. */
const FINAL_WRITES_MS_MAX = 2_000;

/** The open vote guards. A change of the key replaces them. */
interface Guards {
  current: Guard;
  /** The guard of the next key, opened ahead of time. */
  spare: Guard | null;
}

/** The things that a member has before it opens its files. */
interface MemberContext extends NodeContext, Pick<RoleHistory, 'mayObserve'> {
  readonly keys: readonly OwnKey[];
  readonly testHooks: TestHooks;
}

/** The parts of a member that outlive an epoch. */
interface Parts extends MemberContext, LastingParts {
  readonly guards: Guards;
  readonly epochs: EpochChain;
  readonly disk: DiskWatch;
  readonly files: FileWatch;
  readonly recoveries: RecoveryWatch;
}

/** An epoch run that is ready but has not begun. */
interface PreparedEpoch {
  readonly run: EpochRun;
  readonly guard: Guard;
  /** The peers that were connected when the core was made. */
  readonly assumedPeers: readonly ReplicaId[];
}

export class MemberNode {
  fatal: Error | null = null;
  /** Resolves when the node ends by itself: stop it then. Rejects if the node cannot go on in the next epoch. */
  readonly done: Promise<NodeEnd>;
  readonly #parts: Parts;
  readonly #replica: CurrentReplica;
  readonly #stopping = new AbortController();
  #endRole!: (end: NodeEnd) => void;
  #failRole!: (error: unknown) => void;
  // `#openPorts` sets these two before `start` returns the node.
  #services!: Services;
  #peers!: PeerTransport;
  #epochRun: EpochRun;
  /** The newest run, which may not have begun yet. */
  #newest: EpochRun;
  #scout: EpochScout | null = null;
  #entering: Promise<void> = Promise.resolve();
  #finishing: Promise<void> = Promise.resolve();

  /**
   * Starts the node if it is a member. Otherwise, and on an error, everything is closed again.
   * @throws KeyError, GuardError, StorageError, or a system error
   */
  static async start(
    config: NodeConfig,
    keys: readonly OwnKey[],
    logger: Logger,
    { mayObserve, last, healer, openHosting, recovery = null }: MemberStart,
    testHooks: TestHooks = {},
  ): Promise<MemberNode | NoMember> {
    const context = await openNodeContext(config, logger, healer, openHosting);
    try {
      const node = await MemberNode.#openFiles({ ...context, keys, mayObserve, testHooks }, last, recovery);
      if (node instanceof MemberNode) {
        await node.#openPorts();
        node.#startReplica();
      } else await context.resources.close();
      return node;
    } catch (error) {
      await context.resources.close();
      throw error;
    }
  }

  /** Opens the node's files, and makes the core from them. */
  static async #openFiles(
    context: MemberContext,
    last: RoleHistory['last'],
    recovery: UnacceptedRecovery | null,
  ): Promise<MemberNode | NoMember> {
    const { config, keys, genesis, metrics, logger, resources } = context;
    // The guard gives the position that the log must have reached, and the log gives the guard's epoch.
    const latest = await openLatestGuard(config, keys, genesis.chainId);
    const guards: Guards = { current: latest, spare: null };
    resources.onExit(() => guards.current.close());
    resources.onExit(() => guards.spare?.close());

    // Not every file system reports its free space.
    await deleteRecordingsIfShort(config, logger).catch(() => undefined);
    const { log, recovered } = await openNodeLog(context, latest.state.floor);

    const own = epochOfLog(native.sha256, genesis, recovered);
    const epochs = await loadAndUpdateEpochs({ path: config.epochsFile, genesis, log, document: own, logger });
    const membership = membershipIn(own, config, keys);
    if (!('refused' in membership)) guards.current = await findOrOpenGuard([latest], membership.key, config, own);
    const guard = guards.current;
    if (latest !== guard) await latest.close();
    await stopIfEpochRecovered(recovery, { config, keys, epochs, own }, { openGuards: [guard] });

    const role = roleInEpoch({ ...context, epochs }, last, own, guard);
    if (role.kind === 'observer') return role;
    assert('refused' in membership === (role.kind === 'refuse'), 'a node is refused for a reason');
    if ('refused' in membership) return membership;

    // The log decides the epoch, so move the guard there [GRD-10].
    if (guard.state.epoch !== own.epoch) guard.beginEpoch(own.epoch);
    // Record this key's votes from the log now, because following the chain overwrites them.
    if (guard.state.quarantined) await guard.abstain(lastLoggedPosition(recovered, own.epoch));
    guards.spare = await openNextKeyGuard(guard, config, keys, genesis.chainId);

    const evidence = await EvidenceStore.open({
      directory: config.evidenceDir,
      genesis,
      document: own,
      epochs,
      crypto: native,
      meter: metrics,
      logger,
    });
    resources.onExit(() => evidence.flush());
    const recorder = createRecorder(context, own, membership.self);
    const disk = resources.closeOnExit(await DiskWatch.open({ config, log, recorder, meter: metrics, logger }));
    const files = resources.closeOnExit(
      await FileWatch.open({ ...context, currentKey: () => guards.current.publicKey }),
    );
    const recoveries = resources.closeOnExit(new RecoveryWatch(config, epochs));
    const lastWrite = resources.closeOnExit(new LastWriteFile(config.dataDir));
    const headCertificate = await readHeadCertificate(log);

    return new MemberNode(
      { ...context, guards, lastWrite, epochs, log, clock: new Clock(), disk, files, recoveries, evidence, recorder },
      { own, from: { log: recovered }, guard, marks: guard.state, self: membership.self, headCertificate },
    );
  }

  private constructor(parts: Parts, beginning: EpochRunStart) {
    this.#parts = parts;
    this.#epochRun = beginEpochRun(parts, beginning);
    this.#newest = this.#epochRun;
    parts.resources.onExit(() => parts.recorder?.close(this.#newest.core));
    this.#replica = new CurrentReplica(this.#epochRun.replica, parts.evidence);
    this.done = new Promise((resolve, reject) => {
      this.#endRole = resolve;
      this.#failRole = reject;
    });
  }

  get replica(): ReplicaPort {
    return this.#replica;
  }

  /** Opens the ports for peers and clients. */
  async #openPorts(): Promise<void> {
    const { config, keys, guards, epochs, disk, recoveries, evidence, testHooks } = this.#parts;
    const replica = this.#replica;
    const transport = transportSettingsFor(this.#parts, this.#epochRun);
    const signStates = keys.map(({ path }) => signStatePathOf(config, path));
    const hasOpenGuard = (key: Bytes) =>
      [guards.current, guards.spare].some((guard) => guard && equalBytes(guard.publicKey, key));

    this.#services = await openServices(this.#parts, {
      replica,
      epochs,
      disk,
      recoveries,
      keys,
      signStatePaths: () =>
        keys.flatMap(({ secret }, index) => (hasOpenGuard(secret.publicKey) ? signStates[index]! : [])),
      // A request may outlive this role, and its guard.
      submitNoOp: () =>
        this.#stopping.signal.aborted ||
        replica.submit(noOpBundle(replica, guards.current, replica.head().height, 'time')),
      gateway: { publicKey: () => guards.current.publicKey, signStatement: transport.credentials.signStatement },
      transport: {
        ...transport,
        events: replica,
        isOverloaded: (peer, channel) => replica.isOverloaded(peer, channel),
      },
      http: { evidence },
    });

    this.#peers = testHooks.peers?.(this.#services.transport) ?? this.#services.transport;
  }

  /** Starts the replica in the epoch of its log. */
  #startReplica(): void {
    const { config, genesis, guards, logger, resources } = this.#parts;
    resources.onExit(() => this.#scout?.close());
    this.#replica.subscribe({ onFatalError: (error) => this.#endFatally(error) });
    this.#watchForGoneFiles();
    this.#watchForEpochEnd();

    if (guards.current.state.quarantined)
      logger.warn(
        { signState: config.signState },
        'in quarantine: what this key has signed is not known, so it votes for nothing until the others have gone on far enough',
      );

    this.#epochRun.replica.start(this.#peers);
    this.#watchForAcceptedRecovery();
    resources.closeOnExit(startBackfill(this.#parts));
    resources.closeOnExit(
      watchLeadershipTransferRequests(config, logger, () => this.#epochRun.replica.transferLeadership()),
    );

    const position = {
      chain: toHex(genesis.chainId),
      epoch: this.#epochRun.own.epoch,
      height: this.#replica.head().height,
    };
    logger.info({ ...this.#services.addresses, ...position }, 'started');
  }

  /** [DISK-5] Ends the node at once if its files go. @throws StorageError if they have gone already */
  #watchForGoneFiles(): void {
    const { files, resources } = this.#parts;
    files.assertInPlace();
    resources.onExit(() => files.assertNotGoneAtEnd());
    files.gone.addEventListener('abort', () => {
      this.#epochRun.replica.stop();
      this.#endFatally(files.gone.reason);
    });
  }

  /** [REC-54] Stops voting at once if the operator accepts a recovery that this node lacks. */
  #watchForAcceptedRecovery(): void {
    const { recoveries } = this.#parts;
    const endRole = () => {
      this.#epochRun.replica.stop();
      this.#endRole('recoveries-changed');
    };
    if (recoveries.changed.aborted) endRole();
    else recoveries.changed.addEventListener('abort', endRole);
  }

  /** Watches for the end of the current epoch, in this replica and among the other members. */
  #watchForEpochEnd(): void {
    const { config, genesis, keys, guards, epochs, logger } = this.#parts;
    const { own, core, replica } = this.#epochRun;
    replica.subscribe({
      onEpochEnded: (end, written) => {
        this.#scout?.close();
        this.#entering = this.#enterEpoch(end, written).catch(this.#failRole);
      },
    });

    const stopVoting = () => {
      this.#scout?.close();
      replica.stop();
    };

    this.#scout = new EpochScout({
      own,
      epochs,
      addresses: () => knownAddresses(epochs, config.peers.values()),
      hasTooFewPeers: () => this.#services.transport.connectedPeers().length < quorumsOf(own).oneHonest,
      isLeaderless: () => core.explain().phase === 'view-change',
      mainsPosition: () => core.mainsPosition ?? null,
      head: () => this.#replica.head(),
      onFork: (height) => this.#failRole(historyForkError(own.epoch, height)),
      onEpochsLearnt: () => writeEpochs(config.epochsFile, epochs, genesis),
      onUnknownRules: (epoch) => this.#failRole(unknownRulesError(epoch)),
      onLeftBehind: () => this.#endRole('behind'),
      onUnknownRecovery: () => {
        this.#services.transport.lacksRecovery = true;
        const running = { openGuards: [guards.current, guards.spare], stopVoting };
        stopIfEpochRecovered(epochs.unacceptedRecovery, { config, keys, epochs, own }, running).catch(this.#failRole);
      },
      logger,
    });

    submitNoOps(replica, guards.current, this.#stopping.signal);
  }

  /** [EPO-22] Enters the next epoch with the same log, connections and APIs. */
  async #enterEpoch(end: EpochEnd, written: Promise<boolean>): Promise<void> {
    const { config, keys, guards, epochs, logger } = this.#parts;
    const { next } = end;
    // A later build goes on from the last block, so wait until that block is written [VER-8].
    if (!knowsRules(next)) {
      if (await written) throw unknownRulesError(next);
      return;
    }

    const membership = membershipIn(next, config, keys);
    const { current, spare } = guards;
    let guard = current;
    if (!('refused' in membership)) {
      addEpoch(epochs, end, logger);
      // The file of a key that was replaced may still be open.
      if (!equalBytes(current.publicKey, membership.key.secret.publicKey)) await this.#finishing;
      guard = await findOrOpenGuard([current, spare], membership.key, config, next);
    }

    const closeUnusedGuard = () => (guard === current || guard === spare ? undefined : guard.close());
    if (roleInEpoch(this.#parts, 'epoch-ended', next, guard).kind !== 'member') {
      await closeUnusedGuard();
      if (!(await written)) return;
      this.#replica.notifyEpochEnded(end);
      return this.#endRole('epoch-ended');
    }
    assert(!('refused' in membership), 'a member is listed in its epoch');

    // The next epoch is prepared while the end of the last one is written.
    // Until that write is durable, nothing is sent, signed or marked [EPO-12].
    const awaitWriteOrCloseGuard = async () => {
      if ((await written) && !this.#stopping.signal.aborted) return true;
      await closeUnusedGuard();
      return false;
    };

    let recovered: RecoveredLog | null = null;
    if (guardStateIn(guard, next.epoch).quarantined) {
      if (!(await awaitWriteOrCloseGuard())) return;
      recovered = await this.#carryQuarantine(guard, end);
    }
    const prepared = this.#prepareEpoch(next, membership.self, guard, recovered);

    if (!(await awaitWriteOrCloseGuard())) return;
    this.#switchEpoch(prepared, end);
    this.#watchForEpochEnd();
    this.#finishEpochSwitch(current);
  }

  /**
   * Takes a guard in quarantine into the epoch.
   * Returns the log if that had to be read for the votes that the guard has forgotten.
   */
  async #carryQuarantine(guard: Guard, { next: { epoch }, endsQuarantine }: EpochEnd): Promise<RecoveredLog | null> {
    if (guard.state.epoch !== epoch) guard.beginEpoch(epoch);
    if (endsQuarantine === true) {
      guard.rules.endQuarantine(); // REC-14
      await guard.flushToDisk();
    }

    // The last write may have ended the quarantine (REC-4).
    if (!guard.state.quarantined) return null;
    const recovered = await this.#parts.log.recover();
    await guard.abstain(lastLoggedPosition(recovered, epoch));
    return recovered;
  }

  /** Makes the next core from the log if that was read, and otherwise from the state of the current core. */
  #prepareEpoch(own: EpochDocument, self: ReplicaId, guard: Guard, log: RecoveredLog | null): PreparedEpoch {
    const { core, own: ended } = this.#epochRun;
    const peers = this.#services.transport.connectedPeers();
    const from = nextCoreStart({ core, ended, next: own, peers }, this.#parts.log, log);
    const marks = guardStateIn(guard, own.epoch);
    this.#newest = beginEpochRun(this.#parts, { own, from, guard, marks, self, before: core });
    return { run: this.#newest, guard, assumedPeers: from.connected };
  }

  /**
   * Moves all parts to the next epoch. This must stay synchronous, so that no message finds them in different epochs.
   */
  #switchEpoch({ run, guard, assumedPeers }: PreparedEpoch, { next, waiting }: EpochEnd): void {
    const { guards, evidence } = this.#parts;
    const { transport, gateway } = this.#services;

    if (guard.state.epoch !== next.epoch) guard.beginEpoch(next.epoch);
    guards.current = guard;
    if (guard === guards.spare) guards.spare = null;

    transport.enterEpoch(transportSettingsFor(this.#parts, run));
    evidence.enterEpoch(run.own);
    this.#epochRun = run;
    this.#replica.switchTo(run.replica, this.#peers, waiting);

    // Peers may have come or gone since the core was made.
    const connected = transport.connectedPeers();
    for (const peer of connected) if (!assumedPeers.includes(peer)) this.#replica.onConnected(peer);
    for (const peer of assumedPeers) if (!connected.includes(peer)) this.#replica.onDisconnected(peer);
    gateway.enterEpoch(next.epoch);
  }

  /** Schedules the work that can wait for the first block of the epoch. */
  #finishEpochSwitch(before: Guard): void {
    const { config, genesis, guards, epochs, logger } = this.#parts;
    const { transport } = this.#services;
    const { own, replica } = this.#epochRun;
    const decided = waitForFirstBlock(replica, this.#stopping.signal);

    // If the quorum needs the new members, the first block cannot come before they are connected [EPO-24].
    const lacksQuorum = transport.connectedPeers().length + 1 < quorumsOf(own).quorum;
    if (lacksQuorum) transport.applyPeerChanges();
    else void decided.then(() => transport.applyPeerChanges());

    this.#finishing = Promise.all([this.#finishing, decided]).then(async () => {
      logger.info({ epoch: own.epoch, height: own.start.height }, 'the next epoch has begun');
      await writeEpochs(config.epochsFile, epochs, genesis);
      if (before !== guards.current) await before.close();
    });
    this.#finishing.catch(this.#failRole);
  }

  /** Ends after a short wait for evidence and the recording. A disk that hangs must not keep the process alive. */
  #endFatally(error: Error): void {
    this.fatal ??= error;
    // The replica has stopped, but the process can go on with a new log [DMG-3].
    if (isDamage(error)) return this.#failRole(error);

    const { evidence, recorder, damage } = this.#parts;
    const finalWrites = Promise.allSettled([
      evidence.flush(),
      recorder?.close(this.#newest.core),
      recordForkOrRollback(damage, error),
    ]);
    void Promise.race([finalWrites, sleep(FINAL_WRITES_MS_MAX)]).finally(() => this.#endRole('fatal'));
  }

  /** Drains and closes. Resolves when everything is on disk and every port is free. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#services.drain(async () => {
      await this.#entering;
      await this.#finishing;
      await this.#replica.drain();
    });
    await this.#parts.resources.close();
    this.#parts.logger.info({ height: this.#replica.head().height }, 'stopped');
  }
}

/**
 * [EPO-35] Returns the node's role in this epoch. If the document lists one of the keys, `guard` must be that key's.
 */
function roleInEpoch(
  { config, keys, epochs, mayObserve }: MemberContext & Pick<Parts, 'epochs'>,
  last: RoleHistory['last'],
  document: EpochDocument,
  guard: Guard,
): Role {
  const own = membershipStatusIn(document, config, keys);
  const latest = membershipStatusIn(epochs.last, config, keys);
  const guardEpoch = own.isMember ? guard.state.epoch : null;
  return nextRole({ mayObserve, last, own, latest, guardEpoch, lacksRecovery: epochs.missingRecoveries.length > 0 });
}

const guardStateIn = (guard: Guard, epoch: Epoch) =>
  guard.state.epoch === epoch ? guard.state : guard.previewStateIn(epoch);

function transportSettingsFor(
  { config, genesis, guards, epochs, logger }: Parts,
  { own, self }: EpochRun,
): TransportEpoch {
  const former = memberKeysBefore(epochs, own.epoch);
  return {
    self,
    credentials: {
      crypto: native,
      chainId: genesis.chainId,
      epoch: () => own.epoch,
      epochHashOf: (epoch) => (epoch < own.epoch ? epochs.at(epoch)?.hash : own.hash),
      members: () => own.members,
      isRetired: (other) => former.has(toHex(other)),
      key: guards.current.publicKey,
      signStatement: (kind, payload) => guards.current.signStatement(kind, payload),
    },
    peers: peerAddressesOf(config, epochs, own.members, self, logger),
  };
}

/** Resolves when this replica decides its next block, after one view timeout, or on abort. */
function waitForFirstBlock(replica: Replica, ended: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const stopWaiting = () => {
      clearTimeout(timer);
      unsubscribe();
      ended.removeEventListener('abort', stopWaiting);
      resolve();
    };

    const timer = setTimeout(stopWaiting, replica.document.parameters.viewTimeoutMs);
    const unsubscribe = replica.subscribe({ onDecided: stopWaiting });
    ended.addEventListener('abort', stopWaiting);
  });
}

const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms).unref());

/**
 * [EPO-25] Returns the address at which to dial each other member: from the config, unless an epoch has a newer one.
 */
function peerAddressesOf(
  { peers }: NodeConfig,
  epochs: EpochChain,
  members: EpochDocument['members'],
  self: ReplicaId,
  logger: Logger,
): Map<ReplicaId, string> {
  const addresses = new Map<ReplicaId, string>();
  for (const { id, name, address } of members) {
    const url = chooseDialAddress(address, configuredAddress(epochs, name, peers.get(name)));
    if (url !== undefined) addresses.set(id, url);
    else if (id !== self)
      logger.warn({ peer: name, address }, 'this member has no valid address: it must dial this replica');
  }
  addresses.delete(self);
  return addresses;
}
