// Checks which chain, epoch and member a segment of a flight recording belongs to. The segment's head holds the genesis
// document and the document of its epoch, so a replay needs no other file. Runs in a browser too.
//
// The head is untrusted, so the documents go through the real parsers, and must agree with the head's chain id and
// member name. That shows only that the head is consistent: a recording is not signed, and its epoch is not proved.

import { equalBytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { type Genesis, parseGenesis } from '../../../protocol/chain/genesis.ts';
import { decodeEpoch, type EpochDocument, genesisEpoch } from '../../../protocol/epoch/document.ts';
import type { SegmentHead } from './format.ts';

/** No replica starts with a larger genesis document. */
const GENESIS_BYTES_MAX = 1 << 20;

export interface RecordingProblem {
  readonly refused: 'recording-missing' | 'recording-malformed' | 'recording-version' | 'recording-damaged';
  readonly file: string;
  readonly problem: string;
}

export const recordingRemedies: Record<RecordingProblem['refused'], string> = {
  'recording-missing': 'Give a file or folder that the flight recorder wrote: DATADIR/recorder/*.flight.',
  'recording-malformed': 'Give a file or folder that the flight recorder wrote: DATADIR/recorder/*.flight.',
  'recording-version': 'Replay it with the synod that wrote it: a core of another version behaves differently.',
  'recording-damaged': 'Was it copied completely? Its checksums do not match.',
};

export interface Origin {
  readonly file: string;
  readonly head: SegmentHead;
  readonly genesis: Genesis;
  readonly document: EpochDocument;
}

/** Parses the documents in an untrusted head. */
export function parseRecordingOrigin(file: string, head: SegmentHead): Origin | RecordingProblem {
  const refuse = (refused: RecordingProblem['refused'], problem: string) => ({ refused, file, problem });
  if (head.genesis.length > GENESIS_BYTES_MAX)
    return refuse('recording-malformed', 'its genesis document is too large');
  const genesis = parseGenesis(native, head.genesis, new TextDecoder().decode(head.genesis));
  if ('refused' in genesis) return refuse('recording-malformed', `its genesis document: ${genesis.field}`);

  const { sha256 } = native;
  const document = head.epoch === null ? genesisEpoch(sha256, genesis) : decodeEpoch(sha256, head.epoch);
  if ('refused' in document) return refuse('recording-malformed', `the document of its epoch: ${document.field}`);

  const isOfChain = equalBytes(genesis.chainId, head.chainId) && equalBytes(document.chainId, head.chainId);
  if (!isOfChain || document.members[head.replica]?.name !== head.member)
    return refuse('recording-malformed', 'its genesis document is not that of its chain and member');
  return { head, file, genesis, document };
}
