// `wait=outcome` at real nodes: a 2xx has every outcome, and an error keeps all that is proved.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { users } from '../../../apps/examples/accounts/users.ts';
import { OUTCOMES_PER_REQUEST } from '../../../client/app-forms.ts';
import { LedgerClient, splitSharedProof, verifyOutcomeProof } from '../../../client/index.ts';
import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

for (const protocol of ['pbft', 'raft'] as const)
  t.test(protocol, async (t) => {
    const net = new EpochNet(t, testdir(t));
    const app = modulePath('apps/examples/accounts/ledger.ts');
    await net.init({ protocol, app, parameters: { viewTimeoutMs: 5_000 } });
    const names = Array.from({ length: protocol === 'pbft' ? 4 : 3 }, (_, at) => `node-${at}`);
    for (const name of names) net.start(name, '--app', app);

    const url = net.api('node-1');
    const genesis = readFileSync(join(net.dir, 'net/genesis.json'));
    const ledger = new LedgerClient({ genesis, url, timeoutMs: 180_000 });
    const pay = (id: string, amount = 1, expires = Date.now() + 1_800_000) =>
      users.bank.sign(ledger.chainId, { to: users.bob.id, amount }, { id, expires });
    const expired = (id: string) => pay(id, 1, Date.now() - 1_800_000);

    /** Sends the request again while its answer is retryable, as the reference says. */
    const post = (transactions: readonly Bytes[], query = '', to = url) =>
      eventually('a final answer', async () => {
        const body = JSON.stringify({ encoding: 'hex', transactions: transactions.map(toHex) });
        const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body };
        const response = await fetch(`${to}/v1/transactions?wait=outcome&timeout=60000${query}`, request);
        const answer = JSON.parse(await response.text());
        return answer.error?.retryable !== true && { code: response.status, answer };
      });
    const statusesIn = (files: readonly string[], transactions: readonly Bytes[]) =>
      files.map((file, at) => verifyOutcomeProof(file, genesis, transactions[at]!).status);
    const countOf = async (series: RegExp) => {
      const lines = (await (await fetch(`${url}/metrics`)).text()).split('\n');
      return lines.filter((line) => series.test(line)).reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);
    };
    t.has(await ledger.submit(pay('first')), { status: 'applied' });

    await t.test('[HTTP-17] the largest request gets all its outcomes again, at any node', async (t) => {
      const batch = Array.from({ length: OUTCOMES_PER_REQUEST }, (_, at) => pay(`invoice-${at}`, at === 200 ? 2e6 : 1));
      const expected = batch.map((_, at) => (at === 200 ? 'refused' : 'applied'));

      for (const name of ['node-1', 'node-1', 'node-2']) {
        const { code, answer } = await post(batch, '&proofs=shared&receipts=none', net.api(name));
        t.equal(code, 200);
        t.strictSame(statusesIn(splitSharedProof(answer.sharedProof).outcomes, batch), expected);
      }
      t.has(await ledger.value(users.bob.id), { value: OUTCOMES_PER_REQUEST }, 'each payment was applied once');
    });

    await t.test('[HTTP-17] a transaction without an outcome gives 501, with the proved parts', async (t) => {
      const forged = pay('forged').map((byte, at, all) => (at === all.length - 3 ? byte ^ 1 : byte));
      const paid = pay('paid');
      const { code, answer } = await post([forged, paid, expired('late'), pay('first', 2)]);

      t.equal(code, 501);
      t.has(answer.error, { code: 'outcome-missing', mayBeOrdered: true, retryable: false });
      t.equal(answer.status, undefined);
      t.match(answer.unproven, [
        { index: 0, reason: /^uncertified: / },
        { index: 2, reason: 'uncertified: expired' },
        { index: 3, reason: 'uncertified: id-used' },
      ]);
      t.equal(answer.proof.receipts.length, 4);
      t.strictSame(statusesIn([JSON.stringify(answer.proof.outcomes[0])], [paid]), ['applied']);

      writeFileSync(join(net.dir, 'answer.json'), JSON.stringify(answer));
      t.match(await net.synod('verify', 'answer.json', ...GENESIS), { code: 0, stdout: /not checked: .*"unproven"/ });

      const alone = await post([expired('alone')], '&receipts=none');
      t.match(alone, { code: 501, answer: { height: Number, unproven: { length: 1 } } });
    });

    await t.test('[HTTP-17] such answers do not count against the node', async (t) => {
      const failures = () => countOf(/^synod_user_requests_total.*result="(?!served|app-refused)/);
      const before = await failures();
      for (let serial = 0; serial < 5; serial++) t.equal((await post([expired(`old-${serial}`)])).code, 501);
      t.equal(await failures(), before);
    });

    await t.test('[HTTP-17] the SDK takes the proved parts, and asks only for the missing one', async (t) => {
      const questions = () => countOf(/^synod_http_requests_total.*route="\/v1\/proofs\//);
      const before = await questions();
      const batch = [expired('sdk'), ...Array.from({ length: 20 }, (_, at) => pay(`sdk-${at}`))];
      const fates = await Promise.all(batch.map((transaction) => ledger.submit(transaction)));

      t.strictSame(
        fates.map(({ status }) => status),
        batch.map((_, at) => (at === 0 ? 'never' : 'applied')),
      );
      t.ok((await questions()) - before < batch.length - 1);
    });
  });
