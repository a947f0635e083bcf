// Tells a starting core what the vote guard remembers: the lowest view in which the core may start, the view that the
// key has led, and the lock (the highest prepared certificate).
//
// The guard's file and the log are written in parallel, so after a crash the guard may know more than the log. A core
// that started from the log alone could ask for votes that the guard refuses, or omit its lock from a view-change.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import { asHeight, asView } from '../../protocol/base/types.ts';
import type { CoreRecovery } from '../../protocol/engine/start.ts';
import { decodeCertificate, isRefusal } from '../../protocol/wire/codec.ts';
import type { GuardState } from './rules.ts';

export function guardRecoveryOf({ view, led, lock, request, abstained, marks }: GuardState): CoreRecovery['guard'] {
  return {
    view: asView(Math.max(view, abstained.view ?? 0)),
    led,
    lock: lock === null ? null : decodeStoredCertificate(lock),
    request,
    abstained: abstained.view,
    height: marks.at(-1)?.height ?? asHeight(0),
  };
}

/** Decodes a certificate from a file of this replica. A digest protects the file, so a failure means a bug. */
export function decodeStoredCertificate(bytes: Bytes): Certificate {
  const certificate = decodeCertificate(bytes);
  if (isRefusal(certificate)) throw new Error(`a file holds a malformed certificate: ${certificate.refused}`);
  return certificate;
}
