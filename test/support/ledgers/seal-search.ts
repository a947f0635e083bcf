// Searches for attacks on the rules of sealing, as the simulator's search does for the bounds of progress.
//
// An attack is a few tricks that are played before every block: by a faulty member, by a key that is no member, or by
// users of the honest member. Meanwhile that member's honest users send one transaction of each kind. The score is the
// largest part of a bound that the attack reaches, so a score above 1 breaks DRV-6 or DRV-17. The search keeps the best
// attack, and tries changes of it.

import { type Random, randomFrom } from '../../../lab/sim/random.ts';
import { GAS_LIMIT, ModelChain, type ModelFields, RICH } from './model-geth.ts';

interface Stage {
  readonly chain: ModelChain;
  /** Returns an account that has never sent. */
  fresh(): number;
  /** The honest users' transactions that wait. */
  readonly waiting: readonly string[];
}

const times = (count: number, each: (index: number) => string | string[]): string[] =>
  Array.from({ length: count }, (_, index) => each(index)).flat();

/** Each returns the transactions for one block. */
const tricks = {
  burn: ({ chain, fresh }, count, gas) => times(count, () => chain.sign({ from: fresh(), gas })),
  'declare gas': ({ chain, fresh }, count, gas) => times(count, () => chain.sign({ from: fresh(), gas, uses: 21_000 })),
  junk: ({ chain, fresh }, count) => times(count, () => chain.sign({ from: fresh(), nonce: 9 })),
  'too little gas last': ({ chain, fresh }, count, gas) =>
    times(count + 1, (index) => chain.sign({ from: fresh(), gas: index < count ? gas : 20_000 })),
  'delegated accounts': ({ chain, fresh }, count, gas) =>
    times(count, () => chain.sign({ from: chain.delegate(fresh()), gas })),
  'drain each other': ({ chain, fresh }, count, gas) =>
    times(count, () => {
      const pair = [chain.delegate(fresh()), chain.delegate(fresh())];
      return pair.map((from, index) => chain.sign({ from, gas: Math.max(gas, DRAIN_GAS), drains: pair[1 - index]! }));
    }),
  authorize: ({ chain, fresh }, count, gas) =>
    times(count, () => chain.sign({ from: fresh(), gas: Math.max(gas, 46_000), authorizes: [[fresh(), 0]] })),
  'void a long run': ({ chain, fresh }, count) => {
    const from = fresh();
    const voiding = chain.sign({ from: fresh(), gas: 46_000, authorizes: [[from, 0]] });
    return [voiding, ...times(count, (nonce) => chain.sign({ from, nonce }))];
  },
  'a long run behind a large one': ({ chain, fresh }, count, gas) => {
    const from = fresh();
    return times(count, (nonce) => chain.sign({ from, nonce, gas: nonce === 0 ? gas : 21_000, uses: 21_000 }));
  },
  outbid: ({ chain, fresh }, count) => {
    const from = fresh();
    return times(Math.min(count, 50), (index) => chain.sign({ from, nonce: 0, price: (10n ** 9n) << BigInt(index) }));
  },
  repeat: ({ chain, fresh }, count) => Array(count).fill(chain.sign({ from: fresh() })),
  overdraw: ({ chain, fresh }, count) =>
    times(count, () => {
      const from = fresh();
      return [1, 0].map((nonce) => chain.sign({ from, nonce, price: (RICH * 3n) / 5n / 21_000n }));
    }),
  'copy the honest': ({ waiting }) => [...waiting],
  'copy one of the honest': ({ waiting }, count) => waiting.filter((_, index) => index === count % waiting.length),
} satisfies Record<string, (stage: Stage, count: number, gas: number) => string[]>;

export interface Move {
  readonly trick: keyof typeof tricks;
  readonly by: 'liar' | 'stranger' | 'user';
  readonly count: number;
  readonly gas: number;
}

/** The honest users' transactions. `blocks` is the bound of DRV-6, beside so many attacking users in each block. */
const victims: Record<string, { blocks: number; crowd: number; fields(stage: Stage): ModelFields }> = {
  'a transfer': { blocks: 3, crowd: Number.POSITIVE_INFINITY, fields: ({ fresh }) => ({ from: fresh() }) },
  'a call': { blocks: 3, crowd: 3, fields: ({ fresh }) => ({ from: fresh(), gas: 200_000 }) },
  'a delegated sender': {
    blocks: 3,
    crowd: 0,
    fields: ({ chain, fresh }) => ({ from: chain.delegate(fresh()), gas: 60_000 }),
  },
  'an authorization': {
    blocks: 3,
    crowd: 3,
    fields: ({ fresh }) => ({ from: fresh(), gas: 60_000, authorizes: [[fresh(), 0]] }),
  },
  'the largest': { blocks: 12, crowd: 0, fields: ({ fresh }) => ({ from: fresh(), gas: 2 ** 24 }) },
};

const BLOCKS = 16;
/** A call that moves another account's money needs at least this. */
const DRAIN_GAS = 30_000;
/** Over all blocks, that fills geth's pool. */
const USER_COUNT_MAX = 150;
/** The honest users send when the attack is under way. */
const SENDS_AT = 3;
/** DRV-17: the work for each block that neither a fee nor a debt covers, as a part of the gas limit. */
export const WASTE_MAX = 1 / 6;
/** DRV-17: the most that a queue can owe of one kind. */
const RECORD_BLOCKS_MAX = 4;

export const behindObservers = () => Object.assign(new ModelChain(), { honest: 'observer' as const });

/** Returns the attack's worst effect. The pool's lots and its clock follow the chain, so that each run is the same. */
export async function play(attack: readonly Move[], chain = new ModelChain()) {
  const { random } = Math;
  Math.random = randomFrom(1);
  performance.now = () => 1_000 * Number(chain.head.timestamp);
  return playOn(attack, chain).finally(() => {
    Math.random = random;
    Reflect.deleteProperty(performance, 'now');
  });
}

async function playOn(attack: readonly Move[], chain: ModelChain) {
  let last = 1;
  const sent = new Map<string, { kind: string; at: number }>();
  const stage = { chain, fresh: () => ++last, waiting: [] as string[] };
  // A crowd of users competes with the same member's other users. Those then draw lots, except for a transfer.
  const crowd = attack.reduce((sum, { by, count }) => sum + (by === 'user' ? count : 0), 0);
  // All observers share a queue, so nothing bounds the waits at one of them while another one floods.
  const isShared = chain.honest === 'observer' && attack.some(({ by }) => by === 'stranger');
  const kinds = Object.keys(victims).filter((kind) => !isShared && crowd <= victims[kind]!.crowd);
  for (let block = 0; block < BLOCKS; block++) {
    const playAll = async (moves: readonly Move[]) => {
      for (const { trick, by, count, gas } of moves) {
        const raws = tricks[trick](stage, by === 'user' ? Math.min(count, USER_COUNT_MAX) : count, gas);
        const before = chain.work.all;
        await (by === 'user' ? chain.send(raws) : chain.order(by, raws));
        // Checking what users send is the work of one node's RPC, and not of the chain.
        if (by === 'user') chain.work.all = before;
      }
    };
    // A faulty primary sees a proposal before it is ordered, and can put its own copy first.
    if (block === SENDS_AT) {
      for (const kind of kinds) sent.set(chain.sign(victims[kind]!.fields(stage)), { kind, at: block });
      stage.waiting.push(...sent.keys());
    }
    await playAll(attack.filter(({ by }) => by !== 'user'));
    await chain.propose();
    await playAll(attack.filter(({ by }) => by === 'user'));
    if (block === SENDS_AT) await chain.send(stage.waiting);
    await chain.seal();
  }
  await chain.close();
  const waste = (chain.work.all - chain.work.paid - chain.owed) / BLOCKS / GAS_LIMIT;
  const waits = [...sent].map(([raw, { kind, at }]) => ({ kind, blocks: (chain.blockOf.get(raw) ?? BLOCKS + 1) - at }));
  const record = Math.max(...chain.records) / GAS_LIMIT;
  const parts = [
    { what: `a waste of ${waste.toFixed(3)} blocks for each block`, score: waste / WASTE_MAX },
    { what: `a record of ${record.toFixed(1)} blocks`, score: record > RECORD_BLOCKS_MAX ? record : 0 },
    ...waits.map(({ kind, blocks }) => ({
      what: `${kind} waits ${blocks} blocks`,
      score: blocks / victims[kind]!.blocks,
    })),
  ];
  return { ...parts.reduce((worst, part) => (part.score > worst.score ? part : worst)), waste };
}

const drawMove = (random: Random): Move => ({
  trick: random.pick(Object.keys(tricks) as Move['trick'][]),
  by: random.pick(['liar', 'liar', 'stranger', 'user']),
  count: random.pick([1, 2, 3, 8, 30, 70, 300, 1_500]),
  gas: random.pick([21_000, 30_000, 100_000, 1_000_000, 5_900_000, 7_000_000, 13_300_000, 15_000_000, 2 ** 24]),
});

/** Returns the worst of so many attacks. Stops at the first that breaks a bound. */
export async function search(random: Random, attacks: number, newChain = () => new ModelChain()) {
  let best = { attack: [] as readonly Move[], what: '', score: 0, merit: 0 };
  for (let tried = 0; tried < attacks && best.score <= 1; tried++) {
    const kept = best.attack.filter(() => random.pick([true, true, false])).slice(-3);
    const attack = [...kept, drawMove(random)];
    if (random.pick([true, false])) attack.reverse();
    const { what, score, waste } = await play(attack, newChain());
    // Waits are whole numbers, so the waste guides the search between two of them.
    const merit = score + waste / WASTE_MAX / 4;
    if (merit >= best.merit || score > 1) best = { attack, what, score, merit };
  }
  return best;
}
