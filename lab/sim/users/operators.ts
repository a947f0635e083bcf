// The operators of a simulated chain: they hold the operator keys, and build the signed bundle of an epoch change. The
// caller submits the bundle. faults/changes.ts, the playground and tests use them.
//
// A change is signed for the latest epoch that any replica has begun, and gets a session of its own. Nothing here
// checks that a change is allowed or has enough signers, so a test can build one that the replicas must refuse.

import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import { asHash, asHeight } from '../../../protocol/base/types.ts';
import { thisBuild } from '../../../protocol/base/versions.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { rulesPayload } from '../../../protocol/epoch/rules.ts';
import {
  type Change,
  controlSigningBytes,
  type EpochDocument,
  encodeControl,
  encodeControlBody,
  joinSigningBytes,
} from '../../../protocol/verify/verify.ts';
import { frameSigningBytes } from '../../../protocol/wire/frame.ts';
import type { Cluster } from '../world/cluster.ts';
import { keyPair, standInKey } from '../world/signatures.ts';
import { SimClient, validForIn } from './clients.ts';

export class Operators {
  readonly #cluster: Cluster;
  readonly #keyOf: (name: string) => SimulationKey;
  /** The secret keys, initial and later ones, by public key. */
  readonly #operatorKeys: Map<string, SimulationKey>;
  #made = 0;

  constructor(cluster: Cluster, realSignatures = false) {
    this.#cluster = cluster;
    this.#keyOf = realSignatures ? keyPair : standInKey;
    this.#operatorKeys = new Map(cluster.operators.map((key) => [toHex(key.publicKey), key]));
  }

  /** The latest epoch that any replica has begun. */
  get epoch(): EpochDocument {
    return this.#cluster.latestEpoch;
  }

  /** The node numbers of the latest epoch's members. */
  get members(): number[] {
    return this.epoch.members.map(({ name }) => Number(name.replace('node-', '')));
  }

  /** Returns a bundle that ends this epoch. @param by the nodes whose operators sign; default: all members */
  bundle(
    changes: readonly Change[],
    joining: readonly SimulationKey[] = [],
    by: readonly number[] = this.members,
  ): SignedBundle {
    const control = this.sign(this.epoch, changes, joining, by);
    this.#made += 1;
    const key = this.#keyOf('changer');
    return new SimClient(this.#cluster.genesis, 'changer', this.#made, key).bundle([control], {
      validUntil: this.#cluster.chain.size + validForIn(this.#cluster.genesis),
    });
  }

  /** Returns the signed control transaction that ends this epoch. @param by the nodes whose operators sign */
  sign(
    epoch: EpochDocument,
    changes: readonly Change[],
    joining: readonly SimulationKey[],
    by: readonly number[],
  ): Bytes {
    const payload = encodeControlBody({
      chainId: epoch.chainId,
      epoch: epoch.epoch,
      epochHash: epoch.hash,
      validUntil: asHeight(1_000_000),
      changes,
    });
    const digest = asHash(native.sha256(payload));
    return encodeControl({
      payload,
      signatures: epoch.members.flatMap(({ name, operatorKey }) => {
        if (operatorKey === undefined || !by.includes(Number(name.replace('node-', '')))) return [];
        // Every operator key of an epoch was made here, or with the cluster.
        const key = this.#operatorKeys.get(toHex(operatorKey))!;
        return [{ operatorKey, signature: key.sign(controlSigningBytes(epoch.chainId, digest)) }];
      }),
      joins: joining.map((key) => {
        const height = asHeight(this.#cluster.chain.size);
        return {
          publicKey: key.publicKey,
          height,
          signature: key.sign(joinSigningBytes(epoch.chainId, digest, height)),
        };
      }),
    });
  }

  /** Returns an unused key for this member. */
  newKey(name: string): SimulationKey {
    this.#made += 1;
    const key = this.#keyOf(`${name}-${this.#made}`);
    this.#cluster.epochs.bringKey(key);
    return key;
  }

  /** Returns the public key. The secret key signs as soon as an epoch names it. */
  newOperatorKey(name: string): Bytes {
    this.#made += 1;
    const key = this.#keyOf(`${name}-operator-${this.#made}`);
    this.#operatorKeys.set(toHex(key.publicKey), key);
    return key.publicKey;
  }

  add(node: number, by?: readonly number[]): SignedBundle {
    const key = this.#cluster.keys[node]!;
    const operatorKey = this.#cluster.operators[node]!.publicKey;
    const name = `node-${node}`;
    // Uses the node's first key. A former member would need an unused key, because its old one has already voted.
    return this.bundle(
      [{ change: 'add-member', name, publicKey: key.publicKey, operatorKey, address: null }],
      [key],
      by,
    );
  }

  /** Returns a bundle that sets the latest rules, with each member's statement that it knows them. */
  raiseRules(by?: readonly number[]): SignedBundle {
    const { chainId, epoch, members } = this.epoch;
    const { rules } = thisBuild;
    const bytes = frameSigningBytes(chainId, 'hello', rulesPayload(epoch, rules));
    const statements = members.map(({ publicKey }, id) => {
      const key = this.#cluster.epochs.keyOf(publicKey) ?? this.#cluster.keys[this.members[id]!]!; // a member's node
      return { publicKey, known: rules, signature: key.sign(bytes) };
    });
    return this.bundle([{ change: 'set-rules', rules, statements, behind: [] }], [], by);
  }

  remove(node: number): SignedBundle {
    return this.bundle([{ change: 'remove-member', name: `node-${node}` }]);
  }

  rekey(member: number, by?: readonly number[]): SignedBundle {
    const name = `node-${member}`;
    const key = this.newKey(name);
    return this.bundle([{ change: 'replace-replica-key', name, publicKey: key.publicKey }], [key], by);
  }
}
