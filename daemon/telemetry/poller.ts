// Keeps asking one member for signed reports about itself, and for the proofs of later epochs. watch.ts has one poller
// for each member. A poller uses the client API, and dials again after any failure.
//
// Each query has a fresh nonce, and the answer must carry that nonce under the member's current key. So nobody on the
// path can forge a report or replay an old one. A report also expires: if the member falls silent, `report` becomes
// null and `problem` says why. The member itself may still lie, which the health checker allows for
// (daemon/inspect/reports/).

import { setTimeout as sleep } from 'node:timers/promises';
import type { Received } from '../../client/net/conversation.ts';
import { addNewEpochProofs } from '../../client/net/epochs.ts';
import { randomBytes } from '../../client/runtime.ts';
import { equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { asEpoch } from '../../protocol/base/types.ts';
import { frameSigningBytes } from '../../protocol/wire/codec.ts';
import { answerOfObservingMember, type MemberAnswer } from '../inspect/reports/overview.ts';
import { decodeReport, REPORT_MS, type SelfReport } from '../inspect/reports/self-report.ts';
import type { NodeConnection } from '../remote/node-connection.ts';
import type { RemoteNodes } from '../remote/remote-nodes.ts';

export const POLL_MS = 250;
/** A report counts for this long after its query was sent, plus the pause and three round trips. */
const FRESH_MS = 1_000;
const ROUND_TRIP_MS_MAX = 1_500;
const REDIAL_MS = 1_000;
/** [CON-18] A large report is costly to parse, so the next query waits longer. */
const REPORT_BYTES_PER_MS = 64;

export interface PollRequest {
  readonly nodes: RemoteNodes;
  readonly url: string | undefined;
  /** The time from an answer to the next query. */
  readonly pauseMs: () => number;
  /** True if the member's epoch proofs are added to `epochs`. */
  readonly learnsEpochs: boolean;
  /** The key that must answer while the node is not a member. */
  readonly observerKey?: Uint8Array | undefined;
}

export class ReportPoller {
  /** The reason why there is no report. */
  problem = 'silent';
  repairProgress: MemberAnswer['repairProgress'];
  observerReport: MemberAnswer['observerReport'];
  /** False until the first answer or failure. */
  isSettled = false;
  /** The least by which this host's clock is ahead of the member's; negative: behind. Null if unknown. */
  aheadMs: number | null = null;
  readonly #name: string;
  readonly #request: PollRequest;
  readonly #closing = new AbortController();
  #connection: NodeConnection | null = null;
  #reportBytes = 0;
  #last: { readonly report: SelfReport; readonly at: number; readonly freshMs: number } | null = null;

  constructor(name: string, request: PollRequest) {
    this.#name = name;
    this.#request = request;
    void this.#pollUntilClosed();
  }

  get report(): SelfReport | null {
    return this.#last !== null && this.ageMs < this.#last.freshMs ? this.#last.report : null;
  }

  get ageMs(): number {
    return performance.now() - (this.#last?.at ?? 0);
  }

  get url(): string | undefined {
    return this.#request.url;
  }

  get build(): NodeConnection['build'] {
    return this.#connection?.build ?? null;
  }

  close(): void {
    this.#closing.abort();
    if (this.#connection?.isOpen) this.#dropReport('closed');
    this.#connection?.close();
  }

  get #key(): Uint8Array | undefined {
    return this.#memberKey ?? this.#request.observerKey;
  }

  get #memberKey(): Uint8Array | undefined {
    return this.#request.nodes.epochs.last.members.find(({ name }) => name === this.#name)?.publicKey;
  }

  get #pauseMs(): number {
    return Math.max(this.#request.pauseMs(), this.#reportBytes / REPORT_BYTES_PER_MS);
  }

  async #pollUntilClosed(): Promise<void> {
    const { nodes, url, learnsEpochs } = this.#request;
    const { signal } = this.#closing;
    if (url === undefined) return this.#dropReport('no-address');

    do {
      const node = { name: this.#name, url, expected: this.#key };
      const { observerReport } = this;
      const problem = await nodes.withConnection(node, (connection) => this.#pollOverConnection(connection));
      if (signal.aborted) return;
      if (this.observerReport === observerReport) this.observerReport = undefined;
      this.#dropReport(problem);
      // The member may have a new key.
      if (problem === 'handshake-unexpected-peer' && learnsEpochs) void nodes.fetchEpochsFrom(node);
    } while (await sleep(Math.max(REDIAL_MS, this.#pauseMs), true, { signal }).catch(() => false));
  }

  /** Asks for reports until the connection ends or an answer is refused. Returns the reason. */
  async #pollOverConnection(connection: NodeConnection): Promise<string> {
    const { nodes, learnsEpochs } = this.#request;
    const { epochs } = nodes;
    const ended = new AbortController();
    this.#connection = connection;
    connection.onPush = (received) => {
      if (received === null) return ended.abort();
      const { message } = received;
      if (message.kind !== 'epochs') return connection.close('frame-kind');
      const refused = learnsEpochs && addNewEpochProofs(epochs, message.proofs);
      if (refused) connection.close(refused.code);
    };

    await connection.ready;
    do {
      const needsEpochProofs =
        learnsEpochs && (this.#last === null || this.#last.report.explanation.epoch > epochs.last.epoch);
      if (needsEpochProofs) await connection.send({ kind: 'query-epochs', from: asEpoch(epochs.last.epoch + 1) });

      const nonce = randomBytes(32);
      const at = performance.now();
      const answer = await connection.query({ kind: 'query-explain', nonce }, 'explain-here');
      const problem = answer === null ? connection.code : this.#verifyAndStoreReport(answer, nonce, at);
      if (problem !== null) return problem;
    } while (await sleep(this.#pauseMs, true, { signal: ended.signal }).catch(() => false));
    return connection.code;
  }

  /** Drops the last report, because its connection has ended. */
  #dropReport(problem: string): void {
    this.problem = problem;
    this.isSettled = true;
    this.#last = null;
  }

  /**
   * [CON-3] Returns why the message is refused, or null. Anybody on the path can cause a refusal, so it accuses nobody.
   */
  #verifyAndStoreReport({ message, frame }: Received<'explain-here'>, nonce: Uint8Array, at: number): string | null {
    const { kind, payload, signature } = frame;
    const { chainId } = this.#request.nodes.epochs.last;
    if (!equalBytes(message.nonce, nonce)) return 'report-stale';
    const key = this.#key;
    if (!key || !native.verify(key, frameSigningBytes(chainId, kind, payload), signature)) return 'frame-signature';

    this.#reportBytes = message.report.length;
    const report = decodeReport(message.report);
    if (report === null) return 'report-malformed';

    const observing = answerOfObservingMember(report);
    this.repairProgress = observing?.repairProgress;
    // A new member briefly remains an observer, which has no peers.
    const onlyObserves = this.#memberKey !== undefined && (observing !== null || report.explanation.peers.length === 0);
    this.observerReport = onlyObserves ? report : undefined;
    if (onlyObserves) return observing?.problem ?? 'still-observer';

    const roundTripMs = performance.now() - at;
    this.#last = { report, at, freshMs: FRESH_MS + this.#pauseMs + 3 * Math.min(roundTripMs, ROUND_TRIP_MS_MAX) };
    this.isSettled = true;

    if (report.wallClock !== undefined) {
      const most = Date.now() - report.wallClock;
      this.aheadMs = Math.min(most, Math.max(0, most - roundTripMs - REPORT_MS));
    }
    this.problem = 'silent';
    return null;
  }
}
