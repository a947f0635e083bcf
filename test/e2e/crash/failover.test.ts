// Tests each crash-fault protocol with real processes, sockets and disks. The network orders, loses its leader to
// SIGKILL, continues, and lets it rejoin. Receipts state that they rely on trust.
// Suite: wide.

import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { protocols } from '../../../protocol/base/modes.ts';
import { ChaosStage } from '../../support/chaos/stage.ts';
import { eventually } from '../../support/eventually.ts';
import type { Run } from '../../support/program.ts';

// Real processes are slow on a busy machine.
t.setTimeout(0);

for (const protocol of protocols.filter((name) => name !== 'pbft'))
  t.test(`${protocol}: order, SIGKILL, take-over, proof`, async (t) => {
    const stage = await ChaosStage.create(t, { protocol });
    const { dir: folder, directory, synod } = stage;
    writeFileSync(join(folder, 'lines.txt'), Array.from({ length: 500 }, (_, i) => `line ${i}`).join('\n'));
    t.equal(stage.names.length, 3, 'three are enough');
    await stage.up();
    const receipt = join(folder, 'first.receipt');
    const submit = (...args: readonly string[]) => synod('submit', '--network', directory, ...args);
    t.equal((await submit('first', '--receipt', receipt)).code, 0);
    const leader = await stage.leader();
    await stage.kill([leader]);
    const lines = await submit('--lines', '--file', join(folder, 'lines.txt'));
    t.equal(lines.code, 0, lines.stderr);
    t.equal(lines.stdout.trim().split('\n').length, 500, 'two of three order everything');
    // Basic Paxos has no leader, so the test uses member 0.
    if (protocol !== 'basic-paxos') await stage.leader(leader);
    await eventually('[WHY-29] synod status says who leads, and who is behind', async () => {
      const { stdout } = await synod('status', '--network', directory);
      const who = protocol === 'basic-paxos' ? 'Basic Paxos has no leader.*' : 'node-\\d leads (ballot|term) \\d+';
      const isTold = new RegExp(`^${who}\n${leader} gives no report, and is \\d+ blocks? behind`).test(stdout);
      return isTold && !/\b(view|primary)\b/.test(stdout);
    });
    stage.start(leader);
    await stage.allUp();
    t.equal((await submit('last')).code, 0);
    t.ok((await stage.allEqual()) >= 3);

    // CFT-PR-1: the proof states that it relies on trust, and is not valid elsewhere.
    const genesis = join(directory, 'genesis.json');
    const verified = await synod('verify', receipt, '--network', genesis);
    t.equal(verified.code, 0, verified.stderr);
    t.match(verified.stdout, /decided by a majority, says node-\d: no proof against a member that lies/);
    const json = JSON.parse((await synod('verify', receipt, '--network', genesis, '--json')).stdout);
    t.equal(json.trust, 'crash-fault');
    t.equal(json.signers.length, 1);
    const claims = join(folder, 'claims.receipt');
    const { trust, ...rest } = JSON.parse(readFileSync(receipt, 'utf8'));
    t.equal(trust, 'crash-fault');
    writeFileSync(claims, JSON.stringify(rest));
    const refused = await synod('verify', claims, '--network', genesis);
    t.equal(refused.code, 3, 'not without its word');
    t.match(refused.stderr, /receipt-trust/);
    const chain = join(folder, 'net.chain');
    t.equal((await synod('audit', 'export', '--network', directory, '--out', chain)).code, 0);
    t.match((await synod('verify', chain, '--network', genesis)).stdout, /decided by a majority, say node-\d/);
    t.match(
      (await synod('audit', 'forks', chain, '--network', genesis)).stderr,
      /members of a [a-z-]+ chain are trusted/,
    );
    // The status remembers for a while that a user has failed.
    await eventually('the network is healthy', async () =>
      /(healthy|idle): 3 of 3 answer; 1 more may fail/.test((await synod('why', '--network', directory)).stdout),
    );
    const exits = await stage.end();
    t.ok(exits.every(({ code }) => code === 0));
    t.same(stage.troubles, []);
  });

t.test('CFT-R-1: a replica that lost its memory does not start under its key, and says what to do', async (t) => {
  const stage = await ChaosStage.create(t, { protocol: 'raft' });
  const { dir: folder, directory, synod } = stage;
  await stage.up();
  t.equal((await synod('submit', '--network', directory, 'first')).code, 0);
  t.ok((await stage.end()).every(({ code }) => code === 0));
  const node = join(directory, stage.names[0] ?? '');
  const config = join(node, 'config.json');
  const refused = (ran: Run, code: string, what: string) => {
    t.equal(ran.code, code === 'guard-missing' ? 1 : 2, what);
    t.match(ran.stderr, new RegExp(`\\[${code}\\]`), what);
  };
  t.match(await synod('node', 'repair', config), { code: 0, stdout: /nothing to repair/ });
  for (const flag of ['--readmit', '--log']) {
    const ran = await synod('node', 'repair', config, flag);
    refused(ran, 'guard-memory-lost', flag);
    t.match(ran.stderr, /synod node repair CONFIG --new-key/);
  }
  // A backup has no marks: it is there to be read, not to vote.
  const copy = join(folder, 'copy');
  t.equal((await synod('backup', config, '--out', copy, '--check')).code, 0);
  refused(await synod('start', join(copy, 'config.json')), 'guard-memory-lost', 'a backup');
  // e2e/damage/log tests a lost log.
  renameSync(join(node, 'data', 'sign-state'), join(node, 'data', 'sign-state.lost'));
  refused(await synod('start', config), 'guard-missing', 'the sign-state is lost');
  t.match(await synod('node', 'repair', config), { code: 1, stdout: /next: .* --new-key\n$/ }, 'only a new key helps');
});
