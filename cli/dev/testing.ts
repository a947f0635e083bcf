// `synod/testing`: starts a network of real processes from a test, in any test runner.
//
// A test's process is a bad place to run a network. It may have fake timers, loaders and signal handlers, and it may
// be killed at any moment. So this file only starts a supervisor (testing-supervisor.ts), and sends it calls:
//
//   test --- IPC channel ---> supervisor ---> one `synod start` for each member ---> its application
//
// Two invariants hold:
//   - The network lasts as long as the channel. `stop()` closes the channel, and so does any end of the test's process.
//     The supervisor then kills the members, including paused ones, and removes their folder.
//   - The supervisor keeps the test's process alive only during a call. So a forgotten `stop()` hangs no runner.
//
// This file sets no timer, installs no handler on the process, and loads no native module.

import { type ChildProcess, spawn } from 'node:child_process';
import type { Socket } from 'node:net';
import { NO_DEBUGGER } from '../../daemon/process/debugger.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { type Deferred, deferred } from '../../daemon/shared/deferred.ts';
import { readBoundedFile } from '../../keys/text-file.ts';
import type { SupervisorAnswer, SupervisorCall, SupervisorFailure } from './testing-calls.ts';
import type { MemberFacts, NetworkFacts, StartNetworkOptions, TestMember, TestNetwork } from './testing-types.ts';

export type { MemberFacts, NetworkFacts, StartNetworkOptions, TestMember, TestNetwork } from './testing-types.ts';

const GENESIS_BYTES_MAX = 1 << 20;
const STDERR_CHARS_MAX = 4_096;

/** The error of every call of `synod/testing`. Its message has the cause, the code and the remedy. */
export class TestNetworkError extends Error {
  override readonly name: string = 'TestNetworkError';
  /** A code of docs/reference/errors.md. */
  readonly code: string;
  readonly remedy: string;

  constructor({ code, sentence, remedy }: { code: string; sentence: string; remedy: string }) {
    super(`${sentence} [${code}]\n${remedy}`.trim());
    this.code = code;
    this.remedy = remedy;
  }
}

/**
 * Starts a new network on free ports and in a temporary folder. Resolves when every member serves.
 * @throws {@link TestNetworkError} after all processes and files of the failed start are gone
 */
export async function startNetwork(options: StartNetworkOptions = {}): Promise<TestNetwork> {
  requireJsonValues(options);
  const supervisor = new Supervisor();

  try {
    const facts = await supervisor.call<NetworkFacts>({ action: 'start', options });
    const members = facts.members.map((member) => createMember(supervisor, member, facts.directory));
    const stop = () => supervisor.stop();
    const leader = async () => members[await supervisor.call<number>({ action: 'leader' })]!;
    const genesis = readBoundedFile(facts.genesisFile, GENESIS_BYTES_MAX);
    return { ...facts, genesis, members, leader, stop, [Symbol.asyncDispose]: stop };
  } catch (error) {
    await supervisor.stop();
    throw error;
  }
}

function createMember(supervisor: Supervisor, facts: MemberFacts, directory: string): TestMember {
  const member = {
    ...facts,
    logFile: `${directory}/${facts.name}.log`,
    kill: () => supervisor.call<void>({ action: 'kill', member: facts.name }),
    pause: () => supervisor.call<void>({ action: 'pause', member: facts.name }),
    resume: () => supervisor.call<void>({ action: 'resume', member: facts.name }),
    async restart(): Promise<void> {
      member.pid = await supervisor.call<number>({ action: 'restart', member: facts.name });
    },
  };
  return member;
}

/** Returns the test's environment, without what configures the test's own Node or its commands of synod. */
function supervisorEnvironment(): NodeJS.ProcessEnv {
  const isForTestOnly = (name: string) =>
    /^(SYNOD_|NODE_OPTIONS$|NODE_TEST_|WATCH_REPORT_DEPENDENCIES$)/.test(name) && name !== 'SYNOD_PORTS';
  const inherited = Object.entries(process.env).filter(([name]) => !isForTestOnly(name));
  // Node would pass on NODE_V8_COVERAGE if the variable were only left out.
  return { ...Object.fromEntries(inherited), NODE_V8_COVERAGE: '' };
}

const stoppedFailure: SupervisorFailure = {
  code: 'network-stopped',
  sentence: 'the network is stopped',
  remedy: 'Await each call before stop(), or start a new network.',
};

/** The test's end of the channel to the supervisor's process. */
class Supervisor {
  readonly #child: ChildProcess;
  readonly #openCalls = new Map<number, Deferred<SupervisorAnswer>>();
  readonly #ended = deferred<void>();
  #nextId = 0;
  #stderr = '';
  /** Null while the supervisor takes calls. */
  #endFailure: SupervisorFailure | null = null;

  constructor() {
    // With its own process group, the supervisor outlives a signal to the runner's group, and can clean up.
    this.#child = spawn(process.execPath, [NO_DEBUGGER, modulePath('cli/dev/testing-supervisor.ts')], {
      env: supervisorEnvironment(),
      stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
      detached: true,
    });

    const stderr = this.#child.stderr as Socket | null;
    stderr?.unref().setEncoding('utf8');
    stderr?.on('data', (text: string) => {
      this.#stderr = `${this.#stderr}${text}`.slice(-STDERR_CHARS_MAX);
    });

    this.#child.on('message', (answer: SupervisorAnswer) => this.#openCalls.get(answer.id)?.resolve(answer));
    this.#child.on('exit', (code, signal) => this.#onEnd(signal ?? `exit code ${code}`));
    this.#child.on('error', (error) => this.#onEnd(error.message));
  }

  async call<Result>(call: SupervisorCall): Promise<Result> {
    if (this.#endFailure !== null) throw new TestNetworkError(this.#endFailure);

    const id = this.#nextId++;
    const answer = deferred<SupervisorAnswer>();
    this.#openCalls.set(id, answer);
    this.#updateKeepAlive();
    // If the channel is broken, the supervisor's exit follows, and gives a better reason.
    this.#child.send?.({ id, call }, () => undefined);

    const { result, failure } = await answer.promise;
    this.#openCalls.delete(id);
    this.#updateKeepAlive();
    if (failure !== undefined) throw new TestNetworkError(failure);
    return result as Result;
  }

  /** Resolves when the supervisor has cleaned up and ended. */
  stop(): Promise<void> {
    this.#endFailure ??= stoppedFailure;
    this.#updateKeepAlive();
    if (this.#child.connected) this.#child.disconnect();
    return this.#ended.promise;
  }

  #updateKeepAlive(): void {
    const isAwaited = this.#openCalls.size > 0 || this.#endFailure !== null;
    this.#child[isAwaited ? 'ref' : 'unref']();
    this.#child.channel?.unref();
  }

  #onEnd(reason: string): void {
    this.#endFailure ??= {
      code: 'network-stopped',
      sentence: `the network's supervisor has ended with ${reason} ${this.#stderr}`.trim(),
      remedy: 'Check that the machine has enough memory, and that `synod dev` runs on it.',
    };
    for (const [id, { resolve }] of this.#openCalls) resolve({ id, failure: this.#endFailure });
    this.#ended.resolve();
  }
}

/** Throws unless the channel can carry the options. JSON would silently drop a function, such as a class as `app`. */
function requireJsonValues(options: unknown): void {
  const refuseFunctions = (name: string, value: unknown): unknown => {
    if (typeof value === 'function') throw new Error(`${name} is a function`);
    return value;
  };

  try {
    JSON.stringify(options, refuseFunctions);
  } catch (error) {
    const remedy = 'Give only JSON values, and an application as the path of its module.';
    throw new TestNetworkError({ code: 'usage', sentence: `startNetwork: ${(error as Error).message}`, remedy });
  }
}
