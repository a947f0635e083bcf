// Tests daemon/replica/replica.ts and daemon/replica/persist-then-send.ts: turns, bounds, penalties, when the core is
// called, and that no pledge is sent before it is durable. The core is a stub if its outputs matter, and real if its
// decisions do. The log is real, on a disk that the test controls. The guard and the network record their calls.
// Suite: long, every Node, mutants.

import t, { type Test } from 'tap';
import { type Bytes, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { diagnose } from '../../../daemon/inspect/why/diagnosis.ts';
import { LOOP_LIMITS } from '../../../daemon/loop/limits.ts';
import { LAZY_WRITE_MS_MAX } from '../../../daemon/loop/pending-write.ts';
import { SHARE_LIMITS, SHARE_PRICES } from '../../../daemon/loop/shares.ts';
import { CurrentReplica } from '../../../daemon/node/current-replica.ts';
import type { Logger, Meter, PeerTransport } from '../../../daemon/ports.ts';
import { Clock } from '../../../daemon/replica/clock.ts';
import { createFrameInbox } from '../../../daemon/replica/frames.ts';
import { ReplicaOutput } from '../../../daemon/replica/persist-then-send.ts';
import { Replica } from '../../../daemon/replica/replica.ts';
import { channels } from '../../../daemon/transport/options.ts';
import { GuardRefusal } from '../../../keys/errors.ts';
import type { Guard } from '../../../keys/guard/guard.ts';
import type { GuardState, PledgeBatch, ProposalPosition } from '../../../keys/guard/rules.ts';
import { type SimulationKey, simulationKey } from '../../../keys/simulation-key.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import { type VotePhase, voteSigningBytes } from '../../../protocol/base/certificate.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import {
  asEpoch,
  asHeight,
  asMillis,
  asReplicaId,
  asView,
  asWallTime,
  type Millis,
} from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { LogRecord } from '../../../protocol/chain/log-records.ts';
import type { Core, Evidence, Input, Ready } from '../../../protocol/core.ts';
import { CoreOutput } from '../../../protocol/engine/output.ts';
import type { Explanation } from '../../../protocol/explanation.ts';
import {
  decodePeerFrame,
  firstSpan,
  genesisEpoch,
  signingBytes,
  type VerifyContext,
} from '../../../protocol/verify/verify.ts';
import {
  decodeFrame,
  encodeBody,
  encodeCertificate,
  encodeFrame,
  encodePayload,
  isRefusal,
} from '../../../protocol/wire/codec.ts';
import type {
  Blocks,
  CheckpointVote,
  ReplicaMessage,
  ReplicaPledge,
  Status,
} from '../../../protocol/wire/replica-messages.ts';
import { StorageError } from '../../../storage/errors.ts';
import { type LogStore, openLogStore } from '../../../storage/log-store.ts';
import { batch } from '../../support/core/batches.ts';
import { altered, epoch, other, proposal, Solo, said, viewChange, vote } from '../../support/core/solo.ts';
import { eventually } from '../../support/eventually.ts';
import { MemoryDisk, type WriteFate } from '../../support/memory-disk.ts';

// A busy machine is slow, not wrong.
t.setTimeout(0);

/** The inputs with which the loop reports the real delays of this machine. */
const TIMING_INPUTS = ['stalled', 'imposed-work', 'lag'];

const turn = () => new Promise<void>((resolve) => setImmediate(resolve));
/** Long enough for everything that needs no disk and no timer. */
async function turns(count = 10): Promise<void> {
  for (let i = 0; i < count; i++) await turn();
}

// ---- the parts around the loop --------------------------------------------------------------------------------------

/** Formats kind, view and height, if present: `prepare 0/3`. */
function nameOf(message: ReplicaMessage): string {
  const { kind } = message;
  if (kind === 'pre-prepare') return `${kind} ${message.view}/${message.block.header.height}`;
  if (kind === 'prepare' || kind === 'commit') return `${kind} ${message.view}/${message.height}`;
  if (kind === 'view-change' || kind === 'new-view') return `${kind} ${message.view}`;
  return kind === 'checkpoint' ? `${kind} ${message.height}` : kind;
}

class TestNetwork implements PeerTransport {
  readonly sent: { readonly to: number | 'all'; readonly message: ReplicaMessage }[] = [];
  readonly punished: { readonly peer: number; readonly code: string }[] = [];
  readonly #stage: Stage;

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  send(to: number | 'all', bytes: Bytes): void {
    const frame = decodeFrame(bytes);
    const signed = isRefusal(frame) ? frame : decodePeerFrame(frame, this.#stage.verify);
    if (isRefusal(signed)) throw new Error(`it sends what nobody can read: ${signed.refused}`);
    this.sent.push({ to, message: signed.message });
    const { trace } = this.#stage;
    trace.push(`sent ${nameOf(signed.message)}`);
    // Like the transport, which batches frames until the turn ends.
    process.nextTick(() => trace.push('flushed'));
  }

  broadcast(bytes: Bytes): void {
    this.send('all', bytes);
  }

  banPeer(peer: number, code: string): void {
    this.punished.push({ peer, code });
  }

  connectedPeers() {
    return [];
  }

  async close(): Promise<void> {}

  get names(): string[] {
    return this.sent.map(({ message }) => nameOf(message));
  }
}

/** Promises and signs anything, possibly after a delay. */
class TestGuard implements Guard {
  readonly signNoOp = () => new Uint8Array(64);
  readonly batches: PledgeBatch[] = [];
  readonly floor = { sequence: 0, hash: new Uint8Array(32) };
  readonly #stage: Stage;
  /** True: a promise waits for `release`. */
  slow = false;
  readonly #held: ((failure: Error | null) => void)[] = [];
  #isWriteDue = false;
  refuses: (pledge: ReplicaPledge) => boolean = () => false;
  refusesProposals: GuardRefusal['code'] | null = null;

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  get publicKey(): Bytes {
    return this.#stage.keys[this.#stage.self]!.publicKey;
  }

  get state(): GuardState {
    throw new Error('nobody asks in these tests');
  }

  previewStateIn(): GuardState {
    throw new Error('no epoch ends in these tests');
  }

  beginEpoch(): void {
    throw new Error('no epoch ends in these tests');
  }

  release(failure: Error | null = null): void {
    for (const held of this.#held.splice(0)) held(failure);
  }

  readonly rules: Guard['rules'] = {
    endQuarantine: () => {},
    recordAllowedPledges: (batch, refused) => {
      if (batch.pledges.length === 0 && batch.lock === null) return [];
      this.batches.push(batch);
      this.#isWriteDue = true;
      return batch.pledges.filter((each) => {
        const isRefused = this.refuses(each.pledge);
        if (isRefused) refused(each, new GuardRefusal('guard-conflict', { kind: each.pledge.kind }));
        return !isRefused;
      });
    },
    tryRecordLead: () => {
      this.#stage.trace.push('lead');
      return true;
    },
    readmit: ({ lock }) => {
      this.#stage.trace.push(`readmitted with ${lock.length} bytes`);
    },
  };

  async flushToDisk(): Promise<void> {
    if (!this.#isWriteDue) return;
    this.#isWriteDue = false;
    this.#stage.trace.push('guard begins');
    const failure = this.slow ? await new Promise<Error | null>((resolve) => this.#held.push(resolve)) : null;
    if (failure !== null) throw failure;
    this.#stage.trace.push('guard done');
  }

  async recordPledges(): Promise<void> {}
  async recordLead(): Promise<void> {}
  async readmit(): Promise<void> {}

  sign(pledge: ReplicaPledge, payload: Bytes): Bytes {
    this.#stage.trace.push(`signed ${nameOf(pledge)}`);
    return this.#stage.sign(this.#stage.self, pledge, payload);
  }

  signProposal({ epoch, view, height, hash }: ProposalPosition): Bytes {
    if (this.refusesProposals !== null) throw new GuardRefusal(this.refusesProposals, { view, height });
    const position = { phase: 'prepare', epoch, view, height, hash } as const;
    return this.#stage.keys[this.#stage.self]!.sign(voteSigningBytes(this.#stage.solo.genesis.chainId, position));
  }

  signStatement(): Bytes {
    return new Uint8Array(64);
  }

  signDecided(): Bytes {
    return new Uint8Array(64);
  }

  async abstain(): Promise<void> {}

  async resetFloor(): Promise<void> {}
  async close(): Promise<void> {}
}

/** A core that the test scripts. */

class TestCore implements Core {
  readonly noOpHeight = null;
  readonly chainTime = 0;
  readonly quorumAheadMs = null;
  readonly grants = () => [];
  readonly steps: { readonly inputs: readonly Input[]; readonly now: Millis }[] = [];
  answer: (inputs: readonly Input[], now: Millis) => Partial<Ready> = () => ({});
  isWorthVerifying: Core['isWorthVerifying'] = () => true;
  needsStepNow?: NonNullable<Core['needsStepNow']>;
  unreportedEvidence: Core['unreportedEvidence'] = [];
  successor: Core['successor'] = null;

  step(inputs: readonly Input[], now: Millis): Ready {
    this.steps.push({ inputs, now });
    return outOf({ wakeAt: asMillis(now + 60_000), ...this.answer(inputs, now) });
  }

  findInMempool(): undefined {
    return undefined;
  }

  explain(): Explanation {
    return { inFlight: 0 } as Explanation; // the loop looks at nothing else
  }

  explainHeight(): never {
    throw new Error('not asked for');
  }

  uplinkLoad(): ReturnType<Core['uplinkLoad']> {
    return {
      isFull: false,
      wasFull: false,
      waitingBytes: 0,
      bytesPerSecond: 1 << 30,
      bundleBytes: 1 << 18,
      lagMs: 0,
    };
  }
  explainMempool = () => ({ oldestMs: null, oldest: null, controls: [] });

  inheritFrom(): never {
    throw new Error('not asked for');
  }

  explainBundle(): never {
    throw new Error('not asked for');
  }

  encodeKeyframe(): never {
    throw new Error('not asked for');
  }

  /** Senders of the received messages, per step. Omits the loop's own reports (STALL-1, STALL-3, LINK-4). */
  get heard(): (number | string)[][] {
    return this.steps.map(({ inputs }) =>
      inputs
        .filter(({ type }) => !TIMING_INPUTS.includes(type) && type !== 'wall')
        .map((input) => (input.type === 'message' ? Number(input.signed.sender) : input.type)),
    );
  }
}

function outOf(ready: Partial<Ready>): Ready {
  return { ...new CoreOutput().toReady(asMillis(0)), ...ready };
}

const pledged = (...pledges: ReplicaPledge[]): Pick<Ready, 'pledges'> => ({
  pledges: pledges.map((pledge) => ({ pledge, broadcast: true })),
});

class Stage {
  readonly self = 3;
  readonly solo: Solo;
  readonly keys: readonly SimulationKey[];
  /** The events, in order. */
  readonly trace: string[] = [];
  readonly evidence: Evidence[] = [];
  readonly network: TestNetwork;
  readonly guard: TestGuard;
  readonly counts = new Map<string, number>();
  readonly verify: VerifyContext;
  /** Signatures that were checked. */
  checked = 0;
  log!: LogStore;
  /** True: a write waits for `finish`. */
  slowDisk = false;
  readonly #writes: ((fate: WriteFate) => void)[] = [];
  readonly #meter: Meter = {
    count: (name, _labels, by = 1) => this.counts.set(name, (this.counts.get(name) ?? 0) + by),
    gauge: () => undefined,
    observe: () => undefined,
  };
  readonly #logger: Logger = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };

  static async open(test: { teardown(end: () => unknown): void }, n = 4, parameters = {}): Promise<Stage> {
    const stage = new Stage(n, parameters);
    const onWrite = () =>
      stage.slowDisk ? new Promise<WriteFate>((resolve) => stage.#writes.push(resolve)) : ('durable' as const);
    const { log } = await openLogStore(new MemoryDisk({ onWrite }).open(), {
      sha256: native.sha256,
      chainId: stage.solo.genesis.chainId,
      floor: null,
      retainBlocks: 'all',
    });
    const write = log.write.bind(log);
    log.write = async (records) => {
      stage.trace.push('log begins');
      const position = await write(records);
      stage.trace.push('log done');
      return position;
    };
    stage.log = log;
    test.teardown(() => {
      stage.finish();
      stage.guard.release();
    });
    return stage;
  }

  private constructor(n: number, settings: object) {
    this.solo = new Solo({ n, self: this.self, parameters: settings });
    this.keys = settingOf(n).keys;
    this.network = new TestNetwork(this);
    this.guard = new TestGuard(this);
    const { chainId } = this.solo.genesis;
    const { members, parameters } = this.solo.genesis.initial;
    const verify = (...of: Parameters<typeof native.verify>) => {
      this.checked += 1;
      return native.verify(...of);
    };
    const { quorum } = byzantineQuorums(n);
    const document = genesisEpoch(native.sha256, this.solo.genesis);
    const signers = { crypto: { ...native, verify }, chainId, epoch, span: firstSpan, members, quorum };
    this.verify = { ...signers, parameters, document };
  }

  /** The disk has a write to finish. */
  get writing(): boolean {
    return this.#writes.length > 0;
  }

  /** Completes the pending writes, with the outcome that is set for the disk. */
  finish(fate: WriteFate = 'durable'): void {
    for (const write of this.#writes.splice(0)) write(fate);
  }

  sign(by: number, message: ReplicaMessage, payload = encodePayload(message)): Bytes {
    return this.keys[by]!.sign(signingBytes(this.solo.genesis.chainId, message, payload));
  }

  /** The frame of a message as `sender` signs it. */
  frame(sender: number, message: ReplicaMessage, { spoilt = false } = {}): Bytes {
    const payload = encodePayload(message);
    const signature = spoilt ? new Uint8Array(64).fill(9) : this.sign(sender, message, payload);
    return encodeFrame({ kind: message.kind, payload, sender: this.keys[sender]!.publicKey, signature });
  }

  replica(test: { teardown(end: () => unknown): void }, core: Core, clock = new Clock()) {
    const { genesis } = this.solo;
    const replica = new Replica({
      core,
      genesis,
      self: asReplicaId(this.self),
      crypto: native,
      verify: this.verify,
      log: this.log,
      guard: this.guard,
      clock,
      meter: this.#meter,
      logger: this.#logger,
      head: { height: asHeight(0), hash: other(9), certificate: null },
      evidence: { storeEvidence: (piece) => this.evidence.push(piece), storeNewViews: () => {} },
      recorder: null,
    });
    test.teardown(() => replica.stop());
    replica.start(this.network);
    return replica;
  }

  speaker(test: { teardown(end: () => unknown): void }) {
    const back: Input[] = [];
    const speaker = new ReplicaOutput({
      imposedWorkMs: () => 0,
      document: this.verify.document,
      self: asReplicaId(this.self),
      log: this.log,
      guard: this.guard,
      meter: this.#meter,
      logger: this.#logger,
      returnToCore: (inputs) => back.push(...inputs),
      onWriteFailed: (error) => {
        throw error;
      },
    });
    speaker.start(this.network);
    test.teardown(() => speaker.stop());
    return { speaker, back, say: (ready: Partial<Ready>) => speaker.persistThenSend(outOf(ready)) };
  }
}

const status = (view = 0): Status => ({
  kind: 'status',
  epoch,
  view: asView(view),
  active: true,
  height: asHeight(0),
  hash: other(1),
  stable: asHeight(0),
  lowest: asHeight(1),
  time: asWallTime(0),
  voting: true,
  diskLow: false,
  suspects: false,
});

const stored = ({ header, headerBytes, hash, bundles }: Block): LogRecord => ({
  type: 'block',
  height: header.height,
  hash,
  bytes: { header: headerBytes, body: encodeBody(bundles) },
});

t.test('REC-4: the end of a quarantine is durable before the core is told', async (t) => {
  const stage = await Stage.open(t);
  const { back, say } = stage.speaker(t);
  const prepared = stage.solo.certificate('prepare', stage.solo.block());
  say({ readmit: { view: asView(9), height: asHeight(7), prepared } });
  t.strictSame(back, []);
  await eventually('the answer has arrived', () => back.length > 0);
  t.strictSame(back, [{ type: 'readmitted', view: 9, height: 7 }]);
  t.strictSame(stage.trace, [`readmitted with ${encodeCertificate(prepared).length} bytes`]);
});

// ---- input ----------------------------------------------------------------------------------------------------------

t.test('no peer exceeds its share of the queue, and drops are counted (A14)', async (t) => {
  const stage = await Stage.open(t);
  const core = new TestCore();
  const looked = new Map<number, number>();
  core.isWorthVerifying = (_, sender) => {
    looked.set(sender, (looked.get(sender) ?? 0) + 1);
    return false;
  };
  const replica = stage.replica(t, core);
  const { framesPerPeerMax } = LOOP_LIMITS;
  const flood = stage.frame(1, status());
  const honest = stage.frame(2, status());
  const dropped = () => stage.counts.get('synod_queue_dropped_total') ?? 0;
  for (let round = 1; round <= 2; round++) {
    for (let i = 0; i < framesPerPeerMax + 7; i++) replica.onFrame(asReplicaId(1), flood);
    for (let i = 0; i < 5; i++) replica.onFrame(asReplicaId(2), honest);
    t.equal(replica.queueDepths().frames, framesPerPeerMax + 5);
    t.equal(replica.queueDepths().frameBytes, framesPerPeerMax * flood.length + 5 * honest.length);
    t.equal(dropped(), 7 * round, 'counted');
    t.notOk(replica.overloaded(asReplicaId(1), 'bulk'));
    await eventually('the queue of frames is empty', () => replica.queueDepths().frames === 0);
    t.strictSame(
      [looked.get(1), looked.get(2)],
      [framesPerPeerMax * round, 5 * round],
      'the share is free again when it was taken',
    );
    t.equal(replica.queueDepths().frameBytes, 0);
  }
  const request = stage.frame(1, { kind: 'fetch-checkpoint' });
  for (let i = 0; i < framesPerPeerMax / 2; i++) replica.onFrame(asReplicaId(1), request);
  const paused = [1, 2].flatMap((id) =>
    channels.filter((channel) => replica.overloaded(asReplicaId(id), channel)).map((channel) => `${id} ${channel}`),
  );
  t.strictSame(paused, ['1 bulk'], 'a bulk channel is read no further when half of its own queue is taken');
});

t.test('a turn takes no further frame when its time is up, and the next one takes the rest (A32)', async (t) => {
  const stage = await Stage.open(t);
  const core = new TestCore();
  core.isWorthVerifying = () => {
    // A frame that takes more than a whole turn.
    const end = performance.now() + LOOP_LIMITS.turnMsMax + 5;
    while (performance.now() < end);
    return true;
  };
  const replica = stage.replica(t, core);
  await turns();
  core.steps.length = 0;
  const order = [1, 2, 0, 1, 2];
  for (const id of order) replica.onFrame(asReplicaId(id), stage.frame(id, status()));
  const between: number[] = [];
  const watch = setInterval(() => between.push(core.steps.length), 1);
  t.teardown(() => clearInterval(watch));
  await eventually('the core has heard all messages', () => core.heard.flat().length === order.length);
  t.strictSame(
    core.heard,
    order.map((id) => [id]),
    'one a turn, each in its place',
  );
  t.ok(new Set(between).size > 2, 'and timers had their turn in between');
  t.equal(stage.counts.get('synod_queue_dropped_total'), undefined, 'nothing was dropped');
});

/** A replica that has started, and waits. */
async function staged(t: Test) {
  const stage = await Stage.open(t);
  const core = new TestCore();
  const replica = stage.replica(t, core);
  await turns();
  core.steps.length = 0;
  return { stage, core, replica };
}

t.test('only the peer that breaks a rule is punished, with the code of that rule (GEN-1)', async (t) => {
  const { stage, core, replica } = await staged(t);
  const commit = vote('commit', stage.solo.block());
  const stranger = encodeFrame({
    kind: 'status',
    payload: encodePayload(status()),
    sender: new Uint8Array(32).fill(4),
    signature: new Uint8Array(64),
  });
  const honest: readonly (readonly [number, Bytes])[] = [
    [1, stage.frame(1, status())],
    [1, stage.frame(2, commit)],
    [2, stage.frame(2, commit)],
    [0, stage.frame(2, viewChange(1))],
  ];
  const faulty: readonly (readonly [number, Bytes, string])[] = [
    [1, Uint8Array.of(1, 2, 3), 'frame-malformed'],
    [2, stranger, 'sender-unknown'],
    [0, stage.frame(0, status(), { spoilt: true }), 'signature-invalid'],
    [1, stage.frame(2, commit, { spoilt: true }), 'signature-invalid'],
    [1, stage.frame(2, status()), 'not-the-sender'],
    [2, stage.frame(0, proposal(stage.solo.block())), 'not-the-sender'],
  ];
  for (const [from, bytes] of honest) replica.onFrame(asReplicaId(from), bytes);
  await eventually('the core has heard the honest messages', () => core.heard.flat().length === honest.length);
  t.strictSame(core.heard.flat(), [1, 2, 2, 2], 'pledges prove themselves, whoever brings them');
  t.strictSame(stage.network.punished, []);
  for (const [i, [from, bytes, code]] of faulty.entries()) {
    replica.onFrame(asReplicaId(from), bytes);
    await eventually(`the sender is punished for ${code}`, () => stage.network.punished.length > i);
    t.strictSame(stage.network.punished[i], { peer: from, code }, 'whoever brought it');
  }
  t.equal(core.heard.flat().length, honest.length, 'the core hears of none of them');
  t.equal(stage.counts.get('synod_refusals_total'), faulty.length);

  core.answer = () => ({ refusals: [{ from: asReplicaId(2), kind: 'commit', code: 'equivocation' }] });
  replica.onFrame(asReplicaId(1), stage.frame(2, commit));
  await eventually(
    'the sender of a message that the core refuses is punished',
    () => stage.network.punished.length > faulty.length,
  );
  t.strictSame(stage.network.punished.at(-1), { peer: 2, code: 'equivocation' }, 'its signer, not its carrier');

  // A late message is not an offence, and is not worth checking.
  core.answer = () => ({});
  core.isWorthVerifying = () => false;
  const { checked } = stage;
  for (const [from, bytes] of honest) replica.onFrame(asReplicaId(from), bytes);
  await eventually('the queue of frames is empty', () => replica.queueDepths().frames === 0);
  await turns();
  t.equal(stage.network.punished.length, faulty.length + 1);
  t.equal(stage.checked, checked);
});

t.test('[EPO-13] [EPO-22] messages of another epoch are skipped, and kept for the next one', async (t) => {
  const { stage, core, replica } = await staged(t);
  const of = (number: number) => ({ ...vote('commit', stage.solo.block()), epoch: asEpoch(number) });
  const stranger = new Uint8Array(32).fill(4);
  const carried = (number: number) =>
    encodeFrame({
      kind: 'view-change',
      payload: encodePayload({ ...viewChange(1), epoch: asEpoch(number) }),
      sender: stranger,
      signature: new Uint8Array(64),
    });
  const early = [stage.frame(1, of(1)), carried(1), stage.frame(2, of(1))];
  const others = [stage.frame(1, of(2)), carried(2)];
  for (const bytes of [...early.slice(0, 2), ...others]) replica.onFrame(asReplicaId(1), bytes);
  replica.onFrame(asReplicaId(2), early[2]!);
  await eventually('the queue of frames is empty', () => replica.queueDepths().frames === 0);
  await turns();
  t.strictSame(stage.network.punished, [], 'nobody is blamed');
  t.strictSame(core.heard.flat(), []);
  // [PBFT-B-3] Answers to a replica's requests from an epoch that the others have left.
  const later = altered(stage.solo.block(), { epoch: asEpoch(1) });
  const certificate = { ...stage.solo.certificate('commit', later), epoch: asEpoch(1) };
  const { height, logRoot } = later.header;
  const position = {
    epoch: asEpoch(1),
    height,
    hash: later.hash,
    logRoot,
    memberSetHash: other(1),
    stateDigest: other(2),
  };
  const answers: readonly ReplicaMessage[] = [
    { kind: 'blocks', blocks: [{ block: later, certificate }], tail: null },
    { kind: 'block-data', block: later },
    {
      kind: 'checkpoint-proof',
      checkpoint: { ...position, signatures: certificate.signatures },
      headerBytes: later.headerBytes,
    },
  ];
  for (const answer of answers) replica.onFrame(asReplicaId(1), stage.frame(1, answer));
  await eventually('the queue of frames is empty', () => replica.queueDepths().frames === 0);
  t.strictSame([stage.network.punished, core.heard.flat()], [[], []]);
  replica.onFrame(asReplicaId(1), carried(0));
  await eventually('a stranger to this epoch is punished', () => stage.network.punished.length === 1);
  // A block exceeds these limits, and a batch does not.
  const block = stage.solo.block();
  const { parameters } = stage.verify;
  Object.assign(stage.verify, { parameters: { ...parameters, blockBundlesMax: 0 } });
  replica.onFrame(asReplicaId(2), stage.frame(2, batch(block.bundles)));
  replica.onFrame(asReplicaId(0), stage.frame(0, proposal(block)));
  await eventually('the block is refused, and the bundles are not', () => stage.network.punished.length === 2);
  t.match(stage.network.punished[1], { peer: 0 });
  for (let i = 0; i < LOOP_LIMITS.earlyFramesPerPeerMax; i++) replica.onFrame(asReplicaId(2), early[2]!);
  await eventually('the queue of frames is empty', () => replica.queueDepths().frames === 0);
  const { frames } = replica.stopAndTakeInputs();
  t.strictSame(
    frames.filter(({ from }) => from === 1).map(({ frame }) => frame),
    early.slice(0, 2),
  );
  t.equal(frames.filter(({ from }) => from === 2).length, LOOP_LIMITS.earlyFramesPerPeerMax, 'one share, and not more');
});

t.test('[EPO-23] any frame under the key of a later epoch is kept for that epoch, and nobody is blamed', async (t) => {
  const { stage, core, replica } = await staged(t);
  const next = simulationKey('the next one of replica 1');
  const under = (message: ReplicaMessage, sender = next): Bytes => {
    const payload = encodePayload(message);
    const signature = sender.sign(signingBytes(stage.solo.genesis.chainId, message, payload));
    return encodeFrame({ kind: message.kind, payload, sender: sender.publicKey, signature });
  };
  const block = stage.solo.block();
  const { height } = block.header;
  // Frames with an epoch, frames without one, and data that is not a peer frame.
  const said = [
    under({ ...vote('commit', block), epoch: asEpoch(1) }),
    under({ ...status(), epoch: asEpoch(1) }),
    under(batch(block.bundles)),
    under({ kind: 'fetch-blocks', from: height, to: height }),
    under({ kind: 'fetch-checkpoint' }),
    under({ ...vote('commit', block), epoch: asEpoch(7) }),
    new Uint8Array(50),
  ];
  const one = asReplicaId(1);
  for (const bytes of said) replica.onFrame(one, bytes, next.publicKey);
  await eventually('the queue of frames is empty', () => replica.queueDepths().frames === 0);
  // An answer to a request from this replica's own epoch.
  replica.onFrame(one, under({ kind: 'block-data', block }), next.publicKey);
  await eventually('the answer has arrived', () => core.heard.flat().length > 0);
  t.strictSame(core.heard.flat(), [1], 'and nothing else');
  t.strictSame(stage.network.sent, []);
  t.strictSame(stage.network.punished, []);
  // Unread frames that were sent under the previous key belong to this epoch.
  replica.onFrame(one, stage.frame(1, vote('commit', block)));
  const waits = under({ kind: 'fetch-checkpoint' });
  replica.onFrame(one, waits, next.publicKey);
  const { frames } = replica.stopAndTakeInputs();
  t.strictSame(
    frames.map(({ from, key }) => [from, key]),
    [...said.map(() => [1, next.publicKey]), [1, undefined], [1, next.publicKey]],
  );

  // Answers are checked as usual, and the peer still has only one share.
  const other = await Stage.open(t);
  const second = other.replica(t, new TestCore());
  second.onFrame(one, under({ kind: 'block-data', block }, simulationKey('nobody')), next.publicKey);
  await eventually('a stranger’s answer is refused', () => other.network.punished.length === 1);
  const { earlyFramesPerPeerMax } = LOOP_LIMITS;
  for (let i = 0; i < earlyFramesPerPeerMax + 5; i++) second.onFrame(one, said[2]!, next.publicKey);
  await eventually('the queue of frames is empty', () => second.queueDepths().frames === 0);
  t.equal(second.stopAndTakeInputs().frames.length, earlyFramesPerPeerMax);
});

for (const when of ['in epoch 0', 'where headers name a document'] as const)
  t.test(
    `[EPO-23] an answer under the next key may hold the vote that its sender cast under the present one, ${when}`,
    async (t) => {
      const { stage, core, replica } = await staged(t);
      const { chainId } = stage.solo.genesis;
      const one = asReplicaId(1);
      const next = simulationKey('the next one of replica 1');
      const block = stage.solo.block();
      const { hash, header } = block;
      if (when !== 'in epoch 0') Object.assign(stage.verify, { memberSetHash: header.memberSetHash });
      const position = { phase: 'commit', epoch, view: asView(0), height: header.height, hash } as const;
      const voteBy = (id: number, key = stage.keys[id]!) => ({
        replica: asReplicaId(id),
        signature: key.sign(voteSigningBytes(chainId, position)),
      });
      const answer = (...signatures: ReturnType<typeof voteBy>[]): Bytes => {
        const message: Blocks = {
          kind: 'blocks',
          blocks: [{ block, certificate: { ...position, signatures } }],
          tail: null,
        };
        const payload = encodePayload(message);
        const signature = next.sign(signingBytes(chainId, message, payload));
        return encodeFrame({ kind: 'blocks', payload, sender: next.publicKey, signature });
      };
      const refused = () => stage.network.punished.length;
      const taken = () => core.heard.flat().length;

      replica.onFrame(one, answer(voteBy(0), voteBy(1), voteBy(2)), next.publicKey);
      replica.onFrame(one, answer(voteBy(0), voteBy(2), voteBy(3)), next.publicKey);
      await eventually('both are read', () => taken() + refused() === 2);
      t.strictSame(stage.network.punished, [], 'nobody is blamed');
      t.strictSame(core.heard.flat(), [1, 1]);

      // A vote of this epoch uses this epoch's key, no matter which peer delivers it.
      const spoilt = { ...voteBy(2), signature: new Uint8Array(64).fill(9) };
      for (const [what, bad] of [
        ['a wrong vote of another', answer(voteBy(0), voteBy(1), spoilt)],
        ['its own vote under the next key', answer(voteBy(0), voteBy(1, next), voteBy(2))],
      ] as const) {
        const heard = taken();
        const before = refused();
        replica.onFrame(one, bad, next.publicKey);
        await eventually(what, () => taken() + refused() > heard + before);
        t.strictSame([taken(), refused()], [heard, before + 1], what);
      }
    },
  );

t.test('[EPO-22] [EPO-23] at the switch, frames are assigned to the member that holds their key', async (t) => {
  const stage = await Stage.open(t);
  const before = stage.replica(t, new TestCore());
  const succession = new CurrentReplica(before);
  const newOfOne = simulationKey('1 in the next epoch');
  const newOfTwo = simulationKey('2 in the next epoch');
  const { document } = before;
  // 0 leaves, 1 changes its key, 2 and 3 stay. 2 has also announced a new key.
  const members = document.members.slice(1).map((member, position) => ({
    ...member,
    id: asReplicaId(position),
    ...(member.id === 1 ? { publicKey: newOfOne.publicKey } : {}),
  }));
  const after = (await Stage.open(t)).replica(t, new TestCore());
  Object.defineProperty(after, 'document', { value: { ...document, members } });
  const heard: (readonly [number, number])[] = [];
  Object.defineProperty(after, 'onFrame', { value: (from: number, bytes: Bytes) => heard.push([from, bytes[0]!]) });
  const say = (from: number, what: number, key?: Bytes) =>
    succession.onFrame(asReplicaId(from), Uint8Array.of(what), key);
  say(0, 1);
  say(1, 2);
  say(1, 3, newOfOne.publicKey);
  say(2, 4);
  say(2, 5, newOfTwo.publicKey);
  // By then the key belongs to a different member, so this peer is a thief.
  say(2, 6, newOfOne.publicKey);
  say(2, 7, stage.keys[2]!.publicKey);
  succession.switchTo(after, stage.network, []);
  t.strictSame(heard, [
    [0, 3],
    [1, 4],
    [1, 7],
  ]);
});

t.test('one turn checks no more votes than a quorum needs (PBFT-P-2)', async (t) => {
  const n = 7;
  const { quorum } = byzantineQuorums(n);
  const stage = await Stage.open(t, n);
  const replica = stage.replica(t, stage.solo.core as unknown as Core) /* it receives only its own kinds */;
  await turns();
  // On a busy machine a turn would end early, and the next one would take the frames in another order.
  t.intercept(LOOP_LIMITS, 'turnMsMax', { value: Number.POSITIVE_INFINITY as never });
  const [first, second, third, fourth] = [1, 2, 3, 4].map(() => stage.solo.block());
  const peers = [0, 1, 2, 4, 5, 6];
  const checks = async (frames: readonly (readonly [number, Bytes])[]): Promise<number> => {
    const before = stage.checked;
    for (const [from, bytes] of frames) replica.onFrame(asReplicaId(from), bytes);
    await eventually('the queue of frames is empty', () => replica.queueDepths().frames === 0);
    await turns();
    return stage.checked - before;
  };
  const votes = (block: Block, ids: readonly number[], spoilt: readonly number[] = []) =>
    ids.map((id) => [id, stage.frame(id, vote('prepare', block), { spoilt: spoilt.includes(id) })] as const);
  t.equal(await checks(votes(first!, peers)), peers.length, 'all of them at a position whose votes are counted');
  t.equal(await checks(votes(second!, peers, [1])), quorum + 1, 'one that is none does not count');
  t.strictSame(stage.network.punished, [{ peer: 1, code: 'signature-invalid' }]);
  t.equal(await checks(votes(third!, peers.slice(0, 3))), 3);
  t.equal(await checks(votes(third!, peers.slice(3))), quorum - 3, 'with those of the turns before');
  const twice = [...votes(fourth!, [0]), ...votes(fourth!, [0]), ...votes(fourth!, peers.slice(1))];
  t.equal(await checks(twice), quorum + 1, 'said twice it counts once');

  // The limit is per turn: the core itself tracks earlier votes.
  const own = await Stage.open(t);
  const core = new TestCore();
  const told: number[] = [];
  core.isWorthVerifying = (_message, _sender, others) => {
    told.push(others?.size ?? -1);
    return true;
  };
  const fresh = own.replica(t, core);
  for (const ids of [[0, 1], [2]]) {
    for (const id of ids) fresh.onFrame(asReplicaId(id), own.frame(id, vote('commit', first!)));
    await eventually('the queue of frames is empty', () => fresh.queueDepths().frames === 0);
    await turns();
  }
  t.strictSame(told, [0, 1, 0]);
});

t.test('[LOOP-2] no needed vote is dropped unread, in whichever order a liar sends its two votes', async (t) => {
  const n = 7;
  const stage = await Stage.open(t, n);
  const { solo } = stage;
  const block = solo.block();
  const rival = altered(block, { time: asWallTime(solo.now + 1) });
  const meter: Meter = { count: () => {}, gauge: () => {}, observe: () => {} };
  const verdicts = new Map<string, boolean>();
  const verify: typeof native.verify = (key, message, signature) => {
    const name = [key, message, signature].map(toHex).join();
    const verdict = verdicts.get(name) ?? native.verify(key, message, signature);
    verdicts.set(name, verdict);
    return verdict;
  };
  const context = { ...stage.verify, crypto: { ...native, verify } };
  type Frames = readonly (readonly [number, Bytes])[];
  /**
   * True if there is a quorum once all but the liar have voted, or if the view ended because its primary was caught.
   */
  const completes = (phase: VotePhase, ...turns: readonly Frames[]): boolean => {
    const { core } = new Solo({ n }).connect();
    const parts = { core: core as unknown as Core, verify: context, meter }; // the core receives only its own kinds
    const inbox = createFrameInbox({ ...parts, now: () => performance.now(), onRefused() {} });
    for (const frames of turns) {
      for (const [from, bytes] of frames) inbox.push({ from: asReplicaId(from), frame: bytes });
      while (inbox.size > 0) {
        const inputs: Input[] = [];
        inbox.drainInto(inputs);
        core.step(inputs as Parameters<typeof core.step>[0], asMillis(solo.now)); // as above
      }
    }
    if (core.explain().phase === 'view-change') return true;
    const votes = core.explainHeight(block.header.height).candidates.find(({ hash }) => equalBytes(hash, block.hash));
    return (votes?.[`${phase}s`].length ?? 0) >= solo.quorum;
  };
  for (const phase of ['prepare', 'commit'] as const) {
    const same = vote(phase, block);
    const different = vote(phase, rival);
    const lies = (liar: number): Record<string, Frames> => ({
      both: [different, same].map((message) => [liar, stage.frame(liar, message)]),
      'both, one of them twice': [different, same, same].map((message) => [liar, stage.frame(liar, message)]),
      'one of them through another replica': [
        [liar, stage.frame(liar, different)],
        [2, stage.frame(liar, same)],
      ],
      'one of them also without a signature': [
        [liar, stage.frame(liar, same, { spoilt: true })],
        [liar, stage.frame(liar, different)],
        [liar, stage.frame(liar, same)],
      ],
      'one of them as a proposal': [
        [liar, stage.frame(liar, proposal(rival))],
        [liar, stage.frame(liar, same)],
      ],
      'a proposal that names another proposer': [
        [liar, stage.frame(liar, proposal(altered(block, { proposer: asReplicaId(2) })))],
        [liar, stage.frame(liar, same)],
      ],
      'what this replica has said itself': [[liar, stage.frame(3, same)]],
    });
    for (const [name, said] of [...Object.entries(lies(1)), ...Object.entries(lies(0)).slice(-3)]) {
      const liar = said[0]![0]; // none is empty
      const honest = solo.others.filter((id) => id !== liar).map((id) => [id, stage.frame(id, same)] as const);
      const lost = among(honest, said).filter((frames) => {
        const inTwoTurns = said.length < 3 && !completes(phase, frames.slice(0, 3), frames.slice(3));
        return inTwoTurns || !completes(phase, frames);
      });
      t.equal(lost.length, 0, `${phase}, liar ${liar}: ${name}`);
    }
  }
});

/** Every way to put `more` into a list, in every order. */
const among = <Item>(items: readonly Item[], more: readonly Item[]): (readonly Item[])[] =>
  more.reduce<(readonly Item[])[]>(
    (lists, item) =>
      lists.flatMap((list) => Array.from({ length: list.length + 1 }, (_, at) => list.toSpliced(at, 0, item))),
    [items],
  );

t.test('[LOOP-1] votes that complete no quorum wait unchecked until something else causes a turn', async (t) => {
  const stage = await Stage.open(t);
  const core = new TestCore();
  core.needsStepNow = ({ kind }, _sender, others) => kind !== 'prepare' || others.size >= 2;
  const replica = stage.replica(t, core);
  await turns();
  core.steps.length = 0;
  const [one, two, three] = [1, 2, 3].map(() => stage.solo.block()) as [Block, Block, Block];
  const hear = async (id: number, block: Block, { spoilt = false } = {}) => {
    replica.onFrame(asReplicaId(id), stage.frame(id, vote('prepare', block), { spoilt }));
    await turns();
  };
  await hear(0, one);
  await hear(0, one);
  await hear(1, two);
  t.strictSame([core.heard, stage.checked, replica.queueDepths().frames], [[], 0, 3], 'not yet, and of another block');
  await hear(1, one);
  t.strictSame([core.heard, replica.queueDepths().frames], [[[0, 0, 1, 1]], 0], 'all that waited, as it came');

  await hear(2, two);
  replica.onFrame(asReplicaId(1), stage.frame(1, status()));
  await turns();
  t.strictSame(core.heard.slice(1), [[2, 1]], 'with whatever comes');

  // This replica's own vote counts too.
  core.answer = () => pledged(vote('prepare', three));
  replica.onConnected(asReplicaId(1));
  await eventually('the replica signs its own prepare', () => stage.trace.includes('signed prepare 0/3'));
  core.answer = () => ({});
  await turns();
  t.strictSame([core.heard.slice(2), replica.queueDepths().inputs], [[['connected']], 1]);
  await hear(0, three);
  t.strictSame(core.heard.slice(3), [['own', 0]]);

  // An unwanted frame causes no turn. An unreadable or unsigned frame causes one as soon as it is examined.
  const { checked } = stage;
  core.isWorthVerifying = () => false;
  await hear(1, three);
  t.strictSame([core.steps.length, replica.queueDepths().frames, stage.checked], [4, 0, checked]);
  core.isWorthVerifying = () => true;
  replica.onFrame(
    asReplicaId(2),
    encodeFrame({ ...frameOf(stage.frame(2, vote('prepare', one))), payload: Uint8Array.of(1) }),
  );
  await hear(1, three, { spoilt: true });
  await hear(0, three);
  t.strictSame(stage.network.punished, [
    { peer: 2, code: 'payload-malformed' },
    { peer: 1, code: 'signature-invalid' },
  ]);
});

function frameOf(bytes: Bytes) {
  const frame = decodeFrame(bytes);
  if (isRefusal(frame)) throw new Error(frame.refused);
  return frame;
}

t.test("[LIVE-1] the log answers a core's request to itself, and a failed read ends nothing", async (t) => {
  const stage = await Stage.open(t);
  const core = new TestCore();
  const { header, headerBytes, hash, bundles } = stage.solo.block();
  let reads = 0;
  stage.log.readBlock = async () => {
    if (++reads === 1) throw new StorageError('storage-damaged', {});
    return { header: headerBytes, body: encodeBody(bundles) };
  };
  const message = { kind: 'fetch-block', height: header.height, hash } as const;
  const send = [stage.self, stage.self, 1].map((to) => ({ to: asReplicaId(to), message }));
  core.answer = () => ({ send: send.splice(0) });
  stage.replica(t, core);
  await eventually('the answer has arrived', () => core.heard.flat().includes(stage.self));
  t.match(
    core.steps.flatMap(({ inputs }) => inputs.filter(({ type }) => type === 'message')),
    [{ signed: { kind: 'block-data', message: { block: { hash } } } }],
  );
  t.same(
    stage.network.sent.map(({ to }) => to),
    [1],
  );
});

t.test('[BUDGET-3] the log is read for one request of each peer at a time (PBFT-CU-1)', async (t) => {
  const stage = await Stage.open(t);
  const replica = stage.replica(t, stage.solo.connect().core, new Clock({ wall: () => stage.solo.now }));
  const block = stage.solo.block();
  const { header, headerBytes, hash, bundles } = block;
  let reads = 0;
  let open: () => void = () => undefined;
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  stage.log.readBlock = async () => {
    reads += 1;
    await opened;
    return { header: headerBytes, body: encodeBody(bundles) };
  };
  const ask = async (from: number, count: number) => {
    const bytes = stage.frame(from, { kind: 'fetch-block', height: header.height, hash });
    for (let i = 0; i < count; i++) replica.onFrame(asReplicaId(from), bytes);
    await eventually('the queue of frames is empty', () => replica.queueDepths().frames === 0);
    await turns();
  };
  const answers = () => stage.network.names.filter((name) => name === 'block-data').length;
  await ask(1, 1);
  await ask(1, 10);
  t.equal(reads, 1);
  await ask(2, 1);
  t.equal(reads, 2);
  open();
  await eventually('the waiting request is answered too', () => answers() === 3);
  await turns();
  t.equal(reads, 3, 'its copies are not');
  t.strictSame(stage.network.punished, []);
});

t.test('[SHARE-1] a peer pays for the blocks that it fetches, and for each new connection', async (t) => {
  // On such an uplink the budget of answers does not bind first.
  const stage = await Stage.open(t, 4, { uplinkMbit: 100_000 });
  // Work takes no time, so only prices count, and no debt is paid.
  let now = 0;
  performance.now = () => now;
  t.teardown(() => Reflect.deleteProperty(performance, 'now'));
  const replica = stage.replica(t, stage.solo.connect().core, new Clock({ wall: () => stage.solo.now }));
  const block = stage.solo.block({ bundles: [stage.solo.client.bundle([new Uint8Array(60_000)])] });
  replica.onFrame(asReplicaId(0), stage.frame(0, proposal(block)));
  await eventually('the replica votes', () => stage.network.names.includes('prepare 0/1'));
  const request = stage.frame(1, { kind: 'fetch-block', height: block.header.height, hash: block.hash });
  const answers = () => stage.network.names.filter((name) => name === 'block-data').length;
  const most = SHARE_LIMITS.creditMs / (SHARE_PRICES.byteOut * 60_000);
  for (let asked = 1; asked < most && !replica.overloaded(asReplicaId(1), 'bulk'); asked++) {
    replica.onFrame(asReplicaId(1), request);
    await eventually('the answer has arrived', () => answers() === asked);
  }
  t.ok(replica.overloaded(asReplicaId(1), 'bulk') && answers() > most / 2, `after ${answers()} answers`);
  t.notOk(replica.overloaded(asReplicaId(1), 'vote'));
  for (let ms = 0; ms < 2 * SHARE_LIMITS.creditMs; ms += SHARE_PRICES.connection) replica.onConnected(asReplicaId(2));
  t.ok(replica.overloaded(asReplicaId(2), 'vote'));

  for (now = 900; now <= 1_100; now += 200) {
    stage.solo.now += 200;
    const next = stage.solo.block();
    replica.onFrame(asReplicaId(0), stage.frame(0, proposal(next)));
    await eventually('the replica votes for the next block', () =>
      stage.network.names.includes(`prepare 0/${next.header.height}`),
    );
    await turns();
    t.ok(replica.overloaded(asReplicaId(2), 'vote'));
  }
  const report = {
    explanation: replica.view.core.explain(),
    draining: false,
    writingMs: 0,
    throttled: replica.throttledPeers(),
  };
  t.match(
    diagnose(report).causes.find(({ code }) => code === 'throttled'),
    { who: [2] },
    'the throttled peer is named',
  );
});

// ---- when the core is called ----------------------------------------------------------------------------------------

/** Manual timers, so that nothing depends on the machine's speed. */
class Time {
  now = 1_700_000_000_000;
  /** Counts all alarms ever set. */
  alarms = 0;
  #next = 1;
  readonly #timers = new Map<number, { readonly at: number; readonly run: () => void }>();
  readonly clock = new Clock({ wall: () => this.now, monotonic: () => this.now });

  constructor(test: { teardown(end: () => unknown): void }) {
    const real = { setTimeout: globalThis.setTimeout, clearTimeout: globalThis.clearTimeout };
    const fake = {
      setTimeout: (run: () => void, ms: number) => {
        this.alarms += 1;
        this.#timers.set(this.#next, { at: this.now + ms, run });
        return this.#next++;
      },
      clearTimeout: (id: number) => void this.#timers.delete(id),
    };
    Object.assign(globalThis, fake);
    test.teardown(() => Object.assign(globalThis, real));
  }

  /** Fires timers as time advances, with a few turns after each. */
  async to(end: number): Promise<void> {
    for (;;) {
      const [id, next] = [...this.#timers].sort(([, a], [, b]) => a.at - b.at)[0] ?? [0, undefined];
      if (next === undefined || next.at > end) break;
      this.#timers.delete(id);
      this.now = Math.max(this.now, next.at);
      next.run();
      await turns();
    }
    this.now = end;
  }
}

t.test('the core is called only on input or at the time it requested (PBFT-HB-1)', async (t) => {
  const stage = await Stage.open(t);
  const core = new TestCore();
  const time = new Time(t);
  const start = time.now;
  let wakeAt = start + 100;
  core.answer = () => ({ wakeAt: asMillis(wakeAt) });
  const replica = stage.replica(t, core, time.clock);
  await turns();
  /**
   * The time and input count of each call of the core, ignoring real stalls and lags of this machine (STALL-1, LINK-4).
   */
  const called = () =>
    core.steps
      .splice(0)
      .map(({ inputs, now }) => [now - start, inputs.filter(({ type }) => !TIMING_INPUTS.includes(type)).length]);
  t.strictSame(called(), [[0, 1]], 'at the start, with what the log still serves');

  core.isWorthVerifying = () => false;
  for (let i = 0; i < 20; i++) replica.onFrame(asReplicaId(1), stage.frame(1, status(i)));
  await time.to(start + 99);
  await turns();
  t.equal(replica.queueDepths().frames, 0);
  t.strictSame(called(), [], 'nothing wanted came, and it is not time');
  wakeAt = start + 200;
  await time.to(start + 100);
  t.strictSame(called(), [[100, 0]], 'on time, though nothing came');

  // Each input postpones the deadline a little, so the alarm fires early and is set again.
  core.isWorthVerifying = () => true;
  const { alarms } = time;
  for (let i = 1; i <= 50; i++) {
    time.now = start + 100 + i;
    wakeAt = start + 200 + i;
    replica.onFrame(asReplicaId(1), stage.frame(1, status(i)));
    await turns();
  }
  t.strictSame(
    called(),
    Array.from({ length: 50 }, (_, i) => [101 + i, 1]),
  );
  t.equal(time.alarms, alarms, 'no alarm is set for what only puts it off');
  await time.to(start + 249);
  t.strictSame(called(), [], 'not when it rings too early');
  wakeAt = start + 9_000;
  await time.to(start + 250);
  t.strictSame(called(), [[250, 0]]);

  // A deadline that is earlier than the current alarm.
  time.now = start + 260;
  wakeAt = start + 270;
  replica.onFrame(asReplicaId(1), stage.frame(1, status()));
  await turns();
  wakeAt = start + 400;
  await time.to(start + 270);
  await time.to(start + 400);
  t.strictSame(called(), [
    [260, 1],
    [270, 0],
    [400, 0],
  ]);
});

t.test("[STALL-1] the core of a backup learns that its last step went into the primary's messages", async (t) => {
  for (const isBackup of [true, false]) {
    const stage = await Stage.open(t);
    const core = Object.assign(new TestCore(), { primary: asReplicaId(isBackup ? 0 : stage.self) });
    const time = new Time(t);
    const start = time.now;
    core.answer = () => {
      for (const until = performance.now() + 5; performance.now() < until;);
      return { wakeAt: asMillis(start + 100) };
    };
    const replica = stage.replica(t, core, time.clock);
    await turns();

    time.now = start + 1_000;
    replica.onFrame(asReplicaId(1), stage.frame(1, status()));
    await turns();
    t.equal(
      core.steps[1]?.inputs.some(({ type }) => type === 'imposed-work'),
      isBackup,
    );
    replica.stop();
  }
});

// ---- persist, then send ---------------------------------------------------------------------------------------------

t.test('messages leave before the write begins; pledges leave once log and guard are durable (PBFT-P-1)', async (t) => {
  for (const last of ['log', 'guard'] as const) {
    const stage = await Stage.open(t);
    const { say, back } = stage.speaker(t);
    const block = stage.solo.block();
    stage.slowDisk = true;
    stage.guard.slow = true;
    say({
      send: [{ to: 'all', message: status() }],
      records: [stored(block)],
      ...pledged(vote('prepare', block)),
    });
    t.strictSame(stage.trace, ['sent status'], 'before anything else');
    await eventually('the guard and the log both write', () => stage.trace.includes('guard begins') && stage.writing);
    t.strictSame(stage.trace.slice(0, 2), ['sent status', 'flushed'], 'and out of the process');
    await turns();
    if (last === 'log') stage.guard.release();
    else stage.finish();
    await turns();
    t.ok(stage.trace.includes(last === 'log' ? 'guard done' : 'log done'));
    t.strictSame([stage.network.names, back], [['status'], []], `not without the ${last}`);
    t.notOk(stage.trace.includes('signed prepare 0/1'));
    stage.finish();
    stage.guard.release();
    await eventually('the vote is sent', () => stage.network.sent.length === 2);
    t.strictSame(stage.network.names, ['status', 'prepare 0/1']);
    t.strictSame(
      back.map((input) => (input.type === 'own' ? nameOf(input.signed.message) : input.type)),
      ['prepare 0/1'],
      'and the core may count it',
    );
  }
});

t.test('a vote that waited for the disk until it was of no use is not signed', async (t) => {
  const stage = await Stage.open(t);
  const { say, speaker } = stage.speaker(t);
  const blocks = Array.from({ length: 9 }, () => stage.solo.block());
  const [one, two, three, four, five, six] = blocks as [Block, Block, Block, Block, Block, Block];
  const prepare = (block: Block, view = 0) => vote('prepare', block, view);
  const checkpoint: CheckpointVote = {
    kind: 'checkpoint',
    epoch,
    height: asHeight(1),
    hash: one.hash,
    logRoot: other(1),
    memberSetHash: other(2),
    stateDigest: other(3),
  };
  /** Returns the messages sent for everything that waited while a first vote was written. */
  const afterWaiting = async (first: Ready['pledges'], ...waiting: Partial<Ready>[]): Promise<string[]> => {
    const before = stage.network.sent.length;
    const batches = stage.guard.batches.length;
    stage.guard.slow = true;
    say({ pledges: first });
    await eventually('the guard writes', () => stage.guard.batches.length > batches);
    for (const ready of waiting) say(ready);
    stage.guard.slow = false;
    stage.guard.release();
    await speaker.flush();
    return stage.network.names.slice(before);
  };
  const held = pledged(prepare(one)).pledges;
  const certificate = null;

  t.strictSame(
    await afterWaiting(held, pledged(prepare(two), vote('commit', one), checkpoint), pledged(prepare(three)), {
      deliver: [
        { block: one, certificate },
        { block: two, certificate },
      ],
      ...pledged(prepare(four)),
    }),
    ['prepare 0/1', 'checkpoint 1', 'prepare 0/3', 'prepare 0/4'],
    'up to what was decided; what the disk had begun with is said',
  );
  t.strictSame(
    await afterWaiting(held, pledged(prepare(five), vote('commit', four)), pledged(viewChange(1))),
    ['prepare 0/1', 'view-change 1'],
    'of the view that is given up',
  );
  t.strictSame(
    await afterWaiting(pledged(prepare(five, 1)).pledges, pledged(prepare(six, 1)), {
      events: [{ type: 'view-entered', view: asView(2), primary: asReplicaId(2) }],
      ...pledged(prepare(six, 2)),
    }),
    ['prepare 1/5', 'prepare 2/6'],
    'of the view that others have left',
  );
  t.strictSame(
    await afterWaiting(pledged(prepare(six, 2)).pledges, pledged(prepare(blocks[6]!, 2), prepare(blocks[8]!, 2)), {
      events: [{ type: 'checkpoint-installed', height: asHeight(8) }],
    }),
    ['prepare 2/6', 'prepare 2/9'],
    'of heights that a state from peers covers',
  );
  t.equal(stage.trace.filter((event) => event === 'signed prepare 0/2').length, 0);
});

t.test('flush writes and sends everything', async (t) => {
  const stage = await Stage.open(t);
  const { say, speaker } = stage.speaker(t);
  const [one, two, three] = [1, 2, 3].map(() => stage.solo.block()) as [Block, Block, Block];
  await speaker.flush();
  t.strictSame(stage.trace, [], 'where there is nothing it is over');

  // Records that no vote depends on wait to be batched. Anything that arrives during their write waits for it.
  stage.slowDisk = true;
  const saidAt = performance.now();
  say({ records: [stored(one)] });
  await turns();
  if (performance.now() - saidAt < LAZY_WRITE_MS_MAX / 2) t.strictSame(stage.trace, []);
  let flushed = false;
  const flushing = speaker.flush().then(() => {
    flushed = true;
  });
  await eventually('the first write begins', () => stage.writing);
  say({ records: [stored(two)] });
  stage.finish();
  await eventually('the second write begins', () => stage.writing);
  t.strictSame([flushed, speaker.waiting.records], [false, 0], 'it is not over before that');
  stage.finish();
  await flushing;
  t.equal(stage.trace.filter((event) => event === 'log done').length, 2);
  stage.slowDisk = false;

  // A commit needs no record, because the guard stores its certificate. The primary's lead needs none either.
  const lock = stage.solo.certificate('prepare', three);
  say({ lock, ...pledged(vote('commit', three)) });
  await speaker.flush();
  t.strictSame(stage.network.names, ['commit 0/3']);
  t.same(stage.guard.batches.at(-1)?.lock, encodeCertificate(lock), 'with the certificate');
  say({ lead: asView(3) });
  await speaker.flush();
  t.equal(stage.trace.at(-1), 'lead');
});

t.test(
  'after a failed write, or a broken invariant, nothing is signed and nothing is sent (LOG-12, GRD-14, GEN-1)',
  async (t) => {
    for (const what of [
      'the log fails',
      'the log fails, the guard is done after it',
      'the guard fails',
      'the guard fails, the log is done after it',
      'an invariant breaks, both are done after it',
    ]) {
      const stage = await Stage.open(t);
      const core = new TestCore();
      const replica = stage.replica(t, core);
      await turns();
      const fatal: string[] = [];
      replica.subscribe({ onFatalError: (error) => fatal.push(error.message) });
      const block = stage.solo.block();
      stage.slowDisk = true;
      stage.guard.slow = true;
      core.answer = () => ({
        send: [{ to: 'all', message: status() }],
        records: [stored(block)],
        ...pledged(vote('prepare', block)),
      });
      replica.onFrame(asReplicaId(1), stage.frame(1, status()));
      await eventually('the guard and the log both write', () => stage.trace.includes('guard begins') && stage.writing);
      const sent = stage.network.sent.length;
      if (what.startsWith('the log')) stage.finish('fail');
      if (what.startsWith('the guard')) stage.guard.release(new Error('guard-poisoned'));
      if (what.startsWith('an invariant')) {
        core.answer = () => {
          throw new InvariantViolation('broken');
        };
        replica.onFrame(asReplicaId(1), stage.frame(1, status()));
      }
      await eventually('the replica has failed', () => replica.fatal !== null);
      if (what.endsWith('after it')) {
        stage.guard.release();
        stage.finish();
      }
      await turns();
      const calls = core.steps.length;
      for (let i = 0; i < 3; i++) replica.onFrame(asReplicaId(1), stage.frame(1, status(i)));
      replica.onConnected(asReplicaId(2));
      await turns();
      t.equal(fatal.length, 1, `${what}: said once`);
      t.notOk(
        stage.trace.some((event) => event.startsWith('signed')),
        what,
      );
      t.equal(stage.network.sent.length, sent, `${what}: nothing leaves`);
      t.equal(core.steps.length, calls, `${what}: no step either`);
      await replica.drain();
      t.equal(stage.network.sent.length, sent, `${what}: nor at the end`);
    }
  },
);

t.test('REC-9, ACC-2: evidence that was found in the step that stops a replica is kept', async (t) => {
  const stage = await Stage.open(t);
  const core = new TestCore();
  const replica = stage.replica(t, core);
  await turns();
  const [first, second] = [stage.solo.block(), stage.solo.block()].map((block) => said(2, vote('prepare', block)));
  core.answer = () => {
    core.unreportedEvidence = [{ culprit: asReplicaId(2), first: first!, second: second! }];
    throw new InvariantViolation('guard-behind: as told');
  };
  replica.onFrame(asReplicaId(1), stage.frame(1, status()));
  await eventually('the replica has failed', () => replica.fatal !== null);
  t.strictSame(stage.evidence, core.unreportedEvidence);
});

t.test(
  'a vote that the guard refuses is not sent, the core is told, and the rest is sent (PBFT-VC-5, GRD-17)',
  async (t) => {
    const stage = await Stage.open(t);
    const { say, back, speaker } = stage.speaker(t);
    const one = stage.solo.block();
    const two = stage.solo.block();
    stage.guard.refuses = (pledge) => pledge.kind === 'prepare' && pledge.height === 2;
    say(pledged(vote('prepare', one), vote('prepare', two), vote('commit', one)));
    await speaker.flush();
    t.strictSame(stage.network.names, ['prepare 0/1', 'commit 0/1']);
    const heard = () =>
      back.splice(0).map((input) => {
        if (input.type === 'own') return `own ${nameOf(input.signed.message)}`;
        return input.type === 'refused' ? `refused ${nameOf(input.pledge)}` : input.type;
      });
    t.strictSame(heard(), ['own prepare 0/1', 'own commit 0/1', 'refused prepare 0/2']);

    // A conflicting proposal: the prepare that was promised with it is refused too.
    for (const code of ['guard-conflict', 'guard-view-burned'] as const) {
      stage.guard.refusesProposals = code;
      say({
        send: [{ to: 'all', message: proposal(two) }],
        pledges: [{ pledge: vote('prepare', two), broadcast: false }],
      });
      await speaker.flush();
      t.strictSame(stage.network.names, ['prepare 0/1', 'commit 0/1'], 'it does not leave');
      t.strictSame(heard(), ['refused prepare 0/2']);
    }
    stage.guard.refusesProposals = 'guard-not-leading';
    t.throws(
      () => say({ send: [{ to: 'all', message: proposal(two) }] }),
      { code: 'guard-not-leading' },
      'that is a bug',
    );
  },
);
