// The prepared scenes of the playground. A scene is a script, a title, and a claim about what the viewer will see. If a
// scene has no claim for a protocol, it is not offered under that protocol.
//
// A claim is fixed text, but the run comes from the real cores. So test/sim/scenes.test.ts checks the claim of each
// scene under every protocol that can run it.

import { isByzantine, membersMin, type Protocol } from '../../../protocol/base/modes.ts';
import { type Act, act, type Script } from './script.ts';

export interface Scene {
  readonly title: string;
  /** Empty if the protocol has no such scene. */
  readonly claim: string;
  readonly script: Script;
}

export const SCENE_NAMES = [
  'well',
  'dies',
  'stories',
  'gone',
  'forgets',
  'joins',
  'collision',
  'carried',
  'fork',
] as const;
export type SceneName = (typeof SCENE_NAMES)[number];

export const PROTOCOL_TITLES: Readonly<Record<Protocol, string>> = {
  'basic-paxos': 'Basic Paxos',
  'multi-paxos': 'Multi-Paxos',
  raft: 'Raft',
  'cheap-paxos': 'Cheap Paxos',
  'fast-paxos': 'Fast Paxos',
  pbft: 'PBFT',
};

type Claims = Partial<Record<Protocol | 'crash', string>>;

export const canRun = ({ claim }: Scene): boolean => claim !== '';

export function sceneOf(name: SceneName, protocol: Protocol): Scene {
  const n = membersMin(protocol);
  const scene = (title: string, claims: Claims, acts: Act[], ms = 6_000): Scene => ({
    title,
    claim: claims[protocol] ?? (isByzantine(protocol) ? '' : (claims.crash ?? '')),
    script: { protocol, n, seed: 1, ms, acts },
  });
  const always = (claim: string) => ({ pbft: claim, crash: claim });
  switch (name) {
    case 'well':
      return scene(
        'All is well',
        {
          'basic-paxos':
            'For each payment, the proposer begins a ballot, collects promises, and has the acceptors accept. Learners count the acceptances.',
          'multi-paxos':
            'The leader holds promises for all slots. So each payment needs only phase 2: accept, and accepted.',
          raft: 'The leader of the term appends each payment to the followers’ logs, and commits it when a majority has stored it.',
          'cheap-paxos': 'The two mains accept every payment, and the auxiliary sleeps.',
          'fast-paxos': 'Each payment goes straight to the acceptors. Of three acceptors, a fast quorum is all three.',
          pbft: 'The primary proposes each payment, and the replicas vote twice: prepare, and commit.',
        },
        [],
      );
    case 'dies':
      return scene(
        'node-0 dies',
        {
          'basic-paxos':
            'There is no leader to replace. Alice turns to node-1, which becomes the proposer with a higher ballot.',
          'multi-paxos':
            'The leader dies. When the timers have run out, node-1 runs phase 1 with a higher ballot, and leads.',
          raft: 'The leader dies. When the timers have run out, node-1 wins the election for the next term.',
          'cheap-paxos': 'The leader dies. The other main wakes the auxiliary for its promise, and then works alone.',
          'fast-paxos':
            'The coordinator dies. Two acceptors are no fast quorum, so the next coordinator uses classic rounds.',
          pbft: 'The primary dies. When the timers have run out, the followers change the view, and node-1 is the primary.',
        },
        [act(1_200, 'kill', 0)],
      );
    case 'stories':
      return scene(
        'node-0 tells two stories',
        {
          crash:
            'This protocol believes every member. node-0 shows node-1 “pay Eve” instead, and the chain forks: one coin is paid twice.',
          pbft: 'node-0 shows node-1 “pay Eve” instead. Only one of the two blocks can get three votes, and the two signatures convict node-0.',
        },
        [act(600, 'steal', 0), act(600, 'deceive', 1)],
      );
    case 'gone':
      return scene(
        'Two replicas are gone',
        always('The others are too few to decide anything. Payments wait until the two return, and none is lost.'),
        [act(1_200, 'kill', 1), act(1_200, 'kill', 2), act(3_400, 'start', 1), act(3_400, 'start', 2)],
        9_000,
      );
    case 'forgets':
      return scene(
        'A replica forgets',
        {
          crash:
            'node-1 loses its disk. It could break a forgotten promise or vote, so it refuses to start. The others go on.',
          pbft: 'node-1 loses its disk. It copies the chain, and votes again only when it cannot contradict a forgotten vote.',
        },
        [act(1_200, 'forget', 1)],
        isByzantine(protocol) ? 16_000 : 6_000,
      );
    case 'joins':
      return scene(
        'A member joins',
        always(`The operators sign a change, which is ordered like a payment. Then node-${n} is a member.`),
        [act(1_100, 'join')],
      );
    case 'collision':
      return scene(
        'Two payments at once',
        {
          'basic-paxos':
            'Two proposers begin ballots at once. The acceptors refuse the lower one, whose proposer backs off and tries again.',
          'fast-paxos':
            'A collision: the acceptors take different values for one slot. The coordinator picks one in a classic round.',
        },
        [act(100, 'pay', 1), act(100, 'double', 2)],
        3_000,
      );
    case 'carried':
      return scene(
        'A decision outlives its primary',
        {
          pbft: 'Only node-0 learns that “pay Bob” is decided, and then it dies. The view change carries that block to the next primary.',
        },
        [...[1, 2, 3].map((id) => act(0, 'miss', id)), act(100, 'pay', 0), act(360, 'kill', 0)],
        2_000,
      );
    case 'fork':
      return scene(
        'Two of four lie',
        {
          pbft: 'Two liars vote for both blocks, and delay the evidence against them. Each block gets three votes, and the chain forks.',
        },
        [act(600, 'steal', 0), act(600, 'steal', 2), act(600, 'deceive', 1)],
      );
  }
}
