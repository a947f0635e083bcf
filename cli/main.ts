#!/usr/bin/env -S node --inspect-port=192.0.2.1:0
// The `synod` program. Each group of commands is a folder. Errors are printed in one place, and the exit code gives the result.

import { closeDebugger, takeSignals } from '../daemon/signals.ts';

const args = process.argv.slice(2);
takeSignals({ hold: args[0] === 'start' });
// Import only now, because loading takes a while and a signal may arrive meanwhile.
const { run } = await import('./program.ts');
closeDebugger();
process.exitCode = await run(args);
