// Tests keyframes of a core and records of its steps: nothing is missing, a forgotten field is noticed, and untrusted
// bytes are read safely. Set SEEDS=200 for more runs.
// Suite: release, background.

import { readdirSync, readFileSync } from 'node:fs';
import t from 'tap';
import { concat, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { reshapeIn } from '../../../lab/sim/faults/truthful-liar.ts';
import { Random, randomFrom } from '../../../lab/sim/random.ts';
import { simulate } from '../../../lab/sim/run.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Operators } from '../../../lab/sim/users/operators.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { protocols } from '../../../protocol/base/modes.ts';
import { encodeMsgpack } from '../../../protocol/base/msgpack.ts';
import { asHeight, asMillis, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { CatchUp } from '../../../protocol/engine/catch-up.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { Checkpoints } from '../../../protocol/engine/checkpoints.ts';
import { SessionTable } from '../../../protocol/engine/client-sessions.ts';
import { Mempool } from '../../../protocol/engine/mempool.ts';
import { Tally, VoteBox } from '../../../protocol/engine/votes.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import { decodeKeyframe, encodeKeyframe } from '../../../protocol/recording/keyframe.ts';
import { KEYFRAME_VERSION } from '../../../protocol/recording/keyframe-writer.ts';
import { decodeStep, digestOfReady, encodeStep } from '../../../protocol/recording/recording.ts';
import { batch, compactBlock, newSession, relayed, sized } from '../../support/core/batches.ts';
import { epoch, heard, Solo, said, text } from '../../support/core/solo.ts';
import { newTally, twinned } from '../../support/core/twin.ts';
import { LIES, lieIn } from '../../support/liars.ts';

// Takes much longer when the whole suite runs in parallel.
t.setTimeout(0);

const SEEDS = Number(process.env.SEEDS ?? 4);

/**
 * Fields that rarely change: only when two values collide, or when a working set is missing (cheap.test.ts).
 * Only the leaders of Cheap and Fast Paxos renew their ballots (PXS-M-8).
 */
const RARE: Readonly<Record<string, readonly string[]>> = {
  'multi-paxos': ['own.isRenewingBallot'],
  'cheap-paxos': ['own.unreachableSet'],
  'fast-paxos': ['own.collisions'],
};
const sources = projectPath('protocol');

// ---- nothing is missing ---------------------------------------------------------------------------------------------

const tally = newTally();

t.test('a core restored at random steps of faulty runs continues bit for bit like the original', async (t) => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const Replica = twinned(tally, { seed, every: 20 });
    const { failure } = simulate({ seed, n: null, ms: 15_000, realSignatures: null, Replica, coreOnly: true });
    t.equal(failure, null, `seed ${seed}`);
  }
  t.comment(`${tally.steps} steps, ${tally.keyframes} keyframes, the largest of ${tally.largest} bytes`);
});

t.test('also during a state transfer, and while messages of a future view are buffered', async (t) => {
  const Replica = twinned(tally, { seed: 1, every: 1 });
  const cluster = new Cluster({
    seed: 7,
    n: 7,
    parameters: { checkpointInterval: 16, window: 4, blockBundlesMax: 4 },
    Replica,
  });
  const client = new SimClient(cluster.genesis, 'alice');
  const order = () => {
    const bundle = client.bundle([text(`at ${cluster.now}`)]);
    cluster.submit(3, bundle);
    return cluster.until(() => cluster.live().every((id) => cluster.has(id, bundle)), 3_000);
  };
  cluster.run(20);
  for (const node of cluster.nodes) node.disk.retain = 4;
  cluster.crash(6);
  for (let i = 0; i < 36; i++) if (!order()) t.fail(`bundle ${i} was not ordered`);
  cluster.boot(6);
  // One peer withholds the requested chunks.
  cluster.tamper = (from, to, message) => (message.kind === 'state-chunk' && from === 4 && to === 6 ? null : message);
  t.ok(cluster.until(() => cluster.height(6) === cluster.height(0), 20_000));
  t.ok(cluster.events.some(({ at, type }) => at === 6 && type === 'checkpoint-installed'));
  // A replica that enters the next view late has already received messages of that view.
  cluster.tamper = (_, to, message) => (message.kind === 'new-view' && to === 5 ? null : message);
  cluster.crash(0);
  for (let i = 0; i < 8; i++) {
    cluster.submit(1, client.bundle([text(`late ${i}`)]));
    cluster.run(300);
  }
  cluster.tamper = null;
  // Full blocks, and a primary whose disk stalls, and that transfers leadership.
  for (let i = 0; i < 12; i++) cluster.submit(1, client.bundle([text(`full ${i}`)]));
  cluster.run(500);
  cluster.nodes[1]?.input({ type: 'stalled', what: 'disk', ms: 100 });
  cluster.nodes[1]?.input({ type: 'transfer-leadership' });
  t.ok(cluster.until(() => cluster.nodes[2]?.core?.explain().view === 2, 5_000));
  // One replica sends two different view-changes for the same view.
  const { certificate } = cluster.delivered[1]!.findLast((decided) => decided.certificate !== null)!; // it has decided
  cluster.byzantine.add(4);
  for (const commit of [null, certificate])
    cluster.inject(4, 1, { kind: 'view-change', epoch, view: asView(40), commit, prepared: null });
  t.ok(cluster.until(() => cluster.evidence.some(({ culprit }) => culprit === 4), 1_000));
  cluster.run(500);
  t.ok(cluster.until(() => new Set([1, 2, 3, 4, 5, 6].map((id) => cluster.height(id))).size === 1, 20_000));
});

t.test('also across the end of an epoch that is decided but not yet durable', async (t) => {
  const Replica = twinned(tally, { seed: 2, every: 1 });
  const cluster = new Cluster({ seed: 8, operators: true, Replica });
  const operators = new Operators(cluster);
  const client = new SimClient(cluster.genesis, 'alice');
  cluster.run(20);
  for (const epoch of [1, 2]) {
    cluster.submit(epoch, operators.bundle([{ change: 'set-parameter', parameter: 'window', value: epoch }]));
    t.ok(cluster.until(() => cluster.nodes.every((node) => node.epoch.epoch === epoch), 10_000));
    const bundle = client.bundle([text(`in epoch ${epoch}`)]);
    cluster.submit(0, bundle);
    t.ok(cluster.until(() => cluster.live().every((id) => cluster.has(id, bundle)), 5_000));
  }
});

t.test('also while the primary remembers a change that it has refused', async (t) => {
  const cluster = new Cluster({ operators: true, Replica: twinned(tally, { seed: 1, every: 1 }) });
  cluster.run(20);
  const change = new Operators(cluster).bundle([{ change: 'set-parameter', parameter: 'window', value: 2 }]);
  cluster.submit(1, change);
  t.ok(cluster.until(() => cluster.nodes.every((node) => node.epoch.epoch === 1), 2_000));
  cluster.inject(1, 0, batch([new SimClient(cluster.genesis, 'alice').bundle([...change.transactions])]));
  t.ok(cluster.until(() => tally.moved.has('view.refused'), 500));
});

t.test('also if the last block of an epoch is decided after its proposer was deposed', async (t) => {
  const cluster = new Cluster({ operators: true, Replica: twinned(tally, { seed: 1, every: 1 }) });
  cluster.run(20);
  cluster.tamper = (_, __, message) => (message.kind === 'commit' && message.view === 0 ? null : message);
  cluster.submit(1, new Operators(cluster).bundle([{ change: 'set-parameter', parameter: 'window', value: 2 }]));
  cluster.run(100);
  cluster.nodes[0]?.input({ type: 'transfer-leadership' });
  t.ok(cluster.until(() => cluster.nodes.every((node) => node.epoch.epoch === 1), 2_000));
  t.ok(cluster.until(() => cluster.nodes.every((node) => node.core?.primary === 1), 2_000));
});

t.test('also while requests for a withheld block stay unanswered', async (t) => {
  const cluster = new Cluster({ Replica: twinned(tally, { seed: 1, every: 1 }) });
  cluster.run(20);
  const withheld = ['pre-prepare', 'compact-block', 'block-data', 'blocks'];
  cluster.tamper = (_, to, message) => (to === 3 && withheld.includes(message.kind) ? null : message);
  cluster.submit(0, sized(cluster));
  t.ok(cluster.until(() => tally.moved.has('catchUp.unanswered'), 3_000));
});

t.test('PBFT-CU-6: also while the only peer with old blocks sends one at a time, slowly', async (t) => {
  const Replica = twinned(tally, { seed: 1, every: 20 });
  const cluster = new Cluster({ parameters: { checkpointInterval: 16, window: 4 }, Replica });
  const client = new SimClient(cluster.genesis, 'alice');
  cluster.run(20);
  for (const node of cluster.nodes.slice(1)) node.disk.retain = 4;
  cluster.crash(3);
  for (let i = 0; i < 36; i++) {
    const bundle = client.bundle([text(`${i}`)]);
    cluster.submit(0, bundle);
    cluster.until(() => cluster.has(0, bundle), 3_000);
  }
  cluster.tamper = (from, to, message) => {
    // If a status of a pruned peer came first, the replica would ask for a checkpoint at once.
    if (to === 3 && from !== 0 && cluster.height(3) === 0) return null;
    return message.kind === 'blocks' ? { ...message, blocks: message.blocks.slice(0, 1) } : message;
  };
  const send = cluster.network.send.bind(cluster.network);
  cluster.network.send = (from, to, signed) =>
    cluster.after(signed.message.kind === 'blocks' ? 400 : 0, () => send(from, to, signed));
  cluster.boot(3);
  t.ok(cluster.until(() => cluster.height(3) === 36, 20_000));
  t.ok(cluster.events.some(({ at, type }) => at === 3 && type === 'checkpoint-installed'));
  t.ok(tally.moved.has('catchUp.shortfall'));
});

t.test('LOG-22: also while fetched blocks wait for the end of their certified run', async (t) => {
  const cluster = new Cluster({ parameters: { window: 2 }, Replica: twinned(tally, { seed: 1, every: 1 }) });
  cluster.run(20);
  cluster.crash(3);
  for (let i = 0; i < 10; i++) {
    const bundle = sized(cluster);
    cluster.submit(0, bundle);
    cluster.until(() => cluster.has(0, bundle), 3_000);
  }
  // Only the liar reaches replica 3 at first.
  cluster.tamper = (from, to, message) => (from !== 0 && to === 3 ? null : message);
  reshapeIn(cluster, 0, ['joined'], new Random(1));
  cluster.boot(3);
  t.ok(cluster.until(() => tally.moved.has('catchUp.certifiedRun'), 5_000));
  cluster.tamper = null;
  t.ok(cluster.until(() => cluster.height(3) === 10, 20_000));
});

t.test('also while bodies travel apart, and a compact block waits for them', async (t) => {
  const cluster = new Cluster({ seed: 1, Replica: twinned(tally, { seed: 1, every: 1 }) });
  cluster.run(20);
  // Replica 3 gets bodies only by asking the primary.
  cluster.tamper = (from, to, message) => (message.kind === 'batch' && from !== 0 && to === 3 ? null : message);
  const submit = (id: number, bytes: number) => {
    const bundle = sized(cluster, bytes);
    cluster.submit(id, bundle);
    return bundle;
  };
  const isOrdered = (bundles: SignedBundle[]) => cluster.until(() => bundles.every((b) => cluster.has(3, b)), 5_000);
  t.ok(isOrdered([submit(0, 13_000), submit(0, 13_000)]), 'more than the window holds');
  cluster.nodes[2]!.input({ type: 'lag', ms: 5 });
  cluster.run(20);
  const offered = [submit(1, 15_000), submit(1, 15_000), submit(1, 15_000)];
  cluster.run(50);
  t.ok(isOrdered([...offered, submit(3, 1)]));
  t.ok(isOrdered([submit(2, 120_000), submit(2, 120_000)]), 'bodies larger than the window');
});

t.test('also while a relayed compact block waits for its batch', async (t) => {
  const cluster = new Cluster({ Replica: twinned(tally, { seed: 1, every: 1 }) });
  cluster.run(20);
  // Replica 3 hears nothing from the primary, and gets neither batches nor blocks.
  cluster.tamper = (from, to, message) =>
    to === 3 && (from === 0 || ['batch', 'blocks', 'block-data'].includes(message.kind)) ? null : message;
  cluster.submit(0, sized(cluster));
  t.ok(cluster.until(() => tally.moved.has('view.namedByOthers'), 2_000));
});

t.test('also while the peers relay compact blocks to a backup', async (t) => {
  const cluster = new Cluster({ Replica: twinned(tally, { seed: 1, every: 1 }) });
  cluster.run(20);
  cluster.tamper = (from, to, message) => (from === 0 && to === 3 ? null : message);
  for (let i = 0; i < 20 && !tally.moved.has('view.relayedTo'); i++) {
    cluster.submit(0, sized(cluster));
    cluster.run(100);
  }
  t.ok(tally.moved.has('view.relayedTo'));
});

t.test('also while a backup fetches a proposal, and while invalid bundles wait', async (t) => {
  const cluster = new Cluster({ Replica: twinned(tally, { seed: 1, every: 1 }) });
  cluster.run(20);
  cluster.tamper = (_, to, message) =>
    to === 3 && message.kind === 'pre-prepare' ? compactBlock(message.block, []) : message;
  cluster.submit(0, sized(cluster));
  t.ok(cluster.until(() => tally.moved.has('view.fetchedBlocks'), 500));

  const early = Array.from({ length: 40 }, () => newSession(cluster).bundle([text('x')], { sequence: 2 }));
  cluster.inject(1, 0, batch(early));
  t.ok(cluster.until(() => tally.moved.has('view.refusedEarly'), 500));
});

t.test('also while a primary is convicted', async (t) => {
  const cluster = new Cluster({ Replica: twinned(tally, { seed: 1, every: 1 }) });
  cluster.run(20);
  lieIn(cluster, 0, LIES.equivocates);
  cluster.submit(0, new SimClient(cluster.genesis, 'alice').bundle([text('two stories')]));
  t.ok(cluster.until(() => cluster.evidence.length >= 3, 1_000));
  cluster.run(100);
});

t.test('also while disk space is low', async (t) => {
  const cluster = new Cluster({ Replica: twinned(tally, { seed: 1, every: 1 }) });
  for (const node of cluster.nodes) node.input({ type: 'disk', isLow: true });
  t.doesNotThrow(() => cluster.run(400));
});

for (const protocol of protocols.filter((name) => name !== 'pbft'))
  t.test(`the same in crash-fault mode: ${protocol}`, async (t) => {
    const own = newTally();
    const rare = new Set(RARE[protocol]);
    const unseen = () =>
      [...own.first.keys()].filter((path) => path.startsWith('own.') && !own.moved.has(path) && !rare.has(path));
    // Each new draw in the simulator alters which seeds change which field.
    // So more seeds run until every field has changed.
    for (let seed = 1; seed <= SEEDS / 2 || (unseen().length > 0 && seed <= 4 * SEEDS); seed++) {
      const Replica = twinned(own, { seed, every: 20 });
      const { failure } = simulate({
        seed,
        protocol,
        n: null,
        ms: 15_000,
        realSignatures: null,
        Replica,
        coreOnly: true,
      });
      t.equal(failure, null, `seed ${seed}`);
    }
    t.comment(`${own.steps} steps, ${own.keyframes} keyframes, the largest of ${own.largest} bytes`);
    t.same(unseen(), [], 'every other field was more than one thing in keyframes');
  });

t.test('the coverage of the runs above', async (t) => {
  const still = [...tally.first.keys()].filter((path) => !tally.moved.has(path)).sort();
  // These chains are open: grants.test.ts takes grants through a keyframe.
  // The other two are settled inside every step: see broadcastOwnBatches and leaveViewIfContradicted.
  // The next test has fresh bundles.
  t.same(
    still,
    ['chainState.grants', 'mempool.fresh', 'view.contradicted'],
    'every other field of the state was more than one thing in keyframes',
  );
  const messages = 'status batch ack compact-block blocks block-data checkpoint checkpoint-proof state-chunk';
  const heardKinds = `${messages} pre-prepare prepare commit view-change new-view shown-votes`.split(' ');
  const own = 'prepare commit checkpoint view-change new-view'.split(' ');
  const types = ['bundle', 'answered', 'connected', 'disconnected', 'retained', 'leading', 'stalled', 'wall'];
  for (const name of [...heardKinds.map((k) => `message ${k}`), ...own.map((k) => `own ${k}`), ...types])
    t.ok(tally.inputs.has(name), name);
});

t.test('a core that has not taken a step yet, and fresh bundles of a mempool', async (t) => {
  const { core, genesis } = new Solo({ self: 0 });
  const options = { genesis, self: asReplicaId(0), crypto: native };
  const twin = Pbft.restore(options, core.encodeKeyframe());
  if ('refused' in twin) return t.fail(twin.problem);
  const [a, b] = [core, twin].map((each) => each.step([], asMillis(1_700_000_000_005)));
  t.same(a, b);
  t.equal(a?.lead, 0, 'what the recovery wants done is in it');

  const chainState = new ChainState({ crypto: native, genesis });
  const client = new SimClient(genesis, 'alice');
  const mempool = new Mempool();
  const host = { now: asMillis(5), chainState, chain: [], parameters: genesis.initial.parameters };
  const bundles = [1, 2, 3].map((i) => client.bundle([text(`${i}`)]));
  for (const bundle of bundles) t.equal(mempool.admit(bundle, host), 'pooled');
  mempool.removeDecided(bundles.slice(0, 1), asMillis(6));
  const again = new Mempool();
  again.load(mempool.dump());
  t.same(again.drainNewBundles(), bundles.slice(1), 'and one that has left is not in it');
  t.same([again.bundles, again.bytes], [mempool.bundles, mempool.bytes]);
});

// ---- a forgotten field is noticed -----------------------------------------------------------------------------------

/** Private fields that are constant, are derived from other fields, or belong to a core that takes no further step. */
const NOT_DUMPED: Readonly<Record<string, readonly string[]>> = {
  Acceptor: ['proposalNumberOf'],
  BasicPaxos: ['bindingRules'],
  CheapPaxos: ['mains', 'isAuxiliary'],
  // The shared state is traversed field by field (recording/state-keyframe.ts).
  CrashCore: ['s', 'rules'],
  Shell: ['wakeAt'], // written beside the state
  FastPaxos: ['fastQuorum'],
  MultiPaxos: ['isChosen', 'bindingRules'],
  VoteBox: ['epoch', 'quorums'],
  Checkpoints: ['quorums', 'interval', 'start'],
  CatchUp: ['actions'],
  FetchScheduler: ['nextHeightToFetch'],
  // The cache of `cachingCrypto` holds only facts about bytes, so it changes no result.
  ChainState: ['crypto', 'cachingCrypto', 'sha256', 'genesis', 'mayBeEmpty', 'stateDigest', 'successor', 'forgottenAt'],
  Mempool: ['bytes', 'cost', 'sources', 'controls', 'limits'],
  SessionTable: ['sessionsByKey', 'chunks', 'expiring'], // derived from its buckets
};
/** Classes that hold no state of a core between steps. `Pbft` is not listed, because keyframes consist of its state. */
const NO_STATE = [
  ...[
    'Audit',
    'ChainVerifier',
    'Cursor',
    'Fields',
    'Handshake',
    'LayoutReader',
    'LayoutWriter',
    'Pbft',
    'Writer',
    'Tuple',
    'ConnectionKeys',
  ],
  // Followers and verifiers keep these outside any core.
  ...['EpochChain', 'Observer'],
  // The plan of a recovery and a connection keep these outside any core.
  ...['EpochPlanner', 'ConnectionEpochs'],
  // No-ops are submitted from outside of the core.
  ...['SeenSignatures', 'KeyframeReader', 'KeyframeWriter', 'QuietChainDetector'],
];

interface Class {
  readonly name: string;
  readonly fields: readonly string[];
  /** The text of a method. */
  readonly method: (name: string) => string;
}

function classesIn(source: string): Class[] {
  const found = source.matchAll(/^(?:export )?(?:abstract )?class (\w+)[^\n]*\{\n([\s\S]*?)^\}/gm);
  return [...found].map(([, name = '', body = '']) => ({
    name,
    // Includes protected fields.
    fields: [...body.matchAll(/^ {2}(?:(?:readonly )?#|protected (?:readonly )?)(\w+)(?=[:;]| =)/gm)].map(
      ([, field = '']) => field,
    ),
    method: (method) => new RegExp(`^ {2}(?:override )?${method}\\([\\s\\S]*?^ {2}\\}$`, 'm').exec(body)?.[0] ?? '',
  }));
}

/** Returns the problems in the classes of one file. */
const problemsIn = (source: string): string[] =>
  classesIn(source)
    .filter(({ name, fields }) => fields.length > 0 && !NO_STATE.includes(name))
    .flatMap(({ name, fields, method }) =>
      fields
        .filter((field) => NOT_DUMPED[name]?.includes(field) !== true)
        .flatMap((field) =>
          ['dump', 'load']
            .filter((each) => !new RegExp(`(?:#|this\\.)${field}\\b`).test(method(each)))
            // A separate method fills the buckets.
            .filter((each) => !(name === 'SessionTable' && each === 'load' && field === 'buckets'))
            .map((each) => `${name}.${each} says nothing of #${field}`),
        ),
    );

t.test('every private field of every class of the state is dumped and loaded', async (t) => {
  const files = readdirSync(sources, { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith('.ts'));
  const texts = files.map((file) => readFileSync(`${sources}/${file}`, 'utf8'));
  t.same(texts.flatMap(problemsIn), [], 'in dump() and load(), or in the lists of this test with a reason');
  const names = texts.flatMap(classesIn).map(({ name }) => name);
  for (const name of [...Object.keys(NOT_DUMPED), ...NO_STATE]) t.ok(names.includes(name), `${name} is there`);
  // Check that this test can fail.
  const votes = readFileSync(`${sources}/engine/votes.ts`, 'utf8');
  const forgetful = votes.replace('  readonly #quorums', '  #heard = 0;\n  readonly #quorums');
  t.same(problemsIn(forgetful), ['VoteBox.dump says nothing of #heard', 'VoteBox.load says nothing of #heard']);
});

t.test('a value that cannot be written is a bug, and is never skipped', async (t) => {
  class Private {
    readonly #secret = 1;
    get secret() {
      return this.#secret;
    }
  }
  for (const value of [() => 1, Symbol('a'), 1n, new Private(), new Date(0), [{ a: new Map([[1, () => 1]]) }]])
    t.throws(() => encodeKeyframe(value), { name: 'InvariantViolation', message: /a keyframe cannot hold/ });
  const context = { sha256: native.sha256, parameters: new Solo().genesis.initial.parameters };
  const value = {
    numbers: [0, 1, 2 ** 53 - 1, -1, 0.5, Number.POSITIVE_INFINITY, Number.NaN, -0],
    map: new Map<unknown, unknown>([
      ['b', 1],
      ['a', new Set([2, 1])],
    ]),
    nothing: [null, undefined, '', new Uint8Array(0), {}, [], new Map(), new Set()],
  };
  const decoded = decodeKeyframe(encodeKeyframe(value), context);
  t.strictSame(decoded, { value });
  if ('value' in decoded) t.equal(toHex(encodeKeyframe(decoded.value)), toHex(encodeKeyframe(value)));
  t.equal(toHex(encodeKeyframe({ a: 1, b: 2 })), toHex(encodeKeyframe({ b: 2, a: 1 })), 'keys are sorted');
});

/** Each entry omits one field from both dump and load, to imitate a forgotten field. */
const forgotten: readonly (readonly [name: string, prototype: object, field: string, empty: () => unknown])[] = [
  ['votes', VoteBox.prototype, 'slots', () => new Map()],
  ['view-changes and votes for checkpoints', Tally.prototype, 'byReplica', () => new Map()],
  ['own checkpoints', Checkpoints.prototype, 'own', () => new Map()],
  ['the stable checkpoint', Checkpoints.prototype, 'stable', () => null],
  ['chunks that changed', SessionTable.prototype, 'dirty', () => []],
  ['the skipped peers', CatchUp.prototype, 'skippedUntil', () => new Map()],
  ['since when others are ahead', CatchUp.prototype, 'behind', () => null],
  ['which peer is asked next', CatchUp.prototype, 'rotation', () => 0],
  ['pooled bundles', Mempool.prototype, 'entries', () => []],
];

/** Runs twins through checkpoints, a catch-up from peers that do not answer, and a view change. */
function troubledRun(): void {
  const Replica = twinned(newTally(), { seed: 1, every: 3 });
  const cluster = new Cluster({ parameters: { checkpointInterval: 4, window: 2 }, Replica });
  const order = (count: number) => {
    for (let i = 0; i < count; i++) {
      const bundle = sized(cluster);
      cluster.submit(1, bundle);
      cluster.until(() => cluster.has(1, bundle), 3_000);
    }
  };
  cluster.run(20);
  // Replica 3 first misses one block, and then many.
  cluster.tamper = (_, to, message) => (to === 3 && message.kind !== 'status' ? null : message);
  order(1);
  cluster.run(600);
  cluster.crash(3);
  order(10);
  cluster.tamper = (_, to, message) => (to === 3 && message.kind === 'blocks' ? null : message);
  cluster.boot(3);
  cluster.run(4_000);
  cluster.tamper = null;
  cluster.run(2_000);
  cluster.nodes[0]?.input({ type: 'transfer-leadership' });
  order(4);
}

t.test('a core restored from an incomplete keyframe diverges, and the twins notice', async (t) => {
  for (const [name, prototype, field, empty] of forgotten) {
    // The cast is safe: every prototype has this method.
    const part = prototype as { dump(): object };
    const { dump } = part;
    part.dump = function (this: object) {
      return { ...dump.call(this), [field]: empty() };
    };
    try {
      t.throws(troubledRun, /restored from its keyframe/, name);
    } finally {
      part.dump = dump;
    }
  }
  t.doesNotThrow(troubledRun, 'with complete keyframes');
});

// ---- untrusted bytes ------------------------------------------------------------------------------------------------

t.test('FLR-3: malformed keyframes and steps are refused without throwing', async (t) => {
  const solo = new Solo().connect();
  const { genesis } = solo;
  solo.all({ type: 'bundle', bundle: solo.client.bundle([text('one')]) });
  const options = { genesis, self: asReplicaId(3), crypto: native };
  const context = { sha256: native.sha256, parameters: genesis.initial.parameters };
  const keyframe = solo.core.encodeKeyframe();
  t.notOk('refused' in Pbft.restore(options, keyframe));
  const inputs = [
    heard(0, solo.status()),
    relayed(0, 1, prepare()),
    { type: 'bundle', bundle: solo.client.bundle([new Uint8Array(5_000)]) },
    { type: 'connected', peer: asReplicaId(1) },
    { type: 'refused', pledge: said(3, prepare()).message },
  ] as const;
  const step = concat(...encodeStep({ now: asMillis(7), inputs }));
  t.same(decodeStep(step, context), { now: 7, inputs }, 'small and large ones');

  const random = randomFrom(11);
  const below = (n: number) => Math.floor(random() * n);
  for (let i = 0; i < 3_000; i++) {
    for (const [bytes, read] of [
      [keyframe, (changed: Uint8Array) => Pbft.restore(options, changed)],
      [step, (changed: Uint8Array) => decodeStep(changed, context)],
    ] as const) {
      const changed = Uint8Array.from(bytes.subarray(0, below(4) === 0 ? below(bytes.length) : bytes.length));
      for (let flips = below(3); flips >= 0 && changed.length > 0; flips--) changed[below(changed.length)] = below(256);
      try {
        read(changed);
      } catch (error) {
        t.fail(`threw on ${toHex(changed)}: ${error}`);
      }
    }
  }
  const refusals: readonly (readonly [Uint8Array, string])[] = [
    [new Uint8Array(0), 'keyframe-malformed'],
    [encodeMsgpack([KEYFRAME_VERSION - 1, 1, [], [], []]), 'keyframe-malformed'],
    [encodeKeyframe({ view: 1 }), 'keyframe-other-software'],
    [encodeMsgpack([KEYFRAME_VERSION, [1, 0, 1], [], [], [['__proto__']]]), 'keyframe-malformed'],
    [encodeMsgpack([KEYFRAME_VERSION, 1, [], [[new Uint8Array(9), new Uint8Array(64)]], []]), 'keyframe-malformed'],
  ];
  for (const [bytes, refused] of refusals) t.match(Pbft.restore(options, bytes), { refused });
});

t.test('the digest of a Ready covers every field, in any order of fields', async (t) => {
  const solo = new Solo({ self: 0 }).connect();
  solo.all({ type: 'leading', view: asView(0) });
  const out = solo.step({ type: 'bundle', bundle: solo.client.bundle([text('one')]) });
  t.ok(out.send.length > 0 && out.records.length > 0 && out.pledges.length > 0);
  const digest = digestOfReady(out);
  t.equal(digestOfReady(Object.fromEntries(Object.entries(out).reverse()) as typeof out), digest);
  const otherThan = (before: unknown) => {
    if (Array.isArray(before)) return [...before, { a: 1 }];
    return before === null ? { view: 1 } : 1;
  };
  for (const key of Object.keys(out) as (keyof typeof out)[]) {
    t.not(digestOfReady({ ...out, [key]: otherThan(out[key]) }), digest, key);
  }
  const [record, ...rest] = out.records;
  t.not(digestOfReady({ ...out, records: [...rest, record!] }), digest, 'order counts'); // checked above
  const keyframe = solo.core.encodeKeyframe();
  t.ok(equalBytes(solo.core.encodeKeyframe(), keyframe), 'and a keyframe changes nothing');
  t.equal(solo.core.encodeKeyframe(keyframe.length - 1), null, 'nor does one that would be too large');
  t.same(solo.core.encodeKeyframe(keyframe.length), keyframe);
});

const prepare = () =>
  ({ kind: 'prepare', epoch, view: asView(0), height: asHeight(1), hash: new Solo().chainState.head.hash }) as const;
