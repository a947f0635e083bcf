// The checks of `synod doctor` for the security of the HTTP API. They read only files, so they work before a start.

import { type AccessSettings, listOpenFields } from '../../../daemon/access/openness.ts';
import {
  describeValidity,
  judgeKeyPair,
  loadKeyPair,
  type TlsFiles,
  toUnusableProblem,
} from '../../../daemon/http/key-pair.ts';
import { describeOpenFields } from '../anonymous-access.ts';
import { type DoctorFinding, failureFinding, okFinding, warningFinding } from './finding.ts';

/** Judges the pair in the files, which a running node may have refused in favour of its old pair. */
export async function checkCertificate(files: TlsFiles, names: readonly string[], now: number): Promise<DoctorFinding> {
  const pair = await loadKeyPair(files).catch(toUnusableProblem);
  if ('remedy' in pair) return failureFinding(pair.words, pair.remedy);

  const { problem, warnings } = await judgeKeyPair(pair, names, now);
  if (problem !== null) return failureFinding(problem.words, problem.remedy);

  const [warning] = warnings;
  return warning ? warningFinding(warning.words, warning.remedy) : okFinding(describeValidity(pair.leaf));
}

/** Checks a node of a permissioned chain. */
export function checkAccess(settings: AccessSettings): DoctorFinding {
  const fields = listOpenFields(settings);
  if (fields.length === 0) return okFinding('reading and submitting need a token or a known key');

  const remedy = 'unless only trusted programs reach the node, run `synod node token create NAME --role ROLES --close`';
  return warningFinding(describeOpenFields(fields), remedy);
}
