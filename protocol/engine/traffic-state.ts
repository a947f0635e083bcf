// The parts of a core's state that control its outgoing traffic. They affect only speed, and never a decision.
//
// The classes hold plain fields, which a keyframe copies. Their rules need the whole state (state.ts), so each class
// has its rules in another file:
//   SendQueue     send-queue.ts  the pooled bundles that have not left yet
//   Paths         paths.ts       the flights and round trips to each peer
//   UplinkBudget  budget.ts      the debts for relays, answers and retransmissions
//   Pacing        pacing.ts      when the next small block is due

import type { Hex, Millis, ReplicaId } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { FetchRequest } from '../wire/replica-messages.ts';
import { type Gathering, newGathering } from './gathering.ts';

export class SendQueue {
  /** Unsent bundles by digest, oldest first. `clients` has the same digests as a fair queue of the clients. */
  waiting = new Map<Hex, SignedBundle>();
  clients = new Map<string, Hex[]>();
  /** [REQ-4] True if the oldest bundle leaves next, and false if the next client's does. */
  isOldestNext = true;
  waitingBytes = 0;
  /** Signed changes and grants, which leave before all other bundles. */
  urgent: SignedBundle[] = [];
  /** The bundles that have left and are undecided, by digest, in the order of sending. */
  sent = new Map<Hex, { readonly bundle: SignedBundle; readonly at: Millis }>();
  /** [PLACE-1] The transactions of this member's users since its last report. */
  submitted = 0;
}

export interface PeerPath {
  /** The flights that the peer has not acknowledged, oldest first, with the bytes of one copy. */
  unacknowledged: { readonly flight: number; readonly bytes: number; readonly sentAt: Millis }[];
  /** The times from the last three flights to their acknowledgements, and the shortest such time on this connection. */
  delays: readonly number[];
  baseMs: number;
  /** The earliest time of the next acknowledgement to the peer. */
  ackAt: number;
  /** [BUDGET-2] The rate of relays that this connection has shown to have room for, in bytes per ms. */
  relayBytesPerMs: number;
  /** True if a relay has had to wait since that rate was last adapted. */
  wasExhausted: boolean;
}

export class Paths {
  byPeer = new Map<ReplicaId, PeerPath>();
  /** The number of the last flight, which is its key in the send window. */
  flight = 0;
  /** By flight in the send window: the acknowledgements that are still missing. */
  missingAcks = new Map<number, number>();
  /** The bytes that have left since the last flight, less a quarter of U. */
  sinceLastFlight = { bytes: 0, at: 0 };
  /** By peer: the flight that this replica still has to acknowledge. */
  pendingAcks = new Map<ReplicaId, number>();
  /** [LINK-5] When the uplink was last full. */
  fullAt = Number.NEGATIVE_INFINITY;
  /** [LINK-4] How late this replica's event loop usually is. */
  lagMs = 0;
}

/** The kinds of traffic that share the budget. budget.ts has their weights. */
export type BudgetUse = 'relay' | 'urgent' | 'answer' | 'repeat';

export class UplinkBudget {
  /** The rate that this uplink has shown to have room for, in bytes per ms. It counts if it exceeds a quarter of U. */
  bytesPerMs = 0;
  /** The bytes that each peer owes for each use. No entry is empty or 0. */
  debts = new Map<ReplicaId, Map<BudgetUse, number>>();
  paidAt = 0;
  /** When the last relay or answer has left, if it has the whole uplink. */
  freeAt = 0;
  /** [BUDGET-4] The time that own batches still have to leave to such messages, and the end of that pause. */
  yieldMs = 0;
  yieldsUntil = 0;
  /** True if a message has left, and if one has had to wait, since the rate was last adapted. */
  isUsed = false;
  wasExhausted = false;
  /** Each peer's waiting catch-up requests by their content, oldest first. */
  requests = new Map<ReplicaId, Map<string, { readonly request: FetchRequest; readonly at: Millis }>>();
  /** The peers for which the caller reads an answer now. */
  peersBeingServed = new Set<ReplicaId>();
  /** [BUDGET-3] The peers whose answers may run ahead, because they have been at most W blocks behind. */
  peersOnceNear = new Set<ReplicaId>();
}

export class Pacing {
  /** [PACE-1] The usual time from accepting a block to its commit certificate. */
  votingMs = 0;
  /** [PACE-4] When this replica last proposed a block, and when a small block that waits is due. */
  proposedAt = 0;
  proposeAt = Number.POSITIVE_INFINITY;
  /** [PACE-7] The wait for returning users. */
  gathering: Gathering = newGathering();
}
