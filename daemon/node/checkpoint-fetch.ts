// Fetches a certified checkpoint and its chain state (state transfer), for an observer that cannot catch up from
// blocks. No source needs trust: the certificate proves the state's digest, and each chunk has a Merkle proof.
//
// Each verified answer becomes a file in a folder for its checkpoint. So the work outlasts a connection, a source and
// a restart. The files are not synced, because they are verified again when they are read.
//
// A source is first asked to continue the unfinished checkpoints, and then for its newest one. A source that calls a
// checkpoint gone deletes nothing here. On a busy chain, only the source that is being read keeps a state (LOG-20).
// Therefore the turns double, until one is long enough for a whole state.

import { writeFileSync } from 'node:fs';
import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Received } from '../../client/net/conversation.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { leafHash, verifyInclusion } from '../../crypto/merkle.ts';
import { native } from '../../crypto/native.ts';
import type { Height } from '../../protocol/base/types.ts';
import { storedParameters } from '../../protocol/chain/genesis.ts';
import { STATE_CHUNKS } from '../../protocol/engine/chain-state.ts';
import type { FetchedState } from '../../protocol/engine/observer.ts';
import { type EpochChain, verifyCheckpointProof } from '../../protocol/verify/verify.ts';
import type { CheckpointHere, StateHere } from '../../protocol/wire/client-messages.ts';
import { decodePayload, encodePayload, isRefusal } from '../../protocol/wire/codec.ts';
import type { NodeConnection } from '../remote/node-connection.ts';
import type { RemoteNodes } from '../remote/remote-nodes.ts';
import { SourceFault, type SourceTurn, type TransferOptions } from '../remote/transfer.ts';

/** [PBFT-CU-8] The chunks that are requested at once. Between `min` and `max`, they have about `bytes` together. */
const IN_FLIGHT = { min: 4, max: 32, bytes: 1 << 20 };
const { sha256 } = native;

type Proof = NonNullable<CheckpointHere['proof']>;

export interface CheckpointRequest extends Pick<TransferOptions, 'logger' | 'turnMs' | 'answerMs' | 'signal'> {
  readonly nodes: RemoteNodes;
  /** The checkpoint must be above this height. */
  readonly above: Height;
  /** Holds the unfinished checkpoints. The caller deletes it when the log no longer needs one. */
  readonly folder: string;
}

/** [EPO-20] [WIRE-36] Returns the state of a stable checkpoint. Null if a round over all nodes has brought nothing. */
export async function fetchCheckpoint(request: CheckpointRequest): Promise<FetchedState | null> {
  const { nodes, above } = request;
  // [REC-49] The checkpoint could be of the history that an accepted recovery has ended.
  if (nodes.epochs.missingRecoveries.length > 0) return null;

  let download: CheckpointDownload | undefined;
  const progress = () => ({
    height: download?.proof.checkpoint.height,
    chunks: download?.chunks.size,
    of: STATE_CHUNKS,
  });
  const transfer = nodes.createTransfer({ ...request, what: 'a checkpoint', progress });

  const attempt = async (turn: SourceTurn) => {
    for await (const proof of candidateCheckpoints(request, turn.connection)) {
      download = await CheckpointDownload.open(request.folder, proof);
      if (!(await download.fetchMissingChunks(turn))) continue;
      // The end of this epoch may have become known during the download [EPO-30].
      return download.chunks.size === STATE_CHUNKS && checkCheckpointProof(proof, nodes.epochs, above) === null;
    }
    throw new SourceFault('state-gone');
  };

  for (let began = performance.now(); !(await transfer.tryEachSource(attempt)); began = performance.now()) {
    if (transfer.futileRounds > 0) return null;
    if (performance.now() - began > transfer.turnMs) transfer.turnMs *= 2;
  }

  const { proof, chunks } = download!; // an attempt has succeeded
  return { certificate: proof.checkpoint, headerBytes: proof.headerBytes, chunks };
}

/** Returns the verified proof of the node's newest stable checkpoint. Rejects with a code if there is none above. */
export async function fetchCheckpointProof(connection: NodeConnection, above: Height): Promise<Proof> {
  const answer = await connection.query({ kind: 'query-checkpoint' }, 'checkpoint-here');
  const proof = answer?.message.proof;
  if (!proof) throw new SourceFault(answer === null ? connection.code : 'checkpoint-none');

  const problem = checkCheckpointProof(proof, connection.request.epochs, above);
  if (problem !== null) throw new SourceFault(problem);
  return proof;
}

function checkCheckpointProof(proof: Proof, epochs: EpochChain, above: Height): string | null {
  if (proof.checkpoint.height <= above) return 'checkpoint-below';

  const signers = epochs.signersOf(proof.checkpoint.epoch);
  const document = epochs.at(proof.checkpoint.epoch);
  if (signers === undefined || document === undefined) return 'certificate-epoch';
  const context = { ...signers, parameters: document.parameters, document };
  return verifyCheckpointProof({ kind: 'checkpoint-proof', ...proof }, context)?.refused ?? null;
}

/** Yields the unfinished checkpoints, oldest first, and then the node's own. Keeps as many as there are nodes. */
async function* candidateCheckpoints(
  { nodes, folder, above }: CheckpointRequest,
  connection: NodeConnection,
): AsyncGenerator<Proof> {
  const names = (await readdir(folder).catch(() => [])).sort((a, b) => Number(a) - Number(b));
  for (const [index, name] of names.entries()) {
    const proof = (await readSavedAnswer<CheckpointHere>('checkpoint-here', join(folder, name, 'proof')))?.proof;
    const isKept = names.length - index <= nodes.all.length;
    if (isKept && proof && checkCheckpointProof(proof, nodes.epochs, above) === null) yield proof;
    else await rm(join(folder, name), { recursive: true, force: true });
  }

  yield await fetchCheckpointProof(connection, above);
}

/** Returns null if the file is missing or malformed. */
async function readSavedAnswer<Answer extends CheckpointHere | StateHere>(kind: Answer['kind'], path: string) {
  const bytes = await readFile(path).catch(() => null);
  const message = bytes && decodePayload(kind, bytes, { sha256, parameters: storedParameters });
  return message === null || isRefusal(message) ? null : (message as Answer);
}

/** The verified chunks of one checkpoint. */
class CheckpointDownload {
  readonly proof: Proof;
  readonly chunks = new Map<number, Bytes>();
  readonly #folder: string;

  private constructor(folder: string, proof: Proof) {
    this.#folder = folder;
    this.proof = proof;
  }

  static async open(parent: string, proof: Proof): Promise<CheckpointDownload> {
    const folder = join(parent, String(proof.checkpoint.height));
    const download = new CheckpointDownload(folder, proof);
    await mkdir(folder, { recursive: true, mode: 0o700 });
    await writeFile(join(folder, 'proof'), encodePayload({ kind: 'checkpoint-here', proof }));

    for (const name of await readdir(folder)) {
      const answer = await readSavedAnswer<StateHere>('state-here', join(folder, name));
      if (answer !== null) download.#tryAddChunk(answer);
    }
    return download;
  }

  /** Takes missing chunks until the turn is over. Returns false if the node no longer has this state. */
  async fetchMissingChunks({ connection, isTurnOver, recordProgress }: SourceTurn): Promise<boolean> {
    const { height } = this.proof.checkpoint;
    const missing = [...Array(STATE_CHUNKS).keys()].filter((chunk) => !this.chunks.has(chunk));
    const requests: Promise<Received<'state-here'> | null>[] = [];
    let largest = 0;

    for (const [taken, wanted] of missing.entries()) {
      // Only the chunks after the first have similar sizes.
      const fit = taken < 2 ? 0 : Math.min(IN_FLIGHT.max, IN_FLIGHT.bytes / largest);
      for (const chunk of missing.slice(requests.length, taken + Math.max(IN_FLIGHT.min, fit)))
        requests.push(connection.query({ kind: 'query-state', height, chunk }, 'state-here'));

      const answer = await requests[taken];
      if (!answer) throw new SourceFault(connection.code);
      const { message, frame } = answer;
      if (message.height !== height || message.chunk !== wanted) throw new SourceFault('state-unasked');
      if (message.found === null) return false;
      if (!this.#tryAddChunk(message)) throw new SourceFault('state-chunk-proof');

      // Most chunks are tiny, and a busy event loop would take longer than the write.
      writeFileSync(join(this.#folder, String(wanted)), frame.payload);
      largest = Math.max(largest, message.found.bytes.length);
      recordProgress(1);

      // The answers that came before the end of a connection still count.
      if (connection.isOpen && isTurnOver()) break;
    }
    return true;
  }

  /** Returns false if the chunk does not lead to the certified digest. */
  #tryAddChunk({ chunk, found }: StateHere): boolean {
    if (found === null) return false;
    const root = this.proof.checkpoint.stateDigest;
    const leaf = leafHash(sha256, found.bytes);
    const isProved = verifyInclusion({ sha256, leaf, index: chunk, size: STATE_CHUNKS, proof: found.proof, root });
    if (isProved) this.chunks.set(chunk, found.bytes);
    return isProved;
  }
}
