// The chain binding of a state: refuses a state that belongs to another chain, or to another history of it.
// Without this check, a folder that was copied from another network would be continued, and its hashes signed.
// An application may store the chain id and the block hash with its height. Not every application can, so the node also
// writes a note with a recent block into the state's folder. The executor compares both with the log at each start.
//
// The note lags by up to ten seconds, so it misses a fork of the last blocks. agreement.ts finds such a fork.
//
// A second note has the height that the state has reported as durable. That note lies in the node's data directory, so
// it still tells the truth if the state's whole folder is lost, or is replaced by an older copy.

import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { z } from 'zod';
import type { StateAtHeight } from '../../client/app-forms.ts';
import { hex32Schema } from '../../client/json.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { DURABLE_FILE } from '../../daemon/config.ts';
import { writeFileAtomically } from '../../storage/files.ts';
import type { AppProcess } from '../process/app-process.ts';
import type { AppHost, Slot } from '../process/host.ts';
import { decodeJsonAs } from './peers.ts';

const NOTE = 'synod-chain';
const hash = z.optional(hex32Schema);
const bindingSchema = z.object({ chainId: hash, height: z.int().min(0), blockHash: hash });
type Executed = Pick<StateAtHeight, 'height' | 'blockHash'>;
type ChainBinding = z.output<typeof bindingSchema>;

export class ForeignState extends Error {
  override readonly name = 'ForeignState';

  constructor(problem: string) {
    super(`app-state-foreign: ${problem}; stop the node, and run \`synod app set-aside\``);
  }
}

export const writeChainBinding = (host: AppHost, chainId: Bytes, { height, blockHash }: Executed, slot?: Slot) =>
  host.writeNote(NOTE, Buffer.from(JSON.stringify({ chainId: toHex(chainId), height, blockHash })), slot);

const encodeDurableHeight = (height: number): string => `${height} ${crc32(`${height}`)}\n`;

export const writeDurableHeight = (dataDir: string, height: number): Promise<void> =>
  writeFileAtomically(join(dataDir, DURABLE_FILE), Buffer.from(encodeDurableHeight(height)));

/**
 * [HEAL-1] Returns the damage in words, if the state lacks blocks that it has reported as durable. Then a file was
 * deleted, cut or replaced by an older copy. An application without `healing` may keep its state in memory, so
 * only the loss of its folder counts. A damaged note says nothing, and the executor writes it again.
 */
export async function detectLostBlocks(dataDir: string, host: AppHost, app: AppProcess): Promise<string | undefined> {
  const text = await readFile(join(dataDir, DURABLE_FILE), 'utf8').catch(() => '');
  const durable = Number.parseInt(text, 10);
  const { height } = app.position;
  if (text !== encodeDurableHeight(durable) || height >= durable) return undefined;

  const isLost = app.has.healing || (await host.readNote(NOTE)) === null;
  return isLost ? `the state has gone back from height ${durable} to ${height}` : undefined;
}

/**
 * @param hashAt returns undefined for a block that the log lacks
 * @throws ForeignState if the state that has just been opened is of another chain, or has executed another block
 */
export async function checkChainBinding(
  host: AppHost,
  { position, binding }: AppProcess,
  { chainId, hashAt }: { readonly chainId: Bytes; hashAt(height: number): Promise<Bytes | undefined> },
): Promise<void> {
  const noted = decodeJsonAs(bindingSchema, await host.readNote(NOTE));
  const stored: ChainBinding = { ...binding, height: position.height };
  for (const each of noted === null ? [stored] : [stored, noted]) {
    if (each.chainId !== undefined && each.chainId !== toHex(chainId))
      throw new ForeignState(`the state is of the chain ${each.chainId}`);

    // A crash may have undone the noted block.
    const own = each.height <= position.height ? await hashAt(each.height) : undefined;
    if (own !== undefined && each.blockHash !== undefined && each.blockHash !== toHex(own))
      throw new ForeignState(`the state has executed another block ${each.height}, ${each.blockHash}`);
  }
}
