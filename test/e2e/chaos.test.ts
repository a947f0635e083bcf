// Chaos with real processes, sockets, disks and keys: replicas are killed, frozen and stopped at any moment, again and
// again, under load. No acknowledged transaction is lost or duplicated, all chains are identical, and progress has a
// time bound. Then damaged files: a replica that cannot know what it has signed does not start. A2, A19, A21, A22, A23.
//
// CHAOS_SEED=7 one seed instead of the fixed ones; CHAOS_SECONDS=300 of faults for each seed; CHAOS_PART=faults, damage
// or memory, one of them; CHAOS_KEEP=1 keeps files and logs.
// Suite: long, split.

import { cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tap, { type Test } from 'tap';
import { identityNotePathOf } from '../../keys/guard/file-identity.ts';
import { randomFrom } from '../../lab/sim/random.ts';
import { type Damage, damages, signedFor } from '../support/chaos/damage.ts';
import { type Habit, type Pace, Submitter } from '../support/chaos/load.ts';
import { Schedule } from '../support/chaos/schedule.ts';
import { type Settling, settle } from '../support/chaos/settle.ts';
import { ChaosStage, type StageOptions } from '../support/chaos/stage.ts';
import { eventually } from '../support/eventually.ts';
import { FEW_BLOCKS, synod } from '../support/program.ts';
import { casesOf } from '../support/suite.ts';

const seeds = process.env.CHAOS_SEED === undefined ? [1] : [Number(process.env.CHAOS_SEED)];
const seconds = Number(process.env.CHAOS_SECONDS ?? 25);
const parts = process.env.CHAOS_PART?.split(',') ?? casesOf(['faults', 'damage', 'memory'], ['faults']);
const keep = process.env.CHAOS_KEEP !== undefined;

/** Extra time for starting, for reading the chains, and for a slow machine. */
tap.setTimeout((seeds.length * (seconds + 300) + 300) * 1_000);

/** The timeout is longer than usual, because four replicas, their clients and perhaps another test share two cores. */
const parameters = { viewTimeoutMs: 1_000, heartbeatMs: 200 };

interface Load {
  readonly habits: readonly Habit[];
  readonly pace: Pace;
  readonly random: () => number;
}

/** Runs a network under client load, and stops it before resolving. */
async function play(
  t: Test,
  { habits, pace, random, ...options }: StageOptions & Load,
  act: (play: Settling) => Promise<void>,
): Promise<void> {
  t.saveFixture = keep;
  const stage = await ChaosStage.create(t, { ...options, parameters });
  const submitters = habits.map(
    (habit, index) => new Submitter(stage.network, { name: `c${index}`, habit, random, ...pace }),
  );
  t.teardown(() => Promise.all(submitters.map((submitter) => submitter.close())));
  try {
    await stage.up();
    await Promise.all(submitters.map((submitter) => submitter.start()));
    await act({ t, stage, submitters });
    await Promise.all(submitters.map((submitter) => submitter.close()));
    const exits = await stage.end();
    t.strictSame(
      exits.map(({ code }) => code),
      exits.map(() => 0),
      'SIGTERM ends every replica well',
    );
    t.strictSame(stage.troubles, [], 'no replica ended by itself or reported an error');
  } finally {
    tellCounts(t, stage);
  }
}

function tellCounts(t: Test, { counts }: ChaosStage): void {
  t.comment([...counts].map(([what, count]) => `${what}: ${count}`).join(', '));
}

for (const seed of parts.includes('faults') ? seeds : []) {
  tap.test(`killed again and again under load, seed ${seed}`, async (t) => {
    const random = randomFrom(seed);
    const habits: Habit[] = ['bundles', 'bundles', 'stream', 'restless'];
    await play(t, { habits, pace: { paceMs: 12 }, random: randomFrom(seed + 1) }, async (play) => {
      const schedule = new Schedule(play.stage, play.submitters, random);
      await schedule.run(seconds);
      const chains = await settle(play);
      t.ok(
        chains.every(({ from }) => from === 1),
        'read from height 1',
      );
      const longestGapMs = Math.round(Math.max(...play.submitters.map((submitter) => submitter.longestGapMs)));
      t.comment(`seed ${seed}: ${JSON.stringify({ ...schedule.tally, longestGapMs })}`);
    });
  });
}

const patient = 'node-3';

/** Returns null if this part does not run now. */
const part = (name: string) => (parts.includes(name) ? tap : null);

part('damage')?.test('damaged files, a long absence, a full disk', async (t) => {
  // Few clients that wait for their answers, so that there are many small blocks.
  const habits: Habit[] = ['bundles', 'stream'];
  const pace = { paceMs: 40, outstandingMax: 1 };
  // The minimum, so that a replica soon falls behind the oldest block that the others keep.
  const options = { habits, pace, config: { retainBlocks: FEW_BLOCKS } };
  await play(t, { ...options, random: randomFrom(2) }, async (play) => {
    const { stage } = play;
    const files = filesOf(stage);
    await eventually(`${patient} has signed on 20 batches`, () => signedFor(files.data) >= 20);
    await stage.kill([patient]);
    cpSync(files.data, files.whole, { recursive: true });
    const leftAt = (await eventually('node-0 answers', () => stage.status('node-0'))).height;

    for (const damage of damages) await checkRefused(play, files, damage);

    await eventually('pruned above the absent one', async () => (await lowestOfOthers(stage)) > leftAt + 16);
    restore(files);
    stage.start(patient);
    await eventually('a checkpoint taken', () =>
      stage.said(patient).some(({ type }) => type === 'checkpoint-installed'),
    );
    await stage.allUp();

    await checkFullDisk(play, 'node-2');

    // Without node-0, nothing is decided unless the returning replica votes again.
    await stage.kill(['node-0']);
    await progress(play, 'with the vote of the one that was away');
    stage.start('node-0');
    await settle(play);
  });
});

part('memory')?.test(
  'REC-1 REC-5 REC-6 REC-7 REC-8: memory lost, a copy started, a log lost, a backup restored; each comes back and votes',
  async (t) => {
    const habits: Habit[] = ['bundles', 'stream'];
    // A readmission needs only a few dozen blocks.
    // A heavier load would take the processors from the commands and the restarts.
    const pace = { paceMs: 150 };
    await play(t, { habits, pace, random: randomFrom(3) }, async (play) => {
      const { stage } = play;
      const { data } = filesOf(stage);
      const home = join(stage.directory, patient);
      await progress(play, 'at the beginning');

      // The same key from a copied directory, at another address, while the first one runs.
      const copy = join(stage.directory, 'copy');
      cpSync(home, copy, { recursive: true });
      const file = join(copy, 'config.json');
      const ports = { listen: { host: '127.0.0.1', port: 1 }, http: null };
      writeFileSync(file, JSON.stringify({ ...JSON.parse(readFileSync(file, 'utf8')), ...ports }));
      const second = await synod(['start', file]);
      t.match(second, { code: 2, stderr: /\[guard-copied\]/ }, 'a copy does not start');
      t.match(await synod(['node', 'repair', join(home, 'config.json')]), { code: 1, stderr: /\[storage-locked\]/ });

      // A2, A19: the whole directory is lost; the key and the config come from a backup.
      const backup = join(stage.directory, 'backup');
      t.match(
        await synod(['backup', join(home, 'config.json'), '--out', backup, '--without-log']),
        { code: 0 },
        'of a running replica',
      );
      const live = await synod(['backup', join(home, 'config.json'), '--out', `${backup}-live`, '--check']);
      t.match(live, { code: 0, stdout: /would restore/ }, 'also with a log that is being written');
      await stage.kill([patient]);
      rmSync(data, { recursive: true });
      cpSync(join(backup, 'data'), data, { recursive: true });
      stage.start(patient);
      await readmitted(play, async () => (await stage.status(patient))?.phase === 'quarantine');

      // A21: the log is lost, the marks are there.
      await stage.kill([patient]);
      const whole = join(stage.directory, 'backup-with-log');
      t.match(await synod(['backup', join(home, 'config.json'), '--out', whole, '--with-log']), { code: 0 });
      // Opening a log changes its files, and `restore` refuses a changed backup.
      cpSync(whole, `${whole}-opened`, { recursive: true });
      const restored = await synod(['node', 'repair', join(`${whole}-opened`, 'config.json')]);
      t.match(restored, { code: 0, stdout: /in quarantine[\s\S]*log: valid, blocks 1 to/ }, 'the log too, no marks');
      rmSync(join(data, 'log'), { recursive: true });
      t.match(await synod(['node', 'repair', join(home, 'config.json'), '--log']), {
        code: 0,
        stdout: /nothing to repair/,
      });
      stage.start(patient);
      await eventually('it votes', () => isReady(stage));
      await votes(play, 'without a log');

      // The sign-state is lost, the log is there.
      await stage.kill([patient]);
      rmSync(join(data, 'sign-state'));
      t.match(await synod(['node', 'repair', join(home, 'config.json'), '--readmit']), { code: 0 });
      stage.start(patient);
      await readmitted(play, () => true);

      // A19: the whole directory is that of an earlier backup, with its log.
      await stage.kill([patient]);
      rmSync(home, { recursive: true });
      t.match(await synod(['restore', whole, '--to', home]), { code: 0 });
      stage.start(patient);
      await readmitted(play, async () => (await stage.status(patient))?.phase === 'quarantine');
      await settle(play);
    });
  },
);

/** The replica must end its quarantine by itself, and then cast a vote that the quorum needs. */
async function readmitted(play: Settling, seen: () => boolean | Promise<boolean>): Promise<void> {
  const { t, stage } = play;
  await eventually('in quarantine', seen);
  await eventually('readmitted', () => stage.said(patient).some(({ type }) => type === 'readmitted'));
  await eventually('in a view that it may vote in', () => isReady(stage));
  t.pass('readmitted by itself');
  await votes(play, 'with the vote of the one that was readmitted');
}

const isReady = async (stage: ChaosStage) => (await stage.status(patient))?.ready === true;

/** A quorum is three of four, so the repaired replica must vote if another one is down. */
async function votes(play: Settling, what: string): Promise<void> {
  const { stage } = play;
  await stage.kill(['node-0']);
  await progress(play, what);
  stage.start('node-0');
  await stage.allUp();
}

interface Files {
  readonly data: string;
  /** The data directory as it was when the replica was killed. */
  readonly whole: string;
}

function filesOf({ directory }: ChaosStage): Files {
  const data = join(directory, patient, 'data');
  return { data, whole: `${data}-whole` };
}

/**
 * A replica refuses marks that were restored by hand.
 * This test knows that these marks are the latest, and declares that.
 */
function restore({ data, whole }: Files): void {
  rmSync(data, { recursive: true });
  cpSync(whole, data, { recursive: true });
  rmSync(identityNotePathOf(join(data, 'sign-state')));
}

/** [A21] The replica reports the reason and exits before it sends anything. The others continue. */
async function checkRefused(play: Settling, files: Files, damage: Damage): Promise<void> {
  const { t, stage } = play;
  restore(files);
  damage.do(files.data);
  stage.start(patient);
  const { code, stderr } = await stage.ended(patient);
  t.equal(code, damage.exit, `${damage.name}: refused`);
  t.match(stderr, damage.code, `${damage.name}: says why`);
  t.notOk(
    stage.said(patient).some(({ msg }) => msg === 'started'),
    `${damage.name}: never ran`,
  );
  await progress(play, damage.name);
}

/**
 * [A22] The replica exits without sending what it could not write.
 * The others continue, and the replica returns once there is space.
 */
async function checkFullDisk(play: Settling, name: string): Promise<void> {
  const { t, stage } = play;
  const ended = stage.ended(name);
  // 0, and nothing between: at a limit inside a sector the kernel writes a part of the sector, which no full disk does.
  await stage.limit(name, '--fsize=0');
  const { code, stderr } = await ended;
  t.comment(`no space: ${code} ${stderr} ${stage.lastError(name)}`);
  t.not(code, 0, 'a replica that cannot write ends');
  await progress(play, `without ${name}`);
  stage.start(name);
  await stage.allUp();
}

async function progress({ submitters }: Settling, what: string): Promise<void> {
  const before = submitters.map(({ acknowledged }) => acknowledged.length);
  await eventually(`acknowledgements: ${what}`, () =>
    submitters.every(({ acknowledged }, index) => acknowledged.length > (before[index] ?? 0) + 1),
  );
}

async function lowestOfOthers(stage: ChaosStage): Promise<number> {
  const others = stage.names.filter((name) => name !== patient);
  return Math.min(
    ...(await Promise.all(others.map((name) => stage.status(name)))).map((status) => status?.lowest ?? 0),
  );
}
