// Tells which statements of the members' reports are facts. status.ts and ranking.ts ask this file.
//
// Up to f reports may be lies. So a statement is a fact only if it comes from the local node, or from at least f + 1
// members. For a figure, the highest value that is a fact counts. In a simulation or a recording no report is false,
// and one report is enough.

import { quorumsAmong } from '../../../protocol/base/modes.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { ReportedCause } from './causes.ts';
import type { Diagnosis } from './diagnosis.ts';
import type { HealthInput, NetworkFigures } from './health-types.ts';
import type { NetworkDiagnosis } from './network.ts';
import type { Report } from './schema.ts';
import { median, overdueMs, type ServiceFigures } from './service.ts';
import type { Formatter } from './words.ts';

/** A member that gave a report. */
export interface Witness {
  readonly id: ReplicaId;
  readonly report: Report;
  readonly service: ServiceFigures;
  readonly diagnosis: Diagnosis;
}

export type Members = readonly Pick<Witness, 'id'>[];

export const distinctIds = (some: Members): ReplicaId[] => [...new Set(some.map(({ id }) => id))];

/**
 * Weighs the reports. [WHY-15] A statement is a fact if it comes from the local node, or from at least f + 1 members.
 */
export class MemberReports {
  readonly input: HealthInput;
  readonly all: readonly Witness[];
  readonly network: NetworkDiagnosis;
  readonly formatter: Formatter;
  readonly quorum: number;
  readonly oneHonest: number;
  readonly overdueMs: number;
  /** The time since the network is known to have ordered anything. */
  readonly quietMs: number;

  constructor(input: HealthInput, all: readonly Witness[], network: NetworkDiagnosis, formatter: Formatter) {
    const { quorum, oneHonest } = quorumsAmong(input.protocol, input.names.length);
    this.input = input;
    this.all = all;
    this.network = network;
    this.formatter = formatter;
    this.quorum = quorum;
    this.oneHonest = input.doubt ? oneHonest : 1;
    this.overdueMs = overdueMs(input.timeoutMs);

    const reported = -this.highestConfirmed((each) => -quietMsOf(each), Number.NEGATIVE_INFINITY);
    this.quietMs = Math.min(reported, input.doubt?.provenMsAgo ?? reported);
  }

  networkFigures(): NetworkFigures {
    const timed = this.all.filter((each) => (requestsOf(each, 'receipt')?.ms ?? null) !== null);
    // Among fewer, the median may be a liar's.
    const fair = timed.length >= 2 * this.oneHonest - 1 ? timed : timed.filter(({ id }) => this.#isLocalNode(id));
    const receipts = fair.flatMap((each) => requestsOf(each, 'receipt') ?? []);
    const medianReceiptTime = (key: 'ms' | 'usualMs') => median(receipts, (each) => each[key] ?? 0)?.[key] ?? null;
    return {
      commitMs: medianReceiptTime('ms'),
      usualMs: medianReceiptTime('usualMs'),
      waitingMs: this.highestConfirmed(({ service }) => service.waitingMs),
    };
  }

  /** Marks a `cut-off` cause as a claim if too few of the remaining members say that they go on. */
  markIfUnconfirmed(reportedCause: ReportedCause): ReportedCause {
    const others = this.all.filter(({ id }) => !reportedCause.cause.who.includes(id));
    const isClaim = reportedCause.cause.code === 'cut-off' && others.length > 0 && !this.areEnoughWitnesses(others);
    return isClaim ? { ...reportedCause, by: others.map(({ id }) => id), isClaim } : reportedCause;
  }

  /** Returns the highest figure that is a fact, or `none`. */
  highestConfirmed(figure: (witness: Witness) => number, none = 0): number {
    const figures = this.all.map(figure).sort((a, b) => b - a);
    const localNode = this.all.filter(({ id }) => this.#isLocalNode(id)).map(figure);
    return Math.max(figures[this.oneHonest - 1] ?? none, ...localNode);
  }

  areEnoughWitnesses(some: Members): boolean {
    return distinctIds(some).length >= this.oneHonest || some.some(({ id }) => this.#isLocalNode(id));
  }

  /** True if these members and the stopped ones leave too few for a quorum. */
  isQuorumLostWithout(some: Members): boolean {
    const { names, doubt } = this.input;
    return some.length > 0 && names.length - some.length - (doubt?.down.length ?? 0) < this.quorum;
  }

  /** A node asks the others only when it has a reason, so its first look at a trouble has only its own report. */
  get hasAskedQuorum(): boolean {
    return this.input.asked.length >= this.quorum;
  }

  #isLocalNode(id: ReplicaId): boolean {
    return id === this.input.doubt?.localNode;
  }
}

const quietMsOf = ({ service }: Witness): number => service.quietMs ?? Number.POSITIVE_INFINITY;
const requestsOf = ({ service }: Witness, kind: string) => service.requests.find((each) => each.kind === kind);
