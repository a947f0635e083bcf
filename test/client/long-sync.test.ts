// Tests readers of a long chain: the window of a stream, the bound on its memory, and signatures on other threads.
// The stream's source is a script, so that the test decides when each frame arrives.
// Suite: long.

import { setImmediate as turn } from 'node:timers/promises';
import t from 'tap';
import { CertificateLookahead } from '../../client/certificate-lookahead.ts';
import { FollowStream } from '../../client/follow/follow.ts';
import { ChainView } from '../../client/net/chain-view.ts';
import type { ConnectionEvents, ReplicaConnection } from '../../client/net/replica-connection.ts';
import { type ClientOptions, resolveClientSettings } from '../../client/options.ts';
import { readChain } from '../../client/proofs/chain-file.ts';
import { CHAIN_TAG, encodeChainBlockRecord } from '../../client/proofs/chain-records.ts';
import { type Bytes, concat, concatAll } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { voteSigningBytes } from '../../protocol/base/certificate.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import type { ClientMessage, StreamedBlock } from '../../protocol/wire/client-messages.ts';
import { CREDIT_MAX } from '../../protocol/wire/limits.ts';
import { eventually } from '../support/eventually.ts';
import { genesis, heights, range, take } from '../support/sockets/fake-replicas.ts';
import { block, bundle, certificate, chainId, members, text } from '../support/wire/fixtures.ts';

const MIB = 1 << 20;
const newEpochs = (): EpochChain => new EpochChain({ genesis, crypto: native });
const smallBundle = bundle(1, [text('small')]);

/** Returns a chain with one of these bundles in each block. */
function chainOf(bundles: readonly ReturnType<typeof bundle>[]): StreamedBlock[] {
  let parent = newEpochs().last.start.hash;
  return bundles.map((each, index) => {
    const made = block([each], { parent, height: index + 1 });
    parent = made.hash;
    const { payload, signature } = each;
    return { headerBytes: made.headerBytes, bundles: [{ payload, signature }], certificate: certificate(made) };
  });
}

const small = chainOf(Array(700).fill(smallBundle));

/** Returns the small chain with a false signature in the block of this height. */
function forgedAt(height: number): StreamedBlock[] {
  const genuine = small[height - 1]!;
  const { signatures } = genuine.certificate!;
  const forged = signatures.with(1, { ...signatures[1]!, signature: signatures[0]!.signature });
  return small.with(height - 1, { ...genuine, certificate: { ...genuine.certificate!, signatures: forged } });
}

/** The only node of a stream. It sends blocks when the test says so, and never more than its credit. */
class ScriptedSource {
  readonly stream: FollowStream;
  readonly faults: string[] = [];
  /** The height at which each `follow` began. */
  readonly requests: number[] = [];
  credit = 0;
  nextHeight = 1;
  #events: ConnectionEvents | null = null;
  readonly #connection: ReplicaConnection;

  constructor(test: { teardown(end: () => unknown): void }, to: number, options: ClientOptions = {}) {
    const connection = {
      ...{ id: 0, name: 'source', open: true, state: 'open', trusted: true, claim: null },
      start: () => this.#events?.onOpened(this.#connection),
      close: () => (this.credit = 0),
      tick: () => {},
      send: (message: ClientMessage) => this.#receive(message),
      deprioritize: (code: string) => this.faults.push(code),
      disconnectAsFaulty: (code: string) => this.faults.push(code),
    };
    // Cast: a stream uses no other member.
    this.#connection = connection as unknown as ReplicaConnection;

    const epochs = newEpochs();
    const ignore = () => {};
    this.stream = new FollowStream(
      {
        epochs,
        settings: resolveClientSettings(options, epochs.last.parameters),
        threadsMax: 1,
        chain: new ChainView(epochs),
        connections: [],
        sources: [this.#connection],
        createConnection: (_, events) => {
          this.#events = events;
          return this.#connection;
        },
        onNewerEpoch: ignore,
        onOtherMessage: ignore,
        onCertificate: ignore,
        onDeadlineMissed: ignore,
        onStreamEnded: ignore,
      },
      { from: 1, to },
    );
    test.teardown(() => this.stream.return());
  }

  /** Sends frames until the credit or the chain ends. */
  send(chain: readonly StreamedBlock[], frameBlocks = 256): void {
    while (this.credit > 0 && this.nextHeight <= chain.length) {
      const blocks = chain.slice(this.nextHeight - 1, this.nextHeight - 1 + Math.min(frameBlocks, this.credit));
      this.credit -= blocks.length;
      this.nextHeight += blocks.length;
      this.#events?.onMessage(this.#connection, { kind: 'follow-blocks', blocks });
    }
  }

  sendEnd(): void {
    this.#events?.onMessage(this.#connection, { kind: 'follow-end', code: 'reached', lowest: asHeight(1) });
  }

  disconnect(): void {
    this.#events?.onEnded(this.#connection, 'closed');
  }

  /** Returns the heights of the next blocks. Whenever the consumer would wait, the source sends what it may. */
  async read(chain: readonly StreamedBlock[], count: number, frameBlocks = 256): Promise<number[]> {
    const taken: number[] = [];
    while (taken.length < count) {
      const next = this.stream.next();
      while ((await Promise.race([next, turn('waits')])) === 'waits') {
        this.stream.tick(performance.now());
        this.send(chain, frameBlocks);
      }
      taken.push((await next).value!.header.height);
    }
    return taken;
  }

  #receive(message: ClientMessage): void {
    if (message.kind === 'credit') this.credit += message.blocks;
    if (message.kind !== 'follow') return;
    this.requests.push(message.from);
    this.nextHeight = message.from;
    this.credit = message.credit;
  }
}

t.test('a stream begins with 64 blocks, and then has room for many small ones', async (t) => {
  const source = new ScriptedSource(t, 10_000);
  t.equal(source.credit, 64);
  await source.read(small.slice(0, 64), 64);
  t.ok(source.credit >= 1_024 && source.credit <= CREDIT_MAX, `the credit is ${source.credit}`);
});

t.test('`followBlocksMax` is an upper limit', async (t) => {
  const source = new ScriptedSource(t, 10_000, { followBlocksMax: 100 });
  await source.read(small.slice(0, 64), 64);
  t.ok(source.credit >= 50 && source.credit <= 100, `the credit is ${source.credit}`);
});

/** Returns the block as if it had arrived in a frame of its own, of this size. */
function inOwnFrame(streamed: StreamedBlock, frameBytes: number): StreamedBlock {
  const { payload, signature } = streamed.bundles![0]!;
  const frame = new Uint8Array(frameBytes);
  frame.set(payload);
  return { ...streamed, bundles: [{ payload: frame.subarray(0, payload.length), signature }] };
}

const largeBundle = bundle(1, [new Uint8Array(120_000), new Uint8Array(120_000)]);
const growths = {
  'the blocks grow': chainOf([...Array(64).fill(smallBundle), ...Array(80).fill(largeBundle)]),
  'the source pads its frames': small.slice(0, 144),
};
for (const [name, blocks] of Object.entries(growths))
  t.test(`if ${name} while the consumer stalls, the stream stops, and later continues`, async (t) => {
    const frameBytes = MIB / 4;
    const chain = blocks.map((each, index) => (index < 64 ? each : inOwnFrame(each, frameBytes)));
    const source = new ScriptedSource(t, chain.length);
    await source.read(chain.slice(0, 64), 64);
    t.ok(source.credit > chain.length, 'the source may send all blocks');

    source.send(chain, 1);
    const heldBlocks = source.nextHeight - 1 - 64;
    t.equal(heldBlocks * frameBytes, 16 * MIB);
    for (const later of [60_000, 120_000]) source.stream.tick(performance.now() + later);
    t.equal(source.credit, 0, 'a new connection gets no credit');

    t.same(await source.read(chain, 80, 1), range(65, 144));
    t.same(source.requests, [1, 129]);
    t.same(source.faults, []);
  });

t.test('the end of a stream or of its connection does not overtake the frames that wait for threads', async (t) => {
  for (const end of ['sendEnd', 'disconnect'] as const) {
    const source = new ScriptedSource(t, small.length);
    await source.read(small.slice(0, 64), 64);
    source.send(small);
    source[end]();
    t.same(heights(await take(source.stream)), range(65, 700), end);
    t.same([source.requests, source.faults], [[1], []]);
  }
});

t.test('[WIRE-23] a stream with threads stops at the block with a false signature', async (t) => {
  const source = new ScriptedSource(t, small.length);
  await source.read(small.slice(0, 64), 64);
  source.send(forgedAt(500));
  t.same(source.faults, [], 'the frame waits for the threads');
  await eventually('the source is blamed', () => source.faults.length > 0);
  t.same(source.faults, ['certificate-signature']);

  t.same(await source.read(small, 636), range(65, 700));
  t.same(source.requests, [1, 500]);
});

t.test('a verdict counts only for the same key, message and signature, and only until its end', async (t) => {
  const lookahead = new CertificateLookahead(newEpochs(), 1);
  t.equal(lookahead.maybeStart(small.slice(0, 300)), null, 'a short read needs no thread');
  t.equal(lookahead.maybeStart(small.slice(300, 310)), null);
  const forged = forgedAt(320);
  const started = lookahead.maybeStart(forged.slice(310, 350));
  t.equal(lookahead.maybeStart(small.slice(350, 351)), null, 'a reader at the head needs no thread');

  const checkAt = (height: number): [Bytes, Bytes, Bytes] => {
    const signed = forged[height - 1]!.certificate!;
    const { replica, signature } = signed.signatures[1]!;
    return [members[replica]!.publicKey, voteSigningBytes(chainId, signed), signature];
  };
  const [publicKey, message, signature] = checkAt(311);
  t.ok(lookahead.has(publicKey, message, signature));
  t.notOk(lookahead.has(members[2]!.publicKey, message, signature));
  t.notOk(lookahead.has(publicKey, checkAt(312)[1], signature));
  t.notOk(lookahead.has(...checkAt(320)));

  started?.end();
  t.notOk(lookahead.has(publicKey, message, signature));
});

t.test('a long chain file is refused at its first fault, in chunks of any size', async (t) => {
  const records = forgedAt(600).map(encodeChainBlockRecord);
  const file = concat(CHAIN_TAG, chainId, concatAll(records), Uint8Array.of(9, 0, 0, 0));
  const chunks = range(0, Math.floor(file.length / 50_000)).map((at) => file.subarray(at * 50_000, (at + 1) * 50_000));

  for (const input of [[file], chunks]) {
    const results: (number | string)[] = [];
    for await (const each of readChain(input, genesis))
      results.push('refused' in each ? `${each.refused}: ${each.problem}` : each.header.height);
    t.same(results, [...range(1, 599), 'certificate-signature: signatures.1 at block 600']);
  }
});
