// The options of a simulated cluster.

import type { Protocol } from '../../protocol/base/modes.ts';
import type { GenesisDocument } from '../../protocol/chain/genesis.ts';
import type { SimReplica } from './replica.ts';
import type { Surroundings } from './surroundings.ts';

export interface ClusterOptions extends Pick<Surroundings, 'diskOf'> {
  /** 4 to 128; 3 to 128 in crash-fault mode. Default: 4. */
  readonly n?: number;
  /** Additional nodes that start as observers. Default: none. */
  readonly spare?: number;
  readonly seed?: number;
  /** Of the first epoch. Default: pbft. */
  readonly protocol?: Protocol;
  readonly parameters?: GenesisDocument['parameters'];
  /** Default: the newest. */
  readonly rules?: number;
  /** Public keys in hex. Default: an open chain. */
  readonly issuers?: string[] | undefined;
  /** Uses Ed25519, and encodes and decodes every message. Default: stand-in signatures, and messages are passed as objects. */
  readonly realSignatures?: boolean;
  /** Whether each member has an operator, who may end the epoch. Default: no. */
  readonly operators?: boolean;
  /** Whether to record `delivered`, `executedAt`, `events`, `refusals` and `evidence`, which grow with time. Default: yes. */
  readonly history?: boolean;
  /** The class of the replicas. A planted bug is a subclass. */
  readonly Replica?: typeof SimReplica;
}
