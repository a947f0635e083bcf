// Connects the client SDK to a network, for the commands that submit or read blocks.
//
// The local files may be older than the network's last reconfiguration. So `openClient` first asks the replicas for
// their epoch proofs, verifies them, and connects to the members of the newest epoch. `withClient` always closes the
// client, also on Ctrl-C, so that no open socket keeps the command alive.

import { type Client, type ClientOptions, connect } from '../../client/index.ts';
import { hasIssuers } from '../../daemon/access/access.ts';
import { deferred } from '../../daemon/deferred.ts';
import { SecretKey } from '../../keys/keypair.ts';
import type { Member } from '../../protocol/base/types.ts';
import { addressOf, givenByConfig } from '../../protocol/epoch/address.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { Complaint } from './errors.ts';
import { openKeyFile } from './key-files.ts';
import type { Network } from './network.ts';
import { networkCommand } from './network.ts';
import type { OptionsOf } from './options.ts';
import { passphraseFileOption } from './options.ts';
import { askEpochs, longestOf } from './replica-http.ts';

type Reachable = Pick<Network, 'genesis' | 'epochs' | 'replicas'> & Partial<Pick<Network, 'endpoints'>>;

export interface ClientUse {
  readonly network: Reachable;
  /** Without one the client can only read. */
  readonly key?: SecretKey;
  readonly options?: ClientOptions;
}

export async function openClient({ network, key, options }: ClientUse): Promise<Client> {
  const epochs = await latestEpochs(network);
  const { members } = epochs.last;
  return connect({
    genesis: network.genesis,
    epochs,
    replicas: members.flatMap((member) => {
      const url = urlOf(member, network.replicas, epochs);
      return url === undefined ? [] : [{ name: member.name, url }];
    }),
    ...(key === undefined ? {} : { key }),
    ...(options === undefined ? {} : { options }),
  });
}

/** Returns the address at which to dial a member of the last epoch. */
export function urlOf(
  { name, address }: Member,
  replicas: Network['replicas'],
  epochs: EpochChain,
): string | undefined {
  const replica = replicas.find((each) => each.name === name);
  const given =
    replica?.isGiven === true ? { url: replica.url, said: address } : givenByConfig(epochs, name, replica?.url);
  // [EPO-25] In the first epoch the caller chooses the replicas.
  return addressOf(epochs.last.epoch > 0 ? address : undefined, given);
}

const askMs = 1_000;

/** Returns the longest verified chain of epochs, from the local files and from the replicas' HTTP APIs. */
export async function latestEpochs({
  genesis,
  epochs,
  replicas,
  endpoints = replicas,
}: Reachable): Promise<EpochChain> {
  return longestOf(epochs, await askEpochs(endpoints, genesis, askMs));
}

/** Runs `work` with a connected client, and closes the client afterwards. SIGINT and SIGTERM give exit code 130. */
export async function withClient<T>(use: ClientUse, work: (client: Client) => Promise<T>): Promise<T> {
  const client = await openClient(use);
  const { promise: interrupted, reject: interrupt } = deferred<never>();
  const onSignal = () => interrupt(new Complaint({ code: 'interrupted', sentence: 'interrupted' }));
  process.once('SIGINT', onSignal);
  process.once('SIGTERM', onSignal);
  try {
    return await Promise.race([work(client), interrupted]);
  } finally {
    process.off('SIGINT', onSignal);
    process.off('SIGTERM', onSignal);
    await client.close();
  }
}

/** Returns the value, or throws a complaint after `ms`. */
export async function within<T>(ms: number, promise: Promise<T>, late: () => Complaint): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  const timeout = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(late()), ms);
  });
  try {
    return await Promise.race([promise, timeout]);
  } finally {
    clearTimeout(timer);
  }
}

export const readerCommand = (name: string) =>
  networkCommand(name)
    .option(
      '--key <file>',
      'the key file of a client on the allowlist; a permissioned network needs this for reading, unless its ' +
        "nodes' configs open reading to all",
    )
    .addOption(passphraseFileOption());

export type ReaderOptions = OptionsOf<typeof readerCommand>;

/** Returns the given key, or else the directory's client key if the chain has issuers, or else a temporary key. */
export async function readerKey(
  { key, passphraseFile }: ReaderOptions,
  { epochs, clientKey }: Network,
): Promise<SecretKey> {
  const file = key ?? (hasIssuers(epochs.last) ? clientKey : null);
  return file === null ? SecretKey.generate() : await openKeyFile(file, passphraseFile);
}
