// `synod demo`: defines the options and the help. The folder demo/ has the demonstration itself; begin with
// demo/run.ts.
//
// That folder is imported only when the command runs, so that `synod --help` stays fast.

import { Command, Option } from 'commander';
import { duration, type OptionsOf, protocolOption, replicasOf, wholeNumber } from '../shared/options.ts';

const define = () =>
  new Command('demo')
    .description('a demonstration on this machine: real replicas, a real block, a crash, a proof')
    .addOption(protocolOption())
    .option('--replicas <n>', 'up to 31, at least 4 for pbft, else 3 (default: that minimum)', wholeNumber(3, 31))
    .option('--input <file>', 'a raw Bitcoin block before segwit (default: block 413567, which is included)')
    .option('--dir <dir>', 'a new directory for it (default: a new one in ./data)')
    .option('--once', 'end after the checks instead of leaving the network running')
    .option('--keep', 'do not remove the directory at the end')
    .option('--bundle <n>', 'transactions in one bundle', wholeNumber(1, 1024), 12)
    .addOption(
      new Option('--pace <time>', 'the time between bundles; 0ms: as fast as possible')
        .argParser(duration)
        .default(40, '40ms'),
    )
    .option('--json', 'the result as one JSON object on standard output, progress on standard error')
    .addHelpText(
      'after',
      `
Starts n replicas as separate processes, submits the transactions of a Bitcoin block in order, kills the primary half-way
(any replica in basic-paxos, which has no leader) and restarts it. Then checks that a follower's transactions hash to the Merkle root in that block's header, that all replicas
hold the same chain, and that a receipt convinces a process that knows nothing but the genesis document.
Exit code 1 if a check fails.

Examples:
  $ synod demo
  $ synod demo --once --json
  $ synod demo --protocol raft
  $ synod demo --replicas 7 --pace 0ms --bundle 100`,
    );

export type DemoOptions = OptionsOf<typeof define> & { readonly replicas: number };

export const demoCommand = () =>
  define().action(async (given) => {
    const options = { ...given, replicas: replicasOf(given) };
    // Loaded only here: nothing else needs it.
    const { runDemo } = await import('./demo/run.ts');
    process.exitCode = await runDemo(options);
  });
