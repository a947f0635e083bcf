// The parts of the gateway that all client connections share. gateway.ts builds them.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Epoch } from '../../protocol/base/types.ts';
import type { QueryCheckpoint, QueryDetail, QueryState } from '../../protocol/wire/client-messages.ts';
import type { WireContext } from '../../protocol/wire/codec.ts';
import type { Reader } from '../access/access.ts';
import type { TimeAccount, TimeBudget } from '../access/budget.ts';
import type { Notices } from '../access/notices.ts';
import type { Meter, ReplicaPort } from '../ports.ts';
import type { ServiceMeter } from '../telemetry/service-meter.ts';
import type { AddressQuota } from './address-quota.ts';
import type { AppGate } from './app-gate.ts';
import type { ChainTime } from './chain-time.ts';
import type { OnFailure } from './failures.ts';
import type { RefusalFinality } from './finality.ts';
import type { FollowSource } from './follow-source.ts';
import type { FrameSigner } from './frame-signer.ts';
import type { GatewayLimits } from './limits.ts';
import type { ReceiptTracker } from './receipt-tracker.ts';
import type { RoundRobin } from './round-robin.ts';
import type { UplinkQueue } from './uplink-queue.ts';

/** The parts that all connections share. */
export interface GatewayParts {
  readonly replica: ReplicaPort;
  readonly limits: GatewayLimits;
  readonly app: AppGate | undefined;
  readonly time?: ChainTime | undefined;
  readonly meter: Meter;
  readonly onError: OnFailure;
  readonly service: ServiceMeter | undefined;
  readonly ownKeys: ReadonlySet<string> | undefined;
  readonly wire: WireContext;
  readonly tracker: ReceiptTracker;
  readonly signer: FrameSigner;
  readonly followSource: FollowSource;
  readonly budget: TimeBudget;
  readonly mempoolQuota: AddressQuota;
  readonly roundRobin: RoundRobin;
  readonly uplink: UplinkQueue;
  readonly now: () => number;
  readonly lacksRecovery?: (() => boolean) | undefined;
  mayRead(reader: Reader): boolean;
  /** Resolves when `mayRead` can judge this client. Undefined if it can now. */
  readonly findReaderWait?: ((reader: Reader) => Promise<void> | undefined) | undefined;
  readonly notices?: Notices | undefined;
  readonly finality: RefusalFinality | undefined;
  /** Returns the members of the latest known epoch. */
  latestMembers(): readonly { readonly publicKey: Bytes }[];
  /** True if this node is an auxiliary in the epoch that goes on from this height. */
  isAuxiliaryAt(height: number): boolean;
  isDraining(): boolean;
  /** Returns one connection's share of the limit on waiting bundles. */
  bundleLimitPerConnection(): number;
  /** A signed answer from the log's newest stable checkpoint. */
  answerStateQuery(question: QueryCheckpoint | QueryState, asker: string): Promise<Bytes>;
  /** Returns a signed answer with the epoch proofs from this epoch on. */
  epochsFrame(from: Epoch): Bytes;
  readonly encodedReport: () => Bytes;
  /** Returns a signed answer, and charges the time account for the search. */
  answerDetailQuery(question: QueryDetail, account: TimeAccount): Promise<Bytes>;
  /** The signed head of this replica. */
  headFrame(): Bytes;
  /** A stream began or ended. */
  adjustStreamCount(change: 1 | -1): void;
}
