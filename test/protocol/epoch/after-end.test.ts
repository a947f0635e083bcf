// Old keys keep signing in an epoch after its end (docs/reference/wire.md, EVD-6). `synod audit forks` names them from
// any files that show this. Votes that were in flight when the epoch ended accuse nobody.
// Suite: long.

import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { encodeEpochsFile } from '../../../client/proofs/epochs-file.ts';
import { native } from '../../../crypto/native.ts';
import { type Certificate, voteSigningBytes } from '../../../protocol/base/certificate.ts';
import { asEpoch, asHeight, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import { type Block, blockHash, encodeHeader } from '../../../protocol/chain/block.ts';
import { bodyMarks } from '../../../protocol/chain/transaction-tree.ts';
import {
  buildAfterEndEvidence,
  decodeEvidence,
  EpochChain,
  type EpochDocument,
  encodeEvidence,
  signingBytes,
  verifyEvidence,
} from '../../../protocol/verify/verify.ts';
import { encodePayload } from '../../../protocol/wire/codec.ts';
import type { SignedMessage, Vote } from '../../../protocol/wire/replica-messages.ts';
import { ChainFileWriter } from '../../support/chain-file-writer.ts';
import { adding, controlFor, EpochWorld, sha256, signerOf, start } from '../../support/core/epoch-world.ts';
import { synod } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';
import { must } from '../../support/wire/fixtures.ts';

t.setTimeout(0);

const by = ['a', 'b', 'c'];

/** The true history: epoch 0 ends at height 3, and epoch 1 has as many blocks. */
function ended(after = 2): EpochWorld {
  const world = new EpochWorld();
  world.idle(2).end({ changes: [adding('e')], by, joins: { e: 0 } });
  return world.idle(after);
}

/** Returns a child of this block that no chain state would build. */
function forged(world: EpochWorld, parent: Block, text: string | Uint8Array): Block {
  const bundles = [world.bundle(text)];
  const { header } = parent;
  const marks = bodyMarks(sha256, bundles);
  const headerBytes = encodeHeader({
    ...header,
    ...marks,
    height: asHeight(header.height + 1),
    parent: parent.hash,
    time: asWallTime(start + header.height + 1),
    proposer: asReplicaId(0),
    transactionTotal: header.transactionTotal + marks.transactionCount,
  });
  return {
    header: { ...header, ...marks, height: asHeight(header.height + 1), parent: parent.hash },
    headerBytes,
    hash: blockHash(sha256, headerBytes),
    bundles,
  };
}

/** Blocks of epoch 0 above its end. */
function goingOn(world: EpochWorld, count: number): Block[] {
  const blocks = [world.blocks[2]!.block];
  for (let i = 0; i < count; i++) blocks.push(forged(world, blocks.at(-1)!, `forged ${i}`));
  return blocks.slice(1);
}

function certified(epoch: EpochDocument, { header, hash }: Block, view: number, names: readonly string[]): Certificate {
  const position = { phase: 'commit', epoch: epoch.epoch, view: asView(view), height: header.height, hash } as const;
  const message = voteSigningBytes(epoch.chainId, position);
  const signatures = epoch.members
    .filter(({ name }) => names.includes(name))
    .map(({ id, publicKey }) => ({ replica: id, signature: signerOf(publicKey).sign(message) }));
  return { ...position, signatures };
}

interface Written {
  readonly block: Block;
  readonly certificate: Certificate | null;
}

class Files {
  readonly #directory: string;
  readonly #world: EpochWorld;

  constructor(directory: string, world: EpochWorld) {
    this.#directory = directory;
    this.#world = world;
    mkdirSync(directory, { recursive: true });
    writeFileSync(this.path('genesis.json'), world.document);
  }

  path(name: string): string {
    return join(this.#directory, name);
  }

  async chain(name: string, blocks: readonly Written[], links: readonly Uint8Array[] = []): Promise<string> {
    const file = await ChainFileWriter.create(this.path(name), this.#world.genesis);
    for (const link of links) await file.appendEpochProof(link);
    for (const { block, certificate } of blocks) await file.appendBlock({ ...block, certificate });
    await file.commit();
    return this.path(name);
  }

  async audit(...args: string[]) {
    const run = await synod(['audit', 'forks', ...args, '--network', this.path('genesis.json'), '--json']);
    return { ...run, json: JSON.parse(run.stdout === '' ? 'null' : run.stdout) };
  }

  printed(...args: string[]) {
    return synod(['audit', 'forks', ...args, '--network', this.path('genesis.json')]);
  }
}

const named = (json: { culprits: { epoch: number; name: string; proofs: { offence: string }[] }[] }) =>
  json.culprits.map(({ epoch, name, proofs }) => `${name} ${epoch} ${proofs[0]?.offence}`);
const afterEnd = (...names: string[]) => names.map((name) => `${name} 0 vote-after-end`);

t.test(
  'EVD-5, EVD-6: old keys that keep signing after their epoch ends are named, from any kind of file',
  async (t) => {
    const world = ended();
    const files = new Files(testdir(t), world);
    const first = world.documents[0]!;
    const trunk = world.blocks.slice(0, 3);
    const more = goingOn(world, 3);
    // Tries different views, with a certificate for each block or only for the last.
    const each = more.map((block, i) => ({ block, certificate: certified(first, block, 7 + i, ['b', 'c', 'd']) }));
    const last = each.map(({ block, certificate }, i) => ({ block, certificate: i === 2 ? certificate : null }));
    const bare = trunk.map(({ block }) => ({ block, certificate: null }));
    const truth = await files.chain('true.chain', world.blocks);
    const atEnd = await files.chain('end.chain', trunk);
    const late = await files.chain('late.chain', world.blocks.slice(4), world.links);
    writeFileSync(files.path('net.epochs'), encodeEpochsFile(world.genesis.chainId, world.links));
    const lies: Record<string, string> = {
      'from the first block on': await files.chain('whole.chain', [...trunk, ...each]),
      'the last block certified alone': await files.chain('last.chain', [...trunk, ...last]),
      'without the certificate of the end': await files.chain('bare.chain', [...bare, ...last]),
      'from above the end on': await files.chain('above.chain', each),
      'from above the end on, the last one certified alone': await files.chain('above-last.chain', last),
    };
    const found = async (name: string, ...args: string[]) => {
      const { code, json, stderr } = await files.audit(...args);
      t.equal(code, 5, `${name}: ${stderr}`);
      t.strictSame(named(json), afterEnd('b', 'c', 'd'), name);
      t.match(json, { verdict: 'guilty', epoch: 0, fork: { height: 4 }, needs: [] }, name);
    };
    for (const [name, lie] of Object.entries(lies)) await found(name, truth, lie);
    // Only the end is known: from a file that ends there, from the epoch proofs of a later file,
    // or from the file of epochs.
    const above = files.path('above-last.chain');
    await found('beside the end', atEnd, above);
    await found('beside links', late, above);
    await found('beside the file of epochs', above, '--epochs', files.path('net.epochs'));
    // A file that contains the end is enough evidence.
    t.strictSame(named((await files.audit(lies['without the certificate of the end']!)).json), afterEnd('b', 'c', 'd'));

    const printed = await files.printed(truth, files.path('above.chain'), '--out', files.path('guilty.witness'));
    t.match(printed.stdout, /the chains fork at height 4:\n/);
    t.match(printed.stdout, /builds on the end of epoch 0, decided at height 3 in view 0 by a, b, c\n/);
    t.match(
      printed.stdout,
      /b voted in view 7 for a block at height 4 of epoch 0, above the block that had ended the epoch\n/,
    );
    t.match(printed.stdout, /3 of 4 members are named; f is 1, and a fork takes at least 2\n$/);
    t.match(await synod(['verify', files.path('guilty.witness'), '--network', files.path('genesis.json')]), {
      code: 0,
      stdout: /c voted in view 7 for a block at height 4/,
    });
    t.strictSame(named((await files.audit(files.path('guilty.witness'))).json), afterEnd('b', 'c', 'd'));
  },
);

t.test(
  'EVD-5, EPO-11: old keys end their epoch once more, with the control transaction that has ended it',
  async (t) => {
    const world = ended();
    const files = new Files(testdir(t), world);
    const first = world.documents[0]!;
    const truth = await files.chain('true.chain', world.blocks);
    const control = world.blocks[2]!.block.bundles[0]!.transactions[0]!;
    const [next] = goingOn(world, 1);
    const again = forged(world, next!, control);
    const stranger = forged(
      world,
      { ...again, header: { ...again.header, epoch: asEpoch(1) } },
      'of an epoch of their own',
    );
    const lies = [next!, again].map((block) => ({ block, certificate: certified(first, block, 3, ['b', 'c', 'd']) }));
    // The members after that point are unknown, so the rest of the file does not count.
    const beyond = { block: stranger, certificate: certified(world.documents[1]!, stranger, 0, ['a', 'b', 'c', 'd']) };
    const trunk = world.blocks.slice(0, 3);
    const bare = trunk.map(({ block }) => ({ block, certificate: null }));
    for (const [name, below] of Object.entries({ trunk, bare })) {
      const lie = await files.chain(`${name}.chain`, [...below, ...lies, beyond]);
      const { code, json, stderr } = await files.audit(truth, lie);
      t.equal(code, 5, `${name}: ${stderr}`);
      t.strictSame(named(json), afterEnd('b', 'c', 'd'), name);
      t.match(json, { epoch: 0, fork: { height: 4 } }, name);
    }
  },
);

t.test('EVD-5: an audit asks for the data that it needs to name old keys', async (t) => {
  const world = ended();
  const files = new Files(testdir(t), world);
  const first = world.documents[0]!;
  const more = goingOn(world, 6);
  const written = (from: number, view: number) =>
    more.slice(from).map((block) => ({ block, certificate: certified(first, block, view, ['a', 'b', 'd']) }));
  const truth = await files.chain('true.chain', world.blocks);
  // Heights alone do not show which block these blocks extend.
  const far = await files.chain('far.chain', written(4, 0));
  const without = await files.audit(truth, far);
  t.match(without, { code: 6, json: { verdict: 'too-few', culprits: [] } });
  t.strictSame(without.json.needs, [{ what: 'blocks', epoch: 0, from: 3, to: 8 }]);
  const inOtherView = await files.audit(truth, await files.chain('other-view.chain', written(4, 2)));
  t.strictSame(inOtherView.json.needs, [
    { what: 'blocks', epoch: 0, from: 3, to: 8 },
    { what: 'new-views', epoch: 0, from: 1, to: 2, given: [] },
  ]);
  const near = await files.chain('near.chain', written(0, 5));
  t.strictSame(named((await files.audit(truth, far, near)).json), afterEnd('a', 'b', 'd'));
});

t.test('EVD-5: another block of an ended epoch, signed by old keys', async (t) => {
  const world = ended();
  const files = new Files(testdir(t), world);
  const first = world.documents[0]!;
  const truth = await files.chain('true.chain', world.blocks);
  const late = await files.chain('late.chain', world.blocks.slice(4), world.links);
  const rival = forged(world, world.blocks[1]!.block, 'another block 3');
  const inView = (view: number) =>
    files.chain(`view-${view}.chain`, [{ block: rival, certificate: certified(first, rival, view, ['b', 'c', 'd']) }]);
  const same = await inView(0);
  for (const other of [truth, late]) {
    const { code, json } = await files.audit(other, same);
    t.match({ code, json }, { code: 5, json: { epoch: 0, fork: { height: 3 } } });
    t.strictSame(named(json), ['b 0 two-commits', 'c 0 two-commits']);
  }
  // If only an epoch proof shows the end, the audit cannot tell the two histories apart below it.
  const below = forged(world, world.blocks[0]!.block, 'another block 2');
  const certificate = certified(first, below, 0, ['b', 'c', 'd']);
  const low = await files.chain('low.chain', [{ block: below, certificate }]);
  const unknown = await files.audit(late, low);
  t.match(unknown, { code: 6, json: { verdict: 'unknown' } });
  t.strictSame(unknown.json.needs, [{ file: low, what: 'blocks', epoch: 0, from: 2, to: 3 }]);
  t.match((await files.printed(late, low)).stdout, /give a chain file that holds the blocks 2 to 3\n$/);
  t.strictSame(named((await files.audit(late, low, truth)).json), ['b 0 two-commits', 'c 0 two-commits']);
  // If the forger invents a view, only its new-views could show which members hid the decided block.
  const { code, json } = await files.audit(truth, await inView(4));
  t.match({ code, json }, { code: 6, json: { epoch: 0, fork: { height: 3 }, culprits: [] } });
  t.strictSame(json.needs, [{ what: 'new-views', epoch: 0, from: 1, to: 4, given: [] }]);
});

t.test('EVD-6: a vote is evidence only if its block extends a block that may end the epoch', async (t) => {
  const world = ended();
  const { genesis, document } = { genesis: world.genesis, document: world.documents[0]! };
  const epochs = new EpochChain({ genesis, crypto: native });
  for (const link of world.links) epochs.add(link);
  const end = world.blocks[2]!.block;
  const control = end.bundles[0]!.transactions[0]!;
  const more = goingOn(world, 66);
  const signed = (vote: Partial<Vote> & Pick<Vote, 'height' | 'hash'>): SignedMessage<Vote> => {
    const message: Vote = { kind: 'prepare', epoch: asEpoch(0), view: asView(0), ...vote };
    const payload = encodePayload(message);
    const signature = signerOf(document.members[1]!.publicKey).sign(signingBytes(genesis.chainId, message, payload));
    return { sender: asReplicaId(1), message, payload, signature };
  };
  const voteFor = ({ header, hash }: Block, of: Partial<Vote> = {}) => signed({ height: header.height, hash, ...of });
  const verdict = (vote: SignedMessage<Vote>, blocks: readonly Block[], by: Uint8Array = control) => {
    const headers = blocks.map(({ headerBytes }) => headerBytes);
    const piece = encodeEvidence(buildAfterEndEvidence(document, vote, { control: by, headers }));
    const proven = verifyEvidence(piece, { genesis, crypto: native, epochs });
    return 'refused' in proven ? `${proven.refused} ${proven.field}`.trim() : proven.conflict.offence;
  };
  const next = more[0]!;
  const second = more[1]!;
  t.equal(verdict(voteFor(next), [end, next]), 'vote-after-end');
  t.equal(verdict(voteFor(second, { kind: 'commit', view: asView(9) }), [end, next, second]), 'vote-after-end');
  t.equal(verdict(voteFor(more[64]!), [end, ...more.slice(0, 65)]), 'vote-after-end', 'as far as a certificate may be');
  t.throws(() => verdict(voteFor(more[65]!), [end, ...more]), /headers/, 'and no farther');

  // A vote in flight: view 0 had another block at the height at which a later view ended the epoch.
  const rival = forged(world, world.blocks[1]!.block, 'in flight');
  const above = forged(world, rival, 'above it');
  const innocent: readonly (readonly [string, string])[] = [
    ['height alone proves nothing', verdict(voteFor(above), [end, above])],
    ['the vote for the end itself', verdict(voteFor(end), [end])],
    ['a header is missing', verdict(voteFor(second), [end, second])],
    ['one header too many', verdict(voteFor(next), [end, next, second])],
    ['no headers', verdict(voteFor(next), [])],
  ];
  for (const [name, code] of innocent) t.equal(code, 'evidence-no-conflict', name);
  t.equal(verdict(voteFor(above), [rival, above]), 'epoch-control control', 'the block under it ended nothing');
  t.equal(verdict(voteFor(next), [end, next], Uint8Array.of(1)), 'epoch-control control', 'another transaction');
  // The first block of the next epoch also extends the end.
  const successor = world.blocks[3]!.block;
  t.equal(verdict(voteFor(successor, { epoch: asEpoch(1) }), [end, successor]), 'certificate-epoch links.epoch');
  // A control transaction with too few operator signatures ends nothing, even with a certificate.
  const few = controlFor(document, { changes: [adding('f')], by: ['a'], joins: { f: 0 } });
  const junk = forged(world, world.blocks[1]!.block, few);
  const onJunk = forged(world, junk, 'on it');
  t.equal(verdict(voteFor(onJunk), [junk, onJunk], few), 'epoch-control control.signatures');
  // Any change makes the evidence invalid.
  const headers = [end, next].map(({ headerBytes }) => headerBytes);
  const piece = encodeEvidence(buildAfterEndEvidence(document, voteFor(next), { control, headers }));
  t.strictSame(encodeEvidence(must(decodeEvidence(piece))), piece, 'decoding and encoding again');
  for (let at = 0; at < piece.length; at += 3) {
    const changed = Uint8Array.from(piece);
    changed[at] = changed[at]! ^ 1;
    if (!('refused' in verifyEvidence(changed, { genesis, crypto: native, epochs }))) t.fail(`byte ${at}`);
  }
  const stolen = { ...voteFor(next), signature: new Uint8Array(64) };
  t.equal(verdict(stolen, [end, next]), 'signature-invalid first.signature');
});
