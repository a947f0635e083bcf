// Carries `synod node transfer-leadership` to the running node, through two files in the data directory. The node looks
// for the request file once a second, and writes the answer file when it has finished.
//
// So the right to give the command is the right to write in that directory, and the node needs no port or token for it.

import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { replaceTextFile } from '../../storage/files.ts';
import type { NodeConfig } from '../config.ts';
import type { Logger } from '../ports.ts';

const POLL_MS = 1_000;

/** The names of the primary before and after the command. Null while no member leads. */
export interface TransferAnswer {
  readonly before: string | null;
  readonly after: string | null;
}

/**
 * The command creates `request`.
 * The node deletes that file when it begins, and writes `answer` as JSON when it has finished.
 */
export const leadershipTransferFiles = ({ dataDir }: NodeConfig) => ({
  request: join(dataDir, 'transfer-leadership'),
  answer: join(dataDir, 'transfer-leadership-answer'),
});

/** Calls `transferLeadership` for each new request, until the result is closed. */
export function watchLeadershipTransferRequests(
  config: NodeConfig,
  logger: Pick<Logger, 'warn'>,
  transferLeadership: () => Promise<TransferAnswer>,
) {
  const { request, answer } = leadershipTransferFiles(config);
  const handleRequest = async () => {
    rmSync(request);
    await replaceTextFile(answer, JSON.stringify(await transferLeadership()));
  };

  // A request from before the start was meant for another process.
  rmSync(request, { force: true });
  const timer = setInterval(() => {
    if (existsSync(request))
      handleRequest().catch((err) => logger.warn({ err }, 'a request to transfer leadership was not answered'));
  }, POLL_MS).unref();
  return { close: () => clearInterval(timer) };
}
