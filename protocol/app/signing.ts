// Decides which states of the application a member signs. The functions are pure: hosting/ gives them a
// disk and a process, and lab/sim/trials/ledger.ts gives them faults.
//
// The problem: no verifier may accept two proofs that contradict each other. Two quorums share an honest member, so it
// is enough that each honest member signs only one history of states. Deterministic code alone does not ensure that.
// An operator may load other code, a state may be rebuilt, and a patch gives decided blocks another version.
//
// A member keeps a record of high-water marks, outside the state's folder:
//   certified   the highest state for which the member has seen the statements of a quorum
//   signed      the states above that one which the member has signed. Any of them may be certified without the
//               member's knowledge, even in a split, because a liar can sign both sides.
//
// Invariants:
//   - A member signs only states that descend from all its marks. A hash does not show descent, so the application
//     stops at the height of each mark, and goes on only if its hash is the mark's. Only a snapshot skips marks,
//     on the signatures of f+1 members. docs/applications/security.md names that limit.
//   - A signed mark ends only if a certified state of at least its height replaces it, or if an epoch revokes it.
//     In the first case the signed state is an ancestor of the certified one, or can never get a quorum.
//   - A key whose record may be incomplete is in doubt, and signs nothing. The doubt ends when the other members have
//     certified a state that is as high as any that the key can have signed.
//
// The reasons for this design:
//   - A member must not forget a signed state because f+1 others contradict it: a liar may have signed both sides. So a
//     split without a quorum needs the operators' patch, even if one side is plainly right.
//   - The record holds every signed state above the certified one. A patch may begin between two of them, and the
//     lower one must then still bind. The simulator finds contradicting proofs if a member keeps only its highest
//     state.
//   - A fresh read bounds the heights that a key in doubt can have signed. The member's own log does not, because the
//     application runs ahead of the log's writes. If too few others can sign, a new key helps, because proofs that need
//     the old key then no longer count. So no command has to offer an unsafe way on.
//   - If a snapshot needed a quorum, two of four members with damaged states and pruned logs would wait for each other.
//   - The same rules hold on a chain that names no application. There, changed code that replays the log reaches
//     another hash at a mark, and signs nothing.
// The price is that a statement at a new height waits for one synced write.
//
// Example: two members sign hash A at height 17, and two sign B. The first two get other code, rebuild their states,
// and reach B. They pause with `contradicts`, because a liar may have made A certified. The operators then order a
// patch from block 17. Its epoch revokes the statements about A, so the marks end, and all four sign again.

import { assert, unreachable } from '../base/assert.ts';
import { appVersionAt, DEFAULT_APP_VERSION, isSameApp, skippedTransactionsAt } from '../chain/app.ts';
import type { EpochDocument } from '../epoch/document.ts';
import { revokedFromHeight } from '../epoch/handover.ts';

/** If a member signs more states than this above its certified one, the highest ones share a mark. */
export const SIGNED_MARKS_MAX = 64;

/** All known epochs, from epoch 0 on. */
type Documents = readonly EpochDocument[];

/** A state, and the epoch of the statements about it. */
export interface HighWaterMark {
  readonly epoch: number;
  readonly height: number;
  readonly hash: string;
  /** Set on a signed mark if so many members sign other hashes that they could confirm a snapshot of theirs. */
  readonly isDisputed?: boolean | undefined;
}

export interface SignedMark extends HighWaterMark {
  /** The mark also stands for signed ancestors from this height on, whose hashes are not kept. */
  readonly lowest: number;
}

export interface SigningRecord<Proved extends HighWaterMark = HighWaterMark> {
  readonly certified: Proved | null;
  /** In the order of their heights. */
  readonly signed: readonly SignedMark[];
  /** Replica keys, in hex, that may have signed more than this record says. */
  readonly doubted: readonly string[];
}

export const EMPTY_RECORD: SigningRecord<never> = { certified: null, signed: [], doubted: [] };

/** Where a node's application stands. */
export interface ExecutedState {
  readonly height: number;
  /** The hashes that this run of the node has seen. An entry above `height` is left from before a crash. */
  readonly states: { get(height: number): { readonly hash: string } | undefined };
  /** The latest epoch that was known when the state's blocks were executed. Null for a snapshot of other members. */
  readonly noted: number | null;
  /** The highest mark at the start of this run. The hashes that earlier runs have signed below it may be forgotten. */
  readonly floor: number;
}

export type SigningInput<Proved extends HighWaterMark = HighWaterMark> =
  | { readonly type: 'sign'; readonly state: HighWaterMark; readonly key: string; readonly app: ExecutedState }
  /** The caller has verified the statements of a quorum. */
  | { readonly type: 'certified'; readonly state: Proved }
  /** [APP-7] The member differs from this height on. */
  | { readonly type: 'differs'; readonly height: number }
  /** The record was lost, or may be an older copy. */
  | { readonly type: 'doubt'; readonly key: string }
  /** A fresh read that began after the doubt has returned this height, so the doubted keys have signed no higher. */
  | { readonly type: 'fresh'; readonly height: number; readonly app: ExecutedState };

/**
 * [SIGN-1] Returns the record after the input, or null if the input is refused. If the input adds nothing, the result
 * is the same object. A statement may leave the node only when the record that its step has returned is durable.
 */
export function stepSigningRecord<Proved extends HighWaterMark>(
  record: SigningRecord<Proved>,
  input: SigningInput<Proved>,
  documents: Documents,
): SigningRecord<Proved> | null {
  const binding = withoutEndedMarks(record, documents);
  const certifiedHeight = binding.certified?.height ?? -1;

  switch (input.type) {
    case 'sign': {
      const { state, key, app } = input;
      if (record.doubted.includes(key) || !maySign(highWaterMarksOf(binding), state, app, documents)) return null;
      const isKnown = binding.signed.some(({ height, epoch }) => height === state.height && epoch === state.epoch);
      return isKnown || state.height <= certifiedHeight
        ? record
        : { ...binding, signed: withMark(binding.signed, state) };
    }
    case 'certified': {
      const { height, epoch } = input.state;
      // A state says nothing about those that were signed after a patch, or after a change of its signers' keys.
      if (highWaterMarksOf(binding).some((mark) => mark.epoch > epoch)) return null;
      if (height >= firstRevokedHeight(documents, epoch) || height < certifiedHeight) return null;

      if (height === binding.certified?.height && epoch === binding.certified.epoch) return record;
      return { ...binding, certified: input.state, signed: binding.signed.filter((mark) => mark.height > height) };
    }
    case 'differs': {
      const first = binding.signed.find(({ height }) => height >= input.height);
      if (first === undefined || first.isDisputed) return record;
      return {
        ...binding,
        signed: binding.signed.map((mark) => (mark === first ? { ...mark, isDisputed: true } : mark)),
      };
    }
    case 'doubt':
      return record.doubted.includes(input.key) ? record : { ...record, doubted: [...record.doubted, input.key] };
    case 'fresh': {
      // [SIGN-5] Each quorum that the doubted key was part of shares an honest member with the certifying quorum.
      const { certified } = binding;
      if (certified?.epoch !== documents.length - 1 || certified.height < input.height) return null;
      return stateHashAt(input.app, certified.height) === certified.hash ? { ...binding, doubted: [] } : null;
    }
    default:
      return unreachable(input);
  }
}

/** [APP-33] True if a statement about the state contradicts no mark. */
function maySign(
  marks: readonly HighWaterMark[],
  state: HighWaterMark,
  app: ExecutedState,
  documents: Documents,
): boolean {
  // The marks that a patch has ended would still bind a statement of an earlier epoch.
  if (state.epoch !== documents.length - 1 || marks.some(({ epoch }) => epoch > state.epoch)) return false;
  if ((app.noted ?? 0) > state.epoch) return false;
  if (state.height < app.floor || state.height > app.height) return false;
  if ((stateHashAt(app, state.height) ?? state.hash) !== state.hash) return false;

  const descendsFrom = (mark: HighWaterMark) => {
    const own = stateHashAt(app, mark.height);
    // If this run has no hash for a lower mark, the state has passed the mark in an earlier run.
    return own === undefined ? state.height > mark.height : own === mark.hash;
  };
  return statePauseReason(marks, app, documents) === undefined && marks.every(descendsFrom);
}

/** Returns the signed marks with one for this state. The lowest stay apart, since a patch begins among those. */
function withMark(signed: readonly SignedMark[], { epoch, height, hash }: HighWaterMark): SignedMark[] {
  const same = signed.find((mark) => mark.height === height);
  assert(same === undefined || same.hash === hash, 'a member signs one hash for a height');
  assert(signed.length <= SIGNED_MARKS_MAX, 'the signed marks are bounded');

  const marks = [...signed.filter((mark) => mark !== same), { lowest: height, ...same, epoch, height, hash }];
  marks.sort((a, b) => a.height - b.height);

  const shared = marks.splice(Math.min(marks.length, SIGNED_MARKS_MAX) - 1);
  const highest = shared.at(-1);
  assert(highest?.epoch === epoch, 'no state of an earlier epoch lies above one of a later epoch');
  return [...marks, { ...shared[0], ...highest, lowest: Math.min(...shared.map(({ lowest }) => lowest)) }];
}

/** True if a recovery has dropped the state's block. */
export const isDroppedByRecovery = (
  { epoch, height }: HighWaterMark,
  { documents }: { readonly documents: Documents },
) => height > (documents[epoch + 1]?.start.height ?? height);

/** [SIGN-2] Returns the record without the marks that later epochs have ended. */
export function withoutEndedMarks<Proved extends HighWaterMark>(
  record: SigningRecord<Proved>,
  documents: Documents,
): SigningRecord<Proved> {
  const certified = record.certified && isDroppedByRecovery(record.certified, { documents }) ? null : record.certified;
  const uncertified = (certified?.height ?? -1) + 1;
  const isBinding = (mark: SignedMark) =>
    !isDroppedByRecovery(mark, { documents }) &&
    Math.max(mark.lowest, uncertified) < firstRevokedHeight(documents, mark.epoch);
  return { ...record, certified, signed: record.signed.filter(isBinding) };
}

export const highWaterMarksOf = ({ certified, signed }: SigningRecord): readonly HighWaterMark[] =>
  certified === null ? signed : [certified, ...signed];

/**
 * [APP-32] [APP-33] Returns why the state may be neither continued, signed nor queried. Undefined if it is fine.
 *   patch         A patch changes a block at or below a mark that still binds. The node does not follow that patch.
 *   overtaken     The state contains a block that a patch has changed since. The state must be rebuilt.
 *   contradicts   The state is at the height of a mark, and has another hash. Or it is a snapshot that has skipped a
 *                 disputed mark, and so may come from the other side of a split.
 */
export function statePauseReason(marks: readonly HighWaterMark[], app: ExecutedState, documents: Documents) {
  if (marks.some((mark) => mark.height >= firstChangedHeight(documents, mark.epoch))) return 'patch';
  if (app.height >= firstOutdatedHeight(app, documents)) return 'overtaken';
  if (app.noted === null && marks.some((mark) => mark.isDisputed && mark.height < app.height)) return 'contradicts';

  const own = stateHashAt(app, app.height);
  const contradicts = own !== undefined && marks.some((mark) => mark.height === app.height && mark.hash !== own);
  return contradicts ? 'contradicts' : undefined;
}

/**
 * True if the state allows the block at this height. The blocks below that one may still be in the application.
 * `marks` must include those of the durable record, because a crash brings them back, and they then count as passed.
 */
export function mayExecuteBlock(
  marks: readonly HighWaterMark[],
  app: ExecutedState,
  documents: Documents,
  height: number,
) {
  if (statePauseReason(marks, app, documents) !== undefined || height > firstOutdatedHeight(app, documents))
    return false;
  // If the state passed a mark before the comparison, nobody could make that comparison after a crash.
  return !marks.some((mark) => mark.height === height - 1 && mark.height > app.height);
}

/** Returns the first block that has changed since the state was made. A snapshot is of the epoch after its block. */
const firstOutdatedHeight = ({ noted, height }: ExecutedState, documents: Documents): number =>
  firstChangedHeight(documents, noted ?? documents.findLastIndex(({ start }) => start.height <= height));

const stateHashAt = (app: ExecutedState, height: number) =>
  height <= app.height ? app.states.get(height)?.hash : undefined;

/**
 * [PRF-4] Returns the first height from which later epochs revoke the statements of this one, or Infinity.
 * A recovery revokes more for a verifier, but a member stays bound to the blocks that the recovery has kept.
 */
function firstRevokedHeight(documents: Documents, epoch: number): number {
  const heights = documents.slice(epoch + 1).map((next, index) => {
    const ended = documents[epoch + index]!; // the epoch before `next`
    return revokedFromHeight(ended, { next, height: next.start.height, isRecovery: false });
  });
  return Math.min(...heights);
}

/** Returns the first block to which the epochs after this one give another version, settings or skips, or Infinity. */
function firstChangedHeight(documents: Documents, epoch: number): number {
  const named = documents[epoch]?.app;
  // The usual case, which the search below would make slow on a chain with many epochs.
  if (documents.slice(epoch + 1).every(({ app, skips }) => !skips && (app === undefined || isSameApp(named, app))))
    return Number.POSITIVE_INFINITY;

  const earlier = documents.slice(0, epoch + 1);
  const changes = documents.flatMap(({ app, skips = [] }) => [...skips, ...(app === undefined ? [] : [app])]);
  const heights = [...new Set(changes.map(({ from }) => from))].filter((height) => {
    if (skippedTransactionsAt(earlier, height).join() !== skippedTransactionsAt(documents, height).join()) return true;
    const then = appVersionAt(earlier, height) ?? DEFAULT_APP_VERSION;
    const now = appVersionAt(documents, height) ?? DEFAULT_APP_VERSION;
    return then.version !== now.version || then.settings !== now.settings;
  });
  return Math.min(...heights);
}
