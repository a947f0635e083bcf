// Collects the outputs of one step, in order, and builds the step's Ready (protocol/core.ts). The rules write to
// `s.out`, and shell.ts replaces the output after each step.
//
// `sendTo` is for messages that may leave at once. `pledge` is for messages that bind this replica, which leave only
// after a durable write. The types keep the two apart. In quarantine the output drops every pledge, so
// no rule can vote by mistake.

import type { Certificate } from '../base/certificate.ts';
import type { Height, Millis, ReplicaId, View } from '../base/types.ts';
import type { LogRecord } from '../chain/log-records.ts';
import type {
  Admission,
  Audience,
  CoreEvent,
  Decided,
  EpochEnd,
  Evidence,
  Outgoing,
  OutgoingPledge,
  PeerRefusal,
  ReadAnswer,
  Ready,
  ServeRequest,
} from '../core.ts';
import type { ReplicaMessage, ReplicaPledge, Verified } from '../wire/replica-messages.ts';

/** A message that binds its sender to nothing. A proposal counts as a prepare, and a `standing` shows the lock. */
type NonBindingMessage = Exclude<
  ReplicaMessage,
  ReplicaPledge | { kind: 'pre-prepare' | 'compact-block' | 'standing' }
>;

/** The part of the output that can neither vote, nor write to the log, nor deliver a block. */
export interface NonVotingOutput
  extends Pick<
    CoreOutput,
    'resend' | 'serve' | 'admissions' | 'reads' | 'evidence' | 'events' | 'awaitedAt' | 'isDueOrSchedule' | 'refuse'
  > {
  readonly send: { push(outgoing: Outgoing<NonBindingMessage>): unknown };
  sendTo(to: Audience, message: NonBindingMessage): void;
}

export class CoreOutput {
  readonly records: LogRecord[] = [];
  readonly pledges: OutgoingPledge[] = [];
  readonly send: Outgoing<Exclude<ReplicaMessage, ReplicaPledge>>[] = [];
  readonly resend: { to: Audience; signed: Verified<ReplicaMessage> }[] = [];
  readonly serve: ServeRequest[] = [];
  readonly deliver: Decided[] = [];
  readonly admissions: Admission[] = [];
  readonly reads: ReadAnswer[] = [];
  readonly refusals: PeerRefusal[] = [];
  readonly evidence: Evidence[] = [];
  readonly events: CoreEvent[] = [];
  lock: Certificate | null = null;
  lead: View | null = null;
  ended: EpochEnd | null = null;
  readmit: { readonly view: View; readonly height: Height; readonly prepared: Certificate } | null = null;
  /** [REC-1] True in quarantine: the rules run as usual, but their pledges are dropped. */
  muted = false;
  /** The earliest time for which a rule of this step waits. */
  awaitedAt = Number.POSITIVE_INFINITY;

  /** True if the time `at` has come. Otherwise asks for a step at that time. */
  isDueOrSchedule(at: number, now: Millis): boolean {
    if (at > now) this.awaitedAt = Math.min(this.awaitedAt, Math.ceil(at));
    return at <= now;
  }

  pledge(pledge: ReplicaPledge, { broadcast = true, to }: { broadcast?: boolean; to?: ReplicaId } = {}): void {
    if (this.muted) return;
    this.pledges.push(to === undefined ? { pledge, broadcast } : { pledge, broadcast, to });
  }

  sendTo(to: Audience, message: Exclude<ReplicaMessage, ReplicaPledge>): void {
    this.send.push({ to, message });
  }

  refuse(from: ReplicaId, kind: string, code: string): void {
    this.refusals.push({ from, kind, code });
  }

  toReady(wakeAt: Millis): Ready {
    // Copy each field: spreading the instance cost a fortieth of a simulator run (measured).
    const { records, pledges, send, resend, deliver, admissions, reads, refusals, evidence, events } = this;
    const { lock, lead, readmit, serve, ended } = this;
    return {
      records,
      pledges,
      lock,
      lead,
      readmit,
      send,
      resend,
      serve,
      deliver,
      admissions,
      reads,
      refusals,
      evidence,
      events,
      ended,
      wakeAt,
    };
  }
}
