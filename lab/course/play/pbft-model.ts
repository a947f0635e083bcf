// A model of one slot of PBFT (Castro and Liskov, 1999, sections 4.2 and 4.4), for the course. model.ts says why there
// are models, and how they run. There are four replicas, and the primary of view v is replica v mod 4.
//
// The model remembers every prepare that was sent, in place of signatures. So a liar can hide a certificate, and can
// vote for anything, but cannot invent another replica's vote.
//
// Invariant: with at most one liar, honest replicas decide one value. `skipped` drops one rule, and then they can fork.
//
// Example: a lying primary shows a request with a certificate for "pay Bob", and proposes "pay Eve". The followers
// refuse.

import { Model, type ServerLook, said } from './model.ts';
import type { MessageLook } from './moment.ts';

const IDS = [0, 1, 2, 3];
const QUORUM = 3;

/** A value in a view. As a certificate, it is valid if a quorum has prepared it. */
interface Position {
  readonly view: number;
  readonly value: string;
}

interface Request {
  readonly from: number;
  readonly view: number;
  readonly certificate: Position | undefined;
}

type Vote = { readonly kind: 'prepare' | 'commit'; readonly from: number } & Position;
type Proposal = { readonly kind: 'pre-prepare'; readonly requests: readonly Request[] } & Position;
type Message = Vote | Proposal | ({ readonly kind: 'view-change' } & Request) | { readonly kind: 'refusal' };

class Server {
  view = 0;
  accepted: Position | undefined;
  certificate: Position | undefined;
  decided: Position | undefined;
  readonly votes: Vote[] = [];
  readonly requests: Request[] = [];
}

const sendersOf = (some: readonly { readonly from: number }[]) => [...new Set(some.map(({ from }) => from))];

const votersOf = (votes: readonly Vote[], kind: Vote['kind'], at: Position | undefined) =>
  sendersOf(votes.filter((each) => each.kind === kind && each.view === at?.view && each.value === at.value));

/** Returns the value of the certificate with the highest view, or undefined if the primary is free. */
const boundBy = (requests: readonly Request[]) =>
  requests.flatMap(({ certificate }) => certificate ?? []).sort((a, b) => b.view - a.view)[0]?.value;

export class PbftModel extends Model<Message> {
  /** `commit`: a prepared replica decides at once. `check`: the followers believe a new primary. */
  skipped: 'commit' | 'check' | undefined;
  protected readonly slotWord = 'slot';
  protected readonly ids = IDS;
  protected override readonly hasPrepares = true;
  readonly #servers = IDS.map(() => new Server());
  readonly #signed: Vote[] = [];
  readonly #liar: number | undefined;

  constructor(liar?: number) {
    super({ n: IDS.length, slots: 1, wallets: ['Bob', 'Eve'] });
    this.#liar = liar;
  }

  /** True if this replica is the primary, and has the requests for its view. An honest one proposes only once. */
  mayPropose(id: number): boolean {
    const { view, accepted } = this.#servers[id]!;
    const isElected = view === 0 || sendersOf(this.#requestsAt(id)).length >= QUORUM;
    return view % IDS.length === id && isElected && (id === this.#liar || accepted?.view !== view);
  }

  /** An honest primary proposes `wish` only if it is free, and a liar in any case. Throws unless `mayPropose`. */
  propose(id: number, wish: string, followers = IDS.filter((each) => each !== id)): void {
    if (!this.mayPropose(id)) throw new Error(`node-${id} may not propose`);
    const server = this.#servers[id]!;
    const requests = this.#requestsAt(id);
    server.accepted = { view: server.view, value: id === this.#liar ? wish : (boundBy(requests) ?? wish) };
    this.vote(id, 'prepare', server.accepted, [id]);
    this.send(id, followers, { kind: 'pre-prepare', ...server.accepted, requests });
  }

  /** Signs and sends a vote. A story calls this only for the liar. */
  vote(from: number, kind: Vote['kind'], { view, value }: Position, receivers = IDS): void {
    this.#signed.push({ kind, from, view, value });
    this.send(from, receivers, { kind, from, view, value });
  }

  /** The replica leaves its view for a higher one. The liar reports `claimed` in place of its certificate. */
  askForView(from: number, view: number, claimed?: Position): void {
    const server = this.#servers[from]!;
    if (view <= server.view) return;
    server.view = view;
    const certificate = from === this.#liar ? claimed : server.certificate;
    this.send(from, [view % IDS.length], { kind: 'view-change', from, view, certificate });
  }

  protected receive(id: number, from: number, message: Message): void {
    const server = this.#servers[id]!;
    if (message.kind === 'refusal') return;
    if (message.kind === 'pre-prepare') this.#consider(id, from, message);
    else if (message.kind !== 'view-change') server.votes.push(message);
    else if (this.#isProved(message)) server.requests.push(message);
    this.#advance(id);
  }

  #isProved({ certificate }: Request): boolean {
    return certificate === undefined || votersOf(this.#signed, 'prepare', certificate).length >= QUORUM;
  }

  #consider(id: number, from: number, { view, value, requests }: Proposal): void {
    const server = this.#servers[id]!;
    if (view < server.view || server.accepted?.view === view) return;
    if (this.skipped !== 'check' && (boundBy(requests) ?? value) !== value)
      return this.send(id, [from], { kind: 'refusal' });
    server.view = view;
    server.accepted = { view, value };
    server.votes.push({ kind: 'prepare', from, view, value });
    this.vote(id, 'prepare', server.accepted);
  }

  #advance(id: number): void {
    const server = this.#servers[id]!;
    const { accepted, votes, view } = server;
    if (accepted?.view !== view || votersOf(votes, 'prepare', accepted).length < QUORUM) return;
    if (server.certificate !== accepted && this.skipped !== 'commit') this.vote(id, 'commit', accepted);
    server.certificate = accepted;
    if (this.skipped === 'commit' || votersOf(votes, 'commit', accepted).length >= QUORUM) server.decided ??= accepted;
  }

  #requestsAt(id: number): Request[] {
    const { requests, view } = this.#servers[id]!;
    return requests.filter((each) => each.view === view);
  }

  protected lookOfMessage(message: Message): MessageLook {
    if (message.kind === 'refusal') return said('no: wrong value', '', '', 'refusal');
    if (message.kind === 'view-change') {
      const value = message.certificate?.value;
      return said(`view ${message.view}`, value ? `prepared: ${value}` : 'no certificate', value);
    }
    if (message.kind !== 'pre-prepare') return said('', '', message.value, 'vote');
    return said(`view ${message.view}: ${message.value}`, '', message.value);
  }

  protected lookOfServer(id: number): ServerLook {
    const { view, accepted, certificate, decided, votes } = this.#servers[id]!;
    const held = decided ?? accepted;
    const role = view % IDS.length === id ? 'primary' : 'follower';
    if (id === this.#liar) return { role: `lying ${role}`, state: '', isLiar: true, log: 'a liar can claim any log' };
    const isDecided = decided !== undefined;
    const state = held && held === certificate ? 'prepared' : '';
    return {
      role,
      state: isDecided ? 'decided' : state,
      block: held?.value ?? '',
      isDecided,
      prepares: votersOf(votes, 'prepare', held),
      commits: votersOf(votes, 'commit', held),
      log: [held ? { value: held.value, round: `view ${held.view}`, isDecided } : null],
    };
  }
}
