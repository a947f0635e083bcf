// A replica of a ceiling run: `replica.js [--no-sign] [--no-sync] start CONFIG` is `synod start CONFIG` with stand-ins
// (stand-ins.ts). A ceiling run shows how fast synod would be if signatures or synced writes cost nothing.
//
// The stand-ins must be installed before the daemon's modules load, so the daemon is imported last. Runs that measure
// the product do not use this file, and start the daemon directly.

import { install } from './stand-ins.ts';

const isSwitch = (argument: string) => argument === '--no-sign' || argument === '--no-sync';
const switches = process.argv.filter(isSwitch);
process.argv = process.argv.filter((argument) => !isSwitch(argument));
await install({ sign: switches.includes('--no-sign'), sync: switches.includes('--no-sync') });
// Imported last, so that the daemon's imports find the stand-ins.
await import('../../../cli/main.ts');
