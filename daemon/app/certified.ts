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
import { confirming, parseAs, statementSchema, stateSchema } from '../../client/ledger/state-statement.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import {
  EMPTY_RECORD,
  type HighWaterMark,
  marksOf,
  type SigningInput,
  type SigningRecord,
  signingStep,
  stillBinding,
} from '../../protocol/app/signing.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { reasonOf } from '../../storage/errors.ts';
import { writeWhole } from '../../storage/files.ts';
import type { DamageRecord } from '../damage.ts';

export const CERTIFIED_FILE = 'app-certified.json';
export const WITNESS_FILE = 'app-record-exists';

const highWaterMarkSchema = stateSchema.omit({ time: true }).extend({ epoch: z.int().min(0) });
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
const sealed = (fields: string): string => `{"sha256":"${toHex(native.sha256(Buffer.from(fields)))}",${fields}`;

/** Returns the record and its text, or what is wrong with the file. A new node has an empty record and no text. */
function read(dataDir: string): { content: Content; text?: string; problem?: string } {
  const path = join(dataDir, CERTIFIED_FILE);
  const isNewNode = !existsSync(path) && !existsSync(join(dataDir, WITNESS_FILE));
  if (isNewNode) return { content: EMPTY_RECORD };

  try {
    const text = readFileSync(path, 'utf8');
    const hasValidChecksum = text === sealed(text.slice(text.indexOf(',') + 1));
    const content = hasValidChecksum ? parseAs(fileSchema, text) : null;
    return content === null ? { content: EMPTY_RECORD, problem: `${CERTIFIED_FILE}: checksum` } : { content, text };
  } catch (error) {
    return { content: EMPTY_RECORD, problem: `${CERTIFIED_FILE}: ${existsSync(path) ? reasonOf(error) : 'missing'}` };
  }
}

export const readCertified = (dataDir: string): Certified | null => read(dataDir).content.certified;

/** Returns what is wrong with a node's record, or undefined. */
export const recordProblem = (dataDir: string): string | undefined => read(dataDir).problem;

/** Resolves to the file's text when the record is durable. */
export async function writeRecord(dataDir: string, content: Content): Promise<string> {
  const text = sealed(JSON.stringify(content).slice(1));
  await writeWhole(join(dataDir, CERTIFIED_FILE), Buffer.from(text));
  return text;
}

/** True if the statements are valid, and those of a quorum. */
export function isCertified(state: Certified, { documents }: Pick<EpochChain, 'documents'>): boolean {
  const document = documents[state.epoch];
  if (document === undefined) return false;
  const time = state.statements[0]?.time ?? 0;
  return confirming(native, document, { ...state, time }, state.statements).length >= quorumsOf(document).quorum;
}

/** A node's record of signed states. */
export class HighWaterMarks {
  readonly #dataDir: string;
  readonly #epochs: Pick<EpochChain, 'documents'>;
  readonly #atStart: Content;
  /** Why the record could not be read at the start. */
  readonly #loss: string | undefined;
  #content: Content;
  #written: Content;
  /** The text that the file must have. Undefined before the first write, and after a failed one. */
  #text: string | undefined;
  /** Writes and checks of the file run one after the other. */
  #queue: Promise<unknown> = Promise.resolve();
  /** The number of changes in this run, and how many of them are durable. */
  readonly #changes = { made: 0, durable: 0 };

  constructor(dataDir: string, epochs: Pick<EpochChain, 'documents'>) {
    const stored = read(dataDir);
    this.#dataDir = dataDir;
    this.#epochs = epochs;
    this.#loss = stored.problem;
    this.#text = stored.text;
    this.#content = this.#written = this.#atStart = stored.content;
  }

  get record(): Content {
    return stillBinding(this.#content, this.#epochs.documents);
  }

  get all(): readonly HighWaterMark[] {
    return marksOf(this.record);
  }

  /** The marks that a crash would leave. */
  get durable(): readonly HighWaterMark[] {
    return marksOf(stillBinding(this.#written, this.#epochs.documents));
  }

  /** The height of the highest mark that the node found at its start. */
  get floor(): number {
    return marksOf(stillBinding(this.#atStart, this.#epochs.documents)).at(-1)?.height ?? 0;
  }

  /** Changes the record in memory. Returns false if the input is refused. A lost record takes only certified states. */
  step(input: SigningInput<Certified>): boolean {
    if (this.#loss !== undefined && input.type !== 'certified') return false;

    const next = signingStep(this.#content, input, this.#epochs.documents);
    if (next === null) return false;

    if (next !== this.#content) this.#changes.made += 1;
    this.#content = next;
    return true;
  }

  /** Resolves when all steps so far are durable. All steps that arrive during one write share the next. */
  flush(): Promise<void> {
    const { made } = this.#changes;
    return this.#inTurn(async () => {
      if (this.#loss === undefined && this.#changes.durable < made) await this.#write();
    });
  }

  /**
   * [SIGN-4] Compares the file with the last write, and writes it again if the two differ. The damage stays recorded
   * while the record is lost, or while this key is in doubt.
   */
  check(damage: Pick<DamageRecord, 'found' | 'healed'>, key: string | null): Promise<void> {
    return this.#inTurn(async () => {
      if (this.#loss !== undefined) return damage.found('signed-states', this.#loss);

      const { text, problem = `${CERTIFIED_FILE}: not as it was written` } = read(this.#dataDir);
      const isAltered = this.#text !== undefined && text !== this.#text;
      if (isAltered) await damage.found('signed-states', problem);

      const isIntact = text !== undefined && text === this.#text && existsSync(join(this.#dataDir, WITNESS_FILE));
      const hasUnwrittenChanges = this.#changes.durable < this.#changes.made;
      if (!isIntact || hasUnwrittenChanges) await this.#write();

      const isKeyInDoubt = this.#content.doubted.some((each) => each === key);
      if (!isKeyInDoubt) return damage.healed('signed-states');
      await damage.found('signed-states', 'incomplete until the other members have certified a new state');
    });
  }

  async #write(): Promise<void> {
    const { made } = this.#changes;
    const content = this.#content;
    const witness = join(this.#dataDir, WITNESS_FILE);

    // If the write fails, the file's text stays unknown, and the next check writes the file again.
    this.#text = undefined;
    this.#text = await writeRecord(this.#dataDir, content);
    this.#written = content;

    if (!existsSync(witness)) await writeWhole(witness, new Uint8Array());
    this.#changes.durable = made;
  }

  #inTurn(work: () => Promise<void>): Promise<void> {
    const done = this.#queue.then(work, work);
    this.#queue = done;
    return done;
  }
}
