// The application as the APIs see it: admission, queries, statements, snapshots, and the comparison with other members.

import { setMaxListeners } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { type StateAtHeight, type StateStatement, statementPayload } from '../../client/ledger/state-statement.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { toHex } from '../../crypto/bytes.ts';
import type { AppProgress, AppTrouble } from '../../inspect/why/diagnosis.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { QueryApp } from '../../protocol/wire/client-messages.ts';
import { reasonOf } from '../../storage/errors.ts';
import type { Account } from '../access/budget.ts';
import type { AppGate, AppVerdict } from '../gateway/app-gate.ts';
import type { GatewayOptions } from '../gateway/gateway.ts';
import type { ReplicaPort } from '../ports.ts';
import { Agreement } from './agreement.ts';
import type { AppProcess } from './app-process.ts';
import { Executor, type ExecutorParts, isForApp } from './executor.ts';
import { Peers } from './peers.ts';
import { Recent } from './recent.ts';
import { Offers } from './snapshots.ts';

const CATCH_UP_MS = 2_000;
const MEASURE_MS = 1_000;
/** Calls that may wait in the application's process. */
const BACKLOG_MAX = 512;
const JUDGED_BYTES_MAX = 16 << 20;

type Parts = Omit<ExecutorParts, 'peers' | 'signal' | 'opened' | 'reached'> &
  Pick<GatewayOptions, 'publicKey' | 'signStatement'> & {
    readonly epochs: EpochChain;
    readonly readingKey: () => SecretKey;
    /** Called for each submission that the application cannot judge. */
    readonly refused: () => void;
  };

export class AppService implements AppGate {
  readonly executor: Executor;
  readonly statements: Statements;
  readonly #parts: Parts;
  readonly #agreement: Agreement;
  readonly #closing = new AbortController();
  readonly #measuring = setInterval(() => this.#measure(), MEASURE_MS).unref();
  #offers: Offers | null = null;
  #judgedBytes = 0;

  constructor(parts: Parts) {
    const { signal } = this.#closing;
    setMaxListeners(0, signal);
    this.#parts = parts;
    const peers = new Peers(parts.config, parts.epochs, parts.readingKey, signal);
    this.statements = new Statements(parts);
    this.executor = new Executor({
      ...parts,
      peers,
      signal,
      opened: () => this.#agreement.readMark(),
      reached: (state) => this.#reached(state),
    });
    const isLate = () => this.#isBehind || parts.replica.explain().phase === 'catching-up';
    this.#agreement = new Agreement({ ...parts, peers, signal, executor: this.executor, isLate });
  }

  async close(): Promise<void> {
    this.#closing.abort();
    clearInterval(this.#measuring);
    await Promise.all([this.executor.ended, this.#agreement.ended]);
  }

  get progress(): AppProgress {
    return { ...this.#agreement.progress, holdsLog: this.executor.holdsLog };
  }

  get trouble(): AppTrouble | null {
    const { difference } = this.#agreement;
    if (difference?.isWrong) return { stage: 'diverged', height: difference.height };
    const { trouble, height, isStuck, mismatch } = this.executor;
    const stage = trouble ?? (isStuck ? 'hung' : this.#isBehind ? 'behind' : null);
    return stage === null ? null : { stage, height, ...(mismatch && { mismatch }) };
  }

  get #isBehind(): boolean {
    const { replica, config } = this.#parts;
    return replica.head().height - this.executor.height > config.limits.appLagBlocksMax;
  }

  /** The process, if it can take a call from a client. */
  get #available(): AppProcess | null {
    const { process } = this.executor;
    return process !== null && process.backlog < BACKLOG_MAX ? process : null;
  }

  /** [APP-3] Operators must be able to change the network while no application runs, so control transactions always pass. */
  admit(transactions: readonly Bytes[], account: Account): AppVerdict | Promise<AppVerdict> {
    if (!transactions.some(isForApp)) return 'sound';
    const app = this.#available;
    const isDown = app === null || this.executor.trouble !== null;
    if (isDown || this.#isBehind || this.#judgedBytes > JUDGED_BYTES_MAX) return this.#busy();
    if (!app.has.admit) return 'sound';
    const bytes = transactions.reduce((sum, { length }) => sum + length, 0);
    this.#judgedBytes += bytes;
    return app
      .admit(transactions.filter(isForApp), (micros) => account.charge(micros))
      .catch(() => this.#busy())
      .finally(() => {
        this.#judgedBytes -= bytes;
      });
  }

  #busy(): AppVerdict {
    this.#parts.refused();
    return 'busy';
  }

  /** [APP-5] Returns null if the application cannot answer now. */
  query(path: string, data: Bytes, account: Account) {
    return account.run(async () => {
      const app = this.#agreement.difference?.isWrong ? null : this.#available;
      return (await app?.query(path, data, (micros) => account.surcharge(micros)).catch(() => null)) ?? null;
    });
  }

  /** [APP-2] A failure to sign must not end the node. */
  #reached(state: StateAtHeight): void {
    this.#agreement.reached(state.height);
    try {
      this.statements.reached(state);
    } catch (error) {
      this.#parts.logger.warn({ height: state.height, error: reasonOf(error) }, 'no statement at this checkpoint');
    }
  }

  /** Returns the statement for a checkpoint or a recent height of the current epoch. Null for other heights, and on an observer. */
  statement(height: number, account: Account): StateStatement | null {
    const kept = this.statements.kept(height);
    const state = this.executor.states.get(height);
    if (kept !== null || state === undefined) return kept;
    account.surcharge(account.prices.frame);
    return this.statements.sign(state);
  }

  async answer({ what, height, part }: QueryApp, account: Account): Promise<Bytes | null> {
    const json = (value: object | null) => value && Buffer.from(JSON.stringify(value));
    // Under load, the asker is often a few blocks ahead of this application.
    if (this.executor.height < height) await this.executor.reach(height, pause(CATCH_UP_MS));
    if (what === 'statement') return json(this.statement(height, account));
    const app = this.#available;
    if (app === null || !app.has.snapshots) return null;
    if (this.#offers?.app !== app) this.#offers = new Offers(app);
    const bill = (micros: number) => account.charge(micros);
    const found =
      what === 'part' ? this.#offers.part(height, part, bill) : this.#offers.atLeast(height, bill).then(json);
    return await found.catch(() => null);
  }

  #measure(): void {
    const { meter } = this.#parts;
    const { certified, waitingMs } = this.progress;
    meter.gauge('synod_app_up', Number(this.executor.process !== null && this.trouble === null));
    meter.gauge('synod_app_diverged', Number(this.#agreement.difference !== null));
    meter.gauge('synod_app_uncertified_ms', waitingMs);
    if (certified !== null) meter.gauge('synod_app_certified_height', certified);
  }
}

const CHECKPOINTS_MAX = 4_096;

type StatementParts = Pick<GatewayOptions, 'publicKey' | 'signStatement'> & {
  readonly replica: Pick<ReplicaPort, 'document' | 'self'>;
};

/** [APP-6] This member's statements of the application hash: signed at each checkpoint, and on request. */
class Statements {
  /** The height of the last checkpoint that this member has signed. */
  lastCheckpoint = 0;
  readonly #parts: StatementParts;
  readonly #kept = new Recent<StateStatement>(CHECKPOINTS_MAX);

  constructor(parts: StatementParts) {
    this.#parts = parts;
  }

  reached(state: StateAtHeight): void {
    if (state.height % this.#parts.replica.document.parameters.checkpointInterval !== 0) return;
    const statement = this.sign(state);
    if (statement === null) return;
    this.#kept.set(state.height, statement);
    this.lastCheckpoint = state.height;
  }

  /** Returns the statement of a checkpoint, unless the epoch or the key has changed since. */
  kept(height: number): StateStatement | null {
    const { replica, publicKey } = this.#parts;
    const found = this.#kept.get(height);
    return found?.epoch === replica.document.epoch && found.key === toHex(publicKey()) ? found : null;
  }

  /** Returns null below the current epoch, and on an observer. */
  sign(state: StateAtHeight): StateStatement | null {
    const { replica, publicKey, signStatement } = this.#parts;
    const { epoch, start, members } = replica.document;
    if (state.height < start.height || members[replica.self] === undefined) return null;
    const signature = signStatement('app-statement', statementPayload(epoch, state));
    return { ...state, epoch, key: toHex(publicKey()), signature: toHex(signature) };
  }
}
