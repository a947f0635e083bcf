// [REC-21] Finds the headers for the certificates that a stopped node shows in a recovery. A header says that the
// node's log leads to the block. `synod recover freeze` and the simulator both call this, so it reads no file.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import type { Height } from '../../protocol/base/types.ts';
import { blockHash } from '../../protocol/chain/block.ts';
import type { RecoveredLog } from '../../protocol/chain/log-records.ts';
import type { CertificateWithHeader } from '../../protocol/engine/recovery-plan.ts';
import { acceptedBlocksUpTo } from './accepted-chain.ts';

export interface DecidedHeaders {
  readonly head: Height;
  /** Returns undefined if the log lacks this block. */
  headerAt(height: Height): Bytes | undefined;
}

export function withHeaders(
  certificates: readonly Certificate[],
  log: DecidedHeaders,
  recovered: Pick<RecoveredLog, 'accepted'> & Partial<Pick<RecoveredLog, 'checkpoint'>>,
): CertificateWithHeader[] {
  const findHeader = ({ height, hash }: Certificate): Bytes | null => {
    if (height > log.head) return acceptedBlocksUpTo({ height, hash }, { log, recovered })?.at(-1)?.headerBytes ?? null;

    // A log that begins at a checkpoint has only the header of that block.
    const header = log.headerAt(height) ?? recovered.checkpoint?.header;
    return header !== undefined && equalBytes(blockHash(native.sha256, header), hash) ? header : null;
  };
  return certificates.map((certificate) => ({ certificate, header: findHeader(certificate) }));
}
