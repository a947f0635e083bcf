// Makes the certificates of the counterfeiter (counterfeiter.ts), from the votes that it has overheard and from the
// liars' keys.
//
// A *genuine* certificate has the true signatures of a quorum, although perhaps no honest member has ever seen them
// together. A *forged* one has at most a quorum less one, and fills the rest in one of the ways of `FILLINGS`. So a
// forgery often breaks only one condition of a certificate, and only the check of that condition stops it.

import { toHex } from '../../../../crypto/bytes.ts';
import {
  type Certificate,
  type SignatureOf,
  type VotePosition,
  voteSigningBytes,
} from '../../../../protocol/base/certificate.ts';
import { quorumsOf } from '../../../../protocol/base/modes.ts';
import { asReplicaId } from '../../../../protocol/base/types.ts';
import type { ReplicaMessage, SignedMessage } from '../../../../protocol/wire/replica-messages.ts';
import { memberIn } from '../../membership.ts';
import type { Random } from '../../random.ts';
import type { Cluster } from '../../world/cluster.ts';

/**
 * What stands in for the missing signatures: nothing, copies of a true one, a true one under other members' numbers or
 * under numbers that no member has, or the members' true signatures of something else.
 */
const FILLINGS = ['none', 'repeated', 'misattributed', 'strangers', 'borrowed', 'borrowed'] as const;
/** Only so many of the latest positions are searched. */
const RECENT_MAX = 48;

interface Votes {
  readonly position: VotePosition;
  readonly signatures: SignatureOf[];
}

const keyOf = ({ phase, epoch, view, height, hash }: VotePosition) =>
  `${phase} ${epoch} ${view} ${height} ${toHex(hash)}`;

const byMember = (signatures: readonly SignatureOf[]) => signatures.toSorted((a, b) => a.replica - b.replica);

/** Returns the position that the message's signature covers. A proposal is its primary's prepare. */
function positionOf(message: ReplicaMessage): VotePosition | null {
  switch (message.kind) {
    case 'prepare':
    case 'commit': {
      const { kind: phase, epoch, view, height, hash } = message;
      return { phase, epoch, view, height, hash };
    }
    case 'pre-prepare':
    case 'compact-block': {
      const { header, hash } = message.kind === 'pre-prepare' ? message.block : message;
      return { phase: 'prepare', epoch: header.epoch, view: message.view, height: header.height, hash };
    }
    default:
      return null;
  }
}

export class Mint {
  readonly #cluster: Cluster;
  readonly #liars: readonly number[];
  readonly #random: Random;
  readonly #votes = new Map<string, Votes>();
  /** The values of `#votes`, oldest first. */
  readonly #history: Votes[] = [];
  readonly #forged = new WeakSet<object>();

  constructor(cluster: Cluster, liars: readonly number[], random: Random) {
    this.#cluster = cluster;
    this.#liars = liars;
    this.#random = random;
  }

  /** Keeps the signature of a vote or a proposal that an honest member has sent. */
  overhear({ message, sender, signature }: SignedMessage<ReplicaMessage>): void {
    const position = positionOf(message);
    if (position === null) return;

    const { signatures } = this.#votesFor(position);
    if (!signatures.some(({ replica }) => replica === sender)) signatures.push({ replica: sender, signature });
  }

  /** True if `forge` has made this certificate. */
  isForged(certificate: object | null): boolean {
    return certificate !== null && this.#forged.has(certificate);
  }

  /** Returns the genuine certificates of the recent positions that fit, oldest first. */
  findRecent(fits: (position: VotePosition) => boolean): Certificate[] {
    const recent = this.#history.slice(-RECENT_MAX).filter(({ position }) => fits(position));
    return recent.flatMap((votes) => this.#assemble(votes) ?? []);
  }

  /** Returns a genuine certificate of this phase for the block, from any view. Null if there can be none. */
  findFor(phase: VotePosition['phase'], { height, hash }: Pick<VotePosition, 'height' | 'hash'>): Certificate | null {
    const fitting = this.#history.filter(({ position }) => position.height === height && position.phase === phase);
    const own = fitting.filter(({ position }) => toHex(position.hash) === toHex(hash));
    return own.flatMap((votes) => this.#assemble(votes) ?? [])[0] ?? null;
  }

  /** Returns an invalid certificate for this position. */
  forge(position: VotePosition): Certificate {
    const { signatures } = this.#votesFor(position);

    // If the signed bytes left a field out, the signatures of a position that differs only in that field would count.
    const words = keyOf(position).split(' ');
    const distanceOf = (other: Votes) =>
      keyOf(other.position)
        .split(' ')
        .filter((word, i) => word !== words[i]).length;
    const others = this.#history.filter((other) => Math.abs(other.position.height - position.height) <= 1);
    const [nearest] = this.#random
      .shuffled(others.filter((other) => distanceOf(other) > 0))
      .sort((a, b) => distanceOf(a) - distanceOf(b));

    return this.forgeSignatures({ ...position, signatures }, nearest?.signatures ?? []);
  }

  /** Returns the certificate with too few true signatures. `borrowed` are signatures of something else. */
  forgeSignatures<Signed extends Pick<Certificate, 'epoch' | 'signatures'>>(
    original: Signed,
    borrowed: readonly SignatureOf[],
  ): Signed {
    const { members } = this.#documentOf(original.epoch);
    const quorum = this.#quorumOf(original.epoch);
    const kept = this.#random.shuffled(original.signatures).slice(0, quorum - 1);
    const isAbsent = ({ replica }: SignatureOf) => !kept.some((each) => each.replica === replica);
    const copies = members.flatMap(({ id }) => kept.slice(0, 1).map(({ signature }) => ({ replica: id, signature })));
    const fillings = {
      none: [],
      repeated: members.flatMap(() => kept.slice(0, 1)),
      misattributed: copies.filter(isAbsent),
      strangers: copies.map((copy) => ({ ...copy, replica: asReplicaId(members.length + copy.replica) })),
      borrowed: borrowed.filter(isAbsent),
    };

    const signatures = byMember([...kept, ...fillings[this.#random.pick(FILLINGS)]].slice(0, quorum));
    const forged = { ...original, signatures };
    this.#forged.add(forged);
    return forged;
  }

  /** Returns the votes for a position, which begin with those of all liars. */
  #votesFor(position: VotePosition): Votes {
    const known = this.#votes.get(keyOf(position));
    if (known !== undefined) return known;

    const bytes = voteSigningBytes(this.#cluster.genesis.chainId, position);
    const signatures = this.#liars.flatMap((liar) => {
      const replica = memberIn(this.#documentOf(position.epoch), liar);
      return replica === null ? [] : { replica, signature: this.#cluster.keyOf(liar).sign(bytes) };
    });
    const votes = { position, signatures };
    this.#votes.set(keyOf(position), votes);
    this.#history.push(votes);
    return votes;
  }

  #assemble({ position, signatures }: Votes): Certificate | null {
    const quorum = this.#quorumOf(position.epoch);
    return signatures.length < quorum ? null : { ...position, signatures: byMember(signatures.slice(0, quorum)) };
  }

  #documentOf(epoch: number) {
    return this.#cluster.epochs.contextOf(epoch)!.document; // positions come from replicas that have reached the epoch
  }

  #quorumOf(epoch: number): number {
    return quorumsOf(this.#documentOf(epoch)).quorum;
  }
}
