// The commands read every file of a history with more than 64 MiB of epoch proofs, and still refuse junk early.
// Suite: wide, split.

import { once } from 'node:events';
import { copyFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import t, { type Test } from 'tap';
import { readControlFile, updateControlFile } from '../../cli/shared/control-file.ts';
import { loadEpochs } from '../../cli/shared/epochs-file.ts';
import { NodeApi } from '../../cli/shared/node-api.ts';
import { fetchEpochs } from '../../cli/shared/replica-epochs.ts';
import { verifyProof } from '../../client/index.ts';
import { CHAIN_TAG, encodeChainBlockRecord, encodeProofRecord } from '../../client/proofs/chain-records.ts';
import { encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { type Bytes, concatAll, toHex } from '../../crypto/bytes.ts';
import type { Change } from '../../protocol/epoch/control.ts';
import { isProofTooLarge, RECEIPT_CHARS_MAX } from '../../protocol/verify/proof-size.ts';
import { History } from '../references/proof-vectors.ts';
import { controlFor, EpochWorld, opened, set } from '../support/core/epoch-world.ts';
import { eventually, PATIENCE_MS } from '../support/eventually.ts';
import { freePort } from '../support/hosts/epoch-net.ts';
import { Program, synod } from '../support/program.ts';
import { runsIn } from '../support/suite.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const MIB = 1 << 20;
const by = ['a', 'b', 'c'];

/** Returns the URL of a server that answers every request with these chunks. */
async function serve(test: Test, chunks: () => Iterable<Bytes>): Promise<string> {
  const server = createServer((_, response) => Readable.from(chunks()).pipe(response)).listen(0, '127.0.0.1');
  test.teardown(() => void server.close().closeAllConnections());
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Starts an observer with the files `genesis.json` and `epochs` of this folder. Returns the URL of its HTTP API. */
async function startObserver(test: Test, cwd: string): Promise<string> {
  const port = await freePort();
  const start = async () => {
    const node = new Program(['observe', 'genesis.json', 'observer', '--port', `${port}`], { cwd });
    test.teardown(() => node.end());
    // A node verifies all epochs before it starts, which takes minutes on a busy machine.
    const hasStarted = () => (node.stdout + node.stderr).includes('observing') || !node.isRunning;
    await eventually('the observer starts', hasStarted, 5 * PATIENCE_MS);
    return node;
  };

  // The first run makes the node's folder.
  await (await start()).end('SIGTERM');
  copyFileSync(join(cwd, 'epochs'), join(cwd, 'observer/data/epochs'));
  await start();

  const url = `http://127.0.0.1:${port}`;
  await eventually('the HTTP API answers', () => fetch(`${url}/v1/genesis`, { method: 'HEAD' }).catch(() => null));
  return url;
}

if (runsIn('wide')) {
  t.test('WIRE-54: an endless file of epochs is refused after 16 MiB, also if it repeats a valid proof', async (t) => {
    const world = new EpochWorld();
    world.end({ changes: [set('heartbeatMs', 77)], by });
    const start = encodeEpochsFile(world.genesis.chainId, world.links);
    const repeats = concatAll(Array(1_000).fill(start.subarray(48)));

    for (const junk of [new Uint8Array(MIB), repeats]) {
      let sent = 0;
      function* endless() {
        for (yield start; ; sent += junk.length) yield junk;
      }
      const stream = Readable.from(endless(), { highWaterMark: 1 });
      t.equal(
        await verifyProof(stream, world.document).catch(({ details }) => details.reason),
        'epochs-file-malformed',
      );
      t.ok(sent < 19 * MIB, `${sent} bytes`);
      t.equal(await fetchEpochs(new NodeApi(await serve(t, endless)), world.genesis, 600_000), null);
    }
  });

  t.test('WIRE-54: only strings that may be epoch proofs are free in a proof in JSON', async (t) => {
    const listOf = (item: string) => `"${item}",`.repeat(1 + RECEIPT_CHARS_MAX / item.length);
    t.notOk(isProofTooLarge(listOf('ab'.repeat(16_000))));
    for (const item of ['xy'.repeat(16_000), 'ab'.repeat(64), 'ab'.repeat(RECEIPT_CHARS_MAX / 2)])
      t.ok(isProofTooLarge(listOf(item)), `${item.length} characters of ${item.slice(0, 2)}`);
  });
}

if (runsIn('release'))
  t.test('WIRE-54: the commands read the files of 4,300 large epochs', async (t) => {
    // A node dials the members of the genesis document or of the last epoch, so those addresses are on loopback.
    const members = JSON.parse(Buffer.from(new EpochWorld().document).toString()).members.map(
      (member: object, index: number) => ({ ...member, address: `ws://127.0.0.1:${1 + index}` }),
    );
    const history = new History('pbft', 5, { members });
    const { world } = history;
    const { chainId } = world.genesis;
    for (let epoch = 1; epoch <= 4_300; epoch++) {
      const address = epoch < 4_300 ? `ws://${'h'.repeat(253)}:${epoch}/${'p'.repeat(200)}` : members[3].address;
      world.end({ changes: Array<Change>(32).fill({ change: 'change-address', name: 'd', address }), by });
    }
    const proofs = world.idle(1).links;
    const epochs = encodeEpochsFile(chainId, proofs);
    t.ok(epochs.length > 64 * MIB);

    const cwd = testdir(t);
    const { block, certificate } = world.blocks.at(-1)!;
    const lastBlock = encodeChainBlockRecord({ ...block, certificate, inclusion: null });
    const files = {
      epochs,
      receipt: JSON.stringify(history.receipt(world.height, 0, { epochs: proofs.map(toHex) })),
      chain: concatAll([CHAIN_TAG, chainId, ...proofs.map(encodeProofRecord), lastBlock]),
    };
    writeFileSync(join(cwd, 'genesis.json'), world.document);
    for (const [name, content] of Object.entries(files)) {
      writeFileSync(join(cwd, name), content);
      t.match(await synod(['verify', name, '--network', 'genesis.json'], { cwd }), { code: 0, stderr: /^$/ }, name);
    }

    t.equal(loadEpochs(world.genesis, join(cwd, 'epochs')).last.epoch, 4_300);
    const url = await startObserver(t, cwd);
    t.equal(
      (await fetchEpochs(new NodeApi(url), world.genesis, 600_000))?.last.epoch,
      4_300,
      'HTTP-5: a node serves them',
    );

    // The annex of a recovery holds the largest state beside the proofs.
    const annex = { links: proofs.map(toHex), state: '00'.repeat(80 * MIB) };
    const control = opened(controlFor(world.epoch, { changes: [set('heartbeatMs', 77)], by }));
    await updateControlFile(join(cwd, 'change.json'), { ...control, annex });
    t.equal(readControlFile(join(cwd, 'change.json')).annex?.links.length, 4_300);
  });
