// Which answers of PrepareProposal count as a rewrite.

import t from 'tap';
import { maybeRewriteTransaction } from '../../apps/drivers/abci/propose.ts';

t.test('only a rewrite changes what is ordered', async (t) => {
  const ordered = async (program: (txs: string[]) => string[]) =>
    String(
      await maybeRewriteTransaction(Buffer.from('tx'), async (txs) =>
        program(txs.map(String)).map((tx) => Buffer.from(tx)),
      ),
    );
  t.equal(await ordered((txs) => txs.map((tx) => `${tx}!`)), 'tx!', 'it rewrites');
  t.equal(await ordered(() => []), 'tx', 'it drops');
  t.equal(await ordered((txs) => ['price', ...txs]), 'tx', 'it adds');
  t.equal(await ordered((txs) => txs.flatMap((tx) => ['before', tx])), 'tx', 'it adds for each transaction');
  t.equal(await ordered(() => ['earlier']), 'tx', 'it answers from its own pool');
});
