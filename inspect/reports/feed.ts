// The messages of `GET /v1/events`, from a replica or from `synod console`. Each server-sent event is unnamed, and its
// data is one `Update` in JSON. The schemas give the types and the OpenAPI document; nothing parses with them. Members
// are identified by name, because ids change with the epoch.

import { z } from 'zod';
import type { JsonOf } from '../../protocol/base/types.ts';

const int = z.int();
const text = z.string();
const texts = z.array(text);
const at = int.describe("Milliseconds since 1970, by the sender's clock.");

export const findingSchema = z.object({ code: text, who: texts, words: text });
const findings = z.array(findingSchema);

const seat = z
  .object({
    name: text,
    publicKey: text,
    keyEpoch: int.describe('The epoch in which the member got this key.'),
    state: z.enum(['voting', 'not-voting', 'away', 'faulty']),
    words: text.nullable().describe("The member's own headline."),
    view: int.nullable(),
    height: int.nullable(),
    hash: text.nullable(),
    behindMs: int.nullable().describe('For how long a higher block has been known. 0 at the head.'),
    heardMsAgo: int.nullable(),
    votes: z.object({ heard: int, of: int }).nullable().describe('Votes arrived for `heard` of `of` sampled blocks.'),
    version: text.nullable(),
    clockOffMs: int.nullable(),
    diskLow: z.boolean(),
    diskFreeBytes: int.nullable(),
  })
  .describe('One member. Null means unknown: a replica knows less about its peers than `synod console` does.');

const change = z.object({
  from: z.enum(['pool', 'file']).describe('pool: submitted, but not yet ordered. file: from `synod console --change`.'),
  epoch: int.describe('The epoch that the change would begin.'),
  words: texts,
  signed: texts.describe('The operators with a valid signature.'),
  unsigned: texts,
  need: int.describe('The number of signatures that are required.'),
});

export const pictureSchema = z.object({
  at,
  source: z
    .object({ kind: z.enum(['replica', 'console']), name: text })
    .describe('replica: the unverified view of one node. console: the signed answers of all replicas, verified.'),
  chain: z.object({ name: text, chainId: text, protocol: text }),
  level: z.enum(['well', 'warning', 'stopped']).describe('With a warning there is a cause, but ordering continues.'),
  headline: text.describe('The sentence of `synod why`.'),
  action: text.nullable(),
  causes: findings,
  quorum: int,
  mayFail: int,
  members: z.array(seat).describe('In the order of their ids.'),
  epoch: int,
  view: int,
  primary: text.nullable().describe('Null between views.'),
  head: z.object({ height: int, hash: text }),
  waiting: z.object({ bundles: int, oldestMs: int.nullable() }).describe('The bundles in the pool.'),
  accusations: findings.describe('Codes: proven-faulty, accused, false-picture, disputed-picture, fork.'),
  warnings: findings.describe('Future trouble. Codes: disk, clock, versions, keys.'),
  changes: z.array(change),
});

const entry = z.discriminatedUnion('type', [
  z.object({ type: z.literal('block'), at, height: int, hash: text, proposer: text, transactions: int }),
  z.object({ type: z.literal('commit'), at, height: int, ms: int.describe('From submission of a sampled bundle.') }),
  z.object({ type: z.literal('view-change'), at, view: int, reason: text }),
  z.object({ type: z.literal('view'), at, view: int, primary: text }),
  z.object({ type: z.literal('epoch'), at, epoch: int }),
]);

export const updateSchema = z
  .object({
    first: z.boolean().describe('True for the first update of a connection: forget all earlier entries.'),
    picture: pictureSchema.describe('The present state, which replaces the previous picture.'),
    entries: z.array(entry).describe('Since the last update, oldest first. Under load, blocks are sampled.'),
  })
  .describe('The JSON data of each event of an endless stream.');

export type Update = JsonOf<typeof updateSchema>;
export type Picture = Update['picture'];
export type FeedEntry = Update['entries'][number];
export type Finding = Picture['causes'][number];
export type Seat = Picture['members'][number];
export type ChangeUnderWay = Picture['changes'][number];
