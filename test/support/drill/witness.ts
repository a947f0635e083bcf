// Records all the time what the users get, and what synod says. judgement.ts compares the two records.
//
// The witness has three sources: a member's health status, the `/readyz` of all members, and the alerts of Prometheus.
// A health status gives two sightings: one about the network, and one about the member itself.
// A node polls its peers often while somebody reads its health status. So the witness asks one member at a time, as an
// operator would, and moves on after a few answers.

import { setTimeout as sleep } from 'node:timers/promises';
import { eventually } from '../eventually.ts';
import {
  type Call,
  type HealthStatus,
  isInOutage,
  OVERDUE_MS,
  type Probe,
  type Sighting,
  signalsOf,
  wrongSightings,
} from './judgement.ts';
import type { Site } from './machines.ts';
import type { Party } from './party.ts';
import type { Prometheus } from './services.ts';

const LOOK_MS = 1_000;
const LOOKS_AT_ONE_MEMBER = 15;

type Source = 'status' | 'readyz' | 'alerts';
/** The drill prints a sighting if its `gist` is new. `own` is what a node has said about itself. */
type Seen = Pick<Sighting, 'signal' | 'words'> & {
  readonly gist?: string;
  readonly own?: Pick<Sighting, 'signal' | 'node'>;
};

const seconds = (ms: number): string => `${(ms / 1000).toFixed(1)} s`;

export class Witness {
  readonly #site: Site;
  readonly #calls: { -readonly [Field in keyof Call]: Call[Field] }[] = [];
  readonly #seen: Record<Source, Sighting[]> = { status: [], readyz: [], alerts: [] };
  readonly #seenAtNodes: Sighting[] = [];
  readonly #probes: Probe[] = [];
  #watching: Promise<unknown> = Promise.resolve();
  #isClosed = false;
  #looks = 0;
  /** These did not answer `/readyz`. A question to a burnt host would leave the witness blind until its timeout. */
  readonly #silent = new Set<Party>();

  constructor(site: Site) {
    this.#site = site;
  }

  /** Records a user's call, which has failed if it throws. */
  async record<Value>(user: string, work: () => Promise<Value>): Promise<Value> {
    const call = { user, from: performance.now(), to: 0, end: 'open' as Call['end'] };
    this.#calls.push(call);
    try {
      const value = await work();
      call.end = 'served';
      return value;
    } catch (error) {
      call.end = 'failed';
      this.#site.tell(`witness: ${user} has failed: ${error}`);
      throw error;
    } finally {
      call.to = performance.now();
      const ms = call.to - call.from;
      if (call.end === 'served' && ms > OVERDUE_MS / 2) this.#site.tell(`witness: ${user} has waited ${seconds(ms)}`);
    }
  }

  /** Watches until `close`. `members` returns those whose answers count. */
  open(members: () => readonly Party[], prometheus: Prometheus): void {
    this.#watching = Promise.all([
      this.#watch('status', () => this.#askStatus(members())),
      this.#watch('readyz', () => askReadiness(members(), this.#silent, this.#probes)),
      this.#watch('alerts', () => askAlerts(prometheus)),
    ]);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#watching;
  }

  async #watch(source: Source, look: () => Promise<Seen | null>): Promise<void> {
    for (let told = ''; !this.#isClosed; await sleep(LOOK_MS)) {
      const from = performance.now();
      const seen = await look();
      if (seen === null) continue;
      const { signal, words, gist = words, own } = seen;
      const sighting = { from, to: performance.now(), signal, words };
      this.#seen[source].push(sighting);
      if (own) this.#seenAtNodes.push({ ...sighting, ...own });
      if (gist !== told) this.#site.tell(`witness: ${words}`);
      told = gist;
    }
  }

  async #askStatus(members: readonly Party[]): Promise<Seen | null> {
    const turn = Math.floor(this.#looks++ / LOOKS_AT_ONE_MEMBER);
    const member = members[turn % members.length]!;
    const answer = this.#silent.has(member)
      ? null
      : await ask(`${member.api.url}/v1/health-status`, 10_000, member.token);
    if (answer?.status !== 200) {
      this.#looks = (turn + 1) * LOOKS_AT_ONE_MEMBER;
      return null;
    }
    const status: HealthStatus & { readonly headline: string } = JSON.parse(answer.text);
    const { network, node } = signalsOf(status);
    const gist = `${status.level}, network ${network}, itself ${node}`;
    const words = `${member.name} says ${gist}: ${status.headline}`;
    return { signal: network, gist, words, own: { signal: node, node: member.name } };
  }

  get #callsSoFar(): Call[] {
    return this.#calls.map((call) => (call.end === 'open' ? { ...call, to: performance.now() } : call));
  }

  get #statusesInOutages(): Sighting[] {
    const calls = this.#callsSoFar;
    return this.#seen.status.filter((sighting) => isInOutage(sighting, calls));
  }

  /** Waits until an outage has lasted so long that the judgement applies to some new health statuses. */
  async seesOutage(): Promise<void> {
    const since = performance.now();
    const count = () => this.#statusesInOutages.filter(({ from }) => from > since).length;
    await eventually('the witness sees an outage', () => count() >= 3, { pauseMs: LOOK_MS });
  }

  /** Waits until Prometheus pages. */
  async isPaged(): Promise<void> {
    await eventually('Prometheus pages', () => this.#seen.alerts.at(-1)?.signal === 'page');
  }

  /** Waits until every node refuses `/readyz`, or is down. */
  async seesNoneReady(): Promise<void> {
    await eventually('no node is ready', () => this.#seen.readyz.at(-1)?.signal === 'red');
  }

  /** Waits for this many further health statuses. */
  async looks(count: number): Promise<void> {
    const wanted = this.#seen.status.length + count;
    await eventually('the witness gets health statuses', () => this.#seen.status.length >= wanted);
  }

  /** Waits until each source has answered again, and without an alarm. */
  async seesCalm(): Promise<void> {
    const since = performance.now();
    const isCalm = ({ from, signal }: Sighting) => from > since && signal !== 'red' && signal !== 'page';
    await eventually('all alarms have ended', () =>
      [...Object.values(this.#seen), this.#seenAtNodes].every((all) => all.some(isCalm)),
    );
  }

  /** Returns a line for each wrong sighting so far. */
  get objections(): string[] {
    return wrongSightings(
      [...Object.values(this.#seen).flat(), ...this.#seenAtNodes],
      this.#callsSoFar,
      this.#probes,
    ).map(({ from, signal, words, node = 'the network' }) => `${signal} about ${node} at ${seconds(from)}: ${words}`);
  }

  get summary(): string {
    const failed = this.#calls.filter(({ end }) => end === 'failed');
    const statuses = `${this.#seen.status.length} statuses, ${this.#statusesInOutages.length} in outages`;
    return `${this.#calls.length} calls, ${failed.length} failed; ${statuses}`;
  }
}

async function ask(url: string, timeoutMs: number, token?: string) {
  const headers = token === undefined ? {} : { authorization: `Bearer ${token}` };
  try {
    const answer = await fetch(url, { headers, signal: AbortSignal.timeout(timeoutMs) });
    return { status: answer.status, text: await answer.text() };
  } catch {
    return null;
  }
}

/** It is red if no node is ready. It is never green, because a node stays ready although its users fail. */
async function askReadiness(members: readonly Party[], silent: Set<Party>, probes: Probe[]): Promise<Seen | null> {
  const from = performance.now();
  const answers = await Promise.all(members.map(({ api }) => ask(`${api.url}/readyz`, OVERDUE_MS)));
  for (const [i, { name }] of members.entries())
    if (answers[i]) probes.push({ from, to: performance.now(), node: name, isReady: answers[i].status === 200 });

  silent.clear();
  for (const member of members.filter((_, i) => answers[i] === null)) silent.add(member);
  if (answers.every((answer) => answer === null)) return null;
  const gist = `/readyz: ${members.map(({ name }, i) => `${name} ${answers[i]?.status ?? 'silent'}`).join(', ')}`;
  const refusal = answers.find((answer) => answer !== null && answer.status !== 200)?.text.trim() ?? '';
  const signal = answers.some((answer) => answer?.status === 200) ? 'amber' : 'red';
  return { signal, gist, words: `${gist} ${refusal}` };
}

/** It is never green, because each rule waits before it fires. Days with a long outage wait for their page. */
async function askAlerts(prometheus: Prometheus): Promise<Seen | null> {
  const firing = await prometheus.query('ALERTS{alertstate="firing"}');
  if (firing === null) return null;
  const names = new Set(firing.map(({ alertname, severity }) => `${alertname} (${severity})`));
  const signal = firing.some(({ severity }) => severity === 'critical') ? 'page' : 'amber';
  return { signal, words: `alerts: ${[...names].sort().join(', ') || 'none'}` };
}
