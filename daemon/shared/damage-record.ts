// The one record of what is damaged at a node. A start, a read, the scrubber and the commands all write to it,
// and the diagnosis, the metrics and the commands all read it. daemon/inspect/why/damage.ts lists the parts.
//
// The record lies on the disk that it accuses, so a state is the name of a file in the folder `damage`:
//
//   no file ──recordDamage──▶ PART ──recordHealed──▶ PART.healed ──recordDamage──▶ PART
//
// The file's content only describes the affected data. So damage to that content changes no state, and a command can
// add a part while the node runs, without a lock. If the disk takes no write, the node still knows the damage.

import { statSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { errorMessageOf } from '../../storage/errors.ts';
import { makeDirectory, writeFileAtomically } from '../../storage/files.ts';
import { readStoredFileSync } from '../../storage/stored-file.ts';
import { DAMAGE_TEXT_MAX, type Damage, type DamagePart, damagePartNames, remedyFor } from '../inspect/why/damage.ts';
import type { Logger } from '../ports.ts';

const UNREADABLE = 'its description cannot be read';

const toPrintableAscii = (text: string): string => text.slice(0, DAMAGE_TEXT_MAX).replace(/[^ -~]/g, '?');

/** [DMG-17] Never throws, because the file's name alone is the state. No later check would find a rollback again. */
function readDescription(path: string): string {
  try {
    const { bytes, unreadableSectors } = readStoredFileSync(path);
    return unreadableSectors === 0 ? toPrintableAscii(String(bytes)) : UNREADABLE;
  } catch {
    return UNREADABLE;
  }
}

export class DamageRecord {
  readonly #folder: string;
  readonly #logger: Pick<Logger, 'error' | 'warn'> | undefined;
  readonly #damageByPart = new Map<DamagePart, Damage>();
  /** Resolves when the files show all changes so far. */
  #lastWrite: Promise<void> = Promise.resolve();

  constructor(dataDir: string, logger?: Pick<Logger, 'error' | 'warn'>) {
    this.#folder = join(dataDir, 'damage');
    this.#logger = logger;
    for (const part of damagePartNames) {
      const stored = this.#readDamageFile(part, false) ?? this.#readDamageFile(part, true);
      if (stored !== undefined) this.#damageByPart.set(part, stored);
    }
  }

  /** The parts that are damaged or were, the most urgent first. */
  get all(): Damage[] {
    return damagePartNames.flatMap((part) => this.#damageByPart.get(part) ?? []);
  }

  /** True from `recordDamage` until `recordHealed`, across restarts. */
  has(part: DamagePart): boolean {
    return this.#damageByPart.get(part)?.isHealed === false;
  }

  /** Records damage, unless the part is already recorded. Resolves when the record is durable, and never rejects. */
  recordDamage(part: DamagePart, what: string): Promise<void> {
    return this.has(part) ? this.#lastWrite : this.#recordFinding(part, what);
  }

  /** Records that the part is whole again. Does nothing if the part is not recorded as damaged. Never rejects. */
  recordHealed(part: DamagePart): Promise<void> {
    const damage = this.#damageByPart.get(part);
    if (damage === undefined || damage.isHealed) return this.#lastWrite;
    this.#logger?.warn({ code: 'healed', part, what: damage.what }, 'the damage is healed');
    return this.#persistDamage({ ...damage, at: Date.now(), isHealed: true });
  }

  /**
   * Records the result of a check of the whole part: the affected data, or null if the part is whole.
   * A new finding replaces the old one, so that the advice never names a file that is already repaired.
   */
  recordCheckResult(part: DamagePart, what: string | null): Promise<void> {
    if (what === null) return this.recordHealed(part);
    const isKnown = this.has(part) && this.#damageByPart.get(part)?.what === toPrintableAscii(what);
    return isKnown ? this.#lastWrite : this.#recordFinding(part, what);
  }

  /** Takes up the damage that a command has recorded since this process last looked. */
  reload(): void {
    for (const part of damagePartNames) {
      const stored = this.#readDamageFile(part, false);
      if (stored !== undefined && stored.at > (this.#damageByPart.get(part)?.at ?? 0))
        void this.recordDamage(part, stored.what);
    }
  }

  #recordFinding(part: DamagePart, what: string): Promise<void> {
    this.#logger?.error({ code: 'damaged', part, what, remedy: remedyFor(part) }, 'damage was found');
    return this.#persistDamage({ part, what: toPrintableAscii(what), at: Date.now(), isHealed: false });
  }

  #pathOf(part: DamagePart, isHealed: boolean): string {
    return join(this.#folder, isHealed ? `${part}.healed` : part);
  }

  #readDamageFile(part: DamagePart, isHealed: boolean): Damage | undefined {
    const path = this.#pathOf(part, isHealed);
    try {
      const at = statSync(path, { throwIfNoEntry: false })?.mtime.getTime();
      return at === undefined ? undefined : { part, what: readDescription(path), at, isHealed };
    } catch {
      return undefined; // the next check finds the damage again
    }
  }

  #persistDamage(damage: Damage): Promise<void> {
    const { part, what, at, isHealed } = damage;
    this.#damageByPart.set(part, damage);
    const writeDamageFile = async () => {
      await makeDirectory(this.#folder);
      await rm(this.#pathOf(part, !isHealed), { force: true });
      await writeFileAtomically(this.#pathOf(part, isHealed), Buffer.from(what), new Date(at));
    };
    this.#lastWrite = this.#lastWrite
      .then(writeDamageFile)
      .catch((error) =>
        this.#logger?.error({ part, error: errorMessageOf(error) }, 'the record of damage cannot be written'),
      );
    return this.#lastWrite;
  }
}
