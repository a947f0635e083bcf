// One operator ends epoch after epoch by changing its own member. That must void nothing that others have signed
// (docs/explain/adr/0026-no-veto.md).

import t from 'tap';
import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { asEpoch, asHash } from '../../../protocol/base/types.ts';
import { thisBuild } from '../../../protocol/base/versions.ts';
import { encodeGrant, NO_END } from '../../../protocol/chain/grant.ts';
import { type Change, controlFlaw, encodeControl } from '../../../protocol/epoch/control.ts';
import { decodeEpoch, encodeEpoch, lastAgreedEpoch } from '../../../protocol/epoch/document.ts';
import { rulesPayload } from '../../../protocol/epoch/rules.ts';
import { judgeControl, judgeRecovery } from '../../../protocol/epoch/successor.ts';
import { EpochChain } from '../../../protocol/verify/epoch-chain.ts';
import { frameSigningBytes } from '../../../protocol/wire/codec.ts';
import {
  controlFor,
  EpochWorld,
  opened,
  operatorKey,
  recovering,
  rekey,
  replicaKey,
  sha256,
} from '../../support/core/epoch-world.ts';

const names = ['a', 'b', 'c', 'd', 'e'];
const by = ['a', 'b', 'c', 'd'];
const parameters = { window: 2, checkpointInterval: 4 };
const removal: Change = { change: 'remove-member', name: 'e' };
const policy: Change = { change: 'set-policy', policy: { signatures: 4 } };
const move = (name: string, port: number): Change => ({
  change: 'change-address',
  name,
  address: `ws://${name}:${port}`,
});

class World extends EpochWorld {
  constructor(more: ConstructorParameters<typeof EpochWorld>[1] = {}) {
    super(names, { parameters, ...more });
  }

  signed(...changes: Change[]): Bytes {
    return controlFor(this.epoch, { changes, by });
  }

  /** The operator of e changes its address alone. */
  veto(): void {
    this.idle(4).end({ changes: [move('e', 1 + this.height)], by: ['e'] });
  }

  verdict(transaction: Bytes): string {
    const control = opened(transaction);
    const next = controlFlaw(native, this.epoch.chainId, control) ?? judgeControl(this.epoch, control, null);
    return 'refused' in next ? next.refused : 'valid';
  }
}

t.test('EPO-33 EPO-34: a change outlives single-operator changes, runs once, and every verifier follows', async (t) => {
  const w = new World();
  const files = [w.signed(removal)];
  for (let i = 0; i < 3; i++) {
    w.veto();
    files.push(w.signed(policy));
    t.strictSame(decodeEpoch(sha256, encodeEpoch(w.epoch)), w.epoch);
  }
  t.same(w.epoch.ownChanges, { agreed: { epoch: 0, hash: w.documents[0]!.hash }, changedIn: [0, 0, 0, 0, 3] });
  for (const file of files) t.equal(w.verdict(file), 'valid');
  const wrong = (body: object) => w.verdict(controlFor(w.epoch, { changes: [policy], by, body }));
  t.equal(wrong({ epoch: 4 }), 'control-epoch');
  for (const epoch of [0, 3]) t.equal(wrong({ epoch, epochHash: asHash(new Uint8Array(32)) }), 'control-epoch');

  w.decide(w.bundle(files[1]!));
  t.equal(lastAgreedEpoch(w.epoch).epoch, 4);
  for (const file of files) t.equal(w.verdict(file), 'control-epoch');
  const again = w.signed(removal);
  w.veto();
  for (const file of files) t.equal(w.verdict(file), 'control-epoch', 'no single-operator change brings a file back');
  w.decide(w.bundle(again));
  const chain = new EpochChain({ genesis: w.genesis, crypto: native });
  for (const link of w.links) chain.add(link);
  t.same([chain.last, chain.last.members.length], [w.epoch, 4]);
});

t.test(
  'EPO-34: a single-operator change outlives those of other members, and runs once with any of its signatures',
  async (t) => {
    const w = new World();
    const file = w.signed(move('a', 1));
    const other = w.signed(removal);
    const rival = w.signed(move('a', 2));
    const { payload, signatures, joins } = opened(file);
    const isOwn = ({ operatorKey: key }: (typeof signatures)[number]) =>
      toHex(key) === toHex(operatorKey('a').publicKey);
    const stripped = encodeControl({ payload, joins, signatures: signatures.filter(isOwn) });
    w.veto();
    w.idle(4).decide(w.bundle(stripped));
    t.equal(w.verdict(w.signed(move('a', 2))), 'valid');
    w.end({ changes: [move('a', 3)], by });
    w.veto();
    for (const each of [file, stripped, rival]) t.equal(w.verdict(each), 'control-epoch');
    t.equal(w.verdict(other), 'valid');
  },
);

t.test('EPO-34: a recovery names exactly its epoch', async (t) => {
  const w = new World();
  w.veto();
  const { block, certificate } = w.idle(1).blocks.at(-1)!;
  const changes = recovering(w.epoch, block.headerBytes, certificate);
  t.has(judgeRecovery(native.sha256, w.epoch, opened(controlFor(w.documents[0]!, { changes, by }))), {
    refused: 'control-epoch',
  });
  t.match(judgeRecovery(native.sha256, w.epoch, opened(w.signed(...changes))), {
    members: { length: 5 },
    ownChanges: undefined,
  });
});

t.test('EPO-34 GRANT-3 GRANT-8: a revocation outlives single-operator changes, and no grant runs twice', async (t) => {
  const issuer = replicaKey('issuer');
  const w = new World({ issuers: [toHex(issuer.publicKey)] });
  const { client } = w.bundle('x');
  const grant = (epoch: number, serial: number, share: number) =>
    w.bundle(
      encodeGrant(
        w.epoch.chainId,
        { issuer: issuer.publicKey, client, epoch, serial, share, end: NO_END },
        issuer.sign,
      ),
    );
  const problems = (...bundles: ReturnType<typeof grant>[]) =>
    bundles.map((each) => w.chainState.accessProblem([], each));
  w.decide(grant(0, 5, 10));
  w.veto();
  w.veto();
  t.strictSame(decodeEpoch(sha256, encodeEpoch(w.epoch)), w.epoch);
  t.same(problems(grant(0, 5, 10), grant(2, 5, 10), grant(3, 6, 0), grant(1, 6, 0)), [
    ...Array(3).fill('grant-refused'),
    null,
  ]);
  w.decide(grant(0, 6, 0));
  t.same(problems(w.bundle('x'), grant(0, 5, 10)), ['not-granted', 'grant-refused']);
  w.end({ changes: [policy], by });
  t.same(problems(grant(2, 7, 10), grant(3, 6, 10)), [null, 'grant-refused'], 'and every other change');
});

t.test('EPO-34 VER-7: a member cannot void its statement by replacing its key', async (t) => {
  const w = new World();
  const rules = thisBuild.rules + 1;
  const stated = (name: string, known = rules) => {
    const { publicKey, sign } = replicaKey(name);
    return {
      publicKey,
      known,
      signature: sign(frameSigningBytes(w.epoch.chainId, 'hello', rulesPayload(asEpoch(0), known))),
    };
  };
  const raise = (...statements: ReturnType<typeof stated>[]) =>
    w.verdict(controlFor(w.documents[0]!, { changes: [{ change: 'set-rules', rules, statements, behind: [] }], by }));
  w.idle(4).end({ changes: [rekey('e', 'e2')], by: ['e'], joins: { e2: 4 } });
  const a = stated('a');
  const b = stated('b');
  const c = stated('c');
  const d = stated('d');
  for (const key of ['e', 'e2']) t.equal(raise(a, b, c, d, stated(key)), 'valid');
  t.equal(raise(a, b, c, d), 'control-rules-unconfirmed');
  t.equal(raise(a, b, c, d, stated('e', rules - 1)), 'control-rules-unconfirmed');
  t.equal(raise(a, b, c, stated('e'), stated('e2')), 'control-rules-unconfirmed', 'd has not changed its key');
});
