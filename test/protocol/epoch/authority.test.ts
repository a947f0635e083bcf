// The chain state checks authority and limits itself, whatever the lanes and the mempool hold (BLK-12).
// test/e2e/epochs/forged-change.test.ts has the attack on real processes.

import t from 'tap';
import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Operators } from '../../../lab/sim/users/operators.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { keyPair } from '../../../lab/sim/world/signatures.ts';
import { asHeight, asMillis, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { encodeGrant, NO_END } from '../../../protocol/chain/grant.ts';
import { makeCore } from '../../../protocol/cores.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import { proposeBlock } from '../../../protocol/pbft/chain.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import { decodeStep, encodeStep } from '../../../protocol/recording/recording.ts';
import { type Change, encodeControl } from '../../../protocol/verify/verify.ts';
import { batch, newSession, receive, reported, settled, submitted } from '../../support/core/batches.ts';
import { begin, between, everywhere, orders, others, started } from '../../support/core/cluster-world.ts';
import {
  acceptsAll,
  adding,
  controlFor,
  EpochWorld,
  opened,
  start,
  withoutSignatures,
} from '../../support/core/epoch-world.ts';
import { connected, near, suspectedAfter } from '../../support/core/pbft-kit.ts';
import { codes, proposal, T } from '../../support/core/solo.ts';

t.setTimeout(0);

const issuer = keyPair('issuer');
const limits = { transactionBytesMax: 2_048, bundleBytesMax: 4_096, bundleTransactionsMax: 4 };
const settings = { issuers: [toHex(issuer.publicKey)], parameters: limits };
const quorum = ['a', 'b', 'c'];
const zeros = new Uint8Array(64);
const noMarks = { log: null, guard: { view: asView(0), led: null, lock: null } };
const byPrimary = { time: asWallTime(start), proposer: asReplicaId(0) };
const lowerPolicy: Change[] = [{ change: 'set-policy', policy: { signatures: 1 } }];

const { genesis, epoch } = new EpochWorld(undefined, settings);
const defaults = new EpochWorld().epoch.parameters;
const open = new EpochWorld(undefined, { parameters: limits });

const bundleOf = (world: Pick<EpochWorld, 'genesis'>, ...transactions: Bytes[]): SignedBundle =>
  newSession(world).bundle(transactions, { validUntil: 50 });

function grantSignedBy(sign: (bytes: Bytes) => Bytes): Bytes {
  const change = { issuer: issuer.publicKey, client: keyPair('mallory').publicKey, epoch: 0, serial: 1, share: 1 };
  return encodeGrant(genesis.chainId, { ...change, end: NO_END }, sign);
}

const addition = opened(controlFor(epoch, { changes: [adding('e')], by: quorum, joins: { e: 0 } }));
const lastIsForged = addition.signatures.with(-1, { ...addition.signatures.at(-1)!, signature: zeros });
const weakKey: Change = { change: 'replace-operator-key', name: 'a', operatorKey: new Uint8Array(32) };
const oversized = {
  'a transaction above the limit': [new Uint8Array(2_049)],
  'too many transactions': Array.from({ length: 5 }, () => Uint8Array.of(1)),
  'too many bytes': Array.from({ length: 3 }, () => new Uint8Array(2_000)),
};

const invalidBundles = [
  ...Object.entries({
    'a change without signatures': withoutSignatures(controlFor(epoch, { changes: lowerPolicy, by: quorum })),
    'a change whose last signature is forged': encodeControl({ ...addition, signatures: lastIsForged }),
    'a forged join': encodeControl({ ...addition, joins: [{ ...addition.joins[0]!, signature: zeros }] }),
    'a key of small order': controlFor(epoch, { changes: [weakKey], by: quorum }),
  }).map(([what, control]) => ({ what, genesis, transactions: [control], code: 'block-control' })),
  {
    what: 'a grant without a signature',
    genesis,
    transactions: [grantSignedBy(() => zeros)],
    code: 'block-grant-refused',
  },
  ...Object.entries(oversized).map(([what, transactions]) => ({
    what,
    genesis: open.genesis,
    transactions,
    code: 'block-too-large',
  })),
];

for (const { what, genesis, transactions, code } of invalidBundles) {
  const bundle = bundleOf({ genesis }, ...transactions);
  const { document } = new ChainState({ crypto: native, genesis });
  const faulty = new ChainState({
    crypto: acceptsAll,
    genesis,
    document: { ...document, parameters: code === 'block-too-large' ? defaults : document.parameters },
  });
  const { block } = faulty.build([], { bundles: [bundle], ...byPrimary })!;

  t.test(`[BLK-12] A63 ${what} is neither drafted, built, accepted nor followed`, async (t) => {
    const chainState = new ChainState({ crypto: native, genesis });
    t.equal(chainState.draft([])(bundle), code);
    t.equal(chainState.build([], { bundles: [bundle], ...byPrimary }), null);
    t.strictSame(chainState.extend([], block), { refused: code });
    t.throws(() => new Observer({ crypto: native, genesis }, null).take(block, null), new RegExp(code));

    const backup = near({ genesis });
    t.strictSame([codes(backup.hear(0, proposal(block))), backup.prepares()], [[code], []]);
  });

  t.test(`[BLK-12] [LANE-9] ${what} in a lane is not proposed, and no primary is blamed for it`, async (t) => {
    const primary = near({ genesis, self: 0 });
    const backup = near({ genesis });
    for (const solo of [primary, backup]) solo.all(...settled(solo, 1, batch([bundle])));
    primary.wait(2 * T);
    t.strictSame([primary.prepares(), suspectedAfter(backup, 4 * T)], [[], null]);
  });
}

t.test('[BLK-12] only a draft uses remembered signatures, and it tries the cheap rules first', async (t) => {
  let checks = 0;
  const crypto: Crypto = { ...native, verify: (...signed) => ++checks > 0 && native.verify(...signed) };
  const checksOf = (run: () => unknown) => {
    checks = 0;
    run();
    return checks;
  };
  const chainState = new ChainState({ crypto, genesis });
  const control = controlFor(epoch, { changes: lowerPolicy, by: quorum });
  const bundle = bundleOf({ genesis }, control);
  const behindGap = newSession({ genesis }).bundle([control], { sequence: 2 });

  const drafts = [behindGap, bundle, bundle].map((each) => checksOf(() => chainState.draft([])(each)));
  t.strictSame(drafts, [0, quorum.length, 0]);

  const extension = chainState.build([], { bundles: [bundle], ...byPrimary })!;
  const steps = [() => chainState.extend([], extension.block), () => chainState.apply(extension)];
  t.strictSame(steps.map(checksOf), [quorum.length, quorum.length]);
});

for (const protocol of ['pbft', 'raft'] as const) {
  const world = new EpochWorld(undefined, { protocol, parameters: limits }, acceptsAll);
  const { genesis } = world;
  const forged = world.bundle(withoutSignatures(controlFor(world.epoch, { changes: lowerPolicy, by: quorum })));

  t.test(`[EPO-37] ${protocol}: no chain state enters an epoch that a client would refuse`, async (t) => {
    const extension = world.chainState.build([], { bundles: [forged], ...byPrimary })!;
    const chainState = new ChainState({ crypto: native, genesis });
    t.throws(() => chainState.apply(extension), /epoch-control/);
    t.has(chainState, { height: 0, ended: null });
  });

  t.test(`[REQ-3] ${protocol}: the mempool checks the limits and a change's signatures itself`, async (t) => {
    const core = makeCore({ genesis, self: asReplicaId(1), crypto: native }, noMarks, asMillis(1));
    const bundles = Object.values(oversized).map((transactions) => bundleOf(world, ...transactions));
    const { admissions } = core.step(submitted(...bundles, forged), asMillis(2));
    t.strictSame(
      admissions.map(({ code }) => code),
      [...bundles.map(() => 'bundle-invalid'), 'control-refused'],
    );
  });
}

t.test('[CFT-V-2] in crash-fault mode a block is built from its value as in every release', async (t) => {
  const { genesis, chainState } = new EpochWorld(undefined, { protocol: 'raft', parameters: limits });
  const bundles = [bundleOf({ genesis }, new Uint8Array(2_049))];
  t.strictSame(chainState.build([], { bundles, ...byPrimary })?.block.bundles, bundles);
});

t.test('[REQ-3] a recording with a refused, oversized bundle can be read', async (t) => {
  const step = { now: asMillis(1), inputs: submitted(bundleOf(open, new Uint8Array(2_049))) };
  const context = { sha256: native.sha256, parameters: open.epoch.parameters };
  t.has(decodeStep(Buffer.concat(encodeStep(step)), context), { inputs: [{ type: 'bundle' }] });
});

t.test('[EPO-15] a single-operator change drops the batches with a change that has arrived unchecked', async (t) => {
  const { genesis, epoch: first } = new EpochWorld();
  const move = controlFor(first, { changes: [{ change: 'change-address', name: 'b', address: null }], by: ['b'] });
  const solo = near({ genesis });
  const ending = solo.block({ bundles: [newSession(solo).bundle([move])] });
  const next = solo.chain[0]!.next!;
  // The last change never fits, but a peer checks its signatures from the next epoch on, and would refuse a relay.
  const names = [
    controlFor(first, { changes: lowerPolicy, by: quorum }),
    controlFor(next, { changes: lowerPolicy, by: quorum }),
    withoutSignatures(controlFor(next, { changes: [{ change: 'remove-member', name: 'nobody' }], by: quorum })),
  ].map((control) => receive(solo, 2, [newSession(solo).bundle([control])]));
  solo.decide(ending);

  const inherited = { chainState: solo.core.successor!, lowest: asHeight(1) };
  const options = { genesis, document: next, self: asReplicaId(solo.self), crypto: native };
  const core = makeCore(options, { ...noMarks, inherited }, asMillis(solo.now));
  core.inheritFrom(solo.core);
  const kept = reported(core.step(solo.others.map(connected), asMillis(solo.now)), 'held');
  t.strictSame([...new Set(kept)], [names[0]]);
});

for (const [n, liars] of [
  [4, [3]],
  [7, [5, 6]],
] as const)
  t.test(
    `[BLK-12] A63 ${liars.length} of ${n} keep an unsigned change for the next epoch in their lanes`,
    async (t) => {
      const { cluster, client } = begin({ n, operators: true });
      for (const liar of liars) cluster.byzantine.add(liar);
      const honest = others(cluster, ...liars);
      const operators = new Operators(cluster);

      // An honest operator rotates its key. The liars see the block, and so know the next epoch before it begins.
      let hasLied = false;
      between(cluster, 0, (step, inputs, now) => {
        const ready = step(inputs, now);
        const proposed = ready.send.find(({ message }) => message.kind === 'pre-prepare')?.message;
        if (proposed?.kind !== 'pre-prepare' || hasLied) return ready;
        const { crypto, genesis } = cluster;
        const next = new ChainState({ crypto, genesis }).extend([], proposed.block);
        if ('refused' in next || next.next === null) throw new Error('the first block ends the epoch');

        const unsigned = opened(controlFor(next.next, { changes: lowerPolicy, by: [] }));
        const signatures = next.next.members.map(({ operatorKey }) => ({
          operatorKey: operatorKey!,
          signature: zeros,
        }));
        const bundle = new SimClient(genesis, 'mallory').bundle([encodeControl({ ...unsigned, signatures })]);
        for (const liar of liars) for (const to of honest) cluster.inject(liar, to, batch([bundle]));
        hasLied = true;
        return ready;
      });
      const rotation = operators.rekey(1, [1]);
      cluster.submit(1, rotation);
      t.ok(cluster.until(() => everywhere(cluster, rotation, honest), 4 * T) && hasLied);

      cluster.run(8 * T);
      t.ok(orders(cluster, client, { at: 2, ids: honest }));
      t.strictSame([cluster.latestEpoch.epoch, started(cluster)], [1, []]);
    },
  );

t.test(
  '[BLK-12] a primary accepts no own block above the limits, which it could not read after a restart',
  async (t) => {
    const cluster = new Cluster({ parameters: { blockBundlesMax: 1 } });
    cluster.run(T);
    const s: PbftState = Reflect.get(cluster.nodes[0]!.core!, 's');
    const bundles = [1, 2].map((byte) => bundleOf(cluster, Uint8Array.of(byte)));

    t.equal(proposeBlock(s, bundles, byPrimary.time), null);
    t.strictSame(s.chain, []);
    t.equal(proposeBlock(s, bundles.slice(1), byPrimary.time)?.bundles.length, 1);
  },
);
