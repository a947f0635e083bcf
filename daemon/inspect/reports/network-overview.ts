// Builds the parts of a network overview that do not depend on the health status: the members, the head, the mempool,
// warnings of future trouble, and waiting epoch changes. overview.ts calls it with the reports that the health checker
// found credible.
//
// A credible report may still hold false figures. So a figure about the whole network is the median of the reports, and
// a waiting change shows only the operators' signatures that are valid. A member's row shows its own report. If there
// is none, the row shows the median of what its peers see.

import { equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { isAuxiliary, isByzantine, quorumsOf } from '../../../protocol/base/modes.ts';
import { SeenSignatures, verifyCached } from '../../../protocol/base/signature-cache.ts';
import type { Member, ReplicaId } from '../../../protocol/base/types.ts';
import type { BlockHeader } from '../../../protocol/chain/block.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import { controlSigningBytes } from '../../../protocol/epoch/control.ts';
import { epochMismatch } from '../../../protocol/epoch/successor.ts';
import type { Explanation } from '../../../protocol/explanation.ts';
import {
  type Control,
  decodeControl,
  type EpochChain,
  type EpochDocument,
  signaturesNeeded,
} from '../../../protocol/verify/verify.ts';
import { withOnlyFieldsOf } from '../answer-fields.ts';
import { describeChange } from '../change.ts';
import { consensusToJson } from '../why/consensus.ts';
import { diagnose, isBetweenViews, isPeerResponsive } from '../why/diagnosis.ts';
import type { FailureMargin } from '../why/margin.ts';
import { median } from '../why/service.ts';
import { vocabularyOfEpoch } from '../why/vocabulary.ts';
import { createFormatter, replicaHeadline } from '../why/words.ts';
import type { ChangeUnderWay, FeedEntry, MemberStatus } from './feed.ts';
import type { FeedRing } from './feed-ring.ts';
import { runNetworkChecks } from './network-checks.ts';
import type { SelfReport } from './self-report.ts';

/** A waiting change appears in every overview, but its signatures are verified once. */
const verifiedSignatures = new SeenSignatures(512);

interface OverviewInput {
  readonly genesis: Genesis;
  readonly epochs: EpochChain;
  readonly document: EpochDocument;
  readonly ring: FeedRing;
  readonly reports: readonly SelfReport[];
  /** The explanation whose view is shown. */
  readonly lead: Explanation | null;
  readonly head: Pick<Explanation, 'height' | 'hash'>;
  readonly margin: FailureMargin;
  readonly problemOf: (name: string) => string | null;
  readonly faulty: readonly ReplicaId[];
}

export function buildOverviewFacts(input: OverviewInput) {
  const { genesis, document, reports, lead, head, margin } = input;
  const members = document.members.map((member) => memberStatusOf(member, input));
  // The middle figure cannot be a liar's, unless it lies between honest ones.
  const mempool = median(reports, ({ explanation }) => explanation.mempool.bundles);
  const state = median(reports, (each) => (each.state ? (each.state.certified ?? -1) : -2))?.state;
  const waitingMs = median(reports, (each) => each.state?.waitingMs ?? -1)?.state?.waitingMs ?? 0;
  const controls = new Map(reports.flatMap((report) => report.controls).map((bytes) => [toHex(bytes), bytes]));

  return {
    at: Date.now(),
    chain: {
      name: genesis.name,
      chainId: toHex(genesis.chainId),
      protocol: document.protocol,
      access: document.issuers ? 'permissioned' : 'open',
    } as const,
    quorum: quorumsOf(document).quorum,
    mayFail: margin.mayFail,
    members,
    epoch: document.epoch,
    view: lead?.view ?? 0,
    primary: lead === null || isBetweenViews(lead) ? null : (members[lead.primary]?.name ?? null),
    head: { height: head.height, hash: toHex(head.hash) },
    waiting: {
      bundles: mempool?.explanation.mempool.bundles ?? 0,
      oldestMs: median(reports, ({ oldestMs }) => oldestMs ?? -1)?.oldestMs ?? null,
    },
    state: state ? { certified: state.certified, waitingMs } : null,
    warnings: runNetworkChecks({ document, members, reports }),
    changes: [...controls.values()]
      .map((bytes) => decodeControl(native.sha256, bytes))
      .flatMap((control) => ('refused' in control ? [] : (summarizePendingChange('mempool', control, document) ?? [])))
      .filter(({ signed }) => signed.length > 0),
  };
}

export const blockFeedEntry = (header: BlockHeader, hash: string, { members }: EpochDocument): FeedEntry => ({
  type: 'block',
  at: Date.now(),
  height: header.height,
  hash,
  proposer: members[header.proposer]?.name ?? '',
  transactions: header.transactionCount,
});

export function viewFeedEntry(view: number, primary: string, document: EpochDocument): FeedEntry {
  const { period, numberOf } = vocabularyOfEpoch(document);
  return { type: 'view', at: Date.now(), view, primary, ...(period === 'term' && { term: numberOf(view) }) };
}

/** Returns null unless the change would end this epoch. Only valid signatures count. */
export function summarizePendingChange(
  from: ChangeUnderWay['from'],
  control: Control,
  document: EpochDocument,
): ChangeUnderWay | null {
  const { body, digest, signatures } = control;
  if (epochMismatch(document, control, null) !== null) return null;

  const message = controlSigningBytes(document.chainId, digest);
  const signed: string[] = [];
  const unsigned: string[] = [];
  for (const { name, operatorKey } of document.members) {
    if (operatorKey === undefined) continue;
    const signature = signatures.find((each) => equalBytes(each.operatorKey, operatorKey))?.signature;
    (signature && verifyCached(native, verifiedSignatures, operatorKey, message, signature) ? signed : unsigned).push(
      name,
    );
  }

  const { need } = signaturesNeeded(document);
  return { from, epoch: document.epoch + 1, words: body.changes.map(describeChange), signed, unsigned, need };
}

function memberStatusOf({ id, name, publicKey }: Member, input: OverviewInput): MemberStatus {
  const { epochs, document, ring, reports, head, margin, faulty } = input;
  const own = reports.find(({ explanation }) => explanation.self === id);
  const views = reports.flatMap(({ explanation }) =>
    explanation.peers
      .filter(({ replica, heardAt }) => replica === id && heardAt !== null)
      .map((peer) => ({
        ...peer,
        msAgo: explanation.at - (peer.heardAt ?? 0),
        answers: isPeerResponsive(explanation, peer),
      })),
  );

  const position = own?.explanation ?? median(views, ({ height }) => height);
  const votes = median(
    views.flatMap((view) => view.votes ?? []),
    ({ heard }) => heard,
  );

  const presence = own !== undefined || views.some((view) => view.answers) ? 'not-voting' : 'away';
  const first = epochs.documents.find(({ members }) =>
    members.some((each) => each.name === name && equalBytes(each.publicKey, publicKey)),
  );
  const stateUnlessFaulty = margin.voting.includes(id) ? 'voting' : presence;
  const behindMsAt = (height: number) => (height >= head.height ? 0 : ring.behindMs(height, Date.now()));
  const keepsLog = !isAuxiliary(document.protocol, document.members.length, id);
  const hasPosition = position !== undefined && keepsLog;

  return withOnlyFieldsOf<MemberStatus>()({
    name,
    publicKey: toHex(publicKey),
    keyEpoch: (first ?? document).epoch,
    state: faulty.includes(id) ? 'faulty' : stateUnlessFaulty,
    ...(own ? selfReportedStatus(own, document) : { words: null, own: null, hears: null }),
    problem: own ? null : input.problemOf(name),
    view: position?.view ?? null,
    height: position?.height ?? null,
    hash: own ? toHex(own.explanation.hash) : null,
    ...(!keepsLog && { isAuxiliary: true }),
    behindMs: hasPosition ? behindMsAt(position.height) : null,
    ...(!isByzantine(document.protocol) && {
      behindBlocks: hasPosition ? countMissingBlocks(position.height, own, reports) : null,
    }),
    heardMsAgo: own ? 0 : (median(views, ({ msAgo }) => msAgo)?.msAgo ?? null),
    votes: votes ? { heard: votes.heard, of: votes.of } : null,
    version: own?.version ?? null,
    clockOffMs: own?.explanation.clock?.offMs ?? null,
    diskLow: reports.some(({ explanation }) => explanation.disks.low.includes(id)),
    diskFreeBytes: own?.disk?.freeBytes ?? null,
  });
}

/** A member that has decided a block within this time may seem behind only because its report is older than others. */
const KEEPING_UP_MS = 1_000;

/** [WHY-29] Returns how many blocks a member lacks, or 0 if it keeps up. `own` is its report, if it gave one. */
function countMissingBlocks(height: number, own: SelfReport | undefined, reports: readonly SelfReport[]): number {
  // The member with the highest block may give no report.
  const heights = reports.flatMap(({ explanation }) => [explanation.height, explanation.highestSeen]);
  const missing = Math.max(height, ...heights) - height;
  if (own === undefined) return missing;

  const { phase, highestSeen, window, consensus } = own.explanation;
  const knowsOfGap = phase === 'catching-up' || highestSeen > height + window;
  // Release 0.5 does not report the time of its last decision.
  const standsStill = consensus === undefined ? !diagnose(own).ready : consensus.decidedMsAgo > KEEPING_UP_MS;
  return knowsOfGap || standsStill ? missing : 0;
}

function selfReportedStatus(report: SelfReport, { members, protocol }: EpochDocument) {
  const names = members.map(({ name }) => name);
  const { explanation, gaps = [], state, app: trouble } = report;
  const isWorking = (!trouble || trouble.stage === 'starting') && state?.differsAt === undefined;
  const { code, settled, proved = 0 } = state ?? {};
  const pauseReason = trouble?.pauseReason;
  const differs = state?.differsAt !== undefined || pauseReason === 'contradicts';
  const culprit = trouble?.failing?.transaction;
  const app = settled === undefined ? {} : { app: { code, settled, proved, differs, isWorking, pauseReason, culprit } };

  const { primary, phase, stable, mempool, peers, distance, consensus } = explanation;
  const diagnosis = diagnose(report);
  const formatter = createFormatter(explanation, names, protocol);
  return {
    words: replicaHeadline(diagnosis, explanation, formatter, report.service),
    own: {
      ready: diagnosis.ready,
      primary: formatter.nameOf(primary),
      phase,
      stable,
      mempool: mempool.bundles,
      gaps,
      lowest: report.lowest,
      sealingBacklog: report.sealingBacklog,
      diskDaysToFull: report.disk?.daysToFull ?? null,
      ...app,
      ...(consensus && { consensus: consensusToJson(consensus, names.length, formatter.nameOf) }),
    },
    hears: peers.filter((peer) => isPeerResponsive(explanation, peer)).map(({ replica }) => formatter.nameOf(replica)),
    ...(distance && {
      distance: {
        ...distance,
        tripsMs: [...distance.tripsMs],
        betterPrimary: names[distance.betterPrimary ?? -1] ?? null,
      },
    }),
  };
}
