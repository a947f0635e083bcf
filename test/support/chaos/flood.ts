// A client that floods all gateways, and ignores answers and refusals. It sends valid bundles of many tiny
// transactions, each in its own session, and also oversized frames.

import { randomBytes } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import WebSocket from 'ws';
import type { KnownReplica, Network } from '../../../cli/shared/network.ts';
import type { Bytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { asEpoch } from '../../../protocol/base/types.ts';
import {
  decodeFrame,
  encodeFrame,
  encodePayload,
  frameSigningBytes,
  type Message,
} from '../../../protocol/wire/codec.ts';
import { Handshake } from '../../../protocol/wire/handshake.ts';
import { eventually } from '../eventually.ts';

const bufferedBytesMax = 256 << 10;

/** Tells flood transactions from those of submitters, which have names. */
export const isOfFlood = (transaction: Bytes): boolean => transaction.length === 1;

export class Flood {
  /** Bundles that a socket took. */
  sent = 0;
  /** Connections that a replica has ended. */
  ended = 0;
  readonly #network: Network;
  readonly #sockets = new Set<WebSocket>();
  #stopping = false;
  readonly #work: Promise<unknown>;

  /** `greedy`: clients at each replica. */
  constructor(network: Network, greedy: number) {
    this.#network = network;
    this.#work = Promise.all(
      network.replicas.flatMap((replica) =>
        Array.from({ length: greedy }, (_, i) => this.#pour(replica, `greedy-${replica.name}-${i}`)),
      ),
    );
  }

  async close(): Promise<void> {
    this.#stopping = true;
    for (const ws of this.#sockets) ws.terminate();
    await eventually('the floods end', () => this.#work);
  }

  async #pour(replica: KnownReplica, name: string): Promise<void> {
    const { genesis } = this.#network;
    const tiny = Array.from({ length: genesis.initial.parameters.bundleTransactionsMax }, (_, i) => Uint8Array.of(i));
    for (let session = 1; !this.#stopping;) {
      const { key } = new SimClient(genesis, name);
      const ws = await this.#open(replica, key);
      while (ws.readyState === WebSocket.OPEN && !this.#stopping) {
        const client = new SimClient(genesis, name, session++, key);
        const { payload, signature } = client.bundle(tiny);
        ws.send(encodeFrame({ kind: 'submit', payload, signature, sender: key.publicKey }));
        this.sent += 1;
        // Too large for any frame. The first one comes early, since a replica reads a flood slowly.
        if (session % 512 === 16) ws.send(new Uint8Array(16 << 20));
        do await pause(5);
        while (ws.bufferedAmount > bufferedBytesMax && ws.readyState === WebSocket.OPEN);
      }
      this.#sockets.delete(ws);
      if (!this.#stopping) this.ended += 1;
    }
  }

  /** If the gateway is down, the returned socket is already closed. */
  async #open({ name, url }: KnownReplica, key: SimClient['key']): Promise<WebSocket> {
    const { genesis } = this.#network;
    const { chainId } = genesis;
    const { members } = genesis.initial;
    const ws = new WebSocket(`${url}/client`, { perMessageDeflate: false });
    this.#sockets.add(ws);
    const handshake = new Handshake({
      crypto: native,
      chainId,
      epoch: asEpoch(0),
      members,
      side: 'initiator',
      role: 'client',
      key: key.publicKey,
      nonce: randomBytes(32),
      expected: members.find((member) => member.name === name)!.publicKey,
    });
    const say = (messages: readonly Message[]) => {
      for (const message of messages) {
        const payload = encodePayload(message);
        const signature = key.sign(frameSigningBytes(chainId, message.kind, payload));
        ws.send(encodeFrame({ kind: message.kind, payload, sender: key.publicKey, signature }));
      }
    };
    await new Promise<void>((resolve) => {
      ws.on('error', () => undefined);
      ws.once('close', () => resolve());
      ws.once('open', () => say(handshake.start()));
      let isUp = false;
      ws.on('message', (data: Buffer) => {
        const frame = decodeFrame(data);
        if (isUp || 'refused' in frame) return;
        const step = handshake.receive(frame);
        if ('refused' in step) return ws.terminate();
        say(step.send);
        isUp = step.peer !== null;
        if (isUp) resolve();
      });
    });
    return ws;
  }
}
