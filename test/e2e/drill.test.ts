// The drill: a consortium with everything switched on lives through bad days, by the documents alone (CONTRIBUTING.md,
// "The drill"). Its hosts are namespaces with a real systemd, and install the real release.
// Suite: long, 300 s.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { Random, seedOf } from '../../sim/random.ts';
import { Consortium } from '../support/drill/consortium.ts';
import { badDays, daysOf } from '../support/drill/days.ts';
import { age, found, quietDays } from '../support/drill/founding.ts';
import { enterOwnNetwork, Site, whyNoHosts } from '../support/drill/machines.ts';
import { quotations } from '../support/drill/pages.ts';
import { firstRelease, whyNoRelease } from '../support/drill/releases.ts';
import { balanceAfter } from '../support/drill/shop.ts';

const skip = whyNoHosts() || whyNoRelease();
if (!skip) enterOwnNetwork();
t.setTimeout(0);

const { SYNOD_DRILL_SEED, SYNOD_DRILL_DAYS } = process.env;
const seed = Number(SYNOD_DRILL_SEED ?? 0);
const random = new Random(seedOf(seed));
const days = daysOf(SYNOD_DRILL_DAYS ?? (seed === 0 ? 'application-upgraded,all-hosts-burnt' : '3'), random);

t.test('the documents have every command that the drill quotes, for every day', async (t) => {
  const all = quotations();
  t.ok(all.length > 50, `${all.length} quotations`);
  t.strictSame(
    all.filter(({ stands }) => !stands),
    [],
  );
});

/** Checks that the network is healthy after a day, and that nothing is lost. */
async function evening(t: Test, net: Consortium, after: string): Promise<void> {
  const { shop } = net;
  await net.isHealthy();
  await shop.isServed();
  const acknowledged = shop.heights.length;
  const { payments = 0, ...account } = (await net.verifyAccountProof()) ?? {};
  t.ok(payments >= acknowledged, `after ${after}: all ${acknowledged} acknowledged payments count`);
  const expected = { balance: balanceAfter(payments), version: net.software.ledger };
  t.strictSame(account, expected, `after ${after}: the balance is proved`);
}

t.test(`seed ${seed}: ${days.join(', ')}`, { skip, timeout: 0 }, async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'synod-drill-'));
  const site = new Site(folder, (text) => console.error(`${Math.round(performance.now() / 1000)} s: ${text}`));
  const net = new Consortium(site, random, firstRelease(folder));
  try {
    await found(net);
    await age(net);
    for (const day of days) {
      await quietDays(net);
      site.tell(`=== ${day} ===`);
      await badDays[day](net);
      await evening(t, net, day);
    }
  } catch (error) {
    site.tell(`=== ${error}`);
    await net.showTrouble();
    throw error;
  } finally {
    await net.shop.close();
    await site.close();
    rmSync(folder, { recursive: true });
  }
});
