// Connects a driver to the program that it has started: geth, or an ABCI program.
// The program's socket gives full control of the ledger. So a Unix socket lies in a private temporary folder, which is
// removed when the driver ends.
// A lost connection is never repaired: the driver and its program restart together.

import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, type NetConnectOpts, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { AppContext } from '../../ledger/index.ts';

const POLL_MS = 50;
/** If the program has ended, its own exit is the better report. */
const EXIT_MS = 1_000;

/** Returns a short path for a socket, which only this user can reach. */
export function createPrivateSocketPath(): string {
  const folder = mkdtempSync(join(tmpdir(), 'synod-'));
  process.once('exit', () => rmSync(folder, { recursive: true, force: true }));
  return join(folder, 'socket');
}

/** Waits until the program listens. If the connection ends, the driver is restarted with its program. */
export async function connectTo(address: NetConnectOpts, chain: AppContext, onRetry?: () => void): Promise<Socket> {
  for (; ; await pause(POLL_MS)) {
    const socket = connect(address).on('error', () => undefined);
    if (await once(socket, 'connect').catch(() => onRetry?.()))
      return socket
        .setNoDelay()
        .on('close', () => setTimeout(chain.fail, EXIT_MS, 'the program has closed its socket'));
  }
}
