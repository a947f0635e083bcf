// Encodes and decodes the payloads between replicas that hold bundles, blocks or other messages. It also has a fast
// path for votes. All other kinds go to the table in layouts.ts. The fields are those of docs/reference/wire.md,
// "Kinds".
//
// These payloads can be large, so each kind is first scanned against its own limits, and no body is hashed after a bad
// field. A view-change inside another message keeps the bytes that its sender signed, so that its signature can still
// be checked. No signature is checked here.

import type { Bytes } from '../../crypto/bytes.ts';
import { encodeMsgpack, type ScanLimits } from '../base/msgpack.ts';
import { asEpoch, asHash, asHeight, asView } from '../base/types.ts';
import { type Block, blockHash, decodeHeader } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { blockTransactionsMax, type Parameters } from '../chain/genesis.ts';
import { asPlainBytes, copyBytes } from './bytes.ts';
import { CERTIFICATE_VALUES_MAX, certificate, checkpointCertificate, encodeCertificate } from './certificate.ts';
import { Cursor, encodedBinSize, encodedUintSize, Writer } from './cursor.ts';
import {
  blockBytesOnWire,
  decodeBlockParts,
  encodedBodySize,
  readBlockParts,
  readBundleItems,
  writeBlock,
  writeBody,
} from './encode-block.ts';
import { decodeBundle, type WireContext } from './encode-bundle.ts';
import { type Fields, MEMBERS_MAX } from './fields.ts';
import { PAYLOAD_BYTES_MAX } from './frame.ts';
import type { ReplicaKind } from './kinds.ts';
import { decodeFlat, encodeFlat, frameLimits, header, links, names, nonce } from './layouts.ts';
import { BATCH_BUNDLES_MAX, BLOCKS_MAX, NAME_BYTES, NAMES_MAX, VIEW_CHANGE_BYTES_MAX } from './limits.ts';
import { isRefusal, refuse, type WireRefusal } from './refusal.ts';
import type {
  AppendEntries,
  Blocks,
  BundleBatch,
  CertifiedBlock,
  CompactBlock,
  NewView,
  ReplicaMessage,
  SignedMessage,
  StandingMessage,
  ViewChange,
  Vote,
} from './replica-messages.ts';
import {
  bytesField,
  decodeFields,
  epochField,
  listField,
  nullable,
  replica,
  Tuple,
  uintField,
  viewField,
} from './table.ts';

/** A view-change inside another message, as it was signed. It is opened once the outer message is well formed. */
type SignedPayload = Omit<SignedMessage<ViewChange>, 'message'>;

const signedPayload = new Tuple<SignedPayload>({
  sender: replica,
  payload: bytesField(1, VIEW_CHANGE_BYTES_MAX),
  signature: bytesField(64),
});
const newView = new Tuple<Omit<NewView, 'viewChanges'> & { readonly viewChanges: readonly SignedPayload[] }>({
  epoch: epochField(),
  view: viewField(1),
  viewChanges: listField(signedPayload, { min: 1, max: MEMBERS_MAX }),
});
const standing = new Tuple<Omit<StandingMessage, 'asked'> & { readonly asked: SignedPayload | null }>({
  epoch: epochField(),
  nonce,
  commit: nullable(certificate),
  prepared: nullable(certificate),
  stable: nullable(checkpointCertificate),
  asked: nullable(signedPayload),
});
const batchHead = new Tuple<Omit<BundleBatch, 'bundles'>>({
  epoch: epochField(),
  number: uintField(),
  flight: uintField(),
});
const compactBlock = new Tuple<Pick<CompactBlock, 'view' | 'headerBytes' | 'batches' | 'picks'>>({
  view: viewField(),
  headerBytes: header,
  batches: names,
  picks: listField(uintField(NAMES_MAX * BATCH_BUNDLES_MAX), { max: NAMES_MAX }),
});
const blocksTail = nullable(new Tuple<NonNullable<Blocks['tail']>>({ links, certificate }));

export function encodeReplicaPayload(message: ReplicaMessage): Bytes {
  switch (message.kind) {
    case 'prepare':
    case 'commit': {
      const { epoch, view, height, hash } = message;
      const size = 1 + encodedUintSize(epoch) + encodedUintSize(view) + encodedUintSize(height) + encodedBinSize(32);
      return new Writer(size).array(4).uint(epoch).uint(view).uint(height).bin(hash).done();
    }
    case 'compact-block':
      return encodeMsgpack(compactBlock.write(message));
    case 'batch': {
      const head = encodeMsgpack(batchHead.write(message));
      const writer = new Writer(1 + head.length + encodedBodySize(message.bundles)).array(2).raw(head);
      return writeBody(writer, message.bundles).done();
    }
    case 'blocks':
      return encodeBlocks(message);
    case 'block-data':
      return writeBlock(new Writer(blockBytesOnWire(message.block)), message.block).done();
    case 'pre-prepare':
      return encodeProposal(message.view, message.block);
    case 'accept':
    case 'fast-accept':
      return encodeProposal(message.ballot, message.value);
    case 'append-entries':
      return encodeAppend(message);
    case 'new-view':
      return encodeMsgpack(newView.write(message));
    case 'standing':
      return encodeMsgpack(standing.write(message));
    default:
      return encodeFlat(message);
  }
}

function encodeProposal(view: number, block: Block): Bytes {
  return writeBlock(new Writer(1 + encodedUintSize(view) + blockBytesOnWire(block)).array(2).uint(view), block).done();
}

function encodeAppend({ epoch, term, prev, prevTerm, decided, entry }: AppendEntries): Bytes {
  if (entry === null) return encodeMsgpack([epoch, term, prev, prevTerm, decided, null]);

  const counts = [epoch, term, prev, prevTerm, decided];
  const size = counts.reduce((sum: number, count) => sum + encodedUintSize(count), 2 + encodedUintSize(entry.term));
  const writer = new Writer(size + blockBytesOnWire(entry.value)).array(6);
  for (const count of counts) writer.uint(count);
  return writeBlock(writer.array(2).uint(entry.term), entry.value).done();
}

/**
 * Returns the bytes that one block adds to a `blocks` payload.
 * Used to stay within PAYLOAD_BYTES_MAX, with room for the list header.
 */
export function certifiedBlockBytes({ block, certificate }: CertifiedBlock): number {
  return 1 + blockBytesOnWire(block) + (certificate === null ? 1 : encodeCertificate(certificate).length);
}

function encodeBlocks({ blocks, tail }: Blocks): Bytes {
  const nil = encodeMsgpack(null);
  const certificates = blocks.map(({ certificate }) => (certificate === null ? nil : encodeCertificate(certificate)));
  const end = encodeMsgpack(blocksTail.write(tail));

  let size = 1 + (blocks.length < 0x10 ? 1 : 3) + end.length;
  for (const [index, { block }] of blocks.entries()) size += 1 + blockBytesOnWire(block) + certificates[index]!.length;

  const writer = new Writer(size).array(2).array(blocks.length);
  for (const [index, { block }] of blocks.entries()) writeBlock(writer.array(2), block).raw(certificates[index]!);
  return writer.raw(end).done();
}

/** Returns the scan limits of a message with one block. The other arguments give what the message adds to its body. */
function blockLimits(parameters: Parameters, bytes: number, depthMax: number, values: number): ScanLimits {
  const { blockBundlesMax, blockBytesMax } = parameters;
  // A bundle is three values: the pair, the payload and the signature.
  return {
    bytesMax: blockBytesMax + blockBundlesMax * 72 + 5 + bytes,
    depthMax,
    valuesMax: 1 + 3 * blockBundlesMax + values,
  };
}

const batchLimits = { bytesMax: PAYLOAD_BYTES_MAX, depthMax: 3, valuesMax: 6 + 3 * BATCH_BUNDLES_MAX };
const compactBlockLimits = { bytesMax: 320 + (NAME_BYTES + 5) * NAMES_MAX, depthMax: 2, valuesMax: 5 + NAMES_MAX };
const newViewLimits = { bytesMax: PAYLOAD_BYTES_MAX, depthMax: 3, valuesMax: 4 + 4 * MEMBERS_MAX };
const standingLimits = { bytesMax: 2 * VIEW_CHANGE_BYTES_MAX, depthMax: 4, valuesMax: 8 + 3 * CERTIFICATE_VALUES_MAX };

/**
 * [WIRE-12] Requires exactly the fields of the kind, each within its bounds. A body after a bad field is not decoded.
 */
export function decodeReplicaPayload(
  kind: ReplicaKind,
  payload: Bytes,
  context: WireContext,
): ReplicaMessage | WireRefusal {
  const { parameters } = context;
  switch (kind) {
    case 'prepare':
    case 'commit':
      return tryDecodeVoteFast(kind, payload) ?? decodeFlat(kind, payload);
    case 'batch':
      return decodeFields(kind, payload, batchLimits, 2, (f) => readBatch(f, context));
    case 'compact-block':
      return decodeFields(kind, payload, compactBlockLimits, 4, (f) => readCompactBlock(f, context));
    case 'blocks':
      return decodeFields(kind, payload, frameLimits, 2, (f) => readBlocks(f, context));
    case 'block-data':
      return decodeFields(kind, payload, blockLimits(parameters, 270, 3, 2), 2, (f) => {
        const block = readBlock(f, kind, context);
        return isRefusal(block) ? block : { kind, block };
      });
    case 'pre-prepare':
      return decodeFields(kind, payload, blockLimits(parameters, 280, 4, 4), 2, (f) => {
        const view = f.view('view');
        const block = readBlock(f.tuple('block', 2), kind, context);
        return isRefusal(block) ? block : { kind, epoch: block.header.epoch, view, block };
      });
    case 'accept':
    case 'fast-accept':
      return decodeFields(kind, payload, blockLimits(parameters, 280, 4, 4), 2, (f) => {
        const ballot = f.view('ballot', 1);
        const value = readBlock(f.tuple('value', 2), kind, context);
        if (isRefusal(value)) return value;
        const accept = { epoch: value.header.epoch, ballot, value };
        return kind === 'accept' ? { kind, ...accept } : { kind, ...accept };
      });
    case 'append-entries':
      return decodeFields(kind, payload, blockLimits(parameters, 320, 5, 10), 6, (f) => readAppend(f, context));
    case 'new-view':
      return decodeNewView(payload);
    case 'standing':
      return decodeStanding(payload);
    default:
      return decodeFlat(kind, payload);
  }
}

/**
 * The fast path for votes, the most frequent messages.
 * Returns undefined on any error, which the general decoder then identifies.
 */
function tryDecodeVoteFast(kind: Vote['kind'], payload: Bytes): Vote | undefined {
  const cursor = new Cursor(asPlainBytes(payload));
  const fields = cursor.readArrayLength();
  const epoch = asEpoch(cursor.readUint());
  const view = asView(cursor.readUint());
  const height = asHeight(cursor.readUint());
  const hash = cursor.readBytes();

  if (fields !== 4 || height < 1 || hash?.length !== 32 || !cursor.isFullyRead()) return undefined;
  return { kind, epoch, view, height, hash: asHash(copyBytes(hash)) };
}

/**
 * [REQ-1] Stops decoding as soon as there are too many transactions.
 * A member could send 300,000 one-byte transactions in a frame.
 */
function readBatch(f: Fields, context: WireContext): BundleBatch | WireRefusal {
  const kind = 'batch';
  const head = batchHead.read(f, 'head');
  const items = readBundleItems(f, BATCH_BUNDLES_MAX);

  const bundles: SignedBundle[] = [];
  let transactions = 0;
  for (const item of f.problem.first === undefined ? items : []) {
    const bundle = decodeBundle(item, context);
    if (isRefusal(bundle)) return { ...bundle, kind, field: `bundles.${bundle.field}` };
    bundles.push(bundle);
    transactions += bundle.transactions.length;
    if (transactions > blockTransactionsMax(context.parameters))
      return refuse('field-out-of-range', kind, 'bundles.transactions');
  }
  return { ...head, kind, bundles };
}

function readCompactBlock(f: Fields, context: WireContext): CompactBlock | WireRefusal {
  const fields = compactBlock.readInline(f);
  const header = decodeHeader(fields.headerBytes);
  if (header === undefined) return refuse('payload-malformed', 'compact-block', 'headerBytes');
  if (header.bundleCount !== fields.picks.length || fields.batches.length > fields.picks.length)
    return refuse('block-body-mismatch', 'compact-block', 'bundleCount');

  return {
    ...fields,
    kind: 'compact-block',
    epoch: header.epoch,
    header,
    hash: blockHash(context.sha256, fields.headerBytes),
  };
}

function readBlocks(f: Fields, context: WireContext): ReplicaMessage | WireRefusal {
  const parts = f.tuples('blocks', { max: BLOCKS_MAX }, 2, (item) => ({
    ...readBlockParts(item.tuple('block', 2), context.parameters.blockBundlesMax),
    certificate: item.nullable(() => certificate.read(item, 'certificate')),
  }));
  const tail = blocksTail.read(f, 'tail', null);
  if (f.problem.first !== undefined) return { kind: 'blocks', blocks: [], tail: null };

  const blocks: CertifiedBlock[] = [];
  for (const { header, bundles, certificate } of parts) {
    const block = decodeBlockParts(header, bundles, context, 'blocks');
    if (isRefusal(block)) return block;
    blocks.push({ block, certificate });
  }
  return { kind: 'blocks', blocks, tail };
}

function readBlock(f: Fields, kind: ReplicaKind, context: WireContext) {
  const { header, bundles } = readBlockParts(f, context.parameters.blockBundlesMax);
  if (f.problem.first !== undefined) return refuse(f.problem.first.code, kind, f.problem.first.field);
  return decodeBlockParts(header, bundles, context, kind);
}

function readAppend(f: Fields, context: WireContext): AppendEntries | WireRefusal {
  const head = {
    kind: 'append-entries',
    epoch: f.epoch('epoch'),
    term: f.view('term', 1),
    prev: f.height('prev'),
    prevTerm: f.view('prevTerm'),
    decided: f.height('decided'),
  } as const;

  const entry = f.optional('entry', 2, (item) => ({
    term: item.view('term', 1),
    value: readBlock(item.tuple('value', 2), head.kind, context),
  }));
  if (entry === null) return { ...head, entry };
  return isRefusal(entry.value) ? entry.value : { ...head, entry: { term: entry.term, value: entry.value } };
}

function decodeNewView(payload: Bytes): NewView | WireRefusal {
  const message = newView.decode('new-view', payload, newViewLimits, { kind: 'new-view' });
  if (isRefusal(message)) return message;

  const viewChanges: SignedMessage<ViewChange>[] = [];
  for (const item of message.viewChanges) {
    const viewChange = decodeNestedViewChange(item, 'new-view', 'viewChanges');
    if (isRefusal(viewChange)) return viewChange;
    viewChanges.push(viewChange);
  }
  return { ...message, viewChanges };
}

function decodeStanding(payload: Bytes): StandingMessage | WireRefusal {
  const message = standing.decode('standing', payload, standingLimits, { kind: 'standing' });
  if (isRefusal(message)) return message;
  const asked = message.asked && decodeNestedViewChange(message.asked, 'standing', 'asked');
  return asked !== null && isRefusal(asked) ? asked : { ...message, asked };
}

function decodeNestedViewChange(
  item: SignedPayload,
  kind: ReplicaKind,
  field: string,
): SignedMessage<ViewChange> | WireRefusal {
  const message = decodeFlat('view-change', item.payload);
  return isRefusal(message) ? { ...message, kind, field: `${field}.${message.field}` } : { ...item, message };
}
