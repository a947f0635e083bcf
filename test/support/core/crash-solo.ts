// One crash-fault core, driven by hand.
// The test supplies the peers' messages, and reads the answers as short lines of text.

import { leafHash } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import { MerkleTree } from '../../../crypto/tree.ts';
import { SimDisk } from '../../../lab/sim/world/disk.ts';
import { assert } from '../../../protocol/base/assert.ts';
import { asEpoch, asHeight, asMillis, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Genesis, GenesisDocument } from '../../../protocol/chain/genesis.ts';
import type { Core, Input, Ready } from '../../../protocol/core.ts';
import { makeCore } from '../../../protocol/cores.ts';
import { type CrashState, newState } from '../../../protocol/crash/state.ts';
import { buildBlockFromValue, makeValue } from '../../../protocol/crash/value.ts';
import { CatchUp } from '../../../protocol/engine/catch-up.ts';
import { ChainState, STATE_CHUNKS } from '../../../protocol/engine/chain-state.ts';
import { checkpointContentOf } from '../../../protocol/engine/checkpoints.ts';
import type { CoreOptions, CoreRecovery } from '../../../protocol/engine/start.ts';
import type { SharedPeer } from '../../../protocol/engine/state.ts';
import { encodePayload } from '../../../protocol/wire/codec.ts';
import { asVerified, type ReplicaMessage, type Status } from '../../../protocol/wire/replica-messages.ts';
import { genesisWith, sha256, start } from './epoch-world.ts';
import { epoch, other, small, T } from './solo.ts';

export type Step = Input;

/** Returns the genesis of a chain of three members. */
export function chainOf(
  protocol: GenesisDocument['protocol'],
  parameters: GenesisDocument['parameters'] = {},
): Genesis {
  const fields = { protocol, parameters };
  return genesisWith(['a', 'b', 'c'], fields).genesis;
}

const signedBy = <M extends ReplicaMessage>(sender: number, message: M) =>
  asVerified({ sender: asReplicaId(sender), message, payload: encodePayload(message), signature: new Uint8Array(64) });

export const heard = (sender: number, message: ReplicaMessage) =>
  ({ type: 'message', signed: signedBy(sender, message) }) as const;
export const connected = (peer: number): Step => ({ type: 'connected', peer: asReplicaId(peer) });
export const disconnected = (peer: number): Step => ({ type: 'disconnected', peer: asReplicaId(peer) });

/** Returns the status of a replica that has decided nothing and hears no leader. */
export const statusWith = (more: Partial<Status> = {}): Status => ({
  kind: 'status',
  epoch,
  view: asView(0),
  active: false,
  height: asHeight(0),
  hash: other(0),
  stable: asHeight(0),
  lowest: asHeight(1),
  time: asWallTime(start),
  voting: true,
  diskLow: false,
  suspects: false,
  ...more,
});
export const status = (sender: number, more: Partial<Status> = {}) => heard(sender, statusWith(more));

/** Returns null for statuses and for the requests of catch-up. */
function lineOf(message: ReplicaMessage): string | null {
  switch (message.kind) {
    case 'vote':
    case 'request-vote':
      return `${message.kind} in term ${message.term}`;
    case 'appended':
      return `holds ${message.match} in term ${message.term}`;
    case 'raft-reject':
      return `back to ${message.last} in term ${message.term}`;
    case 'append-entries':
      return message.entry === null ? `decided ${message.decided}` : `entry ${message.prev + 1}`;
    default:
      return message.kind === 'status' || message.kind.startsWith('fetch-') ? null : message.kind;
  }
}

const messagesOf = ({ pledges, send, resend }: Ready) => [
  ...pledges.map(({ pledge, to, broadcast }) => ({ to: to ?? (broadcast ? 'all' : 'self'), message: pledge })),
  ...send,
  ...resend.map(({ to, signed }) => ({ to, message: signed.message })),
];

/**
 * Methods that take steps return the sent messages, as lines like "0: vote in term 2".
 * A line begins with its receivers.
 */
export class CrashSolo {
  readonly options: CoreOptions;
  readonly disk = new SimDisk();
  /** The output of every step so far. */
  readonly outs: Ready[] = [];
  core: Core;
  /** Milliseconds since the start. */
  now = 0;
  /** Decided by the other replicas. */
  readonly #chainState: ChainState;
  #unsynced: Step[] = [];

  constructor(genesis: Genesis, self = 2) {
    this.options = { genesis, self: asReplicaId(self), crypto: native };
    this.#chainState = new ChainState(this.options);
    this.core = this.#boot(null, 0);
  }

  #boot(log: CoreRecovery['log'], view: number): Core {
    return makeCore(
      this.options,
      { log, guard: { view: asView(view), led: null, lock: null } },
      asMillis(start + this.now),
    );
  }

  /** Starts again from the disk, with a guard that remembers this term. */
  restart(guardedTerm = 0): void {
    this.#unsynced = [];
    this.core = this.#boot(this.disk.recover(), guardedTerm);
  }

  /** Takes one step. Its pledges do not come back before the next `take`. */
  step(...inputs: Step[]): string[] {
    assert(this.outs.length < 500, 'the core comes to rest');
    const out = this.core.step(inputs, asMillis(start + this.now));
    this.outs.push(out);
    this.disk.write(out.records);
    for (const { pledge } of out.pledges)
      this.#unsynced.push({ type: 'own', signed: signedBy(this.options.self, pledge) });
    const said = messagesOf(out).flatMap(({ to, message }) =>
      lineOf(message) === null ? [] : `${to}: ${lineOf(message)}`,
    );
    return [...said, ...out.refusals.map(({ code }) => `refused: ${code}`)];
  }

  /** Takes steps until all pledges have come back and nothing is due. */
  take(...inputs: Step[]): string[] {
    const lines = this.step(...inputs);
    while (this.#unsynced.length > 0 || this.#wakeAt <= this.now) lines.push(...this.step(...this.#unsynced.splice(0)));
    return lines;
  }

  get #wakeAt(): number {
    return (this.outs.at(-1)?.wakeAt ?? start) - start;
  }

  /** Lets time pass. The core wakes when it has asked to, and gets these inputs each time. */
  wait(ms: number, ...inputs: Step[]): string[] {
    const lines: string[] = [];
    for (const end = this.now + ms; this.now < end;) {
      this.now = Math.min(end, this.#wakeAt);
      lines.push(...this.take(...inputs));
    }
    return lines;
  }

  /** Returns when the core starts its next election, or null if it starts none within 4 T. Node 1 hears no leader. */
  electionAt(): number | null {
    const before = this.events('view-change-started').length;
    const end = this.now + 4 * T;
    this.take(connected(1), status(1));
    while (this.events('view-change-started').length === before) {
      if (this.now >= end) return null;
      this.wait(this.#wakeAt - this.now, status(1));
    }
    return this.now;
  }

  events(type: Ready['events'][number]['type']) {
    return this.outs.flatMap(({ events }) => events.filter((event) => event.type === type));
  }

  /** Returns all messages of a kind that the core has sent or pledged. */
  sent<K extends ReplicaMessage['kind']>(kind: K) {
    const all = this.outs.flatMap(messagesOf).map(({ message }): ReplicaMessage => message);
    return all.filter((message): message is Extract<ReplicaMessage, { kind: K }> => message.kind === kind);
  }

  /** True if its last status says that it leads or hears a leader. */
  get isActive(): boolean {
    return this.sent('status').at(-1)?.active === true;
  }

  get height(): number {
    return this.core.explain().height;
  }

  wants({ signed }: ReturnType<typeof heard>): boolean {
    return this.core.isWorthVerifying(signed.message, signed.sender);
  }

  value(slot: number, proposer = 0, bundles: readonly SignedBundle[] = []): Block {
    const fields = { slot: asHeight(slot), bundles, time: asWallTime(start), proposer: asReplicaId(proposer) };
    return makeValue({ sha256, epoch, chainState: this.#chainState }, fields);
  }

  /** The others decide this value next. Returns its block. */
  decideElsewhere(value: Block): Block {
    const extension = buildBlockFromValue(this.#chainState, [], value);
    this.#chainState.apply(extension);
    return extension.block;
  }

  /** The others decide this value next, and the core fetches its block from node 1. */
  fetch(value: Block): string[] {
    const block = this.decideElsewhere(value);
    const { height } = block.header;
    const certificate = { phase: 'commit', epoch, view: asView(0), height, hash: block.hash, signatures: [] } as const;
    this.take(connected(1), status(1, { height: asHeight(100) }));
    return this.take(heard(1, { kind: 'blocks', blocks: [{ block, certificate }], tail: null }), status(1));
  }

  /** The others decide these values, and the core takes the state after them from node 1. */
  install(values: readonly Block[]): void {
    const { header, headerBytes } = values.map((value) => this.decideElsewhere(value)).at(-1)!;
    const chunks: Uint8Array[] = Array.from({ length: STATE_CHUNKS }, () => new Uint8Array(0));
    for (const { chunk, bytes } of this.#chainState.checkpoint().changed) chunks[chunk] = bytes;
    const tree = new MerkleTree(
      sha256,
      chunks.map((bytes) => leafHash(sha256, bytes)),
    );
    const signatures = [0, 1].map((id) => ({ replica: asReplicaId(id), signature: new Uint8Array(64) }));
    this.take(connected(1), status(1, { height: asHeight(100), lowest: asHeight(100) }));
    this.take(
      heard(1, {
        kind: 'checkpoint-proof',
        checkpoint: { ...checkpointContentOf(this.#chainState), signatures },
        headerBytes,
      }),
      ...chunks
        .map((bytes, chunk) =>
          heard(1, { kind: 'state-chunk', height: header.height, chunk, bytes, proof: tree.inclusionProof(chunk) }),
        )
        .reverse(), // the order of the requests
      status(1),
    );
    assert(this.height === header.height, 'the state is installed');
  }
}

export const plain = chainOf('multi-paxos', small);
const NOW = 10_000;

/** The state of node 2 of three, which has decided five blocks. */
export function stateOf(genesis = plain): CrashState {
  const self = asReplicaId(2);
  const actions = { onCertificate() {}, decideFetched() {}, installState() {} };
  const s = newState({ genesis, self, crypto: native }, null, asMillis(NOW), new CatchUp(actions));
  while (s.chainState.height < 5)
    s.chainState.apply(s.chainState.build([], { bundles: [], time: asWallTime(0), proposer: self })!);
  return s;
}

/** The same with peers from node 0 on. They are well and hear no leader, but for these changes. */
export function withPeers(...changes: Partial<SharedPeer>[]): CrashState {
  const s = stateOf();
  const well = {
    connected: true,
    heardAt: s.now,
    heard: 'status',
    status: statusWith({ height: s.chainState.height }),
    wallAheadMs: 0,
  };
  for (const [id, change] of changes.entries()) s.peers.set(asReplicaId(id), { ...well, ...change });
  return s;
}

export const silentFor = (ms: number) => ({ heardAt: asMillis(NOW - ms) });
export const inOtherEpoch = { status: statusWith({ epoch: asEpoch(1), height: asHeight(5) }) };
