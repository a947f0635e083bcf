// Decides whether this process may load the native binary of the package rocksdb. A binary that does not fit Node
// aborts the process while it loads, and JavaScript cannot catch that.
//
// The binary's hash puts it into one of three classes:
//   - Tested: the patched binary for Linux x64 with glibc (rocks-patch.ts). Only this one is the default for a new log.
//   - Published: another binary of rocksdb 5.2.1. It opens existing logs, which release 0.4 created under Node 20.
//   - Unknown: any other file. It is never loaded.
//
// A child process loads the binary first, which takes about 60 ms. This trial also covers future versions of Node, and
// so no list of versions is needed.
//
// Example: on macOS, a new log gets LevelDB. An existing RocksDB log opens there if the child process survives.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { dirname } from 'node:path';
import { errorMessageOf } from './errors.ts';
import { hashBinary, ORIGINAL_SHA256, PATCHED_SHA256 } from './rocks-patch.ts';

const PUBLISHED_SHA256 = [
  ORIGINAL_SHA256,
  'df4d8382d8d2722fd6934a28e9c14ac580d11e21fda373853a6db50af1e6ef77', // Linux x64 with musl
  '819ac53b19894a239d74fd8bfe6ea26945dac6cbf8dd93d2a4ccb6b5ddc8625f', // macOS
  '1e13cb652474eba85bd9193592a7e48ee5c6383f6bbb91e68533b9d75c040a73', // Windows
];

/** [KEY-6] The same option as in daemon/process/debugger.ts, which this folder cannot import. */
const NO_DEBUGGER = '--inspect-port=192.0.2.1:0';
const TRIAL_MS_MAX = 60_000;

interface RocksBinary {
  readonly path: string;
  readonly isTested: boolean;
}

let loadedBinary: RocksBinary | undefined;

/** Returns the path of the binary that the package rocksdb would load, or undefined if this platform has none. */
export function findRocksBinary(): string | undefined {
  const require = createRequire(import.meta.url);
  const main = require.resolve('#rocksdb');
  const loader: { path(folder: string): string } = createRequire(main)('node-gyp-build');
  try {
    return loader.path(dirname(main));
  } catch {
    return undefined;
  }
}

/** Loads the package rocksdb if that is safe. Returns undefined after a success, and otherwise the reason. */
export async function tryLoadRocks({ testedOnly }: { readonly testedOnly: boolean }): Promise<string | undefined> {
  try {
    const binary = loadedBinary ?? (await identifyBinary());
    if (testedOnly && !binary.isTested) return `${binary.path} is not the patched binary that synod is tested with`;
    if (loadedBinary !== undefined) return undefined;

    await loadInChildProcess(binary);
    await import('#rocksdb');
    loadedBinary = binary;
    return undefined;
  } catch (error) {
    return errorMessageOf(error);
  }
}

/** Throws if the binary is missing or unknown. */
async function identifyBinary(): Promise<RocksBinary> {
  const path = findRocksBinary();
  if (path === undefined) throw new Error(`rocksdb has no binary for ${process.platform}-${process.arch}`);

  const hash = hashBinary(await readFile(path));
  const isTested = hash === PATCHED_SHA256;
  if (!isTested && !PUBLISHED_SHA256.includes(hash)) throw new Error(`${path} has the unknown SHA-256 ${hash}`);
  return { path, isTested };
}

/** Throws if loading the binary kills a process. Leaves ordinary errors to the import, which has their messages. */
async function loadInChildProcess({ path, isTested }: RocksBinary): Promise<void> {
  // The child gets only the variables of the dynamic loader, because its core dump must not hold a passphrase.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => /^(DY)?LD_/.test(name)));
  const script = 'try { require(process.argv[1]); } catch {}';

  let exit: unknown[];
  try {
    const child = spawn(process.execPath, [NO_DEBUGGER, '-e', script, path], {
      env,
      cwd: '/',
      stdio: 'ignore',
      detached: true, // a Ctrl-C must not look like a crash
    });
    const timer = setTimeout(() => child.kill('SIGKILL'), TRIAL_MS_MAX);
    exit = await once(child, 'exit').finally(() => clearTimeout(timer));
  } catch (error) {
    // A command that has dropped root's rights may be unable to start Node. That says nothing about the binary.
    if (isTested) return;
    throw error;
  }

  const [code, signal] = exit;
  if (code !== 0) throw new Error(`${path} crashes under Node ${process.versions.node} (${signal ?? code})`);
}
