// Starts the process of an application (child.ts), as a child of a node, of a command or of a supervisor.
// The child inherits no variable of synod, and none that is named like a passphrase or like systemd's credentials.
// A run has ended only after its whole process tree was killed, so the next run can take the same folder and ports.
// The reason for an end includes the last output on standard error, and the transaction that was running.

import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import type { Duplex } from 'node:stream';
import { escapeControls } from '../../crypto/exact-text.ts';
import { debuggerOption } from '../../daemon/process/debugger.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { type ToApp, WATCH_FD } from './calls.ts';
import { ANSWER_JSON_MAX, readFrames, sendFrame } from './frames.ts';
import { killProcessTree, PROCESS_TREE, REPORT_MS } from './process-tree.ts';

/** The time for the calls that wait, and for the application's `close`. */
export const CLOSE_MS_MAX = 15_000;
const TAIL_CHARS = 4_096;
const DRAIN_MS = 1_000;
/** [MAP-7] The part of a reason that names the transaction during which the process has hung or died. */
export const LAST_SEEN = /; last seen in block \d+, transaction \d+/;
/** The last line of a watched block. It opens the reason, since users can choose a part of the last output. */
export const WATCHED = /^while executing (nothing|[0-9a-f]{64}): /;

/** One run of an application, here or behind a socket. */
export interface AppRun {
  send(call: ToApp): void;
  /** Lets the application finish its calls and close. Kills it if that takes too long. */
  close(): void;
  kill(): void;
  /** Resolves to the reason when all processes are gone, or to null after a clean stop. */
  readonly ended: Promise<string | null>;
}

export interface AppListener {
  message(untrusted: unknown): void;
  output(text: string): void;
}

/** Returns an application's output as lines without control characters. The mark keeps them from passing for synod's. */
export const markAppLines = (text: string): string[] =>
  text
    .replace(/\r?\n$/, '')
    .split(/\r?\n/)
    .map((line) => `app: ${escapeControls(line)}`);

interface LaunchOptions {
  /** Added to the child's environment. */
  readonly variables?: Record<string, string>;
  readonly debuggerPort?: number | undefined;
}

export function launchChild(listener: AppListener, { variables, debuggerPort }: LaunchOptions = {}): AppRun {
  const mark = randomUUID();
  const env = Object.entries(process.env).filter(([name]) => !/^SYNOD_|PASSPHRASE|^CREDENTIALS_/i.test(name));
  const child = spawn(
    process.execPath,
    [debuggerOption(debuggerPort), modulePath('hosting/process/child.ts'), String(process.pid)],
    {
      env: { ...Object.fromEntries(env), ...variables, [PROCESS_TREE]: mark },
      // The child leads a process group, and gets no signals from the terminal.
      detached: true,
      stdio: ['ignore', 'pipe', 'pipe', 'pipe', 'pipe'],
    },
  );
  // Without free file descriptors there are no pipes, and `once` rejects.
  const channel = child.stdio?.[3] as Duplex | undefined;

  let tail = '';
  let isClosing = false;
  let slow = { text: '', at: 0 };
  let reason: string | undefined;
  let timer: NodeJS.Timeout | undefined;
  const kill = (why?: string) => {
    reason ??= why;
    child.kill('SIGKILL');
  };

  for (const stream of [child.stdout, child.stderr]) stream?.setEncoding('utf8').on('data', listener.output);
  child.stderr?.on('data', (text) => {
    tail = (tail + text).slice(-TAIL_CHARS);
    const named = /^still in (block \d+, transaction \d+)$/m.exec(text)?.[1];
    if (named !== undefined) slow = { text: `; last seen in ${named}`, at: performance.now() };
  });

  let watched = '';
  (child.stdio?.[WATCH_FD] as Duplex | undefined)
    ?.on('error', () => undefined)
    .on('data', (lines) => {
      watched = `${watched}${lines}`.slice(-TAIL_CHARS);
    });

  // Ignore the error of a system call, because the child's exit follows and gives a better reason.
  channel?.on('error', (error) => 'syscall' in error || kill(error.message));
  if (channel) readFrames(channel, ANSWER_JSON_MAX, listener.message);

  const drained = new Promise((resolve) => child.on('close', resolve));
  const onExit = async ([code, signal]: unknown[]) => {
    const lastSeen = performance.now() - slow.at < 3 * REPORT_MS ? slow.text : '';
    await killProcessTree(child.pid!, mark); // it has run

    // The last output may still be in the pipe. A process that has escaped may keep that open.
    clearTimeout(timer);
    timer = setTimeout(() => {
      for (const stream of child.stdio) stream?.destroy();
    }, DRAIN_MS);
    await drained;
    clearTimeout(timer);

    if (isClosing && code === 0) return null;
    const executing = watched && `while executing ${watched.split('\n').at(-2)}: `;
    return `${executing}${reason ?? `the process ended with ${signal ?? code}`}${lastSeen}${tail && `; its last words: ${tail.trim()}`}`;
  };

  return {
    send: (call) => channel?.writable && sendFrame(channel, call),
    close: () => {
      isClosing = true;
      channel?.end();
      timer ??= setTimeout(() => kill(`close: no end within ${CLOSE_MS_MAX} ms`), CLOSE_MS_MAX);
    },
    kill,
    ended: once(child, 'exit').then(onExit, ({ message }) => message),
  };
}
