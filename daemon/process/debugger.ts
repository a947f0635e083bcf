// Decides whether this process may have Node's debugger (KEY-6). Every user of the host can attach to a debugger, and
// can then read the keys in the process's memory.
//
// So a debugger is forbidden, unless both of these hold:
//   1. Node's own command line has `--inspect`. NODE_OPTIONS does not count, because a process inherits that variable.
//   2. The program has called `allowRequestedDebugger`, and has not called `forbidDebugger` since.
//
//   process                                 a requested debugger stays open
//   a production node, `synod app serve`    never
//   a replica of `synod dev`                until the end; the replica also requests one for its application
//   any other command                       until the command touches a key file or a passphrase
//
// signals.ts keeps SIGUSR1 from opening a debugger. The program loads both files first, so they import nothing else
// of ours.

import inspector from 'node:inspector';

export const DEBUGGER_HOST = '127.0.0.1';
/** No host has this address (RFC 5737), so a debugger cannot listen on it. */
const NOWHERE = '192.0.2.1';

/**
 * [KEY-6] The option for a Node that synod starts without a debugger.
 * It also covers the time before the first line of code, and overrides NODE_OPTIONS.
 */
export const NO_DEBUGGER = `--inspect-port=${NOWHERE}:0`;

let isAllowed = false;

/** Returns Node's option that opens a debugger on this port of the loopback interface, or `NO_DEBUGGER` for no port. */
export const debuggerOption = (port: number | undefined): string =>
  port === undefined ? NO_DEBUGGER : `--inspect=${DEBUGGER_HOST}:${port}`;

export const applicationDebuggerPort = (parentPort: number): number => parentPort + 1;

/** Returns the port of this process's debugger, if the process may have one. */
export const allowedDebuggerPort = (): number | undefined => (isAllowed ? process.debugPort : undefined);

/** Keeps the debugger open, if Node's command line has opened one. */
export function allowRequestedDebugger(): void {
  const isRequested = process.execArgv.some((option) => /^--inspect(-brk|-wait)?(=|$)/.test(option));
  isAllowed = isRequested && inspector.url() !== undefined;

  // Otherwise Node would not exit until the developer has detached.
  if (isAllowed) process.on('exit', () => inspector.close());
}

export function forbidDebugger(): void {
  isAllowed = false;
}

/** [KEY-6] Closes the debugger unless it is allowed. Returns true if it has closed one. */
export function closeForbiddenDebugger(): boolean {
  if (isAllowed || inspector.url() === undefined) return false;

  for (;;) {
    inspector.close();
    try {
      // A pending signal would reopen the debugger. Make that fail.
      inspector.open(0, NOWHERE);
      break;
    } catch (error) {
      // Such a signal came first. The loop ends, because all new signals go to the listener.
      if ((error as NodeJS.ErrnoException).code !== 'ERR_INSPECTOR_ALREADY_ACTIVATED') throw error;
    }
  }

  inspector.close();
  return true;
}
