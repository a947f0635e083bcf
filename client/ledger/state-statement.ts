// A statement is a member's signature on the application hash after one block (docs/reference/wire.md, "Certified
// state"). This file checks the signatures, for nodes and
// clients. A signature covers the chain id, the epoch, the block's height, time and hash, and the application hash. So
// it cannot be reused for another chain, epoch or history. `filterValidStatements` counts each member once.
//
// A number does not identify an epoch. A thief of retired keys can forge another epoch with the same number and keys,
// which hides a patch or a recovery. So a statement names the hash of the epoch's document. It also names the block
// that the epoch starts from, for verifiers that read only handovers and cannot compute that document.

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { asEpoch, asHash, asHeight, asWallTime } from '../../protocol/base/types.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { frameSigningBytes } from '../../protocol/wire/frame.ts';
import { encodeFlat } from '../../protocol/wire/layouts.ts';
import type { StateAtHeight, StateStatement } from '../app-forms.ts';
import { hexToBytes } from '../json.ts';

/** Returns the fields that a member of this epoch signs about a state. */
export const statedIn = (document: EpochDocument, { height, time, blockHash, hash }: StateAtHeight) => ({
  height,
  time,
  blockHash,
  hash,
  epoch: document.epoch,
  epochHash: toHex(document.hash),
  epochStart: toHex(document.start.hash),
});

export const statementPayload = (stated: Omit<StateStatement, 'key' | 'signature'>): Bytes =>
  encodeFlat({
    kind: 'app-statement',
    epoch: asEpoch(stated.epoch),
    epochHash: asHash(hexToBytes(stated.epochHash)),
    epochStart: asHash(hexToBytes(stated.epochStart)),
    height: asHeight(stated.height),
    time: asWallTime(stated.time),
    blockHash: asHash(hexToBytes(stated.blockHash)),
    hash: asHash(hexToBytes(stated.hash)),
  });

/** [APP-6] Returns the statements by which members of this epoch confirm the state, one for each member. */
export function filterValidStatements(
  crypto: Crypto,
  document: EpochDocument,
  state: StateAtHeight,
  statements: readonly StateStatement[],
): StateStatement[] {
  const { chainId, members, start } = document;
  if (state.height < start.height) return [];

  const payload = statementPayload(statedIn(document, state));
  const signed = frameSigningBytes(chainId, 'app-statement', payload);
  const equal = statements.filter((each) => equalBytes(statementPayload(each), payload));

  return members.flatMap(({ publicKey }) => {
    const own = toHex(publicKey);
    return (
      equal.find(({ key, signature }) => key === own && crypto.verify(publicKey, signed, hexToBytes(signature))) ?? []
    );
  });
}
