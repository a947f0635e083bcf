// A ledger of registers: any user may write a number under a key.

import { type Effect, Ledger } from '../../../apps/ledger/index.ts';
import type { Signed } from '../../../client/index.ts';

// biome-ignore lint/style/noDefaultExport: synod loads an application from the default export
export default class Registers extends Ledger<number> {
  apply({ body: { key, value } }: Signed): Effect {
    if (typeof key !== 'string' || typeof value !== 'number') return { refused: 'malformed' };
    this.state.set(`register/${key}`, value);
    return {};
  }
}
