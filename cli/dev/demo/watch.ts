// Watches the replicas of `synod demo` from outside, as an operator would: polls their HTTP APIs, and collects the
// events in their logs.
//
// The demo draws its panel from these statuses, and uses them to find the primary and to time the failover. The
// statuses are not verified, which is fine because the demo has started these replicas itself. If a poll fails, the
// replica's old status is dropped.

import { setTimeout as sleep } from 'node:timers/promises';
import type { LogEntry } from '../../shared/cluster.ts';
import type { KnownReplica, Network } from '../../shared/network.ts';
import { fetchStatus, type NodeStatus } from '../../shared/replica-http.ts';

const pollMs = 50;
const answerMsMax = 1_000;

/** An event from a replica's log, with the time at which it was read. */
export interface LoggedEvent {
  readonly replica: string;
  readonly type: string;
  readonly view: number | null;
  readonly at: number;
  readonly entry: LogEntry;
}

export class ReplicaMonitor {
  readonly events: LoggedEvent[] = [];
  readonly #replicas: readonly KnownReplica[];
  readonly #endpoints: Network['endpoints'];
  readonly #onEvent: (event: LoggedEvent) => void;
  /** Null if the replica does not answer. */
  readonly #statuses = new Map<string, NodeStatus | null>();
  #stopped = false;
  /** Each replica has its own polling loop, so that one that hangs does not hide the others. */
  #loops: Promise<unknown> = Promise.resolve();

  constructor({ replicas, endpoints }: Network, onEvent: (event: LoggedEvent) => void) {
    this.#replicas = replicas;
    this.#endpoints = endpoints;
    this.#onEvent = onEvent;
  }

  start(): void {
    this.#loops = Promise.all(this.#replicas.map((replica) => this.#pollStatus(replica)));
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#loops;
  }

  /** The log has the core's events with their type (daemon/replica/replica.ts). */
  onLogLine(replica: string, entry: LogEntry): void {
    const { type, view } = entry;
    if (typeof type !== 'string') return;
    const event = { replica, type, view: typeof view === 'number' ? view : null, at: performance.now(), entry };
    this.events.push(event);
    this.#onEvent(event);
  }

  statusOf(name: string): NodeStatus | null {
    return this.#statuses.get(name) ?? null;
  }

  /** The highest height that any replica, or any but one, is known to have decided. */
  highestHeight(except?: string): number {
    return Math.max(
      0,
      ...this.#replicas.filter(({ name }) => name !== except).map(({ name }) => this.statusOf(name)?.height ?? 0),
    );
  }

  /** The highest view that a replica is active in, and its primary; null while none is. */
  currentPrimary(): { readonly view: number; readonly primary: string } | null {
    const active = this.#replicas
      .flatMap(({ name }) => this.statusOf(name) ?? [])
      .filter(({ phase }) => phase !== 'view-change');
    const [first] = active.sort((a, b) => b.view - a.view);
    return first === undefined ? null : { view: first.view, primary: first.primary.name };
  }

  async #pollStatus({ name }: KnownReplica): Promise<void> {
    const api = this.#endpoints.find((each) => each.name === name)?.api ?? null;
    while (!this.#stopped) {
      this.#statuses.set(name, api && (await fetchStatus(api, answerMsMax)));
      await sleep(pollMs);
    }
  }
}
