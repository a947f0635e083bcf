// Checks the JSON form of a replica's report. The schema defines `Report`, and mirrors the core's `Explanation`.
// A new field there must be added here too, or the parser drops it. The descriptions appear in the OpenAPI document.
//
// A report may come from a faulty member, so every list, text and number is bounded. A report that passes is well
// formed, but need not be true.

import { z } from 'zod';
import { NAME_PATTERN } from '../../../protocol/chain/genesis.ts';
import { AWAITED_BATCHES_MAX, type Explanation, phases, waitKinds } from '../../../protocol/explanation.ts';
import { reportedConsensusSchema } from './consensus.ts';
import { damagePartNames, damageSchema } from './damage.ts';
import { HASHES_MAX } from './hash-samples.ts';
import { serviceSchema } from './service.ts';

export const appStages = [
  'starting',
  'stopped',
  'failed',
  'hung',
  'behind',
  'restoring',
  'stranded',
  'diverged',
] as const;

const count = z.int().min(0).max(Number.MAX_SAFE_INTEGER);
/** Leaves room to shift the times of one replica to the clock of another. */
const time = z
  .int()
  .min(-(2 ** 50))
  .max(2 ** 50);
export const id = z.int().min(0).max(127);
const ids = z.array(id).max(128);
export const word = z.string().max(64);
/** A sentence quotes this, so it must hold no free text. */
const build = z.string().regex(/^[\w.+-]{0,64} \(wire [\d-]{1,33}(, (log|rules) \d{1,16}){1,2}\)$/);
const hash = z.string().regex(/^[0-9a-f]{64}$/);
/** The code that a node has loaded. */
export const codeSchema = z.object({
  name: z.string().regex(NAME_PATTERN),
  versions: z.array(count.min(1)).min(1).max(256),
  hash,
  /** True if the code can execute a chain that keeps ids for ever (FATE-12). */
  canKeepIds: z.boolean().optional(),
});
const progress = z.object({ have: count, need: count }).nullable();

/** The schemas mirror Explanation, with hashes in hex. The input is untrusted, so every list and string is bounded. */
const stall = z.object({ at: time, ms: count }).nullable();

const explanationSchema = z.object({
  at: time,
  epoch: count,
  view: count,
  primary: id,
  self: id,
  phase: z.enum(phases),
  height: count,
  hash,
  stable: count,
  highestSeen: count,
  mempool: z.object({ bundles: count, bytes: count }),
  inFlight: count,
  waits: z
    .array(
      z.object({
        what: z.enum(waitKinds),
        height: count,
        view: count,
        have: count,
        need: count,
        missing: ids,
        otherwise: ids.optional().describe('The replicas that have voted for another block.'),
        since: time,
      }),
    )
    .max(512),
  batches: z
    .array(
      z.object({
        name: z.string().regex(/^[0-9a-f]{32}$/),
        height: count,
        owner: id.nullable().describe('The member that has signed the batch. Null if this replica lacks the batch.'),
        lacking: ids.describe('This replica, or the peers that ask for the batch.'),
        since: time,
      }),
    )
    .max(AWAITED_BATCHES_MAX)
    .optional()
    .describe('Under PBFT: the first batches that hold up a block.'),
  viewChanges: count,
  timeoutMs: count,
  baseTimeoutMs: count,
  quorum: count,
  window: count,
  catchUp: z
    .object({
      since: time,
      what: z.enum(['blocks', 'checkpoint', 'state']),
      asked: ids,
      skipped: ids,
      chunks: progress,
    })
    .nullable(),
  clock: z
    .object({
      offMs: time.nullable(),
      chainAheadMs: count,
      driftMsMax: count,
      misdated: z.object({ height: count, offMs: time }).nullable(),
    })
    .nullable(),
  pace: z
    .object({
      lateMs: count,
      lateMsMax: count,
      allowedMs: count,
      owedSince: time.nullable(),
    })
    .nullable(),
  distance: z
    .object({
      tripsMs: z.array(count.nullable()).max(128).describe('The round trip to each member, by id.'),
      receiptMs: count.nullable().describe('The time that the network alone needs for a receipt at this member.'),
      betterPrimary: id.nullable().describe('The member that will become the primary, if the latencies stay the same.'),
    })
    .optional(),
  proven: ids,
  disks: z.object({ low: ids, lowMax: count }),
  stalls: z.object({ loop: stall, disk: stall, loopMs: count, diskMs: count }),
  peers: z
    .array(
      z.object({
        replica: id,
        connected: z.boolean(),
        height: count,
        view: count,
        heardAt: time.nullable(),
        heard: word.nullable().describe('The kind of the last message from the peer.'),
        votes: z
          .object({ heard: count, of: count, silentSince: time.nullable() })
          .nullable()
          .describe('Votes arrived for `heard` of `of` recent positions. `silentSince` is null while the peer votes.'),
      }),
    )
    .max(127),
  consensus: reportedConsensusSchema(id).optional().describe('Under Paxos and Raft: the state in their own words.'),
});

export const reportSchema = z.object({
  draining: z.boolean(),
  service: serviceSchema.optional().describe("How long this node's requests take, and when the last one succeeded."),
  damage: z.array(damageSchema).max(damagePartNames.length).optional().describe('The parts that are damaged, or were.'),
  writingMs: count.describe('How long the current synced write has taken, or 0 if there is none.'),
  app: z
    .object({
      stage: z.enum(appStages),
      /** The application's position, or the first height at which it is known to differ. */
      height: count,
      /** With `behind`: why the application is not given its next block. pauses.ts has the words. */
      pauseReason: z.enum(['version', 'code', 'overtaken', 'patch', 'contradicts']).optional(),
      /** With `failed`: the state is of another history, or the log lacks its last block so far. */
      mismatch: z.enum(['foreign', 'ahead']).optional(),
      fetched: z
        .object({ chunks: count, of: count })
        .optional()
        .describe(
          'With `restoring`: the chunks of a snapshot that the node has, and the number that the source names.',
        ),
      failing: z
        .object({ height: count, transaction: hash.optional() })
        .optional()
        .describe('The block in which the application keeps failing, and the transaction that causes it, if known.'),
    })
    .optional(),
  reach: z
    .object({ have: count, need: count, of: count, isCutOff: z.boolean() })
    .optional()
    .describe('Only at an observer: `have` of the `of` members answer it, and `need` make a quorum.'),
  isReadRefused: z.boolean().optional().describe('Only at an observer: true while the members refuse its key.'),
  missingRecovery: hash.optional().describe('A recovery that the node has accepted, and whose proof it lacks.'),
  isLagging: z.boolean().optional().describe('True if the state is being rebuilt, or is overdue while others are not.'),
  /** Null if the node runs no application. Absent if the report is simulated or recorded. */
  state: z
    .object({
      executed: count,
      certified: count.nullable(),
      waitingMs: count,
      lagMs: count.optional().describe('How long a block or a query waits for the application.'),
      failingMs: count.optional().describe('How long the self-test of the application has failed; 0 if it passes.'),
      unsigned: ids.optional().describe("The members that have not lately signed this node's state."),
      /** This node's own hashes at some recent heights. */
      hashes: z
        .array(z.object({ height: count, hash }))
        .max(HASHES_MAX)
        .optional(),
      code: codeSchema.optional(),
      /** True if the chain names an application. */
      isNamed: z.boolean().optional(),
      /** [APP-32] The highest height that the node has executed, signed or seen certified. */
      settled: count.optional(),
      /** The height of the stored certified state. The node follows no patch that changes that state. */
      proved: count.optional(),
      /** [APP-7] The first height at which this node's hash can get no quorum. */
      differsAt: count.optional(),
      /** The log keeps the blocks from this height on for the application. `isWhole`: it has no snapshots. */
      pinsLog: z.object({ from: count, isWhole: z.boolean(), isBeyondLimits: z.boolean() }).optional(),
      /** If the last verified statements differ: their signers by hash, and the first height with a difference. */
      split: z
        .object({
          height: count,
          groups: z
            .array(ids.min(1))
            .min(2)
            .max(128)
            .refine((groups) => groups.flat().length <= 128),
        })
        .optional(),
    })
    .nullish()
    .describe(
      "The application's height, the last height with a certified state, and how long the next one has waited.",
    ),
  duplicates: z
    .array(z.object({ replica: id, addresses: z.array(word).max(8) }))
    .max(127)
    .optional()
    .describe('Members whose key is used by two processes at once.'),
  failures: z
    .array(z.object({ replica: id, code: word, builds: z.array(build).length(2).optional() }))
    .max(127)
    .optional()
    .describe(
      "Why connections to members fail (docs/reference/causes.md). `builds`: the member's, then this replica's.",
    ),
  throttled: z
    .array(id)
    .max(127)
    .optional()
    .describe("Members that ask for more than their share of this replica's time."),
  isUplinkFull: z.boolean().optional().describe("True if this replica's uplink was measured to be full."),
  slowUplink: z
    .object({ mbit: z.number().min(0), needMbit: count })
    .optional()
    .describe("The measured rate of this replica's uplink in Mbit/s, and `uplinkMbit`, if that rate is too low."),
  explanation: explanationSchema.describe('The explain() of the core, with hashes in hex.'),
});

type ReportFields = z.output<typeof reportSchema>;

/** A replica's explain(), and a few facts about its node. */
export type Report = Readonly<Omit<ReportFields, 'explanation'> & { explanation: Explanation }>;
export type AppTrouble = NonNullable<Report['app']>;
export type AppProgress = NonNullable<Report['state']>;
export type AppCode = NonNullable<AppProgress['code']>;
export type PauseReason = NonNullable<AppTrouble['pauseReason']>;
