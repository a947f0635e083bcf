// The checks of `synod doctor` for the security of the HTTP API. They read only files, so they work before a start.

import { type AccessSettings, listOpenFields } from '../../../daemon/access/openness.ts';
import {
  describeValidity,
  isValidAt,
  loadKeyPair,
  needsRenewalAt,
  type TlsFiles,
} from '../../../daemon/http/certificate.ts';
import { describeOpenFields } from '../anonymous-access.ts';
import { type DoctorFinding, fail, ok, warn } from './finding.ts';

/** @throws TlsFileError */
export async function checkCertificate(files: TlsFiles, now: number): Promise<DoctorFinding> {
  const pair = await loadKeyPair(files);
  const validity = describeValidity(pair);
  if (!needsRenewalAt(pair, now)) return ok(validity);

  return (isValidAt(pair, now) ? warn : fail)(validity, `renew ${files.certFile}; the node needs no restart`);
}

/** Checks a node of a permissioned chain. */
export function checkAccess(settings: AccessSettings): DoctorFinding {
  const fields = listOpenFields(settings);
  if (fields.length === 0) return ok('reading and submitting need a token or a known key');

  const remedy = 'unless only trusted programs reach the node, run `synod node token create NAME --role ROLES --close`';
  return warn(describeOpenFields(fields), remedy);
}
