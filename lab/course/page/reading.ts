// The sentences beside the picture of a free run, in the game and the scenes: what happens now, and why the chain is
// safe or not.
//
// `safetyOf` gives the first reason that applies to the frame, and the reasons for danger come first. It judges by the
// number of stolen keys, not by what has happened. So "not safe" means that the protocol promises nothing, even if the
// chain has not forked.

import { hasLeader, isByzantine, quorumsAmong } from '../../../protocol/base/modes.ts';
import { fastQuorum } from '../../../protocol/base/quorum.ts';
import { isBrokenAt, narrationAt } from '../play/narration.ts';
import { FRAME_MS, type PlayFrame, type Run } from '../play/play.ts';

/** Returns what happens in this frame. */
export function healthStatusOf(run: Run, frame: PlayFrame): { readonly isBad: boolean; readonly words: string } {
  const at = run.frames.indexOf(frame) * FRAME_MS;
  return { isBad: isBrokenAt(run, at), words: narrationAt(run, at) };
}

/** Names the rule that protects the chain in this frame, or says why none does. */
export function safetyOf({ script }: Run, frame: PlayFrame): { readonly isSafe: boolean; readonly words: string } {
  const { protocol } = script;
  const { members, stolen, replicas } = frame;
  const { quorum, f } = quorumsAmong(protocol, members);
  const running = replicas.flatMap((each) => each?.explanation ?? []);
  const shared = `Two groups of ${quorum} out of ${members} share at least ${2 * quorum - members}`;
  const safe = (words: string) => ({ isSafe: true, words });
  const unsafe = (words: string) => ({ isSafe: false, words });
  if (stolen.length > 0 && !isByzantine(protocol))
    return unsafe('This protocol believes every member, so it promises nothing once a key is stolen.');
  if (stolen.length >= 2 * quorum - members)
    return unsafe(`${shared}, and now all of those may be liars who vote for both blocks.`);
  if (stolen.length > f) return unsafe(`With ${members} replicas, the promise covers no more liars than ${f}.`);
  if (protocol === 'cheap-paxos')
    return safe('Every working main accepts each value, and a new leader must hear one of those mains.');
  if (running.length < quorum)
    return safe(`A decision takes ${quorum} votes, so the replicas wait instead of guessing.`);
  if (stolen.length > 0) return safe(`${shared}, so they share an honest replica, which never votes for both blocks.`);
  if (running.some(({ phase }) => phase === 'quarantine'))
    return safe('A replica that forgot its votes stays silent until a new vote cannot contradict an old one.');
  if (!hasLeader(script))
    return safe(`${shared}. So a proposer hears of every value that may be chosen, and must propose that one.`);
  if (running.some(({ phase, primary }) => phase === 'view-change' || replicas[primary] === null))
    return protocol === 'raft'
      ? safe(`A candidate needs ${quorum} votes, and gets none from a server whose log is more up to date.`)
      : safe(`A new leader must hear ${quorum} replicas first, and one of them knows each block that may be decided.`);
  if (members > script.n)
    return safe('The change of members is a block in the chain, so all agree on who votes after it.');
  if (protocol === 'fast-paxos')
    return safe(
      `A fast round needs ${fastQuorum(members)} of ${members}. Any ${quorum} acceptors then show which value may have won.`,
    );
  return safe(`${shared}, so two different blocks cannot both collect ${quorum} votes in one round.`);
}
