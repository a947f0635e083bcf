// The drill's application. The shop pays into an account, and the users place numbered orders.
// An order needs the next number, so one loss voids all that follows.
// An order may be held for a while, and a timer then releases it.

import { existsSync } from 'node:fs';
import { Ledger } from 'synod/ledger';

const CURRENCIES = { euro: { cents: 100 } };

// biome-ignore lint/style/noDefaultExport: synod loads an application's default export
export default class Till extends Ledger {
  // The drill adds versions here. An account names the version of the code that last changed it.
  versions = [1];

  // Two files stand for troubles of one host, such as with a database. Neither changes a result.
  begin() {
    if (existsSync('/etc/ledger-throws')) throw new Error('the database is gone');
    for (let waitedMs = 0; waitedMs < 12_000 && existsSync('/etc/ledger-is-slow'); waitedMs += 200)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200);
  }

  apply({ signer, body }, block) {
    if (!Number.isSafeInteger(body.amount) || body.amount < 1) return { refused: 'bad-amount' };
    // A bug: the sender chooses the depth of a recursion.
    const count = (left) => (left > 0 ? 1 + count(left - 1) : 0);
    count(body.instalments);
    return body.number === undefined ? this.pay(signer, body, block) : this.order(signer, body, block);
  }

  pay(signer, { amount }, block) {
    const { payments, balance } = this.state.get(signer) ?? { payments: 0, balance: 0 };
    const version = Math.min(block.version, this.versions.length);
    this.state.set(signer, { payments: payments + 1, balance: balance + amount, version });
  }

  order(signer, { number, amount, holdMs = 0 }, block) {
    const orders = this.state.get(`orders/${signer}`) ?? 0;
    if (number !== orders + 1) return { refused: number === orders ? 'placed-before' : 'wrong-number' };
    if (!Number.isInteger(holdMs) || holdMs < 0 || holdMs > 60_000) return { refused: 'bad-hold' };
    // A misspelt setting makes this throw.
    const cents = amount * CURRENCIES[JSON.parse(block.settings ?? '{}').currency ?? 'euro'].cents;
    const key = `order/${signer}/${String(number).padStart(6, '0')}`;
    this.state.set(`orders/${signer}`, number);
    this.state.set(key, { cents, height: block.height, dueAt: block.time + holdMs, releases: holdMs > 0 ? 0 : 1 });
    if (holdMs > 0) this.schedule(key, block.time + holdMs);
    return { value: cents, events: [{ placed: key }] };
  }

  timer(key) {
    const order = this.state.get(key);
    this.state.set(key, { ...order, releases: order.releases + 1 });
    return { events: [{ released: key }] };
  }
}
