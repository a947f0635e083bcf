// Bugs in leadership transfer, planted one at a time as in pbft.ts.

import { asHeight } from '../../../protocol/base/types.ts';
import type { CrashCore } from '../../../protocol/crash/core.ts';
import type { TransferHooks } from '../../../protocol/crash/leadership-transfer.ts';
import { MultiPaxos } from '../../../protocol/paxos/multi.ts';
import { Raft } from '../../../protocol/raft/raft.ts';
import type { ReplicaMessage, ReplicaPledge, Verified } from '../../../protocol/wire/replica-messages.ts';
import { asVerified } from '../../../protocol/wire/replica-messages.ts';
import { type PlantedBug, Wrong } from './pbft.ts';

/** Patches the protected code for leadership transfer. */
const patchedLead = (change: (found: TransferHooks, core: CrashCore) => TransferHooks) => (): (() => void) => {
  const takeOut = [Raft.prototype, MultiPaxos.prototype].map((prototype) => {
    const before = Object.getOwnPropertyDescriptor(prototype, 'transferHooks')!;
    Object.defineProperty(prototype, 'transferHooks', {
      configurable: true,
      get(this: CrashCore) {
        const found: TransferHooks | null = before.get!.call(this);
        return found && change(found, this);
      },
    });
    return () => Object.defineProperty(prototype, 'transferHooks', before);
  });
  return () => {
    for (const each of takeOut) each();
  };
};

/** The leader tells a lagging successor to start an election. */
export const waitsForNobody = patchedLead((found) => ({ ...found, isCaughtUp: () => true }));

/** The leader tells its successor to start an election, but keeps leading. */
export const goesOnLeading = patchedLead((found, core) => ({
  ...found,
  transferTo: (replica) => {
    // The cast exposes the core's protected state and output.
    const { s } = core as unknown as { readonly s: { epoch: never; out: { sendTo(to: unknown, what: object): void } } };
    const view = core.explain().view as number;
    const n = core.explain().peers.length + 1;
    const isRaft = core instanceof Raft;
    const term = Math.floor(view / n);
    const what = isRaft ? { kind: 'timeout-now', term } : { kind: 'take-over', ballot: view };
    s.out.sendTo(replica, { ...what, epoch: s.epoch });
  },
}));

/** The successor assumes that it has every vote or promise, because the leader chose it. */
class TakesItForGranted extends Wrong {
  #told = -1;

  protected override before(inputs: Parameters<Wrong['before']>[0]): ReturnType<Wrong['before']> {
    return inputs.flatMap((input) => [input, ...this.#grants(input)]);
  }

  /** Fakes the peers' answers to the successor's own vote or promise. */
  #grants(input: Parameters<Wrong['before']>[0][number]): ReturnType<Wrong['before']> {
    if (input.type === 'message') {
      const { message } = input.signed;
      if (message.kind === 'timeout-now') this.#told = message.term + 1;
      if (message.kind === 'take-over') this.#told = message.ballot + 1;
    }
    if (input.type !== 'own') return [];
    const granted = grantedBy(input.signed);
    if (granted === null || this.#told < 0 || granted.number < this.#told) return [];
    this.#told = -1;
    const others = this.epoch.members.filter(({ id }) => id !== this.member);
    return others.map(({ id }) => ({
      type: 'message',
      signed: asVerified({ ...input.signed, sender: id, message: granted.answer }),
    }));
  }
}

/** Returns the answer of a peer that has nothing to report. */
function grantedBy({ message }: Verified<ReplicaPledge>): { number: number; answer: ReplicaMessage } | null {
  if (message.kind === 'vote') return { number: message.term, answer: message };
  if (message.kind !== 'promise') return null;
  return { number: message.ballot, answer: { ...message, decided: asHeight(0), accepted: [], working: null } };
}

export const PLANTED_HAND_OVER: readonly PlantedBug[] = [
  {
    name: 'whoever is told to lead asks nobody, and may be behind',
    Replica: TakesItForGranted,
    plant: waitsForNobody,
    seed: 6,
    seedsMax: 60,
    by: [
      'one-block-per-height',
      'one-certificate-per-position',
      'one-vote-per-position',
      'no-invariant-breaks',
      'views-never-run-back',
      'acknowledged-stays',
    ],
  },
];
