// Runs a script (script.ts) on the real cores, under the simulator's checks, and records all that a page draws. This is
// the main file of play/. The playground calls `play` in the browser, and `npm run sim` calls it in Node.
//
// A visitor wants to pause, rewind, and try something else. A core cannot run backwards, so `play` computes the whole
// run in advance, and returns it as data: a `Run`. It has a frame of the replicas' states for every 20 ms, and every
// message with its times of departure and arrival. Showing any moment is then only a lookup.
//
// Invariants:
//   - The script alone determines the run, so a link shows everybody the same run.
//   - An act never changes what happened before it. To go back and do something else, run a changed script.
//   - Every message and every write takes a fixed time, so a viewer can count the rounds of a protocol.
//   - A script comes from a link, and may be hostile. So the number of events is limited.
//
// A run ends at the script's end, at a fork, at a failed check, or at the limit on events. A fork is no bug if the
// script stole more keys than the protocol tolerates.
//
// Example: at 1.2 s a visitor stops node-0. The page adds the act `1200.kill.0` and plays the script again. The first
// 1.2 s are identical, so the picture seems to go on from where it was.
//
// The other files of this folder:
//   script.ts                 scripts, and their text in a link
//   scenes.ts, race.ts        prepared scripts
//   payments.ts, thief.ts     the client Alice, and the adversary
//   moment.ts, narration.ts   the facts and the sentence for one moment of a `Run`
//   picture.ts                all that a page draws for one moment
//   model.ts, stories.ts      small models of the papers (paxos-model.ts, raft-model.ts), and what the course plays

import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { hasLeader, isByzantine, mainMemberIds } from '../../../protocol/base/modes.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Ready } from '../../../protocol/core.ts';
import type { Explanation, HeightExplanation } from '../../../protocol/explanation.ts';
import { Audit, type Culprit } from '../../../protocol/verify/audit.ts';
import { EpochChain } from '../../../protocol/verify/epoch-chain.ts';
import { describeMessage, proposedValueOf } from '../../../protocol/wire/describe.ts';
import type { ReplicaMessage, ReplicaPledge, SignedMessage } from '../../../protocol/wire/replica-messages.ts';
import { CheckFailure } from '../../sim/failure.ts';
import { Operators } from '../../sim/users/operators.ts';
import { Cluster, calm } from '../../sim/world/cluster.ts';
import { SimDisk } from '../../sim/world/disk.ts';
import { fair } from '../../sim/world/network.ts';
import { standInCrypto } from '../../sim/world/signatures.ts';
import { Alice, blockName, type Payment, paymentIn } from './payments.ts';
import type { Act, Script } from './script.ts';
import { Thief } from './thief.ts';

/** The time between two frames. An act takes effect at the next frame. */
export const FRAME_MS = 20;
/** Every message takes this long, and so does every synced write. So one can count both from a time. */
export const DELAY_MS = 50;
export const WRITE_MS = 10;
const SUBMIT_MS = 600;
/** Alice's first regular payment is made at this time. */
const FIRST_SUBMIT_MS = 100;
/** Alice tries another replica after this time if hers is down. */
const RETRY_MS = 400;
/** Alice tries all replicas after this time, which is longer than a view timeout. */
const RETRY_ALL_MS = 4 * RETRY_MS;
/** Under every protocol, the first replica acts against a leader that has been silent for this long. */
export const SILENCE_MS = 900;
/** A crash-fault core starts an election after this many view timeouts (CFT-E-1). PBFT suspects after one. */
const ELECTION_TIMEOUTS = 1.25;
/** The client pauses while this many transactions wait. */
const WAITING_MAX = 8;
const WARM_UP_MS = 2_000;
/** Limits the time and the memory that a hostile script can take. */
const EVENTS_MAX = 400_000;

export interface Flight {
  readonly from: number;
  readonly to: number;
  readonly at: number;
  readonly until: number;
  readonly signed: SignedMessage<ReplicaMessage>;
  /** True if the receiver was sent the same before. */
  readonly isRepeat: boolean;
  lost: boolean;
}

/** Alice, or the operators, hand a transaction to a replica. It arrives after `DELAY_MS`. */
export interface PlaySubmission extends Payment {
  readonly at: number;
  readonly to: number;
}

/** A vote, at the moment when its replica begins to write it. */
export interface TimedPledge {
  readonly at: number;
  readonly id: number;
  readonly pledge: ReplicaPledge;
}

export interface PlayFrame {
  /** Null while a replica is down, or is no member yet. */
  readonly replicas: readonly ({ readonly explanation: Explanation; readonly next: HeightExplanation } | null)[];
  readonly members: number;
  readonly stolen: readonly number[];
  readonly deceived: readonly number[];
  /** Pairs of replicas, as `connectionName` writes them. */
  readonly cut: readonly string[];
  /** The replicas that have lost their disk in crash-fault mode, and therefore refuse to start (CFT-R-1). */
  readonly refusing: readonly number[];
}

export interface Decision {
  readonly at: number;
  readonly id: number;
  readonly height: number;
  readonly hash: string;
  /** The signers of the commit certificate, if the block has one. */
  readonly commits: readonly number[];
  readonly name: string;
  readonly payments: readonly Payment[];
  /** True if the replica's key was stolen. */
  readonly isLiar: boolean;
}

export interface Run {
  readonly script: Script;
  /** The time on the cores' clocks at which the run begins. All other times of a run count from there. */
  readonly start: number;
  /** The time of the last frame. A fork, a failure or the limit on events ends a run early. */
  readonly ms: number;
  readonly frames: readonly PlayFrame[];
  readonly flights: readonly Flight[];
  readonly submissions: readonly PlaySubmission[];
  /** The thief's payments to Eve, each from the moment of its proposal. */
  readonly doubles: readonly (Payment & { readonly at: number })[];
  /** Without repeats. */
  readonly pledges: readonly TimedPledge[];
  /** The content of each proposed block, by its hash in hex. */
  readonly names: ReadonlyMap<string, string>;
  readonly decisions: readonly Decision[];
  readonly transactions: readonly { readonly at: number; readonly doneAt: number | null }[];
  readonly invented: ReadonlySet<string>;
  readonly fork: { readonly height: number; readonly culprits: readonly Culprit[] } | null;
  /** The liars that an audit of all arrived messages convicts. */
  readonly culprits: readonly Culprit[];
  /** The check that failed. Unless `isBeyondPromise`, this is a bug in synod. */
  readonly failure: string | null;
  /** True if more keys were stolen than the protocol tolerates. */
  readonly isBeyondPromise: boolean;
  readonly digest: string;
}

export const connectionName = (a: number, b: number): string => `${Math.min(a, b)}-${Math.max(a, b)}`;

/** @param sink receives each line of the trace */
export const play = (script: Script, sink: ((line: string) => void) | null = null): Run => new Player(script).run(sink);

class Player {
  readonly #script: Script;
  readonly #cluster: Cluster;
  readonly #thief: Thief;
  readonly #alice: Alice;
  readonly #submissions: PlaySubmission[] = [];
  readonly #doubles: Run['doubles'][number][] = [];
  readonly #said = new Set<string>();
  readonly #pledges: TimedPledge[] = [];
  readonly #names = new Map<string, string>();
  readonly #cut = new Set<string>();
  readonly #refusing = new Set<number>();
  readonly #flights: Flight[] = [];
  readonly #decisions: Decision[] = [];
  readonly #transactions: { at: number; doneAt: number | null; to: number; bundle: SignedBundle }[] = [];
  #hasJoined = false;

  constructor(script: Script) {
    const { protocol, n, seed } = script;
    const elects = hasLeader(script) && !isByzantine(protocol);
    const viewTimeoutMs = elects ? SILENCE_MS / ELECTION_TIMEOUTS : SILENCE_MS;
    // A small window shortens the quarantine (REC-3).
    const parameters = { window: 2, viewTimeoutMs, heartbeatMs: 200, checkpointInterval: 16 };
    const cluster = new Cluster({ protocol, n, seed, parameters, spare: 1, operators: true });
    this.#script = script;
    this.#cluster = cluster;
    this.#alice = new Alice(cluster.genesis);
    this.#thief = new Thief(cluster, this.#alice);
    // In crash-fault mode a replica without its disk refuses to start.
    cluster.forgives = ({ guard }, error) => guard.quarantined && String(error).includes('CFT-R-1');
    cluster.crash(n);
    cluster.watch = (id, ready) => this.#observe(id, ready);
    cluster.run(WARM_UP_MS);
    // Slow links keep the rounds of a decision apart.
    cluster.faults = { ...calm, delayMs: [DELAY_MS, DELAY_MS], writeMs: [WRITE_MS, WRITE_MS], inOrder: true };
    cluster.network.watch = (from, to, signed, ms) => {
      const { message } = signed;
      const isRepeat = this.#isRepeat(`${from} ${to}`, message);
      const flight = { from, to, signed, isRepeat, at: this.#now, until: this.#now + ms, lost: false };
      const block = message.kind === 'pre-prepare' ? message.block : proposedValueOf(message);
      if (block !== null) this.#names.set(toHex(block.hash), blockName(block));
      if (block?.bundles[0] && this.#thief.invented.has(toHex(block.hash)))
        this.#doubles.push({ ...paymentIn(block.bundles[0]), at: this.#now });
      this.#flights.push(flight);
      cluster.after(ms, () => {
        flight.lost = cluster.network.isCut(from, to) || cluster.nodes[to]!.core === null;
      });
    };
  }

  get #now(): number {
    return this.#cluster.now - this.#cluster.start - WARM_UP_MS;
  }

  run(sink: ((line: string) => void) | null): Run {
    const cluster = this.#cluster;
    const script = this.#script;
    const { checks, timeline, trace } = cluster;
    const acts = [...script.acts];
    const frames: PlayFrame[] = [];
    const isSpent = () => timeline.happened > EVENTS_MAX;
    let failure: string | null = null;
    trace.sink = sink;
    try {
      for (;;) {
        this.#collect();
        const isOver = this.#forkedAt !== undefined || isSpent();
        while (!isOver && acts[0] !== undefined && acts[0].at <= this.#now) this.#act(acts.shift()!);
        frames.push(this.#frame());
        if (isOver || this.#now >= script.ms) break;
        this.#submit();
        cluster.until(isSpent, FRAME_MS);
      }
    } catch (error) {
      if (!(error instanceof CheckFailure)) throw error;
      failure = `${error.check}: ${error.message}`;
      frames.push(this.#frame());
    }
    const height = this.#forkedAt;
    const culprits = this.#thief.invented.size > 0 ? this.#culprits() : [];
    return {
      script,
      start: cluster.start + WARM_UP_MS,
      ms: (frames.length - 1) * FRAME_MS,
      frames,
      flights: this.#flights,
      submissions: this.#submissions,
      doubles: this.#doubles,
      pledges: this.#pledges,
      names: this.#names,
      decisions: this.#decisions,
      transactions: this.#transactions,
      invented: this.#thief.invented,
      fork: height === undefined ? null : { height, culprits },
      culprits,
      failure,
      isBeyondPromise: checks.mayFork,
      digest: trace.digest(),
    };
  }

  /**
   * The height of the first fork, if any.
   * In Cheap Paxos a lying main counts too, because it may be one of only two, and a client believes it.
   */
  get #forkedAt(): number | undefined {
    if (this.#script.protocol !== 'cheap-paxos' || this.#thief.invented.size === 0)
      return this.#cluster.checks.forks[0]?.height;
    const { chain } = this.#cluster;
    return this.#decisions.find(({ height, hash }) => (chain.get(height) ?? hash) !== hash)?.height;
  }

  #act({ verb, ids: [id = 0, other = 0] }: Act): void {
    const cluster = this.#cluster;
    const thief = this.#thief;
    const { n } = this.#script;
    const node = cluster.nodes[id]!;
    // The new member would run as an observer until it refuses. It stays down instead, as links of this version expect.
    const isJoinerLost = () => id === n && this.#refusing.has(n);
    if ((id === n && !node.wasMember) || isJoinerLost()) return;
    switch (verb) {
      case 'pay':
      case 'double':
        return this.#send(this.#alice[verb](), id);
      case 'hold':
        return void thief.holds.add(id);
      case 'kill':
        return cluster.crash(id);
      case 'start':
        return node.isUp ? undefined : cluster.boot(id);
      case 'forget':
        cluster.crash(id);
        node.disk.become(new SimDisk());
        node.keyring.lose();
        if (!isByzantine(this.#script.protocol)) this.#refusing.add(id);
        return isJoinerLost() ? undefined : cluster.boot(id);
      case 'steal':
        return thief.steal(id);
      case 'deceive':
        return void thief.deceived.add(id);
      case 'undeceive':
        return void thief.deceived.delete(id);
      case 'miss':
        return void thief.misses.set(id, null);
      case 'conspire':
        return thief.conspire();
      case 'cut':
      case 'repair': {
        const cut = verb === 'cut';
        cluster.setWeather(id, other, { ...fair, cut });
        cluster.setWeather(other, id, { ...fair, cut });
        this.#cut[cut ? 'add' : 'delete'](connectionName(id, other));
        return cut ? cluster.disconnect(id, other) : cluster.connect(id, other);
      }
      case 'join':
        if (this.#hasJoined) return;
        this.#hasJoined = true;
        cluster.boot(n);
        this.#send(new Operators(cluster).add(n), this.#first);
    }
  }

  /** The replica to which Alice turns by herself. */
  get #first(): number {
    const mains = this.#mains;
    return hasLeader(this.#script) && mains.includes(this.#cluster.primary) ? this.#cluster.primary : (mains[0] ?? 0);
  }

  /** The running replicas, without auxiliaries. */
  get #mains(): number[] {
    const mains: readonly number[] = mainMemberIds(this.#cluster.latestEpoch);
    return this.#cluster.live().filter((id) => mains.includes(id));
  }

  #send(bundle: SignedBundle, to: number): void {
    this.#transactions.push({ at: this.#now, doneAt: null, to, bundle });
    this.#submitTo(bundle, to);
  }

  #submitTo(bundle: SignedBundle, to: number): void {
    this.#submissions.push({ ...paymentIn(bundle), at: this.#now, to });
    this.#cluster.after(DELAY_MS, () => this.#cluster.submit(to, bundle));
  }

  /** If the script has no payment, Alice pays regularly. She repeats a payment until it is decided. */
  #submit(): void {
    const cluster = this.#cluster;
    const now = this.#now;
    const waiting = this.#transactions.filter(({ doneAt }) => doneAt === null);
    const isRegular = !this.#script.acts.some(({ verb }) => verb === 'pay');
    if (isRegular && now % SUBMIT_MS === FIRST_SUBMIT_MS && waiting.length < WAITING_MAX)
      this.#send(this.#alice.pay(), this.#first);
    for (const each of waiting) {
      const ms = now - each.at;
      const isLate = ms > 0 && ms % RETRY_ALL_MS === 0;
      const isLost = ms > 0 && ms % RETRY_MS === 0 && !cluster.nodes[each.to]!.isUp;
      if (isLost) each.to = this.#first;
      if (isLate) for (const id of this.#mains) this.#submitTo(each.bundle, id);
      else if (isLost) this.#submitTo(each.bundle, each.to);
    }
  }

  /**
   * Notes the message. A promise counts once for each ballot, whatever it reports,
   * and a proposal is the primary's prepare.
   */
  #isRepeat(way: string, message: ReplicaMessage | ReplicaPledge): boolean {
    const { kind } = message;
    if (kind === 'status') return false;
    const vote = (view: number, hash: Bytes) => `prepare ${view} ${toHex(hash)}`;
    let said = kind === 'promise' ? `promise ${message.ballot}` : describeMessage(message as ReplicaMessage);
    if (kind === 'pre-prepare' || kind === 'compact-block' || kind === 'prepare')
      said = vote(message.view, 'block' in message ? message.block.hash : message.hash);
    if (kind === 'batch') said += message.bundles.map(({ digest }) => toHex(digest));
    const name = `${way} ${'epoch' in message ? message.epoch : ''} ${said}`;
    return this.#said.size === this.#said.add(name).size;
  }

  #observe(id: number, { pledges, send, deliver }: Ready): void {
    const at = this.#now;
    const isLiar = this.#cluster.byzantine.has(id);
    // A compact block does not show what its block holds.
    for (const { message } of send)
      if (message.kind === 'pre-prepare') this.#names.set(toHex(message.block.hash), blockName(message.block));
    for (const { pledge } of pledges) if (!this.#isRepeat(`${id}`, pledge)) this.#pledges.push({ at, id, pledge });
    for (const { block, certificate } of deliver) {
      const commits = certificate?.phase === 'commit' ? certificate.signatures.map(({ replica }) => replica) : [];
      const content = { hash: toHex(block.hash), name: blockName(block), payments: block.bundles.map(paymentIn) };
      this.#decisions.push({ at, id, isLiar, commits, height: block.header.height, ...content });
    }
  }

  #collect(): void {
    for (const each of this.#transactions)
      if (each.doneAt === null && this.#cluster.positionOf(toHex(each.bundle.digest)) !== undefined)
        each.doneAt = this.#now;
  }

  #frame(): PlayFrame {
    const { nodes, byzantine } = this.#cluster;
    const members = Math.max(...nodes.map(({ epoch }) => epoch.members.length));
    const replicas = nodes.slice(0, members).map(({ core }) => {
      if (core === null) return null;
      const explanation = core.explain();
      return { explanation, next: core.explainHeight(asHeight(explanation.height + 1)) };
    });
    const faults = { deceived: [...this.#thief.deceived], cut: [...this.#cut], refusing: [...this.#refusing] };
    return { replicas, members, stolen: [...byzantine], ...faults };
  }

  /** Audits the verified messages that arrived. The audit does not know which keys were stolen. */
  #culprits(): readonly Culprit[] {
    const { genesis, epochs, checks } = this.#cluster;
    if (!isByzantine(genesis.initial.protocol)) return [];
    const chain = new EpochChain({ genesis, crypto: standInCrypto });
    for (const end of checks.ends.values()) chain.addEnd(end);
    const audit = new Audit({ genesis, crypto: standInCrypto, epochs: chain });
    for (const { signed, lost, until } of this.#flights) {
      if (lost || until > this.#now || !('epoch' in signed.message) || !chain.at(signed.message.epoch)) continue;
      const verified = epochs.verify(signed.message.epoch, signed);
      if (!('refused' in verified)) audit.addStatement(verified);
    }
    return audit.report(null).culprits;
  }
}

/** Says how a run ended. */
export function describeEnding({ fork, failure, isBeyondPromise, ms, script }: Run): string {
  if (fork !== null) {
    const names = fork.culprits.map(({ member }) => member.name).join(' and ');
    const blame = names === '' ? 'No proof names a culprit.' : `Their own signatures convict ${names}.`;
    return `The chain forked at block ${fork.height}. ${blame}`;
  }
  if (failure !== null)
    return isBeyondPromise
      ? `More replicas lied than ${script.protocol} tolerates, and a check failed: ${failure}`
      : `You found a bug in synod. Please report the link. A check failed: ${failure}`;
  const early = ms < script.ms ? ' The run ended early, at its limit on events.' : '';
  return `No fork: the honest replicas agree on every block.${early}`;
}
