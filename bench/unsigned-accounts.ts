// The application that application.ts measures: examples/accounts without the check of users' signatures, and with
// money in every account. The bench then measures the cost of executing, and not that of Ed25519.
//
// It believes the sender that a transaction names, so anybody can spend anybody's money. Never use it outside the
// bench.

import Accounts from '../examples/accounts/ledger.ts';
import { BODY_AT, ENVELOPE_AT } from '../keys/user-key.ts';

export const ACCOUNTS = 1_000;
export const idOf = (index: number) => (index % ACCOUNTS).toString(16).padStart(64, '0');

export default class UnsignedAccounts extends Accounts {
  override init() {
    for (let index = 0; index < ACCOUNTS; index++) this.state.set(idOf(index), 1_000_000);
  }

  override read({ buffer, byteOffset, length }: Uint8Array) {
    const bytes = Buffer.from(buffer, byteOffset, length);
    const nonce = bytes.readUInt32BE(ENVELOPE_AT + 4);
    const expires = Number.MAX_SAFE_INTEGER;
    return { signer: bytes.toString('hex', 0, 32), nonce, expires, body: JSON.parse(bytes.toString('utf8', BODY_AT)) };
  }
}
