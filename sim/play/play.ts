// Runs a script on the real cores, under the simulator's checks, and records all that a page draws. An act never changes what happened
// before it. So to go back and do something else, run a changed script.

import { ascii, toHex } from '../../crypto/bytes.ts';
import { hasLeader, isByzantine } from '../../protocol/base/modes.ts';
import { asHeight } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import type { Explanation, HeightExplanation } from '../../protocol/explanation.ts';
import { Audit, type Culprit } from '../../protocol/verify/audit.ts';
import { EpochChain, encodeEpochProof } from '../../protocol/verify/epoch-chain.ts';
import type { ReplicaMessage, SignedMessage } from '../../protocol/wire/replica-messages.ts';
import { CheckFailure } from '../failure.ts';
import { SimClient } from '../users/clients.ts';
import { Operators } from '../users/operators.ts';
import { Cluster, calm } from '../world/cluster.ts';
import { SimDisk } from '../world/disk.ts';
import { fair } from '../world/network.ts';
import { standInCrypto, standInKey } from '../world/signatures.ts';
import type { Act, Script } from './script.ts';
import { Thief } from './thief.ts';

/** The time between two frames. An act takes effect at the next frame. */
export const FRAME_MS = 20;
const SUBMIT_MS = 600;
const RETRY_MS = 400;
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
  lost: boolean;
}

export interface PlayFrame {
  /** Null while a replica is down, or is no member yet. */
  readonly replicas: readonly ({ readonly explanation: Explanation; readonly next: HeightExplanation } | null)[];
  readonly members: number;
  readonly stolen: readonly number[];
  readonly deceived: readonly number[];
  /** Pairs of replicas, as `linkName` writes them. */
  readonly cut: readonly string[];
}

export interface Decision {
  readonly at: number;
  readonly id: number;
  readonly height: number;
  readonly hash: string;
  readonly proposer: number;
  /** The signers of the commit certificate, if the block has one. */
  readonly commits: readonly number[];
  readonly transactions: number;
}

export interface Run {
  readonly script: Script;
  /** The time of the last frame. A fork, a failure or the limit on events ends a run early. */
  readonly ms: number;
  readonly frames: readonly PlayFrame[];
  readonly flights: readonly Flight[];
  /** Of honest replicas only. */
  readonly decisions: readonly Decision[];
  readonly transactions: readonly { readonly at: number; readonly doneAt: number | null }[];
  readonly invented: ReadonlySet<string>;
  readonly fork: { readonly height: number; readonly culprits: readonly Culprit[] } | null;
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
  readonly #client: SimClient;
  readonly #cut = new Set<string>();
  readonly #flights: Flight[] = [];
  readonly #decisions: Decision[] = [];
  readonly #transactions: { at: number; doneAt: number | null; bundle: SignedBundle }[] = [];
  #hasJoined = false;
  #isJoinerLost = false;

  constructor(script: Script) {
    const { protocol, n, seed } = script;
    // A small window shortens the quarantine (REC-3).
    const parameters = { window: 2, viewTimeoutMs: 900, heartbeatMs: 200, checkpointInterval: 16 };
    const cluster = new Cluster({ protocol, n, seed, parameters, spare: 1, operators: true });
    this.#script = script;
    this.#cluster = cluster;
    this.#thief = new Thief(cluster);
    this.#client = new SimClient(cluster.genesis, 'client', 1, standInKey('client'));
    // In crash-fault mode a replica without its disk refuses to start.
    cluster.forgives = ({ guard }, error) => guard.quarantined && String(error).includes('CFT-R-1');
    cluster.crash(n);
    cluster.run(WARM_UP_MS);
    // Slow links keep the rounds of a decision apart.
    cluster.faults = { ...calm, delayMs: [45, 60], writeMs: [8, 14], inOrder: true };
    cluster.network.watch = (from, to, signed, ms) => {
      const flight = { from, to, signed, at: this.#now, until: this.#now + ms, lost: false };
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
    const [cluster, script] = [this.#cluster, this.#script];
    const { checks, timeline, trace } = cluster;
    const acts = [...script.acts];
    const frames: PlayFrame[] = [];
    const isSpent = () => timeline.happened > EVENTS_MAX;
    let failure: string | null = null;
    trace.sink = sink;
    try {
      for (;;) {
        this.#collect();
        const isOver = checks.forks.length > 0 || isSpent();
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
    const [fork] = checks.forks;
    return {
      script,
      ms: (frames.length - 1) * FRAME_MS,
      frames,
      flights: this.#flights,
      decisions: this.#decisions,
      transactions: this.#transactions,
      invented: this.#thief.invented,
      fork: fork === undefined ? null : { height: fork.height, culprits: this.#culprits() },
      failure,
      isBeyondPromise: checks.mayFork,
      digest: trace.digest(),
    };
  }

  #act({ verb, ids: [id = 0, other = 0] }: Act): void {
    const [cluster, thief, { n }] = [this.#cluster, this.#thief, this.#script];
    const node = cluster.nodes[id]!;
    if (id === n && (!node.wasMember || this.#isJoinerLost)) return;
    switch (verb) {
      case 'kill':
        return cluster.crash(id);
      case 'start':
        return node.isUp ? undefined : cluster.boot(id);
      case 'forget':
        cluster.crash(id);
        node.disk.become(new SimDisk());
        node.keyring.lose();
        // The new member would start as an observer, and `forgives` would not see its later refusal.
        if (id === n && !isByzantine(this.#script.protocol)) this.#isJoinerLost = true;
        else cluster.boot(id);
        return;
      case 'steal':
        return thief.steal(id);
      case 'deceive':
        return void thief.deceived.add(id);
      case 'undeceive':
        return void thief.deceived.delete(id);
      case 'miss':
        return void thief.misses.set(id, node.core?.explain().view ?? 0);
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
        this.#transactions.push({ at: this.#now, doneAt: null, bundle: new Operators(cluster).add(n) });
    }
  }

  /** The client sends a transaction to the leader first, and retransmits it to all replicas. */
  #submit(): void {
    const [cluster, now] = [this.#cluster, this.#now];
    const waiting = () => this.#transactions.filter(({ doneAt }) => doneAt === null);
    if (now % SUBMIT_MS === 100 && waiting().length < WAITING_MAX) {
      const bundle = this.#client.bundle([ascii(`payment ${now}`)], { validUntil: 900 });
      this.#transactions.push({ at: now, doneAt: null, bundle });
    }
    for (const { at, bundle } of waiting()) {
      if ((now - at) % RETRY_MS !== 0) continue;
      const first = hasLeader(this.#script) ? [cluster.primary] : cluster.live().slice(0, 1);
      for (const id of at === now ? first : cluster.live()) cluster.submit(id, bundle);
    }
  }

  #collect(): void {
    const [cluster, at] = [this.#cluster, this.#now];
    for (const [id, delivered] of cluster.delivered.entries())
      for (const { block, certificate } of delivered.splice(0)) {
        const { height, proposer, transactionCount: transactions } = block.header;
        const commits = certificate?.phase === 'commit' ? certificate.signatures.map(({ replica }) => replica) : [];
        this.#decisions.push({ commits, at, id, height, proposer, transactions, hash: toHex(block.hash) });
      }
    for (const each of this.#transactions)
      if (each.doneAt === null && cluster.placeOf(toHex(each.bundle.digest)) !== undefined) each.doneAt = at;
  }

  #frame(): PlayFrame {
    const { nodes, byzantine } = this.#cluster;
    const members = Math.max(...nodes.map(({ epoch }) => epoch.members.length));
    const replicas = nodes.slice(0, members).map(({ core }) => {
      if (core === null) return null;
      const explanation = core.explain();
      return { explanation, next: core.explainHeight(asHeight(explanation.height + 1)) };
    });
    return { replicas, members, stolen: [...byzantine], deceived: [...this.#thief.deceived], cut: [...this.#cut] };
  }

  /** Audits the verified messages that arrived. The audit does not know which keys were stolen. */
  #culprits(): readonly Culprit[] {
    const { genesis, epochs, checks } = this.#cluster;
    if (!isByzantine(genesis.initial.protocol)) return [];
    const chain = new EpochChain({ genesis, crypto: standInCrypto });
    for (const end of checks.ends.values()) chain.add(encodeEpochProof(end));
    const audit = new Audit({ genesis, crypto: standInCrypto, epochs: chain });
    for (const { signed, lost, until } of this.#flights) {
      if (lost || until > this.#now || !('epoch' in signed.message) || !chain.at(signed.message.epoch)) continue;
      const verified = epochs.verify(signed.message.epoch, signed);
      if (typeof verified !== 'string') audit.statement(verified);
    }
    return audit.report(null).culprits;
  }
}

/** Says how a run ended. */
export function outcomeWords({ fork, failure, isBeyondPromise, ms, script }: Run): string {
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
