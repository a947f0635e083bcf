// `synod audit export` joins small blocks into larger writes. The file must still have each block once, in order.
// Suite: wide.

import { join } from 'node:path';
import t from 'tap';
import { forgeBlocks } from '../../lab/bench/harness/forge.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

t.test('a chain that takes several writes, the last of them short, verifies', async (t) => {
  const cwd = testdir(t);
  await synod(['init', 'net', '--unencrypted'], { cwd });
  await forgeBlocks(join(cwd, 'net'), { blocks: 50, transactionBytes: 4_000 });

  const exported = await synod('audit export --offline --network net/node-0 --out chain'.split(' '), { cwd });
  t.match(exported, { code: 0, stdout: 'blocks 1 to 50, 50 transactions' });
  const verified = await synod('verify chain --network net/genesis.json'.split(' '), { cwd });
  t.match(verified, { code: 0, stdout: /\b1 to 50\b/ });
});
