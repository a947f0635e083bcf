// Verifies the worked receipt of docs/reference/wire.md under the genesis document of the same page.

import { readFileSync } from 'node:fs';
import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { parseGenesis } from '../../../protocol/chain/genesis.ts';
import { verifyTransactionReceipt } from '../../../protocol/verify/verify.ts';

t.test('[WIRE-26] the worked receipt proves its transaction', async (t) => {
  const page = readFileSync(projectPath('docs/reference/wire.md'), 'utf8');
  const document = /blanks in front\)(.*?)its chain id/s.exec(page)![1]!.replace(/\s/g, '');
  const genesis = parseGenesis(native, Buffer.from(document), document);
  if ('refused' in genesis) throw new Error(genesis.problem);
  const proven = verifyTransactionReceipt(/A worked receipt.*?```json(.*?)```/s.exec(page)![1]!, {
    genesis,
    crypto: native,
  });
  t.equal('refused' in proven ? proven.refused : String(Buffer.from(proven.transaction)), 'world');
});
