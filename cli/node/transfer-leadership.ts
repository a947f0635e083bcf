// `synod node transfer-leadership`: makes the replica on this host pass the leadership to another member, for example
// before maintenance. The replica keeps running and voting.
//
// The command writes a request file into the node's data directory, and waits for an answer file there. So only a user
// who may write to that directory can move the leader, and no network route needs protection.

import { existsSync, rmSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { Command } from 'commander';
import { leadershipTransferFiles, type TransferAnswer } from '../../daemon/node/transfer-leadership.ts';
import { dropRootToNodeUser } from '../shared/drop-root.ts';
import { CommandError } from '../shared/errors.ts';
import { parseJsonText, readTextFile } from '../shared/input-files.ts';
import { loadNodeConfigAsOwner, nodeArgument } from '../shared/network.ts';
import { type OptionsOf, timeoutOption } from '../shared/options.ts';
import { commandLine, writeLine } from '../shared/output.ts';
import { updateFile } from '../shared/output-files.ts';

const POLL_MS = 50;
const ANSWER_BYTES_MAX = 1_024;

const define = () =>
  new Command('transfer-leadership')
    .summary('make the replica on this host transfer leadership')
    .description(
      'On success, another member than the replica on this host leads. Use this before maintenance. You cannot ' +
        'choose that member. The replica keeps running and voting.',
    )
    .addArgument(nodeArgument())
    .addOption(timeoutOption("how long to wait for the replica's answer", '15s'))
    .addHelpText(
      'after',
      `
Under PBFT, the replica also asks the other members not to make it the leader for ten minutes, even if it is not the
leader now.

Examples:
  $ synod node transfer-leadership net/node-0`,
    );

export const transferLeadershipCommand = () => define().action(transferLeadership);

/** Asks the running node through its data directory, and fails unless another member leads afterwards. */
async function transferLeadership(node: string | undefined, { timeout }: OptionsOf<typeof define>): Promise<void> {
  const config = loadNodeConfigAsOwner(node);
  dropRootToNodeUser(config);

  const { request, answer } = leadershipTransferFiles(config);
  const transferError = (sentence: string, remedy: string) =>
    new CommandError({ code: 'transfer-failed', sentence, remedy });
  const noAnswerError = transferError(
    `${config.member} gave no answer`,
    'Check that it runs on this host, and is a member.',
  );
  if (!existsSync(config.dataDir)) throw noAnswerError;

  rmSync(answer, { force: true });
  await updateFile(request, '');
  const until = performance.now() + timeout;
  while (!existsSync(answer) && performance.now() < until) await pause(POLL_MS);
  rmSync(request, { force: true });
  if (!existsSync(answer)) throw noAnswerError;

  // The node has written the answer.
  const { before, after } = parseJsonText(readTextFile(answer, ANSWER_BYTES_MAX), answer) as TransferAnswer;
  rmSync(answer);
  if (after === null || after === config.member)
    throw transferError('no other member has taken the lead', commandLine`Run: synod why --network ${config.file}`);
  await writeLine(
    before === config.member ? `${before} has transferred leadership, and ${after} leads` : `${after} leads already`,
  );
}
