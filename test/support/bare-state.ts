// A `State` and its store without a `Ledger`.
// It writes no ids and no outcomes, so a test knows every entry of the map.

import { State } from '../../apps/ledger/state.ts';
import { type StateContext, Store } from '../../apps/ledger/store.ts';
import type { Executed, OrderedBlock, Result } from '../../hosting/contract/application.ts';

export class BareState<Value = unknown> extends State<Value> {
  readonly store: Store;

  constructor(store = new Store()) {
    super(store);
    this.store = store;
  }

  get snapshots() {
    return this.store.snapshots;
  }

  open(chain: StateContext) {
    return this.store.open(chain, () => {});
  }

  /** Calls `apply` once for each transaction, and undoes the writes of each refusal. */
  execute(block: OrderedBlock, apply: () => Result): Executed {
    const { store } = this;
    const step = () => {
      const result = apply();
      if (result !== 'applied') store.undoWritesAfter(0);
      return result;
    };
    return store.executeBlock(block, () => block.transactions.map((_, position) => store.runStep(position, step)));
  }
}
