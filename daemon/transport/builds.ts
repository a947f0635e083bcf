// Remembers the members that were refused because they share no wire format with this build.

import { equalBytes } from '../../crypto/bytes.ts';
import type { Member } from '../../protocol/base/types.ts';
import type { RemoteEnd } from '../../protocol/wire/handshake.ts';
import { buildInWords, ownBuild } from '../version.ts';
import type { Context } from './context.ts';

export interface Mismatch {
  readonly name: string;
  /** The member's build and this one, in words. */
  readonly theirs: string;
  readonly ours: string;
}

/** Longer than the pause between two dials. After this time the member is away for another reason. */
const REMEMBER_MS = 60_000;

export class RefusedBuilds {
  readonly #context: Pick<Context, 'log' | 'now'>;
  readonly #byName = new Map<string, { readonly mismatch: Mismatch; readonly at: number }>();

  constructor(context: Pick<Context, 'log' | 'now'>) {
    this.#context = context;
  }

  /** [VER-3] Records the result of a handshake. Logs only the first of a series of refusals. */
  met({ key, role, build, wire }: RemoteEnd, members: readonly Member[]): void {
    const name = role === 'replica' ? members.find(({ publicKey }) => equalBytes(publicKey, key))?.name : undefined;
    if (name === undefined) return;
    if (wire !== null) return void this.#byName.delete(name);
    const { log, now } = this.#context;
    const builds = { theirs: buildInWords(build), ours: buildInWords(ownBuild()) };
    if (!this.among(members).some((known) => known.name === name))
      log.error({ peer: name, ...builds, code: 'handshake-version' }, 'no common wire format: upgrade the older build');
    this.#byName.set(name, { mismatch: { name, ...builds }, at: now() });
  }

  among(members: readonly Member[]): Mismatch[] {
    return members.flatMap(({ name }) => {
      const known = this.#byName.get(name);
      return known !== undefined && this.#context.now() - known.at < REMEMBER_MS ? [known.mismatch] : [];
    });
  }
}
