// The drill: a consortium with everything switched on lives through bad days, by the documents alone (test/README.md,
// "The drill"). Its hosts are namespaces with a real systemd, and install the real release.
// Users come through HAProxy, Prometheus has our rules, and a witness compares what synod says with what users get.
// Suite: release, alone.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { Random, seedOf } from '../../lab/sim/random.ts';
import { Consortium } from '../support/drill/consortium.ts';
import { badDays, daysOf } from '../support/drill/days.ts';
import { age, found, quietDays } from '../support/drill/founding.ts';
import { enterOwnNetwork, Site, whyNoHosts } from '../support/drill/machines.ts';
import { quotations } from '../support/drill/pages.ts';
import { firstRelease, whyNoRelease } from '../support/drill/releases.ts';
import { whyNoServices } from '../support/drill/services.ts';
import { balanceAfter } from '../support/drill/shop.ts';

const skip = whyNoHosts() || whyNoRelease() || whyNoServices();
if (!skip) enterOwnNetwork();
t.setTimeout(0);

const { SYNOD_DRILL_SEED, SYNOD_DRILL_DAYS } = process.env;
const seed = Number(SYNOD_DRILL_SEED ?? 0);
const random = new Random(seedOf(seed));
const days = daysOf(
  SYNOD_DRILL_DAYS ?? (seed === 0 ? 'application-upgraded,host-taken-over,all-hosts-burnt' : '1'),
  seed,
  random,
);

t.test('the documents have every command that the drill quotes, for every day', async (t) => {
  const all = quotations();
  t.ok(all.length > 50, `${all.length} quotations`);
  t.strictSame(
    all.filter(({ stands }) => !stands),
    [],
  );
});

/** Checks that the network is healthy after a day, that nothing is lost, and that synod has told the truth. */
async function evening(t: Test, net: Consortium, after: string): Promise<void> {
  const { shop, witness } = net;
  await net.isHealthy();
  await net.isServed();
  const acknowledged = shop.heights.length;
  const { payments = 0, ...account } = (await net.verifyAccountProof()) ?? {};
  t.ok(payments >= acknowledged, `after ${after}: all ${acknowledged} acknowledged payments count`);
  const expected = { balance: balanceAfter(payments), version: net.software.ledger };
  t.strictSame(account, expected, `after ${after}: the balance is proved`);
  for (const user of net.users) {
    const noted = [...user.heights];
    const proved = (await user.provedHeights()).slice(0, noted.length);
    t.strictSame(proved, noted, `after ${after}: the list has all ${noted.length} orders of ${user.name}`);
  }
  const { rules, failures } = await net.prometheus.check(net.members);
  t.ok(rules > 0 && failures === 0, `after ${after}: Prometheus has evaluated ${rules} rules, with ${failures} errors`);
  await witness.seesCalm();
  t.strictSame(witness.objections, [], `after ${after}: no green in an outage, and no red or page without one`);
}

t.test(`seed ${seed}: ${days.join(', ')}`, { skip, timeout: 0 }, async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'synod-drill-'));
  const site = new Site(folder, (text) => console.error(`${Math.round(performance.now() / 1000)} s: ${text}`));
  const net = new Consortium(site, random, await firstRelease(folder));
  try {
    await found(net);
    await net.admitUsers();
    await age(net);
    await net.open();
    for (const day of days) {
      await quietDays(net);
      site.tell(`=== ${day} ===`);
      await badDays[day](net);
      await evening(t, net, day);
    }
  } catch (error) {
    site.tell([`=== ${error}`, ...net.witness.objections].join('\n'));
    await net.showTrouble();
    throw error;
  } finally {
    site.tell(`witness: ${net.witness.summary}`);
    await net.close();
    await site.close();
    rmSync(folder, { recursive: true });
  }
});
