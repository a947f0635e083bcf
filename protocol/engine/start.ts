// The arguments of a core's constructor: its place in the network, and the state that it starts from.

import type { Bytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import type { Certificate } from '../base/certificate.ts';
import type { Epoch, Height, ReplicaId, View } from '../base/types.ts';
import type { Sha256 } from '../chain/block.ts';
import type { Genesis } from '../chain/genesis.ts';
import type { RecoveredLog } from '../chain/log-records.ts';
import { type EpochDocument, genesisOf } from '../epoch/document.ts';
import { Ledger } from './ledger.ts';
import type { Inheritance } from './recover.ts';

export interface CoreOptions {
  readonly genesis: Genesis;
  /** The epoch to run, with its members and parameters. If absent, the first epoch of `genesis`. */
  readonly document?: EpochDocument | undefined;
  readonly self: ReplicaId;
  readonly sha256: Sha256;
}

export interface Recovery {
  /** Null for a new chain, and where the state was inherited. */
  readonly log: RecoveredLog | null;
  /** Given at the start of an epoch that this process has seen begin. */
  readonly inherited?: Inheritance | null;
  /** Given where an epoch begins over connections that go on: to whom. They have nothing to be told before the next heartbeat (EPO-22). */
  readonly connected?: readonly ReplicaId[];
  /** What the guard's file says: the highest view it has a mark of, the view it led last, the highest prepared certificate. */
  readonly guard: {
    readonly view: View;
    readonly led: View | null;
    readonly lock: Certificate | null;
    /** The payload of the view-change for `view`, while the key has signed nothing else there (GRD-18). */
    readonly request?: Bytes | null;
    /** The highest view that it abstains from, and the highest height of any mark; without them there are none. */
    readonly abstained?: View | null;
    readonly height?: Height;
  };
  /** Given where the guard's memory is lost: then nothing of its file counts, and of the log only what is decided. */
  readonly quarantine?: QuarantineStart | null;
}

/** What a quarantine starts from. */
export interface QuarantineStart {
  /** 32 random bytes, made after the key's last process has ended. */
  readonly nonce: Bytes;
  /** What the key is known to have signed already (GRD-12); null and 0: nothing is known. */
  readonly abstained: { readonly view: View | null; readonly height: Height };
}

/** Returns the ledger that a core starts with, its epoch, and the chain as that epoch runs it. */
export function startOf(
  options: CoreOptions,
  inherited: Ledger | null,
): { ledger: Ledger; epoch: Epoch; genesis: Genesis } {
  const ledger = inherited ?? new Ledger(options);
  const { epoch } = ledger.document;
  assert(epoch === (options.document?.epoch ?? 0), 'a ledger of this epoch');
  return { ledger, epoch, genesis: genesisOf(options.genesis, ledger.document) };
}
