// The pipeline's record of a signed bundle: its bytes, its recipients, and the replicas that claim that it can never be
// ordered. A bundle is signed once, and each retransmission sends the same frame. So all copies have one digest, and
// the replicas order at most one of them.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { ClientSigner } from '../../keys/client-key.ts';
import { asHash, type Hash, type Height, type ReplicaId } from '../../protocol/base/types.ts';
import { encodeBundlePayload, encodeFrame } from '../../protocol/wire/codec.ts';
import type { ReplicaConnection } from '../net/replica-connection.ts';
import { digestKey } from './digest-key.ts';
import type { QueuedBundle } from './queue.ts';

/** Why a bundle can never be ordered; `outcome-unknown`: nobody can tell any more whether it was. */
export type FinalRefusalCode =
  | 'expired'
  | 'sequence-passed'
  | 'bundle-invalid'
  | 'app-refused'
  | 'not-granted'
  | 'grant-refused'
  | 'outcome-unknown';

/** One replica's claim that a bundle can never be ordered, and what it has shown since. */
export interface RefusalClaim {
  code: Exclude<FinalRefusalCode, 'outcome-unknown'>;
  /** The height that the replica reported with the claim. */
  height: Height;
  /** The earliest time for the next query, on the client's clock. */
  nextQueryAt: number;
  /** The result of the replica's answer to a query. Null if there is none yet. */
  conclusion: FinalRefusalCode | null;
  /** True once the client has sent the bundle again, so that the replica searches further. */
  hasAskedForMore?: boolean;
}

export interface InFlightBundle {
  readonly batch: QueuedBundle;
  readonly session: number;
  readonly sequence: number;
  readonly validUntil: Height;
  /**
   * The highest block that can hold the bundle.
   * May be below `validUntil` for a change of epoch, which must happen in time and only once.
   */
  lastHeight: Height;
  /** The known head at signing. No block up to this height holds the bundle. */
  readonly signedAt: Height;
  /** On the clock of performance.now(). */
  readonly sentAt: number;
  readonly digest: Hash;
  readonly key: string;
  /** The whole frame, retransmitted unchanged. */
  readonly frame: Bytes;
  /** Connections on which the bundle was sent and not refused since. At most one for each replica. */
  sentOn: number[];
  /** The bytes that were in flight before this bundle. */
  bytesAhead: number;
  /** The member that got the bundle in place of the usual targets. */
  carrier: ReplicaConnection | null;
  /** True while the bundle waits for a member's uplink, and false afterwards. Null if it never did. */
  isQueued: boolean | null;
  /** True if an answer may have been lost at the end of an epoch. Then `sentOn` does not say who holds the bundle. */
  mayBeLost: boolean;
  /** At most one for each replica. Null until the first claim. */
  refusals: Map<ReplicaId, RefusalClaim> | null;
}

export interface SignRequest {
  readonly batch: QueuedBundle;
  readonly session: number;
  readonly sequence: number;
  readonly validUntil: Height;
  /** The known head at signing. No block up to this height holds the bundle. */
  readonly signedAt: Height;
  /** On the clock of performance.now(). */
  readonly sentAt: number;
}

/** Encodes, hashes and signs. One signature and one hash of the payload. */
export function signBundle(
  { batch, session, sequence, validUntil, signedAt, sentAt }: SignRequest,
  signer: ClientSigner,
  { sha256 }: Crypto,
): InFlightBundle {
  const { transactions } = batch;
  const client = signer.publicKey;
  const payload = encodeBundlePayload({ client, session, sequence, validUntil, transactions });
  const digest = asHash(sha256(payload));
  const frame = encodeFrame({ kind: 'submit', payload, sender: client, signature: signer.signBundle(digest) });

  return {
    batch,
    session,
    sequence,
    validUntil,
    lastHeight: validUntil,
    signedAt,
    sentAt,
    digest,
    key: digestKey(digest),
    frame,
    sentOn: [],
    bytesAhead: 0,
    carrier: null,
    isQueued: null,
    mayBeLost: false,
    refusals: null,
  };
}
