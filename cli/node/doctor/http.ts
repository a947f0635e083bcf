// The checks of `synod doctor` for the security of the HTTP API. They read only files, so they work before a start.

import { type AccessSettings, listOpenFields } from '../../../daemon/access/openness.ts';
import {
  describeValidity,
  isValidAt,
  loadKeyPair,
  needsRenewalAt,
  TlsFileError,
  type TlsFiles,
} from '../../../daemon/http/certificate.ts';
import { commandErrors } from '../../shared/errors.ts';
import { describeOpenFields } from '../anonymous-access.ts';
import { type DoctorFinding, failureFinding, okFinding, warningFinding } from './finding.ts';

/** Checks that the files hold a matching pair, and that the certificate needs no renewal. */
export async function checkCertificate(files: TlsFiles, now: number): Promise<DoctorFinding> {
  const pair = await loadKeyPair(files).catch((error: unknown) => {
    if (error instanceof TlsFileError) return error;
    throw error;
  });
  if (pair instanceof TlsFileError) {
    const [, remedy] = commandErrors[pair.code];
    return failureFinding(pair.message, remedy);
  }

  const validity = describeValidity(pair);
  if (!needsRenewalAt(pair, now)) return okFinding(validity);

  return (isValidAt(pair, now) ? warningFinding : failureFinding)(
    validity,
    `renew ${files.certFile}; the node needs no restart`,
  );
}

/** Checks a node of a permissioned chain. */
export function checkAccess(settings: AccessSettings): DoctorFinding {
  const fields = listOpenFields(settings);
  if (fields.length === 0) return okFinding('reading and submitting need a token or a known key');

  const remedy = 'unless only trusted programs reach the node, run `synod node token create NAME --role ROLES --close`';
  return warningFinding(describeOpenFields(fields), remedy);
}
