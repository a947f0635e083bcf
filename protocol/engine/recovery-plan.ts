// Chooses the base of a recovery: the block at which the operators end a stuck epoch. Also names the blocks that would
// be lost. `synod recover draft` and the simulator both call `planRecovery`.
//
// The candidates are ordered as in a PBFT view change: the latest certificate comes first, by view and then by height.
// A block that may have been decided is never replaced in a later view, so the latest certificate's chain contains it.
// In crash-fault mode only decided blocks have certificates, all in view 0, so the highest decided block comes first.
//
// A certificate proves that a block existed, and not that anybody can get there. A log that has taken a checkpoint has
// a head without the blocks below it. So a candidate becomes the base only if it is reachable: somebody holds a state,
// and the logs hold every block from that state to the candidate.
//   - A log that has decided a block above the candidate supplies nothing, because its node must give that log up.
//   - A checkpoint has no state of an application. On a chain with an application, only an application's state counts.
//     But a main that runs none gives up no block for that, because any one file can claim an application.
// If no block of the latest epoch is reachable, the plan ends an earlier epoch, and leaves the later ones out.
//
// Example: under Cheap Paxos, a main has blocks 1 to 3, and the auxiliary has only the checkpoint at block 14. Without
// an application the base is block 14, and blocks 4 to 14 are lost. With an application the base is block 3.

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { Certificate } from '../base/certificate.ts';
import { isAuxiliaryAt, isByzantine, mainMembers, quorumsOf } from '../base/modes.ts';
import { blockHash } from '../chain/block.ts';
import { type Extent, type Gap, gapsWithout, lowestContiguousHeight } from '../chain/gaps.ts';
import type { EpochDocument } from '../epoch/document.ts';
import { type EpochChain, signersOf } from '../verify/epoch-chain.ts';
import { decodeEpochProof } from '../verify/epoch-proof.ts';
import { verifyCertificate } from '../verify/verify-certificate.ts';
import { encodeWithGapEnd, type RecoveryState, verifyRecoveryState } from './recovery-state.ts';

/** A certificate and its block's header, which is null if the node's log does not lead to the block. */
export interface CertificateWithHeader {
  readonly certificate: Certificate;
  readonly header: Bytes | null;
}

/** The decided blocks of a log. It has those from `from` to its head `to` without a gap. */
export interface LogExtent {
  readonly from: number;
  readonly to: number;
  /** Only if the log has gaps: its lowest block, and those gaps. */
  readonly lowest?: number | undefined;
  readonly gaps?: readonly Gap[] | undefined;
}

/** The things that a stopped node says about itself. Nobody can verify them, except `state`. */
export interface NodeMemory {
  readonly member: string;
  /** The latest epoch that the node knows. */
  readonly epoch: number;
  /** True if the member knows its votes in `epoch`, and signs no more. False for an observer, or a lost sign-state. */
  readonly isFrozen: boolean;
  /** [REC-46] The last epoch in which the frozen key can have voted. Default: `epoch`. */
  readonly enteredEpoch?: number | undefined;
  readonly log: LogExtent;
  readonly hasApp: boolean;
  /** Only if the log has gaps: a height that the application is known to have reached. */
  readonly appHeight?: number | undefined;
  /** The newest stable checkpoint of a log that lacks old blocks (recovery-state.ts). */
  readonly state: Bytes | null;
}

/** The content of one file. */
export interface RecoveryEvidence {
  readonly file: string;
  readonly found: readonly CertificateWithHeader[];
  /** Absent for a receipt or a chain file. */
  readonly memory?: NodeMemory;
}

export interface RecoveryBase {
  readonly certificate: Certificate;
  readonly header: Bytes;
}

/** A certified block that the recovered chain does not have. */
export interface LostCertificate {
  readonly file: string;
  readonly height: number;
  readonly hash: string;
}

export interface RecoveryPlan {
  /** The epoch that the recovery ends. */
  readonly epoch: EpochDocument;
  readonly base: RecoveryBase;
  /** [REC-45] The decided blocks that no usable log holds, below and above the base. Pruned ones are not among them. */
  readonly lostBlocks: readonly Gap[];
  /** The blocks that no usable log holds, and that some log has pruned. */
  readonly prunedBlocks: readonly Gap[];
  /** Certified blocks above or beside the base. */
  readonly lost: readonly LostCertificate[];
  /** Files with invalid certificates. */
  readonly refused: readonly { readonly file: string; readonly code: string }[];
  /** Members that remember what they have signed, and sign nothing more in this epoch. */
  readonly frozen: readonly string[];
  /** If this many members are frozen, one of them knows of each decision, and the others cannot form a quorum. */
  readonly frozenMin: number;
  /** [REC-46] Keys that may have voted in an epoch that is left out. The next epoch must not list them. */
  readonly spentKeys: readonly { readonly member: string; readonly epoch: number; readonly publicKey: Bytes }[];
  /** [REC-33] The checkpoint for the recovery's file. */
  readonly state: Bytes | null;
  /** Nodes that are not members, and whose blocks the members need. */
  readonly sources: readonly string[];
  /** A node whose backup brings another one to the base. Null if there is only a checkpoint. */
  readonly supplier: string | null;
  /** The mains whose next block is in no log. They need `state`, or else the supplier's backup. */
  readonly cutOff: readonly string[];
  readonly hasApp: boolean;
  /** True if no application can reach any block. The base is then chosen as on a chain without an application. */
  readonly lacksAppState: boolean;
}

/** The things from which the members could get to a candidate. */
export interface Supply {
  /** The blocks up to the candidate that no usable log holds. */
  readonly missing: readonly Gap[];
  /** The heights, up to the candidate's, at which somebody holds a state. */
  readonly states: readonly number[];
}

/** [REC-44] True if no block is missing above some state. */
export const canReachBase = ({ missing, states }: Supply): boolean =>
  states.some((height) => height >= lastHeightOf(missing));

/**
 * [REC-21] [REC-44] Plans a recovery at the latest certified block that is reachable.
 * @param canReach only the simulator replaces this rule, to show that it notices
 */
export function planRecovery(
  epochs: EpochChain,
  evidence: readonly RecoveryEvidence[],
  crypto: Crypto,
  canReach: (supply: Supply) => boolean = canReachBase,
): RecoveryPlan | { readonly base: null; readonly lost: readonly LostCertificate[] } {
  const hasApp = evidence.some(({ memory }) => memory?.hasApp);
  const planners = epochs.documents.toReversed().map((epoch) => new EpochPlanner(epochs, epoch, evidence, crypto));

  const planLatest = (needsApp: boolean): RecoveryPlan | null => {
    for (const [index, planner] of planners.entries()) {
      const base = planner.chooseBase(needsApp, canReach);
      if (base === undefined) continue;

      const plan = planner.planAt(base, planners.slice(0, index), needsApp);
      return { ...plan, hasApp, lacksAppState: hasApp && !needsApp };
    }
    return null;
  };

  const plain = planLatest(false);
  const forApp = hasApp ? planLatest(true) : null;
  const plan = forApp === null || (plain !== null && costsMainWithoutApp(forApp, plain, evidence)) ? plain : forApp;
  return plan ?? { base: null, lost: planners.flatMap((planner) => planner.listAllCertified()).map(toLostCertificate) };
}

/** [REC-44] True if a main that runs no application keeps its log under `plain`, and would lose it under `forApp`. */
function costsMainWithoutApp(forApp: RecoveryPlan, plain: RecoveryPlan, evidence: readonly RecoveryEvidence[]) {
  const mains = mainMembers(plain.epoch).map(({ name }) => name);
  return evidence
    .flatMap(({ memory }) => (memory?.hasApp === false && mains.includes(memory.member) ? memory.log.to : []))
    .some((head) => forApp.base.certificate.height < head && head <= plain.base.certificate.height);
}

export function extentOfLog(log: Extent & { readonly head: number }): LogExtent {
  const top = { from: lowestContiguousHeight(log), to: log.head };
  return log.gaps.length === 0 ? top : { ...top, lowest: log.lowest, gaps: log.gaps };
}

/** Returns the block that began this epoch, from the epoch's proof. Null for the first epoch. */
export function startBlockOfEpoch({ proofs }: EpochChain, epoch: number, { sha256 }: Crypto): RecoveryBase | null {
  const proof = decodeEpochProof(sha256, proofs[epoch - 1] ?? new Uint8Array(0));
  return 'refused' in proof ? null : { certificate: proof.certificate, header: proof.headerBytes };
}

type FoundCertificate = CertificateWithHeader & { readonly file: string };
type NodeEvidence = RecoveryEvidence & { readonly memory: NodeMemory };

/** Plans the end of one epoch. */
class EpochPlanner {
  readonly #epochs: EpochChain;
  readonly #epoch: EpochDocument;
  readonly #crypto: Crypto;
  /** The nodes whose logs no earlier end of an epoch rules out. */
  readonly #nodes: readonly NodeEvidence[];
  readonly #memories: readonly NodeMemory[];
  /** The valid certificates of this epoch, the latest first. */
  readonly #certified: FoundCertificate[] = [];
  readonly #refused: { file: string; code: string }[] = [];
  #states: readonly RecoveryState[] | undefined;

  constructor(epochs: EpochChain, epoch: EpochDocument, evidence: readonly RecoveryEvidence[], crypto: Crypto) {
    this.#epochs = epochs;
    this.#epoch = epoch;
    this.#crypto = crypto;

    const isAbandoned = ({ certificate, header }: CertificateWithHeader) =>
      header !== null &&
      certificate.phase !== 'prepare' &&
      certificate.epoch < epoch.epoch &&
      epochs.rulesOutBlock(certificate);
    const nodes = evidence.filter((each): each is NodeEvidence => each.memory !== undefined);
    this.#memories = nodes.map(({ memory }) => memory);
    this.#nodes = nodes.filter(({ found }) => !found.some(isAbandoned));

    for (const { file, found } of evidence)
      for (const each of found) if (each.certificate.epoch === epoch.epoch) this.#verifyAndKeep({ ...each, file });
    this.#certified.sort((a, b) => compareByViewAndHeight(b.certificate, a.certificate));
  }

  #verifyAndKeep(found: FoundCertificate): void {
    const { file, certificate } = found;
    const problem = verifyCertificate(certificate, signersOf(this.#epoch, this.#crypto));
    if (problem !== null) this.#refused.push({ file, code: problem.refused });
    else this.#certified.push(this.#isHeaderOf(found, certificate) ? found : { ...found, header: null });
  }

  #isHeaderOf({ header }: CertificateWithHeader, { hash }: Certificate): boolean {
    return header !== null && equalBytes(blockHash(this.#crypto.sha256, header), hash);
  }

  /** [REC-31] Returns the certified blocks of this epoch, the latest first, and then the block that began it. */
  listAllCertified(): FoundCertificate[] {
    const { epoch } = this.#epoch;
    const start = startBlockOfEpoch(this.#epochs, epoch, this.#crypto);
    return start === null ? this.#certified : [...this.#certified, { ...start, file: `the proof of epoch ${epoch}` }];
  }

  chooseBase(needsApp: boolean, canReach: (supply: Supply) => boolean): RecoveryBase | undefined {
    return this.listAllCertified()
      .flatMap(({ certificate, header }) => (header === null ? [] : { certificate, header }))
      .find(({ certificate }) => canReach(this.#supplyOf(certificate, this.#usableFor(certificate), needsApp)));
  }

  /** Returns the nodes that can keep their logs at this base. */
  #usableFor({ height }: Certificate): NodeEvidence[] {
    return this.#nodes.filter(({ memory }) => memory.log.to <= height);
  }

  #supplyOf(base: Certificate, nodes: readonly NodeEvidence[], needsApp: boolean): Supply {
    const missing = nodes
      .flatMap((node) => this.#blocksOf(node, base))
      .reduce(gapsWithout, [{ from: 1, to: base.height }] as readonly Gap[]);

    // An auxiliary runs no application, and its log cannot be copied to a main (REC-29).
    const mains = nodes.map(({ memory }) => memory).filter((memory) => !this.#isAuxiliary(memory));
    const states = needsApp
      ? mains.filter(({ hasApp }) => hasApp).map(({ log, appHeight = 0 }) => Math.max(prunedHeightOf(log), appHeight))
      : [...mains.map(({ log }) => log.to), ...this.#statesUpTo(base).map(({ certificate }) => certificate.height)];
    return { missing, states: [0, ...states] };
  }

  /** Returns the node's decided blocks, and those that it has accepted on the way to the base. */
  #blocksOf({ memory: { log }, found }: NodeEvidence, base: Certificate): Gap[] {
    const { from, to, lowest = from, gaps = [] } = log;
    const last = found.some((each) => this.#isHeaderOf(each, base)) ? base.height : to;
    return gaps.reduce(gapsWithout, [{ from: lowest, to: last }] as readonly Gap[]).filter(hasHeights);
  }

  #isAuxiliary({ member, log }: NodeMemory): boolean {
    return isAuxiliaryAt(this.#epochs.documents, member, log.to);
  }

  /** Returns the certified checkpoints at or below the base, the highest first. */
  #statesUpTo(base: Certificate): RecoveryState[] {
    this.#states ??= this.#memories
      .flatMap(({ state }) => verifyRecoveryState(state, this.#epochs, this.#epoch.epoch, this.#crypto) ?? [])
      .sort((a, b) => b.certificate.height - a.certificate.height);
    return this.#states.filter(
      ({ certificate }) => certificate.height < base.height || equalBytes(certificate.hash, base.hash),
    );
  }

  /** @param leftOut the planners of the later epochs */
  planAt(base: RecoveryBase, leftOut: readonly EpochPlanner[], needsApp: boolean) {
    const { n, quorum } = quorumsOf(this.#epoch);
    return {
      epoch: this.#epoch,
      base,
      ...this.#listLosses(base.certificate, leftOut),
      ...this.#planCatchUp(base.certificate, needsApp),
      ...this.#listFrozenKeys(),
      refused: [...leftOut, this].flatMap((planner) => planner.#refused),
      // [REC-37] In crash-fault mode, a member that has accepted a value may never learn that the value was decided.
      frozenMin: isByzantine(this.#epoch.protocol) ? n - quorum + 1 : n,
    };
  }

  /** [REC-45] The head of a log shows that blocks were decided, even if that log holds none of them. */
  #listLosses(base: Certificate, leftOut: readonly EpochPlanner[]) {
    const isLater = (certificate: Certificate) =>
      base.epoch < certificate.epoch ||
      compareByViewAndHeight(certificate, base) > 0 ||
      (certificate.phase !== 'prepare' && certificate.height > base.height);
    const lost = [
      ...leftOut.flatMap((planner) => planner.listAllCertified()),
      ...this.#certified.filter(({ certificate }) => isLater(certificate)),
    ].filter(({ certificate }) => !equalBytes(certificate.hash, base.hash));

    const highest = Math.max(
      ...lost.flatMap(({ certificate }) => (certificate.phase === 'prepare' ? [] : certificate.height)),
      ...leftOut.map((planner) => planner.#epoch.start.height),
      ...this.#nodes.map(({ memory }) => memory.log.to),
    );
    const above = [{ from: base.height + 1, to: highest }].filter(hasHeights);

    const usable = this.#usableFor(base);
    const { missing } = this.#supplyOf(base, usable, false);
    const pruned = Math.max(
      0,
      ...usable.map(({ memory }) => (this.#isAuxiliary(memory) ? 0 : prunedHeightOf(memory.log))),
    );
    return {
      lost: lost.map(toLostCertificate),
      lostBlocks: [...gapsWithout(missing, { from: 1, to: pruned }), ...above],
      prunedBlocks: gapsWithout(missing, { from: pruned + 1, to: base.height }),
    };
  }

  /** [REC-33] Returns how the members that are behind get to the base. */
  #planCatchUp(base: Certificate, needsApp: boolean) {
    const usable = this.#usableFor(base);
    const members = usable.filter(({ memory }) => this.#epoch.members.some(({ name }) => name === memory.member));
    const ofMembers = this.#supplyOf(base, members, needsApp);

    const fillsGap = (node: NodeEvidence) =>
      this.#blocksOf(node, base).some(({ from, to }) =>
        ofMembers.missing.some((gap) => gap.from <= to && from <= gap.to),
      );
    const sources = canReachBase(ofMembers) ? [] : usable.filter(fillsGap);
    const serving = [...members, ...sources];
    const gapEnd = lastHeightOf(this.#supplyOf(base, serving, needsApp).missing);

    const near = usable.filter(({ memory }) => memory.log.to >= gapEnd).map(({ memory }) => memory);
    const isCutOff = (name: string) => gapEnd > 0 && !near.some(({ member }) => member === name);
    const supplier = near.filter((memory) => !this.#isAuxiliary(memory)).sort((a, b) => b.log.to - a.log.to)[0];

    // A peer says itself that a block is pruned. Under PBFT it says so of every block that it lacks.
    const isPruned = serving.some(({ memory }) => !this.#isAuxiliary(memory) && prunedHeightOf(memory.log) >= gapEnd);
    const isSilent = !isPruned && !isByzantine(this.#epoch.protocol);
    const state = this.#statesUpTo(base).find(({ certificate }) => certificate.height >= gapEnd);
    return {
      state: state === undefined ? null : encodeWithGapEnd(state, isSilent ? gapEnd : 0),
      sources: sources.map(({ memory }) => memory.member),
      supplier: supplier?.member ?? null,
      cutOff: mainMembers(this.#epoch).flatMap(({ name }) => (isCutOff(name) ? name : [])),
    };
  }

  /** [REC-20] [REC-46] A key that is frozen in a later epoch never votes in this one either. */
  #listFrozenKeys() {
    const keys = this.#memories.flatMap(({ member, epoch, isFrozen, enteredEpoch = epoch }) => {
      const listed = this.#epochs.documents[epoch]?.members.find(({ name }) => name === member);
      const counts = isFrozen && listed !== undefined && epoch >= this.#epoch.epoch;
      return counts ? { member, epoch: enteredEpoch, publicKey: listed.publicKey } : [];
    });

    const frozen = this.#epoch.members.filter((member) =>
      keys.some((key) => equalBytes(key.publicKey, member.publicKey)),
    );
    return { frozen: frozen.map(({ name }) => name), spentKeys: keys.filter(({ epoch }) => epoch > this.#epoch.epoch) };
  }
}

/**
 * Returns the height up to which a log has pruned its blocks. Its application has executed them all (APP-2).
 * A log without a block has skipped them instead.
 */
function prunedHeightOf({ from, to, lowest = from, gaps = [] }: LogExtent): number {
  if (gaps[0] !== undefined) return Math.min(lowest, gaps[0].from) - 1;
  return from <= to ? from - 1 : 0;
}

const hasHeights = ({ from, to }: Gap): boolean => from <= to;
const lastHeightOf = (gaps: readonly Gap[]): number => gaps.at(-1)?.to ?? 0;
const compareByViewAndHeight = (a: Certificate, b: Certificate): number => a.view - b.view || a.height - b.height;

const toLostCertificate = ({ file, certificate: { height, hash } }: FoundCertificate): LostCertificate => ({
  file,
  height,
  hash: toHex(hash),
});
