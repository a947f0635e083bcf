// A client's knowledge of the chain: the highest certified block, and the current view with its primary.
// No single replica can move either. The head rises only with a verified certificate. The view rises with a
// certificate, or when f+1 replicas claim it. A wrong view would cost only time, but a wrong head could make bundles
// expire. A new epoch resets the view to 0, and replaces an older head by the last block of the previous epoch.

import { native } from '../../crypto/native.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { proofOf, quorumsOf } from '../../protocol/base/modes.ts';
import type { Quorums } from '../../protocol/base/quorum.ts';
import {
  asHeight,
  asView,
  type Epoch,
  type Hash,
  type Height,
  type ReplicaId,
  type View,
} from '../../protocol/base/types.ts';
import type { Parameters } from '../../protocol/chain/genesis.ts';
import { primaryIn } from '../../protocol/epoch/document.ts';
import {
  decodeEpochProof,
  type EpochChain,
  type EpochDocument,
  verifyCertificate,
} from '../../protocol/verify/verify.ts';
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
  #claimed: number[];
  #document: EpochDocument;
  #quorums: Quorums;

  constructor(epochs: EpochChain) {
    this.#epochs = epochs;
    this.#document = epochs.last;
    this.#quorums = quorumsOf(this.#document);
    this.#claimed = this.#document.members.map(() => 0);
    this.#headOfEpoch();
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
  enter(): Certificate | null {
    this.#document = this.#epochs.last;
    this.#quorums = quorumsOf(this.#document);
    this.#claimed = this.#document.members.map(() => 0);
    this.#view = asView(0);
    return this.#headOfEpoch();
  }

  /** [EPO-30] Replaces a head of an earlier epoch with the end of the last finished epoch. */
  #headOfEpoch(): Certificate | null {
    const before = this.#head.certificate;
    const proof = decodeEpochProof(native.sha256, this.#epochs.proofs.at(-1) ?? new Uint8Array(0));
    if ('refused' in proof || before?.epoch === this.epoch) return null; // epoch 0 has no epoch proof

    const { certificate } = proof;
    this.#head = { height: certificate.height, hash: certificate.hash, certificate };
    return before !== null && this.#epochs.rulesOut(before) ? before : null;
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
    return primaryIn(this.#document, this.#view);
  }

  /** Records the head that a replica reports. Returns an error code if no honest replica would send this report. */
  hear(from: ReplicaId, { epoch, view, primary, height, certificate }: Head): string | undefined {
    // The epoch is unknown or over. The report is useless, but it is no lie.
    if (epoch !== this.epoch) return undefined;
    if (primary !== primaryIn(this.#document, view)) return 'head-primary';

    const code = this.hearCertificate({ height, certificate });
    if (code !== undefined) return code;

    this.#claimed[from] = view;
    // One of `oneHonest` replicas is honest. So if all of them have reached a view, an honest replica has.
    const sorted = [...this.#claimed].sort((a, b) => b - a);
    this.#enter(asView(sorted[this.quorums.oneHonest - 1] ?? 0));
    return undefined;
  }

  /** Records the certificate in any node's head. Returns an error code if no honest node would send it. */
  hearCertificate({ height, certificate }: Pick<Head, 'height' | 'certificate'>): string | undefined {
    if (certificate === null) return undefined;
    if (certificate.height > height) return 'head-certificate';

    // Verify the certificate only if it is above the known head.
    if (certificate.height <= this.height) return undefined;
    const signers = this.#epochs.signersOf(certificate.epoch);
    if (signers === undefined || certificate.phase !== proofOf(signers).phase) return 'head-certificate';
    if (verifyCertificate(certificate, signers) !== null) return 'head-certificate';
    this.certified(certificate);
    return undefined;
  }

  /** Records a verified commit certificate, which also proves that a quorum was in its view. */
  certified(certificate: Certificate): void {
    if (certificate.height <= this.height) return;
    this.#head = { height: certificate.height, hash: certificate.hash, certificate };
    if (certificate.epoch === this.epoch) this.#enter(certificate.view);
  }

  #enter(view: View): void {
    if (view > this.#view) this.#view = view;
  }
}
