// Runs `synod dev --protocol X` in crash-fault mode, until `synod why` reports it healthy and a typed line is ordered.
// e2e/network.test.ts covers PBFT, and failover.test.ts tries each crash-fault protocol.
// Suite: wide.

import t from 'tap';
import { eventually } from '../../support/eventually.ts';
import { Program, synod } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

// Real processes are slow on a busy machine.
t.setTimeout(0);

const protocol = 'multi-paxos';

t.test(`dev --protocol ${protocol}: healthy, and a line is ordered`, async (t) => {
  const cwd = testdir(t);
  const dev = new Program(['dev', '--json', '--protocol', protocol, '--network', 'net'], { cwd });
  // Its replicas end with it.
  t.teardown(() => dev.end('SIGTERM'));
  await dev.printed(/^\{.*\}\n/);
  const { stdout } = await eventually('the network is healthy', async () => {
    if (!dev.isRunning) throw new Error('synod dev has ended');
    const told = await synod(['why', '--network', 'net', '--timeout', '60s'], { cwd });
    // If the members start while it asks them, the command takes a node's word instead.
    return told.code === 0 && !told.stdout.includes('computed this health status') && told;
  });
  t.match(stdout, /^(healthy|idle): 3 of 3 answer; 1 more may fail; (idle|ordering) at height \d/);
  t.equal(JSON.parse(dev.stdout).protocol, protocol);
  const typed = await synod(['submit', '--network', 'net', '--lines'], { cwd, input: 'a line\n' });
  t.match(typed, { code: 0, stdout: /^height \d+ {2}index 0 {2}[0-9a-f]{64} {2}line 1 of standard input\n$/ });
  t.equal((await dev.end('SIGINT')).code, 0, 'Ctrl-C stops all of them');
});
