// State transfer (PBFT-CU-3): a core fetches a checkpoint from its peers, chunk by chunk (protocol/engine/catch-up.ts),
// and a replica serves one from its log (daemon/loop/fetch-server.ts). catch-up.test.ts has the fetching of blocks.
// Suite: long.

import t from 'tap';
import { type Bytes, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { inclusionProof, leafHash, verifyInclusion } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import { FetchServer } from '../../../daemon/loop/fetch-server.ts';
import { asHeight, asReplicaId } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { LogRecord } from '../../../protocol/chain/log-records.ts';
import { ChainState, type Extension, STATE_CHUNKS } from '../../../protocol/engine/chain-state.ts';
import {
  encodeBody,
  encodeCertificate,
  encodeCheckpointCertificate,
  encodeCheckpointContent,
  PAYLOAD_BYTES_MAX,
} from '../../../protocol/wire/codec.ts';
import type {
  CheckpointContent,
  CheckpointProof,
  FetchBlocks,
  StateChunk,
  Status,
} from '../../../protocol/wire/replica-messages.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import {
  altered,
  codes,
  epoch,
  heard,
  history,
  type Out,
  Solo,
  type Step,
  sentKinds,
  signatureOf,
  small,
  T,
  text,
} from '../../support/core/solo.ts';
import { MemoryDisk } from '../../support/memory-disk.ts';

t.setTimeout(0);

/** The state at a checkpoint, as a peer serves it. */
class Snapshot {
  readonly content: CheckpointContent;
  readonly block: Block;
  /** The chunks that this checkpoint changed. */
  readonly changed: readonly { readonly chunk: number; readonly bytes: Bytes }[];
  readonly #chunks: ReadonlyMap<number, Bytes>;
  readonly #leaves: readonly Bytes[];

  constructor(source: ChainState, block: Block, before: Snapshot | undefined) {
    const { stateDigest, logRoot, changed } = source.checkpoint();
    const { height } = block.header;
    this.block = block;
    this.content = { epoch, height, hash: block.hash, logRoot, memberSetHash: source.memberSetHash, stateDigest };
    this.changed = changed;
    this.#chunks = new Map([
      ...(before === undefined ? [] : before.#chunks),
      ...changed.map(({ chunk, bytes }) => [chunk, Uint8Array.from(bytes)] as const),
    ]);
    this.#leaves = Array.from({ length: STATE_CHUNKS }, (_, chunk) => leafHash(native.sha256, this.bytesOf(chunk)));
  }

  bytesOf(chunk: number): Bytes {
    return this.#chunks.get(chunk) ?? new Uint8Array(0);
  }

  answer(chunk: number, bytes = this.bytesOf(chunk)): StateChunk {
    const proof = inclusionProof(native.sha256, this.#leaves, chunk);
    return { kind: 'state-chunk', height: this.content.height, chunk, bytes, proof };
  }

  proof(): CheckpointProof {
    const signatures = [0, 1, 2, 3, 4].map((id) => ({ replica: asReplicaId(id), signature: signatureOf(id) }));
    return {
      kind: 'checkpoint-proof',
      checkpoint: { ...this.content, signatures },
      headerBytes: this.block.headerBytes,
    };
  }
}

/** The checkpoints of the others' first blocks, by rising height. */
function snapshotsOf(solo: Solo, blocks: readonly Block[]): Snapshot[] {
  const source = new ChainState({ crypto: native, genesis: solo.genesis });
  const snapshots: Snapshot[] = [];
  for (const block of blocks) {
    source.apply(source.extend([], block) as Extension);
    if (block.header.height % small.checkpointInterval === 0)
      snapshots.push(new Snapshot(source, block, snapshots.at(-1)));
  }
  return snapshots;
}

interface Fetch {
  readonly to: number;
  readonly chunk: number;
}
const fetchesOf = (out: Out): Fetch[] =>
  sentKinds(out, 'fetch-state').map(({ to, message }) => ({
    to: Number(to),
    chunk: (message as { chunk: number }).chunk,
  }));

t.test('PBFT-CU-3, A16: a checkpoint, chunk by chunk, past peers that withhold or lie', async (t) => {
  const solo = new Solo({ n: 7, self: 6, parameters: small }).connect();
  const snapshot = snapshotsOf(solo, history(solo, 8)).at(-1)!;
  const ahead = { height: asHeight(8), stable: asHeight(8), lowest: asHeight(9) };
  let out = solo.wait(T, { ahead });
  t.equal(sentKinds(out, 'fetch-blocks').length, 0, 'nobody serves what comes next');
  const asked = Number(solo.asked.get('fetch-checkpoint'));
  const { headerBytes } = altered(snapshot.block, { proposer: asReplicaId(1) });
  t.strictSame(
    codes(solo.hear(asked, { ...snapshot.proof(), headerBytes })),
    ['checkpoint-header-mismatch'],
    'the header is the one that is signed',
  );
  solo.wait(100, { ahead });
  const next = Number(solo.asked.get('fetch-checkpoint'));
  t.not(next, asked);
  out = solo.hear(next, snapshot.proof());

  const [liar, silent] = solo.others.filter((id) => id !== asked && id !== next);
  const requested = new Set<number>();
  let lies = 0;
  let installed = false;
  let answers = 0;
  for (let round = 0; round < 400 && !installed; round++) {
    const replies = fetchesOf(out).flatMap(({ to, chunk }): Step[] => {
      requested.add(to);
      if (to === silent) return [];
      answers += 1;
      return [heard(to, to === liar ? snapshot.answer(chunk, text('lie')) : snapshot.answer(chunk))];
    });
    out = replies.length > 0 ? solo.all(...replies) : solo.wait(T / 2, { ahead });
    lies += codes(out).filter((code) => code === 'state-chunk-proof').length;
    installed = out.events.some(({ type }) => type === 'checkpoint-installed');
  }
  t.ok(installed, `after ${answers} answers`);
  t.ok(requested.size >= 2, 'from several peers');
  t.equal(lies, 1, 'a liar wastes one chunk, and is skipped with all that it was asked for');
  const { height, hash, stable } = solo.core.explain();
  t.strictSame([height, toHex(hash), stable], [8, toHex(snapshot.content.hash), 8]);
  const reset = solo.disk.recover();
  t.equal(reset.checkpoint?.height, 8, 'and it starts from there after a restart');
  solo.decide(solo.block());
  t.equal(solo.core.explain().height, 9, 'the next block follows');
});

// In seed 3527456302 of Cheap Paxos, the last chunk went back and forth between two auxiliaries for ever.
t.test('PBFT-CU-3: a withheld chunk goes to a peer that delivers, and not to the next silent one', async (t) => {
  const ahead = { height: asHeight(8), stable: asHeight(8), lowest: asHeight(9) };
  const early = [0, 1, 2];
  for (const server of early) {
    const solo = new Solo({ n: 7, self: 6, parameters: small }).connect(early);
    const snapshot = snapshotsOf(solo, history(solo, 8)).at(-1)!;
    solo.wait(T, { ahead, alive: early });

    const withheld: number[] = [];
    const serve = (out: Out) => {
      const open = fetchesOf(out);
      for (const { to, chunk } of open) {
        if (to === server) open.push(...fetchesOf(solo.hear(to, snapshot.answer(chunk))));
        else withheld.push(chunk);
      }
    };
    serve(solo.hear(Number(solo.asked.get('fetch-checkpoint')), snapshot.proof()));

    solo.connect([3, 4, 5]);
    for (let round = 0; round < 100 && solo.core.explain().height === 0; round++) serve(solo.wait(T / 2, { ahead }));
    t.equal(solo.core.explain().height, 8);
    t.ok(withheld.length > 0);
    t.strictSame(withheld, [...new Set(withheld)], 'no chunk is withheld twice');
  }
});

/** A replica that has been given a stable checkpoint and asks for its chunks. */
function transferring(): { solo: Solo; old: Snapshot; snapshot: Snapshot; ahead: Partial<Status>; fetches: Fetch[] } {
  const solo = new Solo({ n: 7, self: 6, parameters: small }).connect();
  const [old, snapshot] = snapshotsOf(solo, history(solo, 8)) as [Snapshot, Snapshot];
  const ahead = { height: asHeight(8), stable: asHeight(8), lowest: asHeight(9) };
  solo.wait(T, { ahead });
  const out = solo.hear(Number(solo.asked.get('fetch-checkpoint')), snapshot.proof());
  // The first chunk of each peer shows that chunks are small.
  const more = solo.all(...fetchesOf(out).map(({ to, chunk }) => heard(to, snapshot.answer(chunk))));
  return { solo, old, snapshot, ahead, fetches: fetchesOf(more) };
}

t.test('PBFT-CU-3, A16: a liar costs one chunk, and its other requests go to other peers', async (t) => {
  const { solo, snapshot, ahead, fetches } = transferring();
  const owed = (peer: number) => fetches.filter(({ to }) => to === peer).map(({ chunk }) => chunk);
  const liar = fetches[0]!.to;
  t.ok(owed(liar).length > 1, 'several of its answers are under way');
  const out = solo.all(...owed(liar).map((chunk) => heard(liar, snapshot.answer(chunk, text('lie')))));
  t.strictSame(codes(out), ['state-chunk-proof'], 'the first is refused, the others are not even looked at');
  const honest = fetches.filter(({ to }) => to !== liar);
  const again = fetchesOf(solo.all(...honest.map(({ to, chunk }) => heard(to, snapshot.answer(chunk)))));
  const first = again.slice(0, owed(liar).length).map(({ chunk }) => chunk);
  t.strictSame(first, owed(liar), 'as soon as the others have room');
  t.notOk(again.some(({ to }) => to === liar));
  const [chunk] = owed(liar);
  t.notOk(solo.core.isWorthVerifying(snapshot.answer(chunk!), asReplicaId(liar)), 'nor would the truth be, from it');

  // The others answer in their own time: the liar is not asked again for a while.
  const open = [...again];
  const asked: Fetch[] = [];
  for (let waited = 0; waited < 3 * T && open.length > 0; waited += T / 4) {
    const { to, chunk } = open.shift()!;
    const more = fetchesOf(solo.hear(to, snapshot.answer(chunk)));
    asked.push(...more, ...fetchesOf(solo.wait(T / 4, { ahead })));
  }
  t.ok(asked.length > 0);
  t.notOk(asked.some(({ to }) => to === liar));
});

t.test(
  'PBFT-CU-3: a chunk counts only from the requested peer, for the requested checkpoint, with its own proof',
  async (t) => {
    const { solo, old, snapshot, fetches } = transferring();
    const { to, chunk } = fetches[0]!;
    const other = fetches.find((fetch) => fetch.to !== to)!;
    for (const [what, from, answer] of [
      ['an older checkpoint', to, old.answer(chunk)],
      ['the right chunk from another peer', other.to, snapshot.answer(chunk)],
      ['a chunk that nobody was asked for', to, snapshot.answer(0)],
    ] as const) {
      const out = solo.hear(from, answer);
      t.strictSame([codes(out), fetchesOf(out)], [[], []], what);
    }
    const out = solo.hear(to, snapshot.answer(chunk));
    t.equal(fetchesOf(out).length, 1, 'still awaited; with its answer the next one is asked for');
    t.notOk(fetchesOf(out).some((fetch) => fetch.chunk === chunk));
    const { proof } = snapshot.answer(0);
    t.strictSame(
      codes(solo.hear(other.to, { ...snapshot.answer(other.chunk), proof })),
      ['state-chunk-proof'],
      'right bytes under the proof of another chunk',
    );
  },
);

t.test('PBFT-CU-5: a transfer ends if no peer serves it, also if the peers fail one after another', async (t) => {
  const { solo, snapshot, ahead, fetches } = transferring();
  solo.asked.delete('fetch-checkpoint');
  // Each peer deletes the state at another time, so the periods in which they are skipped never all overlap.
  // Chunk 0 comes too late.
  let open = fetches;
  for (let waited = 0; waited < 20 * T && !solo.asked.has('fetch-checkpoint'); waited += T / 2) {
    const served = open
      .filter(({ to, chunk }) => waited < to * T && chunk > 0)
      .map(({ to, chunk }) => heard(to, snapshot.answer(chunk)));
    open = [...fetchesOf(solo.all(...served)), ...fetchesOf(solo.wait(T / 2, { ahead }))];
  }
  t.ok(solo.asked.has('fetch-checkpoint'), 'it asks for a newer checkpoint');
});

t.test('PBFT-CU-5: false chunks keep no transfer alive', async (t) => {
  const { solo, snapshot, ahead, fetches } = transferring();
  solo.asked.delete('fetch-checkpoint');
  const liars = [0, 1];
  const withholders = new Set<number>();

  // Nobody serves chunk 0. When the deadlines have doubled, each liar answers just after the other's skip has ended.
  let open = fetches;
  for (let round = 0; round < 200 && !solo.asked.has('fetch-checkpoint'); round++) {
    const replies = open.flatMap(({ to, chunk }) => {
      if (chunk > 0) return [heard(to, snapshot.answer(chunk))];
      if (liars.includes(to)) return [heard(to, snapshot.answer(chunk, text('lie')))];
      withholders.add(to);
      return [];
    });
    const delayMs = withholders.size === 4 ? 4 * T + 1 : 0;
    const waited = solo.wait(replies.length > 0 ? delayMs : T / 10, { ahead });
    open = [...fetchesOf(waited), ...fetchesOf(solo.all(...replies))];
  }
  t.ok(solo.asked.has('fetch-checkpoint'), 'it asks for a newer checkpoint');
});

for (const n of [4, 7])
  t.test(`PBFT-CU-5: a liar among ${n} cannot choose the checkpoint again and again`, async (t) => {
    const solo = new Solo({ n, self: n - 1, parameters: small }).connect();
    const [deleted, current] = snapshotsOf(solo, history(solo, 8)) as [Snapshot, Snapshot];
    const ahead = solo.status({ height: asHeight(8), stable: asHeight(8), lowest: asHeight(9) });
    let liar: number | undefined;
    let isLiarAway = false;

    // The liar offers a checkpoint that the others have deleted, so only they miss deadlines.
    // The liar answers its first requests truly, and then stays away until the transfer is dropped.
    const answer = (out: Out): Step[] => {
      const replies: Step[] = [];
      for (const { to } of sentKinds(out, 'fetch-checkpoint')) {
        liar ??= Number(to);
        replies.push(heard(Number(to), (to === liar ? deleted : current).proof()));
      }

      for (const { to, message } of sentKinds(out, 'fetch-state')) {
        const { height, chunk } = message as { height: number; chunk: number };
        if (height === current.content.height) replies.push(heard(Number(to), current.answer(chunk)));
        else if (to === liar) {
          replies.push({ type: 'disconnected', peer: asReplicaId(liar) }, heard(liar, deleted.answer(chunk)));
          isLiarAway = true;
        }
      }
      return replies;
    };

    for (const end = solo.now + 100 * T; solo.now < end && solo.core.explain().height === 0; solo.now += T / 10) {
      let steps: Step[] = [];
      if (isLiarAway && solo.core.explain().catchUp?.what !== 'state') {
        steps.push({ type: 'connected', peer: asReplicaId(liar!), secret: new Uint8Array(32) });
        isLiarAway = false;
      }

      for (const peer of solo.others) if (!isLiarAway || peer !== liar) steps.push(heard(peer, ahead));
      while (steps.length > 0) steps = answer(solo.all(...steps));
    }

    t.equal(solo.core.explain().height, 8);
  });

t.test('PBFT-CU-5: a liar that alone serves its checkpoint is not asked for the next one', async (t) => {
  const solo = new Solo({ n: 4, self: 3, parameters: small }).connect();
  const [deleted] = snapshotsOf(solo, history(solo, 8)) as [Snapshot];
  const ahead = { height: asHeight(8), stable: asHeight(8), lowest: asHeight(9) };
  solo.wait(T, { ahead });
  const liar = Number(solo.asked.get('fetch-checkpoint'));

  let open = fetchesOf(solo.hear(liar, deleted.proof()));
  for (let round = 0; round < 1_000 && solo.core.explain().height === 0; round++) {
    const replies = open.filter(({ to }) => to === liar).map(({ chunk }) => heard(liar, deleted.answer(chunk)));
    open = fetchesOf(replies.length > 0 ? solo.all(...replies) : solo.wait(T / 10, { ahead }));
  }
  const next = solo.core.explain().catchUp;

  t.equal(solo.core.explain().height, 4);
  t.strictSame(next?.skipped, [], 'the honest peers are usable again');
  t.notOk(next?.asked.includes(asReplicaId(liar)));
});

t.test('PBFT-CU-3: after a long silence of all peers, each of them is still asked', async (t) => {
  for (const lowest of [1, 9].map(asHeight)) {
    const solo = new Solo({ n: 4, self: 3, parameters: small }).connect();
    const ahead = { height: asHeight(8), stable: asHeight(8), lowest };
    solo.wait(60 * T, { ahead });

    const out = solo.wait(150 * T, { ahead });
    const requests = [...sentKinds(out, 'fetch-blocks'), ...sentKinds(out, 'fetch-checkpoint')];
    t.equal(new Set(requests.map(({ to }) => to)).size, 3, `if their blocks begin at ${lowest}`);
  }
});

t.test('PBFT-CU-5: a checkpoint is refused if honest peers have deleted its state', async (t) => {
  for (const [index, isFetched] of [false, true, true].entries()) {
    const solo = new Solo({ n: 7, self: 6, parameters: small }).connect();
    const snapshot = snapshotsOf(solo, history(solo, 12))[index]!;
    solo.wait(T, { ahead: { height: asHeight(12), stable: asHeight(12), lowest: asHeight(13) } });
    const out = solo.hear(Number(solo.asked.get('fetch-checkpoint')), snapshot.proof());
    t.equal(fetchesOf(out).length > 0, isFetched, `height ${snapshot.content.height} of 12`);
  }
});

/**
 * Only the first f peers offer `blocks`, and each of their answers has `each` blocks. With 0 they stay silent.
 * Returns the number of timeouts with requests for blocks before the first request for a checkpoint,
 * or null if none follows within 40 T.
 */
function requestsBeforeCheckpoint(solo: Solo, blocks: readonly Block[], each: number): number | null {
  const f = solo.others.length / 3;
  let requests = 0;
  let answers: Step[] = [];
  for (let round = 0; round < 40 && solo.core.explain().height < blocks.length; round++) {
    solo.now += T;
    const statuses = solo.others.map((id) =>
      heard(id, solo.status({ height: asHeight(blocks.length), lowest: asHeight(id < f ? 1 : blocks.length + 1) })),
    );
    const out = solo.all(...answers, ...statuses);
    if (solo.asked.has('fetch-checkpoint')) return requests;
    const asked = sentKinds(out, 'fetch-blocks');
    requests += Math.min(1, asked.length);
    answers = (each === 0 ? [] : asked).map(({ to, message }) => {
      const { from } = message as FetchBlocks;
      const next = blocks.slice(from - 1, from - 1 + each);
      const certified = next.map((block) => ({ block, certificate: solo.certificate('commit', block) }));
      return heard(Number(to), { kind: 'blocks', blocks: certified, tail: null });
    });
  }
  return null;
}

t.test('PBFT-CU-6, A16: liars that alone offer old blocks cannot keep a replica from a checkpoint', async (t) => {
  for (const [what, n, each, requests] of [
    ['one liar sends one block at a time', 4, 1, 9],
    ['two liars do so in turn', 7, 1, 9],
    ['five liars are silent in turn, so one is never skipped', 16, 0, 8],
  ] as const) {
    const solo = new Solo({ n, self: n - 1, parameters: small }).connect();
    const blocks = history(solo, 100);
    t.equal(requestsBeforeCheckpoint(solo, blocks, each), requests, what);
    if (n === 4) continue; // the only liar may be the peer that is skipped next
    solo.asked.clear();
    t.equal(requestsBeforeCheckpoint(solo, blocks, each), 1, 'if no checkpoint comes, the two requests take turns');
  }
});

t.test('PBFT-CU-6: the only peer with the whole log is used while its answers are a quarter full', async (t) => {
  for (const [each, bytes] of [
    [64, 1],
    [1, PAYLOAD_BYTES_MAX / 4],
  ] as const) {
    const parameters = { bundleBytesMax: 1 << 19, transactionBytesMax: 1 << 18 };
    const solo = new Solo({ n: 4, self: 3, parameters }).connect();
    const blocks = Array.from({ length: 12 * each }, () =>
      solo.block({ bundles: [solo.client.bundle([new Uint8Array(bytes)])] }),
    );
    t.equal(requestsBeforeCheckpoint(solo, blocks, each), null, `${each} blocks of ${bytes} bytes`);
    t.equal(solo.core.explain().height, blocks.length);
  }
});

t.test('PBFT-CU-3: a replica serves the state of a stable checkpoint, and nothing without a valid proof', async (t) => {
  const solo = new Solo({ parameters: small });
  const blocks = history(solo, 16);
  const snapshots = snapshotsOf(solo, blocks);
  const { log } = await openLogStore(new MemoryDisk().open(), {
    sha256: native.sha256,
    chainId: solo.genesis.chainId,
    floor: null,
    retainBlocks: 'all',
  });
  const wire = { sha256: native.sha256, parameters: solo.genesis.initial.parameters };
  const server = new FetchServer({ log, sha256: native.sha256, wire });
  const fetch = async (height: number, chunk: number) => {
    const answer = await server.answer({ kind: 'fetch-state', height: asHeight(height), chunk });
    if (answer !== null && answer.kind !== 'state-chunk') throw new Error(answer.kind);
    return answer;
  };
  /** Returns the served chunks. Each must have a valid proof and the bytes that it had at that height. */
  const served = async (snapshot: Snapshot): Promise<number[]> => {
    const { height, stateDigest: root } = snapshot.content;
    const given: number[] = [];
    for (let chunk = 0; chunk < STATE_CHUNKS; chunk++) {
      const answer = await fetch(height, chunk);
      if (answer === null) continue;
      const { bytes, proof } = answer;
      const leaf = leafHash(native.sha256, bytes);
      const proves = verifyInclusion({ sha256: native.sha256, leaf, index: chunk, size: STATE_CHUNKS, proof, root });
      if (!proves || !equalBytes(bytes, snapshot.bytesOf(chunk))) t.fail(`chunk ${chunk} at ${height} does not prove`);
      given.push(chunk);
    }
    return given;
  };
  const all = Array.from({ length: STATE_CHUNKS }, (_, chunk) => chunk);
  const write = async (snapshot: Snapshot, content = snapshot.content): Promise<void> => {
    const { height } = content;
    const records: LogRecord[] = [];
    for (const block of blocks.slice(height - 4, height)) {
      const { hash, bundles, headerBytes } = block;
      const at = block.header.height;
      records.push({ type: 'block', height: at, hash, bytes: { header: headerBytes, body: encodeBody(bundles) } });
      const certificate = encodeCertificate(solo.certificate('commit', block));
      records.push({ type: 'decided', height: at, hash, certificate, bundles: bundles.map(({ digest }) => digest) });
    }
    for (const { chunk, bytes } of snapshot.changed) records.push({ type: 'state-chunk', height, chunk, bytes });
    records.push({ type: 'checkpoint', height, content: encodeCheckpointContent(content), certificate: null });
    await log.write(records);
  };
  const stabilise = async (snapshot: Snapshot, content = snapshot.content): Promise<void> => {
    const { checkpoint } = snapshot.proof();
    const certificate = encodeCheckpointCertificate({ ...checkpoint, ...content });
    const record = {
      type: 'checkpoint',
      height: content.height,
      content: encodeCheckpointContent(content),
      certificate,
    } as const;
    await log.write([record]);
  };

  const [first, second, third, fourth] = snapshots as [Snapshot, Snapshot, Snapshot, Snapshot];
  await write(first);
  t.strictSame(await served(first), [], 'not before a quorum has signed for it');
  await stabilise(first);
  t.strictSame(await served(first), all);
  for (const [height, chunk] of [
    [4, STATE_CHUNKS],
    [4, 2 ** 32 - 1],
    [3, 0],
    [8, 0],
  ] as const)
    t.equal(await fetch(height, chunk), null, `chunk ${chunk} at ${height}`);

  // A peer may keep fetching the first checkpoint while newer ones arrive.
  // The peer receives the remaining chunks, never a later state.
  await write(second);
  t.strictSame(await served(first), all, 'while the second is written');
  await stabilise(second);
  t.strictSame([await served(first), await served(second)], [all, all], 'the last two are whole');
  await write(third);
  await stabilise(third);
  // The server still has the hashes of the first checkpoint, but the log no longer has its chunks.
  const rest = await served(first);
  t.notOk(
    first.changed.some(({ chunk, bytes }) => bytes.length > 0 && rest.includes(chunk)),
    'of the first nothing is left that it wrote',
  );
  t.strictSame([await served(second), await served(third)], [all, all]);

  // The state differs from the signed one: this replica's disk or memory is corrupt, so it serves nothing.
  const forged = { ...fourth.content, stateDigest: third.content.stateDigest };
  await write(fourth, forged);
  await stabilise(fourth, forged);
  t.strictSame(await served(fourth), []);
  await log.close();
});

/**
 * A replica of seven that has asked the only peer that is ahead for a checkpoint.
 * That peer says that it has pruned everything.
 */
function boastedTo() {
  const solo = new Solo({ n: 7, self: 6, parameters: small }).connect();
  const blocks = history(solo, 8);
  const snapshot = snapshotsOf(solo, blocks).at(-1)!;
  const ahead = { height: asHeight(8), stable: asHeight(8), lowest: asHeight(9) };
  /** Waits, and answers each request for a checkpoint. Returns the requests for chunks. */
  const offer = (ms: number, alive = [0]): Fetch[] => {
    for (const end = solo.now + ms; solo.now < end;)
      for (const { to } of sentKinds(solo.wait(50, { alive, ahead }), 'fetch-checkpoint')) {
        const fetches = fetchesOf(solo.hear(Number(to), snapshot.proof()));
        if (fetches.length > 0) return fetches;
      }
    return [];
  };
  /** Answers all requests for chunks. True if the state was installed. */
  const serve = (first: readonly Fetch[]): boolean => {
    for (let fetches = first; fetches.length > 0;)
      fetches = fetchesOf(solo.all(...fetches.map(({ to, chunk }) => heard(to, snapshot.answer(chunk)))));
    return solo.core.explain().height === 8;
  };
  return { solo, blocks, offer, serve };
}

t.test('PBFT-CU-7: f peers cannot make a replica skip blocks before the others had time to deliver', async (t) => {
  const { solo, offer, serve } = boastedTo();
  t.same(offer(10 * T, [0, 1]), []);
  t.not(solo.core.explain().phase, 'catching-up');
  t.ok(serve(offer(5 * T, [0, 1])), 'nobody has delivered');
});

t.test('PBFT-CU-7: f+1 peers that have pruned the next block are believed at once', async (t) => {
  const { offer, serve } = boastedTo();
  t.ok(serve(offer(2 * T, [0, 1, 2])));
});

t.test('PBFT-CU-7: a block that arrives begins the time again, also during a transfer', async (t) => {
  const { solo, blocks, offer, serve } = boastedTo();
  const fetches = offer(15 * T);
  t.ok(fetches.length > 0);
  solo.decide(blocks[0]!);
  t.notOk(serve(fetches));
  t.equal(solo.core.explain().height, 1);
  t.same(offer(10 * T), []);
});

t.test(
  'PBFT-CU-6 PBFT-CU-7: liars that offer blocks in turn cannot keep a replica from the only checkpoint',
  async (t) => {
    const solo = new Solo({ n: 19, self: 18, parameters: small }).connect();
    const status = (lowest: number) => solo.status({ height: asHeight(8), lowest: asHeight(lowest) });
    let isAsked = false;
    for (const end = solo.now + 40 * T; solo.now < end && !isAsked;) {
      const liars = [1, 2, 3, 4, 5, 6].map((id) => heard(id, status(1)));
      const outs = [solo.all(heard(0, status(9)), ...liars), solo.wait(T / 2, { alive: [] })];
      isAsked = outs.some((out) => sentKinds(out, 'fetch-checkpoint').length > 0);
    }
    t.ok(isAsked);
  },
);
