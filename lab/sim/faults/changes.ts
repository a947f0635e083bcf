// Random epoch changes: members join and leave, keys are replaced and limits change, at any moment
// and sometimes two at once. The operators do not wait for a healthy network. They only ensure that the next epoch
// tolerates the permanently broken members, because the run must be able to demand progress.
//
// The members at a given time are unknown when the plan is drawn. So a drawn change has only a kind and a number,
// `pick`. When its time comes, that number selects one of the changes that are possible then. users/operators.ts signs
// the change.

import type { Bytes } from '../../../crypto/bytes.ts';
import {
  isByzantine,
  mainMemberIds,
  membersMin,
  protocols,
  quorumsAmong,
  quorumsOf,
} from '../../../protocol/base/modes.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { thisBuild } from '../../../protocol/base/versions.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { parameterNames } from '../../../protocol/chain/genesis.ts';
import { LONE_LIMITS_RULES } from '../../../protocol/epoch/lone-changes.ts';
import { type Change, signaturesNeeded } from '../../../protocol/verify/verify.ts';
import { nodeOf } from '../membership.ts';
import { Random } from '../random.ts';
import { Operators } from '../users/operators.ts';
import type { Cluster } from '../world/cluster.ts';
import type { EpochChange, Fault } from './faults.ts';

/** Extra nodes that can join as members. */
export const SPARE_NODES = 3;
const MEMBERS_MAX = 7;
/** A kind that is listed twice is drawn twice as often. */
export const CHANGE_KINDS = [
  ...(['add', 'add', 'remove', 'rekey', 'rekey', 'parameter'] as const),
  ...(['operator-key', 'policy', 'address'] as const),
];
/** Limits of a bundle. Every bundle of the honest users meets all of them. */
const BUNDLE_LIMITS = [
  ...[8, 32, 128].map((value) => ({ parameter: 'bundleTransactionsMax', value }) as const),
  ...[52 << 10, 60 << 10].map((value) => ({ parameter: 'transactionBytesMax', value }) as const),
];
/** Probability that an operator or an address is removed without a replacement. */
const GONE = 0.2;
/** The interval at which a hostile operator looks for its chance. */
const HOSTILE_MS = 100;
const RULES_ATTEMPTS = 2;
/** The range of the number of changes in a minute, in runs that have changes. */
const CHANGES_PER_MINUTE = [1, 14] as const;

/** [EPO-12] Draws changes for a third of all runs. Separate random numbers leave all other draws unchanged. */
export function drawChanges(
  random: Random,
  { ms, wanted }: { readonly ms: number; readonly wanted: boolean | null },
): Fault[] {
  if (!(wanted ?? random.chance(0.34))) return [];
  const count = Math.max(1, Math.round((random.between(...CHANGES_PER_MINUTE) * ms) / 60_000));
  const faults: Fault[] = [];
  for (let i = 0; i < count; i++) {
    const at = random.between(100, ms - 1);
    const drawn = (): Fault => ({
      kind: 'change',
      at,
      lasts: 0,
      what: random.pick(CHANGE_KINDS),
      pick: random.between(0, 1_000_000),
    });
    faults.push(drawn());
    // Two conflicting changes: the first to be decided ends the epoch that the other was signed for.
    if (random.chance(0.15)) faults.push(drawn());
  }
  return faults;
}

/**
 * [VER-7] Draws a change to the latest rules for a quarter of the runs. Another change may void it, so the operators
 * try again. Needs separate random numbers.
 */
export function drawRulesChange(random: Random, ms: number): Fault[] {
  if (!random.chance(0.25)) return [];
  const times = Array.from({ length: RULES_ATTEMPTS }, () => random.between(100, ms - 1));
  return times.map((at) => ({ kind: 'change', at, lasts: 0, what: 'rules', pick: random.between(0, 1_000_000) }));
}

/**
 * Returns the faults, followed by the changes. A permanently deaf replica receives nothing from the spare nodes either.
 */
export function withChanges(faults: readonly Fault[], changes: readonly Fault[], n: number): Fault[] {
  if (changes.length === 0) return [...faults];
  const spare = Array.from({ length: SPARE_NODES }, (_, i) => n + i);
  const isDeafness = (fault: Fault) =>
    fault.kind === 'one-way-partition' && fault.lasts === null && fault.side.length === n - 1;
  return [
    ...faults.map((fault) =>
      isDeafness(fault) && 'side' in fault ? { ...fault, side: [...fault.side, ...spare] } : fault,
    ),
    ...changes,
  ];
}

export class Changes {
  readonly #cluster: Cluster;
  readonly #operators: Operators;
  readonly #broken: ReadonlySet<number>;
  #hostile: number | null = null;

  /** @param broken nodes that the adversary controls, or that break permanently at some time */
  constructor(cluster: Cluster, { broken, realSignatures }: { broken: ReadonlySet<number>; realSignatures: boolean }) {
    this.#cluster = cluster;
    this.#operators = new Operators(cluster, realSignatures);
    this.#broken = broken;
  }

  /** The nodes that are members of the latest epoch. */
  get members(): readonly number[] {
    return this.#operators.members;
  }

  /** The members that store the log. In Cheap Paxos not all do. */
  get mains(): readonly number[] {
    const { epoch } = this.#operators;
    return mainMemberIds(epoch).map((id) => nodeOf(epoch, id));
  }

  /** Submits the change to every running replica. Does nothing if the change is impossible now. */
  submit({ what, pick }: EpochChange): void {
    const bundle = this.#bundle(what, pick);
    if (bundle !== null) this.#cluster.submitToAll(bundle);
  }

  /**
   * Returns a control transaction that a quorum has signed:
   * the hostile operator's removal if that is possible, or else a new limit.
   */
  signed(random: Random): Bytes {
    const node = this.#hostile;
    const isRemoved = node !== null && this.hasHostile && this.#mayGo(node);
    const changes = isRemoved ? this.#removal(node) : [this.#setting(random.between(0, 1_000))];
    return this.#operators.bundle(changes, [], this.#signers(random)).transactions[0]!;
  }

  /** Returns a signed control transaction that suspends this member's submitting. */
  suspension(name: string, random: Random): Bytes {
    return this.#operators.bundle([{ change: 'suspend-member', name }], [], this.#signers(random)).transactions[0]!;
  }

  /** True if a hostile operator can still sign. */
  get hasHostile(): boolean {
    const name = `node-${this.#hostile}`;
    return this.#operators.epoch.members.some((member) => member.name === name && member.operatorKey !== undefined);
  }

  /**
   * [EPO-3] From now on this node's operator changes its own address whenever it may, and `isDue` holds.
   * It submits to the nodes `through`, or else to all.
   */
  makeHostile(node: number, through?: readonly number[], isDue = () => true): void {
    this.#hostile = node;
    let last: { readonly epoch: number; readonly bundle: SignedBundle } | null = null;
    const look = () => {
      if (this.#hostile === null) return;
      this.#cluster.after(HOSTILE_MS, look);
      if (!this.hasHostile || !this.#isOld || !isDue()) return;
      const { epoch } = this.#operators.epoch;
      const change = { change: 'change-address', name: `node-${node}`, address: `ws://hostile:${1 + epoch}` } as const;
      if (last?.epoch !== epoch) last = { epoch, bundle: this.#operators.bundle([change], [], [node]) };
      for (const id of through ?? this.#cluster.live()) this.#cluster.submit(id, last.bundle);
    };
    look();
  }

  /** Makes the hostile operator give up. */
  endHostility(): void {
    this.#hostile = null;
  }

  /** [EPO-3] True if one operator need not wait. Beyond the limit of rules 6, the replicas must refuse its change. */
  get #isOld(): boolean {
    const { start, parameters, rules } = this.#operators.epoch;
    return rules >= LONE_LIMITS_RULES || this.#cluster.chain.size >= start.height + parameters.checkpointInterval;
  }

  #bundle(what: EpochChange['what'], pick: number) {
    const operators = this.#operators;
    const { members, epoch } = operators;
    const random = new Random(pick);
    const among = (nodes: readonly number[]) => nodes[pick % nodes.length];
    switch (what) {
      case 'add': {
        const node = among(this.#cluster.nodes.map(({ id }) => Number(id)).filter((id) => this.#mayCome(id)));
        return node === undefined || members.length >= MEMBERS_MAX ? null : operators.add(node, this.#signers(random));
      }
      case 'remove': {
        const node = among(members.filter((id) => this.#mayGo(id)));
        return node === undefined ? null : operators.bundle(this.#removal(node), [], this.#signers(random));
      }
      case 'rekey': {
        const node = among(members.filter((id) => !this.#broken.has(id)));
        return node === undefined ? null : operators.rekey(node, this.#signers(random, node));
      }
      case 'parameter': {
        const change = (pick % 2 === 0 ? this.#protocol(pick / 2) : this.#app(random)) ?? this.#setting(pick);
        // [APP-47] Each patch comes with a skip.
        const from = change.change === 'set-app' ? change.from : null;
        const skip = { change: 'skip-transaction', transaction: 'dead'.repeat(16), isUndo: false } as const;
        return operators.bundle(from === null ? [change] : [change, { ...skip, from }], [], this.#signers(random));
      }
      case 'operator-key': {
        const name = `node-${random.pick(members)}`;
        const { need, operators: count } = signaturesNeeded(epoch);
        const gone = count > need && random.chance(GONE);
        const operatorKey = gone ? null : operators.newOperatorKey(name);
        return operators.bundle([{ change: 'replace-operator-key', name, operatorKey }], [], this.#signers(random));
      }
      case 'bundle-limit': {
        const change = { change: 'set-parameter', ...random.pick(BUNDLE_LIMITS) } as const;
        return operators.bundle([change], [], this.#signers(random));
      }
      case 'rules':
        return epoch.rules < thisBuild.rules ? operators.raiseRules(this.#signers(random)) : null;
      case 'policy':
        return operators.bundle([{ change: 'set-policy', policy: this.#policy(random) }], [], this.#signers(random));
      case 'address': {
        const node = random.pick(members);
        const address = random.chance(GONE) ? null : `ws://10.0.0.${node}:${random.between(1_024, 65_535)}`;
        const changes = [{ change: 'change-address', name: `node-${node}`, address }] as const;
        return operators.bundle(changes, [], this.#signers(random, node));
      }
    }
  }

  /**
   * [EPO-3] Returns a random set of exactly as many signers as the policy needs. If the affected member's operator is
   * enough, sometimes returns only that one.
   */
  #signers(random: Random, own?: number): readonly number[] {
    const { epoch } = this.#operators;
    const able = epoch.members
      .filter(({ operatorKey }) => operatorKey !== undefined)
      .map(({ id }) => nodeOf(epoch, id));
    if (own !== undefined && this.#isOld && able.includes(own) && random.chance(0.5)) return [own];
    return random.shuffled(able).slice(0, signaturesNeeded(epoch).need);
  }

  /** Draws a policy that f operators cannot meet. It may require all operators. */
  #policy(random: Random) {
    const { epoch } = this.#operators;
    const { f } = quorumsOf(epoch);
    const { operators } = signaturesNeeded(epoch);
    return { signatures: random.chance(0.2) ? 'quorum' : random.between(f + 1, operators) } as const;
  }

  /**
   * Returns the changes that remove this member.
   * They also reset the policy if the remaining operators could not meet it.
   */
  #removal(node: number): Change[] {
    const { epoch } = this.#operators;
    const name = `node-${node}`;
    const members = epoch.members.filter((member) => member.name !== name);
    const { need, operators } = signaturesNeeded({ ...epoch, members });
    const removal: Change = { change: 'remove-member', name };
    return need > operators ? [removal, { change: 'set-policy', policy: { signatures: 'quorum' } }] : [removal];
  }

  /** True if the node was never a member, because a key may join only once. */
  #mayCome(node: number): boolean {
    return node >= this.#cluster.genesis.initial.members.length && !this.#cluster.nodes[node]!.wasMember;
  }

  /** True if the members without this one are still enough, and tolerate the permanently broken ones among them. */
  #mayGo(node: number): boolean {
    const { members } = this.#operators;
    const after = members.filter((id) => id !== node);
    const broken = after.filter((id) => this.#broken.has(id)).length;
    const { protocol } = this.#operators.epoch;
    return after.length >= membersMin(protocol) && broken <= quorumsAmong(protocol, after.length).f;
  }

  /**
   * Returns a change to another protocol, or null. Only runs that begin in crash-fault mode change it, because only
   * PBFT tolerates liars. Only runs that begin with Cheap Paxos return to it,
   * because they have a period in which all mains are healthy (run.ts).
   */
  #protocol(pick: number): Change | null {
    const { genesis } = this.#cluster;
    if (isByzantine(genesis.initial.protocol)) return null;
    const { members } = this.#operators;
    const broken = members.filter((id) => this.#broken.has(id)).length;
    const others = protocols.filter(
      (each) =>
        each !== this.#operators.epoch.protocol &&
        (each !== 'cheap-paxos' || genesis.initial.protocol === 'cheap-paxos') &&
        members.length >= membersMin(each) &&
        broken <= quorumsAmong(each, members.length).f,
    );
    const protocol = others[pick % others.length];
    return protocol === undefined ? null : { change: 'set-protocol', protocol };
  }

  /**
   * [APP-28] Returns the next version of the application, as a patch or from the next block.
   * Null in half of the calls.
   */
  #app(random: Random): Change | null {
    const { epoch } = this.#operators;
    if (random.chance(0.5)) return null;
    const app = {
      name: 'app',
      version: 1 + epoch.epoch,
      code: 'c0de'.repeat(16),
      settings: `{"fee":${random.between(0, 9)}}`,
    };
    const from = random.chance(0.5) ? asHeight(random.between(1, this.#cluster.chain.size + 8)) : null;
    return { change: 'set-app', app, from };
  }

  #setting(pick: number): Change {
    const { parameters } = this.#operators.epoch;
    const choices = {
      window: [1, 4, 8],
      checkpointInterval: [16, 32, 64],
      blockBundlesMax: [64, 256, 1024],
      viewTimeoutMs: [400, 500, 700],
    };
    const all = parameterNames.flatMap((parameter) =>
      (parameter in choices ? choices[parameter as keyof typeof choices] : [])
        .filter((value) => value !== parameters[parameter])
        .map((value) => ({ change: 'set-parameter', parameter, value }) as const),
    );
    return all[pick % all.length]!; // each parameter has two other values
  }
}
