// Keeps an ABCI block within `max_gas` and `max_bytes`, from the driver's version 2 on.
//
// A program fails the valid transactions that a block has beyond `max_gas`, and may still take their fees. CometBFT's
// proposer prevents that with the gas that its own CheckTx has reported. CheckTx need not be deterministic, and a block
// of synod has the transactions of several nodes. So each node says in the log what its CheckTx has reported:
//   1. A node has one batch under way, which fits into a block. A *declaration* of the batch's gas goes before it.
//   2. Every member takes the same batches of a block, as far as their declared gas fits.
//   3. A node whose batch was left out submits it again (mempool.ts).
//
// Example: `max_gas` is 250, and three nodes declare 200, 100 and 50 in one block. The program gets the first batch and
// the third, and the second comes again.
//
// A client of synod's own API declares nothing. Its transactions come last, so they cannot use up a batch's gas.
// Every member must choose alike, so a change here needs a new version of the driver.

import { sha256 } from '../../../hosting/contract/driver.ts';
import type { OrderedBlock } from '../../ledger/index.ts';

/** The first version of the driver that enforces the limits. */
export const LIMITS_VERSION = 2;
/** CometBFT's limit for a `max_bytes` of -1. */
const BLOCK_BYTES_MAX = 100 << 20;
const DECLARATION = /^\0synod\/abci-gas:(\d{1,19})$/;
const DECLARATION_BYTES_MAX = 64;

export interface BlockLimits {
  readonly bytes: number;
  /** In decimal, because JSON has no integer of 64 bits. Null if there is no limit. */
  readonly gas: string | null;
}

/** The Cosmos SDK takes a `max_gas` of 0 for no limit, and protobuf gives 0 for a missing field. */
export const limitsOf = ({ maxBytes, maxGas }: { maxBytes: bigint; maxGas: bigint }): BlockLimits => ({
  bytes: maxBytes > 0n ? Number(maxBytes) : BLOCK_BYTES_MAX,
  gas: maxGas > 0n ? String(maxGas) : null,
});

export const fitsGas = (gas: bigint, limits: BlockLimits): boolean => limits.gas === null || gas <= BigInt(limits.gas);

export const encodeDeclaration = (gas: bigint): Uint8Array => Buffer.from(`\0synod/abci-gas:${gas}`);

/** Returns the declared gas, or undefined if these bytes are not a declaration. */
export function decodeDeclaration(bytes: Uint8Array): bigint | undefined {
  if (bytes.length > DECLARATION_BYTES_MAX) return undefined;
  const digits = DECLARATION.exec(Buffer.from(bytes).toString('latin1'))?.[1];
  return digits === undefined ? undefined : BigInt(digits);
}

/** [DRV-33] Returns the positions of the transactions that fit, in the order in which the program gets them. */
export function selectFittingTransactions(
  { height, transactions, submitters }: Pick<OrderedBlock, 'height' | 'transactions' | 'submitters'>,
  limits: BlockLimits,
): number[] {
  // The batches are tried in the order of their lots. A lot changes with the height, so no node always comes last.
  const lots = submitters.map((submitter) => sha256(`${height}/`, submitter).toString('hex'));
  const batches = new Map<string, { gas: bigint; readonly positions: number[] }>();
  const undeclared: number[] = [];
  for (const [position, transaction] of transactions.entries()) {
    const gas = decodeDeclaration(transaction);
    const batch = batches.get(lots[position]!);
    if (gas === undefined) (batch?.positions ?? undeclared).push(position);
    else if (batch === undefined) batches.set(lots[position]!, { gas, positions: [] });
    else batch.gas += gas;
  }

  let gas = 0n;
  const withinGas = [...batches.keys()].sort().flatMap((lot) => {
    const batch = batches.get(lot)!; // it is a key
    if (!fitsGas(gas + batch.gas, limits)) return [];
    gas += batch.gas;
    return batch.positions;
  });

  // A submitter's later transactions may depend on one that does not fit, so they are left out too.
  let bytes = 0;
  const cutOff = new Set<string>();
  return [...withinGas, ...undeclared].filter((position) => {
    const { length } = transactions[position]!;
    if (bytes + length > limits.bytes) cutOff.add(lots[position]!);
    if (cutOff.has(lots[position]!)) return false;
    bytes += length;
    return true;
  });
}
