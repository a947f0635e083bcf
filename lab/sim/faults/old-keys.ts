// The long-range attack: a thief has all keys of a run's ended epochs, and shows forged blocks to verifiers that know
// how those epochs ended (EPO-28, EPO-29). run.ts tries this after the liveness phase.
//
// The thief's certificates are valid, so signatures cannot tell a forged block from a real one. A verifier must also
// demand an inclusion proof, which shows that the block lies below the epoch's known last block. The real blocks are
// shown too, so that a verifier which refuses everything does not pass.

import { inclusionProof, leafHash } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import { type Certificate, voteSigningBytes } from '../../../protocol/base/certificate.ts';
import { asHash, asHeight, asWallTime } from '../../../protocol/base/types.ts';
import {
  type BlockHeader,
  blockHash,
  type EpochInclusion,
  encodeHeader,
  logLeafData,
} from '../../../protocol/chain/block.ts';
import { EpochChain } from '../../../protocol/verify/epoch-chain.ts';
import { ChainVerifier, verifyCertificate } from '../../../protocol/verify/verify.ts';
import { fail } from '../failure.ts';
import { nodeOf } from '../membership.ts';
import type { Random } from '../random.ts';
import type { Cluster } from '../world/cluster.ts';

const { sha256 } = native;

/** Fails if a verifier accepts a forged block of an ended epoch, or refuses a real one with its inclusion proof. */
export function tryOldKeys(cluster: Cluster, random: Random): void {
  const { genesis, checks } = cluster;
  const epochs = new EpochChain({ genesis, crypto: cluster.epochs.contextOf(0)!.crypto }); // every run has epoch 0
  for (let proof = checks.ends.get(0); proof !== undefined; proof = checks.ends.get(epochs.last.epoch)) {
    const { epoch, start } = epochs.last;
    const next = epochs.addEnd(proof);
    if ('refused' in next) fail('certificates-verify', `the end of epoch ${epoch} does not verify: ${next.refused}`);
    const end = proof.certificate;
    const headers = checks.headers.slice(0, end.height);
    const show = (what: string, header: BlockHeader, inclusion: EpochInclusion | null, isTrue: boolean) => {
      if (acceptedByVerifiers(cluster, epochs, { header, inclusion, like: end }).includes(!isTrue))
        fail(
          'old-keys-prove-nothing',
          `a verifier ${isTrue ? 'refuses' : 'believes'} ${what} at height ${header.height}; epoch ${epoch} ended at ${end.height}`,
        );
    };
    for (const height of [random.between(start.height + 1, end.height), end.height]) {
      const header = headers[height - 1]!; // not above the end
      const inclusion = inclusionIn(headers, height);
      const forged = { ...header, time: asWallTime(header.time + 1) };
      show('the true block', header, inclusion, true);
      show('a forged block', forged, null, false);
      show('a forged block with the inclusion proof of the true one', forged, inclusion, false);
    }
    const above = { ...headers.at(-1)!, height: asHeight(end.height + 1), parent: end.hash };
    show('a block above the end', above, null, false);
  }
}

/** Returns the proof that a block lies below the last of these headers; null for the last one. */
export function inclusionIn(headers: readonly BlockHeader[], height: number): EpochInclusion | null {
  const leaves = headers.map(logLeafData);
  const nextLeaf = leaves[height];
  if (nextLeaf === undefined) return null;
  const hashes = leaves.map((leaf) => leafHash(sha256, leaf));
  return { nextLeaf, path: inclusionProof(sha256, hashes, height).map(asHash) };
}

/** Signs the header with the keys that signed `like`. Returns for each verifier whether it believes the block. */
function acceptedByVerifiers(
  cluster: Cluster,
  epochs: EpochChain,
  {
    header,
    inclusion,
    like,
  }: { readonly header: BlockHeader; readonly inclusion: EpochInclusion | null; readonly like: Certificate },
): boolean[] {
  const document = epochs.at(like.epoch)!;
  const signers = epochs.signersOf(like.epoch)!; // its end is known
  const headerBytes = encodeHeader(header);
  const vote = { ...like, height: header.height, hash: blockHash(sha256, headerBytes) };
  const signatures = like.signatures.map(({ replica }) => {
    const key = cluster.epochs.keyOf(document.members[replica]!.publicKey) ?? cluster.keys[nodeOf(document, replica)]!;
    return { replica, signature: key.sign(voteSigningBytes(document.chainId, vote)) };
  });
  const certificate = { ...vote, signatures };
  const follower = new ChainVerifier({
    ...signers,
    parameters: document.parameters,
    epochs,
    trusted: null,
    pendingMax: 1,
  });
  const proven = follower.feed({ headerBytes, bundles: null, certificate, inclusion });
  return [verifyCertificate(certificate, signers, inclusion) === null, !('refused' in proven) && proven.length > 0];
}
