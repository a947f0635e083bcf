// Runs a scenario once for each lie that a node can make by altering one field of one answer.
//
// The first run is honest, and records the answers. The lies come from a walk over those decoded answers, so a new
// field needs no new code here. A field is changed slightly, is left out, or gets the value that it had in another
// true answer. The last way also fills a field that is empty, so an empty field without any such example is an error.
// In each further run the node tells one lie, once, and is otherwise honest.

import { isDeepStrictEqual } from 'node:util';
import type { Test } from 'tap';
import { verifyProof } from '../../client/index.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { EpochWorld } from './core/epoch-world.ts';

/** Returns the answer that the node sends. Only the first answer on each topic can be altered. */
export type Alter = <Answer extends object>(topic: string, answer: Answer) => Answer;

export interface Scenario {
  /** Passes the node's answers through `alter`, and throws if something false or unproved is handed on. */
  run(alter: Alter): Promise<void>;
  /** Returns what the node sends for an answer. A lie is left out if this throws, or if it changes nothing. */
  encode(answer: never): unknown;
  /** The number of runs at a time. Default: 1. */
  readonly concurrency?: number;
}

type Path = readonly string[];

interface Lie {
  readonly topic: string;
  readonly path: Path;
  readonly what: string;
  readonly change: (value: never) => unknown;
}

const isContainer = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !(value instanceof Uint8Array);

/** The entries of a list count as one field. */
const fieldNameOf = (path: Path): string =>
  path.slice(-2).reduce((name, key) => (/^\d+$/.test(key) ? `${name}[]` : key), '');

/** Yields every value in an answer. Of a list inside another list, only the last entry is entered. */
function* walk(value: unknown, path: Path = []): Generator<[Path, unknown]> {
  yield [path, value];
  if (!isContainer(value)) return;
  const isInnerList = Array.isArray(value) && path.length > 1;
  for (const [key, inner] of Object.entries(value).slice(isInnerList ? -1 : 0)) yield* walk(inner, [...path, key]);
}

function changedAt(value: unknown, [key, ...rest]: Path, change: Lie['change']): unknown {
  if (key === undefined) return change(value as never);
  const container = Object(value);
  const inner = changedAt(container[key], rest, change);
  return Array.isArray(container) ? container.with(Number(key), inner) : { ...container, [key]: inner };
}

function slightChangesOf(value: unknown): Record<string, Lie['change']> {
  if (typeof value === 'number') return { 'one more': (number: number) => number + 1 };
  if (typeof value === 'boolean') return { negated: (flag: boolean) => !flag };
  if (typeof value === 'string')
    return {
      'another last digit': (text: string) => text.slice(0, -1) + (text.endsWith('0') ? '1' : '0'),
      'a byte more': (text: string) => `${text}00`,
    };
  if (value instanceof Uint8Array)
    return { 'another last bit': (bytes: Uint8Array) => Uint8Array.from(bytes).with(-1, bytes.at(-1)! ^ 1) };
  if (Array.isArray(value))
    return {
      'an entry less': (list: unknown[]) => list.slice(1),
      'an entry twice': (list: unknown[]) => [...list, ...list.slice(-1)],
    };
  return isContainer(value) ? { 'an unknown field': (fields: object) => ({ ...fields, status: 'applied' }) } : {};
}

export class FieldLiar {
  /** By the name of a field: its values in the true answers of all scenarios so far. */
  readonly #examples = new Map<string, unknown[]>();

  /** @param examples values for the fields that are empty in all true answers */
  constructor(examples: object = {}) {
    this.#recordExamples(examples);
  }

  /** Runs the scenario with each lie. The test fails with the list of the lies that had an effect. */
  async tellEachLie(t: Test, { run, encode, concurrency = 1 }: Scenario): Promise<void> {
    const answers = new Map<string, object>();
    await run((topic, answer) => {
      if (!answers.has(topic)) answers.set(topic, answer);
      return answer;
    });
    for (const answer of answers.values()) this.#recordExamples(answer);

    const canBeSent = ({ topic, path, change }: Lie) => {
      const answer = answers.get(topic);
      try {
        return !isDeepStrictEqual(encode(changedAt(answer, path, change) as never), encode(answer as never));
      } catch {
        return false;
      }
    };
    const lies = [...answers].flatMap(([topic, answer]) => [...this.#liesAbout(topic, answer)]).filter(canBeSent);

    const failures: string[] = [];
    const waiting = lies.values();
    const runWaitingLies = async () => {
      for (const lie of waiting)
        await runWithLie(run, lie).catch((error) => {
          failures.push(`${lie.topic}: ${lie.path.join('.')}: ${lie.what}: ${String(error).split('\n')[0]}`);
        });
    };
    await Promise.all(Array.from({ length: concurrency }, runWaitingLies));

    t.ok(lies.length > answers.size, `${lies.length} lies about ${answers.size} answers`);
    t.strictSame(failures, []);
  }

  #recordExamples(answer: object): void {
    for (const [path, value] of walk(answer)) {
      const name = fieldNameOf(path);
      if (value !== null && value !== undefined) this.#examples.set(name, [...(this.#examples.get(name) ?? []), value]);
    }
  }

  *#liesAbout(topic: string, answer: object): Generator<Lie> {
    for (const [path, value] of walk(answer)) {
      const changes = slightChangesOf(value);
      const example = this.#examples.get(fieldNameOf(path))?.find((each) => !isDeepStrictEqual(each, value));
      if (example === undefined && (value ?? null) === null) throw new Error(`no example of ${path.join('.')}`);

      // The kind selects the layout of the whole answer.
      const isField = path.length > 0 && path.join() !== 'kind';
      if (isField && example !== undefined) changes['from another answer'] = () => example;
      if (isField) changes['left out'] = () => null;
      for (const [what, change] of Object.entries(changes)) yield { topic, path, what, change };
    }
  }
}

async function runWithLie(run: Scenario['run'], { topic, path, change }: Lie): Promise<void> {
  let isTold = false;
  await run((asked, answer) => {
    if (asked !== topic || isTold) return answer;
    isTold = true;
    return changedAt(answer, path, change) as typeof answer;
  });
  if (!isTold) throw new Error('the node was not asked');
}

/** Most lies are refused, so most runs end with the same files. */
const verifiedFiles = new Set<string>();

/** Throws unless the proof verifies with only the genesis document, and also for somebody who knows all epochs. */
export async function verifyOffline(file: string | Bytes, world: EpochWorld, transaction?: Bytes): Promise<void> {
  const claim = [file, world.epoch.hash, transaction ?? ''].map((part) =>
    typeof part === 'string' ? part : toHex(part),
  );
  if (verifiedFiles.has(claim.join())) return;
  for (const epochs of [[], world.links]) await verifyProof(file, world.document, { epochs, transaction });
  verifiedFiles.add(claim.join());
}
