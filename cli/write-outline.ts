// A step of the build (tools/setup.mjs): loads every command, and saves their outline (outline.ts).

import { writeFileSync } from 'node:fs';
import { OUTLINE_FILE, takeOutline } from './outline.ts';
import { buildProgram } from './program.ts';

const { commands } = await buildProgram();
writeFileSync(OUTLINE_FILE, JSON.stringify(commands.map(takeOutline)));
