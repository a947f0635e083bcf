// Runs a node that does not vote: a read replica, a future member, or a member whose epoch has ended without it. The
// observer follows members or other observers, stores their blocks, and serves them through the same APIs as a member.
// It passes the bundles that those APIs take on to the members (gateway/relay.ts).
//
// The observer trusts no node. It reads through the client SDK, which verifies every block against the members of its
// epoch. It writes the log that a member would have (protocol/engine/observer.ts). So if an epoch change makes the node
// a member, the member starts from that log.
//
// `observe` repeats these steps until it reaches its goal (daemon/loop/role.ts) or is stopped:
//   1. Ask all known nodes for their epoch proofs. The keys of an ended epoch can sign any history of it, so the ends
//      of the epochs must be known before any block is believed. The question is repeated every minute.
//   2. Connect to the members and the configured sources.
//   3. If the node is further behind than it would keep blocks, and has no application, install a certified checkpoint
//      (state transfer). The same happens if the next blocks are pruned. backfill.ts fetches the skipped blocks later.
//   4. Follow the blocks. The SDK's stream leaves a slow source by itself, and the relay needs the same client.
//      Now and then, fetch the certificate of a checkpoint, which this node can then serve to others.
//
// A broken connection only starts the steps again. If nodes show two histories and nothing here can choose between
// them, the observer throws (history-error.ts).
//
// Example: an operator starts a new node with `--observe`. It catches up, and follows the chain. Later the members add
// it. The observer stores the last block of the old epoch, waits for one more block or a view timeout, and returns.
// life.ts then starts the member.

import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Client, ClientError, connect } from '../../client/index.ts';
import { LATE_MESSAGE } from '../../client/net/deadline.ts';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { asHeight, type Height } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { LogRecord } from '../../protocol/chain/log-records.ts';
import type { Decided } from '../../protocol/core.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { encodeCheckpointCertificate, encodeCheckpointContent } from '../../protocol/wire/codec.ts';
import { hasApp } from '../app/host.ts';
import type { NodeConfig } from '../config.ts';
import { type Goal, hasArrived, mayGiveUp } from '../loop/role.ts';
import { addressesOf, Nodes } from '../nodes/nodes.ts';
import type { Logger } from '../ports.ts';
import { Backfill, type BackfillParts } from './backfill.ts';
import { askCheckpoint, fetchCheckpoint } from './checkpoint-fetch.ts';
import { DiskWatch } from './disk.ts';
import { keepEpochs, writeEpochs } from './epoch-files.ts';
import { forkedHistory, unknownHistory, unknownRules } from './history-error.ts';
import type { LogHealer } from './log-healer.ts';
import { type NodeContext, openContext } from './node-context.ts';
import { hasGuard, listingIn, type OwnKey, readingKey, withSignStates } from './node-keys.ts';
import { monotonicNow, ObserverPort } from './observer-port.ts';
import { ObserverWriter } from './observer-writer.ts';
import { openNodeLog } from './own-log.ts';
import { acceptedState, openState } from './recovery-state.ts';
import { openServices } from './services.ts';

/** The interval between progress messages. */
const progressMs = 2_000;
/** The pause before a retry, if no node is reachable or none has usable data. */
const pauseMs = 1_000;
/** The pause before a key that may not read is tried again. */
const grantPauseMs = 3_000;
/** The interval for comparing epochs again. Nodes with a different history may have been unreachable before. */
const compareEveryMs = 60_000;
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
  try {
    // Use the next key, if there is one.
    const key = keys.at(-1)!; // never empty
    if (until === 'member' && !(await hasGuard(config, key, genesis.chainId)))
      logger.warn({ key: key.path }, 'this key has no sign-state: it can observe, but never be the key of a member');

    const { log, recovered } = await openNodeLog(context, null);
    const observer = new Observer({ crypto: native, genesis }, recovered);
    const epochs = await keepEpochs({ path: config.epochsFile, genesis, log, document: observer.document, logger });

    const isThere = () =>
      observer.height >= (healer?.awaited?.height ?? Number.POSITIVE_INFINITY) ||
      hasArrived(until, listingIn(observer.document, config, keys), epochs.last.epoch);
    if (isThere()) return true;

    // The member will look for its floor in the journal, and would take a trimmed one for a rollback [LOG-3].
    if (!healer?.awaited && listingIn(epochs.last, config, keys).isMember)
      await withSignStates(config, keys, genesis.chainId, async ([latest]) => {
        if (latest && latest.state.floor.sequence <= log.position.sequence) log.moveFloor(latest.state.floor);
      });

    const port = await ObserverPort.open({ observer, genesis, log, meter: context.metrics, now: monotonicNow });
    await serve(context, port, epochs, keys, key.secret);

    const closing = new AbortController();
    resources.defer(() => closing.abort());
    const following: Following = {
      ...options,
      observer,
      port,
      nodes: Nodes.withFormer(
        config,
        epochs,
        () => readingKey(keys, epochs.last),
        AbortSignal.any([signal, closing.signal]),
      ),
      write: (records) => {
        log.retainAtLeast(observer.document.parameters.retainBlocksMin);
        port.writes(true);
        return log.write(records).finally(() => port.writes(false));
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

    if (isThere()) await rm(draftsOf(config), { recursive: true, force: true });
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
  readonly nodes: Nodes;
  readonly write: (records: readonly LogRecord[]) => Promise<unknown>;
  /** Called when more epochs are known. */
  readonly learnt: () => Promise<void>;
  /** True if the goal is reached. */
  readonly isThere: () => boolean;
  readonly genesis: Genesis;
  readonly epochs: EpochChain;
}

/** [LOG-18] Fills the gaps of a member's or an observer's log, from the members and the sources. */
export function startBackfill(
  parts: NodeContext & Pick<BackfillParts, 'log' | 'disk'> & Pick<Following, 'epochs' | 'keys'>,
): Backfill {
  const { config, epochs, keys } = parts;
  return new Backfill({ ...parts, nodes: Nodes.withFormer(config, epochs, () => readingKey(keys, epochs.last)) });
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
  const all = following.nodes.all.map(({ name, url, expected }) => ({
    name,
    url,
    publicKey: expected && toHex(expected),
  }));
  const sources = takesAny ? all : config.sources;

  const given = addressesOf(config, epochs);
  const named = addressesOf({ peers: new Map(), member: config.member }, epochs);
  const choices = [given];
  if (!named.every(({ url }) => given.some((each) => each.url === url))) choices.push(named);
  if (sources.length > 0) choices.push([]);

  for (const choice of takesAny ? [[]] : choices) {
    const replicas = choice.map(({ name, url }) => ({ name, url }));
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
async function learnAll({ observer, nodes, learnt, config, epochs, logger, signal }: Following): Promise<void> {
  const before = epochs.last.epoch;
  const named = new Set([...config.peers.values(), ...config.sources.map(({ url }) => url)]);
  const answers = [...(await nodes.learnFromAll())];
  if (signal.aborted) return;

  const forks = answers.flatMap(([url, { fork }]) => (fork === null ? [] : [url]));
  for (const url of forks) warnOfFork(logger, url);
  if (forks.length > 0 && observer.height === 0 && before === 0) throw unknownHistory(config.epochsFile);

  const other = forks.filter((url) => named.has(url)).length;
  const same = answers.filter(([url, { code }]) => named.has(url) && code === null).length;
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
  const { observer, port, isThere, until, config, epochs, logger, signal } = following;
  const awaited = following.healer?.awaited;
  // No member can decide anything in an epoch that a recovery has left behind [REC-34].
  const givesUp = !awaited && mayGiveUp(until) && epochs.lastRecovered <= observer.document.epoch;

  const client = await reachUnlessStopped(following);
  if (client === null) {
    await later(pauseMs, signal);
    return givesUp;
  }

  client.on('suspected', ({ replica, code }) => {
    if (code === 'epoch-fork') warnOfFork(logger, replica);
  });
  client.on('late', ({ replica, nextDeadlineMs }) =>
    logger.warn({ what: 'blocks', name: replica, nextDeadlineMs }, LATE_MESSAGE),
  );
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
    const shouldReconnect = !givesUp && config.sources.length > 0 && port.reach().isCutOff;
    if (isIdle || shouldReconnect) return end();
    learnAll(following).catch((error: unknown) => {
      doubt = error;
      end();
    });
  }, compareEveryMs);

  try {
    // The listener misses a stop that came while the client was connecting.
    if (signal.aborted) return false;
    port.saw(client.head().height);

    const least = observer.document.parameters.retainBlocksMin;
    const retain = config.retainBlocks === 'all' ? Number.POSITIVE_INFINITY : Math.max(config.retainBlocks, least);
    // Skip blocks that would be pruned at once, unless an application needs them.
    const isFar = !hasApp(config) && client.head().height - observer.height > retain;
    if (isFar && (await takeCheckpoint(following)) && (isRecovering(following) || awaited)) return false;
    await takeBlocks(following, client);
  } catch (error) {
    if (doubt !== null) throw doubt;
    if (signal.aborted || isThere() || isIdle) return isIdle;
    if (!(error instanceof ClientError)) throw error;
    if (error.code === 'history-fork') throw forkedHistory(observer.head.epoch ?? 0, observer.height);

    if (error.code === 'read-refused') return await awaitGrant(following, client);
    logger.warn({ height: observer.height, code: error.code, error: error.message }, 'cannot follow from here');
    if (error.code !== 'pruned' || !(await takeCheckpoint(following))) await later(pauseMs, signal);
  } finally {
    clearInterval(comparing);
    signal.removeEventListener('abort', end);
    await client.close();
  }
  return isIdle;
}

/** Logs that the observer's key needs a grant, and pauses. */
async function awaitGrant({ config, logger, signal }: Following, client: Client): Promise<false> {
  const remedy = `synod grant add ${toHex(client.publicKey)} --name ${config.member} --key ISSUER-KEY`;
  logger.warn({ code: 'read-refused', remedy }, 'waiting for a grant, or for an entry in `clients` at the members');
  await later(grantPauseMs, signal);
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
async function takeBlocks(following: Following, client: Client): Promise<void> {
  const { observer, port, write, learnt, isThere, epochs, healer, logger } = following;
  const awaitedHeight = healer?.awaited?.height ?? Number.POSITIVE_INFINITY;
  const isBehind = () => client.head().height > observer.height + observer.document.parameters.window;
  const writer = new ObserverWriter(write, isBehind);

  let stableDueAt = 0;
  const stabilise = async () => {
    stableDueAt = Number.POSITIVE_INFINITY;
    const record = await certifyCheckpoint(following);
    stableDueAt = record === null ? 0 : performance.now() + stableEveryMs;
    // The next block takes the record with it, so nothing is written after the stream has ended.
    if (record !== null) writer.unwritten.push(record);
  };

  let saidAt = performance.now();
  /** Set when the goal is reached. */
  let leaving: NodeJS.Timeout | undefined;

  try {
    for await (const certifiedRun of certifiedRunsAbove(observer, client)) {
      const { epoch } = observer.document;
      const records = certifiedRun.flatMap(({ block, certificate }) =>
        observer.take(block, certificate, epochs.recoveredAt(epoch, { height: block.header.height, hash: block.hash })),
      );
      records.push(...observer.recover(epochs));

      port.saw(client.head().height);
      port.took(certifiedRun);
      const payloadBytes = certifiedRun.reduce((sum, { block }) => sum + block.header.payloadBytes, 0);
      await writer.add(records, payloadBytes);

      const { height, document } = observer;
      const hasCheckpoint = height % document.parameters.checkpointInterval < certifiedRun.length;
      if (hasCheckpoint && !isBehind() && performance.now() >= stableDueAt) void stabilise();

      if (performance.now() - saidAt > progressMs) {
        saidAt = performance.now();
        logger.info({ height, known: client.head().height }, 'following');
      }

      if (document.epoch !== epoch) {
        logger.info({ epoch: document.epoch, height }, 'the epoch has ended');
        await writer.flush();
        await learnt();
        // [EPO-24] The other members begin the epoch before they connect to newcomers. If they cannot begin without
        // this node, join after a timeout.
        clearTimeout(leaving);
        leaving = isThere() ? setTimeout(() => void client.close(), document.parameters.viewTimeoutMs) : undefined;
      } else if (leaving !== undefined) return;
      if (height >= awaitedHeight) return;
    }
  } finally {
    clearTimeout(leaving);
    await writer.flush();
  }
}

/**
 * [EPO-20] Installs a checkpoint above the head, from any node or else from a recovery (REC-33).
 * False if there is none.
 */
async function takeCheckpoint(following: Following): Promise<boolean> {
  const { observer, port, nodes, write, learnt, config, epochs, logger } = following;
  const folder = draftsOf(config);
  let state = await fetchCheckpoint({ nodes, folder, above: observer.height, logger });
  if (isRecovering(following)) state ??= openState(await acceptedState(config), epochs, epochs.last.epoch - 1);
  if (state === null || state.certificate.height <= observer.height) return false;

  // Store the earlier epoch proofs first, because this log will not have their blocks.
  await learnt();
  const { height, epoch } = state.certificate;
  await write(observer.install(state));
  port.installed(height);
  logger.info({ height, epoch }, 'a certified checkpoint was taken');

  await rm(folder, { recursive: true, force: true });
  return true;
}

/**
 * [EPO-36] Returns the record that makes one of the log's checkpoints stable. Null if no node has the certificate of
 * a newer one. Never rejects.
 */
async function certifyCheckpoint({ port, nodes, logger }: Following): Promise<LogRecord | null> {
  const stored = (height?: Height) => port.log.readCheckpoint(height).catch(() => undefined);
  const above = (await stored())?.height ?? asHeight(0);

  let record: LogRecord | null = null;
  await nodes.transfer({ what: "a checkpoint's certificate", logger }).round(async ({ line }) => {
    const { checkpoint } = await askCheckpoint(line, above);
    const { height } = checkpoint;

    const content = encodeCheckpointContent(checkpoint);
    const own = await stored(height);
    if (own !== undefined && equalBytes(own.content, content))
      record = { type: 'checkpoint', height, content, certificate: encodeCheckpointCertificate(checkpoint) };
    return record !== null;
  });
  return record;
}

const draftsOf = ({ dataDir }: NodeConfig): string => join(dataDir, 'fetched-checkpoints');

const later = (ms: number, signal: AbortSignal): Promise<void> => sleep(ms, undefined, { signal }).catch(() => {});
