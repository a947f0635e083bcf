// A `Picture` is all that the playground draws for one moment: replicas, logs, messages and wallets, without any
// geometry. It has two sources, and the page draws both alike:
//   - a run of synod's real cores, which `pictureAt` in this file reads with the help of moment.ts
//   - a model of a paper (model.ts)
//
// A *value* is the name of what a slot holds, such as `pay Bob`. The page gives each value one colour, so two colours
// in one slot are a disagreement.

import { isByzantine } from '../../../protocol/base/modes.ts';
import {
  contentOf,
  flightsAt,
  frameAt,
  lookOf,
  type MessageLook,
  type ReplicaMoment,
  replicaAt,
  submissionsAt,
  type Wallet,
  walletsAt,
} from './moment.ts';
import { DELAY_MS, FRAME_MS, type Run } from './play.ts';

/** Stands for the client where a replica's number is expected. */
export const ALICE = -1;
/** A real run shows its latest slots. */
const SLOTS_SHOWN = 4;

export interface LogCell {
  readonly value: string;
  /** The ballot, term or view in which the replica took the value, such as `term 2`. Empty if it keeps none. */
  readonly round: string;
  /** True if this replica knows that the value is decided. */
  readonly isDecided: boolean;
}

export interface ReplicaPicture extends ReplicaMoment {
  readonly isDown: boolean;
  readonly isLiar: boolean;
  /** A cell for each of the picture's slots, or else the reason why the log is not shown. */
  readonly log: readonly (LogCell | null)[] | string;
}

export interface MessagePicture extends MessageLook {
  readonly from: number;
  readonly to: number;
  /** The part of the way that lies behind the message, from 0 to 1. */
  readonly share: number;
  readonly isLost: boolean;
}

export interface Picture {
  readonly replicas: readonly ReplicaPicture[];
  readonly messages: readonly MessagePicture[];
  /** If there is no wallet, Alice is not drawn either. */
  readonly wallets: readonly Wallet[];
  /** Pairs of replicas, as `connectionName` writes them. */
  readonly cut: readonly string[];
  readonly slots: readonly number[];
  /** The word of the protocol's paper for a position in the log. */
  readonly slotWord: 'slot' | 'index';
  /** The slot in which two replicas have decided different values. */
  readonly forkedAt: number | null;
  /** True if the replicas vote twice, as in PBFT. */
  readonly hasPrepares: boolean;
}

/**
 * `plain` is for a reader who knows no protocol yet: it has no roles, ballots or names of messages.
 * `alone` is plain too, and shows only node-0.
 */
export type Simplification = 'plain' | 'alone';

export function pictureAt(run: Run, at: number, simple?: Simplification): Picture {
  const { protocol } = run.script;
  const { replicas, stolen, cut } = frameAt(run, at);
  const isShown = (id: number) => simple !== 'alone' || id === 0;
  const forkedAt = at >= run.ms ? (run.fork?.height ?? null) : null;
  const reached = run.decisions.filter((each) => each.at <= at).map(({ height }) => height + 1);
  const top = Math.max(SLOTS_SHOWN, forkedAt ?? Math.max(0, ...reached));
  const slots = Array.from({ length: SLOTS_SHOWN }, (_, index) => top - SLOTS_SHOWN + 1 + index);
  const replicaOf = (id: number): ReplicaPicture => {
    const isLiar = stolen.includes(id);
    const isDown = replicas[id] === null;
    const log = logAt(run, id, at, slots).map((cell) => cell && (simple ? { ...cell, round: '' } : cell));
    const shown = isLiar && isByzantine(protocol) ? 'a liar can claim any log' : log;
    const moment = replicaAt(run, id, at);
    // Between two views or ballots a replica votes on nothing, but still holds its latest payment.
    const isIdle = moment.block === '' && !isDown && moment.role !== 'auxiliary';
    const held = isIdle ? log.findLast((cell) => cell?.value.startsWith('pay ')) : null;
    const replica = {
      ...moment,
      ...(held && { block: held.value, isDecided: held.isDecided }),
      isDown,
      isLiar,
      log: shown,
    };
    if (!simple || isDown) return replica;
    const role = simple === 'alone' ? 'server' : 'replica';
    return { ...replica, role, state: replica.isDecided ? 'in the log' : '', commits: [], timer: null };
  };
  const flying = flightsAt(run, at).map((flight): MessagePicture => {
    const { from, to, lost: isLost } = flight;
    const share = (at - flight.at) / (flight.until - flight.at);
    return { ...lookOf(run, flight), ...(simple && { label: '', detail: '' }), from, to, share, isLost };
  });
  const handed = submissionsAt(run, at).map(
    ({ to, name, at: sentAt }): MessagePicture => ({
      ...{ shape: 'label', label: name, detail: '', value: name, isInvented: false },
      ...{ from: ALICE, to, share: (at - sentAt) / DELAY_MS, isLost: false },
    }),
  );
  return {
    replicas: [...replicas.keys()].filter(isShown).map(replicaOf),
    messages: [...flying, ...handed],
    wallets: walletsAt(run, at, isShown),
    cut,
    slots,
    slotWord: protocol === 'raft' ? 'index' : 'slot',
    forkedAt,
    hasPrepares: isByzantine(protocol),
  };
}

/** Returns a replica's cells for these slots. synod keeps no ballot, term or view with a decided block. */
function logAt(run: Run, id: number, at: number, slots: readonly number[]): (LogCell | null)[] {
  const erasedAt = run.script.acts.findLast((act) => act.verb === 'forget' && act.ids[0] === id && act.at <= at)?.at;
  const isKept = (time: number) => time <= at && time >= (erasedAt ?? Number.NEGATIVE_INFINITY);
  const taken = takenBy(run, id, isKept);
  const { explanation } = frameAt(run, at).replicas[id] ?? {};
  return slots.map((slot) => {
    const block = run.decisions.findLast((each) => each.id === id && each.height === slot && isKept(each.at));
    // A crash may have lost the write. The frame is older than a decision that has just been made.
    const isHeld = block && slot <= (explanation?.height ?? slot) + Number(at - block.at < FRAME_MS);
    return isHeld ? { value: block.name, round: '', isDecided: true } : (taken.get(slot) ?? null);
  });
}

/** Returns, by slot, the last value that a replica has voted for or stored, at the times that `isKept` admits. */
function takenBy(run: Run, id: number, isKept: (at: number) => boolean): Map<number, LogCell> {
  const taken = new Map<number, LogCell>();
  const take = (slot: number, hash: Uint8Array, round: string) =>
    taken.set(slot, { value: contentOf(run, hash), round, isDecided: false });
  const pledges = run.pledges.filter((each) => each.id === id && isKept(each.at)).map(({ pledge }) => pledge);
  for (const pledge of pledges) {
    if (pledge.kind === 'prepare') take(pledge.height, pledge.hash, `view ${pledge.view}`);
    if (pledge.kind === 'accepted' || pledge.kind === 'fast-accepted')
      for (const { slot, hash } of pledge.positions) take(slot, hash, `ballot ${pledge.ballot}`);
  }
  // A confirmation of Raft names no entry, so the entries come from the leader's messages.
  for (const { from, to, at, signed } of run.flights) {
    const { message } = signed;
    if (message.kind !== 'append-entries' || message.entry === null || !isKept(at)) continue;
    const { term, prev, entry } = message;
    const isStored = to === id && pledges.some((it) => it.kind === 'appended' && it.term === term && it.match > prev);
    const isOwn = from === id && !lookOf(run, { signed, to, at, isRepeat: false }).isInvented;
    if (isOwn || isStored) take(prev + 1, entry.value.hash, `term ${entry.term}`);
  }
  return taken;
}
