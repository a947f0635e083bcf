// Patches the binary of rocksdb 5.2.1 for Linux x64 with glibc, so that it loads under Node 22 and later.
//
// Those versions of Node export nine symbols of the scanner of `std::regex`. The binary has the same symbols, compiled
// for another layout of `std::string`. The dynamic loader prefers Node's symbols, and the process aborts while the
// binary loads. The patch gives the binary's symbols protected visibility, so that the binary calls its own code.
//
// The patch changes nine bytes of the symbol table, and no code. The hashes of its input and its output are pinned.
// The build applies it to a copy (tools/vendor.mjs). A running node never does, so its files may be read-only.

import { createHash } from 'node:crypto';

/** The path of the binary in the package rocksdb. */
export const GLIBC_BINARY = 'prebuilds/linux-x64/node.napi.glibc.node';
export const ORIGINAL_SHA256 = '27888aa3d9c93eda11a0960141f34bc192d534120889aeda50b6daa84880b239';
export const PATCHED_SHA256 = 'e6d7416815c79c202593da563b293bf844916c739010355128bcb216be9926cb';

/** The mangled name of `std::__detail::_Scanner`. */
const SCANNER_PREFIX = '_ZNSt8__detail8_Scanner';

// The offsets of fields in Elf64_Ehdr, Elf64_Shdr and Elf64_Sym, and two constants, as in `man 5 elf`.
const HEADER = { sectionsOffset: 40, sectionCount: 60 };
const SECTION = { type: 4, offset: 24, size: 32, link: 40, end: 64 };
const SYMBOL = { name: 0, visibility: 5, end: 24 };
const SHT_DYNSYM = 11;
const STV_PROTECTED = 3;

export const hashBinary = (binary: Buffer): string => createHash('sha256').update(binary).digest('hex');

/** Returns a patched copy. Throws if the original or the copy does not have its pinned hash. */
export function patchRocksBinary(original: Buffer): Buffer {
  assertHash(original, ORIGINAL_SHA256);

  const patched = Buffer.from(original);
  for (const { name, offset } of readDynamicSymbols(original))
    if (name.startsWith(SCANNER_PREFIX)) patched[offset + SYMBOL.visibility] = STV_PROTECTED;

  assertHash(patched, PATCHED_SHA256);
  return patched;
}

function assertHash(binary: Buffer, expected: string): void {
  const actual = hashBinary(binary);
  if (actual !== expected) throw new Error(`the binary of rocksdb has the SHA-256 ${actual}, and not ${expected}`);
}

/** Yields the name of each dynamic symbol, and the offset of its entry. The file must be a valid ELF64 library. */
function* readDynamicSymbols(elf: Buffer): Generator<{ name: string; offset: number }> {
  const readU64 = (offset: number) => Number(elf.readBigUInt64LE(offset));
  const sectionAt = (index: number) => readU64(HEADER.sectionsOffset) + index * SECTION.end;

  const sections = Array.from({ length: elf.readUInt16LE(HEADER.sectionCount) }, (_, index) => sectionAt(index));
  const symbols = sections.find((at) => elf.readUInt32LE(at + SECTION.type) === SHT_DYNSYM)!; // every library has one
  const namesStart = readU64(sectionAt(elf.readUInt32LE(symbols + SECTION.link)) + SECTION.offset);

  const start = readU64(symbols + SECTION.offset);
  const end = start + readU64(symbols + SECTION.size);
  for (let offset = start; offset < end; offset += SYMBOL.end) {
    const nameStart = namesStart + elf.readUInt32LE(offset + SYMBOL.name);
    yield { name: elf.toString('latin1', nameStart, elf.indexOf(0, nameStart)), offset };
  }
}
