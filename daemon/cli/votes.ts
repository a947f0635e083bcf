// How many members would keep their votes if one more lost its memory. A replica in quarantine needs a quorum of others that remember (REC-3), so two
// lost memories among four members wait for each other for ever. `restore` and `repair` refuse before that; `backup` warns.

import { existsSync } from 'node:fs';
import { ClientError } from '../../client/errors.ts';
import type { Client } from '../../client/index.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import { openClient } from './clients.ts';
import { loadEpochs } from './epochs-file.ts';
import { Complaint, EXIT } from './errors.ts';
import type { OwnFiles } from './own-keys.ts';

const ASK_MS = 3_000;
const LOOK_MS = 50;

/** What one other member has said; null: nothing in time. */
interface Other {
  readonly name: string;
  readonly quarantined: boolean | null;
}

interface Others {
  readonly others: readonly Other[];
  readonly quorum: number;
}

/** [REC-11] Why this member must not lose its memory now; null: enough others keep their votes, or it has none in the latest epoch that is known. */
export async function votesProblem(files: OwnFiles): Promise<Complaint | null> {
  const { member } = files.config;
  const { last } = epochsOf(files);
  if (!isByzantine(last.protocol) || !last.members.some(({ name }) => name === member)) return null;
  const { others, quorum } = await askOthers(files);
  const voting = others.filter(({ quarantined }) => quarantined === false);
  if (voting.length >= quorum) return null;
  const lost = others.filter(({ quarantined }) => quarantined === true).map(({ name }) => name);
  const silent = others.filter(({ quarantined }) => quarantined === null).map(({ name }) => name);
  if (others.length - lost.length < quorum) return tooFew(member, lost, quorum);
  return unknown(member, silent, quorum);
}

const tooFew = (member: string, lost: readonly string[], quorum: number): Complaint =>
  new Complaint({
    code: 'too-few-votes',
    sentence: `${lost.length === 0 ? 'no quorum is left' : `${lost.join(' and ')} cannot vote now`}: without ${member} too, fewer than ${quorum} members would vote, and nothing would be ordered any more`,
    remedy:
      'Wait until that quarantine has ended (`synod why` says what it waits for), then give this command again. If its memory is lost for good as well, only operators can help: `synod recover --help`. --force does it now: the network may stand still for ever.',
  });

const unknown = (member: string, silent: readonly string[], quorum: number): Complaint =>
  new Complaint({
    code: 'votes-unknown',
    sentence: `no answer from ${silent.join(', ')}: ${member} comes back only if ${quorum} others remember what they have signed`,
    remedy:
      'Start them first, and give this command again. If you know that they have their sign-state files, and that no other member is being restored, add --force. If several memories are lost: `synod recover --help`.',
    exit: EXIT.unreachable,
  });

export const epochsOf = ({ config: { epochsFile }, genesis }: OwnFiles) =>
  loadEpochs(genesis, existsSync(epochsFile) ? epochsFile : undefined);

/** By the client API, at the addresses in this member's config and in the epochs: an operator has no other address of theirs. */
async function askOthers(files: OwnFiles): Promise<Others> {
  const { config, genesis } = files;
  const epochs = epochsOf(files);
  const replicas = [...config.peers].map(([name, url]) => ({ name, url, http: null, isGiven: false }));
  const network = { genesis, epochs, replicas };
  const deadline = performance.now() + ASK_MS;
  let client: Client | null = null;
  try {
    client = await openClient({ network, options: { connectTimeoutMs: ASK_MS } });
    let answers = othersIn(client, config.member);
    while (answers.others.some(({ quarantined }) => quarantined === null) && performance.now() < deadline) {
      await new Promise((resolve) => setTimeout(resolve, LOOK_MS));
      answers = othersIn(client, config.member);
    }
    return answers;
  } catch (error) {
    if (!(error instanceof ClientError)) throw error;
    // Fewer than f+1 can be reached.
    const others = epochs.last.members.filter(({ name }) => name !== config.member);
    return { others: others.map(({ name }) => ({ name, quarantined: null })), quorum: quorumsOf(epochs.last).quorum };
  } finally {
    await client?.close();
  }
}

/** In the latest epoch that the client has learnt of. */
function othersIn(client: Client, self: string): Others {
  const { last } = client.epochs;
  const status = client.status();
  const others = last.members
    .filter(({ name }) => name !== self)
    .map(({ name }) => ({ name, quarantined: status.find((each) => each.name === name)?.quarantined ?? null }));
  return { others, quorum: quorumsOf(last).quorum };
}
