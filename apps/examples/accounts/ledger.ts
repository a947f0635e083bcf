// Accounts and signed transfers. Copy this file to start a ledger of your own (docs/applications/first-application.md).
// The base class has checked the signature, the id and the times before `apply` runs.
// The body is still untrusted JSON, so `apply` checks the type of each field.
// A transfer takes from one balance what it adds to another, so the sum stays.

import type { Signed } from 'synod';
import { type Effect, Ledger } from 'synod/ledger';
import { users } from './users.ts';

export { samples } from './users.ts';

type Transfer = { to: string; amount: number };

/** The key of a balance is its owner's public key. */
export default class Accounts extends Ledger<number, Transfer> {
  /** Put your own public key here: the secrets in users.ts are public. */
  override init() {
    this.state.set(users.bank.id, 1_000_000);
  }

  apply({ signer: from, body: { to, amount } }: Signed): Effect<never, Transfer> {
    if (typeof to !== 'string' || !/^[0-9a-f]{64}$/.test(to)) return { refused: 'bad-recipient' };
    if (typeof amount !== 'number' || !Number.isSafeInteger(amount) || amount < 1) return { refused: 'bad-amount' };
    const balance = this.state.get(from) ?? 0;
    if (amount > balance) return { refused: 'insufficient-funds' };
    this.state.set(from, balance - amount);
    // Read the recipient only now, because it may be the sender.
    this.state.set(to, (this.state.get(to) ?? 0) + amount);
    return { events: [{ to, amount }] };
  }
}
