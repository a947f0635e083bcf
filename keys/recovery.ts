// What a core is told at its start about its own key: where it may vote, and the certificate that it must hold on to.

import type { Bytes } from '../crypto/bytes.ts';
import type { Certificate } from '../protocol/base/certificate.ts';
import { asHeight, asView } from '../protocol/base/types.ts';
import type { Recovery } from '../protocol/engine/start.ts';
import { decodeCertificate, isRefusal } from '../protocol/wire/codec.ts';
import type { GuardState } from './vote-guard.ts';

export function recoveryOf({ view, led, lock, request, abstained, marks }: GuardState): Recovery['guard'] {
  return {
    view: asView(Math.max(view, abstained.view ?? 0)),
    led,
    lock: lock === null ? null : certificateIn(lock),
    request,
    abstained: abstained.view,
    height: marks.at(-1)?.height ?? asHeight(0),
  };
}

/** A certificate from a file of this replica, which its digest protects: what does not decode was written by a bug. */
export function certificateIn(bytes: Bytes): Certificate {
  const certificate = decodeCertificate(bytes);
  if (isRefusal(certificate)) throw new Error(`a file holds a malformed certificate: ${certificate.refused}`);
  return certificate;
}
