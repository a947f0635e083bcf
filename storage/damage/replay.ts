// [DMG-11] Computes the chain's state again from a node's own blocks, if the log has lost it and no peer serves one.
//
// A replay reads the whole history, and may take days. It only reads: the blocks stay in their segments, and the state
// grows in memory. The caller stores one of its checkpoints now and then, and a later replay begins from there.
//
// Example: the new log is empty, and the segments end at block 16,384. The replay yields the checkpoints 64, 128, and
// so on. The caller stores 9,024, and the process is killed. The next replay begins with block 9,025.

import type { Bytes } from '../../crypto/bytes.ts';
import { Observer, type OwnState } from '../../protocol/engine/observer.ts';
import { assertDecoded } from '../../protocol/engine/recover.ts';
import { decodeCheckpointContent } from '../../protocol/wire/codec.ts';
import type { LogStore } from '../port.ts';
import { applyStoredBlocks, type RebuildContext } from './rebuild.ts';
import type { Salvage } from './salvage.ts';

/**
 * Yields the state at each checkpoint above the log's head, and ends at the first block that is lost.
 * A state stays valid until the next one is yielded. Do not begin a replay during a write.
 */
export async function* replayState(
  log: LogStore,
  salvages: readonly Salvage[],
  context: RebuildContext,
): AsyncGenerator<OwnState, void> {
  const recovered = await log.recover();
  const observer = new Observer(context, recovered);
  const chunks = new Map(recovered.checkpoint?.chunks);
  let headerBytes: Bytes | undefined;

  for (const salvage of salvages)
    for await (const records of applyStoredBlocks(observer, { log, salvage, epochs: context.epochs }))
      for (const record of records) {
        if (record.type === 'block') headerBytes = record.bytes.header;
        if (record.type === 'state-chunk') chunks.set(record.chunk, record.bytes);
        if (record.type === 'checkpoint' && headerBytes !== undefined)
          yield { content: assertDecoded(decodeCheckpointContent(record.content)), headerBytes, chunks };
      }
}
