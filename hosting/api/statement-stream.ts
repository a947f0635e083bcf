// Pushes this member's statements to one subscriber. A statement is the signed hash of the application's state
// at one height. hosting/execution/peers.ts is the other end, and explains the design.
//
// A subscription is a range of heights, not a time. So it needs no timer, and costs nothing while the chain is quiet.
// Each statement is charged to the subscriber's time account, and the stream pauses while that time account owes too
// much.

import type { StateStatement } from '../../client/app-forms.ts';
import { hexToBytes } from '../../client/json.ts';
import { statementPayload } from '../../client/ledger/state-statement.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import type { TimeAccount } from '../../daemon/access/budget.ts';
import type { OnFailure } from '../../daemon/gateway/failures.ts';
import { type FollowApp, STATEMENTS_DUE_MAX } from '../../protocol/wire/client-messages.ts';
import { encodeFrame } from '../../protocol/wire/codec.ts';
import type { AppService } from '../execution/app-service.ts';

type Source = Pick<AppService, 'height' | 'watchers' | 'signedStatementAt'>;

export class StatementStream {
  readonly #app: Source;
  readonly #account: TimeAccount;
  readonly #send: (frame: Bytes) => void;
  readonly #onFailure: OnFailure;
  /** The statements from `#next` on and below `#end` are due. */
  #next = 0;
  #end = 0;

  constructor(app: Source, account: TimeAccount, send: (frame: Bytes) => void, onFailure: OnFailure) {
    this.#onFailure = onFailure;
    this.#app = app;
    this.#account = account;
    this.#send = send;
  }

  /** A range that begins where the last one ends extends it. Any other range replaces it. */
  subscribe({ from, count }: FollowApp): void {
    const extendsRange = from === this.#end;
    if (!extendsRange) this.#next = from;
    this.#end = from + count;
    this.#next = Math.max(this.#next, this.#end - STATEMENTS_DUE_MAX);

    this.#app.watchers.add(this.#pushDueStatements);
    this.#pushDueStatements();
  }

  stop(): void {
    this.#end = this.#next;
    this.#app.watchers.delete(this.#pushDueStatements);
  }

  /** Pushes the due statements. Does not wait for one before it signs the next, so that they share a write. */
  readonly #pushDueStatements = (): void => {
    const account = this.#account;
    while (this.#hasDueStatement()) {
      if (account.deferIfOverdrawn(this.#pushDueStatements)) return;

      account.charge(account.prices.frame);
      this.#pushStatement(this.#next++).catch(this.#onFailure);
    }
  };

  /** True if the next height is subscribed, and the application has executed it. */
  #hasDueStatement(): boolean {
    return this.#next < this.#end && this.#next <= this.#app.height;
  }

  async #pushStatement(height: number): Promise<void> {
    const statement = await this.#app.signedStatementAt(height, this.#account);
    if (statement) this.#send(encodeStatementFrame(statement));
  }
}

function encodeStatementFrame(statement: StateStatement): Bytes {
  const { key, signature } = statement;
  const payload = statementPayload(statement);
  return encodeFrame({ kind: 'app-statement', payload, sender: hexToBytes(key), signature: hexToBytes(signature) });
}
