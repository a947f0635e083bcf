// `npm run soak`: tries what CI's fixed seeds cannot show. Half of the time goes to fresh seeds, and half to the search
// for attacks. Each part is a call of `synod sim`, which prints every failure with the command that replays it.

import { spawnSync } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { modulePath } from '../daemon/own-files.ts';
import { protocols } from '../protocol/base/modes.ts';

const USAGE =
  'Usage: npm run soak -- [MINUTES]\n\nRuns fresh seeds of every protocol and the search for attacks, for about MINUTES (default: 10).';
/** The seeds of one round. PBFT has the most rules, so it gets the most. */
const ROUND = { pbft: 20, other: 4 } as const;

let failures = 0;

function sim(...args: readonly (string | number)[]): void {
  console.log(`synod sim ${args.join(' ')}`);
  const { status, signal } = spawnSync(process.execPath, [modulePath('cli/main.ts'), 'sim', ...args.map(String)], {
    stdio: 'inherit',
  });
  if (signal !== null) process.kill(process.pid, signal);
  if (status !== 0) failures += 1;
}

const [given = '10', ...others] = process.argv.slice(2);
const seconds = Math.round(60 * Number(given));
if (given === '--help') {
  console.log(USAGE);
} else if (!(seconds >= 2) || others.length > 0) {
  console.error(`"${[given, ...others].join(' ')}" is not a number of minutes. [usage]\n${USAGE}`);
  process.exitCode = 2;
} else {
  let seeds = 0;
  for (let turn = 0; performance.now() < (1_000 * seconds) / 2; turn++) {
    const protocol = protocols[turn % protocols.length]!; // within the list
    const count = protocol === 'pbft' ? ROUND.pbft : ROUND.other;
    const first = randomInt(2 ** 32 - count);
    sim('--protocol', protocol, '--seeds', `${first}..${first + count - 1}`, '--ms', 30_000, '--no-shrink');
    seeds += count;
  }
  sim('--search', Math.floor(seconds / 2));
  console.log(`${failures === 0 ? 'PASS' : 'FAIL'}  ${seeds} seeds and the search; ${failures} of the calls failed`);
  process.exitCode = failures === 0 ? 0 : 1;
}
