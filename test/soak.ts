// `npm run soak`: tries what CI's fixed seeds cannot show. The honest grid comes first. Of the remaining time, half
// goes to fresh seeds, and most of the rest to the search for attacks. Each is a call of `npm run sim`, which prints
// every failure with the command that replays it. The last tenth searches for attacks on the EVM's rules of sealing.

import { spawnSync } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { modulePath } from '../daemon/process/project-files.ts';
import { Random, seedOf } from '../lab/sim/random.ts';
import { protocols } from '../protocol/base/modes.ts';
import { behindObservers, search } from './support/ledgers/seal-search.ts';

const USAGE = `Usage: npm run soak -- [MINUTES]

Runs the honest grid, fresh seeds of every protocol and the search for attacks, for about MINUTES (default: 10).
From 120 minutes on the whole grid runs, and otherwise a random part of it.`;
/** A shorter soak gives the grid a quarter of its time. */
const WHOLE_GRID_SECONDS = 7_200;
/** The seeds of one round. PBFT has the most rules, so it gets the most. */
const ROUND = { pbft: 20, other: 4 } as const;

const SEALING_ATTACKS = 25;

let failures = 0;

function sim(...args: readonly (string | number)[]): void {
  console.log(`npm run sim -- ${args.join(' ')}`);
  const { status, signal } = spawnSync(process.execPath, [modulePath('lab/sim/cli/sim.ts'), ...args.map(String)], {
    stdio: 'inherit',
  });
  if (signal !== null) process.kill(process.pid, signal);
  if (status !== 0) failures += 1;
}

const sealingShare = 0.1;
const [given = '10', ...others] = process.argv.slice(2);
const seconds = Math.round(60 * Number(given));
if (given === '--help') {
  console.log(USAGE);
} else if (!(seconds >= 2) || others.length > 0) {
  console.error(`"${[given, ...others].join(' ')}" is not a number of minutes. [usage]\n${USAGE}`);
  process.exitCode = 2;
} else {
  sim('--grid', ...(seconds >= WHOLE_GRID_SECONDS ? [] : [Math.ceil(seconds / 4)]));
  const gridMs = performance.now();
  // A slow grid makes the soak longer, and does not crowd out the rest.
  const restMs = Math.max(1_000 * seconds - gridMs, 500 * seconds);
  let seeds = 0;
  for (let turn = 0; performance.now() < gridMs + restMs / 2; turn++) {
    const protocol = protocols[turn % protocols.length]!; // within the list
    const count = protocol === 'pbft' ? ROUND.pbft : ROUND.other;
    const first = randomInt(2 ** 32 - count);
    sim('--protocol', protocol, '--seeds', `${first}..${first + count - 1}`, '--ms', 30_000, '--no-shrink');
    seeds += count;
  }
  sim('--search', Math.ceil(((0.5 - sealingShare) * restMs) / 1_000));
  for (const end = performance.now() + sealingShare * restMs; performance.now() < end;) {
    const seed = randomInt(2 ** 32);
    const { score, what, attack } = await search(
      new Random(seedOf(seed)),
      SEALING_ATTACKS,
      seed % 2 === 0 ? undefined : behindObservers,
    );
    console.log(
      `sealing, seed ${seed}: ${what}${score > 1 ? `, which breaks a bound: ${JSON.stringify(attack)}` : ''}`,
    );
    if (score > 1) failures += 1;
  }
  console.log(
    `${failures === 0 ? 'PASS' : 'FAIL'}  the grid, ${seeds} seeds and the search; ${failures} of the calls failed`,
  );
  process.exitCode = failures === 0 ? 0 : 1;
}
