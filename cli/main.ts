#!/usr/bin/env -S node --inspect-port=192.0.2.1:0
// The entry point of the `synod` program. Read program.ts next: it lists the commands and explains this folder.
//
// This file installs the signal handlers before it loads anything else. Loading takes a while, and Node would open its
// debugger on a SIGUSR1 in that time. Through the debugger, any user of the host could read the keys in this process.

import { allowRequestedDebugger, forbidDebugger } from '../daemon/process/debugger.ts';
import { tuneHeapGrowth } from '../daemon/process/heap.ts';
import { closeDebugger, installSignalHandlers } from '../daemon/process/signals.ts';
import { beforeSecretAccess } from '../keys/secret-access.ts';

const args = process.argv.slice(2);
const isNode = args[0] === 'start' || args[0] === 'observe';
const isService = isNode || (args[0] === 'app' && args[1] === 'serve');
const isDevReplica = args[0] === 'start' && args[1] === '--dev' && args.at(-1) === '--with-parent';

// A command may have a debugger until it touches a secret. Only a replica of `synod dev` keeps one after that (KEY-6).
if (isDevReplica || !isService) allowRequestedDebugger();
if (!isDevReplica)
  beforeSecretAccess(() => {
    forbidDebugger();
    closeDebugger();
  });
installSignalHandlers({ hold: isNode });

// Loading alone would let the heap outgrow its budget.
if (isNode) tuneHeapGrowth();

// Import only now, because loading takes a while and a signal may arrive meanwhile.
const { run } = await import('./program.ts');
closeDebugger();
process.exitCode = await run(args);
