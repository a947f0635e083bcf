// How long a ledger keeps ids on a new chain, on an old one and after the switch, and which ids `send` then takes.

import t from 'tap';
import { Ledger, TestChain } from '../../apps/ledger/index.ts';
import { KEPT_IDS_KEY } from '../../client/ledger/id-bucket.ts';
import { codePauseReason } from '../../hosting/execution/pauses.ts';
import { UserKey } from '../../keys/user-key.ts';
import { toNamedVersion } from '../../protocol/chain/app.ts';

const DAY_MS = 86_400_000;
const MISSING = { code: 'first-attempt-missing' };
const alice = new UserKey(new Uint8Array(32).fill(2));

class Counter extends Ledger {
  apply() {
    this.state.set('paid', ((this.state.get('paid') as number | undefined) ?? 0) + 1);
  }
}

function open(keepsIds?: boolean, safeMs?: number) {
  const ledger = new Counter();
  if (safeMs !== undefined) ledger.safeRepeatMs = () => safeMs;
  const chain = new TestChain(ledger);
  if (keepsIds !== undefined) chain.keepsIds = keepsIds;

  const pay = (id: string, firstAttemptAt?: number) => chain.as(alice).send({}, { id, firstAttemptAt });
  const passDays = (days: number) => {
    chain.time += days * DAY_MS;
    chain.block();
  };
  return { ledger, chain, pay, passDays };
}

t.test('[FATE-12] on a new chain, a retry after ten years gets the first outcome', async (t) => {
  const { ledger, pay, passDays } = open();
  pay('rent');
  passDays(3_650);
  t.has(pay('rent'), { status: 'applied', number: 0 });
  t.same([ledger.state.get('paid'), ledger.state.get(KEPT_IDS_KEY)], [1, 'all']);
});

t.test("[FATE-13] a ledger that forgets ids takes a caller's id only with its first attempt", async (t) => {
  for (const { ledger, chain, pay } of [open(false), open(true, 7 * DAY_MS)]) {
    t.throws(() => pay('rent'), MISSING);
    t.has(pay('rent', chain.time), { status: 'applied' });
    t.throws(() => pay('rent'), MISSING);
    t.has(chain.as(alice).send({}), { status: 'applied' }, 'a random id');
    t.equal(ledger.state.get(KEPT_IDS_KEY), undefined);
  }
});

t.test("[FATE-12] on an old chain, a ledger's own promise for ever adds nothing to the state", async (t) => {
  const { ledger, pay, passDays } = open(false, Number.POSITIVE_INFINITY);
  pay('rent');
  passDays(3);
  t.has(pay('rent'), { number: 0 });
  t.equal(ledger.state.get(KEPT_IDS_KEY), undefined);
});

t.test('[FATE-12] the switch also keeps the ids that the state still has', async (t) => {
  const { ledger, chain, pay, passDays } = open(false);
  pay('before', chain.time);
  chain.keepsIds = true;
  t.has(pay('after'), { status: 'applied' });
  passDays(3);

  t.has(pay('after'), { number: 1 });
  t.throws(() => pay('before'), MISSING);
  chain.submit(alice.sign(chain.chainId, {}, { id: 'before', start: chain.time, expires: chain.time }));
  t.same([ledger.state.get('paid'), ledger.state.get(KEPT_IDS_KEY)], [2, 'new']);
});

t.test('[FATE-13] an id that was forgotten before the switch is not paid again', async (t) => {
  const { chain, pay, passDays } = open(false);
  const firstAttemptAt = chain.time;
  pay('before', firstAttemptAt);
  passDays(3);
  chain.keepsIds = true;
  passDays(1);

  t.throws(() => pay('before'), MISSING);
  t.throws(() => pay('before', firstAttemptAt), { code: 'repeat-unsafe' });
  const later = chain.time;
  pay('after', later);
  passDays(3_650);
  t.has(pay('after', later), { number: 1 });
});

t.test('[FATE-12] a ledger that begins to forget ids withdraws the entry', async (t) => {
  const { ledger, chain, pay } = open();
  pay('rent');
  ledger.safeRepeatMs = () => DAY_MS;
  chain.block();
  t.equal(ledger.state.get(KEPT_IDS_KEY), undefined);
});

t.test('[FATE-12] only code that can keep ids executes a block that keeps them', async (t) => {
  const code = { name: 'app', versions: [1], hash: 'a' };
  const app = { name: 'app', version: toNamedVersion({ version: 1, keepsIds: true }), code: 'a', from: 1 };
  const reasonFor = (more: object) => codePauseReason({ ...code, ...more }, [{ app }] as never, 1);
  t.equal(reasonFor({}), 'version');
  t.equal(reasonFor({ canKeepIds: true }), undefined);
  t.equal(reasonFor({ canKeepIds: true, hash: 'b' }), 'code');
  t.equal(reasonFor({ canKeepIds: true, hash: 'b', versions: [1, 2] }), undefined, 'installed ahead of its switch');
});
