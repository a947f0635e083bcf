// A follower yields only the blocks that are proven, also across epochs and recoveries.

import t from 'tap';
import { type Bytes, equalBytes } from '../../../crypto/bytes.ts';
import { leafHash, merkleRoot } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { asEpoch, asHash, asHeight } from '../../../protocol/base/types.ts';
import { type Block, HEADER_BYTES, LOG_LEAF_BYTES } from '../../../protocol/chain/block.ts';
import { isIncluded } from '../../../protocol/verify/inclusion.ts';
import {
  type ChainOptions,
  ChainVerifier,
  EpochChain,
  genesisEpoch,
  verifyCertificate,
  verifyDecided,
} from '../../../protocol/verify/verify.ts';
import type { StreamedBlock } from '../../../protocol/wire/client-messages.ts';
import { LINKS_MAX } from '../../../protocol/wire/codec.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { A, B, C } from '../../support/core/engine-kit.ts';
import { EpochWorld, longWorld, opened, sha256 } from '../../support/core/epoch-world.ts';
import {
  altered,
  block,
  certify,
  chainOf,
  entry,
  epoch0,
  epoch1,
  genesis,
  headAt,
  knowing,
  link1,
  linkOf,
  pastEnd,
  prepared2,
  receiptAt,
  recoveryAt,
  recoveryProof,
  weakened,
  world,
} from '../../support/core/three-epochs.ts';
import * as fx from '../../support/wire/fixtures.ts';
import { codeOf, verifyContext as context, must } from '../../support/wire/fixtures.ts';
import { b1, b2, b3, blocks, noHeader, other, singleChanges, verdict } from '../../support/wire/proofs.ts';

const options: ChainOptions = { ...context, trusted: { height: asHeight(0), hash: fx.hashOf(9) }, pendingMax: 4 };
const followed = (of: typeof b1, certificate: Certificate | null = null, body = true): StreamedBlock => ({
  headerBytes: of.headerBytes,
  bundles: body ? of.bundles.map(({ payload, signature }) => ({ payload, signature })) : null,
  certificate,
});

/** Begins in epoch 0, knows these epoch proofs, and lets two blocks wait. */
function follower(links: Bytes[], options: Partial<ChainOptions> = {}): ChainVerifier {
  const epochs = chainOf(...links);
  const { parameters } = epoch0;
  return new ChainVerifier({
    ...epochs.signersOf(epoch0.epoch)!,
    parameters,
    epochs,
    trusted: null,
    pendingMax: 2,
    ...options,
  });
}

const headerOnly = ({ headerBytes }: Block, certificate: Certificate | null = null): StreamedBlock => ({
  headerBytes,
  bundles: null,
  certificate,
});
const bare = (height: number) => headerOnly(block(height));
const certified = (height: number) => headerOnly(block(height), entry(height).certificate);
const included = (height: number) => ({ ...certified(height), inclusion: world.inclusionAt(height) });

/** Returns for each block the heights that it proves, or the code of its refusal. */
const fed = (verifier: ChainVerifier, ...blocks: Parameters<ChainVerifier['feed']>[0][]) =>
  blocks.map((each) => {
    const proven = verifier.feed(each);
    return 'refused' in proven ? proven.refused : proven.map(({ header }) => header.height);
  });

t.test('[LOG-22] an inclusion proof does not replace a certificate', async (t) => {
  const stripped = [1, 2, 3].map((height) => ({ ...included(height), certificate: null }));
  t.strictSame(fed(follower([link1]), ...stripped, included(3)), [[], [], 'chain-uncertified', [1, 2, 3]]);
});

t.test('[EPO-9] [EPO-11] an end has its own certificate, and only the next epoch follows it', async (t) => {
  const late = headerOnly(pastEnd, certify(pastEnd));
  const expected = ['chain-uncertified', [4], 'certificate-epoch', [5]];
  t.strictSame(fed(follower([]), { ...entry(4), certificate: null }, entry(4), late, entry(5)), expected);
  t.strictSame(fed(follower([link1]), bare(4), certified(4), late, certified(5)), expected, 'headers only');
  t.strictSame(fed(follower([], { epochs: undefined }), entry(4), late), [[4], 'certificate-span'], 'one epoch');
  t.strictSame(fed(follower([], { goesPastEnd: true }), entry(4), late), [[4], [5]], 'an audit reads on');
});

t.test('[EPO-11] a follower crosses epochs by the blocks, or by epoch proofs if it has no bodies', async (t) => {
  const world = longWorld();
  const verifierOf = (epochs: EpochChain | undefined) =>
    new ChainVerifier({
      ...new EpochChain({ genesis: world.genesis, crypto: native }).signersOf(asEpoch(0))!,
      parameters: world.genesis.initial.parameters,
      trusted: world.blocks.length > 0 ? genesisEpoch(sha256, world.genesis).start : null,
      pendingMax: LINKS_MAX,
      epochs,
    });
  const fed = ({ block, certificate }: EpochWorld['blocks'][number], bodies: boolean) => ({
    headerBytes: block.headerBytes,
    bundles: bodies ? block.bundles.map(({ payload, signature }) => ({ payload, signature })) : null,
    certificate,
  });
  const epochs = new EpochChain({ genesis: world.genesis, crypto: native });
  const whole = verifierOf(epochs);
  for (const each of world.blocks)
    t.equal(codeOf(whole.feed(fed(each, true))), 'ok', `block ${each.block.header.height}`);
  t.same(epochs.proofs, world.links, 'it has gathered the links on its way');

  const headers = verifierOf(new EpochChain({ genesis: world.genesis, crypto: native }));
  const results = world.blocks.map((each) => codeOf(headers.feed(fed(each, false))));
  t.equal(results[2], 'ok', 'the last of the first epoch');
  t.equal(results[3], 'certificate-epoch', 'nothing says who comes after');
  const informed = verifierOf(epochs);
  for (const each of world.blocks) t.equal(codeOf(informed.feed(fed(each, false))), 'ok');

  // No follower continues an epoch that has ended.
  const stubborn = verifierOf(new EpochChain({ genesis: world.genesis, crypto: native }));
  for (const each of world.blocks.slice(0, 3)) stubborn.feed(fed(each, true));
  const old = new EpochWorld();
  old.idle(4);
  t.equal(codeOf(stubborn.feed(fed(old.blocks[3]!, true))), 'certificate-epoch');
});

t.test('[EPO-11] [WIRE-27] a follower enters a known epoch only from its start, or with its first block', async (t) => {
  const from = (trusted: ChainOptions['trusted']) => fed(follower([link1], { trusted }), certified(5));
  t.strictSame(from(null), [[5]]);
  t.strictSame(from(epoch1.start), [[5]]);
  t.strictSame(from({ ...epoch1.start, hash: other }), ['certificate-epoch']);
  t.strictSame(from({ ...epoch1.start, height: asHeight(3) }), ['certificate-epoch']);
  t.strictSame(fed(follower([link1]), bare(3), certified(5), certified(4)), [[], 'certificate-epoch', [3, 4]]);
});

t.test('EPO-28: a block is included if it is the end, or if a whole leaf below the end names it', async (t) => {
  const included = (height: number, hash = A, leafBytes = LOG_LEAF_BYTES) => {
    const nextLeaf = new Uint8Array(leafBytes).fill(0xa);
    const end = { height: asHeight(2), hash: B, logRoot: asHash(merkleRoot(sha256, [C, leafHash(sha256, nextLeaf)])) };
    return isIncluded(sha256, { height: asHeight(height), hash }, { nextLeaf, path: [C] }, end);
  };
  t.same([included(1, A), included(2, B)], [true, true]);
  t.same([included(1, B), included(2, A), included(3, B), included(1, A, LOG_LEAF_BYTES + 1)], Array(4).fill(false));
});

t.test('[EPO-28] in an ended epoch a bounded number of blocks wait for an inclusion proof', async (t) => {
  const verifier = follower([link1], { trusted: epoch0.start });
  t.strictSame(fed(verifier, bare(1)), [[]]);
  t.notOk(verifier.lacksInclusionProof);
  t.strictSame(fed(verifier, certified(2)), [[]]);
  t.ok(verifier.lacksInclusionProof);
  t.strictSame(fed(verifier, certified(3), included(3)), ['inclusion-unproven', [1, 2, 3]]);
});

t.test(
  '[EPO-28] [EPO-29] an inclusion proof proves no forged block below it, and a rival end does not wait',
  async (t) => {
    t.strictSame(fed(follower([link1]), headerOnly(altered(1, { logRoot: other })), included(2)), [[], 'chain-broken']);
    t.strictSame(fed(follower([link1]), headerOnly(altered(4, { parent: other })), headerOnly(pastEnd)), [
      'epoch-fork',
      'certificate-span',
    ]);
  },
);

t.test('[EPO-30] a follower stops if its head does not lead to the end', async (t) => {
  const from = (height: number) => follower([link1], { trusted: { ...headAt(height), hash: other } });
  t.strictSame(fed(from(1), certified(2), included(3)), [[], 'history-fork']);
  t.strictSame(fed(from(4), certified(5)), ['history-fork']);
});

t.test('WIRE-23: a follower yields what is proven, and nothing else', async (t) => {
  for (const body of [true, false]) {
    const verifier = new ChainVerifier(options);
    t.strictSame(verifier.feed(followed(b1, null, body)), []);
    t.strictSame(verifier.feed(followed(b2, null, body)), []);
    t.equal(verifier.pending, 2);
    t.equal(verifier.head?.height, 0, 'not proven yet');
    const proven = fx.must(verifier.feed(followed(b3, fx.certificate(b3), body)));
    t.strictSame(
      proven.map(({ header }) => header.height),
      [1, 2, 3],
    );
    t.ok(proven.every(({ hash }, i) => equalBytes(hash, blocks[i]!.hash)));
    t.strictSame(
      proven.map(({ bundles }) => bundles?.length ?? null),
      body ? [1, 1, 1] : [null, null, null],
    );
    t.strictSame(
      proven.map(({ certificate }) => certificate !== null),
      [false, false, true],
    );
    t.equal(verifier.head?.height, 3);
    t.equal(verifier.pending, 0);
  }
  const certified = new ChainVerifier(options);
  t.equal(fx.must(certified.feed({ block: b1, certificate: fx.certificate(b1) }))[0]?.bundles, b1.bundles);
});

t.test('WIRE-23: a follower refuses invalid blocks, and keeps its state', async (t) => {
  const bad = (
    name: string,
    block: StreamedBlock,
    code: string,
    before: readonly StreamedBlock[] = [],
    changes: object = {},
  ) => {
    const verifier = new ChainVerifier({ ...options, ...changes });
    for (const each of before) fx.must(verifier.feed(each));
    const { pending, head } = verifier;
    t.equal(codeOf(verifier.feed(block)), code, name);
    t.equal(verifier.pending, pending);
    t.equal(verifier.head, head);
  };
  bad('a gap', followed(b2, fx.certificate(b2)), 'chain-broken');
  bad('a block again', followed(b1, fx.certificate(b1)), 'chain-broken', [followed(b1, fx.certificate(b1))]);
  bad('another parent', followed(fx.block(b1.bundles, { parent: fx.hashOf(8) })), 'chain-broken');
  bad('another chain', followed(fx.block(b1.bundles, { chainId: fx.hashOf(8) })), 'chain-mismatch');
  bad('no header', { ...followed(b1), headerBytes: new Uint8Array(HEADER_BYTES) }, 'payload-malformed');
  bad('another body', { ...followed(b1), bundles: followed(b2).bundles }, 'block-body-mismatch');
  bad('no body', { ...followed(b1), bundles: [] }, 'block-body-mismatch');
  bad(
    'a changed transaction',
    {
      ...followed(b1),
      bundles: followed(b1).bundles!.map(({ payload, signature }) => ({
        payload: payload.with(payload.length - 1, 0),
        signature,
      })),
    },
    'block-body-mismatch',
  );
  bad('the certificate of another block', followed(b1, fx.certificate(b2)), 'certificate-position');
  bad('a prepared certificate', followed(b1, fx.certificate(b1, 'prepare')), 'certificate-phase');
  bad('too few signatures', followed(b1, fx.certificate(b1, 'commit', 0, [1, 2])), 'certificate-below-quorum');
  bad(
    'no certificate for too long',
    followed(blocks[4]!),
    'chain-uncertified',
    blocks.slice(0, 4).map((each) => followed(each)),
  );
  for (const [path, changed] of singleChanges(fx.certificate(b1)))
    bad(
      path,
      followed(b1, changed as Certificate),
      codeOf(new ChainVerifier(options).feed(followed(b1, changed as Certificate))),
    );
  for (const [path, changed] of singleChanges(fx.certificate(b1)))
    if (codeOf(new ChainVerifier(options).feed(followed(b1, changed as Certificate))) === 'ok') t.fail(path);
  const anchored = new ChainVerifier({ ...options, trusted: null });
  t.strictSame(
    fx.must(anchored.feed(followed(b3, fx.certificate(b3)))).map(({ header }) => header.height),
    [3],
    'the first certificate is the anchor',
  );
  t.equal(codeOf(anchored.feed(followed(b3, fx.certificate(b3)))), 'chain-broken');
});

t.test('[WIRE-23] a follower refuses a block with one flaw, and then takes the right one', async (t) => {
  const verifier = follower([], { trusted: headAt(1) });
  const cases: [StreamedBlock, string][] = [
    [{ ...bare(2), headerBytes: noHeader }, 'payload-malformed'],
    [headerOnly(altered(2, { memberSetHash: other })), 'certificate-epoch'],
    [headerOnly(altered(2, { height: asHeight(3) })), 'chain-broken'],
    [headerOnly(altered(2, { parent: other })), 'chain-broken'],
    [headerOnly(block(2), prepared2), 'certificate-phase'],
    [headerOnly(block(2), certify({ ...block(2), hash: other })), 'certificate-position'],
    [headerOnly(block(2), certify({ ...block(3), hash: block(2).hash })), 'certificate-position'],
    [headerOnly(block(2), weakened(entry(2).certificate)), 'certificate-below-quorum'],
    [{ ...certified(2), bundles: block(1).bundles }, 'block-body-mismatch'],
  ];
  for (const [flawed, code] of cases) t.equal(codeOf(verifier.feed(flawed)), code);
  t.strictSame(fed(verifier, { ...certified(2), bundles: block(2).bundles }), [[2]]);
});

t.test('[WIRE-23] the count of blocks without a certificate begins again at each certificate', async (t) => {
  t.strictSame(fed(follower([], { pendingMax: 1 }), bare(1), bare(2), certified(2), bare(3)), [
    [],
    'chain-uncertified',
    [1, 2],
    [],
  ]);
});

t.test('WIRE-27: a header of another epoch or member set is refused, regardless of its signers', async (t) => {
  // Honest members would never certify this header. The certificate names epoch 0, the epoch of its signers.
  const certified = (of: typeof b1) => ({ ...fx.certificate({ ...of, header: { ...of.header, epoch: fx.epoch } }) });
  for (const [name, changes, field] of [
    ['another epoch', { epoch: 1 }, 'epoch'],
    ['another member set', { memberSetHash: fx.hashOf(7) }, 'memberSetHash'],
  ] as const) {
    const foreign = fx.block(b1.bundles, changes);
    const above = fx.block(b2.bundles, { height: 2, parent: foreign.hash });
    const over = fx.block(b2.bundles, { height: 2, parent: b1.hash, ...changes });
    t.equal(verifyCertificate(certified(foreign), context), null, 'the certificate itself holds');

    const fed = new ChainVerifier(options).feed(followed(foreign, certified(foreign)));
    t.match(fed, { refused: 'certificate-epoch', kind: 'chain', field: `header.${field}` }, name);
    const below = new ChainVerifier(options).feed(followed(foreign));
    t.match(below, { refused: 'certificate-epoch' }, `${name}, before any certificate`);

    const blocksOf = (list: readonly (typeof b1)[], links: readonly (typeof b1)[]): ReplicaMessage => ({
      kind: 'blocks',
      blocks: list.map((block) => ({ block, certificate: null })),
      tail: {
        links: links.map(({ headerBytes }) => headerBytes),
        certificate: certified((links.at(-1) ?? list.at(-1))!),
      },
    });
    t.equal(verdict(blocksOf([foreign], [])), 'certificate-epoch', `${name} in an answer`);
    t.equal(verdict(blocksOf([foreign], [above])), 'certificate-epoch', `${name} below a valid header`);
    t.equal(verdict(blocksOf([b1], [over])), 'certificate-epoch', `${name} in a tail`);

    const receipt = (of: typeof b1, links: readonly (typeof b1)[]) =>
      codeOf(
        verifyDecided(
          {
            headerBytes: of.headerBytes,
            links: links.map(({ headerBytes }) => headerBytes),
            certificate: certified(links.at(-1) ?? of),
          },
          { genesis: fx.genesis, crypto: native },
        ),
      );
    t.equal(receipt(b1, [b2]), 'ok');
    t.equal(receipt(foreign, []), 'certificate-epoch', `${name} in a receipt`);
    t.equal(receipt(foreign, [above]), 'certificate-epoch');
    t.equal(receipt(b1, [over]), 'certificate-epoch', `${name} in a link`);
  }
});

t.test(
  '[WIRE-41] the blocks of a chain file need parents and certificates before their inclusion proof comes',
  async (t) => {
    const verifier = follower([link1], { trusted: epoch0.start, inclusionLater: true });
    t.strictSame(fed(verifier, headerOnly(altered(1, { parent: other })), bare(1), certified(2)), [
      'chain-broken',
      [],
      [1, 2],
    ]);
    t.ok(verifier.lacksInclusion);
    t.strictSame(fed(verifier, included(3)), [[3]]);
    t.notOk(verifier.lacksInclusion);
  },
);

t.test('[REC-22] a recovery counts even if its base holds a control transaction', async (t) => {
  const control = recoveryAt(block(4));
  const certificate = world.prepare(block(4), epoch0);
  const epochs = new EpochChain({ genesis: { ...genesis, recoveries: [opened(control).digest] }, crypto: native });
  must(epochs.add(linkOf(block(4), control, certificate)));
  t.strictSame(fed(follower([], { ...epochs.signersOf(epoch0.epoch), epochs }), { block: block(4), certificate }), [
    [4],
  ]);
});

t.test('[REC-22] a prepared certificate proves the base of a recovery, and no ordinary end', async (t) => {
  const check = (height: number, certificate: Certificate, link: Bytes) =>
    verifyDecided({ ...receiptAt(height), certificate }, knowing(link));
  const refusal = { refused: 'certificate-phase', field: 'certificate.phase' };
  t.equal(codeOf(check(2, prepared2, recoveryProof)), 'ok');
  t.has(check(2, { ...prepared2, phase: 'decided' }, recoveryProof), refusal);
  t.has(check(4, world.prepare(block(4), epoch0), link1), refusal);
});
