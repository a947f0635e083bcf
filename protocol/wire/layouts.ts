// The fields of every flat message, which is one that holds no block, bundle or other message. The table mirrors
// docs/reference/wire.md, "Kinds" and "The client API". One entry drives both the encoder and the decoder (table.ts),
// and the compiler checks it against the message's type.
//
// The order of an entry's keys is the order on the wire, so reordering them changes the format.
//
// Each kind also has scan limits, which fit its largest honest message. They apply before anything is decoded, so a
// peer cannot make a replica decode a megabyte as a vote.

import { type Bytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { encodeMsgpack, type ScanLimits } from '../base/msgpack.ts';
import { asReplicaId, asWallTime, type Height } from '../base/types.ts';
import { type EpochInclusion, HEADER_BYTES, LOG_LEAF_BYTES } from '../chain/block.ts';
import { CERTIFICATE_VALUES_MAX, certificate, checkpointCertificate, checkpointFields } from './certificate.ts';
import {
  APP_PART_BYTES,
  type BundleAdmission,
  type ClientMessage,
  type GatewayMessage,
  type QueryAnswer,
  REPORT_BYTES_MAX,
  STATEMENTS_DUE_MAX,
  type WireReceipt,
} from './client-messages.ts';
import { type ListBounds, MEMBERS_MAX } from './fields.ts';
import { PAYLOAD_BYTES_MAX } from './frame.ts';
import * as limit from './limits.ts';
import type { WireRefusal } from './refusal.ts';
import type {
  AcceptedMessage,
  AcceptedValue,
  BatchName,
  LaneReport,
  ReplicaMessage,
  ShownVotes,
  WorkingSet,
} from './replica-messages.ts';
import {
  bytesField,
  enumField,
  epochField,
  type Field,
  flag,
  hash,
  heightField,
  type Layout,
  listField,
  nullable,
  replica,
  scalarField,
  Tuple,
  uintField,
  viewField,
} from './table.ts';

/** In the order of docs/reference/wire.md; the compiler checks that the union has no other. */
export const admissionCodes = [
  'pooled',
  'known',
  'mempool-full',
  'client-quota',
  'sequence-passed',
  'sequence-gap',
  'sequence-taken',
  'expired',
  'valid-until-too-far',
  'sessions-full',
  'control-refused',
  'busy',
  'bundle-invalid',
  'app-refused',
  'disk-low',
  'not-granted',
  'grant-refused',
  'queued',
] as const satisfies readonly BundleAdmission['code'][];

/** A list of tuples whose slots rise, starting above `cutoff`. */
function risingSlotsField<M extends { readonly slot: Height }, Before>(
  layout: Layout<M>,
  bounds: ListBounds,
  cutoff: (before: Before) => number,
): Field<readonly M[], Before> {
  const tuple = new Tuple(layout);
  return {
    read(f, name, before) {
      let last = cutoff(before);
      return f.tuples(name, bounds, tuple.length, (item) => {
        const value = tuple.readInline(item);
        if (value.slot <= last) item.problem.record('field-out-of-range', `${name}.slot`);
        last = value.slot;
        return value;
      });
    },
    write: (values) => values.map((value) => tuple.write(value)),
  };
}

/** Member ids, strictly ascending. */
const members = scalarField((f, name): WorkingSet['members'] => {
  let last = -1;
  return f.values(name, { min: 1, max: MEMBERS_MAX }, (item) => {
    last = item.uint(name, MEMBERS_MAX - 1, last + 1);
    return asReplicaId(last);
  });
});

export const nonce = bytesField(32);
const FINGERPRINTS_BYTES_MAX = limit.NOTICES_MAX * limit.NOTICE_FINGERPRINT_BYTES;
const fingerprints = bytesField(0, FINGERPRINTS_BYTES_MAX);
const notices = listField(bytesField(1, limit.NOTICE_BYTES_MAX), { max: limit.FRAME_NOTICES_MAX });
export const header = bytesField(HEADER_BYTES);
export const links = listField(header, { max: limit.LINKS_MAX });
const hashListField = (max: number) => listField(bytesField(32), { max });
/** Batch names, without any gap between them. */
export const names: Field<readonly BatchName[]> = {
  read(f, name) {
    const joined = f.bytes(name, 0, limit.NAME_BYTES * limit.NAMES_MAX);
    if (joined.length % limit.NAME_BYTES !== 0) f.problem.record('payload-malformed', name);
    const nameAt = (at: number) => toHex(joined.subarray(at * limit.NAME_BYTES, (at + 1) * limit.NAME_BYTES));
    return Array.from({ length: joined.length / limit.NAME_BYTES }, (_, at) => nameAt(at));
  },
  write: (list) => fromHex(list.join(''))!, // names are hex
};
const report = nullable(
  new Tuple<LaneReport>({
    held: names,
    passed: names,
    wanted: names,
    wasFull: flag,
    lacksCompactBlocks: flag,
    newViewFrom: nullable(replica),
  }),
);
const time = scalarField((f, name) => asWallTime(f.uint(name)));
const ballot = { epoch: epochField(), ballot: viewField(1) };
const term = { epoch: epochField(), term: viewField(1) };
const vote = { epoch: epochField(), view: viewField(), height: heightField(1), hash };
const chunkAt = { height: heightField(1), chunk: uintField(0xffff_ffff) };
const chunk = { bytes: bytesField(0, limit.STATE_CHUNK_BYTES_MAX), proof: hashListField(limit.PROOF_HASHES_MAX) };
const checkpointProof = { checkpoint: checkpointCertificate, headerBytes: header };
const working = { ballot: viewField(1), cutoff: heightField(), members };
const accepted = {
  ...ballot,
  positions: risingSlotsField<AcceptedMessage['positions'][number], unknown>(
    { slot: heightField(1), hash },
    { min: 1, max: limit.ACCEPTED_SLOTS_MAX },
    () => 0,
  ),
};
const question = { question: uintField(undefined, 1), digest: hash };
export const inclusion = nullable(
  new Tuple<EpochInclusion>({
    nextLeaf: bytesField(LOG_LEAF_BYTES),
    path: listField(hash, { max: limit.PROOF_HASHES_MAX }),
  }),
);
const receipt = new Tuple<WireReceipt>({
  digest: hash,
  headerBytes: header,
  links,
  certificate,
  firstTransaction: uintField(0xffff_ffff),
  transactionCount: uintField(0xffff_ffff, 1),
  proof: hashListField(limit.RANGE_PROOF_HASHES_MAX),
  inclusion,
});
const pushedReceipts = listField(receipt, { min: 1, max: limit.RECEIPTS_MAX });
const answeredReceipts = listField(receipt, { max: 1 });

type AnyMessage = ReplicaMessage | ClientMessage | GatewayMessage;
/** replica-payloads.ts and client-payloads.ts have the code for these kinds. */
type NestingKind =
  | 'batch'
  | 'compact-block'
  | 'blocks'
  | 'block-data'
  | 'pre-prepare'
  | 'new-view'
  | 'standing'
  | 'accept'
  | 'fast-accept'
  | 'append-entries'
  | 'submit'
  | 'follow-blocks';
type FlatKind = Exclude<AnyMessage['kind'], NestingKind>;

const layouts: { readonly [K in FlatKind]: Layout<AnyMessage & { kind: K }> } = {
  status: {
    epoch: epochField(),
    view: viewField(),
    active: flag,
    height: heightField(),
    hash,
    stable: heightField(),
    lowest: heightField(),
    time,
    voting: flag,
    diskLow: flag,
    suspects: flag,
    report: {
      read: (f, name) => report.read(f, name, null) ?? undefined,
      write: (value) => report.write(value ?? null),
    },
  },
  ack: { epoch: epochField(), flight: uintField() },
  'fetch-blocks': { from: heightField(1), to: scalarField((f, name, { from }) => f.height(name, from)) },
  'fetch-block': { height: heightField(1), hash },
  checkpoint: checkpointFields,
  'fetch-checkpoint': {},
  'checkpoint-proof': checkpointProof,
  'fetch-state': chunkAt,
  'state-chunk': { ...chunkAt, ...chunk },

  prepare: vote,
  commit: vote,
  'view-change': {
    epoch: epochField(),
    view: viewField(1),
    commit: nullable(certificate),
    prepared: nullable(certificate),
  },
  'fetch-standing': { epoch: epochField(), nonce },
  distances: {
    epoch: epochField(),
    challenge: nonce,
    tripsMs: listField(uintField(limit.TRIP_MS_UNKNOWN), { max: MEMBERS_MAX }),
    load: uintField(),
    mayLead: flag,
  },
  echo: { epoch: epochField(), challenge: nonce },
  'shown-votes': {
    epoch: epochField(),
    signer: replica,
    phase: enumField(['prepare', 'commit']),
    view: viewField(),
    height: heightField(1),
    votes: listField(new Tuple<ShownVotes['votes'][number]>({ hash, signature: bytesField(64) }), { min: 1, max: 2 }),
  },

  'paxos-prepare': ballot,
  promise: {
    ...ballot,
    decided: heightField(),
    accepted: risingSlotsField<AcceptedValue, { decided: Height }>(
      { slot: heightField(1), ballot: viewField(1), hash },
      { max: limit.PROMISED_SLOTS_MAX },
      ({ decided }) => decided,
    ),
    working: nullable(new Tuple<WorkingSet>(working)),
  },
  accepted,
  reject: ballot,
  'take-over': ballot,
  'accept-again': { ...ballot, slot: heightField(1), hash, fast: flag },
  'value-missing': { epoch: epochField(), slot: heightField(1), hash },
  configure: { epoch: epochField(), ...working },
  configured: ballot,
  'open-round': { ...ballot, from: heightField(1) },
  'fast-accepted': accepted,
  'read-query': { ...ballot, round: uintField(undefined, 1) },
  'read-reply': { ...ballot, round: uintField(undefined, 1), height: heightField() },

  'request-vote': {
    ...term,
    decided: heightField(),
    last: scalarField((f, name, { decided }) => f.height(name, decided)),
    lastTerm: viewField(),
  },
  vote: { ...term, candidate: replica },
  appended: { ...term, match: heightField() },
  'raft-reject': { ...term, last: heightField() },
  'timeout-now': term,

  follow: {
    from: heightField(),
    to: scalarField((f, name, { from }) => {
      const to = f.height(name);
      if (to !== 0 && to < from) f.problem.record('field-out-of-range', name);
      return to;
    }),
    headersOnly: flag,
    credit: uintField(limit.CREDIT_MAX, 1),
  },
  credit: { blocks: uintField(limit.CREDIT_MAX, 1) },
  'query-head': {},
  'query-bundle': question,
  'query-epochs': { from: epochField(1) },
  'query-checkpoint': {},
  'query-state': chunkAt,
  'query-explain': { nonce },
  'query-detail': { nonce, topic: bytesField(1, 64) },
  'query-proof': {
    path: bytesField(0, 256),
    data: bytesField(0, 8192),
    height: heightField(),
    challenge: nullable(nonce),
  },
  challenge: { root: hash },
  'query-app': {
    what: enumField(['statement', 'snapshot', 'part', 'outcomes']),
    height: heightField(),
    part: uintField(),
  },
  'follow-app': { from: heightField(), count: uintField(STATEMENTS_DUE_MAX, 1) },
  'query-notices': { known: fingerprints },
  notices: { notices },

  admissions: {
    admissions: listField(
      new Tuple<BundleAdmission>({ digest: hash, code: enumField(admissionCodes), height: heightField() }),
      {
        min: 1,
        max: limit.ADMISSIONS_MAX,
      },
    ),
  },
  // An empty message must show which query it answers.
  // So an answer names its query, and a pushed message is never empty.
  receipts: {
    answer: nullable(new Tuple<QueryAnswer>({ ...question, lowest: heightField(), height: heightField() })),
    receipts: {
      read: (f, name, { answer }) => (answer === null ? pushedReceipts : answeredReceipts).read(f, name, null),
      write: pushedReceipts.write,
    },
  },
  'follow-end': { code: enumField(['reached', 'pruned', 'draining']), lowest: heightField() },
  head: {
    epoch: epochField(),
    view: viewField(),
    primary: replica,
    height: heightField(),
    lowest: heightField(),
    quarantined: flag,
    certificate: nullable(certificate),
    time: nullable(time),
  },
  // [WIRE-35] The proofs stay encoded. Verifying them needs the epoch before the first one.
  epochs: {
    from: epochField(1),
    proofs: listField(bytesField(1, limit.EPOCH_PROOF_BYTES_MAX), { max: limit.EPOCH_PROOFS_MAX }),
  },
  'checkpoint-here': { proof: nullable(new Tuple(checkpointProof)) },
  'state-here': { ...chunkAt, found: nullable(new Tuple(chunk)) },
  'explain-here': { nonce, report: bytesField(0, REPORT_BYTES_MAX) },
  'app-here': { found: nullable(bytesField(0, APP_PART_BYTES)) },
  'app-statement': {
    epoch: epochField(),
    epochHash: hash,
    epochStart: hash,
    height: heightField(),
    time,
    blockHash: hash,
    hash,
  },
  confirmation: { epoch: epochField(), height: heightField(), root: hash },
  'notices-here': { known: fingerprints, notices },
};

/** Only the frame's size limits such a message. A signature is three values in 68 bytes, and a bundle three in 70. */
export const frameLimits: ScanLimits = {
  bytesMax: PAYLOAD_BYTES_MAX,
  depthMax: 6,
  valuesMax: 2 + Math.floor(PAYLOAD_BYTES_MAX / 20),
};

/** Returns the scan limits for a kind, which are enough for its largest honest message. */
function scanLimitsOf(kind: FlatKind): ScanLimits {
  switch (kind) {
    case 'ack':
    case 'fetch-blocks':
    case 'fetch-block':
    case 'checkpoint':
    case 'fetch-checkpoint':
    case 'fetch-state':
    case 'prepare':
    case 'commit':
    case 'fetch-standing':
    case 'echo':
    case 'read-query':
    case 'read-reply':
      return { bytesMax: 256, depthMax: 1, valuesMax: 12 };
    case 'shown-votes':
      return { bytesMax: 256, depthMax: 3, valuesMax: 13 };
    case 'distances':
      return { bytesMax: 64 + 3 * MEMBERS_MAX, depthMax: 2, valuesMax: 6 + MEMBERS_MAX };
    case 'status':
      return { bytesMax: 256 + 3 * limit.NAME_BYTES * limit.NAMES_MAX, depthMax: 2, valuesMax: 19 };
    case 'checkpoint-proof':
      return { bytesMax: 16_384, depthMax: 4, valuesMax: 2 + CERTIFICATE_VALUES_MAX };
    case 'state-chunk':
      return { bytesMax: limit.STATE_CHUNK_BYTES_MAX + 2048, depthMax: 2, valuesMax: 5 + limit.PROOF_HASHES_MAX };
    case 'view-change':
      return { bytesMax: limit.VIEW_CHANGE_BYTES_MAX, depthMax: 4, valuesMax: 3 + 2 * CERTIFICATE_VALUES_MAX };
    case 'follow':
    case 'credit':
    case 'query-head':
    case 'query-bundle':
    case 'query-epochs':
    case 'query-checkpoint':
    case 'query-state':
    case 'query-explain':
    case 'query-detail':
    case 'query-app':
    case 'follow-app':
    case 'challenge':
    case 'confirmation':
    case 'follow-end':
      return { bytesMax: 128, depthMax: 1, valuesMax: 5 };
    case 'app-statement':
      return { bytesMax: 192, depthMax: 1, valuesMax: 8 };
    case 'query-proof':
      return { bytesMax: 8704, depthMax: 1, valuesMax: 5 };
    case 'admissions':
      return { bytesMax: 8 + limit.ADMISSIONS_MAX * 72, depthMax: 3, valuesMax: 2 + limit.ADMISSIONS_MAX * 4 };
    case 'checkpoint-here':
      return { bytesMax: 16_384, depthMax: 5, valuesMax: 3 + CERTIFICATE_VALUES_MAX };
    case 'state-here':
      return { bytesMax: limit.STATE_CHUNK_BYTES_MAX + 2048, depthMax: 3, valuesMax: 6 + limit.PROOF_HASHES_MAX };
    case 'explain-here':
      return { bytesMax: REPORT_BYTES_MAX + 48, depthMax: 1, valuesMax: 3 };
    case 'app-here':
      return { bytesMax: APP_PART_BYTES + 16, depthMax: 1, valuesMax: 2 };
    case 'epochs':
      return {
        bytesMax: limit.EPOCH_PROOFS_BYTES_MAX + 512,
        depthMax: 2,
        valuesMax: 3 + limit.EPOCH_PROOFS_MAX,
      };
    case 'query-notices':
      return { bytesMax: FINGERPRINTS_BYTES_MAX + 8, depthMax: 1, valuesMax: 2 };
    case 'notices':
    case 'notices-here':
      return {
        bytesMax: FINGERPRINTS_BYTES_MAX + limit.FRAME_NOTICES_BYTES_MAX + 512,
        depthMax: 2,
        valuesMax: 3 + limit.FRAME_NOTICES_MAX,
      };
    case 'head':
      return { bytesMax: 16_384, depthMax: 4, valuesMax: 7 + CERTIFICATE_VALUES_MAX };
    case 'receipts':
      return frameLimits;
    default:
      // Paxos and Raft. A promise is the largest, with three values and 53 bytes per slot.
      return { bytesMax: 16_384, depthMax: 3, valuesMax: 16 + 4 * limit.PROMISED_SLOTS_MAX + MEMBERS_MAX };
  }
}

const tuples = new Map(Object.entries(layouts).map(([kind, layout]) => [kind, new Tuple<unknown>(layout)]));

export function encodeFlat(message: AnyMessage & { readonly kind: FlatKind }): Bytes {
  return encodeMsgpack(tuples.get(message.kind)!.write(message)); // every such kind has a layout
}

/** [WIRE-12] Requires exactly the fields of the kind, each within its bounds. */
export function decodeFlat<K extends FlatKind>(kind: K, payload: Bytes): (AnyMessage & { kind: K }) | WireRefusal {
  const tuple = tuples.get(kind) as Tuple<AnyMessage & { kind: K }>; // `layouts` has this type
  return tuple.decode(kind, payload, scanLimitsOf(kind), { kind });
}
