// `synod sim --script`: runs a link from the playground. Nothing is fetched, because the link holds the script.

import { createReadStream } from 'node:fs';
import { text } from 'node:stream/consumers';
import { outcomeWords, play } from '../../sim/play/play.ts';
import { parseScript, SCRIPT_LIMITS, type Script, ScriptError } from '../../sim/play/script.ts';
import { usageError } from '../shared/errors.ts';
import { writeLine } from '../shared/output.ts';
import type { SimOptions } from './sim.ts';

/** Returns the exit code: 1 if the chain forked, a check failed, or the run ended early. */
export async function runScript(source: string, { json, trace }: SimOptions): Promise<number> {
  if (json && trace) throw usageError('--trace and --json exclude each other');
  const lines: string[] = [];
  const run = play(await read(source), trace ? (line) => void lines.push(line) : null);
  const { ms, digest, failure, isBeyondPromise } = run;
  const fork = run.fork && { height: run.fork.height, culprits: run.fork.culprits.map(({ member }) => member.name) };
  lines.push(outcomeWords(run), `${ms} simulated ms, ${run.flights.length} messages, trace ${digest}`);
  await writeLine(json ? JSON.stringify({ ms, digest, fork, failure, isBeyondPromise }) : lines.join('\n'));
  return fork === null && failure === null && ms >= run.script.ms ? 0 : 1;
}

async function read(source: string): Promise<Script> {
  try {
    const isLink = /^https?:|protocol=/.test(source);
    return parseScript(isLink ? source : await text(createReadStream(source, { end: SCRIPT_LIMITS.characters })));
  } catch (error) {
    if (error instanceof ScriptError) throw usageError(error.message);
    throw usageError('--script: cannot read that file. Give a link from the playground, or a file that holds one.');
  }
}
