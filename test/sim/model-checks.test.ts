// Each condition of lab/sim/checks/model-checks.ts refuses a history that breaks it, and accepts the nearest one that
// does not. The same check catches bugs in the real core, here and in test/support/planted/pbft.ts.
// Suite: long.

import t from 'tap';
import { native } from '../../crypto/native.ts';
import { ModelChecks } from '../../lab/sim/checks/model-checks.ts';
import { simulate } from '../../lab/sim/run.ts';
import { SimClient } from '../../lab/sim/users/clients.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { SimReplica } from '../../lab/sim/world/replica.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import {
  asHash,
  asHeight,
  asReplicaId,
  asView,
  asWallTime,
  type Hash,
  type Height,
} from '../../protocol/base/types.ts';
import type { Block } from '../../protocol/chain/block.ts';
import type { EpochEnd } from '../../protocol/core.ts';
import { ChainState } from '../../protocol/engine/chain-state.ts';
import { genesisEpoch } from '../../protocol/epoch/document.ts';
import type { PbftState } from '../../protocol/pbft/state.ts';
import type { ReplicaMessage } from '../../protocol/wire/replica-messages.ts';
import { Wrong } from '../support/planted/pbft.ts';

t.setTimeout(0);

const document = genesisEpoch(native.sha256, new Cluster({ parameters: { window: 1 } }).genesis);
const { epoch } = document;
/** With the faulty node 3, two of the honest nodes 0, 1 and 2 are a quorum. */
const OTHERS = [1, 2];

interface Link {
  readonly height: Height;
  readonly hash: Hash;
  readonly parent: Hash;
}

/** Returns the blocks of a chain by height. Chains with different names share only the start block. */
function chain(name: number): (height: number) => Link {
  const hashAt = (height: number) =>
    height === 0 ? document.start.hash : asHash(new Uint8Array(32).fill(name + height));
  return (height) => ({ height: asHeight(height), hash: hashAt(height), parent: hashAt(height - 1) });
}
const a = chain(100);
const b = chain(200);

const certificate = (view: number, { height, hash }: Link): Certificate => ({
  phase: 'prepare',
  epoch,
  view: asView(view),
  height,
  hash,
  signatures: [],
});

class History {
  readonly checks = new ModelChecks(document, (node) => node === 3);

  prepare(nodes: readonly number[], view: number, { hash, ...header }: Link): this {
    const block = { hash, header } as Block; // the check reads nothing else
    for (const node of nodes) this.checks.said(node, { kind: 'pre-prepare', epoch, view: asView(view), block });
    return this;
  }

  commit(nodes: readonly number[], view: number, { height, hash }: Link): this {
    for (const node of nodes) this.checks.said(node, { kind: 'commit', epoch, view: asView(view), height, hash });
    return this;
  }

  decide(view: number, ...blocks: Link[]): this {
    for (const block of blocks) this.prepare(OTHERS, view, block).commit(OTHERS, view, block);
    return this;
  }

  ask(nodes: readonly number[], view: number, prepared: Certificate | null = null): this {
    for (const node of nodes)
      this.checks.said(node, { kind: 'view-change', epoch, view: asView(view), commit: null, prepared });
    return this;
  }

  /** Starts node 0 in quarantine. */
  forget(nonce = 1): this {
    this.checks.started(0, true);
    this.checks.said(0, { kind: 'fetch-standing', epoch, nonce: Uint8Array.of(nonce) });
    return this;
  }

  answer(nodes: readonly number[], prepared: Certificate | null = null): this {
    const rest = { epoch, nonce: Uint8Array.of(1), commit: null, stable: null, asked: null };
    for (const node of nodes) this.checks.said(node, { kind: 'standing', prepared, ...rest });
    return this;
  }

  readmit(view: number, bound: number, prepared: Certificate): this {
    const readmit = { view: asView(view), height: asHeight(bound), prepared };
    this.checks.stepped(0, { records: [], ended: null, readmit });
    return this;
  }

  endEpoch(height: number): this {
    // The check reads nothing else.
    const ended = { endsQuarantine: true, next: { start: a(height) as object } } as EpochEnd;
    this.checks.stepped(0, { records: [], ended, readmit: null });
    return this;
  }
}

/** `history` must pass if `isRight`, and otherwise fail with the message. */
function condition(title: string, message: RegExp, history: (h: History, isRight: boolean) => void): void {
  t.test(title, async (t) => {
    t.doesNotThrow(() => history(new History(), true));
    t.throws(() => history(new History(), false), { check: 'step-of-the-model', message });
  });
}

condition('PBFT-VC-1: no vote in a view that was left', /after it has left/, (h, isRight) =>
  h.ask([0], 1).prepare([isRight ? 1 : 0], 0, a(1)),
);
condition('PBFT-C-1: a commit needs a quorum of prepares', /no quorum has prepared/, (h, isRight) =>
  h.prepare(isRight ? OTHERS : [1], 0, a(1)).commit([0], 0, a(1)),
);
condition('PBFT-PP-9: one chain in a view', /second chain/, (h, isRight) =>
  h
    .prepare([1], 0, b(1))
    .prepare([0], 0, a(1))
    .prepare([0], 0, isRight ? a(2) : b(2)),
);
condition('PBFT-PP-2: no vote beyond the horizon', /beyond the horizon/, (h, isRight) => {
  if (isRight) h.decide(0, a(1));
  for (const height of [1, 2, 3, 4, 5]) h.prepare([0], 0, a(height));
});
condition('PBFT-NV-1: a base needs a quorum of view-changes', /extends no base/, (h, isRight) =>
  h.ask(isRight ? OTHERS : [1], 1).prepare([0], 1, a(1)),
);
condition('PBFT-NV-2: a prepare extends the latest lock', /extends no base/, (h, isRight) =>
  h
    .decide(0, a(1))
    .ask(OTHERS, 1, certificate(0, a(1)))
    .prepare([0], 1, isRight ? a(2) : b(1)),
);
condition('PBFT-NV-2: only a decided block replaces a base', /extends no base/, (h, isRight) => {
  h.prepare(OTHERS, 0, a(1))
    .ask([1], 1, certificate(0, a(1)))
    .ask([2], 1)
    .ask(OTHERS, 2);
  h.prepare([1], 2, b(1)).prepare(OTHERS, 2, b(2));
  if (isRight) h.commit(OTHERS, 2, b(2));
  h.prepare([0], 1, b(1));
});
condition('PBFT-VC-2: a view-change shows the lock', /earlier than a commit/, (h, isRight) =>
  h.decide(0, a(1), a(2)).ask([1], 1, certificate(0, a(isRight ? 2 : 1))),
);
condition('PBFT-VC-2: a lock is prepared', /not prepared/, (h, isRight) =>
  h.decide(0, a(1)).ask([1], 1, certificate(0, a(isRight ? 1 : 2))),
);
condition('PBFT-VC-6: views are asked for one by one', /before a quorum/, (h, isRight) =>
  h.ask(isRight ? OTHERS : [1], 1).ask([0], 2),
);
condition('REC-1: no vote in quarantine', /in quarantine/, (h, isRight) =>
  h.forget().prepare([isRight ? 1 : 0], 0, a(1)),
);
condition('REC-2: no answer in quarantine', /in quarantine/, (h, isRight) => h.forget().answer([isRight ? 1 : 0]));

const passBound = (h: History) => h.decide(0, a(1), a(2), a(3), a(4), a(5));
const lock = certificate(0, a(5));

condition('REC-2: answers need a fresh nonce', /answers of no quorum/, (h, isRight) =>
  passBound(
    h
      .forget(isRight ? 2 : 1)
      .forget(1)
      .answer(OTHERS),
  ).readmit(0, 4, lock),
);
condition('REC-3: a quorum of others must answer', /answers of no quorum/, (h, isRight) =>
  passBound(h.forget().answer(isRight ? OTHERS : [1])).readmit(0, 4, lock),
);
condition('REC-3: the bound is 4 W above the answers', /answers of no quorum/, (h, isRight) =>
  passBound(h.forget().answer(OTHERS)).readmit(0, isRight ? 4 : 3, lock),
);
condition('REC-3: a later answer with a lower lock counts too', /answers of no quorum/, (h, isRight) => {
  h.forget().prepare(OTHERS, 0, b(1)).prepare(OTHERS, 0, b(2));
  h.answer(OTHERS, certificate(0, b(2)));
  h.ask(OTHERS, 1).prepare(OTHERS, 1, a(1));
  if (isRight) h.answer(OTHERS, certificate(1, a(1)));
  h.decide(1, a(1), a(2), a(3), a(4), a(5), a(6));
  h.readmit(1, 5, certificate(1, a(6)));
});
condition('REC-4: the view of the decision is given up', /decided nothing above/, (h, isRight) => {
  h.forget().answer(OTHERS).ask(OTHERS, 1).decide(1, a(1), a(2), a(3), a(4), a(5));
  h.readmit(isRight ? 1 : 0, 4, certificate(1, a(5)));
});
condition('REC-4: the new lock is above the bound', /without a prepared certificate/, (h, isRight) =>
  passBound(h.forget().answer(OTHERS)).readmit(0, 4, certificate(0, a(isRight ? 5 : 4))),
);
condition('REC-4: a vote after the quarantine is judged by the forgotten ones', /second chain/, (h, isRight) => {
  h.prepare([0], 0, isRight ? a(1) : b(1));
  passBound(h.forget().answer(OTHERS)).readmit(0, 4, lock).prepare([0], 0, a(6));
});
condition('REC-14: the epoch ends above the answers', /may have ended before/, (h, isRight) =>
  h
    .decide(0, a(1))
    .forget()
    .answer(OTHERS, certificate(0, a(1)))
    .endEpoch(isRight ? 2 : 1),
);
condition('REC-14: the answers still count while a readmission is written', /may have ended before/, (h, isRight) => {
  h.decide(0, a(1))
    .forget()
    .answer(OTHERS, certificate(0, a(1)));
  h.decide(0, a(2), a(3), a(4), a(5), a(6)).readmit(0, 5, certificate(0, a(6)));
  h.endEpoch(isRight ? 7 : 1);
});

/** Goes on in its view after the others have decided another chain. */
class StaysWhenContradicted extends Wrong {
  protected override spoil({ view }: PbftState): void {
    Object.defineProperty(view, 'contradicted', { get: () => false, set: () => {} });
  }
}

t.test(
  'PBFT-PP-9: a real core that votes for a second chain is caught, though it signs no position twice',
  async (t) => {
    const play = (Replica: typeof SimReplica) => {
      const cluster = new Cluster({ Replica });
      const { genesis } = cluster;
      const view = asView(0);
      const chainState = new ChainState({ crypto: native, genesis });
      const content = (name: string) => ({
        bundles: [new SimClient(genesis, name).bundle([Buffer.from(name)])],
        time: asWallTime(Math.floor(cluster.now)),
        proposer: asReplicaId(0),
      });
      const x = chainState.build([], content('x'))!;
      const y = chainState.build([], content('y'))!;
      const z = chainState.build([y], content('z'))!;
      // The faulty primary shows x to node 3, and decides y with the others.
      cluster.crash(0);
      // Otherwise the primary would be convicted first, and its view would end (ACC-5).
      cluster.tamper = (_, __, message) => (message.kind === 'shown-votes' ? null : message);
      for (const to of [1, 2, 3]) {
        cluster.inject(0, to, { kind: 'pre-prepare', epoch, view, block: (to === 3 ? x : y).block });
        cluster.inject(0, to, { kind: 'commit', epoch, view, height: asHeight(1), hash: y.block.hash });
      }
      t.ok(cluster.until(() => cluster.height(3) === 1, genesis.initial.parameters.viewTimeoutMs));
      cluster.inject(0, 3, { kind: 'pre-prepare', epoch, view, block: z.block });
      cluster.run(50);
    };
    t.doesNotThrow(() => play(SimReplica));
    t.throws(() => play(StaysWhenContradicted), { check: 'step-of-the-model', message: /node-3 .* second chain/ });
  },
);

t.test('a liar that passes on the view-changes of honest replicas does not exempt them from the check', async (t) => {
  // In this run the model once took six of seven replicas for faulty, and so missed their votes.
  const run = { seed: 101_822, n: null, ms: 30_000, realSignatures: null };
  t.equal(simulate(run).failure, null);
  const cluster = new Cluster({});
  const honest = asReplicaId(1);
  const seen = [] as ReplicaMessage[];
  cluster.tamper = (from, _, message) => {
    if (from === honest) seen.push(message);
    return message;
  };
  t.ok(cluster.until(() => seen.length > 0, 5_000));
  cluster.sign(honest, seen[0]!);
  t.notOk(cluster.isFaulty(honest));
  cluster.sign(honest, { ...seen[0]! });
  t.ok(cluster.isFaulty(honest), 'any other message in its name does');
});
