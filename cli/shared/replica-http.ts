// Asks a replica's HTTP API for its status, its grants and its evidence. The answers are checked only for their form.

import { z } from 'zod';
import { EVIDENCE_FILE_BYTES_MAX, proofRecordsBytes } from '../../client/proofs/evidence-file.ts';
import { grants, named, status } from '../../daemon/http/schemas.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { type NodeApi, RAW_BYTES_MAX } from './node-api.ts';

const { node, chain, peers } = status.shape;

/** Checks only the fields in use. */
const statusSchema = status.omit({ inFlight: true, timeoutMs: true, margin: true }).extend({
  node: node.omit({ runtime: true }),
  chain: chain.pick({ chainId: true, access: true }),
  waits: z.array(z.object({ words: z.string() })),
  peers: z.array(
    named.extend({
      connected: z.boolean(),
      votes: peers.element.shape.votes.unwrap().omit({ silentSince: true }).nullable(),
    }),
  ),
});

export type NodeStatus = z.output<typeof statusSchema>;

/** Returns null if the answer is missing, late or malformed. */
export async function fetchStatus(api: NodeApi, timeoutMs: number): Promise<NodeStatus | null> {
  const parsed = statusSchema.safeParse(await api.fetchJson('/v1/status', timeoutMs));
  return parsed.success ? parsed.data : null;
}

export type GrantLists = z.output<typeof grants>;

/** Returns the grants of the replica that claims the greatest height, without a proof. Undefined if none answers. */
export async function fetchGrants(endpoints: readonly { readonly api: NodeApi | null }[], timeoutMs: number) {
  const answers = await Promise.all(endpoints.map(({ api }) => api?.fetchJson('/v1/grants', timeoutMs)));
  return answers.flatMap((answer) => grants.safeParse(answer).data ?? []).sort((a, b) => b.height - a.height)[0];
}

const evidenceSchema = z.object({
  evidence: z.array(z.object({ id: z.string() })),
  newViews: z.array(z.object({ id: z.string() })),
});

/** Returns the ids of the replica's evidence files. Null if the answer is missing, late or malformed. */
export async function fetchEvidenceIds(api: NodeApi, timeoutMs: number): Promise<readonly string[] | null> {
  const parsed = evidenceSchema.safeParse(await api.fetchJson('/v1/evidence', timeoutMs));
  return parsed.success ? [...parsed.data.evidence, ...parsed.data.newViews].map(({ id }) => id) : null;
}

/** [WIRE-54] Returns the size limit of a served evidence file. Only the verified epochs raise the limit. */
export const evidenceBytesMax = ({ proofs }: EpochChain): number =>
  Math.min(RAW_BYTES_MAX + proofRecordsBytes(proofs), EVIDENCE_FILE_BYTES_MAX);
