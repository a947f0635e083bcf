// Stand-ins for ceiling runs: cheap signatures and unsynced writes. They replace functions below our code, in Node and
// in the native modules, so the product runs unchanged.
//
// A process with stand-ins accepts every signature, or may lose its votes in a power cut. So they exist only in
// lab/bench/, and the daemon has no switch for them. Stand-in signatures are invalid for any real verifier, so the
// clients' process installs them too.

import crypto from 'node:crypto';
import fs from 'node:fs';
import { createRequire, syncBuiltinESMExports } from 'node:module';
import { sodium } from '../../../crypto/sodium.ts';
import { chooseDefaultBackend } from '../../../storage/open.ts';

export interface StandIns {
  /** Signatures are hashes and always verify. Every verifying process needs this setting too. */
  readonly sign: boolean;
  /** Nothing is forced to disk: written, and left to the operating system. */
  readonly sync: boolean;
}

/** Call this before the project's modules for keys and signatures are loaded. */
export async function install({ sign, sync }: StandIns): Promise<void> {
  if (sign) standInForSignatures();
  if (sync) await standInForSyncs();
  // Named imports of Node's modules see the change.
  syncBuiltinESMExports();
}

function standInForSignatures(): void {
  // Deterministic, different for different bytes, and S = 1 < L, so the signature passes every format check.
  const signature = (_algorithm: unknown, bytes: NodeJS.ArrayBufferView): Buffer => {
    const out = Buffer.alloc(64);
    out.set(crypto.createHash('sha256').update(bytes).digest());
    out[32] = 1;
    return out;
  };
  Object.assign(crypto, { sign: signature, verify: () => true });
  if (sodium !== undefined) Object.assign(sodium, { crypto_sign_verify_detached: () => true });
}

async function standInForSyncs(): Promise<void> {
  const { open, constants } = fs;
  const done = (_fd: number, callback: (error: null) => void): void => {
    setImmediate(callback, null);
  };
  const unsyncedOpen = (path: fs.PathLike, flags: number | string, ...rest: unknown[]): unknown => {
    const plain = typeof flags === 'number' ? flags & ~(constants.O_DSYNC | constants.O_SYNC) : flags;
    return Reflect.apply(open, fs, [path, plain, ...rest]);
  };
  Object.assign(fs, { fsync: done, fdatasync: done, open: unsyncedOpen });
  // Patches the function with which the binding passes a batch to the engine that a new log gets.
  const require = createRequire(import.meta.url);
  const batch: unknown =
    (await chooseDefaultBackend()) === 'rocksdb'
      ? createRequire(require.resolve('#rocksdb'))('./chained-batch.js')
      : require('classic-level/chained-batch.js').ChainedBatch;
  if (typeof batch !== 'function') throw new Error('bench: the engine keeps its batches elsewhere');
  const prototype: { _write?: (options: object, callback: unknown) => unknown } = batch.prototype;
  const write = prototype._write;
  if (write === undefined) throw new Error('bench: the engine writes its batches elsewhere');
  prototype._write = function unsynced(options, callback) {
    return write.call(this, { ...options, sync: false }, callback);
  };
}
