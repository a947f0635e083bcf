// [SEG-8] One request reads a bounded number of files, and a search that stops early denies nothing.
// Suite: long.

import t, { type Test } from 'tap';
import { agreedLink, progressSchema } from '../../../cli/diagnose/member-queries.ts';
import { connect } from '../../../client/connect.ts';
import { type OpenSocket, openWebSocket } from '../../../client/net/socket.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { nextQuestion, parseTopic, topicOf } from '../../../daemon/inspect/search-links.ts';
import { asHeight, asMillis } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { decodeBundle, decodeFrame, encodeCertificate, encodeStoredBlock } from '../../../protocol/wire/codec.ts';
import { fileNameOf } from '../../../storage/segments/names.ts';
import { eventually } from '../../support/eventually.ts';
import { MemoryVolume } from '../../support/memory-segments.ts';
import { bundleOf, type World, world } from '../../support/sockets/gateway-world.ts';
import { described } from '../../support/sockets/openapi.ts';
import * as fx from '../../support/wire/fixtures.ts';

t.setTimeout(0);

const HEAD = 700;
/** The steps of the search, and the newest blocks that `explain` reads. */
const FILES_MAX = 258 + 64;
const ABSENT = 'ab'.repeat(32);
const timeAt = (height: number) => fx.block([], { height }).header.time;

/** Returns a node whose blocks have one file each. Block 5 holds `old`. */
async function agedNode(t: Test, old = bundleOf('old'), more: Parameters<typeof world>[1] = {}) {
  const volume = new MemoryVolume();
  const node = await world(t, { volume, ...more });
  await fillHistory(node, old);

  /** Returns the answer, and fails if it has opened too many files. */
  const ask = async (path: string) => {
    volume.opened.length = 0;
    const { status, body } = await described(node.url + path);
    const files = new Set(volume.opened).size;
    if (files > FILES_MAX) throw new Error(`${path} has opened ${files} files`);
    const { location, searched } = body.error ?? body;
    return { status, body, files, location, searched, word: body.error?.code ?? body.stage ?? body.status };
  };

  /** Follows the links, and returns all answers. */
  const follow = async (path: string) => {
    const answers = [await ask(path)];
    while (answers.at(-1)!.location !== undefined) answers.push(await ask(answers.at(-1)!.location));
    return answers;
  };
  const wordsAt = async (path: string) => (await follow(path)).map(({ word }) => word);
  return { ...node, volume, old, digest: toHex(old.digest), ask, follow, wordsAt };
}

async function fillHistory({ replica }: World, old: SignedBundle): Promise<void> {
  await replica.decide(Array.from({ length: HEAD }, (_, i) => (i === 4 ? [old] : [])));
  await replica.sealAll();
}

/** Makes a gap of one block. Returns the function that fills the gap. */
async function loseBlock({ replica, volume }: Awaited<ReturnType<typeof agedNode>>, height: number) {
  volume.files.delete(fileNameOf({ from: height, to: height }));
  await replica.log.readDecided(asHeight(height));

  const { block, certificate } = replica.blocks[height - 1]!;
  const copy = { height: block.header.height, hash: block.hash, bytes: encodeStoredBlock(block) };
  const bundles = block.bundles.map(({ digest }) => digest);
  return () => replica.log.fill([{ ...copy, certificate: encodeCertificate(certificate!), bundles }]);
}

const STOPPED = 'search-incomplete';

t.test('the links lead through the whole history, in both directions', async (t) => {
  const { url, digest, ask, follow, wordsAt } = await agedNode(t);

  const answers = await follow(`/v1/bundles/${digest}?first=1&receipts=none`);
  t.match(answers, [{ word: STOPPED }, { word: STOPPED }, { body: { height: 5, firstInBundle: 1 } }]);
  t.match(answers[0], { status: 422, searched: [{ from: 442, to: HEAD }], location: /below=442$/ });
  t.equal((await fetch(`${url}/v1/bundles/${digest}`)).headers.get('location'), `/v1/bundles/${digest}?below=442`);

  t.same(await wordsAt(`/v1/bundles/${ABSENT}`), [STOPPED, STOPPED, 'bundle-not-found']);
  t.same(await wordsAt(`/v1/bundles/${ABSENT}?above=0`), [STOPPED, STOPPED, 'bundle-not-found']);
  t.same(await wordsAt(`/v1/bundles/${ABSENT}?above=0&expiresAt=${timeAt(600)}`), [STOPPED, STOPPED, 'bundle-expired']);
  t.same(await wordsAt(`/v1/bundles/${ABSENT}?expiresAt=${timeAt(HEAD)}`), [STOPPED, STOPPED, 'bundle-pending']);

  t.match(await ask(`/v1/bundles/${ABSENT}?above=1&below=9`), { word: 'query-invalid' });
  t.match(await ask(`/v1/bundles/${ABSENT}?below=${HEAD + 2}`), { word: 'block-pending' }, 'at a node that is behind');
});

t.test('the location of an old 202 reads only the files of its lifetime', async (t) => {
  const { digest, ask } = await agedNode(t);
  const lifetime = `above=3&expiresAt=${timeAt(4)}`;
  t.match(
    await ask(`/v1/bundles/${digest}?${lifetime}`),
    { body: { height: 5 } },
    'in the first block after the expiry',
  );
  t.match(await ask(`/v1/bundles/${ABSENT}?above=100&expiresAt=${timeAt(101)}`), { word: 'bundle-expired', files: 2 });
});

t.test('a link does not forget a gap', async (t) => {
  const node = await agedNode(t);
  const { digest, ask, follow, wordsAt } = node;
  const fill = await loseBlock(node, 5);
  const upwards = `/v1/bundles/${digest}?above=0&expiresAt=${timeAt(600)}`;

  t.same(await wordsAt(upwards), [STOPPED, STOPPED, 'bundle-pruned']);
  t.match(await ask(`/v1/bundles/${ABSENT}?above=0&expiresAt=${timeAt(1)}`), { word: 'bundle-expired' }, 'a later gap');

  const { location, searched } = await ask(upwards);
  t.match(searched, [{ from: 1, to: 4 }, { from: 6 }]);
  await fill();
  t.match((await follow(location)).at(-1), { body: { height: 5 } }, 'the gap is filled between two requests');
});

t.test('a link downwards does not forget a gap either', async (t) => {
  const node = await agedNode(t);
  const bundle = bundleOf('newer');
  await node.replica.decide([[bundle], ...Array.from({ length: 20 }, () => [])]);
  await node.replica.sealAll();
  // The search takes the lost file out of the open ones.
  await node.ask(`/v1/bundles/${ABSENT}?below=100`);
  const fill = await loseBlock(node, HEAD + 1);

  const answers = await node.follow(`/v1/bundles/${toHex(bundle.digest)}`);
  t.match(answers, [{ location: /below=702&resume=/ }, { word: STOPPED }, { word: 'bundle-not-found' }]);
  await fill();
  t.match(await node.ask(answers[1]!.location), { body: { height: HEAD + 1 } });
});

t.test('explain asks the mempool first, and says `expired` only after the whole search', async (t) => {
  const { replica, digest, old, ask, follow, wordsAt } = await agedNode(t);
  t.match(await follow(`/v1/explain/${digest}`), [
    { word: 'unknown', searched: [{ from: 442, to: HEAD }], body: { words: /below 442 are not searched/ } },
    { word: 'unknown' },
    { word: 'decided', body: { height: 5 } },
  ]);
  t.same(await wordsAt(`/v1/explain/${ABSENT}`), ['unknown', 'unknown', 'unknown']);

  const late = bundleOf('late');
  for (const each of [old, late]) replica.admit(each.digest, 'expired');
  t.same(await wordsAt(`/v1/explain/${digest}`), ['unknown', 'unknown', 'decided']);
  t.same(await wordsAt(`/v1/explain/${toHex(late.digest)}`), ['unknown', 'unknown', 'expired']);

  const position = { since: asMillis(0), ahead: 0, session: 1, sequence: 1, nextSequence: 1, forwardedAt: null };
  replica.nowhere = {
    digest: late.digest,
    transaction: 0,
    height: null,
    mempool: { ...position, validUntil: asHeight(999) },
  };
  t.match(await ask(`/v1/explain/${ABSENT}`), { word: 'pooled', files: 0 });
});

t.test('a bundle that is sent again gets `busy` until the search has ended, and a query goes on with it', async (t) => {
  const { replica, volume, old, client } = await agedNode(t);
  const user = await client();
  replica.verdict = () => 'sequence-passed';
  const resend = async (bundle: SignedBundle) => {
    volume.opened.length = 0;
    user.submit(bundle);
    const { code } = await user.admission();
    return volume.opened.length <= FILES_MAX ? code : 'too many files';
  };

  t.same([await resend(old), await resend(old), await resend(old)], ['busy', 'busy', 'known']);
  t.match(await user.next('receipts'), { receipts: { length: 1 } });

  const never = bundleOf('never');
  const query = async () => {
    user.send({ kind: 'query-bundle', question: 1, digest: never.digest });
    return (await user.next('receipts')).answer;
  };
  t.match(await query(), { lowest: HEAD - 16, height: HEAD }, 'a digest alone');
  t.equal(await resend(never), 'busy');
  t.match(await query(), { lowest: 1, height: 0 }, 'no client can conclude anything from this answer');
  t.match(await query(), { lowest: 1, height: HEAD });
  t.equal(await resend(never), 'sequence-passed');
});

t.test('the SDK gets the receipt of a bundle that lies below all that one query searches', async (t) => {
  const node = await world(t, { volume: new MemoryVolume() });
  const { replica } = node;

  // The node gets no bundle before the client has had the answer to a query at the new head.
  let signed: SignedBundle | undefined;
  let isDelivering = false;
  const openSocket: OpenSocket = (url, events, keyHint) => {
    let isAged = false;
    const message = (bytes: Uint8Array) => {
      isDelivering ||= isAged && fx.must(decodeFrame(bytes)).kind === 'receipts';
      events.message(bytes);
    };
    const socket = openWebSocket(url, { ...events, message }, keyHint);
    const send = socket.send.bind(socket);
    socket.send = (bytes) => {
      const frame = fx.must(decodeFrame(bytes));
      if (frame.kind === 'submit') signed ??= fx.must(decodeBundle(frame, fx.wire));
      isAged ||= frame.kind === 'query-bundle' && replica.verdict(signed!) === 'expired';
      if (frame.kind !== 'submit' || isDelivering) send(bytes);
    };
    return socket;
  };

  const sources = [{ name: 'node', url: `ws://127.0.0.1:${node.transport.port}` }];
  const options = { openSocket, validBlocks: 600, retryMs: 3_600_000, silenceMsMax: 3_600_000, headIntervalMs: 50 };
  const sdk = await connect({ genesis: replica.genesis, replicas: [], sources, key: fx.filled(0x65), options });
  t.teardown(() => sdk.close());

  // Without this, the client would see the new blocks before they are sealed.
  const oldHead = replica.head();
  const outcome = sdk.submit(fx.text('pay')).catch((error) => error);
  const bundle = await eventually('the bundle is signed', () => signed);
  const frozen = t.capture(replica, 'head', () => oldHead);
  await fillHistory(node, bundle);
  replica.verdict = () => 'expired';
  frozen.restore();

  t.match(await outcome, { height: 5 });
});

t.test('a link of explain only leads down, and one liar cannot hold the console back', async (t) => {
  const question = { subject: ABSENT, below: 900 };
  const linking = (location: string) => progressSchema.parse({ stage: 'unknown', words: '', height: null, location });
  t.same(nextQuestion(question, linking('https://elsewhere.example/?below=600')), { subject: ABSENT, below: 600 });
  t.equal(nextQuestion(question, linking('?below=900')), null);

  const agreed = (...heights: number[]) =>
    agreedLink(question, new Map(heights.map((below, i) => [`node-${i}`, linking(`?below=${below}`)])), 2);
  t.match(
    [agreed(899, 600, 610, 590), agreed(1, 600, 610), agreed(600), agreed()],
    [/=610$/, /=600$/, /=600$/, undefined],
  );

  const longest = { subject: ABSENT, below: Number.MAX_SAFE_INTEGER };
  t.ok(topicOf(longest).length <= 64);
  t.same(parseTopic(topicOf(longest)), longest);
});
