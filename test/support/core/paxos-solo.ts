// One Paxos core, driven by hand.
// The test writes what the peers send, and reads what the replica does, in one short notation:
//
//   accept 4 a1                  in ballot 4, the value with transaction "a" in slot 1; "_1" is a no-op, and "end1"
//   ends the epoch promise 7 decided=1 b2@4     b2 was accepted under number 4; "set=4/1/0,2" adds a working set:
//   ballot, cutoff, members reject 7 to 1                a message without "to" goes to all
//   again accepted 4 a1          a pledge is retransmitted

import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { SimDisk } from '../../../lab/sim/world/disk.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { asHeight, asMillis, asReplicaId, asView, asWallTime, type Hash } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Genesis, GenesisDocument } from '../../../protocol/chain/genesis.ts';
import type { RecoveredLog } from '../../../protocol/chain/log-records.ts';
import type { Audience, Core, CoreEvent, Input, Ready } from '../../../protocol/core.ts';
import { makeCore } from '../../../protocol/cores.ts';
import { makeValue } from '../../../protocol/crash/value.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { CoreOutput } from '../../../protocol/engine/output.ts';
import { Acceptor } from '../../../protocol/paxos/acceptor.ts';
import {
  asVerified,
  type ReplicaMessage,
  type Status,
  type WorkingSet,
} from '../../../protocol/wire/replica-messages.ts';
import { adding, controlFor, genesisWith, sha256, start } from './epoch-world.ts';
import { epoch, signatureOf, T, text } from './solo.ts';

export const HEARTBEAT = 100;
/** Retransmission is due after T/2, and happens at the next heartbeat. */
export const RETRANSMIT = 300;

export interface Options {
  readonly n?: number;
  readonly self?: number;
  readonly parameters?: GenesisDocument['parameters'];
}

export const signedBy = <M extends ReplicaMessage>(sender: number, message: M) =>
  asVerified({ sender: asReplicaId(sender), message, payload: new Uint8Array(0), signature: signatureOf(sender) });

/** Saves making the keys again. A genesis never changes. */
const geneses = new Map<string, Genesis>();
function genesisFor(protocol: Protocol, { n = 3, parameters }: Options): Genesis {
  const more = { protocol, parameters: { window: 4, ...parameters } };
  const key = JSON.stringify([n, more]);
  const genesis = geneses.get(key) ?? genesisWith([...'abcdefg'.slice(0, n)], more).genesis;
  geneses.set(key, genesis);
  return genesis;
}

const idsOf = (list: string) => list.split(',').map((id) => asReplicaId(Number(id)));
function workingSetOf(words: string): WorkingSet {
  const [ballot, cutoff, members = ''] = words.split('/');
  return { ballot: asView(Number(ballot)), cutoff: asHeight(Number(cutoff)), members: idsOf(members) };
}

/**
 * By default replica 0 of 3, with a window of 4, connected to all.
 * Each action returns what the replica does, without statuses and checkpoints.
 */
export class PaxosSolo {
  core: Core;
  now = start;
  /** If true, pledges become durable only with `sync`. */
  isDiskSlow = false;
  /** The last status that the replica has sent. */
  status: Status | null = null;
  readonly events: CoreEvent[] = [];
  readonly disk = new SimDisk();
  readonly others: readonly number[];
  readonly #self: number;
  readonly #genesis: Genesis;
  readonly #chainState: ChainState;
  readonly #values = new Map<string, Block>();
  readonly #names = new Map<string, string>();
  readonly #statuses = new Map<number, string>();
  readonly #unsynced: Input[] = [];
  #wakeAt = start;
  #readRound = 0;

  constructor(protocol: Protocol, options: Options = {}) {
    this.#self = options.self ?? 0;
    this.#genesis = genesisFor(protocol, options);
    this.#chainState = new ChainState({ crypto: native, genesis: this.#genesis });
    this.others = this.#genesis.initial.members.map(({ id }) => id).filter((id) => id !== this.#self);
    this.core = this.#coreFrom(null);
    this.step();
  }

  #coreFrom(log: RecoveredLog | null): Core {
    const options = { genesis: this.#genesis, self: asReplicaId(this.#self), crypto: native };
    const guard = { view: asView(0), led: null, lock: null };
    return makeCore(options, { log, guard, connected: this.others.map(asReplicaId) }, asMillis(this.now));
  }

  restart(): string {
    this.core = this.#coreFrom(this.disk.recover());
    return this.step();
  }

  // ---- actions

  step(...inputs: Input[]): string {
    const lines: string[] = [];
    let next = inputs;
    do {
      const out = this.core.step(next, asMillis(this.now));
      this.disk.write(out.records);
      this.events.push(...out.events);
      this.#wakeAt = out.wakeAt;
      lines.push(...this.#linesOf(out));
      for (const { pledge } of out.pledges) this.#unsynced.push({ type: 'own', signed: signedBy(this.#self, pledge) });
      next = this.isDiskSlow ? [] : this.#unsynced.splice(0);
    } while (next.length > 0);
    return lines.join('; ');
  }

  /** Makes the oldest pledge durable. */
  sync(): string {
    return this.step(...this.#unsynced.splice(0, 1));
  }

  from(sender: number, message: string | ReplicaMessage): Input {
    return { type: 'message', signed: signedBy(sender, typeof message === 'string' ? this.#parse(message) : message) };
  }

  /** Each sender sends each message, all in one step. */
  hear(senders: number | readonly number[], ...messages: (string | ReplicaMessage)[]): string {
    return this.step(...[senders].flat().flatMap((sender) => messages.map((message) => this.from(sender, message))));
  }

  submit(name: string): string {
    return this.step({ type: 'bundle', bundle: this.#bundle(name) });
  }

  read(): string {
    return this.step({ type: 'read', id: 1 });
  }

  connect(peer: number): string {
    return this.step({ type: 'connected', peer: asReplicaId(peer) });
  }

  disconnect(peer: number): string {
    return this.step({ type: 'disconnected', peer: asReplicaId(peer) });
  }

  // ---- time

  /** These peers send this status now and whenever time passes. By default they say that they hear no leader. */
  alive(peers = this.others, status = 'status 0'): string {
    for (const peer of peers) this.#statuses.set(peer, status);
    return this.hear(peers, status);
  }

  silence(...peers: number[]): void {
    for (const peer of peers) this.#statuses.delete(peer);
  }

  wait(ms: number): string {
    return [...this.#ticks(ms)].filter(Boolean).join('; ');
  }

  /**
   * Returns the milliseconds until the replica does this, or until the condition holds;
   * infinity if `msMax` passes first.
   */
  until(what: RegExp | (() => boolean), msMax = 6 * T): number {
    const since = this.now;
    for (const done of this.#ticks(msMax))
      if (what instanceof RegExp ? what.test(done) : what()) return this.now - since;
    return Number.POSITIVE_INFINITY;
  }

  stall(ms: number): string {
    this.now += ms;
    return this.step({ type: 'stalled', what: 'loop', ms });
  }

  /** Wakes the core exactly when it asks for that. */
  *#ticks(ms: number): Generator<string> {
    const end = this.now + ms;
    for (let spins = 0; this.now < end;) {
      spins = this.#wakeAt > this.now ? 0 : spins + 1;
      if (spins > 2) throw new Error('the core never sleeps');
      this.now = Math.max(this.now, Math.min(end, this.#wakeAt));
      yield this.step(...[...this.#statuses].map(([peer, status]) => this.from(peer, status)));
    }
  }

  // ---- questions

  /** Returns those of the messages that the replica wants from this sender. */
  wanted(sender: number, ...messages: string[]): string {
    return messages
      .filter((message) => this.core.isWorthVerifying(this.#parse(message), asReplicaId(sender)))
      .join('; ');
  }

  get waits(): string {
    const { waits } = this.core.explain();
    return waits.map((w) => `${w.what} ${w.height}: ${w.have}/${w.need} without ${w.missing}`).join('; ');
  }

  // ---- the notation

  /** Returns the replica's own value of this name, or else a value of the first peer. */
  value(name: string): Block {
    const known = this.#values.get(name);
    if (known !== undefined) return known;
    const slot = asHeight(Number(name.replace(/\D+/, '')));
    const bundles = name.startsWith('_') ? [] : [this.#bundle(name.replace(/\d+/, ''))];
    const proposer = asReplicaId(this.others[0]!);
    const value = makeValue(
      { sha256, epoch, chainState: this.#chainState },
      { slot, bundles, time: asWallTime(start), proposer },
    );
    this.#remember(value);
    return value;
  }

  #bundle(name: string): SignedBundle {
    const by = this.#genesis.initial.members.map((member) => member.name);
    const transaction =
      name === 'end'
        ? controlFor(this.#chainState.document, { changes: [adding('z')], by, joins: { z: 0 } })
        : text(name);
    const bundle = new SimClient(this.#genesis, name, 1, standInKey(name)).bundle([transaction]);
    this.#names.set(toHex(bundle.digest), name);
    return bundle;
  }

  #nameOf(hash: Hash): string {
    return this.#names.get(toHex(hash)) ?? '?';
  }

  #contentOf(bundles: readonly SignedBundle[]): string {
    return bundles.map(({ digest }) => this.#nameOf(digest)).join('') || '_';
  }

  #remember(value: Block): string {
    const name = `${this.#contentOf(value.bundles)}${value.header.height}`;
    this.#values.set(name, value);
    this.#names.set(toHex(value.hash), name);
    return name;
  }

  #parse(line: string): ReplicaMessage {
    const [kind, first = '', ...rest] = line.split(' ');
    if (kind === 'block-data') return { kind, block: this.value(first) };
    const field = (name: string) => rest.find((word) => word.startsWith(`${name}=`))?.split('=')[1];
    const height = (name: string) => asHeight(Number(field(name) ?? 0));
    const position = (name: string) => ({ slot: this.value(name).header.height, hash: this.value(name).hash });
    const ballot = asView(Number(first));
    switch (kind) {
      case 'prepare':
        return { kind: 'paxos-prepare', epoch, ballot };
      case 'reject':
      case 'take-over':
      case 'configured':
        return { kind, epoch, ballot };
      case 'promise': {
        const reports = rest.filter((word) => word.includes('@')).map((word) => word.split('@'));
        const accepted = reports.map(([name = '', number]) => ({ ...position(name), ballot: asView(Number(number)) }));
        const set = field('set');
        return { kind, epoch, ballot, decided: height('decided'), accepted, working: set ? workingSetOf(set) : null };
      }
      case 'accept':
      case 'fast-accept':
        return { kind, epoch, ballot, value: this.value(rest.join()) };
      case 'accepted':
      case 'fast-accepted':
        return { kind, epoch, ballot, positions: rest.map(position) };
      case 'configure':
        return { kind, epoch, ballot, cutoff: height('cutoff'), members: idsOf(field('members') ?? '') };
      case 'open-round':
        return { kind, epoch, ballot, from: height('from') };
      case 'read-query':
        return { kind, epoch, ballot, round: 1 };
      case 'read-reply':
        return { kind, epoch, ballot, round: this.#readRound, height: height('height') };
      case 'status':
        return {
          ...this.status!,
          view: ballot,
          active: rest.includes('active'),
          suspects: false,
          time: asWallTime(this.now),
        };
      default:
        throw new Error(`no such message: ${line}`);
    }
  }

  #wordsOf(message: ReplicaMessage): (string | number)[] {
    switch (message.kind) {
      case 'paxos-prepare':
        return ['prepare', message.ballot];
      case 'promise': {
        const { kind, ballot, decided, accepted, working } = message;
        const reports = accepted.map((position) => `${this.#nameOf(position.hash)}@${position.ballot}`);
        const set = working === null ? [] : [`set=${working.ballot}/${working.cutoff}/${working.members}`];
        return [kind, ballot, ...(decided > 0 ? [`decided=${decided}`] : []), ...reports, ...set];
      }
      case 'accept':
      case 'fast-accept':
        return [message.kind, message.ballot, this.#remember(message.value)];
      case 'accepted':
      case 'fast-accepted':
        return [message.kind, message.ballot, ...message.positions.map(({ hash }) => this.#nameOf(hash))];
      case 'configure':
        return [message.kind, message.ballot, `cutoff=${message.cutoff}`, `members=${message.members}`];
      case 'open-round':
        return [message.kind, message.ballot, `from=${message.from}`];
      case 'read-reply':
        return [message.kind, message.ballot, `height=${message.height}`];
      case 'fetch-block':
        return ['fetch', this.#nameOf(message.hash)];
      case 'batch':
        return [message.kind, this.#contentOf(message.bundles)];
      default:
        return 'ballot' in message ? [message.kind, message.ballot] : [message.kind];
    }
  }

  #linesOf(out: Ready): string[] {
    for (const { message } of out.send) {
      if (message.kind === 'status') this.status = message;
      if (message.kind === 'read-query') this.#readRound = message.round;
    }
    const line = (message: ReplicaMessage, to: Audience | 'self' = 'all') =>
      `${this.#wordsOf(message).join(' ')}${to === 'all' ? '' : ` to ${to}`}`;
    return [
      ...out.refusals.map(({ code }) => `refuse ${code}`),
      ...out.deliver.map(({ block }) => `decide ${this.#contentOf(block.bundles)}${block.header.height}`),
      ...out.send.map(({ message, to }) => line(message, to)),
      ...out.pledges.map(({ pledge, broadcast, to }) => line(pledge, broadcast ? to : 'self')),
      ...out.resend.map(({ signed, to }) => `again ${line(signed.message, to)}`),
      ...out.reads.map((answer) => `read ${'height' in answer ? answer.height : answer.refused}`),
    ].filter((each) => !/status|checkpoint/.test(each));
  }
}

export const one = asHeight(1);
export const two = asHeight(2);
export const four = asView(4);
export const peer = asReplicaId(1);

export function bareAcceptor() {
  const out = new CoreOutput();
  const values = new PaxosSolo('multi-paxos');
  const host = { epoch, self: asReplicaId(0), chainState: { height: asHeight(0) }, out };
  const slotsSaid = () =>
    out.pledges.map(({ pledge }) => ('positions' in pledge ? pledge.positions.map(({ slot }) => slot) : []));
  return { acceptor: new Acceptor(), host, out, slotsSaid, value: (slot: number) => values.value(`_${slot}`) };
}

export const multi = (options: Options = {}) => new PaxosSolo('multi-paxos', options);

/** Replica 0 leads ballot 3, after this promise of replica 1. */
export function leader(promise = 'promise 3'): PaxosSolo {
  const r = multi();
  r.alive();
  r.hear(1, promise);
  return r;
}

/** Replica 2 has promised ballot 4, and hears its leader, replica 1. */
export function follower(): PaxosSolo {
  const r = multi({ self: 2 });
  r.hear(1, 'prepare 4', 'status 4 active');
  return r;
}

export const isLeaderless = (r: PaxosSolo) => () => !r.status?.active;
