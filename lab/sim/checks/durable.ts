// Checks "persist before you send". A pledge is a message that binds its sender, such as a vote. When a replica sends a
// pledge or counts its own, the log and the file of the vote guard must already hold what the
// pledge promises.
//
// checks.ts calls this with the state that would survive a crash at that moment. So a missing write fails at the first
// vote, and the run needs no crash at just the right time.

import { type Bytes, equalBytes } from '../../../crypto/bytes.ts';
import { checkpointsMax, type Marks } from '../../../keys/guard/marks.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import { decodeCertificate, isRefusal } from '../../../protocol/wire/codec.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { fail } from '../failure.ts';
import { type BallotChecks, type DiskContent, holdsAccepted } from './ballot-checks.ts';

/** The state that would survive a crash now. */
export interface Durable {
  readonly marks: Marks;
  /** An encoded certificate. */
  readonly lock: Bytes | null;
  readonly disk: DiskContent;
}

interface Rules {
  readonly ballots: BallotChecks;
  readonly protocol: Protocol | undefined;
}

/**
 * Fails if a crash now could take away what this pledge promises (PBFT-P-1, PBFT-C-1, PBFT-VC-2, PBFT-CP-1, PBFT-PP-6).
 */
export function mustBeDurable(
  replica: ReplicaId,
  message: ReplicaMessage,
  { marks, lock, disk }: Durable,
  { ballots, protocol }: Rules,
): void {
  const must = (holds: boolean, what: string) => {
    if (!holds) fail('durable-before-spoken', `node-${replica} sends a ${message.kind} before ${what} is durable`);
  };
  switch (message.kind) {
    case 'pre-prepare':
      return must(marks.led === message.view, 'the lead of its view');
    case 'prepare':
      must(disk.block(message.height, message.hash) !== undefined, 'its block');
      must(holdsAccepted(disk, message), 'its acceptance');
      return must(equalsMark(marks.votes.get(message.height)?.prepare, message.hash), 'its mark');
    case 'commit':
      must(equalsMark(marks.votes.get(message.height)?.commit, message.hash), 'its mark');
      return must(isLocked(message, lock), 'its certificate');
    case 'view-change':
      // A later view-change may have shared the write. The guard signs nothing below that one (GRD-9).
      must((marks.viewChange?.view ?? -1) >= message.view, 'its mark');
      return must(disk.hardState !== null || marks.request !== null, 'its content'); // GRD-18
    case 'new-view':
      return must((marks.newView?.view ?? -1) >= message.view, 'its mark');
    case 'checkpoint':
      must(isMarked(marks, message.height), 'its mark');
      return must(disk.checkpoints.has(message.height), 'its state');
    default:
      return ballots.mustBeDurable(message, disk, protocol, must);
  }
}

function isLocked(vote: ViewAndHeight, lock: Bytes | null): boolean {
  if (lock === null) return false;
  const held = decodeCertificate(lock);
  return !isRefusal(held) && !isAbove(vote, held);
}

/**
 * True if the guard has a mark for this checkpoint, or has displaced that mark. The guard keeps few marks, and after a
 * lost log many checkpoints are signed in a row.
 */
function isMarked({ checkpoints }: Marks, height: number): boolean {
  if (checkpoints.length === checkpointsMax && checkpoints[0]!.height > height) return true;
  return checkpoints.some((mark) => mark.height === height);
}

const equalsMark = (mark: Bytes | null | undefined, hash: Bytes): boolean => mark != null && equalBytes(mark, hash);

export type ViewAndHeight = { readonly view: number; readonly height: number };

/** True if `a` is later than `b`: by view, then by height. */
export const isAbove = (a: ViewAndHeight, b: ViewAndHeight): boolean =>
  a.view !== b.view ? a.view > b.view : a.height > b.height;
