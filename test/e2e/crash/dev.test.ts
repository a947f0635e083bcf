// Runs `synod dev --protocol X` for every crash-fault protocol, until `synod why` reports it healthy and a typed line
// is ordered. e2e/network.test.ts covers PBFT.
// Suite: long, 40 s.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { isByzantine, protocols } from '../../../protocol/base/modes.ts';
import { Program, synod } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

// Real processes are slow on a busy machine.
t.setTimeout(0);

for (const protocol of protocols.filter((name) => !isByzantine(name)))
  t.test(`dev --protocol ${protocol}: healthy, and a line is ordered`, async (t) => {
    const cwd = testdir(t);
    const dev = new Program(['dev', '--protocol', protocol, '--network', 'net'], { cwd });
    t.teardown(() => {
      dev.child.kill('SIGTERM'); // its replicas end with it
      return dev.ended;
    });
    const why = () => synod(['why', '--network', 'net', '--timeout', '60s'], { cwd });
    let told = await why();
    for (const last = Date.now() + 120_000; told.code !== 0 && Date.now() < last && dev.child.exitCode === null; )
      told = await why();
    t.match(
      told,
      { code: 0, stdout: /^healthy: 3 of 3 answer; 1 more may fail; (idle|ordering) at height \d/ },
      dev.stderr,
    );
    t.equal(JSON.parse(readFileSync(join(cwd, 'net', 'genesis.json'), 'utf8')).protocol, protocol);
    const typed = await synod(['submit', '--network', 'net', '--lines'], { cwd, input: 'a line\n' });
    t.match(typed, { code: 0, stdout: /^height \d+ {2}index 0 {2}[0-9a-f]{64}\n$/ });
    dev.child.kill('SIGINT');
    t.equal((await dev.ended).code, 0, 'Ctrl-C stops all of them');
  });
