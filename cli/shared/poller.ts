// Keeps asking one member for signed reports, and for the proofs of later epochs.

import { Conversation, type ConversationRequest } from '../../client/net/conversation.ts';
import { learnEpochs, learnProofs } from '../../client/net/epochs.ts';
import { randomBytes } from '../../client/runtime.ts';
import { equalBytes } from '../../crypto/bytes.ts';
import { REPORT_MS } from '../../daemon/telemetry/reporter.ts';
import { decodeReport, type SelfReport } from '../../inspect/reports/self-report.ts';
import { asEpoch } from '../../protocol/base/types.ts';
import type { GatewayMessage } from '../../protocol/wire/client-messages.ts';
import { type Frame, frameSigningBytes } from '../../protocol/wire/codec.ts';

export const POLL_MS = 250;
/** A report counts for this long after its query was sent. */
const FRESH_MS = 1_250;
const REDIAL_MS = 1_000;

export class Poller {
  /** The reason why there is no report. */
  problem = 'silent';
  /** The least by which this host's clock is ahead of the member's; negative: behind. Null if unknown. */
  aheadMs: number | null = null;
  readonly #name: string;
  readonly #request: ConversationRequest;
  #talk: Conversation | null = null;
  #timer: NodeJS.Timeout | undefined;
  #query: { readonly nonce: Uint8Array; readonly at: number } | null = null;
  #last: { readonly report: SelfReport; readonly at: number } | null = null;

  constructor(name: string, request: ConversationRequest) {
    this.#name = name;
    this.#request = request;
    this.#dial();
  }

  get report(): SelfReport | null {
    return this.#last !== null && performance.now() - this.#last.at < FRESH_MS ? this.#last.report : null;
  }

  get build(): Conversation['build'] {
    return this.#talk?.build ?? null;
  }

  close(): void {
    this.#talk?.end(null);
    clearTimeout(this.#timer);
  }

  get #key(): Uint8Array | undefined {
    return this.#request.epochs.last.members.find(({ name }) => name === this.#name)?.publicKey;
  }

  #dial(): void {
    this.#talk = new Conversation(
      { ...this.#request, expected: this.#key },
      {
        ready: () => this.#ask(true),
        message: (message, frame) => {
          const problem = this.#take(message, frame);
          if (problem !== null) this.#talk?.end(problem);
        },
        ended: (code) => {
          this.problem = code ?? 'closed';
          this.#last = null;
          // The member may have a new key.
          if (code === 'handshake-unexpected-peer') void learnEpochs({ ...this.#request, signer: undefined });
          clearTimeout(this.#timer);
          this.#timer = setTimeout(() => this.#dial(), REDIAL_MS);
        },
      },
    );
  }

  #ask(forEpochs: boolean): void {
    if (forEpochs) this.#talk?.ask({ kind: 'query-epochs', from: asEpoch(this.#request.epochs.last.epoch + 1) });
    this.#query = { nonce: randomBytes(32), at: performance.now() };
    this.#talk?.ask({ kind: 'query-explain', nonce: this.#query.nonce });
  }

  /** [CON-3] Returns why the message is refused, or null. Anybody on the path can cause a refusal, so it accuses nobody. */
  #take(message: GatewayMessage, { kind, payload, signature }: Frame): string | null {
    const { epochs, crypto } = this.#request;
    const { chainId } = epochs.last;
    if (message.kind === 'epochs') return learnProofs(epochs, message.proofs)?.code ?? null;
    if (message.kind !== 'explain-here') return 'frame-kind';
    if (this.#query === null || !equalBytes(message.nonce, this.#query.nonce)) return 'report-stale';
    const key = this.#key;
    if (!key || !crypto.verify(key, frameSigningBytes(chainId, kind, payload), signature)) return 'frame-signature';
    const report = decodeReport(message.report);
    if (report === null) return 'report-malformed';
    // A new member briefly remains an observer, which has no peers.
    if (report.explanation.peers.length === 0) return 'still-observer';
    this.#last = { report, at: this.#query.at };
    if (report.wallClock !== undefined) {
      const most = Date.now() - report.wallClock;
      this.aheadMs = Math.min(most, Math.max(0, most - (performance.now() - this.#query.at) - REPORT_MS));
    }
    this.#query = null;
    this.problem = 'silent';
    this.#timer = setTimeout(() => this.#ask(report.explanation.epoch > epochs.last.epoch), POLL_MS);
    return null;
  }
}
