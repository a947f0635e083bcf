// [APP-33] The high-water marks of a node's application: the states from which all its later states must descend.
//
// There are two. `certified` is the highest state for which this node has seen the statements of a quorum.
// `signed` is the highest state above it that this node has signed, and which a quorum may have signed too.
// pauses.ts uses the marks to prevent a second, different signature for a height, as the vote guard does for votes.
//
// The file lies outside the state's folder, so it outlives every rebuild of the state. It is replaced atomically,
// and callers await the write before a statement leaves the node. A mark only rises, with two exceptions: a recovery
// may drop the mark's block, and agreement.ts forgets a signed state that can get no quorum.

import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import { confirming, parseAs, statementSchema, stateSchema } from '../../client/ledger/state-statement.ts';
import { native } from '../../crypto/native.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { writeWhole } from '../../storage/files.ts';

export const CERTIFIED_FILE = 'app-certified.json';

const highWaterMarkSchema = stateSchema.omit({ time: true }).extend({ epoch: z.int().min(0) });
export const certifiedSchema = highWaterMarkSchema.extend({ statements: z.array(statementSchema).max(128) });
const fileSchema = z.object({ certified: certifiedSchema.nullable(), signed: highWaterMarkSchema.nullable() });

export type HighWaterMark = z.output<typeof highWaterMarkSchema>;
/** A state with the statements of a quorum of `epoch`. */
export type Certified = z.output<typeof certifiedSchema>;
type Content = z.output<typeof fileSchema>;

/** Returns null if the file is damaged. */
function read(dataDir: string): Content | null {
  const path = join(dataDir, CERTIFIED_FILE);
  return existsSync(path) ? parseAs(fileSchema, readFileSync(path, 'utf8')) : { certified: null, signed: null };
}

export const readCertified = (dataDir: string): Certified | null => read(dataDir)?.certified ?? null;

/** True if the statements are valid, and those of a quorum. */
export function isCertified(state: Certified, { documents }: Pick<EpochChain, 'documents'>): boolean {
  const document = documents[state.epoch];
  if (document === undefined) return false;
  const time = state.statements[0]?.time ?? 0;
  return confirming(native, document, { ...state, time }, state.statements).length >= quorumsOf(document).quorum;
}

/** True if a recovery has dropped the state's block. */
export const isDropped = ({ epoch, height }: HighWaterMark, { documents }: Pick<EpochChain, 'documents'>): boolean =>
  height > (documents[epoch + 1]?.start.height ?? height);

/** The highest state that this node knows to be certified, and the highest above it that this node has signed. */
export class HighWaterMarks {
  readonly isDamaged: boolean;
  readonly #path: string;
  readonly #epochs: Pick<EpochChain, 'documents'>;
  readonly #atStart: Content;
  #content: Content;
  /** The write that holds `#content`. Null if none has been asked for, or it has failed. */
  #write: Promise<void> | null = Promise.resolve();
  #isWaiting = false;

  constructor(dataDir: string, epochs: Pick<EpochChain, 'documents'>) {
    const content = read(dataDir);
    this.isDamaged = content === null;
    this.#path = join(dataDir, CERTIFIED_FILE);
    this.#epochs = epochs;
    this.#content = this.#atStart = content ?? { certified: null, signed: null };
  }

  get certified(): Certified | null {
    return this.#kept(this.#content.certified);
  }

  /** A quorum may have signed this state too, without this node's knowledge. */
  get signed(): HighWaterMark | null {
    const signed = this.#kept(this.#content.signed);
    return signed !== null && signed.height > (this.certified?.height ?? -1) ? signed : null;
  }

  get all(): HighWaterMark[] {
    return [this.certified, this.signed].filter((highWaterMark) => highWaterMark !== null);
  }

  /** An earlier run of this node may have signed any state below this height, and its hashes are forgotten. */
  get floor(): number {
    return Math.max(...Object.values(this.#atStart).map((highWaterMark) => this.#kept(highWaterMark)?.height ?? 0));
  }

  /** Like the two methods below, resolves when the file is durable. */
  noteCertified(certified: Certified): Promise<void> {
    return this.#store(certified.height > (this.certified?.height ?? -1) ? { certified } : null);
  }

  noteSigned({ height, blockHash, hash, epoch }: HighWaterMark): Promise<void> {
    const isHighest = this.all.every((highWaterMark) => highWaterMark.height < height);
    return this.#store(isHighest ? { signed: { height, blockHash, hash, epoch } } : null);
  }

  forgetSigned(): Promise<void> {
    return this.#store(this.signed && { signed: null });
  }

  #kept<Kept extends HighWaterMark>(highWaterMark: Kept | null): Kept | null {
    return highWaterMark && isDropped(highWaterMark, this.#epochs) ? null : highWaterMark;
  }

  /** All changes that arrive during one write share the next. */
  #store(change: Partial<Content> | null): Promise<void> {
    this.#content = { ...this.#content, ...change };
    if (this.#write !== null && (change === null || this.#isWaiting)) return this.#write;
    const run = async () => {
      this.#isWaiting = false;
      await writeWhole(this.#path, Buffer.from(JSON.stringify(this.#content))).catch((error) => {
        if (this.#write === write) this.#write = null;
        throw error;
      });
    };
    this.#isWaiting = true;
    const write: Promise<void> = (this.#write ?? Promise.resolve()).then(run, run);
    this.#write = write;
    return write;
  }
}
