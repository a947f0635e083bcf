// Checks that the network keeps a quorum if one more member stops voting.
//
// A member that has lost its sign-state goes into quarantine: it does not vote until its
// forgotten votes no longer matter. A quarantine ends only with the help of a quorum of intact members (REC-3). Among
// four members the quorum is three, so two members in quarantine would wait for each other for ever.
//
// So `restore` and `node repair --readmit` first ask the other members, and refuse unless a quorum of them answers and
// votes. `backup` only warns. `recover freeze` asks the opposite: it refuses if the network could still heal itself.

import { ClientError } from '../../client/errors.ts';
import type { Client } from '../../client/index.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { detectUnknownRecovery } from '../../client/net/epochs.ts';
import { openWebSocket } from '../../client/net/socket.ts';
import { native } from '../../crypto/native.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { openClient } from './clients.ts';
import { loadEpochs, ownEpochsFile } from './epochs-file.ts';
import { CommandError } from './errors.ts';
import type { NodeFiles } from './node-files.ts';
import { commandLine } from './output.ts';

const POLL_MS = 50;

/** Another member's answer; null after a timeout. */
interface PeerVotingStatus {
  readonly name: string;
  readonly quarantined: boolean | null;
}

interface PeerVotingSurvey {
  readonly others: readonly PeerVotingStatus[];
  readonly quorum: number;
}

/**
 * [REC-11] Returns why this member must not enter quarantine now.
 * Null if enough others vote, or if it has no vote in the latest known epoch.
 */
export async function findQuorumLossError(files: NodeFiles): Promise<CommandError | null> {
  const { member } = files.config;
  const epochs = loadNodeEpochs(files);
  const { last } = epochs;
  if (!isByzantine(last.protocol) || !last.members.some(({ name }) => name === member)) return null;

  const { others, quorum } = await surveyPeerVoting(files);
  const voting = others.filter(({ quarantined }) => quarantined === false);
  if (voting.length >= quorum) return null;

  const lost = others.filter(({ quarantined }) => quarantined === true).map(({ name }) => name);
  const silent = others.filter(({ quarantined }) => quarantined === null).map(({ name }) => name);
  if (others.length - lost.length < quorum) return tooFewVotesError(member, lost, quorum);

  // After a recovery, this host cannot verify the answers of members with new keys. So check for a recovery.
  const urls = [...files.config.peers.values(), ...last.members.flatMap(({ address }) => usableAddress(address) ?? [])];
  const queryOptions = { epochs, crypto: native, openSocket: openWebSocket, timeoutMs: FIRST_ANSWER_MS };
  return (await detectUnknownRecovery([...new Set(urls)], queryOptions))
    ? unknownRecoveryError(files)
    : votesUnknownError(member, silent, quorum);
}

const unknownRecoveryError = ({ config }: NodeFiles): CommandError =>
  new CommandError({
    refused: 'recovery-unknown',
    sentence: 'another member says that the network was recovered, and these files do not know that recovery',
    remedy: `Run \`${commandLine`synod recover accept HASH --network ${config.genesis}`}\` with each hash that the operators have published. Then run this command again.`,
  });

const tooFewVotesError = (member: string, lost: readonly string[], quorum: number): CommandError =>
  new CommandError({
    code: 'too-few-votes',
    sentence: `${lost.length === 0 ? 'no quorum is left' : `${lost.join(' and ')} cannot vote now`}: without ${member} too, fewer than ${quorum} members would vote, and nothing would be ordered any more`,
    remedy:
      'Wait until that quarantine has ended (`synod why` says what it waits for), then run this command again. If its sign-state is lost for good as well, only operators can help: `synod recover --help`. --force does it now: the network may stop permanently.',
  });

const votesUnknownError = (member: string, silent: readonly string[], quorum: number): CommandError =>
  new CommandError({
    code: 'votes-unknown',
    sentence: `no answer from ${silent.join(', ')}: ${member} comes back only if ${quorum} others remember what they have signed`,
    remedy:
      'Start them first, and run this command again. If you know that they have their sign-state files, and that no other member is being restored, add --force. If several sign-states are lost: `synod recover --help`.',
  });

/** [REC-21] Returns in words who must sign a recovery of this epoch, and whether the epoch has that many operators. */
export function describeRecoverySigners(epoch: EpochDocument): { readonly words: string; readonly areEnough: boolean } {
  const { quorum } = quorumsOf(epoch);
  const operators = epoch.members.flatMap(({ name, operatorKey }) => (operatorKey === undefined ? [] : name));
  return operators.length >= quorum
    ? { words: `the operator keys of ${quorum} among ${operators.join(', ')}`, areEnough: true }
    : { words: `${quorum} operators must sign, and epoch ${epoch.epoch} has ${operators.length}`, areEnough: false };
}

export const loadNodeEpochs = ({ config, genesis }: NodeFiles) => loadEpochs(genesis, ownEpochsFile(config));

/** Asks through the client API, at the addresses in the config and the epochs. An operator knows no other addresses. */
async function surveyPeerVoting(files: NodeFiles): Promise<PeerVotingSurvey> {
  const { config, genesis } = files;
  const epochs = loadNodeEpochs(files);
  const replicas = [...config.peers].map(([name, url]) => ({ name, url, http: null, isGiven: false }));
  const network = { genesis, epochs, replicas, endpoints: [] };

  const deadline = performance.now() + FIRST_ANSWER_MS;
  let client: Client | null = null;
  try {
    client = await openClient({ network, options: { connectTimeoutMs: FIRST_ANSWER_MS } });
    let answers = peerVotingSeenBy(client, config.member);
    while (answers.others.some(({ quarantined }) => quarantined === null) && performance.now() < deadline) {
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      answers = peerVotingSeenBy(client, config.member);
    }
    return answers;
  } catch (error) {
    if (!(error instanceof ClientError)) throw error;

    // The client could not connect to f+1 members, so every member's status is unknown.
    const others = epochs.last.members.filter(({ name }) => name !== config.member);
    return { others: others.map(({ name }) => ({ name, quarantined: null })), quorum: quorumsOf(epochs.last).quorum };
  } finally {
    await client?.close();
  }
}

/** Returns the other members of the latest epoch that the client knows. */
function peerVotingSeenBy(client: Client, self: string): PeerVotingSurvey {
  const { last } = client.epochs;
  const status = client.status();
  const others = last.members
    .filter(({ name }) => name !== self)
    .map(({ name }) => ({ name, quarantined: status.find((each) => each.name === name)?.quarantined ?? null }));
  return { others, quorum: quorumsOf(last).quorum };
}
