// The file format of a flight recorder segment. daemon/replica/recorder.ts writes it, and a replay reads it. For usage,
// see docs/how-to/replay-an-incident.md.
//
// A segment is a 16-byte tag, and then these records:
//   head   identifies the replica, and holds the genesis document and the document of the epoch
//   state  a keyframe of the core, so that each segment can be replayed alone
//   step   one for each step: the digest of its output, and its inputs (`threw` has the error instead of a digest)
//   end    closes a complete segment: the number of steps, and usually the hash of the last state
//
// Each record begins with 12 bytes: the body's length, the body's CRC-32, and the CRC-32 of these eight bytes, all
// big-endian. The first byte of the body is the record's type.
//
// The most interesting recordings end in a crash, so a reader must tell an unfinished file from a damaged one. That is
// why the length has its own checksum: otherwise a flipped bit in a length could look like a file that ends early. A
// segment stops in one of four ways:
//   end      with its end record
//   cut      between two records, because the process was killed or still runs
//   torn     inside a record, or in zeros that a power loss has left
//   damaged  at a wrong checksum, or at a record that makes no sense
// In each case, the steps before the stop can be replayed. The readers never throw, whatever the bytes are. The
// checksums detect accidents, and prove nothing about who wrote the file.
//
// Example: a process is killed while it writes step 500. The record's length is valid, but reaches beyond the end of
// the file. `readSegment` returns 499 steps and the stop `torn`.

import { type Bytes, concat, equalBytes } from '../../../crypto/bytes.ts';
import { crc32 } from '../../../crypto/crc32.ts';
import { domainTag, LayoutReader, LayoutWriter } from '../../../protocol/base/layout.ts';
import { decodeMsgpack, encodeMsgpack, type WireValue } from '../../../protocol/base/msgpack.ts';
import { asHash, asReplicaId, type Hash, type ReplicaId } from '../../../protocol/base/types.ts';

export const RECORDING_VERSION = 2;

const tag = domainTag('synod-v1:flight');
const HEAD_BYTES = 12;
const TYPE = { head: 1, state: 2, step: 3, threw: 4, end: 5 } as const;
/** A segment is read whole; no recorder writes larger ones. */
export const SEGMENT_BYTES_MAX = 256 << 20;
/** The most steps in a segment, however small they are. A reader needs memory for each. */
export const STEPS_MAX = 1 << 20;
/** The largest initial state of a segment. Writing a larger one would block the loop for longer than a heartbeat. */
export const STATE_BYTES_MAX = 32 << 20;
/** The longest error message. */
const TEXT_MAX = 2_000;
/** Room that every segment keeps for its end. */
export const END_BYTES_MAX = 128;

/** Why steps are missing before a segment. */
export const gaps = [
  'none',
  'start',
  'disk-slow',
  'write-failed',
  'state-too-large',
  'step-too-large',
  'paced',
] as const;
export type RecordingGap = (typeof gaps)[number];

export const endings = ['full', 'stopped', 'disk-slow', 'paced'] as const;
export type Ending = (typeof endings)[number];

export interface SegmentHead {
  /** Segments are numbered consecutively from 1. */
  readonly number: number;
  readonly chainId: Hash;
  readonly replica: ReplicaId;
  readonly member: string;
  /** The version of synod. */
  readonly software: string;
  /** When the process started, in milliseconds since 1970. The same in all its segments. */
  readonly startedAt: number;
  /** Steps that were not recorded between the segment before and this one, and why. */
  readonly gap: RecordingGap;
  readonly missed: number;
  /** The genesis document, byte for byte. */
  readonly genesis: Bytes;
  /**
   * The document of the epoch that the core is in (protocol/epoch/document.ts); null:
   * the first, which is in the genesis document.
   */
  readonly epoch: Bytes | null;
}

export interface SegmentEnd {
  readonly why: Ending;
  readonly steps: number;
  /** SHA-256 of the keyframe after the last step, with which the next segment begins. Null if none was taken. */
  readonly state: Bytes | null;
}

export interface StepRecord {
  /** The digest of the Ready (protocol/recording/recording.ts). Null if the core threw. */
  readonly digest: number | null;
  /** The error that the core threw, or empty. */
  readonly threw: string;
  /** The concatenated parts from encodeStep. */
  readonly inputs: Bytes;
}

// ---- writing --------------------------------------------------------------------------------------------------------

export function encodeHead(head: SegmentHead): Bytes {
  const { chainId, replica, member, software, number, startedAt, gap, missed, genesis, epoch } = head;
  const fields = [number, chainId, replica, member, software, startedAt, gap, missed, genesis, epoch];
  return concat(tag, ...encodeRecord(TYPE.head, [encodeMsgpack([RECORDING_VERSION, ...fields])]));
}

// A record is returned as parts to write in order, so that large data is not copied.

export const encodeState = (keyframe: Bytes): readonly Bytes[] => encodeRecord(TYPE.state, [], [keyframe]);

export function encodeStepRecord(digest: number, [small, ...large]: readonly Bytes[]): readonly Bytes[] {
  return encodeRecord(TYPE.step, [new LayoutWriter(4).u32(digest).done(), small!], large); // never empty
}

/** Bytes of a step's record. */
export const stepRecordBytes = (step: readonly Bytes[]): number => HEAD_BYTES + 1 + 4 + totalLength(step);

export function encodeExceptionRecord(error: unknown, step: readonly Bytes[]): readonly Bytes[] {
  // Replace lone surrogates, which UTF-8 cannot encode.
  const text = String(error)
    .slice(0, TEXT_MAX)
    .replace(/\p{Surrogate}/gu, '?')
    .replace(/^\ufeff/, '');
  return encodeRecord(TYPE.threw, [encodeMsgpack([text, concat(...step)])]);
}

export const encodeEnd = ({ why, steps, state }: SegmentEnd): readonly Bytes[] =>
  encodeRecord(TYPE.end, [encodeMsgpack([why, steps, state])]);

export const totalLength = (parts: readonly Bytes[]): number => parts.reduce((sum, part) => sum + part.length, 0);

/** Copies `small` after the head. So a small step is one part, and the write call gets few buffers. */
function encodeRecord(type: number, small: readonly Bytes[], large: readonly Bytes[] = []): readonly Bytes[] {
  const start = new Uint8Array(HEAD_BYTES + 1 + totalLength(small));
  start[HEAD_BYTES] = type;
  let at = HEAD_BYTES + 1;
  for (const part of small) {
    start.set(part, at);
    at += part.length;
  }

  const crc = large.reduce((sum, part) => crc32(part, sum), crc32(start.subarray(HEAD_BYTES)));
  const head = new DataView(start.buffer);
  head.setUint32(0, start.length - HEAD_BYTES + totalLength(large));
  head.setUint32(4, crc);
  head.setUint32(8, crc32(start.subarray(0, 8)));
  return [start, ...large];
}

// ---- reading --------------------------------------------------------------------------------------------------------

/**
 * How a segment ends: with its end record (`end`), between two records (`cut`), or inside a record (`torn`).
 * A segment is cut if its process was killed or still runs.
 */
export type SegmentStop =
  | { readonly kind: 'end' | 'cut' | 'torn' }
  | { readonly kind: 'damaged'; readonly at: number; readonly problem: string };

export interface SegmentStart {
  readonly head: SegmentHead;
  readonly keyframe: Bytes;
}

export interface Segment extends SegmentStart {
  /** The steps that could be read. */
  readonly steps: readonly StepRecord[];
  readonly end: SegmentEnd | null;
  readonly stop: SegmentStop;
}

export interface SegmentRefusal {
  readonly refused: 'recording-malformed' | 'recording-version' | 'recording-damaged';
  readonly problem: string;
}

/**
 * [FLR-3] Parses untrusted bytes up to the end or the first bad record. Refuses them if the state is incomplete.
 * Never throws.
 */
export function readSegment(bytes: Bytes): Segment | SegmentRefusal {
  const start = readSegmentStart(bytes);
  if ('refused' in start) return start;
  const steps: StepRecord[] = [];
  for (let at = start.next; ;) {
    const entry = readEntryAt(bytes, at, steps.length);
    if ('stop' in entry) return { head: start.head, keyframe: start.keyframe, steps, ...entry };
    steps.push(entry.step);
    at = entry.next;
  }
}

/** The refusal of bytes that end inside the head or the state. */
export const ENDS_EARLY: SegmentRefusal = {
  refused: 'recording-malformed',
  problem: 'it ends before the state that its steps begin from',
};

/** Parses the head and the state. `next` is the offset of the first step. */
export function readSegmentStart(bytes: Bytes): (SegmentStart & { readonly next: number }) | SegmentRefusal {
  if (bytes.length < tag.length || !equalBytes(bytes.subarray(0, tag.length), tag))
    return { refused: 'recording-malformed', problem: 'not a segment of a flight recording' };

  let at = tag.length;
  let stop: SegmentStop | null = null;
  const readNextRecord = (): Bytes | null => {
    const found = readRecordAt(bytes, at);
    if (!(found instanceof Uint8Array)) {
      stop = found;
      return null;
    }
    at += HEAD_BYTES + found.length;
    return found;
  };

  const first = readNextRecord();
  const head = first === null ? null : decodeSegmentHead(first);
  if (head !== null && 'refused' in head) return head;

  const second = head === null ? null : readNextRecord();
  if (head === null || second === null || second[0] !== TYPE.state) return missingStateRefusal(stop);
  if (second.length > 1 + STATE_BYTES_MAX) return { refused: 'recording-malformed', problem: 'its state is too large' };
  return { head, keyframe: second.subarray(1), next: at };
}

export type SegmentEntry = { readonly step: StepRecord; readonly next: number } | Pick<Segment, 'stop' | 'end'>;

/** Returns the step at this offset, or how the segment ends there. */
export function readEntryAt(bytes: Bytes, at: number, stepsBefore: number): SegmentEntry {
  const body = readRecordAt(bytes, at);
  if (!(body instanceof Uint8Array)) return { stop: body, end: null };
  if (stepsBefore === STEPS_MAX && body[0] !== TYPE.end)
    return { stop: { kind: 'damaged', at, problem: 'more steps than a segment holds' }, end: null };

  const next = at + HEAD_BYTES + body.length;
  const step = decodeStepRecord(body);
  if (step !== null) return { step, next };

  const end = decodeSegmentEnd(body);
  if (end !== null && next === bytes.length) return { stop: { kind: 'end' }, end };
  return {
    stop: { kind: 'damaged', at, problem: end === null ? 'a record of no known form' : 'more after its end' },
    end,
  };
}

function missingStateRefusal(stop: SegmentStop | null): SegmentRefusal {
  if (stop?.kind === 'damaged') return { refused: 'recording-damaged', problem: `at byte ${stop.at}: ${stop.problem}` };
  return ENDS_EARLY;
}

/** Returns the body of the record at this offset, or why there is none. */
function readRecordAt(bytes: Bytes, at: number): Bytes | SegmentStop {
  const left = bytes.length - at;
  if (left === 0) return { kind: 'cut' };
  if (left < HEAD_BYTES) return { kind: 'torn' };

  const reader = new LayoutReader(bytes.subarray(at, at + HEAD_BYTES));
  const length = reader.u32();
  const bodyCrc = reader.u32();
  const headCrc = reader.u32();
  if (crc32(bytes.subarray(at, at + 8)) !== headCrc) {
    // After a power loss, unwritten disk blocks read as zeros.
    if (bytes.subarray(at).every((byte) => byte === 0)) return { kind: 'torn' };
    return { kind: 'damaged', at, problem: 'the checksum of a length is wrong' };
  }

  if (length > left - HEAD_BYTES) return { kind: 'torn' };
  const body = bytes.subarray(at + HEAD_BYTES, at + HEAD_BYTES + length);
  if (length === 0 || crc32(body) !== bodyCrc)
    return { kind: 'damaged', at, problem: 'the checksum of a record is wrong' };
  return body;
}

function decodeFields(bytes: Bytes): readonly WireValue[] {
  const decoded = decodeMsgpack(bytes, { bytesMax: bytes.length, depthMax: 1, valuesMax: 16 });
  return 'value' in decoded && Array.isArray(decoded.value) ? decoded.value : [];
}

const isBytes = (value: WireValue | undefined): value is Bytes => value instanceof Uint8Array;
const isNumber = (value: WireValue | undefined): value is number => typeof value === 'number';
const isText = (value: WireValue | undefined): value is string => typeof value === 'string';

function decodeSegmentHead(body: Bytes): SegmentHead | SegmentRefusal {
  const [version, number, chainId, replica, member, software, startedAt, why, missed, genesis, epoch] = decodeFields(
    body.subarray(1),
  );
  if (body[0] !== TYPE.head || !isNumber(version))
    return { refused: 'recording-malformed', problem: 'it does not identify its replica' };
  if (version !== RECORDING_VERSION)
    return {
      refused: 'recording-version',
      problem: `a recording of version ${version}; this program reads version ${RECORDING_VERSION}`,
    };

  const gap = gaps.find((known) => known === why);
  const hasNumbers = isNumber(number) && isNumber(replica) && isNumber(startedAt) && isNumber(missed);
  const hasTexts = isText(member) && isText(software) && gap !== undefined;
  const hasDocuments = isBytes(genesis) && (epoch === null || isBytes(epoch));
  if (!hasNumbers || !hasTexts || !hasDocuments)
    return { refused: 'recording-malformed', problem: 'it does not identify its replica' };
  if (!isBytes(chainId) || chainId.length !== 32)
    return { refused: 'recording-malformed', problem: 'it does not identify its chain' };

  return {
    number,
    chainId: asHash(chainId),
    replica: asReplicaId(replica),
    member,
    software,
    startedAt,
    gap,
    missed,
    genesis,
    epoch,
  };
}

function decodeStepRecord(body: Bytes): StepRecord | null {
  if (body[0] === TYPE.step && body.length >= 5)
    return { digest: new LayoutReader(body.subarray(1, 5)).u32(), threw: '', inputs: body.subarray(5) };
  if (body[0] !== TYPE.threw) return null;
  const [threw, inputs] = decodeFields(body.subarray(1));
  return isText(threw) && isBytes(inputs) ? { digest: null, threw, inputs } : null;
}

function decodeSegmentEnd(body: Bytes): SegmentEnd | null {
  if (body[0] !== TYPE.end) return null;
  const [name, steps, state] = decodeFields(body.subarray(1));
  const why = endings.find((known) => known === name);
  if (why === undefined || !isNumber(steps)) return null;
  return { why, steps, state: isBytes(state) ? state : null };
}
