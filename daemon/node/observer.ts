// Runs a node that does not vote: a read replica, a future member, or a member whose epoch has ended without it. The
// observer follows members or other observers, stores their blocks, and serves them through the same APIs as a member.
// It passes the bundles that those APIs take on to the members (gateway/relay.ts).
//
// The observer trusts no node. It reads through the client SDK, which verifies every block against the members of its
// epoch. It writes the log that a member would have (protocol/engine/observer.ts). So if an epoch change
// (reconfiguration) makes the node a member, the member starts from that log.
//
// `observe` repeats these steps until it reaches its goal (loop/role.ts) or is stopped:
//   1. Ask all known nodes for their epoch proofs. The keys of an ended epoch can sign any history of it, so the ends
//      of the epochs must be known before any block is believed. The question is repeated every minute.
//   2. Connect to the members and the configured sources.
//   3. If the node is further behind than it would keep blocks, and has no application, install a certified checkpoint
//      (state transfer). The same happens if the next blocks are pruned. backfill.ts fetches the skipped blocks later.
//   4. Follow the blocks. Verifying and writing overlap, and the blocks that wait for the disk are bounded.
//      Now and then, fetch the certificate of a checkpoint, because the log prunes only below a certified one.
//
// A broken connection only starts the steps again. If nodes show two histories and nothing here can choose between
// them, the observer throws (history-error.ts).
//
// Example: an operator starts a new node with `--observe`. It catches up, and follows the chain. Later the members add
// it. The observer stores the last block of the old epoch, waits for one more block or a view timeout, and returns.
// life.ts then starts the member.

import { setTimeout as sleep } from 'node:timers/promises';
import { type Client, ClientError, connect, type ReplicaAddress, type SourceAddress } from '../../client/index.ts';
import { type CheckpointRequest, fetchCheckpoint, fetchCheckpointCertificate } from '../../client/net/checkpoint.ts';
import { learnEpochs } from '../../client/net/epochs.ts';
import { openWebSocket } from '../../client/net/socket.ts';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { type Goal, hasArrived, mayGiveUp } from '../../loop/role.ts';
import { asHeight, type Height } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { LogRecord } from '../../protocol/chain/log-records.ts';
import type { Decided } from '../../protocol/core.ts';
import { type FetchedState, Observer } from '../../protocol/engine/observer.ts';
import { addressOf, givenByConfig } from '../../protocol/epoch/address.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { encodeCheckpointCertificate, encodeCheckpointContent } from '../../protocol/wire/codec.ts';
import { bulkBytesMin } from '../../storage/bulk.ts';
import { isDamage } from '../../storage/errors.ts';
import { hasApp } from '../app/host.ts';
import { expectedKey, type NodeConfig } from '../config.ts';
import type { Logger } from '../ports.ts';
import { SpentBytes } from '../transport/minor-gc.ts';
import { Backfill, type BackfillParts } from './backfill.ts';
import { DiskWatch } from './disk.ts';
import { keepEpochs, writeEpochs } from './epoch-files.ts';
import { forkedHistory, unknownHistory, unknownRules } from './history-error.ts';
import type { LogHealer } from './log-healer.ts';
import { hasGuard, listingIn, type OwnKey, readingKey, withSignStates } from './node-keys.ts';
import { monotonicNow, ObserverPort } from './observer-port.ts';
import { openNodeLog } from './own-log.ts';
import { acceptedState, openState } from './recovery-state.ts';
import { type NodeContext, openContext, openServices } from './services.ts';

/** The interval between progress messages. */
const progressMs = 2_000;
/** Records that wait for a disk that does not keep up. */
const UNWRITTEN_RECORDS_MAX = 1_024;
/** Payload bytes of the blocks among them. */
const UNWRITTEN_BYTES_MAX = 16 << 20;
/**
 * The size of a write while the observer is far behind.
 * Small writes are slow, because each step waits for a busy thread.
 */
const BULK_BYTES = 4 * bulkBytesMin;
const BULK_RECORDS = UNWRITTEN_RECORDS_MAX / 2;
/** The pause before a retry, if no node is reachable or none has usable data. */
const pauseMs = 1_000;
/** The timeout for each step of a query for epochs. */
const learnMsMax = 3_000;
/** The interval for comparing epochs again. Nodes with a different history may have been unreachable before. */
const compareEveryMs = 60_000;
/** The timeout for each step of a checkpoint download. */
const answerMsMax = 10_000;
/** The least time between two stable checkpoints. Each question keeps the asked node from pruning for ten seconds. */
const stableEveryMs = 30_000;

export interface ObserveOptions {
  readonly config: NodeConfig;
  readonly keys: readonly OwnKey[];
  readonly until: Goal;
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
export async function observe(options: ObserveOptions): Promise<boolean> {
  const { config, keys, until, logger, signal, healer } = options;
  const context = await openContext(config, logger, healer);
  const { genesis, resources } = context;
  const { sha256 } = native;
  try {
    // Use the next key, if there is one.
    const key = keys.at(-1)!; // never empty
    if (until === 'member' && !(await hasGuard(config, key, genesis.chainId)))
      logger.warn({ key: key.path }, 'this key has no sign-state: it can observe, but never be the key of a member');
    const { log, recovered } = await openNodeLog(context, null);
    const observer = new Observer({ sha256, genesis }, recovered);
    const epochs = await keepEpochs({ path: config.epochsFile, genesis, log, document: observer.document, logger });
    const isThere = () =>
      observer.height >= (healer?.awaited?.height ?? Number.POSITIVE_INFINITY) ||
      hasArrived(until, listingIn(observer.document, config, keys), epochs.last.epoch);
    if (isThere()) return true;
    // [LOG-3] The member will look for its floor in the journal, and would take a trimmed one for a rollback.
    if (!healer?.awaited && listingIn(epochs.last, config, keys).isMember)
      await withSignStates(config, keys, genesis.chainId, async ([latest]) => {
        if (latest && latest.state.floor.sequence <= log.position.sequence) log.moveFloor(latest.state.floor);
      });
    const port = await ObserverPort.open({ observer, genesis, log, meter: context.metrics, now: monotonicNow });
    await serve(context, port, epochs, keys, key.secret);
    const following: Following = {
      ...options,
      observer,
      port,
      write: (records) => {
        log.retainAtLeast(observer.document.parameters.retainBlocksMin);
        return log.write(records);
      },
      learnt: () => writeEpochs(config.epochsFile, epochs, genesis),
      isThere,
      genesis,
      epochs,
    };
    while (!signal.aborted && !isThere()) {
      const { height } = observer;
      // The base of a recovery may have come as a checkpoint, or before the recovery was known.
      const records = observer.recover(epochs);
      if (records.length > 0) {
        await following.write(records);
        continue;
      }
      const isIdle = await follow(following);
      if (isIdle && observer.height === height) return false;
    }
    return !signal.aborted;
  } finally {
    await resources.close();
  }
}

/** [EPO-21] Opens the same APIs as a member has. */
async function serve(
  context: NodeContext,
  port: ObserverPort,
  epochs: EpochChain,
  keys: readonly OwnKey[],
  secret: SecretKey,
): Promise<void> {
  const { config, metrics, logger, resources } = context;
  const { chainId } = context.genesis;
  const disk = resources.use(await DiskWatch.open({ config, log: port.log, recorder: null, meter: metrics, logger }));
  // An observer signs no vote, so this key needs no guard here (GRD-11 still holds).
  const { signStatement } = clientSigner(secret, chainId);
  const services = await openServices(context, {
    replica: port,
    epochs,
    disk,
    keys,
    signStates: () => [],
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
      events: { frame: () => {}, connected: () => {}, disconnected: () => {} },
      overloaded: () => false,
    },
    http: {},
  });
  resources.defer(() => services.drain(() => port.drain()));
  resources.use(startBackfill({ ...context, log: port.log, epochs, keys, disk }));
  const { height, epoch } = port.explain();
  logger.info({ listen: services.addresses.listen, epoch, height }, 'observing');
}

interface Following extends ObserveOptions {
  readonly observer: Observer;
  readonly port: ObserverPort;
  readonly write: (records: readonly LogRecord[]) => Promise<unknown>;
  /** Called when more epochs are known. */
  readonly learnt: () => Promise<void>;
  /** True if the goal is reached. */
  readonly isThere: () => boolean;
  readonly genesis: Genesis;
  readonly epochs: EpochChain;
}

/** [EPO-25] Returns the addresses of the last known epoch's members, and of former members that the config lists. */
export function addressesOf(
  { peers, member: own }: Pick<NodeConfig, 'peers' | 'member'>,
  epochs: EpochChain,
): ReplicaAddress[] {
  const { documents, last } = epochs;
  const names = new Set(documents.flatMap(({ members }) => members.map(({ name }) => name)));
  return [...names].flatMap((name) => {
    const member = last.members.find((each) => each.name === name);
    const url = addressOf(member?.address, givenByConfig(epochs, name, peers.get(name)));
    return url === undefined || name === own ? [] : [{ name, url }];
  });
}

/** [LOG-18] Fills the gaps of a member's or an observer's log, from the members and the sources. */
export function startBackfill(
  parts: NodeContext & Pick<BackfillParts, 'log' | 'epochs' | 'disk'> & { readonly keys: readonly OwnKey[] },
): Backfill {
  const { config, epochs, keys } = parts;
  return new Backfill({ ...parts, nodes: () => allNodes(config, epochs), key: () => readingKey(keys, epochs.last) });
}

/** Returns the members and the configured sources, all as sources. */
function allNodes(config: NodeConfig, epochs: EpochChain): SourceAddress[] {
  const members = addressesOf(config, epochs).map(({ name, url }) => {
    const member = epochs.last.members.find((each) => each.name === name);
    return { name, url, publicKey: member && toHex(member.publicKey) };
  });
  return [...members, ...config.sources];
}

/**
 * [REC-34] True if a recovery has begun the latest epoch, and this log is not there yet.
 * Perhaps only one node has the base.
 */
const isRecovering = ({ observer, epochs }: Following): boolean =>
  epochs.lastRecovered === epochs.last.epoch && observer.document.epoch < epochs.last.epoch;

/**
 * Connects to the members and the sources. If fewer than f+1 members answer at the configured addresses, tries the
 * epoch's addresses, and then only the sources.
 */
async function reach(following: Following): Promise<Client | null> {
  const { keys, config, genesis, epochs, logger } = following;
  // The other members may be observers too, so one node must be enough.
  const takesAny = isRecovering(following) || Boolean(following.healer?.awaited);
  const sources = takesAny ? allNodes(config, epochs) : config.sources;
  const given = addressesOf(config, epochs);
  const named = addressesOf({ peers: new Map(), member: config.member }, epochs);
  const choices = [given];
  if (!named.every(({ url }) => given.some((each) => each.url === url))) choices.push(named);
  if (sources.length > 0) choices.push([]);
  for (const replicas of takesAny ? [[]] : choices) {
    if (replicas.length + sources.length === 0) continue;
    try {
      return await connect({ genesis, epochs, replicas, sources, key: readingKey(keys, epochs.last) });
    } catch (error) {
      logger.warn({ error: String(error) }, 'too few members can be reached');
    }
  }
  return null;
}

const warnOfFork = (logger: Logger, source: string): void =>
  logger.error(
    { source, code: 'epoch-fork' },
    'two ends of one epoch are signed: more than f of its members are faulty',
  );

/**
 * [EPO-30] Asks all nodes for their epochs before trusting any block, because the keys of an ended epoch can sign any
 * history of it. Throws if nodes report different ends and this node cannot choose. That is so if it has stored nothing
 * yet, or [EPO-31] if at least as many configured nodes disagree as agree.
 */
async function learnAll({ observer, learnt, config, epochs, logger }: Following): Promise<void> {
  const asked = new Set<string>();
  const before = epochs.last.epoch;
  const sources = config.sources.map(({ url }) => url);
  const named = new Set([...config.peers.values(), ...sources]);
  let same = 0;
  let other = 0;
  for (;;) {
    const known = [...addressesOf(config, epochs).map(({ url }) => url), ...sources];
    const urls = [...new Set(known)].filter((url) => !asked.has(url));
    if (urls.length === 0) break;
    const ask = async (url: string) => {
      asked.add(url);
      const talk = { url, epochs, crypto: native, openSocket: openWebSocket };
      const { code, fork } = await learnEpochs({ ...talk, timeoutMs: learnMsMax });
      if (fork !== null) warnOfFork(logger, url);
      if (named.has(url) && fork !== null) other += 1;
      if (named.has(url) && code === null) same += 1;
      return fork;
    };
    const forks = await Promise.all(urls.map(ask));
    if (forks.some((fork) => fork !== null) && observer.height === 0 && before === 0)
      throw unknownHistory(config.epochsFile);
  }
  if (epochs.beyond !== null) throw unknownRules(epochs.beyond);
  if (other > 0 && other >= same) throw unknownHistory(config.epochsFile);
  if (epochs.last.epoch > before) await learnt();
}

/**
 * Returns null at once if the observer is stopped, because dead nodes use up every timeout.
 * A client that comes later is closed.
 */
function reachUnlessStopped(following: Following): Promise<Client | null> {
  const { signal } = following;
  return new Promise((resolve, reject) => {
    const stop = () => resolve(null);
    signal.addEventListener('abort', stop);
    learnAll(following)
      .then(() => (signal.aborted ? null : reach(following)))
      .then((client) => (signal.aborted ? client?.close() : resolve(client)))
      .catch(reject)
      .finally(() => signal.removeEventListener('abort', stop));
  });
}

/**
 * Follows the chain across epochs; the client finds new members by itself. Returns true if the caller may give up,
 * because no node is reachable or nothing arrived for a minute.
 */
async function follow(following: Following): Promise<boolean> {
  const { observer, port, write, learnt, isThere, until, config, epochs, logger, signal } = following;
  const awaited = following.healer?.awaited;
  // [REC-34] No member can decide anything in an epoch that a recovery has left behind.
  const givesUp = !awaited && mayGiveUp(until) && epochs.lastRecovered <= observer.document.epoch;
  const client = await reachUnlessStopped(following);
  if (client === null) {
    await later(pauseMs, signal);
    return givesUp;
  }
  client.on('suspected', ({ replica, code }) => {
    if (code === 'epoch-fork') warnOfFork(logger, replica);
  });
  client.on('head', ({ height }) => port.saw(height));
  port.relay.use(client);
  const end = () => void client.close();
  signal.addEventListener('abort', end);
  let doubt: unknown = null;
  let reached = -1;
  let isIdle = false;
  const comparing = setInterval(() => {
    isIdle = givesUp && observer.height === reached;
    reached = observer.height;
    // The client may have only sources, because the members were away when it connected.
    if (isIdle || (!givesUp && config.sources.length > 0 && port.reach().isCutOff)) return end();
    learnAll(following).catch((error: unknown) => {
      doubt = error;
      end();
    });
  }, compareEveryMs);
  const unwritten: LogRecord[] = [];
  /** Payload bytes of the blocks that wait or are being written. */
  let bytes = 0;
  const spent = new SpentBytes();
  let writing: Promise<unknown> | null = null;
  const start = () => {
    port.writes(true);
    const taken = bytes;
    writing = write(unwritten.splice(0)).finally(() => {
      bytes -= taken;
      writing = null;
      port.writes(false);
      pump();
    });
    // [DMG-3] The healer knows of the damage, and ends this role.
    writing.catch((error) => isDamage(error) || Promise.reject(error));
  };
  // Blocks that arrive during a write share the next write.
  // When far behind, wait until the blocks are worth their own files.
  const pump = () => {
    if (writing !== null || unwritten.length === 0) return;
    const isBehind = client.head().height > observer.height + observer.document.parameters.window;
    if (!isBehind || bytes >= BULK_BYTES || unwritten.length > BULK_RECORDS) start();
  };
  const flush = async () => {
    for (;;) {
      if (writing === null && unwritten.length > 0) start();
      if (writing === null) return;
      await writing;
    }
  };
  const isFull = () => unwritten.length > UNWRITTEN_RECORDS_MAX || bytes > UNWRITTEN_BYTES_MAX;
  let stableDueAt = 0;
  const stabilise = async () => {
    stableDueAt = Number.POSITIVE_INFINITY;
    const record = await certifyCheckpoint(following, client);
    stableDueAt = record === null ? 0 : performance.now() + stableEveryMs;
    // The next block takes the record with it, so nothing is written after this function's caller has ended.
    if (record !== null) unwritten.push(record);
  };
  let saidAt = performance.now();
  /** Set when the goal is reached. */
  let leaving: NodeJS.Timeout | null = null;
  try {
    // The listener misses a stop that came while the client was connecting.
    if (signal.aborted) return false;
    port.saw(client.head().height);
    const least = observer.document.parameters.retainBlocksMin;
    const retain = config.retainBlocks === 'all' ? Number.POSITIVE_INFINITY : Math.max(config.retainBlocks, least);
    // Skip blocks that would be pruned at once, unless an application needs them.
    const isFar = !hasApp(config) && client.head().height - observer.height > retain;
    if (isFar && (await takeCheckpoint(following, client)) && (isRecovering(following) || awaited)) return false;
    const segment: Decided[] = [];
    for await (const { header, headerBytes, hash, bundles, certificate } of client.follow({
      from: observer.height + 1,
      after: observer.head,
    })) {
      if (bundles === null) throw new Error('a stream of whole blocks has bodies');
      // [LOG-22] The stream may end at any block, and the log takes only whole segments.
      segment.push({ block: { header, headerBytes, hash, bundles }, certificate });
      if (certificate === null) continue;
      const { epoch } = observer.document;
      const count = segment.length;
      for (const { block, certificate } of segment) {
        const { height, payloadBytes } = block.header;
        unwritten.push(...observer.take(block, certificate, epochs.recoveredAt(epoch, { height, hash: block.hash })));
        bytes += payloadBytes;
        // The frame arrived in chunks, which are garbage now.
        spent.add(payloadBytes);
      }
      unwritten.push(...observer.recover(epochs));
      port.saw(client.head().height);
      port.took(segment.splice(0));
      pump();
      const { checkpointInterval, window } = observer.document.parameters;
      const isAtHead = client.head().height <= observer.height + window;
      if (isAtHead && header.height % checkpointInterval < count && performance.now() >= stableDueAt) void stabilise();
      // Blocks stay in memory until they are written.
      // Wait only until there is room, so that disk and processor work in parallel.
      while (writing !== null && isFull()) await writing;
      if (performance.now() - saidAt > progressMs) {
        saidAt = performance.now();
        logger.info({ height: observer.height, known: client.head().height }, 'following');
      }
      const isHealed = observer.height >= (awaited?.height ?? Number.POSITIVE_INFINITY);
      if (observer.document.epoch === epoch) {
        if (leaving !== null || isHealed) break;
        continue;
      }
      logger.info({ epoch: observer.document.epoch, height: observer.height }, 'the epoch has ended');
      await flush();
      await learnt();
      if (isHealed) break;
      // [EPO-24] The other members begin the epoch before they connect to newcomers. If they cannot begin without this
      // node, join after a timeout.
      clearTimeout(leaving ?? undefined);
      leaving = isThere() ? setTimeout(end, observer.document.parameters.viewTimeoutMs) : null;
    }
    await flush();
  } catch (error) {
    await flush();
    if (doubt !== null) throw doubt;
    if (signal.aborted || isThere() || isIdle) return isIdle;
    if (!(error instanceof ClientError)) throw error;
    if (error.code === 'history-fork') throw forkedHistory(observer.head.epoch ?? 0, observer.height);
    logger.warn({ height: observer.height, code: error.code, error: error.message }, 'cannot follow from here');
    if (error.code !== 'pruned' || !(await takeCheckpoint(following, client))) await later(pauseMs, signal);
  } finally {
    clearInterval(comparing);
    clearTimeout(leaving ?? undefined);
    signal.removeEventListener('abort', end);
    await client.close();
  }
  return isIdle;
}

/**
 * [EPO-20] Installs a checkpoint above the head, from any node or else from a recovery (REC-33).
 * False if there is none.
 */
async function takeCheckpoint(following: Following, client: Client): Promise<boolean> {
  const { observer, config, epochs, logger } = following;
  for (const { name, url } of client.status()) {
    const state = await fetchCheckpoint({ ...requestTo(following, { name, url }), above: observer.height });
    if ('refused' in state) {
      logger.debug({ name, code: state.refused }, 'no checkpoint from this node');
      continue;
    }
    return install(following, name, state);
  }
  const state = isRecovering(following) ? openState(await acceptedState(config), epochs, epochs.last.epoch - 1) : null;
  return state !== null && state.certificate.height > observer.height && install(following, 'the recovery', state);
}

function requestTo(
  { config, genesis, epochs, keys }: Following,
  node: ReplicaAddress,
): Omit<CheckpointRequest, 'above'> {
  const signer = clientSigner(readingKey(keys, epochs.last), genesis.chainId);
  const expected = expectedKey(node, config, epochs.last);
  return { url: node.url, epochs, crypto: native, signer, expected, openSocket: openWebSocket, timeoutMs: answerMsMax };
}

/**
 * [EPO-36] Returns the record that makes one of the log's checkpoints stable. Null if no connected node has the
 * certificate of a newer one. Never rejects.
 */
async function certifyCheckpoint(following: Following, client: Client): Promise<LogRecord | null> {
  const stored = (height?: Height) => following.port.log.readCheckpoint(height).catch(() => undefined);
  const above = (await stored())?.height ?? asHeight(0);
  for (const node of client.nodes) {
    if (!node.open) continue;
    const found = await fetchCheckpointCertificate({ ...requestTo(following, node), above });
    if ('refused' in found) continue;
    const { height } = found;
    const content = encodeCheckpointContent(found);
    const own = await stored(height);
    if (own !== undefined && equalBytes(own.content, content))
      return { type: 'checkpoint', height, content, certificate: encodeCheckpointCertificate(found) };
  }
  return null;
}

async function install({ observer, port, write, learnt, logger }: Following, name: string, state: FetchedState) {
  // Store the earlier epoch proofs first, because this log will not have their blocks.
  await learnt();
  const { height, epoch } = state.certificate;
  await write(observer.install(state));
  port.installed(height);
  logger.info({ name, height, epoch }, 'a certified checkpoint was taken');
  return true;
}

const later = (ms: number, signal: AbortSignal): Promise<void> => sleep(ms, undefined, { signal }).catch(() => {});
