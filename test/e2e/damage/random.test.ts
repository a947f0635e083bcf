// Random damage to the data of running and stopped nodes, at one member and at all, while users pay through every node.
// SYNOD_SEED and SYNOD_ROUNDS give other runs.
// Suite: release.

import { statSync } from 'node:fs';
import t from 'tap';
import { DamageNet, filesIn, harms } from '../../support/chaos/damage-net.ts';
import { eventually } from '../../support/eventually.ts';

t.setTimeout(0);

const rounds = Number(process.env.SYNOD_ROUNDS ?? 4);

t.test('[DMG-3] [DMG-8] no user sees more than a retry, and no operator acts', async (t) => {
  const net = new DamageNet(t);
  const { random } = net;
  await net.found('pbft');
  const harmOnce = (name: string, folder: string, ways: readonly (keyof typeof harms)[]) => {
    const root = net.path(name, folder);
    const isData = (file: string) => !/^(LOCK|LOG)|partial|\//.test(file) && statSync(`${root}/${file}`).size > 0;
    const file = random.pick(filesIn(root).filter(isData));
    const way = random.pick(ways);
    t.comment(`${name}: ${way} ${folder}/${file}`);
    harms[way](`${root}/${file}`, random.next());
  };
  // A running engine may delete a file between the listing and the harm.
  const harm = (name: string, folder: string, ways: readonly (keyof typeof harms)[]) =>
    eventually(`a file in ${folder} of ${name} is harmed`, () => {
      try {
        harmOnce(name, folder, ways);
        return true;
      } catch (error) {
        if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return false;
        throw error;
      }
    });
  const paid = await net.whileBusy(async () => {
    for (let round = 0; round < rounds; round++) {
      await net.pay(random.pick(net.names));
      const victims = round % 4 < 2 ? [random.pick(net.names)] : random.shuffled(net.names);
      const isStopped = round % 2 === 0;
      t.comment(`round ${round}, ${isStopped ? 'stopped' : 'running'}`);
      if (isStopped) await net.kill(victims);
      for (const [index, name] of victims.entries()) {
        // A running LevelDB does not survive the truncation of a table (SECURITY.md).
        const all = ['flip', 'sector', 'delete', ...(isStopped ? (['truncate'] as const) : [])] as const;
        // Three members store each block before it is decided, so one of them keeps it.
        await harm(name, 'data/log', index < 2 ? all : ['flip']);
        await harm(name, 'data/app', all);
        if (isStopped) net.start(name);
      }
      await net.scrubbed();
    }
  });
  for (const name of net.names) {
    t.comment(`${name}: ${JSON.stringify(await net.damage(name))}`);
    for (const { transaction, height } of [paid[0]!, random.pick(paid), paid.at(-1)!])
      t.match(await net.ledger(name).outcome(transaction), { height });
  }
  await Promise.all(net.names.map(net.stop));
  await net.up();
  await net.scrubbed();
  await Promise.all(net.names.map(net.stop));
  for (const name of net.names)
    t.match(await net.synod('node', 'repair', `net/${name}`), { code: 0 }, `${name} is whole`);
});
