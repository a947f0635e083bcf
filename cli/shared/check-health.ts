// Gets the health status of a network for `synod why`, `status` and `doctor`, and for the plan of an epoch change.
//
// The best source is the members' signed reports, which this process weighs itself, so that no single member can
// mislead it. If the members refuse the reader's key or cannot be reached, the known HTTP APIs are asked for their own
// health status. Such an answer is unsigned, so the result names the node that gave it. If the nodes disagree, the most
// common answer is shown (CON-7).

import { ClientError } from '../../client/errors.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { isRecovered } from '../../client/net/epochs.ts';
import { openWebSocket } from '../../client/net/socket.ts';
import { fromHex, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { ownReaderKey } from '../../daemon/access/own-reader.ts';
import { type NetworkOverview, networkOverviewSchema } from '../../daemon/inspect/reports/feed.ts';
import { OBSERVER_DOWN } from '../../daemon/inspect/reports/own-observer.ts';
import type { Poller } from '../../daemon/telemetry/poller.ts';
import { NetworkWatch } from '../../daemon/telemetry/watch.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { printable } from '../../protocol/base/printable.ts';
import { latestEpochs, type ReaderOptions, readerKey, urlOf } from './clients.ts';
import { inspectKeyFile } from './key-files.ts';
import { lastError } from './last-error.ts';
import { type Endpoint, findEndpoints, findNetwork, isByAddress, localUrl, type Network } from './network.ts';
import { describeProblem, fetchAnswer } from './replica-http.ts';

export interface HealthCheck extends Pick<Network, 'localNode' | 'endpoints'> {
  readonly overview: NetworkOverview;
  /** The members' answers, by name. Empty if only HTTP addresses were given. */
  readonly answers: ReadonlyMap<string, Pick<Poller, 'report' | 'problem' | 'aheadMs' | 'build' | 'url'>>;
  /** For further questions to the members. Absent if only HTTP addresses were given. */
  readonly reader?: { readonly network: Network; readonly key: SecretKey };
}

/** A node may take this long for its own health check. */
const NODE_MS = 8_000;

export const watchOf = ({ genesis, epochs, replicas, localNode, config }: Network, key: SecretKey, timeoutMs = 5_000) =>
  new NetworkWatch({
    genesis,
    epochs,
    localNode,
    localAddress: config === null ? undefined : { url: localUrl(config), publicKey: readPublicKey(config.key) },
    timeoutMs,
    // A console outlasts a rotation of its node's key, and then needs the new pass.
    key: () => ('passes' in key && config && ownReaderKey(config)) || key,
    urlOf: (member) => urlOf(member, replicas, epochs) ?? member.address,
  });

/** Returns undefined if the key file is missing or unreadable. A diagnosis must work in that case too. */
function readPublicKey(file: string): Uint8Array | undefined {
  try {
    return fromHex(inspectKeyFile(file).publicKey);
  } catch {
    return undefined;
  }
}

/**
 * [CON-7] Returns the health of the network. If only HTTP addresses are given and no node there answers, returns the
 * reasons as a string.
 */
export async function checkHealth(
  options: ReaderOptions & { readonly timeout: number },
): Promise<HealthCheck | string> {
  if (!isByAddress(options)) {
    const found = findNetwork(options);
    const network = { ...found, epochs: await latestEpochs(found) };
    return checkNetworkHealth(network, await readerKey(options, network), options.timeout);
  }

  const { endpoints } = findEndpoints(options);
  const overview = await askNodes(endpoints, null, options.timeout);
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
  const watch = watchOf(network, key, timeoutMs);
  const overview = withLastError(await watch.checkHealth({ isBrief }), network);

  // Copy the reports before the watch closes, because a closed poller drops its report.
  const answers = [...watch.pollers].map(
    ([name, { report, problem, aheadMs, build, url }]) => [name, { report, problem, aheadMs, build, url }] as const,
  );
  const { localNode, endpoints } = network;
  const checked = { overview, answers: new Map(answers), localNode, endpoints, reader: { network, key } };
  watch.close();

  // After a recovery, this host cannot verify the reports of members with new keys. So check for a recovery.
  if (overview.level !== 'well') {
    const urls = answers.flatMap(([, { report, url }]) => (report === null && url) || []);
    const query = { epochs: network.epochs, crypto: native, openSocket: openWebSocket, timeoutMs: FIRST_ANSWER_MS };
    if (await isRecovered(urls, query)) throw new ClientError('recovery-unknown');
  }

  const isClosed = overview.causes[0]?.code === 'read-refused';
  // Do not ask other nodes about this folder's observer, because their health status would not mention it.
  const worksThroughSources = overview.phase === 'unreachable' && overview.level !== 'stopped';
  if (isObserverDown(overview) || (worksThroughSources && !isClosed)) return checked;

  if (!isClosed && overview.phase !== 'unreachable') return checked;

  const told = await askNodes(network.endpoints, toHex(network.genesis.chainId), timeoutMs);
  if (typeof told !== 'string') return { ...checked, overview: withLastError(told, network) };
  return isClosed && told !== ''
    ? { ...checked, overview: { ...overview, action: `${overview.action}; ${told}` } }
    : checked;
}

const isObserverDown = ({ causes }: NetworkOverview): boolean => causes.some(({ code }) => code === OBSERVER_DOWN);

/** If this folder's node or its application is absent and has left an error, that error replaces the advice. */
function withLastError(overview: NetworkOverview, { config }: Network): NetworkOverview {
  if (!config) return overview;

  const isAbsent =
    isObserverDown(overview) || overview.members.some(({ name, own }) => name === config.member && own === null);
  const lacksApp = overview.causes.some(
    ({ action }) => action?.code === 'start-app' && action.who.includes(config.member),
  );
  const error = isAbsent ? lastError(config.file) : lacksApp && config.appSocket && lastError(config.appSocket);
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
async function askNodes(
  endpoints: readonly Endpoint[],
  chainId: string | null,
  timeoutMs: number,
): Promise<NetworkOverview | string> {
  const known = endpoints.filter(({ http }) => http !== null);
  const asked = known.map(async ({ name, http }) => {
    const answer = await fetchAnswer(`${http}/v1/health-status`, timeoutMs + NODE_MS);
    const overview = 'json' in answer ? networkOverviewSchema.safeParse(answer.json).data : undefined;

    let problem = 'problem' in answer ? answer.problem : 'not-synod';
    if (overview && chainId !== null && overview.chain.chainId !== chainId) problem = 'other-chain';
    else if (overview && name !== null && overview.source.name !== name) problem = 'other-replica';
    else if (overview) return overview;
    return `${printable(http!)} gives no health status: ${describeProblem(problem)} [${problem}]`;
  });
  const answers = await Promise.all(asked);

  const overviews = answers.filter((each) => typeof each !== 'string');
  const gist = ({ service, causes: [first] }: NetworkOverview) => `${service.code} ${first?.code} ${first?.who}`;
  const votes = (overview: NetworkOverview) => overviews.filter((other) => gist(other) === gist(overview)).length;
  return overviews.toSorted((a, b) => votes(b) - votes(a))[0] ?? answers.join('; ');
}
