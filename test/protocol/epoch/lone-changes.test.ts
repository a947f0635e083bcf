// The limits of rules 6 on the epochs that operators begin alone, and the warnings about such operators.

import t from 'tap';
import { describeLoneLimit } from '../../../cli/reconfigure/epoch-plan.ts';
import { concat } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { runNetworkChecks } from '../../../daemon/inspect/reports/network-checks.ts';
import { asEpoch, asHeight, asReplicaId, asWallTime } from '../../../protocol/base/types.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { type Change, encodeControl } from '../../../protocol/epoch/control.ts';
import { controlVerdict } from '../../../protocol/epoch/control-verdict.ts';
import { verifyControl } from '../../../protocol/epoch/successor.ts';
import { EpochChain } from '../../../protocol/verify/epoch-chain.ts';
import {
  controlFor,
  type Draft,
  EpochWorld,
  encodeEnd,
  opened,
  raisingRules,
  recovering,
  rekey,
  set,
} from '../../support/core/epoch-world.ts';

const LONGEST_ADDRESS = `wss://${'h'.repeat(253)}:65535/${'p'.repeat(200)}`;
const QUORUM = ['a', 'b', 'c'];

class World extends EpochWorld {
  constructor(rules: number, names = 'abcd') {
    super([...names], { rules, parameters: { window: 1, checkpointInterval: 4 } });
  }

  /** Returns a change of this member's address, with as many entries as given, which its operator signs alone. */
  move(name: string, entries = 1): Draft {
    const change: Change = { change: 'change-address', name, address: `ws://${name}:${1 + this.epoch.epoch}` };
    return { changes: Array(entries).fill(change), by: [name] };
  }

  verdict(draft: Draft): string {
    const next = verifyControl(native, this.epoch, opened(controlFor(this.epoch, draft)), asHeight(this.height + 1));
    return 'refused' in next ? next.refused : 'valid';
  }

  /** Gives these operators 30 turns, in which each acts alone if it may. Returns the number of new epochs. */
  exhaust(names: string): number {
    const before = this.epoch.epoch;
    for (let turn = 0; turn < 30; turn++) {
      const draft = this.move(names[turn % names.length]!);
      if (this.verdict(draft) === 'valid') this.end(draft);
    }
    return this.epoch.epoch - before;
  }

  /** Makes lone changes at the pace of rules 5. */
  swell(name: string, count: number, entries = 1): void {
    for (let i = 0; i < count; i++) this.idle(4).end(this.move(name, entries));
  }

  verified(): EpochChain {
    const chain = new EpochChain({ genesis: this.genesis, crypto: native });
    for (const link of this.links) if ('refused' in chain.add(link)) throw new Error('a verifier refuses an epoch');
    return chain;
  }

  warnings() {
    return runNetworkChecks({ document: this.verified().last, members: [], reports: [] });
  }
}

t.test('EPO-39: all operators together add at most n+16 epochs alone, and each keeps its first change', async (t) => {
  for (const names of ['abcd', 'abcdefg']) {
    const world = new World(6, names);
    t.equal(world.exhaust('a'), 16, 'one operator, without a wait');
    t.equal(world.verdict(world.move('a')), 'control-unauthorised');

    for (const name of names.slice(1)) {
      world.end({ changes: [rekey(name, `${name}2`)], by: [name], joins: { [`${name}2`]: world.height } });
      t.equal(world.exhaust(name), 0, `${name} has revoked its key at once, and has no second change`);
    }
    t.equal(world.exhaust(names), 0);
    t.equal(world.verified().last.epoch, names.length + 15, 'the worst order');
    t.equal(new World(6, names).exhaust(names), 16, 'in turns');
  }
});

t.test('EPO-39: a lone change is small', async (t) => {
  const name = 'n'.repeat(32);
  const { epoch } = new EpochWorld([name, 'b', 'c', 'd']);
  const far: Change = { change: 'change-address', name, address: LONGEST_ADDRESS };
  const body = { validUntil: asHeight(Number.MAX_SAFE_INTEGER) };
  const last = { ...epoch, epoch: asEpoch(Number.MAX_SAFE_INTEGER) };
  const moves = controlFor(last, { changes: [far, far], by: [name], body });
  const moveAndKey = controlFor(last, {
    changes: [far, rekey(name, 'a2')],
    by: [name],
    joins: { a2: 2 ** 53 - 1 },
    body,
  });
  t.equal(Math.max(moves.length, moveAndKey.length), 1_250, 'the largest that the format has');

  const world = new World(6);
  t.equal(world.verdict(world.move('a', 2)), 'valid');
  t.equal(world.verdict(world.move('a', 3)), 'control-unauthorised', 'also as the first single-operator change');
  t.equal(world.verdict({ ...world.move('a', 3), by: ['a', 'b'] }), 'control-unauthorised', 'or with an accomplice');
  t.equal(world.verdict({ ...world.move('a', 32), by: QUORUM }), 'valid');

  // The other parts of a control transaction take no padding.
  t.equal(world.verdict({ ...world.move('a'), by: ['a', 'stranger'] }), 'control-signer-unknown');
  t.equal(world.verdict({ ...world.move('a'), joins: { e: 0 } }), 'control-join-unneeded');
  const twoKeys = { changes: [rekey('a', 'a2'), rekey('a', 'a3')], by: ['a'], joins: { a2: 0, a3: 0 } };
  t.equal(world.verdict(twoKeys), 'control-join-unneeded');
  const control = opened(controlFor(world.epoch, world.move('a')));
  const padding = new Uint8Array(1);
  for (const padded of [
    concat(encodeControl(control), padding),
    encodeControl({ ...control, payload: concat(control.payload, padding) }),
    encodeControl({ ...control, signatures: [...control.signatures, ...control.signatures] }),
  ])
    t.throws(() => opened(padded));
});

t.test(
  'EPO-39: only a change of another kind, with the signatures of the policy, starts the count again',
  async (t) => {
    const world = new World(6);
    const agreed = { changes: [set('heartbeatMs', 77)], by: QUORUM };
    world.end(agreed);
    world.exhaust('d');
    const { block, certificate } = world.idle(200).blocks.at(-1)!;
    const own = world.move('d').changes;

    const attempts: Record<string, readonly Change[]> = {
      'after many blocks': own,
      'with a parameter': [...own, set('heartbeatMs', 78)],
      "with another member's address": [...own, ...world.move('a').changes],
      'a new operator key': [{ change: 'replace-operator-key', name: 'd', operatorKey: null }],
      'its own suspension': [{ change: 'suspend-member', name: 'd' }],
      'later rules': [raisingRules(world.epoch, 7)],
    };
    for (const [attempt, changes] of Object.entries(attempts))
      for (const by of [['d'], ['c', 'd']]) t.equal(world.verdict({ changes, by }), 'control-unauthorised', attempt);

    const recovery = recovering(world.epoch, block.headerBytes, certificate);
    t.equal(world.verdict({ changes: recovery, by: ['d'] }), 'control-recovery');
    const signedFor = (epoch: number) => ({ epoch: asEpoch(epoch), epochHash: world.documents[epoch]!.hash });
    t.equal(world.verdict({ ...agreed, body: signedFor(0) }), 'control-epoch', 'a replay of the agreed change');
    t.equal(world.verdict({ ...world.move('d'), body: signedFor(1) }), 'control-epoch', 'as if it were the first');

    world.end({ changes: [rekey('d', 'd2')], by: QUORUM, joins: { d2: world.height } });
    t.equal(world.exhaust('d'), 0, 'neither a new key nor a quorum makes a single-operator change agreed');
    world.end({ changes: [set('heartbeatMs', 78)], by: QUORUM });
    t.equal(world.exhaust('d'), 16);
  },
);

t.test('EPO-39: admission, voting and a verifier refuse the change beyond the limit', async (t) => {
  const world = new World(6);
  world.exhaust('d');
  const control = controlFor(world.epoch, world.move('d'));
  const bundle = world.bundle(control);
  t.equal(controlVerdict(bundle, native, world.epoch), 'unfit');

  // Faulty members apply a policy of one signature, and so build and certify the block.
  const { epoch, chainState } = world;
  const lax = new ChainState({ crypto: native, genesis: world.genesis });
  const laxEpoch = { ...epoch, policy: { signatures: 1 } };
  lax.load(chainState.dump());
  Object.defineProperty(lax, 'document', { value: laxEpoch });
  const time = asWallTime(chainState.head.header.time + 1);
  const { block } = lax.build([], { bundles: [bundle], time, proposer: asReplicaId(0) })!;
  t.ok('refused' in chainState.extend([], block));

  const proof = encodeEnd(laxEpoch, { headerBytes: block.headerBytes, certificate: world.certify(block), control });
  t.has(world.verified().add(proof), { refused: 'epoch-control', field: 'control.signatures' });
});

t.test('EPO-39 WHY-25: a network beyond the limits adopts rules 6, and its old epochs stay valid', async (t) => {
  const world = new World(5);
  world.swell('d', 16);
  world.swell('a', 2);
  t.equal(world.verdict(world.move('d')), 'control-too-soon');

  world.swell('d', 1);
  world.swell('c', 1, 32);
  world.end({ ...world.move('b', 32), by: QUORUM });
  t.match(world.warnings(), [{ code: 'proofs-swell', words: '`synod change param rules 6`' }]);

  const { epoch, hash } = world.epoch;
  const adoption = { changes: [raisingRules(world.epoch, 6)], by: ['a', 'b', 'd'], body: { epoch, epochHash: hash } };
  world.swell('d', 17);
  t.equal(world.end(adoption).rules, 6);
  t.strictSame(world.warnings(), []);
  t.equal(world.exhaust('d'), 16);
  t.strictSame(world.verified().last, world.epoch);
});

t.test('WHY-25: under rules 6, operators are warned before and when they need a quorum', async (t) => {
  const world = new World(6);
  const limitFor = (draft: Draft) => describeLoneLimit(world.epoch, opened(controlFor(world.epoch, draft)));
  for (const name of 'adddddd') world.end(world.move(name));
  t.strictSame(world.warnings(), []);

  world.end(world.move('d'));
  t.match(world.warnings(), [{ code: 'own-changes-limit', who: ['a', 'd'], words: 'after 8 more, a further change' }]);
  t.equal(limitFor(world.move('a')), null);

  world.exhaust('d');
  t.match(world.warnings(), [{ words: /; a further change of a or d needs a quorum of 3 .* starts the count again/ }]);
  t.match(limitFor(world.move('a')), /^the operator of a may no longer sign alone/);
  t.equal(limitFor(world.move('b')), null);
  t.equal(limitFor({ ...world.move('a'), by: QUORUM }), null);

  world.end({ changes: [set('heartbeatMs', 77)], by: QUORUM });
  t.strictSame(world.warnings(), []);
});
