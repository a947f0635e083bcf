// Epoch proofs lead from the genesis document to the members of any epoch, also across recoveries.

import t from 'tap';
import type { Bytes } from '../../../crypto/bytes.ts';
import { leafHash } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import { portable } from '../../../crypto/portable.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { asEpoch, asHash, asHeight } from '../../../protocol/base/types.ts';
import {
  buildTransactionReceipt,
  decodeEpochProof,
  EpochChain,
  verifyDecided,
} from '../../../protocol/verify/verify.ts';
import { adding, controlFor, EpochWorld, longWorld, rekey, sha256 } from '../../support/core/epoch-world.ts';
import {
  altered,
  block,
  certify,
  chainOf,
  ending,
  entry,
  epoch0,
  forged,
  headAt,
  link1,
  link2,
  linkOf,
  move,
  noMsgpack,
  prepared2,
  receiptAt,
  recovery,
  recoveryAt,
  recoveryProof,
  tag,
  weakened,
  world,
} from '../../support/core/three-epochs.ts';
import { codeOf, must } from '../../support/wire/fixtures.ts';
import { noHeader, other } from '../../support/wire/proofs.ts';

t.setTimeout(0);
const abc = ['a', 'b', 'c'];

t.test('[EPO-11] [WIRE-34] from the genesis document alone to the members of any epoch', async (t) => {
  const world = longWorld();
  const { links } = world;
  t.equal(links.length, 4);
  for (const crypto of [native, portable]) {
    const chain = new EpochChain({ genesis: world.genesis, crypto });
    for (const link of links) t.equal(codeOf(chain.add(link)), 'ok');
    t.same(chain.last.hash, world.epoch.hash);
    t.strictSame(
      chain.last.members.map(({ name }) => name),
      ['a', 'c', 'd', 'e'],
    );
    t.same(chain.proofs, links);
    t.equal(codeOf(chain.add(links[1]!)), 'ok', 'again is no harm');
    t.equal(chain.proofs.length, 4);
    // Every block, of every epoch.
    for (const { block, certificate } of world.blocks)
      t.equal(
        codeOf(
          verifyDecided(
            {
              headerBytes: block.headerBytes,
              links: [],
              certificate,
              inclusion: world.inclusionAt(block.header.height),
            },
            { genesis: world.genesis, crypto, epochs: chain },
          ),
        ),
        'ok',
      );
  }
  const ignorant = new EpochChain({ genesis: world.genesis, crypto: native });
  t.equal(codeOf(ignorant.add(links[1]!)), 'certificate-epoch', 'one after the other');
  const { block, certificate } = world.blocks.at(-1)!;
  const decided = { headerBytes: block.headerBytes, links: [], certificate };
  t.equal(
    codeOf(verifyDecided(decided, { genesis: world.genesis, crypto: native, epochs: ignorant })),
    'certificate-epoch',
  );
  t.equal(codeOf(verifyDecided(decided, { genesis: world.genesis, crypto: native })), 'certificate-epoch');
});

t.test('[EPO-11] any change makes an epoch proof invalid', async (t) => {
  const world = new EpochWorld();
  world.idle(1).end({ changes: [adding('e')], by: abc, joins: { e: 1 } });
  const [link] = world.links as [Bytes];
  const read = decodeEpochProof(native.sha256, link);
  t.notOk('refused' in read);
  let refused = 0;
  for (let at = 0; at < link.length; at++) {
    const changed = Uint8Array.from(link);
    changed[at]! ^= 1 + (at % 7);
    const chain = new EpochChain({ genesis: world.genesis, crypto: native });
    if ('refused' in chain.add(changed)) refused += 1;
    else t.fail(`byte ${at} of a link is not proven`);
  }
  t.equal(refused, link.length);
  for (let length = 0; length < link.length; length += 37)
    t.match(new EpochChain({ genesis: world.genesis, crypto: native }).add(link.subarray(0, length)), {
      refused: /^(payload-malformed|epoch-control)$/,
    });
});

t.test('[EPO-11] the members of one epoch cannot sign for another; two ends of one epoch are a fork', async (t) => {
  const world = new EpochWorld();
  const rival = new EpochWorld();
  world.idle(1).end({ changes: [adding('e')], by: abc, joins: { e: 1 } });
  rival.idle(1).end({ changes: [adding('f')], by: abc, joins: { f: 1 } });
  const chain = new EpochChain({ genesis: world.genesis, crypto: native });
  chain.add(world.links[0]!);
  t.equal(codeOf(chain.add(rival.links[0]!)), 'epoch-fork', 'both are certified: more than f are faulty');
  t.same(chain.last.hash, world.epoch.hash, 'what was known stands');
  // The key that was replaced certifies nothing any more.
  const four = new EpochWorld();
  four.end({ changes: [rekey('a', 'a2')], by: abc, joins: { a2: 0 } });
  four.idle(1);
  const known = new EpochChain({ genesis: four.genesis, crypto: native });
  known.add(four.links[0]!);
  const { block, certificate } = four.blocks.at(-1)!;
  const old = new EpochWorld().certify(block, { ...four.epoch, members: new EpochWorld().epoch.members });
  const context = { genesis: four.genesis, crypto: native, epochs: known };
  t.equal(codeOf(verifyDecided({ headerBytes: block.headerBytes, links: [], certificate }, context)), 'ok');
  t.equal(
    codeOf(verifyDecided({ headerBytes: block.headerBytes, links: [], certificate: old }, context)),
    'certificate-signature',
  );
});

t.test('[EPO-30] an end rules out its rivals and every greater height', async (t) => {
  const epochs = chainOf(link1);
  for (const height of [3, 4, 5]) t.notOk(epochs.rulesOutBlock(headAt(height)));
  t.ok(epochs.rulesOutBlock({ ...headAt(4), hash: other }));
  t.ok(epochs.rulesOutBlock({ ...headAt(4), height: asHeight(5) }));
});

t.test('[EPO-31] an epoch proof is known only if its block is a known end', async (t) => {
  const epochs = chainOf(link1);
  t.ok(epochs.hasProof(link1));
  for (const link of [link2, recoveryProof, noMsgpack, linkOf({ ...block(4), headerBytes: noHeader }, ending)])
    t.notOk(epochs.hasProof(link));
});

t.test('[WIRE-34] an epoch proof needs a header of a known epoch, and its commit certificate', async (t) => {
  const add = (link: Bytes) => codeOf(chainOf().add(link));
  const under = (certificate: Certificate) => add(linkOf(block(4), ending, certificate));
  t.has(chainOf().add(noMsgpack), { refused: 'payload-malformed' });
  t.equal(add(linkOf(block(4), new Uint8Array(0))), 'payload-malformed');
  t.equal(add(link2), 'certificate-epoch');
  t.equal(add(linkOf(altered(4, { chainId: other }), ending)), 'chain-mismatch');
  t.equal(under(world.prepare(block(4), epoch0)), 'certificate-phase');
  for (const certificate of [certify({ ...block(4), hash: other }), certify({ ...block(3), hash: block(4).hash })]) {
    t.equal(under(certificate), 'certificate-signature', 'the bytes take the position from the header');
    const { headerBytes } = block(4);
    t.equal(codeOf(chainOf().addEnd({ headerBytes, certificate, control: ending })), 'certificate-position');
  }
  t.equal(under(weakened(entry(4).certificate)), 'certificate-below-quorum');
});

t.test('[WIRE-34] [EPO-8] an epoch proof needs a valid control transaction, even with a certificate', async (t) => {
  const add = (link: Bytes) => codeOf(chainOf().add(link));
  const holding = (control: Bytes) =>
    add(linkOf(altered(4, { transactionRoot: asHash(leafHash(sha256, control)) }), control));
  t.equal(holding(ending), 'ok');
  t.equal(holding(tag), 'payload-malformed');
  t.equal(holding(forged(ending)), 'epoch-control');
  t.equal(holding(controlFor(epoch0, { ...move, by: ['a'] })), 'epoch-control');
  t.equal(add(linkOf(altered(4, { transactionCount: 2 }), ending)), 'epoch-control');
  t.equal(add(linkOf(block(3), ending)), 'epoch-control');
});

t.test('[REC-22] [REC-23] an accepted hash does not replace the signatures of a recovery', async (t) => {
  const add = (control: Bytes, certificate = prepared2) => chainOf().add(linkOf(block(2), control, certificate));
  t.equal(codeOf(add(forged(recovery))), 'epoch-control');
  t.has(add(recovery, { ...prepared2, phase: 'decided' }), {
    refused: 'certificate-phase',
    field: 'certificate.phase',
  });
  const unknown = recoveryAt(block(2), { body: { validUntil: asHeight(9) } });
  t.equal(codeOf(add(unknown)), 'recovery-unknown');
  t.equal(codeOf(add(forged(unknown))), 'epoch-control', 'nobody is asked to accept a forgery');
});

t.test('[REC-24] a chain tells the base of a recovery from other blocks and from an ordinary end', async (t) => {
  const recovered = chainOf(recoveryProof);
  const ordinary = chainOf(link1);
  t.strictSame([recovered.lastRecovered, ordinary.lastRecovered], [1, 0]);
  t.equal(recovered.recoveredAt(epoch0.epoch, headAt(2))?.epoch, 1);
  t.equal(recovered.recoveredAt(epoch0.epoch, { ...headAt(2), hash: other }), null);
  t.equal(recovered.recoveredAt(epoch0.epoch, { ...headAt(2), height: asHeight(3) }), null);
  t.equal(ordinary.recoveredAt(epoch0.epoch, headAt(4)), null);
});

t.test('[CFT-PR-1] proofs rest on trust from the first epoch in crash-fault mode on', async (t) => {
  const switching = new EpochWorld();
  const { genesis } = switching;
  const epochs = new EpochChain({ genesis, crypto: native });
  for (const protocol of ['raft', 'pbft']) switching.end({ changes: [{ change: 'set-protocol', protocol }], by: abc });
  for (const link of switching.links) must(epochs.add(link));
  t.strictSame(
    [0, 1, 2].map((epoch) => epochs.trustUpTo(asEpoch(epoch))),
    ['byzantine', 'crash-fault', 'crash-fault'],
  );

  const { block, certificate } = switching.idle(1).blocks.at(-1)!;
  const { digest, transactions } = block.bundles[0]!;
  const receipt = { ...receiptAt(8), digest, headerBytes: block.headerBytes, certificate };
  t.equal(
    must(buildTransactionReceipt(receipt, { genesis, crypto: native, epochs }, transactions, 0)).trust,
    'crash-fault',
  );
});
