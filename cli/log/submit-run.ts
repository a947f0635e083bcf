// Sends the transactions of `synod submit`, and accounts for each one that it has sent.
//
// The problem: the command does not wait for one answer before it sends the next transaction. If it just failed, a
// person could not tell where to resume, and would pay twice. So two loops share a queue. The sender reads and sends
// until the input ends or something fails. The printer takes each answer in the order of the input, and prints it:
//   ordered    A receipt proves the position. With `--wait accepted`, one replica has taken the transaction.
//   rejected   The transaction can never be ordered.
//   unknown    The transaction may still be ordered.
//
// Invariants:
//   - After the first failure, the sender sends nothing more.
//   - No failure ends the printer. If standard output fails, the remaining lines go to standard error.
//   - Every answer settles: a timeout or a signal closes the client, which rejects all that is pending.
//   - Lines share a write only if their answers have arrived, so no line waits for a later transaction.
//   - The queue is bounded, so endless input does not fill the memory.
//
// Example: line 11 of a pipe is too long. The sender stops. The printer waits for the receipts of lines 1 to 10, and
// prints them. Then the command fails, and names line 11.

import { setTimeout as pause } from 'node:timers/promises';
import { type Client, ClientError, type ProvenOutcome, type Receipt } from '../../client/index.ts';
import { describeOutcome } from '../../client/proofs/describe-outcome.ts';
import { toHex } from '../../crypto/bytes.ts';
import { jsonForDisplay } from '../../crypto/exact-text.ts';
import { native } from '../../crypto/native.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import { errnoOf } from '../../keys/errors.ts';
import { isGrant } from '../../protocol/chain/grant.ts';
import { isControl } from '../../protocol/verify/verify.ts';
import { CommandError } from '../shared/errors.ts';
import { printNotice, ReaderGone, writeLine } from '../shared/output.ts';
import { describeOrigin, type InputPlace, type InputTransaction } from './submit-input.ts';

/** The limits of what is sent and not yet printed. They are below those of the client's queue, so it never refuses. */
const UNPRINTED_MAX = { inSharedBundles: 8192, inOwnBundles: 256 };
const UNPRINTED_BYTES_MAX = 16 << 20;
/** After a signal, standard output gets this long to take the last lines. */
const OUTPUT_GRACE_MS = 1_000;
const OUTPUT_POLL_MS = 5;
/** Lines share a write up to this size, which a pipe on Linux takes whole or not at all. */
const WRITE_BYTES_MAX = 4_096;
const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const;
/** After these errors of `Client.submit`, the transaction can never be ordered. */
const FINAL_REFUSALS: readonly string[] = ['expired', 'session-ended', 'bundle-invalid', 'control-refused'];

export interface OutcomeProof {
  readonly proof: string;
  readonly outcome: ProvenOutcome;
}

export interface SubmitPlan {
  readonly client: Client;
  readonly transactions: AsyncIterable<InputTransaction> | Iterable<InputTransaction>;
  /** Makes `transactions` throw if it waits for input. */
  closeInput(): void;
  readonly wait: 'accepted' | 'committed' | 'outcome';
  readonly timeoutMs: number;
  readonly json: boolean;
  /** False if the client signs a bundle for each transaction. */
  readonly sharesBundles: boolean;
  proveOutcome(receipt: Receipt): Promise<OutcomeProof>;
  saveProof(receipt: Receipt, outcomeProof: string | undefined): Promise<void>;
}

type Answer = { readonly receipt: Receipt } | { readonly replica: string } | { readonly error: unknown };

interface Sent extends InputTransaction {
  /** Never rejects. */
  readonly answer: Promise<Answer>;
  isAnswered: boolean;
}

export class SubmitRun {
  readonly #plan: SubmitPlan;
  readonly #unprinted: Sent[] = [];
  #unprintedBytes = 0;
  #nextWrite: { readonly lines: string[]; bytes: number } = { lines: [], bytes: 0 };
  /** Resolved and replaced whenever a loop that waits for the other one may go on. */
  #progress = deferred<void>();
  #sender: 'sending' | 'sent-all' | 'stopped' = 'sending';
  #lastSent: InputPlace | undefined;
  /** The first failure. */
  #failure: unknown;
  #outputError: unknown;
  #interruptedAt: number | undefined;
  /** Ends the printer's wait for the proof of an outcome. */
  #cancelProof: ((error: unknown) => void) | undefined;
  #mayProve = true;
  readonly #counts = { ordered: 0, accepted: 0, rejected: 0, unknown: 0 };
  #firstNotOrdered: InputPlace | undefined;
  #refusedByLedger: { readonly first: InputPlace; count: number } | undefined;

  constructor(plan: SubmitPlan) {
    this.#plan = plan;
  }

  /** Resolves if all transactions were sent, and the wait of each was met. Otherwise prints a summary, and throws. */
  async submitAll(): Promise<void> {
    const onSignal = () => this.#interrupt();
    for (const signal of SIGNALS) process.once(signal, onSignal);
    try {
      await Promise.all([this.#sendAll(), this.#printAll()]);
    } finally {
      for (const signal of SIGNALS) process.off(signal, onSignal);
      if (this.#interruptedAt !== undefined) exitWhenErrorIsPrinted();
    }

    if (this.#failure !== undefined) {
      printNotice(this.#summarize());
      throw this.#failure;
    }
    if (this.#lastSent === undefined)
      throw new CommandError({
        code: 'usage',
        sentence: 'there is nothing to submit',
        remedy: 'Give transactions as arguments, files or standard input.',
      });
    if (this.#refusedByLedger !== undefined) {
      const { count, first } = this.#refusedByLedger;
      throw new CommandError({
        code: 'outcome-refused',
        sentence: `the ledger has refused ${count} of ${this.#counts.ordered}, first ${describeOrigin(first)}`,
        remedy: 'Each refusal is proved, and has used up its id. Correct the transaction, and sign it with a new id.',
      });
    }
  }

  // ---- ending early -------------------------------------------------------------------------------------------------

  /** Sends nothing more, but still waits for the pending answers. */
  #stopSending(failure: unknown): void {
    this.#failure ??= failure;
    this.#plan.closeInput();
    this.#reportProgress();
  }

  /** Sends nothing more, and waits for no answer. */
  #giveUp(failure: unknown): void {
    this.#stopSending(failure);
    void this.#plan.client.close();
  }

  #interrupt(): void {
    const error = new CommandError({ code: 'interrupted', sentence: 'interrupted' });
    this.#interruptedAt ??= performance.now();
    this.#mayProve = false;
    this.#cancelProof?.(error);
    this.#giveUp(error);
  }

  #reportProgress(): void {
    this.#progress.resolve();
    this.#progress = deferred<void>();
  }

  // ---- the sender ---------------------------------------------------------------------------------------------------

  async #sendAll(): Promise<void> {
    try {
      for await (const transaction of this.#plan.transactions) {
        if (this.#failure !== undefined) return;
        const answer = this.#send(transaction);

        // The client may refuse such a transaction without ending the session, and would then send the next ones.
        if (isControl(transaction.bytes) || isGrant(transaction.bytes)) await answer;
        while (this.#failure === undefined && this.#isQueueFull()) await this.#progress.promise;
        if (this.#failure !== undefined) return;
      }
      this.#sender = 'sent-all';
    } catch (error) {
      this.#stopSending(error);
    } finally {
      if (this.#sender === 'sending') this.#sender = 'stopped';
      this.#reportProgress();
    }
  }

  #isQueueFull(): boolean {
    const countMax = this.#plan.sharesBundles ? UNPRINTED_MAX.inSharedBundles : UNPRINTED_MAX.inOwnBundles;
    return this.#unprinted.length >= countMax || this.#unprintedBytes >= UNPRINTED_BYTES_MAX;
  }

  #send({ bytes, origin }: InputTransaction): Promise<Answer> {
    const { client, wait, timeoutMs } = this.#plan;
    const timer = setTimeout(() => this.#giveUp(timeoutError(origin, timeoutMs)), timeoutMs);
    const fail = (error: unknown): Answer => {
      this.#stopSending(error);
      return { error };
    };

    const submitted: Promise<Answer> =
      wait === 'accepted'
        ? client.submit(bytes, { wait }).then(({ replica, committed }) => {
            committed.catch(fail);
            // `replica` is null if the receipt arrived before any replica's acknowledgement.
            return { replica: replica ?? 'a quorum' };
          }, fail)
        : client.submit(bytes).then((receipt) => ({ receipt }), fail);
    const answer = submitted.finally(() => {
      clearTimeout(timer);
      sent.isAnswered = true;
    });

    const sent: Sent = { bytes, origin, answer, isAnswered: false };
    this.#unprinted.push(sent);
    this.#unprintedBytes += bytes.length;
    this.#lastSent = origin;
    this.#reportProgress();
    return answer;
  }

  // ---- the printer --------------------------------------------------------------------------------------------------

  async #printAll(): Promise<void> {
    while (this.#unprinted.length > 0 || this.#sender === 'sending') {
      const sent = this.#unprinted[0];
      if (sent === undefined) {
        await this.#progress.promise;
        continue;
      }

      const { fields, words } = await this.#describeAnswer(sent);
      await this.#bufferLine(this.#plan.json ? jsonForDisplay(fields) : words);

      // An outcome needs a further request, even if the receipt has arrived.
      const isNextLineReady = this.#unprinted[1]?.isAnswered === true && this.#plan.wait !== 'outcome';
      if (!isNextLineReady) await this.#printBufferedLines();

      this.#unprinted.shift();
      this.#unprintedBytes -= sent.bytes.length;
      this.#reportProgress();
    }
  }

  /** Waits for the answer, and counts it. Returns its line for programs and for people. */
  async #describeAnswer({ bytes, origin, answer: pending }: Sent): Promise<{ fields: object; words: string }> {
    const answer = await pending;
    const sha256 = toHex(native.sha256(bytes));

    if ('error' in answer) {
      const isFinal = answer.error instanceof ClientError && FINAL_REFUSALS.includes(answer.error.code);
      const status = isFinal ? 'rejected' : 'unknown';
      this.#counts[status] += 1;
      this.#firstNotOrdered ??= origin;
      return { fields: { status, sha256, ...origin }, words: `${status}  ${sha256}  ${describeOrigin(origin)}` };
    }

    // Empty lines are skipped, so a person cannot find the line by counting the answers.
    const [placeFields, place] = origin.line === undefined ? [{}, ''] : [origin, `  ${describeOrigin(origin)}`];
    if ('replica' in answer) {
      this.#counts.accepted += 1;
      const { replica } = answer;
      return {
        fields: { accepted: replica, sha256, ...placeFields },
        words: `accepted by ${replica}  ${sha256}${place}`,
      };
    }

    this.#counts.ordered += 1;
    const { height, index, position, time, blockHash } = answer.receipt;
    const outcome = await this.#proveAndSave(answer.receipt);
    if (outcome?.status === 'refused') {
      this.#refusedByLedger ??= { first: origin, count: 0 };
      this.#refusedByLedger.count += 1;
    }

    const unproved = this.#plan.wait === 'outcome' ? '  outcome unknown' : '';
    const result = outcome ? `  in block ${outcome.height} ${describeOutcome(outcome)}` : unproved;
    return {
      fields: { height, index, position, time, blockHash: toHex(blockHash), sha256, outcome, ...placeFields },
      words: `height ${height}  index ${index}  ${sha256}${result}${place}`,
    };
  }

  /** Returns the outcome if it is wanted and proved. A failure here stops the sender, but the transaction is ordered. */
  async #proveAndSave(receipt: Receipt): Promise<ProvenOutcome | undefined> {
    const { wait, proveOutcome, saveProof } = this.#plan;
    if (wait === 'outcome' && !this.#mayProve) return undefined;

    let proven: OutcomeProof | undefined;
    try {
      if (wait === 'outcome')
        proven = await new Promise<OutcomeProof>((resolve, reject) => {
          this.#cancelProof = reject;
          proveOutcome(receipt).then(resolve, reject);
        });
      await saveProof(receipt, proven?.proof);
    } catch (error) {
      // Each further proof could take a whole timeout to fail.
      this.#mayProve = false;
      this.#stopSending(error);
    }
    return proven?.outcome;
  }

  /** Adds a line to the next write. If the line does not fit, prints the earlier ones first. */
  async #bufferLine(line: string): Promise<void> {
    const bytes = Buffer.byteLength(line) + 1;
    if (this.#nextWrite.bytes + bytes > WRITE_BYTES_MAX) await this.#printBufferedLines();
    this.#nextWrite.lines.push(line);
    this.#nextWrite.bytes += bytes;
  }

  /** Prints to standard output, or to standard error once that has failed. */
  async #printBufferedLines(): Promise<void> {
    const { lines } = this.#nextWrite;
    this.#nextWrite = { lines: [], bytes: 0 };

    if (this.#outputError === undefined)
      try {
        return await this.#writeAndFlush(lines);
      } catch (error) {
        this.#outputError = error;
        // A reader that leaves has lost nothing that it wanted. So that is a failure only if input remains.
        if (!(error instanceof ReaderGone)) this.#stopSending(error);
        else if (this.#sender !== 'sent-all') this.#stopSending(outputClosedError());
      }
    printNotice(lines);
  }

  /** Resolves when the system has the lines. A line in this process's buffer would be lost if the reader left. */
  async #writeAndFlush(lines: readonly string[]): Promise<void> {
    const written = writeLine(lines);
    if (process.stdout.writableLength === 0) return written;

    written.catch(() => undefined);
    while (process.stdout.writableLength > 0) {
      if (performance.now() > (this.#interruptedAt ?? Infinity) + OUTPUT_GRACE_MS) throw outputClosedError();
      await pause(OUTPUT_POLL_MS);
    }
    await written;
    // This throws if the write has failed meanwhile.
    await writeLine([]);
  }

  #summarize(): string[] {
    if (this.#lastSent === undefined) return ['nothing was sent'];

    const counts = Object.entries(this.#counts).flatMap(([status, count]) => (count > 0 ? `${count} ${status}` : []));
    const lines = [`${counts.join(', ')}; nothing after ${describeOrigin(this.#lastSent)} was sent`];
    if (this.#firstNotOrdered !== undefined)
      lines.push(`the first transaction that has failed is ${describeOrigin(this.#firstNotOrdered)}`);
    if (this.#plan.sharesBundles && this.#counts.unknown > 1 && errnoOf(this.#failure) === 'app-refused')
      lines.push('the application refuses whole bundles, so the cause may be one of the later unknown transactions');
    if (this.#counts.unknown > 0)
      lines.push('an unknown transaction may still be ordered: ask `synod why SHA-256` before you submit it again');
    return lines;
  }
}

const timeoutError = (origin: InputPlace, timeoutMs: number): CommandError =>
  new CommandError({
    code: 'not-in-time',
    sentence: `no answer for ${describeOrigin(origin)} within ${timeoutMs} ms; the transaction may still be ordered`,
    remedy: '`synod status` shows whether the network makes progress.',
  });

const outputClosedError = (): CommandError =>
  new CommandError({
    code: 'output',
    sentence: 'standard output was closed before the end of the input',
    remedy: 'The remaining answers are printed above. Submit the rest of the input.',
  });

/** A full standard output, or a query for a proof, would keep the process alive after a signal. */
function exitWhenErrorIsPrinted(): void {
  setInterval(
    () => process.exitCode !== undefined && process.stderr.writableLength === 0 && process.exit(),
    100,
  ).unref();
}
