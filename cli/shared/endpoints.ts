// Finds the HTTP endpoints for `why` and `explain`: from a replica's config, a network's directory, or given addresses.

import { type Command, InvalidArgumentError, Option } from 'commander';
import { native } from '../../crypto/native.ts';
import { loadConfig, loadGenesis } from '../../daemon/config.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { orComplain, usageError } from './errors.ts';
import { findNetwork, httpOf, ownConfigIn } from './network.ts';
import { duration } from './options.ts';
import { accessWords } from './replica-http.ts';

export interface EndpointOptions {
  readonly config?: string;
  readonly network?: string;
  readonly http?: readonly string[];
  readonly timeout: number;
  readonly json?: true;
}

export interface Endpoint {
  /** Null if only the address was given. The answer then supplies the name. */
  readonly name: string | null;
  /** Null if the config is missing or names no HTTP API. */
  readonly http: string | null;
}

export interface Endpoints {
  /** From local files; null if only addresses were given. */
  readonly members: readonly string[] | null;
  readonly chainId: string | null;
  readonly endpoints: readonly Endpoint[];
}

const endpointMax = 128;

export function addEndpointOptions(command: Command): Command {
  return command
    .option('--config <file>', 'ask the replica of this config.json')
    .addOption(
      new Option('--network <dir>', 'ask the replicas whose configs are in this directory').conflicts('config'),
    )
    .addOption(httpOption().conflicts(['config', 'network']))
    .option('--timeout <time>', 'for each replica', duration, 3_000)
    .option('--json', 'for programs');
}

export const httpOption = (): Option =>
  new Option('--http <url>', 'ask this HTTP API, such as http://127.0.0.1:8000; may be repeated').argParser(httpUrl);

function httpUrl(text: string, before: readonly string[] = []): readonly string[] {
  const url = URL.canParse(text) ? new URL(text) : null;
  if (url === null || (url.protocol !== 'http:' && url.protocol !== 'https:'))
    throw new InvalidArgumentError('an address such as http://127.0.0.1:8000.');
  if (before.length >= endpointMax) throw new InvalidArgumentError(`at most ${endpointMax} of them.`);
  return [...before, text.replace(/\/+$/, '')];
}

export function findEndpoints({ config: file, network, http }: EndpointOptions): Endpoints {
  // [FND-6] One replica's directory names no HTTP API of the others.
  const own = network === undefined ? null : ownConfigIn(network);
  const config = file === undefined ? own : orComplain(loadConfig(file));
  if (config !== null) {
    const { genesis } = orComplain(loadGenesis(native, config.genesis));
    const endpoint = { name: config.member, http: httpOf(config, 'ws://127.0.0.1') };
    return { ...known(genesis), endpoints: [endpoint] };
  }
  if (network !== undefined) {
    const { genesis, replicas } = findNetwork({ network });
    return { ...known(genesis), endpoints: replicas.map(({ name, http: endpoint }) => ({ name, http: endpoint })) };
  }
  if (http === undefined)
    throw usageError('which replica?', 'Give --config FILE, --network DIR, or --http URL for each replica.');
  return { members: null, chainId: null, endpoints: http.map((url) => ({ name: null, http: url })) };
}

const known = (genesis: Genesis) => ({
  members: genesis.initial.members.map(({ name }) => name),
  chainId: Buffer.from(genesis.chainId).toString('hex'),
});

const problems: Readonly<Record<string, string>> = {
  'no-door': 'its config names no HTTP API, or is not here',
  timeout: 'no answer in time',
  econnrefused: 'nobody listens there',
  enotfound: 'no such host',
  eai_again: 'its name server does not answer',
  'not-json': 'the server there is not a synod replica',
  'not-synod': 'the server there is not a synod replica, or of another version',
  'too-large': 'the server there is not a synod replica',
  'other-chain': 'a replica of another network answers there',
  'other-replica': 'another replica of this network answers there',
  'other-epoch': 'it is in an epoch with other members; ask it alone',
  observer: 'an observer answers there, which has no vote; see `synod status`',
  busy: 'it is busy; ask again',
};

/** `code` comes from synod or the system, never from a remote server. */
export const problemWords = (code: string): string =>
  problems[code] ?? accessWords.get(code) ?? 'the connection failed';
