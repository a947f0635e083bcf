// Every option of a client, with its default, unit and range. Nothing that matters is left to a library's default.
// `resolveClientSettings` turns the caller's options into complete settings; some defaults follow the chain's
// parameters. An unknown option is an error, so that a misspelt name cannot silently leave the default in force.

import type { Parameters } from '../protocol/chain/genesis.ts';
import { CREDIT_MAX } from '../protocol/wire/limits.ts';
import { ClientError, refuseUnknownOptions } from './errors.ts';
import { type OpenSocket, openWebSocket } from './net/socket.ts';

export interface ClientOptions {
  /** How long `connect` may take. Default 10,000. */
  readonly connectTimeoutMs?: number;
  /** First pause before a broken connection is tried again; doubles up to `reconnectMsMax`, with jitter. Default 50. */
  readonly reconnectMs?: number;
  /** Default 5,000. */
  readonly reconnectMsMax?: number;
  /** How long a replica that lied or withheld is used last. Default 60,000. */
  readonly suspicionMs?: number;
  /** Interval between queries for a replica's head; eight times as long while receipts arrive. Default 1,000. */
  readonly headIntervalMs?: number;
  /**
   * The client closes a connection if a query for the head stays unanswered this long, and no blocks arrive. For a
   * stream's connection the time doubles with `withholdMs`. Default 10,000.
   */
  readonly silenceMsMax?: number;
  /**
   * Without a receipt for so long, the oldest bundles go to more replicas: to f+1 others first, then to all, with
   * doubling pauses. Longer while receipts usually take longer. Default: twice viewTimeoutMs, at least 500.
   */
  readonly retryMs?: number;
  /**
   * If the oldest bundle is still in flight after one to two such intervals, it also goes to f+1 backups, which then
   * time the primary (PACE-1). Longer while receipts usually take longer. Default:
   * an eighth of viewTimeoutMs, at least 50.
   */
  readonly escalateMs?: number;
  /**
   * Bundles go to the nearest member if the round trip to the primary is this much longer than two to that member.
   * Default 20.
   */
  readonly nearMs?: number;
  /** How long a transaction may wait for others while bundles are in flight. 0: never. Default 2. */
  readonly bundleDelayMs?: number;
  /** Transactions of one bundle. Default and maximum: the chain's bundleTransactionsMax. */
  readonly bundleTransactionsMax?: number;
  /** Signed bundles without a receipt. Default 128. */
  readonly bundlesInFlightMax?: number;
  /** Transactions that may wait to be sent. Above this limit `submit` rejects. Default 65,536. */
  readonly queueTransactionsMax?: number;
  /** Their bytes. Default 33,554,432. */
  readonly queueBytesMax?: number;
  /**
   * For how many blocks above the known head a bundle is valid. Default: 10,000, at most half of validUntilHorizon. A
   * young session gets less (SES-2).
   */
  readonly validBlocks?: number;
  /** Session id and the sequence of its first bundle. Default: a random session, from 1. */
  readonly session?: { readonly id: number; readonly firstSequence: number };
  /**
   * The most blocks that a `follow` requests before its consumer takes them; at least twice the window of the chain.
   * Below this limit, a stream requests about 8 MiB of blocks, and at least 64. Default and maximum: 4,096.
   */
  readonly followBlocksMax?: number;
  /**
   * A stream changes its replica if that one is silent this long while others have higher certified heads. Default:
   * as retryMs. Each miss doubles the time for the next replica, up to ten minutes.
   */
  readonly withholdMs?: number;
  /** The transport. Default: ws. */
  readonly openSocket?: OpenSocket;
}

export type Settings = Required<Omit<ClientOptions, 'session'>> & Pick<ClientOptions, 'session'>;

/** Throws ClientError 'option-unknown' or 'option-invalid'. */
export function checkSubmitOptions(options: { readonly wait?: string } | undefined): void {
  if (options === undefined) return;
  refuseUnknownOptions(options, { wait: true });
  const known = ['committed', 'accepted'];
  if (!known.includes(options.wait ?? 'committed')) throw new ClientError('option-invalid', { option: 'wait', known });
}

/** Throws ClientError 'option-unknown' or 'option-invalid'. */
export function resolveClientSettings(options: ClientOptions, parameters: Parameters): Settings {
  const { validUntilHorizon, viewTimeoutMs, window, bundleTransactionsMax: transactionsMax } = parameters;
  const readIntegerOption = (name: keyof ClientOptions, fallback: number, min: number, max: number): number => {
    const value = options[name] ?? fallback;
    if (typeof value === 'number' && Number.isSafeInteger(value) && value >= min && value <= max) return value;
    throw new ClientError('option-invalid', { option: name, min, max });
  };

  const retryMs = readIntegerOption('retryMs', Math.max(500, 2 * viewTimeoutMs), 1, 3_600_000);
  const reconnectMs = readIntegerOption('reconnectMs', 50, 1, 3_600_000);
  const { session } = options;
  if (session !== undefined) {
    const { id, firstSequence } = session;
    if (!Number.isSafeInteger(id) || id < 0 || !Number.isSafeInteger(firstSequence) || firstSequence < 1)
      throw new ClientError('option-invalid', { option: 'session' });
  }

  const settings = {
    connectTimeoutMs: readIntegerOption('connectTimeoutMs', 10_000, 1, 3_600_000),
    reconnectMs,
    reconnectMsMax: readIntegerOption('reconnectMsMax', Math.max(5_000, reconnectMs), reconnectMs, 3_600_000),
    suspicionMs: readIntegerOption('suspicionMs', 60_000, 0, 86_400_000),
    headIntervalMs: readIntegerOption('headIntervalMs', 1_000, 1, 3_600_000),
    silenceMsMax: readIntegerOption('silenceMsMax', 10_000, 1, 3_600_000),
    retryMs,
    escalateMs: readIntegerOption('escalateMs', Math.max(50, Math.floor(viewTimeoutMs / 8)), 1, 3_600_000),
    nearMs: readIntegerOption('nearMs', 20, 0, 3_600_000),
    bundleDelayMs: readIntegerOption('bundleDelayMs', 2, 0, 60_000),
    bundleTransactionsMax: readIntegerOption('bundleTransactionsMax', transactionsMax, 1, transactionsMax),
    bundlesInFlightMax: readIntegerOption('bundlesInFlightMax', 128, 1, 8_192),
    queueTransactionsMax: readIntegerOption('queueTransactionsMax', 65_536, 1, 10_000_000),
    queueBytesMax: readIntegerOption('queueBytesMax', 32 << 20, 1, 2 ** 31),
    // Half of the horizon, so that a replica that is slightly behind accepts the bundle too.
    validBlocks: readIntegerOption(
      'validBlocks',
      Math.min(10_000, Math.floor(validUntilHorizon / 2)),
      1,
      validUntilHorizon,
    ),
    followBlocksMax: Math.max(2 * window, readIntegerOption('followBlocksMax', CREDIT_MAX, 1, CREDIT_MAX)),
    withholdMs: readIntegerOption('withholdMs', retryMs, 1, 3_600_000),
    openSocket: options.openSocket ?? openWebSocket,
    ...(session === undefined ? {} : { session }),
  };

  refuseUnknownOptions(options, { ...settings, session });
  refuseUnknownOptions(session, { id: true, firstSequence: true });
  return settings;
}
