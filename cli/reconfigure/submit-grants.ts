// Submits an issuer's signed grants and revocations, and succeeds only if they have the effect that they name.
//
// The chain orders any well-signed transaction: a grant replaces the whole entry of its client, and a revocation is
// valid also for a key without a grant. So the command compares each transaction with the lists that it can see
// (grant-views.ts):
//
//   the transaction                                   the result
//   a grant without the present end or name           Nothing is submitted, unless an option asks for that.
//   a revocation of a key that enough nodes list      Success.
//   a revocation of another key, or without a list    It is submitted, since a node may hide the grant, and it fails.
//   one that the replicas refuse                      Success only if it is in the log, and its effect still holds.
//
// Example: an issuer revokes the wrong one of a client's two keys. The revocation is decided, and the command fails
// with `grant-unknown`, because the client can still write.

import { ClientError } from '../../client/errors.ts';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { type Grant, type GrantChange, NO_END } from '../../protocol/chain/grant.ts';
import type { EpochDocument } from '../../protocol/verify/verify.ts';
import { withClient, withTimeout } from '../shared/clients.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import type { Network } from '../shared/network.ts';
import { commandLine, printNotice, writeLine } from '../shared/output.ts';
import {
  fetchGrantView,
  findGrantApis,
  findInLog,
  findListedGrants,
  type GrantView,
  hasEffect,
  isGrantConfirmed,
  isRevocation,
  listsOfIssuer,
  type SignedGrant,
} from './grant-views.ts';
import { describeRemainingRights } from './leavers.ts';

export interface DropOptions {
  readonly dropEnd?: true;
  readonly dropName?: true;
}

interface ChainHead {
  readonly epoch: EpochDocument;
  readonly height: number;
}

interface Submission extends DropOptions {
  readonly network: Network;
  readonly head: ChainHead;
  /** If this is the issuer's key, the connections need not wait behind unauthenticated clients. */
  readonly key: SecretKey;
  readonly timeout: number;
}

export const TOKENS_STAY =
  'a revoked grant ends no token: a token of that key still reads, until its firm runs `synod node token revoke NAME`';

export const describeExpiry = (end: number, now = Date.now()): string =>
  end === NO_END ? 'no end' : `${end > now ? 'until' : 'ended'} ${new Date(end).toISOString()}`;

export const describeGrant = ({ client, name, share, end }: Omit<Grant, 'issuer'>): string =>
  isRevocation({ share })
    ? `revoke this issuer's grant of ${toHex(client)}`
    : `grant ${toHex(client)}${name ? ` (${name})` : ''}, share ${share}, ${describeExpiry(end)}`;

/** The client API proves the head also to a host that knows no HTTP API. */
export const fetchChainHead = (network: Network, key: SecretKey): Promise<ChainHead> =>
  withClient({ network, key }, async (client) => ({ epoch: client.epochs.last, height: client.head().height }));

/** [GRANT-12] Throws unless each grant would admit its client, and keep the present end and name. */
export function requireSoundGrants(
  changes: readonly GrantChange[],
  { members }: EpochDocument,
  view: GrantView,
  options: DropOptions,
): void {
  const times = view.answers.flatMap(({ lists }) => lists.time ?? []);
  for (const change of changes.filter((each) => !isRevocation(each))) {
    throwIfExpired(change, times.length === 0 ? 0 : Math.min(...times), 'nothing was submitted');

    const member = members.find(({ publicKey }) => equalBytes(publicKey, change.client));
    if (member?.isSuspended)
      throw usageError(
        `${toHex(change.client)} is the replica key of ${member.name}, and no grant lifts that member's suspension`,
        `The operators can lift it with \`${commandLine`synod change member resume ${member.name} --out resume.json`}\`.`,
      );

    // The replicas refuse a used serial, so that transaction can drop nothing.
    const isNew = listsOfIssuer(view, change.issuer).some(({ serial }) => serial < change.serial);
    if (isNew) requireKeptEndAndName(change, view, options);
  }
}

function requireKeptEndAndName(change: GrantChange, view: GrantView, { dropEnd, dropName }: DropOptions): void {
  for (const { client, end, name } of findListedGrants(view, change)) {
    const losses: { readonly words: string; readonly keep: string; readonly drop: string }[] = [];
    if (end !== null && change.end === NO_END && !dropEnd) {
      const date = new Date(end).toISOString();
      losses.push({
        words: `its end, ${date}`,
        keep: `--until ${end > Date.now() ? date : 'DATE'}`,
        drop: '--drop-end',
      });
    }
    if (name && !change.name && !dropName)
      losses.push({ words: `its name, ${name}`, keep: commandLine`--name ${name}`, drop: '--drop-name' });
    if (losses.length === 0) continue;

    const join = (part: 'words' | 'keep' | 'drop', separator = ' ') => losses.map((loss) => loss[part]).join(separator);
    throw new CommandError({
      code: 'grant-loses',
      sentence: `the present grant of ${client} would lose ${join('words', ', and ')}`,
      remedy: [
        `Nothing was submitted or written. A new grant replaces the whole entry, so sign it with ${join('keep')}.`,
        `If that loss is intended, add ${join('drop')} to this command.`,
      ],
    });
  }
}

/**
 * Throws if the grant has already expired by the chain's time. After fast clocks, that time stays ahead until
 * the real time has caught up.
 */
function throwIfExpired(change: GrantChange, time: number, outcome: string): void {
  if (isRevocation(change) || change.end > time) return;
  const reached = new Date(time).toISOString();
  throw new CommandError({
    code: 'grant-ended',
    sentence: `the grant ends before the chain's time, ${reached}${time > Date.now() ? ', which is ahead of this clock' : ''}: ${outcome}`,
    remedy: `Sign a grant with an --until after ${reached}, or without one.`,
  });
}

/** [GRANT-12] Submits the transactions, and then throws unless each one has its effect. */
export async function submitGrants(grants: readonly SignedGrant[], submission: Submission): Promise<void> {
  const { network, head, timeout } = submission;
  const changes = grants.map(({ change }) => change);
  const revocations = changes.filter(isRevocation);

  // Each decided transaction also removes the issuer's ended grants, so look before the first one.
  const apis = await findGrantApis(network);
  const { oneHonest } = quorumsOf(head.epoch);
  const before = await fetchGrantView(apis, head.height, oneHonest);
  requireSoundGrants(changes, head.epoch, before, submission);

  const { last, refusals } = await submitInOrder(grants, submission);
  // The receipt may have come from a faster member than the nodes that show their lists.
  const after = await fetchGrantView(before.isCurrent ? apis : [], last.height, oneHonest);

  const mayBeRepeated = [...refusals.keys()].filter(({ change }) => hasEffect(after, change));
  const earlierHeights = await findInLog(after, mayBeRepeated, timeout);
  for (const [{ change }, height] of earlierHeights)
    await writeLine(`already decided at height ${height}: ${describeGrant(change)}`);

  const shownLists = (after.isCurrent ? after : before).answers.map(({ lists }) => lists);
  for (const change of revocations)
    for (const line of describeRemainingRights(change, last.epoch, shownLists)) await writeLine(`warning: ${line}`);
  if (revocations.length > 0) printNotice(TOKENS_STAY);

  const refused = [...refusals].filter(([grant]) => !earlierHeights.has(grant));
  for (const [{ change }] of refused) printNotice(`refused: ${describeGrant(change)}`);
  const unlisted = grants
    .filter((grant) => isRevocation(grant.change) && !refusals.has(grant))
    .map(({ change }) => change)
    .filter((change) => !isGrantConfirmed(before, change));
  if (unlisted.length > 0) throw unlistedError(unlisted, before);
  if (refused[0] !== undefined) throw refused[0][1];
}

function unlistedError(revocations: readonly GrantChange[], view: GrantView): CommandError {
  const clients = revocations.map(({ client }) => toHex(client));
  if (view.isCurrent && revocations.every((change) => findListedGrants(view, change).length === 0))
    return new CommandError({
      code: 'grant-unknown',
      sentence: `this issuer had no grant of ${clients.join(', ')}, so nothing was revoked there`,
      remedy: "Look up the client's key and its issuer with `synod grant list`, and revoke that key.",
    });
  return new CommandError({
    code: 'grant-unconfirmed',
    sentence: `the revocation is decided, but too few nodes have shown that this issuer had granted ${clients.join(', ')}`,
    remedy: [
      "A wrong key would revoke nothing, so check `synod grant list` in a running node's folder.",
      'Next time, sign with --out, and run `synod grant submit` in such a folder.',
    ],
  });
}

/**
 * Submits each transaction after the one before it is decided, because a higher serial number voids the lower ones.
 * A refusal does not stop the rest, so a second run completes a file whose first run was interrupted.
 */
async function submitInOrder(grants: readonly SignedGrant[], submission: Submission) {
  const refusals = new Map<SignedGrant, unknown>();
  let last = submission.head;
  for (const [index, grant] of grants.entries()) {
    try {
      last = await submitGrant(grant, submission);
    } catch (error) {
      if (codeOf(error) !== 'grant-refused') {
        for (const { change } of grants.slice(index + 1)) printNotice(`not sent: ${describeGrant(change)}`);
        throw error;
      }
      refusals.set(grant, error);
      // An earlier run may have had its copy decided just now.
      last = await fetchChainHead(submission.network, submission.key);
    }
  }
  return { last, refusals };
}

/** Submits the transaction, and returns the height of its receipt. */
function submitGrant({ transaction, change }: SignedGrant, { network, key, timeout }: Submission): Promise<ChainHead> {
  const timeoutError = () =>
    new CommandError({
      code: 'grant-not-decided',
      sentence: `no receipt came within ${timeout} ms`,
      remedy: 'The change may still be ordered. Check `synod grant list` and `synod why`.',
    });

  let isPending = false;
  return withClient({ network, key }, async (client) => {
    isPending = true;
    const { height, time } = await withTimeout(timeout, client.submit(transaction), timeoutError);
    isPending = false;

    // Print before the client closes, because a signal ends the command at once from then on.
    throwIfExpired(change, time, `it was decided at height ${height}, and the client cannot write`);
    await writeLine(`decided at height ${height}: ${describeGrant(change)}`);
    return { height, epoch: client.epochs.last };
  }).catch((error: unknown) => {
    if (isPending && !statesResult(error))
      printNotice(`sent, and may still be ordered (see \`synod grant list\`): ${describeGrant(change)}`);
    throw error;
  });
}

const codeOf = (error: unknown): string =>
  error instanceof ClientError || error instanceof CommandError ? error.code : '';

/** True if the error itself says whether the transaction can still be ordered. */
const statesResult = (error: unknown): boolean =>
  ['grant-refused', 'not-granted', 'bundle-invalid', 'expired', 'grant-not-decided'].includes(codeOf(error));
