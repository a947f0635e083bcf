// [DMG-11] The race between a peer's checkpoint and the replay, on a real log whose engine is gone.
// Suite: long.

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { native } from '../../../crypto/native.ts';
import { repairState, type StateRepairParts } from '../../../daemon/node/state-repair.ts';
import { deferred } from '../../../daemon/shared/deferred.ts';
import { MemoryStore } from '../../../lab/sim/world/memory-store.ts';
import { type FetchedState, Observer } from '../../../protocol/engine/observer.ts';
import { logFilesIn } from '../../../storage/damage/preserve-files.ts';
import { restoreOldBlocks } from '../../../storage/damage/rebuild.ts';
import { replayState } from '../../../storage/damage/replay.ts';
import { Salvage } from '../../../storage/damage/salvage.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import { openStore } from '../../../storage/open.ts';
import { EpochWorld, sha256 } from '../../support/core/epoch-world.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const world = new EpochWorld(undefined, { parameters: { checkpointInterval: 4, window: 2 } }).idle(120);
const { genesis } = world;
const chain = { sha256, chainId: genesis.chainId, floor: null, retainBlocks: 'all', segmentBytes: 8_000 } as const;
const context = { crypto: native, genesis, epochs: { recoveredAt: () => null } };

/** Returns the folder of a log that has only its segments. */
async function createSegments(t: Test): Promise<string> {
  const directory = join(testdir(t), 'log');
  const { log } = await openLogStore(await openStore(directory), chain);
  const observer = new Observer(context, null);
  for (const { block, certificate } of world.blocks) await log.write(observer.take(block, certificate));
  await log.seal();
  await log.close();
  for (const name of logFilesIn(directory)) rmSync(join(directory, name));
  return directory;
}

/** Runs one process's repair. `onReplayed` gets each replayed checkpoint. Returns the heights that were seen. */
async function repair(
  directory: string,
  {
    onReplayed,
    delayMs = 0,
    ...more
  }: Partial<StateRepairParts> & { onReplayed?(height: number): unknown; delayMs?: number },
) {
  const { log, recovered } = await openLogStore(await openStore(directory), chain);
  const observer = new Observer(context, recovered);
  const salvage = new Salvage(new MemoryStore(), chain, '');
  const goal = await log.findSegmentsAboveHead();
  const replayed: number[] = [];

  const parts: StateRepairParts = {
    goal,
    observer,
    logger: { warn() {}, info() {} },
    signal: new AbortController().signal,
    fetchState: async () => null,
    async *replayState() {
      for await (const state of replayState(log, [salvage], context)) {
        replayed.push(state.content.height);
        await onReplayed?.(state.content.height);
        yield state;
      }
    },
    async installState(state) {
      await log.write(observer.install(state));
      await restoreOldBlocks(log, salvage);
    },
    ...more,
  };
  await repairState(parts, delayMs).finally(() => log.close());
  return { goal, replayed, head: log.head, gaps: log.gaps };
}

t.test('a replay that is stopped resumes from its last checkpoint, and reaches the segments’ end', async (t) => {
  const directory = await createSegments(t);
  const stop = new AbortController();
  const first = await repair(directory, { signal: stop.signal, onReplayed: (height) => height === 40 && stop.abort() });
  t.match(first, { head: 40, gaps: { length: 0 } });

  const { goal, replayed, head, gaps } = await repair(directory, {});
  t.ok(goal > 80, `the segments end at ${goal}`);
  t.same([replayed[0], head, gaps], [44, goal - (goal % 4), []]);
});

t.test('a checkpoint that arrives ends the replay', async (t) => {
  const served = deferred<FetchedState>();
  const { replayed, head } = await repair(await createSegments(t), {
    fetchState: () => served.promise,
    async onReplayed(height) {
      if (height === 20) served.resolve(world.checkpoint());
      await new Promise(setImmediate);
    },
  });
  t.same([replayed.at(-1), head], [20, 120]);
});

t.test(
  'nothing is replayed if a checkpoint comes in time, and only a checkpoint near the goal is asked for',
  async (t) => {
    const asked: number[] = [];
    const { goal, replayed, head } = await repair(await createSegments(t), {
      delayMs: 3_600_000,
      fetchState: async (above) => (asked.push(above) < 2 ? null : world.checkpoint()),
    });
    t.same([asked, replayed, head], [[goal - 16, goal - 16], [], 120]);
  },
);

t.test('an error of the question to the peers ends the repair', async (t) => {
  const fetchState = () => Promise.reject(new Error('a fork'));
  await t.rejects(repair(await createSegments(t), { delayMs: 3_600_000, fetchState }), { message: 'a fork' });
});
