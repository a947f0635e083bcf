// A model of Paxos as Lamport's papers give it, for the course. model.ts says why there are models, and how they run.
//
// Every server is an acceptor and a learner, and may be a proposer. The rules come from three papers:
//   - Paxos Made Simple. Section 2.2 has the two phases. The proposer is the distinguished learner of section 2.3. One
//     phase 1 covers all slots from the proposer's first open one, as in section 3.
//   - Cheap Paxos, section 3.1. Commands in the log change the members, `ALPHA` slots later. The mains
//     together are a quorum, and so is a majority that includes a main.
//   - Fast Paxos, sections 3.1 and 3.2. After an `any` message an acceptor takes the first value that a client sends,
//     and tells every learner. This model has fast rounds only in slot 1.
//
// Invariant: if every value comes from `propose`, no slot gets two decided values. `ask` skips the rule for the value,
// which is how a visitor's wrong choice forks the log.
//
// Example: two promises report "pay Eve" from ballot 1 and "pay Bob" from ballot 2. `boundValue` returns "pay Bob".

import { Model, type ModelOptions, type ServerLook, said } from './model.ts';
import type { MessageLook } from './moment.ts';
import { shortNameOf } from './payments.ts';
import { ALICE, type LogCell } from './picture.ts';

export const NO_OP = 'no-op';

/**
 * The paper's α. A change in slot i counts from slot i + α on. So a proposer must know slot i before it uses slot i +
 * α, or it might count the votes of the wrong members.
 */
const ALPHA = 2;

export interface Proposal {
  readonly ballot: number;
  readonly value: string;
}

type Message =
  | { readonly kind: 'request'; readonly value: string }
  | { readonly kind: 'prepare'; readonly ballot: number; readonly first: number }
  | { readonly kind: 'promise'; readonly ballot: number; readonly accepted: ReadonlyMap<number, Proposal> }
  | { readonly kind: 'refusal'; readonly promised: number }
  | ({ readonly kind: 'accept' | 'accepted'; readonly slot: number } & Proposal)
  | { readonly kind: 'chosen'; readonly value: string; readonly decided: ReadonlyMap<number, string> }
  | { readonly kind: 'any'; readonly ballot: number }
  | { readonly kind: 'forget'; readonly last: number };

class Server {
  promised = 0;
  readonly accepted = new Map<number, Proposal>();
  /** The fast round in which this acceptor may take any value, or 0. */
  fastBallot = 0;
  /** An auxiliary has erased all slots up to this one. */
  forgotten = 0;
  /** The ballot of this server as a proposer, or 0. A crash or a refusal ends it. */
  ballot = 0;
  promises = new Map<number, ReadonlyMap<number, Proposal>>();
  /** The values that this proposer has asked for in its ballot, by slot. */
  asked = new Map<number, string>();
  /** The acceptances that this learner has heard of. */
  readonly votes: ({ readonly from: number; readonly slot: number } & Proposal)[] = [];
  readonly decided = new Map<number, string>();
}

export interface PaxosOptions extends ModelOptions {
  /** The title of a proposer that has its promises. A `coordinator` calls its ballots rounds. */
  readonly title?: 'leader' | 'coordinator';
  /** The number of open slots that a proposer may use. Default: α. More break the rule. */
  readonly window?: number;
  readonly auxiliaries?: readonly number[];
  /** The members that each of these values puts in force, once it is chosen. */
  readonly changes?: Readonly<Record<string, readonly number[]>>;
}

export class PaxosModel extends Model<Message> {
  protected readonly slotWord = 'slot';
  readonly #options: PaxosOptions;
  readonly #servers: Server[];
  readonly #usedBallots = new Set<number>();
  readonly #fastBallots = new Set<number>();

  constructor(options: PaxosOptions) {
    super(options);
    this.#options = options;
    this.#servers = Array.from({ length: options.n }, () => new Server());
  }

  protected get ids(): number[] {
    return [...this.#servers.keys()];
  }

  /** Adds a server, which is no member until a change names it. */
  addSpare(): void {
    this.#servers.push(new Server());
  }

  override crash(id: number): void {
    super.crash(id);
    this.#servers[id]!.ballot = 0;
  }

  /** Breaks the rule: the acceptor has kept its promise only in memory, and has lost it. */
  forgetPromise(id: number): void {
    this.#servers[id]!.promised = 0;
  }

  /** Alice sends a value to these servers. */
  hand(value: string, ...ids: number[]): void {
    this.send(ALICE, ids, { kind: 'request', value });
  }

  /** Phase 1a. By default an auxiliary is not asked. Throws if the ballot was used before. */
  prepare(id: number, ballot: number, acceptors = this.#mainsAt(id, this.#firstOpen(id))): void {
    this.#begin(id, ballot);
    this.send(id, acceptors, { kind: 'prepare', ballot, first: this.#firstOpen(id) });
  }

  /** True if the proposer knows the members of this slot, and has the promises of a quorum of them. */
  mayPropose(id: number, slot = 1): boolean {
    const { ballot, promises } = this.#servers[id]!;
    const isNear = slot < this.#firstOpen(id) + (this.#options.window ?? ALPHA);
    return ballot > 0 && isNear && this.#isQuorum(id, slot, [...promises.keys()]);
  }

  /**
   * Returns the value that the promises force on the proposer, or undefined if it is free. Only the highest ballot that
   * they report counts. If that was a fast round with several values, the value is the one that may have had a fast
   * quorum, with the help of all acceptors that have not answered (Fast Paxos, figure 2).
   */
  boundValue(id: number, slot = 1): string | undefined {
    const { promises } = this.#servers[id]!;
    const reports = [...promises.values()].flatMap((accepted) => accepted.get(slot) ?? []);
    const highest = Math.max(...reports.map(({ ballot }) => ballot));
    const values = reports.filter(({ ballot }) => ballot === highest).map(({ value }) => value);
    if (new Set(values).size <= 1) return values[0];
    const silent = this.ids.length - promises.size;
    return values.find((value) => values.filter((each) => each === value).length + silent >= this.#fastQuorum);
  }

  /** Phase 2a, by the rule: asks for `wish` only if the proposer is free, and for one value in a ballot. */
  propose(id: number, wish: string, slot = 1, acceptors?: readonly number[]): void {
    const { decided, asked } = this.#servers[id]!;
    // The promises say nothing about a slot that the proposer had already learned.
    this.ask(id, decided.get(slot) ?? asked.get(slot) ?? this.boundValue(id, slot) ?? wish, slot, acceptors);
  }

  /** Phase 2a, with any value. Throws without the promises of a quorum. */
  ask(id: number, value: string, slot = 1, acceptors: readonly number[] = this.#mainsAt(id, slot)): void {
    if (!this.mayPropose(id, slot))
      throw new Error(`node-${id} lacks the promises for slot ${slot}, or an earlier decision`);
    const { ballot, asked } = this.#servers[id]!;
    asked.set(slot, value);
    this.send(id, acceptors, { kind: 'accept', ballot, slot, value });
  }

  /** Proposes in each usable slot up to the last one that a promise reports. A free slot gets a no-op. */
  takeOver(id: number): void {
    const reported = [...this.#servers[id]!.promises.values()].flatMap((accepted) => [...accepted.keys()]);
    for (let slot = this.#firstOpen(id); slot <= Math.max(...reported) && this.mayPropose(id, slot); slot++)
      this.propose(id, NO_OP, slot);
  }

  /** Makes the coordinator's round a fast one. Throws unless the coordinator is free. */
  openFastRound(id: number): void {
    if (!this.mayPropose(id) || this.boundValue(id) !== undefined) throw new Error(`node-${id} is not free`);
    const { ballot } = this.#servers[id]!;
    this.#fastBallots.add(ballot);
    this.send(id, this.ids, { kind: 'any', ballot });
  }

  /** Coordinated recovery: the votes of the fast round count as promises for the next round. */
  recover(id: number): void {
    const server = this.#servers[id]!;
    const votes = server.votes.filter(({ ballot }) => ballot === server.ballot);
    this.#begin(id, server.ballot + 1);
    for (const vote of votes) server.promises.set(vote.from, new Map([[vote.slot, vote]]));
  }

  /** Lets the auxiliaries erase the slots that this leader knows to be decided. */
  dismissAuxiliaries(id: number): void {
    this.send(id, this.#options.auxiliaries ?? [], { kind: 'forget', last: this.#firstOpen(id) - 1 });
  }

  protected receive(id: number, from: number, message: Message): void {
    const server = this.#servers[id]!;
    const refuse = () => this.send(id, [from], { kind: 'refusal', promised: server.promised });
    switch (message.kind) {
      case 'prepare': {
        const { ballot, first } = message;
        if (first <= server.forgotten) return;
        if (ballot <= server.promised) return refuse();
        server.promised = ballot;
        const accepted = new Map([...server.accepted].filter(([slot]) => slot >= first));
        return this.send(id, [from], { kind: 'promise', ballot, accepted });
      }
      case 'promise':
        if (message.ballot === server.ballot) server.promises.set(from, message.accepted);
        return;
      case 'refusal':
        if (message.promised > server.ballot) server.ballot = 0;
        return;
      case 'accept':
        if (message.slot <= server.forgotten) return;
        return message.ballot < server.promised ? refuse() : this.#accept(id, message.slot, message, [from]);
      case 'any':
        server.fastBallot = message.ballot;
        return;
      case 'request': {
        const ballot = server.fastBallot;
        const mayVote = ballot >= server.promised && ballot > (server.accepted.get(1)?.ballot ?? 0);
        return mayVote ? this.#accept(id, 1, { ballot, value: message.value }, this.ids) : undefined;
      }
      case 'accepted':
        return this.#learn(id, { ...message, from });
      case 'chosen':
        for (const [slot, value] of message.decided) if (!server.decided.has(slot)) server.decided.set(slot, value);
        return;
      case 'forget':
        server.forgotten = Math.max(server.forgotten, message.last);
        for (let slot = 1; slot <= message.last; slot++) server.accepted.delete(slot);
    }
  }

  #begin(id: number, ballot: number): void {
    if (this.#usedBallots.has(ballot)) throw new Error(`ballot ${ballot} was used before`);
    this.#usedBallots.add(ballot);
    Object.assign(this.#servers[id]!, { ballot, promises: new Map(), asked: new Map() });
  }

  #accept(id: number, slot: number, { ballot, value }: Proposal, learners: readonly number[]): void {
    const server = this.#servers[id]!;
    server.promised = ballot;
    server.accepted.set(slot, { ballot, value });
    this.send(id, learners, { kind: 'accepted', slot, ballot, value });
  }

  #learn(id: number, vote: Server['votes'][number]): void {
    const { slot, ballot, value } = vote;
    const { votes, decided } = this.#servers[id]!;
    votes.push(vote);
    const voters = this.#votersOf(id, slot, vote);
    const isFast = this.#fastBallots.has(ballot);
    const isChosen = isFast ? voters.length >= this.#fastQuorum : this.#isQuorum(id, slot, voters);
    if (!isChosen || decided.has(slot)) return;
    decided.set(slot, value);
    const learners = this.#mainsAt(id, slot + 1).filter((each) => each !== id);
    if (!isFast) this.send(id, learners, { kind: 'chosen', value, decided: new Map(decided) });
  }

  #votersOf(id: number, slot: number, { ballot, value }: Proposal): number[] {
    const votes = this.#servers[id]!.votes.filter(
      (it) => it.slot === slot && it.ballot === ballot && it.value === value,
    );
    return [...new Set(votes.map(({ from }) => from))];
  }

  /** Fast Paxos, section 3.4.1, for classic quorums that are majorities. */
  get #fastQuorum(): number {
    return Math.ceil((3 * this.ids.length) / 4);
  }

  #firstOpen(id: number): number {
    let slot = 1;
    while (this.#servers[id]!.decided.has(slot)) slot++;
    return slot;
  }

  /** Returns the acceptors of a slot, by what this server knows to be decided below it. */
  #membersAt(id: number, slot: number): readonly number[] {
    let members: readonly number[] = this.ids.slice(0, this.#options.n);
    for (let below = 1; below + ALPHA <= slot; below++)
      members = this.#options.changes?.[this.#servers[id]!.decided.get(below) ?? ''] ?? members;
    return members;
  }

  #mainsAt(id: number, slot: number): number[] {
    return this.#membersAt(id, slot).filter((each) => !this.#options.auxiliaries?.includes(each));
  }

  #isQuorum(id: number, slot: number, voters: readonly number[]): boolean {
    const has = (each: number) => voters.includes(each);
    const members = this.#membersAt(id, slot);
    const mains = this.#mainsAt(id, slot);
    return mains.every(has) || (mains.some(has) && 2 * members.filter(has).length > members.length);
  }

  get #ballotWord(): string {
    return this.#options.title === 'coordinator' ? 'round' : 'ballot';
  }

  protected lookOfMessage(message: Message): MessageLook {
    switch (message.kind) {
      case 'request':
        return said(message.value, '', message.value);
      case 'prepare':
        return said(`prepare ${message.ballot}`, this.#options.slots > 1 ? `from slot ${message.first} on` : '');
      case 'promise': {
        const label = `promise ${message.ballot}`;
        const [slot, last] = [...message.accepted].at(-1) ?? [];
        if (last === undefined) return said(label, 'nothing to report');
        const place = this.#options.slots > 1 ? `slot ${slot}:` : 'has';
        return said(label, `${place} ${shortNameOf(last.value)}, ${this.#ballotWord} ${last.ballot}`, last.value);
      }
      case 'refusal':
        return said(`no: promised ${message.promised}`, '', '', 'refusal');
      case 'accept':
        return said(`accept ${message.ballot}: ${message.value}`, '', message.value);
      case 'accepted':
        return said('', '', message.value, 'vote');
      case 'chosen':
        return said(`chosen: ${message.value}`, '', message.value);
      case 'any':
        return said(`round ${message.ballot}: any value`);
      case 'forget':
        return said(`forget slots 1 to ${message.last}`);
    }
  }

  protected lookOfServer(id: number, slots: readonly number[]): ServerLook {
    const { promised, accepted, decided } = this.#servers[id]!;
    const log = slots.map((slot): LogCell | null => {
      const taken = accepted.get(slot);
      const value = decided.get(slot) ?? taken?.value;
      const round = taken && taken.value === value ? `${this.#ballotWord} ${taken.ballot}` : '';
      return value === undefined ? null : { value, round, isDecided: decided.has(slot) };
    });
    // All circles show the same slot, or else two colours would look like a fork.
    const running = this.#servers.filter((_, each) => !this.down.has(each));
    const slot = Math.max(0, ...running.flatMap((each) => [...each.accepted.keys(), ...each.decided.keys()]));
    const { value: block = '', isDecided = false } = log[slot - 1] ?? {};
    const taken = accepted.get(slot);
    let state = promised > 0 ? `promised ${promised}` : '';
    if (taken?.ballot === promised) state = `accepted in ${this.#ballotWord} ${promised}`;
    if (isDecided && promised <= (taken?.ballot ?? 0)) state = 'learned';
    const commits = taken ? this.#votersOf(id, slot, taken) : [];
    return { role: this.#roleOf(id), state, block, isDecided, commits, log };
  }

  #roleOf(id: number): string {
    const { title = 'proposer', auxiliaries } = this.#options;
    if (this.#servers[id]!.ballot > 0) return this.mayPropose(id) ? title : 'proposer';
    if (auxiliaries) return auxiliaries.includes(id) ? 'auxiliary' : 'main';
    return this.#membersAt(id, this.#firstOpen(id)).includes(id) ? 'acceptor' : 'spare';
  }
}
