// Runs the demo (`npm start -- --protocol X`) in crash-fault mode, with real processes.
// e2e/network.test.ts covers PBFT, and failover.test.ts tries each crash-fault protocol.
// Suite: wide.

import { readdirSync } from 'node:fs';
import t from 'tap';
import { z } from 'zod';
import { synod } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

// Real processes are slow on a busy machine.
t.setTimeout(0);

const resultSchema = z.object({
  checks: z.array(z.object({ name: z.string(), passed: z.boolean(), detail: z.string() })),
});

t.test('the demo in raft: a real block, a crash, a proof', async (t) => {
  const cwd = testdir(t);
  const args = ['demo', '--protocol', 'raft', '--once', '--json', '--pace', '15ms'];
  const { code, stdout, stderr } = await synod(args, { cwd });
  if (stdout === '') return t.fail(`no result: ${stderr}`);
  const { checks } = resultSchema.parse(JSON.parse(stdout));
  for (const { passed, name, detail } of checks) t.ok(passed, name, { detail });
  t.equal(checks.length, 7);
  t.equal(code, 0);
  t.equal(new Set([...stderr.matchAll(/pid (\d+)/g)].map(([, pid]) => pid)).size, 4, 'one of three is started twice');
  t.strictSame(readdirSync(cwd), [], 'no file is left');
});

t.test('as many replicas as the protocol needs', async (t) => {
  const few = await synod(['demo', '--replicas', '3', '--once']);
  t.equal(few.code, 2);
  t.match(few.stderr, /--replicas 3: pbft needs at least 4/);
});
