// The checks at the end of `synod demo` (run.ts). Each returns a line for the user, and whether it has passed.
//
// A check examines what came out of the system: receipts, the follower's stream, the replicas' HTTP answers and their
// logs. It computes hashes itself, and does not believe a hash that a replica reports. The check of a receipt also
// tries a forged copy, to show that the verifier can fail.

import { execFile } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import type { Receipt } from '../../../client/index.ts';
import { fetchBounded } from '../../../client/net/fetch-bounded.ts';
import { type Bytes, fromHex, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { formatView, type Vocabulary } from '../../../daemon/inspect/why/vocabulary.ts';
import { NO_DEBUGGER } from '../../../daemon/process/debugger.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { blockHash } from '../../../protocol/chain/block.ts';
import { parseJsonText } from '../../shared/input-files.ts';
import type { KnownReplica } from '../../shared/network.ts';
import { GENESIS_FILE } from '../../shared/network-files.ts';
import { createFile } from '../../shared/output-files.ts';
import { type BitcoinBlock, bitcoinMerkleRoot, toReversedHex } from './bitcoin.ts';
import { formatThousands } from './figures.ts';
import type { Committed, Crash, Follower } from './ordering.ts';
import { AUDITOR_FOLDER, type Stage } from './stage.ts';

export interface Check {
  readonly name: string;
  readonly passed: boolean;
  readonly detail: string;
}

const program = modulePath('cli/main.ts');
const httpMsMax = 10_000;
const verifyMsMax = 30_000;
const headersPerRequest = 256;
/** The time allowed for all replicas to reach the highest one. */
const catchUpMsMax = 10_000;

export function checkReceipts(receipts: readonly Committed[], bundles: readonly (readonly Bytes[])[]): Check {
  const total = bundles.reduce((sum, bundle) => sum + bundle.length, 0);
  let proved = 0;
  let inOrder = true;
  let before = { height: 0, end: 0 };
  for (const { receipt } of receipts) {
    const { height, firstIndex, transactionCount } = receipt;
    const precedesPrevious = height < before.height || (height === before.height && firstIndex < before.end);
    if (precedesPrevious) inOrder = false;
    before = { height, end: firstIndex + transactionCount };
    proved += transactionCount;
  }

  return {
    name: 'every transaction is committed, in the order submitted',
    passed: proved === total && receipts.length === bundles.length && inOrder,
    detail: `${formatThousands(proved)} of ${formatThousands(total)} have a receipt, their positions ${inOrder ? 'rise' : 'DO NOT RISE'}`,
  };
}

export function checkMerkleRoot({ transactions }: Follower, block: BitcoinBlock): Check {
  const root = toReversedHex(bitcoinMerkleRoot(native.sha256, transactions));
  const wanted = toReversedHex(block.merkleRoot);
  return {
    name: "the follower's stream hashes to the Merkle root of the Bitcoin block",
    passed: root === wanted && transactions.length === block.transactions.length,
    detail: `${formatThousands(transactions.length)} transactions, ${root}${root === wanted ? '' : ` INSTEAD OF ${wanted}`}`,
  };
}

export function checkViewChange({ replica, oldView, viewChange }: Crash, vocabulary: Vocabulary): Check {
  const before = formatView(oldView, vocabulary);
  return {
    name: `the network went on under another ${vocabulary.leader}`,
    passed: viewChange !== null && viewChange.view > oldView && viewChange.primary !== replica,
    detail:
      viewChange === null
        ? `no replica left ${before}`
        : `${before} under ${replica}, then ${formatView(viewChange.view, vocabulary)} under ${viewChange.primary}`,
  };
}

/** For protocols without a leader, which have no view change. */
export function checkProgressDuringCrash(
  { replica, killedAt, restartedAt }: Crash,
  receipts: readonly Committed[],
): Check {
  const without = receipts.filter(({ sentAt, committedAt }) => sentAt > killedAt && committedAt < restartedAt).length;
  return {
    name: 'the network went on without the killed replica',
    passed: without > 0,
    detail: `${without} bundles sent and committed while ${replica} was down`,
  };
}

export function checkCatchUp({ replica, behind, caughtUpAt, restartedAt }: Crash): Check {
  return {
    name: 'the killed replica caught up by itself',
    passed: caughtUpAt !== null,
    detail:
      caughtUpAt === null
        ? `${replica} DID NOT`
        : `${replica}, ${behind} blocks behind when started, ${Math.round(caughtUpAt - restartedAt)} ms later at the others' height`,
  };
}

/** Checks that all replicas hold the same chain. Fetches the headers from each HTTP API, and hashes them here. */
export async function checkChains({ storingReplicas }: Stage): Promise<Check> {
  const seen = await Promise.all(storingReplicas.map(({ http }) => fetchBlockHashes(http)));
  // A replica may be a block ahead when it is asked, especially in basic-paxos. So wait for the others to catch up.
  const height = Math.max(...seen.map((chain) => chain.length));
  const chains = await Promise.all(storingReplicas.map(({ http }, i) => waitForBlockHashes(http, height, seen[i]!)));

  const lengths = chains.map((chain) => chain.length);
  const [first = []] = chains;
  const differing = first.findIndex((hash, index) => chains.some((chain) => chain[index] !== hash));
  const passed = first.length > 0 && differing === -1 && lengths.every((length) => length === first.length);
  return {
    name: `all ${chains.length} replicas hold the same chain`,
    passed,
    detail: passed
      ? `${first.length} blocks each, head ${first.at(-1)}`
      : `heights ${lengths.join(', ')}${differing === -1 ? '' : `, DIFFERENT AT HEIGHT ${differing + 1}`}`,
  };
}

async function waitForBlockHashes(http: KnownReplica['http'], height: number, seen: string[]): Promise<string[]> {
  const deadline = performance.now() + catchUpMsMax;
  let hashes = seen;
  while (hashes.length < height && performance.now() < deadline) {
    await sleep(50);
    hashes = await fetchBlockHashes(http);
  }
  return hashes.slice(0, height);
}

/** Far more than one page of headers. */
const headersBytesMax = 64 << 20;
const headersSchema = z.object({ blocks: z.array(z.object({ headerBytes: z.string() })) });

async function fetchBlockHashes(http: KnownReplica['http']): Promise<string[]> {
  const hashes: string[] = [];
  for (;;) {
    const url = `${http}/v1/blocks?from=${hashes.length + 1}&limit=${headersPerRequest}`;
    const { body } = await fetchBounded(url, { signal: AbortSignal.timeout(httpMsMax) }, headersBytesMax);
    const { blocks } = headersSchema.parse(parseJsonText(Buffer.from(body ?? []).toString(), url));
    for (const { headerBytes } of blocks) {
      const bytes = fromHex(headerBytes);
      hashes.push(bytes === undefined ? 'malformed' : toHex(blockHash(native.sha256, bytes)));
    }
    if (blocks.length === 0) return hashes;
  }
}

const verifiedSchema = z.object({
  valid: z.literal(true),
  height: z.int(),
  transactionSha256: z.string(),
  signers: z.array(z.string()),
});

/**
 * Checks that `synod verify`, in a directory with only the genesis document, accepts a receipt and refuses a forged
 * one.
 */
export async function checkReceiptOffline(proof: Receipt, stage: Stage): Promise<readonly Check[]> {
  const { transaction } = proof;
  const receipt = proof.toJSON();

  const directory = join(stage.directory, AUDITOR_FOLDER);
  mkdirSync(directory);
  createFile(join(directory, GENESIS_FILE), stage.network.document);
  const file = join(directory, 'transaction.receipt');
  createFile(file, `${JSON.stringify(receipt, null, 2)}\n`);

  const good = await runVerify(file, directory);
  const verified = verifiedSchema.safeParse(good.json);
  const sha256 = toHex(native.sha256(transaction));
  const passed = good.code === 0 && verified.success && verified.data.transactionSha256 === sha256;

  const forged = join(directory, 'forged.receipt');
  createFile(forged, `${JSON.stringify({ ...receipt, transaction: flipBitAsBase64(transaction) })}\n`);
  const bad = await runVerify(forged, directory);

  return [
    {
      name: 'a receipt verifies in a process that knows only the genesis document',
      passed,
      detail: passed
        ? `transaction ${sha256.slice(0, 16)}... in block ${verified.data.height}, signed by ${verified.data.signers.join(', ')}`
        : `synod verify: exit code ${good.code} ${good.stderr.trim()}`,
    },
    {
      name: 'the same receipt with one bit of the transaction changed is rejected',
      passed: bad.code === 3,
      detail: bad.stderr.split('\n')[0] ?? '',
    },
  ];
}

function flipBitAsBase64(transaction: Bytes): string {
  const copy = Buffer.from(transaction);
  copy[0] = (copy[0] ?? 0) ^ 1;
  return copy.toString('base64');
}

function runVerify(file: string, directory: string) {
  return new Promise<{ readonly code: number; readonly json: unknown; readonly stderr: string }>((resolve) => {
    const args = [program, 'verify', file, '--network', directory, '--json'];
    const options = { cwd: directory, timeout: verifyMsMax };
    execFile(process.execPath, [NO_DEBUGGER, ...args], options, (error, stdout, stderr) => {
      // A process that was killed, or could not start, has no exit code.
      const failure = typeof error?.code === 'number' ? error.code : 1;
      const code = error === null ? 0 : failure;
      resolve({ code, json: code === 0 ? parseJsonText(stdout, 'the output of synod verify') : null, stderr });
    });
  });
}
