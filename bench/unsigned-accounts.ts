// examples/accounts without the check of users' signatures, and with money in every account.

import type { OrderedBlock } from '../client/ledger/application.ts';
import Accounts, { type Account } from '../examples/accounts/ledger.ts';

export default class UnsignedAccounts extends Accounts {
  override execute(block: OrderedBlock) {
    return this.state.execute(block, ({ buffer, byteOffset, length }) => {
      const bytes = Buffer.from(buffer, byteOffset, length);
      return this.transfer(bytes.toString('hex', 0, 32), JSON.parse(bytes.toString('utf8', 96)));
    });
  }

  override account(id: string): Account {
    return this.state.get(id) ?? { balance: 1_000_000, nonce: 0 };
  }
}
