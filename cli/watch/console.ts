// `synod console`: serves the page from the operator's machine, with a picture made from the signed reports of all members.

import { setTimeout as sleep } from 'node:timers/promises';
import { openWebSocket } from '../../client/net/socket.ts';
import { equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { Events } from '../../daemon/http/events.ts';
import { json, publicRoute } from '../../daemon/http/exchange.ts';
import { problem } from '../../daemon/http/problem.ts';
import { epochsReply, genesisReply } from '../../daemon/http/routes.ts';
import type { Picture } from '../../inspect/reports/feed.ts';
import { Overview } from '../../inspect/reports/overview.ts';
import { changeOf } from '../../inspect/reports/picture.ts';
import { clientSigner } from '../../keys/client-key.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import type { Control } from '../../protocol/verify/verify.ts';
import { latestEpochs, type ReaderOptions, readerCommand, readerKey, urlOf } from '../shared/clients.ts';
import { readControlFile } from '../shared/control-file.ts';
import { usageError } from '../shared/errors.ts';
import { findNetwork, type Network } from '../shared/network.ts';
import { note, writeLine } from '../shared/output.ts';
import { portOption, servePage } from '../shared/page-server.ts';
import { POLL_MS, Poller } from '../shared/poller.ts';
import { agreedProgress, askMembers, progressSchema } from './details.ts';

export function consoleCommand() {
  return readerCommand('console')
    .description('watch a network in your browser, trusting no single replica')
    .addOption(portOption())
    .option('--change <file>', 'show who has signed this change; the file may be updated meanwhile')
    .addHelpText(
      'after',
      '\nExamples:\n  $ synod console --network net\n  $ synod console --network net --change add.control',
    )
    .action(watch);
}

async function watch(options: ReaderOptions & { readonly port: number; readonly change?: string }): Promise<void> {
  const found = findNetwork(options);
  const change = options.change === undefined ? null : changeReader(options.change, found);
  const network = { ...found, epochs: await latestEpochs(found) };
  const { genesis, epochs, document } = network;
  const key = await readerKey(options, network);
  const overview = new Overview(genesis, epochs);
  let latest = overview.update(new Map(), performance.now());
  const picture = (): Picture => {
    const planned = change && changeOf('file', change(), epochs.last);
    return planned ? { ...latest, changes: [...latest.changes, planned] } : latest;
  };
  const events = new Events({ ring: overview.ring, picture }, (error) => note(String(error)));
  const url = await servePage(options.port, [
    publicRoute('/v1/events', (exchange) => events.answer(exchange)),
    publicRoute('/v1/explain/{place}', ({ path }) => explain(path.get('place') ?? '', network, key)),
    publicRoute('/v1/genesis', () => genesisReply(document)),
    publicRoute('/v1/epochs', () => epochsReply(epochs)),
  ]);
  await writeLine(`The console is at ${url}#console (Ctrl-C ends it).`);
  const pollers = pollersOf(network, key);
  for (;;) {
    const before = latest.causes[0]?.code;
    latest = overview.update(pollers(), performance.now());
    latest = withRefusals(latest, pollers());
    // A new cause does not wait for the next regular update.
    if (latest.causes[0]?.code !== before) events.tick();
    await sleep(POLL_MS / 2);
  }
}

/** Corrects the headline if members refuse the console's key. Otherwise a healthy network would look like an outage. */
function withRefusals(picture: Picture, pollers: ReadonlyMap<string, Poller>): Picture {
  const names = [...pollers].filter(([, { problem }]) => problem === 'read-refused').map(([name]) => name);
  // A faulty member must not be able to hide the diagnosis.
  if (names.length <= picture.members.length - picture.quorum) return picture;
  return {
    ...picture,
    level: 'warning',
    causes: [],
    headline: `reading is closed to this console at ${names.join(', ')}`,
    action: 'give --key with a key that has a grant, or that their config files name in `clients`',
  };
}

/** Returns a function that gives the pollers of the current members. A member with a new key or address gets a new poller. */
function pollersOf(
  { genesis: { chainId }, epochs, replicas }: Network,
  key: SecretKey,
): () => ReadonlyMap<string, Poller> {
  const signer = clientSigner(key, chainId);
  const request = { epochs, signer, crypto: native, openSocket: openWebSocket, timeoutMs: 5_000 };
  const pollers = new Map<string, Poller>();
  let { members } = epochs.last;
  return () => {
    for (const { name, address, publicKey } of members) {
      const now = epochs.last.members.find((member) => member.name === name);
      if (now && now.address === address && equalBytes(now.publicKey, publicKey)) continue;
      pollers.get(name)?.close();
      pollers.delete(name);
    }
    ({ members } = epochs.last);
    for (const member of members.filter(({ name }) => !pollers.has(name))) {
      const url = urlOf(member, replicas, epochs) ?? member.address;
      if (url !== undefined) pollers.set(member.name, new Poller(member.name, { ...request, url }));
    }
    return pollers;
  };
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

async function explain(place: string, network: Network, key: SecretKey) {
  if (!/^[0-9a-fA-F]{1,64}$/.test(place))
    return problem('path-invalid', 'give a height or a digest', { field: 'place' });
  const answers = await askMembers(network, key, place, progressSchema);
  const agreed = agreedProgress(answers, quorumsOf(network.epochs.last).oneHonest);
  return agreed ? json(200, agreed) : problem('not-found', 'no member gives a signed answer');
}
