// Checks, before `synod change submit` sends a change, that a quorum of the next epoch will vote.
//
// The old members decide a change, and only the new members can order the change that would undo it. So a valid change
// can stop a network: of three members one is down, and the operators add a fourth whose node does not run.
//
// Each member of the next epoch is dialled at all its known addresses, with the key that it will have. It is then
//   voting   if a node with that key answers, and can vote;
//   absent   if this host knows that it will not vote: no node runs or has its key, or the change leaves it behind;
//   unknown  otherwise. This host may lack its address or be behind a firewall, like an operator's own machine.
//
// The change is refused only if the absent members alone rule out a quorum. Unknown members give a warning, so that an
// operator can revoke a stolen key from anywhere. A faulty member can lie in its report, which costs at most `--force`.
//
// One count serves all protocols. The auxiliaries of Cheap Paxos vote when a main fails, and every majority includes a
// main (CHP-1, CHP-2). Fast Paxos falls back to a majority.

import { setTimeout as sleep } from 'node:timers/promises';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { answerOfObservingMember } from '../../daemon/inspect/reports/overview.ts';
import type { SelfReport } from '../../daemon/inspect/reports/self-report.ts';
import { classifyConnectionError } from '../../daemon/inspect/why/connection-failures.ts';
import { RemoteNodes } from '../../daemon/remote/remote-nodes.ts';
import { POLL_MS, ReportPoller } from '../../daemon/telemetry/poller.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import type { Member } from '../../protocol/base/types.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import { type Control, type EpochDocument, judgeControl, type Successor } from '../../protocol/verify/verify.ts';
import { loadNodeReaderKey } from '../shared/clients.ts';
import { CommandError } from '../shared/errors.ts';
import type { Network } from '../shared/network.ts';
import { printNotice } from '../shared/output.ts';
import { fetchEpochsFromAll, longestEpochChain } from '../shared/replica-epochs.ts';
import { fetchStatus, type NodeStatus } from '../shared/replica-http.ts';

const CHECK_MS = 20;
/** A member hears a running peer at least once in the longer of these two times. */
const SILENT_HEARTBEATS = 3;
const SILENT_MS = 2_000;

/** The result of dialling one address with one expected key. */
interface Answer {
  readonly name: string;
  readonly key: Bytes;
  /** True if the node has proved the key, even if it has refused its report. */
  readonly isReached: boolean;
  readonly report: SelfReport | null;
  readonly problem: string;
  /** The highest rules that the node's release knows. */
  readonly rules: number | undefined;
}

interface Survey {
  readonly control: Control;
  readonly epoch: EpochDocument;
  readonly next: Successor;
  readonly answers: readonly Answer[];
  /** From the HTTP APIs. */
  readonly statuses: readonly NodeStatus[];
}

type Outlook = 'voting' | 'unknown' | { readonly absence: string };

/**
 * Throws if the members that are known to be absent leave the next epoch without a quorum.
 * Does nothing for a change that is invalid or already decided, because its submission reports that.
 */
export async function requireQuorumInNextEpoch(control: Control, network: Network): Promise<void> {
  const survey = await surveyMembers(control, network);
  if (survey === 'invalid') return;
  if (survey === 'epoch-unknown')
    return printNotice(`warning: no node has proved epoch ${control.body.epoch}, so the next quorum is not checked`);

  const { n, quorum } = quorumsOf(survey.next);
  if (countVoting(survey) >= quorum) return;

  const outlooks = survey.next.members.map((member) => ({ name: member.name, outlook: outlookOf(member, survey) }));
  const absences = outlooks.flatMap(({ name, outlook }) =>
    typeof outlook === 'string' ? [] : `${name} ${outlook.absence}`,
  );
  if (n - absences.length < quorum)
    throw new CommandError({
      code: 'too-few-votes',
      sentence: `the next epoch needs ${quorum} of its ${n} members, but ${absences.join(', and ')}`,
      remedy: [
        'Nothing was sent. Without a quorum the network orders nothing, not even a change that undoes this one.',
        'Start or repair those nodes, and run this command again. For a node at another address, add --replica NAME=URL.',
        '--force submits the change anyway.',
      ],
    });

  const unknown = outlooks.flatMap(({ name, outlook }) => (outlook === 'unknown' ? name : []));
  printNotice(
    `warning: ${unknown.join(', ')} could not be asked; the next epoch orders nothing unless ${quorum} of its ${n} members vote`,
  );
}

const countVoting = (survey: Survey): number =>
  survey.next.members.filter((member) => outlookOf(member, survey) === 'voting').length;

/** Ends as soon as a quorum answers, so that no faulty member can delay its own removal. */
async function surveyMembers(control: Control, network: Network): Promise<Survey | 'invalid' | 'epoch-unknown'> {
  const { genesis, endpoints } = network;
  const fetched = await fetchEpochsFromAll(endpoints, genesis, FIRST_ANSWER_MS, AbortSignal.timeout(FIRST_ANSWER_MS));
  const epochs = longestEpochChain(network.epochs, fetched);
  const key = await loadNodeReaderKey({ ...network, epochs });
  const dialler = new Dialler(new RemoteNodes({ epochs, key: () => key }), network);

  try {
    for (const deadline = performance.now() + 2 * FIRST_ANSWER_MS; ; await sleep(CHECK_MS)) {
      // The answers may prove later epochs.
      const epoch = epochs.last;
      const next = judgeControl(epoch, control, null);
      if ('refused' in next && epoch.epoch >= control.body.epoch) return 'invalid';

      const { answers, isSettled } = dialler.ask([...epoch.members, ...('refused' in next ? [] : next.members)]);
      const isOver = isSettled || performance.now() > deadline;
      if ('refused' in next) {
        if (isOver) return 'epoch-unknown';
        continue;
      }

      const survey = { control, epoch, next, answers, statuses: [] };
      if (countVoting(survey) >= quorumsOf(next).quorum) return survey;
      if (isOver) return { ...survey, statuses: await fetchStatuses(network, epoch) };
    }
  } finally {
    dialler.close();
  }
}

async function fetchStatuses({ endpoints }: Network, { chainId, epoch }: EpochDocument): Promise<NodeStatus[]> {
  const statuses = await Promise.all(endpoints.flatMap(({ api }) => (api ? fetchStatus(api, FIRST_ANSWER_MS) : [])));
  return statuses.flatMap((status) =>
    status?.chain.chainId === toHex(chainId) && status.epoch === epoch ? status : [],
  );
}

/** Keeps asking each pair of an address and a key for a signed report. */
class Dialler {
  readonly #nodes: RemoteNodes;
  readonly #replicas: Network['replicas'];
  /** By key and address. */
  readonly #dials = new Map<string, { readonly poller: ReportPoller; report: SelfReport | null }>();

  constructor(nodes: RemoteNodes, { replicas }: Network) {
    this.#nodes = nodes;
    this.#replicas = replicas;
  }

  /** Returns the answers so far. A name may appear twice, with its old and its new key or address. */
  ask(members: readonly Member[]): { readonly answers: Answer[]; readonly isSettled: boolean } {
    let isSettled = true;
    const answers = members.flatMap(({ name, publicKey: key }) =>
      this.#addressesOf(name, members).map((url): Answer => {
        const dial = this.#dialOnce(url, key);
        const { problem, build } = dial.poller;
        dial.report = dial.poller.report ?? dial.report;
        isSettled &&= dial.poller.isSettled;
        const isReached = dial.report !== null || problem === 'read-refused';
        return { name, key, isReached, report: dial.report, problem, rules: build?.rules };
      }),
    );
    return { answers, isSettled };
  }

  close(): void {
    for (const { poller } of this.#dials.values()) poller.close();
  }

  #addressesOf(name: string, members: readonly Member[]): string[] {
    const configured = this.#replicas.flatMap((each) => (each.name === name ? each.url : []));
    const announced = members.flatMap((each) => (each.name === name && usableAddress(each.address)) || []);
    return [...new Set([...configured, ...announced])];
  }

  #dialOnce(url: string, key: Bytes) {
    const id = `${toHex(key)} ${url}`;
    const request = { nodes: this.#nodes, url, observerKey: key, pauseMs: () => POLL_MS, learnsEpochs: true };
    // A poller with a member's name would expect that member's present key.
    const dial = this.#dials.get(id) ?? { poller: new ReportPoller('', request), report: null };
    this.#dials.set(id, dial);
    return dial;
  }
}

function outlookOf(member: Member, survey: Survey): Outlook {
  const { name, publicKey } = member;
  const { control, epoch, next, statuses } = survey;
  const { changes, validUntil } = control.body;
  if (changes.some((change) => change.change === 'set-rules' && change.behind.includes(name)))
    return { absence: 'is left behind' };

  const reached = survey.answers.filter((answer) => answer.name === name && answer.isReached);
  const hasKey = ({ key, report }: Answer) =>
    equalBytes(key, publicKey) || report?.replicaKeys?.includes(toHex(publicKey));
  const holder = reached.find(hasKey);
  if (holder !== undefined) return outlookOfKeyHolder(holder, member, next);

  // Only the throwaway key of `change member revoke` signs for the last valid height.
  if (control.joins.some((join) => equalBytes(join.publicKey, publicKey) && join.height === validUntil))
    return { absence: 'loses its key' };
  if (reached.some(({ report }) => report?.replicaKeys !== undefined))
    return { absence: 'has not loaded the new key (set `nextKey`, and restart the node)' };

  const status = statuses.find(({ node }) => node.name === name);
  const keepsKey = epoch.members.some((each) => equalBytes(each.publicKey, publicKey));
  if (status !== undefined && keepsKey && !status.node.observer)
    return status.phase === 'quarantine' ? { absence: 'is in quarantine' } : 'voting';

  const isRunning = reached.length > 0 || status !== undefined;
  return !isRunning && isKnownToBeSilent(name, survey) ? { absence: 'does not answer' } : 'unknown';
}

function outlookOfKeyHolder({ key, report, rules }: Answer, { publicKey }: Member, next: Successor): Outlook {
  if (rules !== undefined && rules < next.rules) return { absence: `runs a release without rules ${next.rules}` };
  // The report is about the key that has signed it.
  if (report === null || !equalBytes(key, publicKey)) return 'voting';
  if (report.explanation.phase === 'quarantine') return { absence: 'is in quarantine' };
  return answerOfObservingMember(report) === null ? 'voting' : { absence: 'only observes, because of damage' };
}

/** A failed dial alone may be the fault of this host's network, so the other nodes must not contradict it. */
function isKnownToBeSilent(name: string, survey: Survey): boolean {
  const { epoch, answers, statuses } = survey;
  const hearings = askWhoHears(name, survey);
  if (hearings.includes(true)) return false;

  const failures = answers.filter((answer) => answer.name === name);
  if (failures.length === 0) return hearings.length >= quorumsOf(epoch).oneHonest;
  if (hearings.length > 0) return true;

  const reachesNodes = answers.some(({ isReached }) => isReached);
  const isNewMember = !epoch.members.some((member) => member.name === name);
  const isPortClosed = failures.every(({ problem }) => classifyConnectionError(problem) === 'refused');
  return isPortClosed ? reachesNodes || statuses.length > 0 : reachesNodes && isNewMember;
}

/** Returns, for each other member that has answered, whether it still gets messages from this member. */
function askWhoHears(name: string, { epoch, answers, statuses }: Survey): boolean[] {
  const id = epoch.members.find((member) => member.name === name)?.id;
  const silentMs = Math.max(SILENT_HEARTBEATS * epoch.parameters.heartbeatMs, SILENT_MS);
  const byWitness = new Map<string, boolean>();

  for (const { node, peers } of statuses) {
    const peer = peers.find((each) => each.name === name);
    if (peer !== undefined) byWitness.set(node.name, peer.connected);
  }

  for (const { name: witness, report } of answers) {
    if (report?.explanation.epoch !== epoch.epoch) continue;
    const { at, peers } = report.explanation;
    const peer = peers.find(({ replica }) => replica === id);
    // The connection to a frozen process stays open for a while.
    if (peer !== undefined) byWitness.set(witness, peer.connected && at - (peer.heardAt ?? at) < silentMs);
  }
  return [...byWitness.values()];
}
