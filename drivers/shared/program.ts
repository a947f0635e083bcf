// Both drivers start a program, talk to it through a socket, and keep the chain's time moving.

import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { connect, type NetConnectOpts, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { AppContext, AppNode } from '../../client/index.ts';

const LOOK_MS = 50;
/** If the program has ended, its own exit is the better report. */
const EXIT_MS = 1_000;

/** Gives `use` a short path for a socket, and then removes it. Connections stay open, and nobody else can make one. */
export async function withSocketPath<Result>(use: (path: string) => Promise<Result>): Promise<Result> {
  const folder = await mkdtemp(join(tmpdir(), 'synod-'));
  return use(join(folder, 'socket')).finally(() => rm(folder, { recursive: true, force: true }));
}

/** Waits until the program listens. If the connection ends, the driver is restarted with its program. */
export async function connectTo(address: NetConnectOpts, chain: AppContext, waiting?: () => void): Promise<Socket> {
  for (; ; await pause(LOOK_MS)) {
    const socket = connect(address).on('error', () => undefined);
    if (await once(socket, 'connect').catch(() => waiting?.()))
      return socket
        .setNoDelay()
        .on('close', () => setTimeout(chain.fail, EXIT_MS, 'the program has closed its socket'));
  }
}

/** Add this to the time of an empty block. Members then tick at different moments, and the first tick serves all. */
export const IDLE_LAG_MS = 700 * Math.random();

/**
 * [DRV-13] Ticks whenever the time `dueAt`, in ms, has passed. The primary's clock may be behind, so one tick may not be enough.
 * The next tick waits until `height` shows that the last one is executed. Otherwise a driver that lags would make more work for all.
 */
export async function keepTime(node: AppNode, now: () => { height: number; dueAt: number }): Promise<never> {
  for (let ticked = 0; ; ) {
    const { height, dueAt } = now();
    const ms = height < ticked ? LOOK_MS : dueAt - Date.now();
    if (ms < 0) ticked = await node.tick().catch(() => pause(1_000, 0));
    await pause(ms < 0 ? 2 * LOOK_MS : Math.min(ms + 2, LOOK_MS));
  }
}
