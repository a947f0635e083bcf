// examples/accounts without the check of users' signatures, and with money in every account.

import Accounts from '../examples/accounts/ledger.ts';

export const ACCOUNTS = 1_000;
export const idOf = (index: number) => (index % ACCOUNTS).toString(16).padStart(64, '0');

export default class UnsignedAccounts extends Accounts {
  override init() {
    for (let index = 0; index < ACCOUNTS; index++) this.state.set(idOf(index), 1_000_000);
  }

  override read({ buffer, byteOffset, length }: Uint8Array) {
    const bytes = Buffer.from(buffer, byteOffset, length);
    return { signer: bytes.toString('hex', 0, 32), body: JSON.parse(bytes.toString('utf8', 96)) };
  }
}
