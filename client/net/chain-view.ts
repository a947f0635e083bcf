// A client's knowledge of the chain: the highest certified block, and the current view with its primary.
// No single replica can move either. The head rises only with a verified certificate. The view rises with a
// certificate, or when f+1 replicas claim it. A wrong view would cost only time, but a wrong head could make bundles
// expire. A new epoch resets the view to 0, and replaces an older head by the last block of the previous epoch.

import { native } from '../../crypto/native.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { proofKindOf, quorumsOf } from '../../protocol/base/modes.ts';
import type { Quorums } from '../../protocol/base/quorum.ts';
import {
  asHash,
  asHeight,
  asView,
  type Epoch,
  type Hash,
  type Height,
  type ReplicaId,
  type View,
} from '../../protocol/base/types.ts';
import type { Parameters } from '../../protocol/chain/genesis.ts';
import { primaryOfView } from '../../protocol/epoch/document.ts';
import {
  decodeEpochProof,
  type EpochChain,
  type EpochDocument,
  verifyCertificate,
} from '../../protocol/verify/verify.ts';
import { copyBytes } from '../../protocol/wire/bytes.ts';
import type { Head } from '../../protocol/wire/client-messages.ts';

export interface CertifiedHead {
  readonly height: Height;
  /** Null at height 0. */
  readonly hash: Hash | null;
  readonly certificate: Certificate | null;
}

export class ChainView {
  readonly #epochs: EpochChain;
  #head: CertifiedHead = { height: asHeight(0), hash: null, certificate: null };
  #view: View = asView(0);
  /** The highest view that each replica claimed; one entry for each member. */
  #claimedViews: number[];
  #document: EpochDocument;
  #quorums: Quorums;

  constructor(epochs: EpochChain) {
    this.#epochs = epochs;
    this.#document = epochs.last;
    this.#quorums = quorumsOf(this.#document);
    this.#claimedViews = this.#document.members.map(() => 0);
    this.#moveHeadToEpochStart();
  }

  /** The epoch whose members the client connects to. */
  get epoch(): Epoch {
    return this.#document.epoch;
  }
  get document(): EpochDocument {
    return this.#document;
  }
  get parameters(): Parameters {
    return this.#document.parameters;
  }
  get quorums(): Quorums {
    return this.#quorums;
  }

  /**
   * Enters the latest known epoch, at view 0.
   * If the end of an epoch shows that the previous head is not in the chain, returns that head.
   */
  enterLatestEpoch(): Certificate | null {
    this.#document = this.#epochs.last;
    this.#quorums = quorumsOf(this.#document);
    this.#claimedViews = this.#document.members.map(() => 0);
    this.#view = asView(0);
    return this.#moveHeadToEpochStart();
  }

  /** [EPO-30] Replaces a head of an earlier epoch with the end of the last finished epoch. */
  #moveHeadToEpochStart(): Certificate | null {
    const before = this.#head.certificate;
    const proof = decodeEpochProof(native.sha256, this.#epochs.proofs.at(-1) ?? new Uint8Array(0));
    if ('refused' in proof || before?.epoch === this.epoch) return null; // epoch 0 has no epoch proof

    const { certificate } = proof;
    this.#head = { height: certificate.height, hash: certificate.hash, certificate };
    return before !== null && this.#epochs.rulesOutBlock(before) ? before : null;
  }

  get head(): CertifiedHead {
    return this.#head;
  }
  get height(): Height {
    return this.#head.height;
  }
  get view(): View {
    return this.#view;
  }
  get primary(): ReplicaId {
    return primaryOfView(this.#document, this.#view);
  }

  /** Records the head that a replica reports. Returns an error code if no honest replica would send this report. */
  recordReportedHead(from: ReplicaId, { epoch, view, primary, height, certificate }: Head): string | undefined {
    // The epoch is unknown or over. The report is useless, but it is no lie.
    if (epoch !== this.epoch) return undefined;
    if (primary !== primaryOfView(this.#document, view)) return 'head-primary';

    const code = this.verifyAndRecordHead({ height, certificate });
    if (code !== undefined) return code;

    this.#claimedViews[from] = view;
    // One of `oneHonest` replicas is honest. So if all of them have reached a view, an honest replica has.
    const sorted = [...this.#claimedViews].sort((a, b) => b - a);
    this.#maybeAdvanceView(asView(sorted[this.quorums.oneHonest - 1] ?? 0));
    return undefined;
  }

  /** Records the certificate in any node's head. Returns an error code if no honest node would send it. */
  verifyAndRecordHead({ height, certificate }: Pick<Head, 'height' | 'certificate'>): string | undefined {
    if (certificate === null) return undefined;
    if (certificate.height > height) return 'head-certificate';

    // Verify the certificate only if it is above the known head.
    if (certificate.height <= this.height) return undefined;
    const signers = this.#epochs.signersOf(certificate.epoch);
    if (signers === undefined || certificate.phase !== proofKindOf(signers).phase) return 'head-certificate';
    if (verifyCertificate(certificate, signers) !== null) return 'head-certificate';
    this.recordCertificate(certificate);
    return undefined;
  }

  /** Records a verified commit certificate, which also proves that a quorum was in its view. */
  recordCertificate(certificate: Certificate): void {
    if (certificate.height <= this.height) return;
    // A stream hands the same certificate to its consumer.
    this.#head = copyHead({ height: certificate.height, hash: certificate.hash, certificate });
    if (certificate.epoch === this.epoch) this.#maybeAdvanceView(certificate.view);
  }

  #maybeAdvanceView(view: View): void {
    if (view > this.#view) this.#view = view;
  }
}

/** Returns a head that shares no memory with this one. */
export function copyHead({ height, certificate }: CertifiedHead): CertifiedHead {
  if (certificate === null) return { height, hash: null, certificate };
  const hash = asHash(copyBytes(certificate.hash));
  const signatures = certificate.signatures.map((vote) => ({ ...vote, signature: copyBytes(vote.signature) }));
  return { height, hash, certificate: { ...certificate, hash, signatures } };
}
