// Runs a node that does not vote: a read replica, a future member, or a member whose epoch has ended without it. The
// observer follows members or other observers, stores their blocks, and serves them through the same APIs as a member.
// It passes the bundles that those APIs take on to the members (gateway/relay.ts).
//
// The observer trusts no node. It reads through the client SDK, which verifies every block against the members of its
// epoch. It writes the log that a member would have (protocol/engine/observer.ts). So if an epoch change makes the node
// a member, the member starts from that log.
//
// `runObserver` repeats these steps until it reaches its goal (daemon/loop/role.ts) or is stopped:
//   1. Ask all known nodes for their epoch proofs. The keys of an ended epoch can sign any history of it, so the ends
//      of the epochs must be known before any block is believed. The question is repeated every minute.
//   2. Connect to the members and the configured sources. If too few members have answered in step 1, one source is
//      enough. So an observer behind its own party's member needs no hole in the other parties' firewalls.
//   3. If the node is further behind than it would keep blocks, and has no application, install a certified checkpoint
//      (state transfer). The same happens if the next blocks are pruned. backfill.ts fetches the skipped blocks later.
//   4. Follow the blocks. The SDK's stream leaves a slow source by itself, and the relay needs the same client.
//      Now and then, fetch the certificate of a checkpoint, which this node can then serve to others.
//
// Steps 1 to 3 are in observer-epochs.ts, observer-connect.ts and observer-checkpoints.ts.
// An auxiliary of Cheap Paxos takes a checkpoint in place of steps 2 to 4 (daemon/loop/auxiliary.ts).
// A log that has lost its state first gets one (state-repair.ts).
// A node that lacks an accepted recovery only repeats step 1 (recovery-watch.ts).
//
// A broken connection only starts the steps again. If nodes show two histories and nothing here can choose between
// them, the observer throws (history-error.ts).
//
// Example: an operator starts a new node with `--observe`. It catches up, and follows the chain. Later the members add
// it. The observer stores the last block of the old epoch, waits for one more block or a view timeout, and returns.
// lifecycle.ts then starts the member.

import { rm } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from '../../client/client.ts';
import { ClientError } from '../../client/errors.ts';
import { LATE_MESSAGE } from '../../client/net/deadline.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { commandLine } from '../../protocol/base/command-line.ts';
import { isAuxiliaryIn } from '../../protocol/base/modes.ts';
import type { Decided } from '../../protocol/core.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import { mustSkipTo } from '../../protocol/engine/recovery-state.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { isStateNear } from '../../storage/damage/rebuild.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { keepsBlocksForApp } from '../config.ts';
import { needsOnlyCheckpoint } from '../loop/auxiliary.ts';
import { isObserverAtGoal, mayGiveUp } from '../loop/role.ts';
import { RemoteNodes } from '../remote/remote-nodes.ts';
import { Backfill, type BackfillParts, gapsToFill } from './backfill.ts';
import { DiskWatch } from './disk.ts';
import { loadAndUpdateEpochs, writeEpochs } from './epoch-files.ts';
import { FileWatch } from './file-watch.ts';
import { historyForkError } from './history-error.ts';
import { type NodeContext, openNodeContext } from './node-context.ts';
import { chooseReadingKey, membershipStatusIn, probeGuard, withSignStates } from './node-keys.ts';
import {
  checkpointDownloadDir,
  fetchCheckpointCertificate,
  installState,
  readStateOfRecovery,
  repairLostState,
  tryInstallCheckpoint,
} from './observer-checkpoints.ts';
import { connectUnlessStopped, takesAnyNode } from './observer-connect.ts';
import { type EpochRound, isRecovering, type ObserveOptions, type ObserverContext } from './observer-context.ts';
import { fetchAndCompareEpochs, stopIfRecovered, warnOfFork } from './observer-epochs.ts';
import { monotonicNow, ObserverPort } from './observer-port.ts';
import { ObserverWriter } from './observer-writer.ts';
import { assertBlockInChain, openNodeLog } from './own-log.ts';
import { RecoveryWatch } from './recovery-watch.ts';
import { openServices, type RoleParts } from './services.ts';

/** The interval between progress messages. */
const progressMs = 2_000;
/** The pause before a retry, if no node is reachable or none has usable data. */
const pauseMs = 1_000;
/** The pause before a key that may not read is tried again. */
const grantPauseMs = 3_000;
/** The pause between the questions of an auxiliary that waits for the next epoch. */
const epochPauseMs = 3_000;
/** An auxiliary asks this often for a checkpoint before it gives up. A main certifies one soon after its epoch begins. */
const checkpointRoundsMax = 3;
/** The interval for comparing epochs again. Nodes with a different history may have been unreachable before. */
const compareEveryMs = 60_000;
/** The least time between two stable checkpoints. Each question keeps the asked node from pruning for ten seconds. */
const stableEveryMs = 30_000;

/**
 * [EPO-17] [EPO-19] Resolves to true when `until` is reached, and to false if aborted. [EPO-32] Also false if a member
 * is catching up, and no reachable node has the next blocks.
 */
export async function runObserver(options: ObserveOptions): Promise<boolean> {
  const { config, keys, until, logger, healer } = options;
  const context = await openNodeContext(config, logger, healer, options.openHosting);
  const { genesis, resources } = context;
  try {
    // Use the next key, if there is one.
    const key = keys.at(-1)!; // never empty
    if (until === 'member' && !(await probeGuard(config, key, genesis.chainId)))
      logger.warn({ key: key.path }, 'this key has no sign-state: it can observe, but never be the key of a member');

    const { log, recovered } = await openNodeLog(context, null);
    const observer = new Observer({ crypto: native, genesis }, recovered);
    const epochs = await loadAndUpdateEpochs({
      path: config.epochsFile,
      genesis,
      log,
      document: observer.document,
      logger,
    });

    const awaitedHeight = healer?.awaited?.height ?? Number.POSITIVE_INFINITY;
    const hasReachedGoal = () =>
      healer?.awaited?.lacksState
        ? isStateNear(observer, awaitedHeight)
        : observer.height >= awaitedHeight ||
          isObserverAtGoal(until, membershipStatusIn(observer.document, config, keys), epochs.last.epoch);
    const lacksRecovery = () => epochs.missingRecoveries.length > 0;
    if (!lacksRecovery() && hasReachedGoal()) return true;

    // [REC-24] Never serve a block that a recovery has dropped.
    const head = { epoch: observer.document.epoch, height: observer.height, hash: observer.hash };
    if (epochs.lastRecovered > head.epoch) assertBlockInChain(head, epochs);

    // The member will look for its floor in the journal, and would take a trimmed one for a rollback [LOG-3].
    if (!healer?.awaited && membershipStatusIn(epochs.last, config, keys).isMember)
      await withSignStates(config, keys, genesis.chainId, async ([latest]) => {
        if (latest && latest.state.floor.sequence <= log.position.sequence) log.moveFloor(latest.state.floor);
      });

    const port = await ObserverPort.open({
      isAuxiliary: () => isAuxiliaryIn(epochs.last, config.member),
      observer,
      genesis,
      log,
      meter: context.metrics,
      now: monotonicNow,
    });
    const currentKey = () => chooseReadingKey(keys, epochs.last).publicKey;
    const files = resources.closeOnExit(await FileWatch.open({ ...context, keys, currentKey }));
    const recoveries = resources.closeOnExit(new RecoveryWatch(config, epochs));
    recoveries.changed.addEventListener('abort', () => options.onRecoveriesChanged?.());
    const signal = AbortSignal.any([options.signal, files.gone, recoveries.changed]);
    const waitsForRecovery = lacksRecovery();
    await openObserverServices(context, port, { epochs, keys, recoveries }, key.secret);
    resources.onExit(() => files.assertNotGoneAtEnd());

    const closing = new AbortController();
    resources.onExit(() => closing.abort());
    const following: ObserverContext = {
      ...options,
      signal,
      files,
      observer,
      port,
      nodes: RemoteNodes.withFormerMembers(
        config,
        epochs,
        () => chooseReadingKey(keys, epochs.last),
        AbortSignal.any([signal, closing.signal]),
      ),
      writeRecords: (records) => {
        log.retainAtLeast(observer.document.parameters.retainBlocksMin);
        port.setWriting(true);
        return log.write(records).finally(() => port.setWriting(false));
      },
      saveEpochs: () => writeEpochs(config.epochsFile, epochs, genesis),
      hasReachedGoal,
      genesis,
      epochs,
      unusedRound: null,
    };

    // [REC-54] With the recovery, the node begins again, so that its files get all the checks of a start.
    if (waitsForRecovery) {
      while (!signal.aborted && lacksRecovery()) {
        await fetchAndCompareEpochs(following);
        if (lacksRecovery()) await sleepUnlessAborted(pauseMs, signal);
      }
      if (!lacksRecovery()) {
        await following.saveEpochs();
        options.onRecoveriesChanged?.();
      }
      return false;
    }

    if (healer?.awaited?.lacksState) await repairLostState(following, healer, awaitedHeight);

    // No node has this log's next blocks, and none may ever say so [REC-44].
    const state = await readStateOfRecovery(following);
    if (state !== null && mustSkipTo(state, observer.height)) await installState(following, state);

    while (!signal.aborted && !hasReachedGoal()) {
      const { height } = observer;
      // The base of a recovery may have come as a checkpoint, or before the recovery was known.
      const records = observer.applyRecoveries(epochs);
      if (records.length > 0) {
        await following.writeRecords(records);
        continue;
      }

      const isIdle = await (skipsBlocks(following) ? skipToLatestEpoch(following) : followChain(following));
      await stopIfRecovered(following);
      if (isIdle && observer.height === height) return false;
    }

    if (hasReachedGoal()) await rm(checkpointDownloadDir(config), { recursive: true, force: true });
    return !signal.aborted;
  } finally {
    await resources.close();
  }
}

/** [EPO-21] Opens the same APIs as a member has. */
async function openObserverServices(
  context: NodeContext,
  port: ObserverPort,
  { epochs, keys, recoveries }: Pick<RoleParts, 'epochs' | 'keys' | 'recoveries'>,
  secret: SecretKey,
): Promise<void> {
  const { config, metrics, logger, resources } = context;
  const { chainId } = context.genesis;
  const disk = resources.closeOnExit(
    await DiskWatch.open({ config, log: port.log, recorder: null, meter: metrics, logger }),
  );

  // An observer signs no vote, so this key needs no guard here (GRD-11 still holds).
  const { signStatement } = clientSigner(secret, chainId);
  const services = await openServices(context, {
    replica: port,
    epochs,
    disk,
    recoveries,
    keys,
    signStatePaths: () => [],
    gateway: { publicKey: () => secret.publicKey, signStatement },
    transport: {
      self: null,
      credentials: {
        crypto: native,
        chainId,
        epoch: () => port.explain().epoch,
        members: () => port.document.members,
        key: secret.publicKey,
        signStatement,
      },
      peers: new Map(),
      events: { onFrame: () => {}, onConnected: () => {}, onDisconnected: () => {} },
      isOverloaded: () => false,
    },
    http: {},
  });

  resources.onExit(() => services.drain(() => port.drain()));
  resources.closeOnExit(startBackfill({ ...context, log: port.log, epochs, keys, disk }));
  const { height, epoch } = port.explain();
  logger.info({ listen: services.addresses.listen, epoch, height }, 'observing');
}

/** [LOG-18] Fills the gaps of a member's or an observer's log, from the members and the sources. */
export function startBackfill(
  parts: NodeContext & { readonly log: LogStore } & Pick<BackfillParts, 'disk'> &
    Pick<ObserverContext, 'epochs' | 'keys'>,
): Backfill {
  const { config, epochs, keys, log } = parts;
  return new Backfill({
    ...parts,
    log: {
      fill: (blocks) => log.fill(blocks),
      get gaps() {
        return gapsToFill(parts);
      },
    },
    nodes: RemoteNodes.withFormerMembers(config, epochs, () => chooseReadingKey(keys, epochs.last)),
  });
}

/** [CHP-10] True if this node needs no blocks. The repair of a log may await a block between two checkpoints. */
function skipsBlocks({ observer, epochs, config, keys, until, healer }: ObserverContext): boolean {
  const listingIn = (document: EpochDocument) => {
    const status = membershipStatusIn(document, config, keys);
    return { ...status, isAuxiliary: status.isMember && isAuxiliaryIn(document, config.member) };
  };
  const awaitsBlock = healer?.awaited?.height !== undefined;
  return !awaitsBlock && needsOnlyCheckpoint(until, listingIn(observer.document), listingIn(epochs.last));
}

/**
 * [CHP-10] Installs a checkpoint of the latest epoch. Returns true if no node serves one, and the caller may give up.
 * A main may still need this node's vote in the old epoch, so even a node with `--observe` gives up.
 */
async function skipToLatestEpoch(following: ObserverContext): Promise<boolean> {
  const { observer, epochs, config, keys, healer, logger, signal } = following;
  for (let round = 0; round < checkpointRoundsMax; round++) {
    await fetchAndCompareEpochs(following);
    if (signal.aborted || !skipsBlocks(following)) return false;

    // A node that has lost its promises waits here for the next epoch (DMG-7).
    const isInLatestEpoch = observer.document.epoch >= epochs.last.epoch;
    if (!isInLatestEpoch && (await tryInstallCheckpoint(following, FIRST_ANSWER_MS))) return false;
    await sleepUnlessAborted(isInLatestEpoch ? epochPauseMs : pauseMs, signal);
    if (isInLatestEpoch) return false;
  }

  logger.warn({ latest: epochs.last.epoch }, 'no main serves a checkpoint of the latest epoch');
  const isVoter = membershipStatusIn(observer.document, config, keys).isMember;
  return isVoter && !healer?.awaited && epochs.lastRecovered <= observer.document.epoch;
}

/**
 * Follows the chain across epochs; the client finds new members by itself. Returns true if the caller may give up,
 * because no node is reachable or nothing arrived for a minute.
 */
async function followChain(following: ObserverContext): Promise<boolean> {
  const { observer, port, hasReachedGoal, until, config, epochs, logger, signal } = following;
  const awaited = following.healer?.awaited;
  // No member can decide anything in an epoch that a recovery has left behind [REC-34].
  const givesUp = !awaited && mayGiveUp(until) && epochs.lastRecovered <= observer.document.epoch;

  const client = await connectUnlessStopped(following);
  if (client === null) {
    await sleepUnlessAborted(pauseMs, signal);
    return givesUp;
  }

  client.on('suspected', ({ replica, code }) => {
    if (code === 'epoch-fork') warnOfFork(logger, replica);
  });
  client.on('late', ({ replica, nextDeadlineMs }) =>
    logger.warn({ what: 'blocks', name: replica, nextDeadlineMs }, LATE_MESSAGE),
  );
  client.on('head', ({ height }) => port.recordSeenHeight(height));
  port.relay.attachClient(client);

  const closeClient = () => void client.close();
  signal.addEventListener('abort', closeClient);

  // [EPO-43] The client has only sources if the members were away when it connected.
  let isFollowing = true;
  const maybeReturnToMembers = (round: EpochRound) => {
    const hasOnlySources = client.nodes.every(({ member }) => member === null);
    if (!isFollowing || !hasOnlySources || !round.hasEnoughMembers || takesAnyNode(following)) return;
    logger.info({}, 'enough members answer again, so this node connects to them');
    following.unusedRound = round;
    closeClient();
  };

  let epochError: unknown = null;
  let reached = -1;
  let isIdle = false;
  const compareTimer = setInterval(() => {
    isIdle = givesUp && observer.height === reached;
    reached = observer.height;
    const shouldReconnect = !givesUp && config.sources.length > 0 && port.memberReachability().isCutOff;
    if (isIdle || shouldReconnect) return closeClient();
    fetchAndCompareEpochs(following).then(maybeReturnToMembers, (error: unknown) => {
      epochError = error;
      closeClient();
    });
  }, compareEveryMs);

  try {
    // The listener misses a stop that came while the client was connecting.
    if (signal.aborted || skipsBlocks(following)) return false;
    port.recordSeenHeight(client.head().height);

    const least = observer.document.parameters.retainBlocksMin;
    const retain = config.retainBlocks === 'all' ? Number.POSITIVE_INFINITY : Math.max(config.retainBlocks, least);
    // Skip blocks that would be pruned at once, unless an application needs them.
    // A node that will replace an auxiliary keeps none (CHP-10).
    const distance = client.head().height - observer.height;
    const isFar = isAuxiliaryIn(epochs.last, config.member)
      ? distance > 0
      : !keepsBlocksForApp(config) && distance > retain;
    const wantsCheckpoint = isFar || awaited?.lacksState;
    const hasCheckpoint = wantsCheckpoint && (await tryInstallCheckpoint(following));
    // The checkpoint may be the goal, and an idle chain sends no block that would show this.
    if (hasCheckpoint && (hasReachedGoal() || isRecovering(following) || awaited)) return false;
    await applyAndStoreBlocks(following, client);
  } catch (error) {
    if (epochError !== null) throw epochError;
    if (signal.aborted || hasReachedGoal() || isIdle) return isIdle;
    if (!(error instanceof ClientError)) throw error;
    if (error.code === 'history-fork') throw historyForkError(observer.head.epoch ?? 0, observer.height);

    if (following.unusedRound !== null) return false;
    if (error.code === 'read-refused') return await warnOfMissingGrantAndPause(following, client);
    logger.warn({ height: observer.height, code: error.code, error: error.message }, 'cannot follow from here');
    if (error.code !== 'pruned' || !(await tryInstallCheckpoint(following))) await sleepUnlessAborted(pauseMs, signal);
  } finally {
    isFollowing = false;
    clearInterval(compareTimer);
    signal.removeEventListener('abort', closeClient);
    await client.close();
  }
  return isIdle;
}

/** Logs that the observer's key needs a grant, and pauses. */
async function warnOfMissingGrantAndPause(
  { config, logger, signal, port }: ObserverContext,
  client: Client,
): Promise<false> {
  port.recordReadRefused();
  const remedy = commandLine`synod grant add ${toHex(client.publicKey)} --name ${config.member} --key ISSUER-KEY`;
  logger.warn({ code: 'read-refused', remedy }, 'waiting for a grant, or for an entry in `clients` at the members');
  await sleepUnlessAborted(grantPauseMs, signal);
  return false;
}

/**
 * [LOG-22] Yields each certified block with the uncertified ones below it, because the log takes only those together.
 */
async function* certifiedRunsAbove({ head }: Observer, client: Client): AsyncGenerator<Decided[]> {
  const certifiedRun: Decided[] = [];
  for await (const { header, headerBytes, hash, bundles, certificate } of client.follow({ after: head })) {
    if (bundles === null) throw new Error('a stream of whole blocks has bodies');
    certifiedRun.push({ block: { header, headerBytes, hash, bundles }, certificate });
    if (certificate !== null) yield certifiedRun.splice(0);
  }
}

/** Applies and stores blocks until the goal is reached. Rejects if the stream fails, or the client is closed. */
async function applyAndStoreBlocks(following: ObserverContext, client: Client): Promise<void> {
  const { observer, port, writeRecords, saveEpochs, hasReachedGoal, epochs, healer, logger } = following;
  const awaitedHeight = healer?.awaited?.height ?? Number.POSITIVE_INFINITY;
  const isBehind = () => client.head().height > observer.height + observer.document.parameters.window;
  const writer = new ObserverWriter(writeRecords, isBehind);

  let stableDueAt = 0;
  const stabiliseCheckpoint = async () => {
    stableDueAt = Number.POSITIVE_INFINITY;
    const record = await fetchCheckpointCertificate(following);
    stableDueAt = record === null ? 0 : performance.now() + stableEveryMs;
    // The next block takes the record with it, so nothing is written after the stream has ended.
    if (record !== null) writer.unwritten.push(record);
  };

  let loggedAt = performance.now();
  /** Set when the goal is reached. */
  let leaveTimer: NodeJS.Timeout | undefined;

  try {
    for await (const certifiedRun of certifiedRunsAbove(observer, client)) {
      const { epoch } = observer.document;
      const records = certifiedRun.flatMap(({ block, certificate }) =>
        observer.take(block, certificate, epochs.recoveredAt(epoch, { height: block.header.height, hash: block.hash })),
      );
      records.push(...observer.applyRecoveries(epochs));

      port.recordSeenHeight(client.head().height);
      // Clients get their receipts from this report. An observer that is behind takes no submissions [DISK-5].
      if (!isBehind()) following.files.assertInPlace();
      port.onBlocksApplied(certifiedRun);
      const payloadBytes = certifiedRun.reduce((sum, { block }) => sum + block.header.payloadBytes, 0);
      await writer.add(records, payloadBytes);

      const { height, document } = observer;
      const hasCheckpoint = height % document.parameters.checkpointInterval < certifiedRun.length;
      if (hasCheckpoint && !isBehind() && performance.now() >= stableDueAt) void stabiliseCheckpoint();

      if (performance.now() - loggedAt > progressMs) {
        loggedAt = performance.now();
        logger.info({ height, known: client.head().height }, 'following');
      }

      if (document.epoch !== epoch) {
        logger.info({ epoch: document.epoch, height }, 'the epoch has ended');
        await writer.flush();
        await saveEpochs();
        // [EPO-24] The other members begin the epoch before they connect to newcomers. If they cannot begin without
        // this node, join after a timeout.
        clearTimeout(leaveTimer);
        leaveTimer = hasReachedGoal()
          ? setTimeout(() => void client.close(), document.parameters.viewTimeoutMs)
          : undefined;
      } else if (leaveTimer !== undefined) return;
      if (height >= awaitedHeight) return;

      // A change has made this node an auxiliary while it was catching up (CHP-10).
      if (document.epoch < epochs.last.epoch && isBehind() && skipsBlocks(following)) return await saveEpochs();
    }
  } finally {
    clearTimeout(leaveTimer);
    await writer.flush();
  }
}

const sleepUnlessAborted = (ms: number, signal: AbortSignal): Promise<void> =>
  sleep(ms, undefined, { signal }).catch(() => {});
