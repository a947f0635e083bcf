// Tests the HTTP API (daemon/http/) over real sockets, with a replica that the test controls.
// Rows A14, A25 and A26 of docs/explain/adversary.md.
// Suite: long, every Node, no build.

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { request, ServerResponse } from 'node:http';
import { connect, Server, Socket } from 'node:net';
import t, { type Test } from 'tap';
import { equalBytes, toHex } from '../../../crypto/bytes.ts';
import { TimeAccount } from '../../../daemon/access/budget.ts';
import { AddressQuota } from '../../../daemon/gateway/address-quota.ts';
import { ReceiptMaker } from '../../../daemon/gateway/receipt-maker.ts';
import { doReceiptsFitInAnswer } from '../../../daemon/http/committed.ts';
import { openapiText } from '../../../daemon/http/routes.ts';
import { Submitter } from '../../../daemon/http/submitter.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { problems } from '../../../daemon/shared/problem-codes.ts';
import { ACCEPTORS } from '../../../daemon/transport/acceptors.ts';
import { asEpoch, asHeight, asMillis, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { encodeControl, verifyTransactionReceipt } from '../../../protocol/verify/verify.ts';
import { StorageError } from '../../../storage/errors.ts';
import { adding, controlFor, EpochWorld, opened } from '../../support/core/epoch-world.ts';
import { eventually } from '../../support/eventually.ts';
import { fc } from '../../support/property.ts';
import {
  bundleOf,
  context,
  deadlineMs,
  Gate,
  genesisDocument,
  turn,
  type World,
  world,
} from '../../support/sockets/gateway-world.ts';
import { chainId, text } from '../../support/wire/fixtures.ts';

// Allow for a busy machine.
t.setTimeout(0);

const hex = (...values: string[]) =>
  JSON.stringify({ encoding: 'hex', transactions: values.map((value) => toHex(text(value))) });
const typed = (value: string) => ({ 'content-type': value });
const jsonType = typed('application/json');

interface Answer {
  readonly status: number;
  readonly headers: Headers;
  // Any JSON: the assertions check its shape.
  readonly body: Readonly<Record<string, never>>;
}

async function ask(url: string, init: RequestInit = {}): Promise<Answer> {
  const response = await fetch(url, { ...init, signal: AbortSignal.timeout(deadlineMs) });
  return { status: response.status, headers: response.headers, body: (await response.json()) as Answer['body'] };
}

const post = (url: string, body: string | Uint8Array, headers: Record<string, string> = jsonType) =>
  ask(url, { method: 'POST', body, headers });
const codeOf = ({ body }: Answer) => (body as { error?: { code?: string } }).error?.code;
const fieldOf = ({ body }: Answer) => (body as { error?: { field?: string } }).error?.field;

const getting = (...paths: string[]) => paths.map((path) => `GET ${path} HTTP/1.1\r\nhost: localhost\r\n\r\n`).join('');

/** Keeps the node's first answer for this path in its memory, until the returned connection closes. */
async function holdAnswer(test: Test, { http, metrics }: World, path: string): Promise<Socket> {
  const socket = connect(http.port, '127.0.0.1').resume();
  test.teardown(() => void socket.on('error', () => {}).destroy());
  // The first answer never ends, so the second is never sent.
  socket.write(getting('/v1/events', path));
  await eventually('the second request is handled', async () => (await metrics.scrape()).includes(`route="${path}"`));
  return socket;
}

/** Sends raw bytes, and returns all that arrives until the server closes. */
function rawHttp(port: number, bytes: string, then: (socket: Socket) => void = () => {}): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = connect(port, '127.0.0.1');
    const timer = setTimeout(() => reject(new Error('no end')), deadlineMs);
    let heard = '';
    socket.on('data', (chunk) => {
      heard += chunk.toString('latin1');
    });
    socket.on('error', () => undefined);
    socket.on('close', () => {
      clearTimeout(timer);
      resolve(heard);
    });
    socket.write(bytes);
    then(socket);
  });
}

t.test('HTTP: each submitted transaction gets a verifiable receipt', async (t) => {
  const { replica, url, errors } = await world(t);
  const bodies: readonly (readonly [string | Uint8Array, Record<string, string>, readonly string[]])[] = [
    [hex('one', 'two', 'three'), jsonType, ['one', 'two', 'three']],
    [
      JSON.stringify({ encoding: 'base64', transactions: [Buffer.from('four').toString('base64')] }),
      jsonType,
      ['four'],
    ],
    [text('five'), typed('application/octet-stream'), ['five']],
    [hex('six'), { 'content-type': 'application/json; charset=UTF-8' }, ['six']],
  ];
  for (const [body, headers, expected] of bodies) {
    const before = replica.submitted.length;
    const answer = post(`${url}/v1/transactions`, body, headers);
    await eventually('a bundle is submitted', () => replica.submitted.length > before);
    await replica.decide([[bundleOf(), ...replica.submitted.slice(before)], [bundleOf()]], () => false);
    const { status, body: result } = await answer;
    t.equal(status, 200);
    t.match(result, { status: 'committed', transactionCount: expected.length, firstTransaction: 2 });
    const { receipts } = (result as unknown as { proof: { receipts: unknown[] } }).proof;
    t.strictSame(
      receipts.map((receipt) => {
        const proven = verifyTransactionReceipt(JSON.stringify(receipt), context);
        return 'refused' in proven ? proven : Buffer.from(proven.transaction).toString();
      }),
      expected,
    );
    const again = await ask(`${url}/v1/bundles/${(result as unknown as { bundle: string }).bundle}`);
    t.strictSame(again.body, result, 'the same from the log');
    const part = await ask(
      `${url}/v1/bundles/${(result as unknown as { bundle: string }).bundle}?first=${expected.length - 1}&count=1&receipts=none`,
    );
    t.match(part.body, { transactionCount: 1, firstTransaction: 1 + expected.length });
    t.notOk('proof' in part.body);
  }
  t.strictSame(
    replica.submitted.map(({ sequence }) => sequence),
    [1, 2, 3, 4],
    'one session, in sequence',
  );
  t.strictSame(errors, []);
});

t.test('A14, WIRE-26: receipts that each prove many epochs share one answer only if it is not too large', async (t) => {
  const epochs = { proofs: Array.from({ length: 3 }, () => new Uint8Array(2048)) };
  t.ok(doReceiptsFitInAnswer(asEpoch(1), 2049, epochs));
  t.notOk(doReceiptsFitInAnswer(asEpoch(1), 2050, epochs));
  t.notOk(doReceiptsFitInAnswer(asEpoch(2), 2048, epochs));
  t.ok(doReceiptsFitInAnswer(asEpoch(0), 1 << 20, { proofs: [] }));
});

t.test('WIRE-54: one receipt fits into an answer, however long the history is', async (t) => {
  const epochs = { proofs: Array<Uint8Array>(5_000).fill(new Uint8Array(16_384)) };
  t.ok(doReceiptsFitInAnswer(asEpoch(5_000), 1, epochs));
  t.notOk(doReceiptsFitInAnswer(asEpoch(5_000), 2, epochs));
});

t.test('HTTP: concurrent requests share bundles; accepted, pending, refused, withdrawn', async (t) => {
  const { replica, url, metrics } = await world(t);
  const many = Array.from({ length: 30 }, (_, i) => post(`${url}/v1/transactions?receipts=none`, hex(`m${i}`)));
  // Nothing is decided before every session has a bundle in flight: the other requests wait, and then go together.
  await eventually('eight bundles are submitted', () => replica.submitted.length >= 8);
  const metricsSay = async () => /synod_http_connections (\d+)/.exec(await metrics.scrape())?.[1];
  await eventually('30 connections are open', async () => (await metricsSay()) === '30');
  const timer = setInterval(() => {
    const open = replica.submitted.filter(
      (bundle) => !replica.blocks.some(({ block }) => block.bundles.includes(bundle)),
    );
    if (open.length > 0) void replica.decide([open]);
  }, 1);
  const answers = await Promise.all(many);
  clearInterval(timer);
  t.ok(answers.every(({ status }) => status === 200));
  const ordered = replica.blocks.flatMap(({ block }) =>
    block.bundles.flatMap(({ transactions }) => transactions.map((each) => Buffer.from(each).toString())),
  );
  t.strictSame([...ordered].sort(), Array.from({ length: 30 }, (_, i) => `m${i}`).sort(), 'each once');
  t.ok(replica.submitted.length < 30, `${replica.submitted.length} bundles`);

  const accepted = await post(`${url}/v1/transactions?wait=accepted`, hex('a'));
  t.equal(accepted.status, 202);
  t.match(accepted.body, { status: 'accepted', transactionCount: 1 });
  const location = accepted.headers.get('location') ?? '';
  t.equal((await ask(`${url}${location}`)).status, 404, 'not decided yet');
  await replica.decide([[replica.submitted.at(-1)!]]);
  t.match((await ask(`${url}${location}`)).body, { status: 'committed' });

  for (const code of ['mempool-full', 'client-quota', 'sessions-full', 'valid-until-too-far'] as const) {
    replica.verdict = () => code;
    const refused = await post(`${url}/v1/transactions`, hex(code));
    t.strictSame(
      [refused.status, codeOf(refused)],
      [code === 'client-quota' ? 429 : 503, code === 'valid-until-too-far' ? 'not-ordered' : code],
    );
    t.equal(refused.headers.get('retry-after'), '1');
  }
  replica.takes = false;
  t.equal(codeOf(await post(`${url}/v1/transactions`, hex('b'))), 'busy');
  replica.takes = true;
  // The session has ended. The refused transactions move to a new session, and are not lost.
  let gaps = 0;
  replica.verdict = ({ sequence }) => (sequence > 1 && gaps++ < 2 ? 'sequence-gap' : 'pooled');
  const before = replica.submitted.length;
  const moved = post(`${url}/v1/transactions?receipts=none`, hex('moved'));
  const fresh = await eventually('a bundle of a new session is submitted', () =>
    replica.submitted.slice(before).find(({ sequence }) => sequence === 1),
  );
  await replica.decide([[fresh]]);
  t.equal((await moved).status, 200);
});

t.test('HTTP: each error of a submission says whether it may be ordered, and whether a retry can help', async (t) => {
  const { replica, url } = await world(t);
  const errorOf = async (body: string, at = url) =>
    (await post(`${at}/v1/transactions?wait=accepted`, body)).body.error;
  t.has(await errorOf('{'), { code: 'body-not-json', mayBeOrdered: false, retryable: false });
  replica.verdict = () => 'mempool-full';
  t.has(await errorOf(hex('a')), { code: 'mempool-full', mayBeOrdered: false, retryable: true });
  replica.verdict = () => 'app-refused';
  t.has(await errorOf(hex('b')), { code: 'app-refused', mayBeOrdered: true, retryable: false });

  const full = await world(t, { http: { answersBytesMax: 1 } });
  await holdAnswer(t, full, '/v1/status');
  t.has(await errorOf(hex('c'), full.url), { code: 'busy', mayBeOrdered: true, retryable: true });
  t.equal(full.replica.submitted.length, 1, 'only the answer has found no room');
});

t.test('[HTTP-17] HTTP: a wait that is not met gets 503, with the location of its fate', async (t) => {
  const { replica, url } = await world(t);
  replica.verdict = () => undefined;
  for (const wait of ['committed', 'accepted']) {
    const { status, headers, body } = await post(`${url}/v1/transactions?wait=${wait}&timeout=200`, hex(wait, 'two'));
    const location = headers.get('location');
    t.equal(status, 503, wait);
    t.has(body.error, { code: 'undecided', mayBeOrdered: true, retryable: true, location });
    t.equal(headers.get('retry-after'), null, 'nothing invites a proxy to repeat the request');

    await replica.decide([replica.submitted.slice(-1)]);
    t.has((await ask(url + location)).body, { status: 'committed', transactionCount: 2 });
  }
});

t.test('[HTTP-17] HTTP: a request with an idempotency key is refused, with a link to the lesson', async (t) => {
  const { replica, url } = await world(t);
  for (const field of ['idempotency-key', 'x-idempotency-key']) {
    const { status, body } = await post(`${url}/v1/transactions`, hex('a'), { ...jsonType, [field]: 'invoice-17' });
    t.equal(status, 400);
    t.has(body.error, { code: 'idempotency-key-unsupported', field, mayBeOrdered: false, retryable: false });

    const [, page = '', anchor = ''] = /(docs\S+)#([a-z-]+)/.exec(JSON.stringify(body)) ?? [];
    t.match(readFileSync(projectPath(page), 'utf8'), new RegExp(`^## ${anchor.replaceAll('-', '\\W+')}$`, 'im'));
  }
  t.same(replica.submitted, []);
});

// ---- a refused transaction is not ordered, so a retry orders it once

const textsOf = (bundles: readonly SignedBundle[]) =>
  bundles.flatMap(({ transactions }) => transactions.map((each) => Buffer.from(each).toString()));
const sessionOf = ({ session, sequence }: SignedBundle) => `${session}/${sequence}`;
const outcomeOf = (answer: Answer) => [answer.status, answer.body.status ?? codeOf(answer)];

t.test('HTTP: a bundle ordered in blocks that this replica lacks is never sent again (SES-6)', async (t) => {
  const { replica, url, metrics } = await world(t);
  // There are two more requests than sessions. These two wait together for a free session.
  replica.verdict = () => undefined;
  const names = Array.from({ length: 10 }, (_, i) => `o${i}`);
  const posts: Promise<Answer>[] = [];
  for (const [i, name] of names.entries()) {
    posts.push(post(`${url}/v1/transactions?timeout=60000&wait=${i === 1 ? 'accepted' : 'committed'}`, hex(name)));
    if (i < 8) await eventually(`bundle ${i} is submitted`, () => replica.submitted.length === i + 1);
  }
  const connections = async () => /synod_http_connections (\d+)/.exec(await metrics.scrape())?.[1];
  await eventually('ten connections are open', async () => (await connections()) === '10');
  await ask(`${url}/healthz`);
  const first = replica.submitted.slice();
  t.equal(first.length, 8, 'two wait');
  for (const { digest } of first) replica.admit(digest, 'sequence-passed');
  for (const [i, answer] of (await Promise.all(posts.slice(0, 8))).entries()) {
    t.strictSame(outcomeOf(answer), i === 1 ? [202, 'accepted'] : [503, 'undecided'], 'at once, and not refused');
    t.match(answer.headers.get('location'), toHex(first[i]!.digest), 'with where to ask for it');
  }
  // The sessions are free again, and the waiting requests are sent.
  await eventually('all ten transactions are submitted', () => textsOf(replica.submitted).length >= 10);
  const more = replica.submitted.slice(8);
  t.notOk(
    more.some(({ session }) => first.some((before) => before.session === session)),
    'in other sessions',
  );
  await replica.decide([more]);
  for (const answer of await Promise.all(posts.slice(8))) t.strictSame(outcomeOf(answer), [200, 'committed']);
  t.strictSame(textsOf(replica.submitted).sort(), names, 'each was sent once');
});

t.test('HTTP: a withdrawn request is never ordered', async (t) => {
  const { replica, url } = await world(t);
  replica.verdict = () => undefined;
  const open: Promise<Answer>[] = [];
  for (let i = 0; i < 8; i++) {
    open.push(post(`${url}/v1/transactions?timeout=60000`, hex(`w${i}`)));
    await eventually(`bundle ${i} is submitted`, () => replica.submitted.length === i + 1);
  }
  t.equal(codeOf(await post(`${url}/v1/transactions?timeout=300`, hex('late'))), 'busy');
  await replica.decide([replica.submitted]);
  for (const answer of await Promise.all(open)) t.strictSame(outcomeOf(answer), [200, 'committed']);
  const again = post(`${url}/v1/transactions?timeout=60000`, hex('late'));
  await eventually('the ninth bundle is submitted', () => replica.submitted.length === 9);
  await replica.decide([replica.submitted.slice(8)]);
  t.strictSame(outcomeOf(await again), [200, 'committed']);
  t.equal(textsOf(replica.submitted).filter((each) => each === 'late').length, 1);
});

t.test('HTTP: a bundle whose outcome is unknown is not refused, and its sequence number is not reused', async (t) => {
  const { replica, url } = await world(t);
  const { log } = replica;
  const find = log.findBundle.bind(log);
  for (const code of ['sequence-passed', 'expired'] as const) {
    log.findBundle = () => Promise.reject(new StorageError('storage-read-failed'));
    replica.verdict = () => code;
    t.strictSame(outcomeOf(await post(`${url}/v1/transactions?timeout=60000`, hex(code))), [503, 'undecided']);
    log.findBundle = find;
    replica.verdict = () => 'pooled';
    const next = post(`${url}/v1/transactions`, hex(`after ${code}`));
    await eventually('the next bundle is submitted', () => textsOf(replica.submitted).includes(`after ${code}`));
    await replica.decide([replica.submitted.slice(-1)]);
    t.strictSame(outcomeOf(await next), [200, 'committed']);
  }
  t.equal(
    new Set(replica.submitted.map(sessionOf)).size,
    replica.submitted.length,
    'every sequence number of a session was used once',
  );
  t.strictSame(textsOf(replica.submitted), ['sequence-passed', 'after sequence-passed', 'expired', 'after expired']);
});

t.test('HTTP: an expired bundle is refused only if every block that could contain it was checked', async (t) => {
  // A bundle is valid for seven eighths of what the chain allows.
  const horizon = 56;
  const { replica, url } = await world(t, { parameters: { validUntilHorizon: 64 } });
  replica.verdict = () => undefined;
  const submitted = async (name: string) => {
    const answer = post(`${url}/v1/transactions?timeout=60000`, hex(name));
    const bundle = await eventually(`${name} is submitted`, () =>
      replica.submitted.find((each) => textsOf([each]).includes(name)),
    );
    return { answer, bundle };
  };
  const others = (count: number) => Array.from({ length: count }, () => [bundleOf('o', { count: 1 })]);

  const never = await submitted('never');
  const { log } = replica;
  const write = log.write.bind(log);
  const disk = new Gate();
  log.write = async (records) => {
    await disk.opened;
    return write(records);
  };
  const durable = replica.decide(others(horizon));
  replica.admit(never.bundle.digest, 'expired');
  t.equal(codeOf(await never.answer), 'not-ordered', 'though the last blocks are still on their way to the disk');
  disk.open();
  await durable;

  const late = await submitted('late');
  await replica.decide([...others(horizon - 1), [late.bundle]]);
  t.strictSame(outcomeOf(await late.answer), [200, 'committed'], 'at its last height');

  const ahead = await submitted('ahead');
  await replica.decide(others(horizon - 1));
  replica.admit(ahead.bundle.digest, 'expired');
  t.strictSame(outcomeOf(await ahead.answer), [503, 'undecided'], 'the verdict is ahead of the blocks: one is missing');

  const away = await submitted('away');
  await replica.resetTo(256);
  await replica.decide(others(1));
  replica.admit(away.bundle.digest, 'expired');
  t.strictSame(
    outcomeOf(await away.answer),
    [503, 'undecided'],
    'it may stand in blocks that were taken over with a state',
  );
  t.strictSame(textsOf(replica.submitted), ['never', 'late', 'ahead', 'away'], 'each was sent once');
});

t.test('the location of a 202 says "never" only after a search of the whole lifetime', async (t) => {
  const { replica, url } = await world(t);
  const { body } = await post(`${url}/v1/transactions?wait=accepted`, hex('lost'));
  const [bundle] = replica.submitted;
  t.equal(body.expiresAt, bundle!.expiresAt, 'the chain enforces the named time');
  replica.admit(bundle!.digest, 'sequence-gap');
  await post(`${url}/v1/transactions?wait=accepted`, hex('next'));
  t.strictSame(textsOf(replica.submitted), ['lost', 'next'], 'a named bundle is not replaced');

  await replica.decide([[bundleOf('other')]]);
  const { time } = replica.blocks[0]!.block.header;
  const fate = async (query: string) => codeOf(await ask(`${url}/v1/bundles/${body.bundle}?${query}`));
  t.equal(codeOf(await ask(url + body.location)), 'bundle-pending');
  t.equal(await fate(`above=0&expiresAt=${time}`), 'bundle-pending', "this node's clock decides nothing");
  t.equal(await fate(`above=0&expiresAt=${time - 1}`), 'bundle-expired');
  t.equal(await fate('first=0'), 'bundle-not-found');
  await replica.resetTo(256);
  await replica.decide([[bundleOf('later')]]);
  t.equal(await fate(`above=255&expiresAt=${time - 1}`), 'bundle-pruned');
  t.equal(await fate(`above=256&expiresAt=${time - 1}`), 'bundle-expired');
});

t.test('[EPO-8] HTTP: an epoch change gets its own bundle, and a refusal keeps its code', async (t) => {
  const { replica, url } = await world(t);
  const body = typed('application/octet-stream');
  const { epoch } = new EpochWorld();
  replica.document = epoch;
  const control = controlFor(epoch, { changes: [adding('e')], by: ['a', 'b', 'c'], joins: { e: 0 } });
  const answers = [
    post(`${url}/v1/transactions`, text('before'), body),
    post(`${url}/v1/transactions`, control, body),
    post(`${url}/v1/transactions`, text('after'), body),
  ];
  await eventually('three requests are submitted', () => replica.submitted.flatMap((b) => b.transactions).length === 3);
  const alone = replica.submitted.find(({ transactions }) =>
    transactions.some((each) => each.length === control.length),
  );
  t.equal(alone?.transactions.length, 1);
  replica.admit(alone!.digest, 'control-refused');
  const refused = await answers[1]!;
  t.strictSame([refused.status, codeOf(refused)], [422, 'control-refused']);
  await replica.decide([replica.submitted.filter((bundle) => bundle !== alone)]);
  for (const i of [0, 2]) t.equal((await answers[i]!).status, 200);

  // A change with an invalid signature is not forwarded, because peers would blame this replica.
  const valid = opened(control);
  const bent = valid.signatures.map((each) => ({ ...each, signature: new Uint8Array(64) }));
  const wrong = await post(`${url}/v1/transactions`, encodeControl({ ...valid, signatures: bent }), body);
  t.strictSame([wrong.status, codeOf(wrong)], [422, 'control-refused']);
});

t.test('[EPO-15] HTTP: at the end of the epoch, the response tells where to query the bundle', async (t) => {
  const { replica, url } = await world(t);
  const answer = post(`${url}/v1/transactions`, text('in flight'), typed('application/octet-stream'));
  await eventually('a bundle is submitted', () => replica.submitted.length === 1);
  const ending = new EpochWorld();
  const next = ending.end({ changes: [adding('e')], by: ['a', 'b', 'c'], joins: { e: 0 } });
  const { block, certificate } = ending.blocks[0]!;
  const control = block.bundles[0]!.transactions[0]!;
  replica.endEpoch({
    next,
    proof: { headerBytes: block.headerBytes, certificate, control },
    waiting: replica.submitted,
  });
  const { status, body } = await answer;
  t.match(
    { status, body },
    { status: 503, body: { error: { code: 'undecided', location: toHex(replica.submitted[0]!.digest) } } },
  );
  const after = await post(`${url}/v1/transactions`, text('too late'), typed('application/octet-stream'));
  t.strictSame([after.status, codeOf(after)], [503, 'draining']);
});

t.test('HTTP: reads', async (t) => {
  const { replica, url, http } = await world(t);
  t.match((await ask(`${url}/v1/blocks`)).body, { blocks: [], head: 0, lowest: 1 }, 'an empty log');
  await replica.decide(
    Array.from({ length: 40 }, () => [bundleOf('r')]),
    (i) => i % 2 === 1,
  );
  const newest = (await ask(`${url}/v1/blocks`)).body as unknown as {
    blocks: { header: { height: number }; certificate: unknown }[];
    next: number;
  };
  t.strictSame([newest.blocks.length, newest.blocks[0]?.header.height, newest.next], [32, 9, 41]);
  const some = (await ask(`${url}/v1/blocks?from=3&limit=2`)).body as unknown as typeof newest;
  t.strictSame(
    some.blocks.map(({ header, certificate }) => [header.height, certificate === null]),
    [
      [3, true],
      [4, false],
    ],
  );
  const one = (await ask(`${url}/v1/blocks/7`)).body as unknown as {
    header: { hash: string };
    links: string[];
    bundles: { transactions: string[] }[];
  };
  const truth = replica.blocks[6]!.block;
  t.equal(one.header.hash, toHex(truth.hash));
  t.equal(one.links.length, 1, 'the header above, which is certified');
  t.strictSame(one.bundles[0]?.transactions, truth.bundles[0]!.transactions.map(toHex));
  const based = (await ask(`${url}/v1/blocks/7?encoding=base64`)).body as unknown as typeof one;
  t.strictSame(
    based.bundles[0]?.transactions,
    truth.bundles[0]!.transactions.map((each) => Buffer.from(each).toString('base64')),
  );
  t.equal(codeOf(await ask(`${url}/v1/blocks/41`)), 'block-not-found');
  for (const [path, code] of [
    ['/v1/blocks/0', 'path-invalid'],
    ['/v1/blocks/1e3', 'path-invalid'],
    ['/v1/blocks/99999999999999999999', 'path-invalid'],
    ['/v1/blocks/', 'path-invalid'],
    ['/v1/blocks/7?encoding=xml', 'query-invalid'],
    ['/v1/blocks/7?colour=red', 'query-invalid'],
    ['/v1/blocks?from=1&from=2', 'query-invalid'],
    ['/v1/blocks?limit=257', 'query-invalid'],
    ['/v1/bundles/xyz', 'path-invalid'],
    [`/v1/bundles/${'0'.repeat(64)}`, 'bundle-not-found'],
    ['/v2/blocks', 'not-found'],
    ['/../etc/passwd', 'not-found'],
    ['/%00', 'not-found'],
    [`/${'x'.repeat(7500)}`, 'path-invalid'],
  ] as const)
    t.equal(codeOf(await ask(url + path)), code, path.slice(0, 60));
  const genesisBytes = new Uint8Array(await (await fetch(`${url}/v1/genesis`)).arrayBuffer());
  t.ok(equalBytes(genesisBytes, genesisDocument), 'byte for byte');
  t.match(await (await fetch(`${url}/metrics`)).text(), /synod_height 40/);
  t.strictSame((await ask(`${url}/v1/openapi.json`)).body, JSON.parse(openapiText()));
  const head = await fetch(`${url}/healthz`, { method: 'HEAD' });
  t.strictSame([head.status, await head.text()], [200, '']);
  t.equal(http.routes.length, 32);
  await replica.resetTo(900);
  t.equal((await ask(`${url}/v1/blocks/7`)).status, 200, 'LOG-10: below the gap');
  t.match((await ask(`${url}/v1/status`)).body, { lowest: 1, gaps: [{ from: 41, to: 900 }] });
  const pruned = await ask(`${url}/v1/blocks/41`);
  t.strictSame([pruned.status, codeOf(pruned)], [410, 'block-pruned']);
});

t.test('HTTP: /readyz reports why the node is not ready, and /v1/status reports its position', async (t) => {
  const { replica, url, http } = await world(t);
  const calm = replica.explanation;
  t.match((await ask(`${url}/readyz`)).body, { ready: true, height: 0, health: String });
  const away = calm.peers.map((peer, i) => ({ ...peer, connected: i === 0 }));
  const since = asMillis(calm.at - 400);
  const wait = {
    what: 'view-change',
    height: asHeight(1),
    view: asView(1),
    have: 1,
    need: 3,
    missing: [asReplicaId(2)],
    since,
  } as const;
  for (const [explanation, code, words] of [
    [
      { ...calm, peers: away },
      'no-quorum',
      '2 of 4 replicas answer, 3 are needed; replica-2 has just stopped answering, replica-3 has just stopped answering',
    ],
    [
      { ...calm, phase: 'view-change', waits: [{ ...wait, since: asMillis(calm.at - 4_000) }] },
      'view-change',
      'no view is active for 4.0 s: 1 of 4 replicas ask for view 1, 3 are needed; replica-2 answers and has not asked',
    ],
    [
      { ...calm, phase: 'catching-up', highestSeen: asHeight(900) },
      'catching-up',
      'replica-1 is catching up: at height 0 of 900',
    ],
    [
      { ...calm, peers: away, phase: 'quarantine', waits: [{ ...wait, what: 'standing' }] },
      'quarantine',
      'replica-1 has not voted for 400 ms, because it does not know what its key has signed; 1 of the 3 required replicas have reported their progress, missing replica-2',
    ],
    [
      { ...calm, phase: 'quarantine', waits: [{ ...wait, what: 'readmission', height: asHeight(33), missing: [] }] },
      'quarantine',
      'replica-1 has not voted for 400 ms, because it does not know what its key has signed; it votes again when block 33 is decided',
    ],
    [
      { ...calm, phase: 'quarantine', waits: [{ ...wait, what: 'new-view', view: asView(2), missing: [] }] },
      'quarantine',
      'replica-1 has not voted for 400 ms, because it does not know what its key has signed; it votes again when the others have entered view 2',
    ],
    [{ ...calm, highestSeen: asHeight(9) }, 'catching-up', 'replica-1 is catching up: at height 0 of 9'],
  ] as const) {
    replica.explanation = explanation;
    const { status, body } = await ask(`${url}/readyz`);
    t.strictSame([status, body], [503, { error: { code, message: words } }]);
  }
  replica.explanation = { ...calm, phase: 'view-change', waits: [wait] };
  t.equal((await ask(`${url}/readyz`)).status, 200, 'all replicas change the view together');
  replica.explanation = { ...calm, highestSeen: asHeight(8), waits: [{ ...wait, what: 'prepare' }] };
  t.equal((await ask(`${url}/readyz`)).status, 200, 'a window ahead is the normal case');
  const { body } = await ask(`${url}/v1/status`);
  t.match(body, {
    node: { name: 'replica-1', version: '0.1.0' },
    chain: { name: 'apis', chainId: toHex(chainId), protocol: 'pbft' },
    ready: true,
    primary: { name: 'replica-0' },
    waits: [{ missing: [{ name: 'replica-2' }], words: /1 of 3/ }],
    peers: [{ name: 'replica-0' }, { name: 'replica-2' }, { name: 'replica-3' }],
  });
  http.drain();
  t.equal(codeOf(await ask(`${url}/readyz`)), 'draining');
  t.equal(codeOf(await post(`${url}/v1/transactions`, hex('x'))), 'draining');
  t.equal((await ask(`${url}/healthz`)).status, 200, 'alive all the same');
});

t.test('HTTP: hostile bodies get a code, and nothing is submitted (A26)', async (t) => {
  const { replica, url, errors } = await world(t);
  const where = `${url}/v1/transactions`;
  const octets = typed('application/octet-stream');
  const unsupported = 'content-type-unsupported';
  for (const [name, body, headers, code, field] of [
    ['not JSON', '{"transactions":', jsonType, 'body-not-json', undefined],
    ['not UTF-8', Uint8Array.of(0x22, 0xff, 0x22), jsonType, 'body-not-json', undefined],
    ['deep', '['.repeat(200_000), jsonType, 'body-invalid', undefined],
    ['many fields', `{"a":0${',"b":0'.repeat(50_000)}}`, jsonType, 'transactions-too-many', 'transactions'],
    ['deep and closed', '['.repeat(100_000) + ']'.repeat(100_000), jsonType, 'body-invalid', undefined],
    ['null', 'null', jsonType, 'body-invalid', undefined],
    ['nothing', '', jsonType, 'body-not-json', undefined],
    ['no transaction', hex(), jsonType, 'body-invalid', 'transactions'],
    ['an empty one', hex('a', ''), jsonType, 'transaction-empty', 'transactions.1'],
    ['no encoding', '{"transactions":["aa"]}', jsonType, 'body-invalid', 'encoding'],
    ['not hex', '{"encoding":"hex","transactions":["aa","xy"]}', jsonType, 'body-invalid', 'transactions.1'],
    ['odd hex', '{"encoding":"hex","transactions":["aaa"]}', jsonType, 'body-invalid', 'transactions.0'],
    ['not base64', '{"encoding":"base64","transactions":["a"]}', jsonType, 'body-invalid', 'transactions.0'],
    ['numbers', '{"encoding":"hex","transactions":[1]}', jsonType, 'body-invalid', 'transactions.0'],
    ['an object', '{"encoding":"hex","transactions":{"length":3}}', jsonType, 'body-invalid', 'transactions'],
    ['twice', '{"encoding":"hex","transactions":["aa"],"transactions":["bb"]}', jsonType, 'body-invalid', undefined],
    ['unknown', '{"encoding":"hex","transactions":["aa"],"x":1}', jsonType, 'body-invalid', 'x'],
    ['__proto__', '{"__proto__":{"encoding":"hex"},"transactions":["aa"]}', jsonType, 'body-invalid', '__proto__'],
    [
      'too many',
      `{"encoding":"hex","transactions":[${'"aa",'.repeat(1024)}"aa"]}`,
      jsonType,
      'transactions-too-many',
      'transactions',
    ],
    ['a large one', hex('x'.repeat(131_073)), jsonType, 'transaction-too-large', 'transactions.0'],
    ['large together', hex('x'.repeat(131_072), 'y'.repeat(131_072)), jsonType, 'bundle-too-large', 'transactions'],
    ['an empty body', new Uint8Array(0), octets, 'body-empty', undefined],
    ['a large body', new Uint8Array(131_073), octets, 'transaction-too-large', undefined],
    ['a huge body', new Uint8Array(2 << 20), octets, 'body-too-large', 'content-length'],
    ['a form', 'a=b', typed('application/x-www-form-urlencoded'), unsupported, 'content-type'],
    ['another charset', hex('a'), typed('application/json; charset=utf-16'), unsupported, 'content-type'],
    [
      'packed',
      hex('a'),
      { ...jsonType, 'content-encoding': 'gzip' },
      'content-encoding-unsupported',
      'content-encoding',
    ],
  ] as const) {
    const answer = await post(where, body, headers);
    t.strictSame([codeOf(answer), fieldOf(answer)], [code, field], name);
  }
  for (const [query, code] of [
    ['wait=forever', 'query-invalid'],
    ['timeout=0', 'query-invalid'],
    ['timeout=60001', 'query-invalid'],
    ['x', 'query-invalid'],
  ])
    t.equal(codeOf(await post(`${where}?${query}`, hex('a'))), code, query ?? '');
  await fc.assert(
    fc.asyncProperty(fc.oneof(fc.json(), fc.string()), async (body) => {
      const { status } = await post(where, body);
      return status >= 400 && status < 500;
    }),
    { numRuns: 100, seed: 3 },
  );
  t.equal(replica.submitted.length, 0);
  t.strictSame(errors, []);
});

t.test('[HTTP-1] [HTTP-2] HTTP: a page of another site is refused, under any host name (A41)', async (t) => {
  const { http, replica } = await world(t, { listen: { names: ['node-0', 'synod.example'] } });
  const say = async (headers: string, method = 'GET /v1/status') => {
    const answer = await rawHttp(http.port, `${method} HTTP/1.1\r\n${headers}connection: close\r\n\r\n`);
    return /"code":"([a-z-]+)"/.exec(answer)?.[1] ?? /^HTTP\/1.1 (\d+)/.exec(answer)?.[1];
  };
  for (const name of [
    '127.0.0.1',
    '10.0.0.7:80',
    '[::1]:8080',
    'localhost:1',
    'LocalHost.',
    'node-0:8080',
    'Synod.Example',
  ])
    t.equal(await say(`host: ${name}\r\n`), '200', name);
  for (const name of [
    'evil.example',
    'evil.example:8080',
    'node-0.evil.example',
    '127.0.0.1.evil.example',
    'a:b',
    '[x',
  ])
    t.equal(await say(`host: ${name}\r\n`), 'host-unknown', name);
  t.equal(await say('host: evil.example\r\n', 'GET /metrics'), 'host-unknown');
  const own = `127.0.0.1:${http.port}`;
  for (const origin of [`http://${own}`, 'https://synod.example'])
    t.equal(await say(`host: ${own}\r\norigin: ${origin}\r\n`), '200', origin);
  for (const origin of ['null', 'http://evil.example', 'http://127.0.0.1:1', 'https://synod.example.evil.example'])
    t.equal(await say(`host: ${own}\r\norigin: ${origin}\r\n`), 'origin-refused', origin);
  const submission = `host: evil.example\r\ncontent-type: application/octet-stream\r\ncontent-length: 0\r\n`;
  t.equal(await say(submission, 'POST /v1/transactions'), 'host-unknown');
  t.equal(replica.submitted.length, 0);
  t.equal((await fetch(`http://${own}/v1/status`, { signal: AbortSignal.timeout(deadlineMs) })).status, 200);
});

t.test('HTTP: probes find room when every connection is taken, idle ones make room', async (t) => {
  const { http, replica } = await world(t, { http: { connectionsMax: 4, probeConnectionsMax: 2 } });
  const ended: Promise<string>[] = [];
  const idle = (count: number) => {
    for (let i = 0; i < count; i++) ended.push(rawHttp(http.port, ''));
  };
  idle(6);
  const get = (path: string) =>
    rawHttp(http.port, `GET ${path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n`);
  t.match(await get('/v1/status'), /^HTTP\/1.1 200 /, 'who waits for nothing makes room');
  // Four requests wait for their decision.
  const body = hex('x');
  const head = `POST /v1/transactions HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: application/json\r\ncontent-length: ${body.length}\r\n\r\n`;
  const posts = Array.from({ length: 4 }, () => rawHttp(http.port, head + body));
  const bundles = await eventually('four requests are submitted', () =>
    replica.submitted.flatMap(({ transactions }) => transactions).length === 4 ? replica.submitted : undefined,
  );
  idle(6);
  t.match(await get('/v1/status'), /"code":"busy"/);
  for (const path of ['/healthz', '/metrics']) t.match(await get(path), /^HTTP\/1.1 200 /, path);
  await replica.decide([bundles]);
  for (const post of posts) t.match(await post, /^HTTP\/1.1 200 /);
});

/** Sends the headers of a POST that asks for the close of its connection, and resolves when the refusal is there. */
async function beginRefusedPost(port: number, path: string, framing: string, firstBytes = '') {
  const socket = connect(port, '127.0.0.1').on('error', () => {});
  const headers = `host: localhost\r\nconnection: close\r\ncontent-type: application/json\r\n${framing}`;
  socket.write(`POST ${path} HTTP/1.1\r\n${headers}\r\n\r\n${firstBytes}`);
  const [answer] = await once(socket, 'data');
  const closed = new Promise((resolve) => socket.once('close', (hadError) => resolve(hadError ? 'reset' : 'ended')));
  const send = (bytes: string) => new Promise((resolve) => socket.write(bytes, (error) => resolve(error ?? 'sent')));
  return { status: String(answer).split(' ')[1], socket: socket.resume(), send, closed };
}

const patient = { headersMsMax: 36e5, requestMsMax: 36e5, idleMsMax: 36e5 };

t.test('HTTP-16: a client that sends its whole body after a refusal gets no reset, and pays', async (t) => {
  const { http } = await world(t, { http: patient });
  const charges = t.capture(TimeAccount.prototype, 'charge', TimeAccount.prototype.charge);
  // More than the system's buffers take.
  const body = 'x'.repeat(32 << 20);
  const chunk = (data: string) => `${data.length.toString(16)}\r\n${data}\r\n`;
  const length = `content-length: ${body.length}`;

  for (const [status, path, framing, first, rest] of [
    ['413', '/v1/transactions', length, '', body],
    ['404', '/v1/nothing', length, '', body],
    ['413', '/v1/transactions', 'transfer-encoding: chunked', chunk('x'.repeat(2 << 20)), chunk(body) + chunk('')],
  ] as const) {
    const post = await beginRefusedPost(http.port, path, framing, first);
    t.strictSame([post.status, await post.send(rest), await post.closed], [status, 'sent', 'ended'], framing);
    t.ok(charges().length > 100, 'each piece is charged');
  }
});

t.test('HTTP-16: the bytes, the time and the slot of a refused body are bounded', async (t) => {
  const begin = async (http: object) => {
    const { port } = (await world(t, { http: { ...patient, ...http } })).http;
    return { port, ...(await beginRefusedPost(port, '/v1/nothing', 'content-length: 1000000000')) };
  };

  const endless = await begin({ discardedBytesMax: 1000 });
  void endless.send('x'.repeat(2000));
  await t.resolves(endless.closed, 'too many bytes');

  const stalled = await begin({ headersMsMax: 1000, requestMsMax: 1000, checkMs: 50 });
  await t.resolves(stalled.closed, 'too much time');

  const displaced = await begin({ connectionsMax: 1 });
  t.equal((await ask(`http://127.0.0.1:${displaced.port}/v1/genesis`)).status, 200);
  await t.resolves(displaced.closed, 'a new connection takes the slot');
});

t.test('HTTP: methods, malformed requests, slow ones, and floods (A25)', async (t) => {
  const { url, http, replica } = await world(t, {
    http: { requestMsMax: 300, headersMsMax: 200, checkMs: 20, bodiesBytesMax: 2 << 20 },
  });
  for (const [method, path, allow] of [
    ['DELETE', '/v1/blocks', 'GET, HEAD'],
    ['GET', '/v1/transactions', 'POST'],
    ['OPTIONS', '/v1/transactions', 'POST'],
  ] as const) {
    const answer = await ask(url + path, { method });
    t.strictSame(
      [answer.status, codeOf(answer), answer.headers.get('allow')],
      [405, 'method-not-allowed', allow],
      `${method} ${path}`,
    );
  }
  const head = 'POST /v1/transactions HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n';
  for (const [name, bytes, expected] of [
    ['not HTTP', 'hello\r\n\r\n', /^HTTP\/1.1 400 .*"code":"request-malformed"/s],
    [
      'large headers',
      `GET / HTTP/1.1\r\nhost: x\r\nx: ${'y'.repeat(9000)}\r\n\r\n`,
      /^HTTP\/1.1 431 .*"code":"headers-too-large"/s,
    ],
    ['two lengths', `${head}content-length: 4\r\ncontent-length: 5\r\n\r\nabcd`, /^HTTP\/1.1 400 /],
    [
      'a length and chunks',
      `${head}content-length: 4\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n`,
      /^HTTP\/1.1 400 /,
    ],
    ['a negative length', `${head}content-length: -1\r\n\r\n`, /^HTTP\/1.1 400 /],
    ['headers that never end', 'GET / HTTP/1.1\r\nhost: x\r\n', /^HTTP\/1.1 408 .*"code":"request-timeout"/s],
    ['a body that never ends', `${head}content-length: 100\r\n\r\n{`, /^HTTP\/1.1 408 .*"code":"request-timeout"/s],
    [
      'chunks beyond the bound',
      `${head}transfer-encoding: chunked\r\n\r\n${`ffff\r\n${'a'.repeat(0xffff)}\r\n`.repeat(10)}`,
      /^HTTP\/1.1 413 .*"code":"body-too-large"/s,
    ],
    [
      'a length beyond the bound',
      `${head}content-length: 999999999\r\n\r\n`,
      /^HTTP\/1.1 413 .*"code":"body-too-large"/s,
    ],
  ] as const)
    t.match(await rawHttp(http.port, bytes), expected, name);

  // Bodies that were announced and never come take their memory from a bounded budget.
  const uploads = Array.from({ length: 6 }, () => rawHttp(http.port, `${head}content-length: 500000\r\n\r\n{`));
  const answers = await Promise.all(uploads);
  t.equal(answers.filter((answer) => answer.includes('"code":"busy"')).length, 2, 'two of six find no room');
  t.equal(answers.filter((answer) => answer.includes('"code":"request-timeout"')).length, 4);
  const after = post(`${url}/v1/transactions?wait=accepted`, hex('after'));
  t.equal((await after).status, 202, 'the memory came back');

  // A client disconnects during its request.
  await rawHttp(http.port, `${head}content-length: 100\r\n\r\n{`, (socket) => socket.destroy());
  t.equal((await ask(`${url}/healthz`)).status, 200);
  t.equal(replica.submitted.length, 1);
});

const flooder = '127.0.0.1';
const neighbour = '127.0.0.2';
const twoAddresses = { skip: process.platform === 'darwin' && 'macOS has one loopback address' };

function postFrom(host: string, port: number, body: string | Uint8Array, query = 'wait=accepted') {
  const headers = typeof body === 'string' ? jsonType : typed('application/octet-stream');
  const path = `/v1/transactions?timeout=60000&${query}`;
  return new Promise<number | undefined>((resolve, reject) =>
    request({ host: '127.0.0.1', localAddress: host, port, path, headers, method: 'POST', agent: false }, (answer) =>
      resolve(answer.resume().statusCode),
    )
      .on('error', reject)
      .end(body),
  );
}

t.test('BUD-6 HTTP: submissions are charged, and only an address in debt waits', twoAddresses, async (t) => {
  let now = 0;
  const { http, gateway, replica } = await world(t, { now: () => now });
  const charges = t.capture(TimeAccount.prototype, 'charge', TimeAccount.prototype.charge);
  const priceOf = async (body: string, query?: string) => {
    await postFrom(flooder, http.port, body, query);
    now += 1e6;
    return charges().reduce((sum, { args }) => sum + Number(args[0]), 0);
  };
  const large = hex('x'.repeat(50_000));
  const small = await priceOf(hex('x'));
  const valid = await priceOf(large);
  t.ok(small > 0 && valid > small);
  t.ok((await priceOf(`${large}}`)) > 2 * valid, 'malformed');
  t.ok((await priceOf(hex('x'), 'unknown=1')) > small, 'refused unread');

  const account = gateway.budget.accountOfAddress(flooder, 'http');
  account.charge(1e6);
  const held = [postFrom(flooder, http.port, hex('late')), postFrom(flooder, http.port, '', 'unknown=1')];
  await eventually('both requests wait', () => account.queuedSteps === 2);
  t.equal(await postFrom(neighbour, http.port, hex('other')), 202);
  t.same([replica.submitted.length, account.queuedSteps], [3, 2]);
  now += 1e6;
  t.same(await Promise.all(held), [202, 400]);
});

t.test('[BUD-7] HTTP: a user may leave at any step of a submission, which then holds nothing', async (t) => {
  let now = 0;
  const { http, gateway, replica, metrics, errors } = await world(t, { now: () => now });
  const usage = t.capture(AddressQuota.prototype, 'adjustUsage', AddressQuota.prototype.adjustUsage).calls;
  const held = () => usage.reduce((sum, { args }) => sum + Number(args[1]), 0);
  const account = gateway.budget.accountOfAddress(flooder, 'http');
  const head = 'POST /v1/transactions HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/octet-stream';
  const send = (body: string) => {
    const socket = connect(http.port, flooder).on('error', () => {});
    socket.write(`${head}\r\ncontent-length: 4\r\n\r\n${body}`);
    return socket;
  };

  let departures = 0;
  const leaveWhen = async (step: string, socket: Socket, isThere: () => boolean) => {
    await eventually(step, isThere);
    socket.destroy();
    const counted = `synod_http_requests_total{route="/v1/transactions",status="499"} ${++departures}\n`;
    await eventually('the request is counted once', async () => (await metrics.scrape()).includes(counted));
    t.same([held(), account.queuedSteps], [0, 0], step);
    now += 1e6;
  };

  await leaveWhen('the body is incomplete', send('ha'), () => held() > 0);
  account.charge(1e6);
  await leaveWhen('the body waits for its time account', send('debt'), () => account.queuedSteps === 1);

  const decided = send('paid');
  await eventually('the bundle is in flight', () => replica.submitted.length === 1);
  account.charge(1e6);
  await replica.decide([replica.submitted]);
  await leaveWhen('the receipt waits for its time account', decided, () => account.queuedSteps === 1);

  for (let flights = 1; flights <= 8; flights++)
    await leaveWhen('the bundle is in flight', send('sent'), () => replica.submitted.length === 1 + flights);
  const submissions = t.capture(Submitter.prototype, 'submit', Submitter.prototype.submit).calls;
  await leaveWhen('the request is queued', send('wait'), () => submissions.length === 1);

  await replica.decide([replica.submitted.slice(1)]);
  await turn();
  t.same(new Set(textsOf(replica.submitted)), new Set(['paid', 'sent']));
  t.same(errors, []);
});

t.test('HTTP: a bug in one submission fails only that request, before and after its block', async (t) => {
  const { url, replica, errors } = await world(t);
  const failOnce = <Target extends object>(target: Target, method: keyof Target) => {
    const original = target[method];
    const fail = () => {
      Object.assign(target, { [method]: original });
      throw new Error('planted');
    };
    Object.assign(target, { [method]: fail });
  };

  failOnce(Submitter.prototype, 'checkGrant');
  t.equal(codeOf(await post(`${url}/v1/transactions`, hex('early'))), 'internal');

  const answers = ['one', 'two'].map((name) => post(`${url}/v1/transactions`, hex(name)));
  await eventually('both are in flight', () => textsOf(replica.submitted).length === 2);
  failOnce(ReceiptMaker.prototype, 'inclusionProof');
  await replica.decide([replica.submitted]);
  t.same((await Promise.all(answers)).map(({ status }) => status).sort(), [200, 500]);
  t.same(errors.splice(0).map(String), ['Error: planted', 'Error: planted']);
});

t.test('HTTP: a flooding address leaves room for another', twoAddresses, async (t) => {
  for (const [room, limits, count, bytes] of [
    ['requests', { requestsMax: 16 }, 17, 1],
    ['queue', { queuedBytesMax: 1 << 20 }, 20, 128 << 10],
  ] as const) {
    let now = 0;
    const { http, replica } = await world(t, { http: limits, now: () => (now += 1e3) });
    const send = (from: string) => postFrom(from, http.port, new Uint8Array(bytes), 'receipts=none');
    const charges = t.capture(TimeAccount.prototype, 'charge', TimeAccount.prototype.charge);
    const flood = Array.from({ length: count }, () => send(flooder));
    t.equal(await Promise.race(flood), 503, room);
    t.equal(await send(flooder), 503);
    charges();
    const other = send(neighbour);
    await eventually('the request is charged', () => charges().length > 0);
    // Only a request that has found room can get the verdict of the mempool.
    replica.verdict = () => 'client-quota';
    for (const { digest } of replica.submitted) replica.admit(digest, 'client-quota');
    t.equal(await other, 429);
    await Promise.all(flood);
    t.equal(await send(flooder), 429, 'the room came back');
  }
});

t.test('[HTTP-5] HTTP: a decided request without room for its receipts learns where they are', async (t) => {
  const node = await world(t, { http: { answersBytesMax: 1 } });
  const socket = await holdAnswer(t, node, '/v1/status');
  const answer = post(`${node.url}/v1/transactions`, hex('a', 'b'));
  await eventually('a bundle is submitted', () => node.replica.submitted.length > 0);
  await node.replica.decide([node.replica.submitted]);
  const { status, omitted, positions } = Object((await answer).body);
  t.same([status, omitted.reason, positions], ['committed', 'busy', undefined]);

  socket.end();
  const shared = await eventually(
    'there is room',
    async () => Object((await ask(node.url + omitted.location)).body).sharedProof,
  );
  const receipt = JSON.stringify({ ...shared.receiptBase, ...shared.receipts[1] });
  t.has(verifyTransactionReceipt(receipt, context), { index: 1 });
});

t.test('[HTTP-5] HTTP: one answer at a time may be larger than the room, and others pass it', async (t) => {
  const node = await world(t, { http: { answersBytesMax: 3000 } });
  const askLarge = () => ask(`${node.url}/v1/openapi.json`);
  await holdAnswer(t, node, '/v1/genesis');
  const socket = await holdAnswer(t, node, '/v1/openapi.json');

  const full = await askLarge();
  t.strictSame([full.status, codeOf(full)], [503, 'busy']);
  t.equal((await ask(`${node.url}/v1/genesis`)).status, 200);

  await once(socket.end(), 'close');
  await turn();
  t.equal((await askLarge()).status, 200, 'a small unread answer is no obstacle');
});

t.test('[HTTP-4] HTTP: a pipelined public answer holds only public memory, until its connection closes', async (t) => {
  const answersBytesMax = Buffer.byteLength(openapiText());
  const node = await world(t, { http: { answersBytesMax } });
  const { url } = node;
  const statusOf = async (path: string) => (await ask(url + path)).status;
  const socket = await holdAnswer(t, node, '/v1/openapi.json');
  t.same([await statusOf('/v1/genesis'), await statusOf('/v1/status')], [503, 200]);
  t.not(codeOf(await ask(`${url}/healthz`)), 'busy');
  await once(socket.end(), 'close');
  await turn();
  t.equal(await statusOf('/v1/genesis'), 200);
});

t.test('[HTTP-4] HTTP: scrapes are bounded for each connection, and wait only for their own debt', async (t) => {
  let now = 0;
  const { url, http, gateway, metrics } = await world(t, { http: { pipelinedMax: 2 }, now: () => now });
  const scrapes = t.capture(metrics, 'scrape', async () => '{}');
  await rawHttp(http.port, getting('/metrics').repeat(100));
  t.equal(scrapes().length, 2);
  gateway.budget.accountOfAddress(flooder, 'http').charge(1e6);
  t.equal((await ask(`${url}/metrics`)).status, 200);
  const account = gateway.budget.accountOfAddress(flooder, 'metrics');
  account.charge(1e6);
  const held = ask(`${url}/metrics`);
  await eventually('the scrape waits', () => account.queuedSteps === 1);
  now += 1e6;
  t.equal((await held).status, 200);
});

t.test('HTTP-4: pipelined requests are bounded for all connections together', async (t) => {
  const { http, metrics } = await world(t, { http: { pipelinedTotalMax: 3 } });
  const last = 'GET /healthz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n';
  const answersTo = async (count: number) =>
    (await rawHttp(http.port, getting('/healthz').repeat(count - 1) + last)).split('HTTP/1.1 ').length - 1;
  t.same([await answersTo(5), await answersTo(5)], [5, 5], 'the room comes back');
  // The first answer never ends, so all five stay open.
  const socket = connect(http.port, '127.0.0.1').resume();
  socket.write(getting('/v1/events', '/v1/status', '/v1/status', '/v1/status', '/v1/genesis'));
  await eventually('the last request is handled', async () => (await metrics.scrape()).includes('route="/v1/genesis"'));
  t.same([await answersTo(2), await answersTo(3)], [2, 0]);
  socket.destroy();
});

t.test('HTTP: 600 users behind one address wait at the same time, and none is refused', async (t) => {
  const { http, replica } = await world(t);
  const heard = t.capture(Submitter.prototype, 'submit', Submitter.prototype.submit).calls;
  const users = Array.from({ length: 600 }, () => postFrom(flooder, http.port, hex('x'), 'receipts=none'));
  await eventually('all requests are queued', () => heard.length === users.length);
  let decided = 0;
  const timer = setInterval(() => {
    if (replica.submitted.length > decided) void replica.decide([replica.submitted.slice(decided)]);
    decided = replica.submitted.length;
  }, 1);
  t.same(new Set(await Promise.all(users)), new Set([200]));
  clearInterval(timer);
});

t.test('HTTP: a burst of connections is accepted in few turns, and the port closes', async (t) => {
  const { http, url, errors } = await world(t);
  const { port } = http;
  const listens = t.capture(Server.prototype, 'listen', Server.prototype.listen).calls;
  const sockets: Socket[] = [];
  const open = (count: number) => {
    for (let i = 0; i < count; i++) sockets.push(connect(port, '127.0.0.1').on('error', () => {}));
  };
  open(ACCEPTORS + 1);
  await eventually('all acceptors listen', () => listens.length === ACCEPTORS);
  t.equal((await ask(`${url}/healthz`)).status, 200);
  const accepted = t.capture(Socket.prototype, 'setTimeout', Socket.prototype.setTimeout).calls;
  open(100);
  let turns = 0;
  for (; accepted.length < 100; turns++) await turn();
  t.ok(turns < 50, `${turns} turns`);
  for (const socket of sockets) socket.destroy();
  await http.close();
  await t.rejects(once(connect(port, '127.0.0.1'), 'connect'), { code: 'ECONNREFUSED' });
  t.same(errors, []);
});

t.test('HTTP: the answers of one block are written over several turns', async (t) => {
  const { http, replica } = await world(t, { http: { answersPerTurnMax: 3 } });
  const users = Array.from({ length: 7 }, () => postFrom(flooder, http.port, hex('x'), 'receipts=none'));
  await eventually('all seven transactions are submitted', () => textsOf(replica.submitted).length === 7);
  const written = t.capture(ServerResponse.prototype, 'writeHead', ServerResponse.prototype.writeHead).calls;
  void replica.decide([replica.submitted]);
  const counts = new Set([0]);
  for (; written.length < 7; counts.add(written.length)) await turn();
  t.same([...counts], [0, 3, 6, 7]);
  await Promise.all(users);
});

t.test('[FINAL-1] HTTP: a fault of the storage invites a retry, and hides its cause', async (t) => {
  const { url, replica, errors } = await world(t);
  await replica.decide([[bundleOf()]]);
  await replica.log.close();
  const answer = await ask(`${url}/v1/blocks?from=1`);
  t.strictSame([answer.status, codeOf(answer)], [503, 'damaged']);
  t.notMatch(JSON.stringify(answer.body), /storage/);
  t.match(String(errors[0]), /storage-closed/);
});

t.test('HTTP: the server answers open requests before it closes', async (t) => {
  const { url, http, replica } = await world(t, { http: { closeMsMax: 5_000 } });
  const open = post(`${url}/v1/transactions`, hex('last'));
  const bundle = await eventually('a bundle is submitted', () => replica.submitted[0]);
  const closed = http.close();
  await replica.decide([[bundle]]);
  t.equal((await open).status, 200);
  await closed;
  await t.rejects(fetch(`${url}/healthz`));
});

t.test('[HTTP-18] HTTP: a closing server answers every signed request, also a pipelined one', async (t) => {
  const { http, replica } = await world(t, { http: { closeMsMax: 500 } });
  const head = 'POST /v1/transactions HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/octet-stream';
  const socket = connect(http.port, '127.0.0.1');
  socket.write(`${head}\r\ncontent-length: 1\r\n\r\na`.repeat(3));
  await eventually('three requests are signed', () => textsOf(replica.submitted).length === 3);

  const [chunks] = await Promise.all([socket.toArray(), http.close()]);
  t.equal(chunks.join('').match(/"undecided".*"mayBeOrdered":true.*"location"/g)?.length, 3);
});

t.test('openapi.json describes exactly the routes, their parameters and the codes', async (t) => {
  const { http } = await world(t);
  const openapi = JSON.parse(openapiText());
  const problemCodes = Object.keys(problems);
  interface Operation {
    readonly operationId: string;
    readonly parameters?: readonly { readonly name: string; readonly in: string }[];
    readonly responses: Readonly<Record<string, { readonly description: string }>>;
  }
  const paths: Readonly<Record<string, Readonly<Record<string, Operation>>>> = openapi.paths;
  const documented = Object.entries(paths).flatMap(([path, methods]) =>
    Object.keys(methods).map((method) => `${method.toUpperCase()} ${path}`),
  );
  t.strictSame(documented.sort(), http.routes.map(({ method, path }) => `${method} ${path}`).sort());
  for (const { method, path, query } of http.routes) {
    const { parameters = [], responses } = paths[path]![method.toLowerCase()]!;
    const named = (position: string) => parameters.filter((each) => each.in === position).map(({ name }) => name);
    t.strictSame(named('query'), [...query], `${path}: query`);
    t.strictSame(
      named('path'),
      [...path.matchAll(/\{(\w+)\}/g)].map(([, name]) => name),
      `${path}: path`,
    );
    t.ok('200' in responses, path);
  }
  t.strictSame(
    [...openapi.components.schemas.Error.properties.error.properties.code.enum].sort(),
    [...problemCodes].sort(),
  );
  const references = JSON.stringify(openapi).matchAll(/"\$ref":"#\/components\/schemas\/(\w+)"/g);
  t.strictSame(
    [...new Set([...references].map(([, name]) => name ?? ''))].filter((name) => !(name in openapi.components.schemas)),
    [],
  );
  const mentioned = new Set(JSON.stringify(paths).match(/(?<=- `)[a-z-]+/g));
  const general = ['host-unknown', 'origin-refused', 'not-found', 'method-not-allowed', 'headers-too-large'];
  t.strictSame(
    problemCodes.filter((code) => !mentioned.has(code) && !general.includes(code)),
    [],
    'every code stands at a route',
  );
});

t.test(
  'HTTP: every integer of openapi.json has 64 bits, because some generated clients cut a larger value silently',
  async (t) => {
    const narrow: string[] = [];
    JSON.parse(openapiText(), (name, schema) => {
      if ([schema?.type].flat().includes('integer') && schema.format !== 'int64') narrow.push(name);
      return schema;
    });
    t.strictSame(narrow, []);
  },
);

t.test('HTTP: long searches for unknown bundles do not keep others from reading blocks (SEG-4)', async (t) => {
  const { replica, url } = await world(t);
  await replica.decide([[bundleOf('read')]]);
  const searchEnd = new Gate();
  let searches = 0;
  replica.log.findBundle = async () => {
    searches += 1;
    await searchEnd.opened;
    return undefined;
  };

  const answers = Array.from({ length: 8 }, () => ask(`${url}/v1/bundles/${'00'.repeat(32)}`));
  await eventually('all searches run', () => searches === answers.length);
  t.equal((await ask(`${url}/v1/blocks/1`)).status, 200);
  searchEnd.open();
  await Promise.all(answers);
});

t.test('HTTP: /v1/why knows of a block at once, also in the first second of a node', async (t) => {
  const { replica, url } = await world(t);
  t.match((await ask(`${url}/v1/why`)).body, { service: { quietMs: null } });

  await replica.decide([[bundleOf()]]);
  t.match((await ask(`${url}/v1/why`)).body, { service: { quietMs: Number } });
});
