// The sign-state files of one replica, one for each key that it has had. Keys change with epochs, but a key's
// signatures stay binding. So a replica that restarts in an earlier epoch must find that epoch's file again
// (replica.ts).
//
// The faults of faults/memories.ts lose, copy and restore all of these files together, as the failure of a disk would.

import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import type { Hash } from '../../../protocol/base/types.ts';
import { SimGuard } from './guard.ts';

/** Files by key, in hex. */
export type KeyFiles = ReadonlyMap<string, Bytes>;

export class Keyring {
  readonly #chainId: Hash;
  readonly #guards = new Map<string, SimGuard>();

  constructor(chainId: Hash) {
    this.#chainId = chainId;
  }

  /** Returns the key's guard. A new key gets its own empty file. */
  guardOf(publicKey: Bytes): SimGuard {
    const name = toHex(publicKey);
    const guard = this.#guards.get(name) ?? new SimGuard({ publicKey, chainId: this.#chainId });
    this.#guards.set(name, guard);
    return guard;
  }

  // ---- while no process runs ----------------------------------------------------------------------------------------

  /** [REC-1] Loses every file, and replaces it with a quarantined one, as `synod node repair --readmit` does. */
  lose(): void {
    for (const guard of this.#guards.values()) guard.lose();
  }

  /** [REC-6] Records in every file that the log is lost, as `synod node repair --log` does. */
  giveUpLog(): void {
    for (const guard of this.#guards.values()) guard.giveUpLog();
  }

  copy(): KeyFiles {
    return new Map([...this.#guards].map(([name, { file }]) => [name, file]));
  }

  /** Restores these files. Resets the file of any newer key. */
  put(files: KeyFiles): void {
    for (const [name, guard] of this.#guards) {
      const file = files.get(name);
      if (file === undefined) guard.forget();
      else guard.file = file;
    }
  }
}
