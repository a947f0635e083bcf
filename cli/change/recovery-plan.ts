// Chooses the block at which a recovery ends its epoch, and says what is lost: from certificates alone. Pure.

import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { blockHash } from '../../protocol/chain/block.ts';
import { signersOf } from '../../protocol/verify/epoch-chain.ts';
import { type EpochDocument, verifyCertificate } from '../../protocol/verify/verify.ts';
import type { Found } from './memory-file.ts';

/** The certificates in one file. */
export interface FileCertificates {
  readonly file: string;
  /** The member that wrote this file and the epoch that it sealed, if any. */
  readonly sealed: { readonly member: string; readonly epoch: number } | null;
  readonly found: readonly Found[];
}

export interface RecoveryBase {
  readonly certificate: Certificate;
  readonly header: Uint8Array;
}

export interface RecoveryPlan {
  /** Null if no certificate of this epoch has an available block. */
  readonly base: RecoveryBase | null;
  /** Files with invalid certificates. */
  readonly refused: readonly { readonly file: string; readonly code: string }[];
  /** Members that remember what they have signed, and sign nothing more in this epoch. */
  readonly sealed: readonly string[];
  /** If this many members are sealed, every decision involved one of them, and the others cannot form a quorum. */
  readonly sealedMin: number;
  /** Certified blocks above or beside the base that no available log leads to. */
  readonly lost: readonly { readonly file: string; readonly height: number; readonly hash: string }[];
}

/** [REC-21] The base is the latest certificate, by view and then height, whose block is available. */
export function planRecovery(
  epoch: EpochDocument,
  evidence: readonly FileCertificates[],
  crypto: Crypto = native,
): RecoveryPlan {
  const signers = signersOf(epoch, crypto);
  const refused: { file: string; code: string }[] = [];
  const valid = evidence.flatMap(({ file, found }) =>
    found.flatMap(({ certificate, header }) => {
      // Older epochs are in the history already.
      if (certificate.epoch < epoch.epoch) return [];
      const problem = verifyCertificate(certificate, signers);
      if (problem !== null) refused.push({ file, code: problem.refused });
      const isHeader = header !== null && equalBytes(blockHash(native.sha256, header), certificate.hash);
      return problem === null ? [{ file, certificate, header: isHeader ? header : null }] : [];
    }),
  );
  valid.sort((a, b) => later(b.certificate, a.certificate));
  const base = valid.find(({ header }) => header !== null);
  const { n, quorum } = quorumsOf(epoch);
  const isLost = ({ certificate }: { readonly certificate: Certificate }) =>
    base === undefined ||
    (later(certificate, base.certificate) > 0 && !equalBytes(certificate.hash, base.certificate.hash)) ||
    (certificate.phase === 'commit' && certificate.height > base.certificate.height);
  return {
    base: base?.header ? { certificate: base.certificate, header: base.header } : null,
    refused,
    sealed: [...new Set(evidence.flatMap(({ sealed }) => (sealed?.epoch === epoch.epoch ? sealed.member : [])))],
    sealedMin: n - quorum + 1,
    lost: valid.filter(isLost).map(({ file, certificate: { height, hash } }) => ({ file, height, hash: toHex(hash) })),
  };
}

const later = (a: Certificate, b: Certificate): number => a.view - b.view || a.height - b.height;
