// The options and the state of a running observer, which observer.ts shares with the files of its steps.

import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { LogRecord } from '../../protocol/chain/log-records.ts';
import type { Observer } from '../../protocol/engine/observer.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { NodeConfig } from '../config.ts';
import type { ObserverGoal } from '../loop/role.ts';
import type { Logger } from '../ports.ts';
import type { RemoteNodes } from '../remote/remote-nodes.ts';
import type { FileWatch } from './file-watch.ts';
import type { LogHealer } from './log-healer.ts';
import type { NodeContext } from './node-context.ts';
import type { OwnKey } from './node-keys.ts';
import type { ObserverPort } from './observer-port.ts';

export interface ObserveOptions extends Partial<Pick<NodeContext, 'openHosting'>> {
  readonly config: NodeConfig;
  readonly keys: readonly OwnKey[];
  readonly until: ObserverGoal;
  readonly logger: Logger;
  /** [DMG-7] If it awaits blocks, the observer never gives up, and also stops at the awaited height. */
  readonly healer?: LogHealer;
  /** Stops the observer early. */
  readonly signal: AbortSignal;
  /** [REC-54] Called if the observer ends because the recoveries that it lacks have changed. */
  readonly onRecoveriesChanged?: () => void;
}

export interface ObserverContext extends ObserveOptions {
  readonly observer: Observer;
  readonly port: ObserverPort;
  readonly files: FileWatch;
  readonly nodes: RemoteNodes;
  readonly writeRecords: (records: readonly LogRecord[]) => Promise<unknown>;
  /** Called when more epochs are known. */
  readonly saveEpochs: () => Promise<void>;
  /** True if the goal is reached. */
  readonly hasReachedGoal: () => boolean;
  readonly genesis: Genesis;
  readonly epochs: EpochChain;
  /** Set if a round has just ended the client. The next client needs no further round, during which users would wait. */
  unusedRound: EpochRound | null;
}

/** The result of asking all nodes for their epochs. */
export interface EpochRound {
  /** True if f+1 members have answered, which a client of the members needs. */
  readonly hasEnoughMembers: boolean;
}

/**
 * [REC-34] True if a recovery has begun the latest epoch, and this log is not there yet.
 * Perhaps only one node has the base.
 */
export const isRecovering = ({ observer, epochs }: ObserverContext): boolean =>
  epochs.lastRecovered === epochs.last.epoch && observer.document.epoch < epochs.last.epoch;
