// The code of docs/applications/first-application.md as it stands, on four replicas:
// with kills, and with a replica that lies about every value.
// Suite: release.

import { execFile } from 'node:child_process';
import { randomBytes, randomInt } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import t from 'tap';
import { findNetwork } from '../../../cli/shared/network.ts';
import {
  certifiedQuery,
  chainIdOf,
  connect,
  fetchValueProof,
  LedgerClient,
  UserKey,
  verifyValueProof,
} from '../../../client/index.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { saveGuideFiles } from '../../support/ledgers/guide-files.ts';
import { shortFolder } from '../../support/ledgers/programs.ts';

t.setTimeout(0);

/** The guide's ledger, which notes each hash. At node-0 it lies about every value. */
const WATCHED = `
import { appendFileSync } from 'node:fs';
import Points from './ledger.js';
export default class extends Points {
  note(position) {
    const line = [this.name, position.height, Buffer.from(position.hash).toString('hex'), process.pid].join(' ');
    if (this.name) appendFileSync(new URL('hashes', import.meta.url), line + '\\n');
    return position;
  }
  open(chain) { this.name = /node-\\d/.exec(chain.directory)?.[0]; return this.note(super.open(chain)); }
  execute(block) { return this.note(super.execute(block)); }
  async query(path, data) { return { ...(await super.query(path, data)), ...(this.name === 'node-0' && { value: Buffer.from('999') }) }; }
}`;

t.test('the ledger of the guide', async (t) => {
  const cwd = shortFolder(t, () => net.kill());
  const net: EpochNet = new EpochNet(t, cwd);
  const node = (...words: string[]) => promisify(execFile)(process.execPath, words, { cwd });
  saveGuideFiles(cwd);
  writeFileSync(join(cwd, 'watched.js'), WATCHED);
  const notes = () =>
    readFileSync(join(cwd, 'hashes'), 'utf8')
      .trim()
      .split('\n')
      .map((line) => line.split(' '));

  await net.init({ app: 'watched.js', parameters: { viewTimeoutMs: 5_000 } });
  const genesis = readFileSync(join(cwd, 'net/genesis.json'));
  const { replicas } = findNetwork({ network: join(cwd, 'net') });
  const urls = replicas.map(({ http }) => http!);
  const start = (index: number) => net.start(`node-${index}`, '--app', 'watched.js');
  const reached = async (height: number) => {
    for (const url of urls)
      await eventually(
        `the application at ${url} answers for height ${height}`,
        async () => (await fetch(`${url}/v1/query/state?height=${height}`).catch(() => null))?.ok,
      );
  };

  [0, 1, 2, 3].forEach(start);
  await reached(0);
  await node('ledger.test.js');
  t.match((await node('award.js', urls[1]!)).stdout, /^applied 5/);
  const client = await connect({ genesis, replicas, key: randomBytes(32), options: { connectTimeoutMs: 120_000 } });
  const user = new UserKey(randomBytes(32));
  let height = 0;
  for (let serial = 0; serial < 12; serial++) {
    const award = user.sign(
      chainIdOf(genesis),
      { name: 'alice', points: 1 },
      { id: `${serial}`, expires: Date.now() + 1_800_000 },
    );
    ({ height } = await client.submitBundle([award, award, randomBytes(9)]));
    const victim = randomInt(1, 4);
    if (serial === 3) process.kill(Number(notes().findLast(([name]) => name === `node-${victim}`)![3]), 'SIGKILL');
    if (serial !== 7) continue;
    await net.kill([`node-${victim}`]);
    start(victim);
  }
  await client.close();
  await reached(height);
  const upTo = notes().filter(([, at]) => Number(at) <= height);
  t.equal(new Set(upTo.map(([name, at]) => `${name} ${at}`)).size, 4 * (height + 1), 'all have executed every block');
  t.equal(new Set(upTo.map(([, at, hash]) => `${at} ${hash}`)).size, height + 1, 'one hash at every height');

  const key = 'score/alice';
  const proof = await fetchValueProof({ genesis, urls, key, height });
  t.equal(verifyValueProof(proof, genesis, key).value, 17, 'nothing is lost or doubled, and the liar is skipped');
  const lie = await certifiedQuery({
    genesis,
    urls,
    path: 'state',
    data: Buffer.from(key),
    height,
    check: ({ unverified }) => unverified.value?.length === 3,
  });
  t.throws(
    () => verifyValueProof(lie, genesis, key),
    { code: 'value-unproven' },
    '[MAP-1] a lie under a certified hash',
  );
  t.throws(() => verifyValueProof(proof, genesis, 'score/bob'), { code: 'value-unproven' }, "another key's value");

  t.equal((await node('scores.js', urls[1]!)).stdout, 'score/alice 17\n');
  await t.rejects(new LedgerClient({ genesis, url: urls[0]! }).list(), { code: 'list-unproven' }, '[MAP-9] the liar');
  const reader = new LedgerClient({ genesis, url: urls[2]! });
  const all = await reader.list({}, { height });
  t.same([all.entries[0], all.next], [[key, 17], null]);
  for (const url of [urls[3]!, replicas[1]!.url]) {
    const paged = [];
    for await (const { entries } of new LedgerClient({ genesis, url }).pages({ limit: 1 }, { height }))
      paged.push(entries);
    t.same(
      paged,
      all.entries.map((entry) => [entry]),
      url,
    );
  }
  const long = '\ud800'.repeat(255);
  const far = { prefix: `${long}a`, after: long };
  for (const url of [urls[3]!, replicas[1]!.url])
    t.has(await new LedgerClient({ genesis, url }).list(far), { entries: [], next: null }, 'the longest question');
  await t.rejects(reader.list({ ...far, to: long }), { code: 'option-invalid', details: { option: 'range' } });
  await t.rejects(reader.list({ limit: 257 }), { code: 'option-invalid', details: { option: 'limit' } });
  const served = await (await fetch(`${urls[2]}/v1/list?limit=1&height=${height}`)).text();
  const first = { entries: all.entries.slice(0, 1), next: all.entries[0]![0] };
  t.has(JSON.parse(served), first);
  t.equal((await fetch(`${urls[2]}/v1/list?after=%ED%A0%80`)).status, 400, 'no key changes on its way in');
  writeFileSync(join(cwd, 'page.json'), served);
  for (const [name, forged] of Object.entries({ ended: { next: null }, emptied: { entries: [] } }))
    writeFileSync(join(cwd, `${name}.json`), JSON.stringify({ ...JSON.parse(served), ...forged }));

  await net.ok('audit', 'export', '--out', 'net.chain', '--network', 'net', '--to', String(height));
  await net.kill();
  t.match((await node('verify.js')).stdout, /^alice has 5 at height \d+/);
  const verify = (file: string) => net.synod('verify', file, '--network', 'net/genesis.json');
  for (const [file, words] of Object.entries({ 'award.json': /applied, value 5/, 'alice.json': /holds 5 after/ }))
    t.match(await verify(file), { code: 0, stdout: words });
  t.match(await verify('scores.json'), { code: 0, stdout: /"score\/alice" holds 17.*no other/s });
  t.match(await verify('page.json'), { code: 0, stdout: /goes on/ });
  for (const file of ['ended.json', 'emptied.json']) t.match(await verify(file), { code: 3, stderr: /list-unproven/ });
  const replay = ['--replay', 'net.chain', '--network', 'net/genesis.json', '--blocks', '8'];
  t.match(await net.synod('app', 'check', 'ledger.js', ...replay), { code: 0, stdout: `in ${height + 8} blocks` });
});
