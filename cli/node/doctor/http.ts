// The checks of `synod doctor` for the security of the HTTP API. They read only files, so they work before a start.

import {
  describeValidity,
  isValidAt,
  loadKeyPair,
  needsRenewalAt,
  type TlsFiles,
} from '../../../daemon/http/certificate.ts';
import { type DoctorFinding, fail, ok, warn } from './finding.ts';

/** @throws TlsFileError */
export async function checkCertificate(files: TlsFiles, now: number): Promise<DoctorFinding> {
  const pair = await loadKeyPair(files);
  const validity = describeValidity(pair);
  if (!needsRenewalAt(pair, now)) return ok(validity);

  return (isValidAt(pair, now) ? warn : fail)(validity, `renew ${files.certFile}; the node needs no restart`);
}
