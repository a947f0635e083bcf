// The scenes of the playground. test/sim/scenes.test.ts checks the claim of each scene under every protocol that can run it.

import { isByzantine, membersMin, type Protocol } from '../../protocol/base/modes.ts';
import { type Act, act, applies, type Script } from './script.ts';

export interface Scene {
  readonly title: string;
  readonly claim: string;
  readonly script: Script;
}

export const SCENE_NAMES = ['well', 'dies', 'stories', 'gone', 'forgets', 'joins', 'carried', 'fork'] as const;
export type SceneName = (typeof SCENE_NAMES)[number];

const UNNOTICED =
  'node-1 is the only honest replica that keeps a chain. It decides other blocks than node-0, so their clients see two chains.';

/** False if the scene needs a verb that its protocol lacks. */
export const canRun = ({ script }: Scene): boolean => script.acts.every(({ verb }) => applies(verb, script.protocol));

export function sceneOf(name: SceneName, protocol: Protocol): Scene {
  const scene = (title: string, claim: string, acts: Act[], n = 4, ms = 6_000): Scene => ({
    title,
    claim,
    script: { protocol, n, seed: 1, ms, acts },
  });
  switch (name) {
    case 'well':
      return scene('All is well', 'A client sends payments. The replicas vote, and decide one order for them.', []);
    case 'dies':
      return scene('The leader dies', 'node-0 proposes the blocks, and then dies. The others go on without it.', [
        act(1_200, 'kill', 0),
      ]);
    case 'stories':
      return scene(
        'The leader tells two stories',
        isByzantine(protocol)
          ? 'node-0 shows node-1 another block than the rest. Only one of the two blocks can get three votes, and the two signatures convict node-0.'
          : protocol === 'cheap-paxos'
            ? UNNOTICED
            : 'This protocol trusts its members, so it needs only three. node-0 shows node-1 another block, and the chain forks.',
        [act(600, 'steal', 0), act(600, 'deceive', 1)],
        membersMin(protocol),
      );
    case 'gone':
      return scene(
        'Two of four are gone',
        'Two replicas are too few to decide anything. Payments wait until the other two return, and none is lost.',
        [act(1_200, 'kill', 1), act(1_200, 'kill', 2), act(3_400, 'start', 1), act(3_400, 'start', 2)],
        4,
        8_000,
      );
    case 'forgets':
      return scene(
        'A replica forgets',
        !isByzantine(protocol)
          ? 'node-3 loses its disk. It could contradict a forgotten vote, so it refuses to start. The others go on.'
          : 'node-3 loses its disk. It copies the chain, and votes again only when it cannot contradict a forgotten vote.',
        [act(1_200, 'forget', 3)],
        4,
        16_000,
      );
    case 'joins':
      return scene(
        'A member joins',
        'The operators sign a change, which is ordered like a payment. Then node-4 is a member.',
        [act(1_100, 'join')],
      );
    case 'carried':
      return scene(
        'A decision outlives its leader',
        'Only node-0 learns that block 2 is decided, and then it dies. The view change carries that block to the next leader.',
        [...[1, 2, 3].map((id) => act(600, 'miss', id)), act(940, 'kill', 0)],
      );
    case 'fork':
      return scene(
        'Two of four lie',
        protocol === 'cheap-paxos'
          ? UNNOTICED
          : 'Two liars vote for both blocks, and delay the evidence against them. Each block gets three votes, and the chain forks.',
        [act(600, 'steal', 0), act(600, 'steal', 2), act(600, 'deceive', 1)],
      );
  }
}
