// `synod status`: prints a table with each member's view, height, mempool and version. A second table has each
// node's oldest block and the forecast for its disk. Below them is the health status of `synod why`.
// Under Paxos and Raft the output begins with the protocol's own state, which replaces the view.
//
// The rows come from the members' signed reports (shared/check-health.ts). Observers sign no reports, so they appear
// only if their HTTP API is known. Unlike `why`, this command exits with 0 even if the network is unhealthy, as long as
// one node answers.

import { vocabularyOfOverview } from '../../daemon/inspect/reports/consensus-table.ts';
import type { MemberStatus } from '../../daemon/inspect/reports/feed.ts';
import { formatPhase, isCrashFault } from '../../daemon/inspect/why/vocabulary.ts';
import { pluralize } from '../../daemon/inspect/why/words.ts';
import { describeBuild } from '../../daemon/process/version.ts';
import { printable } from '../../protocol/base/printable.ts';
import { describeGaps } from '../../protocol/chain/gaps.ts';
import { checkHealth, type HealthCheck } from '../shared/check-health.ts';
import { readerCommand } from '../shared/clients.ts';
import { CommandError } from '../shared/errors.ts';
import { type OptionsOf, timeoutOption } from '../shared/options.ts';
import { formatTable, paletteFor, writeJson, writeLine } from '../shared/output.ts';
import { fetchStatus, type NodeStatus } from '../shared/replica-http.ts';
import { consensusSummaryOf, formatConsensus, formatHealthStatus, formatNodeWarnings, formatWarning } from './why.ts';

const define = () =>
  readerCommand('status')
    .summary("show who leads, and each member's height and version")
    .description(
      "Print a table with each member's height, mempool size, peers and version, and say whether the network is " +
        'healthy. Under PBFT the table has the view and the primary. Under Paxos and Raft, the output first says who ' +
        "leads in which ballot or term, and who is behind. A last table has each node's oldest block, and the days " +
        'until its disk is full.',
    )
    .option('--json', 'print JSON')
    .addOption(timeoutOption("how long to wait for each member's answer", '3s'))
    .addHelpText(
      'after',
      `
The command asks all members for signed reports, as \`synod why\` does. It also shows the observers (non-voting nodes)
whose HTTP APIs are known.
docs/protocols/consensus-state.md explains the columns for Paxos and Raft.
The exit code is 4 if no node answers.

Examples:
  $ synod status
  $ synod status --network net
  $ synod status --network genesis.json --replica node-0=ws://10.0.0.1:7000 --replica node-1=ws://10.0.0.2:7000`,
    );

export const statusCommand = () => define().action(printStatus);

async function printStatus(options: OptionsOf<typeof define>): Promise<void> {
  const health = await checkHealth(options);
  if (typeof health === 'string') throw noAnswerError(health);

  const { members, level, headline, service, node, chain } = health.overview;
  const others = health.endpoints.filter(({ name }) => !members.some((member) => member.name === name && member.own));
  const statuses = await Promise.all(others.map(({ api }) => api && fetchStatus(api, options.timeout)));
  const observers = statuses.flatMap((each, index) => {
    if (!each?.node.observer || each.chain.chainId !== chain.chainId) return [];
    const hasExpectedName = (others[index]!.name ?? each.node.name) === each.node.name;
    return hasExpectedName ? storageStatusOf(each) : [];
  });

  if (options.json === true) {
    const replicas = members.map(({ own, ...status }) => ({
      ...status,
      address: health.answers.get(status.name)?.url ?? null,
      answers: own !== null,
      ...own,
      height: own ? status.height : undefined,
    }));
    const consensus = consensusSummaryOf(health.overview);
    await writeJson({ healthy: level === 'well', words: headline, service, node, consensus, replicas, observers });
  } else {
    const watching = observers.map(({ name, height }) => `${name} observes, at height ${height}`);
    for (const line of [...formatStatus(health, observers), ...watching]) await writeLine(line);
  }

  if (observers.length === 0 && members.every(({ own }) => own === null))
    throw noAnswerError(`none of ${members.length} members gave a report`);
}

const noAnswerError = (sentence: string) =>
  new CommandError({
    code: 'no-replica-answers',
    sentence,
    remedy: 'Check that the replicas run, and that this is the right network.',
  });

/** Returns one line for each distinct code of the application, with the members that have loaded it. */
function formatAppCodes(members: readonly MemberStatus[]): string[] {
  const groups = new Map<string, string[]>();
  for (const { name, own } of members) {
    const code = own?.app?.code;
    const words =
      code && `application ${code.name}, versions ${code.versions.join(', ')}, code ${code.hash.slice(0, 16)}`;
    if (words) groups.set(words, [...(groups.get(words) ?? []), name]);
  }
  return [...groups].map(([words, names]) => `${words}: ${names.join(', ')}`);
}

interface StorageStatus extends Pick<NonNullable<MemberStatus['own']>, 'lowest' | 'sealingBacklog' | 'diskDaysToFull'> {
  readonly name: string;
  readonly height: number | null;
}

function storageStatusOf({ node, height, lowest, sealingBacklog, diskDaysToFull }: NodeStatus): StorageStatus {
  return { name: node.name, height, lowest, sealingBacklog, diskDaysToFull };
}

function describeOldestBlock({ height, lowest, sealingBacklog = 0 }: StorageStatus): string {
  if (lowest === undefined) return '-';
  if (lowest > (height ?? 0)) return 'none';
  return sealingBacklog > 0 ? `${lowest} (migrating, ${pluralize(sealingBacklog, 'block')} left)` : String(lowest);
}

/** Returns the lines of the table with each node's oldest block, and the days until its disk is full. */
export function formatStorageTable(nodes: readonly StorageStatus[]): string[] {
  if (nodes.length === 0) return [];

  const rows = nodes.map((node) => {
    const days = node.diskDaysToFull ?? null;
    return [node.name, describeOldestBlock(node), days === null ? '-' : pluralize(days, 'day')];
  });
  const [head = '', ...lines] = formatTable([['node', 'oldest block', 'disk full in'], ...rows]);
  return ['', paletteFor(process.stdout).dim(head), ...lines, ''];
}

const COLUMNS = [
  'replica',
  'view',
  'primary',
  'phase',
  'height',
  'stable',
  'mempool',
  'peers',
  'votes',
  'address',
  'version',
];
const PBFT_COLUMNS = ['view', 'primary', 'votes'];

function formatStatus({ overview, answers }: HealthCheck, observers: readonly StorageStatus[]): string[] {
  const { red, yellow, green, dim } = paletteFor(process.stdout);
  const { members, chain, warnings } = overview;
  const vocabulary = vocabularyOfOverview(overview);

  const rowOf = ({ name, own, view, height, hears, votes, version }: MemberStatus) => {
    const { build, url = '-' } = answers.get(name) ?? {};
    const runs = build ? printable(describeBuild(build)) : (version ?? '-');
    if (own === null) return [name, '-', '-', 'no report', '-', '-', '-', '-', '-', url, runs];
    const share = votes?.of ? `${Math.round((100 * votes.heard) / votes.of)} %` : '-';
    const peers = `${hears?.length}/${members.length - 1}`;
    return [
      name,
      view,
      own.primary,
      formatPhase(own.phase, vocabulary),
      height,
      own.stable,
      own.mempool,
      peers,
      share,
      url,
      runs,
    ].map(String);
  };
  const colourOf = ({ own }: MemberStatus) => {
    if (own === null) return red;
    return own.ready ? green : yellow;
  };

  const isShown = (_: string, index: number) => !isCrashFault(vocabulary) || !PBFT_COLUMNS.includes(COLUMNS[index]!);
  const [head = '', ...rows] = formatTable([COLUMNS, ...members.map(rowOf)].map((row) => row.filter(isShown)));
  const consensus = formatConsensus(overview);

  const reporting = members.flatMap(({ name, height, own }) => (own === null ? [] : { name, height, ...own }));
  return [
    ...(consensus.length > 0 ? [...consensus, ''] : []),
    dim(head),
    ...members.map((member, index) => colourOf(member)(rows[index]!)),
    ...formatStorageTable([...reporting, ...observers]),
    ...formatAppCodes(members).map(dim),
    ...formatHealthStatus(overview),
    ...formatNodeWarnings(overview),
    ...warnings.filter(({ code }) => code === 'one-disk').flatMap(formatWarning),
    ...(chain.access === 'open' ? [dim('the chain is open: anybody who reaches a replica may write')] : []),
    ...members.flatMap(({ name, own }) =>
      own?.gaps.length ? `${name}: ${describeGaps(own.gaps)}; the node asks the others for them` : [],
    ),
  ];
}
