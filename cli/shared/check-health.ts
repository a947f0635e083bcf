// Gets the health status of a network for `synod why`, `status` and `doctor`, and for the plan of an epoch change.
//
// The best source is the members' signed reports, which this process weighs itself, so that no single member can
// mislead it. If the members refuse the reader's key or cannot be reached, the known HTTP APIs are asked for their own
// health status. Such an answer is unsigned, so the result names the node that gave it. If the nodes disagree, the most
// common answer is shown (CON-7).

import { ClientError } from '../../client/errors.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { detectUnknownRecovery } from '../../client/net/epochs.ts';
import { openWebSocket } from '../../client/net/socket.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { hidePasswordOf } from '../../crypto/url-passwords.ts';
import { readOwnReaderKey } from '../../daemon/access/local-credentials.ts';
import { type NetworkOverview, networkOverviewSchema } from '../../daemon/inspect/reports/feed.ts';
import { nodeDownCodes } from '../../daemon/inspect/reports/own-node.ts';
import type { ReportPoller } from '../../daemon/telemetry/poller.ts';
import { NetworkWatch } from '../../daemon/telemetry/watch.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { printable } from '../../protocol/base/printable.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import { fetchLatestEpochs, loadReaderKey, type ReaderOptions, resolveMemberUrl } from './clients.ts';
import { describeHttpProblem } from './http-problems.ts';
import { readLastError } from './last-error.ts';
import { localAddressOf } from './local-address.ts';
import { type Endpoint, findEndpoints, findNetwork, hasOnlyHttpAddresses, type Network } from './network.ts';

export interface HealthCheck extends Pick<Network, 'localNode' | 'endpoints'> {
  readonly overview: NetworkOverview;
  /** The members' answers, by name. Empty if only HTTP addresses were given. Each `url` is only for display. */
  readonly answers: ReadonlyMap<string, Pick<ReportPoller, 'report' | 'problem' | 'aheadMs' | 'build' | 'url'>>;
  /** For further questions to the members. Absent if only HTTP addresses were given. */
  readonly reader?: { readonly network: Network; readonly key: SecretKey };
}

/** A node may take this long for its own health check. */
const NODE_HEALTH_CHECK_MS = 8_000;

export const createNetworkWatch = (
  { genesis, epochs, replicas, localNode, config }: Network,
  key: SecretKey,
  timeoutMs = 5_000,
) =>
  new NetworkWatch({
    genesis,
    epochs,
    localNode,
    localAddress: config === null ? undefined : localAddressOf(config),
    timeoutMs,
    // A console outlasts a rotation of its node's key, and then needs the new pass.
    key: () => ('passes' in key && config && readOwnReaderKey(config)) || key,
    urlOf: (member) => resolveMemberUrl(member, replicas, epochs) ?? usableAddress(member.address),
  });

/**
 * [CON-7] Returns the health of the network. If only HTTP addresses are given and no node there answers, returns the
 * reasons as a string.
 */
export async function checkHealth(
  options: ReaderOptions & { readonly timeout: number },
): Promise<HealthCheck | string> {
  if (!hasOnlyHttpAddresses(options)) {
    const localNetwork = findNetwork(options);
    const network = { ...localNetwork, epochs: await fetchLatestEpochs(localNetwork) };
    return checkNetworkHealth(network, await loadReaderKey(options, network), options.timeout);
  }

  const { endpoints } = findEndpoints(options);
  const overview = await fetchOverviewOverHttp(endpoints, null, options.timeout);
  return typeof overview === 'string' ? overview : { overview, answers: new Map(), endpoints, localNode: undefined };
}

/**
 * If the members refuse the key, or none answers, asks the known HTTP APIs.
 * `network.epochs` learns the members' later epochs.
 */
export async function checkNetworkHealth(
  network: Network,
  key: SecretKey,
  timeoutMs: number,
  isBrief = false,
): Promise<HealthCheck> {
  const watch = createNetworkWatch(network, key, timeoutMs);
  const overview = withLastError(await watch.checkHealth({ isBrief }), network);

  // Copy the reports before the watch closes, because a closed poller drops its report.
  const answers = [...watch.pollers].map(
    ([name, { report, problem, aheadMs, build, url }]) =>
      [name, { report, problem, aheadMs, build, url: url && hidePasswordOf(url) }] as const,
  );
  const silentUrls = [...watch.pollers.values()].flatMap(({ report, url }) => (report === null && url) || []);
  const { localNode, endpoints } = network;
  const checked = { overview, answers: new Map(answers), localNode, endpoints, reader: { network, key } };
  watch.close();

  // After a recovery, this host cannot verify the reports of members with new keys. So check for a recovery.
  if (overview.level !== 'well') {
    const query = { epochs: network.epochs, crypto: native, openSocket: openWebSocket, timeoutMs: FIRST_ANSWER_MS };
    if (await detectUnknownRecovery(silentUrls, query)) throw new ClientError('recovery-unknown');
  }

  // If the folder's node has itself reported the refusal, its HTTP API knows no more.
  if (overview.node?.checks.some(({ code }) => code === 'read-refused')) return checked;

  const isReadRefused = overview.causes[0]?.code === 'read-refused';
  // Do not ask other nodes about this folder's node, because their health status would not mention it.
  const hasOnlyOwnReport = overview.phase === 'unreachable' && overview.node !== undefined;
  if (isOwnNodeDown(overview) || (hasOnlyOwnReport && !isReadRefused)) return checked;

  if (!isReadRefused && overview.phase !== 'unreachable') return checked;

  const httpOverview = await fetchOverviewOverHttp(network.endpoints, toHex(network.genesis.chainId), timeoutMs);
  if (typeof httpOverview !== 'string') return { ...checked, overview: withLastError(httpOverview, network) };
  return isReadRefused && httpOverview !== ''
    ? { ...checked, overview: { ...overview, action: `${overview.action}; ${httpOverview}` } }
    : checked;
}

const isOwnNodeDown = ({ node }: NetworkOverview): boolean => nodeDownCodes.includes(node?.checks[0]?.code ?? '');

/** If this folder's node or its application is absent and has left an error, that error replaces the advice. */
function withLastError(overview: NetworkOverview, { config }: Network): NetworkOverview {
  if (!config) return overview;

  const isAbsent =
    isOwnNodeDown(overview) || overview.members.some(({ name, own }) => name === config.member && own === null);
  const lacksApp = overview.causes.some(
    ({ action }) => action?.code === 'start-app' && action.who.includes(config.member),
  );
  const error = isAbsent ? readLastError(config.file) : lacksApp && config.appSocket && readLastError(config.appSocket);
  if (!error) return overview;

  const words = `remove what ended ${isAbsent ? '' : 'the application of '}${config.member} ${error}`;
  const causes = overview.causes.map(({ action, ...cause }) => ({
    ...cause,
    action: action?.who.includes(config.member)
      ? { code: 'look' as const, who: [config.member], count: 1, words }
      : action,
  }));
  return { ...overview, causes, action: words };
}

/** Returns the overview on which most nodes agree, or else the reasons why there is none. */
async function fetchOverviewOverHttp(
  endpoints: readonly Endpoint[],
  chainId: string | null,
  timeoutMs: number,
): Promise<NetworkOverview | string> {
  const withHttpApi = endpoints.flatMap(({ name, api }) => (api === null ? [] : { name, api }));
  const requests = withHttpApi.map(async ({ name, api }) => {
    const answer = await api.fetchJsonOrProblem('/v1/health-status', timeoutMs + NODE_HEALTH_CHECK_MS);
    const overview = 'json' in answer ? networkOverviewSchema.safeParse(answer.json).data : undefined;

    let problem = 'problem' in answer ? answer.problem : 'not-synod';
    if (overview && chainId !== null && overview.chain.chainId !== chainId) problem = 'other-chain';
    else if (overview && name !== null && overview.source.name !== name) problem = 'other-replica';
    else if (overview) return overview;
    return `${printable(api.url)} gives no health status: ${describeHttpProblem(problem)} [${problem}]`;
  });
  const answers = await Promise.all(requests);

  const overviews = answers.filter((each) => typeof each !== 'string');
  const diagnosisKeyOf = ({ service, causes: [first] }: NetworkOverview) =>
    `${service.code} ${first?.code} ${first?.who}`;
  const countAgreeing = (overview: NetworkOverview) =>
    overviews.filter((other) => diagnosisKeyOf(other) === diagnosisKeyOf(overview)).length;
  return overviews.toSorted((a, b) => countAgreeing(b) - countAgreeing(a))[0] ?? answers.join('; ');
}
