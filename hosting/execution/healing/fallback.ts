// The fallback: a node's own certified snapshot with its outcomes, from which its pruned log continues.
//
// The problem: a peer can supply a state only if that peer's whole state is sound. If each member has one flipped bit,
// and all logs are pruned, nobody has a source. With the fallback, each node can build its state again alone.
//
// The fallback has the form of a backup's snapshot (saved-state.ts). It is renewed when it is in the older half
// of the log. It pins no block and gives way to a short disk, so a node may lack one for a while.
//
// Example: the log has the blocks 4,000 to 5,000, and the fallback is at height 4,700. An entry is damaged.
// The node restores the fallback, and executes 300 blocks. At height 5,201 it writes a new fallback.

import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { StateAtHeight, StateStatement } from '../../../client/app-forms.ts';
import {
  appVersionAt,
  canExecuteVersion,
  DEFAULT_APP_VERSION,
  skippedTransactionsAt,
} from '../../../protocol/chain/app.ts';
import { lowestContiguousHeight } from '../../../protocol/chain/gaps.ts';
import { errorMessageOf } from '../../../storage/errors.ts';
import { createDraftFolder, finishPendingMoves, listFolderContent, replaceWithDraft } from '../../../storage/files.ts';
import type { AppProcess } from '../../process/app-process.ts';
import type { StartOptions } from '../../process/host.ts';
import type { AppParts, ExecutionProgress } from '../app-parts.ts';
import { isCertified } from '../certified.ts';
import {
  checkSavedState,
  outcomeBatchReader,
  readUsableSavedState,
  restoreSavedState,
  type SavedState,
  writeSavedState,
} from '../saved-state.ts';
import { downloadSnapshot, type SnapshotOffers } from '../snapshots.ts';

/** The pause after a renewal, as a multiple of the time that it took. */
const COOLDOWN_FACTOR = 10;

export const FALLBACK_DAMAGE = 'the fallback snapshot';
export const fallbackFolder = (dataDir: string): string => join(dataDir, 'app-fallback');

interface Parts extends Pick<AppParts, 'host' | 'config' | 'replica' | 'epochs' | 'damage' | 'logger'> {
  isDiskShort(): Promise<boolean>;
  snapshotOffersFor(app: AppProcess): SnapshotOffers;
  certify(state: StateAtHeight): Promise<StateStatement[] | null>;
}

export class FallbackSnapshot {
  readonly #parts: Parts;
  readonly #folder: string;
  /** The last change of the folder. The first one completes what a crash has interrupted. */
  #lastChange: Promise<unknown>;
  #cooldownUntil = 0;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.#folder = fallbackFolder(parts.config.dataDir);
    this.#lastChange = finishPendingMoves(this.#folder).catch(() => undefined);
  }

  /** Returns the fallback's description. Null if there is none, or the log does not continue from it. */
  async readIfUsable(from: number = lowestContiguousHeight(this.#parts.replica.log)): Promise<SavedState | null> {
    await this.#lastChange;
    const saved = readUsableSavedState(this.#folder, this.#parts.epochs);
    return saved !== null && saved.height + 1 >= from ? saved : null;
  }

  /**
   * Restores the fallback into the draft, and calls `adoptCheckedDraft`. Returns false if there is no sound fallback.
   */
  async restore(options: StartOptions, adoptCheckedDraft: () => Promise<void>): Promise<boolean> {
    const { host, epochs, logger } = this.#parts;
    const saved = await this.readIfUsable();
    if (saved === null || !isCertified(saved, epochs)) return false;

    // An operator who has set a state aside after a patch must not get the same state again.
    const appConfigKey = (documents: typeof epochs.documents) =>
      JSON.stringify([appVersionAt(documents, saved.height), skippedTransactionsAt(documents, saved.height)]);
    if (appConfigKey(epochs.documents.slice(0, saved.epoch + 1)) !== appConfigKey(epochs.documents)) return false;

    try {
      await host.clearDraft();
      await restoreSavedState(host, 'draft', options, this.#folder, saved);
      await adoptCheckedDraft();
      logger.info({ height: saved.height }, 'the application was restored from its fallback');
      return true;
    } catch (error) {
      logger.warn({ error: errorMessageOf(error) }, 'the fallback is not restored');
      return false;
    }
  }

  /** Writes a new fallback if one is due, and deletes one that is of no use. */
  async maybeRenew(app: AppProcess, { height, states }: ExecutionProgress): Promise<void> {
    const { isDiskShort, replica, epochs, snapshotOffersFor, certify } = this.#parts;
    const began = performance.now();
    if (!app.has.healing || !app.has.snapshots || began < this.#cooldownUntil) return;

    const from = lowestContiguousHeight(replica.log);
    const canReplay =
      from <= 1 && canExecuteVersion(app.code, (appVersionAt(epochs.documents, 1) ?? DEFAULT_APP_VERSION).version);
    const old = await this.readIfUsable(replica.log.lowest);
    // An unusable fallback may be damaged, so check its files before they are deleted.
    if (old === null) for await (const _ of this.scrub());
    if (old === null || canReplay) await this.#deleteSnapshot();

    const isRecentEnough = (old?.height ?? 0) >= Math.floor((from + height) / 2);
    if (canReplay || isRecentEnough || (await isDiskShort())) return;

    const offers = snapshotOffersFor(app);
    const offer = await offers.findOrTakeSnapshot(height, 'fallback');
    const state = offer && offer.height > (old?.height ?? from - 2) && states.get(offer.height);
    const statements = state && (await certify(state));
    if (!offer || !state || !statements) return;

    const chunks = downloadSnapshot((_, at, part = 0) => offers.readSnapshotPart(at, part, 'fallback'), offer);
    const draft = await createDraftFolder(this.#folder);
    try {
      const saved = { ...offer, ...state, epoch: statements[0]!.epoch, statements };
      await writeSavedState(draft, saved, chunks, outcomeBatchReader(app), async () => {
        if (await isDiskShort()) throw new Error('the disk has no room for a fallback');
      });
      await this.#runExclusive(() => replaceWithDraft(this.#folder, draft));
    } finally {
      this.#cooldownUntil = began + COOLDOWN_FACTOR * (performance.now() - began);
      await rm(draft, { recursive: true, force: true });
    }
  }

  /** Checks the files. If they are damaged, records that and deletes them, so that `maybeRenew` writes them again. */
  async *scrub(): AsyncGenerator<void> {
    const change = this.#lastChange;
    await change;
    if (listFolderContent(this.#folder).length === 0) return;

    const isIntact = yield* checkSavedState(this.#folder);
    const wasReplacedMeanwhile = change !== this.#lastChange;
    if (isIntact || wasReplacedMeanwhile) return;

    await this.#parts.damage.recordDamage('state', FALLBACK_DAMAGE);
    await this.#deleteSnapshot();
  }

  /** Adopts an empty draft, because a crash in a plain deletion would look like damage. */
  async #deleteSnapshot(): Promise<void> {
    if (listFolderContent(this.#folder).length > 0)
      await this.#runExclusive(async () => replaceWithDraft(this.#folder, await createDraftFolder(this.#folder)));
  }

  #runExclusive(work: () => Promise<void>): Promise<void> {
    const done = this.#lastChange.then(work);
    this.#lastChange = done.catch(() => undefined);
    return done;
  }
}
