// [APP-6] This member's statements of the application hash: signed at each checkpoint, and on request for other heights.

import { type StateAtHeight, type StateStatement, statementPayload } from '../../client/ledger/state-statement.ts';
import { toHex } from '../../crypto/bytes.ts';
import type { GatewayOptions } from '../gateway/gateway.ts';
import type { ReplicaPort } from '../ports.ts';
import { Recent } from './recent.ts';

const CHECKPOINTS_MAX = 4_096;

type Parts = Pick<GatewayOptions, 'publicKey' | 'signStatement'> & {
  readonly replica: Pick<ReplicaPort, 'document' | 'self'>;
};

export class Statements {
  /** The height of the last checkpoint that this member has signed. */
  lastCheckpoint = 0;
  readonly #parts: Parts;
  readonly #kept = new Recent<StateStatement>(CHECKPOINTS_MAX);

  constructor(parts: Parts) {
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
