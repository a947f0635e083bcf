// The client across membership changes: it fetches epoch proofs from any node, rejects false ones, and continues with
// the next members. Receipts and streams cross epochs too.
// Suite: long, every Node.

import t from 'tap';
import { type Client, ClientError, connect, verifyReceiptFile } from '../../client/index.ts';
import { learnEpochs } from '../../client/net/epochs.ts';
import { openWebSocket } from '../../client/net/socket.ts';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { clientSigner } from '../../keys/client-key.ts';
import { SecretKey } from '../../keys/keypair.ts';
import type { SimulationKey } from '../../keys/simulation-key.ts';
import { asEpoch } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { Observer } from '../../protocol/engine/observer.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import type { Epochs } from '../../protocol/wire/client-messages.ts';
import { EPOCH_PROOFS_MAX, encodePayload, frameSigningBytes } from '../../protocol/wire/codec.ts';
import { Handshake } from '../../protocol/wire/handshake.ts';
import { controlFor, EpochWorld, replicaKey } from '../support/core/epoch-world.ts';
import { eventually } from '../support/eventually.ts';
import { checkpointFrom } from '../support/sockets/checkpoint.ts';
import { EpochNode } from '../support/sockets/epoch-nodes.ts';

t.setTimeout(0);
const abc = ['a', 'b', 'c'];
const text = (value: string) => Buffer.from(value);
const stranger = replicaKey('p');

type Test = { teardown(end: () => unknown): void };

const windows = (world: EpochWorld, count: number) => {
  for (let i = 0; i < count; i++)
    world.end({ changes: [{ change: 'set-parameter', parameter: 'window', value: 1 + (i % 7) }], by: abc });
};

/** Ends the epoch by replacing this member's key with the key `<name>2`. */
const rekey = (world: EpochWorld, name: string) =>
  world.end({
    changes: [{ change: 'replace-replica-key', name, publicKey: replicaKey(`${name}2`).publicKey }],
    by: abc,
    joins: { [`${name}2`]: world.height },
  });

async function nodeOf(test: Test, world: EpochWorld, key = stranger): Promise<EpochNode> {
  const node = await new EpochNode(world, key).start();
  test.teardown(() => node.stop());
  return node;
}

const learn = (node: EpochNode, epochs: EpochChain, timeoutMs = 20_000) =>
  learnEpochs({
    url: node.url,
    epochs,
    crypto: native,
    signer: clientSigner(SecretKey.generate(), node.world.genesis.chainId),
    openSocket: openWebSocket,
    timeoutMs,
  });

const chainOf = ({ genesis }: EpochWorld) => new EpochChain({ genesis, crypto: native });

t.test('[EPO-18] [WIRE-35] any node serves epoch proofs, under any key, in several answers if needed', async (t) => {
  const world = new EpochWorld();
  world.idle(1);
  windows(world, EPOCH_PROOFS_MAX + 3);
  const node = await nodeOf(t, world);
  const epochs = chainOf(world);
  t.strictSame(await learn(node, epochs), { epochs: EPOCH_PROOFS_MAX + 3, code: null, fork: null });
  t.same(epochs.last.hash, world.epoch.hash);
  t.same(epochs.proofs, world.links);
  t.strictSame(node.heard, ['query-epochs', 'query-epochs', 'query-epochs']);
  t.strictSame(await learn(node, epochs), { epochs: 0, code: null, fork: null }, 'nothing new is no harm');
  // This node knows fewer epochs than the client.
  node.epoch = 2;
  t.strictSame(await learn(node, epochs), { epochs: 0, code: null, fork: null });
});

t.test(
  '[EPO-18] forged, truncated, reordered, missing or endless epoch proofs: the valid ones before them are kept',
  async (t) => {
    const world = new EpochWorld();
    windows(world, 4);
    const rival = new EpochWorld();
    rival.idle(3);
    windows(rival, 2);
    const links = world.links as [Bytes, Bytes, Bytes, Bytes];
    const flipped = Uint8Array.from(links[1]);
    flipped[300]! ^= 1;
    const answers: [string, readonly Bytes[], number, RegExp][] = [
      ['a forged one', [links[0], flipped, links[2]], 1, /^(certificate|payload|epoch)-/],
      ['one that is cut', [links[0], links[1].subarray(0, 200)], 1, /^payload-malformed$/],
      ['out of order', [links[1], links[0]], 0, /^certificate-epoch$/],
      ['one left out', [links[0], links[2]], 1, /^certificate-epoch$/],
      [
        'of another chain',
        [Uint8Array.from(rival.links[0]!, (byte, i) => (i === 20 ? byte ^ 1 : byte))],
        0,
        /^(chain|cert|payload)/,
      ],
    ];
    const node = await nodeOf(t, world);
    for (const [what, given, learnt, code] of answers) {
      node.answer = ({ from }) => ({ kind: 'epochs', from, proofs: given });
      const epochs = chainOf(world);
      const result = await learn(node, epochs);
      t.equal(result.epochs, learnt, what);
      t.match(result.code, code, what);
      t.same(epochs.proofs, links.slice(0, learnt), what);
    }
    // If a node repeats the same answer, the client stops asking.
    node.answer = ({ from }) => ({ kind: 'epochs', from, proofs: [links[0]] });
    node.heard.length = 0;
    t.strictSame(await learn(node, chainOf(world)), { epochs: 1, code: null, fork: null });
    t.equal(node.heard.length, 2);
    // An oversized answer, and malformed bytes.
    node.answer = () => encodePayload({ kind: 'epochs', from: asEpoch(1), proofs: Array(65).fill(links[0]) } as Epochs);
    t.match(await learn(node, chainOf(world)), { epochs: 0, code: 'payload-malformed', fork: null });
    node.answer = () => new Uint8Array(400_000);
    t.match(await learn(node, chainOf(world)), { epochs: 0, code: 'payload-malformed', fork: null });
    // The node never answers.
    node.answer = () => null;
    t.match(await learn(node, chainOf(world), 200), { epochs: 0, code: 'silent', fork: null });
    await node.stop();
    t.equal((await learn(node, chainOf(world))).epochs, 0);
  },
);

t.test('[EPO-11] a client that knows one end of an epoch refuses a second', async (t) => {
  const world = new EpochWorld();
  world.idle(1);
  windows(world, 1);
  // An attacker holds a quorum of the members' retired keys.
  const rival = new EpochWorld();
  rival.idle(2);
  rival.end({ changes: [{ change: 'set-parameter', parameter: 'window', value: 5 }], by: abc });
  const node = await nodeOf(t, rival);
  const epochs = chainOf(world);
  epochs.add(world.links[0]!);
  node.answer = ({ from }) => ({ kind: 'epochs', from, proofs: rival.links });
  t.match(await learn(node, epochs), { epochs: 0, code: 'epoch-fork', fork: 1 });
  t.same(epochs.last.hash, world.epoch.hash);
  // The genesis document alone cannot tell the two ends apart (see SECURITY.md).
  t.match(await learn(node, chainOf(world)), { epochs: 1, code: null, fork: null });
});

interface Network {
  readonly world: EpochWorld;
  readonly nodes: ReadonlyMap<string, EpochNode>;
  /** Gives each member's node its key of the current epoch. */
  settle(): void;
  decide(): void;
}

/** A node for each name, at addresses that the epochs do not name. */
async function network(test: Test, names: readonly string[]): Promise<Network> {
  const world = new EpochWorld();
  const nodes = new Map<string, EpochNode>();
  for (const name of names) nodes.set(name, await nodeOf(test, world, replicaKey(name)));
  const pump = () => {
    for (const node of nodes.values()) node.pump();
  };
  world.onBundle = (bundle) => {
    world.decide(bundle);
    pump();
  };
  return {
    world,
    nodes,
    settle: () => {
      for (const { name, publicKey } of world.epoch.members) {
        const node = nodes.get(name);
        const key = [replicaKey(name), replicaKey(`${name}2`)].find(
          (each) => Buffer.compare(each.publicKey, publicKey) === 0,
        );
        if (node !== undefined && key !== undefined) node.key = key;
      }
      for (const node of nodes.values()) node.dropAll();
    },
    decide: pump,
  };
}

const quick = { reconnectMs: 5, reconnectMsMax: 40, headIntervalMs: 20, retryMs: 300, connectTimeoutMs: 20_000 };

const connectTo = async (
  test: Test,
  { world, nodes }: Network,
  more: Partial<Parameters<typeof connect>[0]> = {},
): Promise<Client> => {
  const client = await connect({
    genesis: world.genesis,
    replicas: [...nodes].map(([name, { url }]) => ({ name, url })),
    key: SecretKey.generate(),
    options: quick,
    ...more,
  });
  test.teardown(() => client.close());
  return client;
};

t.test('[EPO-18] a client works across epoch changes: submissions, receipts and both kinds of streams', async (t) => {
  const net = await network(t, ['a', 'b', 'c', 'd']);
  const { world } = net;
  const client = await connectTo(t, net);
  const epochs: number[] = [];
  client.on('epoch', ({ epoch }) => epochs.push(epoch));
  const suspected: string[] = [];
  client.on('suspected', ({ replica, code }) => suspected.push(`${replica} ${code}`));
  const bodies = client.follow({ from: 1 });
  const headers = client.follow({ from: 1, headersOnly: true });
  const receipts = [await client.submit(text('in the first epoch'))];
  const rekeyed = ['a', 'b', 'c', 'd'];
  for (const name of rekeyed) {
    rekey(world, name);
    net.settle();
    receipts.push(await client.submit(text(`after ${name}`)));
  }
  t.equal(client.epochs.last.epoch, 4);
  t.same(client.epochs.last.hash, world.epoch.hash);
  t.same(client.epochs.last.members, world.epoch.members);
  t.same(client.genesis, world.genesis, 'the genesis stays that of epoch 0');
  t.strictSame(epochs.at(-1), 4);
  t.strictSame(suspected, [], 'nobody is blamed for being ahead');
  for (const stream of [bodies, headers]) {
    const heights: number[] = [];
    for await (const { header } of stream) {
      heights.push(header.height);
      if (header.height === world.height) break;
    }
    t.strictSame(
      heights,
      Array.from({ length: world.height }, (_, i) => i + 1),
    );
  }
  // Each can be verified with the genesis document alone.
  for (const receipt of receipts)
    t.notOk(
      'refused' in verifyReceiptFile(JSON.stringify(receipt), { genesis: world.genesis, crypto: native }),
      `height ${receipt.height}`,
    );
  const open = () => client.status().filter(({ state }) => state === 'open').length;
  await eventually('four connections are open', () => open() >= 4);
});

t.test('[EPO-8] an epoch change gets its own bundle, even if other transactions are submitted with it', async (t) => {
  const net = await network(t, ['a', 'b', 'c', 'd']);
  const { world } = net;
  const client = await connectTo(t, net, { options: { ...quick, bundleDelayMs: 20 } });
  const seen: number[] = [];
  const bundles: SignedBundle[] = [];
  world.onBundle = (bundle) => {
    if (bundles.some(({ digest }) => equalBytes(digest, bundle.digest))) return;
    bundles.push(bundle);
    seen.push(bundle.transactions.length);
    if (bundles.length === 3) for (const each of bundles) world.decide(each);
    net.decide();
  };
  const control = controlFor(world.epoch, {
    changes: [{ change: 'set-parameter', parameter: 'window', value: 3 }],
    by: abc,
  });
  await Promise.all([client.submit(text('before')), client.submit(control), client.submit(text('after'))]);
  t.same(seen, [1, 1, 1]);
  t.equal(client.epochs.last.epoch, 1);
});

t.test('[EPO-2] [EPO-7] a change that another has overtaken fails, and later transactions are ordered', async (t) => {
  const net = await network(t, ['a', 'b', 'c', 'd']);
  const { world } = net;
  const client = await connectTo(t, net);
  const change = (value: number) =>
    controlFor(world.epoch, { changes: [{ change: 'set-parameter', parameter: 'window', value }], by: abc });
  const overtaken = change(3);
  const decide = world.onBundle!;
  // Like a real replica, refuse a change that is not for the current epoch.
  let arrived = () => {};
  const submitted = new Promise<void>((resolve) => {
    arrived = resolve;
  });
  world.onBundle = (bundle) => {
    if (bundle.transactions.some((each) => equalBytes(each, overtaken))) arrived();
    else decide(bundle);
  };
  const code = client.submit(overtaken).then(
    () => 'committed',
    (error: unknown) => (error instanceof ClientError ? error.code : String(error)),
  );
  await submitted;
  windows(world, 1);
  net.settle();
  t.equal(await code, 'expired');
  await client.submit(text('pay bob 5'));
  const again = client.submit(overtaken).catch((error: unknown) => error);
  t.match(await again, { code: 'control-refused' });
});

/** Records the client's connection events. */
function troubles(client: Client): { readonly lost: string[]; readonly suspected: string[] } {
  const lost: string[] = [];
  const suspected: string[] = [];
  client.on('disconnected', ({ replica, code }) => lost.push(`${replica} ${code}`));
  client.on('suspected', ({ replica, code }) => suspected.push(`${replica} ${code}`));
  return { lost, suspected };
}

const allOpen = (client: Client) =>
  eventually('all connections are open', () => client.status().every(({ state }) => state === 'open'));

t.test('[EPO-23] the replicas change their keys one by one, and every connection stays open', async (t) => {
  const names = ['a', 'b', 'c', 'd'];
  const net = await network(t, names);
  const { world, nodes } = net;
  for (const name of ['a', 'b']) rekey(world, name);
  net.settle();
  const client = await connectTo(t, net);
  await allOpen(client);
  const { lost, suspected } = troubles(client);
  const streams = [client.follow({ from: 1 }), client.follow({ from: 1, headersOnly: true })];
  // What is in flight at the switch is not sent again.
  let waiting: SignedBundle | null = null;
  const decides = world.onBundle;
  for (const name of ['c', 'd']) {
    world.onBundle = (bundle) => {
      waiting = bundle;
    };
    const receipt = client.submit(text(`in flight when ${name} has another key`));
    await eventually('the bundle has arrived', () => waiting !== null);
    const bundle = waiting!;
    waiting = null;
    rekey(world, name);
    const node = nodes.get(name)!;
    node.prove(replicaKey(`${name}2`));
    for (const other of nodes.values()) if (other !== node) other.tellLinks();
    decides?.(bundle);
    t.ok((await receipt).height > 0);
    world.onBundle = decides;
    t.ok((await client.submit(text(`after ${name}`))).height > 0);
  }
  for (const stream of streams) {
    let last = 0;
    for await (const { header } of stream) {
      t.equal(header.height, last + 1);
      last = header.height;
      if (last === world.height) break;
    }
  }
  t.equal(client.epochs.last.epoch, 4);
  t.strictSame(lost, []);
  t.strictSame(suspected, []);
  const sent = [...nodes.values()].flatMap(({ submitted }) => submitted.map((digest) => toHex(digest)));
  t.equal(new Set(sent).size, sent.length, 'each bundle has come to one replica, once');
});

t.test(
  '[EPO-23] if others announce a new key first, the member has limited time to prove it, and does not count until then',
  async (t) => {
    const net = await network(t, ['a', 'b', 'c', 'd']);
    const { world, nodes } = net;
    const client = await connectTo(t, net);
    await allOpen(client);
    const { lost, suspected } = troubles(client);
    rekey(world, 'a');
    const a = nodes.get('a')!;
    const b = nodes.get('b')!;
    b.tellLinks();
    await eventually('the client knows epoch 1', () => client.epochs.last.epoch === 1);
    const asked = a.heard.length;
    t.ok((await client.submit(text('without it'))).height > 0);
    t.notOk(a.heard.slice(asked).includes('submit'), 'nothing is sent to it');
    a.prove(replicaKey('a2'));
    await eventually(
      'a claims the newest block',
      () => client.status().find(({ name }) => name === 'a')?.claimedHeight === world.height,
    );
    t.strictSame(lost, []);

    // Another member never proves its new key.
    rekey(world, 'b');
    nodes.get('c')!.tellLinks();
    await eventually('a connection is lost', () => lost.length > 0);
    t.strictSame(lost, ['b rekey-missing']);
    b.key = replicaKey('b2');
    await allOpen(client);
    t.strictSame(suspected, []);
  },
);

t.test('[EPO-16] [EPO-23] a thief with a stolen key announces a new key', async (t) => {
  const net = await network(t, ['a', 'b', 'c', 'd']);
  const { world, nodes } = net;
  const client = await connectTo(t, net);
  await allOpen(client);
  const { lost, suspected } = troubles(client);
  // No epoch proof confirms the key, so the thief's messages do not count.
  world.idle(3);
  nodes.get('a')!.prove(stranger, 'nothing');
  const claims = new Set<number | null | undefined>();
  await eventually('a is dropped for its missing proof', () => {
    claims.add(client.status().find(({ name }) => name === 'a')?.claimedHeight);
    return lost.includes('a rekey-missing');
  });
  t.notOk(claims.has(world.height));
  t.strictSame(suspected, []);
  // The epoch proofs then name a different key.
  const c = nodes.get('c')!;
  c.prove(stranger, 'nothing');
  rekey(world, 'c');
  nodes.get('b')!.tellLinks();
  await eventually('c is dropped for its missing proof', () => lost.includes('c rekey-missing'));
  t.strictSame(suspected, []);
  // An invalid proof may also come from the thief: the connection ends, and the member is not blamed.
  const forged = nodes.get('d')!;
  forged.forge(stranger);
  await eventually('d is dropped', () => lost.some((line) => line.startsWith('d ')));
  t.strictSame(lost.slice(2), ['d rekey-transcript']);
  t.strictSame(suspected, []);
  t.ok((await client.submit(text('the others'))).height > 0);
});

t.test('[EPO-23] a connection may announce eight unconfirmed keys; the ninth closes it', async (t) => {
  const net = await network(t, ['a', 'b', 'c', 'd']);
  const { world, nodes } = net;
  const client = await connectTo(t, net);
  await allOpen(client);
  const { lost, suspected } = troubles(client);
  for (const node of nodes.values()) node.epoch = 0;
  windows(world, 9);
  for (const [name, count] of [
    ['c', 8],
    ['d', 9],
  ] as const) {
    const node = nodes.get(name)!;
    // Each proof is of a later epoch than the one before.
    for (let epoch = 0; epoch < count; epoch++) {
      node.epoch = epoch;
      node.prove(replicaKey(`${name}, stolen ${epoch}`), 'nothing');
    }
    node.epoch = 0;
  }
  await eventually(
    'c and d are dropped',
    () => lost.some((line) => line.startsWith('c ')) && lost.some((line) => line.startsWith('d ')),
  );
  t.strictSame(lost.toSorted(), ['c rekey-missing', 'd rekeys-max']);
  t.strictSame(suspected, []);
  for (const node of nodes.values()) node.epoch = null;
  t.ok((await client.submit(text('the others'))).height > 0);
});

t.test('[EPO-18] a client that knows no current key finds the members at their old addresses', async (t) => {
  const net = await network(t, ['a', 'b', 'c', 'd']);
  net.world.idle(3);
  for (const name of ['a', 'b', 'c', 'd']) rekey(net.world, name);
  net.settle();
  const client = await connectTo(t, net);
  t.equal(client.epochs.last.epoch, 4);
  const receipt = await client.submit(text('found'));
  t.equal(receipt.height, net.world.height);
});

t.test('[EPO-18] one old address is enough if later epochs name the others', async (t) => {
  const net = await network(t, ['a', 'b', 'c', 'd', 'e']);
  const { world, nodes } = net;
  world.idle(2);
  const addresses = ['a', 'b', 'c', 'd'].map((name) => ({
    change: 'change-address' as const,
    name,
    address: nodes.get(name)!.url,
  }));
  world.end({ changes: addresses, by: abc });
  net.settle();
  // An old address is not used if the epoch names a new one.
  const old = await nodeOf(t, world);
  const client = await connectTo(t, net, {
    replicas: [
      { name: 'a', url: old.url },
      { name: 'b', url: 'ws://127.0.0.1:1' },
    ],
  });
  t.equal((await client.submit(text('there'))).height, world.height);
  t.same(
    client.status().map(({ url }) => url),
    ['a', 'b', 'c', 'd'].map((name) => nodes.get(name)!.url),
  );
});

t.test('[EPO-18] the client looks for an unknown name in later epochs before refusing it', async (t) => {
  const net = await network(t, ['a', 'b', 'c', 'd', 'e']);
  net.world.idle(2);
  net.world.end({
    changes: [
      {
        change: 'add-member',
        name: 'e',
        publicKey: replicaKey('e').publicKey,
        operatorKey: null,
        address: net.nodes.get('e')!.url,
      },
    ],
    by: abc,
    joins: { e: 2 },
  });
  net.settle();
  const client = await connectTo(t, net);
  t.equal(client.status().length, 5);
  t.equal((await client.submit(text('five'))).height, net.world.height);
  const unknown = connectTo(t, net, {
    replicas: [...net.nodes].map(([name, { url }]) => ({ name: `${name}x`, url })),
  });
  await t.rejects(unknown, new ClientError('unknown-replica', { name: 'ax' }));
});

t.test('[EPO-16] a removed primary keeps serving as if it were still a member', async (t) => {
  const net = await network(t, ['a', 'b', 'c', 'd', 'e']);
  const { world, nodes } = net;
  const client = await connectTo(t, net, {
    replicas: ['a', 'b', 'c', 'd'].map((name) => ({ name, url: nodes.get(name)!.url })),
  });
  await client.submit(text('before'));
  world.end({
    changes: [
      {
        change: 'add-member',
        name: 'e',
        publicKey: replicaKey('e').publicKey,
        operatorKey: null,
        address: nodes.get('e')!.url,
      },
    ],
    by: abc,
    joins: { e: 1 },
  });
  world.end({ changes: [{ change: 'remove-member', name: 'a' }], by: [...abc, 'd'] });
  // The node still serves the first epoch.
  nodes.get('a')!.epoch = 0;
  for (const [name, node] of nodes) if (name !== 'a') node.dropAll();
  const receipt = await client.submit(text('after'));
  t.equal(receipt.height, world.height);
  t.strictSame(
    client.status().map(({ name }) => name),
    ['b', 'c', 'd', 'e'],
  );
  t.equal(nodes.get('a')!.submitted.length <= 2, true);
});

t.test('[EPO-20] [WIRE-36] any node can serve a certified checkpoint, and the log continues from it', async (t) => {
  const world = new EpochWorld();
  world.idle(20);
  windows(world, 2);
  world.idle(3);
  const state = world.checkpoint();
  world.idle(2);
  const node = await nodeOf(t, world);
  const epochs = chainOf(world);
  const { genesis } = world;
  const fetchIt = (above = 0, known = epochs) => checkpointFrom(node.url, known, above);
  t.match(await fetchIt(), { refused: 'certificate-epoch' }, 'the links come first');
  await learn(node, epochs);
  const fetched = await fetchIt();
  if ('refused' in fetched) throw new Error(fetched.refused);
  t.equal(fetched.certificate.height, state.certificate.height);
  // One observer has an empty log, and one has some blocks of an earlier epoch.
  for (const blocks of [0, 5]) {
    const observer = new Observer({ crypto: native, genesis }, null);
    for (const { block, certificate } of world.blocks.slice(0, blocks)) observer.take(block, certificate);
    const records = observer.install(fetched);
    t.equal(records.at(-1)?.type, 'reset-to-checkpoint');
    t.equal(observer.height, state.certificate.height);
    t.same(observer.document.hash, world.epoch.hash);
    for (const { block, certificate } of world.blocks.slice(observer.height)) observer.take(block, certificate);
    t.equal(observer.height, world.height, 'and goes on with the next block');
  }
  t.match(await fetchIt(state.certificate.height), { refused: 'checkpoint-below' });
  // Data without a valid proof is refused.
  const changes: [string, EpochNode['changesChunk']][] = [
    ['state-chunk-proof', (same) => ({ ...same, found: same.found && { ...same.found, bytes: Buffer.from('other') } })],
    ['state-unasked', (same) => ({ ...same, chunk: same.chunk + 100 })],
    ['state-gone', (same) => ({ ...same, found: null })],
  ];
  for (const [code, change] of changes) {
    node.changesChunk = (same) => (same.chunk === 7 ? change(same) : same);
    t.match(await fetchIt(), { refused: code });
  }
  node.changesChunk = (same) => same;
  const { signatures } = state.certificate;
  const forged = {
    ...state.certificate,
    signatures: signatures.map((each) => ({ ...each, signature: signatures[0]!.signature })),
  };
  world.state = { ...state, certificate: forged };
  t.match(await fetchIt(), { refused: /^note-|^certificate-/ });
  world.state = { ...state, headerBytes: world.blocks[0]!.block.headerBytes };
  t.match(await fetchIt(), { refused: 'checkpoint-header' });
  world.state = null;
  t.match(await fetchIt(), { refused: 'checkpoint-none' });
});

t.test('[EPO-16] [WIRE-14] a retired key is told that it is retired, and an unknown key is not', async (t) => {
  const world = new EpochWorld();
  world.idle(1);
  rekey(world, 'a');
  const { chainId, members, epoch } = world.epoch;
  const retired = new Set(world.documents[0]!.members.map(({ publicKey }) => toHex(publicKey)));
  const answerTo = (key: SimulationKey, role: 'replica' | 'client') => {
    const common = { crypto: native, chainId, expected: null, nonce: new Uint8Array(32) };
    const caller = new Handshake({
      ...common,
      epoch: asEpoch(0),
      members: null,
      side: 'initiator',
      role,
      key: key.publicKey,
    });
    const called = new Handshake({
      ...common,
      epoch,
      members,
      isRetired: (each) => retired.has(toHex(each)),
      side: 'responder',
      role: 'replica',
      key: replicaKey('b').publicKey,
    });
    const [hello] = caller.start();
    const payload = encodePayload(hello!);
    called.start();
    const signature = key.sign(frameSigningBytes(chainId, 'hello', payload));
    return called.receive({ kind: 'hello', payload, sender: key.publicKey, signature });
  };
  t.match(answerTo(replicaKey('a'), 'replica'), { refused: 'handshake-key-retired' });
  t.match(answerTo(stranger, 'replica'), { refused: 'handshake-not-a-member' });
  t.match(answerTo(replicaKey('a2'), 'replica'), { peer: null, send: [{ kind: 'hello' }] });
  // Any key may request data that carries its own proof.
  t.match(answerTo(replicaKey('a'), 'client'), { peer: null, send: [{ kind: 'hello' }] });
});
