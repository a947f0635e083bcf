// Encodes and decodes certificates and checkpoints (docs/reference/wire.md, "Votes and certificates"). The same bytes
// serve inside messages, in the log, and in the vote guard's file.
//
// The decoder requires signatures in strictly rising order of member id, so no member can appear twice. It checks
// nothing else about them: verify/verify-certificate.ts counts the quorum and verifies the signatures.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Certificate, ProofPhase, SignatureOf } from '../base/certificate.ts';
import { encodeMsgpack } from '../base/msgpack.ts';
import { arrayHeaderSize, encodedBinSize, encodedUintSize, Writer } from './cursor.ts';
import { MEMBERS_MAX } from './fields.ts';
import type { WireRefusal } from './refusal.ts';
import type { CheckpointCertificate, CheckpointContent } from './replica-messages.ts';
import { epochField, type Field, hash, heightField, Tuple, viewField } from './table.ts';

const numberOfPhase: Record<ProofPhase, number> = { prepare: 1, commit: 2, decided: 3 };
const phases: readonly ProofPhase[] = ['prepare', 'commit', 'decided'];

/** The most values in a certificate: the array, up to seven fields, and three for each signature. */
export const CERTIFICATE_VALUES_MAX = 1 + 7 + 3 * MEMBERS_MAX;
/** Returns the largest size of a vote or checkpoint certificate with this many signatures. */
export function certificateBytesMax(signatures: number): number {
  return 1 + 4 * 9 + 4 * 34 + 3 + signatures * (1 + 1 + 2 + 64);
}

/** [WIRE-11] Requires strictly ascending ids, so that no replica counts twice and a set has only one encoding. */
const signatures: Field<readonly SignatureOf[]> = {
  read(f, name) {
    let last = -1;
    return f.tuples(name, { min: 1, max: MEMBERS_MAX }, 2, (item) => {
      const replica = item.replica('replica');
      if (replica <= last) item.problem.record('field-out-of-range', 'signatures.replica');
      last = replica;
      return { replica, signature: item.copiedBytes('signature', 64) };
    });
  },
  write: (all) => all.map(({ replica, signature }) => [replica, signature]),
};

export const certificate = new Tuple<Certificate>({
  epoch: epochField(),
  phase: { read: (f, name) => phases[f.uint(name, 3, 1) - 1] ?? 'prepare', write: (phase) => numberOfPhase[phase] },
  view: viewField(),
  height: heightField(1),
  hash,
  signatures,
});

export const checkpointFields = {
  epoch: epochField(),
  height: heightField(1),
  hash,
  logRoot: hash,
  memberSetHash: hash,
  stateDigest: hash,
};
const checkpointContent = new Tuple<CheckpointContent>(checkpointFields);
export const checkpointCertificate = new Tuple<CheckpointCertificate>({ ...checkpointFields, signatures });

/** Encodes the same value as `certificate.write`. Written by hand, because it runs for every height. */
export function encodeCertificate({ epoch, phase, view, height, hash, signatures }: Certificate): Bytes {
  let size = 2 + encodedUintSize(epoch) + encodedUintSize(view) + encodedUintSize(height) + encodedBinSize(hash.length);
  size += arrayHeaderSize(signatures.length);
  for (const { replica, signature } of signatures)
    size += 1 + encodedUintSize(replica) + encodedBinSize(signature.length);

  const writer = new Writer(size).array(certificate.length).uint(epoch).uint(numberOfPhase[phase]).uint(view);
  writer.uint(height).bin(hash).array(signatures.length);
  for (const { replica, signature } of signatures) writer.array(2).uint(replica).bin(signature);
  return writer.done();
}

const storedLimits = { bytesMax: certificateBytesMax(MEMBERS_MAX), depthMax: 3, valuesMax: CERTIFICATE_VALUES_MAX };

export function decodeCertificate(bytes: Bytes): Certificate | WireRefusal {
  return certificate.decode('certificate', bytes, storedLimits);
}

export function encodeCheckpointContent(content: CheckpointContent): Bytes {
  return encodeMsgpack(checkpointContent.write(content));
}

export function decodeCheckpointContent(bytes: Bytes): CheckpointContent | WireRefusal {
  return checkpointContent.decode('checkpoint-content', bytes, storedLimits);
}

export function encodeCheckpointCertificate(checkpoint: CheckpointCertificate): Bytes {
  return encodeMsgpack(checkpointCertificate.write(checkpoint));
}

export function decodeCheckpointCertificate(bytes: Bytes): CheckpointCertificate | WireRefusal {
  return checkpointCertificate.decode('checkpoint-certificate', bytes, storedLimits);
}
