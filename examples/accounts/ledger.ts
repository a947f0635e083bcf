// Accounts and signed transfers. Copy this file to start a ledger of your own (docs/learn/ledger.md).

import { type Application, type ChainFacts, type OrderedBlock, type Result, readSigned } from 'synod';
import { State } from 'synod/state';
import { users } from './users.ts';

export { samples } from './users.ts';

/** The owner of all money at the start. Put your own public key here: the secrets in users.ts are public. */
const BANK = users.bank.id;

export interface Account {
  readonly balance: number;
  /** The number of transfers from this account. The next transfer must name it, so no transfer counts twice. */
  readonly nonce: number;
}

export default class Accounts implements Application {
  readonly state = new State<Account>();
  readonly snapshots = this.state.snapshots;

  open(chain: ChainFacts) {
    return this.state.open(chain);
  }

  execute(block: OrderedBlock) {
    return this.state.execute(block, (transaction) => {
      const signed = readSigned(transaction, this.state.chainId);
      return 'refused' in signed ? signed : this.transfer(signed.signer, signed.body);
    });
  }

  query(path: string, data: Uint8Array) {
    return this.state.query(path, data);
  }

  transfer(from: string, { to, amount, nonce }: Record<string, unknown>): Result {
    if (typeof to !== 'string' || !/^[0-9a-f]{64}$/.test(to)) return { refused: 'bad-recipient' };
    if (typeof amount !== 'number' || !Number.isSafeInteger(amount) || amount < 1) return { refused: 'bad-amount' };
    const sender = this.account(from);
    if (nonce !== sender.nonce) return { refused: 'bad-nonce' };
    if (amount > sender.balance) return { refused: 'insufficient-funds' };
    this.state.set(from, { balance: sender.balance - amount, nonce: sender.nonce + 1 });
    // Read the recipient only now, because it may be the sender.
    const recipient = this.account(to);
    this.state.set(to, { balance: recipient.balance + amount, nonce: recipient.nonce });
    return 'applied';
  }

  account(id: string): Account {
    return this.state.get(id) ?? { balance: id === BANK ? 1_000_000 : 0, nonce: 0 };
  }
}
