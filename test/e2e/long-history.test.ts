// Real nodes with a thousand segments: a start opens none of them, and every tool finds the oldest bundle by links.
// Suite: wide.

import { readdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { toHex } from '../../crypto/bytes.ts';
import { setField } from '../../lab/bench/harness/cluster.ts';
import { copyForgedLog, forgeBlocks, logDirOf, splitSegments } from '../../lab/bench/harness/forge.ts';
import { SEGMENTS_FOLDER } from '../../storage/segments/folder.ts';
import { launchBrowser } from '../support/browser.ts';
import { eventually, PATIENCE_MS } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { Program } from '../support/program.ts';
import { described } from '../support/sockets/openapi.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

t.test('[SEG-8] [SEG-9] a long history', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const names = ['node-0', 'node-1', 'node-2', 'node-3'];
  const network = join(net.dir, 'net');
  await net.init();

  const digests: string[] = [];
  const plan = { blocks: 1_200, transactionBytes: 100, segmentBytes: 50_000 };
  await forgeBlocks(network, { ...plan, onBlock: (_, { digest }) => digests.push(toHex(digest)) });
  splitSegments(logDirOf(network, 'node-0'));
  copyForgedLog(network, names.slice(1));
  const oldest = digests[0]!;

  for (const name of names) net.start(name);
  await net.inEpoch(0, names);

  step(t, 'the links work at any node');
  let answer = await described(`${net.api('node-0')}/v1/bundles/${oldest}`);
  let links = 0;
  while (answer.status === 422) answer = await described(net.api(names[++links % 4]!) + answer.body.error.location);
  t.match({ links, ...answer }, { links: 4, status: 200, body: { height: 1 } });

  step(t, '`synod why` follows them, with signed answers and over HTTP');
  for (const where of [
    ['--network', 'net'],
    ['--replica', net.api('node-1')],
  ]) {
    const why = (digest: string) => net.ok('why', digest, ...where, '--timeout', '60s');
    t.match((await why(oldest)).stdout, /^this bundle is decided: block 1, index 0\n$/);
    t.match((await why('ab'.repeat(32))).stdout, /^neither a bundle nor a transaction/);
  }

  step(t, 'the pages follow them, at a node and at `synod console`');
  const program = new Program(['console', '--network', 'net'], { cwd: net.dir });
  net.nodes.set('console', program);
  await program.printed('/#');
  const browser = await launchBrowser();
  t.teardown(() => browser.close());

  for (const url of [net.api('node-0'), /http:[^#]+(?=\/#)/.exec(program.stdout)![0]]) {
    const page = await browser.newPage();
    page.setDefaultTimeout(PATIENCE_MS);
    await page.goto(`${url}/#console`);
    await page.getByLabel('Digest').fill(oldest);
    await page.getByText(/Decided in block 1\b/).waitFor();

    await page.goto(`${url}/#explorer`);
    await page.getByLabel('Search for').fill(oldest);
    await page.keyboard.press('Enter');
    await page.getByText(/number 0 in block 1\b/).waitFor();
    await page.close();
  }

  step(t, 'a start opens no segment, also if one of them holds the end of an epoch');
  const operators = ['node-0', 'node-1', 'node-2'].map((name) => `net/operators/${name}.key`);
  const change = await net.change('node-0', operators, ['change', 'param', 'set', 'blockBundlesMax=512']);
  await net.submit('node-0', change);
  const end = (await net.status('node-0'))!.height;

  // A lower limit makes the segments small, so that the end is sealed soon.
  await net.stop('node-0');
  setField(join(network, 'node-0/config.json'), 'retainMiB', 64);
  net.start('node-0');
  const folder = join(logDirOf(network, 'node-0'), SEGMENTS_FOLDER);
  await eventually('the end is sealed', async () => {
    await described(`${net.api('node-1')}/v1/transactions?timeout=60000`, Buffer.alloc(100_000, String(Math.random())));
    return readdirSync(folder).some((name) => name.endsWith('.segment') && Number(name.slice(17, 33)) > end);
  });
  await net.stop('node-0');

  // Opening a link to itself fails, and would end the start.
  for (const name of readdirSync(folder).filter((each) => each.endsWith('.segment'))) {
    rmSync(join(folder, name));
    symlinkSync(name, join(folder, name));
  }
  net.start('node-0');
  await eventually('node-0 answers', async () => (await net.status('node-0'))?.epoch === 1);
});
