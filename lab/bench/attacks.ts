// The attackers of the siege (siege.ts): strangers that try to exhaust what a replica shares
// among its clients. They are one worker process, which connects to every replica from three loopback addresses until
// it is stopped.
//
// Each entry of `attacks` aims at one resource, such as signature checks, sessions, the mempool or connection
// slots. The process runs at a lower priority, because real attackers would not take processor time from the replicas'
// own machine.

import { randomBytes, randomInt } from 'node:crypto';
import { connect } from 'node:net';
import { setPriority } from 'node:os';
import { WebSocket } from 'ws';
import { findNetwork } from '../../cli/shared/network.ts';
import { QueryConnection } from '../../client/net/conversation.ts';
import { directTls, tlsChannelBinding, tlsUrl } from '../../client/net/tls.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { type ClientSigner, clientSigner } from '../../keys/client-key.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { asHash, asHeight, type Hash } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import type { Follow, QueryBundle } from '../../protocol/wire/client-messages.ts';
import { encodeBundlePayload, encodeFrame, encodePayload } from '../../protocol/wire/codec.ts';

export interface AttackTask {
  readonly kind: 'attack';
  readonly directory: string;
  readonly attacks: readonly Attack[];
  /** The chain's height when the attack begins. */
  readonly height: number;
  /** Digests of bundles in large decided blocks. */
  readonly digests: readonly Hash[];
}

const ADDRESSES = ['127.0.0.2', '127.0.0.3', '127.0.0.4'];
const TICK_MS = 12;
/** Bundles or questions of one connection that have no answer yet. */
const UNANSWERED_MAX = 32;
/** Connections per address and replica. Three addresses together exceed the replica's limit. */
const SQUATTERS = 350;

/** One address against one replica. */
class Attacker {
  readonly task: AttackTask;
  readonly url: string;
  readonly #genesis: Genesis;
  readonly #localAddress: string;
  readonly #key: ClientSigner;

  constructor(task: AttackTask, genesis: Genesis, url: string, localAddress: string) {
    this.task = task;
    this.url = url;
    this.#genesis = genesis;
    this.#localAddress = localAddress;
    this.#key = this.newKey();
  }

  newKey(): ClientSigner {
    return clientSigner(SecretKey.generate(), this.#genesis.chainId);
  }

  /** Resolves to the socket after the handshake, or after its end. */
  async call(signer = this.#key, answered: (count: number) => void = () => {}): Promise<WebSocket> {
    const { url } = this;
    const ws = new WebSocket(tlsUrl(url), { ...directTls, localAddress: this.#localAddress }).on('error', () => {});
    const epochs = new EpochChain({ genesis: this.#genesis, crypto: native });
    const request = { url, epochs, crypto: native, signer, timeoutMs: 600_000 };
    const talk = new QueryConnection({
      ...request,
      openSocket: (_, events) => {
        ws.on('upgrade', ({ socket }) => ws.on('open', () => events.open(tlsChannelBinding(socket))))
          .on('message', events.message)
          .on('close', () => events.closed(''));
        return { send: (bytes) => ws.send(bytes), bufferedBytes: 0, close: () => ws.terminate() };
      },
    });
    const countAnswers = async () => {
      for await (const { message } of talk.messages())
        answered(message.kind === 'admissions' ? message.admissions.length : 1);
    };
    void countAnswers();
    await talk.ready;
    return ws;
  }

  /** Sends frames as fast as the replica answers them, and reconnects if it is disconnected. */
  async flood(next: () => Bytes, unansweredMax = UNANSWERED_MAX): Promise<void> {
    let unanswered = 0;
    const ws = await this.call(this.#key, (count) => {
      unanswered = Math.max(0, unanswered - count);
    });
    const timer = setInterval(() => {
      for (; unanswered < unansweredMax; unanswered++) ws.send(next());
      if (ws.readyState === ws.OPEN) return;
      clearInterval(timer);
      void this.flood(next, unansweredMax);
    }, TICK_MS);
  }

  question(message: Follow | QueryBundle | { readonly kind: 'query-head' }): Bytes {
    const { kind } = message;
    const payload = encodePayload(message);
    return encodeFrame({
      kind,
      payload,
      sender: this.#key.publicKey,
      signature: this.#key.signStatement(kind, payload),
    });
  }

  /** Returns the first bundle of a new session, with so many transactions of one byte. */
  bundle(count: number, signer = this.#key): Bytes {
    const client = signer.publicKey;
    const validUntil = asHeight(this.task.height + 4_000);
    const transactions = new Array<Bytes>(count).fill(randomBytes(1));
    const payload = encodeBundlePayload({ client, session: randomInt(2 ** 47), sequence: 1, validUntil, transactions });
    const signature = signer.signBundle(asHash(native.sha256(payload)));
    return encodeFrame({ kind: 'submit', payload, sender: client, signature });
  }
}

const attacks = {
  frames(attacker: Attacker) {
    const frame = attacker.question({ kind: 'query-head' });
    void attacker.flood(() => frame, 256);
  },
  keys(attacker: Attacker) {
    const again = async () => (await attacker.call(attacker.newKey())).terminate();
    const loop = (): unknown => again().then(() => setTimeout(loop, TICK_MS));
    loop();
    void attacker.flood(() => attacker.bundle(1, attacker.newKey()));
  },
  sessions: (attacker: Attacker) => attacker.flood(() => attacker.bundle(1)),
  mempool: (attacker: Attacker) => attacker.flood(() => attacker.bundle(1_000)),
  async slots(attacker: Attacker) {
    for (let i = 0; i < SQUATTERS; i++) await attacker.call();
  },
  questions(attacker: Attacker) {
    const frames = attacker.task.digests.map((digest) =>
      attacker.question({ kind: 'query-bundle', question: 1, digest }),
    );
    const follow = attacker.question({
      kind: 'follow',
      from: asHeight(1),
      to: asHeight(0),
      headersOnly: false,
      credit: 1,
    });
    void attacker.flood(() => frames[randomInt(frames.length)]!);
    void attacker.flood(() => follow, 1);
  },
  /** A thousand silent sockets a second in all, from the members' own address. */
  connections({ url }: Attacker) {
    const port = Number(new URL(url).port);
    setInterval(
      () =>
        connect(port, '127.0.0.1')
          .on('error', () => {})
          .resume(),
      TICK_MS,
    );
  },
};

export type Attack = keyof typeof attacks;
export const ATTACKS = Object.keys(attacks) as Attack[]; // the keys of a literal

/** Begins the attacks. They end with the process. */
export function attack(task: AttackTask): void {
  // Real attackers bring their own processors.
  setPriority(5);
  const { genesis, replicas } = findNetwork({ network: task.directory });
  for (const { url } of replicas)
    for (const address of ADDRESSES)
      for (const name of task.attacks) void attacks[name](new Attacker(task, genesis, url, address));
}
