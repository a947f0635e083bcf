// The health checker: compares the members' signed reports with the proofs and with each other, and returns the reports
// that are credible. overview.ts keeps one checker for each epoch. No I/O.
//
// Up to f members may lie in their reports, but honest reports differ too, because they are made at different moments.
// The checker must remove the lies without ever blaming an honest member. A member's report is in one of three states:
//   credible  Nothing contradicts it.
//   disputed  More than f other members have contradicted it for 1.25 s. That ends when the contradiction ends.
//   false     It has an invalid certificate, another block than the proven one, or members that the epoch does not
//             have. That stays on record for the epoch.
//
// Why an honest member is safe:
//   - Among more than f members one is honest, so liars alone cannot dispute a report.
//   - A lower epoch, height or view is never disputed, because an honest member may be behind.
//   - Valid certificates for two blocks at one height are a fork. From then on, another block is no lie.
//   - An accusation without valid evidence is a finding about the accuser.
// Even in a credible report, a claim that another member's disk is low counts only if enough members make it.
//
// Example: node-1 reports that node-0 is proven faulty, and attaches no evidence. The checker removes node-0 from that
// report's list of culprits, and adds the finding `accused`, which names node-1.

import { equalBytes } from '../../../crypto/bytes.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { isByzantine, quorumsOf } from '../../../protocol/base/modes.ts';
import { SeenSignatures } from '../../../protocol/base/signature-cache.ts';
import type { Hash, ReplicaId } from '../../../protocol/base/types.ts';
import type { Explanation } from '../../../protocol/explanation.ts';
import { signersOf } from '../../../protocol/verify/epoch-chain.ts';
import type { EpochDocument } from '../../../protocol/verify/verify.ts';
import { hasDecidingPhase, verifyVotes } from '../../../protocol/verify/verify-certificate.ts';
import { decodeCertificate } from '../../../protocol/wire/certificate.ts';
import { isBetweenViews, isPeerResponsive } from '../why/diagnosis.ts';
import type { Convictions } from './convictions.ts';
import type { Finding } from './feed.ts';
import type { SelfReport } from './self-report.ts';

/** The causes that follow from the members' reports, or from their absence. */
export type FindingCode = 'fork' | 'false-report' | 'disputed-report' | 'accused' | 'report-missing' | 'read-refused';
export type ReportFinding<Code = FindingCode> = Finding & { readonly code: Code };

/** Reports are made at different moments, so a shorter disagreement means nothing. */
export const DISPUTE_MS = 1_250;
const HASHES_MAX = 4_096;

const receivesFrom = (one: Explanation, id: ReplicaId): boolean =>
  one.peers.some((peer) => peer.replica === id && isPeerResponsive(one, peer));

/** Examines the reports of one epoch. */
export class HealthChecker {
  readonly document: EpochDocument;
  /** The highest proven block. */
  head: EpochDocument['start'];
  readonly #convictions: Convictions;
  /** When `head` last rose, not counting the first reports. */
  provenAt: number | null = null;
  readonly #hashes = new Map<number, Hash>();
  readonly #hasReported = new Set<ReplicaId>();
  readonly #signers: ReturnType<typeof signersOf>;
  /** A proven lie stays on record. */
  readonly #lies = new Map<ReplicaId, string>();
  #disputedSince = new Map<ReplicaId, number>();
  #fork: ReportFinding | null = null;

  constructor(document: EpochDocument, convictions: Convictions, crypto: Crypto) {
    this.#signers = signersOf(document, crypto, new SeenSignatures(1_024));
    this.#convictions = convictions;
    this.document = document;
    this.head = document.start;
    this.#hashes.set(this.head.height, this.head.hash);
  }

  /**
   * Returns the credible reports of this epoch, and the findings. `now` is monotonic, and `ageMs` is the age of the
   * oldest report. `down` has the members whose hosts refuse connections.
   */
  checkHealth(
    all: ReadonlyMap<ReplicaId, SelfReport>,
    now: number,
    ageMs = 0,
    down: readonly ReplicaId[] = [],
  ): { reports: SelfReport[]; findings: ReportFinding[] } {
    const { epoch, members } = this.document;
    const current = [...all].filter(([, { explanation }]) => explanation.epoch === epoch);
    for (const [id, report] of current) {
      const { height } = this.head;
      this.#verifyReportedCertificate(id, report);
      if (this.head.height > height && this.#hasReported.has(id)) this.provenAt = now;
      this.#hasReported.add(id);
    }
    for (const [id, { explanation }] of current) this.#checkForProvenLie(id, explanation);

    const unrefuted = current.filter(([id]) => !this.#lies.has(id));
    const findings = this.#fork === null ? [] : [this.#fork];
    const addFinding = (code: FindingCode, id: ReplicaId, words: string) =>
      findings.push({ code, who: [members[id]!.name], words: `${members[id]!.name} ${words}` });
    for (const [id, lie] of this.#lies) addFinding('false-report', id, `lies about its state: it ${lie}`);

    // If an honest member is in a later epoch, the health checker is the one that is behind.
    const isLate =
      [...all.values()].filter((each) => each.explanation.epoch > epoch).length > quorumsOf(this.document).f;
    const before = this.#disputedSince;
    this.#disputedSince = new Map();
    const isDisputed = (id: ReplicaId) => now - ageMs - (this.#disputedSince.get(id) ?? now) >= DISPUTE_MS;
    for (const [id, { explanation }] of all) {
      const others = unrefuted.filter(([other]) => other !== id).map(([, report]) => report.explanation);
      const skipsComparison = this.#lies.has(id) || (isLate && explanation.epoch > epoch);
      const dispute = skipsComparison ? null : this.#findDisputedClaim(explanation, others);
      if (dispute === null) continue;
      this.#disputedSince.set(id, before.get(id) ?? now);
      if (isDisputed(id)) addFinding('disputed-report', id, `is contradicted by the others: it ${dispute}`);
    }

    const credible = unrefuted.filter(([id]) => !isDisputed(id)).map(([, report]) => report);
    const proven = this.#convictions.updateGuiltyMembers(members, all, now);
    const reports = credible.map((report) => this.#dropUnconfirmedClaims(report, credible, proven, down));
    return { reports, findings: [...findings, ...this.#listUnprovenAccusations(credible, proven)] };
  }

  /** Returns the accusations that no evidence proves: one finding for each group of accusers. */
  #listUnprovenAccusations(reports: readonly SelfReport[], proven: readonly ReplicaId[]): ReportFinding[] {
    const { members } = this.document;
    const groups = new Map<string, { readonly who: string[]; readonly accused: string[] }>();
    for (const { id, name } of members.filter((member) => !proven.includes(member.id))) {
      const who = reports.flatMap(({ explanation: its }) => (its.proven.includes(id) ? members[its.self]!.name : []));
      if (who.length > 0) groups.set(`${who}`, { who, accused: [...(groups.get(`${who}`)?.accused ?? []), name] });
    }

    return [...groups.values()].map(({ who, accused }) => {
      const accusers = `${who.length} of ${members.length} members (${who.join(', ')})`;
      const words = `${accusers} ${who.length === 1 ? 'accuses' : 'accuse'} ${accused.join(', ')} without evidence that could be verified`;
      return { code: 'accused', who, words };
    });
  }

  /**
   * Verifies the report's certificate and raises the proven head. Records a lie if the certificate is invalid, and a
   * fork if it contradicts another.
   */
  #verifyReportedCertificate(id: ReplicaId, report: SelfReport): void {
    if (report.certificate === null) return;
    const certificate = decodeCertificate(report.certificate);
    // Until the first block of an epoch, the newest certificate is from an earlier one.
    if (!('refused' in certificate) && certificate.epoch < this.document.epoch) return;

    const signers = this.#signers;
    if (
      'refused' in certificate ||
      !hasDecidingPhase(certificate, signers) ||
      verifyVotes(certificate, signers) !== null
    ) {
      this.#lies.set(id, 'sent a certificate that proves no block');
      return;
    }

    const { height, hash } = certificate;
    if (!equalBytes(this.#hashes.get(height) ?? hash, hash))
      this.#fork ??= {
        code: 'fork',
        who: [],
        words: `the chain has forked: two blocks are certified at height ${height}`,
      };

    this.#hashes.set(height, hash);
    if (this.#hashes.size > HASHES_MAX) this.#hashes.delete(this.#hashes.keys().next().value!);
    if (height > this.head.height) this.head = { height, hash };
  }

  /**
   * [CON-4] Records a lie if the report has the wrong members or quorum, or another block than the proven one. After a
   * fork, honest replicas have different blocks too.
   */
  #checkForProvenLie(id: ReplicaId, { self, peers, quorum, primary, height, hash }: Explanation): void {
    const { members } = this.document;
    const others = members.flatMap((member) => (member.id === id ? [] : member.id));
    const isMember = self === id && peers.map(({ replica }) => replica).join() === others.join();
    if (!isMember || primary >= members.length || quorum !== quorumsOf(this.document).quorum)
      this.#lies.set(id, 'reported members or a quorum that this epoch does not have');
    if (this.#fork === null && !equalBytes(this.#hashes.get(height) ?? hash, hash))
      this.#lies.set(id, `reported another block at height ${height} than the proven one`);
  }

  /**
   * [CON-5] Returns the claim that more than f others contradict, or null.
   * A lower epoch, height or view is never disputed.
   */
  #findDisputedClaim(claim: Explanation, others: readonly Explanation[]): string | null {
    const { epoch, self, height, view, primary, phase } = claim;
    const enoughMembersReport = (predicate: (other: Explanation) => boolean) =>
      others.filter(predicate).length > quorumsOf(this.document).f;
    if (epoch < this.document.epoch || !isByzantine(this.document.protocol)) return null;
    if (epoch > this.document.epoch)
      return enoughMembersReport(() => true) ? `reports epoch ${epoch} without a proof` : null;

    const sawLower = (field: 'height' | 'view') => (other: Explanation) =>
      other.peers.some((peer) => peer.replica === self && isPeerResponsive(other, peer) && peer[field] < claim[field]);
    const isAlone = others.length >= quorumsOf(this.document).quorum && others.every((other) => other.height < height);
    if (height > this.head.height && (isAlone || enoughMembersReport(sawLower('height'))))
      return `reports height ${height} without a proof`;

    if (isBetweenViews(claim) || phase === 'quarantine') return null;
    if (enoughMembersReport((other) => other.view === view && other.primary !== primary))
      return `reports another primary for view ${view}`;
    return enoughMembersReport((other) => other.view < view && sawLower('view')(other))
      ? `reports view ${view}, but tells its peers a lower one`
      : null;
  }

  /** [CON-5] Removes the claims about other members that may come from liars alone. */
  #dropUnconfirmedClaims(
    report: SelfReport,
    reports: readonly SelfReport[],
    proven: readonly ReplicaId[],
    down: readonly ReplicaId[],
  ): SelfReport {
    const all = reports.map((each) => each.explanation);
    const { oneHonest, f } = quorumsOf(this.document);
    const enoughMembersReport = (predicate: (other: Explanation) => boolean) =>
      all.filter(predicate).length >= oneHonest;
    const { self, disks, peers } = report.explanation;

    const isAway = (id: ReplicaId) => {
      if (all.some((other) => other.self === id)) return false;
      const misses = (other: Explanation) => !receivesFrom(other, id);
      return (
        !enoughMembersReport((other) => receivesFrom(other, id)) &&
        (enoughMembersReport(misses) || (down.includes(id) && all.some(misses)))
      );
    };

    // A member's statuses tell its peers whether its disk is low.
    const isDenied = enoughMembersReport((other) => receivesFrom(other, self) && !other.disks.low.includes(self));
    const low = [...new Set(disks.low)].filter(
      (id) => (id === self && !isDenied) || enoughMembersReport((other) => other.disks.low.includes(id)),
    );

    const explanation = {
      ...report.explanation,
      proven,
      disks: { low, lowMax: f },
      peers: peers.map((peer) => (isAway(peer.replica) ? { ...peer, connected: false } : peer)),
    };
    return { ...report, explanation };
  }
}
