// Days on which the network orders as usual, but the applications serve badly.

import assert from 'node:assert/strict';
import { type Consortium, everywhere } from './consortium.ts';
import { pages } from './pages.ts';
import type { Party } from './party.ts';

/** One application needs seconds for each block, which the balancer hides. Then all applications do. */
export async function applicationsSlow(net: Consortium): Promise<void> {
  const slowDown = ({ host }: Party) => host.root.run('touch /etc/ledger-is-slow');
  const first = net.anyone();
  await slowDown(first);
  await net.isServedWithout(first);
  await everywhere(net.members, slowDown);
  await net.witness.seesOutage();
  await net.witness.isPaged();
  await everywhere(net.members, ({ host }) => host.root.run('rm /etc/ledger-is-slow'));
}

/** One application keeps crashing. Later a misspelt setting makes every order end as `app-threw`. */
export async function applicationsThrow(net: Consortium): Promise<void> {
  const first = net.anyone();
  await first.host.root.run('touch /etc/ledger-throws');
  await net.isServedWithout(first);
  await first.host.root.run('rm /etc/ledger-throws');
  await net.isHealthy();

  await setCurrency(net, 'eruo');
  await net.witness.seesOutage();
  // No other node would do better, so none may leave the balancer.
  await everywhere(net.members, (member) => member.isReady());
  await setCurrency(net, 'euro');
}

/** One payment overflows the stack of every application. The operators skip it, and its sender gets the proof. */
export async function transactionSkipped(net: Consortium): Promise<void> {
  const sent = net.users[0]!.sendOnce({ amount: 1, instalments: 1e9 });
  await net.witness.seesOutage();
  const author = net.anyone();
  await net.hearsWhy(author, /synod change app skip/);
  const { text } = await author.shell.attempt(pages.recover('synod why'));
  const [, HASH = ''] = /synod change app skip (\w{64})/.exec(text) ?? assert.fail(text);
  await net.change(author, pages.appUpgrade('synod change app skip HASH --out skip.json', { HASH }));
  const { transaction, refused } = Object(await sent);
  assert.deepEqual({ transaction, refused }, { transaction: HASH, refused: 'skipped' });
}

async function setCurrency(net: Consortium, currency: string): Promise<void> {
  const author = net.anyone();
  const values = { 2: net.software.ledger };
  await author.shell.write('settings.json', JSON.stringify({ currency }));
  await net.change(
    author,
    pages.appUpgrade('synod change app switch 2 --settings settings.json --out switch.json', values),
  );
}
