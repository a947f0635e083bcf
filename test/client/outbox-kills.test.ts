// Kills processes that share an outbox, before and after each of their writes.
// Suite: long.

import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { serialize } from 'node:v8';
import t from 'tap';
import { FileStorage } from '../../client/submit/outbox-file.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { eventually } from '../support/eventually.ts';
import { Program } from '../support/program.ts';
import { cluster, codeOf, genesis, mine, range, seed } from '../support/sockets/fake-replicas.ts';
import { testdir } from '../support/testdir.ts';
import { members, sha256 } from '../support/wire/fixtures.ts';

t.setTimeout(0);

t.test('[SES-9] outbox: kills, torn records, expiry and rival processes', async (t) => {
  const { log, replicas } = await cluster(t);
  const path = `${testdir(t)}/outbox`;
  const addresses = replicas.map(({ url }, i) => ({ name: members[i]!.name, url }));
  const request = { genesis, key: seed, replicas: addresses, options: { validBlocks: 5 } };
  const main = modulePath('test/support/outbox-process.ts');
  const run = async (round: number, killAt = -1) => {
    const args = [serialize({ request, path, round, killAt }).toString('hex')];
    const sender = new Program(args, { main, name: `the sender of round ${round}` });
    const { code, stderr } = await eventually(`${sender.name} ends`, () => sender.ended);
    return { code, signal: sender.child.signalCode, stderr };
  };
  for (const round of range(0, 3)) {
    // The seed picks the transaction, and the round picks one of its four steps.
    const killed = await run(round, 4 * (sha256(seed)[round]! % 3) + round);
    t.equal(killed.signal, 'SIGKILL', killed.stderr);
    appendFileSync(path, `\n${'0'.repeat(64)}["torn`);
    log.grow(6);
    for (const { code, stderr } of await Promise.all([run(round), run(round)])) t.equal(code, 0, stderr);
    t.same(
      mine(log).slice(3 * round),
      [...'abc'].map((name) => name + round),
    );
  }
  t.match(readFileSync(path, 'utf8'), '["1:', 'an attempt has expired');
  writeFileSync(path, readFileSync(path, 'utf8').replace('done', 'dome'));
  t.equal(await codeOf(new FileStorage(path).get('a')), 'outbox-storage');
});
