// The stories that the course plays on the models of the papers (model.ts). A story only says what the environment
// does: who begins a ballot or an election, who crashes, and which messages are lost. No story sets a log or a vote.
//
// `next(story, part)` is the story with one more part, and the page shows only that last part. So a step of the course
// can go on from the step before it, or from a past that it does not show. A question is a function from the visitor's
// choice to a story. test/sim/course.test.ts checks that each story shows what its step says.

import type { Model } from './model.ts';
import { NO_OP, PaxosModel } from './paxos-model.ts';
import { PbftModel } from './pbft-model.ts';
import { RaftModel } from './raft-model.ts';

/** Plays a story from its beginning, on a new model. */
export type Story<M = Model<unknown>> = () => M;

function next<M extends Model<unknown>>(story: Story<M>, part: (model: M) => void): Story<M> {
  return () => {
    const model = story();
    model.beginPart();
    part(model);
    return model;
  };
}

const BOB = 'pay Bob';
const CY = 'pay Cy';
const DI = 'pay Di';
const EVE = 'pay Eve';
const FAY = 'pay Fay';
const wallets = ['Bob', 'Eve'];

// ---- Basic Paxos. As in synod, ballot b belongs to server b mod n. --------------------------------------------------

const synod = (n: number) => () => new PaxosModel({ n, slots: 1, wallets });

/** Runs phase 1 among `promisers`, and lets only `acceptors` receive phase 2. Only the proposer learns the result. */
function attempt(m: PaxosModel, id: number, ballot: number, wish: string, promisers: number[], acceptors: number[]) {
  m.prepare(id, ballot, promisers);
  m.settle();
  m.propose(id, wish, 1, acceptors);
  m.tick(2);
  m.cut([id]);
  m.settle();
  m.repair();
  // A restart ends the ballot.
  m.crash(id);
  m.restart(id);
}

/** The proposer asks for the visitor's value, whatever the rule says. */
const choose = (story: Story<PaxosModel>, id: number) => (value: string) =>
  next(story, (m) => {
    m.veiled = [];
    m.ask(id, value);
    m.settle();
  });

export const prepare = next(
  () => new PaxosModel({ n: 3, slots: 1, wallets: ['Bob'] }),
  (m) => {
    m.hand(BOB, 0);
    m.tick();
    m.prepare(0, 3);
  },
);
export const promise = next(prepare, () => {});
export const accept = next(promise, (m) => m.propose(0, BOB));
export const chosen = next(accept, (m) => m.settle());

const cutOff = next(synod(3), (m) => {
  m.cut([2], [0]);
  m.prepare(0, 3);
  m.settle();
});
export const chosenInSecret = next(cutOff, (m) => {
  m.propose(0, BOB);
  m.tick(2);
  m.crash(0);
});
export const reported = next(chosenInSecret, (m) => {
  m.hand(EVE, 2);
  m.tick();
  m.prepare(2, 5);
  m.tick();
});
export const adopted = next(reported, (m) => {
  m.propose(2, EVE);
  m.settle();
});

export const twoAttempts = next(synod(3), (m) => {
  attempt(m, 1, 1, EVE, [0, 1], [1]);
  attempt(m, 0, 3, BOB, [0, 2], [0, 2]);
});
const twoAttemptsVeiled = next(twoAttempts, (m) => {
  m.crash(0);
  m.veiled = [0];
});
export const twoReports = next(twoAttemptsVeiled, (m) => {
  m.prepare(1, 4);
  m.tick();
});
export const afterTwoReports = choose(twoReports, 1);

const outvoted = next(synod(5), (m) => {
  attempt(m, 1, 1, BOB, [0, 1, 2], [0, 1]);
  attempt(m, 3, 3, EVE, [2, 3, 4], [2, 3, 4]);
  m.crash(3);
  m.crash(4);
});
export const countingMisleads = next(outvoted, (m) => {
  m.prepare(0, 5);
  m.tick();
});

const promisedTwice = next(cutOff, (m) => {
  m.prepare(2, 5);
  m.settle();
});
export const forgetsPromise = next(promisedTwice, (m) => {
  m.crash(1);
  m.tick();
  m.forgetPromise(1);
  m.restart(1);
  m.propose(0, BOB);
  m.settle();
  m.propose(2, EVE);
  m.settle();
});

export const duel = next(synod(3), (m) => {
  m.prepare(0, 3);
  m.settle();
  m.prepare(2, 5);
  m.tick();
  m.propose(0, BOB);
  m.settle();
  m.prepare(0, 6);
  m.tick();
  m.propose(2, EVE);
  m.tick();
});

// ---- Multi-Paxos ----------------------------------------------------------------------------------------------------

const REPLACE = '0 → 3';

export const leads = next(
  () => new PaxosModel({ n: 3, slots: 5, title: 'leader', changes: { [REPLACE]: [1, 2, 3] } }),
  (m) => {
    m.prepare(0, 3);
    m.settle();
    m.propose(0, BOB);
    m.settle();
  },
);
export const leavesGap = next(leads, (m) => {
  m.propose(0, CY, 2, [0]);
  m.tick();
  m.propose(0, DI, 3, [0, 2]);
  m.tick(2);
  m.crash(0);
});
export const asksForAllSlots = next(leavesGap, (m) => {
  m.prepare(1, 4);
  m.tick();
});
export const takesOver = next(asksForAllSlots, (m) => {
  m.takeOver(1);
  m.settle();
});
export const replaces = next(
  next(takesOver, (m) => m.addSpare()),
  (m) => {
    m.propose(1, REPLACE, 4);
    m.settle();
    m.propose(1, FAY, 5);
    m.settle();
  },
);

// ---- Cheap Paxos ----------------------------------------------------------------------------------------------------

const DROP = 'drop 1';

const cheap = next(
  () => new PaxosModel({ n: 3, slots: 5, title: 'leader', auxiliaries: [2], changes: { [DROP]: [0, 2] } }),
  (m) => {
    m.prepare(0, 3);
    m.settle();
  },
);
export const mainsOnly = next(cheap, (m) => {
  m.propose(0, BOB);
  m.settle();
});
export const auxiliaryHelps = next(mainsOnly, (m) => {
  m.crash(1);
  m.propose(0, CY, 2);
  m.settle();
  m.propose(0, CY, 2, [2]);
  m.settle();
});
export const reconfigures = next(auxiliaryHelps, (m) => {
  m.propose(0, DROP, 3, [0, 2]);
  m.settle();
  m.propose(0, NO_OP, 4, [0, 2]);
  m.settle();
  m.dismissAuxiliaries(0);
  m.settle();
  m.propose(0, DI, 5);
  m.settle();
});
export const mainsSwap = next(reconfigures, (m) => {
  m.crash(0);
  m.restart(1);
  m.prepare(1, 4, [0, 1, 2]);
  m.settle();
});

// ---- Fast Paxos -----------------------------------------------------------------------------------------------------

const coordinated = next(
  () => new PaxosModel({ n: 5, slots: 1, wallets, title: 'coordinator' }),
  (m) => {
    m.prepare(0, 1);
    m.settle();
  },
);
export const classicRound = next(coordinated, (m) => {
  m.hand(BOB, 0);
  m.tick();
  m.propose(0, BOB);
  m.tick(2);
});
const opened = next(coordinated, (m) => m.openFastRound(0));
export const fastRound = next(coordinated, (m) => {
  m.openFastRound(0);
  m.tick();
  m.hand(BOB, 0, 1, 2, 3, 4);
  m.settle();
});

/** Alice sends both payments to all acceptors. Those in `first` get "pay Bob" first. */
function race(m: PaxosModel, first: number[]): void {
  const others = [0, 1, 2, 3, 4].filter((id) => !first.includes(id));
  m.hand(BOB, ...first);
  m.hand(EVE, ...others);
  m.tick();
  m.hand(EVE, ...first);
  m.hand(BOB, ...others);
  m.settle();
}
export const collides = next(opened, (m) => race(m, [0, 1, 2]));
export const recovers = next(collides, (m) => {
  m.recover(0);
  m.propose(0, BOB);
  m.settle();
});
const halfHeard = next(opened, (m) => {
  m.cut([3, 4], [0]);
  m.cut([3], [1, 2]);
  m.veiled = [3, 4];
});
export const threeVotes = next(halfHeard, (m) => {
  race(m, [0]);
  m.recover(0);
});
export const afterThreeVotes = choose(threeVotes, 0);

// ---- Raft -----------------------------------------------------------------------------------------------------------

/** With this seed node-0 wins term 1, node-1 and node-4 split term 2, and node-1 wins term 3. */
const SEED = 1553;

/** Lets this server's timer run out so many times, and waits for the answers each time. */
function stand(m: RaftModel, id: number, times = 1): void {
  for (let left = times; left > 0; left--) {
    m.timeOut(id);
    m.settle();
  }
}

/** The leader appends an entry, and sends it to these followers, by default to all. */
function write(m: RaftModel, id: number, value: string, followers?: number[]): void {
  m.append(id, value, followers);
  m.settle();
}

export const timesOut = next(
  () => new RaftModel({ n: 5, slots: 3 }, SEED),
  (m) => m.awaitTimeout(),
);
export const replicates = next(timesOut, (m) => {
  m.settle();
  write(m, 0, BOB);
});
export const splitsVote = next(replicates, (m) => {
  m.append(0, EVE, []);
  m.append(0, FAY, []);
  m.tick();
  m.crash(0);
  m.awaitTimeout();
  m.tick(2);
});
export const winsAtLast = next(splitsVote, (m) => {
  m.awaitTimeout();
  m.settle();
  write(m, 1, CY);
});
// node-0 returns, and its first two elections reach nobody. So its term is high enough to be heard.
const oldLeaderReturns = next(winsAtLast, (m) => {
  m.crash(1);
  m.restart(0);
  m.cut([0]);
  stand(m, 0, 2);
  m.repair();
});
export const isRefused = next(oldLeaderReturns, (m) => {
  m.timeOut(0);
  m.tick();
});
export const checksPrevious = next(isRefused, (m) => {
  m.timeOut(2);
  m.tick(3);
});
export const overwrites = next(checksPrevious, (m) => m.settle());

/** Leaves logs with the terms 1 1 1, 1 2 and 1 2 2, all servers in term 2, and no leader. */
const threeLogsPast = next(
  () => new RaftModel({ n: 3, slots: 3 }),
  (m) => {
    stand(m, 0);
    write(m, 0, BOB);
    write(m, 0, EVE, []);
    write(m, 0, FAY, []);
    m.crash(0);
    stand(m, 2);
    write(m, 2, CY);
    write(m, 2, DI, []);
    m.crash(2);
    m.restart(2);
    m.restart(0);
    m.cut([0]);
    stand(m, 0);
    m.repair();
    m.crash(0);
    m.restart(0);
  },
);
export const threeLogs = next(threeLogsPast, () => {});
export const standsForElection = (id: number) =>
  next(threeLogs, (m) => {
    m.timeOut(id);
    m.tick(2);
  });

// Figure 8 of the paper, whose S1 to S5 are node-0 to node-4.
const figure8 = next(
  () => new RaftModel({ n: 5, slots: 3 }),
  (m) => {
    stand(m, 1);
    write(m, 1, CY);
    stand(m, 0);
  },
);
export const figure8ab = next(figure8, (m) => {
  write(m, 0, BOB, [1]);
  m.crash(0);
  stand(m, 4);
  write(m, 4, EVE, []);
  m.tick();
  m.crash(4);
});
// The first election of node-0 is for term 3, in which the others have voted already.
const figure8Restart = next(figure8ab, (m) => {
  m.restart(0);
  m.cut([3], [0]);
  stand(m, 0);
});
export const figure8c = next(figure8Restart, (m) => {
  stand(m, 0);
  write(m, 0, DI, []);
});

/** Figure 8 (d) if the leader counts, and (e) if it first replicates the entry of its own term. */
export const figure8End = (counts: boolean) =>
  next(figure8c, (m) => {
    if (counts) m.commitByCounting(0);
    else m.replicate(0, [1, 2]);
    m.tick(2);
    m.crash(0);
    m.restart(4);
    m.repair();
    stand(m, 4);
    m.timeOut(4);
    m.tick();
    if (!counts) return;
    m.settle();
    write(m, 4, FAY);
  });

// ---- PBFT -----------------------------------------------------------------------------------------------------------

/** node-0 is cut off, and the others ask for view 1. */
function changeView(m: PbftModel): void {
  m.repair();
  m.cut([0]);
  for (const id of [1, 2, 3]) m.askForView(id, 1);
}

export const decidesEarly = next(
  () => new PbftModel(),
  (m) => {
    m.skipped = 'commit';
    m.cut([3]);
    m.cut([1], [2]);
    m.propose(0, BOB);
    m.settle();
  },
);
export const forksWithoutCommits = next(decidesEarly, (m) => {
  changeView(m);
  m.settle();
  m.propose(1, EVE);
  m.settle();
});

const decidesAlone = next(
  () => new PbftModel(1),
  (m) => {
    m.cut([3]);
    m.propose(0, BOB);
    m.tick(2);
    m.cut([1], [2]);
    m.settle();
  },
);
export const hidesCertificate = next(decidesAlone, changeView);
export const proposesOther = next(hidesCertificate, (m) => m.propose(1, EVE));
export const afterOther = (isChecked: boolean) =>
  next(hidesCertificate, (m) => {
    m.skipped = isChecked ? undefined : 'check';
    m.propose(1, EVE);
    if (isChecked) m.tick();
    else m.settle();
  });
