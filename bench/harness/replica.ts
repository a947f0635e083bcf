// A replica of a ceiling run: `replica.js [--no-sign] [--no-sync] start CONFIG` is `synod start CONFIG` with stand-ins. Runs that measure
// the product start the daemon directly.

import { install } from './stand-ins.ts';

const isSwitch = (argument: string) => argument === '--no-sign' || argument === '--no-sync';
const switches = process.argv.filter(isSwitch);
process.argv = process.argv.filter((argument) => !isSwitch(argument));
install({ sign: switches.includes('--no-sign'), sync: switches.includes('--no-sync') });
// Imported last, so that the daemon's imports find the stand-ins.
await import('../../cli/main.ts');
