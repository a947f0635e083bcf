// [DRV-7] Checks an untrusted file of `geth export`, which is a sequence of blocks in RLP, before geth executes any.
// Only the headers are read, so the check costs far less than the import.

import { open } from 'node:fs/promises';
import { RLP } from '@ethereumjs/rlp';
import { keccak_256 } from '@noble/hashes/sha3.js';
import { hex } from './geth.ts';

/** More than the prefix of a block and its header. */
const HEAD_BYTES = 1_024;
/** Positions in a header. The last field exists from Amsterdam on (EIP-7843). */
const field = { parent: 0, timestamp: 11, slotNumber: 22 };

/** Returns the span of the content of the RLP list at `at` (Yellow Paper, appendix B). It may lie beyond the bytes. */
function rlpListSpanAt(bytes: Buffer, at: number): { start: number; end: number } {
  const short = bytes.readUInt8(at) - 0xc0;
  if (short <= 55) throw new Error('the blocks do not form a chain');
  const start = at + 1 + short - 55;
  return { start, end: start + bytes.readUIntBE(at + 1, short - 55) };
}

/** Throws unless the headers lead to this hash. Returns the timestamp of the first block of Amsterdam, if any. */
export async function checkHeaders(file: string, last: Uint8Array, progress?: () => void) {
  const handle = await open(file);
  const head = Buffer.alloc(HEAD_BYTES);
  let hash = hex(new Uint8Array(32));
  let amsterdamTime: number | undefined;

  try {
    for (let at = 0; (await handle.read(head, 0, HEAD_BYTES, at)).bytesRead > 0; progress?.()) {
      const block = rlpListSpanAt(head, 0);
      const header = head.subarray(block.start, rlpListSpanAt(head, block.start).end);
      const fields = RLP.decode(header) as Uint8Array[]; // anything else has another hash
      if (hex(fields[field.parent]!) !== hash) throw new Error('the blocks do not form a chain');
      if (field.slotNumber in fields) amsterdamTime ??= Number(hex(fields[field.timestamp]!));
      hash = hex(keccak_256(header));
      at += block.end;
    }
  } finally {
    await handle.close();
  }

  if (hash !== hex(last)) throw new Error('the blocks do not lead to the certified one');
  return amsterdamTime;
}
