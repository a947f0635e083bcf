// No kind of message lets a member take more than its share of the loop, and needed work never waits. The core, the
// inbox and the signatures are real.
// The clock moves only when the test says so: by a fixed time for each signature check, and for work in the core.
// Suite: long, background.

import { EventEmitter } from 'node:events';
import { Socket } from 'node:net';
import t from 'tap';
import type { WebSocket } from 'ws';
import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { TurnBill } from '../../daemon/loop/bill.ts';
import { LOOP_LIMITS } from '../../daemon/loop/limits.ts';
import { PeerShares, SHARE_LIMITS } from '../../daemon/loop/shares.ts';
import { createFrameInbox } from '../../daemon/replica/frames.ts';
import { closeCode } from '../../daemon/transport/connection.ts';
import { TransportContext } from '../../daemon/transport/context.ts';
import { defaultOptions } from '../../daemon/transport/options.ts';
import { SimClient } from '../../lab/sim/users/clients.ts';
import { settingOf } from '../../lab/sim/world/setting.ts';
import { asHeight, asMillis, asReplicaId, asView } from '../../protocol/base/types.ts';
import type { Block } from '../../protocol/chain/block.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import type { Input, StepObserver } from '../../protocol/core.ts';
import { firstSpan, genesisEpoch, signingBytes } from '../../protocol/verify/verify.ts';
import { encodeFrame, encodePayload } from '../../protocol/wire/codec.ts';
import type { ReplicaMessage } from '../../protocol/wire/replica-messages.ts';
import { batch, compactBlock, receive, sized } from '../support/core/batches.ts';
import {
  altered,
  batchName,
  epoch,
  heard,
  other,
  proposal,
  report,
  Solo,
  said,
  T,
  text,
  vote,
} from '../support/core/solo.ts';

t.setTimeout(0);

/** A slow machine, so that few signatures fill much time. */
const CHECK_MS = 1;
const meter = { count() {}, gauge() {}, observe() {} };
const logger = { debug() {}, info() {}, warn() {}, error() {} };
const one = asReplicaId(1);
const two = asReplicaId(2);

class World {
  readonly solo: Solo;
  readonly shares: PeerShares;
  readonly inbox;
  readonly verify;
  readonly refusals: string[] = [];
  now = 0;
  checks = 0;
  /** The time that the core needs for each message, and for the rules of each step. */
  coreMs = { message: 0, rules: 0 };
  #bill: TurnBill | undefined;

  constructor(self: number) {
    this.solo = new Solo({ self }).connect();
    const { core, genesis, quorum } = this.solo;
    const now = () => this.now;
    const verify: typeof native.verify = (...of) => {
      this.now += CHECK_MS;
      this.checks += 1;
      return native.verify(...of);
    };
    const stopwatch = () => {
      const began = this.now;
      return () => this.now - began;
    };
    const document = genesisEpoch(native.sha256, genesis);
    this.verify = { ...document, crypto: { ...native, verify }, epoch, span: firstSpan, quorum, document };
    this.shares = new PeerShares({ core, faultyMax: 1, now, stopwatch });
    const refused = (_: number, code: string) => this.refusals.push(code);
    this.inbox = createFrameInbox({ core, shares: this.shares, verify: this.verify, meter, now, onRefused: refused });

    const step = core.step.bind(core);
    core.step = (inputs, at) => {
      const bill = this.#bill;
      this.#bill = undefined;
      const slowStep = (observer?: StepObserver) => {
        const ready = step(inputs, at, (signed, isRequested) => {
          const onTaken = observer?.(signed, isRequested);
          this.now += this.coreMs.message;
          return () => onTaken?.();
        });
        this.now += inputs.length > 0 ? this.coreMs.rules : 0;
        return ready;
      };
      return bill?.runStepAndCharge(inputs, slowStep) ?? slowStep();
    };
  }

  frame(sender: number, message: ReplicaMessage): Bytes {
    const key = settingOf(4).keys[sender]!;
    const payload = encodePayload(message);
    const signature = key.sign(signingBytes(this.solo.genesis.chainId, message, payload));
    return encodeFrame({ kind: message.kind, payload, sender: key.publicKey, signature });
  }

  push(sender: number, message: ReplicaMessage): void {
    this.inbox.push({ from: asReplicaId(sender), frame: this.frame(sender, message) });
  }

  /** Returns the messages of one turn. If `votes` is set, this replica has just voted. */
  turn({ votes = true, afterDrain = () => {} } = {}) {
    const own = said(this.solo.self, {
      kind: 'commit',
      epoch,
      view: asView(0),
      height: asHeight(1e6),
      hash: other(1),
    } as const);
    const inputs: Input[] = votes ? [{ type: 'own', signed: own }] : [];
    this.#bill = this.inbox.drainInto(inputs);
    afterDrain();
    const messages = inputs.filter((input) => input.type === 'message');
    this.solo.all(...messages);
    return messages.map(({ signed }) => signed);
  }

  /**
   * A peer sends whenever its connection is read.
   * Returns the part of the time that its frames took, after its credit was spent.
   */
  flood(sender: number, next: () => Bytes, { votes = true, beforeTurn = () => {} } = {}): number {
    const from = asReplicaId(sender);
    const run = (ms: number) => {
      const began = this.now;
      const checks = this.checks;
      while (this.now < began + ms) {
        beforeTurn();
        while (this.inbox.size < 30 && !this.inbox.isBlocked(from, 'bulk')) this.inbox.push({ from, frame: next() });
        this.turn({ votes });
        if (!this.inbox.isBehind) this.now += 50;
      }
      return (CHECK_MS * (this.checks - checks)) / (this.now - began);
    };
    run(500);
    return run(1_500);
  }

  bundles(name: string, count: number): SignedBundle[] {
    const client = new SimClient(this.solo.genesis, name);
    return Array.from({ length: count }, () => client.bundle([text('x')]));
  }
}

const nonce = new Uint8Array(32);

t.test("[STALL-1] a frame's wait is no stall as far as the primary's messages and the rules cause it", async (t) => {
  for (const [sender, stalledMs] of [
    [0, 0],
    [1, 60],
  ] as const) {
    const world = new World(3);
    world.push(sender, world.solo.status());
    world.coreMs = { message: 60, rules: 40 };
    world.turn({ afterDrain: () => world.push(2, world.solo.status()) });
    t.equal(world.now - world.inbox.oldestAt!, stalledMs, `a message of member ${sender}`);
  }
});

t.test(
  "[STALL-1] a backup's flood is no stall, even while this replica does not vote and throttles nobody",
  async (t) => {
    const world = new World(3);
    world.coreMs = { message: 150, rules: 0 };
    const stallsMs = [1, 2, 3].map(() => {
      world.push(1, world.solo.status());
      world.turn({ votes: false, afterDrain: () => world.push(2, world.solo.status()) });
      const stalledMs = world.now - world.inbox.oldestAt!;

      world.coreMs.message = 0;
      world.turn({ votes: false });
      world.coreMs.message = 150;
      return stalledMs;
    });
    t.equal(stallsMs[0], 150);
    t.equal(stallsMs[2], 0, 'once the peer is in debt');
  },
);

t.test('[SHARE-1] [SHARE-2] a member that floods gets its share, whatever it sends', async (t) => {
  const floods: Record<string, (world: World) => ReplicaMessage> = {
    'proposals for a later view': ({ solo }) => proposal(solo.block(), 5),
    'votes for a later view': ({ solo }) => vote('prepare', solo.block(), 5),
    'votes beyond the horizon': ({ solo }) => vote('commit', altered(solo.block(), { height: asHeight(1e7) })),
    statuses: ({ solo }) => solo.status(),
    'relayed compact blocks that nobody has asked for': ({ solo }) => compactBlock(solo.block(), []),
    requests: () => ({ kind: 'fetch-checkpoint' }),
    'questions of a quarantine': () => ({ kind: 'fetch-standing', epoch, nonce }),
  };
  for (const [name, make] of Object.entries(floods)) {
    const busy = new World(3);
    const quiet = new World(3);
    const message = make(busy);
    const frame = busy.frame(message.kind === 'compact-block' ? 0 : 1, message);
    const part = busy.flood(1, () => frame);
    t.ok(part > 0 && part <= SHARE_LIMITS.share.bulk, `${name}: ${part}`);
    t.strictSame([busy.shares.throttledPeers(), busy.refusals], [[one], []]);
    t.equal(busy.inbox.oldestAt, null, 'its backlog is no stall of this replica');
    t.notOk(busy.inbox.isBlocked(two, 'bulk'));
    t.ok(quiet.flood(1, () => frame, { votes: false }) > 0.9, 'no share binds without contention');
    t.strictSame(quiet.shares.throttledPeers(), []);
  }
});

t.test('[SHARE-1] the primary has the larger share, and a new primary owes nothing', async (t) => {
  const [ofPrimary, ofBackup] = [0, 1].map((sender) => {
    const world = new World(3);
    const frame = world.frame(sender, { kind: 'fetch-checkpoint' });
    return world.flood(sender, () => frame);
  });
  t.equal(Math.round(ofPrimary! / ofBackup!), SHARE_LIMITS.primaryFactor);
  const { shares, solo } = new World(3);
  shares.recordOwnVote();
  shares.charge(one, 'bulk', 2 * SHARE_LIMITS.creditMs);
  t.ok(shares.checkThrottled(one, 'bulk'));
  solo.hear(1, solo.newView(1));
  t.notOk(shares.checkThrottled(one, 'bulk'));
});

t.test('[SHARE-1] a peer pays for the core’s work, and its batches make no report free', async (t) => {
  for (const coreMs of [
    { message: 10, rules: 0 },
    { message: 0, rules: 10 },
  ]) {
    const world = new World(3);
    const [bundle] = world.bundles('tiny', 1);
    const status = world.frame(1, world.solo.status({ report: report({ held: ['ff'.repeat(16)] }) }));
    let workMs = 0;
    for (let number = 1; world.now < 8_000; number++) {
      world.solo.hear(1, batch([bundle!], { number }));
      world.coreMs = coreMs;
      const began = world.now;
      if (!world.inbox.isBlocked(one, 'vote')) world.inbox.push({ from: one, frame: status });
      world.turn();
      workMs += world.now - began;
      world.coreMs = { message: 0, rules: 0 };
      world.now += 40;
    }
    t.ok(workMs <= SHARE_LIMITS.creditMs + SHARE_LIMITS.share.vote * world.now, `${workMs} of ${world.now} ms`);
  }
});

t.test('[SHARE-1] [SHARE-5] the owner of old batches pays for the slow rules, and not an honest sender', async (t) => {
  const world = new World(3);
  const client = new SimClient(world.solo.genesis, 'behind a gap');
  const { solo } = world;
  for (let first = 1; first <= 1_000; first += 200) {
    // A lane takes only 256 unsettled batches, so the peers pass each part before the next one comes.
    const numbers = Array.from({ length: 200 }, (_, at) => first + at);
    const batches = numbers.map((number) => batch([client.bundle([text('x')], { sequence: number + 1 })], { number }));
    solo.all(...batches.map((each) => heard(2, each)));
    solo.all(...solo.reports(solo.others, { passed: batches.map((each) => batchName(2, each)) }));
  }
  solo.wait(2 * T);
  t.equal(solo.core.countOldBatches().get(two), 1_000);

  const status = world.frame(1, world.solo.status());
  world.coreMs = { message: 0, rules: 20 };
  while (world.now < 3_000) {
    world.inbox.push({ from: one, frame: status });
    world.turn();
    world.now += 60;
  }
  t.strictSame([world.shares.isInDebt(one, 'vote'), world.shares.isInDebt(two, 'bulk')], [false, true]);
});

t.test('[SHARE-1] on a busy host, a share is a part of what the replica gets', async (t) => {
  const msUntilServed = (part: number) => {
    let now = 0;
    const parts = { core: {}, faultyMax: 1, now: () => now, stopwatch: () => () => 0, processorPart: () => part };
    const shares = new PeerShares(parts);
    shares.recordOwnVote();
    shares.charge(one, 'bulk', SHARE_LIMITS.creditMs + 14.9);
    while (shares.checkThrottled(one, 'bulk')) now += 50;
    return now;
  };
  t.strictSame([1, 1 / 2, 1 / 8, 0].map(msUntilServed), [100, 100, 400, 800]);
});

t.test('[SHARE-1] a primary pays for the proposals that the core drops', async (t) => {
  const world = new World(3);
  const { solo } = world;
  // These use up the credit of proposals that carry their bundles.
  for (let i = 0; i < 3; i++) solo.hear(0, proposal(solo.block({ bundles: [sized(solo, 120_000)] })));
  const frame = world.frame(0, proposal(solo.block({ bundles: world.bundles('dropped', 20) })));
  t.ok(world.flood(0, () => frame) <= SHARE_LIMITS.primaryFactor * SHARE_LIMITS.share.bulk);
});

t.test('[SHARE-5] ordering that fills the whole loop is never throttled', async (t) => {
  // The primary and one backup give all votes; or the third peer's commits halve what the primary costs.
  for (const committers of [
    [0, 1],
    [1, 2],
  ]) {
    const world = new World(3);
    const { solo, inbox, shares } = world;
    world.coreMs = { message: 0.1, rules: 1 };
    let isAnyInDebt = false;
    for (let i = 0; i < 120; i++) {
      const block = solo.block({ bundles: [sized(solo)] });
      const name = receive(solo, 0, block.bundles);
      solo.all(...solo.reports(solo.others, { passed: [name] }));
      world.push(0, compactBlock(block, [name]));
      world.turn();
      world.push(1, vote('prepare', block));
      world.turn();
      for (const id of committers) world.push(id, vote('commit', block));
      world.turn();
      isAnyInDebt ||= solo.others.some((id) => shares.isInDebt(asReplicaId(id), 'vote'));
    }
    t.strictSame([solo.core.explain().height, inbox.size, isAnyInDebt], [120, 0, false]);
  }
});

t.test('[SHARE-5] f liars get twice what an honest peer costs, however much anybody has cost before', async (t) => {
  for (const f of [1, 3]) {
    const shares = new PeerShares({ core: {}, faultyMax: f, now: () => 0, stopwatch: () => () => 0 });
    const peers = Array.from({ length: 3 * f }, (_, id) => asReplicaId(id));
    const liars = peers.slice(0, f);
    const honest = peers.slice(f);
    /** Returns what one liar gets, while each honest peer costs `honestMs` in each round. Time pays nothing. */
    const floodMs = (rounds: number, honestMs: number) => {
      let ms = 0;
      for (let round = 0; round < rounds; round++) {
        for (const peer of honest) shares.charge(peer, 'vote', honestMs);
        for (const liar of liars)
          for (let i = 0; i < 10 && !shares.checkThrottled(liar, 'vote'); i++, ms++) shares.charge(liar, 'vote', 1);
      }
      return ms / f;
    };

    // One honest peer has been very expensive, while nobody else wanted the time.
    for (let i = 0; i < 1_000; i++) shares.charge(honest[0]!, 'vote', 100);
    shares.recordOwnVote();
    const { creditMs, levelFactor, levelDistanceMs } = SHARE_LIMITS;
    t.ok(floodMs(1_000, 0) <= creditMs + levelFactor * levelDistanceMs.above + 1, 'beside idle peers');
    t.ok(Math.abs(floodMs(2_000, 1) - 2_000 * levelFactor) <= levelFactor, 'beside working peers');
    t.notOk(honest.some((peer) => shares.isInDebt(peer, 'vote')));
  }
});

t.test('[SHARE-1] a requested block is free, but not a copy or an answer to no request', async (t) => {
  const isInDebtAfter = (copies: number) => {
    const world = new World(3);
    const { solo } = world;
    const block = solo.block();
    for (const id of [0, 1, 2]) solo.hear(id, vote('prepare', block));
    solo.wait(T / 2);
    world.coreMs = { message: SHARE_LIMITS.creditMs, rules: 0 };
    for (let i = 0; i < copies; i++) world.push(one, { kind: 'block-data', block });
    t.equal(world.turn().length, copies);
    return world.shares.isInDebt(one, 'bulk');
  };
  t.strictSame([1, 2].map(isInDebtAfter), [false, true]);

  // A liar claims to be ahead, so that the replica asks it for blocks.
  const solo = new Solo().connect();
  const blocks = [solo.block(), solo.block()];
  solo.hear(1, solo.status({ height: asHeight(1e6) }));
  const isRequested = (block: Block) => {
    const certified = [{ block, certificate: solo.certificate('commit', block) }];
    let result: boolean | undefined;
    solo.core.step([heard(1, { kind: 'blocks', blocks: certified, tail: null })], asMillis(solo.now), (_, is) => () => {
      result = is;
    });
    return result;
  };
  t.strictSame([isRequested(blocks[1]!), isRequested(blocks[0]!)], [false, true], 'other blocks; the requested ones');
  solo.decide(blocks[1]!);
  t.equal(isRequested(blocks[1]!), false, 'blocks that were decided meanwhile');
});

t.test(
  '[SHARE-3] votes pass the frames that their sender must wait for, and a backlog delays nobody else',
  async (t) => {
    const world = new World(3);
    const block = world.solo.block();
    world.turn();
    world.shares.charge(one, 'bulk', 2 * SHARE_LIMITS.creditMs);
    world.push(1, batch(world.bundles('waits', 1)));
    world.push(1, vote('prepare', block));
    t.strictSame(
      world.turn().map(({ kind }) => kind),
      ['prepare'],
    );
    t.strictSame([world.inbox.isBlocked(one, 'vote'), world.inbox.isBlocked(one, 'bulk')], [false, true]);

    const slow = proposal(world.solo.block({ bundles: world.bundles('slow', LOOP_LIMITS.turnMsMax) }), 2);
    for (let i = 0; i < 4; i++) world.push(2, slow);
    world.push(0, proposal(block));
    world.push(2, vote('prepare', block));
    const order = [world.turn(), world.turn()].flat().map(({ kind, sender }) => `${kind} ${sender}`);
    t.strictSame(order, ['pre-prepare 2', 'prepare 2', 'pre-prepare 0', 'pre-prepare 2']);
  },
);

t.test(
  '[SHARE-3] an answer passes the batches for which a replica has no time, but not a debt of its peer',
  async (t) => {
    const world = new World(3);
    const { solo, inbox, shares } = world;
    // A quorum has prepared a block that this replica lacks, so it asks for the block.
    const block = solo.block({ bundles: world.bundles('missing', 1) });
    for (const id of [0, 1, 2]) solo.hear(id, vote('prepare', block));
    solo.wait(T / 2);
    for (let i = 0; i < 8; i++) world.push(one, batch(world.bundles(`slow ${i}`, LOOP_LIMITS.turnMsMax)));
    world.push(one, { kind: 'block-data', block });
    world.turn();
    shares.charge(one, 'bulk', 2 * SHARE_LIMITS.creditMs);
    t.strictSame(world.turn(), []);
    world.now += 10 * SHARE_LIMITS.contentionMs;
    const kinds = [world.turn(), world.turn()].flat().map(({ kind }) => kind);
    t.strictSame(kinds, ['batch', 'block-data', 'batch'], 'after the first turn that had no time for all');
    t.equal(inbox.size, 5, 'the other batches still wait');
  },
);

t.test('[SHARE-4] decided bundles take all the time that no other source wants', async (t) => {
  const partOf = ({ self = 3, sender = 1, othersPerTurn = 0, votes = true, isDecided = true }) => {
    const world = new World(self);
    const client = new SimClient(world.solo.genesis, 'many');
    const others = new Array<SignedBundle>(othersPerTurn).fill(world.bundles('other', 1)[0]!);
    const sent: SignedBundle[] = [];
    const next = () => {
      sent.push(...Array.from({ length: 8 }, () => client.bundle([text('x')])));
      return world.frame(sender, batch(sent.slice(-8)));
    };
    const beforeTurn = () => {
      world.shares.recordOfferedBundles(asReplicaId(self), others);
      if (isDecided) world.shares.refundDecided(sent.splice(0, sent.length - 8 * world.inbox.size));
    };
    return world.flood(sender, next, { votes, beforeTurn });
  };
  const { bulk } = SHARE_LIMITS.share;
  t.ok(partOf({}) > 0.9, 'alone');
  t.ok(partOf({ isDecided: false }) <= bulk, 'bodies that are never ordered');
  t.ok(partOf({ othersPerTurn: 1 }) <= bulk, 'beside a client of this replica');
  t.ok(partOf({ self: 0, othersPerTurn: 1, votes: false }) <= bulk, 'also at the primary, and while blocks are slow');
  t.ok(partOf({ othersPerTurn: 200 }) > 0.9, 'beside others that ask for as much');
  t.ok(partOf({ sender: 0, othersPerTurn: 1 }) > 0.9, 'the primary always gets its refund');
});

t.test('[SHARE-4] a copy takes nobody’s refund, and a small body refunds only its own price', async (t) => {
  const world = new World(3);
  // With f = 2, the two payers do not raise the honest level.
  const shares = new PeerShares({ core: world.solo.core, faultyMax: 2, now: () => 0, stopwatch: () => () => 0 });
  const pay = (peer: typeof one, bundles: SignedBundle[]) => shares.chargeBatch(peer, bundles, SHARE_LIMITS.creditMs);
  const primary = asReplicaId(0);
  const owing = () => [one, primary].map((peer) => shares.isInDebt(peer, 'bulk'));
  const small = world.bundles('small', 3);
  shares.recordOwnVote();
  pay(one, small);
  pay(primary, [...small, sized(world.solo, 120_000)]);
  t.strictSame(owing(), [true, true]);
  shares.refundDecided(small);
  t.strictSame(owing(), [false, true]);
});

t.test('[SHARE-4] the owner of a batch pays for a needed relay, and the relaying peer for any other', async (t) => {
  const owing = (holders: number[]) => {
    const world = new World(3);
    const message = batch(world.bundles('relayed', 100));
    world.solo.all(...world.solo.reports(holders, { held: [batchName(1, message)] }));
    world.inbox.push({ from: two, frame: world.frame(1, message) });
    world.turn();
    return [one, two].filter((peer) => world.shares.isInDebt(peer, 'bulk'));
  };
  t.strictSame([owing([0, 2]), owing([2])], [[one], [two]]);
});

t.test('[SHARE-2] bytes that make no frame are bounded too', async (t) => {
  const calls: string[] = [];
  const noted = (name: string) => () => void (calls.includes(name) || calls.push(name));
  const ws = Object.assign(new EventEmitter(), {
    pause: noted('pause'),
    resume() {},
    close() {},
    terminate: noted('terminate'),
  });
  const socket = new Socket();
  const context = new TransportContext({ options: defaultOptions, meter, logger, now: () => 0, random: () => 0 });
  // All that is used.
  const connection = context.createConnection({ ws: ws as unknown as WebSocket, socket, traffic: 'bulk' });
  connection.markAuthenticated();
  const frame = Buffer.from([0x82, 100, ...new Uint8Array(100)]);
  for (let i = 0; i < 10_000; i++) {
    ws.emit('message', frame, true);
    socket.emit('data', frame);
  }
  t.strictSame(calls, [], 'small frames that come whole');
  for (let i = 0; i < 100; i++) for (const byte of frame) socket.emit('data', Buffer.of(byte));
  t.strictSame(calls, ['pause'], 'the same frames, byte by byte');
  connection.close(closeCode.policy, 'enough');
  for (let i = 0; i < 10_000; i++) ws.emit('message', frame, true);
  t.strictSame(calls, ['pause', 'terminate'], 'frames after the close');
});
