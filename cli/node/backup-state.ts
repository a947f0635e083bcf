// Gets a snapshot of the application's state for `synod backup --with-log`.
//
// If the node runs, the snapshot is downloaded from it, as a peer would do in state sync. If the node is stopped, this
// file starts the application on the node's state, and holds the lock of the log so that the node cannot start
// meanwhile. The node may be starting or stopping, so both ways are tried in turn for some seconds. In that time, a
// running node's snapshot is accepted only if a quorum has signed its hash.
//
// A backup holds a snapshot, and not the state's folder. A running application's files are torn, and may belong to
// another user, while a snapshot can be checked against the members' statements. So every backup is a full copy.
// The snapshot comes through the client API, under a reading key that the node writes into its data directory at each
// start. A timer then needs no passphrase, and the node needs no further port. That reader gets a new snapshot without
// a wait, and the log keeps the blocks above the snapshot for 15 seconds more.

import { setTimeout as pause } from 'node:timers/promises';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { ownReaderKey } from '../../daemon/access/own-reader.ts';
import { DIVERGED_MARK } from '../../daemon/app/agreement.ts';
import type { AppProcess } from '../../daemon/app/app-process.ts';
import { isCertified, readCertified } from '../../daemon/app/certified.ts';
import { checkChainBinding } from '../../daemon/app/chain-binding.ts';
import { blockHashIn } from '../../daemon/app/executor.ts';
import { recordFailure, recordLack } from '../../daemon/app/healing/scrub.ts';
import { type AppHost, factsOf, type StartOptions } from '../../daemon/app/host.ts';
import { readEpochNote } from '../../daemon/app/pauses.ts';
import { decodeAs } from '../../daemon/app/peers.ts';
import { batchesOf, type OwnOffer, ownOfferSchema, type ReadBatch } from '../../daemon/app/saved-state.ts';
import { chunksOf, download } from '../../daemon/app/snapshots.ts';
import { DamageRecord } from '../../daemon/damage.ts';
import { Nodes } from '../../daemon/nodes/nodes.ts';
import { printable } from '../../protocol/base/printable.ts';
import { reasonOf, StorageError } from '../../storage/errors.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { localUrl } from '../shared/network.ts';
import { note } from '../shared/output.ts';
import { type OwnFiles, withOwnLog } from '../shared/own-keys.ts';
import { epochsOf } from '../shared/votes.ts';

/** An application that starts, or a quorum that is slow to sign, gets this long. */
const PATIENCE_MS = 15_000;
const RETRY_MS = 1_000;
/** The node limits the time of an export itself. */
const ANSWER_MS_MAX = 86_400_000;

/** The chunks and the batches are readable until `use` returns. */
export type UseState<Result> = (
  offer: OwnOffer | 'unavailable',
  chunks?: AsyncIterable<Bytes>,
  readBatch?: ReadBatch,
) => Promise<Result>;

export const startOptionsOf = ({ config, genesis }: Pick<OwnFiles, 'config' | 'genesis'>): StartOptions => ({
  chain: factsOf(genesis),
  callMsMax: config.limits.appCallMsMax,
});

/** Calls `use` once. The log keeps the blocks above the snapshot until a little after that call. */
export async function withState<Result>(files: OwnFiles, host: AppHost, use: UseState<Result>): Promise<Result> {
  for (const deadline = performance.now() + PATIENCE_MS; ; await pause(RETRY_MS)) {
    const isLate = () => performance.now() > deadline;
    const done = (await ofRunning(files, use, isLate)) ?? (await ofStopped(files, host, use));
    if (done !== null) return done.result;
    if (isLate()) return use('unavailable');
  }
}

/** Returns null if the node gives no snapshot now, or may soon give a certified one. */
async function ofRunning<Result>(files: OwnFiles, use: UseState<Result>, isLate: () => boolean) {
  const { config } = files;
  const key = ownReaderKey(config);
  if (key === null) return null;

  const nodes = new Nodes({ epochs: epochsOf(files), key: () => key, answerMs: ANSWER_MS_MAX });
  return nodes.visit({ name: config.member, url: localUrl(config) }, async ({ askApp: ask }) => {
    const offer = decodeAs(ownOfferSchema, await ask('snapshot', 0));
    if (typeof offer === 'string') return { result: await use(offer) };
    const isAcceptable = offer !== null && (isCertified(offer, epochsOf(files)) || isLate());
    if (!isAcceptable) return null;
    return { result: await use(offer, download(ask, offer), (end) => ask('outcomes', end)) };
  });
}

/** Returns null if the node runs. The lock of the log keeps it from starting meanwhile. */
async function ofStopped<Result>(files: OwnFiles, host: AppHost, use: UseState<Result>) {
  const damage = new DamageRecord(files.config.dataDir);
  const unavailable = async (error: unknown) => {
    await recordFailure(damage, error);
    note(printable(reasonOf(error)));
    return 'unavailable' as const;
  };

  return withOwnLog(files, null, async ({ log }) => {
    const app = await host.start('state', startOptionsOf(files)).catch(unavailable);
    if (app === 'unavailable') return { result: await use(app) };

    try {
      const offer = await offerOf(app, files, host, log).catch(unavailable);
      if (typeof offer === 'string') return { result: await use(offer) };
      const snapshot = { ...app.position, chunks: offer.chunks };
      return {
        result: await use(
          offer,
          chunksOf(offer, (index) => app.chunk(snapshot, index)),
          batchesOf(app),
        ),
      };
    } finally {
      await recordLack(damage, app).catch((error) => recordFailure(damage, error));
      await app.close();
    }
  }).catch((error) => {
    if (error instanceof StorageError && error.code === 'storage-locked') return null;
    throw error;
  });
}

async function offerOf(app: AppProcess, files: OwnFiles, host: AppHost, log: LogStore): Promise<OwnOffer> {
  const { height } = app.position;
  const hash = toHex(app.position.hash);
  if (!app.has.snapshots) return 'no-snapshots';
  if (height === 0) return 'empty';

  await checkChainBinding(host, app, { chainId: files.genesis.chainId, hashAt: (at) => blockHashIn(log, at) });
  const block = await blockHashIn(log, height);
  if (block === undefined) throw new Error(`the state is at height ${height}, which the log lacks`);

  const record = readCertified(files.config.dataDir);
  const epoch = (await readEpochNote(host)) ?? epochsOf(files).last.epoch;
  const known = record?.blockHash === toHex(block) ? record : { hash, epoch, statements: [] };
  if (known.hash !== hash || (await host.readNote(DIVERGED_MARK)) !== null) return 'diverged';
  return { ...known, height, blockHash: toHex(block), chunks: (await app.take()).chunks };
}
