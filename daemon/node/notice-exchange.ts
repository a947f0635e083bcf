// [AUTH-24] Exchanges notices with each member and source, as their client (access/notices.ts).
//
// One exchange serves both directions, because nobody can dial an observer. This node sends the fingerprints of its
// notices. The peer answers with its own fingerprints, and with the notices that this node lacks. This node then sends
// those that the peer lacks. Neither end remembers anything, so a notice that one end could not accept yet comes again.
//
// The connections serve nothing else, so a slow application or a refused read never delays a revocation.

import type { SecretKey } from '../../keys/keypair.ts';
import { hasNotices } from '../../protocol/base/versions.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { Notices } from '../access/notices.ts';
import type { NodeConfig } from '../config.ts';
import { RemoteNodes } from '../remote/remote-nodes.ts';

/** A notice may pass a member on its way, and must still arrive within 5 s. */
const ROUND_MS = 1_000;
/** Less than a round, so that each round may dial again. */
const REDIAL_MS = 900;

interface ExchangeParts {
  readonly config: NodeConfig;
  readonly epochs: EpochChain;
  readonly key: () => SecretKey;
  readonly notices: Notices;
  /** False while this node only answers, and dials nobody. */
  readonly isNeeded: () => boolean;
}

export class NoticeExchange {
  readonly #parts: ExchangeParts;
  readonly #nodes: RemoteNodes;
  readonly #closing = new AbortController();
  readonly #timer: NodeJS.Timeout;
  /** The ids of the nodes with which an exchange is under way. */
  readonly #busy = new Set<string>();

  constructor(parts: ExchangeParts) {
    const { config, epochs, key, notices } = parts;
    this.#parts = parts;
    this.#nodes = RemoteNodes.fromConfig(config, epochs, key, this.#closing.signal);

    notices.onNews = () => void this.#runRound();
    this.#timer = setInterval(() => void this.#runRound(), ROUND_MS);
    void this.#runRound().then(() => notices.endFirstRound());
  }

  close(): void {
    clearInterval(this.#timer);
    this.#closing.abort();
  }

  async #runRound(): Promise<void> {
    if (!this.#parts.isNeeded() || this.#closing.signal.aborted) return;
    this.#nodes.maintainConnections();

    const idle = this.#nodes.ids.filter((id) => !this.#busy.has(id));
    for (const id of idle) this.#busy.add(id);
    await Promise.all(idle.map((id) => this.#exchangeWith(id).finally(() => this.#busy.delete(id))));
  }

  async #exchangeWith(id: string): Promise<void> {
    const { notices } = this.#parts;
    const connection = this.#nodes.connectionTo(id, REDIAL_MS);
    await connection?.ready;
    if (!connection?.isOpen || connection.key === null || connection.build === null) return;
    if (!hasNotices(connection.build)) return notices.recordOlderBuild(connection.key);

    const answer = await connection.query({ kind: 'query-notices', known: notices.known }, 'notices-here');
    if (answer === null) return;
    if (!notices.receive(answer.message.notices)) return connection.close('notice-invalid');
    notices.recordContact(connection.key, answer.message.known);

    const missing = notices.listMissing(answer.message.known);
    if (missing.length > 0) await connection.send({ kind: 'notices', notices: missing });
  }
}
