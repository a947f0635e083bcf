// [WIRE-39] For an ended epoch,
// the client APIs serve each receipt and stream frame with a proof that its blocks lie below the end.
// Suite: long, every Node, mutants.

import t from 'tap';
import { z } from 'zod';
import { fromHex, toHex } from '../../../crypto/bytes.ts';
import { leafHash, merkleRoot } from '../../../crypto/merkle.ts';
import { asHash, asHeight } from '../../../protocol/base/types.ts';
import { blockHash, decodeHeader, type EpochInclusion, logLeafData } from '../../../protocol/chain/block.ts';
import { type EndBlock, isIncluded } from '../../../protocol/verify/inclusion.ts';
import type { StreamedBlock } from '../../../protocol/wire/client-messages.ts';
import { bundleOf, type FakeReplica, type GatewayClient, world } from '../../support/sockets/gateway-world.ts';
import { sha256 } from '../../support/wire/fixtures.ts';

t.setTimeout(0);

const bytes = z.string().transform((hex) => fromHex(hex)!);
const inclusionSchema = z.object({ nextLeaf: bytes, path: z.array(bytes.transform(asHash)) });

/** The decided block of this height as the end of epoch 0. */
function endAt(replica: FakeReplica, height: number): EndBlock {
  const leaves = replica.blocks.slice(0, height).map(({ block }) => leafHash(sha256, logLeafData(block.header)));
  const { hash } = replica.blocks[height - 1]!.block;
  return { height: asHeight(height), hash, logRoot: asHash(merkleRoot(sha256, leaves)) };
}

const isProven = (headerBytes: Uint8Array, inclusion: EpochInclusion | null | undefined, end: EndBlock): boolean => {
  const { height } = decodeHeader(headerBytes)!;
  return isIncluded(sha256, { height, hash: blockHash(sha256, headerBytes) }, inclusion ?? null, end);
};

/**
 * Returns how many blocks a follower that knows the end holds back, at most and finally.
 * Throws if an inclusion proof is wrong.
 */
function held(blocks: readonly StreamedBlock[], end: EndBlock): { readonly most: number; readonly last: number } {
  let waiting = 0;
  let most = 0;
  for (const { headerBytes, certificate, inclusion } of blocks) {
    const isGood = isProven(headerBytes, inclusion, end);
    if (inclusion && !isGood) throw new Error(`a wrong inclusion proof at ${decodeHeader(headerBytes)?.height}`);
    waiting = certificate !== null && isGood ? 0 : waiting + 1;
    most = Math.max(most, waiting);
  }
  return { most, last: waiting };
}

async function stream(mine: GatewayClient, to: number, headersOnly = false): Promise<readonly StreamedBlock[][]> {
  const before = mine.messages.length;
  mine.send({ kind: 'follow', from: asHeight(1), to: asHeight(to), headersOnly, credit: 4096 });
  await mine.next('follow-end');
  return mine.messages
    .slice(before)
    .flatMap((message) => (message.kind === 'follow-blocks' ? [[...message.blocks]] : []));
}

for (const recentBlocksMax of [1, 256])
  t.test(
    `[WIRE-39] streams and receipts of an epoch that has ended, ${recentBlocksMax} blocks in memory`,
    async (t) => {
      let end: EndBlock | undefined;
      const epochs = { proofs: [], endBlockOf: () => end };
      const { replica, client, gateway, url } = await world(t, { epochs, gateway: { recentBlocksMax } });
      const first = bundleOf('first');
      await replica.decide(
        Array.from({ length: 120 }, (_, i) => [i === 0 ? first : bundleOf('e')]),
        (i) => i % 7 === 3 || i === 109,
      );
      const mine = await client();
      const receipt = async () => {
        mine.send({ kind: 'query-bundle', question: 1, digest: first.digest });
        return (await mine.next('receipts')).receipts[0]!;
      };
      const inclusions = (frames: readonly StreamedBlock[][]) =>
        frames.flat().filter(({ inclusion }) => inclusion).length;
      t.equal(inclusions(await stream(mine, 100)), 0, 'the epoch goes on');
      t.equal((await receipt()).inclusion, null);

      // Earlier results are cached in memory.
      end = endAt(replica, 110);
      for (const [to, headersOnly] of [
        [100, false],
        [97, true],
        [1, false],
        [110, false],
        [120, false],
      ] as const) {
        const frames = await stream(mine, to, headersOnly);
        for (const blocks of frames) {
          const below = blocks.filter(({ headerBytes }) => decodeHeader(headerBytes)!.height <= 110);
          const { most, last } = held(below, end);
          t.equal(last, 0, `to ${to}: a frame proves all its blocks`);
          t.ok(most <= 64, `to ${to}: ${most} blocks wait`);
        }
        t.ok(inclusions(frames) <= 2 * frames.length, 'no more inclusion proofs than are needed');
      }
      const proven = await receipt();
      t.ok(isProven(proven.headerBytes, proven.inclusion, end));

      const get = async (path: string) => JSON.parse(await (await fetch(`${url}${path}`)).text());
      const isGood = ({
        headerBytes,
        header,
        inclusion,
      }: Partial<Record<'headerBytes' | 'header' | 'inclusion', unknown>>) => {
        const form = inclusionSchema.safeParse(inclusion);
        return form.success && isProven(fromHex(String(headerBytes ?? header))!, form.data, end!);
      };
      t.ok(isGood(await get('/v1/blocks/64')), 'a block over HTTP');
      t.ok(isGood((await get(`/v1/bundles/${toHex(first.digest)}`)).proof.receipts[0]), 'and a receipt');
      t.ok((await get('/v1/blocks?from=1&limit=50')).blocks.some(isGood), 'and headers');
      t.notOk('inclusion' in (await get('/v1/blocks/115')), 'a block above the end has none');
      t.equal(
        await gateway.reader.inclusions.readProof({ epoch: replica.blocks[0]!.block.header.epoch, height: end.height }),
        null,
      );
    },
  );
