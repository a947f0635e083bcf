// A script determines one run of the playground, and play.ts runs it. Its text is the query of a URL, so a finding is a
// link. In this example, node-0 stops after 1.2 s and starts again after 3 s:
//
//   protocol=pbft&n=4&seed=1&ms=6000&acts=1200.kill.0_3000.start.0&v=4
//
// Anybody can write such a link. So the parser limits every number, and its errors never quote the text.

import { isByzantine, isProtocol, membersMin, type Protocol, protocols } from '../../../protocol/base/modes.ts';

export const SCRIPT_LIMITS = { characters: 4_096, acts: 100, replicas: 7, ms: 60_000, seed: 0xffff_ffff } as const;

/**
 * The last field of a link. Raise it in a release whose runs differ,
 * so that a link never shows another run than its author saw.
 */
const VERSION = 4;

/** The number of replicas that each verb names. docs/protocols/playground.md explains the verbs. */
const VERBS = {
  pay: 1,
  double: 1,
  hold: 1,
  kill: 1,
  start: 1,
  forget: 1,
  steal: 1,
  deceive: 1,
  undeceive: 1,
  miss: 1,
  cut: 2,
  repair: 2,
  join: 0,
  conspire: 0,
} as const;
export type Verb = keyof typeof VERBS;

export interface Act {
  /** Milliseconds from the start. */
  readonly at: number;
  readonly verb: Verb;
  readonly ids: readonly number[];
}

export interface Script {
  readonly protocol: Protocol;
  /** The first members. The replica that may join has the number `n`. */
  readonly n: number;
  readonly seed: number;
  readonly ms: number;
  /** In order of time. */
  readonly acts: readonly Act[];
}

const REMEDIES = {
  'script-invalid': 'Copy the whole link again, or see docs/protocols/playground.md.',
  'script-version': 'Open the link with the release that made it.',
};

/** The message never quotes the script, which may hold control characters. */
export class ScriptError extends Error {
  override readonly name = 'ScriptError';

  constructor(problem: string, code: keyof typeof REMEDIES = 'script-invalid') {
    super(`${code}: ${problem}. ${REMEDIES[code]}`);
  }
}

export const act = (at: number, verb: Verb, ...ids: number[]): Act => ({ at, verb, ids });

/** False if the verb needs messages that the protocol lacks. */
export function applies(verb: Verb, protocol: Protocol): boolean {
  if (verb === 'hold') return protocol === 'basic-paxos';
  return verb === 'miss' ? protocol !== 'raft' : verb !== 'conspire' || isByzantine(protocol);
}

/** @param moment the time at which a page opens the run */
export function scriptText({ protocol, n, seed, ms, acts }: Script, moment?: number): string {
  const list = acts.map(({ at, verb, ids }) => [at, verb, ...ids].join('.')).join('_');
  // The version comes last, so a truncated link is refused.
  return `protocol=${protocol}&n=${n}&seed=${seed}&ms=${ms}&acts=${list}${moment === undefined ? '' : `&at=${moment}`}&v=${VERSION}`;
}

/** Parses a link, or only its query. Throws a ScriptError. */
export function parseScript(text: string): Script {
  if (text.length > SCRIPT_LIMITS.characters)
    throw new ScriptError(`a script has at most ${SCRIPT_LIMITS.characters} characters`);
  const query = new URLSearchParams(text.slice(text.lastIndexOf('?') + 1).trim());
  const version = query.get('v') ?? '';
  if (!/^\d{1,4}$/.test(version)) throw new ScriptError(`a script ends with v=${VERSION}`);
  if (Number(version) !== VERSION)
    throw new ScriptError(
      `the link has version ${version}, and this release plays version ${VERSION}`,
      'script-version',
    );
  const protocol = query.get('protocol') ?? '';
  if (!isProtocol(protocol)) throw new ScriptError(`the protocol must be one of ${protocols.join(', ')}`);
  const n = whole('n', query.get('n'), membersMin(protocol), SCRIPT_LIMITS.replicas);
  const seed = whole('seed', query.get('seed'), 0, SCRIPT_LIMITS.seed);
  const ms = whole('ms', query.get('ms'), 1_000, SCRIPT_LIMITS.ms);
  const list = (query.get('acts') ?? '').split('_').filter((each) => each !== '');
  if (list.length > SCRIPT_LIMITS.acts) throw new ScriptError(`a script has at most ${SCRIPT_LIMITS.acts} acts`);
  const acts = list.map((each, index) => {
    const name = `act ${index + 1}`;
    const [at = '', verb = '', ...rest] = each.split('.');
    if (!isVerb(verb) || !applies(verb, protocol)) throw new ScriptError(`${name} is unknown in ${protocol}`);
    const ids = rest.map((id) => whole(`a replica of ${name}`, id, 0, n));
    if (ids.length !== VERBS[verb] || new Set(ids).size !== ids.length)
      throw new ScriptError(`${name} must name ${['no replica', 'one replica', 'two replicas'][VERBS[verb]]}`);
    return act(whole(`the time of ${name}`, at, 0, ms), verb, ...ids);
  });
  return { protocol, n, seed, ms, acts: acts.sort((a, b) => a.at - b.at) };
}

/** Returns the time at which a link opens, or null. */
export const momentIn = (text: string): number | null => JSON.parse(/&at=(0|[1-9]\d{0,4})&/.exec(text)?.[1] ?? 'null');

const isVerb = (text: string): text is Verb => Object.hasOwn(VERBS, text);

function whole(name: string, text: string | null, min: number, max: number): number {
  const value = Number(text);
  if (/^\d{1,10}$/.test(text ?? '') && value >= min && value <= max) return value;
  throw new ScriptError(`${name} must be a whole number from ${min} to ${max}`);
}

/** Returns the script of a run that is written as its protocol, its number of replicas and its acts. */
export function scriptOf(run: string, ms: number): Script {
  const [protocol, n, acts] = run.split(' ');
  const last = Math.max(1_000, ms, ...(acts ?? '').split('_').map((each) => Number.parseInt(each, 10)));
  return parseScript(`protocol=${protocol}&n=${n}&seed=1&ms=${last}&acts=${acts}&v=${VERSION}`);
}
