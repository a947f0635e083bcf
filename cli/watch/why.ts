// `synod why`: shows what a replica or network waits for, and the smallest fix. Each replica returns its explain() as data (/v1/why). The
// diagnosis is made here, so that several answers can be combined.

import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { toHex } from '../../crypto/bytes.ts';
import { type Cause, type Diagnosis, diagnose, isFault, type Report } from '../../inspect/why/diagnosis.ts';
import { marginForm } from '../../inspect/why/margin.ts';
import { type Asked, diagnoseNetwork, type NetworkDiagnosis, networkSpeech } from '../../inspect/why/network.ts';
import { id, reportSchema, word } from '../../inspect/why/schema.ts';
import {
  actionWords,
  causeWords,
  counted,
  headline,
  named,
  networkHeadline,
  peerWords,
  type Speech,
  speechOf,
  standingWords,
  waitWords,
} from '../../inspect/why/words.ts';
import { printable } from '../../protocol/base/printable.ts';
import { byzantineQuorums, crashQuorums } from '../../protocol/base/quorum.ts';
import { asReplicaId, type ReplicaId } from '../../protocol/base/types.ts';
import type { Explanation } from '../../protocol/explanation.ts';
import { EXIT } from '../shared/errors.ts';
import { askingCommand, type Endpoint, findEndpoints } from '../shared/network.ts';
import { type OptionsOf, timeoutOption } from '../shared/options.ts';
import { paletteFor, writeLine } from '../shared/output.ts';
import { fetchAnswer, problemWords } from '../shared/replica-http.ts';

const define = () =>
  askingCommand('why')
    .description('explain why nothing is ordered, or confirm that all is well')
    .addOption(timeoutOption('for each replica', '3s'))
    .option('--json', 'for programs')
    .addHelpText(
      'after',
      `
Shows a replica's state, what it waits for, from whom, since when, and the smallest fix. For several replicas: what
is wrong with the network first, then which replicas differ. Asks HTTP APIs only. Codes in brackets are stable: docs/reference/causes.md.
Exit code 0: healthy. 1: not healthy, or no replica answers. The JSON output is described there as well.

Examples:
  $ synod why
  $ synod why --network net
  $ synod why --replica http://10.0.0.1:8000 --replica http://10.0.0.2:8000 --json`,
    );

type Options = OptionsOf<typeof define>;

export const whyCommand = () => define().action(why);

const whySchema = reportSchema.omit({ state: true }).extend({
  replica: z.object({ replica: id, name: word }),
  chain: z.object({ name: word, chainId: z.string().regex(/^[0-9a-f]{64}$/), members: z.array(word).min(3).max(128) }),
});

/** One endpoint and the result of asking it. */
interface Reached {
  readonly endpoint: Endpoint;
  readonly chain: { readonly chainId: string; readonly members: readonly string[] } | null;
  readonly self: ReplicaId | null;
  readonly report: Report | null;
  /** Why there is no report. */
  readonly problem: string | null;
}

/** [WHY-10] */
async function why(options: Options): Promise<void> {
  const { genesis, endpoints } = findEndpoints(options);
  const chainId = genesis && toHex(genesis.chainId);
  const reached = await Promise.all(endpoints.map((endpoint) => ask(endpoint, chainId, options.timeout)));
  const members = reportedMembers(checkedChain(reached)) ?? genesis?.initial.members.map(({ name }) => name) ?? null;
  const isOne = reached.length === 1;
  const healthy =
    isOne || members === null
      ? await tellOne(reached, options)
      : await tellNetwork(among(members, checkedChain(reached)), members, options);
  if (!healthy) process.exitCode = EXIT.failure;
}

async function ask(endpoint: Endpoint, chainId: string | null, timeout: number): Promise<Reached> {
  const failed = (problem: string): Reached => ({ endpoint, chain: null, self: null, report: null, problem });
  if (endpoint.http === null) return failed('no-door');
  const answer = await fetchAnswer(`${endpoint.http}/v1/why`, timeout);
  if ('problem' in answer) return failed(answer.problem);
  const parsed = whySchema.safeParse(answer.json);
  if (!parsed.success) return failed('not-synod');
  const { replica, chain, draining, writingMs, app, duplicates, heldBack, fullUplinks, explanation } = parsed.data;
  if (explanation.peers.length === 0 && explanation.self === chain.members.length) return failed('observer');
  const isSound = explanation.self === replica.replica && explanation.peers.length === chain.members.length - 1;
  const inRange = [
    explanation.primary,
    explanation.self,
    ...explanation.proven,
    ...explanation.disks.low,
    ...explanation.peers.map((peer) => peer.replica),
  ];
  if (!isSound || inRange.some((each) => each >= chain.members.length)) return failed('not-synod');
  if (chainId !== null && chain.chainId !== chainId) return failed('other-chain');
  if (endpoint.name !== null && chain.members[replica.replica] !== endpoint.name) return failed('other-replica');
  // The cast: numbers and hex become the core's own types, which differ in name only; nothing here signs or orders by them.
  const report = {
    explanation: explanation as unknown as Explanation,
    draining,
    writingMs,
    app,
    duplicates,
    failures: parsed.data.failures,
    heldBack,
    fullUplinks,
  };
  return {
    endpoint,
    chain,
    self: asReplicaId(replica.replica),
    report,
    problem: null,
  };
}

/** If replicas are given only by address, all must belong to the first one's network. */
function checkedChain(reached: readonly Reached[]): readonly Reached[] {
  const chainId = reached.find(({ chain }) => chain !== null)?.chain?.chainId;
  return reached.map((each) =>
    each.chain === null || each.chain.chainId === chainId
      ? each
      : { ...each, self: null, report: null, problem: 'other-chain' },
  );
}

/** Returns the list of members that most replicas report, or null. An epoch change can give the members other numbers. */
function reportedMembers(reached: readonly Reached[]): readonly string[] | null {
  const lists = reached.flatMap(({ chain, report }) => (chain === null || report === null ? [] : [chain.members]));
  const count = (list: readonly string[]) => lists.filter((other) => isDeepStrictEqual(other, list)).length;
  return [...lists].sort((a, b) => count(b) - count(a))[0] ?? null;
}

/** Drops the configs of non-members, and the reports whose numbers mean other members. */
function among(members: readonly string[], reached: readonly Reached[]): readonly Reached[] {
  if (reached.every(({ report }) => report === null)) return reached;
  return reached
    .filter(({ endpoint: { name }, report }) => name === null || report !== null || members.includes(name))
    .map((each) =>
      each.report === null || isDeepStrictEqual(each.chain?.members, members)
        ? each
        : { ...each, self: null, report: null, problem: 'other-epoch' },
    );
}

const nameIn =
  (members: readonly string[]): Speech['nameOf'] =>
  (replica) =>
    printable(members[replica] ?? `replica ${replica}`);

const endpointName = ({ endpoint }: Reached): string => printable(endpoint.name ?? endpoint.http ?? 'replica');

const unreachedWords = (each: Reached): string =>
  `${endpointName(each)} cannot be reached${each.endpoint.http === null ? '' : ` at ${printable(each.endpoint.http)}`}: ${problemWords(each.problem ?? '')} [${each.problem}]`;

// ---- one replica --------------------------------------------------------------------------------------------------------

async function tellOne(reached: readonly Reached[], { json }: Options): Promise<boolean> {
  const results = reached.map((each) => ({ each, diagnosis: each.report === null ? null : diagnose(each.report) }));
  for (const { each, diagnosis } of results) {
    if (json === true) await writeLine(JSON.stringify(oneForm(each, diagnosis)));
    else for (const line of oneLines(each, diagnosis)) await writeLine(line);
  }
  return results.every(({ diagnosis }) => diagnosis !== null && !diagnosis.causes.some(isFault));
}

function oneForm(each: Reached, diagnosis: Diagnosis | null) {
  const { report, chain, problem } = each;
  if (report === null || chain === null || diagnosis === null) return unreachedForm(each);
  const { explanation, draining } = report;
  const speech = speechOf(explanation, chain.members);
  return {
    replica: speech.nameOf(explanation.self),
    http: each.endpoint.http,
    reached: true,
    problem,
    healthy: !diagnosis.causes.some(isFault),
    ready: diagnosis.ready,
    state: diagnosis.state,
    words: headline(diagnosis, explanation, speech),
    causes: diagnosis.causes.map((cause) => causeForm(cause, speech)),
    action: actionForm(diagnosis.action, speech),
    margin: marginForm(diagnosis.margin, speech.nameOf),
    waits: explanation.waits.map((wait) => waitWords(wait, speech)),
    heard: explanation.peers.map((peer) => peerWords(peer, speech)),
    draining,
    explanation,
  };
}

const unreachedForm = (each: Reached) => ({
  replica: each.endpoint.name,
  http: each.endpoint.http,
  reached: false,
  problem: each.problem,
  healthy: false,
  ready: false,
  state: 'unreachable',
  words: unreachedWords(each),
});

function causeForm(cause: Cause, speech: Speech) {
  return { ...cause, who: cause.who.map(speech.nameOf), words: causeWords(cause, speech) };
}

function actionForm(action: Diagnosis['action'], speech: Speech) {
  return action === null ? null : { ...action, who: action.who.map(speech.nameOf), words: actionWords(action, speech) };
}

function oneLines(each: Reached, diagnosis: Diagnosis | null): string[] {
  const { red, yellow, green, dim } = paletteFor(process.stdout);
  const { report, chain } = each;
  if (report === null || chain === null || diagnosis === null) return [red(unreachedWords(each)), ...startIt(each)];
  const { explanation } = report;
  const speech = speechOf(explanation, chain.members);
  const self = speech.nameOf(explanation.self);
  const [first, ...more] = diagnosis.causes;
  if (first === undefined) return [green(`${self}: ${headline(diagnosis, explanation, speech)}`)];
  const paint = diagnosis.ready ? yellow : red;
  const { pool, inFlight } = explanation;
  return [
    paint(`${self}: ${headline(diagnosis, explanation, speech)} [${first.code}]`),
    ...more.map((cause) => paint(`  also: ${causeWords(cause, speech)} [${cause.code}]`)),
    `  stands ${standingWords(explanation, speech)}, ${counted(pool.bundles, 'bundle')} in the pool, ${counted(inFlight, 'block')} in flight`,
    ...explanation.waits.map((wait) => `  waits: ${waitWords(wait, speech)}`),
    ...explanation.peers.map((peer) => dim(`  heard: ${peerWords(peer, speech)}`)),
    ...(diagnosis.action === null ? [] : [`  do: ${actionWords(diagnosis.action, speech)}`]),
  ];
}

const startIt = (each: Reached): string[] =>
  each.problem === 'econnrefused'
    ? [`  do: start ${endpointName(each)}, or check its address: http in its config`]
    : [];

// ---- a network ----------------------------------------------------------------------------------------------------------

async function tellNetwork(
  reached: readonly Reached[],
  members: readonly string[],
  { json }: Options,
): Promise<boolean> {
  const asked = reached.flatMap((each): Asked[] => {
    const replica = each.self ?? indexOf(members, each.endpoint.name);
    return replica === null ? [] : [{ replica, report: each.report }];
  });
  // Use the reported quorum, because the genesis document may not be available.
  const said = asked.flatMap(({ report }) => (report === null ? [] : [report.explanation.quorum]))[0];
  const { quorum: guessed } = (members.length < 4 ? crashQuorums : byzantineQuorums)(members.length);
  const quorum = said ?? guessed;
  const network = diagnoseNetwork({ members: members.length, quorum, asked });
  const speech = networkSpeech(asked, nameIn(members));
  // Addresses at which no replica identified itself.
  const nameless = reached.filter((each) => each.self === null && indexOf(members, each.endpoint.name) === null).length;
  const first = network.causes[0]?.cause ?? null;
  const told = networkHeadline(network.state, first, furthest(asked), speech, network.margin);
  const whole: Whole = {
    network,
    asked,
    speech,
    healthy: (first === null || !isFault(first)) && nameless === 0,
    words:
      nameless === 0
        ? told
        : `${counted(nameless, 'endpoint')} of ${reached.length} cannot be reached; the others: ${told}`,
  };
  if (json === true) await writeLine(JSON.stringify(networkForm(whole, reached)));
  else for (const line of networkLines(whole, reached, members)) await writeLine(line);
  return whole.healthy;
}

interface Whole {
  readonly network: NetworkDiagnosis;
  readonly asked: readonly Asked[];
  readonly speech: Speech;
  readonly healthy: boolean;
  readonly words: string;
}

function networkForm({ network, speech, healthy, words }: Whole, reached: readonly Reached[]) {
  return {
    healthy,
    state: network.state,
    words,
    causes: network.causes.map(({ cause, by }) => ({ ...causeForm(cause, speech), by: by.map(speech.nameOf) })),
    action: actionForm(network.action, speech),
    margin: marginForm(network.margin, speech.nameOf),
    differing: network.differing.map(speech.nameOf),
    replicas: reached.map((each) => oneForm(each, each.report === null ? null : diagnose(each.report))),
  };
}

function networkLines(whole: Whole, reached: readonly Reached[], members: readonly string[]): string[] {
  const { network, asked, speech, healthy, words } = whole;
  const { red, yellow, green } = paletteFor(process.stdout);
  const stops = network.state === 'stopped' || network.state === 'unreachable' || network.state === 'view-change';
  const paint = healthy ? green : stops ? red : yellow;
  const [first, ...more] = network.causes;
  const codeOf = (said: Said) => `[${said.cause.code}]${saidBy(said, asked, speech)}`;
  return [
    paint(first === undefined ? words : `${words} ${codeOf(first)}`),
    ...more.map((said) => paint(`  also: ${causeWords(said.cause, speech)} ${codeOf(said)}`)),
    ...(network.action === null ? [] : [`  do: ${actionWords(network.action, speech)}`]),
    ...reached.flatMap((each) => {
      if (each.report === null) return [`  ${unreachedWords(each)}`];
      const differs = !healthy && each.self !== null && network.differing.includes(each.self);
      return differs ? [`  ${differenceLine(each.report, members)}`] : [];
    }),
  ];
}

const indexOf = (members: readonly string[], name: string | null): ReplicaId | null => {
  const index = name === null ? -1 : members.indexOf(name);
  return index < 0 ? null : asReplicaId(index);
};

/** A cause and the replicas that report it. */
type Said = NetworkDiagnosis['causes'][number];

function saidBy({ cause, by }: Said, asked: readonly Asked[], speech: Speech): string {
  const answering = asked.filter(({ report }) => report !== null).length;
  // A replica's report about itself needs no attribution.
  return by.length >= answering || by.every((replica) => cause.who.includes(replica))
    ? ''
    : ` (${by.length === 1 ? 'says' : 'say'} ${named(by, speech)})`;
}

function furthest(asked: readonly Asked[]): Explanation | null {
  const all = asked.flatMap(({ report }) => (report === null ? [] : [report.explanation]));
  return all.reduce<Explanation | null>((a, b) => (a === null || b.height > a.height ? b : a), null);
}

function differenceLine(report: Report, members: readonly string[]): string {
  const { explanation } = report;
  const speech = speechOf(explanation, members);
  const diagnosis = diagnose(report);
  return `${speech.nameOf(explanation.self)}: ${standingWords(explanation, speech)}, ${headline(diagnosis, explanation, speech)}`;
}
