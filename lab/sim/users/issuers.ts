// The issuers of a permissioned chain. They grant and revoke the right to write, one transaction after
// the other, for the clients of run.ts and for the fault `revocation`.
//
// The issuers keep their own record of who may write from which height on. At the end of a run, `check` compares the
// decided bundles with that record, and not with the replicas' tables. After each change the issuers also replay the
// client's previous grant or revocation, which must have no effect.

import { type Bytes, equalBytes, toHex } from '../../../crypto/bytes.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import { assert } from '../../../protocol/base/assert.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { encodeGrant, NO_END } from '../../../protocol/chain/grant.ts';
import { fail } from '../failure.ts';
import type { Cluster } from '../world/cluster.ts';
import { Courier } from './courier.ts';

export const ISSUER_NAMES = ['issuer-0', 'issuer-1'] as const;

interface Wanted {
  readonly client: Bytes;
  /** 0 revokes. */
  readonly share: number;
}

export class Issuers {
  readonly #cluster: Cluster;
  readonly #keyOf: (name: string) => SimulationKey;
  readonly #courier: Courier;
  readonly #waiting: Wanted[] = [];
  readonly #decided: (Wanted & { readonly height: number; readonly transaction: Bytes })[] = [];
  /** The client of each submitted bundle, by digest in hex. */
  readonly #clients = new Map<string, Bytes>();
  #serial = 0;

  constructor(cluster: Cluster, keyOf: (name: string) => SimulationKey) {
    this.#cluster = cluster;
    this.#keyOf = keyOf;
    this.#courier = new Courier(cluster, keyOf('registrar'));
  }

  /** True if every grant and revocation is decided. */
  get isDone(): boolean {
    return this.#waiting.length === 0;
  }

  set(name: string, share: number): void {
    if (this.#waiting.push({ client: this.#keyOf(name).publicKey, share }) === 1) this.#signNext();
  }

  #signNext(): void {
    const [wanted] = this.#waiting;
    if (wanted === undefined) return;
    const { genesis } = this.#cluster;
    // The issuers are offline, and know only the genesis document.
    const epoch = 0;
    const key = this.#keyOf(ISSUER_NAMES[wanted.client[0]! % ISSUER_NAMES.length]!);
    const change = { ...wanted, issuer: key.publicKey, epoch, serial: ++this.#serial, end: NO_END };
    const transaction = encodeGrant(genesis.chainId, change, (bytes) => key.sign(bytes));
    this.#courier.deliver(transaction, epoch, (height) => {
      assert(height !== null, 'a grant never becomes void');
      // [GRANT-3] Anybody may submit the client's previous grant again, and it must not run.
      const old = this.#decided.findLast(({ client }) => equalBytes(client, wanted.client));
      if (old !== undefined) this.#cluster.submitToAll(this.watch(this.#courier.wrap(old.transaction)));
      this.#decided.push({ ...wanted, height, transaction });
      this.#waiting.shift();
      this.#signNext();
    });
  }

  /** Returns the bundle, and remembers that it may be decided only while its client has a grant. */
  watch(bundle: SignedBundle): SignedBundle {
    this.#clients.set(toHex(bundle.digest), bundle.client);
    return bundle;
  }

  /** [GRANT-5] Fails if a watched bundle was decided without a grant. Call only if `isDone`. */
  check(): void {
    for (const [digest, key] of this.#clients) {
      const at = this.#cluster.positionOf(digest);
      if (at === undefined) continue;
      const last = this.#decided.findLast(({ client, height }) => height < at && equalBytes(client, key));
      if ((last?.share ?? 0) === 0)
        fail('only-granted-write', `block ${at} holds a bundle of a client without a grant`);
    }
  }
}
