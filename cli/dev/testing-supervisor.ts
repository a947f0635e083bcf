// The process that runs one network for `synod/testing`, and answers the test's calls. testing.ts explains the design.
//
// All files are in one temporary folder. Every descendant inherits a mark in its environment, so the applications and
// their programs can be killed with the members.

import { randomUUID } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { resolveAppModule } from '../../daemon/process/project-files.ts';
import { killMarkedProcesses } from '../../hosting/process/process-tree.ts';
import { END_SIGNALS } from '../shared/cluster.ts';
import { checkDriver } from '../shared/drivers.ts';
import { CommandError, explainError, usageError } from '../shared/errors.ts';
import { createFile } from '../shared/output-files.ts';
import { fetchStatus } from '../shared/replica-http.ts';
import { appArgumentsFor, createDevNetwork, type DevMember, planDevProcesses } from './dev-network.ts';
import { Reaper } from './dev-reaper.ts';
import { DevCluster, POLL_MS, REQUEST_MS_MAX } from './dev-serving.ts';
import type { SupervisorAnswer, SupervisorCall, SupervisorRequest } from './testing-calls.ts';
import { type CheckedStartOptions, checkStartOptions } from './testing-options.ts';
import type { NetworkFacts } from './testing-types.ts';

/** These names do not begin with SYNOD_, because an application inherits no such variable. */
const NETWORK_MARK = 'TEST_NETWORK_OF_SYNOD';
const MEMBER_MARK = 'TEST_MEMBER_OF_SYNOD';
const START_ATTEMPTS_MAX = 5;

class SupervisedNetwork {
  readonly #options: CheckedStartOptions;
  readonly #mark = randomUUID();
  readonly #folder = mkdtempSync(join(tmpdir(), 'synod-test-'));
  readonly #reaper = new Reaper(this.#folder);
  readonly #paused = new Set<string>();
  #cluster: DevCluster | undefined;
  #isStopping = false;

  constructor(options: CheckedStartOptions) {
    this.#options = options;
    // The reaper has started already, so it has no mark.
    process.env[NETWORK_MARK] = this.#mark;
    process.env.TMPDIR = this.#folder;
  }

  /** If another program takes a port before its member has it, begins again with other ports. */
  async start(): Promise<NetworkFacts> {
    const { app, appOptions: args = [], members: count, timeoutMs } = this.#options;
    const module = app && resolveAppModule(app);
    await checkDriver(module, appArgumentsFor(0, args));
    const appSettings = this.#writeAppSettings();

    for (let attempt = 1; ; attempt++) {
      const directory = join(this.#folder, `net-${attempt}`);
      await createDevNetwork(directory, { ...this.#options, count, args, appSettings });
      const plan = await planDevProcesses(directory, { module, args, isForTest: true });
      if (this.#isStopping) throw new CommandError({ code: 'network-stopped', sentence: 'the network is stopped' });

      const members = plan.members.map((member) => ({
        ...member,
        logFile: join(directory, `${member.name}.log`),
        variables: { [MEMBER_MARK]: this.#markOf(member.name) },
      }));
      this.#cluster = new DevCluster({ ...plan, members }, this.#reaper);
      this.#cluster.startAll();

      try {
        return await this.#cluster.prepareToServe(timeoutMs);
      } catch (error) {
        const isPortTaken = error instanceof CommandError && error.code === 'port-taken';
        if (!isPortTaken || attempt === START_ATTEMPTS_MAX) throw error;
        await this.#killAll();
      }
    }
  }

  async kill(name: string): Promise<void> {
    this.#paused.delete(name);
    await this.#cluster?.kill(name);
    await killMarkedProcesses(this.#markOf(name), MEMBER_MARK);
  }

  setPaused(name: string, isPaused: boolean): void {
    if (!this.#cluster?.isRunning(name)) throw usageError(`${name} does not run`, 'Call its restart() first.');
    this.#cluster.signal(name, isPaused ? 'SIGSTOP' : 'SIGCONT');
    this.#paused[isPaused ? 'add' : 'delete'](name);
  }

  /** Returns the id of the new process. */
  async restart(name: string): Promise<number | undefined> {
    const cluster = this.#cluster!;
    await this.kill(name);
    // A concurrent restart may have been faster.
    if (!cluster.isRunning(name)) cluster.start(name);

    const member = cluster.plan.members.find((each) => each.name === name)!;
    const deadline = performance.now() + this.#options.timeoutMs;
    await cluster.awaitAnswering(member, deadline);
    if (this.#hasQuorum()) await cluster.awaitServing(member, deadline);
    return cluster.pidOf(name);
  }

  /** Returns the index of the member that calls itself the leader, in the highest view that any member reports. */
  async awaitLeader(): Promise<number> {
    const deadline = performance.now() + this.#options.timeoutMs;
    for (; performance.now() < deadline; await pause(POLL_MS)) {
      const members = this.#listActiveMembers();
      const statuses = await Promise.all(members.map(({ api }) => fetchStatus(api!, REQUEST_MS_MAX)));
      const view = Math.max(...statuses.map((status) => status?.view ?? 0));
      const leader = members.find(({ name }, index) => {
        const status = statuses[index];
        const isSettled = status?.ready === true && (status.phase === 'idle' || status.phase === 'ordering');
        return isSettled && status.view === view && status.primary.name === name;
      });
      if (leader !== undefined) return this.#cluster!.plan.members.indexOf(leader);
    }

    throw new CommandError({
      code: 'no-primary',
      sentence: `no member leads, and ${this.#listActiveMembers().length} of ${this.#options.members} run`,
      remedy: 'Restart or resume members until a quorum runs.',
    });
  }

  /** Kills the members, because nobody needs their data any more. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#killAll();
    rmSync(this.#folder, { recursive: true, force: true, maxRetries: 5 });
    await this.#reaper.dismiss();
  }

  async #killAll(): Promise<void> {
    const cluster = this.#cluster;
    await Promise.all([...(cluster?.members.map(({ name }) => cluster.kill(name)) ?? []), cluster?.close()]);
    await killMarkedProcesses(this.#mark, NETWORK_MARK);
  }

  #writeAppSettings(): string | undefined {
    if (this.#options.appSettings === undefined) return undefined;
    const file = join(this.#folder, 'appSettings.json');
    createFile(file, JSON.stringify(this.#options.appSettings));
    return file;
  }

  /** Ends with a full stop, so that the mark of node-1 is not a prefix of the mark of node-10. */
  #markOf(name: string): string {
    return `${this.#mark}.${name}.`;
  }

  #listActiveMembers(): DevMember[] {
    const cluster = this.#cluster!;
    return cluster.plan.members.filter(({ name }) => cluster.isRunning(name) && !this.#paused.has(name));
  }

  #hasQuorum(): boolean {
    const { protocol, members } = this.#options;
    return this.#listActiveMembers().length > (protocol === 'pbft' ? (2 * members) / 3 : members / 2);
  }
}

let network: SupervisedNetwork | undefined;
let stopping: Promise<never> | undefined;

async function perform(call: SupervisorCall): Promise<unknown> {
  if (call.action === 'start') {
    network = new SupervisedNetwork(checkStartOptions(call.options));
    return network.start();
  }

  if (network === undefined) throw new Error(`${call.action} came before the start`);
  if (call.action === 'leader') return network.awaitLeader();
  if (call.action === 'kill') return network.kill(call.member);
  if (call.action === 'restart') return network.restart(call.member);
  return network.setPaused(call.member, call.action === 'pause');
}

async function answerRequest({ id, call }: SupervisorRequest): Promise<void> {
  const answer: SupervisorAnswer = await perform(call).then(
    (result) => ({ id, result }),
    (error: unknown) => {
      const { code, sentence, remedy } = explainError(error);
      return { id, failure: { code, sentence, remedy: remedy.join('\n') } };
    },
  );
  // If the test has gone, nobody needs the answer.
  process.send?.(answer, undefined, {}, () => undefined);
}

function stopAndExit(): void {
  stopping ??= Promise.resolve(network?.stop()).then(() => process.exit(0));
}

process.on('message', (request: SupervisorRequest) => stopping === undefined && void answerRequest(request));
for (const event of ['disconnect', ...END_SIGNALS]) process.on(event, stopAndExit);
// The test may have gone while this file was loading.
if (!process.connected) stopAndExit();
