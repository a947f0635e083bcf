// What must hold of what is said where members are trusted: promises, acceptances, votes and appends (checks.ts has the rest).

import { equalBytes, toHex } from '../crypto/bytes.ts';
import type { Protocol } from '../protocol/base/modes.ts';
import type { Epoch, Hash, ReplicaId } from '../protocol/base/types.ts';
import { hardStateIn } from '../protocol/engine/recover.ts';
import { decodeHardState } from '../protocol/paxos/hard-state.ts';
import { decodeHardState as decodeRaftState } from '../protocol/raft/hard-state.ts';
import type { ReplicaMessage } from '../protocol/wire/replica-messages.ts';
import type { SimDisk } from './disk.ts';
import { fail } from './failure.ts';

/** In front of a place; nothing in the first epoch. */
export const inEpoch = ({ epoch }: { readonly epoch: number }): string => (epoch === 0 ? '' : `epoch ${epoch} `);

export class BallotChecks {
  readonly #mark: (replica: ReplicaId, place: string, what: string) => void;
  /** Raft: hashes of entries by term and index, in hex. */
  readonly #entries = new Map<string, string>();
  /** Raft: by the term of a leader and an index, the term of the entry that its log has there. */
  readonly #logs = new Map<string, number>();

  /** @param mark notes what a replica signed at a place where it may sign one thing */
  constructor(mark: (replica: ReplicaId, place: string, what: string) => void) {
    this.#mark = mark;
  }

  /** @param said `givenUp`: the ballot or term below which this replica says nothing any more */
  said(replica: ReplicaId, message: ReplicaMessage, said: { givenUp: number }): void {
    switch (message.kind) {
      case 'vote':
        said.givenUp = Math.max(said.givenUp, message.term);
        return this.#mark(replica, `${inEpoch(message)}vote ${message.term}`, `for node-${message.candidate}`);
      case 'append-entries': {
        this.#risen(message.term, said.givenUp, `node-${replica} leads term`, 'it voted in');
        // In a term one leader makes one entry at an index, whoever passes it on later.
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
      // A proposer proposes one value in a slot of its ballot, an acceptor accepts that one, and nothing below what it promised.
      case 'accept': {
        const { ballot, value } = message;
        return this.#mark(replica, `${inEpoch(message)}accept ${ballot} ${value.header.height}`, toHex(value.hash));
      }
      case 'accepted':
      case 'fast-accepted': {
        const { kind, ballot, places } = message;
        this.#risen(ballot, said.givenUp, `node-${replica} accepts in ballot`, 'it promised');
        for (const { slot, hash } of places)
          this.#mark(replica, `${inEpoch(message)}${kind} ${ballot} ${slot}`, toHex(hash));
        return;
      }
      default:
        return;
    }
  }

  /** [GEN-3] What a crash now would leave holds the very thing that this pledge says, not just something at its place (PXS-A-3, RAFT-E-2, RAFT-L-2, CHP-3). */
  mustBeDurable(
    message: ReplicaMessage,
    disk: SimDisk,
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
        // In a later term the entry may have been cut off since.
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
            'what it tells of',
          ); // CHP-6
        return;
      case 'configured':
        return must(workingOn(disk, message.epoch) >= message.ballot, 'its working set');
      case 'accepted':
      case 'fast-accepted': {
        must(promisedOn(disk, message.epoch) >= message.ballot, 'its promise');
        // How the log numbers what was accepted: in Fast Paxos by rounds, of which a ballot has two.
        const round = 2 * message.ballot + (message.kind === 'fast-accepted' ? 0 : 1);
        const view = protocol === 'fast-paxos' ? round : message.ballot;
        // CHP-6: of what all mains hold an auxiliary keeps nothing.
        const forsaken = forsakenOn(disk, message.epoch);
        for (const { slot: height, hash } of message.places)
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

  /** @param place term and index */
  #entry(place: string, hash: string): void {
    const before = this.#entries.get(place);
    if (before !== undefined && before !== hash)
      fail('one-vote-per-place', `two entries of one term at one index: ${place}`);
    this.#entries.set(place, hash);
  }
}

/** Whether the disk holds this acceptance, the very value under the very number, or one that has followed it. A value of an earlier number is not enough. */
export function holdsAccepted(
  { head, accepted }: SimDisk,
  { height, view, hash }: { readonly height: number; readonly view: number; readonly hash: Hash },
): boolean {
  const held = accepted.get(height);
  if (height <= head || held === undefined) return height <= head;
  return held.view > view || (held.view === view && equalBytes(held.hash, hash));
}

const acceptorOn = (disk: SimDisk, epoch: Epoch) => {
  const bytes = hardStateIn(disk, epoch);
  return bytes === null ? undefined : decodeHardState(bytes);
};

/** Term, vote and end of the log of a Raft server; undefined: none are there. */
function serverOn(disk: SimDisk, epoch: Epoch): ReturnType<typeof decodeRaftState> {
  const bytes = hardStateIn(disk, epoch);
  return bytes === null ? undefined : decodeRaftState(bytes);
}

/** The ballot of the working set that the disk says was noted; 0: none. */
const workingOn = (disk: SimDisk, epoch: Epoch): number => acceptorOn(disk, epoch)?.working?.ballot ?? 0;

/** Up to here an auxiliary may have forgotten; 0: nothing. */
const forsakenOn = (disk: SimDisk, epoch: Epoch): number => acceptorOn(disk, epoch)?.working?.floor ?? 0;

/** The highest ballot that the disk says was promised; 0: none. */
const promisedOn = (disk: SimDisk, epoch: Epoch): number => acceptorOn(disk, epoch)?.promised ?? 0;
