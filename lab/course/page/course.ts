// The texts of the course, and what each step plays. lesson.tsx shows them. Each step names the section of the paper
// that it teaches, and test/sim/course.test.ts checks that the picture shows what the text says.
//
// A chapter first plays a model of its paper (lab/course/play/stories.ts). Then it plays synod's real code, and says
// what synod does differently. A question is judged by what happens after the visitor's choice, not by the button.
//
// A real run is written as its protocol, its number of replicas and its acts, as in a link (docs/protocols/playground.md).
// For example, `raft 3 100.pay.0_400.kill.1` pays at node-0 after 100 ms, and kills node-1 after 400 ms.
// lab/build.mjs searches this file for quoted rule tags and paths, and copies their texts into the page.

import { isPaid } from '../play/moment.ts';
import type { Picture, Simplification } from '../play/picture.ts';
import type { Run } from '../play/play.ts';
import * as stories from '../play/stories.ts';

interface Question<Choice, Result> {
  /** The story or the acts of each choice, by its label. */
  readonly choices: Readonly<Record<string, Choice>>;
  isSolved(result: Result): boolean;
  readonly right: string;
  /** Explains the wrong choices, but not what the visitor may do in the picture. */
  readonly wrong: string;
}

interface Words {
  /** The paper and its section. */
  readonly source: string;
  /** A term stands between double stars where the course introduces it, and in no earlier chapter. */
  readonly text: string;
}

export interface ModelStep extends Words {
  readonly story: stories.Story;
  readonly question?: Question<stories.Story, Picture>;
}

export interface RealStep extends Words {
  readonly run: string;
  /** The step ends on its most telling moment. */
  readonly span: readonly [from: number, to: number];
  /** `tally` also draws the votes for the first slot. */
  readonly view?: Simplification | 'tally';
  /** A choice is a list of acts. The visitor may also act in the picture. */
  readonly question?: Question<string, Run>;
}

export type CourseStep = ModelStep | RealStep;

export interface Chapter {
  readonly name: string;
  readonly title: string;
  /** The tags of its rules in the specification, and its file. lab/build.mjs copies both into the page. */
  readonly rules: readonly string[];
  readonly code: string;
  readonly steps: readonly CourseStep[];
}

const simple = (section: string) => `Paxos Made Simple, § ${section}`;
const raft = (section: string) => `The Raft paper, § ${section}`;
const cheap = (section: string) => `Cheap Paxos, § ${section}`;
const fast = (section: string) => `Fast Paxos, § ${section}`;
const pbft = (section: string) => `The PBFT paper, § ${section}`;

const model = (source: string, story: stories.Story, text: string): ModelStep => ({ source, story, text });
const real = (
  source: string,
  run: string,
  span: RealStep['span'],
  text: string,
  view?: RealStep['view'],
): RealStep => ({
  ...{ source, run, span, text },
  ...(view && { view }),
});
const deadIn = ({ frames }: Run) => frames.at(-1)!.replicas.flatMap((each, id) => (each ? [] : id));
const hasNoFork = ({ forkedAt }: Picture) => forkedAt === null;
const payments = (after: (value: string) => stories.Story) => ({
  'pay Eve': after('pay Eve'),
  'pay Bob': after('pay Bob'),
});

const twice = 'multi-paxos 3 100.pay.0_400.double.0';
const three = 'multi-paxos 3 0.steal.0_0.deceive.2_100.pay.0';
const four = 'pbft 4 0.steal.0_0.deceive.3_100.pay.0';
const carried = 'pbft 4 0.miss.1_0.miss.2_0.miss.3_100.pay.0_360.kill.0';

export const CHAPTERS: readonly Chapter[] = [
  {
    name: 'order',
    title: 'One order',
    rules: ['PXS-L-1'],
    code: 'protocol/core.ts',
    steps: [
      real(
        simple('3'),
        twice,
        [60, 280],
        'Alice has a coin. She hands “pay Bob” to a server, which writes it into the first **slot** of its **log**. Bob’s wallet shows: paid.',
        'alone',
      ),
      real(
        simple('3'),
        twice,
        [360, 580],
        'Alice spends the same coin again, on Eve. Only the first payment in the log counts. So the order decides who has the money.',
        'alone',
      ),
      real(
        simple('3'),
        'multi-paxos 3 40.kill.0_100.pay.0',
        [0, 240],
        'But one server can die. Then nobody is paid, and its log may be lost.',
        'alone',
      ),
      real(
        simple('3'),
        twice,
        [60, 280],
        'So two more servers keep copies; they were out of sight so far. These **replicas** must agree on the **value** of each slot, though some may die. That is **consensus**. Each value has its own colour.',
        'plain',
      ),
      {
        ...real(
          simple('2.2'),
          'multi-paxos 3 100.pay.0',
          [40, 1_000],
          'How many replicas must die so that Bob is not paid?',
          'plain',
        ),
        question: {
          choices: { 'Kill one': '40.kill.2', 'Kill two': '40.kill.1_40.kill.2' },
          isSolved: (run: Run) => !isPaid(run, 'Bob') && deadIn(run).length > 1,
          right:
            'A decision needs a **majority**: two of three. Any two majorities share a replica, and the next chapter rests on that.',
          wrong: 'Bob is paid. Two of three replicas are enough.',
        },
      },
    ],
  },
  {
    name: 'basic',
    title: 'Basic Paxos',
    rules: ['PXS-A-1', 'PXS-A-2', 'PXS-P-2', 'PXS-L-1', 'PXS-B-3'],
    code: 'protocol/paxos/basic.ts',
    steps: [
      model(
        simple('2.2'),
        stories.prepare,
        'Paxos chooses one value for one slot. A replica with a payment becomes a **proposer**. It takes a proposal number that nobody else uses, its **ballot**, and sends it in a **prepare** request: **phase 1**.',
      ),
      model(
        simple('2.2'),
        stories.promise,
        'Every replica is also an **acceptor**. It **promises** never to accept a lower ballot. It also reports the last value that it has accepted, with that value’s ballot. Here there is none.',
      ),
      model(
        simple('2.2'),
        stories.accept,
        '**Phase 2**: a majority has promised, and nobody has reported a value. So the proposer is free, and asks the acceptors to **accept** “pay Bob” in ballot 3.',
      ),
      model(
        simple('2.3'),
        stories.chosen,
        'Once a majority has accepted a value in one ballot, the value is **chosen**, even if nobody knows that yet. Here node-0 is the **learner** that counts the acceptances, and tells the others.',
      ),
      model(
        simple('2.2'),
        stories.chosenInSecret,
        'Why the promises? Start again, with a broken connection. node-0 and node-1 accept “pay Bob”, so it is chosen. Bob is paid, and node-0 dies before it tells anybody.',
      ),
      model(
        simple('2.2'),
        stories.reported,
        'node-2 knows nothing of that, and wants to propose “pay Eve”. But every majority includes an acceptor of the chosen value. The promise of node-1 reports “pay Bob”.',
      ),
      model(
        simple('2.2'),
        stories.adopted,
        'node-2 cannot tell whether that value is chosen. It may be, so node-2 must propose “pay Bob” in place of its own value. Bob keeps his coin.',
      ),
      {
        ...model(
          simple('2.2'),
          stories.twoReports,
          'A new run, and you are the proposer node-1. Your two promises report different values, and you cannot ask node-0. Which value do you propose?',
        ),
        question: {
          choices: payments(stories.afterTwoReports),
          isSolved: hasNoFork,
          right:
            'A proposer must take the value of the **highest ballot** that its promises report. Here node-0 had already paid Bob. With “pay Eve”, one slot would have had two values: a **fork**.',
          wrong:
            'node-0 had already paid Bob, with ballot 3. Now one slot has two chosen values: a **fork**. Alice has spent her coin twice.',
        },
      },
      model(
        'The Part-Time Parliament, § 2.1',
        stories.twoAttempts,
        'This was the past. Only node-1 accepted ballot 1, and ballot 3 did not ask node-1. Once a value is chosen, every higher ballot must repeat it. So a majority’s highest report never contradicts a chosen value.',
      ),
      model(
        simple('2.2'),
        stories.countingMisleads,
        'Now five servers. Do not count the reports: two say “pay Bob”, and only one says “pay Eve”. But that one has the highest ballot, so node-0 must propose “pay Eve”. Only if no promise reports a value is a proposer free.',
      ),
      model(
        simple('2.5'),
        stories.forgetsPromise,
        'node-1 has promised ballot 5, but only in memory, and restarts. Now it accepts the older ballot 3, and then ballot 5: a fork. So an acceptor writes each promise and each acceptance to its **disk** before it answers.',
      ),
      model(
        simple('2.4'),
        stories.duel,
        'Two proposers can **duel**. The promises for ballot 5 make the acceptors refuse ballot 3. Then ballot 6 spoils ballot 5, and so on, perhaps forever. Nothing goes wrong, but nothing is chosen.',
      ),
      real(
        simple('2.3, 2.4'),
        'basic-paxos 3 100.pay.1_100.double.2',
        [80, 400],
        'synod keeps these rules, and makes two choices. Acceptors tell every learner at once, which saves time. And a refused proposer, here node-1, pauses for a pseudo-random time, so a long duel is unlikely. Meanwhile it gives its payment to the winner, whose value then holds both.',
      ),
    ],
  },
  {
    name: 'multi',
    title: 'Multi-Paxos',
    rules: ['PXS-M-1', 'PXS-M-2', 'PXS-M-3'],
    code: 'protocol/paxos/multi.ts',
    steps: [
      model(
        simple('3'),
        stories.leads,
        'Duels end if only one replica proposes: the **leader**. It runs phase 1 once, for all slots. Then each payment needs only phase 2: two messages in a row, or two **delays**, instead of four.',
      ),
      model(
        simple('3'),
        stories.leavesGap,
        'A leader may work on its first **α** open slots at once; here α is 2. But messages get lost. “pay Cy” in slot 2 reaches no other acceptor. “pay Di” in slot 3 reaches node-2, and is chosen. Then the leader dies.',
      ),
      model(
        simple('3'),
        stories.asksForAllSlots,
        'node-1 wants to lead, and runs phase 1 for all its open slots, with a higher ballot. The promise of node-2 reports “pay Di” in slot 3. Nobody reports anything for slot 2.',
      ),
      model(
        simple('3'),
        stories.takesOver,
        'So the new leader **takes over** slot 3: it must propose “pay Di” again. In slot 2 it is free, and fills the gap with a **no-op**, which does nothing. “pay Cy” was never chosen, so Alice must send it again.',
      ),
      model(
        simple('3'),
        stories.replaces,
        'node-0 stays dead, and node-3 replaces it. That change is the value of slot 4, and counts α slots later, from slot 6. It must be the same α: then a leader knows the acceptors of every slot on which it works.',
      ),
      real(
        simple('2.4, 3'),
        'multi-paxos 3 0.miss.1_0.miss.2_100.pay.0_280.kill.0',
        [240, 1_306],
        'The paper leaves the election open. In synod, a timer runs out, and a majority must miss the leader. So one cut-off replica cannot disturb the others. Then node-1 takes “pay Bob” over, as in the model.',
      ),
      {
        ...real(simple('3'), 'multi-paxos 3 100.pay.0_500.pay.0', [380, 2_000], 'Make the replicas run phase 1 again.'),
        question: {
          choices: { 'Pay once more': '700.pay.0', 'Kill node-2': '400.kill.2', 'Kill the leader': '400.kill.0' },
          isSolved: ({ flights }: Run) => flights.some(({ signed }) => signed.message.kind === 'promise'),
          right:
            'A new leader needs new promises. Multi-Paxos saves a phase for each payment, and pays with a pause when its leader fails.',
          wrong: 'No replica asked for promises. Those for the leader’s ballot still hold.',
        },
      },
    ],
  },
  {
    name: 'raft',
    title: 'Raft',
    rules: ['RAFT-E-2', 'RAFT-E-3', 'RAFT-E-4', 'CFT-E-1', 'RAFT-L-1', 'RAFT-L-2', 'RAFT-L-3', 'RAFT-L-5'],
    code: 'protocol/raft/raft.ts',
    steps: [
      model(
        raft('5.1, 5.2'),
        stories.timesOut,
        'Raft allows no gaps in a log, and counts time in **terms**, each with at most one leader. Every **follower** waits for a random time. If it hears from no leader, it becomes a **candidate** for the next term, and asks for votes.',
      ),
      model(
        raft('5.2, 5.3'),
        stories.replicates,
        'A server votes at most once in a term, and a majority elects the leader. The leader **appends** an entry, marked with its term, to all logs. Once this leader has it on a majority, the entry is **committed**: it is final.',
      ),
      model(
        raft('5.2'),
        stories.splitsVote,
        'The leader takes two more entries, and dies before it sends them. Its **heartbeats** stop, and two timers run out together. Each candidate gets two votes of the three that it needs: a **split vote**.',
      ),
      model(
        raft('5.2'),
        stories.winsAtLast,
        'Term 2 ends without a leader. But the servers have drawn new random timeouts, so a second tie is unlikely. node-1 is first, wins term 3, and commits “pay Cy” at **index** 2.',
      ),
      model(
        raft('5.4.1'),
        stories.isRefused,
        'node-1 dies, and node-0 returns as a candidate. A voter refuses a log that is behind its own. The higher term in the **last entry** is ahead; only with equal terms is the longer log ahead. So the longest log loses here.',
      ),
      model(
        raft('5.3'),
        stories.checksPrevious,
        'node-2 wins instead. Each append, even an empty heartbeat, names the index and term of the **previous entry**. At index 2, node-0 has term 1 and not term 3, so it refuses.',
      ),
      model(
        raft('5.3'),
        stories.overwrites,
        'The leader steps back until the logs match, and sends its entries from there. node-0 deletes the conflicting entry and all that follow it. They were never committed. Entries flow only from the leader.',
      ),
      {
        ...model(
          raft('5.4.1'),
          stories.threeLogs,
          'Three servers have no leader. Look at their logs. Which server cannot win the next election, even if its timer runs out first?',
        ),
        question: {
          choices: Object.fromEntries([0, 1, 2].map((id) => [`node-${id}`, stories.standsForElection(id)])),
          isSolved: ({ replicas }: Picture) => replicas.every(({ role }) => role !== 'leader'),
          right:
            'Its last term is the oldest. A winner needs a majority, itself included, whose logs are not ahead of its own. It need not have the best log: node-1 can win too, with the vote of node-0.',
          wrong:
            'That server wins. Count the logs that are not ahead of its log, by last term and then by length. With its own, they are a majority.',
        },
      },
      model(
        raft('5.4.2, Fig. 8'),
        stories.figure8ab,
        'One trap is left. In term 2, node-0 copies “pay Bob” to one follower, and dies. node-4 wins term 3 without that entry, puts “pay Eve” at the same index, and dies too.',
      ),
      {
        ...model(
          raft('5.4.2, Fig. 8'),
          stories.figure8c,
          'You are node-0, back as leader of term 4. Your old “pay Bob” is now on three of five servers, and “pay Di” is only in your log. You may die soon. What do you do?',
        ),
        question: {
          choices: { 'Commit “pay Bob”': stories.figure8End(true), 'First copy “pay Di”': stories.figure8End(false) },
          isSolved: hasNoFork,
          right:
            'Three logs now end in term 4, so node-4 is refused. Without that, node-4 could win and overwrite “pay Bob”. So a leader counts copies only for an entry of its **own term**. That entry commits all before it.',
          wrong:
            'You committed, and died. The log of node-4 ends in term 3, which beats term 2. So node-4 won, and overwrote an entry that a majority had stored: a fork.',
        },
      },
      real(
        raft('5.2, 8'),
        'raft 3 100.pay.0_400.kill.0',
        [380, 1_396],
        'synod has no random timeouts, so that runs can be replayed: servers take turns. In a **pre-vote**, a majority must first miss the leader, so a cut-off server deposes nobody. As § 8 asks, each term begins with an empty entry.',
      ),
      real(
        raft('5.3, 5.4.1'),
        'raft 3 100.pay.0_400.kill.1_500.pay.0_800.kill.0_800.start.1',
        [1_180, 1_326],
        'Unlike the paper, synod copies committed entries from any server, since they never change. They keep no term, so voters first compare how much is committed. In the paper, node-1 would stay behind.',
      ),
    ],
  },
  {
    name: 'cheap',
    title: 'Cheap Paxos',
    rules: ['CHP-1', 'CHP-2', 'CHP-3', 'CHP-4'],
    code: 'protocol/paxos/cheap.ts',
    steps: [
      model(
        cheap('3.1'),
        stories.mainsOnly,
        'Back to Multi-Paxos. A group that can decide is a **quorum**, and two of three servers are one. So in Cheap Paxos only two **mains** work. The third, an **auxiliary**, is idle, and can be a tiny machine.',
      ),
      model(
        cheap('3.1, step 3'),
        stories.auxiliaryHelps,
        'A main dies, and “pay Cy” is stuck. So the leader sends the same request to the auxiliary. A majority that includes a main is a quorum too.',
      ),
      model(
        cheap('3.1, steps 4–7'),
        stories.reconfigures,
        'This quorum chooses a command that drops node-1, and a no-op, since α is 2. Now node-0 is the only main in use, and a quorum by itself. The auxiliary forgets those slots, and node-0 pays Di alone.',
      ),
      model(
        cheap('1, 3.1'),
        stories.mainsSwap,
        'The price: node-0 dies just as node-1 returns. Two of three run, so Multi-Paxos would go on. But only node-0 knows slots 2 to 5. The auxiliary must ignore node-1, and all wait for node-0.',
      ),
      real(
        cheap('3.1'),
        'cheap-paxos 3 100.pay.0_400.kill.1_420.pay.0',
        [380, 556],
        'synod’s log has no room for such commands. So its leader begins a new ballot, and has a majority note which mains work. As in the paper, a later leader must hear from one of those mains.',
      ),
      {
        ...real(
          cheap('1, 3.1'),
          'cheap-paxos 3 100.pay.0_400.kill.1_420.pay.0_2800.pay.1',
          [980, 4_000],
          'node-1 is down, and node-0 must be switched off for repairs. Do that so that the next payment, to Di, goes through.',
        ),
        question: {
          choices: {
            'Swap them at once': '1000.start.1_1000.kill.0',
            'Start node-1 first': '1000.start.1_2700.kill.0',
          },
          isSolved: (run: Run) => isPaid(run, 'Di') && deadIn(run).includes(0),
          right:
            'node-1 caught up, and was taken back. Mains may fail in turn, as long as one that knows the log is left.',
          wrong: 'That did not work. node-0 must be off, and must first have taken node-1 back as a main.',
        },
      },
    ],
  },
  {
    name: 'fast',
    title: 'Fast Paxos',
    rules: ['FST-Q-1', 'FST-A-2', 'FST-P-1', 'FST-C-1'],
    code: 'protocol/paxos/fast.ts',
    steps: [
      model(
        fast('2.4.2'),
        stories.classicRound,
        'This paper calls a ballot a **round**, and its leader the **coordinator**. In a classic round, a payment needs three delays: from Alice to the coordinator, to the acceptors, and to a learner.',
      ),
      model(
        fast('3.1, 3.4.1'),
        stories.fastRound,
        'In a **fast round**, a coordinator that is bound to no value lets the acceptors take any. Alice sends straight to them: two delays. The first price: a value needs a **fast quorum**, here four votes of five.',
      ),
      model(
        fast('3.2'),
        stories.collides,
        'The second price is a **collision**. Two payments race for one slot, and each acceptor takes the first that it hears. Neither gets four votes.',
      ),
      model(
        fast('3.2'),
        stories.recovers,
        'The coordinator treats those votes as promises for round 2, a classic round, in which a majority is enough. It sees that no value was chosen, and picks one. That costs two more delays.',
      ),
      {
        ...model(
          fast('3.1, Fig. 2'),
          stories.threeVotes,
          'You are the coordinator, and hear only three votes of the fast round. All have the same round, so none is the highest. Which value do you propose?',
        ),
        question: {
          choices: payments(stories.afterThreeVotes),
          isSolved: hasNoFork,
          right:
            'With the two unknown votes, “pay Eve” could have four, and “pay Bob” only three. That is why a fast quorum is large: any majority leaves at most one value that may be chosen.',
          wrong: 'The two unknown votes were for “pay Eve”. That made four, and node-4 had already paid her: a fork.',
        },
      },
      real(
        fast('3.1, 3.2'),
        'fast-paxos 5 0.cut.1.4_100.pay.1_100.double.3',
        [80, 290],
        'In synod, Alice’s replica sends to the acceptors, because it must add a time to the value. So she saves nothing if her replica leads. A collision is settled as in the model, and both rounds share one ballot.',
      ),
    ],
  },
  {
    name: 'byzantine',
    title: 'Byzantine Paxos',
    rules: ['PBFT-Q-1', 'PBFT-PP-5', 'PBFT-VC-2', 'PBFT-NV-2'],
    code: 'protocol/pbft/normal-case.ts',
    steps: [
      real(
        pbft('1, 2'),
        three,
        [80, 176],
        'So far replicas only died. A **Byzantine** replica can do anything, such as **lie**. This Multi-Paxos leader shows “pay Bob” to one acceptor, and “pay Eve” to the other.',
      ),
      real(
        pbft('1'),
        three,
        [176, 220],
        'The liar votes for both, so each value has a majority. Both wallets show “paid”: a fork. One liar can break every protocol that you have seen.',
        'tally',
      ),
      real(
        pbft('3, 4.2'),
        four,
        [80, 236],
        '**PBFT** takes four replicas, and waits for three signed votes, since one may stay silent. Its leader, the **primary**, votes with a **pre-prepare**, and tries the same lie. The followers vote with a prepare.',
        'tally',
      ),
      real(
        pbft('4.2'),
        four,
        [236, 296],
        'Two values need six votes. Three honest replicas vote once and the liar twice: that is only five. A replica with three matching votes is **prepared**, and they are its **certificate**. Only one value can get one.',
        'tally',
      ),
      real(
        pbft('4.2'),
        carried,
        [250, 400],
        'A prepared replica votes again, with a commit message, and decides once it has three of those. Here all are honest, but only node-0 gets the commits. It decides for Bob, and dies.',
      ),
      real(
        pbft('4.4'),
        carried,
        [560, 1_246],
        'The timers run out, and the followers ask for the next **view**, which has the next primary. In this **view change**, each request carries its sender’s certificate.',
      ),
      real(
        pbft('4.4'),
        carried,
        [1_246, 1_306],
        'A liar could invent a promise, but not three signatures. The new primary must show three requests, and keep the value of the certificate with the highest view. That is the rule of Paxos, and every follower checks it.',
      ),
      real(
        pbft('4.5.1'),
        carried,
        [1_306, 1_470],
        'Three replicas had sent commits, and the new primary heard three. Those groups share two replicas, so at least one honest one, which had the certificate. Bob keeps his coin.',
      ),
      model(
        pbft('4.2'),
        stories.decidesEarly,
        'Why the commits? Leave them out, so that a prepared replica decides at once. Nobody lies, but messages get lost. Only node-0 sees three votes, and it pays Bob.',
      ),
      model(
        pbft('4.5.1'),
        stories.forksWithoutCommits,
        'The others change the view, and none has a certificate. A bare “I voted for Bob” could be a lie, so it cannot count. The new primary is free, and pays Eve: a fork. Commits prove that enough replicas hold the certificate.',
      ),
      model(
        pbft('4.4'),
        stories.hidesCertificate,
        'Now with commits, and with a liar. node-0 has paid Bob, and is cut off. node-1 voted for Bob, but hides its certificate. That gains nothing: the honest node-2 sends its own.',
      ),
      {
        ...model(
          pbft('4.4'),
          stories.proposesOther,
          'But the liar is also the new primary. It proposes “pay Eve”, and attaches the three signed requests. You are the followers. What do you do?',
        ),
        question: {
          choices: { 'Follow the primary': stories.afterOther(false), 'Check the requests': stories.afterOther(true) },
          isSolved: hasNoFork,
          right:
            'One request proves “pay Bob”, so you refuse. The liar cannot leave that request out, because it must show three. Your timers will run out, and the next primary keeps “pay Bob”.',
          wrong:
            'You and the liar make three votes for Eve, but node-0 has paid Bob: a fork. A follower must work out the value for itself.',
        },
      },
      real(
        pbft('4.1, 4.4'),
        'pbft 4 100.pay.0_400.pay.0_700.kill.0',
        [1_400, 1_688],
        'In the paper, a view change carries a certificate for each recent slot. synod’s values form a chain, so the latest is enough. And a wallet trusts three signed commits; the paper’s client needs two equal replies.',
      ),
      {
        ...real(
          pbft('3'),
          'pbft 4 0.deceive.3_100.pay.0',
          [0, 500],
          'node-3 is to be shown “pay Eve”. Make enough replicas lie to get both Bob and Eve paid.',
          'tally',
        ),
        question: {
          choices: { 'node-0 lies': '0.steal.0', 'node-0 and node-1 lie': '0.steal.0_0.steal.1' },
          isSolved: (run: Run) => run.fork !== null,
          right:
            'Four lying votes and two honest ones make six. To tolerate one liar takes four replicas, two take seven, and f take 3f + 1.',
          wrong: 'No fork. There are still too few votes for two certificates.',
        },
      },
    ],
  },
];
