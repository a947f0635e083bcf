// Values of the protocol as JSON: headers, blocks, grants and evidence. Hashes, keys and signatures are in
// hex, and the transactions of a block are in the encoding that was asked for. schemas.ts describes the same shapes.
//
// The decoded fields of a header are for people. A verifier hashes `headerBytes`, and compares those fields with
// the bytes.

import { describeOffence } from '../../client/proofs/offences.ts';
import { headerToJson } from '../../client/proofs/served-block.ts';
import { systemTransactionIndexes } from '../../client/system.ts';
import { toBase64 } from '../../crypto/base64.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { asMillis } from '../../protocol/base/types.ts';
import type { Block } from '../../protocol/chain/block.ts';
import { NO_END } from '../../protocol/chain/grant.ts';
import { certificateToJson } from '../../protocol/verify/verify.ts';
import type { CertifiedChain } from '../gateway/receipt-maker.ts';
import type { ReplicaPort } from '../ports.ts';
import type { EvidenceSource } from '../replica/evidence-store.ts';
import { nextBlockTime } from '../shared/quorum-clock.ts';

export type Encoding = 'hex' | 'base64';

export function encodeBytes(bytes: Bytes, encoding: Encoding): string {
  return encoding === 'hex' ? toHex(bytes) : toBase64(bytes);
}

export function blockToJson({ block, links, certificate }: CertifiedChain, encoding: Encoding) {
  return {
    kind: 'block' as const,
    header: headerToJson(block.header, block.hash),
    headerBytes: toHex(block.headerBytes),
    links: links.map(toHex),
    certificate: certificateToJson(certificate),
    encoding,
    bundles: bundlesToJson(block, encoding),
  };
}

function bundlesToJson(block: Block, encoding: Encoding) {
  return block.bundles.map(({ digest, client, session, sequence, validUntil, expiresAt, signature, transactions }) => ({
    digest: toHex(digest),
    client: toHex(client),
    session,
    sequence,
    validUntil,
    expiresAt,
    signature: toHex(signature),
    transactions: transactions.map((transaction) => encodeBytes(transaction, encoding)),
    system: systemTransactionIndexes(transactions),
  }));
}

/** The issuers and their lists, after this replica's last decided block. */
export const grantsToJson = (replica: ReplicaPort) => ({
  epoch: replica.document.epoch,
  height: replica.explain().height,
  time: asMillis(nextBlockTime(replica)),
  issuers: replica.grants().map(({ issuer, serial, grants }) => ({
    issuer: toHex(issuer),
    serial,
    grants: [...grants].map(([client, { name = '', share, end }]) => ({
      client,
      name,
      share,
      end: end === NO_END ? null : end,
    })),
  })),
});

export const evidenceToJson = ({ pieces, newViews }: Pick<EvidenceSource, 'pieces' | 'newViews'>) => ({
  evidence: pieces.map(({ id, culprit, name, conflict, bytes, keptAt }) => ({
    id,
    culprit: { replica: culprit, name },
    ...conflict,
    words: describeOffence(conflict),
    bytes,
    keptAt,
  })),
  newViews: newViews.map(({ id, view, bytes }) => ({ id, view, bytes })),
});
