// The JSON file in which one member tells the others what it remembers, during a recovery (recover.ts). `synod recover
// freeze` writes the file, and `synod recover draft` reads it.
//
// The file has the member's latest certificates, with the headers of their blocks, and its epoch proofs. The reader
// verifies all of these. The reader cannot verify that the member is really frozen, which blocks its log holds, or that
// it has left out no later certificate. The member's operator answers for those claims.

import { z } from 'zod';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { decodeStoredCertificate } from '../../keys/guard/recovery.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { gapAt } from '../../protocol/chain/gaps.ts';
import { NAME_PATTERN } from '../../protocol/chain/genesis.ts';
import { withHeaders } from '../../protocol/engine/latest-certificates.ts';
import type { CertificateWithHeader, NodeMemory } from '../../protocol/engine/recovery-plan.ts';
import { JSON_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import { decodeCertificate, encodeCertificate, isRefusal } from '../../protocol/wire/codec.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { hexBytes as hex } from '../shared/control-file.ts';
import { CommandError } from '../shared/errors.ts';
import { fromCheckedHex, InputError, parseJsonText, tryReadJsonFile } from '../shared/input-files.ts';
import { type OutputFile, type OutputKind, PRIVATE, PUBLIC } from '../shared/output-files.ts';

export interface Memory extends Omit<NodeMemory, 'epoch'> {
  readonly chainId: string;
  /** The encoded epoch proofs up to the latest epoch that the member knows. */
  readonly proofs: readonly Bytes[];
  /** The recoveries that the node has accepted, and that `proofs` lack, in hex. */
  readonly missingRecoveries?: readonly string[] | undefined;
  readonly found: readonly CertificateWithHeader[];
}

/** The part of a log that this file reads. */
export interface LocalLog {
  readonly log: Pick<LogStore, 'head' | 'lowest' | 'gaps' | 'readDecided'>;
  readonly recovered: Parameters<typeof withHeaders>[3];
}

/**
 * [REC-21] The certificate that the guard holds (`lock`), the last one among the decided blocks,
 * and that of the epoch's `start`.
 */
export async function collectLatestCertificates(
  { log, recovered }: LocalLog,
  lock: Bytes | null,
  start?: Certificate,
): Promise<CertificateWithHeader[]> {
  const certificates = lock === null ? [] : [decodeStoredCertificate(lock)];
  if (start !== undefined) certificates.push(start);

  // If the head is a checkpoint from peers, the log lacks the last blocks.
  const below = (height: number) => asHeight((gapAt(log.gaps, height)?.from ?? height) - 1);
  for (let height = log.head; height >= log.lowest && height > 0; height = below(height)) {
    const bytes = (await log.readDecided(height))?.certificate ?? null;
    if (bytes === null) continue;
    certificates.push(decodeStoredCertificate(bytes));
    break;
  }

  const headers = new Map<number, Bytes | undefined>();
  for (const { height } of certificates)
    if (height <= log.head) headers.set(height, (await log.readDecided(height))?.bytes.header);
  return withHeaders(
    native.sha256,
    certificates,
    { head: log.head, headerAt: (height) => headers.get(height) },
    recovered,
  );
}

/** One missing recovery is enough to make a draft's loss unknown, so a file need not name all. */
export const MISSING_RECOVERIES_MAX = 16;

const height = z.int().min(0);
const range = z.strictObject({ from: height, to: height });

/** A file has the optional fields only if it needs them, because a reader refuses the fields that it does not know. */
const schema = z.strictObject({
  synod: z.literal('memory'),
  version: z.literal(1),
  chainId: hex,
  member: z.string().regex(NAME_PATTERN),
  isFrozen: z.boolean(),
  enteredEpoch: z.int().min(0).optional(),
  missingRecoveries: z.array(z.hash('sha256')).max(MISSING_RECOVERIES_MAX).readonly().optional(),
  found: z.array(z.strictObject({ certificate: hex, header: hex.nullable() })).max(8),
  links: z.array(hex),
  log: range.extend({ lowest: height.optional(), gaps: z.array(range).readonly().optional() }),
  hasApp: z.boolean(),
  appHeight: height.optional(),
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
