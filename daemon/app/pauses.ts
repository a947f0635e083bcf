// Decides whether the application may execute its next block, and whether a state may be signed (ADR 33).

import type { StateAtHeight } from '../../client/ledger/state-statement.ts';
import type { AppCode, PauseReason } from '../../inspect/why/diagnosis.ts';
import { appAt, UNNAMED } from '../../protocol/chain/app.ts';
import type { Block } from '../../protocol/chain/block.ts';
import { controlIn, type EpochChain } from '../../protocol/verify/epoch-chain.ts';
import type { HighWaterMarks } from './certified.ts';
import type { Executor } from './executor.ts';
import type { AppHost, Slot } from './host.ts';

/** The latest epoch that was known when the state's blocks were executed. A state without this note has a quorum's signatures. */
const NOTE = 'synod-epoch';

export async function readEpochNote(host: Parts['host']): Promise<number | null> {
  const note = await host.readNote(NOTE);
  return note && Number(/^\d{1,15}/.exec(Buffer.from(note).toString()));
}

export const writeEpochNote = (host: Parts['host'], epoch: number, slot?: Slot) =>
  host.writeNote(NOTE, Buffer.from(`${epoch}\n`), slot);

type Documents = EpochChain['documents'];

/** [APP-31] Returns what keeps this code from executing the block. */
export function codePause(
  { name, versions, hash }: AppCode,
  documents: Documents,
  height: number,
): PauseReason | undefined {
  const [due, latest] = [appAt(documents, height), documents.at(-1)?.app];
  if (!versions.includes((due ?? UNNAMED).version)) return 'version';
  if (latest === undefined || hash === latest.code || hash === due?.code) return undefined;
  return name === latest.name && Math.max(...versions) > latest.version ? undefined : 'code';
}

/** Returns the first block to which the epochs after this one have given another version or other settings. */
function firstChanged(documents: Documents, epoch: number): number {
  const earlier = documents.slice(0, epoch + 1);
  const heights = [...new Set(documents.flatMap(({ app }) => app?.from ?? []))].filter((height) => {
    const [then, now] = [appAt(earlier, height) ?? UNNAMED, appAt(documents, height) ?? UNNAMED];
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
  /** Of the last process that has opened. */
  code: AppCode | undefined;
  readonly #parts: Parts;
  #noted: number | null = null;
  #changed = { last: 0, since: new Map<number, number>() };

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  async opened({ code }: { readonly code: AppCode }): Promise<void> {
    this.#noted = await readEpochNote(this.#parts.host);
    this.code = code;
  }

  /** Why the application does not go on. */
  get pauseReason(): PauseReason | undefined {
    return this.statePause ?? this.#codePause(this.#parts.executor().height + 1);
  }

  /** [APP-32] [APP-33] Why the present state is of no use. */
  get statePause(): PauseReason | undefined {
    const { all } = this.#parts.highWaterMarks;
    const { height, states } = this.#parts.executor();
    if (all.some((highWaterMark) => highWaterMark.height >= this.#changedSince(highWaterMark.epoch))) return 'repair';
    if (height >= this.#changedSince(this.#noted)) return 'overtaken';
    const own = states.get(height);
    return all.some((highWaterMark) => highWaterMark.height === own?.height && highWaterMark.hash !== own.hash)
      ? 'contradicts'
      : undefined;
  }

  /** The blocks below this one may still be under way. */
  async mayExecute({ header: { height, epoch }, bundles }: Block): Promise<boolean> {
    const { host, epochs, highWaterMarks, executor } = this.#parts;
    const known = epochs.last.epoch;
    // [APP-29] A block's own control transaction may be a repair that applies to it.
    if (known < epoch + Number(controlIn(bundles) !== null)) return false;
    if (this.statePause ?? this.#codePause(height)) return false;
    if (height > this.#changedSince(this.#noted)) return false;
    // The state stays at a high-water mark until it is compared, so no crash can skip that.
    if (
      executor().height < height - 1 &&
      highWaterMarks.all.some((highWaterMark) => highWaterMark.height === height - 1)
    )
      return false;
    if (this.#noted === known) return true;
    await writeEpochNote(host, known);
    this.#noted = known;
    return known === epochs.last.epoch;
  }

  /** [APP-33] True if a statement of this epoch about the state contradicts nothing. */
  maySign(state: StateAtHeight, epoch: number): boolean {
    const { highWaterMarks, executor } = this.#parts;
    const { height, states } = executor();
    const isInRange =
      state.height >= highWaterMarks.floor && state.height <= height && state.height < this.#changedSince(epoch);
    const descends = (highWaterMark: StateAtHeight) => {
      const own = highWaterMark.height <= height ? states.get(highWaterMark.height) : undefined;
      return own === undefined ? state.height > highWaterMark.height : own.hash === highWaterMark.hash;
    };
    return isInRange && this.statePause === undefined && highWaterMarks.all.every(descends);
  }

  #codePause(height: number): PauseReason | undefined {
    const pauseReason = this.code && codePause(this.code, this.#parts.epochs.documents, height);
    return pauseReason === 'code' && this.#parts.isAnyCode ? undefined : pauseReason;
  }

  #changedSince(epoch: number | null): number {
    const { documents, last } = this.#parts.epochs;
    if (this.#changed.last !== last.epoch) this.#changed = { last: last.epoch, since: new Map() };
    const { since } = this.#changed;
    const from = epoch ?? last.epoch;
    if (!since.has(from)) since.set(from, firstChanged(documents, from));
    return since.get(from)!; // set above
  }
}
