// Fetches a checkpoint from one address, as an observer does.

import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fetchCheckpoint } from '../../../daemon/node/checkpoint-fetch.ts';
import { RemoteNodes } from '../../../daemon/remote/remote-nodes.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import type { EpochChain } from '../../../protocol/verify/verify.ts';

/** Returns the state, or the last reason why the node was left. */
export async function checkpointFrom(url: string, epochs: EpochChain, above = 0) {
  const folder = await mkdtemp(join(tmpdir(), 'synod-checkpoint-'));
  const nodes = new RemoteNodes({ list: () => [{ name: url, url }], epochs });
  let refused = '';
  const logger = { info() {}, warn() {}, debug: ({ error }: { error?: unknown }) => (refused = String(error)) };
  const state = await fetchCheckpoint({ nodes, folder, above: asHeight(above), logger });
  await rm(folder, { recursive: true });
  return state ?? { refused };
}
