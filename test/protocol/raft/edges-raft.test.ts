// The rules of Raft, and of the core that crash-fault protocols share, at their edges: one replica by hand, node 2 of three.

import t from 'tap';
import { asEpoch, asHeight, asMillis, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import { makeCore, restoreCore } from '../../../protocol/cores.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { decodeHardState } from '../../../protocol/raft/hard-state.ts';
import { EntryLog } from '../../../protocol/raft/log.ts';
import { Progress } from '../../../protocol/raft/progress.ts';
import { asVerified } from '../../../protocol/wire/replica-messages.ts';
import { SimClient } from '../../../sim/users/clients.ts';
import {
  CrashSolo,
  chainOf,
  connected,
  disconnected,
  heard,
  type Step,
  status,
} from '../../support/core/crash-solo.ts';
import { controlFor, rekey, start } from '../../support/core/epoch-world.ts';
import { altered, epoch, other, small, T, text } from '../../support/core/solo.ts';

const usual = chainOf('raft');
const narrow = chainOf('raft', small);
const HEARTBEAT = usual.initial.parameters.heartbeatMs;

const inTerm = (term: number) => ({ epoch, term: asView(term) });
const vote = (from: number, term: number, candidate = 2) =>
  heard(from, { kind: 'vote', ...inTerm(term), candidate: asReplicaId(candidate) });
const requestVote = (from: number, term: number) =>
  heard(from, { kind: 'request-vote', ...inTerm(term), decided: asHeight(0), last: asHeight(0), lastTerm: asView(0) });
const holds = (from: number, term: number, match: number) =>
  heard(from, { kind: 'appended', ...inTerm(term), match: asHeight(match) });
const reject = (from: number, term: number, last: number) =>
  heard(from, { kind: 'raft-reject', ...inTerm(term), last: asHeight(last) });
const timeoutNow = (from: number, term: number) => heard(from, { kind: 'timeout-now', ...inTerm(term) });
const viewOf = (leader: number, term: number) => asView(3 * term + leader);
const leading = (from: number, term: number, active = true) => status(from, { view: viewOf(from, term), active });

/** An append with this value as its entry, or without an entry. */
function append(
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
const commit = (decided: number) => append(0, 1, null, { prev: decided, decided });

const bundleOf = ({ options }: CrashSolo, sequence = 1, transaction: Uint8Array = text('x')) =>
  new SimClient(options.genesis, 'alice').bundle([transaction], { sequence });
const submit = (...of: Parameters<typeof bundleOf>): Step => ({ type: 'bundle', bundle: bundleOf(...of) });
const durable = ({ disk }: CrashSolo) => decodeHardState(disk.hardState!);

/** Follows node 0 in term 1, and holds so many undecided entries. */
function follower(entries = 0, genesis = usual): CrashSolo {
  const solo = new CrashSolo(genesis);
  solo.take(append(0, 1), ...Array.from({ length: entries }, (_, i) => append(0, 1, solo.value(i + 1))));
  return solo;
}

/** Asks for votes in term 2. */
function candidate(entries = 0, genesis = usual): CrashSolo {
  const solo = follower(entries, genesis);
  solo.take(timeoutNow(0, 1));
  return solo;
}

/** Leads term 2. Its own first entry stands above so many of term 1. */
function leader(entries = 0, genesis = usual): CrashSolo {
  const solo = candidate(entries, genesis);
  solo.take(vote(0, 2));
  return solo;
}

// ---- terms and votes ------------------------------------------------------------------------------------------------------

t.test('RAFT-E-1: a request or an entry of a lower term is rejected with the present term', async (t) => {
  const solo = new CrashSolo(usual);
  solo.take(reject(0, 3, 0));
  t.equal(durable(solo)?.term, 3);
  t.same(solo.take(requestVote(1, 2)), ['1: back to 0 in term 3']);
  t.same(solo.take(append(1, 2, solo.value(1))), ['1: back to 0 in term 3']);
});

t.test('RAFT-E-1: a leader that learns of a higher term says at once that it leads no more', async (t) => {
  for (const answer of [holds(0, 3, 1), reject(0, 3, 0)]) {
    const solo = leader();
    t.ok(solo.isActive);
    t.same(solo.take(answer), []);
    t.same([solo.isActive, solo.height, durable(solo)?.term], [false, 0, 3]);
  }
});

t.test('RAFT-E-1: votes and confirmations are checked only if they can count, or confirm a higher term', async (t) => {
  const wanted = (solo: CrashSolo, answer: (term: number) => ReturnType<typeof heard>) =>
    [1, 2, 3].filter((term) => solo.wants(answer(term)));
  t.same(
    wanted(candidate(), (term) => vote(0, term)),
    [2],
  );
  t.same(
    wanted(leader(), (term) => vote(0, term)),
    [],
  );
  t.same(
    wanted(candidate(), (term) => holds(0, term, 1)),
    [3],
  );
  t.ok(leader().wants(holds(0, 2, 1)));
});

t.test('RAFT-E-2: one candidate gets the vote of a term, as often as it asks, also after a restart', async (t) => {
  const solo = new CrashSolo(usual);
  solo.take(reject(0, 1, 0));
  t.same(solo.take(requestVote(1, 1), requestVote(0, 1)), ['1: vote in term 1']);
  solo.restart(1);
  t.same(solo.take(requestVote(0, 1), requestVote(1, 1)), ['1: vote in term 1']);
  t.same(solo.take(requestVote(0, 2)), ['0: vote in term 2']);
  t.same(candidate().take(requestVote(1, 2)), [], 'a candidate has voted for itself');
});

t.test('RAFT-E-2: if only the guard remembers a term, nobody gets a vote in it', async (t) => {
  const solo = follower();
  solo.restart(4);
  t.same(solo.take(requestVote(0, 4), requestVote(1, 4)), []);
  t.equal(durable(solo)?.term, 4);
});

t.test('RAFT-E-2: a candidate asks for votes only when its own vote of this term is durable', async (t) => {
  const solo = follower();
  t.same(solo.step(timeoutNow(0, 1)), ['self: vote in term 2']);
  t.same(solo.step(connected(1)), []);
  t.same(solo.step(append(0, 3), timeoutNow(0, 3)), ['self: vote in term 4']);
  t.same(solo.take(), ['all: request-vote in term 4']);
  t.same(solo.take(connected(1)), ['1: request-vote in term 4']);
});

t.test('RAFT-E-2: a candidate that has met the leader of its term asks for no votes and counts none', async (t) => {
  const solo = follower();
  solo.step(timeoutNow(0, 1));
  t.same(solo.take(append(1, 2)), ['1: holds 0 in term 2']);
  t.same(solo.take(vote(0, 2), vote(1, 2)), []);
});

t.test('RAFT-E-2, GEN-3: only votes for this candidate in this term count, and they elect it once', async (t) => {
  const solo = candidate();
  t.same(solo.take(vote(0, 1), vote(0, 3), vote(0, 2, 1)), []);
  t.same(solo.take(vote(0, 2), vote(1, 2)), ['self: holds 1 in term 2', '0,1: entry 1']);
  t.same(solo.events('view-entered'), [
    { type: 'view-entered', view: viewOf(0, 1), primary: 0 },
    { type: 'view-entered', view: viewOf(2, 2), primary: 2 },
  ]);
  t.equal(solo.sent('status').at(-1)?.view, viewOf(2, 2));
});

t.test('RAFT-E-3: a candidate that lacks an entry of the voter gets no vote', async (t) => {
  t.same(follower(1).take(requestVote(0, 2)), []);
  const withOneEntry = heard(0, candidate(1).sent('request-vote')[0]!);
  t.same(follower(1).take(withOneEntry), ['0: vote in term 2']);
  const decided = follower(2);
  decided.take(commit(2));
  t.same(decided.take(withOneEntry), [], 'also if the voter has forgotten the term of that entry');
});

t.test('RAFT-E-4: while a leader is heard, no other candidate gets an answer', async (t) => {
  const solo = follower();
  solo.wait(T);
  t.same(solo.take(requestVote(1, 2)), []);
  solo.wait(1);
  t.same(solo.take(requestVote(1, 2)), ['1: vote in term 2']);
  t.same(follower().take(requestVote(0, 2)), ['0: vote in term 2'], 'the leader itself may ask');
  const leads = leader();
  leads.take(requestVote(0, 3), requestVote(1, 3));
  t.ok(leads.isActive, 'a leader stays');
});

t.test('RAFT-E-4: only the status of a leader itself says whether it leads', async (t) => {
  const hearsAfter = (solo: CrashSolo, ...inputs: Step[]) => {
    solo.take(...inputs, connected(1));
    return solo.isActive;
  };
  const inTermTwo = (input: Step) => hearsAfter(new CrashSolo(usual), reject(0, 2, 0), input);
  t.ok(inTermTwo(leading(0, 2)));
  t.notOk(inTermTwo(leading(1, 1)), 'an earlier term');
  t.notOk(inTermTwo(leading(0, 2, false)), 'a former leader');
  t.notOk(inTermTwo(status(1, { view: viewOf(0, 2), active: true })), 'a follower');
  t.notOk(hearsAfter(follower(), leading(0, 1, false)), 'its leader resigns');
  t.ok(hearsAfter(follower(), leading(1, 2, false)), 'another leader resigns');
  t.ok(hearsAfter(follower(), reject(1, 2, 0), leading(0, 1)), 'a higher term alone is no resignation');
});

t.test('RAFT-E-4: a replica that alone hears no leader starts no election', async (t) => {
  const solo = follower();
  solo.take(connected(1));
  t.same(solo.wait(3 * T, status(1, { view: viewOf(0, 1), active: true })), []);
});

t.test('CFT-E-1: a replica waits half of T for each place after the last leader', async (t) => {
  const after = (input: Step) => {
    const solo = new CrashSolo(usual);
    solo.wait(30);
    solo.take(input);
    return solo.electionAt();
  };
  t.equal(new CrashSolo(usual, 0).electionAt(), 0, 'in a new chain node 0 does not wait');
  t.equal(after(status(0)), T, 'node 2 has two places before it');
  t.equal(after(append(1, 1)), 30 + T + T / 4);
  t.equal(after(append(0, 1)), 30 + T + T / 4 + T / 2);
  t.equal(after(requestVote(0, 1)), 30 + T / 4 + T, 'a vote begins the wait anew');
});

t.test('CFT-E-1: a candidate gives up after T, whoever it hears, and then waits twice as long', async (t) => {
  t.equal(candidate().electionAt(), T + 1 + T / 4 + T);
});

t.test('RAFT-E-5: a leader stays while a majority is connected and was heard within T', async (t) => {
  const solo = leader();
  solo.wait(HEARTBEAT);
  solo.take(connected(0));
  solo.wait(T);
  t.ok(solo.isActive);
  solo.wait(1);
  t.notOk(solo.isActive);
  t.match(solo.core.explain().waits, [{ what: 'leader', since: start + solo.now }]);
  const cut = leader();
  cut.wait(T, connected(0), disconnected(0));
  t.ok(cut.isActive, 'a new leader has T');
  cut.wait(1);
  t.notOk(cut.isActive);
});

t.test('RAFT-E-5: a leader that has resigned commits and retransmits nothing', async (t) => {
  const solo = leader();
  solo.wait(T + 1);
  t.same(solo.take(holds(0, 2, 1), holds(1, 2, 1), reject(0, 2, 0), connected(0)), []);
  t.equal(solo.height, 0);
});

t.test(
  'CFT-H-1, CFT-H-2, RAFT-E-6: a leader proposes nothing until its successor holds all, then resigns',
  async (t) => {
    const solo = leader();
    solo.take(connected(0), status(0), holds(0, 2, 1), submit(solo));
    t.same(solo.take({ type: 'hand-over' }, submit(solo, 2)), []);
    t.same(solo.take(holds(0, 2, 2)), ['0: timeout-now']);
    t.notOk(solo.isActive);
    const follows = follower();
    follows.take(connected(0), leading(0, 1), { type: 'hand-over' });
    t.same(follows.events('handing-over'), [], 'a follower has nothing to transfer');
  },
);

t.test('CFT-H-3: only the leader of the present term can tell a follower to start an election', async (t) => {
  t.same(follower().take(timeoutNow(1, 1)), []);
  t.same(follower().take(reject(1, 2, 0), timeoutNow(0, 1)), []);
  t.same(candidate().take(leading(1, 2), timeoutNow(1, 2)), []);
});

// ---- the log of a follower ------------------------------------------------------------------------------------------------

t.test(
  'GEN-1, CFT-V-1: an entry of another index, of a later term, or with a place in a chain is refused',
  async (t) => {
    const solo = follower();
    const value = solo.value(1);
    const wrong = [
      append(0, 1, solo.value(2), { prev: 0 }),
      append(0, 1, value, { entryTerm: 2 }),
      append(0, 1, altered(value, { parent: other(1) })),
      append(0, 1, altered(value, { logRoot: other(1) })),
    ];
    for (const input of wrong) t.same(solo.take(input), ['refused: not-an-entry']);
    t.same(leader().take(append(0, 2)), ['refused: two-leaders']);
  },
);

t.test('RAFT-L-1: a follower says where its log ends, or where the contradicting term begins', async (t) => {
  const solo = follower(3);
  solo.take(commit(1), append(1, 2, solo.value(4), { prevTerm: 1 }), append(1, 2, solo.value(5)));
  for (const [prev, last] of [
    [9, 5],
    [6, 5],
    [5, 3],
    [4, 3],
    [3, 1],
    [2, 1],
  ] as const)
    t.same(solo.take(append(0, 3, null, { prev })), [`0: back to ${last} in term 3`], `after entry ${prev}`);
});

t.test('RAFT-L-1: an unknown term does not match a missing entry', async (t) => {
  t.notOk(new EntryLog().matches(asHeight(1), asView(0)));
});

t.test('RAFT-L-2: a follower confirms every entry, and only the first append without one', async (t) => {
  const solo = follower(2);
  t.same(solo.step(append(0, 1, solo.value(2)), append(0, 1, solo.value(1))), ['0: holds 2 in term 1']);
  t.same(solo.outs.at(-1)?.records, [], 'the same entry is not written twice');
  const bare = append(1, 2, null, { prev: 2, prevTerm: 1 });
  t.same(solo.take(bare), ['1: holds 2 in term 2']);
  t.same(solo.take(bare), []);
});

t.test('RAFT-L-2: an entry at the decided height changes nothing', async (t) => {
  const solo = follower(2);
  solo.take(commit(1));
  t.same(solo.take(append(0, 1, solo.value(1))), ['0: holds 1 in term 1']);
  t.equal(durable(solo)?.last, 2);
});

t.test('RAFT-L-6: a follower decides only entries that it has matched with the present leader', async (t) => {
  const solo = follower(3);
  solo.take(append(1, 2, null, { prev: 1, prevTerm: 1, decided: 3 }));
  t.equal(solo.height, 1);
});

t.test('RAFT-L-6: if its leader resigns in the same step, a follower confirms to nobody', async (t) => {
  const solo = follower();
  t.same(solo.take(append(1, 2, solo.value(1)), leading(1, 2, false)), []);
});

t.test('RAFT-L-3: beyond four windows a follower takes only empty entries', async (t) => {
  const solo = follower(7, narrow);
  t.same(solo.take(append(0, 1, solo.value(8, 0, [bundleOf(solo)]))), ['0: holds 8 in term 1']);
  t.same(solo.take(append(0, 1, solo.value(9, 0, [bundleOf(solo, 2)]))), []);
  t.same(solo.take(append(0, 1, solo.value(9))), ['0: holds 9 in term 1']);
});

t.test('RAFT-L-4: every confirmed entry is there after a restart', async (t) => {
  const solo = follower(1);
  solo.take(append(0, 1, solo.value(2)));
  solo.restart();
  solo.take(commit(2));
  t.equal(solo.height, 2);
});

t.test('RAFT-L-4: a hard state of another length is not read', async (t) => {
  t.equal(decodeHardState(Uint8Array.of(...follower().disk.hardState!, 0)), undefined);
});

// ---- the log of a leader --------------------------------------------------------------------------------------------------

t.test('RAFT-L-3: a leader commits by confirmations of its own term, for an entry of its own term', async (t) => {
  const solo = leader(1);
  t.same(solo.take(holds(0, 2, 1), holds(1, 2, 1)), [], 'an entry of term 1');
  t.same(solo.take(holds(0, 1, 2)), [], 'a confirmation of term 1');
  t.same(solo.take(holds(0, 2, 2)), ['all: decided 2']);
  t.match(solo.sent('append-entries').at(-1), { prev: 2, prevTerm: 2 }, 'a follower can match this append');
  t.same(solo.take(holds(1, 2, 2)), []);
});

t.test('RAFT-L-2, GEN-3: an own append of an earlier term does not count for the leader', async (t) => {
  const solo = follower();
  solo.step(append(0, 1, solo.value(1)), append(0, 1, solo.value(2)));
  const late = {
    type: 'own',
    signed: asVerified({ ...holds(2, 1, 2).signed, message: solo.sent('appended').at(-1)! }),
  } as const;
  solo.take(append(1, 2, solo.value(1, 1)), timeoutNow(1, 2));
  solo.step(vote(0, 3));
  t.same(solo.step(late, holds(0, 3, 2)), []);
  t.same(solo.take(), ['all: decided 2']);
});

t.test('RAFT-L-3: if an entry leaves in the same step, it alone tells the followers what is decided', async (t) => {
  const solo = leader();
  t.same(solo.take(holds(0, 2, 1), submit(solo)), ['self: holds 2 in term 2', '0,1: entry 2']);
  t.equal(solo.sent('append-entries').at(-1)?.decided, 1);
});

t.test('RAFT-L-1: after a rejection a leader retransmits from there, once in a heartbeat', async (t) => {
  const solo = leader(1);
  const both = ['0: entry 1', '0: entry 2'];
  t.same(solo.take(reject(0, 1, 0)), [], 'a rejection of an earlier term');
  t.same(solo.take(reject(0, 2, 1)), ['0: entry 2']);
  t.same(solo.take(reject(0, 2, 0)), both, 'another place needs no pause');
  solo.wait(HEARTBEAT - 1);
  t.same(solo.take(reject(0, 2, 2), reject(0, 2, 0)), []);
  solo.wait(1);
  t.same(solo.take(reject(0, 2, 0)), both);
});

t.test('RAFT-L-1: a leader retransmits no entry that is confirmed or decided', async (t) => {
  const solo = leader(2);
  t.same(solo.take(holds(1, 2, 2), holds(1, 2, 1), reject(1, 2, 0)), ['1: entry 3']);
  solo.take(holds(0, 2, 3), submit(solo));
  solo.wait(HEARTBEAT);
  t.same(solo.take(reject(1, 2, 2)), [], 'this follower needs blocks');
  t.same(solo.take(connected(1)), ['1: entry 4', '1: decided 3']);
});

t.test('RAFT-L-1: the next entry for a follower lies above what it has confirmed', async (t) => {
  const progress = new Progress();
  const peer = asReplicaId(0);
  progress.start([peer], asHeight(3));
  t.ok(progress.matched(peer, asHeight(3)));
  t.equal(progress.nextOf(peer), 4);
  t.notOk(progress.matched(peer, asHeight(3)), 'the same confirmation is no news');
});

t.test('PBFT-HB-2: if nothing is decided for half of T, each role retransmits, and then pauses again', async (t) => {
  const cases = [
    [candidate(), ['all: request-vote in term 2']],
    [leader(), ['0: entry 1', '1: entry 1', 'all: decided 0']],
    [follower(1), ['0: holds 1 in term 1']],
    [follower(), []],
  ] as const;
  for (const [solo, again] of cases)
    t.same([solo.wait(T / 2 - 1), solo.wait(1), solo.wait(T / 2 - 1)], [[], again, []]);
});

t.test('PBFT-HB-2: a follower retransmits only a confirmation that it has, to a leader that it hears', async (t) => {
  t.same(new CrashSolo(usual).take(leading(0, 1), connected(0)), []);
  const solo = follower(1);
  solo.wait(T + 1);
  t.same(solo.take(connected(0)), []);
});

t.test('REQ-1: a follower forwards a bundle to each new leader, and a leader proposes it', async (t) => {
  const solo = follower();
  t.same(solo.take(submit(solo)), ['0: forward']);
  t.same(
    solo.outs.at(-1)?.admissions.map(({ digest }) => digest),
    [bundleOf(solo).digest],
  );
  t.same(solo.wait(HEARTBEAT, leading(1, 2)), ['1: forward']);
  const proposed = ['self: holds 2 in term 2', '0,1: entry 2'];
  t.same(leader().take(heard(0, solo.sent('forward')[0]!)), proposed);
  t.same(leader().take(leading(0, 3), submit(solo)), proposed, 'a leader forwards nothing');
});

t.test('PBFT-PP-2: a leader proposes within its window, and above two open entries only large blocks', async (t) => {
  const proposes = (solo: CrashSolo, bytes: number) => {
    const overhead = bundleOf(solo, 1, Buffer.alloc(bytes, 'x')).payload.length - bytes;
    return solo.take(submit(solo, 1, Buffer.alloc(bytes - overhead, 'x'))).length > 0;
  };
  const large = 48 << 10;
  t.notOk(proposes(leader(1), large - 1));
  t.ok(proposes(leader(1), large));
  t.notOk(proposes(leader(1, narrow), large));
});

t.test('PBFT-PP-7: a leader proposes up to four intervals above the stable checkpoint', async (t) => {
  const solo = leader(14, narrow);
  solo.take(holds(0, 2, 15));
  t.same(solo.take(submit(solo)), ['self: holds 16 in term 2', '0,1: entry 16']);
  t.same(solo.take(submit(solo, 2)), []);
});

// ---- blocks and states of others ------------------------------------------------------------------------------------------

t.test('RAFT-L-5: a leader that fetches the block of its own entry goes on with the entries above', async (t) => {
  const solo = leader(1);
  t.same(solo.fetch(solo.value(1)), ['all: decided 1']);
  t.same(solo.take(holds(0, 2, 2)), ['all: decided 2']);
});

t.test(
  'RAFT-L-5, RAFT-L-6: a block that contradicts an entry cuts the log, and ends the term of its leader',
  async (t) => {
    const unmatched = follower(2);
    unmatched.take(append(1, 2));
    const cases = [
      ['a follower that matched just this entry', follower(1), 2],
      ['a follower that matched more', follower(2), 2],
      ['a follower whose leader never sent the entry', unmatched, 2],
      ['a candidate', candidate(2), 2],
      ['a leader', leader(2), 3],
    ] as const;
    for (const [name, solo, term] of cases) {
      solo.fetch(solo.value(1, 1));
      t.match(durable(solo), { term, last: 1 }, name);
      t.same(solo.take(vote(0, term)), [], 'it is no candidate');
    }
  },
);

t.test('RAFT-L-1: a leader names no term for a block that it has fetched', async (t) => {
  const solo = follower(2);
  solo.take(commit(1), timeoutNow(0, 1));
  solo.take(vote(0, 2));
  solo.decideElsewhere(solo.value(1));
  solo.fetch(solo.value(2));
  t.match(solo.sent('append-entries').at(-1), { prev: 2, prevTerm: 0 });
});

t.test('RAFT-L-4: the durable end of the log moves with a fetched block', async (t) => {
  const solo = follower();
  solo.fetch(solo.value(1));
  t.equal(durable(solo)?.last, 1);
});

t.test(
  'PBFT-CU-2: a Paxos leader takes a fetched block in place of its own, and proposes its bundle again',
  async (t) => {
    const solo = new CrashSolo(chainOf('multi-paxos'), 0);
    solo.electionAt();
    solo.take(heard(1, solo.sent('promise')[0]!));
    solo.take(submit(solo));
    const { digest } = bundleOf(solo);
    t.equal(solo.core.explainBundle(digest).height, 1);
    solo.fetch(solo.value(1, 1));
    t.same(
      solo.outs.flatMap(({ deliver }) => deliver.map(({ block }) => block.header.proposer)),
      [1],
    );
    t.equal(solo.core.explainBundle(digest).height, 2);
  },
);

/** The others have decided the first three entries of term 1 and this fourth value. */
const installWith = (solo: CrashSolo, fourth: Block) =>
  solo.install([solo.value(1), solo.value(2), solo.value(3), fourth]);

t.test('RAFT-L-5: with entries that may not follow an installed state, a replica starts no election', async (t) => {
  for (const differs of ['proposer', 'body']) {
    const solo = follower(5, narrow);
    installWith(solo, differs === 'proposer' ? solo.value(4, 1) : solo.value(4, 0, [bundleOf(solo)]));
    t.equal(durable(solo)?.last, 5, 'the entry above is kept');
    t.same(solo.take(timeoutNow(0, 1)), [], differs);
    t.equal(solo.electionAt(), null);
    solo.restart(1);
    t.equal(solo.electionAt(), null, 'nor after a restart');
    solo.take(append(0, 2, solo.value(5)));
    t.not(solo.electionAt(), null, 'a leader has replaced the entry');
  }
});

t.test(
  'RAFT-L-5: a leader with entries that follow an installed state resigns, and may be elected again',
  async (t) => {
    const solo = leader(4, narrow);
    installWith(solo, solo.value(4));
    t.notOk(solo.isActive);
    t.not(solo.electionAt(), null);
  },
);

t.test('RAFT-L-5: a candidate without entries above an installed state stays a candidate', async (t) => {
  const solo = candidate(4, narrow);
  installWith(solo, solo.value(4, 1));
  t.same(solo.take(vote(0, 2)), ['self: holds 5 in term 2', '0,1: entry 5']);
});

t.test(
  'PBFT-CP-1, PBFT-HB-2: a checkpoint is signed at its height, and retransmitted until it is stable',
  async (t) => {
    const solo = follower(4, narrow);
    t.same(solo.take(commit(3)), []);
    t.same(solo.take(commit(4)), ['all: checkpoint']);
    solo.restart();
    t.same(solo.take(), ['all: checkpoint']);
    t.same(solo.take(connected(1)), ['1: checkpoint']);
    t.same(solo.wait(T / 2), ['all: checkpoint']);
    solo.take(heard(1, solo.sent('checkpoint')[0]!));
    t.equal(solo.core.explain().stable, 4);
    t.same(solo.wait(T), []);
  },
);

// ---- reads ----------------------------------------------------------------------------------------------------------------

const query = (from: number, term: number, asked = from) =>
  heard(from, { kind: 'read-query', epoch, ballot: viewOf(asked, term), round: 1 });
const readPoints = ({ outs }: CrashSolo) => outs.flatMap(({ reads }) => reads);
const replyTo = (solo: CrashSolo) =>
  heard(0, { ...solo.sent('read-query').at(-1)!, kind: 'read-reply', height: asHeight(0) });

t.test('RAFT-R-1: a read at a leader waits for the first entry of its term, and for a majority', async (t) => {
  const solo = leader(1);
  t.same(solo.take({ type: 'read', id: 7 }), ['all: read-query']);
  solo.take(replyTo(solo));
  t.same(readPoints(solo), []);
  solo.wait(1);
  solo.take(holds(0, 2, 2), { type: 'read', id: 8 });
  t.same(readPoints(solo), [{ id: 7, height: 2 }]);
});

t.test('CFT-RP-3: a follower asks only a leader that it hears, and backs no leader of an earlier term', async (t) => {
  t.same(follower().take({ type: 'read', id: 7 }), ['0: read-query']);
  t.same(candidate().take({ type: 'read', id: 7 }), []);
  t.same(follower().take(query(0, 1)), ['0: read-reply']);
  t.same(candidate().take(query(0, 1)), []);
  t.same(leader().take(query(0, 2)), [], 'a leader backs no other');
});

t.test('CFT-RP-2: a question that came over an old connection is not answered over a new one', async (t) => {
  const solo = leader();
  solo.take(query(0, 2, 2), query(1, 2, 2));
  solo.take(connected(1));
  t.same(solo.take(replyTo(solo)), ['0: read-reply']);
});

// ---- epochs ---------------------------------------------------------------------------------------------------------------

/** Returns a bundle that ends the epoch. */
function ending(solo: CrashSolo) {
  const draft = { changes: [rekey('a', 'd')], by: ['a', 'b', 'c'], joins: { d: 0 } };
  return bundleOf(solo, 1, controlFor(new ChainState(solo.options).document, draft));
}

t.test('EPO-12: a leader announces the decision that ends the epoch, and then sends nothing', async (t) => {
  const solo = leader();
  solo.take({ type: 'bundle', bundle: ending(solo) });
  t.same(solo.step(holds(0, 2, 2)), ['all: decided 2']);
  t.ok(solo.outs.at(-1)?.ended);
  t.same(solo.step(connected(1)), []);
  t.notOk(solo.wants(status(0)));
});

t.test('EPO-12: from memory or from the log, the next core signs its start and holds no old entry', async (t) => {
  const solo = follower();
  solo.step(append(0, 1, solo.value(1, 0, [ending(solo)])), append(0, 1, solo.value(2)), commit(1));
  const chainState = solo.core.successor!;
  const { document } = chainState;
  const options = { ...solo.options, genesis: usual, epoch: document.epoch, document };
  for (const from of [{ log: solo.disk.recover() }, { log: null, inherited: { chainState, lowest: asHeight(1) } }]) {
    const core = makeCore(options, { ...from, guard: { view: asView(0), led: null, lock: null } }, asMillis(start));
    t.match(core.step([], asMillis(start)).pledges, [{ pledge: { kind: 'checkpoint', epoch: 1, height: 1 } }]);
    t.equal(core.explain().inFlight, 0);
  }
});

t.test('EPO-13: of another epoch only the height in a status counts', async (t) => {
  const solo = follower();
  const order = heard(0, { kind: 'timeout-now', epoch: asEpoch(1), term: asView(1) });
  const ahead = status(1, { epoch: asEpoch(1), view: viewOf(1, 5), active: true, height: asHeight(9) });
  const timeless = heard(0, { kind: 'fetch-checkpoint' });
  t.same(
    [order, ahead, timeless].map((input) => solo.wants(input)),
    [false, true, true],
  );
  t.same(solo.take(order, ahead), []);
  t.match(solo.core.explain(), { view: viewOf(0, 1), peers: [{ height: 0 }, { height: 9, view: 0 }] });
});

// ---- time, statuses and explanations --------------------------------------------------------------------------------------

t.test('CFT-T-1, STALL-1: a stall moves every timer that blames others', async (t) => {
  const solo = follower(1);
  solo.wait(200);
  solo.take({ type: 'stalled', what: 'disk', ms: 150 });
  const { stalls, peers } = solo.core.explain();
  t.same([stalls.diskMs, stalls.loop], [150, null]);
  t.same(
    peers.map(({ heardAt }) => heardAt),
    [start + 150, null],
  );
  t.same(solo.wait(199), [], 'nothing is retransmitted yet');
  t.equal(solo.electionAt(), 150 + T + T / 4 + T / 2);
});

t.test('CFT-T-1: a step that is late by more than a heartbeat is a stall', async (t) => {
  for (const [late, stalled] of [
    [HEARTBEAT, 0],
    [HEARTBEAT + 1, HEARTBEAT + 1],
  ] as const) {
    const solo = follower();
    solo.now = HEARTBEAT + late;
    solo.take();
    t.equal(solo.core.explain().stalls.loopMs, stalled);
  }
});

t.test('PBFT-HB-1, DISK-2, BLK-9: one status in a heartbeat tells of the disk, the log and the clock', async (t) => {
  const solo = follower();
  solo.take({ type: 'disk', isLow: true }, { type: 'retained', lowest: asHeight(3) }, { type: 'wall', aheadMs: 7 });
  solo.take(append(0, 1));
  solo.wait(HEARTBEAT);
  t.equal(solo.sent('status').length, 2);
  t.match(solo.sent('status')[1], { diskLow: true, lowest: 3, time: start + HEARTBEAT + 7 });
});

t.test('BLK-9: a leader whose clock is far off dates its entries by the clocks of the others', async (t) => {
  const solo = candidate();
  const time = asWallTime(start + 3_600_000);
  solo.take(connected(0), connected(1), status(0, { time }), status(1, { time }), vote(0, 2));
  t.equal(solo.sent('append-entries')[0]?.entry?.value.header.time, time);
});

t.test('GEN-1: a replica ignores its own messages, and tolerates a status from outside its epoch', async (t) => {
  const solo = new CrashSolo(usual);
  t.same(solo.take(append(2, 1), connected(1), status(3, { epoch: asEpoch(1) })), []);
  t.same(
    solo.core.explain().peers.map(({ replica, heard }) => [replica, heard]),
    [
      [0, null],
      [1, 'handshake'],
      [3, 'status'],
    ],
  );
});

t.test('CFT-RP-4: an auxiliary takes no bundles and has no part in reads', async (t) => {
  const solo = new CrashSolo(chainOf('cheap-paxos'));
  const forward = heard(0, { kind: 'forward', bundles: [bundleOf(solo)] });
  t.same(solo.take(submit(solo), forward, query(0, 1), { type: 'read', id: 7 }), []);
  t.equal(solo.core.explain().pool.bundles, 0);
  t.same(readPoints(solo), [{ id: 7, refused: 'reads-unsupported' }]);
});

t.test('WHY-3: each role says what it waits for, and from whom', async (t) => {
  const waits = ({ core }: CrashSolo) =>
    core.explain().waits.map(({ what, view, missing }) => `${what} in view ${view} from ${missing}`);
  t.same(waits(new CrashSolo(usual)), ['leader in view 0 from 0,1']);
  t.equal(new CrashSolo(usual).core.explain().waits[0]?.since, start);
  t.same(waits(follower(1)), []);
  t.same(waits(candidate()), ['vote in view 8 from 0,1', 'leader in view 8 from 0,1']);
  const solo = leader(1);
  solo.take(holds(0, 2, 1));
  t.same(waits(solo), ['commit in view 8 from 1', 'commit in view 8 from 0,1']);
});

t.test('WHY-1: a height is explained as decided, proposed or unknown', async (t) => {
  const solo = follower(2);
  solo.take(commit(1));
  const heights = [1, 2, 3].map((height) => solo.core.explainHeight(asHeight(height)));
  t.same(
    heights.map(({ stage, candidates }) => [stage, ...candidates.map(({ block }) => block?.proposer)]),
    [['decided'], ['proposed', 0], ['unknown']],
  );
});

t.test('FLR-1: bytes that are no snapshot give no core', async (t) => {
  t.ok('refused' in restoreCore(follower().options, text('no snapshot')));
});
