// The JSON file in which one member tells the others what it remembers, during a recovery (recover.ts). `synod recover
// freeze` writes the file, and `synod recover draft` reads it.
//
// The file has the member's latest certificates, with the headers of their blocks, and its epoch proofs. The reader
// verifies all of these. The reader cannot verify that the member is really frozen, or that it has left out no later
// certificate. The member's operator answers for those two claims.

import { z } from 'zod';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { acceptedBlocksUpTo } from '../../daemon/node/accepted-chain.ts';
import { decodeStoredCertificate } from '../../keys/guard/recovery.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { blockHash } from '../../protocol/chain/block.ts';
import { NAME_PATTERN } from '../../protocol/chain/genesis.ts';
import type { RecoveredLog } from '../../protocol/chain/log-records.ts';
import { JSON_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import { decodeCertificate, encodeCertificate, isRefusal } from '../../protocol/wire/codec.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { hexBytes as hex } from '../shared/control-file.ts';
import { CommandError } from '../shared/errors.ts';
import { fromCheckedHex, InputError, parseJsonText, tryReadJsonFile } from '../shared/input-files.ts';
import { type OutputFile, type OutputKind, PRIVATE, PUBLIC } from '../shared/output-files.ts';

/** A certificate and its block's header, which is null if no available log leads to the block. */
export interface CertificateWithHeader {
  readonly certificate: Certificate;
  readonly header: Bytes | null;
}

export interface Memory {
  readonly chainId: string;
  /** The encoded epoch proofs up to the latest epoch that the member knows. */
  readonly proofs: readonly Bytes[];
  readonly member: string;
  /**
   * True if the member knows its votes in this epoch, and signs no more.
   * False for an observer, or after a lost sign-state.
   */
  readonly isFrozen: boolean;
  readonly found: readonly CertificateWithHeader[];
  /** [REC-33] The log has these blocks without a gap. */
  readonly log: { readonly from: number; readonly to: number };
  readonly hasApp: boolean;
  /** The newest stable checkpoint of a pruned log. */
  readonly state: Bytes | null;
}

/** The part of a log that this file reads. The simulator has its own implementation. */
export interface LocalLog {
  readonly log: Pick<LogStore, 'head' | 'lowest' | 'readDecided'>;
  readonly recovered: Pick<RecoveredLog, 'accepted'> & Partial<Pick<RecoveredLog, 'checkpoint'>>;
}

/**
 * [REC-21] The certificate that the guard holds (`lock`), the last one among the decided blocks,
 * and that of the epoch's `start`.
 */
export async function collectLatestCertificates(
  own: LocalLog,
  lock: Bytes | null,
  start?: Certificate,
): Promise<CertificateWithHeader[]> {
  const { log } = own;
  const certificates = lock === null ? [] : [decodeStoredCertificate(lock)];
  if (start !== undefined) certificates.push(start);

  // If the head is a checkpoint from peers, the log lacks the last blocks.
  for (let { head } = log; head >= log.lowest && head > 0; head = asHeight(head - 1)) {
    const bytes = (await log.readDecided(head))?.certificate ?? null;
    if (bytes === null) continue;
    certificates.push(decodeStoredCertificate(bytes));
    break;
  }

  const certified: CertificateWithHeader[] = [];
  for (const certificate of certificates)
    certified.push({ certificate, header: await findCertifiedHeader(own, certificate) });
  return certified;
}

/** Null: the log does not lead to this block. */
async function findCertifiedHeader(own: LocalLog, { height, hash }: Certificate): Promise<Bytes | null> {
  const { log, recovered } = own;
  if (height > log.head) return acceptedBlocksUpTo({ height, hash }, own)?.at(-1)?.headerBytes ?? null;
  // A log that begins at a checkpoint has only the header of that block.
  const header = (await log.readDecided(height))?.bytes.header ?? recovered.checkpoint?.header;
  return header !== undefined && equalBytes(blockHash(native.sha256, header), hash) ? header : null;
}

const schema = z.strictObject({
  synod: z.literal('memory'),
  version: z.literal(1),
  chainId: hex,
  member: z.string().regex(NAME_PATTERN),
  isFrozen: z.boolean(),
  found: z.array(z.strictObject({ certificate: hex, header: hex.nullable() })).max(8),
  links: z.array(hex),
  log: z.strictObject({ from: z.int(), to: z.int() }),
  hasApp: z.boolean(),
  state: hex.nullable(),
});

export const MEMORY_FILE: OutputKind = {
  name: 'a file of `recover freeze`',
  matches: (path) => tryReadJsonFile(path, schema, JSON_CHARS_MAX) !== undefined,
};

export async function writeMemoryFile(output: OutputFile, { found, proofs, state, ...memory }: Memory): Promise<void> {
  const json: z.input<typeof schema> = {
    synod: 'memory',
    version: 1,
    ...memory,
    found: found.map(({ certificate, header }) => ({
      certificate: toHex(encodeCertificate(certificate)),
      header: header === null ? null : toHex(header),
    })),
    links: proofs.map(toHex),
    state: state && toHex(state),
  };
  // The state of a checkpoint lists the clients, which a permissioned chain shows only to its readers.
  await output.write(`${JSON.stringify(json, null, 2)}\n`, state === null ? PUBLIC : PRIVATE);
}

/** `file` names the source of the text in errors. */
export function parseMemory(text: string, file: string): Memory {
  const malformedError = (problem: string) =>
    new CommandError({
      code: 'memory-file-malformed',
      sentence: `${file}: ${problem}`,
      remedy: 'Give files that `synod recover freeze` wrote, unchanged.',
    });

  let json: unknown;
  try {
    json = parseJsonText(text, file);
  } catch (error) {
    throw error instanceof InputError ? malformedError(error.problem) : error;
  }
  const { data, error } = schema.safeParse(json);
  if (error) throw malformedError(`${error.issues[0]?.path.join('.') || '(document)'}: ${error.issues[0]?.message}`);

  const { found, links, state, ...memory } = data;
  return {
    ...memory,
    state: state === null ? null : fromCheckedHex(state),
    proofs: links.map(fromCheckedHex),
    found: found.map(({ certificate, header }) => {
      const decoded = decodeCertificate(fromCheckedHex(certificate));
      if (isRefusal(decoded)) throw malformedError(`found.certificate: ${decoded.refused}`);
      return { certificate: decoded, header: header === null ? null : fromCheckedHex(header) };
    }),
  };
}
