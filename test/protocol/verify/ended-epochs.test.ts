// Old keys prove nothing: a verifier that knows how an epoch ended accepts no other history of it, even with valid
// signatures. Here an attacker holds all keys of every ended epoch, and attacks each verifier.
// Suite: long.

import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { type OpenVerifier, readChainFile } from '../../../cli/shared/chain-file.ts';
import { StreamVerifier } from '../../../client/follow/stream-verifier.ts';
import { type Client, ClientError, connect } from '../../../client/index.ts';
import { AuditChainReader } from '../../../client/proofs/audit-reader.ts';
import { encodeEpochsFile } from '../../../client/proofs/epochs-file.ts';
import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { loadConfig } from '../../../daemon/config.ts';
import { loadAndUpdateEpochs } from '../../../daemon/node/epoch-files.ts';
import { runObserver } from '../../../daemon/node/observer.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { saveKey } from '../../../keys/keystore.ts';
import { asEpoch, asHash, asHeight, asView, asWallTime, type Epoch } from '../../../protocol/base/types.ts';
import { blockHash, type EpochInclusion, encodeHeader } from '../../../protocol/chain/block.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import { genesisEpoch } from '../../../protocol/epoch/document.ts';
import {
  buildTransactionReceipt,
  ChainVerifier,
  EpochChain,
  exportCheckpointNote,
  importCheckpointNote,
  type TransactionReceipt,
  verifyCertificate,
  verifyCheckpoint,
  verifyDecided,
  verifyTransactionReceipt,
} from '../../../protocol/verify/verify.ts';
import type { StreamedBlock, WireReceipt } from '../../../protocol/wire/client-messages.ts';
import { LINKS_MAX } from '../../../protocol/wire/codec.ts';
import { openLogStore } from '../../../storage/log-store.ts';
import { ChainFileWriter } from '../../support/chain-file-writer.ts';
import {
  adding,
  controlFor,
  type Draft,
  EpochWorld,
  rekey,
  replicaKey,
  sha256,
} from '../../support/core/epoch-world.ts';
import { MemoryDisk } from '../../support/memory-disk.ts';
import { Program } from '../../support/program.ts';
import { checkpointFrom } from '../../support/sockets/checkpoint.ts';
import { EpochNode } from '../../support/sockets/epoch-nodes.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
const abc = ['a', 'b', 'c'];
const codeOf = (result: object | null) =>
  result !== null && 'refused' in result ? (result as { readonly refused: string }).refused : 'ok';
const window = (value: number) => ({
  changes: [{ change: 'set-parameter', parameter: 'window', value } as const],
  by: abc,
});

/** The quorum becomes 4, so the three signatures of an earlier certificate no longer count by themselves (PRF-5). */
const growing: Draft = { changes: [adding('e')], by: abc, joins: { e: 0 } };

type Entry = EpochWorld['blocks'][number];

/** Epoch 0 ends at height `end`; epoch 1 goes on for a few blocks. */
function worldWith(end = 6, change: Draft = window(5)): EpochWorld {
  const world = new EpochWorld();
  world.idle(end - 1).end(change);
  return world.idle(3);
}

/** Returns a history of epoch 0 that is forged with the old keys. The first `shared` blocks are the real ones. */
function rivalOf(world: EpochWorld, { shared = 0, count = 9 } = {}): EpochWorld {
  const rival = new EpochWorld();
  for (const { block } of world.blocks.slice(0, shared)) rival.decide(...block.bundles);
  // Sessions that the shared blocks have used.
  for (let i = 0; i <= shared; i++) rival.bundle('none');
  while (rival.height < count) rival.decide(rival.bundle(`forged ${rival.height + 1}`));
  return rival;
}

const epochsOf = ({ genesis }: EpochWorld, links: readonly Bytes[] = []) => {
  const epochs = new EpochChain({ genesis, crypto: native });
  for (const link of links) if ('refused' in epochs.add(link)) throw new Error('a link that does not hold');
  return epochs;
};

const followed = (
  { block, certificate }: Entry,
  inclusion: EpochInclusion | null = null,
  body = true,
): StreamedBlock => ({
  headerBytes: block.headerBytes,
  bundles: body ? block.bundles.map(({ payload, signature }) => ({ payload, signature })) : null,
  certificate,
  inclusion,
});

const receiptOf = ({ block, certificate }: Entry, inclusion: EpochInclusion | null = null): WireReceipt => ({
  digest: block.bundles[0]!.digest,
  headerBytes: block.headerBytes,
  links: [],
  certificate,
  firstTransaction: 0,
  transactionCount: 1,
  proof: [],
  inclusion,
});

const fileOf = (world: EpochWorld, entry: Entry, inclusion: EpochInclusion | null = null): TransactionReceipt => {
  const context = { genesis: world.genesis, crypto: native, epochs: epochsOf(world, world.links) };
  const file = buildTransactionReceipt(receiptOf(entry, inclusion), context, entry.block.bundles[0]!.transactions, 0);
  if ('refused' in file) throw new Error(file.refused);
  return file;
};

t.test('[EPO-29] signatures of an epoch count in its span, and at its end for one block', (t) => {
  const world = worldWith();
  const rival = rivalOf(world);
  const epochs = epochsOf(world);
  const before = epochs.signersOf(asEpoch(0))!;
  const verdict = (height: number, of = world) => codeOf(verifyCertificate(of.blocks[height - 1]!.certificate, before));
  t.equal(verdict(3), 'ok', 'no end is known');
  t.equal(verdict(9, rival), 'ok');
  epochs.add(world.links[0]!);
  t.equal(verdict(6), 'ok', 'the end itself');
  t.equal(verdict(6, rival), 'epoch-fork', 'another end');
  t.equal(verdict(7, rival), 'certificate-span', 'above the end, for a set that was made before the end was known');
  t.equal(verdict(3), 'inclusion-unproven', 'below it nothing tells a true block from a forged one');
  const inclusion = world.inclusionAt(3);
  t.equal(codeOf(verifyCertificate(world.blocks[2]!.certificate, before, inclusion)), 'ok');
  t.equal(codeOf(verifyCertificate(rival.blocks[2]!.certificate, before, inclusion)), 'inclusion-unproven');
  const atZero = { ...world.blocks[0]!.block, header: { ...world.blocks[0]!.block.header, height: asHeight(0) } };
  const first = epochsOf(world).signersOf(asEpoch(0))!;
  t.equal(codeOf(verifyCertificate(world.certify(atZero, world.documents[0]), first)), 'certificate-span');
  const next = epochs.signersOf(asEpoch(1))!;
  const low = world.certify(world.blocks[5]!.block, world.documents[1]);
  t.equal(
    codeOf(verifyCertificate(low, next)),
    'certificate-span',
    'the block that an epoch starts from is not its own',
  );
  t.end();
});

t.test('[EPO-30] a checkpoint of an epoch that has ended proves no state, and neither does its note', async (t) => {
  const world = new EpochWorld();
  world.idle(3);
  const forged = rivalOf(world, { count: 12 });
  const state = forged.checkpoint();
  world.idle(2).end(window(5));
  const epochs = epochsOf(world);
  const signers = epochs.signersOf(asEpoch(0))!;
  const note = exportCheckpointNote(state.certificate, signers);
  t.equal(codeOf(verifyCheckpoint(state.certificate, signers)), 'ok', 'no end is known');
  t.equal(codeOf(importCheckpointNote(note, signers)), 'ok');
  t.equal(codeOf(importCheckpointNote(note, { ...signers, epoch: asEpoch(1) })), 'checkpoint-epoch');
  epochs.add(world.links[0]!);
  t.equal(codeOf(verifyCheckpoint(state.certificate, signers)), 'certificate-span');
  t.equal(codeOf(importCheckpointNote(note, signers)), 'checkpoint-epoch');
  const node = await new EpochNode(forged, replicaKey('a')).start();
  t.teardown(() => node.stop());
  const fetched = (known: EpochChain) => checkpointFrom(node.url, known);
  t.match(await fetched(epochs), { refused: 'certificate-span' }, 'a whole forged state');
  t.equal(codeOf(await fetched(epochsOf(world))), 'ok', 'to those who know no end it is as good as any');
  world.checkpoint();
  node.stop();
  const honest = await new EpochNode(world, replicaKey('b')).start();
  t.teardown(() => honest.stop());
  t.equal(
    codeOf(verifyCheckpoint(world.state!.certificate, epochs.signersOf(asEpoch(1))!)),
    'ok',
    'the next members sign it',
  );
});

t.test('[EPO-28] [WIRE-40] receipts: an inclusion proof, or the end, and nothing else', (t) => {
  const world = worldWith(6, growing);
  const rival = rivalOf(world, { shared: 2 });
  const known = { genesis: world.genesis, crypto: native, epochs: epochsOf(world, world.links) };
  const ignorant = { genesis: world.genesis, crypto: native, epochs: epochsOf(world) };
  const verdict = (file: unknown, context: typeof known = known) =>
    codeOf(verifyTransactionReceipt(JSON.stringify(file), context));
  for (const entry of world.blocks) {
    const { height } = entry.block.header;
    const bare = fileOf(world, entry);
    t.equal(verdict(bare, { ...ignorant, epochs: epochsOf(world) }), 'ok', `${height}, by the genesis document alone`);
    t.equal(verdict(bare), height < 6 ? 'inclusion-unproven' : 'ok', `${height} without an inclusion proof`);
    t.equal(verdict(fileOf(world, entry, world.inclusionAt(height))), 'ok', `${height} with its inclusion proof`);
    t.equal(verdict(fileOf(world, entry, world.inclusionAt(height)), { ...ignorant, epochs: epochsOf(world) }), 'ok');
  }
  for (const entry of rival.blocks.slice(2)) {
    const { height } = entry.block.header;
    const forged = fileOf(rival, entry);
    t.equal(verdict(forged, ignorant), 'ok', `${height} is forged well`);
    if (height < 6) t.equal(verdict(forged), 'inclusion-unproven');
    else t.equal(verdict(forged), height === 6 ? 'epoch-fork' : 'certificate-span');
    for (const inclusion of [1, 2, 3, 4, 5].map((at) => world.inclusionAt(at)))
      t.not(verdict(fileOf(rival, entry, inclusion)), 'ok', `${height} with the inclusion proof of another`);
  }
  // The inclusion proof of the certified block above proves those below.
  const low = world.blocks[2]!;
  const high = world.blocks[4]!;
  const linked = {
    headerBytes: low.block.headerBytes,
    links: world.blocks.slice(3, 5).map(({ block }) => block.headerBytes),
  };
  const { certificate } = high;
  t.equal(codeOf(verifyDecided({ ...linked, certificate, inclusion: world.inclusionAt(5) }, known)), 'ok');
  t.equal(codeOf(verifyDecided({ ...linked, certificate, inclusion: world.inclusionAt(3) }, known)), 'ok');
  t.equal(
    codeOf(verifyDecided({ ...linked, certificate, inclusion: world.inclusionAt(4) }, known)),
    'inclusion-unproven',
  );
  t.end();
});

t.test('[WIRE-40] a receipt has the fields that it needs, and each counts', (t) => {
  const world = worldWith();
  const fresh = () => ({ genesis: world.genesis, crypto: native, epochs: epochsOf(world) });
  const verdict = (file: unknown, context = fresh()) => codeOf(verifyTransactionReceipt(JSON.stringify(file), context));
  const old = fileOf(world, world.blocks[1]!);
  const end = fileOf(world, world.blocks[5]!);
  const young = fileOf(world, world.blocks[7]!);
  const [link] = world.links.map(toHex);
  t.equal(verdict({ ...old, epochs: [link] }), 'receipt-malformed', 'links, in epoch 0');
  t.equal(verdict(young), 'ok');
  t.equal(verdict({ ...young, epochs: [link, link] }), 'receipt-malformed', 'beyond its epoch');
  t.equal(verdict({ ...young, version: 1 }), 'receipt-malformed');
  // The transaction that ends an epoch is alone in its block, and that block is the last of the epoch.
  const above = rivalAbove(world);
  t.equal(verdict(end), 'ok');
  t.equal(verdict({ ...end, ...above }), 'epoch-control', 'a block of the old epoch above the one that ended it');
  const withProof = fileOf(world, world.blocks[1]!, world.inclusionAt(2));
  const known = () => ({ ...fresh(), epochs: epochsOf(world, world.links) });
  t.equal(verdict(withProof, known()), 'ok');
  t.equal(verdict(withProof), 'ok', 'it brings the end of its epoch');
  t.strictSame(fileOf(world, world.blocks[1]!, world.inclusionAt(3)), old, 'a false inclusion proof is not saved');
  t.strictSame(fileOf(world, world.blocks[7]!, world.inclusionAt(3)), young, 'nor one in a running epoch');
  const { nextLeaf, path } = withProof.inclusion!;
  const flip = (hex: string, at: number) => `${hex.slice(0, at)}${hex[at] === '0' ? '1' : '0'}${hex.slice(at + 1)}`;
  for (let at = 0; at < nextLeaf.length; at += 7)
    if (verdict({ ...withProof, inclusion: { nextLeaf: flip(nextLeaf, at), path } }, known()) === 'ok')
      t.fail(`leaf ${at}`);
  for (const [i, hash] of path.entries()) {
    t.equal(
      verdict({ ...withProof, inclusion: { nextLeaf, path: path.with(i, flip(hash, 5)) } }, known()),
      'inclusion-unproven',
    );
    t.equal(
      verdict({ ...withProof, inclusion: { nextLeaf, path: path.toSpliced(i, 1) } }, known()),
      'inclusion-unproven',
    );
  }
  for (const inclusion of [null, {}, { nextLeaf }, { nextLeaf, path, more: 1 }, { nextLeaf: nextLeaf.slice(2), path }])
    t.equal(verdict({ ...withProof, inclusion }, known()), 'receipt-malformed');
  t.end();
});

/** Returns receipt links to a header of epoch 0 above its last block, certified by the members of epoch 0. */
function rivalAbove(world: EpochWorld): Pick<TransactionReceipt, 'links' | 'certificate'> {
  const entry = extended(world);
  const { epoch, view, height, hash, signatures } = entry.certificate;
  return {
    links: [toHex(entry.block.headerBytes)],
    certificate: {
      epoch,
      view,
      height,
      hash: toHex(hash),
      signatures: signatures.map(({ replica, signature }) => ({ replica, signature: toHex(signature) })),
    },
  };
}

function extended(world: EpochWorld): Entry {
  const [epoch] = world.documents;
  const { block } = world.blocks[world.documents[1]!.start.height]!; // the first of epoch 1
  const header = { ...block.header, epoch: epoch!.epoch, memberSetHash: epoch!.hash };
  const headerBytes = encodeHeader(header);
  const made = { ...block, header, headerBytes, hash: asHash(sha256(headerBytes)) };
  return { block: made, certificate: world.certify(made, epoch), epoch: epoch! };
}

const verifierOf = (world: EpochWorld, epochs: EpochChain, more: object = {}) =>
  new ChainVerifier({
    ...epochs.signersOf(asEpoch(0))!,
    parameters: world.genesis.initial.parameters,
    trusted: genesisEpoch(sha256, world.genesis).start,
    pendingMax: LINKS_MAX,
    epochs,
    ...more,
  });

t.test('[EPO-28] [WIRE-23] a stream of an epoch that has ended: by inclusion proofs, or up to the end', (t) => {
  const world = worldWith(100);
  const feed = (blocks: readonly StreamedBlock[], verifier: ChainVerifier) => {
    let proven = 0;
    for (const block of blocks) {
      const taken = verifier.feed(block);
      if ('refused' in taken) return `${taken.refused} after ${proven}`;
      proven += taken.length;
    }
    return proven;
  };
  const known = () => verifierOf(world, epochsOf(world, world.links));
  const all = (inclusions: (height: number) => boolean) =>
    world.blocks.map((each, i) => followed(each, inclusions(i + 1) ? world.inclusionAt(i + 1) : null));
  t.equal(
    feed(
      all(() => true),
      known(),
    ),
    103,
  );
  t.equal(
    feed(
      all((height) => height === 50),
      known(),
    ),
    103,
    'one inclusion proof proves all below it, and the end the rest',
  );
  t.equal(
    feed(
      all(() => false),
      known(),
    ),
    'inclusion-unproven after 0',
    'no more than 64 wait',
  );
  t.equal(
    feed(
      all(() => false),
      verifierOf(world, epochsOf(world)),
    ),
    103,
    'the end is unknown until it comes',
  );
  const bare = all(() => true).map((each) => ({ ...each, certificate: null }));
  t.match(feed(bare, known()), /^chain-uncertified/, 'who keeps this must be able to prove it to others');
  const forged = rivalOf(world, { shared: 90, count: 110 }).blocks.map((each) => followed(each));
  t.equal(
    feed(forged.slice(40), verifierOf(world, epochsOf(world, world.links), { trusted: null })),
    'epoch-fork after 0',
  );
  t.match(feed(forged, known()), 'inclusion-unproven after 0');
  t.equal(feed(forged, verifierOf(world, epochsOf(world))), 110, 'as long as no end is known');
  t.end();
});

t.test(
  '[EPO-9] no block is accepted above the end of its epoch, even if the last certificate is omitted',
  async (t) => {
    const world = worldWith();
    const blocks = [
      ...world.blocks.slice(0, 5).map((each) => followed(each)),
      { ...followed(world.blocks[5]!), certificate: null },
    ];
    const verifier = verifierOf(world, epochsOf(world));
    const codes = [...blocks, followed(extended(world))].map((each) => codeOf(verifier.feed(each)));
    t.strictSame(codes.slice(5), ['chain-uncertified', 'chain-broken']);
    const alone = verifierOf(world, epochsOf(world), { epochs: undefined });
    for (const each of world.blocks.slice(0, 6)) t.equal(codeOf(alone.feed(followed(each))), 'ok');
    t.equal(codeOf(alone.feed(followed(extended(world)))), 'certificate-span', 'whoever follows one epoch alone');
  },
);

t.test('[EPO-30] blocks first and the end later: a history that was believed is found to be forged', (t) => {
  const world = worldWith(30);
  for (const [shared, count, name] of [
    [10, 20, 'below the end'],
    [10, 30, 'at the end'],
    [10, 34, 'above the end'],
  ] as const) {
    const epochs = epochsOf(world);
    const verifier = verifierOf(world, epochs);
    for (const each of rivalOf(world, { shared, count }).blocks)
      t.not('refused' in verifier.feed(followed(each)), true);
    t.equal(verifier.head?.height, count);
    epochs.add(world.links[0]!);
    const next = world.blocks.slice(count);
    const codes = next.map((each, i) => codeOf(verifier.feed(followed(each, world.inclusionAt(count + i + 1)))));
    t.equal(codes[0] ?? 'history-fork', 'history-fork', name);
    t.equal(verifier.head?.height, count, 'and nothing is built on it');
  }
  // The same steps on the real history show no fork.
  const epochs = epochsOf(world);
  const verifier = verifierOf(world, epochs);
  for (const each of world.blocks.slice(0, 20)) verifier.feed(followed(each));
  epochs.add(world.links[0]!);
  for (const each of world.blocks.slice(20)) t.equal(codeOf(verifier.feed(followed(each))), 'ok');
  t.equal(verifier.head?.height, 33);
  t.end();
});

t.test('[WIRE-41] a chain file is proven when all of it was read', async (t) => {
  const world = worldWith(80, growing);
  const rival = rivalOf(world, { shared: 70, count: 79 });
  const directory = testdir(t);
  const read = async (name: string, of: EpochWorld, to: number, inclusions: readonly number[] = []) => {
    const path = join(directory, name);
    const writer = await ChainFileWriter.create(path, world.genesis);
    for (const [i, each] of of.blocks.slice(0, to).entries())
      await writer.appendBlock(followed(each, inclusions.includes(i + 1) ? world.inclusionAt(i + 1) : null));
    await writer.commit();
    let last = '';
    for await (const each of readChainFile(path, world.genesis, epochsOf(world, world.links)))
      last = 'refused' in each ? each.refused : String(each.header.height);
    return last;
  };
  t.equal(await read('whole', world, 83), '83', 'it runs to the end of the epoch, and proves itself');
  t.equal(await read('part', world, 79), 'inclusion-unproven', 'it was written before the end');
  t.equal(await read('included', world, 79, [79]), '79');
  t.equal(await read('forged', rival, 79), 'inclusion-unproven');
  t.equal(await read('bent', rival, 79, [79]), 'inclusion-unproven');
});

t.test("[EPO-29] no verifier accepts an epoch's first block with another parent than the epoch's start", async (t) => {
  const world = worldWith();
  const { genesis } = world;
  const directory = testdir(t);
  for (const [epoch, { start }] of world.documents.entries())
    for (const [parent, expected] of [
      [start.hash, 'ok'],
      [asHash(new Uint8Array(32)), 'chain-broken'],
    ] as const) {
      const real = world.blocks[start.height]!;
      const header = { ...real.block.header, parent };
      const headerBytes = encodeHeader(header);
      const block = { ...real.block, header, headerBytes, hash: blockHash(sha256, headerBytes) };
      const entry = { ...real, block, certificate: world.certify(block, real.epoch) };
      const links = world.links.slice(0, epoch);
      const known = () => epochsOf(world, links);
      const path = join(directory, `${epoch}-${expected}`);
      const writer = await ChainFileWriter.create(path, genesis);
      await writer.appendBlock(followed(entry));
      await writer.commit();
      const read = async (open?: OpenVerifier) => {
        for await (const each of readChainFile(path, genesis, known(), open)) return codeOf(each);
        return 'nothing';
      };
      const range = { from: header.height, to: header.height, headersOnly: false };
      const verdicts = {
        file: await read(),
        audit: await read((epochs, first) => new AuditChainReader(epochs, first)),
        stream: codeOf(new StreamVerifier({ epochs: known(), ...range }).verifyBlock(followed(entry))),
        receipt: codeOf(
          verifyDecided(receiptOf(entry), { genesis, crypto: native, epochs: epoch === 0 ? undefined : known() }),
        ),
      };
      t.strictSame(verdicts, { file: expected, audit: expected, stream: expected, receipt: expected });
    }
});

async function nodesOf(test: { teardown(end: () => unknown): void }, ...worlds: [EpochWorld, string][]) {
  const nodes = await Promise.all(worlds.map(([world, name]) => new EpochNode(world, replicaKey(name)).start()));
  test.teardown(() => Promise.all(nodes.map((node) => node.stop())));
  return nodes;
}

async function clientOf(
  test: { teardown(end: () => unknown): void },
  nodes: readonly EpochNode[],
  world: EpochWorld,
  epochs?: EpochChain,
) {
  const client: Client = await connect({
    genesis: world.genesis,
    replicas: nodes.map(({ url }, i) => ({ name: 'abcd'[i]!, url })),
    key: SecretKey.generate(),
    ...(epochs === undefined ? {} : { epochs }),
  });
  test.teardown(() => client.close());
  return client;
}

t.test('[WIRE-42] [EPO-28] a client completes a receipt that was made before the end', async (t) => {
  const world = new EpochWorld();
  world.idle(8);
  const early = fileOf(world, world.blocks[3]!);
  world.end(growing);
  world.idle(2);
  const nodes = await nodesOf(t, [world, 'a'], [world, 'b'], [world, 'c'], [world, 'd']);
  const client = await clientOf(t, nodes, world, epochsOf(world, world.links));
  const context = { genesis: world.genesis, crypto: native, epochs: epochsOf(world, world.links) };
  t.equal(codeOf(verifyTransactionReceipt(JSON.stringify(early), context)), 'inclusion-unproven');
  const completed = await client.complete(early);
  t.equal(codeOf(verifyTransactionReceipt(JSON.stringify(completed), context)), 'ok');
  t.same(await client.complete(fileOf(world, world.blocks[9]!)), fileOf(world, world.blocks[9]!), 'nothing is missing');
  const forged = fileOf(rivalOf(world), rivalOf(world).blocks[3]!);
  await t.rejects(client.complete(forged), { code: 'history-fork' });
  // Nodes that cannot prove the inclusion yet are not lying. The stream continues when one of them can.
  for (const node of nodes) node.inclusions = false;
  const suspected: string[] = [];
  client.on('suspected', ({ code }) => suspected.push(code));
  const waiting = client.complete(early);
  setTimeout(() => {
    for (const node of nodes) node.inclusions = true;
  }, 300);
  t.equal(codeOf(verifyTransactionReceipt(JSON.stringify(await waiting), context)), 'ok');
  t.strictSame(
    suspected.filter((code) => code !== 'withholding'),
    [],
  );
});

t.test('[EPO-30] a stream that continues a forged history ends with an error', async (t) => {
  const world = worldWith(20);
  const rival = rivalOf(world, { shared: 5, count: 12 });
  const nodes = await nodesOf(t, [world, 'a'], [world, 'b'], [world, 'c'], [world, 'd']);
  const client = await clientOf(t, nodes, world, epochsOf(world, world.links));
  const { hash, header } = rival.blocks.at(-1)!.block;
  const stream = client.follow({ from: 13, after: { height: header.height, hash, epoch: header.epoch } });
  await t.rejects(stream.next(), { code: 'history-fork' });
  const own = world.blocks[11]!.block;
  const good = client.follow({
    from: 13,
    after: { height: own.header.height, hash: own.hash, epoch: own.header.epoch },
  });
  t.equal((await good.next()).value?.header.height, 13);
  t.throws(() => client.follow({ from: 13, after: { height: asHeight(3), hash } }), ClientError);
});

t.test('[EPO-30] a node whose log holds another history than the known epochs does not start', async (t) => {
  const world = worldWith(6);
  const rival = rivalOf(world);
  const directory = testdir(t);
  const path = join(directory, 'epochs');
  writeFileSync(path, encodeEpochsFile(world.genesis.chainId, world.links));
  const logger = { debug() {}, info() {}, warn() {}, error() {} };
  for (const [of, code] of [
    [world, 'ok'],
    [rival, 'history-fork'],
  ] as const) {
    const options = { sha256, chainId: world.genesis.chainId, floor: null, retainBlocks: 'all' } as const;
    const { log } = await openLogStore(new MemoryDisk().open(), options);
    const observer = new Observer({ crypto: native, genesis: world.genesis }, null);
    for (const { block, certificate } of of.blocks) await log.write(observer.take(block, certificate));
    const kept = loadAndUpdateEpochs({
      path,
      genesis: world.genesis,
      log,
      document: observer.document,
      logger: logger as never,
    });
    if (code === 'ok') t.equal((await kept).last.epoch, 1);
    else await t.rejects(kept, { code: 'history-fork' });
    await log.close();
  }
  t.ok(readFileSync(path).length > 48);
});

t.test('[WIRE-17] in crash-fault mode, a statement of view 1 is invalid', (t) => {
  const world = worldWith();
  const [entry] = world.blocks;
  const signers = { ...epochsOf(world).signersOf(asEpoch(0))!, protocol: 'multi-paxos' } as const;
  const signatures = entry!.certificate.signatures.slice(0, 1);
  const crashProof = (view: number) =>
    ({ ...entry!.certificate, signatures, phase: 'decided', view: asView(view) }) as const;
  t.equal(codeOf(verifyCertificate(crashProof(1), signers)), 'certificate-malformed');
  t.equal(codeOf(verifyCertificate(crashProof(0), signers)), 'certificate-signature', 'the votes that it was made of');
  t.ok(controlFor(world.epoch, window(7)).length > 0);
  t.end();
});

/** Settles receipts as soon as they are there, and asks again soon. */
const quick = { reconnectMs: 5, reconnectMsMax: 40, headIntervalMs: 20, retryMs: 300, connectTimeoutMs: 20_000 };

t.test(
  '[EPO-28] a client believes no receipt of an epoch that has ended without an inclusion proof, and gets it later',
  async (t) => {
    const world = worldWith();
    const client = await (async () => {
      const nodes = await nodesOf(t, [world, 'a'], [world, 'b'], [world, 'c'], [world, 'd']);
      const made = await connect({
        genesis: world.genesis,
        epochs: epochsOf(world, world.links),
        replicas: nodes.map(({ url }, i) => ({ name: 'abcd'[i]!, url })),
        key: SecretKey.generate(),
        options: quick,
      });
      t.teardown(() => made.close());
      world.onBundle = (bundle) => {
        if (world.height > 20) return;
        // The second-last block of its epoch.
        // The nodes report it when they know the end of the epoch, but not yet its inclusion proof.
        for (const node of nodes) node.inclusions = false;
        world.decide(bundle);
        world.end(window(4));
        for (const node of nodes) node.tellLinks();
        setTimeout(() => {
          for (const node of nodes) node.inclusions = true;
        }, 500);
      };
      return made;
    })();
    const suspected: string[] = [];
    client.on('suspected', ({ code }) => suspected.push(code));
    const receipt = await client.submit(Buffer.from('hello'));
    t.equal(receipt.height, 10);
    t.notOk(suspected.includes('inclusion-unproven'), 'a node that is behind is no liar');
    t.ok(receipt.toJSON().inclusion !== undefined || client.epochs.endBlockOf(asEpoch(1)) === undefined);
  },
);

t.test('[EPO-30] a new observer asks everybody for the epochs first, and keeps no forged history', async (t) => {
  const world = worldWith(12);
  const rival = rivalOf(world, { shared: 2, count: 40 });
  const directory = testdir(t);
  const at = (name: string) => join(directory, name);
  writeFileSync(at('genesis.json'), world.document);
  const secret = SecretKey.generate();
  await saveKey({ path: at('x.key'), secret, protection: 'none' });
  const keys = [{ path: at('x.key'), secret }];
  const nodes = await nodesOf(t, [rival, 'a'], [rival, 'b'], [rival, 'c'], [world, 'd']);
  const config = (dataDir: string, peers: readonly number[]) => {
    const document = {
      genesis: at('genesis.json'),
      member: 'x',
      key: at('x.key'),
      dataDir: at(dataDir),
      listen: { host: '127.0.0.1', port: 1 },
      peers: Object.fromEntries(peers.map((i) => ['abcd'[i]!, nodes[i]!.url])),
      http: null,
    };
    writeFileSync(at(`${dataDir}.json`), JSON.stringify(document));
    const loaded = loadConfig(at(`${dataDir}.json`));
    if ('refused' in loaded) throw new Error(JSON.stringify(loaded));
    return { ...loaded, listen: { ...loaded.listen, port: 0 } };
  };
  const logger = { debug() {}, info() {}, warn() {}, error() {} } as never;
  const run = (name: string, peers: readonly number[], until: 'member' | 'latest' | Epoch, ms = 60_000) =>
    runObserver({ config: config(name, peers), keys, until, logger, signal: AbortSignal.timeout(ms) });
  t.equal(await run('new', [0, 1, 2, 3], asEpoch(1)), true, 'three of the old members lie, and one does not');
  // While the observer reaches only liars, it cannot detect the forgery.
  t.equal(await run('late', [0, 1, 2], 'member', 4_000), false);
  await t.rejects(run('late', [0, 1, 2, 3], 'member'), { code: 'history-fork' }, 'then it does, and says so');

  const stopping = new AbortController();
  const silent = createServer().listen(0, '127.0.0.1');
  await once(silent, 'listening');
  t.teardown(() => silent.close());
  const peers = new Map([...'abcd'].map((name) => [name, `ws://127.0.0.1:${(silent.address() as AddressInfo).port}`]));
  // The exchange of notices dials all members at once, and the question for the epochs dials one after the other.
  const firstDials = peers.size + 1;
  let connections = 0;
  silent.on('connection', (socket) => {
    connections += 1;
    if (connections === firstDials) stopping.abort();
    t.teardown(() => socket.destroy());
  });
  await runObserver({
    config: { ...config('stopped', [0]), peers },
    keys,
    until: 'member',
    logger,
    signal: stopping.signal,
  });
  t.equal(connections, firstDials, 'an observer that is stopped while it waits for a node dials no other');
});

async function synod(...args: readonly string[]) {
  const { code, stdout, stderr } = await new Program(args).ended;
  return { code, said: stdout + stderr };
}

t.test(
  '[WIRE-42] [PRF-1] `synod verify`: old keys prove nothing with --epochs, and --renew adds missing proofs',
  async (t) => {
    const world = worldWith(6, growing);
    const rival = rivalOf(world);
    const directory = testdir(t);
    const at = (name: string) => join(directory, name);
    writeFileSync(at('genesis.json'), world.document);
    writeFileSync(at('net.epochs'), encodeEpochsFile(world.genesis.chainId, world.links));
    writeFileSync(at('early.receipt'), JSON.stringify(fileOf(world, world.blocks[2]!)));
    writeFileSync(at('forged.receipt'), JSON.stringify(fileOf(rival, rival.blocks[2]!)));
    const known = ['--network', at('genesis.json'), '--epochs', at('net.epochs')];
    t.match(await synod('verify', at('forged.receipt'), ...known), { code: 3, said: /\[inclusion-unproven\]/ });
    t.match(await synod('verify', at('early.receipt'), ...known), { code: 3, said: /--renew/ });
    const nodes = await nodesOf(t, [world, 'a'], [world, 'b'], [world, 'c'], [world, 'd']);
    const replicas = nodes.flatMap(({ url }, i) => ['--replica', `${'abcd'[i]}=${url}`]);
    t.match(await synod('verify', at('early.receipt'), ...known, ...replicas, '--renew'), {
      code: 0,
      said: /^proved/,
    });
    t.match(await synod('verify', at('early.receipt'), ...known), { code: 0, said: /^proved/ }, 'offline from now on');
    const hopeless = await synod('verify', at('forged.receipt'), ...known, ...replicas, '--renew');
    t.match(hopeless, { code: 3, said: /history-fork/ });
  },
);

t.test('[EPO-11] `synod verify` uses the epochs of the named folder, and otherwise says what it assumes', async (t) => {
  const world = worldWith(6, growing);
  const rival = rivalOf(world);
  const directory = testdir(t);
  const at = (name: string) => join(directory, name);
  const verify = (network: string, ...more: string[]) =>
    synod('verify', at('forged.receipt'), '--network', at(network), ...more);

  writeFileSync(at('genesis.json'), world.document);
  writeFileSync(at('forged.receipt'), `\ufeff${JSON.stringify(fileOf(rival, rival.blocks[2]!))}\r\n`, 'utf16le');
  for (const [member, proofs] of Object.entries({ a: [], b: world.links })) {
    const listen = { host: '127.0.0.1', port: 1 };
    const config = { genesis: '../genesis.json', member, key: 'replica.key', dataDir: 'data', listen, peers: {} };
    mkdirSync(at(`${member}/data`), { recursive: true });
    writeFileSync(at(`${member}/config.json`), JSON.stringify({ ...config, http: null }));
    writeFileSync(at(`${member}/data/epochs`), encodeEpochsFile(world.genesis.chainId, proofs));
  }

  const refused = { code: 3, said: /\[inclusion-unproven\]/ };
  t.match(await verify('.'), refused, 'one node of the folder knows the later epoch');
  t.match(await verify('b', '--epochs', at('a/data/epochs')), refused, 'an old file hides no epoch');
  writeFileSync(at('b/config.json'), '{');
  t.match(await verify('.'), refused, 'nor does a damaged config');
  t.match(await verify('genesis.json'), { code: 0, said: /^assumed: the keys of epoch 0 /m });

  writeFileSync(at('saved.json'), `${Buffer.from(world.document)}\r\n`);
  t.match(await verify('saved.json'), { code: 3, said: /new line ends or a byte order mark make another chain/ });
  writeFileSync(at('forged.receipt'), '{\n  "kind": receipt\n}');
  t.match(await verify('genesis.json'), { code: 3, said: /line 2, column 11/ });
});

t.test('[PRF-6] [WIRE-41] `synod audit export` does not end its file at a false inclusion proof', async (t) => {
  const world = worldWith(6, growing);
  const directory = testdir(t);
  const at = (name: string) => join(directory, name);
  writeFileSync(at('genesis.json'), world.document);
  writeFileSync(at('net.epochs'), encodeEpochsFile(world.genesis.chainId, world.links));

  // Every node is the liar, because the command may read from any of them.
  const nodes = await nodesOf(t, [world, 'a'], [world, 'b'], [world, 'c'], [world, 'd']);
  for (const node of nodes) node.inclusionAt = (height) => world.inclusionAt(height === 2 ? 1 : height);
  const replicas = nodes.flatMap(({ url }, i) => ['--replica', `${'abcd'[i]}=${url}`]);
  const known = ['--network', at('genesis.json'), '--epochs', at('net.epochs')];

  t.match(await synod('audit', 'export', '--to', '2', '--out', at('net.chain'), ...known, ...replicas), { code: 0 });
  t.match(await synod('verify', at('net.chain'), ...known), { code: 0, said: /^proved: blocks 1 to 3/ });
});

t.test('[PRF-6] [WIRE-42] a client completes a receipt only if the result verifies', async (t) => {
  const world = new EpochWorld().idle(4);
  const nodes = await nodesOf(t, [world, 'a'], [world, 'b'], [world, 'c'], [world, 'd']);
  const client = await clientOf(t, nodes, world);
  const file = fileOf(world, world.blocks[1]!);
  const spoiled = { ...file, certificate: { ...file.certificate, view: 1 } };
  t.strictSame(await client.complete(spoiled), file);

  const otherTransaction = { ...spoiled, transaction: 'AAAA' };
  await t.rejects(client.complete(otherTransaction), { code: 'receipt-invalid', details: { reason: 'receipt-range' } });
  const header = toHex(encodeHeader({ ...world.blocks[1]!.block.header, height: asHeight(1_000) }));
  await t.rejects(client.complete({ ...file, header }), { code: 'receipt-invalid' }, 'it does not wait for that block');

  for (const node of nodes) node.lowest = () => 3;
  await t.rejects(client.complete(spoiled), { code: 'pruned' });
  t.strictSame(await client.complete(file), file, 'a valid receipt needs no block');
});

t.test(
  '[EPO-30] a client that begins with the first members learns of the next epoch before it trusts them',
  async (t) => {
    // The network has grown since:
    // three of its first four members are no more than f now, and still a quorum of epoch 0.
    const world = worldWith(12);
    const rival = rivalOf(world, { shared: 2, count: 40 });
    rival.onBundle = (bundle) => void rival.decide(bundle);
    world.onBundle = (bundle) => void world.decide(bundle);
    const nodes = await nodesOf(t, [rival, 'a'], [rival, 'b'], [rival, 'c'], [world, 'd']);
    const client = await connect({
      genesis: world.genesis,
      replicas: nodes.map(({ url }, i) => ({ name: 'abcd'[i]!, url })),
      key: SecretKey.generate(),
      options: quick,
    });
    t.teardown(() => client.close());
    t.equal(client.epochs.last.epoch, 1);
    const receipt = await client.submit(Buffer.from('hello'));
    t.same(receipt.blockHash, world.blocks.at(-1)!.block.hash, 'committed where the network says so');
  },
);

t.test('[EPO-28] several epochs that have ended: each by its own keys, and none by those of another', (t) => {
  const world = new EpochWorld();
  for (const name of abc)
    world.idle(4).end({ changes: [rekey(name, `${name}2`)], by: abc, joins: { [`${name}2`]: 0 } });
  world.idle(2);
  const context = () => ({ genesis: world.genesis, crypto: native, epochs: epochsOf(world, world.links) });
  const verdict = (entry: Entry, inclusion: EpochInclusion | null) =>
    codeOf(verifyTransactionReceipt(JSON.stringify(fileOf(world, entry, inclusion)), context()));
  for (const [i, entry] of world.blocks.entries()) {
    const height = i + 1;
    const isBelow = height < 15 && height % 5 !== 0;
    t.equal(verdict(entry, null), isBelow ? 'inclusion-unproven' : 'ok', `${height}`);
    t.equal(verdict(entry, world.inclusionAt(height)), 'ok', `${height} with its inclusion proof`);
    // Try another block of this height signed by its own epoch, and the same block signed by every other epoch.
    const header = { ...entry.block.header, time: asWallTime(entry.block.header.time + 1) };
    const headerBytes = encodeHeader(header);
    const block = { ...entry.block, header, headerBytes, hash: asHash(sha256(headerBytes)) };
    const forged = { ...entry, block, certificate: world.certify(block, entry.epoch) };
    if (entry.epoch.epoch < 3) t.not(verdict(forged, world.inclusionAt(height)), 'ok', `${height} forged`);
    for (const epoch of world.documents)
      if (epoch !== entry.epoch)
        t.not(verdict({ ...entry, certificate: world.certify(entry.block, epoch) }, world.inclusionAt(height)), 'ok');
  }
  t.end();
});
