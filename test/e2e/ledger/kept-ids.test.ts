// A chain that forgets ids adopts the keeping by a switch, and `synod ledger` guards its files and quotes its advice.
// Suite: wide.

import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { users } from '../../../apps/examples/accounts/users.ts';
import { LedgerClient } from '../../../client/index.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { synod } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const NAMES = ['node-0', 'node-1', 'node-2', 'node-3'];
const COUNTER = `import { Ledger } from 'synod/ledger';
export default class extends Ledger {
  apply({ body }, block) {
    this.state.set(body.key, (this.state.get(body.key) ?? 0) + block.version);
  }
}`;

t.test('[FATE-12] [FATE-13] own ids need a first attempt until the switch', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const path = (name: string) => join(net.dir, name);
  writeFileSync(path('counter.mjs'), COUNTER);
  await net.init({ parameters: { viewTimeoutMs: 5_000 } });
  await net.generateKey('user.key');
  for (const name of NAMES) net.start(name, '--app', 'counter.mjs');
  await net.inEpoch(0, NAMES);
  const use = (...words: string[]) => net.synod('ledger', ...words, '--network', 'net');
  const send = (key: string, ...more: string[]) => use('send', JSON.stringify({ key }), '--key', 'user.key', ...more);

  step(t, 'the chain names no application, and forgets ids');
  t.match(await send('a $b', '--id', 'rent'), { code: 2, stderr: /\[first-attempt-missing\]/ });
  t.has(await send('a $b', '--id', 'rent', '--first-attempt', new Date().toISOString()), { code: 0 });

  step(t, 'the switch');
  const draft = () => net.synod('change', 'app', 'switch', '1', '--network', 'net/node-1', '--out', 'switch.json');
  await eventually('all members report their code', async () => (await draft()).code === 0);
  await net.sign(
    'switch.json',
    NAMES.slice(1).map((name) => `net/operators/${name}.key`),
  );
  await net.submit('node-1', 'switch.json');
  await net.inEpoch(1, NAMES);
  t.has(await send('c', '--id', 'new', '--save', 'c.signed', '--proof', 'c.json'), { code: 0 });
  t.has(await send('c', '--id', 'new', '--save', 'c.signed', '--proof', 'c.json', '--overwrite'), { code: 0 });

  step(t, 'an output replaces no other file, and nothing is sent then');
  const key = readFileSync(path('user.key'));
  for (const flag of ['--save', '--proof'])
    t.match(await send('c', flag, 'user.key', '--overwrite'), { code: 2, stderr: /\[output-exists\]/ });
  t.same(readFileSync(path('user.key')), key);
  t.equal(statSync(path('c.json')).mode & 0o077, 0);
  t.has(await use('get', 'c'), { stdout: '1\n' });

  step(t, 'a saved transaction in UTF-16 and capitals, and the advice for the next page');
  writeFileSync(path('copy.signed'), `\uFEFF${readFileSync(path('c.signed'), 'utf8').toUpperCase()}`, 'utf16le');
  t.match(await use('fate', 'copy.signed'), { code: 0, stdout: /^applied/ });
  t.match(await use('list', '--limit', '1'), { stderr: "give --after 'a $b'" });

  step(t, 'a proof that is not saved is no success');
  const withoutRoom = { cwd: net.dir, through: ['bash', '-c', `trap '' XFSZ; ulimit -f 1; exec "$0" "$@"`] };
  const unsaved = await synod(['ledger', 'fate', 'c.signed', '--proof', 'lost.json', '--network', 'net'], withoutRoom);
  t.match(unsaved, { code: 8, stdout: /^applied/, stderr: /the proof is not saved/ });

  step(t, 'neither is a proof of only the first page');
  const sender = new LedgerClient({ genesis: readFileSync(path('net/genesis.json')), url: net.api('node-1') }).as(
    users.bob,
  );
  await Promise.all(Array.from({ length: 101 }, (_, at) => sender.send({ key: `many/${at}` })));
  t.match(await use('list', 'many/', '--proof', 'many.json'), { code: 2, stdout: /^$/, stderr: /Give --limit/ });
  t.has(await use('list', 'many/', '--proof', 'many.json', '--limit', '256'), { code: 0 });
});
