// The rows of `synod doctor` that repeat the node's own list of checks (daemon/inspect/why/checks.ts). A stopped node
// has no list, so its files are read instead: the record of damage, and the error of its last start.

import { TokenStore } from '../../../daemon/access/tokens.ts';
import type { NodeConfig } from '../../../daemon/config.ts';
import type { NetworkOverview } from '../../../daemon/inspect/reports/feed.ts';
import { describeDamage, LOST_TOKENS, remedyFor } from '../../../daemon/inspect/why/damage.ts';
import { toPrintableCheck } from '../../../daemon/inspect/why/node-health.ts';
import { DamageRecord } from '../../../daemon/shared/damage-record.ts';
import { readLastError } from '../../shared/last-error.ts';
import { type DoctorFinding, failureFinding, okFinding, warningFinding } from './finding.ts';

/** Returns a row for each check that fails at a running node. A check that blocks users fails while they are not served. */
export function listFailingChecks({ node, level }: NetworkOverview): (DoctorFinding & { readonly check: string })[] {
  return (node?.checks ?? [])
    .filter(({ code }) => code !== 'backup-old') // The row `backup` says more.
    .map(toPrintableCheck)
    .map(({ code, words, remedy, effect }) => {
      const finding = effect === 'blocks' && level === 'stopped' ? failureFinding : warningFinding;
      return { check: code, ...finding(words, remedy) };
    });
}

/** Checks a stopped node. The error stays until a start succeeds. */
export function checkLastStart({ file }: NodeConfig): DoctorFinding {
  const error = readLastError(file);
  if (error === undefined) return okFinding('no error is recorded');
  return failureFinding(`the node ended ${error}`, 'remove that cause, and start the node');
}

/** Checks a stopped node. */
export function checkRecordedDamage({ dataDir, member }: NodeConfig): DoctorFinding {
  const recorded = new DamageRecord(dataDir).all.filter(({ isHealed }) => !isHealed);
  const all = new TokenStore(dataDir).areLost ? [...recorded, LOST_TOKENS] : recorded;
  const [first] = all;
  if (first === undefined) return okFinding('no damage is recorded');
  return warningFinding(all.map((damage) => describeDamage(damage, member)).join('; '), remedyFor(first.part));
}
