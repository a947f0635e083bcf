// `synod console`: serves the dashboard from the operator's own machine.
//
// Each node can serve the same page, but then the viewer must trust that node. Here this process polls all members for
// signed reports, and computes the health status itself. Requests of the block explorer are relayed to any node's HTTP
// API, because the page verifies those answers or marks them as unverified. The server listens only on loopback
// (shared/page-server.ts).

import { setTimeout as sleep } from 'node:timers/promises';
import { equalBytes } from '../../crypto/bytes.ts';
import { Events } from '../../daemon/http/events.ts';
import { json, publicRoute, type Reply } from '../../daemon/http/exchange.ts';
import { type Problem, problem } from '../../daemon/http/problem.ts';
import { epochsReply, genesisReply } from '../../daemon/http/routes.ts';
import type { NetworkOverview } from '../../daemon/inspect/reports/feed.ts';
import { incidentListSchema, tellIncidents } from '../../daemon/inspect/reports/incidents.ts';
import { changeOf } from '../../daemon/inspect/reports/network-overview.ts';
import { POLL_MS } from '../../daemon/telemetry/poller.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import type { Control } from '../../protocol/verify/verify.ts';
import { watchOf } from '../shared/check-health.ts';
import { latestEpochs, type ReaderOptions, readerCommand, readerKey } from '../shared/clients.ts';
import { readControlFile } from '../shared/control-file.ts';
import { usageError } from '../shared/errors.ts';
import { findNetwork, type Network } from '../shared/network.ts';
import { note, writeLine } from '../shared/output.ts';
import { portOption, servePage } from '../shared/page-server.ts';
import { evidenceBytesMax, fetchRaw } from '../shared/replica-http.ts';
import { agreedProgress, askMembers, progressSchema } from './details.ts';

const RELAY_MS = 5_000;

export function consoleCommand() {
  return readerCommand('console')
    .summary('serve a live dashboard of the network for your browser')
    .description(
      'Serve a live dashboard and block explorer on this machine. The dashboard is built from the signed reports ' +
        'of all members, so you need not trust any single replica.',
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
    .action(serve);
}

async function serve(options: ReaderOptions & { readonly port: number; readonly change?: string }): Promise<void> {
  const found = findNetwork(options);
  const change = options.change === undefined ? null : changeReader(options.change, found);
  const network = { ...found, epochs: await latestEpochs(found) };
  const { epochs, document } = network;
  const key = await readerKey(options, network);

  const watch = watchOf(network, key);
  let latest = watch.look(null);
  const overview = (): NetworkOverview => {
    const planned = change && changeOf('file', change(), epochs.last);
    return planned ? { ...latest, changes: [...latest.changes, planned] } : latest;
  };

  const events = new Events({ ring: watch.overview.ring, overview }, (error) => note(String(error)));
  const url = await servePage(options.port, [
    publicRoute('/v1/events', (exchange) => events.answer(exchange)),
    publicRoute('/v1/explain/{subject}', ({ path }) => explain(path.get('subject') ?? '', network, key)),
    publicRoute('/v1/incidents', async () => {
      const lists = await askMembers(network, key, 'incidents', incidentListSchema);
      return json(200, tellIncidents(lists, quorumsOf(epochs.last).oneHonest, Date.now()));
    }),
    ...EXPLORED.map((path) => publicRoute(path, ({ request }) => relay(request.url ?? '', network))),
    publicRoute('/v1/genesis', () => genesisReply(document)),
    publicRoute('/v1/epochs', () => epochsReply(epochs)),
  ]);
  await writeLine(`The console is at ${url}#console (Ctrl-C ends it).`);

  for (;;) {
    const before = latest.causes[0]?.code;
    latest = watch.look();
    // A new cause does not wait for the next regular update.
    if (latest.causes[0]?.code !== before) events.tick();
    await sleep(POLL_MS / 2);
  }
}

/** The explorer verifies these answers, or marks them as claims. So any node may give them. */
const EXPLORED = ['blocks', 'blocks/{height}', 'results/{height}', 'proofs/{path}', 'evidence', 'evidence/{id}'].map(
  (path) => `/v1/${path}`,
);

/** Returns the first success of the nodes' HTTP APIs, or else the last refusal. */
async function relay(path: string, { endpoints, epochs }: Network) {
  let last: Reply | Problem = problem(
    'not-found',
    "no node's HTTP API answers: see --replica, and `synod node token --help`",
  );
  // A path with dots could lead the operator's token to another route.
  if (/(^|\/)(\.|%2e){1,2}([/?#]|$)|\\/i.test(path)) return problem('path-invalid');

  // The explorer asks for other proofs with its last epoch, so only an evidence file carries the whole history.
  const bytesMax = path.startsWith('/v1/evidence/') ? evidenceBytesMax(epochs) : undefined;
  for (const { http } of endpoints) {
    const answer = http === null ? null : await fetchRaw(http + path, RELAY_MS, bytesMax);
    if (answer !== null && answer.status !== 401) last = { ...answer, contentType: 'application/octet-stream' };
    if (answer?.status === 200) break;
  }
  return last;
}

function changeReader(file: string, { genesis }: Network): () => Control {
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

async function explain(subject: string, network: Network, key: SecretKey) {
  if (!/^[0-9a-fA-F]{1,64}$/.test(subject))
    return problem('path-invalid', 'give a height or a digest', { field: 'subject' });
  const answers = await askMembers(network, key, subject, progressSchema);
  const agreed = agreedProgress(answers, quorumsOf(network.epochs.last).oneHonest);
  return agreed ? json(200, agreed) : problem('not-found', 'no member gives a signed answer');
}
