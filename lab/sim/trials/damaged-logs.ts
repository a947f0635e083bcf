// The check `damage-heals` for the real log's code, in every protocol. real-log.ts supplies the stores that a run has
// written, and these trials damage copies of them.

import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { isBlockMissing } from '../../../protocol/chain/gaps.ts';
import { type Genesis, storedParameters } from '../../../protocol/chain/genesis.ts';
import type { RecoveredLog, StoredBlock } from '../../../protocol/chain/log-records.ts';
import { CERTIFIED_RUN_MAX } from '../../../protocol/chain/provable.ts';
import { decodeOwnBlock } from '../../../protocol/engine/recover.ts';
import { restoreDecided, restorePromises } from '../../../storage/damage/rebuild.ts';
import { Salvage, toIndexOps } from '../../../storage/damage/salvage.ts';
import type { KvEntry } from '../../../storage/kv.ts';
import { column, keys, parseKey } from '../../../storage/layout.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import { fail } from '../failure.ts';
import type { Random } from '../random.ts';
import { MemoryStore } from '../world/memory-store.ts';
import { standInCrypto } from '../world/signatures.ts';

const { sha256 } = native;
const everything = { gte: keys.start('body'), lt: keys.end('journal') };
const optionsOf = ({ chainId }: Genesis) => ({ sha256, chainId, floor: null, retainBlocks: 'all' }) as const;

const digestsIn = ({ bytes }: StoredBlock) =>
  decodeOwnBlock(bytes, { sha256, parameters: storedParameters }).bundles.map(({ digest }) => digest);

function flipped({ value }: KvEntry, random: Random) {
  const bytes = Uint8Array.from(value);
  bytes[Math.floor(random.next() * bytes.length)]! ^= 1;
  return bytes;
}

/** [DMG-3] Damages other blocks in each running log. The scrubber must find each, and a sound copy heal it. */
export async function checkDamagedBlocks(stores: readonly MemoryStore[], genesis: Genesis, random: Random) {
  const logs = [];
  for (const [id, store] of stores.entries()) {
    const kv = store.copy();
    const { log } = await openLogStore(kv, { ...optionsOf(genesis), onDamage: () => {} });
    const heights = new Set<number>();
    for await (const entry of kv.range(everything)) {
      const { kind, number: height } = parseKey(entry.key)!; // the log has written the key
      const isOwn = height % stores.length === id && height <= log.head && !isBlockMissing(log, height);
      if (!isOwn || !['body', 'header', 'decided'].includes(kind) || !random.chance(0.05)) continue;
      kv.set(entry.key, flipped(entry, random));
      heights.add(height);
    }
    for await (const _ of log.scrub());
    if ([...heights].some((height) => !isBlockMissing(log, height)))
      fail('damage-heals', `the scrubber of node-${id} misses damaged blocks`);
    // [LOG-22] A gap also has the blocks below that have lost their proof, but it ends with a damaged one.
    if (log.damaged.some(({ to }) => !heights.has(to))) fail('damage-heals', `node-${id} gives up sound blocks`);
    logs.push(log);
  }
  for (const log of logs)
    for (const gap of log.damaged)
      for (const peer of logs) {
        const query = { from: asHeight(gap.from), to: asHeight(gap.to + CERTIFIED_RUN_MAX), bytesMax: Infinity };
        const { blocks } = await peer.readDecidedRange(query);
        const end = blocks.findIndex(({ height, certificate }) => height >= gap.to && certificate !== null);
        if (end < 0 || gap.from + end > log.head || !isBlockMissing(log, gap.to)) continue;
        await log.fill(blocks.slice(0, end + 1).map((copy) => ({ ...copy, bundles: digestsIn(copy) })));
        if (isBlockMissing(log, gap.from) || isBlockMissing(log, gap.to))
          fail('damage-heals', `a sound copy does not heal block ${gap.to}`);
      }
}

/** [DMG-6] Damages records of any kind, and builds a new log. It must get exactly the old promises, or none. */
export async function checkRebuild(store: MemoryStore, genesis: Genesis, random: Random): Promise<void> {
  const options = optionsOf(genesis);
  const old = await openLogStore(store.copy(), options);
  const share = random.pick([0, 0.01, 0.1]);
  const index = new MemoryStore();
  for await (const entry of store.range(everything)) {
    const isDamaged = random.chance(entry.key[0] === column.accepted ? 4 * share : share);
    await index.write(toIndexOps({ ...entry, ...(isDamaged && { value: flipped(entry, random) }), sequence: 0 }, null));
  }
  const salvage = new Salvage(index, options, '');
  const { log } = await openLogStore(new MemoryStore(), options);
  await restoreDecided(log, salvage, { crypto: standInCrypto, genesis, epochs: { recoveredAt: () => null } });
  const isTaken = (await restorePromises(log, salvage, [old.log.position])) === 'taken';
  if (!isTaken && share === 0 && old.log.position.sequence > 0) fail('damage-heals', 'a whole log loses its promises');
  if (isTaken && (log.head !== old.log.head || promisesIn(await log.recover()) !== promisesIn(old.recovered)))
    fail('damage-heals', 'a rebuilt log has other promises than the damaged one');
}

const promisesIn = ({ hardState, accepted }: RecoveredLog): string =>
  [hardState && toHex(hardState), ...accepted.map(({ hash, view }) => `${toHex(hash)} ${view}`)].join();
