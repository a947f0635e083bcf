// The options and the help of `npm run sim`. sim.ts checks their combinations, and selects the mode that runs.

import { Command, InvalidArgumentError, Option } from 'commander';
import { collectValues, type OptionsOf } from '../../../cli/shared/options.ts';
import { integerParser } from '../../../cli/shared/values.ts';
import { protocols } from '../../../protocol/base/modes.ts';

/** Seeds are 32 bits. */
const SEED_MAX = 0xffff_ffff;
const FAULT_NUMBER_MAX = 100_000;
/** The options that shape a seeded run. An attack brings its own setting. */
const RUN_OPTIONS = 'seeds protocol n f ms realSignatures changes faults record svg'.split(' ');

export const defineSimCommand = () =>
  new Command('npm run sim --')
    .description(
      'Test the consensus code in a deterministic simulation of whole clusters, with crashes, partitions, disk ' +
        'faults and lying replicas. Each run is determined by a number, its seed, so a failure can be repeated ' +
        'exactly.',
    )
    .option('--seed <n>', 'run only this seed; with --search, the seed of the search', integerParser(0, SEED_MAX))
    .option('--seeds <a..b>', 'run this range of seeds, including both ends (default: 1..100)', seedRange)
    .addOption(new Option('--protocol <name>', 'the consensus protocol to simulate').choices(protocols).default('pbft'))
    .option(
      '--n <n>',
      'the number of replicas: at most 31, and at least 4 for pbft or 3 for the other protocols (default: a ' +
        'random number up to 7, determined by the seed)',
      integerParser(3, 31),
    )
    .option(
      '--f <n>',
      'the number of replicas that may be faulty at the same time, by staying down, lying or losing their data ' +
        '(default: as many as the cluster tolerates)',
      integerParser(0, 15),
    )
    .option(
      '--ms <ms>',
      'the simulated milliseconds during which faults are injected; afterwards the cluster must recover',
      integerParser(1_000, 3_600_000),
      60_000,
    )
    .option(
      '--real-signatures',
      'use real Ed25519 signatures and the real wire encoding in every run, which is slower (default: in 1 of ' +
        'every 16 runs)',
    )
    .option('--changes', 'include reconfigurations in every run (default: in 1 of every 3 runs)')
    .option('--no-changes', 'include no reconfigurations, and no recovery')
    .option(
      '--faults <list>',
      "with --seed: inject only these of the seed's faults, by the numbers that a failure report prints, such as " +
        '2,5,9; `none` injects no fault',
      faultList,
    )
    .option('--no-shrink', 'after a failure, do not search for the smallest set of faults that still causes it')
    .option(
      '--jobs <n>',
      'the number of processes that simulate in parallel (default: one for each processor core)',
      integerParser(1, 256),
    )
    .option('--trace', 'with --seed, --attack or --script: print every event of the run')
    .option(
      '--record <dir>',
      "with --seed: record each replica's steps in this directory, for `synod node replay DIR/node-0`",
    )
    .option(
      '--svg',
      'with --script: print the scenario as an animated SVG picture, which ends at the time `at=` in the ' +
        "scenario's URL",
    )
    .addOption(
      new Option(
        '--script <url|file>',
        'instead of seeds, run a scenario from `npm run playground`: give its URL, or a file that contains the URL',
      ).conflicts('seed seeds protocol n f ms realSignatures changes faults record'.split(' ')),
    )
    .addOption(
      new Option(
        '--search <seconds>',
        "instead of seeds, search for this many seconds for an attack in which Byzantine members break pbft's " +
          'safety, or its promised limits on waiting time, throughput or leader changes (see docs/reference/progress.md)',
      )
        .argParser(integerParser(1, 604_800))
        .conflicts([...RUN_OPTIONS, 'trace', 'script', 'attack']),
    )
    .addOption(
      new Option(
        '--attack <json|file>',
        'repeat one attack that --search has printed: give its JSON, or a file that contains the JSON',
      ).conflicts([...RUN_OPTIONS, 'script', 'seed']),
    )
    .addOption(
      new Option(
        '--grid [seconds]',
        'instead of seeds, load honest pbft networks of many sizes, uplinks and distances, and crash their ' +
          'primaries; with a time, run a random part of this grid',
      )
        .argParser(integerParser(1, 604_800))
        .conflicts([...RUN_OPTIONS, 'trace', 'script', 'seed', 'search', 'attack']),
    )
    .addOption(
      new Option('--cell <name>', 'repeat one cell that --grid has printed').conflicts(
        RUN_OPTIONS.concat('trace', 'script', 'seed', 'search', 'attack', 'grid'),
      ),
    )
    .option(
      '--param <name=value>',
      'with --grid or --cell: set a parameter of the chain; repeat for several',
      collectValues,
    )
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      `
A seed determines the cluster's size, its clients, its faults and the delay of every message. First, faults of many
kinds come and go. Then a quorum is healed, while up to f replicas stay broken, and that quorum must order
everything that was submitted. Half of the seeds also lose the quorum of a second network, and recover it.
For a seed that fails, the command prints the failed check, the command that repeats the run, and the few faults
that cause the failure. lab/sim/failure.ts lists the checks, and docs/explain/simulator.md what is not modelled.
--search combines Byzantine behaviours, keeps the combinations that hurt honest users most, and varies them. It
prints the worst attack on each bound, with the command that repeats it. Between those attacks it looks for forks:
with control of the network, with forged proofs and replayed frames, and with short seeds.
The exit code is 1 if a seed or cell fails, or if an attack breaks a bound or fails a check.
Progress goes to standard error.

Examples:
  $ npm run sim
  $ npm run sim -- --seeds 1..10000
  $ npm run sim -- --changes --seeds 1..1000
  $ npm run sim -- --search 600
  $ npm run sim -- --seed 63 --trace | less
  $ npm run sim -- --seed 63 --faults 2,5,9
  $ npm run sim -- --seed 63 --record runs && synod node replay runs/node-0`,
    );

export type SimOptions = OptionsOf<typeof defineSimCommand>;

function seedRange(text: string): { readonly from: number; readonly to: number } {
  const [, a = '', b = ''] = /^(\d{1,10})\.\.(\d{1,10})$/.exec(text) ?? [];
  const from = Number(a);
  const to = Number(b);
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
