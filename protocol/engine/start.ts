// The arguments of a core's constructor. `CoreOptions` says which member of which epoch the core is, and `CoreRecovery`
// holds what has survived from before.
//
// A core reads no files, so the caller passes the contents of two: the log, and the file of the vote guard. The two are
// written in parallel, so after a crash either may be ahead. Each protocol reconciles them in its constructor.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { assert } from '../base/assert.ts';
import type { Certificate } from '../base/certificate.ts';
import type { Height, ReplicaId, View } from '../base/types.ts';
import type { Genesis } from '../chain/genesis.ts';
import type { RecoveredLog } from '../chain/log-records.ts';
import type { EpochDocument } from '../epoch/document.ts';
import { ChainState } from './chain-state.ts';
import type { Inheritance } from './recover.ts';

export interface CoreOptions {
  readonly genesis: Genesis;
  /** The epoch to run, with its members and parameters. If absent, the first epoch of `genesis`. */
  readonly document?: EpochDocument | undefined;
  readonly self: ReplicaId;
  /** The chain state verifies the signatures of operators and issuers itself (BLK-12). */
  readonly crypto: Crypto;
}

export interface CoreRecovery {
  /** Null for a new chain, or if the state was inherited. */
  readonly log: RecoveredLog | null;
  /** Set if this process also ran the end of the previous epoch. */
  readonly inherited?: Inheritance | null;
  /**
   * The peers whose connections stay open across the epoch change.
   * They need no message before the next heartbeat (EPO-22).
   */
  readonly connected?: readonly ReplicaId[];
  /**
   * From the vote guard's file:
   * the highest marked view, the last view that this replica led, and the highest prepared certificate.
   */
  readonly guard: {
    readonly view: View;
    readonly led: View | null;
    readonly lock: Certificate | null;
    /** The payload of the view-change for `view`, while the key has signed nothing else there (GRD-18). */
    readonly request?: Bytes | null;
    /** The highest view that the guard abstains from, and the highest height of any mark. Absent if there are none. */
    readonly abstained?: View | null;
    readonly height?: Height;
  };
  /**
   * Set if the guard's memory is lost.
   * The core then ignores the guard's file, and uses only the decided part of the log.
   */
  readonly quarantine?: QuarantineStart | null;
}

export interface QuarantineStart {
  /** 32 random bytes, generated after the last process that used the key has ended. */
  readonly nonce: Bytes;
  /** The highest view and height that the key is known to have signed (GRD-12). Null and 0 if unknown. */
  readonly abstained: { readonly view: View | null; readonly height: Height };
}

/** Returns the chain state that a core starts with. */
export function initialChainState(options: CoreOptions, inherited: ChainState | null): ChainState {
  const chainState = inherited ?? new ChainState(options);
  assert(chainState.document.epoch === (options.document?.epoch ?? 0), 'a chain state of this epoch');
  return chainState;
}
