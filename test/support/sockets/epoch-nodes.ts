// Nodes that serve one history of several epochs over real sockets. The test chooses each node's key and lag. Answers
// are valid unless the test replaces them.

import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import type { WebSocket, WebSocketServer } from 'ws';
import { tlsChannelBinding } from '../../../client/net/tls.ts';
import { type Bytes, equalBytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { ReceiptMaker } from '../../../daemon/gateway/receipt-maker.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import { asEpoch, asHash, asHeight, asView } from '../../../protocol/base/types.ts';
import type { EpochInclusion } from '../../../protocol/chain/block.ts';
import { signingBytes } from '../../../protocol/verify/verify.ts';
import type * as api from '../../../protocol/wire/client-messages.ts';
import {
  decodeFrame,
  decodeMessage,
  encodeFrame,
  encodePayload,
  isGatewayKind,
  isRefusal,
} from '../../../protocol/wire/codec.ts';
import { Handshake, type HandshakeMessage, type RemoteEnd } from '../../../protocol/wire/handshake.ts';
import { ConnectionKeys } from '../../../protocol/wire/rekey.ts';
import { type EpochWorld, sha256 } from '../core/epoch-world.ts';
import { tlsWebSocketServer } from './sockets.ts';
import { type Shape, truthful } from './truthful.ts';

export class EpochNode {
  readonly world: EpochWorld;
  key: SimulationKey;
  /** The last epoch that the node serves; null: the whole history. */
  epoch: number | null = null;
  /** Replaces the answer to `query-epochs`. Null sends no answer. */
  answer: ((query: api.QueryEpochs) => api.Epochs | Bytes | null) | undefined;
  /** [EPO-28] False: as a node that does not know yet that an epoch has ended. */
  inclusions = true;
  /** Replaces a chunk of the state. */
  changesChunk: (answer: api.StateHere) => api.StateHere | null = (same) => same;
  /** Replaces any message after the handshake. The node signs the result. */
  changesMessage: (message: api.GatewayMessage) => api.GatewayMessage = (same) => same;
  /** Returns the lowest block at each `follow`. */
  lowest = (): number => 1;
  /** Makes the node a liar that tells only the truth, on its later connections. */
  shape: Shape | null = null;
  app: (query: api.QueryApp) => Bytes | null = () => null;
  /** The heights whose blocks the node serves without their own certificate. */
  uncertified: readonly number[] = [];
  readonly heard: string[] = [];
  readonly submitted: Bytes[] = [];
  #server: WebSocketServer | null = null;
  #port = 0;
  readonly #apis = new Set<Api>();

  constructor(world: EpochWorld, key: SimulationKey) {
    this.world = world;
    this.key = key;
  }

  get url(): string {
    return `ws://127.0.0.1:${this.#port}`;
  }

  get known(): number {
    return Math.min(this.epoch ?? Number.POSITIVE_INFINITY, this.world.epoch.epoch);
  }

  async start(): Promise<this> {
    const server = tlsWebSocketServer(this.#port);
    server.on('connection', (socket, request) => {
      const api = new Api(socket, this, tlsChannelBinding(request.socket));
      this.#apis.add(api);
      socket.on('close', () => this.#apis.delete(api));
    });
    await once(server, 'listening');
    this.#port = (server.address() as AddressInfo).port;
    this.#server = server;
    return this;
  }

  /**
   * [EPO-23] Proves another key on the open connections.
   * By default, then sends the epoch proofs that name the key's owner.
   */
  prove(key: SimulationKey, tells: 'links' | 'nothing' = 'links'): void {
    this.key = key;
    for (const each of this.#apis) each.prove(tells === 'links');
  }

  /** Sends an invalid proof of a key. */
  forge(key: SimulationKey): void {
    this.key = key;
    const transcript = asHash(new Uint8Array(32));
    for (const each of this.#apis) each.send({ kind: 'rekey', epoch: asEpoch(1), transcript });
  }

  /** [WIRE-35] As at the start of an epoch. */
  tellLinks(): void {
    for (const each of this.#apis) each.tellLinks();
  }

  /** Drops all connections, as at the end of an epoch. */
  dropAll(): void {
    for (const socket of this.#server?.clients ?? []) socket.terminate();
    this.#apis.clear();
  }

  async stop(): Promise<void> {
    const server = this.#server;
    this.#server = null;
    if (server === null) return;
    for (const socket of server.clients) socket.terminate();
    await new Promise<void>((resolve) => server.close(() => resolve()));
  }

  /** Call this after a block is decided. */
  pump(): void {
    for (const each of this.#apis) each.pump();
  }

  inclusionAt(height: number): EpochInclusion | null {
    return this.inclusions ? this.world.inclusionAt(height, this.known) : null;
  }

  /** Returns null unless the node has the bundle's block. */
  receiptOf(digest: Bytes): api.WireReceipt | null {
    const { blocks } = this.world;
    const first = blocks.findIndex(({ block }) => block.bundles.some((each) => equalBytes(each.digest, digest)));
    const last = blocks.findIndex((_, index) => index >= first && !this.uncertified.includes(index + 1));
    if (first < 0 || last < 0 || blocks[last]!.epoch.epoch > this.known) return null;

    const chain = {
      block: blocks[first]!.block,
      links: blocks.slice(first + 1, last + 1).map(({ block }) => block.headerBytes),
      certificate: blocks[last]!.certificate,
      inclusion: this.inclusionAt(first + 1),
    };
    return new ReceiptMaker(sha256, chain).findReceipt(asHash(digest))!.receipt;
  }

  sound({ from }: api.QueryEpochs): api.Epochs {
    return { kind: 'epochs', from, proofs: this.world.links.slice(0, this.known).slice(from - 1, from + 63) };
  }
}

class Api {
  readonly #socket: WebSocket;
  readonly #node: EpochNode;
  readonly #sendFrame: (frame: Bytes) => void;
  readonly #handshake: Handshake;
  readonly #opened: (peer: RemoteEnd) => ConnectionKeys;
  #session: ConnectionKeys | null = null;
  #stream: { next: number; to: number; headersOnly: boolean; credit: number } | null = null;
  readonly #waiting = new Set<Bytes>();

  constructor(socket: WebSocket, node: EpochNode, binding: Bytes | null) {
    this.#socket = socket;
    this.#node = node;
    const send = (frame: Bytes) => socket.send(frame);
    this.#sendFrame = node.shape === null ? send : truthful(node.shape, send, () => socket.close());
    const { world, key, known } = node;
    const own = {
      crypto: native,
      chainId: world.genesis.chainId,
      epoch: world.documents[known]!.epoch,
      side: 'responder',
      key: key.publicKey,
    } as const;
    this.#opened = (peer) => new ConnectionKeys(own, peer);
    this.#handshake = new Handshake({
      ...own,
      members: world.documents[known]!.members,
      role: 'replica',
      nonce: globalThis.crypto.getRandomValues(new Uint8Array(32)),
      expected: null,
      binding,
    });
    this.#handshake.start();
    socket.on('message', (data) => this.#received(data as Buffer));
    socket.on('error', () => socket.terminate());
  }

  prove(tells: boolean): void {
    const { world, known, key } = this.#node;
    // Without epoch proofs, the node claims an unknown epoch.
    const epoch = asEpoch(world.documents[known]!.epoch + (tells ? 0 : 1));
    const message = this.#session?.changeOwnKey({ key: key.publicKey, epoch }) ?? null;
    if (message === null) return;
    this.send(message);
    if (tells) this.tellLinks();
    this.send(this.#head());
  }

  tellLinks(): void {
    const { known } = this.#node;
    if (this.#session !== null)
      this.send(this.#node.sound({ kind: 'query-epochs', from: asEpoch(Math.max(1, known)) }));
  }

  #received(data: Buffer): void {
    const { world } = this.#node;
    const frame = decodeFrame(data);
    if (isRefusal(frame)) throw new Error(`a bad frame: ${frame.refused}`);
    if (this.#session === null) {
      const step = this.#handshake.receive(frame);
      if ('refused' in step) return this.#socket.close();
      for (const message of step.send) this.send(message);
      this.#session = step.peer === null ? null : this.#opened(step.peer);
      return;
    }
    const message = decodeMessage(frame, { sha256, parameters: world.epoch.parameters });
    if (isRefusal(message)) throw new Error(`a bad message: ${message.refused}`);
    this.#node.heard.push(message.kind);
    this.#hear(message as api.ClientMessage);
  }

  #hear(message: api.ClientMessage): void {
    const { world, answer } = this.#node;
    switch (message.kind) {
      case 'query-epochs': {
        const given = answer === undefined ? this.#node.sound(message) : answer(message);
        if (given instanceof Uint8Array) this.#sendPayload('epochs', given);
        else if (given !== null) this.send(given);
        return;
      }
      case 'query-app':
        return this.send({ kind: 'app-here', found: this.#node.app(message) });
      case 'query-head':
        return this.send(this.#head());
      case 'query-checkpoint': {
        const { state } = world;
        const proof = state && { checkpoint: state.certificate, headerBytes: state.headerBytes };
        return this.send({ kind: 'checkpoint-here', proof });
      }
      case 'query-state': {
        const given = this.#node.changesChunk(world.chunk(message));
        return given === null ? undefined : this.send(given);
      }
      case 'submit': {
        const { digest } = message.bundle;
        this.#waiting.add(digest);
        const isThere = world.blocks.some(({ block }) =>
          block.bundles.some((bundle) => equalBytes(bundle.digest, digest)),
        );
        if (!isThere) this.#node.submitted.push(digest);
        this.send({ kind: 'admissions', admissions: [{ digest, code: 'pooled', height: world.height }] });
        if (!isThere) world.onBundle?.(message.bundle);
        return this.pump();
      }
      case 'query-bundle':
        if (!world.blocks.some(({ block }) => block.bundles.some((each) => equalBytes(each.digest, message.digest))))
          return this.#deny(message);
        this.#waiting.add(message.digest);
        return this.pump();
      case 'follow': {
        const lowest = asHeight(this.#node.lowest());
        if (message.from < lowest) return this.send({ kind: 'follow-end', code: 'pruned', lowest });
        this.#stream = { ...message, next: message.from };
        return this.pump();
      }
      case 'credit':
        if (this.#stream !== null) this.#stream.credit += message.blocks;
        return this.pump();
    }
  }

  #deny({ question, digest }: api.QueryBundle): void {
    const { height } = this.#head();
    this.send({ kind: 'receipts', answer: { question, digest, lowest: asHeight(1), height }, receipts: [] });
  }

  #head(): api.Head {
    const { world, known } = this.#node;
    const tip = world.blocks.findLast(({ epoch }) => epoch.epoch <= known);
    return {
      kind: 'head',
      epoch: world.documents[known]!.epoch,
      view: asView(0),
      primary: world.documents[known]!.firstPrimary,
      height: asHeight(tip?.block.header.height ?? 0),
      lowest: asHeight(1),
      quarantined: false,
      time: null,
      certificate: tip?.certificate ?? null,
    };
  }

  pump(): void {
    const { world, known } = this.#node;
    const receipts = [...this.#waiting].flatMap((digest) => {
      const receipt = this.#node.receiptOf(digest);
      if (receipt !== null) this.#waiting.delete(digest);
      return receipt ?? [];
    });
    if (receipts.length > 0) this.send({ kind: 'receipts', answer: null, receipts });

    for (let stream = this.#stream; stream !== null && stream.credit > 0; stream.credit--) {
      const found = world.blocks[stream.next - 1];
      const { uncertified } = this.#node;
      // Headers above the stream's last block follow only as its proof.
      const isAbove = stream.to !== 0 && stream.next > stream.to;
      if (found === undefined || found.epoch.epoch > known || (isAbove && !uncertified.includes(stream.next - 1)))
        return;
      const { block } = found;
      const certificate = uncertified.includes(stream.next) ? null : found.certificate;
      const bundles =
        stream.headersOnly || isAbove ? null : block.bundles.map(({ payload, signature }) => ({ payload, signature }));
      stream.next += 1;
      const inclusion = this.#node.inclusionAt(block.header.height);
      this.send({
        kind: 'follow-blocks',
        blocks: [{ headerBytes: block.headerBytes, bundles, certificate, inclusion }],
      });
    }
  }

  send(given: api.GatewayMessage | HandshakeMessage): void {
    const message = isGatewayKind(given.kind) ? this.#node.changesMessage(given as api.GatewayMessage) : given;
    this.#sendPayload(message.kind, encodePayload(message), message);
  }

  #sendPayload(
    kind: api.GatewayMessage['kind'] | HandshakeMessage['kind'],
    payload: Bytes,
    message: object = { kind },
  ): void {
    const { key, world } = this.#node;
    const signature = key.sign(signingBytes(world.genesis.chainId, message as never, payload));
    this.#sendFrame(encodeFrame({ kind, payload, sender: key.publicKey, signature }));
  }
}
