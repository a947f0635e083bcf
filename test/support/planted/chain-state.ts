// Bugs that take one check of BLK-12 out of every chain state. No honest client and no check on arrival notices them,
// so only sabotage reaches them (lab/sim/faults/sabotage.ts).

import type { Bytes } from '../../../crypto/bytes.ts';
import type { Sabotage } from '../../../lab/sim/faults/untrusted-parts.ts';
import { SimReplica, type Surroundings } from '../../../lab/sim/world/replica.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Parameters } from '../../../protocol/chain/genesis.ts';
import { isGrant } from '../../../protocol/chain/grant.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { isControl } from '../../../protocol/epoch/control.ts';

export interface MissingCheck {
  readonly name: string;
  readonly Replica?: typeof SimReplica;
  /** Changes all chain states of the process. Returns a function that undoes this. */
  readonly plant?: () => () => void;
  /** The parts whose sabotage must find the bug. */
  readonly reachedBy: readonly Sabotage['part'][];
  /** True if only a permissioned chain can show the bug. */
  readonly needsIssuers?: boolean;
  /** What the offline client says about the log. */
  readonly flaw: RegExp;
}

/** Returns replicas whose cores take every signature on such bytes for valid. Their frames are verified as usual. */
function trusting(isTrusted: (signed: Bytes) => boolean): typeof SimReplica {
  return class extends SimReplica {
    constructor(id: ReplicaId, world: Surroundings) {
      const verify: typeof world.crypto.verify = (key, signed, signature) =>
        isTrusted(signed) || world.crypto.verify(key, signed, signature);
      super(id, { ...world, crypto: { ...world.crypto, verify } });
    }
  };
}

/** Makes each chain state read this limit as infinite while it judges bundles. The epoch's document stays true. */
function ignoreLimit(limit: keyof Parameters): () => void {
  const { prototype } = ChainState;
  const { build, extend, draft } = prototype;
  const withoutLimit = <Result>(state: ChainState, bundles: readonly SignedBundle[], judge: () => Result): Result => {
    const { document } = state;
    // The next epoch would inherit the wrong limit.
    if (bundles.some(({ transactions }) => transactions.some(isControl))) return judge();

    Object.assign(state, { document: { ...document, parameters: { ...document.parameters, [limit]: Infinity } } });
    const result = judge();
    Object.assign(state, { document });
    return result;
  };

  prototype.build = function (chain, given) {
    return withoutLimit(this, given.bundles, () => build.call(this, chain, given));
  };
  prototype.extend = function (chain, block) {
    return withoutLimit(this, block.bundles, () => extend.call(this, chain, block));
  };
  prototype.draft = function (...given) {
    const tryNext = draft.apply(this, given);
    return (bundle) => withoutLimit(this, [bundle], () => tryNext(bundle));
  };
  return () => Object.assign(prototype, { build, extend, draft });
}

export const MISSING_CHECKS: readonly MissingCheck[] = [
  {
    name: "the operators' signatures on a change",
    // The bytes that an operator signs begin with the same tag as the transaction.
    Replica: trusting(isControl),
    reachedBy: ['lanes', 'proposing'],
    flaw: /epoch-control/,
  },
  {
    name: "the issuer's signature on a grant",
    Replica: trusting(isGrant),
    // Sabotaged proposals carry their bundles, so backups verify the grants in them on arrival (WIRE-20).
    reachedBy: ['lanes'],
    needsIssuers: true,
    flaw: /issuer's signature/,
  },
  {
    name: 'the limits of a bundle',
    plant: () => ignoreLimit('bundleTransactionsMax'),
    reachedBy: ['lanes', 'proposing'],
    flaw: /field-out-of-range/,
  },
];
