// `connect` creates a working `Client` from a genesis document and the addresses of replicas.
// It checks the options, opens the key, and waits until f+1 replicas have reported their heads.
//
// The given members may be out of date. In that case `connect` first learns the later epochs from them. Keys of an
// ended epoch could sign a second history, so all given nodes are then asked, and two different histories are an error.
// If the caller names recoveries, `connect` first fetches their proofs (net/named-recoveries.ts).
// If `connect` rejects, it leaves no client open.

import { type Bytes, fromHex, isBytes } from '../crypto/bytes.ts';
import { native } from '../crypto/native.ts';
import type { Crypto } from '../crypto/provider.ts';
import { KeyError } from '../keys/errors.ts';
import { openKeyFile } from '../keys/key-file.ts';
import { SEED_BYTES, SecretKey } from '../keys/keypair.ts';
import { mainMemberIds, quorumsOf } from '../protocol/base/modes.ts';
import { SeenSignatures, verifyCached } from '../protocol/base/signature-cache.ts';
import type { Epoch } from '../protocol/base/types.ts';
import type { Genesis } from '../protocol/chain/genesis.ts';
import { EpochChain } from '../protocol/verify/verify.ts';
import type { ReplicaAddress, SourceAddress } from './addresses.ts';
import { Client } from './client.ts';
import { ClientError, refuseUnknownOptions } from './errors.ts';
import { readGenesis, withAcceptedRecoveries } from './genesis.ts';
import { AdaptiveDeadline, queryAllWithRetry } from './net/deadline.ts';
import { FIRST_ANSWER_MS } from './net/dial-times.ts';
import {
  detectUnknownRecovery,
  isLate,
  learnEpochs,
  learnEpochsWithDeadline,
  newEpochQueryDeadline,
} from './net/epochs.ts';
import { explainMissingRecovery, learnNamedRecoveries } from './net/named-recoveries.ts';
import { type ClientOptions, resolveClientSettings, type Settings } from './options.ts';
import { takeBytes } from './take-bytes.ts';
import { takeKey } from './take-key.ts';

const verifiedSignatures = new SeenSignatures(1_024);
/** A head that has not moved is verified once. So is a certificate that many clients of one process receive. */
const cachingCrypto: Crypto = { ...native, verify: (...signed) => verifyCached(native, verifiedSignatures, ...signed) };

export interface ConnectRequest {
  /** The genesis, or the bytes of its document. Every proof is checked against it. */
  readonly genesis: Genesis | Bytes;
  /**
   * [REC-23] Hashes, in hex, of the recoveries that the caller accepts. They must come from the operators, never from a
   * replica. [REC-49] The client then uses only a chain that has them all. Default: those of `genesis`, or none.
   */
  readonly recoveries?: readonly string[];
  /** The known epochs. The client adds those that it learns (docs/reference/sdk.md). Default: only the first. */
  readonly epochs?: EpochChain;
  /**
   * At least f+1 members (one in crash-fault mode), preferably all. Members of an earlier epoch are enough if one of
   * them knows the later epochs. The client then finds the current members at the addresses that their epoch names.
   */
  readonly replicas: readonly ReplicaAddress[];
  /**
   * Nodes that are not members, which serve streams and pass bundles on. Their blocks and receipts are verified.
   * With sources and no replicas, no member confirms the client's head, or that a bundle will never be ordered.
   */
  readonly sources?: readonly SourceAddress[];
  /**
   * The content of a key file, or a seed of 32 bytes. Without one the client can only read, and uses a temporary key.
   */
  readonly key?: SecretKey | Bytes | string;
  /** Opens an encrypted key file. Only in Node. */
  readonly passphrase?: string;
  /** Default: the fastest on this platform. Only the default verifies a long stream on other threads. */
  readonly crypto?: Crypto;
  readonly options?: ClientOptions;
  /** @internal Closes the client, also while it connects. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * On success, f+1 replicas (one in crash-fault mode) have proved their keys and reported their heads to the returned
 * client. One of those is honest. The client keeps trying the others until it is closed.
 *
 * @throws {@link ClientError} for a wrong request: `option-unknown`, `option-invalid`, `key-invalid`,
 *   `genesis-invalid`, `genesis-older`, `unknown-replica` or `too-few-replicas`.
 * @throws {@link ClientError} `connect-timeout` if too few replicas answer in time.
 * @throws {@link ClientError} `genesis-mismatch` or `not-a-node` at once, if too many addresses serve something else.
 * @throws {@link ClientError} `epoch-fork`, `recovery-unknown` or `rules-unknown` if the client cannot follow the
 *   network's epochs.
 * @throws {@link ClientError} `recovery-missing` if no node that answers shows all of `recoveries`.
 *
 * @example Connect without a key, only to read
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { connect } from 'synod-client';
 *
 * const client = await connect({
 *   genesis: readFileSync('net/genesis.json'),
 *   replicas: [0, 1, 2, 3].map((id) => ({ name: `node-${id}`, url: `ws://10.0.0.${id + 1}:7000` })),
 * });
 * console.log(client.head().height);
 * await client.close();
 * ```
 */
export async function connect(request: ConnectRequest): Promise<Client> {
  refuseUnknownOptions(request, {
    genesis: true,
    recoveries: true,
    epochs: true,
    replicas: true,
    sources: true,
    key: true,
    passphrase: true,
    crypto: true,
    options: true,
    signal: true,
  });

  const { replicas, sources = [], crypto = cachingCrypto, options = {} } = request;
  if (sources.some(({ publicKey }) => publicKey !== undefined && fromHex(publicKey)?.length !== 32))
    throw new ClientError('option-invalid', { option: 'sources.publicKey' });

  const genesis = withAcceptedRecoveries(
    isParsedGenesis(request.genesis) ? request.genesis : readGenesis(crypto, request.genesis),
    request.recoveries,
  );
  const key = await loadSecretKey(request);
  const epochs = request.epochs?.accepting(genesis.recoveries) ?? new EpochChain({ genesis, crypto });
  const settings = resolveClientSettings(options, epochs.last.parameters);

  const given = epochs.last.epoch;
  const known = { epochs, replicas: [...replicas, ...sources], settings, crypto };
  // The recovery may move members, and its addresses then replace the given ones.
  const addressedIn = epochs.missingRecoveries.length > 0 ? epochs.last : undefined;
  if (known.replicas.length > 0) await fetchNamedRecoveries(known, request.signal);
  if (replicas.length > 0 || sources.length === 0) await checkGivenReplicas({ epochs, replicas, settings, crypto });
  request.signal?.throwIfAborted();

  // Other threads cannot run the caller's own `crypto`.
  const threadsMax = request.crypto === undefined ? undefined : 0;
  const client = new Client({ genesis, epochs, settings, crypto, threadsMax, key, replicas, sources, addressedIn });
  request.signal?.addEventListener('abort', () => void client.close());
  try {
    const connectError = await client.ready().catch((error: unknown) => error);
    request.signal?.throwIfAborted();

    if (epochs.beyond !== null) throw new ClientError('rules-unknown');
    // A fork of the epochs may be the reason that too few replicas answered.
    if (epochs.last.epoch > given) await checkForEpochFork(known, given);

    const queryOptions = { epochs, crypto, openSocket: settings.openSocket, timeoutMs: firstAnswerMs(settings) };
    const urls = known.replicas.map(({ url }) => url);
    if (connectError !== undefined && (await detectUnknownRecovery(urls, queryOptions)))
      throw new ClientError('recovery-unknown');
    if (connectError !== undefined) throw connectError;
  } catch (error) {
    await client.close();
    throw error;
  }
  return client;
}

/** Returns the time for one node's answer. A far node needs a fixed time, unless the caller allows less. */
const firstAnswerMs = ({ connectTimeoutMs }: Settings): number =>
  Math.max(connectTimeoutMs / 8, Math.min(FIRST_ANSWER_MS, connectTimeoutMs / 2));

const isParsedGenesis = (genesis: Genesis | Bytes): genesis is Genesis => 'chainId' in Object(genesis);

async function loadSecretKey({ key, passphrase }: ConnectRequest): Promise<SecretKey | undefined> {
  if (key === undefined || key instanceof SecretKey) return key;
  if (isBytes(key) && key.length === SEED_BYTES) return takeKey(key);
  const text = typeof key === 'string' ? key : new TextDecoder().decode(takeBytes(key, 'key', 'key-invalid'));
  try {
    return (await openKeyFile(text, 'key', passphrase ? async () => passphrase : undefined)).secret;
  } catch (error) {
    throw error instanceof KeyError ? new ClientError('key-invalid', { reason: error.code }) : error;
  }
}

interface DiscoveryContext {
  readonly epochs: EpochChain;
  readonly replicas: readonly ReplicaAddress[];
  readonly settings: Settings;
  readonly crypto: Crypto;
}

/** [REC-49] Adds the proofs of the named recoveries to `epochs`, or throws. */
async function fetchNamedRecoveries(
  { epochs, replicas, settings, crypto }: DiscoveryContext,
  signal: AbortSignal | undefined,
): Promise<void> {
  const { openSocket, connectTimeoutMs: timeoutMs } = settings;
  const urls = replicas.map(({ url }) => url);
  const codes = await learnNamedRecoveries(urls, { epochs, crypto, openSocket, timeoutMs, signal, retries: true });
  signal?.throwIfAborted();
  if (epochs.missingRecoveries.length === 0) return;

  const failures = replicas.map(({ name }, at) => `${name} (${codes[at]})`);
  throw explainMissingRecovery(epochs, codes) ?? new ClientError('connect-timeout', { needed: 1, replicas: failures });
}

/**
 * Checks the given replicas. An unknown name may belong to a later epoch,
 * so the given addresses are asked for epoch proofs.
 */
async function checkGivenReplicas({ epochs, replicas, settings, crypto }: DiscoveryContext): Promise<void> {
  const { openSocket } = settings;
  const deadline = newEpochQueryDeadline(settings, settings.connectTimeoutMs);
  const findReplicaError = () => {
    const { members, protocol } = epochs.last;
    const stranger = replicas.find(({ name }) => !isMemberOfAnyEpoch(epochs, name));
    if (stranger !== undefined) return new ClientError('unknown-replica', { name: stranger.name });

    const mains = mainMemberIds({ protocol, members }).map((id) => members[id]?.name);
    const given = replicas.filter(({ name }) => mains.includes(name)).length;
    const { oneHonest } = quorumsOf({ protocol, members });
    return given >= oneHonest || (epochs.last.epoch > 0 && replicas.length > 0)
      ? null
      : new ClientError('too-few-replicas', { given, needed: oneHonest });
  };

  if (findReplicaError() === null) return;
  for (const { url } of replicas) {
    await learnEpochsWithDeadline({ url, epochs, crypto, openSocket }, deadline);
    if (findReplicaError() === null) return;
  }

  const remainingError = findReplicaError();
  if (remainingError !== null) throw remainingError;
}

/**
 * [EPO-31] Compares the epochs learned above `given` with those of every node, because old keys can sign a second
 * history. The epochs that the caller gave are never questioned.
 */
async function checkForEpochFork(
  { epochs, replicas, settings, crypto }: DiscoveryContext,
  given: Epoch,
): Promise<void> {
  const { openSocket } = settings;
  // Nodes that are down must not hold up a new client for long.
  const deadline = new AdaptiveDeadline(firstAnswerMs(settings), settings.connectTimeoutMs / 2);
  const checkNode = async ({ name, url }: ReplicaAddress, timeoutMs: number) => {
    const { fork, code } = await learnEpochs({ url, epochs, crypto, openSocket, timeoutMs });
    if (fork !== null && fork > given) throw new ClientError('epoch-fork', { epoch: fork, replica: name });
    return { code };
  };
  await queryAllWithRetry(replicas, deadline, checkNode, isLate);
}

const isMemberOfAnyEpoch = (epochs: EpochChain, name: string): boolean =>
  epochs.documents.some(({ members }) => members.some((member) => member.name === name));
