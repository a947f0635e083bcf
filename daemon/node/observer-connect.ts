// Connects an observer to the nodes that it will follow: the members, or else its configured sources.
// This is step 2 of observer.ts.

import type { Client } from '../../client/client.ts';
import { type ConnectRequest, connect } from '../../client/connect.ts';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { isByzantine } from '../../protocol/base/modes.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import { listOtherMembers } from '../remote/remote-nodes.ts';
import { chooseReadingKey, membershipStatusIn } from './node-keys.ts';
import { type EpochRound, isRecovering, type ObserverContext } from './observer-context.ts';
import { fetchAndCompareEpochs } from './observer-epochs.ts';

/** The time for a source to come up. It covers the attempts at both kinds of the members' addresses. */
const sourceWaitMs = 25_000;

/**
 * Returns null at once if the observer is stopped, because dead nodes use up every timeout.
 * A client that comes later is closed.
 */
export function connectUnlessStopped(following: ObserverContext): Promise<Client | null> {
  const { signal } = following;
  return new Promise((resolve, reject) => {
    const stop = () => resolve(null);
    signal.addEventListener('abort', stop);
    const { unusedRound } = following;
    following.unusedRound = null;
    (unusedRound ? Promise.resolve(unusedRound) : fetchAndCompareEpochs(following))
      .then((round) => (signal.aborted ? null : connectToNodes(following, round)))
      .then((client) => (signal.aborted ? client?.close() : resolve(client)))
      .catch(reject)
      .finally(() => signal.removeEventListener('abort', stop));
  });
}

/**
 * [EPO-42] For a member of an ended epoch in crash-fault mode, returns the members that the next epoch has lost.
 * Perhaps only one of them has the last block.
 */
function listFormerPeers({ observer: { document }, epochs, config, keys }: ObserverContext) {
  if (isByzantine(document.protocol) || !membershipStatusIn(document, config, keys).isMember) return [];

  return document.members.flatMap(({ name, address, publicKey }) => {
    const hasStayed = epochs.last.members.some((member) => equalBytes(member.publicKey, publicKey));
    const url = config.peers.get(name) ?? usableAddress(address);
    return hasStayed || name === config.member || url === undefined ? [] : { name, url, publicKey: undefined };
  });
}

/** True if one node of any kind must be enough, because the other members may be observers too. */
export const takesAnyNode = (following: ObserverContext): boolean =>
  isRecovering(following) || Boolean(following.healer?.awaited) || listFormerPeers(following).length > 0;

/**
 * [EPO-43] Connects to the members and the sources, or else only to the sources. If too few members have answered the
 * question for their epochs, both attempts run at once, and the first client wins. Returns null if both fail.
 */
async function connectToNodes(following: ObserverContext, { hasEnoughMembers }: EpochRound): Promise<Client | null> {
  const { sources } = following.config;
  if (takesAnyNode(following)) {
    const all = following.nodes.all.map(({ name, url, expected }) => ({
      name,
      url,
      publicKey: expected && toHex(expected),
    }));
    const unlisted = listFormerPeers(following).filter(({ url }) => !all.some((each) => each.url === url));
    return tryConnect(following, { replicas: [], sources: [...all, ...unlisted] });
  }

  if (hasEnoughMembers || sources.length === 0)
    return (await connectToMembers(following)) ?? tryConnect(following, { replicas: [], sources });

  const options = { connectTimeoutMs: sourceWaitMs };
  return firstConnected([
    (signal) => tryConnect(following, { replicas: [], sources, options, signal }),
    (signal) => connectToMembers(following, signal),
  ]);
}

/** Tries the members' configured addresses, and then those of the epoch. The client also gets the sources. */
async function connectToMembers(following: ObserverContext, signal?: AbortSignal): Promise<Client | null> {
  const { config, epochs } = following;
  const given = listOtherMembers(config, epochs);
  const named = listOtherMembers({ peers: new Map(), member: config.member }, epochs);
  const hasOtherAddresses = !named.every(({ url }) => given.some((each) => each.url === url));

  for (const members of hasOtherAddresses ? [given, named] : [given]) {
    const replicas = members.map(({ name, url }) => ({ name, url }));
    const client = await tryConnect(following, { replicas, sources: config.sources, signal });
    if (client !== null) return client;
  }
  return null;
}

/** Returns null if no node is given, if too few answer, or if the request's signal aborts. */
async function tryConnect(
  { keys, genesis, epochs, logger }: ObserverContext,
  request: Pick<ConnectRequest, 'replicas' | 'options' | 'signal'> & Required<Pick<ConnectRequest, 'sources'>>,
): Promise<Client | null> {
  const { replicas, sources, signal } = request;
  if (replicas.length + sources.length === 0 || signal?.aborted) return null;

  try {
    return await connect({ ...request, genesis, epochs, key: chooseReadingKey(keys, epochs.last) });
  } catch (error) {
    if (!signal?.aborted) logger.warn({ error: String(error) }, 'too few members can be reached');
    return null;
  }
}

/** Runs all attempts at once. Returns the first client, and aborts the other attempts. Null if all fail. */
function firstConnected(
  attempts: readonly ((signal: AbortSignal) => Promise<Client | null>)[],
): Promise<Client | null> {
  const controllers = attempts.map(() => new AbortController());
  return new Promise((resolve, reject) => {
    const running = attempts.map(async (attempt, index) => {
      const own = controllers[index]!;
      const client = await attempt(own.signal);
      if (client === null || own.signal.aborted) return;

      for (const other of controllers) if (other !== own) other.abort();
      resolve(client);
    });
    Promise.all(running).then(() => resolve(null), reject);
  });
}
