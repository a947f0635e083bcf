// A model of Raft as figure 2 of its paper gives it (Ongaro and Ousterhout, extended version, 2014), for the course.
// model.ts says why there are models, and how they run. Unlike synod's Raft, the model has random timeouts, has no
// pre-vote, keeps the term of every entry, and sends entries only from the leader.
//
// The model takes three liberties that keep the picture calm:
//   - A message carries at most one entry.
//   - A leader sends heartbeats only when it wins or commits. So timers run only from `awaitTimeout` until a server
//     wins, and a story may let any timer run out with `timeOut`.
//   - A server keeps its commit index across a crash, as it may if its state machine is on disk.
//
// Invariant: no index gets two committed entries. `commitByCounting` breaks the rule of section 5.4.2, which is how a
// visitor's wrong choice forks the log, as in figure 8.
//
// Example: a log with the terms 1 1 1 asks a log with the terms 1 2 for a vote, and is refused although it is longer.

import { Random } from '../../sim/random.ts';
import { Model, type ModelOptions, type ServerLook, said, TIMER_BEATS } from './model.ts';
import type { MessageLook } from './moment.ts';

interface Entry {
  readonly term: number;
  readonly value: string;
}

/** An entry's index, from 1, and its term. Both are 0 for the place before the first entry. */
interface Position {
  readonly index: number;
  readonly term: number;
}

type Message = { readonly term: number } & (
  | { readonly kind: 'request-vote'; readonly last: Position }
  | { readonly kind: 'vote' }
  | { readonly kind: 'no-vote'; readonly reason: string }
  | { readonly kind: 'append'; readonly previous: Position; readonly entry?: Entry; readonly commit: number }
  | { readonly kind: 'appended'; readonly match: number; readonly value: string }
  | { readonly kind: 'no-append'; readonly reason: string; readonly index: number }
);

class Server {
  role: 'follower' | 'candidate' | 'leader' = 'follower';
  term = 0;
  votedFor: number | null = null;
  readonly log: Entry[] = [];
  commit = 0;
  /** The beat at which the election timer runs out. */
  dueAt = 0;
  voters: number[] = [];
  /** A leader's `nextIndex` and `matchIndex`, by server. */
  next: number[] = [];
  match: number[] = [];

  positionOf(index = this.log.length): Position {
    return { index, term: this.log[index - 1]?.term ?? 0 };
  }
}

export class RaftModel extends Model<Message> {
  protected readonly slotWord = 'index';
  readonly #servers: Server[];
  readonly #random: Random;
  #timersRun = false;

  /** @param seed draws the election timeouts */
  constructor(options: ModelOptions, seed = 0) {
    super(options);
    this.#servers = Array.from({ length: options.n }, () => new Server());
    this.#random = new Random(seed);
  }

  protected get ids(): number[] {
    return [...this.#servers.keys()];
  }

  override crash(id: number): void {
    super.crash(id);
    this.#servers[id]!.role = 'follower';
  }

  /** Lets the random timers run until the next election begins. */
  awaitTimeout(): void {
    if (!this.#timersRun) for (const server of this.#servers) this.#resetTimer(server);
    this.#timersRun = true;
    const highestTerm = () => Math.max(...this.#servers.map(({ term }) => term));
    for (const before = highestTerm(); this.#timersRun && highestTerm() === before;) this.tick();
  }

  /** Begins an election at this server (section 5.2). */
  timeOut(id: number): void {
    const server = this.#servers[id]!;
    Object.assign(server, { role: 'candidate', term: server.term + 1, votedFor: id, voters: [id] });
    this.#resetTimer(server);
    this.send(id, this.#othersOf(id), { kind: 'request-vote', term: server.term, last: server.positionOf() });
  }

  /** Adds an entry to the leader's own log, and sends it to these followers. Throws if the server does not lead. */
  append(id: number, value: string, followers = this.#othersOf(id)): void {
    const { role, term, log } = this.#servers[id]!;
    if (role !== 'leader') throw new Error(`node-${id} does not lead`);
    log.push({ term, value });
    this.replicate(id, followers);
  }

  /** Sends each of these followers its next entry, or a heartbeat if the leader knows of none. */
  replicate(id: number, followers = this.#othersOf(id)): void {
    const server = this.#servers[id]!;
    const { term, commit } = server;
    for (const to of followers) {
      const previous = server.positionOf(server.next[to]! - 1);
      const entry = server.log[previous.index];
      this.send(id, [to], { kind: 'append', term, previous, commit, ...(entry && { entry }) });
    }
  }

  /** Breaks the rule: the leader commits all that a majority has stored, whatever its term. */
  commitByCounting(id: number): void {
    this.#servers[id]!.commit = this.#storedByMajority(id);
  }

  protected override afterBeat(): void {
    for (const [id, { dueAt }] of this.#servers.entries())
      if (this.#timersRun && !this.down.has(id) && dueAt <= this.beat) this.timeOut(id);
  }

  protected receive(id: number, from: number, message: Message): void {
    const server = this.#servers[id]!;
    if (message.term > server.term) Object.assign(server, { role: 'follower', term: message.term, votedFor: null });
    if (message.kind === 'request-vote') return this.send(id, [from], this.#vote(server, from, message));
    if (message.kind === 'append') return this.send(id, [from], this.#store(server, message));
    if (message.term < server.term) return;
    if (message.kind === 'vote' && server.role === 'candidate') return this.#countVote(id, from);
    if (server.role !== 'leader') return;
    if (message.kind === 'appended') return this.#countMatch(id, from, message.match);
    if (message.kind !== 'no-append') return;
    server.next[from] = message.index;
    this.replicate(id, [from]);
  }

  /** Sections 5.2 and 5.4.1. */
  #vote(server: Server, candidate: number, request: Extract<Message, { kind: 'request-vote' }>): Message {
    const { term } = server;
    const own = server.positionOf();
    const { last } = request;
    const refuse = (reason: string): Message => ({ kind: 'no-vote', term, reason });
    if (request.term < term) return refuse(`term is ${term}`);
    if ((server.votedFor ?? candidate) !== candidate) return refuse('I have voted');
    if (last.term < own.term || (last.term === own.term && last.index < own.index)) return refuse('your log is behind');
    server.votedFor = candidate;
    this.#resetTimer(server);
    return { kind: 'vote', term };
  }

  #countVote(id: number, voter: number): void {
    const server = this.#servers[id]!;
    server.voters = [...server.voters, voter];
    if (2 * server.voters.length <= this.ids.length) return;
    server.role = 'leader';
    server.next = this.ids.map(() => server.log.length + 1);
    server.match = this.ids.map(() => 0);
    this.#timersRun = false;
    this.replicate(id);
  }

  /** Section 5.3: checks the previous entry, and deletes a conflicting entry with all that follow it. */
  #store(server: Server, message: Extract<Message, { kind: 'append' }>): Message {
    const { term, log } = server;
    const { previous, entry } = message;
    const { index } = previous;
    const refuse = (reason: string): Message => ({ kind: 'no-append', term, reason, index });
    if (message.term < term) return refuse(`term is ${term}`);
    server.role = 'follower';
    if (index > log.length) return refuse(`index ${index} is missing`);
    if (server.positionOf(index).term !== previous.term)
      return refuse(`index ${index} has term ${log[index - 1]!.term}`);
    if (entry && log[index]?.term !== entry.term) log.splice(index, log.length, entry);
    const match = entry ? index + 1 : index;
    server.commit = Math.max(server.commit, Math.min(message.commit, match));
    return { kind: 'appended', term, match, value: entry?.value ?? '' };
  }

  /** Section 5.4.2: counting commits only an entry of the leader's own term, and with it all entries before it. */
  #countMatch(id: number, follower: number, match: number): void {
    const server = this.#servers[id]!;
    server.match[follower] = Math.max(server.match[follower]!, match);
    server.next[follower] = server.match[follower] + 1;
    const stored = this.#storedByMajority(id);
    if (stored > server.commit && server.positionOf(stored).term === server.term) {
      server.commit = stored;
      this.replicate(id);
    } else if (match < server.log.length) this.replicate(id, [follower]);
  }

  #storedByMajority(id: number): number {
    const { match, log } = this.#servers[id]!;
    return match.with(id, log.length).sort((a, b) => b - a)[Math.floor(match.length / 2)]!;
  }

  /** The longest timeout is twice the shortest, as with the paper's 150 to 300 ms. */
  #resetTimer(server: Server): void {
    server.dueAt = this.beat + this.#random.between(TIMER_BEATS / 2, TIMER_BEATS);
  }

  #othersOf(id: number): number[] {
    return this.ids.filter((each) => each !== id);
  }

  protected lookOfMessage(message: Message): MessageLook {
    const place = ({ index, term }: Position) => `index ${index}, term ${term}`;
    switch (message.kind) {
      case 'request-vote':
        return said(`elect me, term ${message.term}`, message.last.index > 0 ? `last: ${place(message.last)}` : '');
      case 'vote':
        return said('vote');
      case 'no-vote':
      case 'no-append':
        return said(`no: ${message.reason}`, '', '', 'refusal');
      case 'append': {
        const { entry, previous } = message;
        const detail = previous.index > 0 ? `after ${place(previous)}` : '';
        return said(entry ? `append ${entry.value}` : 'heartbeat', detail, entry?.value);
      }
      case 'appended':
        return said('', '', message.value, 'vote');
    }
  }

  protected lookOfServer(id: number, slots: readonly number[]): ServerLook {
    const { role, term, log, commit, voters, dueAt } = this.#servers[id]!;
    const isCandidate = role === 'candidate';
    return {
      role,
      state: isCandidate ? `${voters.length} of ${Math.floor(this.ids.length / 2) + 1} votes` : '',
      block: `term ${term}`,
      commits: isCandidate ? voters : [],
      timer: this.#timersRun ? (dueAt - this.beat) / TIMER_BEATS : null,
      log: slots.map((index) => {
        const entry = log[index - 1];
        return entry ? { value: entry.value, round: `term ${entry.term}`, isDecided: index <= commit } : null;
      }),
    };
  }
}
