// [REC-54] Knows which accepted recoveries a node lacks. While it lacks one, the node neither votes nor serves the chain.
//
// The problem. A recovery's hash does not say which epoch it ends, or where. So a node that has only the hash may be in
// the history that the recovery has ended, and old members may still order there.
//
// Such a node runs as an observer that only asks for the recovery's proof (observer.ts), whatever its keys are. It runs
// no application, and its APIs answer only questions about the node itself.
//
// An operator may accept a hash while the node runs, or delete one. So each role has a watch, which compares the file
// `recoveries` with the role's epochs before each write and each request, and four times a second. If the result
// differs, the role ends at once, and lifecycle.ts begins the next one. `missing` never becomes empty within a role.
//
// Example: node-1 orders in epoch 0, and its operator runs `synod recover accept HASH --force`. The next request finds
// the changed file, and is refused. The member stops, and returns as an observer that waits for the recovery.

import { statSync } from 'node:fs';
import { toHex } from '../../crypto/bytes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { type NodeConfig, readRecoveries, recoveriesFile } from '../config.ts';

const POLL_MS = 250;
/** A busy node looks at the file at most this often. A command takes longer to end after it has written the file. */
const CHECK_MS = 1;

export class RecoveryWatch {
  readonly #file: string;
  readonly #epochs: EpochChain;
  readonly #changed = new AbortController();
  readonly #timer: NodeJS.Timeout;
  #missing: readonly string[];
  /** Identifies the content that was last read. Null at first, because the file may have changed since the role read it. */
  #stamp: string | null = null;
  #checkedAt = Number.NEGATIVE_INFINITY;

  constructor({ genesis }: Pick<NodeConfig, 'genesis'>, epochs: EpochChain) {
    this.#file = recoveriesFile(genesis);
    this.#epochs = epochs;
    this.#missing = epochs.missingRecoveries.map(toHex);
    this.#timer = setInterval(() => this.refresh(), POLL_MS).unref();
  }

  /** Aborts when the operator has changed which recoveries this node lacks. The role must then end. */
  get changed(): AbortSignal {
    return this.#changed.signal;
  }

  /** Looks at the file, and returns the hashes of the accepted recoveries that this role lacks, in hex. */
  refresh(): readonly string[] {
    const now = performance.now();
    if (now - this.#checkedAt >= CHECK_MS && !this.changed.aborted) {
      this.#checkedAt = now;
      this.#compareFile();
    }
    return this.#missing;
  }

  close(): void {
    clearInterval(this.#timer);
  }

  #compareFile(): void {
    const stamp = readStamp(this.#file);
    if (stamp === this.#stamp) return;
    this.#stamp = stamp;

    // An unreadable file accepts nothing new, and gives nothing up. The next start reports it.
    const accepted = readRecoveries(this.#file);
    if ('refused' in accepted) return;

    const missing = this.#epochs.copy(accepted).missingRecoveries.map(toHex);
    if (missing.join() === this.#missing.join()) return;
    if (missing.length > 0) this.#missing = missing;
    this.#changed.abort();
  }
}

function readStamp(file: string): string {
  try {
    const stats = statSync(file, { throwIfNoEntry: false });
    return stats === undefined ? 'absent' : `${stats.ino} ${stats.size} ${stats.ctimeMs}`;
  } catch {
    return 'unreadable';
  }
}
