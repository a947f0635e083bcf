// The drill's application. A payment counts only if it has the payer's next nonce,
// so one lost payment voids all later ones.

import { Ledger } from 'synod/ledger';

// biome-ignore lint/style/noDefaultExport: synod loads an application's default export
export default class Till extends Ledger {
  // The drill adds versions here. An account names the version of the code that last changed it.
  versions = [1];

  apply({ signer, body: { amount } }, block) {
    if (!Number.isSafeInteger(amount)) return { refused: 'bad-payment' };
    const { payments, balance } = this.state.get(signer) ?? { payments: 0, balance: 0 };
    const version = Math.min(block.version, this.versions.length);
    this.state.set(signer, { payments: payments + 1, balance: balance + amount, version });
  }
}
