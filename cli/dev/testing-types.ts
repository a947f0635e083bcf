// The public types of `synod/testing`. This file imports nothing, so its declarations check in any project.

/// <reference lib="esnext.disposable" preserve="true" />

export interface StartNetworkOptions {
  /** The number of members. Default: the minimum, which is 4 for `pbft`, and 3 for the other protocols. */
  readonly members?: number | undefined;
  /** Default: `pbft`. */
  readonly protocol?: 'pbft' | 'basic-paxos' | 'multi-paxos' | 'cheap-paxos' | 'fast-paxos' | 'raft' | undefined;
  /** If true, the chain has an issuer, and the HTTP API needs the network's `token`. */
  readonly permissioned?: boolean | undefined;
  /** The application of every member: the path or file URL of a module, `evm`, or `abci`. */
  readonly app?: string | { readonly href: string } | undefined;
  /** The application's arguments. `{replica}` in an argument becomes each member's number, from 0. */
  readonly appOptions?: readonly string[] | undefined;
  /** The application's settings, which the genesis document records as JSON. */
  readonly appSettings?: object | undefined;
  /** Consensus parameters, such as `{ viewTimeoutMs: 1000 }`. */
  readonly parameters?: Readonly<Record<string, number>> | undefined;
  /** How long the start, a restart and `leader()` may each wait for the members. Default: 60,000. */
  readonly timeoutMs?: number | undefined;
}

export interface MemberFacts {
  readonly name: string;
  /** The HTTP API, without a slash at the end. */
  readonly httpUrl: string;
  /** The address for the SDK's `connect`. */
  readonly url: string;
  /** The RPC of `evm` or `abci`, or null. On a permissioned chain, the URL's path is the RPC's secret. */
  readonly rpcUrl: string | null;
  /** The id of the member's latest process. */
  readonly pid: number;
  /** The program and arguments that start the member. That process stops when its standard input ends. */
  readonly command: readonly string[];
}

/** The line of `synod dev --json`. */
export interface NetworkFacts {
  /** The network's folder, for the option `--network` of the commands. */
  readonly directory: string;
  readonly protocol: string;
  readonly chainId: string;
  readonly genesisFile: string;
  /** On a permissioned chain, a bearer token with a grant, and with all roles at every member. Otherwise null. */
  readonly token: string | null;
  /** An unencrypted key for the SDK and the commands. On a permissioned chain, the key has a grant. */
  readonly clientKeyFile: string;
  /** On a permissioned chain, the issuer's unencrypted key. Otherwise null. */
  readonly issuerKeyFile: string | null;
  readonly members: readonly MemberFacts[];
}

export interface TestMember extends MemberFacts {
  /** The member's log, with one JSON object in each line. `stop()` removes the file. */
  readonly logFile: string;
  /** Simulates a crash with SIGKILL. Resolves when the process has ended. */
  kill(): Promise<void>;
  /** Freezes the process with SIGSTOP. Its connections stay open, and get no answers. */
  pause(): Promise<void>;
  /** Lets a paused process continue. */
  resume(): Promise<void>;
  /**
   * Kills the member if it runs, and starts it with the same data and ports.
   * Resolves when the member serves. If too few members run for a quorum, resolves when the member answers.
   */
  restart(): Promise<void>;
}

export interface TestNetwork extends NetworkFacts, AsyncDisposable {
  /** The bytes of the genesis document, as the SDK takes them. */
  readonly genesis: Uint8Array;
  readonly members: readonly TestMember[];
  /** Returns the member that leads. If the leader is killed or paused, waits for the next one. */
  leader(): Promise<TestMember>;
  /** Ends all processes, and removes the folder. A second call does nothing more. */
  stop(): Promise<void>;
}
