// When may a node execute the next block, and when may it sign a state? This file answers both questions (ADR 33).
//
// The problem: an honest member must never sign two different states for one height, or two quorums could certify
// different balances. Deterministic code alone does not prevent that. An operator may load other code, a state may be
// deleted and rebuilt, and the operators may sign a repair. A repair is an epoch change (reconfiguration) that gives
// another application version, or other settings, to blocks that are already decided.
//
// The answers rest on two durable records:
//   - The high-water marks (certified.ts): the highest state that this node has seen certified, and the highest that
//     it has signed. They are stored outside the state's folder, so they survive a rebuild of the state.
//   - The epoch note, inside the state's folder: the latest epoch that was known when the blocks were executed.
//     With this note the node can tell whether a later repair has changed a block that the state already contains.
//
// The application pauses for one of five reasons. The first three concern the state, and the last two the code.
//   repair        A repair changes a block at or below a high-water mark. The node does not follow that repair.
//   overtaken     The state contains a block that a repair has changed since. The state must be rebuilt.
//   contradicts   The state is at the height of a high-water mark, and has another hash.
//   version       The loaded code lacks the version of the next block.
//   code          The operators have not signed the loaded code.
//
// A block may be executed (`mayExecute`) if all of these are true:
//   1. The node knows the epoch that follows from the block, because the block may carry a repair of itself.
//   2. There is no reason to pause.
//   3. No repair since the epoch note has changed an earlier block. Earlier blocks may still be in the application.
//   4. If the previous block is at a high-water mark, that block has returned, so that its hash has been compared.
//      Otherwise the state could pass the mark, and after a crash nobody could make the comparison.
//   5. The epoch note on disk names the latest known epoch. `mayExecute` first writes the note if necessary.
//
// A state may be signed (`maySign`) if all of these are true:
//   1. The application has reached the state, and the state gives no reason to pause.
//   2. The state is not below the marks that the node found at its start. An earlier run may have signed any of those
//      heights, and its hashes are forgotten.
//   3. No epoch after the statement's epoch has changed a block up to the state's height.
//   4. The state descends from each mark. If this run remembers its hash at the mark's height, that hash is the mark's.
//      If this run has no hash for that height, the state is above the mark.
//
// Example: a node has signed hash A at height 100. Its operator deletes the state, and installs code with a bug.
// The node executes from block 1 again, and signs nothing on the way, because these states are below the mark.
// Block 100 now gives hash B. The application pauses there with `contradicts`, and B is never signed.

import type { StateAtHeight } from '../../client/ledger/state-statement.ts';
import type { AppCode, PauseReason } from '../../inspect/why/diagnosis.ts';
import { appAt, UNNAMED } from '../../protocol/chain/app.ts';
import type { Block } from '../../protocol/chain/block.ts';
import { controlIn, type EpochChain } from '../../protocol/verify/epoch-chain.ts';
import type { HighWaterMarks } from './certified.ts';
import type { Executor } from './executor.ts';
import type { AppHost, Slot } from './host.ts';

/**
 * The latest epoch that was known when the state's blocks were executed.
 * A state without this note has a quorum's signatures.
 */
const NOTE = 'synod-epoch';

/** Returns the epoch in the state's note, or null if the state has no note. */
export async function readEpochNote(host: Parts['host']): Promise<number | null> {
  const note = await host.readNote(NOTE);
  return note && Number(/^\d{1,15}/.exec(Buffer.from(note).toString()));
}

export const writeEpochNote = (host: Parts['host'], epoch: number, slot?: Slot) =>
  host.writeNote(NOTE, Buffer.from(`${epoch}\n`), slot);

type Documents = EpochChain['documents'];

/**
 * [APP-31] Returns why this code must not execute the block at this height, or undefined if it may.
 * The code must have the block's version. If the chain names an application, the code must also be one of these three:
 * the latest signed code, the block's own, or a newer version that is installed ahead of its switch.
 */
export function codePause(
  { name, versions, hash }: AppCode,
  documents: Documents,
  height: number,
): PauseReason | undefined {
  const due = appAt(documents, height);
  const latest = documents.at(-1)?.app;
  if (!versions.includes((due ?? UNNAMED).version)) return 'version';
  if (latest === undefined || hash === latest.code || hash === due?.code) return undefined;
  return name === latest.name && Math.max(...versions) > latest.version ? undefined : 'code';
}

/**
 * Returns the first block to which the epochs after this one have given another version or other settings. Infinity if
 * there is none.
 */
function firstChanged(documents: Documents, epoch: number): number {
  const earlier = documents.slice(0, epoch + 1);
  const heights = [...new Set(documents.flatMap(({ app }) => app?.from ?? []))].filter((height) => {
    const then = appAt(earlier, height) ?? UNNAMED;
    const now = appAt(documents, height) ?? UNNAMED;
    return then.version !== now.version || then.settings !== now.settings;
  });
  return Math.min(...heights);
}

interface Parts {
  readonly host: Pick<AppHost, 'readNote' | 'writeNote'>;
  readonly epochs: Pick<EpochChain, 'documents' | 'last'>;
  readonly highWaterMarks: Pick<HighWaterMarks, 'all' | 'floor'>;
  readonly executor: () => Pick<Executor, 'height' | 'states'>;
  /** For `synod dev`. */
  readonly isAnyCode: boolean;
}

export class AppPauses {
  /** The code of the last process that has opened. */
  code: AppCode | undefined;
  readonly #parts: Parts;
  /** The epoch in the state's note. Null if the state has none. */
  #noted: number | null = null;
  /** A cache for `#changedSince`, which is valid while `last` is the latest epoch. */
  #changed = { last: 0, since: new Map<number, number>() };

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  /** Reads the state's note. Call this after each start of the application, before the first block. */
  async opened({ code }: { readonly code: AppCode }): Promise<void> {
    this.#noted = await readEpochNote(this.#parts.host);
    this.code = code;
  }

  /** Why the application does not execute its next block. Undefined if nothing stops it. */
  get pauseReason(): PauseReason | undefined {
    return this.statePause ?? this.#codePause(this.#parts.executor().height + 1);
  }

  /** [APP-32] [APP-33] Why the present state may be neither continued, signed nor queried. Undefined if it is fine. */
  get statePause(): PauseReason | undefined {
    const { all } = this.#parts.highWaterMarks;
    const { height, states } = this.#parts.executor();
    if (all.some((mark) => mark.height >= this.#changedSince(mark.epoch))) return 'repair';
    if (height >= this.#changedSince(this.#noted)) return 'overtaken';
    const own = states.get(height);
    return all.some((mark) => mark.height === own?.height && mark.hash !== own.hash) ? 'contradicts' : undefined;
  }

  /** True if the block may be sent to the application now. The blocks below this one may still be under way. */
  async mayExecute({ header: { height, epoch }, bundles }: Block): Promise<boolean> {
    const { host, epochs, highWaterMarks, executor } = this.#parts;
    const known = epochs.last.epoch;
    // [APP-29] A block's own control transaction may be a repair that applies to it.
    const nextEpoch = controlIn(bundles) === null ? epoch : epoch + 1;
    if (known < nextEpoch) return false;
    if (this.statePause ?? this.#codePause(height)) return false;
    if (height > this.#changedSince(this.#noted)) return false;
    // Pause at a height that was already signed or certified, until the hash has been compared with the stored one.
    const previous = height - 1;
    if (executor().height < previous && highWaterMarks.all.some((mark) => mark.height === previous)) return false;
    if (this.#noted === known) return true;
    await writeEpochNote(host, known);
    this.#noted = known;
    // If another epoch has arrived during the write, the checks above are out of date.
    return known === epochs.last.epoch;
  }

  /** [APP-33] True if a statement of this epoch about the state contradicts nothing. */
  maySign(state: StateAtHeight, epoch: number): boolean {
    const { highWaterMarks, executor } = this.#parts;
    const { height, states } = executor();
    const isInRange =
      state.height >= highWaterMarks.floor && state.height <= height && state.height < this.#changedSince(epoch);
    const descends = (mark: Omit<StateAtHeight, 'time'>) => {
      const own = mark.height <= height ? states.get(mark.height) : undefined;
      return own === undefined ? state.height > mark.height : own.hash === mark.hash;
    };
    return isInRange && this.statePause === undefined && highWaterMarks.all.every(descends);
  }

  #codePause(height: number): PauseReason | undefined {
    const pauseReason = this.code && codePause(this.code, this.#parts.epochs.documents, height);
    return pauseReason === 'code' && this.#parts.isAnyCode ? undefined : pauseReason;
  }

  /** Returns `firstChanged` for this epoch. Null stands for the latest epoch, after which nothing has changed. */
  #changedSince(epoch: number | null): number {
    const { documents, last } = this.#parts.epochs;
    if (this.#changed.last !== last.epoch) this.#changed = { last: last.epoch, since: new Map() };
    const { since } = this.#changed;
    const from = epoch ?? last.epoch;
    if (!since.has(from)) since.set(from, firstChanged(documents, from));
    return since.get(from)!; // set above
  }
}
