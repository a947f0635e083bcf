// Checks the messages of crash-fault mode: the promises and acceptances of Paxos, and the votes and appends of Raft.
// checks.ts and durable.ts pass on every message that they do not check themselves.
//
// The rules are those on which the papers' proofs rest. A replica votes once in a term, and proposes or accepts one
// value for a ballot and slot. It accepts nothing below a ballot or term that it has promised. Its disk holds a
// promise, vote or acceptance before the message leaves. The disk may also hold something later, because several steps
// can share one write.

import { type Bytes, equalBytes, toHex } from '../../../crypto/bytes.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import type { Epoch, Hash, ReplicaId } from '../../../protocol/base/types.ts';
import { hardStateOfEpoch } from '../../../protocol/engine/recover.ts';
import { decodeHardState } from '../../../protocol/paxos/hard-state.ts';
import { decodeHardState as decodeRaftState } from '../../../protocol/raft/hard-state.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { fail } from '../failure.ts';

/** The durable part of a replica's log, as the checks read it. */
export interface DiskContent {
  readonly head: number;
  readonly hardState: Bytes | null;
  readonly accepted: ReadonlyMap<number, { readonly hash: Hash; readonly view: number }>;
  readonly checkpoints: ReadonlyMap<number, unknown>;
  block(height: number, hash: Hash): unknown;
}

/** Returns the prefix for the name of a position; empty in the first epoch. */
export const inEpoch = ({ epoch }: { readonly epoch: number }): string => (epoch === 0 ? '' : `epoch ${epoch} `);

export class BallotChecks {
  readonly #mark: (replica: ReplicaId, position: string, what: string) => void;
  /** Raft: hashes of entries by term and index, in hex. */
  readonly #entries = new Map<string, string>();
  /** Raft: the term of each entry in a leader's log, by the leader's term and the index. */
  readonly #logs = new Map<string, number>();

  /** @param mark records what a replica signed at a position, at which it may sign only one value */
  constructor(mark: (replica: ReplicaId, position: string, what: string) => void) {
    this.#mark = mark;
  }

  /** @param said `givenUp`: the replica must send nothing below this ballot or term */
  said(replica: ReplicaId, message: ReplicaMessage, said: { givenUp: number }): void {
    switch (message.kind) {
      case 'vote':
        said.givenUp = Math.max(said.givenUp, message.term);
        return this.#mark(replica, `${inEpoch(message)}vote ${message.term}`, `for node-${message.candidate}`);
      case 'append-entries': {
        this.#risen(message.term, said.givenUp, `node-${replica} leads term`, 'it voted in');
        // A term's leader creates one entry per index, even if another leader forwards it later.
        const { term, prev, prevTerm, entry } = message;
        if (prevTerm !== 0) this.#logs.set(`${inEpoch(message)}${term} ${prev}`, prevTerm);
        if (entry === null) return;
        const { height } = entry.value.header;
        this.#logs.set(`${inEpoch(message)}${term} ${height}`, entry.term);
        return this.#entry(`${inEpoch(message)}${entry.term} ${height}`, toHex(entry.value.hash));
      }
      case 'appended':
        return this.#risen(message.term, said.givenUp, `node-${replica} appends in term`, 'it voted in');
      case 'promise':
        said.givenUp = Math.max(said.givenUp, message.ballot);
        return;
      // A proposer proposes one value per slot and ballot.
      // An acceptor accepts only that value, and nothing below its promise.
      case 'accept': {
        const { ballot, value } = message;
        return this.#mark(replica, `${inEpoch(message)}accept ${ballot} ${value.header.height}`, toHex(value.hash));
      }
      case 'accepted':
      case 'fast-accepted': {
        const { kind, ballot, positions } = message;
        this.#risen(ballot, said.givenUp, `node-${replica} accepts in ballot`, 'it promised');
        for (const { slot, hash } of positions)
          this.#mark(replica, `${inEpoch(message)}${kind} ${ballot} ${slot}`, toHex(hash));
        return;
      }
      default:
        return;
    }
  }

  /**
   * [GEN-3] Checks that the pledge's exact content is durable, not just some value at its position (PXS-A-3,
   * RAFT-E-2, RAFT-L-2, CHP-3).
   */
  mustBeDurable(
    message: ReplicaMessage,
    disk: DiskContent,
    protocol: Protocol | undefined,
    must: (holds: boolean, what: string) => void,
  ): void {
    switch (message.kind) {
      case 'vote': {
        const { term = 0, votedFor = null } = serverOn(disk, message.epoch) ?? {};
        return must(term > message.term || (term === message.term && votedFor === message.candidate), 'its vote');
      }
      case 'appended': {
        const { term = 0, last = 0 } = serverOn(disk, message.epoch) ?? {};
        must(term >= message.term, 'its term');
        // A later term may have truncated the entry.
        if (term > message.term || message.match <= disk.head) return;
        const held = disk.accepted.get(message.match)?.view;
        const leaders = this.#logs.get(`${inEpoch(message)}${message.term} ${message.match}`) ?? held;
        return must(message.match <= last && held !== undefined && held === leaders, 'its entry');
      }
      case 'promise':
        must(promisedOn(disk, message.epoch) >= message.ballot, 'its promise');
        for (const { slot: height, ballot: view, hash } of message.accepted)
          must(
            height <= forsakenOn(disk, message.epoch) || holdsAccepted(disk, { height, view, hash }),
            'the reported value',
          ); // CHP-6
        return;
      case 'configured':
        return must(workingOn(disk, message.epoch) >= message.ballot, 'its working set');
      case 'accepted':
      case 'fast-accepted': {
        must(promisedOn(disk, message.epoch) >= message.ballot, 'its promise');
        // In Fast Paxos the log numbers acceptances by round, and a ballot has two rounds.
        const round = 2 * message.ballot + (message.kind === 'fast-accepted' ? 0 : 1);
        const view = protocol === 'fast-paxos' ? round : message.ballot;
        // CHP-6: an auxiliary forgets the values that all mains hold.
        const forsaken = forsakenOn(disk, message.epoch);
        for (const { slot: height, hash } of message.positions)
          must(height <= forsaken || holdsAccepted(disk, { height, view, hash }), 'its value');
        return;
      }
      default:
        return;
    }
  }

  #risen(number: number, givenUp: number, does: string, after: string): void {
    if (number < givenUp) fail('views-never-run-back', `${does} ${number}, after ${after} ${givenUp}`);
  }

  /** @param position term and index */
  #entry(position: string, hash: string): void {
    const before = this.#entries.get(position);
    if (before !== undefined && before !== hash)
      fail('one-vote-per-position', `two entries of one term at one index: ${position}`);
    this.#entries.set(position, hash);
  }
}

/** True if the disk holds exactly this value under this number, or a later acceptance or decision. */
export function holdsAccepted(
  { head, accepted }: DiskContent,
  { height, view, hash }: { readonly height: number; readonly view: number; readonly hash: Hash },
): boolean {
  const held = accepted.get(height);
  if (height <= head || held === undefined) return height <= head;
  return held.view > view || (held.view === view && equalBytes(held.hash, hash));
}

const acceptorOn = (disk: DiskContent, epoch: Epoch) => {
  const bytes = hardStateOfEpoch(disk, epoch);
  return bytes === null ? undefined : decodeHardState(bytes);
};

/** Returns the stored term, vote and last index of a Raft server, if any. */
function serverOn(disk: DiskContent, epoch: Epoch): ReturnType<typeof decodeRaftState> {
  const bytes = hardStateOfEpoch(disk, epoch);
  return bytes === null ? undefined : decodeRaftState(bytes);
}

/** Returns the ballot of the stored working set, or 0. */
const workingOn = (disk: DiskContent, epoch: Epoch): number => acceptorOn(disk, epoch)?.working?.ballot ?? 0;

/** Returns the slot up to which an auxiliary may have forgotten values, or 0. */
const forsakenOn = (disk: DiskContent, epoch: Epoch): number => acceptorOn(disk, epoch)?.working?.cutoff ?? 0;

/** Returns the highest stored promise, or 0. */
const promisedOn = (disk: DiskContent, epoch: Epoch): number => acceptorOn(disk, epoch)?.promised ?? 0;
