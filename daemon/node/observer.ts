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
// An auxiliary of Cheap Paxos takes a checkpoint in place of steps 2 to 4 (daemon/loop/auxiliary.ts).
// A log that has lost its state first gets one (state-repair.ts).
//
// A broken connection only starts the steps again. If nodes show two histories and nothing here can choose between
// them, the observer throws (history-error.ts).
//
// Example: an operator starts a new node with `--observe`. It catches up, and follows the chain. Later the members add
// it. The observer stores the last block of the old epoch, waits for one more block or a view timeout, and returns.
// lifecycle.ts then starts the member.

import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Client } from '../../client/client.ts';
import { type ConnectRequest, connect } from '../../client/connect.ts';
import { ClientError } from '../../client/errors.ts';
import { LATE_MESSAGE } from '../../client/net/deadline.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { commandLine } from '../../protocol/base/command-line.ts';
import { isAuxiliaryIn, isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import { asHeight, type Height } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { LogRecord } from '../../protocol/chain/log-records.ts';
import type { Decided } from '../../protocol/core.ts';
import { type FetchedState, Observer, type OwnState } from '../../protocol/engine/observer.ts';
import { mustSkipTo, verifyRecoveryState } from '../../protocol/engine/recovery-state.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { encodeCheckpointCertificate, encodeCheckpointContent } from '../../protocol/wire/codec.ts';
import { isStateNear } from '../../storage/damage/rebuild.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { keepsBlocksForApp, type NodeConfig } from '../config.ts';
import { needsOnlyCheckpoint } from '../loop/auxiliary.ts';
import { isObserverAtGoal, mayGiveUp, type ObserverGoal } from '../loop/role.ts';
import type { Logger } from '../ports.ts';
import { listOtherMembers, RemoteNodes } from '../remote/remote-nodes.ts';
import { Backfill, type BackfillParts, gapsToFill } from './backfill.ts';
import { fetchCheckpoint, fetchCheckpointProof } from './checkpoint-fetch.ts';
import { DiskWatch } from './disk.ts';
import { loadAndUpdateEpochs, writeEpochs } from './epoch-files.ts';
import { maybeLogUnknownRecovery } from './epoch-scout.ts';
import { FileWatch } from './file-watch.ts';
import { epochForkError, historyForkError, unknownRulesError } from './history-error.ts';
import type { LogHealer } from './log-healer.ts';
import { type NodeContext, openNodeContext } from './node-context.ts';
import { chooseReadingKey, membershipStatusIn, type OwnKey, probeGuard, withSignStates } from './node-keys.ts';
import { monotonicNow, ObserverPort } from './observer-port.ts';
import { ObserverWriter } from './observer-writer.ts';
import { assertSegmentsInChain, openNodeLog } from './own-log.ts';
import { stopIfEpochRecovered } from './recovered-epoch.ts';
import { readRecoveryState } from './recovery-state.ts';
import { openServices } from './services.ts';
import { repairState } from './state-repair.ts';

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
/** The time for a source to come up. It covers the attempts at both kinds of the members' addresses. */
const sourceWaitMs = 25_000;
/** The least time between two stable checkpoints. Each question keeps the asked node from pruning for ten seconds. */
const stableEveryMs = 30_000;

export interface ObserveOptions extends Partial<Pick<NodeContext, 'openHosting'>> {
  readonly config: NodeConfig;
  readonly keys: readonly OwnKey[];
  readonly until: ObserverGoal;
  readonly logger: Logger;
  /** [DMG-7] If it awaits blocks, the observer never gives up, and also stops at the awaited height. */
  readonly healer?: LogHealer;
  /** Stops the observer early. */
  readonly signal: AbortSignal;
}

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
    if (hasReachedGoal()) return true;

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
    const signal = AbortSignal.any([options.signal, files.gone]);
    await openObserverServices(context, port, epochs, keys, key.secret);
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
  epochs: EpochChain,
  keys: readonly OwnKey[],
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

interface ObserverContext extends ObserveOptions {
  readonly observer: Observer;
  readonly port: ObserverPort;
  readonly files: FileWatch;
  readonly nodes: RemoteNodes;
  readonly writeRecords: (records: readonly LogRecord[]) => Promise<unknown>;
  /** Called when more epochs are known. */
  readonly saveEpochs: () => Promise<void>;
  /** True if the goal is reached. */
  readonly hasReachedGoal: () => boolean;
  readonly genesis: Genesis;
  readonly epochs: EpochChain;
  /** Set if a round has just ended the client. The next client needs no further round, during which users would wait. */
  unusedRound: EpochRound | null;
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

/**
 * [REC-34] True if a recovery has begun the latest epoch, and this log is not there yet.
 * Perhaps only one node has the base.
 */
const isRecovering = ({ observer, epochs }: ObserverContext): boolean =>
  epochs.lastRecovered === epochs.last.epoch && observer.document.epoch < epochs.last.epoch;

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
 * [EPO-42] For a member of an ended epoch in crash-fault mode, returns the members that the next epoch has lost.
 * Perhaps only one of them has the last block.
 */
function listFormerPeers({ observer: { document }, epochs, config, keys }: ObserverContext) {
  if (isByzantine(document.protocol) || !membershipStatusIn(document, config, keys).isMember) return [];

  return document.members.flatMap(({ name, address, publicKey }) => {
    const hasStayed = epochs.last.members.some((member) => equalBytes(member.publicKey, publicKey));
    const url = config.peers.get(name) ?? usableAddress(address);
    return hasStayed || name === config.member || url === undefined ? [] : { name, url, publicKey: undefined };
  });
}

/** True if one node of any kind must be enough, because the other members may be observers too. */
const takesAnyNode = (following: ObserverContext): boolean =>
  isRecovering(following) || Boolean(following.healer?.awaited) || listFormerPeers(following).length > 0;

/**
 * [EPO-43] Connects to the members and the sources, or else only to the sources. If too few members have answered the
 * question for their epochs, both attempts run at once, and the first client wins. Returns null if both fail.
 */
async function connectToNodes(following: ObserverContext, { hasEnoughMembers }: EpochRound): Promise<Client | null> {
  // [REC-49] The question for the epochs has just failed to find an accepted recovery.
  if (following.epochs.missingRecoveries.length > 0) return null;

  const { sources } = following.config;
  if (takesAnyNode(following)) {
    const all = following.nodes.all.map(({ name, url, expected }) => ({
      name,
      url,
      publicKey: expected && toHex(expected),
    }));
    const unlisted = listFormerPeers(following).filter(({ url }) => !all.some((each) => each.url === url));
    return tryConnect(following, { replicas: [], sources: [...all, ...unlisted] });
  }

  if (hasEnoughMembers || sources.length === 0)
    return (await connectToMembers(following)) ?? tryConnect(following, { replicas: [], sources });

  const options = { connectTimeoutMs: sourceWaitMs };
  return firstConnected([
    (signal) => tryConnect(following, { replicas: [], sources, options, signal }),
    (signal) => connectToMembers(following, signal),
  ]);
}

/** Tries the members' configured addresses, and then those of the epoch. The client also gets the sources. */
async function connectToMembers(following: ObserverContext, signal?: AbortSignal): Promise<Client | null> {
  const { config, epochs } = following;
  const given = listOtherMembers(config, epochs);
  const named = listOtherMembers({ peers: new Map(), member: config.member }, epochs);
  const hasOtherAddresses = !named.every(({ url }) => given.some((each) => each.url === url));

  for (const members of hasOtherAddresses ? [given, named] : [given]) {
    const replicas = members.map(({ name, url }) => ({ name, url }));
    const client = await tryConnect(following, { replicas, sources: config.sources, signal });
    if (client !== null) return client;
  }
  return null;
}

/** Returns null if no node is given, if too few answer, or if the request's signal aborts. */
async function tryConnect(
  { keys, genesis, epochs, logger }: ObserverContext,
  request: Pick<ConnectRequest, 'replicas' | 'options' | 'signal'> & Required<Pick<ConnectRequest, 'sources'>>,
): Promise<Client | null> {
  const { replicas, sources, signal } = request;
  if (replicas.length + sources.length === 0 || signal?.aborted) return null;

  try {
    return await connect({ ...request, genesis, epochs, key: chooseReadingKey(keys, epochs.last) });
  } catch (error) {
    if (!signal?.aborted) logger.warn({ error: String(error) }, 'too few members can be reached');
    return null;
  }
}

/** Runs all attempts at once. Returns the first client, and aborts the other attempts. Null if all fail. */
function firstConnected(
  attempts: readonly ((signal: AbortSignal) => Promise<Client | null>)[],
): Promise<Client | null> {
  const controllers = attempts.map(() => new AbortController());
  return new Promise((resolve, reject) => {
    const running = attempts.map(async (attempt, index) => {
      const own = controllers[index]!;
      const client = await attempt(own.signal);
      if (client === null || own.signal.aborted) return;

      for (const other of controllers) if (other !== own) other.abort();
      resolve(client);
    });
    Promise.all(running).then(() => resolve(null), reject);
  });
}

const warnOfFork = (logger: Logger, source: string): void =>
  logger.error(
    { source, code: 'epoch-fork' },
    'two ends of one epoch are signed: more than f of its members are faulty',
  );

const warnOfMissingRecovery = (logger: Logger, { missingRecoveries }: EpochChain): void =>
  logger.warn(
    { code: 'recovery-missing', recoveries: missingRecoveries.map(toHex) },
    'no node shows this accepted recovery, so none is followed; if the operators have abandoned the recovery, delete its line in the file `recoveries`, and restart',
  );

/** The result of asking all nodes for their epochs. */
interface EpochRound {
  /** True if f+1 members have answered, which a client of the members needs. */
  readonly hasEnoughMembers: boolean;
}

/**
 * [EPO-30] Asks all nodes for their epochs before trusting any block, because the keys of an ended epoch can sign any
 * history of it. Throws if nodes report different ends and this node cannot choose. That is so if it has stored nothing
 * yet, or [EPO-31] if at least as many configured nodes disagree as agree.
 */
async function fetchAndCompareEpochs(following: ObserverContext): Promise<EpochRound> {
  const { observer, nodes, saveEpochs, config, epochs, logger, signal } = following;
  const before = epochs.last.epoch;
  const named = new Set([...config.peers.values(), ...config.sources.map(({ url }) => url)]);
  const answers = [...(await nodes.fetchEpochsFromAll(config.sources))];
  if (signal.aborted) return { hasEnoughMembers: false };

  const forks = answers.flatMap(([url, { fork }]) => (fork === null ? [] : [url]));
  for (const url of forks) warnOfFork(logger, url);
  if (forks.length > 0 && observer.height === 0 && before === 0) throw epochForkError(config.epochsFile);

  const disagreeing = forks.filter((url) => named.has(url)).length;
  const agreeing = answers.filter(([url, { code }]) => named.has(url) && code === null).length;
  if (epochs.beyond !== null) throw unknownRulesError(epochs.beyond);
  if (disagreeing > 0 && disagreeing >= agreeing) throw epochForkError(config.epochsFile);

  if (epochs.last.epoch > before) await saveEpochs();
  for (const [url, answer] of answers) maybeLogUnknownRecovery(url, answer, logger);
  if (epochs.missingRecoveries.length > 0) warnOfMissingRecovery(logger, epochs);
  await stopIfRecovered(following);

  const answered = new Set(answers.flatMap(([url, { code }]) => (code === null ? [url] : [])));
  const members = listOtherMembers(config, epochs).filter(({ url, expected }) => expected && answered.has(url));
  return { hasEnoughMembers: members.length >= quorumsOf(epochs.last).oneHonest };
}

/** [REC-35] A member that only catches up must not vote afterwards in an epoch that a recovery has ended. */
const stopIfRecovered = ({ config, keys, epochs, observer }: ObserverContext): Promise<void> =>
  stopIfEpochRecovered(epochs.unacceptedRecovery, { config, keys, epochs, own: observer.document });

/**
 * Returns null at once if the observer is stopped, because dead nodes use up every timeout.
 * A client that comes later is closed.
 */
function connectUnlessStopped(following: ObserverContext): Promise<Client | null> {
  const { signal } = following;
  return new Promise((resolve, reject) => {
    const stop = () => resolve(null);
    signal.addEventListener('abort', stop);
    const { unusedRound } = following;
    following.unusedRound = null;
    (unusedRound ? Promise.resolve(unusedRound) : fetchAndCompareEpochs(following))
      .then((round) => (signal.aborted ? null : connectToNodes(following, round)))
      .then((client) => (signal.aborted ? client?.close() : resolve(client)))
      .catch(reject)
      .finally(() => signal.removeEventListener('abort', stop));
  });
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

/**
 * [EPO-20] Installs a checkpoint above the head, from any node or else from a recovery (REC-33).
 * False if there is none.
 */
async function tryInstallCheckpoint(following: ObserverContext, answerMs?: number): Promise<boolean> {
  const { observer, nodes, config, logger } = following;
  const folder = checkpointDownloadDir(config);
  let state = await fetchCheckpoint({ nodes, folder, above: observer.height, logger, ...(answerMs && { answerMs }) });
  state ??= await readStateOfRecovery(following);
  if (state === null || state.certificate.height <= observer.height) return false;

  await installState(following, state);
  return true;
}

/** [REC-33] Returns the checkpoint that came with the latest recovery, if this log is still behind that recovery. */
async function readStateOfRecovery(following: ObserverContext) {
  const { config, epochs } = following;
  if (!isRecovering(following)) return null;
  return verifyRecoveryState(await readRecoveryState(config), epochs, epochs.last.epoch - 1, native);
}

/** Makes a checkpoint the log's head. */
async function installState(following: ObserverContext, state: FetchedState | OwnState): Promise<void> {
  const { observer, port, writeRecords, saveEpochs, config, epochs, logger } = following;
  await assertSegmentsInChain(port.log, epochs);

  // Store the earlier epoch proofs first, because this log will not have their blocks.
  await saveEpochs();
  await writeRecords(observer.install(state));
  port.onCheckpointInstalled(observer.height);
  if ('content' in state) return;

  logger.info({ height: observer.height, epoch: state.certificate.epoch }, 'a certified checkpoint was taken');
  await rm(checkpointDownloadDir(config), { recursive: true, force: true });
}

/** [DMG-11] Brings the state of a new log up to `goal`, as far as the peers or the node's own blocks allow. */
function repairLostState(following: ObserverContext, healer: LogHealer, goal: number): Promise<void> {
  const { port, nodes, config, genesis, epochs, logger } = following;
  port.recordSeenHeight(asHeight(goal));
  return repairState({
    ...following,
    goal,
    async fetchState(above, signal) {
      await fetchAndCompareEpochs({ ...following, signal });
      return fetchCheckpoint({ nodes, folder: checkpointDownloadDir(config), above, logger, signal });
    },
    replayState: () => healer.replayState(port.log, { crypto: native, genesis, epochs }),
    async installState(state) {
      await installState(following, state);
      await healer.restoreOldBlocks(port.log);
    },
  });
}

/**
 * [EPO-36] Returns the record that makes one of the log's checkpoints stable. Null if no node has the certificate of
 * a newer one. Never rejects.
 */
async function fetchCheckpointCertificate({ port, nodes, logger }: ObserverContext): Promise<LogRecord | null> {
  const readStoredCheckpoint = (height?: Height) => port.log.readCheckpoint(height).catch(() => undefined);
  const above = (await readStoredCheckpoint())?.height ?? asHeight(0);

  let record: LogRecord | null = null;
  await nodes.createTransfer({ what: "a checkpoint's certificate", logger }).tryEachSource(async ({ connection }) => {
    const { checkpoint } = await fetchCheckpointProof(connection, above);
    const { height } = checkpoint;

    const content = encodeCheckpointContent(checkpoint);
    const own = await readStoredCheckpoint(height);
    if (own !== undefined && equalBytes(own.content, content))
      record = { type: 'checkpoint', height, content, certificate: encodeCheckpointCertificate(checkpoint) };
    return record !== null;
  });
  return record;
}

const checkpointDownloadDir = ({ dataDir }: NodeConfig): string => join(dataDir, 'fetched-checkpoints');

const sleepUnlessAborted = (ms: number, signal: AbortSignal): Promise<void> =>
  sleep(ms, undefined, { signal }).catch(() => {});
