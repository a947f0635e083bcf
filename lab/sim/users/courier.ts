// Carries transactions that operators or an issuer have signed: epoch changes and grants. Each is
// signed once, and submitted to all running replicas until it is decided or void.
//
// Only the bundle around the transaction is renewed when it expires. The courier never asks for new signatures, because
// that would hide a bug which makes a signed change void too early (EPO-34).

import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { decodeControl, isControl } from '../../../protocol/epoch/control.ts';
import { soleChangedMember } from '../../../protocol/epoch/successor.ts';
import type { Cluster } from '../world/cluster.ts';
import { SimClient, validForIn } from './clients.ts';

const RETRANSMIT_MS = 150;

export class Courier {
  readonly #cluster: Cluster;
  readonly #key: SimulationKey;
  #sessions: number;

  constructor(cluster: Cluster, key: SimulationKey, sessionsAbove = 0) {
    this.#sessions = sessionsAbove;
    this.#cluster = cluster;
    this.#key = key;
  }

  /** Returns a bundle with these transactions, in a new session. */
  wrap(...transactions: Bytes[]): SignedBundle {
    const { genesis, chain } = this.#cluster;
    const client = new SimClient(genesis, '', ++this.#sessions, this.#key);
    return client.bundle(transactions, { validUntil: chain.size + validForIn(genesis) });
  }

  /** Calls `done` with the height of the transaction, or with null if the transaction has become void. */
  deliver(transaction: Bytes, signedIn: number, done: (height: number | null) => void): void {
    const cluster = this.#cluster;
    let bundle = this.wrap(transaction);
    const look = () => {
      const height = cluster.positionOf(toHex(bundle.digest));
      // Only a change belongs to one epoch. [GRANT-3] No change voids a grant, as long as its issuer stays.
      if (height !== undefined || (isControl(transaction) && this.#isVoid(signedIn))) return done(height ?? null);
      if (bundle.validUntil <= cluster.chain.size) bundle = this.wrap(transaction);
      cluster.submitToAll(bundle);
      cluster.after(RETRANSMIT_MS, look);
    };
    look();
  }

  /** [EPO-34] True if this epoch or a later one has ended with more than a single-operator change. */
  #isVoid(signedIn: number): boolean {
    return [...this.#cluster.checks.ends].some(([epoch, end]) => {
      const control = epoch < signedIn ? null : decodeControl(native.sha256, end.control);
      return control !== null && !('refused' in control) && soleChangedMember(control.body.changes) === null;
    });
  }
}
