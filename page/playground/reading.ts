// Turns a run into the page's data model, and into words.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { judge } from '../../inspect/why/verdict.ts';
import { hasLeader, isByzantine, quorumsAmong } from '../../protocol/base/modes.ts';
import { asReplicaId } from '../../protocol/base/types.ts';
import { FRAME_MS, outcomeWords, type PlayFrame, type Run } from '../../sim/play/play.ts';
import type { Act } from '../../sim/play/script.ts';
import { type BlockMark, type Timeline, toned, type Verdict, type ViewSpan } from '../model.ts';

export const nameOf = (id: number): string => `node-${id}`;
export const fingerprint = (hash: Bytes): string => toHex(hash.subarray(0, 2));
export const frameAt = ({ frames }: Run, at: number): PlayFrame => frames[Math.floor(at / FRAME_MS)] ?? frames.at(-1)!;
export const actWords = ({ verb, ids }: Act): string => `${verb} ${ids.map(nameOf).join(' to ')}`.trim();
export const isBroken = (run: Run, frame: PlayFrame): boolean =>
  frame === run.frames.at(-1) && (run.fork !== null || run.failure !== null);

const running = ({ replicas }: PlayFrame) => replicas.flatMap((each) => each?.explanation ?? []);

/** Returns what `synod why` would say about the replicas of the latest epoch. */
export function verdictOf(run: Run, frame: PlayFrame): Verdict {
  if (isBroken(run, frame)) return { tone: 'bad', words: outcomeWords(run), action: null };
  const [furthest = null] = running(frame).sort((a, b) => b.epoch - a.epoch || b.height - a.height);
  const asked = frame.replicas.map((each, id) => ({
    replica: asReplicaId(id),
    report:
      each && each.explanation.epoch === furthest?.epoch
        ? { explanation: each.explanation, draining: false, writingMs: 0 }
        : null,
  }));
  const names = Array.from({ length: frame.members }, (_, id) => nameOf(id));
  return toned(judge({ protocol: run.script.protocol, names, timeoutMs: furthest?.baseTimeoutMs ?? 0, asked }));
}

/** Names the rule that protects the chain in this frame, or says why none does. */
export function safetyOf({ script }: Run, frame: PlayFrame): { readonly isSafe: boolean; readonly words: string } {
  const { members, stolen } = frame;
  const { quorum, f } = quorumsAmong(script.protocol, members);
  const isPbft = isByzantine(script.protocol);
  const phases = running(frame).map(({ phase }) => phase);
  const shared = `Two groups of ${quorum} out of ${members} share at least ${2 * quorum - members}`;
  const safe = (words: string) => ({ isSafe: true, words });
  if (stolen.length > 0 && !isPbft)
    return {
      isSafe: false,
      words: 'This protocol believes every member, so it promises nothing once a key is stolen.',
    };
  if (stolen.length >= 2 * quorum - members)
    return { isSafe: false, words: `${shared}, and now all of those may be liars who vote for both blocks.` };
  if (stolen.length > f)
    return { isSafe: false, words: `With ${members} replicas, the promise covers no more liars than ${f}.` };
  if (phases.length < quorum)
    return safe(`A decision takes ${quorum} votes, so the replicas wait instead of guessing.`);
  if (stolen.length > 0) return safe(`${shared}, so they share an honest replica, which never votes for both blocks.`);
  if (phases.includes('quarantine'))
    return safe('A replica that forgot its votes stays silent until a new vote cannot contradict an old one.');
  if (
    phases.includes('view-change') ||
    (hasLeader(script) && running(frame).some(({ primary }) => frame.replicas[primary] === null))
  )
    return safe(
      `A new leader must hear ${quorum} replicas first, and one of them knows each block that may be decided.`,
    );
  if (members > script.n)
    return safe('The change of members is a block in the chain, so all agree on who votes after it.');
  return safe(`${shared}, so two different blocks cannot both collect ${quorum} votes.`);
}

export function timelineOf({ script, frames, decisions, transactions }: Run): Timeline {
  const views: ViewSpan[] = [];
  for (const [index, frame] of hasLeader(script) ? frames.entries() : []) {
    const all = running(frame).sort((a, b) => b.epoch - a.epoch || b.view - a.view);
    const active = all.find(({ phase }) => phase !== 'view-change');
    const [view, primary] = [(active ?? all[0])?.view, active?.primary ?? null];
    const last = views.at(-1);
    if (view !== undefined && (last?.view !== view || last.primary !== primary))
      views.push({ at: index * FRAME_MS, view, primary });
  }
  const blocks = new Map<number, BlockMark>();
  for (const each of decisions) if (!blocks.has(each.height)) blocks.set(each.height, each);
  return {
    views,
    blocks: [...blocks.values()],
    transactions: transactions.map(({ at, doneAt }) => ({ at, tookMs: doneAt === null ? null : doneAt - at })),
    notes: script.acts.map((each) => ({ at: each.at, words: actWords(each) })),
  };
}
