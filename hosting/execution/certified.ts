// [APP-33] The record of signed states on disk. protocol/app/signing.ts explains the record, and makes every change.
//
// The file lies outside the state's folder, so it outlives every rebuild of the state. It is replaced atomically, and
// callers await `flush` before a statement leaves the node.
//
// [SIGN-4] The file has a checksum, and an empty second file says that the first one must exist. So a node can tell a
// damaged or deleted record from that of a new node. If the node still has the record in memory, it writes the file
// again. Otherwise the record is lost: the node signs no state, and leaves the file alone for `synod node repair`.

import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import { statementSchema, stateSchema } from '../../client/app-forms.ts';
import { tryParseJsonAs } from '../../client/json.ts';
import { filterValidStatements } from '../../client/ledger/state-statement.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { DamageRecord } from '../../daemon/shared/damage-record.ts';
import {
  EMPTY_RECORD,
  type HighWaterMark,
  highWaterMarksOf,
  type SigningInput,
  type SigningRecord,
  stepSigningRecord,
  withoutEndedMarks,
} from '../../protocol/app/signing.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { writeFileAtomically } from '../../storage/files.ts';

export const CERTIFIED_FILE = 'app-certified.json';
export const WITNESS_FILE = 'app-record-exists';

const highWaterMarkSchema = z
  .object(stateSchema.shape)
  .omit({ time: true })
  .extend({ epoch: z.int().min(0) });
export const certifiedSchema = highWaterMarkSchema.extend({ statements: z.array(statementSchema).max(128) });
const fileSchema = z.object({
  certified: certifiedSchema.nullable(),
  signed: z.array(
    highWaterMarkSchema
      .omit({ blockHash: true })
      .extend({ lowest: z.int().min(0), isDisputed: z.boolean().optional() }),
  ),
  doubted: z.array(z.string()),
});

/** A state with the statements of a quorum of `epoch`. */
export type Certified = z.output<typeof certifiedSchema>;
type Content = SigningRecord<Certified>;

/** Returns the file's text for the JSON of a record without its first brace. The checksum covers exactly that text. */
const withChecksum = (fields: string): string => `{"sha256":"${toHex(native.sha256(Buffer.from(fields)))}",${fields}`;

/** Returns the record and its text, or what is wrong with the file. A new node has an empty record and no text. */
function readSigningRecord(dataDir: string): { content: Content; text?: string; problem?: string } {
  const path = join(dataDir, CERTIFIED_FILE);
  const isNewNode = !existsSync(path) && !existsSync(join(dataDir, WITNESS_FILE));
  if (isNewNode) return { content: EMPTY_RECORD };

  try {
    const text = readFileSync(path, 'utf8');
    const hasValidChecksum = text === withChecksum(text.slice(text.indexOf(',') + 1));
    const content = hasValidChecksum ? tryParseJsonAs(fileSchema, text) : null;
    return content === null ? { content: EMPTY_RECORD, problem: `${CERTIFIED_FILE}: checksum` } : { content, text };
  } catch (error) {
    return {
      content: EMPTY_RECORD,
      problem: `${CERTIFIED_FILE}: ${existsSync(path) ? errorMessageOf(error) : 'missing'}`,
    };
  }
}

export const readCertifiedState = (dataDir: string): Certified | null => readSigningRecord(dataDir).content.certified;

/** Returns what is wrong with a node's record, or undefined. */
export const findSigningRecordProblem = (dataDir: string): string | undefined => readSigningRecord(dataDir).problem;

export const readDoubtedKeys = (dataDir: string): readonly string[] => readSigningRecord(dataDir).content.doubted;

/** Resolves to the file's text when the record is durable. */
export async function writeSigningRecord(dataDir: string, content: Content): Promise<string> {
  const text = withChecksum(JSON.stringify(content).slice(1));
  await writeFileAtomically(join(dataDir, CERTIFIED_FILE), Buffer.from(text));
  return text;
}

/** True if the statements are valid, and those of a quorum. */
export function isCertified(state: Certified, { documents }: Pick<EpochChain, 'documents'>): boolean {
  const document = documents[state.epoch];
  if (document === undefined) return false;
  const time = state.statements[0]?.time ?? 0;
  return (
    filterValidStatements(native, document, { ...state, time }, state.statements).length >= quorumsOf(document).quorum
  );
}

/** A node's record of signed states. */
export class HighWaterMarks {
  readonly #dataDir: string;
  readonly #epochs: Pick<EpochChain, 'documents'>;
  readonly #atStart: Content;
  /** Why the record could not be read at the start. */
  readonly #loadProblem: string | undefined;
  #content: Content;
  #written: Content;
  /** The text that the file must have. Undefined before the first write, and after a failed one. */
  #expectedText: string | undefined;
  /** Writes and checks of the file run one after the other. */
  #queue: Promise<unknown> = Promise.resolve();
  /** The number of changes in this run, and how many of them are durable. */
  readonly #changes = { made: 0, durable: 0 };

  constructor(dataDir: string, epochs: Pick<EpochChain, 'documents'>) {
    const stored = readSigningRecord(dataDir);
    this.#dataDir = dataDir;
    this.#epochs = epochs;
    this.#loadProblem = stored.problem;
    this.#expectedText = stored.text;
    this.#content = this.#written = this.#atStart = stored.content;
  }

  get record(): Content {
    return withoutEndedMarks(this.#content, this.#epochs.documents);
  }

  get all(): readonly HighWaterMark[] {
    return highWaterMarksOf(this.record);
  }

  /** The marks that a crash would leave. */
  get durable(): readonly HighWaterMark[] {
    return highWaterMarksOf(withoutEndedMarks(this.#written, this.#epochs.documents));
  }

  /** The height of the highest mark that the node found at its start. */
  get floor(): number {
    return highWaterMarksOf(withoutEndedMarks(this.#atStart, this.#epochs.documents)).at(-1)?.height ?? 0;
  }

  /** Changes the record in memory. Returns false if the input is refused. A lost record takes only certified states. */
  tryApply(input: SigningInput<Certified>): boolean {
    if (this.#loadProblem !== undefined && input.type !== 'certified') return false;

    const next = stepSigningRecord(this.#content, input, this.#epochs.documents);
    if (next === null) return false;

    if (next !== this.#content) this.#changes.made += 1;
    this.#content = next;
    return true;
  }

  /** Resolves when all steps so far are durable. All steps that arrive during one write share the next. */
  flush(): Promise<void> {
    const { made } = this.#changes;
    return this.#runExclusive(async () => {
      if (this.#loadProblem === undefined && this.#changes.durable < made) await this.#writeRecordFile();
    });
  }

  /**
   * [SIGN-4] Compares the file with the last write, and writes it again if the two differ. The damage stays recorded
   * while the record is lost, or while this key is in doubt.
   */
  checkAndRepairFile(damage: Pick<DamageRecord, 'recordDamage' | 'recordHealed'>, key: string | null): Promise<void> {
    return this.#runExclusive(async () => {
      if (this.#loadProblem !== undefined) return damage.recordDamage('signed-states', this.#loadProblem);

      const { text, problem = `${CERTIFIED_FILE}: not as it was written` } = readSigningRecord(this.#dataDir);
      const isAltered = this.#expectedText !== undefined && text !== this.#expectedText;
      if (isAltered) await damage.recordDamage('signed-states', problem);

      const isIntact =
        text !== undefined && text === this.#expectedText && existsSync(join(this.#dataDir, WITNESS_FILE));
      const hasUnwrittenChanges = this.#changes.durable < this.#changes.made;
      if (!isIntact || hasUnwrittenChanges) await this.#writeRecordFile();

      const isKeyInDoubt = this.#content.doubted.some((each) => each === key);
      if (!isKeyInDoubt) return damage.recordHealed('signed-states');
      await damage.recordDamage('signed-states', 'incomplete until the other members have certified a new state');
    });
  }

  async #writeRecordFile(): Promise<void> {
    const { made } = this.#changes;
    const content = this.#content;
    const witness = join(this.#dataDir, WITNESS_FILE);

    // If the write fails, the file's text stays unknown, and the next check writes the file again.
    this.#expectedText = undefined;
    this.#expectedText = await writeSigningRecord(this.#dataDir, content);
    this.#written = content;

    if (!existsSync(witness)) await writeFileAtomically(witness, new Uint8Array());
    this.#changes.durable = made;
  }

  #runExclusive(work: () => Promise<void>): Promise<void> {
    const done = this.#queue.then(work, work);
    this.#queue = done;
    return done;
  }
}
