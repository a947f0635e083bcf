// One Raft replica in each role, node 2 of three, and the messages of its peers.

import { SimClient } from '../../../lab/sim/users/clients.ts';
import { asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import { decodeHardState } from '../../../protocol/raft/hard-state.ts';
import { CrashSolo, chainOf, heard, type Step, status } from './crash-solo.ts';
import { epoch, small, text } from './solo.ts';

export const usual = chainOf('raft');
export const narrow = chainOf('raft', small);
export const HEARTBEAT = usual.initial.parameters.heartbeatMs;

export const inTerm = (term: number) => ({ epoch, term: asView(term) });
export const vote = (from: number, term: number, candidate = 2) =>
  heard(from, { kind: 'vote', ...inTerm(term), candidate: asReplicaId(candidate) });
export const holds = (from: number, term: number, match: number) =>
  heard(from, { kind: 'appended', ...inTerm(term), match: asHeight(match) });
export const reject = (from: number, term: number, last: number) =>
  heard(from, { kind: 'raft-reject', ...inTerm(term), last: asHeight(last) });
export const timeoutNow = (from: number, term: number) => heard(from, { kind: 'timeout-now', ...inTerm(term) });
export const viewOf = (leader: number, term: number) => asView(3 * term + leader);
export const leading = (from: number, term: number, active = true) =>
  status(from, { view: viewOf(from, term), active });

/** An append with this value as its entry, or without an entry. */
export function append(
  from: number,
  term: number,
  value: Block | null = null,
  { prev = (value?.header.height ?? 1) - 1, prevTerm = term, entryTerm = term, decided = 0 } = {},
) {
  const entry = value === null ? null : { term: asView(entryTerm), value };
  return heard(from, {
    kind: 'append-entries',
    ...inTerm(term),
    prev: asHeight(prev),
    prevTerm: asView(prevTerm),
    decided: asHeight(decided),
    entry,
  });
}

/** Node 0, the leader of term 1, says that so many entries are committed. */
export const commit = (decided: number) => append(0, 1, null, { prev: decided, decided });

export const bundleOf = ({ options }: CrashSolo, sequence = 1, transaction: Uint8Array = text('x')) =>
  new SimClient(options.genesis, 'alice').bundle([transaction], { sequence });
export const submit = (...of: Parameters<typeof bundleOf>): Step => ({ type: 'bundle', bundle: bundleOf(...of) });
export const durable = ({ disk }: CrashSolo) => decodeHardState(disk.hardState!);

/** Follows node 0 in term 1, and holds so many undecided entries. */
export function follower(entries = 0, genesis = usual): CrashSolo {
  const solo = new CrashSolo(genesis);
  solo.take(append(0, 1), ...Array.from({ length: entries }, (_, i) => append(0, 1, solo.value(i + 1))));
  return solo;
}

/** Asks for votes in term 2. */
export function candidate(entries = 0, genesis = usual): CrashSolo {
  const solo = follower(entries, genesis);
  solo.take(timeoutNow(0, 1));
  return solo;
}

/** Leads term 2. Its own first entry stands above so many of term 1. */
export function leader(entries = 0, genesis = usual): CrashSolo {
  const solo = candidate(entries, genesis);
  solo.take(vote(0, 2));
  return solo;
}
