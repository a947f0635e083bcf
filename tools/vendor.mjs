// A step of the build (setup.mjs): copies msgpackr and rocksdb to dist/vendor/.
//
// npm cannot install these two packages safely for a user (docs/explain/adr/0005-dependencies.md). So they are
// development dependencies, and `imports` of package.json leads `#msgpackr` and `#rocksdb` to the copies. A clone and
// every installation therefore run the same files.
//
// The copy of msgpackr has no accelerator. The copy of rocksdb has no install script, and has the patched binary. npm's
// `bundleDependencies` would not do, because npm runs the install scripts of bundled packages too.

import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { GLIBC_BINARY, hashBinary, PATCHED_SHA256, patchRocksBinary } from '../dist/storage/rocks-patch.js';

const root = dirname(import.meta.dirname);

/** For each package: the files to copy. They leave out msgpackr's native accelerator and rocksdb's C++ sources. */
const FILES = {
  msgpackr: /^((index|pack|unpack|iterators|scan)\.js|LICENSE)$/,
  rocksdb: /^([\w-]+\.js|prebuilds[/\\].*\.node|(.*[/\\])?(LICENSE|COPYING)[^/\\]*)$/,
};

/** Writes each copy that is missing, outdated or damaged. */
export function vendorPackages() {
  for (const [name, files] of Object.entries(FILES)) {
    const from = join(root, 'node_modules', name);
    const to = join(root, 'dist', 'vendor', name);
    const { version, license, type = 'commonjs' } = JSON.parse(readFileSync(join(from, 'package.json'), 'utf8'));
    const manifest = `${JSON.stringify({ name, version, license, type }, null, 2)}\n`;
    const binary = name === 'rocksdb' ? join(GLIBC_BINARY) : undefined;

    const isCurrent = readIfPresent(join(to, 'package.json')).toString() === manifest;
    const isIntact = binary === undefined || hashBinary(readIfPresent(join(to, binary))) === PATCHED_SHA256;
    if (isCurrent && isIntact) continue;

    for (const file of readdirSync(from, { recursive: true }).filter((file) => files.test(file))) {
      const content = readFileSync(join(from, file));
      writeAtomically(join(to, file), file === binary ? patchRocksBinary(content) : content);
    }
    // The manifest comes last, because it marks the copy as complete.
    writeAtomically(join(to, 'package.json'), manifest);
  }
}

function readIfPresent(path) {
  return existsSync(path) ? readFileSync(path) : Buffer.alloc(0);
}

/** Another process may load the file at any time. */
function writeAtomically(path, content) {
  const partial = `${path}.${process.pid}`;
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(partial, content);
  renameSync(partial, path);
}
