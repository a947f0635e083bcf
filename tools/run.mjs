// The launcher behind `npm start` and the other scripts of package.json. Usage: `node tools/run.mjs PROGRAM
// [ARGUMENT...]`.
//
// It first runs tools/setup.mjs, which installs and compiles whatever is missing. Then it starts the program in a new
// Node process, and ends as that process ends. A new process is needed because the option that forbids Node's debugger
// must be on the command line: only then does it cover the time before the program's first line (KEY-6).

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { constants } from 'node:os';
import { isatty } from 'node:tty';

// Node opens no debugger on a signal that has a listener.
process.on('SIGUSR1', () => undefined);

const args = process.argv.slice(2);
if (args.length === 0) {
  process.stderr.write('usage: node tools/run.mjs PROGRAM [ARGUMENT...]\n');
  process.exit(2);
}

await import('./setup.mjs');
// In a fresh clone, this module exists only after the setup.
const { NO_DEBUGGER } = await import('../dist/daemon/process/debugger.js');
const program = spawn(process.execPath, [NO_DEBUGGER, ...args], { stdio: 'inherit' });

// The launcher outlives a request to stop, so that the program can shut down before the shell's prompt returns.
for (const signal of ['SIGTERM', 'SIGHUP']) process.on(signal, () => program.kill(signal));
// A terminal sends Ctrl-C to both processes. A second SIGINT would cut a clean shutdown short.
const hasTerminal = [0, 1, 2].some(isatty);
process.on('SIGINT', () => {
  if (!hasTerminal) program.kill('SIGINT');
});

const [code, signal] = await once(program, 'exit');
// Shells report the death by a signal as 128 plus the signal's number.
process.exitCode = code ?? 128 + constants.signals[signal];
