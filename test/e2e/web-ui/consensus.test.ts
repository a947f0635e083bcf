// The console under Raft and Fast Paxos in Chromium, and the state that a real node serves about itself.
// Suite: wide.

import t from 'tap';
import { status } from '../../../daemon/http/schemas.ts';
import { launchBrowser } from '../../support/browser.ts';
import { PATIENCE_MS } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

// The leader of an idle Fast Paxos network proposes nothing, so its followers know it only from its statuses.
for (const [protocol, period] of [
  ['raft', 'term'],
  ['fast-paxos', 'ballot'],
] as const)
  t.test(
    `[WHY-29] ${protocol}: the console, /v1/status, the metrics and the log show a transfer of leadership`,
    async (t) => {
      const net = new EpochNet(t, testdir(t));
      await net.init({ protocol, parameters: { viewTimeoutMs: 5_000 } });
      const names = ['node-0', 'node-1', 'node-2'];
      for (const name of names) net.start(name);
      const browser = await launchBrowser();
      t.teardown(() => browser.close());
      await net.inEpoch(0, names);

      const page = await browser.newPage();
      page.setDefaultTimeout(PATIENCE_MS);
      await page.goto(net.api('node-2'));
      const card = page.getByRole('region', { name: 'Consensus' });
      await card.getByText(/no member is behind/i).waitFor();
      if (protocol === 'fast-paxos') await card.getByText(/fast round is open/).waitFor();
      const [, leader = '', number] =
        /(node-\d) leads \w+ (\d+)/.exec(`${await card.getByText(/ leads /).textContent()}`) ?? [];
      await page
        .locator('.axis title', { hasText: `${period} ${number} under ${leader}` })
        .first()
        .waitFor({ state: 'attached' });

      await net.ok('node', 'transfer-leadership', `net/${leader}`);
      await card.getByText(`${leader}, the leader of ${period} ${number}, transferred leadership.`).waitFor();
      await card.getByRole('row', { name: new RegExp(`^${leader} .*follower node-\\d`) }).waitFor();
      t.notMatch(await page.locator('.console').textContent(), /view|primary/i);

      const { consensus } = status.parse(await (await fetch(`${net.api(leader)}/v1/status`)).json());
      t.hasStrict(consensus?.lastStepDown, { leader: { name: leader }, number: Number(number), reason: 'transferred' });
      t.match(
        await (await fetch(`${net.api(leader)}/metrics`)).text(),
        'synod_step_downs_total{reason="transferred"} 1',
      );
      await net.nodes.get(leader)!.printed(`${leader}, the leader of ${period} ${number}, transferred leadership`);
    },
  );
