// The place where an application runs and keeps its state. Only a host touches the state's folder, which may belong to another user.

import { join } from 'node:path';
import type { ChainFacts } from '../../client/ledger/application.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import type { NodeConfig } from '../config.ts';
import { AppProcess, type AppProcessOptions } from './app-process.ts';
import { StateFolder } from './state-folder.ts';

/** A `draft` may replace the state. A `trial` never does, so a check cannot disturb a running node. */
export type Slot = 'state' | 'draft' | 'trial';
export type StartOptions = Omit<AppProcessOptions, 'module' | 'chain'> & {
  readonly chain: Omit<ChainFacts, 'directory'>;
};

export interface AppHost {
  /** Runs the application on a slot, and creates the slot's folder if necessary. A slot has one process at a time. */
  start(slot: Slot, options: StartOptions): Promise<AppProcess>;
  clearDraft(slot?: Exclude<Slot, 'state'>): Promise<void>;
  /** Replaces the state and its notes by those of the draft. A crash leaves the old state or the new one. */
  adoptDraft(): Promise<void>;
  /** Leaves an empty state, and returns the folder that keeps the old one. */
  setAside(): Promise<string>;
  /** Reads a small file that travels with a state, such as `synod-diverged`. The application can change it. */
  readNote(name: `synod-${string}`, slot?: Slot): Promise<Bytes | null>;
  writeNote(name: `synod-${string}`, bytes: Bytes | null, slot?: Slot): Promise<void>;
  freeBytes(): Promise<number>;
}

export const hasApp = ({ app }: Pick<NodeConfig, 'app'>): boolean => app !== undefined;

export function appHostOf({ app, dataDir }: Pick<NodeConfig, 'app' | 'dataDir'>): AppHost | null {
  return app === undefined ? null : new ChildHost(app, join(dataDir, 'app'));
}

/** Runs the application as a child of this process. */
class ChildHost extends StateFolder implements AppHost {
  readonly #module: string;

  constructor(module: string, directory: string) {
    super(directory);
    this.#module = module;
  }

  async start(slot: Slot, options: StartOptions): Promise<AppProcess> {
    const directory = await this.prepare(slot);
    return AppProcess.start({ ...options, module: this.#module, chain: { ...options.chain, directory } });
  }
}
