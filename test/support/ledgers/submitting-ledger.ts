// The ledger of accounts, with queries that make it submit by itself: `submit/COUNT` and `tick`. The query `heard` then
// gives the heights that the node has reported, or the code of its refusal. `admit` refuses the transaction "bad".

import Accounts from '../../../apps/examples/accounts/ledger.ts';
import type { AppNode } from '../../../hosting/contract/application.ts';

// biome-ignore lint/style/noDefaultExport: synod loads an application from the default export
export default class Submitting extends Accounts {
  #node: AppNode | undefined;
  #heard: number[] | string | null = null;

  override open(chain: Parameters<Accounts['open']>[0] & { readonly node?: AppNode | undefined }) {
    this.#node = chain.node;
    return super.open(chain);
  }

  admit(transaction: Uint8Array) {
    return Buffer.from(transaction).toString() === 'bad' ? { refused: 'bad' } : ('valid' as const);
  }

  override query(path: string, data: Uint8Array) {
    const [what = '', count] = path.split('/');
    if (!['submit', 'tick', 'heard'].includes(what)) return super.query(path, data);
    if (what !== 'heard') void this.#submit(what === 'tick' ? null : Number(count));
    return { value: Buffer.from(JSON.stringify(this.#heard)) };
  }

  async #submit(count: number | null): Promise<void> {
    this.#heard = null;
    const submit = (_: unknown, index: number) => this.#node!.submit(Buffer.from(`own ${index}`));
    const all = count === null ? [this.#node!.tick()] : Array.from({ length: count }, submit);
    this.#heard = await Promise.all(all).catch((error) => String(error.code));
  }
}
