// GET /v1/grants: the issuers and their lists, after this replica's last decided block.

import { toHex } from '../../crypto/bytes.ts';
import { NO_END } from '../../protocol/chain/grant.ts';
import type { ReplicaPort } from '../ports.ts';

export const grantsForm = (replica: ReplicaPort) => ({
  epoch: replica.document.epoch,
  height: replica.explain().height,
  issuers: replica.grants().map(({ issuer, serial, grants }) => ({
    issuer: toHex(issuer),
    serial,
    grants: [...grants].map(([client, { share, end }]) => ({ client, share, end: end === NO_END ? null : end })),
  })),
});
