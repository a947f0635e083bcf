// Gets a snapshot of the application's state for `synod backup`.
//
// If the node runs, the snapshot is downloaded from it, as a peer would do in state sync. If the node is stopped, this
// file starts the application on the node's state, and holds the folder's lock so that the node cannot start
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
import { readOwnReaderKey } from '../../daemon/access/local-credentials.ts';
import { isLockedByOther, withFolderLock } from '../../daemon/node/folder-lock.ts';
import { RemoteNodes } from '../../daemon/remote/remote-nodes.ts';
import { DamageRecord } from '../../daemon/shared/damage-record.ts';
import { DIVERGED_MARK } from '../../hosting/execution/agreement.ts';
import { isCertified, readCertifiedState } from '../../hosting/execution/certified.ts';
import { checkChainBinding } from '../../hosting/execution/chain-binding.ts';
import { readBlockHash } from '../../hosting/execution/executor.ts';
import { checkMissingOutcomes, maybeRecordStateDamage } from '../../hosting/execution/healing/scrub.ts';
import { readEpochNote } from '../../hosting/execution/pauses.ts';
import { decodeJsonAs } from '../../hosting/execution/peers.ts';
import {
  type OwnOffer,
  outcomeBatchReader,
  ownOfferSchema,
  type ReadBatch,
} from '../../hosting/execution/saved-state.ts';
import { downloadSnapshot, streamChunks } from '../../hosting/execution/snapshots.ts';
import type { AppProcess } from '../../hosting/process/app-process.ts';
import { type AppHost, chainFactsOf, type StartOptions } from '../../hosting/process/host.ts';
import { printable } from '../../protocol/base/printable.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { localUrl } from '../shared/network.ts';
import { type NodeFiles, withNodeLog } from '../shared/node-files.ts';
import { printNotice } from '../shared/output.ts';
import { loadNodeEpochs } from '../shared/quorum-check.ts';

/** An application that starts, or a quorum that is slow to sign, gets this long. */
const SNAPSHOT_WAIT_MS = 15_000;
const RETRY_MS = 1_000;
/** The node limits the time of an export itself. */
const ANSWER_MS_MAX = 86_400_000;

/** The chunks and the batches are readable until `consumeSnapshot` returns. */
export type SnapshotConsumer<Result> = (
  offer: OwnOffer | 'unavailable',
  chunks?: AsyncIterable<Bytes>,
  readBatch?: ReadBatch,
) => Promise<Result>;

export const appStartOptionsOf = ({ config, genesis }: Pick<NodeFiles, 'config' | 'genesis'>): StartOptions => ({
  chain: chainFactsOf(genesis),
  callMsMax: config.limits.appCallMsMax,
});

/** Calls `consumeSnapshot` once. The log keeps the blocks above the snapshot until a little after that call. */
export async function withAppSnapshot<Result>(
  files: NodeFiles,
  host: AppHost,
  consumeSnapshot: SnapshotConsumer<Result>,
): Promise<Result> {
  for (const deadline = performance.now() + SNAPSHOT_WAIT_MS; ; await pause(RETRY_MS)) {
    const isPastDeadline = () => performance.now() > deadline;
    const done =
      (await trySnapshotRunningNode(files, consumeSnapshot, isPastDeadline)) ??
      (await trySnapshotStoppedNode(files, host, consumeSnapshot));
    if (done !== null) return done.result;
    if (isPastDeadline()) return consumeSnapshot('unavailable');
  }
}

/** Returns null if the node gives no snapshot now, or may soon give a certified one. */
async function trySnapshotRunningNode<Result>(
  files: NodeFiles,
  consumeSnapshot: SnapshotConsumer<Result>,
  isPastDeadline: () => boolean,
) {
  const { config } = files;
  const key = readOwnReaderKey(config);
  if (key === null) return null;

  const nodes = new RemoteNodes({ epochs: loadNodeEpochs(files), key: () => key, answerMs: ANSWER_MS_MAX });
  return nodes.withConnection({ name: config.member, url: localUrl(config) }, async ({ askApp: ask }) => {
    const offer = decodeJsonAs(ownOfferSchema, await ask('snapshot', 0));
    if (typeof offer === 'string') return { result: await consumeSnapshot(offer) };
    const isAcceptable = offer !== null && (isCertified(offer, loadNodeEpochs(files)) || isPastDeadline());
    if (!isAcceptable) return null;
    return { result: await consumeSnapshot(offer, downloadSnapshot(ask, offer), (end) => ask('outcomes', end)) };
  });
}

/** Returns null if the node runs. The lock of its folder keeps it from starting meanwhile. */
async function trySnapshotStoppedNode<Result>(
  files: NodeFiles,
  host: AppHost,
  consumeSnapshot: SnapshotConsumer<Result>,
) {
  const damage = new DamageRecord(files.config.dataDir);
  const onAppFailure = async (error: unknown) => {
    await maybeRecordStateDamage(damage, error);
    printNotice(printable(errorMessageOf(error)));
    return 'unavailable' as const;
  };

  const takeSnapshot = async ({ log }: { log: LogStore }) => {
    const app = await host.start('state', appStartOptionsOf(files)).catch(onAppFailure);
    if (app === 'unavailable') return { result: await consumeSnapshot(app) };

    try {
      const offer = await takeSnapshotOffer(app, files, host, log).catch(onAppFailure);
      if (typeof offer === 'string') return { result: await consumeSnapshot(offer) };
      const snapshot = { ...app.position, chunks: offer.chunks };
      return {
        result: await consumeSnapshot(
          offer,
          streamChunks(offer, (index) => app.readChunk(snapshot, index)),
          outcomeBatchReader(app),
        ),
      };
    } finally {
      await checkMissingOutcomes(damage, app).catch((error) => maybeRecordStateDamage(damage, error));
      await app.close();
    }
  };

  // The check of the copied log finds every lost block again, and reports it.
  const openLogAndTakeSnapshot = () => withNodeLog(files, null, takeSnapshot, { onDamage: () => {} });
  return withFolderLock(files.config, openLogAndTakeSnapshot).catch((error) =>
    isLockedByOther(error) ? null : Promise.reject(error),
  );
}

async function takeSnapshotOffer(app: AppProcess, files: NodeFiles, host: AppHost, log: LogStore): Promise<OwnOffer> {
  const { height } = app.position;
  const hash = toHex(app.position.hash);
  if (!app.has.snapshots) return 'no-snapshots';
  if (height === 0) return 'empty';

  await checkChainBinding(host, app, { chainId: files.genesis.chainId, hashAt: (at) => readBlockHash(log, at) });
  const block = await readBlockHash(log, height);
  if (block === undefined) throw new Error(`the state is at height ${height}, which the log lacks`);

  const record = readCertifiedState(files.config.dataDir);
  const epoch = (await readEpochNote(host)) ?? loadNodeEpochs(files).last.epoch;
  const known = record?.blockHash === toHex(block) ? record : { hash, epoch, statements: [] };
  if (known.hash !== hash || (await host.readNote(DIVERGED_MARK)) !== null) return 'diverged';
  return { ...known, height, blockHash: toHex(block), chunks: (await app.takeSnapshot()).chunks };
}
