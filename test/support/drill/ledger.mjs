// The drill's application. A payment counts only if it has the payer's next number, so one lost payment voids all later ones.

import { readSigned } from 'synod';
import { State } from 'synod/state';

// biome-ignore lint/style/noDefaultExport: synod loads an application's default export
export default class Till {
  // The drill adds versions here. An account names the version of the code that last changed it.
  versions = [1];
  state = new State();
  snapshots = this.state.snapshots;

  open(chain) {
    return this.state.open(chain);
  }

  execute(block) {
    const { state } = this;
    return state.execute(block, (transaction) => {
      const signed = readSigned(transaction, state.chainId);
      if ('refused' in signed) return signed;
      const { payments, balance } = state.get(signed.signer) ?? { payments: 0, balance: 0 };
      const { number, amount } = signed.body;
      if (number !== payments + 1 || !Number.isSafeInteger(amount)) return { refused: 'bad-payment' };
      const version = Math.min(block.version, this.versions.length);
      state.set(signed.signer, { payments: number, balance: balance + amount, version });
      return 'applied';
    });
  }

  query(path, data) {
    return this.state.query(path, data);
  }
}
