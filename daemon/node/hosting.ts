// The port between the daemon, which orders bytes, and hosting/, which runs an application beside it.
// The daemon imports nothing from hosting/. `synod start` loads that folder if the config names an application, and
// gives `OpenHosting` to the node. Each role calls it once, in services.ts.
//
// The gateway and the HTTP API each declare the part of the port that they use: gateway/app-gate.ts, http/app-api.ts.

import type { SecretKey } from '../../keys/keypair.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { NodeConfig } from '../config.ts';
import type { ChainTime } from '../gateway/chain-time.ts';
import type { Gateway, GatewayOptions } from '../gateway/gateway.ts';
import type { AppApi } from '../http/app-api.ts';
import type { Logger, Meter, ReplicaPort } from '../ports.ts';
import type { RemoteNodes } from '../remote/remote-nodes.ts';
import type { DamageRecord } from '../shared/damage-record.ts';
import type { AppHealth } from '../telemetry/reporter.ts';
import type { ServiceMeter } from '../telemetry/service-meter.ts';

export interface Hosting extends AppApi {
  /** The facts about the application for this node's signed report. daemon/inspect/ judges them. */
  readonly health: AppHealth;
  /** Makes one pass over the application's files, in small steps. Returns false if it cannot check its state. */
  scrub(): AsyncGenerator<void, boolean>;
  /** Refuses further transactions of the application's own. */
  drain(): void;
  close(): Promise<void>;
}

/** The parts of a node that hosting may use. It gets the decided blocks by subscribing to the replica. */
export interface HostingParts extends Pick<GatewayOptions, 'publicKey' | 'signStatement'> {
  readonly config: NodeConfig;
  readonly replica: ReplicaPort;
  readonly epochs: EpochChain;
  readonly nodes: RemoteNodes;
  readonly time: ChainTime;
  readonly damage: DamageRecord;
  readonly meter: Meter;
  readonly logger: Logger;
  /** Resolves when the node's services are open. */
  readonly gateway: Promise<Gateway>;
  /** Returns the key that signs the application's own bundles. */
  nodeKey(): SecretKey;
  serviceMeter(): ServiceMeter;
  /** Returns the code with which /readyz fails, or null. */
  whyNotReady(): string | null;
  isDiskShort(): Promise<boolean>;
}

export type OpenHosting = (parts: HostingParts) => Hosting;
