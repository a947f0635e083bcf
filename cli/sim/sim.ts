// `synod sim`: the command line of the deterministic simulator (sim/, docs/explain/simulator.md). This is the main file
// of its folder.
//
// Bugs of consensus need rare orders of crashes, delays and lies, which real processes almost never produce and cannot
// repeat. The simulator runs the real protocol code in virtual time, and draws every choice from a seed. This file
// defines the options, rejects combinations that make no sense, and selects one of four modes:
//   seeds (the default)   Run each seed and check safety and progress (run.ts). `--record` adds record.ts.
//   --script              Run one scenario of the playground (run.ts). `--svg` draws it (film.ts).
//   --search              Look for the attacks that slow honest users most (search.ts).
//   --attack              Replay one attack that a search has printed (search.ts).
// workers.ts spreads seeds and attacks over several processes. The simulator is imported only when a mode runs, so that
// `synod --help` stays fast.
//
// Example: `synod sim --seeds 1..1000` reports that seed 63 fails, and that its faults 2, 5 and 9 are enough. `synod
// sim --seed 63 --faults 2,5,9 --trace` then prints every event of that smaller run, the same on every machine.

import { Command, InvalidArgumentError, Option } from 'commander';
import { isByzantine, membersMin, protocols, quorumsAmong } from '../../protocol/base/modes.ts';
import { usageError } from '../shared/errors.ts';
import { type OptionsOf, wholeNumber } from '../shared/options.ts';

/** Seeds are 32 bits. */
const SEED_MAX = 0xffff_ffff;
const FAULT_NUMBER_MAX = 100_000;
/** The options that shape a seeded run. An attack brings its own setting. */
const RUN_OPTIONS = 'seeds protocol n f ms realSignatures changes faults record svg trace'.split(' ');

const define = () =>
  new Command('sim')
    .description(
      'run whole clusters in virtual time, from seeds, with faults of all kinds, and check them at every step',
    )
    .option('--seed <n>', 'one seed', wholeNumber(0, SEED_MAX))
    .option('--seeds <a..b>', 'a range of seeds, both ends included (default: 1..100)', seedRange)
    .addOption(new Option('--protocol <name>', 'which core').choices(protocols).default('pbft'))
    .option(
      '--n <n>',
      'replicas, up to 31, at least 4 for pbft, else 3 (default: drawn from the seed, up to 7)',
      wholeNumber(3, 31),
    )
    .option(
      '--f <n>',
      'replicas that may be broken for ever, lie or forget at one time (default: as many as n tolerates)',
      wholeNumber(0, 15),
    )
    .option('--ms <ms>', 'simulated milliseconds in which faults come and go', wholeNumber(1_000, 3_600_000), 60_000)
    .option('--real-signatures', 'Ed25519, and encode and decode every message (default: one seed in 16)')
    .option('--changes', 'the operators change the epoch in every run (default: in one of three)')
    .option('--no-changes', 'the operators never change the epoch')
    .option('--faults <list>', 'only these faults of the seed, by number, such as 2,5,9; or none', faultList)
    .option('--no-shrink', 'do not search for the fewest faults that cause a failure')
    .option('--jobs <n>', 'processes (default: one for each core)', wholeNumber(1, 256))
    .option('--trace', 'print everything that happens in one seed')
    .option('--record <dir>', 'a flight recording of every replica of one seed, for `synod replay DIR/node-0`')
    .option('--svg', 'with --script, a moving picture of that run up to its moment')
    .addOption(
      new Option('--script <url|file>', 'run a link from the playground, or a file that holds one').conflicts(
        'seed seeds protocol n f ms realSignatures changes faults record'.split(' '),
      ),
    )
    .addOption(
      new Option('--search <seconds>', 'search this long for lies of f members that break a bound of progress')
        .argParser(wholeNumber(1, 604_800))
        .conflicts([...RUN_OPTIONS, 'script', 'attack']),
    )
    .addOption(
      new Option('--attack <json|file>', 'replay an attack that --search has printed').conflicts([
        ...RUN_OPTIONS,
        'script',
        'seed',
      ]),
    )
    .option('--json', 'the result as one JSON object on standard output')
    .addHelpText(
      'after',
      `
A seed determines one run of a cluster: its size, clients, faults and the delay of every message come from it. Faults of many kinds come and
go; then a quorum is healed, up to f replicas stay broken for ever, and the quorum must order everything that was submitted. A seed
that fails is printed with the check that failed, the command that replays it, and the few faults that cause the failure. The same seed
always goes the same way. docs/explain/simulator.md says what is checked, and what is not modelled.
--search combines lies instead, keeps those that hurt honest users most, and varies them. It prints the worst wait, rate and number of
depositions, each with the command that replays it. --seed then seeds the search.
Exit code 1 if a seed fails, or an attack breaks a bound. Progress goes to standard error.

Examples:
  $ synod sim
  $ synod sim --seeds 1..10000
  $ synod sim --changes --seeds 1..1000
  $ synod sim --search 600
  $ synod sim --seed 63 --trace | less
  $ synod sim --seed 63 --faults 2,5,9
  $ synod sim --seed 63 --record runs && synod replay runs/node-0`,
    );

export type SimOptions = OptionsOf<typeof define>;

export const simCommand = () => define().action(sim);

async function sim(options: SimOptions): Promise<void> {
  if (options.script !== undefined) {
    const { runScript } = await import('./run.ts');
    process.exitCode = await runScript(options.script, options);
    return;
  }
  if (options.search !== undefined || options.attack !== undefined) {
    const { runAttack, runSearch } = await import('./search.ts');
    const { search, attack = '' } = options;
    process.exitCode = await (search === undefined ? runAttack(attack, options) : runSearch(search, options));
    return;
  }
  if (options.n !== undefined && options.n < membersMin(options.protocol))
    throw usageError(`--n ${options.n}: ${options.protocol} needs at least ${membersMin(options.protocol)} replicas`);
  if (options.svg === true)
    throw usageError('--svg needs --script', 'Give a link from `synod playground` as --script.');
  if (options.seed !== undefined && options.seeds !== undefined)
    throw usageError('--seed and --seeds exclude each other');
  for (const [flag, value] of [
    ['--trace', options.trace],
    ['--faults', options.faults],
    ['--record', options.record],
  ] as const)
    if (value !== undefined && options.seed === undefined) throw usageError(`${flag} is for one seed: give --seed`);
  if (options.trace === true && options.json === true) throw usageError('--trace and --json exclude each other');
  const { n = membersMin(options.protocol), f: wanted = 0 } = options;
  const { f: bears } = quorumsAmong(options.protocol, n);
  const least = (isByzantine(options.protocol) ? 3 : 2) * wanted + 1;
  if (wanted > bears) throw usageError(`--f ${wanted}: ${n} replicas tolerate ${bears}; give --n ${least} or more`);
  // Loaded only here: nothing else needs it.
  const { runSim } = await import('./run.ts');
  process.exitCode = await runSim(options);
}

function seedRange(text: string): { readonly from: number; readonly to: number } {
  const [, a = '', b = ''] = /^(\d{1,10})\.\.(\d{1,10})$/.exec(text) ?? [];
  const [from, to] = [Number(a), Number(b)];
  if (a !== '' && from <= to && to <= SEED_MAX) return { from, to };
  throw new InvalidArgumentError(`a range such as 1..1000, up to ${SEED_MAX}.`);
}

function faultList(text: string): readonly number[] {
  if (text === 'none') return [];
  const parts = text.split(',');
  if (!parts.every((part) => /^\d{1,6}$/.test(part) && Number(part) <= FAULT_NUMBER_MAX))
    throw new InvalidArgumentError('numbers of faults, such as 2,5,9, or none.');
  return parts.map(Number);
}
