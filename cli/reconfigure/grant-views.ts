// Asks the known HTTP APIs what the `synod grant` commands need to judge their effect: the allowlist at a given height,
// and whether a grant transaction is in the log.
//
// The answers carry no proof, and an issuer's key may not read blocks. So a command may see nothing, and one node may
// lie. The callers therefore look at the lists of all nodes, and no answer ever stops a revocation. Each node counts
// once, and no success rests on the faulty nodes alone while others answer.

import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { fromBase64 } from '../../crypto/base64.ts';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { readOwnToken } from '../../daemon/access/local-credentials.ts';
import * as schemas from '../../daemon/http/schemas.ts';
import { type Grant, type GrantChange, grantChangeIn, NO_END } from '../../protocol/chain/grant.ts';
import { CommandError } from '../shared/errors.ts';
import { type Network, ownApiOf } from '../shared/network.ts';
import type { NodeApi } from '../shared/node-api.ts';
import { dropUnrecoveredEndpoints } from '../shared/replica-epochs.ts';
import type { GrantLists } from '../shared/replica-http.ts';

const POLL_MS = 100;
/** How long a node that is slow or behind may delay a command. */
const CATCH_UP_MS = 2 * FIRST_ANSWER_MS;

export interface SignedGrant {
  readonly transaction: Bytes;
  readonly change: GrantChange;
}

export const isRevocation = ({ share }: Pick<Grant, 'share'>): boolean => share === 0;

export interface GrantView {
  /** The answers of the nodes that have reached the wanted height. If those are too few, all answers. */
  readonly answers: readonly { readonly api: NodeApi; readonly lists: GrantLists }[];
  /** So many nodes must show a fact: enough to include an honest one, or else all that have answered. */
  readonly nodesNeeded: number;
  /** True if that many nodes have reached the wanted height. */
  readonly isCurrent: boolean;
}

/** Returns the HTTP APIs to ask. In the folder of `synod init`, each node gets its own token, as in its own folder. */
export async function findGrantApis({ config, endpoints, genesis }: Network): Promise<NodeApi[]> {
  const withOwnTokens = endpoints.map(({ name, api }) => {
    const local = config === null ? api?.localNode?.config : undefined;
    return { name, api: local !== undefined && readOwnToken(local) !== null ? ownApiOf(local, {}) : api };
  });
  const recovered = await dropUnrecoveredEndpoints(withOwnTokens, genesis).catch(() => []);
  return recovered.flatMap(({ api }) => api ?? []);
}

/**
 * Returns the lists after the block at `height`, or later ones. Waits briefly for a node that is slow or behind.
 * @param oneHonest so many nodes include an honest one
 */
export async function fetchGrantView(apis: readonly NodeApi[], height: number, oneHonest = 1): Promise<GrantView> {
  for (const deadline = performance.now() + CATCH_UP_MS; ; await sleep(POLL_MS)) {
    const results = await Promise.all(apis.map(async (api) => ({ api, lists: await fetchLists(api) })));
    const answers = results.flatMap(({ api, lists }) => (typeof lists === 'string' ? [] : { api, lists }));
    const current = answers.filter(({ lists }) => lists.height >= height);
    const nodesNeeded = Math.max(1, Math.min(oneHonest, answers.length));
    if (current.length >= nodesNeeded) return { answers: current, nodesNeeded, isCurrent: true };

    const mayImprove = results.some(({ lists }) => lists !== 'unavailable');
    if (!mayImprove || performance.now() > deadline) return { answers, nodesNeeded, isCurrent: false };
  }
}

async function fetchLists(api: NodeApi): Promise<GrantLists | 'late' | 'unavailable'> {
  try {
    const answer = await api.fetchJsonOrProblem('/v1/grants', FIRST_ANSWER_MS);
    if ('json' in answer) return schemas.grants.safeParse(answer.json).data ?? 'unavailable';
    return answer.problem === 'timeout' ? 'late' : 'unavailable';
  } catch (error) {
    // A token that must not be sent is no reason to hold back a revocation.
    if (error instanceof CommandError) return 'unavailable';
    throw error;
  }
}

/** Returns this issuer's list as each node shows it. */
export const listsOfIssuer = ({ answers }: Pick<GrantView, 'answers'>, issuer: Bytes) =>
  answers.flatMap(({ lists }) => lists.issuers.filter((list) => list.issuer === toHex(issuer)));

/** Returns this issuer's grant of this client, as often as the nodes show it. It may have ended. */
export const findListedGrants = (
  view: Pick<GrantView, 'answers'>,
  { issuer, client }: Pick<Grant, 'issuer' | 'client'>,
) => listsOfIssuer(view, issuer).flatMap(({ grants }) => grants.filter((grant) => grant.client === toHex(client)));

/** [GRANT-12] True if enough nodes show a grant of this issuer for this client. */
export const isGrantConfirmed = ({ answers, nodesNeeded }: GrantView, grant: Pick<Grant, 'issuer' | 'client'>) =>
  answers.filter((answer) => findListedGrants({ answers: [answer] }, grant).length > 0).length >= nodesNeeded;

/** [GRANT-12] True if every node that has answered shows the entry that this transaction sets. */
export function hasEffect(view: GrantView, change: Grant): boolean {
  if (!view.isCurrent || listsOfIssuer(view, change.issuer).length === 0) return false;
  if (isRevocation(change)) return findListedGrants(view, change).length === 0;

  return view.answers.every((answer) =>
    findListedGrants({ answers: [answer] }, change).some(
      ({ share, end, name }) => share === change.share && (end ?? NO_END) === change.end && name === change.name,
    ),
  );
}

const blockSchema = z.object({ bundles: z.array(z.object({ transactions: z.array(z.string()) })) });

/**
 * Returns the height of each of these transactions that the log holds. Reads backwards, until a block is missing or the
 * time is over. An issuer's serials rise, so a lower one ends the search for a transaction.
 */
export async function findInLog(
  { answers: [node] }: GrantView,
  wanted: readonly SignedGrant[],
  timeoutMs: number,
): Promise<Map<SignedGrant, number>> {
  const heights = new Map<SignedGrant, number>();
  if (node === undefined) return heights;

  const open = new Set(wanted);
  const deadline = performance.now() + timeoutMs;
  for (let { height } = node.lists; height > 0 && open.size > 0 && performance.now() < deadline; height--) {
    const answer = await node.api.fetchJson(`/v1/blocks/${height}?encoding=base64`, CATCH_UP_MS);
    const block = blockSchema.safeParse(answer).data;
    if (block === undefined) break;

    for (const { transactions } of block.bundles.toReversed()) {
      const transaction = fromBase64(transactions[0] ?? '') ?? new Uint8Array();
      const decided = grantChangeIn({ transactions: [transaction] });
      if (decided === null) continue;

      for (const grant of open) {
        if (equalBytes(grant.transaction, transaction)) heights.set(grant, height);
        if (equalBytes(grant.change.issuer, decided.issuer) && decided.serial <= grant.change.serial)
          open.delete(grant);
      }
    }
  }
  return heights;
}
