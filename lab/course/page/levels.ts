// The levels of the playground's game, which panels.tsx shows. A level has a starting script, the verbs that it offers,
// and a goal.
//
// A level is won by what really happens in the run, so any attack that works counts. Limits, such as the number of
// stolen keys, are counted in the script. The last level cannot be won, on purpose: a win there would be a bug in
// synod's audit.
//
// A hint names one step, and the steps lead to a win from every plan. The visitor reads a hint at the end of the run,
// so a move that is made there counts from the start.

import { joinNames } from '../../../daemon/web-ui/format.ts';
import { isPaid, proposedIn } from '../play/moment.ts';
import type { Run } from '../play/play.ts';
import type { Act, Script, Verb } from '../play/script.ts';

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

/** The hint if the tools are set right, and the level is still lost. */
const START_OVER = 'Your other moves are in the way. Start over.';
/** For each verb that undoes another, that other verb. */
const UNDOES: Partial<Record<Verb, Verb>> = { start: 'kill', repair: 'cut', undeceive: 'deceive' };

/** True if a move at this time could not change the result, because the run is over or a payment is decided. */
export const isTooLate = ({ ms, decisions }: Run, now: number): boolean =>
  now >= ms || decisions.some(({ at, payments }) => at <= now && payments.length > 0);

/** Makes the acts hold for the whole run. An act that undoes another, such as `repair`, only removes that other. */
export function withActsFromStart(script: Script, acts: readonly Act[]): Script {
  const subjectOf = ({ verb, ids }: Act) => `${UNDOES[verb] ?? verb} ${ids.toSorted()}`;
  // A level's own payments stay.
  const kept = script.acts.filter((old) => old.verb === 'double' || !acts.map(subjectOf).includes(subjectOf(old)));
  const added = acts.filter(({ verb }) => !(verb in UNDOES)).map((each) => ({ ...each, at: 0 }));
  return { ...script, acts: [...kept, ...added].sort((a, b) => a.at - b.at) };
}

const count = ({ script }: Run, verb: Verb): number => script.acts.filter((each) => each.verb === verb).length;
const victimsOf = (run: Run): number => count(run, 'kill') + count(run, 'forget') + count(run, 'steal');
const isOnlyHeld = ({ script }: Run): boolean =>
  script.acts.every(({ verb }) => ['pay', 'double', 'hold'].includes(verb));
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

/** Returns the next step towards showing two blocks with this number of keys. */
function forkHint(run: Run, keys: number): string {
  const { stolen, deceived, members } = run.frames.at(-1)!;
  if (!stolen.includes(0)) return 'Only node-0 proposes blocks. Try its key.';
  if (stolen.length > keys)
    return `${run.fork ? 'The chain has forked, but fewer' : 'Fewer'} keys can do it. Keep that of node-0, and give another back.`;
  if (stolen.length < keys) return 'Your votes are too few for two blocks. Try one more key.';
  const honest = members - keys;
  const half = Math.floor(honest / 2);
  if (deceived.filter((id) => !stolen.includes(id)).length === half) return START_OVER;
  return `Each block needs its own voters. Show “pay Eve” to exactly ${half} of the ${honest} honest replicas.`;
}

function stallHint(run: Run): string {
  const { replicas, cut } = run.frames.at(-1)!;
  const victims = victimsOf(run);
  if (victims > 1) return 'That took more than one replica. Start over.';
  if (victims === 0) return 'Three of the four replicas are enough to decide. Kill one.';
  const isCutAmongRunning = cut.some((name) => name.split('-').every((id) => replicas[Number(id)]));
  if (count(run, 'kill') === 0 || replicas.every(Boolean) || isCutAmongRunning) return START_OVER;
  return 'After one kill, every remaining connection is needed. Cut one between two running replicas, and attack again.';
}

const fork = (name: string, title: string, goal: string, run: string, keys: number, won: string): GameLevel => ({
  ...{ name, title, goal, run: `${run} 100.pay.0`, ms: 1_000, tools: ['steal', 'deceive'] },
  isWon: (played) => played.fork !== null && count(played, 'steal') <= keys,
  words: (played, isWon) => (isWon ? won : forkHint(played, keys)),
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
    isWon: (run) => isStalled(run) && isOnlyHeld(run),
    words: (run, isWon) => {
      if (isWon)
        return 'Every accept request comes one ballot too late, and that can go on forever. No deterministic protocol escapes every schedule (Fischer, Lynch and Paterson, 1985).';
      if (!isOnlyHeld(run)) return 'Kills, cuts and lies do not count here. Start over.';
      if (count(run, 'hold') >= run.script.n) return START_OVER;
      return 'One proposer got through. Alice tries every replica in the end, so hold back one more.';
    },
  },
  {
    name: 'stall',
    title: 'Stall PBFT',
    goal: 'Keep Bob from being paid. You may kill only one replica, but you may touch connections to cut them.',
    run: 'pbft 4 100.pay.0',
    ms: 6_000,
    tools: ['kill'],
    isWon: (run) => isStalled(run) && victimsOf(run) <= 1,
    words: (run, isWon) => {
      if (isWon)
        return 'No three replicas all hear each other, so no block gets its commits. PBFT would rather wait than guess.';
      return `${isPaid(run, 'Bob') ? 'Bob is paid. ' : ''}${stallHint(run)}`;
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
        : `No two honest replicas were shown different blocks. ${forkHint(run, 1)}`;
    },
  },
];
