// The contract between synod and an application (a ledger). It has the role that ABCI has for CometBFT.
//
// synod orders opaque bytes first, and the application judges them afterwards. No replica executes a block before it
// votes, so a decided block may hold invalid transactions.
// The application must give those no effect, and must not fail.
//
// synod runs the application in a process of its own, and calls one method at a time:
//   open      once at each start; returns the height and the hash of the stored state
//   execute   for each later block, in order; returns the new hash
//   admit     between blocks, to refuse junk before it is ordered
//   query     between blocks, to read the state
//   close     at a clean stop
//
// The application's duties:
//   1. Be deterministic. The same blocks must give the same hash on every member: no clock, randomness or local option.
//   2. Store a block's effects and its height atomically. After a crash, synod continues from the height of `open`.
//   3. Make the hash commit to the whole state. Members sign it, and a user's proof of a value leads to it.
//
// Example: the application has stored block 41, and crashes in block 42. synod starts it again, `open` returns height
// 41, and `execute` gets block 42 a second time. Its effects are stored once. Most authors extend the class `Ledger`,
// which does the second and third duty for them.

import type { Refusal } from '../../client/ledger/refusal.ts';
import type { UserKey } from '../../keys/user-key.ts';

export type { Refusal };

type Eventually<Value> = Value | Promise<Value>;

/**
 * A deterministic state machine: every answer depends on the blocks so far, and on nothing else.
 * The default export of an application's module is a class that implements this, with a constructor that takes no
 * arguments. synod calls one method at a time, and waits for its result.
 */
export interface Application {
  /** 1 to 32 characters of a-z, 0-9 and -. Default: `app`. */
  readonly name?: string;
  /**
   * The values of `block.version` that this code executes. Default: `[1]`.
   * New code adds a version, and must give the same hashes as before until a block has that version.
   * synod reads this after `open`.
   */
  readonly versions?: readonly number[];
  /**
   * If true, the transactions that `block.skipped` names stay in `block.transactions`, and `execute` must refuse them.
   * `Ledger` sets this, to give them outcomes.
   */
  readonly refusesSkipped?: boolean;
  /**
   * If true, this code obeys `block.keepsIds`, and a new chain sets that. Other code pauses at such a block.
   * `Ledger` sets this.
   */
  readonly canKeepIds?: boolean;
  /** Opens the durable state, and returns its position. A new state has height 0. */
  open(chain: AppContext): Eventually<OpenedState>;
  /**
   * Executes the block above the current position, and stores its effects and its height atomically.
   * An invalid transaction must have no effect, and must not throw.
   * If this method throws, synod restarts the application.
   */
  execute(block: OrderedBlock): Eventually<Executed>;
  /**
   * Judges a submitted transaction without any state. This only saves work:
   * `execute` may still get transactions that `admit` refuses.
   */
  admit?(transaction: Uint8Array): Eventually<'valid' | Refusal>;
  /**
   * Answers `GET /v1/query/PATH` from the current state. `path` has no leading slash.
   * The node may give the same answer to equal questions until the next block.
   */
  query?(path: string, data: Uint8Array): Eventually<Answer | Refusal>;
  /**
   * Runs last in a clean stop, for up to 15 seconds. Then synod kills every process that the application has started.
   * A crash skips this.
   */
  close?(): Eventually<void>;
  /** With snapshots, a new member starts from a certified state instead of the first block. */
  readonly snapshots?: Snapshots;
  /**
   * Instead of `snapshots`: writes the current state into one new file. Without either, synod keeps the whole log.
   * The file is in the state's directory. Names that begin with `.synod-` are no part of the state.
   * If the file holds a slightly earlier state, return its position.
   */
  export?(file: string): Eventually<void> | Eventually<Position>;
  /** Fills a new, empty state from such a file. The file is untrusted: compute the returned hash from its content. */
  import?(file: string, certified: Position): Eventually<Position>;
  /** Without this, nothing checks the stored state, and synod reports it as not checked. */
  readonly healing?: Healing;
}

/**
 * Finds damage on the disk. If any method of an application throws an error whose `code` is `state-damaged`, synod
 * records the damage, and builds the state again.
 */
export interface Healing {
  /**
   * Checks a part of the state as it is on the disk, in some tens of milliseconds, and throws if the part is damaged.
   * Returns the cursor of the next part, or null after the last. The first cursor is ''. Blocks run between the calls.
   */
  scrub(cursor: string): Eventually<string | null>;
  /**
   * For an application with outcomes: stores the true ones of a batch, and returns which are still lacking.
   * The batch is untrusted. It is an answer to the query `synod/batch`, or empty; or null if no source has any more.
   * Outcomes of blocks below `lowest` are not needed.
   */
  fill?(batch: Uint8Array | null, lowest: number): Eventually<Lack | null>;
}

export interface Lack {
  /** The outcomes just below this number are wanted next. */
  readonly end: number;
  /** True if they are damaged, and false if a snapshot has skipped them. */
  readonly isDamaged: boolean;
}

export interface ChainFacts {
  /** 32 bytes. Make it a part of everything that users sign. */
  readonly chainId: Uint8Array;
  readonly name: string;
  /**
   * An existing directory that only this copy of the application uses.
   * Leave alone the names in it that begin with `synod-` or `.synod-`.
   */
  readonly directory: string;
  /**
   * Call this often during long work, such as a migration in `open`: it starts the time limit anew.
   * `admit` and `query` get no more time.
   */
  progress?(): void;
  /**
   * Call this before each transaction, and with null after the last. If a transaction fails or hangs, `synod why` then
   * names it. Give its position in `block.transactions`, or its bytes if it was deferred from an earlier block.
   */
  executing?(transaction: number | Uint8Array | null): void;
  /**
   * Present in a check or a test.
   * Call this with the steps of each block, so that a finding can name a transaction and a key.
   */
  trace?(steps: readonly TracedStep[]): void;
}

export interface TracedStep {
  /** A transaction's position in `block.transactions`, or the name of a hook or a timer. */
  readonly name: number | string;
  /** The written keys, each with its new value as JSON, or with null. */
  readonly writes?: readonly (readonly [key: string, text: string | null])[];
  /** As JSON. */
  outcome?: string;
  /** The stack of an exception that has become a refusal. */
  error?: string;
}

/** The argument of `open`. */
export interface AppContext extends ChainFacts {
  /**
   * The settings in the genesis document, as JSON text, or `{}`. They never change, so build the first state from them.
   */
  readonly settings: string;
  /**
   * The operator's arguments for this node, such as a port. They differ between nodes, so no result may depend on them.
   */
  readonly options: readonly string[];
  /**
   * Starts a program, whose output goes to the log. If the program ends, the application is restarted.
   * A clean stop sends it SIGTERM after `close`, and waits. The returned `stop` does the same earlier.
   *
   * @throws the system's error, such as `ENOENT`, if the program cannot be started.
   */
  start(command: readonly string[]): Promise<{ stop(): Promise<void> }>;
  /** Has the application restarted, with this reason in the log. This is for faults outside a call. */
  fail(reason: string): void;
  /**
   * Absent in a copy that only restores or checks a state.
   * Such a copy may run beside the real one, so it must open no port.
   */
  readonly node?: AppNode | undefined;
}

/**
 * Submits under the node's replica key. A member's key needs no grant, but a suspended member gets `not-granted`.
 * So does an observer on a permissioned chain, unless its key has a grant. An observer that is cut off or behind gets
 * `busy`.
 */
export interface AppNode {
  /**
   * Returns the height of the block that holds the transaction. Transactions are ordered as they were submitted, and
   * skip this node's `admit`. The members' `admit` judges those of an observer.
   * `execute` must not wait for this.
   *
   * @throws Error whose `code` is `not-granted`, `busy`, `too-large`, `app-refused` or another refusal. After
   *   `unknown` or `app-refused`, the transaction may still be ordered.
   */
  submit(transaction: Uint8Array): Promise<number>;
  /**
   * Submits a no-op, and returns the height of its block. A quiet chain has no blocks, so this is how `block.time`
   * moves on.
   *
   * @throws Error with a code of {@link AppNode.submit}.
   */
  tick(): Promise<number>;
  /**
   * Returns the lowest block that this node's log keeps, as of the last `execute`.
   * Records about earlier blocks may be dropped.
   */
  lowest?(): number;
  /** The source of `quorumTime`. A stand-in for a node in a test may leave this out, and then has the host's clock. */
  time?(): number | null;
  /**
   * Returns null if the node's `/readyz` succeeds, and otherwise a code. The code is `replaying` until the application
   * has executed the blocks that the log had at its start.
   */
  whyNotReady?(): string | null;
  /**
   * Calls the listener once: now if the chain has ever had issuers, and otherwise before the first block that needs a
   * grant. From then on, a port of the application must not serve callers without a credential.
   */
  onPermissioned?(listener: () => void): void;
}

export interface Position {
  readonly height: number;
  /** The application hash: 32 bytes that commit to the whole state. */
  readonly hash: Uint8Array;
}

/** synod refuses a state whose chain or last block is not that of its log. Store both with the height, if you can. */
export interface OpenedState extends Position {
  readonly chainId?: Uint8Array | undefined;
  /** The hash of the block at `height`. */
  readonly blockHash?: Uint8Array | undefined;
  /** As in `Executed`. */
  readonly durable?: number;
}

export interface OrderedBlock {
  readonly height: number;
  readonly hash: Uint8Array;
  /** Milliseconds since 1970, as the replicas have agreed. Use this instead of a clock. */
  readonly time: number;
  /**
   * The version and the settings, as JSON text, that the operators have signed for this block. Otherwise 1 and `{}`.
   */
  readonly version: number;
  readonly settings: string;
  /** True if the operators have signed that the ids of transactions are kept for ever by default. */
  readonly keepsIds?: boolean | undefined;
  /** In order, without synod's own control and no-op transactions. May be empty. */
  readonly transactions: readonly Uint8Array[];
  /**
   * For each transaction: the client key, of 32 bytes, that has signed its bundle. On an open chain keys cost nothing.
   */
  readonly submitters: readonly Uint8Array[];
  /**
   * The replica keys of the members of this block's epoch, in hex, and the number of them that makes a quorum.
   * A member's application submits under that key. Absent in a test without a network.
   */
  readonly membership?: { readonly members: readonly string[]; readonly quorum: number } | undefined;
  /**
   * For each transaction: its index in the whole block, as a receipt has it.
   * Absent if that is its position in `transactions`.
   */
  readonly indexes?: readonly number[] | undefined;
  /**
   * The hashes (`transactionHash`) of the transactions that the operators have signed to skip. Absent if there is none.
   * A hash is here from the first block of its skip on, and in all later blocks, so the same bytes never run again.
   * synod leaves these transactions out of `transactions`, and gives them the result `skipped`.
   * An application that defers transactions must first drop these from the ones that it has deferred.
   */
  readonly skipped?: readonly Uint8Array[] | undefined;
}

export interface Executed extends Position {
  /** One for each transaction of the block. */
  readonly results?: readonly Result[];
  /** True if work without a transaction, such as a timer, has thrown or passed a limit. `synod why` then warns. */
  readonly timerThrew?: boolean;
  /** For the metric `synod_app_debt_seconds`. The EVM driver sets it. */
  readonly debtSeconds?: number;
  /** `open` returns at least this height after a power failure. synod keeps the blocks above it. Default: `height`. */
  readonly durable?: number;
}

export type Result = 'applied' | Refusal;

export interface Answer {
  /** Null if the state has no such value. */
  readonly value: Uint8Array | null;
  /** Proves the value against the application hash. */
  readonly proof?: Uint8Array;
}

export interface Snapshot extends Position {
  /** The number of chunks. Each has 1 MiB at most. */
  readonly chunks: number;
}

export interface Snapshots {
  /**
   * Copies the current state, or a slightly earlier one.
   * `kept` has the heights of the earlier copies that must stay readable, three at most. Delete the other copies.
   * No copy needs to outlast the process.
   */
  take(kept?: readonly number[]): Eventually<Snapshot>;
  /**
   * If the copy is made in the background: false while `chunk` would have to wait.
   * synod then goes on with blocks, and asks again.
   */
  isReady?(snapshot: Snapshot, index: number): boolean;
  chunk(snapshot: Snapshot, index: number): Eventually<Uint8Array>;
  /**
   * Checks an untrusted chunk against the certified hash, and returns whether more chunks follow. Must not throw.
   * `previous` is the verified chunk before this one, or null. All nodes must cut one state into the same chunks.
   * With this method, synod leaves a lying source at once, and continues a download at another source.
   */
  verify?(certified: Position, chunk: Uint8Array, previous: Uint8Array | null): Eventually<'more' | 'last' | 'wrong'>;
  /**
   * Fills a new, empty state. The chunks are untrusted: compute the returned hash from their content.
   * synod compares it with the certified hash.
   */
  restore(snapshot: Snapshot, chunks: AsyncIterable<Uint8Array>): Eventually<Position>;
}

/**
 * The argument of `export function* samples(context)`.
 * A module may export this generator of transactions for `synod app check`.
 */
export interface SampleContext {
  readonly chainId: Uint8Array;
  /** Returns a whole number from 0 up to, but without, `below`. The check's seed decides it. */
  random(below: number): number;
  /** Signs the body with a new id, for the time of the block that the check is making. */
  sign(user: UserKey, body: Readonly<Record<string, unknown>>): Uint8Array;
}
