// Handles signals, for a process that has a secret key in its memory. Node opens its debugger on SIGUSR1, and any user
// of the host can then read that memory. Most other signals end a process silently, and some also dump its memory to a
// file.
//
// `installSignalHandlers` gives these signals a listener, and closes a debugger that debugger.ts does not allow. A node
// also defers the signals that arrive while it starts, until `onSignals` names their handler.

import { isatty } from 'node:tty';
import { closeForbiddenDebugger } from './debugger.ts';

/** `debugger`: one was open, and has been closed. */
export type ProcessEvent = NodeJS.Signals | 'debugger';

/** Each of these asks a replica to end. */
const shutdownSignals: readonly NodeJS.Signals[] = ['SIGTERM', 'SIGINT', 'SIGQUIT', 'SIGABRT', 'SIGPWR', 'SIGXCPU'];
/** Ignoring SIGXFSZ is safe, because the write that exceeds the file size limit fails too. */
const ignoredSignals: readonly NodeJS.Signals[] = [
  ...(['SIGHUP', 'SIGUSR1', 'SIGUSR2', 'SIGALRM', 'SIGVTALRM', 'SIGXFSZ', 'SIGIO', 'SIGSTKFLT'] as const),
  // V8's profiler uses this signal.
  ...(/--(cpu-)?prof/.test(`${process.execArgv} ${process.env.NODE_OPTIONS}`) ? [] : (['SIGPROF'] as const)),
  // A terminal stops a background process that writes to it. With a listener, the write would be retried forever.
  ...([0, 1, 2].some(isatty) ? [] : (['SIGTSTP', 'SIGTTIN', 'SIGTTOU'] as const)),
];

export const isShutdownSignal = (event: ProcessEvent): boolean =>
  event !== 'debugger' && shutdownSignals.includes(event);

export const describeProcessEvent = (event: ProcessEvent): string =>
  event === 'debugger' ? 'a debugger was open and has been closed, to protect the keys' : `${event} is ignored`;

/** Node handles a signal from before the listener on its own thread, which may run much later on a busy host. */
const CHECK_MS = 250;

let reportEvent = (event: ProcessEvent): void => void process.stderr.write(`synod: ${describeProcessEvent(event)}\n`);
const deferredEvents: ProcessEvent[] = [];

/**
 * [KEY-6] From now on no signal opens a debugger or writes this process's memory to a file, whatever options Node was
 * given. With `hold`, no signal ends this process by itself either: each one waits for `onSignals`.
 */
export function installSignalHandlers({ hold }: { readonly hold: boolean }): void {
  if (hold) reportEvent = (event) => void deferredEvents.push(event);

  // Node opens no debugger on a signal that has a listener.
  replaceSignalListeners('SIGUSR1');
  closeDebugger();
  setInterval(closeDebugger, CHECK_MS).unref();

  for (const signal of [...shutdownSignals, ...ignoredSignals])
    if (hold) replaceSignalListeners(signal);
    else if (signal !== 'SIGUSR1') process.removeAllListeners(signal);
}

function replaceSignalListeners(signal: NodeJS.Signals): void {
  // Node's options may have added listeners that write the memory to a file.
  const others = process.listeners(signal);
  process.on(signal, () => reportEvent(signal));
  // Remove them last, because a signal without any listener ends the process.
  for (const listener of others) process.off(signal, listener);
}

/** [KEY-6] Closes a forbidden debugger, and reports that. An option or an early signal may have opened one. */
export function closeDebugger(): void {
  if (closeForbiddenDebugger()) reportEvent('debugger');
}

/** Calls the listener for every signal since `installSignalHandlers`, and for those to come. */
export function onSignals(listener: (event: ProcessEvent) => void): void {
  reportEvent = listener;
  for (const event of deferredEvents.splice(0)) listener(event);
}
