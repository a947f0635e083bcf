// Which hashes `synod recover accept` takes from a client's file `recoveries`.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { toHex } from '../../crypto/bytes.ts';
import { describeChange } from '../../daemon/inspect/change.ts';
import type { Hash } from '../../protocol/base/types.ts';
import { validUntilOfReplacement } from '../../protocol/epoch/replaced-recovery.ts';
import { controlFor, EpochWorld, genesisWith, opened, recovering, rekey } from '../support/core/epoch-world.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

const names = ['a', 'b', 'c', 'd'];
const world = new EpochWorld(names).idle(2);

function recoveryAt(height: number, replaced?: Hash) {
  const { block, certificate, epoch } = world.blocks[height - 1]!;
  const changes = recovering(epoch, block.headerBytes, certificate, rekey('d', 'd2'));
  const body = replaced === undefined ? {} : { validUntil: validUntilOfReplacement(replaced) };
  return opened(controlFor(epoch, { changes, by: ['a', 'b', 'c'], joins: { d2: 0 }, body }));
}

t.test('[REC-49] only the signed part of a recovery makes a client drop another one', async (t) => {
  const folder = testdir(t);
  const genesis = join(folder, 'genesis.json');
  writeFileSync(genesis, genesisWith(names).document);

  /** Returns the hashes that are accepted afterwards. */
  const accept = async ({ body, payload, signatures, joins }: ReturnType<typeof recoveryAt>, more = {}) => {
    const file = join(folder, 'recovery.json');
    const readable = { chainId: body.chainId, epoch: body.epoch, changes: body.changes.map(describeChange) };
    const json = {
      synod: 'control',
      version: 1,
      ...readable,
      payload,
      signatures,
      joins,
      annex: { links: [], ...more },
    };
    writeFileSync(
      file,
      JSON.stringify(json, function (key, value) {
        return this[key] instanceof Uint8Array ? toHex(this[key]) : value;
      }),
    );
    await synod(['recover', 'accept', file, '--network', genesis]);
    return readFileSync(join(folder, 'recoveries'), 'utf8').trim().split('\n');
  };

  const first = recoveryAt(2);
  const replacement = recoveryAt(1, first.digest);
  t.strictSame(await accept(first), [toHex(first.digest)]);
  t.strictSame(await accept(replacement), [toHex(replacement.digest)]);
  const afterReplay = await accept(first, { replaces: [toHex(replacement.digest)] });
  t.ok(afterReplay.includes(toHex(replacement.digest)), 'the older file, with a line that nobody has signed');
});
