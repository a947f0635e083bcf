// One lying node among honest ones cannot make a command for grants succeed.

import t from 'tap';
import { fetchGrantView, hasEffect, isGrantConfirmed } from '../../cli/reconfigure/grant-views.ts';
import type { NodeApi } from '../../cli/shared/node-api.ts';
import { toHex } from '../../crypto/bytes.ts';
import { NO_END } from '../../protocol/chain/grant.ts';

const ONE_HONEST = 2;
const issuer = new Uint8Array(32).fill(1);
const grant = { issuer, client: new Uint8Array(32).fill(2), share: 10, end: NO_END, name: 'shop' };
const entry = { client: toHex(grant.client), share: 10, end: null, name: 'shop' };

/** A node that lists the grant so many times. It answers with these heights in turn, and stays at the last. */
function nodeListing(times: number, heights = [5]): NodeApi {
  const issuers = [{ issuer: toHex(issuer), serial: 1, grants: Array(times).fill(entry) }];
  const fetchJsonOrProblem = async () => {
    const height = heights.length > 1 ? heights.shift() : heights[0];
    return { json: { epoch: 0, height, issuers } };
  };
  return { fetchJsonOrProblem } as unknown as NodeApi;
}

const viewOf = (...counts: number[]) =>
  fetchGrantView(
    counts.map((times) => nodeListing(times)),
    5,
    ONE_HONEST,
  );

t.test('[GRANT-12] a node that repeats an entry counts once', async (t) => {
  t.ok(hasEffect(await viewOf(1, 1, 1, 1), grant));
  t.notOk(hasEffect(await viewOf(0, 0, 0, 4), grant));
});

t.test('[GRANT-12] one node can neither invent nor hide a grant', async (t) => {
  t.notOk(isGrantConfirmed(await viewOf(0, 0, 0, 2), grant));
  t.ok(isGrantConfirmed(await viewOf(1, 1, 1, 0), grant));
  t.ok(isGrantConfirmed(await viewOf(1), grant), 'the only node that answers');
  t.notOk(isGrantConfirmed(await viewOf(), grant));
});

t.test('[GRANT-12] a node that claims a height does not displace those that are a moment behind', async (t) => {
  const view = await fetchGrantView([nodeListing(0, [999]), nodeListing(1, [4, 5])], 5, ONE_HONEST);
  t.notOk(hasEffect(view, { ...grant, share: 0 }));
});
