// `synod why`: says whether users are served, and if not, names the cause and the smallest fix. In a node's folder the
// first line is about that node's users. This is the main file of its folder.
//
// No single node can answer that question. A node that is cut off sees all others as down, and a faulty node may lie.
// So the command asks every member for a signed report (shared/check-health.ts), and daemon/inspect/why/ weighs the
// reports. This file only prints the result, in this order:
//   1. The headline, further causes and the remedy. Each cause has a stable code (docs/reference/causes.md).
//   2. If there is a fault: the members that gave no report, and what the user's own node waits for.
//   3. Warnings that leave the status green, such as an old backup.
//   4. Under Paxos and Raft: who leads, and each member's state in the protocol's words.
//   5. With `--since`: the incidents that the members remember. An incident that too few members confirm is printed
//      with the names of its sources.
//
// If the reports could not be fetched and one node's HTTP API supplied the result, the output says that it was not
// verified here. The exit code is 0 only if the status is healthy or idle, so a monitor can run this command.
//
// Example: one of four members is stopped. Users are still served, so the headline is a warning. The output names the
// silent member, and the exit code is 1.
//
// The other files: status.ts prints the same reports as a table, console.ts shows them in a browser, and explain.ts
// follows one block or transaction.

import { hidePasswordOf } from '../../crypto/url-passwords.ts';
import { buildConsensusTable } from '../../daemon/inspect/reports/consensus-table.ts';
import type { Finding, NetworkOverview } from '../../daemon/inspect/reports/feed.ts';
import { type IncidentList, incidentListSchema, mergeIncidentLists } from '../../daemon/inspect/reports/incidents.ts';
import type { SelfReport } from '../../daemon/inspect/reports/self-report.ts';
import { diagnosisToJson } from '../../daemon/inspect/why/diagnosis-json.ts';
import type { ServiceCode } from '../../daemon/inspect/why/health-types.ts';
import { toPrintableCheck } from '../../daemon/inspect/why/node-health.ts';
import {
  createFormatter,
  describePeer,
  describePosition,
  describeWait,
  formatDuration,
  pluralize,
} from '../../daemon/inspect/why/words.ts';
import { isProtocol, type Protocol, quorumsOf } from '../../protocol/base/modes.ts';
import { printableUpTo } from '../../protocol/base/printable.ts';
import { checkHealth, type HealthCheck } from '../shared/check-health.ts';
import { readerCommand } from '../shared/clients.ts';
import { EXIT, usageError } from '../shared/errors.ts';
import { type OptionsOf, timeoutOption } from '../shared/options.ts';
import { formatTable, paletteFor, writeJson, writeLine } from '../shared/output.ts';
import { isSystemdNodeConfig, unitAdvice } from '../shared/systemd-advice.ts';
import { parseDuration } from '../shared/values.ts';
import { explainSubject, parseSubject } from './explain.ts';
import { queryMembers } from './member-queries.ts';

const define = () =>
  readerCommand('why')
    .summary('say whether the network is healthy, and if not, why')
    .description(
      'Say whether the network is healthy and commits transactions. If not, name the cause and what to do about ' +
        'it. Without a fault, the first word is "healthy" if a user request succeeded within 20 seconds, and otherwise ' +
        '"idle". Both give exit code 0.',
    )
    .argument(
      '[subject]',
      'instead, trace one item, and show what it waits for: a block height, the SHA-256 of a transaction as ' +
        '`synod submit` prints it, or the digest of a bundle as `synod follow --json` prints it',
      parseSubject,
    )
    .addOption(timeoutOption("how long to wait for each member's answer", '3s'))
    .option(
      '--since <time>',
      'also list the incidents of the recent past, going back this far, such as 8h or 3d',
      parseDuration,
    )
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      `
The command asks all members for signed reports, and compares them. If your key may not read, or if you give only
HTTP addresses, a node does that for you, and the command prints that node's answer.
In a node's folder, the first line says whether that member or observer serves its users.
The codes in brackets and the JSON output are stable; docs/reference/causes.md and health.md describe them.
The exit code is 1 if there is a fault, or if the health is unknown.

A subject is unknown, refused, expired, pooled, proposed, prepared, committed, decided or pruned.
Only the replica that refused a transaction remembers the refusal, and only for a while.
A decided transaction is found only in the newest blocks, and a decided bundle in all stored blocks.
With a subject, the exit code is 4 if no replica answers, and otherwise 0.

Examples:
  $ synod why
  $ synod why --network net --since 8h
  $ synod why 42 --network net
  $ synod why --replica http://10.0.0.1:8000 --json`,
    );

export const whyCommand = () => define().action(printDiagnosis);

/** Prints the health status. Sets exit code 1 if there is a fault. */
async function printDiagnosis(subject: string | undefined, options: OptionsOf<typeof define>): Promise<void> {
  if (subject !== undefined && options.since !== undefined) throw usageError('--since takes no subject');
  if (subject !== undefined) return explainSubject(subject, options);

  const health = await checkHealth(options);
  if (typeof health === 'string' || health.overview.level !== 'well') process.exitCode = EXIT.failure;
  if (typeof health === 'string') {
    const words = `the health of the network is unknown: ${health}`;
    return options.json ? writeJson({ healthy: false, state: 'unreachable', words }) : writeLine(words);
  }

  const past = options.since === undefined ? null : await fetchRecentIncidents(health, options.since, options.timeout);
  if (options.json === true) return writeJson({ ...healthToJson(health), ...past });
  const consensus = formatConsensus(health.overview);
  for (const line of [
    ...formatHealthStatus(health.overview),
    ...formatSystemdAdvice(health),
    ...formatMemberDetails(health),
    ...formatNodeWarnings(health.overview),
    ...health.overview.warnings.flatMap(formatWarning),
    ...(consensus.length > 0 ? ['', ...consensus] : []),
    ...(past ? formatIncidents(past) : []),
  ])
    await writeLine(line);
}

/**
 * Returns the incidents of the last `sinceMs`, oldest first. An HTTP API signs nothing, so its list confirms nothing.
 */
async function fetchRecentIncidents({ reader, endpoints }: HealthCheck, sinceMs: number, timeoutMs: number) {
  const signed =
    reader &&
    (await queryMembers(reader.network, reader.key, 'incidents', incidentListSchema, {
      timeoutMs,
      own: reader.network.config,
    }));
  const lists = signed ?? new Map<string, IncidentList>();
  const oneHonest = reader && lists.size > 0 ? quorumsOf(reader.network.epochs.last).oneHonest : Infinity;

  const unsigned = (lists.size > 0 ? [] : endpoints).map(async ({ name, api }) => {
    const answer = api === null ? {} : await api.fetchJsonOrProblem('/v1/incidents', timeoutMs);
    const list = 'json' in answer && incidentListSchema.safeParse(answer.json).data;
    if (list) lists.set(name ?? hidePasswordOf(api!.url), list);
  });
  await Promise.all(unsigned);

  const { at, incidents } = mergeIncidentLists(lists, oneHonest, Date.now());
  const recent = incidents.filter(({ ended }) => at - ended <= sinceMs);
  return { incidentsFrom: [...lists.keys()], incidents: recent.sort((a, b) => a.began - b.began) };
}

function formatIncidents({ incidentsFrom, incidents }: Awaited<ReturnType<typeof fetchRecentIncidents>>): string[] {
  if (incidentsFrom.length === 0) return ['the incident history is unknown: no member reports its incidents'];
  const lines = incidents.map(({ began, ended, isOpen, felt, words, code, accordingTo }) => {
    const when = `${new Date(began).toISOString().slice(0, 19)}Z, ${formatDuration(ended - began)}${isOpen ? ' so far' : ''}`;
    const source = accordingTo.length > 0 ? `, according to ${accordingTo.join(', ')}` : '';
    return `  ${when}${source}: ${felt}; ${words} [${code}]`;
  });
  return [`${pluralize(incidents.length, 'incident')}, from the lists of ${incidentsFrom.join(', ')}`, ...lines];
}

const NETWORK_STATUS: Record<ServiceCode, string> = {
  idle: 'a quorum works, and no known user sends requests',
  served: 'users are served',
  slow: 'users are served slowly',
  partial: 'some users are not served',
  unknown: 'its health is unknown',
  uncertified: 'no result can be proved',
  stopped: 'users are not served',
};

/** Returns a line about the network, if the headline is only about the trouble of the user's own node. */
function formatNetworkStatus({ node, level, service }: NetworkOverview): string[] {
  const isSameOutage = level === 'stopped' && node?.code === service.code;
  const isOwnTrouble = node?.checks.some(({ effect }) => effect === 'blocks') && !isSameOutage;
  return isOwnTrouble ? [`  the network: ${NETWORK_STATUS[service.code]}`] : [];
}

/** Returns the headline, the other causes and the remedy. */
export function formatHealthStatus(overview: NetworkOverview): string[] {
  const { level, headline, causes, action, source } = overview;
  const { red, yellow, green, dim } = paletteFor(process.stdout);
  const paint = { well: green, warning: yellow, stopped: red }[level];
  const first = causes.find(({ words }) => headline.includes(words));
  return [
    paint(first === undefined ? headline : `${headline} [${first.code}]`),
    ...formatNetworkStatus(overview),
    ...causes.filter((each) => each !== first).map(({ words, code }) => paint(`  also: ${words} [${code}]`)),
    ...(action === null ? [] : [`  do: ${action}`]),
    ...(source.kind === 'replica'
      ? [dim(`  ${source.name} computed this health status; it was not verified here`)]
      : []),
  ];
}

/** Returns the sentences and the table about a Paxos or Raft network. Empty under PBFT. */
export function formatConsensus(overview: NetworkOverview): string[] {
  const table = buildConsensusTable(overview);
  if (table === null) return [];

  // An overview may come from a node's HTTP API, which signs nothing.
  const clean = printableUpTo(1_000);
  const [head = '', ...rows] = formatTable([table.columns, ...table.rows].map((row) => row.map(clean)));
  return [...table.sentences.map(clean), '', paletteFor(process.stdout).dim(head), ...rows];
}

/** Returns the field `consensus` of `--json`. Undefined under PBFT. */
export function consensusSummaryOf(overview: NetworkOverview) {
  const table = buildConsensusTable(overview);
  return table === null
    ? undefined
    : { leader: table.leader, lastStepDown: table.lastStepDown, words: table.sentences };
}

const protocolOf = ({ chain: { protocol } }: NetworkOverview): Protocol | undefined =>
  isProtocol(protocol) ? protocol : undefined;

/** Returns the line for a warning that never becomes a cause. The console shows the other warnings. */
export function formatWarning({ code, words }: Finding): string[] {
  if (code === 'healed') return [`  earlier: ${words}`];

  const isPrinted = ['proofs-swell', 'own-changes-limit', 'address-invalid', 'one-disk'].includes(code);
  return isPrinted ? [paletteFor(process.stdout).yellow(`  warning: ${words} [${code}]`)] : [];
}

/** Returns a line for each alert of the user's own node that the causes do not show. */
export function formatNodeWarnings({ node, causes }: NetworkOverview): string[] {
  const { yellow } = paletteFor(process.stdout);
  return (node?.checks ?? [])
    .filter((check) => check.isAlerting && !causes.some(({ code }) => code === check.code))
    .map(toPrintableCheck)
    .map(({ code, words, remedy }) => yellow(`  warning: ${words} [${code}]; do: ${remedy}`));
}

/** Returns the command for the first action that concerns the node of this host's unit. */
function formatSystemdAdvice({ overview, localNode = '', reader }: HealthCheck): string[] {
  const own = overview.causes.flatMap(
    ({ action }) => (action?.who.includes(localNode) && unitAdvice[action.code]) || [],
  );
  return own.length > 0 && isSystemdNodeConfig(reader?.network.config?.file ?? '') ? [`  on this host: ${own[0]}`] : [];
}

/** Returns the members without a report, and what the user's own node waits for. */
function formatMemberDetails({ overview, answers, localNode }: HealthCheck): string[] {
  const { level, members } = overview;
  if (level === 'well') return [];

  const silent = members.flatMap(({ name, problem }) =>
    problem === null ? [] : `  ${name} gives no report: ${problem}`,
  );
  const report = answers.get(localNode ?? '')?.report;
  // An observer has no view and no peers.
  if (!report?.explanation.peers.length) return silent;

  const { explanation } = report;
  const { self, mempool, inFlight, waits, peers } = explanation;
  const formatter = createFormatter(
    explanation,
    members.map(({ name }) => name),
    protocolOf(overview),
  );
  const work = `${pluralize(mempool.bundles, 'bundle')} in the mempool, ${pluralize(inFlight, 'block')} in flight`;
  return [
    ...silent,
    `  ${formatter.nameOf(self)} stands ${describePosition(explanation, formatter)}, ${work}`,
    ...waits.map((wait) => `  waits: ${describeWait(wait, formatter)}`),
    ...peers.map((peer) => paletteFor(process.stdout).dim(`  last message from ${describePeer(peer, formatter)}`)),
  ];
}

/** Returns the output of `--json`. Scripts depend on this form, which docs/reference/health.md describes. */
function healthToJson({ overview, answers }: HealthCheck) {
  const { level, service, node, state, phase, headline, causes, members, mayFail, source, warnings } = overview;
  const names = members.map(({ name }) => name);
  const reportToJson = (report: SelfReport) => diagnosisToJson(report, names, (id) => names[id], protocolOf(overview));

  return {
    healthy: level === 'well',
    level,
    service,
    node,
    certified: state,
    state: phase,
    words: headline,
    causes: causes.map(({ action, ...cause }) => cause),
    action: causes[0]?.action ?? null,
    margin: {
      voting: members.flatMap(({ name, state }) => (state === 'voting' ? name : [])),
      members: members.length,
      mayFail,
    },
    source,
    warnings,
    consensus: consensusSummaryOf(overview),
    replicas: members.map(({ name, words, problem, own }) => {
      const report = answers.get(name)?.report;
      return {
        replica: name,
        reached: problem === null,
        problem,
        words,
        consensus: own?.consensus,
        ...(report && reportToJson(report)),
      };
    }),
  };
}
