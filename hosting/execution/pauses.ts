// Says when a node may execute the next block. The application pauses for one of five reasons.
// Three concern the state, and come from protocol/app/signing.ts. Two concern the code:
//   version       The loaded code lacks the version of the next block, or cannot keep ids for ever as that block demands.
//   code          The operators have not signed the loaded code.
//
// This file also keeps the epoch note, inside the state's folder: the latest epoch that was known when the blocks were
// executed. With this note the node can tell whether a later patch has changed a block that the state contains.
//
// A block may be executed (`tryPrepareToExecute`) if all of these are true:
//   1. The node knows the epoch that follows from the block, because the block may carry a patch of itself.
//   2. Both the state and the code allow the block.
//   3. The epoch note on disk names the latest known epoch. `tryPrepareToExecute` first writes the note if necessary.

import type { AppCode, PauseReason } from '../../daemon/inspect/why/schema.ts';
import { type ExecutedState, mayExecuteBlock, statePauseReason } from '../../protocol/app/signing.ts';
import { appVersionAt, canExecuteVersion, DEFAULT_APP_VERSION, splitNamedVersion } from '../../protocol/chain/app.ts';
import type { Block } from '../../protocol/chain/block.ts';
import { controlIn, type EpochChain } from '../../protocol/verify/epoch-chain.ts';
import type { AppHost, Slot } from '../process/host.ts';
import type { ExecutionProgress } from './app-parts.ts';
import type { HighWaterMarks } from './certified.ts';

/**
 * The latest epoch that was known when the state's blocks were executed.
 * A state without this note is new, or a snapshot of other members.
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
export function codePauseReason(code: AppCode, documents: Documents, height: number): PauseReason | undefined {
  const { name, versions, hash } = code;
  const due = appVersionAt(documents, height);
  const latest = documents.at(-1)?.app;
  if (!canExecuteVersion(code, (due ?? DEFAULT_APP_VERSION).version)) return 'version';
  if (latest === undefined || hash === latest.code || hash === due?.code) return undefined;
  return name === latest.name && Math.max(...versions) > splitNamedVersion(latest.version).version ? undefined : 'code';
}

interface Parts {
  readonly host: Pick<AppHost, 'readNote' | 'writeNote'>;
  readonly epochs: Pick<EpochChain, 'documents' | 'last'>;
  readonly highWaterMarks: Pick<HighWaterMarks, 'all' | 'durable' | 'floor'>;
  readonly executor: () => ExecutionProgress;
  /** For `synod dev`. */
  readonly isAnyCode: boolean;
}

export class AppPauses {
  /** The code of the last process that has opened. */
  code: AppCode | undefined;
  readonly #parts: Parts;
  /** The epoch in the state's note. Null if the state has none. */
  #notedEpoch: number | null = null;

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  /** Reads the state's note. Call this after each start of the application, before the first block. */
  async onAppOpened({ code }: { readonly code: AppCode }): Promise<void> {
    this.#notedEpoch = await readEpochNote(this.#parts.host);
    this.code = code;
  }

  /** Why the application does not execute its next block. Undefined if nothing stops it. */
  get pauseReason(): PauseReason | undefined {
    return this.statePause ?? this.#codePauseReasonAt(this.#parts.executor().height + 1);
  }

  /** [APP-32] [APP-33] Why the present state may be neither continued, signed nor queried. Undefined if it is fine. */
  get statePause(): PauseReason | undefined {
    return statePauseReason(this.#parts.highWaterMarks.all, this.execution, this.#parts.epochs.documents);
  }

  get execution(): ExecutedState {
    const { height, states } = this.#parts.executor();
    return { height, states, noted: this.#notedEpoch, floor: this.#parts.highWaterMarks.floor };
  }

  /** True if the block may be sent to the application now. The blocks below this one may still be under way. */
  async tryPrepareToExecute({ header: { height, epoch }, bundles }: Block): Promise<boolean> {
    const { host, epochs, highWaterMarks } = this.#parts;
    const known = epochs.last.epoch;
    // [APP-29] A block's own control transaction may be a patch that applies to it.
    const nextEpoch = controlIn(bundles) === null ? epoch : epoch + 1;
    if (known < nextEpoch) return false;

    if (this.#codePauseReasonAt(height) !== undefined) return false;
    const marks = [...highWaterMarks.all, ...highWaterMarks.durable];
    if (!mayExecuteBlock(marks, this.execution, epochs.documents, height)) return false;

    if (this.#notedEpoch === known) return true;
    await writeEpochNote(host, known);
    this.#notedEpoch = known;
    // If another epoch has arrived during the write, the checks above are out of date.
    return known === epochs.last.epoch;
  }

  #codePauseReasonAt(height: number): PauseReason | undefined {
    const pauseReason = this.code && codePauseReason(this.code, this.#parts.epochs.documents, height);
    return pauseReason === 'code' && this.#parts.isAnyCode ? undefined : pauseReason;
  }
}
