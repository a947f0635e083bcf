// The context that a role opens first, and that all its parts share: the config, the genesis document, the logger, the
// metrics and the record of damage. member.ts and observer.ts each open one.
//
// The context also lists everything that the role has opened since, so that one call closes it all.

import { mkdir } from 'node:fs/promises';
import { native } from '../../crypto/native.ts';
import { type LoadedGenesis, loadGenesis, type NodeConfig } from '../config.ts';
import type { UnavailableBlocks } from '../gateway/finality.ts';
import type { Logger } from '../ports.ts';
import type { DamageRecord } from '../shared/damage-record.ts';
import { Metrics } from '../telemetry/metrics.ts';
import type { OpenHosting } from './hosting.ts';
import { LogHealer } from './log-healer.ts';

/** The things that a node has opened. They are closed in reverse order, after a stop and after a failed start. */
class Resources {
  readonly #closers: (() => unknown)[] = [];

  /** Returns the resource, and closes it later. */
  closeOnExit<T extends { close(): unknown }>(resource: T): T {
    this.onExit(() => resource.close());
    return resource;
  }

  onExit(close: () => unknown): void {
    this.#closers.push(close);
  }

  /** Closes each resource once, even if another one fails. Then throws the first error. */
  async close(): Promise<void> {
    const errors: unknown[] = [];
    for (const close of this.#closers.splice(0).reverse()) {
      try {
        await close();
      } catch (error) {
        errors.push(error);
      }
    }
    if (errors.length > 0) throw errors[0];
  }
}

/** The things that a node has before it opens its log. */
export interface NodeContext extends LoadedGenesis {
  readonly config: NodeConfig;
  readonly logger: Logger;
  readonly metrics: Metrics;
  readonly resources: Resources;
  readonly damage: DamageRecord;
  readonly healer: LogHealer;
  readonly unavailableBlocks: UnavailableBlocks;
  /** Undefined if the node has no application. */
  readonly openHosting: OpenHosting | undefined;
}

/** Reads the genesis document and creates the data directory. The caller must close `resources`. */
export async function openNodeContext(
  config: NodeConfig,
  logger: Logger,
  healer = new LogHealer(config, logger),
  openHosting?: OpenHosting,
): Promise<NodeContext> {
  const loaded = loadGenesis(native, config.genesis);
  if ('refused' in loaded) throw new Error(`${loaded.file}: ${loaded.field}: ${loaded.problem}`);
  await mkdir(config.dataDir, { recursive: true, mode: 0o700 });

  const resources = new Resources();
  const { damage } = healer;
  const metrics = resources.closeOnExit(new Metrics());
  return {
    ...loaded,
    config,
    logger,
    resources,
    damage,
    healer,
    metrics,
    openHosting,
    unavailableBlocks: { gaps: [] },
  };
}
