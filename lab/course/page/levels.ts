// The levels of the playground's game, which panels.tsx shows. A level has a starting script, the verbs that it offers,
// and a goal.
//
// A level is won by what really happens in the run, so any attack that works counts. Limits, such as the number of
// stolen keys, are counted in the script. The last level cannot be won, on purpose: a win there would be a bug in
// synod's audit.

import { joinNames } from '../../../daemon/web-ui/format.ts';
import { isPaid, proposedIn } from '../play/moment.ts';
import type { Run } from '../play/play.ts';
import type { Verb } from '../play/script.ts';

export interface GameLevel {
  readonly name: string;
  readonly title: string;
  readonly goal: string;
  /** As in the course. */
  readonly run: string;
  readonly ms: number;
  /** The visitor chooses replicas for each of these verbs. */
  readonly tools: readonly Verb[];
  isWon(run: Run): boolean;
  /** Explains a win, or gives a hint. */
  words(run: Run, isWon: boolean): string;
}

export const TOOL_LABELS: Partial<Record<Verb, string>> = {
  steal: 'Steal the keys of',
  deceive: 'Show “pay Eve” to',
  kill: 'Kill',
  hold: 'Hold back the accept requests of',
};

const count = ({ script }: Run, verb: Verb): number => script.acts.filter((each) => each.verb === verb).length;
const isStalled = ({ decisions }: Run): boolean => decisions.every(({ payments }) => payments.length === 0);
const convicted = ({ culprits }: Run): string => joinNames(culprits.map(({ member }) => member.name));

/** True if honest replicas have received two different proposals for the first slot, in the first view. */
function hasShownTwo({ flights, frames, ms }: Run): boolean {
  const { stolen } = frames.at(-1)!;
  const arrived = flights.filter(({ to, lost, until }) => !lost && until < ms && !stolen.includes(to));
  const shown = arrived.flatMap(({ signed }) => proposedIn(signed.message) ?? []);
  const first = shown.filter(({ view, header }) => view === 0 && header.height === 1);
  return new Set(first.map(({ hash }) => hash.join())).size > 1;
}

function forkHint(run: Run): string {
  const { stolen, deceived, members } = run.frames.at(-1)!;
  if (members - stolen.length < 2) return 'A fork needs two honest replicas that disagree.';
  if (!stolen.includes(0)) return 'Only node-0 proposes blocks. Try its key.';
  if (!run.isBeyondPromise) return 'Your votes are too few for two blocks. Try one more key.';
  return deceived.length === 0
    ? 'Nobody was deceived.'
    : 'Each block needs a quorum. Deceive about half of the honest replicas.';
}

const fork = (name: string, title: string, goal: string, run: string, keys: number, won: string): GameLevel => ({
  ...{ name, title, goal, run: `${run} 100.pay.0`, ms: 1_000, tools: ['steal', 'deceive'] },
  isWon: (played) => played.fork !== null && count(played, 'steal') <= keys,
  words: (played, isWon) => {
    if (isWon) return won;
    return played.fork ? 'The chain has forked, but fewer keys can do it.' : forkHint(played);
  },
});

export const LEVELS: readonly GameLevel[] = [
  fork(
    'raft',
    'Fork Raft',
    'A stolen key lets you lie in a replica’s name. Get both Bob and Eve paid, with one key.',
    'raft 3',
    1,
    'Raft believes its leader, so one key is enough.',
  ),
  {
    name: 'duel',
    title: 'Starve Basic Paxos',
    goal: 'Keep Basic Paxos from ever deciding, without a kill or a cut. A held request arrives once a higher ballot has overtaken it.',
    run: 'basic-paxos 3 100.pay.0_100.double.2',
    ms: 12_000,
    tools: ['hold'],
    isWon: (run) => isStalled(run) && run.script.acts.every(({ verb }) => ['pay', 'double', 'hold'].includes(verb)),
    words: (run, isWon) => {
      if (isWon)
        return 'Every accept request comes one ballot too late, and that can go on forever. No deterministic protocol escapes every schedule (Fischer, Lynch and Paterson, 1985).';
      return isStalled(run)
        ? 'Kills and cuts do not count here.'
        : 'One proposer got through. Alice tries every replica in the end.';
    },
  },
  {
    name: 'stall',
    title: 'Stall PBFT',
    goal: 'Keep Bob from being paid. You may kill only one replica, but you may touch connections to cut them.',
    run: 'pbft 4 100.pay.0',
    ms: 6_000,
    tools: ['kill'],
    isWon: (run) => isStalled(run) && count(run, 'kill') + count(run, 'forget') + count(run, 'steal') <= 1,
    words: (run, isWon) => {
      if (isWon)
        return 'No three replicas all hear each other, so no block gets its commits. PBFT would rather wait than guess.';
      return isPaid(run, 'Bob')
        ? 'Bob is paid. After one kill, every remaining connection is needed.'
        : 'That took more than one replica, or another payment.';
    },
  },
  fork(
    'four',
    'Fork four',
    'Get both Bob and Eve paid under PBFT, with as few keys as possible.',
    'pbft 4',
    2,
    'Two of four is one more than PBFT tolerates.',
  ),
  fork(
    'seven',
    'Fork seven',
    'Now seven replicas wait for five votes. Fork them with as few keys as possible.',
    'pbft 7',
    3,
    'Two blocks need ten votes: four honest replicas vote once, and three liars twice.',
  ),
  {
    name: 'escape',
    title: 'Escape conviction',
    goal: 'Show honest replicas two signed blocks for one slot, so that no audit can convict you. Use any keys, kills and cuts.',
    run: 'pbft 4 100.pay.0',
    ms: 1_500,
    tools: ['steal', 'deceive', 'kill'],
    isWon: (run) => hasShownTwo(run) && run.culprits.length === 0,
    words: (run, isWon) => {
      if (isWon) return 'That should be impossible. Please report the link.';
      return hasShownTwo(run)
        ? `The audit convicts ${convicted(run)}. This level cannot be won: a block counts only with your signature, and two signatures are the proof.`
        : 'No two honest replicas were shown different blocks.';
    },
  },
];
