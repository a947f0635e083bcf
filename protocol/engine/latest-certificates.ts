// [REC-21] Finds the headers for the certificates that a stopped node shows in a recovery. A header says that the
// node's log leads to the block.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import type { Certificate } from '../base/certificate.ts';
import type { Height } from '../base/types.ts';
import { blockHash } from '../chain/block.ts';
import type { RecoveredLog } from '../chain/log-records.ts';
import { acceptedBlocksUpTo } from './accepted-chain.ts';
import type { CertificateWithHeader } from './recovery-plan.ts';

export interface DecidedHeaders {
  readonly head: Height;
  /** Returns undefined if the log lacks this block. */
  headerAt(height: Height): Bytes | undefined;
}

export function withHeaders(
  sha256: Sha256,
  certificates: readonly Certificate[],
  log: DecidedHeaders,
  recovered: Pick<RecoveredLog, 'accepted'> & Partial<Pick<RecoveredLog, 'checkpoint'>>,
): CertificateWithHeader[] {
  const findHeader = ({ height, hash }: Certificate): Bytes | null => {
    if (height > log.head)
      return acceptedBlocksUpTo(sha256, { height, hash }, { log, recovered })?.at(-1)?.headerBytes ?? null;

    // A log that begins at a checkpoint has only the header of that block.
    const header = log.headerAt(height) ?? recovered.checkpoint?.header;
    return header !== undefined && equalBytes(blockHash(sha256, header), hash) ? header : null;
  };
  return certificates.map((certificate) => ({ certificate, header: findHeader(certificate) }));
}
