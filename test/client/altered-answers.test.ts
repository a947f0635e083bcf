// [PRF-6] A node alters each field of each answer of the HTTP API in turn, before and after true answers have filled
// the caches. Every proof that a ledger's user or the explorer gets must verify offline.
// Suite: long, split.

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { pathToFileURL } from 'node:url';
import { build, type Plugin } from 'esbuild';
import t from 'tap';
import { fetchOutcomeProof, fetchValueProof, LedgerClient } from '../../client/index.ts';
import { hexToBytes } from '../../client/json.ts';
import { encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { type EvidenceRecord, encodeEvidenceFile } from '../../client/proofs/evidence-file.ts';
import { ascii, type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { inclusionField } from '../../daemon/gateway/inclusions.ts';
import { blockToJson } from '../../daemon/http/to-json.ts';
import { modulePath, projectPath } from '../../daemon/process/project-files.ts';
import { asReplicaId } from '../../protocol/base/types.ts';
import { buildEvidence, certificateToJson, encodeEvidence, signingBytes } from '../../protocol/verify/verify.ts';
import { encodePayload } from '../../protocol/wire/codec.ts';
import { History } from '../references/proof-vectors.ts';
import { type Alter, FieldLiar, verifyOffline } from '../support/altered-answers.ts';
import { replicaKey, set } from '../support/core/epoch-world.ts';
import { casesOf, runsIn } from '../support/suite.ts';

t.setTimeout(0);

/** Block 4 ends epoch 0. Block 7 ends epoch 1, which the node does not know yet. Neither change replaces a key. */
const history = new History().change(set('heartbeatMs', 101));
for (const noise of ['five', 'six']) history.decide(noise);
history.change(set('heartbeatMs', 102));
const HEAD = 6;
const { world, sent } = history;
const { document: genesis } = world;
const { chainId } = world.genesis;
const knownProofs = world.links.slice(0, 1);

// ---- the node

const certifiedAnswers = new Map<string, ReturnType<History['answer']>>();

async function certifiedAnswer(path: string, data: Bytes) {
  const question = `${path} ${toHex(data)}`;
  const answer = certifiedAnswers.get(question) ?? history.answer(path, data, { height: HEAD, epoch: 1 });
  certifiedAnswers.set(question, answer);
  return { ...(await answer), epochs: knownProofs.map(toHex) };
}

/** Only the blocks 3, 4 and 6 come with their own certificates. */
function blockAnswer(height: number) {
  const certified = [3, 4, 6].find((each) => each >= height)!;
  const [block, ...above] = world.blocks.slice(height - 1, certified).map((each) => each.block);
  const { certificate } = world.blocks[certified - 1]!;
  const chain = { block: block!, links: above.map(({ headerBytes }) => headerBytes), certificate };
  return { ...blockToJson(chain, 'hex'), inclusion: inclusionField(world.inclusionAt(height, 1)).inclusion };
}

/** Returns the records of an evidence file: the proof of epoch 1, and two conflicting votes in that epoch. */
function evidenceRecords(): EvidenceRecord[] {
  const { epoch, view, height } = world.blocks[HEAD - 1]!.certificate;
  const voteFor = ({ block: { hash } }: (typeof world.blocks)[number]) => {
    const message = { kind: 'commit', epoch, view, height, hash } as const;
    const payload = encodePayload(message);
    const signature = replicaKey('a').sign(signingBytes(chainId, message, payload));
    return { sender: asReplicaId(0), message, payload, signature };
  };
  const piece = encodeEvidence(buildEvidence(world.epoch, voteFor(world.blocks[0]!), voteFor(world.blocks[1]!)));
  return [...knownProofs.map((bytes) => ({ sort: 'proof', bytes }) as const), { sort: 'evidence', bytes: piece }];
}

async function trueAnswer({ pathname, searchParams }: URL, body: Buffer): Promise<object> {
  const [, , route, ...rest] = pathname.split('/');
  if (route === 'epochs') return { proofs: knownProofs };
  if (route === 'evidence') return { records: evidenceRecords() };
  if (route === 'blocks') return blockAnswer(Number(rest[0]));

  if (route === 'proofs') {
    const challenge = searchParams.get('challenge');
    const answer = await certifiedAnswer(rest.join('/'), hexToBytes(searchParams.get('data')!));
    return challenge === null ? answer : { ...answer, fresh: history.confirm(challenge, HEAD, undefined, 1) };
  }
  if (route !== 'transactions') return { epochs: knownProofs.map(toHex) };

  if (!searchParams.has('proofs'))
    return { height: 1, proof: { outcomes: [await certifiedAnswer('synod/outcome', native.sha256(body))] } };
  const { kind, path, data, epochs, ...page } = await certifiedAnswer('synod/outcomes', ascii('0'));
  return { height: 1, sharedProof: { outcomePages: [page], epochs } };
}

/** The two binary answers are altered as lists of records. */
function encode(answer: { proofs?: Bytes[]; records?: EvidenceRecord[] }): Bytes | string {
  if (answer.proofs) return encodeEpochsFile(chainId, answer.proofs);
  return answer.records ? encodeEvidenceFile(chainId, answer.records) : JSON.stringify(answer);
}

/** By the first part of a URL's path, so that several runs can share the server. */
const alterations = new Map<string, Alter>();
const server = createServer(async (request, response) => {
  const [, run, path] = /^\/([^/]*)(.*)$/.exec(request.url!)!;
  const url = new URL(path!, 'http://node');
  if (url.pathname === '/v1/genesis') return response.end(genesis);
  const answer = await trueAnswer(url, await buffer(request));
  return response.end(encode(alterations.get(run!)!(url.pathname, answer)));
}).listen(0, '127.0.0.1');
t.teardown(() => server.close().closeAllConnections());
await once(server, 'listening');

/**
 * Calls `ask` twice with the node's URL, and verifies the proofs that it returns. The first call finds the caches
 * empty, and the second follows true answers.
 */
async function askTwice(alter: Alter, ask: (url: string) => Promise<readonly (string | Bytes)[]>): Promise<void> {
  const run = String(alterations.size);
  for (const round of ['first', 'second']) {
    alterations.set(run, (path, answer) => (path.includes('statements') ? answer : alter(`${round} ${path}`, answer)));
    for (const file of await ask(`http://127.0.0.1:${(server.address() as AddressInfo).port}/${run}`))
      await verifyOffline(file, world);
  }
}

const liar = new FieldLiar({ inclusion: blockAnswer(1).inclusion, expiresAt: 1, system: [0] });

// ---- a ledger's user

const proofOf = (result: object): string => Object(result).proof;
const submitAll = (ledger: LedgerClient, ...all: Bytes[]) =>
  Promise.all(all.map((bytes) => ledger.submit(bytes).then(proofOf)));

const calls: Record<string, (ledger: LedgerClient, urls: string[]) => Promise<string[]>> = {
  'a value': async (ledger) => [proofOf(await ledger.value('note/a'))],
  'the fates of a shared request': (ledger) => submitAll(ledger, sent.applied, sent.refused),
  'the fate of a submission': (ledger) => submitAll(ledger, sent.second),
  'the fate of expired bytes': async (ledger) => [proofOf(await ledger.fate(sent.expired))],
  'a list': async (ledger) => [proofOf(await ledger.list({ prefix: 'note/' }, { consistency: 'stale' }))],
  'an outcome': async (ledger) => [proofOf(await ledger.outcome(sent.refused))],
  'a stream of outcomes': async (ledger) => [proofOf((await ledger.outcomes().next()).value!)],
  fetchValueProof: async (_, urls) => [await fetchValueProof({ genesis, urls, key: 'none', consistency: 'stale' })],
  fetchOutcomeProof: async (_, urls) => [await fetchOutcomeProof({ genesis, urls, transaction: sent.third })],
};

for (const name of casesOf(Object.keys(calls), ['an outcome', 'the fates of a shared request'])) {
  const run = (alter: Alter) => {
    let ledger: LedgerClient | undefined;
    return askTwice(alter, (url) => {
      // After a lie, the client asks its second node, which is the same one.
      const urls = [url, `${url}/`];
      ledger ??= new LedgerClient({ genesis, urls });
      return calls[name]!(ledger, urls);
    });
  };
  t.test(`[PRF-6] ${name}`, (t) => liar.tellEachLie(t, { run, encode, concurrency: 8 }));
}

// ---- the explorer

/** Leaves the modules outside the page to Node, whose signatures are faster than those of a browser. */
const pageOnly: Plugin = {
  name: 'page only',
  setup: (bundler) =>
    bundler.onResolve({ filter: /^(\.\.\/){3}/ }, ({ path }) => ({
      path: pathToFileURL(modulePath(path.replace(/^(\.\.\/)+/, ''))).href,
      external: true,
    })),
};
const entryPoints = [projectPath('daemon/web-ui/explorer/chain.ts')];
const { outputFiles } = await build({ entryPoints, plugins: [pageOnly], bundle: true, format: 'esm', write: false });
const { ExploredChain, NotProved } = await import(`data:text/javascript,${encodeURIComponent(outputFiles[0]!.text)}`);

const location = { href: '' };
const { fetch } = globalThis;
Object.assign(globalThis, {
  location,
  fetch: (path: string, request: RequestInit) => fetch(new URL(path, location.href), request),
});

type Explored = InstanceType<typeof ExploredChain>;
const filesOfBlock = (height: number) => async (chain: Explored) => {
  const block = await chain.fetchVerifiedBlock(height);
  return [chain.buildReceipt(block, 0), await chain.buildChainFile(block)];
};
const pages: Record<string, (chain: Explored) => Promise<(string | Bytes)[]>> = {
  'a block of the running epoch': filesOfBlock(5),
  'a block of an ended epoch': filesOfBlock(2),
  'a block with its own certificate': filesOfBlock(6),
  'the last block of an epoch': filesOfBlock(4),
  evidence: async (chain) => [(await chain.fetchVerifiedEvidence('any')).file],
};

/** The visitor reloads a page that says "Not proved". The node lies only once. */
async function visit(chain: Explored, page: (typeof pages)[string]) {
  const load = () => chain.learnEpochs().then(() => page(chain));
  return load().catch((error: unknown) => (error instanceof NotProved ? load() : Promise.reject(error)));
}

for (const name of casesOf(Object.keys(pages), ['a block with its own certificate', 'evidence'])) {
  const run = (alter: Alter) => {
    let chain: Explored | undefined;
    return askTwice(alter, async (url) => {
      location.href = `${url}/`;
      chain ??= await ExploredChain.open({ document: genesis, recoveries: [] });
      return visit(chain, pages[name]!);
    });
  };
  t.test(`[PRF-6] the explorer's files of ${name}`, (t) => liar.tellEachLie(t, { run, encode }));
}

if (runsIn('long'))
  t.test(
    "[PRF-6] the explorer's chain file ends with a certificate, although the nodes have different ones",
    async () => {
      // Block 1 comes with the certificate of block 2, but block 2 comes with that of block 3.
      const { block, certificate } = world.blocks[1]!;
      const early = { links: [toHex(block.headerBytes)], certificate: certificateToJson(certificate) };
      const alter: Alter = (topic, answer) => (topic.endsWith('/blocks/1') ? { ...answer, ...early } : answer);
      await askTwice(alter, async (url) => {
        location.href = `${url}/`;
        return visit(await ExploredChain.open({ document: genesis, recoveries: [] }), filesOfBlock(1));
      });
    },
  );
