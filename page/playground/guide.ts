// The five-minute guide. Each step plays a part of a scene. test/sim/script.test.ts checks that the part shows what the step says.

import { sceneOf } from '../../sim/play/scenes.ts';
import type { Script } from '../../sim/play/script.ts';

export interface Step {
  readonly title: string;
  readonly text: readonly string[];
  /** Points at the picture. */
  readonly watch: string;
  readonly script: Script;
  readonly from: number;
  readonly to: number;
  readonly question?: { readonly ask: string; readonly answer: string };
}

const well = sceneOf('well', 'pbft').script;
const carried = sceneOf('carried', 'pbft').script;

export const GUIDE = {
  proposal: {
    title: 'Why is one leader not enough?',
    text: [
      'Alice has five coins, and sends them to both Bob and Eve. Only the first payment counts, so everybody must see the same order.',
      'One server could choose that order. But it could die, or tell both Bob and Eve that they came first.',
      'So several servers, the replicas, each keep a copy. Their leader may only propose the next block of payments.',
    ],
    watch: 'node-0 sends block 1 to the others. Its four characters are a fingerprint: another block has another one.',
    script: well,
    from: 80,
    to: 130,
  },
  prepare: {
    title: 'First vote: did we all get the same block?',
    text: [
      'Each replica signs the fingerprint that it got, and tells the others. This vote is called a prepare. The proposal counts as the leader’s vote.',
      'An honest replica signs only one block 1 from this leader. Nobody can forge its signature.',
      'Three matching prepares make a certificate: a proof that anybody can check.',
    ],
    watch: 'The inner rings fill, with one colour for each voter. Every replica counts for itself.',
    script: well,
    from: 130,
    to: 240,
  },
  commit: {
    title: 'Second vote: will enough of us remember?',
    text: [
      'If only one replica held the certificate, it could die with that replica. So each holder announces: “I have it on my disk.”',
      'This vote is called a commit. After three commits the block is decided, and can never change.',
    ],
    watch: 'The outer rings fill. Then the same block appears in all four chains.',
    script: well,
    from: 220,
    to: 320,
  },
  three: {
    title: 'Three replicas cannot survive a liar',
    text: [
      'Why not use three servers? One of them may be dead, so you cannot wait for all. Two votes must be enough.',
      'But a liar can vote twice. With node-1 it has two votes for one block. With node-2 it has two votes for another.',
      'This is a fork: both Bob and Eve could believe that they were paid. Here you see Paxos, which was built for crashes only.',
    ],
    watch:
      'node-0 sends two different fingerprints. The two honest chains now differ. (Paxos gives a block a new fingerprint when it is decided.)',
    script: sceneOf('stories', 'multi-paxos').script,
    from: 680,
    to: 780,
  },
  four: {
    title: 'Four replicas survive one liar',
    text: [
      'With four replicas you can wait for three votes, even if one replica is silent.',
      'Two blocks would now need six votes. The three honest replicas vote once, and the liar votes twice. That makes only five.',
    ],
    watch:
      'The same trick fails. The block for node-1 is stuck at two prepares, and only the other block is decided. The two signatures of node-0 prove its lie.',
    script: sceneOf('stories', 'pbft').script,
    from: 680,
    to: 920,
    question: {
      ask: 'Why does one liar take four replicas?',
      answer:
        'You must decide without one replica. Two groups of three out of four share two replicas, so they share an honest one. Two groups of two out of three may share only the liar.',
    },
  },
  dies: {
    title: 'The leader dies at the worst moment',
    text: [
      'Now everybody is honest, but the network loses messages. Only node-0 receives the commits for block 2.',
      'It decides the block, perhaps tells Bob that he is paid, and dies.',
      'The others do not know this. If they chose another block 2, Bob would lose his coins.',
    ],
    watch: 'Block 2 is in one chain only. But the other three have full inner rings: they hold the certificate.',
    script: carried,
    from: 680,
    to: 1_000,
  },
  change: {
    title: 'A view change carries the certificates',
    text: [
      'The time under one leader is called a view. When nothing moves, the replicas ask for the next view, with the next leader.',
      'Each request carries the latest certificate of its sender. The new leader must show three signed requests, and continue from their latest certificate.',
    ],
    watch: 'Each request carries the fingerprint of block 2. Compare it with the chain of node-0.',
    script: carried,
    from: 1_740,
    to: 1_790,
  },
  kept: {
    title: 'So a decision outlives its leader',
    text: [
      'A decision took three commits, so three replicas held the certificate. The new leader also hears three replicas.',
      'Those two groups share two replicas. Even if one of them lies, the other shows the certificate.',
    ],
    watch: 'node-1 leads now. All three decide the same block 2 as the dead node-0.',
    script: carried,
    from: 1_790,
    to: 2_060,
    question: {
      ask: 'What does a view change carry?',
      answer:
        'Signed proof of the latest block that may have been decided. The new leader must keep that block, and all blocks before it.',
    },
  },
} as const satisfies Record<string, Step>;

export const STEPS: readonly Step[] = Object.values(GUIDE);
