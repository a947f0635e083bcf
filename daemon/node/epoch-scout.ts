// Finds out whether the network has left this member's epoch without it.
//
// A member normally learns of an epoch change by deciding the epoch's last block. That fails if the
// member was cut off and its peers have moved or changed their keys. It also fails if former members keep the old epoch
// alive for this member alone. So the scout asks every known address, one after the other, for later epoch proofs. Any
// node may answer, because the proofs are verified.
//
// The scout has two modes:
//   - Isolated: too few peers are connected to be sure that one is honest. The scout asks with pauses that grow up to
//     15 s. If the epoch has ended and the height stands still, the member is left behind.
//   - Connected: the scout asks every 30 s. If the epoch has ended, the peers get a minute to lead this member to the
//     last block. After that the member is left behind.
// A member that is behind stops voting, and catches up as an observer (life.ts). The scout also reports what only the
// operator can resolve: a forked history, unknown rules, or a recovery that is not accepted here.
//
// Example: node-3 is cut off for an hour, and meanwhile the other members change their keys. Afterwards no handshake
// with a peer succeeds. The scout asks node-0 as a client, verifies the proof of the next epoch, and ends the role.

import { mkdir } from 'node:fs/promises';
import { Backoff, withJitter } from '../../client/net/backoff.ts';
import type { Learnt } from '../../client/net/epochs.ts';
import { native } from '../../crypto/native.ts';
import type { Hash, Height } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import type { NodeConfig } from '../config.ts';
import { Nodes } from '../nodes/nodes.ts';
import type { Logger } from '../ports.ts';
import { readEpochs, writeEpochs } from './epoch-files.ts';
import { unknownRules } from './history-error.ts';

const pauseMsMin = 1_000;
const pauseMsMax = 15_000;
/** The interval between queries while enough peers are connected. All of those peers may be former members. */
const compareEveryMs = 30_000;
/** How long a replica with enough connected peers may take to leave an epoch whose end is known. */
const leaveMsMax = 60_000;

export interface ScoutParts {
  /** The epoch that this replica is in. */
  readonly own: EpochDocument;
  /** The scout adds the epochs that it learns. */
  readonly epochs: EpochChain;
  /** Returns the addresses from the config and from every known epoch. */
  readonly addresses: () => readonly string[];
  /** True if too few peers are connected to be sure that one is honest. */
  readonly isLonely: () => boolean;
  /** The last decided block; at height 0 that of the genesis document. */
  readonly head: () => { readonly height: Height; readonly hash: Hash };
  /** Called when more epochs are known. */
  readonly learnt: () => Promise<void>;
  /** [EPO-19] Called once if the epoch has provably ended, and no peer helps this replica to reach the end. */
  readonly behind: () => void;
  /** [EPO-32] This replica has decided a block that is not in the history that ended the epoch. Called once. */
  readonly forked: (height: Height) => void;
  /** [VER-8] Called once if a later epoch is proved, and this build does not know its rules. */
  readonly outgrown: (epoch: EpochDocument) => void;
  /** [REC-23] Called if operators have signed a recovery that this replica has not accepted. */
  readonly recovered: () => void;
  readonly logger: Logger;
}

export class EpochScout {
  readonly #parts: ScoutParts;
  readonly #closing = new AbortController();
  readonly #nodes: Nodes;
  #timer: NodeJS.Timeout | undefined;
  readonly #backoff = new Backoff({ firstMs: 2 * pauseMsMin, maxMs: pauseMsMax });
  #next = 0;
  /** The height at which this replica was last found to be behind, or null. */
  #stuckAt: number | null = null;
  #compareAt = 0;
  /** When the end of the epoch was first known while enough others were connected. */
  #overSince: number | null = null;

  constructor(parts: ScoutParts) {
    this.#parts = parts;
    this.#nodes = nodesAt(parts.addresses, parts.epochs, this.#closing.signal);
    this.#schedule(Math.max(pauseMsMin, 2 * parts.own.parameters.viewTimeoutMs));
  }

  close(): void {
    this.#closing.abort();
    clearTimeout(this.#timer);
  }

  #schedule(ms: number): void {
    if (this.#closing.signal.aborted) return;
    this.#timer = setTimeout(() => void this.#look(), ms);
    this.#timer.unref();
  }

  async #look(): Promise<void> {
    const { isLonely, own, epochs, head, behind, forked, logger } = this.#parts;
    const { height, hash } = head();
    if (epochs.rulesOut({ epoch: own.epoch, height, hash })) return forked(height);
    if (epochs.rulesOutEpoch(own)) return forked(own.start.height);
    if (epochs.beyond !== null) return this.#parts.outgrown(epochs.beyond);

    if (!isLonely()) {
      this.#backoff.reset();
      this.#stuckAt = null;
      return this.#compare();
    }

    this.#overSince = null;
    if (epochs.last.epoch === own.epoch) await this.#ask();
    if (this.#closing.signal.aborted) return;

    if (epochs.last.epoch > own.epoch) {
      // A peer may still be answering this replica's requests.
      if (this.#stuckAt === head().height) {
        logger.warn(
          { epoch: own.epoch, latest: epochs.last.epoch },
          'this epoch has ended, and no reachable peer serves its last blocks',
        );
        return behind();
      }
      this.#stuckAt = head().height;
      return this.#schedule(pauseMsMin);
    }

    this.#schedule(withJitter(this.#backoff.takePauseMs()));
  }

  /**
   * [EPO-32] Checks for later epochs. Members of an ended epoch could keep a replica there, and sign any blocks for it.
   */
  async #compare(): Promise<void> {
    const { own, epochs, behind, logger } = this.#parts;
    const now = performance.now();
    if (epochs.last.epoch > own.epoch) {
      this.#overSince ??= now;
      if (now - this.#overSince > leaveMsMax) {
        logger.warn(
          { epoch: own.epoch, latest: epochs.last.epoch },
          'this epoch has ended, and its members do not serve its last blocks',
        );
        return behind();
      }
    } else if (now >= this.#compareAt) {
      this.#compareAt = now + compareEveryMs;
      await this.#ask();
    }

    this.#schedule(pauseMsMin);
  }

  /** Asks one address per call. */
  async #ask(): Promise<void> {
    const { epochs, learnt, logger } = this.#parts;
    const { all } = this.#nodes;
    const node = all[this.#next++ % all.length];
    if (node === undefined) return;

    const { url } = node;
    const answer = await this.#nodes.learnEpochs(node);
    if (answer.fork !== null) logger.error({ url, code: answer.code }, 'this node reports a different end of an epoch');
    sayUnknownRecovery(url, answer, logger);
    if (answer.code === 'recovery-unknown') this.#parts.recovered();

    if (answer.epochs === 0) return logger.debug({ url, code: answer.code }, 'asked for later epochs');
    logger.info({ url, latest: epochs.last.epoch }, 'later epochs are known');
    await learnt();
  }
}

function nodesAt(addresses: () => readonly string[], epochs: EpochChain, signal?: AbortSignal): Nodes {
  return new Nodes({ list: () => addresses().map((url) => ({ name: url, url })), epochs, signal });
}

/** [REC-23] Logs a recovery that this replica does not follow until its own operator accepts it. */
function sayUnknownRecovery(url: string, { code }: Learnt, logger: Logger): void {
  if (code === 'recovery-unknown')
    logger.error(
      { url, code },
      'operators have recovered this network: `synod recover accept`, or this replica stays behind',
    );
}

/**
 * [EPO-32] Asks every known address for later epochs before this replica trusts its peers.
 * Stores the result in the epochs file.
 */
export async function askBeforeStart(config: NodeConfig, genesis: Genesis, logger: Logger): Promise<void> {
  const epochs = (await readEpochs(config.epochsFile, genesis, logger)) ?? new EpochChain({ genesis, crypto: native });
  const before = epochs.last.epoch;

  const nodes = nodesAt(() => knownAddresses(epochs, config.peers.values()), epochs);
  for (const [url, answer] of await nodes.learnFromAll()) sayUnknownRecovery(url, answer, logger);
  if (epochs.beyond !== null) throw unknownRules(epochs.beyond);

  if (epochs.last.epoch === before) return;
  await mkdir(config.dataDir, { recursive: true, mode: 0o700 });
  await writeEpochs(config.epochsFile, epochs, genesis);
}

/**
 * Returns the configured addresses, then the last one of each present or former member.
 * A member that often moves counts once.
 */
export function knownAddresses(epochs: EpochChain, peers: Iterable<string>): string[] {
  const addresses = new Map<string, string>();
  for (const { members } of epochs.documents)
    for (const { name, address } of members) if (address !== undefined) addresses.set(name, address);
  return [...new Set([...peers, ...addresses.values()])];
}
