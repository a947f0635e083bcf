// [DMG-3] Builds a new log from the sound records of a damaged one. Read this file first in this folder.
//
// A log holds two kinds of data, and they need different care (Alagappan et al., FAST 2018, section 3.4):
//   decided data   Blocks and states are the same at all nodes, and carry their proofs. Any copy will do, and what is
//                  lost here comes from the peers.
//   promises       The hard state and the accepted blocks say what this replica has told others. No peer knows them.
//                  They are taken over only if the journal proves that none is missing.
//
// Both functions use only the log's ordinary writes, and can be repeated after a crash, or after peers have supplied
// more blocks.
//
// The segments stay as they are. The new log takes them over by their names, so the work follows only the engine's
// size. If the old files have no whole checkpoint near the segments' end, the new log stays without a state. The
// caller must then get one from a peer, or from replay.ts, and call again.
//
// Example: the newest checkpoint is at 64, the head was 70, and the blocks 20 and 67 are lost. The new log gets the
// checkpoint, the blocks up to 66, and a gap at 20. When a peer has supplied block 67, a second call adds 68 to 70,
// even if no peer has those. Only then does the log get its promises.
//
// The other files:
//   preserve-files.ts                 keeps the damaged files
//   engine-files.ts, salvage.ts       read those files without the engine
//   replay.ts                         computes a lost state from the blocks
//   damage-tracker.ts                 turns damaged blocks into gaps, and runs the scrubber's steps
//   check-files.ts, check-records.ts  the steps of the scrubber

import { equalBytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { horizonAbove } from '../../protocol/base/bounds.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { type Gap, withGap } from '../../protocol/chain/gaps.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { LogPosition, LogRecord } from '../../protocol/chain/log-records.ts';
import { CERTIFIED_RUN_MAX } from '../../protocol/chain/provable.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import { assertDecoded } from '../../protocol/engine/recover.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { EpochChain } from '../../protocol/verify/epoch-chain.ts';
import { decodeCertificate } from '../../protocol/wire/codec.ts';
import { updatePromiseItems } from '../journal.ts';
import { column, decodeAccepted, keys, parseKey, storedCrcOf } from '../layout.ts';
import type { FilledBlock, LogStore } from '../port.ts';
import type { Salvage, SalvagedBlock } from './salvage.ts';

const WRITE_BYTES = 8 << 20;
const WRITE_BLOCKS = 256;

export interface RebuildContext {
  readonly crypto: Crypto;
  readonly genesis: Genesis;
  readonly epochs: Pick<EpochChain, 'recoveredAt'>;
}

const toBlockRecord = ({ block: { header, hash }, bytes }: SalvagedBlock): LogRecord => ({
  type: 'block',
  height: header.height,
  hash,
  bytes,
});

/** [DMG-11] True if this state is at most one checkpoint interval below a height. */
export const isStateNear = ({ height, document }: Observer, goal: number): boolean =>
  height + document.parameters.checkpointInterval >= goal;

export interface RestoredLog {
  /** The epoch that continues the log. */
  readonly document: EpochDocument;
  /** [DMG-11] If the log has lost its state, the height of the state that it needs. Otherwise null. */
  readonly stateGoal: number | null;
}

/** Gives the log all decided data that it lacks and that the salvage has. */
export async function restoreDecided(log: LogStore, salvage: Salvage, context: RebuildContext): Promise<RestoredLog> {
  const { lowest, chunkFloor } = await salvage.readExtent();
  await log.write(await salvage.readCheckpointAbove(log.head));

  const observer = new Observer(context, await log.recover());
  const segmentsEnd = await log.findSegmentsAboveHead();
  if (isStateNear(observer, segmentsEnd))
    for await (const records of applyStoredBlocks(observer, { log, salvage, epochs: context.epochs }))
      await log.write(records);

  // The gaps come last, because the blocks above a checkpoint may prove those below it.
  await restoreOldBlocks(log, salvage);

  // [DMG-4] A new view may need an undecided block that only this node has. Storing a block promises nothing.
  const end = horizonAbove(
    asHeight(log.head + observer.document.parameters.checkpointInterval),
    observer.document.parameters,
  );
  for (const { key, number } of await salvage.readRecords(
    keys.at('header', log.head + 1),
    keys.at('header', end + 1),
  )) {
    const salvaged = await salvage.readBlock(number, key.subarray(-32));
    if (salvaged !== undefined) await log.write([toBlockRecord(salvaged)]);
  }

  const goal = Math.max(segmentsEnd, lowest - 1, chunkFloor);
  return { document: observer.document, stateGoal: isStateNear(observer, goal) ? null : goal };
}

/** Closes the log's gaps, as far as the segments and the salvage have their blocks. */
export async function restoreOldBlocks(log: LogStore, salvage: Salvage): Promise<void> {
  const { lowest, head } = await salvage.readExtent();

  // [SEG-5] Until a damaged file is written again, the old engine may have the only sound copy of a healed block.
  let healed: readonly Gap[] = [];
  for (const { from, to } of log.damagedSegments)
    for (const { number } of await salvage.readRecords(keys.decided(from), keys.decided(to + 1)))
      if (await salvage.readDecided(number)) healed = withGap(healed, { from: number, to: number });

  await log.adoptSegments(lowest, healed);
  for (const { from, to } of log.gaps) await fillGap(log, salvage, Math.max(from, lowest), Math.min(to, head));
}

/** Applies the blocks above the observer's head, up to the first that is lost. Yields the records of each write. */
export async function* applyStoredBlocks(
  observer: Observer,
  { log, salvage, epochs }: { readonly log: LogStore; readonly salvage: Salvage } & Pick<RebuildContext, 'epochs'>,
): AsyncGenerator<LogRecord[]> {
  for (;;) {
    yield observer.applyRecoveries(epochs);
    const certifiedRun = await readCertifiedRun(log, salvage, observer.height + 1);
    const first = certifiedRun[0]?.block.header;
    if (first?.epoch !== observer.document.epoch || !equalBytes(first.parent, observer.hash)) return;
    if (certifiedRun.at(-1)?.certificate === null) return;

    yield certifiedRun.flatMap((next) => {
      const certificate = next.certificate && assertDecoded(decodeCertificate(next.certificate));
      return observer.take(next.block, certificate, epochs.recoveredAt(first.epoch, next));
    });
  }
}

/** Returns the decided blocks from this height up to the next certified one, or up to the first that is lost. */
async function readCertifiedRun(
  log: LogStore,
  salvage: Salvage,
  from: number,
): Promise<(FilledBlock & SalvagedBlock)[]> {
  const certifiedRun: (FilledBlock & SalvagedBlock)[] = [];
  while (certifiedRun.length < CERTIFIED_RUN_MAX && !certifiedRun.at(-1)?.certificate) {
    const height = asHeight(from + certifiedRun.length);
    const salvaged = (await salvage.readDecided(height)) ?? salvage.decodeBlock(await log.readFromSegment(height));
    if (salvaged === undefined) break;
    certifiedRun.push({ ...salvaged, bundles: salvaged.block.bundles.map(({ digest }) => digest) });
  }
  return certifiedRun;
}

/** Offers the log the blocks from `from` to `to` that the salvage has. The log takes those that it can prove. */
async function fillGap(log: LogStore, salvage: Salvage, from: number, to: number): Promise<void> {
  const run: FilledBlock[] = [];
  for (let height = from, bytes = 0; height <= to;) {
    const certifiedRun = await readCertifiedRun(log, salvage, height);
    run.push(...certifiedRun);
    height += Math.max(1, certifiedRun.length);
    for (const salvaged of certifiedRun) bytes += salvaged.bytes.body.length;

    const isProven = Boolean(certifiedRun.at(-1)?.certificate);
    const hasRoom = bytes < WRITE_BYTES && run.length < WRITE_BLOCKS;
    if (isProven && height <= to && hasRoom) continue;

    if (run.length > 0) await log.fill(run.splice(0));
    bytes = 0;
  }
}

/**
 * [DMG-6] Gives the log the promises of the damaged one, all or none. `floors` are the positions that the damaged log
 * is known to have reached. A number is the height that the log must decide before the promises can be taken.
 */
export async function restorePromises(
  log: LogStore,
  salvage: Salvage,
  floors: readonly LogPosition[],
): Promise<'taken' | 'lost' | number> {
  const last = await salvage.readLastJournalEntry(floors);
  if (last === null) return 'lost';

  const records: LogRecord[] = [];
  let highest = last.head;
  // Above another head, an entry of Raft might not extend the decided blocks (RAFT-L-5).
  let isExact = log.head <= last.head;
  for (const { key, crc } of updatePromiseItems(new Map(), last.items).values()) {
    const stored = (await salvage.readRecords(key)).find(({ value }) => storedCrcOf(value) === crc);
    if (key[0] === column.hardState) {
      if (stored === undefined) return 'lost';
      records.push({ type: 'hard-state', bytes: stored.payload });
      continue;
    }

    const height = asHeight(parseKey(key)?.number ?? 0);
    const accepted = stored && decodeAccepted(key, stored.value);
    const salvaged = accepted && (await salvage.readBlock(height, accepted.hash));
    if (salvaged) records.push(toBlockRecord(salvaged), { type: 'accepted', height, ...accepted });
    isExact &&= salvaged !== undefined;
    highest = Math.max(highest, height);
  }

  const needed = isExact ? last.head : highest;
  if (log.head < needed) return needed;

  // No other acceptance may stay. The log ignores those of heights that it has decided.
  const stale = (await log.recover()).accepted.at(-1)?.height ?? asHeight(0);
  await log.write([{ type: 'forget-accepted', height: stale }, ...records]);
  return 'taken';
}
