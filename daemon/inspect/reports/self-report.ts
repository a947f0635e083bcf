// A replica's report about itself, as JSON in a signed `explain-here` frame (docs/reference/wire.md). It has the core's
// explanation, figures about the host, and proofs: the newest certificate, and evidence against members.
//
// A faulty member can sign any report. So the schema bounds every list and text, and `decodeReport` also diagnoses the
// report once as a test. A report that makes the diagnosis throw is refused here, before it meets the other reports.
// The health checker decides whether the content is credible.

import { z } from 'zod';
import { type Bytes, fromHex, toHex } from '../../../crypto/bytes.ts';
import { type Explanation, POOLED_CONTROLS_MAX } from '../../../protocol/explanation.ts';
import { MEMBERS_MAX } from '../../../protocol/wire/fields.ts';
import { diagnose } from '../why/diagnosis.ts';
import { type NodeHealth, nodeHealthSchema } from '../why/node-health.ts';
import { type Report, reportSchema } from '../why/schema.ts';
import { createFormatter, describeCause } from '../why/words.ts';

export const COMMITS_MAX = 4;
/**
 * The bytes of all evidence in one report. Two votes take about 330, so f culprits of the largest network fit.
 */
export const REPORTED_EVIDENCE_BYTES_MAX = 16 << 10;
/** One report serves all queries for this long, because making it walks the mempool. */
export const REPORT_MS = 100;

const count = z.int().min(0);
const bytes = z
  .string()
  .transform((text) => fromHex(text))
  .pipe(z.custom<Bytes>((value) => value !== undefined));

export const GAPS_MAX = 16;
export const gapsSchema = z.array(z.object({ from: count, to: count })).max(GAPS_MAX);

const schema = reportSchema.extend({
  version: z.string().regex(/^[\w.+-]{1,32}$/),
  disk: z.object({ freeBytes: count, daysToFull: count.nullable() }).nullable(),
  gaps: gapsSchema.optional(),
  lowest: count.optional(),
  sealingBacklog: count.optional(),
  /** The members that an observer reaches. */
  reach: z.object({ have: count, need: count, of: count, isCutOff: z.boolean() }).optional(),
  /** A form that is unknown here must not spoil the report. */
  health: nodeHealthSchema.optional().catch(undefined),
  wallClock: count.optional(),
  /** The public keys that the node has loaded: `key`, and `nextKey` if it has one. Release 0.5 sends none. */
  replicaKeys: z.array(z.string().length(64)).max(2).optional(),
  oldestMs: count.nullable(),
  controls: z.array(bytes).max(POOLED_CONTROLS_MAX),
  /** The newest certificate, and the header of the newest block. */
  certificate: bytes.nullable(),
  header: bytes.nullable(),
  commits: z.array(z.object({ height: count, ms: count })).max(COMMITS_MAX),
  /** One piece against each member in `explanation.proven`, as far as they fit. */
  evidence: z
    .array(bytes)
    .max(MEMBERS_MAX)
    .refine((pieces) => pieces.reduce((sum, { length }) => sum + length, 0) <= REPORTED_EVIDENCE_BYTES_MAX)
    .optional(),
});

export type SelfReport = Omit<z.output<typeof schema>, keyof Report | 'health'> &
  Report & { readonly health?: NodeHealth | undefined };

export function encodeReport({
  explanation,
  controls,
  certificate,
  header,
  evidence,
  service,
  ...rest
}: SelfReport): Bytes {
  return Buffer.from(
    JSON.stringify({
      ...rest,
      // Release 0.5 refuses a report without `users`.
      service: service && { ...service, requests: service.requests.map((each) => ({ ...each, users: [] })) },
      explanation: { ...explanation, hash: toHex(explanation.hash) },
      controls: controls.map((control) => toHex(control)),
      certificate: certificate && toHex(certificate),
      header: header && toHex(header),
      evidence: evidence?.map((piece) => toHex(piece)),
    }),
  );
}

/** Returns null if the report is malformed, or cannot be diagnosed. */
export function decodeReport(json: Bytes): SelfReport | null {
  try {
    const parsed = schema.parse(JSON.parse(new TextDecoder().decode(json)));
    // The cast: the core's types for numbers differ in name only.
    const explanation = { ...parsed.explanation, hash: fromHex(parsed.explanation.hash) } as unknown as Explanation;

    // Only an observer has no peers. A member must not be able to bring an observer's causes into the status.
    const { reach, ...common } = parsed;
    const report = { ...common, explanation, ...(explanation.peers.length === 0 && reach && { reach }) };

    for (const cause of diagnose(report).causes) describeCause(cause, createFormatter(explanation, []));
    return report;
  } catch {
    return null;
  }
}
