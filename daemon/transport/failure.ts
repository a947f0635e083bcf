// Finds out why the connection to one peer fails, for the log and for `synod why`. It changes nothing about the
// connection.
//
// Several signs may exist at once, and the first of these wins: the peer's version is incompatible; the owner knows a
// reason, such as a missing address; the path loses large packets; the error of the last dial. A reason is logged when
// it changes, not at each dial.

import { printable } from '../../protocol/base/printable.ts';
import type { RemoteEnd } from '../../protocol/wire/handshake.ts';
import { reasonOf } from '../inspect/why/reasons.ts';
import type { Report } from '../inspect/why/schema.ts';
import { describeBuild, ownBuild } from '../version.ts';
import type { Context } from './context.ts';

/** Longer than the pause between two dials. After this time a refused member is away for another reason. */
const REMEMBER_MS = 60_000;
/** A peer that stops in the middle of a test also fails it, but only once. */
const LOSSES_MIN = 2;
/** After a test that lost nothing, the next one waits for this many ping intervals. */
const PAUSE_PINGS = 5;

export class PeerFailure {
  /** Null while no reason is known. */
  found: Omit<NonNullable<Report['failures']>[number], 'replica'> | null = null;
  readonly #context: Context;
  readonly #name: string;
  readonly #losesLarge: () => Promise<boolean>;
  #refused: { readonly builds: string[]; readonly at: number } | null = null;
  #dialled: string | null = null;
  #logged: string | null = null;
  #losses = 0;
  #testAt = 0;

  constructor(context: Context, name: string, losesLarge: () => Promise<boolean>) {
    this.#context = context;
    this.#name = name;
    this.#losesLarge = losesLarge;
  }

  /** Records the error or close code of a dial. Null: a channel has connected. */
  dialled(problem: string | null): void {
    this.#dialled = problem;
  }

  /** [VER-3] Records the build that the peer has proved, whichever side dialled. */
  met({ build, wire }: RemoteEnd): void {
    const builds = [describeBuild(build), describeBuild(ownBuild())];
    this.#refused = wire === null ? { builds, at: this.#context.now() } : null;
  }

  /**
   * Logs the reason when it changes. `known`: a problem that needs no dial. `isStuck`:
   * a channel of a connected peer is silent.
   */
  sweep(now: number, known: string | null, isStuck: boolean): void {
    if ((isStuck || this.#losses > 0) && now >= this.#testAt) void this.#test();

    const builds = this.#refused !== null && now - this.#refused.at < REMEMBER_MS ? this.#refused.builds : undefined;
    const small = this.#losses >= LOSSES_MIN ? 'small-frames' : null;
    const problem = builds ? 'handshake-version' : (known ?? small ?? this.#dialled);
    const code = problem === null ? null : reasonOf(problem);
    this.found = code && { code, ...(builds && { builds }) };

    if (problem !== null && (code ?? problem) !== this.#logged)
      this.#context.log.warn({ peer: this.#name, ...this.found, problem: printable(problem) }, 'connection fails');
    this.#logged = code ?? problem;
  }

  /** Tests whether the path loses large packets, and counts the losses in a row. One test runs at a time. */
  async #test(): Promise<void> {
    const { now, options } = this.#context;
    this.#testAt = Number.POSITIVE_INFINITY;
    this.#losses = (await this.#losesLarge()) ? this.#losses + 1 : 0;
    this.#testAt = now() + (this.#losses > 0 ? 0 : PAUSE_PINGS * options.pingIntervalMs);
  }
}
