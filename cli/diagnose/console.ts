// `synod console`: serves the dashboard from the operator's own machine.
//
// Each node can serve the same page, but then the viewer must trust that node. Here this process polls all members for
// signed reports, and computes the health status itself. Requests of the block explorer are relayed to any node's HTTP
// API, because the page verifies those answers or marks them as unverified. The server listens only on loopback,
// and needs the token in the printed URL (shared/page-server.ts).

import { setTimeout as sleep } from 'node:timers/promises';
import { equalBytes } from '../../crypto/bytes.ts';
import { EventStreams } from '../../daemon/http/events.ts';
import { type Exchange, isProblem, jsonReply, publicRoute, type Reply } from '../../daemon/http/exchange.ts';
import { parameters, parseInteger } from '../../daemon/http/parameters.ts';
import { httpProblem, type Problem } from '../../daemon/http/problem.ts';
import { epochsReply, genesisReply } from '../../daemon/http/routes.ts';
import { BROWSING_HEADER } from '../../daemon/inspect/browsing.ts';
import type { NetworkOverview } from '../../daemon/inspect/reports/feed.ts';
import { incidentListSchema, mergeIncidentLists } from '../../daemon/inspect/reports/incidents.ts';
import { summarizePendingChange } from '../../daemon/inspect/reports/network-overview.ts';
import { topicOf } from '../../daemon/inspect/search-links.ts';
import { POLL_MS } from '../../daemon/telemetry/poller.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import type { Control } from '../../protocol/verify/verify.ts';
import { createNetworkWatch } from '../shared/check-health.ts';
import { fetchLatestEpochs, loadReaderKey, type ReaderOptions, readerCommand } from '../shared/clients.ts';
import { readControlFile } from '../shared/control-file.ts';
import { usageError } from '../shared/errors.ts';
import { findNetwork, type Network } from '../shared/network.ts';
import { printNotice, writeLine } from '../shared/output.ts';
import { portOption, servePage } from '../shared/page-server.ts';
import { evidenceBytesMax } from '../shared/replica-http.ts';
import { agreedLink, agreedProgress, progressSchema, queryMembers } from './member-queries.ts';

const RELAY_MS = 5_000;

export function consoleCommand() {
  return readerCommand('console')
    .summary('serve a live dashboard of the network for your browser')
    .description(
      'Serve a live dashboard and block explorer on this machine. The dashboard is built from the signed reports ' +
        'of all members, so you need not trust any single replica. The printed URL has a random token, ' +
        'without which the server answers nobody.',
    )
    .addOption(portOption())
    .option(
      '--change <file>',
      'also show which operators have signed the reconfiguration in this file (see `synod change`); the file is ' +
        'read again as signatures are added',
    )
    .addHelpText(
      'after',
      '\nExamples:\n  $ synod console --network net\n  $ synod console --network net --change add.control',
    )
    .action(serveConsole);
}

async function serveConsole(
  options: ReaderOptions & { readonly port: number; readonly change?: string },
): Promise<void> {
  const localNetwork = findNetwork(options);
  const change = options.change === undefined ? null : createChangeFileReader(options.change, localNetwork);
  const network = { ...localNetwork, epochs: await fetchLatestEpochs(localNetwork) };
  const { epochs, document } = network;
  const key = await loadReaderKey(options, network);

  const watch = createNetworkWatch(network, key);
  let latest = watch.refreshOverview(null);
  const overview = (): NetworkOverview => {
    const planned = change && summarizePendingChange('file', change(), epochs.last);
    return planned ? { ...latest, changes: [...latest.changes, planned] } : latest;
  };

  const events = new EventStreams({ ring: watch.overview.ring, overview }, (error) => printNotice(String(error)));
  const url = await servePage(options.port, [
    publicRoute('/v1/events', (exchange) => events.openStream(exchange)),
    {
      ...publicRoute('/v1/explain/{subject}', (exchange) => serveExplanation(exchange, network, key)),
      query: [parameters.below.name],
    },
    publicRoute('/v1/incidents', async () => {
      const lists = await queryMembers(network, key, 'incidents', incidentListSchema, { own: network.config });
      return jsonReply(200, mergeIncidentLists(lists, quorumsOf(epochs.last).oneHonest, Date.now()));
    }),
    ...EXPLORER_ROUTES.map((path) => publicRoute(path, ({ request }) => relayToAnyNode(request.url ?? '', network))),
    publicRoute('/v1/genesis', () => genesisReply(document)),
    publicRoute('/v1/epochs', () => epochsReply(epochs)),
  ]);
  await writeLine(`The console is at ${url}#console (Ctrl-C ends it).`);

  for (;;) {
    const before = latest.causes[0]?.code;
    latest = watch.refreshOverview();
    // A new cause does not wait for the next regular update.
    if (latest.causes[0]?.code !== before) events.sendUpdates();
    await sleep(POLL_MS / 2);
  }
}

/** The explorer verifies these answers, or marks them as claims. So any node may give them. */
const EXPLORER_ROUTES = [
  'blocks',
  'blocks/{height}',
  'results/{height}',
  'proofs/{path}',
  'evidence',
  'evidence/{id}',
].map((path) => `/v1/${path}`);

/** Returns the first success of the nodes' HTTP APIs, or else the last refusal. */
async function relayToAnyNode(path: string, { endpoints, epochs }: Network) {
  let last: Reply | Problem = httpProblem(
    'not-found',
    "no node's HTTP API answers: see --replica, and `synod node token --help`",
  );
  // A path with dots could lead the operator's token to another route.
  if (/(^|\/)(\.|%2e){1,2}([/?#]|$)|\\/i.test(path)) return httpProblem('path-invalid');

  // The explorer asks for other proofs with its last epoch, so only an evidence file carries the whole history.
  const bytesMax = path.startsWith('/v1/evidence/') ? evidenceBytesMax(epochs) : undefined;
  for (const { api } of endpoints) {
    const answer = api === null ? null : await api.fetchRaw(path, RELAY_MS, bytesMax, { [BROWSING_HEADER]: '1' });
    if (answer !== null && answer.status !== 401) last = { ...answer, contentType: 'application/octet-stream' };
    if (answer?.status === 200) break;
  }
  return last;
}

function createChangeFileReader(file: string, { genesis }: Network): () => Control {
  let control = readControlFile(file);
  if (!equalBytes(control.body.chainId, genesis.chainId))
    throw usageError(`${file} changes another network`, 'Give a change for this genesis document.');

  return () => {
    try {
      control = readControlFile(file);
    } catch {
      // The file is being replaced, so keep its last content.
    }
    return control;
  };
}

async function serveExplanation({ path, query }: Exchange, network: Network, key: SecretKey) {
  const subject = path.get('subject') ?? '';
  if (!/^[0-9a-fA-F]{1,64}$/.test(subject))
    return httpProblem('path-invalid', 'give a height or a digest', { field: 'subject' });
  const below = query.has('below') ? parseInteger(query.get('below'), parameters.below) : undefined;
  if (isProblem(below)) return below;

  const question = { subject, below };
  const { oneHonest } = quorumsOf(network.epochs.last);
  const answers = await queryMembers(network, key, topicOf(question), progressSchema);
  const agreed = agreedProgress(answers, oneHonest);
  return agreed
    ? jsonReply(200, { ...agreed, location: agreedLink(question, answers, oneHonest) })
    : httpProblem('not-found', 'no member gives a signed answer');
}
