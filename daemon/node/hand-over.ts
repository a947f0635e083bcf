// [PLACE-6] Carries `synod hand-over` to the running node, through two files in the data directory.
// So the right to give the command is the right to write there, and the node needs no port or token for it.

import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { replaceText } from '../../storage/files.ts';
import type { NodeConfig } from '../config.ts';
import type { Log } from '../transport/log.ts';

const LOOK_MS = 1_000;

/** The names of the primary before and after the command. Null while no member leads. */
export interface HandOverAnswer {
  readonly before: string | null;
  readonly after: string | null;
}

/** The command creates `request`. The node deletes that file when it begins, and writes `answer` as JSON when it has finished. */
export const handOverFiles = ({ dataDir }: NodeConfig) => ({
  request: join(dataDir, 'hand-over'),
  answer: join(dataDir, 'hand-over-answer'),
});

/** Calls `handOver` for each new request, until the result is closed. */
export function watchHandOver(config: NodeConfig, logger: Pick<Log, 'warn'>, handOver: () => Promise<HandOverAnswer>) {
  const { request, answer } = handOverFiles(config);
  const serve = async () => {
    rmSync(request);
    await replaceText(answer, JSON.stringify(await handOver()));
  };
  // A request from before the start was meant for another process.
  rmSync(request, { force: true });
  const timer = setInterval(() => {
    if (existsSync(request)) serve().catch((err) => logger.warn({ err }, 'a hand-over was not answered'));
  }, LOOK_MS).unref();
  return { close: () => clearInterval(timer) };
}
