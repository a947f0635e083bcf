// The faulty member of the siege (siege.ts): a process with a member's key that floods the other replicas with one kind
// of message. It uses the real transport, so the replicas accept it as that member.
//
// It has no core and no vote guard, and signs what no guard would. That makes it the only code
// outside keys/ and the tests that uses a replica's key directly. All frames are built and signed before the flood
// begins, so that the attacker needs little of the shared processors.

import { randomBytes, randomInt } from 'node:crypto';
import { setPriority } from 'node:os';
import { join } from 'node:path';
import { findNetwork } from '../../cli/shared/network.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { type Channel, channelOf } from '../../daemon/loop/kinds.ts';
import { Transport } from '../../daemon/transport/peers.ts';
import { clientSigner } from '../../keys/client-key.ts';
import { SecretKey, signBytes } from '../../keys/keypair.ts';
import { loadKey } from '../../keys/keystore.ts';
import { asEpoch, asHash, asHeight, asView, asWallTime } from '../../protocol/base/types.ts';
import { blockHash, encodeHeader } from '../../protocol/chain/block.ts';
import type { Bundle, SignedBundle } from '../../protocol/chain/bundle.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { ChainState } from '../../protocol/engine/chain-state.ts';
import { BLOCK_OPENINGS_MAX } from '../../protocol/engine/client-sessions.ts';
import { signingBytes } from '../../protocol/verify/verify.ts';
import {
  decodeBundle,
  encodeBundlePayload,
  encodeFrame,
  encodePayload,
  frameSigningBytes,
  isRefusal,
} from '../../protocol/wire/codec.ts';
import type { Kind } from '../../protocol/wire/kinds.ts';
import { BATCH_BUNDLES_MAX } from '../../protocol/wire/limits.ts';
import type { ReplicaMessage } from '../../protocol/wire/replica-messages.ts';
import { pause } from './harness/pause.ts';

export interface MemberTask {
  readonly kind: 'member';
  readonly directory: string;
  readonly name: string;
  readonly attack: MemberAttack;
  /** The chain's height and view when the attack begins. */
  readonly height: number;
  readonly view: number;
}

const TICK_MS = 10;
/** The load that the attacker offers to each replica in a tick, at most. */
const TICK_FRAMES_MAX = 200;
const TICK_BYTES_MAX = 256 << 10;

const epoch = asEpoch(0);
const anyHash = () => asHash(randomBytes(32));
const many = <T>(count: number, make: (i: number) => T): T[] => Array.from({ length: count }, (_, i) => make(i));

class Member {
  readonly task: MemberTask;
  readonly genesis: Genesis;
  readonly #clients;

  constructor(task: MemberTask, genesis: Genesis) {
    this.task = task;
    this.genesis = genesis;
    this.#clients = many(8, () => clientSigner(SecretKey.generate(), genesis.chainId));
  }

  /** Returns bundle number `i` of eight clients, each with one session. */
  bundle(i: number, more: Partial<Bundle> = {}): SignedBundle {
    const signer = this.#clients[i % this.#clients.length]!;
    const sequence = 1 + Math.floor(i / this.#clients.length);
    const validUntil = asHeight(this.task.height + 4_000);
    const bundle = { client: signer.publicKey, session: 1, sequence, validUntil, transactions: [randomBytes(8)] };
    const payload = encodeBundlePayload({ ...bundle, ...more });
    const signature = signer.signBundle(asHash(native.sha256(payload)));
    const decoded = decodeBundle(
      { payload, signature },
      { sha256: native.sha256, parameters: this.genesis.initial.parameters },
    );
    if (isRefusal(decoded)) throw new Error(decoded.refused);
    return decoded;
  }

  /** Returns `count` bundles, of which `perBlock` fill a block, in the largest batches that a lane takes (LANE-1). */
  batches(count: number, perBlock: number, more: () => Partial<Bundle> = () => ({})): ReplicaMessage[] {
    const { parameters, members } = this.genesis.initial;
    const bundles = Math.max(1, Math.floor(perBlock * Math.min(1 / 2, parameters.window / members.length / 2)));
    return many(Math.ceil(count / bundles), (i) => ({
      kind: 'batch',
      epoch,
      number: Date.now() + i,
      flight: 0,
      bundles: many(bundles, (j) => this.bundle(i * bundles + j, more())),
    }));
  }

  /** Returns a full block at this height. It extends nothing. */
  block(height: number) {
    const { genesis, task } = this;
    const proposer = genesis.initial.members.find(({ name }) => name === task.name)!.id;
    const bundles = many(1_000, (i) => this.bundle(i, { validUntil: asHeight(1_000) }));
    const chainState = new ChainState({ crypto: native, genesis });
    // The bundles are in order.
    const { block } = chainState.build([], { bundles, time: asWallTime(Date.now()), proposer })!;
    const header = { ...block.header, height: asHeight(height) };
    const headerBytes = encodeHeader(header);
    return { ...block, header, headerBytes, hash: blockHash(native.sha256, headerBytes) };
  }

  /** A later view in which this member, the last one, is the primary. */
  get ownView() {
    return asView(1_000 * this.genesis.initial.members.length - 1);
  }

  status(height: number): ReplicaMessage {
    const position = { height: asHeight(height), hash: anyHash(), stable: asHeight(0), lowest: asHeight(1) };
    const state = { active: false, time: asWallTime(Date.now()), voting: false, diskLow: false, suspects: true };
    return { kind: 'status', epoch, view: asView(this.task.view + 1), ...position, ...state };
  }
}

/** Each attack is a list of messages or raw frames, which are sent again and again. */
const attacks = {
  'dead-batches': (m) => m.batches(5_120, BATCH_BUNDLES_MAX, () => ({ validUntil: asHeight(2 ** 40) })),
  'gap-batches': (m) => m.batches(10_240, BATCH_BUNDLES_MAX, () => ({ session: randomInt(2 ** 47), sequence: 2 })),
  'valid-batches': (m) => m.batches(20_480, BATCH_BUNDLES_MAX),
  'new-sessions': (m) => m.batches(15_360, BLOCK_OPENINGS_MAX, () => ({ session: randomInt(2 ** 47), sequence: 1 })),
  'large-batches': (m) => m.batches(800, 2, () => ({ transactions: new Array(1_000).fill(randomBytes(200)) })),
  proposals: (m) => many(8, (i) => ({ kind: 'pre-prepare', epoch, view: m.ownView, block: m.block(2 ** 30 + i) })),
  votes: (m) =>
    many(8_000, (i) => ({ kind: 'prepare', epoch, view: m.ownView, height: asHeight(2 ** 30 + i), hash: anyHash() })),
  'view-changes': (m) =>
    many(8_000, (i) => ({
      kind: 'view-change',
      epoch,
      view: asView(m.task.view + 2 + i),
      commit: null,
      prepared: null,
    })),
  statuses: (m) => many(8_000, () => m.status(2 ** 30)),
  fetches: (m) => many(m.task.height, (i) => ({ kind: 'fetch-blocks', from: asHeight(i + 1), to: asHeight(i + 256) })),
  'state-fetches': (m) =>
    many(512, (chunk) => {
      const height = asHeight(m.task.height - (m.task.height % m.genesis.initial.parameters.checkpointInterval));
      return chunk % 2 === 0 ? { kind: 'fetch-checkpoint' } : { kind: 'fetch-state', height, chunk };
    }),
  answers: (m) => [{ kind: 'block-data', block: m.block(1) }],
  'unknown-kinds': () => [Uint8Array.of(0x95, 1, 2, 0xc4, 0)],
  connections: () => [],
} satisfies Record<string, (member: Member) => (ReplicaMessage | Bytes)[]>;

export type MemberAttack = keyof typeof attacks;
export const MEMBER_ATTACKS = Object.keys(attacks) as MemberAttack[]; // the keys of a literal

/** Resolves when the attack has begun. The attack ends with the process. */
export async function attackAsMember(task: MemberTask): Promise<void> {
  const { genesis, replicas } = findNetwork({ network: task.directory });
  const { chainId } = genesis;
  const { members } = genesis.initial;
  const { secret } = await loadKey({ path: join(task.directory, task.name, 'replica.key') });
  const sender = secret.publicKey;
  const list: (ReplicaMessage | Bytes)[] = attacks[task.attack](new Member(task, genesis));
  const frames = list.map((message): [Bytes, Channel] => {
    if (message instanceof Uint8Array) return [message, 'vote'];
    const { kind } = message;
    const payload = encodePayload(message);
    const signature = signBytes(secret, signingBytes(chainId, message, payload));
    return [encodeFrame({ kind, payload, sender, signature }), channelOf(kind)];
  });
  const nothing = () => {};
  const signStatement = (kind: string, payload: Bytes) =>
    signBytes(secret, frameSigningBytes(chainId, kind as Kind, payload)); // a handshake's
  const open = () =>
    Transport.open({
      self: members.find(({ name }) => name === task.name)!.id,
      credentials: { crypto: native, chainId, epoch: () => epoch, members: () => members, key: sender, signStatement },
      peers: new Map(members.map(({ id, name }) => [id, replicas.find((each) => each.name === name)!.url])),
      listen: { host: '127.0.0.1', port: 0 },
      events: { onFrame: nothing, onConnected: nothing, onDisconnected: nothing },
      isOverloaded: () => false,
      meter: { count: nothing, gauge: nothing, observe: nothing },
      logger: { debug: nothing, info: nothing, warn: nothing, error: nothing },
      options: { secondDialMs: 0, backoffMsMin: 1 },
    });
  let transport = await open();
  while (transport.connectedPeers().length < members.length - 1) await pause(TICK_MS);
  // A real attacker brings its own processors.
  setPriority(5);
  let next = 0;
  const flood = () => {
    for (let count = 0, bytes = 0; count < TICK_FRAMES_MAX && bytes < TICK_BYTES_MAX; count++) {
      const [frame, channel] = frames[next++ % frames.length]!;
      transport.broadcast(frame, channel);
      bytes += frame.length;
    }
  };
  const reconnect = async () => {
    for (; ; await pause(10 * TICK_MS)) transport = await transport.close().then(open);
  };
  if (frames.length > 0) setInterval(flood, TICK_MS);
  else void reconnect();
}
