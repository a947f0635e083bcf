// A ledger of balances that a test can damage.

import { Ledger } from '../../../apps/ledger/index.ts';
import type { Signed } from '../../../client/index.ts';

export const balanceOf = (account: number): number => 7_700_000_000 + account;

// biome-ignore lint/style/noDefaultExport: synod loads an application from the default export
export default class Balances extends Ledger<number> {
  apply({ body: { fill = 0, account, memo } }: Signed) {
    for (let each = 0; each < Number(fill); each++) this.state.set(`account/${each}`, balanceOf(each));
    return { value: memo ?? this.state.get(`account/${account}`) };
  }
}
