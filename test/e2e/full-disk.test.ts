// A22 with real replicas: a write to the sign-state or the log fails under load. The process exits with its code, and
// every vote that it sent is on its disk. The replica returns once there is space.
// Suite: wide, split, every Node.

import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import tap, { type Test } from 'tap';
import { CONFIG_FILE } from '../../cli/shared/network-files.ts';
import { loadNodeFiles } from '../../cli/shared/node-files.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { decodeSignState } from '../../keys/guard/sign-state.ts';
import { decodeSlotFile, FILE_BYTES, SLOT_BYTES } from '../../keys/guard/slots.ts';
import { randomFrom } from '../../lab/sim/random.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { openLogStore } from '../../storage/log-store.ts';
import { openStore } from '../../storage/open.ts';
import { Submitter } from '../support/chaos/load.ts';
import { settle } from '../support/chaos/settle.ts';
import { ChaosStage } from '../support/chaos/stage.ts';
import { eventually } from '../support/eventually.ts';
import { casesOf } from '../support/suite.ts';

tap.setTimeout(0);

const full = 'node-2';
const others = ['node-0', 'node-1'];
/** Heights above the head of the others that are asked for: more than may be in flight. */
const heightsAsked = 12;
const skip = spawnSync('prlimit', ['--version']).error === undefined ? false : 'no prlimit (util-linux) here';

/** A file size limit simulates a full disk: Node gets EFBIG and no signal. */
interface Case {
  readonly name: string;
  readonly limitBytes: number;
  readonly says: RegExp;
}

const cases: readonly Case[] = [
  { name: 'neither can be written', limitBytes: 0, says: /guard-poisoned|storage-write-failed/ },
  // Every second generation is written beyond the first slot. The log is still small.
  { name: 'the sign-state alone', limitBytes: SLOT_BYTES, says: /guard-poisoned/ },
  { name: 'the log alone', limitBytes: 2 * FILE_BYTES, says: /storage-write-failed/ },
];

for (const each of casesOf(cases, cases.slice(1)))
  tap.test(`A22 GRD-14 LOG-12: no space for a vote: ${each.name}`, { skip }, async (t) => {
    const parameters = { viewTimeoutMs: 1_000, heartbeatMs: 200 };
    const stage = await ChaosStage.create(t, { parameters });
    const submitters = [0, 1].map(
      (i) => new Submitter(stage.network, { name: `c${i}`, habit: 'bundles', random: randomFrom(i), paceMs: 5 }),
    );
    t.teardown(() => Promise.all(submitters.map((submitter) => submitter.close())));
    await stage.up();
    // The other three decide nothing without the one whose disk is full.
    await stage.kill(['node-3']);
    const ended = stage.ended(full);
    await stage.limit(full, `--fsize=${each.limitBytes}`);
    await Promise.all(submitters.map((submitter) => submitter.start()));
    t.equal((await ended).code, 1, 'ends by itself');
    t.match(stage.lastError(full), each.says);
    await checkSilence(t, stage);
    stage.start(full);
    stage.start('node-3');
    await settle({ t, stage, submitters });
    t.strictSame(stage.troubles, []);
  });

for (const protocol of casesOf(['raft', 'multi-paxos', 'basic-paxos', 'fast-paxos'] as const, ['raft']))
  tap.test(`A22 LOG-12: no space for what is accepted: ${protocol}`, { skip }, async (t) => {
    const parameters = { viewTimeoutMs: 1_000, heartbeatMs: 200 };
    const stage = await ChaosStage.create(t, { protocol, parameters });
    const submitters = [0, 1].map(
      (i) => new Submitter(stage.network, { name: `c${i}`, habit: 'bundles', random: randomFrom(i), paceMs: 5 }),
    );
    const [other, away] = ['node-0', 'node-1'] as const;
    t.teardown(() => Promise.all(submitters.map((submitter) => submitter.close())));
    await stage.up();
    // A quorum is two of three, so this replica has accepted every block that the other decides.
    await stage.kill([away]);
    const ended = stage.ended(full);
    await Promise.all(submitters.map((submitter) => submitter.start()));
    // On a busy machine, ballots that fail could fill the log before the first decision.
    await eventually('a decision', async () => ((await stage.status(other))?.height ?? 0) > 0);
    await stage.limit(full, `--fsize=${2 * FILE_BYTES}`);
    t.equal((await ended).code, 1, 'ends by itself');
    t.match(stage.lastError(full), /storage-write-failed/);
    const { accepted, head } = await durableAt(join(stage.directory, full, CONFIG_FILE));
    const { height } = await eventually(`${other} answers`, () => stage.status(other));
    t.ok(height > 0);
    for (let at = head + 1; at <= height; at++)
      t.ok(accepted.has(at), `${other} has decided ${at}: it is in the log of ${full}`);
    stage.start(full);
    stage.start(away);
    await settle({ t, stage, submitters });
    t.strictSame(stage.troubles, []);
  });

/**
 * Checks each vote of the replica that the others hold, decided or not:
 * the mark is in the sign-state, and the block in the log.
 */
async function checkSilence(t: Test, stage: ChaosStage): Promise<void> {
  const { marked, stored, head } = await durableAt(join(stage.directory, full, CONFIG_FILE));
  let heard = 0;
  for (const name of others) {
    const { api } = stage.network.endpoints.find((each) => each.name === name)!;
    const { height } = await eventually(`${name} answers`, () => stage.status(name));
    for (let at = Math.max(1, height - 4); at <= height + heightsAsked; at++) {
      const answer = await api!.fetchJsonOrProblem(`/v1/explain/${at}`, 60_000);
      if ('problem' in answer) throw new Error(answer.problem);
      const { candidates } = answer.json as { candidates: { hash: string; prepares: unknown; commits: unknown }[] };
      for (const { hash, prepares, commits } of candidates)
        for (const [phase, voters] of [
          ['prepare', prepares],
          ['commit', commits],
        ] as const) {
          if (!JSON.stringify(voters).includes(`"${full}"`)) continue;
          heard += 1;
          // A block that is decided in the log needs no mark (GRD-5).
          const isMarked = at <= head || marked.has(`${phase} ${at} ${hash}`);
          t.ok(isMarked, `${name} has its ${phase} at ${at}: the mark is durable`);
          t.ok(at <= head || stored.has(hash), `${name} has its ${phase} at ${at}: the block is durable`);
        }
    }
    t.ok(height <= head + heightsAsked);
  }
  t.comment(`${heard} votes of it were heard; it had decided ${head}`);
}

/** Reads the replica's files, which no process holds any more. */
async function durableAt(configFile: string) {
  const { config, keys } = await loadNodeFiles(configFile);
  const { owner } = keys[0]!; // its current key
  const slot = decodeSlotFile(readFileSync(config.signState));
  const state = slot === undefined ? undefined : decodeSignState(slot.content);
  if (state === undefined) throw new Error('no whole sign-state');
  const marked = new Set<string>();
  for (const [height, votes] of state.marks.votes)
    for (const phase of ['prepare', 'commit'] as const) {
      const hash = votes[phase];
      if (hash !== null) marked.add(`${phase} ${height} ${toHex(hash)}`);
    }
  const kv = await openStore(config.logDir);
  const { sequence } = state.floor;
  const { log, recovered } = await openLogStore(kv, {
    sha256: native.sha256,
    chainId: owner.chainId,
    floor: sequence === 0 ? null : state.floor,
    retainBlocks: config.retainBlocks,
  });
  const stored = new Set(recovered.accepted.map(({ hash }) => toHex(hash)));
  const accepted = new Set<number>(recovered.accepted.map(({ height }) => height));
  const head = asHeight(log.head);
  await log.close();
  return { marked, stored, accepted, head };
}
