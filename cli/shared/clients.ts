// Connects the client SDK to a network, for the commands that submit or read blocks.
//
// The local files may be older than the network's last reconfiguration. So `openClient` first asks the replicas for
// their epoch proofs, verifies them, and connects to the members of the newest epoch. `withClient` always closes the
// client, also on Ctrl-C, so that no open socket keeps the command alive.

import { type Client, type ClientOptions, connect } from '../../client/index.ts';
import { LATE_MESSAGE } from '../../client/net/deadline.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { explainMissingRecovery, learnNamedRecoveries } from '../../client/net/named-recoveries.ts';
import { openWebSocket } from '../../client/net/socket.ts';
import { native } from '../../crypto/native.ts';
import { hidePasswordOf } from '../../crypto/url-passwords.ts';
import { hasEverHadIssuers } from '../../daemon/access/access.ts';
import { readOwnReaderKey } from '../../daemon/access/local-credentials.ts';
import { passphraseSource } from '../../daemon/config.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { loadKey } from '../../keys/keystore.ts';
import { attachReaderPasses, deriveReader } from '../../keys/reader-pass.ts';
import type { Member } from '../../protocol/base/types.ts';
import { chooseDialAddress, configuredAddress } from '../../protocol/epoch/address.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { CommandError } from './errors.ts';
import { openKeyFile } from './key-files.ts';
import type { Network } from './network.ts';
import { networkCommand } from './network.ts';
import type { OptionsOf } from './options.ts';
import { passphraseFileOption } from './options.ts';
import { printNotice } from './output.ts';
import { fetchEpochsFromAll, lacksRecovery, preferredEpochChain } from './replica-epochs.ts';

type ReachableNetwork = Pick<Network, 'genesis' | 'epochs' | 'replicas' | 'endpoints'>;

export interface ClientSetup {
  readonly network: ReachableNetwork;
  /** Without a key, the client can only read. */
  readonly key?: SecretKey;
  readonly options?: ClientOptions;
  /** The addresses of observers. If given, the client dials these instead of the members. */
  readonly observers?: readonly string[] | undefined;
  /** Closes the client, also while it connects. */
  readonly signal?: AbortSignal;
}

export async function openClient({ network, key, options, observers, signal }: ClientSetup): Promise<Client> {
  // `connect` asks for a recovery that the HTTP APIs do not show.
  const epochs = preferredEpochChain(network.epochs, await fetchEpochsOverHttp(network));
  const members = observers ? [] : epochs.last.members;
  return connect({
    genesis: network.genesis,
    epochs,
    signal,
    sources: observers?.map((url) => ({ name: hidePasswordOf(url), url })) ?? [],
    replicas: members.flatMap((member) => {
      const url = resolveMemberUrl(member, network.replicas, epochs);
      return url === undefined ? [] : [{ name: member.name, url }];
    }),
    ...(key === undefined ? {} : { key }),
    ...(options === undefined ? {} : { options }),
  });
}

/** Returns the address at which to dial a member of the last epoch. */
export function resolveMemberUrl(
  { name, address }: Member,
  replicas: Network['replicas'],
  epochs: EpochChain,
): string | undefined {
  const replica = replicas.find((each) => each.name === name);
  const given =
    replica?.isGiven === true
      ? { url: replica.url, documentAddress: address }
      : configuredAddress(epochs, name, replica?.url);
  // In the first epoch the caller chooses the replicas (EPO-25).
  return chooseDialAddress(epochs.last.epoch > 0 ? address : undefined, given);
}

const fetchEpochsOverHttp = ({ genesis, endpoints }: ReachableNetwork) =>
  fetchEpochsFromAll(endpoints, genesis, FIRST_ANSWER_MS);

/**
 * Returns the longest verified chain of epochs, from the local files and from the replicas' HTTP APIs.
 * [REC-49] If that chain lacks an accepted recovery, also asks the replicas at their own ports.
 * @throws ClientError if replicas answer, and none shows all accepted recoveries
 */
export async function fetchLatestEpochs(network: ReachableNetwork): Promise<EpochChain> {
  const fetched = await fetchEpochsOverHttp(network);
  const epochs = preferredEpochChain(network.epochs, fetched);

  const query = { epochs, crypto: native, openSocket: openWebSocket, timeoutMs: FIRST_ANSWER_MS, retries: false };
  const urls = network.replicas.map(({ url }) => url);
  const codes = await learnNamedRecoveries(urls, query);
  if (fetched.some(lacksRecovery)) codes.push('recovery-missing');

  const error = lacksRecovery(epochs) ? explainMissingRecovery(epochs, codes) : null;
  if (error !== null) throw error;
  return epochs;
}

/** Runs `work` with a connected client, and closes the client afterwards. SIGINT and SIGTERM give exit code 130. */
export async function withClient<T>(use: ClientSetup, work: (client: Client) => Promise<T>): Promise<T> {
  const client = await openClient(use);
  client.on('late', ({ replica, nextDeadlineMs }) => printNotice(`${replica}: ${LATE_MESSAGE} (${nextDeadlineMs} ms)`));

  const { promise: interrupted, reject: interrupt } = deferred<never>();
  const onSignal = () => interrupt(new CommandError({ code: 'interrupted', sentence: 'interrupted' }));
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

/** Returns the promise's value. If that takes more than `ms`, throws the error that the callback returns. */
export async function withTimeout<T>(ms: number, promise: Promise<T>, timeoutError: () => CommandError): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  const timeout = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(timeoutError()), ms);
  });

  try {
    return await Promise.race([promise, timeout]);
  } finally {
    clearTimeout(timer);
  }
}

export const READER_KEY_HELP =
  "the key file of a client on the allowlist, to read a permissioned network outside a node's directory";

export const readerCommand = (name: string) =>
  networkCommand(name).option('--key <file>', READER_KEY_HELP).addOption(passphraseFileOption());

export type ReaderOptions = OptionsOf<typeof readerCommand>;

/**
 * Returns the given key, or else the client key of a permissioned network's directory.
 * [AUTH-12] In a node's directory, returns a key with that node's read credentials, and never asks for a passphrase.
 * If there is none of these, returns a temporary key.
 */
export async function loadReaderKey(
  { key, passphraseFile }: Pick<ReaderOptions, 'key' | 'passphraseFile'>,
  network: Network,
): Promise<SecretKey> {
  const file = key ?? (network.config === null && hasEverHadIssuers(network.epochs) ? network.clientKey : null);
  return file === null ? loadNodeReaderKey(network, passphraseFile) : openKeyFile(file, passphraseFile);
}

/** Returns a key with the read credentials of the directory's node if it can, and otherwise a temporary key. */
export async function loadNodeReaderKey(
  { config, epochs }: Pick<Network, 'config' | 'epochs'>,
  passphraseFile?: string,
): Promise<SecretKey> {
  const written = config && readOwnReaderKey(config);
  if (written !== null || config === null || !hasEverHadIssuers(epochs)) return written ?? SecretKey.generate();

  // The node has not run since its founding or its restore. The replica key can sign a read credential now, if it
  // opens.
  try {
    const passphrase = passphraseSource(passphraseFile ?? config.passphraseFile);
    const { secret } = await loadKey({ path: config.key, passphrase, rootOpensAny: true });
    const { chainId } = epochs.last;
    return attachReaderPasses(deriveReader(secret, chainId), [secret], chainId);
  } catch (error) {
    if (passphraseFile !== undefined) throw error;
    return SecretKey.generate();
  }
}
