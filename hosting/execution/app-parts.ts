// The dependencies that the executor shares with its helpers, such as state sync and the fallback.
// app-service.ts supplies them, and each helper picks the ones that it uses.

import type { StateAtHeight } from '../../client/app-forms.ts';
import type { NodeConfig } from '../../daemon/config.ts';
import type { Logger, ReplicaPort } from '../../daemon/ports.ts';
import type { DamageRecord } from '../../daemon/shared/damage-record.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { AppHost } from '../process/host.ts';
import type { HeightCache } from './height-cache.ts';
import type { AppPeers } from './peers.ts';

export interface AppParts {
  readonly host: AppHost;
  readonly config: NodeConfig;
  readonly replica: ReplicaPort;
  readonly peers: AppPeers;
  readonly epochs: EpochChain;
  readonly damage: DamageRecord;
  readonly logger: Logger;
}

/** The last block that the application has executed, and its states at the recent heights. */
export interface ExecutionProgress {
  readonly height: number;
  readonly states: HeightCache<StateAtHeight>;
}
