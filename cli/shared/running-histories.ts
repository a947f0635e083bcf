// [REC-47] The question before each step of a recovery that cannot be undone: does the old epoch still order, or has it
// blocks above the base? Hosts that seemed lost may return at any time, so an answer from an earlier step is stale.
//
// Each node that answers proves its own history from the genesis document, because two histories can share the numbers
// of their epochs. The node's head then comes with a certificate, so no node can invent a block.
//
// Under PBFT a history orders if a quorum of its members votes. In crash-fault mode counting is not enough: under Cheap
// Paxos a live majority is stuck if it lacks the working set (CHP-2), and one main alone may go on. A member gets a
// read point only from members that could also decide a block. So each member gets a challenge, which it signs once it
// has a read point (FRESH-2).
//
// Silence proves nothing, and stops no step: a recovery is for nodes that do not answer.

import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { isValidConfirmation } from '../../client/ledger/freshness.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { NodeConfig } from '../../daemon/config.ts';
import type { KnownNode, NodeConnection } from '../../daemon/remote/node-connection.ts';
import { RemoteNodes } from '../../daemon/remote/remote-nodes.ts';
import { Pushes } from '../../hosting/execution/pushes.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { hasDecidingPhase, verifyCertificate } from '../../protocol/verify/verify-certificate.ts';
import { loadNodeReaderKey } from './clients.ts';
import { CommandError } from './errors.ts';
import { printNotice } from './output.ts';

/** The member that was just stopped may have been the leader, so the others get time for several elections. */
const TIMEOUTS_MAX = 10;
/** A member drops a challenge while it has no leader, so the challenge is repeated. */
const REPEAT_MS = 500;
/** Each recovery in a node's history costs one more exchange with that node. */
const RECOVERIES_MAX = 64;

/** [REC-48] How a network that works gets rid of a recovery, and gets its frozen members back. */
export const WAY_BACK = [
  'If the network works, abandon the recovery. Delete its file, and never start a host that was made for a member that has returned.',
  '  1. Wherever it was accepted: delete its line from the file `recoveries` beside genesis.json, and its hash from the options of clients.',
  "  2. At each node that has accepted it: move data/epochs aside. If the node has run since, move all of data, and the application's state.",
  '  3. At each such member, and each frozen one: run `synod node repair NODE --new-key`, and follow the steps that it prints.',
  'The rotation of a key ends the epoch, and the signed recovery then stops nobody.',
];

export interface IrreversibleStep {
  readonly genesis: Genesis;
  /** The epochs that this host knows. They give the members' addresses. */
  readonly epochs: EpochChain;
  /** The node at which the step is taken. It gives more addresses, and the right to read. */
  readonly config: NodeConfig | null;
  /** More addresses, such as those of the command line. */
  readonly replicas?: readonly { readonly name: string; readonly url: string }[];
  /** True for a history from which the step takes nothing. */
  readonly spares: (history: EpochChain) => boolean;
  /** The height of the base, or the hash of the recovery if only other nodes may know its base. */
  readonly base?: number | Bytes | undefined;
}

/** The things that a step would take from the nodes that run. */
export interface Objection {
  readonly isOrdering: boolean;
  readonly sentence: string;
}

/**
 * Throws if the step would harm a history that orders, or that has blocks above the base. If forced, only says so.
 * @param advice the first line of the remedy
 */
export async function refuseIfHistoryGoesOn(step: IrreversibleStep, isForced: boolean, advice: string): Promise<void> {
  const objection = await findObjection(step);
  if (objection === null) return;
  if (isForced) return printNotice(`forced: ${objection.sentence}`);
  throw objectionError(objection, advice);
}

export function objectionError({ isOrdering, sentence }: Objection, advice: string): CommandError {
  const remedy = isOrdering
    ? [...WAY_BACK, 'To recover all the same, stop those nodes, or add --force.']
    : [
        'To keep those blocks, stop that node, run `synod recover freeze` there, and draft again with its file.',
        'To give them up, add --force.',
      ];
  const code = isOrdering ? 'recovery-unneeded' : 'recovery-loses';
  return new CommandError({ code, sentence, remedy: [advice, ...remedy] });
}

/** Asks all known nodes. Returns null if no answer speaks against the step. */
export async function findObjection(step: IrreversibleStep): Promise<Objection | null> {
  const closing = new AbortController();
  try {
    const key = await loadNodeReaderKey(step);
    const answers = await askAllNodes(step, key, closing.signal);
    const harmed = answers.filter(({ history }) => !step.spares(history));
    const ordering = await findSignOfProgress(harmed, key, closing.signal);

    const base = typeof step.base === 'object' ? findBaseHeight(answers, step.base) : step.base;
    const [highest] = harmed.toSorted((a, b) => b.height - a.height);
    if (highest === undefined) return null;

    const { name, height } = highest;
    const loss =
      base !== undefined && height > base
        ? `${name} has the acknowledged blocks ${base + 1} to ${height}, which the recovery gives up`
        : null;
    if (ordering === null) return loss === null ? null : { isOrdering: false, sentence: loss };

    const reach = `${name} is at block ${height}, and a recovery gives up every block above ${base ?? 'its base'}`;
    return { isOrdering: true, sentence: `${ordering}: ${loss ?? reach}` };
  } finally {
    closing.abort();
  }
}

/** True if the history rests on the recovery with this hash. */
export const hasRecovery = (history: EpochChain, hash: Bytes): boolean =>
  history.recoveriesUpTo(history.last.epoch).some((each) => equalBytes(each, hash));

/** True if the history rests on a recovery that `own` lacks. That recovery has ended or replaced the epochs of `own`. */
export const hasOtherRecovery = (history: EpochChain, own: EpochChain): boolean =>
  history.recoveriesUpTo(history.last.epoch).some((hash) => !hasRecovery(own, hash));

/**
 * Returns the epochs that `extend` proves, through every recovery that a quorum of the operators has signed.
 * Use them to compare histories, and never to believe one (REC-23).
 */
export async function learnAnyHistory(genesis: Genesis, extend: (chain: EpochChain) => unknown): Promise<EpochChain> {
  let chain = new EpochChain({ genesis: { ...genesis, recoveries: [] }, crypto: native });
  for (let round = 0; round < RECOVERIES_MAX; round++) {
    await extend(chain);
    if (chain.unacceptedRecovery === null) break;
    chain = chain.accepting([chain.unacceptedRecovery.hash]);
  }
  return chain;
}

interface NodeAnswer extends KnownNode {
  readonly history: EpochChain;
  /** The highest block that the node has proved. */
  readonly height: number;
  /** True if the node has the key of a member of its last epoch, and says that it votes there. */
  readonly isVoting: boolean;
}

/** Asks the known addresses, and then those that the answers name. */
async function askAllNodes(step: IrreversibleStep, key: SecretKey, signal: AbortSignal): Promise<NodeAnswer[]> {
  const { genesis, epochs, config, replicas = [] } = step;
  const peers = [...(config?.peers ?? [])].map(([name, url]) => ({ name, url }));
  const asked = new Set<string>();
  const askEach = async (nodes: readonly KnownNode[]) => {
    const unasked = nodes.filter(({ name, url }) => !asked.has(`${name} ${url}`) && asked.add(`${name} ${url}`));
    return (await Promise.all(unasked.map((node) => askNode(node, genesis, key, signal)))).flatMap(
      (each) => each ?? [],
    );
  };

  const answers = await askEach([...replicas, ...peers, ...(config?.sources ?? []), ...listAddresses(epochs)]);
  if (asked.size === 0) printNotice("no member's address is known here, so none was asked whether it still orders");
  return [...answers, ...(await askEach(answers.flatMap(({ history }) => listAddresses(history))))];
}

/** Returns the last address of each present or former member. */
function listAddresses({ documents }: EpochChain): KnownNode[] {
  const members = documents.flatMap((document) => document.members);
  const urls = new Map(members.map(({ name, address }) => [name, usableAddress(address)]));
  return [...urls].flatMap(([name, url]) => (url === undefined ? [] : { name, url }));
}

/** Returns null if the node does not answer. */
async function askNode(
  { name, url }: KnownNode,
  genesis: Genesis,
  key: SecretKey,
  signal: AbortSignal,
): Promise<NodeAnswer | null> {
  let code: string | null = null;
  const history = await learnAnyHistory(genesis, async (epochs) => {
    ({ code } = await new RemoteNodes({ epochs, signal }).fetchEpochsFrom({ name, url }));
  });
  if (code !== null && history.last.epoch === 0) return null;

  const { last } = history;
  const nodes = new RemoteNodes({ epochs: history, key: () => key, signal });
  const askHead = (expected?: Bytes) =>
    nodes.withConnection({ name, url, expected }, (connection) => connection.query({ kind: 'query-head' }, 'head'));

  // A node with another key than the member's cannot vote, but may have blocks.
  const expected = last.members.find((member) => member.name === name)?.publicKey;
  const ofMember = expected === undefined ? null : await askHead(expected);
  const certificate = (ofMember ?? (await askHead()))?.message.certificate;

  const signers = certificate && history.signersOf(certificate.epoch);
  const isProved =
    signers && hasDecidingPhase(certificate, signers) && verifyCertificate(certificate, signers) === null;
  const height = Math.max(isProved ? certificate.height : 0, last.start.height);
  const isVoting = ofMember?.message.epoch === last.epoch && !ofMember.message.quarantined;
  return { name, url, expected, history, height, isVoting };
}

function findBaseHeight(answers: readonly NodeAnswer[], recovery: Bytes): number | undefined {
  const ends = answers.flatMap(({ history }) =>
    history.documents.flatMap(({ epoch }) => history.endBlockOf(epoch) ?? []),
  );
  return ends.find((end) => end.recovery !== undefined && equalBytes(end.recovery, recovery))?.height;
}

/** [REC-36] Returns in words why these nodes can go on ordering. Null if nothing shows that. */
async function findSignOfProgress(
  answers: readonly NodeAnswer[],
  key: SecretKey,
  signal: AbortSignal,
): Promise<string | null> {
  const voters = answers.filter(({ isVoting }) => isVoting);
  const byzantine = voters.filter(({ history }) => isByzantine(history.last.protocol));
  if (includesQuorum(byzantine)) return 'a quorum of the members can still order';

  const refusing: NodeAnswer[] = [];
  const challenge = (node: NodeAnswer) =>
    new RemoteNodes({ epochs: node.history, key: () => key, signal }).withConnection(node, async (connection) => {
      if (await confirmsReadPoint(connection, node.history)) return node.name;
      if (connection.code === 'read-refused') refusing.push(node);
      throw new Error('no read point');
    });
  const ordering = await Promise.any(voters.filter((node) => !byzantine.includes(node)).map(challenge)).catch(
    () => null,
  );
  if (ordering !== null) return `${ordering} can still order`;

  // The step cannot be undone, so a majority that does not let this host read counts as one that orders.
  return includesQuorum(refusing) ? 'a majority of the members runs' : null;
}

/** True if these members include a quorum of one epoch. */
const includesQuorum = (members: readonly NodeAnswer[]): boolean =>
  members.some(({ history: { last } }) => {
    const names = members.flatMap(({ name, history }) => (equalBytes(history.last.hash, last.hash) ? name : []));
    return new Set(names).size >= quorumsOf(last).quorum;
  });

/** True if the member signs a new challenge in time. False at once if the connection ends. */
async function confirmsReadPoint(connection: NodeConnection, epochs: EpochChain): Promise<boolean> {
  const pushes = new Pushes(connection);
  const root = randomBytes(32);
  const deadline = performance.now() + FIRST_ANSWER_MS + TIMEOUTS_MAX * epochs.last.parameters.viewTimeoutMs;

  while (connection.isOpen && performance.now() < deadline) {
    const confirmation = await Promise.race([pushes.sendChallenge(root), sleep(REPEAT_MS, null)]);
    if (confirmation !== null) return isValidConfirmation(epochs.last, root, confirmation);
  }
  return false;
}
