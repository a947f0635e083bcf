// One replica as a process: opens what it owns, plugs the parts together, and closes them in the other order. The picture of the
// parts is in docs/architecture.md; each line here is one arrow of it.

import { mkdir } from 'node:fs/promises';
import { equalBytes, toHex } from '../crypto/bytes.ts';
import { native } from '../crypto/native.ts';
import { clientSigner } from '../keys/client-key.ts';
import { SecretKey } from '../keys/keypair.ts';
import { assert } from '../protocol/base/assert.ts';
import { quorumsOf } from '../protocol/base/modes.ts';
import type { Epoch, ReplicaId } from '../protocol/base/types.ts';
import type { Genesis } from '../protocol/chain/genesis.ts';
import type { RecoveredLog } from '../protocol/chain/log-records.ts';
import type { EpochEnd } from '../protocol/core.ts';
import { epochOf } from '../protocol/engine/begin-epoch.ts';
import { addressOf, givenByConfig } from '../protocol/epoch/address.ts';
import { type EpochDocument, genesisOf } from '../protocol/epoch/document.ts';
import { tracesIn } from '../protocol/pbft/quarantine.ts';
import type { EpochChain } from '../protocol/verify/verify.ts';
import { openStore } from '../storage/open.ts';
import type { NodeConfig } from './config.ts';
import { loadGenesis } from './config.ts';
import { CurrentReplica } from './epochs/current-replica.ts';
import { type Between, beginEpochRun, type EpochRun, recorderOf } from './epochs/epoch-run.ts';
import { EpochScout, knownAddresses } from './epochs/epoch-scout.ts';
import { addEpoch, EpochOver, keepEpochs, writeEpochs } from './epochs/epochs.ts';
import { forkedHistory } from './epochs/history-error.ts';
import { guardOf, type OwnKey, openLatestGuard, openSpare, placeIn } from './epochs/node-keys.ts';
import { openOwnLog } from './epochs/own-log.ts';
import { EvidenceBook } from './evidence/evidence.ts';
import { Gateway } from './gateway/gateway.ts';
import { HttpApi } from './http/http-api.ts';
import type { Logger, ReplicaPort } from './ports.ts';
import { Clock } from './replica/clock.ts';
import { fillWhileQuiet } from './replica/filler.ts';
import type { Replica } from './replica/replica.ts';
import { DiskWatch, dropRecordings } from './services/disk.ts';
import { socketLimits } from './services/sockets.ts';
import { Metrics } from './telemetry/metrics.ts';
import { Transport, type TransportEpoch } from './transport/peers.ts';
import { version } from './version.ts';

export interface RunningNode {
  readonly addresses: { readonly listen: string; readonly http: string | null };
  readonly replica: ReplicaPort;
  /** Drains and closes; resolves when everything is on disk and every port is free. */
  stop(): Promise<void>;
  /** Resolves when the node ends by itself: stop it then. Rejects where it cannot go on in the next epoch. */
  readonly done: Promise<NodeEnd>;
}

/** An exit code: something fatal; or its epoch has ended, and it is no member of the next one; or nobody in reach leads out of it (EPO-19). */
export type NodeEnd = number | 'ended' | 'behind';

/** How long the end of a replica that must stop waits for evidence and for the last bytes of a recording that are being written. */
const LAST_WORDS_MS_MAX = 2_000;

/** @throws EpochOver, KeyError, GuardError, StorageError, or a system error; each is the operator's to mend, and nothing has been changed. */
export async function startNode(
  config: NodeConfig,
  keys: readonly OwnKey[],
  logger: Logger,
  between: Between = {},
): Promise<RunningNode> {
  const loaded = loadGenesis(native, config.genesis);
  if ('refused' in loaded) throw new Error(`${loaded.file}: ${loaded.field}: ${loaded.problem}`);
  const { genesis: first, document } = loaded;
  const { chainId } = first;

  await mkdir(config.dataDir, { recursive: true, mode: 0o700 });
  // The guard says what the log must hold, and the log says which epoch the guard is of.
  let guard = await openLatestGuard(config, keys, chainId);
  // From here on, whatever fails must give back what was opened.
  const opened: (() => Promise<unknown>)[] = [() => guard.close()];
  const closeAll = async () => {
    for (const close of opened.reverse()) await close();
  };
  try {
    // Not every file system tells its free space.
    await dropRecordings(config, logger).catch(() => undefined);
    const kv = await openStore(config.logDir);
    opened.push(() => kv.close());
    const { sha256 } = native;
    const { floor } = guard.state;
    const { log, recovered } = await openOwnLog(kv, { config, genesis: first, floor, logger });
    opened.pop(); // the log closes its store
    opened.push(() => log.close());

    const own = epochOf(sha256, first, recovered);
    const place = placeIn(own, config, keys);
    if ('refused' in place) throw place.refused;
    const latest = guard;
    guard = await guardOf([latest], place.key, config, own);
    if (latest !== guard) await latest.close();
    // [GRD-10]
    if (guard.state.epoch !== own.epoch) guard.beginEpoch(own.epoch);
    const epochs = await keepEpochs({ path: config.epochsFile, genesis: first, log, document: own, logger });
    if (epochs.last.epoch > own.epoch && between.stays !== true) throw new EpochOver(epochs.last.epoch);
    // Following overwrites what the log still shows of this key's words.
    if (guard.state.quarantined) await guard.abstain(tracesIn(recovered, own.epoch));
    const metrics = new Metrics();
    opened.push(async () => metrics.close());
    const evidence = await EvidenceBook.open({
      directory: config.evidenceDir,
      genesis: genesisOf(first, own),
      epochs,
      crypto: native,
      meter: metrics,
      logger,
    });
    opened.push(() => evidence.settle());
    const recorder = recorderOf(config, { first, document, own, self: place.self, metrics, logger });
    const clock = new Clock();
    const disk = await DiskWatch.open({ config, log, recorder, meter: metrics, logger });
    opened.push(() => disk.close());
    const surroundings = { config, first, log, clock, disk, metrics, evidence, recorder, logger, between };
    let term = beginEpochRun(surroundings, {
      own,
      from: { log: recovered },
      guard,
      marks: guard.state,
      self: place.self,
    });
    /** The newest term, which may not have been begun yet. */
    let newest = term;
    opened.push(async () => recorder?.close(newest.core));
    const replica = new CurrentReplica(term.replica, evidence);
    metrics.watch(replica);
    replica.subscribe({ decided: (blocks) => disk.decided(blocks) });
    const signStatement = (kind: string, payload: Uint8Array) => guard.signStatement(kind, payload);
    const limits = socketLimits(config, own.members.length, logger);
    const gateway = new Gateway({
      replica,
      meter: metrics,
      publicKey: () => guard.publicKey,
      signStatement,
      epochs,
      named: new Set(Object.values(config.clients)),
      limits: limits.gateway,
    });
    const transportEpoch = ({ epoch, members }: EpochDocument, self: ReplicaId): TransportEpoch => {
      const former = keysBefore(epochs, epoch);
      return {
        self,
        credentials: {
          crypto: native,
          chainId,
          epoch: () => epoch,
          members: () => members,
          isRetired: (other) => former.has(toHex(other)),
          key: guard.publicKey,
          signStatement,
        },
        peers: addressesOf(config, epochs, members, self, logger),
      };
    };
    const transport = await Transport.open({
      ...transportEpoch(own, place.self),
      listen: config.listen,
      events: replica,
      onClient: (socket) => gateway.accept(socket),
      budget: gateway.budget,
      options: limits.transport,
      overloaded: () => replica.overloaded(),
      meter: metrics,
      log: logger,
    });
    opened.push(() => transport.close());
    const peers = between.peers?.(transport) ?? transport;
    const http =
      config.http === null
        ? null
        : await HttpApi.listen({
            listen: config.http,
            limits: limits.http,
            replica,
            gateway,
            meter: metrics,
            metrics,
            genesisDocument: document,
            epochs,
            node: { version: version(), startedAt: Date.now() },
            signer: clientSigner(SecretKey.generate(), chainId),
            evidence,
            onError: (error, route) => logger.error({ route, error: String(error) }, 'the HTTP door failed to answer'),
          });
    if (http !== null) opened.push(() => http.close());

    let spare = await openSpare(guard, config, keys, chainId);
    opened.push(async () => spare?.close());
    const stopping = new AbortController();
    let scout: EpochScout | null = null;
    opened.push(async () => scout?.close());
    let entering: Promise<void> = Promise.resolve();
    let keeping: Promise<void> = Promise.resolve();
    const done = new Promise<NodeEnd>((resolve, reject) => {
      // What it has found out about others, and what led to the end, are worth a moment; a disk that hangs must not keep the process alive.
      replica.subscribe({
        fatal: () => {
          const kept = Promise.allSettled([evidence.settle(), recorder?.close(newest.core)]);
          void Promise.race([kept, later(LAST_WORDS_MS_MAX)]).finally(() => resolve(1));
        },
      });
      /** [EPO-22] The next epoch, over the same log, connections and doors. */
      const enter = async (end: EpochEnd, written: Promise<boolean>): Promise<void> => {
        const { next, waiting } = end;
        const place = placeIn(next, config, keys);
        if ('refused' in place) {
          if (!(await written)) return;
          replica.over(end);
          return resolve('ended');
        }
        const before = guard;
        addEpoch(epochs, end, logger);
        // The file of a key that was replaced may still be open.
        if (!equalBytes(guard.publicKey, place.key.secret.publicKey)) await keeping;
        // [EPO-12] While the end of the last epoch is written, the next one is made ready: nothing of it is said, signed or marked until it is.
        const held = spare;
        const coming = await guardOf([guard, held], place.key, config, next);
        const isWritten = async () => {
          if ((await written) && !stopping.signal.aborted) return true;
          if (coming !== guard && coming !== held) await coming.close();
          return false;
        };
        let marks = coming.state.epoch === next.epoch ? coming.state : coming.stateIn(next.epoch);
        // Nothing has to be read, since the core before holds what it has just given away; but where the guard has forgotten what its key has said, the log tells.
        let recovered: RecoveredLog | null = null;
        if (marks.quarantined) {
          if (!(await isWritten())) return;
          if (coming.state.epoch !== next.epoch) coming.beginEpoch(next.epoch);
          // That may have been over with what has just been written (REC-4).
          if (coming.state.quarantined) {
            recovered = await log.recover();
            await coming.abstain(tracesIn(recovered, next.epoch));
          }
          marks = coming.state;
        }
        const ledger = term.core.successor;
        assert(
          ledger !== null && equalBytes(ledger.document.hash, next.hash),
          'the core before leaves the state of this epoch',
        );
        const foreseen = numbersIn(next, term, transport.connectedPeers());
        const from =
          recovered === null
            ? { log: null, inherited: { ledger, lowest: log.lowest }, connected: foreseen }
            : { log: recovered, connected: foreseen };
        newest = beginEpochRun(surroundings, { own: next, from, guard: coming, marks, self: place.self });
        if (!(await isWritten())) return;
        // From here on nothing comes in between.
        if (coming.state.epoch !== next.epoch) coming.beginEpoch(next.epoch);
        guard = coming;
        if (coming === held) spare = null;
        transport.enter(transportEpoch(next, place.self));
        evidence.enter(genesisOf(first, next));
        term = newest;
        replica.enter(term.replica, peers, waiting);
        // Who has come or gone since the core was made.
        const connected = transport.connectedPeers();
        for (const peer of connected) if (!foreseen.includes(peer)) replica.connected(peer);
        for (const peer of foreseen) if (!connected.includes(peer)) replica.disconnected(peer);
        gateway.enter(next.epoch);
        settle(term);
        // Nobody waits for these, but the end: the first block of the epoch goes before.
        const decided = firstBlock(term.replica, stopping.signal);
        // [EPO-24] Without newcomers there may be no block.
        if (connected.length + 1 < quorumsOf(next).quorum) transport.meet();
        else void decided.then(() => transport.meet());
        keeping = Promise.all([keeping, decided]).then(async () => {
          logger.info({ epoch: next.epoch, height: next.start.height }, 'the next epoch has begun');
          await writeEpochs(config.epochsFile, epochs, first);
          if (before !== guard) await before.close();
        });
        keeping.catch(reject);
      };
      /** What is watched for in each epoch. */
      const settle = ({ own, replica: current }: EpochRun): void => {
        current.subscribe({
          ended: (end, written) => {
            scout?.close();
            entering = enter(end, written).catch(reject);
          },
        });
        scout = new EpochScout({
          own,
          epochs,
          addresses: () => knownAddresses(epochs, config.peers.values()),
          isLonely: () => transport.connectedPeers().length < quorumsOf(own).oneHonest,
          head: () => replica.head(),
          forked: (height) => reject(forkedHistory(own.epoch, height)),
          learnt: () => writeEpochs(config.epochsFile, epochs, first),
          behind: () => resolve('behind'),
          logger,
        });
        // [REC-13]
        if (guard.state.quarantined) fillWhileQuiet(current, stopping.signal);
      };
      settle(term);
    });
    if (guard.state.quarantined)
      logger.warn(
        { signState: config.signState },
        'in quarantine: what this key has signed is not known, so it votes for nothing until the others have gone on far enough',
      );
    term.replica.start(peers);
    const addresses = {
      listen: `ws://${config.listen.host}:${transport.port}`,
      http: http === null ? null : `http://${config.http?.host}:${http.port}`,
    };
    logger.info(
      { ...addresses, member: config.member, chain: toHex(chainId), epoch: own.epoch, height: replica.head().height },
      'started',
    );
    return {
      addresses,
      replica,
      done,
      async stop() {
        stopping.abort();
        gateway.drain();
        http?.drain();
        await entering;
        await keeping;
        await replica.drain();
        gateway.close();
        await closeAll();
        logger.info({ height: replica.head().height }, 'stopped');
      },
    };
  } catch (error) {
    await closeAll();
    throw error;
  }
}

/** The numbers in an epoch of those whose keys are members' in it as in the term before. */
function numbersIn({ members }: EpochDocument, { genesis }: EpochRun, peers: readonly ReplicaId[]): ReplicaId[] {
  const keys = new Set(peers.map((peer) => toHex(genesis.members[peer]!.publicKey)));
  return members.filter(({ publicKey }) => keys.has(toHex(publicKey))).map(({ id }) => id);
}

/** [EPO-16] Who comes under one of these was a member, and is told so. */
function keysBefore(epochs: EpochChain, epoch: Epoch): ReadonlySet<string> {
  const earlier = epochs.documents.filter((document) => document.epoch < epoch);
  return new Set(earlier.flatMap(({ members }) => members.map(({ publicKey }) => toHex(publicKey))));
}

/** Resolves with the next block that this replica decides; or after a view's time, or when there is no more time. */
function firstBlock(replica: Replica, ended: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      clearTimeout(timer);
      unsubscribe();
      ended.removeEventListener('abort', done);
      resolve();
    };
    const timer = setTimeout(done, replica.genesis.parameters.viewTimeoutMs);
    const unsubscribe = replica.subscribe({ decided: done });
    ended.addEventListener('abort', done);
  });
}

const later = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms).unref());

/** [EPO-25] */
function addressesOf(
  { peers }: NodeConfig,
  epochs: EpochChain,
  members: Genesis['members'],
  self: ReplicaId,
  logger: Logger,
): Map<ReplicaId, string> {
  const addresses = new Map<ReplicaId, string>();
  for (const { id, name, address } of members) {
    const url = addressOf(address, givenByConfig(epochs, name, peers.get(name)));
    if (url !== undefined) addresses.set(id, url);
    else if (id !== self) logger.warn({ peer: name }, 'this member has no address: it must dial this replica');
  }
  addresses.delete(self);
  return addresses;
}
