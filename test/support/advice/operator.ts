// [DMG-15] An operator who knows no repair, and does literally what the program prints. Read this file first here.
//
// The operator runs a first command, and then works through a plan. An output becomes a plan like this:
//   - The text is cut into clauses. A clause gives a step for each command that it tells the reader to run, and for
//     each phrase of words.ts.
//   - A clause that begins with "if" counts only if words.ts says that it is true. It then replaces all other clauses.
//   - The advice of a failed command replaces the rest of the plan, unless it leads back to that command.
//     The advice of a successful command counts only if the plan is at its end, or if it begins with "first:".
// With an empty plan, the operator starts the node as usual, and watches it: until it serves, or ends, or `synod why`
// keeps giving an advice with steps.
//
// A failure whose advice gives no step is a *dead end*, and so is a node that neither serves nor gets an advice.
// An advice that comes again and again is a *circle*. judges.ts has the other faults.
//
// Example: the sign-state of a Raft member is deleted. `start` names `node repair`, which names `--new-key`, which prints
// six steps. The operator runs them, sees the member serve, and has the judges look at its votes and its blocks.

import { type Gap, gapsWithout } from '../../../protocol/chain/gaps.ts';
import { eventually, PATIENCE_MS } from '../eventually.ts';
import type { Run } from '../program.ts';
import { findStatedLosses, judgeCopies, judgeError, judgeLoss, listTreasures, Verdict, VoteJudge } from './judges.ts';
import { OBSERVER, type Site } from './site.ts';
import { conditions, deeds, placeholders, type Reading, scopes } from './words.ts';

/** Two different files may give the same error. */
const REPEATS_MAX = 2;
/** These errors only say that the other members are slow. */
const WAITING = /\[(votes-unknown|too-few-votes)\]/;
/** Each `why` costs a process, so a node gets this long to serve without one. */
const WHY_PAUSE_MS = 4_000;

/** A command in backticks that the reader is told to run, or one that follows `next:` and its like. */
const COMMAND = /(?:\b[Rr]un |\bfollow |: )`(synod [^`]+)`|^(?:next|then|last)\b[^:]*: (synod [^,]+)/g;

type Step = { readonly node: string } & (
  | { readonly command: string }
  | { readonly deed: () => unknown; readonly words: string }
  | { readonly own: 'watch' | 'again' | 'force' }
);

export interface OperatorOptions {
  /** Plants a fault: changes what a command has printed. */
  readonly distort?: (text: string) => string;
  readonly patienceMs?: number;
}

/** Returns the steps that an output tells the operator of this node to take. */
function readAdvice(site: Site, printer: string, text: string): Step[] {
  const node = /^ {2}do: at ([\w-]+), /m.exec(text)?.[1] ?? printer;
  const plain: Step[] = [];
  for (const clause of text.split(/\n *|(?<=[.?]) (?=[A-Z-])|; /)) {
    const reading = { site, node, clause, text };
    const isConditional = /^(first: |do: at \S+ )?if /i.test(clause);
    if (!isConditional) plain.push(...readClause(reading));
    else if (conditions.some(([words, holds]) => words.test(clause) && holds(reading))) return readClause(reading);
  }
  return plain;
}

function readClause(reading: Reading): Step[] {
  const { site, clause } = reading;
  const [scope] = scopes.filter(([words]) => words.test(clause));
  return (scope?.[1](reading) ?? [reading.node]).flatMap((node) => {
    const commands = [...clause.matchAll(COMMAND)].map((found) => ({
      at: found.index,
      step: { node, command: (found[1] ?? found[2])! },
    }));

    const phrases = deeds.flatMap(([words, deed]): { at: number; step: Step }[] => {
      const found = words.exec(clause);
      if (found === null) return [];
      if (deed === 'start') return [{ at: found.index, step: usualStart(site, node) }];
      if (deed === 'backup') return [{ at: found.index, step: { node, command: site.backupCommand(node) } }];
      if (typeof deed === 'string') return [{ at: found.index, step: { node, own: deed } }];
      return [{ at: found.index, step: { node, words: found[0], deed: () => deed({ ...reading, node }, found) } }];
    });
    return [...commands, ...phrases].sort((a, b) => a.at - b.at).map(({ step }) => step);
  });
}

const usualStart = (site: Site, node: string): Step => ({ node, command: `synod ${site.usualStart(node).join(' ')}` });

/** Make one operator for each case, before the damage: the judge of votes looks at the sound files first. */
export class Operator {
  /** Every step and every output. */
  readonly diary: string[] = [];
  readonly #site: Site;
  readonly #options: OperatorOptions;
  readonly #votes: VoteJudge;
  readonly #repeats = new Map<string, number>();
  readonly #statedLosses: Gap[] = [];

  constructor(site: Site, options: OperatorOptions = {}) {
    this.#site = site;
    this.#options = options;
    this.#votes = new VoteJudge(site);
  }

  /**
   * Follows the advice until these nodes serve. The first command runs at the first node; by default it is the start.
   * @throws Verdict
   */
  async heal(nodes: readonly string[], command?: string): Promise<void> {
    await this.#follow(command === undefined ? [] : [{ node: nodes[0]!, command }]);
    for (const node of nodes) await this.#follow([{ node, own: 'watch' }]);
  }

  /** Checks what these nodes serve. @throws Verdict */
  async judgeLosses(nodes: readonly string[]): Promise<void> {
    for (const node of nodes) await judgeLoss(this.#site, node, this.#statedLosses);
  }

  async #follow(first: readonly Step[]): Promise<void> {
    for (let plan = first; plan.length > 0;) {
      const [step, ...rest] = plan as [Step, ...Step[]];
      if ('own' in step) {
        const advice = step.own === 'watch' ? await this.#watch(step.node) : [];
        if (advice.length > 0) await this.#follow(advice);
        else plan = rest;
        continue;
      }

      const treasures = listTreasures(this.#site);
      if ('deed' in step) this.diary.push(`${step.node}: ${step.words}`);
      plan = 'deed' in step ? await Promise.resolve(step.deed()).then(() => rest) : await this.#run(step, rest);
      judgeCopies(this.#site, treasures);
    }
  }

  /** Runs a command, and returns the new plan. */
  async #run(step: Step & { readonly command: string }, rest: readonly Step[]): Promise<readonly Step[]> {
    const site = this.#site;
    const { node } = step;
    let { command } = step;
    for (const [words, fill] of placeholders)
      if (words.test(command)) command = command.replace(words, await fill(site, node));

    const args = command.split(' ').slice(1);
    const isStart = args[0] === 'start';
    if (isStart && site.isRunning(node)) return rest;
    if (isStart) this.#votes.noteStart(node);
    this.diary.push(`${node}$ ${command}`);

    const program = site.launch(node, args);
    if (isStart) await eventually(`${node} answers or ends`, async () => !program.isRunning || site.status(node));
    if (isStart && program.isRunning) return rest;
    return this.#planAfter(step, await program.ended, rest);
  }

  #planAfter(step: Step & { readonly command: string }, ended: Run, rest: readonly Step[]): readonly Step[] {
    // The output of a node is its log.
    const isStart = step.command.startsWith('synod start');
    const run = { ...ended, stdout: isStart ? '' : this.#read(ended.stdout), stderr: this.#read(ended.stderr) };
    const text = run.stderr.includes('synod: ') ? run.stderr : run.stdout;
    const advice = readAdvice(this.#site, step.node, text);
    if (run.code === 0) {
      const first = readAdvice(this.#site, step.node, text.match(/^first: (?!if ).*/gm)?.join('\n') ?? '');
      return rest.length > 0 ? [...first, ...rest] : advice;
    }

    judgeError({ ...run, stdout: isStart ? ended.stdout : run.stdout });
    if (advice.length === 0) throw new Verdict('dead end', text);
    if (!WAITING.test(text) || this.#site.facts.isQuorumLost) this.#countRepeat(step.node, text);

    const isOwn = (each: Step, own: string) => 'own' in each && each.own === own;
    if (advice.some((each) => isOwn(each, 'force'))) return [{ ...step, command: `${step.command} --force` }, ...rest];
    const leadsBack = advice.some((each) => isOwn(each, 'again')) || advice.every((each) => 'deed' in each);
    return leadsBack ? [...advice, step, ...rest] : advice;
  }

  #read(printed: string): string {
    const text = this.#options.distort?.(printed) ?? printed;
    if (text !== '') this.diary.push(text.trimEnd().replaceAll(`${this.#site.dir}/`, '').replace(/^/gm, '    '));
    this.#statedLosses.push(...findStatedLosses(text));
    return text;
  }

  #countRepeat(node: string, text: string): void {
    const key = `${node} ${text.replace(/\d{4}-\S+Z/g, '')}`;
    this.#repeats.set(key, (this.#repeats.get(key) ?? 0) + 1);
    if (this.#repeats.get(key)! > REPEATS_MAX) throw new Verdict('circle', text);
  }

  /** Returns the next steps, or none when the node serves. */
  async #watch(node: string): Promise<readonly Step[]> {
    const site = this.#site;
    const start = usualStart(site, node) as Step & { command: string };
    if (!site.isRunning(node)) return [start];

    let why = '';
    let askedAt = performance.now();
    const look = async (): Promise<readonly Step[] | undefined> => {
      if (!site.isRunning(node)) return this.#planAfter(start, await site.nodes.get(node)!.ended, []);
      const state = await this.#stateOf(node);
      if (state === 'serves the rest') return [];
      if (state === 'serves not' && performance.now() - askedAt < WHY_PAUSE_MS) return undefined;

      const { code, stdout, stderr } = await site.launch(node, ['why']).ended;
      askedAt = performance.now();
      if (code === 0 && state === 'serves') return [];

      const before = why;
      why = stderr.includes('synod: ') ? stderr : stdout;
      return this.#planAfterWhy(node, why, before);
    };

    try {
      const steps = await eventually(`${node} serves`, look, this.#options.patienceMs ?? PATIENCE_MS);
      if (steps.length === 0) this.#votes.judgeServing(node);
      return steps;
    } catch (error) {
      if (error instanceof Verdict) throw error;
      const { cause, message } = error as Error;
      throw cause instanceof Verdict ? cause : new Verdict('dead end', `${why}\n${message}`);
    }
  }

  /** A cause may pass, so its advice counts only when `why` gives it twice in a row. */
  #planAfterWhy(node: string, why: string, before: string): readonly Step[] | undefined {
    const adviceIn = (text: string) =>
      text
        .split('\n')
        .filter((line) => /^(synod:| {2}do:| {2}[A-Z])/.test(line))
        .join('\n');
    if (adviceIn(why) !== adviceIn(before)) return undefined;

    const text = this.#options.distort?.(why) ?? why;
    const steps = readAdvice(this.#site, node, text);
    if (steps.length === 0) return undefined;
    this.diary.push(`${node}$ synod why`);
    this.#read(why);
    this.#countRepeat(node, adviceIn(text));
    return steps;
  }

  /** A node serves if it is ready, has checked its files, and lacks nothing. Or it lacks only what was declared lost. */
  async #stateOf(node: string): Promise<'serves' | 'serves the rest' | 'serves not'> {
    const site = this.#site;
    const status = await site.status(node);
    const hasRole = status?.ready === true && (status.node.observer === true) === (node === OBSERVER);
    if (!hasRole) return 'serves not';

    const damaged = (await site.damage(node))?.filter(({ isHealed }) => !isHealed);
    const gaps = site.isAuxiliary(node) ? [] : status.gaps;
    const isOnlyLoss = gaps.length > 0 && this.#statedLosses.reduce(gapsWithout, gaps as readonly Gap[]).length === 0;
    if (site.facts.onlyCopy === 'none' && isOnlyLoss && damaged?.every(({ part }) => part === 'log'))
      return 'serves the rest';

    const hasScrubbed =
      !site.patients.includes(node) || /^synod_scrub_passes_total [1-9]/m.test((await site.get(node, '/metrics')).text);
    return hasScrubbed && damaged?.length === 0 && gaps.length === 0 ? 'serves' : 'serves not';
  }
}
