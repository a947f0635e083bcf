// The messages of `GET /v1/events`, from a replica or from `synod console`. Each server-sent event is unnamed, and its
// data is one `Update` in JSON. The schemas give the types and the OpenAPI document, so their descriptions are public
// text.
//
// An update has a whole network overview, which replaces the previous one, and the entries since the last update. So a
// reader that reconnects needs no earlier state. Members are identified by name, because ids change with the epoch.

import { z } from 'zod';
import type { JsonOf } from '../../../protocol/base/types.ts';
import { actionCodes } from '../why/causes.ts';
import { namedConsensusSchema } from '../why/consensus.ts';
import { serviceCodes } from '../why/health-types.ts';
import { networkStates } from '../why/network.ts';
import { failingCheckSchema } from '../why/node-health.ts';
import { codeSchema } from '../why/schema.ts';
import { gapsSchema } from './self-report.ts';

const int = z.int();
const text = z.string();
const texts = z.array(text);
const at = int.describe("Milliseconds since 1970, by the sender's clock.");

export const VIEW_DESCRIPTION =
  "Under Paxos a ballot, but 0 under Basic Paxos. Under Raft term * members + the leader's number. See `consensus`.";

export const findingSchema = z.object({ code: text, who: texts, words: text });
const findings = z.array(findingSchema);

/** Some causes have further fields (docs/reference/causes.md). */
const cause = findingSchema.loose().extend({
  since: z.number().nullable(),
  by: texts.describe('The members that report the cause. Empty if it follows from all reports together.'),
  isClaim: z.boolean().describe('True if too few members say so to rule out a lie.'),
  action: z.looseObject({ code: z.enum(actionCodes).catch('look'), who: texts, count: int, words: text }).nullable(),
});

const service = z.object({
  code: z.enum(serviceCodes),
  waitingMs: int.describe('The wait of the oldest submission.'),
  commitMs: int.nullable().describe('From submission to decision, in the last seconds.'),
  usualMs: int.nullable().describe("The same, in this network's past."),
});

const app = z.object({
  code: codeSchema.optional(),
  settled: int.describe('The highest height that the member has executed, signed or seen certified.'),
  proved: int.describe('The highest height that the member has seen certified.'),
  differs: z.boolean().describe("True if the member's state contradicts those of too many others, or a stored one."),
  isWorking: z.boolean(),
  pauseReason: text.optional(),
  culprit: text.optional().describe('The hash of the transaction at which the application keeps failing.'),
});

/** The figures of a node's storage, which `GET /v1/status` has too. */
export const storageFields = {
  sealingBacklog: int.optional().describe('The number of old blocks that wait to move into segment files.'),
  diskDaysToFull: int
    .nullable()
    .optional()
    .describe('At the pace of the last hour. Null if the disk does not fill, and for ten minutes after a start.'),
};

const member = z
  .object({
    name: text,
    publicKey: text,
    keyEpoch: int.describe('The epoch in which the member got this key.'),
    state: z.enum(['voting', 'not-voting', 'away', 'faulty']),
    words: text.nullable().describe("The member's own headline."),
    problem: text.nullable().describe('The reason why the member has given no report.'),
    own: z
      .object({
        ready: z.boolean(),
        primary: text,
        phase: text,
        stable: int,
        mempool: int,
        gaps: gapsSchema,
        lowest: int.optional().describe('The oldest block that the member keeps. Above its height if it has none.'),
        ...storageFields,
        app: app.optional(),
        consensus: namedConsensusSchema(text).optional(),
      })
      .nullable()
      .describe("From the member's own report."),
    hears: texts.nullable().describe('The members from which it receives messages, by its own report.'),
    distance: z
      .object({
        tripsMs: z.array(int.nullable()).describe('The round trip to each member, in the order of `members`.'),
        receiptMs: int.nullable().describe('The time that the network alone needs for a receipt at this member.'),
        betterPrimary: text
          .nullable()
          .describe('The member that will become the primary, if the latencies stay the same.'),
      })
      .optional()
      .describe("From the member's own report, under PBFT."),
    view: int.nullable(),
    isAuxiliary: z.boolean().optional().describe('True for an auxiliary of Cheap Paxos, whose height stands still.'),
    height: int.nullable(),
    hash: text.nullable(),
    behindMs: int.nullable().describe('For how long a higher block has been known. 0 at the head.'),
    behindBlocks: int
      .nullable()
      .optional()
      .describe('Under Paxos and Raft: the decided blocks that the member lacks. 0 while it keeps up with the others.'),
    heardMsAgo: int.nullable(),
    votes: z.object({ heard: int, of: int }).nullable().describe('Votes arrived for `heard` of `of` sampled blocks.'),
    version: text.nullable(),
    clockOffMs: int.nullable(),
    diskLow: z.boolean(),
    diskFreeBytes: int.nullable(),
  })
  .describe('One member. Null means unknown.');

const change = z.object({
  from: z
    .enum(['mempool', 'file'])
    .describe('mempool: submitted, but not yet ordered. file: from `synod console --change`.'),
  epoch: int.describe('The epoch that the change would begin.'),
  words: texts,
  signed: texts.describe('The operators with a valid signature.'),
  unsigned: texts,
  need: int.describe('The number of signatures that are required.'),
});

export const networkOverviewSchema = z.object({
  at,
  source: z
    .object({ kind: z.enum(['replica', 'console']), name: text })
    .describe('The program that verified the signed reports of the members: a node, or `synod console`.'),
  chain: z.object({ name: text, chainId: text, protocol: text, access: z.enum(['open', 'permissioned']) }),
  level: z.enum(['well', 'warning', 'stopped']).describe('With a warning there is a cause, but no outage.'),
  headline: text.describe('The sentence of `synod why`.'),
  action: text.nullable(),
  service: service.describe('The health status for the users of the whole network.'),
  node: z
    .object({
      name: text,
      code: z.enum(serviceCodes).describe("The health status for this node's users."),
      failingMs: int.describe('For how long a check that decides the status has failed.'),
      checks: z.array(failingCheckSchema).describe('The checks that fail, the likeliest cause first.'),
    })
    .optional()
    .describe("The health checker's own node, if it has one."),
  state: z
    .object({ certified: int.nullable(), waitingMs: int })
    .nullable()
    .describe("The last height at which a quorum signed the application's state, and the wait of the blocks above it."),
  phase: z.enum(networkStates),
  causes: z.array(cause),
  quorum: int,
  mayFail: int,
  members: z.array(member).describe('In the order of their ids.'),
  epoch: int,
  view: int.describe(VIEW_DESCRIPTION),
  primary: text.nullable().describe('Null between views. It means nothing under Basic Paxos, which has no leader.'),
  head: z.object({ height: int, hash: text }),
  waiting: z.object({ bundles: int, oldestMs: int.nullable() }).describe('The bundles in the mempool.'),
  accusations: findings.describe('Codes: proven-faulty, accused, false-report, disputed-report, fork.'),
  warnings: findings.describe(
    'Early warnings. Codes: healed, versions, keys, one-disk, proofs-swell, own-changes-limit, address-invalid.',
  ),
  changes: z.array(change),
});

const entry = z.discriminatedUnion('type', [
  z.object({ type: z.literal('block'), at, height: int, hash: text, proposer: text, transactions: int }),
  z.object({ type: z.literal('commit'), at, height: int, ms: int.describe('From submission of a sampled bundle.') }),
  z.object({ type: z.literal('view-change'), at, view: int, reason: text }),
  z.object({
    type: z.literal('view'),
    at,
    view: int,
    primary: text,
    term: int.optional().describe('Under Raft.'),
  }),
  z.object({ type: z.literal('epoch'), at, epoch: int }),
]);

export const updateSchema = z
  .object({
    first: z.boolean().describe('True for the first update of a connection: forget all earlier entries.'),
    overview: networkOverviewSchema.describe('The present state, which replaces the previous overview.'),
    entries: z.array(entry).describe('Since the last update, oldest first. Under load, blocks are sampled.'),
  })
  .describe('The JSON data of each event of an endless stream.');

export type Update = JsonOf<typeof updateSchema>;
export type NetworkOverview = Update['overview'];
export type FeedEntry = Update['entries'][number];
export type Finding = NetworkOverview['warnings'][number];
export type MemberStatus = NetworkOverview['members'][number];
export type ChangeUnderWay = NetworkOverview['changes'][number];
