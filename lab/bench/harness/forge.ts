// Ages a PBFT network without running it: writes blocks into one member's log, and signs them with the network's keys.
// The blocks go through the real chain state and the real log, so every block, certificate and checkpoint is valid.

import { randomBytes } from 'node:crypto';
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { findNetwork } from '../../../cli/shared/network.ts';
import { CLIENT_KEY_FILE, DATA_DIRECTORY, REPLICA_KEY_FILE } from '../../../cli/shared/network-files.ts';
import { type Bytes, concat } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { dataPaths } from '../../../daemon/config.ts';
import { clientSigner } from '../../../keys/client-key.ts';
import { openKeyFile } from '../../../keys/key-file.ts';
import { type SecretKey, signBytes } from '../../../keys/keypair.ts';
import { voteSigningBytes } from '../../../protocol/base/certificate.ts';
import { asHash, asHeight, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { LogRecord } from '../../../protocol/chain/log-records.ts';
import { checkpointContentOf } from '../../../protocol/engine/checkpoints.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import { assertDecoded } from '../../../protocol/engine/recover.ts';
import { checkpointSigningBytes } from '../../../protocol/verify/checkpoint-text.ts';
import { decodeBundle, encodeBundlePayload, encodeCheckpointCertificate } from '../../../protocol/wire/codec.ts';
import { type LogOptions, openLogStore } from '../../../storage/log-store.ts';
import { openStore, type StoreOptions } from '../../../storage/open.ts';
import { SEGMENTS_FOLDER } from '../../../storage/segments/folder.ts';
import {
  decodeFooter,
  decodeHead,
  decodeLengths,
  FOOTER_BYTES,
  TrailerBuilder,
} from '../../../storage/segments/format.ts';
import { fileNameOf, type HeightRange, parseFileNames } from '../../../storage/segments/names.ts';

const WRITE_RECORDS = 64;
const VALID_BLOCKS = 64;

export interface ForgePlan extends Pick<StoreOptions, 'backend'>, Pick<LogOptions, 'segmentBytes' | 'keepsSegments'> {
  /** The number of blocks to add. Each has one transaction. */
  readonly blocks: number;
  readonly transactionBytes: number;
  /** Gets `transactionBytes`. Default: so many random bytes. */
  readonly makeTransaction?: (bytes: number) => Bytes;
  readonly onBlock?: (height: number, bundle: SignedBundle) => void;
}

export const logDirOf = (network: string, member: string): string =>
  dataPaths(join(network, member, DATA_DIRECTORY)).logDir;

const readKey = async (path: string): Promise<SecretKey> =>
  (await openKeyFile(readFileSync(path, 'utf8'), path)).secret;

/** Extends the log of node-0 in a network of four members that has unencrypted keys, and has never run. */
export async function forgeBlocks(network: string, plan: ForgePlan): Promise<void> {
  const { sha256 } = native;
  const { genesis } = findNetwork({ network });
  const { chainId } = genesis;
  const client = clientSigner(await readKey(join(network, CLIENT_KEY_FILE)), chainId);
  const voters = await Promise.all([0, 1, 2].map((id) => readKey(join(network, `node-${id}`, REPLICA_KEY_FILE))));

  const kv = await openStore(logDirOf(network, 'node-0'), plan);
  const { log, recovered } = await openLogStore(kv, { ...plan, sha256, chainId, floor: null, retainBlocks: 'all' });
  const observer = new Observer({ crypto: native, genesis }, recovered);
  const session = observer.height + 1;

  const records: LogRecord[] = [];
  for (let sequence = 1; sequence <= plan.blocks; sequence++) {
    const validUntil = asHeight(observer.height + VALID_BLOCKS);
    const transactions = [(plan.makeTransaction ?? randomBytes)(plan.transactionBytes)];
    const payload = encodeBundlePayload({ client: client.publicKey, session, sequence, validUntil, transactions });
    const signature = client.signBundle(asHash(sha256(payload)));
    const bundle = assertDecoded(
      decodeBundle({ payload, signature }, { sha256, parameters: observer.document.parameters }),
    );

    records.push(...decideBlock(observer, bundle, voters));
    plan.onBlock?.(observer.height, bundle);
    if (records.length >= WRITE_RECORDS) await log.write(records.splice(0));
  }

  await log.write(records);
  await log.seal();
  await log.close();
}

/** Gives these members a copy of the log of node-0. */
export function copyForgedLog(network: string, members: readonly string[]): void {
  for (const member of members) cpSync(logDirOf(network, 'node-0'), logDirOf(network, member), { recursive: true });
}

/**
 * Splits the segments of a closed log into one file for each block. The log then has the files of a far longer history,
 * without their bytes.
 */
export function splitSegments(logDir: string): void {
  const pathOf = (heights: HeightRange) => join(logDir, SEGMENTS_FOLDER, fileNameOf(heights));
  for (const heights of parseFileNames(readdirSync(join(logDir, SEGMENTS_FOLDER)))) {
    const file = readFileSync(pathOf(heights));
    const { chainId, firstHeight } = decodeFooter(file.subarray(-FOOTER_BYTES), file.length)!; // the file is sound
    rmSync(pathOf(heights));

    for (let at = 0, height = firstHeight; height <= heights.to; height++) {
      const { headBytes, bodyBytes } = decodeLengths(file.subarray(at))!;
      const record = file.subarray(at, at + headBytes + bodyBytes);
      const head = record.subarray(0, headBytes);
      const builder = new TrailerBuilder();
      builder.addRecord(head, decodeHead(head)!);
      writeFileSync(pathOf({ from: height, to: height }), concat(record, builder.build(chainId, height).trailer));
      at += record.length;
    }
  }
}

/** Returns the records of the next block, with a stable checkpoint if one is due. */
function decideBlock(observer: Observer, bundle: SignedBundle, voters: readonly SecretKey[]): LogRecord[] {
  const { chainId, epoch } = observer.document;
  const signAll = (bytes: Bytes) =>
    voters.map((key, id) => ({ replica: asReplicaId(id), signature: signBytes(key, bytes) }));

  const draft = { bundles: [bundle], time: asWallTime(Date.now()), proposer: asReplicaId(0) };
  const { block } = observer.chainState.build([], draft)!; // the bundle is valid
  const vote = { phase: 'commit', epoch, view: asView(0), height: block.header.height, hash: block.hash } as const;

  return observer.take(block, { ...vote, signatures: signAll(voteSigningBytes(chainId, vote)) }).map((record) => {
    if (record.type !== 'checkpoint') return record;
    const content = checkpointContentOf(observer.chainState);
    const signatures = signAll(checkpointSigningBytes(chainId, content));
    return { ...record, certificate: encodeCheckpointCertificate({ ...content, signatures }) };
  });
}
