// `synod demo`: defines the options and the help. The folder demo/ has the demonstration itself; begin with
// demo/run.ts.
//
// That folder is imported only when the command runs, so that `synod --help` stays fast.

import { Command, Option } from 'commander';
import { protocolOption, replicaCountOf } from '../shared/options.ts';
import { integerParser, parseDelay } from '../shared/values.ts';

const define = () =>
  new Command('demo')
    .summary('run a short demonstration with real replicas, a crash and a proof')
    .description(
      'Run a demonstration on this machine. It starts real replicas, submits the transactions of a Bitcoin block ' +
        'as sample data, kills and restarts the leader, and verifies the result.',
    )
    .addOption(protocolOption())
    .option(
      '--replicas <n>',
      'the number of replicas: at most 31, and at least 4 for pbft or 3 for the other protocols (default: that ' +
        'minimum)',
      integerParser(3, 31),
    )
    .option(
      '--input <file>',
      'take the sample transactions from this raw Bitcoin block, which must have no segwit data (default: block ' +
        '413567, which is included)',
    )
    .option('--dir <dir>', "put the network's files into this new directory (default: data/demo, if that is free)")
    .option('--once', 'exit after the checks, instead of leaving the network running until Ctrl-C')
    .option('--keep', "keep the network's directory, with the replicas' logs, when the demo ends")
    .option(
      '--bundle <n>',
      'the number of transactions that the client sends in one bundle',
      integerParser(1, 1024),
      12,
    )
    .addOption(
      new Option('--pace <time>', 'the time between two bundles; 0ms sends them as fast as possible')
        .argParser(parseDelay)
        .default(40, '40ms'),
    )
    .option('--json', 'print the result as JSON, and the progress on standard error')
    .addHelpText(
      'after',
      `
The demo starts each replica as a separate process, and submits the transactions in order. Half-way it kills the
leader (any replica in basic-paxos, which has no leader), and later restarts it. At the end it checks that:
  1. The transactions that a reader received hash to the Merkle root in the Bitcoin block's header.
  2. All replicas hold the same chain.
  3. A process that knows only the genesis file can verify a receipt.
The exit code is 1 if a check fails.

Examples:
  $ synod demo
  $ synod demo --once --json
  $ synod demo --protocol raft
  $ synod demo --replicas 7 --pace 0ms --bundle 100`,
    );

export const demoCommand = () =>
  define().action(async (given) => {
    const options = { ...given, replicas: replicaCountOf(given) };
    // Loaded only here: nothing else needs it.
    const { runDemo } = await import('./demo/run.ts');
    process.exitCode = await runDemo(options);
  });
