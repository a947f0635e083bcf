// Finds the ends of the epochs for an observer: asks all known nodes for their epoch proofs, and compares the answers.
// This is step 1 of observer.ts.

import { toHex } from '../../crypto/bytes.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { MISSING_RECOVERY_REMEDY } from '../inspect/why/checks.ts';
import type { Logger } from '../ports.ts';
import { listOtherMembers } from '../remote/remote-nodes.ts';
import { maybeLogUnknownRecovery } from './epoch-scout.ts';
import { epochForkError, unknownRulesError } from './history-error.ts';
import type { EpochRound, ObserverContext } from './observer-context.ts';
import { stopIfEpochRecovered } from './recovered-epoch.ts';

/**
 * [EPO-30] Asks all nodes for their epochs before trusting any block, because the keys of an ended epoch can sign any
 * history of it. Throws if nodes report different ends and this node cannot choose. That is so if it has stored nothing
 * yet, or [EPO-31] if at least as many configured nodes disagree as agree.
 */
export async function fetchAndCompareEpochs(following: ObserverContext): Promise<EpochRound> {
  const { observer, nodes, saveEpochs, config, epochs, logger, signal } = following;
  const before = epochs.last.epoch;
  const named = new Set([...config.peers.values(), ...config.sources.map(({ url }) => url)]);
  const answers = [...(await nodes.fetchEpochsFromAll(config.sources))];
  if (signal.aborted) return { hasEnoughMembers: false };

  const forks = answers.flatMap(([url, { fork }]) => (fork === null ? [] : [url]));
  for (const url of forks) warnOfFork(logger, url);
  if (forks.length > 0 && observer.height === 0 && before === 0) throw epochForkError(config.epochsFile);

  const disagreeing = forks.filter((url) => named.has(url)).length;
  const agreeing = answers.filter(([url, { code }]) => named.has(url) && code === null).length;
  if (epochs.beyond !== null) throw unknownRulesError(epochs.beyond);
  if (disagreeing > 0 && disagreeing >= agreeing) throw epochForkError(config.epochsFile);

  if (epochs.last.epoch > before) await saveEpochs();
  for (const [url, answer] of answers) maybeLogUnknownRecovery(url, answer, logger);
  if (epochs.missingRecoveries.length > 0) warnOfMissingRecovery(logger, epochs);
  await stopIfRecovered(following);

  const answered = new Set(answers.flatMap(([url, { code }]) => (code === null ? [url] : [])));
  const members = listOtherMembers(config, epochs).filter(({ url, expected }) => expected && answered.has(url));
  return { hasEnoughMembers: members.length >= quorumsOf(epochs.last).oneHonest };
}

/** [REC-35] A member that only catches up must not vote afterwards in an epoch that a recovery has ended. */
export const stopIfRecovered = ({ config, keys, epochs, observer }: ObserverContext): Promise<void> =>
  stopIfEpochRecovered(epochs.unacceptedRecovery, { config, keys, epochs, own: observer.document });

export const warnOfFork = (logger: Logger, source: string): void =>
  logger.error(
    { source, code: 'epoch-fork' },
    'two ends of one epoch are signed: more than f of its members are faulty',
  );

const warnOfMissingRecovery = (logger: Logger, { missingRecoveries }: EpochChain): void =>
  logger.warn(
    { code: 'recovery-missing', recoveries: missingRecoveries.map(toHex) },
    `no node shows this accepted recovery, so this node neither votes nor serves the chain; ${MISSING_RECOVERY_REMEDY}`,
  );
