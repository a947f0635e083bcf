// Finds out why the connection to one peer fails, for the log and for `synod why`. It changes nothing about the
// connection.
//
// Several signs may exist at once, and the first of these wins: the peer's version is incompatible; the peer is in
// another history; the owner knows a reason, such as a missing address; the path loses large packets; the error of the
// last dial. A reason is logged when it changes, not at each dial.

import { printable } from '../../protocol/base/printable.ts';
import type { RemoteEnd } from '../../protocol/wire/handshake.ts';
import { classifyConnectionError } from '../inspect/why/connection-failures.ts';
import type { Report } from '../inspect/why/schema.ts';
import { describeBuild, ownBuild } from '../process/version.ts';
import type { TransportContext } from './context.ts';

/** Longer than the pause between two dials. After this time a refused member is away for another reason. */
const REMEMBER_MS = 60_000;
/** A peer that stops in the middle of a test also fails it, but only once. */
const LOSSES_MIN = 2;
/** After a test that lost nothing, the next one waits for this many ping intervals. */
const PAUSE_PINGS = 5;

export class FailureDiagnoser {
  /** Null while no reason is known. */
  reason: Omit<NonNullable<Report['failures']>[number], 'replica'> | null = null;
  readonly #context: TransportContext;
  readonly #name: string;
  readonly #probeLargePacketLoss: () => Promise<boolean>;
  #versionMismatch: { readonly builds: string[]; readonly at: number } | null = null;
  #otherHistoryAt = Number.NEGATIVE_INFINITY;
  #lastDialError: string | null = null;
  #loggedReason: string | null = null;
  #losses = 0;
  #testAt = 0;

  constructor(context: TransportContext, name: string, probeLargePacketLoss: () => Promise<boolean>) {
    this.#context = context;
    this.#name = name;
    this.#probeLargePacketLoss = probeLargePacketLoss;
  }

  /** Records the error or close code of a dial. Null: a channel has connected. */
  recordDialResult(problem: string | null): void {
    this.#lastDialError = problem;
    if (problem === null) this.#otherHistoryAt = Number.NEGATIVE_INFINITY;
  }

  /** [REC-43] Records that the peer has named an epoch of another history, whichever side dialled. */
  recordOtherHistory(): void {
    this.#otherHistoryAt = this.#context.now();
  }

  /** [VER-3] Records the build that the peer has proved, whichever side dialled. */
  recordPeerBuild({ build, wire }: RemoteEnd): void {
    const builds = [describeBuild(build), describeBuild(ownBuild())];
    this.#versionMismatch = wire === null ? { builds, at: this.#context.now() } : null;
  }

  /**
   * Logs the reason when it changes. `knownProblem`: a problem that needs no dial. `isStuck`:
   * a channel of a connected peer is silent.
   */
  updateReason(now: number, knownProblem: string | null, isStuck: boolean): void {
    if ((isStuck || this.#losses > 0) && now >= this.#testAt) void this.#runPacketLossTest();

    const builds =
      this.#versionMismatch !== null && now - this.#versionMismatch.at < REMEMBER_MS
        ? this.#versionMismatch.builds
        : undefined;
    const otherHistory = now - this.#otherHistoryAt < REMEMBER_MS ? 'other-history' : null;
    const small = this.#losses >= LOSSES_MIN ? 'small-frames' : null;
    const problem = builds ? 'handshake-version' : (otherHistory ?? knownProblem ?? small ?? this.#lastDialError);
    const code = problem === null ? null : classifyConnectionError(problem);
    this.reason = code && { code, ...(builds && { builds }) };

    if (problem !== null && (code ?? problem) !== this.#loggedReason)
      this.#context.logger.warn({ peer: this.#name, ...this.reason, problem: printable(problem) }, 'connection fails');
    this.#loggedReason = code ?? problem;
  }

  /** Tests whether the path loses large packets, and counts the losses in a row. One test runs at a time. */
  async #runPacketLossTest(): Promise<void> {
    const { now, options } = this.#context;
    this.#testAt = Number.POSITIVE_INFINITY;
    this.#losses = (await this.#probeLargePacketLoss()) ? this.#losses + 1 : 0;
    this.#testAt = now() + (this.#losses > 0 ? 0 : PAUSE_PINGS * options.pingIntervalMs);
  }
}
